/* simple_rule: translates between rules such as "country in DE,AT and plan = pro" and JSONLogic.
 *
 * `project` is the project that owns the flag or segment, or empty. In the project shop, the
 * condition "segment beta" refers to shop.beta; a name in double quotes is taken as it stands. */
#pragma once
#include "core/flag/flag.h"
#include "wire/jdoc/jdoc.h"

/* Sets *out to a JSONLogic condition that holds if one of the rules does. `texts` must be a list of
 * at least one string. Returns what is wrong, or NULL. */
const char *flagset_parse_rules(const struct jdoc *texts, struct span project, struct arena *arena,
                                struct span *out);
/* Returns the rules from which flagset_parse_rules makes exactly this condition, and sets *n to
 * their number. That is 0 for any other condition, such as one that was written by hand. */
const struct span *flagset_describe_rules(const struct fval *condition, struct span project,
                                          struct arena *arena, size_t *n);
