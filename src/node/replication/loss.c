/* Raises the alarms that report lost writes. Such an alarm may be the only remaining trace of the
 * loss, so it is stored in a region-local key before recovery erases the evidence. It stays active
 * until an operator deletes that key. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"

#define LOSS_KEYS "confman/failover/lost/"

static const enum alarm_kind alarm_of[LOSSES] = { TROUBLE_LOST,         TROUBLE_LEFT_BEHIND,
                                                  TROUBLE_ROLLED_BACK,  TROUBLE_FORGOTTEN,
                                                  TROUBLE_UNVERIFIED,   TROUBLE_DOUBTFUL_COPY,
                                                  TROUBLE_OVERRIDE_LOST };

static struct span key_of(struct replication *r, enum data_loss_kind loss, struct span region)
{
    return arena_format_span(&r->n->turn, LOSS_KEYS "%.*s/%d", SPAN_ARG(region), (int)loss);
}

static const char *describe(const struct unsaved_loss *u, struct arena *arena)
{
    if (u->counts_copies)
        return arena_format(
            arena,
            "%s was copying a prefix, and at least %llu records reached no other region. "
            "They include copies of existing keys, and possibly new writes",
            u->region, (unsigned long long)u->count);
    switch (u->loss) {
    case LOSS_LOST:
        return arena_format(arena,
                            "At least %llu writes of %s reached no other region and are lost",
                            (unsigned long long)u->count, u->region);
    case LOSS_LEFT_BEHIND:
        return arena_format(arena,
                            "At least %llu writes of %s were not replicated before its removal",
                            (unsigned long long)u->count, u->region);
    case LOSS_ROLLED_BACK:
        return "This cluster lacked records of its region, as after a disk was set back. "
               "What it wrote before it noticed may have replaced them without a conflict";
    case LOSS_FORGOTTEN:
        return "The other regions lack deletions or revocations that this region no longer "
               "remembers, as after a restore from an older backup";
    case LOSS_DOUBTFUL_COPY:
        return "This region finished copying a prefix whose list had changed. If it was restored "
               "or reverted during the copy, the prefix has gone back to that state";
    case LOSS_UNVERIFIED:
    case LOSS_OVERRIDE:
        /* LOSS_OVERRIDE never gets here, because its alarm is written directly to the store instead
         * of being queued. */
    case LOSSES:
    default:
        return "This region caught up without verifying another region's history. "
               "If a disk was reverted there, writes were replaced";
    }
}

/* ---- detecting ---- */

void data_loss_enqueue_alarm(struct replication *r, enum data_loss_kind loss, struct span region,
                             uint64_t count)
{
    struct unsaved_loss u = {
        .loss = loss,
        .count = count,
        .counts_copies = count && region_sync_get_peer_status(r->sync, region).counts_copies,
        .revision = kv_revision(r->n->machine.kv)
    };
    snprintf(u.region, sizeof(u.region), "%.*s", SPAN_ARG(region));
    for (size_t i = 0; i < r->losses.n; i++)
        if (r->losses.items[i].loss == loss && span_is(region, r->losses.items[i].region)) {
            r->losses.items[i] = u;
            return;
        }
    VEC_PUSH(&r->losses, &r->n->alloc, u);
}

void data_loss_detect_and_queue_alarms(struct replication *r)
{
    bool forked =
        r->term && regions_get_reason_for_new_writer_id(r->n->machine.regions) == REGION_END_FORKED;
    if (forked && !r->alarms.forked && !standby_needs_new_writer_id(r))
        data_loss_enqueue_alarm(r, LOSS_ROLLED_BACK, region_own_name(r), 0);
    r->alarms.forked = forked;
    for (size_t i = 0; i < r->remotes.n; i++) {
        struct remote_region *x = r->remotes.items[i];
        struct region_peer_status s = region_sync_get_peer_status(r->sync, x->name);
        if (s.lost > x->lost)
            data_loss_enqueue_alarm(r, LOSS_LOST, x->name, s.lost);
        if (s.left_behind > x->left_behind)
            data_loss_enqueue_alarm(r, LOSS_LEFT_BEHIND, x->name, s.left_behind);
        x->lost = s.lost;
        x->left_behind = s.left_behind;
    }
}

