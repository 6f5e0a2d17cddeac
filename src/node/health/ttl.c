/* Expiry of TTL checks: the leader marks a check critical when its heartbeats stop.
 *
 * Heartbeats are not in the log, so the member that receives one sends it to all others. If only
 * the leader knew them, its successor could not tell live instances from dead ones. A new leader
 * may still have missed some, if it started late or was cut off. So it asks the members when they
 * last saw each heartbeat, and expires nothing until all reachable members have replied. If no
 * member has seen a heartbeat for a check, its TTL is counted from the time when the
 * longest-running member started. */
#include "base/check.h"
#include "node/health/health_int.h"

enum {
    /* How long a new leader waits for the members to report when they last received each
     * heartbeat. */
    HEARTBEAT_COLLECT_MS = 3000,
    HEARTBEAT_RETRY_MS = 1000, /* delay before retrying an expiry that was not written */
    /* The retry delay grows by this much for each further check of the same instance. The checks
     * share one key, so simultaneous writes would conflict. */
    HEARTBEAT_STAGGER_MS = 30,
    HEARTBEAT_PROBE_MS = 2000, /* time allowed for a TCP probe of an instance's port */
    /* The longest time that the expiry of an overdue TTL check can be postponed. The expiry is
     * postponed if a network problem may explain the missing heartbeat (see may_expire_now) and the
     * instance's port still accepts connections. */
    HEARTBEAT_HELD_MS = 10 * 60 * 1000,
    HEARTBEAT_EXPIRE_US = 2000, /* time budget per loop iteration for expiry */
    HEARTBEAT_PAGE = 2000,      /* instances scanned per message of heartbeat ages */
    HEARTBEAT_QUEUE = 4 << 20,  /* limit on the bytes of heartbeat ages queued for a new leader */
    PORT_PROBES_MAX = 200,      /* most port probes started per round while there is no quorum */
    PORT_PROBES_MS = 200,       /* interval between rounds of port probes without a quorum */
};

void heartbeat_restart_ttl_tracking(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    registry_advance_clock_excluding_stalls(n);
    h->began_ms = registry_clock_excluding_stalls_ms(n);
    h->phase = HEARTBEAT_IDLE;
}

/* ---- the other members ---- */

static struct heartbeat_member *member_of(struct heartbeats *h, uint64_t id)
{
    struct heartbeat_member *spare = &h->members[0];
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        if (h->members[i].id == id)
            return &h->members[i];
        if (h->members[i].seen_ms < spare->seen_ms)
            spare = &h->members[i];
    }
    *spare = (struct heartbeat_member){ .id = id };
    return spare;
}

static void note_connected_members(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id))
            member_of(h, id)->seen_ms = registry_clock_excluding_stalls_ms(n);
    }
}

/* ---- on followers: sending the ages of the last heartbeats to a new leader ---- */

struct page {
    struct node *node;
    struct buf *out;
};

static void encode_ages(void *context, const struct catalog_instance *i)
{
    struct page *p = context;
    int64_t now = registry_clock_excluding_stalls_ms(p->node);
    for (const struct catalog_check_timer *t = i->ttl; t; t = t->next)
        if (t->last_seen_ms && !t->active)
            catalog_encode_heartbeat(i, t->at, now - t->last_seen_ms, p->out);
}

static bool send_ages_page(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct heartbeats *h = &d->heartbeats;
    struct peer_frame f = { .type = PEER_AGED };
    struct buf out;
    struct page page = { n, &out };
    if (!h->requester || peers_queued_bytes(n, h->requester) > HEARTBEAT_QUEUE)
        return false;
    buf_open(&out, &n->alloc);
    bool more =
        registry_get_catalog_if_ready(n) &&
        catalog_visit_instances(d->catalog, &h->reply_cursor, HEARTBEAT_PAGE, encode_ages, &page);
    f.aged.id = h->question;
    f.aged.running_ms = registry_get_catalog_if_ready(n)
                            ? (uint64_t)(registry_clock_excluding_stalls_ms(n) - h->began_ms)
                            : 0;
    f.aged.last = !more;
    f.aged.heartbeats = buf_all(&out);
    if ((more && !out.len) || peers_send(n, h->requester, &f))
        h->requester = more ? h->requester : 0;
    else
        h->requester = 0;
    buf_close(&out);
    return true;
}

/* ---- the leader: collecting ages ---- */

