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
 * rollout_view). All members therefore give the same answer, and no per-client state is stored. The
 * leader counts the clients (struct rollout_census), evaluates the gates, and writes the next state
 * (rollout_step).
 *
 * A unit is a group of clients that switch together: by default, the instances of one application
 * on one host. Its bucket is a hash of its labels. A unit has the new values if a started wave
 * matches it and its bucket is below that wave's bound.
 *
 * Invariants: bounds never decrease; a rollout is in effect only while all its keys still have the
 * values that the plan was made for; a unit gets all configs of a rollout or none.
 *
 * Pure. The stored formats are in docs/internals/formats/rollouts.md. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "base/format.h"
#include "base/map.h"
#include "core/keys/keys.h"
#include "core/kv/kv.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

enum {
    ROLLOUTS_MAX = 50, /* active at the same time */
    ROLLOUT_CHANGES_MAX = 120,
    ROLLOUT_WAVES_MAX = 20,                        /* for configs, and the same number for flags */
    ROLLOUT_ALL_WAVES_MAX = 2 * ROLLOUT_WAVES_MAX, /* in a stored plan */
    ROLLOUT_GATES_MAX = 8,
    ROLLOUT_BY_MAX = 8, /* labels that define a unit */
    ROLLOUT_REPORTERS_MAX = 16,
    ROLLOUT_PLAN_BYTES_MAX = 64 << 10,
    ROLLOUT_MIX_BYTES_MAX = 1 << 20, /* total size of a rollout's mixed flag definitions */
    ROLLOUT_LOG_MAX = 50,
    ROLLOUT_APPROVALS_MAX = 10,
    ROLLOUT_QUERY_MAX = 2000,  /* bytes */
    ROLLOUT_HOSTS_MAX = 100,   /* hosts substituted for $in, and for $out */
    ROLLOUT_HEADER_MAX = 2048, /* bytes in the X-Confman-Client header */
    ROLLOUT_LABELS_MAX = 32,
    ROLLOUT_LABEL_MAX = 128, /* bytes in a label's name or value */
    ROLLOUT_WHY_MAX = 400,
    ROLLOUT_SHARE_SCALE = 10000,    /* 100%; shares are in hundredths of a percent */
    ROLLOUT_PENDING_MAX_MS = 30000, /* a gate pending this long holds the rollout */
    /* Time for the clients of a failed member to reconnect elsewhere. */
    ROLLOUT_RECONNECT_MS = 10000,
    ROLLOUT_OVERDUE_MS = 24 * 3600 * 1000, /* a rollout held or paused this long is reported */
    /* A rollout held or paused this long is rolled back. */
    ROLLOUT_ABANDONED_MS = 7 * 24 * 3600 * 1000,
};
#define ROLLOUT_BOUND_ALL (INT64_C(1) << 32) /* a bound that includes every bucket */
#define ROLLOUT_HEADER "x-confman-client"

/* Former names. */
#define rollout_format arena_format
#define ROLLOUT_TEXT SPAN_ARG

/* ---- labels: names and values that describe a client, packed into one span ---- */

/* Parses a header like "billing; instance=pod-7; zone=a; restarts". Returns an error message or
 * NULL. */
const char *rollout_labels_read(struct span header, struct arena *arena, struct span *out);
/* Builds the labels from a client's hello message. json is an object of strings, or empty. */
struct span rollout_labels_make(struct span client, struct span instance, struct span json,
                                struct arena *arena);
/* Returns the labels as a JSON object, without "client" and "instance". */
struct span rollout_labels_json(struct span labels, struct arena *arena);
/* Returns the label's value, or an empty span. */
struct span rollout_label(struct span labels, struct span name);

/* ---- the plan ---- */

struct rollout_change {
    struct span key; /* "confman/config/prod/app/timeout" */
    bool deletes, flag;
    /* version and checksum of the old value; version is 0 if the key did not exist. */
    int64_t version, crc;
};

struct rollout_wave {
    const struct jdoc *where; /* maps labels to a value or a list of values; NULL matches all */
    int64_t count, share;     /* at most one is set; if neither is, the wave covers all matches */
    struct span each;         /* in requests only: expands to one wave per value of this label */
    bool flags;               /* true if the wave selects flag users instead of units */
};

enum rollout_gate_kind {
    ROLLOUT_CLIENTS,
    ROLLOUT_HEALTH,
    ROLLOUT_QUERY,
    ROLLOUT_HOOK,
    ROLLOUT_PERSON
};
struct rollout_gate {
    enum rollout_gate_kind kind;
    struct span text;     /* the query, or the name of the hook */
    struct span min, max; /* thresholds as JSON number text; empty if not set */
    int64_t persons;
};

