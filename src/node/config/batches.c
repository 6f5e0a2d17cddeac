/* Batches: imports and rollbacks of any size, which the leader writes in steps of one transaction
 * each (see "batches" in core/config).
 *
 * A new leader needs no state from the previous one, because each remaining step is stored under
 * its own key. Several steps are in flight at once; each is conditional on its key, so none is
 * written twice. Batches are served round-robin, so that a small batch does not wait for a large
 * one. */
#include <stddef.h>
#include <stdio.h>
#include "base/check.h"
#include "core/config/change/batch_verify.h"
#include "node/config/config_int.h"

enum {
    IN_FLIGHT_MAX = 3, /* most transactions of batches that are proposed but not yet applied */
    RETRY_MS = 300,    /* retry delay after a step could not be written */
    /* A batch whose steps have not all been stored after this long is abandoned. */
    STORING_MS = 600000,
    PAUSE_MS = 2, /* pause between steps while other clients are being served */
    CLEANUP_MS = 10000,
    ERROR_TEXT_MAX = 400,
};

struct flight {
    struct waiter waiter;
    struct node *node;
    int64_t id; /* batch ID; 0 if this slot is free */
};

struct running {
    /* True if the batch's most recently proposed step writes the fence key. The next step has a
     * compare on that key, so it cannot be proposed until this write has been applied. */
    bool fenced;
    bool step_failed; /* A step was not written, and must be repeated before the batch goes on. */
    int64_t id;
    struct buf from; /* The key at which the search for the batch's next stored step continues. */
    int flying;
    int64_t again_ms; /* the batch is skipped until this time */
    struct batch_verification verification;
    struct draft_permit permit;
};

struct batches {
    struct flight flights[IN_FLIGHT_MAX];
    VEC(struct running) running;
    size_t turn;
    bool looked;      /* True if the list `running` is up to date with the store. */
    int64_t again_ms; /* no step is attempted until this time */
    int64_t tidy_ms;
    struct loop_timer rest;
};

/* ---- the list of running batches ---- */

static void close_running(struct running *r)
{
    buf_close(&r->from);
    batch_verification_close(&r->verification);
}

static void clear_running(struct batches *b)
{
    for (size_t i = 0; i < b->running.n; i++)
        close_running(&b->running.items[i]);
    b->running.n = 0;
    b->looked = false;
}

static struct running *running_of(struct batches *b, int64_t id)
{
    for (size_t i = 0; i < b->running.n; i++)
        if (b->running.items[i].id == id)
            return &b->running.items[i];
    return NULL;
}

static void refresh_running(struct node *n, struct batches *b)
{
    struct batch *all = ARENA_ARRAY(&n->turn, struct batch, 2 * BATCHES_KEPT);
    size_t count = batch_list(n->machine.kv, 0, 2 * BATCHES_KEPT, &n->turn, all), kept = 0;
    for (size_t i = 0; i < b->running.n; i++) {
        bool runs = false;
        for (size_t k = 0; k < count; k++)
            runs = runs || (all[k].id == b->running.items[i].id && all[k].state == BATCH_RUNNING);
        if (runs)
            b->running.items[kept++] = b->running.items[i];
        else
            close_running(&b->running.items[i]);
    }
    b->running.n = kept;
    for (size_t k = count; k-- > 0 && b->running.n < BATCHES_RUNNING_MAX;) {
        if (all[k].state != BATCH_RUNNING || running_of(b, all[k].id))
            continue;
        struct running r = { .id = all[k].id };
        buf_open(&r.from, &n->alloc);
        batch_verification_open(&r.verification, &n->alloc);
        VEC_PUSH(&b->running, &n->alloc, r);
    }
    b->looked = true;
}

/* ---- one step ---- */

static const char *rejection_text(struct node *n, const struct change_outcome *out)
{
    char text[ERROR_TEXT_MAX];
    if (!out->faults.n)
        return err_native_text(out->err);
    const struct config_error *f = &out->faults.items[0];
    if (!f->key.len)
        return arena_text(&n->turn, f->message);
    snprintf(text, sizeof(text), "%.*s in %.*s: %.*s", SPAN_ARG(f->key), SPAN_ARG(f->environment),
             SPAN_ARG(f->message));
    return arena_text(&n->turn, span_text(text));
}

