/* Checks that a project conflicts with nothing, and builds the transaction that writes it. */
#include "core/project/plan.h"
#include "base/check.h"
#include "base/format.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "core/mount/mount.h"
#include "core/project/ca_grant.h"
#include "core/project/own.h"
#include "core/project/review.h"
#include "core/project/share.h"
#include "core/secret/secret.h"
#include "wire/json/json.h"

static struct kv_range_result read_prefix(const struct kv *kv, struct span prefix,
                                          struct arena *arena)
{
    struct kv_range r = { .key = prefix, .range_end = kv_prefix_end(prefix, arena) };
    struct kv_range_result found;
    CHECK(kv_range(kv, &r, arena, &found) == ERR_OK);
    return found;
}

struct kv_range_result project_list(const struct kv *kv, struct arena *arena)
{
    return read_prefix(kv, keys_prefix(KEYS_PROJECT), arena);
}

bool project_parse_listed(const struct kv_version *v, struct arena *arena, struct project *out)
{
    return project_parse(span_from(kv_key(v), keys_prefix(KEYS_PROJECT).len), kv_value(v), arena,
                         out);
}

bool project_lists_environment(const struct kv *kv, struct span name, struct arena *arena)
{
    struct kv_range_result all = project_list(kv, arena);
    struct span quoted = ARENA_JOIN(arena, SPAN("\""), name, SPAN("\""));
    struct project p;
    for (size_t i = 0; i < all.n; i++) /* The search for the name spares parsing every record. */
        if (span_contains(kv_value(all.items[i]), quoted) &&
            project_parse_listed(all.items[i], arena, &p) && project_has(p.environments, name))
            return true;
    return false;
}

static struct span accounts_prefix(struct span project, struct arena *arena)
{
    return account_place(project_key_account(project, SPAN_NONE, arena), arena);
}

const struct project_key *project_list_keys(const struct kv *kv, const struct auth *auth,
                                            struct span project, struct arena *arena, size_t *n)
{
    struct span prefix = accounts_prefix(project, arena);
    struct kv_range_result found = read_prefix(kv, prefix, arena);
    struct project_key *keys = ARENA_ARRAY(arena, struct project_key, found.n + 1);
    *n = 0;
    for (size_t i = 0; i < found.n; i++) {
        struct project_key *k = &keys[*n];
        k->account = found.items[i];
        k->name = span_from(kv_key(k->account), prefix.len);
        k->user = account_user(project_key_account(project, k->name, arena), arena);
        struct account a;
        /* The search spares parsing the other keys. */
        bool is_public = span_contains(kv_value(k->account), SPAN("\"public\":")) &&
                         account_read(kv_value(k->account), arena, &a) == ERR_OK &&
                         account_is_public(&a);
        if (is_public)
            k->role = (struct project_role){ project, PROJECT_PUBLIC, a.public_environment };
        *n += is_public || project_key_of(auth, k->user, &k->role);
    }
    return keys;
}

/* ---- conflicts ---- */

/* Finds a key that would lose its role. Applications may be using it, and nobody but root could
 * remove it afterwards. */
static const char *find_stranded_key(const struct kv *kv, const struct auth *auth,
                                     struct span project, const struct project *after,
                                     struct arena *arena)
{
    size_t n;
    const struct project_key *keys = project_list_keys(kv, auth, project, arena, &n);
    for (const struct project_key *k = keys; k < keys + n; k++)
        if (!after || (k->role.kind >= PROJECT_APP &&
                       !project_has_environment(kv, after, k->role.environment)))
            return arena_format(arena,
                                "the key %.*s would stop working; remove it first with confman "
                                "project key remove %.*s %.*s",
                                SPAN_ARG(k->name), SPAN_ARG(project), SPAN_ARG(k->name));
    return NULL;
}

static const char *find_taken_service(const struct kv *kv, const struct project *p,
                                      struct arena *arena)
{
    struct kv_range_result all = project_list(kv, arena);
    struct project other;
    if (all.n >= PROJECTS_MAX && !project_exists(kv, p->name))
        return "a cluster has at most 1,000 projects";
    for (size_t i = 0; i < all.n; i++) {
        if (!project_parse_listed(all.items[i], arena, &other) || span_equal(other.name, p->name))
            continue;
        for (size_t k = 0; k < p->services.n; k++)
            if (project_has(other.services, p->services.items[k]))
                return arena_format(arena,
                                    "the service %.*s belongs to the project %.*s; name this "
                                    "project's services with --services",
                                    SPAN_ARG(p->services.items[k]), SPAN_ARG(other.name));
    }
    return NULL;
}

