/* catalog: the registry of services: which instances there are, where, and how they are.
 *
 * Keys (core/keys): "confman/service/NS/SERVICE/AGENT/ID" is what a client registered,
 * "confman/health/..." what the members found of it, "confman/maintenance/..." whether it is taken
 * out by hand. NS and SERVICE are in lower case, other bytes than a-z0-9._- as %XX. AGENT is the IP
 * address of the host that registered; ID is the rest. The empty SERVICE and ID stand for the agent
 * itself: checks and maintenance of a whole host.
 *
 * The index is told of every change before anybody else hears of it. It keeps no copy of a record
 * but points at the store's newest versions. What is asked often (address, port, status, tags)
 * stands in struct catalog_instance; the rest is read from the record when it is asked for
 * (catalog_read).
 * Records that make no sense are left out, and so is what is hidden.
 *
 * Members of the cluster are agents of the namespace "default", each with an instance of the
 * service "consul", because Consul's clients wait for that. They have no keys.
 *
 * All that is given out is valid until the next catalog_changed or catalog_rebuild.
 *
 * Pure. Not for more than one thread. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "base/tree.h"
#include "core/kv/kv.h"
#include "core/txn/txn.h"

#define CATALOG_SERVICES "confman/service/"
#define CATALOG_HEALTH "confman/health/"
#define CATALOG_MAINTENANCES "confman/maintenance/"
#define CATALOG_LISTS "confman/services/"
#define CATALOG_NS "default"     /* the namespace of who names none */
#define CATALOG_MEMBERS "consul" /* the service whose instances the members are, and its ID */

enum {
    CATALOG_NAME_MAX = 256,      /* bytes of a service's name, and of a namespace */
    CATALOG_ID_MAX = 1024,       /* of an instance's or a check's ID */
    CATALOG_RECORD_MAX = 65536,  /* of a record */
    CATALOG_CHECKS_MAX = 32,     /* of an instance, or of an agent itself */
    CATALOG_META_MAX = 64,       /* pairs */
    CATALOG_META_NAME_MAX = 128, /* bytes */
    CATALOG_META_VALUE_MAX = 512,
    CATALOG_OUTPUT_MAX = 4096,
    CATALOG_CHANGES_MAX = 20,        /* that a health record remembers */
    CATALOG_CHANGE_OUTPUT_MAX = 200, /* bytes of each */
};

/* From best to worst: an instance is as its worst check. */
enum catalog_status {
    CATALOG_PASSING,
    CATALOG_WARNING,
    CATALOG_CRITICAL,
    CATALOG_MAINTENANCE,
    CATALOG_STATUSES
};
const char *catalog_status_text(enum catalog_status s); /* "passing" */
/* False: it is none that a check can have. */
bool catalog_status_read(struct span text, enum catalog_status *out);

/* Where its keys stand: as they have it. */
struct catalog_place {
    struct span ns, service, agent, id;
};

/* ---- what a client registered, and what was found of it ---- */

struct catalog_pair {
    struct span name, value;
};
struct catalog_tagged { /* a further address, by its name */
    struct span name, address;
    uint16_t port;
};
/* Why a check is not what was found last. */
enum catalog_held {
    CATALOG_FREE,
    CATALOG_UNCONFIRMED, /* many fail at once: another member has to find the same */
    CATALOG_DAMPED,      /* it fell again and again: it has to pass for a while */
    CATALOG_HELDS
};
const char *catalog_held_text(enum catalog_held h); /* "unconfirmed" */

