/* Keeps two clusters from acting as the same region.
 *
 * A cluster is on standby if it was restored from a backup, or if another cluster has taken its
 * place in the region table. It then refuses writes to shared keys and applies nothing from other
 * regions. Other regions do not count its heartbeats as contact with our region. So if they still
 * report such contact, another cluster (a rival) is acting as our region.
 *
 * If no region has contact with a rival, this cluster takes over automatically. Once any region has
 * reported a rival, only an operator can start the takeover. Otherwise a short outage of the rival
 * could hand the region to a forgotten copy of the cluster.
 *
 * Two facts are stored in region-local keys, so that they survive restarts and reach every member:
 * that this cluster was replaced, and that a region has reported a rival.
 *
 * A cluster on standby may have keys that no active region has, so it does not encrypt, sign or
 * issue mesh certificates. It still decrypts and verifies, and serves logins and member
 * certificates, which an operator needs to end the standby. It refuses logouts and local overrides
 * of flags, which might never reach another region. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"

enum {
    /* While this cluster is on standby, a peer should report no contact with our region. If a peer
     * keeps reporting contact for this long, another cluster must be acting as our region. */
    RIVAL_MS = REGION_AWAY_MS + 2000,
};

static bool is_restored(const struct replication *r)
{
    uint64_t cluster = region_cluster_id(r->n->machine.region);
    return cluster && cluster != r->n->header.cluster_id;
}

/* ---- detecting that another cluster has replaced this one ---- */

#define REPLACEMENT_KEY SPAN("confman/failover/replaced")

/* Records that another cluster has replaced this one as the region's active cluster. The value of
 * REPLACEMENT_KEY is this cluster's id, followed by these fields. */
struct replacement {
    /* The writer id that this cluster had when it was replaced. The cluster stays on standby while
     * it has this id. Taking the region back changes the id. */
    uint64_t writer_id;
    /* True if this cluster has lost none of the replication records that other regions accepted
     * from it. */
    uint8_t intact;
    struct span gossip; /* the newest region table that this cluster has received */
};

/* Reads the stored record that says that another cluster has replaced this one. Returns a zeroed
 * struct if this cluster has stored none. */
static struct replacement stored_replacement(const struct replication *r)
{
    const struct kv_version *v =
        transfer_is_loading_snapshot(r->n) ? NULL : kv_get(r->n->machine.kv, REPLACEMENT_KEY, 0);
    struct replacement x = { .gossip = v ? kv_value(v) : SPAN_NONE };
    uint64_t cluster;
    bool valid = span_u64(&x.gossip, &cluster) && cluster == r->n->header.cluster_id &&
                 span_u64(&x.gossip, &x.writer_id) && span_u8(&x.gossip, &x.intact);
    return valid ? x : (struct replacement){ 0 };
}

bool standby_peer_reports_replaced(const struct replication *r)
{
    return region_active_table(r) &&
           r->standby.superseded == regions_local_writer_id(r->n->machine.regions);
}

static bool is_replaced(const struct replication *r)
{
    return (standby_peer_reports_replaced(r) &&
            (r->standby.confirmed || replica_is_caught_up_leader(r->n))) ||
           stored_replacement(r).writer_id == regions_local_writer_id(r->n->machine.regions);
}

bool standby_mode_is_on(const struct replication *r)
{
    return region_active_table(r) && (is_restored(r) || is_replaced(r));
}

bool region_is_on_standby(const struct node *n)
{
    return standby_mode_is_on(n->state.region);
}

const char *region_explain_unusable_keys(const struct node *n)
{
    if (transfer_is_loading_snapshot(n) || !region_active_table(n->state.region) || node_is_copy(n))
        return NULL;
    if (region_is_on_standby(n))
        return "this cluster is on standby for its region";
    enum writer_retirement_reason removal = regions_local_region_removal_reason(n->machine.regions);
    if (removal == REGION_END_LEFT)
        return "this region was drained and removed";
    return removal ? "the other regions have removed this region" : NULL;
}

