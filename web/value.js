// Converts config values to and from text, and provides an editor for each value type.
import { escaped, hasControls, unescaped, visible } from "./bytes.js";
import { h, field, plural } from "./dom.js";
import { exact } from "./http.js";
import { input, toggle } from "./parts.js";

/**
 * @typedef {{type: string, value: any}} Value
 * @typedef {{text: string, pointer?: string, line?: number}} Fault
 * @typedef {{node: HTMLElement, text: () => string, focus: () => void,
 *   faults: (all: Fault[]) => void}} Editor
 */

/** @type {import("./parts.js").Choice[]} */
export const TYPES = [
  ["string", "Text"],
  ["number", "Number"],
  ["boolean", "Switch"],
  ["json", "JSON"],
  ["bytes", "Bytes (base64)"],
];
const PREVIEW = 160; // a multiple of 4, so that base64 that is cut there stays valid
const ON = /^\s*("?)(true|yes|on|y|1|enabled?)\1\s*$/i,
  OFF = /^\s*("?)(false|no|off|n|0|disabled?|)\1\s*$/i;

/** @type {(type: string) => boolean} */
const isText = (type) => type === "string" || type === "bytes";
/**
 * Parses JSON, preserving the exact digits of long numbers.
 * @type {(text: string) => any}
 */
export const parse = (text) => JSON.parse(text, /** @type {any} */ (exact));
/** @type {(value: any) => string} */
export const pretty = (value) => JSON.stringify(value, null, 2);
/** @type {(a: any, b: any) => boolean} */
export const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);
/** @type {(item: Value) => string} */
export const textOf = ({ type, value }) => (isText(type) ? String(value) : pretty(value));
/** @type {(type: string, text: string) => Value} */
export const valueOf = (type, text) => ({ type, value: isText(type) ? text : parse(text) });
/** @type {(item: Value) => string} */
export const flatText = ({ value }) =>
  typeof value === "string" && value ? value : JSON.stringify(value);
/** @type {(item: Value) => string} */
export const previewOf = (item) => visible(flatText(item).slice(0, PREVIEW));
/** @type {(faults: Fault[]) => string} */
export const faultCount = (faults) => (faults.length ? plural(faults.length, "error") : "");

// Some JSON.parse errors give no position. In that case, search for the first line at which the
// text fails to parse for a reason other than ending early.
/** @type {(text: string, message: string) => number} */
const lineOfError = (text, message) => {
  const named = message.match(/line (\d+) column/),
    lines = text.split("\n");
  if (named) return Number(named[1]) - 1;
  let low = 0,
    high = lines.length - 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    let fails = false;
    try {
      JSON.parse(`${lines.slice(0, middle + 1).join("\n")}\n`);
    } catch (e) {
      fails = /Unexpected (token|identifier)/.test(String(e));
    }
    if (fails) high = middle;
    else low = middle + 1;
  }
  return low;
};

/**
 * Returns the errors that make the text invalid for the given type.
 * @type {(type: string, text: string) => Fault[]}
 */
