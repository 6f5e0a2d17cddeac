/* The leader's pass over the store's history, which hands each event to its targets. There is one
 * pass for all targets. It goes back when one of them needs revisions that it has skipped. */
#include "base/format.h"
#include "base/hash.h"
#include "core/config/change/draft_approvals.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/config/config.h"
#include "node/notify/notify_int.h"
#include "node/params/slog.h"

enum {
    GATHER_MS = 50, /* from a write to the pass that reads it */
    STEP_US = 1000,
    STEP_WRITES = 32, /* between looks at the clock */
};

/* ---- the recipients ---- */

static void close_recipient(struct recipient *r)
{
    sending_abandon(r->sending);
    recipient_forget_after(r, 0);
    VEC_CLOSE(&r->queue, &r->node->alloc);
    arena_close(&r->arena);
    mem_free(&r->node->alloc, r, sizeof(*r));
}

static void close_recipients(struct node *n)
{
    struct notifier *s = n->state.notifier;
    for (size_t i = 0; i < s->recipients.n; i++)
        close_recipient(s->recipients.items[i]);
    VEC_CLOSE(&s->recipients, &n->alloc);
    s->term = 0;
    s->scanned = -1;
}

/* The cluster that the backup came from has told of its events. A restored member starts at the
 * backup's revision, and one that has joined since then finds it compacted. */
static void skip_restored_events(struct recipient *r)
{
    const struct kv *kv = r->node->machine.kv;
    const struct kv_version *saved = kv_get(kv, SPAN(NOTIFY_POSITION_KEY), 0);
    if (!node_was_restored_after(r->node, r->target.created_ms) ||
        (saved && !node_was_restored_after(r->node, kv_updated_ms(saved))))
        return;
    int64_t first = r->node->state.notifier->first_revision;
    first = first > kv_compact_revision(kv) ? first : kv_compact_revision(kv);
    r->taken = r->taken > first ? r->taken : first;
    r->is_unsaved = true;
}

/* Returns NULL if the record is malformed. */
static struct recipient *open_recipient(struct node *n, const struct kv_version *record)
{
    struct recipient *r = mem_zero(&n->alloc, sizeof(*r));
    struct notify_status stored;
    r->node = n;
    arena_open_small(&r->arena, &n->alloc);
    if (!notify_status_read(n->machine.kv, record, &r->arena, &stored)) {
        close_recipient(r);
        return NULL;
    }
    r->key = arena_copy(&r->arena, kv_key(record));
    r->record_revision = record->mod_revision;
    r->target = stored.target;
    r->progress = stored.progress;
    r->taken = stored.progress.position;
    skip_restored_events(r);
    return r;
}

static void load_recipients(struct node *n)
{
    struct notifier *s = n->state.notifier;
    struct kv_range_result all =
        notify_list_records(n->machine.kv, keys_prefix(KEYS_TARGET), &n->turn);
    struct recipient **old = ARENA_ARRAY(&n->turn, struct recipient *, s->recipients.n + 1);
    for (size_t i = 0; i < s->recipients.n; i++)
        old[i] = s->recipients.items[i];
    s->recipients.n = 0;
    for (size_t i = 0; i < all.n; i++) {
        const struct kv_version *v = all.items[i];
        while (*old && span_compare((*old)->key, kv_key(v)) <= 0 &&
               !(span_equal((*old)->key, kv_key(v)) && (*old)->record_revision == v->mod_revision))
            close_recipient(*old++);
        struct recipient *r =
            *old && span_equal((*old)->key, kv_key(v)) ? *old++ : open_recipient(n, v);
        if (r)
            VEC_PUSH(&s->recipients, &n->alloc, r);
    }
    while (*old)
        close_recipient(*old++);
    s->term = n->header.term;
    s->eventful = kv_revision(n->machine.kv);
    s->targets_changed = false;
    s->may_have_orphans = true;
}

/* ---- the pass ---- */

/* Every leader gives an event the same ID. */
static struct span event_id(struct node *n, const struct kv_version *write, size_t index)
{
    uint64_t hash = hash_bytes(kv_key(write), n->header.cluster_id + index);
    return arena_format_span(&n->turn, "%lld-%016llx", (long long)write->mod_revision,
                             (unsigned long long)hash);
}

