/* Validates a transaction before it is written: configs against schemas, guards and references, and
 * new schemas and guards for being well-formed. It inspects the operations, so it works for any
 * route that produced them. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/check_int.h"
#include "core/config/guard/git.h"
#include "core/config/guard/links.h"
#include "core/config/prerequisites.h"
#include "core/config/change/rollout.h"
#include "core/config/project.h"
#include "core/config/restore/emergency.h"
#include "core/config/variants.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/rollout/rollout.h"
#include "wire/protobuf/protobuf.h"

/* ---- validating values against schemas ---- */

struct config {
    struct span full, environment, key; /* `full` is the complete key in the store */
    struct span value;
    uint8_t type;
    struct jdoc *tree; /* NULL until the value is parsed */
};

static bool read_tree(struct validator *c, struct config *config)
{
    struct jdoc_fault error = { .why = "it is too large" };
    if (config->tree)
        return true;
    if (config_value_parse(config->value, config->type, c->scratch, &config->tree, &error) ==
        ERR_OK)
        return true;
    struct config_error f = { .environment = config->environment,
                              .key = config->key,
                              .message = span_text(error.why) };
    add_error(c, ERR_SCHEMA_VIOLATED, &f);
    return false;
}

/* Validates a config against one schema. Returns false if validation should stop: the value cannot
 * be parsed, the error list is full or the step budget is used up. */
static bool check_schema_match(struct validator *c, struct config *config, struct span name,
                               const struct schema *schema)
{
    struct config_error f = { .environment = config->environment,
                              .key = config->key,
                              .by = "schema",
                              .name = name,
                              .message = SPAN("the value stored under this name is not a schema") };
    if (!schema) {
        add_error(c, ERR_SCHEMA_INVALID, &f);
        return true;
    }
    if (!read_tree(c, config))
        return false;
    struct schema_report *report = ARENA_NEW(c->scratch, struct schema_report);
    report->arena = c->arena;
    report->steps = c->steps;
    enum err e = schema_validate(schema, config->tree, report);
    c->steps = report->steps;
    for (size_t i = 0; i < report->n; i++) {
        f.pointer = report->items[i].pointer;
        f.schema_pointer = report->items[i].schema_pointer;
        f.message = report->items[i].message;
        add_error(c, e, &f);
    }
    c->errors->more = c->errors->more || report->more;
    if (e == ERR_SCHEMA_STEPS) {
        c->err = e;
        f.pointer = f.schema_pointer = SPAN_NONE;
        f.message = span_text(err_native_text(e));
        add_error(c, e, &f);
    }
    return e != ERR_SCHEMA_STEPS && !c->errors->more;
}

/* Checks that the config is not part of a reference cycle. Every environment that inherits the
 * config is checked too, because its overrides can close a cycle that the parent does not have. */
static bool check_cycles(struct validator *c, const struct config *config)
{
    struct span by;
    if (!c->cycles)
        c->cycles = reference_cycle_finder_open(links_of(c->callbacks), c->kv, c->resolving.txn,
                                                &c->kept, c->resolving.seen);
    enum err e = reference_find_cycle(c->cycles, config->environment, config->key, &by);
    if (e == ERR_OK)
        return true;
    struct config_error f = {
        .environment = config->environment,
        .key = config->key,
        .message = ARENA_JOIN(
            c->arena,
            span_text(e == ERR_CYCLE ? "it would lead back to itself, as environment "
                                     : "its references are too many to follow, as environment "),
            by, SPAN(" sees it"))
    };
    add_error(c, e, &f);
    return false;
}

/* Resolves references, because schemas validate what readers get. Secrets are not decrypted. */
static bool check_references(struct validator *c, struct config *config)
{
    struct resolve_context *r = &c->resolving;
    r->arena = c->scratch;
    r->pointer = SPAN_NONE;
    if (!resolve_has_references(config->value))
        return true;
    struct change written = { .key = config->full, .value = config->value, .type = config->type };
    const char *unreadable = project_reference_error(c->callbacks, c->kv, &written, c->scratch);
    enum err e =
        resolve(r, config->full, config->environment, config->value, config->type, &config->value);
    if (e == ERR_REFERENCE_UNKNOWN && c->consent->in_parts)
        return false;
    if (e == ERR_OK) {
        config_check_secret_refs(c, config->full, false);
        if (!unreadable)
            return check_cycles(c, config);
        e = ERR_REFERENCE_INVALID;
        r->detail = unreadable;
    }
    struct config_error f = { .environment = config->environment,
                              .key = config->key,
                              .pointer = arena_copy(c->arena, r->pointer),
                              .message = arena_copy(c->arena, span_text(r->detail)) };
    add_error(c, e, &f);
    return false;
}

static void on_dangling_reference(void *context, enum reference_kind kind, struct span key,
                                  struct span environment, struct span name)
{
    struct validator *c = context;
    struct config_error f = { .environment = c->dangling.environment,
                              .key = arena_copy(c->arena, c->dangling.name) };
    dangling_build_error(c->callbacks, kind, key, environment, name, c->arena, &f);
    add_error(c, ERR_REFERRED, &f);
}

