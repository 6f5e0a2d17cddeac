/* The REST API of the service registry: performs the lookups and writes that api/rest parses and
 * encodes. */
#include "api/rest/rest.h"
#include "api/rest/service/service.h"
#include "base/check.h"
#include "node/call/encode.h"
#include "node/registry/partition.h"
#include "node/registry/served.h"

/* The state of one REST request for services. Allocated in the call's arena. */
struct services_request {
    struct call_request request;
    struct call_resource resource;
    struct registry_writer writer;
};

/* ---- reading ---- */

static bool may_read(void *request, struct span ns, struct span service)
{
    return registry_authorize_read(request, ns, service);
}

static size_t host_bytes(const struct catalog_list *list)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < list->n; i++) {
        const struct catalog_instance *host = list->items[i]->agent->itself;
        if (!host)
            continue;
        bytes += host->record->value_size;
        bytes += host->health ? host->health->value_size : 0;
        bytes += host->maintenance ? host->maintenance->value_size : 0;
    }
    return bytes;
}

/* Reserves memory for an "explain" response before it is built. That response repeats a host's
 * checks for each of its instances, so it can be far larger than the stored data. A paginated
 * response has only some of the instances, so its memory is counted later, when it is sent. */
static enum err charge_explanation(struct call *call, const struct catalog *c)
{
    const struct service_request *a = call->rest->service;
    const struct catalog_service *s = a->verb == SERVICE_EXPLAIN && !call->rest->page
                                          ? catalog_find_service(c, a->ns, a->name)
                                          : NULL;
    return s ? call_reserve_response_memory(call,
                                            host_bytes(&s->instances) + host_bytes(&s->hidden))
             : ERR_OK;
}

static bool awaits_other_regions(const struct node *n, const struct service_request *s)
{
    if (s->region.len && span_equal(s->region, registry_datacenter(n)) &&
        registry_remote_catalogs(n))
        return false;
    if (s->region.len)
        return registry_is_loading_remote_catalogs(n);
    return s->verb == SERVICE_INSTANCES && !s->any &&
           registry_lookup_awaits_remote(n, s->ns, s->name, s->tags, s->n_tags);
}

/* If the lookup needs other regions' catalogs that are still loading, runs one step of loading
 * them. Returns false if the lookup still lacks a catalog afterwards. */
static bool load_needed_regions(struct node *n, const struct service_request *s)
{
    return !awaits_other_regions(n, s) || registry_load_remote_catalogs_step(n) ||
           !awaits_other_regions(n, s);
}

static void on_encoded(struct call *call, void *context, const struct encoded *result)
{
    struct http_answer *a = context;
    a->body = result->body;
    if (result->err == ERR_OK)
        call_answer_http(call, a);
    else
        call_refuse_http(call, result->err, result->detail);
}

static bool is_too_stale(void *context, struct span region)
{
    const struct call *call = ((const struct call_request *)context)->call;
    return registry_remote_staleness_ms(call->node, region) > call->staleness_ms;
}

static void respond_from_catalog(struct call_request *request)
{
    struct call *call = request->call;
    struct service_view view = { .catalog = registry_get_catalog_if_ready(call->node),
                                 .may_read = may_read,
                                 .context = request,
                                 .write_certificates = served_write_of_instance,
                                 .is_too_stale = call->bounded ? is_too_stale : NULL,
                                 .bytes_max = call_rest_body_bytes_max(call) };
    struct http_answer *a = ARENA_NEW(&call->arena, struct http_answer);
    if (!view.catalog || !load_needed_regions(call->node, call->rest->service)) {
        call_refuse_http(call, ERR_UNHEALTHY, "the service registry is still loading");
        return;
    }
    struct span region = call->rest->service->region;
    if (region.len && (call->bounded || !span_is(region, "*")) &&
        registry_lacks_catalog_of_region(call->node, region)) {
        call_refuse_http(call, call->bounded ? ERR_REGION_STALE : ERR_UNHEALTHY,
                         "the instances of a region that has just joined have not arrived; "
                         "try again");
        return;
    }
    view.own_region = call->node->machine.regions ? registry_datacenter(call->node) : SPAN_NONE;
    view.regions = registry_remote_catalogs(call->node);
    enum err e = charge_explanation(call, view.catalog);
    if (e != ERR_OK) {
        call_refuse_http(call, e, NULL);
        return;
    }
    rest_respond_services(call->rest, &view, &call->arena, a);
    call->reports_age = request->consistency != CALL_STRICT;
    if (a->encoder)
        call_run_response_encoder(call, a->encoder, on_encoded, a);
    else
        call_answer_http(call, a);
}

