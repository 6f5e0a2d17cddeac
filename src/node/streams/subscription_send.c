/* Sends changes to subscriptions: live as they are applied, and from history to those that lag. */
#include "base/check.h"
#include "api/rest/push/push.h"
#include "node/streams/resolved.h"
#include "node/streams/subscription_large.h"

struct buf *subscription_begin_message(struct subscription *subscription,
                                       enum push_server_type type)
{
    struct buf *b = push_get_message_buffer(subscription->stream);
    struct node *n = subscription->stream->call->node;
    struct span token =
        n->machine.regions ? n->subsystems.hooks->regions->push_token(n) : SPAN_NONE;
    push_begin_message(type, subscription->id, b);
    if (token.len)
        buf_format(b, "\"session\":\"%.*s\",", (int)token.len, (const char *)token.data);
    return b;
}

/* Names the stream's other subscriptions that have yet to be sent this revision, so that a client
 * can apply it to its configs and flags at once. Each ends its replay with a progress message. */
static void write_lagging_siblings(const struct subscription *u, int64_t revision, struct buf *b)
{
    bool some = false;
    for (const struct subscription *o = u->stream->first; o; o = o->sibling) {
        if (o == u || !o->behind || o->seen >= revision)
            continue;
        buf_format(b, "%s%lld", some ? "," : "\"lagging\":[", (long long)o->id);
        some = true;
    }
    if (some)
        buf_text(b, "],");
}

void subscription_send_changes(struct subscription *u, int64_t revision, struct span body,
                               bool is_own)
{
    struct node *n = u->stream->call->node;
    if (body.len > PUSH_CHANGES_BYTES_MAX) {
        n->metrics.push_compacted++;
        push_send_notice(u->stream, PUSH_COMPACTED, &u->id, revision);
    } else {
        struct buf *b = subscription_begin_message(u, PUSH_CHANGES);
        write_lagging_siblings(u, revision, b);
        push_send_message(u->stream, PUSH_CHANGES, u->id ? 0 : revision, buf_all(b), body);
        admit_charge_stream_bytes(u->stream->call, body.len);
        n->metrics.push_changes++;
    }
    u->seen = revision;
    if (u->view->scope->kind == DELIVERY_FLAGS)
        resolved_views_schedule_stream_update(u->stream);
    if (is_own && u->known)
        delivery_due(u->known, revision);
}

/* A client that resumes its subscription may have different labels than before, which can put it in
 * a different rollout wave. So for the keys that were being rolled out at the revision it resumes
 * from, this sends the values that the client should have now. */
static void resend_rollout_values(struct subscription *u)
{
    struct node *n = u->stream->call->node;
    const struct delivery_scope *s = u->view->scope;
    if (u->relabeled && u->relabeled >= kv_compact_revision(n->machine.kv) &&
        rollouts_may_affect_subscription_since(n, s, u->relabeled)) {
        struct rollout_delta w =
            rollout_delta_between_revisions(n, u->relabeled, u->seen, &n->turn);
        w.anew = true;
        struct span text = rollout_encode_changes_for_client(n, &w, s, u->stream->labels, &n->turn);
        if (text.len)
            subscription_send_changes(u, u->seen, text, false);
    }
    u->relabeled = 0;
}

/* Marks a resuming client as out of date if it has received a rollout's changes but has not applied
 * them. `runs` is the last revision that the client has applied. u->seen is the last revision that
 * it has received. */
static void note_due(struct subscription *u, int64_t runs)
{
    struct node *n = u->stream->call->node;
    if (!u->known || runs >= u->seen || runs < kv_compact_revision(n->machine.kv) ||
        !rollouts_may_affect_subscription_since(n, u->view->scope, runs))
        return;
    struct rollout_delta w = rollout_delta_between_revisions(n, runs, u->seen, &n->turn);
    if (rollout_encode_changes_for_client(n, &w, u->view->scope, u->stream->labels, &n->turn).len)
        delivery_due(u->known, runs + 1);
}

