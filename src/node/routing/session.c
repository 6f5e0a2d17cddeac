/* Session consistency across regions: finds the groups that a call touches, checks that this region
 * is recent enough, and builds the response headers. A call that touches only local keys never
 * waits for another region. */
#include <stdio.h>
#include "node/routing/routing_int.h"

static const struct region_table *table_of(const struct regional *x)
{
    return regions_current_table(x->call->node->machine.regions);
}

/* Returns the group's bit, or 0 if this region is not in the group. Groups are never removed, so
 * their indexes are stable. */
static uint32_t bit_of(const struct regional *x, uint32_t group)
{
    const struct region_table *t = table_of(x);
    if (!t || !region_in_group(t, regions_own_name(x->call->node->machine.regions), group))
        return 0;
    return UINT32_C(1) << (region_group_find(t, group) - t->groups);
}

/* True if the call touches the group, even if this region has left the group since the call was
 * routed. */
static bool touches(const struct regional *x, uint32_t group)
{
    const struct region_table *t = table_of(x);
    const struct region_group *g = t ? region_group_find(t, group) : NULL;
    return g && x->groups >> (g - t->groups) & 1;
}

void session_track_key(struct regional *x, struct span key, struct span range_end)
{
    const struct region_table *t = table_of(x);
    struct region_place place = region_place(x->call->node->machine.regions, key);
    if (place.kind != REGION_LOCAL) {
        x->groups |= bit_of(x, place.group);
        x->key = x->key.len ? x->key : arena_copy(&x->call->arena, key);
    } else if (region_key_will_be_shared(x->call->node->machine.region, key)) {
        x->arriving = true;
    }
    for (size_t i = 0; t && range_end.len && i < t->n_rules; i++) {
        struct span prefix = t->rules[i].prefix;
        if (span_compare(key, prefix) < 0 &&
            (span_equal(range_end, SPAN("\0")) || span_compare(prefix, range_end) < 0))
            x->groups |= bit_of(x, t->rules[i].group);
    }
}

static void touch_txn(struct regional *x, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_RANGE)
            session_track_key(x, op->range.key, op->range.range_end);
        else if (op->type == KV_OP_PUT)
            session_track_key(x, op->put.key, SPAN_NONE);
        else if (op->type == KV_OP_DELETE)
            session_track_key(x, op->del.key, op->del.range_end);
        else if (op->type == KV_OP_TXN)
            touch_txn(x, op->txn);
    }
    for (size_t i = 0; i < t->n_compares; i++)
        session_track_key(x, t->compares[i].key, t->compares[i].range_end);
}

void session_track_request_keys(struct regional *x, const struct request *r)
{
    if (r->type == REQUEST_RANGE)
        session_track_key(x, r->range.key, r->range.range_end);
    else if (r->type == REQUEST_PUT)
        session_track_key(x, r->put.key, SPAN_NONE);
    else if (r->type == REQUEST_DELETE)
        session_track_key(x, r->del.key, r->del.range_end);
    else if (r->type == REQUEST_TXN)
        touch_txn(x, &r->txn);
    else if ((r->type >= REQUEST_USER_ADD && r->type <= REQUEST_ROLE_REVOKE) ||
             (r->type >= REQUEST_USER_GET && r->type <= REQUEST_ROLE_LIST))
        session_track_key(x, HOME_KEY, SPAN_NONE);
}

/* ---- session tokens ---- */

static enum err coverage(const struct regional *x)
{
    const struct region_state *s = x->call->node->machine.region;
    for (size_t i = 0; i < x->session.n; i++) {
        const struct session_token *t = &x->session.items[i];
        if (!touches(x, t->group))
            continue;
        if (region_is_catching_up(s, t->group))
            return ERR_REGION_JOINING;
        for (size_t k = 0; k < t->seen.n; k++)
            if (region_vector_get(region_applied_vector(s, t->group), t->seen.items[k].origin) <
                region_required_record(s, t->group, t->seen.items[k]))
                return ERR_SESSION_NOT_READY;
    }
    return ERR_OK;
}

bool session_is_caught_up(struct regional *x)
{
    return cluster_can_serve_reads(x->call->node) && coverage(x) == ERR_OK;
}

