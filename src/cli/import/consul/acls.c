/* Plans a service account for each of Consul's tokens, and a role for each set of policies.
 *
 * A role's name ends with a hash of its permissions, so different permissions always give a
 * different role. A later import therefore never alters the roles of tokens imported earlier, even
 * if a policy has changed, or another Consul cluster has a policy of the same name. */
#include "cli/import/consul/consul_int.h"
#include <stdlib.h>
#include <time.h>
#include "api/consul/acl.h"
#include "base/time.h"
#include "cli/output.h"
#include "core/account/consul_token.h"
#include "core/kv/kv.h"
#include "io/cipher/cipher.h"

#define ROLE_PREFIX "consul:"
#define ANONYMOUS "00000000-0000-0000-0000-000000000002"

enum {
    ROLE_PERMISSIONS_MAX = 256, /* most permissions in one request that writes a role */
    TOKEN_ROLES_MAX = 32,
    LABEL_MAX = 100,
    ROLE_HASH_BYTES = 8,
    CLOCK_SLACK_MS = 60000,
};

enum role_state { ROLE_NEW, ROLE_PRESENT, ROLE_CHANGED_HERE };

struct acls {
    struct migration *m;
    struct consul_acl settings;
    struct span datacenter;
    bool has_regions;  /* regions are in use, so roles and accounts apply in all of them */
    json_t *documents; /* Consul's policies and roles as JSON texts, by path */
    json_t *planned;   /* maps the roles and accounts that are handled to their enum role_state */
    /* When an import that left no records last created an account; 0 if that is unknown. */
    int64_t unrecorded_ms;
};

/* One Consul ACL token that is being converted to a service account. */
struct token {
    struct consul_acl acl;
    struct buf label;  /* the names of the token's policies and identities */
    const char *error; /* why the token gets no permissions, or NULL */
    struct span roles[TOKEN_ROLES_MAX];
    size_t n_roles;
    int64_t created_ms; /* in Consul; 0 if unknown */
};

/* ---- collecting a token's rules ---- */

static const struct jdoc *read_linked(struct acls *x, const char *kind, const struct jdoc *link)
{
    struct migration *m = x->m;
    const char *path = arena_format(m->arena, "/v1/acl/%s/%s?consistent", kind,
                                    migration_url_escape(m, jdoc_get_text(link, "ID")));
    const json_t *known = json_object_get(x->documents, path);
    struct jdoc_fault error;
    struct jdoc *copy;
    if (known && jdoc_read(jsonr_string_to_span(known), m->arena, &copy, &error) == ERR_OK)
        return copy;
    const struct jdoc *doc = migration_fetch_from_source(m, JDOC_OBJECT, "%s", path);
    json_object_set_new(x->documents, path, jsonr_new_string(jdoc_serialize(doc, m->arena)));
    return doc;
}

/* True if a policy or identity applies in this datacenter. If so, appends its name to t->label. */
static bool applies(struct acls *x, struct token *t, const struct jdoc *item, const char *field)
{
    const struct jdoc *list = migration_get_json_array(item, "Datacenters");
    struct span only = jdoc_get_text(item, "Datacenter"), name = jdoc_get_text(item, field);
    bool scoped = list->n || only.len, here = !scoped || span_equal(only, x->datacenter);
    for (uint32_t i = 0; i < list->n; i++)
        here = here || span_equal(list->items[i].text, x->datacenter);
    if (scoped && x->has_regions)
        t->error = arena_format(x->m->arena,
                                "%.*s is limited to some datacenters, but a role holds in all "
                                "regions",
                                SPAN_ARG(name));
    if (here)
        buf_format(&t->label, "%s%.*s", t->label.len ? "+" : "", SPAN_ARG(name));
    return here;
}

static void add_policy(struct token *t, const struct jdoc *holder, bool legacy, const char *origin)
{
    const char *error =
        consul_acl_add_policy(&t->acl, jdoc_get_text(holder, "Rules"), legacy, origin);
    t->error = error ? error : t->error;
}

/* Adds the rules of the policies and identities that a Consul token or role links to. Returns the
 * number of links. */
