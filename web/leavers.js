// Names the keys that a removed or demoted member has seen, and offers to rotate them.
import { GRACE, told } from "./accounts.js";
import { h, complain, dialog, field } from "./dom.js";
import { call, queryOf } from "./http.js";
import { select } from "./parts.js";
import { projectPath } from "./scope.js";

/** @typedef {{name: string, seen_by: string[], subject?: string}} SeenKey */

/** @type {(key: SeenKey) => HTMLElement} */
const keyLine = ({ name, seen_by, subject }) =>
  h(
    "p",
    {},
    h("b", {}, name),
    subject
      ? `, which ${seen_by.join(", ")} bound to ${subject}. Remove it if they control that.`
      : `, seen by ${seen_by.join(", ")}`,
  );

/** @param {string} project @param {SeenKey[]} keys */
export async function offerRotation(project, keys) {
  if (!keys.length) return;
  const secret = keys.filter((x) => !x.subject),
    grace = select(
      "",
      GRACE.slice(1).map(([seconds, text]) => [String(seconds), text]),
      "3600",
    );
  const agreed = await dialog({
    title: "These keys still work",
    cancel: "Keep them",
    body: [keys.map(keyLine), secret.length > 0 && field("The old keys expire", grace)],
    ...(secret.length > 0 && { action: "Rotate them", submit: async () => true }),
  });
  // Each new key is shown before the next rotation can fail.
  for (const { name } of agreed ? secret : []) {
    const path = `${projectPath(project)}/keys?${queryOf({ key: name, action: "rotate" })}`;
    await call("POST", path, { grace_s: Number(grace.value) }).then(
      (made) => told(name, made.key),
      complain,
    );
  }
}
