/* Permission checks on behalf of the author of a draft or batch. The leader continues the work with
 * that user's current permissions. */
#include "node/config/config_int.h"

enum err asker_permits_user(void *context, struct span user, struct request *r)
{
    const struct asker *a = context;
    r->author = user;
    r->auth_revision = auth_revision(a->node->machine.auth);
    return machine_permits(&a->node->machine, r);
}

enum err asker_permits(void *context, struct request *r)
{
    const struct asker *a = context;
    return asker_permits_user(context, a->author, r);
}

const struct config_world *config_world_as(struct node *n, struct span user, struct arena *arena)
{
    struct asker *a = ARENA_NEW(arena, struct asker);
    struct config_world *world = ARENA_NEW(arena, struct config_world);
    *a = (struct asker){ .node = n, .author = user };
    world->permits = asker_permits;
    world->permits_user = asker_permits_user;
    world->context = a;
    config_lend(n, world);
    return world;
}
