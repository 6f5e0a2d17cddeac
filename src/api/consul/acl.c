/* Reads the rules of Consul's ACL policies, and translates them into permissions. */
#include "api/consul/acl.h"
#include "base/format.h"
#include "core/catalog/catalog.h"
#include "core/keys/keys.h"
#include "wire/hcl/hcl.h"

static const char *const kinds[ACL_KINDS] = {
    "key", "service", "node", "session", "event", "query"
};
static const char *const policies[ACL_POLICIES] = { "read", "list", "write", "deny" };

/* WRITE includes reading, and WRITE_ONLY does not. */
enum level { NONE, READ, WRITE_ONLY, WRITE };

static void omit(struct consul_acl *a, const char *rule, const char *why)
{
    VEC_PUSH(&a->omissions, a->arena->alloc, ((struct acl_omission){ rule, why }));
}

static void omit_rule(struct consul_acl *a, const struct acl_rule *r, const char *why)
{
    omit(a,
         arena_format(a->arena, "%s%s \"%.*s\" %s of %s", kinds[r->kind],
                      r->prefix ? "_prefix" : "", SPAN_ARG(r->name), policies[r->policy],
                      r->origin),
         why);
}

static void add_rule(struct consul_acl *a, struct acl_rule rule)
{
    VEC_PUSH(&a->rules, a->arena->alloc, rule);
}

/* ---- reading ---- */

/* Counts the blocks in v. In HCL's JSON form, a block can be one object or a list of objects. */
static size_t count_blocks(const json_t *v)
{
    return json_is_array(v) ? json_array_size(v) : 1;
}

static json_t *block_at(json_t *v, size_t i)
{
    return json_is_array(v) ? json_array_get(v, i) : v;
}

static bool read_rule(struct consul_acl *a, json_t *body, struct acl_rule rule)
{
    const json_t *intentions = json_object_get(body, "intentions");
    for (rule.policy = 0; rule.policy < ACL_POLICIES; rule.policy++)
        if (span_is(jsonr_get_text(body, "policy"), policies[rule.policy]))
            break;
    if (rule.policy == ACL_POLICIES || json_object_size(body) != (intentions ? 2 : 1) ||
        (rule.policy == ACL_LIST && rule.kind != ACL_KEY) || a->rules.n >= ACL_RULES_MAX)
        return false;
    if (intentions && !span_is(jsonr_string_to_span(intentions), "deny"))
        omit(a, arena_format(a->arena, "intentions of %s", rule.origin), "there is no such API");
    add_rule(a, rule);
    return true;
}

static bool read_rules(struct consul_acl *a, json_t *blocks, struct acl_rule rule)
{
    const char *name;
    json_t *body;
    for (size_t i = 0; i < count_blocks(blocks); i++) {
        json_t *block = block_at(blocks, i);
        if (!json_is_object(block))
            return false;
        json_object_foreach(block, name, body)
        {
            rule.name = arena_copy(a->arena, span_text(name));
            if (count_blocks(body) != 1 || !read_rule(a, block_at(body, 0), rule))
                return false;
        }
    }
    return true;
}

static bool read_section(struct consul_acl *a, const char *name, json_t *value,
                         struct acl_rule rule)
{
    static const char *const others[] = { "acl",  "agent",    "agent_prefix", "keyring",
                                          "mesh", "operator", "peering" };
    for (rule.kind = 0; rule.kind < ACL_KINDS; rule.kind++) {
        bool prefix = span_is(arena_format_span(a->arena, "%s_prefix", kinds[rule.kind]), name);
        if (!prefix && !span_is(span_text(name), kinds[rule.kind]))
            continue;
        rule.prefix |= prefix;
        return read_rules(a, value, rule);
    }
    for (size_t i = 0; i < sizeof(others) / sizeof(*others); i++) {
        if (!span_is(span_text(name), others[i]))
            continue;
        omit(a, arena_format(a->arena, "%s of %s", name, rule.origin),
             "confman has no such permission");
        return true;
    }
    return false;
}