struct rollout_plan {
    struct rollout_change *changes; /* sorted by key */
    size_t n_changes, n_by, n_waves, n_gates;
    struct span seed, change_log, hours, by[ROLLOUT_BY_MAX];
    struct rollout_wave waves[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_gate gates[ROLLOUT_GATES_MAX];
    const struct jdoc *reporters; /* users whose clients are counted; NULL for all users */
    int64_t bake_s, away_s, unhealthy_s, restarts_percent, errors_max;
    int64_t draft, approvals; /* id of the draft being published, and its number of approvals */
    bool beside;              /* runs without waiting for overlapping rollouts */
    bool guarded;             /* a guard requires this rollout */
    bool confirmed, forced;   /* see struct config_write_options */
};

void rollout_plan_defaults(struct rollout_plan *p);
/* Parses one field (waves, gates, by, bake_s, ...) of a request or of a guard's plan into p. Gates
 * are appended to the existing ones. Returns NULL, or an error that starts with a JSON Pointer. */
const char *rollout_plan_parse_field(struct rollout_plan *p, const struct jdoc *member,
                                     struct arena *arena);
/* Parse and encode the stored form. The parsed spans point into the text and the arena. */
bool rollout_plan_read(struct span text, struct arena *arena, struct rollout_plan *out);
struct span rollout_plan_text(const struct rollout_plan *p, struct arena *arena);
/* These three write fields into an already open JSON object. */
void rollout_settings_write(struct jsonw *w, const struct rollout_plan *p);
void rollout_wave_write(struct jsonw *w, const struct rollout_wave *wave);
void rollout_gate_write(struct jsonw *w, const struct rollout_gate *g);

const char *rollout_gate_name(enum rollout_gate_kind kind);
/* Returns a description of the wave, such as "zone b". */
const char *rollout_wave_name(const struct rollout_wave *w, struct arena *arena);
/* True if the plan changes any flag (if flags is true) or any config (if it is false). */
bool rollout_has_kind(const struct rollout_plan *p, bool flags);
/* Returns the number of approvals that each wave needs. */
int64_t rollout_approvals_needed(const struct rollout_plan *p);
/* Returns the checksum of a version's type and value, or 0 for NULL. */
int64_t rollout_crc(const struct kv_version *v);
/* True if reports from this user's clients are counted. */
bool rollout_is_reporter(const struct rollout_plan *p, struct span user);
bool rollout_in_hours(struct span hours, int64_t wall_ms);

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
    /* by is empty for the leader; what is "started", "wave", "held", ... */
    struct span by, what, why;
};

struct rollout_state {
    enum rollout_phase phase;
    size_t n_waves; /* waves started so far */
    int64_t bounds[ROLLOUT_ALL_WAVES_MAX];
    int64_t goal; /* target for the current wave's bound, which rises gradually if units restart */
    /* Connected units with and without the new values when the bound last rose. */
    int64_t units, others;
    int64_t since_ms;      /* when the phase began */
    struct span why, gate; /* gate names the gate that holds the rollout or rolled it back */
    bool skip;             /* an operator asked to skip to the next wave */
    struct span approvals[ROLLOUT_APPROVALS_MAX]; /* users who approved the next wave */
    struct rollout_event log[ROLLOUT_LOG_MAX];    /* oldest first */
    size_t n_approvals, n_log;
};

bool rollout_state_read(struct span text, struct arena *arena, struct rollout_state *out);
struct span rollout_state_text(const struct rollout_state *s, struct arena *arena);
/* True if the stored state is done or undone. Checks only the start of the text. */
bool rollout_state_text_is_final(struct span state);
/* Returns how long the rollout has been held or paused, or -1 if it is neither. */
int64_t rollout_stalled_ms(const struct rollout_state *s, int64_t wall_ms);
/* Sets the phase, which may be unchanged, and logs the event. */
void rollout_enter_phase(struct rollout_state *s, enum rollout_phase phase,
                         struct rollout_event event);

/* ---- rollouts in the store ---- */

struct rollout {
    int64_t id, plan_revision, state_revision, started_ms;
    struct span author, text; /* text is the stored plan */
    struct span overtaken; /* a key that was written directly, which voids the rollout; or empty */
    bool stopped;          /* this region reverted to the old values on its own */
    struct rollout_plan plan;
    struct rollout_state state;
};