static void request_ages(struct node *n, uint64_t id)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    struct heartbeat_member *m = member_of(h, id);
    struct peer_frame f = { .type = PEER_AGES };
    f.ages.id = h->term;
    CHECK(h->phase != HEARTBEAT_IDLE);
    m->queried_term = h->term;
    m->answered = !peers_send(n, id, &f);
}

/* Asks the other members when they last received each TTL check's heartbeat, once per member and
 * term. This includes members that connect late, because they may have received heartbeats while
 * disconnected. */
static void request_all_ages(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id) &&
            member_of(h, id)->queried_term != h->term)
            request_ages(n, id);
    }
}

static bool all_answered(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    bool all = true;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id))
            all = all && member_of(h, id)->answered;
    }
    return all;
}

static void receive_heartbeats(struct node *n, uint64_t from, struct span heartbeats)
{
    struct health_checks *d = n->state.health;
    uint8_t via =
        (uint8_t)(REGISTRY_VIA_OTHERS + (member_of(&d->heartbeats, from) - d->heartbeats.members));
    struct catalog_key_parts place;
    int64_t ms_ago;
    size_t at;
    while (catalog_decode_heartbeat(&heartbeats, &place, &at, &ms_ago)) {
        const struct catalog_instance *i = catalog_find_instance_by_key(d->catalog, &place);
        if (i)
            catalog_on_heartbeat(d->catalog, i, at, ms_ago, via);
        if (i && !ms_ago)
            registry_record_provisional_heartbeat(n, i);
    }
}

static void receive_ages(struct node *n, uint64_t from, const struct peer_aged *a)
{
    struct health_checks *d = n->state.health;
    struct heartbeats *h = &d->heartbeats;
    if (a->id != h->term || h->phase == HEARTBEAT_IDLE)
        return;
    receive_heartbeats(n, from, a->heartbeats);
    if (!a->last)
        return;
    int64_t running = a->running_ms < (uint64_t)registry_clock_excluding_stalls_ms(n)
                          ? (int64_t)a->running_ms
                          : registry_clock_excluding_stalls_ms(n);
    if (registry_clock_excluding_stalls_ms(n) - running < h->known_ms)
        h->known_ms = registry_clock_excluding_stalls_ms(n) - running;
    member_of(h, from)->answered = true;
}

bool heartbeat_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    if (f->type == PEER_AGES) {
        h->requester = from;
        h->question = f->ages.id;
        buf_reset(&h->reply_cursor);
        node_schedule_immediate_loop_iteration(n);
    } else if (f->type == PEER_AGED) {
        if (registry_get_catalog_if_ready(n))
            receive_ages(n, from, &f->aged);
    } else if (f->type == PEER_HEARTBEATS) {
        if (registry_get_catalog_if_ready(n))
            receive_heartbeats(n, from, f->heartbeats.heartbeats);
    }
    return f->type >= PEER_HEARTBEATS && f->type <= PEER_AGED;
}

/* ---- the leader: expiring checks ---- */

/* True if the leader can reach the member that received the check's last heartbeat. If the leader
 * cannot, then the instance may be unable to reach that member too. Missing heartbeats then do not
 * prove that the instance has failed. */
static bool receiver_is_reachable(struct node *n, const struct catalog_check_timer *t)
{
    const struct heartbeats *h = &n->state.health->heartbeats;
    return t->via < REGISTRY_VIA_OTHERS ||
           peers_connected(n, h->members[t->via - REGISTRY_VIA_OTHERS].id);
}

static void propose_expiry(struct node *n, const struct catalog_check_timer *t)
{
    const struct catalog_instance *i = t->instance;
    struct catalog_write_context x = health_make_catalog_write_context(n, i->agent);
    struct catalog_record r;
    struct buf output;
    struct txn txn;
    catalog_read_instance_record(i, &n->turn, &r);
    CHECK(!t->active && t->at < r.n_checks);
    const struct catalog_check *c = &r.checks[t->at];
    buf_open(&output, &n->alloc);
    buf_text(&output, "TTL expired");
    if (c->output.len) {
        buf_text(&output, " (last output before timeout follows): ");
        buf_span(&output, c->output);
    }
    enum err e =
        catalog_build_update_check_txn(&x, c->id, CATALOG_CRITICAL, buf_all(&output), false, &txn);
    buf_close(&output);
    if (e == ERR_OK && txn.n_ops && replica_propose_txn(n, &txn) == ERR_OK)
        replica_add_to_metric_on_commit(n, &n->metrics.heartbeats_missed, 1);
}

