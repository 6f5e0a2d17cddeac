/* Builds and authorizes the transactions that start, advance and finish rollouts.
 *
 * A key that a rollout creates is not stored yet. A rollback or import that would delete it
 * therefore only warns, and does not end the rollout, even with now=true. */
#include "core/config/change/rollout.h"
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/guard/impact.h"
#include "core/config/project.h"
#include "core/config/change/share.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"

_Static_assert((int)ROLLOUT_CHANGES_MAX == (int)TXN_CHANGES_MAX,
               "a rollout ends as one transaction");
enum { PRUNE_MAX = 32 };
/* Before a rollout starts, its flags and the shared rules are compiled in each environment, to
 * check that they are valid there. This limits the total bytes compiled. */
enum { MIX_CHECK_BYTES_MAX = 8 << 20 };

static struct kv_op put_op(struct span key, struct span value, uint8_t type)
{
    return (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value, .type = type } };
}

static struct kv_op delete_op(int64_t id, const char *from, const char *to, struct arena *arena)
{
    return (struct kv_op){ .type = KV_OP_DELETE,
                           .del = { .key = rollout_build_store_key(KEYS_ROLLOUT, id, from, arena),
                                    .range_end =
                                        rollout_build_store_key(KEYS_ROLLOUT, id, to, arena) } };
}

static struct kv_op state_op(int64_t id, const struct rollout_state *s, struct arena *arena)
{
    return put_op(rollout_build_store_key(KEYS_ROLLOUT_STATE, id, "", arena),
                  rollout_state_encode(s, arena), KV_JSON);
}

static struct span staged_key(int64_t id, bool mix, struct span key, struct arena *arena)
{
    return rollout_build_staged_value_key(id, mix, key, ARENA_NEW(arena, struct keys_buffer));
}

static const char *key_error_message(struct span key, const char *why, struct arena *arena)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(key, &environment, &name);
    return arena_format(arena, "%.*s: %s", SPAN_ARG(name), why);
}

/* ---- permissions ---- */

/* Returns the rollout's changes as a change set, without their values. */
static struct change_set *items_of(const struct rollout *r,
                                   const struct config_callbacks *callbacks, struct arena *arena)
{
    struct change_set *c = ARENA_NEW(arena, struct change_set);
    change_set_init(c, arena);
    c->world = callbacks;
    for (size_t i = 0; i < r->plan.n_changes; i++)
        *change_set_add_item(c, arena) =
            (struct change){ .key = r->plan.changes[i].key, .deletes = r->plan.changes[i].deletes };
    return c;
}

static enum err authorize_write(const struct change_set *c, bool draft, struct arena *arena)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2 * c->n + 1);
    struct request r = { .type = REQUEST_TXN, .txn = { .success = ops } };
    if (draft)
        return draft_authorize_publish(c);
    for (size_t i = 0; i < c->n; i++)
        r.txn.n_success += change_append_kv_ops(c, &c->items[i], arena, ops + r.txn.n_success);
    return config_authorize(c->world, &r);
}

enum err rollout_check_read_permission(const struct rollout *r,
                                       const struct config_callbacks *callbacks,
                                       struct arena *arena)
{
    return draft_authorize_read_of_all_keys(items_of(r, callbacks, arena), SPAN_NONE, arena);
}

/* Any user who could make or approve at least one of the changes can stop the rollout. */
static enum err authorize_stop(const struct change_set *all, bool draft, struct arena *arena)
{
    struct change_set one = *all;
    for (one.n = 1; one.items < all->items + all->n; one.items++)
        if (authorize_write(&one, false, arena) == ERR_OK ||
            draft_authorize_review_of_all_keys(&one, SPAN_NONE) == ERR_OK ||
            (draft && draft_authorize_publish(&one) == ERR_OK))
            return ERR_OK;
    return ERR_PERMISSION_DENIED;
}

/* Fills in the value and type of each change in `c` from the rollout's staged values. `c` must come
 * from items_of. Returns false if a staged value is missing. */
static bool load_values(const struct rollout *r, struct change_set *c, const struct kv *kv,
                        struct arena *arena)
{
    for (struct change *x = c->items; x < c->items + c->n; x++) {
        const struct kv_version *v = kv_get(kv, staged_key(r->id, false, x->key, arena), 0);
        if (!v && !x->deletes)
            return false;
        x->value = v ? kv_value(v) : SPAN_NONE;
        x->type = v ? v->type : 0;
    }
    return true;
}

/* True if the caller may skip stages of a rollout that a guard requires. That needs the approve
 * permission; write permission is not enough. */
static bool may_skip_stages(const struct config_callbacks *callbacks,
                            const struct guard_requirements *demands)
{
    for (size_t i = 0; i < demands->keys.n; i++)
        if (!draft_caller_may_approve_changes_to_key(callbacks, demands->keys.items[i].key))
            return false;
    return true;
}

static struct guard_requirements find_rollout_demands(const struct rollout *r, struct change_set *c,
                                                      const struct kv *kv,
                                                      enum guard_requirement_kind demand,
                                                      struct arena *arena)
{
    return load_values(r, c, kv, arena) ? guard_find_demands(c, kv, demand, arena)
                                        : (struct guard_requirements){ .keys = *c };
}

