/* Orders the changes, and plans the requests for roles, members and quotas. Each request is checked
 * by a dry run of its route. This file checks what only several of them together would break. */
#include "api/rest/directory/directory_int.h"
#include "base/siphash.h"

static bool is_owner(struct span role)
{
    return span_is(role, "\"owner\"");
}

static struct span project_of_member(const struct managed_object *x)
{
    return span_cut(&(struct span){ x->name.data, x->name.len }, '/');
}

/* Returns 0 for what the change set does. Quotas are deleted first, which makes room for others.
 * Owners lose their role last, because a project must keep one, and the caller is the very last,
 * because it needs the role for the other steps. */
static size_t rank_of(const struct directory *d, const struct managed_object *x)
{
    if (x->kind != KIND(MEMBER))
        return x->kind->stored ? 0 : x->kind == KIND(ROLE) ? 1 : x->after.len ? 3 : 2;
    struct span user = x->name, name = span_cut(&user, '/');
    const struct managed_object *project = directory_find(&d->absent, KIND(PROJECT), name);
    if (project && project->changes)
        return 0;
    return !is_owner(x->before) ? 4 : span_equal(user, d->user) ? 6 : 5;
}

static int compare_changes(const void *left, const void *right)
{
    const struct managed_object *a = *(struct managed_object *const *)left;
    const struct managed_object *b = *(struct managed_object *const *)right;
    if (a->step != b->step)
        return a->step < b->step ? -1 : 1;
    return a->kind != b->kind ? (int)(a->kind - b->kind) : span_compare(a->name, b->name);
}

static struct limit_rule quota_of(struct directory *d, const struct managed_object *x)
{
    struct directory_error unused;
    const struct rest_call *call =
        directory_parse_put("/v1/quotas/prefix/p", x->after, &d->scratch, &unused);
    struct limit_rule rule = call ? call->request.limit : (struct limit_rule){ 0 };
    rule.kind = x->kind == KIND(USER_QUOTA) ? LIMIT_USER : LIMIT_PREFIX;
    rule.name = x->name;
    return rule;
}

static bool gains_owner(const struct directory *d, struct span project)
{
    for (const struct directory_step *s = d->steps.items; s && s < d->steps.items + d->steps.n; s++)
        if (s->object->kind == KIND(MEMBER) && is_owner(s->object->after) &&
            span_equal(project_of_member(s->object), project))
            return true;
    return false;
}

static bool keeps_owner(struct directory *d, struct span project)
{
    struct auth_names users;
    struct project_role role;
    auth_users(d->world->machine->auth, &d->scratch, &users);
    for (size_t i = 0; i < users.n; i++) {
        if (!project_own_role_of(d->world->machine->auth, users.items[i], project, &role) ||
            role.kind != PROJECT_OWNER)
            continue;
        struct span name = ARENA_JOIN(&d->scratch, project, SPAN("/"), users.items[i]);
        const struct managed_object *x = directory_find(&d->defined, KIND(MEMBER), name);
        x = x ? x : directory_find(&d->absent, KIND(MEMBER), name);
        if (!x || !x->changes)
            return true;
    }
    return false;
}

static void plan_member(struct directory *d, struct directory_step *s)
{
    const struct managed_object *x = s->object;
    struct span user = x->name, project = span_cut(&user, '/');
    struct buf b;
    struct jsonw w = { .out = &b };
    s->path = arena_format(&d->arena, "%s/members",
                           directory_url_path(KIND(PROJECT), project, &d->scratch));
    s->is_checkable = project_exists(d->kv, project);
    s->follows_new_owner = is_owner(x->before) && gains_owner(d, project);
    if (is_owner(x->before) && !s->follows_new_owner && !keeps_owner(d, project))
        directory_fail(d, ERR_LAST_OWNER, x, "%s", err_native_text(ERR_LAST_OWNER));
    buf_open(&b, d->arena.alloc);
    if (!x->after.len) {
        buf_text(&b, "user=");
        percent_encode(user, "", &b);
        s->query = arena_take(&d->arena, &b);
        return;
    }
    jsonw_object(&w);
    jsonw_put_text(&w, "user", user);
    jsonw_put_raw(&w, "role", x->after);
    jsonw_object_end(&w);
    s->method = "POST";
    s->body = arena_take(&d->arena, &b);
}

