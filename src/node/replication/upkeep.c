/* Work that runs every second: trimming the outbox and the conflict list, taking over from lost
 * home regions, and updating the seal key's fingerprint.
 *
 * A lost or removed home's prefix goes to the first region that is up and shares it. A region
 * without authentication is skipped while another has it. A region with the only copy of a prefix
 * is never expelled. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"
#include "node/secrets/secrets.h"

enum { CONFLICTS_STEP = 4000, CONFLICTS_STEPS = 16, SCRUB_STEP = 500, HOUR_MS = 3600 * 1000 };

/* ---- homes ---- */

struct span region_get_prefix_home(const struct replication *r,
                                   const struct region_prefix_rule *rule)
{
    struct region_home_status home = regions_get_home_region_status(r->n->machine.regions, rule);
    return home.handed.len ? home.handed : home.region;
}

enum err region_propose_home_region_change(struct replication *r, const struct region_home_move *m,
                                           struct waiter *waiter)
{
    if (clock_skew_blocks_writes(r))
        return ERR_REGION_CLOCK_SKEW;
    struct region_key_placement place = region_get_key_placement(r->n->machine.regions, m->prefix);
    /* Refuse a forced failover to this region if authentication is disabled here but enabled in the
     * other regions.
     *
     * Normally we compare ourselves with the regions that share the prefix. If the home region was
     * removed, that is not enough: among those regions, it may have been the only one with
     * authentication enabled. We then compare ourselves with all regions (group 1). */
    bool removed =
        place.home.len && region_find_index_by_name(region_active_table(r), place.home) < 0;
    uint32_t group = removed ? 1 : place.group;
    if (m->kind == REGION_MOVE_FORCE && group &&
        region_auth_is_disabled_only_locally(r->sync, group))
        return ERR_REGION_AUTH_OFF;
    region_update_notes(r); /* while this region is still the home */
    buf_reset(&r->scratch);
    region_home_move_encode(m, &r->scratch);
    struct region_command c = { .kind = REGION_DO_MOVE, .bytes = buf_all(&r->scratch) };
    return region_propose_command(r, &c, waiter);
}

bool region_peer_has_auth_disabled(const struct replication *r, struct span name)
{
    return auth_enabled(r->n->machine.auth) && !region_sync_get_peer_status(r->sync, name).auth;
}

static bool majority_lost_contact(const struct replication *r, const struct region_table *t,
                                  int place)
{
    struct region_failover setting = region_get_failover(r->n);
    int64_t seconds = setting.n_voters < FENCED_REGIONS_MIN ? 0 : failover_own_delay_s(r);
    size_t missing = 1;
    if (seconds && seconds < REGION_AWAY_MS / 1000)
        seconds = REGION_AWAY_MS / 1000;
    if (!seconds || region_ms_since_heartbeat(r->n, t->regions[place].name) <= seconds * 1000)
        return false;
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, t->regions[i].name);
        missing += setting.voters >> i & 1 && remote_region_is_alive(r, x) &&
                   x->epoch == t->epoch && x->silences_s[place] >= (uint64_t)seconds;
    }
    return missing > setting.n_voters / 2;
}

/* True if this region should take over from a lost home region. The successor is the first eligible
 * region in the table. It waits until it has caught up with the other regions, because one of them
 * may already have taken over, or may have the old home's last writes. */
static bool is_successor(const struct replication *r, uint32_t group, uint64_t old, bool removed)
{
    const struct region_table *t = region_active_table(r);
    int self = region_find_index_by_name(t, region_own_name(r));
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, t->regions[i].name);
        if (!x || !region_is_in_replication_group(t, x->name, group) ||
            region_now_ms(r) - x->last_seen_ms > REGION_AWAY_MS)
            continue;
        bool eligible = x->state == REGION_REPORTED_UP && (removed || x->takes_homes) &&
                        !region_peer_has_auth_disabled(r, x->name);
        if (((int)i < self && eligible) ||
            region_staleness_ms(r->n, x->name, group) > REGION_AWAY_MS ||
            remote_region_last_applied_record(x, group, old) > region_last_applied(r, group, old))
            return false;
    }
    return region_is_in_replication_group(t, region_own_name(r), group);
}

