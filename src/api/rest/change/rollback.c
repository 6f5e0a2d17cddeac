/* Rollback: what is asked. */
#include "api/rest/change/change.h"
#include "base/format.h"
#include "core/config/restore/project_rollback.h"
#include "core/flagset/segment.h"

static struct span scope(struct arena *arena, enum keys_prefix_id root, struct span environment,
                         struct span rest)
{
    return ARENA_JOIN(arena, keys_prefix(root), environment, SPAN("/"), rest);
}

/* The keys of flags and segments differ only in their ends. */
static void name_segments(struct change_set *c, struct span kind, struct arena *arena)
{
    for (size_t i = 0; span_is(kind, "segment") && i < c->n_keys; i++)
        c->keys[i] = segment_stored_name(c->keys[i], arena);
}

static enum err read_keys(struct change_set *c, const struct jdoc *keys, enum keys_prefix_id root,
                          struct arena *arena, const char **detail)
{
    *detail = "/keys: must be an array of at most 120 keys";
    if (!jdoc_is(keys, JDOC_ARRAY) || !keys->n || keys->n > TXN_CHANGES_MAX)
        return ERR_BAD_REQUEST;
    c->keys = ARENA_ARRAY(arena, struct span, keys->n);
    for (uint32_t i = 0; i < keys->n; i++) {
        const struct jdoc *k = &keys->items[i];
        *detail = k->type == JDOC_STRING ? config_key_validation_error(k->text)
                                         : "/keys: must be strings";
        if (*detail)
            return ERR_BAD_REQUEST;
        c->keys[c->n_keys++] = scope(arena, root, c->environment, k->text);
    }
    return ERR_OK;
}

/* A key, keys, all below a prefix (of one environment's configs or flags), or everything. */
static enum err read_scope(struct change_set *c, const struct jdoc *body, bool names_environment,
                           struct arena *arena, const char **detail)
{
    static const enum keys_prefix_id roots[] = { KEYS_CONFIG, KEYS_FLAG, KEYS_FLAGSET, KEYS_ENV };
    const struct jdoc *keys = jdoc_get(body, "keys");
    struct span kind = SPAN("config"), key = SPAN_NONE, prefix = SPAN_NONE;
    bool everything = false;
    enum err e = change_text(body, "kind", 10, arena, &kind, detail);
    if (e == ERR_OK)
        e = change_text(body, "key", CONFIG_KEY_MAX, arena, &key, detail);
    if (e == ERR_OK)
        e = change_text(body, "prefix", CONFIG_KEY_MAX, arena, &prefix, detail);
    if (e == ERR_OK)
        e = change_yes(body, "everything", arena, &everything, detail);
    if (e != ERR_OK)
        return e;
    *detail = "/kind: must be config or flag, or with key or keys also segment";
    bool segments = span_is(kind, "segment") && (keys || key.len);
    if (!span_is(kind, "config") && !span_is(kind, "flag") && !segments)
        return ERR_BAD_REQUEST;
    enum keys_prefix_id root = span_is(kind, "config") ? KEYS_CONFIG : KEYS_FLAG;
    bool has_prefix = jdoc_get(body, "prefix") != NULL;
    *detail = "give one of key, keys, prefix (an empty one is the whole environment) and "
              "everything: true";
    if (everything + has_prefix + (keys != NULL) + (key.len > 0) != 1)
        return ERR_BAD_REQUEST;
    *detail = "everything covers all environments and kinds; to narrow it, give an empty prefix";
    if (everything && (names_environment || jdoc_get(body, "kind")))
        return ERR_BAD_REQUEST;
    c->scopes = ARENA_ARRAY(arena, struct span, sizeof(roots) / sizeof(roots[0]));
    if (keys) {
        e = read_keys(c, keys, root, arena, detail);
    } else if (everything) {
        for (size_t i = 0; i < sizeof(roots) / sizeof(roots[0]); i++)
            c->scopes[c->n_scopes++] = keys_prefix(roots[i]);
    } else if (has_prefix) {
        c->scopes[c->n_scopes++] = scope(arena, root, c->environment, prefix);
    } else {
        c->keys = ARENA_NEW(arena, struct span);
        c->keys[c->n_keys++] = scope(arena, root, c->environment, key);
    }
    name_segments(c, kind, arena);
    return e;
}

/* The ranges that it looks at must be readable, all of them. */
static void ask_first(struct rest_call *call, struct arena *arena)
{
    const struct change_set *c = call->change;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, c->n_keys + c->n_scopes);
    size_t n = 0;
    for (size_t i = 0; i < c->n_keys; i++)
        ops[n++] = (struct kv_op){ .type = KV_OP_RANGE,
                                   .range = { .key = c->keys[i], .keys_only = true } };
    for (size_t i = 0; i < c->n_scopes; i++) {
        ops[n].type = KV_OP_RANGE;
        ops[n].range = (struct kv_range){ .key = c->scopes[i], .limit = 1, .keys_only = true };
        ops[n++].range.range_end = kv_prefix_end(c->scopes[i], arena);
    }
    call->request.type = REQUEST_TXN;
    call->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
}

