/* Watch streams: many watchers behind one etcd, REST or flagd call.
 *
 * A stream has a limited queue (--watch-queue-bytes). When it is full, its watchers fall behind:
 * live delivery skips them, and they are served from history (catch_up.h) once the client has read
 * more. A slow watcher therefore costs only its own queue. */
#include "node/streams/streams_int.h"
#include "api/rest/push/push.h"
#include "api/rest/push/watch.h"
#include "base/check.h"
#include "base/map.h"
#include "core/rollout/rollout.h"
#include "node/streams/flag_scope.h"
#include "node/streams/secret_rotation.h"

/* A flag's schedule is reported this late, because the client may evaluate the flag on a member
 * whose clock is behind. */
enum { SCHEDULE_DELAY_MS = 1000 };
/* Schedules are checked in steps, because each stream may have to load its flags into the cache. */
enum { SCHEDULE_STEP_US = 2000 };

struct watch_stream {
    struct work work;
    struct node *node;
    struct call *call;
    struct watch_stream *next, *prev;
    /* Keyed by watch ID. An entry that points to the stream itself is a compacted watch that the
     * client has not canceled yet. */
    struct map watchers;
    struct watcher *first; /* list of all watchers, linked by link[0] and link[1] */
    int64_t next_id;
    struct span user;     /* authenticated user, in the call's arena; empty if none */
    bool etcd;            /* false for REST and flagd */
    bool progress_wanted; /* a progress request is waiting for lagging watchers */
    bool progress_due;    /* A REST stream's periodic notification has not been sent yet. */
    bool asked;           /* at least one request has arrived */
    bool ends;            /* end the stream once the current batches are delivered */
    enum err ends_with;
    /* A flag stream also watches the ancestors and shared rules that its user may not read, because
     * readable flags can depend on them. This has a bit for the ID of each such watcher. */
    uint32_t unreadable;
    struct flag_scope scope;
    /* A flag stream has reported the schedules up to from_ms, and has none to report before
     * until_ms. A change of the flags resets until_ms to 0. */
    struct flagset_period schedules;
    /* The client's revision if it is newer than the store's, and a read barrier from then. */
    int64_t ahead;
    uint64_t ahead_barrier;
    struct delayed_progress progress;
};

static void on_call_ended(struct call *call);
static void send_due_progress(void *context);
static const struct work_ops watch_work = { .gone = on_call_ended,
                                            .endless = true,
                                            .watches = true };

void watch_stream_open(struct call *call)
{
    struct node *n = call->node;
    struct watch_stream *s = mem_zero(&n->alloc, sizeof(*s));
    s->node = n;
    s->call = call;
    s->etcd = call->method && call->method->api == GRPC_ETCD;
    s->progress =
        (struct delayed_progress){ .call = call, .send = send_due_progress, .context = s };
    s->scope.id = call_flagd(call) ? call_flagd(call)->scope : 0;
    map_open(&s->watchers, &n->alloc);
    s->next = n->state.streams->watches;
    if (s->next)
        s->next->prev = s;
    n->state.streams->watches = s;
    n->state.streams->n_watches++;
    call_push_work_item(call, &s->work, &watch_work);
}

static void remove_watcher(struct watch_stream *s, struct watcher *w)
{
    struct watcher *before = w->link[0], *after = w->link[1];
    if (before)
        before->link[1] = after;
    else
        s->first = after;
    if (after)
        after->link[0] = before;
    map_remove(&s->watchers, (uint64_t)w->id);
    watch_remove(s->node->state.streams->hub, w);
}

static void on_call_ended(struct call *call)
{
    struct watch_stream *s = call_watch(call);
    struct node *n = s->node;
    stream_cancel_progress_notification(&s->progress);
    while (s->first)
        remove_watcher(s, s->first);
    map_close(&s->watchers);
    if (n->state.streams->schedule_cursor == s)
        n->state.streams->schedule_cursor = s->next;
    if (s->prev)
        s->prev->next = s->next;
    else
        n->state.streams->watches = s->next;
    if (s->next)
        s->next->prev = s->prev;
    n->state.streams->n_watches--;
    mem_free(&n->alloc, s, sizeof(*s));
}

/* A stream that has lost its credential has no space, so it gets no events before it is ended. */
static bool has_queue_space(const struct watch_stream *s)
{
    return admit_stream_has_space(s->call) && !login_stream_credential_ended(s->call, s->user);
}

/* ---- sending ---- */

static enum rest_watch_form form_of(const struct watch_stream *s)
{
    return call_is_websocket(s->call) ? REST_WEBSOCKET : (enum rest_watch_form)s->call->rest->form;
}

/* Returns how many changes, starting at `from`, fit in one message: whole revisions up to the size
 * limit, or a single revision of any size. Clients accept 4 MiB by default. */
