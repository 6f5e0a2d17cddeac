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

/* A comparison that an earlier release generated, and that does not mean what it spells. */
struct wrong_rule {
    struct span attribute, text;
    struct span correction; /* empty if the attribute's type is not known */
    struct wrong_rule *next;
};

/* Returns the wrong comparisons of a flag or of an environment's shared segments, and sets *out to
 * that JSON with each correction made. `types` may be NULL, or gives "number" or "version" for
 * attributes that are compared with a value such as 17.4. */
const struct wrong_rule *flagset_fix(struct span json, bool is_flag, const struct jdoc *types,
                                     struct arena *arena, struct span *out);

/* Appends a line for each step of the flag that a simple rule describes, with its types. */
void flagset_explain_rules(struct span definition, struct arena *arena, struct buf *out);
