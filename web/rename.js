// Renaming a config, in all environments and with the references to it.
import { dialog, field, orStay } from "./dom.js";
import { call, queryOf } from "./http.js";
import { input } from "./parts.js";
import { review, withFaults } from "./publish.js";
import { fullName, shortName } from "./scope.js";

/**
 * Resolves as the review does.
 * @param {import("./view.js").View} view @param {string} from
 */
export function rename({ project }, from) {
  const name = input(shortName(project, "config", from)),
    nameField = field("New name", name, "References to it change too, in every environment.");
  async function submit() {
    const to = fullName(project, "config", name.value.trim() || nameField.refuse("Enter a name."));
    /** @type {(query: object, change_log?: string) => Promise<any>} */
    const send = (query, change_log) =>
      call("POST", `/v1/rename?${queryOf(query)}`, { from, to, change_log });
    // A dry run of a draft passes the guards, which the review then explains.
    const plan = await send({ dry_run: "draft", confirm: true }).catch(withFaults);
    return orStay(review({ plan, send, verb: "Rename", summary: `From ${from} to ${to}.` }));
  }
  return dialog({ title: `Rename ${from}`, action: "Review", body: nameField, submit });
}
