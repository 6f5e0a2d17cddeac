/* Ensures that a revocation of access is not lost to a concurrent write, which can happen if two
 * regions both act as the home of the same entry.
 *
 * A conflict is resolved for the whole entry, so the revocations in a losing write would be lost.
 * Therefore each revoked grant (grant.h) is also replicated separately, as a marker. A marker has
 * the form of a tombstone, for a key that is never written. Markers are sent in replication records
 * and by anti-entropy. Like other tombstones, they are dropped once no concurrent write can arrive.
 *
 * An entry may still contain a revoked grant because its writer had not seen the marker. The home
 * region then rewrites the entry without the grant. That is an ordinary write, so regions converge
 * whatever the order in which writes arrive.
 *
 * If a Vault mount or AppRole is deleted, its marker makes the home region delete the keys below it
 * too (parent.h). A marker may also hold an edit that made a Vault record stricter (restriction.h),
 * which the home region applies. Stops of flags, rollouts and drafts use markers too (stop.c).
 *
 * If both homes changed a password, the new home's applies. A service account key that either home
 * rotated loses its grace period. The overwritten value becomes a conflict with the reason
 * "revoked"; a secret gets one only if its mount was disabled. Other regions can accept the revoked
 * access for one more round trip. */
#include "base/format.h"
#include "core/mount/mount.h"
#include "core/policy/policy.h"
#include "core/region/access/grant.h"
#include "core/region/access/marker.h"
#include "core/region/access/mount_marker.h"
#include "core/region/access/parent.h"
#include "core/region/access/restriction.h"
#include "core/region/typed/typed.h"

/* Size limit for the revocation markers in one record. The first marker is always included. */
enum { MARKER_BYTES_MAX = 256 << 10 };

/* A flag in the field `space` of a revocation marker (struct marker). With this flag, the marker
 * has the opposite meaning: it records that revoked access was deliberately granted again. */
enum { REGRANTED = 0x80 };

bool region_is_revocation_marker(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_REVOCATION));
}

bool revocation_entry_is_regrant_marker(const struct region_entry *e)
{
    size_t space_at = keys_prefix(KEYS_REVOCATION).len;
    return entry_is_marker(e) && e->key.len > space_at && (e->key.data[space_at] & REGRANTED);
}

static bool is_secret(const struct region_entry *e)
{
    return e->space == REGION_KEY && keys_find_reserved_prefix(e->key) == KEYS_SECRET;
}

static bool is_tracked(const struct region_state *s, uint8_t space, struct span key)
{
    return region_key_can_hold_access_grants(space, key) ||
           (space == REGION_KEY && acl_key_can_have_restrictions(s, key));
}

bool marker_read(const struct non_kv_item *x, struct marker *out)
{
    struct decoder in = { .rest = span_from(span_of(x->bytes, x->key_len),
                                            keys_prefix(KEYS_REVOCATION).len) };
    out->space = decoder_read_bounded_u8(&in, REGION_ROLE);
    out->key = decoder_read_length_prefixed(&in, INT32_MAX);
    out->grant = decoder_read_u64(&in);
    decoder_read_u64(&in);
    out->replacement = in.rest;
    return !in.bad;
}

static bool is_restriction(const struct region_state *s, const struct marker *m)
{
    struct region_entry e = { .space = m->space, .key = m->key };
    return s->features.vault_conflicts && revocation_marker_tightens(s, &e, m->replacement);
}

static void write_marker_prefix(uint8_t space, struct span key, struct buf *out)
{
    buf_span(out, keys_prefix(KEYS_REVOCATION));
    buf_u8(out, space);
    buf_sized(out, key);
}

static void collect_item(void *context, struct alloc *alloc, struct non_kv_item *x)
{
    struct items *items = context;
    VEC_PUSH(&items->list, alloc, x);
}

/* Appends to `out` the markers that record which access was revoked from one user, role or key. If
 * `grant` is not NULL, it selects a single item of access, such as membership in one role. */
void marker_find(const struct region_state *s, uint8_t space, struct span key,
                 const uint64_t *grant, struct items *out)
{
    struct buf prefix;
    buf_open(&prefix, s->alloc);
    write_marker_prefix(space, key, &prefix);
    if (grant)
        buf_u64(&prefix, *grant);
    non_kv_items_visit(s, REGION_KEY, buf_all(&prefix), collect_item, out);
    buf_close(&prefix);
}

static void find_markers_for(const struct region_state *s, const struct region_entry *e,
                             struct items *out)
{
    struct arena arena;
    marker_find(s, e->space, e->key, NULL, out);
    if (e->space == REGION_USER)
        marker_find(s, REGION_USER, SPAN_NONE, NULL, out);
    arena_open_small(&arena, s->alloc);
    struct span mount = mount_build_acl_restriction_key(s, e, &arena);
    if (mount.len)
        marker_find(s, REGION_KEY, mount, NULL, out);
    arena_close(&arena);
}

bool region_deletion_wins(const struct region_state *s, const struct region_entry *e)
{
    struct items found = { 0 };
    if (is_tracked(s, e->space, e->key))
        marker_find(s, e->space, e->key, &(uint64_t){ GRANT_EXISTS }, &found);
    bool deletes = false;
    for (size_t i = 0; i < found.list.n; i++)
        deletes =
            deletes || region_entry_from_non_kv_item(s, found.list.items[i]).origin == e->origin;
    VEC_CLOSE(&found.list, s->alloc);
    return deletes;
}

