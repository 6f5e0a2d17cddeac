/* Checks that the prerequisites of flags can be met after an apply. The validation of a write
 * requires only that they exist, because one flag at a time could never rename a variant. */
#include "api/rest/directory/directory_int.h"
#include "core/env/own.h"
#include "core/flag/flag.h"

enum { PAGE_KEYS = 100 };

void directory_warn_of_switch(struct directory *d, const struct managed_object *flag)
{
    directory_warn(d, "%s stays switched off; confman flag enable switches it on",
                   directory_label(flag->kind, flag->name, &d->scratch));
}

struct view {
    struct directory *d;
    bool after; /* The planned writes count as applied. */
    int steps;  /* that the search for a cycle may still take */
};

static struct span find_value(const struct view *v, const struct object_kind *kind,
                              struct span name)
{
    struct span key = directory_key(kind, name, &v->d->scratch);
    const struct change *x = v->after ? change_set_find(&v->d->writes, key) : NULL;
    const struct kv_version *stored = x ? NULL : kv_get(v->d->kv, key, 0);
    if (kind == KIND(FLAG) && (x || stored) && !config_caller_may_read(v->d->world, key))
        return SPAN("null");
    return x ? x->value : stored ? kv_value(stored) : SPAN_NONE;
}

/* Returns the flag that an environment has or inherits, or NULL if it is missing or hidden. */
static const struct jdoc *find_flag(const struct view *v, struct span at, struct span name)
{
    struct arena *arena = &v->d->scratch;
    for (int i = 0; at.len && i < ENVIRONMENT_LEVELS_MAX; i++) {
        struct span text = find_value(v, KIND(FLAG), ARENA_JOIN(arena, at, SPAN("/"), name));
        if (text.len) {
            const struct jdoc *flag = directory_parse_json(text, arena);
            return jdoc_is(flag, JDOC_OBJECT) ? flag : NULL;
        }
        text = find_value(v, KIND(ENVIRONMENT), at);
        at =
            text.len ? environment_parse_parent(text, arena) : own_environment_parent(v->d->kv, at);
    }
    return NULL;
}

static bool lacks_variant(const struct view *v, struct span at, const struct jdoc *need)
{
    const struct jdoc *flag = find_flag(v, at, jdoc_get_text(need, "flag"));
    const struct jdoc *variants = jdoc_get_typed(flag, "variants", JDOC_OBJECT);
    struct span variant = jdoc_get_text(need, "variant");
    return variants ? !jdoc_member(variants, variant)
                    : flag && !span_is(variant, "on") && !span_is(variant, "off");
}

static bool is_too_deep(struct view *v, struct span at, const struct jdoc *flag, int depth)
{
    const struct jdoc *list = jdoc_get_typed(flag, "prerequisites", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n && v->steps-- > 0; i++)
        if (depth >= FLAG_CHAIN_MAX ||
            is_too_deep(v, at, find_flag(v, at, jdoc_get_text(&list->items[i], "flag")), depth + 1))
            return true;
    return false;
}

/* A flag that is not written may keep a fault that it has already. */
static void check_flag(struct directory *d, struct span key, struct span text, bool is_written)
{
    struct view after = { d, true, FLAG_PREREQUISITE_STEPS_MAX }, before = { .d = d };
    struct managed_object x;
    struct span environment;
    if (!span_contains(text, SPAN("\"prerequisites\"")) || !directory_object_of_key(key, &x) ||
        x.kind != KIND(FLAG) || !config_caller_may_read(d->world, key))
        return;
    const struct jdoc *flag = directory_parse_json(text, &d->scratch);
    const struct jdoc *list = jdoc_get_typed(flag, "prerequisites", JDOC_ARRAY);
    (void)directory_split_name(x.kind, x.name, &environment);
    for (const struct jdoc *need = list ? list->items : NULL; need && need < list->items + list->n;
         need++)
        if (lacks_variant(&after, environment, need) &&
            (is_written || !lacks_variant(&before, environment, need)))
            directory_fail(d, ERR_BAD_REQUEST, &x,
                           "/prerequisites/%u: flag %.*s would have no variant \"%.*s\"",
                           need->place, SPAN_ARG(jdoc_get_text(need, "flag")),
                           SPAN_ARG(jdoc_get_text(need, "variant")));
    if (is_written && is_too_deep(&after, environment, flag, 0))
        directory_fail(d, ERR_BAD_REQUEST, &x,
                       "/prerequisites: they form a cycle, or a chain of more than 8 flags");
}

/* Checks the written flags, and then the stored ones if the apply writes any. */
bool directory_check_prerequisites(struct directory *d)
{
    struct kv_page page;
    if (d->at < d->writes.n) {
        const struct change *x = &d->writes.items[d->at++];
        check_flag(d, x->key, x->value, true);
        return true;
    }
    if (!d->flag_environments.n ||
        kv_page(d->kv, d->from.len ? d->from : keys_prefix(KEYS_FLAG), keys_prefix_end(KEYS_FLAG),
                kv_revision(d->kv), PAGE_KEYS, &d->scratch, &page) != ERR_OK)
        return false;
    for (size_t i = 0; i < page.n; i++)
        if (!change_set_find(&d->writes, kv_key(page.items[i])))
            check_flag(d, kv_key(page.items[i]), kv_value(page.items[i]), false);
    d->from = page.over ? SPAN_NONE : arena_copy(&d->arena, page.next);
    return !page.over;
}