static void take_over_lost_homes(struct replication *r, const struct region_table *t)
{
    for (size_t i = 0; i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        struct span home = region_get_prefix_home(r, rule);
        int place = region_find_index_by_name(t, home);
        if (rule->kind != REGION_HOME || (place >= 0 && !majority_lost_contact(r, t, place)) ||
            !is_successor(r, rule->group, place < 0 ? 0 : t->regions[place].origin, place < 0))
            continue;
        struct region_home_move m = { .kind = REGION_MOVE_FORCE, .prefix = rule->prefix };
        event_note_move(&r->moves, r->n->machine.regions, m.prefix, region_own_name(r),
                        "automatically", SPAN_NONE);
        if (region_propose_home_region_change(r, &m, NULL) == ERR_OK)
            slog(SLOG_WARN, "this region is taking over from an unreachable home region",
                 "prefix=%s from=%.*s", slog_quote(arena_text(&r->n->turn, rule->prefix)),
                 SPAN_ARG(home));
    }
}

/* ---- conflicts ---- */

int64_t region_conflict_count(const struct replication *r)
{
    return kv_count(r->n->machine.kv, keys_prefix(KEYS_CONFLICT), keys_prefix_end(KEYS_CONFLICT));
}

/* If `prefix` has more than --region-conflicts-max keys, proposes to delete the excess, lowest keys
 * first. Returns the number of keys proposed for deletion. */
static size_t trim_to_conflict_limit(struct node *n, struct span prefix)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    int64_t excess =
        kv_count(n->machine.kv, prefix, range.range_end) - n->params.region_conflicts_max;
    size_t dropped = 0;
    for (int i = 0; i < CONFLICTS_STEPS && excess > 0; i++, excess -= CONFLICTS_STEP) {
        struct kv_range_result oldest;
        struct txn t = { .arena = &n->turn };
        range.limit = (excess < CONFLICTS_STEP ? excess : CONFLICTS_STEP) + 1;
        if (kv_range(n->machine.kv, &range, &n->turn, &oldest) != ERR_OK || oldest.n < 2)
            break;
        txn_delete(&t, range.key, kv_key(oldest.items[oldest.n - 1]));
        if (replica_propose_txn(n, &t) != ERR_OK)
            break;
        dropped += oldest.n - 1;
        range.key = kv_key(oldest.items[oldest.n - 1]);
    }
    return dropped;
}

static struct span resolved_prefix(struct node *n)
{
    return ARENA_JOIN(&n->turn, keys_prefix(KEYS_RESOLVED), regions_local_name(n->machine.regions),
                      SPAN("/"));
}

static struct span resolved_key(struct node *n, struct span conflict)
{
    return ARENA_JOIN(&n->turn, resolved_prefix(n),
                      span_from(conflict, keys_prefix(KEYS_CONFLICT).len));
}

static bool may_write_resolved(struct node *n)
{
    struct region_key_placement place =
        region_get_key_placement(n->machine.regions, resolved_prefix(n));
    return place.group && place.may == REGION_WRITABLE;
}

/* `marker` is the store key that marks a conflict on `key` as resolved. Returns true if every
 * region that has received the marker is sure to also have the value of `key` that resolved the
 * conflict. That holds if both keys have been in the same replication group ever since the marker
 * was written. */
static bool replicates_with_marker(struct node *n, struct span key, struct span marker)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    uint32_t group = region_get_key_placement(n->machine.regions, key).group;
    if (!group || group != region_get_key_placement(n->machine.regions, marker).group)
        return false;
    uint64_t marked = region_get_key_replication_metadata(n->machine.region, marker).hlc;
    for (const struct region_prefix_rule *x = t->rules; x < t->rules + t->n_rules; x++)
        if (span_starts(key, x->prefix) && x->since >= marked)
            return false;
    return true;
}

/* True if this region has the value that resolved conflict `c`, so that the conflict record can be
 * deleted. `marker` is the key that marks the conflict as resolved. `result` is the timestamp of
 * the resolving write, if known.
 *
 * Having the marker does not prove that we have the value, because markers go to all regions and
 * the value may go only to some. If those regions are lost, a conflict record restored from a
 * backup may be the last copy of the value, and must not be deleted. */
static bool has_resolution(struct node *n, const struct region_conflict *c, struct span marker,
                           struct span result)
{
    uint64_t hlc;
    if (c->space == REGION_USER || c->space == REGION_ROLE ||
        replicates_with_marker(n, c->key, marker))
        return true;
    if (span_u64(&result, &hlc) &&
        hlc == region_get_key_replication_metadata(n->machine.region, c->key).hlc)
        return true;
    const struct kv_version *now = kv_get(n->machine.kv, c->key, 0);
    return now && !c->lost.deleted && now->type == c->type && span_equal(kv_value(now), c->value);
}

