/* Encodes the responses about projects, their members and their keys. */
#include "api/rest/access/project.h"
#include "api/rest/rest_int.h"
#include "core/config/restore/emergency.h"
#include "base/format.h"
#include "core/config/secret_refs.h"

static void write_role(struct jsonw *w, const struct project_role *role)
{
    jsonw_put_string(w, "role", project_role_words[role->kind]);
    jsonw_put_text_if_set(w, "environment", role->environment);
}

static int64_t version_of(const struct project_view *view, struct span name, struct arena *arena)
{
    const struct kv_version *v = kv_get(view->kv, project_record_key(name, arena), 0);
    return v ? kv_get_cumulative_version_number(v) : 0;
}

static void write_project(struct jsonw *w, const struct project_view *view, const struct project *p,
                          struct arena *arena)
{
    struct project_scope scope = project_scope(view->kv, p, arena);
    struct project_role role;
    jsonw_put_text(w, "name", p->name);
    project_write_fields(w, p);
    jsonw_put_number(w, "version", version_of(view, p->name, arena));
    emergency_write_unreviewed(w, view->kv, p->name, arena);
    jsonw_put_array(w, "reviewed");
    for (size_t i = 0; i < scope.n; i++)
        if (scope.items[i].reviewed)
            jsonw_text(w, scope.items[i].name);
    jsonw_array_end(w);
    jsonw_put_object(w, "service_namespaces");
    for (size_t i = 0; i < p->environments.n; i++) {
        struct span name_space =
            project_service_namespace(view->kv, p, p->environments.items[i], arena);
        if (!name_space.len)
            continue;
        jsonw_key(w, p->environments.items[i]);
        jsonw_text(w, name_space);
    }
    jsonw_object_end(w);
    if (span_equal(view->key.project, p->name))
        write_role(w, &view->key);
    else if (project_role_of(view->auth, view->caller, p->name, &role))
        write_role(w, &role);
}

