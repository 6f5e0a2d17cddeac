/* A subscriber to the definitions of flags, such as libconfman, evaluates them and reports no
 * counts. This file records that, so that its flags do not look unused. A subscriber that omits
 * inherited flags, as the web UI does, only displays them. */
#include "node/streams/subscription_view.h"

enum { INTERVAL_MS = USAGE_UNCOUNTED_MS / 2 };

static void note_prefix(struct node *n, const struct delivery_scope *s, struct span level,
                        struct arena *arena, int64_t now_ms)
{
    struct usage_table *own = config_get_flag_usage(n);
    struct span key = flagset_key(arena, level, s->text), environment, name;
    struct kv_range range = { .key = key,
                              .range_end = kv_prefix_end(key, arena),
                              .limit = s->text.len ? FLAGSET_FLAGS_MAX : 1,
                              .keys_only = true };
    struct kv_range_result found;
    if (kv_range(n->machine.kv, &range, arena, &found) != ERR_OK || !found.n)
        return;
    if (!s->text.len || found.more) {
        usage_note_uncounted(usage_record_of(own, s->environment, SPAN("")), now_ms);
        return;
    }
    for (size_t i = 0; i < found.n; i++)
        if (flagset_key_split(kv_key(found.items[i]), &environment, &name))
            usage_note_uncounted(usage_record_of(own, s->environment, name), now_ms);
}

void subscription_note_uncounted_view(struct node *n, struct view *v)
{
    int64_t now_ms = loop_wall_ms(n->loop);
    struct arena arena;
    if (v->scope->kind != DELIVERY_FLAGS || v->scope->own || now_ms - v->noted_ms < INTERVAL_MS / 2)
        return;
    v->noted_ms = now_ms;
    arena_open(&arena, &n->alloc);
    for (size_t i = 0; i < v->scope->n_levels; i++)
        note_prefix(n, v->scope, v->scope->levels[i], &arena, now_ms);
    arena_close(&arena);
}

void subscriptions_note_uncounted(struct node *n)
{
    struct subscriptions *all = n->state.streams->subscriptions;
    if (loop_wall_ms(n->loop) - all->noted_ms < INTERVAL_MS)
        return;
    all->noted_ms = loop_wall_ms(n->loop);
    for (struct push_stream *s = all->streams; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling)
            subscription_note_uncounted_view(n, u->view);
}
