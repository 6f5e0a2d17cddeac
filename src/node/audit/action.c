/* Works out which action a record stands for. The kinds of keys that a request writes name the
 * action in every API, and the route refines it where the keys cannot tell. */
#include "core/config/change/segments.h"
#include "node/audit/action.h"
#include "api/rest/access/own_environment.h"
#include "api/rest/access/project.h"
#include "api/rest/access/share.h"
#include "api/rest/admin/settings.h"
#include "api/rest/change/rollout.h"
#include "api/rest/secret/database.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/catalog/catalog.h"
#include "core/event/event.h"
#include "core/project/ca_grant.h"
#include "node/call/pipeline.h"

#define PICK(table, i) ((size_t)(i) < sizeof(table) / sizeof(*(table)) ? (table)[i] : NULL)

/* ---- keys ---- */

enum naming {
    PLAIN,
    IN_ENVIRONMENT, /* ENVIRONMENT/NAME, where NAME may belong to a project */
    IN_PROJECT,     /* NAME, which may belong to a project */
    IN_NAMESPACE,   /* NAMESPACE/PATH, where the namespace may be a project */
    IN_CA,          /* CA/ROLE or CA/ROLE/SERIAL, where the role may be a project's grant */
};

static const struct kind {
    const char *noun;
    enum keys_prefix_id keys;
    enum naming naming;
} kinds[] = {
    { "config", KEYS_CONFIG, IN_ENVIRONMENT },
    { "flag", KEYS_FLAG, IN_ENVIRONMENT },
    { "secret", KEYS_SECRET, IN_NAMESPACE },
    { "schema", KEYS_SCHEMA, IN_PROJECT },
    { "instance", KEYS_SERVICE, PLAIN },
    { "flag_rules", KEYS_FLAGSET, PLAIN },
    { "environment", KEYS_ENV, PLAIN },
    { "guard", KEYS_GUARD, PLAIN },
    { "account", KEYS_ACCOUNT, PLAIN },
    { "consul_key", KEYS_KV, PLAIN },
    { "policy", KEYS_POLICY, PLAIN },
    { "transit_key", KEYS_TRANSIT, PLAIN },
    { "environment", KEYS_ENV_OWN, IN_PROJECT },
    { "directory", KEYS_DIRECTORY, PLAIN },
    { "user", KEYS_DISABLED, PLAIN },
    { "issuer", KEYS_ISSUER, PLAIN },
    { "setting", KEYS_SETTING, PLAIN },
    { "ca", KEYS_PKI_CA, PLAIN },
    { "ca_role", KEYS_PKI_ROLE, IN_CA },
    { "certificate", KEYS_PKI_CERT, IN_CA },
    { "revocation", KEYS_PKI_REVOKED, IN_CA },
};

/* Keeps in *all the value that all objects have in common, or nothing. */
static void narrow(const struct action *a, struct span *all, struct span one)
{
    *all = !a->n || span_equal(*all, one) ? one : SPAN_NONE;
}

static void add_object(struct action *a, const char *noun, struct span name,
                       struct span environment, struct span project)
{
    size_t same = 0;
    while (same < a->object.len && same < name.len && a->object.data[same] == name.data[same])
        same++;
    a->object = span_of(name.data, a->n ? same : name.len);
    a->kind = !a->n || strcmp(a->kind, noun) == 0 ? noun : "object";
    narrow(a, &a->environment, environment);
    narrow(a, &a->project, project);
    if (a->n < AUDIT_OBJECTS_MAX)
        a->names[a->n] = name;
    if (a->n == AUDIT_OBJECTS_MAX || span_compare(name, a->unlisted[0]) < 0)
        a->unlisted[0] = name;
    if (a->n == AUDIT_OBJECTS_MAX || span_compare(name, a->unlisted[1]) > 0)
        a->unlisted[1] = name;
    a->n++;
}