bool rollout_may_write_directly(const struct rollout *r, struct span key,
                                const struct config_callbacks *callbacks, const struct kv *kv,
                                struct arena *arena)
{
    struct change_set *c = items_of(r, callbacks, arena);
    c->items += rollout_plan_find_change(&r->plan, key) - r->plan.changes;
    c->n = c->cap = 1;
    struct guard_requirements demands = find_rollout_demands(r, c, kv, GUARD_ROLLOUT, arena);
    return demands.guarded ? may_skip_stages(callbacks, &demands)
                           : !config_user_is_ci_of(callbacks, SPAN_NONE, key);
}

static bool holds_starters_key(const struct rollout *r, struct span user,
                               const struct config_callbacks *callbacks, const struct kv *kv,
                               struct arena *arena)
{
    struct auth_names recorded = { r->plan.key_holders, r->plan.n_key_holders };
    return draft_user_holds_key_of_rollout(callbacks, kv, r, recorded, user, arena);
}

const struct rollout *rollout_drop_unauthorized_approvals(const struct rollout *r,
                                                          const struct config_callbacks *callbacks,
                                                          const struct kv *kv, struct arena *arena)
{
    if (!r->state.n_approvals || r->state.phase >= ROLLOUT_DONE)
        return r;
    struct guard_requirements demands = find_rollout_demands(r, items_of(r, callbacks, arena), kv,
                                                             GUARD_APPROVALS_OR_ROLLOUT, arena);
    struct rollout *copy = ARENA_NEW(arena, struct rollout);
    *copy = *r;
    copy->state.n_approvals = 0;
    for (size_t i = 0; i < r->state.n_approvals; i++) {
        struct span by = r->state.approvals[i]; /* empty if authentication was disabled */
        if (!by.len || (draft_authorize_review_of_all_keys(&demands.keys, by) == ERR_OK &&
                        !draft_wave_approval_has_ended(callbacks, kv, r, by, arena) &&
                        !holds_starters_key(r, by, callbacks, kv, arena)))
            copy->state.approvals[copy->state.n_approvals++] = by;
    }
    return copy;
}

static enum err explain_denial(enum err e, const char *cause, const char **detail)
{
    *detail = e == ERR_PERMISSION_DENIED ? cause : NULL;
    return e;
}

static enum err authorize_command(const struct rollout *r, enum rollout_verb verb,
                                  const struct config_callbacks *callbacks, const struct kv *kv,
                                  struct arena *arena, const char **detail)
{
    struct change_set *c = items_of(r, callbacks, arena);
    /* Choose which guards decide who may run this command. A guard that requires a rollout always
     * counts. A guard that only requires approvals also counts, except for ROLLOUT_NEXT (skip to
     * the next wave). */
    enum guard_requirement_kind demand =
        verb == ROLLOUT_NEXT ? GUARD_ROLLOUT : GUARD_APPROVALS_OR_ROLLOUT;
    struct guard_requirements demands = find_rollout_demands(r, c, kv, demand, arena);
    *detail = NULL;
    if (verb == ROLLOUT_PAUSE || verb == ROLLOUT_ABORT)
        return authorize_stop(c, r->plan.draft > 0, arena) == ERR_OK
                   ? ERR_OK
                   : explain_denial(authorize_stop(&demands.keys, false, arena),
                                    "permission denied: stopping a rollout needs, on one of its "
                                    "keys, the verb approve or a verb that allows the change: "
                                    "write, put, delete, or publish for a draft",
                                    detail);
    if (verb != ROLLOUT_RESUME && config_user_is_ci_of(callbacks, SPAN_NONE, c->items->key))
        return explain_denial(
            ERR_PERMISSION_DENIED,
            "permission denied: a project's CI key cannot approve or skip a wave; "
            "ask an approver",
            detail);
    if (demands.over && (verb == ROLLOUT_APPROVE || verb == ROLLOUT_NEXT))
        return ERR_REFERENCE_LIMIT;
    if (verb == ROLLOUT_APPROVE &&
        holds_starters_key(r, draft_caller(callbacks), callbacks, kv, arena))
        return explain_denial(ERR_PERMISSION_DENIED,
                              "permission denied: whoever created or rotated the key that started "
                              "a rollout cannot approve it; ask another approver",
                              detail);
    if (verb == ROLLOUT_APPROVE)
        return explain_denial(draft_authorize_review_of_all_keys(&demands.keys, SPAN_NONE),
                              "permission denied: approving a wave needs the verb approve on the "
                              "rollout's keys, in every guarded environment that reads them",
                              detail);
    enum err e = authorize_write(c, r->plan.draft > 0, arena);
    if (e != ERR_OK)
        return explain_denial(
            e,
            r->plan.draft
                ? "permission denied: advancing the rollout of a draft needs the verb write or "
                  "publish on all of its keys"
                : "permission denied: advancing a rollout needs the verb write on all of its keys, "
                  "or put on those that it sets and delete on those that it deletes",
            detail);
    bool guarded = r->plan.guarded || demands.guarded;
    if (verb == ROLLOUT_NEXT && guarded && !may_skip_stages(callbacks, &demands))
        return explain_denial(ERR_PERMISSION_DENIED,
                              "permission denied: a guard requires this rollout, so skipping ahead "
                              "needs the verb approve on the guarded values; write is not enough",
                              detail);
    return ERR_OK;
}

enum err rollout_authorize_command(const struct rollout *r, enum rollout_verb verb,
                                   const struct config_callbacks *callbacks, const struct kv *kv,
                                   struct arena *arena, const char **detail)
{
    enum err e = authorize_command(r, verb, callbacks, kv, arena, detail);
    if (e != ERR_PERMISSION_DENIED)
        return e;
    struct change_set *c = items_of(r, callbacks, arena);
    const char *why = project_explain_denial(callbacks, c->items->key,
                                             r->plan.draft ? PROJECT_APPROVER : PROJECT_DEVELOPER,
                                             "control this rollout", arena);
    if (why && !config_user_is_ci_of(callbacks, SPAN_NONE, c->items->key))
        *detail = why;
    return e;
}