/* Refuses to delete a config, flag or shared rule that is still referenced, unless forced. */
static void check_still_referenced(struct validator *c, struct span key, struct span after)
{
    const struct kv_version *now = kv_get(c->kv, key, 0);
    enum reference_kind kind;
    struct span environment, name;
    if (c->consent->forced || !now || !link_parse_store_key(key, &kind, &environment, &name))
        return;
    c->dangling.scratch = c->scratch;
    struct config_error f = { .message =
                                  SPAN("too many shared rules are removed to check which flags use "
                                       "them: remove fewer at once, or use force=true") };
    if (kind != LINK_RULE)
        dangling_find_references(&c->dangling, kind, environment, name);
    else if (!dangling_check_removed_rules(&c->dangling, environment, kv_value(now), after))
        add_error(c, ERR_REFERENCE_LIMIT, &f);
    if (c->err == ERR_OK && dangling_search_is_incomplete(&c->dangling)) {
        f.message = SPAN("the deleted keys have too many references to check: delete the "
                         "referring keys first, or use force=true");
        add_error(c, ERR_REFERENCE_LIMIT, &f);
    }
}

static void add_limit_error(struct validator *c)
{
    add_error(c, ERR_REFERENCE_LIMIT,
              &(struct config_error){ .message = SPAN(IMPACT_OVER_MESSAGE) });
}

/* Returns the compiled schema. Each cache miss is charged to the request's work budget. */
static const struct schema *get_schema(struct validator *c, const struct kv_version *stored)
{
    struct schemas_stats before, after;
    schemas_stats(c->callbacks->schemas, &before);
    const struct schema *schema = schema_cache_get(c->callbacks->schemas, stored);
    schemas_stats(c->callbacks->schemas, &after);
    /* Charge for the compiled size too: patterns and meta-schema references make even a short
     * schema expensive. */
    size_t by_text = IMPACT_COMPILE_COST * kv_value(stored).len;
    size_t by_memory = schema ? 4 * schema_bytes(schema) : SCHEMA_MEMORY_MAX;
    if (after.compiled != before.compiled)
        impact_analysis_consume_cpu_budget(&c->impact, by_text > by_memory ? by_text : by_memory);
    return schema;
}

static bool check_config(struct validator *c, struct config *config)
{
    struct key_prefix_iterator walk = { .key = config->key };
    enum err e = config_validate_service_mesh_config(
        &c->resolving, c->consent->forced, config->full, config->value, c->errors, c->arena);
    c->err = c->err == ERR_OK ? e : c->err;
    if (!check_references(c, config))
        return true; /* keep validating, so that errors in other configs are reported too */
    while (c->schemas && config_key_prefix_iterator_next(&walk)) {
        const struct kv_version *v;
        const struct schema *written;
        if (config_find_schema_after_txn(c, walk.name, &v, &written) &&
            !check_schema_match(c, config, walk.name, v ? get_schema(c, v) : written))
            return false;
        if (c->impact.over) {
            add_limit_error(c);
            return false;
        }
    }
    return true;
}

/* ---- enforcing guards and schemas on the values that a write affects ---- */

/* Creates an error that names the affected value. If the caller cannot read that value, the error
 * names the written key that affects it instead. */
static struct config_error error_about(struct validator *c, const struct impact_value *v)
{
    struct config_error f = { .environment = v->environment->name, .key = v->name };
    enum reference_kind kind = v->kind;
    struct span environment;
    if (!v->direct && !impact_caller_may_read_value(&c->impact, v, c->scratch) &&
        !link_parse_store_key(v->cause, &kind, &environment, &f.key))
        f.key = SPAN_NONE;
    if (kind == LINK_FLAG)
        segment_strip_suffix(&f.key);
    f.environment = arena_copy(c->arena, f.environment);
    f.key = arena_copy(c->arena, f.key);
    return f;
}

static void add_guard_error(struct validator *c, const struct guard_iterator *w, enum err e,
                            const char *why)
{
    const struct impact_value *v = w->value;
    if (c->errors->more && c->err != ERR_OK)
        return;
    struct config_error f = error_about(c, v);
    f.by = guard_is_visible_to_caller(&c->impact, w) ? "guard" : NULL;
    f.name = arena_copy(c->arena, w->name);
    if (w->merged)
        why = arena_format(
            c->scratch, "%s; documents or Spring's clients merge this config with those under %s",
            why,
            f.by ? arena_format(c->scratch, "guard \"%.*s\"", SPAN_ARG(w->name)) : "the guard");
    if (v->spring)
        why = arena_format(c->scratch, "%s; Spring Cloud Config clients %s", why,
                           v->environment->levels[IMPACT_BEFORE] > 1
                               ? "also get the inherited JSON fields that an override lacks"
                               : "also get the configs of default");
    f.message =
        v->direct ? arena_copy(c->arena, span_text(why))
                  : arena_format_span(c->arena, "it changes what environment %.*s reads, where %s",
                                      SPAN_ARG(f.environment), why);
    add_error(c, e, &f);
}

/* Returns the error message for a write that needs a rollout, with advice that fits the write. */
static const char *rollout_advice(const struct validator *c, const struct impact_value *v)
{
    struct typed_value any;
    bool written;
    bool puts_flag =
        span_starts(v->cause, keys_prefix(KEYS_FLAG)) && !segment_is_key(v->cause) &&
        config_lookup_after_txn(c->kv, c->impact.txn, NULL, v->cause, 0, &written, &any);
    if (c->consent->now)
        return "a guard requires a rollout; now=true needs the verb approve";
    if (puts_flag && !kv_get(c->kv, v->cause, 0))
        return v->source[IMPACT_BEFORE].len
                   ? "a guard requires a rollout, which cannot create a flag: first write an "
                     "unchanged copy if it is inherited, or else a disabled flag, then roll out"
                   : "a guard requires a rollout, which cannot create a flag: create it with "
                     "\"state\": \"DISABLED\", then roll out one with \"state\": \"ENABLED\"";
    if (puts_flag || span_starts(v->cause, keys_prefix(KEYS_CONFIG)))
        return "a guard requires a rollout: use confman rollout start";
    return "a guard requires a rollout, and this kind of change cannot be rolled out: "
           "use now=true, which needs the verb approve";
}