/* Notes a key that the server writes to keep track of a draft, rollout or login. */
static void add_record_key(struct action *a, struct span key, struct span value)
{
    int row = keys_find_reserved_prefix(key);
    struct span rest = row < 0 ? key : span_from(key, keys_rows[row].prefix.len);
    int64_t id = 0;
    (void)number_read(span_cut(&rest, '/'), &id);
    a->draft = row == KEYS_DRAFT ? id : a->draft;
    a->rollout = row == KEYS_ROLLOUT || row == KEYS_ROLLOUT_STATE ? id : a->rollout;
    if (row == KEYS_ROLLOUT_STATE || (row == KEYS_DRAFT && !a->state.len))
        a->state = value;
    a->issues_token |= row == KEYS_TOKEN && value.len;
    a->touches_token |= row == KEYS_TOKEN || row == KEYS_REVOKED;
    if (!a->other.len && row != KEYS_LOG && row != KEYS_FENCE)
        a->other = key;
}

void action_add_key(struct action *a, struct span key, struct span value, bool deletes)
{
    const struct kind *k = kinds, *end = kinds + sizeof(kinds) / sizeof(*kinds);
    struct span environment = SPAN_NONE, project = SPAN_NONE;
    bool reserved = keys_is_reserved(key);
    while (reserved && k < end && !span_starts(key, keys_prefix(k->keys)))
        k++;
    a->deletes |= deletes;
    if (reserved && k == end && !a->raw) {
        add_record_key(a, key, value);
        return;
    }
    a->deletions += deletes || span_is(value, CATALOG_GONE);
    if (!reserved || k == end) {
        add_object(a, "key", key, environment, project);
        return;
    }
    struct span name = span_from(key, keys_prefix(k->keys).len);
    if (k->naming == IN_ENVIRONMENT) {
        struct change_subject s = change_subject_of(key);
        add_object(a, s.kind, s.name, s.environment, project_name_of(s.name));
        return;
    }
    if (k->keys == KEYS_SECRET) {
        a->secret_key = key;
        a->secret_record = value;
    }
    struct span path = name;
    if (k->naming == IN_CA && span_cut(&path, '/').len)
        project = project_split_grant_name(span_cut(&path, '/'), &environment);
    else if (k->naming != PLAIN)
        project = k->naming == IN_NAMESPACE ? span_cut(&path, '/') : project_name_of(name);
    if (k->naming == IN_NAMESPACE && project_exists(a->kv, project))
        environment = span_cut(&path, '/');
    add_object(a, k->noun, name, environment, project);
}

static void add_range(struct action *a, struct span key, struct span end, bool deletes)
{
    action_add_key(a, key, SPAN_NONE, deletes);
    a->range |= end.len && a->n;
    /* A range that is no prefix inside a project can reach beyond where it starts. */
    if (end.len &&
        (a->object.len <= a->project.len || !span_equal(end, kv_prefix_end(key, a->arena))))
        a->project = a->environment = SPAN_NONE;
}

/* A REST write that is refused before it is planned has only the read that covers its keys. */
static void add_request_keys(struct action *a, const struct request *r)
{
    bool reads = r->type == REQUEST_TXN && !request_writes(r);
    if (r->type == REQUEST_PUT)
        action_add_key(a, r->put.key, r->put.value, false);
    else if (r->type == REQUEST_DELETE)
        add_range(a, r->del.key, r->del.range_end, true);
    else if (r->type == REQUEST_RANGE && r->range.key.len)
        add_range(a, r->range.key, r->range.range_end, false);
    for (size_t i = 0; r->type == REQUEST_TXN && i < r->txn.n_success; i++) {
        const struct kv_op *op = &r->txn.success[i];
        if (op->type == KV_OP_PUT)
            action_add_key(a, op->put.key, op->put.value, false);
        else if (op->type == KV_OP_DELETE)
            add_range(a, op->del.key, op->del.range_end, true);
        else if (op->type == KV_OP_RANGE && reads)
            add_range(a, op->range.key, op->range.range_end, false);
    }
    /* A refusal lists the keys of all branches, which a project's owners must not see. */
    if (a->raw && r->type == REQUEST_TXN)
        a->project = SPAN_NONE;
}

static void add_changes(struct action *a, const struct change_set *c)
{
    for (size_t i = 0; c && i < c->n; i++)
        if (c->items[i].key.len)
            action_add_key(a, c->items[i].key, c->items[i].value, c->items[i].deletes);
}

/* ---- changes of configs and flags ---- */

/* A setting that is unset keeps its key, so only the request tells the verb. */
static const char *verb_of_settings(const struct jdoc *changes)
{
    size_t unset = 0;
    for (size_t i = 0; i < changes->n; i++)
        unset += changes->items[i].type == JDOC_NULL;
    return !unset ? "set" : unset < changes->n ? "change" : "unset";
}

