/* Session consistency across regions: finds the replication groups that a call accesses, checks
 * that this region is recent enough, and builds the response headers. A call that accesses only
 * region-local keys never waits for another region. */
#include <stdio.h>
#include "core/keys/keys.h"
#include "node/routing/routing_int.h"

static const struct region_table *table_of(const struct routing_call_state *x)
{
    return regions_current_table(x->call->node->machine.regions);
}

enum consistency routing_requested_consistency_level(const struct call *call)
{
    return call->rest && call->rest->consistency > call->consistency ? call->rest->consistency
                                                                     : call->consistency;
}

bool call_has_max_staleness(const struct call *call)
{
    return call->bounded || (call->rest && call->rest->has_max_staleness) ||
           routing_requested_consistency_level(call) == CONSISTENCY_BOUNDED;
}

bool call_has_session_token(const struct call *call)
{
    return call->regional && call->regional->session.n;
}

bool session_token_has_newer_region_table(const struct call *call)
{
    const struct region_table *t = regions_current_table(call->node->machine.regions);
    for (size_t i = 0; call->regional && i < call->regional->session.n; i++)
        if (!t || call->regional->session.items[i].epoch > t->epoch)
            return true;
    return false;
}

bool session_reject_token_if_no_region_table(struct call *call)
{
    if (!call_has_session_token(call) || regions_current_table(call->node->machine.regions) ||
        !routing_caller_is_authenticated(call))
        return false;
    call->node->metrics.region_sessions_refused++;
    routing_reject_call(call, ERR_SESSION_NOT_READY,
                        "this cluster is not a region: add it, or drop the session token");
    return true;
}

/* ---- the replication groups that a call accesses ---- */

/* Returns a mask with the bit of the replication group's index in the region table, or 0 if the
 * group is unknown. The index never changes, because groups are never removed. */
static uint32_t bit_of(const struct routing_call_state *x, uint32_t group)
{
    const struct region_table *t = table_of(x);
    const struct region_group *g = t ? region_group_find(t, group) : NULL;
    return g ? UINT32_C(1) << (g - t->groups) : 0;
}

/* True if the call accesses the replication group, whether or not this region belongs to it. */
static bool touches(const struct routing_call_state *x, uint32_t group)
{
    return (x->groups | x->absent) & bit_of(x, group);
}

/* True while this region is still receiving the keys that existed under a prefix before another
 * region shared it. Session tokens do not cover these keys, because they were written without
 * replication records. */
static bool awaits_existing_keys(const struct routing_call_state *x,
                                 struct region_key_placement place)
{
    const struct regions *r = x->call->node->machine.regions;
    const struct region_table *t = table_of(x);
    for (size_t i = 0; place.may == REGION_ELSEWHERE && i < t->n_rules; i++)
        if (span_equal(t->rules[i].prefix, place.rule))
            return !regions_get_home_region_status(r, &t->rules[i]).open;
    return place.may == REGION_JOINING;
}

/* True if the key's prefix may have moved to another replication group, and this member has not yet
 * seen the move.
 *
 * The evidence is in the client's session token: it has an entry for a different group, and that
 * entry is from a newer region table than ours. The client's writes may then be in that other
 * group, so it is not enough to wait for the records of the key's old group. */
static bool may_have_changed_group(const struct routing_call_state *x,
                                   struct region_key_placement place)
{
    const struct region_table *t = table_of(x);
    const struct region_table *next = regions_proposed_table(x->call->node->machine.regions);
    uint64_t known = next && !span_equal(t->target.prefix, place.rule) ? next->epoch : t->epoch;
    const struct session_tokens *s = &x->call->regional->session;
    for (size_t i = 0; i < s->n; i++)
        if (s->items[i].epoch > known && s->items[i].group != place.group)
            return !keys_is_reserved(place.rule);
    return false;
}

/* Records in `x` how the key is replicated: its replication group, and the state of its home
 * region. Returns true if the key is shared between regions. */
static bool track_one_key(struct routing_call_state *x, struct span key)
{
    const struct machine *m = &x->call->node->machine;
    struct region_key_placement place = region_get_key_placement(m->regions, key);
    if (place.kind == REGION_LOCAL) {
        x->arriving |= region_peer_proposed_key(m->region, key);
        return false;
    }
    *(place.may == REGION_ABSENT ? &x->absent : &x->groups) |= bit_of(x, place.group);
    if (x->reads && place.may != REGION_ABSENT && call_has_session_token(x->call))
        x->arriving |= may_have_changed_group(x, place);
    x->unopened |= call_has_session_token(x->call) && awaits_existing_keys(x, place);
    x->incomplete |= region_key_awaits_initial_sync(m->region, key);
    x->has_no_home |= !place.home.len;
    x->homed_elsewhere |= place.may == REGION_ELSEWHERE;
    if (place.kind == REGION_HOME) {
        x->homed_here |= place.may == REGION_WRITABLE || place.may == REGION_DRAINED;
        x->home_in_transit |= place.may == REGION_MOVING || place.may == REGION_JOINING;
    }
    return true;
}