static size_t add_links(struct acls *x, struct token *t, const struct jdoc *holder)
{
    struct migration *m = x->m;
    const struct jdoc *policies = migration_get_json_array(holder, "Policies");
    const struct jdoc *services = migration_get_json_array(holder, "ServiceIdentities");
    const struct jdoc *nodes = migration_get_json_array(holder, "NodeIdentities");
    for (uint32_t i = 0; i < policies->n; i++) {
        const struct jdoc *policy = read_linked(x, "policy", &policies->items[i]);
        if (applies(x, t, policy, "Name"))
            add_policy(t, policy, false,
                       arena_format(m->arena, "policy %s",
                                    migration_format_field_for_display(m, policy, "Name")));
    }
    for (uint32_t i = 0; i < services->n; i++)
        if (applies(x, t, &services->items[i], "ServiceName"))
            consul_acl_add_service_identity(&t->acl,
                                            jdoc_get_text(&services->items[i], "ServiceName"));
    for (uint32_t i = 0; i < nodes->n; i++)
        if (applies(x, t, &nodes->items[i], "NodeName"))
            consul_acl_add_node_identity(&t->acl, jdoc_get_text(&nodes->items[i], "NodeName"));
    if (migration_get_json_array(holder, "TemplatedPolicies")->n)
        t->error = "it has a templated policy; link an ordinary policy or an identity instead";
    return (size_t)policies->n + services->n + nodes->n;
}

static void collect_rules(struct acls *x, struct token *t, const struct jdoc *token)
{
    const struct jdoc *roles = migration_get_json_array(token, "Roles");
    size_t links = add_links(x, t, token) + roles->n;
    for (uint32_t i = 0; i < roles->n; i++)
        (void)add_links(x, t, read_linked(x, "role", &roles->items[i]));
    if (!links && jdoc_get_text(token, "Rules").len) {
        buf_text(&t->label, "legacy");
        add_policy(t, token, true,
                   arena_format(x->m->arena, "token %s",
                                migration_format_field_for_display(x->m, token, "AccessorID")));
    }
    if (jdoc_get_bool(token, "Local") && x->has_regions)
        t->error = "it is local to one datacenter, but a service account holds in all regions";
}

/* ---- roles ---- */

static void write_key(struct jsonw *w, const char *name, struct span key)
{
    struct buf b;
    if (utf8_valid(key)) {
        jsonw_put_text(w, name, key);
        return;
    }
    buf_open(&b, &cli_heap);
    base64_encode(key, false, &b);
    jsonw_put_object(w, name);
    jsonw_put_text(w, "base64", buf_all(&b));
    jsonw_object_end(w);
    buf_close(&b);
}

/* Encodes permissions in the JSON format of the server's responses, so that a planned role can be
 * compared with a stored one. */
