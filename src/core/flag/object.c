/* Looks up the members of JSON objects by name. */
#include "base/sort.h"
#include "core/flag/flag.h"

enum { UNINDEXED_MEMBERS_MAX = 32 };

static int compare_names(const void *a, const void *b)
{
    const struct fval_member *x = a, *y = b;
    return span_compare(x->name, y->name);
}

struct fval fval_make_object(const struct fval_member *members, uint32_t n, struct arena *arena)
{
    if (n <= UNINDEXED_MEMBERS_MAX)
        return (struct fval){ .type = FVAL_OBJECT, .n = n, .members = members };
    struct fval_member *copy = arena_alloc(arena, n * (sizeof(*copy) + sizeof(struct sort_entry)));
    struct sort_entry *index = (void *)(copy + n);
    for (uint32_t i = 0; i < n; i++) {
        copy[i] = members[i];
        index[i] = (struct sort_entry){ sort_rank_of_bytes(copy[i].name), &copy[i] };
    }
    sort_by_rank(index, n, compare_names, ARENA_ARRAY(arena, struct sort_entry, n / 2));
    return (struct fval){ .type = FVAL_OBJECT, .indexed = true, .n = n, .members = copy };
}

static const struct fval_member *search_index(const struct fval *object, struct span name)
{
    const struct sort_entry *index = (const void *)(object->members + object->n);
    const struct fval_member wanted = { .name = name };
    uint32_t low = 0, high = object->n;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (compare_names(index[middle].item, &wanted) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low && !compare_names(index[low - 1].item, &wanted) ? index[low - 1].item : NULL;
}

const struct fval_member *fval_find_member(const struct fval *object, struct span name)
{
    if (!object || object->type != FVAL_OBJECT)
        return NULL;
    if (object->indexed)
        return search_index(object, name);
    for (uint32_t i = object->n; i-- > 0;)
        if (span_equal(object->members[i].name, name))
            return &object->members[i];
    return NULL;
}

const struct fval *fval_find(const struct fval *object, struct span name)
{
    const struct fval_member *member = fval_find_member(object, name);
    return member ? &member->value : NULL;
}
