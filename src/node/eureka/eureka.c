/* Handles requests of the Eureka API: authentication, routing, and lookups with a response
 * cache.
 *
 * No delta corrects a client that has seen a provisional write which was later dropped, if the
 * client has switched members or its member has restarted. The client notices only if its counts
 * differ from apps__hashcode. */
#include "node/identity/issuer/issuer.h"
#include "node/eureka/eureka.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/auth/auth.h"
#include "node/call/encode.h"
#include "node/call/gzip.h"
#include "node/eureka/eureka_int.h"

void eureka_refuse(struct eureka_query *q, enum err e, const char *detail)
{
    call_refuse_http(q->owner, e, detail);
}

void eureka_respond_not_found(struct eureka_query *q)
{
    if (!call_pass_or_await_read_barrier(&q->request, CALL_AVAILABLE))
        return;
    /* To a client that deregisters, "not found" means success. Without a read index, this member
     * may have missed the registration. */
    if (q->call.op == EUREKA_CANCEL && !q->owner->current)
        eureka_refuse(q, ERR_NO_LEADER, REGISTRY_ABSENCE_UNCONFIRMED);
    else
        eureka_refuse(q, ERR_INSTANCE_NOT_FOUND, NULL);
}

/* ---- lookups ---- */

static void respond(struct eureka_query *q, struct span body, bool zipped)
{
    struct http_answer a = { .status = 200, .body = body };
    http_answer_add_header(&a, "content-type",
                           q->call.json ? SPAN("application/json") : SPAN("application/xml"));
    http_answer_add_header(&a, "vary", SPAN("accept, accept-encoding, x-eureka-accept"));
    if (zipped)
        http_answer_add_header(&a, "content-encoding", SPAN("gzip"));
    call_answer_http(q->owner, &a);
}

static bool may_read(void *context, struct span ns, struct span service)
{
    const struct eureka_query *q = context;
    return registry_authorize_read(&q->request, ns, service);
}

bool eureka_owner_may_register(struct node *n, const struct catalog_instance *i,
                               struct span service)
{
    struct span author = kv_author(n->machine.kv, i->record);
    struct span key =
        catalog_build_instance_store_key(CATALOG_SERVICES, catalog_agent_namespace(i->agent),
                                         service, i->agent->text, catalog_instance_id(i), &n->turn);
    return author.len && authorize_user_for_resource(
                             n, author, call_acl_resource_for_key(CALL_PUT, key)) == ERR_OK;
}

static bool may_join(void *context, const struct catalog_instance *i, struct span service)
{
    return eureka_owner_may_register(((struct eureka_query *)context)->owner->node, i, service);
}

static bool charge(void *context, size_t bytes)
{
    struct eureka_query *q = context;
    /* A list that grows beyond EUREKA_LONG_BYTES must be finished by the worker thread. If that
     * thread is busy, stop encoding; the request waits and then starts over. */
    q->waits |= bytes > EUREKA_LONG_BYTES && q->call.op != EUREKA_APP &&
                q->owner->node->state.eureka->encoding;
    if (q->waits)
        return false;
    if (q->refused == ERR_OK)
        q->refused = call_reserve_response_memory(q->owner, bytes);
    return q->refused == ERR_OK;
}

static struct eureka_view view_of(struct eureka_query *q, const struct catalog *c)
{
    const struct eureka_api *d = q->owner->node->state.eureka;
    return (struct eureka_view){ .catalog = c,
                                 .kv = q->owner->node->machine.kv,
                                 .agent = q->agent,
                                 .since = d->n_marks == EUREKA_MARKS
                                              ? d->marks[EUREKA_MARKS - 1].revision
                                              : 0,
                                 .may_read = q->request.auth_enabled ? may_read : NULL,
                                 .may_join = q->request.auth_enabled ? may_join : NULL,
                                 .charge = charge,
                                 .context = q };
}

static void read_instance(struct eureka_query *q, const struct catalog *c)
{
    struct eureka_view view = view_of(q, c);
    struct buf body;
    buf_open(&body, &q->owner->node->alloc);
    if (eureka_build_read_response(&q->call, &view, &q->owner->arena, &body))
        respond(q, buf_all(&body), false);
    else
        eureka_respond_not_found(q);
    buf_close(&body);
}

/* With auth enabled, the cache key includes the user and the auth revision. */
static void write_cache_key(const struct eureka_query *q, struct buf *out)
{
    eureka_append_cache_key(&q->call, out);
    if (!q->request.auth_enabled)
        return;
    buf_u64(out, auth_revision(q->owner->node->machine.auth));
    buf_span(out, q->request.user);
}

/* Returns the catalog revision under which the list of all services is cached. Normally this is the
 * current revision. In two cases, the namespace "default" keeps the same revision as before:
 * - A large list was encoded recently, and is reused until `until_ms`.
 * - The worker thread is encoding a list. The waiting requests will look for it in the cache under
 *   the earlier revision. */