static size_t changes_per_message(const struct node *n, const struct watch_batch *b, size_t from)
{
    size_t whole = from, i = from, bytes = 0, max = (size_t)n->params.request_bytes_max;
    if (b->changes[from]->now->mod_revision == b->changes[b->n - 1]->now->mod_revision)
        return b->n - from;
    for (; i < b->n; i++) {
        const struct kv_change *c = b->changes[i];
        if (i > from && c->now->mod_revision != b->changes[i - 1]->now->mod_revision)
            whole = i;
        bytes += kv_key(c->now).len + c->now->value_size;
        bytes += b->watcher->prev_kv && c->prev ? kv_key(c->now).len + c->prev->value_size : 0;
        if (bytes > max && whole > from)
            return whole - from;
    }
    return b->n - from;
}

static void end_later(struct watch_stream *s, enum err e)
{
    s->ends = s->node->state.streams->some_end = true;
    s->ends_with = e;
}

/* Ends the stream if an event cannot be sent, so that the client does not miss it unknowingly. */
static void emit_text(void *context, struct span text)
{
    struct watch_stream *s = context;
    struct node *n = s->node;
    if (s->ends)
        return;
    enum err e = call_send_event_using_encoding_cache(s->call, text, &n->state.streams->rest_events,
                                                      &n->apply);
    if (e != ERR_OK)
        end_later(s, e);
}

/* Hands a large batch to the network thread for encoding; returns false if it was not sent. Small
 * events are encoded once for all watchers, because copying them costs the core less than deferring
 * each watcher's message. */
static bool send_deferred(struct watch_stream *s, const struct watch_batch *batch, int64_t revision)
{
    enum { DEFER_FROM_BYTES = 1024, PAIR_BYTES = 128 /* overhead per pair, with a typical key */ };
    size_t bytes = 0;
    for (size_t i = 0; i < batch->n; i++)
        bytes += PAIR_BYTES + batch->changes[i]->now->value_size;
    if (bytes < DEFER_FROM_BYTES || batch->watcher->fragment)
        return false;
    struct arena *outbound = call_get_arena_for_deferred_encoding(s->call);
    if (!outbound)
        return false;
    bytes = 0;
    for (size_t i = 0; i < batch->n; i++) {
        const struct kv_version *both[] = { batch->changes[i]->now, batch->changes[i]->prev };
        bytes += admit_estimate_pairs_size(both, batch->watcher->prev_kv && both[1] ? 2 : 1, false);
    }
    call_send_grpc_with_deferred_encoding(
        s->call, etcd_defer_event_encoding(&s->node->header, revision, batch, bytes, outbound));
    return true;
}

static void send_message(struct watch_stream *s, const struct watch_batch *batch,
                         struct etcd_events *alike)
{
    struct node *n = s->node;
    int64_t revision = kv_revision(n->machine.kv);
    n->metrics.watch_events += batch->n;
    s->schedules.until_ms = 0;
    batch->watcher->spoke = true;
    batch->watcher->progress_due = s->progress_due = false;
    if (call_flagd(s->call)) {
        call_flagd_send_changes(s->call, s->user, batch);
        if (call_flagd(s->call)->error != ERR_OK)
            end_later(s, call_flagd(s->call)->error);
        return;
    }
    if (!s->etcd) {
        rest_watch_encode_events(n->machine.kv, batch, form_of(s), &n->state.streams->rest_events,
                                 &n->apply, emit_text, s);
        return;
    }
    if (send_deferred(s, batch, revision))
        return;
    size_t size_max = (size_t)n->params.request_bytes_max;
    for (size_t next = 0; next < batch->n;) {
        struct buf *message = call_message_begin(s->call);
        etcd_watch_events(&n->header, revision, batch, &next, size_max, alike, message);
        call_message_end(s->call);
    }
}

static bool is_in_scope(struct watch_stream *s, const struct watch_batch *batch)
{
    bool some = false;
    for (size_t i = 0; i < batch->n; i++)
        some |= flag_scope_has_change(&s->scope, s->call, s->user, batch->changes[i]);
    return some;
}

/* Sends as many events as the queue allows. The watcher falls behind for the rest. */
static void send_events(struct watch_stream *s, const struct watch_batch *batch,
                        struct etcd_events *alike)
{
    struct node *n = s->node;
    if (s->scope.id && !is_in_scope(s, batch))
        return;
    for (size_t at = 0, count; at < batch->n && !s->ends; at += count) {
        if (!has_queue_space(s) || !admit_stream_is_within_iteration_budget(s->call)) {
            n->metrics.watch_fell_behind += batch->watcher->synced;
            watch_mark_unsynced(n->state.streams->hub, batch->watcher,
                                batch->changes[at]->now->mod_revision);
            return;
        }
        count = changes_per_message(n, batch, at);
        size_t before = call_queued_bytes(s->call);
        send_message(s, &(struct watch_batch){ batch->watcher, batch->changes + at, count }, alike);
        size_t after = call_queued_bytes(s->call);
        admit_charge_stream_bytes(s->call, after > before ? after - before : 0);
    }
}

