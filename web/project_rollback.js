// Rolling a whole project back to a time or a revision.
import { h, clock, dialog, field, orStay } from "./dom.js";
import { isLive } from "./environments.js";
import { checkbox, select } from "./parts.js";
import { review, warningOf, withFaults } from "./publish.js";
import { planOf, sender, targetFields } from "./rollback.js";
import { labelled, secretEnvironments } from "./scope.js";

/** @param {{secrets_left?: {key: string, why: string}[]}} plan */
const leftSecrets = ({ secrets_left = [] }) =>
  secrets_left.map((x) => ` The secret ${x.key} stays as it is, because ${x.why}.`).join("");

/** @param {import("./scope.js").Project} project */
export async function rollBackProject(project) {
  const environments = labelled(project, project.environments),
    first = project.environments.find((x) => !isLive(project, x)) ?? project.environments[0],
    where = select("", [...environments, ["", "All, with the schemas"]], first),
    target = targetFields();
  let secrets = false;
  const also = checkbox(
    "Roll back the secrets too, although an old one may have leaked",
    secrets,
    (/** @type {boolean} */ on) => (secrets = on),
  );
  await dialog({
    title: `Roll back ${project.name}`,
    action: "Review",
    body: [
      h("div", { class: "fields" }, field("Environment", where), target.field),
      target.details,
      secretEnvironments(project, "write").length > 0 && also,
    ],
    async submit() {
      const environment = where.value || undefined,
        body = { ...target.moment(), project: project.name, environment, secrets },
        then = body.time ? clock(body.time) : `revision ${body.revision}`;
      // No draft can hold a secret, so such a plan must pass as a direct change.
      const plan = await (secrets
        ? sender(body)({ dry_run: true, confirm: true, force: true }, `Back to ${then}`).catch(
            withFaults,
          )
        : planOf(body));
      if (!plan.changed)
        target.field.refuse(
          (warningOf(plan) || `There is nothing to roll back since ${then}.`) + leftSecrets(plan),
        );
      const deletions = plan.removed ? " Anything created since will be deleted." : "";
      return orStay(
        review({
          plan,
          // A namespace may require a reason to read its secrets, also for a check.
          send: (query, reason) => sender(body)(query, reason ?? `Back to ${then}`),
          verb: "Roll back",
          what: environment ? `${project.name} in ${environment}` : project.name,
          summary: `Back to ${then}.${deletions}${leftSecrets(plan)}`,
          reason: `Back to ${then}`,
          said: `${project.name} is rolled back to ${then}.`,
        }),
      );
    },
  });
}