static bool read_tables(struct replication *r, const struct region_channel *c,
                        struct region_table *now, struct region_table *next)
{
    return c->word.len && c->word_err == ERR_OK &&
           regions_gossip_decode_tables(buf_all(&c->word), &r->n->turn, now, next);
}

/* True if the region table received on `c` is newer than ours, and gives our region another writer
 * id. */
static bool supersedes_writer_id(struct replication *r, const struct region_channel *c)
{
    const struct region_table *own = region_active_table(r);
    struct region_table t, next;
    if (!own || !read_tables(r, c, &t, &next) || t.epoch <= own->epoch)
        return false;
    int place = region_find_index_by_name(&t, region_own_name(r));
    return place >= 0 && t.regions[place].origin != regions_local_writer_id(r->n->machine.regions);
}

bool standby_cluster_may_have_been_replaced(struct replication *r)
{
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->word_due && supersedes_writer_id(r, r->channels.items[i]))
            return true;
    return standby_peer_reports_replaced(r);
}

/* Decodes the newest region table that was received or stored, and returns its gossip message.
 * Returns an empty span if no table is newer than ours. */
static struct span find_newest_table(struct replication *r, struct region_table *newest)
{
    struct replacement stored = stored_replacement(r);
    struct span gossip = SPAN_NONE;
    struct region_table t, next;
    *newest = *region_active_table(r);
    for (size_t i = 0; i < r->channels.n; i++)
        if (read_tables(r, r->channels.items[i], &t, &next) && t.epoch > newest->epoch) {
            gossip = buf_all(&r->channels.items[i]->word);
            *newest = t;
        }
    if (stored.writer_id == regions_local_writer_id(r->n->machine.regions) &&
        regions_gossip_decode_tables(stored.gossip, &r->n->turn, &t, &next) &&
        t.epoch > newest->epoch) {
        gossip = stored.gossip;
        *newest = t;
    }
    return gossip;
}

/* True if this cluster still has all the replication records that the other regions accepted from
 * it, according to their region table `t`. A cluster whose disk was rolled back lacks some of them,
 * or has different ones. */
static bool has_intact_history(struct replication *r, const struct region_table *t,
                               struct span gossip)
{
    uint64_t id = regions_local_writer_id(r->n->machine.regions);
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->origin == id && region_last_applied(r, e->group, id) < e->last)
            return false;
    return region_find_retired_writer_id(t, 0, id) && !region_sync_find_diverged(r->sync, gossip);
}

/* Proposes a write of REPLACEMENT_KEY, to record that another cluster has taken over our region.
 * Does nothing if the key is up to date.
 *
 * We assume a takeover when other regions list a different writer ID for our region. This can be a
 * false alarm: our own cluster may have changed its ID, and this member may not have applied that
 * change yet. The write is then harmless. It names the old writer ID, and the key has an effect
 * only while the cluster uses the ID that it names.
 *
 * The key's field `intact` says that this cluster has lost none of the records that other regions
 * accepted from it. Only a caught-up leader may set it, because such a leader cannot raise the
 * false alarm. */
static void store_replacement(struct replication *r)
{
    struct replacement stored = stored_replacement(r);
    uint64_t id = regions_local_writer_id(r->n->machine.regions);
    struct region_table newest, old, next;
    struct span gossip = find_newest_table(r, &newest);
    if (is_restored(r) || !gossip.len)
        return;
    bool intact = replica_is_caught_up_leader(r->n) && has_intact_history(r, &newest, gossip);
    if (stored.writer_id == id && (stored.intact || !intact) &&
        regions_gossip_decode_tables(stored.gossip, &r->n->turn, &old, &next) &&
        old.epoch >= newest.epoch)
        return;
    struct txn t = { .arena = &r->n->turn };
    struct buf value;
    buf_open(&value, &r->n->alloc);
    buf_u64(&value, r->n->header.cluster_id);
    buf_u64(&value, id);
    buf_u8(&value, intact);
    buf_span(&value, gossip);
    txn_require_unchanged(&t, r->n->machine.kv, REPLACEMENT_KEY);
    txn_put(&t, REPLACEMENT_KEY, &value);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(r->n, &t);
}