struct catalog_check {
    struct span id, name, notes, type; /* type: "ttl", or one of link/probe's kinds */
    struct span target;                /* what a member asks, as link/probe reads it; "": nothing */
    struct span method, body, server_name; /* server_name: that TLS has to show; "": the target's */
    const struct span *headers;            /* "Name: value" */
    size_t n_headers;
    bool tls, skip_verify;                  /* tls: of kinds whose target does not tell */
    uint16_t failures, warnings, successes; /* in a row, before it is critical, a warning, passing;
                                             * 0: at once, none, at once */
    int64_t interval_ms, timeout_ms;        /* of what a member asks */
    int64_t ttl_ms, hide_after_ms;          /* 0: none; the default */
    enum catalog_status initial;
    /* From the health record; catalog_read fills them in: */
    enum catalog_status status;
    struct span output;
    int64_t since_ms;        /* wall clock since 1970; 0: since it was registered */
    uint16_t failed, passed; /* in a row, when that has not changed the status yet */
    enum catalog_held held;
    int64_t held_ms; /* since then */
    uint64_t second; /* UNCONFIRMED: the member that has to look */
};
struct catalog_change { /* what a check was before */
    struct span check, output;
    enum catalog_status status;
    int64_t since_ms; /* 0: since it was registered */
};
struct catalog_record {
    struct span name;    /* as it was told: "Web" */
    struct span address; /* "": the agent's */
    struct span kind, zone;
    struct span client, instance; /* as in X-Confman-Client */
    uint16_t port;                /* 0: none */
    uint16_t passing, warning;    /* weights; 1 by default */
    bool tag_override;
    const struct span *tags;
    const struct catalog_pair *meta;
    const struct catalog_tagged *tagged;
    struct catalog_check *checks;
    const struct catalog_pair *more; /* what one door alone knows of it, in its own words */
    size_t n_tags, n_meta, n_tagged, n_checks, n_more;
};

/* ---- the index ---- */

struct catalog;

struct catalog_tags { /* shared by all that have the same */
    uint32_t refs, n;
    uint64_t hash, seen;
    struct catalog_tags *next;
    struct span items[];
};

enum catalog_host { CATALOG_HOST_NAME, CATALOG_IPV4, CATALOG_IPV6 };
struct catalog_address {
    uint8_t bytes[16]; /* the first 4 of an IPv4 address */
    uint8_t host;      /* enum catalog_host; NAME: see catalog_read */
};

struct catalog_instance {
    struct catalog_service *service; /* NULL: it is the agent itself */
    struct catalog_agent *agent;
    const struct kv_version *record;               /* the store's; NULL: a member's own */
    const struct kv_version *health, *maintenance; /* NULL: there is none */
    struct catalog_tags *tags;
    uint64_t statuses;              /* of each check, two bits, the first lowest */
    uint32_t ttls;                  /* which checks are heartbeats: a bit each */
    uint32_t open;                  /* whose next result counts though it be the same: a bit each */
    struct catalog_address address; /* the agent's where none was told */
    uint8_t own;                    /* the worst of its own checks; see catalog_status_of */
    uint8_t n_checks;
    bool hidden;
    uint8_t held;                    /* enum catalog_held: the highest of its checks */
    bool plain;                      /* its only check has the ID "service:ID" */
    struct catalog_ttl *ttl;         /* of its checks that have one, linked */
    uint16_t port, passing, warning; /* weights */
};

struct catalog_list { /* in order of agent and ID; an agent's in order of ID */
    struct catalog_instance **items;
    uint32_t n, cap;
};

struct catalog_service {
    struct tree_node node;
    struct catalog_ns *ns;
    struct span key;               /* as in keys: lower case, escaped */
    struct catalog_list instances; /* those that are not hidden: may be none */
    struct catalog_list hidden;
    int64_t revision;
    uint64_t touched;      /* the catalog's own */
    uint32_t n_tombstones; /* of what was deregistered lately */
    bool stale;            /* so is what it adds to the hash of the list */
    uint64_t listed;
    int64_t buried; /* revision of its newest tombstone */
};

struct catalog_agent {
    struct tree_node node;
    struct catalog_ns *ns;
    struct span text; /* its IP address; named: its name, which a client gave it */
    bool named;
    struct catalog_address address;
    struct catalog_list instances;       /* hidden ones too, but not itself */
    struct catalog_instance *itself;     /* its own checks and maintenance; NULL: it has none */
    const struct catalog_member *member; /* that runs there; NULL: none does */
};

struct catalog_member {
    struct span name, address; /* address: an IP address, canonical */
    uint16_t port;             /* where other members call it */
};

