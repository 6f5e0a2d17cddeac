/* subscription_waves: what a revision means for each subscriber while rollouts are under way. */
#pragma once
#include "api/rest/rollout.h"
#include "node/streams/subscription_int.h"

/* From one revision to another, for the subscribers of one scope. */
struct waves_step {
    const struct rollout_set *before, *after;
    int64_t from, revision;
    const struct kv_change **changes; /* that the later one has made */
    size_t n;
    bool anew;                /* see struct push_step */
    struct waves_text *texts; /* made so far */
};

struct waves_step waves_between(const struct node *n, int64_t from, int64_t revision,
                                struct arena *arena);
/* On to the next revision that changed configs, flags or rollouts. */
void waves_advance(const struct node *n, struct waves_step *w, const struct kv_change **changes,
                   size_t count, struct arena *arena);
/* False: all subscribers hear the same, as if there were no rollouts. */
bool waves_matter(const struct waves_step *w, const struct delivery_scope *scope);
/* Whether rollouts may have mattered at any revision after this one. */
bool waves_since(const struct node *n, const struct delivery_scope *scope, int64_t revision);
/* What stands behind rest_push_head for a subscriber with these labels; empty: nothing. */
struct span waves_text(struct node *n, struct waves_step *w, const struct delivery_scope *scope,
                       struct span labels, struct arena *arena);
