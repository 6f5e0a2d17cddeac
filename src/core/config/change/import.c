/* Converts an imported document of names and values into changes to an environment's configs or
 * flags. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/segments.h"
#include "core/config/config_int.h"
#include "core/config/file_value.h"
#include "core/config/guard/impact.h"
#include "core/flagset/segment.h"

struct importer {
    struct change_set *c;
    const struct import *m;
    struct arena *arena;
    struct buf name;
};

/* Returns the base64 string if `v` is {"$bytes": "..."}, the form in which exports write binary
 * values. Returns NULL for any other value. */
static const struct jdoc *bytes_in(const struct import *m, const struct jdoc *v)
{
    if (m->no_bytes)
        return NULL;
    const struct jdoc *inner =
        v->type == JDOC_OBJECT && v->n == 1 ? jdoc_member(v, SPAN("$bytes")) : NULL;
    return jdoc_is(inner, JDOC_STRING) ? inner : NULL;
}

/* True if the object only wraps a value in a single "$bytes" or "$json" field. */
static bool is_wrapped(const struct import *m, const struct jdoc *v)
{
    return !m->no_bytes && export_json_looks_binary(v);
}

static const struct jdoc *tree_of(struct span text, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault error;
    return jdoc_read(text, arena, &v, &error) == ERR_OK ? v : NULL;
}

static bool is_text(uint8_t type)
{
    return type == KV_STRING || type == KV_BYTES;
}

/* True if two equal values also have their fields in the same order. Clients see that order, and
 * some depend on it, as for a map of routes. */
static bool has_same_order(const struct jdoc *a, const struct jdoc *b)
{
    if (a->type != JDOC_OBJECT && a->type != JDOC_ARRAY)
        return true;
    for (uint32_t i = 0; i < a->n; i++)
        if (!span_equal(a->items[i].name, b->items[i].name) ||
            !has_same_order(&a->items[i], &b->items[i]))
            return false;
    return true;
}

/* Gives a value that equals the stored one its text and type, so that it counts as unchanged. */
static void keep_format(const struct import *import, const struct kv *kv, struct change *change,
                        struct arena *arena)
{
    const struct kv_version *now = kv_get(kv, change->key, 0);
    uint64_t steps = 0;
    if (!now)
        return;
    struct span is = kv_value(now);
    bool text = is_text(now->type), same = span_equal(is, change->value);
    if (same && (text ? change->type == KV_STRING : !is_text(change->type))) {
        change->type = now->type;
    } else if (!text && !is_text(change->type)) {
        const struct jdoc *tree = tree_of(is, arena), *given = tree_of(change->value, arena);
        if (!tree || !given || jdoc_compare(tree, given, &steps, 1 << 16) != 0 || steps > 1 << 16)
            return;
        if (!import->flags && !has_same_order(tree, given))
            return;
        change->value = arena_copy(arena, is);
        change->type = now->type;
    }
}

void import_keep_type(struct change_set *c, const struct kv *kv, struct change *change,
                      struct arena *arena)
{
    keep_format(c->import, kv, change, arena);
    if (c->import->flags || change->type == KV_BYTES)
        return;
    struct change given = *change;
    const char *refusal = config_keep_type(c->world, kv, change, arena);
    if (c->import->numbers_as_text && change->type == KV_NUMBER) /* The option names the type. */
        *change = given;
    if (refusal && !c->import->retypes && !c->consent->forced)
        change_set_add_error(c, ERR_TYPE_CHANGE, change->pointer, refusal);
}

/* Replaces "${" with "$${" in an imported binary value. If the value is valid UTF-8, the server
 * would otherwise resolve that text as a reference. The file parser does this escaping for strings,
 * but could not do it for this value, which was still in base64. */
static struct span escape_references(struct span bytes, struct arena *arena)
{
    struct buf b;
    if (!resolve_has_references(bytes) || !utf8_valid(bytes))
        return bytes;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < bytes.len; i++) {
        if (span_starts(span_from(bytes, i), SPAN("${")))
            buf_u8(&b, '$');
        buf_u8(&b, bytes.data[i]);
    }
    return arena_take(arena, &b);
}

