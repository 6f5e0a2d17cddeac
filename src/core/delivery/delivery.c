#include "core/delivery/delivery.h"
#include "base/check.h"
#include "base/crc.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/tree.h"
#include "base/text.h"
#include "core/delivery/delivery_int.h"

/* ---- texts: copied into one piece of memory that a thing owns ---- */

static struct span keep(uint8_t **at, struct span s)
{
    struct span out = span_of(*at, s.len);
    if (s.len)
        memcpy(*at, s.data, s.len);
    *at += s.len;
    return out;
}

static struct delivery_memory get(struct alloc *alloc, size_t size)
{
    return (struct delivery_memory){ size ? mem_alloc(alloc, size) : NULL, size };
}

static void forget(struct alloc *alloc, struct delivery_memory *m)
{
    mem_free(alloc, m->data, m->size);
    *m = (struct delivery_memory){ .data = NULL };
}

/* ---- the table ---- */

uint64_t delivery_user_rank(struct span user)
{
    return user.len ? (uint64_t)crc32c(0, user.data, user.len) + 1 : 0;
}

int delivery_compare_users(struct span a, struct span b)
{
    uint64_t x = delivery_user_rank(a), y = delivery_user_rank(b);
    if (x == y)
        return span_compare(a, b);
    return x < y ? -1 : 1;
}

static int compare_names(const void *key, const struct tree_node *node)
{
    const struct delivery_client *a = key, *b = (const void *)node;
    int c = span_compare(a->client, b->client);
    return c ? c : span_compare(a->instance, b->instance);
}

static int compare_clients(const void *key, const struct tree_node *node)
{
    const struct delivery_client *a = key, *b = (const void *)node;
    int c = compare_names(key, node);
    return c ? c : delivery_compare_users(a->user, b->user);
}

static const struct tree_type by_name = { .compare = compare_clients };

void delivery_set_limits(struct delivery_table *t, size_t clients_max, int64_t keep_ms)
{
    CHECK(clients_max > 0 && keep_ms >= 0);
    t->clients_max = clients_max;
    t->keep_ms = keep_ms;
}

struct delivery_table *delivery_open(struct alloc *alloc, size_t clients_max, int64_t keep_ms)
{
    struct delivery_table *t = mem_zero(alloc, sizeof(*t));
    t->alloc = alloc;
    delivery_set_limits(t, clients_max, keep_ms);
    t->clients.type = &by_name;
    t->gone_last = &t->gone_first;
    map_open(&t->scopes, alloc);
    return t;
}

void delivery_reset(struct delivery_table *t)
{
    CHECK(t->n_connected == 0);
    delivery_sweep(t, INT64_MAX);
    CHECK(t->n_clients == 0);
}

void delivery_close(struct delivery_table *t)
{
    delivery_reset(t);
    CHECK(t->n_scopes == 0);
    map_close(&t->scopes);
    mem_free(t->alloc, t, sizeof(*t));
}

void delivery_stats(const struct delivery_table *t, struct delivery_stats *out)
{
    *out = (struct delivery_stats){ t->n_clients, t->n_connected, t->n_scopes, t->refused };
}

/* ---- scopes ---- */

static uint64_t hash_of(enum delivery_kind kind, bool own, struct span environment,
                        struct span text)
{
    return hash_bytes(text, hash_bytes(environment, (uint64_t)kind * 2 + own));
}

static bool is(const struct delivery_scope *s, enum delivery_kind kind, bool own,
               struct span environment, struct span text)
{
    return s->kind == kind && s->own == own && span_equal(s->environment, environment) &&
           span_equal(s->text, text);
}

struct delivery_scope *delivery_scope(struct delivery_table *t, enum delivery_kind kind, bool own,
                                      struct span environment, struct span text)
{
    uint64_t hash = hash_of(kind, own, environment, text);
    struct delivery_scope *first = map_get(&t->scopes, hash), *s = first;
    while (s && !is(s, kind, own, environment, text))
        s = s->next;
    if (s) {
        s->holders++;
        return s;
    }
    s = mem_zero(t->alloc, sizeof(*s));
    *s = (struct delivery_scope){ .kind = kind, .own = own, .hash = hash, .holders = 1 };
    s->memory = get(t->alloc, environment.len + text.len);
    uint8_t *at = s->memory.data;
    s->environment = keep(&at, environment);
    s->text = keep(&at, text);
    s->next = first;
    map_set(&t->scopes, hash, s);
    t->n_scopes++;
    return s;
}

