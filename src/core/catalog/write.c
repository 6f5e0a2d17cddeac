/* Builds the transaction for a client's write to the service registry, whichever API received
 * it. */
#include "base/check.h"
#include "core/catalog/catalog_int.h"

const struct catalog_instance *
catalog_find_instance_targeted_by_write(const struct catalog *c, const struct catalog_write *w,
                                        size_t *check_index, struct arena *arena)
{
    const struct catalog_agent *agent = catalog_find_agent(c, w->ns, w->agent);
    if (!agent)
        return NULL;
    if (w->op == CATALOG_CHECK_REMOVE || w->op == CATALOG_CHECK_UPDATE)
        return catalog_find_instance_by_check_id(c, agent, w->check_id, check_index, arena);
    return w->id.len ? catalog_find_instance(agent, w->id) : agent->itself;
}

bool catalog_instance_id_is_taken(const struct catalog *c, const struct catalog_write *w,
                                  struct arena *arena)
{
    size_t at;
    if (!w->service.len || w->op == CATALOG_REGISTER || w->op == CATALOG_PUT)
        return false;
    const struct catalog_instance *i = catalog_find_instance_targeted_by_write(c, w, &at, arena);
    return i && i->service && !span_equal(i->service->key, catalog_escape_name(w->service, arena));
}

struct catalog_key_parts catalog_get_store_key_parts_for_write(const struct catalog *c,
                                                               const struct catalog_write *w,
                                                               struct arena *arena)
{
    size_t at;
    const struct catalog_instance *i = catalog_find_instance_targeted_by_write(c, w, &at, arena);
    struct catalog_key_parts p = { catalog_escape_name(w->ns, arena), SPAN_NONE, w->agent, w->id };
    if (w->op == CATALOG_REGISTER || (w->op == CATALOG_PUT && w->record))
        p.service = catalog_escape_name(w->record->name, arena);
    else if (!i)
        p.service = catalog_escape_name(w->service, arena);
    else if (i->service)
        p.service = arena_copy(arena, i->service->key);
    if (i)
        p.id = arena_copy(arena, catalog_instance_id(i));
    return p;
}

/* Builds the transaction for a client's update of a TTL check. Most updates only repeat the current
 * status, so that case returns an empty transaction without parsing the record. */
static enum err plan_check_update(const struct catalog_write_context *x,
                                  const struct catalog_write *w, struct txn *out)
{
    size_t at = 0;
    const struct catalog_instance *i =
        catalog_find_instance_targeted_by_write(x->catalog, w, &at, x->arena);
    out->n_ops = out->n_compares = 0;
    if (!i || !(i->ttls >> at & 1))
        return ERR_CHECK_NOT_FOUND;
    if (!i->hidden && !i->held && catalog_get_check_status(i, at) == w->status)
        return ERR_OK;
    return catalog_build_update_check_txn(x, w->check_id, w->status, w->text, true, out);
}

static enum err require_old_copy_unchanged(const struct catalog_write_context *x,
                                           const struct catalog_write *w, struct txn *out)
{
    struct span service = catalog_escape_name(w->record->name, x->arena);
    if (out->n_compares + 2 > TXN_MAX)
        return ERR_CHANGES;
    txn_require_unchanged(out, x->kv,
                          catalog_build_instance_store_key(CATALOG_SERVICES, x->ns, service,
                                                           w->moved_from, w->id, x->arena));
    txn_require_unchanged(out, x->kv,
                          catalog_build_instance_store_key(CATALOG_MAINTENANCES, x->ns, service,
                                                           w->moved_from, w->id, x->arena));
    return ERR_OK;
}

/* Builds a registration that replaces the old record. If the request also turns on maintenance,
 * that is done in the same transaction, so that the instance gets no traffic before its maintenance
 * starts. */
static enum err plan_overwrite(const struct catalog_write_context *x, const struct catalog_write *w,
                               struct txn *out)
{
    enum err e = catalog_build_overwrite_instance_txn(x, w->id, w->record, out);
    if (e == ERR_OK && w->moved_from.len)
        e = require_old_copy_unchanged(x, w, out);
    if (e != ERR_OK || !w->text.len)
        return e;
    return catalog_enable_maintenance_mode_in_txn(x, w->record->name, w->id, w->text, out);
}

/* Builds a deregistration. If the instance has moved to another host (w->moved_to), the transaction
 * also requires that its record on the new host is unchanged. Without this compare, two hosts that
 * register the same instance concurrently could each remove the other's record, and leave none. */
static enum err plan_deregister(const struct catalog_write_context *x,
                                const struct catalog_write *w, struct txn *out)
{
    enum err e = catalog_build_deregister_txn(x, w->id, out);
    if (e != ERR_OK || !w->moved_to.len)
        return e;
    struct span service = catalog_escape_name(w->service, x->arena);
    struct span key = catalog_build_instance_store_key(CATALOG_SERVICES, x->ns, service,
                                                       w->moved_to, w->id, x->arena);
    const struct kv_version *v = catalog_get_key_from_overlay_or_store(x->catalog, x->kv, key);
    txn_require_unchanged(out, x->kv, key);
    return v && !catalog_is_tombstone(kv_value(v)) ? ERR_OK : ERR_INSTANCE_NOT_FOUND;
}

static enum catalog_replacement replacement_of(const struct catalog_write *w)
{
    if (!w->replace)
        return CATALOG_KEEP_CHECKS;
    return w->on ? CATALOG_REPLACE_CHECKS_AND_MAINTENANCE : CATALOG_REPLACE_CHECKS;
}

enum err catalog_build_write_txn(const struct catalog_write_context *context,
                                 const struct catalog_write *w, struct txn *out)
{
    if (catalog_instance_id_is_taken(context->catalog, w, context->arena)) {
        out->n_ops = out->n_compares = 0;
        return ERR_INSTANCE_NOT_FOUND;
    }
    switch (w->op) {
    case CATALOG_REGISTER:
        return w->anew
                   ? plan_overwrite(context, w, out)
                   : catalog_build_register_txn(context, w->id, w->record, replacement_of(w), out);
    case CATALOG_PUT:
        return catalog_build_external_registration_txn(context, w->id, w->record, w->check,
                                                       w->n_checks, out);
    case CATALOG_DEREGISTER:
        return plan_deregister(context, w, out);
    case CATALOG_MAINTAIN:
        return catalog_build_set_maintenance_txn(context, w->id, w->on, w->text, out);
    case CATALOG_CHECK_ADD:
        return catalog_build_add_check_txn(context, w->id, w->check, out);
    case CATALOG_CHECK_REMOVE:
        return catalog_build_remove_check_txn(context, w->check_id, out);
    case CATALOG_CHECK_UPDATE:
        return plan_check_update(context, w, out);
    }
    UNREACHABLE("an operation of the registry");
}