/* Where to: a revision, a time, or a version of one key. */
static enum err read_target(struct change_set *c, const struct jdoc *body, struct arena *arena,
                            const char **detail)
{
    const struct jdoc *time = jdoc_get(body, "time");
    c->has_version = jdoc_get(body, "version") != NULL;
    c->has_time = time != NULL;
    enum err e = change_count(body, "revision", arena, &c->revision, detail);
    if (span_is(jdoc_get_text(body, "version"), "previous"))
        c->version = -1;
    else if (e == ERR_OK)
        e = change_count(body, "version", arena, &c->version, detail);
    if (e != ERR_OK)
        return e;
    *detail = "/time: must be a time like 2026-11-21T09:00:00Z, or milliseconds since 1970";
    if (time && ((!jdoc_is(time, JDOC_STRING) && !jdoc_is(time, JDOC_NUMBER)) ||
                 !moment_read(time->text, &c->at_ms)))
        return ERR_BAD_REQUEST;
    *detail = "/revision: must say which to go back to, 1 or more; or give a time, or a version of "
              "one key";
    bool revision = jdoc_get(body, "revision") != NULL;
    if (revision + c->has_time + c->has_version != 1 || (revision && c->revision < 1))
        return ERR_BAD_REQUEST;
    *detail = "/version: goes with one key";
    return c->has_version && !jdoc_get(body, "key") ? ERR_BAD_REQUEST : ERR_OK;
}

static enum err read_backup(struct rest_call *call, const struct jdoc *body, struct arena *arena,
                            const char **detail)
{
    static const char *const members[] = { "keys", "root_keys", "namespace_keys", NULL };
    const struct jdoc *backup = jdoc_get(body, "backup");
    *detail = "a backup's keys are the state to restore, so leave out time and revision";
    if (jdoc_get(body, "time") || jdoc_get(body, "revision"))
        return ERR_BAD_REQUEST;
    enum err e = change_members(backup, members, arena, detail);
    if (e != ERR_OK)
        return e;
    call->consent.accepted = false; /* Nothing shows that these values were ever validated. */
    *detail = project_backup_read(call->change, backup, arena);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

/* The planner checks the permissions, because only the store knows the project's environments. */
static enum err read_project(struct rest_call *call, const struct jdoc *body, struct arena *arena,
                             const char **detail)
{
    static const char *const members[] = { "project", "revision",    "time",       "backup",
                                           "secrets", "environment", "change_log", NULL };
    struct change_set *c = call->change;
    struct project_rollback *r = c->project = ARENA_NEW(arena, struct project_rollback);
    r->name = jdoc_get_text(body, "project");
    r->environment = call->names_environment ? c->environment : SPAN_NONE;
    r->arena = arena;
    c->plan = change_set_plan_project_rollback;
    c->gathers = call->names_environment = true;
    enum err e = change_members(body, members, arena, detail);
    if (e == ERR_OK)
        e = change_yes(body, "secrets", arena, &r->secrets, detail);
    if (e != ERR_OK)
        return e;
    if ((*detail = project_name_error(r->name)))
        return ERR_BAD_REQUEST;
    c->secrets = r->secrets ? secret_writes_open(arena) : NULL;
    ask_first(call, arena);
    return jdoc_get(body, "backup") ? read_backup(call, body, arena, detail)
                                    : read_target(c, body, arena, detail);
}

static enum err read_environment(const struct http_request *http, const struct jdoc *body,
                                 struct arena *arena, struct rest_call *call, const char **detail)
{
    struct span *environment = &call->change->environment, in_query = SPAN_NONE;
    bool named = false;
    enum err e = change_text(body, "environment", ENVIRONMENT_NAME_MAX, arena, environment, detail);
    if (e == ERR_OK)
        e = http_query(http->query, "environment", arena, &in_query, &named);
    if (e != ERR_OK)
        return e;
    if (named && !span_equal(in_query, *environment))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the query and the body name different environments; give only one");
    call->names_environment = named || jdoc_get(body, "environment");
    *detail = ENVIRONMENT_RULE;
    return environment_name_is_valid(*environment) ? ERR_OK : ERR_BAD_REQUEST;
}

enum err rollback_call(const struct http_request *http, struct arena *arena, struct rest_call *call,
                       const char **detail)
{
    static const char *const members[] = { "revision", "time",        "version",    "kind",
                                           "key",      "keys",        "prefix",     "everything",
                                           "project",  "environment", "change_log", "undo",
                                           NULL };
    struct change_set *c = call->change;
    struct jdoc *body;
    c->plan = change_set_plan_rollback;
    c->verb = "Roll back";
    call->consent.accepted = true;
    enum err e = change_body(arena_copy(arena, http->body), arena, &body, detail);
    if (e == ERR_BODY_TOO_LARGE)
        return http_refuse(detail, e,
                           "a rollback's request can have 8 MiB and about 65,000 keys of a backup; "
                           "restore one environment at a time");
    if (e == ERR_OK && jdoc_get(body, "undo"))
        return undo_call(body, arena, call, detail);
    if (e == ERR_OK && !jdoc_get(body, "project"))
        e = change_members(body, members, arena, detail);
    if (e == ERR_OK)
        e = change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, detail);
    if (e == ERR_OK)
        e = read_environment(http, body, arena, call, detail);
    if (e != ERR_OK)
        return e;
    if (jdoc_get(body, "project"))
        return read_project(call, body, arena, detail);
    e = read_target(c, body, arena, detail);
    if (e == ERR_OK)
        e = read_scope(c, body, call->names_environment, arena, detail);
    c->gathers = c->n_scopes > 0 || c->n_keys > change_set_txn_changes_max(c);
    call->consent.restores_all = jdoc_get_bool(body, "everything");
    if (e == ERR_OK)
        ask_first(call, arena);
    return e;
}