struct span revocation_marker_get_deleted_user_name(const struct region_state *s,
                                                    const struct region_entry *e)
{
    const struct non_kv_item *x =
        entry_is_marker(e) ? non_kv_item_find(s, REGION_KEY, e->key) : NULL;
    struct marker m;
    bool deletes = x && marker_read(x, &m) && m.space == REGION_USER && m.grant == GRANT_EXISTS;
    return deletes ? m.key : SPAN_NONE;
}

/* ---- writing markers ---- */

static struct span marker_name(struct region_state *s, const struct marker *m, uint64_t origin)
{
    struct buf name;
    buf_open(&name, s->alloc);
    write_marker_prefix(m->space, m->key, &name);
    buf_u64(&name, m->grant);
    buf_u64(&name, origin);
    buf_span(&name, m->replacement);
    return arena_take(&s->out, &name);
}

void marker_add(struct region_state *s, const struct marker *m)
{
    struct span name = marker_name(s, m, s->table->origin);
    VEC_PUSH(&s->markers, s->alloc, name);
}

struct change {
    struct region_state *state;
    const struct region_entry *entry;
};

/* Call when a write gives the grant `id` to the entry `e`, for example a role to a user. If the
 * grant was revoked earlier, this deletes its revocation markers and adds a REGRANTED marker.
 * Otherwise, if this region were later expelled from the federation, the old markers would be
 * resent and would revoke the new grant.
 *
 * Two kinds of revocation marker are not deleted:
 * - The marker of a deleted role, because it still applies to other users.
 * - The marker for the deletion of `e` itself, so that a recreated `e` cannot get its old password
 *   or keys back. */
void marker_note_grant(struct region_state *s, const struct region_entry *e, uint64_t id)
{
    struct items found = { 0 };
    marker_find(s, e->space, e->key, &id, &found);
    for (size_t i = 0; id != GRANT_EXISTS && i < found.list.n; i++)
        non_kv_item_remove(s, found.list.items[i]);
    if (e->space == REGION_USER)
        marker_find(s, REGION_USER, SPAN_NONE, &id, &found);
    if (found.list.n)
        marker_add(s, &(struct marker){ e->space | REGRANTED, e->key, id, SPAN_NONE });
    VEC_CLOSE(&found.list, s->alloc);
}

static void on_grant_changed(void *context, uint64_t id, bool revoked, struct span replacement)
{
    const struct change *c = context;
    if (!revoked) {
        marker_note_grant(c->state, c->entry, id);
        return;
    }
    marker_add(c->state, &(struct marker){ c->entry->space, c->entry->key, id, replacement });
    if (id == GRANT_EXISTS && c->entry->space == REGION_ROLE)
        marker_add(c->state,
                   &(struct marker){ .space = REGION_USER,
                                     .grant = grant_id_for_role_membership(c->entry->key) });
}

/* Queues the markers for a write that tightens or relaxes a Vault setting, such as a role's TTL.
 *
 * Tightening queues a revocation marker, so that a concurrent write cannot undo it (restriction.h).
 * The marker's id is the write's big-endian timestamp, so markers are applied and resent in write
 * order.
 *
 * Relaxing a setting that was tightened earlier queues a REGRANTED marker, which shows that the
 * change is deliberate. The revocation marker of the earlier tightening is kept, because it may
 * restrict other fields too. Those fields must stay restricted even if this region is later removed
 * from the federation. */
static void note_restrictions(struct region_state *s, const struct region_entry *before,
                              const struct region_entry *after, struct arena *arena)
{
    struct items found = { 0 };
    struct marker m;
    struct acl_restriction_checker was = { .entry = before }, is = { .entry = after };
    find_markers_for(s, after, &found);
    for (size_t i = 0; i < found.list.n; i++)
        if (marker_read(found.list.items[i], &m) && is_restriction(s, &m) &&
            acl_restriction_is_violated_by_entry(s, &is, m.replacement) &&
            !acl_restriction_is_violated_by_entry(s, &was, m.replacement))
            marker_add(s, &(struct marker){ m.space | REGRANTED, after->key, m.grant, SPAN_NONE });
    VEC_CLOSE(&found.list, s->alloc);
    acl_restriction_checker_clear_cache(&was);
    acl_restriction_checker_clear_cache(&is);
    m = (struct marker){ after->space, after->key, __builtin_bswap64(after->hlc),
                         acl_encode_restriction_made_by_write(s, before, after, arena) };
    if (m.replacement.len)
        marker_add(s, &m);
    m.key = mount_build_acl_restriction_key(s, after, arena);
    if (m.replacement.len && m.key.len && !mount_is_from_remount(before, after))
        marker_add(s, &m);
}

/* Queues the marker that tells other regions that a Vault mount or AppRole was deleted (parent.h).
 * This marker must be in the same replication record as the deletions of the mount's or AppRole's
 * keys. It therefore goes to the front of the queue, because markers at the back can spill into
 * later records. */
static void add_parent_marker(struct region_state *s, struct revocation_parent p)
{
    marker_add(s, &(struct marker){ REGION_KEY, p.key, p.grant, SPAN_NONE });
    struct span name = s->markers.items[s->markers.n - 1];
    memmove(s->markers.items + 1, s->markers.items, (s->markers.n - 1) * sizeof(name));
    s->markers.items[0] = name;
}

