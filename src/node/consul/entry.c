/* Implements catalog/register and catalog/deregister as a sequence of registry writes.
 *
 * The sequence is not atomic, so a client must repeat a request that fails. A registration that
 * races with the deregistration of its node can leave the service without the node's address.
 * Unlike in Consul, registering a node's ID under a new name keeps the old node.
 *
 * The responses tell any authenticated user whether a node name or an instance ID exists. The
 * address of a host that registers its own services cannot be changed here. A check without a
 * target keeps an existing TTL check's definition, but replaces any other check. */
#include "base/check.h"
#include "node/consul/consul_int.h"

/* Marks an instance that has no address of its own. Such an instance uses its Consul node's
 * address, and is updated when that address changes. This file calls it a "follower". */
#define FOLLOWS "node-address"

enum stage { NODE, SERVICE, CHECKS, FOLLOWERS, DONE };

/* Progress of one catalog registration. Allocated in the call's arena. */
struct consul_registration {
    enum stage stage;
    size_t next; /* index of the next check to write */
    /* When a node's address changes, the instances that inherit that address must be updated too.
     * This is the index at which the search for those instances resumes. */
    uint32_t follower;
    /* Deregistering a node ends its sessions, by revoking their leases one at a time. This is the
     * ID of the lease that was revoked last. */
    int64_t revoked;
    struct span agent;
    struct catalog_record record;
    struct catalog_check checks[CATALOG_CHECKS_MAX];
};

static void finish(struct call *call, enum err e)
{
    struct http_answer a;
    consul_build_json_response(SPAN("true"), &a);
    if (e == ERR_OK)
        consul_respond(call, &a);
    else
        consul_respond_write_error(call, e);
}

static const struct catalog_agent *agent_of(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    return c ? catalog_find_agent(c, q->call.name_space, q->entering->agent) : NULL;
}

static struct catalog_write make_write(struct call *call, enum catalog_op op, struct span id)
{
    const struct consul_query *q = consul_of(call);
    return (struct catalog_write){
        .op = op, .ns = q->call.name_space, .agent = q->entering->agent, .id = id, .strict = true
    };
}

/* True if `i` is the newest of the instances on node `a` that have its ID. Instances of different
 * services can share an ID, and a write that names the ID affects the newest one. */
static bool is_newest(const struct catalog_agent *a, const struct catalog_instance *i)
{
    return catalog_find_instance(a, catalog_instance_id(i)) == i;
}

static bool may_write_node(struct call *call)
{
    const struct consul_query *q = consul_of(call);
    return call_may_access_list_item(&q->request,
                                     registry_instance_acl_resource(q->call.name_space, SPAN_NONE,
                                                                    q->entering->agent, SPAN_NONE,
                                                                    &call->node->turn));
}

/* ---- registering ---- */

static void next_stage(struct call *call, enum err e);

/* Writes the service instance `id` to the catalog, with the first `n` health checks collected for
 * this request. If `record` is NULL, the instance keeps its stored definition. */
static void put(struct call *call, struct span id, const struct catalog_record *record, size_t n,
                registry_revise *revise)
{
    struct catalog_write request = make_write(call, CATALOG_PUT, id);
    request.record = record;
    request.check = consul_of(call)->entering->checks;
    request.n_checks = n;
    registry_read_modify_write(&consul_of(call)->writer, &request, revise, next_stage);
}

/* Decodes the instance's record from a copy in the call's arena. The copy is needed because a
 * compaction may free the stored value while a write is pending. */
static void read_copy(struct call *call, const struct catalog_instance *i,
                      struct catalog_record *out)
{
    CHECK(catalog_decode_record(arena_copy(&call->arena, kv_value(i->record)), &call->arena, out));
}

/* Keeps the stored ID of a Consul node, unless the registration gives a new one. */
static enum err keep_id(struct call *call, const struct catalog_instance *stored,
                        struct catalog_write *write)
{
    struct consul_query *q = consul_of(call);
    struct catalog_record old = { .n_more = 0 };
    (void)write;
    if (q->call.entry->facts.n_more)
        return ERR_OK;
    if (stored)
        read_copy(call, stored, &old);
    q->entering->record.more = old.more;
    q->entering->record.n_more = old.n_more;
    return ERR_OK;
}