static struct span encode_permissions(const struct auth_permission *list, size_t n,
                                      struct arena *arena)
{
    static const char *const rights[AUTH_RIGHTS] = { "read", "write", "readwrite" };
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (const struct auth_permission *p = list; p < list + n; p++) {
        bool prefix = span_equal(p->range_end, kv_prefix_end(p->key, arena));
        jsonw_object(&w);
        jsonw_put_string(&w, "right", rights[p->right]);
        write_key(&w, prefix ? "prefix" : "key", p->key);
        if (!prefix && p->range_end.len)
            write_key(&w, "range_end", p->range_end);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    return arena_take(arena, &b);
}

static bool is_first_time(struct acls *x, const char *name)
{
    return !json_object_get(x->planned, name) &&
           json_object_set_new_nocheck(x->planned, name, json_integer(ROLE_NEW)) == 0;
}

static enum role_state state_of(const struct acls *x, struct span role)
{
    return (enum role_state)json_integer_value(
        json_object_getn(x->planned, (const char *)role.data, role.len));
}

static const char *hash_permissions(struct migration *m, struct span permissions)
{
    return arena_format(m->arena, "%.*s", 2 * ROLE_HASH_BYTES,
                        migration_fingerprint(m, permissions));
}

static const char *path_of_role(struct migration *m, struct span name)
{
    return arena_format(m->arena, "/v1/roles/%s", migration_url_escape(m, name));
}

/* Returns the hash of a role's permissions in the cluster, or NULL if there is no such role. */
static const char *hash_role_here(struct migration *m, struct span name)
{
    const struct jdoc *role =
        migration_fetch_from_confman_cluster(m, MOVE_REST, "%s?ranges=true", path_of_role(m, name));
    const struct jdoc *permissions = jdoc_get(role, "permissions");
    return permissions ? hash_permissions(m, jdoc_serialize(permissions, m->arena)) : NULL;
}

static struct span plan_role(struct acls *x, struct span label, struct span permissions)
{
    struct migration *m = x->m;
    const char *hash = hash_permissions(m, permissions);
    label = label.len ? utf8_truncate(label, LABEL_MAX) : SPAN("default");
    const char *name = arena_format(m->arena, ROLE_PREFIX "%.*s:%s", SPAN_ARG(label), hash);
    if (!is_first_time(x, name))
        return span_text(name);
    const char *here = hash_role_here(m, span_text(name));
    struct migration_write w = { here ? "update" : "create",
                                 "role",
                                 name,
                                 MOVE_REST,
                                 "PUT",
                                 path_of_role(m, span_text(name)),
                                 ARENA_JOIN(m->arena, SPAN("{\"permissions\":"), permissions,
                                            SPAN("}")),
                                 .record = migration_record_of(m, "role", span_text(name)),
                                 .fingerprint = hash };
    if (migration_may_change(m, &w, here))
        migration_add_write_to_plan(m, w);
    else
        json_object_set_new_nocheck(
            x->planned, name,
            json_integer(here && strcmp(here, hash) == 0 ? ROLE_PRESENT : ROLE_CHANGED_HERE));
    return span_text(name);
}

/* Reports the Consul rules of the form `node "NAME" write` or `session "NAME" write` that would
 * match no agent in confman.
 *
 * confman maps some node names, such as a member's name, to an IP address. It stores such a node
 * under its address, or as NAME-agent if the node runs an agent. No node is then called NAME. */
static void omit_rules_on_addresses(struct migration *m, const struct consul_acl *a)
{
    struct catalog_address ip;
    for (size_t i = 0; i < a->rules.n; i++) {
        const struct acl_rule *r = &a->rules.items[i];
        bool is_node = r->kind == ACL_NODE;
        if ((is_node || r->kind == ACL_SESSION) && !r->prefix && r->policy == ACL_WRITE &&
            migration_node_name_to_address(m, r->name, &ip))
            migration_skip_item(m, "rule",
                                arena_format(m->arena, "%s \"%.*s\" write of %s",
                                             is_node ? "node" : "session", SPAN_ARG(r->name),
                                             r->origin),
                                arena_format(m->arena,
                                             "this name stands for an address here; an agent needs "
                                             "write on the node \"%.*s" CONSUL_AGENT_SUFFIX "\"",
                                             SPAN_ARG(r->name)));
    }
}

static void plan_roles(struct acls *x, struct token *t)
{
    omit_rules_on_addresses(x->m, &t->acl);
    consul_acl_translate_to_permissions(&t->acl);
    size_t n = t->acl.permissions.n;
    if (n > (size_t)TOKEN_ROLES_MAX * ROLE_PERMISSIONS_MAX) {
        t->error = "its rules need too many ranges of keys";
        return;
    }
    for (size_t i = 0; i < t->acl.omissions.n; i++)
        migration_skip_item(x->m, "rule", t->acl.omissions.items[i].rule,
                            t->acl.omissions.items[i].why);
    for (size_t at = 0; at < n; at += ROLE_PERMISSIONS_MAX)
        t->roles[t->n_roles++] = plan_role(
            x, buf_all(&t->label),
            encode_permissions(t->acl.permissions.items + at,
                               n - at < ROLE_PERMISSIONS_MAX ? n - at : ROLE_PERMISSIONS_MAX,
                               x->m->arena));
}

/* ---- accounts ---- */

/* Returns a fingerprint of a set of roles, whatever their order. */
static const char *fingerprint_roles(struct migration *m, const struct span *roles, size_t n)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < n; i++)
        sum += strtoull(hash_permissions(m, roles[i]), NULL, 16);
    return arena_format(m->arena, "%016llx", (unsigned long long)sum);
}

