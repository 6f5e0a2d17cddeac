/* Finds a token's creators: its ancestor tokens and its user. A "deny" rule that applies to a
 * creator also applies to the token. Otherwise anyone could escape the rule by creating a token
 * without the rule's policy. Parents and users are looked up on each request. An orphan token has
 * no parent to look up, so it stores its creators' policy names and aliases.
 *
 * If a user loses a role, the policy of that role keeps restricting the user's tokens. For that
 * purpose, a token stores every role that its user has had. The roles are recorded when the token
 * is issued, and later by the leader's periodic scan. Removing a role therefore needs no update of
 * tokens, no matter how or in which region it is removed. */
#include "node/vault/vault_int.h"

/* Returns the fields of a token that decide which policy rules apply to it. */
static struct bearer_token policy_identity(const struct bearer_token *t)
{
    return (struct bearer_token){ .extended = true,
                                  .user = t->user,
                                  .chosen = t->chosen,
                                  .within_user = t->within_user,
                                  .policies = t->policies,
                                  .user_roles = t->chosen ? SPAN_NONE : t->user_roles,
                                  .mount = t->alias.len ? t->mount : SPAN_NONE,
                                  .alias = t->alias,
                                  .alias_meta = t->alias_meta };
}

static bool is_same_identity(const struct bearer_token *a, const struct bearer_token *b)
{
    return a->chosen == b->chosen && a->within_user == b->within_user &&
           span_equal(a->policies, b->policies) && span_equal(a->alias, b->alias) &&
           span_equal(a->alias_meta, b->alias_meta);
}

/* A token is also bound by the "deny" rules of its creators, which are its ancestor tokens and its
 * user. This function adds `creator` to `list`, the creators of token `t`. It skips a creator that
 * is root, or that has the same policies and alias as `t` or as an entry of the list. */
static void add_creator(struct vault_work *w, const struct bearer_token *t,
                        const struct bearer_token *creator, struct vault_creator **list)
{
    if (is_same_identity(t, creator) || vault_token_has_root_access(w, creator))
        return;
    for (const struct vault_creator *c = *list; c; c = c->next)
        if (is_same_identity(&c->token, creator))
            return;
    struct vault_creator *added = ARENA_NEW(w->arena, struct vault_creator);
    *added = (struct vault_creator){ policy_identity(creator), *list };
    *list = added;
}

static void add_stored_creators(struct vault_work *w, const struct bearer_token *t,
                                struct span stored, struct vault_creator **list)
{
    struct bearer_token creator;
    struct span bytes;
    while (stored.len) {
        if (!span_sized(&stored, SIZE_MAX, &bytes) ||
            bearer_token_read(bytes, &creator) != ERR_OK) {
            vault_check_err(w, ERR_CORRUPT);
            return;
        }
        add_creator(w, t, &creator, list);
    }
}

bool vault_load_parent_token(struct vault_work *w, struct bearer_token *t)
{
    struct bearer_token parent;
    struct span key = bearer_parent(t, w->arena);
    const struct kv_version *v = key.len ? secrets_store_get(w->node, key) : NULL;
    if (!v || bearer_token_read(kv_value(v), &parent) != ERR_OK)
        return false;
    *t = parent;
    return true;
}

struct bearer_token vault_find_ancestor_login_token(struct vault_work *w,
                                                    const struct bearer_token *t)
{
    struct bearer_token oldest = *t, stored;
    struct span bytes;
    for (int i = 0; i <= CLIENT_TOKEN_GENERATIONS_MAX; i++)
        if (!vault_load_parent_token(w, &oldest))
            break;
    bool has_login = span_sized(&oldest.creators, SIZE_MAX, &bytes) &&
                     bearer_token_read(bytes, &stored) == ERR_OK && stored.display.len;
    return has_login ? stored : oldest;
}

struct span vault_encode_login_ancestor_of_token(struct vault_work *w, const struct bearer_token *t)
{
    if (t->user.len || !t->chosen)
        return SPAN_NONE;
    struct bearer_token login = vault_find_ancestor_login_token(w, t),
                        stored = policy_identity(&login);
    struct buf all, one;
    if (!login.chosen)
        return SPAN_NONE;
    stored.display = login.display;
    stored.role = login.role;
    buf_open(&all, w->arena->alloc);
    buf_open(&one, w->arena->alloc);
    bearer_token_write(&stored, &one);
    buf_sized(&all, buf_all(&one));
    buf_close(&one);
    return arena_take(w->arena, &all);
}

