/* An index of references, from the target to the keys that refer to it. It is updated with every
 * change, so that finding the referrers of a key needs no search through the store. It also
 * holds what environments and guards name, so that a write need not read all of them. */
#include "core/config/guard/links.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/text.h"
#include "base/tree.h"
#include "base/vec.h"
#include "core/config/guard/explain.h"
#include "core/config/guard/impact.h"
#include "core/flag/flag.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

enum {
    /* A config with more references does not resolve. Flags have no such limit. */
    LINKS_PER_CONFIG_MAX = RESOLVE_REFERENCES_MAX
};

/* The targets of guards and environments. They start with a digit, and those of references with a
 * letter. GUARDED_ENVIRONMENT must sort first. */
#define GUARDED_ENVIRONMENT SPAN("0") /* followed by its name */
#define PARENT_ENVIRONMENT SPAN("1")  /* followed by its name */
#define REFUSES_RAW SPAN("2")
#define READ_BY_OWN SPAN("3") /* followed by the name of a config that all projects read */

struct source;
struct target;

/* Each end of a link knows its index at the other end, so that removing it needs no search. */
struct inbound {
    struct source *source;
    size_t index; /* index in source->to */
};
struct outbound {
    struct target *target;
    size_t index; /* index in target->from */
};

struct target {
    struct tree_node node;
    struct span name; /* stored right after this struct */
    VEC(struct inbound) from;
};
struct source {
    struct tree_node node;
    struct span key; /* stored right after this struct */
    VEC(struct outbound) to;
    struct buf *record; /* A copy of an environment record that is slow to parse, or NULL. */
};

struct links {
    struct alloc *alloc;
    struct arena arena; /* scratch memory for parsing one value */
    struct tree targets, sources;
    size_t n;           /* links that are references */
    size_t n_qualified; /* references that name an environment */
    size_t n_records; /* sources that have a `record` */
};

static struct target *target_of(const struct tree_node *node)
{
    return (struct target *)((uintptr_t)node - offsetof(struct target, node));
}

static struct source *source_of(const struct tree_node *node)
{
    return (struct source *)((uintptr_t)node - offsetof(struct source, node));
}

static int target_compare(const void *name, const struct tree_node *node)
{
    return span_compare(*(const struct span *)name, target_of(node)->name);
}

static int source_compare(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, source_of(node)->key);
}

static const struct tree_type TARGETS = { target_compare, NULL };
static const struct tree_type SOURCES = { source_compare, NULL };

struct links *links_open(struct alloc *alloc)
{
    struct links *l = mem_zero(alloc, sizeof(*l));
    l->alloc = alloc;
    l->targets.type = &TARGETS;
    l->sources.type = &SOURCES;
    arena_open(&l->arena, alloc);
    return l;
}

size_t links_count(const struct links *l)
{
    return l->n;
}

/* ---- adding and removing links ---- */

static bool is_reference(const struct target *t)
{
    return t->name.data[0] > '9';
}

static bool names_environment(const struct target *t)
{
    return t->name.data[0] == 'C'; /* see link_name */
}

static void target_drop(struct links *l, struct outbound link)
{
    struct target *t = link.target;
    CHECK(link.index < t->from.n);
    struct inbound last = t->from.items[--t->from.n];
    t->from.items[link.index] = last;
    last.source->to.items[last.index].index = link.index;
    l->n -= is_reference(t);
    l->n_qualified -= names_environment(t);
    if (t->from.n)
        return;
    CHECK(tree_remove(&l->targets, &t->name) == &t->node);
    VEC_CLOSE(&t->from, l->alloc);
    mem_free(l->alloc, t, sizeof(*t) + t->name.len);
}

static void source_drop(struct links *l, struct span key)
{
    struct tree_node *node = tree_remove(&l->sources, &key);
    if (!node)
        return;
    struct source *s = source_of(node);
    for (size_t i = 0; i < s->to.n; i++)
        target_drop(l, s->to.items[i]);
    if (s->record) {
        l->n_records--;
        buf_close(s->record);
        mem_free(l->alloc, s->record, sizeof(*s->record));
    }
    VEC_CLOSE(&s->to, l->alloc);
    mem_free(l->alloc, s, sizeof(*s) + s->key.len);
}

static struct source *source_at(struct links *l, struct span key)
{
    struct tree_node *node = tree_find(&l->sources, &key);
    if (node)
        return source_of(node);
    struct source *s = mem_zero(l->alloc, sizeof(*s) + key.len);
    memcpy(s + 1, key.data, key.len);
    s->key = span_of(s + 1, key.len);
    tree_insert(&l->sources, &s->key, &s->node);
    return s;
}

