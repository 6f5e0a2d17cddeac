/* vault_int: declarations shared by the files of the Vault API.
 *
 * A request is served in passes, one for each run of the pipeline (node/call/pipeline.h). In its
 * step "authorize", the pipeline has the caller's token and policies checked against the route's
 * row in api/vault/path.def. It then applies the rate limits, and runs the route's handler on the
 * current state. The handler fills in a response, and a transaction if it writes; the response is
 * sent once that is applied. When a compare fails, or the handler waited for an intermediate write
 * or a job, the next pass starts over. JSON values live for one pass, everything in the arena as
 * long as the call.
 *
 * Functions that return bool return false when the pass has to end, because it has failed or must
 * wait. */
#pragma once
#include "api/vault/vault.h"
#include "core/policy/policy.h"
#include "io/crypto/crypto.h"
#include <stdatomic.h>
#include "api/rest/rest.h"
#include "base/check.h"
#include "base/map.h"
#include "core/mount/mount.h"
#include "core/txn/txn.h"
#include "node/call/pipeline.h"
#include "node/audit/audit.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/secrets/secrets.h"
#include "node/vault/token_counts.h"
#include "node/vault/vault.h"

enum {
    VAULT_LIST_MAX = 100000,         /* names in one response */
    VAULT_RECORD_MAX = 256 << 10,    /* bytes of a role, a mount or a config */
    VAULT_JOBS_MAX = 2000,           /* maximum jobs queued for one thread pool */
    VAULT_SECRET_IDS_MAX = 10000,    /* maximum secret IDs per AppRole */
    VAULT_CREATORS_MAX = 16,         /* creators that one orphan token records */
    VAULT_CACHE_BYTES_MAX = 4 << 20, /* source bytes of the cached parsed records */
};

enum { ACCESSOR_DIGITS = BEARER_HASH };

#define VAULT_RECORDS "confman/vault/"
#define VAULT_OIDC_MOUNT "auth/oidc" /* serves single sign-on without being enabled */

/* The worker thread pools. They are separate so that neither a slow remote server nor the
 * generation or backup of RSA keys delays signatures. */
enum vault_lane {
    VAULT_LANE_CRYPTO,
    VAULT_LANE_SLOW,
    VAULT_LANE_NETWORK,
    VAULT_LANE_CONVERT,
    VAULT_LANES
};
/* Maximum threads per pool; a thread starts when the others are busy. */
enum { VAULT_LANE_THREADS = 4 };

/* The store keys on which the "deny" rules of the last checked user can have an effect (deny.c). */
struct deny_cache {
    struct arena arena;
    bool valid;
    struct span user;
    int64_t revision;
    uint64_t auth_revision;
    const struct key_prefix *prefixes;
};

struct vault_state {
    struct token_counts tokens;
    struct vault_sql *running; /* the database jobs of requests */
    struct vault_sweep *sweep; /* of leases */
    struct prng prng;          /* jitter for retries */
    struct mount_table mounts; /* cache of the mounts that have records */
    struct arena mounts_arena;
    bool mounts_valid;
    struct map role_ids; /* hashes of the scanned AppRole mounts and of their role IDs */
    uint64_t role_ids_seed;
    struct deny_cache denies;
    /* The remaining fields are set up by the first call of vault_state. */
    json_t *records, *policies; /* parse caches, keyed by source text */
    size_t cached_bytes;
    json_t *allowances; /* encryptions that this member has reserved, per transit key */
    json_t *key_sets;   /* cached key sets of JWT issuers, per mount configuration */
    struct worker *lanes[VAULT_LANES];
    atomic_bool stop;
    struct buf swept; /* key at which the scan for expired secret IDs resumes */
};

struct vault_mount {
    enum vault_engine engine;
    const char *path;  /* no trailing slash; auth methods start with "auth/" */
    const char *store; /* storage name, stable across remounts; for KV, the namespace */
    const char *type;
    json_t *record; /* NULL for a built-in mount that was never enabled or tuned */
};

/* A token with its identifiers: either the caller's token, or the token that a request operates
 * on. */
struct vault_token_ref {
    struct bearer_token token;
    struct span key;  /* store key of the token; empty for other kinds of credential */
    struct span text; /* the token string; empty if looked up by accessor */
};

