/* Translates resources into the permission checks of the state machine (core/machine/permit.c). */
#include "base/check.h"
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
    enum err e = machine_permits(m, &r);
    return e == ERR_USER_NOT_FOUND ? ERR_PERMISSION_DENIED : e;
}

bool call_may_access_list_item(const struct call_request *request, struct call_resource item)
{
    return call_authorize_list_item(request, item) == ERR_OK;
}

enum err call_authorize_kv_request(struct call *call, struct request *r)
{
    enum err e = login_set_request_author(call, r);
    return e == ERR_OK ? machine_permits(&call->node->machine, r) : e;
}

enum err call_reauthorize_kv_request(const struct call *call, const struct request *r)
{
    return machine_permits(&call->node->machine, r);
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
    return authorize_user_against_state_machine(&n->machine, user, r);
}

enum err authorize_user_for_resource(const struct node *n, struct span user,
                                     struct call_resource resource)
{
    struct request r = call_resource_to_request(resource);
    return authorize_user_for_kv_request(n, user, &r);
}
