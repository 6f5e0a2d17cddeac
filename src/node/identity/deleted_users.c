/* Tracks the store revision at which each user was last deleted; see deleted_users.h. */
#include "node/identity/deleted_users.h"
#include "base/hash.h"
#include "node/identity/login_int.h"

/* When the map of deleted users reaches this size, it is rebuilt from the journal of auth changes.
 * This drops the deletions that the journal no longer holds. */
enum { DELETED_USERS_MAX = 2 * JOURNAL_LINES_MAX };

static int64_t deleted_at(const struct node *n, struct span user)
{
    return (intptr_t)map_get(&n->state.identity->deleted_users, hash_bytes(user, 0));
}

static void record(struct node *n, struct span user, int64_t revision)
{
    if (revision > deleted_at(n, user))
        map_set(&n->state.identity->deleted_users, hash_bytes(user, 0), (void *)(intptr_t)revision);
}

/* Updates the index of deleted users from entry `i` of the auth journal. The index maps each
 * deleted user to a revision, and the user's tokens from before that revision are invalid.
 *
 * The revision is set when the user is deleted, and again when the user is recreated. The second
 * update is needed because a login can race with the deletion and store its token just after it. */
static void record_line(struct node *n, size_t i)
{
    struct journal_entry line = journal_get_entry(n->machine.journal, i);
    if (line.what == JOURNAL_USER_DELETE ||
        (line.what == JOURNAL_USER_ADD && deleted_at(n, line.name)))
        record(n, line.name, line.revision);
}

void deleted_users_load_from_journal(struct node *n)
{
    for (size_t i = 0; i < journal_count(n->machine.journal); i++)
        record_line(n, i);
}

/* True if the applied command deleted a user. A deletion that is replicated from another region
 * looks like a password change (REQUEST_USER_PASSWORD). For that reply type, we therefore
 * check whether the user still exists. */
static bool is_deletion(const struct node *n, const struct reply *reply)
{
    struct span hash;
    bool no_password;
    if (reply->type != REQUEST_USER_PASSWORD)
        return reply->type == REQUEST_USER_DELETE;
    return !auth_user_secret(n->machine.auth, reply->login.user, &hash, &no_password);
}

void deleted_users_on_user_deleted_or_added(struct node *n, const struct reply *reply)
{
    struct map *users = &n->state.identity->deleted_users;
    if (users->n >= DELETED_USERS_MAX) {
        map_close(users);
        map_open(users, &n->alloc);
        deleted_users_load_from_journal(n);
    }
    if (is_deletion(n, reply) ||
        (reply->type == REQUEST_USER_ADD && deleted_at(n, reply->login.user)))
        record(n, reply->login.user, kv_revision(n->machine.kv));
}

bool user_was_deleted_since(const struct node *n, struct span user, int64_t revision)
{
    return deleted_at(n, user) >= revision;
}