/* Collects those of an account's roles that imports grant. Returns their number. */
static size_t list_imported_roles(struct migration *m, const struct jdoc *account,
                                  struct span **out)
{
    const struct jdoc *held = migration_get_json_array(account, "roles");
    size_t n = 0;
    *out = ARENA_ARRAY(m->arena, struct span, held->n + 1);
    for (uint32_t i = 0; i < held->n; i++)
        if (span_starts(held->items[i].text, SPAN(ROLE_PREFIX)))
            (*out)[n++] = held->items[i].text;
    return n;
}

/* Builds the request body that gives a service account the roles of the Consul token `t`.
 * It lists roles to add and remove instead of replacing the account, so that concurrent changes to
 * the account are preserved. */
static struct span encode_account_update(struct migration *m, const struct token *t,
                                         const struct jdoc *old)
{
    const struct jdoc *held = migration_get_json_array(old, "roles");
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "add_roles");
    for (size_t i = 0; i < t->n_roles; i++)
        jsonw_text(&w, t->roles[i]);
    jsonw_array_end(&w);
    jsonw_put_array(&w, "remove_roles");
    for (uint32_t i = 0; i < held->n; i++)
        if (span_starts(held->items[i].text, SPAN(ROLE_PREFIX)) &&
            !span_list_contains(t->roles, t->n_roles, held->items[i].text))
            jsonw_text(&w, held->items[i].text);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(m->arena, &b);
}

/* Returns a role that the token would gain or lose, and that was changed or deleted here. Replacing
 * such a role could undo a revocation. Returns an empty span if there is none. */
static struct span find_changed_role(struct acls *x, const struct token *t, const struct span *held,
                                     size_t n_held)
{
    for (size_t i = 0; i < t->n_roles; i++)
        if (state_of(x, t->roles[i]) == ROLE_CHANGED_HERE)
            return t->roles[i];
    for (size_t i = 0; i < n_held; i++) {
        const char *hash = hash_role_here(x->m, held[i]);
        if (hash && !strstr(arena_text(x->m->arena, held[i]), hash))
            return held[i];
    }
    return SPAN_NONE;
}

/* True if a token has no account because that was deleted after an import by release 0.4, which
 * left no records. Such an import has created the token's roles, and did not precede the token. */
static bool was_imported_unrecorded(const struct acls *x, const struct token *t)
{
    bool had_roles = t->n_roles > 0;
    for (size_t i = 0; i < t->n_roles; i++)
        had_roles = had_roles && state_of(x, t->roles[i]) != ROLE_NEW;
    return !x->m->remembers_acls && had_roles &&
           (!x->unrecorded_ms || t->created_ms <= x->unrecorded_ms);
}

static int64_t find_last_account_creation(struct migration *m)
{
    const struct jdoc *all = migration_get_json_array(
        migration_fetch_from_confman_cluster(m, MOVE_REST, "/v1/service-accounts"),
        "service_accounts");
    int64_t last_ms = 0;
    for (const struct jdoc *a = all->items; a < all->items + all->n; a++) {
        const struct jdoc *keys = migration_get_json_array(a, "keys");
        if (!keys->n || !span_is(jdoc_get_text(&keys->items[0], "id"), CONSUL_TOKEN_KEY_ID))
            continue;
        int64_t ms = (int64_t)jdoc_get_uint(&keys->items[0], "created_at_ms", 0);
        last_ms = ms > last_ms ? ms : last_ms;
    }
    /* The times are whole seconds, and come from another clock than Consul's. */
    return last_ms ? last_ms + CLOCK_SLACK_MS : 0;
}

/* Plans the creation of an account with the token as its key, but without roles. It goes through
 * etcd's API, because no REST route accepts the hash of a key. */