static void track_prefix_in_range(struct routing_call_state *x, struct span prefix, struct span key,
                                  struct span range_end)
{
    if (span_compare(key, prefix) < 0 &&
        (span_equal(range_end, SPAN("\0")) || span_compare(prefix, range_end) < 0))
        track_one_key(x, prefix);
}

void session_record_access_to_key_range(struct routing_call_state *routing, struct span key,
                                        struct span range_end)
{
    const struct region_table *t = table_of(routing);
    if (track_one_key(routing, key) && !routing->key.len)
        routing->key = arena_copy(&routing->call->arena, key);
    if (!routing->given_up.len)
        routing->given_up =
            region_find_given_up_prefix(routing->call->node->machine.regions, key, range_end);
    if (!t || !range_end.len)
        return;
    for (size_t i = 0; i < t->n_rules; i++)
        track_prefix_in_range(routing, t->rules[i].prefix, key, range_end);
    /* Some reserved prefixes under "confman/" are shared between regions and others are not, so
     * track each shared one separately. */
    for (size_t i = 0; span_starts(key, SPAN("confman/")) && i < KEYS_COUNT; i++)
        if (keys_rows[i].region != KEYS_REGION_LOCAL)
            track_prefix_in_range(routing, keys_rows[i].prefix, key, range_end);
}

static void touch_txn(struct routing_call_state *x, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_RANGE)
            session_record_access_to_key_range(x, op->range.key, op->range.range_end);
        else if (op->type == KV_OP_PUT)
            session_record_access_to_key_range(x, op->put.key, SPAN_NONE);
        else if (op->type == KV_OP_DELETE)
            session_record_access_to_key_range(x, op->del.key, op->del.range_end);
        else if (op->type == KV_OP_TXN)
            touch_txn(x, op->txn);
    }
    for (size_t i = 0; i < t->n_compares; i++)
        session_record_access_to_key_range(x, t->compares[i].key, t->compares[i].range_end);
}

void session_track_groups(struct routing_call_state *routing, const struct request *r)
{
    if (r->type == REQUEST_RANGE)
        session_record_access_to_key_range(routing, r->range.key, r->range.range_end);
    else if (r->type == REQUEST_PUT)
        session_record_access_to_key_range(routing, r->put.key, SPAN_NONE);
    else if (r->type == REQUEST_DELETE)
        session_record_access_to_key_range(routing, r->del.key, r->del.range_end);
    else if (r->type == REQUEST_TXN)
        touch_txn(routing, &r->txn);
    else if (request_changes_users_or_roles(r->type) ||
             (r->type >= REQUEST_USER_GET && r->type <= REQUEST_ROLE_LIST))
        session_record_access_to_key_range(routing, HOME_KEY, SPAN_NONE);
}

/* ---- session tokens ---- */

/* True while this region is still receiving its initial copy of a prefix that the call accesses. */
static bool awaits_copy(const struct routing_call_state *x)
{
    const struct region_table *t = table_of(x);
    for (size_t i = 0; x->incomplete && t && i < t->n_rules; i++)
        if (touches(x, t->rules[i].group) &&
            region_key_awaits_initial_sync(x->call->node->machine.region, t->rules[i].prefix))
            return true;
    return false;
}

static enum err coverage(const struct routing_call_state *x)
{
    const struct region_state *s = x->call->node->machine.region;
    if (awaits_copy(x))
        return ERR_REGION_JOINING;
    for (size_t i = 0; i < x->session.n; i++) {
        const struct session_token *t = &x->session.items[i];
        if (!touches(x, t->group))
            continue;
        if (!region_is_in_replication_group(
                table_of(x), regions_local_name(x->call->node->machine.regions), t->group))
            return ERR_REGION_ABSENT;
        if (region_is_catching_up(s, t->group) || (x->reads && x->unopened))
            return ERR_REGION_JOINING;
        for (size_t k = 0; k < t->seen.n; k++)
            if (version_vector_get(region_applied_version_vector(s, t->group),
                                   t->seen.items[k].origin) <
                region_dependency_sequence(s, t->group, t->seen.items[k]))
                return ERR_SESSION_NOT_READY;
    }
    return ERR_OK;
}