struct vault_work {
    struct call_request pipeline;
    struct call_resource resource; /* only names the request in the audit log */
    struct span rate_key;
    struct call *call;
    struct node *node;
    const struct auth *auth; /* the users and roles of a hypothetical request, or NULL */
    struct arena *arena;
    struct vault_request request;
    struct rest_call rest;
    struct vault_token_ref caller;
    /* The credential that a new token depends on, if its creator did not use a Vault token. */
    struct bearer_origin origin;
    enum err unproven; /* why authentication failed, or ERR_OK */
    bool judged, used;
    bool has_use_limit; /* the route needs a token, and the token has num_uses */
    bool login_counted; /* the login has counted against its user's rate limit */
    /* True once an authorized request has made an intermediate write; it is then not authorized
     * again. */
    bool begun;
    /* by_policy: a Vault policy allows the request. sudo: the caller has the sudo capability. Both
     * are true for root. */
    bool by_policy, sudo;
    /* Set while node/secrets executes the request; `secret` is that module's state. */
    const struct secrets_responder *delegated;
    struct secret_work *secret;
    struct pki_work *pki; /* NULL unless the route is a PKI mount's */
    bool applied;         /* the write of the current pass was applied */
    bool caught_up;       /* this region has caught up with the home region during the request */
    /* Points to a flag to set when the pending write is applied. NULL if that write is the final
     * one. */
    bool *stepped;
    bool step_done;
    struct http_answer answer; /* sent when the last write is applied */
    /* The new token in the response. Its trailing "0" is replaced by the Raft index of its
     * write. */
    const char *new_token;
    void (*on_token_stored)(struct vault_work *w); /* may be NULL; reset in each pass */
    const char *wrapped_accessor;
    /* Quota of transit encryptions whose reservation is being written to the store. */
    struct vault_reservation {
        const char *key;
        int64_t count;
        bool written;
    } reservation;
    void *state;              /* handler state that persists across passes */
    struct span login_config; /* the auth method's config that a login's `state` belongs to */
    struct span scan_from;    /* key at which a scan of all tokens resumes */
    struct span job_result;   /* data is NULL until a job is done */

    /* The remaining fields are reset in each pass. */
    bool (*action)(struct vault_work *w); /* what the caller is allowed to make this pass do */
    enum err route_err;                   /* why there is no route, or ERR_OK */
    const char *bad_fields;               /* why `in` is NULL */
    struct vault_mount mount;
    struct mount_table all_mounts; /* read on demand */
    const struct vault_route *route;
    struct vault_names names;
    const char *key; /* store key of the secret, role or transit key that the path names */
    json_t *pool, *given, *in; /* given: raw parameters; in: canonical parameters */
    struct span alias_meta_text;
    json_t *alias_meta; /* parsed from alias_meta_text for policy templates, or NULL */
    size_t match_steps;
    struct txn *txn;
    struct vault_answer out;
    bool waits;
    enum err err;
    int err_status;
    const char *detail;
};

#define VAULT(NAME, methods, engine, path, access, handler, fields)                                \
    bool vault_handle_##handler##_request(struct vault_work *w);
#include "api/vault/path.def"
#undef VAULT

#define VAULT_TEXT(w, ...) arena_format((w)->arena, __VA_ARGS__)
#define VAULT_FAIL(w, status, ...) (vault_fail(w, status, VAULT_TEXT(w, __VA_ARGS__)), false)
#define VAULT_BAD(w, ...) VAULT_FAIL(w, 400, __VA_ARGS__)

/* ---- vault.c: passes ---- */

/* Handles a complete request that arrived on a Vault listener. */
void vault_handle_request(struct call *call, const struct http_request *r);
/* Fails the request with this HTTP status and message. Has no effect if the request has already
 * failed or is waiting. */
void vault_fail(struct vault_work *w, int status, const char *text);
bool vault_check_err(struct vault_work *w, enum err e); /* fails the request unless e is ERR_OK */
bool vault_fail_not_found(struct vault_work *w);        /* fails the request with an empty 404 */
void vault_warn(struct vault_work *w, const char *text);
/* Releases `value` when the handler's current run ends. */
json_t *vault_autorelease(struct vault_work *w, json_t *value);
bool vault_respond_data(struct vault_work *w,
                        json_t *data); /* sets the response data; takes ownership */
