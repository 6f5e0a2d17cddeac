/* rollout_int: declarations shared by the files of core/rollout. */
#pragma once
#include "base/check.h"
#include "core/rollout/rollout.h"

#define ROLLOUT_ROOT "confman/" /* key prefix that plans and staged keys omit */

/* ---- record.c: fields of stored JSON objects ---- */

/* Parses text as a JSON object, or returns NULL. */
const struct jdoc *rollout_parse_json_object(struct span text, struct arena *arena);
bool rollout_parse_int_in_range(const struct jdoc *v, int64_t min, int64_t max, int64_t *out);
/* These getters return 0 or an empty list for a field that is missing or has another type. */
int64_t rollout_get_json_number_field(const struct jdoc *o, const char *name);
const struct jdoc *rollout_get_json_list_field(const struct jdoc *o, const char *name);
/* Writes the JSON field only if the value is true. */
void rollout_write_json_field_if_true(struct jsonw *w, const char *name, bool value);
double rollout_parse_double(struct span number); /* Returns NaN if the text is not a number. */

/* ---- labels.c, hours.c, plan.c, view.c ---- */

bool rollout_label_name_valid(struct span name);
/* Appends "; name=value" to `out`, unless `labels` already has that name or a limit would be
 * exceeded. *count is the number of labels so far, and is incremented if one is added. */
void rollout_append_client_label_if_missing(struct span labels, struct span name, struct span value,
                                            size_t *count, struct buf *out);
size_t rollout_labels_count(struct span labels);
/* Returns the labels of the `confman run` that has started a client, or an empty span. */
struct span rollout_labels_of_runner(struct span labels, struct arena *arena);
bool rollout_time_window_is_valid(struct span hours);
/* True if a client's label value matches `want`, the string or list of strings that a wave's
 * "where" filter gives for that label. */
bool rollout_label_matches(const struct jdoc *want, struct span value);
/* Appends the targeting rule that is true for the users of a flag wave. */
void rollout_write_wave_rule(const struct rollout_plan *p, const struct rollout_wave *w,
                             struct buf *out);
/* Returns the wave's share of users or hash buckets, out of ROLLOUT_SHARE_SCALE. */
int64_t rollout_wave_target_fraction_of_users(const struct rollout_wave *w);

/* ---- census.c ---- */

/* The connected clients whose labels hash to the same bucket, and which therefore get a rollout's
 * new values together. Other code calls such a group a unit. */
struct rollout_client_group {
    const struct rollout_client *first, *pending, *failed;
    struct rollout_client_bucket place;
    bool in, speaks, subscribes;
};
bool rollout_client_takes_part_in_waves(const struct rollout_client *c);
/* Stores the next client group of `c` in *out. *cursor starts at 0. Returns false at
 * the end. */
bool rollout_next_client_group(const struct rollout_state *s, const struct rollout_census *c,
                               size_t *cursor, struct rollout_client_group *out);

/* Stores in s how many client groups have the new values and how many do not. Groups that only poll
 * are not counted. */
void rollout_state_set_client_group_counts(struct rollout_state *s,
                                           const struct rollout_counts *counts);

/* ---- roster.c ---- */

/* These two functions read and write the JSON field "roster", the list of tracked processes. For an
 * ended rollout, only the processes that restarted or disconnected are written. */
struct rollout_tracked_processes rollout_read_tracked_processes_json(const struct jdoc *parent,
                                                                     struct arena *arena);
void rollout_write_tracked_processes_json(struct jsonw *w,
                                          const struct rollout_tracked_processes *r,
                                          bool omit_stable_processes);
/* Updates the tracked processes (s->roster) from the current list of clients. elapsed_ms is the
 * time since the previous list was collected. Returns true if the roster changed. */
bool rollout_update_tracked_processes(const struct rollout_plan *plan, struct rollout_state *s,
                                      const struct rollout_inputs *inputs, int64_t elapsed_ms,
                                      struct arena *arena);
/* Starts tracking the processes that have the new values. Call it after clients were added to the
 * wave, which happened at grown_ms. */
void rollout_start_tracking_processes(struct rollout_state *s, const struct rollout_inputs *inputs,
                                      int64_t grown_ms, struct arena *arena);
