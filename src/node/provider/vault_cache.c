/* Caches the secrets of the external Vault by path, and suspends the calls that wait for one.
 *
 * A secret without a lease is cached for reference-vault-cache-s. A leased secret is renewed after
 * one third of its lease. It is served only during the first two thirds, so that the reader has
 * time to use it. Failures are cached briefly too. Times come from loop_lasting_ms, which keeps
 * running while the machine sleeps.
 *
 * If Vault fails for another reason than a missing secret, a list fails as a whole with 503, so
 * that applications keep their current values. */
#include <stdio.h>
#include "api/rest/rest.h"
#include "base/check.h"
#include "base/format.h"
#include "io/cipher/cipher.h"
#include "node/params/slog.h"
#include "node/provider/provider_int.h"
#include "node/call/call.h"

enum { KEEP_MIN_MS = 1000, RETRY_MS = 1000, TOKEN_RETRY_MS = 5000, TOKEN_REFUSED_MS = 3600000 };
#define NEVER INT64_MAX

struct entry {
    struct vault_cache *cache;
    struct buf path, lease_id;
    uint8_t *data; /* the secret, in locked memory pages; valid only if err is ERR_OK */
    size_t size;
    enum err err;
    char why[FETCH_WHY_MAX];
    int64_t lease_s; /* the lease duration that was first granted */
    /* When to stop serving the secret, when to renew its lease, and when the lease ends. */
    int64_t until_ms, renew_ms, ends_ms;
    struct vault_request *request; /* the request in flight, or NULL */
};

struct cache_waiter {
    struct work work;
    struct call *call;
    /* The cache entry that the call waits for; NULL once the wait is over. */
    const struct entry *entry;
    size_t place;
};

struct vault_cache {
    struct node *node;
    struct worker *worker;
    atomic_bool stop;
    VEC(struct entry *) entries; /* sorted by path */
    VEC(struct cache_waiter *) waiters;
    struct vault_request *token_request;
    /* token_ms: when to renew our Vault token. token_stamp: the token file's change stamp, used to
     * detect a new token. */
    int64_t token_ms, token_stamp;
};

/* ---- waiting calls ---- */

static void remove_waiter(struct vault_cache *p, struct cache_waiter *w)
{
    CHECK(w->place < p->waiters.n && p->waiters.items[w->place] == w);
    struct cache_waiter *last = p->waiters.items[--p->waiters.n];
    p->waiters.items[w->place] = last;
    last->place = w->place;
}

static void on_call_gone(struct call *call)
{
    remove_waiter(call->node->state.providers, (struct cache_waiter *)call->work);
}

static const struct work_ops waiting = { .gone = on_call_gone };

static bool is_late(const struct call *call)
{
    return llabs(loop_wall_ms(call->node->loop) - call->rest->now_ms) > PROVIDER_WAIT_MS;
}

/* Suspends the call until Vault has responded for the cache entry `e`. Returns false if the call
 * cannot wait.
 *
 * A call that needs several uncached paths comes here once for each, and ends up waiting only for
 * the last one. That is enough, because requests to Vault run in order. */
static bool wait_for(struct vault_cache *p, struct call *call, const struct entry *e)
{
    if (call->work->ops != &waiting) {
        if (is_late(call) || p->waiters.n == PROVIDER_WAITING_MAX)
            return false;
        struct cache_waiter *w = ARENA_NEW(&call->arena, struct cache_waiter);
        *w = (struct cache_waiter){ .call = call, .place = p->waiters.n };
        VEC_PUSH(&p->waiters, &p->node->alloc, w);
        call_push_work_item(call, &w->work, &waiting);
    }
    ((struct cache_waiter *)call->work)->entry = e;
    return true;
}

/* Resumes the calls that wait for the cache entry `e`, and those whose wait has timed out. The
 * calls are marked first and resumed in a second loop, because a resumed call may add or remove
 * waiters. */
static void resume_waiters(struct vault_cache *p, const struct entry *e)
{
    for (size_t i = 0; i < p->waiters.n; i++)
        if (p->waiters.items[i]->entry == e || is_late(p->waiters.items[i]->call))
            p->waiters.items[i]->entry = NULL;
    for (size_t i = p->waiters.n; i-- > 0;) {
        if (i >= p->waiters.n || p->waiters.items[i]->entry)
            continue;
        struct cache_waiter *w = p->waiters.items[i];
        remove_waiter(p, w);
        call_pop_work_item(w->call, &w->work);
        if (!w->call->ended)
            call_dispatch(w->call, &w->call->rest->request, SPAN_NONE);
    }
}

/* ---- entries ---- */

