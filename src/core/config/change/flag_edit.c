#include "core/config/change/flag_edit.h"

#include "wire/jdoc/jdoc.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"

bool flag_edit_is_switch(struct span base, struct span next, struct arena *arena)
{
    bool was_off = flagset_is_flag_switched_off(base, arena);
    if (was_off == flagset_is_flag_switched_off(next, arena))
        return false;
    return was_off ? span_equal(flagset_clear_switch(base, arena), next) ||
                         flagset_change_is_kill_switch(next, base, arena)
                   : span_equal(flagset_set_switch(base, true, arena), next) ||
                         flagset_change_is_kill_switch(base, next, arena);
}

struct span flag_edit_repeat_switch(struct span base, struct span next, struct span now,
                                    struct arena *arena)
{
    if (!flag_edit_is_switch(base, next, arena))
        return next;
    return flagset_is_flag_switched_off(base, arena) ? flagset_clear_switch(now, arena)
                                                     : flagset_set_switch(now, true, arena);
}

/* Parses a definition without its switch. Returns NULL if it is not an object. */
static const struct jdoc *parse_switched_on(struct span definition, struct arena *arena)
{
    struct jdoc *parsed;
    struct jdoc_fault fault;
    enum err e = jdoc_read(flagset_clear_switch(definition, arena), arena, &parsed, &fault);
    return e == ERR_OK && parsed->type == JDOC_OBJECT ? parsed : NULL;
}

static bool have_same_field(const struct jdoc *a, const struct jdoc *b, struct span name)
{
    const struct jdoc *x = jdoc_member(a, name), *y = jdoc_member(b, name);
    uint64_t steps = 0;
    return x && y ? jdoc_compare(x, y, &steps, UINT64_MAX) == 0 : x == y;
}

struct span flag_edit_find_lost_field(struct span base, struct span first, struct span second,
                                      struct arena *arena)
{
    const struct jdoc *was = parse_switched_on(base, arena), *a = parse_switched_on(first, arena),
                      *b = parse_switched_on(second, arena);
    uint64_t steps = 0;
    if (!was || !a || !b || jdoc_compare(was, b, &steps, UINT64_MAX) == 0)
        return SPAN_NONE;
    for (size_t i = 0; i < (size_t)was->n + a->n; i++) {
        struct span name = i < was->n ? was->items[i].name : a->items[i - was->n].name;
        bool is_switch = span_equal(name, SPAN("enabled")) || span_equal(name, SPAN("kill"));
        if (!is_switch && !have_same_field(was, a, name) && have_same_field(was, b, name))
            return name;
    }
    return SPAN_NONE;
}
