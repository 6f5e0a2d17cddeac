// Shows any bytes as text that can be edited, in which \xNN stands for one byte. Bytes are held as
// atob returns them: in a string with one character for each byte.

/** @type {(c: string) => string} */
const hex = (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`;

/**
 * Whether the text has a control character other than a tab or a line ending.
 * @type {(text: string) => boolean}
 */
export const hasControls = (text) => /[^\t\n\r -~\x80-\uffff]/.test(text);

/**
 * Escapes all control characters. A backslash is escaped only where it looks like an escape.
 * @type {(text: string) => string}
 */
export const escaped = (text) => text.replace(/[^ -~\x80-\uffff]|\\(?=x[\da-fA-F]{2})/g, hex);
/** @type {(text: string) => string} */
export const unescaped = (text) =>
  text.replace(/\\x([\da-fA-F]{2})/g, (_, n) => String.fromCharCode(parseInt(n, 16)));
/**
 * Leaves ordinary text as it is.
 * @type {(text: string) => string}
 */
export const visible = (text) => (hasControls(text) ? escaped(text) : text);

/** @type {(text: string) => string} */
export const utf8 = (text) =>
  Array.from(new TextEncoder().encode(text), (x) => String.fromCharCode(x)).join("");
/**
 * For bytes that are not UTF-8.
 * @type {(base64: string) => string}
 */
export const escapedBase64 = (base64) => escaped(atob(base64)).replace(/[\x80-\xff]/g, hex);
/** @type {(text: string) => string} */
export const bytesOfEscaped = (text) => unescaped(utf8(text));
