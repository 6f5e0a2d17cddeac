/* Implements the operations "switch_off", "switch_on" and "disable" of POST /v1/txn. Each attempt
 * reads the flag's current definition and writes it back switched. A concurrent edit of the flag is
 * therefore kept, and causes no conflict. */
#include "api/rest/change/change.h"
#include "core/config/impact.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"
#include "core/rollout/rollout.h"

static bool is_op(const struct jdoc *item, const char *op)
{
    return span_is(jdoc_get_text(item, "op"), op);
}

static bool is_switch(const struct jdoc *item)
{
    return is_op(item, "switch_off") || is_op(item, "switch_on") || is_op(item, "disable");
}

/* Replaces the request's list of changes with one change of the flag. `field` is its "op" or its
 * "value", and `json` is the value of that field. */
static enum err expand(struct rest_call *call, const char *field, struct span json,
                       struct arena *arena, const char **detail)
{
    const struct jdoc *item = call->flag_switch;
    struct jdoc *list;
    struct buf b;
    if (!json.len)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the flag's definition is damaged; write it again");
    buf_open(&b, arena->alloc);
    buf_format(&b, "[{\"%s\":", field);
    buf_span(&b, json);
    for (uint32_t i = 0; i < item->n; i++) {
        if (span_is(item->items[i].name, "op") || span_is(item->items[i].name, "value"))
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
    const struct jdoc *list = call->change->list, *item = NULL;
    for (uint32_t i = 0; i < list->n && !item; i++)
        item = is_switch(&list->items[i]) ? &list->items[i] : NULL;
    if (!item)
        return ERR_OK;
    const struct jdoc *value = jdoc_get(item, "value");
    if (list->n > 1 || !span_is(jdoc_get_text(item, "kind"), "flag"))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "switching a flag must be the only change, with the kind flag");
    if (value && (is_op(item, "disable") || value->type != JDOC_OBJECT))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "only switch_off and switch_on take a value, which is a definition");
    call->flag_switch = item;
    /* Use a placeholder definition, so that the request can be routed and authorized.
     * flag_plan_kill_switch replaces it before anything is written. */
    return expand(call, "value",
                  is_op(item, "switch_on") ? SPAN("{\"percentage\":0}")
                                           : SPAN("{\"percentage\":0,\"kill\":true}"),
                  arena, detail);
}

/* Finds the definition to switch. Only "disable" does not look in the environment's ancestors. */
static enum err find_definition(const struct rest_call *call, const struct kv *kv,
                                struct arena *arena, struct span *out, const char **detail)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], name;
    const struct jdoc *given = jdoc_get(call->flag_switch, "value");
    bool own = is_op(call->flag_switch, "disable");
    if (given) {
        *out = jdoc_serialize(given, arena);
        return ERR_OK;
    }
    size_t levels = flagset_key_split(call->change->items[0].key, &chain[0], &name);
    if (levels && !own)
        levels = environment_load_current_ancestry(kv, chain[0], arena, chain);
    for (size_t i = 0; i < levels; i++) {
        struct span key = flagset_key(arena, chain[i], name);
        const struct kv_version *v = kv_get(kv, key, 0);
        if (!v)
            continue;
        *out = kv_value(v);
        return config_authorize_read(call->world, key, SPAN_NONE);
    }
    *detail = own ? "this environment has no flag of its own with this name" : NULL;
    return own ? ERR_NOT_FOUND : ERR_FLAG_NOT_FOUND;
}

/* True if `environment` inherits from `ancestor`, but has its own flag `name`, which is on and
 * which the caller may read. */
static bool stays_on(const struct rest_call *call, const struct kv *kv, struct span environment,
                     struct span ancestor, struct span name, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], key = flagset_key(arena, environment, name);
    const struct kv_version *own = kv_get(kv, key, 0);
    size_t levels = own ? environment_load_current_ancestry(kv, environment, arena, chain) : 0;
    for (size_t i = 1; i < levels; i++)
        if (span_equal(chain[i], ancestor))
            return config_caller_may_read(call->world, key) &&
                   (!flagset_is_flag_switched_off(kv_value(own), arena) ||
                    flagset_is_killed_but_on(kv_value(own), arena));
    return false;
}

/* Warns with `text`, which may be empty, and names the environments that the switch misses. */
static void warn_of_switch_off(struct rest_call *call, const struct kv *kv, const char *text,
                               struct arena *arena)
{
    enum { ENDING_MAX = 64 }; /* for the words after the names */
    struct kv_range all = environment_get_key_range_of_all_records(arena);
    struct kv_range_result records;
    struct span ancestor, name;
    struct arena scratch;
    struct buf b;
    size_t named = 0, more = 0;
    bool known = flagset_key_split(call->change->items[0].key, &ancestor, &name) &&
                 kv_range(kv, &all, arena, &records) == ERR_OK;
    buf_open(&b, arena->alloc);
    buf_text(&b, text);
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; known && i < records.n; i++) {
        struct span environment = span_from(kv_key(records.items[i]), all.key.len);
        arena_reset(&scratch);
        if (!environment_name_is_valid(environment) ||
            !stays_on(call, kv, environment, ancestor, name, &scratch))
            continue;
        if (b.len + environment.len + ENDING_MAX >= CHANGE_WARNING_MAX)
            more++;
        else if (named++)
            buf_format(&b, ", %.*s", SPAN_ARG(environment));
        else
            buf_format(&b, "%sthe flag stays on in %.*s", b.len ? "; " : "", SPAN_ARG(environment));
    }
    arena_close(&scratch);
    if (more)
        buf_format(&b, " and %zu more", more);
    if (named)
        buf_text(&b, named + more > 1 ? ", which have their own definitions"
                                      : ", which has its own definition");
    text = arena_take_text(arena, &b);
    change_set_warn(call->change, text[0] ? text : NULL);
}