static void require_rollout(struct validator *c, const struct guard_iterator *w)
{
    const struct impact_value *v = w->value;
    if (c->consent->rollout || c->consent->as_draft ||
        ((c->consent->now || c->consent->emergency) &&
         draft_caller_may_approve_changes_to_key(
             c->callbacks, impact_get_store_key_of_affected_value(v, c->scratch))))
        return;
    /* The guard requires a rollout, but a rollout can only change a flag that exists. So allow two
     * harmless ways to create a flag directly: switched off, or as an exact copy of the inherited
     * flag. */
    if (segment_is_key(v->source[IMPACT_AFTER]) && !v->source[IMPACT_BEFORE].len)
        return; /* A new segment changes only the flags that use it, which are checked too. */
    if (v->kind == LINK_FLAG &&
        (!v->change || (!v->source[IMPACT_BEFORE].len &&
                        value_memo_test(&c->impact.memo, flagset_flag_is_off_and_serves_false,
                                        v->stored[IMPACT_AFTER].value, &c->kept))))
        return;
    add_guard_error(c, w, ERR_GUARD_ROLLOUT, rollout_advice(c, v));
}

/* A project's review has three forms: after an emergency, in a pull request, or in a draft. */
static void require_review(struct validator *c, const struct guard_iterator *w)
{
    const struct config_write_options *meant = c->consent;
    const char *why;
    if (meant->emergency && guard_owns_cause(&w->guard, w->value)) {
        if (meant->restores && (why = emergency_refusal(w, meant->restores)))
            add_guard_error(c, w, ERR_EMERGENCY, why);
    } else if ((why = guard_git_refusal(w, meant->user))) {
        add_guard_error(c, w, ERR_GIT_ONLY, why);
    } else if (w->guard.approvals > meant->approvals && !meant->as_draft) {
        add_guard_error(c, w, ERR_GUARD_APPROVALS,
                        span_starts(w->value->cause, keys_prefix(KEYS_ENV))
                            ? "a guard requires approvals: propose it as a draft, with a change of "
                              "the kind \"environment\""
                            : err_native_text(ERR_GUARD_APPROVALS));
    }
}

static void enforce_guard(struct validator *c, const struct guard_iterator *w)
{
    const struct impact_value *v = w->value;
    const struct guard *g = &w->guard;
    struct span stored = v->stored[IMPACT_AFTER].value;
    bool is_new = (v->direct && span_equal(v->source[IMPACT_AFTER], v->cause)) ||
                  !span_equal(stored, v->stored[IMPACT_BEFORE].value);
    if (w->invalid)
        add_guard_error(c, w, ERR_GUARD_INVALID, "the value stored under this name is not a guard");
    if (is_new && g->value_bytes_max >= 0 && (int64_t)stored.len > g->value_bytes_max)
        add_guard_error(c, w, ERR_GUARD_SIZE, err_native_text(ERR_GUARD_SIZE));
    if (!c->consent->raw)
        require_review(c, w);
    if (g->rollout && !c->consent->raw)
        require_rollout(c, w);
    if (v->lost && g->deleted_percent_max >= 0 && !c->consent->confirmed)
        guard_count_deletion(&c->deleted, w, !guard_is_visible_to_caller(&c->impact, w), c->arena);
}

static bool is_invalid(struct validator *c, const struct schema *schema, struct typed_value value)
{
    struct schema_report *report = ARENA_NEW(c->scratch, struct schema_report);
    struct jdoc *tree = impact_analysis_parse_config_value(&c->impact, value, c->scratch);
    impact_analysis_consume_cpu_budget(&c->impact, sizeof(*report));
    if (!tree)
        return true;
    report->arena = c->scratch;
    report->steps = c->steps;
    enum err e = schema_validate(schema, tree, report);
    c->steps = report->steps;
    c->impact.over = c->impact.over || e == ERR_SCHEMA_STEPS;
    return e != ERR_OK;
}

/* True if a stored config, resolved in the environment, violates the schema. */
static bool violates(struct validator *c, const struct schema *schema, enum impact_side side,
                     struct span source, struct span environment, struct typed_value value)
{
    return impact_resolve_config_without_acl_check(&c->impact, side, source, environment, &value,
                                                   c->scratch) &&
           is_invalid(c, schema, value);
}

/* True if the config `v` already violated the schema before the transaction.
 *
 * `v` may be new in its environment, for example if the environment inherits it from a new parent.
 * The old value of the config that it inherits is then tested instead. That value's references are
 * resolved in two ways: as seen from the environment that defines it, and as seen from the new
 * parent. Returns true if either result violates the schema. */
static bool was_invalid(struct validator *c, const struct impact_value *v,
                        const struct schema *schema)
{
    const struct impact_environment *e = v->environment;
    struct span source = v->source[IMPACT_BEFORE], parent = e->parent[IMPACT_AFTER], owner, name;
    if (source.len)
        return violates(c, schema, IMPACT_BEFORE, source, e->name, v->stored[IMPACT_BEFORE]);
    source = v->source[IMPACT_AFTER];
    const struct kv_version *old = kv_get(c->kv, source, 0);
    struct typed_value value = { old ? kv_value(old) : SPAN_NONE, old ? old->type : 0 };
    config_split_key(source, &owner, &name);
    return old && (violates(c, schema, IMPACT_BEFORE, source, owner, value) ||
                   (parent.len && violates(c, schema, IMPACT_BEFORE, source, parent, value)));
}