const char *consul_acl_add_policy(struct consul_acl *a, struct span text, bool is_legacy_token,
                                  const char *source_label)
{
    char why[HCL_WHY_MAX];
    const char *name, *error = NULL;
    /* Reject a policy that contains an escaped NUL character, because it would truncate a name. */
    if (text.len && memmem(text.data, text.len, "\\u0000", 6))
        return arena_format(a->arena, "%s has a NUL character", source_label);
    json_t *value, *root = hcl_parse_to_json(text, why);
    if (!root)
        return arena_format(a->arena, "%s cannot be read: %s", source_label, why);
    json_object_foreach(root, name, value)
    {
        if (!error &&
            !read_section(a, name, value,
                          (struct acl_rule){ .prefix = is_legacy_token, .origin = source_label }))
            error = arena_format(a->arena,
                                 "%s has %s rules that are not understood, or the token has more "
                                 "than %d rules",
                                 source_label, name, ACL_RULES_MAX);
    }
    json_decref(root);
    return error;
}

void consul_acl_add_service_identity(struct consul_acl *a, struct span service)
{
    const char *origin = arena_format(a->arena, "service identity %.*s", SPAN_ARG(service));
    struct span proxy = ARENA_JOIN(a->arena, service, SPAN("-sidecar-proxy"));
    add_rule(a, (struct acl_rule){ ACL_SERVICE, false, service, ACL_WRITE, origin });
    add_rule(a, (struct acl_rule){ ACL_SERVICE, false, proxy, ACL_WRITE, origin });
    add_rule(a, (struct acl_rule){ ACL_SERVICE, true, SPAN(""), ACL_READ, origin });
    add_rule(a, (struct acl_rule){ ACL_NODE, true, SPAN(""), ACL_READ, origin });
}

void consul_acl_add_node_identity(struct consul_acl *a, struct span node)
{
    const char *origin = arena_format(a->arena, "node identity %.*s", SPAN_ARG(node));
    add_rule(a, (struct acl_rule){ ACL_NODE, false, node, ACL_WRITE, origin });
    add_rule(a, (struct acl_rule){ ACL_SERVICE, true, SPAN(""), ACL_READ, origin });
}

/* ---- evaluating rules as Consul does ---- */

static enum level level_of(enum acl_policy policy)
{
    return policy == ACL_WRITE ? WRITE : policy == ACL_DENY ? NONE : READ;
}

/* Merges ACL rules of the same kind and name, keeping the policy with the highest precedence (deny,
 * write, list, read). Also adds the default policy as a rule for the empty prefix, for each kind
 * that has no such rule. */
static void merge_rules(struct consul_acl *a)
{
    size_t kept = 0, given = a->rules.n;
    for (enum acl_kind kind = 0; kind < ACL_KINDS; kind++)
        add_rule(a, (struct acl_rule){ kind, true, SPAN(""),
                                       a->allows_by_default ? ACL_WRITE : ACL_DENY,
                                       "the default policy" });
    for (size_t i = 0; i < a->rules.n; i++) {
        struct acl_rule r = a->rules.items[i], *same = a->rules.items, *end = same + kept;
        while (same < end && (same->kind != r.kind || same->prefix != r.prefix ||
                              !span_equal(same->name, r.name)))
            same++;
        if (same == end)
            a->rules.items[kept++] = r;
        else if (i < given && r.policy > same->policy)
            *same = r;
    }
    a->rules.n = kept;
}

/* Returns how specifically an ACL rule matches `name`: higher for a more specific rule, and 0 if
 * the rule does not match. */
static size_t fit_of(struct span rule, bool prefix, struct span name)
{
    return !span_starts(name, rule) ? 0
           : prefix                 ? rule.len + 1
           : rule.len < name.len    ? 0
                                    : SIZE_MAX;
}

