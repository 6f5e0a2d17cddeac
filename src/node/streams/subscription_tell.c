/* What subscriptions are told: changes as they come, and from history for those that are behind. */
#include "base/check.h"
#include "node/streams/subscription_view.h"
#include "node/streams/subscription_waves.h"

static void tell_changes(struct subscription *u, int64_t revision, struct span tail)
{
    struct buf *b = push_text(u->stream);
    rest_push_head(PUSH_CHANGES, u->id, b);
    push_send(u->stream, PUSH_CHANGES, u->id ? 0 : revision, buf_all(b), tail);
    u->seen = revision;
    u->stream->call->node->metrics.push_changes++;
}

/* A change of this subscriber's values, which others of its view may not have. */
static void tell_own(struct subscription *u, int64_t revision, struct span tail)
{
    tell_changes(u, revision, tail);
    if (u->known)
        delivery_due(u->known, revision);
}

/* A client may come back with other labels than it has read with. So it is told anew what it gets
 * of the keys that were under way then. */
static void tell_anew(struct subscription *u)
{
    struct node *n = u->stream->call->node;
    const struct delivery_scope *s = u->view->scope;
    if (u->relabeled && u->relabeled >= kv_compact_revision(n->machine.kv) &&
        waves_since(n, s, u->relabeled)) {
        struct waves_step w = waves_between(n, u->relabeled, u->seen, &n->turn);
        w.anew = true;
        struct span text = waves_text(n, &w, s, u->stream->labels, &n->turn);
        if (text.len)
            tell_changes(u, u->seen, text);
    }
    u->relabeled = 0;
}

/* It has read a wave's values, but still runs those from before. */
static void note_due(struct subscription *u, int64_t runs)
{
    struct node *n = u->stream->call->node;
    if (!u->known || runs >= u->seen || runs < kv_compact_revision(n->machine.kv) ||
        !waves_since(n, u->view->scope, runs))
        return;
    struct waves_step w = waves_between(n, runs, u->seen, &n->turn);
    if (waves_text(n, &w, u->view->scope, u->stream->labels, &n->turn).len)
        delivery_due(u->known, runs + 1);
}

/* What it missed is read from history: of its one range, or of one that has all of several. */
static void fall_behind(struct subscription *u, int64_t revision)
{
    struct node *n = u->stream->call->node;
    struct push_range ranges[PUSH_RANGES_MAX];
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    size_t count = rest_push_ranges(u->view->scope, &scratch, ranges);
    if (count > 1)
        ranges[0] = rest_push_whole(u->view->scope);
    u->waves = waves_since(n, u->view->scope, revision - 1);
    if (u->waves)
        ranges[0] = (struct push_range){ keys_prefix(KEYS_CONFIG), keys_end(KEYS_ROLLOUT) };
    struct watch_spec spec = { .key = ranges[0].key,
                               .range_end = ranges[0].end,
                               .start_revision = revision,
                               .id = OF_SUBSCRIPTION,
                               .owner = u };
    CHECK(!u->behind && revision > 0 && revision <= kv_revision(n->machine.kv));
    u->behind = watch_add(n->state.streams->subscriptions->hub, &spec, kv_revision(n->machine.kv));
    arena_close(&scratch);
    parts_again(n);
}

/* What came after a revision is told first. */
void subscription_resume(struct subscription *u, const struct push_message *m)
{
    struct node *n = u->stream->call->node;
    const struct kv *kv = n->machine.kv;
    struct span levels[DELIVERY_LEVELS_MAX];
    const struct delivery_scope *s = u->view->scope;
    int64_t now = kv_revision(kv), revision = m->revision;
    if (u->stream->labels.len && !m->fresh && s->kind != DELIVERY_FLAGS)
        u->relabeled = revision;
    u->seen = revision; /* what another member told may be news here */
    if (revision > now) {
        u->ahead_ms = loop_now_ms(n->loop);
        n->state.streams->subscriptions->ahead = true;
        return;
    }
    tell_anew(u);
    if (m->runs)
        note_due(u, m->runs);
    if (revision == now)
        return;
    if (revision + 1 < kv_compact_revision(kv)) {
        n->metrics.push_compacted++;
        push_tell_plain(u->stream, PUSH_COMPACTED, &u->id, now);
        return;
    }
    size_t count = rest_push_levels(kv, s, revision, &n->turn, levels);
    bool same = count == s->n_levels;
    for (size_t i = 0; i < count && same; i++)
        same = span_equal(levels[i], s->levels[i]);
    if (same)
        fall_behind(u, revision + 1);
    else
        push_tell_plain(u->stream, PUSH_ENVIRONMENT, &u->id, now);
}

