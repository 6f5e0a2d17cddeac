/* Keeps two clusters from acting as the same region.
 *
 * A cluster is on standby if it was restored from a backup, or if another cluster has taken its
 * place in the region table. It then refuses writes to shared keys and applies nothing from other
 * regions. Other regions do not count its heartbeats as contact with our region. So if they still
 * report such contact, another cluster (a rival) is acting as our region.
 *
 * If no region has contact with a rival, this cluster takes over automatically. Once any region has
 * reported a rival, only an operator can start the takeover. Otherwise a short outage of the rival
 * could hand the region to a forgotten copy. The report is stored in a region-local key, so that it
 * survives restarts and reaches every member. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"

enum {
    /* If a peer keeps reporting contact with this region for this long while we are on standby,
     * another cluster is acting as this region. */
    RIVAL_MS = REGION_AWAY_MS + 2000,
};

static bool is_restored(const struct region *r)
{
    uint64_t cluster = region_cluster_id(r->n->machine.region);
    return cluster && cluster != r->n->header.cluster_id;
}

bool standby_mode_is_on(const struct region *r)
{
    return region_active_table(r) &&
           (is_restored(r) ||
            r->standby.replaced == regions_local_writer_id(r->n->machine.regions));
}

bool region_is_on_standby(const struct node *n)
{
    return standby_mode_is_on(n->state.region);
}

const char *region_inactive_reason(const struct node *n)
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

static bool read_tables(struct region *r, const struct channel *c, struct region_table *now,
                        struct region_table *next)
{
    return c->word.len && c->word_err == ERR_OK &&
           regions_gossip_decode_tables(buf_all(&c->word), &r->n->turn, now, next);
}

static void found_rival(struct region *r, const struct channel *c)
{
    snprintf(r->standby.witness, sizeof(r->standby.witness), "%s", c->name);
}

/* Returns the store key that records a rival: another running cluster that claims to be this
 * region. The key must stay in this cluster, so it is under KEYS_FAILOVER, which no release
 * replicates. */
static struct span rival_key(const struct region *r)
{
    return ARENA_JOIN(&r->n->turn, keys_prefix(KEYS_FAILOVER), SPAN("/duplicate"));
}

/* Returns a string that identifies the current standby period. It consists of the cluster id and
 * the replaced writer id. A stored report that another cluster acts as our region (rival_key) is
 * valid only if it starts with this string. Old reports are therefore ignored after a takeover or a
 * restore from backup. */
static struct span standby_id(const struct region *r)
{
    return arena_format_span(&r->n->turn, "%llx %llx ", (unsigned long long)r->n->header.cluster_id,
                             (unsigned long long)r->standby.replaced);
}

static struct span stored_witness(const struct region *r)
{
    const struct kv_version *v = kv_get(r->n->machine.kv, rival_key(r), 0);
    struct span id = standby_id(r);
    return v && span_starts(kv_value(v), id) ? span_from(kv_value(v), id.len) : SPAN_NONE;
}

/* Returns the name of a region that has seen another cluster act as our region since this cluster
 * went on standby. Returns an empty span if there is none. */
static struct span find_witness(const struct region *r)
{
    return r->standby.witness[0] ? span_text(r->standby.witness) : stored_witness(r);
}

static void store_witness(struct region *r)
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

void standby_on_gossip(struct region *r, const struct channel *c)
{
    const struct region_table *own = region_active_table(r);
    uint64_t origin = regions_local_writer_id(r->n->machine.regions);
    struct region_table t, next;
    if (!own || standby_mode_is_on(r) || !read_tables(r, c, &t, &next) || t.epoch <= own->epoch)
        return;
    int place = region_find_index_by_name(&t, region_own_name(r));
    if (place < 0 || t.regions[place].origin == origin)
        return;
    r->standby = (struct standby){ .replaced = origin };
    /* The table says that our region now writes under another writer id. If we learn this right
     * after connecting, our disk may just have been rolled back. If we learn it later, another
     * running cluster has taken over our region. */
    if (region_now_ms(r) - c->up_ms > RIVAL_MS)
        found_rival(r, c);
}