bool session_can_skip_wait_for_replication(struct routing_call_state *routing)
{
    enum err e = cluster_can_serve_reads(routing->call->node) ? coverage(routing) : ERR_UNHEALTHY;
    return e == ERR_OK || e == ERR_REGION_ABSENT;
}

/* The client's session may have seen replication records that were later lost for good, together
 * with the region that wrote them. Returns the number of such records. Also removes them from the
 * session token, so that the loss is reported only once. */
static uint64_t drop_lost(struct routing_call_state *x)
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

/* Returns how stale this cluster's data is with respect to its own region's writes. That is
 * normally 0, since the cluster made those writes itself. Returns REGION_NEVER_MS if the cluster
 * may lack writes that the region has acknowledged, as after a restore or a disk rollback. */
static int64_t own_staleness_ms(const struct node *n, uint32_t group)
{
    bool incomplete = region_is_on_standby(n) ||
                      regions_get_reason_for_new_writer_id(n->machine.regions) ||
                      regions_local_region_is_joining_group(n->machine.regions, group);
    return incomplete ? REGION_NEVER_MS : 0;
}

/* Returns the staleness of the stalest region in the replication groups that the call accesses, and
 * sets *worst to its name. If `only` names a region, the other remote regions are ignored. */
static int64_t staleness_ms(const struct routing_call_state *x, struct span only,
                            struct span *worst)
{
    const struct region_table *t = table_of(x);
    const struct node *n = x->call->node;
    int64_t most = 0;
    for (size_t g = 0; t && g < t->n_groups; g++)
        for (size_t i = 0; x->groups >> g & 1 && i < t->n_regions; i++) {
            struct span name = t->regions[i].name;
            bool own = span_equal(name, regions_local_name(n->machine.regions));
            if (!(t->groups[g].regions >> i & 1) || (!own && only.len && !span_equal(only, name)))
                continue;
            int64_t ms = own ? own_staleness_ms(n, t->groups[g].id)
                             : region_staleness_ms(n, name, t->groups[g].id);
            *worst = ms > most ? name : *worst;
            most = ms > most ? ms : most;
        }
    return most;
}

/* True if the read requires fresh data (bounded staleness or home consistency), but this region was
 * removed from the federation, so its copy of the keys is no longer updated.
 *
 * x->absent alone does not show this, because it is also set in a region that is still in the
 * federation and simply does not store those keys. */
static bool has_abandoned_copy(const struct routing_call_state *x, bool bounded)
{
    return x->absent &&
           (bounded || routing_requested_consistency_level(x->call) == CONSISTENCY_HOME) &&
           regions_local_region_removal_reason(x->call->node->machine.regions);
}

static bool misses_home(const struct routing_call_state *x)
{
    return x->reads && x->homed_elsewhere &&
           routing_requested_consistency_level(x->call) == CONSISTENCY_HOME;
}

/* True if this region is the home of the call's keys but does not hold its home lease
 * (home_lease.c). Another region may then have become their home. */
static bool home_is_fenced(const struct routing_call_state *x)
{
    return x->homed_here && region_home_lease_state(x->call->node) != REGION_LEASE_HELD;
}

/* Rejects a read and returns true if this cluster cannot know whether its data is fresh. A cluster
 * on standby rejects reads with bounded staleness or home consistency. A home region that has lost
 * its lease rejects reads with home consistency. */
static bool reject_without_authority(struct routing_call_state *x, bool bounded)
{
    bool home = x->reads && routing_requested_consistency_level(x->call) == CONSISTENCY_HOME;
    if (x->groups && (home || bounded) &&
        routing_reject_call_if_on_standby(x->call, home ? ERR_REGION_JOINING : ERR_REGION_STALE))
        return true;
    if (!home || !home_is_fenced(x))
        return false;
    call_end(x->call, ERR_REGION_FENCED);
    return true;
}

/* True if a read with max_staleness_ms=0 cannot miss a write: it is linearizable, and only this
 * region writes its keys. Such a read must skip the normal staleness check, which would always fail
 * because heartbeats are more than 0 ms old. */
static bool meets_zero_staleness_at_home(const struct routing_call_state *x)
{
    return !x->call->staleness_ms && !x->call->bounded &&
           routing_requested_consistency_level(x->call) != CONSISTENCY_BOUNDED && x->homed_here &&
           !x->homed_elsewhere && !x->has_no_home && !home_is_fenced(x);
}