static enum level level_in_consul(const struct consul_acl *a, enum acl_kind kind, struct span name)
{
    enum level level = NONE;
    size_t best = 0;
    for (size_t i = 0; i < a->rules.n; i++) {
        const struct acl_rule *r = &a->rules.items[i];
        size_t fit = r->kind == kind ? fit_of(r->name, r->prefix, name) : 0;
        level = fit > best ? level_of(r->policy) : level;
        best = fit > best ? fit : best;
    }
    return level;
}

/* Returns the lowest access level that any of the token's ACL rules of this kind gives. The token
 * has at least that level on every name. */
static enum level lowest_level(const struct consul_acl *a, enum acl_kind kind)
{
    enum level lowest = WRITE;
    for (size_t i = 0; i < a->rules.n; i++)
        if (a->rules.items[i].kind == kind && level_of(a->rules.items[i].policy) < lowest)
            lowest = level_of(a->rules.items[i].policy);
    return lowest;
}

/* ---- nested key ranges; the innermost range determines the access level ---- */

struct region {
    struct span key;
    bool prefix;
    enum level level;
};
struct regions {
    struct consul_acl *acl;
    VEC(struct region) list;
};

static void add_region(struct regions *r, struct span key, bool prefix, enum level level)
{
    VEC_PUSH(&r->list, r->acl->arena->alloc, ((struct region){ key, prefix, level }));
}

/* Returns the access level of the most specific rule that covers `key`. If two rules are equally
 * specific, the lower level wins. That happens with service names such as "web" and "Web", which
 * map to the same keys. */
static enum level level_at(const struct regions *r, struct span key)
{
    enum level level = NONE;
    size_t best = 0;
    for (size_t i = 0; i < r->list.n; i++) {
        const struct region *x = &r->list.items[i];
        size_t fit = fit_of(x->key, x->prefix, key);
        if (fit > best || (fit == best && x->level < level))
            level = x->level;
        best = fit > best ? fit : best;
    }
    return level;
}

/* Returns the first key after `at` where a rule's key range begins or ends, or an empty span. */
static struct span next_boundary(const struct regions *r, const struct span *ends, struct span at)
{
    struct span next = SPAN_NONE;
    for (size_t i = 0; i < 2 * r->list.n; i++) {
        struct span key = i % 2 ? ends[i / 2] : r->list.items[i / 2].key;
        if (span_compare(key, at) > 0 && (!next.len || span_compare(key, next) < 0))
            next = key;
    }
    return next;
}

static void grant(struct consul_acl *a, struct span key, struct span end, enum level level)
{
    bool single = end.len == key.len + 1 && span_starts(end, key) && !end.data[key.len];
    static const enum auth_right rights[] = {
        [READ] = AUTH_READ, [WRITE_ONLY] = AUTH_WRITE, [WRITE] = AUTH_READ_WRITE
    };
    struct auth_permission p = { (int32_t)rights[level], key, single ? SPAN_NONE : end };
    if (level != NONE)
        VEC_PUSH(&a->permissions, a->arena->alloc, p);
}

static void grant_regions(struct regions *r)
{
    struct arena *arena = r->acl->arena;
    struct span *ends = ARENA_ARRAY(arena, struct span, r->list.n + 1), from = SPAN_NONE;
    enum level level = NONE;
    for (size_t i = 0; i < r->list.n; i++) {
        const struct region *x = &r->list.items[i];
        ends[i] = x->prefix ? kv_prefix_end(x->key, arena) : ARENA_JOIN(arena, x->key, SPAN("\0"));
    }
    for (struct span at = SPAN_NONE; (at = next_boundary(r, ends, at)).len;) {
        enum level here = level_at(r, at);
        if (here == level)
            continue;
        grant(r->acl, from, at, level);
        from = at;
        level = here;
    }
    VEC_CLOSE(&r->list, arena->alloc);
}