/* True if the scope's subscribers are sent a change for this revision. They get none if the
 * revision wrote only inherited configs that their environment overrides. Returns false for a
 * compacted revision. */
static bool revision_changes_scope(struct node *n, const struct delivery_scope *s, int64_t revision,
                                   struct arena *arena)
{
    const struct kv *kv = n->machine.kv;
    struct kv_cursor at = { .revision = revision };
    const struct kv_version *written;
    struct push_encoder encoder;
    struct buf text;
    if (revision < kv_compact_revision(kv))
        return false;
    buf_open(&text, &n->alloc);
    push_encoder_open(&encoder, s, revision, arena, &text);
    while (!encoder.any && kv_past(kv, &at, &written, 1) && written->mod_revision == revision)
        push_encoder_add(&encoder, kv, NULL, written);
    bool found = push_encoder_close(&encoder, NULL);
    buf_close(&text);
    return found;
}

/* Marks a client as out of date if it has read a change but has not applied it. `runs` is the
 * revision that the client has applied.
 *
 * This is for clients that subscribe with the field "reads". They fetch their values with list
 * requests, so they can read a change that this member never sent them.
 *
 * In each environment, this examines only the last write below `prefix`. Writes outside `prefix`
 * are ignored, because they do not change the client's values. Older clients do not acknowledge
 * such writes, so counting them would wrongly mark those clients as out of date. */
static void note_unapplied_read(struct subscription *u, struct span prefix, int64_t runs)
{
    struct node *n = u->stream->call->node;
    struct delivery_scope s = *u->view->scope;
    struct push_range ranges[PUSH_RANGES_MAX];
    struct arena scratch;
    if (!u->known || runs >= u->seen || s.kind != DELIVERY_PREFIX || !span_starts(prefix, s.text))
        return;
    s.text = prefix;
    arena_open(&scratch, &n->alloc);
    size_t count = push_list_key_ranges(&s, &scratch, ranges);
    for (size_t i = 0; i < count && delivery_wanted_revision(u->known) <= runs; i++) {
        int64_t written = kv_revision_at(n->machine.kv, ranges[i].key, ranges[i].end, INT64_MAX);
        /* The first range is the client's own environment, so a write there always affects the
         * client. A write to an ancestor environment may be hidden by an override, so check whether
         * it changed anything that the client sees. */
        if (written > runs && written <= u->seen &&
            (i == 0 || revision_changes_scope(n, &s, written, &scratch)))
            delivery_due(u->known, written);
    }
    arena_close(&scratch);
}

/* Switches a subscription from live changes to reading history. It uses a single watcher, with a
 * key range that spans all of the subscription's ranges. */
static void fall_behind(struct subscription *u, int64_t revision)
{
    struct node *n = u->stream->call->node;
    struct push_range ranges[PUSH_RANGES_MAX];
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    size_t count = push_list_key_ranges(u->view->scope, &scratch, ranges);
    if (count > 1)
        ranges[0] = push_get_enclosing_range(u->view->scope);
    u->waves = rollouts_may_affect_subscription_since(n, u->view->scope, revision - 1);
    if (u->waves)
        ranges[0] = (struct push_range){ keys_prefix(KEYS_CONFIG), keys_prefix_end(KEYS_ROLLOUT) };
    struct watch_spec spec = { .key = ranges[0].key,
                               .range_end = ranges[0].end,
                               .start_revision = revision,
                               .id = OF_SUBSCRIPTION,
                               .owner = u };
    CHECK(!u->behind && revision > 0 && revision <= kv_revision(n->machine.kv));
    u->behind = watch_add(n->state.streams->subscriptions->hub, &spec, kv_revision(n->machine.kv));
    arena_close(&scratch);
    node_schedule_immediate_loop_iteration(n);
}

