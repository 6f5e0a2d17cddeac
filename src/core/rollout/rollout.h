/* rollout: serves new values of configs and flags gradually, in waves.
 *
 * A key keeps its old value until the rollout is done. The new value is staged separately:
 *
 *   confman/rollout/ID          the plan, which is immutable
 *   confman/rollout/ID/new/X    the new value of "confman/X"
 *   confman/rollout/ID/mix/X    for a flag, a definition that splits users between old and new
 *   confman/rollout-state/ID    the progress
 *   confman/rollout-seen/R/ID   the report of region R, which is not the home region
 *
 * The value that a caller gets depends only on these keys and the caller's labels (struct
 * rollout_view). All members therefore give the same answer. The
 * leader counts the clients (struct rollout_census), evaluates the gates, and writes the next state
 * (rollout_compute_next_state).
 *
 * The clients of a client group (`unit` in the code) switch together. By default, a group is the
 * instances of one application on one host. Its bucket is a hash of its labels. Each started wave
 * has a hash threshold, called its bound. A group has the new values if it matches a started wave
 * and its bucket is below that wave's bound. struct rollout_selection further restricts a wave
 * that has a planned size. That size applies to each application separately.
 *
 * Invariants: bounds never decrease; a rollout is in effect only while all its keys still have the
 * values that the plan was made for; a group gets all configs of a rollout or none.
 *
 * Pure. The stored formats are in docs/internals/formats/rollouts.md. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "base/format.h"
#include "base/map.h"
#include "base/sort.h"
#include "core/keys/keys.h"
#include "core/kv/kv.h"
#include "core/outcome/outcome.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

enum {
    ROLLOUTS_MAX = 50, /* maximum number of rollouts active at the same time */
    ROLLOUT_CHANGES_MAX = 120,
    ROLLOUT_WAVES_MAX = 20, /* maximum waves for configs, and separately for flags */
    /* Maximum number of waves in a stored plan, for configs and flags together. */
    ROLLOUT_ALL_WAVES_MAX = 2 * ROLLOUT_WAVES_MAX,
    ROLLOUT_GATES_MAX = 8,
    ROLLOUT_BY_MAX = 8, /* maximum number of labels that define a client group */
    ROLLOUT_REPORTERS_MAX = 16,
    ROLLOUT_PLAN_BYTES_MAX = 64 << 10,
    /* A flag that is being rolled out gets a generated definition, which gives some users the new
     * value and the others the old one. This limits the total size of those definitions. */
    ROLLOUT_MIX_BYTES_MAX = 1 << 20,
    ROLLOUT_LOG_MAX = 50,
    ROLLOUT_APPROVALS_MAX = 10,
    ROLLOUT_QUERY_MAX = 2000, /* bytes in a gate's Prometheus query */
    /* Maximum number of hosts substituted for each of the query variables $in (hosts with the new
     * values) and $out (the other hosts). */
    ROLLOUT_HOSTS_MAX = 100,
    ROLLOUT_HEADER_MAX = 2048, /* bytes in the X-Confman-Client header */
    ROLLOUT_LABELS_MAX = 32,
    ROLLOUT_LABEL_MAX = 128, /* bytes in a label's name or value */
    ROLLOUT_WHY_MAX = 400,
    /* Minimum time between two updates of the stored reason why a rollout is on hold. */
    ROLLOUT_REASON_INTERVAL_MS = 10000,
    ROLLOUT_SHARE_SCALE = 10000, /* 100%; shares are in hundredths of a percent */
    /* A gate (a check between waves) that has no result for this long puts the rollout on hold. */
    ROLLOUT_PENDING_MAX_MS = 30000,
    /* Time for the clients of a failed member to reconnect elsewhere. */
    ROLLOUT_RECONNECT_MS = 10000,
    /* The most client groups that a rollout's waves can select individually instead of by hash
     * range. A client group is a set of clients that switch to the new values together. */
    ROLLOUT_PICKS_MAX = 256,
    ROLLOUT_ROSTER_MAX = 250, /* maximum client processes that a rollout tracks */
    /* A crash loop is this many restarts, each within ROLLOUT_CRASH_LOOP_MS of the previous one. */
    ROLLOUT_CRASH_LOOP_RESTARTS = 3,
    ROLLOUT_CRASH_LOOP_MS = 10 * 60 * 1000,
    /* Processes that live longer than this show no habit of ending (habit.c). */
    ROLLOUT_HABIT_MS = 3600 * 1000,
    /* A rollout that is held or paused for this long is reported as overdue. */
    ROLLOUT_OVERDUE_MS = 24 * 3600 * 1000,
    /* A rollout held or paused this long is rolled back. */
    ROLLOUT_ABANDONED_MS = 7 * 24 * 3600 * 1000,
};
/* A rollout wave covers the clients whose 32-bit hash is below a threshold. ROLLOUT_BOUND_ALL is
 * the threshold that covers all clients. */
#define ROLLOUT_BOUND_ALL (INT64_C(1) << 32)
#define ROLLOUT_HEADER "x-confman-client"

/* ---- labels: names and values that describe a client, packed into one span ---- */

/* Parses a header like "billing; instance=pod-7; zone=a; restarts". Returns an error message or
 * NULL. */
const char *rollout_parse_labels_header(struct span header, struct arena *arena, struct span *out);
/* Builds the labels from a client's hello message. `labels_json` is a JSON object of strings, or
 * empty. */
struct span rollout_build_client_labels(struct span client, struct span instance,
                                        struct span labels_json, struct arena *arena);
/* Returns the labels as a JSON object, without "client", "instance" and "boot_id". */
struct span rollout_labels_to_json(struct span labels, struct arena *arena);
/* Returns the label's value, or an empty span. */
struct span rollout_get_label(struct span labels, struct span name);