/* Returns how long the heartbeat's sender has had no contact with this region. Returns INT64_MAX if
 * the sender's table does not list this region, and -1 if the heartbeat does not say. */
static int64_t reported_silence_s(struct region *r, const struct channel *c,
                                  const struct feed_heartbeat *h)
{
    struct region_table t, next;
    struct span silences = h->silences;
    uint64_t seconds = 0;
    if (!read_tables(r, c, &t, &next))
        t = *region_active_table(r);
    /* `silences` is indexed by position in the sender's region table, so we cannot read it without
     * that version of the table. A sender on standby never sends its table. Assume that such a
     * sender has no contact with our region; otherwise, if all regions were restored from backups,
     * they would wait for each other forever. */
    if (t.epoch != h->epoch)
        return h->fault == FEED_STANDBY ? INT64_MAX : -1;
    if (h->age_ms > REGION_AWAY_MS && h->fault != FEED_STANDBY)
        return -1;
    int place = region_find_index_by_name(&t, region_own_name(r));
    for (int i = 0; i <= place; i++)
        if (!span_varint(&silences, &seconds))
            return -1;
    return place < 0 || seconds > INT64_MAX ? INT64_MAX : (int64_t)seconds;
}

void standby_on_heartbeat(struct region *r, struct channel *c, const struct feed_heartbeat *h)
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

/* Returns the connection with the newest region table, or NULL if none is newer than ours. */
static const struct channel *find_newest_table(struct region *r)
{
    const struct channel *newest = NULL;
    uint64_t epoch = region_active_table(r)->epoch;
    struct region_table t, next;
    for (size_t i = 0; i < r->channels.n; i++)
        if (read_tables(r, r->channels.items[i], &t, &next) && t.epoch > epoch) {
            newest = r->channels.items[i];
            epoch = t.epoch;
        }
    return newest;
}

/* True if region `name` does not keep this standby cluster from becoming active. That is the case
 * if `name` is being removed, or has reported that it sees no other cluster acting as our
 * region. */
static bool has_no_objection(struct region *r, struct span name)
{
    struct region_table t, next;
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct channel *c = r->channels.items[i];
        if (c->up && c->misses_us && span_is(name, c->name))
            return true;
        if (read_tables(r, c, &t, &next) && t.epoch >= region_active_table(r)->epoch &&
            region_find_index_by_name(next.epoch ? &next : &t, name) < 0)
            return true;
    }
    return false;
}

struct span standby_find_region_that_blocks_takeover(struct region *r)
{
    const struct region_table *t = region_active_table(r);
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->up && r->channels.items[i]->hears_us_ms)
            return span_text(r->channels.items[i]->name);
    for (size_t i = 0; i < t->n_regions; i++)
        if (!span_equal(t->regions[i].name, region_own_name(r)) &&
            !has_no_objection(r, t->regions[i].name))
            return t->regions[i].name;
    return SPAN_NONE;
}

bool standby_is_waiting_for_region(struct region *r, struct span name)
{
    for (size_t i = 0; i < r->channels.n; i++)
        if (r->channels.items[i]->up && r->channels.items[i]->hears_us_ms)
            return span_is(name, r->channels.items[i]->name);
    return region_find_index_by_name(region_active_table(r), name) >= 0 &&
           !span_equal(name, region_own_name(r)) && !has_no_objection(r, name);
}

/* Makes this standby cluster the active cluster of its region. It proposes one command that records
 * this cluster's id and, if a peer has a newer region table, adopts that table. Applying the
 * command gives the region a new id for its replication records, which ends the standby on every
 * member. */
