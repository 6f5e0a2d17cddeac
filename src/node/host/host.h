/* host: struct node, which all modules of a node share, and the dispatch of events to its
 * subsystems.
 *
 * A subsystem is opened, run and closed with the node, and is notified of applied
 * commands. A table (server/subsystems.c) lists them in call order, so the caller of
 * subsystems_on_keys_changed and similar functions need not know the receivers. A module's state is
 * private: struct states holds a pointer to a struct that only the module's own files define. */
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
#include "node/host/new_cluster.h"
#include "node/params/metric.h"
#include "node/params/param.h"

struct call;
struct catalog;
struct hooks;
struct http_answer;
struct node;
struct peer_frame;
struct txn;

/* ---- subsystems ---- */

enum { SUBSYSTEMS_MAX = 48 };

/* Callbacks of the subsystem that sends checkpoints to clients. The replica creates and owns the
 * files. */
struct checkpoint_readers {
    void (*iteration)(struct node *n);  /* called each iteration, before a checkpoint may begin */
    bool (*want)(const struct node *n); /* true if a newer checkpoint is needed */
    /* Called when a checkpoint at this index was written, or has failed. */
    void (*made)(struct node *n, uint64_t index, bool ok);
    /* True while other threads still have jobs for sending checkpoints to clients. */
    bool (*busy)(const struct node *n);
    /* Returns the number of clients that are receiving or waiting for a checkpoint. */
    size_t (*count)(const struct node *n);
};

/* The callbacks of a subsystem; any may be NULL. server/subsystems.c lists the subsystems in call
 * order. The `end` and `close` callbacks run in reverse order. */
