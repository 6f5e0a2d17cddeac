/* Says when a new definition makes a flag public or private. */
#include "api/rest/change/change.h"
#include "api/rest/flag/public.h"
#include "base/format.h"
#include "core/config/change/flag_hash.h"

const char *public_warning(const struct rest_call *call, const struct kv *kv, struct span key,
                           struct span definition, struct arena *arena)
{
    const struct kv_version *now = flag_find_effective(kv, key, arena);
    const char *text = flagset_public_warning(now ? kv_value(now) : SPAN_NONE, definition, arena);
    return text && (!now || config_caller_may_read(call->world, kv_key(now))) ? text : NULL;
}

/* A change set keeps only its first warning, so this one is put before that. */
void public_warn_of_changes(struct rest_call *call, const struct kv *kv, struct arena *arena)
{
    struct change_set *c = call->change;
    struct span environment, name, first = SPAN_NONE;
    struct arena scratch;
    size_t more = 0;
    if (call->flag_switch) /* An update changes the mark only if it names it. */
        return;
    arena_open(&scratch, arena->alloc);
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        const char *text = !x->deletes && flagset_key_split(x->key, &environment, &name)
                               ? public_warning(call, kv, x->key, x->value, &scratch)
                               : NULL;
        if (text && first.len)
            more++;
        else if (text)
            first = arena_format_span(arena, "%.*s: %s", SPAN_ARG(name), text);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    if (!first.len || (c->n_warnings && span_contains(span_text(c->warning), first)))
        return;
    if (more)
        first = arena_format_span(arena, "%.*s; the mark of %zu more changes too", SPAN_ARG(first),
                                  more);
    if (c->n_warnings)
        first = ARENA_JOIN(arena, first, SPAN("; "), span_text(c->warning));
    c->n_warnings = 0;
    change_set_warn(c, arena_text(arena, utf8_truncate(first, CHANGE_WARNING_MAX - 1)));
}
