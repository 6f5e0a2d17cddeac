/* Words the refusal of a native request: which grant is missing and, for a member of a project,
 * which of its roles would do. This runs only after the request has been denied. */
#include "api/rest/access/audit.h"
#include "api/rest/secret/secret.h"
#include "api/rest/service/service.h"
#include "base/text.h"
#include "core/config/change/segments.h"
#include "core/project/words.h"
#include "node/explain/explain.h"
#include "node/explain/explain_int.h"
#include "node/registry/registry.h"
#include "node/vault/explain.h"

struct denial {
    struct node *node;
    const struct machine *machine;
    struct arena *arena;
    struct span user;
    struct span environment;         /* that the user has asked about; may be empty */
    const struct project_role *role; /* of the user in the project of the request, or NULL */
};

/* A key or prefix, split into the parts that a grant names. */
struct target {
    int keys;          /* its row of keys.def, or -1 */
    struct span place; /* the environment or namespace */
    struct span name;  /* the rest; empty for the whole place */
    bool is_segment;
};

static bool allows(const struct machine *m, struct span user, struct call_resource need)
{
    return explain_permits(m, user, call_resource_to_request(need));
}

/* A later page of a list starts inside the list's prefix, so the prefix is taken from its end. */
static struct span key_or_prefix(struct call_resource need, struct arena *arena)
{
    struct span prefix = span_of(need.key.data, need.range_end.len);
    bool is_prefix = prefix.len && prefix.len <= need.key.len &&
                     span_equal(kv_prefix_end(prefix, arena), need.range_end);
    return is_prefix ? prefix : need.key;
}

static struct span unescape(struct span name, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, name.len + 1);
    return span_of(out, percent_decode(name, out));
}

static struct target target_of(struct call_resource need, struct arena *arena)
{
    struct target t = { .name = key_or_prefix(need, arena) };
    t.keys = keys_find_reserved_prefix(t.name);
    if (t.keys < 0)
        return t;
    struct change_subject s = change_subject_of(t.name);
    if (s.environment.len)
        return (struct target){ t.keys, s.environment, s.name, strcmp(s.kind, "segment") == 0 };
    t.name = span_from(t.name, keys_rows[t.keys].prefix.len);
    if (t.keys == KEYS_SEAL && t.name.len)
        t.name = span_from(t.name, 1);
    if (t.keys != KEYS_SCHEMA)
        t.place = span_cut(&t.name, '/');
    if (t.keys == KEYS_SERVICE) {
        t.name = unescape(span_cut(&t.name, '/'), arena);
        t.place = unescape(t.place, arena);
    }
    return t;
}

static bool is_config_or_flag(const struct target *t)
{
    return t->keys == KEYS_CONFIG || t->keys == KEYS_FLAG;
}

static const char *name_or(const struct target *t, const char *everything, struct arena *arena)
{
    return t->name.len ? arena_text(arena, t->name) : everything;
}

static const char *describe_other(const struct target *t, bool reads, struct arena *arena)
{
    if (t->keys < 0)
        return arena_format(arena, "the permission %s on %s", reads ? "read" : "write",
                            name_or(t, "all keys", arena));
    if (t->keys == KEYS_SCHEMA)
        return arena_format(arena, "%s on %s", reads ? "read" : "admin",
                            name_or(t, "all configs", arena));
    if ((t->keys == KEYS_FLAGSET || t->keys == KEYS_ENV) && !reads)
        return arena_format(arena, "admin in %.*s", SPAN_ARG(t->place));
    if (t->keys == KEYS_FLAGSET)
        return arena_format(arena, "a grant in %.*s, to read its shared flag rules",
                            SPAN_ARG(t->place));
    if (t->keys == KEYS_ENV)
        return "a grant in some environment";
    if (t->keys == KEYS_DRAFT)
        return "propose in some environment";
    if ((t->keys == KEYS_SEAL || t->keys == KEYS_NAMESPACE) && t->place.len)
        return t->keys == KEYS_SEAL
                   ? arena_format(arena, "admin in namespace %.*s", SPAN_ARG(t->place))
                   : "the role root, or a permission on the settings of the namespace";
    return arena_format(arena, "the role root, or a permission on %.*s",
                        SPAN_ARG(keys_rows[t->keys].prefix));
}