static void plan_key_of_account(struct migration *m, struct migration_write w,
                                const struct consul_token *key, int64_t expires_ms)
{
    struct account a = {
        .keys = { { .created_ms = (int64_t)time(NULL) * 1000, .expires_ms = expires_ms } }, .n = 1
    };
    struct buf b;
    memcpy(a.keys[0].id, CONSUL_TOKEN_KEY_ID, ACCOUNT_ID);
    memcpy(a.keys[0].hash, key->hash, ACCOUNT_HASH);
    buf_open(&b, &cli_heap);
    account_write(&a, &b);
    w.action = NULL;
    w.api = MOVE_RAW;
    w.path = arena_text(m->arena, account_place(key->account, m->arena));
    w.body = arena_take(m->arena, &b);
    w.fingerprint = fingerprint_roles(m, NULL, 0);
    migration_add_write_to_plan(m, w);
}

/* True if the account may get the roles of the write `w`. `here` is the fingerprint of `held`, or
 * NULL if there is no account. */
static bool may_set_roles(struct acls *x, const struct token *t, struct migration_write *w,
                          const char *here, const struct span *held, size_t n_held)
{
    struct migration *m = x->m;
    /* A token that has lost all its permissions in Consul always loses them here. The record must
     * not forget a change that was made here, or the next import would undo that. */
    if (here && !t->n_roles && !migration_is_unchanged_here(m, w->record, here)) {
        w->record = NULL;
        return n_held > 0;
    }
    if (!here && was_imported_unrecorded(x, t)) {
        json_object_set_new_nocheck(m->remembered, w->record, json_string(w->fingerprint));
        migration_remember(m, w->record, w->fingerprint);
    }
    if (!migration_may_change(m, w, here))
        return false;
    struct span role =
        m->overwrites || !t->n_roles ? SPAN_NONE : find_changed_role(x, t, held, n_held);
    if (role.len)
        migration_skip_item(m, w->kind, w->name,
                            arena_format(m->arena,
                                         "its role %.*s was changed here; --overwrite imports it",
                                         SPAN_ARG(role)));
    return !role.len;
}

/* Plans the service account for a Consul token. The token becomes the account's API key only if the
 * account is new, so that not even --overwrite restores a key that was revoked in confman. */
static void plan_account(struct acls *x, const struct token *t, const struct consul_token *key,
                         const char *token_name, int64_t expires_ms)
{
    struct migration *m = x->m;
    const char *path = arena_format(m->arena, "/v1/service-accounts/%.*s", SPAN_ARG(key->account));
    const struct jdoc *old = migration_fetch_from_confman_cluster(m, MOVE_REST, "%s", path);
    bool exists = old->type == JDOC_OBJECT;
    struct span *held;
    size_t n_held = list_imported_roles(m, old, &held);
    struct migration_write w = { exists ? "update" : "create",
                                 "account",
                                 arena_format(m->arena, "%.*s for token %s", SPAN_ARG(key->account),
                                              token_name),
                                 MOVE_REST,
                                 "POST",
                                 arena_format(m->arena, "%s?action=update", path),
                                 encode_account_update(m, t, old),
                                 .record = migration_record_of(m, "account", key->account),
                                 .fingerprint = fingerprint_roles(m, t->roles, t->n_roles) };
    if ((!exists && t->error) ||
        !may_set_roles(x, t, &w, exists ? fingerprint_roles(m, held, n_held) : NULL, held, n_held))
        return;
    if (!exists)
        plan_key_of_account(m, w, key, expires_ms);
    migration_add_write_to_plan(m, w);
}

static const char *name_token(struct migration *m, const struct jdoc *token)
{
    return arena_format(m->arena, "%s (%s)",
                        migration_format_field_for_display(m, token, "AccessorID"),
                        migration_format_field_for_display(m, token, "Description"));
}

/* True if the Consul token has expired, or its expiry time cannot be parsed. Sets *expires_ms to
 * that time, or to 0 if the token never expires. */
