/* Authenticates and authorizes all Vault API requests.
 *
 * A token carries a list of names: the policies it was given, or the roles of its user. Each name
 * grants the ACL policy of that name and the key permissions of the role of that name. If the
 * best-matching policy rule is a "deny", the request is rejected. Otherwise either a policy or a
 * role can allow it. deny.c applies a user's "deny" rules to the other APIs.
 *
 * A "deny" that applies to one of the token's creators also applies to the token (creators.c). A
 * deleted policy grants nothing, but still restricts the tokens that list it (policy.c). The same
 * holds for the policy of a role that the token's user has lost, and for one that is named like
 * the user's role in a project.
 *
 * A request that a rate limit refuses does not count against a token's num_uses, unless the refusal
 * comes from another region. Other failed requests count. A write is authorized with this region's
 * copy, so it can get 403 until a new policy has replicated. Unlike in Vault, required_parameters
 * must match in case. */
#include "node/vault/vault_int.h"
#include "base/text.h"

static const struct auth *auth_of(const struct vault_work *w)
{
    return w->auth ? w->auth : w->node->machine.auth;
}

bool vault_token_has_root_access(struct vault_work *w, const struct bearer_token *t)
{
    return !t->chosen &&
           (!auth_enabled(auth_of(w)) || auth_has_role(auth_of(w), t->user, AUTH_ROOT));
}

json_t *vault_get_token_policies(struct vault_work *w, const struct bearer_token *t)
{
    struct auth_names roles = auth_roles_of(auth_of(w), t->user);
    if (!t->chosen && !auth_enabled(auth_of(w)))
        return vault_split_commas(w, AUTH_ROOT);
    json_t *names = vault_autorelease(w, json_array());
    if (!t->chosen)
        for (size_t i = 0; i < roles.n; i++)
            vault_list_insert_sorted(names, roles.items[i]);
    for (struct span rest = t->policies; rest.len;) {
        struct span name = span_cut(&rest, ',');
        if (!t->within_user || span_is(name, "default") || auth_has_role(auth_of(w), t->user, name))
            vault_list_insert_sorted(names, name);
    }
    return names;
}

json_t *vault_list_removed_roles(struct vault_work *w, const struct bearer_token *t)
{
    json_t *names = vault_autorelease(w, json_array());
    struct span rest = !t->chosen ? t->user_roles : t->within_user ? t->policies : SPAN_NONE;
    while (rest.len) {
        struct span name = span_cut(&rest, ',');
        if (!(t->chosen && span_is(name, "default")) && !auth_has_role(auth_of(w), t->user, name))
            vault_list_insert_sorted(names, name);
    }
    return names;
}

const char *vault_client_address(struct vault_work *w)
{
    struct origin *from = w->call->from;
    if (!from->peer[0])
        tcp_peer(from->fd, from->peer);
    const char *host = from->peer + (from->peer[0] == '[');
    return arena_text(w->arena, span_of(host, strcspn(host, host == from->peer ? ":" : "%]")));
}

/* Returns the token's Vault entity ID, or "" if it has no alias (login name). confman stores no
 * entities, so the ID is a hash of the auth method and the alias. */
const char *vault_entity_id(struct vault_work *w, const struct bearer_token *t)
{
    if (!t->alias.len)
        return "";
    return vault_make_uuid(
        w, vault_sha256_hex(w, VAULT_TEXT(w, "%s/%s", arena_text(w->arena, t->mount),
                                          arena_text(w->arena, t->alias))));
}

/* ---- authentication ---- */

