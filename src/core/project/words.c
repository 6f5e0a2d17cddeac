/* The words of a refusal inside a project. */
#include "core/project/words.h"
#include <string.h>
#include "base/format.h"
#include "base/text.h"

enum { NAMES_SHOWN_MAX = 5 };

const char *project_role_noun(enum project_role_kind kind, struct arena *arena)
{
    const char *word = project_role_words[kind];
    if (kind == PROJECT_CI)
        return "a CI key";
    if (kind == PROJECT_APP)
        return "the application's key";
    return arena_format(arena, "%s %s", strchr("aeiou", word[0]) ? "an" : "a", word);
}

const char *project_describe_role(struct project_role role, struct arena *arena)
{
    struct span rest = role.environment; /* An own environment goes by its short name. */
    if (span_equal(span_cut(&rest, '.'), role.project) && rest.len)
        role.environment = rest;
    return arena_format(arena, "%s of project %.*s%s%.*s", project_role_noun(role.kind, arena),
                        SPAN_ARG(role.project), role.environment.len ? " in " : "",
                        SPAN_ARG(role.environment));
}

const char *project_denial_text(struct project_role role, const char *action, const char *advice,
                                struct arena *arena)
{
    return arena_format(arena, "permission denied: %s cannot %s; %s",
                        project_describe_role(role, arena), action, advice);
}

/* Returns "; owners: ann, bob", or an empty text if nobody has the role. */
static const char *name_holders(const struct auth *auth, struct auth_names users,
                                struct project_role wanted, struct arena *arena)
{
    const char *text = arena_format(arena, "; %ss:", project_role_words[wanted.kind]);
    struct project_role role;
    size_t n = 0;
    for (size_t i = 0; i < users.n; i++)
        if (project_role_of(auth, users.items[i], wanted.project, &role) &&
            role.kind == wanted.kind && n++ < NAMES_SHOWN_MAX)
            text =
                arena_format(arena, "%s%s %.*s", text, n > 1 ? "," : "", SPAN_ARG(users.items[i]));
    if (n > NAMES_SHOWN_MAX)
        return arena_format(arena, "%s and %zu more", text, n - NAMES_SHOWN_MAX);
    return n ? text : "";
}

const char *project_help_text(const struct auth *auth, struct project_role role,
                              struct arena *arena)
{
    struct project_role owner = { .project = role.project, .kind = PROJECT_OWNER };
    struct project_role approver = { .project = role.project, .kind = PROJECT_APPROVER };
    struct auth_names users;
    auth_users(auth, arena, &users);
    return arena_format(arena, "you %s %s%s%s", role.kind > PROJECT_OWNER ? "use" : "are",
                        project_describe_role(role, arena),
                        name_holders(auth, users, approver, arena),
                        name_holders(auth, users, owner, arena));
}
