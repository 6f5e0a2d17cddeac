/* Consul user events. The newest events of each name are stored in a ring of keys. */
#include <stdio.h>
#include "base/check.h"
#include "node/consul/consul_int.h"

/* The events of each name are stored in a fixed set of SLOTS keys, which are reused. Only the
 * newest LISTED_MAX events are listed. The remaining keys are spare, so that concurrent writers can
 * each pick a different key without overwriting a listed event. */
enum { LISTED_MAX = 256, SLOTS = LISTED_MAX + 64 };
/* When the event list is full, a new event evicts the oldest. But if the new event's user already
 * owns at least half of the list, it may not evict another user's event that is younger than
 * this. */
enum { PROTECTED_MS = 60 * 1000 };

/* Returns "confman/event/NAME/", or the prefix of all events if name is empty. */
static struct span event_prefix(struct consul_query *q, struct span name)
{
    struct buf b;
    buf_open(&b, &q->owner->node->alloc);
    buf_text(&b, CONSUL_EVENTS);
    buf_span(&b, name);
    buf_text(&b, name.len ? "/" : "");
    return arena_take(&q->owner->arena, &b);
}

/* Reads the events under a prefix, newest first. */
static enum err read_newest(struct consul_query *q, struct span root, int64_t limit,
                            struct kv_range_result *out)
{
    struct node *n = q->owner->node;
    struct kv_range r = { .key = root,
                          .range_end = kv_prefix_end(root, &n->turn),
                          .limit = limit,
                          .order = KV_ORDER_DESCEND,
                          .target = KV_BY_MOD };
    return kv_range(n->machine.kv, &r, &n->turn, out);
}

void consul_events_set_acl_resources(struct consul_query *q)
{
    bool fires = q->call.op == CONSUL_EVENT_FIRE;
    q->request.writes = fires;
    if (fires)
        q->resource = call_acl_resource_for_key(CALL_PUT, event_prefix(q, q->call.name));
    else /* Any user may list all events; the result is filtered by permission. */
        q->resource =
            call_acl_resource_for_prefix(q->call.event.len ? CALL_READ : CALL_USER,
                                         event_prefix(q, q->call.event), &q->owner->arena);
}

/* ---- firing ---- */

static void on_fired(struct consul_query *q, const struct reply *reply)
{
    struct http_answer a;
    (void)reply;
    consul_build_json_response(q->event, &a);
    consul_respond(q->owner, &a);
}

/* Picks the store key for a new event. There are SLOTS possible keys under `root`, and the events
 * in `listed` occupy some of them. Returns one of the others at random. */
static struct span free_slot(struct consul_query *q, struct span root,
                             const struct kv_range_result *listed)
{
    bool used[SLOTS] = { false };
    unsigned spare[SLOTS], n_spare = 0;
    for (size_t i = 0; i < listed->n; i++) {
        struct span digits = span_from(kv_key(listed->items[i]), root.len);
        unsigned slot = 0;
        for (size_t k = 0; k < digits.len; k++)
            slot = (slot * 10 + (digits.data[k] - (unsigned)'0')) % SLOTS;
        used[slot] = true;
    }
    for (unsigned slot = 0; slot < SLOTS; slot++)
        if (!used[slot])
            spare[n_spare++] = slot;
    CHECK(n_spare > 0);
    char text[8];
    unsigned slot = spare[prng_below(&q->owner->node->state.consul->prng, n_spare)];
    int len = snprintf(text, sizeof(text), "%03u", slot % SLOTS);
    uint8_t *out = arena_alloc(&q->owner->arena, root.len + (size_t)len);
    memcpy(out, root.data, root.len);
    memcpy(out + root.len, text, (size_t)len);
    return span_of(out, root.len + (size_t)len);
}

/* True if the caller has used up its share of the event list. The list holds the newest events of
 * all users. Without a limit, one user could push out other users' events before watchers see
 * them. */
static bool event_share_is_used_up(struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct kv *kv = n->machine.kv;
    struct kv_range_result all;
    size_t own = 0;
    if (!auth_enabled(n->machine.auth) ||
        auth_has_role(n->machine.auth, q->request.user, AUTH_ROOT) ||
        read_newest(q, SPAN(CONSUL_EVENTS), LISTED_MAX, &all) != ERR_OK || all.n < LISTED_MAX)
        return false;
    for (size_t i = 0; i < all.n; i++)
        own += span_equal(kv_author(kv, all.items[i]), q->request.user);
    const struct kv_version *oldest = all.items[all.n - 1];
    int64_t age_ms = loop_wall_ms(n->loop) - kv_updated_ms(oldest);
    return 2 * own >= LISTED_MAX && !span_equal(kv_author(kv, oldest), q->request.user) &&
           age_ms > -PROTECTED_MS && age_ms < PROTECTED_MS;
}