void delivery_scope_levels(struct delivery_table *t, struct delivery_scope *s,
                           const struct span *levels, size_t n)
{
    size_t size = 0;
    CHECK(n <= DELIVERY_LEVELS_MAX);
    for (size_t i = 0; i < n; i++)
        size += levels[i].len;
    struct delivery_memory memory = get(t->alloc, size);
    uint8_t *at = memory.data;
    for (size_t i = 0; i < n; i++)
        s->levels[i] = keep(&at, levels[i]);
    forget(t->alloc, &s->level_memory);
    s->level_memory = memory;
    s->n_levels = n;
}

void delivery_scope_drop(struct delivery_table *t, struct delivery_scope *s)
{
    CHECK(s->holders > 0);
    if (--s->holders)
        return;
    struct delivery_scope *first = map_get(&t->scopes, s->hash);
    if (first != s) {
        while (first->next != s)
            first = first->next;
        first->next = s->next;
    } else if (s->next) {
        map_set(&t->scopes, s->hash, s->next);
    } else {
        map_remove(&t->scopes, s->hash);
    }
    forget(t->alloc, &s->memory);
    forget(t->alloc, &s->level_memory);
    mem_free(t->alloc, s, sizeof(*s));
    t->n_scopes--;
}

/* ---- clients ---- */

static void drop_sub(struct delivery_table *t, struct delivery_sub *sub)
{
    delivery_scope_drop(t, sub->scope);
    if (sub->reads)
        delivery_scope_drop(t, sub->reads);
    forget(t->alloc, &sub->memory);
    forget(t->alloc, &sub->named_secrets);
    mem_free(t->alloc, sub, sizeof(*sub));
}

static void drop_subs(struct delivery_table *t, struct delivery_client *c)
{
    forget(t->alloc, &c->waves);
    while (c->subs) {
        struct delivery_sub *sub = c->subs;
        c->subs = sub->next;
        drop_sub(t, sub);
    }
}

static void leave_gone(struct delivery_table *t, struct delivery_client *c)
{
    *c->gone_before = c->gone_next;
    if (c->gone_next)
        c->gone_next->gone_before = c->gone_before;
    else
        t->gone_last = c->gone_before;
    c->gone_next = NULL;
    c->gone_before = NULL;
}

static void drop_client(struct delivery_table *t, struct delivery_client *c)
{
    CHECK(!c->owner);
    leave_gone(t, c);
    drop_subs(t, c);
    CHECK(tree_remove(&t->clients, c) == &c->node);
    t->n_clients--;
    forget(t->alloc, &c->memory);
    mem_free(t->alloc, c, sizeof(*c));
}

static struct delivery_client *make_client(struct delivery_table *t,
                                           const struct delivery_client *key)
{
    while (t->n_clients >= t->clients_max && t->gone_first)
        drop_client(t, t->gone_first);
    if (t->n_clients >= t->clients_max) {
        t->refused++;
        return NULL;
    }
    struct delivery_client *c = mem_zero(t->alloc, sizeof(*c));
    c->memory = get(t->alloc, key->client.len + key->instance.len + key->user.len);
    uint8_t *at = c->memory.data;
    c->client = keep(&at, key->client);
    c->instance = keep(&at, key->instance);
    c->user = keep(&at, key->user);
    tree_insert(&t->clients, c, &c->node);
    t->n_clients++;
    return c;
}

/* In the place of its names, with the labels behind them. */
static void name(struct delivery_table *t, struct delivery_client *c, struct span labels)
{
    struct delivery_memory memory =
        get(t->alloc, c->client.len + c->instance.len + c->user.len + labels.len);
    uint8_t *at = memory.data;
    c->client = keep(&at, c->client);
    c->instance = keep(&at, c->instance);
    c->user = keep(&at, c->user);
    c->labels = keep(&at, labels);
    forget(t->alloc, &c->memory);
    c->memory = memory;
}

struct delivery_client *delivery_hello(struct delivery_table *t, struct span client,
                                       struct span instance, struct span user, struct span labels,
                                       void *owner, int64_t now_ms, void **before)
{
    struct delivery_client key = { .client = client, .instance = instance, .user = user };
    CHECK(owner && user.len <= DELIVERY_USER_MAX && client.len <= DELIVERY_NAME_MAX &&
          instance.len <= DELIVERY_NAME_MAX && labels.len <= DELIVERY_LABELS_MAX);
    struct tree_node *node = tree_find(&t->clients, &key);
    struct delivery_client *c = node ? client_of(node) : make_client(t, &key);
    *before = NULL;
    if (!c)
        return NULL;
    if (c->owner) {
        *before = c->owner;
    } else {
        if (node)
            leave_gone(t, c);
        t->n_connected++;
    }
    drop_subs(t, c);
    name(t, c, labels);
    c->owner = owner;
    c->left = c->done = false;
    c->since_ms = c->began_ms = now_ms;
    return c;
}

