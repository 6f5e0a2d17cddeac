/* Copies ACL policies and the roles of auth methods from Vault.
 *
 * A role is copied only if each of its policies means here at most what it meant there, and if no
 * restriction on its logins is lost. Omitting a policy is not safe: its "deny", or its more
 * specific rule, may be what holds back the role's other policies. */
#include "api/vault/vault.h"
#include "base/text.h"
#include "cli/import/vault_int.h"
#include "cli/message.h"
#include "core/policy/policy.h"

#define ACL "sys/policies/acl/"
#define EVERY_LOGIN "auth/"

static const char *lower(struct import *im, const char *name)
{
    return arena_text(im->arena, ascii_lower_copy(span_text(name), im->arena));
}

static const char *string_at(json_t *list, size_t i)
{
    return json_string_value(json_array_get(list, i));
}

/* Returns object[key], which is first set to make() if it is missing. */
static json_t *member(json_t *object, const char *key, json_t *(*make)(void))
{
    if (!json_object_get(object, key))
        json_object_set_new_nocheck(object, key, make());
    return json_object_get(object, key);
}

/* ---- policies ---- */

static void read_role_names(struct import *im)
{
    struct span answer = SPAN_NONE;
    char why[JSONR_WHY_MAX];
    json_t *all = NULL;
    if (im->status != EXIT_DONE ||
        client_http(im->client, "GET", "/v1/roles", SPAN_NONE, &answer) != EXIT_DONE ||
        jsonr_parse_file_contents(answer, true, &all, why) != ERR_OK)
        return;
    json_t *roles = json_object_get(all, "roles"), *role;
    im->role_names = json_object();
    for (size_t i = 0; (role = json_array_get(roles, i)); i++) {
        const char *name =
            json_is_string(role) ? json_string_value(role) : jsonr_get_string(role, "name");
        json_object_set_new_nocheck(im->role_names, lower(im, name), json_string_nocheck(name));
    }
    json_decref(all);
}

/* A policy applies to the holders of the role of its name. A token that names a missing policy gets
 * the role of that name. Returns why the name is not free of both effects, or NULL. */
static const char *find_role_conflict(struct import *im, const char *name)
{
    const char *role = json_string_value(json_object_get(im->role_names, name));
    if (!im->role_names)
        return "cannot be compared with confman's roles; run the import with the role root";
    return role ? TEXT(im, "has the name of confman's role %s; rename one of them", role) : NULL;
}

static const char *check_update(struct import *im, json_t *rules, const json_t *here);

static bool write_policy(struct import *im, const char *path, json_t *there, json_t *rules)
{
    json_t *here, *body = json_pack("{sO}", "policy", json_object_get(there, "policy"));
    const char *conflict = find_role_conflict(im, path + strlen(ACL));
    bool done = import_read_target(im, path, &here);
    bool differs = done && (!here || import_settings_differ(here, body));
    if (differs && !conflict && import_is_unedited(im, path, here) &&
        !option_flag(&im->options, "overwrite"))
        conflict = check_update(im, rules, here);
    if (differs && conflict) {
        import_skip(im, path, TEXT(im, "it %s", conflict));
        done = false;
    }
    done = done && import_sync(im, "policies", path, here, body);
    json_decref(here);
    json_decref(body);
    return done;
}

static void copy_policy(struct import *im, const char *path)
{
    char why[POLICY_WHY_MAX];
    if (!strcmp(path, ACL "root"))
        return;
    json_t *there = import_read_or_skip(im, path), *templated = json_array();
    json_t *rules = there ? policy_parse_acl(jsonr_get_text(there, "policy"), why) : NULL;
    bool copied = rules && write_policy(im, path, there, rules);
    if (there && !rules)
        import_skip(im, path, why);
    import_rules_with_templates(im, copied ? rules : NULL, templated);
    if (json_array_size(templated))
        import_skip(im, TEXT(im, "%s: path %s", path, string_at(json_array_get(templated, 0), 0)),
                    "accessors and entities differ in confman; adapt the template");
    json_object_set_new_nocheck(im->policies, path + strlen(ACL),
                                copied ? json_incref(rules) : json_string("was left behind"));
    json_decref(templated);
    json_decref(rules);
    json_decref(there);
}

