/* Tells whether a user, a token, an AppRole or a set of policies is allowed to request a path of
 * the Vault API, and which policy or role decides.
 *
 * The answer is for a request without parameters or wrapping, from any address. For an AppRole, it
 * ignores the metadata of secret IDs. */
#include "node/vault/explain.h"
#include "base/text.h"
#include "node/vault/vault_int.h"

static bool take_prefix(struct span *text, const char *prefix)
{
    if (!span_starts(*text, span_text(prefix)))
        return false;
    *text = span_from(*text, strlen(prefix));
    return true;
}

static bool token_of_policies(struct vault_work *w, struct span list)
{
    json_t *names = vault_autorelease(w, json_array());
    json_t *spellings = vault_find_role_names_ignoring_case(
        w, vault_split_commas(w, span_text(vault_lowercase(arena_text(w->arena, list)))));
    do {
        const char *name = vault_find_role_ignoring_case(
            spellings, vault_lowercase(arena_text(w->arena, span_cut(&list, ','))));
        if (!vault_get_policy(w, name) && !vault_get_text_of_deleted_policy(w, name).len &&
            !vault_role_exists(w, name))
            return VAULT_FAIL(w, 404, "policy \"%s\" does not exist", name);
        vault_list_insert_sorted(names, span_text(name));
    } while (list.len);
    w->caller.token = (struct bearer_token){ .chosen = true,
                                             .policies = vault_join_strings_with_commas(w, names) };
    return true;
}

/* Sets w->caller.token to the token that a login with this AppRole would get. `name` is "ROLE", or
 * "MOUNT/ROLE" for a mount other than "approle". */
static bool token_of_approle(struct vault_work *w, const char *name)
{
    const char *slash = strrchr(name, '/');
    w->request.path = slash ? VAULT_TEXT(w, "auth/%.*s/login", (int)(slash - name), name)
                            : VAULT_TEXT(w, "auth/approle/login");
    vault_mount_find(w, w->request.path, &w->mount);
    return (w->mount.engine == VAULT_ENGINE_APPROLE &&
            vault_preview_approle_token(w, slash ? slash + 1 : name, &w->caller.token)) ||
           VAULT_FAIL(w, 404, "AppRole \"%s\" does not exist", name);
}

/* Sets w's Vault token to the one that `name`, the subject of a can-i query, would use. If
 * `is_user` is set, `name` is taken as a user name even if it has a prefix such as "approle:". */
static bool find_subject(struct vault_work *w, struct span name, bool is_user)
{
    if (is_user) {
        w->caller.token.user = name;
        return true;
    }
    if (take_prefix(&name, "policy:"))
        return token_of_policies(w, name);
    if (take_prefix(&name, "approle:"))
        return token_of_approle(w, arena_text(w->arena, name));
    if (!take_prefix(&name, "accessor:"))
        return vault_check_err(w, ERR_USER_NOT_FOUND);
    /* Refuse accessors in the older format, because finding one needs a scan of all tokens. */
    if (name.len != ACCESSOR_DIGITS)
        return VAULT_BAD(w,
                         "an accessor must have %d characters; for an older token, ask about "
                         "its user",
                         ACCESSOR_DIGITS);
    return vault_accessor_find(w, arena_text(w->arena, name), &w->caller) ||
           VAULT_FAIL(w, 404, "no valid token has this accessor");
}

static bool route_exists(struct vault_work *w, struct span verb, struct span path)
{
    static const char *const verbs[VAULT_OTHER] = {
        [VAULT_GET] = "read",   [VAULT_LIST] = "list",   [VAULT_HEAD] = "read",
        [VAULT_POST] = "write", [VAULT_PATCH] = "patch", [VAULT_DEL] = "delete"
    };
    w->request = (struct vault_request){ .path = arena_text(w->arena, path) };
    while (w->request.method < VAULT_OTHER && !span_is(verb, verbs[w->request.method]))
        w->request.method++;
    CHECK(w->request.method < VAULT_OTHER);
    return !strstr(w->request.path, "//") && vault_find_route(w) == ERR_OK;
}

static bool find_route(struct vault_work *w, const struct can_i_query *q)
{
    struct span path = span_from(q->resource, q->resource.data[0] == '/');
    if (memchr(path.data, '?', path.len) || http_decode(path, false, w->arena, &path) != ERR_OK ||
        (path.len && memchr(path.data, 0, path.len)))
        return VAULT_BAD(w, "give the path as in a URL, with valid percent escapes and no query");
    path.len -= path.len && path.data[path.len - 1] == '/';
    return route_exists(w, q->verb, path) ||
           VAULT_BAD(w,
                     "the Vault API cannot %.*s the path \"%s\": give the whole path after "
                     "/v1/, such as secret/data/app",
                     SPAN_ARG(q->verb), w->request.path);
}