/* Updates `counts` with the restarts and disconnects of the client processes that the rollout
 * tracks in `r`. Returns the number of client groups in which a process has disappeared without a
 * clean shutdown. Groups whose process has no boot_id are counted in *unsure instead. */
int64_t rollout_count_lost_clients(const struct rollout_tracked_processes *r,
                                   const struct rollout_census *c, struct rollout_counts *counts,
                                   int64_t *unsure);
/* True if a process of this client group has ended early. Its other processes may run on. */
bool rollout_group_has_early_exit(const struct rollout_tracked_processes *r, uint32_t bucket);
/* Returns the latest record of a process, or NULL if it is connected or unknown. */
const struct rollout_client *rollout_find_ended_process(const struct rollout_census *c,
                                                        uint32_t bucket, uint32_t process);
/* True if the process has shut down, or is certain to have disappeared. */
bool rollout_process_has_ended(const struct rollout_process *p, const struct rollout_census *c);

/* ---- habit.c ---- */

/* Sets the habits that the census shows and `t` lacks. Returns true if there were any. */
bool rollout_learn_habits(struct rollout_trial *t, const struct rollout_census *census,
                          struct arena *arena);
/* True if the exit of `c` says nothing against the new values. */
bool rollout_exit_is_normal(const struct rollout_trial *t, const struct rollout_client *c);

/* ---- trial.c ---- */

/* Identifies an application by its name, or by the name of one of its tracked processes. */
uint32_t rollout_application_id(struct span name);
struct rollout_application *rollout_find_application(const struct rollout_trial *t, uint32_t id);
/* These two functions read and write the field "trial" of the roster. */
struct rollout_trial rollout_trial_read(const struct jdoc *roster, struct arena *arena);
void rollout_trial_write(struct jsonw *w, const struct rollout_trial *t);
/* The next four functions change s->roster.trial, whose list must be writable and have room for
 * ROLLOUT_ROSTER_MAX applications. Those with a result return true if they have changed it. */
void rollout_trial_begin(struct rollout_state *s, int64_t began_ms);
bool rollout_trial_add_applications(struct rollout_state *s, const struct rollout_census *c);
/* Counts the wave's processes and the other units again, after the wave has grown. */
void rollout_trial_recount(struct rollout_state *s, const struct rollout_census *c);
bool rollout_trial_count_others_ended(struct rollout_state *s, const struct rollout_census *c,
                                      int64_t wall_ms);
/* Notes that the wave gets other units in place of those that have left. */
void rollout_trial_note_refill(struct rollout_state *s, struct arena *arena);
/* Sets the counts `suspects` and `a_restarting`. */
void rollout_count_suspects(const struct rollout_state *s, const struct rollout_census *c,
                            struct rollout_counts *counts);
/* Counts the client groups that have passed the current wave and are not running now. */
int64_t rollout_count_passed_units(const struct rollout_tracked_processes *r);
/* True if `p` has passed the current wave, and no other ended process of its application has. */
bool rollout_is_only_to_pass(const struct rollout_tracked_processes *r,
                             const struct rollout_process *p);
/* True if a process of the application has left the current wave, and none has passed it. */
bool rollout_application_has_left(const struct rollout_tracked_processes *r, uint32_t id);
/* Returns the probability that at least `hits` of `draws` exits fall on the wave by chance, if each
 * does so with the odds `odds`. */
double rollout_chance_of(int64_t hits, int64_t draws, double odds);
/* Returns the census without the client groups in which a process has ended early. */
struct rollout_census rollout_trial_intact_clients(const struct rollout_state *s,
                                                   const struct rollout_census *c,
                                                   struct arena *arena);
/* Judges the suspects. Even a good result describes them, if there are any. */
struct rollout_gate_result rollout_trial_judge(const struct rollout_plan *p,
                                               const struct rollout_state *s,
                                               const struct rollout_census *c,
                                               const struct rollout_counts *k);

/* ---- selection.c ---- */

/* True if the client is selected for the wave. The client may not have the new values yet, because
 * a wave reaches its clients gradually, in hash order (s->bounds). */
bool rollout_wave_includes_client(const struct rollout_state *s, size_t wave,
                                  struct rollout_client_bucket bucket);
