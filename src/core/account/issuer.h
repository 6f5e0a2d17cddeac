/* issuer: the record of a system whose signed tokens can act as projects' keys, such as a
 * Kubernetes cluster or a CI service. It is stored as "confman/issuer/NAME".
 *
 * A token acts as a key if it has the key's subject, and the audience "AUDIENCE/PROJECT". So the
 * workload chooses its project, and no other project can capture or block it by binding the same
 * subject. A person's token has another audience, and never acts as a key. Pure. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "core/kv/kv.h"

#define ISSUER_AUDIENCE_DEFAULT "confman"

enum {
    ISSUERS_MAX = 64,
    ISSUER_NAME_BYTES_MAX = 32,
    ISSUER_URL_BYTES_MAX = 512, /* also of an audience */
    ISSUER_TEXT_BYTES_MAX = 64 << 10,
};

struct issuer {
    struct span name, url, audience;
    /* The others may be empty. */
    struct span ca;       /* in PEM; replaces the system's authorities */
    struct span keys_url; /* replaces discovery */
    struct span token;    /* is sent with the requests for the keys */
    struct span keys;     /* a fixed key set (RFC 7517), so that nothing is fetched */
};

bool issuer_name_is_valid(struct span name);
struct span issuer_store_key(struct span name, struct arena *arena);
/* Reads a record or a request's body into the arena. Returns why it is invalid, or NULL. It must
 * run on jansson's thread. */
const char *issuer_parse(struct span name, struct span json, struct arena *arena,
                         struct issuer *out);
bool issuer_parse_record(const struct kv_version *record, struct arena *arena, struct issuer *out);
void issuer_write(const struct issuer *i, struct buf *out);
struct kv_range_result issuer_list(const struct kv *kv, struct arena *arena);
/* Returns the audience of the tokens that are meant for the project. */
struct span issuer_project_audience(const struct issuer *i, struct span project,
                                    struct arena *arena);