bool vault_respond_keys(struct vault_work *w, json_t *names); /* sets the response to a LIST */
/* Commits w->txn as an intermediate write and then runs the request's handler again. Sets *done,
 * unless `done` is NULL, if the write is applied. */
bool vault_write_and_rerun(struct vault_work *w, bool *done);
bool vault_ensure_root_key(
    struct vault_work *w); /* creates the root key if needed; fails if sealed */
/* Outside the home region, catches up with it once and runs the handler again. */
bool vault_catch_up_with_home(struct vault_work *w);
/* Outside the home region, tries once to catch up with it, and runs the handler again. Returns true
 * if the login must be decided on the current state. */
bool vault_catch_up_for_login(struct vault_work *w);
/* Sets the mount, route, names and key from the request's method and path. */
enum err vault_find_route(struct vault_work *w) MUST_CHECK;
/* Runs a further pass for an authorized request, to build its response. */
void vault_run_handler(struct vault_work *w, bool (*handler)(struct vault_work *w));

/* ---- job.c ---- */

/* Calls `run` on a worker thread; `arguments` must live in the call's arena. The request's handler
 * then runs again, with the job's output in w->job_result. */
bool vault_run_on_worker(struct vault_work *w, enum vault_lane lane,
                         void (*run)(void *arguments, struct buf *out), void *arguments);
/* lets other requests run, then reruns the handler */
bool vault_yield_to_event_loop(struct vault_work *w);
void vault_stop_jobs(struct vault_state *s); /* waits for the running jobs */

/* ---- subsystem.c ---- */

struct vault_state *vault_state(struct node *n);

/* ---- store.c: stored records and string helpers ---- */

int64_t vault_now_ms(const struct vault_work *w);
const struct kv_version *vault_store_get(struct vault_work *w, const char *key);
int64_t vault_count_store_keys_with_prefix(struct vault_work *w, const char *prefix);
/* Returns the JSON record at `key`, or NULL if it is absent or unreadable (which fails the
 * request). The record is shared, so modify only a copy made with vault_copy_json. */
json_t *vault_read_record(struct vault_work *w, const char *key);
json_t *vault_copy_json(struct vault_work *w,
                        json_t *record); /* an empty object if record is NULL */
json_t *vault_parse_json(struct vault_work *w, struct span text); /* NULL if text is not JSON */
json_t *vault_parse_to_json_with_cache(struct vault_work *w, json_t *cache, struct span text,
                                       json_t *(*read)(struct span text, char *why));
/* Releases the JSON values of a pass, and trims the parse caches if they are full. Trimming them
 * during the pass would make it parse and hold the same policies many times. */
void vault_free_autoreleased_json(struct vault_work *w);
struct span vault_encode_json(struct vault_work *w, json_t *value);
/* vault_txn_require_unchanged makes the transaction conditional on the key being unchanged.
 * vault_txn_put, vault_save_record and vault_txn_delete add that condition too. */
void vault_txn_require_unchanged(struct vault_work *w, const char *key);
void vault_txn_put(struct vault_work *w, const char *key, struct span value);
bool vault_save_record(struct vault_work *w, const char *key, json_t *record);
void vault_txn_delete(struct vault_work *w, const char *key);
void vault_txn_delete_prefix(struct vault_work *w, const char *prefix);
/* Deletes the versions that regions have kept of the transit keys below the prefix. */
void vault_destroy_archived_keys(struct vault_work *w, const char *prefix);
/* Lists the direct children of a prefix, with a trailing slash on those that have descendants. If
 * deep is set, lists all keys under the prefix. */
json_t *vault_list_key_names(struct vault_work *w, const char *prefix, bool deep);
/* Returns the store key of a record that belongs to the request's mount. */
const char *vault_build_record_key(struct vault_work *w, const char *kind, const char *name);
/* Serves GET, LIST and DELETE of w->key and returns NULL. For POST, returns the modified record,
 * which the caller validates and saves. */
json_t *vault_handle_record_crud(struct vault_work *w, const char *shown_fields);
bool vault_validate_name_syntax(struct vault_work *w, const char *name);