struct catalog *catalog_open(struct alloc *alloc);
void catalog_close(struct catalog *c);

/* Right after they were applied: the newest state of kv is the one after them. */
void catalog_changed(struct catalog *c, const struct kv *kv, const struct kv_change *changes,
                     size_t n);
/* The store has become another one: empty until catalog_rebuild_step has looked at all records,
 * about budget of them at a time; true: there is more to do. */
void catalog_rebuild(struct catalog *c);
bool catalog_rebuild_step(struct catalog *c, const struct kv *kv, size_t budget);
bool catalog_ready(const struct catalog *c);

/* All members, in any order; of several at one address the first counts. */
void catalog_members(struct catalog *c, const struct catalog_member *members, size_t n);

/* Whose answers the last catalog_changed may have changed. */
struct catalog_touch {
    struct span ns, service; /* as in keys; service "": see lists, nodes */
    bool lists;              /* the list of services of that namespace */
    bool nodes;              /* its nodes, and lists of checks */
    bool missing;            /* services that do not exist */
};
size_t catalog_touched(const struct catalog *c, const struct catalog_touch **out);
void catalog_untouch(struct catalog *c); /* begins a new list, for changes by provisional.h */

/* ---- questions; names in any letter case, as clients write them ---- */

/* NULL: it has no instance that is not hidden. */
const struct catalog_service *catalog_service(const struct catalog *c, struct span ns,
                                              struct span name);
struct span catalog_service_name(const struct catalog_service *s, struct arena *arena); /* "Web" */
struct span catalog_id(const struct catalog_instance *i);
int64_t catalog_created(const struct catalog_instance *i); /* revisions of its record */
int64_t catalog_modified(const struct catalog_instance *i);
enum catalog_status catalog_status_of(const struct catalog_instance *i); /* its agent's too */
bool catalog_is_provisional(const struct catalog_instance *i); /* some of it is not committed */
bool catalog_has_tag(const struct catalog_instance *i, struct span tag);
uint16_t catalog_weight(const struct catalog_instance *i); /* by its status */
/* All that is known of it. Spans point into the store or the arena. */
void catalog_read(const struct catalog_instance *i, struct arena *arena,
                  struct catalog_record *out);
/* What its checks were before, the newest last; how many. */
size_t catalog_changes(const struct catalog_instance *i, struct arena *arena,
                       const struct catalog_change **out);
/* In maintenance by its own key; *reason: what for. */
bool catalog_maintained(const struct catalog_instance *i, struct arena *arena, struct span *reason);

struct catalog_walk {
    struct tree_path path;
};
/* Services that have an instance, in order of their keys; NULL: no more. */
void catalog_services(const struct catalog *c, struct span ns, struct catalog_walk *out);
const struct catalog_service *catalog_next_service(struct catalog_walk *w);
/* Agents that have an instance, or checks or maintenance of their own. */
void catalog_agents(const struct catalog *c, struct span ns, struct catalog_walk *out);
const struct catalog_agent *catalog_next_agent(struct catalog_walk *w);

const struct catalog_agent *catalog_agent(const struct catalog *c, struct span ns,
                                          struct span address);
struct span catalog_ns_of(const struct catalog_agent *a); /* as it stands in keys */
/* A node's name is that of the member there, or made of its address: "ip-10-0-0-5". */
enum { CATALOG_NODE_NAME = 256 };
struct span catalog_node_name(const struct catalog_agent *a, char out[CATALOG_NODE_NAME]);
const struct catalog_agent *catalog_node(const struct catalog *c, struct span ns, struct span name);
/* The agent that a node of this name has, or would have; name: without a slash. */
struct span catalog_node_agent(const struct catalog *c, struct span ns, struct span name,
                               struct arena *arena);
/* What is known of the host itself: address, metadata, further addresses, checks. */
void catalog_agent_read(const struct catalog_agent *a, struct arena *arena,
                        struct catalog_record *out);
/* An agent's instance, hidden or not; of several the newest. NULL: none. */
const struct catalog_instance *catalog_instance(const struct catalog_agent *a, struct span id);

