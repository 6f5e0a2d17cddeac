/* Watch streams: many watchers behind one call, of the etcd or the REST door.
 *
 * A stream has a bounded queue (watch-queue-bytes). When it is full its watchers fall behind:
 * they are passed over by deliveries and served from history (catching.h) when the peer has read
 * on. So a slow watcher costs its own queue and nothing else. */
#include "node/streams/streams_int.h"
#include "base/check.h"
#include "base/map.h"
#include "core/rollout/rollout.h"

struct watch_stream {
    struct work work;
    struct node *node;
    struct call *call;
    struct watch_stream *next, *prev;
    struct map watchers;   /* by id; the stream itself: ended by compaction, not yet canceled */
    struct watcher *first; /* all, through link[0], link[1] */
    int64_t next_id;
    struct span user;     /* proven to ask, of the call's arena; "": nobody */
    bool etcd;            /* else REST, or flagd's */
    bool progress_wanted; /* asked by hand, not yet answered: somebody is behind */
    bool asked;           /* for anything */
    bool ends;            /* as soon as nobody of it can stand in a batch that is being told */
    enum err ends_with;
    int64_t ahead, ahead_ms; /* a newer revision than the state's that was seen; since when */
};

static void gone(struct call *call);
static const struct work_ops watch_work = { .gone = gone, .endless = true };

struct watch_stream *watch_stream_open(struct call *call)
{
    struct node *n = call->node;
    struct watch_stream *s = mem_zero(&n->alloc, sizeof(*s));
    s->node = n;
    s->call = call;
    s->etcd = call->method && call->method->door == GRPC_ETCD;
    map_open(&s->watchers, &n->alloc);
    s->next = n->state.streams->watches;
    if (s->next)
        s->next->prev = s;
    n->state.streams->watches = s;
    n->state.streams->n_watches++;
    work_begin(call, &s->work, &watch_work);
    return s;
}

static void drop(struct watch_stream *s, struct watcher *w)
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

static void gone(struct call *call)
{
    struct watch_stream *s = call->watch;
    struct node *n = s->node;
    call->watch = NULL;
    while (s->first)
        drop(s, s->first);
    map_close(&s->watchers);
    if (s->prev)
        s->prev->next = s->next;
    else
        n->state.streams->watches = s->next;
    if (s->next)
        s->next->prev = s->prev;
    n->state.streams->n_watches--;
    mem_free(&n->alloc, s, sizeof(*s));
}

static bool has_room(const struct watch_stream *s)
{
    return call_queued(s->call) < admit_stream_bytes(s->node);
}

/* ---- sending ---- */

static enum rest_watch_form form_of(const struct watch_stream *s)
{
    return call_is_websocket(s->call) ? REST_WEBSOCKET : (enum rest_watch_form)s->call->rest->form;
}

static void emit_text(void *context, struct span text)
{
    call_text(context, text);
}

/* Of changes in order, so many that go into one message: whole revisions of some size together, or
 * one of any size. Clients take 4 MiB, unless told otherwise. */
static size_t one_message(const struct node *n, const struct watch_batch *b, size_t from)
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

/* Small events are encoded once for all their watchers; copying that costs the core less than
 * handing each watcher's message to its thread. False: it is not sent. */
static bool send_deferred(struct watch_stream *s, const struct watch_batch *batch, int64_t revision)
{
    enum { DEFER_FROM_BYTES = 1024, PAIR_BYTES = 128 /* beside the value, with a usual key */ };
    size_t bytes = 0;
    for (size_t i = 0; i < batch->n; i++)
        bytes += PAIR_BYTES + batch->changes[i]->now->value_size;
    if (bytes < DEFER_FROM_BYTES || batch->watcher->fragment)
        return false;
    struct arena *outbound = call_outbound(s->call);
    if (!outbound)
        return false;
    bytes = 0;
    for (size_t i = 0; i < batch->n; i++) {
        const struct kv_version *both[] = { batch->changes[i]->now, batch->changes[i]->prev };
        bytes += admit_pairs_size(both, batch->watcher->prev_kv && both[1] ? 2 : 1, false);
    }
    call_message_deferred(s->call,
                          etcd_defer_events(&s->node->header, revision, batch, bytes, outbound));
    return true;
}

