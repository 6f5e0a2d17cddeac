/* Issues tokens for logins and for auth/token/create, and manages token roles.
 *
 * Unlike in Vault, a display name is kept as written, token_no_default_policy removes "default"
 * even if the request names it, and a role for batch tokens need not set "orphan". Batch tokens are
 * stored like others, but have no accessor, children or cubbyhole, and cannot be renewed. */
#include "node/vault/vault_int.h"
#include "base/text.h"

static bool check_batch(struct vault_work *w, const struct bearer_token *t)
{
    if (t->uses || t->period_ms)
        return VAULT_BAD(w, "batch tokens cannot have a period or a limited number of uses");
    return !vault_token_has_root_access(w, t) || VAULT_BAD(w, "batch tokens cannot be root tokens");
}

static bool check_origin(struct vault_work *w, struct bearer_token *t)
{
    int64_t end_ms = credential_expiry_ms(w->node, t);
    if (end_ms && end_ms <= t->created_ms)
        return vault_check_err(w, ERR_AUTH_TOKEN);
    return true;
}

/* Sets t->unknown_names to those of the token's policy names for which no policy or role exists. If
 * a role with such a name is created later, it grants the token nothing. `inherited` lists the
 * unknown names of the token that creates this one. They count as unknown here too. */
static void record_unknown_names(struct vault_work *w, struct bearer_token *t,
                                 struct span inherited)
{
    json_t *unknown = vault_autorelease(w, json_array()),
           *of_creator = vault_split_commas(w, inherited);
    for (struct span rest = t->policies; rest.len;) {
        const char *name = arena_text(w->arena, span_cut(&rest, ','));
        if (vault_list_contains(of_creator, name) ||
            (!vault_policy_size(w, name) && !vault_role_exists(w, name)))
            vault_list_insert_sorted(unknown, span_text(name));
    }
    t->unknown_names = vault_join_strings_with_commas(w, unknown);
}

/* Computes the token's lifetime, stores the token and adds it to the response. The default maximum
 * TTL does not apply to a token that carries a user's roles. Such a token is still limited by the
 * credential that created it, and by the mount's max_lease_ttl if that is set. */
static bool issue_token(struct vault_work *w, struct vault_token_ref *h, int64_t ttl_s,
                        int64_t max_s)
{
    struct bearer_token *t = &h->token;
    int64_t max_ms = 1000 * bearer_sooner(max_s, t->chosen ? vault_mount_ttl_s(&w->mount, true)
                                                           : jsonr_get_integer(w->mount.record,
                                                                               "max_lease_ttl"));
    if (t->batch && !check_batch(w, t))
        return false;
    t->created_ms = vault_now_ms(w);
    t->period_ms = t->period_ms ? bearer_sooner(t->period_ms, max_ms) : 0;
    max_ms = bearer_sooner(t->period_ms ? 0 : max_ms, t->explicit_max_ms);
    t->max_ms = max_ms ? t->created_ms + max_ms : 0;
    t->ttl_ms = t->period_ms ? t->period_ms : ttl_s * 1000;
    if (!check_origin(w, t))
        return false;
    /* Give the token an expiry time. The exception is a root token that has a parent token and no
     * TTL: it lasts as long as its parent. */
    if (t->ttl_ms || max_ms || !t->parent.len || !vault_token_has_root_access(w, t)) {
        t->ttl_ms = t->ttl_ms ? t->ttl_ms
                              : bearer_sooner(vault_mount_ttl_s(&w->mount, false) * 1000, max_ms);
        vault_token_extend(w, t, 0);
        t->ttl_ms = t->expires_ms - t->created_ms;
    }
    t->renewable = t->renewable && t->expires_ms && !t->batch;
    vault_token_record_roles(w->node, t, w->arena);
    if (!vault_token_store(w, h))
        return false;
    vault_respond_auth(w, h);
    return true;
}

/* True if the new token's type is "batch". Two settings decide the type: `outer` is that of the
 * mount or role, and `inner` is the more specific one. If `outer` is "service" or "batch", `inner`
 * is ignored. If `outer` is "default-service" or "default-batch", `inner` can override it. */
static bool is_batch(const char *outer, const char *inner)
{
    bool fixed = !strcmp(outer, "service") || !strcmp(outer, "batch");
    return strstr(fixed || !inner[0] || !strcmp(inner, "default") ? outer : inner, "batch");
}

/* ---- logins ---- */

