/* routing_int: internals of the routing module. */
#pragma once
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "node/routing/routing.h"
#include "node/replication/replication.h"
#include "node/call/pipeline.h"

enum {
    /* How long a request waits for this region to apply the writes that its session token
     * covers. */
    SESSION_WAIT_MS = 2000,
    MOVE_WAIT_MS = 4000,      /* how long to wait while a key's home region is moving */
    FORWARD_MS = 15000,       /* timeout of a request forwarded to the home region */
    FORWARD_LONG_MS = 600000, /* the same for a change that may be large */
    SHED_RETRY_MS = 10000,
    FORWARD_HOPS_MAX = 3,
    /* Maximum number of calls in each of three states, counted separately: waiting for replication,
     * forwarded to another region, and received from another region. */
    CALLS_MAX = 10000,
    /* Forwarded Consul requests have a smaller limit, so that blocking queries cannot crowd out
     * writes. */
    CONSUL_CALLS_MAX = CALLS_MAX / 2,
    /* If a login presents a credential that this region does not know, the region normally catches
     * up with the home region before it answers. Once this many calls are forwarded or waiting,
     * logins skip the catch-up, so that they cannot crowd out writes. */
    LOGIN_CALLS_MAX = CALLS_MAX / 10,
};

/* Any key of confman's own data, used to look up that data's home region. All such keys have the
 * same home region. */
#define HOME_KEY SPAN("confman/config/")
#define HOPS_HEADER "x-confman-hops"
#define ID_HEADER "idempotency-key"
#define POLICY_HEADER "x-confman-policy"
#define AUTH_HEADER "x-confman-authenticated"
#define METHOD_COMMAND "COMMAND" /* HTTP method of a forwarded command; see delegate.c */
/* HTTP method of a forwarded conflict restore. The body carries the conflict, because the home
 * region may not have it. */
#define METHOD_RESTORE "RESTORE"
/* Prefix for the HTTP method of a forwarded Consul API request, as in "CONSUL GET". */
#define METHOD_CONSUL "CONSUL "
#define TEXT(s) (int)((s).len < 200 ? (s).len : 200), (s).len ? (const char *)(s).data : ""

struct federation {
    VEC(struct routing_call_state *) waiting;
    VEC(struct routing_call_state *) blocking; /* Consul queries that wait in another region */
    struct incoming *incoming;
    size_t n_incoming, n_forwarded, n_at_barrier;
    struct buf push_token; /* the cached result of session_config_token */
    int64_t push_token_revision;
    bool caught_up; /* this member has caught up with the leader since it loaded its state */
    /* State for merging conflicts through webhooks; NULL until a prefix has a webhook. */
    struct merging *merging;
    VEC(struct override_delivery *) deliveries;
    /* Deletion counters for the mass-deletion limit; NULL until a shared key is deleted. */
    struct deleter *deleters;
    /* Indexed like the prefix rules of the region table that has the epoch `sizes_epoch`. */
    VEC(struct prefix_size) sizes;
    uint64_t sizes_epoch;
};

