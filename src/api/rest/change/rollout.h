/* rollout: the routes of /v1/rollouts, and the effect of rollouts on subscriptions. */
#pragma once
#include "api/rest/rest.h"
#include "core/delivery/delivery.h"
#include "core/config/change/rollout.h"

struct rollout_rest_request {
    enum { ROLLOUTS_LIST, ROLLOUTS_GET, ROLLOUTS_CLIENTS, ROLLOUTS_START, ROLLOUTS_COMMAND } what;
    int64_t id, before, limit, offset;
    unsigned phases; /* when listing, the phases to include: a bit mask of enum rollout_phase */
    enum rollout_verb verb; /* the command to run, for ROLLOUTS_COMMAND */
    /* The command fails unless exactly this many waves of the rollout have started; -1 skips the
     * check. */
    int64_t wave;
    struct span why;
    struct rollout_start start;
};

/* Runtime status of a rollout that is not stored in its keys. */
struct rollout_live_status {
    const struct rollout_census *census; /* NULL if the clients were not counted */
    /* The leader's status of the rollout's health gates, as JSON; may be empty. */
    struct span report;
    const struct rollout_region_report *regions; /* reports of the other regions */
    size_t n_regions;
    const struct outcome_tally *outcomes; /* the sum of the stored records; may be NULL */
    int status;
};
/* Responds with the details of one rollout. */
void rest_respond_with_rollout(const struct rest_call *call, const struct rollout *r,
                               const struct rollout_live_status *live_status, const struct kv *kv,
                               struct arena *arena, struct http_answer *out);
/* Responds with the list of rollouts that the caller is allowed to see. */
void rest_respond_rollout_list(const struct rest_call *call, const struct kv *kv,
                               bool in_home_region, struct arena *arena, struct http_answer *out);
void rest_respond_with_rollout_clients(const struct rest_call *call, const struct rollout *r,
                                       const struct rollout_census *census, struct arena *arena,
                                       struct http_answer *out);

/* ---- subscriptions ---- */

/* True if a rollout in the set changes a key within the subscription's scope. */
bool rest_subscription_in_rollout(const struct delivery_scope *s, const struct rollout_set *set);
/* The input for finding the values that have changed for one subscriber.
 * - `before` and `after` are the old and new state of the rollouts.
 * - `changes` lists the written keys, which are examined in addition to the rollouts' keys.
 * - `anew` sends the rollouts' keys even if their values are unchanged. */
struct rollout_update_input {
    struct rollout_view before, after;
    const struct kv_change *const *changes;
    size_t n;
    bool anew;
};
bool rest_encode_rollout_update(const struct delivery_scope *s,
                                const struct rollout_update_input *step, struct arena *arena,
                                struct buf *out);
