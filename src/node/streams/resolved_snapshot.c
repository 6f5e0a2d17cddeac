/* Keeps the snapshots of resolved configs, and touches the configs that writes may have changed. */
#include "node/streams/resolved_snapshot.h"
#include <stdlib.h>
#include "base/hash.h"
#include "node/call/call.h"

enum {
    /* If a revision writes more of a snapshot's keys, a full read follows. That keeps the work
     * small while the revision is applied. */
    TOUCHED_KEYS_MAX = 1024,
    /* A snapshot keeps the names of absent configs for its slow subscribers. It is replaced when
     * they outnumber the others by this many. */
    ABSENT_NAMES_MAX = 1024,
};

/* A watcher's id says what it watches. The owner is the snapshot, or its snapshot_key. */
enum { OF_SCOPE, OF_ENVIRONMENTS, OF_KEY };

/* A store key that references have looked up. The key's bytes follow the struct. */
struct snapshot_key {
    struct snapshot_name name;
    struct snapshot *snapshot;
    struct watcher *watcher;
    struct ring edges;
};

struct snapshot_edge {
    struct ring link; /* in key->edges; its owner is the config */
    struct snapshot_key *key;
};

static int compare_name(const void *text, const struct tree_node *node)
{
    return span_compare(*(const struct span *)text, ((const struct snapshot_name *)node)->text);
}

static const struct tree_type by_name = { .compare = compare_name };

/* ---- configs and the keys that they depend on ---- */

static struct watcher *watch(struct snapshot *s, struct push_range r, int64_t id, void *owner)
{
    struct watch_spec spec = { .key = r.key, .range_end = r.end, .id = id, .owner = owner };
    return watch_add(s->all->hub, &spec, kv_revision(s->all->node->machine.kv));
}

static struct snapshot_key *key_of(struct snapshot *s, struct span text)
{
    struct snapshot_key *k = (struct snapshot_key *)tree_find(&s->keys, &text);
    if (k)
        return k;
    k = mem_zero(s->arena.alloc, sizeof(*k) + text.len);
    k->name.text = span_of(memcpy(k + 1, text.data, text.len), text.len);
    k->snapshot = s;
    k->watcher = watch(s, (struct push_range){ .key = text }, OF_KEY, k);
    ring_init(&k->edges, NULL);
    tree_insert(&s->keys, &text, &k->name.node);
    return k;
}

static void free_key(struct tree_node *node, void *context)
{
    struct snapshot_key *k = (struct snapshot_key *)node;
    struct snapshot *s = context;
    watch_remove(s->all->hub, k->watcher);
    mem_free(s->arena.alloc, k, sizeof(*k) + k->name.text.len);
}

static void free_edges(struct tree_node *node, void *context)
{
    struct snapshot_config *c = (struct snapshot_config *)node;
    struct snapshot *s = context;
    mem_free(s->arena.alloc, c->edges, c->n_edges * sizeof(*c->edges));
    c->edges = NULL;
    c->n_edges = 0;
}

static void set_keys(struct snapshot *s, struct snapshot_config *c, const struct span *keys,
                     size_t count)
{
    struct snapshot_edge *edges = count ? mem_alloc(s->arena.alloc, count * sizeof(*edges)) : NULL;
    for (size_t i = 0; i < count; i++) {
        edges[i].key = key_of(s, keys[i]);
        ring_init(&edges[i].link, c);
        ring_move_to_end(&edges[i].key->edges, &edges[i].link);
    }
    for (size_t i = 0; i < c->n_edges; i++) {
        struct snapshot_key *k = c->edges[i].key;
        ring_remove(&c->edges[i].link);
        if (ring_is_alone(&k->edges))
            free_key(tree_remove(&s->keys, &k->name.text), s);
    }
    free_edges(&c->name.node, s);
    c->edges = edges;
    c->n_edges = count;
}

