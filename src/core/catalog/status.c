/* Applies probe results to a check, with thresholds and flap damping.
 *
 * A check is flapping if it has become critical DAMP_FALLS times within DAMP_WITHIN_MS. Its probes
 * must then succeed for DAMP_MS before its status returns to passing. That delay doubles with each
 * further failure. Damping never delays a change to critical. */
#include "core/catalog/catalog_int.h"
#include "base/backoff.h"
#include "base/text.h"

enum {
    DAMP_FALLS = 3,
    DAMP_WITHIN_MS = 10 * 60 * 1000,
    DAMP_MS = 30 * 1000,
    DAMP_MS_MAX = 5 * 60 * 1000,
};

bool catalog_must_store_next_probe_result(const struct catalog_check *c)
{
    bool unexplained = c->target.len && c->status == CATALOG_CRITICAL && !c->since_ms;
    return c->failed || c->passed || c->held || unexplained;
}

bool catalog_http_check_follows_redirects(const struct catalog_check *c)
{
    size_t len = sizeof(CATALOG_NO_REDIRECTS) - 1;
    return c->target.len < len ||
           !span_is(span_from(c->target, c->target.len - len), CATALOG_NO_REDIRECTS);
}

struct span catalog_get_health_check_url(const struct catalog_check *c)
{
    size_t suffix = catalog_http_check_follows_redirects(c) ? 0 : sizeof(CATALOG_NO_REDIRECTS) - 1;
    return span_of(c->target.data, c->target.len - suffix);
}

/* ---- status history ---- */

static void append_history(const struct catalog_check *c, struct catalog_health *h,
                           struct arena *arena)
{
    size_t n = h->n_changes < CATALOG_CHANGES_MAX ? h->n_changes : CATALOG_CHANGES_MAX - 1;
    struct catalog_past_status *all = ARENA_ARRAY(arena, struct catalog_past_status, n + 1);
    if (n)
        memcpy(all, h->changes + (h->n_changes - n), n * sizeof(*all));
    all[n] =
        (struct catalog_past_status){ .check = c->id,
                                      .output = utf8_truncate(c->output, CATALOG_CHANGE_OUTPUT_MAX),
                                      .status = c->status,
                                      .since_ms = c->since_ms };
    h->changes = all;
    h->n_changes = n + 1;
}

static void reset_pending(struct catalog_check *c)
{
    c->failed = c->passed = 0;
    c->held = CATALOG_NOT_HELD;
    c->held_ms = 0;
    c->second = 0;
}

void catalog_change_check_status(struct catalog_check *c, struct catalog_health *h,
                                 enum catalog_status status, struct span output, int64_t now_ms,
                                 struct arena *arena)
{
    /* Append the old status to the history, unless it is only the critical status that a new check
     * starts with. */
    if (c->since_ms || c->status < CATALOG_CRITICAL)
        append_history(c, h, arena);
    reset_pending(c);
    c->status = status;
    c->output = output;
    c->since_ms = now_ms;
}

/* ---- damping ---- */

/* Counts how often the check became critical within the last DAMP_WITHIN_MS. Both its past statuses
 * and its current status are examined. */
static unsigned count_recent_failures(const struct catalog_check *c, const struct catalog_health *h,
                                      int64_t now_ms)
{
    enum catalog_status before = CATALOG_CRITICAL;
    unsigned falls = 0;
    for (size_t i = 0; i <= h->n_changes; i++) {
        const struct catalog_past_status last = { c->id, SPAN_NONE, c->status, c->since_ms };
        const struct catalog_past_status *x = i < h->n_changes ? &h->changes[i] : &last;
        if (!span_equal(x->check, c->id))
            continue;
        falls += x->status == CATALOG_CRITICAL && before < CATALOG_CRITICAL &&
                 now_ms - x->since_ms < DAMP_WITHIN_MS;
        before = x->status;
    }
    return falls;
}

static int64_t damping_ms(unsigned falls)
{
    return falls < DAMP_FALLS ? 0 : backoff_nth_delay_ms(falls - DAMP_FALLS, DAMP_MS, DAMP_MS_MAX);
}

/* True if a flapping check has not yet passed for long enough to count as recovered. If the wall
 * clock jumps back to before the start of the delay, the delay restarts, so that the check does not
 * wait for the clock to catch up. */
static bool delay_recovery(struct catalog_check *c, const struct catalog_health *h, int64_t now_ms)
{
    int64_t ms = damping_ms(count_recent_failures(c, h, now_ms));
    if (!ms)
        return false;
    if (c->held != CATALOG_DAMPED || c->held_ms > now_ms) {
        c->held = CATALOG_DAMPED;
        c->held_ms = now_ms;
    }
    return now_ms - c->held_ms < ms;
}

/* ---- results ---- */

static void increment_up_to(uint16_t *in_a_row, uint16_t enough)
{
    if (*in_a_row < enough)
        ++*in_a_row;
}

static void apply_failure(struct catalog_check *c, struct catalog_health *h,
                          const struct catalog_probe_result *r, int64_t now_ms, struct arena *arena)
{
    uint16_t enough = c->failures ? c->failures : 1;
    c->passed = 0;
    if (c->held == CATALOG_DAMPED)
        reset_pending(c);
    if (c->status == CATALOG_CRITICAL) {
        if (!c->since_ms)
            catalog_change_check_status(c, h, CATALOG_CRITICAL, r->output, now_ms, arena);
        return;
    }
    increment_up_to(&c->failed, enough);
    if (c->failed < enough) {
        uint16_t failed = c->failed;
        if (c->warnings && failed >= c->warnings && c->status == CATALOG_PASSING)
            catalog_change_check_status(c, h, CATALOG_WARNING, r->output, now_ms, arena);
        c->failed = failed;
    } else if (r->second) {
        c->held_ms = c->held == CATALOG_UNCONFIRMED ? c->held_ms : now_ms;
        c->held = CATALOG_UNCONFIRMED;
        c->second = r->second;
    } else {
        catalog_change_check_status(c, h, CATALOG_CRITICAL, r->output, now_ms, arena);
    }
}

void catalog_apply_probe_result(struct catalog_check *c, struct catalog_health *h,
                                const struct catalog_probe_result *r, int64_t now_ms,
                                struct arena *arena)
{
    if (r->status == CATALOG_CRITICAL) {
        apply_failure(c, h, r, now_ms, arena);
        return;
    }
    c->failed = 0;
    if (c->held == CATALOG_UNCONFIRMED || c->status == r->status)
        reset_pending(c);
    if (c->status == r->status)
        return;
    if (r->status < c->status && c->since_ms) {
        increment_up_to(&c->passed, c->successes);
        if (c->passed < c->successes ||
            (c->status == CATALOG_CRITICAL && r->damps && delay_recovery(c, h, now_ms)))
            return;
    }
    catalog_change_check_status(c, h, r->status, r->output, now_ms, arena);
}