/* Writes a replicated marker that says that a conflict is resolved.
 *
 * The conflict's ID is not enough to identify it, because the ID names only the losing write, and
 * one write can lose to several others. So the marker also stores the timestamp of the winning
 * write. If `has_resulting_value` is set, it stores the timestamp of the key's current value
 * too. */
void region_replicate_conflict_resolution(struct node *n, struct span conflict_key,
                                          const struct region_conflict *c, bool has_resulting_value)
{
    struct txn t = { .arena = &n->turn };
    struct buf value;
    bool is_key = c->space != REGION_USER && c->space != REGION_ROLE;
    if (!may_write_resolved(n) ||
        (is_key && !region_get_key_placement(n->machine.regions, c->key).group))
        return;
    buf_open(&value, &n->alloc);
    buf_u64(&value, c->won.hlc);
    if (is_key && has_resulting_value)
        buf_u64(&value, region_get_key_replication_metadata(n->machine.region, c->key).hlc);
    txn_put(&t, resolved_key(n, conflict_key), &value);
    /* Ignore errors. Without the marker, the conflict merely reappears if a backup is restored. */
    (void)!replica_propose_txn(n, &t);
}

/* Deletes the conflict record `v` if it is marked as already resolved. Such a record reappears when
 * the region is restored from a backup or an old disk. Returns true if the deletion was
 * proposed. */
static bool drop_if_resolved(struct node *n, const struct kv_version *v)
{
    const struct kv_version *note = kv_get(n->machine.kv, resolved_key(n, kv_key(v)), 0);
    struct span in = note ? kv_value(note) : SPAN_NONE;
    struct region_conflict c;
    uint64_t winner;
    if (!span_u64(&in, &winner) || region_conflict_decode(kv_value(v), &n->turn, &c) != ERR_OK ||
        c.won.hlc != winner || !has_resolution(n, &c, kv_key(note), in))
        return false;
    struct txn t = { .arena = &n->turn };
    txn_require_mod_revision(&t, kv_key(v), v->mod_revision);
    txn_delete(&t, kv_key(v), SPAN_NONE);
    return replica_propose_txn(n, &t) == ERR_OK;
}

/* Removes from a conflict record the secret versions that were destroyed after the conflict was
 * recorded. */
static void scrub_conflict(struct node *n, const struct kv_version *v)
{
    struct span bytes = kv_value(v);
    struct region_conflict c;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    if (!span_starts(bytes, SPAN("{\"key\":\"" SECRET_ROOT)) ||
        region_conflict_decode(bytes, &n->turn, &c) != ERR_OK)
        return;
    struct span value =
        region_conflict_restore_value(n->machine.region, &c, kv_create_revision(v), &n->turn);
    bool marks = !c.after_removal && region_conflict_is_for_deleted_secret(n->machine.region, &c,
                                                                           kv_create_revision(v));
    if (value.len == c.value.len && !marks)
        return;
    buf_open(&b, &n->alloc);
    buf_span(&b, span_of(bytes.data, bytes.len - c.value.len - strlen("}\n")));
    buf_text(&b, marks ? ",\"after_removal\":true}\n" : "}\n");
    buf_span(&b, value);
    txn_require_mod_revision(&t, kv_key(v), v->mod_revision);
    txn_put(&t, kv_key(v), &b);
    /* Ignore errors: the next pass proposes the transaction again. */
    (void)!replica_propose_txn(n, &t);
}

/* Resolves a conflict about a revoked token or certificate in favor of the revocation. For example,
 * one region logs a session out while another extends it. Returns false for other conflicts. */
static bool resolve_denylist_conflict(struct node *n, const struct kv_version *v)
{
    struct span start = SPAN("{\"key\":\"");
    struct region_conflict c;
    struct txn t = { .arena = &n->turn };
    if (!span_starts(kv_value(v), start) ||
        !region_is_denylist_key(span_from(kv_value(v), start.len)) ||
        region_conflict_decode(kv_value(v), &n->turn, &c) != ERR_OK || c.space != REGION_KEY ||
        !region_is_denylist_key(c.key) ||
        region_get_key_placement(n->machine.regions, c.key).may != REGION_WRITABLE)
        return false;
    const struct kv_version *now = kv_get(n->machine.kv, c.key, 0);
    txn_require_unchanged(&t, n->machine.kv, c.key);
    /* Restore the revocation even if it seems to have expired, because our clock may be ahead.
     * Passing 0 as the current time disables the expiry check. */
    if (denylist_is_stricter(c.value, now ? kv_value(now) : SPAN_NONE, 0))
        t.ops[t.n_ops++] =
            (struct kv_op){ .type = KV_OP_PUT, .put = { .key = c.key, .value = c.value } };
    txn_delete(&t, kv_key(v), SPAN_NONE);
    return replica_propose_txn(n, &t) == ERR_OK;
}