static struct snapshot_config *add_config(struct snapshot *s, struct span name)
{
    struct snapshot_config *c = ARENA_NEW(&s->arena, struct snapshot_config);
    c->name.text = arena_copy(&s->arena, name);
    ring_init(&c->log, c);
    tree_insert(&s->configs, &name, &c->name.node);
    s->n_names++;
    return c;
}

static void set_config(struct snapshot *s, struct snapshot_config *c,
                       const struct resolved_view_reader *r, const struct read_config *now)
{
    if (now->hash != c->hash[0]) {
        c->hash[1] = c->hash[0];
        c->since[1] = c->since[0];
        c->hash[0] = now->hash;
        c->since[0] = s->clock;
    }
    c->sum = now->sum;
    set_keys(s, c, now->n_keys ? r->keys.items + now->first_key : NULL, now->n_keys);
}

bool snapshot_config_had(const struct snapshot_config *c, uint64_t time, uint64_t hash)
{
    size_t i = c->since[0] > time;
    return c->since[i] <= time && c->hash[i] == hash;
}

/* ---- lifetime ---- */

static uint64_t hash_scope(const struct delivery_scope *scope, bool for_poll)
{
    uint64_t hash = hash_bytes(scope->text, (uint64_t)scope->kind << 1 | for_poll);
    for (size_t i = 0; i < scope->n_levels; i++)
        hash = hash_bytes(scope->levels[i], hash);
    return hash;
}

static bool has_scope(const struct snapshot *s, const struct delivery_scope *scope)
{
    bool same = s->scope.kind == scope->kind && s->scope.n_levels == scope->n_levels &&
                span_equal(s->scope.text, scope->text);
    for (size_t i = 0; i < scope->n_levels && same; i++)
        same = span_equal(s->scope.levels[i], scope->levels[i]);
    return same;
}

static struct snapshot *find(struct snapshots *all, const struct delivery_scope *scope,
                             bool for_poll, uint64_t digest)
{
    struct snapshot *s = map_get(&all->by_content, hash_scope(scope, for_poll) + digest);
    return s && has_scope(s, scope) ? s : NULL;
}

struct snapshot *snapshot_find(struct snapshots *all, const struct delivery_scope *scope,
                               uint64_t digest)
{
    return find(all, scope, false, digest);
}

static void settle(struct snapshot *s, struct resolved_sum sum)
{
    s->sum = sum;
    s->settled = s->clock;
    map_set(&s->all->by_content, s->scope_hash + sum.digest, s);
}

/* Raises the clock, and tells the subscribers unless they know that they are behind. */
static void unsettle(struct snapshot *s)
{
    if (s->settled == s->clock++) {
        if (map_get(&s->all->by_content, s->scope_hash + s->sum.digest) == s)
            map_remove(&s->all->by_content, s->scope_hash + s->sum.digest);
        map_close(&s->readers);
        map_open(&s->readers, s->arena.alloc);
        s->all->wake(s);
    }
}

bool snapshot_is_current(const struct snapshot *s)
{
    return !ring_is_alone(&s->link);
}

static void outdate(struct snapshot *s)
{
    if (!snapshot_is_current(s))
        return;
    unsettle(s);
    ring_remove(&s->link);
    while (s->n_watchers)
        watch_remove(s->all->hub, s->watchers[--s->n_watchers]);
    tree_walk(&s->keys, free_key, s);
    s->keys.root = NULL;
    tree_walk(&s->configs, free_edges, s);
}