/* The holders of an existing role would become members without anyone having added them. */
static const char *find_taken_role(const struct kv *kv, const struct auth *auth,
                                   const struct project *p, struct arena *arena)
{
    struct project_names roles = project_roles(p, arena);
    for (const struct span *r = roles.items; r < roles.items + roles.n; r++)
        if (auth_role_exists(auth, *r) && !project_owns_role(kv, *r, arena))
            return arena_format(arena,
                                "the project needs the name of the role %.*s; delete that "
                                "role first",
                                SPAN_ARG(*r));
    if (auth_size_bytes(auth) + roles.n * (AUTH_COST_BYTES + 128) > AUTH_BYTES_MAX)
        return "users and roles are at their size limit; delete some first";
    if (!project_exists(kv, p->name) && kv_get(kv, project_guard_key(p->name, arena), 0))
        return arena_format(arena,
                            "the project needs the name of the guard " PROJECT_GUARD_PREFIX
                            "%.*s; delete that guard first",
                            SPAN_ARG(p->name));
    return NULL;
}

static bool is_reviewed(struct project_scope scope, struct span environment)
{
    const struct project_environment *e = project_scope_find(scope, environment);
    return e && e->reviewed;
}

const char *project_describe_loss(const struct kv *kv, const struct project *after,
                                  struct arena *arena)
{
    struct project before;
    struct buf b;
    if (!project_load(kv, after->name, arena, &before))
        return NULL;
    struct project_scope was = project_scope(kv, &before, arena);
    struct project_scope is = project_scope(kv, after, arena);
    buf_open(&b, arena->alloc);
    for (const struct project_environment *e = was.items; e < was.items + was.n; e++) {
        const char *loss = NULL;
        if (e->listed && !project_has_environment(kv, after, e->name))
            loss = "leaves the project, so its members lose access there";
        else if (e->listed && e->reviewed && !is_reviewed(is, e->name))
            loss = "loses its review, so developers can change it and reveal its secrets";
        if (loss)
            buf_format(&b, "%s%.*s %s", b.len ? "; " : "", SPAN_ARG(e->name), loss);
    }
    const char *text = arena_take_text(arena, &b);
    return text[0] ? text : NULL;
}

/* ---- transactions ---- */

/* The record, the guard, the namespace and the environments. */
enum { OPS_MAX = 3 + PROJECT_ENVIRONMENTS_MAX, COMPARES_MAX = 7 };

struct builder {
    const struct kv *kv;
    struct arena *arena;
    struct kv_compare *compares;
    struct kv_op *ops;
    size_t n_compares, n_ops;
};

static void require_unchanged(struct builder *b, struct span key)
{
    const struct kv_version *v = kv_get(b->kv, key, 0);
    b->compares[b->n_compares++] = (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = v ? v->mod_revision : 0
    };
}

static void require_no_put(struct builder *b, struct span prefix)
{
    b->compares[b->n_compares++] =
        (struct kv_compare){ .key = prefix,
                             .range_end = kv_prefix_end(prefix, b->arena),
                             .target = KV_IF_MOD,
                             .result = KV_IF_LESS,
                             .number = kv_revision(b->kv) + 1 };
}

static struct builder begin(const struct kv *kv, struct span project, struct arena *arena)
{
    struct builder b = { kv,
                         arena,
                         ARENA_ARRAY(arena, struct kv_compare, COMPARES_MAX),
                         ARENA_ARRAY(arena, struct kv_op, OPS_MAX),
                         0,
                         0 };
    require_unchanged(&b, project_record_key(project, arena));
    require_no_put(&b, accounts_prefix(project, arena));
    require_no_put(&b, own_environments_prefix(project, arena));
    return b;
}

static struct kv_txn finish(const struct builder *b)
{
    CHECK(b->n_compares <= COMPARES_MAX && b->n_ops <= OPS_MAX);
    return (struct kv_txn){ .compares = b->compares,
                            .success = b->ops,
                            .n_compares = b->n_compares,
                            .n_success = b->n_ops };
}

static void put(struct builder *b, struct span key, struct span value, uint8_t type)
{
    b->ops[b->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value, .type = type } };
}

static void delete_if_there(struct builder *b, struct span key)
{
    if (kv_get(b->kv, key, 0))
        b->ops[b->n_ops++] = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
}

static void write_guard(struct jsonw *w, const struct project *p)
{
    jsonw_put_text(w, "project", p->name);
    jsonw_put_number(w, "approvals", p->approvals);
    jsonw_put_texts(w, "environments", p->review.items, p->review.n);
    jsonw_put_bool(w, "flags", true);
    jsonw_put_bool(w, "refuse_raw", true);
}

