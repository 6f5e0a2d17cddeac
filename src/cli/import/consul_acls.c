/* Plans a service account for each of Consul's tokens, and a role for each set of policies.
 *
 * A role's name ends with a hash of its permissions, so different permissions always give a
 * different role. A later import therefore never alters the roles of tokens imported earlier, even
 * if a policy has changed, or another Consul cluster has a policy of the same name. */
#include "cli/import/consul_int.h"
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
};

struct acls {
    struct migration *m;
    struct consul_acl settings;
    struct span datacenter;
    bool has_regions;  /* regions are in use, so roles and accounts apply in all of them */
    json_t *documents; /* Consul's policies and roles as JSON texts, by path */
    json_t *planned;   /* the set of role and account names that have been handled already */
};

/* One Consul ACL token that is being converted to a service account. */
struct token {
    struct consul_acl acl;
    struct buf label;  /* the names of the token's policies and identities */
    const char *error; /* why the token gets no permissions, or NULL */
    struct span roles[TOKEN_ROLES_MAX];
    size_t n_roles;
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
    bool first = !json_object_get(x->planned, name);
    json_object_set_new(x->planned, name, json_true());
    return first;
}

static struct span plan_role(struct acls *x, struct span label, struct span permissions)
{
    struct migration *m = x->m;
    uint8_t hash[CIPHER_HASH];
    char hex[2 * ROLE_HASH_BYTES + 1] = "";
    struct jdoc_fault error;
    struct jdoc *wanted;
    cipher_hash(permissions, hash);
    hex_encode(span_of(hash, ROLE_HASH_BYTES), hex);
    label = label.len ? utf8_truncate(label, LABEL_MAX) : SPAN("default");
    const char *name = arena_format(m->arena, ROLE_PREFIX "%.*s:%s", SPAN_ARG(label), hex);
    const char *path =
        arena_format(m->arena, "/v1/roles/%s", migration_url_escape(m, span_text(name)));
    if (!is_first_time(x, name))
        return span_text(name);
    const struct jdoc *old =
        jdoc_get(migration_fetch_from_confman_cluster(m, MOVE_REST, "%s", path), "permissions");
    if (jdoc_read(permissions, m->arena, &wanted, &error) != ERR_OK ||
        !migration_json_equal(old, wanted))
        migration_add_write_to_plan(
            m,
            (struct migration_write){
                old ? "update" : "create", "role", name, MOVE_REST, "PUT", path,
                .body = ARENA_JOIN(m->arena, SPAN("{\"permissions\":"), permissions, SPAN("}")) });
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

static bool has_role(const struct jdoc *roles, struct span name)
{
    for (uint32_t i = 0; i < roles->n; i++)
        if (span_equal(roles->items[i].text, name))
            return true;
    return false;
}

/* Encodes a service account with its imported roles. An existing account keeps any roles that an
 * operator has added, and stays disabled if it was. Returns an empty span if the account already
 * has the imported roles. */
static struct span encode_account(struct migration *m, const struct token *t,
                                  const struct jdoc *old)
{
    const struct jdoc *held = migration_get_json_array(old, "roles");
    size_t imported = 0;
    bool same = old->type == JDOC_OBJECT;
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_bool(&w, "disabled", jdoc_get_bool(old, "disabled"));
    jsonw_put_array(&w, "roles");
    for (uint32_t i = 0; i < held->n; i++) {
        if (span_starts(held->items[i].text, SPAN(ROLE_PREFIX)))
            imported++;
        else
            jsonw_text(&w, held->items[i].text);
    }
    for (size_t i = 0; i < t->n_roles; i++) {
        jsonw_text(&w, t->roles[i]);
        same = same && has_role(held, t->roles[i]);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    struct span body = arena_take(m->arena, &b);
    return same && imported == t->n_roles ? SPAN_NONE : body;
}

/* Builds the request body that gives an existing service account the roles of the Consul token `t`.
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

/* Plans the service account for a Consul token. The token becomes the account's API key only if the
 * account is new, so that a repeated import does not restore a key that was revoked in confman. */
static void plan_account(struct migration *m, const struct token *t, const struct consul_token *key,
                         const char *token_name, int64_t expires_ms)
{
    const char *path = arena_format(m->arena, "/v1/service-accounts/%.*s", SPAN_ARG(key->account));
    const char *name =
        arena_format(m->arena, "%.*s for token %s", SPAN_ARG(key->account), token_name);
    const struct jdoc *old = migration_fetch_from_confman_cluster(m, MOVE_REST, "%s", path);
    bool exists = old->type == JDOC_OBJECT;
    if (!exists && t->error)
        return;
    if (!exists) {
        struct account a = { .keys = { { .created_ms = (int64_t)time(NULL) * 1000,
                                         .expires_ms = expires_ms } },
                             .n = 1 };
        struct buf b;
        memcpy(a.keys[0].id, CONSUL_TOKEN_KEY_ID, ACCOUNT_ID);
        memcpy(a.keys[0].hash, key->hash, ACCOUNT_HASH);
        buf_open(&b, &cli_heap);
        account_write(&a, &b);
        const char *record = arena_text(m->arena, account_place(key->account, m->arena));
        migration_add_write_to_plan(
            m, (struct migration_write){ NULL, "account", name, MOVE_RAW, NULL, record,
                                         .body = arena_take(m->arena, &b) });
    }
    struct span body = encode_account(m, t, old);
    struct span update = exists ? encode_account_update(m, t, old) : SPAN_NONE;
    if (body.len)
        migration_add_write_to_plan(
            m, (struct migration_write){ exists ? "update" : "create", "account", name, MOVE_REST,
                                         "PUT", path, .body = body, .update = update });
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
        plan_account(m, t, &key, name, expires_ms);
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