/* Returns the key of a plan (KEYS_ROLLOUT) or of a state, with `below` appended. */
struct span rollout_key(enum keys_name row, int64_t id, const char *below, struct arena *arena);
/* Returns the key that holds the staged new value of a key, or the mixed definition of a flag. */
struct span rollout_staged_key(int64_t id, bool mix, struct span key, struct keys_buffer *room);
/* Returns 0 if the key is not a valid state key. */
int64_t rollout_id_of(const struct kv_version *state);
/* Returns the states of all rollouts, oldest first. Here and below, revision 0 means the current
 * one. */
struct kv_range_result rollout_states(const struct kv *kv, int64_t revision, struct arena *arena);
/* Loads a copy of a rollout into the arena. Returns NULL if it is missing or malformed. */
struct rollout *rollout_load(const struct kv *kv, int64_t id, int64_t revision,
                             struct arena *arena);
const struct rollout_change *rollout_change_of(const struct rollout_plan *p, struct span key);

/* The rollouts that are active at some revision, oldest first. */
struct rollout_set {
    const struct rollout *items[ROLLOUTS_MAX];
    size_t n;
    struct span region; /* this cluster's region; empty if regions are not configured */
};
const struct rollout *rollout_set_find(const struct rollout_set *s, int64_t id);
/* Returns the active rollout that changes this key, or NULL. */
const struct rollout *rollout_of_key(const struct rollout_set *s, struct span key);
/* True if a write to this key could change the set. */
bool rollout_set_depends_on(const struct rollout_set *s, struct span key);
/* Returns the id of an older rollout that r must wait for, or 0. */
int64_t rollout_blocked_by(const struct rollout_set *s, const struct rollout *r);

/* ---- choosing the value for a caller ---- */

struct rollout_place {
    uint32_t bucket;
    uint64_t waves; /* bit mask of the waves that match the caller */
};
/* Computes a caller's bucket and waves. A caller without labels gets the highest bucket and matches
 * only the waves that cover all clients. */
struct rollout_place rollout_place(const struct rollout_plan *p, struct span labels,
                                   struct span region);
/* Returns the first wave (counted from 1) that gives the caller the new values, or 0 if none
 * does. */
size_t rollout_first_wave_reaching(const struct rollout_state *s, struct rollout_place place);
bool rollout_flags_begun(const struct rollout_plan *p, const struct rollout_state *s);

struct rollout_view {
    const struct rollout_set *set;
    const struct kv *kv;
    int64_t revision;
    uint64_t in; /* bit i is set if the caller gets the new configs of set->items[i] */
    bool stable; /* the caller gets only stored values, never staged ones */
};
struct rollout_view rollout_view(const struct rollout_set *s, const struct kv *kv, int64_t revision,
                                 struct span labels);
/* Returns the version that the caller gets instead of the stored version of a config or flag. NULL,
 * as argument or result, means that the key does not exist. Here and below, the view may be NULL if
 * no rollout is active. */
const struct kv_version *rollout_serve(const struct rollout_view *v, struct span key,
                                       const struct kv_version *stored);
/* Applies rollout_serve to the result of a range read of configs. */
void rollout_serve_range(const struct rollout_view *v, const struct kv_range *range,
                         struct arena *arena, struct kv_range_result *found);
/* Returns the maximum number of items that rollout_serve_range can remove. */
size_t rollout_deletions(const struct rollout_view *v);

/* Rollout metadata of a served version. */
struct rollout_mark {
    struct span key; /* key of the config or flag itself */
    int64_t id;      /* the rollout that changes the key, or 0 */
    int64_t number;  /* version number to report: that of the old value, or 1 for a new key */
    bool staged;     /* true if the new value was served */
};
struct rollout_mark rollout_mark(const struct rollout_view *v, const struct kv_version *served);
/* Extracts the environment and name from the key of a config or flag, or from its staged key. */
void rollout_split_key(struct span key, struct span *environment, struct span *name);

/* Builds the mixed definition of a flag, once its waves have started. Returns an error or NULL. */
const char *rollout_mix_flag(const struct rollout_plan *p, const struct rollout_state *s,
                             struct span before, struct span after, struct arena *arena,
                             struct span *out);

/* ---- the index: the set of active rollouts, updated on every change ---- */

struct rollout_index;
struct rollout_index *rollout_index_open(struct alloc *alloc);
void rollout_index_close(struct rollout_index *x);
/* Rebuilds the index from this store. kv is NULL while there is no store. */
void rollout_index_reset(struct rollout_index *x, const struct kv *kv, struct span region);
void rollout_index_changed(struct rollout_index *x, const struct kv *kv, struct span region,
                           const struct kv_change *changes, size_t n);