static bool policy_has_rule(struct vault_work *w, struct span name, const struct policy_match *rule)
{
    struct bearer_token token = w->caller.token;
    w->caller.token.chosen = true;
    w->caller.token.policies = name;
    const struct vault_match *match = vault_match_request_to_policies(w);
    w->caller.token = token;
    while (match->rule.literal != rule->literal && match->next)
        match = match->next;
    return match->rule.rules && span_equal(match->rule.pattern, rule->pattern) &&
           (match->rule.capabilities == POLICY_DENY) == (rule->capabilities == POLICY_DENY);
}

/* Lists the names that explain a can-i result. If `rule` is given, they are the token's policies
 * that contain that rule. If it is NULL, they are the roles that would each allow the request on
 * their own. */
static const char *find_names(struct vault_work *w, const struct policy_match *rule,
                              struct can_i_result *out)
{
    json_t *all = vault_get_token_policies(w, &w->caller.token);
    struct span *names = ARENA_ARRAY(w->arena, struct span, json_array_size(all) + 1);
    for (size_t i = 0; i < json_array_size(all); i++) {
        struct span name = arena_copy(w->arena, span_text(vault_get_string_from_array(all, i)));
        if (rule ? policy_has_rule(w, name, rule) : vault_role_allows_request(w, name))
            names[out->n_names++] = name;
    }
    out->names = names;
    return can_i_format_quoted_name_list(names, out->n_names, w->arena);
}

/* Returns the matched policy rule that explains a refusal. That is the first rule with an explicit
 * "deny", or else the first that does not grant the request. */
static const struct vault_match *find_refusal(struct vault_work *w)
{
    const struct vault_match *all = vault_match_request_to_policies(w), *m;
    for (m = all; m; m = m->next)
        if (m->rule.capabilities == POLICY_DENY)
            return m;
    for (m = all; m; m = m->next)
        if (!vault_policy_rule_allows_request(w, &m->rule, w->in))
            return m;
    return all;
}

/* True if a policy of one of the token's creators (its ancestor tokens or its user) denies the
 * request. In that case `*match` is the denying rule, and `w->caller.token` is replaced by that
 * creator, so that the explanation names its policies. */
static bool find_denied_creator(struct vault_work *w, const struct vault_match **match)
{
    struct bearer_token token = w->caller.token;
    for (const struct vault_creator *c = vault_list_denying_ancestors(w, &token); c; c = c->next) {
        w->caller.token = c->token;
        const struct vault_match *m = find_refusal(w);
        if (m->rule.capabilities == POLICY_DENY) {
            *match = m;
            return true;
        }
    }
    w->caller.token = token;
    return false;
}

static void explain_lost_policy(struct vault_work *w, const struct vault_match *m,
                                struct can_i_result *out)
{
    struct span *name = ARENA_NEW(w->arena, struct span);
    *name = arena_copy(w->arena, span_text(m->lost_policy));
    out->decided_by = "policy";
    out->names = name;
    out->n_names = 1;
    out->reason = VAULT_TEXT(
        w, "the rule for \"%.*s\" in the %s \"%s\" still %s it", SPAN_ARG(m->rule.pattern),
        m->of_former_role ? "policy of the user's former role" : "deleted policy", m->lost_policy,
        m->rule.capabilities == POLICY_DENY ? "denies" : "restricts");
    out->remedy = m->of_former_role ? "log in again, and create a new token"
                                    : "as root, write that policy again without the rule";
}

static void explain_rules(struct vault_work *w, struct can_i_result *out)
{
    out->allowed = vault_caller_is_allowed_to_make_request(w, w->in);
    const struct vault_match *match =
        out->allowed ? vault_match_request_to_policies(w) : find_refusal(w);
    bool inherited =
        !out->allowed && match->rule.capabilities != POLICY_DENY && find_denied_creator(w, &match);
    struct policy_match m = match->rule;
    bool denied = m.capabilities == POLICY_DENY;
    if (!out->allowed)
        out->remedy = denied ? "as root, remove the deny, or add a more specific rule for the path"
                             : "as root, add the capability for this path to one of the policies";
    if (out->allowed && !w->by_policy) {
        const char *roles = find_names(w, NULL, out);
        out->decided_by = out->n_names ? "role" : "default";
        out->reason = out->n_names ? VAULT_TEXT(w, "role %s allows it", roles)
                                   : "the user's own permissions allow it";
    } else if (match->lost_policy) {
        explain_lost_policy(w, match, out);
    } else if (m.rules) {
        out->decided_by = "policy";
        out->reason = VAULT_TEXT(w, "the rule for \"%.*s\" in policy %s %s it", SPAN_ARG(m.pattern),
                                 find_names(w, &m, out),
                                 out->allowed ? "allows"
                                 : denied     ? "denies"
                                              : "is the most specific, and does not allow");
    } else {
        out->decided_by = "default";
        out->reason = "no policy has a rule for this path, and no role allows it";
    }
    if (inherited)
        out->reason = VAULT_TEXT(w, "%s, which binds a creator of the token", out->reason);
}

