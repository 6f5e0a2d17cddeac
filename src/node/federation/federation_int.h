/* federation_int: what the files of node/federation share. */
#pragma once
#include "api/rest/region.h"
#include "base/check.h"
#include "node/federation/federation.h"
#include "node/region/region.h"
#include "node/serve/pipeline.h"

enum {
    SESSION_WAIT_MS = 2000,   /* for the records that a session has seen */
    MOVE_WAIT_MS = 4000,      /* for a home that is moving */
    FORWARD_MS = 15000,       /* for the answer of a home */
    FORWARD_LONG_MS = 600000, /* the same for imports and rollbacks */
    SHED_RETRY_MS = 10000,
    FORWARD_HOPS_MAX = 3,
    CALLS_MAX = 10000, /* that wait; that are forwarded; that other regions have sent: each */
};

#define HOME_KEY SPAN("confman/config/") /* stands for everything that shares its home */
#define HOPS_HEADER "x-confman-hops"
#define ID_HEADER "idempotency-key"
#define AUTH_HEADER "x-confman-authenticated"
#define METHOD_COMMAND "COMMAND" /* of a forwarded request: see delegate.c */
#define METHOD_RESTORE "RESTORE" /* a POST whose body is a conflict, which the home may lack */
#define TEXT(s) (int)((s).len < 200 ? (s).len : 200), (s).len ? (const char *)(s).data : ""

struct federation {
    VEC(struct regional *) waiting;
    struct incoming *incoming;
    size_t n_incoming, n_forwarded, n_at_barrier;
    bool caught_up;           /* with the leader, at least once since the state was loaded */
    struct merging *merging;  /* NULL until a prefix has a webhook */
    struct deleter *deleters; /* NULL until a shared key is deleted */
};

/* What a call keeps about regions, in its arena. */
struct regional {
    struct work work; /* while it waits, or is forwarded */
    struct call *call;
    struct session session;
    uint32_t groups; /* that it touches, as bits of their places in the table */
    struct span key; /* a shared key of the request; "": it has none */
    bool arriving;   /* it has a key of a prefix that another region is about to share */
    bool reads;
    int64_t confirm_deletions, hops;
    bool has_id, proposed;
    bool id_is_new; /* we made id_key up, so no region has seen the request */
    uint8_t id[REGION_REQUEST_BYTES];
    struct span id_key;   /* the idempotency key that id was made of */
    bool from_here;       /* a member of this region has forwarded it */
    struct span conflict; /* that is to be restored at the home */
    struct quorum_call *quorum;
    struct region_need need; /* with GLOBAL_QUORUM */
    bool forwardable;
    bool past_barrier;
    void (*go_on)(struct call *call); /* runs it here; NULL: it has to start over */
    struct span message;              /* of a gRPC call */
    /* While it waits: */
    size_t place;
    struct loop_timer timer;
    bool (*ready)(struct regional *x);
    void (*then)(struct regional *x);
    /* Of a forwarded call: */
    struct region_forwarding *forwarding;
    void (*answered)(struct regional *x);
    struct span target, answerer; /* regions */
    enum err err;                 /* why there is no answer */
    struct http_answer *answer;
    struct span rest_of_command; /* delegate.c */
};

/* ---- federation.c ---- */

struct regional *regional_of(struct call *call);
/* Calls then once ready holds or the time is over: at once if possible. */
void regional_wait(struct regional *x, bool (*ready)(struct regional *x), int64_t ms,
                   void (*then)(struct regional *x));
/* Ends a call of any door with the error's text, and this in parentheses. */
__attribute__((format(printf, 3, 4))) void regional_refuse(struct call *call, enum err e,
                                                           const char *format, ...);
/* An answer that is one JSON object. */
struct json_answer {
    struct buf body;
    struct jsonw w;
};
struct jsonw *answer_begin(struct call *call, struct json_answer *a);
void answer_end(struct call *call, struct json_answer *a);
void answer_text(struct jsonw *w, const char *name, struct span value);
void answer_number(struct jsonw *w, const char *name, int64_t value);
void answer_bool(struct jsonw *w, const char *name, bool value);
void answer_time(struct jsonw *w, const char *name, int64_t ms);

/* ---- barrier.c ---- */

bool barrier_possible(const struct call *call); /* a quick test that most requests fail */
/* probe describes the request by the current table: its key, reads and forwardable. True: the call
 * has ended, or resume will route it again once this member has applied a read index. */
bool barrier_begin(const struct regional *probe, void (*resume)(struct call *call));
void barrier_note_progress(struct node *n);
void barrier_state_dropped(struct node *n);

/* ---- session.c ---- */

void session_touch(struct regional *x, struct span key, struct span range_end);
void session_touch_request(struct regional *x, const struct request *r);
bool session_covered(struct regional *x);
/* False: the session or max_staleness_ms cannot be served here, and the call is refused. */
bool session_admits(struct regional *x);
size_t session_headers(struct call *call, struct http_header *out);

/* ---- forward.c ---- */

/* Sends a request to x->target; x->answered is called later, with x->answer or x->err. */
void forward_request(struct regional *x, const struct http_request *r, struct span user,
                     int64_t timeout_ms);
/* The same for the call's own request, as its caller. The call may be refused instead. */
void forward_call(struct regional *x, struct span region, int64_t timeout_ms,
                  void (*answered)(struct regional *x));
void forward_finish(struct regional *x); /* gives the answer, or the error, to the client */
void forward_incoming(struct node *n, struct region_caller caller, struct span from,
                      const struct feed_request *r);
void forward_end_all(struct node *n);

/* ---- quorum.c ---- */

bool quorum_wanted(const struct call *call);
bool quorum_concerns(const struct request *r); /* it is about keys, users or roles */
void quorum_note_need(struct regional *x, const struct request *r); /* r NULL: a REST call */
void quorum_begin(struct regional *x);

/* ---- delegate.c ---- */

bool delegate_begin(struct call *call, const struct request *r);
void delegate_run(struct call *call, enum err refusal);

/* ---- merging.c ---- */

bool merging_allows(struct span webhook, struct arena *arena); /* also none */

/* ---- deletions.c ---- */

bool deletions_admit(struct regional *x, struct span user, const struct region_verdict *v);
void deletions_close(struct node *n);

/* ---- admin.c, status.c, traffic.c, conflicts.c: the routes ---- */

void admin_begin(struct call *call);
void status_answer(struct call *call);
void status_what_if_lost(struct call *call);
void traffic_explain(struct call *call);
void traffic_health(struct call *call);
void conflicts_begin(struct call *call);