static void refuse_schema_author(struct validator *c, const struct impact_value *v)
{
    struct span text = arena_format_span(
        c->arena,
        "your own schema would validate a value that you cannot read: you need the verb "
        "read on all parts of that value in environment %.*s",
        SPAN_ARG(v->environment->name));
    add_error(c, ERR_PERMISSION_DENIED, &(struct config_error){ .message = text });
}

/* Validates a value that the write affects against a schema. The error says where the value is
 * invalid, but not why: the validator's message could quote configs that the caller may not
 * read. */
static void enforce_schema(struct validator *c, const struct impact_value *v, struct span name,
                           const struct schema *schema)
{
    if (!schema ||
        !violates(c, schema, IMPACT_AFTER, v->source[IMPACT_AFTER], v->environment->name,
                  v->stored[IMPACT_AFTER]) ||
        c->impact.over)
        return;
    /* Allow the write if the value was already invalid before it. */
    if (was_invalid(c, v, schema))
        return;
    struct config_error f = error_about(c, v);
    f.by = span_equal(f.key, v->name) ? "schema" : NULL;
    f.name = arena_copy(c->arena, name);
    f.message =
        arena_format_span(c->arena, "%s in environment %.*s would violate its schema",
                          f.by ? "the resolved value" : "a config that depends on this change",
                          SPAN_ARG(f.environment));
    add_error(c, ERR_SCHEMA_VIOLATED, &f);
}

static void enforce_schemas(struct validator *c, const struct impact_value *v)
{
    struct span source = v->source[IMPACT_AFTER];
    struct key_prefix_iterator walk = { .key = v->name };
    if (v->kind != LINK_CONFIG || !source.len || c->errors->more ||
        (!v->change && span_equal(source, v->source[IMPACT_BEFORE])))
        return;
    if (span_equal(source, v->cause) &&
        (v->direct ||
         !value_memo_has_references(&c->impact.memo, v->stored[IMPACT_AFTER].value, &c->kept)))
        return; /* check_config has already validated this value as part of the write */
    while (!c->impact.over && config_key_prefix_iterator_next(&walk)) {
        const struct kv_version *rule;
        const struct schema *written;
        impact_analysis_consume_cpu_budget(&c->impact, IMPACT_LOOKUP_COST);
        if (!config_find_schema_after_txn(c, walk.name, &rule, &written) ||
            schema_is_foreign_to(c->kv, walk.name, v->cause))
            continue;
        if (schema_could_leak_values_to_caller(&c->impact, rule) &&
            schema_validation_would_leak_value(&c->impact, v, c->scratch))
            refuse_schema_author(c, v);
        else if (v->change)
            enforce_schema(c, v, walk.name, rule ? get_schema(c, rule) : written);
    }
}

static void check_new_leases(struct validator *c, size_t from, size_t to)
{
    struct impact all = { .world = c->callbacks,
                          .kv = c->kv,
                          .txn = c->impact.txn,
                          .arena = &c->kept,
                          .ignore_values = true };
    impact_find_values_affected_by_txn(&all, from, to);
    for (const struct impact_value *v = all.values; v && !all.over; v = v->next) {
        struct guard_iterator w = { .impact = &all, .value = v, .arena = c->scratch };
        bool refuses = false;
        while (!refuses && guard_walk_next(&w))
            refuses = w.guard.refuse_raw;
        if (refuses && impact_adds_leased_dependency(&all, v, c->scratch))
            add_guard_error(
                c, &w, ERR_GUARD_RAW,
                "the guarded value would depend on a key that has a lease: write that key "
                "without a lease first");
        arena_reset(c->scratch);
    }
    c->impact.over = all.over;
}

/* Returns the running rollouts, except those that the transaction ends by writing their keys. */
static const struct rollout_set *other_rollouts(struct validator *c)
{
    const struct rollout_set *all = rollout_get_rollouts_still_in_effect(c->callbacks->rollouts);
    struct rollout_set *others = ARENA_NEW(&c->kept, struct rollout_set);
    for (size_t i = 0; i < all->n; i++) {
        const struct rollout_plan *p = &all->items[i]->plan;
        bool ends = false;
        for (const struct rollout_change *x = p->changes; x < p->changes + p->n_changes; x++) {
            struct typed_value value;
            bool written;
            bool puts =
                config_lookup_after_txn(c->kv, c->impact.txn, NULL, x->key, 0, &written, &value);
            ends = ends || (written && (puts || kv_get(c->kv, x->key, 0)));
        }
        if (!ends)
            others->items[others->n++] = all->items[i];
    }
    return others;
}

static bool find_review_guard(struct guard_iterator *w)
{
    while (guard_walk_next(w))
        if (w->guard.approvals || w->guard.rollout || w->guard.git.governs)
            return true;
    return false;
}

/* Called for each value `v` that the write would change for the clients of the running rollout `r`.
 * Refuses the write if `v` is covered by a guard that requires approvals or a rollout. The error
 * names no key, because the caller may lack permission to view `r`. */
static void on_staged_reader(void *context, const struct rollout *r, struct impact *staged,
                             const struct impact_value *v)
{
    struct validator *c = context;
    struct guard_iterator w = { .impact = staged, .value = v, .arena = staged->arena };
    if (c->err != ERR_OK || !find_review_guard(&w))
        return;
    struct config_error f = { .message = arena_format_span(
                                  c->arena,
                                  "it would change a guarded value that rollout %lld is "
                                  "delivering: wait for that rollout, or abort it",
                                  (long long)r->id) };
    add_error(c, ERR_ROLLOUT_OVERLAPS, &f);
}

