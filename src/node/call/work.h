/* work: the operation that a call is currently waiting on, as a table of callbacks.
 *
 * The work items of a call form a stack. The bottom one is the protocol handler, which parses the
 * request and encodes the response. A feature that needs more steps pushes its own item, receives
 * the results that the call waits for, and pops the item when the handler should respond
 * (call_answer). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"

struct arena;
struct call;
struct http_answer;
struct reply;

/* The callbacks of a work item; unused ones may be NULL. A call's work items form a stack, and only
 * the top item (call->work) gets callbacks. The exception is the protocol handler at the bottom,
 * which can also be called while other items are above it. */
struct work_ops {
    const char *protocol; /* Protocol handlers only: the protocol's name in the audit log. */
    /* Protocol handlers that use call_authenticate_and_decode_http: decodes call->http, and submits
     * or answers the request. */
    void (*decode)(struct call *call);
    /* Called when authentication has finished, successfully or not, so that the call's input can
     * now be processed. Only protocol handlers set this callback. */
    void (*known)(struct call *call);
    /* The read index has been applied locally, or the wait failed with e. */
    void (*read)(struct call *call, enum err e);
    /* The request has been executed, or has failed with reply->err. */
    void (*replied)(struct call *call, const struct reply *reply);
    /* Called instead of `gone` if the call ended while its proposal was still pending. It runs when
     * the reply to that proposal arrives. */
    void (*late)(struct call *call, const struct reply *reply);
    /* The call has ended. Releases everything outside the call's arena. */
    void (*gone)(struct call *call);
    /* HTTP handlers only: encodes an error in the API's own format. If NULL, http_build_error is
     * used. */
    void (*problem)(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
    /* Protocol handlers only: returns the reason that the caller gave, for the audit log. */
    struct span (*reason)(const struct call *call);
    /* Set if the work proposes a write that another region has planned. Returns how often that
     * write has already conflicted. */
    uint8_t (*delegated)(const struct call *call);
    /* Only for protocol handlers that have `decode`. If true, requests may access the reserved keys
     * below "confman/". The protocol must then build these keys and validate their values
     * itself. */
    bool uses_reserved_keys;
    bool endless;   /* the work ends only when the client disconnects */
    bool watches;   /* the item is the first field of a struct watch_stream */
    bool stateless; /* the work does not read the store, so it survives a checkpoint load */
};

/* A work item, which says what a call is waiting for. It is either the first field of a feature's
 * per-call state, or is allocated by itself in the call's arena. */
struct work {
    const struct work_ops *ops;
    struct work *below;
};

void call_push_work_item(struct call *call, struct work *w, const struct work_ops *ops);
void call_pop_work_item(struct call *call, struct work *w);
/* Notifies and pops all items except the protocol handler, after the call has ended. */
void call_pop_work_items_of_ended_call(struct call *call);
bool call_runs_until_client_disconnects(const struct call *call);
