// Secrets: their names and versions. A value is shown only on request, and only for a while.
import {
  h,
  button,
  complain,
  copyButton,
  count,
  debounced,
  dialog,
  field,
  menu,
  note,
  plural,
  refill,
  since,
} from "./dom.js";
import { call, get, queryOf, who } from "./http.js";
import { List, wrapped } from "./list.js";
import {
  addButton,
  bar,
  card,
  chip,
  cut,
  empty,
  facts,
  failure,
  group,
  head,
  hint,
  input,
  link,
  padded,
  phone,
  rowButton,
  search,
  select,
  update,
} from "./parts.js";
import { may, mayAllBelow, mayBelow, secretKey } from "./rights.js";
import { followRotations } from "./rotations.js";
import { labelled, mayAskWhoCan, secretEnvironments, secretFolders, titleIn } from "./scope.js";
import { sealBanner, sealStatus } from "./seal.js";
import { TYPING_MS, searchServer } from "./search.js";
import { secretUrl, writeSecret } from "./secret_form.js";
import { secretUsers } from "./secret_users.js";
import { address } from "./view.js";
import { whoCanReveal } from "./who_can.js";

const SHOWN_MS = 30000;
const LIST_MAX = 10000;

const isDeleted = (v) => v.deleted_at_ms && v.deleted_at_ms <= Date.now();
const isReadable = (v) => !v.destroyed && !isDeleted(v);

/** @param {import("./scope.js").Project} project */
export async function proposeSecret(project) {
  const folders = secretFolders(project).filter((x) =>
      [x, `${project.name}.${x}`].some((name) => project.reviewed.includes(name)),
    ),
    folder = select("", folders, folders[0]),
    draft = await writeSecret({ namespace: project.name, folder, proposes: true });
  if (draft) location.hash = address("drafts", { project: project.name, id: draft.id });
}

async function reveal(namespace, path, version, place) {
  const why = input(),
    whyField = field("Reason", why, "The audit log records it with your name.");
  const { audited } = who();
  // A namespace can require a reason even if there is no log to keep it.
  const reason = () => (audited ? why.value.trim() || whyField.refuse("Enter a reason.") : "none");
  const found = await dialog({
    title: `Reveal ${path}, version ${version}?`,
    action: "Reveal",
    body: audited ? whyField : h("p", {}, "This server has no audit log to record who reads it."),
    submit: () => get(secretUrl(path, { namespace, version, reason: reason() })),
  });
  if (!found) return;
  const values = Object.entries(found.data).map(([name, value]) => {
    const text = typeof value === "string" ? value : JSON.stringify(value);
    const code = h("code", { class: "grow exact" }, text);
    return [name, h("span", { class: "with" }, code, copyButton(text, name))];
  });
  const shown = card(
    `Version ${version}`,
    padded(facts(values)),
    hint("shown for 30 s"),
    rowButton("Hide", () => shown.remove()),
  );
  refill(place, shown);
  setTimeout(() => shown.remove(), SHOWN_MS);
}

