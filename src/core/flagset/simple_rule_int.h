/* simple_rule_int: what the files that parse, describe and correct simple rules share. */
#pragma once
#include "core/flagset/flagset_int.h"
#include "core/flagset/simple_rule.h"

/* A value that contains one of these must be in double quotes. */
#define RULE_SIGNS " \t\n,=<>&|()[]*\"'"

/* The parts of one comparison, as a person writes them. */
struct spelling {
    struct span attribute, word;
    const char *type; /* "number", "version" or "date"; NULL if the values are compared as text */
    struct span value;
};

/* Reads a comparison without its guards. The spelling need not mean the same as the JSONLogic. */
bool simple_rule_spell(const struct fval *comparison, struct arena *arena, struct spelling *out);
struct span simple_rule_join(const struct spelling *s, struct arena *arena);
/* Returns the one condition from which exactly this JSONLogic is generated, or an empty span. */
struct span simple_rule_describe(const struct fval *rule, struct span project, struct arena *arena);

bool simple_rule_is_integer(struct span text);
bool simple_rule_has_two_forms(struct span text); /* such as 42 or true: also sent as text */
bool simple_rule_is_long(struct span text);      /* an integer that a double may not hold */
bool simple_rule_is_ambiguous(struct span text); /* such as 17.4: a number and a version */