void delivery_gone(struct delivery_table *t, struct delivery_client *c, int64_t now_ms)
{
    CHECK(c->owner && t->n_connected > 0);
    c->owner = NULL;
    c->since_ms = now_ms;
    t->n_connected--;
    c->gone_before = t->gone_last;
    *t->gone_last = c;
    t->gone_last = &c->gone_next;
}

void delivery_leave(struct delivery_table *t, struct delivery_client *c, bool done, int64_t now_ms)
{
    delivery_gone(t, c, now_ms);
    c->left = true;
    c->done = done;
}

void delivery_sweep(struct delivery_table *t, int64_t now_ms)
{
    while (t->gone_first && now_ms - t->gone_first->since_ms >= t->keep_ms)
        drop_client(t, t->gone_first);
}

/* ---- subscriptions ---- */

struct delivery_sub *delivery_subscribe(struct delivery_table *t, struct delivery_client *c,
                                        struct delivery_scope *scope)
{
    struct delivery_sub *sub = mem_zero(t->alloc, sizeof(*sub));
    CHECK(c->owner);
    sub->scope = scope;
    scope->holders++;
    sub->next = c->subs;
    c->subs = sub;
    return sub;
}

void delivery_unsubscribe(struct delivery_table *t, struct delivery_client *c,
                          struct delivery_sub *sub)
{
    struct delivery_sub **at = &c->subs;
    while (*at != sub) {
        CHECK(*at);
        at = &(*at)->next;
    }
    *at = sub->next;
    drop_sub(t, sub);
}

void delivery_acknowledge(struct delivery_table *t, struct delivery_sub *sub, int64_t revision,
                          struct span error, int64_t now_ms)
{
    /* A client that awaits a restart can still fail with the older revision that it runs. */
    if (revision < sub->revision || (revision < sub->failed && !(sub->restart && error.len)))
        return;
    sub->restart = false;
    if (error.len) {
        size_t size = utf8_truncate(error, DELIVERY_ERROR_MAX).len;
        forget(t->alloc, &sub->memory);
        sub->memory = get(t->alloc, size);
        memcpy(sub->memory.data, error.data, size);
        sub->failed = revision;
        return;
    }
    forget(t->alloc, &sub->memory);
    sub->failed = 0;
    if (revision > sub->revision || !sub->revision_ms)
        sub->revision_ms = now_ms;
    sub->revision = revision;
}

void delivery_needs_restart(struct delivery_table *t, struct delivery_sub *sub, int64_t revision,
                            struct span what)
{
    CHECK(what.len);
    if (revision < sub->revision || revision < sub->failed)
        return;
    delivery_acknowledge(t, sub, revision, what, 0);
    sub->restart = true;
}

/* ---- for rollouts ---- */

void delivery_waves(struct delivery_table *t, struct delivery_client *c, struct span labels)
{
    CHECK(!c->waves.size && labels.len);
    c->waves = get(t->alloc, labels.len);
    memcpy(c->waves.data, labels.data, labels.len);
}

void delivery_reads(struct delivery_table *t, struct delivery_sub *sub, struct span prefix)
{
    if (sub->reads)
        delivery_scope_drop(t, sub->reads);
    sub->reads =
        delivery_scope(t, DELIVERY_PREFIX, sub->scope->own, sub->scope->environment, prefix);
    sub->resolves = true;
}

void delivery_resolves(struct delivery_sub *sub)
{
    sub->resolves = true;
}

int64_t delivery_wanted_revision(const struct delivery_sub *sub)
{
    return due_of(sub);
}

void delivery_due(struct delivery_sub *sub, int64_t revision)
{
    sub->due = revision;
}

void delivery_expect_acks(struct delivery_sub *sub)
{
    sub->acks = true;
}

static struct delivery_client *find_client(const struct delivery_table *t, struct span client,
                                           struct span instance, struct span user)
{
    struct delivery_client key = { .client = client, .instance = instance, .user = user };
    return client_of(tree_find(&t->clients, &key));
}

bool delivery_is_connected(const struct delivery_table *t, struct span client, struct span instance,
                           struct span user)
{
    const struct delivery_client *c = find_client(t, client, instance, user);
    return c && c->owner;
}

void delivery_forget(struct delivery_table *t, struct span client, struct span instance,
                     struct span user)
{
    struct delivery_client *c = find_client(t, client, instance, user);
    if (c)
        drop_client(t, c);
}

/* Finds or adds the subscription to the scope. It may replace the one read longest ago. */
static struct delivery_sub *polled_sub(struct delivery_table *t, struct delivery_client *c,
                                       struct delivery_scope *scope)
{
    struct delivery_sub *oldest = c->subs;
    size_t n = 0;
    for (struct delivery_sub *s = c->subs; s; s = s->next, n++) {
        if (s->scope == scope)
            return s;
        oldest = s->last_poll_ms < oldest->last_poll_ms ? s : oldest;
    }
    if (n == DELIVERY_POLL_SCOPES_MAX)
        delivery_unsubscribe(t, c, oldest);
    return delivery_subscribe(t, c, scope);
}

