/* Applies the "deny" rules of a user's Vault policies to confman's other APIs.
 *
 * A user's policies are those that are named like the user's roles. An access is denied if Vault's
 * API would deny the request that does the same. A "deny" of a secret's data forbids every use of
 * that secret, and hides its name.
 *
 * Most users have no such rule, and most secrets are far from any. So the rules are first reduced
 * to the prefixes of the store keys that they can affect, and only keys below those are matched. */
#include "node/vault/explain.h"
#include "node/vault/vault_int.h"

struct key_prefix {
    struct span prefix;
    const char *policy, *pattern;
    const struct key_prefix *next;
};

/* ---- the keys that a user's rules can affect ---- */

static void add_prefix(struct vault_work *w, const char *prefix, struct key_prefix rule,
                       const struct key_prefix **list)
{
    struct key_prefix *p = ARENA_NEW(w->arena, struct key_prefix);
    *p = rule;
    p->prefix = span_text(prefix);
    p->next = *list;
    *list = p;
}

/* `below` is the literal start of the rule's pattern, after the path of the mount `m`. */
static void add_mount(struct vault_work *w, const struct vault_mount *m, const char *below,
                      struct key_prefix rule, const struct key_prefix **list)
{
    bool versioned = m->engine == VAULT_ENGINE_KV2;
    if (m->engine == VAULT_ENGINE_SYS && !strchr(below, '/'))
        add_prefix(w, SECRET_SEAL, rule, list);
    if (!versioned && m->engine != VAULT_ENGINE_KV1)
        return;
    const char *slash = strchr(below, '/'), *path = !versioned ? below : slash ? slash + 1 : "";
    if (versioned && !slash)
        add_prefix(w, VAULT_TEXT(w, SECRET_SETTINGS "%s", m->store), rule, list);
    add_prefix(w, VAULT_TEXT(w, SECRET_ROOT "%s/%s", m->store, path), rule, list);
}

static void add_rule(struct vault_work *w, struct key_prefix rule, const struct key_prefix **list)
{
    const char *start = arena_text(w->arena, span_of(rule.pattern, strcspn(rule.pattern, "*+{")));
    struct vault_mount m;
    const char *below = vault_mount_find(w, start, &m);
    bool may_nest = !m.record && mount_find_overlapping_path(vault_recorded_mounts(w), m.path);
    if (strlen(start) > strlen(m.path) && m.engine && !may_nest) {
        add_mount(w, &m, below, rule, list);
    } else if (strncmp(start, "auth/", 5) != 0 && strncmp(start, "identity/", 9) != 0) {
        /* The wildcard is in the mount's path, so the rule can apply to any mount. */
        add_prefix(w, SECRET_ROOT, rule, list);
        add_prefix(w, SECRET_SETTINGS, rule, list);
        add_prefix(w, SECRET_SEAL, rule, list);
    }
}

/* A policy that cannot be parsed counts as a "deny" of everything. */
static const struct key_prefix *list_prefixes(struct vault_work *w)
{
    const struct key_prefix *list = NULL;
    const struct bearer_token *t = &w->caller.token;
    json_t *names = vault_token_has_root_access(w, t) ? NULL : vault_get_token_policies(w, t);
    for (size_t i = 0; i < json_array_size(names) && w->err == ERR_OK; i++) {
        const char *name = VAULT_TEXT(w, "%s", vault_get_string_from_array(names, i));
        json_t *rules = vault_get_policy(w, name);
        rules = rules ? rules : vault_get_deleted_policy(w, name);
        for (size_t k = 0; k < json_array_size(rules); k++) {
            const char *pattern = policy_deny_pattern(rules, k);
            if (pattern)
                add_rule(
                    w,
                    (struct key_prefix){ .policy = name, .pattern = VAULT_TEXT(w, "%s", pattern) },
                    &list);
        }
        if (w->err != ERR_OK)
            add_rule(w, (struct key_prefix){ .policy = name, .pattern = "*" }, &list);
    }
    return list;
}

static const struct key_prefix *find_overlap(const struct key_prefix *p,
                                             const struct secret_access *a)
{
    bool endless = span_equal(a->range_end, SPAN("\0"));
    for (; p; p = p->next) {
        bool spans = span_compare(a->key, p->prefix) < 0 &&
                     (endless || span_compare(a->range_end, p->prefix) > 0);
        /* A rule for sys/ is about operations on the seal, and not about its keys. */
        if ((spans || span_starts(a->key, p->prefix)) &&
            !(a->raw && span_is(p->prefix, SECRET_SEAL)))
            break;
    }
    return p;
}

/* ---- the requests of Vault's API that do the same ---- */

static const struct vault_match *deny_at(struct vault_work *w, const char *path, bool folder)
{
    size_t len = strlen(path);
    path = arena_text(w->arena, span_of(path, len - (path[len - 1] == '/')));
    return vault_find_deny(w, &w->caller.token, path, folder);
}

/* Returns the segment after a version 2 mount's path, if the verb has another one than "data". */
static const char *segment_of(enum secret_verb verb)
{
    static const char *const segments[SECRET_INIT] = {
        [SECRET_VERSIONS] = "metadata", [SECRET_CONFIGURE] = "metadata",
        [SECRET_REMOVE] = "metadata",   [SECRET_DELETE] = "delete",
        [SECRET_UNDELETE] = "undelete", [SECRET_DESTROY] = "destroy",
    };
    return verb < SECRET_INIT ? segments[verb] : NULL;
}