static const char *verb_of_keys(const struct action *a, const struct rest_call *rest)
{
    static const char *const by_route[] = { [ROUTE_IMPORT] = "import",
                                            [ROUTE_ROLLBACK] = "roll_back",
                                            [ROUTE_PROMOTE] = "promote",
                                            [ROUTE_RENAME] = "rename" };
    if (rest && PICK(by_route, rest->route))
        return by_route[rest->route];
    if (rest && rest->access && rest->access->verb == ACCESS_USER_SET)
        return rest->access->disabled ? "disable" : "enable";
    if (rest && rest->settings && rest->settings->changes)
        return verb_of_settings(rest->settings->changes);
    if (a->deletions || (rest && rest->deletes))
        return a->deletions && a->deletions < a->n ? "change" : "delete";
    const struct jdoc *ops = rest ? rest->flag_switch : NULL;
    struct span op = ops && ops->n == 1 ? jdoc_get_text(ops->items, "op") : SPAN_NONE;
    return span_is(op, "switch_off")  ? "switch_off"
           : span_is(op, "switch_on") ? "switch_on"
                                      : "set";
}

/* Adds the changes of a draft, unless the objects are known. */
static void add_list(struct action *a, const struct jdoc *list, struct span environment)
{
    for (size_t i = 0, n = !a->n && jdoc_is(list, JDOC_ARRAY) ? list->n : 0; i < n; i++) {
        const struct jdoc *x = &list->items[i];
        struct span kind = jdoc_get_text(x, "kind"), name = jdoc_get_text(x, "key");
        struct span own = jdoc_get_text(x, "environment");
        bool flag = span_is(kind, "flag"), schema = span_is(kind, "schema");
        struct span space = jdoc_get_text(x, "namespace");
        if (span_is(kind, "secret"))
            action_add_key(a,
                           secret_store_key(space.len ? space : SPAN(SECRET_NAMESPACE),
                                            jdoc_get_text(x, "path"), a->arena),
                           SPAN_NONE, false);
        else if (flag || !kind.len || span_is(kind, "config"))
            add_object(a, flag ? "flag" : "config", name, own.len ? own : environment,
                       project_name_of(name));
        else
            add_object(a, schema ? "schema" : "object", name, own,
                       schema ? project_name_of(name) : SPAN_NONE);
    }
}

/* Adds the draft's author and approvers, and its changes unless the request has its own. */
static void load_draft(struct action *a, bool publishes)
{
    struct draft d;
    if (!draft_find(a->kv, a->draft, a->arena, &d))
        return;
    a->author = draft_author(a->kv, d.record);
    if (publishes)
        a->approvers = draft_list_approvers(a->kv, &d, INT64_MAX, a->arena, &a->n_approvers);
    add_list(a, d.changes, d.environment);
}

static const char *draft_action(struct action *a, const struct change_set *c)
{
    static const char *const by_verb[] = {
        [DRAFT_PROPOSE] = "draft.propose",   [DRAFT_EDIT] = "draft.edit",
        [DRAFT_DELETE] = "draft.delete",     [DRAFT_COMMENT] = "draft.comment_on",
        [DRAFT_APPROVE] = "draft.approve",   [DRAFT_REJECT] = "draft.reject",
        [DRAFT_PUBLISH] = "draft.publish",   [DRAFT_SCHEDULE] = "draft.schedule",
        [DRAFT_CANCEL] = "draft.unschedule",
    };
    if (!c || !c->draft)
        return a->n ? "draft.publish" : a->state.len ? "draft.update" : "draft.expire";
    if (c->draft->verb == DRAFT_PROPOSE || c->draft->verb == DRAFT_EDIT)
        add_list(a, c->list, c->environment);
    return PICK(by_verb, c->draft->verb);
}