static enum err authenticate(struct vault_work *w)
{
    struct request r = { .type = REQUEST_STATUS };
    struct bearer_token *t = &w->caller.token;
    struct span text = w->caller.text;
    bool enabled = auth_enabled(auth_of(w));
    w->call->caller.granted = false;
    enum err e = login_set_request_author(w->call, &r);
    if (e != ERR_OK)
        return e;
    if (text.len && vault_token_find(w, text, &w->caller)) {
        if (t->networks.len &&
            !bearer_networks_have(t->networks, span_text(vault_client_address(w))))
            return ERR_USER_EMPTY;
        return enabled && !t->chosen && !t->user.len ? ERR_AUTH_TOKEN : ERR_OK;
    }
    /* Reject an invalid Vault token. While authentication is disabled, only the token endpoints
     * reject it, because they operate on the token itself. */
    if (span_starts(text, SPAN(BEARER_PREFIX)) &&
        (enabled || w->mount.engine == VAULT_ENGINE_TOKEN))
        return ERR_AUTH_TOKEN;
    /* The token was valid when this request's handler last ran, but another request has consumed
     * the token's last allowed use since then. */
    if (w->caller.key.len)
        return ERR_AUTH_TOKEN;
    if (enabled && w->unproven != ERR_OK)
        return w->unproven;
    if (w->pipeline.credential_error != ERR_OK)
        return w->pipeline.credential_error;
    *t = (struct bearer_token){ .user = arena_copy(w->arena, r.author),
                                .path = SPAN("auth/confman"),
                                .origin = w->origin };
    t->display = t->user.len ? t->user : SPAN("anonymous");
    return call_reauthorize_kv_request(w->call, &r);
}

/* Returns the user name under which the token appears in the audit log and in quotas. */
static struct span token_user_name(struct vault_work *w, const struct bearer_token *t)
{
    if (!t->chosen)
        return t->user;
    return span_text(VAULT_TEXT(w, "vault:%s:%s", arena_text(w->arena, t->display),
                                basename(arena_text(w->arena, t->role.len ? t->role : t->user))));
}

/* Sets the caller's owner, which groups tokens for rate limits and audit searches. Only a token
 * with its own policy list gets an owner.
 *
 * The owner is the token's user or, if it has none, the login that the token descends from. The
 * token's name would not do, because a client can create tokens with any name. */
static void set_token_owner(struct vault_work *w, const struct bearer_token *t)
{
    if (!t->chosen || w->call->caller.owner)
        return;
    struct bearer_token login = t->user.len ? *t : vault_find_ancestor_login_token(w, t);
    struct span *owner = ARENA_NEW(&w->call->arena, struct span);
    *owner = arena_copy(&w->call->arena, t->user.len ? t->user : token_user_name(w, &login));
    w->call->caller.owner = owner;
}

void vault_set_caller(struct vault_work *w, const struct bearer_token *t)
{
    if (!auth_enabled(auth_of(w)))
        return;
    w->call->caller.said = SPAN_NONE;
    set_token_owner(w, t);
    login_set_identity(w->call, token_user_name(w, t), false);
    call_set_request_user_from_login(&w->pipeline);
}

bool vault_rate_limit_login(struct vault_work *w, const struct bearer_token *t)
{
    if (w->login_counted)
        return true;
    w->login_counted = true;
    enum err e = call_rate_limit_login(&w->pipeline, token_user_name(w, t));
    if (e != ERR_OK)
        vault_set_caller(w, t); /* so that the audit record of the refusal names the user */
    return vault_check_err(w, e);
}

/* A denied read of a secret or transit key is recorded in the audit log. */
bool vault_deny(struct vault_work *w, enum err e)
{
    if (w->route && w->request.method == VAULT_GET &&
        (w->route->op == VAULT_DATA || w->route->op == VAULT_KV1 ||
         w->route->op == VAULT_SUBKEYS)) {
        struct secret_ask *a = w->rest.secret = ARENA_NEW(w->arena, struct secret_ask);
        a->verb = SECRET_GET;
        a->name_space = span_text(w->mount.store);
        a->path = span_text(w->names.name);
        a->reason = w->request.reason;
    }
    if (w->route &&
        (w->route->op == VAULT_TRANSIT_EXPORT || w->route->op == VAULT_TRANSIT_BACKUP)) {
        static const char *const names[] = { "key" };
        struct span key = span_text(w->names.name);
        bool backup = w->route->op == VAULT_TRANSIT_BACKUP;
        audit_event(w->call, backup ? "transit_backup" : "transit_export", names, &key, 1, e);
    }
    if (w->route && w->route->op == VAULT_CUBBYHOLE && w->request.method == VAULT_GET) {
        static const char *const names[] = { "path" };
        struct span path = span_text(w->names.name);
        audit_event(w->call, "cubbyhole_read", names, &path, 1, e);
    }
    if (w->route && (w->route->op == VAULT_DB_CREDS || w->route->op == VAULT_DB_STATIC_CREDS))
        vault_audit_credentials(w, SPAN_NONE, e);
    w->node->metrics.vault_denied += e == ERR_PERMISSION_DENIED;
    if ((e == ERR_AUTH_TOKEN || e == ERR_AUTH_FAILED) && !w->call->caller.token_refusal_counted) {
        w->call->caller.token_refusal_counted = true;
        w->node->metrics.tokens_refused++;
    }
    return vault_check_err(w, e);
}

