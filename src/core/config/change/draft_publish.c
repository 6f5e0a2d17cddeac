/* Publishes drafts: at once, as a rollout, or at a scheduled time. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/rollout.h"
#include "core/config/guard/impact.h"
#include "core/config/restore/secret_draft.h"
#include "core/flagset/flagset.h"

static void require_publisher(struct change_set *c, struct arena *arena)
{
    enum err e = draft_authorize_publish(c);
    const char *why = e == ERR_OK ? NULL : draft_explain_publish_denial(c, arena);
    if (why)
        draft_add_error(c, e, why);
    else
        draft_add_error_if_failed(c, e);
}

static void add_approvals_error(struct change_set *c, const struct draft *d, size_t given,
                                const struct draft_tally *tally, bool author_too,
                                struct arena *arena)
{
    const char *note = author_too ? "" : "; nobody who proposed or edited it counts";
    for (size_t i = 0; i < d->n_events; i++)
        if (d->events[i].outdated)
            note = "; since it was approved, it has come to reach other guarded values, or a "
                   "value that it refers to or inherits has changed: have it approved again";
    draft_add_error(c, ERR_DRAFT_STATE,
                    arena_format(arena, "%s%s", draft_describe_tally(tally, given, arena), note));
}

/* If a large draft leaves no room for one compare per approval, one range covers all events. */
static void require_approvals_unchanged(struct change_set *c, const struct draft *d,
                                        const struct kv *kv, const struct draft_event **approvals,
                                        size_t n, struct arena *arena)
{
    size_t others = c->n + c->n_guards + 2 /* the record and state */ + CONFIG_RULE_COMPARES +
                    FENCE_COMPARES_MIN + 1 /* the flags, for a new parent */;
    if (others + n <= KV_OPS_MAX && n <= GUARD_APPROVALS_MAX) {
        for (size_t i = 0; i < n; i++)
            draft_add_compare(c, arena_copy(arena, kv_key(approvals[i]->stands)),
                              approvals[i]->stands);
        return;
    }
    draft_require_no_new_events(c, d, kv, arena);
}

static bool has_schema_approval(const struct change_set *c, const struct draft_event **approvals,
                                size_t n, struct arena *arena)
{
    struct change_set schemas = { .world = c->world };
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (span_starts(x->key, keys_prefix(KEYS_SCHEMA)))
            *change_set_add_item(&schemas, arena) = *x;
    for (size_t i = 0; i < n && schemas.n; i++)
        if (draft_authorize_review_of_all_keys(&schemas, approvals[i]->by) == ERR_OK)
            return true;
    return false;
}

/* Checks the approvals, and adds compares so that they still exist at the commit. */
static void check_approvals(struct change_set *c, struct draft *d, const struct kv *kv,
                            struct arena *arena)
{
    const struct draft_event *approvals[DRAFT_EVENTS_MAX];
    struct draft_required_approvals g = draft_needed_approvals(c, kv, d);
    size_t given = draft_collect_approvals(c, kv, d, g.author_too, approvals, arena);
    struct draft_tally tally = draft_tally_approvals(c, kv, d, approvals, given, arena);
    c->consent->approvals = (int64_t)given;
    c->consent->schemas_approved = has_schema_approval(c, approvals, given, arena);
    if (g.over)
        draft_add_error(c, ERR_REFERENCE_LIMIT, IMPACT_OVER_MESSAGE);
    else if (tally.missing)
        add_approvals_error(c, d, given, &tally, g.author_too, arena);
    else if (!draft_author_may_propose(c, d, &g, kv, arena))
        draft_add_error(c, ERR_DRAFT_STATE, DRAFT_AUTHOR_MESSAGE);
    bool needs_all = tally.has_several || given < (size_t)g.approvals;
    require_approvals_unchanged(c, d, kv, approvals, needs_all ? given : (size_t)g.approvals,
                                arena);
}

static void check_conflicts(struct change_set *c, const struct draft *d, const struct kv *kv,
                            struct arena *arena)
{
    struct draft_conflicts found = draft_find_conflicts(c, d, kv, arena);
    for (size_t i = 0; i < c->n; i++)
        if (found.why[i])
            change_set_add_error(c, ERR_CONFLICT, c->items[i].pointer, found.why[i]);
    if (d->renames.len)
        draft_check_rename(c, d->renames, kv, arena);
    if (!found.first_replaced.len)
        return;
    /* A kill switch can be committed between this check and the draft's transaction. While guards
     * exist, the fence detects that. Otherwise it takes a compare, which needs read permission. */
    struct span end = ARENA_JOIN(arena, found.last_replaced, SPAN("\0"));
    if (config_authorize_read(c->world, found.first_replaced, end) == ERR_OK)
        draft_require_no_writes(c, found.first_replaced, end, kv);
}

