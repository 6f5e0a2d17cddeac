/* import_int: what the readers of other systems share with `confman import KIND SOURCE`. */
#pragma once
#include "cli/sink_int.h"

enum { IMPORT_TIMEOUT_S = 60, IMPORT_BYTES_MAX = 256 << 20 };

/* One reading of everything that a source has. */
struct harvest {
    const struct options *o;
    const char *address; /* as it was typed */
    struct sink_url url;
    const char *user, *password; /* "": none */
    struct arena arena, scratch; /* of this reading; of one value */
    /* By "json/ENVIRONMENT" or "flags/ENVIRONMENT", each of which becomes one request: names, and
     * their values as strings that hold JSON. */
    json_t *units;
    size_t bytes;
    bool quiet;              /* the notes were printed by an earlier reading */
    struct sink_fault fault; /* once it has a text, nothing more is added */
};

/* environment NONE: the source has none, and --environment names it. Else --environment chooses.
 * "${" in texts is escaped: it is the program's placeholder, not a reference of ours. */
void harvest_text(struct harvest *h, struct span environment, struct span name, struct span value);
void harvest_json(struct harvest *h, struct span environment, struct span name, struct span json);
void harvest_tree(struct harvest *h, struct span environment, struct span name,
                  const struct jdoc *value);
void harvest_bytes(struct harvest *h, struct span environment, struct span name,
                   struct span base64);
/* An encrypted value becomes a reference to a secret that the user has to put. */
void harvest_secret(struct harvest *h, struct span environment, struct span name);
void harvest_flag(struct harvest *h, struct span environment, struct span name, struct span json);
void harvest_note(struct harvest *h, struct span name, const char *text);
bool harvest_refuse(struct harvest *h, struct span name, const char *why); /* false */
void harvest_write(json_t *unit, struct buf *out);                         /* as an object */

/* Each leaves h->fault empty, or says there why it could not read everything. */
void read_postgres(struct harvest *h);
void read_redis(struct harvest *h);
void read_consul(struct harvest *h);
void read_apollo(struct harvest *h);
void read_nacos(struct harvest *h);
void read_spring(struct harvest *h);
