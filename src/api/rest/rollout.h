/* rollout: the routes of /v1/rollouts, and what rollouts mean for subscriptions. */
#pragma once
#include "api/rest/rest.h"
#include "core/config/rollout.h"

struct rollout_ask {
    enum { ROLLOUTS_LIST, ROLLOUTS_GET, ROLLOUTS_CLIENTS, ROLLOUTS_START, ROLLOUTS_COMMAND } what;
    int64_t id, before, limit, offset;
    unsigned phases;        /* LIST: a bit for each enum rollout_phase */
    enum rollout_verb verb; /* COMMAND */
    int64_t wave;           /* only while so many waves have begun; -1: in whichever */
    struct span why;
    struct rollout_start start;
};

/* What is known of a rollout besides its keys. */
struct rollout_told {
    const struct rollout_census *census; /* NULL: clients were not counted */
    struct span report;                  /* of the leader: see rollout_report. May be empty */
    const struct rollout_seen *regions;  /* the others */
    size_t n_regions;
    int status;
};
void rest_rollout(const struct rest_call *call, const struct rollout *r,
                  const struct rollout_told *told, const struct kv *kv, struct arena *arena,
                  struct http_answer *out);
/* Those that the caller may see. */
void rest_rollouts(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                   struct http_answer *out);
void rest_rollout_clients(const struct rollout_ask *ask, const struct rollout *r,
                          const struct rollout_census *census, struct arena *arena,
                          struct http_answer *out);

/* ---- subscriptions ---- */

/* Whether a rollout of the set changes a key that the scope looks at. */
bool rest_push_rolled(const struct delivery_scope *s, const struct rollout_set *set);
/* As rest_push_changes, for one subscriber: what differs for it between two revisions, of these
 * changes and of the keys of rollouts. anew: tell those keys also when they do not differ. */
struct push_step {
    struct rollout_view before, after;
    const struct kv_change *const *changes;
    size_t n;
    bool anew;
};
bool rest_push_step(const struct delivery_scope *s, const struct push_step *step,
                    struct arena *arena, struct buf *out);