bool vault_validate_role_token_settings(struct vault_work *w, json_t *role)
{
    int64_t max = jsonr_get_integer(role, "token_max_ttl");
    if (max && jsonr_get_integer(role, "token_ttl") > max && !jsonr_get_bool(role, "as_user"))
        return VAULT_BAD(w, "'token_ttl' cannot be greater than 'token_max_ttl'");
    if (vault_field_equals(role, "token_type", "batch") &&
        (jsonr_get_integer(role, "token_period") || jsonr_get_integer(role, "token_num_uses")))
        return VAULT_BAD(w, "'token_type' cannot be 'batch' for tokens with a period or a limited "
                            "number of uses");
    return !vault_list_contains(json_object_get(role, "token_policies"), "root") ||
           VAULT_BAD(w, "auth methods cannot create root tokens");
}

static void assign_policies(struct vault_work *w, const struct vault_login *l,
                            struct bearer_token *t)
{
    json_t *policies = vault_autorelease(w, json_array()),
           *more = json_object_get(l->role, "alias_metadata");
    const char *mount = w->mount.path + strlen("auth/");
    json_t *named = json_object_get(l->role, "token_policies");
    json_t *spellings = vault_find_role_names_ignoring_case(w, named);
    for (size_t i = 0; i < json_array_size(named); i++)
        vault_list_insert_sorted(policies, span_text(vault_find_role_ignoring_case(
                                               spellings, vault_get_string_from_array(named, i))));
    if (!jsonr_get_bool(l->role, "token_no_default_policy"))
        vault_list_insert_sorted(policies, SPAN("default"));
    t->chosen = true;
    t->policies = vault_join_strings_with_commas(w, policies);
    record_unknown_names(w, t, SPAN_NONE);
    t->display = span_text(l->display ? VAULT_TEXT(w, "%s-%.256s", mount, l->display) : mount);
    t->path = span_text(w->request.path);
    t->role = span_text(l->role_key);
    t->alias = span_text(l->alias);
    t->alias_meta = t->meta;
    if (json_object_update_missing(l->meta, more) == 0)
        t->alias_meta = vault_encode_json(w, l->meta);
}

/* Ties a token to its auth method's mount, so that disabling or moving the method revokes it.
 *
 * Moving a method, or disabling a built-in one, writes a marker that revokes only older tokens. So
 * the login's write gets a compare on that marker. In a federation this compare is left out,
 * because tokens are region-local, and a region-local write cannot compare a shared key. */
static void bind_to_mount(struct vault_work *w, struct bearer_token *t)
{
    if (w->mount.record)
        t->mount = span_text(vault_mount_accessor(w, &w->mount));
    if (!w->node->machine.regions)
        vault_txn_require_unchanged(w, VAULT_TEXT(w, BEARER_MOUNT_MARKERS "%s", w->mount.store));
}

void vault_preview_login_token(struct vault_work *w, const struct vault_login *l,
                               struct bearer_token *t)
{
    t->meta = vault_encode_json(w, l->meta);
    if (l->user)
        t->user = span_text(l->user);
    else
        assign_policies(w, l, t);
    if (w->mount.record)
        t->mount = span_text(vault_mount_accessor(w, &w->mount));
}

bool vault_login(struct vault_work *w, const struct vault_login *l)
{
    json_t *role = l->role;
    json_t *networks =
        json_array_size(l->networks) ? l->networks : json_object_get(role, "token_bound_cidrs");
    struct vault_token_ref h = {
        .token = { .renewable = true,
                   .batch = is_batch(jsonr_get_string(w->mount.record, "token_type"),
                                     jsonr_get_string(role, "token_type")),
                   .networks = vault_join_strings_with_commas(w, networks),
                   .meta = vault_encode_json(w, l->meta),
                   .period_ms = jsonr_get_integer(role, "token_period") * 1000,
                   .explicit_max_ms = jsonr_get_integer(role, "token_explicit_max_ttl") * 1000,
                   .uses = jsonr_get_integer(role, "token_num_uses") }
    };
    struct bearer_token *t = &h.token;
    /* Check that the client's address is within the new token's bound CIDRs. AppRole logins are
     * exempt, because one application may log in to get a token for another. */
    if (t->networks.len && w->mount.engine != VAULT_ENGINE_APPROLE &&
        !bearer_networks_have(t->networks, span_text(vault_client_address(w))))
        return vault_check_err(w, ERR_USER_EMPTY);
    if (l->user) {
        t->user = span_text(l->user);
        t->role = l->role ? span_text(l->role_key) : SPAN_NONE;
        t->origin = l->by_password
                        ? credential_describe_for_password_login(w->node, t->user, w->arena)
                        : (struct bearer_origin){ .kind = BEARER_ORIGIN_NONE };
        if (l->origin)
            t->origin = *l->origin;
        t->display = span_text(l->display ? l->display : w->mount.type);
        t->path = span_text(VAULT_TEXT(w, "%s/login", w->mount.path));
    } else {
        assign_policies(w, l, t);
    }
    /* Apply the rate limit in a dry run too. An AppRole login first does a dry run, and only then
     * consumes one of the secret ID's allowed uses. Refusing the login in the dry run avoids
     * wasting that use. */
    if (!vault_rate_limit_login(w, t))
        return false;
    if (!l->by_password)
        bind_to_mount(w, t);
    if (!l->dry_run)
        vault_set_caller(w, t);
    return issue_token(w, &h, jsonr_get_integer(role, "token_ttl"),
                       jsonr_get_integer(role, "token_max_ttl"));
}