static bool all_caught_up(const struct watch_stream *s)
{
    int64_t revision = kv_revision(s->node->machine.kv);
    for (const struct watcher *w = s->first; w; w = w->link[1])
        if (!watch_is_level(w, revision))
            return false;
    return true;
}

static void send_progress(struct watch_stream *s, int64_t id)
{
    int64_t revision = kv_revision(s->node->machine.kv);
    etcd_watch_progress(&s->node->header, revision, id, call_message_begin(s->call));
    call_message_end(s->call);
}

static void send_watcher_progress(struct watch_stream *s, struct watcher *w)
{
    if (!w->progress_due || !watch_is_level(w, kv_revision(s->node->machine.kv)))
        return;
    w->progress_due = false;
    send_progress(s, w->id);
}

/* Answers RequestProgress with one response for the whole stream, with ID -1, once all its watchers
 * have caught up, in order with the events (etcd #15220). etcd's progressAll in
 * mvcc/watchable_store.go drops the request instead. */
static void answer_progress(struct watch_stream *s)
{
    if (s->progress_wanted && all_caught_up(s)) {
        s->progress_wanted = false;
        send_progress(s, -1);
    }
}

/* Ends the streams marked by end_later: those that were compacted, and those with a message that
 * cannot be sent. This must wait until delivery is done, because other watchers of the same stream
 * may be in the batches. */
static void end_marked_streams(struct node *n)
{
    if (!n->state.streams->some_end)
        return;
    n->state.streams->some_end = false;
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->ends)
            call_end(s->call, s->ends_with);
    }
}

static void clear_rest_event_cache(struct node *n)
{
    struct map *cache = &n->state.streams->rest_events;
    if (!cache->n)
        return;
    map_close(cache);
    map_open(cache, &n->alloc);
}

void watch_stream_deliver_changes(struct node *n, const struct machine_done *d)
{
    struct watch_batch *batches;
    size_t n_batches;
    struct etcd_events alike = { .arena = &n->apply };
    size_t deferred =
        watch_match_sorted_changes(n->state.streams->hub, d->changes, d->n_changes, d->runs,
                                   d->n_runs, &n->apply, &batches, &n_batches);
    if (deferred) {
        n->metrics.watch_fell_behind += deferred;
        n->state.streams->behind.idle = 0;
        node_schedule_immediate_loop_iteration(n);
    }
    for (size_t i = 0; i < n_batches; i++)
        send_events(batches[i].watcher->owner, &batches[i], &alike);
    clear_rest_event_cache(n);
    end_marked_streams(n);
}

static bool is_ofrep(const struct watch_stream *s)
{
    return !s->etcd && !call_flagd(s->call) && form_of(s) == REST_REFETCH;
}

static bool is_flag_stream(const struct watch_stream *s)
{
    return call_flagd(s->call) || is_ofrep(s);
}

static bool affects_flags_below(const struct kv_change *c, struct span prefix)
{
    struct keys_buffer buffer;
    struct span flag = rollout_override_key_to_flag_key(kv_key(c->now), &buffer);
    return span_starts(flag.len ? flag : kv_key(c->now), prefix);
}

static void send_to_flag_streams(struct node *n, const struct kv_change *changes, size_t count)
{
    if (!count)
        return;
    struct watch_batch b = { .changes = ARENA_ARRAY(&n->apply, const struct kv_change *, count) };
    for (struct watch_stream *s = n->state.streams->watches; s; s = s->next) {
        const struct flagd_call *f = call_flagd(s->call);
        b.watcher = is_flag_stream(s) ? s->first : NULL;
        for (; b.watcher && !s->ends; b.watcher = b.watcher->link[1]) {
            struct span prefix, end;
            watch_range(b.watcher, &prefix, &end);
            b.n = 0;
            for (size_t i = 0; i < count; i++)
                if (affects_flags_below(&changes[i], prefix) &&
                    flag_scope_has_change(&s->scope, s->call, s->user, &changes[i]))
                    b.changes[b.n++] = &changes[i];
            /* A stream that misses these changes must end, even if its account is enabled again. */
            if (b.n && login_stream_credential_ended(s->call, s->user))
                s->call->caller.lost = true;
            else if (b.n && f && (f->ask == FLAGD_SYNC || !f->ready))
                stream_send_progress(&s->progress);
            else if (b.n)
                send_message(s, &b, NULL);
        }
    }
    end_marked_streams(n);
}

