/* host: what all rooms of a node stand on, and how its parts hear what happens.
 *
 * A part is a piece of a node that opens, works and closes with it and hears of what is applied. A
 * table lists them in the order in which they are called (server/parts.c); who calls parts_changed
 * and its like need not know who hears. What a room keeps is its own: a pointer in struct states to
 * a struct that only its own files know. */
#pragma once
#include "api/etcd/etcd.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/pool.h"
#include "base/prng.h"
#include "base/vec.h"
#include "core/machine/machine.h"
#include "core/raft/raft.h"
#include "io/loop/loop.h"
#include "io/thread/thread.h"
#include "node/params/metric.h"
#include "node/params/param.h"

struct call;
struct doors;
struct http_answer;
struct node;
struct peer_frame;

/* ---- parts ---- */

enum { PARTS_MAX = 48 };

/* Who sends checkpoints of the state to clients. The replica makes and keeps the files. */
struct checkpoint_readers {
    void (*turn)(struct node *n);       /* before a checkpoint may begin */
    bool (*want)(const struct node *n); /* a newer one than there is */
    /* One of that index is kept now, or could not be made. */
    void (*made)(struct node *n, uint64_t index, bool ok);
    bool (*busy)(const struct node *n);    /* jobs of theirs are on the way */
    size_t (*count)(const struct node *n); /* that have one open, or will */
};

/* A room defines its parts; server/parts.c lists them in the order in which they are called, end
 * and close in the opposite one. Any operation may be NULL. */
