/* Encodes the "changes" messages of large revisions in steps, and sends each of them whole. */
#include "node/streams/subscription_large.h"
#include "base/check.h"

enum {
    STEP_US = 2000, /* time budget per loop iteration */
    CHUNK = 64,     /* writes that are encoded between two looks at the clock */
};

/* The rollouts that a subscriber takes part in, before and after the revision. */
struct audience {
    bool has_waves;
    uint64_t before, after;
};

struct large_message {
    struct large_message *next, *prev; /* in the queue of all views */
    struct large_message *sibling;     /* of the same view */
    struct view *view;
    struct revision_part rest; /* what remains to be encoded */
    struct audience audience;
    struct span labels; /* of one subscriber in the audience */
    size_t n_waiting;
    /* If the revision was announced, this is the one that was due until then. Otherwise it is -1.
     */
    int64_t due_before;
    bool is_encoded;
    struct push_encoder encoder;
    struct arena arena;
    struct buf body;
};

struct revision_part revision_part_of(const struct kv_change *const *changes, size_t n)
{
    return (struct revision_part){ changes[0]->now->mod_revision, kv_sub_revision(changes[0]->now),
                                   kv_sub_revision(changes[n - 1]->now) };
}

/* ---- the queue ---- */

static bool same_audience(struct audience a, struct audience b)
{
    return a.has_waves == b.has_waves && a.before == b.before && a.after == b.after;
}

static struct large_message *find_or_queue(struct node *n, struct view *v,
                                           struct revision_part part, struct audience audience,
                                           struct span labels)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct large_message *m = v->large;
    while (m && (m->rest.revision != part.revision || !same_audience(m->audience, audience)))
        m = m->sibling;
    if (m)
        return m;
    m = mem_alloc(&n->alloc, sizeof(*m));
    /* A short message goes first, so that a narrow subscription does not wait for wide ones. */
    bool is_short = part.last - part.first < SMALL_MESSAGE_CHANGES_MAX;
    *m = (struct large_message){ .next = is_short ? p->first_large : NULL,
                                 .prev = is_short ? NULL : p->last_large,
                                 .sibling = v->large,
                                 .view = v,
                                 .rest = part,
                                 .audience = audience,
                                 .due_before = -1 };
    *(m->prev ? &m->prev->next : &p->first_large) = m;
    *(m->next ? &m->next->prev : &p->last_large) = m;
    v->large = m;
    arena_open_small(&m->arena, &n->alloc);
    m->labels = arena_copy(&m->arena, labels);
    buf_open(&m->body, &n->alloc);
    push_encoder_open(&m->encoder, v->scope, part.revision, &m->arena, &m->body);
    node_schedule_immediate_loop_iteration(n);
    return m;
}

void large_message_announce(struct node *n, struct view *v, struct revision_part part)
{
    find_or_queue(n, v, part, (struct audience){ 0 }, SPAN_NONE)->due_before = v->scope->due;
    v->scope->due = part.revision;
}

void large_message_await(struct subscription *u, struct revision_part part,
                         const struct rollout_delta *waves)
{
    struct node *n = u->stream->call->node;
    struct audience audience = { 0 };
    CHECK(u->behind && !u->awaited);
    if (waves) {
        struct rollout_update_input own = rollout_delta_for_client(n, waves, u->stream->labels);
        audience = (struct audience){ true, own.before.in, own.after.in };
    }
    watch_mark_unsynced(n->state.streams->subscriptions->hub, u->behind, part.revision);
    u->awaited = find_or_queue(n, u->view, part, audience, u->stream->labels);
    u->awaited->n_waiting++;
}

void large_message_leave(struct subscription *u)
{
    if (!u->awaited)
        return;
    u->awaited->n_waiting--;
    u->awaited = NULL;
    u->stream->call->node->state.streams->subscriptions->catching.idle = 0;
    node_schedule_immediate_loop_iteration(u->stream->call->node);
}

/* The subscribers that still wait go back to reading history at the message's revision. */
static void discard(struct node *n, struct large_message *m)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct large_message **at = &m->view->large;
    for (struct subscription *u = m->view->first; m->n_waiting; u = u->next)
        if (u->awaited == m)
            large_message_leave(u);
    while (*at != m)
        at = &(*at)->sibling;
    *at = m->sibling;
    *(m->prev ? &m->prev->next : &p->first_large) = m->next;
    *(m->next ? &m->next->prev : &p->last_large) = m->prev;
    if (!m->is_encoded)
        (void)push_encoder_close(&m->encoder, NULL);
    buf_close(&m->body);
    arena_close(&m->arena);
    mem_free(&n->alloc, m, sizeof(*m));
}

