/* Permission checks and answer accounting that all discovery APIs share. */
#include "node/discovery/access.h"
#include "core/auth/auth.h"
#include "node/discovery/discovery_int.h"
#include "node/serve/serve.h"

struct kv_range discovery_service_range(struct span ns, struct span service, struct arena *arena)
{
    struct span key = catalog_key(CATALOG_SERVICES, ns, service, SPAN_NONE, SPAN_NONE, arena);
    key.len--; /* Drops the slash that follows the empty agent. */
    return (struct kv_range){ .key = key, .range_end = kv_prefix_end(key, arena) };
}

struct call_resource discovery_service(enum call_verb verb, struct span ns, struct span service,
                                       struct arena *arena)
{
    struct kv_range r = discovery_service_range(ns, service, arena);
    return (struct call_resource){ verb, r.key, r.range_end };
}

enum err discovery_may_read(struct node *n, const struct request *who, struct span ns,
                            struct span service)
{
    struct request r = *who;
    r.type = REQUEST_RANGE;
    r.range = discovery_service_range(ns, service, &n->turn);
    return machine_permits(&n->machine, &r);
}

bool discovery_is_user(const struct node *n, const struct request *who)
{
    return auth_enabled(n->machine.auth) && auth_who(n->machine.auth, who->author) != NULL;
}

enum err discovery_reauthenticate(struct call *call, struct request *who, bool was_user)
{
    struct node *n = call->node;
    if (!cluster_has_state(n))
        return ERR_UNHEALTHY;
    if (!auth_enabled(n->machine.auth))
        return login_of(call, who);
    /* A password that came while authentication was disabled has not been verified. */
    if (call->caller.basic && !call->caller.who)
        return ERR_USER_EMPTY;
    enum err e = login_of(call, who);
    if (e != ERR_OK)
        return e;
    bool lost = login_lost(call, who->author) || (was_user && !discovery_is_user(n, who));
    return lost ? ERR_AUTH_TOKEN : ERR_OK;
}

enum err discovery_charge(struct call *call, size_t bytes)
{
    if (bytes <= call->answer_bytes + ANSWER_SMALL_BYTES)
        return ERR_OK;
    return admit_more(call, bytes - call->answer_bytes);
}
