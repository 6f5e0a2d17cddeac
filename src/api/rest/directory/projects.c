/* Plans the changes of projects, and what they mean for environments and members. */
#include "api/rest/directory/directory_int.h"
#include "base/check.h"
#include "core/config/sharing.h"
#include "core/mount/mount.h"

static bool is_deleted(const struct directory *d, struct span project)
{
    const struct managed_object *x = directory_find(&d->absent, KIND(PROJECT), project);
    return x && x->changes;
}

/* Keeps an environment that no file declares, and its undeclared ancestors. */
static void keep_environment(struct directory *d, struct span name)
{
    for (int i = 0; i < ENVIRONMENT_LEVELS_MAX; i++) {
        struct managed_object *x = directory_find(&d->absent, KIND(ENVIRONMENT), name);
        if (!x)
            return;
        x->is_needed = true;
        name = environment_parse_parent(x->before, &d->scratch);
    }
}

static void keep_environments(struct directory *d, const struct project *p)
{
    for (size_t i = 0; i < p->environments.n; i++)
        keep_environment(d, p->environments.items[i]);
}

/* Shows a change that follows from another one in the plan. */
static void imply(struct directory *d, struct managed_object x)
{
    struct managed_object *copy = ARENA_NEW(&d->arena, struct managed_object);
    *copy = (struct managed_object){ x.kind, arena_copy(&d->arena, x.name),
                                     .before = arena_copy(&d->arena, x.before),
                                     .after = arena_copy(&d->arena, x.after), .changes = true };
    DIRECTORY_PUSH(d, &d->changes, copy);
}

/* Returns false if the files, or another project, already create this environment. */
static bool imply_environment(struct directory *d, struct managed_object x)
{
    if (directory_find(&d->defined, x.kind, x.name))
        return false;
    for (size_t i = d->changes.n; i-- > 0 && !d->changes.items[i]->node;)
        if (d->changes.items[i]->kind == x.kind && span_equal(d->changes.items[i]->name, x.name))
            return false;
    imply(d, x);
    return true;
}

static void add_deletions(struct directory *d, const struct kv_delete *del)
{
    struct kv_range range = { .key = del->key, .range_end = del->range_end, .keys_only = true };
    struct kv_range_result found;
    CHECK(kv_range(d->kv, &range, &d->scratch, &found) == ERR_OK);
    for (size_t i = 0; i < found.n; i++)
        directory_add_write(
            d, (struct change){ arena_copy(&d->scratch, kv_key(found.items[i])), .deletes = true });
}

static void add_writes(struct directory *d, const struct kv_txn *txn)
{
    for (const struct kv_op *op = txn->success; op < txn->success + txn->n_success; op++) {
        struct managed_object x;
        if (op->type == KV_OP_DELETE) {
            add_deletions(d, &op->del);
            continue;
        }
        if (directory_object_of_key(op->put.key, &x) && x.kind == KIND(ENVIRONMENT)) {
            x.after = op->put.value;
            if (!imply_environment(d, x))
                continue;
        }
        directory_add_write(
            d, (struct change){ op->put.key, .value = op->put.value, .type = op->put.type });
    }
    d->changes_projects = true;
}

/* The stored projects are checked by project_plan_put, but it sees no other one of the files. */
static void claim_services(struct directory *d, const struct managed_object *x,
                           const struct project *p)
{
    for (size_t i = 0; i < p->services.n; i++) {
        struct span name = p->services.items[i];
        for (size_t k = 0; k < d->services.n; k++)
            if (span_equal(d->services.items[k].key, name))
                directory_fail(d, ERR_PROJECT_CONFLICT, x,
                               "the service %.*s belongs to the project %.*s", SPAN_ARG(name),
                               SPAN_ARG(d->services.items[k].value));
        *change_set_add_item(&d->services, &d->arena) =
            (struct change){ arena_copy(&d->arena, name), .value = x->name };
    }
}

