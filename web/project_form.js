// The dialogs in which root creates, changes and deletes a project.
import { h, dialog, field, note, orStay, plural, refill } from "./dom.js";
import { call, get } from "./http.js";
import { checkbox, hint, input, select, verdict } from "./parts.js";
import { projectPath, reviewRules } from "./scope.js";
import { address } from "./view.js";

/** @typedef {import("./scope.js").Project} Project */

/** @type {(box: HTMLInputElement) => string[]} */
const namesIn = (box) => box.value.split(/[\s,]+/).filter(Boolean);

/**
 * Describes the dry run of a new or changed project.
 * @param {any} plan
 */
function consequences(plan) {
  const adopted = Object.entries(plan.adopted ?? {}).flatMap(([kind, n]) =>
    n ? plural(n, kind.slice(0, -1)) : [],
  );
  /** @type {any[]} */
  const gains = plan.gains_access ?? [];
  return h(
    "ul",
    { class: "verdicts" },
    plan.adopted &&
      (adopted.length
        ? verdict("warn", `It adopts what exists under its name: ${adopted.join(", ")}.`)
        : verdict("good", "It starts empty.")),
    plan.warning && verdict("warn", `${plan.warning}.`),
    gains.map((x) => verdict("idle", `${x.user ?? x.rule} gains access as ${x.role}.`)),
    plan.other_roles?.length > 0 &&
      verdict("idle", `These roles keep their access: ${plan.other_roles.join(", ")}.`),
    plan.created_environments?.length > 0 &&
      verdict("idle", `These environments are created: ${plan.created_environments.join(", ")}.`),
    verdict(
      "idle",
      `${reviewRules(plan, plan.reviewed).join(". ") || "No change needs approval"}.`,
    ),
    verdict("idle", `Its services: ${plan.services.join(", ") || "none"}.`),
  );
}

/**
 * Changes the project, or creates one if none is given. Returns the result, if it is confirmed.
 * @param {Project} [project]
 */
export async function editProject(project) {
  /** @type {string[]} */
  const users = project ? [] : (await get("/v1/users")).users.map((/** @type {any} */ u) => u.name);
  const name = input(project?.name, { autofocus: true }),
    nameField = field("Name", name, "a to z, digits and hyphens");
  const owner = select("", [["", "Nobody yet"], ...users.filter((x) => !x.includes(":"))], "");
  const environments = input(project?.environments.join(", ") ?? "dev, staging, prod"),
    services = input(project?.services.join(", ")),
    approvals = input(String(project?.approvals ?? 1), { type: "number", min: 1 });
  const git = input(project?.git_review?.join(", ")),
    gitKey = input(project?.git_key ?? "git"),
    emergencies = select(
      "",
      [
        ["rollback", "Only roll back"],
        ["any", "Make any change"],
      ],
      project?.emergencies ?? "rollback",
    );
  const review = new Set(project?.review),
    reviewBoxes = h("div", { class: "checks" }),
    home = select("", [], "");
  function arrange() {
    const names = [...new Set(namesIn(environments))],
      chosen = home.value || project?.service_environment;
    refill(
      reviewBoxes,
      names.map((x) => checkbox(x, review.has(x), (on) => (on ? review.add(x) : review.delete(x)))),
    );
    refill(
      home,
      names.map((x) => h("option", { value: x, selected: x === chosen }, x)),
    );
  }
  environments.oninput = arrange;
  arrange();

  const action = project ? "Save" : "Create";
  /** @type {Record<string, string>} */
  const condition = project ? { "if-match": `"${project.version}"` } : { "if-none-match": "*" };
  /** @type {(query: string) => Promise<any>} */
  const send = (query) =>
    call(
      "PUT",
      projectPath(name.value) + query,
      {
        environments: namesIn(environments),
        review: namesIn(environments).filter((x) => review.has(x)),
        approvals: Number(approvals.value),
        emergencies: emergencies.value,
        git_review: namesIn(git),
        git_key: namesIn(git).length ? gitKey.value : undefined,
        services: project || services.value.trim() ? namesIn(services) : undefined,
        ...(project
          ? { service_environment: home.value }
          : { owner: owner.value || undefined }),
      },
      condition,
    ).catch((e) => {
      if (e.status !== 412) throw e;
      if (!project) nameField.refuse(`${name.value} exists already.`);
      throw new Error(`Somebody changed ${name.value} meanwhile. Cancel and try again.`);
    });
  const done = await dialog({
    title: project ? `Settings of ${project.name}` : "New project",
    action: "Review",
    body: [
      !project && h("div", { class: "fields" }, nameField, field("Owner", owner)),
      field("Environments", environments, "Separated by commas. Missing ones are created."),
      h("fieldset", {}, h("legend", {}, "Changes need approval in"), reviewBoxes),
      field("Approvals needed", approvals),
      field("In an emergency, an approver may", emergencies),
      h(
        "div",
        { class: "fields" },
        field("Only Git writes", git, "Separated by commas. Empty: none."),
        field("CI key for Git", gitKey, "Only root can add or rotate it."),
      ),
      field("Services", services, project ? "" : "Empty: one service with the project's name"),
      project && field("Environment whose services use the namespace default", home),
    ],
    async submit() {
      if (!name.value) nameField.refuse("A project needs a name.");
      const body = consequences(await send("?dry_run=true"));
      const submit = () => send("?force=true");
      return orStay(dialog({ title: `${action} ${name.value}?`, action, body, submit }));
    },
  });
  if (!done) return;
  note(`The project ${done.name} is ${project ? "saved" : "created"}.`);
  if (project) dispatchEvent(new Event("viewstale"));
  return done;
}

/** @param {Project} project */
export async function deleteProject({ name, keys = [] }) {
  const done = await dialog({
    title: `Delete the project ${name}?`,
    action: keys.length ? undefined : "Delete",
    danger: true,
    body: [
      h(
        "p",
        {},
        "Its members lose their roles, and its review rule ends. " +
          "Its configs, flags, secrets and services are kept.",
      ),
      keys.length > 0 && hint(`Remove its keys first: ${keys.map((x) => x.name).join(", ")}.`),
    ],
    submit: () => call("DELETE", projectPath(name)),
  });
  if (!done) return;
  note(`The project ${name} is deleted.`);
  location.hash = address("projects");
}
