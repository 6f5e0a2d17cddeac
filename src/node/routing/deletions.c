/* Protects against mass deletion. If a user's deletions within one minute exceed both 1,000 keys
 * and a tenth of a replication group's keys, the user must confirm the number of keys. Each member
 * counts only the requests that it receives.
 *
 * Earlier deletions of plain keys count only as far as their prefixes have shrunk, so a queue is
 * not limited. The sizes come from the store and not from requests, because a queue's producers are
 * often other users on other members, and its consumers often try to delete the same key.
 *
 * AppRole secret IDs and OIDC sessions count only if they are deleted as raw keys.
 *
 * The secret IDs of an AppRole that is too large for one replicated write are first destroyed in
 * steps, and stay destroyed if the request then fails. A mount with more than 10,000 secrets cannot
 * be disabled until enough of them are deleted. */
#include "base/hash.h"
#include "core/keys/keys.h"
#include "node/routing/routing_int.h"

enum {
    DELETIONS_DIVISOR = 10,
    WINDOW_S = 60,
    /* The most (user, replication group) pairs whose deletions are tracked. At the limit, the pair
     * that has been idle longest is evicted. */
    DELETERS_MAX = 64,
};

struct deleter {
    uint64_t who;
    int64_t second;
    uint32_t counts[WINDOW_S];
};

/* The fewest keys that a prefix had in the previous window, and so far in the current one. Keys
 * above `least_before` are new, and deleting them does not shrink the prefix. */
struct prefix_size {
    int64_t least_before, least;
    /* Deletions admitted while the store was at `revision`. Parallel requests must see them. */
    int64_t pending, revision;
    uint32_t samples;
    bool started;
};

/* Finds or creates the deletion counters for `who`, a hash of the user and the replication group.
 * Clears the counts that are too old for the counting window. */
static struct deleter *deleter_of(struct node *n, uint64_t who)
{
    struct federation *f = n->state.federation;
    int64_t now = loop_now_ms(n->loop) / 1000;
    if (!f->deleters)
        f->deleters = mem_zero(&n->alloc, DELETERS_MAX * sizeof(*f->deleters));
    struct deleter *d = f->deleters;
    for (size_t i = 1; i < DELETERS_MAX && d->who != who; i++)
        if (f->deleters[i].who == who || f->deleters[i].second < d->second)
            d = &f->deleters[i];
    if (d->who != who || now - d->second >= WINDOW_S)
        *d = (struct deleter){ .who = who, .second = now };
    while (d->second < now)
        d->counts[++d->second % WINDOW_S] = 0;
    return d;
}

static int64_t count_below(struct node *n, struct span prefix)
{
    return kv_count(n->machine.kv, prefix, kv_prefix_end(prefix, &n->turn));
}

static int64_t group_size(struct node *n, uint32_t group)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    bool ours = region_get_key_placement(n->machine.regions, HOME_KEY).group == group;
    int64_t keys = 0;
    for (size_t i = 0; i < t->n_rules; i++)
        keys += t->rules[i].group == group ? count_below(n, t->rules[i].prefix) : 0;
    for (int i = 0; ours && i < KEYS_COUNT; i++)
        keys -= keys_rows[i].region == KEYS_REGION_LOCAL ? count_below(n, keys_rows[i].prefix) : 0;
    return keys;
}

/* Returns the size record of a rule of the current region table. The record starts once this region
 * can write the prefix, because the keys that arrive before then are not new. */
static struct prefix_size *size_of(struct node *n, const struct region_table *t, size_t rule)
{
    struct federation *f = n->state.federation;
    if (f->sizes_epoch != t->epoch)
        f->sizes.n = 0;
    f->sizes_epoch = t->epoch;
    while (f->sizes.n <= rule)
        VEC_PUSH(&f->sizes, &n->alloc, (struct prefix_size){ 0 });
    struct prefix_size *s = &f->sizes.items[rule];
    struct span prefix = t->rules[rule].prefix;
    bool writable = cluster_can_serve_reads(n) &&
                    region_get_key_placement(n->machine.regions, prefix).may == REGION_WRITABLE;
    if (!writable || !s->started) {
        int64_t keys = count_below(n, prefix);
        *s = (struct prefix_size){ .least_before = keys, .least = keys, .started = writable };
    }
    if (s->revision != kv_revision(n->machine.kv))
        s->pending = 0;
    s->revision = kv_revision(n->machine.kv);
    return s;
}