void revocation_queue_markers(struct region_state *s, const struct region_entry *before,
                              const struct region_entry *after)
{
    struct arena arena;
    struct revocation_parent mount;
    if (!regions_all_confirmed_version(s->table) || !is_tracked(s, after->space, after->key))
        return;
    arena_open_small(&arena, s->alloc);
    grants_for_each_added_or_revoked(before, after, s->features.cascading_deletes, &arena,
                                     on_grant_changed, &(struct change){ s, after });
    if (s->features.vault_conflicts)
        note_restrictions(s, before, after, &arena);
    if (s->features.cascading_deletes && is_secret(after) && before->there == THERE_VALUE &&
        after->there == THERE_DELETED)
        marker_add(s, &(struct marker){ REGION_KEY, after->key,
                                        secret_compute_grant_id_for_settings(before, &arena),
                                        SPAN_NONE });
    if (s->features.cascading_deletes && revocation_find_disabled_mount(s, after, &arena, &mount))
        add_parent_marker(s, mount);
    arena_close(&arena);
}

/* The markers of a planned change may use all the room that its operations leave. Otherwise the
 * markers that undo a large publication would arrive later than its values. */
static size_t marker_bytes_max(const struct region_op *ops, size_t n, bool is_change)
{
    size_t used = 0;
    for (size_t i = 0; is_change && i < n; i++)
        used += OP_OVERHEAD_BYTES + ops[i].put.key.len + ops[i].put.value.len;
    return MARKER_BYTES_MAX +
           (is_change && used < REGION_OPS_BYTES_MAX ? REGION_OPS_BYTES_MAX - used : 0);
}

/* Writes the replication record for a change to users, roles or credentials. Each revocation is
 * also sent as a special tombstone (a marker). Markers precede `ops`, so that the receiving region
 * has them when it resolves conflicts. Markers that do not fit follow in further records. */
void region_replicate_user_and_role_changes(struct region_state *s, uint64_t hlc,
                                            const struct region_op *ops, size_t n,
                                            const struct region_write_info *write_info)
{
    struct region_write_info info = *write_info;
    VEC(struct region_op) all = { 0 };
    size_t next = 0;
    do {
        struct region_entry e = { .there = THERE_DELETED,
                                  .time_ms = info.time_ms,
                                  .author = info.author };
        region_entry_set_stamp(s, AUTH_GROUP, hlc, &e);
        size_t ops_max = region_ops_max(info.is_change);
        size_t bytes_max = marker_bytes_max(ops, n, info.is_change);
        for (size_t bytes = 0; next < s->markers.n && all.n + n < ops_max; next++) {
            e.key = s->markers.items[next];
            bytes += e.key.len + (info.is_change ? OP_OVERHEAD_BYTES : 0);
            if (bytes > bytes_max && all.n + n > 0)
                break;
            non_kv_item_add(s, AUTH_GROUP, &e, region_entry_pack_stamp(s, AUTH_GROUP, &e));
            VEC_PUSH(&all, s->alloc, region_build_replication_op_for_entry(&e));
        }
        for (; n > 0; n--)
            VEC_PUSH(&all, s->alloc, *ops++);
        region_write_replication_record(s, AUTH_GROUP, hlc, all.items, all.n, &info);
        all.n = 0;
        info.request = SPAN_NONE;
        hlc = region_next_hlc(s);
    } while (next < s->markers.n);
    VEC_CLOSE(&all, s->alloc);
    VEC_CLOSE(&s->markers, s->alloc);
}

/* ---- enforcing markers ---- */

bool marker_was_regranted(const struct region_state *s, const struct region_entry *e,
                          uint64_t grant, uint64_t after_hlc)
{
    struct items found = { 0 };
    bool regranted = false;
    marker_find(s, e->space | REGRANTED, e->key, &grant, &found);
    for (size_t i = 0; i < found.list.n; i++)
        regranted = regranted || found.list.items[i]->stamp.hlc > after_hlc;
    VEC_CLOSE(&found.list, s->alloc);
    return regranted;
}

/* True if the region that wrote `e` certainly had not seen the revocation `marker`.
 *
 * `before` is an earlier version vector of this region, or NULL. If it covers `e` but not the
 * marker, then `e` arrived here before the marker. Writes arrive in causal order, so the writer of
 * `e` cannot have seen the marker. */
static bool was_unseen(const struct region_state *s, const struct region_entry *e,
                       const struct region_entry *marker, const struct version_vector *before)
{
    if (e->hlc < marker->hlc)
        return true;
    if (e->origin == marker->origin)
        return false;
    if (before && entry_is_in_vector(e, before) && !entry_is_in_vector(marker, before))
        return true;
    return region_count_home_moves_as_of_entry(s, e) <
               region_count_home_moves_as_of_entry(s, marker) ||
           !entry_is_in_vector(marker,
                               region_writer_last_known_version_vector(s, AUTH_GROUP, e->origin));
}

/* True if the revocation `marker` must be enforced on `e`. There are two cases:
 * 1. The writer of `e` certainly had not seen the revocation.
 * 2. The writer of `e` is not the revoking region, and sent no REGRANTED marker. A region sends
 *    that marker when it restores revoked access on purpose.
 *
 * Case 2 is needed because a writer can seem to have seen the revocation when it had not. The only
 * evidence is the writer's version vector. That vector may be newer than `e`, or may cover writes
 * that the writer was still copying.
 *
 * Case 2 applies only until all regions have the revocation. After that the writer may have dropped
 * `marker`, and would not know that a REGRANTED marker is needed. */
