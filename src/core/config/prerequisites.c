/* Checks that whoever writes a flag may read the prerequisites and shared rules that the write
 * adds, because evaluating the flag reveals their results.
 *
 * These dependencies are looked up by name in whichever environment evaluates the flag. The writer
 * must therefore be able to read their definitions in all ancestors and descendants of the written
 * environment. That includes overridden definitions, because an override can be deleted or expire
 * with its lease. */
#include "core/config/prerequisites.h"
#include "base/check.h"
#include "base/format.h"
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"
#include "core/flag/flag.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/project/share.h"

struct level {
    struct span name;
    /* The environment and its ancestors, before and after the write (indexed by enum
     * impact_side). */
    struct span chain[2][ENVIRONMENT_LEVELS_MAX];
    size_t n_chain[2];
    bool flags_readable, rules_readable;
    /* True if the write gives this environment a new ancestor or descendant, and the caller may not
     * read the flags of that other environment. */
    bool linked;
    struct fval rules;
    const struct shared_rules *index; /* NULL until the rules are parsed */
    /* For each shared rule, the value of prerequisite_checker.scopes when the rule was last
     * visited. It keeps one check from visiting a rule twice. */
    uint64_t *seen_in;
    struct level *next, *next_in_scope;
};

struct prerequisite_checker {
    const struct config_callbacks *callbacks;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *arena, scratch;
    struct level *levels; /* the environments seen so far */
    /* The environments in which prerequisites and shared rules are looked up. */
    struct level *scope;
    struct span project; /* of the flag that is being written, or empty */
    bool all_loaded;     /* true once `levels` holds every environment that has a record */
    uint64_t scopes;
    size_t work;
    /* True if this write changes the inheritance between environments, and gives a new ancestor or
     * descendant to an environment whose flags the caller may not read. */
    bool links_unreadable;
    /* If a write is denied because it uses something that the caller may not read, this says what
     * kind of thing, such as "shared rule". NULL if it was denied because the work budget ran
     * out. */
    const char *denied_kind;
    struct span denied_name, denied_in; /* No environment is named for an unshared segment. */
};

static bool exceeds_budget(struct prerequisite_checker *c, size_t work)
{
    c->work += work;
    return c->work > IMPACT_WORK_MAX;
}

static bool deny(struct prerequisite_checker *c, const char *kind, struct span name, struct span in)
{
    c->denied_kind = kind;
    c->denied_name = name;
    c->denied_in = in;
    return true;
}

static bool may_read(const struct prerequisite_checker *c, struct span key, struct span end)
{
    return config_authorize_read(c->callbacks, key, end) == ERR_OK;
}

/* Returns the named field of a JSON object, or an empty value of the given type if there is no such
 * field. */
static struct fval field_of(struct span json, struct span name, uint8_t type, struct arena *arena)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    const struct fval *v = NULL;
    if (json.len && fval_read(json, arena, &all, why) == ERR_OK && all.type == FVAL_OBJECT)
        v = fval_find(&all, name);
    return v && v->type == type ? *v : (struct fval){ .type = type };
}

struct fval flag_parse_prerequisites(struct span definition, struct arena *arena)
{
    return field_of(definition, SPAN("prerequisites"), FVAL_LIST, arena);
}

/* ---- environments ---- */

static struct level *level_of(struct prerequisite_checker *c, struct span name)
{
    for (struct level *l = c->levels; l; l = l->next, c->work++)
        if (span_equal(l->name, name))
            return l;
    struct level *l = ARENA_NEW(c->arena, struct level);
    struct span flags = flagset_key(c->arena, name, SPAN_NONE);
    *l = (struct level){ .name = arena_copy(c->arena, name), .next = c->levels };
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        l->n_chain[side] = environment_ancestry_after_txn_cached(
            links_of(c->callbacks), c->kv, side == IMPACT_AFTER ? c->txn : NULL, l->name, 0,
            c->arena, l->chain[side]);
    l->flags_readable = may_read(c, flags, kv_prefix_end(flags, c->arena));
    /* A caller who can list all flags can also read the shared rules, because the list of flags
     * includes them. */
    l->rules_readable =
        l->flags_readable || may_read(c, flagset_shared_key(c->arena, name), SPAN_NONE);
    return c->levels = l;
}