/* A client that has seen what this state does not have, though the state was the newest meanwhile:
 * it is one from before, out of a backup. */
void subscription_look_ahead(struct node *n)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    int64_t revision = kv_revision(n->machine.kv);
    bool some = false;
    for (struct push_stream *s = p->ahead ? p->streams : NULL; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling) {
            if (u->ahead_ms && u->seen > revision && stream_is_older(n, u->ahead_ms)) {
                n->metrics.push_compacted++;
                u->seen = revision;
                u->relabeled = 0;
                push_tell_plain(s, PUSH_COMPACTED, &u->id, revision);
            }
            u->ahead_ms = u->seen > revision ? u->ahead_ms : 0;
            if (!u->ahead_ms)
                tell_anew(u);
            some = some || u->ahead_ms;
        }
    p->ahead = some;
}

/* ---- changes ---- */

struct heard {
    const struct kv_change **changes;
    size_t n;
    bool environments; /* what some inherit has changed */
};

/* What a view's watchers heard of one revision, in order, without what is about environments. */
static struct heard hear(const struct watch_batch *batches, size_t n, struct arena *arena)
{
    struct heard h = { .n = 0 };
    size_t total = 0;
    for (size_t i = 0; i < n; i++)
        total += batches[i].n;
    h.changes = ARENA_ARRAY(arena, const struct kv_change *, total);
    for (size_t i = 0; i < n; i++)
        for (size_t k = 0; k < batches[i].n; k++) {
            const struct kv_change *c = batches[i].changes[k];
            size_t at = h.n;
            if (rest_push_of_environments(kv_key(c->now))) {
                h.environments = true;
                continue;
            }
            for (; at > 0 && kv_sub(h.changes[at - 1]->now) > kv_sub(c->now); at--)
                h.changes[at] = h.changes[at - 1];
            h.changes[at] = c;
            h.n++;
        }
    return h;
}

/* True: it looks through other environments than before, and all were told so. */
static bool moved(struct node *n, struct view *v, int64_t revision)
{
    struct span levels[DELIVERY_LEVELS_MAX];
    struct delivery_scope *s = v->scope;
    size_t count = rest_push_levels(n->machine.kv, s, 0, &n->apply, levels);
    bool same = count == s->n_levels;
    for (size_t i = 0; i < count && same; i++)
        same = span_equal(levels[i], s->levels[i]);
    if (same)
        return false;
    delivery_scope_levels(n->state.streams->subscriptions->table, s, levels, count);
    subscription_unwatch(n, v);
    subscription_watch(n, v);
    s->due = revision;
    for (struct subscription *u = v->first, *next; u; u = next) {
        next = u->next;
        subscription_level(u);
        if (subscription_permitted(u->stream, s) == ERR_OK) {
            push_tell_plain(u->stream, PUSH_ENVIRONMENT, &u->id, revision);
            continue;
        }
        int64_t id = u->id;
        struct push_stream *stream = u->stream;
        bool last = !u->next && v->first == u;
        subscription_drop(u);
        push_refuse(stream, PUSH_DENIED, &id, ERR_PERMISSION_DENIED, NULL);
        if (last)
            break; /* the view has gone with it */
    }
    return true;
}

