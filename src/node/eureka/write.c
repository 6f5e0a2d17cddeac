/* Handles Eureka's registrations, heartbeats and status overrides. One instance can be registered
 * from several hosts. A request takes one or two registry writes per host.
 *
 * A request that fails may have changed only some of these copies, and must be repeated. In a
 * merge, an edit of the metadata counts as a registration, so it undoes an earlier deregistration
 * on the other side of a partition.
 *
 * If two services register a free VIP address at once, the later registration is withdrawn. Both
 * keep the address if the member fails before that, or if one was accepted without a quorum. */
#include "base/check.h"
#include "base/format.h"
#include "node/eureka/eureka_int.h"

/* Finds the request's instance and reads its record into q->record, which is valid until the next
 * write. */
static const struct catalog_instance *find_instance(struct eureka_query *q)
{
    return eureka_find_instance(registry_get_catalog_if_ready(q->owner->node), q->call.ns,
                                q->call.app, q->call.id, q->copy.len ? q->copy : q->agent,
                                &q->owner->arena, &q->record);
}

/* Finds other registrations of the request's instance: those with the catalog ID `id` on a host
 * other than `host`. Stores their hosts in q->copies.
 *
 * The host is part of an instance's key, so each host can have its own copy of the instance. Such
 * copies arise if two hosts register the same instance concurrently, or on different sides of a
 * partition. */
static void find_copies(struct eureka_query *q, struct span id, struct span host)
{
    struct node *n = q->owner->node;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_service *s = catalog_find_service(c, q->call.ns, q->call.app);
    struct catalog_record r;
    q->n_copies = 0;
    /* A request ID of the form HOST:ID already names one host, so skip the search for copies on
     * other hosts. The request's ID has that form if it is longer than `id`, the ID under which the
     * instance is stored. */
    if (!s || q->call.id.len > id.len)
        return;
    struct catalog_list all = catalog_service_instances_with_id(s, id, SPAN_NONE);
    q->copies = ARENA_ARRAY(&q->owner->arena, struct span, all.n + 1);
    for (uint32_t k = 0; k < all.n; k++) {
        struct span other = all.items[k]->agent->text;
        if (!span_equal(other, host) && eureka_find_instance(c, q->call.ns, q->call.app, q->call.id,
                                                             other, &n->turn, &r) == all.items[k])
            q->copies[q->n_copies++] = arena_copy(&q->owner->arena, other);
    }
}

static struct catalog_write make_write(struct eureka_query *q, const struct catalog_instance *i)
{
    struct arena *arena = &q->owner->arena;
    return (struct catalog_write){ .ns = q->call.ns,
                                   .agent = arena_copy(arena, i->agent->text),
                                   .id = arena_copy(arena, catalog_instance_id(i)),
                                   .service = q->call.app };
}

static void change_copies(struct eureka_query *q);

/* Called after an instance's status override was written on one host, with result `e`. Finds the
 * other hosts from which the instance is registered, so that they get the override too. If there
 * are any, a "not found" in `e` is ignored.
 *
 * We search for these hosts after the write, so that a concurrent registration from a new host
 * cannot miss the override. If that registration commits before the write, the search finds it. If
 * it commits after the write, it inherits the override (see moved_from). */
static enum err find_copies_after_override(struct eureka_query *q, enum err e)
{
    if (e != ERR_OK && e != ERR_INSTANCE_NOT_FOUND)
        return e;
    if (!registry_get_catalog_if_ready(q->owner->node))
        return ERR_UNHEALTHY;
    find_copies(q, q->id, q->first_host);
    return q->n_copies ? ERR_OK : e;
}

/* True if the request has set the status UP, but a health check or node maintenance keeps the
 * instance down. The result is false if a status override keeps it down. This request has replaced
 * any earlier override, so that one must come from a concurrent request. */