static void send_message(struct watch_stream *s, const struct watch_batch *batch,
                         struct etcd_events *alike)
{
    struct node *n = s->node;
    int64_t revision = kv_revision(n->machine.kv);
    n->metrics.watch_events += batch->n;
    batch->watcher->spoke = true;
    if (s->call->flagd) {
        call_flagd_events(s->call, batch);
        if (s->call->flagd->over)
            end_later(s, ERR_ANSWER_TOO_LARGE);
        return;
    }
    if (!s->etcd) {
        rest_watch_events(n->machine.kv, batch, form_of(s), &n->apply, emit_text, s->call);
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

/* As much as there is room for; with the rest the watcher falls behind. */
static void send_events(struct watch_stream *s, const struct watch_batch *batch,
                        struct etcd_events *alike)
{
    struct node *n = s->node;
    for (size_t at = 0, count; at < batch->n && !s->ends; at += count) {
        if (!has_room(s)) {
            n->metrics.watch_fell_behind += batch->watcher->synced;
            watch_fall_behind(n->state.streams->hub, batch->watcher,
                              batch->changes[at]->now->mod_revision);
            return;
        }
        count = one_message(n, batch, at);
        send_message(s, &(struct watch_batch){ batch->watcher, batch->changes + at, count }, alike);
    }
}

static bool all_level(const struct watch_stream *s)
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

/* Asked by hand (RequestProgress): one answer for the whole stream, with id -1, once it is true of
 * all its watchers, in order with the events (etcd #15220; progressAll in mvcc/watchable_store.go,
 * which forgets the question instead). */
static void answer_progress(struct watch_stream *s)
{
    if (s->progress_wanted && all_level(s)) {
        s->progress_wanted = false;
        send_progress(s, -1);
    }
}

/* Streams of flagd's with more to tell than fits, or that the compaction has overtaken. Not before
 * all has been told: other watchers of the same stream may stand in the batches. */
static void end_over(struct node *n)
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

void watch_stream_deliver(struct node *n, const struct machine_done *d)
{
    struct watch_batch *batches;
    size_t n_batches;
    struct etcd_events alike = { .arena = &n->apply };
    watch_match_runs(n->state.streams->hub, d->changes, d->n_changes, d->runs, d->n_runs, &n->apply,
                     &batches, &n_batches);
    for (size_t i = 0; i < n_batches; i++)
        send_events(batches[i].watcher->owner, &batches[i], &alike);
    end_over(n);
}

static bool is_ofrep(const struct watch_stream *s)
{
    return !s->etcd && !s->call->flagd && form_of(s) == REST_REFETCH;
}

/* History does not have these changes, so they are sent even when the queue is full; there is one
 * for each wave. Other watches see stored values alone. */
void watch_stream_rollouts(struct node *n)
{
    struct kv_change *changes;
    size_t count = rollout_flag_changes(config_rollouts(n), n->machine.kv, &n->apply, &changes);
    if (!count)
        return;
    struct watch_batch b = { .changes = ARENA_ARRAY(&n->apply, const struct kv_change *, count) };
    for (struct watch_stream *s = n->state.streams->watches; s; s = s->next) {
        b.watcher = s->call->flagd || is_ofrep(s) ? s->first : NULL;
        for (; b.watcher && !s->ends; b.watcher = b.watcher->link[1]) {
            struct span prefix, end;
            watch_range(b.watcher, &prefix, &end);
            b.n = 0;
            for (size_t i = 0; i < count; i++)
                if (span_starts(kv_key(changes[i].now), prefix))
                    b.changes[b.n++] = &changes[i];
            if (b.n)
                send_message(s, &b, NULL);
        }
    }
    end_over(n);
}

/* ---- catching up ---- */

static void end_compacted(struct node *n, struct watcher *w)
{
    struct watch_stream *s = w->owner;
    int64_t compacted = kv_compact_revision(n->machine.kv), id = w->id;
    n->metrics.watch_compacted++;
    if (s->etcd) {
        /* etcd leaves the revision out of this one. */
        etcd_watch_canceled(&n->header, 0, id, compacted, false, "", call_message_begin(s->call));
        call_message_end(s->call);
        drop(s, w);
        map_set(&s->watchers, (uint64_t)id, s); /* etcd: until the client cancels it */
        answer_progress(s);
        return;
    }
    drop(s, w);
    if (!s->ends && !s->call->flagd)
        call_text(s->call, rest_watch_compacted(compacted, form_of(s), &n->apply));
    if (!s->ends)
        end_later(s, s->call->flagd ? ERR_COMPACTED : ERR_OK); /* it comes again */
}

/* Half of it, so that those of a stream do not go and come for every message. */
static bool has_room_again(const struct watcher *w)
{
    const struct watch_stream *s = w->owner;
    return call_queued(s->call) <= admit_stream_bytes(s->node) / 2;
}

/* When a stream is full, none of it reads on in vain. */
static void tell_past(struct node *n, const struct watch_batch *batch)
{
    struct watch_stream *s = batch->watcher->owner;
    bool read = batch->watcher->run;
    send_events(s, batch, &n->state.streams->alike);
    if (read && !batch->watcher->run)
        for (struct watcher *w = s->first; w; w = w->link[1])
            watch_wait(n->state.streams->hub, w);
}

static void is_level(struct node *n, struct watcher *w)
{
    (void)n;
    answer_progress(w->owner);
}

static void told_past(struct node *n)
{
    n->state.streams->alike = (struct etcd_events){ .arena = &n->apply };
    end_over(n);
}

void watch_stream_open_all(struct node *n)
{
    n->state.streams->alike.arena = &n->apply;
    n->state.streams->behind = (struct catch_up){ .hub = n->state.streams->hub,
                                                  .has_room = has_room_again,
                                                  .tell = tell_past,
                                                  .level = is_level,
                                                  .lost = end_compacted,
                                                  .told = told_past };
}

bool watch_stream_catch_up(struct node *n)
{
    return catch_up_turn(n, &n->state.streams->behind);
}

/* ---- requests ---- */

static void created(struct watch_stream *s, int64_t id)
{
    struct node *n = s->node;
    int64_t revision = kv_revision(n->machine.kv);
    if (s->etcd) {
        etcd_watch_created(&n->header, revision, id, call_message_begin(s->call));
        call_message_end(s->call);
    } else if (s->call->flagd) {
        call_flagd_ready(s->call);
    } else if (!s->first) { /* one stream may have several */
        call_text(s->call, rest_watch_ready(revision, form_of(s), &n->turn));
    }
}

static void refuse(struct watch_stream *s, const char *why)
{
    struct node *n = s->node;
    CHECK(s->etcd); /* the others ask before the stream begins */
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), -1, 0, true, why,
                        call_message_begin(s->call));
    call_message_end(s->call);
}

