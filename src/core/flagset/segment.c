#include "core/flagset/segment.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/flagset/flagset_int.h"

/* A segment leaves room in the limits of the flags that use it. */
enum {
    DEPTH_MAX = FLAG_DEPTH_MAX / 2,
    NAME_BYTES_MAX = 100,
    DESCRIPTION_MAX = 1000,
    PAGE_KEYS = 1000
};

/* ---- keys ---- */

bool segment_name_is_valid(struct span name)
{
    bool valid = name.len > 0 && name.len <= NAME_BYTES_MAX;
    for (size_t i = 0; i < name.len; i++)
        valid = valid && name.data[i] > ' ' && name.data[i] != 0x7f && name.data[i] != '/';
    return valid;
}

struct span segment_stored_name(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, name, SPAN(SEGMENT_SUFFIX));
}

bool segment_strip_suffix(struct span *name)
{
    size_t n = sizeof(SEGMENT_SUFFIX) - 1;
    if (name->len <= n || !span_is(span_from(*name, name->len - n), SEGMENT_SUFFIX))
        return false;
    name->len -= n;
    return true;
}

struct span segment_key(struct arena *arena, struct span environment, struct span name)
{
    return flagset_key(arena, environment, segment_stored_name(name, arena));
}

bool segment_key_split(struct span key, struct span *environment, struct span *name)
{
    if (!span_starts(key, SPAN(FLAGSET_FLAGS)))
        return false;
    struct span rest = span_from(key, sizeof(FLAGSET_FLAGS) - 1), first = span_cut(&rest, '/');
    if (!segment_strip_suffix(&rest))
        return false;
    *environment = first;
    *name = rest;
    return true;
}

bool segment_is_key(struct span key)
{
    struct span environment, name;
    return segment_key_split(key, &environment, &name);
}

/* ---- references ---- */

static void visit_parsed(const struct fval *v, void (*visit)(void *context, struct span name),
                         void *context)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        visit_parsed(&v->items[i], visit, context);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++)
        if (span_is(v->members[i].name, "$ref") && v->members[i].value.type == FVAL_TEXT)
            visit(context, fval_span(&v->members[i].value));
        else
            visit_parsed(&v->members[i].value, visit, context);
}

/* Skips white space and then `c`. Returns false if something else follows. */
static bool skip_past(struct span *text, uint8_t c)
{
    while (text->len && text->data[0] <= ' ')
        *text = span_from(*text, 1);
    if (!text->len || text->data[0] != c)
        return false;
    *text = span_from(*text, 1);
    return true;
}

/* This runs for every flag whenever one changes, so only a text with escapes is parsed. */
void segment_visit_references(struct span json, struct alloc *alloc,
                              void (*visit)(void *context, struct span name), void *context)
{
    static const char field[] = "\"$ref\"";
    const uint8_t *at;
    if (json.len && memchr(json.data, '\\', json.len)) {
        struct arena arena;
        struct fval all;
        char why[FLAG_WHY_MAX];
        arena_open(&arena, alloc);
        if (fval_read(json, &arena, &all, why) == ERR_OK)
            visit_parsed(&all, visit, context);
        arena_close(&arena);
        return;
    }
    while (json.len && (at = memmem(json.data, json.len, field, sizeof(field) - 1)) != NULL) {
        json = span_from(json, (size_t)(at - json.data) + sizeof(field) - 1);
        if (skip_past(&json, ':') && skip_past(&json, '"'))
            visit(context, span_cut(&json, '"'));
    }
}

/* ---- definitions ---- */

static const struct fval_member *segment_condition(struct span definition, struct arena *arena)
{
    struct fval all;
    return flagset_read(definition, arena, &all) ? flagset_member(&all, "condition") : NULL;
}

static bool is_deeper(const struct fval *v, int depth)
{
    for (uint32_t i = 0; depth && v->type >= FVAL_LIST && i < v->n; i++)
        if (is_deeper(v->type == FVAL_LIST ? &v->items[i] : &v->members[i].value, depth - 1))
            return true;
    return !depth;
}

static void note_reference(void *context, struct span name)
{
    (void)name;
    *(bool *)context = true;
}

const char *segment_validate(struct span definition, struct arena *arena)
{
    struct fval all;
    bool refers = false;
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    enum err e = fval_read(definition, arena, &all, why);
    if (e != ERR_OK)
        return e == ERR_BODY_TOO_LARGE ? "a segment has at most 256 KiB; divide it" : why;
    const struct fval *condition = fval_find(&all, SPAN("condition"));
    const struct fval *description = fval_find(&all, SPAN("description"));
    if (!condition || all.n != 1U + (description != NULL))
        return "a segment is {\"condition\": RULE}, and may also have a description";
    if (description && (description->type != FVAL_TEXT || description->n > DESCRIPTION_MAX))
        return "/description: must be a string of at most 1000 bytes";
    visit_parsed(condition, note_reference, &refers);
    if (refers)
        return "a segment cannot use another segment; name both in the flag's rule";
    if (is_deeper(condition, DEPTH_MAX))
        return "/condition: is nested more than 32 levels deep; simplify it";
    if (rule_validate(condition, BUCKET_FLAGD2, arena, why) != ERR_OK)
        return arena_format(arena, "/condition%s", why);
    return NULL;
}

