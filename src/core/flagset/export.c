/* Writes and reads the file of confman flag export. */
#include "core/flagset/export.h"
#include "base/crc.h"
#include "base/format.h"
#include "core/flagset/flagset_int.h"

static void put_name(struct buf *out, struct span name)
{
    if (out->data[out->len - 1] != '{')
        buf_u8(out, ',');
    jdoc_write_text(name, out);
    buf_u8(out, ':');
}

static void put(struct buf *out, struct span name, const struct jdoc *value)
{
    put_name(out, name);
    jdoc_write(value, out);
}

static uint32_t checksum(const struct jdoc *entry, struct arena *arena)
{
    struct span text = jdoc_serialize(entry, arena);
    return crc32c(0, text.data, text.len);
}

static const struct jdoc *parse(struct span text, struct arena *arena)
{
    struct jdoc *tree;
    struct jdoc_fault fault;
    return jdoc_read_large(text, arena, &tree, &fault) == ERR_OK ? tree : NULL;
}

/* ---- writing ---- */

struct exporter {
    struct flagset set; /* has only the file's shared rules */
    enum flagset_hash hash;
    struct arena scratch;
    struct buf *out, sources;
};

/* Adds an entry to flagd's part and, if that loses something, to confman's. `plain` is NULL if the
 * entry is left out for the reason `why`. */
static void put_entry(struct exporter *e, const struct jdoc *stored, const struct jdoc *plain,
                      const char *why)
{
    uint64_t steps = 0;
    if (plain)
        put(e->out, stored->name, plain);
    if (plain && !jdoc_compare(plain, stored, &steps, UINT64_MAX))
        return;
    put_name(&e->sources, stored->name);
    buf_u8(&e->sources, '{');
    put(&e->sources, SPAN("definition"), stored);
    put_name(&e->sources, plain ? SPAN("checksum") : SPAN("left_out"));
    if (plain)
        buf_format(&e->sources, "%u", (unsigned)checksum(plain, &e->scratch));
    else
        jdoc_write_text(span_text(why), &e->sources);
    buf_u8(&e->sources, '}');
}

static void put_flag(struct exporter *e, const struct jdoc *stored)
{
    struct span text = jdoc_serialize(stored, &e->scratch);
    const struct flag *flag;
    char unused[FLAG_WHY_MAX];
    struct fval def;
    struct buf b;
    const char *why =
        flag_compile(stored->name, text, NULL, &e->scratch, &flag, unused) != ERR_OK ||
                !flagset_read(text, &e->scratch, &def)
            ? "its definition is not valid"
        : flag_compile(stored->name, text, e->set.rules, &e->scratch, &flag, unused) != ERR_OK
            ? "it needs a segment that is not in the file"
            : flagset_why_not_plain(&def, &e->set, e->hash);
    buf_open(&b, e->scratch.alloc);
    if (!why)
        flagset_plain_write(&def, false, &b);
    text = arena_take(&e->scratch, &b);
    /* With the saved default, an import of flagd's part alone would be switched on. */
    put_entry(e, stored,
              why ? NULL : parse(flagset_drop_saved_default(text, &e->scratch), &e->scratch), why);
}

static void put_shared_rules(struct exporter *e, const struct jdoc *stored)
{
    struct buf b;
    buf_open(&b, e->scratch.alloc);
    flagset_plain_write_shared(&e->set, NULL, &b);
    const struct jdoc *plain = parse(arena_take(&e->scratch, &b), &e->scratch);
    for (const struct jdoc *rule = stored->items; rule < stored->items + stored->n; rule++)
        put_entry(e, rule, jdoc_member(plain, rule->name), FLAGSET_OWN_OPERATOR);
}