static bool has_same_ancestry_at(const struct kv *kv, const struct delivery_scope *s,
                                 int64_t revision, struct arena *arena)
{
    struct span levels[DELIVERY_LEVELS_MAX];
    size_t count = push_list_environments(kv, s, revision, arena, levels);
    bool same = count == s->n_levels;
    for (size_t i = 0; i < count && same; i++)
        same = span_equal(levels[i], s->levels[i]);
    return same;
}

/* True if the scope's environment has had its current ancestors at every revision from `revision`
 * on. Every revision matters, because history is replayed with the current ancestors. So a parent
 * that was changed and then changed back makes the result false. The result is also false if there
 * are too many versions to examine. */
static bool has_same_ancestry_since(const struct kv *kv, const struct delivery_scope *s,
                                    int64_t revision, struct arena *arena)
{
    enum { VERSIONS_MAX = 16 };
    const struct kv_version *versions[VERSIONS_MAX];
    struct span own = s->own ? SPAN_NONE : push_own_environment_range(s, arena).key;
    const struct kv_version *record = own.len ? kv_get(kv, own, 0) : NULL;
    if (record && kv_create_revision(record) > revision)
        return false;
    for (size_t i = 0; i < s->n_levels && !s->own; i++) {
        struct span key = ARENA_JOIN(arena, push_get_environments_range().key, s->levels[i]);
        size_t count = kv_versions(kv, key, 0, versions, VERSIONS_MAX);
        for (size_t k = 0; k < count && versions[k]->mod_revision > revision; k++)
            if (k + 1 == VERSIONS_MAX ||
                !has_same_ancestry_at(kv, s, versions[k]->mod_revision, arena))
                return false;
    }
    return has_same_ancestry_at(kv, s, revision, arena);
}

/* Resumes a subscription by first sending the changes after the client's revision. */
void subscription_resume_at(struct subscription *subscription, const struct push_message *m)
{
    struct node *n = subscription->stream->call->node;
    const struct kv *kv = n->machine.kv;
    const struct delivery_scope *s = subscription->view->scope;
    int64_t now = kv_revision(kv), revision = m->revision;
    if (subscription->stream->labels.len && !m->fresh && s->kind != DELIVERY_FLAGS)
        subscription->relabeled = revision;
    /* The client's revision may exceed the store's, if this member lags or was restored from a
     * backup. */
    subscription->seen = revision;
    if (revision > now) {
        subscription->ahead_barrier = read_barrier_begin(n);
        n->state.streams->subscriptions->ahead = true;
        return;
    }
    resend_rollout_values(subscription);
    if (m->runs)
        note_due(subscription, m->runs);
    if (m->runs && m->has_reads)
        note_unapplied_read(subscription, m->reads, m->runs);
    if (revision == now)
        return;
    /* Resuming needs the changes after `revision`. A subscriber that wants to be notified of secret
     * changes also needs the state at `revision` itself, from which deleted secrets are found. */
    int64_t oldest_needed = subscription->wants_secrets ? revision : revision + 1;
    if (oldest_needed < kv_compact_revision(kv)) {
        n->metrics.push_compacted++;
        push_send_notice(subscription->stream, PUSH_COMPACTED, &subscription->id, now);
        return;
    }
    if (has_same_ancestry_since(kv, s, revision, &n->turn))
        fall_behind(subscription, revision + 1);
    else
        push_send_notice(subscription->stream, PUSH_ENVIRONMENT, &subscription->id, now);
}

/* If this member is up to date but lacks a revision that a client has seen, the cluster was
 * restored from a backup. This function tells such clients to read everything again. */
void subscriptions_resync_ahead(struct node *n)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    int64_t revision = kv_revision(n->machine.kv);
    bool some = false;
    for (struct push_stream *s = p->ahead ? p->streams : NULL; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling) {
            if (u->ahead_barrier && u->seen > revision &&
                stream_member_has_caught_up(n, u->ahead_barrier)) {
                n->metrics.push_compacted++;
                u->seen = revision;
                u->relabeled = 0;
                push_send_notice(s, PUSH_COMPACTED, &u->id, revision);
            }
            u->ahead_barrier = u->seen > revision ? u->ahead_barrier : 0;
            if (!u->ahead_barrier)
                resend_rollout_values(u);
            some = some || u->ahead_barrier;
        }
    p->ahead = some;
}