/* A call's region-related state, allocated in its arena. */
struct routing_call_state {
    struct work work; /* active while the call waits or is forwarded */
    struct call *call;
    struct session_tokens session;
    /* The replication groups that the call accesses, as a bit mask of indexes in the region
     * table. */
    uint32_t groups;
    /* Bit mask of the accessed replication groups that this region does not belong to. */
    uint32_t absent;
    /* One of the request's keys that is replicated between regions; empty if there is none. */
    struct span key;
    /* An accessed prefix that this region has given up. Valid until the region table changes. */
    struct span given_up;
    bool arriving; /* the call accesses a prefix that another region is about to share */
    /* True if the call has a session token and accesses a newly shared prefix whose existing keys
     * have not all reached this region yet. */
    bool unopened;
    /* True if the call accesses a newly shared prefix, and this region was still receiving the
     * prefix's existing keys when the call was classified (region_key_awaits_initial_sync). */
    bool incomplete;
    bool homed_elsewhere; /* the call accesses a key whose home is another region */
    bool homed_here;      /* the call accesses a key whose home is this region */
    bool has_no_home;     /* the call accesses a shared key that every region can write */
    /* True if the call accesses a key whose home region is not ready. Either the home is moving to
     * another region, or this region is the home and is still catching up. */
    bool home_in_transit;
    bool anonymous; /* the response must not have a session token */
    bool reads;
    struct local_read *local_read;
    size_t held_bytes; /* total size of a watch stream's messages that had to wait */
    int64_t confirm_deletions, hops;
    /* `counted_deletions` is how many deletions the call's last write has counted against the
     * mass-deletion limit. `counted_key` is a hash of that write's first key, used to recognize a
     * retry. */
    int64_t counted_deletions;
    uint64_t counted_key;
    bool has_id, proposed;
    uint8_t id[REGION_REQUEST_BYTES];
    struct span id_key;               /* the idempotency key that id was derived from */
    struct span step_key;             /* the idempotency key of the next forward_step, or empty */
    bool from_here;                   /* forwarded by a member of this region */
    struct span conflict;             /* the conflict to restore in the home region */
    const struct conflict *restoring; /* The decoded conflict that this call restores. */
    /* The CRDT type that a REST call expects its key to have; empty if every type is accepted. */
    struct span crdt_type;
    struct quorum_call *quorum;
    /* What this member must have applied before it runs a GLOBAL_QUORUM request. */
    struct global_quorum_requirement need;
    bool forwardable;
    bool past_barrier;
    /* Callback that continues the call in this region. If NULL, the call cannot continue here, and
     * must be forwarded to the home region to start again there. */
    void (*go_on)(struct call *call);
    struct span message; /* the request message of a gRPC call */
    /* The following fields are used while the call waits in routing_wait_until. */
    size_t place;
    struct loop_timer timer;
    bool (*ready)(struct routing_call_state *x);
    void (*then)(struct routing_call_state *x);
    /* Used while the call is forwarded. */
    struct region_forwarded_request *forwarding;
    bool blocks;       /* the call is in federation->blocking, at index `place` */
    uint64_t query_id; /* a random ID by which a blocking query can be canceled */
    void (*answered)(struct routing_call_state *x);
    struct span target;   /* the region to which the call is forwarded */
    struct span answerer; /* the region that responded */
    enum err err;         /* the error, if there is no response */
    struct http_answer *answer;
    int64_t retry_ms; /* the delay before a retry that the response suggests, or 0 */
    /* True once this write, which was forwarded to the home region, has been counted against that
     * region's rate limits. */
    bool charged_at_home;
    /* True if the write is being retried after ERR_ROUTE_NOWHERE. The write sets a mesh route, and
     * the home region refused it because the route's target instance was not in its catalog yet. */
    bool awaited_catalog;
    /* True if the home region has applied the write, but this member did not receive it in time. */
    bool replication_pending;
    /* The responding member declined the request without any effect, and another member of its
     * region may be able to serve it (DECLINED_HEADER). */
    bool declined;
    void (*consul_done)(struct call *call, enum err e, const struct http_answer *a);
    /* Resumes the call once this region has caught up with the home region. */
    void (*caught_up)(struct call *call);
    /* A login can make this region catch up with the home region, which updates `groups` and
     * `session`. These copies hold the earlier values, which are restored after the catch-up.
     * Otherwise a caller that is not yet authenticated would get the home region's session
     * token. */
    uint32_t groups_before_login;
    struct session_tokens session_before_login;
    /* How often a Vault write was planned again because the home region had moved. */
    unsigned move_retries;
    /* A write that has waited for this region to obtain its lease as home region. */
    struct request *held_write;
    struct span rest_of_command; /* the local writes of a transaction split between regions */
    int64_t delegated_ms;        /* when the last attempt of a delegated write was sent */
    /* Upper bound on the number of shared keys that are deleted by the write last forwarded to the
     * home region. */
    size_t delegated_deletions;
    /* True if a round trip of this write to the home region was short enough to fit in a write
     * turn. On a slower link, the write does not ask the home region for a write turn. */
    bool fits_in_turn;
};

/* ---- federation.c ---- */

struct routing_call_state *routing_get_call_state(struct call *call);
/* Calls the callback `then` once `ready` returns true, or after `ms` milliseconds. Calls it
 * synchronously if no wait is needed. */
void routing_wait_until(struct routing_call_state *routing,
                        bool (*ready)(struct routing_call_state *routing), int64_t ms,
                        void (*then)(struct routing_call_state *routing));
