/* Answers reads of this host's services and checks from the agent's own entries, which are newer
 * than the catalog.
 *
 * Only a member can evaluate permissions, so the same request is also sent to a member. The
 * member's response says which of the agent's entries the caller may see, even for entries that are
 * not in the catalog yet. The response also supplies the state that an operator can set in the
 * cluster: maintenance mode and overridden tags.
 *
 * A blocking query of agent/service/ID with ?hash is only forwarded, so it returns the cluster's
 * copy of the service. */
#include "agent/host/host_int.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"

struct local_read {
    struct agent *agent;
    struct arena *arena;
    VEC(struct consul_host_item) items;
    bool node_visible;
    /* True if a cluster member's response has newer information on maintenance mode than the
     * agent's own copy. The maintenance state is then taken from that response. */
    bool current;
};

bool agent_all_registrations_use_token(const struct agent *a, struct span token)
{
    for (size_t i = 0; i < a->entries.n; i++)
        if (!a->entries.items[i]->gone && !agent_registration_has_token(a->entries.items[i], token))
            return false;
    return true;
}

/* ---- permissions ---- */

#define NODE_ITEM "/,"

static struct span item_of(const struct agent_registration *service, struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    percent_encode(service->is.service.name, "", &b);
    buf_text(&b, "/");
    percent_encode(service->is.id, "", &b);
    buf_text(&b, ",");
    return arena_take(arena, &b);
}

/* The agent asks a member which services the caller may read by listing them in the header
 * CONSUL_READABLE_HEADER. Not all services may fit. This returns a service's rank, and lower ranks
 * are listed first. Rank 0 is the service that the request names. Next come services that may be
 * missing from the catalog. */
static int rank_of(const struct agent_registration *e, const struct consul_call *c)
{
    if (span_equal(c->name, e->is.id) || span_equal(c->name, e->is.service.name))
        return 0;
    return e->unsent || e->complained ? 1 : e->seen ? 3 : 2;
}

struct span agent_read_permission_header(const struct agent *a, const struct consul_call *c,
                                         struct span token, struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, CONSUL_READABLE_HEADER ": " NODE_ITEM);
    for (int rank = 0; rank <= 3; rank++) {
        for (size_t i = 0; i < a->entries.n; i++) {
            const struct agent_registration *e = a->entries.items[i];
            if (e->gone || e->is.kind != CONSUL_IS_SERVICE ||
                agent_registration_has_token(e, token) || rank_of(e, c) != rank)
                continue;
            struct span item = item_of(e, arena);
            if (b.len + item.len <= CONSUL_READABLE_BYTES_MAX)
                buf_span(&b, item);
        }
    }
    buf_text(&b, "\r\n");
    return arena_take(arena, &b);
}

static bool is_readable(struct span list, struct span item)
{
    for (size_t i = 0; i < list.len; i++)
        if ((!i || list.data[i - 1] == ',') && span_starts(span_from(list, i), item))
            return true;
    return span_is(list, "*");
}

/* ---- the agent's entries ---- */

static void add_entries(struct local_read *l, struct span token, struct span readable)
{
    l->node_visible = is_readable(readable, SPAN(NODE_ITEM));
    for (size_t i = 0; i < l->agent->entries.n; i++) {
        const struct agent_registration *e = l->agent->entries.items[i];
        struct consul_host_item item = { &e->is, e->status, buf_all(&e->output),
                                         agent_registration_has_token(e, token) };
        if (e->is.kind == CONSUL_IS_SERVICE && !item.visible)
            item.visible = is_readable(readable, item_of(e, l->arena));
        if (e->is.kind != CONSUL_IS_CHECK)
            item.status = e->is.kind == CONSUL_IS_SERVICE ? CATALOG_PASSING : CATALOG_MAINTENANCE;
        bool pending = e->unsent || e->is.provisional;
        if (!e->gone && !(l->current && e->is.kind == CONSUL_IS_MAINTENANCE && !pending))
            VEC_PUSH(&l->items, &cli_heap, item);
    }
}

/* Returns the item with this kind and ID, or NULL. The pointer is valid until the next item is
 * added. */
static struct consul_host_item *find(struct local_read *l, enum consul_definition_kind kind,
                                     struct span id)
{
    for (size_t i = 0; i < l->items.n; i++)
        if (l->items.items[i].is->kind == kind && span_equal(l->items.items[i].is->id, id))
            return &l->items.items[i];
    return NULL;
}

/* ---- merging in the member's response ---- */

/* Handles `listed`, the JSON of one service in a member's response. Marks the agent's own copy of
 * that service as visible to the caller. That is safe because the member lists only what the caller
 * may read. With EnableTagOverride, the copy also gets the tags from `listed`. Returns the copy, or
 * NULL if the agent has no such service. */
