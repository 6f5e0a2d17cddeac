/* sim: whole regions, each the real state machine and leader loop over a list in Raft's place.
 * The properties P1 to P20 are those of docs/internals/invariants.md. Every fifth random run has
 * seven or eight regions, which replicate through two hubs.
 *
 * These directed cases cover failures that are known from other systems:
 * - deleted keys come back: tombstones_travel, loose_heartbeats, forgotten_deletion
 * - the last writer silently wins: losers_of_a_comparison
 * - a wrong clock loses writes: clock_ahead, clock_accepted, clock_restamped
 * - a returning region reloads all data or loses writes: one_revision, old_origin_after_expulsion
 * - a restored replica reuses sequence numbers: disk_set_back_20
 * - a mirror deletes everything: leaving
 * - a write dies with its region: quorum_outlives_its_region, quorum_buried_everywhere */
#pragma once
#include "base/check.h"
#include "base/prng.h"
#include "base/vec.h"
#include "core/machine/levels.h"
#include "core/region/quorum.h"
#include "core/region/log/relay.h"
#include "core/region/repair/sync.h"
#include "core/region/table/table.h"

enum { A, B, C, D, E, SITES = 8 }; /* a world without hubs has five */
enum { CLIENTS_MAX = 160, QUORUM_KEYS = 3, STREAMS_MAX = 64 };
enum { TICK_MS = 100, WRITES_MAX = 512, KEYS_MAX = 64, GROUPS = 2, OPS_MAX = 3 };

struct write_set {
    uint64_t bits[WRITES_MAX / 64];
};

/* An acknowledged transaction. Its author and its values are "w" and its index. */
struct write {
    int n, keys[OPS_MAX];
    bool deletes[OPS_MAX], lost; /* lost: with a disk, and so excused */
    bool forgotten;              /* a disk that was lost or set back does not have it */
    uint32_t group;
    uint64_t turn, hlc, origin, number;
    int type, amount; /* of an operation on a typed key, which has no other keys */
    struct write_set saw;
};

/* A record in an outbox, which is a list back from the newest. Backups share its tail. */
struct stored {
    const struct stored *before;
    struct region_applied_record record;
    uint64_t after;
};

struct stream {
    uint32_t group;
    uint64_t origin, emptied; /* records up to this number are gone; their chains stay */
    const struct stored *newest;
};

struct disk {
    struct stream streams[STREAMS_MAX];
    size_t n_streams;
    struct write_set known;
    int mirror[KEYS_MAX]; /* what its watch has told: index of the write + 1; 0: absent */
};

struct message {
    enum { WORD, BEAT, QUESTION, ANSWER, COMMAND, SYNC_COMMAND, POLL, VOTE } kind;
    int64_t due_ms;
    struct span bytes;
    int64_t sent_ms;
    struct region_vote_request poll;
};

struct queue {
    VEC(struct message) list;
    size_t at;
};

/* Where a leader takes a stream from, in a world with hubs. */
struct subscription {
    uint32_t group;
    uint64_t origin;
    struct replication_source relay;
    int source; /* -1: nowhere */
};

/* A request with GLOBAL_QUORUM. */
struct client {
    bool reads, whole;                  /* whole: it rests on all of the group, as a list does */
    int64_t pause_ms;                   /* between the decision to run it and the run */
    int64_t step_ms;                    /* of its region's clock, just then */
    struct global_quorum_state *quorum; /* NULL: it has ended */
    enum global_quorum_step outcome;
    int site;
    const char *text; /* the key; "-key" deletes */
    uint8_t id[REGION_REQUEST_BYTES];
    int write, saw, floor; /* floor: the newest write that an answer had told of when it began */
    int64_t run_at_ms;
    bool refused;
};

struct site {
    struct machine machine, twin; /* twin: a member that came by a checkpoint */
    struct region_sync *sync;
    struct anti_entropy_server *sources[SITES];
    struct write_set pinned[SITES]; /* what each source knew when it pinned itself */
    struct queue log;
    struct disk disk, backup_disk;
    struct span backup;
    struct subscription subscriptions[STREAMS_MAX];
    int n_subscriptions;
    uint64_t cluster, jumps;
    int64_t skew_ms, member_skew_ms;
    int source;
    int refused; /* refused proposals that `sync` still counts as pending */
    bool alive, refuses_next_repair;
};

struct link {
    struct queue queue, polls; /* polls: that have arrived, and wait for their heads */
    bool cut, slow, greeted;   /* slow: records wait, all else passes */
    int64_t delay_ms;
    uint64_t version; /* of the last word */
    uint64_t hang_ups;
    int64_t heard_ms;
    int records; /* that it has carried */
};

struct world {
    struct alloc heap;
    struct arena arena, scratch;
    struct prng random;
    struct region_settings settings;
    struct site sites[SITES];
    struct link links[SITES][SITES]; /* from, to */
    struct write writes[WRITES_MAX];
    const char *keys[KEYS_MAX];
    struct client clients[CLIENTS_MAX];
    int floors[QUORUM_KEYS]; /* the newest write that an answer has told of, + 1 */
    int n_sites, n_writes, n_keys, n_clients;
    uint64_t last_poll;
    const uint8_t *request; /* the id of the next transaction */
    const char *hubs;       /* NULL: every region sends every other one all that it has */
    int64_t now_ms;
    bool old_table; /* federate leaves regions_all_confirmed_version false */
    bool typed;     /* federate shares a prefix of each type */
    bool jitter;    /* logs and streams move at a random pace */
    bool branched;  /* records were lost or given up: the step-by-step oracle no longer applies */
    /* What P10 does not hold against: */
    bool forgetful; /* a disk has gone back, and with it its votes */
    bool restamped; /* writes have got other stamps */
};
extern struct world world;
extern bool tracing;