static void clear_entry(struct entry *e)
{
    if (e->data)
        cipher_pages_close(e->data, e->size);
    e->data = NULL;
    e->until_ms = e->ends_ms = 0;
    e->renew_ms = NEVER;
    buf_reset(&e->lease_id);
}

static void close_entry(struct entry *e)
{
    struct node *n = e->cache->node;
    clear_entry(e);
    vault_request_close(n, e->request);
    buf_close(&e->path);
    buf_close(&e->lease_id);
    mem_free(&n->alloc, e, sizeof(*e));
}

/* Finds or creates the entry for a path. Returns NULL if the cache is full. */
static struct entry *entry_of(struct vault_cache *p, struct span path)
{
    struct alloc *alloc = &p->node->alloc;
    size_t low = 0, high = p->entries.n;
    while (low < high) {
        size_t mid = (low + high) / 2;
        int order = span_compare(buf_all(&p->entries.items[mid]->path), path);
        if (order == 0)
            return p->entries.items[mid];
        if (order < 0)
            low = mid + 1;
        else
            high = mid;
    }
    if (p->entries.n == PROVIDER_PATHS_MAX)
        return NULL;
    struct entry *e = mem_zero(alloc, sizeof(*e));
    e->cache = p;
    buf_open(&e->path, alloc);
    buf_open(&e->lease_id, alloc);
    buf_span(&e->path, path);
    VEC_PUSH(&p->entries, alloc, e);
    for (size_t i = p->entries.n - 1; i > low; i--)
        p->entries.items[i] = p->entries.items[i - 1];
    return p->entries.items[low] = e;
}

/* Sets the cache entry's renewal and expiry times from the lease in Vault's response. If Vault
 * grants less time than it did at first, the lease has reached its maximum TTL, and no further
 * renewal is scheduled. */
static void store_lease(struct entry *e, const struct vault_request *r)
{
    int64_t third_ms = e->lease_s * 1000 / 3;
    bool renews = r->answer.renewable && r->answer.lease_s >= e->lease_s;
    e->ends_ms = r->requested_ms + r->answer.lease_s * 1000;
    e->until_ms = e->ends_ms - third_ms;
    e->renew_ms = renews ? r->requested_ms + third_ms : NEVER;
}

static void store_response(struct entry *e, const struct vault_request *r)
{
    int64_t now_ms = loop_lasting_ms();
    if (r->why) {
        e->err = r->status == 404 ? ERR_REFERENCE_UNKNOWN : ERR_PROVIDER;
        snprintf(e->why, sizeof(e->why), "%s", r->why);
        e->until_ms = now_ms + KEEP_MIN_MS;
        return;
    }
    clear_entry(e);
    e->err = ERR_OK;
    e->size = r->answer.data.len;
    e->data = memcpy(cipher_pages(e->size), r->answer.data.data, e->size);
    e->lease_s = r->answer.lease_s;
    e->until_ms = now_ms + r->params->reference_vault_cache_s * 1000;
    buf_span(&e->lease_id, r->answer.lease_id);
    if (e->lease_id.len && e->lease_s)
        store_lease(e, r);
    if (e->until_ms < now_ms + KEEP_MIN_MS)
        e->until_ms = now_ms + KEEP_MIN_MS;
}

static bool is_refused(const struct vault_request *r)
{
    return r->status >= 400 && r->status < 429;
}

static void on_response(struct job *job)
{
    struct vault_request *r = (struct vault_request *)job;
    struct entry *e = r->owner;
    struct node *n = e->cache->node;
    CHECK(e->request == r);
    n->metrics.reference_vault_failures += r->why != NULL;
    if (!r->body) {
        store_response(e, r);
    } else if (!r->why) {
        e->err = ERR_OK;
        store_lease(e, r);
    } else if (is_refused(r)) {
        slog(SLOG_WARN, "Vault refused to renew the lease of a reference", "path=%s status=%d",
             slog_quote(arena_text(&n->turn, buf_all(&e->path))), r->status);
        clear_entry(e);
    } else {
        e->renew_ms = loop_lasting_ms() + RETRY_MS + e->lease_s * 10;
    }
    e->request = NULL;
    vault_request_close(n, r);
    resume_waiters(e->cache, e);
}

static struct vault_request *submit(struct vault_cache *p, struct span path, struct span body,
                                    void (*done)(struct job *), void *owner)
{
    struct vault_request *r = vault_request_open(p->node, path, body);
    r->job.done = done;
    r->owner = owner;
    r->stop = &p->stop;
    p->node->metrics.reference_vault_requests++;
    thread_submit(p->worker, &r->job);
    return r;
}

