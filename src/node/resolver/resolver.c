/* Caches the addresses of host names, and looks them up one at a time on a background thread. */
#include "node/resolver/resolver.h"
#include <stdio.h>
#include "base/check.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/vec.h"
#include "io/thread/thread.h"
#include "node/params/slog.h"

enum { FOUND_MAX = 16 };

struct entry {
    struct catalog_address address; /* valid if status is RESOLVER_FOUND */
    enum resolver_status status;
    /* When the next lookup is due. While the name's first lookup is running, this is instead the
     * time from which that lookup counts as slow. */
    int64_t due_ms;
    /* Bitmaps of the subsystems (enum resolver_user) that have asked for this name. `recent` covers
     * the current RESOLVER_PERIOD_MS period, and `users` also the previous one. */
    unsigned users, recent;
    bool warned;
    char name[];
};

struct resolver {
    /* While this job runs, only the lookup thread may access the fields found, n_found and why. */
    struct job job;
    resolver_lookup *lookup;
    struct tcp_address question, found[FOUND_MAX];
    size_t n_found;
    char why[TCP_WHY_MAX];

    struct alloc *alloc;
    struct loop *loop;
    struct worker *worker;
    struct entry *running; /* the name being looked up; NULL if the thread is idle */
    struct map by_name;
    VEC(struct entry *) all; /* all cached names, oldest first */
    /* Indexes into `all`. `next_new` is the first name that was never looked up, and `next_old` is
     * the next name to refresh. */
    size_t next_new, next_old;
    int64_t swept_ms, period_end_ms;
    struct {
        size_t n_names;
        void (*callback)(void *context);
        void *context;
    } users[RESOLVER_USERS];
};

static void notify(const struct resolver *r, unsigned users)
{
    for (int u = 0; u < RESOLVER_USERS; u++)
        if (users >> u & 1 && r->users[u].callback)
            r->users[u].callback(r->users[u].context);
}

static void start_next(struct resolver *r)
{
    if (r->running)
        return;
    CHECK(r->next_new <= r->all.n && r->next_old <= r->all.n);
    if (r->next_new < r->all.n)
        r->running = r->all.items[r->next_new++];
    for (; !r->running && r->next_old < r->all.n; r->next_old++)
        if (r->all.items[r->next_old]->due_ms <= r->swept_ms)
            r->running = r->all.items[r->next_old];
    if (!r->running)
        return;
    snprintf(r->question.host, sizeof(r->question.host), "%s", r->running->name);
    thread_submit(r->worker, &r->job);
}

static void run(struct job *job)
{
    struct resolver *r = (struct resolver *)job;
    r->n_found = r->lookup(&r->question, r->found, FOUND_MAX, r->why);
}

static struct catalog_address lowest_found(const struct resolver *r)
{
    struct catalog_address a, best = { .host = CATALOG_HOST_NAME };
    for (size_t i = 0; i < r->n_found; i++)
        if (catalog_parse_address(span_text(r->found[i].host), &a) &&
            (best.host == CATALOG_HOST_NAME || a.host < best.host ||
             (a.host == best.host && memcmp(a.bytes, best.bytes, sizeof(a.bytes)) < 0)))
            best = a;
    return best;
}

static void done(struct job *job)
{
    struct resolver *r = (struct resolver *)job;
    struct entry *e = r->running;
    CHECK(e && r->n_found <= FOUND_MAX);
    struct catalog_address best = lowest_found(r);
    bool found = best.host != CATALOG_HOST_NAME;
    if (e->status == RESOLVER_PENDING || (found && memcmp(&best, &e->address, sizeof(best)) != 0))
        notify(r, e->users);
    if (found)
        e->address = best;
    else if (!e->warned)
        slog(SLOG_WARN, "cannot look up a host name", "host=%s error=%s", slog_quote(e->name),
             slog_quote(r->why));
    e->warned = !found;
    e->status = e->address.host == CATALOG_HOST_NAME ? RESOLVER_FAILED : RESOLVER_FOUND;
    e->due_ms = loop_now_ms(r->loop) + (found ? RESOLVER_REFRESH_MS : RESOLVER_RETRY_MS);
    r->running = NULL;
    start_next(r);
}

static struct entry *add(struct resolver *r, struct span name)
{
    struct entry *e = mem_zero(r->alloc, sizeof(*e) + name.len + 1);
    memcpy(e->name, name.data, name.len);
    e->status = RESOLVER_PENDING;
    e->due_ms = loop_now_ms(r->loop) + RESOLVER_PENDING_MS;
    map_set(&r->by_name, hash_bytes(name, 0), e);
    VEC_PUSH(&r->all, r->alloc, e);
    start_next(r);
    return e;
}

