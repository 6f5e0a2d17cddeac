/* Brings this region up to date with the home region before it plans a write. Vault's API needs
 * this, because its requests cannot be forwarded: only the region that issued a Vault token can
 * check it.
 *
 * This member makes a small read with the consistency level "home". The session token of the
 * response covers every write that the home region has acknowledged, and the call waits until those
 * writes are applied here. This is the equivalent of a read index between regions.
 *
 * Logins, token operations and uses of transit keys skip this. An AppRole login with a known role
 * ID and an unknown secret ID does catch up, so that a new secret ID works everywhere at once. If
 * the home does not answer, that login is decided on this region's copy. */
#include "node/routing/routing_int.h"

static struct region_key_placement home_placement(const struct node *n)
{
    return region_get_key_placement(n->machine.regions, HOME_KEY);
}

static void reject(struct call *call, enum err e)
{
    if (routing_reject_call_if_on_standby(call, e))
        return;
    call->node->metrics.region_writes_fenced += e == ERR_REGION_FENCED;
    if (e == ERR_REGION_UNREACHABLE)
        routing_reject_call(call, e, "region %.*s", TEXT(call->regional->target));
    else
        call_end(call, e);
}

/* ---- outside the home region ---- */

int64_t routing_catch_up_timeout_ms(struct node *n)
{
    /* A region that is out of space applies only urgent replication records. It is unlikely to
     * catch up, so a long wait would not help. */
    return replica_is_out_of_space(n) ? SESSION_WAIT_MS : FORWARD_MS;
}

static void on_replicated(struct routing_call_state *x)
{
    if (session_can_skip_wait_for_replication(x))
        x->caught_up(x->call);
    else if (replica_is_out_of_space(x->call->node))
        routing_reject_call(x->call, ERR_NOSPACE,
                            "this region has no space to catch up with the home region %.*s",
                            TEXT(x->target));
    else
        reject(x->call, ERR_REGION_UNREACHABLE);
}

/* Before a write, read_from_home sends a read to the home region, to get that region's session
 * token. This function handles the response. A 404 counts as success, because only the token
 * matters. If the read fails or times out, the write has not been started, so the response
 * reports a definite failure. */
static void on_home_response(struct routing_call_state *x)
{
    int64_t wait_ms = routing_catch_up_timeout_ms(x->call->node);
    x->answerer = SPAN_NONE;
    if (x->answer && (x->answer->status == 200 || x->answer->status == 404))
        routing_wait_until(x, session_can_skip_wait_for_replication, wait_ms, on_replicated);
    else if (x->answer && x->answer->status == 401 && !auth_enabled(x->call->node->machine.auth))
        reject(x->call, ERR_REGION_AUTH_OFF);
    else if (x->answer)
        routing_reject_call(x->call, ERR_REGION_UNREACHABLE, "region %.*s responded with %d: %.*s",
                            TEXT(x->target), x->answer->status, TEXT(x->answer->body));
    else
        reject(x->call, ERR_REGION_UNREACHABLE);
}

/* Sends a small read to the home region, only to get the session token in the response. The path
 * was chosen because it is exempt from rate limits, and exists in every release that supports
 * regions.
 *
 * The read runs as root, because the holder of a Vault token may not be a user in the home region.
 * Using root is safe, because the client never sees the result. */
static void read_from_home(struct routing_call_state *x, int64_t timeout_ms,
                           void (*answered)(struct routing_call_state *x))
{
    const struct http_request read = { .method = SPAN("GET"),
                                       .path = SPAN("/v1/roles/root"),
                                       .query = SPAN("consistency=home") };
    struct node *n = x->call->node;
    if (n->state.federation->n_forwarded >= CALLS_MAX) {
        call_end(x->call, ERR_TOO_MANY_REQUESTS);
        return;
    }
    session_record_access_to_key_range(x, HOME_KEY, SPAN_NONE);
    /* The function above has also set x->key, the key by which this request is routed, to HOME_KEY.
     * Undo that, or the client's own request could be forwarded to the home region. */
    x->key = SPAN_NONE;
    x->target = arena_copy(&x->call->arena, home_placement(n).home);
    x->answered = answered;
    forward_http_request_to_target_region(
        x, &read, auth_enabled(n->machine.auth) ? SPAN("root") : SPAN_NONE, timeout_ms);
}