bool marker_applies(const struct region_state *s, const struct region_entry *e,
                    const struct region_entry *marker, uint64_t grant,
                    const struct version_vector *before)
{
    return was_unseen(s, e, marker, before) ||
           (e->origin != marker->origin &&
            !entry_is_in_vector(marker, &s->groups[AUTH_GROUP].stable) &&
            !marker_was_regranted(s, e, grant, marker->hlc));
}

static void find_parent_markers(const struct region_state *s, const struct region_entry *e,
                                struct items *out)
{
    struct revocation_parent parents[PARENTS_MAX];
    struct arena arena;
    if (!s->features.cascading_deletes || !s->tombstones)
        return;
    arena_open_small(&arena, s->alloc);
    for (size_t i = revocation_find_owning_mount_or_approle(e, &arena, parents); i-- > 0;)
        marker_find(s, REGION_KEY, parents[i].key, &parents[i].grant, out);
    arena_close(&arena);
}

/* True if the key `e` belongs to a deleted Vault mount or AppRole, and the region that wrote `e`
 * did not know of the deletion. Sets *cause to the deletion's revocation marker.
 *
 * Returns false when in doubt. A member of an older release may have recreated the mount without
 * leaving a marker, and a wrong guess would then delete the new mount's secrets.
 *
 * Also returns false until the replication record that wrote `e` is applied here. Anti-entropy may
 * copy `e` earlier, but the copy alone does not show what the writer knew. */
static bool is_orphan(const struct region_state *s, const struct region_entry *e,
                      const struct version_vector *before, struct region_entry *cause)
{
    struct items markers = { 0 };
    bool orphan = false;
    if (entry_is_in_vector(e, &s->groups[AUTH_GROUP].applied))
        find_parent_markers(s, e, &markers);
    for (size_t i = 0; !orphan && i < markers.list.n; i++) {
        struct region_entry marker = region_entry_from_non_kv_item(s, markers.list.items[i]);
        orphan = !marker.fate && was_unseen(s, e, &marker, before);
        *cause = orphan ? marker : *cause;
    }
    VEC_CLOSE(&markers.list, s->alloc);
    return orphan;
}

bool revocation_is_covered_by_parent(const struct region_state *s,
                                     const struct region_entry *losing_deletion,
                                     const struct region_entry *winner)
{
    struct items markers = { 0 };
    bool deletes = false;
    find_parent_markers(s, winner, &markers);
    for (size_t i = 0; i < markers.list.n; i++) {
        struct region_entry marker = region_entry_from_non_kv_item(s, markers.list.items[i]);
        deletes = deletes || (marker.origin == losing_deletion->origin &&
                              marker.number >= losing_deletion->number);
    }
    VEC_CLOSE(&markers.list, s->alloc);
    return deletes;
}

/* Writes a placeholder key for a deleted Vault policy. Tokens may still list the policy's name, and
 * without the placeholder they would get the permissions of a role with that name. The placeholder
 * holds `last_text`, the policy's final rules, which keep restricting those tokens
 * (node/vault/policy.c).
 *
 * The region that deleted the policy also wrote a placeholder, but we cannot rely on that one. It
 * may hold older rules, or may have been discarded when that region was expelled. */
static void reserve_policy_name(struct region_state *s, const struct region_entry *deletion,
                                struct span last_text)
{
    struct span name = span_from(deletion->key, keys_prefix(KEYS_POLICY).len);
    struct region_entry e = { .key = ARENA_JOIN(&s->out, SPAN(KEYS_DELETED_POLICIES), name),
                              .there = THERE_VALUE,
                              .value = s->features.vault_conflicts ? last_text : SPAN_NONE,
                              .time_ms = deletion->time_ms,
                              .author = deletion->author };
    struct kv_counts counts = { 0 };
    if (kv_get(s->kv, e.key, 0)) {
        struct region_entry old = region_find_replicated_entry_by_key(s, REGION_KEY, e.key);
        if (!s->features.vault_conflicts || (!old.fate && span_equal(old.value, last_text)))
            return;
        counts = (struct kv_counts){ old.count, old.version };
    }
    counts = kv_counts_next(counts, regions_get_key_version_range_index(s->table, e.key));
    e.count = counts.number;
    e.version = counts.version;
    region_entry_set_stamp(s, AUTH_GROUP, region_next_hlc(s), &e);
    region_store_replicated_entry(s, AUTH_GROUP, &e);
    struct region_op op = region_build_replication_op_for_entry(&e);
    region_write_replication_record(
        s, AUTH_GROUP, e.hlc, &op, 1,
        &(struct region_write_info){ .time_ms = e.time_ms, .author = e.author });
}

/* Applies a revocation of access, recorded in `cause`, to the stored entry `lost`. Replaces `lost`
 * with `next`, a version of that entry without the revoked access. The change is replicated as a
 * new write of this region, with the revocation's time and author. */
void marker_overwrite(struct region_state *s, const struct region_entry *lost,
                      struct region_entry *next, const struct region_entry *cause)
{
    struct region_write_info about = { .time_ms = cause->time_ms, .author = cause->author };
    struct kv_counts counts = { lost->count, lost->version };
    if (lost->space == REGION_KEY)
        counts = kv_counts_next(counts, regions_get_key_version_range_index(s->table, lost->key));
    next->count = counts.number;
    next->version = counts.version;
    next->time_ms = cause->time_ms;
    next->author = cause->author;
    if (next->there == THERE_DELETED && lost->space == REGION_KEY &&
        keys_find_reserved_prefix(lost->key) == KEYS_POLICY)
        reserve_policy_name(s, next, lost->value);
    region_entry_set_stamp(s, AUTH_GROUP, region_next_hlc(s), next);
    revocation_queue_markers(s, lost, next);
    region_store_replicated_entry(s, AUTH_GROUP, next);
    struct region_op op = region_build_replication_op_for_entry(next);
    region_replicate_user_and_role_changes(s, next->hlc, &op, 1, &about);
}