/* Sends flag streams the changes that a rollout or a local override causes. These are not in the
 * history of the flags, so they are sent even if the queue is full; there is only one per wave or
 * switch. Only the large messages of flagd wait. Other watches see only stored values. */
void watch_stream_send_rollout_changes(struct node *n, const struct kv_change *own, size_t n_own)
{
    struct kv_change *changes;
    size_t count = rollout_synthesize_flag_change_events(config_get_rollout_index(n), n->machine.kv,
                                                         &n->apply, &changes);
    send_to_flag_streams(n, changes, count);
    count = 0;
    for (size_t i = 0; i < n_own; i++) {
        if (!span_starts(kv_key(own[i].now), ROLLOUT_OVERRIDES))
            continue;
        if (!count)
            changes = ARENA_ARRAY(&n->apply, struct kv_change, n_own);
        changes[count++] = own[i];
    }
    send_to_flag_streams(n, changes, count);
}

static void send_schedule_changes(struct watch_stream *s, int64_t now_ms)
{
    struct node *n = s->node;
    const struct flagd_call *f = call_flagd(s->call);
    struct flagset_period elapsed = { s->schedules.from_ms, now_ms };
    if (f)
        call_flagd_note_uncounted(s->call, s->user);
    if (f && f->ask == FLAGD_SYNC)
        return; /* In-process providers evaluate schedules themselves. */
    if (f && !f->ready)
        return; /* The initial messages will name every flag. */
    if ((elapsed.from_ms <= now_ms && now_ms < s->schedules.until_ms) || !has_queue_space(s))
        return;
    struct flagset *set = flagsets_get(config_get_flag_cache(n), n->machine.kv,
                                       f ? f->environment : s->call->rest->chain[0]);
    struct flagset_period stable = flagset_cacheable_period(set, now_ms);
    s->schedules = (struct flagset_period){ now_ms, stable.until_ms };
    if (stable.from_ms <= elapsed.from_ms)
        return;
    if (f)
        call_flagd_send_names(s->call, s->user, &elapsed);
    else
        call_send_text(s->call, rest_watch_encode_compacted_event(kv_revision(n->machine.kv),
                                                                  REST_REFETCH, &n->turn));
}

bool watch_stream_check_schedules_step(struct node *n)
{
    struct watch_stream **cursor = &n->state.streams->schedule_cursor;
    if (!*cursor)
        return false;
    int64_t now_ms = loop_wall_ms(n->loop) - SCHEDULE_DELAY_MS, began_us = loop_clock_us();
    while (*cursor) {
        struct watch_stream *s = *cursor;
        *cursor = s->next;
        if (!s->first || s->call->ended || !is_flag_stream(s))
            continue;
        send_schedule_changes(s, now_ms);
        if (loop_clock_us() - began_us >= SCHEDULE_STEP_US)
            break;
    }
    return *cursor != NULL;
}

void watch_stream_send_schedule_changes(struct node *n)
{
    if (!n->state.streams->schedule_cursor)
        n->state.streams->schedule_cursor = n->state.streams->watches;
    if (watch_stream_check_schedules_step(n))
        node_schedule_immediate_loop_iteration(n);
}

/* Returns the revision up to which all of a watcher's events have been sent. */
static int64_t delivered_revision(const struct node *n, const struct watcher *w)
{
    return w->synced ? kv_revision(n->machine.kv) : w->next_revision - 1;
}

static bool watches_secrets(const struct watch_stream *s)
{
    return !s->etcd && s->call->rest && s->call->rest->watches_secrets;
}

void watch_stream_list_secret_watches(struct node *n, struct secret_rotation *r)
{
    for (struct watch_stream *s = n->state.streams->watches; s; s = s->next) {
        if (!watches_secrets(s) || !s->first || s->call->ended)
            continue;
        struct secret_watch w = { s->call, stream_get_user(s->call, &s->user),
                                  delivered_revision(n, s->first) };
        secret_rotation_queue_event(r, &w);
    }
}

/* ---- catching up ---- */

static void end_compacted_at(struct node *n, struct watcher *w, int64_t compacted)
{
    struct watch_stream *s = w->owner;
    int64_t id = w->id;
    n->metrics.watch_compacted++;
    if (s->etcd) {
        /* etcd omits the header revision from this response. */
        etcd_watch_canceled(&n->header, 0, id, compacted, false, "", call_message_begin(s->call));
        call_message_end(s->call);
        remove_watcher(s, w);
        /* As in etcd, the ID stays in use until the client cancels it. */
        map_set(&s->watchers, (uint64_t)id, s);
        answer_progress(s);
        return;
    }
    remove_watcher(s, w);
    if (!s->ends && !call_flagd(s->call))
        call_send_text(s->call,
                       rest_watch_encode_compacted_event(compacted, form_of(s), &n->apply));
    if (!s->ends)
        end_later(s, call_flagd(s->call) ? ERR_COMPACTED : ERR_OK); /* the client reconnects */
}