bool region_alarm_on_resurrection(struct replication *r, struct span gossip)
{
    const struct region_table *own = region_active_table(r);
    uint64_t origin = regions_local_writer_id(r->n->machine.regions);
    struct region_table t, next;
    if (!own || !regions_gossip_decode_tables(gossip, &r->n->turn, &t, &next) ||
        t.epoch <= own->epoch || region_find_index_by_writer_id(&t, origin) >= 0 ||
        !region_table_would_resurrect(r->sync, gossip) ||
        kv_get(r->n->machine.kv, key_of(r, LOSS_FORGOTTEN, region_own_name(r)), 0))
        return false;
    data_loss_enqueue_alarm(r, LOSS_FORGOTTEN, region_own_name(r), 0);
    return true;
}

/* ---- storing ---- */

static void put_alarm(struct node *n, struct txn *t, struct span key, enum data_loss_kind loss,
                      struct span region, const char *text)
{
    struct buf value;
    buf_open(&value, &n->alloc);
    buf_u8(&value, (uint8_t)loss);
    buf_whole(&value, loop_wall_ms(n->loop));
    buf_sized(&value, region);
    buf_text(&value, text);
    txn_put(t, key, &value);
}

void region_alarm_ended_override(struct node *n, struct txn *t, struct span flag_key,
                                 bool flag_deleted)
{
    struct span flag = span_from(flag_key, keys_prefix(KEYS_FLAG).len);
    const char *text = arena_format(
        t->arena, "The local override of the flag %.*s has ended, because the home region %s",
        SPAN_ARG(flag), flag_deleted ? "deleted the flag" : "switched the flag off and on again");
    put_alarm(n, t, ARENA_JOIN(t->arena, SPAN(LOSS_KEYS "flag/"), flag), LOSS_OVERRIDE,
              regions_local_name(n->machine.regions), text);
}

/* Proposes to store a data loss alarm, at most once per tick. Returns true once it is in the store,
 * whichever member wrote it. */
static bool save(struct replication *r, struct unsaved_loss *u)
{
    struct node *n = r->n;
    struct span key = key_of(r, u->loss, span_text(u->region));
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    if (v && v->mod_revision > u->revision)
        return true;
    if (region_now_ms(r) < u->retry_ms || !replica_leader_id(n))
        return false;
    struct txn t = { .arena = &n->turn };
    u->retry_ms = region_now_ms(r) + NODE_TICK_MS;
    txn_require_unchanged(&t, n->machine.kv, key);
    put_alarm(n, &t, key, u->loss, span_text(u->region), describe(u, &n->turn));
    (void)!replica_propose_txn(n, &t);
    return false;
}

bool replication_persist_data_loss_alarms(struct replication *r)
{
    bool saved = true;
    for (size_t i = r->losses.n; i-- > 0;)
        if (save(r, &r->losses.items[i]))
            r->losses.items[i] = r->losses.items[--r->losses.n];
        else if (span_is(region_own_name(r), r->losses.items[i].region))
            saved = false;
    return saved;
}

/* ---- raising ---- */

static bool raise_stored(void *context, struct span key, const struct kv_version *v)
{
    struct span text = v ? kv_value(v) : SPAN_NONE, region;
    uint8_t loss;
    int64_t wall_ms;
    if (!span_starts(key, SPAN(LOSS_KEYS)))
        return false;
    if (span_u8(&text, &loss) && loss < LOSSES && span_whole(&text, &wall_ms) &&
        span_sized(&text, REGION_NAME_MAX, &region)) {
        region_alarms_raise(context, alarm_of[loss], region, "%.*s", SPAN_ARG(text));
        region_alarms_set_manual_clear(context, alarm_of[loss], region, key, wall_ms);
    }
    return true;
}

void data_loss_raise_alarms(struct replication *r)
{
    for (size_t i = 0; i < r->losses.n; i++) {
        const struct unsaved_loss *u = &r->losses.items[i];
        region_alarms_raise(r, alarm_of[u->loss], span_text(u->region), "%s",
                            describe(u, &r->n->turn));
    }
    kv_scan(r->n->machine.kv, SPAN(LOSS_KEYS), 0, raise_stored, r);
}
