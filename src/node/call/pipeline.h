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
 *   authorize     Every resource is checked against the permissions of this moment.
 *   admit         Rate limits and overload. A call is counted once, however often it runs.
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
 * - It ends in exactly one of these ways: it answers the call; call_refuse; call_commit; call_wait;
 *   call_read_barrier returns false; or it starts work of its own, which later answers or calls
 *   call_resume.
 * - A write compares everything that it was planned from and nothing else, because each compare is
 *   a reason to run again. A precondition of the client is checked by run, which reports the
 *   failure itself. The pipeline never reports a conflict.
 * - A list omits the items for which call_allows is false. An error is never an empty list.
 * - A large answer is charged with call_charge while it is built. */
#pragma once
#include "node/call/call.h"

enum {
    CALL_CATCH_UP_MS = 250,  /* An available read waits this long for its read index. */
    CALL_CONFIRM_MS = 1000,  /* An available write or call_read_barrier waits this long. */
    CALL_ATTEMPTS_MAX = 200, /* A write that loses this many races gets ERR_TOO_MANY_REQUESTS. */
    CALL_ATTEMPTS_MIN = 8,   /* Further attempts must stay within CALL_RETRY_BYTES_MAX. */
    CALL_RETRY_BYTES_MAX = 16 << 20,
};

/* True if a write that has lost that many races may be planned again. */
bool call_may_retry(const struct call *call, unsigned attempts);

/* ---- describing a request ---- */

enum call_parse_consistency {
    CALL_STRICT,    /* Sees every acknowledged write, or fails. */
    CALL_AVAILABLE, /* The same with a quorum; without one it uses this member's state. */
    CALL_LOCAL,     /* Uses this member's state at once. */
};

/* The first two verbs need no permission on their key, which only selects the rate limits. */
enum call_verb {
    CALL_ANYONE, /* Anonymous callers too. */
    CALL_USER,   /* Any user. */
    CALL_READ,
    CALL_PUT,
    CALL_DELETE,
    CALL_ADMIN, /* Users with the role root. */
};

/* A key of the store, or the keys from key up to range_end. */
struct call_resource {
    enum call_verb verb;
    struct span key, range_end;
};

struct call_resource call_key(enum call_verb verb, struct span key);
struct call_resource call_prefix(enum call_verb verb, struct span prefix, struct arena *arena);

struct call_request;

/* Only run is required, and committed if the request calls call_commit. */
struct call_ops {
    /* Sets the resources if they depend on the state. Called before each authorization. A protocol
     * with permissions of its own checks them here. An error refuses the request. */
    enum err (*describe)(struct call_request *request);
    void (*run)(struct call_request *request);
    /* The write was applied and its compares held. It may end in any of the ways of run. */
    void (*committed)(struct call_request *request, const struct reply *reply);
    /* Encodes a refusal by any step. NULL: call_end, which uses the protocol's problem function. */
    void (*refused)(struct call_request *request, enum err e);
    /* The call has ended, or call_leave was called: release what is outside the call's arena. */
    void (*gone)(struct call_request *request);
};

enum call_stage { CALL_RUNNING, CALL_AT_BARRIER, CALL_COMMITTING, CALL_QUEUED, CALL_WAITING };

/* Starts zeroed and lives as long as the call, usually in its arena. So do the resources. */
struct call_request {
    struct work work; /* Private. It comes first, so that call->work leads to the request. */

    /* The protocol sets these before call_submit. */
    const struct call_ops *ops;
    void *context;
    const struct call_resource *resources;
    size_t n_resources;
    enum call_parse_consistency consistency;
    bool writes;              /* Its refusal is audited. */
    bool unmetered;           /* Heartbeats, renewals, status: see call_admit. */
    bool credential_optional; /* An invalid credential makes the caller anonymous. */

    /* The pipeline sets these before it calls ops. */
    struct call *call;
    struct span user;          /* The caller's name; empty if it is anonymous. */
    bool auth_enabled;         /* If false, everything is allowed. */
    enum err credential_error; /* With credential_optional: why the caller is anonymous. */
    bool timed_out;            /* The time limit of the last call_wait has passed. */
    bool barrier_skipped;      /* It is available, and gave up waiting for a read index. */
    unsigned conflicts;        /* Commits whose compares have failed. */