static struct consul_host_item *take_service(struct local_read *l, const struct jdoc *listed,
                                             const char *id_field, const char *tags_field)
{
    struct consul_host_item *item = find(l, CONSUL_IS_SERVICE, jdoc_get_text(listed, id_field));
    const struct jdoc *tags = jdoc_get_typed(listed, tags_field, JDOC_ARRAY);
    if (!item)
        return NULL;
    item->visible = true;
    if (!tags || !item->is->service.tag_override)
        return item;
    struct consul_definition *copy = ARENA_NEW(l->arena, struct consul_definition);
    struct span *texts = ARENA_ARRAY(l->arena, struct span, tags->n + 1);
    for (uint32_t i = 0; i < tags->n; i++)
        texts[i] = tags->items[i].text;
    *copy = *item->is;
    copy->service.tags = texts;
    copy->service.n_tags = tags->n;
    item->is = copy;
    return item;
}

static void take_check(struct local_read *l, const struct jdoc *listed)
{
    struct span service_id = jdoc_get_text(listed, "ServiceID");
    struct span id = jdoc_get_text(listed, "CheckID");
    l->node_visible = l->node_visible || !service_id.len;
    (void)take_service(l, listed, "ServiceID", "ServiceTags");
    if (!(span_is(id, "_node_maintenance") || span_starts(id, SPAN("_service_maintenance:"))) ||
        !l->current || find(l, CONSUL_IS_MAINTENANCE, id))
        return;
    struct consul_definition *mark = ARENA_NEW(l->arena, struct consul_definition);
    consul_build_maintenance_definition(service_id, jdoc_get_text(listed, "Notes"), SPAN_NONE,
                                        l->arena, mark);
    VEC_PUSH(&l->items, &cli_heap,
             ((struct consul_host_item){ .is = mark, .status = CATALOG_MAINTENANCE }));
}

static void take_health(struct local_read *l, const struct jdoc *listed)
{
    const struct jdoc *checks = jdoc_get_typed(listed, "Checks", JDOC_ARRAY);
    struct consul_host_item *service = take_service(l, jdoc_get(listed, "Service"), "ID", "Tags");
    /* Use "AggregatedStatus" to detect maintenance, not "Checks". The maintenance of a whole node
     * is a node check, which may be missing from "Checks" because the caller may not read it. */
    if (service && l->current && span_is(jdoc_get_text(listed, "AggregatedStatus"), "maintenance"))
        service->status = CATALOG_MAINTENANCE;
    for (uint32_t i = 0; checks && i < checks->n; i++)
        take_check(l, &checks->items[i]);
}

static void take_answer(struct local_read *l, enum consul_op op, struct span body)
{
    bool one = op == CONSUL_AGENT_SERVICE || op == CONSUL_AGENT_HEALTH_ID;
    struct jdoc_fault error;
    struct jdoc *doc;
    if (jdoc_read_large(body, l->arena, &doc, &error) != ERR_OK)
        return; /* The response for an unknown service is plain text, not JSON. */
    for (uint32_t i = 0; i < (one ? 1 : doc->n); i++) {
        const struct jdoc *listed = one ? doc : &doc->items[i];
        if (op == CONSUL_AGENT_CHECKS)
            take_check(l, listed);
        else if (op == CONSUL_AGENT_SERVICE || op == CONSUL_AGENT_SERVICES)
            (void)take_service(l, listed, "ID", "Tags");
        else
            take_health(l, listed);
    }
}

/* ---- building the response for the client ---- */

/* Lets the caller see each check whose service or node it may see. This includes checks that exist
 * only on this agent, and not in the cluster's catalog. */
static void reveal_checks(struct local_read *l)
{
    for (size_t i = 0; i < l->items.n; i++) {
        struct consul_host_item *item = &l->items.items[i];
        if (item->visible || item->is->kind == CONSUL_IS_SERVICE)
            continue;
        const struct consul_host_item *service = find(l, CONSUL_IS_SERVICE, item->is->service_id);
        item->visible = item->is->service_id.len ? service && service->visible : l->node_visible;
    }
}

void agent_respond_from_local_state(struct agent *a, const struct consul_call *c, struct span token,
                                    struct span server_response, struct span acl_check_header,
                                    bool use_server_maintenance, struct arena *arena,
                                    struct http_answer *out)
{
    struct local_read l = { .agent = a, .arena = arena, .current = use_server_maintenance };
    struct buf body, pretty;
    add_entries(&l, token, acl_check_header);
    take_answer(&l, c->op, server_response);
    reveal_checks(&l);
    struct consul_host host = { a->node, span_text(a->address), a->datacenter, l.items.items,
                                l.items.n };
    buf_open(&body, &cli_heap);
    buf_open(&pretty, &cli_heap);
    consul_build_agent_listing(c, &host, &body, arena, out);
    if (c->pretty && span_is(out->headers[0].value, "application/json"))
        consul_indent_json(out->body, &pretty);
    out->body = arena_copy(arena, pretty.len ? buf_all(&pretty) : out->body);
    buf_close(&pretty);
    buf_close(&body);
    VEC_CLOSE(&l.items, &cli_heap);
}
