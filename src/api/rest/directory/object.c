/* Names of objects, sorted lists of them, and the errors and warnings about them. */
#include "api/rest/directory/directory_int.h"
#include "core/flagset/segment.h"
#include "wire/yaml/yaml.h"

/* ---- lists ---- */

void directory_add(struct directory *d, struct directory_objects *list,
                   const struct object_kind *kind, struct span name)
{
    DIRECTORY_PUSH(d, list, ((struct managed_object){ .kind = kind, .name = name }));
}

static int compare_objects(const void *left, const void *right)
{
    const struct managed_object *a = left, *b = right;
    return a->kind != b->kind ? (int)(a->kind - b->kind) : span_compare(a->name, b->name);
}

void directory_sort_array(void *items, size_t n, size_t size, sort_compare_fn *compare,
                          struct arena *arena)
{
    struct sort_entry *entries = ARENA_ARRAY(arena, struct sort_entry, 2 * n + 1);
    struct span copy = arena_copy(arena, span_of(items, n * size));
    for (size_t i = 0; i < n; i++)
        entries[i].item = copy.data + i * size;
    sort_by_rank(entries, n, compare, entries + n);
    for (size_t i = 0; i < n; i++)
        memcpy((char *)items + i * size, entries[i].item, size);
}

void directory_sort(struct directory *d, struct directory_objects *list)
{
    directory_sort_array(list->items, list->n, sizeof(*list->items), compare_objects, &d->scratch);
}

/* Counts the objects that do not sort after the given one. */
static size_t count_up_to(const struct directory_objects *list, const struct object_kind *kind,
                          struct span name)
{
    const struct managed_object wanted = { .kind = kind, .name = name };
    size_t low = 0, high = list->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (compare_objects(&list->items[middle], &wanted) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns the object of this kind with the greatest name up to `name`, or NULL. */
static struct managed_object *find_floor(const struct directory_objects *list,
                                         const struct object_kind *kind, struct span name)
{
    size_t n = count_up_to(list, kind, name);
    return n && list->items[n - 1].kind == kind ? &list->items[n - 1] : NULL;
}

struct managed_object *directory_find(const struct directory_objects *list,
                                      const struct object_kind *kind, struct span name)
{
    struct managed_object *x = find_floor(list, kind, name);
    return x && span_equal(x->name, name) ? x : NULL;
}

bool directory_selects(struct object_selector s, struct span name)
{
    return s.is_prefix ? span_starts(name, s.name) : span_equal(name, s.name);
}

bool directory_selects_any(struct object_selector s, const struct directory_objects *list)
{
    size_t next = count_up_to(list, s.kind, s.name);
    return directory_find(list, s.kind, s.name) ||
           (next < list->n && list->items[next].kind == s.kind &&
            directory_selects(s, list->items[next].name));
}

bool directory_has_prefix_of(const struct directory_objects *prefixes,
                             const struct object_kind *kind, struct span name)
{
    const struct managed_object *x = find_floor(prefixes, kind, name);
    return x && span_starts(name, x->name);
}

bool directory_owns(const struct directory *d, const struct object_kind *kind, struct span name)
{
    return directory_has_prefix_of(&d->owned_prefixes, kind, name) ||
           directory_find(&d->owned_names, kind, name);
}

/* ---- names and values ---- */

struct span directory_split_name(const struct object_kind *kind, struct span name,
                                 struct span *environment)
{
    *environment = kind->scope == SCOPE_CLUSTER ? SPAN_NONE : name;
    if (kind->scope != SCOPE_IN_ENVIRONMENT)
        return kind->scope == SCOPE_CLUSTER ? name : SPAN_NONE;
    const uint8_t *slash = name.len ? memchr(name.data, '/', name.len) : NULL;
    if (!slash)
        return SPAN_NONE;
    environment->len = (size_t)(slash - name.data);
    return span_from(name, environment->len + 1);
}

struct span directory_key(const struct object_kind *kind, struct span name, struct arena *arena)
{
    if (!kind->stored)
        return ARENA_JOIN(arena, KEYS_RESERVED, span_text(kind->section), SPAN("/"), name);
    return ARENA_JOIN(arena, span_text(kind->stored), name,
                      span_text(kind->suffix ? kind->suffix : ""));
}

struct span directory_recorded_key(const struct managed_object *x, struct arena *arena)
{
    return x->kind == KIND(PROJECT) ? ARENA_JOIN(arena, SPAN("confman/projects/"), x->name)
                                    : directory_key(x->kind, x->name, arena);
}

bool directory_object_of_key(struct span key, struct managed_object *out)
{
    const struct object_kind *k = segment_is_key(key) ? KIND(SEGMENT) : directory_kinds;
    for (; k < directory_kinds + KIND_COUNT; k++) {
        if (!k->stored || !span_starts(key, span_text(k->stored)))
            continue;
        *out = (struct managed_object){ .kind = k, .name = span_from(key, strlen(k->stored)) };
        out->name.len -= k->suffix ? strlen(k->suffix) : 0;
        return true;
    }
    return false;
}

const char *directory_label(const struct object_kind *kind, struct span name, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_format(&b, "%s ", kind->noun);
    yaml_write_string(name, &b);
    return arena_take_text(arena, &b);
}

const struct jdoc *directory_parse_json(struct span json, struct arena *arena)
{
    struct jdoc_fault error;
    struct jdoc *tree;
    return json.len && jdoc_read_large(json, arena, &tree, &error) == ERR_OK ? tree : NULL;
}

/* ---- errors and warnings ---- */

void directory_refuse(struct directory *d, enum err e, const struct managed_object *x,
                      struct directory_error error)
{
    const char *end = error.message[0] == '/' ? strstr(error.message, ": ") : NULL;
    if (end && !error.pointer.len) /* Some parsers put the JSON pointer in front of the message. */
        error = (struct directory_error){ end + 2,
                                          span_of(error.message, (size_t)(end - error.message)) };
    /* The comparison goes on after a change of type, so that must not hide a denial. */
    if (d->err == ERR_OK || d->err == ERR_TYPE_CHANGE || e == ERR_BAD_REQUEST)
        d->err = e;
    if (d->n_faults++ >= DIRECTORY_ERRORS_MAX)
        return;
    d->faults[d->n_faults - 1] =
        (struct directory_fault){ x ? x->kind : NULL,
                                  arena_copy(&d->arena, x ? x->name : SPAN_NONE),
                                  { arena_text(&d->arena, span_text(error.message)),
                                    arena_copy(&d->arena, error.pointer) } };
}

void directory_fail(struct directory *d, enum err e, const struct managed_object *x,
                    const char *format, ...)
{
    va_list args;
    va_start(args, format);
    struct span text = arena_vformat(&d->scratch, format, args);
    va_end(args);
    directory_refuse(d, e, x, (struct directory_error){ .message = (const char *)text.data });
}

void directory_warn(struct directory *d, const char *format, ...)
{
    va_list args;
    if (d->warnings.n > DIRECTORY_ERRORS_MAX)
        return;
    va_start(args, format);
    const char *text = d->warnings.n == DIRECTORY_ERRORS_MAX
                           ? "more warnings are not shown"
                           : (const char *)arena_vformat(&d->arena, format, args).data;
    va_end(args);
    DIRECTORY_PUSH(d, &d->warnings, text);
}