static void end_compacted(struct node *n, struct watcher *w)
{
    int64_t compacted = kv_compact_revision(n->machine.kv);
    int64_t rejoined = watcher_rejoin_compact_revision(n, w);
    end_compacted_at(n, w, rejoined > compacted ? rejoined : compacted);
}

static bool has_drained(const struct watcher *w)
{
    const struct watch_stream *s = w->owner;
    return admit_stream_has_drained(s->call) && !login_stream_credential_ended(s->call, s->user);
}

/* Once the stream's queue is full, pauses all its watchers so that none reads history in vain. */
static void send_history(struct node *n, const struct watch_batch *batch)
{
    struct watch_stream *s = batch->watcher->owner;
    bool read = batch->watcher->run;
    send_events(s, batch, &n->state.streams->alike);
    if (read && !batch->watcher->run)
        for (struct watcher *w = s->first; w; w = w->link[1])
            watch_pause_catch_up(n->state.streams->hub, w);
}

static void on_caught_up(struct node *n, struct watcher *w)
{
    struct watch_stream *s = w->owner;
    (void)n;
    answer_progress(s);
    if (s->etcd && w->progress_due && has_queue_space(s))
        send_watcher_progress(s, w);
    else if (w->progress_due || s->progress_due)
        stream_send_progress(&s->progress);
}

static void on_step_done(struct node *n)
{
    n->state.streams->alike = (struct etcd_events){ .arena = &n->apply };
    clear_rest_event_cache(n);
    end_marked_streams(n);
}

void watch_stream_init(struct node *n)
{
    n->state.streams->alike.arena = &n->apply;
    map_open(&n->state.streams->rest_events, &n->alloc);
    n->state.streams->behind = (struct watcher_catch_up){ .hub = n->state.streams->hub,
                                                          .has_room = has_drained,
                                                          .tell = send_history,
                                                          .level = on_caught_up,
                                                          .lost = end_compacted,
                                                          .told = on_step_done };
}

bool watch_stream_catch_up(struct node *n)
{
    end_marked_streams(n);
    return catch_up_lagging_watchers_step(n, &n->state.streams->behind);
}

/* ---- requests ---- */

static void send_created(struct watch_stream *s, int64_t id, int64_t start_revision)
{
    struct node *n = s->node;
    int64_t revision = kv_revision(n->machine.kv);
    if (s->etcd) {
        etcd_watch_created(&n->header, revision, id, call_message_begin(s->call));
        call_message_end(s->call);
    } else if (call_flagd(s->call)) {
        stream_send_progress(&s->progress);
    } else if (!s->first) { /* only for the stream's first watcher */
        /* A client resumes from this event, so it must not be ahead of the backlog. */
        int64_t seen = start_revision ? start_revision - 1 : revision;
        call_send_text(s->call, rest_watch_encode_ready_event(seen, form_of(s), &n->turn));
    }
}

static void send_refusal(struct watch_stream *s, const char *why)
{
    struct node *n = s->node;
    /* Other APIs authorize a stream before it starts, but its token can have expired or been
     * revoked while it waited for its region. The client gets the error when it reconnects. */
    if (!s->etcd) {
        call_end(s->call, login_get_error_for_invalid_credential(s->call));
        return;
    }
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), -1, 0, true, why,
                        call_message_begin(s->call));
    call_message_end(s->call);
}

static enum err authorize_watch(const struct watch_stream *s, struct span user, struct span key,
                                struct span range_end)
{
    struct request r = { .type = REQUEST_WATCH_ADD,
                         .plain = s->etcd,
                         .watch = { .key = key, .range_end = range_end } };
    return authorize_user_for_kv_request(s->node, user, &r);
}

/* Returns the reason to refuse a watch, or NULL. Like etcd, checks for a negative start revision
 * first (v3rpc/watch.go). */
static const char *refusal_reason(struct watch_stream *s, const struct request *request, enum err e)
{
    const struct watch_request *r = &request->watch;
    bool taken = r->id != 0 && map_get(&s->watchers, (uint64_t)r->id);
    if (e == ERR_OK)
        e = authorize_watch(s, request->auth_revision ? request->author : SPAN_NONE, r->key,
                            r->range_end);
    if (e == ERR_PERMISSION_DENIED && s->first && is_flag_stream(s)) {
        CHECK(s->next_id < 32);
        s->unreadable |= 1U << s->next_id;
        e = ERR_OK;
    }
    const char *absent = s->etcd ? key_explain_if_absent(s->node, r->key) : NULL;
    if (e == ERR_OK && absent)
        return absent;
    /* An etcd stream carries many watches, so only the new watch is refused. */
    if (e == ERR_OK && s->etcd && call_admit_stream(s->call, request) != ERR_OK)
        return "rpc error: code = ResourceExhausted desc = etcdserver: too many requests";
    if (e == ERR_OK || r->start_revision < 0)
        return etcd_watch_refusal(r, taken);
    s->node->metrics.watch_denied++;
    return etcd_watch_denied(e);
}