/* ---- translating each kind of rule ---- */

/* Translates the rules of a kind whose names become keys by adding the prefix `root`. */
static void translate_keys(struct consul_acl *a, enum acl_kind kind, enum keys_prefix_id root)
{
    struct regions out = { .acl = a };
    for (const struct acl_rule *r = a->rules.items; r < a->rules.items + a->rules.n; r++) {
        if (r->kind != kind)
            continue;
        bool hides_names =
            kind == ACL_KEY && a->key_list_policy && r->prefix && r->policy == ACL_READ;
        if (hides_names)
            omit_rule(a, r, "reading includes listing here; change it to list in Consul");
        add_region(&out, ARENA_JOIN(a->arena, keys_prefix(root), r->name), r->prefix,
                   hides_names ? NONE : level_of(r->policy));
    }
    grant_regions(&out);
}

/* Translates the ACL rules for events or for prepared queries. The store keys of an event or query
 * start with the prefix `root`, followed by its name and a slash. An event rule whose name contains
 * a slash is skipped, because no event can have such a name. */
static void translate_names(struct consul_acl *a, enum acl_kind kind, enum keys_prefix_id root)
{
    struct regions out = { .acl = a };
    for (const struct acl_rule *r = a->rules.items; r < a->rules.items + a->rules.n; r++) {
        if (r->kind != kind)
            continue;
        struct span name = kind == ACL_QUERY ? catalog_escape_name(r->name, a->arena) : r->name;
        if (!name.len || !memchr(name.data, '/', name.len))
            add_region(&out,
                       ARENA_JOIN(a->arena, keys_prefix(root), name, span_of("/", !r->prefix)),
                       true, level_of(r->policy));
    }
    grant_regions(&out);
}

/* A session rule applies to all sessions of the nodes that it names, whoever has created them. The
 * permission on the sessions' own keys adds nothing to that, but releases before 0.4 need it. */
static void translate_sessions(struct consul_acl *a)
{
    translate_keys(a, ACL_SESSION, KEYS_SESSION_NODE);
    grant(a, keys_prefix(KEYS_SESSION), keys_prefix_end(KEYS_SESSION),
          lowest_level(a, ACL_SESSION));
}

/* Grants the access `level` on a service's store keys. The keys lie under three prefixes, for
 * health, maintenance and registrations. `rest` is the part of the key after the prefix and the
 * namespace, such as "web/".
 *
 * If `level` is READ, only the registrations become readable, because a service lookup checks no
 * other keys. For the same reason, WRITE_ONLY hides only the registrations. */
static void add_catalog_region(struct regions *out, struct span rest, bool prefix, enum level level)
{
    static const enum keys_prefix_id roots[] = { KEYS_HEALTH, KEYS_MAINTENANCE, KEYS_SERVICE };
    enum level others = level == READ ? NONE : level == WRITE_ONLY ? WRITE : level;
    for (size_t i = 0; i < sizeof(roots) / sizeof(*roots); i++)
        add_region(out,
                   ARENA_JOIN(out->acl->arena, keys_prefix(roots[i]), SPAN(CATALOG_NS "/"), rest),
                   prefix, roots[i] == KEYS_SERVICE ? level : others);
}

/* Translates Consul's node rules into permissions on store keys. A node is stored like a service
 * with an empty name.
 *
 * Only two kinds of rule are supported: access to all nodes, and write access to one named node. A
 * rule such as node_prefix "web-" has no matching key range, because a host that registers itself
 * is stored under its IP address, not its name. */
static void add_nodes(struct regions *out)
{
    struct consul_acl *a = out->acl;
    enum level lowest = lowest_level(a, ACL_NODE);
    add_catalog_region(out, SPAN("/"), true, lowest);
    for (const struct acl_rule *r = a->rules.items; r < a->rules.items + a->rules.n; r++) {
        if (r->kind != ACL_NODE || level_of(r->policy) <= lowest)
            continue;
        if (r->prefix || r->policy != ACL_WRITE || !r->name.len)
            omit_rule(a, r, "a permission holds for all nodes here, or for writing one node");
        else
            add_catalog_region(out, ARENA_JOIN(a->arena, SPAN("/"), r->name, SPAN("/")), true,
                               WRITE);
    }
}