static bool node_has_id(struct call *call)
{
    struct catalog_record r = { .n_more = 0 };
    const struct catalog_agent *a = agent_of(call);
    if (a && a->itself)
        catalog_read_instance_record(a->itself, &call->node->turn, &r);
    return r.n_more > 0;
}

/* Collects the request's checks for one instance, or for the node itself if id is empty. */
static size_t checks_of(struct consul_query *q, struct span id)
{
    size_t n = 0;
    for (size_t i = 0; i < q->call.entry->n_checks; i++)
        if (span_equal(q->call.entry->checks[i].service_id, id))
            q->entering->checks[n++] = q->call.entry->checks[i].check;
    return n;
}

/* True if each of the n_some pairs occurs in `all`, in any order. */
static bool has_pairs(const struct catalog_pair *all, size_t n_all, const struct catalog_pair *some,
                      size_t n_some)
{
    for (size_t i = 0; i < n_some; i++) {
        size_t k = 0;
        while (k < n_all && !span_equal(all[k].name, some[i].name))
            k++;
        if (k == n_all || !span_equal(all[k].value, some[i].value))
            return false;
    }
    return true;
}

static bool has_tagged_address(const struct catalog_record *r, const struct catalog_tagged *t)
{
    for (size_t i = 0; i < r->n_tagged; i++)
        if (span_equal(r->tagged[i].name, t->name))
            return span_equal(r->tagged[i].address, t->address);
    return false;
}

/* True if the node exists as the request describes it. An omitted ID keeps the stored one. */
static bool node_is_unchanged(struct call *call)
{
    const struct catalog_record *r = &consul_of(call)->call.entry->facts;
    const struct catalog_agent *a = agent_of(call);
    struct catalog_record old;
    if (!a)
        return false;
    catalog_read_agent_record(a, &call->node->turn, &old);
    for (size_t i = 0; i < r->n_tagged; i++)
        if (!has_tagged_address(&old, &r->tagged[i]))
            return false;
    return (!a->named || span_equal(old.address, r->address)) && old.n_tagged == r->n_tagged &&
           old.n_meta == r->n_meta && has_pairs(old.meta, old.n_meta, r->meta, r->n_meta) &&
           has_pairs(old.more, old.n_more, r->more, r->n_more);
}

/* A node can be shared by several projects, so their roles have no permission on nodes. They can
 * still name a node that has no record, if they give only its address, which the instance keeps. */
static bool only_names_node(struct call *call)
{
    const struct consul_entry *entry = consul_of(call)->call.entry;
    const struct catalog_record *r = &entry->facts;
    const struct catalog_agent *a = agent_of(call);
    return entry->has_service && !(a && a->itself) && !r->n_meta && !r->n_tagged && !r->n_more &&
           registry_caller_is_in_project(call);
}

/* True if a catalog registration should skip writing its Consul node. As in Consul, the
 * registration then needs no permission on the node.
 * - With SkipNodeUpdate, skip if the node exists or the caller may not write it.
 * - Otherwise, skip if the node would not change and the caller may not write it. */
static bool skips_node(struct call *call)
{
    const struct consul_entry *entry = consul_of(call)->call.entry;
    if (entry->skips_node)
        return agent_of(call) || !may_write_node(call);
    /* A request that registers only the node always needs write permission on the node, even if
     * nothing would change. Otherwise a caller without that permission could test guesses at the
     * node's address or metadata: the request would succeed only for a correct guess. */
    bool writes_more = entry->has_service || entry->n_checks;
    return writes_more && !may_write_node(call) &&
           (node_is_unchanged(call) || only_names_node(call));
}

/* True if the request writes the node's record or its checks. */
static bool writes_node(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct catalog_record *r = &q->call.entry->facts;
    struct catalog_address a;
    bool has_data = (r->address.len && !catalog_parse_address(q->entering->agent, &a)) ||
                    r->n_meta || r->n_tagged || r->n_more || node_has_id(call);
    return checks_of(q, SPAN_NONE) || (has_data && !skips_node(call));
}