static const char *describe(const struct target *t, enum call_verb verb, struct arena *arena)
{
    bool reads = verb == CALL_READ;
    if (verb == CALL_ADMIN)
        return "the role root";
    if (is_config_or_flag(t))
        return arena_format(arena, "%s on %s in %.*s",
                            reads              ? "read"
                            : verb == CALL_PUT ? "put"
                                               : "delete",
                            name_or(t, t->keys == KEYS_FLAG ? "all flags" : "all configs", arena),
                            SPAN_ARG(t->place));
    if (t->keys == KEYS_SECRET)
        return arena_format(arena, "%s on %s in namespace %.*s", reads ? "reveal" : "write",
                            name_or(t, "all secrets", arena), SPAN_ARG(t->place));
    if (t->keys == KEYS_SERVICE)
        return arena_format(arena, "%s on %s%s in service namespace %.*s", reads ? "read" : "write",
                            t->name.len ? "the service " : "", name_or(t, "all services", arena),
                            SPAN_ARG(t->place));
    return describe_other(t, reads, arena);
}

/* ---- projects ---- */

static bool find_membership(const struct denial *d, const struct target *t,
                            struct project_role *out)
{
    const struct machine *m = d->machine;
    struct auth_names roles = auth_roles_of(m->auth, d->user);
    struct project p;
    if (t->keys != KEYS_SERVICE) {
        struct span name = t->keys == KEYS_SECRET || t->keys == KEYS_SEAL ? t->place
                           : is_config_or_flag(t) || t->keys == KEYS_SCHEMA
                               ? project_name_of(t->name)
                               : SPAN_NONE;
        return project_exists(m->kv, name) && project_role_of(m->auth, d->user, name, out);
    }
    for (size_t i = 0; i < roles.n; i++)
        if (project_role_parse(roles.items[i], out) &&
            project_load(m->kv, out->project, d->arena, &p) && project_has(p.services, t->name))
            return project_role_of(m->auth, d->user, p.name, out);
    return false;
}

static bool may_propose(const struct denial *d, const struct machine *m, const struct target *t,
                        struct call_resource need)
{
    return is_config_or_flag(t) && need.verb != CALL_READ && !need.range_end.len &&
           draft_authorize_action_on_key(explain_user_callbacks(d->node, m, d->user, d->arena),
                                         m->kv, DRAFT_PROPOSE, need.key, d->arena) == ERR_OK;
}

/* Names the lowest member role that would do. */
static const char *advise_role(const struct denial *d, struct span project, const struct target *t,
                               struct call_resource need)
{
    struct project_role r = { .project = project, .kind = PROJECT_VIEWER };
    for (; r.kind <= PROJECT_OWNER; r.kind++) {
        struct machine *lone =
            explain_open_lone_role(d->machine, d->user, project_role_name(r, d->arena), d->arena);
        bool directly = allows(lone, d->user, need);
        bool suffices = directly || may_propose(d, lone, t, need);
        auth_close(lone->auth);
        if (suffices)
            return arena_format(d->arena, "this needs %s%s", project_role_noun(r.kind, d->arena),
                                directly ? "" : "'s draft");
    }
    return "no role of the project allows this, so ask root";
}

static const char *describe_action(const struct target *t, enum call_verb verb, struct arena *arena)
{
    const char *word = verb == CALL_READ ? "read" : verb == CALL_DELETE ? "delete" : "change";
    if (is_config_or_flag(t))
        return arena_format(arena, "%s %s in %.*s", word, name_or(t, "everything", arena),
                            SPAN_ARG(t->place));
    if (t->keys == KEYS_SECRET)
        return arena_format(arena, "%s %s%s", verb == CALL_READ ? "reveal" : word,
                            t->name.len ? "the secret " : "", name_or(t, "all secrets", arena));
    if (t->keys == KEYS_SERVICE)
        return arena_format(arena, "%s %s in the namespace %.*s",
                            verb == CALL_READ ? "look up" : "register",
                            name_or(t, "all services", arena), SPAN_ARG(t->place));
    if (t->keys == KEYS_SCHEMA)
        return arena_format(arena, "%s the schema of %s", word, name_or(t, "all configs", arena));
    if (t->keys == KEYS_FLAGSET || t->keys == KEYS_ENV)
        return arena_format(arena, "%s the %s of environment %.*s", word,
                            t->keys == KEYS_ENV ? "parent" : "shared flag rules",
                            SPAN_ARG(t->place));
    return "do this";
}