static bool stays_down(struct eureka_query *q)
{
    struct arena *arena = &q->owner->arena;
    enum eureka_status status;
    struct span reason;
    if (q->call.op != EUREKA_OVERRIDE || q->call.status != EUREKA_UP ||
        !registry_get_catalog_if_ready(q->owner->node))
        return false;
    const struct catalog_instance *i = find_instance(q);
    return i && !catalog_instance_is_in_maintenance(i, arena, &reason) &&
           eureka_get_effective_status(i, arena, &status) && status != EUREKA_UP;
}

/* Called after each write. The same instance may be registered on several hosts. Continues with the
 * next such host, or responds if none is left. */
static void finish(struct call *call, enum err e)
{
    struct http_answer a = { .status = eureka_of(call)->call.op == EUREKA_REGISTER ? 204 : 200 };
    const char *why = eureka_of(call)->why;
    registry_mark_provisional(&eureka_of(call)->writer, &a);
    if (eureka_of(call)->first_host.len && !eureka_of(call)->copy.len)
        e = find_copies_after_override(eureka_of(call), e);
    if (e == ERR_INSTANCE_NOT_FOUND && eureka_of(call)->copy.len)
        e = ERR_OK; /* The instance was removed from this host after the lookup. */
    eureka_of(call)->stays_down |= e == ERR_OK && stays_down(eureka_of(call));
    if (e == ERR_OK && eureka_of(call)->n_copies)
        change_copies(eureka_of(call));
    else if (e == ERR_OK && eureka_of(call)->stays_down)
        eureka_refuse(eureka_of(call), ERR_CONFLICT,
                      "no override keeps the instance down, but it is not UP: a health check "
                      "fails, or its node is in maintenance");
    else if (e == ERR_OK)
        call_answer_http(call, &a);
    else
        eureka_refuse(eureka_of(call), e == ERR_CHECK_NOT_FOUND ? ERR_INSTANCE_NOT_FOUND : e,
                      why ? why : eureka_of(call)->writer.why);
}

/* ---- registering ---- */

static bool may_register(struct eureka_query *q, struct span escaped_service)
{
    struct span key = catalog_build_instance_store_key(
        CATALOG_SERVICES, q->call.ns, escaped_service, q->agent, q->call.id, &q->owner->node->turn);
    return call_may_access_list_item(&q->request, call_acl_resource_for_key(CALL_PUT, key));
}

static void explain_foreign_vip(struct eureka_query *q, struct span vip)
{
    q->why = arena_format(&q->owner->arena,
                          "permission denied: the VIP address \"%.*s\" belongs to a service "
                          "that you may not register; change vipAddress or secureVipAddress",
                          SPAN_ARG(vip));
}

/* Called after a registration has committed, to detect a race for a VIP address (Eureka's virtual
 * host name). Returns true, and sets q->why, if another service claimed one of the registration's
 * VIP addresses first. That other service is ignored if the caller is allowed to register it too.
 *
 * A compare in the transaction could not detect this race, because a VIP address has no key in the
 * store. */
static bool lost_claim(struct eureka_query *q)
{
    struct node *n = q->owner->node;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    struct eureka_vip_set set = { .n = 0 };
    for (struct span rest = q->claimed, vip; eureka_next_vip(&rest, &vip);)
        eureka_vip_set_add(&set, vip, &n->turn);
    if (!c || !set.n)
        return false;
    int64_t own_since[EUREKA_VIP_SET_MAX], since[EUREKA_VIP_SET_MAX];
    const struct catalog_service *s = catalog_find_service(c, q->call.ns, q->call.app);
    uint64_t own = eureka_find_vips_of_service(s, &set, &n->alloc, own_since);
    size_t first_lost = set.n;
    struct catalog_iterator walk;
    catalog_iterate_services(c, q->call.ns, &walk);
    while (first_lost && (s = catalog_next_service(&walk)) != NULL) {
        uint64_t used = eureka_find_vips_of_service(s, &set, &n->alloc, since);
        if (!used || may_register(q, s->key))
            continue;
        for (size_t k = 0; k < first_lost; k++)
            if ((used >> k & 1) && (!(own >> k & 1) || since[k] < own_since[k]))
                first_lost = k;
    }
    if (first_lost < set.n)
        explain_foreign_vip(q, set.names[first_lost]);
    return first_lost < set.n;
}

