/* rollout: new values of configs and flags, served in waves.
 *
 * A key keeps its old value until the rollout is done. The new one is stored beside it:
 *
 *   confman/rollout/ID          the plan; it never changes
 *   confman/rollout/ID/new/X    the new value of "confman/X"
 *   confman/rollout/ID/mix/X    of a flag: one definition that splits users between old and new
 *   confman/rollout-state/ID    how far it is
 *   confman/rollout-seen/R/ID   what region R, which is not the home, sees of it
 *
 * Which value a caller gets is a function of these keys and of the caller's labels (struct
 * rollout_view). So all members answer alike, and nothing is stored for each client. The leader
 * counts the clients (struct rollout_census), asks the gates, and writes the next state
 * (rollout_step).
 *
 * A unit is what changes together: by default the instances of one program on one host. Its bucket
 * is a hash of its labels. It has the new values when a wave that has begun matches it and its
 * bucket is below the bound of that wave.
 *
 * Invariants: bounds never fall; a rollout counts only while all its keys still have the values
 * that the plan was made for; a unit has all configs of a rollout or none.
 *
 * Pure. Stored forms: docs/formats/rollouts.md. */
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
    ROLLOUTS_MAX = 50, /* under way */
    ROLLOUT_CHANGES_MAX = 120,
    ROLLOUT_WAVES_MAX = 20,                        /* for configs, and as many for flags */
    ROLLOUT_ALL_WAVES_MAX = 2 * ROLLOUT_WAVES_MAX, /* of a stored plan */
    ROLLOUT_GATES_MAX = 8,
    ROLLOUT_BY_MAX = 8, /* labels that make a unit */
    ROLLOUT_REPORTERS_MAX = 16,
    ROLLOUT_PLAN_BYTES_MAX = 64 << 10,
    ROLLOUT_MIX_BYTES_MAX = 1 << 20, /* of the mixed definitions of all its flags */
    ROLLOUT_LOG_MAX = 50,
    ROLLOUT_APPROVALS_MAX = 10,
    ROLLOUT_QUERY_MAX = 2000,  /* bytes */
    ROLLOUT_HOSTS_MAX = 100,   /* in $in, and in $out */
    ROLLOUT_HEADER_MAX = 2048, /* bytes of X-Confman-Client */
    ROLLOUT_LABELS_MAX = 32,
    ROLLOUT_LABEL_MAX = 128, /* bytes of a name or a value */
    ROLLOUT_WHY_MAX = 400,
    ROLLOUT_WHOLE = 10000,       /* shares are hundredths of a percent */
    ROLLOUT_PATIENCE_MS = 30000, /* waiting for longer counts as held */
    ROLLOUT_RETURN_MS = 10000,   /* for clients of a lost member to connect to another one */
    ROLLOUT_OVERDUE_MS = 24 * 3600 * 1000,       /* held or paused for so long: it is reported, */
    ROLLOUT_ABANDONED_MS = 7 * 24 * 3600 * 1000, /* and rolled back */
};
#define ROLLOUT_FULL (INT64_C(1) << 32) /* the bound above all buckets */
#define ROLLOUT_HEADER "x-confman-client"

/* Former names. */
#define rollout_format arena_format
#define ROLLOUT_TEXT SPAN_ARG

/* ---- labels: who a client says it is; names and values, packed into one span ---- */

/* Reads "billing; instance=pod-7; zone=a; restarts". NULL, or what is wrong with it. */
const char *rollout_labels_read(struct span header, struct arena *arena, struct span *out);
/* The same of a hello: json is an object of texts, or empty. */
struct span rollout_labels_make(struct span client, struct span instance, struct span json,
                                struct arena *arena);
struct span rollout_labels_json(struct span labels, struct arena *arena); /* without the names */
struct span rollout_label(struct span labels, struct span name);          /* empty: it has none */

/* ---- the plan ---- */

struct rollout_change {
    struct span key; /* "confman/config/prod/app/timeout" */
    bool deletes, flag;
    int64_t version, crc; /* of the old value; version 0: there was none */
};

struct rollout_wave {
    const struct jdoc *where; /* label: a value or a list of values. NULL: everybody */
    int64_t count, share;     /* at most one of them; neither: all who match */
    struct span each;         /* as it is asked for: one wave for each value of this label */
    bool flags;               /* it deals out users, not units */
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
    struct span min, max; /* numbers as JSON has them; empty: no bound */
    int64_t persons;
};