void import_acl_policies(struct import *im)
{
    read_role_names(im);
    import_each_in(im, ACL, copy_policy);
}

/* A policy that Vault lacks grants nothing there. Returns why it may grant something here. */
static const char *check_unlisted_policy(struct import *im, const char *name)
{
    const char *path = TEXT(im, ACL "%s", name), *why = find_role_conflict(im, name);
    json_t *there = import_ask_vault(im, path, ""), *here = NULL;
    if (!strcmp(name, "root"))
        why = "allows everything";
    else if (there || im->source.status != 404)
        why = "was left behind";
    /* Every Vault has the policy "default", and confman's own grants a token only its own data. */
    else if ((here = import_ask_confman(im, "GET", path, NULL))
                 ? strcmp(jsonr_get_string(here, "policy"), policy_default) != 0
                 : client_http_status(im->client) != 404)
        why = "exists in confman but not in Vault";
    json_decref(there);
    json_decref(here);
    return why;
}

/* Returns the rules of the policy, or a string that says why no role may have it. */
static json_t *find_policy(struct import *im, const char *name)
{
    if (!json_object_get(im->policies, name)) {
        const char *why = check_unlisted_policy(im, name);
        json_object_set_new_nocheck(im->policies, name,
                                    why ? json_string_nocheck(why) : json_array());
    }
    return json_object_get(im->policies, name);
}

/* ---- restrictions outside the roles ---- */

void import_block_logins(struct import *im, const char *logins, const char *why)
{
    if (!json_object_get(im->blocked, logins))
        json_object_set_new_nocheck(im->blocked, logins, json_string_nocheck(why));
}

/* Returns `data`, the result of the last request to Vault. If that was refused, no login is known
 * to be free of restrictions. */
static json_t *required(struct import *im, const char *path, json_t *data)
{
    if (!data && im->source.status != 404)
        import_block_logins(im, EVERY_LOGIN,
                            TEXT(im, "%s may restrict it, and VAULT_TOKEN cannot read that", path));
    return data;
}

/* Adds the rules of an entity's or group's policies to `out`. One that cannot be read counts as a
 * "deny" of everything. */
static void add_rules_of(struct import *im, json_t *holder, json_t *out)
{
    const char *name;
    for (size_t i = 0; (name = string_at(json_object_get(holder, "policies"), i)); i++) {
        json_t *rules = find_policy(im, lower(im, name));
        if (json_array_extend(out, rules) != 0)
            json_array_append_new(out, json_pack("[s{}i]", "*", POLICY_DENY));
    }
}

/* Vault creates an entity for every login name, so only those that affect access are reported. */
static void read_entity(struct import *im, const char *path)
{
    json_t *entity = required(im, path, import_read_optional(im, path, "")), *alias;
    json_t *rules = json_array();
    const char *id;
    bool disabled = jsonr_get_bool(entity, "disabled");
    if (disabled)
        import_skip(im, path, "it is disabled in Vault, and confman has no entities");
    else if (json_array_size(json_object_get(entity, "policies")))
        import_skip(im, path, "an entity's policies are not imported; give them to its roles");
    add_rules_of(im, entity, rules);
    for (size_t i = 0; (id = string_at(json_object_get(entity, "group_ids"), i)); i++) {
        const char *at = TEXT(im, "identity/group/id/%s", id);
        json_t *group = required(im, at, import_ask_vault(im, at, ""));
        add_rules_of(im, group, rules);
        json_decref(group);
    }
    /* An AppRole's alias is its role ID. Any role of another method may log in as the alias. */
    for (size_t i = 0; (alias = json_array_get(json_object_get(entity, "aliases"), i)); i++) {
        bool one = !strcmp(jsonr_get_string(alias, "mount_type"), "approle");
        const char *logins = TEXT(im, "%s%s", jsonr_get_string(alias, "mount_path"),
                                  one ? jsonr_get_string(alias, "name") : "");
        json_array_extend(member(im->entity_rules, logins, json_array), rules);
        if (disabled)
            import_block_logins(im, logins, TEXT(im, "it admits %s, which is disabled", path));
    }
    /* A token that a token role issues keeps its creator's entity. */
    json_array_extend(member(im->entity_rules, "auth/token/", json_array), rules);
    json_decref(rules);
    json_decref(entity);
}