static void on_claim_withdrawn(struct call *call, enum err e)
{
    finish(call, e == ERR_OK || e == ERR_INSTANCE_NOT_FOUND ? ERR_PERMISSION_DENIED : e);
}

static void on_registered(struct call *call, enum err e)
{
    struct eureka_query *q = eureka_of(call);
    struct catalog_write request = { .op = CATALOG_DEREGISTER,
                                     .ns = q->call.ns,
                                     .agent = q->agent,
                                     .id = q->id,
                                     .service = q->call.app };
    if (e == ERR_OK && !q->writer.provisional && lost_claim(q))
        registry_submit_catalog_write(&q->writer, &request, on_claim_withdrawn);
    else
        finish(call, e);
}

/* Writes q->record to the catalog. If `anew` is set, it replaces the old record entirely.
 *
 * A registration may be accepted without a quorum, but an edit of the stored record needs one. An
 * edit writes the whole record back. If it were accepted now and committed after the partition, it
 * could overwrite newer fields with outdated ones. */
static void rewrite(struct eureka_query *q, struct span agent, bool anew, registry_revise *revise)
{
    struct catalog_write request = { .op = CATALOG_REGISTER,
                                     .ns = q->call.ns,
                                     .agent = agent,
                                     .id = q->id,
                                     .service =
                                         q->call.op == EUREKA_REGISTER ? SPAN_NONE : q->call.app,
                                     .record = &q->record,
                                     .strict = q->call.op != EUREKA_REGISTER,
                                     .anew = anew };
    registry_read_modify_write(&q->writer, &request, revise, on_registered);
}

/* Converts Eureka's instance info to a catalog record and instance ID, in q->record and q->id. Sets
 * q->why if the info is invalid. */
static enum err build_record(struct eureka_query *q, const struct eureka_info *info)
{
    q->why = eureka_info_to_catalog_record(info, &q->owner->arena, &q->record, &q->id);
    return q->why ? ERR_BAD_REQUEST : ERR_OK;
}

/* Like build_record, but also refuses a record that conflicts with another instance on `host`. */
static enum err build_unique_record(struct eureka_query *q, const struct eureka_info *info,
                                    struct span host)
{
    enum err e = build_record(q, info);
    if (e != ERR_OK)
        return e;
    const struct catalog *catalog = registry_get_catalog_if_ready(q->owner->node);
    eureka_avoid_check_id_collision(catalog, q->call.ns, host, q->id, &q->record, &q->owner->arena);
    q->why =
        eureka_find_id_conflict(catalog, q->call.ns, host, q->id, &q->record, &q->owner->arena);
    return q->why ? ERR_CONFLICT : ERR_OK;
}

/* True if service `s` has a rightful claim to the Eureka VIP address `vip`. One of its instances
 * must list `vip`, and the user who registered that instance must have permission to register a
 * service named `vip`. `escaped` is `vip` as written in store keys. */
static bool owns_vip(struct node *n, const struct catalog_service *s, struct span vip,
                     struct span escaped, struct arena *scratch)
{
    /* The last user found to lack permission. Most instances of a service are registered by one
     * user, so remembering that user avoids repeating the permission check. */
    struct span refused = SPAN_NONE;
    bool owns = false;
    for (uint32_t k = 0; k < s->instances.n && !owns; k++) {
        const struct catalog_instance *i = s->instances.items[k];
        if (eureka_instance_certainly_lacks_vip(i, vip) ||
            span_equal(kv_author(n->machine.kv, i->record), refused))
            continue;
        if (eureka_owner_may_register(n, i, escaped))
            owns = eureka_instance_has_vip(i, vip, scratch);
        else
            refused = kv_author(n->machine.kv, i->record);
        arena_reset(scratch);
    }
    return owns;
}

