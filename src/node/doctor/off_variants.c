/* Finds the flags of earlier releases whose switch does not work as it does for new ones. */
#include "node/doctor/off_variants.h"
#include "base/format.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"

struct finding {
    struct buf names;
    size_t n;
};

static void note(struct finding *f, struct span environment, struct span name)
{
    if (f->n++ < DOCTOR_FLAGS_NAMED_MAX)
        buf_format(&f->names, "%s%.*s in %.*s", f->n > 1 ? ", " : "", SPAN_ARG(name),
                   SPAN_ARG(environment));
}

/* Puts a finding in front of the list `next`, unless it would name no flag. */
static struct doctor_finding *report(struct finding *f, struct doctor_finding what,
                                     struct doctor_finding *next, struct arena *arena)
{
    if (f->n > DOCTOR_FLAGS_NAMED_MAX)
        buf_format(&f->names, " and %zu more", f->n - DOCTOR_FLAGS_NAMED_MAX);
    what.check = DOCTOR_FLAGS;
    what.title = arena_format(arena, "%s%s", what.title, arena_take_text(arena, &f->names));
    what.next = next;
    return f->n ? memcpy(ARENA_NEW(arena, struct doctor_finding), &what, sizeof(what)) : next;
}

static bool mentions(struct span text, const char *word)
{
    return memmem(text.data, text.len, word, strlen(word)) != NULL;
}

/* Spares most flags the parser: those that are on, and have an off variant by their text alone. */
static bool is_plainly_fine(struct span text)
{
    return !mentions(text, "kill") && !mentions(text, "enabled") &&
           (!mentions(text, "variants") || mentions(text, "\"" FLAG_OFF_VARIANT "\"") ||
            mentions(text, "\"off\":false") || mentions(text, "\"off\": false"));
}

struct doctor_finding *doctor_check_off_variants(const struct kv *kv,
                                                 bool (*may_read)(void *context, struct span key),
                                                 void *context, struct arena *arena)
{
    struct kv_range range = { .key = SPAN(FLAGSET_FLAGS),
                              .range_end = kv_prefix_end(SPAN(FLAGSET_FLAGS), arena) };
    struct kv_range_result all;
    struct finding lacking = { .n = 0 }, on = { .n = 0 };
    struct arena scratch;
    size_t parsed = 0;
    bool complete = kv_range(kv, &range, arena, &all) == ERR_OK;
    buf_open(&lacking.names, arena->alloc);
    buf_open(&on.names, arena->alloc);
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; complete && i < all.n; i++, arena_reset(&scratch)) {
        struct span key = kv_key(all.items[i]), text = kv_value(all.items[i]), environment, name;
        if (is_plainly_fine(text) || !flagset_key_split(key, &environment, &name) ||
            !may_read(context, key))
            continue;
        if (flagset_is_killed_but_on(text, &scratch))
            note(&on, environment, name);
        else if (!flagset_off_variant(text, &scratch).data)
            note(&lacking, environment, name);
        parsed += text.len;
        complete = parsed < DOCTOR_FLAG_BYTES_MAX || i + 1 == all.n;
    }
    arena_close(&scratch);
    const struct doctor_finding no_variant = {
        .severity = DOCTOR_ADVICE,
        .title = "Flags have no off variant: ",
        .action = "While such a flag is off, applications use the default in their code. Name one "
                  "with confman flag set --off-variant"
    };
    const struct doctor_finding still_on = {
        .severity = DOCTOR_WARNING,
        .title = "Flags say that they are off, but serve on: ",
        .action = "Run confman flag disable or confman flag enable for each"
    };
    const struct doctor_finding unchecked = {
        .severity = DOCTOR_ADVICE,
        .title = "There are too many flags to check all their off variants",
        .action = "confman flag disable warns of a flag that has none"
    };
    struct finding rest = { .n = !complete };
    buf_open(&rest.names, arena->alloc);
    struct doctor_finding *list = report(&rest, unchecked, NULL, arena);
    return report(&on, still_on, report(&lacking, no_variant, list, arena), arena);
}
