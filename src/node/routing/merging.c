/* Sends the concurrent values (siblings) of a key to its prefix's merge webhook, and replaces them
 * with the result. Only the leader of the replication group's first region does this, because
 * merging in two regions would create new siblings. */
#include "core/txn/txn.h"
#include "io/fetch/fetch.h"
#include "io/thread/thread.h"
#include "node/routing/routing_int.h"
#include "node/params/slog.h"
#include "wire/jdoc/jdoc.h"

enum { SCAN_KEYS = 10000, WEBHOOK_MS = 5000, WARN_MS = 60000 };

struct merging {
    struct job job; /* must be first, because struct job is cast to this struct */
    struct node *node;
    struct worker *worker;
    atomic_bool stop;
    bool busy;
    int64_t warned_ms;
    /* State of the scan over all key prefixes that have a merge webhook. */
    size_t rule, keys;
    struct span prefix;
    struct buf at;
    bool paused;
    /* State of the current webhook request. */
    struct arena arena;
    struct span key;
    struct jdoc *siblings;
    int64_t revision;
    struct alloc heap; /* the worker thread's allocator */
    struct buf answer;
    struct fetch fetch;
    enum err err;
};

bool conflict_webhook_url_is_allowed(struct span webhook, struct arena *arena)
{
    return !webhook.len || fetch_allows(arena_text(arena, webhook));
}

static void call_webhook(struct job *job)
{
    struct merging *m = (struct merging *)job;
    m->err = fetch_do(&m->fetch);
}

/* Proposes the webhook's merged value. Returns NULL on success, or an error message. */
static const char *propose_merged_value(struct merging *m)
{
    struct txn t = { .arena = &m->arena };
    struct jdoc_fault error;
    struct jdoc *body;
    struct buf b;
    if (m->err)
        return m->fetch.why[0] ? m->fetch.why : err_native_text(m->err);
    if (m->fetch.status != 200 || jdoc_read(buf_all(&m->answer), &m->arena, &body, &error) ||
        body->type != JDOC_OBJECT || !jdoc_member(body, SPAN("value")))
        return "the response must be 200 with a JSON object that has a value";
    buf_open(&b, &m->node->alloc);
    buf_text(&b, "{\"value\":");
    jdoc_write(jdoc_member(body, SPAN("value")), &b);
    for (uint32_t i = 0; i < m->siblings->n; i++) {
        buf_text(&b, i ? "," : ",\"replaces\":[");
        jdoc_write(jdoc_member(&m->siblings->items[i], SPAN("id")), &b);
    }
    buf_text(&b, "]}");
    txn_require_mod_revision(&t, m->key, m->revision);
    txn_put(&t, m->key, &b);
    enum err e = replica_propose_txn(m->node, &t);
    return e ? err_native_text(e) : NULL;
}

static bool visit(void *context, struct span key, const struct kv_version *v)
{
    struct merging *m = context;
    struct jdoc_fault error;
    if (!span_starts(key, m->prefix))
        return false;
    buf_reset(&m->at);
    buf_span(&m->at, key);
    buf_u8(&m->at, 0);
    if (crdt_count_parts_of_key(m->node->machine.region, key) > 1) {
        arena_reset(&m->arena);
        m->key = arena_copy(&m->arena, key);
        m->revision = v->mod_revision;
        m->busy = !jdoc_read(arena_copy(&m->arena, kv_value(v)), &m->arena, &m->siblings, &error);
    }
    m->paused = m->busy || ++m->keys == SCAN_KEYS;
    return !m->paused;
}

static void submit(struct merging *m, struct span url)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, &m->node->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "key", m->key);
    jsonw_name(&w, "siblings");
    jdoc_write(m->siblings, &b);
    jsonw_object_end(&w);
    buf_reset(&m->answer);
    m->fetch = (struct fetch){ .url = arena_text(&m->arena, url),
                               .json = arena_take_text(&m->arena, &b),
                               .stop = &m->stop,
                               .ca_file = "",
                               .timeout_ms = WEBHOOK_MS,
                               .retry_ms = FETCH_BRIEF_RETRY_MS,
                               .bytes_max = REGION_SIBLING_MAX,
                               .body = &m->answer };
    thread_submit(m->worker, &m->job);
}

static bool should_merge(const struct node *n, const struct region_prefix_rule *rule)
{
    return rule->webhook.len && regions_self_is_coordinator(n->machine.regions, rule->group) &&
           region_get_key_placement(n->machine.regions, rule->prefix).may == REGION_WRITABLE &&
           !region_is_catching_up(n->machine.region, rule->group);
}

static void continue_scan(struct merging *m)
{
    const struct region_table *t = regions_current_table(m->node->machine.regions);
    m->keys = 0;
    m->paused = false;
    for (; t && replica_is_leader(m->node) && m->rule < t->n_rules; m->rule++) {
        m->prefix = t->rules[m->rule].prefix;
        struct span from = span_starts(buf_all(&m->at), m->prefix) ? buf_all(&m->at) : m->prefix;
        if (should_merge(m->node, &t->rules[m->rule]))
            kv_scan(m->node->machine.kv, from, 0, visit, m);
        if (m->busy)
            submit(m, t->rules[m->rule].webhook);
        if (m->paused)
            return;
    }
    m->rule = 0;
    buf_reset(&m->at);
}

/* Handles the webhook's response. After a failure, the scan continues on the next tick with the
 * next key. */
static void on_webhook_done(struct job *job)
{
    struct merging *m = (struct merging *)job;
    struct node *n = m->node;
    m->busy = false;
    if (!replica_is_leader(n))
        return;
    const char *why = propose_merged_value(m);
    n->metrics.region_webhook_calls++;
    n->metrics.region_webhook_errors += why != NULL;
    if (!why) {
        continue_scan(m);
    } else if (!m->warned_ms || loop_now_ms(n->loop) - m->warned_ms > WARN_MS) {
        m->warned_ms = loop_now_ms(n->loop);
        slog(SLOG_WARN, "a webhook could not merge siblings", "key=%s status=%d error=%s",
             slog_quote(arena_text(&m->arena, m->key)), m->fetch.status, slog_quote(why));
    }
}

static struct merging *start(struct node *n)
{
    struct merging *m = mem_zero(&n->alloc, sizeof(*m));
    m->job = (struct job){ .run = call_webhook, .done = on_webhook_done };
    m->node = n;
    m->worker = thread_open(&n->alloc, n->loop, "merge", THREAD_BACKGROUND);
    alloc_heap(&m->heap);
    arena_open(&m->arena, &n->alloc);
    buf_open(&m->at, &n->alloc);
    buf_open(&m->answer, &m->heap);
    return m;
}

static void on_tick(struct node *n)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct federation *f = n->state.federation;
    for (size_t i = 0; t && !f->merging && i < t->n_rules; i++)
        if (t->rules[i].webhook.len)
            f->merging = start(n);
    if (f->merging && !f->merging->busy)
        continue_scan(f->merging);
}

static void end(struct node *n)
{
    struct merging *m = n->state.federation->merging;
    if (!m)
        return;
    m->stop = true;
    thread_close(m->worker);
    arena_close(&m->arena);
    buf_close(&m->at);
    buf_close(&m->answer);
    mem_free(&n->alloc, m, sizeof(*m));
    n->state.federation->merging = NULL;
}

const struct subsystem merging_subsystem = { .name = "merging", .tick = on_tick, .end = end };
