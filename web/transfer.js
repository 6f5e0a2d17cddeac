// Import and export of files. An import goes through the review.
import { h, dialog, field, orStay, saveFile } from "./dom.js";
import { call, documentWithoutSecrets, queryOf, textFrom } from "./http.js";
import { checkbox, hint, input, select } from "./parts.js";
import { review, warningOf } from "./publish.js";
import { faultsOf } from "./refusal.js";

const FORMATS = [
  ["yaml", "YAML"],
  ["json", "JSON"],
  ["env", ".env"],
];
const IMPORT_FORMATS = [
  ...FORMATS,
  ["properties", ".properties"],
  ["toml", "TOML"],
  ["ini", "INI"],
  ["ini-php", "INI of PHP"],
  ["ini-mysql", "INI of MySQL"],
  ["ini-uwsgi", "INI of uWSGI"],
  ["ini-supervisord", "INI of supervisord"],
  ["ini-python", "INI of Python"],
  ["xml", "XML"],
  ["configmap", "Kubernetes ConfigMap"],
];

/** Returns "" for an unknown format. @type {(name: string, text: string) => string} */
function formatOfFile(name, text) {
  const ending = name.split(".").pop().toLowerCase(),
    format = { yml: "yaml", jsonc: "json", cnf: "ini-mysql" }[ending] || ending;
  if (name === "supervisord.conf") return "ini-supervisord";
  if (format === "yaml" && /^kind: *ConfigMap\s*$/m.test(text)) return "configmap";
  if (IMPORT_FORMATS.some(([one]) => one === format)) return format;
  return /^\.env\./i.test(name) ? "env" : "";
}

/** @type {(text: string, environment: string, prefix: string, ending: string) => void} */
function save(text, environment, prefix, ending) {
  const name = [environment, ...prefix.split("/").filter(Boolean)].join("-");
  saveFile(text, `${name.replace(/[^\w.-]/g, "_")}.${ending}`);
}

export function exportFile(names, environment, below) {
  const where = select("", names, environment),
    format = select("", FORMATS, "yaml"),
    prefix = input(below);
  let own = true;
  return dialog({
    title: "Export configs",
    action: "Export",
    body: [
      h("div", { class: "fields" }, field("Environment", where), field("Format", format)),
      field("Prefix", prefix, "Leave it empty for all configs."),
      checkbox("Include inherited values", false, (on) => (own = !on)),
      hint("The file holds references to secrets, never their values."),
    ],
    async submit() {
      const text = await textFrom(
        `/v1/export?` +
          queryOf({ format: format.value, environment: where.value, prefix: prefix.value, own }),
      );
      save(text, where.value, prefix.value, format.value);
    },
  });
}

/**
 * Opens the dialog that saves resolved configs as one file. It refuses a document with a secret,
 * because the web UI reveals secrets only one at a time and for a stated reason.
 * @type {(names: string[], environment: string, below: string) => Promise<any>}
 */
export function downloadDocument(names, environment, below) {
  const where = select("", names, environment),
    format = select("", [...FORMATS, ["properties", ".properties"]], "yaml"),
    prefix = input(below);
  return dialog({
    title: "Download document",
    action: "Download",
    body: [
      h("div", { class: "fields" }, field("Environment", where), field("Format", format)),
      field("Prefix", prefix, "Leave it empty for all configs."),
      hint("The file as a client gets it: with inherited values, and with references resolved."),
    ],
    async submit() {
      const query = { environment: where.value, prefix: prefix.value, format: format.value };
      const text = await documentWithoutSecrets(query);
      if (text === null)
        throw new Error(
          "This document contains secrets, which the web UI does not save to files. " +
            "Choose another prefix, or run confman config document.",
        );
      save(text, query.environment, query.prefix, query.format);
    },
  });
}

// UTF-8, or UTF-16 with a byte order mark. Anything else throws.
async function textOfFile(file) {
  const data = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[data.slice(0, 2)] || "utf-8";
  return new TextDecoder(encoding, { fatal: true }).decode(data);
}

export function importFile(kind, names, environment, below = "") {
  const flags = kind === "flag",
    options = {};
  const file = h("input", { type: "file" }),
    fileField = field("File", file);
  const text = h("textarea", { class: "mono", rows: "8", spellcheck: "false" });
  const textField = field(
    "Content",
    text,
    flags
      ? "JSON in flagd's format. For other systems, use confman flag import."
      : "Choose a file, or paste it here.",
  );
  const where = select("", names, environment),
    format = select("", IMPORT_FORMATS, "yaml"),
    documents = input(""),
    prefix = input(below);
  file.onchange = async () => {
    const [one] = file.files;
    if (!one) return;
    fileField.error("");
    text.value = await textOfFile(one).catch(
      () => (fileField.error("This file is neither UTF-8 nor UTF-16. Save it as UTF-8."), ""),
    );
    format.value = formatOfFile(one.name, text.value) || format.value;
  };
  const send = (query, change_log) =>
    call(
      "POST",
      // The review lists what would be deleted, so even an empty prefix is a deliberate one.
      `/v1/import?${flags ? "" : `prefix=${encodeURIComponent(prefix.value)}&`}` +
        queryOf({
          format: flags ? "flags" : format.value,
          environment: where.value,
          select: documents.value.trim(),
          change_log,
          ...options,
          ...query,
        }),
      text.value,
    );
  return dialog({
    title: `Import ${kind}s`,
    wide: true,
    action: "Review",
    body: [
      fileField,
      textField,
      h(
        "div",
        { class: "fields" },
        field("Environment", where),
        !flags && [
          field("Format", format),
          field("Select", documents, "YAML: Spring profiles, or a Kubernetes object"),
          field("Prefix", prefix, "Added to the start of each name in the file"),
        ],
      ),
      h(
        "div",
        { class: "checks" },
        !flags &&
          checkbox(
            "Turn nested objects into keys with slashes",
            false,
            (on) => (options.nested = on),
          ),
        !flags && [
          checkbox(
            "Keep numbers such as 1.10 as text (YAML, TOML)",
            false,
            (on) => (options.numbers_as_text = on),
          ),
          checkbox(
            "Keep placeholders as text, not as references",
            false,
            (on) => (options.references_as_text = on),
          ),
        ],
        checkbox("Delete entries that are not in the file", false, (on) => (options.replace = on)),
      ),
    ],
    async submit() {
      if (!text.value.trim()) textField.refuse("Choose a file or paste its content.");
      const plan = await send({ dry_run: "draft", confirm: true }).catch((e) =>
        textField.refuse(faultsOf(e).join("\n") || e.message),
      );
      if (!plan.changed)
        textField.refuse(warningOf(plan) || `${where.value} has all of these values already.`);
      return orStay(review({ plan, send, verb: "Import" }));
    },
  });
}
