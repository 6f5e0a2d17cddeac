/* Finds the configs and flags that a write names, and checks their environments against the
 * projects that own them. */
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"
#include "api/rest/change/transaction.h"
#include "core/config/change/segments.h"
#include "core/config/project.h"
#include "core/flagset/segment.h"

/* True if `a` and `b` are store keys in one environment whose names belong to one project. */
static bool same_owner(struct span a, struct span b)
{
    struct span name = a;
    for (int i = 0; i < 3; i++) /* "confman/KIND/ENVIRONMENT/" */
        span_cut(&name, '/');
    size_t len = a.len - name.len + project_name_of(name).len + 1;
    return project_name_of(name).len && span_starts(b, span_of(a.data, len));
}

/* True if the set also writes the record of the key's project, and that lists its environment. */
static bool joins_project(const struct change_set *c, struct span key, struct arena *arena)
{
    struct change_subject s = change_subject_of(key);
    struct span name = project_name_of(s.name);
    const struct change *record = change_set_find(c, project_record_key(name, arena));
    struct project p;
    return record && project_parse(name, record->value, arena, &p) &&
           project_has(p.environments, s.environment);
}

const char *rest_check_planned_environments(const struct rest_call *call, const struct kv *kv,
                                            struct arena *arena)
{
    const struct change_set *c = call->change;
    const struct change *last = NULL;
    const char *error = NULL;
    struct arena scratch;
    /* A rollback of everything takes the environments from the history. */
    if (call->consent.restores_all || c->only_lists)
        return NULL;
    /* The items of a transaction can name their own environments, which check_list has seen. */
    bool named = call->names_environment || call->route == ROUTE_TXN;
    arena_open(&scratch, arena->alloc);
    for (const struct change *x = c->items; x < c->items + c->n && !error; x++) {
        if (last && last->deletes == x->deletes && same_owner(last->key, x->key))
            continue;
        last = x;
        arena_reset(&scratch);
        if (!joins_project(c, x->key, &scratch))
            error = project_environment_error(call->world, kv, x, named, &scratch);
    }
    error = error ? arena_text(arena, span_text(error)) : NULL;
    arena_close(&scratch);
    return error;
}

/* Each item of a transaction, draft or rollout can name an environment of its own. */
static const char *check_list(const struct rest_call *call, const struct change_set *c,
                              const struct kv *kv, struct arena *arena)
{
    struct span fallback = c->environment;
    bool named = call->names_environment;
    const char *error = NULL;
    struct draft edited;
    if (!c->environment.len) { /* An edit keeps the environment of its draft. */
        if (!draft_find(kv, c->draft->id, arena, &edited))
            return NULL;
        fallback = edited.environment;
        named = !span_is(edited.environment, "default");
    }
    for (uint32_t i = 0; i < c->list->n && !error; i++) {
        const struct jdoc *item = &c->list->items[i];
        struct span kind = jdoc_get_text(item, "kind"), own = jdoc_get_text(item, "environment");
        struct span environment = own.len ? own : fallback;
        struct span name = jdoc_get_text(item, "key");
        if (span_is(kind, "environment") || span_is(kind, "flagset") || span_is(kind, "schema") ||
            !environment_name_is_valid(environment))
            continue;
        struct change x = { .key = span_is(kind, "segment") ? segment_key(arena, environment, name)
                                   : span_is(kind, "flag")
                                       ? flagset_key(arena, environment, name)
                                       : config_build_store_key(arena, environment, name),
                            .deletes = span_is(jdoc_get_text(item, "op"), "delete") };
        error = project_environment_error(call->world, kv, &x, named || own.len, arena);
    }
    return error;
}

/* The prefix of an import or rollback is checked like the name of a config. */
static const char *check_scope(const struct rest_call *call, const struct kv *kv,
                               struct arena *arena)
{
    const struct change_set *c = call->change;
    struct change x = { .key = SPAN_NONE };
    const char *error = NULL;
    for (size_t i = 0; i < c->n_keys && !error; i++) {
        x.key = c->keys[i];
        error = project_environment_error(call->world, kv, &x, call->names_environment, arena);
    }
    x.key = c->import     ? import_get_target_key_prefix(c, arena)
            : c->n_scopes ? c->scopes[0]
                          : SPAN_NONE;
    return error ? error
                 : project_environment_error(call->world, kv, &x, call->names_environment, arena);
}

const char *rest_check_named_environments(const struct rest_call *call, const struct kv *kv,
                                          struct arena *arena)
{
    const struct change_set *c = call->rollout ? call->rollout->start.set : call->change;
    if (c && c->list)
        return check_list(call, c, kv, arena);
    if (call->route == ROUTE_IMPORT || call->route == ROUTE_ROLLBACK ||
        call->route == ROUTE_PROMOTE)
        return check_scope(call, kv, arena);
    if ((call->route != ROUTE_CONFIG && call->route != ROUTE_FLAG) ||
        !(call->writes || call->deletes))
        return NULL;
    const struct kv_op *op = call->request.txn.success;
    struct change x = { .key = call->deletes ? op->del.key : op->put.key,
                        .deletes = call->deletes };
    return project_environment_error(call->world, kv, &x, call->names_environment, arena);
}
