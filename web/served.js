// The state of a certificate as the server has judged it, and the certificates of an instance.
import { h, clock } from "./dom.js";
import { stated } from "./parts.js";

/**
 * @typedef {{serial: string, names: string[], issuer?: string, not_before: string, expires: string,
 *   state: string, outdated?: boolean}} Judged
 */

/**
 * The word and the tone of each state, and the tone if the certificate is still served.
 * @type {Record<string, string[]>}
 */
const STATES = {
  current: ["Current", "good", "good"],
  renewed: ["Renewed", "idle", "warn"],
  expiring: ["Expires soon", "warn", "warn"],
  expired: ["Expired", "idle", "bad"],
  revoked: ["Revoked", "idle", "bad"],
};

/** @type {(c: Judged, isServed?: boolean) => HTMLElement} */
export function certificateState({ state, outdated }, isServed = outdated) {
  const [word, tone, served] = STATES[state] ?? [state, "idle", "warn"];
  return stated(isServed ? served : tone, word);
}

/**
 * Returns name and value pairs for `facts`.
 * @type {(c: Judged) => any[][]}
 */
export const servedFacts = (c) => [
  ["Certificate", certificateState(c, true)],
  ["Serial", h("span", { class: "mono" }, c.serial)],
  ["Issuer", c.issuer],
  ["Expires", clock(c.expires)],
];