bool standby_needs_new_writer_id(struct replication *r)
{
    struct replacement stored = stored_replacement(r);
    struct region_table t, next;
    return stored.intact && regions_gossip_decode_tables(stored.gossip, &r->n->turn, &t, &next) &&
           region_find_index_by_writer_id(&t, regions_local_writer_id(r->n->machine.regions)) >= 0;
}

/* ---- rivals ---- */

static void found_rival(struct replication *r, const struct region_channel *c)
{
    snprintf(r->standby.witness, sizeof(r->standby.witness), "%s", c->name);
}

/* If another running cluster claims to be this region, that fact is stored under the key that this
 * function returns. The key must not reach other regions, so it is under KEYS_FAILOVER, which no
 * release replicates. */
static struct span rival_key(const struct replication *r)
{
    return ARENA_JOIN(&r->n->turn, keys_prefix(KEYS_FAILOVER), SPAN("/duplicate"));
}

/* Returns an ID for this cluster's current period on standby. It consists of the cluster ID and the
 * last writer ID (0 after a restore).
 *
 * When a peer reports that another cluster acts as our region, the report is stored with this ID. A
 * takeover or restore changes the ID, so a report from an earlier period is ignored. */
static struct span standby_id(const struct replication *r)
{
    uint64_t replaced = is_restored(r) ? 0 : regions_local_writer_id(r->n->machine.regions);
    return arena_format_span(&r->n->turn, "%llx %llx ", (unsigned long long)r->n->header.cluster_id,
                             (unsigned long long)replaced);
}

static struct span stored_witness(const struct replication *r)
{
    const struct kv_version *v = kv_get(r->n->machine.kv, rival_key(r), 0);
    struct span id = standby_id(r);
    return v && span_starts(kv_value(v), id) ? span_from(kv_value(v), id.len) : SPAN_NONE;
}

/* Returns the name of a witness, or an empty span if there is none. A witness is another region
 * that has seen a different cluster act as our region while this cluster was on standby. */
static struct span find_witness(const struct replication *r)
{
    return r->standby.witness[0] ? span_text(r->standby.witness) : stored_witness(r);
}

static void store_witness(struct replication *r)
{
    struct txn t = { .arena = &r->n->turn };
    struct buf value;
    buf_open(&value, &r->n->alloc);
    buf_span(&value, standby_id(r));
    buf_text(&value, r->standby.witness);
    txn_put(&t, rival_key(r), &value);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(r->n, &t);
}

void standby_detect_replacement(struct replication *r, const struct region_channel *c)
{
    if (standby_peer_reports_replaced(r) || standby_mode_is_on(r) || !supersedes_writer_id(r, c))
        return;
    r->standby = (struct standby){ .superseded = regions_local_writer_id(r->n->machine.regions),
                                   .superseded_ms = loop_lasting_ms() };
    r->tick_ms = 0;
    /* The peer lists another writer ID for our region. On a long-established connection, this means
     * that another running cluster has taken over our region. On a new connection it proves
     * nothing: our disk may have been rolled back to an older writer ID. */
    if (region_now_ms(r) - c->up_ms > RIVAL_MS)
        found_rival(r, c);
}

/* Returns how long the heartbeat's sender has had no contact with this region. Returns INT64_MAX if
 * the sender's table does not list this region, and -1 if the heartbeat does not say. */
static int64_t reported_silence_s(struct replication *r, const struct region_channel *c,
                                  const struct region_frame_heartbeat *h)
{
    struct region_table t, next;
    struct span silences = h->silences;
    uint64_t seconds = 0;
    if (!read_tables(r, c, &t, &next))
        t = *region_active_table(r);
    /* The heartbeat's `silences` says how long the sender has had no contact with each region, in
     * the order of the sender's region table. We can find our own entry only if we have the same
     * version of the table.
     *
     * A sender on standby never sends its table, so we may never get that version. Assume that such
     * a sender has no contact with our region. Without this assumption, no region could ever leave
     * standby after all regions were restored from backups. */
    if (t.epoch != h->epoch)
        return h->fault == REGION_FAULT_STANDBY ? INT64_MAX : -1;
    if (h->age_ms > REGION_AWAY_MS && h->fault != REGION_FAULT_STANDBY)
        return -1;
    int place = region_find_index_by_name(&t, region_own_name(r));
    for (int i = 0; i <= place; i++)
        if (!span_varint(&silences, &seconds))
            return -1;
    return place < 0 || seconds > INT64_MAX ? INT64_MAX : (int64_t)seconds;
}

