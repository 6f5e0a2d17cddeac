/* Stores the targets' progress. Each transaction compares and rewrites the common position, so one
 * whose outcome was unknown cannot take effect after a later one. */
#include "base/format.h"
#include "core/txn/txn.h"
#include "node/notify/notify_int.h"

enum {
    RETRY_MS = 1000,
    WAITING_GAP_MS = 2000, /* between writes that only update the number of waiting events */
    RESCAN_MAX = 100000,   /* revisions that a new leader may have to read in vain */
};

static void finish_save(struct node *n, bool saved)
{
    struct notifier *s = n->state.notifier;
    for (size_t i = 0; i < s->recipients.n; i++) {
        struct recipient *r = s->recipients.items[i];
        r->is_unsaved |= r->is_being_saved && !saved;
        r->is_being_saved = false;
    }
    s->may_have_orphans |= !saved;
    s->next_save_ms = loop_now_ms(n->loop) + (saved ? 0 : RETRY_MS);
    notifier_wake(n, s->next_save_ms);
}

static void on_replied(struct waiter *waiter, const struct reply *reply)
{
    finish_save(((struct notifier *)waiter)->node, reply->err == ERR_OK && reply->txn.succeeded);
}

static bool needs_save(const struct recipient *r)
{
    struct node *n = r->node;
    return r->is_unsaved || (r->progress.waiting && r->taken == kv_revision(n->machine.kv) &&
                             loop_now_ms(n->loop) >= r->saved_ms + WAITING_GAP_MS &&
                             r->progress.waiting != recipient_count_waiting(r));
}

static void add_progress(struct recipient *r, struct txn *t)
{
    struct buf value;
    r->progress.position = recipient_position(r);
    r->progress.waiting = recipient_count_waiting(r);
    r->is_unsaved = false;
    r->is_being_saved = true;
    r->saved_ms = loop_now_ms(r->node->loop);
    buf_open(&value, &r->node->alloc);
    notify_progress_write(&r->target, &r->progress, &value);
    txn_put(t, notify_progress_key(&r->target, t->arena), &value);
}

/* Deletes the progress of targets that are gone. */
static void remove_orphans(struct node *n, struct txn *t)
{
    struct span prefix = keys_prefix(KEYS_NOTIFIED);
    struct kv_range_result all = notify_list_records(n->machine.kv, prefix, &n->turn);
    for (size_t i = 0; i < all.n && t->n_ops < TXN_MAX - 1; i++) {
        struct span key = kv_key(all.items[i]);
        struct span target =
            ARENA_JOIN(&n->turn, keys_prefix(KEYS_TARGET), span_from(key, prefix.len));
        if (!span_is(key, NOTIFY_POSITION_KEY) && !kv_get(n->machine.kv, target, 0))
            txn_delete(t, key, SPAN_NONE);
    }
    n->state.notifier->may_have_orphans = t->n_ops == TXN_MAX - 1;
}

/* A position that has only passed over uninteresting writes is stored as late as possible. */
static bool common_position_is_due(struct node *n, int64_t position)
{
    int64_t stored = notify_common_position(n->machine.kv);
    for (size_t i = 0; i < n->state.notifier->recipients.n; i++) {
        const struct recipient *r = n->state.notifier->recipients.items[i];
        int64_t own = r->progress.position > stored ? r->progress.position : stored;
        if (!r->progress.waiting && position > own &&
            (own < replica_wanted_compaction(n) || position - own > RESCAN_MAX))
            return true;
    }
    return false;
}

void notifier_save(struct node *n)
{
    static const struct waiter_ops ops = { .replied = on_replied };
    struct notifier *s = n->state.notifier;
    struct txn t = { .arena = &n->turn };
    int64_t common = kv_revision(n->machine.kv);
    struct buf value;
    if (s->waiter.waiting || loop_now_ms(n->loop) < s->next_save_ms)
        return;
    if (s->may_have_orphans)
        remove_orphans(n, &t);
    for (size_t i = 0; i < s->recipients.n; i++) {
        struct recipient *r = s->recipients.items[(i + s->turns) % s->recipients.n];
        if (t.n_ops < TXN_MAX - 1 && needs_save(r))
            add_progress(r, &t);
        /* Only a target that is certainly stored as behind does not depend on this position. */
        if ((!r->progress.waiting || r->is_unsaved) && recipient_position(r) < common)
            common = recipient_position(r);
    }
    if (!t.n_ops && !common_position_is_due(n, common))
        return;
    s->turns += TXN_MAX - 1;
    buf_open(&value, &n->alloc);
    buf_format(&value, "%lld", (long long)common);
    txn_require_unchanged(&t, n->machine.kv, SPAN(NOTIFY_POSITION_KEY));
    txn_put(&t, SPAN(NOTIFY_POSITION_KEY), &value);
    s->waiter.ops = &ops;
    /* A full store is worth telling, and the next leader should not tell it again. */
    struct request r = txn_to_request(&t, true);
    r.reserve = (struct request_reserve){ RESERVE_LOGIN, true };
    if (replica_propose(n, &r, NULL, 0) == ERR_OK)
        replica_await_last_proposal(n, &s->waiter);
    else
        finish_save(n, false);
}