/* Ends a call of any API with the error's text, followed by the formatted detail in parentheses. */
__attribute__((format(printf, 3, 4))) void routing_reject_call(struct call *call, enum err e,
                                                               const char *format, ...);
/* Like routing_reject_call, but `text` replaces the error's standard text. */
void routing_reject_with_text(struct call *call, enum err e, const char *text);
void routing_reject_write_to_drained_region(struct call *call, struct span key);
/* A response whose body is one JSON object. */
struct json_response {
    struct buf body;
    struct jsonw w;
};
struct jsonw *json_response_begin(struct call *call, struct json_response *response);
void json_response_send(struct call *call, struct json_response *response);

/* ---- route.c ---- */

/* True if the caller is authenticated. Other callers must learn nothing about regions; their API
 * rejects them. */
bool routing_caller_is_authenticated(struct call *call);
/* If this cluster is on standby (node/replication/standby.c), rejects the call with the error e and
 * a message that says so, and returns true. */
bool routing_reject_call_if_on_standby(struct call *call, enum err e);

/* ---- placement.c: the functions that may reject a call return true if they did ---- */

void routing_reject_mixed_homes(struct call *call, struct span key, struct span other_key);
/* Rejects a request on raw keys that no single region can serve: some of its keys require
 * forwarding it to another region, and that region cannot serve the remaining keys. */
bool routing_reject_mixed_regions(const struct routing_call_state *routing,
                                  const struct request *r);
/* Rejects a transaction that changes the service registry, which must never be forwarded. */
bool routing_reject_if_txn_writes_registry(struct call *call);

/* ---- local_read.c: the functions that take over a call return true if they did ---- */

bool routing_defer_read_if_stale(struct call *call, void (*resume)(struct call *call));
bool routing_defer_rest_read_if_stale(struct call *call, void (*resume)(struct call *call));
bool routing_defer_watch_if_stale(struct call *call, const struct request *r, struct span message);
bool routing_check_subscription(struct call *call); /* false if it rejected the call */
/* Checks that this region is as up to date as the call demands before it opens an xDS stream. If
 * not, rejects the call and returns false. */
bool routing_check_xds_consistency(struct call *call);

/* ---- barrier.c ---- */

/* A cheap check before routing_await_read_index_if_needed. It is false for most requests. */
bool routing_may_need_read_index(const struct call *call);
/* Makes the call wait for a read index if our region table may be too old to route it. `routing`
 * describes the request according to that table. Returns true if the caller must stop: either the
 * call has ended, or `resume` will route it again after the wait. */
bool routing_await_read_index_if_needed(const struct routing_call_state *routing,
                                        void (*resume)(struct call *call));
/* Sets federation.caught_up once this member has caught up with its leader after loading state. */
void routing_set_caught_up_flag_if_ready(struct node *n);
/* Resets the routing state before a checkpoint is loaded. */
void routing_reset_before_load(struct node *n);

/* ---- session.c ---- */

enum consistency routing_requested_consistency_level(const struct call *call);
/* True if the request sets a maximum staleness. Use this instead of call->bounded, which can be
 * false for a linearizable read even though the request sets a maximum. The maximum still matters
 * for such a read: its data is current within this region, but can lag behind other regions. */
bool call_has_max_staleness(const struct call *call);
/* True if the request carries a session token, which identifies the replicated writes that the
 * client has seen. */
bool call_has_session_token(const struct call *call);
/* True if the call's session token refers to a newer region table than this member has applied. */
bool session_token_has_newer_region_table(const struct call *call);
/* If the call has a session token but this cluster has no region table, rejects the call and
 * returns true. The cluster may be an empty replacement for a lost region, so ignoring the token
 * could hide the client's earlier writes. */
bool session_reject_token_if_no_region_table(struct call *call);
/* Returns a session token that covers this member's current configs and flags. The span is valid
 * until the state changes. */
struct span session_config_token(struct node *n);
/* Records that the call accesses the replication groups of this key or range. */
void session_record_access_to_key_range(struct routing_call_state *routing, struct span key,
                                        struct span range_end);
