/* Holds the entries that are not in the key-value store: tombstones, users, roles and CRDT parts.
 * Compaction drops deletions from the store, so tombstones are kept here until every region has
 * them. A removed entry stays in its list while an open snapshot may still need to read it.
 *
 * After a region is removed from the federation, tombstones are kept longer. The removed region may
 * still be running, so that the federation is split into two sides. If this region later rejoins
 * the other side, the replication records that our side wrote since the split are discarded. The
 * tombstones are then needed to report our deletions as conflicts and to enforce our
 * revocations. */
#include "core/region/state_int.h"

enum {
    COLLECT_MAX = 20000, /* the most tombstones that one command drops */
    /* How long tombstones are kept in case a removed region returns. The remaining regions also
     * keep trying to reach the removed region for this long. */
    HOLD_MS = 7 * 24 * 3600 * 1000,
    /* After a region is removed, tombstones are kept in case it returns. This is the maximum number
     * kept per replication group. Tombstones that record a revocation of access (revocation.c) are
     * counted separately, with the same limit. */
    HOLD_MAX = 50000,
};

struct extra_name {
    uint8_t space;
    struct span key;
};

static int compare(const void *key, const struct tree_node *node)
{
    const struct extra_name *name = key;
    const struct non_kv_item *x = (const struct non_kv_item *)(const void *)node;
    return name->space != x->space ? name->space - x->space
                                   : span_compare(name->key, span_of(x->bytes, x->key_len));
}

static int compare_parts(const void *key, const struct tree_node *node)
{
    const struct extra_name *name = key;
    const struct non_kv_item *x = (const struct non_kv_item *)(const void *)node;
    int order = span_compare(crdt_get_key_from_part_name(name->key),
                             crdt_get_key_from_part_name(span_of(x->bytes, x->key_len)));
    return order ? order : compare(key, node);
}

static struct tree *tree_of(struct region_state *s, const struct non_kv_item *x)
{
    return x->space == REGION_PART && x->value_len ? &s->parts : &s->extras;
}

void non_kv_items_init(struct region_state *s)
{
    static const struct tree_type type = { compare, NULL }, parts = { compare_parts, NULL };
    s->parts.type = &parts;
    s->extras.type = &type;
}

static void unlink_extra(struct region_state *s, struct non_kv_item *x)
{
    struct group *g = &s->groups[x->list];
    CHECK((x->prev ? x->prev->next : g->first) == x);
    CHECK((x->next ? x->next->prev : g->last) == x);
    *(x->prev ? &x->prev->next : &g->first) = x->next;
    *(x->next ? &x->next->prev : &g->last) = x->prev;
}

static void free_extra(struct region_state *s, struct non_kv_item *x)
{
    unlink_extra(s, x);
    mem_free(s->alloc, x, sizeof(*x) + x->key_len + x->author_len + x->value_len);
}

void non_kv_items_free(struct region_state *s)
{
    for (size_t i = 0; i <= REGION_GROUPS_MAX; i++)
        while (s->groups[i].first)
            free_extra(s, s->groups[i].first);
    VEC_CLOSE(&s->ended, s->alloc);
}

void non_kv_items_free_removed(struct region_state *s)
{
    if (s->pins.n)
        return;
    for (size_t i = 0; i < s->ended.n; i++)
        free_extra(s, s->ended.items[i]);
    VEC_CLOSE(&s->ended, s->alloc);
}

struct non_kv_item *non_kv_item_find(const struct region_state *s, uint8_t space, struct span key)
{
    struct extra_name name = { space, key };
    void *x = space == REGION_PART ? tree_find(&s->parts, &name) : NULL;
    return x ? x : (void *)tree_find(&s->extras, &name);
}

static void visit_subtree(const struct region_state *s, struct tree_node *node,
                          const struct extra_name *prefix, non_kv_visit *visit, void *context)
{
    if (!node)
        return;
    struct non_kv_item *x = (struct non_kv_item *)(void *)node;
    bool matches =
        x->space == prefix->space && span_starts(span_of(x->bytes, x->key_len), prefix->key);
    int order = matches ? 0 : compare(prefix, node);
    if (order <= 0)
        visit_subtree(s, node->child[0], prefix, visit, context);
    if (matches)
        visit(context, s->alloc, x);
    if (order >= 0)
        visit_subtree(s, node->child[1], prefix, visit, context);
}

void non_kv_items_visit(const struct region_state *s, uint8_t space, struct span prefix,
                        non_kv_visit *visit, void *context)
{
    visit_subtree(s, s->extras.root, &(struct extra_name){ space, prefix }, visit, context);
}

/* Removes the entry. Its bytes stay valid until the next command. */
void non_kv_item_remove(struct region_state *s, struct non_kv_item *item)
{
    if (!item)
        return;
    CHECK(!item->until);
    CHECK(item->value_len || s->tombstones > 0);
    CHECK(!item->held || s->held > 0);
    tree_remove(tree_of(s, item),
                &(struct extra_name){ item->space, span_of(item->bytes, item->key_len) });
    s->tombstones -= !item->value_len;
    s->held -= item->held;
    item->until = ++s->tick;
    VEC_PUSH(&s->ended, s->alloc, item);
}