/* True if an OFREP client may have missed a change that the history of its flags will not show. A
 * client without a start revision evaluated its flags at an unknown time. Rollouts and environments
 * change the results of flags without writing them. */
static bool must_refetch_at_start(struct node *n, int64_t start_revision)
{
    struct push_range all = push_get_environments_range();
    return !start_revision ||
           start_revision <= rollout_active_mod_revision(config_get_rollout_index(n)) ||
           start_revision <= kv_revision_at(n->machine.kv, all.key, all.end, INT64_MAX);
}

/* True if a watch from this revision on shows that its client has seen writes that the store lacks.
 * etcd's API allows a watch from a future revision, so there it takes a restore to suspect that. */
static bool starts_ahead(const struct watch_stream *s, int64_t start_revision)
{
    const struct node *n = s->node;
    return start_revision > kv_revision(n->machine.kv) + 1 &&
           (!s->etcd || n->machine.was_imported || node_was_restored_after(n, 0));
}

static void add_watcher(struct watch_stream *s, const struct request *request, enum err e)
{
    const struct watch_request *r = &request->watch;
    struct node *n = s->node;
    int64_t id = r->id;
    const char *why = refusal_reason(s, request, e);
    if (why) {
        send_refusal(s, why);
        return;
    }
    if (request->auth_revision && !span_equal(s->user, request->author))
        s->user = arena_copy(&s->call->arena, request->author);
    if (id == 0) {
        while (map_get(&s->watchers, (uint64_t)s->next_id))
            s->next_id++;
        id = s->next_id++;
    }
    struct watch_spec spec = { r->key,    r->range_end, r->start_revision, id,          r->prev_kv,
                               r->no_put, r->no_delete, r->progress,       r->fragment, s };
    send_created(s, id, r->start_revision);
    /* A client that resumes may have missed any past schedule. */
    if (is_flag_stream(s) && !r->start_revision)
        s->schedules.from_ms = loop_wall_ms(n->loop) - SCHEDULE_DELAY_MS;
    if (is_ofrep(s) && !s->first && must_refetch_at_start(n, r->start_revision))
        call_send_text(s->call, rest_watch_encode_compacted_event(kv_revision(n->machine.kv),
                                                                  REST_REFETCH, &n->turn));
    if (starts_ahead(s, r->start_revision)) {
        s->ahead = r->start_revision > s->ahead ? r->start_revision - 1 : s->ahead;
        s->ahead_barrier = read_barrier_begin(n);
    }
    struct watcher *w = watch_add(n->state.streams->hub, &spec, kv_revision(n->machine.kv));
    w->link[0] = NULL;
    w->link[1] = s->first;
    if (s->first)
        s->first->link[0] = w;
    s->first = w;
    map_set(&s->watchers, (uint64_t)id, w);
    if (watches_secrets(s))
        secret_rotation_notify_resumed_watch(&(struct secret_watch){
            s->call, s->user, r->start_revision ? r->start_revision - 1 : 0 });
    if (!w->synced)
        node_schedule_immediate_loop_iteration(n);
}

static void remove_by_id(struct watch_stream *s, int64_t id)
{
    struct node *n = s->node;
    struct watcher *w = map_get(&s->watchers, (uint64_t)id);
    if (!w)
        return; /* like etcd, sends no response for an unknown ID */
    if ((void *)w == (void *)s)
        map_remove(&s->watchers, (uint64_t)id);
    else
        remove_watcher(s, w);
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), id, 0, false, "",
                        call_message_begin(s->call));
    call_message_end(s->call);
    answer_progress(s);
}

bool watch_stream_has_request(const struct watch_stream *s)
{
    return s->asked;
}

void watch_stream_handle_request(struct watch_stream *s, const struct request *r, enum err e)
{
    s->asked = true;
    if (r->type == REQUEST_WATCH_ADD) {
        add_watcher(s, r, e);
    } else if (r->type == REQUEST_WATCH_REMOVE) {
        remove_by_id(s, r->watch_id);
    } else {
        CHECK(r->type == REQUEST_WATCH_PROGRESS);
        s->progress_wanted = true;
        answer_progress(s);
    }
}

/* ---- revoked permissions ---- */