/* ---- starting a rollout ---- */

static bool refuse(struct change_outcome *out, enum err e, const char *why)
{
    change_outcome_set_error(out, e, why);
    return false;
}

static bool read_items(struct rollout_start *s, const struct kv *kv, struct arena *arena,
                       struct change_outcome *out)
{
    struct change_set *c = s->set;
    struct draft d;
    c->items = NULL;
    c->n = c->cap = c->n_ops = c->n_guards = c->n_faults = 0;
    if (s->draft) {
        c->draft = ARENA_NEW(arena, struct draft_request);
        c->draft->id = s->draft;
        c->draft->edit = s->draft_edit;
        c->draft->environment = s->draft_environment;
        if (!draft_find_requested(c, kv, arena, &d, out))
            return false;
        draft_mark_rolling(c, &d, kv, s->rollout.id, arena);
    } else {
        change_set_parse_new_items(c, kv, arena);
    }
    enum err e =
        c->n_faults && !s->draft ? ERR_OK : draft_authorize_read_of_all_keys(c, SPAN_NONE, arena);
    if (e == ERR_OK && !c->n_faults)
        e = authorize_write(c, s->draft > 0, arena);
    if (e != ERR_OK)
        return refuse(out, e, NULL);
    change_set_check_versions(c, kv, arena);
    if (!c->n && !c->n_faults)
        return refuse(out, ERR_ROLLOUT_INVALID, "it would change nothing");
    change_set_build_txn(c, arena, out);
    return out->kind == OUTCOME_WRITES;
}

const char *rollout_why_unfit(const struct change *x, bool exists, struct arena *arena)
{
    bool flag = span_starts(x->key, keys_prefix(KEYS_FLAG));
    if (flag ? segment_is_key(x->key) : !span_starts(x->key, keys_prefix(KEYS_CONFIG)))
        return "a parent, a schema and a segment cannot be rolled out";
    if (flag && x->deletes)
        return "a rollout cannot delete a flag";
    if (!flag || exists)
        return NULL;
    return key_error_message(x->key,
                             "a rollout cannot create or delete a flag; first create it in this "
                             "environment, as an unchanged copy if it is inherited, and switched "
                             "off if it is new",
                             arena);
}

static bool plan_changes(struct rollout_start *s, struct arena *arena, struct change_outcome *out)
{
    const struct change_set *c = s->set;
    struct rollout_plan *p = &s->rollout.plan;
    p->changes = ARENA_ARRAY(arena, struct rollout_change, c->n);
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        const struct rollout *other = rollout_find_active_by_changed_key(
            rollout_get_rollouts_still_in_effect(c->world->rollouts), x->key);
        bool flag = span_starts(x->key, keys_prefix(KEYS_FLAG));
        const char *why = rollout_why_unfit(x, x->before != NULL, arena);
        if (why)
            return refuse(out, ERR_ROLLOUT_INVALID, why);
        if (flag && x->before->mod_revision > s->first_revision &&
            flagset_is_flag_switched_off(kv_value(x->before), arena))
            return refuse(out, ERR_CONFLICT,
                          key_error_message(
                              x->key, "it was switched off while the rollout was starting", arena));
        if (other)
            return refuse(out, ERR_ROLLOUT_OVERLAPS,
                          key_error_message(x->key,
                                            arena_format(arena, "rollout %lld is changing it",
                                                         (long long)other->id),
                                            arena));
        p->changes[p->n_changes++] =
            (struct rollout_change){ x->key, x->deletes, flag,
                                     x->before ? kv_get_cumulative_version_number(x->before) : 0,
                                     rollout_value_checksum(x->before) };
    }
    p->seed = span_from(p->changes[0].key, SPAN("confman/").len);
    p->change_log = arena_copy(arena, c->log);
    p->draft = s->draft;
    p->approvals = c->consent->approvals;
    p->confirmed = c->consent->confirmed;
    p->forced = c->consent->forced;
    return true;
}

/* A plan lists its waves for configs first, and then its waves for flags. Returns the number of
 * waves for configs, or the number for flags if the plan changes no configs. */
static size_t count_leading_waves(const struct rollout_plan *p)
{
    size_t n = 0;
    while (n < p->n_waves && p->waves[n].flags == p->waves[0].flags)
        n++;
    return n;
}

/* Returns an error message if the requested rollout plan is not gradual enough to satisfy a guard,
 * or NULL. */
static const char *check_staged(const struct rollout_plan *p, bool wave_limits)
{
    size_t flags_from = count_leading_waves(p);
    if ((p->n_waves && !guard_rollout_wave_qualifies_as_canary(p->waves)) ||
        (flags_from < p->n_waves && !guard_rollout_wave_qualifies_as_canary(&p->waves[flags_from])))
        return "a guard requires a rollout in stages: begin with a wave of at most 50%, or have a "
               "user with the verb approve start it";
    /* If the plan lists "reporters", a wave's size counts only those users' clients. A wave that
     * looks small could then reach nearly all clients of other users. A running rollout may lack
     * the cap that prevents this (`wave_limits`), and must then have begun by label. */
    if (!wave_limits && p->reporters && rollout_plan_has_change_of_kind(p, false) &&
        !(p->n_waves && ((p->waves->where && p->waves->where->n) || p->waves->each.len)))
        return "a guard requires a rollout in stages: begin with a wave that selects by label";
    if (p->bake_s < GUARD_BAKE_MIN_S && !p->n_gates)
        return "a guard requires a rollout in stages: bake for at least 10 seconds, add a gate, or "
               "have a user with the verb approve start it";
    return NULL;
}