/* ---- changes ---- */

/* What the watchers of one view matched in a revision. */
struct view_changes {
    const struct kv_change **changes; /* set by collect_changes */
    size_t n;
    struct revision_part part;
    bool environments; /* the inheritance of some environment has changed */
};

/* True if a revision has more writes or longer values than an ordinary transaction. */
static bool is_large(const struct node *n, const struct kv_change *changes, size_t count)
{
    size_t bytes = 0;
    if (count > SMALL_MESSAGE_CHANGES_MAX)
        return true;
    for (size_t i = 0; i < count; i++)
        bytes += changes[i].now->value_size;
    return bytes > (size_t)n->params.request_bytes_max;
}

static bool is_about_environments(const struct watch_batch *b)
{
    return push_is_environment_key(kv_key(b->changes[0]->now));
}

/* A change to an environment's definition is not counted; it only sets `environments`. */
static struct view_changes measure_changes(const struct watch_batch *batches, size_t n)
{
    struct view_changes h = { .part = { batches[0].changes[0]->now->mod_revision, UINT32_MAX, 0 } };
    for (const struct watch_batch *b = batches; b < batches + n; b++) {
        if (is_about_environments(b)) {
            h.environments = true;
            continue;
        }
        struct revision_part part = revision_part_of(b->changes, b->n);
        h.part.first = part.first < h.part.first ? part.first : h.part.first;
        h.part.last = part.last > h.part.last ? part.last : h.part.last;
        h.n += b->n;
    }
    return h;
}

/* Merges the batches, each of which is in order, into h->changes. */
static void collect_changes(const struct watch_batch *batches, size_t n, struct arena *arena,
                            struct view_changes *h)
{
    const struct kv_change **all = ARENA_ARRAY(arena, const struct kv_change *, h->n + 1);
    size_t merged = 0;
    for (const struct watch_batch *b = batches; b < batches + n; b++) {
        size_t old = merged, added = is_about_environments(b) ? 0 : b->n;
        for (size_t at = merged += added; added;)
            all[--at] = old && kv_sub_revision(all[old - 1]->now) >
                                    kv_sub_revision(b->changes[added - 1]->now)
                            ? all[--old]
                            : b->changes[--added];
    }
    h->changes = all;
}

/* Checks whether the view's chain of inherited environments has changed. If so, notifies all
 * subscribers and returns true. */
static bool update_inheritance(struct node *n, struct view *v, int64_t revision)
{
    struct span levels[DELIVERY_LEVELS_MAX];
    struct delivery_scope *s = v->scope;
    if (has_same_ancestry_at(n->machine.kv, s, 0, &n->apply))
        return false;
    size_t count = push_list_environments(n->machine.kv, s, 0, &n->apply, levels);
    delivery_scope_levels(n->state.streams->subscriptions->table, s, levels, count);
    subscription_remove_view_watchers(n, v);
    subscription_add_view_watchers(n, v);
    s->due = revision;
    for (struct subscription *u = v->first, *next; u; u = next) {
        next = u->next;
        /* Skip a subscription with `resolve`, which is authorized again before its next update
         * anyway. */
        if (u->resolved)
            continue;
        subscription_stop_history_replay(u);
        if (subscription_check_permission(u->stream, s) == ERR_OK) {
            push_send_notice(u->stream, PUSH_ENVIRONMENT, &u->id, revision);
            continue;
        }
        bool last = !u->next && v->first == u;
        subscription_send_denial(u->stream, u->id, ERR_PERMISSION_DENIED, s);
        subscription_drop(u);
        if (last)
            break; /* the view was freed with its last subscription */
    }
    return true;
}