/* Builds and validates the transaction for the batch's next step, in `r`. Returns NULL on success,
 * or the reason why the step is rejected.
 *
 * The batch's author needs permission to write the step's changes, or to publish them if they are a
 * draft's. The transaction's compare and last two operations only track progress, and need none. */
static const char *make_step(struct node *n, const struct batch *b, struct draft_permit *permit,
                             const struct kv_version *next, struct request *r)
{
    struct change_author requester = { n, kv_author(n->machine.kv, b->head) };
    struct config_callbacks callbacks = config_callbacks_as_author(&requester);
    struct config_write_options consent = {
        .batch_step = true, .confirmed = true, .forced = true, .now = !b->without_now
    };
    struct kv_txn guards;
    struct change_outcome out = { 0 };
    *r = (struct request){ .type = REQUEST_TXN };
    if (!batch_build_txn_to_apply_step(b, next, n->machine.kv, &n->turn, &r->txn))
        return "its stored data is damaged";
    const struct kv_op *bookkeeping = r->txn.success + r->txn.n_success - 2;
    r->txn.n_success -= 2;
    struct request unconditional = *r;
    unconditional.txn.n_compares = 0;
    enum err e = b->draft ? ERR_OK : authorize_request_as_change_author(&requester, &unconditional);
    if (e != ERR_OK)
        return err_native_text(e);
    const char *why =
        batch_permit_step(permit, &callbacks, b, next, n->machine.kv, &n->turn, &r->txn);
    if (why)
        return why;
    consent.approvals = b->draft ? permit->approvals : 0;
    out.err = batch_validate_step(&callbacks, b, consent.approvals, n->machine.kv, &r->txn,
                                  &n->turn, &out.faults);
    if (out.err != ERR_OK)
        return rejection_text(n, &out);
    /* Check the guards for each step, not only for the final result, because the batch may stop
     * after this step. */
    config_validate_request(&callbacks, &consent, NULL, false, n->machine.kv, r, &n->turn, &guards,
                            &out);
    if (out.kind != OUTCOME_WRITES)
        return rejection_text(n, &out);
    struct kv_op *ops = ARENA_ARRAY(&n->turn, struct kv_op, r->txn.n_success + 2);
    /* Order the transaction's operations: first the step's changes, then the two that record the
     * batch's progress. A put of the fence key, if there is one, must stay last. */
    size_t changes = r->txn.n_success - machine_puts_fence(r);
    memcpy(ops, r->txn.success, changes * sizeof(*ops));
    memcpy(ops + changes, bookkeeping, 2 * sizeof(*ops));
    memcpy(ops + changes + 2, r->txn.success + changes,
           (r->txn.n_success - changes) * sizeof(*ops));
    r->txn.success = ops;
    r->txn.n_success += 2;
    r->author = requester.author;
    r->auth_revision = REQUEST_BY_NODE;
    /* If the step would exceed the storage quota, fail it without raising the NOSPACE alarm. The
     * alarm would also block the write that marks the batch as stopped. */
    e = replica_is_over_quota(n, r) ? ERR_NOSPACE : request_check(r, &n->turn);
    return e == ERR_OK ? NULL : err_native_text(e);
}

/* Proposes the batch's final state. No reply is needed, because the outcome is visible in the
 * store. A lost proposal is repeated after RETRY_MS, but logged and counted only once. */
static void put_state(struct node *n, const struct batch *b, enum batch_state state,
                      const char *why)
{
    struct running *running = running_of(n->state.config->batches, b->id);
    if (!running)
        return;
    running->again_ms = loop_now_ms(n->loop) + RETRY_MS;
    struct batch next = *b;
    struct request r = { .type = REQUEST_TXN,
                         .author = kv_author(n->machine.kv, b->head),
                         .auth_revision = REQUEST_BY_NODE };
    next.state = state;
    next.why = why ? span_text(why) : SPAN_NONE;
    batch_build_txn_to_store_metadata(&next, &n->turn, &r.txn);
    (void)draft_follow_batch(&next, NULL, n->machine.kv, &n->turn, &r.txn);
    if (replica_propose(n, &r, NULL, 0) != ERR_OK)
        return;
    audit_log_internal_write(n, &r, "batch");
    replica_add_to_metric_on_commit(n, &n->metrics.batches_stopped, state == BATCH_STOPPED);
    replica_add_to_metric_on_commit(n, &n->metrics.batches_done, state == BATCH_DONE);
    if (why)
        replica_log_on_commit(n, SLOG_WARN, "stopped a batch", "batch=%lld why=%s",
                              (long long)b->id, slog_quote(why));
}

