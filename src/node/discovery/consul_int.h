/* consul_int: what the files of Consul's door share. */
#pragma once
#include "api/consul/consul.h"
#include "base/map.h"
#include "node/discovery/access.h"
#include "node/discovery/consul.h"
#include "node/discovery/discovery_int.h"
#include "node/discovery/shares.h"
#include "node/serve/pipeline.h"

enum {
    CONSUL_CATCH_UP_MS = 250, /* A query waits this long for an index that is ahead of ours. */
    CONSUL_UNREADY_MS = 7000, /* a read waits for the index after a start; so long there too */
    CONSUL_UNREADY_STEP_MS = 20,
    CONSUL_WAKE_US = 2000, /* of each turn, for answers to those who waited */
};

#define CONSUL_EVENTS "confman/event/" /* NAME/SLOT: what consul_event writes */

struct consul_topic;

/* Of a call, in its arena. */
struct consul_query {
    struct consul_call call;
    struct call *owner;
    struct span agent; /* the caller's */
    struct call_request request;
    struct call_resource resource; /* Of requests that have only one. */
    struct consul_topic *topic; /* NULL: it waits for nothing there */
    struct consul_query *next, *prev;
    int unready_ms;    /* it has waited so long for the index of services */
    bool zips;         /* the client takes gzip */
    struct consul_entering *entering;
    /* consul_keys.c */
    size_t earlier_bytes; /* Results of earlier attempts, which the call's arena still holds. */
    void (*step)(struct consul_query *q,
                 const struct reply *reply); /* when what it asked is done */
    struct coordinate_plan plan;
    struct coordinate_session session;
    struct span event; /* that is fired */
};

static inline struct consul_query *consul_of(const struct call *call)
{
    return call->protocol;
}

/* ---- consul_wait.c ---- */

/* Of which changes an answer hears. A key, and all that begin with one, as in the store. */
enum consul_about {
    CONSUL_OF_SERVICE,
    CONSUL_OF_LIST,
    CONSUL_OF_NODES,
    CONSUL_OF_KEY,
    CONSUL_OF_TREE,
};
enum {
    CONSUL_TREE_MAX = 1024, /* bytes of a prefix that tell waiters apart */
    CONSUL_GONE_MAX = 1024, /* deletions that are remembered */
};

/* A deletion leaves nothing in the store that could be compared with a client's index. */
struct consul_gone {
    int64_t revision;
    struct span key;
};

struct consul_waits {
    struct map topics; /* by the hash of what they are about */
    struct consul_topic *due, **due_end;
    uint32_t trees[CONSUL_TREE_MAX + 1];      /* topics of so long a prefix */
    struct consul_gone gone[CONSUL_GONE_MAX]; /* a ring */
    size_t gone_at;
    int64_t gone_since; /* all deletions after this revision are there */
};

/* Parks the query. It runs again when its answer may have changed, or when its time is over. */
void consul_wait(struct consul_query *q, enum consul_about about, struct span ns, struct span name,
                 int64_t wait_ms);
/* Whether a key (about: CONSUL_OF_KEY), or one that begins so, was deleted after that revision;
 * also when that is not known any more. */
bool consul_was_deleted(struct node *n, enum consul_about about, struct span key, int64_t since);
void consul_stop_waiting(struct consul_query *q);
void consul_waits_open(struct node *n, struct consul_waits *w);
void consul_waits_close(struct node *n, struct consul_waits *w);
void consul_changed(struct node *n, const struct machine_done *d);
void consul_touch(struct node *n, const struct catalog *c); /* ours, or a mirror */
/* That of the datacenter which it asks about; NULL: it is not ready. */
const struct catalog *consul_catalog(const struct consul_query *q);
void consul_wake_all(struct node *n); /* all that wait are answered, some in each turn */
void consul_catalog_changed(struct node *n);
bool consul_turn(struct node *n);

/* ---- consul_share.c ---- */

/* The answer to a question of the catalog: its body, compressed if zip and that is worth it, is
 * kept for a while. *zipped: it is. */
void consul_share(struct consul_query *q, const struct catalog *c, struct http_answer *out,
                  bool *zipped);
void consul_shares_drop(struct node *n);

/* ---- consul.c ---- */

struct consul_sessions {
    VEC(struct span) released; /* keys whose locks are gone with their sessions */
};

/* The index from a health check to the sessions that end when it fails. */
struct consul_session_checks {
    struct map checks;    /* struct session_check, by the hash of agent and check ID */
    VEC(uint64_t) due;    /* Checks to evaluate now. */
    VEC(uint64_t) failed; /* Checks to evaluate again in a second. */
    struct buf cursor;    /* The next session to index during a rebuild; empty afterwards. */
    struct arena scratch;
};

struct consul_door {
    struct consul_waits waits;
    struct shares shares;
    struct consul_sessions sessions;
    struct consul_session_checks session_checks;
};

/* What is told of the catalog to who asks; body: open. */
void consul_look(struct consul_query *q, const struct catalog *c, struct buf *body,
                 struct http_answer *out);
enum err consul_charge(void *query, size_t bytes) MUST_CHECK; /* see call_charge */
void consul_give(struct call *call, const struct http_answer *a);
/* Whether the answer is another one than the client has. */
bool consul_is_new(const struct consul_query *q, const struct catalog *c);

void consul_refuse(struct call *call, enum err e);
/* KnownLeader and the like. */
void consul_add_state(struct consul_query *q, uint64_t index, struct http_answer *a);

/* ---- consul_write.c, consul_entry.c ---- */

void consul_write(struct call *call);
void consul_enter(struct call *call); /* of the catalog: what is said of other hosts */

/* ---- consul_keys.c: keys and sessions ---- */

void consul_keys_describe(struct consul_query *q); /* Fills in q->request. */
void consul_keys_run(struct consul_query *q);
bool consul_keys_are_new(const struct consul_query *q);

/* Keeps the first `limit` keys that the caller may read. */
void consul_keep_readable(struct consul_query *q, struct kv_range_result *found, size_t limit);
struct span consul_uuid(struct arena *arena); /* a random one (RFC 9562, version 4) */
/* Commits r as the node, since it also writes records of ours. step is called on success. */
void consul_propose(struct consul_query *q, struct request *r,
                    void (*step)(struct consul_query *q, const struct reply *reply));

/* ---- consul_events.c ---- */

void consul_events_describe(struct consul_query *q);
void consul_fire(struct consul_query *q);
void consul_look_at_events(struct consul_query *q);

/* ---- consul_sessions.c: what their ends leave to do, by the leader ---- */

void consul_sessions_changed(struct node *n, const struct machine_done *d);
bool consul_sessions_turn(struct node *n);
void consul_sessions_close(struct node *n, struct consul_sessions *s);

/* ---- consul_session_checks.c ---- */

void consul_session_checks_open(struct node *n, struct consul_session_checks *x);
void consul_session_checks_close(struct node *n);
void consul_session_checks_rebuild(struct node *n);
void consul_session_checks_changed(struct node *n, const struct machine_done *d);
bool consul_session_checks_turn(struct node *n);
void consul_session_checks_sweep(struct node *n);