/* Counts the records that the session has seen but that were lost with their region, and removes
 * them from the session token, so that the client is notified only once. */
static uint64_t drop_lost(struct regional *x)
{
    uint64_t all = 0;
    for (size_t i = 0; i < x->session.n; i++) {
        struct session_token *t = &x->session.items[i];
        bool counts = touches(x, t->group);
        uint64_t lost =
            counts ? region_count_lost_records(x->call->node->machine.region, t->group, &t->seen)
                   : 0;
        if (lost)
            t->seen.n = 0;
        all += lost;
    }
    return all;
}

/* ---- staleness ---- */

/* Returns the largest staleness among the other regions of the groups that the call accesses, and
 * sets *worst to that region. If `only` names a region, the other regions are ignored. */
static int64_t staleness_ms(const struct regional *x, struct span only, struct span *worst)
{
    const struct region_table *t = table_of(x);
    const struct node *n = x->call->node;
    int64_t most = 0;
    for (size_t g = 0; t && g < t->n_groups; g++)
        for (size_t i = 0; x->groups >> g & 1 && i < t->n_regions; i++) {
            struct span name = t->regions[i].name;
            if (!(t->groups[g].regions >> i & 1) || (only.len && !span_equal(only, name)) ||
                span_equal(name, regions_own_name(n->machine.regions)))
                continue;
            int64_t ms = region_staleness_ms(n, name, t->groups[g].id);
            *worst = ms > most ? name : *worst;
            most = ms > most ? ms : most;
        }
    return most;
}

bool session_check_freshness(struct regional *x)
{
    struct call *call = x->call;
    struct span worst = SPAN_NONE;
    enum err e = cluster_can_serve_reads(call->node) ? coverage(x) : ERR_UNHEALTHY;
    uint64_t lost = e == ERR_OK ? drop_lost(x) : 0;
    bool bounded = x->reads && (call->bounded || call->staleness_ms);
    int64_t age = bounded ? staleness_ms(x, SPAN_NONE, &worst) : 0;
    if (e != ERR_OK)
        call_end(call, e);
    else if (lost)
        routing_reject_call(call, ERR_SESSION_LOST,
                            "transactions lost: %llu; go on with the new token",
                            (unsigned long long)lost);
    else if (age > call->staleness_ms)
        routing_reject_call(call, ERR_REGION_STALE, "writes of %.*s may be missing for %lld ms",
                            TEXT(worst), (long long)age);
    else
        return true;
    call->node->metrics.region_sessions_refused++;
    return false;
}

/* ---- headers ---- */

static struct span token_of(struct regional *x)
{
    const struct machine *m = &x->call->node->machine;
    const struct region_table *t = table_of(x);
    for (size_t g = 0; t && g < t->n_groups; g++) {
        struct session_token now = { regions_own_name(m->regions), (uint64_t)kv_revision(m->kv),
                                     t->epoch, t->groups[g].id,
                                     *region_applied_vector(m->region, t->groups[g].id) };
        if (x->groups >> g & 1)
            session_add_token(&x->session, &now, &x->call->arena);
    }
    return session_encode_tokens(&x->session, &x->call->arena);
}

size_t session_build_headers(struct call *call, struct http_header *out)
{
    struct regional *x = call->regional;
    const struct regions *regions = call->node->machine.regions;
    struct span region = x->answerer.len ? x->answerer : regions_own_name(regions),
                worst = SPAN_NONE;
    struct span token = x->groups ? token_of(x) : SPAN_NONE;
    bool copy = x->reads && x->groups && !x->answerer.len;
    int64_t age = copy ? staleness_ms(x, region_place(regions, x->key).home, &worst) : 0;
    int64_t own = call->tells_age ? replica_staleness_ms(call->node) : 0;
    char text[24];
    size_t n = 0;
    if (region.len)
        out[n++] = (struct http_header){ SPAN(REGION_HEADER), region };
    if (token.len)
        out[n++] = (struct http_header){ SPAN(SESSION_HEADER), token };
    if (copy || call->tells_age) {
        snprintf(text, sizeof(text), "%lld", (long long)(age > own ? age : own));
        out[n].name = SPAN("x-confman-age-ms");
        out[n++].value = arena_copy(&call->arena, span_text(text));
    }
    return n;
}