static struct waves_step newest_step(const struct node *n)
{
    int64_t revision = kv_revision(n->machine.kv);
    return (struct waves_step){ .before = rollout_before(config_rollouts(n)),
                                .after = rollout_now(config_rollouts(n)),
                                .from = revision - 1,
                                .revision = revision };
}

/* A rollout has begun while it was behind: from where it is, it reads that history too. */
static void read_waves_too(struct subscription *u, int64_t revision)
{
    int64_t next = u->behind->next_revision > u->seen ? u->behind->next_revision : u->seen + 1;
    subscription_level(u);
    fall_behind(u, next < revision ? next : revision);
}

/* False: no rollout matters to the view, and nobody was told anything. */
static bool tell_each(struct node *n, struct view *v, struct heard h)
{
    struct waves_step w = newest_step(n);
    v->told = w.revision;
    if (!waves_matter(&w, v->scope))
        return false;
    w.changes = h.changes;
    w.n = h.n;
    for (struct subscription *u = v->first; u; u = u->next) {
        if (u->behind && !u->waves)
            read_waves_too(u, w.revision);
        if (u->behind || u->seen >= w.revision)
            continue;
        struct span text = waves_text(n, &w, v->scope, u->stream->labels, &n->apply);
        if (text.len && push_has_room(u->stream)) {
            tell_own(u, w.revision, text);
        } else if (text.len) {
            fall_behind(u, w.revision);
            n->metrics.push_fell_behind++;
        }
    }
    return true;
}

static void tell_view(struct node *n, struct view *v, const struct watch_batch *batches,
                      size_t count)
{
    struct buf *tail = &n->state.streams->subscriptions->tail;
    struct heard h = hear(batches, count, &n->apply);
    int64_t revision = batches[0].changes[0]->now->mod_revision;
    if ((h.environments && moved(n, v, revision)) || tell_each(n, v, h) || !h.n)
        return;
    buf_shrink(tail, KEEP_BYTES);
    if (!rest_push_changes(n->machine.kv, v->scope, h.changes, h.n, &n->apply, tail))
        return;
    v->scope->due = revision;
    for (struct subscription *u = v->first; u; u = u->next) {
        if (u->behind || u->seen >= revision)
            continue;
        if (push_has_room(u->stream)) {
            tell_changes(u, revision, buf_all(tail));
        } else {
            fall_behind(u, revision);
            n->metrics.push_fell_behind++;
        }
    }
}

void subscription_deliver(struct node *n, const struct kv_change *changes, size_t count)
{
    struct watch_batch *batches;
    size_t total;
    watch_match(n->state.streams->subscriptions->hub, changes, count, &n->apply, &batches, &total);
    for (size_t i = 0, end; i < total; i = end) {
        struct view *v = batches[i].watcher->owner;
        CHECK(batches[i].watcher->id == OF_VIEW);
        for (end = i + 1; end < total && batches[end].watcher->owner == v; end++)
            ;
        tell_view(n, v, &batches[i], end - i);
    }
    struct waves_step w = newest_step(n);
    if (w.before == w.after)
        return;
    /* A step of a rollout changes no key that a view watches. */
    for (struct push_stream *s = n->state.streams->subscriptions->streams; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling)
            if (u->view->told != w.revision)
                tell_each(n, u->view, (struct heard){ .n = 0 });
}

/* ---- catching up ---- */

/* Where the revision ends that begins there. */
static size_t revision_end(const struct watch_batch *b, size_t from)
{
    size_t end = from + 1;
    while (end < b->n && b->changes[end]->now->mod_revision == b->changes[from]->now->mod_revision)
        end++;
    return end;
}

