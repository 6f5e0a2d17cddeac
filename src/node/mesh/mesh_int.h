/* mesh_int: internals of the mesh module. */
#pragma once
#include "api/rest/service/mesh.h"
#include "api/rest/rest.h"
#include "api/xds/xds.h"
#include "base/map.h"
#include "core/authority/authority.h"
#include "core/keys/keys.h"
#include "core/region/table/table.h"
#include "io/x509/x509.h"
#include "node/audit/audit.h"
#include "node/registry/registry.h"
#include "node/host/host.h"
#include "node/mesh/mesh.h"
#include "node/params/slog.h"
#include "node/secrets/secrets.h"
#include "node/call/pipeline.h"

enum {
    MESH_UPKEEP_MS = 3000,
    /* Maximum number of instances that the status lists as delaying a CA rotation. */
    MESH_WAITING_MAX = 20,
};

struct mesh {
    struct xds *xds;
    /* `streams` lists the open xDS streams. `cursor` is the next one to send updates to in the
     * current pass over that list. */
    struct mesh_stream *streams, *cursor;
    size_t n_streams;
    struct loop_timer push;
    int64_t pushed_ms;
    bool due;        /* true if another pass over all streams must follow the current one */
    unsigned logged; /* number of warnings logged in the current second, for rate limiting */

    bool has_authority;
    struct ca_state authority;        /* in-memory copy of the stored CA */
    struct ca_region_records regions; /* in-memory copy of each region's CA record */
    uint64_t table;                   /* hash of the region names */
    struct ca_trust_bundle trust;
    bool crls_are_current; /* true if the revocation lists in `trust` are up to date */
    struct arena memory;
    int64_t upkeep_ms, laggards_ms, warn_ms, tokens_ms; /* next due time of each periodic task */

    /* Each member stores a summary of its xDS clients, and a counter rises when their status
     * changes. This is the counter's value when the stored summary was last found to be up to
     * date. */
    uint64_t seen_version;
    int64_t seen_ms;
    struct map invalid; /* invalid configs, by hash of their key */

    /* Hash of the other regions' names in order of distance, to detect a change of that order. */
    uint64_t ranking;
    bool denies_unlisted; /* the default rule that the clients were last sent */
    int64_t migrate_ms;   /* the migration looks for services again from this time on */
};

/* ---- mesh.c ---- */

static inline int64_t mesh_now_s(const struct node *n)
{
    return loop_wall_ms(n->loop) / 1000;
}
/* Lists the keys with this prefix. The result is valid until the end of the event loop
 * iteration. */
void mesh_list_store_keys(struct node *n, struct span prefix, struct kv_range_result *out);
/* Returns the first validation error of a stored config, or an empty span if it is valid. */
struct span mesh_stored_config_validation_error(const struct kv_version *v, struct arena *arena);
/* True if the caller is allowed to read the service's instances. */
bool mesh_may_read_service(const struct call_request *request, struct mesh_name name);
bool mesh_may_read_config(const struct call_request *request, struct span config);
bool mesh_may_write_store_key(const struct call_request *request, struct span key);
bool mesh_are_all_region_catalogs_loaded(
    const struct node *n); /* true once all regions' catalogs are loaded */
/* Counts the healthy instances that calls from this region are routed to. */
size_t mesh_count_healthy_instances(struct node *n, struct mesh_name name, struct span tag);
/* True if a service without an `allow` list denies all callers, instead of allowing them. */
bool mesh_denies_unlisted_callers(const struct node *n);

/* ---- migrate.c ---- */

bool mesh_migrate(struct node *n, struct txn *t);

/* ---- stream.c ---- */

void mesh_schedule_xds_push(struct node *n);
void mesh_streams_reauthorize(struct node *n); /* call after permissions have changed */
/* Ends all xDS streams with the error "unavailable". */
void mesh_end_xds_streams(struct node *n);
void mesh_visit_xds_client_status(struct node *n, xds_visit *visit, void *context);

/* ---- seen.c: what the xDS clients of all members use and reject ---- */

void mesh_store_summary_of_local_xds_clients(struct node *n);
void mesh_write_xds_client_summary_json(const struct call_request *request, struct jsonw *w);

/* ---- rest.c ---- */

/* State of a /v1/mesh request. The request's handler runs again after each read or write that it
 * starts, until it responds. */