static struct target *target_at(struct links *l, struct span name)
{
    struct tree_node *node = tree_find(&l->targets, &name);
    if (node)
        return target_of(node);
    struct target *t = mem_zero(l->alloc, sizeof(*t) + name.len);
    memcpy(t + 1, name.data, name.len);
    t->name = span_of(t + 1, name.len);
    tree_insert(&l->targets, &t->name, &t->node);
    return t;
}

/* Returns a target's name in the index: "<letter for the kind><environment or
 * namespace>/<name>". */
static struct span link_name(enum reference_kind kind, bool exactly, struct span place,
                             struct span name, struct arena *arena)
{
    static const char letters[] = {
        [LINK_CONFIG] = 'c', [LINK_FLAG] = 'f', [LINK_RULE] = 'r', [LINK_SECRET] = 's'
    };
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_u8(&b, (uint8_t)(exactly ? letters[kind] - 'a' + 'A' : letters[kind]));
    buf_span(&b, place);
    buf_u8(&b, '/');
    buf_span(&b, name);
    return arena_take(arena, &b);
}

struct link_scan {
    struct links *l;
    struct span key, environment;
};

static void link_to(struct links *l, struct source *s, struct span target)
{
    struct target *t = target_at(l, target);
    /* A source's links are added together, so a duplicate can only be the target's last link. */
    if (t->from.n && t->from.items[t->from.n - 1].source == s)
        return;
    struct outbound to = { t, t->from.n };
    struct inbound from = { s, s->to.n };
    VEC_PUSH(&s->to, l->alloc, to);
    VEC_PUSH(&t->from, l->alloc, from);
    l->n += is_reference(t);
    l->n_qualified += names_environment(t);
}

static void link_add(const struct link_scan *g, enum reference_kind kind, bool exactly,
                     struct span place, struct span name)
{
    struct source *s = source_at(g->l, g->key);
    bool may_be_own = span_contains(g->environment, SPAN("."));
    size_t max = may_be_own ? 2 * LINKS_PER_CONFIG_MAX : LINKS_PER_CONFIG_MAX;
    if (s->to.n >= max && kind != LINK_FLAG && kind != LINK_RULE)
        return;
    link_to(g->l, s, link_name(kind, exactly, place, name, &g->l->arena));
    if (may_be_own && kind == LINK_CONFIG && span_starts(name, SPAN(PROJECT_SHARED_PREFIX)))
        link_to(g->l, s, ARENA_JOIN(&g->l->arena, READ_BY_OWN, name));
}

/* ---- extracting references from a value ---- */

static void index_reference(void *context, const struct reference *r)
{
    const struct link_scan *g = context;
    if (r->secret)
        link_add(g, LINK_SECRET, false, r->name_space, r->key);
    else
        link_add(g, LINK_CONFIG, r->environment.len > 0,
                 r->environment.len ? r->environment : g->environment, r->key);
}

static void index_rule_references(const struct link_scan *g, const struct fval *v)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        index_rule_references(g, &v->items[i]);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval *x = &v->members[i].value;
        if (span_is(v->members[i].name, "$ref") && x->type == FVAL_TEXT)
            link_add(g, LINK_RULE, false, g->environment, fval_span(x));
        else
            index_rule_references(g, x);
    }
}

/* A field name can also be spelled with escapes. */
bool flag_might_have_dependencies(struct span value)
{
    return span_contains(value, SPAN("ref\"")) || span_contains(value, SPAN("prerequisites\"")) ||
           span_contains(value, SPAN("\\u00"));
}

/* Indexes the references of a flag or of a set of shared rules. */
static void index_flag(const struct link_scan *g, struct span value)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    if (!flag_might_have_dependencies(value))
        return;
    if (fval_read(value, &g->l->arena, &all, why) != ERR_OK || all.type != FVAL_OBJECT)
        return;
    const struct fval *needs = fval_find(&all, SPAN("prerequisites"));
    for (uint32_t i = 0; needs && needs->type == FVAL_LIST && i < needs->n; i++) {
        const struct fval *one = &needs->items[i];
        const struct fval *flag = one->type == FVAL_OBJECT ? fval_find(one, SPAN("flag")) : NULL;
        if (flag && flag->type == FVAL_TEXT)
            link_add(g, LINK_FLAG, false, g->environment, fval_span(flag));
    }
    index_rule_references(g, &all);
}

bool link_parse_store_key(struct span key, enum reference_kind *kind, struct span *environment,
                          struct span *name)
{
    static const struct {
        enum keys_prefix_id keys;
        enum reference_kind kind;
    } roots[] = { { KEYS_CONFIG, LINK_CONFIG },
                  { KEYS_FLAG, LINK_FLAG },
                  { KEYS_FLAGSET, LINK_RULE } };
    for (size_t i = 0; i < sizeof(roots) / sizeof(roots[0]); i++) {
        struct span root = keys_prefix(roots[i].keys);
        if (!span_starts(key, root))
            continue;
        struct span rest = span_from(key, root.len);
        const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
        *kind = roots[i].kind;
        *environment = span_of(rest.data, slash ? (size_t)(slash - rest.data) : rest.len);
        *name = slash ? span_from(rest, environment->len + 1) : SPAN_NONE;
        return true;
    }
    return false;
}