/* Notes the replication groups that the request touches. */
void session_track_groups(struct routing_call_state *routing, const struct request *r);
/* True if the call need not wait for the writes in its session token. There are two cases:
 * - This region has applied those writes.
 * - This region has left their replication group, so it will never receive them.
 * Only the groups that the call accesses are checked. */
bool session_can_skip_wait_for_replication(struct routing_call_state *routing);
/* Rejects the call and returns false if this region's data is too old for the call's session token
 * or max_staleness_ms. */
bool session_check_region_is_fresh_enough(struct routing_call_state *routing);
size_t session_build_response_headers(struct call *call, struct http_header *out);

/* ---- forward.c ---- */

/* Sends a request to routing->target. routing->answered is called later, with routing->answer or
 * routing->err set. */
void forward_http_request_to_target_region(struct routing_call_state *routing,
                                           const struct http_request *r, struct span user,
                                           int64_t timeout_ms);
/* Forwards the client's request to `region`, on behalf of the authenticated caller. Rejects the
 * call if it cannot be forwarded. */
void forward_call_to_region(struct routing_call_state *routing, struct span region,
                            int64_t timeout_ms,
                            void (*answered)(struct routing_call_state *routing));
/* Sends one step of a request that consists of several, on behalf of its caller. `target` is a path
 * and a query. The step runs on this member if `region` is empty or this region's name. */
void forward_step(struct call *call, struct span region, const char *method, const char *target,
                  struct span body, void (*answered)(struct routing_call_state *routing));
/* Like forward_step, for a read on behalf of a route that is not one of the regions' own. */
void forward_get(struct call *call, struct span region, const char *target,
                 void (*answered)(struct routing_call_state *routing));
bool forward_step_succeeded(const struct routing_call_state *routing);
/* Calls `then` after a moment, for a step that polls. */
void forward_pause(struct routing_call_state *routing,
                   void (*then)(struct routing_call_state *routing));
void forward_consul_call(struct call *call, struct span region, int64_t wait_ms,
                         void (*done)(struct call *call, enum err e, const struct http_answer *a));
/* Ends the forwarded blocking queries whose credential is no longer valid. */
void forward_reauthorize_blocking_queries(struct node *n);
void forward_end_blocking_queries(struct node *n); /* at shutdown */
/* Returns the encoded headers for a request that this member sends on its own behalf, and not for a
 * client. */
struct span forward_build_internal_headers(struct node *n, struct arena *arena);
void forward_send_response_to_client(
    struct routing_call_state *routing); /* sends the response or the error to the client */
void forward_handle_incoming_request(struct node *n, struct region_caller caller, struct span from,
                                     const struct region_frame_request *r);
/* Aborts the requests that other regions have forwarded. */
void forward_abort_incoming(struct node *n);
/* If this member is cut off from its cluster, declines the forwarded requests that have not written
 * anything yet, so that the sending region can try another member. */
void forward_reject_if_partitioned(struct node *n);

/* ---- quorum.c ---- */

bool call_requires_global_quorum(const struct call *call);
/* True for requests on keys, users or roles. */
bool global_quorum_supports_request_type(const struct request *r);
void routing_set_global_quorum_requirement(struct routing_call_state *routing,
                                           const struct request *r); /* r is NULL for a REST call */
void routing_begin_global_quorum_request(struct routing_call_state *routing);

/* ---- catch_up.c ---- */

/* Returns how long a call waits for the home region's writes to be replicated to this region. */
int64_t routing_catch_up_timeout_ms(struct node *n);
bool routing_defer_until_caught_up_with_home(struct call *call, void (*resume)(struct call *call));
/* Defers a login until this region has caught up with the home region. */
bool routing_defer_login(struct call *call, void (*resume)(struct call *call));
/* Handles a Vault write that was refused because the home is moving or has moved. Catches up with
 * the new home region, and plans the write again. Returns false if the write cannot be retried. */
bool routing_retry_write_after_home_move(struct call *call);

/* ---- delegate.c ---- */

bool routing_can_delegate(const struct call *call);
/* Tries to delegate a write to the home region. */
bool routing_try_delegate(struct call *call, const struct request *r);
/* Runs a write that another region has delegated. */
void routing_run_delegated(struct call *call, enum err refusal);
/* Returns the write as a log command in the call's arena. */
struct span routing_encode_write_as_command(struct call *call, const struct request *r);