static struct span encode(void (*write)(struct jsonw *w, const struct project *p),
                          const struct project *p, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write(&w, p);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

/* An environment that exists is in use, and must not begin to inherit. */
static struct project_names add_environments(struct builder *b, const struct project *p)
{
    struct project before = { 0 };
    struct span *names = ARENA_ARRAY(b->arena, struct span, p->environments.n);
    size_t n = 0;
    (void)project_load(b->kv, p->name, b->arena, &before);
    for (const struct span *e = p->environments.items;
         e < p->environments.items + p->environments.n; e++) {
        if (project_has(before.environments, *e) || environment_exists(b->kv, *e, b->arena))
            continue;
        names[n++] = *e;
        put(b, environment_record_key(b->arena, *e), SPAN("{\"parent\":\"" PROJECT_BASE "\"}"),
            KV_JSON);
    }
    return (struct project_names){ names, n };
}

/* With its settings, the namespace is a KV mount for Vault's clients. */
static void add_namespace(struct builder *b, struct span project)
{
    struct span key = ARENA_JOIN(b->arena, keys_prefix(KEYS_NAMESPACE), project);
    struct buf settings;
    require_unchanged(b, key);
    if (kv_get(b->kv, key, 0))
        return;
    buf_open(&settings, b->arena->alloc);
    secret_settings_write(&(struct secret_settings){ 0 }, &settings);
    put(b, key, arena_take(b->arena, &settings), KV_BYTES);
}

enum err project_plan_put(const struct kv *kv, const struct auth *auth, const struct project *p,
                          struct arena *arena, struct project_plan *out)
{
    *out = (struct project_plan){ .detail = find_taken_role(kv, auth, p, arena) };
    if (!out->detail && !project_exists(kv, p->name))
        out->detail = mount_project_error(kv, p->name, arena);
    if (!out->detail)
        out->detail = find_taken_service(kv, p, arena);
    if (!out->detail)
        out->detail = find_stranded_key(kv, auth, p->name, p, arena);
    if (!out->detail)
        out->detail = project_git_key_error(kv, auth, p, arena);
    if (!out->detail)
        out->detail = project_find_own_conflict(kv, p->name, p, arena);
    if (out->detail)
        return ERR_PROJECT_CONFLICT;
    struct builder b = begin(kv, p->name, arena);
    require_no_put(&b, keys_prefix(KEYS_PROJECT));
    require_no_put(&b, keys_prefix(KEYS_ENV));
    require_unchanged(&b, SPAN(MOUNT_TABLE_VERSION));
    put(&b, project_record_key(p->name, arena), encode(project_write_record, p, arena), KV_JSON);
    struct span guard_key = project_guard_key(p->name, arena),
                guard = encode(write_guard, p, arena);
    const struct kv_version *stored = kv_get(kv, guard_key, 0);
    if (!p->review.n)
        delete_if_there(&b, guard_key);
    else if (!stored || !span_equal(kv_value(stored), guard))
        put(&b, guard_key, guard, KV_JSON);
    add_namespace(&b, p->name);
    out->new_environments = add_environments(&b, p);
    out->txn = finish(&b);
    project_end_grants(kv, p->name, p, SPAN_NONE, &out->txn, arena);
    /* A merge of regions can leave a grant behind, which a new environment must not inherit. */
    struct project before;
    project_end_grants(kv, p->name, project_load(kv, p->name, arena, &before) ? &before : NULL,
                       SPAN_NONE, &out->txn, arena);
    return ERR_OK;
}

static void delete_folder(struct builder *b, enum keys_prefix_id kind, struct span project)
{
    struct span prefix = ARENA_JOIN(b->arena, keys_prefix(kind), project, SPAN("/"));
    struct kv_delete all = { .key = prefix, .range_end = kv_prefix_end(prefix, b->arena) };
    require_no_put(b, prefix);
    if (kv_has_keys(b->kv, all.key, all.range_end))
        b->ops[b->n_ops++] = (struct kv_op){ .type = KV_OP_DELETE, .del = all };
}

enum err project_plan_delete(const struct kv *kv, const struct auth *auth, struct span name,
                             struct arena *arena, struct project_plan *out)
{
    struct builder b = begin(kv, name, arena);
    delete_if_there(&b, project_record_key(name, arena));
    delete_if_there(&b, project_guard_key(name, arena));
    delete_folder(&b, KEYS_TARGET, name);
    delete_folder(&b, KEYS_METRIC, name);
    *out = (struct project_plan){ .txn = finish(&b),
                                  .detail = find_stranded_key(kv, auth, name, NULL, arena) };
    if (!out->detail)
        out->detail = project_find_own_conflict(kv, name, NULL, arena);
    shares_end_all(kv, name, &out->txn, arena);
    project_end_grants(kv, name, NULL, SPAN_NONE, &out->txn, arena);
    return out->detail ? ERR_PROJECT_CONFLICT : ERR_OK;
}