/* Reports that the write would cause the problem `what` for the clients of the running rollout `r`.
 * The error names no key, because the caller may lack permission to view the rollout. */
static void add_staged_error(struct validator *c, enum err e, const struct rollout *r,
                             const char *what)
{
    struct span text = arena_format_span(
        c->arena, "for the clients of rollout %lld, %s: wait for that rollout, or abort it",
        (long long)r->id, what);
    add_error(c, e, &(struct config_error){ .message = text });
}

/* Reports an error if the write would break a config for the clients of a running rollout, by
 * causing an unresolvable reference or a schema violation. A config that had the same problem
 * before the write is not reported. */
static void on_staged_config(void *context, const struct staged_config *x)
{
    struct validator *c = context;
    struct key_prefix_iterator walk = { .key = x->value->name };
    enum err before = x->err[IMPACT_BEFORE], after = x->err[IMPACT_AFTER];
    if (c->err != ERR_OK || after == ERR_NOT_FOUND)
        return;
    if (after != ERR_OK) {
        bool forced = after == ERR_REFERENCE_UNKNOWN && c->consent->forced;
        if (after != before && !forced)
            add_staged_error(c, ERR_ROLLOUT_OVERLAPS, x->rollout, "a reference would not resolve");
        return;
    }
    while (c->schemas && c->err == ERR_OK && config_key_prefix_iterator_next(&walk)) {
        const struct kv_version *rule =
            config_find_schema_or_guard(c->kv, KEYS_SCHEMA, walk.name, c->scratch);
        const struct schema *schema = rule ? get_schema(c, rule) : NULL;
        if (!schema)
            continue;
        if (x->hidden && schema_could_leak_values_to_caller(&c->impact, rule))
            refuse_schema_author(c, x->value);
        else if (is_invalid(c, schema, x->read[IMPACT_AFTER]) &&
                 (before != ERR_OK || !is_invalid(c, schema, x->read[IMPACT_BEFORE])))
            add_staged_error(c, ERR_SCHEMA_VIOLATED, x->rollout,
                             "a resolved value would violate its schema");
    }
    arena_reset(c->scratch);
}

/* Refuses a write that, combined with a running rollout, would bypass a guard. Guards check a
 * rollout only when it starts. A later write can give the rollout's clients an unchecked value if:
 * - it makes a guarded value depend on a key that is being rolled out, or
 * - it changes a value that the rollout's staged values depend on. */
static void check_new_rollouts(struct validator *c, size_t from, size_t to)
{
    struct impact all = { .world = c->callbacks,
                          .kv = c->kv,
                          .txn = c->impact.txn,
                          .arena = &c->kept,
                          .ignore_values = true,
                          .rollouts = other_rollouts(c) };
    if (!all.rollouts->n)
        return;
    impact_find_values_affected_by_txn(&all, from, to);
    for (const struct impact_value *v = all.values; v && !all.over; v = v->next) {
        struct guard_iterator w = { .impact = &all, .value = v, .arena = c->scratch };
        bool guarded = find_review_guard(&w);
        const struct rollout *r =
            guarded ? impact_find_dependency_rollout(&all, v, c->scratch) : NULL;
        const struct rollout *hidden = NULL;
        if (guarded && c->err == ERR_OK && !(c->consent->rollout && c->consent->accepted))
            hidden = impact_find_conflicting_rollout(&c->impact, &all, v, c->scratch);
        if (hidden)
            add_staged_error(c, ERR_ROLLOUT_OVERLAPS, hidden, "a guarded change would be hidden");
        if (r)
            add_guard_error(c, &w, ERR_ROLLOUT_OVERLAPS,
                            arena_format(c->scratch,
                                         "a guarded value would depend on a key that rollout %lld "
                                         "is changing: wait for it, or abort it",
                                         (long long)r->id));
        arena_reset(c->scratch);
    }
    if (c->guards)
        impact_visit_staged_changes(&all, on_staged_reader, c);
    const struct rollout *user = impact_find_rollout_broken_by_write(&all, c->scratch);
    if (user && !c->consent->forced)
        add_staged_error(c, ERR_ROLLOUT_OVERLAPS, user, "a flag's shared rule would fail");
    impact_visit_rollout_overlap(&c->impact, &all, on_staged_config, c);
}

static bool must_check_rollouts(const struct validator *c)
{
    return !c->impact.over && c->err == ERR_OK && c->callbacks->rollouts && !c->ignores_rollouts &&
           !c->consent->as_draft;
}

static void check_new_ancestors(struct validator *c)
{
    struct config_error f;
    if (c->guards && c->err == ERR_OK && !c->consent->as_draft &&
        guard_forbids_new_ancestors(&c->impact, c->scratch, c->arena, &f))
        add_error(c, ERR_PERMISSION_DENIED, &f);
}

/* Enforces guards and schemas on every value that is affected by the transaction's operations with
 * an index in [from, to). */
static void check_impact(struct validator *c, size_t from, size_t to)
{
    struct impact *m = &c->impact;
    if (c->guards || c->schemas) {
        m->seen = c->resolving.seen;
        impact_find_values_affected_by_txn(m, from, to);
    }
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        struct guard_iterator w = { .impact = m, .value = v, .arena = c->scratch };
        while (c->guards && guard_walk_next(&w))
            enforce_guard(c, &w);
        if (c->schemas && !v->spring)
            enforce_schemas(c, v);
        arena_reset(c->scratch);
    }
    check_new_ancestors(c);
    if (c->consent->approvals && m->structural && m->seen)
        impact_collect_guard_inputs(m);
    if (c->guards && !m->over && links_guard_may_refuse_raw(c->callbacks->links))
        check_new_leases(c, from, to);
    if (must_check_rollouts(c))
        check_new_rollouts(c, from, to);
    if (m->over)
        add_limit_error(c);
}