/* True if the leader may mark an overdue TTL check critical at once, without probing the port or
 * waiting. That is safe if a network problem is unlikely to be the cause of the missing heartbeats.
 * Both of these must hold:
 * - The member that last received the check's heartbeats is reachable.
 * - Only a few of the service's instances are overdue, or the service has only one instance. */
static bool may_expire_now(struct node *n, const struct catalog_check_timer *t)
{
    struct health_checks *d = n->state.health;
    const struct catalog_instance *i = t->instance;
    bool alone = i->service && i->service->instances.n == 1;
    return receiver_is_reachable(n, t) &&
           (alone || catalog_admit_probe_failure(d->guard, i, registry_clock_excluding_stalls_ms(n),
                                                 loop_wall_ms(n->loop)));
}

/* Returns how long the check's expiry has been postponed, or 0 if it is not postponed. The start
 * time is stored in the instance's record, so it survives a leader change. */
static int64_t held_ms(struct node *n, const struct catalog_check_timer *t)
{
    struct catalog_record r;
    if (t->instance->held != CATALOG_UNCONFIRMED)
        return 0;
    catalog_read_instance_record(t->instance, &n->turn, &r);
    int64_t ms = loop_wall_ms(n->loop) - r.checks[t->at].held_ms;
    if (!r.checks[t->at].held)
        return 0;
    /* Return at least 1, because 0 means that the TTL expiry is not postponed. If the wall clock
     * has gone back, the duration is unknown, so assume the maximum. */
    return ms > 0 ? ms : ms < 0 ? HEARTBEAT_HELD_MS : 1;
}

/* Postpones the expiry of an overdue TTL check. The check keeps its status for now, and the missed
 * heartbeat is stored as a failure that is not confirmed yet. */
static enum err postpone_expiry(struct node *n, const struct catalog_instance *i,
                                struct catalog_check_timer *t)
{
    struct catalog_record r;
    struct txn txn;
    struct catalog_write_context x = health_make_catalog_write_context(n, i->agent);
    catalog_read_instance_record(i, &n->turn, &r);
    CHECK(!t->active && t->at < r.n_checks);
    struct catalog_probe_result found = { .check = r.checks[t->at].id,
                                          .status = CATALOG_CRITICAL,
                                          .second = n->header.member_id };
    enum err e = catalog_build_probe_result_txn(&x, &found, &txn);
    return e == ERR_OK && txn.n_ops ? replica_propose_txn(n, &txn) : e;
}

static void handle_overdue(struct node *n, struct catalog_check_timer *t)
{
    struct health_checks *d = n->state.health;
    const struct catalog_instance *i = t->instance;
    CHECK(d->heartbeats.phase == HEARTBEAT_EXPIRING && !t->active);
    int64_t now = registry_clock_excluding_stalls_ms(n), held = held_ms(n, t);
    int64_t most = i->port ? HEARTBEAT_HELD_MS : t->ttl_ms;
    if (catalog_get_check_status(i, t->at) == CATALOG_CRITICAL) {
        catalog_timer_cancel(d->catalog, t);
    } else if (held >= most || (!held && may_expire_now(n, t))) {
        propose_expiry(n, t);
        /* Set a timer to propose the expiry again, in case this proposal is not applied. Each check
         * of an instance gets a different delay, because the checks share one key and simultaneous
         * writes would conflict. */
        catalog_timer_postpone(d->catalog, t,
                               now + HEARTBEAT_RETRY_MS + t->at * HEARTBEAT_STAGGER_MS);
    } else if (!i->port) {
        if (!held)
            (void)postpone_expiry(n, i, t);
        /* If we have just called postpone_expiry, the write that it proposed may still be refused
         * or lost. So examine this check again after HEARTBEAT_RETRY_MS. If the expiry was
         * postponed earlier, wait until the postponement ends. */
        bool rechecks = !held && most > HEARTBEAT_RETRY_MS;
        catalog_timer_postpone(d->catalog, t, now + (rechecks ? HEARTBEAT_RETRY_MS : most - held));
    } else {
        catalog_timer_postpone(d->catalog, t, now + HEARTBEAT_PROBE_MS);
        if (d->n_probes < PROBES_MAX)
            probe_begin(n, i, t->at, true);
    }
}