bool vault_authenticate(struct vault_work *w)
{
    unsigned access = w->route && !w->request.native ? w->route->access : 0;
    struct bearer_token *t = &w->caller.token;
    if (w->used)
        return true;
    w->has_use_limit = false;
    if (!(access & VAULT_LOCAL))
        w->unproven = authenticate(w);
    if (access & VAULT_OPEN) {
        /* This route needs no token, so discard any credential from the request's headers.
         * Otherwise a password login would cache its result under that unrelated credential. */
        w->call->caller.said = SPAN_NONE;
        /* Listing the mounts needs no token, but a valid token changes the result. So if there is a
         * valid token, make its owner the caller. The owner's rate limit then applies. */
        if (w->route->op == VAULT_UI_MOUNTS && w->unproven == ERR_OK && w->caller.key.len)
            vault_set_caller(w, t);
        return w->call->http.body.len <= LOGIN_UNPROVEN_BYTES_MAX ||
               vault_check_err(w, ERR_BODY_TOO_LARGE);
    }
    if (w->unproven != ERR_OK)
        return vault_deny(w, w->unproven);
    if (w->caller.key.len)
        vault_set_caller(w, t);
    /* Refuse the token if this region's copy of the users and roles is too old to be trusted. The
     * pipeline could not check this earlier, because it did not know the token's user. */
    if (w->caller.key.len && w->pipeline.credential_error == ERR_REGION_DISTRUST)
        return vault_deny(w, ERR_REGION_DISTRUST);
    w->has_use_limit = t->uses != 0;
    return true;
}

bool vault_sender_is_root(struct vault_work *w)
{
    bool is_root = cluster_can_serve_reads(w->node) && authenticate(w) == ERR_OK &&
                   !w->caller.token.uses && vault_token_has_root_access(w, &w->caller.token);
    if (is_root && w->caller.key.len)
        vault_set_caller(w, &w->caller.token);
    return is_root;
}

/* Consumes one use of a token that has a use limit. The new count is committed before the request's
 * handler runs, so that two requests cannot both get the last use. */
bool vault_consume_token_use(struct vault_work *w)
{
    struct bearer_token *t = &w->caller.token;
    if (!w->has_use_limit || w->used)
        return true;
    struct bearer_token left = *t;
    left.expires_ms = --left.uses ? left.expires_ms : 1;
    t->uses = left.uses ? left.uses : -1;
    vault_token_put(w, w->caller.key, &left);
    return vault_write_and_rerun(w, &w->used);
}

/* ---- policies ---- */

struct templating {
    struct vault_work *w;
    const struct bearer_token *token;
    const char *alias_prefix, *alias, *entity_id, *entity_name; /* set on first use */
};

static json_t *alias_metadata(struct vault_work *w, struct span text)
{
    struct span parsed = w->alias_meta_text;
    if (!w->alias_meta || (text.data != parsed.data && !span_equal(text, parsed)))
        w->alias_meta = vault_parse_json(w, text);
    w->alias_meta_text = text;
    return w->alias_meta;
}

static const char *template_variable(void *context, struct span name)
{
    struct templating *c = context;
    struct vault_work *w = c->w;
    const struct bearer_token *t = c->token;
    if (!t->alias.len)
        return NULL;
    bool is_id = span_is(name, "identity.entity.id");
    if (is_id || span_is(name, "identity.entity.name")) {
        if (!c->entity_id) {
            c->entity_id = vault_entity_id(w, t);
            c->entity_name = VAULT_TEXT(w, "entity_%s", c->entity_id);
        }
        return is_id ? c->entity_id : c->entity_name;
    }
    if (!c->alias) {
        c->alias = arena_text(w->arena, t->alias);
        c->alias_prefix =
            VAULT_TEXT(w, "identity.entity.aliases.%s.", arena_text(w->arena, t->mount));
    }
    if (!span_starts(name, span_text(c->alias_prefix)))
        return NULL;
    name = span_from(name, strlen(c->alias_prefix));
    if (span_is(span_cut(&name, '.'), "name"))
        return c->alias;
    return jsonr_get_string(alias_metadata(w, t->alias_meta), arena_text(w->arena, name));
}