/* These two functions decode and encode which clients a rollout's waves select. A wave covers the
 * clients whose hash is below a limit, plus some client groups that were added individually. The
 * JSON field "limits" holds the limits, and "picks" lists the added groups. */
bool rollout_decode_client_selection_json(const struct jdoc *parent, struct rollout_selection *out);
void rollout_encode_client_selection_json(struct jsonw *w, const struct rollout_selection *s);

/* ---- waves.c ---- */

/* Chooses the clients of the next wave, and updates s->selection. A wave covers clients whose hash
 * is below a threshold. Returns the threshold that includes all chosen clients, or 0 if no client
 * matches the wave. */
int64_t rollout_select_next_wave_clients(const struct rollout_plan *p, struct rollout_state *s,
                                         const struct rollout_census *c, struct arena *arena);
/* True if an application has lost its units of the current wave, and another of its units can take
 * their place. */
bool rollout_wave_lacks_canary(const struct rollout_plan *p, const struct rollout_state *s,
                               const struct rollout_census *c, struct arena *arena);
/* Returns the client hash at which the current wave must pause for observation, or
 * ROLLOUT_BOUND_ALL for no pause.
 *
 * A wave pauses to make up for a smaller wave that an environment has missed. For example, an
 * environment had no clients during the 10% wave, but has some now. The 50% wave then pauses once
 * it has reached 10% of that environment's clients. */
int64_t rollout_find_pause_bucket(const struct rollout_plan *p, const struct rollout_state *s,
                                  const struct rollout_census *c, struct arena *arena);
/* Limits the current wave so that it does not restart too many instances of one application at
 * once. A wave reaches the clients whose label hash is below a threshold; this returns the highest
 * safe threshold. */
int64_t rollout_cap_wave_restarts(const struct rollout_plan *p, const struct rollout_state *s,
                                  const struct rollout_census *c, struct arena *arena);

/* ---- gates.c ---- */

/* Evaluates the gates that need no remote call: clients, health and approvals. `counted` is the
 * state with the updated roster, from which `counts` were made. */
void rollout_evaluate_local_gates(const struct rollout *r, const struct rollout_state *counted,
                                  struct rollout_leader_state *leader,
                                  const struct rollout_inputs *inputs,
                                  const struct rollout_counts *counts);

/* Returns the time since the previous call, or 0 on the first. */
static inline int64_t rollout_census_interval_ms(struct rollout_leader_state *m, int64_t now_ms)
{
    int64_t elapsed_ms = m->census_ms ? now_ms - m->census_ms : 0;
    m->census_ms = now_ms;
    return elapsed_ms;
}

/* ---- regions.c ---- */

static inline int64_t rollout_current_wave_bound(const struct rollout_state *s)
{
    return s->n_waves ? s->bounds[s->n_waves - 1] : 0;
}
/* Updates the rollout from this region's own report. Sets r->stopped if the report's verdict is
 * ROLLOUT_BREAKS, and copies the counts of client groups unless the report is outdated. */
void rollout_apply_local_region_report(struct rollout *r,
                                       const struct rollout_region_report *local_report);
/* Replaces *worst with the candidate if the candidate's verdict is worse. */
void rollout_update_worst_gate_result(struct rollout_gate_result *worst,
                                      struct rollout_gate_result candidate);
/* Combines the other regions' reports on a rollout into one gate result. `local_failures` is the
 * number of client groups in this region that report errors. It is added to the other regions'
 * counts, and the total is compared with the plan's errors_max. */
struct rollout_gate_result
rollout_evaluate_gates_across_regions(const struct rollout *r, const struct rollout_inputs *inputs,
                                      int64_t local_failures);

/* ---- registry.c: service records indexed by client and instance ---- */

struct rollout_service_index {
    /* Maps the hash of a client's name and instance to the service records that were registered for
     * that client. The list has one record for each user that registered the client. */
    struct map records;
    bool built; /* the index is built on first use */
};
/* Frees the index. It is built again on its next use. */
void rollout_service_index_clear(struct rollout_service_index *index);
void rollout_service_index_apply_kv_change(struct rollout_service_index *index, const struct kv *kv,
                                           const struct kv_change *c);
struct rollout_service_index *rollout_get_service_index(struct rollout_index *index);