static void ignore_error(void *context, struct span pointer, const char *why)
{
    (void)context, (void)pointer, (void)why;
}

/* GUARD_BYTES_MAX limits the number of links. */
static void index_guard(struct links *l, struct span key, struct span text)
{
    struct guard g;
    if (!guard_read(text, &l->arena, &g, ignore_error, NULL) || !guard_restricts_changes(&g))
        return;
    if (g.refuse_raw)
        link_to(l, source_at(l, key), REFUSES_RAW);
    for (uint32_t i = 0; g.environments && i < g.environments->n; i++)
        link_to(l, source_at(l, key),
                ARENA_JOIN(&l->arena, GUARDED_ENVIRONMENT, g.environments->items[i].text));
}

static void index_environment(struct links *l, struct span key, struct span record)
{
    struct span parent = environment_parse_parent(record, &l->arena);
    if (parent.len)
        link_to(l, source_at(l, key), ARENA_JOIN(&l->arena, PARENT_ENVIRONMENT, parent));
    if (environment_record_is_noncanonical_json(record)) {
        struct source *s = source_at(l, key);
        s->record = mem_alloc(l->alloc, sizeof(*s->record));
        buf_open(s->record, l->alloc);
        buf_span(s->record, record);
        l->n_records++;
    }
}

static void index_key(struct links *l, struct span key, const struct kv_version *now)
{
    struct link_scan g = { .l = l, .key = key };
    enum reference_kind kind = LINK_CONFIG;
    struct span name;
    bool guard = span_starts(key, keys_prefix(KEYS_GUARD));
    bool environment = span_starts(key, keys_prefix(KEYS_ENV));
    if (!guard && !environment && !link_parse_store_key(key, &kind, &g.environment, &name))
        return;
    source_drop(l, key);
    if (now->tombstone)
        return;
    if (guard)
        index_guard(l, key, kv_value(now));
    else if (environment)
        index_environment(l, key, kv_value(now));
    else if (kind == LINK_CONFIG)
        config_for_each_reference(kv_value(now), now->type, &l->arena, index_reference, &g);
    else
        index_flag(&g, kv_value(now));
    arena_reset(&l->arena);
}

/* ---- maintaining the index ---- */

void links_apply_changes(struct links *l, const struct kv_change *changes, size_t n)
{
    for (size_t i = 0; i < n; i++)
        index_key(l, kv_key(changes[i].now), changes[i].now);
}

static void clear_index(struct links *l)
{
    while (l->sources.root)
        source_drop(l, source_of(l->sources.root)->key);
    CHECK(!l->targets.root && !l->n);
}

void links_close(struct links *l)
{
    if (!l)
        return;
    clear_index(l);
    arena_close(&l->arena);
    mem_free(l->alloc, l, sizeof(*l));
}

static void index_prefix(struct links *l, const struct kv *kv, enum keys_prefix_id keys)
{
    enum { PAGE = 1000 };
    struct kv_range r = { .key = keys_prefix(keys), .limit = PAGE };
    struct kv_range_result found;
    struct arena page;
    arena_open(&page, l->alloc);
    r.range_end = kv_prefix_end(r.key, &page);
    struct buf next;
    buf_open(&next, l->alloc);
    do {
        enum err e = kv_range(kv, &r, &page, &found);
        CHECK(e == ERR_OK);
        for (size_t i = 0; i < found.n; i++)
            index_key(l, kv_key(found.items[i]), found.items[i]);
        if (found.more) { /* resume at the first key after this page */
            buf_reset(&next);
            buf_span(&next, kv_key(found.items[found.n - 1]));
            buf_u8(&next, 0);
            r.key = buf_all(&next);
        }
        arena_reset(&page);
        r.range_end = kv_prefix_end(keys_prefix(keys), &page);
    } while (found.more);
    buf_close(&next);
    arena_close(&page);
}

void links_rebuild(struct links *l, const struct kv *kv)
{
    clear_index(l);
    index_prefix(l, kv, KEYS_CONFIG);
    index_prefix(l, kv, KEYS_FLAG);
    index_prefix(l, kv, KEYS_FLAGSET);
    index_prefix(l, kv, KEYS_GUARD);
    index_prefix(l, kv, KEYS_ENV);
}

struct links *links_open_for_guards(const struct kv *kv, struct alloc *alloc)
{
    struct links *l = links_open(alloc);
    index_prefix(l, kv, KEYS_GUARD);
    return l;
}

/* ---- lookups ---- */

