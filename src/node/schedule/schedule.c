/* Publishes scheduled drafts. The leader publishes each due draft as one transaction, with the
 * current permissions of the user who scheduled it. Drafts are proposed one at a time, so that each
 * is validated against the result of the previous one.
 *
 * A new leader needs no state from the previous one. Each scheduled draft has a key that the
 * publishing transaction deletes, so the next leader finds the remaining drafts, and two leaders
 * cannot publish the same draft twice.
 *
 * Drafts that are due together are ordered by time and ID. One that loses a race with another write
 * is retried after the others, but those that share a key with it wait. */
#include "node/schedule/schedule.h"
#include "base/check.h"
#include "core/config/change/planner.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/rollout/rollout.h"

enum {
    DUE_RETRY_MS = 2000, /* delay before a draft whose proposal has failed is proposed again */
    STEP_US = 1000,      /* the time for planning a large draft in one loop iteration */
    /* That time doubles whenever other writes make the planner repeat work. After this many
     * repetitions, the other due drafts get their turn. */
    ROUNDS_MAX = 7,
    OLD_MAX = 64,        /* old drafts removed at once */
    OLD_SCAN_MS = 2000,  /* interval between scans for old drafts */
    /* Interval between scans for old drafts if the store has not changed since the last scan. */
    OLD_IDLE_SCAN_MS = 60000,
};

/* A due draft whose request is being prepared. That takes several loop iterations if the draft is
 * large, or starts a rollout. */
struct publication {
    struct arena arena;
    /* Its entry in the schedule, which every action that ends or moves the schedule writes. */
    struct span due_key;
    int64_t due_revision;
    struct change_author asker;
    struct config_callbacks world;
    struct config_write_options consent;
    struct change_set set;
    struct change_planner *planner;
    struct scheduled_rollout *rollout;
};

struct draft_scheduler {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    /* The key at which the scan for due drafts continues; empty between scans. */
    struct buf cursor;
    struct publication *current; /* may be NULL */
    int64_t retry_ms; /* Earliest time of the next scan. */
    /* If the pending proposal marks its draft as failed, the fields of the warning to log once it
     * commits. Otherwise empty. */
    struct buf failure;
    /* Time and store revision of the last scan for drafts that are past their retention. */
    int64_t tidied_ms, tidied;
};

static const char *explain_refusal(const struct change_set *c, const struct change_outcome *out)
{
    if (c->n_faults)
        return c->faults[0].detail;
    if (out->kind != OUTCOME_RULE_VIOLATED)
        return out->detail ? out->detail : err_native_text(out->err);
    if (out->err == ERR_GUARD_ROLLOUT)
        return "a guard now requires a rollout: start one with confman rollout start --draft";
    return out->err == ERR_ROLLOUT_UNDER_WAY
               ? "one of its keys is being rolled out"
               : "what it would write is refused by a schema or a guard";
}

/* Validates and authorizes the planned transaction, as the request r. Returns NULL on success, or
 * the reason for rejecting it. */
static const char *prepare_write(struct node *n, struct publication *p, struct request *r)
{
    const struct kv *kv = n->machine.kv;
    struct change_set *c = &p->set;
    struct change_author *asker = &p->asker;
    struct kv_txn guards;
    struct change_outcome out;
    *r = (struct request){ .type = REQUEST_TXN, .txn = c->txn, .basis = c->basis };
    enum err e = request_check(r, &n->turn);
    if (e == ERR_OK)
        e = authorize_request_as_change_author(asker, r);
    if (e != ERR_OK)
        return err_native_text(e);
    if (p->planner)
        config_txn_require_fence_key_unchanged(kv, &r->txn, &n->turn);
    config_validate_request(c->world, c->consent, c, false, kv, r, &n->turn, &guards, &out);
    if (out.kind != OUTCOME_WRITES)
        return explain_refusal(c, &out);
    if (p->planner && !machine_puts_fence(r))
        config_txn_add_fence(&r->txn, &n->turn);
    e = authorize_request_as_change_author(asker, r);
    /* With the highest auth revision, a change to another user does not outdate the write. */
    r->auth_revision = REQUEST_BY_NODE - 1;
    /* A draft that a quota refuses must fail now, or it would be retried forever. */
    if (e == ERR_OK && replica_is_over_quota(n, r))
        e = ERR_NOSPACE;
    if (e == ERR_OK && replica_dry_run(n, r) == ERR_QUOTA_EXCEEDED)
        e = ERR_QUOTA_EXCEEDED;
    return e == ERR_OK ? NULL : err_native_text(e);
}

/* Returns why the draft cannot be published, or NULL. The request's type stays REQUEST_NONE if
 * further steps are needed. */
