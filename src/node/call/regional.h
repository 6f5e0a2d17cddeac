/* regional: hooks through which a call interacts with other regions. node/routing implements them.
 *
 * The hooks `head`, `rest`, `message`, `local_read`, `may_subscribe`, `may_stream` and `moved` are
 * called in every cluster, because a lagging member cannot know whether its cluster is a region.
 * The other hooks need a region table or call->regional. */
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

/* A hook that returns a bool returns true if it has taken over the call, by answering, forwarding
 * or suspending it. */
struct regional_hooks {
    /* Called when the metadata of a gRPC call arrives. */
    enum err (*head)(struct call *call, const struct http_request *head);
    /* Called when a REST request or a gRPC message has been parsed. go_on resumes the call after a
     * wait. */
    bool (*rest)(struct call *call, void (*go_on)(struct call *call));
    bool (*message)(struct call *call, struct request *r, struct span message);
    /* Called before a request of flagd's or Vault's API runs, and before a read of Consul's or
     * Eureka's API that has a session token. */
    bool (*local_read)(struct call *call, void (*go_on)(struct call *call));
    /* Called before a client's POSTed message is handled. If the message starts a subscription and
     * this region has not caught up with the call's session token, rejects the call and returns
     * false. */
    bool (*may_subscribe)(struct call *call);
    /* Called before an xDS stream opens. If this region has not caught up with the call's session
     * token, rejects the call and returns false. */
    bool (*may_stream)(struct call *call);
    /* Returns the session token to send with a subscription's changes, or an empty span. */
    struct span (*push_token)(struct node *n);
    /* Called before a write is proposed. */
    bool (*propose)(struct call *call, struct request *r);
    /* Called when applying a write failed, possibly because its home region changed. */
    bool (*moved)(struct call *call, enum err e);
    /* Forwards a write made during a login to the home region. The reply arrives later through
     * call->waiter. */
    bool (*delegate)(struct call *call, const struct request *r);
    /* Called before a batch that deletes `count` configs or flags. */
    bool (*deletes)(struct call *call, size_t count);
    /* Validates the dry run of a request that overrides flags in one region only
     * (rest->override_region). Such a request may only switch flags off. */
    enum err (*overrides)(struct call *call, const struct request *r);
    /* Forwards a Consul API request to another region, on behalf of its caller. `done` gets the
     * response, or NULL with ERR_REGION_UNREACHABLE or ERR_HOME_SILENT. The hook may also reject
     * the call instead of forwarding it. */
    void (*consul)(struct call *call, struct span region, int64_t wait_ms,
                   void (*done)(struct call *call, enum err e, const struct http_answer *a));
    /* True if this region's copy of the users and roles is too stale, so that only root is
     * admitted. */
    bool (*distrusts)(const struct node *n);
    /* True if this region, the home of `key`, may lack GLOBAL_QUORUM writes of an earlier home. */
    bool (*may_lack_writes)(const struct node *n, struct span key);
    /* Writes the extra response headers or trailers, including the age, and returns their
     * number. */
    size_t (*headers)(struct call *call, struct http_header *out);
};

/* True if `region`, taken from the token with which a client resumes a watch, names another region.
 * An empty name gives false. */
bool call_is_other_region(const struct call *call, struct span region);

/* ---- calls relayed from another region, without a socket ---- */

/* A pseudo HTTP method for a relayed gRPC call, whose message is the body. The response carries the
 * gRPC status, and its body is the message or the error text. */
#define RELAY_GRPC "GRPC"
enum { RELAY_GRPC_OK = 1000 }; /* offset added to the gRPC status */

struct relay {
    /* Called exactly once, even if the node stops. The call is invalid afterwards. */
    void (*answered)(struct relay *r, const struct http_answer *a);
};
/* Creates a call for a user whom another region has authenticated. */
struct call *relay_create_forwarded_call(struct node *n, struct relay *r, struct span user);
/* Runs call->http, which must be allocated in the call's arena. Fails the call instead if `refusal`
 * is not ERR_OK. */
void relay_run_forwarded_call(struct call *call, enum err refusal);

/* For use by the hooks: call_decode_and_dispatch resumes a suspended gRPC message, and call_finish
 * ends a gRPC call. */
void call_decode_and_dispatch(struct call *call, struct span message);
void call_finish(struct call *call, int code, const char *text);