/* ---- flag_override.c ---- */

/* Called when a call's home region is unavailable. If the call switches flags off, runs it in this
 * region and returns true. */
bool flag_override_try_kill_switch(struct routing_call_state *routing);
enum err flag_override_validate_write(struct call *call, const struct request *r) MUST_CHECK;
/* Authorizes and validates a write that switches flags off while their home region is unavailable.
 * Then rewrites `r` to store flag overrides instead of the flags. */
enum err flag_override_from_kill_switch(struct call *call, struct request *r) MUST_CHECK;
/* Reconciles the flag overrides with the home region. */
void flag_overrides_reconcile(struct node *n);
void flag_overrides_close(struct node *n);

/* ---- merging.c ---- */

/* True if the merge webhook's URL is empty, or is https, or is http to this machine. */
bool conflict_webhook_url_is_allowed(struct span webhook, struct arena *arena);

/* ---- deletions.c ---- */

int64_t mass_delete_get_confirmed_key_count(const struct call *call);
bool mass_delete_enforce_limit_for_call(struct routing_call_state *routing, struct span user,
                                        const struct region_verdict *verdict);
void mass_delete_sample_prefix_sizes(struct node *n); /* call every second */
void mass_delete_free_per_caller_counters(struct node *n);

/* ---- admin.c, status.c, traffic.c, conflicts.c, failover.c, recover.c: REST handlers ---- */

/* If `e` is ERR_REGION_UNKNOWN because the request names this region after its removal, rejects the
 * call with that explanation and returns true. */
bool routing_reject_if_removed(struct call *call, enum err e);
void regions_respond_with_status_json(struct call *call);
void regions_handle_loss_preview(struct call *call);
void routing_handle_geodns_explain_request(struct call *call);
void routing_handle_balancer_check(struct call *call);
void region_conflicts_handle_rest(struct call *call);
void region_failover_handle_rest(struct call *call);
void region_recover_handle_rest(struct call *call);
/* Refuses a failover or recovery, and returns true, if the region is below cluster version 33. The
 * version is read from the last step's response, which is that region's status. */
bool routing_reject_if_outdated(struct routing_call_state *x, struct span region);
/* Asks the other regions that are up for their cluster version. Refuses the call if one is below
 * 32, and otherwise continues with `then`. */
void routing_require_upgraded_regions(struct call *call, void (*then)(struct call *call));

/* ---- conflicts_keyring.c ---- */

struct txn;
/* Returns the store key that the conflict is about. If that is an archived copy of a transit key,
 * returns the store key of the transit key itself. */
struct span conflict_get_keyring_store_key(const struct region_conflict *c, struct arena *arena);
/* Returns the value to write when conflict `c` is restored. This is normally `restored_value`
 * unchanged. For a transit key, min_available_version is capped at its current value, because
 * raising it would make the older key versions unusable for good. */
struct span conflict_cap_min_version(struct call *call, const struct region_conflict *c,
                                     struct span restored_value);
/* True if the conflict's store key currently holds a key ring (a set of encryption keys), which
 * restoring the conflict must not overwrite. */
bool conflict_overwrites_keyring(struct call *call, const struct region_conflict *c);
/* Adds to t a write that saves the encryption keys which would be lost by restoring the conflict's
 * losing write. */
void conflict_back_up_keyring_before_restore(struct call *call, const struct region_conflict *c,
                                             struct txn *t);
/* True if the conflict's losing write can be fully restored by adding its encryption keys to the
 * key archive, because nothing else was lost. Otherwise refuses the call and returns false. */
bool conflict_require_only_keys_lost(struct call *call, const struct region_conflict *c);
/* Adds to `t` a write that saves the conflict's encryption keys, if any, in the key archive. On
 * failure, refuses the call and returns false. */
bool conflict_add_key_backup(struct call *call, const struct region_conflict *c, struct txn *t);

/* ---- conflicts_all.c ---- */

/* A page of conflicts ends once it has reached this size. */
enum { CONFLICTS_PAGE_BYTES_MAX = 4 << 20 };
/* Sends a conflicts request to the other regions after it has run here, and then responds to the
 * client. `local_response` is this region's response, or empty if this region does not have the
 * conflict. */
void conflicts_fan_out(struct call *call, struct span local_response);