/* Loads the named environment and its ancestors. If it may have descendants, loads all
 * environments. */
static struct level *load_levels(struct prerequisite_checker *c, struct span name)
{
    struct kv_range all = environment_key_range(&c->scratch);
    struct kv_range_result found = { 0 };
    all.limit = IMPACT_ENVIRONMENTS_MAX;
    if (!c->all_loaded &&
        !environment_has_no_children_after_txn(
            c->callbacks->links, c->txn, environment_record_key(&c->scratch, name), &c->scratch)) {
        CHECK(kv_range(c->kv, &all, &c->scratch, &found) == ERR_OK);
        c->all_loaded = true;
    }
    for (size_t i = 0; i < found.n; i++)
        level_of(c, span_from(kv_key(found.items[i]), all.key.len));
    struct level *own = level_of(c, name);
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        for (size_t i = 1; i < own->n_chain[side]; i++)
            level_of(c, own->chain[side][i]);
    return own;
}

static bool has_in_chain(const struct level *l, enum impact_side side, const struct level *other)
{
    for (size_t i = 0; i < l->n_chain[side]; i++)
        if (span_equal(l->chain[side][i], other->name))
            return true;
    return false;
}

typedef bool relation(const struct level *l, const struct level *own);

static bool is_relative(const struct level *l, const struct level *own)
{
    return has_in_chain(l, IMPACT_AFTER, own) || has_in_chain(own, IMPACT_AFTER, l);
}

static bool is_self_or_descendant(const struct level *l, const struct level *own)
{
    return has_in_chain(l, IMPACT_AFTER, own);
}

static bool is_new_ancestor(const struct level *l, const struct level *own)
{
    return has_in_chain(own, IMPACT_AFTER, l) && !has_in_chain(own, IMPACT_BEFORE, l);
}

/* Sets c->scope to the environments in which prerequisite flags and shared rules are looked up.
 * Returns true if permission checks are needed, because the caller cannot read all flags in at
 * least one of those environments. */
static bool set_scope(struct prerequisite_checker *c, relation *includes, const struct level *own)
{
    bool restricted = false;
    c->scope = NULL;
    c->scopes++;
    for (struct level *l = c->levels; l; l = l->next) {
        if (!includes(l, own))
            continue;
        l->next_in_scope = c->scope;
        c->scope = l;
        restricted |= !l->flags_readable;
    }
    return restricted;
}

/* ---- shared rules ---- */

static long find_rule(struct prerequisite_checker *c, struct level *l, struct span name)
{
    if (!l->index) {
        const struct kv_version *v = kv_get(c->kv, flagset_shared_key(c->arena, l->name), 0);
        l->rules =
            field_of(v ? kv_value(v) : SPAN_NONE, SPAN("$evaluators"), FVAL_OBJECT, c->arena);
        l->index = shared_rules_open(&l->rules, c->arena);
        l->seen_in = ARENA_ARRAY(c->arena, uint64_t, l->rules.n + 1);
        c->work += v ? IMPACT_COMPILE_COST * kv_value(v).len : 0;
    }
    return shared_rules_find(l->index, name);
}

struct rule_name {
    struct span name;
    struct rule_name *next;
};

static void push_references(struct prerequisite_checker *c, const struct fval *v,
                            struct rule_name **stack)
{
    c->work++;
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        push_references(c, &v->items[i], stack);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval *x = &v->members[i].value;
        push_references(c, x, stack);
        if (!span_is(v->members[i].name, "$ref") || x->type != FVAL_TEXT)
            continue;
        struct rule_name *top = ARENA_NEW(&c->scratch, struct rule_name);
        *top = (struct rule_name){ fval_span(x), *stack };
        *stack = top;
    }
}

/* The project reads such a segment wherever it reads its own flags. Its owner may also define it in
 * environments that the project cannot see. */
static bool is_shared_with_project(struct prerequisite_checker *c, struct span segment)
{
    struct share s = { project_name_of(segment), c->project, SHARE_SEGMENT, segment, false };
    return c->project.len && share_is_live(c->kv, s, &c->scratch);
}

/* True if the name is that of another project's segment, which the caller may not read. It need not
 * exist, so that the refusal does not tell whether it does. */
