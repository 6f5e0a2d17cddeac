/* sys/policies: ACL policies and password policies, stored as their source text.
 *
 * The last text of a deleted policy stays in "confman/vault/deleted-policy/NAME", because its rules
 * may be what restricts a token's other policies. Root can delete that key, which also lets tokens
 * fall back to the role of that name. */
#include <strings.h>
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "node/vault/vault_int.h"

#define POLICIES "confman/policy/"
#define PASSWORD_POLICIES VAULT_RECORDS "password-policy/"

/* Looks up a stored policy, first by the exact `name` and then by `name` in lower case. The exact
 * name is tried because a raw write to the store can create a policy name with capitals. All other
 * policy names are stored in lower case, as in Vault. But `name` may be a role's name, which keeps
 * its capitals. */
static const struct kv_version *find_stored(struct vault_work *w, const char *prefix,
                                            const char *name)
{
    char *key = VAULT_TEXT(w, "%s%s", prefix, name);
    const struct kv_version *v = vault_store_get(w, key);
    return v || !strpbrk(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ")
               ? v
               : vault_store_get(w, vault_lowercase(key));
}

/* Returns the policy's text, or a span with NULL data if the policy does not exist. The text of the
 * policy "root" is empty, because root access comes only from a user's root role. */
static struct span text_of(struct vault_work *w, const char *name)
{
    const struct kv_version *v = find_stored(w, POLICIES, name);
    if (strcasecmp(name, "root") == 0)
        return SPAN("");
    if (v)
        return kv_value(v);
    return strcasecmp(name, "default") == 0 ? span_text(policy_default) : SPAN_NONE;
}

static json_t *rules_of(struct vault_work *w, const char *what, const char *name, struct span text)
{
    json_t *rules = text.data ? vault_parse_to_json_with_cache(w, vault_state(w->node)->policies,
                                                               text, policy_parse_acl)
                              : NULL;
    /* Fail the request if the stored policy cannot be parsed, which can happen if it was written
     * through another API. Skipping the policy could skip a "deny" rule. */
    if (text.data && !rules)
        vault_fail(w, 500,
                   VAULT_TEXT(w, "the %s \"%s\" cannot be parsed: write it again", what, name));
    return rules;
}

json_t *vault_get_policy(struct vault_work *w, const char *name)
{
    return rules_of(w, "policy", name, text_of(w, name));
}

/* Returns the text of a deleted policy. The text is the value of the key that reserves the policy's
 * name; earlier releases left that value empty.
 *
 * The text is kept because a deleted policy must still restrict the tokens that list it. It can
 * restrict them by a "deny", by a more specific rule that grants less, or by constraints on
 * parameters. */
struct span vault_get_text_of_deleted_policy(struct vault_work *w, const char *name)
{
    if (text_of(w, name).data)
        return SPAN_NONE;
    const struct kv_version *v = find_stored(w, KEYS_DELETED_POLICIES, name);
    return v ? kv_value(v) : SPAN_NONE;
}

json_t *vault_get_deleted_policy(struct vault_work *w, const char *name)
{
    struct span text = vault_get_text_of_deleted_policy(w, name);
    return text.len ? rules_of(w, "deleted policy", name, text) : NULL;
}

size_t vault_policy_size(struct vault_work *w, const char *name)
{
    return text_of(w, name).len;
}

bool vault_is_project_role(struct vault_work *w, const char *name)
{
    return project_owns_role(w->node->machine.kv, span_text(name), w->arena);
}

/* The name of a project's role never means both the role and a policy. For a user's token it means
 * the role, because the project's owners hand it out and must not hand out a policy. For a token
 * that has its permissions from an auth method or from sudo it means the policy, because only the
 * owners decide who holds the role. */
bool vault_means_project_role(struct vault_work *w, const struct bearer_token *t, const char *name)
{
    return (!t->chosen || t->within_user) && vault_is_project_role(w, name);
}

/* True if `name`, from the token's policy list, grants the confman role of that name. The role is
 * granted except when:
 * - a Vault policy has that name;
 * - a deleted policy had that name, because deleting a policy must never add permissions;
 * - the role was created after the token. */
bool vault_policy_is_role(struct vault_work *w, const struct bearer_token *t, const char *name)
{
    for (struct span rest = t->unknown_names; rest.len;)
        if (span_is(span_cut(&rest, ','), name))
            return false;
    if (vault_is_project_role(w, name))
        return vault_means_project_role(w, t, name);
    return !text_of(w, name).data && !find_stored(w, KEYS_DELETED_POLICIES, name);
}

bool vault_role_exists(struct vault_work *w, const char *name)
{
    struct auth_permissions unused;
    return auth_role_permissions(w->node->machine.auth, span_text(name), w->arena, &unused) ==
           ERR_OK;
}

/* The keys of `found` are policy names, and its values are arrays. Appends to each array the roles
 * that have this name, ignoring case. */
static void find_roles(struct vault_work *w, json_t *found)
{
    char lower[AUTH_NAME_MAX];
    bool has_length[AUTH_NAME_MAX + 1] = { false };
    const char *name;
    json_t *roles;
    struct auth_names all;
    struct arena scratch;
    json_object_foreach(found, name, roles)
    {
        has_length[strnlen(name, AUTH_NAME_MAX)] = true;
    }
    arena_open(&scratch, w->arena->alloc);
    auth_roles(w->node->machine.auth, &scratch, &all);
    for (const struct span *role = all.items; role < all.items + all.n; role++) {
        if (role->len > AUTH_NAME_MAX || !has_length[role->len])
            continue;
        for (size_t i = 0; i < role->len; i++)
            lower[i] = (char)http_lower(role->data[i]);
        if ((roles = json_object_getn(found, lower, role->len)))
            json_array_append_new(roles, vault_json_string_from_span(*role));
    }
    arena_close(&scratch);
}

json_t *vault_find_role_names_ignoring_case(struct vault_work *w, json_t *names)
{
    json_t *found = NULL;
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = vault_get_string_from_array(names, i);
        if (!vault_policy_is_role(w, &(struct bearer_token){ 0 }, name) ||
            vault_role_exists(w, name))
            continue;
        found = found ? found : vault_copy_json(w, NULL);
        json_object_set_new_nocheck(found, name, json_array());
    }
    if (found)
        find_roles(w, found);
    return found;
}

