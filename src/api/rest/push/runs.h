/* runs: which values a client of /v1/deliveries runs, and which it should run. */
#pragma once
#include "core/config/config.h"
#include "core/delivery/delivery.h"
#include "core/rollout/rollout.h"

/* The state of one response. */
struct runs {
    const struct kv *kv;
    const struct rollout_index *rollouts;
    const struct config_callbacks *caller;
    const struct delivery_query *query;
    struct arena *arena;
    /* The rest is private. */
    struct map sets, texts; /* caches: the rollouts of a revision, and the JSON of a comparison */
    size_t compared;        /* keys so far */
};

void runs_open(struct runs *r); /* after the public fields are set */
void runs_close(struct runs *r);
/* Writes the fields "overridden", "values" and "more_values" of a subscription, if they apply. */
void runs_write(struct runs *r, struct jsonw *w, const struct delivery_entry *client,
                const struct delivery_item *subscription);