static const struct vault_match *deny_in_mount(struct vault_work *w, const char *mount,
                                               const char *store, enum secret_verb verb,
                                               const char *path)
{
    struct vault_mount m;
    if (vault_mount_find(w, mount, &m)[0] || strcmp(m.store, store) != 0)
        return NULL;
    if (m.engine != VAULT_ENGINE_KV2)
        return m.engine == VAULT_ENGINE_KV1 && path
                   ? deny_at(w, VAULT_TEXT(w, "%s/%s", mount, path), verb == SECRET_LIST)
                   : NULL;
    if (!path)
        return deny_at(w, VAULT_TEXT(w, "%s/config", mount), false);
    if (verb == SECRET_LIST)
        return deny_at(w, VAULT_TEXT(w, "%s/metadata/%s", mount, path), true);
    const struct vault_match *found = deny_at(w, VAULT_TEXT(w, "%s/data/%s", mount, path), false);
    return found || !segment_of(verb)
               ? found
               : deny_at(w, VAULT_TEXT(w, "%s/%s/%s", mount, segment_of(verb), path), false);
}

/* A namespace is served under its own name, unless a mount's record gives it another path. `path`
 * is NULL for the namespace's settings. */
static const struct vault_match *deny_in_namespace(struct vault_work *w, struct span name_space,
                                                   enum secret_verb verb, const char *path)
{
    const char *store = arena_text(w->arena, name_space);
    const struct vault_match *found = NULL;
    const struct mount *m = NULL;
    bool recorded = false;
    while (!found && (m = mount_next_by_storage_name(vault_recorded_mounts(w), store, m))) {
        recorded = recorded || strcmp(m->path, store) == 0;
        found = deny_in_mount(w, m->path, store, verb, path);
    }
    return found || recorded ? found : deny_in_mount(w, store, store, verb, path);
}

static const struct vault_match *find_deny(struct vault_work *w, const struct secret_access *a)
{
    if (span_starts(a->key, SPAN(SECRET_SETTINGS)))
        return deny_in_namespace(w, span_from(a->key, strlen(SECRET_SETTINGS)), a->verb, NULL);
    if (span_starts(a->key, SPAN(SECRET_ROOT))) {
        struct span path = span_from(a->key, strlen(SECRET_ROOT)), name = span_cut(&path, '/');
        return name.len ? deny_in_namespace(w, name, a->verb, arena_text(w->arena, path)) : NULL;
    }
    const char *path = a->verb == SECRET_SEAL_UP       ? "sys/seal"
                       : a->verb == SECRET_ROTATE_ROOT ? "sys/rotate"
                       : a->verb == SECRET_INIT        ? "sys/init"
                                                       : NULL;
    return path ? deny_at(w, path, false) : NULL;
}

/* ---- decisions ---- */

static struct vault_work work_of(struct node *n, struct span user, struct arena *arena)
{
    return (struct vault_work){
        .node = n, .arena = arena, .pool = json_array(), .caller.token.user = user
    };
}

static const struct key_prefix *cached_prefixes(struct node *n, struct span user)
{
    struct deny_cache *c = &n->state.vault->denies;
    if (c->valid && c->revision == kv_revision(n->machine.kv) &&
        c->auth_revision == auth_revision(n->machine.auth) && span_equal(c->user, user))
        return c->prefixes;
    arena_reset(&c->arena);
    struct vault_work w = work_of(n, user, &c->arena);
    c->prefixes = list_prefixes(&w);
    c->user = arena_copy(&c->arena, user);
    c->revision = kv_revision(n->machine.kv);
    c->auth_revision = auth_revision(n->machine.auth);
    c->valid = true;
    vault_free_autoreleased_json(&w);
    return c->prefixes;
}

bool vault_denies_access(struct node *n, struct span user, const struct secret_access *access)
{
    struct arena scratch;
    if (!find_overlap(cached_prefixes(n, user), access))
        return false;
    if (access->raw)
        return true;
    arena_open(&scratch, &n->alloc);
    struct vault_work w = work_of(n, user, &scratch);
    bool denied = find_deny(&w, access) || w.err != ERR_OK;
    vault_free_autoreleased_json(&w);
    arena_close(&scratch);
    return denied;
}

/* Returns the rule that denies the access, or NULL. */
static const struct key_prefix *find_rule(struct vault_work *w, const struct secret_access *a)
{
    const struct key_prefix *first = find_overlap(list_prefixes(w), a);
    if (!first || a->raw || w->err != ERR_OK)
        return first;
    const struct vault_match *m = find_deny(w, a);
    for (const struct key_prefix *p = first; p && m; p = find_overlap(p->next, a))
        if (span_is(m->rule.pattern, p->pattern))
            return p;
    return m ? first : NULL;
}

bool vault_explain_deny(struct node *n, const struct auth *auth, struct span user,
                        const struct secret_access *access, struct arena *arena,
                        struct can_i_result *out)
{
    struct vault_work w = work_of(n, user, arena);
    w.auth = auth;
    const struct key_prefix *rule = find_rule(&w, access);
    if (rule) {
        struct span *name = ARENA_NEW(arena, struct span);
        const char *kind = vault_policy_size(&w, rule->policy) ? "" : "deleted ";
        *name = span_text(rule->policy);
        *out = (struct can_i_result){
            .decided_by = "policy",
            .names = name,
            .n_names = 1,
            .reason = w.detail ? w.detail
                               : arena_format(arena,
                                              "the rule for \"%s\" in the %sVault policy \"%s\" "
                                              "denies it",
                                              rule->pattern, kind, rule->policy),
            .remedy = "as root, write that policy again without the rule"
        };
    }
    vault_free_autoreleased_json(&w);
    return rule != NULL;
}