struct span stream_get_user(struct call *call, struct span *user)
{
    struct request r = { .type = REQUEST_WATCH_ADD };
    if (!user->len && login_set_request_author(call, &r) == ERR_OK && r.auth_revision)
        *user = arena_copy(&call->arena, r.author); /* the watch started before auth was enabled */
    bool lost =
        login_credential_is_revoked(call, *user) || login_user_is_blocked(call->node, *user);
    return lost ? SPAN_NONE : *user;
}

void stream_end_if_auth_is_required(struct call *call)
{
    enum err e = login_set_request_author(call, &(struct request){ .type = REQUEST_RANGE });
    if (e != ERR_OK)
        call_end(call, e);
}

static void end_denied(struct watch_stream *s, struct watcher *w, enum err e)
{
    struct node *n = s->node;
    int64_t id = w->id, delivered = delivered_revision(n, w);
    n->metrics.watch_denied++;
    remove_watcher(s, w);
    if (e == ERR_USER_EMPTY && s->user.len) /* The stream's credential is no longer valid. */
        e = ERR_AUTH_TOKEN;
    if (call_flagd(s->call)) {
        call_end(s->call, e);
        return;
    }
    if (!s->etcd) {
        call_send_text(s->call, rest_watch_encode_denied_event(delivered, form_of(s), &n->apply));
        call_end(s->call, ERR_OK);
        return;
    }
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), id, 0, false, etcd_watch_denied(e),
                        call_message_begin(s->call));
    call_message_end(s->call);
}

static void reauthorize_stream(struct watch_stream *s)
{
    struct span user = stream_get_user(s->call, &s->user), key, range_end;
    if (s->call->caller.maybe_renewed) { /* Clients treat a denial as final. */
        call_end(s->call, ERR_UNHEALTHY);
        return;
    }
    for (struct watcher *w = s->first, *next; w; w = next) {
        next = w->link[1];
        watch_range(w, &key, &range_end);
        enum err e = authorize_watch(s, user, key, range_end);
        uint32_t was_unreadable = s->unreadable ? s->unreadable & 1U << w->id : 0;
        if (e == ERR_OK)
            s->unreadable &= ~was_unreadable;
        if (e == ERR_OK || was_unreadable)
            continue;
        bool last = !s->etcd; /* a denial ends a non-etcd stream */
        end_denied(s, w, e);
        if (last)
            return;
    }
    if (flag_scope_is_outdated(&s->scope, s->call, user))
        call_end(s->call, ERR_UNHEALTHY);
    else
        answer_progress(s);
}

/* Checks all streams immediately, so that no further event reaches a user who has lost
 * permission. A stream that is still being authenticated has no watchers, and its credential may be
 * newer than this member's state. */
void watch_stream_reauthorize(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->call->ended || login_is_pending(s->call))
            continue;
        if (auth_enabled(n->machine.auth))
            reauthorize_stream(s);
        else
            stream_end_if_auth_is_required(s->call);
    }
}

/* ---- periodic progress notifications ---- */

/* flagd has no progress notifications. Its streams use their slot for the initial messages or the
 * document that is waiting for queue space. */
static void send_flagd_state(struct watch_stream *s)
{
    if (login_stream_credential_ended(s->call, s->user))
        s->call->caller.lost = true; /* as in send_to_flag_streams */
    else
        call_flagd_send_ready(s->call, s->user);
    if (call_flagd(s->call)->error != ERR_OK)
        end_later(s, call_flagd(s->call)->error);
}

/* The notification of a lagging watcher stays due until the watcher has caught up. */
static void send_due_progress(void *context)
{
    struct watch_stream *s = context;
    struct node *n = s->node;
    if (s->ends)
        return;
    if (call_flagd(s->call))
        send_flagd_state(s);
    for (struct watcher *w = s->first; s->etcd && w; w = w->link[1])
        send_watcher_progress(s, w);
    if (s->progress_due && all_caught_up(s)) {
        s->progress_due = false;
        call_send_text(s->call, rest_watch_encode_progress_event(kv_revision(n->machine.kv),
                                                                 form_of(s), &n->apply));
    }
}

/* As in etcd (sendLoop in v3rpc/watch.go), a watcher that requested progress and was idle for the
 * last interval gets the current revision, regardless of other watchers on its stream. Otherwise
 * its resume revision would eventually be compacted. REST has one resume revision per stream. */
static void send_periodic_progress(struct watch_stream *s)
{
    bool spoke = false, due = false;
    for (struct watcher *w = s->first; w; w = w->link[1]) {
        w->progress_due = s->etcd && w->progress && !w->spoke;
        due = due || w->progress_due;
        spoke = spoke || w->spoke;
        w->spoke = false;
    }
    s->progress_due = !s->etcd && !call_flagd(s->call) && !spoke;
    answer_progress(s);
    if (due || s->progress_due)
        stream_send_progress(&s->progress);
}

