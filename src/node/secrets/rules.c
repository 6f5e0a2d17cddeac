/* Refuses the writes of secrets that would break a config, have no effect, or put a project's
 * secret outside the folders of its environments. */
#include "api/rest/secret/secret.h"
#include "base/name.h"
#include "base/text.h"
#include "core/config/secret_refs.h"
#include "core/project/project.h"
#include "node/config/config.h"
#include "node/secrets/secret_int.h"

const char *secrets_path_error(struct node *n, struct span name_space, struct span path,
                               struct arena *arena)
{
    struct project p;
    struct buf b;
    struct span rest = path, folder = span_cut(&rest, '/');
    if (!project_load(n->machine.kv, name_space, &n->turn, &p) ||
        (rest.len && project_folder_environment(n->machine.kv, &p, folder, &n->turn).len))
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

const char *secrets_name_error(struct node *n, struct span name_space, struct span path)
{
    bool exists = secrets_store_get(n, secret_seal_key(name_space, &n->turn)) != NULL;
    return !exists && name_error(name_space) ? name_error(name_space) : name_path_error(path);
}

const char *secrets_folder_error(struct call *call)
{
    const struct secret_ask *a = call->rest->secret;
    return secrets_path_error(call->node, a->name_space, a->path, &call->arena);
}

/* ---- writes without an effect ---- */

bool secrets_check_namespace(struct call *call)
{
    struct node *n = call->node;
    struct span name = call->rest->secret->name_space;
    if (call->rest->consent.forced || span_is(name, SECRET_NAMESPACE) ||
        secrets_store_get(n, secret_seal_key(name, &n->turn)) ||
        secrets_store_get(n, secret_settings_key(name, &n->turn)))
        return true;
    secrets_refuse(
        call, ERR_NOT_FOUND,
        arena_format(&call->arena, "there is no namespace %.*s; check its name", SPAN_ARG(name)));
    return false;
}

static bool would_change(const struct secret_version *v, enum secret_verb verb, int64_t now_ms)
{
    return !v->destroyed && (verb == SECRET_DELETE     ? !secret_deleted(v, now_ms)
                             : verb == SECRET_UNDELETE ? v->deleted_ms != 0
                                                       : true);
}

static const char *versions_error(struct secret *s, const struct secret_ask *a, int64_t now_ms,
                                  struct arena *arena)
{
    const char *state = a->verb == SECRET_DELETE     ? "deleted already"
                        : a->verb == SECRET_UNDELETE ? "not deleted"
                                                     : "destroyed already";
    bool changes = false;
    for (size_t i = 0; i < a->n_numbers || !i; i++) {
        int64_t number = a->n_numbers ? a->numbers[i] : s->current;
        const struct secret_version *v = number ? secret_find(s, number) : NULL;
        if (!v)
            return arena_format(arena, "the secret has no version %lld", (long long)number);
        if (v->destroyed && a->verb == SECRET_UNDELETE)
            return arena_format(arena, "version %lld is destroyed, and cannot be brought back",
                                (long long)number);
        changes |= would_change(v, a->verb, now_ms);
    }
    return changes ? NULL
           : a->n_numbers > 1
               ? arena_format(arena, "these versions are %s", state)
               : arena_format(arena, "version %lld is %s",
                              (long long)(a->n_numbers ? a->numbers[0] : s->current), state);
}

/* A read returns the settings that apply. Storing those as the secret's own would detach it from
 * its namespace. */
static void drop_repeated_settings(const struct secret *s, const struct secret_settings *all,
                                   struct secret_ask *a)
{
    if (a->versions_max == secret_versions_kept(s, all))
        a->versions_max = -1;
    if (a->delete_after_ms == secret_lifetime_ms(s, all))
        a->delete_after_ms = -1;
    if (a->check_required == (s->check_required || all->check_required))
        a->check_required = -1;
}

static const char *settings_error(const struct secret_settings *all, const struct secret_ask *a,
                                  struct arena *arena)
{
    if (a->versions_max > 0 && a->versions_max < all->versions_max)
        return arena_format(arena,
                            "the namespace's max_versions is %lld, and the larger number applies; "
                            "lower the namespace's first",
                            (long long)all->versions_max);
    if (all->delete_after_ms && a->delete_after_ms > all->delete_after_ms)
        return arena_format(arena,
                            "the namespace's delete_after_s is %lld, and the shorter time applies; "
                            "raise the namespace's first",
                            (long long)all->delete_after_ms / 1000);
    return NULL;
}

bool secrets_check_effect(struct call *call, struct secret *s, const struct secret_settings *all,
                          struct secret_ask *a)
{
    const char *why = NULL;
    enum err e = ERR_BAD_REQUEST;
    if (a->verb == SECRET_CONFIGURE && a->has_check && a->check != s->updated_ms) {
        e = ERR_PRECONDITION;
        why = "the secret has changed since you read it; read it again, then repeat the write";
    } else if (a->verb == SECRET_CONFIGURE) {
        if (a->has_check)
            drop_repeated_settings(s, all, a);
        why = settings_error(all, a, &call->arena);
    } else if (a->verb != SECRET_REMOVE) {
        e = ERR_SECRET_NOT_FOUND;
        why = versions_error(s, a, loop_wall_ms(call->node->loop), &call->arena);
        why = why ? arena_format(&call->arena, "%s; see confman secret versions", why) : NULL;
    }
    if (why)
        secrets_refuse(call, e, why);
    return !why;
}

/* ---- references ---- */

static bool has_referrers(struct node *n, const struct secret_loss *loss)
{
    struct config_callbacks world = { .permits = NULL };
    config_fill_validation_context(n, &world);
    return secret_find_referrers(&world, n->machine.kv, loss, &n->turn).n > 0;
}

/* Vault's API has no way to force a write, and its tokens may have no access to configs. So its
 * messages name no config. */
static bool check_loss(struct call *call, const struct secret_loss *loss)
{
    struct http_answer refusal;
    if (call->api == CALL_API_VAULT) {
        if (!has_referrers(call->node, loss))
            return true;
        secrets_refuse(call, ERR_REFERRED,
                       loss->before
                           ? "a config refers to a field that this write drops: keep the field "
                             "with `vault kv patch`, or use `confman secret put --force`"
                           : "a config refers to this secret: change the config first, or use "
                             "`confman secret delete --force`");
        return false;
    }
    if (rest_check_secret_loss(call->rest, call->node->machine.kv, loss, &call->arena, &refusal))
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

/* A new version of a secret, compared with the newest one. */
struct replacement {
    struct secret_loss loss;
    size_t drops; /* the number of fields that the new version lacks */
    struct span stored;
    struct arena scratch;
};

static void replacement_open(struct replacement *r, struct node *n, struct span name_space,
                             struct span path, struct span data)
{
    struct jdoc *before, *after;
    struct jdoc_fault fault;
    *r = (struct replacement){ .loss = { .name_space = name_space, .path = path } };
    arena_open(&r->scratch, &n->alloc);
    if (secrets_peek(n, name_space, path, &r->stored) != ERR_OK ||
        jdoc_read(r->stored, &r->scratch, &before, &fault) != ERR_OK ||
        jdoc_read(data, &r->scratch, &after, &fault) != ERR_OK)
        return;
    r->loss.before = before;
    r->loss.after = after;
    r->drops = count_dropped(before, after);
}

static void replacement_close(struct replacement *r)
{
    arena_close(&r->scratch);
    cipher_wipe((void *)(uintptr_t)r->stored.data, r->stored.len);
}

bool secrets_check_fields(struct call *call, struct span data)
{
    const struct secret_ask *a = call->rest->secret;
    struct replacement r;
    replacement_open(&r, call->node, a->name_space, a->path, data);
    bool allowed = !r.drops || check_loss(call, &r.loss);
    /* Naming the fields would be a read of the secret without an audit record. */
    if (allowed)
        call->rest->warning =
            !r.drops || a->verb == SECRET_PATCH || a->rolls_back
                ? NULL
                : arena_format(&call->arena,
                               "this write drops %zu field%s of the previous version; confman "
                               "secret patch keeps the fields that it does not name",
                               r.drops, r.drops == 1 ? "" : "s");
    replacement_close(&r);
    return allowed;
}

const char *secrets_describe_drops(struct node *n, const struct secret_ask *a, struct span data)
{
    struct replacement r;
    replacement_open(&r, n, a->name_space, a->path, data);
    replacement_close(&r);
    return r.drops ? arena_format(&n->turn,
                                  "a proposed secret lacks %zu field%s of its present version, "
                                  "which publishing drops",
                                  r.drops, r.drops == 1 ? "" : "s")
                   : NULL;
}

bool secrets_data_breaks_reference(struct node *n, struct span name_space, struct span path,
                                   struct span data)
{
    struct replacement r;
    replacement_open(&r, n, name_space, path, data);
    bool breaks = r.stored.len && (!data.len || r.drops) && has_referrers(n, &r.loss);
    replacement_close(&r);
    return breaks;
}

bool secrets_record_breaks_reference(struct node *n, struct span key, struct span record)
{
    struct secret_ask a = { .path = span_from(key, strlen(SECRET_ROOT)) };
    struct secret *s = ARENA_NEW(&n->turn, struct secret);
    struct span data = SPAN_NONE;
    a.name_space = span_cut(&a.path, '/');
    const struct secret_version *v = secret_read(record, s) == ERR_OK ? secret_find(s, 0) : NULL;
    if (v && !v->destroyed && !secret_deleted(v, loop_wall_ms(n->loop)) &&
        secrets_decrypt_version(n, &a, v, &data) != ERR_OK)
        return false;
    bool breaks = secrets_data_breaks_reference(n, a.name_space, a.path, data);
    cipher_wipe((void *)(uintptr_t)data.data, data.len);
    return breaks;
}

struct span secrets_find_referenced(struct node *n, struct span prefix)
{
    struct config_callbacks world = { .permits = NULL };
    config_fill_validation_context(n, &world);
    return secret_find_referenced(&world, n->machine.kv, prefix, kv_prefix_end(prefix, &n->turn),
                                  &n->turn);
}