static bool put_node(struct call *call)
{
    struct consul_query *q = consul_of(call);
    struct catalog_record *r = &q->entering->record;
    struct catalog_address a;
    if (!writes_node(call))
        return false;
    *r = q->call.entry->facts;
    /* If the node's name is an IP address, that name already gives its address, so store none in
     * the record. */
    if (catalog_parse_address(q->entering->agent, &a))
        r->address = SPAN_NONE;
    put(call, SPAN_NONE, skips_node(call) ? NULL : r, checks_of(q, SPAN_NONE), keep_id);
    return true;
}

static struct span node_address(struct call *call)
{
    struct catalog_record r;
    const struct catalog_agent *a = agent_of(call);
    if (!a)
        return SPAN_NONE;
    catalog_read_agent_record(a, &call->node->turn, &r);
    return arena_copy(&call->arena, r.address);
}

static bool put_service(struct call *call)
{
    static const struct catalog_pair follows = { { (const uint8_t *)FOLLOWS, sizeof(FOLLOWS) - 1 },
                                                 { (const uint8_t *)"1", 1 } };
    struct consul_query *q = consul_of(call);
    struct catalog_record *r = &q->entering->record;
    struct catalog_address a;
    if (!q->call.entry->has_service)
        return false;
    *r = q->call.record;
    if (!r->address.len && !catalog_parse_address(q->entering->agent, &a)) {
        struct span now = node_address(call), requested = q->call.entry->facts.address;
        r->address = now.len && (q->call.entry->skips_node || !requested.len) ? now : requested;
        r->more = &follows;
        r->n_more = 1;
    }
    size_t n = checks_of(q, q->call.id);
    for (size_t i = 0; i < r->n_checks && n < CATALOG_CHECKS_MAX; i++)
        q->entering->checks[n++] = r->checks[i];
    put(call, q->call.id, r, n, NULL);
    return true;
}

/* Writes the request's next check that belongs to an instance already in the catalog. Returns false
 * if no such check is left. Node checks, and checks of the service that this request registers, are
 * skipped because earlier stages have written them. */
static bool put_check(struct call *call)
{
    struct consul_query *q = consul_of(call);
    while (q->entering->next < q->call.entry->n_checks) {
        const struct consul_external_check *c = &q->call.entry->checks[q->entering->next++];
        if (!c->service_id.len ||
            (q->call.entry->has_service && span_equal(c->service_id, q->call.id)))
            continue;
        q->entering->checks[0] = c->check;
        put(call, c->service_id, NULL, 1, NULL);
        return true;
    }
    return false;
}

/* True if this request may copy `address`, the new address of a Consul node, to the node's instance
 * `i`. The caller needs write permission on the instance.
 *
 * The node may have got this address from another user's concurrent request. That user then needs
 * write permission on the instance too. We must check this here, because the instance may not have
 * existed yet when that user's request was authorized. */
static bool may_follow(struct call *call, const struct catalog_instance *i, struct span address)
{
    const struct consul_query *q = consul_of(call);
    struct call_resource instance = call_acl_resource_for_key(CALL_PUT, kv_key(i->record));
    const struct catalog_instance *node = i->agent->itself;
    if (!call_may_access_list_item(&q->request, instance))
        return false;
    if (!node || !node->record || span_equal(address, q->call.entry->facts.address))
        return true;
    struct span author = kv_author(call->node->machine.kv, node->record);
    return !author.len || authorize_user_for_resource(call->node, author, instance) == ERR_OK;
}

static bool needs_new_address(struct call *call, const struct catalog_instance *i,
                              struct span address)
{
    struct catalog_record r;
    catalog_read_instance_record(i, &call->node->turn, &r);
    return r.n_more && span_is(r.more[0].name, FOLLOWS) && !span_equal(r.address, address) &&
           may_follow(call, i, address);
}

static enum err follow_node(struct call *call, const struct catalog_instance *stored,
                            struct catalog_write *write)
{
    struct catalog_record *r = &consul_of(call)->entering->record;
    struct span address = node_address(call);
    CHECK(write->record == r);
    if (!stored)
        return ERR_INSTANCE_NOT_FOUND;
    read_copy(call, stored, r);
    if (needs_new_address(call, stored, address))
        r->address = address;
    return ERR_OK;
}

/* Called after updating an instance to its Consul node's new address. "Not found" counts as
 * success, because an instance that was deregistered meanwhile needs no address. */
static void on_followed(struct call *call, enum err e)
{
    next_stage(call, e == ERR_INSTANCE_NOT_FOUND ? ERR_OK : e);
}