/* Returns the index of the first VIP address in `set` that is taken by another service, or set->n
 * if none is. Sets q->claimed to the addresses that the caller's service does not use yet.
 *
 * Services that the caller is allowed to register are ignored. For any other service:
 * - An address that is new to the caller's service is taken if the other service uses it.
 * - An address that the caller's service already uses is taken only if the other service has a
 *   rightful claim to it (see owns_vip). */
static size_t find_taken_vip(struct eureka_query *q, const struct eureka_vip_set *set)
{
    enum { FEW_VIPS = 8 };
    struct node *n = q->owner->node;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_service *s = catalog_find_service(c, q->call.ns, q->call.app);
    int64_t since[EUREKA_VIP_SET_MAX];
    struct span escaped[EUREKA_VIP_SET_MAX];
    uint64_t own = eureka_find_vips_of_service(s, set, &n->alloc, since);
    size_t first = set->n;
    struct catalog_iterator walk;
    struct arena scratch;
    q->claimed = SPAN_NONE;
    for (size_t k = 0; k < set->n; k++) {
        escaped[k] = catalog_escape_name(set->names[k], &n->turn);
        if (!(own >> k & 1))
            q->claimed = ARENA_JOIN(&q->owner->arena, q->claimed, set->names[k], SPAN(","));
    }
    arena_open(&scratch, &n->alloc);
    catalog_iterate_services(c, q->call.ns, &walk);
    /* The loop looks for other services that use the registration's VIP addresses. Searching each
     * service's records for them is slow, so skip that in the usual case: there are only a few
     * addresses, and the registering service already uses all of them. It is then enough to ask
     * owns_vip whether another service has a rightful claim, which rarely has to read a record. */
    bool search_records = q->claimed.len || set->n > FEW_VIPS;
    while (first && (s = catalog_next_service(&walk)) != NULL) {
        uint64_t used =
            search_records ? eureka_find_vips_of_service(s, set, &n->alloc, since) : own;
        if (search_records && (!used || may_register(q, s->key)))
            continue;
        for (size_t k = 0; k < first; k++)
            if ((used >> k & 1) &&
                (!(own >> k & 1) || owns_vip(n, s, set->names[k], escaped[k], &scratch)) &&
                !may_register(q, s->key))
                first = k;
    }
    arena_close(&scratch);
    return first;
}

/* Makes a first check of whether the caller may use the VIP addresses in `list`. For each address:
 * - If the caller may register a service of that name, the address is allowed.
 * - Otherwise, if a service of that name has instances, sets *taken to the address and returns
 *   false.
 * - Otherwise the address is added to `set`, for a further check.
 * Also returns false if `list` has too many addresses. */
static bool collect_vips(struct eureka_query *q, struct span list, struct eureka_vip_set *set,
                         struct span *taken)
{
    struct node *n = q->owner->node;
    size_t count = 0;
    for (struct span vip; q->request.auth_enabled && eureka_next_vip(&list, &vip);) {
        if (++count > EUREKA_VIPS_MAX)
            return false;
        if (!vip.len || may_register(q, catalog_escape_name(vip, &n->turn)))
            continue;
        const struct catalog_service *s =
            catalog_find_service(registry_get_catalog_if_ready(n), q->call.ns, vip);
        if (s && s->instances.n) {
            *taken = vip;
            return false;
        }
        eureka_vip_set_add(set, vip, &n->turn);
    }
    return true;
}

/* Checks that the caller may use the registration's VIP addresses, the names under which Eureka
 * clients look up instances. If not, responds with the first error and returns false. */
