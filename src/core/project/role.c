/* The names of a project's roles and keys, and who holds them. */
#include "base/format.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/project/project.h"

_Static_assert(PROJECT_NAME_MAX + 2 + PROJECT_KEY_NAME_MAX <= (int)ACCOUNT_NAME_MAX,
               "a key is a service account");

const char *const project_role_words[PROJECT_ROLE_KINDS] = { "viewer",   "auditor", "developer",
                                                             "approver", "owner",   "ci",
                                                             "app",      "public" };

bool project_role_parse(struct span name, struct project_role *out)
{
    struct span word = span_cut(&name, '@');
    *out = (struct project_role){ .project = name, .kind = PROJECT_APP };
    if (!name.len || name.len > PROJECT_NAME_MAX)
        return false;
    if (span_starts(word, SPAN("app-"))) {
        out->environment = span_from(word, sizeof("app-") - 1);
        return out->environment.len > 0;
    }
    for (out->kind = PROJECT_VIEWER; out->kind < PROJECT_APP; out->kind++)
        if (span_is(word, project_role_words[out->kind]))
            return true;
    return false;
}

struct span project_role_name(struct project_role role, struct arena *arena)
{
    bool app = role.kind == PROJECT_APP;
    return ARENA_JOIN(arena, span_text(project_role_words[role.kind]), app ? SPAN("-") : SPAN_NONE,
                      app ? role.environment : SPAN_NONE, SPAN("@"), role.project);
}

bool project_owns_role(const struct kv *kv, struct span name, struct arena *arena)
{
    struct project_role role;
    struct project p;
    return project_role_parse(name, &role) && project_load(kv, role.project, arena, &p) &&
           (role.kind != PROJECT_AUDITOR || p.has_auditor) &&
           (role.kind != PROJECT_APP || project_has_environment(kv, &p, role.environment));
}

struct project_names project_roles(const struct project *p, struct arena *arena)
{
    struct span *names = ARENA_ARRAY(arena, struct span, PROJECT_APP + p->environments.n);
    struct project_role role = { .project = p->name };
    size_t n = 0;
    for (role.kind = PROJECT_VIEWER; role.kind < PROJECT_APP; role.kind++)
        if (role.kind != PROJECT_AUDITOR || p->has_auditor)
            names[n++] = project_role_name(role, arena);
    for (size_t i = 0; i < p->environments.n; i++) {
        role.environment = p->environments.items[i];
        names[n++] = project_role_name(role, arena);
    }
    return (struct project_names){ names, n };
}

static int rank(enum project_role_kind kind)
{
    return kind <= PROJECT_OWNER ? (int)kind : -(int)kind;
}

static bool find_role(const struct auth *auth, struct span user, struct span project, bool own,
                      struct project_role *out)
{
    struct auth_names held = auth_roles_of(auth, user);
    struct project_role role;
    bool found = false;
    for (size_t i = 0; i < held.n; i++) {
        if (!project_role_parse(held.items[i], &role) || !span_equal(role.project, project) ||
            (found && rank(role.kind) <= rank(out->kind)) ||
            (own && !auth_has_own_role(auth, user, held.items[i])))
            continue;
        *out = role;
        found = true;
    }
    return found;
}

bool project_role_of(const struct auth *auth, struct span user, struct span project,
                     struct project_role *out)
{
    return find_role(auth, user, project, false, out);
}

bool project_own_role_of(const struct auth *auth, struct span user, struct span project,
                         struct project_role *out)
{
    return find_role(auth, user, project, true, out);
}

static struct span role_name(struct span project, enum project_role_kind kind, struct arena *arena)
{
    return project_role_name((struct project_role){ .project = project, .kind = kind }, arena);
}

bool project_may_audit(const struct kv *kv, const struct auth *auth, struct span user,
                       struct span project, struct arena *arena)
{
    const struct span roles[] = { role_name(project, PROJECT_OWNER, arena),
                                  role_name(project, PROJECT_AUDITOR, arena) };
    for (size_t i = 0; i < sizeof(roles) / sizeof(*roles); i++)
        if (auth_has_role(auth, user, roles[i]) && project_owns_role(kv, roles[i], arena))
            return true;
    return false;
}

bool project_add_auditor(struct project *p, const struct auth *auth, struct arena *arena)
{
    if (p->has_auditor || auth_role_exists(auth, role_name(p->name, PROJECT_AUDITOR, arena)))
        return false;
    p->has_auditor = true;
    return true;
}

struct span project_key_account(struct span project, struct span key, struct arena *arena)
{
    return ARENA_JOIN(arena, project, SPAN(PROJECT_KEY_SEPARATOR), key);
}

struct span project_of_key_account(struct span account)
{
    const uint8_t *end =
        account.len ? memmem(account.data, account.len, PROJECT_KEY_SEPARATOR, 2) : NULL;
    return end ? span_of(account.data, (size_t)(end - account.data)) : SPAN_NONE;
}

/* Returns the project that the name of a key's user starts with, or an empty span. */
static struct span project_in_user(struct span user)
{
    if (!span_starts(user, SPAN(ACCOUNT_USER_PREFIX)))
        return SPAN_NONE;
    return project_of_key_account(span_from(user, sizeof(ACCOUNT_USER_PREFIX) - 1));
}

bool project_is_key_role(struct span user, const struct project_role *role)
{
    return role->kind >= PROJECT_CI && span_equal(project_in_user(user), role->project);
}

bool project_key_of(const struct auth *auth, struct span user, struct project_role *out)
{
    if (!project_in_user(user).len)
        return false;
    struct auth_names held = auth_roles_of(auth, user);
    for (size_t i = 0; i < held.n; i++)
        if (project_role_parse(held.items[i], out) && project_is_key_role(user, out))
            return true;
    return false;
}