/* Any instance at that address, wherever its agent is; NULL: there is none. */
const struct catalog_instance *catalog_at_address(const struct catalog *c, struct span ns,
                                                  const struct catalog_address *address);
/* By its place in keys. */
const struct catalog_instance *catalog_at(const struct catalog *c, const struct catalog_place *p);
/* An agent's check, of itself or of any of its instances; *at: which one. NULL: there is none. */
const struct catalog_instance *catalog_check_find(const struct catalog *c,
                                                  const struct catalog_agent *a, struct span id,
                                                  size_t *at, struct arena *arena);
static inline enum catalog_status catalog_check_status(const struct catalog_instance *i, size_t at)
{
    return (enum catalog_status)(i->statuses >> 2 * at & 3);
}

/* ---- signs of life: not part of the state, each member knows its own ----
 *
 * Times are the caller's clock in ms, which never goes back: catalog_clock tells it. A record that
 * is written is a sign of life for all its checks. What stands at the last place of `via` is up to
 * the caller; 0: only its record was seen. */

struct catalog_ttl {
    struct catalog_ttl *next;
    struct catalog_instance *instance;
    int64_t heard_ms, due_ms;
    uint32_t ttl_ms;
    uint32_t place; /* among those that are waited for, from 1; 0: it is not */
    uint32_t hash;  /* of its ID */
    uint8_t at;     /* which check of the instance */
    uint8_t via;
    bool active; /* members ask: see probers */
    bool soon;   /* and this one asks before it is due, as what it found is not written yet */
    bool busy;   /* the caller's: it is being asked */
};

void catalog_clock(struct catalog *c, int64_t now_ms);
void catalog_wall(struct catalog *c, int64_t wall_ms); /* since 1970, at the same moment */
/* What changes is from before: a record is no sign of life. */
void catalog_replays(struct catalog *c, bool replays);
/* The check was heard of so long ago; nothing happens when a newer sign is known, or when it has no
 * TTL. */
void catalog_heard(struct catalog *c, const struct catalog_instance *i, size_t at, int64_t ms_ago,
                   uint8_t via);
/* A check that was never heard of counts as heard then. */
void catalog_heard_unknown(struct catalog *c, int64_t at_ms);
/* When the first one may be due; INT64_MAX: none is waited for. */
int64_t catalog_next_due(const struct catalog *c);
/* A check whose TTL has passed, or NULL: then ask again at catalog_next_due, which may be now: only
 * some are looked at in one call. It has to be put off, or forgotten until it is heard again. */
struct catalog_ttl *catalog_overdue(struct catalog *c);
void catalog_put_off(struct catalog *c, struct catalog_ttl *t, int64_t until_ms);
void catalog_give_up(struct catalog *c, struct catalog_ttl *t);

/* ---- who asks ----
 *
 * The checks that members make are shared among them. A key of the leader's lists the members that
 * ask; each instance belongs to one of them (rendezvous hashing), so when one goes, only what it
 * had moves. The revision of that key is the number of the assignment: what was found under an
 * older one is refused when it is written. */

#define CATALOG_PROBERS "confman/probes"
enum {
    CATALOG_PROBERS_MAX = 32,
    CATALOG_GAP_MS = 5000, /* in which nobody may have asked, while a check changed hands */
    CATALOG_MEMBER_TEXT = 17,
};

struct catalog_prober {
    uint64_t id;
    bool asks;
    struct catalog_address address; /* where its own registrations are; CATALOG_HOST_NAME: not
                                     * known */
};
struct catalog_probers {
    int64_t revision; /* 0: there is no such key, and the leader alone asks */
    size_t n;
    struct catalog_prober items[CATALOG_PROBERS_MAX];
};

const struct catalog_probers *catalog_probers(const struct catalog *c);
void catalog_probers_write(const struct catalog_probers *p, struct buf *out);
void catalog_self(struct catalog *c, uint64_t member); /* who we are */
/* Whose instance it is; 0: the leader's. */
uint64_t catalog_prober_of(const struct catalog *c, const struct catalog_instance *i);
/* It was another's before the newest assignment, and is ours now. */
bool catalog_is_new_here(const struct catalog *c, const struct catalog_instance *i);
/* Asks soon where the last time may have been missed, or where it failed. */
void catalog_taken_over(struct catalog *c, const struct catalog_instance *i);
/* Some instance was registered, so there is something to share. */
bool catalog_has_records(const struct catalog *c);

