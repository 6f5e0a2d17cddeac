/* Writes the notes by which regions know after an outage what the others have (outage.h). */
#include "node/replication/replication_int.h"
#include "core/region/outage.h"
#include "core/txn/txn.h"
#include "node/secrets/secrets.h"

static struct span read_note(const struct node *n, struct span region, const char *note)
{
    const struct kv_version *v =
        kv_get(n->machine.kv, region_note_key(region, note, &n->state.region->n->turn), 0);
    return v ? kv_value(v) : SPAN_NONE;
}

/* Returns the timestamp of a forced move that the region is not known to have, or 0. */
static uint64_t missed_move(const struct node *n, const struct region_info *region)
{
    const struct remote_region *x = remote_region_find(n->state.region, region->name);
    const struct region_table *t = region_active_table(n->state.region);
    struct span note = read_note(n, region->name, REGION_NOTE_MOVE);
    uint64_t newest = 0, noted;
    for (const struct region_group *g = t->groups; g < t->groups + t->n_groups; g++) {
        const struct region_group_progress *p = remote_region_find_replication_progress(x, g->id);
        uint64_t move = region_unconfirmed_forced_move(n->machine.region, g->id, region->origin,
                                                       p ? &p->has : NULL);
        if (move > newest && region_is_in_replication_group(t, region->name, g->id))
            newest = move;
    }
    return span_u64(&note, &noted) && noted >= newest ? 0 : newest;
}

bool region_is_declared_lost(const struct node *n, const struct region_info *region)
{
    const struct remote_region *x = remote_region_find(n->state.region, region->name);
    return x && (!x->had_contact || region_ms_since_heartbeat(n, region->name) > REGION_AWAY_MS) &&
           missed_move(n, region);
}

static void write_note(struct node *n, const char *note, struct span value)
{
    struct txn t = { .arena = &n->turn };
    struct span key = region_note_key(regions_local_name(n->machine.regions), note, &n->turn);
    t.ops[t.n_ops++] = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value } };
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    if (region_get_key_placement(n->machine.regions, key).may == REGION_WRITABLE)
        (void)!replica_propose_txn(n, &t);
}

void region_update_notes(struct replication *r)
{
    struct node *n = r->n;
    const struct region_table *t = region_active_table(r);
    int self = t ? region_find_index_by_name(t, region_own_name(r)) : -1;
    if (self < 0 || r->state != REGION_REPORTED_UP)
        return;
    uint64_t move = missed_move(n, &t->regions[self]);
    struct buf value;
    buf_open(&value, &n->alloc);
    buf_u64(&value, move);
    if (move)
        write_note(n, REGION_NOTE_MOVE, buf_all(&value));
    buf_reset(&value);
    for (size_t i = 0; i < t->n_regions; i++)
        buf_u64(&value, t->regions[i].origin);
    /* A restored region has retired a writer id. */
    if (t->n_ended && replica_is_in_config_home_region(n) &&
        !span_equal(read_note(n, region_own_name(r), REGION_NOTE_PASSWORDS), buf_all(&value)) &&
        secrets_has_live_passwords(n))
        write_note(n, REGION_NOTE_PASSWORDS, buf_all(&value));
    buf_close(&value);
}
