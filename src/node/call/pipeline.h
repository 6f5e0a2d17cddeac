/* pipeline: the steps that every request takes between decoding and encoding.
 *
 * A protocol decodes its request into a struct call_request (resources, consistency, whether it
 * writes) and passes it to call_submit. The pipeline then takes these steps, in this order:
 *
 *   ready         A member without its whole state refuses with ERR_UNHEALTHY.
 *   authenticate  The credential must be valid now.
 *   route         A request whose maximum staleness is exceeded becomes strict. REST and gRPC
 *                 requests for another region were forwarded before (regional.h).
 *   read barrier  The request waits for a read index, as its consistency demands.
 *   authorize     Every resource is checked against the permissions and Vault policies of this
 *                 moment. A CALL_LOCAL write that is denied waits for a read index, and is then
 *                 checked again.
 *   admit         The CORRUPT alarm, rate limits and overload. A call is counted once, however
 *                 often it runs.
 *   validate      ops->run reads the state, and answers or plans a write.
 *   commit        call_commit proposes the write. If a compare fails, the request runs again.
 *   audit         Every write gets a line, and so does every refusal of a write at any step.
 *
 * After every wait the request starts again at "ready", so ops->run is only ever called for a
 * valid, authorized caller on a complete state.
 *
 * Rules for ops->run:
 * - It may be called many times. It reads the state anew each time, and keeps no pointer into the
 *   store when it returns.
 * - It ends in exactly one of these ways: it answers the call; call_refuse; call_commit;
 *   call_suspend; call_yield; call_pass_or_await_read_barrier returns false; or it starts work of
 *   its own, which later answers or calls call_resume.
 * - A write compares everything that it was planned from and nothing else, because each compare is
 *   a reason to run again. A precondition of the client is checked by run, which reports the
 *   failure itself. The pipeline never reports a conflict.
 * - A list omits the items for which call_may_access_list_item is false. An error is never an empty
 *   list.
 * - A large answer is charged with call_reserve_response_memory while it is built.
 * - Work that can exceed the size of its input (schemas, rules, filters, diffs) counts its steps in
 *   one budget for the whole run, never in one for each item. docs/reference/limits.md lists the
 *   budgets. */
#pragma once
#include "node/call/call.h"

enum {
    CALL_CATCH_UP_MS = 250, /* How long a CALL_AVAILABLE read waits for its read index. */
    /* How long a CALL_AVAILABLE write waits for its read index. The same limit applies if a request
     * has already started to run and then finds that it needs a read index
     * (call_pass_or_await_read_barrier). */
    CALL_CONFIRM_MS = 1000,
    /* While this member still receives messages from the leader, the wait for a read index is
     * extended from CALL_CONFIRM_MS up to this limit. */
    CALL_SLOW_LEADER_MS = 3000,
    /* A write fails with ERR_TOO_MANY_REQUESTS after this many conflicts. */
    CALL_ATTEMPTS_MAX = 200,
    /* A conflicting write gets at least this many attempts. Further attempts must be within both of
     * the next two limits. */
    CALL_ATTEMPTS_MIN = 8,
    CALL_RETRY_BYTES_MAX = 16 << 20, /* the limit on attempts * body size */
    /* The limit on the time since the first conflict. Without it, a write at a slow follower could
     * commit minutes after its client has given up, and overwrite newer values. The time starts
     * again whenever another write in the same retry queue commits. */
    CALL_RETRY_MS = 15000,
};

/* The policy for retries: true if work that has been outdated `conflicts` times may be tried again.
 * *since_ms must be 0 at first, and keeps the time of the first conflict. The pipeline applies this
 * to a write of call_commit. Only work that repeats steps of its own has to ask. */
bool call_may_retry(const struct call *call, unsigned conflicts, int64_t *since_ms) MUST_CHECK;
/* Returns how often the write that the call is proposing has already conflicted. */
uint8_t call_count_conflicts(const struct call *call);