static uint64_t list_revision(struct node *n, const struct catalog *c, struct span ns)
{
    struct eureka_api *d = n->state.eureka;
    if (!span_is(ns, CATALOG_NS))
        return (uint64_t)catalog_node_list_revision(c, ns);
    if (loop_now_ms(n->loop) >= d->until_ms && !d->encoding) {
        d->revision = catalog_node_list_revision(c, SPAN(CATALOG_NS));
        d->revision_ms = loop_now_ms(n->loop);
    }
    return (uint64_t)d->revision;
}

/* Called after a large list of all services has been encoded; the encoding began at `began_us`.
 * Sets how long the cached list is served even if the catalog changes. The longer the encoding
 * took, the longer the list is reused. */
static void freeze_list_revision(struct node *n, int64_t began_us)
{
    struct eureka_api *d = n->state.eureka;
    int64_t took_ms = (loop_clock_us() - began_us) / 1000;
    d->until_ms = loop_now_ms(n->loop) + took_ms * EUREKA_FREEZE_FACTOR;
    if (d->until_ms > d->revision_ms + EUREKA_FREEZE_MS_MAX)
        d->until_ms = d->revision_ms + EUREKA_FREEZE_MS_MAX;
}

static void commit_and_respond(struct eureka_query *q, struct response_cache_entry *s)
{
    bool zipped = response_cache_finish_entry(&q->owner->node->state.eureka->shares, s, q->zips);
    if (s->body.len)
        respond(q, buf_all(zipped ? &s->zipped : &s->body), zipped);
    else
        eureka_refuse(q, ERR_NOT_FOUND, "no instance of this app is registered");
}

/* Finishes and compresses a large list on a worker thread. Allocated in the call's arena. */
struct list_encoder {
    struct encoder encoder;
    struct eureka_api *api;
    const struct eureka_call *call;
    struct span head; /* the start of the response, already encoded by the core thread */
    struct eureka_remainder remainder;
    size_t bytes_max;
    struct worker_response *response; /* written by the worker thread */
    struct span zipped;               /* the compressed body; valid as long as the result */
    /* the response's cache key; `state` identifies the version of the data that it was built
     * from */
    struct span key;
    uint64_t state[2];
    int64_t began_us;
};

static struct encoded encode_list(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct list_encoder *x = (const struct list_encoder *)e;
    struct buf *body = &x->response->body;
    buf_open(body, arena->alloc);
    buf_span(body, x->head);
    if (!eureka_finish_application_list(x->call, &x->remainder,
                                        budget < x->bytes_max ? budget : x->bytes_max, body))
        return (struct encoded){ .err = ERR_ANSWER_TOO_LARGE };
    worker_response_gzip(x->response);
    return (struct encoded){ .body = buf_all(body) };
}

static void close_list_encoder(struct encoder *e)
{
    struct list_encoder *x = (struct list_encoder *)e;
    CHECK(x->api->encoding == x);
    x->api->encoding = NULL;
    response_cache_free_worker_response(x->response);
}

static void store_list(struct node *n, void *context, const struct encoded *result)
{
    struct list_encoder *x = context;
    x->zipped = buf_all(&x->response->zipped);
    if (result->err != ERR_OK || x->api->encoding_is_outdated)
        return;
    response_cache_store_encoded(&x->api->shares, &n->alloc, x->key, x->state, x->response);
    freeze_list_revision(n, x->began_us);
}

static void on_list_encoded(struct call *call, void *context, const struct encoded *result)
{
    const struct list_encoder *x = context;
    struct eureka_query *q = eureka_of(call);
    bool zipped = q->zips && x->zipped.len;
    if (result->err != ERR_OK)
        eureka_refuse(q, result->err, NULL);
    else
        respond(q, zipped ? x->zipped : result->body, zipped);
}

/* Has the worker thread encode the rest of a large list of services. The beginning, which is
 * already encoded, is moved out of the unfinished cache entry `s`. */
static void finish_on_worker(struct eureka_query *q, struct response_cache_entry *s,
                             const struct eureka_remainder *remainder, int64_t began_us)
{
    struct node *n = q->owner->node;
    struct arena *arena = &q->owner->arena;
    struct list_encoder *x = ARENA_NEW(arena, struct list_encoder);
    *x = (struct list_encoder){ .encoder = { .encode = encode_list, .close = close_list_encoder },
                                .api = n->state.eureka,
                                .call = &q->call,
                                .head = arena_copy(arena, buf_all(&s->body)),
                                .remainder = *remainder,
                                .bytes_max = call_response_bytes_max(n),
                                .response = ARENA_NEW(arena, struct worker_response),
                                .key = arena_copy(arena, buf_all(&s->question)),
                                .state = { s->state[0], s->state[1] },
                                .began_us = began_us };
    response_cache_abandon_entry(&x->api->shares, s);
    CHECK(!x->api->encoding);
    x->api->encoding = x;
    x->api->encoding_is_outdated = false;
    call_encode_and_cache(q->owner, &x->encoder, store_list, on_list_encoded, x);
}

