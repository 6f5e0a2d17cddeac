/* Endpoints behind a semicolon are used only while none before it answers. Meanwhile a second
 * connection, the scout, finds out when one of the preferred endpoints is ready again. */
#include "confman/confman_int.h"

bool fallback_allows(const struct confman *c, int endpoint)
{
    for (int i = 0; i < c->n_preferred && endpoint >= c->n_preferred; i++)
        if (!c->endpoints[i].down)
            return false;
    return true;
}

/* Leases and locks belong to their region, and a write would lose its answer. */
static bool may_return(const struct confman *c)
{
    for (const struct rpc *call = c->flying; call; call = call->next)
        if (call->writes)
            return false;
    return !c->tenures;
}

static void scouted(struct confman *c, struct rpc *call)
{
    if (c->scout && call->error.code == CONFMAN_OK) {
        c->endpoints[c->scout->endpoint].down = false;
        c->endpoints[c->scout->endpoint].not_before_ms = 0;
        c->next_endpoint = c->scout->endpoint;
    }
    if (c->scout)
        c->scout->broken = true;
    rpc_free(call);
}

static void ask_ready(struct confman *c)
{
    struct rpc *call = rpc_new("GET");
    CHECK(call != NULL);
    buf_text(&call->path, "/health/ready");
    call->on_done = scouted;
    c->scout->probed_ms = client_now(c);
    if (!channel_send(c->scout, call)) {
        rpc_free(call);
        return;
    }
    call->next = c->flying;
    c->flying = call;
}

void fallback_turn(struct confman *c)
{
    bool away = c->home && c->home->endpoint >= c->n_preferred;
    if (away && !fallback_allows(c, c->home->endpoint)) {
        c->home->broken = c->home->broken || may_return(c);
    } else if (away && !c->scout && client_now(c) >= c->scout_ms) {
        c->scouted = (c->scouted + 1) % c->n_preferred;
        c->scout_ms = client_now(c) + PROBE_MS;
        c->scout = channel_open(c, c->scouted, c->endpoints[c->scouted].address);
    }
    if (c->scout && client_now(c) >= c->scout_ms)
        c->scout->broken = true;
    else if (c->scout && c->scout->state == CHANNEL_READY && !c->scout->probed_ms)
        ask_ready(c);
}