const char *vault_encode_hex(struct vault_work *w, struct span bytes);
struct span vault_decode_hex(struct vault_work *w, struct span hex);
const char *vault_sha256_hex(struct vault_work *w, const char *text); /* SHA-256, in hexadecimal */
const char *vault_encode_base64(struct vault_work *w, struct span bytes, bool url);
/* Decodes base64. Returns NULL on success, or an error message. */
const char *vault_decode_base64(struct vault_work *w, const char *text, struct span *out);
struct span vault_random_bytes(struct vault_work *w, size_t bytes);
const char *vault_make_uuid(struct vault_work *w,
                            const char *hex); /* a random UUID if hex is NULL */
const char *vault_format_time(struct vault_work *w, int64_t ms);
struct span vault_join_strings_with_commas(struct vault_work *w,
                                           json_t *list); /* comma-separated */
json_t *vault_split_commas(struct vault_work *w, struct span list);

/* ---- mount.c ---- */

const struct mount_table *vault_recorded_mounts(struct vault_work *w); /* those with a record */
/* Finds the mount that contains path and returns the rest of the path. */
const char *vault_mount_find(struct vault_work *w, const char *path, struct vault_mount *out);
bool vault_mount_exists(struct vault_work *w, const struct vault_mount *m);
/* Makes the transaction conditional on the mount not having been disabled. */
void vault_txn_require_mount_enabled(struct vault_work *w, const struct vault_mount *m);
int64_t vault_mount_ttl_s(const struct vault_mount *m, bool max);
const char *vault_mount_accessor(struct vault_work *w, const struct vault_mount *m);
/* Returns the store prefix of the mount's secrets, transit keys or roles. */
const char *vault_mount_store_key_prefix(struct vault_work *w, const struct vault_mount *m);

/* ---- access.c: authentication, and authorization by policies and roles ---- */

bool vault_authenticate(struct vault_work *w);
/* For a route that needs no token: true if the request has one of root's all the same. */
bool vault_sender_is_root(struct vault_work *w);
/* Counts the request against the token's num_uses, once. Returns false if that needs a write, after
 * which the request runs again. */
bool vault_consume_token_use(struct vault_work *w);
/* True if the caller has what the route's row demands. Does not fail the request. */
bool vault_authorize(struct vault_work *w);
/* Fails the request for its caller's credential or permissions, and counts and audits that. */
bool vault_deny(struct vault_work *w, enum err e);
/* True if the policies or roles of the caller's token allow the request. Does not fail it. */
bool vault_caller_is_allowed_to_make_request(struct vault_work *w, json_t *given);
/* True if this one of the caller's roles allows the request. Ignores all policies. */
bool vault_role_allows_request(struct vault_work *w, struct span role);
/* The rule that decides about a path. The first match of a list is that of the token's policies.
 * Each further one is the match that they would give together with one of its deleted policies, or
 * with the policy of one of its former roles. Policies allow a request only if every match allows
 * it. */
struct vault_match {
    struct policy_match rule;
    const char *lost_policy; /* that policy; NULL in the first match */
    bool of_former_role;
    struct vault_match *next;
};
const struct vault_match *vault_match_request_to_policies(struct vault_work *w);
/* Returns the "deny" rule that decides about the path for this token, or NULL. */
const struct vault_match *vault_find_deny(struct vault_work *w, const struct bearer_token *t,
                                          const char *path, bool folder);
/* True if the caller is root, or its policies grant "update" on the path. */
bool vault_policies_allow_update(struct vault_work *w, const char *path);
/* True if the rule grants what the request needs, and allows its parameters and wrapping. */
bool vault_policy_rule_allows_request(struct vault_work *w, const struct policy_match *rule,
                                      json_t *given);
/* Returns the store key that permissions for this route are checked against, or NULL if there is
 * none. */
const char *vault_store_key_for_acl_check(struct vault_work *w, const struct vault_mount *m,
                                          const struct vault_route *r, const char *name);
/* Records the holder of t as the caller, for the audit log and as the author of writes. */
void vault_set_caller(struct vault_work *w, const struct bearer_token *t);
/* Counts a verified login, once, against the rate limit of the user of its new token t. */
bool vault_rate_limit_login(struct vault_work *w, const struct bearer_token *t);
bool vault_token_has_root_access(struct vault_work *w, const struct bearer_token *t);
json_t *vault_get_token_policies(struct vault_work *w, const struct bearer_token *t);
/* The roles that the token has lost because its user has. Their policies still restrict it. */
json_t *vault_list_removed_roles(struct vault_work *w, const struct bearer_token *t);
/* True if the token's roles allow reading key, and also writing it if writes is set. A key with a
 * trailing slash stands for all keys under it. */
