/* Checks permissions on drafts. They follow from the user's permissions on the keys that the draft
 * would change. Nothing that is stored in a draft's own keys ever grants a permission, because
 * clients can write those keys through any API.
 *
 * - Proposing and commenting need propose, put, delete, approve, publish or write.
 * - Approving needs approve or write. So do rejecting, canceling, editing and deleting, but the
 *   author needs only propose for those.
 * - Publishing and scheduling need publish or write, or both put and delete.
 * - A draft that changes an environment's parent or shared rules needs admin there. Its reviewers
 *   do not, if they may approve a guarded value that it affects. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/segments.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/guard/impact.h"
#include "core/config/project.h"
#include "core/config/restore/secret_draft.h"

/* Authorizes r for user `as`, or for the caller if `as` is empty. */
static enum err permits(const struct config_callbacks *w, struct span as, struct request *r)
{
    if (!w->permits)
        return ERR_OK;
    return as.len ? w->permits_user(w->context, as, r) : w->permits(w->context, r);
}

enum err draft_authorize_read_of_all_keys(const struct change_set *c, struct span as,
                                          struct arena *arena)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, c->n + 1);
    size_t n = 0;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (!secret_draft_member_may(c->world, as, x->key, false) &&
            !config_has_role_in_removed(c->world, as, x->key, PROJECT_VIEWER))
            ops[n++] = (struct kv_op){ .type = KV_OP_RANGE, .range = { .key = x->key } };
    struct request r = { .type = REQUEST_TXN, .txn = { .success = ops, .n_success = n } };
    return permits(c->world, as, &r);
}

static bool may_put(const struct change_set *c, struct span as, struct span key)
{
    struct request r = { .type = REQUEST_PUT, .put = { .key = key } };
    return permits(c->world, as, &r) == ERR_OK;
}

static bool may_delete(const struct change_set *c, struct span as, struct span key)
{
    struct request r = { .type = REQUEST_DELETE, .del = { .key = key } };
    return permits(c->world, as, &r) == ERR_OK;
}

static bool has_permission(const struct change_set *c, struct span as, struct span key,
                           enum keys_prefix_id right)
{
    struct keys_buffer from, to;
    return keys_get_acl_range_for_permission(right, key, SPAN_NONE, UINT32_MAX, &from, &to) &&
           may_put(c, as, from.key);
}

bool draft_caller_may_approve_changes_to_key(const struct config_callbacks *callbacks,
                                             struct span key)
{
    return has_permission(&(struct change_set){ .world = callbacks }, SPAN_NONE, key,
                          KEYS_APPROVE) &&
           !config_user_is_ci_of(callbacks, SPAN_NONE, key);
}

/* True for the verb write itself. The verbs put and delete allow the same requests, so only the
 * user's roles can tell. */
static bool has_verb_write(const struct change_set *c, struct span as, struct span key)
{
    struct request r = { .type = REQUEST_PUT, .put = { .key = key } };
    const struct machine *m = c->world->machine;
    if (permits(c->world, as, &r) != ERR_OK)
        return false;
    return !c->world->permits || !m || !auth_enabled(m->auth) ||
           auth_may(m->auth, r.author, r.auth_revision, AUTH_WRITE, key, SPAN_NONE) == ERR_OK;
}

enum err draft_authorize_review_of_all_keys(const struct change_set *c, struct span as)
{
    /* Write permission makes a reviewer, but a pipeline has it only to apply a directory. */
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (config_user_is_ci_of(c->world, as, x->key) ||
            !(has_verb_write(c, as, x->key) || has_permission(c, as, x->key, KEYS_APPROVE) ||
              config_has_role_in_removed(c->world, as, x->key, PROJECT_APPROVER)))
            return ERR_PERMISSION_DENIED;
    return ERR_OK;
}