/* Used when one region has written the secret `e` and another has concurrently deleted it. True if
 * `e` has nothing worth keeping, and so must be deleted too. That is the case if it has no versions
 * left, and has the same settings as the deleted secret. */
static bool is_removed_secret(const struct region_state *s, const struct region_entry *e,
                              const struct map *revoked, struct arena *arena)
{
    return s->features.cascading_deletes && revoked->n && is_secret(e) &&
           !region_entry_grants_any_access(e, arena) &&
           map_get(revoked, secret_compute_grant_id_for_settings(e, arena));
}

/* Removes revoked access from the user, role or key `e`. If anything was removed, returns true and
 * sets *cause to the newest revocation marker that applied.
 *
 * When a region is expelled, some revocation markers may be discarded. Such a marker normally has
 * no effect until it is replicated again. If `foresee` is set, it is applied already. */
static bool remove_revoked(const struct region_state *s, struct region_entry *e,
                           const struct version_vector *before, bool foresee, struct arena *arena,
                           struct region_entry *cause)
{
    struct items markers = { 0 };
    struct map revoked;
    struct marker m;
    struct acl_restriction_checker check = { .entry = e };
    bool restricted = false;
    if (is_tracked(s, e->space, e->key))
        find_markers_for(s, e, &markers);
    if (!markers.list.n)
        return false;
    map_open(&revoked, s->alloc);
    struct span *replacements = ARENA_ARRAY(arena, struct span, markers.list.n);
    for (size_t i = 0; i < markers.list.n; i++) {
        struct region_entry marker = region_entry_from_non_kv_item(s, markers.list.items[i]);
        if (!marker_read(markers.list.items[i], &m) ||
            (marker.fate ? !foresee || marker.fate != FATE_REVIEW
                         : !marker_applies(s, e, &marker, m.grant, before)))
            continue;
        if (is_restriction(s, &m)) {
            if (!acl_restriction_is_violated_by_entry(s, &check, m.replacement))
                continue;
            restricted |= acl_restriction_apply_to_entry(s, e, m.replacement, arena);
            acl_restriction_checker_clear_cache(&check);
        }
        replacements[i] = m.replacement;
        map_set(&revoked, m.grant, &replacements[i]);
        *cause = marker.hlc > cause->hlc ? marker : *cause;
    }
    acl_restriction_checker_clear_cache(&check);
    e->time_ms = revoked.n ? cause->time_ms : e->time_ms;
    bool changed = revoked.n && grants_remove_revoked_from_entry(
                                    e, &revoked, s->features.cascading_deletes, arena);
    if (is_removed_secret(s, e, &revoked, arena)) {
        e->there = THERE_DELETED;
        e->value = SPAN_NONE;
        changed = true;
    }
    map_close(&revoked);
    VEC_CLOSE(&markers.list, s->alloc);
    return changed || restricted;
}

bool secret_has_writers_marker(const struct region_state *s, const struct region_entry *e)
{
    struct items markers = { 0 };
    bool marked = false;
    if (is_secret(e))
        marker_find(s, e->space, e->key, NULL, &markers);
    for (size_t i = 0; !marked && i < markers.list.n; i++)
        marked = region_entry_from_non_kv_item(s, markers.list.items[i]).origin == e->origin;
    VEC_CLOSE(&markers.list, s->alloc);
    return marked;
}

void revocation_erase_versions(const struct region_state *s, struct region_entry *loser,
                               struct arena *arena)
{
    struct items markers = { 0 };
    struct span no_replacement = SPAN_NONE;
    struct map revoked;
    struct marker m;
    if (!s->features.erases_destroyed_secrets || !is_secret(loser) || loser->there != THERE_VALUE)
        return;
    find_markers_for(s, loser, &markers);
    map_open(&revoked, s->alloc);
    for (size_t i = 0; i < markers.list.n; i++) {
        struct region_entry marker = region_entry_from_non_kv_item(s, markers.list.items[i]);
        if (marker_read(markers.list.items[i], &m) && !marker.fate &&
            marker_applies(s, loser, &marker, m.grant, NULL))
            map_set(&revoked, m.grant, &no_replacement);
    }
    grants_remove_revoked_from_entry(loser, &revoked, false, arena);
    map_close(&revoked);
    VEC_CLOSE(&markers.list, s->alloc);
}

bool secret_loser_only_revokes(const struct region_state *s, const struct region_entry *loser,
                               const struct region_entry *winner)
{
    struct region_entry result = *winner, cause = { 0 };
    struct arena arena;
    if (!s->features.cascading_deletes || !is_secret(loser) || winner->there != THERE_VALUE)
        return false;
    arena_open_small(&arena, s->alloc);
    bool kept = remove_revoked(s, &result, NULL, true, &arena, &cause) &&
                (loser->there == THERE_VALUE ? secret_covers_losing_write(&result, loser, &arena)
                                             : result.there == THERE_DELETED);
    arena_close(&arena);
    return kept;
}

