/* settings: the parameters that are stored in the cluster, and each member's effective ones.
 *
 * A stored value is the key confman/setting/NAME, and wins over the member's option, variable and
 * file. n->params always holds the effective values. A stored value that a member cannot use never
 * stops it: the member keeps its own value, and reports that it ignores the stored one.
 * node/params/param_scope.c says what can be stored. Only root reads or changes settings. */
#pragma once
#include "node/host/host.h"
#include "node/params/param_int.h"
#include "wire/jdoc/jdoc.h"

extern const struct subsystem settings_subsystem;
void settings_handle_rest(struct call *call);

/* Returns a copy of n->params as it would be if nothing were stored. */
struct params *settings_copy_local(const struct node *n, struct arena *arena);

/* Returns this member's report, as JSON. It holds no credential:
 *   revision  of the store that the member has applied
 *   refusal   why the member could not use `changes` (see struct settings_request), if so
 *   settings  by name: value, source, and if they apply: digest (of a value that is partly hidden),
 *             overrides and overrides_source (the member's own value)
 *   ignored   a list of the stored settings that the member does not use: name, reason */
struct span settings_report(struct node *n, const struct jdoc *changes, struct arena *arena);
/* Parses a report into the arena. Returns NULL if it is malformed. */
const struct jdoc *settings_parse_report(struct span report, struct arena *arena);
/* Returns the part of a report that describes one setting, or NULL. */
const struct jdoc *settings_find_in_report(const struct jdoc *report, const struct param *row);
/* True if two members' values differ, although they should be equal. A report may be NULL. */
bool settings_differ(const struct param *row, const struct jdoc *a, const struct jdoc *b);