void heartbeat_on_expiry_probe(struct node *n, struct catalog_check_timer *t,
                               enum catalog_status status)
{
    struct health_checks *d = n->state.health;
    const struct catalog_instance *i = t ? t->instance : NULL;
    if (d->heartbeats.phase != HEARTBEAT_EXPIRING || !t || t->active ||
        t->last_seen_ms + t->ttl_ms > registry_clock_excluding_stalls_ms(n) ||
        catalog_get_check_status(i, t->at) == CATALOG_CRITICAL)
        return;
    if (status != CATALOG_PASSING) {
        propose_expiry(n, t);
        return;
    }
    catalog_timer_postpone(d->catalog, t, registry_clock_excluding_stalls_ms(n) + t->ttl_ms);
    enum err e = postpone_expiry(n, i, t);
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "cannot store an expired TTL check; will retry", "error=%s",
             slog_quote(err_text(e)));
}

static bool handle_all_overdue(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct heartbeats *h = &d->heartbeats;
    struct catalog_check_timer *t = catalog_find_expired_ttl_timer(d->catalog);
    if (t)
        loop_spend(n->loop, HEARTBEAT_EXPIRE_US);
    for (; t; t = catalog_find_expired_ttl_timer(d->catalog)) {
        handle_overdue(n, t);
        if (!loop_left(n->loop))
            return true;
    }
    int64_t due = catalog_next_ttl_expiry(d->catalog);
    if (due != INT64_MAX && due > registry_clock_excluding_stalls_ms(n))
        loop_timer_set(n->loop, &h->timer,
                       loop_now_ms(n->loop) + due - registry_clock_excluding_stalls_ms(n));
    return due <= registry_clock_excluding_stalls_ms(n);
}

static void begin_term(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    h->phase = HEARTBEAT_COLLECTING;
    h->term = n->header.term;
    h->since_ms = registry_clock_excluding_stalls_ms(n);
    h->known_ms = h->began_ms;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        h->members[i].answered = false;
    request_all_ages(n);
}

/* ---- without a quorum ---- */

/* Probes the ports of instances whose heartbeat is overdue. Without a quorum, a missed heartbeat
 * proves nothing, since the client may be using another member; a closed port does prove a
 * failure. */
static void probe_overdue_ports(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct heartbeats *h = &d->heartbeats;
    struct catalog_check_timer *t;
    if (loop_now_ms(n->loop) < h->ports_due_ms || n->state.stopping)
        return;
    h->ports_due_ms = loop_now_ms(n->loop) + PORT_PROBES_MS;
    loop_timer_set(n->loop, &h->timer, h->ports_due_ms);
    for (int k = 0; k < PORT_PROBES_MAX && d->n_probes < PROBES_MAX; k++) {
        if (!(t = catalog_find_expired_ttl_timer(d->catalog)))
            return;
        catalog_timer_postpone(d->catalog, t,
                               registry_clock_excluding_stalls_ms(n) + t->ttl_ms / 2 + 1);
        if (t->instance->port && !t->instance->hidden)
            probe_begin(n, t->instance, t->at, true);
    }
}

/* ---- each loop iteration ---- */

static bool run_as_leader(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    if (h->phase == HEARTBEAT_IDLE || h->term != n->header.term)
        begin_term(n);
    if (h->phase == HEARTBEAT_COLLECTING) {
        if (!all_answered(n) &&
            registry_clock_excluding_stalls_ms(n) - h->since_ms < HEARTBEAT_COLLECT_MS)
            /* Keep waiting. This runs again when a member replies, or at the next tick. */
            return false;
        catalog_set_default_last_heartbeat_time(n->state.health->catalog, h->known_ms);
        h->phase = HEARTBEAT_EXPIRING;
    }
    return handle_all_overdue(n);
}

bool heartbeat_expire_ttl_checks_step(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    registry_advance_clock_excluding_stalls(n);
    bool more = send_ages_page(n);
    if (registry_is_provisional(n))
        probe_overdue_ports(n);
    if (!replica_is_leader(n) || !replica_is_caught_up_leader(n) ||
        !registry_get_catalog_if_ready(n)) {
        h->phase = HEARTBEAT_IDLE;
        return more;
    }
    return run_as_leader(n) || more;
}

void heartbeat_request_ages(struct node *n)
{
    registry_advance_clock_excluding_stalls(n);
    note_connected_members(n);
    if (n->state.health->heartbeats.phase != HEARTBEAT_IDLE)
        request_all_ages(n);
}

void heartbeat_init_ttl_tracking(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    h->timer = (struct loop_timer){ .callback = health_wake_event_loop };
    buf_open(&h->reply_cursor, &n->alloc);
}

void heartbeat_free_ttl_tracking(struct node *n)
{
    struct heartbeats *h = &n->state.health->heartbeats;
    loop_timer_clear(n->loop, &h->timer);
    buf_close(&h->reply_cursor);
}