const char *vault_find_role_ignoring_case(json_t *spellings, const char *name)
{
    json_t *roles = json_object_get(spellings, name);
    return json_array_size(roles) == 1 ? vault_get_string_from_array(roles, 0) : name;
}

bool vault_handle_policies_request(struct vault_work *w)
{
    json_t *names = vault_list_key_names(w, POLICIES, true);
    vault_list_insert_sorted(names, SPAN("default"));
    json_array_append_new(names, json_string("root"));
    vault_respond_keys(w, names);
    w->out.repeated = w->route->op == VAULT_OLD_POLICIES;
    if (w->out.repeated)
        json_object_set(w->out.data, "policies", names);
    return true;
}

/* Validates and stores a policy. The text may be base64-encoded. */
static bool write_policy(struct vault_work *w, const char *key, const char *problem,
                         json_t *(*read)(struct span text, char *why))
{
    const char *given = jsonr_get_string(w->in, "policy"), *name = w->names.name;
    char why[POLICY_WHY_MAX];
    struct span text;
    if (strlen(name) > BEARER_NAME_MAX || strchr(name, ',') || !secret_path_good(span_text(name)))
        return VAULT_BAD(w,
                         "a policy name has at most 128 bytes, no comma and no control character");
    if (vault_decode_base64(w, given, &text))
        text = span_text(given);
    if (!text.len)
        return VAULT_BAD(w, "'policy' parameter not supplied or empty");
    json_t *parsed = policy_check_total_size_of_block_labels(text, why)
                         ? vault_autorelease(w, read(text, why))
                         : NULL;
    if (!parsed)
        return VAULT_BAD(w, "%s: %s", problem, why);
    if (read == policy_parse_acl && strcmp(name, "default") == 0 && policy_has_deny(parsed))
        vault_warn(w,
                   "A \"deny\" in the policy \"default\" does not bind confman users. To keep a "
                   "secret from them, put the rule into a policy that is named like their role.");
    if (read == policy_parse_acl && vault_is_project_role(w, name))
        vault_warn(w,
                   "A project has a role of this name. The policy grants nothing to its holders.");
    vault_txn_put(w, key, text);
    return true;
}

