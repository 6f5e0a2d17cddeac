/* Translates resources into the permission checks of the state machine (core/machine/permit.c), and
 * adds the "deny" rules of Vault's policies, which the state machine does not know. */
#include "base/check.h"
#include "core/secret/secret.h"
#include "node/call/call_int.h"

struct call_resource call_acl_resource_for_key(enum call_verb verb, struct span key)
{
    return (struct call_resource){ .verb = verb, .key = key };
}

struct call_resource call_acl_resource_for_prefix(enum call_verb verb, struct span prefix,
                                                  struct arena *arena)
{
    return (struct call_resource){ verb, prefix, kv_prefix_end(prefix, arena) };
}

struct request call_resource_to_request(struct call_resource item)
{
    switch (item.verb) {
    case CALL_ANYONE:
        return (struct request){ .type = REQUEST_WATCH_PROGRESS };
    case CALL_USER:
        return (struct request){ .type = REQUEST_MEMBERS };
    case CALL_READ:
        return (struct request){ .type = REQUEST_RANGE,
                                 .range = { .key = item.key, .range_end = item.range_end } };
    case CALL_PUT:
        CHECK(!item.range_end.len);
        return (struct request){ .type = REQUEST_PUT, .put = { .key = item.key } };
    case CALL_DELETE:
        return (struct request){ .type = REQUEST_DELETE,
                                 .del = { .key = item.key, .range_end = item.range_end } };
    case CALL_ADMIN:
    default:
        return (struct request){ .type = REQUEST_COMPACT };
    }
}

static bool includes_reserved_key(struct call_resource item)
{
    bool unbounded = item.range_end.len == 1 && !item.range_end.data[0];
    return keys_is_reserved(item.key) ||
           (span_compare(item.key, KEYS_RESERVED) < 0 &&
            (unbounded || span_compare(item.range_end, KEYS_RESERVED) > 0));
}

/* ---- the "deny" rules of Vault's policies ---- */

bool call_policy_denies(const struct node *n, struct span user, const struct secret_access *access)
{
    /* The hook changes only its own cache. */
    return auth_enabled(n->machine.auth) &&
           n->subsystems.hooks->vault_denies((struct node *)(uintptr_t)n, user, access);
}

bool call_policy_hides(const struct node *n, struct span user, struct span key)
{
    if (!span_starts(key, SPAN(SECRET_ROOT)))
        return false;
    const uint8_t *slash = memrchr(key.data, '/', key.len);
    struct span folder = span_of(key.data, (size_t)(slash - key.data) + 1);
    return call_policy_denies(n, user, &(struct secret_access){ SECRET_VERSIONS, .key = key }) ||
           call_policy_denies(n, user, &(struct secret_access){ SECRET_LIST, .key = folder });
}

static bool denies_keys(const struct node *n, const struct request *r, struct span key,
                        struct span range_end)
{
    bool may_be_secret =
        range_end.len
            ? includes_reserved_key((struct call_resource){ 0, key, range_end })
            : span_starts(key, SPAN(SECRET_ROOT)) || span_starts(key, SPAN(SECRET_SETTINGS));
    return may_be_secret &&
           call_policy_denies(
               n, r->author,
               &(struct secret_access){ SECRET_GET, key, r->plain || range_end.len, range_end });
}

/* The recursion is safe because the decoder limits the nesting depth. */
static bool denies_txn(const struct node *n, const struct request *r, const struct kv_txn *t)
{
    bool denied = false;
    for (size_t i = 0; i < t->n_compares && !denied; i++)
        denied = denies_keys(n, r, t->compares[i].key, t->compares[i].range_end);
    for (size_t i = 0; i < t->n_success + t->n_failure && !denied; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        denied = op->type == KV_OP_RANGE    ? denies_keys(n, r, op->range.key, op->range.range_end)
                 : op->type == KV_OP_PUT    ? denies_keys(n, r, op->put.key, SPAN_NONE)
                 : op->type == KV_OP_DELETE ? denies_keys(n, r, op->del.key, op->del.range_end)
                                            : op->type == KV_OP_TXN && denies_txn(n, r, op->txn);
    }
    return denied;
}

bool call_policy_denies_request(const struct node *n, const struct request *r)
{
    if (!auth_enabled(n->machine.auth) || r->auth_revision == REQUEST_BY_NODE)
        return false;
    return r->type == REQUEST_RANGE       ? denies_keys(n, r, r->range.key, r->range.range_end)
           : r->type == REQUEST_PUT       ? denies_keys(n, r, r->put.key, SPAN_NONE)
           : r->type == REQUEST_DELETE    ? denies_keys(n, r, r->del.key, r->del.range_end)
           : r->type == REQUEST_WATCH_ADD ? denies_keys(n, r, r->watch.key, r->watch.range_end)
                                          : r->type == REQUEST_TXN && denies_txn(n, r, &r->txn);
}

/* ---- decisions ---- */

static enum err permits(const struct node *n, const struct request *r)
{
    enum err e = machine_permits(&n->machine, r);
    return e == ERR_OK && call_policy_denies_request(n, r) ? ERR_PERMISSION_DENIED : e;
}

enum err call_authorize_list_item(const struct call_request *request, struct call_resource item)
{
    const struct machine *m = &request->call->node->machine;
    const struct work_ops *protocol = request->call->handler.ops;
    if (protocol && protocol->decode && !protocol->uses_reserved_keys &&
        includes_reserved_key(item))
        return ERR_PERMISSION_DENIED;
    if (!auth_enabled(m->auth))
        return ERR_OK;
    struct request r = call_resource_to_request(item);
    r.author = request->user;
    r.auth_revision = request->auth_revision;
    enum err e = permits(request->call->node, &r);
    return e == ERR_USER_NOT_FOUND ? ERR_PERMISSION_DENIED : e;
}

bool call_may_access_list_item(const struct call_request *request, struct call_resource item)
{
    return call_authorize_list_item(request, item) == ERR_OK &&
           !(item.verb == CALL_READ && !item.range_end.len &&
             call_policy_hides(request->call->node, request->user, item.key));
}

enum err call_authorize_kv_request(struct call *call, struct request *r)
{
    enum err e = login_set_request_author(call, r);
    return e == ERR_OK ? permits(call->node, r) : e;
}

enum err call_reauthorize_kv_request(const struct call *call, const struct request *r)
{
    return permits(call->node, r);
}

enum err call_authorize(struct call *call, struct call_resource resource)
{
    struct request r = call_resource_to_request(resource);
    return cluster_can_serve_reads(call->node) ? call_authorize_kv_request(call, &r)
                                               : ERR_UNHEALTHY;
}

enum err authorize_user_against_state_machine(const struct machine *m, struct span user,
                                              struct request *r)
{
    r->author = user;
    r->auth_revision = auth_revision(m->auth);
    return machine_permits(m, r);
}

enum err authorize_user_for_kv_request(const struct node *n, struct span user, struct request *r)
{
    r->author = user;
    r->auth_revision = auth_revision(n->machine.auth);
    return permits(n, r);
}

enum err authorize_user_for_resource(const struct node *n, struct span user,
                                     struct call_resource resource)
{
    struct request r = call_resource_to_request(resource);
    return authorize_user_for_kv_request(n, user, &r);
}
