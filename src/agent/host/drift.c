/* Finds where the catalog's copy of a service, a check or the node differs from the agent's
 * definition, as it can after a restore from a backup or a write to catalog/register. */
#include "agent/host/host_int.h"
#include "wire/jdoc/jdoc.h"

/* Returns NULL if the text is not JSON. */
static const struct jdoc *parse(struct agent *a, struct span text)
{
    struct jdoc_fault error;
    struct jdoc *doc;
    return jdoc_read_large(text, &a->sync.arena, &doc, &error) == ERR_OK ? doc : NULL;
}

/* True if two JSON values differ. Either may be NULL, which stands for an absent field. */
static bool differs(const struct jdoc *one, const struct jdoc *other)
{
    uint64_t steps = 0;
    return one && other ? jdoc_compare(one, other, &steps, UINT64_MAX) != 0 : one != other;
}

/* Returns the service as a member would list it, with its defaults filled in. */
static const struct jdoc *expected_service(const struct agent_registration *e)
{
    struct agent *a = e->agent;
    struct consul_host_item item = { .is = &e->is, .visible = true };
    struct consul_host host = { a->node, span_text(a->address), a->datacenter, &item, 1 };
    struct consul_call call = { .op = CONSUL_AGENT_SERVICE,
                                .name_space = SPAN(CATALOG_NS),
                                .name = e->is.id };
    struct http_answer answer;
    struct buf body;
    buf_open(&body, &cli_heap);
    consul_build_agent_listing(&call, &host, &body, &a->sync.arena, &answer);
    return parse(a, arena_take(&a->sync.arena, &body));
}

static bool service_differs(const struct agent_registration *e, const struct jdoc *listed)
{
    static const char *const fields[] = {
        "Service", "Kind",    "Address",         "Port",
        "Meta",    "Weights", "TaggedAddresses", "EnableTagOverride"
    };
    const struct jdoc *expected = expected_service(e);
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++)
        if (differs(jdoc_get(expected, fields[i]), jdoc_get(listed, fields[i])))
            return true;
    return !e->is.service.tag_override &&
           differs(jdoc_get(expected, "Tags"), jdoc_get(listed, "Tags"));
}

void agent_resync_service_if_catalog_differs(struct agent_registration *e,
                                             const struct jdoc *catalog_copy)
{
    const struct jdoc *tags = jdoc_get_typed(catalog_copy, "Tags", JDOC_ARRAY);
    /* With EnableTagOverride, other clients may change the service's tags in the catalog. When the
     * agent resends an unchanged definition to repair the catalog, it must keep those changed tags.
     * Only a new definition overwrites them. */
    bool is_new = e->unsent && !e->kept_tags.len;
    e->unsent = e->unsent || !catalog_copy || service_differs(e, catalog_copy);
    if (catalog_copy && !span_equal(jdoc_get_text(catalog_copy, "Service"), e->is.service.name))
        maintenance_on_reregistration(e->agent, e->is.id);
    buf_reset(&e->kept_tags);
    if (e->unsent && !is_new && tags && e->is.service.tag_override)
        buf_span(&e->kept_tags, jdoc_serialize(tags, &e->agent->sync.arena));
}

struct consul_definition agent_build_service_definition_for_sync(const struct agent_registration *e)
{
    struct consul_definition d = e->is;
    const struct jdoc *tags = e->kept_tags.len ? parse(e->agent, buf_all(&e->kept_tags)) : NULL;
    if (!tags)
        return d;
    struct span *texts = ARENA_ARRAY(&e->agent->sync.arena, struct span, tags->n + 1);
    for (uint32_t i = 0; i < tags->n; i++)
        texts[i] = tags->items[i].text;
    d.service.tags = texts;
    d.service.n_tags = tags->n;
    return d;
}

bool agent_health_check_differs_from_catalog(const struct agent_registration *e,
                                             const struct jdoc *catalog_copy)
{
    return !catalog_copy ||
           !span_equal(jdoc_get_text(catalog_copy, "ServiceID"), e->is.service_id) ||
           !span_equal(jdoc_get_text(catalog_copy, "Name"), e->is.check.name) ||
           !span_equal(jdoc_get_text(catalog_copy, "Notes"), e->is.check.notes) ||
           !span_equal(jdoc_get_text(catalog_copy, "Type"), e->is.check.type);
}

bool agent_node_meta_differs_from_catalog(struct agent *a, struct span register_request_body,
                                          const struct jdoc *server_response)
{
    return differs(jdoc_get(parse(a, register_request_body), "NodeMeta"),
                   jdoc_get(server_response, "Meta"));
}
