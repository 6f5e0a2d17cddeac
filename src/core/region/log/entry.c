/* Reads, orders, encodes and stores the entries that regions replicate. An entry is the current
 * value or tombstone of a key, user or role. It also has the timestamp, writing region and sequence
 * number of the replication record that wrote it. */
#include "core/region/typed/typed.h"

void region_entry_encode(const struct region_entry *e, struct buf *out)
{
    buf_u8(out, e->space);
    buf_u8(out, e->there);
    buf_u8(out, e->past);
    buf_sized(out, e->key);
    buf_u64(out, e->hlc);
    buf_u64(out, e->origin);
    buf_varint(out, e->number);
    buf_varint(out, (uint64_t)e->time_ms);
    buf_sized(out, e->author);
    if (e->there != THERE_VALUE)
        return;
    buf_u8(out, e->type);
    buf_whole(out, e->count);
    buf_whole(out, e->version);
    buf_sized(out, e->value);
}

void region_entry_decode(struct decoder *in, struct region_entry *out)
{
    *out = (struct region_entry){ .space = decoder_read_bounded_u8(in, REGION_SPACES - 1) };
    out->there = decoder_read_bounded_u8(in, THERE_DELETED);
    out->past = decoder_read_bounded_u8(in, 1);
    out->key = decoder_read_length_prefixed(in, INT32_MAX);
    out->hlc = decoder_read_u64(in);
    out->origin = decoder_read_u64(in);
    out->number = decoder_read_varint(in);
    out->time_ms = (int64_t)decoder_read_varint(in);
    out->author = decoder_read_length_prefixed(in, INT32_MAX);
    in->bad = in->bad || !out->key.len || out->number >> NUMBER_BITS;
    if (out->there != THERE_VALUE)
        return;
    out->type = decoder_read_bounded_u8(in, KV_TYPE_COUNT - 1);
    out->count = (int64_t)decoder_read_varint(in);
    out->version = (int64_t)decoder_read_varint(in);
    out->value = decoder_read_length_prefixed(in, INT32_MAX);
    in->bad =
        in->bad || out->version < 1 || out->count < out->version || out->count > INT64_MAX / 4;
}

/* ---- reading ---- */

static void read_stamp(const struct region_state *s, struct kv_stamp stamp, struct region_entry *e)
{
    size_t index = stamp.dot % ROWS_MAX;
    if (index >= s->rows.n)
        return;
    const struct writer_state *row = &s->rows.items[index];
    e->hlc = stamp.hlc;
    e->origin = row->origin;
    e->number = stamp.dot >> ROW_BITS;
    e->fate = e->number > row->cut ? row->fate : FATE_VALID;
    if (e->fate == FATE_REISSUE && entry_is_in_vector(e, &row->seen))
        e->fate = FATE_REVIEW;
    if (!e->fate && region_entry_has_old_rule(s, row->group, e))
        e->fate = FATE_UNSTAMPED;
}

struct kv_stamp region_entry_pack_stamp(struct region_state *s, uint32_t group,
                                        const struct region_entry *e)
{
    return (struct kv_stamp){ e->hlc,
                              e->number << ROW_BITS | region_ensure_writer(s, group, e->origin) };
}

struct region_entry region_entry_from_kv_version(const struct region_state *s,
                                                 const struct kv_version *v)
{
    struct kv_stamp stamp = { 0 };
    struct region_entry e = { .key = kv_key(v),
                              .there = v->tombstone ? THERE_DELETED : THERE_VALUE,
                              .fate = FATE_UNSTAMPED,
                              .time_ms = kv_updated_ms(v),
                              .author = kv_author(s->kv, v),
                              .type = v->type,
                              .count = kv_get_cumulative_version_number(v),
                              .version = kv_version(v),
                              .value = kv_value(v) };
    if (kv_stamp_of(v, &stamp))
        read_stamp(s, stamp, &e);
    return e;
}

struct region_entry region_entry_from_non_kv_item(const struct region_state *s,
                                                  const struct non_kv_item *item)
{
    struct region_entry e = { .key = span_of(item->bytes, item->key_len),
                              .space = item->space,
                              .there = item->value_len ? THERE_VALUE : THERE_DELETED,
                              .time_ms = item->time_ms,
                              .author = span_of(item->bytes + item->key_len, item->author_len),
                              .count = 1,
                              .version = 1,
                              .value = span_of(item->bytes + item->key_len + item->author_len,
                                               item->value_len) };
    read_stamp(s, item->stamp, &e);
    return e;
}

struct region_entry region_find_replicated_entry_by_key(const struct region_state *s, uint8_t space,
                                                        struct span key)
{
    const struct kv_version *v = space == REGION_KEY ? kv_get(s->kv, key, 0) : NULL;
    if (v)
        return region_entry_from_kv_version(s, v);
    const struct non_kv_item *x = non_kv_item_find(s, space, key);
    return x ? region_entry_from_non_kv_item(s, x)
             : (struct region_entry){ .key = key, .space = space };
}

struct region_key_metadata region_get_key_replication_metadata(const struct region_state *s,
                                                               struct span key)
{
    struct region_entry e =
        s ? region_find_replicated_entry_by_key(s, REGION_KEY, key) : (struct region_entry){ 0 };
    return (struct region_key_metadata){ e.hlc, e.origin, e.number, e.there == THERE_DELETED,
                                         e.there == THERE_VALUE ? kv_get(s->kv, key, 0) : NULL };
}