static void import_value(struct importer *i, const struct jdoc *v)
{
    static const struct jdoc of_bytes = { .type = JDOC_STRING,
                                          .text = { (const uint8_t *)"bytes", 5 } };
    struct change_set *c = i->c;
    const struct jdoc *bytes = bytes_in(i->m, v);
    const struct jdoc *value = is_wrapped(i->m, v) ? &v->items[0] : v;
    struct change *x = change_set_add_item(c, i->arena);
    const char *at, *detail = config_key_validation_error(buf_all(&i->name));
    /* Truncate a name that is too long, which is reported as an error below. This limits memory
     * use, because every value nested under that name gets its own copy of it. */
    struct span name =
        span_of(i->name.data, i->name.len > CONFIG_KEY_MAX ? CONFIG_KEY_MAX : i->name.len);
    x->pointer = import_pointer_of(v, i->arena);
    if (!detail && config_value_from_json(value, bytes ? &of_bytes : NULL, i->arena, &x->value,
                                          &x->type, &at, &detail))
        detail = NULL;
    if (detail)
        change_set_add_error(c, ERR_BAD_REQUEST, x->pointer, detail);
    else if (bytes && i->m->references_as_text)
        x->value = escape_references(x->value, i->arena);
    x->key = config_build_store_key(i->arena, c->environment, name);
}

/* True if readers would get the object back from configs that are named after its fields. */
static bool can_be_folder(const struct import *m, const struct jdoc *v)
{
    for (uint32_t k = 0; v->type == JDOC_OBJECT && k < v->n; k++)
        if (!v->items[k].name.len || memchr(v->items[k].name.data, '/', v->items[k].name.len))
            return false;
    return v->type == JDOC_OBJECT && v->n && !is_wrapped(m, v);
}

/* Imports each field of an object. In a nested import, a config's key is the names of the enclosing
 * objects joined by slashes. */
static void import_object(struct importer *i, const struct jdoc *object)
{
    size_t at = i->name.len;
    for (uint32_t k = 0; k < object->n && i->c->n_faults < CHANGE_ERRORS_MAX; k++) {
        const struct jdoc *v = jdoc_sorted_member(object, k);
        buf_span(&i->name, v->name);
        if (i->m->nested && can_be_folder(i->m, v)) {
            buf_u8(&i->name, '/');
            import_object(i, v);
        } else {
            import_value(i, v);
        }
        i->name.len = at;
    }
}

/* ---- flags ---- */

static void import_flag(struct importer *i, const struct jdoc *v, struct arena *scratch)
{
    struct change *x = change_set_add_item(i->c, i->arena);
    const char *detail = flag_name_validation_error(v->name);
    x->pointer = import_pointer_of(v, i->arena);
    x->key = flag_build_store_key(KEYS_FLAG, i->c->environment, v->name, i->arena);
    if (!detail)
        detail = change_parse_feature_flag_definition(v->name, v, scratch, x);
    x->value = arena_copy(i->arena, x->value);
    if (detail)
        change_set_add_error(i->c, ERR_BAD_REQUEST, x->pointer,
                             arena_text(i->arena, span_text(detail)));
}

static void import_flags(struct importer *i)
{
    const struct jdoc *file = i->m->document, *flags = jdoc_member(file, SPAN("flags"));
    const struct jdoc *shared = jdoc_member(file, SPAN("$evaluators"));
    struct arena scratch;
    if (!jdoc_is(flags, JDOC_OBJECT) || file->n != 1U + jdoc_is(shared, JDOC_OBJECT)) {
        change_set_add_error(
            i->c, ERR_BAD_REQUEST, SPAN_NONE,
            "must be {\"flags\": {name: definition}, \"$evaluators\": {name: rule}}");
        return;
    }
    arena_open(&scratch, i->arena->alloc);
    for (uint32_t k = 0; k < flags->n; k++) {
        import_flag(i, &flags->items[k], &scratch);
        arena_reset(&scratch);
    }
    if (shared) /* import_plan_segments replaces this change. */
        *change_set_add_item(i->c, i->arena) =
            (struct change){ .key = flagset_shared_key(i->arena, i->c->environment) };
    arena_close(&scratch);
}

