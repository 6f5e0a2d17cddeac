/* Only a forced write or an earlier release leaves a flag without what it needs. */
#include "node/doctor/flag_needs.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/segments.h"
#include "core/flagset/segment.h"

enum {
    NAMED_MAX = 20,
    READ_BYTES_MAX = 1 << 20, /* of definitions, so that a report takes a few milliseconds */
};

struct search {
    struct segment_scope scope; /* of the current flag's environment */
    struct span flag;
    struct buf names;
    size_t n;
};

static bool has_key(const struct segment_scope *s, struct span name)
{
    for (size_t i = 0; i < s->n_levels; i++)
        if (kv_get(s->kv, flagset_key(s->arena, s->chain[i], name), 0))
            return true;
    return false;
}

static void note(struct search *s, const char *kind, struct span name)
{
    if (s->n++ < NAMED_MAX)
        buf_format(&s->names, "%s%.*s in %.*s (%s %.*s)", s->n > 1 ? ", " : "", SPAN_ARG(s->flag),
                   SPAN_ARG(s->scope.chain[0]), kind, SPAN_ARG(utf8_truncate(name, FLAG_WHY_MAX)));
}

static void check_segment(void *context, struct span name)
{
    struct search *s = context;
    for (size_t i = 0; i < s->scope.n_levels; i++)
        if (fval_find_member(s->scope.shared[i], name))
            return;
    if (!has_key(&s->scope, segment_stored_name(name, s->scope.arena)))
        note(s, "segment", name);
}

static void check_flag(struct search *s, struct span definition)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    if (fval_read(definition, s->scope.arena, &all, why) != ERR_OK)
        return;
    const struct fval *needs = fval_find(&all, SPAN("prerequisites"));
    for (uint32_t i = 0; needs && needs->type == FVAL_LIST && i < needs->n; i++) {
        const struct fval *other = fval_find(&needs->items[i], SPAN("flag"));
        struct span name = other ? fval_span(other) : SPAN_NONE;
        if (other && (segment_strip_suffix(&name) || !has_key(&s->scope, name)))
            note(s, "flag", fval_span(other));
    }
    segment_visit_references(definition, s->scope.arena->alloc, check_segment, s);
}

static struct doctor_finding *prepend(struct doctor_finding what, struct doctor_finding *next,
                                      struct arena *arena)
{
    what.check = DOCTOR_FLAGS;
    what.next = next;
    return memcpy(ARENA_NEW(arena, struct doctor_finding), &what, sizeof(what));
}

struct doctor_finding *doctor_check_flag_needs(const struct kv *kv,
                                               bool (*may_read)(void *context, struct span key),
                                               void *context, struct doctor_finding *next,
                                               struct arena *arena)
{
    struct kv_range range = { .key = SPAN(FLAGSET_FLAGS),
                              .range_end = kv_prefix_end(SPAN(FLAGSET_FLAGS), arena) };
    struct kv_range_result all;
    struct search s = { .n = 0 };
    struct arena scratch;
    size_t bytes = 0, i = 0;
    if (kv_range(kv, &range, arena, &all) != ERR_OK)
        return next;
    buf_open(&s.names, arena->alloc);
    arena_open(&scratch, arena->alloc);
    for (; i < all.n && bytes < READ_BYTES_MAX; i++) {
        struct span key = kv_key(all.items[i]), text = kv_value(all.items[i]), environment;
        if ((!span_contains(text, SPAN("$ref")) && !span_contains(text, SPAN("prerequisites"))) ||
            !flagset_key_split(key, &environment, &s.flag) || !may_read(context, key))
            continue;
        if (!s.scope.n_levels || !span_equal(s.scope.chain[0], environment)) {
            arena_reset(&scratch);
            segment_scope_open(&s.scope, kv, environment, &scratch);
            for (size_t k = 0; k < s.scope.n_levels; k++)
                bytes += s.scope.stored[k] ? s.scope.stored[k]->value_size / 8 : 0;
        }
        check_flag(&s, text);
        bytes += text.len;
    }
    arena_close(&scratch);
    if (s.n > NAMED_MAX)
        buf_format(&s.names, " and %zu more", s.n - NAMED_MAX);
    const struct doctor_finding unchecked = {
        .severity = DOCTOR_ADVICE,
        .title = "There are too many flags to check all their segments and prerequisites",
        .action = "confman flag explain shows what one flag lacks"
    };
    const struct doctor_finding lacking = {
        .severity = DOCTOR_WARNING,
        .title =
            arena_format(arena, "Flags lack what they need: %s", arena_take_text(arena, &s.names)),
        .action = "Without its segment a flag fails, and without its prerequisite it serves its "
                  "default variant. Create or promote what is missing, or change the flag"
    };
    next = i < all.n ? prepend(unchecked, next, arena) : next;
    return s.n ? prepend(lacking, next, arena) : next;
}