enum err vault_cache_get_nonblocking(struct node *n, struct referenced_secret *s)
{
    struct vault_cache *p = n->state.providers;
    struct entry *e = entry_of(p, s->path);
    int64_t now_ms = loop_lasting_ms();
    s->why = "cannot be read: this member already caches 1,000 paths of Vault";
    s->valid_ms = RETRY_MS;
    if (!e)
        return ERR_REFERENCE_LIMIT;
    if (e->until_ms && now_ms - s->waited_ms < e->until_ms) {
        if (e->err == ERR_OK)
            s->data = arena_copy(&n->turn, span_of(e->data, e->size));
        else
            s->why = arena_format(&n->turn, "cannot be read from Vault: %s", e->why);
        s->valid_ms = e->until_ms > now_ms ? e->until_ms - now_ms : 1;
        return e->err;
    }
    if (!e->request)
        e->request = submit(p, s->path, SPAN_NONE, on_response, e);
    s->pending = true;
    s->why = "cannot be read from Vault: it does not answer in time";
    return ERR_PROVIDER;
}

enum err vault_cache_get(struct call *call, struct referenced_secret *s)
{
    struct node *n = call->node;
    /* The call may have waited a while for its other secrets, and this secret's cache entry may
     * have expired meanwhile. Accept the entry if it was still valid when the call began. */
    s->waited_ms = is_late(call) ? PROVIDER_WAIT_MS : loop_wall_ms(n->loop) - call->rest->now_ms;
    enum err e = vault_cache_get_nonblocking(n, s);
    if (s->pending)
        s->pending = wait_for(n->state.providers, call, entry_of(n->state.providers, s->path));
    return e;
}

/* ---- periodic tick ---- */

static void renew(struct vault_cache *p, struct entry *e)
{
    struct buf body;
    buf_open(&body, &p->node->alloc);
    buf_format(&body, "{\"increment\":%lld,\"lease_id\":", (long long)e->lease_s);
    jdoc_write_text(buf_all(&e->lease_id), &body);
    buf_u8(&body, '}');
    e->request = submit(p, SPAN("sys/leases/renew"), buf_all(&body), on_response, e);
    buf_close(&body);
}

/* Handles the response to a renewal of our Vault token. Vault refuses to renew a token that never
 * expires, and that refusal is not treated as a failure. */
static void token_renewed(struct job *job)
{
    struct vault_request *r = (struct vault_request *)job;
    struct vault_cache *p = r->owner;
    if (r->why && !is_refused(r))
        p->token_ms = loop_lasting_ms() + TOKEN_RETRY_MS;
    else
        p->token_ms =
            r->requested_ms + (r->answer.lease_s ? r->answer.lease_s * 333 : TOKEN_REFUSED_MS);
    p->token_request = NULL;
    vault_request_close(p->node, r);
}

void vault_cache_tick(struct vault_cache *cache)
{
    int64_t now_ms = loop_lasting_ms();
    int64_t stamp = cipher_file_stamp(cache->node->params.reference_vault_token_file);
    size_t kept = 0;
    resume_waiters(cache, NULL);
    for (size_t i = 0; i < cache->entries.n; i++) {
        struct entry *e = cache->entries.items[i];
        if (!e->request && now_ms < e->ends_ms && now_ms >= e->renew_ms)
            renew(cache, e);
        if (e->request || now_ms < e->ends_ms || now_ms < e->until_ms + PROVIDER_WAIT_MS)
            cache->entries.items[kept++] = e;
        else
            close_entry(e);
    }
    cache->entries.n = kept;
    if (!cache->token_request && (now_ms >= cache->token_ms || stamp != cache->token_stamp)) {
        cache->token_stamp = stamp;
        cache->token_request =
            submit(cache, SPAN("auth/token/renew-self"), SPAN("{}"), token_renewed, cache);
    }
}

size_t vault_cache_entry_count(const struct vault_cache *cache)
{
    return cache->entries.n;
}

struct vault_cache *vault_cache_open(struct node *n)
{
    struct vault_cache *p = mem_zero(&n->alloc, sizeof(*p));
    p->node = n;
    p->worker = thread_pool_open(&n->alloc, n->loop, "confman-vault", THREAD_NORMAL, 1);
    return p;
}

void vault_cache_close(struct vault_cache *cache)
{
    struct alloc *alloc = &cache->node->alloc;
    atomic_store(&cache->stop, true);
    thread_close(cache->worker);
    for (size_t i = 0; i < cache->entries.n; i++)
        close_entry(cache->entries.items[i]);
    vault_request_close(cache->node, cache->token_request);
    VEC_CLOSE(&cache->entries, alloc);
    VEC_CLOSE(&cache->waiters, alloc);
    mem_free(alloc, cache, sizeof(*cache));
}
