/* convert_int: what the converters of other systems' flags share. */
#pragma once
#include <string.h>
#include "cli/output.h"

/* One flag on its way. */
struct convert {
    const json_t *known_rules; /* by name, those that a $ref in a flagd file may use */
    const char *name;
    const json_t *file;
    json_t *flags, *shared; /* what is made */
    json_t *gone;           /* flags that are left out */
    json_t *bucketing;      /* of this flag; NULL: no split yet */
    bool refused;           /* and it was told why */
    int left_out;
};

/* Tells why the flag is left out; NULL. */
json_t *convert_refuse(struct convert *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Refuses when a part of the flag has a member that is not among the names (blanks between them)
 * and that says something: what is not known here may decide who gets what. */
void convert_only(struct convert *c, const json_t *part, const char *what, const char *names);
/* Pins the hash; refuses when another split of the flag has another one. */
void convert_pin(struct convert *c, const char *algorithm, const char *seed, const char *salt);
/* The flag is complete; takes definition. */
void convert_done(struct convert *c, json_t *definition);

bool convert_has(const json_t *object, const char *name); /* and it is not null */
/* What is looked at, by its whole name: "key" (as that system calls who is asked about) is
 * targetingKey. */
json_t *convert_var(const char *attribute, const char *key);
/* Leaves the flag out if a custom attribute has a name that the evaluation context reserves. */
void convert_check_attribute(struct convert *c, const char *name);
json_t *convert_any(const char *operation, json_t *list); /* of one: that one; takes list */

void convert_launchdarkly(struct convert *c);
void convert_unleash(struct convert *c);
void convert_growthbook(struct convert *c);
void convert_goff(struct convert *c);