static void keep_deleted_policy(struct vault_work *w, const char *name, struct span text)
{
    json_t *rules =
        vault_parse_to_json_with_cache(w, vault_state(w->node)->policies, text, policy_parse_acl);
    if (policy_has_deny(rules))
        vault_warn(w,
                   VAULT_TEXT(w,
                              "The \"deny\" rules of \"%s\" still apply to every token with that "
                              "policy or role. To lift them, write the policy again without them.",
                              name));
    vault_txn_put(w, VAULT_TEXT(w, KEYS_DELETED_POLICIES "%s", name), arena_copy(w->arena, text));
}

bool vault_handle_policy_request(struct vault_work *w)
{
    const char *name = w->names.name, *key = VAULT_TEXT(w, POLICIES "%s", name);
    bool old = w->route->op == VAULT_OLD_POLICY, deletes = w->request.method == VAULT_DEL;
    struct span text = text_of(w, name);
    if (w->request.method == VAULT_GET) {
        w->out.repeated = old;
        return text.data ? vault_respond_data(w, json_pack("{ssso}", "name", name,
                                                           old ? "rules" : "policy",
                                                           vault_json_string_from_span(text)))
                         : vault_fail_not_found(w);
    }
    if (strcmp(name, "root") == 0 || (deletes && strcmp(name, "default") == 0))
        return VAULT_BAD(w, "cannot %s \"%s\" policy", deletes ? "delete" : "update", name);
    if (!deletes)
        return write_policy(w, key, "failed to parse policy", policy_parse_acl);
    if (text.data)
        keep_deleted_policy(w, name, text);
    vault_txn_delete(w, key);
    return true;
}

static bool generate_password(struct vault_work *w, struct span text)
{
    char why[POLICY_WHY_MAX];
    uint64_t random[2 * POLICY_PASSWORD_MAX];
    json_t *policy = vault_autorelease(w, policy_parse_password_policy(text, why));
    struct buf b;
    if (!policy)
        return VAULT_FAIL(w, 500, "invalid password policy: %s", why);
    buf_open(&b, w->arena->alloc);
    cipher_random(random, sizeof(random));
    policy_generate_password(policy, random, &b);
    cipher_wipe(random, sizeof(random));
    return vault_respond_data(
        w, json_pack("{so}", "password",
                     vault_json_string_from_span(vault_move_buf_to_arena(w->arena, &b))));
}

bool vault_handle_password_policy_request(struct vault_work *w)
{
    w->key = VAULT_TEXT(w, PASSWORD_POLICIES "%s", w->names.name);
    const struct kv_version *v = vault_store_get(w, w->key);
    if (w->request.method == VAULT_LIST)
        return vault_handle_list_names_request(w);
    if (w->request.method == VAULT_POST)
        return write_policy(w, w->key, "invalid password policy", policy_parse_password_policy);
    if (w->request.method == VAULT_DEL) {
        vault_txn_delete(w, w->key);
        return true;
    }
    if (!v)
        return VAULT_FAIL(w, 404, "policy does not exist");
    return w->route->op == VAULT_PASSWORD
               ? generate_password(w, kv_value(v))
               : vault_respond_data(
                     w, json_pack("{so}", "policy", vault_json_string_from_span(kv_value(v))));
}