struct part {
    const char *name;
    bool (*open)(struct node *n);  /* memory; the state is not read yet. False: it is logged why */
    bool (*begin)(struct node *n); /* the state is there, and the loop begins. False: likewise */
    void (*end)(struct node *n);   /* connections, threads and what waits for either */
    void (*close)(struct node *n); /* memory, when all have ended */
    /* A command was applied that changed keys; before its caller hears of it. d is valid for the
     * call. */
    void (*changed)(struct node *n, const struct machine_done *d);
    bool ours_alone; /* changed: only when keys of our own are among them (keys_ours) */
    /* The catalog has changed without a command, by a provisional write: see catalog_touched. */
    void (*catalog)(struct node *n);
    /* Requests of the native door that are this part's alone, by their enum rest_kind. */
    void (*rest)(struct call *call);
    int rest_kind;
    /* What a transaction changes in the registry, before each try to make it: into the call's
     * change set. Of the part whose rest_kind is REST_SERVICES. */
    void (*plans)(struct call *call);
    /* A command about users, roles or logins was applied; before changed. */
    void (*authorized)(struct node *n, const struct reply *reply);
    void (*judge)(struct node *n);     /* users, roles or their rights have changed */
    /* Versions of the store are to be freed. False: another thread may still read some; it is asked
     * again in a later turn, which that thread causes. */
    bool (*recall)(struct node *n);
    void (*dropped)(struct node *n);   /* the state goes: nothing of it may be used any more */
    void (*installed)(struct node *n); /* another one has taken its place */
    /* Between dropped and installed the node's machine is empty. turn, sweep, measure, series and
     * health are called in that time only for parts that set this. */
    bool runs_while_loading;
    /* Once a turn: a bounded step of long work on the state; not while it is being replaced. True:
     * there is more to do at once. */
    bool (*step)(struct node *n);
    bool (*turn)(struct node *n);  /* at each turn's end; true: there is more to do at once */
    void (*sweep)(struct node *n); /* each second */
    /* Another member says what the replica does not know. True: it was for this part. */
    bool (*frame)(struct node *n, uint64_t from, const struct peer_frame *f);
    void (*stop)(struct node *n); /* the node stops, each second: what would stand for ever ends */
    void (*measure)(struct node *n, struct gauges *g); /* somebody reads /metrics */
    void (*series)(struct node *n, struct buf *out);   /* its lines that have labels */
    void (*health)(struct node *n, struct buf *out);   /* lines of /health/ready, or none */
    /* A door with addresses of its own takes whole requests over HTTP there. listens: where the
     * parameter with the addresses stands in struct params; serves: what the log calls the door. */
    void (*request)(struct call *call, const struct http_request *r);
    size_t listens;
    const char *serves;
    /* Encodes an error for the clients of that listener. NULL: http_problem. */
    void (*problem)(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
    const struct checkpoint_readers *readers; /* of one part alone */
};

struct parts {
    const struct part *const *table;
    size_t n;
    const struct checkpoint_readers *readers;
    const struct doors *doors; /* node/serve/doors.h */
    /* Those that have these operations, each list ended by NULL: the others cost a turn and an
     * applied command nothing. foreign: of changes of keys that are other programs'. */
    void (*changed[PARTS_MAX + 1])(struct node *n, const struct machine_done *d);
    void (*foreign[PARTS_MAX + 1])(struct node *n, const struct machine_done *d);
    bool (*step[PARTS_MAX + 1])(struct node *n);
    bool (*turn[PARTS_MAX + 1])(struct node *n);
    uint64_t rest_kinds; /* a bit for each that is some part's */
    bool loading;        /* between parts_dropped and parts_installed */
    struct gauges before_load;
};

/* For good. */
void parts_use(struct node *n, const struct part *const *table, size_t count,
               const struct doors *doors);
bool parts_open(struct node *n);
bool parts_begin(struct node *n);
void parts_end(struct node *n);
void parts_close(struct node *n);
const struct part *parts_of_rest(const struct node *n, int kind); /* NULL: it is nobody's */
void parts_changed(struct node *n, const struct machine_done *d);
void parts_authorized(struct node *n, const struct reply *reply);
void parts_catalog(struct node *n);
void parts_judge(struct node *n);
bool parts_recall(struct node *n); /* true: of all parts */
/* Saves the gauges. While a checkpoint is loaded, those of the state keep these values. */
void parts_save_gauges(struct node *n);
void parts_dropped(struct node *n);
void parts_installed(struct node *n);
bool parts_step(struct node *n);
bool parts_turn(struct node *n);
void parts_sweep(struct node *n);
void parts_stop(struct node *n);
bool parts_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void parts_measure(struct node *n, struct gauges *g);
void parts_series(struct node *n, struct buf *out);
void parts_health(struct node *n, struct buf *out);
void parts_again(struct node *n); /* there is more to do: the next turn does not wait */

/* ---- the node ---- */

enum {
    KEEP_BYTES = 1 << 20, /* memory that an emptied shared buffer keeps */
    SWEEP_MS = 1000,      /* how often parts_sweep comes */
};

/* What each room keeps for itself: made in its part's open, freed in its close. */
struct states {
    struct server *server;
    struct replica *replica;
    struct identity *identity;
    struct serve *serve;
    struct streams *streams;
    struct config *config;
    struct larges *larges;
    struct looks *looks;
    struct rollouts *rollouts;
    struct figures *figures;
    struct region *region;
    struct federation *federation;
    struct secrets *secrets;
    struct providers *providers;
    struct sinks *sinks;
    struct discovery *discovery;
    struct mesh *mesh;
    bool stopping;
    bool again; /* see parts_again */
    bool room;  /* something was sent: who waits for room in a connection may have some */
};

/* alloc is for most. Those of storage are used on its threads. */
struct memory {
    struct alloc own;   /* struct node */
    struct alloc *store; /* the machine and the log's tail */
    struct alloc storage;
    struct alloc json;
    struct pool pool; /* calls and HTTP/2: what lives for one request */
};

struct node {
    struct alloc alloc; /* connections, queues */
    struct arena turn;  /* scratch of one turn */
    struct arena apply; /* scratch of one applied command */
    struct memory mem;
    struct params params;
    struct metrics metrics;
    struct loop *loop;
    struct machine machine;
    struct etcd_header header; /* who we are, and the term */
    struct parts parts;
    struct states state;
};
