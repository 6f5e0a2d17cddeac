/* mesh_int: what the files of the room share. */
#pragma once
#include "api/rest/mesh.h"
#include "api/rest/rest.h"
#include "api/xds/xds.h"
#include "base/map.h"
#include "core/authority/authority.h"
#include "core/keys/keys.h"
#include "core/region/table.h"
#include "io/x509/x509.h"
#include "node/config/config.h"
#include "node/discovery/discovery.h"
#include "node/host/host.h"
#include "node/mesh/mesh.h"
#include "node/params/slog.h"
#include "node/secrets/secrets.h"
#include "node/serve/pipeline.h"

enum {
    MESH_LEVEL = 8,         /* from which only administrators can write the authority's keys */
    MESH_REGIONS_LEVEL = 9, /* from which regions have issuers of their own */
    MESH_UPKEEP_MS = 3000,
    MESH_WAITING_MAX = 20, /* instances that a waiting rotation names */
};

struct mesh {
    struct xds *xds;
    struct mesh_stream *streams, *cursor; /* cursor: the next one of the push under way */
    size_t n_streams;
    struct loop_timer push;
    int64_t pushed_ms;
    bool due;        /* another push must follow */
    unsigned logged; /* rejections, in this second */

    bool has_authority;
    uint8_t level;                    /* the cluster version when the authority was loaded */
    struct authority authority;       /* a copy of the stored one, in memory */
    struct authority_regions regions; /* likewise */
    uint64_t table;                   /* a hash of their names */
    struct authority_trust trust;
    struct arena memory;
    int64_t upkeep_ms, laggards_ms, warn_ms, tokens_ms; /* when each is next due */

    uint64_t seen_version; /* of the facts that are stored */
    int64_t seen_ms;
    struct map invalid; /* configs, by a hash of their key */

    uint64_t ranking; /* a hash of the other regions, nearest first */
};

/* ---- mesh.c ---- */

static inline int64_t mesh_now_s(const struct node *n)
{
    return loop_wall_ms(n->loop) / 1000;
}
void mesh_list(struct node *n, struct span prefix, struct kv_range_result *out); /* in the turn */
/* The first fault of a stored config; empty: it is valid. */
struct span mesh_config_fault(const struct kv_version *v, struct arena *arena);
/* Whether who may read a service's instances; a config of the mesh. */
bool mesh_may_see(const struct call_request *request, struct mesh_name name);
bool mesh_may_read(const struct call_request *request, struct span config);
bool mesh_may_write(const struct call_request *request, struct span key);
bool mesh_knows_instances(const struct node *n); /* the catalogs of all regions are loaded */
/* The healthy instances that calls from this region go to. */
size_t mesh_healthy(struct node *n, struct mesh_name name, struct span tag);

/* ---- stream.c ---- */

void mesh_push_soon(struct node *n);
void mesh_streams_judge(struct node *n); /* Permissions have changed. */
void mesh_streams_facts(struct node *n, xds_visit *visit, void *context);

/* ---- seen.c: what all members' clients use and reject ---- */

void mesh_seen_sweep(struct node *n);
void mesh_seen_write(const struct call_request *request, struct jsonw *w);

/* ---- rest.c ---- */

/* A verb's function runs again after each read or write that it began, until it answers. */
struct mesh_call {
    struct call_request request;
    struct call_resource resource;
    struct call *call;
    struct node *node;
    const struct mesh_ask *ask;
    struct alloc wiping;
    struct arena arena; /* wiped at the end: keys and tokens pass through it */
    struct buf answer;
    struct jsonw w; /* inside the answer's object */
    const char *detail;
    bool waits;      /* set by a verb: there is no answer yet */
    bool committing; /* when the write succeeds, the answer is sent as it stands */
    unsigned stage;
    struct span serial; /* of the certificate that is issued */
};

void mesh_rest(struct call *call);
void mesh_resume(struct call *call, enum err e);
void mesh_commit(struct mesh_call *c, const struct txn *t);
void mesh_say(struct jsonw *w, const char *name, struct span text);
void mesh_say_number(struct jsonw *w, const char *name, int64_t number);
void mesh_say_time(struct jsonw *w, const char *name, int64_t at_s);

/* ---- overview.c ---- */

enum err mesh_overview(struct mesh_call *c);
enum err mesh_explain(struct mesh_call *c);

/* ---- authority.c ---- */

void mesh_authority_load(struct node *n);
void mesh_authority_sweep(struct node *n);
void mesh_authority_write(struct mesh_call *c);
enum err mesh_unseal(struct node *n, struct span certificate, struct span sealed,
                     struct arena *arena, struct span *key);
/* Replaces the issuer of s and its key. region: empty for the shared one. root_key empty: the
 * stored one. ERR_BAD_REQUEST: it is not the root's. */
enum err mesh_issuer_new(struct node *n, struct span domain, struct span region,
                         struct span root_key, struct arena *arena, struct authority_signer *s);
bool mesh_has_laggards(struct node *n); /* a sidecar of this region holds up the rotation */
enum err mesh_init(struct mesh_call *c);
enum err mesh_rotate(struct mesh_call *c); /* MESH_RENEW too */
enum err mesh_revoke(struct mesh_call *c);

/* ---- regions.c: an issuer for each region ---- */

void mesh_regions_load(struct node *n); /* for mesh_authority_load */
void mesh_regions_sweep(struct node *n);
void mesh_regions_write(struct mesh_call *c);
enum err mesh_change_region(struct mesh_call *c); /* MESH_REVOKE and MESH_RENEW with local */

/* ---- issue.c ---- */

enum err mesh_trust(struct mesh_call *c);
enum err mesh_certificate(struct mesh_call *c);

/* ---- admission.c ---- */

enum err mesh_admit(struct mesh_call *c);
enum err mesh_remove(struct mesh_call *c);
bool mesh_is_join_token(struct span token);
/* Each returns why the request's token proves nothing, or NULL. t: gets what uses it up. */
const char *mesh_check_join_token(struct mesh_call *c, struct txn *t);
const char *mesh_check_pod_token(struct mesh_call *c);
void mesh_tokens_sweep(struct node *n);
