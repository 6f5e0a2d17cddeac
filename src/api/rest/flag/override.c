/* Recognizes requests that only switch flags off. A region can apply those locally while the flags'
 * home region is unreachable. */
#include "api/rest/rest_int.h"
#include "api/rest/admin/region.h"
#include "base/format.h"
#include "core/flagset/flagset.h"
#include "wire/jdoc/jdoc.h"

static bool change_switches_off(const struct jdoc *change, struct arena *arena)
{
    const struct jdoc *value = jdoc_get_typed(change, "value", JDOC_OBJECT);
    return value && span_is(jdoc_get_text(change, "kind"), "flag") &&
           flagset_is_flag_switched_off(jdoc_serialize(value, arena), arena);
}

bool rest_request_only_disables_flags(const struct rest_call *c, struct arena *arena)
{
    if (c->route == ROUTE_FLAG)
        return c->writes &&
               flagset_is_flag_switched_off(c->request.txn.success[0].put.value, arena);
    if (c->route != ROUTE_TXN || c->change->services || c->change->as ||
        !jdoc_is(c->change->list, JDOC_ARRAY) || c->change->list->n > FLAG_OVERRIDES_PER_REQUEST)
        return false;
    for (uint32_t i = 0; i < c->change->list->n; i++)
        if (!change_switches_off(&c->change->list->items[i], arena))
            return false;
    return c->change->list->n > 0;
}

void rest_add_flag_override_warning(struct jsonw *w, const struct rest_call *call,
                                    struct arena *arena)
{
    if (!call->override_region.len)
        return;
    bool dry_run = call->change && call->change->dry_run;
    const char *also = call->change ? change_set_warning(call->change, arena) : NULL;
    jsonw_put_bool(w, "local_override", true);
    jsonw_put_text(w, "warning",
                   arena_format_span(arena,
                                     "%sswitched off in region %.*s only, because the home region "
                                     "is unavailable; the change %s sent there when it is back%s%s",
                                     dry_run ? "would be " : "", SPAN_ARG(call->override_region),
                                     dry_run ? "would be" : "is", also ? "; " : "",
                                     also ? also : ""));
}
