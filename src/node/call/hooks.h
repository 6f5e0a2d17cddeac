/* hooks: the functions of higher modules that node/call and other low modules call.
 *
 * node/server fills in the only such table, n->subsystems.hooks, so that no module depends on a
 * higher one. The header of the module that implements a function describes it. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"
#include "node/call/work.h"

struct buf;
struct call;
struct call_resource;
struct http_answer;
struct http_request;
struct mesh_name;
struct node;
struct origin;
struct reply;
struct request;
struct secret_access;
struct secret_ask;
struct watch_stream;

/* Arguments and results for looking up a secret that a config refers to, on behalf of a stream. The
 * secret is in this cluster, an external Vault or an environment variable. The lookup checks
 * permissions but never waits. It writes no audit record, because the stream audits what it
 * sends. */
struct referenced_secret {
    struct span provider; /* "vault" or "env"; empty for a secret of this cluster */
    struct span name_space, path;
    /* How long the call has already been waiting. A cached secret is accepted if it was still valid
     * when that wait began. */
    int64_t waited_ms;
    /* The results. `data` is in the iteration's arena, and the caller must wipe it. */
    struct span data;
    const char *why;
    int64_t version;
    uint64_t fingerprint; /* changes with the data, but cannot be used to verify a guessed secret */
    int64_t valid_ms; /* how long the result stays valid if nothing is written; 0 for no limit */
    bool pending;     /* the read failed because the provider has not answered yet */
};

/* Executes the requests of some REST routes (api/rest/route.def). */
struct rest_handler {
    /* Called once call->rest is parsed and planned, in the region that runs the request. */
    void (*start)(struct call *call);
    /* Receives the store's replies. If NULL, call_answer_rest encodes the reply with the route's
     * own response function, such as rest_build_config_response. */
    void (*replied)(struct call *call, const struct reply *reply);
    /* If set, call_answer_rest calls this with the HTTP response that it has built, provided that
     * the request to the store succeeded. */
    void (*answering)(struct call *call, const struct http_answer *answer);
    /* If true, a write is one operation on the store, and is submitted to the pipeline instead of
     * being passed to `start`. */
    bool submits_writes;
};

struct arena;
struct bearer_token;

/* An HTTP API that shares the client listeners with the REST API. */
struct http_api {
    bool (*has_path)(struct span path);
    void (*request)(struct call *call, const struct http_request *r);
    /* Used for a call that is refused before `request` runs. Its field `protocol` is the API's name
     * for the audit log, and `problem` is the API's error encoder. */
    struct work_ops refusal;
};

struct hooks {
    /* See audit_log_internal_write. */
    void (*audit_write)(struct node *n, const struct request *r, const char *api_name);
    const struct rest_handler *const *rest; /* indexed by enum rest_route */
    const struct http_api *apis;            /* tried in order; ends with an empty entry */
    const struct regional_hooks *regions;
    bool (*public_request)(struct call *call, const struct http_request *r);

    bool (*vault_denies)(struct node *n, struct span user, const struct secret_access *access);
    bool (*vault_token_has_deny)(struct node *n, const struct bearer_token *t);
    bool (*vault_record_user_roles)(struct node *n, struct bearer_token *t, struct arena *arena);
    enum err (*secret_lend)(struct call *call, const struct secret_ask *request, struct span *data);
    enum err (*secret_peek)(struct node *n, struct span name_space, struct span path,
                            struct span *data);
    enum err (*secret_for_stream)(struct call *call, struct referenced_secret *s);
    enum err (*provided_for_stream)(struct call *call, struct referenced_secret *s);
    bool (*provides)(const struct node *n, struct span name);
    enum err (*provided)(struct call *call, struct span name, struct span path, struct span *data,
                         const char **why);

    void (*watch_open)(struct call *call);
    void (*watch_request)(struct watch_stream *s, const struct request *r, enum err e);
    bool (*watch_asked)(const struct watch_stream *s);
    int64_t (*watchers)(const struct node *n, struct span key);

    /* Handles etcd's lock and election writes (REQUEST_LOCK to REQUEST_RESIGN). */
    void (*lock)(struct call *call, const struct request *r);
    /* Handles etcd's election reads (REQUEST_LEADER and REQUEST_OBSERVE). */
    void (*lock_read)(struct call *call, const struct request *r);

    void (*xds)(struct call *call, struct span message);
    int64_t (*mesh_authenticate_certificate)(struct node *n, struct span certificate,
                                             struct origin *peer);
    bool (*mesh_serial_is_revoked)(struct node *n, struct span serial);
    int64_t (*certificate_end_ms)(struct node *n, struct span der);
    void (*mesh_append_service_settings)(struct node *n, const struct mesh_name *of, bool rules,
                                         struct buf *out);
    bool (*registered)(struct node *n, const struct mesh_name *name, struct span tag);
    void (*plan_service_changes)(struct call *call);

    enum err (*stream_admit)(struct call *call);

    const char *(*explain_denial)(struct node *n, struct span user,
                                  const struct call_resource *needs, size_t n_needs);
    const char *(*explain_rest_denial)(struct call *call);
    const char *(*explain_rest_help)(struct call *call);
};