static struct snapshot *snapshot_open(struct snapshots *all, const struct resolved_view_reader *r,
                                      const struct delivery_scope *scope, bool for_poll)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct node *n = all->node;
    struct snapshot *s = mem_alloc(&n->alloc, sizeof(*s));
    *s = (struct snapshot){ .all = all,
                            .scope = { .kind = scope->kind, .n_levels = scope->n_levels },
                            .scope_hash = hash_scope(scope, for_poll),
                            .configs.type = &by_name,
                            .keys.type = &by_name,
                            .context = all->context };
    ring_init(&s->link, s);
    ring_init(&s->subscribers, NULL);
    ring_init(&s->log, NULL);
    arena_open_small(&s->arena, &n->alloc);
    map_open(&s->readers, &n->alloc);
    s->scope.text = arena_copy(&s->arena, scope->text);
    for (size_t i = 0; i < scope->n_levels; i++)
        s->scope.levels[i] = arena_copy(&s->arena, scope->levels[i]);
    for (size_t i = 0; i < r->configs.n && !for_poll; i++)
        set_config(s, add_config(s, r->configs.items[i].name), r, &r->configs.items[i]);
    for (size_t i = 0; i < r->keys.n && for_poll; i++)
        key_of(s, r->keys.items[i]);
    for (size_t i = push_list_key_ranges(scope, &n->turn, ranges); i-- > 0;)
        s->watchers[s->n_watchers++] = watch(s, ranges[i], OF_SCOPE, s);
    s->watchers[s->n_watchers++] = watch(s, push_get_environments_range(), OF_ENVIRONMENTS, s);
    struct push_range record = push_own_environment_range(scope, &n->turn);
    if (record.key.len)
        s->watchers[s->n_watchers++] = watch(s, record, OF_ENVIRONMENTS, s);
    ring_move_to_end(&all->current, &s->link);
    settle(s, r->sum);
    return s;
}

struct snapshot *snapshot_hold(struct snapshot *s)
{
    if (s)
        s->holders++;
    return s;
}

static int64_t sooner(int64_t a_ms, int64_t b_ms)
{
    return a_ms && (!b_ms || a_ms < b_ms) ? a_ms : b_ms;
}

static struct snapshot *hold_until(struct snapshot *s, int64_t expires_ms)
{
    s->expires_ms = sooner(s->expires_ms, expires_ms);
    return snapshot_hold(s);
}

static int64_t expiry_of(const struct snapshots *all, const struct resolved_view_reader *r)
{
    return r->valid_ms ? loop_now_ms(all->node->loop) + r->valid_ms : 0;
}

struct snapshot *snapshot_of(struct snapshots *all, const struct resolved_view_reader *r,
                             const struct delivery_scope *scope, bool for_poll)
{
    struct snapshot *s = find(all, scope, for_poll, r->sum.digest);
    if (!s || s->sum.identity != r->sum.identity)
        s = snapshot_open(all, r, scope, for_poll);
    return hold_until(s, expiry_of(all, r));
}

void snapshot_release(struct snapshot *s)
{
    CHECK(!s || s->holders > 0);
    if (!s || --s->holders)
        return;
    struct alloc *alloc = s->arena.alloc;
    CHECK(ring_is_alone(&s->subscribers));
    outdate(s);
    map_close(&s->readers);
    arena_close(&s->arena);
    mem_free(alloc, s, sizeof(*s));
}

void snapshots_open(struct snapshots *all, struct node *n, void (*wake)(struct snapshot *s))
{
    *all = (struct snapshots){ .node = n, .hub = watch_open(&n->alloc), .wake = wake };
    ring_init(&all->current, NULL);
    map_open(&all->by_content, &n->alloc);
}

void snapshots_close(struct snapshots *all)
{
    CHECK(ring_is_alone(&all->current));
    map_close(&all->by_content);
    watch_close(all->hub);
}

/* ---- rereading ---- */

static int compare_configs(const void *a, const void *b)
{
    const struct snapshot_config *const *x = a, *const *y = b;
    return span_compare((*x)->name.text, (*y)->name.text);
}

static bool has_references(const struct snapshot_config *c)
{
    return c->n_edges || c->sum.secrets;
}