static struct rollout_delta newest_step(const struct node *n)
{
    int64_t revision = kv_revision(n->machine.kv);
    return (struct rollout_delta){ .before = rollout_index_previous(config_get_rollout_index(n)),
                                   .after =
                                       rollout_get_active_rollouts(config_get_rollout_index(n)),
                                   .from = revision - 1,
                                   .revision = revision };
}

/* Restarts the history replay of a lagging subscription at its current position, this time
 * including the keys that hold rollout state. Called when a rollout starts during the replay. */
static void read_waves_too(struct subscription *u, int64_t revision)
{
    int64_t next = u->behind->next_revision > u->seen ? u->behind->next_revision : u->seen + 1;
    subscription_stop_history_replay(u);
    fall_behind(u, next < revision ? next : revision);
}

static bool accepts_changes(const struct subscription *u)
{
    return push_has_queue_space(u->stream) &&
           admit_stream_is_within_iteration_budget(u->stream->call);
}

/* Sends each subscriber the changes that apply to its rollout wave. Returns false, and sends
 * nothing, if no rollout affects the view. */
static bool send_per_subscriber(struct node *n, struct view *v, struct view_changes h)
{
    struct rollout_delta w = newest_step(n);
    v->delivered_revision = w.revision;
    if (!rollout_delta_affects(&w, v->scope))
        return false;
    w.changes = h.changes;
    w.n = h.n;
    for (struct subscription *u = v->first; u; u = u->next) {
        if (u->behind && !u->waves)
            read_waves_too(u, w.revision);
        if (u->behind || u->seen >= w.revision)
            continue;
        struct span text =
            rollout_encode_changes_for_client(n, &w, v->scope, u->stream->labels, &n->apply);
        /* For a subscription with `resolve`, only record that the client must acknowledge this
         * revision. resolved.c sends the new values separately. */
        if (u->resolved) {
            if (text.len && u->known)
                delivery_due(u->known, w.revision);
        } else if (text.len && accepts_changes(u)) {
            subscription_send_changes(u, w.revision, text, true);
        } else if (text.len) {
            fall_behind(u, w.revision);
            n->metrics.push_fell_behind++;
        }
    }
    return true;
}

/* Leaves the encoding to later loop iterations. The subscribers get later revisions from history.
 */
static void send_later(struct node *n, struct view *v, struct revision_part part)
{
    struct rollout_delta w = newest_step(n);
    const struct rollout_delta *waves = rollout_delta_affects(&w, v->scope) ? &w : NULL;
    v->delivered_revision = part.revision;
    if (!waves)
        large_message_announce(n, v, part);
    for (struct subscription *u = v->first; u; u = u->next) {
        if (waves && u->behind && !u->waves)
            read_waves_too(u, part.revision);
        if (u->behind || u->seen >= part.revision)
            continue;
        if (!u->resolved) {
            fall_behind(u, part.revision);
            large_message_await(u, part, waves);
        } else if (waves && u->known) {
            delivery_due(u->known, part.revision); /* It gets a view, even an empty one. */
        }
    }
}

static void send_to_view(struct node *n, struct view *v, const struct watch_batch *batches,
                         size_t count, bool large)
{
    struct buf *tail = &n->state.streams->subscriptions->tail;
    struct view_changes h = measure_changes(batches, count);
    int64_t revision = h.part.revision;
    if (h.environments && update_inheritance(n, v, revision))
        return;
    if (large && h.n) {
        send_later(n, v, h.part);
        return;
    }
    collect_changes(batches, count, &n->apply, &h);
    if (send_per_subscriber(n, v, h) || !h.n)
        return;
    buf_shrink(tail, KEEP_BYTES);
    if (!push_encode_changes(n->machine.kv, v->scope, h.changes, h.n, &n->apply, tail))
        return;
    v->scope->due = revision;
    for (struct subscription *u = v->first; u; u = u->next) {
        if (u->behind || u->resolved || u->seen >= revision)
            continue;
        if (accepts_changes(u)) {
            subscription_send_changes(u, revision, buf_all(tail), false);
        } else {
            fall_behind(u, revision);
            n->metrics.push_fell_behind++;
        }
    }
}