void mass_delete_sample_prefix_sizes(struct node *n)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    for (size_t i = 0; t && i < t->n_rules; i++) {
        struct prefix_size *s = size_of(n, t, i);
        int64_t keys = count_below(n, t->rules[i].prefix);
        s->least = keys < s->least ? keys : s->least;
        if (++s->samples % WINDOW_S == 0) {
            s->least_before = s->least;
            s->least = keys;
        }
    }
}

/* Returns how many of a user's `recent` deletions count against the write. Under "confman/" all of
 * them do, because the server creates keys of its own there. */
static int64_t net_of_creations(struct node *n, const struct region_verdict *v, int64_t recent)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    int64_t shrunk = 0;
    if (!v->key.len || keys_is_reserved(v->key))
        return recent;
    for (size_t i = 0; i < t->n_rules; i++) {
        if (t->rules[i].group != v->group || span_is(t->rules[i].prefix, "confman/"))
            continue;
        const struct prefix_size *s = size_of(n, t, i);
        int64_t lost = s->least_before + s->pending - count_below(n, t->rules[i].prefix);
        shrunk += lost > 0 ? lost : 0;
    }
    return shrunk < recent ? shrunk : recent;
}

static struct prefix_size *size_of_key(struct node *n, struct span key)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    const struct region_prefix_rule *rule =
        t ? region_get_prefix_rule(t, region_get_key_placement(n->machine.regions, key).rule)
          : NULL;
    return rule ? size_of(n, t, (size_t)(rule - t->rules)) : NULL;
}

int64_t mass_delete_get_confirmed_key_count(const struct call *call)
{
    if (call->rest && call->rest->confirm_deletions)
        return call->rest->confirm_deletions;
    return call->regional ? call->regional->confirm_deletions : 0;
}

bool mass_delete_enforce_limit_for_call(struct routing_call_state *routing, struct span user,
                                        const struct region_verdict *verdict)
{
    struct node *n = routing->call->node;
    int64_t count = (int64_t)verdict->deletions, recent = 0;
    uint64_t key = hash_bytes(verdict->key, 0);
    /* Every write starts the record. If it waited for the next sample, the keys that a new home
     * creates until then would count as old ones. */
    (void)size_of_key(n, verdict->key);
    /* If this write is a retry after a conflict, do not count its deletions again. The first
     * attempt was counted, but deleted nothing. */
    int64_t counted = key == routing->counted_key ? routing->counted_deletions : 0;
    if (count <= mass_delete_get_confirmed_key_count(routing->call) || count <= counted)
        return true;
    struct deleter *d = deleter_of(n, hash_bytes(user, verdict->group));
    for (int i = 0; i < WINDOW_S; i++)
        recent += d->counts[i];
    recent = recent > counted ? recent - counted : 0;
    recent = net_of_creations(n, verdict, recent);
    if (recent + count <= REGION_DELETIONS_FREE ||
        recent + count <= (group_size(n, verdict->group) + recent) / DELETIONS_DIVISOR) {
        if (verdict->err == ERR_OK && !routing->call->waiter.dry_run) {
            d->counts[d->second % WINDOW_S] += (uint32_t)(count - counted);
            struct prefix_size *size = size_of_key(n, verdict->key);
            if (size)
                size->pending += count - counted;
            routing->counted_deletions = count;
            routing->counted_key = key;
        }
        return true;
    }
    n->metrics.region_deletions_refused++;
    routing_reject_call(
        routing->call, ERR_REGION_DELETIONS,
        "%lld now and %lld in the last minute; repeat it with confirm_deletions=%lld",
        (long long)count, (long long)recent, (long long)count);
    return false;
}

void mass_delete_free_per_caller_counters(struct node *n)
{
    struct federation *f = n->state.federation;
    VEC_CLOSE(&f->sizes, &n->alloc);
    if (f->deleters)
        mem_free(&n->alloc, f->deleters, DELETERS_MAX * sizeof(*f->deleters));
}