void project_answer_list(const struct rest_call *call, const struct project_view *view,
                         const struct kv_range_result *records, struct arena *arena,
                         struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    struct rest_page_window *window = rest_page_key_range_open(call, arena);
    size_t skipped = keys_prefix(KEYS_PROJECT).len;
    struct project p;
    struct arena scratch;
    for (size_t i = 0; window && i < records->n; i++)
        rest_page_key_range_add_key(window, span_from(kv_key(records->items[i]), skipped));
    arena_open(&scratch, arena->alloc);
    jsonw_put_array(w, "projects");
    for (size_t i = 0; i < records->n; i++) {
        const struct kv_version *v = records->items[i];
        arena_reset(&scratch);
        if (!rest_key_is_within_current_page(window, span_from(kv_key(v), skipped)) ||
            !project_parse_listed(v, &scratch, &p))
            continue;
        jsonw_object(w);
        write_project(w, view, &p, &scratch);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    arena_close(&scratch);
    http_finish_json_response(w, 200, arena, out);
}

static void write_members(struct jsonw *w, const struct project_view *view, struct span project,
                          struct arena *arena)
{
    const struct auth *auth = view->auth;
    struct auth_names users;
    struct project_role role;
    auth_users(auth, arena, &users);
    jsonw_put_array(w, "members");
    for (const struct span *user = users.items; user < users.items + users.n; user++) {
        if (!project_own_role_of(auth, *user, project, &role) ||
            project_is_key_role(*user, &role) ||
            (role.kind == PROJECT_AUDITOR &&
             !project_owns_role(view->kv, project_role_name(role, arena), arena)))
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "user", *user);
        write_role(w, &role);
        jsonw_put_bool_if_set(w, "disabled", disabled_user_load(view->kv, *user).disabled);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

/* Writes the pages from which the key may evaluate flags. */
static void write_origins(struct jsonw *w, const struct project_view *view, const struct account *a)
{
    bool cors = false;
    for (size_t i = 0; i < a->n; i++)
        cors |= a->keys[i].cors && (!a->keys[i].expires_ms || a->keys[i].expires_ms > view->now_ms);
    if (account_is_public(a))
        jsonw_put_texts(w, "origins", a->origins.items, a->origins.n);
    if (!cors)
        return;
    jsonw_put_bool(w, "cors", true);
    jsonw_put_array(w, "origins");
    for (struct span rest = view->cors; rest.len;)
        jsonw_text(w, http_trim(span_cut(&rest, ',')));
    jsonw_array_end(w);
}

static void write_binding(struct jsonw *w, const struct account_key *k)
{
    if (!k)
        return;
    jsonw_put_text(w, "issuer", k->issuer);
    jsonw_put_text(w, "subject", k->subject);
}

static void write_keys(struct jsonw *w, const struct project_view *view, struct span project,
                       struct arena *arena)
{
    size_t n;
    const struct project_key *keys = project_list_keys(view->kv, view->auth, project, arena, &n);
    struct account a;
    jsonw_put_array(w, "keys");
    for (const struct project_key *k = keys; k < keys + n; k++) {
        jsonw_object(w);
        jsonw_put_text(w, "name", k->name);
        write_role(w, &k->role);
        if (k->role.kind != PROJECT_PUBLIC)
            jsonw_put_text(w, "user", k->user);
        jsonw_put_text_if_set(w, "updated_by", kv_author(view->kv, k->account));
        if (account_read(kv_value(k->account), arena, &a) == ERR_OK && a.n) {
            jsonw_put_number(w, "created_at_ms", a.keys[a.n - 1].created_ms);
            jsonw_put_number_if_set(w, "expires_at_ms", a.keys[a.n - 1].expires_ms);
            jsonw_put_bool_if_set(w, "disabled", a.disabled);
            write_origins(w, view, &a);
            write_binding(w, account_bound_key(&a));
        }
        struct auth_names holders = { NULL, 0 };
        account_add_holders(view->kv, view->journal, k->user, 0, view->now_ms, arena, &holders);
        jsonw_put_texts(w, "holders", holders.items, holders.n);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void project_answer_one(const struct project_view *view, const struct project *p,
                        struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    struct project_role role;
    write_project(w, view, p, arena);
    if (view->sees_all ||
        (project_role_of(view->auth, view->caller, p->name, &role) && role.kind != PROJECT_APP)) {
        write_members(w, view, p->name, arena);
        write_keys(w, view, p->name, arena);
    }
    http_finish_json_response(w, 200, arena, out);
    http_answer_add_header(out, "etag",
                           version_tag(version_of(view, p->name, arena), SPAN_NONE, arena));
}

static void write_adoption(struct jsonw *w, const struct project_change *change, struct span owner)
{
    const struct project_adoption *a = &change->adopted;
    jsonw_put_object(w, "adopted");
    jsonw_put_number(w, "configs", a->configs);
    jsonw_put_number(w, "flags", a->flags);
    jsonw_put_number(w, "secrets", a->secrets);
    jsonw_put_number(w, "services", a->services);
    jsonw_object_end(w);
    jsonw_put_array(w, "gains_access");
    if (owner.len) {
        jsonw_object(w);
        jsonw_put_text(w, "user", owner);
        jsonw_put_string(w, "role", project_role_words[PROJECT_OWNER]);
        jsonw_object_end(w);
    }
    for (size_t i = 0; i < change->n_rules; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "rule", change->rules[i].condition);
        write_role(w, &change->rules[i].role);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_texts(w, "other_roles", a->roles.items, a->roles.n);
}

static void write_missing_secrets(struct jsonw *w, const struct kv *kv, const struct project *p,
                                  struct arena *arena)
{
    jsonw_put_array(w, "missing_secrets");
    for (const struct span *e = p->environments.items;
         e < p->environments.items + p->environments.n; e++) {
        struct project_names missing = secret_refs_list_missing(kv, p->name, *e, arena);
        for (size_t i = 0; i < missing.n; i++)
            jsonw_text(w, ARENA_JOIN(arena, *e, SPAN("/"), missing.items[i]));
    }
    jsonw_array_end(w);
}

void project_answer_put(const struct rest_call *call, const struct project_view *view,
                        const struct project_change *change, struct arena *arena,
                        struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    const struct project_names *created = &change->plan.new_environments;
    jsonw_put_bool_if_set(w, "dry_run", call->dry_run);
    write_project(w, view, &change->project, arena);
    jsonw_put_texts(w, "created_environments", created->items, created->n);
    write_missing_secrets(w, view->kv, &change->project, arena);
    jsonw_put_string_if_set(w, "warning", change->warning);
    if (change->creates)
        write_adoption(w, change, call->project->user);
    http_finish_json_response(w, change->creates && !call->dry_run ? 201 : 200, arena, out);
}

static bool has_lost_role(const struct project_view *view, const struct project_request *r,
                          struct span user)
{
    struct project_role now;
    for (const struct project_member *m = r->former; m < r->former + r->n_former; m++)
        if (span_equal(m->user, user))
            return !project_role_of(view->auth, user, r->name, &now) || now.kind < m->kind;
    return false;
}

/* Lists the keys with which those who have just lost a role can still act. A public key is no
 * secret. */
static void write_seen_keys(struct jsonw *w, const struct project_view *view,
                            const struct project_request *r, struct arena *arena)
{
    size_t n;
    const struct project_key *keys = project_list_keys(view->kv, view->auth, r->name, arena, &n);
    jsonw_put_array(w, "seen_keys");
    for (const struct project_key *k = keys; k < keys + n; k++) {
        struct auth_names holders = { NULL, 0 }, leavers = { NULL, 0 };
        if (k->role.kind != PROJECT_PUBLIC && !account_is_disabled(kv_value(k->account), arena))
            account_add_holders(view->kv, view->journal, k->user, 0, view->now_ms, arena, &holders);
        for (size_t i = 0; i < holders.n; i++)
            if (has_lost_role(view, r, holders.items[i]))
                account_add_holder(&leavers, holders.items[i], arena);
        if (!leavers.n)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "name", k->name);
        write_role(w, &k->role);
        struct account a;
        if (account_read(kv_value(k->account), arena, &a) == ERR_OK)
            write_binding(w, account_bound_key(&a));
        jsonw_put_texts(w, "seen_by", leavers.items, leavers.n);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

/* Lists the personal environments of those who have just lost the role that lets them use one. */
static void write_left_environments(struct jsonw *w, const struct project_view *view,
                                    const struct project_request *r, struct arena *arena)
{
    struct own_environments all = own_environments_list(view->kv, r->name, arena);
    struct project_role now;
    jsonw_put_array(w, "left_environments");
    for (const struct own_environment *e = all.items; e < all.items + all.n; e++) {
        if (!e->personal || !has_lost_role(view, r, e->created_by) ||
            (project_role_of(view->auth, e->created_by, r->name, &now) &&
             now.kind >= PROJECT_DEVELOPER))
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "name", e->short_name);
        jsonw_put_text(w, "created_by", e->created_by);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

void project_answer_done(const struct project_view *view, const struct project_request *r,
                         struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (r->verb == PROJECT_MEMBER_SET) {
        jsonw_put_text(w, "user", r->user);
        write_role(w, &r->role);
    } else if (r->verb >= PROJECT_KEY_ADD && r->verb <= PROJECT_KEY_SET) {
        jsonw_put_text(w, "name", r->key);
        write_role(w, &r->role);
        if (r->role.kind == PROJECT_PUBLIC)
            jsonw_put_texts(w, "origins", r->origins.items, r->origins.n);
        else
            jsonw_put_text(w, "user", account_user(r->account.name, arena));
        jsonw_put_text_if_set(w, "issuer", r->issuer);
        jsonw_put_text_if_set(w, "subject", r->subject);
        jsonw_put_text_if_set(w, "audience", r->audience);
        if (r->verb != PROJECT_KEY_SET && !r->subject.len)
            jsonw_put_string(w, "key", r->account.key);
        jsonw_put_number_if_set(w, "expires_at_ms", r->account.expires_ms);
        if (r->missing_secrets.n)
            jsonw_put_texts(w, "missing_secrets", r->missing_secrets.items, r->missing_secrets.n);
    } else {
        jsonw_put_bool(w, "deleted", true);
    }
    if (r->former) {
        write_seen_keys(w, view, r, arena);
        write_left_environments(w, view, r, arena);
    }
    http_finish_json_response(w, r->verb == PROJECT_KEY_ADD ? 201 : 200, arena, out);
    http_answer_add_header(out, "cache-control", SPAN("no-store"));
}