/* Called when a wait for the quorum has timed out. Extends the wait by setting `timer` again, and
 * returns true, if both of these hold:
 * - This member still hears from the leader, which suggests that the network is just slow.
 * - The loop time has not reached limit_ms. */
bool call_extend_quorum_wait(struct node *n, struct loop_timer *timer, int64_t limit_ms);

/* True if /health/ready reports the member as ready, or if the member is unready only because an
 * election has just begun. Requests wait for such an election instead of failing. */
bool status_is_ready_or_electing(const struct node *n);

/* Returns ERR_CORRUPT_CLUSTER while the CORRUPT alarm is raised. A stream must check this before it
 * sends current values. */
enum err call_check_corrupt_alarm(const struct call *call) MUST_CHECK;

/* ---- describing a request ---- */

enum call_consistency {
    CALL_STRICT, /* Sees every acknowledged write, or fails. */
    /* Linearizable while there is a quorum. Without one, the request uses this member's possibly
     * stale state. If this member is stalled while the other members have a quorum, it refuses
     * writes. */
    CALL_AVAILABLE,
    /* Uses this member's state. The request can still wait, for example to meet the client's
     * staleness limit, so its handler may run after call_submit has returned. */
    CALL_LOCAL,
};

/* The kind of access that a request needs. CALL_ANYONE and CALL_USER need no permission on the
 * resource's key. For these two, the key only selects the rate limits that apply. */
enum call_verb {
    CALL_ANYONE, /* Allowed for every caller, even an anonymous one. */
    CALL_USER,   /* Allowed for any authenticated user. */
    CALL_READ,
    CALL_PUT,
    CALL_DELETE,
    CALL_ADMIN, /* Allowed only for users with the role root. */
};

/* A key of the store, or the keys from key up to range_end. */
struct call_resource {
    enum call_verb verb;
    struct span key, range_end;
};

struct call_resource call_acl_resource_for_key(enum call_verb verb, struct span key);
struct call_resource call_acl_resource_for_prefix(enum call_verb verb, struct span prefix,
                                                  struct arena *arena);

struct call_request;

/* The callbacks of a request. `run` is required, and so is `committed` if the request calls
 * call_commit; the others may be NULL. */
struct call_ops {
    /* Called before each authorization, to set request->resources if they depend on the current
     * state. A protocol that has its own permission model also checks it here. Returning an error
     * refuses the request. */
    enum err (*describe)(struct call_request *request);
    /* Builds request->op from the current state, before the operation is authorized and admitted.
     * Returns false if it has answered the call. */
    bool (*plan)(struct call_request *request);
    void (*run)(struct call_request *request);
    /* Called when the write was applied and its compares succeeded. Like the `run` callback, it
     * must then answer the call, refuse it, commit another write or wait. */
    void (*committed)(struct call_request *request, const struct reply *reply);
    /* Called when a transaction's compares have failed. Returns true if a compare that the server
     * added has failed, so that the request is retried. Returns false if the client's own condition
     * has failed; the `committed` callback then gets the reply. */
    bool (*is_conflict)(struct call_request *request, const struct reply *reply);
    /* Encodes the error response when any pipeline step refuses the request. If NULL, call_end
     * sends the protocol's default error response. */
    void (*refused)(struct call_request *request, enum err e);
    /* Called when the call has ended, or by call_detach_request_without_response. Releases the
     * resources that are outside the call's arena. */
    void (*gone)(struct call_request *request);
};

enum call_stage { CALL_RUNNING, CALL_AT_BARRIER, CALL_COMMITTING, CALL_QUEUED, CALL_WAITING };

/* A request in the pipeline. It must start zeroed. The request and its resources must live as long
 * as the call, usually in the call's arena. */
struct call_request {
    /* Private to the pipeline. Must be the first field, because call->work is cast to the
     * request. */
    struct work work;