struct rollout_plan {
    struct rollout_change *changes; /* in order of their keys */
    size_t n_changes, n_by, n_waves, n_gates;
    struct span seed, change_log, hours, by[ROLLOUT_BY_MAX];
    struct rollout_wave waves[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_gate gates[ROLLOUT_GATES_MAX];
    const struct jdoc *reporters; /* names of the users whose clients count; NULL: all do */
    int64_t bake_s, away_s, unhealthy_s, restarts_percent, errors_max;
    int64_t draft, approvals; /* that it publishes, and those that the draft had */
    bool beside;              /* it does not wait for others */
    bool guarded;             /* a guard requires it */
    bool confirmed, forced;   /* as struct config_consent */
};

void rollout_plan_defaults(struct rollout_plan *p);
/* Takes one member of a request or of a guard's plan: waves, gates, by, bake_s and the like. Gates
 * are added to those that are there. NULL, or what is wrong, beginning with a JSON Pointer. */
const char *rollout_plan_take(struct rollout_plan *p, const struct jdoc *member,
                              struct arena *arena);
/* The stored form. Spans point into the text and the arena. */
bool rollout_plan_read(struct span text, struct arena *arena, struct rollout_plan *out);
struct span rollout_plan_text(const struct rollout_plan *p, struct arena *arena);
/* These write members of an object that is open. */
void rollout_settings_write(struct jsonw *w, const struct rollout_plan *p);
void rollout_wave_write(struct jsonw *w, const struct rollout_wave *wave);
void rollout_gate_write(struct jsonw *w, const struct rollout_gate *g);

const char *rollout_gate_name(enum rollout_gate_kind kind);
const char *rollout_wave_name(const struct rollout_wave *w, struct arena *arena); /* "zone b" */
bool rollout_has_kind(const struct rollout_plan *p, bool flags); /* flags, or configs */
int64_t rollout_persons(const struct rollout_plan *p); /* who must approve each wave; 0: nobody */
int64_t rollout_crc(const struct kv_version *v);       /* 0 of NULL */
bool rollout_hears(const struct rollout_plan *p, struct span user); /* its clients count */
bool rollout_in_hours(struct span hours, int64_t wall_ms);

/* ---- the state ---- */

enum rollout_phase {
    ROLLOUT_WAITING,
    ROLLOUT_GOING,
    ROLLOUT_HELD,
    ROLLOUT_PAUSED,
    ROLLOUT_DONE, /* this and the next are final */
    ROLLOUT_UNDONE,
    ROLLOUT_PHASES
};
const char *rollout_phase_name(enum rollout_phase phase);

struct rollout_event {
    int64_t at_ms, wave;
    struct span by, what, why; /* by empty: the leader; what: "started", "wave", "held"... */
};

struct rollout_state {
    enum rollout_phase phase;
    size_t n_waves; /* that have begun */
    int64_t bounds[ROLLOUT_ALL_WAVES_MAX];
    int64_t goal;          /* of the newest bound, which rises in steps for units that restart */
    int64_t units, others; /* connected units with and without the new values, at its last rise */
    int64_t since_ms;      /* of the phase */
    struct span why, gate; /* gate: which one holds it, or has undone it */
    bool skip;             /* a person has asked for the next wave */
    struct span approvals[ROLLOUT_APPROVALS_MAX]; /* who has approved the next wave */
    struct rollout_event log[ROLLOUT_LOG_MAX];    /* oldest first */
    size_t n_approvals, n_log;
};

bool rollout_state_read(struct span text, struct arena *arena, struct rollout_state *out);
struct span rollout_state_text(const struct rollout_state *s, struct arena *arena);
bool rollout_text_ended(struct span state); /* done or undone, told without reading all of it */
/* For how long it has been held or paused; -1: it is neither. */
int64_t rollout_standing_ms(const struct rollout_state *s, int64_t wall_ms);
/* Enters a phase, or stays in it, and logs the event. */
void rollout_enter(struct rollout_state *s, enum rollout_phase phase, struct rollout_event event);

/* ---- rollouts in the store ---- */

struct rollout {
    int64_t id, plan_revision, state_revision, started_ms;
    struct span author, text; /* text: of the plan */
    struct span overtaken;    /* a key that was written past it; then it does not count */
    bool stopped;             /* this region has gone back to the old values by itself */
    struct rollout_plan plan;
    struct rollout_state state;
};

/* The key of a plan (KEYS_ROLLOUT) or a state, with `below` behind it. */
struct span rollout_key(enum keys_name row, int64_t id, const char *below, struct arena *arena);
/* Where the new value of a key is stored, or a flag's mixed definition. */
struct span rollout_staged_key(int64_t id, bool mix, struct span key, struct keys_room *room);
int64_t rollout_id_of(const struct kv_version *state); /* 0: the key is not that of a state */
/* The states of all rollouts, oldest first. revision, here and below: 0 is the newest. */
struct kv_range_result rollout_states(const struct kv *kv, int64_t revision, struct arena *arena);
/* Wholly in the arena. NULL: there is none, or its keys make no sense. */
struct rollout *rollout_load(const struct kv *kv, int64_t id, int64_t revision,
                             struct arena *arena);
const struct rollout_change *rollout_change_of(const struct rollout_plan *p, struct span key);

/* Those that have not ended at some revision, oldest first. */
struct rollout_set {
    const struct rollout *items[ROLLOUTS_MAX];
    size_t n;
    struct span region; /* of this cluster; empty: there are no regions */
};
const struct rollout *rollout_set_find(const struct rollout_set *s, int64_t id);
const struct rollout *rollout_of_key(const struct rollout_set *s, struct span key); /* or NULL */
/* Whether a write of this key may make the set another one. */
bool rollout_set_touched(const struct rollout_set *s, struct span key);
/* An older one that this one has to wait for; 0: none. */
int64_t rollout_ahead(const struct rollout_set *s, const struct rollout *r);

/* ---- what a caller gets ---- */

struct rollout_place {
    uint32_t bucket;
    uint64_t waves; /* that match it, a bit each */
};
/* A caller without labels has the highest bucket, and matches only waves for everybody. */
struct rollout_place rollout_place(const struct rollout_plan *p, struct span labels,
                                   struct span region);
/* The first wave that gives it the new values, from 1; 0: none does. */
size_t rollout_reached(const struct rollout_state *s, struct rollout_place place);
bool rollout_flags_begun(const struct rollout_plan *p, const struct rollout_state *s);

struct rollout_view {
    const struct rollout_set *set;
    const struct kv *kv;
    int64_t revision;
    uint64_t in; /* of which items of the set it has the new configs, a bit each */
    bool stable; /* it gets stored values alone */
};
struct rollout_view rollout_view(const struct rollout_set *s, const struct kv *kv, int64_t revision,
                                 struct span labels);
/* What the caller gets in place of the stored version of a config or flag. Either may be NULL:
 * there is none. The view may be NULL, here and below: no rollout is under way. */
const struct kv_version *rollout_serve(const struct rollout_view *v, struct span key,
                                       const struct kv_version *stored);
/* The same for what was found in a range of configs. */
void rollout_serve_range(const struct rollout_view *v, const struct kv_range *range,
                         struct arena *arena, struct kv_range_result *found);
size_t rollout_deletions(const struct rollout_view *v); /* how many items a range may lose so */

/* About a version that was served. */
struct rollout_mark {
    struct span key; /* of the config or flag */
    int64_t id;      /* of the rollout that changes it; 0: none does */
    int64_t number;  /* the version to tell: that of the old value, or 1 */
    bool staged;     /* it is the new value */
};
struct rollout_mark rollout_mark(const struct rollout_view *v, const struct kv_version *served);
/* Of the key of a config or flag, or that of its new value. */
void rollout_split(struct span key, struct span *environment, struct span *name);

/* The definition of a flag for a state in which its waves have begun. NULL, or why it has none. */
const char *rollout_mix(const struct rollout_plan *p, const struct rollout_state *s,
                        struct span before, struct span after, struct arena *arena,
                        struct span *out);

/* ---- the index: the set of the newest revision; it is told of every change ---- */

struct rollout_index;
struct rollout_index *rollout_index_open(struct alloc *alloc);
void rollout_index_close(struct rollout_index *x);
/* Begins anew with this store; NULL: there is none for now. */
void rollout_index_reset(struct rollout_index *x, const struct kv *kv, struct span region);
void rollout_index_changed(struct rollout_index *x, const struct kv *kv, struct span region,
                           const struct kv_change *changes, size_t n);
const struct rollout_set *rollout_now(const struct rollout_index *x); /* until the next change */
/* The set before the last rollout_index_changed: the same pointer, if that has not touched it. */
const struct rollout_set *rollout_before(const struct rollout_index *x);
int64_t rollout_since(const struct rollout_index *x); /* the set has been the same since then */
/* Of any revision. That of a compacted one is empty. */
const struct rollout_set *rollout_at(const struct rollout_index *x, const struct kv *kv,
                                     int64_t revision, struct arena *arena);
/* Flags that are served otherwise since the last change, as if they had been written; without
 * their values. */
size_t rollout_flag_changes(const struct rollout_index *x, const struct kv *kv, struct arena *arena,
                            struct kv_change **out);
/* The record in the registry of services that names this client and instance; NULL: none does. */
const struct kv_version *rollout_registered(struct rollout_index *x, const struct kv *kv,
                                            struct span client, struct span instance);
/* Zone and metadata of that record which the labels lack, as they stand in the header. */
struct span rollout_labels_missing(struct rollout_index *x, const struct kv *kv, struct span labels,
                                   struct arena *arena);

/* ---- the census: the clients that a rollout concerns ---- */

/* Between members: for ever. */
enum rollout_client_flag {
    ROLLOUT_IS_UNIT = 1, /* it takes part in waves; else it has no labels, or follows only flags */
    ROLLOUT_IS_GONE = 2,
    ROLLOUT_IS_SILENT = 4, /* it acknowledges nothing */
    ROLLOUT_RESTARTS = 8,
    ROLLOUT_HAS = 16,  /* the new values were sent to it */
    ROLLOUT_RUNS = 32, /* and it has acknowledged them */
    ROLLOUT_FAILED = 64,
    ROLLOUT_REGISTERED = 128,
    ROLLOUT_CRITICAL = 256,       /* since it has them */
    ROLLOUT_HEALTH_UNKNOWN = 512, /* bits 16 to 23 are taken: see census.c */
};
struct rollout_client {
    struct span client, instance, host, error;
    struct span user; /* who has reported the error; empty: there are no users */
    struct span zone; /* or the label that the waves are to be made by */
    struct rollout_place place;
    uint32_t flags;
    int64_t critical_ms; /* for how long */
};
void rollout_client_write(const struct rollout_client *c, struct buf *out);

struct rollout_census {
    struct rollout_client *clients; /* by bucket, once they are sorted */
    size_t n, cap;
    struct span silent; /* the name of a member that has not answered; empty: all have */
};
/* Adds a copy of what rollout_client_write has made of some clients. False: it is something else.
 */
bool rollout_census_add(struct rollout_census *c, struct span bytes, struct arena *arena);
void rollout_census_sort(struct rollout_census *c, struct arena *arena);
struct span rollout_zone_label(const struct rollout_plan *p);

struct rollout_counts {
    int64_t units, in, running, silent, pending, failed; /* units; failed: gone ones too */
    int64_t away, others_away;                           /* units, against those of the state */
    int64_t unnamed, registered, health_unknown;         /* clients */
    bool wave_silent; /* the newest wave has units, and none of them acknowledges */
    const struct rollout_client *a_failed, *a_pending, *a_critical;
};
struct rollout_counts rollout_count(const struct rollout_state *s, const struct rollout_census *c);

/* Units by the first wave that reaches them, or that would if they all stayed. */
struct rollout_tally {
    struct span name; /* of a zone */
    int64_t units, in, running, failed;
};
void rollout_forecast(const struct rollout_plan *p, const struct rollout_state *s,
                      const struct rollout_census *c,
                      struct rollout_tally out[ROLLOUT_ALL_WAVES_MAX]);
/* Units by zone, the smallest first. Returns max + 1 when there are more zones than max. */
size_t rollout_zones(const struct rollout_state *s, const struct rollout_census *c,
                     struct rollout_tally *out, size_t max);
struct rollout_regions {
    const struct span *names; /* this one first */
    size_t n;
};
/* Turns the waves that were asked for, or none, into those to store.
 * ERR_ROLLOUT_REACHES_NOBODY, ERR_ROLLOUT_INVALID. */
enum err rollout_waves_settle(struct rollout_plan *p, const struct rollout_census *c,
                              struct rollout_regions regions, struct arena *arena,
                              const char **why) MUST_CHECK;

/* ---- gates ---- */

enum rollout_verdict {
    ROLLOUT_PENDING, /* the answer is yet to come */
    ROLLOUT_GOOD,
    ROLLOUT_HOLDS,
    ROLLOUT_BREAKS,
    ROLLOUT_UNUSED, /* there is nothing for it to judge now */
};
const char *rollout_verdict_name(enum rollout_verdict v);

struct rollout_answer {
    enum rollout_verdict verdict;
    bool understood; /* the other server has answered in its protocol, if only with no samples */
    char why[ROLLOUT_WHY_MAX];
};
__attribute__((format(printf, 2, 3))) struct rollout_answer
rollout_answer(enum rollout_verdict verdict, const char *format, ...);

bool rollout_query_has_hosts(struct span query); /* $in or $out */
/* Appends the query with patterns of hosts in their place. False: one of them has no host. */
bool rollout_query_fill(struct span query, const struct rollout_census *c, struct buf *out);
/* What Prometheus or a hook has answered. */
struct rollout_answer rollout_gate_read(const struct rollout_gate *g, int status, struct span body,
                                        struct arena *arena);

/* ---- the engine ---- */

enum { ROLLOUT_OWN_GATES = 2 }; /* clients and health stand before the gates of the plan */

/* What one leader knows of a rollout besides its state; it begins as zeros. Times are of its own
 * monotonic clock, and above 0; so the next leader bakes the wave anew. */
struct rollout_memory {
    size_t n_waves; /* the wave that all of this is about, */
    int64_t bound;  /* and how far it was */
    int64_t seen_ms, unsettled_ms, baking_ms, pending_ms, away_ms, losing_ms;
    struct rollout_answer gates[ROLLOUT_OWN_GATES + ROLLOUT_GATES_MAX];
    int64_t asked_ms[ROLLOUT_GATES_MAX]; /* when the last answer was asked for */
    bool outside[ROLLOUT_GATES_MAX];     /* the last answer of the query was out of its bounds */
};

struct rollout_facts {
    const struct rollout_census *census;
    int64_t now_ms, wall_ms;
    int64_t ahead;                        /* see rollout_ahead */
    const struct rollout_seen *regions;   /* the others, if this is the home */
    size_t n_regions;
};

/* True: *next is to be written; when it is ROLLOUT_DONE, together with the keys. */
bool rollout_step(const struct rollout *r, struct rollout_memory *m, const struct rollout_facts *f,
                  struct arena *arena, struct rollout_state *next);
/* Holds it for a reason of the caller's. False: it is held for that already. */
bool rollout_hold(struct rollout_state *s, const char *gate, struct span why, int64_t wall_ms);
/* Whether a query or hook of the plan is to be asked now; and what it has answered. */
bool rollout_gate_due(const struct rollout *r, const struct rollout_memory *m, size_t gate,
                      int64_t now_ms, int64_t interval_ms);
void rollout_gate_heard(const struct rollout *r, struct rollout_memory *m, size_t gate,
                        int64_t asked_ms, struct rollout_answer answer);
/* For people: {"bake_left_ms", "gates": [{"verdict", "why"}]}. */
struct span rollout_report(const struct rollout *r, const struct rollout_memory *m, int64_t now_ms,
                           struct arena *arena);

enum rollout_verb { ROLLOUT_PAUSE, ROLLOUT_RESUME, ROLLOUT_APPROVE, ROLLOUT_NEXT, ROLLOUT_ABORT };
/* What a person asks for; event has the time, the person and a reason. NULL, or why it cannot be.
 */
const char *rollout_command(const struct rollout *r, enum rollout_verb verb,
                            struct rollout_event event, struct rollout_state *next);

/* ---- regions ---- */

/* What a region has reported last. */
struct rollout_seen {
    struct rollout_tally tally; /* with the region's name */
    int64_t revision;           /* of the report; 0: there is none */
    int64_t wave, bound;        /* that it is about */
    int64_t units, others;      /* as those of a state */
    int64_t goal;               /* that the next wave would have there; 0: it matches nobody */
    enum rollout_verdict verdict;
    struct span why;
    bool silent; /* filled in by the node */
};
struct span rollout_seen_key(struct span region, int64_t id, struct arena *arena);
struct rollout_seen rollout_seen_load(const struct kv *kv, struct span region, int64_t id,
                                      int64_t revision, struct arena *arena);
/* In place of rollout_step, outside the home: the report to write; empty: none yet. */
struct span rollout_seen_next(const struct rollout *r, const struct rollout_seen *own,
                              struct rollout_memory *m, const struct rollout_facts *f,
                              struct arena *arena);