enum err draft_authorize_review_for_a_guard(const struct guard_requirements *demands,
                                            struct span as)
{
    struct change_set unguarded = { .world = demands->keys.world,
                                    .n = demands->keys.n - demands->n_guarded_keys };
    const struct guard_review *r = demands->reviews;
    while (r && draft_authorize_review_of_all_keys(&r->keys, as) != ERR_OK)
        r = r->next;
    if (demands->reviews && !r)
        return ERR_PERMISSION_DENIED;
    if (!unguarded.n)
        return ERR_OK;
    unguarded.items = demands->keys.items + demands->n_guarded_keys;
    return draft_authorize_review_of_all_keys(&unguarded, as);
}

enum err draft_authorize_reviewer(const struct change_set *c, const struct kv *kv,
                                  struct arena *arena)
{
    if (draft_authorize_review_of_all_keys(c, SPAN_NONE) == ERR_OK)
        return ERR_OK;
    struct guard_requirements demands = guard_find_demands(c, kv, GUARD_APPROVALS, arena);
    enum err e = draft_authorize_review_for_a_guard(&demands, SPAN_NONE);
    return e == ERR_OK ? draft_authorize_read_of_all_keys(c, SPAN_NONE, arena) : e;
}

enum err draft_authorize_publish(const struct change_set *c)
{
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (!(may_put(c, SPAN_NONE, x->key) && may_delete(c, SPAN_NONE, x->key)) &&
            !has_permission(c, SPAN_NONE, x->key, KEYS_PUBLISH))
            return ERR_PERMISSION_DENIED;
    return ERR_OK;
}

const char *draft_explain_missing_admin_permission(const struct change_set *c,
                                                   const struct change_set *keys,
                                                   const char *action, struct arena *arena)
{
    if (draft_authorize_read_of_all_keys(c, SPAN_NONE, arena) != ERR_OK)
        return NULL;
    for (size_t i = 0; i < keys->n; i++) {
        struct span key = keys->items[i].key;
        if (span_starts(key, keys_prefix(KEYS_SCHEMA)) && !may_put(c, SPAN_NONE, key))
            return arena_format(arena,
                                "permission denied: the draft changes a schema, so %s it needs an "
                                "owner of the project, or the permission admin",
                                action);
        bool parent = span_starts(key, keys_prefix(KEYS_ENV));
        struct span root = keys_prefix(parent ? KEYS_ENV : KEYS_FLAGSET);
        if (span_starts(key, root) && !may_put(c, SPAN_NONE, key))
            return arena_format(arena,
                                "permission denied: the draft changes the %s of environment %.*s, "
                                "so %s it needs the verb admin there",
                                parent ? "parent" : "shared rules",
                                SPAN_ARG(span_from(key, root.len)), action);
    }
    return NULL;
}

const char *draft_explain_publish_denial(const struct change_set *c, struct arena *arena)
{
    const char *why = draft_explain_missing_admin_permission(c, c, "publishing", arena);
    if (!why)
        why = project_explain_draft_denial(c, KEYS_PUBLISH, "publish", arena);
    if (why || draft_authorize_read_of_all_keys(c, SPAN_NONE, arena) != ERR_OK)
        return why;
    struct change_set one = *c;
    for (one.n = 1; one.items < c->items + c->n; one.items++) {
        enum reference_kind kind;
        struct span environment, name;
        if (draft_authorize_publish(&one) != ERR_OK &&
            link_parse_store_key(one.items->key, &kind, &environment, &name))
            return arena_format(arena,
                                "permission denied: publishing the draft needs the verb publish or "
                                "write on %.*s in environment %.*s",
                                SPAN_ARG(name), SPAN_ARG(environment));
    }
    return NULL;
}

/* A schema can be proposed by whoever may propose its configs in one of the draft's environments.
 * Only someone who may write the schema can approve and publish it. */