static bool authorize_vips(struct eureka_query *q, const struct eureka_info *info)
{
    struct eureka_vip_set set = { .n = 0 };
    struct span taken = SPAN_NONE;
    bool complete = collect_vips(q, info->texts[EUREKA_VIP_NAME], &set, &taken) &&
                    collect_vips(q, info->texts[EUREKA_SVIP_NAME], &set, &taken);
    size_t first = set.n ? find_taken_vip(q, &set) : 0;
    if (first < set.n)
        taken = set.names[first];
    if (taken.len) {
        explain_foreign_vip(q, taken);
        call_refuse(&q->request, ERR_PERMISSION_DENIED);
    } else if (!complete) {
        eureka_refuse(q, ERR_BAD_REQUEST,
                      "vipAddress and secureVipAddress list at most 32 addresses each");
    }
    return complete && !taken.len;
}

/* Returns the host of the instance's `previous` registration, if the instance is moving from
 * another host. Otherwise returns an empty span.
 *
 * The result is also empty if the caller may not read the keys of `previous`. A move adds compares
 * on those keys, and compares need read permission. */
static struct span previous_host(struct eureka_query *q, const struct catalog_instance *previous)
{
    static const char *const compared[] = { CATALOG_SERVICES, CATALOG_MAINTENANCES };
    struct arena *turn = &q->owner->node->turn;
    if (!previous || span_equal(previous->agent->text, q->agent))
        return SPAN_NONE;
    for (size_t k = 0; k < 2; k++) {
        struct span key = catalog_build_instance_store_key(
            compared[k], q->call.ns, previous->service->key, previous->agent->text, q->id, turn);
        if (!call_may_access_list_item(&q->request, call_acl_resource_for_key(CALL_READ, key)))
            return SPAN_NONE;
    }
    return arena_copy(&q->owner->arena, previous->agent->text);
}

/* Builds the catalog write for a Eureka registration. If an operator has overridden the status of
 * this instance ID (for example with OUT_OF_SERVICE), the override is kept, even if the instance
 * now registers from another host. Otherwise the override in the request applies. Any override
 * other than UP is stored as maintenance mode. */
static enum err build_registration(struct call *call, const struct catalog_instance *stored,
                                   struct catalog_write *write)
{
    struct eureka_query *q = eureka_of(call);
    struct eureka_info info = q->call.info, before;
    const struct catalog_instance *previous = find_instance(q);
    struct span reason = SPAN_NONE;
    find_copies(q, q->id, q->agent);
    write->moved_from = previous_host(q, previous);
    if (previous) {
        eureka_info_from_instance(previous, &call->arena, &before);
        if (catalog_instance_is_in_maintenance(previous, &call->arena, &reason) ||
            before.overridden != EUREKA_UNKNOWN)
            info.overridden = before.overridden;
    }
    if (!reason.len && info.overridden != EUREKA_UP && info.overridden != EUREKA_UNKNOWN)
        reason = span_text(eureka_status_text(info.overridden));
    /* Do not set maintenance mode if the instance is already in it. A registration keeps the mode
     * anyway, and setting it again could undo a concurrent request to end the maintenance. */
    bool stays = stored && stored->own == CATALOG_MAINTENANCE;
    write->text = stays ? SPAN_NONE : arena_copy(&call->arena, reason);
    return build_unique_record(q, &info, write->agent);
}

static void begin_register(struct eureka_query *q)
{
    const struct eureka_info *info = &q->call.info;
    q->call.id = eureka_instance_id(info);
    if (!authorize_vips(q, info))
        return;
    enum err e = build_record(q, info);
    if (e == ERR_OK)
        rewrite(q, q->agent, true, build_registration);
    else
        finish(q->owner, e);
}

/* ---- changing an existing instance ---- */

/* Answers a heartbeat with "not found", which makes the client register again. Before that, the
 * request waits for a read index and runs once more. The client may just have registered through
 * another member, and this member may not have applied that yet. */
static void refuse_renewal(struct eureka_query *q, const char *why)
{
    if (call_pass_or_await_read_barrier(&q->request, CALL_AVAILABLE))
        eureka_refuse(q, ERR_INSTANCE_NOT_FOUND, why);
}

