/* Revokes the roles whose rule has left --oidc-map.
 *
 * A user's roles do not show where they came from. The journal does, for as far back as it reaches:
 * a login grants as the user "login". So the leader of the home region keeps a record of each
 * user's mapped roles, and consults it where the journal says nothing. */
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "node/identity/people/people.h"

enum grantor { GRANTOR_UNKNOWN, GRANTOR_LOGIN, GRANTOR_PERSON };

static uint64_t grant_id(struct span user, struct span role)
{
    return hash_bytes(role, hash_bytes(user, 0));
}

/* Maps each grant to a user of single sign-on to its latest grantor. */
static void read_journal(const struct journal *journal, struct map *grantors)
{
    for (size_t i = 0; i < journal_count(journal); i++) {
        struct journal_entry line = journal_get_entry(journal, i);
        if (line.what != JOURNAL_USER_GRANT || !auth_is_sso_user(line.name))
            continue;
        uintptr_t by = span_is(line.who, "login") ? GRANTOR_LOGIN : GRANTOR_PERSON;
        map_set(grantors, grant_id(line.name, line.more), (void *)by);
    }
}

/* The record has each role on a line of its own. */
static bool record_lists(struct span record, struct span role)
{
    while (record.len)
        if (span_equal(span_cut(&record, '\n'), role))
            return true;
    return false;
}

/* Returns true if it has proposed a write. A role leaves the record only once it is revoked. */
static bool follow_user(struct node *n, const struct map *grantors, struct span user)
{
    const struct oidc *o = oidc_issuer_of_user(n, user);
    struct auth_names roles;
    if (!o || auth_user_roles(n->machine.auth, user, &n->turn, &roles) != ERR_OK)
        return false;
    struct span key = ARENA_JOIN(&n->turn, SPAN(MAPPED_ROLES), user), wanted = SPAN_NONE;
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    struct span record = v ? kv_value(v) : SPAN_NONE;
    struct auth_names unmapped = { roles.items, 0 };
    for (size_t i = 0; i < roles.n; i++) {
        struct span role = roles.items[i];
        uintptr_t by = (uintptr_t)map_get(grantors, grant_id(user, role));
        if (by == GRANTOR_PERSON)
            continue;
        if (oidc_map_has_role(o, role))
            wanted = ARENA_JOIN(&n->turn, wanted, role, SPAN("\n"));
        else if (!auth_is_group(role) && (by == GRANTOR_LOGIN || record_lists(record, role)))
            unmapped.items[unmapped.n++] = role;
    }
    if (unmapped.n)
        oidc_revoke_roles(n, user, unmapped, "no rule of the map gives them any more");
    else if (!span_equal(wanted, record))
        oidc_write_record(n, key, wanted.len ? arena_text(&n->turn, wanted) : NULL);
    else
        return false;
    return true;
}

size_t oidc_follow_map(struct node *n, struct auth_names users, size_t writes_max)
{
    struct map grantors;
    size_t writes = 0;
    map_open(&grantors, &n->alloc);
    read_journal(n->machine.journal, &grantors);
    for (size_t i = 0; i < users.n && writes < writes_max; i++)
        writes += follow_user(n, &grantors, users.items[i]);
    map_close(&grantors);
    return writes;
}