static void check_deleted(struct validator *c)
{
    struct config_error f;
    for (size_t i = 0; i < c->deleted.n && !c->impact.over; i++)
        if (guard_deletion_limit_exceeded(&c->deleted, i, &c->impact, c->arena, &f))
            add_error(c, ERR_GUARD_DELETES, &f);
        else if (c->impact.over)
            add_limit_error(c);
}

static void report_reach(struct validator *c)
{
    if (c->impact.values && !c->errors->reaches.len &&
        (c->err == ERR_GUARD_APPROVALS || c->err == ERR_GUARD_ROLLOUT ||
         c->err == ERR_GUARD_DELETES || c->err == ERR_GUARD_SIZE))
        c->errors->reaches = impact_environments_json(&c->impact, c->arena);
}

/* ---- transactions ---- */

/* True if the transaction should get an extra compare, which fails if a rollout starts
 * concurrently.
 *
 * Returns false if the transaction already has the maximum number of compares. It then commits even
 * if a rollout of its keys has just started, and doing so ends that rollout. */
static bool must_detect_rollout_start(const struct validator *c, size_t n_compares)
{
    return c->conflicts_with_rollouts && n_compares < KV_OPS_MAX;
}

static enum err add_compares(struct validator *c, struct kv_txn *txn, struct kv_txn *guards)
{
    size_t n = txn->n_compares, fixed = CONFIG_RULE_COMPARES, more = 0;
    bool fenced = c->guards || c->schemas;
    bool links = prerequisite_acl_needs_fence(c->prerequisites);
    struct kv_compare ranges[CONFIG_RULE_COMPARES + 1 + PARENT_COMPARES_MAX];
    ranges[0] = config_prefix_unchanged(c->kv, KEYS_SCHEMA);
    ranges[1] = config_prefix_unchanged(c->kv, KEYS_GUARD);
    /* Make the transaction fail if an environment's record is written concurrently. This is
     * unnecessary if `fenced` is set, because the transaction then compares the key
     * "confman/fence", and every change of an environment writes that key. */
    if (c->changes_environments && !fenced)
        ranges[fixed++] = config_prefix_unchanged(c->kv, KEYS_ENV);
    if (links || !fenced)
        fixed += prerequisite_acl_compares(c->prerequisites, &ranges[fixed], n + fixed, c->arena);
    c->impact.structural |= links;
    c->impact.seen = &c->seen;
    fenced |= links;
    if (n + fixed > KV_OPS_MAX)
        return ERR_TOO_MANY_OPS;
    size_t available = KV_OPS_MAX - n - fixed;
    size_t wanted = c->seen.n + (fenced ? FENCE_COMPARES_MIN : 0);
    available = wanted < available && !c->impact.scanned ? wanted : available;
    struct kv_compare *all = ARENA_ARRAY(c->arena, struct kv_compare, n + fixed + available + 1);
    if (n)
        memcpy(all, txn->compares, n * sizeof(*all));
    memcpy(all + n, ranges, fixed * sizeof(*all));
    if (fenced || !read_set_build_compares(&c->seen, c->callbacks, c->kv, all + n + fixed,
                                           available, &more)) {
        /* The compares of a structural write cover any number of reads in any environment. */
        c->impact.structural |= !fenced;
        if (available < FENCE_COMPARES_MIN ||
            (c->impact.structural && txn->n_success >= KV_OPS_MAX))
            return ERR_TOO_MANY_OPS;
        more = impact_build_compares(&c->impact, txn, all + n + fixed, available, c->arena);
    } else if (must_detect_rollout_start(c, n + fixed + more)) {
        all[n + fixed + more++] = config_build_fence_precondition(c->kv);
    }
    *guards = (struct kv_txn){ .compares = &all[n], .n_compares = fixed + more };
    txn->compares = all;
    txn->n_compares = n + guards->n_compares;
    return ERR_OK;
}

/* Checks the put or deletion of one config. Returns false to stop checking. */
static bool check_change(struct validator *c, struct span key, struct span value, uint8_t type,
                         bool deletes)
{
    struct config config = { .full = key, .value = value, .type = type };
    config_split_key(key, &config.environment, &config.key);
    /* Deleting this config makes the parent environment's config apply, which may form a reference
     * cycle or need a missing secret. */
    if (deletes && !c->consent->forced && check_cycles(c, &config))
        config_check_secret_refs(c, key, true);
    return deletes || check_config(c, &config);
}

static bool can_be_rolled_out(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_CONFIG)) || span_starts(key, keys_prefix(KEYS_FLAG));
}

/* Refuses a write to a key that is being rolled out, because it would end the rollout. It is
 * allowed if it switches a flag off, or if the caller sets now=true and may bypass the rollout. */
static void check_active_rollout(struct validator *c, const struct kv_op *op, struct span key)
{
    const struct config_write_options *meant = c->consent;
    struct config_error f = { .by = NULL };
    if (!c->callbacks->rollouts || meant->rollout || meant->as_draft)
        return;
    const struct rollout *r = rollout_find_active_by_changed_key(
        rollout_get_rollouts_still_in_effect(c->callbacks->rollouts), key);
    if ((!r && (c->conflicts_with_rollouts || !can_be_rolled_out(key))) ||
        (op->type == KV_OP_PUT && span_starts(key, keys_prefix(KEYS_FLAG)) &&
         flagset_is_flag_switched_off(op->put.value, c->scratch)))
        return;
    c->conflicts_with_rollouts = true;
    if (!r)
        return;
    if (meant->now && rollout_may_write_directly(r, key, c->callbacks, c->kv, c->scratch))
        return;
    rollout_parse_key_environment_and_name(key, &f.environment, &f.key);
    f.message = arena_format_span(
        c->arena, "rollout %lld is changing it%s", (long long)r->id,
        meant->now ? ", and a guard requires that rollout; now=true needs the verb approve" : "");
    add_error(c, meant->now ? ERR_GUARD_ROLLOUT : ERR_ROLLOUT_UNDER_WAY, &f);
}