const struct vault_creator *vault_list_denying_ancestors(struct vault_work *w,
                                                         const struct bearer_token *t)
{
    struct vault_creator *list = NULL;
    struct bearer_token above = *t;
    /* A token without its own list of policies has all of its user's roles. The tokens that created
     * it have the same roles, so they add no "deny" rules and need not be listed. */
    if (!t->chosen)
        return NULL;
    if (t->user.len)
        add_creator(w, t, &(struct bearer_token){ .user = t->user, .user_roles = t->user_roles },
                    &list);
    for (int i = 0; i <= CLIENT_TOKEN_GENERATIONS_MAX; i++) {
        add_stored_creators(w, t, above.creators, &list);
        if (!vault_load_parent_token(w, &above))
            break;
        add_creator(w, t, &above, &list);
    }
    return list;
}

static bool has_deny_rule(struct vault_work *w, json_t *names)
{
    for (size_t i = 0; i < json_array_size(names); i++)
        if (policy_has_deny(vault_get_policy(w, vault_get_string_from_array(names, i))) ||
            policy_has_deny(vault_get_deleted_policy(w, vault_get_string_from_array(names, i))))
            return true;
    return false;
}

bool vault_token_has_deny_rule(struct node *n, const struct bearer_token *t)
{
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    struct vault_work w = { .node = n, .arena = &scratch, .pool = json_array() };
    bool found = !vault_token_has_root_access(&w, t) &&
                 (has_deny_rule(&w, vault_list_removed_roles(&w, t)) || w.err != ERR_OK);
    vault_free_autoreleased_json(&w);
    arena_close(&scratch);
    return found;
}

bool vault_token_record_roles(struct node *n, struct bearer_token *t, struct arena *arena)
{
    const struct bearer_token user = { .user = t->user };
    if (!t->user.len || t->wrapping)
        return false;
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    struct vault_work w = { .node = n, .arena = &scratch, .pool = json_array() };
    json_t *held =
        vault_token_has_root_access(&w, &user) ? NULL : vault_get_token_policies(&w, &user);
    json_t *recorded = vault_split_commas(&w, t->user_roles);
    size_t before = json_array_size(recorded);
    for (size_t i = 0; i < json_array_size(held); i++) {
        const char *role = vault_get_string_from_array(held, i);
        if (!vault_list_contains(recorded, role) && !strchr(role, ',') &&
            (vault_policy_size(&w, role) || vault_get_text_of_deleted_policy(&w, role).len))
            vault_list_insert_sorted(recorded, span_text(role));
    }
    bool changed = json_array_size(recorded) > before;
    if (changed)
        t->user_roles = arena_copy(arena, vault_join_strings_with_commas(&w, recorded));
    vault_free_autoreleased_json(&w);
    arena_close(&scratch);
    return changed;
}

bool vault_make_token_orphan(struct vault_work *w, struct bearer_token *t)
{
    size_t count = 0;
    struct buf all, one;
    const struct vault_creator *creators = vault_list_denying_ancestors(w, t);
    for (const struct vault_creator *c = creators; c; c = c->next) {
        if (c->token.chosen && ++count > VAULT_CREATORS_MAX)
            return VAULT_BAD(w,
                             "an orphan can descend from at most %d tokens with different "
                             "policies: create it with an earlier token",
                             VAULT_CREATORS_MAX);
    }
    buf_open(&all, w->arena->alloc);
    buf_open(&one, w->arena->alloc);
    buf_span(&all, vault_encode_login_ancestor_of_token(w, t));
    for (const struct vault_creator *c = creators; c; c = c->next) {
        /* Store the orphan token's former ancestors, so that their "deny" rules still apply to the
         * orphan. An ancestor without its own policy list need not be stored: its rules come from
         * its user's roles, and the orphan has the same user. */
        if (!c->token.chosen)
            continue;
        buf_reset(&one);
        bearer_token_write(&c->token, &one);
        buf_sized(&all, buf_all(&one));
    }
    buf_close(&one);
    t->creators = arena_take(w->arena, &all);
    t->parent = SPAN_NONE;
    return true;
}