/* Deleting the role would revoke it from users, whom no file mentions. */
static void check_unused(struct directory *d, const struct managed_object *role)
{
    struct auth_names users;
    struct request list = { .type = REQUEST_USER_LIST };
    if (config_authorize(d->world, &list) != ERR_OK) /* The dry run refuses such a caller. */
        return;
    auth_users(d->world->machine->auth, &d->scratch, &users);
    for (size_t i = 0; i < users.n; i++)
        if (auth_has_own_role(d->world->machine->auth, users.items[i], role->name))
            directory_fail(d, ERR_CONFLICT, role,
                           "it cannot be deleted while user %.*s has it; see confman user "
                           "revoke-role",
                           SPAN_ARG(users.items[i]));
}

static void plan_step(struct directory *d, const struct managed_object *x)
{
    struct directory_step s = { x, x->after.len ? "PUT" : "DELETE", .body = x->after,
                                .is_checkable = true };
    if (x->kind == KIND(MEMBER))
        plan_member(d, &s);
    else
        s.path = directory_url_path(x->kind, x->name, &d->arena);
    if (x->kind == KIND(ROLE) && !x->after.len)
        check_unused(d, x);
    if (x->kind->has_settings && x->after.len) { /* An omitted limit would keep its value. */
        struct limit_rule rule = quota_of(d, x);
        s.body = directory_encode_quota(&rule, true, &d->arena);
    }
    DIRECTORY_PUSH(d, &d->steps, s);
}

static void check_quota_table(struct directory *d)
{
    const struct machine *m = d->world->machine;
    struct request list = { .type = REQUEST_LIMIT_LIST };
    struct limit_table *table = limit_open(d->arena.alloc);
    bool fresh;
    enum err e = d->steps.n ? config_authorize(d->world, &list) : ERR_NOT_FOUND;
    for (size_t i = 0; m && e == ERR_OK && i < limit_count(m->limit); i++)
        e = limit_set(table, &limit_at(m->limit, i)->rule, &fresh);
    for (size_t i = 0; e == ERR_OK && i < d->steps.n; i++) {
        const struct managed_object *x = d->steps.items[i].object;
        if (!x->kind->has_settings)
            continue;
        struct limit_rule rule = quota_of(d, x);
        if (x->after.len && limit_check(&rule) != ERR_OK)
            continue; /* Its route explains that. */
        e = x->after.len ? limit_set(table, &rule, &fresh)
                         : limit_delete(table, rule.kind, rule.name);
        if (e == ERR_LIMITS_TOO_MANY)
            directory_fail(d, ERR_BAD_REQUEST, x,
                           "there would be more than %d quotas, or prefix quotas nested more than "
                           "%d deep",
                           LIMITS_MAX, LIMIT_DEPTH_MAX);
    }
    limit_close(table);
}

static void sort_changes(struct directory *d)
{
    for (size_t i = 0; i < d->changes.n; i++)
        d->changes.items[i]->step = rank_of(d, d->changes.items[i]);
    directory_sort_array(d->changes.items, d->changes.n, sizeof(*d->changes.items), compare_changes,
                         &d->scratch);
    change_set_sort_by_key(&d->writes, &d->arena);
    d->has_plan = true;
}

bool directory_plan_steps(struct directory *d)
{
    if (!d->has_plan) {
        sort_changes(d);
        return true;
    }
    if (d->at == d->changes.n) {
        check_quota_table(d);
        return false;
    }
    struct managed_object *x = d->changes.items[d->at++];
    if (x->step)
        plan_step(d, x);
    x->step = d->steps.n + (d->writes.n > 0);
    d->digest = siphash((struct siphash_key){ d->digest, x->name.len },
                        directory_key(x->kind, x->name, &d->scratch), x->before);
    d->digest = siphash((struct siphash_key){ d->digest, 0 }, x->after, SPAN_NONE);
    return true;
}