struct subsystem {
    const char *name;
    /* Allocates memory, before the state is loaded. Logs the reason and returns false on
     * failure. */
    bool (*open)(struct node *n);
    /* Called once the state is loaded, before serving begins. Logs the reason and returns false on
     * failure. */
    bool (*begin)(struct node *n);
    /* Called at shutdown. Closes the subsystem's connections, stops its threads, and ends any work
     * that is waiting for them. */
    void (*end)(struct node *n);
    /* Frees memory. Called after `end` has run for all subsystems. */
    void (*close)(struct node *n);
    /* Called after a command has changed keys, before its client is answered. d is valid only
     * during the call. */
    void (*changed)(struct node *n, const struct machine_done *d);
    /* If true, the `changed` callback runs only when one of confman's own reserved keys has
     * changed. */
    bool ours_alone;
    /* Called when the service catalog `c` has changed in one of these ways:
     * - A provisional write was accepted.
     * - The catalog node of a cluster member has changed.
     * - `c` is a copy of another region's catalog, and was updated. */
    void (*catalog)(struct node *n, const struct catalog *c);
    /* Called when the cluster's membership may have changed. This can happen before the `open`
     * callback. It must not call Raft. */
    void (*members)(struct node *n);
    /* Called after a command on users, roles or logins was applied, and before the `changed`
     * callback. */
    void (*authorized)(struct node *n, const struct reply *reply);
    void (*reauthorize)(struct node *n); /* Called when users, roles or permissions have changed. */
    /* Called before old key versions are freed. Returns false if another thread may still be
     * reading them. That thread wakes the event loop when it is done, and this callback then runs
     * again. */
    bool (*recall)(struct node *n);
    /* Called when a received checkpoint is about to replace the state machine. The subsystem must
     * drop all its references to the old state. */
    void (*dropped)(struct node *n);
    void (*installed)(struct node *n); /* called when a received checkpoint has been loaded */
    /* Returns false, with the reason in `why` (PARAM_WHY_MAX bytes), if the subsystem could not
     * work with these settings. They differ from n->params only in those that can be stored. It
     * changes nothing, and may be called for settings that are never used. */
    bool (*check_settings)(struct node *n, const struct params *p, char *why);
    /* Called when stored settings have changed n->params, to values that `check_settings` has
     * accepted. It runs only after every `begin`, and must not call Raft. A text is overwritten in
     * place, so other threads and pending work need copies. `before` is valid during the call. */
    void (*settings)(struct node *n, const struct params *before);
    /* If true, the `iteration`, `tick`, `measure`, `series` and `health` callbacks also run while a
     * received checkpoint is being loaded. They are skipped by default, because the state machine
     * is empty during that time. */
    bool runs_while_loading;
    /* Does a limited step of long work on the state, once per loop iteration but not while the
     * state is being replaced. Returns true if more work is ready. */
    bool (*step)(struct node *n);
    /* Called at the end of each loop iteration. Returns true if more work is ready. */
    bool (*iteration)(struct node *n);
    void (*tick)(struct node *n); /* called every second */
    /* For each release, records what older objects must keep (node/migration/migration.h). Adds the
     * next writes to `t`, with compares on what they depend on. Returns false if nothing is left
     * to do. */
    bool (*migrate[FEATURE_COUNT])(struct node *n, struct txn *t);
    /* Offers a peer frame that the replica does not handle. Returns true if this subsystem consumed
     * it. */
    bool (*frame)(struct node *n, uint64_t from, const struct peer_frame *f);
    /* Called every second during shutdown, to end long-lived calls. */
    void (*stop)(struct node *n);
    void (*measure)(struct node *n, struct gauges *g); /* sets gauges for /metrics */
    void (*series)(struct node *n, struct buf *out);   /* writes labeled series for /metrics */
    void (*health)(struct node *n, struct buf *out);   /* may add lines to /health/ready */
    /* These three fields are for a subsystem whose API has its own listeners. `request` handles a
     * complete HTTP request. `listens` is the offset, in struct params, of the parameter that holds
     * the listen addresses. `serves` is the API's name in the log. */
    void (*request)(struct call *call, const struct http_request *r);
    size_t listens;
    const char *serves;
    /* Encodes an error for the clients of the subsystem's own listeners. If NULL, http_build_error
     * is used. */
    void (*problem)(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
    /* Set only by the one subsystem that sends checkpoints to clients. */
    const struct checkpoint_readers *readers;
};

struct subsystems {
    const struct subsystem *const *table;
    size_t n;
    const struct checkpoint_readers *readers;
    const struct hooks *hooks; /* see node/call/hooks.h */
    /* NULL-terminated lists of the most frequent callbacks, so that dispatching skips subsystems
     * that lack them. `changed` is used when one of confman's reserved keys has changed. `foreign`
     * is used when only other keys have changed. */
    void (*changed[SUBSYSTEMS_MAX + 1])(struct node *n, const struct machine_done *d);
    void (*foreign[SUBSYSTEMS_MAX + 1])(struct node *n, const struct machine_done *d);
    bool (*step[SUBSYSTEMS_MAX + 1])(struct node *n);
    bool (*iteration[SUBSYSTEMS_MAX + 1])(struct node *n);
    bool loading; /* a received checkpoint is being loaded, and the state is empty */
    bool ended;   /* the `end` callbacks have begun to run */
    struct gauges before_load;
};

/* Registers the table of subsystems and the hooks. Both must outlive the node. */
void subsystems_register(struct node *n, const struct subsystem *const *table, size_t count,
                         const struct hooks *hooks);
bool subsystems_open(struct node *n);
bool subsystems_start(struct node *n);
void subsystems_shut_down(struct node *n);
void subsystems_close(struct node *n);
void subsystems_on_keys_changed(struct node *n, const struct machine_done *d);
void subsystems_on_auth_command_applied(struct node *n, const struct reply *reply);
void subsystems_on_catalog_changed(struct node *n, const struct catalog *c);
void subsystems_on_members_changed(struct node *n);
void subsystems_recheck_permissions(struct node *n);
bool subsystems_try_release_versions(
    struct node *n); /* true if no subsystem still uses old key versions */
/* Saves the current gauge values, which are reported while a checkpoint is being loaded. */
void subsystems_cache_gauges(struct node *n);
void subsystems_on_state_machine_unloaded(struct node *n);
void subsystems_on_state_machine_installed(struct node *n);
bool subsystems_check_settings(struct node *n, const struct params *p, char *why);
void subsystems_on_settings_changed(struct node *n, const struct params *before);
bool subsystems_run_background_step(struct node *n);
bool subsystems_on_loop_iteration_end(struct node *n);
void subsystems_tick(struct node *n);
/* Returns the first subsystem whose `migrate` callback for the release has work, or NULL. */
const struct subsystem *subsystems_migrate(struct node *n, enum machine_feature release,
                                           struct txn *t);
void subsystems_tick_during_shutdown(struct node *n);
bool subsystems_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void subsystems_collect_gauges(struct node *n, struct gauges *g);
void subsystems_write_metric_series(struct node *n, struct buf *out);
void subsystems_write_readiness(struct node *n, struct buf *out);
/* makes the next loop iteration run without waiting */
void node_schedule_immediate_loop_iteration(struct node *n);

/* ---- the node ---- */

enum {
    KEEP_BYTES = 1 << 20, /* capacity that an emptied shared buffer keeps */
    NODE_TICK_MS = 1000,  /* interval of subsystems_tick */
};

/* The private state of each module, created in its subsystem's open and freed in its close. */
struct states {
    struct server *server;
    struct replica *replica;
    struct identity *identity;
    struct serve *serve;
    struct streams *streams;
    struct config *config;
    struct draft_scheduler *scheduler;
    struct migration *migration;
    struct audit *audit; /* NULL if the audit log is off */
    /* The searches that wait for members. A member without an audit log has them too. */
    struct audit_gathering *audit_gatherings;
    struct backups *backups; /* NULL if no backups are scheduled */
    struct larges *larges;
    struct looks *looks;
    struct rollouts *rollouts;
    struct rotations *rotations;
    struct figures *figures;
    struct flag_counting *flag_counting;
    struct replication *region;
    struct federation *federation;
    struct secrets *secrets;
    struct vault_cache *providers;
    struct sinks *sinks;
    struct notifier *notifier;
    struct database_jobs *database_jobs;
    struct vault_state *vault;
    struct pki *pki;
    struct acme *acme;
    struct served *served;
    struct resolver *resolver;
    struct registry *registry;
    struct health_checks *health;
    struct consul_api *consul;
    struct eureka_api *eureka;
    struct dns_server *dns; /* NULL if DNS is not enabled */
    struct geo_files *geo;  /* NULL without --geo-map */
    struct mesh *mesh;
    struct visitors *visitors;
    struct doctor *doctor;
    struct enroll *enroll;
    struct settings *settings;
    /* True if building the service catalog was postponed until the members' addresses are known. */
    bool catalog_awaits_members;
    /* True if this member is sealed, and another one may not be (node/doctor/facts.c). */
    bool defers_to_unsealed;
    bool stopping;
    bool again; /* the next loop iteration must run without waiting */
    /* Output was sent, so streams that wait for space in a send queue may continue. */
    bool room;
};

/* Special-purpose allocators; most code uses node->alloc. The `storage` allocator is used on the
 * disk and checkpoint threads. */
struct memory {
    struct alloc own;    /* for struct node itself */
    struct alloc *store; /* for the state machine and the in-memory log */
    struct alloc storage;
    struct alloc json;
    struct pool pool; /* for calls and HTTP/2 state that live for one request */
};

struct node {
    struct alloc alloc; /* for connections and queues */
    struct arena turn;  /* scratch memory of one loop iteration */
    struct arena apply; /* scratch memory of one applied command */
    struct memory mem;
    struct params params;
    struct metrics metrics;
    struct loop *loop;
    struct machine machine;
    struct etcd_header header;  /* cluster id, member id and term */
    struct prng request_ids[2]; /* random generators, one for each half of a request ID */
    struct subsystems subsystems;
    struct states state;
};

/* True if this cluster is a test copy (`snapshot restore --copy`). A test copy may contact only its
 * own members, and the external key service that unseals it, whose token it does not renew. It
 * still forwards DNS queries to the recursors, and looks up host names. */
static inline bool node_is_copy(const struct node *n)
{
    return cluster_id_is_test_copy(n->header.cluster_id);
}

/* True if the cluster was restored from a backup after this time. The journal names another cluster
 * until the leader has recorded the restore. */
static inline bool node_was_restored_after(const struct node *n, int64_t wall_ms)
{
    uint64_t recorded = journal_get_cluster_id(n->machine.journal);
    return n->machine.restored_ms > wall_ms || (recorded && recorded != n->header.cluster_id);
}