/* ---- auth/token/create ---- */

bool vault_charge_role_comparisons(struct vault_work *w, size_t steps)
{
    enum { MATCH_STEPS_MAX = 10000000 };
    w->match_steps += steps;
    return w->match_steps <= MATCH_STEPS_MAX ||
           VAULT_BAD(
               w,
               "too many claims or policies to compare with this role: shorten the role's lists");
}

bool vault_any_glob_matches(struct vault_work *w, json_t *patterns, const char *text)
{
    for (size_t i = 0; i < json_array_size(patterns); i++) {
        const char *pattern = vault_get_string_from_array(patterns, i);
        if (!vault_charge_role_comparisons(w, 1 + strlen(pattern) / 4 + strlen(text) / 16))
            return false;
        if (policy_glob_matches(pattern, text))
            return true;
    }
    return false;
}

static bool role_lists_policy(struct vault_work *w, json_t *role, bool allowed, const char *name)
{
    const char *policy = vault_lowercase(VAULT_TEXT(w, "%s", name));
    return vault_list_contains(
               json_object_get(role, allowed ? "allowed_policies" : "disallowed_policies"),
               policy) ||
           vault_any_glob_matches(w,
                                  json_object_get(role, allowed ? "allowed_policies_glob"
                                                                : "disallowed_policies_glob"),
                                  policy);
}

static bool role_has_allowlist(json_t *role)
{
    return json_array_size(json_object_get(role, "allowed_policies")) ||
           json_array_size(json_object_get(role, "allowed_policies_glob"));
}

/* Returns NULL if the caller may grant the policy `name` to a new token, and otherwise an error
 * message. `held` lists the caller's own policies. */
static const char *check_grantable(struct vault_work *w, json_t *role, json_t *held,
                                   const char *name)
{
    bool is_default = strcmp(name, "default") == 0;
    if (role_lists_policy(w, role, false, name))
        return VAULT_TEXT(w, "token policy \"%s\" is disallowed by this role", name);
    if (strcmp(name, "root") == 0 && !vault_token_has_root_access(w, &w->caller.token))
        return "root tokens may not be created without parent token being root";
    if (role_has_allowlist(role))
        return is_default || role_lists_policy(w, role, true, name)
                   ? NULL
                   : "token policies must be subset of the role's allowed policies";
    return w->sudo || vault_list_contains(held, name) || (is_default && !w->caller.token.chosen)
               ? NULL
               : "child policies must be subset of parent";
}

/* True if the new token may get policies that its creator does not hold. */
static bool reaches_beyond_user(struct vault_work *w, json_t *role)
{
    return w->sudo || role_has_allowlist(role);
}

static void warn_if_unknown(struct vault_work *w, const char *name, bool beyond_user)
{
    if (!vault_get_policy(w, name) &&
        (!vault_policy_is_role(w, &w->caller.token, name) || !vault_role_exists(w, name) ||
         (beyond_user && vault_is_project_role(w, name))))
        vault_warn(w, VAULT_TEXT(w, "Policy \"%s\" does not exist", name));
}

/* Returns a policy name in the letter case that the new token must store.
 *
 * A policy name also grants the role of that name, and role names are case-sensitive. For example,
 * a caller that holds only "Ops" must not be able to grant the role "ops". So if the caller is
 * limited to granting its own policies (`held`), the name is spelled as in `held`. */
static const char *spell_name(struct vault_work *w, json_t *role, json_t *held, json_t *spellings,
                              const char *name)
{
    if (vault_list_contains(held, name) || strcmp(name, "root") == 0 ||
        strcmp(name, "default") == 0)
        return name;
    if (reaches_beyond_user(w, role))
        return vault_find_role_ignoring_case(spellings, name);
    for (size_t i = 0; i < json_array_size(held); i++)
        if (http_is_word(span_text(vault_get_string_from_array(held, i)), name))
            return vault_get_string_from_array(held, i);
    return name;
}