/* Cleans up the next page of stored conflicts between regions, and wraps around after the last
 * page. Conflicts about revoked credentials are resolved. Conflicts that are already resolved are
 * deleted. In the remaining conflicts, destroyed versions of secrets are erased. */
static void scrub_conflicts(struct replication *r)
{
    struct node *n = r->n;
    struct kv_page page;
    struct span from = r->scrub_from[0] ? span_text(r->scrub_from) : keys_prefix(KEYS_CONFLICT);
    enum err e = kv_page(n->machine.kv, from, keys_prefix_end(KEYS_CONFLICT),
                         kv_revision(n->machine.kv), SCRUB_STEP, &n->turn, &page);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < page.n; i++)
        if (!resolve_denylist_conflict(n, page.items[i]) && !drop_if_resolved(n, page.items[i]))
            scrub_conflict(n, page.items[i]);
    size_t len = page.over || page.next.len >= sizeof(r->scrub_from) ? 0 : page.next.len;
    if (len)
        memmove(r->scrub_from, page.next.data, len);
    r->scrub_from[len] = 0;
}

/* ---- the periodic entry point ---- */

static void store_backup_note(struct replication *r)
{
    struct txn t = { .arena = &r->n->turn };
    struct buf value;
    buf_open(&value, &r->n->alloc);
    if (node_is_copy(r->n) || !replica_leader_id(r->n) ||
        !region_sync_encode_restored_backup_id(r->sync, &value))
        return;
    txn_put(&t, SPAN(REGION_BACKUP_KEY), &value);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(r->n, &t);
}

static void leader_upkeep(struct replication *r, const struct region_table *t)
{
    uint64_t proof = secrets_seal_key_fingerprint(r->n, t->federation);
    struct region_command clock = { .kind = REGION_DO_CLOCK };
    if (proof != r->proof &&
        region_propose_with_fingerprint(r, clock, t->federation, NULL) == ERR_OK)
        r->proof = proof;
    if (r->state == REGION_REPORTED_UP || r->state == REGION_REPORTED_JOINING)
        take_over_lost_homes(r, t);
    region_propose_table_upgrade(r);
    region_update_notes(r);
    home_lease_save_auto_failover(r);
    replicated_users_persist_last_sync_time(r);
    r->n->metrics.region_conflicts_dropped +=
        trim_to_conflict_limit(r->n, keys_prefix(KEYS_CONFLICT));
    if (may_write_resolved(r->n))
        trim_to_conflict_limit(r->n, resolved_prefix(r->n));
    scrub_conflicts(r);
}

/* If the write is refused, the next second tries again. */
static void record_events(struct replication *r)
{
    struct node *n = r->n;
    struct txn t = { .arena = &n->turn };
    if (!replica_is_caught_up_leader(n) || !regions_local_name(n->machine.regions).len)
        return;
    event_record_regions(&t, n->machine.kv, n->machine.regions, &r->moves, loop_wall_ms(n->loop));
    if (t.n_ops)
        (void)!replica_propose_txn(n, &t);
}

void region_run_periodic_maintenance(struct replication *r)
{
    struct node *n = r->n;
    struct outbox_limits bounds = { loop_wall_ms(n->loop), n->params.region_log_hours * HOUR_MS,
                                    (uint64_t)n->params.region_log_bytes };
    if (!replica_clock_is_trusted(n))
        bounds.now_ms = 0; /* The wall clock may be wrong, so do not drop outbox records by age. */
    /* A higher limit may be stored in the part of the log that has not been replayed yet. */
    if (replica_is_leader(n) ? !replica_is_caught_up_leader(n) : !cluster_can_serve_reads(n))
        bounds.group_bytes = UINT64_MAX;
    replication_outbox_trim(&r->outbox, n->machine.region, &bounds);
    buf_shrink(&r->scratch, KEEP_BYTES);
    for (size_t i = 0; i < r->channels.n; i++)
        r->channels.items[i]->word_due = r->channels.items[i]->source_due = true;
    if (r->term && region_active_table(r))
        leader_upkeep(r, region_active_table(r));
    else
        r->proof = 0;
    store_backup_note(r);
    record_events(r);
    region_alarms_reevaluate_all(r);
}
