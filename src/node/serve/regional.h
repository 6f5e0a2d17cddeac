/* regional: where a call meets other regions. node/federation fills in the hooks.
 *
 * head, rest, message and moved are called in every cluster, because a member that is behind cannot
 * tell whether its cluster is a region. The others need a region table or call->regional. */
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

/* The hooks that return a bool return true when they have taken the call over: it is answered,
 * forwarded, or waits. */
struct regional_hooks {
    /* The metadata of a gRPC call has come. */
    enum err (*head)(struct call *call, const struct http_request *head);
    /* A REST request or a gRPC message has been parsed. go_on continues it after a wait. */
    bool (*rest)(struct call *call, void (*go_on)(struct call *call));
    bool (*message)(struct call *call, struct request *r, struct span message);
    /* A write is about to be proposed. */
    bool (*propose)(struct call *call, struct request *r);
    /* The log has refused a write, perhaps because its home moved. */
    bool (*moved)(struct call *call, enum err e);
    /* A login's own write is sent to the home. The call's ticket hears the reply later. */
    bool (*delegate)(struct call *call, const struct request *r);
    /* A batch that deletes so many configs or flags is about to begin. */
    bool (*deletes)(struct call *call, size_t count);
    bool (*distrusts)(const struct node *n); /* only root may be let in */
    /* The headers or trailers that the answer gains; how many. They include its age. */
    size_t (*headers)(struct call *call, struct http_header *out);
};

/* Whether a watch token that names this region (or none) comes from another one. */
bool call_is_foreign(const struct call *call, struct span region);

/* ---- calls that come from another region instead of a socket ---- */

/* This method stands for a gRPC call: the body is its message. In the answer the status is gRPC's,
 * and the body is the message, or the text of the error. */
#define RELAY_GRPC "GRPC"
enum { RELAY_GRPC_OK = 1000 }; /* is added to that status */

struct relay {
    /* Called once, also when the node stops. The call is gone afterwards. */
    void (*answered)(struct relay *r, const struct http_answer *a);
};
/* A call by a user whom another region has authenticated. */
struct call *relay_open(struct node *n, struct relay *r, struct span user);
/* Runs call->http, which must stand in the call's arena; or refuses it, unless that is ERR_OK. */
void relay_begin(struct call *call, enum err refusal);

/* For the hooks: continues a gRPC message that has waited; ends a gRPC call. */
void call_decode(struct call *call, struct span message);
void call_finish(struct call *call, int code, const char *text);