void standby_detect_rival(struct replication *r, struct region_channel *c,
                          const struct region_frame_heartbeat *h)
{
    int64_t silence_s = standby_mode_is_on(r) && !c->member ? reported_silence_s(r, c, h) : -1;
    c->misses_us = silence_s >= REGION_AWAY_MS / 1000;
    if (silence_s < 0 || c->misses_us)
        c->hears_us_ms = 0;
    else if (!c->hears_us_ms)
        c->hears_us_ms = region_now_ms(r);
    else if (region_now_ms(r) - c->hears_us_ms > RIVAL_MS)
        found_rival(r, c);
}

/* ---- taking over ---- */

/* True if the region `name` does not block our standby takeover. Either it has reported that no
 * other cluster acts as our region, or it is being removed. */
static bool has_no_objection(struct replication *r, struct span name)
{
    struct region_table t, next;
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (c->up && c->misses_us && span_is(name, c->name))
            return true;
        if (read_tables(r, c, &t, &next) && t.epoch >= region_active_table(r)->epoch &&
            region_find_index_by_name(next.epoch ? &next : &t, name) < 0)
            return true;
    }
    return false;
}

/* Returns the first region that reports recent contact with another cluster that acts as our
 * region, or an empty name. */
static struct span find_objecting_region(const struct replication *r)
{
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->up && r->channels.items[i]->hears_us_ms)
            return span_text(r->channels.items[i]->name);
    return SPAN_NONE;
}

struct span standby_find_blocking_region(struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    if (find_objecting_region(r).len)
        return find_objecting_region(r);
    for (size_t i = 0; i < t->n_regions; i++)
        if (!span_equal(t->regions[i].name, region_own_name(r)) &&
            !has_no_objection(r, t->regions[i].name))
            return t->regions[i].name;
    return SPAN_NONE;
}

bool standby_awaits_takeover_consent_from(struct replication *r, struct span region_name)
{
    if (find_objecting_region(r).len)
        return span_equal(region_name, find_objecting_region(r));
    return region_find_index_by_name(region_active_table(r), region_name) >= 0 &&
           !span_equal(region_name, region_own_name(r)) && !has_no_objection(r, region_name);
}

/* Makes this standby cluster the active cluster of its region, by proposing one Raft command. The
 * command records this cluster's ID, and adopts a peer's region table if that is newer. Applying it
 * gives the region a new writer ID for its replication records, which ends standby mode on every
 * member. */
enum err standby_propose_takeover_of_region(struct replication *r, struct waiter *waiter)
{
    struct region_table newest;
    struct span gossip = find_newest_table(r, &newest);
    struct region_command command = { .kind = REGION_DO_CLOCK, .cluster = r->n->header.cluster_id };
    CHECK(standby_mode_is_on(r));
    if (!gossip.len && !is_restored(r))
        return ERR_REGION_UNREACHABLE;
    store_replacement(r);
    if (gossip.len) {
        command.kind = REGION_DO_GOSSIP;
        command.bytes = gossip;
        command.number = region_sync_find_diverged(r->sync, command.bytes);
    }
    return region_propose_command(r, &command, waiter);
}