/* Copies the key, author, value and time of `e` into `x`, along with the replication timestamp
 * `stamp`. Then appends `x` to its list, which is ordered oldest first. */
static void append(struct region_state *s, struct non_kv_item *x, const struct region_entry *e,
                   struct kv_stamp stamp)
{
    const struct span parts[] = { e->key, e->author, e->value };
    struct group *g = &s->groups[x->list];
    x->stamp = stamp;
    x->since = ++s->tick;
    x->time_ms = e->time_ms;
    for (size_t i = 0, at = 0; i < 3; at += parts[i++].len)
        if (parts[i].len)
            memcpy(x->bytes + at, parts[i].data, parts[i].len);
    x->prev = g->last;
    x->next = NULL;
    *(g->last ? &g->last->next : &g->first) = x;
    g->last = x;
}

bool non_kv_item_try_overwrite_in_place(struct region_state *s, struct non_kv_item *item,
                                        const struct region_entry *e, struct kv_stamp stamp)
{
    if (!item || item->until || item->held || s->pins.n || item->key_len != e->key.len ||
        item->author_len != e->author.len || item->value_len != e->value.len)
        return false;
    unlink_extra(s, item);
    append(s, item, e, stamp);
    return true;
}

void non_kv_item_add(struct region_state *s, uint32_t group, const struct region_entry *e,
                     struct kv_stamp stamp)
{
    non_kv_item_remove(s, non_kv_item_find(s, e->space, e->key));
    struct non_kv_item *x =
        mem_alloc(s->alloc, sizeof(*x) + e->key.len + e->author.len + e->value.len);
    *x = (struct non_kv_item){ .key_len = (uint32_t)e->key.len,
                               .author_len = (uint32_t)e->author.len,
                               .value_len = (uint32_t)e->value.len,
                               .space = e->space,
                               .list = entry_is_user_or_role(e) ? AUTH_LIST : (uint8_t)group };
    append(s, x, e, stamp);
    tree_insert(tree_of(s, x), &(struct extra_name){ e->space, e->key }, &x->node);
    s->tombstones += !x->value_len;
}

/* ---- dropping tombstones ---- */

bool region_table_has_expelled_region(const struct region_table *t)
{
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if ((e->why == REGION_END_REMOVED || e->why == REGION_END_EXPELLED) &&
            region_find_index_by_name(t, e->name) < 0)
            return true;
    return false;
}

static void count_as_held(struct region_state *s, struct non_kv_item *x)
{
    CHECK(!x->value_len && !x->until);
    s->held += !x->held;
    x->held = true;
}

void region_count_kept_tombstone(struct region_state *s, struct non_kv_item *item)
{
    struct region_entry e = region_entry_from_non_kv_item(s, item);
    const struct group *g = &s->groups[item->list == AUTH_LIST ? AUTH_GROUP : item->list];
    if (!item->value_len && !e.fate && entry_is_in_vector(&e, &g->stable))
        count_as_held(s, item);
}

static void note_forgotten(struct region_state *s, uint32_t group, const struct region_entry *e)
{
    struct writer_state *row = region_find_writer_replication_state(s, group, e->origin);
    if (s->features.disk_rollback && row && e->number > row->forgotten)
        row->forgotten = e->number;
}

struct collection {
    uint32_t group;
    bool holds;
    int64_t now_ms;
    size_t budget;
};

/* Drops the tombstones in `list` that all regions have received.
 *
 * If c->holds is set, a removed region may still rejoin, so the newest tombstones are kept for it.
 * The scan then runs from newest to oldest. It keeps up to HOLD_MAX revocation markers and up to
 * HOLD_MAX ordinary tombstones. The two limits are separate, so that ordinary deletions cannot
 * displace the markers. */
static void collect_tombstones(struct region_state *s, const struct group *list,
                               struct collection *c)
{
    size_t markers = 0, others = 0;
    for (struct non_kv_item *x = c->holds ? list->last : list->first; x && c->budget;
         x = c->holds ? x->prev : x->next) {
        bool hidden = x->space & SPACE_HIDDEN;
        if (x->until || (x->value_len && !hidden))
            continue;
        struct region_entry e = region_entry_from_non_kv_item(s, x);
        if (hidden && region_entry_is_unacked_local_write(s, c->group, &e))
            continue;
        if (!hidden) {
            if (e.fate || !entry_is_in_vector(&e, &s->groups[c->group].stable))
                continue;
            size_t *n = entry_is_marker(&e) ? &markers : &others;
            if (c->holds && c->now_ms - region_hlc_ms(e.hlc) < HOLD_MS && ++*n <= HOLD_MAX) {
                count_as_held(s, x);
                continue;
            }
            note_forgotten(s, c->group, &e);
        }
        non_kv_item_remove(s, x);
        c->budget--;
    }
}

void region_purge_tombstones(struct region_state *s, uint32_t group, int64_t now_ms)
{
    struct collection c = { group,
                            s->features.disk_rollback &&
                                region_table_has_expelled_region(state_table(s)),
                            now_ms, COLLECT_MAX };
    collect_tombstones(s, &s->groups[group], &c);
    if (group == AUTH_GROUP)
        collect_tombstones(s, &s->groups[AUTH_LIST], &c);
    s->groups[group].unswept = c.budget == 0;
}