static const char *prepare_publish(struct node *n, struct publication *p, struct request *r)
{
    struct change_set *c = &p->set;
    struct change_outcome out;
    *r = (struct request){ .type = REQUEST_NONE, .author = p->asker.author };
    if (c->draft->rolls_out) {
        rollout_scheduled_prepare(n, &p->rollout, c, &p->arena, r, &out);
        return out.kind == OUTCOME_WRITES ? NULL : explain_refusal(c, &out);
    }
    change_set_plan_and_build_txn(c, n->machine.kv, &p->arena, &out);
    if (out.kind == OUTCOME_LARGE && !p->planner) {
        p->planner = change_planner_open(c, &n->alloc);
        return NULL;
    }
    return out.kind == OUTCOME_WRITES ? prepare_write(n, p, r) : explain_refusal(c, &out);
}

/* Builds the request that records on the draft why it was not published. */
static void prepare_failure(struct node *n, const struct kv_version *due, const char *why,
                            struct request *r)
{
    struct change_set c = { .now_ms = loop_wall_ms(n->loop) };
    change_set_init(&c, &n->turn);
    draft_build_due_failure_txn(&c, n->machine.kv, due, why, &n->turn);
    *r = (struct request){ .type = REQUEST_TXN,
                           .txn = c.txn,
                           .author = SPAN("schedule"),
                           .auth_revision = REQUEST_BY_NODE };
}

static void on_replied(struct waiter *waiter, const struct reply *reply)
{
    struct draft_scheduler *s = (struct draft_scheduler *)waiter;
    struct node *n = s->node;
    if (reply->err != ERR_OK || !reply->txn.succeeded) {
        s->retry_ms = loop_now_ms(n->loop) + DUE_RETRY_MS;
    } else if (s->failure.len) {
        n->metrics.drafts_failed++;
        slog(SLOG_WARN, "a draft that was scheduled is not published", "%.*s",
             SPAN_ARG(buf_all(&s->failure)));
    } else {
        n->metrics.drafts_due++;
    }
    node_schedule_immediate_loop_iteration(n);
}

static void end_publication(struct node *n)
{
    struct publication *p = n->state.scheduler->current;
    if (!p)
        return;
    if (p->planner)
        change_planner_close(p->planner);
    rollout_scheduled_close(p->rollout);
    arena_close(&p->arena);
    mem_free(&n->alloc, p, sizeof(*p));
    n->state.scheduler->current = NULL;
    node_schedule_immediate_loop_iteration(n);
}

/* Proposes the publication `r`, or else records the reason `why`. */
static void propose_draft(struct node *n, const struct kv_version *due, struct request r,
                          const char *why)
{
    static const struct waiter_ops ops = { .replied = on_replied };
    struct draft_scheduler *s = n->state.scheduler;
    if (why)
        prepare_failure(n, due, why, &r);
    s->waiter.ops = &ops;
    s->node = n;
    buf_reset(&s->failure);
    if (why)
        buf_format(&s->failure, "due=%s why=%s", slog_quote(arena_text(&n->turn, kv_key(due))),
                   slog_quote(why));
    if (replica_propose(n, &r, NULL, 0) != ERR_OK) {
        buf_reset(&s->cursor);
        return;
    }
    replica_await_last_proposal(n, &s->waiter);
    static const char *const names[] = { "about_user", "reason" };
    const struct span values[] = { s->current->asker.author, why ? span_text(why) : SPAN_NONE };
    audit_log_internal_write_with_fields(n, &r, "schedule", names, values, why ? 2 : 0);
}

static void try_to_publish(struct node *n, const struct kv_version *due)
{
    struct request r;
    const char *why = prepare_publish(n, n->state.scheduler->current, &r);
    if (!why && r.type == REQUEST_NONE) {
        node_schedule_immediate_loop_iteration(n);
        return;
    }
    propose_draft(n, due, r, why);
    end_publication(n);
}

static void begin_publication(struct node *n, const struct kv_version *due)
{
    struct publication *p = n->state.scheduler->current = mem_zero(&n->alloc, sizeof(*p));
    arena_open(&p->arena, &n->alloc);
    p->due_key = arena_copy(&p->arena, kv_key(due));
    p->due_revision = due->mod_revision;
    p->asker.node = n;
    p->world = config_callbacks_as_author(&p->asker);
    p->set.world = &p->world;
    p->set.consent = &p->consent;
    p->set.now_ms = loop_wall_ms(n->loop);
    change_set_init(&p->set, &p->arena);
    const char *why =
        draft_request_due_publication(&p->set, n->machine.kv, due, &p->arena, &p->asker.author);
    if (why)
        propose_draft(n, due, (struct request){ .type = REQUEST_NONE }, why);
    if (why || !p->set.draft)
        end_publication(n);
    else
        try_to_publish(n, due);
}

