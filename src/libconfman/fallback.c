/* Switches between preferred and fallback endpoints. The endpoint list has the form
 * "PREFERRED;FALLBACK". The fallback endpoints are used only while all preferred ones are down.
 * Meanwhile a second connection, the scout, probes the preferred endpoints to detect when one is
 * ready again. */
#include "libconfman/confman_int.h"

bool fallback_is_endpoint_allowed(const struct confman *c, int endpoint)
{
    for (int i = 0; i < c->n_preferred && endpoint >= c->n_preferred; i++)
        if (!c->endpoints[i].down)
            return false;
    return true;
}

/* True if the client can switch to a preferred endpoint now. It cannot while it has a lease or lock
 * open, because those exist in only one region. Nor can it while a write is in flight, because the
 * response would be lost. */
static bool can_switch_back(const struct confman *c)
{
    for (const struct rpc *call = c->flying; call; call = call->next)
        if (call->writes)
            return false;
    return !c->tenures;
}

/* Switches the client to the next of its preferred endpoints. It skips those that were tried within
 * the last MEMBER_AVOID_MS, so that the client does not keep reconnecting when none of them works.
 * Returns true if the client is going to reconnect. */
bool fallback_next_endpoint(struct confman *c)
{
    int64_t now_ms = client_now(c);
    if (!c->home || c->home->broken)
        return true;
    if (c->home->endpoint >= c->n_preferred || !can_switch_back(c))
        return false;
    c->endpoints[c->home->endpoint].avoided_until_ms = now_ms + MEMBER_AVOID_MS;
    for (int i = 1; i < c->n_preferred; i++) {
        int at = (c->home->endpoint + i) % c->n_preferred;
        if (c->endpoints[at].avoided_until_ms > now_ms)
            continue;
        c->endpoints[at].avoided_until_ms = now_ms + MEMBER_AVOID_MS;
        c->next_endpoint = at;
        c->reconnect_ms = 0;
        c->home->broken = true;
        return true;
    }
    return false;
}

static void on_probe_done(struct confman *c, struct rpc *call)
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

static void send_ready_probe(struct confman *c)
{
    struct rpc *call = rpc_new("GET");
    CHECK(call != NULL);
    buf_text(&call->path, "/health/ready");
    call->on_done = on_probe_done;
    c->scout->probed_ms = client_now(c);
    if (!channel_send(c->scout, call)) {
        rpc_free(call);
        return;
    }
    call->next = c->flying;
    c->flying = call;
}

void fallback_retry_preferred_endpoints(struct confman *c)
{
    bool away = c->home && c->home->endpoint >= c->n_preferred;
    if (away && !fallback_is_endpoint_allowed(c, c->home->endpoint)) {
        c->home->broken = c->home->broken || can_switch_back(c);
    } else if (away && !c->scout && client_now(c) >= c->scout_ms) {
        c->scouted = (c->scouted + 1) % c->n_preferred;
        c->scout_ms = client_now(c) + PROBE_MS;
        c->scout = channel_open(c, c->scouted, c->endpoints[c->scouted].address);
    }
    if (c->scout && client_now(c) >= c->scout_ms)
        c->scout->broken = true;
    else if (c->scout && c->scout->state == CHANNEL_READY && !c->scout->probed_ms)
        send_ready_probe(c);
}