static bool is_unshared(struct prerequisite_checker *c, struct span name)
{
    struct span owner = project_name_of(name);
    if (!c->project.len || span_equal(owner, c->project) || !project_exists(c->kv, owner) ||
        is_shared_with_project(c, name))
        return false;
    for (struct level *l = c->scope; l; l = l->next_in_scope)
        if (exceeds_budget(c, IMPACT_LOOKUP_COST) || find_rule(c, l, name) >= 0 ||
            may_read(c, segment_key(&c->scratch, l->name, name), SPAN_NONE))
            return false;
    return true;
}

/* True if the caller may not read the shared rule `first`, or a rule that it refers to. */
static bool rule_is_denied(struct prerequisite_checker *c, struct span first)
{
    struct rule_name start = { first, NULL }, *stack = &start;
    if (is_unshared(c, first))
        return deny(c, "segment", first, SPAN_NONE);
    while (stack) {
        struct span name = stack->name;
        stack = stack->next;
        for (struct level *l = c->scope; l; l = l->next_in_scope) {
            if (exceeds_budget(c, 16 + name.len))
                return true;
            struct span key = segment_key(&c->scratch, l->name, name);
            if (!l->flags_readable && kv_get(c->kv, key, 0) && !may_read(c, key, SPAN_NONE) &&
                !is_shared_with_project(c, name))
                return deny(c, "segment", name, l->name);
            long at = find_rule(c, l, name);
            if (at < 0 || l->seen_in[at] == c->scopes)
                continue;
            if (!l->rules_readable)
                return deny(c, "shared rule", name, l->name);
            l->seen_in[at] = c->scopes;
            push_references(c, &l->rules.members[at].value, &stack);
        }
    }
    return false;
}

/* True if `rule` adds a reference to a shared rule that the caller may not read. `old` is the
 * previous version of `rule`, or NULL. */
static bool adds_denied_rule(struct prerequisite_checker *c, const struct fval *rule,
                             const struct fval *old)
{
    struct rule_name *wanted = NULL, *kept = NULL;
    push_references(c, rule, &wanted);
    if (old)
        push_references(c, old, &kept);
    for (; wanted; wanted = wanted->next) {
        struct rule_name *same = kept;
        while (same && !span_equal(same->name, wanted->name)) {
            if (exceeds_budget(c, 8 + same->name.len))
                return true;
            same = same->next;
        }
        if (!same && rule_is_denied(c, wanted->name))
            return true;
    }
    return false;
}

/* True if the shared rules in `text` add a reference to a rule that the caller may not read. To
 * find the added references, each rule in `text` is compared with the stored rule of the same name
 * in the environment `own`. If `own` is NULL, every reference counts as added. */
static bool flagset_is_denied(struct prerequisite_checker *c, struct span text, struct level *own)
{
    struct fval rules = field_of(text, SPAN("$evaluators"), FVAL_OBJECT, &c->scratch);
    for (uint32_t i = 0; i < rules.n; i++) {
        long at = own ? find_rule(c, own, rules.members[i].name) : -1;
        if (adds_denied_rule(c, &rules.members[i].value,
                             at < 0 ? NULL : &own->rules.members[at].value))
            return true;
    }
    return false;
}

/* ---- flags ---- */

/* The flag being written lists the flag `name` as a prerequisite. Returns true if the caller may
 * not read that prerequisite. The caller always needs read permission in `own`, the environment
 * being written. It also needs it in every other environment of c->scope where the prerequisite
 * exists. */
static bool prerequisite_is_denied(struct prerequisite_checker *c, struct span name,
                                   const struct level *own)
{
    for (const struct level *l = c->scope; l; l = l->next_in_scope) {
        if (l->flags_readable)
            continue;
        if (exceeds_budget(c, 4 * (IMPACT_LOOKUP_COST + name.len)))
            return true;
        struct span key = flagset_key(&c->scratch, l->name, name);
        if ((l == own || kv_get(c->kv, key, 0)) && !may_read(c, key, SPAN_NONE))
            return deny(c, "prerequisite", name, l->name);
    }
    return false;
}

/* True if the new flag definition adds a dependency (a prerequisite or shared rule) that the caller
 * is not allowed to read.
 *
 * Unreadable dependencies that the old definition already had are allowed, so that the flag's owner
 * can still edit it and switch it off. However, changing the order of the unreadable prerequisites
 * counts as adding one. */