static void plan_project(struct directory *d, const struct managed_object *x)
{
    const struct machine *m = d->world->machine;
    struct request root = { .type = REQUEST_USER_LIST };
    struct project_plan plan;
    struct project p = { .name = x->name };
    if (x->node && !project_parse_new(x->name, x->node, &d->scratch, &p))
        keep_environments(d, &p);
    if (!x->changes)
        return;
    claim_services(d, x, &p);
    if (!m)
        return;
    enum err e = x->node ? project_plan_put(d->kv, m->auth, &p, &d->scratch, &plan)
                         : sharing_plan_deletion(d->world, d->kv, x->name, &d->scratch, &plan);
    const char *loss = x->node ? project_describe_loss(d->kv, &p, &d->scratch) : NULL;
    if (loss)
        directory_warn(d, "project %.*s: %s", SPAN_ARG(x->name), loss);
    if (e == ERR_OK)
        add_writes(d, &plan.txn);
    else if (config_authorize(d->world, &root) == ERR_OK) /* The reason names other projects. */
        directory_fail(d, e, x, "%s", plan.detail);
    else
        directory_fail(d, ERR_PERMISSION_DENIED, x, "only root can change a project");
}

/* A deleted project takes its members along, whoever has added them. */
static void remove_members(struct directory *d, struct span project)
{
    struct object_selector all = { KIND(MEMBER), ARENA_JOIN(&d->scratch, project, SPAN("/")),
                                   true };
    struct auth_names users;
    if (!directory_may_read(d, all))
        return;
    auth_users(d->world->machine->auth, &d->scratch, &users);
    for (size_t i = 0; i < users.n; i++) {
        struct managed_object x = { KIND(MEMBER),
                                    .name = ARENA_JOIN(&d->scratch, all.name, users.items[i]) };
        struct managed_object *owned = directory_find(&d->absent, x.kind, x.name);
        if (owned)
            owned->changes = true;
        else if ((x.before = directory_load(d, &x)).len)
            imply(d, x);
    }
}

static void check_member(struct directory *d, const struct managed_object *x)
{
    const struct machine *m = d->world->machine;
    struct span user = x->name, project = span_cut(&user, '/');
    bool is_defined = directory_find(&d->defined, KIND(PROJECT), project);
    if (!is_defined &&
        (directory_owns(d, KIND(PROJECT), project) || (m && !project_exists(d->kv, project))))
        directory_fail(d, ERR_BAD_REQUEST, x,
                       "its project would not exist; define the project under projects, or remove "
                       "the member");
    /* The member of a new project has no dry run. */
    else if (m && !project_exists(d->kv, project) && !auth_is_group(user) &&
             !auth_who(m->auth, user))
        directory_fail(d, ERR_USER_NOT_FOUND, x,
                       "the user does not exist, and a directory cannot create users; see confman "
                       "user add");
}

/* The projects that the directory leaves alone keep their environments too. */
static void keep_stored_environments(struct directory *d)
{
    struct kv_range_result all = project_list(d->kv, &d->scratch);
    struct project p;
    for (size_t i = 0; i < all.n && d->absent.n && d->absent.items->kind == KIND(ENVIRONMENT); i++)
        if (project_parse_listed(all.items[i], &d->scratch, &p) && !is_deleted(d, p.name) &&
            !directory_find(&d->defined, KIND(PROJECT), p.name))
            keep_environments(d, &p);
}

bool directory_plan_projects(struct directory *d)
{
    while (d->at < d->defined.n + d->absent.n) {
        size_t i = d->at++;
        const struct managed_object *x =
            i < d->defined.n ? &d->defined.items[i] : &d->absent.items[i - d->defined.n];
        if (x->kind == KIND(MEMBER) && x->node)
            check_member(d, x);
        if (x->kind != KIND(PROJECT))
            continue;
        plan_project(d, x);
        if (x->changes && !x->node)
            remove_members(d, x->name);
        return true;
    }
    keep_stored_environments(d);
    return false;
}

void directory_guard_projects(const struct directory *d, struct change_set *c)
{
    static const enum keys_prefix_id read[] = { KEYS_PROJECT, KEYS_ENV, KEYS_ACCOUNT, KEYS_SHARE,
                                                KEYS_TARGET };
    struct kv_compare no_put = { .key = SPAN(MOUNT_TABLE_VERSION),
                                 .target = KV_IF_MOD,
                                 .result = KV_IF_LESS,
                                 .number = kv_revision(d->kv) + 1 };
    c->n_guards = 0;
    if (!d->changes_projects)
        return;
    c->guards[c->n_guards++] = no_put;
    for (size_t i = 0; i < sizeof(read) / sizeof(*read); i++) {
        no_put.key = keys_prefix(read[i]);
        no_put.range_end = keys_prefix_end(read[i]);
        c->guards[c->n_guards++] = no_put;
    }
}
