/* Finds the public flags of a project, and all that their results depend on. */
#include "core/flagset/public.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/sort.h"
#include "base/text.h"
#include "core/flagset/flagset_int.h"
#include "core/flagset/segment.h"

bool flagset_is_public(struct span definition, struct arena *arena)
{
    struct fval def;
    /* The search spares parsing most flags. An escape could spell the name too. */
    if (!span_contains(definition, SPAN(FLAG_PUBLIC)) && !span_contains(definition, SPAN("\\u")))
        return false;
    const struct fval *mark = flagset_read(definition, arena, &def)
                                  ? fval_find(fval_find(&def, SPAN("metadata")), SPAN(FLAG_PUBLIC))
                                  : NULL;
    return mark && mark->type == FVAL_TRUE;
}

const char *flagset_public_warning(struct span before, struct span after, struct arena *arena)
{
    bool is_public = flagset_is_public(after, arena);
    if (is_public == flagset_is_public(before, arena))
        return NULL;
    return is_public ? "this makes the flag public: anyone can see its name and values"
                     : "the flag is no longer public, so browsers and phones lose it; to keep it, "
                       "use confman flag set --public";
}

bool flagset_public_has(const struct flagset_public *p, struct span name)
{
    size_t low = 0, high = p->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (span_compare(p->names[middle], name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low < p->n && span_equal(p->names[low], name);
}

static uint64_t dependency_id(struct span name, bool is_rule)
{
    return hash_bytes(name, is_rule);
}

bool flagset_public_may_be_outdated(const struct flagset_public *p, struct span prefix,
                                    const struct flagsets *f, uint64_t epoch)
{
    for (; epoch < flagsets_epoch(f); epoch++) {
        struct flagset_change c = flagsets_change_after(f, epoch);
        uint64_t id = dependency_id(c.name, c.is_segment);
        if (!c.name.len || span_starts(c.name, prefix))
            return true;
        for (size_t i = 0; i < p->n_needs; i++)
            if (p->needs[i] == id)
                return true;
    }
    return false;
}

struct dependency {
    struct span name;
    bool is_rule; /* It is a segment, not a flag. */
};

struct walk {
    struct flagset *set;
    struct arena *arena;  /* holds the names */
    struct arena scratch; /* holds one definition */
    VEC(struct dependency) found;
    struct map seen;
    struct flagset_public out;
};

static void add(struct walk *w, struct span name, bool is_rule)
{
    uint64_t id = dependency_id(name, is_rule);
    if (map_get(&w->seen, id))
        return;
    map_set(&w->seen, id, w);
    struct dependency d = { arena_copy(w->arena, name), is_rule };
    VEC_PUSH(&w->found, w->arena->alloc, d);
}

static void add_level(struct walk *w, size_t level, struct span prefix)
{
    struct span root = flagset_key(w->arena, flagset_level(w->set, level), prefix);
    struct kv_range all = { .key = root, .range_end = kv_prefix_end(root, w->arena) };
    struct kv_range_result r;
    struct arena keys;
    arena_open(&keys, w->arena->alloc);
    enum err e = kv_range(w->set->kv, &all, &keys, &r);
    CHECK(e == ERR_OK); /* The newest revision is never compacted. */
    for (size_t i = 0; i < r.n; i++) {
        struct span name = span_from(kv_key(r.items[i]), root.len - prefix.len);
        bool is_flag = utf8_valid(name) && !segment_is_key(kv_key(r.items[i]));
        if (is_flag && flagset_is_public(flagset_definition(w->set, name), &w->scratch))
            add(w, name, false);
        arena_reset(&w->scratch);
    }
    arena_close(&keys);
}

static void add_rule(void *walk, struct span name)
{
    add(walk, name, true);
}

/* Adds what the flag or rule needs, and returns its text. */
static struct span visit(struct walk *w, struct dependency d)
{
    struct fval def;
    long at = d.is_rule ? shared_rules_find(flagset_shared_rules(w->set), d.name) : -1;
    struct span text = !d.is_rule ? flagset_definition(w->set, d.name)
                       : at >= 0  ? flagset_segment(w->set, (size_t)at)->raw
                                  : SPAN_NONE;
    segment_visit_references(text, w->arena->alloc, add_rule, w);
    if (d.is_rule || !flagset_read(text, &w->scratch, &def))
        return text;
    const struct fval *needs = fval_find(&def, SPAN("prerequisites"));
    for (uint32_t i = 0; needs && needs->type == FVAL_LIST && i < needs->n; i++) {
        const struct fval *flag = fval_find(&needs->items[i], SPAN("flag"));
        if (flag)
            add(w, fval_span(flag), false);
    }
    return text;
}

static int compare_names(const void *a, const void *b)
{
    return span_compare(*(const struct span *)a, *(const struct span *)b);
}

static void sort_names(struct walk *w)
{
    size_t n = w->out.n = w->found.n;
    struct span *names = ARENA_ARRAY(w->arena, struct span, n + 1);
    struct sort_entry *order = ARENA_ARRAY(&w->scratch, struct sort_entry, 2 * n + 1);
    for (size_t i = 0; i < n; i++)
        order[i] = (struct sort_entry){ .item = &w->found.items[i].name };
    sort_by_rank(order, n, compare_names, order + n);
    for (size_t i = 0; i < n; i++)
        names[i] = *(const struct span *)order[i].item;
    w->out.names = names;
}

struct flagset_public flagset_list_public(struct flagset *s, struct span prefix,
                                          struct arena *arena)
{
    struct walk w = { .set = s, .arena = arena };
    arena_open(&w.scratch, arena->alloc);
    map_open(&w.seen, arena->alloc);
    for (size_t i = 0; i < flagset_levels(s); i++)
        add_level(&w, i, prefix);
    sort_names(&w);
    for (size_t i = 0; i < w.found.n; i++) {
        arena_reset(&w.scratch);
        struct span text = visit(&w, w.found.items[i]);
        w.out.fingerprint += hash_bytes(text, hash_bytes(w.found.items[i].name, 0));
        w.out.timed |= span_contains(text, SPAN("schedule")) ||
                       span_contains(text, SPAN("timestamp")) || span_contains(text, SPAN("\\u00"));
    }
    uint64_t *needs = ARENA_ARRAY(arena, uint64_t, w.found.n - w.out.n + 1);
    for (size_t i = w.out.n; i < w.found.n; i++)
        needs[w.out.n_needs++] = dependency_id(w.found.items[i].name, w.found.items[i].is_rule);
    w.out.needs = needs;
    map_close(&w.seen);
    VEC_CLOSE(&w.found, arena->alloc);
    arena_close(&w.scratch);
    return w.out;
}