static bool flag_is_denied(struct prerequisite_checker *c, struct span text, struct span old_text,
                           const struct level *own)
{
    struct fval wanted = flag_parse_prerequisites(text, &c->scratch);
    struct fval old = flag_parse_prerequisites(old_text, &c->scratch);
    for (uint32_t i = 0, at = 0; i < wanted.n; i++) {
        const struct fval *one = &wanted.items[i];
        const struct fval *flag = one->type == FVAL_OBJECT ? fval_find(one, SPAN("flag")) : NULL;
        if (!flag || flag->type != FVAL_TEXT || !prerequisite_is_denied(c, fval_span(flag), own))
            continue;
        while (at < old.n && !fval_same(&old.items[at], one))
            at++;
        if (at == old.n)
            return true;
        c->denied_kind = NULL;
    }
    wanted = field_of(text, SPAN("targeting"), FVAL_OBJECT, &c->scratch);
    old = field_of(old_text, SPAN("targeting"), FVAL_OBJECT, &c->scratch);
    return adds_denied_rule(c, &wanted, &old);
}

/* Returns the flag definition that a running rollout will write to `key`, or an empty span. */
static struct span staged_definition(struct prerequisite_checker *c, struct span key)
{
    const struct rollout *r =
        c->callbacks->rollouts
            ? rollout_find_active_by_changed_key(
                  rollout_get_rollouts_still_in_effect(c->callbacks->rollouts), key)
            : NULL;
    struct kv_txn txn;
    struct typed_value found;
    bool written;
    return r && rollout_build_commit_txn(r, c->kv, &c->scratch, &txn) &&
                   config_lookup_after_txn(c->kv, &txn, NULL, key, 0, &written, &found)
               ? found.value
               : SPAN_NONE;
}

/* True if `text`, the new definition of the flag `name`, adds a dependency that the caller may not
 * read. A dependency is a prerequisite or a shared rule.
 *
 * To find the added dependencies, `text` is compared with the stored definition. During a rollout
 * it is also compared with the staged definition, and passing either comparison is enough. If the
 * caller cannot read the stored definition, every dependency counts as added. */
static bool flag_write_is_denied(struct prerequisite_checker *c, const struct level *own,
                                 struct span name, struct span text)
{
    const struct kv_version *old = NULL;
    for (size_t i = 0; i < own->n_chain[IMPACT_BEFORE] && !old; i++)
        old = kv_get(c->kv, flagset_key(&c->scratch, own->chain[IMPACT_BEFORE][i], name), 0);
    if (!old || !may_read(c, kv_key(old), SPAN_NONE))
        return flag_is_denied(c, text, SPAN_NONE, own);
    if (!flag_is_denied(c, text, kv_value(old), own))
        return false;
    struct span staged = staged_definition(c, kv_key(old));
    /* Now compare with the definition that is being rolled out. Incrementing `scopes` clears the
     * "visited" marks that the comparison above left on shared targeting rules, so that they are
     * checked again. */
    c->scopes++;
    return !staged.len || flag_is_denied(c, text, staged, own);
}

/* ---- checks for a write that changes an environment's parent ---- */

/* True if the flag or shared rules at `key` belong to the environment `l` and have a dependency
 * that the caller may not read. */
static bool source_is_denied(struct prerequisite_checker *c, const struct level *l, struct span key,
                             struct span text)
{
    enum reference_kind kind;
    struct span environment, name;
    if (exceeds_budget(c, IMPACT_LOOKUP_COST))
        return true;
    if (!link_parse_store_key(key, &kind, &environment, &name) || kind == LINK_CONFIG ||
        !span_equal(environment, l->name) || !flag_might_have_dependencies(text))
        return false;
    if (!l->flags_readable && !may_read(c, key, SPAN_NONE))
        /* Skip a definition that the caller may not read. The caller could not use it to learn
         * anything about its dependencies. */
        return false;
    if (exceeds_budget(c, IMPACT_COMPILE_COST * text.len))
        return true;
    return kind == LINK_RULE ? flagset_is_denied(c, text, NULL)
                             : flag_is_denied(c, text, SPAN_NONE, NULL);
}