/* Checks the caller's own plan against the minimum requirements of a guard. */
static bool meets_minimum(struct rollout_start *s, const struct kv *kv, struct arena *arena,
                          struct change_outcome *out)
{
    const struct rollout_plan *p = &s->rollout.plan;
    const char *why = check_staged(p, true);
    if (!why && (!p->n_waves || p->waves->count <= 1))
        return true;
    struct guard_requirements demands = guard_find_demands(s->set, kv, GUARD_ROLLOUT, arena);
    s->needs_small_first_wave = demands.over || !may_skip_stages(s->set->world, &demands);
    return !why || !s->needs_small_first_wave || refuse(out, ERR_GUARD_ROLLOUT, why);
}

static bool plan_settings(struct rollout_start *s, const struct kv *kv, struct arena *arena,
                          struct change_outcome *out)
{
    struct rollout_plan *p = &s->rollout.plan;
    bool fixed;
    const char *why = guard_merge_required_rollout_plans(
        impact_compute_for_change_set(s->set, kv, arena), p, &fixed, arena);
    if (why)
        return refuse(out, ERR_GUARD_ROLLOUT, why);
    s->n_guard_gates = p->n_gates;
    for (uint32_t i = 0; i < s->body->n && !why; i++) {
        struct span name = s->body->items[i].name;
        if (span_is(name, "changes") || span_is(name, "change_log") || span_is(name, "draft") ||
            span_is(name, "draft_edit"))
            continue;
        why = rollout_plan_parse_field(p, &s->body->items[i], arena);
        if (!why && fixed && !span_is(name, "gates"))
            return refuse(out, ERR_GUARD_ROLLOUT,
                          "a guard sets the plan for these keys: only gates can be added");
    }
    for (struct span rest = s->set->watch; rest.len && !why;)
        why = rollout_watch_metric(p, span_cut(&rest, ','), arena);
    if (why)
        return refuse(out, ERR_BAD_REQUEST, why);
    /* A metric that always watches may have no wave to judge, so it satisfies no guard. */
    if (p->guarded && !fixed && !meets_minimum(s, kv, arena, out))
        return false;
    why = rollout_copy_metrics(p, kv, arena);
    return !why || refuse(out, ERR_ROLLOUT_GATE, why);
}

static void check_free_slot(const struct config_callbacks *callbacks, struct change_outcome *out)
{
    const struct rollout_set *active = rollout_get_rollouts_still_in_effect(callbacks->rollouts);
    struct span user = user_name_for_fair_share_limit(callbacks);
    size_t own = 0;
    for (size_t i = 0; i < active->n && user.len; i++)
        own += span_equal(active->items[i]->author, user);
    /* For the overall limit, also count rollouts that have ended but whose end is not recorded yet.
     * They still occupy slots in the rollout index. */
    if (rollout_get_active_rollouts(callbacks->rollouts)->n == ROLLOUTS_MAX)
        change_outcome_set_error(out, ERR_ROLLOUTS, NULL);
    else if (user_has_reached_fair_share(own, active->n, ROLLOUTS_MAX))
        change_outcome_set_error(
            out, ERR_ROLLOUTS,
            "the remaining slots are kept for other users: finish or abort one of your rollouts");
}

/* Sets the compares of the transaction that starts a rollout, so that it fails if another rollout
 * starts or an environment changes first. Validation adds more compares later. */
static void set_start_compares(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, c->n_guards + 2);
    memcpy(compares, c->guards, c->n_guards * sizeof(*compares));
    compares[c->n_guards + 1] = config_prefix_unchanged(kv, KEYS_ENV);
    compares[c->n_guards] = (struct kv_compare){ .key = keys_prefix(KEYS_ROLLOUT_STATE),
                                                 .range_end = keys_prefix_end(KEYS_ROLLOUT_STATE),
                                                 .target = KV_IF_CREATE,
                                                 .result = KV_IF_LESS,
                                                 .number = kv_revision(kv) + 1 };
    c->txn.compares = compares;
    c->txn.n_compares = c->n_guards + 2;
}

void rollout_validate_start_request(struct rollout_start *s, const struct kv *kv,
                                    struct arena *arena, struct change_outcome *out)
{
    struct change_set *c = s->set;
    struct kv_range_result all = rollout_list_state_records(kv, 0, arena);
    int64_t last = all.n ? rollout_id_from_state_key(all.items[all.n - 1]) : 0;
    int64_t base = config_id_base(c->world, KV_ERA_VERSIONS) + kv_revision(kv);
    struct kv_txn guards;
    s->rollout = (struct rollout){ .id = (last > base ? last : base) + 1 };
    if (!s->first_revision)
        s->first_revision = kv_revision(kv);
    rollout_plan_set_defaults(&s->rollout.plan);
    c->consent->rollout = true;
    if (!read_items(s, kv, arena, out) || !plan_changes(s, arena, out) ||
        !plan_settings(s, kv, arena, out))
        return;
    set_start_compares(c, kv, arena);
    out->err = config_validate_txn(c->world, c->consent, kv, &c->txn, arena, &guards, &out->faults);
    if (out->err != ERR_OK)
        out->kind = OUTCOME_RULE_VIOLATED;
    else
        check_free_slot(c->world, out);
}

