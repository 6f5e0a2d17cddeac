/* Keeps the key that writes for Git out of the hands of a project's owners. */
#include "base/format.h"
#include "node/rest/projects_int.h"

enum err project_check_git_key(struct project_call *c)
{
    const struct project *p = &c->change.project;
    struct call_resource admin = { .verb = CALL_ADMIN };
    if (!p->git_review.n || !span_equal(c->asked->key, p->git_key) ||
        c->asked->verb == PROJECT_KEY_REMOVE)
        return ERR_OK;
    if (!call_may_access_list_item(&c->request, admin))
        return project_call_fail(
            c, ERR_PROJECT_CONFLICT,
            arena_format(c->arena,
                         "the key %.*s writes for Git without a review, so only root can create, "
                         "rotate or bind it; an owner can remove it if it has leaked",
                         SPAN_ARG(p->git_key)));
    if (c->asked->verb == PROJECT_KEY_ADD && c->asked->role.kind != PROJECT_CI)
        return project_call_fail(c, ERR_PROJECT_INVALID,
                                 "this name is that of the key for Git; add it with --ci");
    return ERR_OK;
}