/* Returns NULL unless the target is a config or flag in an environment that the project lacks. */
static const char *advise_environment(const struct denial *d, struct span project,
                                      const struct target *t)
{
    struct project p;
    if (!is_config_or_flag(t) || !project_load(d->machine->kv, project, d->arena, &p) ||
        project_scope_find(project_scope(d->machine->kv, &p, d->arena), t->place))
        return NULL;
    const char *text =
        arena_format(d->arena, "the project has no environment %.*s", SPAN_ARG(t->place));
    struct project_names all = project_environment_names(d->machine->kv, &p, d->arena);
    for (size_t i = 0; i < all.n; i++) {
        struct span name = own_environment_shorten(d->machine->kv, project, all.items[i]);
        text = arena_format(d->arena, "%s%s %.*s", text, i ? "," : "; it has", SPAN_ARG(name));
    }
    return text;
}

static const char *advise(const struct denial *d, struct project_role role, const struct target *t,
                          struct call_resource need)
{
    const char *text = advise_environment(d, role.project, t);
    if (text)
        return text;
    if (may_propose(d, d->machine, t, need))
        return t->keys == KEYS_FLAG && !t->is_segment
                   ? "this needs a draft (--draft), but an approver can switch it off without one"
                   : "this needs a draft (--draft)";
    if (role.kind == PROJECT_APP && need.verb == CALL_READ &&
        (is_config_or_flag(t) || t->keys == KEYS_SECRET))
        return "a key works only in its own environment";
    return advise_role(d, role.project, t, need);
}

/* Returns NULL for others, who must not learn that the project exists, and for the configs, flags
 * and secrets of others, which need an ordinary grant. */
static const char *explain_to_member(const struct denial *d, const struct target *t,
                                     struct call_resource need)
{
    struct project_role role;
    if (!find_membership(d, t, &role)) {
        if (!d->role || is_config_or_flag(t) || t->keys == KEYS_SECRET)
            return NULL;
        role = *d->role;
    }
    struct target shown = *t;
    shown.place = own_environment_shorten(d->machine->kv, role.project, t->place);
    return project_denial_text(role, describe_action(&shown, need.verb, d->arena),
                               advise(d, role, t, need), d->arena);
}

/* A key's user has a name that the team never chose. */
static const char *name_caller(const struct denial *d)
{
    struct project_role role;
    return project_key_of(d->machine->auth, d->user, &role) ? project_describe_role(role, d->arena)
                                                            : arena_text(d->arena, d->user);
}

/* ---- the message ---- */

static bool is_inherited(const struct denial *d, const struct target *t)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    if (!d->environment.len || (!is_config_or_flag(t) && t->keys != KEYS_FLAGSET))
        return false;
    size_t n = environment_load_current_ancestry(d->machine->kv, d->environment, d->arena, chain);
    for (size_t i = 1; i < n; i++)
        if (span_equal(chain[i], t->place))
            return true;
    return false;
}

static const char *explain_policy(const struct denial *d, struct secret_access access)
{
    struct can_i_result r;
    return vault_explain_deny(d->node, d->machine->auth, d->user, &access, d->arena, &r)
               ? arena_format(d->arena, "%s: %s", err_native_text(ERR_PERMISSION_DENIED), r.reason)
               : NULL;
}

static const char *explain_need(const struct denial *d, struct call_resource need)
{
    if (allows(d->machine, d->user, need))
        return explain_policy(d, (struct secret_access){ SECRET_GET, need.key,
                                                         need.range_end.len > 0, need.range_end });
    struct target t = target_of(need, d->arena);
    bool inherited = need.verb == CALL_READ && is_inherited(d, &t);
    /* Naming the ancestor would tell a user without any access that the key exists there. */
    if (inherited && is_config_or_flag(&t) && !need.range_end.len) {
        struct call_resource own = need;
        own.key = ARENA_JOIN(d->arena, keys_rows[t.keys].prefix, d->environment, SPAN("/"),
                             span_from(need.key, keys_rows[t.keys].prefix.len + t.place.len + 1));
        const char *text = explain_need(d, own);
        if (text)
            return text;
    }
    const char *text = explain_to_member(d, &t, need);
    if (text)
        return text;
    return arena_format(
        d->arena, "%s: %s needs %s%s", err_native_text(ERR_PERMISSION_DENIED), name_caller(d),
        describe(&t, need.verb, d->arena),
        inherited && is_config_or_flag(&t)
            ? arena_format(d->arena, ", which %.*s inherits from", SPAN_ARG(d->environment))
            : "");
}

const char *explain_denial(struct node *n, struct span user, const struct call_resource *needs,
                           size_t n_needs)
{
    struct target first = target_of(needs[0], &n->turn);
    struct denial d = { n, &n->machine, &n->turn, user, first.place, NULL };
    struct project_role role;
    const char *text = NULL;
    for (size_t i = 0; i < n_needs && !text && auth_who(n->machine.auth, user); i++)
        text = explain_need(&d, needs[i]);
    if (!text || !find_membership(&d, &first, &role))
        return text;
    return arena_format(d.arena, "%s (%s)", text,
                        project_help_text(n->machine.auth, role, d.arena));
}

