/* doors: callbacks through which node/call passes requests to the API handlers in higher modules.
 *
 * subsystems.c fills in the only such table, n->parts.doors, so node/call does not depend on those
 * modules. Their own headers describe each function (node/rest, node/secrets, node/streams). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"

struct buf;
struct call;
struct http_request;
struct mesh_name;
struct node;
struct request;
struct secret_ask;
struct watch_stream;
struct work_ops;

struct doors {
    const struct regional_hooks *regions;
    /* Handlers of REST requests, chosen by the field of struct rest_call that is set: access,
     * change, audit or secret. */
    const struct work_ops *access, *transaction, *audit, *secret;
    void (*access_handle_public)(
        struct call *call); /* access requests that need no authentication */
    void (*vault)(struct call *call, const struct http_request *r);
    void (*eureka)(struct call *call, const struct http_request *r);
    enum err (*secret_lend)(struct call *call, const struct secret_ask *ask, struct span *data);
    bool (*provides)(const struct node *n, struct span name);
    enum err (*provided)(struct call *call, struct span name, struct span path, struct span *data,
                         const char **why);

    struct watch_stream *(*watch_open)(struct call *call);
    void (*watch_request)(struct watch_stream *s, const struct request *r, enum err e);
    bool (*watch_asked)(const struct watch_stream *s);
    int64_t (*watchers)(const struct node *n, struct span key);

    /* Handles etcd's lock and election writes (REQUEST_LOCK to REQUEST_RESIGN). */
    void (*lock)(struct call *call, const struct request *r);
    /* Handles etcd's election reads (REQUEST_LEADER and REQUEST_OBSERVE). */
    void (*lock_read)(struct call *call, const struct request *r);

    void (*xds)(struct call *call, struct span message);
    int64_t (*mesh_authenticate_certificate)(struct node *n, struct span certificate,
                                             struct buf *user);
    int64_t (*certificate_end_ms)(struct node *n, struct span der);
    void (*mesh_append_service_settings)(struct node *n, const struct mesh_name *of, bool rules,
                                         struct buf *out);
    bool (*registered)(struct node *n, const struct mesh_name *name, struct span tag);

    enum err (*stream_admit)(struct call *call);
    void (*subscribe)(struct call *call);
    void (*subscribe_stands)(struct call *call);
    void (*subscribe_message)(struct call *call, struct span text);
    void (*subscribe_say)(struct call *call);
    void (*deliveries)(struct call *call);
};
