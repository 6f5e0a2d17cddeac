/* import_int: the interface between `confman import KIND SOURCE` and its per-system readers. */
#pragma once
#include "cli/sink_int.h"

enum { IMPORT_TIMEOUT_S = 60, IMPORT_BYTES_MAX = 256 << 20 };

/* Collects everything that one pass over a source reads. */
struct harvest {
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
void harvest_text(struct harvest *h, struct span environment, struct span name, struct span value);
void harvest_json(struct harvest *h, struct span environment, struct span name, struct span json);
void harvest_tree(struct harvest *h, struct span environment, struct span name,
                  const struct jdoc *value);
void harvest_bytes(struct harvest *h, struct span environment, struct span name,
                   struct span base64);
/* Adds an encrypted value as a reference to a secret, which the user then has to write. */
void harvest_secret(struct harvest *h, struct span environment, struct span name);
void harvest_flag(struct harvest *h, struct span environment, struct span name, struct span json);
/* Prints a note about a name to stderr, on the first pass only. */
void harvest_note(struct harvest *h, struct span name, const char *text);
/* Records the error; returns false. */
bool harvest_refuse(struct harvest *h, struct span name, const char *why);
void harvest_write(json_t *unit, struct buf *out); /* encodes the unit as a JSON object */

/* The readers. If a reader cannot read the whole source, it records the reason in h->fault. */
void read_postgres(struct harvest *h);
void read_redis(struct harvest *h);
void read_consul(struct harvest *h);
void read_apollo(struct harvest *h);
void read_nacos(struct harvest *h);
void read_spring(struct harvest *h);