/* ---- the plan ---- */

struct rollout_change {
    struct span key; /* "confman/config/prod/app/timeout" */
    bool deletes, flag;
    /* Version number and checksum of the key's old value; the version is 0 if the key did not
     * exist. */
    int64_t version, crc;
};

struct rollout_wave {
    /* Selects clients by label: maps each label to a value or a list of values. NULL selects
     * all. */
    const struct jdoc *where;
    /* Size of the wave, as a number or a share of the client groups (clients that get new values
     * together). At most one of the two is set. If neither is, the wave covers all matching
     * clients. */
    int64_t count, share;
    /* A label name. The wave is replaced by one wave per value of that label. Only a request sets
     * this field. */
    struct span each;
    /* True if the wave selects end users of feature flags instead of client processes. */
    bool flags;
};

enum rollout_gate_kind {
    ROLLOUT_CLIENTS,
    ROLLOUT_HEALTH,
    ROLLOUT_QUERY,
    ROLLOUT_HOOK,
    ROLLOUT_PERSON,
    ROLLOUT_METRIC
};
struct rollout_gate {
    enum rollout_gate_kind kind;
    struct span text;     /* the Prometheus query, or the name of the webhook or metric */
    struct span min, max; /* thresholds as JSON number text; empty if not set */
    int64_t persons;
    /* The metric as it was when the rollout started; a request or a guard has only its name. Here
     * `always` is true if that is the only reason why the plan watches it. */
    struct outcome_metric metric;
};