static void decide(struct vault_work *w, struct can_i_result *out)
{
    static const struct span root = { .data = (const uint8_t *)"root", .len = 4 };
    *out = (struct can_i_result){ .allowed = true, .decided_by = "default" };
    if (w->route->access & (VAULT_OPEN | VAULT_TOKEN)) {
        out->reason = "this path needs no permission";
    } else if (!vault_token_has_root_access(w, &w->caller.token)) {
        explain_rules(w, out);
    } else if (!auth_enabled(w->node->machine.auth)) {
        out->decided_by = "authentication";
        out->reason = "authentication is disabled";
    } else {
        *out = (struct can_i_result){ true, "role", &root, 1, .reason = "role \"root\" allows it" };
    }
}

/* Authorization stores its result in the call, so a hypothetical request gets a call of its own. */
static struct vault_work *open_work(struct node *n, struct arena *arena)
{
    struct vault_work *w = ARENA_NEW(arena, struct vault_work);
    w->call = ARENA_NEW(arena, struct call);
    w->node = w->call->node = n;
    w->arena = arena;
    w->pool = json_array();
    w->in = vault_autorelease(w, json_object());
    return w;
}

enum err vault_explain_access(struct node *n, const struct can_i_query *q, bool is_user,
                              struct arena *arena, struct can_i_result *out, const char **detail)
{
    struct vault_work *w = open_work(n, arena);
    if (find_subject(w, q->user, is_user) && find_route(w, q))
        decide(w, out);
    vault_free_autoreleased_json(w);
    if (w->err != ERR_USER_NOT_FOUND)
        *detail = w->detail;
    return w->err_status == 404 ? ERR_NOT_FOUND : w->err;
}

/* ---- secrets, which Vault's clients reach through a KV mount ---- */

static bool allows_secret_at(struct vault_work *w, const struct can_i_query *q, const char *mount,
                             struct span verb, struct can_i_result *out)
{
    vault_mount_find(w, mount, &w->mount);
    bool versioned = w->mount.engine == VAULT_ENGINE_KV2;
    if (!versioned && w->mount.engine != VAULT_ENGINE_KV1)
        return false;
    struct span path =
        ARENA_JOIN(w->arena, span_text(mount), span_text(versioned ? "/data/" : "/"), q->resource);
    if (!route_exists(w, verb, path) || !span_is(q->scope, w->mount.store))
        return false;
    decide(w, out);
    out->api = "vault";
    out->reason = VAULT_TEXT(w, "through Vault's API: %s", out->reason);
    return out->allowed;
}

/* A namespace is served under its own name, unless a mount's record gives it another path. */
static bool allows_secret(struct vault_work *w, const struct can_i_query *q, struct span verb,
                          struct can_i_result *out)
{
    const char *store = arena_text(w->arena, q->scope);
    const struct mount *m = NULL;
    while ((m = mount_next_by_storage_name(vault_recorded_mounts(w), store, m)))
        if (allows_secret_at(w, q, m->path, verb, out))
            return true;
    return allows_secret_at(w, q, store, verb, out);
}

struct span vault_explain_namespace(struct node *n, const struct can_i_query *q,
                                    struct arena *arena)
{
    struct vault_work *w = open_work(n, arena);
    bool is_data =
        (span_is(q->verb, "read") || span_is(q->verb, "write") || span_is(q->verb, "patch")) &&
        find_route(w, q) &&
        span_starts(span_text(vault_mount_find(w, w->request.path, &w->mount)), SPAN("data/")) &&
        w->mount.engine == VAULT_ENGINE_KV2;
    struct span name = is_data ? arena_copy(arena, span_text(w->mount.store)) : SPAN_NONE;
    vault_free_autoreleased_json(w);
    return name;
}