/* Parses the items, and records an error for everything that prevents publishing the draft. */
static void check_publishable(struct change_set *c, struct draft *d, const struct kv *kv,
                              struct arena *arena)
{
    draft_load_changes(c, d, kv, arena);
    draft_load_events(kv, d, arena);
    require_publisher(c, arena);
    if (d->state == DRAFT_PUBLISHED || d->state == DRAFT_REJECTED)
        draft_add_error(c, ERR_DRAFT_STATE,
                        d->state == DRAFT_PUBLISHED ? "it is already published"
                        : d->rollback.happened
                            ? "it was rejected when its rollout was rolled back: propose it again"
                            : "it was rejected: propose it again");
    check_conflicts(c, d, kv, arena);
    check_approvals(c, d, kv, arena);
    draft_seal_secrets(c, d, kv, arena);
    /* These held at the proposal. Since then, only the drafts that it follows have written. */
    for (struct change *x = c->items; x < c->items + c->n; x++)
        x->has_version = x->must_exist = false;
}

/* Scheduled drafts keep their order, also if one is published early. */
static void require_turn(struct change_set *c, const struct draft *d, const struct kv *kv,
                         struct arena *arena)
{
    long long earlier = d->state == DRAFT_SCHEDULED ? draft_find_awaited(c, d, kv, arena) : 0;
    if (earlier)
        draft_add_error(
            c, ERR_DRAFT_STATE,
            arena_format(arena,
                         "draft %lld is scheduled to change the same key before it: publish "
                         "or cancel that one first",
                         earlier));
}

/* This time makes the draft a predecessor. */
static int64_t scheduled_ms(const struct draft *d)
{
    return d->state == DRAFT_SCHEDULED ? d->at_ms : 0;
}

static bool changes_nothing(const struct change_set *c, const struct kv *kv)
{
    for (size_t i = 0; i < c->n; i++)
        if (!change_is_applied(&c->items[i], kv))
            return false;
    return true;
}

void draft_publish(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena)
{
    check_publishable(c, d, kv, arena);
    require_turn(c, d, kv, arena);
    if (d->restores && !d->since_ms && changes_nothing(c, kv))
        draft_add_error(c, ERR_DRAFT_STATE,
                        "it would change nothing now: schedule it after the draft that it undoes");
    change_set_drop_noops(c, kv, arena);
    draft_require_unchanged(c, d, arena);
    draft_put_state(c, d, DRAFT_PUBLISHED, scheduled_ms(d), SPAN_NONE, arena);
}

static void require_one_txn(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    if (!c->n_faults && change_set_exceeds_one_txn(draft_copy_changed_items(c, kv, arena)))
        draft_add_error(
            c, ERR_CHANGES,
            "a draft of more than 120 changes, or 60 with a change_log, cannot be rolled "
            "out: publish it at once, or split it");
}

void draft_mark_rolling(struct change_set *c, struct draft *d, const struct kv *kv, int64_t rollout,
                        struct arena *arena)
{
    check_publishable(c, d, kv, arena);
    if (d->state == DRAFT_ROLLING)
        draft_add_error(c, ERR_DRAFT_STATE, "it is being rolled out already");
    require_turn(c, d, kv, arena);
    require_one_txn(c, kv, arena);
    draft_require_unchanged(c, d, arena);
    draft_put_state(c, d, DRAFT_ROLLING, scheduled_ms(d),
                    arena_format_span(arena, "rollout %lld", (long long)rollout), arena);
}

void draft_end_rollout(struct change_set *c, const struct kv *kv, const struct rollout *r,
                       const struct rollout_state *end, struct arena *arena)
{
    bool done = end->phase == ROLLOUT_DONE;
    struct draft d;
    if (!r->plan.draft || !draft_find(kv, r->plan.draft, arena, &d) ||
        !draft_awaits_rollout_result(kv, &d, r, done, arena))
        return;
    d.rollback = draft_describe_rollback(r->id, end);
    draft_add_compare(c, draft_key(arena, d.id, "/state"), d.state_key);
    draft_put_state(c, &d, done ? DRAFT_PUBLISHED : DRAFT_REJECTED, done ? d.at_ms : 0, end->why,
                    arena);
}