static bool may_have_target(const struct links *l, struct span name)
{
    return !l || tree_find(&l->targets, &name);
}

bool links_guard_may_refuse_raw(const struct links *l)
{
    return may_have_target(l, REFUSES_RAW);
}

bool links_may_have_children(const struct links *l, struct span environment, struct arena *arena)
{
    return may_have_target(l, ARENA_JOIN(arena, PARENT_ENVIRONMENT, environment));
}

struct span links_parse_parent(const struct links *l, struct span key, struct span record,
                               struct arena *arena)
{
    const struct tree_node *node = l && l->n_records ? tree_find(&l->sources, &key) : NULL;
    const struct source *s = node ? source_of(node) : NULL;
    if (!s || !s->record || !span_equal(buf_all(s->record), record))
        return environment_parse_parent(record, arena);
    if (!s->to.n)
        return SPAN_NONE;
    return arena_copy(arena, span_from(s->to.items[0].target->name, PARENT_ENVIRONMENT.len));
}

bool links_may_cross_environments(const struct links *l)
{
    return !l || l->n_qualified;
}

void links_for_each_guarded_environment(const struct links *l,
                                        bool (*visit)(void *context, struct span name),
                                        void *context)
{
    struct tree_path path;
    tree_path_open(&l->targets, &path);
    for (struct tree_node *node; (node = tree_path_next(&path)) != NULL;) {
        struct span name = target_of(node)->name;
        if (!span_starts(name, GUARDED_ENVIRONMENT) ||
            !visit(context, span_from(name, GUARDED_ENVIRONMENT.len)))
            return;
    }
}

void links_for_each_target(const struct links *l,
                           void (*visit)(void *context, const struct link_target *target),
                           void *context)
{
    struct tree_path path;
    tree_path_open(&l->targets, &path);
    for (struct tree_node *node; (node = tree_path_next(&path)) != NULL;) {
        uint8_t letter = target_of(node)->name.data[0]; /* see link_name */
        if (letter != 'c' && letter != 'C' && letter != 's')
            continue;
        struct link_target t = { .kind = letter == 's' ? LINK_SECRET : LINK_CONFIG,
                                 .exactly = letter == 'C',
                                 .name = span_from(target_of(node)->name, 1) };
        t.place = span_cut(&t.name, '/');
        visit(context, &t);
    }
}

size_t links_for_each_referrer(const struct links *l, enum reference_kind kind, bool exactly,
                               struct span place, struct span name, struct arena *arena,
                               bool (*visit)(void *context, struct span key), void *context)
{
    if (kind == LINK_FLAG &&
        segment_strip_suffix(&name)) /* A "$ref" names both kinds of segment. */
        kind = LINK_RULE;
    struct span full = link_name(kind, exactly, place, name, arena);
    struct tree_node *node = tree_find(&l->targets, &full);
    const struct target *t = node ? target_of(node) : NULL;
    size_t i = 0;
    while (t && i < t->from.n && visit(context, t->from.items[i].source->key))
        i++;
    return i;
}

struct environment_names links_list_own_readers(const struct links *l, struct span name,
                                                struct arena *arena)
{
    if (!l || !span_starts(name, SPAN(PROJECT_SHARED_PREFIX)))
        return (struct environment_names){ NULL, 0 };
    struct span full = ARENA_JOIN(arena, READ_BY_OWN, name), unused;
    struct tree_node *node = tree_find(&l->targets, &full);
    size_t n = node ? target_of(node)->from.n : 0;
    struct environment_names all = { ARENA_ARRAY(arena, struct span, n + 1), n };
    for (size_t i = 0; i < n; i++)
        config_split_key(target_of(node)->from.items[i].source->key, &all.items[i], &unused);
    return all;
}

struct span links_define_referenced_rules(const struct links *l, struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    struct map defined; /* by the hash of the name, since several environments can refer to it */
    struct tree_path path = { .n = 0 };
    buf_open(&b, arena->alloc);
    map_open(&defined, arena->alloc);
    if (l)
        tree_path_open(&l->targets, &path);
    jsonw_object(&w);
    jsonw_put_object(&w, "$evaluators");
    for (struct tree_node *node; (node = tree_path_next(&path)) != NULL;) {
        struct span name = target_of(node)->name; /* see link_name */
        if (name.data[0] != 'r')
            continue;
        const uint8_t *slash = memchr(name.data, '/', name.len);
        name = span_from(name, (size_t)(slash - name.data) + 1);
        if (map_get(&defined, hash_bytes(name, 0)))
            continue;
        map_set(&defined, hash_bytes(name, 0), node);
        jsonw_key(&w, name);
        jsonw_bool(&w, true);
    }
    jsonw_object_end(&w);
    jsonw_object_end(&w);
    map_close(&defined);
    return arena_take(arena, &b);
}