void large_messages_cancel(struct node *n, struct view *v)
{
    while (v->large)
        discard(n, v->large);
}

/* ---- encoding ---- */

/* Returns false once there is nothing more to add. */
static bool encode_chunk(const struct kv *kv, struct large_message *m,
                         const struct rollout_update_input *waves)
{
    const struct kv_version *writes[CHUNK];
    struct kv_cursor at = { m->rest.revision, m->rest.first };
    size_t count = kv_past(kv, &at, writes, CHUNK);
    for (size_t i = 0; i < count; i++) {
        if (writes[i]->mod_revision != m->rest.revision ||
            kv_sub_revision(writes[i]) > m->rest.last || m->body.len > PUSH_CHANGES_BYTES_MAX)
            return false;
        push_encoder_add(&m->encoder, kv, waves, writes[i]);
        m->rest.first = kv_sub_revision(writes[i]) + 1;
    }
    return count == CHUNK;
}

/* Nobody is sent a message without changes, so nobody could acknowledge its revision. */
static void retract_announcement(struct large_message *m)
{
    if (m->view->scope->due == m->rest.revision)
        m->view->scope->due = m->due_before;
    for (struct large_message *later = m->view->large; later; later = later->sibling)
        if (later->due_before == m->rest.revision)
            later->due_before = m->due_before;
}

/* Without a subscriber, a message is only needed to learn whether its announcement stands. */
static bool is_needed(const struct large_message *m)
{
    return m->n_waiting || (m->due_before >= 0 && !m->encoder.any && !m->is_encoded);
}

static void encode(struct node *n, struct large_message *m)
{
    int64_t revision = m->rest.revision;
    struct rollout_update_input own, *waves = NULL;
    bool more;
    if (m->audience.has_waves) { /* The sets of rollouts do not outlive a loop iteration. */
        struct rollout_delta delta =
            rollout_delta_between_revisions(n, revision - 1, revision, &n->apply);
        own = rollout_delta_for_client(n, &delta, m->labels);
        waves = &own;
    }
    do
        more = encode_chunk(n->machine.kv, m, waves);
    while (more && is_needed(m) && loop_left(n->loop));
    m->is_encoded = !more;
    bool any = m->is_encoded && push_encoder_close(&m->encoder, waves);
    if (any && !waves && m->view->scope->due < revision)
        m->view->scope->due = revision;
    else if (!any && m->is_encoded && m->due_before >= 0)
        retract_announcement(m);
    arena_reset(&n->apply);
}

/* ---- sending ---- */

/* A subscriber with a full queue asks for the message again when it has space, so that a slow one
 * holds up nobody. Returns false if the loop iteration has no time left. */
static bool send_to_subscribers(struct node *n, struct large_message *m)
{
    int64_t revision = m->rest.revision;
    for (struct subscription *u = m->view->first; m->n_waiting; u = u->next) {
        if (u->awaited != m)
            continue;
        if (!loop_left(n->loop) || !admit_stream_is_within_iteration_budget(u->stream->call))
            return false;
        large_message_leave(u);
        if (m->encoder.any && !push_has_queue_space(u->stream))
            continue;
        if (m->encoder.any)
            subscription_send_changes(u, revision, buf_all(&m->body), m->audience.has_waves);
        watch_mark_unsynced(n->state.streams->subscriptions->hub, u->behind, revision + 1);
    }
    return true;
}

/* Rollouts are compared with the revision before, so they need that one too. */
static bool is_compacted(const struct node *n, const struct large_message *m)
{
    return m->rest.revision - m->audience.has_waves < kv_compact_revision(n->machine.kv);
}

bool large_messages_step(struct node *n)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    if (!p->first_large)
        return false;
    loop_spend(n->loop, STEP_US);
    do {
        struct large_message *m = p->first_large;
        if (!is_needed(m) || (!m->is_encoded && is_compacted(n, m)))
            discard(n, m);
        else if (!m->is_encoded)
            encode(n, m);
        else if (!send_to_subscribers(n, m))
            break;
    } while (p->first_large && loop_left(n->loop));
    return p->first_large != NULL;
}
