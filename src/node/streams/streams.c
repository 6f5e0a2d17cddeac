/* The streams subsystem. It passes events to locks, watches and subscriptions in a fixed order, and
 * reports their metrics. */
#include "base/check.h"
#include "node/streams/flag_topic.h"
#include "node/streams/resolved.h"
#include "node/streams/secret_rotation.h"
#include "node/streams/streams_int.h"
#include "node/streams/subscription_large.h"
#include "core/region/table/table.h"

void stream_cancel_progress_notification(struct delayed_progress *d)
{
    struct streams *s = d->call->node->state.streams;
    if (!d->place)
        return;
    CHECK(d->place <= s->delayed.n && s->delayed.items[d->place - 1] == d);
    struct delayed_progress *last = s->delayed.items[--s->delayed.n];
    s->delayed.items[d->place - 1] = last;
    last->place = d->place;
    d->place = 0;
}

void stream_send_progress(struct delayed_progress *d)
{
    struct node *n = d->call->node;
    if (admit_stream_has_space(d->call)) {
        stream_cancel_progress_notification(d);
        d->send(d->context);
    } else if (!d->place) {
        VEC_PUSH(&n->state.streams->delayed, &n->alloc, d);
        d->place = n->state.streams->delayed.n;
    }
}

/* Retries the delayed progress notifications. The loop runs backwards, because a sent notification
 * is removed by moving the array's last element into its slot. */
static void send_delayed_progress(struct node *n)
{
    for (size_t i = n->state.streams->delayed.n; i-- > 0;)
        stream_send_progress(n->state.streams->delayed.items[i]);
}

static void on_progress(void *context)
{
    struct node *n = context;
    watch_stream_notify_progress(n);
    subscription_notify_progress(n);
    loop_timer_set(n->loop, &n->state.streams->progress,
                   loop_now_ms(n->loop) + n->params.watch_progress_interval_ms);
}

static bool open(struct node *n)
{
    struct streams *s = n->state.streams = mem_zero(&n->alloc, sizeof(*s));
    s->hub = watch_open(&n->alloc);
    watch_allow_deferral(s->hub);
    s->prng.state = loop_random();
    /* Request IDs start at a random value, so that a late reply to a request from before this
     * member's restart matches no new request. */
    s->gathering_id = loop_random() >> 1;
    s->progress = (struct loop_timer){ .callback = on_progress, .context = n };
    locks_open(n);
    s->project_locks = watch_open(&n->alloc);
    watch_stream_init(n);
    subscription_open(n);
    return true;
}

static bool begin(struct node *n)
{
    loop_timer_set(n->loop, &n->state.streams->progress,
                   loop_now_ms(n->loop) + n->params.watch_progress_interval_ms);
    return true;
}

static void close(struct node *n)
{
    struct streams *s = n->state.streams;
    subscription_close(n);
    locks_close(n);
    watch_close(s->project_locks);
    watch_close(s->hub);
    loop_timer_clear(n->loop, &s->progress);
    VEC_CLOSE(&s->gatherings, &n->alloc);
    VEC_CLOSE(&s->delayed, &n->alloc);
    mem_free(&n->alloc, s, sizeof(*s));
}

const char *key_explain_if_absent(struct node *n, struct span key)
{
    const struct regions *r = n->machine.regions;
    bool absent = r && region_get_key_placement(r, key).may == REGION_ABSENT;
    return absent ? region_explain_absent_key(r, key, &n->turn) : NULL;
}

/* Ends the streams on prefixes that this region no longer shares. The region will delete its copy,
 * and the streams must not report those deletions, because the keys still exist in other
 * regions. */
static void follow_region_table(struct node *n)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    if (!t || t->epoch == n->state.streams->region_epoch)
        return;
    n->state.streams->region_epoch = t->epoch;
    watch_stream_end_absent(n);
    subscription_end_absent(n);
}