static void offer(struct node *n, struct span project, const struct event *e,
                  const struct kv_version *write, size_t index)
{
    struct notifier *s = n->state.notifier;
    struct span prefix = notify_target_key(project, SPAN_NONE, &n->turn);
    size_t low = 0;
    for (size_t high = s->recipients.n; low < high;) {
        size_t middle = (low + high) / 2;
        if (span_compare(s->recipients.items[middle]->key, prefix) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    for (; low < s->recipients.n && span_starts(s->recipients.items[low]->key, prefix); low++) {
        struct recipient *r = s->recipients.items[low];
        struct event shown = *e;
        if (!r->is_full && e->revision > r->taken && notify_target_wants(&r->target, e) &&
            event_show_to_project(&shown, n->machine.kv, project, &n->turn))
            recipient_add_event(r, &shown, event_id(n, write, index));
    }
}

/* Each region tells of its own writes, so that a failover neither repeats nor skips an event. */
static bool is_ours_to_tell(struct node *n, const struct kv_version *write)
{
    const struct machine *m = &n->machine;
    const struct region_table *table = m->regions ? regions_current_table(m->regions) : NULL;
    if (!table)
        return true;
    uint64_t writer = region_get_writer_of_version(m->region, write);
    if (writer)
        return span_equal(region_name_for_writer_id(table, writer), regions_local_name(m->regions));
    return !write->tombstone || !region_get_key_placement(m->regions, kv_key(write)).group ||
           replica_is_in_config_home_region(n);
}

/* A project also reviews the drafts of others that change what its reviewed values refer to. Its
 * targets get the parts that its viewers may read, with a link into its own list of drafts. */
static void offer_to_reviewers(struct node *n, struct events parts, const struct kv_version *write)
{
    struct config_callbacks world = { .links = NULL };
    struct draft d;
    size_t count;
    if (!draft_find(n->machine.kv, parts.items[0].number, &n->turn, &d) || d.emergency.len)
        return;
    config_fill_validation_context(n, &world);
    const struct span *projects = draft_list_reviewing_projects(
        &(struct change_set){ .world = &world }, n->machine.kv, &d, &n->turn, &count);
    for (size_t k = 0; k < count; k++)
        for (size_t i = 0; i < parts.n; i++) {
            struct event e = parts.items[i];
            e.project = projects[k];
            if (!span_equal(e.project, parts.items[i].project))
                offer(n, e.project, &e, write, i);
        }
}

static void read_write(struct node *n, const struct kv_version *write)
{
    if (!event_key_has_events(kv_key(write)) || !is_ours_to_tell(n, write))
        return;
    struct events all = events_of_write(n->machine.kv, write, &n->turn);
    for (size_t i = 0; i < all.n; i++) {
        all.items[i].revision = write->mod_revision;
        if (all.items[i].project.len)
            offer(n, all.items[i].project, &all.items[i], write, i);
        offer(n, SPAN_NONE, &all.items[i], write, i);
    }
    if (all.n && event_first_of_kind(all.items[0].kind) == EVENT_DRAFT_PROPOSED)
        offer_to_reviewers(n, all, write);
}

/* A client may compact up to its own last write, which the pass has not yet read. That is a loss
 * only if an unread write had events. */
static void skip_compacted(struct node *n)
{
    struct notifier *s = n->state.notifier;
    int64_t compacted = kv_compact_revision(n->machine.kv);
    for (size_t i = 0; i < s->recipients.n; i++) {
        struct recipient *r = s->recipients.items[i];
        if (r->is_full || r->taken >= compacted)
            continue;
        if (r->taken < s->eventful)
            recipient_note_loss(r, 0);
        r->taken = compacted;
    }
}

/* Moves the pass to the first revision that a target needs. Returns false if none needs any. */
static bool place_cursor(struct node *n)
{
    struct notifier *s = n->state.notifier;
    int64_t from = INT64_MAX;
    skip_compacted(n);
    for (size_t i = 0; i < s->recipients.n; i++)
        if (!s->recipients.items[i]->is_full && s->recipients.items[i]->taken < from)
            from = s->recipients.items[i]->taken;
    if (from == s->scanned || from == INT64_MAX)
        return from == s->scanned;
    for (size_t i = 0; i < s->recipients.n; i++)
        recipient_forget_after(s->recipients.items[i], s->recipients.items[i]->taken);
    s->scanned = from;
    s->cursor = (struct kv_cursor){ .revision = from + 1 };
    return true;
}

/* Reads a part of the history. Returns true if there is more. */
static bool scan(struct node *n)
{
    struct notifier *s = n->state.notifier;
    const struct kv_version *writes[STEP_WRITES];
    size_t count;
    if (!place_cursor(n))
        return false;
    loop_spend(n->loop, STEP_US);
    do {
        count = kv_past(n->machine.kv, &s->cursor, writes, STEP_WRITES);
        for (size_t i = 0; i < count; i++)
            read_write(n, writes[i]);
    } while (count == STEP_WRITES && loop_left(n->loop));
    bool more = count == STEP_WRITES;
    s->scanned = more ? writes[count - 1]->mod_revision - 1 : kv_revision(n->machine.kv);
    for (size_t i = 0; i < s->recipients.n; i++) {
        struct recipient *r = s->recipients.items[i];
        if (!r->is_full && r->taken < s->scanned)
            r->taken = s->scanned;
    }
    return more;
}

/* ---- the subsystem ---- */

static bool step(struct node *n)
{
    struct notifier *s = n->state.notifier;
    if (!s->is_due)
        return false;
    s->is_due = false;
    /* Until a restore is recorded, an old position cannot be told from a new one. */
    bool leads = replica_is_caught_up_leader(n) && !node_is_copy(n) &&
                 !node_was_restored_after(n, INT64_MAX);
    if (!leads || s->term != n->header.term)
        close_recipients(n);
    if (!leads)
        return false;
    if (!s->term || s->targets_changed)
        load_recipients(n);
    s->is_due = scan(n);
    for (size_t i = 0; i < s->recipients.n; i++)
        recipient_send(s->recipients.items[i]);
    notifier_save(n);
    return s->is_due;
}

static void on_timer(void *context)
{
    struct node *n = context;
    n->state.notifier->is_due = true;
    node_schedule_immediate_loop_iteration(n);
}

void notifier_wake(struct node *n, int64_t at_ms)
{
    struct notifier *s = n->state.notifier;
    if (!atomic_load(&s->stop) && (!s->timer.place || at_ms < s->timer.at_ms))
        loop_timer_set(n->loop, &s->timer, at_ms);
}

static void on_changed(struct node *n, const struct machine_done *d)
{
    struct notifier *s = n->state.notifier;
    if (s->scanned < kv_compact_revision(n->machine.kv))
        skip_compacted(n); /* This write's events must not count as compacted. */
    for (size_t i = 0; s->term && i < d->n_own; i++) {
        struct span key = kv_key(d->own[i].now);
        s->targets_changed |= span_starts(key, keys_prefix(KEYS_TARGET));
        if (event_key_has_events(key))
            s->eventful = d->own[i].now->mod_revision;
    }
    if (s->recipients.n || s->targets_changed)
        notifier_wake(n, loop_now_ms(n->loop) + GATHER_MS);
}

static void tick(struct node *n)
{
    if (n->state.notifier->term ||
        kv_has_keys(n->machine.kv, keys_prefix(KEYS_TARGET), keys_prefix_end(KEYS_TARGET)))
        on_timer(n);
}

static void measure(struct node *n, struct gauges *g)
{
    struct notify_statuses all = notify_list(n->machine.kv, keys_prefix(KEYS_TARGET), &n->turn);
    g->targets = (double)all.n;
    for (size_t i = 0; i < all.n; i++) {
        g->targets_failing += all.items[i].progress.failing;
        g->notifications_waiting += (double)all.items[i].progress.waiting;
    }
}

static bool open_notifier(struct node *n)
{
    struct notifier *s = n->state.notifier = mem_zero(&n->alloc, sizeof(*s));
    s->node = n;
    s->timer = (struct loop_timer){ .callback = on_timer, .context = n };
    for (size_t i = 0; i < POOLS; i++)
        s->pools[i] =
            thread_pool_open(&n->alloc, n->loop, "notify", THREAD_NORMAL, NOTIFY_THREADS_MAX);
    return true;
}

static bool begin_notifier(struct node *n)
{
    char why[PARAM_WHY_MAX];
    n->state.notifier->first_revision = kv_revision(n->machine.kv);
    if (notifier_check_settings(n, &n->params, why))
        return true;
    slog(SLOG_ERROR, "notifications", "error=%s", slog_quote(why));
    return false;
}

static void end_notifier(struct node *n)
{
    struct notifier *s = n->state.notifier;
    atomic_store(&s->stop, true);
    loop_timer_clear(n->loop, &s->timer);
    close_recipients(n);
    for (size_t i = 0; i < POOLS; i++)
        thread_drain(s->pools[i]);
}

static void close_notifier(struct node *n)
{
    struct notifier *s = n->state.notifier;
    for (size_t i = 0; i < POOLS; i++)
        thread_close(s->pools[i]);
    mem_free(&n->alloc, s, sizeof(*s));
}

const struct subsystem notify_subsystem = {
    .name = "notify",
    .open = open_notifier,
    .begin = begin_notifier,
    .end = end_notifier,
    .close = close_notifier,
    .changed = on_changed,
    .ours_alone = true,
    .dropped = close_recipients,
    .check_settings = notifier_check_settings,
    .step = step,
    .tick = tick,
    .measure = measure,
};