static const char *rollout_action(struct action *a, const struct rest_call *rest)
{
    static const char *const by_verb[] = { "rollout.pause", "rollout.resume", "rollout.approve",
                                           "rollout.advance", "rollout.abort" };
    _Static_assert(ROLLOUT_ABORT == 4, "by_verb follows enum rollout_verb");
    static const char *const by_phase[ROLLOUT_PHASES] = { [ROLLOUT_HELD] = "rollout.hold",
                                                          [ROLLOUT_DONE] = "rollout.complete",
                                                          [ROLLOUT_UNDONE] = "rollout.roll_back" };
    const struct rollout_rest_request *asked = rest ? rest->rollout : NULL;
    bool commands = asked && asked->what == ROLLOUTS_COMMAND;
    if (asked && !commands) {
        a->draft = asked->start.draft;
        add_changes(a, a->n ? NULL : asked->start.set);
        return rest->route == ROUTE_ROLLOUTS ? "rollout.start" : NULL;
    }
    a->rollout = commands ? asked->id : a->rollout;
    const struct rollout *r = rollout_load(a->kv, a->rollout, 0, a->arena);
    for (size_t i = 0, n = r && !a->n ? r->plan.n_changes : 0; i < n; i++)
        action_add_key(a, r->plan.changes[i].key, SPAN_NONE, false);
    a->draft = r ? r->plan.draft : a->draft;
    struct rollout_state *next = ARENA_NEW(a->arena, struct rollout_state);
    if (commands || !rollout_state_decode(a->state, a->arena, next))
        return commands ? by_verb[asked->verb] : "rollout.expire";
    return by_phase[next->phase] ? by_phase[next->phase] : "rollout.update";
}

/* ---- routes ---- */

static const char *secret_action(struct action *a, const struct secret_ask *s, bool proposed)
{
    static const char *const by_verb[] = {
        [SECRET_GET] = "secret.read",          [SECRET_PUT] = "secret.set",
        [SECRET_PATCH] = "secret.set",         [SECRET_DELETE] = "secret.delete",
        [SECRET_UNDELETE] = "secret.undelete", [SECRET_DESTROY] = "secret.destroy",
        [SECRET_REMOVE] = "secret.remove",     [SECRET_CONFIGURE] = "secret.configure",
    };
    const char *id = s->rolls_back ? "secret.roll_back" : PICK(by_verb, s->verb);
    /* The first write in a namespace is preceded by that of its encryption key. */
    a->step = id && proposed && !a->n;
    if (id && !proposed && !a->n)
        action_add_key(a, secret_store_key(s->name_space, s->path, a->arena), SPAN_NONE, false);
    return a->step ? NULL : id;
}

static const char *project_action(struct action *a, const struct project_request *p)
{
    static const char *const by_verb[] = {
        [PROJECT_PUT] = "project.set",
        [PROJECT_DELETE] = "project.delete",
        [PROJECT_MEMBER_SET] = "project_member.set",
        [PROJECT_MEMBER_REMOVE] = "project_member.remove",
        [PROJECT_KEY_ADD] = "project_key.create",
        [PROJECT_KEY_ROTATE] = "project_key.rotate",
        [PROJECT_KEY_REMOVE] = "project_key.delete",
    };
    a->n = 0;
    a->object = p->verb >= PROJECT_KEY_ADD      ? project_key_account(p->name, p->key, a->arena)
                : p->verb >= PROJECT_MEMBER_SET ? p->user
                                                : p->name;
    a->environment = SPAN_NONE;
    a->project = p->name;
    a->names_project = true;
    if (p->verb == PROJECT_KEY_ADD || p->verb == PROJECT_MEMBER_SET)
        a->tail = ARENA_JOIN(a->arena, SPAN(" as "), project_role_name(p->role, a->arena));
    if (p->subject.len)
        a->tail = ARENA_JOIN(a->arena, a->tail, SPAN(" for "), p->subject, SPAN(" of "), p->issuer);
    return PICK(by_verb, p->verb);
}

static const char *share_action(struct action *a, const struct rest_call *rest)
{
    const struct share *s = &rest->share->share;
    a->n = 0;
    a->object = ARENA_JOIN(a->arena, span_text(share_kind_words[s->kind]), SPAN(" "), s->name);
    a->environment = SPAN_NONE;
    a->project = s->owner;
    a->names_project = true;
    a->tail = ARENA_JOIN(a->arena, SPAN(" with project "), s->reader);
    return rest->deletes ? "share.delete" : "share.create";
}