void subscription_deliver_changes(struct node *n, const struct kv_change *changes, size_t count)
{
    struct watch_batch *batches;
    size_t total;
    bool large = is_large(n, changes, count);
    watch_match_changes(n->state.streams->subscriptions->hub, changes, count, &n->apply, &batches,
                        &total);
    for (size_t i = 0, end; i < total; i = end) {
        struct view *v = batches[i].watcher->owner;
        CHECK(batches[i].watcher->id == OF_VIEW);
        for (end = i + 1; end < total && batches[end].watcher->owner == v; end++)
            ;
        send_to_view(n, v, &batches[i], end - i, large);
    }
    struct rollout_delta w = newest_step(n);
    if (w.before == w.after)
        return;
    /* A rollout has changed. That can give clients new values without changing any key that they
     * watch. So also check the subscriptions whose watchers matched nothing in this revision. */
    for (struct push_stream *s = n->state.streams->subscriptions->streams; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling)
            if (u->view->delivered_revision != w.revision)
                send_per_subscriber(n, u->view, (struct view_changes){ .n = 0 });
}

/* ---- catching up ---- */

/* Returns the index after the last change with the same revision as change `from`. */
static size_t revision_end(const struct watch_batch *b, size_t from)
{
    size_t low = from + 1, high = b->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (b->changes[middle]->now->mod_revision == b->changes[from]->now->mod_revision)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Encodes the revision that starts at index `from` of a batch of past changes. The result is
 * cached, so that all subscribers of the view that receive this batch in the same catch-up step
 * share one encoding. The batch's later revisions are encoded only when a subscriber has queue
 * space for them. */
static struct span encode_past_revision(struct node *n, struct view *v, const struct watch_batch *b,
                                        size_t from)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct view_history *past = v->past;
    if (!past || v->past_step != p->step || past->changes != b->changes || past->n != b->n) {
        past = v->past = ARENA_NEW(&n->apply, struct view_history);
        *past = (struct view_history){ .changes = b->changes,
                                       .n = b->n,
                                       .texts = ARENA_ARRAY(&n->apply, struct span, b->n) };
        v->past_step = p->step;
    }
    CHECK(from <= past->n_encoded);
    if (from == past->n_encoded) {
        past->n_encoded = revision_end(b, from);
        buf_shrink(&p->tail, KEEP_BYTES);
        bool any = push_encode_changes(n->machine.kv, v->scope, b->changes + from,
                                       past->n_encoded - from, &n->apply, &p->tail);
        past->texts[from] = any ? arena_copy(&n->apply, buf_all(&p->tail)) : SPAN_NONE;
    }
    return past->texts[from];
}

/* Sends past changes to a subscription that a rollout affects. The changes of revision N are
 * computed by comparing it with N-1. If N-1 is compacted, the client gets a PUSH_COMPACTED notice
 * in place of those changes. */