/* Returns the first schedule entry at or after the key `from`, or NULL if it is not due. */
static const struct kv_version *find_due(struct node *n, struct span from)
{
    struct kv_range next = { .key = from,
                             .range_end = keys_prefix_end(KEYS_DRAFT_DUE),
                             .limit = 1 };
    struct kv_range_result found;
    if (!replica_is_home_region_leader(n) || transfer_is_loading_snapshot(n) ||
        !cluster_can_serve_reads(n) || !replica_clock_is_trusted(n))
        return NULL;
    enum err e = kv_range(n->machine.kv, &next, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found.n && draft_scheduled_time_ms(found.items[0]) <= loop_wall_ms(n->loop)
               ? found.items[0]
               : NULL;
}

/* Proposes the next due draft, if a scan for due drafts is running. */
static void publish_next_draft(struct node *n)
{
    struct draft_scheduler *s = n->state.scheduler;
    if (!s->cursor.len || s->waiter.waiting || s->current)
        return;
    const struct kv_version *due = find_due(n, buf_all(&s->cursor));
    buf_reset(&s->cursor);
    if (!due)
        return;
    buf_span(&s->cursor, kv_key(due));
    buf_u8(&s->cursor, 0);
    begin_publication(n, due);
}

/* Continues the current publication. Returns false if there is nothing to do now. */
static bool continue_publication(struct node *n)
{
    struct publication *p = n->state.scheduler->current;
    if (!p || rollout_scheduled_is_counting(p->rollout))
        return false;
    const struct kv_version *due = find_due(n, p->due_key);
    unsigned rounds = p->planner ? change_planner_rounds(p->planner) : 0;
    if (!due || !span_equal(kv_key(due), p->due_key) || due->mod_revision != p->due_revision ||
        rounds > ROUNDS_MAX) {
        end_publication(n);
        return true;
    }
    bool is_planning = p->planner != NULL;
    p->world = config_callbacks_as_author(&p->asker);
    loop_spend(n->loop, STEP_US << rounds);
    do
        is_planning = is_planning && change_planner_step(p->planner, n->machine.kv);
    while (is_planning && loop_left(n->loop));
    if (!is_planning)
        try_to_publish(n, due);
    return true;
}

/* On the leader, starts a scan for due drafts. */
static void publish_due_drafts(struct node *n)
{
    struct draft_scheduler *s = n->state.scheduler;
    if (!s->cursor.len && loop_now_ms(n->loop) >= s->retry_ms)
        buf_span(&s->cursor, keys_prefix(KEYS_DRAFT_DUE));
    publish_next_draft(n);
}

/* Removes finished drafts that are past their retention. Runs only on a leader that has applied its
 * whole log, because a longer retention may be stored there. */
static void remove_old_drafts(struct node *n)
{
    struct draft_scheduler *s = n->state.scheduler;
    int64_t now = loop_now_ms(n->loop), revision = kv_revision(n->machine.kv);
    int64_t days = n->params.drafts_keep_days;
    if (!replica_is_home_region_leader(n) || transfer_is_loading_snapshot(n) ||
        !replica_is_caught_up_leader(n) || !replica_clock_is_trusted(n) ||
        now < s->tidied_ms + (revision == s->tidied ? OLD_IDLE_SCAN_MS : OLD_SCAN_MS))
        return;
    s->tidied_ms = now;
    s->tidied = revision;
    struct request *old = ARENA_ARRAY(&n->turn, struct request, OLD_MAX);
    int64_t before_ms = days ? loop_wall_ms(n->loop) - days * 86400000 : INT64_MIN;
    size_t count = draft_build_retention_txns(
        n->machine.kv, before_ms, (size_t)n->params.drafts_keep, &n->turn, old, OLD_MAX);
    for (size_t i = 0; i < count; i++) {
        old[i].author = SPAN("retention");
        old[i].auth_revision = REQUEST_BY_NODE;
        if (replica_propose(n, &old[i], NULL, 0) != ERR_OK)
            return;
        audit_log_internal_write(n, &old[i], "retention");
        replica_add_to_metric_on_commit(n, &n->metrics.drafts_put_away, 1);
    }
}

static bool open_scheduler(struct node *n)
{
    struct draft_scheduler *s = n->state.scheduler = mem_zero(&n->alloc, sizeof(*s));
    buf_open(&s->cursor, &n->alloc);
    buf_open(&s->failure, &n->alloc);
    return true;
}

static void close_scheduler(struct node *n)
{
    struct draft_scheduler *s = n->state.scheduler;
    end_publication(n);
    buf_close(&s->cursor);
    buf_close(&s->failure);
    mem_free(&n->alloc, s, sizeof(*s));
}

static bool on_iteration(struct node *n)
{
    publish_next_draft(n);
    return false;
}

static void on_tick(struct node *n)
{
    publish_due_drafts(n);
    remove_old_drafts(n);
}

const struct subsystem schedule_subsystem = {
    .name = "schedule",
    .open = open_scheduler,
    .end = end_publication,
    .close = close_scheduler,
    .runs_while_loading = true,
    .iteration = on_iteration,
    .step = continue_publication,
    .tick = on_tick,
};