/* ---- whole files ---- */

struct span import_get_target_key_prefix(const struct change_set *c, struct arena *arena)
{
    if (!c->import->flags)
        return config_build_store_key(arena, c->environment, c->import->prefix);
    return ARENA_JOIN(arena, flag_build_store_key(KEYS_FLAG, c->environment, SPAN_NONE, arena),
                      SPAN("/"));
}

bool import_key_is_protected_from_deletion(const struct import *import, struct span name)
{
    return (import->keep.len && span_starts(name, import->keep)) ||
           (import->flags && segment_strip_suffix(&name));
}

void import_convert_file_to_changes(struct change_set *c, struct arena *arena)
{
    struct importer i = { .c = c, .m = c->import, .arena = arena };
    CHECK(i.m->document);
    c->n = c->n_faults = 0;
    if (i.m->flags) {
        import_flags(&i);
        change_set_sort_by_key(c, arena);
        return;
    }
    buf_open(&i.name, arena->alloc);
    buf_span(&i.name, i.m->prefix);
    import_object(&i, i.m->document);
    buf_close(&i.name);
    change_set_sort_by_key(c, arena);
}

struct removal_scan {
    struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
    size_t at; /* The next index in c->items, which is in the same key order as the scan. */
    size_t n;
};

static void remove_missing(void *context, struct span rest, const struct kv_version *v,
                           const struct kv_version *same)
{
    struct removal_scan *r = context;
    struct change_set *c = r->c;
    (void)same;
    if (import_key_is_protected_from_deletion(c->import, rest))
        return;
    while (r->at < r->n && span_compare(c->items[r->at].key, kv_key(v)) < 0)
        r->at++;
    if (r->at < r->n && span_equal(c->items[r->at].key, kv_key(v)))
        return;
    struct change x = { .key = arena_copy(r->arena, kv_key(v)), .deletes = true };
    if (flag_complete_implied(c, r->kv, &x, r->arena))
        *change_set_add_item(c, r->arena) = x;
}

enum err change_set_plan_import(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct import *m = c->import;
    import_convert_file_to_changes(c, arena);
    enum err planned = import_plan_segments(c, kv, arena);
    if (planned != ERR_OK)
        return planned;
    for (size_t i = 0; i < c->n && !c->n_faults; i++) {
        /* Check read permission on every flag. The request's earlier authorization covered only as
         * many flags as fit in one transaction. */
        enum err e =
            m->flags ? config_authorize_read(c->world, c->items[i].key, SPAN_NONE) : ERR_OK;
        if (e != ERR_OK)
            return e;
        const char *why = m->flags ? flag_complete(c, kv, &c->items[i], FLAG_WRITTEN, arena) : NULL;
        if (why)
            change_set_add_error(c, ERR_BAD_REQUEST, c->items[i].pointer, why);
        import_keep_type(c, kv, &c->items[i], arena);
    }
    if (!m->replace || c->n_faults)
        return ERR_OK;
    struct change_walk all = { .prefixes = { import_get_target_key_prefix(c, arena) }, .n = 1 };
    /* The import deletes every key that is not in the file. Make it fail and be planned again if a
     * key is written under the prefix meanwhile, or that key would survive. */
    c->guards[0] =
        config_compare_no_puts(kv, all.prefixes[0], kv_prefix_end(all.prefixes[0], arena));
    c->n_guards = 1;
    struct removal_scan r = { .c = c, .kv = kv, .arena = arena, .n = c->n };
    return config_join_key_ranges_by_name(kv, &all, &all, arena, remove_missing, &r);
}