/* Returns the active rollouts. Valid until the next change. */
const struct rollout_set *rollout_active_set(const struct rollout_index *x);
/* Returns the set before the last rollout_index_changed; the same pointer if it did not change. */
const struct rollout_set *rollout_previous_set(const struct rollout_index *x);
/* Returns the revision since which the set has not changed. */
int64_t rollout_unchanged_since(const struct rollout_index *x);
/* Returns the set at any revision. It is empty for a compacted revision. */
const struct rollout_set *rollout_set_at(const struct rollout_index *x, const struct kv *kv,
                                         int64_t revision, struct arena *arena);
/* Returns synthetic change events, without values, for the flags whose served definition was
 * switched by the last change. */
size_t rollout_flag_changes(const struct rollout_index *x, const struct kv *kv, struct arena *arena,
                            struct kv_change **out);
/* Returns the service registry record that names this client and instance, or NULL. */
const struct kv_version *rollout_find_registration(struct rollout_index *x, const struct kv *kv,
                                                   struct span client, struct span instance);
/* Returns, in header syntax, the zone and metadata of the client's registry record that are not
 * among its labels. */
struct span rollout_registry_labels(struct rollout_index *x, const struct kv *kv,
                                    struct span labels, struct arena *arena);

/* ---- the census: the clients that a rollout affects ---- */

/* These values are sent between members and must never change. */
enum rollout_client_flag {
    /* Takes part in waves; unset if the client has no labels or reads only flags. */
    ROLLOUT_IS_UNIT = 1,
    ROLLOUT_IS_GONE = 2,
    ROLLOUT_IS_SILENT = 4, /* the client does not send acknowledgements */
    ROLLOUT_RESTARTS = 8,
    ROLLOUT_DELIVERED = 16, /* the new values were sent to the client */
    ROLLOUT_ACKED = 32,     /* the client acknowledged the new values */
    ROLLOUT_FAILED = 64,
    ROLLOUT_REGISTERED = 128,
    ROLLOUT_CRITICAL = 256,       /* health became critical after the client got the new values */
    ROLLOUT_HEALTH_UNKNOWN = 512, /* bits 16 to 23 are reserved; see census.c */
};
struct rollout_client {
    struct span client, instance, host, error;
    struct span user; /* the user who reported the error; empty without authentication */
    struct span zone; /* value of the zone label, or of the label named by a wave's "each" */
    struct rollout_place place;
    uint32_t flags;
    int64_t critical_ms; /* how long the client has been critical */
};
void rollout_client_write(const struct rollout_client *c, struct buf *out);

struct rollout_census {
    struct rollout_client *clients; /* ordered by bucket after rollout_census_sort */
    size_t n, cap;
    struct span silent; /* name of a member that did not respond; empty if all did */
};
/* Decodes clients written by rollout_client_write and adds copies. Returns false on malformed
 * input. */
bool rollout_census_add(struct rollout_census *c, struct span bytes, struct arena *arena);
void rollout_census_sort(struct rollout_census *c, struct arena *arena);
struct span rollout_zone_label(const struct rollout_plan *p);

struct rollout_counts {
    /* Counts of units; failed includes disconnected units. */
    int64_t units, in, running, silent, pending, failed;
    int64_t away, others_away; /* units lost, relative to the counts in the state */
    int64_t unnamed, registered, health_unknown; /* counts of clients */
    bool wave_silent; /* the current wave has units, but none of them sends acknowledgements */
    const struct rollout_client *a_failed, *a_pending, *a_critical;
};
struct rollout_counts rollout_count(const struct rollout_state *s, const struct rollout_census *c);

/* Unit counts for a wave or a zone. rollout_forecast counts each unit under the first wave that
 * reaches it, or that would reach it if the clients stayed the same. */
struct rollout_tally {
    struct span name; /* name of the zone or region */
    int64_t units, in, running, failed;
};
void rollout_forecast(const struct rollout_plan *p, const struct rollout_state *s,
                      const struct rollout_census *c,
                      struct rollout_tally out[ROLLOUT_ALL_WAVES_MAX]);
/* Counts the units per zone, smallest zone first. Returns max + 1 if there are more than max
 * zones. */
size_t rollout_zones(const struct rollout_state *s, const struct rollout_census *c,
                     struct rollout_tally *out, size_t max);
struct rollout_regions {
    const struct span *names; /* the local region first */
    size_t n;
};
/* Expands the requested waves, or the defaults if there are none, into the waves to store. Errors:
 * ERR_ROLLOUT_REACHES_NOBODY, ERR_ROLLOUT_INVALID. */
