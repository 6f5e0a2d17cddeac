/* import_int: the interface between `confman import KIND SOURCE` and its per-system readers. */
#pragma once
#include "agent/sink/sink.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

enum { IMPORT_TIMEOUT_S = 60, IMPORT_BYTES_MAX = 256 << 20 };

/* An import session holds everything that one pass over a source reads. */
struct import_session {
    const struct options *o;
    const char *address; /* the SOURCE argument, verbatim */
    struct sink_url url;
    const char *user, *password; /* "" if not given */
    /* `arena` is reset for each pass over the source, and `scratch` for each value. */
    struct arena arena, scratch;
    /* The collected data, grouped by the key "json/ENVIRONMENT" or "flags/ENVIRONMENT". Each group
     * (a "unit") becomes one import request, and maps names to strings that contain JSON. */
    json_t *units;
    json_t *secrets; /* maps the path of each secret to the "ENVIRONMENT/NAME" that refers to it */
    json_t *named_edits; /* the set of configs that were reported as changed in confman */
    size_t bytes;
    bool lacks_environment; /* the source has a value for which it names no environment */
    /* Suppresses notes on stderr, because an earlier pass over the source has printed them. */
    bool quiet;
    struct sink_error error; /* once an error is recorded, no more values are added */
};

/* Each import_add_* function adds one config. `environment` is the config's environment at the
 * source, and --environment selects which of those are imported. If the source has no environments,
 * pass SPAN_NONE. The config then goes to the environment that --environment names.
 *
 * "${" in text is escaped, because it is the application's placeholder and not a confman
 * reference. */
void import_add_text_config(struct import_session *h, struct span environment, struct span name,
                            struct span value);
void import_add_json_config(struct import_session *h, struct span environment, struct span name,
                            struct span json);
void import_add_parsed_json_config(struct import_session *h, struct span environment,
                                   struct span name, const struct jdoc *value);
void import_add_binary_config(struct import_session *h, struct span environment, struct span name,
                              struct span base64);
/* Handles a value that is encrypted at the source: adds a config that refers to a confman secret,
 * which the user must write separately. It is an error if two names map to the same secret path. */
void import_add_secret_reference_config(struct import_session *h, struct span environment,
                                        struct span name);
void import_add_feature_flag(struct import_session *h, struct span environment, struct span name,
                             struct span json);
/* Returns a name for a message. A zero byte, which would end the text, is written as \x00. */
const char *import_printable_name(struct arena *arena, struct span name);
/* Prints a note about the named config to stderr, but only during the first pass over the
 * source. */
void import_print_note_about_config(struct import_session *h, struct span name, const char *text);
/* Records the error; returns false. */
bool import_fail_with_error(struct import_session *h, struct span name, const char *why);
/* Encodes one environment's collected values as a JSON object. */
void import_encode_values_as_json(json_t *values, struct buf *out);

/* The configs that one import request writes. */
struct import_target {
    const char *environment, *below; /* `below` is the prefix of their names, or "" */
    const char *reason;              /* "import KIND" */
    bool deletes;                    /* It deletes the configs that the source lacks, */
    const char *keep;                /* except those with this prefix, if it is not NULL. */
};
/* Changes `unit` so that importing it leaves alone what was changed or deleted in confman. Names
 * those configs, and adds their number to *spared. Returns an exit status. */
int import_spare_edits(struct import_session *h, const struct import_target *target, json_t *unit,
                       size_t *spared);

/* One reader for each kind of source system. A reader that cannot read the whole source records the
 * reason in h->error. */
void import_read_postgres(struct import_session *h);
void import_read_redis(struct import_session *h);
void import_read_consul_kv(struct import_session *h);
void import_read_apollo(struct import_session *h);
void import_read_nacos(struct import_session *h);
void import_read_spring_cloud_config(struct import_session *h);

/* Reads a JSON value of the given type from Consul. Returns JSON null after an error, and also if
 * `path` requests a key prefix under which Consul has no keys. */
const struct jdoc *import_get_from_consul(struct import_session *h, const char *path,
                                          enum jdoc_type type);
/* Reads a JSON object from Consul. An HTTP error status gives JSON null, and does not fail the
 * import. */
const struct jdoc *import_try_get_from_consul(struct import_session *h, const char *path);
/* Returns an error message if the key contains U+FFFD, or else NULL. Consul lists that character in
 * place of invalid UTF-8, so the key's real name is unknown. */
const char *import_validate_consul_key(struct span key);
/* Returns a warning if Consul may hide data from the token, or else NULL. */
const char *import_consul_acl_warning(struct import_session *h);
/* Runs `confman import consul URL --to ADDRESS`. */
int import_migrate_from_consul(struct import_session *source);