struct delivery_sub *delivery_poll(struct delivery_table *t, const struct delivery_poll *p,
                                   int64_t now_ms)
{
    struct delivery_client key = { .client = p->client, .instance = p->instance, .user = p->user };
    struct delivery_client *c = find_client(t, p->client, p->instance, p->user);
    CHECK(!t->n_connected);
    if (c)
        leave_gone(t, c);
    else
        c = make_client(t, &key);
    c->owner = t; /* it counts as connected during this call */
    t->n_connected++;
    forget(t->alloc, &c->waves);
    delivery_waves(t, c, p->waves);
    struct delivery_sub *sub = polled_sub(t, c, p->scope);
    if (!sub->first_poll_ms)
        sub->first_poll_ms = sub->last_poll_ms = now_ms;
    /* A long gap, such as an outage, is forgotten over four times its length. */
    int64_t gap_ms = now_ms > sub->last_poll_ms ? now_ms - sub->last_poll_ms : 0;
    int64_t earlier_ms = sub->longest_gap_ms - gap_ms / 4;
    sub->longest_gap_ms = gap_ms > earlier_ms ? gap_ms : earlier_ms;
    sub->last_poll_ms = now_ms;
    if (p->failed)
        sub->failed = p->revision;
    else
        sub->revision = p->revision;
    delivery_gone(t, c, now_ms);
    return sub;
}

/* A burst of reads at an application's start does not show that it will read again. */
static int64_t poll_due_ms(const struct delivery_sub *s)
{
    enum { BURST_MS = 1000, GAPS = 3, GRACE_MS = 5000 };
    if (s->last_poll_ms - s->first_poll_ms < BURST_MS)
        return 0;
    return s->last_poll_ms + GAPS * s->longest_gap_ms + GRACE_MS;
}

void delivery_secret_due(struct delivery_sub *sub, int64_t revision)
{
    sub->secret_due = revision;
}

void delivery_uses_secrets(struct delivery_table *t, struct delivery_sub *sub, struct span named,
                           bool acks_applied)
{
    CHECK(!sub->named_secrets.size);
    sub->acks_applied = acks_applied;
    if (!named.len)
        return;
    sub->named_secrets = get(t->alloc, named.len);
    memcpy(sub->named_secrets.data, named.data, named.len);
}

bool delivery_runs_old_secret(const struct delivery_sub *sub)
{
    return sub->revision && sub->revision < sub->secret_due;
}

bool delivery_rows(const struct delivery_table *t, struct delivery_cursor *cursor, size_t max,
                   void (*visit)(void *context, const struct delivery_row *row), void *context)
{
    struct delivery_client after = { .client = cursor->client, .instance = cursor->instance };
    struct tree_path path = { .n = 0 };
    for (struct tree_node *node = t->clients.root; node;) {
        bool behind = compare_names(&after, node) < 0;
        if (behind)
            path.node[path.n++] = node;
        node = node->child[!behind];
    }
    const struct delivery_client *c = &after;
    for (size_t n = 0; path.n && (n < max || !compare_names(c, path.node[path.n - 1])); n++) {
        c = client_of(tree_path_next(&path));
        *cursor = (struct delivery_cursor){ c->client, c->instance };
        for (const struct delivery_sub *s = c->subs; s; s = s->next) {
            struct span text = span_of(s->memory.data, s->memory.size);
            visit(context, &(struct delivery_row){ .client = c->client,
                                                   .instance = c->instance,
                                                   .user = c->user,
                                                   .waves = span_of(c->waves.data, c->waves.size),
                                                   .error = s->restart ? SPAN_NONE : text,
                                                   .first = s == c->subs,
                                                   .connected = c->owner != NULL,
                                                   .left = c->left,
                                                   .done = c->done,
                                                   .began_ms = c->began_ms,
                                                   .acks = s->acks,
                                                   .resolves = s->resolves,
                                                   .since_ms = c->since_ms,
                                                   .poll_due_ms = poll_due_ms(s),
                                                   .scope = s->scope,
                                                   .reads = s->reads,
                                                   .due = due_of(s),
                                                   .revision = s->revision,
                                                   .failed = s->restart ? 0 : s->failed,
                                                   .restart = s->restart ? text : SPAN_NONE,
                                                   .restart_revision = s->restart ? s->failed : 0,
                                                   .named_secrets = span_of(s->named_secrets.data,
                                                                            s->named_secrets.size),
                                                   .acks_applied = s->acks_applied,
                                                   .secret_due = s->secret_due });
        }
    }
    return path.n > 0;
}
