/* import_int: the interface between `confman import KIND SOURCE` and its per-system readers. */
#pragma once
#include "cli/sink_int.h"

enum { IMPORT_TIMEOUT_S = 60, IMPORT_BYTES_MAX = 256 << 20 };

/* Collects everything that one pass over a source reads. */
struct import_collector {
    const struct options *o;
    const char *address; /* the SOURCE argument, verbatim */
    struct sink_url url;
    const char *user, *password; /* "" if not given */
    struct arena arena, scratch; /* live for one pass; for one value */
    /* The collected data, keyed by "json/ENVIRONMENT" or "flags/ENVIRONMENT". Each such unit
     * becomes one import request. A unit maps names to values, which are strings that contain
     * JSON. */
    json_t *units;
    size_t bytes;
    bool quiet;              /* an earlier pass has already printed the notes */
    struct sink_fault fault; /* once an error is recorded, no more values are added */
};

/* These functions add one config. If environment is SPAN_NONE, the source has no environments and
 * --environment names the target; otherwise --environment is a filter. "${" in text is escaped,
 * because it is the application's placeholder and not a confman reference. */
void collector_add_text(struct import_collector *h, struct span environment, struct span name,
                        struct span value);
void collector_add_json(struct import_collector *h, struct span environment, struct span name,
                        struct span json);
void collector_add_jdoc(struct import_collector *h, struct span environment, struct span name,
                        const struct jdoc *value);
void collector_add_bytes(struct import_collector *h, struct span environment, struct span name,
                         struct span base64);
/* Adds an encrypted value as a reference to a secret, which the user then has to write. */
void collector_add_secret(struct import_collector *h, struct span environment, struct span name);
void collector_add_flag(struct import_collector *h, struct span environment, struct span name,
                        struct span json);
/* Prints a note about a name to stderr, on the first pass only. */
void collector_print_note(struct import_collector *h, struct span name, const char *text);
/* Records the error; returns false. */
bool collector_fail(struct import_collector *h, struct span name, const char *why);
void collector_encode_unit(json_t *unit, struct buf *out); /* encodes the unit as a JSON object */

/* The readers. If a reader cannot read the whole source, it records the reason in h->fault. */
void import_read_postgres(struct import_collector *h);
void import_read_redis(struct import_collector *h);
void import_read_consul(struct import_collector *h);
void import_read_apollo(struct import_collector *h);
void import_read_nacos(struct import_collector *h);
void import_read_spring(struct import_collector *h);