/* ---- scheduling ---- */

/* Returns the changes that a guard can require a rollout for. Switching a flag off needs none. */
static struct change_set without_switch_offs(const struct change_set *c, struct arena *arena)
{
    struct change_set some = { .world = c->world, .ignores_values = c->ignores_values };
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (!span_starts(x->key, keys_prefix(KEYS_FLAG)) ||
            !flagset_is_flag_switched_off(x->value, arena))
            *change_set_add_item(&some, arena) = *x;
    return some;
}

/* Validates the write as if it were due. An active rollout can have ended by then, and an earlier
 * draft can have removed a reference. The planner has validated a large draft as a proposal. */
static enum err try_publication(const struct change_set *c, const struct draft *d, bool is_first,
                                const struct kv *kv, struct arena *arena, struct config_errors *why)
{
    struct change_set *tried = draft_copy_changed_items(c, kv, arena);
    struct config_callbacks world = *c->world;
    struct config_write_options consent = *c->consent;
    struct change_outcome out;
    world.rollouts = NULL;
    consent.forced |= !is_first;
    consent.rollout = c->draft->rolls_out;
    if ((d->restores || c->draft->validated) && !consent.rollout && !consent.now) {
        struct change_set staged = without_switch_offs(c, arena);
        if (guard_find_demands(&staged, kv, GUARD_ROLLOUT, arena).guarded)
            return ERR_GUARD_ROLLOUT;
    }
    change_set_build_txn(tried, arena, &out);
    return out.kind == OUTCOME_WRITES
               ? config_validate_txn(&world, &consent, kv, &tried->txn, arena, NULL, why)
               : ERR_OK;
}

static void check_schedulable(struct change_set *c, const struct draft *d, bool is_first,
                              const struct kv *kv, struct arena *arena)
{
    struct config_errors why = { 0 };
    enum err e = try_publication(c, d, is_first, kv, arena, &why);
    if (e == ERR_GUARD_ROLLOUT && !c->draft->rolls_out)
        draft_add_error(c, e, "a guard requires a rollout: schedule it with --rollout");
    else if (e == ERR_GUARD_DELETES)
        draft_add_error(
            c, ERR_BAD_REQUEST,
            "the draft exceeds a guard's deletion limit, so it cannot be scheduled: publish "
            "it with confman draft publish --confirm");
    else if (e != ERR_OK)
        draft_add_error(c, e,
                        arena_format(arena, "it would fail at its time: %s%s%.*s",
                                     err_native_text(e), why.n ? ": " : "",
                                     SPAN_ARG(why.n ? why.items[0].message : SPAN(""))));
}

static void check_rollout(struct change_set *c, bool follows, const struct kv *kv,
                          struct arena *arena)
{
    if (c->consent->now)
        draft_add_error(c, ERR_BAD_REQUEST, "now=true skips a rollout, so it excludes /rollout");
    require_one_txn(c, kv, arena);
    for (size_t i = 0; i < c->n && !c->n_faults; i++) {
        const struct change *x = &c->items[i];
        const char *why = rollout_why_unfit(x, follows || kv_get(kv, x->key, 0), arena);
        if (why && (follows || !change_is_applied(x, kv)))
            draft_add_error(c, ERR_ROLLOUT_INVALID, why);
    }
}

static void check_neighbors(struct change_set *c, const struct draft *d,
                            const struct draft_neighbors *others, const struct kv *kv)
{
    if (others->refusal)
        draft_add_error(c, ERR_DRAFT_STATE, others->refusal);
    else if (d->restores && !others->n_earlier && changes_nothing(c, kv))
        draft_add_error(c, ERR_DRAFT_STATE,
                        "it would change nothing at that time: schedule it after the draft that it "
                        "undoes");
    change_set_warn(c, others->warning);
}

void draft_schedule(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena)
{
    check_publishable(c, d, kv, arena);
    if (c->draft->at_ms <= c->now_ms)
        change_set_add_error(c, ERR_BAD_REQUEST, SPAN("/at"), "must be later than now");
    if (!c->n_faults) {
        struct draft_neighbors others = draft_find_neighbors(c, d, c->draft->at_ms, kv, arena);
        const char *harm = draft_explain_harm_of_move(c, d, c->draft->at_ms, kv, arena);
        if (harm)
            others.refusal = harm;
        check_neighbors(c, d, &others, kv);
        if (c->draft->rolls_out)
            check_rollout(c, others.n_earlier > 0, kv, arena);
        if (!c->n_faults)
            check_schedulable(c, d, others.is_first, kv, arena);
    }
    c->n = 0;
    draft_require_unchanged(c, d, arena);
    draft_put_state(c, d, DRAFT_SCHEDULED, c->draft->at_ms, SPAN_NONE, arena);
}