    /* The protocol sets the following fields before call_submit. */
    const struct call_ops *ops;
    void *context;
    const struct call_resource *resources;
    size_t n_resources;
    /* Set if the request is one write to the store. Such an operation names its keys and its
     * author, so it is authorized, admitted and audited as in call_dispatch. ops->is_conflict and
     * ops->committed then get every reply, also one that reports an error. */
    struct request *op;
    enum call_consistency consistency;
    bool writes; /* True for a write, whose refusal goes to the audit log. */
    /* True if exempt from rate limits. The value comes from the protocol's table of routes, which
     * call_submit reads itself for REST and gRPC. */
    bool unmetered;
    /* True for a heartbeat, which counts against the rate limits only once it writes something. */
    bool is_heartbeat;
    /* If true, a rate limit that refuses the request sets capacity aside for its retry. Otherwise
     * an application's other traffic could keep the limit exhausted, and its failed health checks
     * would never be reported.
     * The reads with which an agent syncs do the same, so a client that polls them can still delay
     * a report. */
    bool reserves_retry;
    /* If true, a caller with an invalid credential is treated as anonymous instead of being
     * refused. */
    bool credential_optional;
    /* True for an unseal request. It needs no permissions, so it may run before they are loaded. */
    bool unseals;
    /* True for service discovery, renewals and what an operator needs to repair the cluster. Other
     * requests are refused while the CORRUPT alarm is raised. */
    bool runs_if_corrupt;
    /* If set, a write with the server's own permissions (REQUEST_BY_NODE) keeps its `author` field.
     * By default, call_commit replaces the author with the caller. */
    bool keeps_author;
    /* If true, the request is admitted before its read barrier, as a read of the store is. It then
     * counts against its user's rate limit even if it is denied, which slows down guessing. It also
     * waits for a member that is replaying its log. */
    bool admits_first;
    bool is_login; /* True for a login, which the rate limits of old releases do not count. */
    /* For a protocol that authorizes by its own rules: the key whose prefix limits apply in place
     * of those of `resources`. May be NULL. */
    const struct span *rate_key;
    /* True if the write does not conflict with others of its kind. They can all succeed in one
     * round, so a retry queue would only slow them down. */
    bool skips_queue;
    /* If set, the write asks for a write turn at once, and not only after repeated conflicts. */
    bool is_contended;

    /* The pipeline sets the following fields before it runs the callbacks in `ops`. */
    struct call *call;
    struct span user;  /* The caller's name; empty if it is anonymous. */
    bool auth_enabled; /* If false, authentication is off and every access is allowed. */
    /* The authentication error that was ignored because credential_optional is set. */
    enum err credential_error;
    bool timed_out; /* The time limit of the last call_suspend has passed. */
    /* The time at which a request with CALL_AVAILABLE consistency stops waiting for a read index,
     * at the latest. */
    int64_t barrier_limit_ms;
    bool barrier_skipped; /* True if a CALL_AVAILABLE request gave up waiting for a read index. */
    unsigned conflicts;   /* Number of commit attempts whose compares have failed. */

    /* The remaining fields are private to the pipeline. */
    enum call_stage stage;
    /* The consistency level of the pending wait for a read index. */
    enum call_consistency barrier;
    bool authenticated, was_user;
    uint64_t auth_revision;
    struct loop_timer timer;
    size_t waiting_place;
    bool retrying;          /* The last commit has conflicted. */
    int64_t retry_since_ms; /* When the limit CALL_RETRY_MS began; 0 before a conflict. */
    uint64_t queue;         /* Hash of the compared key, which selects the retry queue (retry.c). */
    /* Links in the retry queue; NULL if the request is not queued. */
    struct call_request *queue_next, *queue_before;
};

/* ---- running a request ---- */

/* The entry point for HTTP-based protocols. Checks the body size, authenticates the headers, which
 * may be asynchronous, and then calls protocol->decode with call->http set. */