/* Used after a Consul node's address has changed. Finds the node's next service instance that still
 * has the old address, and starts a write to update it. Returns false if none is left. The search
 * resumes where it stopped and wraps around, because the list of instances may change between
 * writes. */
static bool put_follower(struct call *call)
{
    const struct catalog_agent *a = agent_of(call);
    struct span address = node_address(call);
    struct consul_registration *x = consul_of(call)->entering;
    for (uint32_t looked = 0; a && a->named && address.len && looked < a->instances.n; looked++) {
        const struct catalog_instance *i = a->instances.items[x->follower++ % a->instances.n];
        if (!needs_new_address(call, i, address) || !is_newest(a, i))
            continue;
        read_copy(call, i, &x->record);
        struct catalog_write request =
            make_write(call, CATALOG_PUT, arena_copy(&call->arena, catalog_instance_id(i)));
        request.record = &x->record;
        registry_read_modify_write(&consul_of(call)->writer, &request, follow_node, on_followed);
        return true;
    }
    return false;
}

/* Starts the next write of a catalog registration, or responds if none is left. The order is: the
 * node, the service, other checks, and the instances that inherit the node's address. */
static void next_stage(struct call *call, enum err e)
{
    static bool (*const stages[])(struct call * call) = { put_node, put_service, put_check,
                                                          put_follower };
    struct consul_registration *x = consul_of(call)->entering;
    if (e != ERR_OK) {
        finish(call, e);
        return;
    }
    while (x->stage < DONE) {
        enum stage now = x->stage;
        if (now == NODE || now == SERVICE)
            x->stage++;
        if (stages[now](call))
            return;
        if (x->stage == now)
            x->stage++;
    }
    finish(call, ERR_OK);
}

/* ---- deregistering; a missing entry is not an error ---- */

static void on_removed(struct call *call, enum err e)
{
    bool none = e == ERR_INSTANCE_NOT_FOUND || e == ERR_CHECK_NOT_FOUND;
    /* Deregistering something that does not exist normally succeeds. The check "serfHealth" is an
     * exception, because every node counts as having it even if it is not stored. Deregistering it
     * therefore requires write permission on the node, and is denied otherwise. */
    if (none && span_is(consul_of(call)->call.entry->check_id, CONSUL_HOST_CHECK) &&
        !may_write_node(call))
        finish(call, ERR_PERMISSION_DENIED);
    else
        finish(call, none ? ERR_OK : e);
}

/* Called after an attempt to deregister a check. Maintenance mode is listed as a check but not
 * stored as one. So if the check was not found and its ID stands for maintenance mode, this starts
 * another write to end that mode. */
static void on_check_removed(struct call *call, enum err e)
{
    struct catalog_write end = make_write(call, CATALOG_MAINTAIN, SPAN_NONE);
    if (e == ERR_CHECK_NOT_FOUND &&
        consul_parse_maintenance_check_id(consul_of(call)->call.entry->check_id, &end.id))
        registry_submit_catalog_write(&consul_of(call)->writer, &end, on_removed);
    else
        on_removed(call, e);
}

/* Removes the node's instances one by one, and finally the node itself. */
static void remove_next(struct call *call, enum err e)
{
    const struct catalog_agent *a = agent_of(call);
    struct span id = SPAN_NONE;
    bool any = a && a->itself;
    for (uint32_t i = 0; a && !id.len && i < a->instances.n; i++)
        if (a->instances.items[i]->record && is_newest(a, a->instances.items[i]))
            id = arena_copy(&call->arena, catalog_instance_id(a->instances.items[i]));
    /* Another request may have removed the previous instance first. */
    if (e == ERR_INSTANCE_NOT_FOUND)
        e = ERR_OK;
    if (e != ERR_OK || (!id.len && !any)) {
        on_removed(call, e);
        return;
    }
    struct catalog_write request = make_write(call, CATALOG_DEREGISTER, id);
    registry_submit_catalog_write(&consul_of(call)->writer, &request,
                                  id.len ? remove_next : on_removed);
}

/* Revokes one session of a node that is being deregistered, and runs again until none is left. This
 * is needed only for a node whose name is an IP address. Such a node can have sessions without
 * being in the catalog, so removing it from the catalog does not end them. */