/* Returns false if the put uses a dependency that the caller may not read. */
static bool check_prerequisites(struct validator *c, const struct kv_put *put)
{
    struct config_error f;
    /* Skip the final write of a rollout. The prerequisites of its flags were already checked when
     * the rollout started, and again whenever an environment's parent changed. */
    if ((c->consent->rollout && c->consent->accepted) ||
        span_starts(put->key, keys_prefix(KEYS_CONFIG)))
        return true;
    if (!c->prerequisites)
        c->prerequisites = prerequisite_acl_open(c->callbacks, c->kv, c->resolving.txn, &c->kept);
    if (!flag_put_uses_unauthorized_prerequisite(c->prerequisites, put, c->arena, &f))
        return true;
    add_error(c, ERR_PERMISSION_DENIED, &f);
    return false;
}

static void check_variants(struct validator *c, const struct kv_put *put)
{
    struct config_error f;
    const struct config_write_options *meant = c->consent;
    bool accepted = meant->accepted;
    if ((accepted && (meant->rollout || meant->forced || meant->restores_all)) ||
        !(span_starts(put->key, keys_prefix(KEYS_FLAG)) ||
          span_starts(put->key, keys_prefix(KEYS_FLAGSET))))
        return;
    if (!c->variants)
        c->variants =
            feature_flag_variant_validator_open(c->callbacks, c->kv, c->resolving.txn, &c->kept);
    if (flag_put_lacks_segment(c->variants, put, c->scratch, c->arena, &f) ||
        (!accepted && flag_put_has_unknown_variant(c->variants, put, c->scratch, c->arena, &f)))
        add_error(c, ERR_FLAG_INVALID, &f);
    config_check_flag_needs(c, put);
}

/* Checks the write of a schema, a guard or an environment. */
static void check_definition(struct validator *c, const struct kv_op *op, struct span key)
{
    bool deletes = op->type == KV_OP_DELETE;
    if (span_starts(key, keys_prefix(KEYS_SCHEMA)) && !deletes)
        config_validate_schema_definition(c, &op->put);
    if (span_starts(key, keys_prefix(KEYS_GUARD)))
        config_validate_guard_write(c, key, deletes ? NULL : &op->put);
    if (span_starts(key, keys_prefix(KEYS_ENV)))
        config_validate_environment_write(c, key, deletes);
}

/* Validates one operation of the transaction. Sets *configs to true if the key is of a kind that
 * guards can protect: a config, a flag, shared flag rules or an environment's record. Returns false
 * if validation should stop. */
static bool check_op(struct validator *c, const struct kv_op *op, bool *configs)
{
    bool deletes = op->type == KV_OP_DELETE;
    struct span key = deletes ? op->del.key : op->put.key;
    if (op->type != KV_OP_PUT && !deletes)
        return true;
    if (!deletes && !config_check_environment_of_put(c, &op->put))
        return false;
    if (!deletes)
        config_check_new_name(c, &op->put);
    config_check_schema_writer(c, key);
    check_active_rollout(c, op, key);
    config_check_flag_switch(c, op, key);
    /* Run check_variants only if check_prerequisites has passed. An error from check_variants
     * quotes shared rules, and it is check_prerequisites that verifies that the caller may read
     * them. */
    if (!deletes && check_prerequisites(c, &op->put))
        check_variants(c, &op->put);
    project_warn_of_nested_name(c->callbacks, c->kv, key, c->scratch);
    if (deletes || span_starts(key, keys_prefix(KEYS_FLAGSET)))
        check_still_referenced(c, key, deletes ? SPAN_NONE : op->put.value);
    check_definition(c, op, key);
    config_check_secret_write(c, key);
    *configs = *configs || impact_analysis_applies_to_key(key);
    if (!span_starts(key, keys_prefix(KEYS_CONFIG)))
        return true;
    return check_change(c, key, deletes ? SPAN_NONE : op->put.value, deletes ? 0 : op->put.type,
                        deletes);
}

static void validator_open(struct validator *c, const struct kv *kv, const struct kv_txn *txn,
                           struct arena *scratch)
{
    c->kv = kv;
    c->scratch = scratch;
    c->seen = (struct read_set){ .arena = c->arena };
    c->dangling = (struct dangling_refs_search){
        .world = c->callbacks, .kv = kv, .txn = txn, .tell = on_dangling_reference, .context = c
    };
    c->resolving =
        (struct resolve_context){ .world = c->callbacks, .kv = kv, .txn = txn, .seen = &c->seen };
    c->impact = (struct impact){ .world = c->callbacks, .kv = kv, .txn = txn, .arena = &c->kept };
    c->cycles = NULL;
    c->prerequisites = NULL;
    c->known_environment = SPAN_NONE;
    c->named.environments.items = NULL;
    c->steps = c->secret_bytes = 0;
    arena_open(scratch, c->arena->alloc);
    arena_open(&c->kept, c->arena->alloc);
    c->writes_schemas = config_txn_writes_schemas(txn);
    c->schemas = c->writes_schemas ||
                 kv_has_keys(kv, keys_prefix(KEYS_SCHEMA), keys_prefix_end(KEYS_SCHEMA));
    c->guards = !c->consent->overrides &&
                kv_has_keys(kv, keys_prefix(KEYS_GUARD), keys_prefix_end(KEYS_GUARD));
}