void standby_persist_state_and_try_takeover(struct replication *r)
{
    struct standby *s = &r->standby;
    if (!standby_mode_is_on(r) && !standby_peer_reports_replaced(r)) {
        *s = (struct standby){ 0 };
        return;
    }
    if (region_now_ms(r) >= s->store_ms && replica_leader_id(r->n)) {
        s->store_ms = region_now_ms(r) + NODE_TICK_MS;
        store_replacement(r);
    }
    /* Gossip suggests that another cluster has replaced ours. But a member that merely lags behind
     * its own cluster can get the same impression. To rule that out, wait until RIVAL_MS after the
     * gossip arrived. Go on standby only if this member is known to have been up to date at some
     * later time.
     *
     * Do not wait for REPLACEMENT_KEY to be written, because a full store can block that write. */
    if (standby_peer_reports_replaced(r) &&
        (int64_t)region_get_local_member_staleness_ms(r->n) + RIVAL_MS <
            loop_lasting_ms() - s->superseded_ms)
        s->confirmed = true;
    if (!standby_mode_is_on(r))
        return;
    if (region_now_ms(r) < s->retry_ms || stored_witness(r).len)
        return;
    if (s->witness[0]) {
        s->retry_ms = region_now_ms(r) + NODE_TICK_MS;
        store_witness(r);
        return;
    }
    if (!replica_is_caught_up_leader(r->n) || standby_find_blocking_region(r).len)
        return;
    s->retry_ms = region_now_ms(r) + NODE_TICK_MS;
    if (standby_propose_takeover_of_region(r, NULL) == ERR_OK)
        slog(SLOG_WARN, "no region hears another cluster under this name; taking over",
             "region=%.*s", SPAN_ARG(region_own_name(r)));
}

/* ---- alarms ---- */

/* Counts our records that were still unreplicated when another cluster took over this region. The
 * newest region table says which of our records the other regions accepted last. */
static uint64_t count_unreplicated(struct replication *r)
{
    const struct region_table *own = region_active_table(r);
    uint64_t id = regions_local_writer_id(r->n->machine.regions), count = 0;
    struct region_table t;
    if (is_restored(r) || !find_newest_table(r, &t).len)
        return 0;
    for (const struct region_group *g = own->groups; g < own->groups + own->n_groups; g++) {
        const struct region_retired_writer *e = region_find_retired_writer_id(&t, g->id, id);
        uint64_t wrote = region_last_applied(r, g->id, id);
        if (e && wrote > e->last)
            count += wrote - e->last;
    }
    return count;
}

static bool is_connected(const struct replication *r, struct span name)
{
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->up && span_is(name, r->channels.items[i]->name))
            return true;
    return false;
}

void standby_raise_alarms(struct replication *r)
{
    struct span self = region_own_name(r);
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (c->up && c->fault == REGION_FAULT_DUPLICATE)
            region_alarms_raise(
                r, TROUBLE_DUPLICATE, span_text(c->name),
                "Two clusters run as %s. One is on standby and refuses shared writes", c->name);
    }
    if (!standby_mode_is_on(r) || !replica_is_caught_up(r->n))
        return;
    uint64_t unreplicated = count_unreplicated(r);
    if (unreplicated)
        region_alarms_raise(r, TROUBLE_REPLACED, self,
                            "Another cluster has replaced this one, and %llu of this cluster's "
                            "writes were not replicated",
                            (unsigned long long)unreplicated);
    struct span awaited = standby_find_blocking_region(r), witness = find_witness(r);
    if (witness.len)
        region_alarms_raise(r, TROUBLE_DUPLICATE, self,
                            "Two clusters run as %.*s, and %.*s has been in contact with the "
                            "other. This one is on standby and refuses shared writes",
                            SPAN_ARG(self), SPAN_ARG(witness));
    else if (awaited.len)
        region_alarms_raise(
            r, is_connected(r, awaited) ? TROUBLE_STANDBY_CONNECTED : TROUBLE_STANDBY, self,
            "This cluster refuses shared writes until %.*s reports that it hears no other "
            "%.*s",
            SPAN_ARG(awaited), SPAN_ARG(self));
}

enum region_fault standby_get_reason(const struct replication *r)
{
    return !standby_mode_is_on(r) ? REGION_FAULT_NONE
           : find_witness(r).len  ? REGION_FAULT_DUPLICATE
                                  : REGION_FAULT_STANDBY;
}
