/* outcomes: what a rollout's metric gates ask clients to count, and where the counts are stored.
 *
 *   confman/outcome/R/ID   the tally of region R (core/outcome); R is empty without regions */
#pragma once
#include "core/flagset/flagset.h"
#include "core/outcome/outcome.h"
#include "core/rollout/rollout.h"

struct span rollout_outcomes_key(struct span region, int64_t id, struct arena *arena);
/* Returns the sum of the stored tallies of all regions, also of those that are lost or removed. The
 * caller closes it. A malformed record is left out. */
struct outcome_tally *rollout_load_outcomes(const struct kv *kv, int64_t id, struct arena *arena);
/* Like rollout_load_outcomes, but leaves out the record with the key `except`. */
struct outcome_tally *rollout_load_other_outcomes(const struct kv *kv, int64_t id,
                                                  struct span except, struct arena *arena);

/* Describes how the waves of a rollout hash the users of one flag. `mixed` comes from
 * rollout_build_percentage_split_flag, for any wave but the last. The flags of a rollout have one
 * control group only if their descriptions are equal. */
struct span rollout_flag_hash(struct span key, struct span mixed, struct arena *arena);

/* The flags and segments of a client's environment, and which of their keys it may read. */
struct rollout_flag_access {
    const struct kv *kv;
    struct flagset *set;
    bool (*may_read)(void *context, struct span key);
    void *context;
};
/* Appends a rule that holds for the users whom the old and the new definition in `mixed` give
 * different variants. Returns false if there is none that the client may see: the flag is random or
 * too large, or uses a segment or prerequisite that the client may not read. */
bool rollout_write_altered_rule(const struct rollout_flag_access *access, struct span name,
                                struct span mixed, struct arena *arena, struct buf *out);
/* Returns a flag definition, independent of its name, with three variants: "new" for the users whom
 * a percentage of the first n_waves waves selects, "control" for an equal share from the other end
 * of the hash range, and "none" for the rest and for those with the attributes of such a wave. Both
 * groups have only users for whom one of the rules in `altered` holds, which are separated by
 * commas. The wave must compare users. `hash` comes from rollout_flag_hash. */
struct span rollout_build_watch_flag(const struct rollout_plan *p, size_t n_waves, struct span hash,
                                     struct span altered, struct arena *arena);

enum { ROLLOUT_REPORTER_HOSTS = 2 };
/* Finds the client groups for which a process with these labels reports, and returns their number.
 * One is its own. Under `confman run` there is also the group of that process, whose labels it has
 * inherited with the prefix "run.". Either may be the one that reads the configs. */
size_t rollout_reporter_hosts(const struct rollout *r, struct span labels, struct span region,
                              struct arena *arena, struct outcome_host out[ROLLOUT_REPORTER_HOSTS]);