static void changed(struct node *n, const struct machine_done *d)
{
    follow_region_table(n);
    if (d->n_changes) {
        locks_on_keys_changed(n, d);
        project_locks_on_keys_changed(n, d);
        watch_stream_deliver_changes(n, d);
    }
    if (d->n_own) {
        watch_stream_on_env_change(n, d->own, d->n_own);
        watch_stream_send_rollout_changes(n, d->own, d->n_own);
        subscription_deliver_changes(n, d->own, d->n_own);
        resolved_views_invalidate_on_kv_changes(n, d->own, d->n_own);
        secret_rotation_notify_subscribers(n, d->own, d->n_own);
    }
    flag_topic_schedule(n);
}

static void reauthorize(struct node *n)
{
    watch_stream_reauthorize(n);
    subscription_reauthorize(n);
    locks_reauthorize(n);
    flag_topic_schedule(n);
}

static void stop_all(struct node *n)
{
    watch_stream_stop_all(n, ERR_STOPPED);
    subscription_stop_all(n, ERR_STOPPED);
}

static void end_all_as_unhealthy(struct node *n)
{
    watch_stream_stop_all(n, ERR_UNHEALTHY);
    subscription_stop_all(n, ERR_UNHEALTHY);
}

static void installed(struct node *n)
{
    locks_on_state_replaced(n);
    watch_on_store_replaced(n->state.streams->hub);
    subscription_on_state_replaced(n);
    secret_rotation_notify_subscribers(n, NULL, 0);
    flag_topic_schedule(n);
}

static bool step(struct node *n)
{
    locks_resume_ready_waiters(n);
    if (n->state.room)
        send_delayed_progress(n);
    bool more = watch_stream_catch_up(n);
    more = watch_stream_check_schedules_step(n) || more;
    more = resolved_views_send_updates_step(n) || more;
    more = flag_topic_step(n) || more;
    more = large_messages_step(n) || more;
    return subscriptions_catch_up_step(n) || more;
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_DELIVERIES || f->type == PEER_DELIVERED)
        deliveries_on_peer_frame(n, from, f);
    else if (f->type == PEER_STREAM_POST)
        sse_on_forwarded_post(n, from, &f->stream_post);
    else if (f->type == PEER_STREAM_RESULT)
        sse_on_forward_result(n, from, &f->stream_result);
    else
        return false;
    return true;
}

static void measure(struct node *n, struct gauges *g)
{
    const struct streams *s = n->state.streams;
    struct watch_stats stats;
    watch_stats(s->hub, &stats);
    g->lock_waiters = (double)s->locks.n;
    g->watcher_total = (double)stats.watchers;
    g->slow_watcher_total = (double)stats.behind;
    g->watch_stream_total = (double)s->n_watches;
    g->pending_events_total =
        (double)watch_count_pending_revisions(s->hub, kv_revision(n->machine.kv));
    subscription_collect_gauges(n, g);
}

static void tick(struct node *n)
{
    if (cluster_is_leaderless(n))
        watch_stream_end_on_leader_loss(n);
    /* End the streams of a stalled member, so that clients move to one that receives changes. */
    if (replica_is_stalled(n)) {
        end_all_as_unhealthy(n);
        locks_end_observers(n);
    }
    follow_region_table(n);
    watch_stream_end_if_ahead_of_store(n);
    watch_stream_send_schedule_changes(n);
    lock_cleanup_tick(n);
    subscription_tick(n);
}

const struct subsystem streams_subsystem = { .name = "streams",
                                             .open = open,
                                             .begin = begin,
                                             .close = close,
                                             .settings = subscription_on_settings_changed,
                                             .changed = changed,
                                             .reauthorize = reauthorize,
                                             .dropped = end_all_as_unhealthy,
                                             .installed = installed,
                                             .step = step,
                                             .tick = tick,
                                             .frame = on_frame,
                                             .stop = stop_all,
                                             .measure = measure };

int64_t streams_count_key_watchers(const struct node *n, struct span key)
{
    return watch_count(n->state.streams->hub, key);
}

bool streams_have_lagging_watchers(const struct node *n)
{
    struct watch_stats stats;
    watch_stats(n->state.streams->hub, &stats);
    return stats.waiting || n->state.streams->delayed.n || subscriptions_await_space(n);
}
