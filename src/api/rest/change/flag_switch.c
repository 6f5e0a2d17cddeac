/* Implements the operations "switch_off", "switch_on" and "disable" of POST /v1/txn. Each attempt
 * reads the flag's current definition and writes it back switched. A concurrent edit of the flag is
 * therefore kept, and causes no conflict. */
#include "api/rest/change/change.h"
#include "core/flagset/flagset.h"

static bool is_op(const struct jdoc *item, const char *op)
{
    return span_is(jdoc_get_text(item, "op"), op);
}

static bool is_switch(const struct jdoc *item)
{
    return is_op(item, "switch_off") || is_op(item, "switch_on") || is_op(item, "disable");
}

/* Replaces the request's list of changes with one write of the flag `definition`. */
static enum err expand(struct rest_call *call, struct span definition, struct arena *arena,
                       const char **detail)
{
    const struct jdoc *item = call->flag_switch;
    struct jdoc *list;
    struct buf b;
    if (!definition.len)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the flag's definition is damaged; write it again");
    buf_open(&b, arena->alloc);
    buf_text(&b, "[{\"value\":");
    buf_span(&b, definition);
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
    return expand(call,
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
    struct kv_range all = environment_key_range(arena);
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
    if (e == ERR_OK) {
        definition = is_op(call->flag_switch, "switch_on")
                         ? flagset_switch_on(definition, arena)
                         : switched_off(call, kv, definition, arena);
        e = expand(call, definition, arena, &detail);
    }
    if (e != ERR_OK)
        http_build_error(e, detail, arena, out);
    return e == ERR_OK;
}
