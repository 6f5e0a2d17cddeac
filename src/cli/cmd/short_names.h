/* short_names: completes the names on a command line when a project is selected.
 *
 * A verb's row says which of its arguments and options are names, and of what (cli_verb.names,
 * cli_option.names). They are rewritten before the handler runs, so handlers, messages and dry runs
 * see only full names. A name that already starts with the project's prefix stays as it is.
 *
 * So does a name below "application/", which Spring applications share. --namespace and --ns
 * override the project. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

/* Checks that the selected project exists, sets o->project_record, and completes the names. Returns
 * an exit status, after printing any error. Call short_names_close even after a failure. */
int short_names_expand(struct options *o, struct arena *arena);
void short_names_close(struct options *o);
/* Completes the names of configs and flags in a list of changes. Leaves invalid JSON as it is. */
void short_names_expand_changes(const struct options *o, struct buf *json);

/* Values for verb_names.keeps: true if an item of a list belongs to the selected project. */
bool project_has_rule(const struct options *o, const json_t *schema_or_guard);
bool project_has_rollout(const struct options *o, const json_t *rollout);