/* The state of matching one path against policy rules. A folder's path is matched both with and
 * without a trailing slash. */
struct path_matcher {
    struct policy_match plain, slashed;
    bool folder;
};

static void add_policy(struct path_matcher *p, json_t *policy)
{
    policy_find_matching_rules(&p->plain, policy);
    if (p->folder)
        policy_find_matching_rules(&p->slashed, policy);
}

/* Returns the policy rule that decides the request. For a folder "a/", the order of precedence is
 * Vault's: a rule for exactly "a/", then a rule that matches "a", then a rule that matches "a/". */
static struct vault_match *deciding_rule(struct vault_work *w, const struct path_matcher *p)
{
    struct vault_match *m = ARENA_NEW(w->arena, struct vault_match);
    bool slashed = p->folder && (policy_best_match_has_no_wildcard(&p->slashed) || !p->plain.rules);
    *m = (struct vault_match){ .rule = slashed ? p->slashed : p->plain };
    m->rule.context = NULL;
    return m;
}

/* Returns the part of the path below its mount if the route ignores letter case, or else NULL. */
static const char *find_case_insensitive_part(struct vault_work *w, const char *path)
{
    struct vault_mount mount;
    const struct vault_route *route;
    struct vault_names names;
    if (strncmp(path, "auth/", 5) != 0 && strncmp(path, "sys/", 4) != 0)
        return NULL;
    const char *below = vault_mount_find(w, path, &mount);
    enum err e = vault_route_find(mount.engine, VAULT_POST, below, w->arena, &route, &names);
    return e == ERR_OK && route->access & VAULT_FOLDS ? below : NULL;
}

static struct vault_match *match_live_and_lost(struct vault_work *w, const struct bearer_token *t,
                                               const char *path, bool folder, bool literal)
{
    struct templating context = { .w = w, .token = t };
    const char *folded = find_case_insensitive_part(w, path);
    if (folded) {
        char *copy = VAULT_TEXT(w, "%s", path);
        vault_lowercase(literal ? copy : copy + (folded - path));
        path = copy;
    }
    struct policy_match m = { w->arena,           span_text(path),
                              template_variable,  .context = &context,
                              .literal = literal, .ignores_case = folded != NULL };
    struct path_matcher live = { m, m, folder };
    json_t *names = vault_get_token_policies(w, t);
    if (folder)
        live.slashed.path = span_text(VAULT_TEXT(w, "%s/", path));
    for (size_t i = 0; i < json_array_size(names); i++)
        if (!vault_means_project_role(w, t, vault_get_string_from_array(names, i)))
            add_policy(&live, vault_get_policy(w, vault_get_string_from_array(names, i)));
    struct vault_match *first = deciding_rule(w, &live), *last = first;
    size_t n_held = json_array_size(names);
    json_array_extend(names, vault_list_removed_roles(w, t));
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = vault_get_string_from_array(names, i);
        bool grants = i < n_held && !vault_means_project_role(w, t, name);
        json_t *lost = grants ? NULL : vault_get_policy(w, name);
        if (!lost && !(lost = vault_get_deleted_policy(w, name)))
            continue;
        struct path_matcher with_lost = live;
        add_policy(&with_lost, lost);
        last->next = deciding_rule(w, &with_lost);
        last = last->next;
        last->lost_policy = name;
        last->of_former_role = i >= n_held;
    }
    return first;
}

/* Returns the policy rules that decide the token's access to `path`. All of them must allow the
 * request.
 *
 * Normal matching skips two kinds of rule: a templated rule for which the token has no usable
 * value, and a rule that uses capitals in a case-insensitive name. A broader rule could then match
 * instead, and grant more access. So if any rule was skipped, the policies are matched a second
 * time with such rules included, and the rules from both passes are returned. */
