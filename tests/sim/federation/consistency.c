/* Two workloads for consistency levels:
 *
 * - A client that carries its session token from region to region never reads an older value than
 *   it has written or read.
 * - Puts and reads with GLOBAL_QUORUM are linearizable. */
#include <stdlib.h>
#include "federation.h"

enum { OPERATIONS_PER_KEY = 60, LINEAR_STEPS_MAX = 5000000 };

/* ---- sessions: each one counts up in a key of its own ---- */

struct session {
    const char *path, *token;
    long written, floor; /* the last number sent, and the highest one acknowledged or read */
};
static int n_sessions;
static size_t session_reads;

static void open_sessions(void)
{
    n_sessions = 0;
    session_reads = 0;
}

static void on_session_write(struct client *c, const struct response *r)
{
    struct session *s = c->operation;
    /* A write with an unknown outcome may be applied after a later one, so the key is given up. */
    if (r->status == 410 || outcome_of(r) == LINEAR_UNKNOWN)
        c->operation = NULL;
    if (!succeeded(r))
        return;
    if (!r->session)
        report("session", "the answer to a write of %s has no token", s->path);
    s->floor = s->written;
    s->token = r->session;
}

static void on_session_read(struct client *c, const struct response *r)
{
    struct session *s = c->operation;
    if (r->status == 410) /* the client was told that its writes were lost with their region */
        c->operation = NULL;
    if (r->status != 200 && r->status != 404)
        return;
    long value = r->status == 200 ? strtol(r->body, NULL, 10) : 0;
    session_reads++;
    if (value < s->floor)
        report("session", "%s went back from %ld to %ld in %s", s->path, s->floor, value,
               region_names[c->region]);
    s->floor = value;
    if (r->session)
        s->token = r->session;
}

static void step_session(struct client *c)
{
    struct session *s = c->operation;
    if (!s) {
        s = c->operation = ARENA_NEW(&memory, struct session);
        s->path = FORMAT("/v1/keys/shared/ordered/session%d", ++n_sessions);
    }
    struct query q = { .headers = s->token ? FORMAT("x-confman-session: %s\r\n", s->token) : NULL };
    if (world_chance(40)) {
        q.line = FORMAT("PUT %s", s->path);
        q.body = FORMAT("%ld", ++s->written);
        client_send(c, q, on_session_write);
    } else {
        q.line = FORMAT("GET %s?consistency=session", s->path);
        client_send(c, q, on_session_read);
    }
}

static size_t count_session_reads(void)
{
    return session_reads;
}

const struct workload session_workload = { "session reads", .roams = true, .open = open_sessions,
                                           .step = step_session, .check = count_session_reads };

/* ---- GLOBAL_QUORUM ---- */

struct quorum_op {
    struct quorum_op *next;
    struct linear_op op;
};
static struct quorum_op *quorum_ops;
static int n_quorum_ops;

static void open_quorum(void)
{
    quorum_ops = NULL;
    n_quorum_ops = 0;
}

static void on_quorum_response(struct client *c, const struct response *r)
{
    struct linear_op *op = c->operation;
    op->return_us = world_us;
    if (op->type == LINEAR_PUT) {
        op->outcome = outcome_of(r);
        return;
    }
    op->outcome = r->status == 200 || r->status == 404 ? LINEAR_OK : LINEAR_FAIL;
    if (r->status == 200)
        op->result = span_text(r->body);
}

static void step_quorum(struct client *c)
{
    struct quorum_op *q = ARENA_NEW(&memory, struct quorum_op);
    bool put = world_chance(40);
    const char *key = FORMAT("shared/ordered/quorum%d", n_quorum_ops / OPERATIONS_PER_KEY);
    const char *value = put ? FORMAT("q%d", n_quorum_ops) : NULL;
    *q = (struct quorum_op){ quorum_ops,
                             { .client = (uint64_t)n_quorum_ops++,
                               .type = put ? LINEAR_PUT : LINEAR_GET,
                               .key = span_text(key),
                               .value = span_text(put ? value : "-"),
                               .result = SPAN("-"),
                               .invoke_us = world_us } };
    quorum_ops = q;
    c->operation = &q->op;
    const char *line = FORMAT("%s /v1/keys/%s?consistency=GLOBAL_QUORUM", put ? "PUT" : "GET", key);
    client_send(c, (struct query){ .line = line, .body = value }, on_quorum_response);
}

static size_t check_quorum(void)
{
    struct linear history;
    struct buf why;
    size_t verified = 0;
    linear_open(&history, &world_heap);
    buf_open(&why, &world_heap);
    for (const struct quorum_op *q = quorum_ops; q; q = q->next) {
        linear_add(&history, &q->op);
        verified += q->op.outcome == LINEAR_OK;
    }
    if (linear_check(&history, LINEAR_STEPS_MAX, &why) != LINEAR_YES)
        report("quorum", "%.*s", (int)why.len, (const char *)why.data);
    buf_close(&why);
    linear_close(&history);
    return verified;
}

const struct workload quorum_workload = { "GLOBAL_QUORUM", .roams = true, .open = open_quorum,
                                          .step = step_quorum, .check = check_quorum };