/* Returns an error message if a rollout changes a guarded flag's prerequisites, or NULL. Removing
 * all of them is allowed.
 *
 * A flag's guard also protects the flag's prerequisites, but it finds them in the flag's stored
 * definition. Any rollout, even one with a single wave, can serve the new definition before storing
 * it. A newly added prerequisite would be unprotected during that time. */
static const char *check_prerequisites(const struct rollout_start *s, const struct kv *kv,
                                       struct arena *arena)
{
    const struct rollout_plan *p = &s->rollout.plan;
    /* Treat the rollout as guarded if a guard requires a rollout or requires approvals.
     * p->approvals alone does not show that a guard requires them, because users can also approve a
     * draft that no guard covers. */
    bool guarded =
        p->guarded || (p->approvals && draft_required_approvals(s->set, kv, arena).approvals);
    for (size_t i = 0; i < p->n_changes && guarded; i++) {
        const struct change *x = &s->set->items[i];
        if (!p->changes[i].flag)
            continue;
        struct fval old = flag_parse_prerequisites(kv_value(x->before), arena);
        struct fval new = flag_parse_prerequisites(x->value, arena);
        if (new.n && !fval_same(&old, &new))
            return key_error_message(x->key, "prerequisites cannot change in a rollout", arena);
    }
    return NULL;
}

/* True if the environment may define shared rules of its own. To avoid parsing the record, this
 * searches its text for "$evaluators". A Unicode escape also counts as a match, because it could
 * hide that name. */
static bool may_have_own_rules(const struct kv *kv, struct span environment, struct arena *arena)
{
    const struct kv_version *v = kv_get(kv, flagset_shared_key(arena, environment), 0);
    return v && (span_contains(kv_value(v), SPAN("$evaluators")) ||
                 span_contains(kv_value(v), SPAN("\\u00")));
}

/* True if the flag stored at `key` must be compiled separately for `environment`. That is the case
 * if the environment defines the flag, or inherits the flag and has shared rules of its own. An
 * environment that inherits the flag and has no rules of its own gets the same result as its
 * parent. */
static bool compiles_flag(const struct kv *kv, struct span environment, bool has_own_rules,
                          struct span key, struct arena *arena)
{
    struct span owner, name, chain[ENVIRONMENT_LEVELS_MAX];
    rollout_parse_key_environment_and_name(key, &owner, &name);
    if (!has_own_rules)
        return span_equal(environment, owner);
    size_t n = environment_load_current_ancestry(kv, environment, arena, chain);
    for (size_t i = 0; i < n; i++)
        if (kv_get(kv, flagset_key(arena, chain[i], name), 0))
            return span_equal(chain[i], owner);
    return false;
}

/* Returns the size of the shared rules that the environment defines or inherits. */
static size_t shared_rules_bytes(const struct kv *kv, struct span environment, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t bytes = 0, n = environment_load_current_ancestry(kv, environment, arena, chain);
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = kv_get(kv, flagset_shared_key(arena, chain[i]), 0);
        bytes += v ? v->value_size : 0;
    }
    return bytes;
}

/* During a rollout, each flag's old and new definitions are served as one merged definition. Checks
 * that these merged definitions (`mixes`) compile in one environment. Returns an error message, or
 * NULL. Increases *bytes by the size of the flags and rules that were compiled. */
static const char *check_mixes_in(const struct rollout_plan *p, const struct span *mixes,
                                  struct span environment, const struct kv *kv, size_t *bytes,
                                  struct arena *arena)
{
    uint64_t unused = 0;
    struct flagset_counts counts = { &unused, &unused, &unused };
    struct flagsets *sets =
        flagsets_open(arena->alloc, SIZE_MAX, counts, environment_load_current_ancestry);
    const char *error = NULL;
    struct flagset *set = NULL;
    bool has_own_rules = may_have_own_rules(kv, environment, arena);
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < p->n_changes && !error; i++) {
        struct span key = p->changes[i].key;
        const struct flag *flag;
        char why[FLAG_WHY_MAX] = "", old_why[FLAG_WHY_MAX];
        if (!flag_might_have_dependencies(mixes[i]) ||
            !compiles_flag(kv, environment, has_own_rules, key, &scratch))
            continue;
        if (!set) {
            set = flagsets_get(sets, kv, environment);
            *bytes += shared_rules_bytes(kv, environment, &scratch);
        }
        struct shared_rules *rules = flagset_shared_rules(set);
        flagset_load_segments(set, mixes[i]);
        *bytes += mixes[i].len;
        if (flag_compile(SPAN("flag"), mixes[i], rules, &scratch, &flag, why) == ERR_OK)
            continue;
        struct span old = kv_value(kv_get(kv, key, 0));
        *bytes += old.len;
        if (flag_compile(SPAN("flag"), old, rules, &scratch, &flag, old_why) != ERR_OK)
            continue;
        error = arena_format(
            arena,
            "its combined old and new rules would fail for all users in environment %.*s: %s",
            SPAN_ARG(environment), *why ? why : "they are too large");
        error = key_error_message(key, error, arena);
    }
    arena_close(&scratch);
    flagsets_close(sets);
    return error;
}

/* Checks that a rollout's flags will compile while the rollout runs. During that time each flag is
 * served as one definition that merges the old and the new one. All users get this merged
 * definition, not only those in a wave. So it must compile in every environment in which the old
 * definition compiles. `mixes` has one merged definition per change. */