struct mesh_call {
    struct call_request request;
    struct call_resource resource;
    struct call *call;
    struct node *node;
    const struct mesh_rest_request *req;
    struct alloc wiping;
    struct arena arena; /* wiped at the end, because it holds keys and tokens */
    struct buf answer;
    struct jsonw w; /* writes fields of the response object */
    const char *detail;
    bool waits; /* set by the request's handler if its response is not ready yet */
    /* True while the request's final write is in flight. The prepared response is sent when that
     * write succeeds. */
    bool committing;
    unsigned stage;
    struct span serial; /* serial number of the issued certificate */
};

void mesh_resume_request_or_refuse_on_error(struct call *call, enum err e);
void mesh_commit_txn_and_respond(struct mesh_call *c, const struct txn *t);

/* ---- overview.c ---- */

enum err mesh_write_overview_json(struct mesh_call *c);
enum err mesh_explain_service_to_service_access(struct mesh_call *c);

/* ---- authority.c ---- */

void mesh_load_ca(struct node *n);
void mesh_tick_ca_rotation(struct node *n);
void mesh_write_ca_status_json(struct mesh_call *c);
/* Decrypts the stored private key that belongs to a certificate. */
enum err mesh_decrypt_private_key(struct node *n, struct span certificate,
                                  struct span encrypted_key, struct arena *arena, struct span *key);
/* Replaces s->revocations with a list of these serial numbers. An error leaves it unchanged. */
enum err mesh_sign_crl(struct node *n, struct ca_signer *s, struct ca_serial_list serials,
                       int64_t number, struct arena *wiped);
/* Generates an intermediate CA certificate and its private key in *signer. `region` names the
 * region that will use it, or is empty if all regions share it. It is signed with `root_key`, or
 * with the stored root key if that is empty. Returns ERR_BAD_REQUEST if `root_key` does not match
 * the root certificate. */
enum err mesh_create_intermediate_ca(struct node *n, struct span domain, struct span region,
                                     struct span root_key, struct arena *arena,
                                     struct ca_signer *signer);
/* True if a CA rotation still has to wait for a sidecar in this region. */
bool mesh_ca_awaits_sidecars(struct node *n);
enum err mesh_create_ca(struct mesh_call *c);
enum err mesh_rotate_ca(struct mesh_call *c); /* also handles MESH_RENEW */
enum err mesh_revoke_certificate(struct mesh_call *c);

/* ---- regions.c: an issuer for each region ---- */

void mesh_load_regional_issuers(struct node *n); /* called by mesh_load_ca */
void mesh_ensure_regional_issuer(struct node *n);
/* Returns the revocation lists of all trusted issuers. Private keys are decrypted into the arena
 * `wiped`. */
struct span mesh_get_current_crls(struct node *n, struct arena *wiped);
void mesh_write_regional_ca_status_json(struct mesh_call *c);
/* Handles `confman mesh revoke --local` and `confman mesh renew --local`. */
enum err mesh_handle_regional_ca_revoke_or_renew(struct mesh_call *c);

/* ---- revoked.c: revocations that survive a conflict between regions ---- */

void mesh_denylist_add_cert(struct node *n, struct span serial, struct txn *t);
bool mesh_denylist_has_cert(struct node *n, struct span serial);
/* Adds the revoked serial numbers stored under KEYS_MESH_REVOKED to the revocation list of
 * `authority`, and returns how many were new. Also deletes expired entries from the store. */
size_t mesh_merge_denylist_into_crl(struct node *n, struct ca_state *authority);

/* ---- issue.c ---- */

enum err mesh_get_trust_bundle(struct mesh_call *c);
enum err mesh_issue_certificate(struct mesh_call *c);

/* ---- admission.c ---- */

enum err mesh_create_service_join_token(struct mesh_call *c);
enum err mesh_delete_service_user(struct mesh_call *c);
bool mesh_is_join_token(struct span token);
/* Returns NULL if the request's join token is valid, or else the reason. t receives the write that
 * consumes one use of the token. */
const char *mesh_check_and_consume_join_token(struct mesh_call *c, struct txn *t);
const char *mesh_check_kubernetes_token(struct mesh_call *c);
void mesh_delete_expired_join_tokens(struct node *n);
