/* Finds the flags and shared segments with rules that an earlier release generated wrongly. */
#include "node/doctor/wrong_rules.h"
#include "core/flagset/flagset.h"
#include "core/flagset/simple_rule.h"

enum {
    NAMED_MAX = 20,
    PARSED_BYTES_MAX = 2 << 20, /* of definitions, so that a report does not hold up requests */
};

static bool has_wrong_rule(const struct kv_version *v, struct arena *arena, struct span *name,
                           struct span *environment)
{
    struct span unused;
    if (!span_starts(kv_key(v), SPAN(FLAGSET_SHARED)))
        return flagset_key_split(kv_key(v), environment, name) &&
               flagset_fix(kv_value(v), true, NULL, arena, &unused);
    *name = SPAN("shared segments");
    *environment = span_from(kv_key(v), strlen(FLAGSET_SHARED));
    return flagset_fix(kv_value(v), false, NULL, arena, &unused);
}

static struct doctor_finding *prepend(enum doctor_severity severity, const char *title,
                                      struct doctor_finding *list, struct arena *arena)
{
    struct doctor_finding *f = ARENA_NEW(arena, struct doctor_finding);
    *f = (struct doctor_finding){
        .check = DOCTOR_FLAGS,
        .severity = severity,
        .title = title,
        .action = "Run confman flag fix in each environment. See docs/flags/rules.md",
        .next = list,
    };
    return f;
}

struct doctor_finding *doctor_add_wrong_rules(const struct kv *kv,
                                              bool (*may_read)(void *context, struct span key),
                                              void *context, struct doctor_finding *list,
                                              struct arena *arena)
{
    struct kv_range range = { .key = SPAN(FLAGSET_FLAGS), /* The shared segments follow. */
                              .range_end = kv_prefix_end(SPAN(FLAGSET_SHARED), arena) };
    struct kv_range_result all;
    struct arena scratch;
    struct buf names;
    size_t parsed = 0, n = 0;
    bool complete = kv_range(kv, &range, arena, &all) == ERR_OK;
    buf_open(&names, arena->alloc);
    buf_text(&names, "Rules may match the wrong users: ");
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; complete && i < all.n; i++, arena_reset(&scratch)) {
        const struct kv_version *v = all.items[i];
        struct span name, environment;
        if (!span_contains(kv_value(v), SPAN("\"var\"")) || !may_read(context, kv_key(v)))
            continue;
        if (has_wrong_rule(v, &scratch, &name, &environment) && n++ < NAMED_MAX)
            buf_format(&names, "%s%.*s in %.*s", n > 1 ? ", " : "", SPAN_ARG(name),
                       SPAN_ARG(environment));
        parsed += kv_value(v).len;
        complete = parsed < PARSED_BYTES_MAX || i + 1 == all.n;
    }
    arena_close(&scratch);
    if (n > NAMED_MAX)
        buf_format(&names, " and %zu more", n - NAMED_MAX);
    const char *text = arena_take_text(arena, &names);
    if (!complete)
        list = prepend(DOCTOR_ADVICE, "There are too many flags to check all rules", list, arena);
    return n ? prepend(DOCTOR_WARNING, text, list, arena) : list;
}