static void drop(struct resolver *r, struct entry *e)
{
    CHECK(map_get(&r->by_name, hash_bytes(span_text(e->name), 0)) == e);
    map_remove(&r->by_name, hash_bytes(span_text(e->name), 0));
    mem_free(r->alloc, e, sizeof(*e) + strlen(e->name) + 1);
}

enum resolver_status resolver_find_address(struct resolver *r, enum resolver_user used_by,
                                           struct span host_name, struct catalog_address *out)
{
    if (catalog_parse_address(span_is(host_name, "localhost") ? SPAN("127.0.0.1") : host_name, out))
        return RESOLVER_FOUND;
    struct entry *e = map_get(&r->by_name, hash_bytes(host_name, 0));
    if (!host_name.len || host_name.len >= sizeof(r->question.host) ||
        memchr(host_name.data, 0, host_name.len) || (e && !span_is(host_name, e->name)))
        return RESOLVER_FAILED;
    if (!e || !(e->users >> used_by & 1)) {
        if (r->users[used_by].n_names == RESOLVER_NAMES_MAX)
            return RESOLVER_FULL;
        r->users[used_by].n_names++;
    }
    if (!e)
        e = add(r, host_name);
    e->users |= 1U << used_by;
    e->recent |= 1U << used_by;
    *out = e->address;
    return e->status;
}

void resolver_set_change_callback(struct resolver *r, enum resolver_user user,
                                  void (*callback)(void *context), void *context)
{
    CHECK(!callback || !r->users[user].callback);
    r->users[user].callback = callback;
    r->users[user].context = context;
}

/* Drops the names that were not used during the period that has just ended. */
static void end_period(struct resolver *r)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->all.n; i++) {
        struct entry *e = r->all.items[i];
        for (int u = 0; u < RESOLVER_USERS; u++) {
            unsigned unused = (e->users & ~e->recent) >> u & 1;
            CHECK(r->users[u].n_names >= unused);
            r->users[u].n_names -= unused;
        }
        e->users = e->recent;
        e->recent = 0;
        if (e->users || e == r->running) {
            r->all.items[kept++] = e;
            continue;
        }
        r->next_new -= r->next_new > kept;
        r->next_old -= r->next_old > kept;
        drop(r, e);
    }
    r->all.n = kept;
}

void resolver_tick(struct resolver *r, int64_t now_ms)
{
    unsigned changed = 0;
    r->swept_ms = now_ms;
    if (now_ms >= r->period_end_ms) {
        r->period_end_ms = now_ms + RESOLVER_PERIOD_MS;
        end_period(r);
        changed = ~0U;
    }
    for (size_t i = 0; i < r->all.n; i++) {
        struct entry *e = r->all.items[i];
        if (e->status == RESOLVER_PENDING && now_ms >= e->due_ms) {
            e->status = RESOLVER_SLOW;
            changed |= e->users;
        }
    }
    notify(r, changed);
    if (r->next_old == r->all.n)
        r->next_old = 0;
    start_next(r);
}

size_t resolver_count_slow_or_failed_hostnames(const struct resolver *r, enum resolver_user user)
{
    size_t count = 0;
    for (size_t i = 0; i < r->all.n; i++) {
        const struct entry *e = r->all.items[i];
        count +=
            e->users >> user & 1 && (e->status == RESOLVER_SLOW || e->status == RESOLVER_FAILED);
    }
    return count;
}

struct resolver *resolver_open(struct alloc *alloc, struct loop *loop, resolver_lookup *lookup)
{
    struct resolver *r = mem_alloc(alloc, sizeof(*r));
    *r = (struct resolver){ .job = { .run = run, .done = done },
                            .lookup = lookup,
                            .question.port = "1",
                            .alloc = alloc,
                            .loop = loop,
                            .period_end_ms = loop_now_ms(loop) + RESOLVER_PERIOD_MS };
    r->worker = thread_pool_open(alloc, loop, "confman-names", THREAD_NORMAL, 1);
    map_open(&r->by_name, alloc);
    return r;
}

void resolver_close(struct resolver *r)
{
    thread_close(r->worker);
    for (size_t i = 0; i < r->all.n; i++)
        drop(r, r->all.items[i]);
    VEC_CLOSE(&r->all, r->alloc);
    map_close(&r->by_name);
    mem_free(r->alloc, r, sizeof(*r));
}