struct rollout_plan {
    struct rollout_change *changes; /* sorted by key */
    size_t n_changes, n_by, n_waves, n_gates;
    struct span seed, change_log, hours, by[ROLLOUT_BY_MAX];
    struct rollout_wave waves[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_gate gates[ROLLOUT_GATES_MAX];
    struct span project;          /* whose metrics it watches; empty if it has no metric gate */
    const struct jdoc *reporters; /* users whose clients are counted; NULL for all users */
    int64_t bake_s, away_s, unhealthy_s, restarts_percent, errors_max;
    int64_t draft, approvals; /* id of the draft being published, and its number of approvals */
    /* True if the rollout may run alongside older rollouts on related keys, instead of waiting for
     * them. */
    bool beside;
    bool guarded; /* a guard requires this rollout */
    /* The environments whose guards require this rollout. If the list is not empty, the rollout
     * counts only clients of these environments and of those that inherit from them. Wave sizes
     * then apply to each environment separately. */
    struct span *environments;
    size_t n_environments;
    /* The users who had seen a key of the service account that started the rollout. */
    struct span *key_holders;
    size_t n_key_holders;
    /* `confirmed` is true if the caller confirmed a mass deletion. `forced` is true if the caller
     * allowed deleting keys that are still referenced. */
    bool confirmed, forced;
};

void rollout_plan_set_defaults(struct rollout_plan *p);
/* Parses one field (waves, gates, by, bake_s, ...) of a request or of a guard's plan into p. Gates
 * are appended to the existing ones. Returns NULL, or an error that starts with a JSON Pointer. */
const char *rollout_plan_parse_field(struct rollout_plan *p, const struct jdoc *member,
                                     struct arena *arena);
/* Parse and encode the stored JSON form of a plan. The parsed spans point into the text and the
 * arena. */
bool rollout_plan_decode(struct span text, struct arena *arena, struct rollout_plan *out);
struct span rollout_plan_encode(const struct rollout_plan *p, struct arena *arena);
/* These three functions write their fields into a JSON object that the caller has opened. */
void rollout_settings_write_json(struct jsonw *w, const struct rollout_plan *p);
void rollout_wave_write_json(struct jsonw *w, const struct rollout_wave *wave);
void rollout_gate_write_json(struct jsonw *w, const struct rollout_gate *g);

const char *rollout_gate_name(enum rollout_gate_kind kind);
/* True for a query or a hook, which the leader asks another server for. */
bool rollout_gate_is_remote(enum rollout_gate_kind kind);
bool rollout_wave_targets_all_clients(const struct rollout_wave *w);
/* Returns a description of the wave, such as "zone b". */
const char *rollout_wave_name(const struct rollout_wave *w, struct arena *arena);
/* True if the plan changes any flag (if is_flag is true) or any config (if it is false). */
bool rollout_plan_has_change_of_kind(const struct rollout_plan *p, bool is_flag);
/* Returns the number of approvals that each wave needs. */
int64_t rollout_approvals_needed(const struct rollout_plan *p);
/* Returns the checksum of a version's type and value, or 0 for NULL. */
int64_t rollout_value_checksum(const struct kv_version *v);
/* True if reports from this user's clients are counted. */
bool rollout_accepts_reports_from(const struct rollout_plan *p, struct span user);
bool rollout_plan_has_environment(const struct rollout_plan *p, struct span name);
bool rollout_time_is_within_allowed_hours(struct span hours, int64_t wall_ms);

/* ---- metric gates (watch.c) ---- */

struct rollout_comparison {
    enum outcome_comparison kind;
    int64_t share; /* of OUTCOME_USERS: the size of each group, at most ROLLOUT_SHARE_SCALE / 2 */
};
/* Returns what a wave compares. The current wave is state.n_waves, which is 0 before the first. */
struct rollout_comparison rollout_wave_comparison(const struct rollout_plan *p, size_t wave);
/* `gate` is the place of a metric gate in p->gates, and also the metric's index in a tally. */
struct outcome_question rollout_outcome_question(const struct rollout_plan *p, size_t gate,
                                                 size_t wave);
size_t rollout_count_metrics(const struct rollout_plan *p);
bool rollout_plan_watches(const struct rollout_plan *p, struct span metric);
/* The same for the JSON of a request's or a guard's plan. An empty name stands for any metric. */
bool rollout_request_watches(const struct jdoc *plan, struct span metric);
/* Returns the last wave up to `wave` that compares users or hosts, or 0. */
size_t rollout_last_comparing_wave(const struct rollout_plan *p, size_t wave);

/* ---- the state ---- */

enum rollout_phase {
    ROLLOUT_WAITING,
    ROLLOUT_GOING,
    ROLLOUT_HELD,
    ROLLOUT_PAUSED,
    ROLLOUT_DONE, /* DONE and UNDONE are final */
    ROLLOUT_UNDONE,
    ROLLOUT_PHASES
};
const char *rollout_phase_name(enum rollout_phase phase);

struct rollout_event {
    int64_t at_ms, wave;
    /* `by` is the user, or empty for an automatic step. `what` names the event, such as "started",
     * "wave" or "held", and `why` is the reason. */
    struct span by, what, why;
};

/* Flags of a tracked client process. The values are stored and must never change. */
enum rollout_process_flag {
    /* The process first connected after clients were last added to the wave. Not set for a process
     * that is a restart of a tracked one. */
    ROLLOUT_JOINED_LATER = 1,
    ROLLOUT_WAS_HEALTHY = 2, /* The process, or one that it replaced, was registered and healthy. */
    ROLLOUT_WAS_CRITICAL = 4,     /* the process had critical health when it was last connected */
    ROLLOUT_WAS_DISCONNECTED = 8, /* the process is disconnected, and that was already counted */
    ROLLOUT_ON_TRIAL = 16,        /* the current wave gave it the new values (trial.c) */
    ROLLOUT_RESTART_ASKED = 32,   /* it must restart to apply the new values */
    ROLLOUT_LACKS_BOOT_ID = 64,   /* like the clients of 0.2, which cannot announce a shutdown */
    ROLLOUT_ENDED_NORMALLY = 128, /* as a job or a recycled worker does (habit.c) */
    /* In the current wave, it has run the new values to a normal end, or replaced one that did. */
    ROLLOUT_PASSED = 256,
};
/* A client process that has the rollout's new values. After a restart, the new process takes over
 * the entry. */
struct rollout_process {
    uint32_t bucket, id, flags;
    uint32_t restarts, streak, disconnects; /* `streak` counts restarts in quick succession */
    int64_t restarted_ms, left_ms; /* times of its last restart and its orderly shutdown, or 0 */
    struct span name;
};
/* True if the process shut down soon after it got the new values, and has not started again. */
static inline bool rollout_process_ended_early(const struct rollout_process *p)
{
    return p->left_ms && (p->flags & (ROLLOUT_ON_TRIAL | ROLLOUT_RESTART_ASKED |
                                      ROLLOUT_ENDED_NORMALLY)) == ROLLOUT_ON_TRIAL;
}
/* What the exits of one application's processes are compared with. */
struct rollout_application {
    uint32_t id;        /* see rollout_application_id */
    uint32_t processes; /* how many the current wave would have if none had ended */
    uint32_t refills;   /* how often the wave has lost one of its units and got another */
    /* The units outside the wave, which either have the old values or have passed an earlier wave,
     * and how many of them have shut down since the wave began. */
    uint32_t others, others_ended;
    /* How long its processes usually live before they lose their connection [0], or announce their
     * exit [1]. It is 0 if they usually do not. */
    uint32_t habit_ms[2];
};
/* The trial of the current wave (trial.c). */
struct rollout_trial {
    int64_t began_ms;
    uint32_t wave;                            /* counted from 1; 0 if there is no trial */
    struct rollout_application *applications; /* those of the roster, ordered by ID */
    size_t n;
};
/* The roster: the client processes that have the rollout's new values, ordered by hash bucket. It
 * is used to detect restarts and disconnections (roster.c). */
struct rollout_tracked_processes {
    const struct rollout_process *items;
    size_t n;
    struct span region; /* the region whose clients these are */
    /* The time at which clients were last added to the rollout's current wave. It is 0 if the
     * rollout is not tracking client processes for restarts and disconnects. */
    int64_t grown_ms;
    uint32_t restarts, disconnects;
    /* How often a process restart has reset the wave's observation period. */
    uint32_t rebakes;
    /* True if this list is incomplete: some client processes have the new values but are not in
     * it. */
    bool partial;
    bool populated; /* the current wave had clients when it was last widened (at grown_ms) */
    /* a process has shut down cleanly since clients were last added to the wave */
    bool vacated;
    struct rollout_trial trial;
};

/* Keeps a small wave from reaching many clients that are not in the census.
 *
 * A wave normally covers all clients whose hash is below a threshold. Suppose hashes ran from 0 to
 * 99, and the only known client had the hash 90. A threshold that covers this client would also
 * cover 90% of the unknown clients.
 *
 * So a wave covers only the hashes below limits[wave], plus the client groups that are listed
 * individually in `picks`. */
struct rollout_selection {
    uint64_t limited; /* bit i is set if limits[i] applies to wave i */
    int64_t limits[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_pick {
        uint32_t wave, bucket; /* a wave's index, from 0, and the hash of a group added to it */
    } picks[ROLLOUT_PICKS_MAX];
    size_t n_picks;
};

struct rollout_state {
    enum rollout_phase phase;
    size_t n_waves; /* waves started so far */
    int64_t bounds[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_selection selection;
    /* The hash threshold that the current wave is to reach. A client gets the new values once its
     * hash is below the threshold in effect, which is in `bounds`. If clients must restart to apply
     * new values, that threshold rises to `goal` in small steps. */
    int64_t goal;
    /* A wave normally grows to its full size without a pause, and then this is 0. But if an
     * environment missed the earlier waves, it should start with only a few clients. The wave then
     * pauses at the hash threshold `goal` for one observation period. This field holds the
     * threshold to which the wave grows after that pause. */
    int64_t final_goal;
    /* The connected client groups, counted when the current wave last grew: `units` had the new
     * values, and `others` did not. */
    int64_t units, others;
    struct rollout_tracked_processes roster;
    int64_t since_ms; /* when the phase began */
    /* `why` is the reason for the current phase. `gate` names the gate that put the rollout on hold
     * or rolled it back. */
    struct span why, gate;
    bool skip;                                    /* an operator asked to skip to the next wave */
    struct span approvals[ROLLOUT_APPROVALS_MAX]; /* users who approved the next wave */
    struct rollout_event log[ROLLOUT_LOG_MAX];    /* oldest first */
    size_t n_approvals, n_log;
};

bool rollout_state_decode(struct span text, struct arena *arena, struct rollout_state *out);
struct span rollout_state_encode(const struct rollout_state *s, struct arena *arena);
/* True if the stored state is done or undone. Checks only the start of the text. */
bool rollout_encoded_state_is_finished(struct span state);
/* Returns how long the rollout has been held or paused, or -1 if it is neither. */
int64_t rollout_stalled_ms(const struct rollout_state *s, int64_t wall_ms);
/* Sets the phase, which may be unchanged, and logs the event. */
void rollout_enter_phase(struct rollout_state *s, enum rollout_phase phase,
                         struct rollout_event event);

/* ---- rollouts in the store ---- */

struct rollout {
    int64_t id, plan_revision, state_revision, started_ms;
    struct span author, text; /* who started the rollout, and its plan as stored JSON */
    /* A key of the rollout that was overwritten directly, which cancels the rollout; empty if
     * none. */
    struct span overtaken;
    bool stopped; /* a gate failed in this region, so this region serves the old values again */
    struct rollout_plan plan;
    struct rollout_state state;
};

/* If a direct write has ended the rollout, returns a copy with the state that the leader is about
 * to record. Otherwise returns `r`, which may be NULL. */
const struct rollout *rollout_get_with_effective_state(const struct rollout *r, int64_t wall_ms,
                                                       struct arena *arena);
/* Returns the key of a rollout's plan (KEYS_ROLLOUT) or state (KEYS_ROLLOUT_STATE), with the suffix
 * appended. */
struct span rollout_build_store_key(enum keys_prefix_id prefix, int64_t id, const char *suffix,
                                    struct arena *arena);
/* Returns the store key under which rollout `id` stages the new value of `key`. If is_split_flag is
 * set, returns the key of the generated flag definition instead, which splits users between the old
 * and new values. */
struct span rollout_build_staged_value_key(int64_t id, bool is_split_flag, struct span key,
                                           struct keys_buffer *buffer);
/* Returns the rollout id in a state record's key, or 0 if the key is malformed. */
int64_t rollout_id_from_state_key(const struct kv_version *state);
/* Returns the state records of all rollouts, oldest first. In all functions of this header,
 * revision 0 means the current revision. */
struct kv_range_result rollout_list_state_records(const struct kv *kv, int64_t revision,
                                                  struct arena *arena);
/* Loads a copy of a rollout into the arena. Returns NULL if it is missing or malformed. */
struct rollout *rollout_load(const struct kv *kv, int64_t id, int64_t revision,
                             struct arena *arena);
const struct rollout_change *rollout_plan_find_change(const struct rollout_plan *p,
                                                      struct span key);

/* The rollouts that are active at some revision, oldest first. */
struct rollout_set {
    const struct rollout *items[ROLLOUTS_MAX];
    size_t n;
    struct span region;           /* this cluster's region; empty if regions are not configured */
    const struct span *overrides; /* keys of the flags that are switched off in this region only */
    size_t n_overrides;
};
const struct rollout *rollout_find_active_by_id(const struct rollout_set *s, int64_t id);
/* Returns the active rollout that changes this key, or NULL. */
const struct rollout *rollout_find_active_by_changed_key(const struct rollout_set *s,
                                                         struct span key);
/* True if a write to this key could change the set of active rollouts. */
bool rollout_key_may_affect_active_rollouts(const struct rollout_set *s, struct span key);
/* Returns the id of an older rollout that r must wait for, or 0. */
int64_t rollout_find_blocking_rollout_id(const struct rollout_set *s, const struct rollout *r);

/* ---- choosing the value for a caller ---- */

struct rollout_client_bucket {
    uint32_t bucket;
    uint64_t waves; /* bit mask of the waves that match the caller */
};
/* Computes a caller's hash bucket and the waves that match its labels. A caller without labels gets
 * the highest bucket and matches only the waves that cover all clients. */
struct rollout_client_bucket rollout_compute_client_bucket(const struct rollout_plan *p,
                                                           struct span labels, struct span region);
/* Returns the first wave (counted from 1) that gives the caller the new values, or 0 if none
 * does. */
size_t rollout_first_wave_for_client(const struct rollout_state *s,
                                     struct rollout_client_bucket bucket);
bool rollout_current_wave_selects_end_users(const struct rollout_plan *p,
                                            const struct rollout_state *s);

struct rollout_view {
    const struct rollout_set *set;
    const struct kv *kv;
    int64_t revision;
    uint64_t in; /* bit i is set if the caller gets the new configs of set->items[i] */
    bool stable; /* the caller opted out of rollouts and gets only published values */
};
struct rollout_view rollout_make_client_view(const struct rollout_set *s, const struct kv *kv,
                                             int64_t revision, struct span labels);
/* Returns the version of a config or flag that the caller gets, which during a rollout can differ
 * from the stored version. A NULL version, as argument or result, means that the key does not
 * exist. The view may be NULL if no rollout is active, here and in all other functions that take
 * one. */
const struct kv_version *rollout_select_key_version_for_client(const struct rollout_view *v,
                                                               struct span key,
                                                               const struct kv_version *stored);
/* Applies rollout_select_key_version_for_client to the result of a range read of configs. */
void rollout_select_client_versions(const struct rollout_view *v, const struct kv_range *range,
                                    struct arena *arena, struct kv_range_result *found);
/* Counts the keys that running rollouts delete for this client. They are filtered out of the
 * client's lists, so a range read must raise its limit by this number. */
size_t rollout_count_staged_deletes(const struct rollout_view *v);

/* ---- local overrides: flags that are switched off in this region only ---- */

enum { FLAG_OVERRIDES_MAX = 1000, FLAG_OVERRIDES_PER_REQUEST = 50 };
#define ROLLOUT_OVERRIDES SPAN("confman/pending/flag/")
/* Returns the key of a flag's region-local override: "confman/pending/X" for the flag key
 * "confman/X". Returns an empty span if the result would be too long. */
struct span rollout_flag_key_to_override_key(struct span key, struct keys_buffer *buffer);
/* Given the key of a region-local flag override, returns the key of the flag. Returns an empty span
 * for any other key. */
struct span rollout_override_key_to_flag_key(struct span override_key, struct keys_buffer *buffer);
struct kv_range_result rollout_list_local_flag_overrides(const struct kv *kv, int64_t revision,
                                                         struct arena *arena);
/* Returns the override that switches this flag off in this region, or NULL. An override can exist
 * for a flag that the environment merely inherits. rollout_select_key_version_for_client prefers an
 * override to everything else. */
const struct kv_version *rollout_find_local_flag_override(const struct rollout_view *v,
                                                          struct span key);

/* Says which rollout, if any, affects a config or flag version that is returned to a caller. */
struct rollout_version_info {
    struct span key; /* the config's or flag's normal store key, not its staged key */
    int64_t id;      /* the rollout that changes the key, or 0 */
    /* The version number shown to the client. It is the key's version before the rollout, or 1 if
     * the rollout creates the key. */
    int64_t number;
    bool staged; /* true if the new value was served */
    bool local;  /* true if the flag was served as off because of a region-local override */
};
struct rollout_version_info rollout_get_served_version_info(const struct rollout_view *v,
                                                            const struct kv_version *served);
/* Extracts the environment and name from the key of a config or flag, or from its staged key. */
void rollout_parse_key_environment_and_name(struct span key, struct span *environment,
                                            struct span *name);

/* Builds one flag definition that gives the new definition to the users in the started waves and
 * the old one to all others. Returns an error message, or NULL. */
const char *rollout_build_percentage_split_flag(const struct rollout_plan *p,
                                                const struct rollout_state *s, struct span old_flag,
                                                struct span new_flag, struct arena *arena,
                                                struct span *out);

/* ---- the index: the set of active rollouts, updated on every change ---- */

struct rollout_index;
struct rollout_index *rollout_index_open(struct alloc *alloc);
void rollout_index_close(struct rollout_index *index);
/* Rebuilds the index from this store. kv is NULL while there is no store. */
void rollout_index_rebuild_from_store(struct rollout_index *index, const struct kv *kv,
                                      struct span region);
void rollout_index_apply_changes(struct rollout_index *index, const struct kv *kv,
                                 struct span region, const struct kv_change *changes, size_t n);
/* Returns the active rollouts. Valid until the next change. */
const struct rollout_set *rollout_get_active_rollouts(const struct rollout_index *index);
/* Returns the rollouts that a write must be validated against: the active ones, except those that
 * have in effect already ended. A direct write to one of a rollout's keys ends the rollout, but it
 * stays in the active set until the leader records that. */
const struct rollout_set *rollout_get_rollouts_still_in_effect(const struct rollout_index *index);
/* Returns the rollouts that were active before the last rollout_index_apply_changes. If that call
 * did not change the set, this returns the same pointer as rollout_get_active_rollouts. */
const struct rollout_set *rollout_index_previous(const struct rollout_index *index);
/* Returns the revision since which the set of active rollouts has not changed. */
int64_t rollout_active_mod_revision(const struct rollout_index *index);
/* Returns the rollouts that were active at a revision. The set is empty for a compacted
 * revision. */
const struct rollout_set *rollouts_active_at_revision(const struct rollout_index *index,
                                                      const struct kv *kv, int64_t revision,
                                                      struct arena *arena);
/* Creates change events for the flags that a rollout changed in the latest revision. The store has
 * no events for them, because a rollout changes what is served without writing the flag's key. Sets
 * *out to the events, which carry no values, and returns their number. */
size_t rollout_synthesize_flag_change_events(const struct rollout_index *index, const struct kv *kv,
                                             struct arena *arena, struct kv_change **out);
/* Says whose registrations to trust when a rollout looks up one of its clients in the service
 * registry. */
struct rollout_registrants {
    /* The user that the client authenticated as; that user's registration is preferred. */
    struct span own;
    bool (*accepts)(void *context, struct span other_user);
    void *context;
};
/* Returns the service registry record that names this client and instance, or NULL. Only records
 * written by a trusted user, or while authentication was off, are considered. */
const struct kv_version *rollout_find_client_in_registry(struct rollout_index *index,
                                                         const struct kv *kv, struct span client,
                                                         struct span instance,
                                                         const struct rollout_registrants *trusted);
/* Returns extra labels for a client, taken from the zone and metadata of its service registration.
 * Names already in `existing_labels` are skipped. The result has the form "; name=value; ...". */
struct span rollout_registry_labels(struct rollout_index *index, const struct kv *kv,
                                    struct span existing_labels,
                                    const struct rollout_registrants *trusted, struct arena *arena);

/* ---- the census: the clients that a rollout affects ---- */

/* These values are sent between members and must never change. */
enum rollout_client_flag {
    /* The client is assigned to a wave. This flag is unset if the client has no labels or reads
     * only feature flags. */
    ROLLOUT_IS_UNIT = 1,
    ROLLOUT_IS_GONE = 2,
    ROLLOUT_IS_SILENT = 4, /* the client does not send acknowledgements */
    ROLLOUT_RESTARTS = 8,
    ROLLOUT_DELIVERED = 16, /* the new values were sent to the client */
    ROLLOUT_ACKED = 32,     /* the client acknowledged the new values */
    ROLLOUT_FAILED = 64,
    ROLLOUT_REGISTERED = 128,
    ROLLOUT_CRITICAL = 256, /* health became critical after the client got the new values */
    /* The member cannot determine the client's health. */
    ROLLOUT_HEALTH_UNKNOWN = 512,
    /* The remaining flags skip bits 16 to 23, which carry the user name's length. */
    ROLLOUT_HAS_PROCESS = 1 << 10, /* the encoded client includes `process` and `gone_ms` */
    /* The client has a boot_id label, so `process` changes on restart. */
    ROLLOUT_HAS_BOOT_ID = 1 << 11,
    ROLLOUT_LEFT = 1 << 12, /* the client is gone after an orderly shutdown */
    /* The client has shut down since clients were last added to the wave. */
    ROLLOUT_LEFT_LATELY = 1 << 13,
    /* The client is in the service registry and not critical. This is set for clients with the old
     * values too. */
    ROLLOUT_HEALTHY = 1 << 14,
    ROLLOUT_POLLS = 1 << 15,    /* the client reads configs without subscribing */
    ROLLOUT_HAS_READ = 1 << 24, /* a polling client has read, or failed to read, the new values */
    /* The next two flags are sent only if the rollout's plan lists environments. */
    ROLLOUT_HAS_ENVIRONMENT = 1 << 25, /* the encoded client includes `environment` */
    /* The client reads configs from none of the plan's environments, so waves do not count it. */
    ROLLOUT_UNGUARDED = 1 << 26,
    /* The rollout does not count this client, because its user is not in the plan's "reporters"
     * list. Members send this flag only before the rollout starts. */
    ROLLOUT_UNCOUNTED = 1 << 27,
    ROLLOUT_NEEDS_RESTART = 1 << 28, /* the client cannot apply the new values while it runs */
    ROLLOUT_HAS_LIFETIME = 1 << 29,  /* it is gone */
    ROLLOUT_SUCCEEDED = 1 << 30,     /* it has left because its work is done */
};
struct rollout_client {
    struct span client, instance, host, error;
    struct span user; /* the user who reported the error; empty without authentication */
    struct span zone; /* value of the zone label, or of the label named by a wave's "each" */
    struct rollout_client_bucket place;
    uint32_t flags;
    int64_t critical_ms; /* how long the client's health check has been critical */
    /* identifies the client's process: a hash of its user, name, instance and boot_id label */
    uint32_t process;
    int64_t gone_ms;      /* how long ago the client's connection ended */
    int64_t lifetime_ms;  /* how long it had lasted */
    uint32_t application; /* of `client`; it is set by rollout_census_sort_and_dedup */
    /* A hash of the name of the environment that the client reads. It is 0 if and only if the
     * client lacks the flag ROLLOUT_HAS_ENVIRONMENT. */
    uint32_t environment;
};
uint32_t rollout_compute_client_process_id(struct span user, struct span client,
                                           struct span instance, struct span labels);
/* True if an active rollout tracks this process and has not recorded its shutdown. */
bool rollout_tracks_client_process(const struct rollout_set *s, uint32_t id);
/* Returns the entry that tracks a client's process, or NULL. */
const struct rollout_process *
rollout_find_tracked_process(const struct rollout_tracked_processes *r,
                             const struct rollout_client *c);
void rollout_encode_client_status(const struct rollout_client *c, struct buf *out);

struct rollout_census {
    /* the clients that the members reported; rollout_census_sort_and_dedup sorts them by hash
     * bucket */
    struct rollout_client *clients;
    size_t n, cap;
    struct span silent; /* name of a member that did not respond; empty if all did */
    /* If set, client groups are made only of these n_part clients, which are in the same order. */
    const struct sort_entry *part;
    size_t n_part;
    /* Like `clients`, but also has the clients that the rollout does not count (ROLLOUT_UNCOUNTED).
     * Set by rollout_census_sort_and_dedup. */
    const struct rollout_client *all;
    size_t n_all;
};
/* Decodes clients written by rollout_encode_client_status and adds copies. Returns false on
 * malformed input. */
bool rollout_census_add_encoded_clients(struct rollout_census *c, struct span bytes,
                                        struct arena *arena);
/* Orders the clients by bucket and process, and drops outdated records of a process. */
void rollout_census_sort_and_dedup(struct rollout_census *c, struct arena *arena);
struct span rollout_plan_zone_label_name(const struct rollout_plan *p);

struct rollout_counts {
    /* Counts of client groups. A group is a set of clients that switch to the new values together.
     * `units` counts all groups, and `in` those that have the new values. Groups that have
     * disconnected are included in `failed`. */
    int64_t units, in, running, silent, pending, failed;
    /* Client groups that have disconnected since clients were last added to the wave. `away` counts
     * those with the new values, and `others_away` the rest. */
    int64_t away, others_away;
    /* Numbers of client groups whose clients only poll, and so have no connection to lose.
     * `polling` counts the groups with the new values, and `others_polling` the rest. */
    int64_t polling, others_polling;
    int64_t newest; /* client groups in the current wave */
    int64_t intact; /* those of them in which no process is suspect, and those that have passed */
    /* Counts of client groups (clients that get new values together). `looping` counts those in a
     * crash loop, and `unregistered` those that were healthy but have left the service registry. */
    int64_t looping, unregistered;
    int64_t suspects;      /* client groups on trial that have ended without a successor */
    int64_t needs_restart; /* client groups that wait for somebody to restart them */
    const struct rollout_process *a_looping, *a_lost, *a_unregistered, *a_restarting;
    /* Three counts of individual clients: `unnamed` ones belong to no client group, `registered`
     * ones are in the service registry, and `health_unknown` ones have no known health. */
    int64_t unnamed, registered, health_unknown;
    /* True if the current wave has clients, but none of them sends acknowledgements. */
    bool wave_silent;
    /* True if the wave has polling clients, but there is no sign that they have tried the new
     * values: none has read them, and no client group has failed or disconnected. */
    bool wave_untried;
    const struct rollout_client *a_failed, *a_pending, *a_critical, *a_needs_restart;
};
struct rollout_counts rollout_count_client_groups_by_status(const struct rollout_state *s,
                                                            const struct rollout_census *c);

/* The numbers of client groups in one wave or zone. A group that is in several waves counts only
 * for the first. The numbers for future waves are estimated from the current clients. */
struct rollout_client_group_counts {
    struct span name; /* name of the zone or region */
    int64_t units, in, running, failed;
};
void rollout_count_client_groups_per_wave(
    const struct rollout_plan *p, const struct rollout_state *s, const struct rollout_census *c,
    struct arena *arena, struct rollout_client_group_counts out[ROLLOUT_ALL_WAVES_MAX]);
/* Stores a client of each group that the first wave has, or would have if it began now. Returns the
 * number of groups, which can exceed `max`. */
size_t rollout_list_canaries(const struct rollout_plan *p, const struct rollout_state *s,
                             const struct rollout_census *c, struct arena *arena,
                             const struct rollout_client **out, size_t max);
/* Counts the client groups in each zone, and stores the counts in `out`, smallest zone first.
 * Returns the number of zones, or max + 1 if there are more than `max`. */
size_t rollout_count_client_groups_per_zone(const struct rollout_state *s,
                                            const struct rollout_census *c,
                                            struct rollout_client_group_counts *out, size_t max);
/* True if the first wave is too large: for some application in a guarded environment, it selects
 * more client groups than a 50% wave would. The check applies only to a wave whose size is given as
 * a count. It is skipped if the wave has a label filter or uses "each". */
bool rollout_first_wave_exceeds_half(const struct rollout_plan *p, const struct rollout_census *c,
                                     struct arena *arena);
struct rollout_regions {
    const struct span *names; /* the local region first */
    size_t n;
};
/* Expands the requested waves, or the defaults if there are none, into the waves to store. Errors:
 * ERR_ROLLOUT_REACHES_NOBODY, ERR_ROLLOUT_INVALID. */
enum err rollout_plan_build_waves_from_request(struct rollout_plan *p,
                                               const struct rollout_census *c,
                                               struct rollout_regions regions, struct arena *arena,
                                               const char **why) MUST_CHECK;

/* ---- gates ---- */

enum rollout_verdict {
    ROLLOUT_PENDING, /* no result yet */
    ROLLOUT_GOOD,
    ROLLOUT_HOLDS,
    ROLLOUT_BREAKS,
    ROLLOUT_UNUSED, /* the gate currently has nothing to evaluate */
};
const char *rollout_verdict_name(enum rollout_verdict v);

struct rollout_gate_result {
    enum rollout_verdict verdict;
    bool understood; /* the remote server sent a well-formed response, even if it had no samples */
    char why[ROLLOUT_WHY_MAX];
};
__attribute__((format(printf, 2, 3))) struct rollout_gate_result
rollout_make_gate_result(enum rollout_verdict verdict, const char *format, ...);

/* Judges a metric gate by the stored outcomes, which may be NULL, and returns the question that was
 * answered. A wave without a control keeps the figures of the last wave that had one. */
struct outcome_question rollout_judge_metric(const struct rollout *r, size_t gate,
                                             const struct outcome_tally *outcomes,
                                             struct outcome_judgement *out);
struct rollout_gate_result rollout_metric_gate_result(const struct outcome_judgement *j);
bool rollout_is_held_by_metric(const struct rollout_state *s);

/* True if the Prometheus query uses the host list variables $in or $out. */
bool rollout_promql_uses_host_list_variables(struct span query);
/* Appends the Prometheus query, with $in replaced by a regex of the hosts that have the new values
 * and $out by a regex of the other hosts. Returns false if either list is empty. */
bool rollout_promql_expand_hosts(struct span query, const struct rollout_census *c,
                                 struct buf *out);
/* Evaluates a response from Prometheus or from a hook. */
struct rollout_gate_result rollout_gate_parse_response(const struct rollout_gate *g, int status,
                                                       struct span body, struct arena *arena);

/* ---- the engine ---- */

/* The two built-in gates, "clients" and "health", precede the plan's gates. */
enum { ROLLOUT_BUILTIN_GATES = 2 };

/* The leader's in-memory state for a rollout, initially zero. Times are positive values of the
 * leader's monotonic clock. A new leader does not inherit them, so it restarts the bake time (the
 * observation period after each wave). */
struct rollout_leader_state {
    size_t n_waves; /* number of started waves when the timers below were last reset */
    /* The current wave's hash threshold (rollout_current_wave_bound) when the timers below were
     * last reset. */
    int64_t bound;
    int64_t seen_ms, unsettled_ms, baking_ms, pending_ms, away_ms, losing_ms;
    int64_t census_ms, empty_ms, unregistered_ms, doubt_ms;
    /* The number of client restarts in all regions, as of the leader's last evaluation. Restarts in
     * a crash loop are not counted. When the number changes, the wave's observation period starts
     * over. */
    uint32_t rebakes;
    struct rollout_gate_result gates[ROLLOUT_BUILTIN_GATES + ROLLOUT_GATES_MAX];
    int64_t
        requested_ms[ROLLOUT_GATES_MAX]; /* for each gate, when its latest result was requested */
    bool outside[ROLLOUT_GATES_MAX];     /* the query's latest result was outside its thresholds */
};

struct rollout_inputs {
    const struct rollout_census *census;
    int64_t now_ms, wall_ms;
    int64_t ahead; /* id of an older rollout that must finish first, or 0 */
    /* Reports of the other regions, if this is the home region. */
    const struct rollout_region_report *regions;
    size_t n_regions;
    struct span region; /* this cluster's region */
    /* The sum of all regions' stored outcomes, if this is the home region; it may be NULL. */
    const struct outcome_tally *outcomes;
    int64_t outcome_interval_ms; /* between an application's reports */
};

/* Evaluates the gates and computes the rollout's next state. Returns true if *next must be written.
 * If its phase is ROLLOUT_DONE, the new values must be written in the same transaction. */
bool rollout_compute_next_state(const struct rollout *r, struct rollout_leader_state *leader,
                                const struct rollout_inputs *inputs, struct arena *arena,
                                struct rollout_state *next);
/* Puts the rollout on hold because of the given gate and reason. Returns false if it is already on
 * hold for that gate and the stored reason needs no update yet. */
bool rollout_put_on_hold_for_gate(struct rollout_state *s, const char *gate, struct span why,
                                  int64_t wall_ms);
/* rollout_gate_poll_is_due returns true if a query or hook gate should be polled now, and
 * rollout_gate_record_result records the result. */
bool rollout_gate_poll_is_due(const struct rollout *r, const struct rollout_leader_state *leader,
                              size_t gate, int64_t now_ms, int64_t interval_ms);
void rollout_gate_record_result(const struct rollout *r, struct rollout_leader_state *leader,
                                size_t gate, int64_t queried_ms, struct rollout_gate_result result);
/* Returns a status report for operators: {"bake_left_ms", "gates": [{"verdict", "why"}]}. */
struct span rollout_format_gate_status(const struct rollout *r,
                                       const struct rollout_leader_state *leader, int64_t now_ms,
                                       struct arena *arena);

enum rollout_verb { ROLLOUT_PAUSE, ROLLOUT_RESUME, ROLLOUT_APPROVE, ROLLOUT_NEXT, ROLLOUT_ABORT };
/* Applies an operator command; event holds the time, user and reason. Returns an error or NULL. */
const char *rollout_apply_command(const struct rollout *r, enum rollout_verb verb,
                                  struct rollout_event event, struct rollout_state *next);

/* ---- regions ---- */

/* The latest report of a region. */
struct rollout_region_report {
    struct rollout_client_group_counts tally; /* tally.name is the region */
    int64_t revision;                         /* revision of the report; 0 if there is none */
    /* The rollout's progress when the report was made: the number of started waves, and the hash
     * value below which the current wave's clients get the new values. */
    int64_t wave, bound;
    /* The reporting region's client groups, counted when clients were last added to the wave:
     * `units` had the new values, and `others` did not. A client group is a set of clients that
     * switch to the new values together. */
    int64_t units, others;
    /* The next wave's hash threshold in the reporting region: all clients that the wave would
     * select there have lower hashes. It is 0 if the wave matches no client there. */
    int64_t goal;
    /* The clients that the next wave would cover in the reporting region. If NULL, the wave covers
     * all matching clients whose hash is below `goal`. */
    const struct rollout_selection *selection;
    /* A client group that the next wave must include in the reporting region. The group sends
     * acknowledgements, so it can confirm the new values. Encoded as the group's hash bucket plus
     * 1, or 0 if no group needs to be added. */
    int64_t canary;
    enum rollout_verdict verdict;
    struct span why;
    struct rollout_tracked_processes roster;
    bool silent;         /* the region is not responding; set by the node */
    bool survives_drain; /* the region keeps reporting after `confman region drain` */
    const char *blocked; /* why the region cannot update this report, or NULL; set by the node */
};
/* True if the encoded report says that a gate has failed. */
bool rollout_report_has_failed_gate(struct span text, struct arena *arena);
struct span rollout_region_report_key(struct span region, int64_t id, struct arena *arena);
struct rollout_region_report rollout_region_report_load(const struct kv *kv, struct span region,
                                                        int64_t id, int64_t revision,
                                                        struct arena *arena);
/* Evaluates this region's clients and builds a report for the home region, which alone advances the
 * rollout. Call it only outside the home region. Returns the report to write, or an empty span if
 * there is nothing to write. */
struct span rollout_build_region_report(const struct rollout *r,
                                        const struct rollout_region_report *last_local_report,
                                        struct rollout_leader_state *leader,
                                        const struct rollout_inputs *inputs, struct arena *arena);