static bool has_expired(const struct jdoc *token, int64_t *expires_ms)
{
    struct span end = jdoc_get_text(token, "ExpirationTime");
    *expires_ms = 0;
    return end.len &&
           (!rfc3339_parse(end, expires_ms) || *expires_ms <= (int64_t)time(NULL) * 1000);
}

static void plan_token(struct acls *x, struct token *t, const struct jdoc *token)
{
    struct migration *m = x->m;
    struct span secret = jdoc_get_text(token, "SecretID");
    const char *name = name_token(m, token);
    bool anonymous = span_is(jdoc_get_text(token, "AccessorID"), ANONYMOUS);
    struct consul_token key;
    int64_t expires_ms = 0;
    if (!secret.len || span_is(secret, "<hidden>")) {
        import_fail_with_error(m->source, SPAN("the token"),
                               "it cannot read the secrets of tokens; it needs acl = \"write\"");
        return;
    }
    bool derived = consul_token_derive_from_secret(secret, cipher_hash, m->arena, &key);
    if (!rfc3339_parse(jdoc_get_text(token, "CreateTime"), &t->created_ms))
        t->created_ms = 0;
    collect_rules(x, t, token);
    if (has_expired(token, &expires_ms))
        t->error = "it has expired";
    if (!derived && !anonymous)
        t->error = arena_format(m->arena,
                                "its secret has fewer than %d characters, or could be one of "
                                "confman's own; give its clients a new token",
                                CONSUL_TOKEN_SECRET_MIN);
    if (!t->error)
        plan_roles(x, t);
    if (anonymous && t->n_roles)
        t->error = arena_format(m->arena,
                                "requests without a token get no permissions here; grant the role "
                                "%.*s to a token for them, and to --dns-user",
                                SPAN_ARG(t->roles[0]));
    if (t->error)
        migration_skip_item(m, "token", name, t->error);
    if (derived && is_first_time(x, arena_text(m->arena, key.account)))
        plan_account(x, t, &key, name, expires_ms);
}

static void warn_of_other_accounts(struct acls *x)
{
    struct migration *m = x->m;
    const struct jdoc *users = migration_get_json_array(
        migration_fetch_from_confman_cluster(m, MOVE_REST, "/v1/users"), "users");
    const struct span prefix = SPAN(ACCOUNT_USER_PREFIX CONSUL_TOKEN_ACCOUNTS);
    for (uint32_t i = 0; i < users->n && !migration_has_failed(m); i++) {
        const struct jdoc *roles = migration_get_json_array(&users->items[i], "roles");
        const char *name = migration_format_field_for_display(m, &users->items[i], "name");
        bool imported = false;
        for (uint32_t k = 0; k < roles->n; k++)
            imported = imported || span_starts(roles->items[k].text, SPAN(ROLE_PREFIX));
        if (!imported || !span_starts(span_text(name), prefix))
            continue;
        name += strlen(ACCOUNT_USER_PREFIX);
        if (!json_object_get(x->planned, name))
            migration_warn(m,
                           "this Consul has no token for an imported account; "
                           "to revoke it: confman service-account delete %s",
                           name);
    }
}

/* ---- Consul's settings ---- */

/* Reads Consul's ACL settings, and returns false if ACLs are off. Since Consul 1.11, the default
 * policy is in a different field. */
static bool read_settings(struct acls *x)
{
    struct migration *m = x->m;
    const struct jdoc *self = migration_fetch_from_source(m, JDOC_OBJECT, "/v1/agent/self");
    const struct jdoc *config = jdoc_get(self, "DebugConfig");
    const struct jdoc *resolver = jdoc_get(config, "ACLResolverSettings");
    struct span policy = jdoc_get_text(resolver ? resolver : config, "ACLDefaultPolicy");
    if (!jdoc_get_bool(config, "ACLsEnabled"))
        return false;
    const struct jdoc *names =
        migration_fetch_from_source(m, JDOC_OBJECT, "/v1/catalog/services?consistent");
    struct span *services = ARENA_ARRAY(m->arena, struct span, names->n + 1);
    for (uint32_t i = 0; i < names->n; i++)
        services[i] = names->items[i].name;
    x->settings =
        (struct consul_acl){ .arena = m->arena,
                             .allows_by_default = span_is(policy, "allow"),
                             .key_list_policy = jdoc_get_bool(config, "ACLEnableKeyListPolicy"),
                             .services = services,
                             .n_services = names->n };
    x->datacenter = jdoc_get_text(jdoc_get(self, "Config"), "Datacenter");
    x->has_regions =
        migration_get_json_array(migration_fetch_from_confman_cluster(m, MOVE_REST, "/v1/regions"),
                                 "regions")
            ->n > 1;
    return true;
}