/* True if a flag or shared rule of the environment `l` has a dependency that the caller may not
 * read. Checks the stored definitions, those staged by rollouts, and those that the transaction
 * writes. */
static bool level_is_denied(struct prerequisite_checker *c, const struct level *l)
{
    struct kv_range all = { .key = flagset_key(&c->scratch, l->name, SPAN_NONE) };
    struct kv_range_result found;
    all.range_end = kv_prefix_end(all.key, &c->scratch);
    CHECK(kv_range(c->kv, &all, &c->scratch, &found) == ERR_OK);
    for (size_t i = 0; i < found.n; i++) {
        struct span key = kv_key(found.items[i]);
        if (source_is_denied(c, l, key, kv_value(found.items[i])) ||
            source_is_denied(c, l, key, staged_definition(c, key)))
            return true;
    }
    for (size_t i = 0; i < c->txn->n_success; i++) {
        const struct kv_op *op = &c->txn->success[i];
        if (op->type == KV_OP_PUT && source_is_denied(c, l, op->put.key, op->put.value))
            return true;
    }
    const struct kv_version *rules = kv_get(c->kv, flagset_shared_key(&c->scratch, l->name), 0);
    return rules && source_is_denied(c, l, kv_key(rules), kv_value(rules));
}

static bool link_is_denied(struct prerequisite_checker *c, const struct level *own, relation *from,
                           relation *to)
{
    if (!set_scope(c, to, own))
        return false;
    for (struct level *l = c->levels; l; l = l->next) {
        if (!from(l, own))
            continue;
        c->links_unreadable = l->linked = true;
        if (level_is_denied(c, l))
            return true;
    }
    return false;
}

/* ---- writes ---- */

struct prerequisite_checker *prerequisite_acl_open(const struct config_callbacks *callbacks,
                                                   const struct kv *kv, const struct kv_txn *txn,
                                                   struct arena *arena)
{
    struct prerequisite_checker *c = ARENA_NEW(arena, struct prerequisite_checker);
    *c = (struct prerequisite_checker){
        .callbacks = callbacks, .kv = kv, .txn = txn, .arena = arena
    };
    return c;
}

static bool put_is_denied(struct prerequisite_checker *c, const struct kv_put *put,
                          struct config_error *f)
{
    enum reference_kind kind;
    c->project = SPAN_NONE;
    if (c->txn && span_starts(put->key, keys_prefix(KEYS_ENV))) {
        const struct level *own = load_levels(c, span_from(put->key, keys_prefix(KEYS_ENV).len));
        return link_is_denied(c, own, is_self_or_descendant, is_new_ancestor) ||
               link_is_denied(c, own, is_new_ancestor, is_self_or_descendant);
    }
    if (!link_parse_store_key(put->key, &kind, &f->environment, &f->key) || kind == LINK_CONFIG ||
        !flag_might_have_dependencies(put->value))
        return false;
    if (exceeds_budget(c, 0))
        return true;
    struct level *own = load_levels(c, f->environment);
    if (may_read(c, project_record_key(project_name_of(f->key), &c->scratch), SPAN_NONE))
        c->project = project_name_of(f->key);
    if (!set_scope(c, is_relative, own))
        return false;
    return kind == LINK_RULE ? flagset_is_denied(c, put->value, own)
                             : flag_write_is_denied(c, own, f->key, put->value);
}

bool flag_put_uses_unauthorized_prerequisite(struct prerequisite_checker *c,
                                             const struct kv_put *put, struct arena *arena,
                                             struct config_error *out)
{
    if (!c->callbacks->permits)
        return false;
    *out = (struct config_error){ .message = SPAN("too many prerequisites and shared rules to "
                                                  "check: change fewer flags at once") };
    c->denied_kind = NULL;
    arena_open(&c->scratch, arena->alloc);
    bool denied = put_is_denied(c, put, out);
    if (denied && c->denied_kind && !c->denied_in.len)
        out->message = arena_format_span(arena,
                                         "project %.*s gets no segment %.*s; an owner of project "
                                         "%.*s can share one with confman project share",
                                         SPAN_ARG(c->project), SPAN_ARG(c->denied_name),
                                         SPAN_ARG(project_name_of(c->denied_name)));
    else if (denied && c->denied_kind)
        out->message = arena_format_span(
            arena, "a flag would use the %s %.*s, which needs the verb read in environment %.*s",
            c->denied_kind, SPAN_ARG(c->denied_name), SPAN_ARG(c->denied_in));
    arena_close(&c->scratch);
    return denied;
}