static bool lists(json_t *object, const char *field, const char *value)
{
    const char *one;
    for (size_t i = 0; (one = string_at(json_object_get(object, field), i)); i++)
        if (!strcmp(one, value))
            return true;
    return false;
}

static void read_mfa_enforcement(struct import *im, const char *path)
{
    json_t *rule = required(im, path, import_ask_vault(im, path, "")), *mount;
    json_t *mounts = required(im, "sys/auth", import_ask_vault(im, "sys/auth", ""));
    bool by_entity = json_array_size(json_object_get(rule, "identity_entity_ids")) ||
                     json_array_size(json_object_get(rule, "identity_group_ids"));
    const char *name;
    json_object_foreach(mounts, name, mount)
    {
        if (strcmp(name, "token/") != 0 &&
            (by_entity || lists(rule, "auth_method_types", jsonr_get_string(mount, "type")) ||
             lists(rule, "auth_method_accessors", jsonr_get_string(mount, "accessor"))))
            import_block_logins(im, TEXT(im, "auth/%s", name),
                                TEXT(im, "%s may require MFA, which confman lacks", path));
    }
    json_decref(mounts);
    json_decref(rule);
}

void import_find_login_restrictions(struct import *im)
{
    static const char entities[] = "identity/entity/id/", mfa[] = "identity/mfa/login-enforcement/";
    json_t *found = import_read_optional(im, "identity/group/name", "?list=true");
    if (found)
        import_skip(im, "identity/group",
                    "confman has no identity groups; give their policies to roles");
    json_decref(found);
    if ((found = required(im, entities, import_read_optional(im, entities, "?list=true"))))
        import_each_in(im, entities, read_entity);
    json_decref(found);
    if ((found = required(im, mfa, import_ask_vault(im, mfa, "?list=true"))))
        import_each_in(im, mfa, read_mfa_enforcement);
    json_decref(found);
}

/* ---- what confman has of its own ---- */

static const struct store {
    const char *kind, *folder;
    /* The paths below the mount at which an item is used. The item's name follows each. */
    const char *uses;
} stores[] = {
    { "kv-v2", "metadata/", "data/ metadata/ subkeys/ delete/ undelete/ destroy/" },
    { "kv-v1", "", "" },
    { "transit", "keys/",
      "keys/ encrypt/ decrypt/ rewrap/ sign/ verify/ hmac/ backup/ restore/ datakey/plaintext/ "
      "datakey/wrapped/ export/encryption-key/ export/signing-key/ export/hmac-key/" },
    { "pki", "roles/", "roles/ issue/ sign/" },
    { "token", "roles/", "roles/ create/" },
    { "approle", "role/", "role/" },
    { "userpass", "users/", "users/" },
    { "jwt", "role/", "role/" },
    { "oidc", "role/", "role/" },
    { "kubernetes", "role/", "role/" },
    { .kind = NULL },
};

static void add_foreign(struct import *im, const char *mount, const char *name, const char *path)
{
    json_array_append_new(member(member(im->foreign, mount, json_object), name, json_array),
                          json_string_nocheck(path));
}

static void add_role_id(struct import *im, const char *path, json_t *role, bool from_vault)
{
    const char *at = TEXT(im, "%s/role-id", path);
    json_t *id = !role        ? NULL
                 : from_vault ? import_ask_vault(im, at, "")
                              : import_ask_confman(im, "GET", at, NULL);
    json_object_update(role, id);
    json_decref(id);
}