/* An empty key stands for the smallest one, as in watch_add. */
static struct call_resource watched(struct span key, struct span range_end)
{
    return (struct call_resource){ CALL_READ, key.len ? key : SPAN("\0"), range_end };
}

/* Why it may not be; NULL: it may. etcd looks at a negative start first (v3rpc/watch.go). */
static const char *refusal(struct watch_stream *s, const struct request *request, enum err e)
{
    const struct watch_request *r = &request->watch;
    bool taken = r->id != 0 && map_get(&s->watchers, (uint64_t)r->id);
    if (e == ERR_OK)
        e = call_authorize_user(s->node, request->auth_revision ? request->author : SPAN_NONE,
                                watched(r->key, r->range_end));
    if (e == ERR_OK || r->start_revision < 0)
        return etcd_watch_refusal(r, taken);
    s->node->metrics.watch_denied++;
    return etcd_watch_denied(e);
}

static void add(struct watch_stream *s, const struct request *request, enum err e)
{
    const struct watch_request *r = &request->watch;
    struct node *n = s->node;
    int64_t id = r->id;
    const char *why = refusal(s, request, e);
    if (why) {
        refuse(s, why);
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
    created(s, id);
    if (is_ofrep(s) && !s->first && r->start_revision > 0 &&
        r->start_revision <= rollout_since(config_rollouts(n))) /* it may have missed a wave */
        call_text(s->call,
                  rest_watch_compacted(kv_revision(n->machine.kv), REST_REFETCH, &n->turn));
    if (!s->etcd && r->start_revision > kv_revision(n->machine.kv) + 1) {
        s->ahead = r->start_revision - 1;
        s->ahead_ms = loop_now_ms(n->loop);
    }
    struct watcher *w = watch_add(n->state.streams->hub, &spec, kv_revision(n->machine.kv));
    w->link[0] = NULL;
    w->link[1] = s->first;
    if (s->first)
        s->first->link[0] = w;
    s->first = w;
    map_set(&s->watchers, (uint64_t)id, w);
    if (!w->synced)
        parts_again(n);
}

static void remove_by_id(struct watch_stream *s, int64_t id)
{
    struct node *n = s->node;
    struct watcher *w = map_get(&s->watchers, (uint64_t)id);
    if (!w)
        return; /* etcd: no answer for an unknown id */
    if ((void *)w == (void *)s)
        map_remove(&s->watchers, (uint64_t)id);
    else
        drop(s, w);
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), id, 0, false, "",
                        call_message_begin(s->call));
    call_message_end(s->call);
    answer_progress(s);
}

bool watch_stream_asked(const struct watch_stream *s)
{
    return s->asked;
}

void watch_stream_request(struct watch_stream *s, const struct request *r, enum err e)
{
    s->asked = true;
    if (r->type == REQUEST_WATCH_ADD) {
        add(s, r, e);
    } else if (r->type == REQUEST_WATCH_REMOVE) {
        remove_by_id(s, r->watch_id);
    } else {
        CHECK(r->type == REQUEST_WATCH_PROGRESS);
        s->progress_wanted = true;
        answer_progress(s);
    }
}

/* ---- permissions that were taken ---- */

struct span stream_user(struct call *call, struct span *user)
{
    struct request r = { .type = REQUEST_WATCH_ADD };
    if (!user->len && login_of(call, &r) == ERR_OK && r.auth_revision)
        *user = arena_copy(&call->arena, r.author); /* auth was not enabled then */
    return login_lost(call, *user) ? SPAN_NONE : *user;
}