bool vault_token_roles_allow_access_to_key(struct vault_work *w, const struct bearer_token *t,
                                           const char *key, bool writes);
bool vault_mount_is_visible(struct vault_work *w, const struct vault_mount *m);
/* Fails the request if calling vault_mount_is_visible for this many mounts would take too long. */
bool vault_check_mount_listing_cpu_budget(struct vault_work *w, size_t mounts);
const char *vault_client_address(struct vault_work *w); /* the caller's IP address */
const char *vault_entity_id(struct vault_work *w, const struct bearer_token *t);

/* ---- creators.c ---- */

struct vault_creator {
    struct bearer_token token;
    struct vault_creator *next;
};
/* Replaces *t by the token that created it. Returns false if t has no parent token. */
bool vault_load_parent_token(struct vault_work *w, struct bearer_token *t);
/* Returns the token of the login that t descends from. If t or one of its ancestors is an orphan,
 * the result has only the fields that vault_encode_login_ancestor_of_token stores. */
struct bearer_token vault_find_ancestor_login_token(struct vault_work *w,
                                                    const struct bearer_token *t);
/* Encodes the login that t descends from as the first entry of a token's `creators`. It is the only
 * entry with a display name and a role, which name the owner in rate limits and the audit log.
 * Returns an empty span if t has a user, because that user is the owner. */
struct span vault_encode_login_ancestor_of_token(struct vault_work *w,
                                                 const struct bearer_token *t);
/* Lists the creators whose "deny" rules also bind t. The list is valid during this pass. */
const struct vault_creator *vault_list_denying_ancestors(struct vault_work *w,
                                                         const struct bearer_token *t);
/* Detaches t from its parent. The "deny" rules of its creators keep binding it. */
bool vault_make_token_orphan(struct vault_work *w, struct bearer_token *t);

/* ---- policy.c ---- */

json_t *vault_get_policy(struct vault_work *w, const char *name); /* the rules; NULL if not found */
size_t vault_policy_size(struct vault_work *w, const char *name); /* bytes of policy text */
/* The last text and rules of a deleted policy; empty and NULL if the policy exists or never did. */
struct span vault_get_text_of_deleted_policy(struct vault_work *w, const char *name);
json_t *vault_get_deleted_policy(struct vault_work *w, const char *name);
/* True if this name, among the token's policies, refers to the role of the same name. */
bool vault_policy_is_role(struct vault_work *w, const struct bearer_token *t, const char *name);
bool vault_is_project_role(struct vault_work *w, const char *name);
/* True if this name, among the token's policies, refers to a project's role and to no policy. */
bool vault_means_project_role(struct vault_work *w, const struct bearer_token *t, const char *name);
bool vault_role_exists(struct vault_work *w, const char *name);
/* Requests give policy names in lower case, but a token stores a role's name exactly. If no policy
 * or role has this name, and just one role has it in another case, returns that role's name. */
const char *vault_find_role_ignoring_case(json_t *spellings, const char *name);
/* Returns the `spellings` for a list of policy names, with at most one scan of all roles. */
json_t *vault_find_role_names_ignoring_case(struct vault_work *w, json_t *names);

/* ---- token.c, grant.c ---- */

/* Returns false, without failing the request, if the token does not exist or has expired. */
bool vault_token_find(struct vault_work *w, struct span text, struct vault_token_ref *out);
bool vault_accessor_find(struct vault_work *w, const char *accessor, struct vault_token_ref *out);
void vault_token_put(struct vault_work *w, struct span key, const struct bearer_token *t);
void vault_token_remove(struct vault_work *w, struct span key);
/* Sets the token's expiry, and adds a warning if that is sooner than requested. */
void vault_token_extend(struct vault_work *w, struct bearer_token *t, int64_t wanted_ms);
/* Fills the response's "auth" field. */
void vault_respond_auth(struct vault_work *w, const struct vault_token_ref *h);
/* Assigns the token its key, its accessor and, unless already set, its token string. Then writes
 * the token. */