static bool is_transient(enum err e)
{
    return e == ERR_TOO_MANY_REQUESTS || e == ERR_TIMEOUT || e == ERR_LEADER_FAILED ||
           e == ERR_NO_LEADER || e == ERR_STOPPED || e == ERR_UNHEALTHY || e == ERR_OVERLOADED;
}

static void stop_batch(struct node *n, int64_t id, const char *why)
{
    struct batch b;
    if (batch_load_metadata_by_id(n->machine.kv, id, &n->turn, &b) && b.state == BATCH_RUNNING)
        put_state(n, &b, BATCH_STOPPED, why);
}

static void on_step_reply(struct waiter *t, const struct reply *reply)
{
    struct flight *f = (struct flight *)((char *)t - offsetof(struct flight, waiter));
    struct node *n = f->node;
    struct batches *b = n->state.config->batches;
    struct running *r = running_of(b, f->id);
    bool written = reply->err == ERR_OK && reply->txn.succeeded;
    int64_t id = f->id;
    f->id = 0;
    n->metrics.batch_steps += written;
    if (r) {
        r->flying--;
        r->step_failed |= !written;
    }
    if (reply->err != ERR_OK && is_transient(reply->err))
        b->again_ms = loop_now_ms(n->loop) + RETRY_MS;
    else if (reply->err != ERR_OK)
        stop_batch(n, id, err_native_text(reply->err));
    node_schedule_immediate_loop_iteration(n);
}

static const struct waiter_ops flight_ops = { .replied = on_step_reply };

/* Verifies the next part of the batch's result, and returns true if more remains to be verified.
 * Otherwise marks the batch as done, or as stopped if verification failed. */
static bool verify_and_end(struct node *n, struct running *r, const struct batch *b)
{
    struct change_author author = { n, kv_author(n->machine.kv, b->head) };
    struct config_callbacks callbacks = config_callbacks_as_author(&author);
    const char *why;
    if (batch_verification_check_next_configs(&r->verification, &callbacks, b, n->machine.kv,
                                              &n->turn, &why))
        return true;
    if (!why && b->draft)
        why = draft_check_batch(NULL, &callbacks, b, n->machine.kv, &n->turn);
    put_state(n, b, why ? BATCH_STOPPED : BATCH_DONE, why);
    return false;
}

/* Proposes the next transaction of a batch, which is a bulk write split into several transactions.
 * Returns false if the batch can make no progress now. */
static bool propose_step(struct node *n, struct running *r, struct flight *f)
{
    const struct kv_version *next;
    struct batch b;
    struct request request;
    if (((r->fenced || r->step_failed) && r->flying) || loop_now_ms(n->loop) < r->again_ms ||
        !batch_load_metadata_by_id(n->machine.kv, r->id, &n->turn, &b) || b.state != BATCH_RUNNING)
        return false;
    if (r->step_failed)
        buf_reset(&r->from);
    r->step_failed = false;
    if (!batch_list_pending_steps(n->machine.kv, r->id, buf_all(&r->from), 1, &n->turn, &next)) {
        if (r->flying)
            return false;
        bool from_begin = !r->from.len;
        /* No step remains after r->from, but one may remain before it. A step is deleted from the
         * store only when it is applied, so a step whose proposal failed is still there. Scan again
         * from the start. If this scan already began at the start, all steps have been applied. */
        buf_reset(&r->from);
        return !from_begin || verify_and_end(n, r, &b);
    }
    const char *why = make_step(n, &b, &r->permit, next, &request);
    if (why) {
        if (!r->flying)
            put_state(n, &b, BATCH_STOPPED, why);
        return false;
    }
    if (replica_propose(n, &request, &f->waiter, 0) != ERR_OK) {
        n->state.config->batches->again_ms = loop_now_ms(n->loop) + RETRY_MS;
        return false;
    }
    audit_log_internal_write(n, &request, "batch");
    f->id = r->id;
    r->flying++;
    r->fenced = machine_puts_fence(&request);
    buf_reset(&r->from);
    buf_span(&r->from, kv_key(next));
    buf_u8(&r->from, 0);
    return true;
}