enum err standby_take_over(struct region *r, struct waiter *t)
{
    const struct channel *c = find_newest_table(r);
    struct region_command command = { .kind = REGION_DO_CLOCK, .cluster = r->n->header.cluster_id };
    CHECK(standby_mode_is_on(r));
    if (!c && !is_restored(r))
        return ERR_REGION_UNREACHABLE;
    if (c) {
        command.kind = REGION_DO_GOSSIP;
        command.bytes = buf_all(&c->word);
        command.number = region_sync_find_possibly_diverged_groups(r->sync, command.bytes);
    }
    return region_propose_command(r, &command, t);
}

void standby_tick(struct region *r)
{
    struct standby *s = &r->standby;
    if (!standby_mode_is_on(r)) {
        *s = (struct standby){ 0 };
        return;
    }
    if (region_now_ms(r) < s->retry_ms || stored_witness(r).len)
        return;
    if (s->witness[0]) {
        s->retry_ms = region_now_ms(r) + NODE_TICK_MS;
        store_witness(r);
        return;
    }
    if (!replica_is_caught_up_leader(r->n) || standby_find_region_that_blocks_takeover(r).len)
        return;
    s->retry_ms = region_now_ms(r) + NODE_TICK_MS;
    if (standby_take_over(r, NULL) == ERR_OK)
        slog(SLOG_WARN, "no region hears another cluster under this name; taking over",
             "region=%.*s", SPAN_ARG(region_own_name(r)));
}

/* ---- alarms ---- */

/* Counts this replaced cluster's records that follow the final record in the other regions' table.
 * The last count is kept while no region is connected. */
static void count_unreplicated(struct region *r)
{
    const struct channel *c = find_newest_table(r);
    const struct region_table *own = region_active_table(r);
    struct standby *s = &r->standby;
    struct region_table t, next;
    if (!c || !read_tables(r, c, &t, &next))
        return;
    s->unreplicated = 0;
    for (const struct region_group *g = own->groups; g < own->groups + own->n_groups; g++) {
        const struct region_retired_writer *e =
            region_find_retired_writer_id(&t, g->id, s->replaced);
        uint64_t wrote = region_last_applied(r, g->id, s->replaced);
        if (e && wrote > e->last)
            s->unreplicated += wrote - e->last;
    }
}

void standby_raise_alarms(struct region *r)
{
    struct span self = region_own_name(r);
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct channel *c = r->channels.items[i];
        if (c->up && c->fault == FEED_DUPLICATE)
            region_alarms_raise(
                r, TROUBLE_DUPLICATE, span_text(c->name),
                "Two clusters run as %s. One is on standby and refuses shared writes", c->name);
    }
    if (!standby_mode_is_on(r) || !replica_is_caught_up(r->n))
        return;
    if (r->standby.replaced)
        count_unreplicated(r);
    if (r->standby.unreplicated)
        region_alarms_raise(r, TROUBLE_REPLACED, self,
                            "Another cluster has replaced this one, and %llu of this cluster's "
                            "writes were not replicated",
                            (unsigned long long)r->standby.unreplicated);
    struct span awaited = standby_find_region_that_blocks_takeover(r), witness = find_witness(r);
    if (witness.len)
        region_alarms_raise(
            r, TROUBLE_DUPLICATE, self,
            "Two clusters run as %.*s, and %.*s has heard the other. This one is on "
            "standby and refuses shared writes",
            SPAN_ARG(self), SPAN_ARG(witness));
    else if (awaited.len)
        region_alarms_raise(
            r, TROUBLE_STANDBY, self,
            "This cluster refuses shared writes until %.*s reports that it hears no other "
            "%.*s",
            SPAN_ARG(awaited), SPAN_ARG(self));
}

enum feed_fault standby_get_refusal_reason(const struct region *r)
{
    return !standby_mode_is_on(r) ? FEED_NO_FAULT
           : find_witness(r).len  ? FEED_DUPLICATE
                                  : FEED_STANDBY;
}