bool revocation_merges_auth_loser(const struct region_state *s, const struct region_entry *loser,
                                  const struct region_entry *winner, struct arena *arena)
{
    struct region_entry both[] = { *loser, *winner };
    if (!s->features.stops || !entry_is_user_or_role(loser) || loser->fate == FATE_UNSTAMPED)
        return false;
    for (size_t i = 0; i < 2; i++) {
        struct region_entry cause = { 0 };
        if (both[i].there == THERE_VALUE)
            remove_revoked(s, &both[i], NULL, true, arena, &cause);
        if (both[i].there != THERE_VALUE)
            return false;
    }
    return grants_cover_entry(&both[1], &both[0], arena);
}

static void enforce_on_children(struct region_state *s, struct revocation_parent p,
                                const struct version_vector *before);

static struct region_entry find_entry_in_force(const struct region_state *s, uint8_t space,
                                               struct span key)
{
    struct region_entry e = region_find_replicated_entry_by_key(s, space, key);
    if (s->features.failover && !e.there && space == REGION_KEY &&
        span_is(key, RESTRICTION_DEFAULT_POLICY))
        return (struct region_entry){ .key = key,
                                      .there = THERE_VALUE,
                                      .value = span_text(policy_default) };
    return e;
}

static void enforce_on_entry(struct region_state *s, uint8_t space, struct span key,
                             const struct version_vector *before)
{
    struct region_entry e = find_entry_in_force(s, space, key), next = e, cause = { 0 };
    struct arena arena;
    if (stop_is_tracked(s, space, key)) {
        stop_enforce(s, key, before);
        return;
    }
    if (e.there != THERE_VALUE || e.fate)
        return;
    arena_open_small(&arena, s->alloc);
    bool changed = remove_revoked(s, &next, before, false, &arena, &cause);
    if (changed && s->features.clock_correction && is_secret(&next))
        secret_entry_advance_updated_timestamp(&next, &arena);
    /* `lost` is what the conflict list will show: normally the value before the revocation was
     * enforced. For a secret, use the value after it, so that destroyed versions do not survive in
     * the conflict list. */
    struct region_entry lost = e;
    if (is_secret(&e))
        lost.value = next.value;
    bool orphan = is_orphan(s, &e, before, &cause);
    /* The key may be the record of a Vault mount or AppRole. If the code below deletes it, the keys
     * that belong to that mount or AppRole must be deleted too. `deleted` identifies the mount or
     * AppRole for that purpose. */
    struct revocation_parent deleted = { key, store_key_reserves_vault_storage_name(key)
                                                  ? GRANT_CONTENTS
                                                  : GRANT_EXISTS };
    if (orphan) {
        next.there = THERE_DELETED;
        next.value = SPAN_NONE;
    }
    if (orphan && deleted.grant == GRANT_CONTENTS)
        add_parent_marker(s, deleted);
    if (orphan || changed) {
        marker_overwrite(s, &e, &next, &cause);
        if (e.origin &&
            (!is_secret(&e) || (orphan && region_entry_grants_any_access(&lost, &arena))))
            conflict_save_revoked_write(s, &lost, &next, cause.origin);
    }
    if (space == REGION_KEY && next.there == THERE_DELETED)
        enforce_on_children(s, deleted, NULL);
    arena_close(&arena);
}

static void enforce_on_children(struct region_state *s, struct revocation_parent p,
                                const struct version_vector *before)
{
    struct revocation_children children = { 0 };
    struct arena arena;
    if (!s->features.cascading_deletes)
        return;
    arena_open_small(&arena, s->alloc);
    revocation_find_child_keys(s, p, &arena, &children);
    for (size_t i = 0; i < children.keys.n; i++)
        enforce_on_entry(s, REGION_KEY, children.keys.items[i], before);
    VEC_CLOSE(&children.keys, s->alloc);
    arena_close(&arena);
}

static void create_key(struct region_state *s, struct span key, const char *value,
                       const struct region_entry *cause)
{
    struct region_entry e = { .key = key, .there = THERE_VALUE, .value = span_text(value) };
    if (!kv_get(s->kv, key, 0))
        marker_overwrite(s, &(struct region_entry){ .key = key }, &e, cause);
}

/* Applies a replicated restriction, such as a lowered TTL, to a built-in Vault auth method that has
 * no stored mount record, and creates that record.
 *
 * Normally the record exists, because the write that tuned the auth method also created it. But the
 * tuning region may have been removed from the federation, and its writes discarded. The record is
 * then lost, and only the restriction remains. */
static void enforce_on_built_in_mount(struct region_state *s, struct span key, struct arena *arena)
{
    struct region_entry e = mount_build_builtin_record(s, key, arena), next = e, cause = { 0 };
    if (!e.there || !remove_revoked(s, &next, NULL, false, arena, &cause))
        return;
    const struct mount *m = mount_decode(e.key, e.value, arena);
    create_key(s, mount_build_accessor_index_key(m, arena), m->store, &cause);
    marker_overwrite(s, &e, &next, &cause);
    create_key(s, arena_format_span(arena, MOUNT_STORES "%s", m->store), m->path, &cause);
}

static void enforce_on_mount(struct region_state *s, struct span key,
                             const struct version_vector *before)
{
    struct revocation_children records = { 0 };
    struct arena arena;
    arena_open_small(&arena, s->alloc);
    mount_find_marker_keys(s, key, &arena, &records);
    for (size_t i = 0; i < records.keys.n; i++)
        enforce_on_entry(s, REGION_KEY, records.keys.items[i], before);
    if (!records.keys.n)
        enforce_on_built_in_mount(s, key, &arena);
    VEC_CLOSE(&records.keys, s->alloc);
    arena_close(&arena);
}