/* Resumes a login after catching up with the home region. The call's session state is first reset
 * to what it was before the catch-up. Otherwise the caller, who is not authenticated yet, would be
 * sent the home region's session token. */
static void resume_login(struct routing_call_state *x)
{
    x->groups = x->groups_before_login;
    x->session = x->session_before_login;
    x->caught_up(x->call);
}

static void on_home_response_for_login(struct routing_call_state *x)
{
    x->answerer = SPAN_NONE;
    routing_wait_until(x, session_can_skip_wait_for_replication, x->answer ? SESSION_WAIT_MS : 0,
                       resume_login);
}

bool routing_defer_login(struct call *call, void (*resume)(struct call *call))
{
    const struct federation *f = call->node->state.federation;
    if (home_placement(call->node).may != REGION_ELSEWHERE || call->waiter.dry_run ||
        f->n_forwarded + f->waiting.n >= LOGIN_CALLS_MAX)
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    x->caught_up = resume;
    x->groups_before_login = x->groups;
    x->session_before_login = x->session;
    read_from_home(x, SESSION_WAIT_MS, on_home_response_for_login);
    return true;
}

/* ---- in any region ---- */

/* Returns ERR_OK if this region may currently act as the home region of confman's own data, or if
 * that data has no home region. */
static enum err check_is_home(const struct node *n)
{
    struct region_key_placement place = home_placement(n);
    if (place.kind != REGION_HOME)
        return ERR_OK;
    if (place.may == REGION_ELSEWHERE)
        return ERR_REGION_ELSEWHERE;
    if (place.may == REGION_ABSENT)
        return ERR_REGION_ABSENT;
    if (place.may == REGION_MOVING)
        return ERR_REGION_MOVING;
    if (place.may == REGION_JOINING || region_is_on_standby(n))
        return ERR_REGION_JOINING;
    return region_home_lease_state(n) == REGION_LEASE_HELD ? ERR_OK : ERR_REGION_FENCED;
}

/* False while the home is moving between regions, or while this region is waiting for the lease
 * that allows it to write as the home region. That lease is briefly missing after a restart or a
 * move. */
static bool home_is_settled(struct routing_call_state *x)
{
    enum err e = check_is_home(x->call->node);
    if (e == ERR_REGION_FENCED)
        return region_home_lease_state(x->call->node) != REGION_LEASE_AWAITED;
    return e != ERR_REGION_MOVING;
}

static void on_home_settled(struct routing_call_state *x)
{
    enum err e = check_is_home(x->call->node);
    if (e == ERR_OK)
        x->caught_up(x->call);
    else if (e == ERR_REGION_ELSEWHERE)
        read_from_home(x, FORWARD_MS, on_home_response);
    else
        reject(x->call, e);
}

bool routing_defer_until_caught_up_with_home(struct call *call, void (*resume)(struct call *call))
{
    if (check_is_home(call->node) == ERR_OK || call->waiter.dry_run)
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    x->caught_up = resume;
    routing_wait_until(x, home_is_settled, MOVE_WAIT_MS, on_home_settled);
    return true;
}

/* Reports a conflict to the pipeline, which then runs the request's handler again. */
static void plan_again(struct call *call)
{
    struct reply conflict = { .type = REQUEST_TXN,
                              .revision = kv_revision(call->node->machine.kv) };
    call_hold(call);
    waiter_deliver_reply(&call->waiter, &conflict);
}

bool routing_retry_write_after_home_move(struct call *call)
{
    /* While the home region moves, a write can be refused up to three times: once each by the old
     * home, this region and the new home. A fourth refusal is not a lost race that the pipeline's
     * further attempts could win, so the client gets it. */
    enum { MOVE_RETRIES_MAX = 3 };
    struct routing_call_state *x = routing_get_call_state(call);
    const struct call_request *request = call_get_running_request(call);
    if (!request || request->stage != CALL_COMMITTING || call->waiter.dry_run ||
        x->move_retries++ >= MOVE_RETRIES_MAX)
        return false;
    if (!routing_defer_until_caught_up_with_home(call, plan_again))
        plan_again(call);
    return true;
}