/* Handles a cache miss by encoding the response into the cache entry `s`. A large response is
 * finished on the worker thread. If that thread is busy, the request waits and then starts over. */
static void build_list(struct eureka_query *q, struct eureka_view view,
                       struct response_cache_entry *s)
{
    struct node *n = q->owner->node;
    struct eureka_api *d = n->state.eureka;
    struct eureka_remainder remainder = { .after_bytes = EUREKA_LONG_BYTES };
    int64_t began_us = loop_clock_us();
    view.remainder = &remainder;
    q->waits = d->encoding && (q->waits || span_equal(d->encoding->key, buf_all(&s->question)));
    if (!q->waits && !eureka_build_read_response(&q->call, &view, &q->owner->arena, &s->body))
        buf_reset(&s->body); /* an empty cached body means "not found" */
    if (q->refused != ERR_OK) {
        response_cache_abandon_entry(&d->shares, s);
        eureka_refuse(q, q->refused, NULL);
    } else if (q->waits) {
        response_cache_abandon_entry(&d->shares, s);
        admit_cancel_reservation(q->owner);
        call_suspend(&q->request, EUREKA_RETRY_MS);
    } else if (remainder.first) {
        finish_on_worker(q, s, &remainder, began_us);
    } else {
        if (s->body.len > EUREKA_LONG_BYTES && q->call.op != EUREKA_APP)
            freeze_list_revision(n, began_us);
        commit_and_respond(q, s);
    }
}

static void read_list(struct eureka_query *q, const struct catalog *c)
{
    struct node *n = q->owner->node;
    struct eureka_view view = view_of(q, c);
    bool app = q->call.op == EUREKA_APP, delta = q->call.op == EUREKA_DELTA, miss;
    uint64_t state[2] = { (uint64_t)(app ? catalog_service_revision(c, q->call.ns, q->call.app)
                                         : (int64_t)list_revision(n, c, q->call.ns)),
                          delta ? (uint64_t)view.since : 0 };
    struct buf question;
    /* A provisional write creates no revision, but it must still invalidate the cached response. So
     * add a number to `state` that depends only on provisional writes: the namespace's blocking
     * index, computed as if the store were at revision 0.
     *
     * Dropping provisional writes does not take this number back to an earlier value. That happens
     * only after the namespace's revision has advanced. */
    state[1] ^= catalog_blocking_query_index(c, q->call.ns, SPAN_NONE, 0) << 16;
    buf_open(&question, &n->alloc);
    write_cache_key(q, &question);
    struct response_cache_entry *s = response_cache_find_or_create_entry(
        &n->state.eureka->shares, &n->alloc, buf_all(&question), state, &miss);
    buf_close(&question);
    if (miss)
        build_list(q, view, s);
    else
        commit_and_respond(q, s);
}

/* ---- calls ---- */

static const char not_ready_text[] = "the service registry is still loading";

static void refused(struct call_request *request, enum err e)
{
    struct eureka_query *q = request->context;
    eureka_refuse(q, e, q->why);
}

static void run(struct call_request *request)
{
    struct eureka_query *q = request->context;
    const struct catalog *c = registry_get_catalog_if_ready(q->owner->node);
    if (!c)
        eureka_refuse(q, ERR_UNHEALTHY, not_ready_text);
    else if (q->call.op >= EUREKA_REGISTER)
        eureka_handle_write(q);
    else if (q->call.op == EUREKA_INSTANCE || q->call.op == EUREKA_ANY_APP)
        read_instance(q, c);
    else
        read_list(q, c);
}

/* Decodes and submits a Eureka request. A write is authorized before its instance is looked up, so
 * a refusal does not reveal whether the instance exists.
 *
 * Two steps happen later, in registry_submit_catalog_write: writes are checked against the rate
 * limits, and heartbeats wait for a read index. */