export const syntaxFaults = (type, text) => {
  if (type === "number" && !/^\s*-?(0|[1-9]\d*)(\.\d+)?(e[-+]?\d+)?\s*$/i.test(text))
    return [{ text: "This is not a number. Write it like 1500 or 0.25." }];
  if (type === "bytes" && !(/^[A-Za-z0-9+/]*={0,2}$/.test(text) && text.length % 4 === 0))
    return [{ text: "This is not base64." }];
  try {
    valueOf(type, text);
    return [];
  } catch (e) {
    const { message } = /** @type {Error} */ (e);
    const why = message.replace(/( in JSON)? at (position|line).*|, (\.\.\.)?".*/s, "");
    return [{ text: `This is not JSON. ${why}.`, line: lineOfError(text, message) }];
  }
};

/**
 * Returns the zero-based line in the JSON text that a JSON Pointer refers to.
 * @type {(text: string, pointer: string) => number}
 */
const lineOfPointer = (text, pointer) => {
  /** @type {(string | number)[]} */
  const path = [];
  let line = 0;
  for (const [token, name, colon] of text.matchAll(
    /("(?:[^"\\]|\\.)*")( *:)?|[{}[\],\n]|[\w.+-]+/g,
  )) {
    const last = path.length - 1,
      index = path[last];
    if (token === "\n") line++;
    else if (colon) path[last] = JSON.parse(name).replace(/~/g, "~0").replace(/\//g, "~1");
    else if (token === ",") path[last] = typeof index === "number" ? index + 1 : "";
    else if ("}]".includes(token)) path.pop();
    else if (["", ...path].join("/") === pointer) return line;
    else if ("{[".includes(token)) path.push(token === "[" ? 0 : "");
  }
  return 0;
};

/**
 * A CodeMirror editor for JSON that shows each error below its line. It is read-only if `edited` is
 * null.
 * @type {(label: string, text: string, edited: (() => any) | null) => Editor}
 */
export const codeEditor = (label, text, edited) => {
  const box = h("div", { class: "code" });
  const editor = /** @type {any} */ (window).CodeMirror(box, {
    value: text,
    mode: "application/json",
    theme: "confman",
    lineNumbers: true,
    lineWrapping: true,
    readOnly: !edited,
    screenReaderLabel: label,
    inputStyle: "contenteditable",
    extraKeys: { Tab: false, "Shift-Tab": false, Esc: false }, // avoids a keyboard trap
  });
  editor.getInputField().setAttribute("role", "textbox");
  editor.getInputField().setAttribute("aria-multiline", "true");
  editor.getInputField().tabIndex = 0;
  if (edited) editor.on("change", () => edited());
  /** @type {ResizeObserver} */
  const attached = new ResizeObserver(
    () => box.offsetWidth && (attached.disconnect(), editor.refresh()),
  );
  attached.observe(box);
  /** @type {any[]} */
  let widgets = [];
  return {
    node: h("div", { class: "field" }, h("span", { class: "label" }, label), box),
    text: () => editor.getValue(),
    focus: () => (editor.refresh(), editor.focus()),
    faults(all) {
      for (const x of widgets) x.clear();
      widgets = all.map((x) =>
        editor.addLineWidget(
          x.line ?? lineOfPointer(editor.getValue(), x.pointer || ""),
          h("p", { class: "problem", role: "alert" }, x.text),
        ),
      );
    },
  };
};

/**
 * Restores the line endings that a textarea has normalized to \n. If lines were added or removed,
 * those between the first and the last change all end like the first of them.
 * @type {(edited: string, original: string) => string}
 */
const withLineEndings = (edited, original) => {
  const endings = original.match(/\r\n?|\n/g) || [],
    [before, after] = [original, edited].map((x) => x.split(/\r\n?|\n/)),
    added = after.length - before.length;
  let first = 0,
    last = after.length - 1,
    line = 0;
  while (first < last && before[first] === after[first]) first++;
  while (last >= first && before[last - added] === after[last]) last--;
  const usual = (endings[first] ?? endings[0]) === "\r\n" ? "\r\n" : "\n";
  return edited.replace(/\n/g, () => {
    const i = line++;
    return (!added || i < first ? endings[i] : i > last && endings[i - added]) || usual;
  });
};

/** @type {(type: string, text: string, edited: (() => any) | null) => Editor} */
export const valueEditor = (type, text, edited) => {
  if (type === "json") return codeEditor("Value", text, edited);
  const props = { class: "mono", spellcheck: "false", readonly: !edited, oninput: edited };
  const turn = () => {
    control.value = String(control.value !== "true");
    control.setAttribute("aria-checked", control.value);
    if (edited) edited();
  };
  const rows = Math.min(16, text.split("\n").length + 2);
  /** @type {HTMLElement & {value: string}} */
  const control =
    type === "boolean"
      ? toggle("Value", ON.test(text), edited && turn)
      : type === "number"
        ? input("", props)
        : h("textarea", { ...props, rows });
  const binary = type === "string" && hasControls(text),
    unclear = type === "boolean" && !ON.test(text) && !OFF.test(text);
  control.value = type === "boolean" ? String(ON.test(text)) : binary ? escaped(text) : text;
  const advice = unclear
    ? `“${text.slice(0, PREVIEW)}” means neither on nor off. Set the switch yourself.`
    : "";
  const node = field("Value", control, binary ? "\\xNN stands for a control character." : advice);
  return {
    node,
    text: () => (binary ? unescaped(control.value) : withLineEndings(control.value, text)),
    focus: () => (control.focus(), control instanceof HTMLInputElement && control.select()),
    faults: (all) => node.error(all.map((x) => x.text).join("\n")),
  };
};
