/* evaluation: bulk evaluation of all flags of a large environment (OFREP, flagd's ResolveAll).
 *
 * Callers with the same context share one evaluation. Evaluations run one at a time, in steps, and
 * their responses are also sent in steps. A response reflects a single state: if the flags change,
 * the evaluation restarts, and after EVALUATING_TRIES attempts it runs to the end in one step. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

struct node;
struct call;
struct evaluation;

enum {
    /* A request for up to this many flags is evaluated at once instead of in steps. */
    EVALUATING_FLAGS = 200,
    EVALUATING_STEP = 64, /* flags evaluated between two clock checks */
    /* The clock is also checked after this many rule evaluation steps. */
    EVALUATING_RULE_STEPS = 2000,
    EVALUATING_TRIES = 3,
    EVALUATING_US = 2000,     /* time budget per loop iteration for all evaluations */
    EVALUATING_AGE_MS = 1000, /* new callers do not share a result older than this */
};

/* Returns true if the call is a bulk evaluation that this module will answer. The call must already
 * be authorized. */
bool bulk_flag_eval_start_if_large_request(struct call *call);
bool bulk_flag_eval_step(struct node *n); /* returns true if more work is ready */