static const char *database_action(struct action *a, const struct database_request *q,
                                   bool proposed)
{
    static const char *const by_verb[][2] = {
        [DATABASE_ASK_PUT] = { "database.set", "rotation.set" },
        [DATABASE_ASK_DELETE] = { "database.delete", "rotation.stop" },
        [DATABASE_ASK_ROTATE] = { "database.rotate", "rotation.run" },
        [DATABASE_ASK_RESUME] = { "database.resume", NULL },
        [DATABASE_ASK_CONFIRM] = { NULL, "rotation.confirm" },
    };
    /* The first write is preceded by that of an encryption key. */
    a->step = proposed && !span_starts(a->other, keys_prefix(KEYS_DATABASE));
    if (a->step)
        return NULL;
    a->n = 0;
    if (q->of_rotation)
        action_add_key(a, secret_store_key(q->name_space, q->path, a->arena), SPAN_NONE, false);
    else
        add_object(a, "database", q->database.name, SPAN_NONE, SPAN_NONE);
    return by_verb[q->verb][q->of_rotation];
}

static const char *change_action(struct action *a, const struct rest_call *rest)
{
    const struct change_set *c = rest ? rest->change : NULL;
    /* The first secret of a namespace is preceded by the write of its encryption key. */
    a->step = c && span_starts(a->other, keys_prefix(KEYS_SEAL));
    const char *id = NULL;
    a->emergency = c ? c->emergency : SPAN_NONE;
    if (a->emergency.len) /* The action is the change itself, and its draft only records it. */
        return NULL;
    if (c && c->draft && c->draft->id)
        a->draft = c->draft->id;
    if (a->rollout || (rest && rest->rollout))
        id = rollout_action(a, rest);
    if (!id && (a->draft || (c && c->draft)))
        id = draft_action(a, c);
    if (id && a->draft && !a->step)
        load_draft(a, strcmp(id, "draft.publish") == 0 || a->rollout);
    return id;
}

static const char *vault_login_action(struct action *a, const struct call *call, bool proposed)
{
    a->step = proposed && !a->issues_token;
    a->tail = a->step ? SPAN_NONE : SPAN(" through Vault's API");
    if (!a->step)
        return "user.log_in";
    return call && call->caller.exchanged ? "session.update" : NULL;
}

static const char *environment_action(struct action *a, struct span project, struct span name,
                                      bool deletes)
{
    a->n = 0;
    a->range = false;
    a->object = name.len ? name : SPAN("personal");
    a->environment = SPAN_NONE;
    a->project = project;
    a->names_project = true;
    a->tail = ARENA_JOIN(a->arena, SPAN(" of project "), project);
    return deletes ? "environment.delete" : "environment.set";
}

/* The server's write of an own environment ends with its record, which has the real name. The data
 * that a removal or an expiry deletes with it are no objects of the action. */
static bool names_own_environment(struct action *a, const struct request *r)
{
    if (r->type != REQUEST_TXN || r->auth_revision != REQUEST_BY_NODE || !r->txn.n_success)
        return false;
    const struct kv_op *op = &r->txn.success[r->txn.n_success - 1];
    bool deletes = op->type == KV_OP_DELETE;
    struct span key = deletes ? op->del.key : op->type == KV_OP_PUT ? op->put.key : SPAN_NONE;
    if (!span_starts(key, keys_prefix(KEYS_ENV_OWN)))
        return false;
    struct span name = span_from(key, keys_prefix(KEYS_ENV_OWN).len);
    struct span project = span_cut(&name, '.');
    a->id = environment_action(a, project, name, deletes);
    return true;
}

/* Returns false unless the route is one below /v1/projects/. */
static bool find_project_action(struct action *a, const struct rest_call *rest, const char **id)
{
    int route = rest->route;
    if (route >= ROUTE_PROJECT && route <= ROUTE_PROJECT_KEYS && rest->project)
        *id = project_action(a, rest->project);
    else if (route == ROUTE_PROJECT_SHARES && rest->share && rest->share->share.name.len)
        *id = share_action(a, rest);
    else if (route == ROUTE_PROJECT_ENVIRONMENTS && rest->own_environment)
        *id = environment_action(a, rest->own_environment->project, rest->own_environment->name,
                                 rest->deletes);
    else
        return false;
    return true;
}

