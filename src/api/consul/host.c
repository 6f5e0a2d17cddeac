/* Writes the responses of `confman agent` about its own services and checks, in the same format as
 * a member's responses from the catalog. */
#include "api/consul/definition.h"
#include "api/consul/element.h"
#include "base/check.h"

struct host_view {
    struct consul_view view;
    const struct consul_host *host;
    struct catalog_agent node;
};

static const struct host_view *view_of(const struct consul_response_writer *t)
{
    return t->view->context;
}

/* Converts one of the agent's services to the struct that the JSON writers take. If `service` is
 * NULL, the result describes the node itself. */
static struct consul_parsed_instance describe(const struct consul_response_writer *t,
                                              const struct consul_host_item *service)
{
    const struct host_view *v = view_of(t);
    struct consul_parsed_instance s = { .agent = &v->node };
    if (!service)
        return s;
    s.id = service->is->id;
    s.record = service->is->service;
    s.record.address = s.record.address.len ? s.record.address : v->host->address;
    return s;
}

/* True if the item is a service that matches the request and that the caller may see. */
static bool is_requested(const struct consul_response_writer *t, const struct consul_host_item *i)
{
    const struct consul_call *c = t->call;
    if (i->is->kind != CONSUL_IS_SERVICE || !i->visible)
        return false;
    if (c->op == CONSUL_AGENT_HEALTH_NAME)
        return span_equal(catalog_escape_name(i->is->service.name, t->arena),
                          catalog_escape_name(c->name, t->arena));
    return c->op == CONSUL_AGENT_SERVICES || span_equal(i->is->id, c->name);
}

static bool is_check_of(const struct consul_host_item *i, struct span service_id)
{
    return i->is->kind != CONSUL_IS_SERVICE && span_equal(i->is->service_id, service_id);
}

static void write_checks(struct consul_response_writer *t, const struct consul_host_item *service)
{
    const struct consul_host *h = view_of(t)->host;
    struct consul_parsed_instance s = describe(t, service);
    for (const struct consul_host_item *i = h->items; i < h->items + h->n; i++) {
        const struct catalog_check *c = &i->is->check;
        if (!i->visible || !is_check_of(i, s.id))
            continue;
        if (i->is->kind == CONSUL_IS_MAINTENANCE)
            consul_write_maintenance_check_json(t, &s, c->notes, 0);
        else
            consul_write_check_json(t, &s,
                                    &(struct check_fields){ .id = i->is->id,
                                                            .name = c->name,
                                                            .notes = c->notes,
                                                            .output = i->output,
                                                            .type = c->type,
                                                            .status = i->status });
    }
}

static void answer_checks(struct consul_response_writer *t)
{
    const struct consul_host *h = view_of(t)->host;
    t->named = t->filters = true;
    jsonw_object(&t->w);
    write_checks(t, NULL);
    for (size_t i = 0; i < h->n && consul_response_is_within_limits(t); i++)
        if (h->items[i].is->kind == CONSUL_IS_SERVICE)
            write_checks(t, &h->items[i]);
    jsonw_object_end(&t->w);
}

static void answer_services(struct consul_response_writer *t)
{
    const struct consul_host *h = view_of(t)->host;
    jsonw_object(&t->w);
    for (size_t i = 0; i < h->n && consul_response_is_within_limits(t); i++) {
        if (!is_requested(t, &h->items[i]))
            continue;
        struct consul_parsed_instance s = describe(t, &h->items[i]);
        struct list_item_start mark = consul_begin_list_item(t);
        jsonw_key(&t->w, s.id);
        consul_write_service_instance_json(t, &s, true);
        (void)consul_apply_filter_to_last_json_item(t, mark, true);
    }
    jsonw_object_end(&t->w);
}

static void answer_service(struct consul_response_writer *t)
{
    const struct consul_host *h = view_of(t)->host;
    size_t i = 0;
    while (i < h->n && !is_requested(t, &h->items[i]))
        i++;
    struct consul_parsed_instance s = describe(t, i < h->n ? &h->items[i] : NULL);
    consul_write_agent_lookup(t, i < h->n ? &s : NULL);
}

/* Writes a service's entry in an agent/health response. Returns its aggregated status, the worst
 * among the service's checks and the node's checks. */
static enum catalog_status write_health(struct consul_response_writer *t,
                                        const struct consul_host_item *service)
{
    const struct consul_host *h = view_of(t)->host;
    struct consul_parsed_instance s = describe(t, service);
    enum catalog_status worst = service->status;
    for (const struct consul_host_item *i = h->items; i < h->items + h->n; i++)
        if (i->status > worst && (is_check_of(i, s.id) || is_check_of(i, SPAN_NONE)))
            worst = i->status;
    jsonw_object(&t->w);
    jsonw_put_string(&t->w, "AggregatedStatus", catalog_status_text(worst));
    jsonw_name(&t->w, "Service");
    consul_write_service_instance_json(t, &s, true);
    jsonw_put_array(&t->w, "Checks");
    write_checks(t, NULL);
    write_checks(t, service);
    jsonw_array_end(&t->w);
    jsonw_object_end(&t->w);
    return worst;
}

static void answer_health(struct consul_response_writer *t)
{
    const struct consul_host *h = view_of(t)->host;
    bool list = t->call->op == CONSUL_AGENT_HEALTH_NAME, found = false;
    enum catalog_status worst = CATALOG_PASSING;
    t->untyped = true;
    if (list)
        jsonw_array(&t->w);
    for (size_t i = 0; i < h->n; i++) {
        if (!is_requested(t, &h->items[i]))
            continue;
        enum catalog_status status = write_health(t, &h->items[i]);
        worst = status > worst ? status : worst;
        found = true;
    }
    if (list)
        jsonw_array_end(&t->w);
    if (found)
        consul_set_http_status_from_health(t, worst);
    else
        consul_respond_health_service_not_found(t);
}

static void (*const answers[CONSUL_OPS])(struct consul_response_writer *t) = {
    [CONSUL_AGENT_CHECKS] = answer_checks,      [CONSUL_AGENT_SERVICES] = answer_services,
    [CONSUL_AGENT_SERVICE] = answer_service,    [CONSUL_AGENT_HEALTH_ID] = answer_health,
    [CONSUL_AGENT_HEALTH_NAME] = answer_health,
};

/* True if `confman agent` answers this read from its own state. That excludes agent/service with
 * ?hash, which is a blocking query and is forwarded to a member. */
bool consul_is_agent_local_read(const struct consul_call *c)
{
    return answers[c->op] && span_is(c->name_space, CATALOG_NS) &&
           !(c->op == CONSUL_AGENT_SERVICE && c->hash.len);
}

void consul_build_agent_listing(const struct consul_call *c, const struct consul_host *host,
                                struct buf *body, struct arena *arena, struct http_answer *out)
{
    struct host_view v = { .view = { .datacenter = host->datacenter, .context = &v },
                           .host = host,
                           .node = { .text = host->node, .named = true } };
    struct consul_response_writer t = { .call = c, .view = &v.view, .arena = arena, .out = out };
    CHECK(consul_is_agent_local_read(c));
    consul_run_response_writer(&t, answers[c->op], body);
}
