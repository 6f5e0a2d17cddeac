/* Caches the responses to Consul catalog queries, so that identical queries share one encoding.
 * A worker thread writes large lists, so that other clients do not wait. */
#include "api/consul/snapshot.h"
#include "base/check.h"
#include "core/auth/auth.h"
#include "node/call/encode.h"
#include "node/consul/consul_int.h"

/* A worker thread encodes one large response at a time. Other large queries wait meanwhile, and
 * check the response cache again at this interval. */
enum { LIST_RETRY_MS = 10 };

void consul_cache_clear(struct node *n)
{
    response_cache_clear(&n->state.consul->shares);
    response_cache_clear(&n->state.consul->large_lists);
}

void consul_cache_invalidate(struct node *n)
{
    consul_cache_clear(n);
    n->state.consul->encoding_is_outdated = true;
}

/* With auth enabled, the cache key includes the user and the auth revision. */
static void write_cache_key(const struct consul_query *q, struct buf *out)
{
    consul_append_cache_key(&q->call, out);
    buf_sized(out, q->call.datacenter);
    if (q->call.kind == CONSUL_LOCAL)
        buf_sized(out, q->agent);
    if (!q->request.auth_enabled)
        return;
    buf_u64(out, auth_revision(q->owner->node->machine.auth));
    buf_span(out, q->request.user);
}

static bool wants_gzip(const struct consul_query *q)
{
    return q->zips && !q->call.pretty;
}

/* `index` is the X-Consul-Index of the state from which the body was built. */
static void respond(struct consul_query *q, struct span body, bool zipped, bool hit, uint64_t index)
{
    struct http_answer a = { .status = 200, .body = body };
    http_answer_add_header(&a, "content-type", SPAN("application/json"));
    if (q->call.cached && q->call.kind != CONSUL_LOCAL)
        http_answer_add_header(&a, "x-cache", hit ? SPAN("HIT") : SPAN("MISS"));
    http_answer_add_header(&a, "vary", SPAN("accept-encoding"));
    if (zipped)
        http_answer_add_header(&a, "content-encoding", SPAN("gzip"));
    if (q->call.kind == CONSUL_LOCAL)
        consul_tell_agent_readable(q, &a);
    else
        consul_add_meta_headers(q, consul_keep_index_monotonic(index, q->call.index), &a);
    consul_respond(q->owner, &a);
}

/* ---- large lists ---- */

/* Writes and compresses a large list on a worker thread. Allocated in the call's arena. */
struct list_encoder {
    struct encoder encoder; /* must be first */
    struct consul_api *api;
    const struct consul_snapshot *snapshot;
    size_t bytes_max;
    /* The worker thread sets `response` and `answer`. `answer` holds the HTTP status and, on
     * failure, the error text. */
    struct worker_response *response;
    struct http_answer *answer;
    struct span zipped; /* the compressed body; valid as long as the result */
    /* the response's cache key; `index` is the X-Consul-Index that it is cached with */
    struct span key;
    uint64_t index;
};

static struct encoded encode_list(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct list_encoder *x = (const struct list_encoder *)e;
    buf_open(&x->response->body, arena->alloc);
    consul_snapshot_write_list_response(x->snapshot, budget < x->bytes_max ? budget : x->bytes_max,
                                        &x->response->body, arena, x->answer);
    if (x->answer->status == 200)
        worker_response_gzip(x->response);
    return (struct encoded){ .body = x->answer->body };
}

static void close_list_encoder(struct encoder *e)
{
    struct list_encoder *x = (struct list_encoder *)e;
    CHECK(x->api->encoding);
    x->api->encoding = false;
    response_cache_free_worker_response(x->response);
}

static void store_list(struct node *n, void *context, const struct encoded *result)
{
    struct list_encoder *x = context;
    (void)result;
    x->zipped = buf_all(&x->response->zipped);
    if (x->answer->status == 200 && !x->api->encoding_is_outdated)
        response_cache_store_encoded(&x->api->large_lists, &n->alloc, x->key,
                                     (uint64_t[2]){ x->index }, x->response);
}

static void on_list_encoded(struct call *call, void *context, const struct encoded *result)
{
    const struct list_encoder *x = context;
    struct consul_query *q = consul_of(call);
    bool zipped = wants_gzip(q) && x->zipped.len;
    if (x->answer->status == err_http(ERR_ANSWER_TOO_LARGE))
        admit_count_refusal(call);
    if (x->answer->status == 200)
        respond(q, zipped ? x->zipped : result->body, zipped, false, x->index);
    else
        consul_respond(call, x->answer);
}