bool vault_explain_token(struct node *n, const struct can_i_query *q, const struct bearer_token *t,
                         struct arena *arena, struct can_i_result *out)
{
    struct vault_work *w = open_work(n, arena);
    struct can_i_result r = { .allowed = false };
    bool allowed = false;
    w->caller.token = *t;
    if (q->kind == CAN_I_VAULT && find_route(w, q)) {
        decide(w, &r);
        allowed = r.allowed;
    } else if (span_is(q->verb, "reveal")) {
        allowed = allows_secret(w, q, SPAN("read"), &r);
    } else if (q->kind == CAN_I_SECRET && span_is(q->verb, "write")) {
        allowed = allows_secret(w, q, q->verb, &r) || allows_secret(w, q, SPAN("patch"), &r);
    }
    vault_free_autoreleased_json(w);
    if (allowed)
        *out = r;
    return allowed;
}

/* ---- the roles and users of auth methods ---- */

static bool find_auth_method(struct vault_work *w, const char *path)
{
    return !vault_mount_find(w, path, &w->mount)[0] &&
           (w->mount.engine == VAULT_ENGINE_APPROLE || w->mount.engine == VAULT_ENGINE_USERPASS ||
            w->mount.engine == VAULT_ENGINE_JWT || w->mount.engine == VAULT_ENGINE_KUBERNETES);
}

static void add_login_roles(struct vault_work *w, const char *path, json_t *all)
{
    if (!find_auth_method(w, path))
        return;
    json_t *names = vault_list_key_names(w, vault_mount_store_key_prefix(w, &w->mount), true);
    for (size_t i = 0; i < json_array_size(names); i++)
        json_array_append_new(all, json_string(VAULT_TEXT(w, "%s/%s", path + strlen("auth/"),
                                                          vault_get_string_from_array(names, i))));
}

struct auth_names vault_list_login_roles(struct node *n, struct arena *arena)
{
    static const char *const built_in[] = { "auth/approle", "auth/userpass" };
    struct vault_work *w = open_work(n, arena);
    json_t *all = vault_autorelease(w, json_array());
    const struct mount_table *recorded = vault_recorded_mounts(w);
    for (size_t i = 0; i < sizeof(built_in) / sizeof(built_in[0]); i++)
        if (!mount_find_by_path(recorded, span_text(built_in[i])))
            add_login_roles(w, built_in[i], all);
    for (const struct mount *m = recorded->first; m; m = m->next)
        add_login_roles(w, m->path, all);
    struct auth_names out = { ARENA_ARRAY(arena, struct span, json_array_size(all) + 1), 0 };
    for (; out.n < json_array_size(all); out.n++)
        out.items[out.n] = arena_copy(arena, span_text(vault_get_string_from_array(all, out.n)));
    vault_free_autoreleased_json(w);
    return out;
}

/* The name under which a JWT or Kubernetes client logs in is not known beforehand. So a rule whose
 * path is a template grants that token nothing. */
static bool preview_login(struct vault_work *w, const char *mount, const char *name,
                          struct bearer_token *out)
{
    *out = (struct bearer_token){ .chosen = false };
    w->request.path = VAULT_TEXT(w, "auth/%s/login", mount);
    if (!find_auth_method(w, VAULT_TEXT(w, "auth/%s", mount)))
        return false;
    if (w->mount.engine == VAULT_ENGINE_APPROLE)
        return vault_preview_approle_token(w, name, out);
    struct vault_login l = { .role_key = vault_build_record_key(w, "role", name),
                             .meta = vault_copy_json(w, NULL),
                             .alias = w->mount.engine == VAULT_ENGINE_USERPASS ? name : "" };
    l.role = vault_read_record(w, l.role_key);
    if (l.alias[0])
        vault_set_string(l.meta, "username", name);
    if (l.role)
        vault_preview_login_token(w, &l, out);
    return l.role != NULL;
}

bool vault_preview_login(struct node *n, struct span name, struct arena *arena,
                         struct bearer_token *out)
{
    struct vault_work *w = open_work(n, arena);
    char *mount = arena_text(arena, name), *slash = strrchr(mount, '/');
    CHECK(slash);
    *slash = 0;
    bool exists = preview_login(w, mount, slash + 1, out);
    /* An AppRole's alias points into its record, which is released below. */
    out->alias = arena_copy(arena, out->alias);
    vault_free_autoreleased_json(w);
    return exists;
}

bool vault_preview_userpass(struct node *n, struct span user, struct arena *arena,
                            struct bearer_token *out)
{
    return bearer_name_good(user) &&
           vault_preview_login(
               n, span_text(vault_lowercase(arena_format(arena, "userpass/%.*s", SPAN_ARG(user)))),
               arena, out);
}