static void end_next_session(struct consul_query *q, const struct reply *reply)
{
    struct request r = { .type = REQUEST_LEASE_REVOKE };
    struct catalog_address ip;
    (void)reply;
    if (catalog_parse_address(q->entering->agent, &ip))
        r.lease.id = consul_find_node_session_lease(q->owner->node, q->entering->agent);
    if (!r.lease.id || r.lease.id == q->entering->revoked) {
        remove_next(q->owner, ERR_OK);
    } else if (!may_write_node(q->owner)) {
        call_refuse(&q->request, ERR_PERMISSION_DENIED);
    } else {
        q->entering->revoked = r.lease.id;
        consul_propose(q, &r, end_next_session);
    }
}

/* Removes a node with everything on it. All of that is authorized in advance, so that a refused
 * request removes nothing. */
static void remove_node(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct catalog_agent *a = agent_of(call);
    bool stored = a && a->itself && a->itself->record;
    if ((!stored || may_write_node(call)) && registry_may_write_instances(&q->request, a))
        end_next_session(q, NULL);
    else
        call_refuse(&q->request, ERR_PERMISSION_DENIED);
}

/* Removes a dead node. A live one is refused, because it would lose its sessions, whereas in Consul
 * it would only join again. */
static void force_leave(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct catalog_agent *a = agent_of(call);
    struct http_answer refusal;
    if (!may_write_node(call)) {
        call_refuse(&q->request, ERR_PERMISSION_DENIED);
        return;
    }
    if (catalog_host_is_dead(a, &call->node->turn)) {
        remove_node(call);
        return;
    }
    const char *advice = a && a->member ? "is a member of the cluster; use `confman member remove`"
                                        : "is not dead; wait until its check serfHealth is "
                                          "critical, or use catalog/deregister";
    if (a)
        consul_build_formatted_text_response(&call->arena, 409, &refusal, "Node '%.*s' %s",
                                             SPAN_ARG(q->call.name), advice);
    else
        consul_build_formatted_text_response(&call->arena, 500, &refusal,
                                             "agent: No node found with name '%.*s'",
                                             SPAN_ARG(q->call.name));
    consul_respond(call, &refusal);
}

static void deregister(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct consul_entry *entry = q->call.entry;
    bool check = entry->check_id.len > 0;
    struct catalog_write request =
        make_write(call, check ? CATALOG_CHECK_REMOVE : CATALOG_DEREGISTER, entry->service_id);
    request.check_id = entry->check_id;
    if (check || entry->service_id.len)
        registry_submit_catalog_write(&q->writer, &request, check ? on_check_removed : on_removed);
    else if (entry->only_if_dead)
        force_leave(call);
    else
        remove_node(call);
}

/* ---- entry point ---- */

/* True if the request must be refused because its node name is a special IP address (loopback,
 * link-local and so on). Such a name is dangerous: health checks take it for the address that the
 * registration came from, and so may send probes to it.
 *
 * The name is allowed in two cases:
 * - It is the caller's own address.
 * - It is a cluster member's address, and the request adds no active checks. */
static bool claims_special_address(struct call *call, const struct catalog_address *ip)
{
    const struct consul_query *q = consul_of(call);
    if (!catalog_is_special_purpose_ip(ip) || span_equal(q->entering->agent, q->agent))
        return false;
    const struct catalog_agent *a = catalog_find_agent(registry_get_catalog_if_ready(call->node),
                                                       SPAN(CATALOG_NS), q->entering->agent);
    bool probed = q->call.record.n_checks > 0;
    for (size_t i = 0; i < q->call.entry->n_checks; i++)
        probed = probed || q->call.entry->checks[i].check.target.len;
    return probed || !a || !a->member;
}

/* True if the caller may write the instance `id` as `record` describes it. If `record` is NULL, the
 * question is about the stored instance, if there is one. */
static bool may_put(struct call *call, struct span id, const struct catalog_record *record)
{
    const struct catalog_agent *a = agent_of(call);
    const struct catalog_instance *i = a ? catalog_find_instance(a, id) : NULL;
    struct catalog_write w = make_write(call, CATALOG_PUT, id);
    struct catalog_key_parts place;
    if (!record && !(i && i->record))
        return true;
    w.record = record;
    return call_may_access_list_item(&consul_of(call)->request,
                                     registry_write_needs(registry_get_catalog_if_ready(call->node),
                                                          &w, &place, &call->node->turn));
}