uint64_t region_get_writer_of_version(const struct region_state *s, const struct kv_version *v)
{
    if (!v->tombstone)
        return region_entry_from_kv_version(s, v).origin;
    struct region_key_metadata latest = region_get_key_replication_metadata(s, kv_key(v));
    return latest.tombstone ? latest.origin : 0;
}

/* ---- ordering ---- */

uint32_t region_entry_replication_group_id(const struct region_state *s,
                                           const struct region_entry *e)
{
    if (e->space == REGION_PART) {
        const struct region_prefix_rule *rule =
            region_find_prefix_rule_for_key(s->table, crdt_get_key_from_part_name(e->key));
        return rule && rule->type ? rule->group : 0;
    }
    return e->space == REGION_KEY ? region_get_replication_group_of_key(s->table, e->key)
                                  : AUTH_GROUP;
}

uint64_t region_count_home_moves_as_of_entry(const struct region_state *s,
                                             const struct region_entry *e)
{
    if (e->space == REGION_PART)
        return 0;
    return regions_count_home_moves(s->table, e->space == REGION_KEY ? e->key : REGION_OWN_RULE,
                                    e->origin, e->number);
}

int region_entry_compare_write_order(const struct region_state *s, const struct region_entry *a,
                                     const struct region_entry *b)
{
    const uint64_t x[] = { region_count_home_moves_as_of_entry(s, a), a->hlc, a->origin,
                           a->number };
    const uint64_t y[] = { region_count_home_moves_as_of_entry(s, b), b->hlc, b->origin,
                           b->number };
    /* Writes are normally ordered first by element 0: how often the home region had moved when the
     * write was made. For revocation markers, skip that element, so that the later timestamp wins.
     * A removed region resends its markers after it has stopped being the home. If the count of
     * moves decided, such a resent marker could lose to an older one. */
    for (size_t i = s->features.rejoin_after_failover && entry_is_marker(a) ? 1 : 0; i < 4; i++)
        if (x[i] != y[i])
            return x[i] < y[i] ? -1 : 1;
    return 0;
}

/* ---- writing ---- */

/* Imports every user that has this role into the auth state again. This is needed because
 * replication can deliver a user before the user's roles. */
static void reimport_users_of_role(struct region_state *s, struct span role)
{
    for (const struct non_kv_item *x = s->groups[AUTH_LIST].first; x; x = x->next) {
        struct region_entry user = region_entry_from_non_kv_item(s, x);
        if (!x->until && x->space == REGION_USER &&
            memmem(user.value.data, user.value.len, role.data, role.len))
            auth_user_import(s->auth, user.key, user.value);
    }
}

static void store_auth(struct region_state *s, const struct region_entry *e)
{
    if (e->space == REGION_ROLE && auth_role_import(s->auth, e->key, e->value))
        reimport_users_of_role(s, e->key);
    if (e->space == REGION_USER && auth_user_import(s->auth, e->key, e->value))
        VEC_PUSH(&s->logged_out, s->alloc, arena_copy(&s->out, e->key));
}

static void store_key(struct region_state *s, uint32_t group, const struct region_entry *e)
{
    struct kv_delete_result gone;
    region_begin_store_txn_if_needed(s, e->time_ms, e->author);
    if (e->there == THERE_VALUE) {
        struct kv_stamp stamp = region_entry_pack_stamp(s, group, e);
        struct kv_put put = { .key = e->key, .value = e->value, .type = e->type };
        kv_put_copy(s->kv, &put, e->count, e->version, &stamp);
        return;
    }
    enum err err = kv_delete(s->kv, &(struct kv_delete){ .key = e->key }, &s->out, &gone);
    CHECK(err == ERR_OK);
}

static void store_part(struct region_state *s, const struct region_entry *e)
{
    region_begin_store_txn_if_needed(s, e->time_ms, e->author);
    crdt_flush_on_key_change(s, crdt_get_key_from_part_name(e->key));
}

/* True if storing `e` would erase a revocation marker that is waiting to be replicated again. A
 * marker waits for that after the record that carried it was discarded. `e` would erase it in two
 * cases:
 * - `e` is empty, because the other regions lack the marker.
 * - `e` is an older version of the marker, because we revoked the same access twice. */
static bool would_lose_revocation(const struct region_state *s, const struct region_entry *e)
{
    if (!entry_is_marker(e) || !revocation_awaits_resend(s, e->key))
        return false;
    return !e->there || (s->features.rejoin_after_failover &&
                         e->hlc < region_find_replicated_entry_by_key(s, REGION_KEY, e->key).hlc);
}

void region_store_replicated_entry(struct region_state *s, uint32_t group,
                                   const struct region_entry *e)
{
    if (would_lose_revocation(s, e))
        return;
    if (e->space == REGION_KEY)
        store_key(s, group, e);
    else if (e->space == REGION_PART)
        store_part(s, e);
    else
        store_auth(s, e);
    if (e->there == THERE_NOTHING || (e->there == THERE_VALUE && e->space == REGION_KEY))
        non_kv_item_remove(s, non_kv_item_find(s, e->space, e->key));
    else
        non_kv_item_add(s, group, e, region_entry_pack_stamp(s, group, e));
    if (e->there == THERE_DELETED && entry_is_in_vector(e, &s->groups[group].stable))
        s->groups[group].unswept = true;
}
