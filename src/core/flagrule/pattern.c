/* Translates "matches". */
#include "core/flagrule/flagrule_int.h"

const struct expr *translate_matches(struct translation *t, const struct rule *rule)
{
    (void)t, (void)rule;
    return &expr_remote;
}