json_t *import_read_copy(struct import *im, const char *path)
{
    json_t *here = import_ask_confman(im, "GET", path, NULL);
    if (json_object_get(here, "bind_secret_id"))
        add_role_id(im, path, here, false);
    return here;
}

static bool role_is_copy(struct import *im, const struct store *s, const char *path)
{
    json_t *there = import_ask_vault(im, path, "");
    json_t *here = there ? import_read_copy(im, path) : NULL;
    if (!strcmp(s->kind, "approle"))
        add_role_id(im, path, there, true);
    bool same = here && strcmp(s->kind, "userpass") != 0 &&
                (!import_settings_differ(here, there) || import_is_unedited(im, path, here));
    json_decref(here);
    json_decref(there);
    return same;
}

static void survey_folder(struct import *im, const struct store *s, const char *mount,
                          const char *folder)
{
    json_t *listed =
        import_ask_confman(im, "LIST", TEXT(im, "%s%s%s", mount, s->folder, folder), NULL);
    bool auth = !strncmp(mount, "auth/", 5), is_kv = !strncmp(s->kind, "kv-", 3);
    const char *key;
    if (!listed && client_http_status(im->client) != 404)
        add_foreign(im, mount, mount, mount);
    for (size_t i = 0; (key = string_at(json_object_get(listed, "keys"), i)); i++) {
        const char *name = TEXT(im, "%s%s", folder, key);
        const char *item = TEXT(im, "%s%s%s", mount, is_kv ? "" : s->folder, name);
        if (key[0] && key[strlen(key) - 1] == '/') {
            survey_folder(im, s, mount, name);
        } else if (auth ? !role_is_copy(im, s, item) : !json_object_get(im->copied, item)) {
            struct span rest = span_text(s->uses);
            do {
                struct span use = span_cut(&rest, ' ');
                const char *path = TEXT(im, "%s%.*s%s", mount, SPAN_ARG(use), name);
                add_foreign(im, mount, item, path);
                if (!is_kv)
                    add_foreign(im, mount, item, TEXT(im, "%s/", path));
            } while (rest.len);
        }
    }
    json_decref(listed);
}

static void survey_mounts(struct import *im, bool auth)
{
    json_t *mounts = import_ask_confman(im, "GET", auth ? "sys/auth" : "sys/mounts", NULL), *mount;
    const char *name;
    if (!mounts)
        import_block_logins(im, EVERY_LOGIN, "confman's mounts cannot be listed");
    json_object_foreach(mounts, name, mount)
    {
        const struct store *s = stores;
        const char *path = TEXT(im, "%s%s", auth ? "auth/" : "", name);
        while (s->kind && strcmp(s->kind, import_kind_of_mount(mount)) != 0)
            s++;
        /* Every confman has secret/. Any other engine that Vault lacks is foreign even if empty. */
        if (s->kind && (auth || !strcmp(path, "secret/") || json_object_get(im->copied, path)))
            survey_folder(im, s, path, "");
        else if (strcmp(path, "sys/") != 0 && strcmp(path, "cubbyhole/") != 0)
            add_foreign(im, path, path, path);
    }
    json_decref(mounts);
}

/* ---- roles ---- */

static void survey(struct import *im)
{
    if (im->foreign)
        return;
    im->foreign = json_object();
    survey_mounts(im, false);
    survey_mounts(im, true);
}

/* Returns why no role may have these rules, or NULL. If the roles have the rules `before` already,
 * only an objection that is new counts. */