static void renew(struct eureka_query *q, const struct catalog_instance *i)
{
    struct catalog_write request = make_write(q, i);
    request.op = CATALOG_CHECK_UPDATE;
    request.status = CATALOG_PASSING;
    enum eureka_status status;
    if (eureka_get_effective_status(i, &q->owner->arena, &status) && status == EUREKA_UNKNOWN)
        refuse_renewal(q, "its status is UNKNOWN: register it again");
    else if (!eureka_registration_is_up_to_date(&q->record, q->call.dirty_ms, &q->owner->arena,
                                                &request.check_id))
        refuse_renewal(q, "the client has newer instance data: register it again");
    else if (request.check_id.len)
        registry_submit_catalog_write(&q->writer, &request, finish);
    else if (call_pass_or_await_read_barrier(&q->request, CALL_AVAILABLE))
        finish(q->owner, ERR_OK); /* the instance has no TTL check */
}

/* Updates the registration of instance `i`. The callback `revise` builds the new record from the
 * stored one. If `anew` is set, the new record replaces the old one entirely. */
static void modify(struct eureka_query *q, const struct catalog_instance *i, bool anew,
                   registry_revise *revise)
{
    struct catalog_write about = make_write(q, i);
    q->id = about.id;
    enum err e = revise(q->owner, i, &about);
    if (e == ERR_OK)
        rewrite(q, about.agent, anew, revise);
    else
        finish(q->owner, e);
}

static enum eureka_status wanted_override(const struct eureka_query *q)
{
    return q->call.op == EUREKA_OVERRIDE ? EUREKA_UP : EUREKA_UNKNOWN;
}

static enum err set_override(struct call *call, const struct catalog_instance *stored,
                             struct catalog_write *write)
{
    struct eureka_info info;
    if (!stored)
        return ERR_INSTANCE_NOT_FOUND;
    eureka_info_from_instance(stored, &call->arena, &info);
    info.status = eureka_status_reported_by_instance(stored, &call->arena);
    info.overridden = wanted_override(eureka_of(call));
    info.forced_up = info.overridden == EUREKA_UP;
    enum err e = build_unique_record(eureka_of(call), &info, write->agent);
    /* Keep the stored status of the TTL check that represents the Eureka lease. Otherwise setting a
     * status override could make an expired instance healthy again. */
    struct catalog_check *lease = &eureka_of(call)->record.checks[0];
    struct catalog_record old;
    catalog_read_instance_record(stored, &call->arena, &old);
    for (size_t k = 0; k < old.n_checks; k++)
        if (span_equal(old.checks[k].id, lease->id))
            lease->status = old.checks[k].status;
    return e;
}

static bool changes_override_up(struct eureka_query *q, const struct catalog_instance *i)
{
    if (wanted_override(q) == EUREKA_UP)
        return eureka_status_reported_by_instance(i, &q->owner->arena) != EUREKA_UP;
    return eureka_stored_status_override_is_up(i, &q->owner->arena);
}

/* Updates Eureka's status override "UP", which lets an operator force an instance to count as up.
 * If the request asks for "UP", the override is stored, unless the instance itself already reports
 * "UP". For any other request, a stored "UP" override is removed. */
static void override_up(struct call *call, enum err e)
{
    struct eureka_query *q = eureka_of(call);
    if (e == ERR_OK && !registry_get_catalog_if_ready(call->node))
        e = ERR_UNHEALTHY;
    const struct catalog_instance *i = e == ERR_OK ? find_instance(q) : NULL;
    if (i && changes_override_up(q, i))
        modify(q, i, true, set_override);
    else
        finish(call, e);
}