static struct span switched_off(struct rest_call *call, const struct kv *kv, struct span definition,
                                struct arena *arena)
{
    bool disables = is_op(call->flag_switch, "disable");
    /* The guards of an older member would not recognize the result as a kill switch. */
    bool can = call->world->machine && call->world->machine->level >= MACHINE_LEVEL_0_4;
    struct span off = can && !disables ? flagset_switch_off(definition, arena) : SPAN_NONE;
    const char *fallback =
        can ? "applications use the fallback in their code, because the flag has no "
              "off variant; name one in its metadata, as \"" FLAG_OFF_VARIANT "\""
            : "applications use the fallback in their code, which may be on; the flag "
              "can serve its off variant once all members run release 0.4";
    warn_of_switch_off(call, kv, off.len || disables ? "" : fallback, arena);
    return off.len ? off : flagset_disable(definition, arena);
}

/* True if a transaction would store `definition` as `stored`. */
static bool is_stored_as(struct span definition, struct span stored, struct arena *arena)
{
    struct jdoc *tree;
    struct jdoc_fault fault;
    return jdoc_read(definition, arena, &tree, &fault) == ERR_OK &&
           span_equal(jdoc_serialize(tree, arena), stored);
}

static bool is_rolling_out(const struct rest_call *call, struct span key)
{
    return call->world->rollouts &&
           rollout_find_active_by_changed_key(
               rollout_get_rollouts_still_in_effect(call->world->rollouts), key);
}

/* True if the flag at `key` is the unedited copy that switching off made of the inherited flag,
 * and that flag is still the same. Inheriting it again then equals switching the copy on. */
static bool is_switched_off_copy(const struct rest_call *call, const struct kv *kv, struct span key,
                                 struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], environment, name;
    const struct kv_version *own = kv_get(kv, key, 0), *inherited = NULL;
    if (!own || !kv_is_creation(own) || !flagset_key_split(key, &environment, &name))
        return false;
    size_t levels = environment_load_current_ancestry(kv, environment, arena, chain);
    for (size_t i = 1; i < levels && !inherited; i++)
        inherited = kv_get(kv, flagset_key(arena, chain[i], name), 0);
    if (!inherited || !config_caller_may_read(call->world, kv_key(inherited)) ||
        is_rolling_out(call, kv_key(inherited)))
        return false;
    struct span on = kv_value(inherited);
    return !flagset_is_flag_switched_off(on, arena) &&
           (is_stored_as(flagset_switch_off(on, arena), kv_value(own), arena) ||
            is_stored_as(flagset_disable(on, arena), kv_value(own), arena));
}

/* Switching on must not fail because it tidies up. So the copy stays if the caller may not delete
 * it, or if a guard requires a rollout, which cannot delete a flag. */
static bool removes_copy(const struct rest_call *call, const struct kv *kv, struct arena *arena)
{
    struct span key = call->change->items[0].key;
    if (jdoc_get(call->flag_switch, "value") || !is_switched_off_copy(call, kv, key, arena))
        return false;
    struct kv_op op = { .type = KV_OP_DELETE, .del = { .key = key } };
    struct request r = { .type = REQUEST_TXN, .txn = { .success = &op, .n_success = 1 } };
    struct change x = { .key = key, .deletes = true, .there = true, .before = kv_get(kv, key, 0) };
    struct change_set removal = *call->change;
    removal.items = &x;
    removal.n = removal.cap = 1;
    return (call->consent.as_draft || config_authorize(call->world, &r) == ERR_OK) &&
           !guard_find_demands(&removal, kv, GUARD_ROLLOUT, arena).guarded;
}

static enum err plan_switch(struct rest_call *call, const struct kv *kv, struct span definition,
                            struct arena *arena, const char **detail)
{
    if (!is_op(call->flag_switch, "switch_on"))
        return expand(call, "value", switched_off(call, kv, definition, arena), arena, detail);
    if (removes_copy(call, kv, arena))
        return expand(call, "op", SPAN("\"delete\""), arena, detail);
    return expand(call, "value", flagset_switch_on(definition, arena), arena, detail);
}

bool flag_plan_kill_switch(struct rest_call *call, const struct kv *kv, struct arena *arena,
                           struct http_answer *out)
{
    const char *detail = NULL;
    struct span definition;
    /* Report validation errors before reading the flag. For an invalid request, the caller's
     * permission to read the flag has not been checked. */
    if (call->change->n_faults) {
        change_problem(call->change, arena, out);
        return false;
    }
    enum err e = find_definition(call, kv, arena, &definition, &detail);
    if (e == ERR_OK)
        e = plan_switch(call, kv, definition, arena, &detail);
    if (e != ERR_OK)
        http_build_error(e, detail, arena, out);
    return e == ERR_OK;
}