/* ---- large drafts ---- */

/* The plan function that publishes a draft, or only validates it for a schedule. */
static enum err plan_publication(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct change_outcome refusal;
    struct draft d;
    c->n_ops = c->n_guards = 0;
    if (!draft_find_requested(c, kv, arena, &d, &refusal))
        return refusal.err;
    if (d.state == DRAFT_ROLLING)
        return ERR_DRAFT_STATE;
    if (c->draft->verb == DRAFT_PUBLISH)
        draft_publish(c, &d, kv, arena);
    else
        check_publishable(c, &d, kv, arena);
    /* These point into the stored draft, which may be gone by the next step. */
    c->log = arena_copy(arena, c->log);
    c->environment = arena_copy(arena, c->environment);
    return draft_authorize_view(c, &d, arena);
}

static bool exceeds_one_txn(const struct change_set *c, const struct draft *d, struct arena *arena)
{
    if (d->changes->n > TXN_CHANGES_MAX)
        return true;
    struct change_set stored = draft_stored_changes(c, d, arena);
    return change_set_exceeds_one_txn(&stored);
}

bool draft_needs_planner(struct change_set *c, const struct draft *d, struct arena *arena)
{
    bool schedules = c->draft->verb == DRAFT_SCHEDULE;
    if (schedules) /* Nobody will be there to confirm a mass deletion. */
        c->consent->confirmed = false;
    if ((c->draft->verb != DRAFT_PUBLISH && !schedules) || c->draft->validated ||
        !exceeds_one_txn(c, d, arena))
        return false;
    c->plan = plan_publication;
    return true;
}

/* ---- scheduled publication ---- */

const char *draft_request_due_publication(struct change_set *c, const struct kv *kv,
                                          const struct kv_version *due, struct arena *arena,
                                          struct span *author)
{
    struct draft d;
    int64_t at_ms, id;
    *author = SPAN_NONE;
    if (!draft_parse_schedule_key(kv_key(due), &at_ms, &id) || !draft_find(kv, id, arena, &d) ||
        d.state != DRAFT_SCHEDULED || d.at_ms != at_ms)
        return "there is no draft that is scheduled for this time";
    /* Edits through this API reset the state. A record that is newer than its state was written
     * through another API, so the user who scheduled the draft has not seen it. An edit by another
     * home region may be older than the state, but has a different number. */
    if (draft_key_is_newer(d.record, d.state_key) ||
        (d.scheduled_edit && d.scheduled_edit != kv_version(d.record)))
        return "it was edited after it was scheduled";
    *author = arena_copy(arena, kv_author(kv, d.state_key));
    if (draft_user_has_ended_since(c->world, kv, *author, d.state_key))
        return DRAFT_SCHEDULER_ENDED;
    c->consent->forced = d.forced;
    c->consent->now = d.now;
    struct change_set changes = draft_stored_changes(c, &d, arena);
    if (draft_find_awaited(&changes, &d, kv, arena))
        return NULL;
    c->draft = ARENA_NEW(arena, struct draft_request);
    *c->draft =
        (struct draft_request){ .verb = DRAFT_PUBLISH,
                                .id = id,
                                .edit = kv_version(d.record),
                                .rolls_out = d.rolls_out && !changes_nothing(&changes, kv) };
    return NULL;
}

void draft_build_due_failure_txn(struct change_set *c, const struct kv *kv,
                                 const struct kv_version *due, const char *why, struct arena *arena)
{
    struct change_outcome out;
    struct draft d;
    int64_t at_ms, id;
    if (draft_parse_schedule_key(kv_key(due), &at_ms, &id) && draft_find(kv, id, arena, &d) &&
        d.state == DRAFT_SCHEDULED && d.at_ms == at_ms) {
        draft_require_unchanged(c, &d, arena);
        draft_put_state(c, &d, DRAFT_FAILED, 0, span_text(why), arena);
    } else {
        draft_add_delete(c, kv_key(due));
    }
    change_set_build_txn(c, arena, &out);
    CHECK(out.kind == OUTCOME_WRITES);
}
