// The card of what a project shares and gets, and the dialogs in which an owner changes it.
import { h, dialog, field, note } from "./dom.js";
import { call, peek, queryOf } from "./http.js";
import { addButton, checkbox, input, rowButton, select, update } from "./parts.js";
import { described, listCard } from "./project_access.js";
import { mayManage, projectPath } from "./scope.js";

/**
 * @typedef {{kind: string, name: string, from: string, with: string, environments: string[],
 *   reference: string, warning?: string}} Share
 */

/** @type {(path: string, project: string) => Promise<boolean>} */
async function addShare(path, project) {
  const kind = select("", ["config", "secret", "segment"], "config"),
    name = input(),
    reader = input(),
    nameField = field("Name", name, "Exactly one; a secret's name has no environment"),
    readerField = field("With project", reader, "It reads in the environments of the same name.");
  /** @type {Share | undefined} */
  const done = await dialog({
    title: `Share from ${project}`,
    action: "Share",
    body: [field("Kind", kind), nameField, readerField],
    submit() {
      if (!name.value) nameField.refuse(`Enter the name of a ${kind.value}.`);
      if (!reader.value) readerField.refuse("Enter the name of a project.");
      return call("POST", path, { kind: kind.value, name: name.value, with: reader.value });
    },
  });
  if (done)
    note(`${done.name} is shared with ${done.with}${done.warning ? `, but ${done.warning}` : ""}.`);
  return Boolean(done);
}

/** @type {(path: string, share: Share) => Promise<boolean>} */
async function endShare(path, { kind, name, with: reader }) {
  let forced = false;
  const done = await dialog({
    title: `Stop sharing ${name} with ${reader}?`,
    action: "Stop sharing",
    danger: true,
    body: checkbox(`Even if that breaks the references of ${reader}`, false, (on) => (forced = on)),
    submit: () =>
      call("DELETE", `${path}?${queryOf({ kind, name, with: reader, force: String(forced) })}`),
  });
  if (done) note(`${name} is no longer shared with ${reader}.`);
  return Boolean(done);
}

/**
 * Returns the card, and the function that reads the shares again.
 * @type {(project: import("./scope.js").Project) => [HTMLElement, () => Promise<void>]}
 */
export function sharesCard(project) {
  const path = `${projectPath(project.name)}/shares`,
    node = h("div", {});
  /** @param {Share} share */
  function row(share) {
    const gives = share.from === project.name,
      where = share.environments.join(", ") || "no environment";
    const end = async () => (await endShare(path, share)) && read();
    return h(
      "li",
      {},
      described(
        gives ? share.name : share.reference,
        `${share.kind} ${gives ? `for ${share.with}` : `from ${share.from}`} in ${where}`,
      ),
      gives &&
        mayManage(project) &&
        rowButton("Stop…", end, `Stop sharing ${share.name} with ${share.with}`),
    );
  }
  let shown = "";
  async function read() {
    const now = await peek(path);
    if (!now || JSON.stringify(now) === shown) return;
    shown = JSON.stringify(now);
    const add = async () => (await addShare(path, project.name)) && read();
    update(
      node,
      listCard(
        "Shares",
        now.shares.map(row),
        "It shares nothing with other projects, and gets nothing from them.",
        mayManage(project) && addButton("New share", add, "small"),
      ),
    );
  }
  read();
  return [node, read];
}
