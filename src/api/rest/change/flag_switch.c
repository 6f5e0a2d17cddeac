/* Implements the operation "disable" of POST /v1/txn. Each attempt reads the flag's current
 * definition and writes it back with the state DISABLED. A concurrent edit of the flag is therefore
 * kept, and causes no conflict. */
#include "api/rest/change/change.h"
#include "core/flagset/flagset.h"

static void write_definition(struct buf *b, const struct jdoc *stored)
{
    const char *state = "\"DISABLED\"", *comma = "";
    buf_text(b, "{");
    for (uint32_t i = 0; i < stored->n; i++) {
        const struct jdoc *field = &stored->items[i];
        buf_text(b, comma);
        comma = ",";
        jdoc_write_text(field->name, b);
        buf_text(b, ":");
        if (span_is(field->name, "state"))
            buf_text(b, state);
        else
            jdoc_write(field, b);
    }
    if (!jdoc_get(stored, "state"))
        buf_format(b, "%s\"state\":%s", comma, state);
    buf_text(b, "}");
}

/* Replaces the request's list of changes with one write of the flag `definition`, with its state
 * set to DISABLED. */
static enum err expand(struct rest_call *call, struct span definition, struct arena *arena,
                       const char **detail)
{
    const struct jdoc *item = call->flag_switch;
    struct jdoc *stored, *list;
    struct buf b;
    definition = flagset_drop_repeated_fields(definition, arena);
    if (change_body(definition, arena, &stored, detail) != ERR_OK || stored->type != JDOC_OBJECT)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the flag's definition is damaged; write it again");
    buf_open(&b, arena->alloc);
    buf_text(&b, "[{\"value\":");
    write_definition(&b, stored);
    for (uint32_t i = 0; i < item->n; i++) {
        if (span_is(item->items[i].name, "op"))
            continue;
        buf_text(&b, ",");
        jdoc_write_text(item->items[i].name, &b);
        buf_text(&b, ":");
        jdoc_write(&item->items[i], &b);
    }
    buf_text(&b, "}]");
    enum err e = change_body(arena_take(arena, &b), arena, &list, detail);
    if (e == ERR_OK)
        call->change->list = list;
    return e;
}

enum err flag_parse_kill_switch(struct rest_call *call, struct arena *arena, const char **detail)
{
    const struct jdoc *list = call->change->list;
    bool disables = false;
    for (uint32_t i = 0; i < list->n && !disables; i++)
        disables = span_is(jdoc_get_text(&list->items[i], "op"), "disable");
    if (!disables)
        return ERR_OK;
    if (list->n > 1 || !span_is(jdoc_get_text(list->items, "kind"), "flag") ||
        jdoc_get(list->items, "value"))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "disable must be the only change, with the kind flag and "
                           "without a value");
    call->flag_switch = list->items;
    /* Use a placeholder definition, so that the request can be routed and authorized.
     * flag_plan_kill_switch replaces it with the stored definition before anything is
     * written. */
    return expand(call, SPAN("{\"percentage\":0}"), arena, detail);
}

bool flag_plan_kill_switch(struct rest_call *call, const struct kv *kv, struct arena *arena,
                           struct http_answer *out)
{
    const char *detail = "this environment has no flag of its own with this name";
    /* Report validation errors before reading the flag. For an invalid request, the caller's
     * permission to read the flag has not been checked. */
    if (call->change->n_faults) {
        change_problem(call->change, arena, out);
        return false;
    }
    const struct kv_version *v = kv_get(kv, call->change->items[0].key, 0);
    enum err e = v ? expand(call, kv_value(v), arena, &detail) : ERR_NOT_FOUND;
    if (e != ERR_OK)
        http_build_error(e, detail, arena, out);
    return e == ERR_OK;
}