/* Each segment is parsed and compiled alone, because the limits do not apply to their total. */
static void take_segments(struct flagset *s, const struct jdoc *rules)
{
    uint32_t n = rules ? rules->n : 0;
    char unused[FLAG_WHY_MAX];
    s->segments = ARENA_ARRAY(&s->arena, struct fval_member, n + 1);
    for (uint32_t i = 0; i < n; i++) {
        struct fval_member *m = &s->segments[s->n_shared];
        m->name = rules->items[i].name;
        m->raw = jdoc_serialize(&rules->items[i], &s->arena);
        s->n_shared += fval_read(m->raw, &s->arena, &m->value, unused) == ERR_OK;
    }
    s->shared = (struct fval){ .type = FVAL_OBJECT, .n = s->n_shared, .members = s->segments };
    s->rules = shared_rules_open(&s->shared, &s->arena);
    shared_rules_pool_patterns(s->rules, 0);
}

void flagset_write_export(const struct jdoc *stored, enum flagset_hash hash, struct alloc *alloc,
                          struct buf *out)
{
    const struct jdoc *flags = jdoc_get(stored, "flags"), *rules = jdoc_get(stored, "$evaluators");
    struct exporter e = { .hash = hash, .out = out };
    arena_open(&e.set.arena, alloc);
    arena_open(&e.scratch, alloc);
    buf_open(&e.sources, alloc);
    take_segments(&e.set, rules);
    buf_text(out, "{\"flags\":{");
    buf_text(&e.sources, "{\"flags\":{");
    size_t empty = e.sources.len;
    for (uint32_t i = 0; i < flags->n; i++, arena_reset(&e.scratch))
        put_flag(&e, &flags->items[i]);
    bool loses = e.sources.len > empty;
    if (rules) {
        buf_text(out, "},\"$evaluators\":{");
        buf_text(&e.sources, "},\"$evaluators\":{");
        empty = e.sources.len;
        put_shared_rules(&e, rules);
        loses = loses || e.sources.len > empty;
    }
    buf_u8(out, '}');
    if (loses)
        buf_format(out, ",\"" FLAGSET_EXPORT_SECTION "\":%.*s}}", SPAN_ARG(buf_all(&e.sources)));
    buf_u8(out, '}');
    buf_close(&e.sources);
    arena_close(&e.scratch);
    arena_close(&e.set.arena);
}

/* ---- reading ---- */

/* An entry that was deleted from flagd's part stays deleted. One that was edited there is refused,
 * because either choice would lose something. */
static const char *restore(const struct jdoc *plain, const struct jdoc *sources,
                           struct arena *arena, struct buf *out)
{
    buf_u8(out, '{');
    for (const struct jdoc *entry = plain->items; entry < plain->items + plain->n; entry++) {
        const struct jdoc *source = jdoc_member(sources, entry->name);
        const struct jdoc *definition = jdoc_get(source, "definition");
        if (source &&
            (!definition || jdoc_get_uint(source, "checksum", -1) != checksum(entry, arena)))
            return arena_format(arena,
                                "%.*s was edited since the export, but the section "
                                "\"" FLAGSET_EXPORT_SECTION "\" has its full definition; make the "
                                "edit there instead, or delete it there",
                                SPAN_ARG(entry->name));
        put(out, entry->name, source ? definition : entry);
    }
    for (uint32_t i = 0; jdoc_is(sources, JDOC_OBJECT) && i < sources->n; i++) {
        const struct jdoc *source = &sources->items[i];
        if (jdoc_get(source, "left_out") && jdoc_get(source, "definition"))
            put(out, source->name, jdoc_get(source, "definition"));
    }
    buf_u8(out, '}');
    return NULL;
}

const char *flagset_read_export(const struct jdoc **file, struct arena *arena)
{
    const struct jdoc *all = *file, *section = jdoc_get(all, FLAGSET_EXPORT_SECTION);
    const char *why = NULL;
    struct buf b;
    if (!section)
        return NULL;
    buf_open(&b, arena->alloc);
    buf_u8(&b, '{');
    for (const struct jdoc *part = all->items; part < all->items + all->n && !why; part++) {
        if (part == section)
            continue;
        put_name(&b, part->name);
        if (part->type == JDOC_OBJECT)
            why = restore(part, jdoc_member(section, part->name), arena, &b);
        else
            jdoc_write(part, &b);
    }
    buf_u8(&b, '}');
    all = parse(arena_take(arena, &b), arena);
    if (!why && all)
        *file = all;
    return why || all ? why : "the section \"" FLAGSET_EXPORT_SECTION "\" is damaged";
}