static bool may_propose_schema(const struct change_set *c, struct span as, struct span key)
{
    struct span root = keys_prefix(KEYS_SCHEMA);
    struct arena arena;
    bool may = false;
    if (!span_starts(key, root) || !c->world->machine)
        return false;
    arena_open(&arena, c->world->machine->alloc);
    for (size_t i = 0; i < (c->list ? c->list->n : c->n) && i < TXN_CHANGES_MAX && !may; i++) {
        struct span named = c->list ? jdoc_get_text(&c->list->items[i], "environment")
                                    : change_subject_of(c->items[i].key).environment;
        struct span environment = named.len ? named : c->list ? c->environment : SPAN("default");
        struct change config = { .key = config_build_store_key(&arena, environment,
                                                               span_from(key, root.len)) };
        struct change_set one = { .world = c->world, .items = &config, .n = 1 };
        may = draft_check_permission_to_propose(&one, as) == ERR_OK;
    }
    arena_close(&arena);
    return may;
}

enum err draft_check_permission_to_propose(const struct change_set *c, struct span as)
{
    static const enum keys_prefix_id permissions[] = { KEYS_PROPOSE, KEYS_APPROVE, KEYS_PUBLISH };
    struct span drafts = keys_prefix(KEYS_DRAFT);
    drafts.len--; /* drops the trailing slash */
    bool may = true, any = may_put(c, as, drafts);
    for (size_t i = 0; i < c->n && may && !any; i++) {
        struct span key = c->items[i].key;
        may = may_put(c, as, key) || may_delete(c, as, key) || may_propose_schema(c, as, key) ||
              secret_draft_member_may(c->world, as, key, true) ||
              config_has_role_in_removed(c->world, as, key, PROJECT_DEVELOPER);
        for (size_t k = 0; k < sizeof(permissions) / sizeof(permissions[0]) && !may; k++)
            may = has_permission(c, as, key, permissions[k]);
    }
    return may ? ERR_OK : ERR_PERMISSION_DENIED;
}

bool draft_author_may_propose(const struct change_set *c, const struct draft *d,
                              const struct draft_required_approvals *needed, const struct kv *kv,
                              struct arena *arena)
{
    struct span author = draft_author(kv, d->record);
    return !needed->approvals || needed->author_too ||
           (draft_authorize_read_of_all_keys(c, author, arena) == ERR_OK &&
            draft_check_permission_to_propose(c, author) == ERR_OK);
}

struct change_set draft_stored_changes(const struct change_set *set, const struct draft *d,
                                       struct arena *arena)
{
    struct change_set c = *set;
    c.items = NULL;
    c.n = c.cap = 0;
    draft_parse_changes(&c, d, arena);
    return c;
}

enum err draft_authorize_view(const struct change_set *c, const struct draft *d,
                              struct arena *arena)
{
    struct change_set items = draft_stored_changes(c, d, arena);
    return draft_authorize_read_of_all_keys(&items, SPAN_NONE, arena);
}

enum err draft_get_error_for_missing_draft(const struct change_set *c, struct arena *arena)
{
    struct request r = { .type = REQUEST_RANGE };
    r.range.key = draft_key(arena, c->draft->id, "");
    enum err e = permits(c->world, SPAN_NONE, &r);
    return e == ERR_OK ? ERR_DRAFT_NOT_FOUND : e;
}

enum err draft_authorize_edit(const struct change_set *c, const struct kv *kv,
                              const struct draft *d, struct arena *arena)
{
    struct request who = { .type = REQUEST_TXN };
    enum err e = permits(c->world, SPAN_NONE, &who); /* also sets the caller's name in who.author */
    if (e != ERR_OK)
        return e;
    struct change_set items = draft_stored_changes(c, d, arena);
    if (who.author.len && span_equal(who.author, kv_author(kv, d->record)))
        return draft_check_permission_to_propose(&items, SPAN_NONE);
    if (c->draft->verb == DRAFT_CANCEL)
        return draft_authorize_reviewer(&items, kv, arena);
    e = draft_authorize_review_of_all_keys(&items, SPAN_NONE);
    if (e != ERR_OK)
        return e;
    /* Editing or deleting a draft discards its reviews. So the user must also be allowed to approve
     * changes to the guarded values that the draft affects. */
    struct guard_requirements demands = guard_find_demands(&items, kv, GUARD_APPROVALS, arena);
    return draft_authorize_review_of_all_keys(&demands.keys, SPAN_NONE);
}
