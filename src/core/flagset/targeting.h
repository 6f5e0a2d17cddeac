/* targeting: says in words who gets a flag, and changes parts of that.
 *
 * Both see a definition as steps, of which the first that matches decides, and a result for all
 * other users. The shorthands and a chain of "if" have this form. */
#pragma once
#include "core/flagset/flagset.h"
#include "wire/jdoc/jdoc.h"

/* Returns a few words such as "10% plus 2 users", "country in DE, AT" or "off". They do not depend
 * on the time or on other flags. `definition` need not be valid. */
const char *flagset_audience(struct span definition, struct arena *arena);

/* Applies the fields of a FlagUpdate (api/rest/spec/change.api) to *definition, which is empty for
 * a new flag. `project` owns the flag, or is empty. Returns why that is not possible, or NULL. */
const char *flagset_update(struct span *definition, const struct jdoc *change, struct span project,
                           struct arena *arena);

/* Returns a warning if `after` lacks parts of `before` and has no field for them, or NULL. */
const char *flagset_dropped(struct span before, struct span after, struct arena *arena);
/* Returns a warning if `after` lacks some of the rules, or else users, of `before`, or NULL. */
const char *flagset_dropped_entries(struct span before, struct span after, bool rules,
                                    struct arena *arena);
bool flagset_is_update_field(struct span name);