/* ---- the segments of a set ---- */

/* Appends a member without a value for each segment that the environment itself has. */
static void find_names(struct flagset *s, struct span environment, struct buf *members)
{
    struct span prefix = flagset_key(&s->arena, environment, SPAN_NONE);
    struct span end = kv_prefix_end(prefix, &s->arena), unused, name;
    struct kv_page page = { .next = prefix };
    while (!page.over) {
        enum err e =
            kv_page(s->kv, page.next, end, kv_revision(s->kv), PAGE_KEYS, &s->all->spare, &page);
        CHECK(e == ERR_OK);
        for (size_t i = 0; i < page.n; i++) {
            if (!segment_key_split(kv_key(page.items[i]), &unused, &name) || !utf8_valid(name))
                continue;
            struct fval_member m = { .name = arena_copy(&s->arena, name) };
            buf_span(members, span_of(&m, sizeof(m)));
        }
    }
}

/* A set has the segments of all projects and is made again when one changes, so their conditions
 * are read only when they are used. */
void flagset_take_segments(struct flagset *s)
{
    struct buf b;
    uint32_t n = s->n_shared = s->shared.n;
    buf_open(&b, s->all->alloc);
    if (n)
        buf_span(&b, span_of(s->shared.members, n * sizeof(struct fval_member)));
    for (size_t i = 0; i < s->n_levels; i++)
        find_names(s, s->levels[i], &b);
    struct fval all = { .type = FVAL_OBJECT,
                        .n = (uint32_t)(b.len / sizeof(struct fval_member)),
                        .members = (const void *)b.data };
    const struct shared_rules *shared = shared_rules_open(&s->shared, &s->all->spare);
    const struct shared_rules *last = shared_rules_open(&all, &s->all->spare);
    s->segments = ARENA_ARRAY(&s->arena, struct fval_member, all.n + 1);
    for (uint32_t i = 0; i < all.n; i++)
        if (i < s->n_shared)
            s->segments[i] = all.members[i];
        else if (shared_rules_find(last, all.members[i].name) == (long)i &&
                 shared_rules_find(shared, all.members[i].name) < 0)
            s->segments[n++] = all.members[i];
    buf_close(&b);
    s->shared = (struct fval){ .type = FVAL_OBJECT, .n = n, .members = s->segments };
    s->rules = shared_rules_open(&s->shared, &s->arena);
    shared_rules_pool_patterns(s->rules, s->n_shared);
}

size_t flagset_count_shared(const struct flagset *s)
{
    return s->n_shared;
}

const struct kv_version *flagset_segment_version(const struct flagset *s, size_t i)
{
    const struct kv_version *v = NULL;
    struct arena *spare = &s->all->spare;
    CHECK(i >= s->n_shared && i < s->shared.n);
    for (size_t k = 0; k < s->n_levels && !v; k++)
        v = kv_get(s->kv, segment_key(spare, s->levels[k], s->segments[i].name), 0);
    CHECK(v); /* A set is dropped when one of its segments changes. */
    return v;
}

const struct fval_member *flagset_segment(struct flagset *s, size_t i)
{
    if (i < s->n_shared || s->segments[i].raw.len)
        return &s->shared.members[i];
    struct fval_member *m = &s->segments[i];
    struct span text = arena_copy(&s->arena, kv_value(flagset_segment_version(s, i)));
    const struct fval_member *condition = segment_condition(text, &s->arena);
    if (!condition) /* The flags that use it fail to compile, as with a missing segment. */
        condition = segment_condition(SPAN("{\"condition\":{\"$ref\":null}}"), &s->arena);
    m->raw = condition->raw;
    m->value = condition->value;
    return m;
}

static void load_named(void *context, struct span name)
{
    struct flagset *s = context;
    long i = shared_rules_find(s->rules, name);
    if (i >= 0)
        flagset_segment(s, (size_t)i);
}

void flagset_load_segments(struct flagset *s, struct span definition)
{
    if (s->shared.n > s->n_shared)
        segment_visit_references(definition, s->all->alloc, load_named, s);
}

bool flagset_part_has_segment(const struct flagset *s, const struct flagset_part *part, size_t i)
{
    return i < s->n_shared || !part || !part->may_read ||
           part->may_read(part->reader, kv_key(flagset_segment_version(s, i)));
}