void consul_fire_event(struct consul_query *q)
{
    struct call *call = q->owner;
    struct node *n = call->node;
    struct kv_range_result listed;
    struct span root = q->resource.key;
    enum err e = read_newest(q, root, LISTED_MAX, &listed);
    if (e != ERR_OK) {
        consul_respond_error(call, e);
        return;
    }
    if (event_share_is_used_up(q)) {
        struct http_answer a;
        consul_build_text_response(
            429,
            SPAN("Too many events: another one would displace a recent event of "
                 "another user. Try again in a minute"),
            &a);
        consul_respond(call, &a);
        return;
    }
    struct buf b;
    buf_open(&b, &n->alloc);
    consul_encode_event(consul_generate_uuid(&n->turn), q->call.name, call->http.body, &b);
    q->event = arena_take(&call->arena, &b);
    struct span key = free_slot(q, root, &listed);
    const struct kv_version *was = kv_get(n->machine.kv, key, 0);
    struct kv_compare same = { .key = key,
                               .target = KV_IF_MOD,
                               .result = KV_IF_EQUAL,
                               .number = was ? was->mod_revision : 0 };
    struct kv_op put = { .type = KV_OP_PUT, .put = { .key = key, .value = q->event } };
    struct request r = { .type = REQUEST_TXN };
    r.txn = (struct kv_txn){ .compares = &same, .n_compares = 1, .success = &put, .n_success = 1 };
    consul_propose(q, &r, on_fired);
}

/* ---- listing ---- */

static struct span name_in_key(struct span key)
{
    struct span rest = span_from(key, sizeof(CONSUL_EVENTS) - 1);
    const uint8_t *slash = memchr(rest.data, '/', rest.len);
    return span_of(rest.data, slash ? (size_t)(slash - rest.data) : rest.len);
}

/* Responds with the events oldest first, as Consul does. */
static void respond_with_events(struct consul_query *q, const struct kv_range_result *found,
                                uint64_t index)
{
    struct http_answer a;
    struct buf b;
    enum err e =
        consul_reserve_response_memory(q, admit_estimate_pairs_size(found->items, found->n, false));
    if (e != ERR_OK) {
        consul_respond_error(q->owner, e);
        return;
    }
    buf_open(&b, &q->owner->node->alloc);
    buf_u8(&b, '[');
    for (size_t i = found->n; i-- > 0;) {
        if (!consul_is_valid_user_event_with_name(kv_value(found->items[i]),
                                                  name_in_key(kv_key(found->items[i])), b.alloc))
            continue;
        buf_text(&b, b.len > 1 ? "," : "");
        buf_span(&b, kv_value(found->items[i]));
    }
    buf_u8(&b, ']');
    consul_build_json_response(buf_all(&b), &a);
    consul_add_meta_headers(q, index, &a);
    consul_respond(q->owner, &a);
    buf_close(&b);
}

void consul_list_events(struct consul_query *q)
{
    struct kv_range_result found;
    struct span root = q->resource.key;
    bool filtered = !call_may_access_list_item(
        &q->request, call_acl_resource_for_prefix(CALL_READ, root, &q->owner->node->turn));
    enum err e = read_newest(q, root, filtered ? 0 : LISTED_MAX, &found);
    if (e != ERR_OK) {
        consul_respond_error(q->owner, e);
        return;
    }
    if (filtered)
        consul_keep_only_readable_keys(q, &found, LISTED_MAX);
    if (q->call.filter && !consul_filter_events(q->call.filter, &found, &q->owner->node->turn)) {
        struct http_answer a;
        consul_build_text_response(
            400, SPAN("The filter is too expensive: simplify it, or add ?name="), &a);
        consul_respond(q->owner, &a);
        return;
    }
    uint64_t index = found.n ? consul_blocking_index_for_event(kv_value(found.items[0])) : 1;
    if (q->call.blocks && !q->request.timed_out && q->call.index == index)
        consul_suspend_blocking_query(q, CONSUL_OF_TREE, SPAN_NONE, root,
                                      consul_remaining_blocking_wait_ms(q));
    else
        respond_with_events(q, &found, index);
}