bool vault_token_store(struct vault_work *w, struct vault_token_ref *h);

struct vault_login {
    json_t *role; /* contains VAULT_TOKEN_FIELDS */
    const char *role_key;
    json_t *meta;
    const char *alias;   /* the caller's identity within this auth method */
    const char *display; /* human-readable name, or NULL */
    const char *user;    /* if set, the token gets this user's roles instead of policies */
    json_t *networks;    /* overrides the role's bound CIDRs */
    const struct bearer_origin *origin; /* the session that the user's token ends with, or NULL */
    bool by_password;                   /* the token is revoked when the user's password changes */
    bool dry_run; /* the token is only planned, and the caller is not logged in */
};
bool vault_login(struct vault_work *w, const struct vault_login *l);
/* These two fill in the identity and policies of the token that a login would get. The second
 * returns false if the AppRole does not exist in w->mount. */
void vault_preview_login_token(struct vault_work *w, const struct vault_login *l,
                               struct bearer_token *t);
bool vault_preview_approle_token(struct vault_work *w, const char *name, struct bearer_token *t);
/* Counts comparisons with a role's lists, and fails the request if there are too many. */
bool vault_charge_role_comparisons(struct vault_work *w, size_t steps);
/* True if any pattern matches. Fails the request if it runs out of match steps. */
bool vault_any_glob_matches(struct vault_work *w, json_t *patterns, const char *text);
bool vault_validate_role_token_settings(struct vault_work *w,
                                        json_t *role); /* validates the VAULT_TOKEN_FIELDS */

/* ---- database/ ---- */

/* Returns the store key of the connection, role or static role that the route `op` names. */
const char *vault_database_record_key(struct vault_work *w, const struct vault_mount *m,
                                      enum vault_op op, const char *name);
/* These two take several passes, and return true once nothing is left. The second also revokes the
 * leases. Call them before anything else is added to the transaction. */
bool vault_revoke_leases_of_mount(struct vault_work *w, const struct vault_mount *m);
bool vault_remove_databases_of_mount(struct vault_work *w, const struct vault_mount *m);
/* Logs a read of a database password. The account is empty if the read was refused. */
void vault_audit_credentials(struct vault_work *w, struct span account, enum err e);
/* Releases the requests whose database jobs were cancelled by the shutdown. */
void vault_sql_stop(struct vault_state *s);
void vault_leases_open(struct node *n);
void vault_leases_close(struct node *n);
void vault_leases_tick(struct node *n);
bool vault_leases_step(struct node *n);
void vault_leases_changed(struct node *n, struct span key);
void vault_leases_measure(struct node *n, struct gauges *g);

/* ---- pki/ ---- */

/* Returns the prefix that a caller must be able to read to use the grant `name`, or to revoke the
 * certificate in w->in. Returns NULL if only a policy can allow the request. */
const char *vault_pki_key_for_acl_check(struct vault_work *w, const struct vault_mount *m,
                                        enum vault_op op, const char *name);

/* ---- other files ---- */

bool vault_wrap_response(struct vault_work *w); /* replaces w->answer with a wrapping token */
/* Returns the name of the AppRole that `name` refers to: the one spelled so, or else the only one
 * that differs in case. Returns `name` itself if there is none. */
const char *vault_approle_stored_name(struct vault_work *w, const struct vault_mount *m,
                                      const char *name);
void vault_expire_secret_ids(struct node *n);
/* Call this on a complete transaction that deletes all secret IDs below `prefix`. If it is too
 * large to replicate, it is replaced by a deletion of secret IDs, and the handler runs again. */
bool vault_delete_many_secret_ids(struct vault_work *w, const char *prefix);
/* Keeps a later import from bringing back the contents of a mount that is being disabled. */
void vault_record_disabled_mount(struct vault_work *w, const struct vault_mount *m);
/* True if the store key is the prefix of all secrets of a project. */
bool vault_is_project_root(struct vault_work *w, const char *key);
/* Passes the request to node/secrets, which executes it. */
bool vault_dispatch_to_secret_store(struct vault_work *w, struct secret_ask *ask);
bool vault_respond_to_seal_operation(struct vault_work *w, const struct secret_answer *a);
