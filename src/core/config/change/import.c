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

/* If the imported value equals the stored one, keeps the stored type and number formatting, so that
 * importing a file twice changes nothing. Then applies config_keep_type. */
static void keep_type(struct change_set *c, const struct kv *kv, struct change *change,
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
    struct change_set *file = ARENA_NEW(arena, struct change_set);
    struct importer i = { .c = file, .m = c->import, .arena = arena };
    CHECK(i.m->document);
    file->environment = c->environment;
    buf_open(&i.name, arena->alloc);
    buf_span(&i.name, i.m->prefix);
    if (i.m->flags)
        import_flags(&i);
    else
        import_object(&i, i.m->document);
    buf_close(&i.name);
    change_set_sort_by_key(file, arena);
    for (size_t k = 1; k < file->n && !file->n_faults; k++)
        if (span_equal(file->items[k - 1].key, file->items[k].key))
            change_set_add_error(file, ERR_KEY_DUPLICATE, file->items[k].pointer,
                                 "this key is changed twice");
    c->import->file = file;
}

/* ---- planning ---- */

/* Completes the items from the index `from` on, which the file has given. */
static enum err complete_items(struct change_set *c, const struct kv *kv, size_t from,
                               struct arena *arena)
{
    for (struct change *x = c->items + from; x < c->items + c->n; x++) {
        /* Flags have no common prefix, on which the request could have been authorized. */
        enum err e = c->import->flags ? config_authorize_read(c->world, x->key, SPAN_NONE) : ERR_OK;
        if (e != ERR_OK)
            return e;
        const char *why = c->import->flags ? flag_complete(c, kv, x, FLAG_WRITTEN, arena) : NULL;
        if (why)
            change_set_add_error(c, ERR_BAD_REQUEST, x->pointer, why);
        keep_type(c, kv, x, arena);
    }
    return ERR_OK;
}

static enum err plan_segments(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct change_set *file = c->import->file;
    c->n_faults = file->n_faults;
    memcpy(c->faults, file->faults, sizeof(c->faults));
    if (c->n_faults || !c->import->flags || !file->n)
        return ERR_OK;
    /* The key of the shared segments sorts after those of all flags. */
    const struct change *last = &file->items[file->n - 1];
    if (!span_starts(last->key, keys_prefix(KEYS_FLAGSET)))
        return ERR_OK;
    enum err e = import_plan_segments(c, kv, last->key, arena);
    return e == ERR_OK && !c->n_faults ? complete_items(c, kv, 0, arena) : e;
}

struct removal_scan {
    struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
};

static void remove_missing(void *context, struct span rest, const struct kv_version *v,
                           const struct kv_version *none)
{
    struct removal_scan *r = context;
    struct change_set *c = r->c;
    (void)none;
    if (import_key_is_protected_from_deletion(c->import, rest) ||
        change_set_find(c->import->file, kv_key(v)))
        return;
    struct change x = { .key = arena_copy(r->arena, kv_key(v)), .deletes = true };
    if (flag_complete_implied(c, r->kv, &x, r->arena))
        *change_set_add_item(c, r->arena) = x;
}

static enum err plan_removals(struct change_set *c, const struct kv *kv, struct span prefix,
                              struct arena *arena)
{
    struct change_walk all = { { prefix }, 1, .from = c->window.from, .until = c->window.until };
    struct removal_scan r = { c, kv, arena };
    /* A key that is created meanwhile must not survive. A planner sees that by itself. */
    if (!c->planner) {
        c->guards[0] = config_compare_no_puts(kv, prefix, kv_prefix_end(prefix, arena));
        c->n_guards = 1;
    }
    return config_join_key_ranges_by_name(kv, &all, &(struct change_walk){ .n = 0 }, arena,
                                          remove_missing, &r);
}

/* The first section has the segments, and the second the names of the file and of the store. */
enum err change_set_plan_import(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct change_set *file = c->import->file;
    struct change_window *w = &c->window;
    w->n_sections = 2;
    if (!w->section)
        return plan_segments(c, kv, arena);
    struct span prefix = import_get_target_key_prefix(c, arena);
    enum err e = c->import->replace ? change_window_fit(c, kv, prefix, 0, arena) : ERR_OK;
    struct span end =
        w->until.len ? ARENA_JOIN(arena, prefix, w->until) : kv_prefix_end(prefix, arena);
    size_t first = c->n;
    for (size_t i = change_set_seek(file, ARENA_JOIN(arena, prefix, w->from));
         i < file->n && span_compare(file->items[i].key, end) < 0; i++) {
        if (c->n - first == CHANGE_WINDOW_KEYS) {
            w->until = span_from(file->items[i].key, prefix.len);
            break;
        }
        *change_set_add_item(c, arena) = file->items[i];
    }
    if (e == ERR_OK)
        e = complete_items(c, kv, first, arena);
    return e == ERR_OK && c->import->replace && !c->n_faults ? plan_removals(c, kv, prefix, arena)
                                                             : e;
}