static void override(struct eureka_query *q, const struct catalog_instance *i)
{
    struct catalog_write request = make_write(q, i);
    request.op = CATALOG_MAINTAIN;
    request.on = q->call.op == EUREKA_OVERRIDE && q->call.status != EUREKA_UP;
    if (request.on)
        request.text = span_text(eureka_status_text(q->call.status));
    /* This write changes the maintenance mode. If the request also sets or clears a status override
     * to UP, that takes a second write, which needs a quorum. In that case require a quorum for
     * this write too, so that the request is not left half done. */
    request.strict = !request.on && changes_override_up(q, i);
    registry_submit_catalog_write(&q->writer, &request, request.on ? finish : override_up);
}

static enum err merge_metadata(struct call *call, const struct catalog_instance *stored,
                               struct catalog_write *write)
{
    struct eureka_query *q = eureka_of(call);
    (void)write;
    if (!stored)
        return ERR_INSTANCE_NOT_FOUND;
    q->why = eureka_merge_metadata(stored, &q->call, &call->arena, &q->record);
    return q->why ? ERR_BAD_REQUEST : ERR_OK;
}

/* Applies the request to `i`, the instance's copy on one host. If the request is a registration,
 * `i` is an old copy on another host, and is removed because it would confuse clients. Such a copy
 * is left behind when a container restarts with a new address, for example. */
static void change(struct eureka_query *q, const struct catalog_instance *i)
{
    if (q->call.op == EUREKA_CANCEL || q->call.op == EUREKA_REGISTER) {
        struct catalog_write request = make_write(q, i);
        request.op = CATALOG_DEREGISTER;
        request.moved_to = q->call.op == EUREKA_REGISTER ? q->agent : SPAN_NONE;
        registry_submit_catalog_write(&q->writer, &request, finish);
    } else if (q->call.op == EUREKA_METADATA) {
        modify(q, i, false, merge_metadata);
    } else {
        override(q, i);
    }
}

/* True if the caller is not allowed to remove the instance's old registration on another host,
 * q->copy. The old registration then stays. This is not an error, because the new registration has
 * already succeeded. */
static bool must_keep_copy(struct eureka_query *q)
{
    if (q->call.op != EUREKA_REGISTER)
        return false;
    struct call_resource copy = registry_instance_acl_resource(q->call.ns, q->call.app, q->copy,
                                                               q->id, &q->owner->node->turn);
    return !call_may_access_list_item(&q->request, copy);
}

static void change_next_copy(struct eureka_query *q)
{
    if (!registry_get_catalog_if_ready(q->owner->node)) {
        finish(q->owner, ERR_UNHEALTHY);
        return;
    }
    q->copy = q->copies[--q->n_copies];
    const struct catalog_instance *i = find_instance(q);
    if (i && span_equal(i->agent->text, q->copy) && !must_keep_copy(q))
        change(q, i);
    else
        finish(q->owner, ERR_OK);
}

/* Applies the request to the remaining copies of an instance that is registered from several hosts.
 *
 * This function is called again when each copy's write completes. A write that changes nothing
 * completes at once, so that call is nested. To keep the stack from growing, a nested call only
 * sets next_copy_due, and the outer call's loop handles the next copy. */
static void change_copies(struct eureka_query *q)
{
    q->next_copy_due = true;
    if (q->changing_copies)
        return;
    q->changing_copies = true;
    while (q->next_copy_due) {
        q->next_copy_due = false;
        change_next_copy(q);
    }
    q->changing_copies = false;
}

void eureka_handle_write(struct eureka_query *q)
{
    if (q->call.op == EUREKA_REGISTER) {
        begin_register(q);
        return;
    }
    const struct catalog_instance *i = find_instance(q);
    if (!i) {
        eureka_respond_not_found(q);
    } else if (q->call.op == EUREKA_RENEW) {
        renew(q, i);
    } else if (q->call.op == EUREKA_CANCEL || q->call.op == EUREKA_METADATA) {
        find_copies(q, catalog_instance_id(i), i->agent->text);
        change(q, i);
    } else {
        q->id = arena_copy(&q->owner->arena, catalog_instance_id(i));
        q->first_host = arena_copy(&q->owner->arena, i->agent->text);
        override(q, i);
    }
}