static struct vault_match *match_spelling(struct vault_work *w, const struct bearer_token *t,
                                          const char *path, bool folder)
{
    struct vault_match *first = match_live_and_lost(w, t, path, folder, false), *last = first;
    bool skipped = first->rule.skipped;
    while (last->next) {
        last = last->next;
        skipped |= last->rule.skipped;
    }
    if (skipped)
        last->next = match_live_and_lost(w, t, path, folder, true);
    return first;
}

/* Returns the path with its AppRole's name as stored, or NULL if that changes nothing. */
static const char *respell_approle(struct vault_work *w, const char *path)
{
    struct vault_mount mount;
    const char *below = strncmp(path, "auth/", 5) ? NULL : vault_mount_find(w, path, &mount);
    if (!below || mount.engine != VAULT_ENGINE_APPROLE || strncmp(below, "role/", 5) != 0)
        return NULL;
    const char *at = below + strlen("role/");
    const char *name = arena_text(w->arena, span_of(at, strcspn(at, "/")));
    const char *stored = vault_approle_stored_name(w, &mount, name);
    return stored == name
               ? NULL
               : VAULT_TEXT(w, "%.*s%s%s", (int)(at - path), path, stored, at + strlen(name));
}

/* As in Vault, a rule grants access to an AppRole only in the spelling of the request. Another
 * spelling must not evade the rules for the stored name, so these restrict the request too. A rule
 * for exactly the requested path yields only to a "deny". */
static const struct vault_match *match_policies(struct vault_work *w, const struct bearer_token *t,
                                                const char *path, bool folder)
{
    struct vault_match *first = match_spelling(w, t, path, folder), *last = first;
    const char *stored = respell_approle(w, path);
    bool exact = policy_best_match_has_no_wildcard(&first->rule);
    while (last->next)
        last = last->next;
    for (struct vault_match *m = stored ? match_spelling(w, t, stored, folder) : NULL; m;
         m = m->next)
        if (m->rule.rules && (!exact || m->rule.capabilities == POLICY_DENY)) {
            last = last->next = ARENA_NEW(w->arena, struct vault_match);
            *last = *m;
            last->next = NULL;
        }
    return first;
}

/* Returns the capabilities that every policy rule in the list `m` grants, or POLICY_DENY if any
 * rule denies access. */
static unsigned common_capabilities(const struct vault_match *m)
{
    unsigned common = m->rule.capabilities;
    for (; m; m = m->next) {
        if (m->rule.capabilities == POLICY_DENY)
            return POLICY_DENY;
        common &= m->rule.capabilities;
    }
    return common;
}

const struct vault_match *vault_find_deny(struct vault_work *w, const struct bearer_token *t,
                                          const char *path, bool folder)
{
    const struct vault_match *m = match_policies(w, t, path, folder);
    while (m && m->rule.capabilities != POLICY_DENY)
        m = m->next;
    return m;
}

static bool creator_is_denied(struct vault_work *w, const struct vault_creator *creators,
                              const char *path, bool folder)
{
    for (const struct vault_creator *c = creators; c; c = c->next)
        if (vault_find_deny(w, &c->token, path, folder))
            return true;
    return false;
}

/* ---- roles ---- */

const char *vault_store_key_for_acl_check(struct vault_work *w, const struct vault_mount *m,
                                          const struct vault_route *r, const char *name)
{
    if (r->engine == VAULT_ENGINE_DATABASE && r->access & VAULT_ROLE)
        return vault_database_record_key(w, m, r->op, name);
    if (r->engine == VAULT_ENGINE_PKI && r->access & VAULT_KEY_USE)
        return vault_pki_key_for_acl_check(w, m, r->op, name);
    if (r->access & (VAULT_SECRET | VAULT_KEY | VAULT_KEY_USE | VAULT_ROLE))
        return VAULT_TEXT(w, "%s%s", vault_mount_store_key_prefix(w, m), name);
    if (r->access & VAULT_NAMESPACE)
        return VAULT_TEXT(w, SECRET_SETTINGS "%s", r->op == VAULT_CONFIG ? m->store : name);
    return r->access & VAULT_SEAL_KEY ? SECRET_SEAL : NULL;
}