void snapshot_select(const struct snapshot *s, uint64_t time, struct snapshot_selection *out)
{
    struct alloc *alloc = s->arena.alloc;
    struct snapshot_config *c;
    struct tree_path path;
    *out = (struct snapshot_selection){ 0 };
    if (time == SNAPSHOT_ALL || (time == SNAPSHOT_REFERENCES && (s->keys.root || s->sum.secrets))) {
        tree_path_open(&s->configs, &path);
        while ((c = (struct snapshot_config *)tree_path_next(&path)))
            if (time == SNAPSHOT_ALL || has_references(c))
                VEC_PUSH(&out->configs, alloc, c);
    } else {
        for (const struct ring *r = s->log.prev; (c = r->owner) && c->touched > time; r = r->prev)
            VEC_PUSH(&out->configs, alloc, c);
        if (out->configs.n > 1)
            qsort(out->configs.items, out->configs.n, sizeof(void *), compare_configs);
    }
    for (size_t i = 0; i < out->configs.n; i++)
        VEC_PUSH(&out->names, alloc, out->configs.items[i]->name.text);
}

void snapshot_selection_close(struct snapshot_selection *selection, struct alloc *alloc)
{
    VEC_CLOSE(&selection->configs, alloc);
    VEC_CLOSE(&selection->names, alloc);
}

/* Returns what the read has for the next selected config. *at is the position in the read. */
static const struct read_config *next_read(const struct resolved_view_reader *r, size_t *at,
                                           const struct snapshot_config *c)
{
    static const struct read_config absent;
    bool found = *at < r->configs.n && span_equal(r->configs.items[*at].name, c->name.text);
    return found ? &r->configs.items[(*at)++] : &absent;
}

struct snapshot *snapshot_advance(struct snapshot *s, const struct snapshot_selection *selection,
                                  const struct resolved_view_reader *r)
{
    struct resolved_sum sum = s->sum;
    bool agrees = true; /* with the subscriber that has settled the snapshot */
    resolved_sum_add(&sum, &r->sum, 1);
    for (size_t i = 0, at = 0; i < selection->configs.n; i++) {
        const struct snapshot_config *c = selection->configs.items[i];
        const struct read_config *now = next_read(r, &at, c);
        resolved_sum_add(&sum, &c->sum, -1);
        agrees = agrees && (c->touched > s->settled || c->sum.identity == now->sum.identity);
    }
    struct snapshot *same = snapshot_find(s->all, &s->scope, sum.digest);
    if (same && same->sum.identity == sum.identity)
        return hold_until(same, sooner(s->expires_ms, expiry_of(s->all, r)));
    if (!agrees || push_view_is_too_large(sum.configs, sum.bytes, sum.work))
        return NULL;
    for (size_t i = 0, at = 0; i < selection->configs.n; i++) {
        struct snapshot_config *c = selection->configs.items[i];
        set_config(s, c, r, next_read(r, &at, c));
    }
    settle(s, sum);
    return hold_until(s, expiry_of(s->all, r));
}

bool snapshot_may_have_newer_secret(const struct snapshot *s, int64_t revision)
{
    const struct kv *kv = s->all->node->machine.kv;
    const struct snapshot_name *key;
    struct tree_path path;
    bool may = s->sum.unresolved > 0; /* The references behind one that fails are not known. */
    tree_path_open(&s->keys, &path);
    while (!may && (key = (struct snapshot_name *)tree_path_next(&path))) {
        if (!store_key_has_secret_prefix(key->text))
            continue;
        const struct kv_version *now = kv_get(kv, key->text, 0);
        may = now ? now->mod_revision > revision : kv_get(kv, key->text, revision) != NULL;
    }
    return may;
}

/* ---- touching ---- */

static void touch(struct snapshot *s, struct snapshot_config *c)
{
    unsettle(s);
    c->touched = s->clock;
    ring_move_to_end(&s->log, &c->log);
}

static void touch_in_scope(struct snapshot *s, struct span key)
{
    struct span name;
    if (!push_scope_has_key(&s->scope, key, &name))
        return;
    struct snapshot_config *c = (struct snapshot_config *)tree_find(&s->configs, &name);
    touch(s, c ? c : add_config(s, name));
}

static void touch_dependents(struct snapshot_key *k)
{
    unsettle(k->snapshot);
    for (struct ring *r = k->edges.next; r != &k->edges; r = r->next)
        touch(k->snapshot, r->owner);
}