static void validator_close(struct validator *c)
{
    if (c->variants)
        feature_flag_variant_validator_close(c->variants);
    c->variants = NULL;
    arena_close(c->scratch);
    arena_close(&c->kept);
}

enum err config_validate_txn(const struct config_callbacks *cb,
                             const struct config_write_options *options, const struct kv *kv,
                             struct kv_txn *txn, struct arena *arena, struct kv_txn *compares,
                             struct config_errors *errors)
{
    struct arena scratch;
    struct validator c = { .callbacks = cb, .consent = options, .arena = arena, .errors = errors };
    bool configs = false, go_on = true;
    validator_open(&c, kv, txn, &scratch);
    for (size_t i = 0; i < txn->n_success && go_on; i++) {
        go_on = check_op(&c, &txn->success[i], &configs);
        arena_reset(&scratch);
    }
    if (configs && go_on)
        check_impact(&c, 0, txn->n_success);
    check_deleted(&c);
    report_reach(&c);
    enum err e = c.err == ERR_OK && configs && compares ? add_compares(&c, txn, compares) : c.err;
    validator_close(&c);
    config_free_written_schemas(&c);
    return e;
}

enum err config_check_guards(const struct config_callbacks *cb,
                             const struct config_write_options *options, const struct kv *kv,
                             struct kv_op op, struct arena *arena, struct config_errors *errors)
{
    struct arena scratch;
    struct kv_txn txn = { .success = &op, .n_success = 1 };
    struct validator c = { .callbacks = cb, .consent = options, .arena = arena, .errors = errors };
    bool puts = op.type == KV_OP_PUT;
    CHECK(puts || op.type == KV_OP_DELETE);
    if (puts)
        op.put.value = SPAN_NONE;
    validator_open(&c, kv, &txn, &scratch);
    c.schemas = false;
    c.ignores_rollouts = true;
    c.impact.ignore_values = puts;
    check_impact(&c, 0, 1);
    validator_close(&c);
    return c.err;
}

/* ---- validation in steps ---- */

struct config_validator {
    struct validator checking;
    const struct kv_txn *all;
};

struct config_validator *config_validator_open(const struct config_callbacks *cb,
                                               const struct config_write_options *options,
                                               const struct kv_txn *txn, struct arena *arena,
                                               struct config_errors *errors)
{
    struct config_validator *v = ARENA_NEW(arena, struct config_validator);
    v->checking =
        (struct validator){ .callbacks = cb, .consent = options, .arena = arena, .errors = errors };
    v->all = txn;
    return v;
}

enum err config_validator_check(struct config_validator *v, const struct kv *kv, size_t from,
                                size_t to, struct guard_counts *deleted, bool *stop)
{
    struct validator *c = &v->checking;
    struct arena scratch;
    bool configs = false, go_on = true;
    validator_open(c, kv, v->all, &scratch);
    c->resolving.seen = NULL; /* The caller observes the store's reads instead. */
    c->checked_ancestors = false;
    c->deleted = *deleted;
    c->deleted.n = 0;
    for (size_t i = from; i < to && go_on; i++) {
        go_on = check_op(c, &v->all->success[i], &configs);
        arena_reset(&scratch);
    }
    if (configs && go_on)
        check_impact(c, from, to);
    *deleted = c->deleted;
    *stop = !go_on || c->impact.over || c->errors->more;
    report_reach(c);
    validator_close(c);
    return c->err;
}

enum err config_validator_check_deletions(struct config_validator *v, const struct kv *kv,
                                          const struct guard_counts *deleted)
{
    struct validator *c = &v->checking;
    struct arena scratch;
    validator_open(c, kv, v->all, &scratch);
    c->deleted = *deleted;
    check_deleted(c);
    validator_close(c);
    return c->err;
}

void config_validator_close(struct config_validator *v)
{
    config_free_written_schemas(&v->checking);
}

void config_validate_request(const struct config_callbacks *cb,
                             const struct config_write_options *options,
                             const struct change_set *set, bool dry_run, const struct kv *kv,
                             struct request *r, struct arena *arena, struct kv_txn *compares,
                             struct change_outcome *out)
{
    *out = (struct change_outcome){ .kind = OUTCOME_WRITES, .version = -1, .set = set };
    *compares = (struct kv_txn){ 0 };
    enum err e = set && set->is_validated
                     ? ERR_OK
                     : config_validate_txn(cb, options, kv, &r->txn, arena, compares, &out->faults);
    if (e == ERR_OK && !dry_run)
        return;
    enum err may = config_authorize(cb, r);
    if (may == ERR_OK && e == ERR_OK && cb->would)
        may = cb->would(cb->context, r);
    if (may == ERR_PERMISSION_DENIED && options->as_draft && set)
        may = draft_check_permission_to_propose(set, SPAN_NONE);
    out->kind = may != ERR_OK ? OUTCOME_REFUSED /* denied callers see no schema errors */
                : e != ERR_OK ? OUTCOME_RULE_VIOLATED
                              : OUTCOME_PLANNED;
    out->err = may != ERR_OK ? may : e;
    /* Here ERR_GUARD_RAW is caused by a key with a lease. Replace its default message, which is
     * about writes through etcd's API. */
    if (out->err == ERR_GUARD_RAW)
        out->detail = "a guarded value cannot depend on a key that has a lease";
}
