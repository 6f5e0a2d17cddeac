/* Caches the responses to Consul catalog queries, so that identical queries share one encoding. */
#include "core/auth/auth.h"
#include "node/consul/consul_int.h"

void consul_cache_clear(struct node *n)
{
    response_cache_clear(&n->state.consul->shares);
}

/* With auth enabled, the cache key includes the user and the auth revision. */
static void write_cache_key(const struct consul_query *q, struct buf *out)
{
    consul_append_cache_key(&q->call, out);
    buf_sized(out, q->call.datacenter);
    if (!q->request.auth_enabled)
        return;
    buf_u64(out, auth_revision(q->owner->node->machine.auth));
    buf_span(out, q->request.user);
}

void consul_get_or_build_response(struct consul_query *q, const struct catalog *c,
                                  struct http_answer *out, bool *gzipped)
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
    bool old;
    buf_open(&question, &n->alloc);
    write_cache_key(q, &question);
    struct response_cache_entry *s =
        response_cache_find_or_create_entry(all, &n->alloc, buf_all(&question), state, &old);
    buf_close(&question);
    if (old)
        consul_encode_catalog_response(q, c, &s->body, out);
    if (old && out->status != 200) {
        response_cache_abandon_entry(all, s);
        *gzipped = false;
        return;
    }
    *gzipped = response_cache_finish_and_gzip_entry(all, s, q->zips && !q->call.pretty);
    *out = (struct http_answer){ .status = 200, .body = buf_all(*gzipped ? &s->zipped : &s->body) };
    http_answer_add_header(out, "content-type", SPAN("application/json"));
    if (q->call.cached)
        http_answer_add_header(out, "x-cache", old ? SPAN("MISS") : SPAN("HIT"));
}
