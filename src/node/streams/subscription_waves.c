/* Computes subscribers' updates during rollouts, when subscribers to the same keys can get
 * different values.
 *
 * For each revision, live or from history, a subscriber is sent the difference between its own
 * values before and after that revision. Subscribers that are in the same rollouts share the
 * encoded message. */
#include "node/streams/subscription_waves.h"
#include "base/check.h"

struct waves_encoded_changes {
    struct waves_encoded_changes *next;
    uint64_t before, after;
    struct span text;
};

bool rollout_delta_affects(const struct rollout_delta *delta, const struct delivery_scope *scope)
{
    return rest_subscription_in_rollout(scope, delta->after) ||
           (delta->before != delta->after && rest_subscription_in_rollout(scope, delta->before));
}

struct rollout_update_input rollout_delta_for_client(const struct node *n,
                                                     const struct rollout_delta *delta,
                                                     struct span labels)
{
    const struct kv *kv = n->machine.kv;
    return (struct rollout_update_input){
        rollout_make_client_view(delta->before, kv, delta->from, labels),
        rollout_make_client_view(delta->after, kv, delta->revision, labels), delta->changes,
        delta->n, delta->anew
    };
}

struct span rollout_encode_changes_for_client(struct node *n, struct rollout_delta *delta,
                                              const struct delivery_scope *scope,
                                              struct span labels, struct arena *arena)
{
    struct buf *tail = &n->state.streams->subscriptions->tail;
    struct rollout_update_input step = rollout_delta_for_client(n, delta, labels);
    struct waves_encoded_changes *t = delta->texts;
    while (t && (t->before != step.before.in || t->after != step.after.in))
        t = t->next;
    if (t)
        return t->text;
    t = ARENA_NEW(arena, struct waves_encoded_changes);
    *t = (struct waves_encoded_changes){ delta->texts, step.before.in, step.after.in, SPAN_NONE };
    delta->texts = t;
    buf_shrink(tail, KEEP_BYTES);
    if (rest_encode_rollout_update(scope, &step, arena, tail))
        t->text = arena_copy(arena, buf_all(tail));
    return t->text;
}

bool rollouts_may_affect_subscription_since(const struct node *n,
                                            const struct delivery_scope *scope, int64_t revision)
{
    const struct rollout_index *x = config_get_rollout_index(n);
    return scope->kind != DELIVERY_DRAFTS &&
           (rollout_active_mod_revision(x) > revision ||
            rest_subscription_in_rollout(scope, rollout_get_active_rollouts(x)));
}

struct rollout_delta rollout_delta_between_revisions(const struct node *n, int64_t from_revision,
                                                     int64_t revision, struct arena *arena)
{
    const struct rollout_index *x = config_get_rollout_index(n);
    struct rollout_delta w = { .from = from_revision > 1 ? from_revision : 1,
                               .revision = revision > 1 ? revision : 1 };
    w.before = rollouts_active_at_revision(x, n->machine.kv, w.from, arena);
    w.after = from_revision == revision
                  ? w.before
                  : rollouts_active_at_revision(x, n->machine.kv, w.revision, arena);
    return w;
}

void rollout_delta_advance_to_next_revision(const struct node *n, struct rollout_delta *delta,
                                            const struct kv_change **changes, size_t count,
                                            struct arena *arena)
{
    int64_t revision = changes[0]->now->mod_revision;
    bool touched = false;
    CHECK(revision > delta->revision);
    *delta = (struct rollout_delta){ .before = delta->after,
                                     .after = delta->after,
                                     .from = revision - 1,
                                     .revision = revision,
                                     .changes = changes,
                                     .n = count };
    for (size_t i = 0; i < count && !touched; i++)
        touched = rollout_key_may_affect_active_rollouts(delta->before, kv_key(changes[i]->now));
    if (touched)
        delta->after = rollouts_active_at_revision(config_get_rollout_index(n), n->machine.kv,
                                                   revision, arena);
}