/* ---- writing ---- */

static void refuse_write(struct call *call, enum err e)
{
    const char *detail = call->rest->service->writer->why;
    if (e == ERR_INSTANCE_NOT_FOUND || e == ERR_CHECK_NOT_FOUND)
        detail = call->rest->service->verb == SERVICE_HEARTBEAT
                     ? "no instance with this ID expects heartbeats: register it again"
                     : "no instance is registered with this ID";
    /* The caller has permission for the service that it is registering. A denial therefore probably
     * means that another service already uses the instance ID or a check ID. */
    if (e == ERR_PERMISSION_DENIED && call->rest->service->verb == SERVICE_REGISTER)
        detail = "permission denied: if another service on this host uses this instance ID or "
                 "check ID, choose another ID";
    call_refuse_http(call, e, detail);
}

static void on_written(struct call *call, enum err e)
{
    struct http_answer a = { .status = 204 };
    registry_mark_provisional(call->rest->service->writer, &a);
    if (e != ERR_OK)
        refuse_write(call, e);
    else
        call_answer_http(call, &a);
}

static void on_registered(struct call *call, enum err e)
{
    const struct service_request *s = call->rest->service;
    struct http_answer a;
    /* ERR_INSTANCE_NOT_FOUND counts as success. It means that the instance was registered, but
     * another service took over its ID before the follow-up write to its TTL check. */
    if (e != ERR_OK && e != ERR_INSTANCE_NOT_FOUND &&
        (e != ERR_CHECK_NOT_FOUND || s->check.ttl_ms)) {
        refuse_write(call, e);
        return;
    }
    rest_respond_service_registered(s, &call->arena, &a);
    registry_mark_provisional(s->writer, &a);
    call_answer_http(call, &a);
}

/* Makes the second write of a registration. It sets the TTL check to passing, or removes that check
 * if the registration has no TTL. The first write, which stores the instance, does neither: it
 * keeps the results of existing checks, and keeps the checks that the registration omits. */
static void reset_ttl_check(struct call *call, enum err e)
{
    const struct service_request *s = call->rest->service;
    struct catalog_write request = { .op = s->check.ttl_ms ? CATALOG_CHECK_UPDATE
                                                           : CATALOG_CHECK_REMOVE,
                                     .ns = s->ns,
                                     .agent = s->agent,
                                     .service = s->name,
                                     .check_id = s->check.id,
                                     .status = CATALOG_PASSING };
    if (e != ERR_OK)
        refuse_write(call, e);
    else
        registry_submit_catalog_write(s->writer, &request, on_registered);
}

static const struct catalog_instance *find_instance_with_ttl(struct call *call)
{
    const struct service_request *s = call->rest->service;
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    const struct catalog_agent *agent = c ? catalog_find_agent(c, s->ns, s->agent) : NULL;
    const struct catalog_instance *i = agent ? catalog_find_instance(agent, s->id) : NULL;
    return i && i->ttls ? i : NULL;
}

/* Returns the ID of an instance's TTL check. The default is "service:" plus the instance's ID, but
 * Consul clients can choose another. `i` may be NULL. */