/* ---- subsystem callbacks ---- */

static bool open(struct node *n)
{
    struct batches *b = n->state.config->batches = mem_zero(&n->alloc, sizeof(*b));
    for (int i = 0; i < IN_FLIGHT_MAX; i++)
        b->flights[i] = (struct flight){ .waiter = { .ops = &flight_ops }, .node = n };
    return true;
}

static void close(struct node *n)
{
    struct batches *b = n->state.config->batches;
    clear_running(b);
    VEC_CLOSE(&b->running, &n->alloc);
    mem_free(&n->alloc, b, sizeof(*b));
}

static void end(struct node *n)
{
    loop_timer_clear(n->loop, &n->state.config->batches->rest);
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; i < d->n_own; i++) {
        struct span key = kv_key(d->own[i].now);
        if (span_starts(key, keys_prefix(KEYS_BATCH)) &&
            span_starts(key, batch_key_range(BATCH_HEAD, 0, &n->apply).key))
            n->state.config->batches->looked = false;
    }
}

static void on_state_installed(struct node *n)
{
    clear_running(n->state.config->batches);
}

static bool step(struct node *n)
{
    struct batches *b = n->state.config->batches;
    bool any = false;
    if (b->looked && !b->running.n)
        return false;
    if (!replica_is_home_region_leader(n) || !cluster_can_serve_reads(n) ||
        loop_now_ms(n->loop) < b->again_ms)
        return false;
    /* Pause all batches while the NOSPACE alarm is raised. The store would refuse their steps, and
     * also the write that marks a batch as stopped. */
    if (alarm_any(&n->machine.alarms, ALARM_NOSPACE))
        return false;
    if (!b->looked)
        refresh_running(n, b);
    for (int i = 0; i < IN_FLIGHT_MAX && b->running.n && !b->rest.place; i++) {
        struct flight *f = &b->flights[i];
        if (f->id || f->waiter.waiting)
            continue;
        any = propose_step(n, &b->running.items[b->turn++ % b->running.n], f) || any;
        break; /* one step per loop iteration, since a step is expensive */
    }
    if (any)
        throttle_pause_bulk_write_if_busy(n, &b->rest, PAUSE_MS);
    return any;
}

/* Removes batches that were never fully stored, and the oldest finished batches. */
static void on_tick(struct node *n)
{
    struct batches *b = n->state.config->batches;
    int64_t now = loop_now_ms(n->loop);
    if (!replica_is_home_region_leader(n) || transfer_is_loading_snapshot(n) ||
        !cluster_can_serve_reads(n) || !replica_clock_is_trusted(n) || now < b->tidy_ms)
        return;
    b->tidy_ms = now + CLEANUP_MS;
    struct batch *all = ARENA_ARRAY(&n->turn, struct batch, 2 * BATCHES_KEPT);
    size_t count = batch_list(n->machine.kv, 0, 2 * BATCHES_KEPT, &n->turn, all), ended = 0;
    for (size_t i = 0; i < count; i++) {
        struct request r = { .type = REQUEST_TXN,
                             .author = SPAN("retention"),
                             .auth_revision = REQUEST_BY_NODE };
        int64_t age_ms = loop_wall_ms(n->loop) - kv_updated_ms(all[i].head);
        ended += all[i].state >= BATCH_DONE;
        if (all[i].state == BATCH_STORING ? age_ms < STORING_MS
                                          : all[i].state == BATCH_RUNNING || ended <= BATCHES_KEPT)
            continue;
        batch_build_txn_to_delete_batch(&all[i], &n->turn, &r.txn);
        if (replica_propose(n, &r, NULL, 0) == ERR_OK)
            audit_log_internal_write(n, &r, "retention");
        return;
    }
}

const struct subsystem batches_subsystem = { .name = "batches",
                                             .open = open,
                                             .end = end,
                                             .close = close,
                                             .changed = on_keys_changed,
                                             .installed = on_state_installed,
                                             .step = step,
                                             .tick = on_tick };
