/* Sees a segment's condition as alternatives: a list of users, and rules. */
#include "base/format.h"
#include "core/flagset/flagset_int.h"
#include "core/flagset/segment.h"
#include "core/flagset/simple_rule.h"

#define USER_ID "{\"var\":\"targetingKey\"}"

struct parts {
    const struct fval *users; /* a list, or NULL */
    const struct fval *rules;
    uint32_t n_rules;
    const struct fval *description;
};

/* Returns the list of IDs if the condition tests only whether the user is in it. */
static const struct fval *users_of(const struct fval *condition, struct arena *arena)
{
    const struct fval *args = flagset_arguments(condition, "in");
    struct fval id;
    return args && args->n == 2 && args->items[1].type == FVAL_LIST &&
                   flagset_read(SPAN(USER_ID), arena, &id) && fval_same(&id, args->items)
               ? &args->items[1]
               : NULL;
}

static struct parts parts_of(struct span definition, struct arena *arena)
{
    struct fval all;
    struct parts p = { .users = NULL };
    const struct fval *condition =
        flagset_read(definition, arena, &all) ? fval_find(&all, SPAN("condition")) : NULL;
    if (!condition)
        return p;
    const struct fval *any = flagset_arguments(condition, "or");
    p.description = fval_find(&all, SPAN("description"));
    p.rules = any ? any->items : condition;
    p.n_rules = any ? any->n : condition->type != FVAL_FALSE;
    p.users = p.n_rules ? users_of(p.rules, arena) : NULL;
    p.rules += p.users != NULL;
    p.n_rules -= p.users != NULL;
    return p;
}

const char *segment_audience(struct span definition, struct span project, struct arena *arena)
{
    struct parts p = parts_of(definition, arena);
    struct buf b;
    buf_open(&b, arena->alloc);
    uint32_t n_users = p.users ? flagset_count_users(p.users) : 0;
    if (n_users)
        buf_format(&b, "%u user%s", n_users, n_users == 1 ? "" : "s");
    for (uint32_t i = 0; i < p.n_rules; i++) {
        size_t n;
        const struct span *words = flagset_describe_rules(&p.rules[i], project, arena, &n);
        buf_text(&b, b.len ? " plus " : "");
        buf_span(&b, n == 1 ? words[0] : SPAN("a custom rule"));
    }
    buf_text(&b, b.len ? "" : "nobody");
    return arena_take_text(arena, &b);
}

static bool is_list_of_texts(const struct jdoc *list)
{
    for (uint32_t i = 0; list->type == JDOC_ARRAY && i < list->n; i++)
        if (list->items[i].type != JDOC_STRING || !list->items[i].text.len)
            return false;
    return list->type == JDOC_ARRAY;
}

static struct span text_of(const struct fval *v, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    fval_write(v, &b);
    return arena_take(arena, &b);
}

/* Replaces the rules of `p` by those in words. */
static const char *take_rules(struct parts *p, const struct jdoc *texts, struct span project,
                              struct arena *arena)
{
    struct fval *condition = ARENA_NEW(arena, struct fval);
    struct span json;
    p->n_rules = texts->n;
    if (!texts->n)
        return NULL;
    const char *refusal = flagset_parse_rules(texts, project, arena, &json);
    if (refusal || !flagset_read(json, arena, condition))
        return refusal ? refusal : "the rules are too large";
    p->rules = texts->n > 1 ? flagset_arguments(condition, "or")->items : condition;
    return NULL;
}

static struct span encode(const struct parts *p, struct span users, struct span description,
                          struct arena *arena)
{
    size_t n = p->n_rules + (users.len > 0);
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_format(&b, "{\"condition\":%s", n > 1 ? "{\"or\":[" : n ? "" : "false");
    if (users.len)
        buf_span(&b, ARENA_JOIN(arena, SPAN("{\"in\":[" USER_ID ","), users, SPAN("]}")));
    for (uint32_t i = 0; i < p->n_rules; i++) {
        buf_text(&b, i || users.len ? "," : "");
        fval_write(&p->rules[i], &b);
    }
    buf_text(&b, n > 1 ? "]}" : "");
    if (description.len && !span_is(description, "\"\""))
        buf_span(&b, ARENA_JOIN(arena, SPAN(",\"description\":"), description));
    buf_u8(&b, '}');
    return arena_take(arena, &b);
}

const char *segment_update(struct span *definition, const struct jdoc *change, struct span project,
                           struct arena *arena)
{
    const struct jdoc *users = jdoc_get(change, "users"), *rules = jdoc_get(change, "rules");
    const struct jdoc *description = jdoc_get(change, "description");
    struct parts p = parts_of(*definition, arena);
    if (!users && !rules && !description)
        return "an update of a segment needs users, rules or a description";
    if ((users && !is_list_of_texts(users)) || (rules && !is_list_of_texts(rules)))
        return "users and rules must be lists of strings that are not empty";
    const char *refusal = rules ? take_rules(&p, rules, project, arena) : NULL;
    if (refusal)
        return refusal;
    struct span ids = users     ? flagset_user_list(jdoc_serialize(users, arena), arena)
                      : p.users ? text_of(p.users, arena)
                                : SPAN_NONE;
    struct span about = description     ? jdoc_serialize(description, arena)
                        : p.description ? text_of(p.description, arena)
                                        : SPAN_NONE;
    *definition = encode(&p, span_is(ids, "[]") ? SPAN_NONE : ids, about, arena);
    return segment_validate(*definition, arena);
}