static struct span heartbeat_of(struct call *call, const struct catalog_instance *i)
{
    const struct service_request *s = call->rest->service;
    struct catalog_record r;
    struct buf b;
    if (i && !i->plain) {
        catalog_read_instance_record(i, &call->arena, &r);
        return arena_copy(&call->arena, r.checks[__builtin_ctz(i->ttls)].id);
    }
    buf_open(&b, &call->node->alloc);
    buf_text(&b, "service:");
    buf_span(&b, s->id);
    return arena_take(&call->arena, &b);
}

static void write_begin(struct call_request *request)
{
    struct call *call = request->call;
    static const enum catalog_op ops[] = { [SERVICE_REGISTER] = CATALOG_REGISTER,
                                           [SERVICE_HEARTBEAT] = CATALOG_CHECK_UPDATE,
                                           [SERVICE_DEREGISTER] = CATALOG_DEREGISTER,
                                           [SERVICE_MAINTAIN] = CATALOG_MAINTAIN };
    const struct service_request *s = call->rest->service;
    struct catalog_write write_request = { .op = ops[s->verb],
                                           .ns = s->ns,
                                           .agent = s->agent,
                                           .id = s->id,
                                           .service =
                                               s->verb == SERVICE_REGISTER ? SPAN_NONE : s->name,
                                           .record = &s->record,
                                           .replace = s->verb == SERVICE_REGISTER,
                                           .on = s->on && s->verb != SERVICE_REGISTER,
                                           .status = s->status,
                                           .text = s->text };
    const char *why = s->verb == SERVICE_REGISTER
                          ? rest_new_instance_error(s, registry_get_catalog_if_ready(call->node))
                          : NULL;
    if (why) {
        call_refuse_http(call, ERR_BAD_REQUEST, why);
        return;
    }
    if (s->verb == SERVICE_HEARTBEAT) {
        const struct catalog_instance *i = find_instance_with_ttl(call);
        /* If the instance is unknown, wait for a read index and look again. It may just have been
         * registered through another member. */
        if (!i && !call_pass_or_await_read_barrier(request, CALL_AVAILABLE))
            return;
        write_request.check_id = heartbeat_of(call, i);
    }
    registry_record_who_registered_checks(call, s->record.checks, s->record.n_checks);
    if (s->verb == SERVICE_REGISTER)
        registry_submit_catalog_write(s->writer, &write_request, reset_ttl_check);
    else
        registry_submit_catalog_write(s->writer, &write_request, on_written);
}

/* ---- calls ---- */

static void refused(struct call_request *request, enum err e)
{
    call_refuse_http(request->call, e, NULL);
}

static const struct call_ops read_ops = { .run = respond_from_catalog, .refused = refused };
static const struct call_ops write_ops = { .run = write_begin, .refused = refused };

/* Completes a registration with the caller's address. Returns why it is invalid, or NULL. */
static const char *complete_registration(struct call *call, struct service_request *s)
{
    const char *why = rest_fill_in_and_validate_registration(
        s, registry_get_caller_host_ip(call, &call->http), &call->arena);
    return why ? why : registry_validate_health_checks(call->node, &s->record);
}

/* Handles a REST request for services. A write is authorized before its instance is looked up, so a
 * refusal does not reveal whether the instance exists. Rate limits for writes, and a heartbeat's
 * wait for a read index, are left to registry_submit_catalog_write. */