enum err rollout_waves_expand(struct rollout_plan *p, const struct rollout_census *c,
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
rollout_gate_result(enum rollout_verdict verdict, const char *format, ...);

bool rollout_query_has_hosts(struct span query); /* True if the query contains $in or $out. */
/* Appends the query with $in and $out replaced by host regexes. Returns false if one has no
 * hosts. */
bool rollout_query_fill(struct span query, const struct rollout_census *c, struct buf *out);
/* Evaluates a response from Prometheus or from a hook. */
struct rollout_gate_result rollout_gate_parse_response(const struct rollout_gate *g, int status,
                                                       struct span body, struct arena *arena);

/* ---- the engine ---- */

enum {
    ROLLOUT_BUILTIN_GATES = 2
}; /* the built-in clients and health gates precede the plan's gates */

/* The leader's in-memory state for a rollout, initially zero. Times are positive values of the
 * leader's monotonic clock, so a new leader restarts the bake time. */
struct rollout_leader_state {
    size_t n_waves; /* the wave that these observations refer to */
    int64_t bound;  /* that wave's bound when the observations began */
    int64_t seen_ms, unsettled_ms, baking_ms, pending_ms, away_ms, losing_ms;
    struct rollout_gate_result gates[ROLLOUT_BUILTIN_GATES + ROLLOUT_GATES_MAX];
    int64_t asked_ms[ROLLOUT_GATES_MAX]; /* when the latest result was requested */
    bool outside[ROLLOUT_GATES_MAX];     /* the query's latest result was outside its thresholds */
};

struct rollout_inputs {
    const struct rollout_census *census;
    int64_t now_ms, wall_ms;
    int64_t ahead; /* see rollout_blocked_by */
    /* Reports of the other regions, if this is the home region. */
    const struct rollout_region_report *regions;
    size_t n_regions;
};

/* Runs the engine once. Returns true if *next must be written. If its phase is ROLLOUT_DONE, the
 * new values must be written with it. */
bool rollout_step(const struct rollout *r, struct rollout_leader_state *m,
                  const struct rollout_inputs *f, struct arena *arena, struct rollout_state *next);
/* Holds the rollout for the given gate and reason. Returns false if that gate already holds it. */
bool rollout_hold(struct rollout_state *s, const char *gate, struct span why, int64_t wall_ms);
/* rollout_gate_due returns true if a query or hook gate should be polled now, and
 * rollout_gate_record_result records the result. */
bool rollout_gate_due(const struct rollout *r, const struct rollout_leader_state *m, size_t gate,
                      int64_t now_ms, int64_t interval_ms);
void rollout_gate_record_result(const struct rollout *r, struct rollout_leader_state *m,
                                size_t gate, int64_t asked_ms, struct rollout_gate_result answer);
/* Returns a status report for operators: {"bake_left_ms", "gates": [{"verdict", "why"}]}. */
struct span rollout_report(const struct rollout *r, const struct rollout_leader_state *m,
                           int64_t now_ms, struct arena *arena);

enum rollout_verb { ROLLOUT_PAUSE, ROLLOUT_RESUME, ROLLOUT_APPROVE, ROLLOUT_NEXT, ROLLOUT_ABORT };
/* Applies an operator command; event holds the time, user and reason. Returns an error or NULL. */
const char *rollout_command(const struct rollout *r, enum rollout_verb verb,
                            struct rollout_event event, struct rollout_state *next);

/* ---- regions ---- */

/* The latest report of a region. */
struct rollout_region_report {
    struct rollout_tally tally; /* tally.name is the region */
    int64_t revision;           /* revision of the report; 0 if there is none */
    int64_t wave, bound;        /* the wave and bound that the report refers to */
    int64_t units, others;      /* as in struct rollout_state */
    int64_t goal; /* target bound of the next wave in that region; 0 if it matches no client */
    enum rollout_verdict verdict;
    struct span why;
    bool silent; /* the region is not responding; set by the node */
};
struct span rollout_region_report_key(struct span region, int64_t id, struct arena *arena);
struct rollout_region_report rollout_region_report_load(const struct kv *kv, struct span region,
                                                        int64_t id, int64_t revision,
                                                        struct arena *arena);
/* Replaces rollout_step outside the home region. Returns the report to write, or empty for none. */
struct span rollout_region_report_next(const struct rollout *r,
                                       const struct rollout_region_report *own,
                                       struct rollout_leader_state *m,
                                       const struct rollout_inputs *f, struct arena *arena);
