/* Implements the operations "switch_off", "switch_on", "disable" and "update" of POST /v1/txn. Each
 * attempt reads the flag's current definition and writes it back changed. A concurrent edit of the
 * flag is therefore kept, and causes no conflict. */
#include "api/rest/change/change.h"
#include "base/format.h"
#include "core/config/change/flag_hash.h"
#include "core/flagset/switch.h"
#include "core/flagset/targeting.h"
#include "core/project/project.h"

static bool is_op(const struct jdoc *item, const char *op)
{
    return span_is(jdoc_get_text(item, "op"), op);
}

static bool switches_off(const struct jdoc *item)
{
    return is_op(item, "switch_off") || is_op(item, "disable");
}

static bool is_operation(const struct jdoc *item)
{
    return switches_off(item) || is_op(item, "switch_on") || is_op(item, "update");
}

/* Appends the operation `item` to a JSON array, as a write of the flag `definition`. */
static void append_write(const struct jdoc *item, struct span definition, struct buf *b)
{
    buf_text(b, b->len ? ",{\"value\":" : "[{\"value\":");
    buf_span(b, definition);
    if (!is_op(item, "update"))
        buf_format(b, ",\"op\":\"switch_%s\"", switches_off(item) ? "off" : "on");
    for (uint32_t i = 0; i < item->n; i++) {
        struct span name = item->items[i].name;
        bool part = flagset_is_update_field(name);
        if (span_is(name, "off_variant") && is_op(item, "switch_off"))
            continue;
        if (span_is(name, "op") || span_is(name, "value") || (part && is_op(item, "update")))
            continue;
        buf_text(b, ",");
        jdoc_write_text(name, b);
        buf_text(b, ":");
        jdoc_write(&item->items[i], b);
    }
    buf_text(b, "}");
}

/* Replaces the request's list of changes with the writes in `b`, unless `e` is an error. */
static enum err expand(struct rest_call *call, enum err e, struct buf *b, struct arena *arena,
                       const char **detail)
{
    struct jdoc *list;
    buf_text(b, "]");
    struct span text = arena_take(arena, b);
    if (e == ERR_OK && (e = change_body(text, arena, &list, detail)) == ERR_OK)
        call->change->list = list;
    return e;
}

enum err flag_parse_kill_switch(struct rest_call *call, struct arena *arena, const char **detail)
{
    const struct jdoc *list = call->change->list;
    enum err e = ERR_OK;
    struct buf b;
    for (uint32_t i = 0; i < list->n; i++)
        call->flag_switch = is_operation(&list->items[i]) ? list : call->flag_switch;
    if (!call->flag_switch)
        return ERR_OK;
    buf_open(&b, arena->alloc);
    for (const struct jdoc *item = list->items; item < list->items + list->n && !e; item++) {
        const struct jdoc *value = jdoc_get(item, "value");
        if (segment_is_update(item))
            e = segment_append_update(call, NULL, item, arena, &b, detail);
        else if (!is_operation(item) || !span_is(jdoc_get_text(item, "kind"), "flag"))
            e = http_refuse(detail, ERR_BAD_REQUEST,
                            "switches and updates must be the only changes, with the kind flag");
        else if (value &&
                 (is_op(item, "disable") || is_op(item, "update") || value->type != JDOC_OBJECT))
            e = http_refuse(detail, ERR_BAD_REQUEST,
                            "only switch_off and switch_on take a value, which is a definition");
        else /* The placeholder lets the request be routed and authorized, and is never written. */
            append_write(item,
                         switches_off(item) ? SPAN("{\"percentage\":0,\"kill\":true}")
                                            : SPAN("{\"percentage\":0}"),
                         &b);
    }
    return expand(call, e, &b, arena, detail);
}

const char *flag_replacement_warning(const struct rest_call *call, const struct kv *kv,
                                     struct span key, struct span definition, struct arena *arena)
{
    const struct kv_version *v = flag_find_effective(kv, key, arena);
    return v && config_caller_may_read(call->world, kv_key(v))
               ? flagset_dropped(kv_value(v), definition, arena)
               : NULL;
}

/* Among several changes, a message must say which flag it is about. */
static const char *about(const struct rest_call *call, struct span key, const char *text,
                         struct arena *arena)
{
    struct span environment, name;
    bool several = !call->change->list || call->change->list->n > 1;
    return text && several && flagset_key_split(key, &environment, &name)
               ? arena_format(arena, "%.*s: %s", SPAN_ARG(name), text)
               : text;
}

static void warn(struct rest_call *call, struct span key, const char *text, struct arena *arena)
{
    if (!text)
        return;
    struct span all = span_text(about(call, key, text, arena));
    change_set_warn(call->change, arena_text(arena, utf8_truncate(all, CHANGE_WARNING_MAX - 1)));
}

void flag_warn_of_changes(struct rest_call *call, const struct kv *kv, struct arena *arena)
{
    struct change_set *c = call->change;
    for (const struct change *x = c->items; x < c->items + c->n && !c->n_warnings; x++) {
        if (x->deletes || !span_starts(x->key, keys_prefix(KEYS_FLAG)))
            continue;
        if (flagset_is_killed_but_on(x->value, arena))
            change_set_warn(c, FLAG_STILL_ON_WARNING);
        /* Who names a version has read it. */
        else if (call->route == ROUTE_TXN && !call->flag_switch && !x->has_version)
            warn(call, x->key, flag_replacement_warning(call, kv, x->key, x->value, arena), arena);
    }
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
                   flagset_switch_of(kv_value(own), arena) == FLAG_IS_ON;
    return false;
}