function drawSecret(view, namespace, path, secret, usersOf, rotation, changed) {
  const shown = h("div", { class: "group" }),
    writes = may("write", secretKey(namespace, path));
  const versions = secret.versions.toSorted((a, b) => b.version - a.version),
    close = () => view.set({ path: "" });
  const send = (method, query) =>
    call(method, secretUrl(path, { namespace, ...query }), method === "POST" ? {} : undefined);
  const rollback = { action: "rollback", version: secret.current_version, reason: "to roll back" };
  const confirm = async (action, what, text, submit, said) =>
    (await dialog({
      title: `${action} ${what}?`,
      action,
      danger: true,
      body: h("p", {}, text),
      submit,
    })) && (note(said), changed());
  function row(v) {
    const n = v.version,
      act = (text, f) =>
        rowButton(text, () => f().catch(complain), `${text.replace("…", "")} version ${n}`);
    return h(
      "li",
      { class: "version" },
      h(
        "span",
        { class: "with" },
        h("b", { class: "grow" }, `Version ${n}`),
        isReadable(v)
          ? hint(since(new Date(v.created_at_ms).toISOString()))
          : chip(v.destroyed ? "destroyed" : "deleted"),
      ),
      h(
        "span",
        { class: "flush" },
        isReadable(v) && act("Reveal…", () => reveal(namespace, path, n, shown)),
        writes &&
          isReadable(v) &&
          n !== secret.current_version &&
          act("Roll back…", () =>
            confirm(
              "Roll back",
              `to version ${n}`,
              "Its fields are stored again as the newest version.",
              () => send("POST", { ...rollback, to: n }),
              `${path} is rolled back to version ${n}.`,
            ),
          ),
        writes &&
          !v.destroyed && [
            isDeleted(v)
              ? act("Restore", () =>
                  send("POST", { action: "undelete", versions: n }).then(
                    () => (note(`Version ${n} is restored.`), changed()),
                  ),
                )
              : act("Delete…", () =>
                  confirm(
                    "Delete",
                    `version ${n}`,
                    "Applications can no longer read it. You can restore it.",
                    () => send("DELETE", { versions: n }),
                    `Version ${n} is deleted.`,
                  ),
                ),
            act("Destroy…", () =>
              confirm(
                "Destroy",
                `version ${n}`,
                "Its data is erased. This cannot be undone.",
                () => send("POST", { action: "destroy", versions: n }),
                `Version ${n} is destroyed.`,
              ),
            ),
          ],
      ),
    );
  }
  async function rotate() {
    const now = await get(secretUrl(path, { namespace, metadata: true }));
    const version = now.current_version;
    // Older versions are never copied: they may hold a password that was replaced after a leak.
    const query = { namespace, version, fields: true, reason: "to write a new version" };
    const { fields } = now.versions.some((v) => v.version === version && isReadable(v))
      ? await get(secretUrl(path, query))
      : {};
    if (await writeSecret({ namespace, path, version, fields })) changed();
  }
  // In a project, a reference names the folder of whichever environment is being read.
  const environment =
      view.project && secretFolders(view.project).find((x) => path.startsWith(`${x}/`)),
    referred = environment ? `@env${path.slice(environment.length)}` : path;
  view.drawer({
    title: path,
    close,
    tools:
      mayAskWhoCan(namespace) &&
      rowButton("Who can…", () => whoCanReveal(namespace, path).catch(complain)),
    summary: `in namespace ${namespace}, version ${secret.current_version}`,
    body: [
      shown,
      rotation,
      group("Used by", usersOf(`${namespace}/${path}`)),
      group("Versions", h("ul", { class: "card rows" }, versions.map(row))),
      writes && hint("A deleted version can be restored. A destroyed one cannot."),
      secret.max_versions > 0 && hint(`It keeps up to ${plural(secret.max_versions, "version")}.`),
      group("Use it in a config", h("pre", {}, `\${secret:${namespace}/${referred}#FIELD}`)),
    ],
    footer: writes && [
      button(
        "Destroy all versions…",
        () =>
          confirm(
            "Destroy",
            path,
            "All its versions are erased. This cannot be undone.",
            () => send("DELETE", { all: true }).then(close),
            `${path} is destroyed.`,
          ),
        { class: "quiet" },
      ),
      button("New version…", () => rotate().catch(complain), { class: "primary" }),
    ],
  });
}

/**
 * On a phone, the path needs the whole width, so the other columns become a line below it.
 * @param {any} secret @param {string} find
 */
function pathCell({ name, deleted, version, updated_at, updated_by }, find) {
  const details = [
    deleted ? "deleted" : version && `version ${version}`,
    updated_at && since(updated_at),
    updated_by && `by ${updated_by}`,
  ].flatMap((x) => (x ? [", ", x] : []));
  return h(
    "span",
    { class: "subtitled" },
    wrapped(name, find),
    phone.matches && h("span", { class: "cut hint" }, details.slice(1)),
  );
}

/** @param {{updated_at?: string}} secret */
const ageCell = ({ updated_at }) => updated_at && hint(since(updated_at, ""));

