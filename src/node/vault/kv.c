/* The KV secrets engine, versions 1 and 2. It translates requests for node/secrets, which
 * executes them.
 *
 * Unlike in Vault, oldest_version is 0 while version 1 is kept, version 0 in a list of versions is
 * refused, and a PATCH of a deleted secret gets 404 even if it lacks a required "cas". */
#include "node/vault/vault_int.h"
#include "api/rest/secret/secret.h"
#include "base/text.h"
#include "core/project/project.h"

bool vault_is_project_root(struct vault_work *w, const char *key)
{
    if (!span_starts(span_text(key), SPAN(SECRET_ROOT)))
        return false;
    struct span rest = span_text(key + strlen(SECRET_ROOT)), name_space = span_cut(&rest, '/');
    return !rest.len && project_exists(w->node->machine.kv, name_space);
}

static bool list_secrets(struct vault_work *w)
{
    if (w->by_policy || !vault_is_project_root(w, w->key))
        return vault_handle_list_names_request(w);
    json_t *all = vault_list_key_names(w, w->key, false);
    json_t *readable = vault_autorelease(w, json_array());
    for (size_t i = 0; i < json_array_size(all); i++) {
        const char *key = VAULT_TEXT(w, "%s%s", w->key, vault_get_string_from_array(all, i));
        if (vault_token_roles_allow_access_to_key(w, &w->caller.token, key, false))
            json_array_append(readable, json_array_get(all, i));
    }
    return vault_respond_keys(w, readable);
}

bool vault_handle_kv_request(struct vault_work *w)
{
    if (w->request.method == VAULT_LIST) {
        w->key = VAULT_TEXT(w, "%s%s", w->key, w->names.name[0] ? "/" : "");
        return seal_is_unsealed(w->node) ? list_secrets(w) : vault_check_err(w, ERR_SEALED);
    }
    struct secret_ask *a = ARENA_NEW(w->arena, struct secret_ask);
    const char *why = vault_kv_parse_request(w->route->op, w->request.method, w->in, w->arena, a);
    a->name_space = span_text(w->mount.store);
    a->path = span_text(w->names.name);
    a->reason = w->request.reason;
    if (why)
        return VAULT_BAD(w, "%s", why);
    if (a->data.len > SECRET_DATA_MAX)
        return VAULT_FAIL(w, 413, "the data of one version can have at most 65536 bytes");
    if (w->route->op != VAULT_CONFIG && !secret_path_good(a->path))
        return VAULT_BAD(w, "a path has 1 to 1024 bytes, no control characters, no empty part");
    return vault_dispatch_to_secret_store(w, a);
}

/* Returns the lease duration of a KV version 1 response, which tells the client when to read again.
 * It is the secret's own "ttl" field, or else the mount's TTL. */
static int64_t refresh_after_s(struct vault_work *w, struct span data)
{
    const char *why;
    json_t *all = memmem(data.data, data.len, "\"ttl\"", 5) ? vault_parse_json(w, data) : NULL;
    json_t *given = vault_autorelease(w, vault_copy_record_fields_with_defaults("ttl:d", all));
    int64_t own = jsonr_get_integer(vault_autorelease(w, vault_validate_and_convert_param_types(
                                                             "ttl:d", given, w->arena, &why)),
                                    "ttl");
    vault_mount_find(w, w->request.path, &w->mount);
    return own ? own : vault_mount_ttl_s(&w->mount, false);
}

static bool respond_result(struct vault_work *w)
{
    const struct secret_answer *a = w->state;
    bool reads = a->ask->verb == SECRET_GET || a->ask->verb == SECRET_SUBKEYS;
    struct buf b;
    if (w->mount.engine == VAULT_ENGINE_SYS)
        return vault_respond_to_seal_operation(w, a);
    buf_open(&b, w->arena->alloc);
    buf_grow(&b, a->data.len + 200);
    vault_kv_encode_data(a, w->arena, &b);
    w->out.data_text = vault_move_buf_to_arena(w->arena, &b);
    /* If the version is deleted, respond with 404, but still include its metadata. */
    if (reads ? !a->data.len : a->ask->verb == SECRET_PATCH && !a->written)
        w->out.status = 404;
    else if (reads && a->ask->unversioned)
        w->out.lease_s = refresh_after_s(w, a->data);
    return true;
}

static void on_result(struct call *call, struct secret_answer *a)
{
    call_vault(call)->state = a;
    vault_run_handler(call_vault(call), respond_result);
}

/* Responds for a missing secret. Deleting a missing secret succeeds. */
static bool respond_missing(struct vault_work *w)
{
    vault_mount_find(w, w->request.path, &w->mount);
    if (!vault_mount_exists(w, &w->mount))
        return VAULT_FAIL(w, 404, "no handler for route \"%s\". route entry not found.",
                          w->request.path);
    if (w->request.method == VAULT_PATCH)
        w->out.status = 404;
    return w->request.method != VAULT_GET || vault_fail_not_found(w);
}

static void on_error(struct call *call, enum err e)
{
    if (e == ERR_SECRET_VERSION && !call->rest->secret->has_check)
        call_refuse_http(call, e, "check-and-set parameter required for this call");
    else if (e == ERR_SECRET_NOT_FOUND)
        vault_run_handler(call_vault(call), respond_missing);
    else
        call_refuse_http(call, e, NULL);
}

static struct span mount_key(struct call *call)
{
    return arena_format_span(&call->arena, MOUNT_RECORDS "%s/", call_vault(call)->mount.path);
}

bool vault_dispatch_to_secret_store(struct vault_work *w, struct secret_ask *ask)
{
    static const struct secrets_responder responder = { on_result, on_error, mount_key };
    w->rest.secret = ask;
    rest_build_secret_request(ask, w->arena, &w->rest.request);
    w->delegated = &responder;
    return false;
}