/* Enforces the revocation marker `x`: removes the revoked access from every key, user and role that
 * the marker applies to. Outside the home region, it only updates the conflicts for a stop.
 *
 * The function may collect pointers to user items, and then rewrite those users. The pointers stay
 * valid meanwhile, because a replaced item is not freed until the next command. */
static void enforce_marker(struct region_state *s, const struct non_kv_item *x,
                           const struct version_vector *before)
{
    struct items users = { 0 };
    struct marker m;
    if (!x || !marker_read(x, &m) ||
        !(revocation_is_enforced_by_local_region(s) || stop_is_tracked(s, m.space, m.key)))
        return;
    if (m.space == REGION_KEY)
        enforce_on_children(s, (struct revocation_parent){ m.key, m.grant }, before);
    if (s->features.unique_key_versions && m.space == REGION_KEY &&
        span_starts(m.key, SPAN(MOUNT_MARKERS)))
        enforce_on_mount(s, m.key, before);
    else if (m.key.len)
        enforce_on_entry(s, m.space, m.key, before);
    else
        non_kv_items_visit(s, REGION_USER, SPAN_NONE, collect_item, &users);
    for (size_t i = 0; i < users.list.n; i++) {
        const struct non_kv_item *user = users.list.items[i];
        enforce_on_entry(s, REGION_USER, span_of(user->bytes, user->key_len), before);
    }
    VEC_CLOSE(&users.list, s->alloc);
}

/* True if both markers undo keys of the same job. Enforcing the first has then covered `x`. */
static bool undoes_same_job(const struct region_state *s, const struct non_kv_item *previous,
                            const struct non_kv_item *x)
{
    struct marker a, b;
    return s->features.undoes_once && previous && x && marker_read(previous, &a) &&
           marker_read(x, &b) && a.grant == GRANT_UNDO && b.grant == GRANT_UNDO &&
           stop_is_tracked(s, a.space, a.key) && span_equal(a.key, b.key);
}

/* True if this region enforces revocations, by rewriting the entries that still grant revoked
 * access. That is the job of the home region of confman's own keys, such as users and roles. It
 * enforces them even while it is drained, because no other region is allowed to write those
 * keys. */
bool revocation_is_enforced_by_local_region(const struct region_state *s)
{
    uint8_t may = region_get_key_placement(s->table, REGION_OWN_RULE).may;
    return regions_all_confirmed_version(s->table) &&
           (may == REGION_WRITABLE || may == REGION_DRAINED);
}

bool revocation_is_home_enforcement_pending(const struct region_state *s,
                                            const struct version_vector *enforced)
{
    struct items markers = { 0 };
    bool found = false;
    non_kv_items_visit(s, REGION_KEY, keys_prefix(KEYS_REVOCATION), collect_item, &markers);
    for (size_t i = 0; !found && i < markers.list.n; i++) {
        struct region_entry e = region_entry_from_non_kv_item(s, markers.list.items[i]);
        found = !entry_is_in_vector(&e, &s->groups[AUTH_GROUP].stable) &&
                !entry_is_in_vector(&e, enforced);
    }
    VEC_CLOSE(&markers.list, s->alloc);
    return found;
}

static bool has_grant(const struct region_state *s, struct acl_restriction_checker *c,
                      const struct marker *m)
{
    if (stop_is_tracked(s, m->space, m->key))
        return m->grant == GRANT_RUNS && !stop_holds(s, c->entry);
    return is_restriction(s, m) ? acl_restriction_is_violated_by_entry(s, c, m->replacement)
                                : region_entry_contains_access_grant(
                                      c->entry, m->grant, s->features.cascading_deletes, s->alloc);
}

/* Handles another region's write `e` that grants access which was revoked. If that region had
 * already seen the revocation, it granted the access again on purpose. We then store a REGRANTED
 * marker, so that we do not remove the access again. The other region normally sends that marker
 * itself, but it cannot once it has dropped its revocation marker.
 *
 * What the other region had seen is read from its last known version vector. Its next record
 * overwrites that vector, so call this function before applying that record. */
static void note_received_grants(struct region_state *s, const struct region_entry *e)
{
    const struct version_vector *seen =
        region_writer_last_known_version_vector(s, AUTH_GROUP, e->origin);
    struct items markers = { 0 };
    struct marker m;
    struct acl_restriction_checker check = { .entry = e };
    find_markers_for(s, e, &markers);
    for (size_t i = 0; i < markers.list.n; i++) {
        struct region_entry marker = region_entry_from_non_kv_item(s, markers.list.items[i]);
        if ((marker.origin != e->origin && !entry_is_in_vector(&marker, seen)) ||
            !marker_read(markers.list.items[i], &m) || !has_grant(s, &check, &m))
            continue;
        struct marker again = { e->space | REGRANTED, e->key, m.grant, SPAN_NONE };
        marker = (struct region_entry){ .key = marker_name(s, &again, e->origin),
                                        .time_ms = e->time_ms };
        non_kv_item_add(s, AUTH_GROUP, &marker, region_entry_pack_stamp(s, AUTH_GROUP, e));
    }
    acl_restriction_checker_clear_cache(&check);
    VEC_CLOSE(&markers.list, s->alloc);
}

/* Enforces the revocations in another region's record `r`, which has just been applied.
 *
 * The version vector `before` lists the writes that arrived before `r`. Writes arrive in causal
 * order, so their authors did not know of the revocations in `r`. That reasoning fails if
 * anti-entropy had already copied the data of `r`. In that case `before` stays empty. */
