/* Copies instances, agents and services for use on another thread. */
#include "core/catalog/copy.h"
#include "base/check.h"
#include "core/catalog/catalog_int.h"

static void *allocate(struct alloc *self, void *ptr, size_t size_old, size_t size_new)
{
    CHECK(!ptr && !size_old);
    return arena_alloc(((struct catalog_copier *)self)->arena, size_new);
}

void catalog_copier_open(struct catalog_copier *c, struct arena *arena)
{
    *c = (struct catalog_copier){ .alloc = { .resize = allocate }, .arena = arena };
    map_open(&c->copies, arena->alloc);
}

void catalog_copier_close(struct catalog_copier *c)
{
    map_close(&c->copies);
}

/* Returns the copy of `original`. If there is none yet, allocates a zeroed one and sets *is_new. */
static void *find_or_create(struct catalog_copier *c, const void *original, size_t size,
                            bool *is_new)
{
    void *copy = map_get(&c->copies, (uintptr_t)original);
    *is_new = !copy;
    if (!copy) {
        copy = arena_zero(c->arena, size);
        map_set(&c->copies, (uintptr_t)original, copy);
    }
    return copy;
}

static const struct kv_version *copy_version(struct catalog_copier *c, const struct kv_version *v)
{
    return v ? kv_alloc_standalone_version(&c->alloc, kv_key(v), kv_value(v), v->mod_revision,
                                           kv_create_revision(v), kv_updated_ms(v))
             : NULL;
}

static struct catalog_ns *copy_namespace(struct catalog_copier *c, const struct catalog_ns *ns)
{
    bool is_new;
    struct catalog_ns *copy = find_or_create(c, ns, sizeof(*copy), &is_new);
    if (is_new)
        copy->name = arena_copy(c->arena, ns->name);
    return copy;
}

static struct catalog_tags *copy_tags(struct catalog_copier *c, const struct catalog_tags *tags)
{
    bool is_new;
    if (!tags)
        return NULL;
    struct catalog_tags *copy =
        find_or_create(c, tags, sizeof(*copy) + tags->n * sizeof(tags->items[0]), &is_new);
    for (; is_new && copy->n < tags->n; copy->n++)
        copy->items[copy->n] = arena_copy(c->arena, tags->items[copy->n]);
    return copy;
}

struct catalog_service *catalog_copy_service(struct catalog_copier *c,
                                             const struct catalog_service *s)
{
    bool is_new;
    struct catalog_service *copy = find_or_create(c, s, sizeof(*copy), &is_new);
    if (is_new)
        *copy = (struct catalog_service){ .ns = copy_namespace(c, s->ns),
                                          .key = arena_copy(c->arena, s->key),
                                          .revision = s->revision };
    return copy;
}

struct catalog_agent *catalog_copy_agent(struct catalog_copier *c, const struct catalog_agent *a)
{
    bool is_new;
    struct catalog_agent *copy = find_or_create(c, a, sizeof(*copy), &is_new);
    if (!is_new)
        return copy;
    *copy = (struct catalog_agent){ .ns = copy_namespace(c, a->ns),
                                    .text = arena_copy(c->arena, a->text),
                                    .named = a->named,
                                    .address = a->address };
    if (a->member) {
        struct catalog_member *m = ARENA_NEW(c->arena, struct catalog_member);
        *m = (struct catalog_member){ arena_copy(c->arena, a->member->name),
                                      arena_copy(c->arena, a->member->address), a->member->port };
        copy->member = m;
    }
    if (a->itself)
        copy->itself = catalog_copy_instance(c, a->itself);
    return copy;
}

struct catalog_instance *catalog_copy_instance(struct catalog_copier *c,
                                               const struct catalog_instance *i)
{
    struct catalog_instance *copy = arena_alloc(c->arena, sizeof(*copy) + i->id_len);
    memcpy(copy, i, offsetof(struct catalog_instance, id) + i->id_len);
    copy->record = copy_version(c, i->record);
    copy->health = copy_version(c, i->health);
    copy->maintenance = copy_version(c, i->maintenance);
    copy->tags = copy_tags(c, i->tags);
    copy->ttl = NULL;
    copy->service = i->service ? catalog_copy_service(c, i->service) : NULL;
    copy->agent = catalog_copy_agent(c, i->agent);
    return copy;
}
