/* Permission checks for work that the leader does in the background on behalf of a user, such as
 * publishing a scheduled draft or continuing a large import. They use that user's current
 * permissions. */
#include "node/config/config_int.h"
#include "node/identity/identity.h"

enum err authorize_request_as_user(void *context, struct span user, struct request *r)
{
    const struct change_author *a = context;
    if (user_is_disabled(a->node, user))
        return ERR_PERMISSION_DENIED;
    r->author = user;
    r->auth_revision = auth_revision(a->node->machine.auth);
    return machine_permits(&a->node->machine, r);
}

enum err authorize_request_as_change_author(void *context, struct request *r)
{
    const struct change_author *a = context;
    return authorize_request_as_user(context, a->author, r);
}

static bool has_provider(void *context, struct span name)
{
    const struct change_author *a = context;
    return a->node->subsystems.hooks->provides(a->node, name);
}

static enum err peek_secret(void *context, struct span name_space, struct span path,
                            struct span *data)
{
    const struct change_author *a = context;
    return a->node->subsystems.hooks->secret_peek(a->node, name_space, path, data);
}

struct config_callbacks config_callbacks_as_author(struct change_author *author)
{
    struct config_callbacks callbacks = { .permits = authorize_request_as_change_author,
                                          .permits_user = authorize_request_as_user,
                                          .provides = has_provider,
                                          .peek_secret = peek_secret,
                                          .context = author };
    config_fill_validation_context(author->node, &callbacks);
    return callbacks;
}

const struct config_callbacks *
config_make_validation_context_for_user(struct node *n, struct span user, struct arena *arena)
{
    struct change_author *a = ARENA_NEW(arena, struct change_author);
    struct config_callbacks *callbacks = ARENA_NEW(arena, struct config_callbacks);
    *a = (struct change_author){ .node = n, .author = user };
    *callbacks = config_callbacks_as_author(a);
    return callbacks;
}