/* Translates a Consul service rule into permissions.
 *
 * In Consul, a token with service:write but without node:read can register the service but not look
 * it up. To reproduce this, the token is allowed all keys with the prefix "NAME/", but denied the
 * single key "NAME/". Registering works, because no instance is stored under that exact key. A
 * lookup is denied, because it needs permission on every key with the prefix.
 *
 * A prefix rule has no such single key. It gets WRITE_ONLY. */
static void add_service_rule(struct regions *out, const struct acl_rule *r, bool reads_nodes)
{
    struct consul_acl *a = out->acl;
    enum level level = level_of(r->policy);
    struct span key =
        ARENA_JOIN(a->arena, catalog_escape_name(r->name, a->arena), span_of("/", !r->prefix));
    if (!reads_nodes && level == WRITE) {
        omit_rule(a, r, "it allows registering, but lookups need node_prefix \"\" read");
        if (r->prefix)
            level = WRITE_ONLY;
        else
            add_catalog_region(out, key, false, NONE);
    } else if (!reads_nodes && level != NONE) {
        omit_rule(a, r, "it also needs node_prefix \"\" read, without exceptions");
        level = NONE;
    }
    add_catalog_region(out, key, true, level);
}

static void translate_catalog(struct consul_acl *a)
{
    struct regions out = { .acl = a };
    bool reads_nodes = lowest_level(a, ACL_NODE) != NONE;
    add_nodes(&out);
    for (const struct acl_rule *r = a->rules.items; r < a->rules.items + a->rules.n; r++)
        if (r->kind == ACL_SERVICE && (r->prefix || r->name.len))
            add_service_rule(&out, r, reads_nodes);
    for (size_t i = 0; i < a->n_services; i++) {
        struct span name = a->services[i];
        struct span rest = ARENA_JOIN(a->arena, catalog_escape_name(name, a->arena), SPAN("/"));
        enum level level = level_in_consul(a, ACL_SERVICE, name);
        if (level >= level_at(&out, ARENA_JOIN(a->arena, SPAN(CATALOG_SERVICES CATALOG_NS "/"),
                                               rest, SPAN("0"))))
            continue;
        omit(a, arena_format(a->arena, "other spellings of the service %.*s", SPAN_ARG(name)),
             "letter case does not count here, so they get the permission of this spelling");
        add_catalog_region(&out, rest, true, reads_nodes ? level : NONE);
    }
    grant_regions(&out);
}

/* Insertion sort: the permissions come in a few runs that are sorted already. */
static void sort_permissions(struct auth_permission *list, size_t n)
{
    for (size_t i = 1; i < n; i++) {
        struct auth_permission p = list[i];
        size_t at = i;
        for (; at > 0 && span_compare(list[at - 1].key, p.key) > 0; at--)
            list[at] = list[at - 1];
        list[at] = p;
    }
}

void consul_acl_translate_to_permissions(struct consul_acl *a)
{
    merge_rules(a);
    translate_names(a, ACL_EVENT, KEYS_EVENT);
    translate_keys(a, ACL_KEY, KEYS_KV);
    translate_names(a, ACL_QUERY, KEYS_QUERY);
    translate_catalog(a);
    translate_sessions(a);
    sort_permissions(a->permissions.items, a->permissions.n);
}

void consul_acl_close(struct consul_acl *a)
{
    VEC_CLOSE(&a->rules, a->arena->alloc);
    VEC_CLOSE(&a->omissions, a->arena->alloc);
    VEC_CLOSE(&a->permissions, a->arena->alloc);
}
