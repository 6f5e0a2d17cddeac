/* regional: hooks through which a call interacts with other regions. node/routing implements them.
 *
 * Most hooks are called only if this member has a region table, or if call->regional is set. But a
 * lagging member may not know yet that its cluster has joined other regions. So the following hooks
 * are called even if neither condition holds: `head`, `rest`, `message`, `local_read`,
 * `may_subscribe`, `may_stream` and `moved`. */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "base/span.h"

struct call;
struct http_answer;
struct http_header;
struct http_request;
struct node;
struct request;

enum { REGIONAL_HEADERS_MAX = 3 };

/* Unless its comment says otherwise, a hook with a bool result returns true if it has taken over
 * the call, by answering, forwarding or suspending it. */
struct regional_hooks {
    /* Called when the metadata of a gRPC call arrives. */
    enum err (*head)(struct call *call, const struct http_request *head);
    /* `rest` is called when a REST request has been parsed, and `message` when a gRPC message has.
     * If `rest` suspends the call, it later resumes the call through go_on. */
    bool (*rest)(struct call *call, void (*go_on)(struct call *call));
    bool (*message)(struct call *call, struct request *r, struct span message);
    /* Delays a request while this region's data is too stale for it; go_on then resumes the call.
     * Called for every flagd or Vault request, and for Consul and Eureka reads that carry a
     * cross-region session token. */
    bool (*local_read)(struct call *call, void (*go_on)(struct call *call));
    /* Called for each message that a client POSTs for its push stream. A new subscription requires
     * that this region has caught up with the call's session token. If it has not, the hook rejects
     * the call and returns false. */
    bool (*may_subscribe)(struct call *call);
    /* Called before an xDS stream opens. If this region has not caught up with the call's session
     * token, rejects the call and returns false. */
    bool (*may_stream)(struct call *call);
    /* Returns the session token to send with a subscription's changes, or an empty span. */
    struct span (*push_token)(struct node *n);
    /* Called before a write is proposed, to apply the rules for keys that regions share. It may
     * modify `r`. */
    bool (*propose)(struct call *call, struct request *r);
    /* Called when applying a write failed with `e`. If the cause is that the keys' home has moved
     * to another region, or is moving, this waits for the move and routes the call again. */
    bool (*moved)(struct call *call, enum err e);
    /* Forwards the write `r`, which a login needs to make, to the home region of its keys. The
     * reply arrives later through call->waiter. */
    bool (*delegate)(struct call *call, const struct request *r);
    /* Called before this region plans a write to confman's own data. Delays the call until this
     * region has every write that the home region has acknowledged, and then calls go_on. Rejects
     * the call if the home region is unavailable. Returns false if this region is the home. */
    bool (*catch_up)(struct call *call, void (*go_on)(struct call *call));
    /* Like catch_up, for a login whose credential may not have been replicated yet. It waits only
     * briefly, and calls go_on even if the home region is unavailable. */
    bool (*catch_up_for_login)(struct call *call, void (*go_on)(struct call *call));
    /* Returns how many deletions of shared keys the caller has confirmed. The number comes from the
     * query parameter confirm_deletions or, if that is absent, from the equivalent header. */
    int64_t (*confirmed_deletions)(const struct call *call);
    /* Validates the dry run of a request that overrides flags in one region only
     * (rest->override_region). Such a request is allowed to switch flags off and nothing else. */
    enum err (*overrides)(struct call *call, const struct request *r);
    /* Forwards a Consul API request to another region, on behalf of its caller. `done` gets the
     * response, or NULL with ERR_REGION_UNREACHABLE or ERR_HOME_SILENT. The hook may also reject
     * the call instead of forwarding it. */
    void (*consul)(struct call *call, struct span region, int64_t wait_ms,
                   void (*done)(struct call *call, enum err e, const struct http_answer *a));
    /* True if this region's copy of the users and roles is too stale to be trusted. All users
     * except root are then refused. */
    bool (*distrusts)(const struct node *n);
    /* True if this region has become the home region of `key`, but may be missing writes that a
     * previous home region acknowledged with GLOBAL_QUORUM. */
    bool (*may_lack_writes)(const struct node *n, struct span key);
    /* Writes the region-related response headers or gRPC trailers to `out`, including the one that
     * reports staleness. Returns their number. */
    size_t (*headers)(struct call *call, struct http_header *out);
};

/* True if `token_region`, taken from the token with which a client resumes a watch, names another
 * region. An empty name gives false. */
bool call_resume_token_is_foreign(const struct call *call, struct span token_region);

/* ---- calls relayed from another region, without a socket ---- */

/* Uses the request ID in r's headers, if there is a valid one, as the ID of the call. */
void call_take_request_id(struct call *call, const struct http_request *r);

/* A pseudo HTTP method for a relayed gRPC call, whose message is the body. The response carries the
 * gRPC status, and its body is the message or the error text. */
#define RELAY_GRPC "GRPC"
/* The response to a relayed gRPC call has the HTTP status RELAY_GRPC_OK + the gRPC status code. */
enum { RELAY_GRPC_OK = 1000 };

struct forwarded_call {
    /* Called exactly once, even if the node stops. The call is invalid afterwards. */
    void (*answered)(struct forwarded_call *r, const struct http_answer *a);
    /* Why the call was refused, for the audit log of the forwarding region. The response may not
     * show the reason: Consul's API answers a failed condition with 200, and different etcd errors
     * can have the same text. */
    enum err refusal;
};
/* Creates a call for a user whom another region has authenticated. */
struct call *call_create_for_forwarded_request(struct node *n, struct forwarded_call *r,
                                               struct span user);
/* Runs call->http, which must be allocated in the call's arena. Fails the call instead if `refusal`
 * is not ERR_OK. */
void call_run_or_refuse_forwarded_request(struct call *call, enum err refusal);

/* For use by the hooks: call_decode_and_dispatch resumes a suspended gRPC message, and call_finish
 * ends a gRPC call. */
void call_decode_and_dispatch(struct call *call, struct span message);
void call_finish(struct call *call, int code, const char *text);