static void enforce_new_markers(struct region_state *s, uint64_t origin,
                                const struct region_record *r)
{
    struct version_vector before = { 0 };
    if (s->features.cascading_deletes &&
        r->number > region_find_writer_replication_state(s, AUTH_GROUP, origin)->ahead.number) {
        version_vector_copy(&before, s->alloc, &s->groups[AUTH_GROUP].applied);
        version_vector_set(&before, s->alloc, origin, r->number - 1);
    }
    const struct non_kv_item *previous = NULL;
    for (const struct region_op *op = r->ops; op < r->ops + r->n_ops; op++) {
        if (op->kind != REGION_OP_DELETE || !region_is_revocation_marker(op->put.key))
            continue;
        const struct non_kv_item *x = non_kv_item_find(s, REGION_KEY, op->put.key);
        if (!undoes_same_job(s, previous, x))
            enforce_marker(s, x, before.n ? &before : NULL);
        previous = x;
    }
    version_vector_close(&before, s->alloc);
}

void revocation_remove_grants(struct region_state *s, uint64_t writer_id,
                              const struct region_record *r)
{
    bool home = revocation_is_enforced_by_local_region(s);
    for (const struct region_op *op = r->ops; op < r->ops + r->n_ops; op++) {
        bool is_auth = op->kind == REGION_OP_USER || op->kind == REGION_OP_ROLE;
        if (!is_auth && op->kind != REGION_OP_PUT)
            continue;
        uint8_t space = op->kind == REGION_OP_USER ? REGION_USER : REGION_ROLE;
        space = is_auth ? space : REGION_KEY;
        struct span key = is_auth ? op->auth.name : op->put.key;
        bool tracked = is_tracked(s, space, key) || stop_is_tracked(s, space, key);
        if (!tracked && !(home && s->features.cascading_deletes && keys_is_reserved(key)))
            continue;
        struct region_entry e = region_find_replicated_entry_by_key(s, space, key);
        if (tracked && !r->ahead && e.origin == writer_id && e.number == r->number)
            note_received_grants(s, &e);
        if (home)
            enforce_on_entry(s, space, key, NULL);
    }
    enforce_new_markers(s, writer_id, r);
}

/* True if the revocation `marker` will be resent because its replication record was discarded.
 *
 * A marker that disables a Vault mount, tightens a Vault setting or is a stop is resent only if the
 * other regions lack it. After a rollback of our disk they may already have it, and a user may have
 * undone its change since. Resending the marker would then delete the mount's new data, or repeat
 * the change. */
bool revocation_awaits_resend(const struct region_state *s, struct span marker)
{
    struct region_entry e = region_find_replicated_entry_by_key(s, REGION_KEY, marker);
    struct marker m;
    if (e.fate != FATE_REVIEW)
        return false;
    const struct non_kv_item *x = non_kv_item_find(s, REGION_KEY, marker);
    if (!s->features.cascading_deletes || !x || !marker_read(x, &m) ||
        (m.grant != GRANT_CONTENTS && !is_restriction(s, &m) &&
         !stop_is_tracked(s, m.space, m.key)))
        return true;
    const struct region_retired_writer *end =
        region_find_retired_writer_id(state_table(s), AUTH_GROUP, e.origin);
    return !end || e.number > end->last;
}

/* Sends revocations to the other regions again after the transactions that carried them were
 * discarded, for example because this region was removed from the federation. Consecutive
 * revocations from the same write go into one transaction, so that the home region rewrites the
 * affected entry only once. */
static void reissue_markers(struct region_state *s, const struct items *markers)
{
    for (size_t i = 0; i < markers->list.n; i++) {
        struct region_entry e = region_entry_from_non_kv_item(s, markers->list.items[i]);
        if (!revocation_awaits_resend(s, e.key))
            continue;
        VEC_PUSH(&s->markers, s->alloc, e.key);
        struct non_kv_item *const *x = &markers->list.items[i];
        if (s->features.failover && i + 1 < markers->list.n && x[1]->stamp.dot == x[0]->stamp.dot &&
            revocation_awaits_resend(s, span_of(x[1]->bytes, x[1]->key_len)))
            continue;
        region_replicate_user_and_role_changes(
            s, region_next_hlc(s), NULL, 0,
            &(struct region_write_info){ .time_ms = e.time_ms, .author = e.author });
    }
}

void revocation_enforce_and_resend(struct region_state *s, const struct version_vector *before)
{
    struct items markers = { 0 };
    if (!region_self_is_in_replication_group(s, AUTH_GROUP) ||
        region_is_replication_paused(s, AUTH_GROUP))
        return;
    non_kv_items_visit(s, REGION_KEY, keys_prefix(KEYS_REVOCATION), collect_item, &markers);
    struct non_kv_item *const *all = markers.list.items;
    /* A resent marker no longer shows what its writer knew, so stops come first. */
    struct marker m;
    for (size_t i = 0; i < markers.list.n; i++)
        if (marker_read(all[i], &m) && stop_is_tracked(s, m.space, m.key) &&
            !(i && undoes_same_job(s, all[i - 1], all[i])))
            stop_enforce(s, m.key, before);
    reissue_markers(s, &markers);
    denylist_resend(s);
    for (size_t i = 0; revocation_is_enforced_by_local_region(s) && i < markers.list.n; i++)
        if (!(i && undoes_same_job(s, all[i - 1], all[i])))
            enforce_marker(s, all[i], before);
    VEC_CLOSE(&markers.list, s->alloc);
}