static void end_denied(struct watch_stream *s, struct watcher *w, enum err e)
{
    struct node *n = s->node;
    int64_t id = w->id;
    n->metrics.watch_denied++;
    drop(s, w);
    if (s->call->flagd) {
        call_end(s->call, e);
        return;
    }
    if (!s->etcd) {
        call_text(s->call, rest_watch_denied(kv_revision(n->machine.kv), form_of(s), &n->apply));
        call_end(s->call, ERR_OK);
        return;
    }
    etcd_watch_canceled(&n->header, kv_revision(n->machine.kv), id, 0, false, etcd_watch_denied(e),
                        call_message_begin(s->call));
    call_message_end(s->call);
}

static void judge(struct watch_stream *s)
{
    struct node *n = s->node;
    struct span user = stream_user(s->call, &s->user), key, range_end;
    for (struct watcher *w = s->first, *next; w; w = next) {
        next = w->link[1];
        watch_range(w, &key, &range_end);
        enum err e = call_authorize_user(n, user, watched(key, range_end));
        if (e == ERR_OK)
            continue;
        bool last = !s->etcd; /* the stream goes with it */
        end_denied(s, w, e);
        if (last)
            return;
    }
    answer_progress(s);
}

/* All at once, before any further event: nothing is told to whom it is not meant for. */
void watch_stream_judge(struct node *n)
{
    if (!auth_enabled(n->machine.auth))
        return;
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (!s->call->ended)
            judge(s);
    }
}

/* ---- the interval ---- */

/* etcd (sendLoop in v3rpc/watch.go): a watcher that asked for it and heard nothing since the last
 * interval is told how far things are, whatever others on its stream hear. Else the revision that
 * it goes on from after a break would be compacted one day. REST has one such revision for a
 * stream. */
static void progress_of(struct watch_stream *s)
{
    struct node *n = s->node;
    int64_t revision = kv_revision(n->machine.kv);
    bool spoke = false, room = has_room(s);
    for (struct watcher *w = s->first; w; w = w->link[1]) {
        if (s->etcd && w->progress && !w->spoke && room && watch_is_level(w, revision))
            send_progress(s, w->id);
        spoke = spoke || w->spoke;
        w->spoke = false;
    }
    answer_progress(s);
    if (!s->etcd && !s->call->flagd && !spoke && room && all_level(s))
        call_text(s->call, rest_watch_progress(revision, form_of(s), &n->apply));
}

void watch_stream_progress(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        progress_of(s);
    }
    arena_reset(&n->apply);
}

/* ---- flags that are inherited ---- */

/* Whether it is a stream of flags that looks through that environment. */
static bool looks_through(const struct watch_stream *s, struct span environment)
{
    const struct flagd_call *f = s->call->flagd;
    const struct rest_call *rest = s->call->rest;
    const struct span *levels = f ? f->levels : rest && rest->flag ? rest->chain : NULL;
    size_t n = f ? f->n_levels : rest ? rest->levels : 0;
    for (size_t i = 0; levels && i < n; i++)
        if (span_equal(levels[i], environment))
            return true;
    return false;
}

void watch_stream_environments(struct node *n, const struct kv_change *changes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct span key = kv_key(changes[i].now);
        if (!rest_push_of_environments(key))
            continue;
        struct span environment = span_from(key, rest_push_environments().key.len);
        for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
            next = s->next;
            if (!s->call->ended && looks_through(s, environment))
                call_end(s->call, ERR_ENVIRONMENT_MOVED);
        }
    }
}

bool stream_is_older(struct node *n, int64_t since_ms)
{
    return replica_age_ms(n) < loop_now_ms(n->loop) - since_ms;
}

/* Whoever goes on from a revision that a restored state does not have would hear nothing until it
 * has as many: he reads all anew. */
void watch_stream_ahead(struct node *n)
{
    int64_t revision = kv_revision(n->machine.kv);
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->ahead <= revision || s->call->ended) {
            s->ahead = 0;
        } else if (stream_is_older(n, s->ahead_ms)) {
            n->metrics.watch_compacted++;
            call_text(s->call, rest_watch_compacted(revision, form_of(s), &n->apply));
            call_end(s->call, ERR_OK); /* it comes again */
        }
    }
    arena_reset(&n->apply);
}

void watch_stream_no_leader(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        if (s->call->ticket.needs_leader)
            call_end(s->call, ERR_NO_LEADER);
    }
}

void watch_stream_stop_all(struct node *n)
{
    for (struct watch_stream *s = n->state.streams->watches, *next; s; s = next) {
        next = s->next;
        call_end(s->call, ERR_STOPPED);
    }
}