static const char *check_shared_rules(const struct rollout_plan *p, const struct span *mixes,
                                      const struct kv *kv, struct arena *arena)
{
    struct kv_range range = environment_key_range(arena);
    struct kv_range_result declared;
    const char *why = NULL;
    CHECK(kv_range(kv, &range, arena, &declared) == ERR_OK);
    struct span *names = ARENA_ARRAY(arena, struct span, p->n_changes + declared.n), unused;
    size_t n = 0, bytes = 0;
    for (size_t i = 0; i < p->n_changes; i++)
        if (flag_might_have_dependencies(mixes[i]))
            rollout_parse_key_environment_and_name(p->changes[i].key, &names[n++], &unused);
    for (size_t i = 0; n && i < declared.n; i++)
        names[n++] = span_from(kv_key(declared.items[i]), range.key.len);
    for (size_t i = 0; i < n && !why; i++) {
        size_t first = 0;
        while (!span_equal(names[first], names[i]))
            first++;
        if (first == i)
            why = check_mixes_in(p, mixes, names[i], kv, &bytes, arena);
        if (!why && bytes > MIX_CHECK_BYTES_MAX)
            why = "its flags and shared rules are too large to check in every environment that "
                  "has its own shared rules: roll out fewer flags at once, or shorten the rules";
    }
    return why;
}

/* During a rollout, a flag's old and new definitions are served as one merged definition. Checks
 * that each flag can be merged, and returns an error message or NULL. The check uses the
 * next-to-last wave, because the merged definition is largest then. */
static const char *check_mixes(const struct rollout_start *s, const struct kv *kv,
                               struct arena *arena)
{
    const struct rollout_plan *p = &s->rollout.plan;
    struct rollout_state largest = { .n_waves = p->n_waves - 1 };
    struct span *mixes = arena_zero(arena, p->n_changes * sizeof(*mixes));
    size_t bytes = 0;
    for (size_t i = 0; i < p->n_changes && rollout_current_wave_selects_end_users(p, &largest);
         i++) {
        const struct change *x = &s->set->items[i];
        struct span mix;
        if (!p->changes[i].flag)
            continue;
        const char *why = rollout_build_percentage_split_flag(p, &largest, kv_value(x->before),
                                                              x->value, arena, &mix);
        if (why)
            return key_error_message(x->key, why, arena);
        mixes[i] = mix;
        bytes += mix.len;
        if (bytes > ROLLOUT_MIX_BYTES_MAX)
            return "the old and new definitions of its flags have more than 1 MiB together";
    }
    const char *why = check_prerequisites(s, kv, arena);
    why = why ? why : rollout_check_comparisons(p, mixes, arena);
    return why ? why : check_shared_rules(p, mixes, kv, arena);
}

/* Adds a compare for each of the rollout's keys to the transaction that starts the rollout. If
 * another write changes one of the keys first, the transaction fails and is planned again.
 *
 * A transaction can have only KV_OPS_MAX compares, so some keys may get none. That is safe: if
 * another write changes such a key, the rollout starts, but is then ended because of that write. */
static void compare_keys(const struct rollout_plan *p, const struct kv *kv, struct arena *arena,
                         struct kv_txn *txn)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + p->n_changes);
    txn->compares = memcpy(all, txn->compares, txn->n_compares * sizeof(*all));
    for (size_t i = 0; i < p->n_changes && txn->n_compares < KV_OPS_MAX; i++) {
        const struct kv_version *v = kv_get(kv, p->changes[i].key, 0);
        all[txn->n_compares++] = (struct kv_compare){ .key = p->changes[i].key,
                                                      .target = KV_IF_MOD,
                                                      .result = KV_IF_EQUAL,
                                                      .number = v ? v->mod_revision : 0 };
    }
}

const char *rollout_build_start_txn(struct rollout_start *s, const struct kv *kv,
                                    struct arena *arena, struct kv_txn *out)
{
    struct change_set *c = s->set;
    struct rollout *r = &s->rollout;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, c->n + c->n_ops + 3);
    size_t n = c->n_ops;
    struct auth_names holders = { NULL, 0 };
    draft_add_key_holders(c, kv, draft_caller(c->world), arena, &holders);
    r->plan.key_holders = holders.items;
    r->plan.n_key_holders = holders.n;
    r->text = rollout_plan_encode(&r->plan, arena);
    if (r->text.len > ROLLOUT_PLAN_BYTES_MAX)
        return "the plan has more than 64 KiB";
    memcpy(ops, c->ops, n * sizeof(*ops));
    ops[n++] = put_op(rollout_build_store_key(KEYS_ROLLOUT, r->id, "", arena), r->text, KV_JSON);
    ops[n++] = state_op(r->id, &r->state, arena);
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (!x->deletes)
            ops[n++] = put_op(staged_key(r->id, false, x->key, arena), x->value, x->type);
    /* Also write the key "confman/fence". Every validated write requires that key to be unchanged
     * since its validation (guard/write_order.c). So a concurrent write that changes one of the
     * rollout's keys, or makes a value depend on one, is validated again, this time with the
     * rollout running. */
    ops[n++] = put_op(keys_prefix(KEYS_FENCE), SPAN_NONE, 0);
    CHECK(n <= KV_OPS_MAX);
    *out = (struct kv_txn){ c->txn.compares, ops, NULL, c->txn.n_compares, n, 0 };
    compare_keys(&r->plan, kv, arena, out);
    return check_mixes(s, kv, arena);
}

/* ---- steps ---- */