static bool choose_policies(struct vault_work *w, json_t *role, struct bearer_token *t)
{
    const struct bearer_token *parent = &w->caller.token;
    json_t *held = vault_get_token_policies(w, parent),
           *wanted = json_object_get(w->in, "policies");
    json_t *names = vault_autorelease(w, json_array());
    bool no_default = jsonr_get_bool(w->in, "no_default_policy") ||
                      jsonr_get_bool(role, "token_no_default_policy");
    /* A token without requested policies normally inherits them, from its role or its parent. But
     * the Vault CLI's -policy="" sends a list of blank names, which counts as asking for no
     * policies. Such a token inherits none either. */
    json_t *given = json_object_get(w->given, "policies");
    if (!json_array_size(wanted) && !json_array_size(given) && !json_string_length(given))
        wanted = role_has_allowlist(role) ? json_object_get(role, "allowed_policies") : held;
    bool beyond_user = reaches_beyond_user(w, role);
    json_t *spellings = beyond_user ? vault_find_role_names_ignoring_case(w, wanted) : NULL;
    for (size_t i = 0; i < json_array_size(wanted); i++) {
        const char *name =
            spell_name(w, role, held, spellings, vault_get_string_from_array(wanted, i));
        const char *why = check_grantable(w, role, held, name);
        if (why)
            return VAULT_BAD(w, "%s", why);
        warn_if_unknown(w, name, wanted != held && beyond_user);
        if (!no_default || strcmp(name, "default") != 0)
            vault_list_insert_sorted(names, span_text(name));
    }
    if (!parent->chosen && (wanted == held || vault_list_contains(names, "root")))
        /* Store no policy list, so that the token always has its user's current roles. */
        return true;
    if (!no_default && !check_grantable(w, role, held, "default"))
        vault_list_insert_sorted(names, SPAN("default"));
    t->chosen = true;
    t->within_user =
        !w->sudo && !role_has_allowlist(role) && (!parent->chosen || parent->within_user);
    t->policies = vault_join_strings_with_commas(w, names);
    record_unknown_names(w, t, parent->unknown_names);
    return w->err == ERR_OK;
}

static bool check_create(struct vault_work *w)
{
    const struct bearer_token *parent = &w->caller.token;
    const char *id = jsonr_get_string(w->in, "id"), *role = jsonr_get_string(w->in, "role_name");
    if (parent->batch)
        return VAULT_BAD(w, "batch tokens cannot create more tokens");
    if (parent->uses)
        return VAULT_BAD(w, "restricted use token cannot generate child tokens");
    if (!w->sudo && w->route->op == VAULT_TOKEN_CREATE && jsonr_get_bool(w->in, "no_parent"))
        return VAULT_FAIL(w, parent->chosen ? 400 : 403,
                          "root or sudo privileges required to create orphan token");
    if (!w->sudo && (id[0] || jsonr_get_integer(w->in, "period")))
        return VAULT_BAD(w, "root or sudo privileges required to %s",
                         id[0] ? "specify token id" : "create periodic token");
    if (strchr(id, '.') || strlen(id) > BEARER_TEXT_MAX)
        return VAULT_BAD(w, "a custom token ID has at most %d bytes and no '.'", BEARER_TEXT_MAX);
    if (role[0] && strcmp(role, w->names.name) != 0)
        return VAULT_BAD(w, "a token role is named in the path: auth/token/create/ROLE");
    if (strlen(jsonr_get_string(w->in, "display_name")) > BEARER_NAME_MAX ||
        jsonr_get_integer(w->in, "ttl") > BEARER_TTL_MAX_S)
        return VAULT_BAD(w, "the name or the time to live is too long");
    return true;
}

static bool wants_orphan(struct vault_work *w, json_t *role)
{
    return w->route->op == VAULT_CREATE_ORPHAN ||
           (role ? jsonr_get_bool(role, "orphan") : jsonr_get_bool(w->in, "no_parent"));
}

/* Ties the new token `t` to its creator's login credential, so that revoking the credential revokes
 * the token. The exception is an orphan token for which both of these hold:
 * - The creator has the "sudo" capability, as Vault requires for -orphan.
 * - The token has its own policy list, or belongs to root. */
static void set_origin(struct vault_work *w, json_t *role, struct bearer_token *t)
{
    const struct bearer_token *creator = &w->caller.token;
    bool independent =
        wants_orphan(w, role) && w->sudo && (t->chosen || span_equal(t->user, AUTH_ROOT));
    t->origin = client_token_origin(w->node, creator);
    if (independent || !auth_enabled(w->node->machine.auth))
        t->origin = (struct bearer_origin){ .kind = BEARER_ORIGIN_NONE };
}