/* ---- what a REST request needs ---- */

static const char *explain_range(const struct denial *d, enum call_verb verb, struct span key,
                                 struct span range_end)
{
    return explain_need(d, (struct call_resource){ verb, key, range_end });
}

/* The server compares a key before it writes it, which needs the permission to read. */
static const char *explain_write(const struct denial *d, enum call_verb verb, struct span key)
{
    const char *text = explain_range(d, verb, key, SPAN_NONE);
    return text ? text : explain_range(d, CALL_READ, key, SPAN_NONE);
}

/* The compares are left out, because the server adds some on keys that the caller did not name. */
static const char *explain_txn(const struct denial *d, const struct kv_txn *t)
{
    const char *text = NULL;
    for (const struct kv_op *op = t->success; op < t->success + t->n_success && !text; op++) {
        struct span key = op->type == KV_OP_PUT ? op->put.key : op->del.key;
        if (op->type == KV_OP_RANGE)
            text = explain_range(d, CALL_READ, op->range.key, op->range.range_end);
        else if (op->type == KV_OP_TXN)
            text = explain_txn(d, op->txn);
        else if (!span_starts(key, keys_prefix(KEYS_LOG)) &&
                 !span_equal(key, keys_prefix(KEYS_FENCE)))
            text = explain_write(d, op->type == KV_OP_PUT ? CALL_PUT : CALL_DELETE, key);
    }
    return text;
}

static const char *explain_request(const struct denial *d, const struct request *r)
{
    if (r->type == REQUEST_RANGE)
        return explain_range(d, CALL_READ, r->range.key, r->range.range_end);
    if (r->type == REQUEST_WATCH_ADD)
        return explain_range(d, CALL_READ, r->watch.key, r->watch.range_end);
    if (r->type == REQUEST_PUT)
        return explain_write(d, CALL_PUT, r->put.key);
    if (r->type == REQUEST_DELETE)
        return explain_range(d, CALL_DELETE, r->del.key, r->del.range_end);
    if (r->type == REQUEST_TXN)
        return explain_txn(d, &r->txn);
    if (r->type == REQUEST_NONE || explain_permits(d->machine, d->user, *r))
        return NULL;
    return explain_range(d, CALL_ADMIN, SPAN_NONE, SPAN_NONE);
}

/* A transaction first reads its keys, but a grant to read them would not be enough. */
static const char *explain_changes(const struct denial *d, const struct change_set *c)
{
    const char *text = NULL;
    for (size_t i = 0; c && (!c->gathers || c->project) && i < c->n && !text; i++)
        text = explain_write(d, c->items[i].deletes ? CALL_DELETE : CALL_PUT, c->items[i].key);
    return text;
}

static const char *explain_service(const struct denial *d, const struct service_request *s)
{
    if (!s->name.len)
        return NULL;
    return explain_need(
        d, s->verb >= SERVICE_NAMES
               ? registry_acl_resource_for_lookup(s->ns, s->name, d->arena)
               : registry_instance_acl_resource(s->ns, s->name, SPAN("-"), SPAN("-"), d->arena));
}

/* Some handlers give the pipeline resources instead of a store request. Only a document's keys are
 * known to come from the caller. */
static const char *explain_resources(const struct denial *d, const struct call *call)
{
    const struct call_request *request = call_get_running_request(call);
    const char *text = NULL;
    for (size_t i = 0; request && i < request->n_resources && !text; i++)
        if (request->resources[i].verb == CALL_ADMIN || call->rest->route == ROUTE_DOCUMENT)
            text = explain_need(d, request->resources[i]);
    return text;
}

static bool writes_secret(const struct secret_ask *a)
{
    return (a->verb >= SECRET_PUT && a->verb <= SECRET_PATCH) || a->verb == SECRET_SETTINGS_PUT;
}

static const char *explain_secret(const struct denial *d, const struct rest_call *rest)
{
    const char *text = writes_secret(rest->secret)
                           ? explain_write(d, CALL_PUT, rest->request.range.key)
                           : explain_request(d, &rest->request);
    return text ? text : explain_policy(d, rest_secret_access(rest, d->arena));
}