/** @param {import("./view.js").View} view */
export function secrets(view) {
  const granted = who()
    .roles.flatMap((r) => r.grants)
    .find((g) => g.namespace);
  const { project } = view;
  if (granted && !project && !view.get("namespace")) view.set({ namespace: granted.namespace });
  const namespace = () => project?.name || view.get("namespace") || "secret",
    folder = () => (project && view.get("environment") ? `${view.get("environment")}/` : ""),
    find = () => view.get("find").trim().toLowerCase();
  const seal = sealBanner(read),
    summary = h("span"),
    notice = h("p", { class: "hint", hidden: true }),
    maker = addButton("New secret", create);
  const space = input("", {
    size: 12,
    onchange: () => view.set({ namespace: space.value, path: "" }),
  });
  const changed = () => (read(), open());
  const rotations = followRotations(view, namespace, () => list.rebuild(), changed);
  const list = new List(
    view,
    "Secrets",
    () => [
      { title: "Path", width: "3fr", cell: (x) => pathCell(byPath.get(x), find()) },
      { title: "Version", width: "6rem", minor: phone.matches, right: true, cell: version },
      {
        title: "Age",
        width: "6rem",
        minor: phone.matches,
        right: true,
        cell: (x) => ageCell(byPath.get(x)),
      },
      { title: "Author", minor: true, cell: (x) => cut(byPath.get(x).updated_by || "–", "hint") },
      ...(rotations.exist()
        ? [{ title: "Rotation", width: "3fr", minor: true, cell: rotations.cell }]
        : []),
    ],
    (path) => view.go({ path }),
  );
  const usersOf = secretUsers(view);
  let byPath = new Map(),
    opening = 0,
    asked = 0;
  list.node.classList.add("tall");
  view.root.append(
    head(
      titleIn(view, "Secrets"),
      summary,
      button("Refresh", changed),
      menu("More", [
        ["Seal…", () => sealStatus(read).catch(complain)],
        mayBelow("write", "confman/seal/") && ["New encryption key…", rekey],
        ["Database leases", () => location.assign("#/leases")],
        mayBelow("read", "confman/policy/") && [
          "Vault policies and mounts",
          () => location.assign("#/vault"),
        ],
      ]),
      maker,
    ),
    seal,
    bar(
      search(view, "Search paths"),
      project
        ? select(
            "Show environment",
            [["", "All environments"], ...labelled(project, secretEnvironments(project, "read"))],
            view.get("environment"),
            (environment) => view.set({ environment }),
          )
        : h("label", { class: "with end" }, hint("Namespace"), space),
    ),
    notice,
    list.node,
  );

  function version(path) {
    const x = byPath.get(path);
    return x.deleted ? chip("deleted") : x.version || "–";
  }
  async function create() {
    const choices = project && labelled(project, secretEnvironments(project, "write")),
      where = project && select("", choices, view.get("environment"));
    const done = !maker.hidden && (await writeSecret({ namespace: namespace(), folder: where }));
    if (done) (view.go({ path: done.path }), read());
  }
  async function rekey() {
    const done = await dialog({
      title: `New encryption key for ${namespace()}?`,
      action: "Create key",
      body: h(
        "p",
        {},
        "The secrets of this namespace are encrypted again with it. Their values do not change.",
      ),
      submit: () =>
        call("POST", `/v1/secrets?${queryOf({ namespace: namespace(), action: "rotate" })}`, {}),
    });
    if (done) note(`Key ${done.key_version} is in use.`);
  }
  function draw({ items: all, more }) {
    const root = secretKey(namespace(), ""),
      items = all.filter((x) => x.name.startsWith(folder()));
    byPath = new Map(items.map((x) => [x.name, x]));
    update(
      notice,
      more && `Only the first ${count(LIST_MAX)} are listed. A search finds the others. `,
      items.length > 0 &&
        !mayAllBelow("read", root + folder()) &&
        `This list is partial: you can read only part of ${namespace()}.`,
    );
    notice.hidden = !notice.firstChild;
    update(summary, `${more ? "More than " : ""}${plural(items.length, "secret")}`);
    summary.hidden = !mayBelow("read", root);
    list.partial = more;
    list.show([...byPath.keys()], () =>
      !mayBelow("read", root)
        ? failure({ status: 403 }, `the namespace “${namespace()}”`)
        : find()
          ? empty(
              `No path contains “${find()}”`,
              `Searched in the namespace ${namespace()}.`,
              button("Clear the search", () => view.set({ find: "" })),
              link(
                "Search everywhere",
                address("search", { find: view.get("find"), kind: "secret" }),
                "button",
              ),
            )
          : empty(
              "No secrets here yet",
              "A secret holds passwords or keys, encrypted and versioned.",
              !maker.hidden && addButton("Create a secret", create, ""),
            ),
    );
  }
  async function read() {
    const mine = ++asked;
    try {
      await seal.read();
      maker.hidden = !seal.hidden || !mayBelow("write", secretKey(namespace(), ""));
      if (seal.hidden) rotations.read();
      if (view.get("do")) (view.set({ do: "" }), create());
      const query = { kind: "secret", namespace: namespace(), q: view.get("find").trim() };
      const found = await searchServer(query, LIST_MAX);
      if (mine === asked) draw(found);
    } catch (e) {
      if (mine !== asked) return;
      notice.hidden = true;
      list.show([], () => failure(e, `the namespace “${namespace()}”`, read));
    }
  }
  async function open() {
    const path = view.get("path"),
      mine = ++opening;
    list.choose(path);
    if (!path) return view.closeDrawer();
    try {
      const secret = await get(secretUrl(path, { namespace: namespace(), metadata: true }));
      if (mine === opening)
        drawSecret(view, namespace(), path, secret, usersOf, rotations.panel(), changed);
    } catch (e) {
      if (mine !== opening) return;
      view.drawer({
        title: path,
        body: failure(e, `the secret ${path}`),
        close: () => view.set({ path: "" }),
      });
    }
  }
  view.keys.n = create;
  const soon = debounced(TYPING_MS, read);
  view.watch(["namespace"], () => (space.value = namespace()));
  view.watch(["namespace", "find", "environment"], () => (asked ? soon() : read()));
  view.watch(["path", "namespace"], open);
}