bool prerequisite_acl_needs_fence(const struct prerequisite_checker *c)
{
    return c && c->links_unreadable;
}

size_t prerequisite_acl_compares(const struct prerequisite_checker *c, struct kv_compare *out,
                                 size_t used, struct arena *arena)
{
    struct span flags = keys_prefix(KEYS_FLAG);
    size_t n = 1;
    if (!c || !c->levels || may_read(c, flags, keys_prefix_end(KEYS_FLAG)))
        return 0;
    if (!c->links_unreadable) {
        out[0] = config_compare_no_puts(c->kv, keys_prefix(KEYS_FENCE), SPAN_NONE);
        return 1;
    }
    out[0] = config_compare_no_puts(c->kv, flags, keys_prefix_end(KEYS_FLAGSET));
    for (const struct level *l = c->levels; l; l = l->next) {
        if (!l->linked)
            continue;
        if (n == PARENT_COMPARES_MAX || used + n + FENCE_COMPARES_MIN >= KV_OPS_MAX)
            /* There is no room for one compare per environment. Use only out[0], a range compare
             * over all flags and shared rules. */
            return 1;
        struct span prefix = flagset_key(arena, l->name, SPAN_NONE);
        out[n++] = config_compare_no_puts(c->kv, prefix, kv_prefix_end(prefix, arena));
    }
    /* Narrow the compare out[0]. So far it covers all flags and the shared rules, whose keys sort
     * after the flags. The loop above has added separate compares for the flags, so out[0] can
     * start after the last flag. Its start key must still begin with the flag prefix, or the caller
     * would need read permission for this compare (see is_fence_compare). */
    out[0].key = ARENA_JOIN(arena, flags, SPAN("\xff"));
    return n;
}

/* True if a put through the plain key-value API makes a flag depend on another flag or a shared
 * rule that the caller may not read. A put that changes an environment's parent is not checked,
 * because only administrators can make it through that API. */
static bool raw_put_is_denied(struct prerequisite_checker *c, const struct kv_put *put)
{
    struct config_error unused;
    return keys_is_reserved(put->key) &&
           flag_put_uses_unauthorized_prerequisite(c, put, c->arena, &unused);
}

static bool raw_txn_is_denied(struct prerequisite_checker *c, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if ((op->type == KV_OP_PUT && raw_put_is_denied(c, &op->put)) ||
            (op->type == KV_OP_TXN && raw_txn_is_denied(c, op->txn)))
            return true;
    }
    return false;
}

static bool raw_write_is_denied(struct prerequisite_checker *c, const struct request *r)
{
    return (r->type == REQUEST_PUT && raw_put_is_denied(c, &r->put)) ||
           (r->type == REQUEST_TXN && raw_txn_is_denied(c, &r->txn));
}

void flag_txn_pin_inheritance(const struct config_callbacks *callbacks, const struct kv *kv,
                              const struct request *r, struct request_fence *fence,
                              struct arena *arena)
{
    struct prerequisite_checker c = { .callbacks = callbacks, .kv = kv, .arena = arena };
    struct kv_compare *compare = ARENA_NEW(arena, struct kv_compare);
    /* Add a compare that fails if an environment's parent changes before the write commits. If the
     * guard check has already added compares, they detect such a change too. */
    if (!fence->condition.n_compares && !raw_write_is_denied(&c, r) &&
        prerequisite_acl_compares(&c, compare, KV_OPS_MAX - 1, arena))
        fence->condition = (struct kv_txn){ .compares = compare, .n_compares = 1 };
}

enum err flag_authorize_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                                  const struct request *r, struct alloc *alloc)
{
    struct arena arena;
    struct prerequisite_checker c = { .callbacks = callbacks, .kv = kv, .arena = &arena };
    arena_open(&arena, alloc);
    bool denied = raw_write_is_denied(&c, r);
    arena_close(&arena);
    return denied ? ERR_PERMISSION_DENIED : ERR_OK;
}
