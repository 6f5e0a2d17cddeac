/* The exceptions to a project's review that root can choose; see review.h. */
#include "core/project/review.h"
#include "base/format.h"
#include "core/account/account.h"
#include "core/project/derive.h"
#include "core/project/plan.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

#define DEFAULT_GIT_KEY "git"

/* ---- the record ---- */

static const char *parse_git(const struct jdoc *object, struct arena *arena, struct project *p)
{
    const struct jdoc *list = jdoc_get(object, "git_review"), *key = jdoc_get(object, "git_key");
    const char *rule = "git_review must be a list of the project's environments";
    if (list && list->type != JDOC_NULL) {
        if (list->type != JDOC_ARRAY || list->n > PROJECT_ENVIRONMENTS_MAX)
            return rule;
        struct span *names = ARENA_ARRAY(arena, struct span, list->n + 1);
        p->git_review = (struct project_names){ names, 0 };
        for (const struct jdoc *v = list->items; v < list->items + list->n; v++) {
            if (v->type != JDOC_STRING)
                return rule;
            if (!project_has(p->git_review, v->text))
                names[p->git_review.n++] = v->text;
        }
    } else if (list) {
        p->git_review.n = 0;
    }
    bool names_key = key && key->type != JDOC_NULL;
    if (names_key && (key->type != JDOC_STRING || key->text.len > PROJECT_KEY_NAME_MAX ||
                      !account_name_good(key->text)))
        return "git_key must be a key's name, of 1 to 26 letters, digits and hyphens";
    if (names_key && !p->git_review.n)
        return "git_key names the key that writes the environments of git_review; give those too";
    if (names_key)
        p->git_key = key->text;
    else if (key || !p->git_key.len)
        p->git_key = SPAN(DEFAULT_GIT_KEY);
    return NULL;
}

const char *project_parse_review(const struct jdoc *object, struct arena *arena, struct project *p)
{
    const struct jdoc *kind = jdoc_get(object, "emergencies");
    struct span word = jdoc_get_text(object, "emergencies");
    if (kind && kind->type != JDOC_NULL && !span_is(word, "rollback") && !span_is(word, "any"))
        return "emergencies must be rollback or any";
    p->any_emergency = kind ? span_is(word, "any") : p->any_emergency;
    const char *why = parse_git(object, arena, p);
    for (size_t i = 0; i < p->git_review.n && !why; i++) {
        struct span name = p->git_review.items[i];
        if (!project_has(p->environments, name))
            return arena_format(arena,
                                "git_review names %.*s, which is not one of the project's "
                                "environments",
                                SPAN_ARG(name));
        if (project_has(p->review, name))
            continue;
        struct span *all = ARENA_ARRAY(arena, struct span, p->review.n + 1);
        for (size_t k = 0; k < p->review.n; k++)
            all[k] = p->review.items[k];
        all[p->review.n] = name;
        p->review = (struct project_names){ all, p->review.n + 1 };
    }
    return why;
}

void project_write_review(struct jsonw *w, const struct project *p)
{
    jsonw_put_string_if_set(w, "emergencies", p->any_emergency ? "any" : NULL);
    if (!p->git_review.n)
        return;
    jsonw_put_texts(w, "git_review", p->git_review.items, p->git_review.n);
    jsonw_put_text(w, "git_key", p->git_key);
}

/* ---- Git as the review ---- */

static bool reads_from(const struct kv *kv, struct span reader, struct span source,
                       struct arena *arena)
{
    struct span sources[ENVIRONMENT_LEVELS_MAX + 1];
    size_t n = project_sources(kv, reader, arena, sources);
    return span_list_contains(sources, n, source);
}

bool project_git_governs(const struct kv *kv, const struct project *p, struct span environment,
                         struct arena *arena)
{
    for (size_t i = 0; i < p->git_review.n; i++)
        if (reads_from(kv, p->git_review.items[i], environment, arena) ||
            reads_from(kv, environment, p->git_review.items[i], arena))
            return true;
    return false;
}

struct span project_git_user(const struct project *p, struct arena *arena)
{
    return p->git_review.n ? account_user(project_key_account(p->name, p->git_key, arena), arena)
                           : SPAN_NONE;
}

bool project_is_git_user(const struct kv *kv, struct span project, struct span user,
                         struct arena *arena)
{
    struct project p;
    return user.len && project_load(kv, project, arena, &p) &&
           span_equal(project_git_user(&p, arena), user);
}

/* Returns a user other than root who has seen the key, or has last changed it. */
static struct span find_other_holder(const struct kv *kv, const struct auth *auth,
                                     const struct project_key *key, struct arena *arena)
{
    struct auth_names holders = { NULL, 0 };
    account_add_holders(kv, NULL, key->user, 0, 0, arena, &holders);
    account_add_holder(&holders, kv_author(kv, key->account), arena);
    for (size_t i = 0; i < holders.n; i++)
        if (auth_admin(auth, holders.items[i], auth_revision(auth)) != ERR_OK)
            return holders.items[i];
    return SPAN_NONE;
}

const char *project_git_key_error(const struct kv *kv, const struct auth *auth,
                                  const struct project *p, struct arena *arena)
{
    struct span user = project_git_user(p, arena);
    size_t n;
    if (!user.len || project_is_git_user(kv, p->name, user, arena))
        return NULL;
    const struct project_key *keys = project_list_keys(kv, auth, p->name, arena, &n);
    for (const struct project_key *k = keys; k < keys + n; k++) {
        if (!span_equal(k->user, user))
            continue;
        struct span holder = find_other_holder(kv, auth, k, arena);
        if (holder.len || k->role.kind != PROJECT_CI)
            return arena_format(arena,
                                "the key %.*s cannot write for Git, because %.*s%s; remove it "
                                "first, or name a new key with --git-key",
                                SPAN_ARG(k->name), SPAN_ARG(holder.len ? holder : SPAN("it")),
                                holder.len ? " has seen or bound it" : " is no CI key");
    }
    return NULL;
}

/* ---- emergencies ---- */

struct span project_emergencies_prefix(struct span project, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_EMERGENCY), project, SPAN("/"));
}

/* ---- permissions ---- */

/* All CI keys have one role, so the validation of a write decides which of them writes what Git
 * governs, and whether a schema has been approved. */
void derive_review(struct deriver *d, enum project_role_kind kind, struct project_scope scope)
{
    if (!d->has_0_5)
        return;
    if (kind == PROJECT_APPROVER || kind == PROJECT_OWNER)
        derive_allow_prefix(d, AUTH_READ_WRITE,
                            project_emergencies_prefix(d->project->name, d->arena));
    if (kind != PROJECT_CI)
        return;
    derive_allow_owned(d, AUTH_READ_WRITE, keys_prefix(KEYS_SCHEMA));
    for (const struct project_environment *e = scope.items; e < scope.items + scope.n; e++) {
        if (!e->reviewed || !project_git_governs(d->kv, d->project, e->name, d->arena))
            continue;
        derive_allow_owned(d, AUTH_READ_WRITE, derive_folder(d, KEYS_CONFIG, e->name));
        derive_allow_owned(d, AUTH_READ_WRITE, derive_folder(d, KEYS_FLAG, e->name));
    }
}