bool session_check_region_is_fresh_enough(struct routing_call_state *routing)
{
    struct call *call = routing->call;
    struct span worst = SPAN_NONE;
    enum err e = cluster_can_serve_reads(call->node) ? coverage(routing) : ERR_UNHEALTHY;
    uint64_t lost = e == ERR_OK ? drop_lost(routing) : 0;
    bool bounded = routing->reads && call_has_max_staleness(call);
    struct span only = bounded && meets_zero_staleness_at_home(routing)
                           ? regions_local_name(call->node->machine.regions)
                           : SPAN_NONE;
    int64_t age = bounded ? staleness_ms(routing, only, &worst) : 0;
    if (e != ERR_OK)
        call_end(call, e);
    else if (has_abandoned_copy(routing, bounded))
        call_end(call, ERR_REGION_ABSENT);
    else if (misses_home(routing))
        routing_reject_call(call, ERR_BAD_REQUEST,
                            "this request cannot be forwarded to the home of its keys: send it "
                            "there, or use another consistency level");
    else if (lost)
        routing_reject_call(call, ERR_SESSION_LOST,
                            "transactions lost: %llu; continue with the new token",
                            (unsigned long long)lost);
    else if (age > call->staleness_ms && !region_is_on_standby(call->node))
        routing_reject_call(call, ERR_REGION_STALE, "writes of %.*s may be missing for %lld ms",
                            TEXT(worst), (long long)age);
    else if (!reject_without_authority(routing, bounded))
        return true;
    call->node->metrics.region_sessions_refused++;
    return false;
}

/* ---- headers ---- */

static struct session_token current_token(const struct machine *m, uint32_t group,
                                          struct arena *arena)
{
    return (struct session_token){ regions_local_name(m->regions), (uint64_t)kv_revision(m->kv),
                                   regions_current_table(m->regions)->epoch, group,
                                   region_client_visible_version_vector(m->region, group, arena) };
}

static struct span token_of(struct routing_call_state *x)
{
    const struct region_table *t = table_of(x);
    struct arena *arena = &x->call->arena;
    for (size_t g = 0; t && g < t->n_groups; g++) {
        if (!(x->groups >> g & 1))
            continue;
        struct session_token now = current_token(&x->call->node->machine, t->groups[g].id, arena);
        session_merge_consistency_token(&x->session, &now, arena);
    }
    return session_encode_consistency_tokens(&x->session, arena);
}

struct span session_config_token(struct node *n)
{
    struct federation *f = n->state.federation;
    struct region_key_placement place = region_get_key_placement(n->machine.regions, HOME_KEY);
    if (place.kind == REGION_LOCAL || place.may == REGION_ABSENT)
        return SPAN_NONE;
    if (f->push_token_revision != kv_revision(n->machine.kv)) {
        struct arena scratch;
        arena_open_small(&scratch, &n->alloc);
        struct session_token now = current_token(&n->machine, place.group, &scratch);
        buf_reset(&f->push_token);
        buf_span(&f->push_token, session_encode_consistency_tokens(
                                     &(struct session_tokens){ .items = &now, .n = 1 }, &scratch));
        f->push_token_revision = kv_revision(n->machine.kv);
        arena_close(&scratch);
    }
    return buf_all(&f->push_token);
}

size_t session_build_response_headers(struct call *call, struct http_header *out)
{
    struct routing_call_state *x = call->regional;
    const struct regions *regions = call->node->machine.regions;
    struct span region = x->answerer.len ? x->answerer : regions_local_name(regions),
                worst = SPAN_NONE;
    struct span token = x->groups && !x->anonymous ? token_of(x) : SPAN_NONE;
    bool copy = x->reads && x->groups && !x->answerer.len;
    struct span home =
        copy && !home_is_fenced(x) ? region_get_key_placement(regions, x->key).home : SPAN_NONE;
    int64_t age = copy ? staleness_ms(x, home, &worst) : 0;
    int64_t own = call->reports_age ? replica_staleness_ms(call->node) : 0;
    char text[24];
    size_t n = 0;
    if (region.len)
        out[n++] = (struct http_header){ SPAN(REGION_HEADER), region };
    if (token.len)
        out[n++] = (struct http_header){ SPAN(SESSION_HEADER), token };
    if (x->replication_pending) {
        out[n++] = (struct http_header){ SPAN("x-confman-replication"), SPAN("pending") };
    } else if (copy || call->reports_age) {
        snprintf(text, sizeof(text), "%lld", (long long)(age > own ? age : own));
        out[n].name = SPAN("x-confman-age-ms");
        out[n++].value = arena_copy(&call->arena, span_text(text));
    }
    return n;
}