static void send_rollout_history(struct node *n, struct subscription *u,
                                 const struct watch_batch *batch)
{
    /* Encoding a byte for a single subscriber costs as much as copying this many bytes. */
    enum { ENCODING_COST = 7 };
    int64_t from = batch->changes[0]->now->mod_revision - 1;
    struct arena scratch;
    size_t i = 0;
    if (from < kv_compact_revision(n->machine.kv)) {
        n->metrics.push_compacted++;
        push_send_notice(u->stream, PUSH_COMPACTED, &u->id, ++from);
        i = revision_end(batch, 0);
    }
    arena_open(&scratch, &n->alloc);
    struct rollout_delta w = rollout_delta_between_revisions(n, from, from, &scratch);
    for (size_t end; i < batch->n; i = end) {
        end = revision_end(batch, i);
        if (end - i > SMALL_MESSAGE_CHANGES_MAX) {
            struct revision_part part = revision_part_of(batch->changes + i, end - i);
            w = rollout_delta_between_revisions(n, part.revision - 1, part.revision, &scratch);
            large_message_await(u, part, &w);
            break;
        }
        rollout_delta_advance_to_next_revision(n, &w, batch->changes + i, end - i, &scratch);
        struct span text =
            rollout_encode_changes_for_client(n, &w, u->view->scope, u->stream->labels, &scratch);
        if (text.len && !accepts_changes(u)) {
            watch_mark_unsynced(n->state.streams->subscriptions->hub, batch->watcher, w.revision);
            break;
        }
        if (text.len)
            subscription_send_changes(u, w.revision, text, true);
        admit_charge_stream_bytes(u->stream->call, ENCODING_COST * text.len);
    }
    arena_close(&scratch);
}

static void send_history(struct node *n, const struct watch_batch *batch)
{
    struct subscription *u = batch->watcher->owner;
    struct delivery_scope *s = u->view->scope;
    /* Check first, so as not to encode changes that cannot be sent. */
    if (!admit_stream_is_within_iteration_budget(u->stream->call)) {
        watch_mark_unsynced(n->state.streams->subscriptions->hub, batch->watcher,
                            batch->changes[0]->now->mod_revision);
        return;
    }
    if (u->waves) {
        send_rollout_history(n, u, batch);
        return;
    }
    for (size_t i = 0, end; i < batch->n; i = end) {
        int64_t revision = batch->changes[i]->now->mod_revision;
        end = revision_end(batch, i);
        if (end - i > SMALL_MESSAGE_CHANGES_MAX) {
            large_message_await(u, revision_part_of(batch->changes + i, end - i), NULL);
            return;
        }
        struct span text = encode_past_revision(n, u->view, batch, i);
        if (!text.len)
            continue;
        if (!accepts_changes(u)) {
            watch_mark_unsynced(n->state.streams->subscriptions->hub, batch->watcher, revision);
            return;
        }
        if (s->due < revision)
            s->due = revision;
        subscription_send_changes(u, revision, text, false);
    }
}

static void caught_up(struct node *n, struct subscription *u, enum push_server_type what)
{
    subscription_stop_history_replay(u);
    push_send_notice(u->stream, what, &u->id, kv_revision(n->machine.kv));
}

static void on_caught_up(struct node *n, struct watcher *w)
{
    caught_up(n, w->owner, PUSH_PROGRESS);
}

static void on_compacted(struct node *n, struct watcher *w)
{
    n->metrics.push_compacted++;
    caught_up(n, w->owner, PUSH_COMPACTED);
}

static void on_step_done(struct node *n)
{
    n->state.streams->subscriptions->step++;
}

static bool has_drained(const struct watcher *w)
{
    const struct subscription *u = w->owner;
    struct call *call = u->stream->call;
    return !u->awaited && admit_stream_has_drained(call) &&
           !login_stream_credential_ended(call, u->stream->user);
}

bool subscriptions_await_space(const struct node *n)
{
    struct watch_stats stats;
    watch_stats(n->state.streams->subscriptions->hub, &stats);
    return stats.waiting || resolved_views_have_waiters(n);
}

bool subscriptions_catch_up_step(struct node *n)
{
    return catch_up_lagging_watchers_step(n, &n->state.streams->subscriptions->catching);
}

void subscriptions_init_catch_up_callbacks(struct subscriptions *subscriptions)
{
    subscriptions->catching = (struct watcher_catch_up){ .hub = subscriptions->hub,
                                                         .has_room = has_drained,
                                                         .tell = send_history,
                                                         .level = on_caught_up,
                                                         .lost = on_compacted,
                                                         .told = on_step_done };
}