/* When the first check is to be made; INT64_MAX: there is none. */
int64_t catalog_next_ask(const struct catalog *c);
/* One that is to be made now; NULL: none. One of the next two has to be called for it. */
struct catalog_ttl *catalog_ask_due(struct catalog *c);
void catalog_ask_later(struct catalog *c, struct catalog_ttl *t); /* at its next time */
void catalog_ask_again(struct catalog *c, struct catalog_ttl *t); /* soon */
/* Whether a result is to be written, or counts in a row. */
bool catalog_matters(const struct catalog_instance *i, size_t at, enum catalog_status found);

/* Who has to look again at what the first found silent: another one that asks, or the first itself
 * when there is no other. */
uint64_t catalog_second_of(const struct catalog *c, const struct catalog_instance *i,
                           uint64_t first);
bool catalog_asks(const struct catalog *c, uint64_t member);

/* What a member found of one check; spans are the reader's. */
struct catalog_found {
    struct span key;  /* of the instance's record */
    size_t at;        /* which of its checks */
    int64_t revision; /* of that record */
    enum catalog_status status;
    struct span output;
    uint32_t
        seen;    /* catalog_seen of the check when it was found: counted once, though told twice */
    bool silent; /* it fails without an answer */
    bool look;   /* a second look, at the port of an instance whose heartbeat is missing */
};
uint32_t catalog_seen(const struct catalog_check *c);
void catalog_found_write(const struct catalog_found *f, struct buf *out);
/* Takes one off the front. False: there is none, or it makes no sense. */
bool catalog_found_read(struct span *in, struct catalog_found *f);

/* ---- the guard against mass loss: see guard.c ---- */

struct catalog_guard;
struct catalog_guard *catalog_guard_open(struct alloc *alloc);
void catalog_guard_close(struct catalog_guard *g);
void catalog_guard_clock(struct catalog_guard *g, int64_t now_ms); /* now and then */
/* Whether an instance that is silent may go out on one member's word; it counts from then on. */
bool catalog_guard_lets(struct catalog_guard *g, const struct catalog_instance *i, int64_t now_ms,
                        int64_t wall_ms);
/* Whether less than half of the service would be kept out by damping. */
bool catalog_may_damp(const struct catalog_instance *i);

struct span catalog_member_text(uint64_t id, char out[CATALOG_MEMBER_TEXT]); /* in hexadecimal */
uint64_t catalog_member_read(struct span text);                              /* 0: it is none */

/* As members tell each other: ms_ago of one check. */
void catalog_heartbeat_write(const struct catalog_instance *i, size_t at, int64_t ms_ago,
                             struct buf *out);
/* Takes one off the front. False: there is none, or it makes no sense. */
bool catalog_heartbeat_read(struct span *in, struct catalog_place *place, size_t *at,
                            int64_t *ms_ago);

/* All instances, hidden ones and agents themselves too, some at a time. The cursor begins with an
 * empty buffer; what comes or goes meanwhile may be passed over. True: there is more. */
typedef void catalog_visit(void *context, const struct catalog_instance *i);
bool catalog_each(const struct catalog *c, struct buf *cursor, size_t budget, catalog_visit *visit,
                  void *context);

/* What was deregistered after that revision, oldest first, as long as it is remembered
 * (CATALOG_TOMBSTONE_MS); ns in any letter case. */
typedef void catalog_mourn(void *context, const struct catalog_place *gone,
                           const struct kv_version *tombstone);
void catalog_gone_since(const struct catalog *c, struct span ns, int64_t revision,
                        catalog_mourn *visit, void *context);

/* ---- of which revision an answer is: a function of the state ---- */