/* True if the request changes the node's address, which also affects its instances and their
 * checks. */
static bool moves_node(struct call *call)
{
    const struct consul_entry *entry = consul_of(call)->call.entry;
    const struct catalog_agent *a = agent_of(call);
    struct span now = node_address(call);
    return a && a->named && now.len && !entry->skips_node && !span_equal(now, entry->facts.address);
}

/* Authorizes all writes of a registration before the first one, so that a refusal changes nothing.
 * Returns ERR_INSTANCE_NOT_FOUND if a check names an instance that does not exist. This cannot be
 * the pipeline's `describe` callback, because a denial must follow the rate limit and the errors
 * about the node's name.
 *
 * The permission on the node must be checked last. A caller without it still passes if the request
 * only repeats the node's stored address and metadata, which are secret. If another check came
 * later and failed with a different error, the caller would learn that it had guessed them. */
static enum err authorize_registration(struct call *call)
{
    const struct consul_query *q = consul_of(call);
    const struct consul_entry *entry = q->call.entry;
    const struct catalog_agent *a = agent_of(call);
    bool missing = false;
    for (size_t i = 0; i < entry->n_checks; i++) {
        struct span id = entry->checks[i].service_id;
        bool own = entry->has_service && span_equal(id, q->call.id);
        if (id.len && !may_put(call, id, NULL))
            return ERR_PERMISSION_DENIED;
        missing |= id.len && !own && !(a && catalog_find_instance(a, id));
    }
    if (entry->has_service &&
        !(may_put(call, q->call.id, NULL) && may_put(call, q->call.id, &q->call.record)))
        return ERR_PERMISSION_DENIED;
    if (missing)
        return ERR_INSTANCE_NOT_FOUND;
    if (moves_node(call) && !registry_may_write_instances(&q->request, a))
        return ERR_PERMISSION_DENIED;
    return may_write_node(call) || !writes_node(call) ? ERR_OK : ERR_PERMISSION_DENIED;
}

static void register_if_allowed(struct call *call)
{
    struct http_answer a;
    enum err e = authorize_registration(call);
    if (e == ERR_OK) {
        next_stage(call, ERR_OK);
    } else if (e == ERR_INSTANCE_NOT_FOUND) {
        consul_build_text_response(500, SPAN("Missing service registration"), &a);
        consul_respond(call, &a);
    } else {
        call_refuse(&consul_of(call)->request, e);
    }
}

void consul_handle_catalog_write(struct call *call)
{
    struct consul_query *q = consul_of(call);
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    struct http_answer a;
    struct catalog_address ip, given;
    if (!c) {
        consul_respond_error(call, ERR_UNHEALTHY);
        return;
    }
    q->entering = ARENA_NEW(&call->arena, struct consul_registration);
    q->entering->agent =
        catalog_node_name_to_key_segment(c, q->call.name_space, q->call.entry->node, &call->arena);
    if (q->call.op == CONSUL_CATALOG_DEREGISTER) {
        deregister(call);
        return;
    }
    registry_record_who_registered_checks(call, q->call.record.checks, q->call.record.n_checks);
    for (size_t i = 0; i < q->call.entry->n_checks; i++)
        registry_record_who_registered_checks(call, &q->call.entry->checks[i].check, 1);
    bool known = catalog_parse_address(q->entering->agent, &ip);
    struct span address = q->call.entry->facts.address;
    if (known && catalog_parse_address(address, &given) &&
        memcmp(given.bytes, ip.bytes, sizeof(ip.bytes)) != 0) {
        consul_build_formatted_text_response(
            &call->arena, 400, &a, "Invalid node address: this node is at %.*s",
            (int)q->entering->agent.len, (const char *)q->entering->agent.data);
        consul_respond(call, &a);
    } else if (known && claims_special_address(call, &ip)) {
        consul_build_text_response(
            400,
            SPAN("Invalid node name: it stands for a loopback, link-local or multicast address "
                 "that is not the caller's; choose another name"),
            &a);
        consul_respond(call, &a);
    } else {
        register_if_allowed(call);
    }
}
