/* Parses the service registry changes in a transaction. Their kinds are register, deregister and
 * maintenance, and each has the same fields as the REST route for that operation. The writes are
 * planned later by node/registry, which knows the caller's address. */
#include "api/rest/change/change.h"
#include "api/rest/service/service.h"
#include "base/check.h"

static const struct {
    const char *kind;
    enum service_verb verb;
} kinds[] = { { CHANGE_REGISTER, SERVICE_REGISTER },
              { CHANGE_DEREGISTER, SERVICE_DEREGISTER },
              { CHANGE_MAINTENANCE, SERVICE_MAINTAIN } };

static enum service_verb verb_of(const struct jdoc *item)
{
    const struct jdoc *kind = jdoc_get(item, "kind");
    size_t i = 0;
    while (!span_is(kind->text, kinds[i].kind))
        i++;
    return kinds[i].verb;
}

/* Saves the validation errors of one service registry change. They are reported later, together
 * with those of the transaction's other changes. */
static void save_errors(struct change_set *c, size_t at, const struct config_errors *errors,
                        struct arena *arena)
{
    struct service_changes *s = c->services;
    for (size_t i = 0; i < errors->n && s->n_errors < CHANGE_ERRORS_MAX; i++) {
        /* Get the field's name from a JSON Pointer such as "/port". */
        const char *member = arena_text(arena, span_from(errors->items[i].pointer, 1));
        s->errors[s->n_errors++] =
            (struct change_error){ ERR_BAD_REQUEST,
                                   change_set_format_json_pointer_to_field(c, at, member, arena),
                                   arena_text(arena, errors->items[i].message), -1 };
    }
}

static enum err plan(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct service_changes *s = c->services;
    enum err e = change_set_plan_from_request_items(c, kv, arena);
    for (size_t i = 0; i < s->n_errors; i++)
        change_set_add_error(c, s->errors[i].err, s->errors[i].pointer, s->errors[i].detail);
    for (size_t i = 0; i < s->n; i++)
        if (s->items[i].detail)
            change_set_add_error(c, s->items[i].err, s->items[i].pointer, s->items[i].detail);
    return e;
}

void service_parse_change_set(struct change_set *c, struct arena *arena)
{
    size_t n = 0;
    for (size_t i = 0; i < c->list->n; i++)
        n += change_item_is_service_registry_write(&c->list->items[i]);
    if (!n)
        return;
    struct service_changes *s = ARENA_NEW(arena, struct service_changes);
    s->items = ARENA_ARRAY(arena, struct service_change, n);
    c->services = s;
    c->plan = plan;
    for (size_t i = 0; i < c->list->n; i++) {
        const struct jdoc *item = &c->list->items[i];
        struct config_errors errors = { .n = 0 };
        if (!change_item_is_service_registry_write(item))
            continue;
        s->items[s->n++] = (struct service_change){
            .ask = service_parse_txn_item(item, verb_of(item), arena, &errors),
            .pointer = change_set_format_json_pointer_to_field(c, i, NULL, arena)
        };
        save_errors(c, i, &errors, arena);
    }
}

void service_write_changes_json(struct jsonw *w, const struct change_set *c, struct arena *arena)
{
    const struct service_changes *s = c->services;
    if (!s)
        return;
    jsonw_put_array(w, "services");
    for (size_t i = 0; i < s->n; i++) {
        const struct service_request *a = s->items[i].ask;
        size_t k = 0;
        while (kinds[k].verb != a->verb)
            k++;
        jsonw_object(w);
        jsonw_put_string(w, "kind", kinds[k].kind);
        jsonw_put_text(w, "instance_id", rest_format_instance_id(a, arena));
        jsonw_put_bool(w, "changed", s->items[i].changes);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}