int64_t catalog_revision(const struct catalog *c, struct span ns, struct span service);
int64_t catalog_revision_list(const struct catalog *c, struct span ns);
int64_t catalog_revision_nodes(const struct catalog *c, struct span ns); /* and lists of checks */
/* 0, or the index of an answer that differs from the committed one: revision << 8 | member.
 * An empty service stands for the whole namespace. */
uint64_t catalog_own_index(const struct catalog *c, struct span ns, struct span service);

/* ---- keys ---- */

/* "Web" as it stands in keys: "web". */
struct span catalog_name_key(struct span name, struct arena *arena);
/* prefix: one of the first three above. */
struct span catalog_key(const char *prefix, struct span ns, struct span service, struct span agent,
                        struct span id, struct arena *arena);
bool catalog_key_read(struct span key, const char *prefix, struct catalog_place *out);
/* An address as clients may write it; IPv4 inside IPv6 is IPv4. False: it is a name, or nothing. */
bool catalog_address_read(struct span text, struct catalog_address *out);
enum { CATALOG_ADDRESS_TEXT = 40 };
size_t catalog_address_text(const struct catalog_address *a, char out[CATALOG_ADDRESS_TEXT]);

/* ---- records ---- */

/* False: it makes no sense, or it is a tombstone. */
bool catalog_record_read(struct span value, struct arena *arena, struct catalog_record *out);
void catalog_record_write(const struct catalog_record *r, struct buf *out);
/* What is wrong with a registration, as a sentence; NULL: nothing. The ID of an agent itself is
 * empty. */
const char *catalog_record_fault(const struct catalog_record *r, struct span id);

/* ---- writing: plans ----
 *
 * Each looks at the state as it is and makes a transaction of it that fails when what it rests on
 * has changed; then it is to be planned anew. One without operations: all is so already. */

struct catalog_scope {
    const struct catalog *catalog;
    const struct kv *kv;
    struct span ns;      /* as it stands in keys */
    struct span agent;   /* canonical */
    int64_t now_ms;      /* wall clock */
    struct arena *arena; /* of the plan */
};

/* Registers, or registers again: what it has of checks that r does not name stays, unless replace,
 * which also ends its maintenance; so do status and output of each check by its ID. The same ID
 * under another service, and the same check of another instance, go. ERR_BAD_REQUEST: it is larger
 * than CATALOG_RECORD_MAX, has more than CATALOG_CHECKS_MAX checks, or text that is no UTF-8.
 * ERR_CHANGES: too much would change at once. Both hold for all plans. */
enum err catalog_register(const struct catalog_scope *x, struct span id,
                          const struct catalog_record *r, bool replace, struct txn *out) MUST_CHECK;
/* The same for who knows all of it: nothing stays of the old record, its checks have the
 * status that r has, which is news where it was another; maintenance stays. */
enum err catalog_register_anew(const struct catalog_scope *x, struct span id,
                               const struct catalog_record *r, struct txn *out) MUST_CHECK;
/* As who describes other hosts wants it: r, or what stands there if it is NULL, with the checks
 * that it has and these, which are as they come. An empty id is the agent itself. */
enum err catalog_put(const struct catalog_scope *x, struct span id, const struct catalog_record *r,
                     const struct catalog_check *checks, size_t n, struct txn *out) MUST_CHECK;
/* ERR_INSTANCE_NOT_FOUND, here and below; an empty id is the agent itself. */
enum err catalog_deregister(const struct catalog_scope *x, struct span id,
                            struct txn *out) MUST_CHECK;
enum err catalog_maintain(const struct catalog_scope *x, struct span id, bool on,
                          struct span reason, struct txn *out) MUST_CHECK;
/* One more check, or another definition of it. */
enum err catalog_check_add(const struct catalog_scope *x, struct span id,
                           const struct catalog_check *check, struct txn *out) MUST_CHECK;
/* ERR_CHECK_NOT_FOUND, here and below. */
enum err catalog_check_remove(const struct catalog_scope *x, struct span check,
                              struct txn *out) MUST_CHECK;
/* What was found. An output is kept together with a change of status alone. alive: it is a sign of
 * life, and whatever was hidden shows again. */