/* Returns the action that a route stands for, or NULL if the keys decide. */
static const char *route_action(struct action *a, const struct call *call, bool proposed)
{
    const struct rest_call *rest = call ? call->rest : NULL;
    int route = rest ? rest->route : -1;
    const char *id;
    if (rest && find_project_action(a, rest, &id))
        return id;
    if (route >= ROUTE_DATABASES && route <= ROUTE_ROTATION && rest->database)
        return database_action(a, rest->database, proposed);
    if (rest && rest->secret)
        return secret_action(a, rest->secret, proposed);
    if (a->vault_login)
        return vault_login_action(a, call, proposed);
    static const char *const by_access[] = { [ACCESS_LOGOUT] = "user.log_out",
                                             [ACCESS_ACCOUNT_KEY] = "account_key.create",
                                             [ACCESS_ACCOUNT_DROP] = "account_key.revoke" };
    if (rest && rest->access && PICK(by_access, rest->access->verb))
        return by_access[rest->access->verb];
    /* A login through single sign-on also stores its roles' source and the end of its session. */
    a->step =
        call && call->caller.signing_key && span_starts(a->other, SPAN("confman/revoked/oidc:"));
    a->step |= call && call->caller.exchanged && a->touches_token;
    return a->step ? "session.update" : change_action(a, rest);
}

void action_of_keys(struct action *a, const struct call *call, bool proposed)
{
    const struct rest_call *rest = call ? call->rest : NULL;
    a->id = a->raw ? NULL : route_action(a, call, proposed);
    if (a->id)
        return;
    if (!a->n && a->touches_token) {
        a->id = a->issues_token ? "token.write" : "token.revoke";
        return;
    }
    if (!a->n && a->other.len) {
        struct event e = { .object = a->other }; /* The table of events names what `kinds` lacks. */
        bool is_named = event_subject_of_key(a->other, &e);
        add_object(a, is_named ? event_rows[e.kind].kind : "key", e.object, e.environment,
                   e.project);
        a->deletions = a->deletes;
    }
    if (a->n)
        a->id = arena_text(a->arena, ARENA_JOIN(a->arena, span_text(a->kind), SPAN("."),
                                                span_text(verb_of_keys(a, rest))));
}

void action_of_certificate(struct action *a, const struct audit_certificate *c)
{
    struct span environment = SPAN_NONE, project = project_split_grant_name(c->role, &environment);
    struct span name = ARENA_JOIN(a->arena, c->store, span_text(c->store.len ? "/" : ""), c->role,
                                  span_text(c->serial.len ? "/" : ""), c->serial);
    a->n = 0;
    a->range = false;
    add_object(a, "certificate", name, project.len ? environment : SPAN_NONE, project);
    a->id = c->revokes ? "certificate.revoke" : "certificate.issue";
    a->certified = c->names;
}

/* Returns ", version 3" for the versions that the write of one secret adds, deletes or restores. */
static struct span versions_text(const struct action *a, const struct secret_ask *ask)
{
    const struct kv_version *stored = kv_get(a->kv, a->secret_key, 0);
    struct secret s;
    int64_t before = stored && secret_read(kv_value(stored), &s) == ERR_OK ? s.current : 0;
    bool selects = ask && ask->verb >= SECRET_DELETE && ask->verb <= SECRET_DESTROY;
    if (secret_read(a->secret_record, &s) != ERR_OK || (s.current == before && !selects))
        return SPAN_NONE;
    size_t n = selects && ask->n_numbers ? ask->n_numbers : 1;
    const int64_t *numbers = selects && ask->n_numbers ? ask->numbers : &s.current;
    struct buf b;
    buf_open(&b, a->arena->alloc);
    buf_text(&b, n > 1 ? ", versions" : ", version");
    for (size_t i = 0; i < n; i++)
        buf_format(&b, "%s %lld", i ? "," : "", (long long)numbers[i]);
    return arena_take(a->arena, &b);
}

void action_of_request(struct action *a, const struct call *call, const struct request *r,
                       bool proposed)
{
    const struct rest_call *rest = call ? call->rest : NULL;
    a->raw = r->plain;
    if (!a->raw && names_own_environment(a, r))
        return;
    if (!proposed && rest && rest->change && rest->change->n)
        add_changes(a, rest->change);
    else
        add_request_keys(a, r);
    action_of_keys(a, call, proposed);
    if (proposed && !a->raw && a->n == 1 && a->secret_record.len)
        a->tail = ARENA_JOIN(a->arena, versions_text(a, rest ? rest->secret : NULL), a->tail);
}
