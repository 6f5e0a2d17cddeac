/* Raises the alarm "lost". It may be the only trace of a write, so it is also kept in a local key,
 * which survives restarts and reaches the next leader. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/txn/txn.h"

#define LOSS_KEYS "confman/failover/lost/"

static const enum alarm_kind alarm_of[LOSSES] = { TROUBLE_LOST, TROUBLE_LEFT_BEHIND,
                                                  TROUBLE_ROLLED_BACK, TROUBLE_FORGOTTEN };

struct stored_loss {
    uint8_t loss;
    int64_t wall_ms;
    struct span region, text;
};

/* Returns false if v holds no loss, or one whose alarm has ended. */
static bool read_recent(const struct region *r, const struct kv_version *v, struct stored_loss *out)
{
    int64_t now_ms = loop_wall_ms(r->n->loop);
    out->text = v ? kv_value(v) : SPAN_NONE;
    return span_u8(&out->text, &out->loss) && out->loss < LOSSES &&
           span_whole(&out->text, &out->wall_ms) &&
           span_sized(&out->text, REGION_NAME_MAX, &out->region) &&
           out->wall_ms > now_ms - INCIDENT_MS && out->wall_ms < now_ms + INCIDENT_MS;
}

void loss_raise(struct region *r, enum loss loss, struct span region, int64_t at_ms,
                const char *text)
{
    struct node *n = r->n;
    struct txn t = { .arena = &n->turn };
    struct span key = arena_format_span(&n->turn, LOSS_KEYS "%.*s/%d", SPAN_ARG(region), (int)loss);
    int64_t wall_ms = loop_wall_ms(n->loop) - (region_now_ms(r) - at_ms);
    struct stored_loss stored;
    struct buf value;
    alarms_raise(r, alarm_of[loss], region, "%s", text);
    if (!r->term || wall_ms < 0 ||
        (read_recent(r, kv_get(n->machine.kv, key, 0), &stored) &&
         stored.wall_ms > wall_ms - NODE_TICK_MS))
        return;
    buf_open(&value, &n->alloc);
    buf_u8(&value, (uint8_t)loss);
    buf_whole(&value, wall_ms);
    buf_sized(&value, region);
    buf_text(&value, text);
    txn_put(&t, key, &value);
    (void)!replica_propose_txn(n, &t); /* repeated every second until it is applied */
}

static bool raise_if_recent(void *context, struct span key, const struct kv_version *v)
{
    struct region *r = context;
    struct stored_loss stored;
    if (!span_starts(key, SPAN(LOSS_KEYS)))
        return false;
    if (read_recent(r, v, &stored))
        alarms_raise(r, alarm_of[stored.loss], stored.region, "%.*s", SPAN_ARG(stored.text));
    return true;
}

void loss_raise_stored(struct region *r)
{
    kv_scan(r->n->machine.kv, SPAN(LOSS_KEYS), 0, raise_if_recent, r);
}
