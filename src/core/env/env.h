/* env: the names and records of environments.
 *
 * An environment's record is the key "confman/env/<name>", a JSON object that names its parent. An
 * environment without a record inherits nothing. core/config has the rules for changing records.
 * Pure. */
#pragma once
#include "base/arena.h"
#include "base/span.h"
#include "core/kv/kv.h"

enum {
    ENVIRONMENT_NAME_MAX = 50, /* bytes; the width of the column in a sink's SQL table */
    /* Maximum length of an inheritance chain, including the environment itself. */
    ENVIRONMENT_LEVELS_MAX = 8,
    ENVIRONMENTS_MAX = 200, /* maximum number of environment records */
};

#define ENVIRONMENT_RULE                                                                           \
    "the environment's name must be 1 to 50 letters, digits, dots, hyphens and underscores"
bool environment_name_is_valid(struct span s);
/* Returns the key of the environment's record. */
struct span environment_record_key(struct arena *arena, struct span name);
/* True for "default", for "mesh", and for an environment that has a record, configs or flags. */
bool environment_exists(const struct kv *kv, struct span name, struct arena *arena);
/* Returns the message of ERR_UNKNOWN_ENVIRONMENT. */
const char *environment_unknown_message(struct span name, struct arena *arena);
struct environment_record {
    struct span parent; /* empty for none */
    /* Spring's clients also get the configs of "default", as they do for a profile that is no
     * environment. An upgrade sets it where it creates the record. */
    bool spring_reads_default;
    /* Spring's clients get one source for each profile, and the last profile wins. An upgrade sets
     * it for the environments of releases 0.1 and 0.2. */
    bool spring_old_precedence;
};
/* A malformed record counts as an empty one. */
struct environment_record environment_parse_record(struct span text, struct arena *arena);
struct span environment_encode_record(struct environment_record record, struct arena *arena);
struct jdoc;
/* These set one field of a user's JSON object, or all; null clears one. They return an error, or
 * NULL. */
const char *environment_update_field(const struct jdoc *field, struct environment_record *record);
const char *environment_update_record(const struct jdoc *fields, struct environment_record *record);
/* Returns SPAN_NONE if the record names no parent. */
struct span environment_parse_parent(struct span record, struct arena *arena);
/* Returns today's parent of a shared environment or of a project's own, or an empty span. */
struct span environment_load_parent(const struct kv *kv, struct span name, struct arena *arena);
/* True if environment_parse_parent needs the JSON parser to read this record. That can be the case
 * for a record from a raw write. */
bool environment_record_is_noncanonical_json(struct span record);