/* Copies the creator's properties to the new token `t`. A child token inherits the user, the
 * allowed networks and the alias. An orphan token inherits only the user. */
static void inherit(struct vault_work *w, json_t *role, struct bearer_token *t)
{
    const struct bearer_token *parent = &w->caller.token;
    t->user = parent->user;
    t->user_roles = parent->user_roles;
    t->networks = vault_join_strings_with_commas(w, json_object_get(role, "token_bound_cidrs"));
    if (wants_orphan(w, role))
        return;
    t->parent = w->caller.key;
    t->networks = role ? t->networks : parent->networks;
    t->mount = parent->mount;
    t->alias = parent->alias;
    t->alias_meta = parent->alias_meta;
}

bool vault_handle_token_create_request(struct vault_work *w)
{
    const char *role_key = vault_build_record_key(w, "role", w->names.name);
    json_t *role = w->names.name[0] ? vault_read_record(w, role_key) : NULL, *in = w->in;
    const char *name = jsonr_get_string(in, "display_name"),
               *suffix = jsonr_get_string(role, "path_suffix");
    struct vault_token_ref h = { .text = span_text(jsonr_get_string(in, "id")) };
    if (w->names.name[0] && !role)
        return VAULT_BAD(w, "unknown role %s", w->names.name);
    h.token = (struct bearer_token){
        .display = name[0] ? span_text(VAULT_TEXT(w, "token-%s", name)) : SPAN("token"),
        .path = span_text(VAULT_TEXT(w, "%s%s%s", w->request.path, suffix[0] ? "/" : "", suffix)),
        .role = role ? span_text(role_key) : SPAN_NONE,
        .renewable = json_object_get(in, "renewable") != json_false() &&
                     json_object_get(role, "renewable") != json_false(),
        .batch = is_batch(jsonr_get_string(role ? role : w->mount.record, "token_type"),
                          jsonr_get_string(in, "type")),
        .meta = vault_encode_json(w, json_object_get(in, "meta")),
        .period_ms = 1000 * bearer_sooner(jsonr_get_integer(in, "period"),
                                          jsonr_get_integer(role, "token_period")),
        .explicit_max_ms = 1000 * bearer_sooner(jsonr_get_integer(in, "explicit_max_ttl"),
                                                jsonr_get_integer(role, "token_explicit_max_ttl")),
        .uses = bearer_sooner(jsonr_get_integer(in, "num_uses"),
                              jsonr_get_integer(role, "token_num_uses")),
    };
    inherit(w, role, &h.token);
    if (client_token_count_ancestors(w->node, &h.token) > CLIENT_TOKEN_GENERATIONS_MAX)
        return VAULT_BAD(w, "the token has too many ancestors");
    if (h.text.len)
        vault_warn(w,
                   "A token with a custom ID is only as strong as that ID, and works at the Vault "
                   "API alone.");
    if (!check_create(w) || !choose_policies(w, role, &h.token))
        return false;
    if (wants_orphan(w, role)) {
        h.token.parent = w->caller.key;
        if (!vault_make_token_orphan(w, &h.token))
            return false;
    }
    set_origin(w, role, &h.token);
    return issue_token(w, &h, jsonr_get_integer(in, "ttl"), 0);
}

bool vault_handle_token_role_request(struct vault_work *w)
{
    static const char *const only_if_set[] = { "token_bound_cidrs", "token_num_uses" };
    json_t *role = vault_handle_record_crud(
        w, VAULT_TEXT(w, VAULT_TOKEN_ROLE_UNSET " name:s %s", w->route->fields));
    for (size_t i = 0; i < 2; i++)
        if (vault_is_empty_value(json_object_get(w->out.data, only_if_set[i])))
            json_object_del(w->out.data, only_if_set[i]);
    if (!role)
        return false;
    const char *suffix = jsonr_get_string(role, "path_suffix");
    vault_set_string(role, "name", w->names.name);
    /* Entity aliases are not supported, so validation accepts only an empty list. Store it anyway,
     * so that a read returns [] instead of null, as in Vault. */
    if (json_object_get(w->given, "allowed_entity_aliases"))
        json_object_set_new(role, "allowed_entity_aliases", json_array());
    return (!suffix[0] || vault_validate_name_syntax(w, suffix)) &&
           vault_validate_role_token_settings(w, role) && vault_save_record(w, w->key, role);
}