static void start_worker(struct consul_query *q, const struct catalog *c, struct span key)
{
    struct node *n = q->owner->node;
    struct arena *arena = &q->owner->arena;
    struct consul_view view = consul_catalog_view_for_caller(q, c);
    uint64_t index = consul_compute_response_index(&q->call, c);
    struct list_encoder *x = ARENA_NEW(arena, struct list_encoder);
    *x = (struct list_encoder){ .encoder = { .encode = encode_list, .close = close_list_encoder },
                                .api = n->state.consul,
                                .snapshot =
                                    consul_snapshot_create_from_catalog(&q->call, &view, arena),
                                .bytes_max = call_response_bytes_max(n),
                                .response = ARENA_NEW(arena, struct worker_response),
                                .answer = ARENA_NEW(arena, struct http_answer),
                                .key = arena_copy(arena, key),
                                .index = consul_clamp_remote_index(q, c, index) };
    CHECK(!x->api->encoding);
    x->api->encoding = true;
    x->api->encoding_is_outdated = false;
    call_encode_and_cache(q->owner, &x->encoder, store_list, on_list_encoded, x);
}

/* Sends a large catalog response from the cache, if the cached one is recent enough. Otherwise has
 * the worker thread encode it. If that thread is busy, the query tries again after
 * LIST_RETRY_MS. */
static void respond_with_large_list(struct call_request *request)
{
    struct consul_query *q = request->context;
    struct node *n = q->owner->node;
    if (consul_refuse_if_datacenter_was_removed(q))
        return;
    const struct catalog *c = consul_get_catalog_for_query(q);
    struct buf key;
    buf_open(&key, &n->alloc);
    write_cache_key(q, &key);
    const struct response_cache_entry *s =
        response_cache_find_entry(&n->state.consul->large_lists, buf_all(&key));
    if (s && s->state[0] >= q->min_list_index) {
        bool zipped = wants_gzip(q) && s->zipped.len;
        respond(q, buf_all(zipped ? &s->zipped : &s->body), zipped, true, s->state[0]);
    } else if (!c) {
        consul_respond_error(q->owner, ERR_UNHEALTHY);
    } else if (n->state.consul->encoding) {
        call_suspend(request, LIST_RETRY_MS);
    } else {
        start_worker(q, c, buf_all(&key));
    }
    buf_close(&key);
}

/* Starts to answer a query whose large response will be encoded on the worker thread. If that
 * thread is busy, the query is suspended, and its `run` callback is called again later. The usual
 * callback could then make a blocking query wait for yet another catalog change. So this function
 * replaces it with a callback that only responds. */
static void begin_large_list(struct consul_query *q, uint64_t index)
{
    static const struct call_ops ops = { .run = respond_with_large_list };
    CHECK(!q->topic);
    q->min_list_index = index;
    q->request.ops = &ops;
    respond_with_large_list(&q->request);
}

/* ---- all catalog queries ---- */

/* Returns false if the worker thread must encode the response instead, because the list is large or
 * its filter is expensive. */
static bool encode_on_core_thread(struct consul_query *q, const struct catalog *c, struct buf *body,
                                  struct http_answer *out)
{
    struct consul_view view = consul_catalog_view_for_caller(q, c);
    if (consul_request_is_for_large_list(&q->call, &view))
        return false;
    view.first_attempt = true;
    consul_build_read_response(&q->call, &view, body, &q->owner->arena, out);
    /* On the core thread, ?filter may use only a few evaluation steps. Here, status 400 can only
     * mean that the filter needed more. The worker thread must then build the response. */
    return out->status != 400;
}

void consul_respond_from_catalog(struct consul_query *q, const struct catalog *c)
{
    struct node *n = q->owner->node;
    struct response_cache *all = &n->state.consul->shares;
    /* A cached response is reused while the two numbers in `state` are unchanged. The first is the
     * response's X-Consul-Index. The second is a catalog revision, used only for the list of
     * services, whose content can change without a new X-Consul-Index. */
    bool list = q->call.op == CONSUL_CATALOG_SERVICES;
    uint64_t state[2] = { consul_compute_response_index(&q->call, c),
                          list ? (uint64_t)catalog_node_list_revision(c, q->call.name_space) : 0 };
    struct buf question;
    bool miss;
    buf_open(&question, &n->alloc);
    write_cache_key(q, &question);
    struct response_cache_entry *s =
        response_cache_find_or_create_entry(all, &n->alloc, buf_all(&question), state, &miss);
    buf_close(&question);
    if (miss) {
        struct http_answer a;
        if (!encode_on_core_thread(q, c, &s->body, &a)) {
            response_cache_abandon_entry(all, s);
            begin_large_list(q, consul_clamp_remote_index(q, c, state[0]));
            return;
        }
        if (a.status != 200) {
            response_cache_abandon_entry(all, s);
            consul_respond(q->owner, &a);
            return;
        }
    }
    bool zipped = response_cache_finish_entry(all, s, wants_gzip(q));
    respond(q, buf_all(zipped ? &s->zipped : &s->body), zipped, !miss,
            consul_clamp_remote_index(q, c, state[0]));
}