    /* Private. */
    enum call_stage stage;
    enum call_parse_consistency barrier; /* Of the read barrier that it waits for. */
    bool authenticated, was_user;
    uint64_t auth_revision;
    struct loop_timer timer;
    size_t waiting_place;
    uint64_t queue;                                 /* retry_queue.h */
    struct call_request *queue_next, *queue_before; /* NULL: it is in no queue. */
};

/* ---- running a request ---- */

/* The entry of a protocol over HTTP: limits the body, authenticates the headers, which may take a
 * while, and then calls protocol->decode with call->http set. */
void call_accept(struct call *call, const struct http_request *http,
                 const struct work_ops *protocol);

/* Starts the pipeline. A request may submit another one on the same call, as a step of its own. */
void call_submit(struct call *call, struct call_request *request);
/* Takes a request off its call without answering, so that the one below it or the protocol can
 * continue. A request that answers need not call this. */
void call_leave(struct call_request *request);
/* Audits the refusal of a write, and calls ops->refused. */
void call_refuse(struct call_request *request, enum err e);

/* Proposes a write, or renews a lease; r need not outlive this function. The write is made in the
 * caller's name and authorized again, key by key, when it is applied. If r->auth_revision is
 * REQUEST_BY_NODE the node makes it for the caller, and only the resources were authorized. */
void call_commit(struct call_request *request, const struct request *r);

/* For a local or available request that must not answer from an old state after all, as before it
 * reports that something does not exist. True: go on, the barrier is behind it. False: return; the
 * request runs again or is refused. */
bool call_read_barrier(struct call_request *request,
                       enum call_parse_consistency consistency) MUST_CHECK;

/* Parks a blocking query or a stream until call_resume, or for timeout_ms unless that is 0. It is
 * refused as soon as its credential or a permission for its resources is gone. After a timeout a
 * strict request passes a new read barrier, so that a member that was cut off does not report that
 * nothing has changed. */
void call_wait(struct call_request *request, int64_t timeout_ms);
/* Runs the request again, from "ready". Does nothing during its read barrier or its commit. */
void call_resume(struct call_request *request);

/* Counts an unmetered request after all, as when a heartbeat turns out to change something.
 * ERR_RATE_LIMITED, ERR_TOO_MANY_REQUESTS. */
enum err call_admit(struct call_request *request) MUST_CHECK;
/* For a write whose keys were not known when the call was admitted: counts it, once, for the rates
 * of their prefixes. The same errors. */
enum err call_admit_write(struct call_request *request, const struct request *r) MUST_CHECK;
/* For a protocol with credentials of its own, whose request is credential_optional: it has named
 * the caller with login_set_identity, and the request now takes that identity. */
void call_identify(struct call_request *request);
/* Counts a call that is forwarded to another region against its user's rate. ERR_RATE_LIMITED. */
enum err call_admit_forwarded(struct call *call) MUST_CHECK;
/* Charges --answer-bytes-max for an answer that has grown to `bytes` in total.
 * ERR_ANSWER_TOO_LARGE, ERR_ANSWERS_FULL. */
enum err call_charge(struct call *call, size_t bytes) MUST_CHECK;

/* ---- authorizing single items (authorize.c) ---- */

/* Whether the caller is allowed one item of a list. Cheap, since it does not authenticate again. */
bool call_allows(const struct call_request *request, struct call_resource item);
/* The same with the reason: ERR_PERMISSION_DENIED, or ERR_USER_EMPTY for an anonymous caller. */
enum err call_authorize_item(const struct call_request *request,
                             struct call_resource item) MUST_CHECK;
/* Authenticates the call and authorizes one resource, for code that has no call_request at hand. */
enum err call_authorize(struct call *call, struct call_resource resource) MUST_CHECK;
/* The same for a request to the store. Fills in its author. */
enum err call_authorize_store(struct call *call, struct request *r) MUST_CHECK;
/* Authorizes a request to the store whose author is filled in, on the current state. */
enum err call_reauthorize_store(const struct call *call, const struct request *r) MUST_CHECK;
/* These two use the current permissions of a user who has no call, such as --dns-user or the author
 * of a scheduled draft. */
enum err call_authorize_user(const struct node *n, struct span user,
                             struct call_resource resource) MUST_CHECK;
enum err call_authorize_store_user(const struct node *n, struct span user,
                                   struct request *r) MUST_CHECK;