/* True if the permission covers all of [key, end) or, if partly is set, any of that range. */
static bool covers(const struct auth_permission *p, struct span key, struct span end, bool partly)
{
    bool endless = span_equal(p->range_end, SPAN("\0"));
    if (!p->range_end.len)
        return partly ? span_starts(p->key, key) : !end.len && span_equal(p->key, key);
    if (!endless && span_compare(p->range_end, key) <= 0)
        return false;
    return partly ? span_compare(p->key, end) < 0
                  : span_compare(p->key, key) <= 0 &&
                        (endless || span_compare(p->range_end, end) >= 0);
}

static bool some_role_covers(struct vault_work *w, const struct bearer_token *t, struct span key,
                             struct span end, enum auth_right right, bool partly)
{
    json_t *names = vault_get_token_policies(w, t);
    for (size_t i = 0; i < json_array_size(names); i++) {
        struct auth_permissions held;
        const char *name = vault_get_string_from_array(names, i);
        if (auth_role_permissions(auth_of(w), span_text(name), w->arena, &held) != ERR_OK ||
            (t->chosen && !vault_policy_is_role(w, t, name)))
            continue;
        for (const struct auth_permission *p = held.items; held.n--; p++)
            if ((partly || p->right == AUTH_READ_WRITE || p->right == (int32_t)right) &&
                covers(p, key, end, partly))
                return true;
    }
    return false;
}

bool vault_token_roles_allow_access_to_key(struct vault_work *w, const struct bearer_token *t,
                                           const char *key, bool writes)
{
    const struct auth *auth = auth_of(w);
    struct span from = span_text(key);
    struct span end = key[from.len - 1] == '/' ? kv_prefix_end(from, w->arena) : SPAN_NONE;
    for (enum auth_right right = AUTH_READ; right <= (writes ? AUTH_WRITE : AUTH_READ); right++)
        if (t->chosen ? !some_role_covers(w, t, from, end, right, false)
                      : auth_enabled(auth) && auth_may(auth, t->user, auth_revision(auth), right,
                                                       from, end) != ERR_OK)
            return false;
    return true;
}

static bool roles_allow_route(struct vault_work *w, const struct bearer_token *t, unsigned access,
                              const char *key, enum vault_method method)
{
    if (access & VAULT_USER)
        return !t->chosen;
    if (!key)
        return false;
    bool writes = access & VAULT_KEY_USE ? access & VAULT_CREATES && !vault_store_get(w, key)
                                         : method >= VAULT_POST || access & VAULT_WRITES;
    if (method == VAULT_LIST && access & VAULT_SECRET && key[strlen(key) - 1] != '/')
        key = VAULT_TEXT(w, "%s/", key);
    /* The list of a project's folders is filtered, so a part of it is enough. */
    if (method == VAULT_LIST && vault_is_project_root(w, key) &&
        some_role_covers(w, t, span_text(key), kv_prefix_end(span_text(key), w->arena), AUTH_READ,
                         true))
        return true;
    return !(writes && access & VAULT_ROLE) &&
           vault_token_roles_allow_access_to_key(w, t, key, writes);
}

bool vault_role_allows_request(struct vault_work *w, struct span role)
{
    struct bearer_token t = w->caller.token;
    t.within_user = t.within_user || !t.chosen;
    t.chosen = true;
    t.policies = role;
    return roles_allow_route(w, &t, w->route->access, w->key, w->request.method);
}

bool vault_mount_is_visible(struct vault_work *w, const struct vault_mount *m)
{
    const struct bearer_token *t = &w->caller.token;
    struct span prefix = span_text(vault_mount_store_key_prefix(w, m));
    if (w->unproven != ERR_OK)
        return false;
    return vault_token_has_root_access(w, t) ||
           match_policies(w, t, VAULT_TEXT(w, "%s/", m->path), false)->rule.below ||
           (m->engine == VAULT_ENGINE_CUBBYHOLE && !t->chosen) ||
           some_role_covers(w, t, prefix, kv_prefix_end(prefix, w->arena), AUTH_READ, true);
}

/* ---- authorization ---- */

static const unsigned capability_of[VAULT_OTHER] = {
    [VAULT_GET] = POLICY_READ,    [VAULT_LIST] = POLICY_LIST,   [VAULT_HEAD] = POLICY_READ,
    [VAULT_POST] = POLICY_UPDATE, [VAULT_PATCH] = POLICY_PATCH, [VAULT_DEL] = POLICY_DELETE,
};