static void decode(struct call *call)
{
    static const struct call_ops ops = { .run = run, .refused = refused };
    struct eureka_query *q = eureka_of(call);
    const struct eureka_call *c = &q->call;
    const char *detail = NULL;
    enum err e = eureka_parse_request(&call->http, &call->arena, &q->call, &detail);
    if (e != ERR_OK) {
        eureka_refuse(q, e, detail);
        return;
    }
    bool writes = c->op >= EUREKA_REGISTER;
    /* Refuse writes until the catalog is ready. The instance's key contains the caller's host
     * address, which may be unknown until then. */
    if (writes && !registry_get_catalog_if_ready(call->node)) {
        eureka_refuse(q, ERR_UNHEALTHY, not_ready_text);
        return;
    }
    q->agent = registry_get_caller_host_ip(call, &call->http);
    q->call.ns = c->ns.len ? c->ns : registry_default_namespace(call);
    if (writes)
        q->resource = registry_instance_acl_resource(c->ns, c->app, q->agent, c->id, &call->arena);
    else
        q->resource = registry_acl_resource_for_lookup(c->ns, c->app, &call->arena);
    q->request = (struct call_request){
        .ops = &ops,
        .context = q,
        .resources = &q->resource,
        .n_resources = 1,
        .consistency = c->op == EUREKA_METADATA ? CALL_STRICT
                       : writes && c->op != EUREKA_RENEW
                           ? registry_consistency_level_for_writes(call->node)
                           : CALL_LOCAL,
        .writes = writes,
        .unmetered = eureka_metering_of(c->op) != EUREKA_METERED,
        .runs_if_corrupt = true,
    };
    call_submit(call, &q->request);
}

/* Eureka's clients can only send a user's name and password. If the password is the key of a
 * service account, this passes it on as a token, and the name is ignored. */
static void adopt_key(struct call *call, struct http_request *r)
{
    const struct span scheme = SPAN("basic ");
    struct span header, account, id, secret;
    struct buf plain;
    if (!http_header_find(r, "authorization", &header) || header.len <= scheme.len ||
        !http_is_word(span_of(header.data, scheme.len), "basic "))
        return;
    buf_open(&plain, &call->node->alloc);
    bool decoded = base64_decode(http_trim(span_from(header, scheme.len)), false, &plain);
    struct span password = buf_all(&plain);
    span_cut(&password, ':');
    if (decoded && (account_token_split(password, &account, &id, &secret) ||
                    binding_claimed_user(call->node, password).len)) {
        struct http_header *headers =
            ARENA_ARRAY(&call->arena, struct http_header, r->header_count + 1);
        headers[0] = (struct http_header){ SPAN("authorization"),
                                           ARENA_JOIN(&call->arena, SPAN("Bearer "), password) };
        memcpy(headers + 1, r->headers, r->header_count++ * sizeof(*headers));
        r->headers = headers;
    }
    buf_close_wiped(&plain);
}

void eureka_handle_request(struct call *call, const struct http_request *r)
{
    static const struct work_ops protocol = { .protocol = "eureka",
                                              .decode = decode,
                                              .uses_reserved_keys = true,
                                              .problem = http_build_eureka_error };
    struct eureka_query *q = ARENA_NEW(&call->arena, struct eureka_query);
    call->protocol = q;
    q->owner = q->writer.call = call;
    q->zips = http_header_lists(r, "accept-encoding", "gzip");
    /* Guess from the HTTP method whether this is a write, so that it is audited even if it is
     * refused before being decoded. */
    call->writes = http_method_in_list("PUT, POST, DELETE", r->method);
    struct http_request http = *r;
    adopt_key(call, &http);
    call_authenticate_and_decode_http(call, &http, &protocol);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    n->state.eureka = mem_zero(&n->alloc, sizeof(struct eureka_api));
    return true;
}

static void close(struct node *n)
{
    struct eureka_api *d = n->state.eureka;
    response_cache_clear(&d->shares);
    mem_free(&n->alloc, d, sizeof(*d));
}

/* Called when a checkpoint replaces the state. Clears the cached responses. Also clears the (time,
 * revision) samples from which Eureka's delta response finds recent changes, because it is not
 * known when the changes in the checkpoint were made. */
static void reset_cache(struct node *n)
{
    struct eureka_api *d = n->state.eureka;
    response_cache_clear(&d->shares);
    d->encoding_is_outdated = true;
    d->n_marks = 0;
    d->until_ms = 0;
}

static void tick(struct node *n)
{
    struct eureka_api *d = n->state.eureka;
    int64_t now = loop_now_ms(n->loop);
    if (!registry_get_catalog_if_ready(n) ||
        (d->n_marks && now - d->marks[0].at_ms < EUREKA_MARK_MS))
        return;
    registry_forget_old_provisional_values(n, EUREKA_MARKS);
    if (d->n_marks < EUREKA_MARKS)
        d->n_marks++;
    memmove(d->marks + 1, d->marks, (EUREKA_MARKS - 1) * sizeof(d->marks[0]));
    d->marks[0].at_ms = now;
    d->marks[0].revision = kv_revision(n->machine.kv);
}

const struct subsystem eureka_subsystem = { .name = "eureka",
                                            .open = open,
                                            .close = close,
                                            .dropped = reset_cache,
                                            .installed = reset_cache,
                                            .tick = tick };
