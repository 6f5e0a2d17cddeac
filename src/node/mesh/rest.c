/* Runs the requests below /v1/mesh: who may ask, waiting for the log, and the answer. */
#include "node/mesh/mesh_int.h"

enum { WRITES_MAX = 100 }; /* of one call, while others keep changing what it rests on */

void mesh_say(struct jsonw *w, const char *name, struct span text)
{
    jsonw_name(w, name);
    jsonw_text(w, text);
}

void mesh_say_number(struct jsonw *w, const char *name, int64_t number)
{
    jsonw_name(w, name);
    jsonw_number(w, number);
}

void mesh_say_time(struct jsonw *w, const char *name, int64_t at_s)
{
    jsonw_name(w, name);
    jsonw_time(w, at_s * 1000);
}

static enum err permit(struct mesh_call *c)
{
    struct node *n = c->node;
    enum mesh_verb verb = c->ask->verb;
    if (!cluster_has_state(n))
        return ERR_UNHEALTHY;
    c->who = (struct request){ .type = REQUEST_TXN };
    c->who_err = login_of(c->call, &c->who);
    if (c->who_err == ERR_OK)
        c->who_err = machine_permits(&n->machine, &c->who);
    if (verb == MESH_TRUST || verb == MESH_CERTIFICATE)
        return ERR_OK; /* public; brings its own proof */
    if (c->who_err != ERR_OK || verb < MESH_INIT || !auth_enabled(n->machine.auth))
        return c->who_err;
    return auth_admin(n->machine.auth, c->who.author, c->who.auth_revision);
}

static void finish(struct mesh_call *c, enum err e)
{
    struct call *call = c->call;
    struct http_answer a = { 0 };
    if (c->ask->verb == MESH_CERTIFICATE) {
        static const char *const names[] = { "service", "serial" };
        struct span values[] = { mesh_name_text("", c->ask->name, &c->arena), c->serial };
        c->node->metrics.mesh_issued += e == ERR_OK;
        c->node->metrics.mesh_refused += e != ERR_OK;
        audit_read(call, "certificate", names, values, e == ERR_OK ? 2 : 1, e);
    }
    if (e == ERR_SEALED)
        c->detail =
            "the authority's keys need an open seal on this member: see `confman seal status`";
    if (e != ERR_OK) {
        call_refuse_http(call, e, c->detail);
        return;
    }
    jsonw_object_end(&c->w);
    a.status = 200;
    a.body = buf_all(&c->answer);
    http_answer_header(&a, "content-type", SPAN("application/json"));
    http_answer_header(&a, "cache-control", SPAN("no-store"));
    call_answer_http(call, &a);
}

void mesh_resume(struct call *call, enum err e)
{
    static enum err (*const verbs[])(struct mesh_call *) = {
        [MESH_OVERVIEW] = mesh_overview, [MESH_EXPLAIN] = mesh_explain,
        [MESH_TRUST] = mesh_trust,       [MESH_CERTIFICATE] = mesh_certificate,
        [MESH_INIT] = mesh_init,         [MESH_ADMIT] = mesh_admit,
        [MESH_REMOVE] = mesh_remove,     [MESH_REVOKE] = mesh_revoke,
        [MESH_ROTATE] = mesh_rotate,     [MESH_RENEW] = mesh_rotate,
    };
    struct mesh_call *c = (struct mesh_call *)call->work;
    enum mesh_verb verb = c->ask->verb;
    c->waits = c->committing = false;
    buf_reset(&c->answer);
    jsonw_open(&c->w, &c->answer);
    jsonw_object(&c->w);
    if (e == ERR_OK)
        e = permit(c);
    if (e == ERR_OK && verb >= MESH_TRUST && verb != MESH_INIT &&
        !c->node->state.mesh->has_authority)
        e = ERR_MESH_NONE;
    if (e == ERR_OK)
        e = c->ask->local ? mesh_change_region(c) : verbs[verb](c);
    if (!c->waits && !call->ended)
        finish(c, e);
}

/* The node writes, since a joining service has no rights yet; the audit log names who asked. */
void mesh_commit(struct mesh_call *c, const struct txn *t)
{
    struct request r = txn_request(t, true);
    if (c->who_err == ERR_OK && c->who.author.len)
        r.author = c->who.author;
    c->waits = c->committing = true;
    call_propose(c->call, &r);
}

static void replied(struct call *call, const struct reply *reply)
{
    struct mesh_call *c = (struct mesh_call *)call->work;
    if (reply->err != ERR_OK || (c->committing && reply->txn.succeeded))
        finish(c, reply->err);
    else
        mesh_resume(call, ++c->writes < WRITES_MAX ? ERR_OK : ERR_CONFLICT);
}

static void gone(struct call *call)
{
    struct mesh_call *c = (struct mesh_call *)call->work;
    buf_close(&c->answer);
    arena_close(&c->arena);
}

static const struct work_ops ops = { .read = mesh_resume, .replied = replied, .gone = gone };

void mesh_rest(struct call *call)
{
    struct mesh_call *c = ARENA_NEW(&call->arena, struct mesh_call);
    *c = (struct mesh_call){ .call = call, .node = call->node, .ask = call->rest->mesh };
    alloc_heap(&c->wiping);
    c->wiping.wipes = true;
    arena_open(&c->arena, &c->wiping);
    buf_open(&c->answer, &c->wiping);
    work_begin(call, &c->work, &ops);
    bool writes = c->ask->verb >= MESH_INIT || mesh_is_join_token(c->ask->token);
    if (writes)
        conn_secret(call->conn);
    enum err e = permit(c);
    if (e == ERR_OK && writes && !pump_may_read(c->node))
        forward_gather(c->node, &call->ticket, 0);
    else
        mesh_resume(call, e);
}
