/* task: an operator task as a chain of steps. The current step is called whenever something may
 * have changed, until it selects the next step or ends the task. */
#pragma once

#include "node/replication/replication_int.h"

enum {
    RETRY_MS = 3000, /* how long a change is retried while another change is pending */
    /* How long a finished change waits for the other regions to adopt it. */
    ADOPTION_WAIT_MS = 3000,
};

typedef void task_step(struct replication *r, struct region_admin_task_run *t);

struct region_admin_task_run {
    struct proposer proposer;
    struct arena arena;
    struct region_admin_task task;
    task_step *step;   /* NULL once the task has ended */
    enum err proposed; /* the result of the task's last command */
    int64_t step_ms, not_before_ms, begun_ms;
    /* The table epoch, writer id and repair counters as they were when the task began. */
    uint64_t epoch, origin, repairs, repaired;
    /* Counts of refused requests, conflicts and unreplicated writes, for an outage drill. */
    uint64_t refused, conflicts, exposed;
    /* A drain waits until the other regions have confirmed our records in RESERVED_KEYS_GROUP up to
     * this one. Later records only report status. This region may keep writing them forever, so a
     * drain that waited for them might never finish. A change of the failover mode waits in the
     * same way. */
    struct region_record_id drained_at;
    struct span homes;
    struct region_result result;
    char detail[DETAIL_BYTES];
    region_task_callback *done; /* NULL if already called or cancelled */
    void *context;
};

#define EXPLAIN(t, ...) snprintf((t)->detail, sizeof((t)->detail), __VA_ARGS__)

/* ---- task.c ---- */

void region_task_finish(struct region_admin_task_run *t, enum err e);
void region_task_schedule_next_step(struct replication *r, struct region_admin_task_run *t,
                                    task_step *step);
/* Returns the epoch of the region table, or 0 if there is no table. */
uint64_t region_current_table_epoch(const struct replication *r);
/* Proposes a command. `next` runs once it is applied. */
void region_task_propose_command(struct replication *r, struct region_admin_task_run *t,
                                 enum region_command_kind kind, bool flag, task_step *next);

/* ---- task_table.c ---- */

task_step region_admin_task_prepare_table_change, region_admin_task_begin_table_change,
    region_task_on_table_result, region_task_await_all;
/* Explains which regions have not acknowledged the change. */
void region_task_explain_acks(struct replication *r, struct region_admin_task_run *t);
/* True if this region is the home of any prefix. */
bool region_is_home_of_any_prefix(const struct replication *r);
/* Fails the task and returns true if region `region_name` holds the only copy of some data, unless
 * the task has --force. */
bool region_task_fail_on_data_loss(struct replication *r, struct region_admin_task_run *t,
                                   struct span region_name);

/* ---- failover_mode.c ---- */

task_step region_task_store_default_failover, region_task_set_failover;

/* ---- task_drill.c ---- */

task_step region_admin_task_begin_partition_drill;