static const struct kv_version *staged_value(const struct rollout *r, struct span key,
                                             const struct kv *kv, struct arena *arena)
{
    const struct kv_version *v = kv_get(kv, staged_key(r->id, false, key, arena), 0);
    CHECK(v); /* the caller has checked that all staged values exist */
    return v;
}

/* Builds the transaction that completes a rollout by writing its new values to their keys. The
 * values are validated again, because schemas and guards may have changed since the rollout
 * started. Returns an error message, or NULL. */
static const char *build_final_txn(const struct rollout *r, struct change_set *c,
                                   const struct kv *kv, struct arena *arena, struct kv_txn *txn)
{
    struct config_write_options consent = { .confirmed = r->plan.confirmed,
                                            .forced = r->plan.forced,
                                            .approvals = r->plan.approvals,
                                            .accepted = true,
                                            .rollout = true };
    struct change_outcome out;
    struct kv_txn guards;
    c->log = r->plan.change_log;
    change_set_check_versions(c, kv, arena);
    change_set_build_txn(c, arena, &out);
    if (out.kind != OUTCOME_WRITES)
        return "it cannot be written as one transaction";
    *txn = c->txn;
    enum err e = config_validate_txn(c->world, &consent, kv, txn, arena, &guards, &out.faults);
    if (e == ERR_OK || !out.faults.n)
        return e == ERR_OK ? NULL : err_native_text(e);
    return arena_format(arena, "%.*s cannot be written: %.*s", SPAN_ARG(out.faults.items->key),
                        SPAN_ARG(out.faults.items->message));
}

static bool has_gate(const struct rollout_plan *p, const struct rollout_gate *g)
{
    for (const struct rollout_gate *own = p->gates; own < p->gates + p->n_gates; own++)
        if (own->kind == g->kind && own->persons >= g->persons && span_equal(own->text, g->text) &&
            span_equal(own->min, g->min) && span_equal(own->max, g->max))
            return true;
    return false;
}

/* Returns the number of waves that a guard's rollout plan requires. If the plan lists no waves,
 * that is two. Otherwise it is the number of listed waves, plus one if the last of them does not
 * cover all clients. */
static size_t required_waves(const struct rollout_plan *p)
{
    return p->n_waves ? p->n_waves + !rollout_wave_targets_all_clients(&p->waves[p->n_waves - 1])
                      : 2;
}

static const char *check_reached_plans(const struct rollout *r, const struct change_set *c,
                                       const struct kv *kv, struct arena *arena)
{
    struct guard_requirements demands = guard_find_demands(c, kv, GUARD_ROLLOUT, arena);
    if (!demands.guarded)
        return NULL;
    struct rollout_plan *wanted = ARENA_NEW(arena, struct rollout_plan);
    bool fixed;
    wanted->environments = r->plan.environments;
    wanted->n_environments = r->plan.n_environments;
    const char *why = guard_merge_required_rollout_plans(
        impact_compute_for_change_set(c, kv, arena), wanted, &fixed, arena);
    if (why)
        return why;
    if (r->plan.n_environments && wanted->n_environments > r->plan.n_environments)
        return "it now reaches a guard in an environment whose clients its waves do not count: "
               "abort it, and start it again";
    for (size_t i = 0; i < wanted->n_gates; i++)
        if (!has_gate(&r->plan, &wanted->gates[i]))
            return "it now reaches a guard whose gates it lacks: abort it, and start it again";
    if (fixed ? count_leading_waves(&r->plan) < required_waves(wanted) ||
                    r->plan.bake_s < wanted->bake_s
              : check_staged(&r->plan, !r->state.n_waves || r->state.selection.limited) &&
                    !may_skip_stages(c->world, &demands))
        return "it now reaches a guard that requires more waves or a longer bake time: abort it, "
               "and start it again";
    return NULL;
}

static bool is_approved(const struct change_set *c, const struct kv *kv, const struct draft *d,
                        bool author_too, struct arena *arena)
{
    const struct draft_event *given[DRAFT_EVENTS_MAX];
    size_t n = draft_collect_approvals(c, kv, d, author_too, given, arena);
    return !draft_tally_approvals(c, kv, d, given, n, arena).missing;
}

/* Returns an error message if a running rollout no longer satisfies its guards, or NULL. Since its
 * start, a guard may have been added or tightened, or have come to apply through a new reference or
 * parent. The rollout's draft may also have lost approvals. */
static const char *check_reached_guards(const struct rollout *r, const struct change_set *c,
                                        const struct kv *kv, struct arena *arena)
{
    struct guard_requirements demands = guard_find_demands(c, kv, GUARD_APPROVALS, arena);
    struct draft d;
    if (demands.over)
        return IMPACT_OVER_MESSAGE;
    bool found = r->plan.draft && draft_find(kv, r->plan.draft, arena, &d);
    if (found)
        draft_load_events(kv, &d, arena);
    if (!demands.approvals || (found && is_approved(c, kv, &d, demands.author_too, arena)))
        return check_reached_plans(r, c, kv, arena);
    if (found && draft_mark_outdated_approvals(c, kv, &d, arena))
        return "its draft now reaches other guarded values, or a value that it refers to or "
               "inherits has changed since it was approved: abort it, and have the draft approved "
               "again";
    if (found && !demands.indirect && demands.approvals <= r->plan.approvals)
        return "a reviewer of its draft may no longer approve: abort it, and have the draft "
               "approved again";
    if (found && demands.approvals <= r->plan.approvals)
        return "it now reaches a guard whose approvals it lacks, or a reviewer may no longer "
               "approve: abort it, and have the draft approved again";
    return "it now reaches a guard whose approvals it lacks: abort it, and propose a draft";
}

