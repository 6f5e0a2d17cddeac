/* Keeps a write of a secret from breaking the configs that refer to it, and a strict project's
 * secrets in the folders of its environments. */
#include "api/rest/secret/secret.h"
#include "base/text.h"
#include "core/config/secret_refs.h"
#include "core/project/project.h"
#include "node/config/config.h"
#include "node/secrets/secret_int.h"

static bool load_strict_project(struct call *call, struct project *out)
{
    struct node *n = call->node;
    return project_load(n->machine.kv, call->rest->secret->name_space, &n->turn, out) &&
           out->strict;
}

const char *secrets_path_error(struct node *n, struct span name_space, struct span path,
                               struct arena *arena)
{
    struct project p;
    struct buf b;
    struct span rest = path, folder = span_cut(&rest, '/');
    if (!project_load(n->machine.kv, name_space, &n->turn, &p) || !p.strict ||
        (rest.len && project_has(p.environments, folder)))
        return NULL;
    buf_open(&b, &n->alloc);
    buf_format(&b, "a secret of project %.*s belongs to an environment: start its path with ",
               SPAN_ARG(p.name));
    for (size_t i = 0; i < p.environments.n; i++)
        buf_format(&b, "%s%.*s/",
                   !i                         ? ""
                   : i + 1 < p.environments.n ? ", "
                                              : " or ",
                   SPAN_ARG(p.environments.items[i]));
    return arena_take_text(arena, &b);
}

const char *secrets_folder_error(struct call *call)
{
    const struct secret_ask *a = call->rest->secret;
    return secrets_path_error(call->node, a->name_space, a->path, &call->arena);
}

/* Vault's API has no way to force a write, and its tokens may have no access to configs. So its
 * messages name no config. A deletion gets no warning, because its response has no body. */
static bool check_for_vault(struct call *call, const struct secret_loss *loss, bool strict)
{
    struct node *n = call->node;
    struct config_callbacks world = { .permits = NULL };
    config_fill_validation_context(n, &world);
    if (!secret_find_referrers(&world, n->machine.kv, loss, &n->turn).n)
        return true;
    if (!strict)
        call->rest->warning = "A config refers to a field that this write drops.";
    else if (loss->before)
        secrets_refuse(call, ERR_REFERRED,
                       "a config refers to a field that this write drops: keep the field with "
                       "`vault kv patch`, or use `confman secret put --force`");
    else
        secrets_refuse(call, ERR_REFERRED,
                       "a config refers to this secret: change the config first, or use "
                       "`confman secret delete --force`");
    return !strict;
}

static bool check_loss(struct call *call, const struct secret_loss *loss)
{
    struct project p;
    struct http_answer refusal;
    bool strict = load_strict_project(call, &p);
    if (call->api == CALL_API_VAULT)
        return check_for_vault(call, loss, strict);
    if (rest_check_secret_loss(call->rest, call->node->machine.kv, loss, strict || !loss->before,
                               &call->arena, &refusal))
        return true;
    cipher_wipe((void *)(uintptr_t)call->rest->secret->data.data, call->rest->secret->data.len);
    call_answer_http(call, &refusal);
    return false;
}

bool secrets_check_deletion(struct call *call)
{
    const struct secret_ask *a = call->rest->secret;
    return secrets_check_rotation(call, SPAN_NONE) &&
           check_loss(call, &(struct secret_loss){ .name_space = a->name_space, .path = a->path });
}

static size_t count_dropped(const struct jdoc *before, const struct jdoc *after)
{
    size_t n = 0;
    for (uint32_t i = 0; jdoc_is(before, JDOC_OBJECT) && i < before->n; i++)
        n += before->items[i].type != JDOC_NULL &&
             !secret_data_has_field(after, before->items[i].name);
    return n;
}

bool secrets_check_fields(struct call *call, struct span data)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    struct span stored;
    struct jdoc *before, *after;
    struct jdoc_fault fault;
    struct arena scratch;
    call->rest->warning = NULL;
    if (secrets_peek(n, a->name_space, a->path, &stored) != ERR_OK)
        return true;
    arena_open(&scratch, &n->alloc);
    bool read = jdoc_read(stored, &scratch, &before, &fault) == ERR_OK &&
                jdoc_read(data, &scratch, &after, &fault) == ERR_OK;
    size_t drops = read ? count_dropped(before, after) : 0;
    bool allowed =
        !drops || check_loss(call, &(struct secret_loss){ a->name_space, a->path, before, after });
    /* Naming the fields would be a read of the secret without an audit record. */
    if (drops && allowed && !call->rest->warning && call->api != CALL_API_VAULT &&
        a->verb != SECRET_PATCH)
        call->rest->warning =
            arena_format(&call->arena,
                         "this write drops %zu field%s of the previous version; confman secret "
                         "patch keeps the fields that it does not name",
                         drops, drops == 1 ? "" : "s");
    arena_close(&scratch);
    cipher_wipe((void *)(uintptr_t)stored.data, stored.len);
    return allowed;
}