#define MUST(x, property) ((x) ? (void)0 : check_failed(__FILE__, __LINE__, property ": " #x))
#define HOLDS(x) MUST(x, "expected")
#define UNTIL(x)                                                                                   \
    for (int ticks = 0; !(x); run(TICK_MS))                                                        \
    MUST(ticks++ < 600, #x)

__attribute__((format(printf, 1, 2))) void trace(const char *format, ...);
int pick(int n);

/* ---- site.c ---- */

struct span site_name(int i);
int site_of(struct span name);
int64_t site_wall_ms(int i);
struct region_state *site_state(int i);
struct regions *site_table(int i);
bool site_in(int i, uint32_t group); /* alive, and in the group by its own table */
uint32_t site_groups(int i);         /* how many its table has */
void site_open(int i, uint8_t cluster_version);
void site_close(int i);
void site_tick(int i);
void site_flush(int i);
void site_queue(int i, struct region_command c);
struct reply site_request(int i, struct request r); /* behind all that its log has */
enum err site_command(int i, struct region_command c);
int64_t site_compact(int i, int keep_versions); /* as far as it may; gives the compact revision */
void site_compact_when_full(int i, int keep_versions); /* whatever a comparison needs */
void site_elect(int i); /* another member leads; a part of the log is lost */
void site_checkpoint(int i);
void site_restart(int i); /* from a checkpoint of all that it has applied */
void site_backup(int i);
void site_set_back(int i, bool restored);
void site_kill(int i);
void site_empty_outbox(int i);
const struct stored *site_stored(int i, uint32_t group, uint64_t origin, uint64_t number,
                                 bool whole);

/* ---- world.c ---- */

void world_open(uint64_t seed, struct region_settings settings);
void world_grow(const char *hubs);               /* to eight sites, before federate */
void world_set_cluster_version(uint8_t version); /* before federate */
void world_close(void);
/* So many regions, which share r/ (replicated) and h/ (home A). A and B share p/, too. */
void federate(int n);
void queue_push(struct queue *q, struct message m);
void send_message(int from, int to, struct message m);
void run(int64_t ms);
void cut_one_way(int from, int to);
void cut(int a, int b);
void isolate(int i);
void mend(int a, int b);
void heal(void);
enum err change(int i, struct region_change c);
enum err add_region(int at, int i);
enum err remove_region(int at, int i, bool force);
enum err share(int i, const char *prefix, enum region_kind kind);
enum err move_home(int at, const char *prefix, int to); /* at == to: by force */

/* ---- oracle.c ---- */

bool set_has(const struct write_set *s, int w);
bool write_greater(const struct write *a, const struct write *b);
/* A transaction over these keys; "-key" deletes. The write's index; -1: refused, or no change. */
int transact(int i, const char *const *keys, int n);
int put(int i, const char *key);
int shown(int i, const char *key);                    /* the write whose value it has; -1 */
bool has_conflict(int i, int write, const char *why); /* why NULL: any */
void oracle_applied(int i, const struct kv_change *changes, size_t n);
void oracle_record(int i, const struct region_applied_record *w);
void oracle_joined(int i, uint32_t group);
void oracle_disk_lost(int i, const struct write_set *left);
void oracle_step(void);
bool at_rest(void);
bool data_equal(void);
void settle(void); /* heals, and runs until all are at rest */
void check_end(void);

/* ---- types.c ---- */

void types_share(void);
/* text NULL deletes. amount: what it adds or writes; of a set the element, negative to remove. */
enum err typed_put(int i, int type, const char *text, int amount);
const char *typed_shown(int i, int type); /* "": the key does not exist */
void typed_random(int i);
void types_check(int i);
bool types_equal(int i, int j);

/* ---- hubs.c ---- */

void hubs_tick(int i);
struct subscription *hubs_subscription(int i, uint32_t group, uint64_t origin);

/* ---- quorum.c ---- */

/* how: its first four members. */
struct client *quorum_request(int i, const char *text, struct client how);
void quorum_random(int i);
void global_quorum_on_vote_frame(int i, int remote, struct message m);
void quorum_tick(int i);
void quorum_abort(int i);
void quorum_check_end(void);

/* ---- cases.c, cases_quorum.c, cases_repair.c, random.c ---- */

struct directed {
    const char *name;
    void (*run)(void);
};
#define CASE(name)                                                                                 \
    {                                                                                              \
#name, name                                                                                \
    }
extern const struct directed directed[], directed_quorum[]; /* each ends with a NULL name */
extern const struct directed directed_repair[];
extern const struct directed directed_homes[], directed_parents[], directed_discards[];
bool random_run(uint64_t seed); /* true: it took a repair to end equal */

/* ---- cases_table.c ---- */

extern const struct directed directed_table[];
void random_table_run(uint64_t seed);