static bool parameters_fit(struct vault_work *w, const struct policy_match *rule, json_t *given)
{
    return (policy_parameter_cost_fits(rule, given) && policy_parameter_cost_fits(rule, w->in)) ||
           VAULT_BAD(
               w, "the parameters are too many or too long to check against this token's policies");
}

bool vault_policy_rule_allows_request(struct vault_work *w, const struct policy_match *rule,
                                      json_t *given)
{
    enum vault_method method = w->request.method;
    unsigned access = w->route->access, needed = capability_of[method];
    if (method == VAULT_POST && access & VAULT_CREATES && !vault_store_get(w, w->key))
        needed = POLICY_CREATE;
    needed |= access & VAULT_SUDO ? POLICY_SUDO : 0;
    /* Denied parameter values are also checked in canonical form, so that another spelling cannot
     * bypass the rule. */
    return (rule->capabilities & needed) == needed &&
           policy_allows_response_wrapping_ttl(rule, w->request.wrap_ttl_s) &&
           (method == VAULT_LIST || method == VAULT_DEL ||
            (parameters_fit(w, rule, given) && policy_allows_parameters(rule, given) &&
             !policy_denies_parameter(rule, w->in)));
}

bool vault_caller_is_allowed_to_make_request(struct vault_work *w, json_t *given)
{
    const struct bearer_token *t = &w->caller.token;
    enum vault_method method = w->request.method;
    const struct vault_match *m = vault_match_request_to_policies(w);
    unsigned granted = common_capabilities(m);
    if (creator_is_denied(w, vault_list_denying_ancestors(w, t), w->request.path,
                          method == VAULT_LIST))
        granted = POLICY_DENY;
    w->by_policy = granted != POLICY_DENY;
    for (; m && w->by_policy; m = m->next)
        w->by_policy = vault_policy_rule_allows_request(w, &m->rule, given);
    w->sudo = granted & POLICY_SUDO;
    if (w->by_policy || t->chosen)
        w->call->caller.granted = true;
    return w->by_policy || (granted != POLICY_DENY && w->err == ERR_OK &&
                            roles_allow_route(w, t, w->route->access, w->key, method));
}

bool vault_authorize(struct vault_work *w)
{
    if (w->route->access & (VAULT_OPEN | VAULT_TOKEN))
        return true;
    if (vault_token_has_root_access(w, &w->caller.token))
        w->by_policy = w->sudo = true;
    else if (!vault_caller_is_allowed_to_make_request(w, w->given))
        return false;
    /* A Vault policy can allow more than the user's roles do. Authenticate the pipeline's request
     * again, so that it picks up any access that the policy check has just granted. */
    call_set_request_user_from_login(&w->pipeline);
    return true;
}

const struct vault_match *vault_match_request_to_policies(struct vault_work *w)
{
    return match_policies(w, &w->caller.token, w->request.path, w->request.method == VAULT_LIST);
}

bool vault_policies_allow_update(struct vault_work *w, const char *path)
{
    const struct bearer_token *t = &w->caller.token;
    return vault_token_has_root_access(w, t) ||
           (common_capabilities(match_policies(w, t, path, false)) & POLICY_UPDATE &&
            !creator_is_denied(w, vault_list_denying_ancestors(w, t), path, false));
}

/* ---- sys/capabilities ---- */

static unsigned capabilities_of_roles(struct vault_work *w, const struct bearer_token *t,
                                      const char *path)
{
    struct vault_mount mount;
    const char *below = vault_mount_find(w, path, &mount);
    unsigned found = 0;
    for (enum vault_method method = VAULT_GET; method < VAULT_OTHER; method++) {
        const struct vault_route *r;
        struct vault_names names;
        if (vault_route_find(mount.engine, method, below, w->arena, &r, &names) == ERR_OK &&
            roles_allow_route(w, t, r->access,
                              vault_store_key_for_acl_check(w, &mount, r, names.name), method))
            found |= capability_of[method] |
                     (method == VAULT_POST && r->access & VAULT_CREATES ? POLICY_CREATE : 0);
    }
    return found;
}