static const char *check_may_advance(const struct rollout *r, struct change_set *c,
                                     const struct kv *kv, struct arena *arena)
{
    if (authorize_write(c, r->plan.draft > 0, arena) != ERR_OK)
        return "the user who started it may no longer write its keys";
    if (!load_values(r, c, kv, arena))
        return "one of its new values is missing";
    const char *why = check_reached_guards(r, c, kv, arena);
    if (why)
        return why;
    /* Do not give the values to more clients if the final write would fail, for example because of
     * a new schema. */
    struct change_set *final = items_of(r, c->world, arena);
    struct kv_txn unused;
    CHECK(load_values(r, final, kv, arena));
    return build_final_txn(r, final, kv, arena, &unused);
}

static const char *add_mixes(const struct rollout *r, const struct rollout_state *next,
                             const struct kv *kv, struct arena *arena, struct kv_txn *txn)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, txn->n_success + r->plan.n_changes);
    struct span *mixes = arena_zero(arena, r->plan.n_changes * sizeof(*mixes));
    txn->success = memcpy(ops, txn->success, txn->n_success * sizeof(*ops));
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        struct span key = r->plan.changes[i].key, mix;
        if (!r->plan.changes[i].flag)
            continue;
        const char *why = rollout_build_percentage_split_flag(
            &r->plan, next, kv_value(kv_get(kv, key, 0)), kv_value(staged_value(r, key, kv, arena)),
            arena, &mix);
        if (why)
            return key_error_message(key, why, arena);
        ops[txn->n_success++] = put_op(staged_key(r->id, true, key, arena), mix, KV_JSON);
        mixes[i] = mix;
    }
    return check_shared_rules(&r->plan, mixes, kv, arena);
}

static void add_state_ops(struct change_set *c, const struct rollout *r,
                          const struct rollout_state *next, const struct kv *kv,
                          struct arena *arena)
{
    c->ops[c->n_ops++] = state_op(r->id, next, arena);
    c->guards[c->n_guards++] = (struct kv_compare){ .key = c->ops[0].put.key,
                                                    .target = KV_IF_MOD,
                                                    .result = KV_IF_EQUAL,
                                                    .number = r->state_revision };
    if (next->phase >= ROLLOUT_DONE) {
        c->ops[c->n_ops++] = delete_op(r->id, "/mix/", "/mix0", arena);
        draft_end_rollout(c, kv, r, next, arena);
    }
}

void rollout_build_txn_to_mark_rollout_done(const struct rollout *r,
                                            const struct rollout_state *next, const struct kv *kv,
                                            struct arena *arena, struct kv_txn *out)
{
    struct change_set *c = items_of(r, NULL, arena);
    CHECK(next->phase == ROLLOUT_DONE);
    add_state_ops(c, r, next, kv, arena);
    *out = (struct kv_txn){ c->guards, c->ops, NULL, c->n_guards, c->n_ops, 0 };
}

const char *rollout_build_state_transition_txn(const struct rollout *r,
                                               const struct rollout_state *next,
                                               const struct config_callbacks *callbacks,
                                               const struct kv *kv, struct arena *arena,
                                               struct kv_txn *out)
{
    struct change_set *c = items_of(r, callbacks, arena);
    bool done = next->phase == ROLLOUT_DONE, opens = next->n_waves > r->state.n_waves;
    bool forward =
        done || opens || memcmp(next->bounds, r->state.bounds, sizeof(next->bounds)) != 0;
    /* A request to skip ahead must pass the same checks as advancing. */
    if (forward || (next->skip && !r->state.skip)) {
        const char *why = check_may_advance(r, c, kv, arena);
        if (why)
            return why;
        /* Fail the transaction if a guard or schema changes before it commits. The rollout's final
         * write (`done`) needs no compares here, because its validation adds the same kind of
         * compares. */
        if (!done) {
            c->guards[c->n_guards++] = config_prefix_unchanged(kv, KEYS_GUARD);
            c->guards[c->n_guards++] = config_prefix_unchanged(kv, KEYS_SCHEMA);
        }
    }
    add_state_ops(c, r, next, kv, arena);
    if (done)
        return build_final_txn(r, c, kv, arena, out);
    *out = (struct kv_txn){ c->guards, c->ops, NULL, c->n_guards, c->n_ops, 0 };
    return opens && rollout_current_wave_selects_end_users(&r->plan, next)
               ? add_mixes(r, next, kv, arena, out)
               : NULL;
}

void rollout_build_unstage_txn(const struct rollout *r, struct arena *arena, struct kv_txn *txn)
{
    struct kv_op *op = ARENA_NEW(arena, struct kv_op);
    *op = delete_op(r->id, "/", "0", arena);
    txn->success = op;
    txn->n_success = 1;
}

bool rollout_build_prune_txn(const struct kv *kv, size_t keep, struct arena *arena,
                             struct kv_txn *out)
{
    struct kv_range_result all = rollout_list_state_records(kv, 0, arena);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2 * PRUNE_MAX);
    size_t n = 0, ended = 0;
    for (size_t i = all.n; i-- > 0 && n < 2 * PRUNE_MAX;) {
        if (!rollout_encoded_state_is_finished(kv_value(all.items[i])) || ++ended <= keep)
            continue;
        ops[n++] = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = kv_key(all.items[i]) } };
        ops[n++] = delete_op(rollout_id_from_state_key(all.items[i]), "", "0", arena);
    }
    *out = (struct kv_txn){ .success = ops, .n_success = n };
    return n > 0;
}