/* Reports the Consul objects that confman cannot import. Errors from listing them are ignored,
 * because Consul rejects these requests if a feature is missing or off. This is needed even if
 * Consul has no ACLs, because it can still have intentions. */
static void report_unsupported(struct migration *m)
{
    static const struct {
        const char *path, *kind, *name_field, *joint, *other_field, *why;
    } lists[] = {
        { "/v1/acl/auth-methods", "auth method", "Name", "", "",
          "there is no /v1/acl/login; give its clients a service account's key" },
        { "/v1/acl/binding-rules", "binding rule", "ID", " of ", "AuthMethod",
          "there is no /v1/acl/login; grant roles to its clients' service accounts" },
        { "/v1/connect/intentions", "intention", "SourceName", " to ", "DestinationName",
          "Connect is not supported; write a rule for confman's mesh" },
    };
    for (size_t k = 0; k < sizeof(lists) / sizeof(*lists) && !migration_has_failed(m); k++) {
        const struct jdoc *all = import_try_get_from_consul(m->source, lists[k].path);
        for (uint32_t i = 0; all->type == JDOC_ARRAY && i < all->n; i++) {
            const char *name = arena_format(
                m->arena, "%s%s%s",
                migration_format_field_for_display(m, &all->items[i], lists[k].name_field),
                lists[k].joint,
                migration_format_field_for_display(m, &all->items[i], lists[k].other_field));
            migration_skip_item(m, lists[k].kind, name, lists[k].why);
        }
    }
}

void migration_add_acls_to_plan(struct migration *m)
{
    struct acls x = { .m = m };
    report_unsupported(m);
    if (!read_settings(&x))
        return;
    const struct jdoc *all =
        migration_fetch_from_source(m, JDOC_ARRAY, "/v1/acl/tokens?consistent");
    x.unrecorded_ms = m->remembers_acls ? 0 : find_last_account_creation(m);
    x.documents = json_object();
    x.planned = json_object();
    for (uint32_t i = 0; i < all->n && !migration_has_failed(m); i++) {
        struct span accessor = jdoc_get_text(&all->items[i], "AccessorID");
        struct token t = { .acl = x.settings };
        int64_t expires_ms;
        /* Check the expiry first, because Consul rejects a request to read an expired ACL token. */
        if (has_expired(&all->items[i], &expires_ms)) {
            migration_skip_item(m, "token", name_token(m, &all->items[i]), "it has expired");
            continue;
        }
        if (!accessor.len) {
            import_fail_with_error(m->source, SPAN("a legacy token"),
                                   "it has no accessor yet; let Consul finish upgrading its ACLs");
            break;
        }
        const struct jdoc *token = migration_fetch_from_source(
            m, JDOC_OBJECT, "/v1/acl/token/%s?consistent", migration_url_escape(m, accessor));
        buf_open(&t.label, &cli_heap);
        if (!migration_has_failed(m))
            plan_token(&x, &t, token);
        buf_close(&t.label);
        consul_acl_close(&t.acl);
    }
    warn_of_other_accounts(&x);
    if (!jdoc_get_bool(migration_fetch_from_confman_cluster(m, MOVE_REST, "/v1/login"),
                       "required") &&
        !migration_has_failed(m))
        migration_warn(m, "authentication is off, so every client may do "
                          "everything; enable it before the import, with confman auth enable");
    json_decref(x.documents);
    json_decref(x.planned);
}
