/* Sorted lists of objects, and the names and prefixes that a directory owns. */
#include <stdlib.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "core/schema/schema.h"
#include "wire/yaml/yaml.h"

void directory_init_command_state(struct directory_command *r, const struct options *o,
                                  struct arena *arena)
{
    *r = (struct directory_command){ .options = *o, .arena = arena };
    r->options.quiet = true;
    r->project = span_text(o->project ? o->project : "");
    /* Drop --consistency if it is "serializable" or "linearizable". The option would be sent with
     * every request, and some routes refuse those two values. Neither value is needed: these
     * commands request linearizable reads themselves, and the server's default is serializable. */
    r->serializable = o->consistency && strcmp(o->consistency, "serializable") == 0;
    if (r->serializable || (o->consistency && strcmp(o->consistency, "linearizable") == 0))
        r->options.consistency = NULL;
    arena_open(&r->scratch, &cli_heap);
}

void directory_free_command_state(struct directory_command *r)
{
    struct directory_objects *lists[] = { &r->desired,        &r->current,      &r->owned_names,
                                          &r->owned_prefixes, &r->environments, &r->others,
                                          &r->schemas,        &r->projects,     &r->bounds };
    for (size_t i = 0; i < sizeof(lists) / sizeof(*lists); i++) {
        for (size_t k = 0; k < lists[i]->n; k++)
            schema_free(lists[i]->items[k].compiled);
        VEC_CLOSE(lists[i], &cli_heap);
    }
    for (size_t i = 0; i < r->changes.n; i++)
        VEC_CLOSE(&r->changes.items[i]->reaches, &cli_heap);
    VEC_CLOSE(&r->changes, &cli_heap);
    VEC_CLOSE(&r->warnings, &cli_heap);
    VEC_CLOSE(&r->undo_refusals, &cli_heap);
    VEC_CLOSE(&r->rolling, &cli_heap);
    VEC_CLOSE(&r->steps, &cli_heap);
    VEC_CLOSE(&r->reaches, &cli_heap);
    directory_disconnect(r);
    arena_close(&r->scratch);
}

/* ---- lists ---- */

void directory_objects_add(struct directory_objects *list, struct managed_object object)
{
    VEC_PUSH(list, &cli_heap, object);
}

int directory_object_compare(const struct managed_object *a, const struct managed_object *b)
{
    return a->kind != b->kind ? (int)(a->kind - b->kind) : span_compare(a->name, b->name);
}

static int compare_items(const void *a, const void *b)
{
    return directory_object_compare(a, b);
}

void directory_objects_sort(struct directory_objects *list)
{
    if (list->n)
        qsort(list->items, list->n, sizeof(*list->items), compare_items);
}

/* Returns the object of this kind with the greatest name that is less than or equal to `name`, or
 * NULL. */
static struct managed_object *find_floor(const struct directory_objects *list,
                                         const struct object_kind *kind, struct span name)
{
    const struct managed_object wanted = { .kind = kind, .name = name };
    size_t low = 0, high = list->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (directory_object_compare(&list->items[middle], &wanted) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low && list->items[low - 1].kind == kind ? &list->items[low - 1] : NULL;
}

struct managed_object *directory_objects_find(const struct directory_objects *list,
                                              const struct object_kind *kind, struct span name)
{
    struct managed_object *x = find_floor(list, kind, name);
    return x && span_equal(x->name, name) ? x : NULL;
}

/* ---- ownership ---- */

bool directory_selects(struct object_selector s, struct span name)
{
    return s.is_prefix ? span_starts(name, s.name) : span_equal(name, s.name);
}

void directory_mark_managed(struct directory_command *r, struct object_selector s)
{
    directory_objects_add(s.is_prefix ? &r->owned_prefixes : &r->owned_names,
                          (struct managed_object){ .kind = s.kind, .name = s.name });
}

bool directory_has_prefix_of(const struct directory_objects *prefixes,
                             const struct object_kind *kind, struct span name)
{
    const struct managed_object *x = find_floor(prefixes, kind, name);
    return x && span_starts(name, x->name);
}

/* Removes the owned names and prefixes that a wider prefix covers, so that no object is read
 * twice. */
void directory_dedup_managed(struct directory_command *r)
{
    struct directory_objects *prefixes = &r->owned_prefixes, *names = &r->owned_names;
    size_t n_prefixes = prefixes->n, n_names = names->n;
    directory_objects_sort(prefixes);
    directory_objects_sort(names);
    prefixes->n = names->n = 0;
    for (size_t i = 0; i < n_prefixes; i++)
        if (!directory_has_prefix_of(prefixes, prefixes->items[i].kind, prefixes->items[i].name))
            prefixes->items[prefixes->n++] = prefixes->items[i];
    for (size_t i = 0; i < n_names; i++)
        if (!directory_manages_object(r, names->items[i].kind, names->items[i].name))
            names->items[names->n++] = names->items[i];
}

bool directory_manages_object(const struct directory_command *r, const struct object_kind *kind,
                              struct span name)
{
    return directory_has_prefix_of(&r->owned_prefixes, kind, name) ||
           directory_objects_find(&r->owned_names, kind, name);
}

/* ---- names and values ---- */

struct span directory_split_env_and_name(const struct object_kind *kind, struct span name,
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

const char *directory_object_label(const struct object_kind *kind, struct span name,
                                   struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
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
