/* consul: HashiCorp Consul's HTTP API for services and their health, as pure translation: a request
 * becomes a struct consul_call, the state its answer (consul_answer), a refusal Consul's status and
 * text, which clients compare.
 *
 * What is answered stands in route.def. Names in JSON are taken in any case and with underscores;
 * members that no Consul knows are refused, as there. Sources: HashiCorp's documentation of the API
 * (developer.hashicorp.com/consul/api-docs) and Consul's agent/http_register.go. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/http/http.h"
#include "base/arena.h"
#include "base/err.h"
#include "base/span.h"
#include "core/catalog/regions.h"
#include "core/coordinate/coordinate.h"
#include "wire/http/http.h"

enum {
    CONSUL_TAGS_MAX = 32,           /* parameters "tag" of one request, and "node-meta" */
    CONSUL_WAIT_MS = 5 * 60 * 1000, /* when the request does not say */
    CONSUL_WAIT_MAX_MS = 10 * 60 * 1000,
    CONSUL_HIDE_MIN_MS = 60 * 1000, /* DeregisterCriticalServiceAfter is at least this */
    CONSUL_VALUE_MAX = 512 << 10,
    CONSUL_TTL_MIN_MS = 10 * 1000, /* of sessions */
    CONSUL_TTL_MAX_MS = 24 * 3600 * 1000,
    CONSUL_LOCK_DELAY_MS = 15 * 1000,
    CONSUL_EVENT_MAX = 64 << 10, /* bytes of a payload */
};

enum consul_op {
#define CONSUL(NAME, methods, path, kind, read, answer) CONSUL_##NAME,
#include "api/consul/route.def"
#undef CONSUL
    CONSUL_OPS,
};

enum consul_kind {
    CONSUL_LOCAL, /* of the agent: answered at once, without an index */
    CONSUL_STATE, /* of the catalog: has an index, and may wait for the next one */
    CONSUL_WRITE,
    CONSUL_KEYS, /* keys and sessions (core/coordinate) */
    CONSUL_ABSENT,
};

enum consul_consistency { CONSUL_DEFAULT, CONSUL_STALE, CONSUL_CONSISTENT };

struct filter;

/* What a client says of a host that does not call itself. */
struct consul_told_check {
    struct catalog_check check;
    struct span service_id; /* empty: it is the node's */
};
struct consul_entry {
    struct span node;
    bool skips_node, has_service;
    struct catalog_record facts; /* of the node; CONSUL_NODE_ID is among "more" */
    struct consul_told_check *checks;
    size_t n_checks;
    struct span service_id, check_id; /* to be deregistered; neither: all of the node */
};
#define CONSUL_NODE_ID "node-id"

/* Spans point into the arena. */
struct consul_call {
    enum consul_op op;
    enum consul_kind kind;
    struct span name;       /* what the path names: a service, a node, an ID, a status */
    struct span name_space; /* "default" */
    struct span datacenter; /* empty: not said */
    bool blocks;            /* an index was given that is not 0 */
    uint64_t index;
    int64_t wait_ms;
    enum consul_consistency consistency;
    const struct span *tags; /* all must hold, without regard to case */
    size_t n_tags;
    const struct catalog_pair *node_meta; /* nodes must have all of these */
    size_t n_node_meta;
    bool passing, pretty, text, cached;
    struct span hash;            /* of agent/service/:id: what the client has */
    const struct filter *filter; /* NULL: none */
    struct span filter_text;
    /* writes */
    bool enable;
    struct span reason;
    struct span status, output;   /* of a heartbeat */
    struct span id;               /* of the instance that is registered, */
    struct catalog_record record; /* as it was told; its checks have IDs */
    bool replaces_checks;         /* those that it does not name go */
    struct catalog_check check;   /* one that is registered by itself, */
    struct span service_id;       /* with this instance; empty: with the agent */
    struct consul_entry *entry;   /* of the catalog alone */
    /* keys and sessions */
    const struct coordinate_op *ops; /* none: what is read is below name */
    size_t n_ops;
    bool recurse, keys, raw; /* of GET kv */
    struct span separator;   /* keys end behind it */
    struct coordinate_session session;
    struct span node;  /* that the session is of; empty: the caller's */
    struct span event; /* of GET event/list: its name; empty: all */
};

/* False: *refusal says no, in Consul's words. */
bool consul_call(const struct http_request *http, struct arena *arena, struct consul_call *out,
                 struct http_answer *refusal) MUST_CHECK;

/* ---- answers ---- */

struct consul_member {
    struct catalog_member place;
    bool alive, leads;
};

/* What the node lends to an answer. */
struct consul_view {
    const struct catalog *catalog;
    struct span agent; /* the caller's: its address */
    struct span datacenter;
    const struct catalog_regions *regions; /* the other datacenters; may be NULL */
    const struct consul_member *members;
    size_t n_members, self;
    /* Whether who asks may read a service (as in keys; "": the agents' own checks). NULL: all. */
    bool (*may_read)(void *context, struct span ns, struct span service);
    /* Called as the answer grows, with its size so far. An error ends it. NULL: no limit. */
    enum err (*charge)(void *context, size_t bytes);
    void *context;
};

/* X-Consul-Index of an answer: another one as soon as the answer may be another. */
uint64_t consul_index(const struct consul_call *c, const struct catalog *catalog);
/* body: where it is written to; the answer points into it. */
void consul_answer(const struct consul_call *c, const struct consul_view *view, struct buf *body,
                   struct arena *arena, struct http_answer *out);
void consul_indent(struct span json, struct buf *out); /* for people: ?pretty */
/* Appends what tells questions apart that have different answers of one state. */
void consul_question(const struct consul_call *c, struct buf *out);

/* ---- keys and sessions ---- */

/* revision: of the transaction that wrote what was just written. */
void consul_entries(const struct consul_call *c, const struct coordinate_entry *entries, size_t n,
                    struct arena *arena, struct http_answer *out);
void consul_txn(const struct coordinate_plan *plan, int64_t revision, struct arena *arena,
                struct http_answer *out);
/* node: the name of each one's. */
void consul_sessions(const struct coordinate_session *sessions, const struct span *nodes, size_t n,
                     struct arena *arena, struct http_answer *out);
void consul_json(struct span body, struct http_answer *out); /* 200 */
/* A user event, as it is kept and told. */
void consul_event(struct span id, struct span name, struct span payload, struct buf *out);
/* False for a value that something other than event/fire has stored, and that is no event. */
bool consul_event_is_valid(struct span event, struct alloc *alloc);
uint64_t consul_event_index(struct span event); /* of a list whose newest it is */

/* As Go has them: "1h30m", "1.5s", "-2ms"; false: it is none. */
bool consul_duration(struct span s, int64_t *ns) MUST_CHECK;

/* ---- answers that need no state ---- */

/* text/plain. */
void consul_text(int status, struct span text, struct http_answer *out);
__attribute__((format(printf, 4, 5))) void
consul_say(struct arena *arena, int status, struct http_answer *out, const char *format, ...);
/* What went wrong elsewhere, in Consul's words where it has some. */
void consul_problem(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
void consul_done(struct http_answer *out); /* an empty 200 */
