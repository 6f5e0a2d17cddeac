/* The events that wait for one target, and when they are sent, sent again or given up. A target has
 * one message under way at a time, so events arrive in order. */
#include "base/backoff.h"
#include "base/format.h"
#include "node/notify/notify_int.h"
#include "node/params/slog.h"
#include "wire/json/json.h"

enum {
    WEBHOOK_GAP_MS = 100,
    CHAT_GAP_MS = 1000, /* Slack and Google Chat accept one message a second. */
    MAIL_GAP_MS = 5000,
    PAUSE_FIRST_MS = 250,
};

static bool is_kind(const struct recipient *r, enum notify_kind kind)
{
    return span_is(r->target.kind, notify_kind_name(kind));
}

/* ---- the queue ---- */

struct notify_item notifier_make_item(struct node *n, const struct event *e, struct span id)
{
    struct buf json;
    struct jsonw w;
    buf_open(&json, &n->alloc);
    jsonw_open(&w, &json);
    jsonw_object(&w);
    jsonw_put_text(&w, "id", id);
    event_write_json(&w, e, &n->turn);
    jsonw_object_end(&w);
    return (struct notify_item){ .sentence = event_sentence(e, &n->turn),
                                 .project = e->project,
                                 .environment = e->environment,
                                 .reason = e->reason,
                                 .path = event_page(e, &n->turn),
                                 .json = arena_take(&n->turn, &json),
                                 .kind = event_rows[e->kind].kind,
                                 .action = event_rows[e->kind].action,
                                 .is_urgent = event_rows[e->kind].told == EVENT_TOLD_URGENT };
}

static struct queued_event *copy_item(struct node *n, struct notify_item item)
{
    struct span *texts[] = { &item.sentence, &item.project, &item.environment,
                             &item.reason,   &item.path,    &item.json };
    size_t size = sizeof(struct queued_event), count = sizeof(texts) / sizeof(*texts);
    for (size_t i = 0; i < count; i++)
        size += texts[i]->len;
    struct queued_event *q = mem_zero(&n->alloc, size);
    for (size_t i = 0, at = 0; i < count; at += texts[i++]->len)
        if (texts[i]->len)
            texts[i]->data = memcpy(q->bytes + at, texts[i]->data, texts[i]->len);
    q->size = size;
    q->item = item;
    return q;
}

/* Removes `n` queued events from `first` on, and returns the number that they stood for. */
static int64_t remove_events(struct recipient *r, size_t first, size_t n)
{
    struct queued_event **all = r->queue.items;
    int64_t count = 0;
    for (size_t i = first; i < first + n; i++) {
        count += all[i]->count;
        mem_free(&r->node->alloc, all[i], all[i]->size);
    }
    r->queue.n -= n;
    if (n)
        memmove(all + first, all + first + n, (r->queue.n - first) * sizeof(*all));
    return count;
}

/* Returns the index of the last queued event before `end` that has the kind and the revision of
 * `e`, or SIZE_MAX. */
static size_t find_alike(const struct recipient *r, const struct event *e, size_t end)
{
    while (end-- > 0 && r->queue.items[end]->revision == e->revision)
        if (r->queue.items[end]->kind == e->kind)
            return end;
    return SIZE_MAX;
}

void recipient_add_event(struct recipient *r, const struct event *e, struct span id)
{
    struct node *n = r->node;
    size_t limit = is_kind(r, NOTIFY_WEBHOOK) ? NOTIFY_WEBHOOK_EVENTS_MAX : NOTIFY_LISTED_MAX;
    size_t i = find_alike(r, e, r->queue.n);
    size_t before = i == SIZE_MAX ? 0 : r->queue.items[i]->ordinal;
    if (before == limit) {
        /* There are too many of them, so the first one stands for all. */
        int64_t count = 1;
        for (; r->queue.items[i]->ordinal > 1; i = find_alike(r, e, i))
            count += remove_events(r, i, 1);
        r->queue.items[i]->count += count;
    } else if (before && r->queue.items[i]->count > 1) {
        r->queue.items[i]->count++;
    } else if (r->queue.n >= NOTIFY_QUEUE_MAX &&
               r->queue.items[r->queue.n - 1]->revision < e->revision) {
        r->is_full = true;
        r->taken = e->revision - 1;
    } else {
        struct queued_event *q = copy_item(n, notifier_make_item(n, e, id));
        q->kind = e->kind;
        q->revision = e->revision;
        q->at_ms = e->at_ms;
        q->count = 1;
        q->ordinal = before + 1;
        VEC_PUSH(&r->queue, &n->alloc, q);
    }
}

/* Counts the queued events up to a revision. */
static size_t count_up_to(const struct recipient *r, int64_t revision)
{
    size_t n = r->queue.n;
    while (n && r->queue.items[n - 1]->revision > revision)
        n--;
    return n;
}

void recipient_forget_after(struct recipient *r, int64_t revision)
{
    size_t kept = count_up_to(r, revision);
    (void)remove_events(r, kept, r->queue.n - kept);
}

int64_t recipient_position(const struct recipient *r)
{
    return r->queue.n && r->queue.items[0]->revision <= r->taken ? r->queue.items[0]->revision - 1
                                                                 : r->taken;
}

int64_t recipient_count_waiting(const struct recipient *r)
{
    int64_t count = r->is_full;
    for (size_t i = 0; i < r->queue.n; i++)
        count += r->queue.items[i]->count;
    return count;
}

