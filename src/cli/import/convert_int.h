/* convert_int: what the converters of other systems' flags share. */
#pragma once
#include <string.h>
#include "cli/output.h"

/* One flag on its way. */
struct convert {
    const json_t *known_rules; /* by name, those that a $ref in a flagd file may use */
    const char *name;
    const json_t *file;
    json_t *segments;       /* Unleash's, by ID */
    json_t *flags, *shared; /* what is made */
    json_t *gone;           /* flags that are left out */
    json_t *bucketing;      /* of this flag; NULL: no split yet */
    json_t *warnings;       /* of this flag, as the names of an object */
    bool refused;           /* and it was told why */
    int left_out;
};

/* Tells why the flag is left out; NULL. */
json_t *convert_refuse(struct convert *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Notes what differs from the original system, or needs the user's attention. It is printed unless
 * the flag is left out. */
void convert_warn(struct convert *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
void convert_print_warnings(struct convert *c);
/* Leaves the flag out unless `part` is an object with only these fields, because an unknown or
 * malformed field may decide who gets the flag. `fields` is a list such as "id on:boolean!
 * rules:list". A type is string, boolean, number, integer, list, object or empty, which is for an
 * unsupported field. "!" marks a required field. A field that is null counts as absent. */
void convert_check_fields(struct convert *c, const json_t *part, const char *what,
                          const char *fields);
/* Returns a split with the arguments of "fractional", which it takes. The flag's first split pins
 * the hash, and one with another hash names it. */
json_t *convert_split(struct convert *c, const char *algorithm, const char *seed, const char *salt,
                      json_t *arguments);
/* Like convert_split, for a shared rule, which cannot rely on a flag's hash. */
json_t *convert_named_split(const char *algorithm, const char *seed, const char *salt,
                            json_t *arguments);
/* Sets the variant that the flag serves while it is off, which may be NULL, and its state. */
void convert_switch(json_t *definition, json_t *off_variant, bool on);
/* The flag is complete; takes definition. */
void convert_done(struct convert *c, json_t *definition);

bool convert_has(const json_t *object, const char *name); /* and it is not null */
/* What is looked at, by its whole name: "key" (as that system calls who is asked about) is
 * targetingKey. */
json_t *convert_var(const char *attribute, const char *key);
/* Leaves the flag out if a custom attribute has a name that the evaluation context reserves. */
void convert_check_attribute(struct convert *c, const char *name);
json_t *convert_any(const char *operation, json_t *list); /* of one: that one; takes list */
json_t *convert_either(json_t *list); /* "or", or false if the list is empty; takes list */
json_t *convert_all(json_t *list);    /* "and", or true if the list is empty; takes list */
json_t *convert_not(json_t *test);    /* takes test */
bool convert_are_scalars(const json_t *list);
json_t *convert_has_type(json_t *x, const char *type);
/* Tests whether x is in a list. A list of strings such as "42" also matches the number. Takes x. */
json_t *convert_is_in(json_t *x, json_t *values);
/* A comparison takes null for 0, so this makes `test` false if x is null. Takes both. */
json_t *convert_unless_null(json_t *x, json_t *test);
/* Compares the time x with milliseconds since 1970. Takes ms. */
json_t *convert_compare_time(json_t *x, const char *comparison, json_t *ms);
void convert_description(const json_t *theirs, json_t *definition);
/* Returns an RE2 pattern as one for "matches", or NULL if RE2 rejects it or the flag is refused. */
json_t *convert_pattern(struct convert *c, const char *pattern, bool ignore_case);

json_t *unleash_attribute(struct convert *c, const char *name);
json_t *unleash_is_in(struct convert *c, const char *attribute, json_t *values);
json_t *unleash_constraint(struct convert *c, const json_t *constraint);
json_t *unleash_in_ranges(struct convert *c, const char *attribute, const json_t *ranges);

/* An export has each feature's parts in separate lists. This groups them by the feature's name. */
json_t *unleash_export_parts(const json_t *file);
/* Returns the feature with its parts, as the client API has it. */
json_t *unleash_export_join(const json_t *parts, const json_t *feature);
/* Leaves a joined feature out if the export does not define it. */
void unleash_export_check(struct convert *c, const json_t *parts, const json_t *feature);

void convert_launchdarkly(struct convert *c);
void convert_unleash(struct convert *c);
void convert_growthbook(struct convert *c);
void convert_goff(struct convert *c);
