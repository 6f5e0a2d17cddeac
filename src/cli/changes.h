/* changes: helpers shared by the commands and importers that write configs and flags. */
#pragma once
#include <stdio.h>
#include "cli/door.h"

void cli_print_changes(const json_t *answer); /* prints the response's items as text */
/* Appends an item's effective value "from" or "to". Returns false if that omits something. */
bool cli_describe_value(const json_t *item, const char *name, bool cut, struct buf *out);
/* Prints the environments that a dry run or a refused change would affect, and the guards that
 * apply. */
void cli_print_change_impact(FILE *to, const json_t *answer);
/* Like cli_print_change_impact, but prints nothing if the change affects only one environment, with
 * no guards or dependent configs. */
void cli_print_change_impact_if_nontrivial(FILE *to, const json_t *answer);

/* ---- the three ways of a change: now, --draft and --rollout ---- */

extern const struct cli_option opt_draft, opt_add_to, opt_rollout, opt_wait, opt_watch, opt_parts;
/* True if the verb declares this very option, and not another one of the same name. */
bool cli_verb_has_option(const struct options *o, const struct cli_option *option);
/* Returns "draft" or "rollout" if the user chose that way, and otherwise NULL. */
const char *cli_change_way(const struct options *o);
extern const struct cli_option opt_emergency;
/* Returns the reason that the user gave with --emergency, or NULL. */
const char *cli_emergency_reason(const struct options *o);
/* Says what follows an emergency change with this draft, unless that is 0. */
void cli_note_emergency(long long draft);
/* Returns the metrics that --watch names, separated by commas, or NULL. */
const char *cli_watched_metrics(const struct options *o, struct arena *arena);
/* Posts a change in the way of cli_change_way, which must not be NULL, and prints the draft or the
 * rollout. It handles --dry-run, --wait and --output json. */
int cli_submit_change(const struct options *o, struct buf *path, struct span body);
/* Prints the command line, whose words after the command's name were remembered, with the option
 * for `way`. Returns false if the verb has no such option. */
bool cli_print_working_command(const struct options *o, const char *way);
void cli_remember_arguments(char *const *argv);
/* Returns the index of the typed word that an option's value comes from, or -1. */
int cli_argument_position(const char *value);
/* Returns the option that guards demand of `draft publish`, after a space, or "". */
const char *cli_publish_option(const json_t *draft);
/* Prints a new rollout, and with --wait follows it as cli_wait_for_rollout does. */
int cli_follow_rollout(const struct options *o, const json_t *rollout);
int cli_wait_for_rollout(const struct options *o, long long id, bool exists);
void cli_print_rollout_changes(const json_t *rollout);
void cli_print_rollout_waves(const json_t *rollout);
/* Prints the verdicts of an ended rollout, except the one that its log has as the reason. */
void cli_print_rollout_outcomes(const json_t *rollout);
void cli_print_rollout_event(const json_t *rollout, const json_t *event);
/* Rewords a rollout's state, a wave's name or "units". */
const char *cli_rollout_words(const json_t *rollout, const char *text);

/* Posts a change of any size in the way that the user chose, and prints its result. */
int cli_run_bulk_write(const struct options *o, struct buf *path, struct span body);
/* Like cli_run_bulk_write, but returns the result in *out instead of printing it. The caller must
 * json_decref *out, which may be NULL. */
int cli_send_bulk_write(const struct options *o, struct buf *path, struct span body, json_t **out);
void cli_print_write_result(const struct options *o, const json_t *result);

/* Warns if the flag that was just written stays off because this region has a flag override. This
 * takes a separate request, because the write was answered by the home region, which does not know
 * this region's overrides. */
void cli_warn_if_flag_overridden_in_region(const struct options *o, const char *environment,
                                           const char *name);
bool cli_flag_is_overridden_in_region(const struct options *o, const char *environment,
                                      const char *name);
/* Warns about each flag in `changes` that a local override keeps switched off in this region.
 * `environment` is the default for changes that name no environment. Set `incomplete` if the array
 * lists only some of the written changes. */
void cli_warn_of_flag_overrides(const struct options *o, const json_t *changes,
                                const char *environment, bool incomplete);
/* Prints the server's warning in the response to a transaction, import or rollback. Also
 * warns about each written flag that a local override keeps switched off in this region. */
void cli_print_change_result_warnings(const struct options *o, const json_t *result);
/* Prints only the fields "warning" and "secrets_left". `result` may be NULL. */
void cli_print_warning(const json_t *result);
