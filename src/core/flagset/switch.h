/* switch: whether a flag is off, what it then serves, and how it stays off when it is written.
 *
 * A flag is off in one of two ways. Its definition can say so, with "enabled": false, "kill": true
 * or the state DISABLED; a later definition that says the opposite undoes that. Or its switch is
 * off, which only flagset_clear_switch undoes. The switch is stored as "kill": true together with
 * "enabled": false, because the members and SDKs of release 0.4 refuse fields that they do not
 * know, and accept only these as a change that merely switches a flag off.
 *
 * A function that has nothing to change returns its argument. The state machine reaches
 * flagset_switch_of and flagset_set_switch (core/region/access/stop.c), so a change of their
 * results needs a cluster version. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

/* In the order of strength. */
enum flag_switch { FLAG_IS_ON, FLAG_DECLARED_OFF, FLAG_SWITCHED_OFF };

/* A flag that says "kill", but serves a default variant that means "on", counts as on. So does an
 * empty or damaged definition. */
enum flag_switch flagset_switch_of(struct span definition, struct arena *arena);

/* These return an empty span if the definition is no object. The flag that is switched off serves
 * its off variant, or no value if it has none or `serves_value` is false. */
struct span flagset_set_switch(struct span definition, bool serves_value, struct arena *arena);
struct span flagset_clear_switch(struct span definition, struct arena *arena);

/* Returns `next`, off if it replaces a flag `now` that must stay off. `now` is empty for a new
 * flag. If `next` is a copy of another environment's flag or of an old version, what it says does
 * not count as the opposite of being off. */
struct span flagset_keep_off(struct span now, struct span next, bool is_copy, struct arena *arena);

/* Returns the name of the off variant. The span has no data if there is none. */
struct span flagset_off_variant(struct span definition, struct arena *arena);
/* Returns the definition with this off variant, or an empty span if it has no such variant. */
struct span flagset_name_off_variant(struct span definition, struct span name, struct arena *arena);
/* Returns `next` with the off variant that `now` names, unless it names one itself or lacks that
 * variant. */
struct span flagset_keep_off_variant(struct span now, struct span next, struct arena *arena);
/* Gives a definition without an off variant its default variant, or else its first one, but never
 * one that means "on". */
struct span flagset_choose_off_variant(struct span definition, struct arena *arena);

/* Returns what a write of `next` over `now` stores: it has an off variant, and stays off if
 * it must. A flag that an earlier release stored without an off variant gets none. */
struct span flagset_complete(struct span now, struct span next, struct arena *arena);
