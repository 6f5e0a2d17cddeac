/* rollout_int: what the files of core/rollout share. */
#pragma once
#include "base/check.h"
#include "core/rollout/rollout.h"

#define ROLLOUT_ROOT "confman/" /* plans and staged keys leave it out */

/* ---- record.c: members of stored objects ---- */

const struct jdoc *rollout_object(struct span text, struct arena *arena); /* NULL: it is none */
bool rollout_whole(const struct jdoc *v, int64_t min, int64_t max, int64_t *out);
/* A member that is missing, or of another type, reads as empty, 0, false. */
int64_t rollout_number_in(const struct jdoc *o, const char *name);
const struct jdoc *rollout_list_in(const struct jdoc *o, const char *name);
/* These leave such values out. */
void rollout_true_put(struct jsonw *w, const char *name, bool truth);
/* Cuts off what stands before the next separator, or all. */
struct span rollout_cut(struct span *rest, uint8_t separator);
double rollout_double(struct span number); /* NaN: it is none */

/* ---- labels.c, hours.c, plan.c, view.c ---- */

bool rollout_label_name(struct span name);
/* Appends "; name=value", if the labels lack it and have room. *count: how many they are by now. */
void rollout_label_offer(struct span labels, struct span name, struct span value, size_t *count,
                         struct buf *out);
size_t rollout_labels_count(struct span labels);
bool rollout_hours_valid(struct span hours);
bool rollout_wants(const struct jdoc *want, struct span value); /* want: a member of where */
bool rollout_wave_is_all(const struct rollout_wave *w);
int64_t rollout_wave_share(const struct rollout_wave *w); /* of users, or of hashes */

/* ---- census.c ---- */

/* The connected clients of one bucket that take part in waves. */
struct rollout_unit {
    const struct rollout_client *first, *pending, *failed;
    struct rollout_place place;
    bool in, speaks;
};
bool rollout_takes_part(const struct rollout_client *c);
/* *at: where the walk is, 0 at first. False: there are no more. */
bool rollout_unit_next(const struct rollout_state *s, const struct rollout_census *c, size_t *at,
                       struct rollout_unit *out);

/* ---- waves.c ---- */

/* The bound at which the next wave has the units that it wants; 0: it matches nobody. */
int64_t rollout_goal(const struct rollout_plan *p, const struct rollout_state *s,
                     const struct rollout_census *c);
/* How far the newest bound may rise now without restarting too many units of one program. */
int64_t rollout_pace(const struct rollout_plan *p, const struct rollout_state *s,
                     const struct rollout_census *c, struct arena *arena);

/* ---- gates.c ---- */

/* Fills in the gates that ask no other server: clients, health, persons. */
void rollout_judge(const struct rollout *r, struct rollout_memory *m, const struct rollout_facts *f,
                   const struct rollout_counts *k);

/* ---- regions.c ---- */

static inline int64_t rollout_newest_bound(const struct rollout_state *s)
{
    return s->n_waves ? s->bounds[s->n_waves - 1] : 0;
}
/* Takes over this region's own brake and counts. */
void rollout_localize(struct rollout *r, const struct rollout_seen *own);
void rollout_worsen(struct rollout_answer *a, struct rollout_answer by); /* keeps the worse one */
/* The clients of the other regions together. failed: units of this one. */
struct rollout_answer rollout_regions_judge(const struct rollout *r, const struct rollout_facts *f,
                                            int64_t failed);

/* ---- registry.c: records of services by client and instance ---- */

struct rollout_registry {
    struct map records; /* to the store's newest version */
    bool built;         /* when it is first asked */
};
void rollout_registry_changed(struct rollout_registry *g, const struct kv_change *c);
struct rollout_registry *rollout_registry_of(struct rollout_index *x);