/* ---- sending ---- */

void recipient_note_loss(struct recipient *r, int64_t events)
{
    r->progress.lost += events;
    r->progress.loss_ms = loop_wall_ms(r->node->loop);
    r->progress.tell = true;
    r->is_unsaved = true;
    r->node->metrics.notifications_lost++;
    slog(SLOG_WARN, "a target of notifications misses events", "target=%s cause=%s",
         slog_quote(arena_text(&r->node->turn, r->key)), events ? "failures" : "compaction");
}

static void note_failure(struct recipient *r, const struct send_result *result, int64_t now_ms)
{
    struct notify_progress *p = &r->progress;
    size_t old = 0;
    if (!p->failing || strcmp(p->error, result->error) != 0)
        slog(SLOG_WARN, "a notification has failed", "target=%s error=%s",
             slog_quote(arena_text(&r->node->turn, r->key)), slog_quote(result->error));
    memcpy(p->error, result->error, sizeof(p->error));
    p->failure_ms = now_ms;
    r->node->metrics.notifications_failed++;
    r->failures++;
    while (old < count_up_to(r, r->taken) && replica_clock_is_trusted(r->node) &&
           r->queue.items[old]->at_ms < now_ms - NOTIFY_GIVE_UP_MS)
        old++;
    if (result->refused && ++r->refusals == NOTIFY_REFUSALS_MAX) {
        old = old > r->batch ? old : r->batch;
        r->failures = 0;
    }
    if (old) {
        recipient_note_loss(r, remove_events(r, 0, old));
        r->batch = 0;
        r->refusals = 0;
    }
}

static void on_sent(void *context, const struct send_result *result)
{
    struct recipient *r = context;
    struct node *n = r->node;
    int64_t pause_ms = is_kind(r, NOTIFY_WEBHOOK) ? WEBHOOK_GAP_MS
                       : is_kind(r, NOTIFY_EMAIL) ? MAIL_GAP_MS
                                                  : CHAT_GAP_MS;
    if (result->accepted) {
        (void)remove_events(r, 0, r->batch);
        r->batch = 0;
        r->failures = r->refusals = 0;
        r->progress.success_ms = loop_wall_ms(n->loop);
        if (r->told_ms == r->progress.loss_ms)
            r->progress.tell = false;
        n->metrics.notifications_sent++;
    } else {
        int64_t backoff_ms = backoff_nth_delay_ms(r->failures, PAUSE_FIRST_MS, NOTIFY_PAUSE_MAX_MS);
        backoff_ms -= (int64_t)(loop_random() % (uint64_t)(backoff_ms / 2));
        pause_ms = pause_ms > backoff_ms ? pause_ms : backoff_ms;
        pause_ms = pause_ms > result->asked_pause_ms ? pause_ms : result->asked_pause_ms;
        note_failure(r, result, loop_wall_ms(n->loop));
    }
    r->sending = NULL;
    r->progress.failing = !result->accepted;
    r->is_unsaved = true;
    if (r->is_full && r->queue.n <= NOTIFY_QUEUE_MAX / 2) {
        r->is_full = false;
        n->state.notifier->scanned = -1; /* The pass may be inside the revision that it skipped. */
    }
    r->next_ms = loop_now_ms(n->loop) + pause_ms;
    notifier_wake(n, loop_now_ms(n->loop));
}

static struct notify_item with_count(const struct queued_event *q, struct arena *arena)
{
    struct notify_item item = q->item;
    if (q->count == 1)
        return item;
    item.sentence = arena_format_span(arena, "%.*s (and %lld more of this kind)",
                                      SPAN_ARG(item.sentence), (long long)q->count - 1);
    item.json = arena_format_span(arena, "{\"count\":%lld,%.*s", (long long)q->count,
                                  SPAN_ARG(span_from(item.json, 1)));
    return item;
}

void recipient_send(struct recipient *r)
{
    struct node *n = r->node;
    const struct notify_progress *p = &r->progress;
    size_t ready = count_up_to(r, r->taken), count = 0;
    if (r->sending || !ready)
        return;
    if (loop_now_ms(n->loop) < r->next_ms) {
        notifier_wake(n, r->next_ms);
        return;
    }
    /* A webhook's retry has the same body, and so the same ID. */
    size_t room = NOTIFY_WEBHOOK_EVENTS_MAX - p->tell;
    if (!is_kind(r, NOTIFY_WEBHOOK))
        r->batch = ready;
    else if (!r->batch)
        r->batch = ready < room ? ready : room;
    struct notify_item *items = ARENA_ARRAY(&n->turn, struct notify_item, r->batch + 1);
    struct event lost = { .kind = EVENT_LOST, .at_ms = p->loss_ms, .project = r->target.project };
    r->told_ms = p->tell ? p->loss_ms : 0;
    if (p->tell)
        items[count++] = notifier_make_item(
            n, &lost, arena_format_span(&n->turn, "lost-%lld", (long long)p->loss_ms));
    for (size_t i = 0; i < r->batch; i++)
        items[count++] = with_count(r->queue.items[i], &n->turn);
    r->sending = sending_start(n, p->failing ? POOL_FAILING : POOL_HEALTHY, &r->target,
                               (struct notify_message){ .items = items, .n = count }, on_sent, r);
}