void services_handle_rest(struct call *call)
{
    struct service_request *s = call->rest->service;
    struct services_request *x = ARENA_NEW(&call->arena, struct services_request);
    if (!s->names_ns)
        s->ns = arena_copy(&call->arena, registry_lookup_namespace(
                                             call, s->verb > SERVICE_NAMES ? s->name : SPAN_NONE));
    const char *why = s->verb == SERVICE_REGISTER ? complete_registration(call, s) : NULL;
    if (why) {
        call_refuse_http(call, ERR_BAD_REQUEST, why);
        return;
    }
    /* Refuse registrations until the catalog is ready. The instance's key contains the caller's
     * host address, which may be unknown until then. */
    if (s->verb == SERVICE_REGISTER && !registry_get_catalog_if_ready(call->node)) {
        call_refuse_http(call, ERR_UNHEALTHY, NULL);
        return;
    }
    x->request = (struct call_request){ .resources = &x->resource,
                                        .n_resources = 1,
                                        .runs_if_corrupt = true };
    if (s->verb < SERVICE_NAMES) {
        x->resource = registry_instance_acl_resource(s->ns, s->name, s->agent, s->id, &call->arena);
        x->writer.call = call;
        s->writer = &x->writer;
        x->request.ops = &write_ops;
        x->request.writes = true;
        x->request.consistency = s->verb == SERVICE_HEARTBEAT
                                     ? CALL_LOCAL
                                     : registry_consistency_level_for_writes(call->node);
    } else {
        x->resource = registry_acl_resource_for_lookup(s->ns, s->name, &call->arena);
        x->request.ops = &read_ops;
        x->request.consistency = s->linearizable ? CALL_STRICT : CALL_AVAILABLE;
    }
    call_submit(call, &x->request);
}

/* ---- instance counts, gathered in steps and therefore slightly stale ---- */

/* The most service instances that are counted per second. Counting this many takes about 2 ms. */
enum { SERVICES_COUNT_STEP = 50000 };

static void count_one(void *context, const struct catalog_instance *i)
{
    struct service_counts *c = context;
    /* Skips entries that describe a cluster member or a host rather than a service instance. */
    if (!i->record || !i->service)
        return;
    if (i->hidden)
        c->hidden++;
    else
        c->by_status[catalog_instance_status(i)]++;
    c->held[i->held]++;
    if (span_is(i->service->key, CATALOG_SYNC_SERVICE))
        c->syncs_down += i->hidden || catalog_instance_status(i) != CATALOG_PASSING;
}

static void count(struct node *n)
{
    struct registry *d = n->state.registry;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    if (!c ||
        catalog_visit_instances(c, &d->counted_to, SERVICES_COUNT_STEP, count_one, &d->counting))
        return;
    d->counted = d->counting;
    d->counting = (struct service_counts){ .hidden = 0 };
    buf_reset(&d->counted_to);
}

static void measure(struct node *n, struct gauges *g)
{
    const struct service_counts *c = &n->state.registry->counted;
    for (int i = 0; i < CATALOG_STATUSES; i++)
        g->instances += c->by_status[i];
    g->instances_warning = c->by_status[CATALOG_WARNING];
    g->instances_critical = c->by_status[CATALOG_CRITICAL];
    g->instances_maintenance = c->by_status[CATALOG_MAINTENANCE];
    g->instances_hidden = c->hidden;
    g->instances_unconfirmed = c->held[CATALOG_UNCONFIRMED];
    g->instances_damped = c->held[CATALOG_DAMPED];
    g->syncs_down = c->syncs_down;
}

static void close(struct node *n)
{
    service_feeds_close(n);
    buf_close(&n->state.registry->counted_to);
}

static bool open(struct node *n)
{
    buf_open(&n->state.registry->counted_to, &n->alloc);
    service_feeds_open(n);
    return true;
}

static void changed(struct node *n, const struct machine_done *d)
{
    (void)d;
    service_feeds_mark_dirty(n, registry_get_catalog_if_ready(n));
}

const struct subsystem services_subsystem = { .name = "services",
                                              .open = open,
                                              .close = close,
                                              .changed = changed,
                                              .ours_alone = true,
                                              .catalog = service_feeds_mark_dirty,
                                              .installed = service_feeds_mark_all_dirty,
                                              .iteration = service_feeds_send_updates_step,
                                              .tick = count,
                                              .measure = measure };