void snapshot_follow_context(struct snapshot *s)
{
    struct snapshot_selection selection;
    if (s->context == s->all->context)
        return;
    s->context = s->all->context;
    snapshot_select(s, SNAPSHOT_REFERENCES, &selection);
    for (size_t i = 0; i < selection.configs.n; i++)
        touch(s, selection.configs.items[i]);
    snapshot_selection_close(&selection, s->arena.alloc);
}

static bool has_too_many_names(const struct snapshot *s)
{
    return s->n_names > 2 * (size_t)s->sum.configs + ABSENT_NAMES_MAX;
}

/* These records decide where a reference leads and whether its secret can be read. Any project may
 * write them often, so they wake nobody and count from a subscriber's next update. */
static bool is_context(struct span key)
{
    static const enum keys_prefix_id prefixes[] = { KEYS_ENV_OWN,  KEYS_PROJECT, KEYS_NAMESPACE,
                                                    KEYS_DATABASE, KEYS_SEAL,    KEYS_KEYRING };
    bool is = false;
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(*prefixes) && !is; i++)
        is = span_starts(key, keys_prefix(prefixes[i]));
    return is;
}

void snapshots_on_changes(struct snapshots *all, const struct kv_change *changes, size_t count)
{
    struct watch_batch *batches;
    size_t total, n_stale = 0;
    for (size_t i = 0; i < count; i++)
        all->context += is_context(kv_key(changes[i].now));
    watch_match_changes(all->hub, changes, count, &all->node->apply, &batches, &total);
    /* Outdating a snapshot frees its watchers, so that comes last. */
    struct snapshot **stale = ARENA_ARRAY(&all->node->apply, struct snapshot *, total + 1);
    for (const struct watch_batch *b = batches; b < batches + total; b++) {
        if (b->watcher->id == OF_KEY) {
            touch_dependents(b->watcher->owner);
            continue;
        }
        struct snapshot *s = b->watcher->owner;
        if (b->watcher->id == OF_ENVIRONMENTS || b->n > TOUCHED_KEYS_MAX || has_too_many_names(s))
            stale[n_stale++] = s;
        else
            for (size_t i = 0; i < b->n; i++)
                touch_in_scope(s, kv_key(b->changes[i]->now));
    }
    while (n_stale)
        outdate(stale[--n_stale]);
}

static void touch_plan(struct snapshot *s, const struct rollout_plan *plan)
{
    for (size_t i = 0, touched = 0; i < plan->n_changes && snapshot_is_current(s); i++) {
        struct span key = plan->changes[i].key;
        struct tree_node *k = tree_find(&s->keys, &key);
        uint64_t before = s->clock;
        if (k)
            touch_dependents((struct snapshot_key *)k);
        touch_in_scope(s, key);
        touched += s->clock != before;
        if (touched > TOUCHED_KEYS_MAX || has_too_many_names(s))
            outdate(s);
    }
}

void snapshots_on_rollouts(struct snapshots *all, const struct rollout_set *set)
{
    for (struct ring *r = all->current.next, *next; r != &all->current && set->n; r = next) {
        struct snapshot *s = r->owner;
        next = r->next;
        /* Rollouts cannot tell which keys an unresolved reference depends on, and so they wait for
         * its clients. */
        if (s->sum.unresolved)
            unsettle(s);
        for (size_t i = 0; i < set->n; i++)
            touch_plan(s, &set->items[i]->plan);
    }
}

void snapshots_on_permissions_changed(struct snapshots *all)
{
    all->context++;
    for (struct ring *r = all->current.next; r != &all->current; r = r->next)
        unsettle(r->owner);
}

void snapshots_expire(struct snapshots *all, bool every)
{
    for (struct ring *r = all->current.next, *next; r != &all->current; r = next) {
        struct snapshot *s = r->owner;
        next = r->next;
        if (every || (s->expires_ms && s->expires_ms <= loop_now_ms(all->node->loop)))
            outdate(s);
    }
}
