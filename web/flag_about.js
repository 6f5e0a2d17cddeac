// The description, owner, tags and public mark of a flag. They do not affect its evaluation.
import { h, field } from "./dom.js";
import { checkbox, input } from "./parts.js";

/** @type {(x: any) => string} */
const textOf = (x) => (typeof x === "string" ? x : "");
/** @type {(text: string) => string[]} */
const splitTags = (text) => [...new Set(text.split(",").map((x) => x.trim()))].filter(Boolean);

/** @type {(d: any) => {description: string, owner: string, tags: string[]}} */
export const aboutOf = (d) => ({
  description: textOf(d?.description) || textOf(d?.metadata?.description),
  owner: textOf(d?.metadata?.owner),
  tags: splitTags(textOf(d?.metadata?.tags)),
});

/** @type {(d: any) => boolean} */
export const isPublic = (d) => d?.metadata?.public === true;

/** @type {(d: any, name: string, value: any) => object} */
const withMetadata = (d, name, value) => {
  const metadata = { ...d.metadata, [name]: value };
  return { metadata: Object.values(metadata).some((x) => x !== undefined) ? metadata : undefined };
};

/**
 * Returns the fields of the definition that change if `name` is set to `text`; a field that becomes
 * undefined is to be removed. Metadata is sent with every evaluation, so a description goes there
 * only if the flag already has it there. Metadata cannot hold lists, so tags are one text.
 * @type {(d: any, name: string, text: string) => object}
 */
const changeOf = (d, name, text) => {
  const value = (name === "tags" ? splitTags(text).join(", ") : text.trim()) || undefined;
  if (name === "description" && (textOf(d.description) || !textOf(d.metadata?.description)))
    return { description: value };
  return withMetadata(d, name, value);
};

/**
 * Returns the form fields.
 * @param {() => any} definition @param {(fields: object) => any} changed
 */
export function aboutFields(definition, changed) {
  const { description, owner, tags } = aboutOf(definition());
  /** @type {(label: string, value: string, note?: string) => HTMLElement} */
  const labelled = (label, value, note) => {
    const box = input(value);
    box.oninput = () => changed(changeOf(definition(), label.toLowerCase(), box.value));
    return field(label, box, note);
  };
  return [
    labelled("Description", description),
    h(
      "div",
      { class: "fields" },
      labelled("Owner", owner, "Applications can see the owner and tags."),
      labelled("Tags", tags.join(", "), "Separate them with commas."),
    ),
    checkbox("Public: browsers and phones can evaluate it", isPublic(definition()), (on) =>
      changed(withMetadata(definition(), "public", on || undefined)),
    ),
  ];
}