enum err catalog_check_found(const struct catalog_scope *x, struct span check,
                             enum catalog_status status, struct span output, bool alive,
                             struct txn *out) MUST_CHECK;
/* What a member found when it asked. */
struct catalog_result {
    struct span check;
    enum catalog_status status;
    struct span output;
    uint64_t second; /* it fails by silence, and so do too many: this member has to find the same
                      * before it counts; 0: it counts */
    bool damps;      /* one that fell again and again may be kept out for a while */
    struct span assignment; /* "": none; else the key that has to be as it is now */
    int64_t assigned;       /* its revision */
};
/* Counts it by the check's own thresholds. */
enum err catalog_check_probed(const struct catalog_scope *x, const struct catalog_result *r,
                              struct txn *out) MUST_CHECK;
/* All that is known of an instance goes to another address of its host, unless it was registered
 * there, too. */
enum err catalog_move(const struct catalog_scope *x, const struct catalog_instance *i,
                      struct span agent, struct txn *out) MUST_CHECK;
/* Hides an instance that has been critical for too long. */
enum err catalog_hide(const struct catalog_scope *x, const struct catalog_instance *i,
                      struct txn *out) MUST_CHECK;

/* ---- a client's write, whichever door it came through ---- */

/* The numbers stand in journals: append only. */
enum catalog_op {
    CATALOG_REGISTER,
    CATALOG_PUT, /* see catalog_put */
    CATALOG_DEREGISTER,
    CATALOG_MAINTAIN,
    CATALOG_CHECK_ADD,
    CATALOG_CHECK_REMOVE,
    CATALOG_FOUND, /* what a client says of its check: a heartbeat, if nothing has changed */
};

struct catalog_write {
    enum catalog_op op;
    struct span ns, agent; /* ns: as clients write it */
    struct span id;        /* REGISTER to CHECK_ADD: the instance; empty: the agent itself */
    struct span check_id;  /* CHECK_REMOVE, FOUND */
    const struct catalog_record *record; /* REGISTER: catalog_record_fault says nothing; PUT */
    const struct catalog_check *check;   /* CHECK_ADD; PUT: so many */
    size_t n_checks;
    struct span service;        /* DEREGISTER: its name, if the client told it */
    bool strict;                /* it needs a quorum, and is never provisional */
    bool replace;               /* REGISTER: see catalog_register */
    bool anew;                  /* REGISTER: catalog_register_anew instead */
    bool on;                    /* MAINTAIN */
    enum catalog_status status; /* FOUND */
    struct span text;           /* MAINTAIN: the reason; FOUND: the output */
};

/* The instance that it is about, or NULL; *at: the check, for CHECK_REMOVE and FOUND. */
const struct catalog_instance *catalog_target(const struct catalog *c,
                                              const struct catalog_write *w, size_t *at,
                                              struct arena *arena);
struct catalog_place catalog_write_place(const struct catalog *c, const struct catalog_write *w,
                                         struct arena *arena);
enum err catalog_plan(const struct catalog_scope *x, const struct catalog_write *w,
                      struct txn *out) MUST_CHECK;

/* ---- what a leader does now and then ---- */

enum {
    CATALOG_HIDE_MS = 24 * 3600 * 1000, /* critical for so long: hidden, unless a check tells */
    CATALOG_HIDE_MS_MIN = 60 * 1000,
};
#define CATALOG_FORGET_MS (INT64_C(7) * 24 * 3600 * 1000) /* hidden for so long: deregistered */
#define CATALOG_TOMBSTONE_MS (INT64_C(3600) * 1000)       /* after that it may go */

/* Hides or deregisters an instance whose time has come; else without operations. */
enum err catalog_retire(const struct catalog_scope *x, const struct catalog_instance *i,
                        struct txn *out) MUST_CHECK;
/* Deletes old tombstones, some at a time; those stay whose revision an answer needs. */
void catalog_clear(const struct catalog_scope *x, struct txn *out);
/* Adds the hashes of lists of services that are others than the store says. */
void catalog_write_lists(struct catalog *c, struct txn *out);