void call_authenticate_and_decode_http(struct call *call, const struct http_request *http,
                                       const struct work_ops *protocol);

/* Starts the pipeline for a request. A running request may submit a nested request on the same
 * call. */
void call_submit(struct call *call, struct call_request *request);
/* True if the client has explicitly requested a consistency level that needs a read index. */
bool call_consistency_needs_read_index(const struct call *call);
/* Returns the request that the pipeline is running for the call, or NULL. */
struct call_request *call_get_running_request(const struct call *call);
/* Removes a request from its call without responding, so that the enclosing request or the protocol
 * handler can continue. A request that responds need not call this. */
void call_detach_request_without_response(struct call_request *request);
/* Audits the refusal of a write, and calls ops->refused. */
void call_refuse(struct call_request *request, enum err e);
/* Audits a write that succeeds without call_commit, because it has nothing to change. */
void call_audit_no_op_write(const struct call_request *request);

/* Proposes a write, or renews a lease; r need not outlive this function. Normally the write has the
 * caller's permissions, and each key is authorized again when the write is applied. If
 * r->auth_revision is REQUEST_BY_NODE, the write has the server's own permissions instead. The
 * caller is then authorized only for request->resources. */
void call_commit(struct call_request *request, const struct request *r);
/* Makes the checks of call_commit for a write that the caller will store on this member alone:
 * validity, the caller's permissions, and rate limits. */
enum err call_check_local_write(struct call_request *request, struct request *r) MUST_CHECK;

/* Waits for a read index in a request that started without one, for example before it reports that
 * something does not exist. Returns true if the state is recent enough to continue. On false the
 * caller must return; the request is run again or refused. */
bool call_pass_or_await_read_barrier(struct call_request *request,
                                     enum call_consistency consistency) MUST_CHECK;

/* Suspends a blocking query or a stream until call_resume, or for at most timeout_ms (0 for no
 * timeout). The request is refused as soon as it loses its credential or a needed permission. After
 * a timeout, a strict request waits for a new read index, so that a partitioned member cannot
 * wrongly report that nothing has changed. */
void call_suspend(struct call_request *request, int64_t timeout_ms);
/* Lets other requests run between two steps of long work, and then runs this one again. Unlike with
 * call_suspend, the request continues if the client has closed only its sending side. */
void call_yield(struct call_request *request);
/* Runs the request again from the first pipeline step. Does nothing while the request waits for a
 * read index or for its commit. */
void call_resume(struct call_request *request);

/* Charges the write `r` to the rate limits of its key prefixes. Use it if the keys were not yet
 * known when the request was admitted. Fails with ERR_RATE_LIMITED.
 *
 * `counted` is the request that was charged at admission, or NULL. Its prefixes are not charged
 * again. A retry after a conflict is not charged at all. */
enum err call_charge_write_to_rate_limits(struct call_request *request,
                                          const struct request *counted,
                                          const struct request *r) MUST_CHECK;
/* Like call_charge_write_to_rate_limits, but takes a list of keys, which must be authorized. */
enum err call_rate_limit_keys(struct call *call, const struct request *counted,
                              const struct span *keys, size_t n_keys) MUST_CHECK;
/* Updates request->user after a protocol has authenticated the caller by itself and called
 * login_set_identity. The request must have credential_optional set. */
void call_set_request_user_from_login(struct call_request *request);
/* Counts a call that is forwarded to another region against its user's rate limit. Fails with
 * ERR_RATE_LIMITED. */
enum err call_rate_limit_forwarded_request(struct call *call) MUST_CHECK;
/* Counts a write that another region has planned against the rate limits of `user` and of the
 * write's keys. Fails with ERR_RATE_LIMITED. */
enum err call_rate_limit_delegated_write(struct call *call, struct span user,
                                         const struct request *r) MUST_CHECK;
/* Counts a login against the rate limit of `user`, whose credential the login has just verified.
 * Does nothing if the request was already counted against that user on admission. Fails with
 * ERR_RATE_LIMITED. */