static json_t *capabilities(struct vault_work *w, const struct bearer_token *t,
                            const struct vault_creator *creators, const char *path)
{
    path += path[0] == '/';
    size_t len = strlen(path);
    bool folder = len && path[len - 1] == '/';
    if (vault_token_has_root_access(w, t))
        return vault_split_commas(w, AUTH_ROOT);
    path = arena_text(w->arena, span_of(path, len - folder));
    unsigned found = creator_is_denied(w, creators, path, folder)
                         ? POLICY_DENY
                         : common_capabilities(match_policies(w, t, path, folder));
    json_t *names = vault_autorelease(w, json_array());
    if (found != POLICY_DENY)
        found |= capabilities_of_roles(w, t, path);
    for (unsigned bit = 0; policy_capabilities[bit]; bit++)
        if ((found ? found : POLICY_DENY) >> bit & 1)
            vault_list_insert_sorted(names, span_text(policy_capabilities[bit]));
    return names;
}

static size_t match_cost_bytes(struct vault_work *w, const struct bearer_token *t)
{
    enum { POLICY_COST_BYTES = 4096 };
    json_t *names = vault_get_token_policies(w, t);
    size_t bytes = 1;
    json_array_extend(names, vault_list_removed_roles(w, t));
    for (size_t i = 0; i < json_array_size(names); i++)
        bytes += POLICY_COST_BYTES + vault_policy_size(w, vault_get_string_from_array(names, i)) +
                 vault_get_text_of_deleted_policy(w, vault_get_string_from_array(names, i)).len;
    return bytes;
}

/* True if a query for a token's capabilities has few enough paths. Each path is matched against
 * every policy of the token, and of the tokens that created it. So the limit applies to the number
 * of paths multiplied by the total size of those policies. */
static bool capabilities_fit(struct vault_work *w, const struct bearer_token *t,
                             const struct vault_creator *creators, size_t paths)
{
    enum { CAPABILITIES_BYTES_MAX = 32 << 20 };
    size_t bytes = match_cost_bytes(w, t);
    for (const struct vault_creator *c = creators; c; c = c->next)
        bytes += match_cost_bytes(w, &c->token);
    size_t paths_max = 1 + CAPABILITIES_BYTES_MAX / bytes;
    return paths <= paths_max ||
           VAULT_BAD(w, "too many paths for the policies of this token: send at most %zu at a time",
                     paths_max);
}

bool vault_handle_capabilities_request(struct vault_work *w)
{
    struct vault_token_ref h = w->caller;
    json_t *paths = json_object_get(w->in, "paths");
    if (strcmp(w->names.word, "capabilities-accessor") == 0 &&
        !vault_accessor_find(w, jsonr_get_string(w->in, "accessor"), &h))
        return VAULT_BAD(w, VAULT_ONE_ERROR("invalid accessor"));
    if (strcmp(w->names.word, "capabilities") == 0 &&
        !vault_token_find(w, span_text(jsonr_get_string(w->in, "token")), &h))
        return VAULT_BAD(w, VAULT_ONE_ERROR("invalid token"));
    if (!json_array_size(paths))
        return VAULT_BAD(w, "paths must be supplied");
    const struct vault_creator *creators = vault_list_denying_ancestors(w, &h.token);
    if (!capabilities_fit(w, &h.token, creators, json_array_size(paths)))
        return false;
    w->out.repeated = vault_respond_data(w, json_object());
    for (size_t i = 0; i < json_array_size(paths); i++) {
        if (strlen(vault_get_string_from_array(paths, i)) > VAULT_PATH_MAX)
            return VAULT_BAD(w, "a path has at most %d bytes", VAULT_PATH_MAX);
        json_t *found = capabilities(w, &h.token, creators, vault_get_string_from_array(paths, i));
        json_object_set(w->out.data, vault_get_string_from_array(paths, i), found);
        if (json_array_size(paths) == 1)
            json_object_set(w->out.data, "capabilities", found);
    }
    return true;
}

bool vault_check_mount_listing_cpu_budget(struct vault_work *w, size_t mounts)
{
    enum { LISTING_BYTES_MAX = 256 << 20 };
    return w->unproven != ERR_OK || vault_token_has_root_access(w, &w->caller.token) ||
           mounts * match_cost_bytes(w, &w->caller.token) <= LISTING_BYTES_MAX ||
           VAULT_BAD(w, "too many mounts to check against the policies of this token: read "
                        "sys/internal/ui/mounts/PATH for each mount that you need");
}
