/* Lets only a project's key for Git write what Git governs. */
#include "core/config/guard/git.h"
#include "base/format.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/segments.h"
#include "core/project/review.h"

void guard_load_git(struct impact *m, struct guard *g, const struct project *p,
                    struct project_scope scope, struct arena *scratch)
{
    if (!p->git_review.n)
        return;
    struct span *names = ARENA_ARRAY(m->arena, struct span, scope.n);
    g->git = (struct guard_git){ .environments = names,
                                 .key = arena_copy(m->arena, p->git_key),
                                 .user = project_git_user(p, m->arena) };
    for (const struct project_environment *e = scope.items; e < scope.items + scope.n; e++)
        if (e->reviewed && project_git_governs(m->kv, p, e->name, scratch))
            names[g->git.n++] = arena_copy(m->arena, e->name);
}

bool guard_owns_cause(const struct guard *g, const struct impact_value *v)
{
    struct change_subject cause = change_subject_of(v->cause);
    return g->project.len && (v->direct || (cause.environment.len &&
                                            span_equal(project_name_of(cause.name), g->project)));
}

void guard_apply_git(struct guard *g, const struct impact_value *v)
{
    g->git.governs = span_list_contains(g->git.environments, g->git.n, v->environment->name) &&
                     guard_owns_cause(g, v);
    if (g->git.governs)
        g->approvals = 0;
}

static const char *explain(struct span what, struct span project, struct span key,
                           struct arena *arena)
{
    return arena_format(arena,
                        "project %.*s changes %.*s only through Git: open a pull request, which "
                        "the CI key %.*s applies",
                        SPAN_ARG(project), SPAN_ARG(what), SPAN_ARG(key));
}

const char *guard_git_refusal(const struct guard_iterator *w, struct span user)
{
    const struct guard *g = &w->guard;
    if (!g->git.governs ||
        span_equal(user.len ? user : draft_caller(w->impact->world), g->git.user))
        return NULL;
    return explain(w->value->environment->name, g->project, g->git.key, w->arena);
}

bool config_caller_is_git_key(const struct config_callbacks *world, const struct kv *kv,
                              struct span name, struct arena *arena)
{
    return project_is_git_user(kv, project_name_of(name), draft_caller(world), arena);
}

bool guard_git_governs_schema(const struct config_callbacks *world, const struct kv *kv,
                              struct span schema, struct arena *arena, const char **why)
{
    struct project p;
    if (!project_of(kv, schema, arena, &p) || !p.git_review.n)
        return false;
    *why = span_equal(draft_caller(world), project_git_user(&p, arena))
               ? NULL
               : explain(SPAN("its schemas"), p.name, p.git_key, arena);
    return true;
}