/* A project's roles reach the audit log without a grant, so their grants cannot give the advice. */
static const char *explain_audit(const struct denial *d, const struct rest_call *rest)
{
    const struct machine *m = d->machine;
    struct auth_names held = auth_roles_of(m->auth, d->user);
    struct project_role role;
    for (size_t i = 0; !rest->audit->project.len && i < held.n; i++)
        if (project_role_parse(held.items[i], &role) &&
            project_may_audit(m->kv, m->auth, d->user, role.project, d->arena))
            return project_denial_text(role, "search the whole audit log",
                                       arena_format(d->arena,
                                                    "search the project's part with --project %.*s",
                                                    SPAN_ARG(role.project)),
                                       d->arena);
    return d->role
               ? project_denial_text(*d->role, "do this search",
                                     "a project's audit log needs its auditor or owner", d->arena)
               : explain_request(d, &rest->request);
}

/* True if the keys of the store request can come from a stored object, such as a draft, that the
 * caller is not allowed to see. */
static bool has_stored_keys(const struct rest_call *rest)
{
    if (rest->route == ROUTE_TXN || rest->route == ROUTE_IMPORT)
        return rest->change && rest->change->services; /* An instance can replace another one. */
    return (rest->change && !rest->change->project) || rest->rollout ||
           rest->route == ROUTE_CONFLICT;
}

/* Returns an empty span unless the call comes from a known user. */
static struct span caller_of(const struct call *call)
{
    const struct config_callbacks *world = call->rest->world;
    const struct auth *auth = call->node->machine.auth;
    struct request who = call_resource_to_request((struct call_resource){ .verb = CALL_USER });
    bool known = auth_enabled(auth) && world && world->permits(world->context, &who) == ERR_OK &&
                 auth_who(auth, who.author);
    return known ? who.author : SPAN_NONE;
}

/* Returns the name of the config, flag or prefix that the request is about, or an empty span. */
static struct span name_in_request(const struct rest_call *rest)
{
    const struct change_set *c = rest->change;
    struct change_subject first = change_subject_of(c && c->n ? c->items[0].key : SPAN_NONE);
    return first.environment.len ? first.name : rest->key.len ? rest->key : rest->prefix;
}

/* Returns the project in which the user has roles, or an empty span unless there is exactly one. */
static struct span only_project_of(const struct auth *auth, struct span user)
{
    struct auth_names held = auth_roles_of(auth, user);
    struct span name = SPAN_NONE;
    struct project_role role;
    for (size_t i = 0; i < held.n; i++) {
        if (!project_role_parse(held.items[i], &role))
            continue;
        if (name.len && !span_equal(role.project, name))
            return SPAN_NONE;
        name = role.project;
    }
    return name;
}

static bool find_caller_role(const struct call *call, struct span user, struct project_role *out)
{
    const struct rest_call *rest = call->rest;
    const struct machine *m = &call->node->machine;
    struct span named = name_in_request(rest);
    struct span name = rest->secret                        ? rest->secret->name_space
                       : project_name_of(named).len        ? project_name_of(named)
                       : project_exists(m->kv, rest->part) ? rest->part
                       : named.len                         ? SPAN_NONE
                                                           : only_project_of(m->auth, user);
    return project_exists(m->kv, name) && project_role_of(m->auth, user, name, out);
}

const char *explain_rest_help(struct call *call)
{
    struct span user = caller_of(call);
    struct project_role role;
    return user.len && find_caller_role(call, user, &role)
               ? project_help_text(call->node->machine.auth, role, &call->node->turn)
               : NULL;
}

const char *explain_rest_denial(struct call *call)
{
    const struct rest_call *rest = call->rest;
    struct project_role role;
    struct span user =
        has_stored_keys(rest) || rest->consent.as_draft ? SPAN_NONE : caller_of(call);
    if (!user.len)
        return NULL;
    struct denial d = { call->node,
                        &call->node->machine,
                        &call->node->turn,
                        user,
                        rest->levels ? rest->chain[0] : rest->environment,
                        find_caller_role(call, user, &role) ? &role : NULL };
    if (rest->audit)
        return explain_audit(&d, rest);
    if (rest->service)
        return explain_service(&d, rest->service);
    if (rest->secret && rest->request.type == REQUEST_RANGE)
        return explain_secret(&d, rest);
    const char *text =
        rest->change && !rest->change->import ? explain_changes(&d, rest->change) : NULL;
    text = text ? text : explain_request(&d, &rest->request);
    for (size_t i = 0; i < rest->n_also && !text; i++)
        text = explain_request(&d, &rest->also[i]);
    return text ? text : explain_resources(&d, call);
}
