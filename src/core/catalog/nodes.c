/* Handles external nodes: catalog nodes that a client registers on behalf of another host. The
 * catalog identifies such a node by its name instead of an IP address. */
#include "core/catalog/catalog_int.h"

struct span catalog_node_name_to_key_segment(const struct catalog *c, struct span ns,
                                             struct span name, struct arena *arena)
{
    char text[CATALOG_ADDRESS_TEXT];
    struct catalog_address a;
    const struct catalog_agent *known = catalog_find_node(c, ns, name);
    if (known)
        return arena_copy(arena, known->text);
    if (!catalog_address_from_node_name(name, &a) && !catalog_parse_address(name, &a))
        return name;
    return arena_copy(arena, span_of(text, catalog_format_address(&a, text)));
}

void catalog_read_agent_record(const struct catalog_agent *a, struct arena *arena,
                               struct catalog_record *out)
{
    *out = (struct catalog_record){ .passing = 1, .warning = 1 };
    if (a->itself)
        catalog_read_instance_record(a->itself, arena, out);
    if (!a->named)
        out->address = a->text;
}

/* Sets the agent's address from `r`, the agent's own record. Does nothing unless the agent is
 * identified by a node name rather than by an IP address. */
void catalog_agent_set_address(struct catalog_agent *a, const struct catalog_record *r)
{
    if (a->named && !(r && catalog_parse_address(r->address, &a->address)))
        a->address = (struct catalog_address){ .host = CATALOG_HOST_NAME };
}

static void put_check(const struct catalog_write_context *x, struct catalog_record *r,
                      const struct catalog_check *check)
{
    struct catalog_check *old = catalog_record_find_check(r, check->id), c = *check;
    c.external = true;
    /* If the given check has no type, the caller is only reporting a result. Keep the old check's
     * TTL definition in that case. The client that registered the TTL still sends heartbeats, and
     * they would fail if the check had no TTL. */
    if (old && old->ttl_ms && !old->target.len && !c.type.len) {
        c.type = old->type;
        c.ttl_ms = old->ttl_ms;
        c.hide_after_ms = old->hide_after_ms;
        c.output_max = old->output_max;
        c.external = old->external;
    }
    c.output = catalog_truncate_check_output(&c, c.output, x->arena);
    bool same = old && old->status == c.status && span_equal(old->output, c.output);
    c.since_ms = same ? old->since_ms : x->now_ms;
    c.initial = old ? old->initial : c.status;
    *(old ? old : &r->checks[r->n_checks++]) = c;
}

enum err catalog_build_external_registration_txn(const struct catalog_write_context *context,
                                                 struct span id, const struct catalog_record *r,
                                                 const struct catalog_check *checks, size_t n,
                                                 struct txn *out)
{
    const struct catalog_agent *a =
        catalog_find_agent_in_escaped_ns(context->catalog, context->ns, context->agent);
    const struct catalog_instance *i = !a       ? NULL
                                       : id.len ? catalog_find_instance(a, id)
                                                : a->itself;
    struct catalog_record old = { .passing = 1, .warning = 1 };
    *out = (struct txn){ .arena = context->arena };
    if (i && i->record)
        catalog_read_instance_record(i, context->arena, &old);
    else if (!r && id.len)
        return ERR_INSTANCE_NOT_FOUND;
    struct catalog_record now = r ? *r : old;
    now.checks = ARENA_ARRAY(context->arena, struct catalog_check, old.n_checks + n + 1);
    now.n_checks = old.n_checks;
    if (old.n_checks)
        memcpy(now.checks, old.checks, old.n_checks * sizeof(*now.checks));
    for (size_t k = 0; k < n; k++)
        put_check(context, &now, &checks[k]);
    enum err e = catalog_build_overwrite_instance_txn(context, id, &now, out);
    /* If the instance is in maintenance and changes its service name, carry the maintenance over to
     * the new name. */
    struct span reason;
    if (e == ERR_OK && i && !span_equal(old.name, now.name) &&
        catalog_instance_is_in_maintenance(i, context->arena, &reason))
        e = catalog_enable_maintenance_mode_in_txn(context, now.name, id, reason, out);
    return e;
}