enum err call_rate_limit_login(struct call_request *request, struct span user) MUST_CHECK;
/* If --rate-limit-streams is set, counts the opening of a stream against the rate limits of the
 * calling user (r->author) and of the key prefixes that `r` accesses. Fails with
 * ERR_RATE_LIMITED.
 *
 * Events are free, and the prefixes of parent environments are not counted. A push connection and
 * its first subscription count as one request, and each further subscription as another. An xDS
 * stream counts once, however many resources it requests. */
enum err call_admit_stream(struct call *call, const struct request *r) MUST_CHECK;
/* Counts a request that has no call, such as a DNS query, against a user's rate limit. Returns
 * false if the request exceeds the limit. */
bool call_admit_user(struct node *n, struct span user) MUST_CHECK;
/* Reserves memory from the --answer-bytes-max budget for a response that has grown to `bytes` in
 * total. Fails with ERR_ANSWER_TOO_LARGE or ERR_ANSWERS_FULL. */
enum err call_reserve_response_memory(struct call *call, size_t bytes) MUST_CHECK;

/* True if this event loop iteration has used up its time for requests (share.c). A stream's handler
 * must check this before costly work on a message, and postpone the work if the time is up. Only
 * new calls are postponed automatically. */
bool call_event_loop_budget_is_spent(struct node *n);

/* ---- authorizing single items (authorize.c) ---- */

/* True if the caller may access one item of a list. This is cheap, since it does not authenticate
 * again. */
bool call_may_access_list_item(const struct call_request *request, struct call_resource item);
/* Like call_may_access_list_item, but returns the reason for a denial: ERR_PERMISSION_DENIED, or
 * ERR_USER_EMPTY for an anonymous caller. */
enum err call_authorize_list_item(const struct call_request *request,
                                  struct call_resource item) MUST_CHECK;
/* Authenticates the call and authorizes one resource, for code that has no call_request at hand. */
enum err call_authorize(struct call *call, struct call_resource resource) MUST_CHECK;
/* Authenticates the call and authorizes a request to the key-value store. Sets r->author to the
 * caller. */
enum err call_authorize_kv_request(struct call *call, struct request *r) MUST_CHECK;
/* Authorizes a store request against the current permissions. r->author must already be set. */
enum err call_reauthorize_kv_request(const struct call *call, const struct request *r) MUST_CHECK;
/* The next two functions authorize a named user outside of any call, such as --dns-user or the
 * author of a scheduled draft. They use the current permissions. */
enum err authorize_user_for_resource(const struct node *n, struct span user,
                                     struct call_resource resource) MUST_CHECK;
enum err authorize_user_for_kv_request(const struct node *n, struct span user,
                                       struct request *r) MUST_CHECK;
/* Like authorize_user_for_kv_request, but against the users and roles of any state machine, and
 * without Vault's policies. */
enum err authorize_user_against_state_machine(const struct machine *m, struct span user,
                                              struct request *r) MUST_CHECK;
/* The functions above include the "deny" rules of the user's Vault policies, as they apply to a
 * secret's data. The first of these three is for another use of a secret, the second for its name
 * in a list, and the third for a request whose other permissions the state machine checks. */
struct secret_access;
bool call_policy_denies(const struct node *n, struct span user, const struct secret_access *access);
bool call_policy_hides(const struct node *n, struct span user, struct span key);
bool call_policy_denies_request(const struct node *n, const struct request *r);
/* Converts `resource` to a store request that needs the same permission, so that the state
 * machine's permission check can be applied to it. */
struct request call_resource_to_request(struct call_resource resource);

/* Waits for a read index and then calls `resume`. This needs no credential and checks no
 * permission, so that public routes can use it. `resume` must authorize the caller. */
void call_await_read_index_unauthenticated(struct call *call, void (*resume)(struct call *call));