void watch_stream_notify_progress(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        send_periodic_progress(s);
    }
    arena_reset(&n->apply);
}

/* ---- inherited flags ---- */

/* True if this is a flag stream whose inheritance chain includes the environment. */
static bool inherits_from(const struct watch_stream *s, struct span environment)
{
    const struct flagd_call *f = call_flagd(s->call);
    const struct rest_call *rest = s->call->rest;
    const struct span *levels = f ? f->levels : rest && rest->flag ? rest->chain : NULL;
    size_t n = f ? f->n_levels : rest ? rest->levels : 0;
    for (size_t i = 0; levels && i < n; i++)
        if (span_equal(levels[i], environment))
            return true;
    return false;
}

void watch_stream_on_env_change(struct node *n, const struct kv_change *changes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct span key = kv_key(changes[i].now);
        if (!push_is_environment_key(key))
            continue;
        struct span environment = span_from(key, KEYS_RESERVED.len);
        span_cut(&environment, '/');
        for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
            next = s->next;
            if (!s->call->ended && inherits_from(s, environment))
                call_end(s->call, ERR_ENVIRONMENT_MOVED);
        }
    }
}

bool stream_member_has_caught_up(struct node *n, uint64_t barrier)
{
    if (read_barrier_has_passed(n, barrier))
        return true;
    read_barrier_begin(n); /* The first request may have failed for lack of a leader. */
    return false;
}

static void end_ahead(struct watch_stream *s, int64_t revision)
{
    struct node *n = s->node;
    s->ahead = 0;
    if (!s->etcd) {
        n->metrics.watch_compacted++;
        call_send_text(s->call, rest_watch_encode_compacted_event(revision, form_of(s), &n->apply));
        call_end(s->call, ERR_OK); /* the client reconnects */
        return;
    }
    for (struct watcher *w = s->first, *next; w; w = next) {
        next = w->link[1];
        if (w->next_revision > revision + 1)
            end_compacted_at(n, w, revision);
    }
}

/* A client that resumes from a revision that a restored state lacks would get no events until the
 * store reaches it. It is told to read everything again instead. */
void watch_stream_end_if_ahead_of_store(struct node *n)
{
    int64_t revision = kv_revision(n->machine.kv);
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->ahead <= revision || s->call->ended)
            s->ahead = 0;
        else if (stream_member_has_caught_up(n, s->ahead_barrier))
            end_ahead(s, revision);
    }
    arena_reset(&n->apply);
}

void watch_stream_end_on_leader_loss(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->call->waiter.needs_leader)
            call_end(s->call, ERR_NO_LEADER);
    }
}

static void end_absent_watchers(struct watch_stream *s)
{
    struct node *n = s->node;
    struct span key, range_end;
    for (struct watcher *w = s->first, *next; w; w = next) {
        int64_t id = w->id;
        next = w->link[1];
        watch_range(w, &key, &range_end);
        const char *absent = key_explain_if_absent(n, key);
        if (!absent)
            continue;
        if (!s->etcd) {
            call_end(s->call, ERR_REGION_ABSENT);
            return;
        }
        remove_watcher(s, w);
        etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), id, 0, false, absent,
                            call_message_begin(s->call));
        call_message_end(s->call);
    }
    answer_progress(s);
}

void watch_stream_end_absent(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (!s->call->ended)
            end_absent_watchers(s);
    }
}

void watch_stream_stop_all(struct node *n, enum err e)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        call_end(s->call, e);
    }
}

void watch_handle_rest(struct call *call)
{
    struct node *n = call->node;
    uint64_t scope = cluster_can_serve_reads(n) ? flag_scope_narrow_ofrep(call) : 0;
    if (!call_authorize_rest(call) || !call_begin_events(call, NULL))
        return;
    /* The resume token is from another region, so the client has to read the full state again. */
    if (call_resume_token_is_foreign(call, call->rest->token_region)) {
        enum rest_watch_form form =
            call_is_websocket(call) ? REST_WEBSOCKET : (enum rest_watch_form)call->rest->form;
        call_send_text(
            call, rest_watch_encode_compacted_event(kv_revision(n->machine.kv), form, &n->turn));
        call_end(call, ERR_OK);
        return;
    }
    watch_stream_open(call);
    call_watch(call)->scope.id = scope;
    call_send_rest_to_store(call);
    for (size_t i = 0; call_watch(call) && i < call->rest->n_also; i++) {
        struct request *r = &call->rest->also[i];
        /* Events on a WebSocket contain keys and values, so it watches only what is readable. */
        if (is_ofrep(call_watch(call)) || call_authorize_kv_request(call, r) == ERR_OK)
            call_dispatch(call, r, SPAN_NONE);
    }
}