static const char *check_policy(struct import *im, json_t *rules, json_t *before)
{
    const char *why = json_is_string(rules)            ? json_string_value(rules)
                      : import_rules_widen(im, before) ? NULL
                                                       : import_rules_widen(im, rules);
    const char *item = why ? NULL : import_rules_find_foreign(im, rules, before);
    bool has_roles = json_object_size(im->role_names) > !!json_object_get(im->role_names, "root");
    if (item)
        return TEXT(im, "gives access to %s, which is not a copy of Vault's", item);
    if (!why && (has_roles || json_object_size(im->foreign)) && import_rules_administer(rules) &&
        !import_rules_administer(before))
        return "can hand out access, and confman has roles or secrets of its own";
    return why;
}

static void add_matching_names(json_t *globs, const char *name, json_t *names)
{
    for (size_t i = 0; i < json_array_size(globs); i++)
        if (policy_glob_matches(string_at(globs, i) ? string_at(globs, i) : "", name))
            json_array_append_new(names, json_string_nocheck(name));
}

/* Returns the names of all policies that a token of this role can get. */
static json_t *list_policies(struct import *im, json_t *role)
{
    json_t *names = json_array(), *globs = json_object_get(role, "allowed_policies_glob"), *unused;
    json_t *here = json_array_size(globs) ? import_ask_confman(im, "LIST", ACL, NULL) : NULL;
    const char *name;
    json_array_extend(names, json_object_get(role, "token_policies"));
    json_array_extend(names, json_object_get(role, "policies"));
    json_array_extend(names, json_object_get(role, "allowed_policies"));
    if (!jsonr_get_bool(role, "token_no_default_policy"))
        json_array_append_new(names, json_string("default"));
    json_t *known = json_copy(im->policies);
    json_object_update(known, im->role_names);
    for (size_t i = 0; (name = string_at(json_object_get(here, "keys"), i)); i++)
        json_object_set_nocheck(known, name, json_null());
    json_object_del(known, "root"); /* Only a root token can hand it out. */
    json_object_foreach(here ? known : NULL, name, unused)
    {
        add_matching_names(globs, name, names);
    }
    if (json_array_size(globs) && !here)
        import_block_logins(im, im->mount, "confman's policies cannot be listed");
    json_decref(known);
    json_decref(here);
    return names;
}

/* Checks what follows from all of a role's rules together. */
static const char *check_rules(struct import *im, json_t *rules, const char *alias)
{
    json_t *dropped = json_array();
    import_rules_with_templates(im, rules, dropped);
    json_array_extend(dropped, json_object_get(im->entity_rules, im->mount));
    json_array_extend(dropped, json_object_get(im->entity_rules, alias));
    const char *pattern = import_rules_find_override(im, dropped, rules);
    const char *why = !pattern ? NULL
                               : TEXT(im,
                                      "the rule for %s may restrict it, and confman lacks that "
                                      "rule's entity or template value",
                                      pattern);
    json_decref(dropped);
    /* Vault has no such route. It adds nothing for a role that can write any policy. */
    if (!why && import_rules_grant(rules, "sys/import/secret") & POLICY_SUDO &&
        !(import_rules_grant(rules, ACL "any") & POLICY_UPDATE))
        why = "its policies grant sys/import/, which writes any secret in confman";
    return why;
}

/* The roles that have a policy get its new rules at once, so these must pass the same checks. */
static const char *check_update(struct import *im, json_t *rules, const json_t *here)
{
    char unused[POLICY_WHY_MAX];
    json_t *before = policy_parse_acl(jsonr_get_text(here, "policy"), unused);
    survey(im);
    const char *why = check_policy(im, rules, before);
    if (why)
        why = TEXT(im, "has changed in Vault, and now %s", why);
    else if (!check_rules(im, before, "") && (why = check_rules(im, rules, "")))
        why = TEXT(im, "has changed in Vault, and no role may have it: %s", why);
    json_decref(before);
    return why ? TEXT(im, "%s; --overwrite replaces it", why) : NULL;
}