/* Made into text once for all of a view who hear the same in a step. */
static const struct view_past *past_of(struct node *n, struct view *v, const struct watch_batch *b)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct buf *tail = &p->tail;
    struct view_past *past = v->past;
    if (past && v->past_step == p->step && past->changes == b->changes && past->n == b->n)
        return past;
    past = ARENA_NEW(&n->apply, struct view_past);
    *past = (struct view_past){ b->changes, b->n, ARENA_ARRAY(&n->apply, struct span, b->n) };
    for (size_t i = 0, end; i < b->n; i = end) {
        end = revision_end(b, i);
        buf_shrink(tail, KEEP_BYTES);
        past->texts[i] = SPAN_NONE;
        if (rest_push_changes(n->machine.kv, v->scope, b->changes + i, end - i, &n->apply, tail))
            past->texts[i] = arena_copy(&n->apply, buf_all(tail));
    }
    v->past = past;
    v->past_step = p->step;
    return past;
}

/* Each revision is compared with the one before it, so that one must not be compacted. */
static void tell_past_waves(struct node *n, struct subscription *u, const struct watch_batch *batch)
{
    int64_t from = batch->changes[0]->now->mod_revision - 1;
    struct arena scratch;
    size_t i = 0;
    if (from < kv_compact_revision(n->machine.kv)) {
        n->metrics.push_compacted++;
        push_tell_plain(u->stream, PUSH_COMPACTED, &u->id, ++from);
        i = revision_end(batch, 0);
    }
    arena_open(&scratch, &n->alloc);
    struct waves_step w = waves_between(n, from, from, &scratch);
    for (size_t end; i < batch->n; i = end) {
        end = revision_end(batch, i);
        waves_advance(n, &w, batch->changes + i, end - i, &scratch);
        struct span text = waves_text(n, &w, u->view->scope, u->stream->labels, &scratch);
        if (text.len && !push_has_room(u->stream)) {
            watch_fall_behind(n->state.streams->subscriptions->hub, batch->watcher, w.revision);
            break;
        }
        if (text.len)
            tell_own(u, w.revision, text);
    }
    arena_close(&scratch);
}

static void tell_past(struct node *n, const struct watch_batch *batch)
{
    struct subscription *u = batch->watcher->owner;
    struct delivery_scope *s = u->view->scope;
    if (u->waves) {
        tell_past_waves(n, u, batch);
        return;
    }
    const struct view_past *past = past_of(n, u->view, batch);
    for (size_t i = 0, end; i < batch->n; i = end) {
        int64_t revision = batch->changes[i]->now->mod_revision;
        end = revision_end(batch, i);
        if (!past->texts[i].len)
            continue;
        if (!push_has_room(u->stream)) {
            watch_fall_behind(n->state.streams->subscriptions->hub, batch->watcher, revision);
            return;
        }
        if (s->due < revision)
            s->due = revision;
        tell_changes(u, revision, past->texts[i]);
    }
}

static void caught_up(struct node *n, struct subscription *u, enum push_tell what)
{
    subscription_level(u);
    push_tell_plain(u->stream, what, &u->id, kv_revision(n->machine.kv));
}

static void is_level(struct node *n, struct watcher *w)
{
    caught_up(n, w->owner, PUSH_PROGRESS);
}

static void lost(struct node *n, struct watcher *w)
{
    n->metrics.push_compacted++;
    caught_up(n, w->owner, PUSH_COMPACTED);
}

static void told_past(struct node *n)
{
    n->state.streams->subscriptions->step++;
}

static bool has_room_again(const struct watcher *w)
{
    const struct subscription *u = w->owner;
    const struct call *call = u->stream->call;
    return call_queued(call) <= admit_stream_bytes(call->node) / 2;
}

bool subscription_waiting(const struct node *n)
{
    struct watch_stats stats;
    watch_stats(n->state.streams->subscriptions->hub, &stats);
    return stats.waiting;
}

bool subscription_catch_up(struct node *n)
{
    return catch_up_turn(n, &n->state.streams->subscriptions->catching);
}

void subscription_past_open(struct subscriptions *p)
{
    p->catching = (struct catch_up){ .hub = p->hub,
                                     .has_room = has_room_again,
                                     .tell = tell_past,
                                     .level = is_level,
                                     .lost = lost,
                                     .told = told_past };
}
