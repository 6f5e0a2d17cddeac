/* Counts Vault tokens by owner (see token_counts.h). */
#include "node/vault/token_counts.h"
#include "base/hash.h"

void token_counts_open(struct token_counts *c, struct alloc *alloc, uint64_t seed)
{
    *c = (struct token_counts){ .seed = seed };
    map_open(&c->by_owner, alloc);
    buf_open(&c->next, alloc);
}

void token_counts_close(struct token_counts *c)
{
    map_close(&c->by_owner);
    buf_close(&c->next);
}

void token_counts_reset(struct token_counts *c)
{
    struct alloc *alloc = c->by_owner.alloc;
    token_counts_close(c);
    token_counts_open(c, alloc, c->seed);
}

static uint64_t owner_of(const struct token_counts *c, const struct bearer_token *t)
{
    if (t->user.len)
        return hash_bytes(t->user, c->seed);
    return hash_bytes(t->alias, hash_bytes(t->mount, ~c->seed));
}

static int64_t count_of(const struct token_counts *c, uint64_t owner)
{
    return (int64_t)(uintptr_t)map_get(&c->by_owner, owner);
}

static void add(struct token_counts *c, const struct kv_version *v, int64_t amount)
{
    struct bearer_token t;
    if (!v || v->tombstone || bearer_token_read(kv_value(v), &t) != ERR_OK)
        return;
    uint64_t owner = owner_of(c, &t);
    int64_t count = count_of(c, owner) + amount;
    if (count > 0)
        map_set(&c->by_owner, owner, (void *)(uintptr_t)count); /* NOLINT(performance-no-int-*) */
    else
        map_remove(&c->by_owner, owner);
}

void token_counts_ensure_per_owner(struct token_counts *c, const struct kv *kv, int64_t capacity,
                                   struct arena *scratch)
{
    struct span prefix = SPAN(BEARER_TOKENS);
    if (c->state != TOKEN_COUNTS_IDLE ||
        (int64_t)kv_count(kv, prefix, kv_prefix_end(prefix, scratch)) < capacity / 4)
        return;
    c->state = TOKEN_COUNTS_PARTIAL;
    buf_span(&c->next, prefix);
}

bool token_counts_rebuild_step(struct token_counts *c, const struct kv *kv, size_t page,
                               struct arena *scratch)
{
    struct kv_page found;
    if (c->state != TOKEN_COUNTS_PARTIAL ||
        kv_page(kv, buf_all(&c->next), kv_prefix_end(SPAN(BEARER_TOKENS), scratch), kv_revision(kv),
                page, scratch, &found) != ERR_OK)
        return false;
    for (size_t i = 0; i < found.n; i++)
        add(c, found.items[i], 1);
    buf_reset(&c->next);
    if (found.over)
        c->state = TOKEN_COUNTS_COMPLETE;
    else
        buf_span(&c->next, found.next);
    return !found.over;
}

void token_counts_apply_changes(struct token_counts *c, const struct kv_change *changes,
                                size_t count)
{
    for (size_t i = 0; c->state != TOKEN_COUNTS_IDLE && i < count; i++) {
        struct span key = kv_key(changes[i].now);
        if (!span_starts(key, SPAN(BEARER_TOKENS)) ||
            (c->state == TOKEN_COUNTS_PARTIAL && span_compare(key, buf_all(&c->next)) >= 0))
            continue;
        add(c, changes[i].prev, -1);
        add(c, changes[i].now, 1);
    }
}

bool token_owner_is_under_quota(const struct token_counts *c, const struct bearer_token *t,
                                int64_t places)
{
    return count_of(c, owner_of(c, t)) < places;
}