static const char *check_access(struct import *im, json_t *role)
{
    const char *alias = TEXT(im, "%s%s", im->mount, jsonr_get_string(role, "role_id"));
    const char *logins[] = { alias, im->mount, EVERY_LOGIN }, *why = NULL, *name;
    survey(im);
    json_t *names = list_policies(im, role), *all = json_array();
    for (size_t i = 0; i < sizeof(logins) / sizeof(*logins) && !why; i++)
        why = json_string_value(json_object_get(im->blocked, logins[i]));
    for (size_t i = 0; !why && (name = string_at(names, i)); i++) {
        json_t *rules = find_policy(im, lower(im, name));
        if ((why = check_policy(im, rules, NULL)))
            why = TEXT(im, "its policy %s %s", name, why);
        json_array_extend(all, rules);
    }
    why = why ? why : check_rules(im, all, alias);
    json_decref(all);
    json_decref(names);
    return why;
}

/* Applies the server's table of fields, so that a dry run reports what a write would refuse. */
static const char *check_fields(struct import *im, enum vault_op op, json_t *role)
{
    const char *why = NULL;
    if (!strcmp(jsonr_get_string(role, "role_type"), "oidc"))
        return "browser logins take no role in confman; create roles with the names of its "
               "policies, and grant them through single sign-on";
    if (jsonr_get_string(role, "groups_claim")[0] ||
        jsonr_get_string(role, "bound_service_account_namespace_selector")[0])
        return "groups and namespace selectors are not supported";
    if (jsonr_get_bool(role, "local_secret_ids"))
        return "local_secret_ids is not supported";
    json_t *valid =
        vault_validate_and_convert_param_types(vault_routes[op].fields, role, im->arena, &why);
    json_decref(valid);
    return valid ? NULL : why;
}

static void copy_role(struct import *im, const char *path, enum vault_op op, json_t *there)
{
    json_t *here;
    if (!import_read_target(im, path, &here))
        return;
    if (op == VAULT_APPROLE)
        add_role_id(im, path, here, false);
    json_object_del(there, "name");
    const char *why = check_fields(im, op, there);
    why = why ? why : check_access(im, there);
    /* The secret IDs of an unrelated AppRole must not log in to its replacement. */
    bool unrelated =
        here && strcmp(jsonr_get_string(here, "role_id"), jsonr_get_string(there, "role_id")) != 0;
    if (!why && unrelated && !option_flag(&im->options, "dry-run") &&
        (option_flag(&im->options, "overwrite") || import_is_unedited(im, path, here))) {
        json_t *deleted = import_ask_confman(im, "DELETE", path, NULL);
        why = deleted ? NULL : TEXT(im, "cannot replace it in confman: %s", im->why);
        json_decref(deleted);
    }
    if (why)
        import_skip(im, path,
                    TEXT(im, "%s%s", why,
                         here ? "; confman keeps its role of this name, so review that" : ""));
    else
        import_sync(im, "roles", path, here, there);
    json_decref(here);
}

void import_role(struct import *im, const char *path)
{
    json_t *there = import_read_or_skip(im, path);
    enum vault_op op = !strcmp(im->mount, "auth/token/")      ? VAULT_TOKEN_ROLE
                       : json_object_get(there, "user_claim") ? VAULT_JWT_ROLE
                                                              : VAULT_KUBERNETES_ROLE;
    if (there)
        copy_role(im, path, op, there);
    json_decref(there);
}

void import_approle(struct import *im, const char *path)
{
    json_t *there = import_read_or_skip(im, path);
    json_t *id = import_read_or_skip(im, TEXT(im, "%s/role-id", path));
    json_t *secret_ids = import_read_optional(im, TEXT(im, "%s/secret-id", path), "?list=true");
    if (json_object_update(there, id) == 0)
        copy_role(im, path, VAULT_APPROLE, there);
    if (secret_ids)
        import_skip(im, TEXT(im, "%s/secret-id", path),
                    "Vault does not give out secret IDs; register "
                    "those in use at custom-secret-id, or make new ones");
    json_decref(secret_ids);
    json_decref(there);
    json_decref(id);
}