/* Warns with `text`, which may be empty, and names the environments that the switch misses. */
static void warn_of_switch_off(struct rest_call *call, const struct kv *kv, struct span key,
                               const char *text, struct arena *arena)
{
    enum { ENDING_MAX = 64 }; /* for the words after the names */
    struct environment_names heirs = { NULL, 0 };
    struct span ancestor, name;
    struct arena scratch;
    struct buf b;
    size_t named = 0, more = 0;
    if (flagset_key_split(key, &ancestor, &name))
        heirs = environment_list_heirs(kv, name, arena);
    buf_open(&b, arena->alloc);
    buf_text(&b, text);
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < heirs.n; i++) {
        struct span environment = heirs.items[i];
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
    warn(call, key, text[0] ? text : NULL, arena);
}

static const char *switch_off(struct rest_call *call, const struct kv *kv, const struct jdoc *item,
                              struct span key, struct span *definition, struct arena *arena)
{
    const struct jdoc *variant = jdoc_get(item, "off_variant");
    bool serves_value = is_op(item, "switch_off");
    const char *text = "";
    if (variant)
        *definition = jdoc_is(variant, JDOC_STRING)
                          ? flagset_name_off_variant(*definition, variant->text, arena)
                          : SPAN_NONE;
    if (variant && !definition->len)
        return "the off variant must be one of the flag's variants; confman flag get shows them";
    if (serves_value && !flagset_off_variant(*definition, arena).data)
        text = "applications use the fallback in their code, because the flag has no off variant; "
               "name one with --off-variant, or in its metadata as \"" FLAG_OFF_VARIANT "\"";
    if (call->change->as == CHANGE_AS_ROLLOUT && !flagset_is_flag_switched_off(*definition, arena))
        text = "the flag stays on for most users; without --rollout, it is switched off at once";
    warn_of_switch_off(call, kv, key, text, arena);
    *definition = flagset_set_switch(*definition, serves_value, arena);
    return NULL;
}

static const char *update(struct rest_call *call, const struct kv *kv, const struct jdoc *item,
                          struct span key, struct span *definition, struct arena *arena)
{
    struct span before = *definition;
    struct span project = project_name_of(jdoc_get_text(item, "key"));
    project = project.len && project_exists(kv, project) ? project : SPAN_NONE;
    const char *refusal = flagset_update(definition, item, project, arena), *state = NULL;
    if (refusal || flagset_is_killed_but_on(*definition, arena))
        return refusal;
    if (!jdoc_get(item, "percentage") && (jdoc_get(item, "users") || jdoc_get(item, "rules")) &&
        span_is(span_text(flagset_audience(*definition, arena)), "everyone"))
        state = "everyone still gets the flag; to limit it, set the percentage to 0";
    for (int rules = 1; rules >= 0 && before.len; rules--) {
        const struct jdoc *list = jdoc_get(item, rules ? "rules" : "users");
        const char *lost =
            list && list->n ? flagset_dropped_entries(before, *definition, rules, arena) : NULL;
        state = lost && state ? arena_format(arena, "%s; %s", lost, state) : lost ? lost : state;
    }
    warn(call, key, state, arena);
    return NULL;
}

/* Appends the write that the operation `item` amounts to. */
static enum err plan_operation(struct rest_call *call, const struct kv *kv, const struct jdoc *item,
                               struct arena *arena, struct buf *b, const char **detail)
{
    struct span environment = jdoc_get_text(item, "environment");
    struct span key = flagset_key(arena, environment.len ? environment : call->change->environment,
                                  jdoc_get_text(item, "key"));
    const struct jdoc *given = jdoc_get(item, "value");
    bool own = is_op(item, "disable"), updates = is_op(item, "update");
    const struct kv_version *v = given ? NULL
                                 : own ? kv_get(kv, key, 0)
                                       : flag_find_effective(kv, key, arena);
    struct span definition = given ? jdoc_serialize(given, arena) : v ? kv_value(v) : SPAN_NONE;
    const char *refusal = NULL;
    if (!given && !v && !updates) {
        refusal = own ? "this environment has no flag of its own with this name"
                      : err_native_text(ERR_FLAG_NOT_FOUND);
        return http_refuse(detail, own ? ERR_NOT_FOUND : ERR_FLAG_NOT_FOUND,
                           about(call, key, refusal, arena));
    }
    enum err e = v ? config_authorize_read(call->world, kv_key(v), SPAN_NONE) : ERR_OK;
    if (e != ERR_OK)
        return e;
    if (updates)
        refusal = update(call, kv, item, key, &definition, arena);
    else if (switches_off(item))
        refusal = switch_off(call, kv, item, key, &definition, arena);
    else
        definition = flagset_clear_switch(definition, arena);
    if (!refusal && !definition.len)
        refusal = "the flag's definition is damaged; write it again";
    append_write(item, definition, b);
    return refusal ? http_refuse(detail, ERR_BAD_REQUEST, about(call, key, refusal, arena))
                   : ERR_OK;
}

bool flag_plan_kill_switch(struct rest_call *call, const struct kv *kv, struct arena *arena,
                           struct http_answer *out)
{
    const char *detail = NULL;
    enum err e = ERR_OK;
    struct buf b;
    /* Report validation errors before reading the flag. For an invalid request, the caller's
     * permission to read the flag has not been checked. */
    if (call->change->n_faults) {
        change_problem(call->change, arena, out);
        return false;
    }
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; i < call->flag_switch->n && e == ERR_OK; i++)
        if (segment_is_update(&call->flag_switch->items[i]))
            e = segment_append_update(call, kv, &call->flag_switch->items[i], arena, &b, &detail);
        else
            e = plan_operation(call, kv, &call->flag_switch->items[i], arena, &b, &detail);
    e = expand(call, e, &b, arena, &detail);
    if (e != ERR_OK)
        http_build_error(e, detail, arena, out);
    return e == ERR_OK;
}
