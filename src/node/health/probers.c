/* Assigns active health checks to members and records their results. The leader writes the list of
 * probing members to the key CATALOG_PROBERS. Each member probes its share of the instances and
 * sends relevant results to the leader, which stores them.
 *
 * If a result is lost, a later probe soon produces it again. No result counts twice: the leader
 * accepts a result only if the assignment, the registration and the check's state are unchanged
 * since the probe. */
#include "base/check.h"
#include "node/health/health_int.h"

enum {
    PROBERS_US = 2000,         /* time budget per loop iteration */
    PROBERS_LIVENESS_MS = 250, /* interval between checks of which members are alive */
    /* A member's health checks are reassigned after it has been silent for this long. Noticing the
     * silence can take another PROBERS_LIVENESS_MS, so the total is at most 2 s. */
    PROBERS_SILENT_MS = 1750,
    /* How long a member must stay in contact before it is assigned checks again. */
    PROBERS_STEADY_MS = 10000,
    PROBERS_BYTES = 1 << 20,   /* frame size at which results are flushed early */
    PROBERS_ADOPT_STEP = 2000, /* instances scanned per step when checks are reassigned */
    /* Probe interval of an instance that is hidden because it has been critical for too long. */
    PROBERS_HIDDEN_MS = 60000,
    /* Retry delay when too many probes are running or a DNS lookup is pending. */
    PROBERS_RETRY_MS = 1000,
    /* When a member's IP address changes, the service instances registered on its host are moved to
     * the new address, at most this many at a time. */
    PROBERS_MOVES_MAX = 100,
};

/* True if the active health checks are distributed among the members. Until all members run a
 * release that supports this, the leader runs every check. */
static bool is_shared(const struct node *n)
{
    return catalog_get_prober_list(n->state.health->catalog)->revision > 0;
}

static bool is_ready_leader(const struct node *n)
{
    return replica_is_leader(n) && replica_is_caught_up_leader(n) &&
           registry_get_catalog_if_ready(n);
}

/* ---- running probes ---- */

/* True if this member should run the health check. The main cases are:
 * - The check is assigned to this member.
 * - This member was chosen to confirm another member's probe timeout.
 * - This member has no quorum and accepts provisional writes, so it runs all checks itself. */
static bool is_assigned_here(struct node *n, const struct catalog_check_timer *t)
{
    const struct catalog *c = n->state.health->catalog;
    if (node_is_copy(n))
        return false;
    if (registry_is_provisional(n) || kv_version_is_standalone(t->instance->record))
        return true;
    if (!is_shared(n))
        return is_ready_leader(n);
    if (catalog_get_probing_member(c, t->instance) == n->header.member_id)
        return true;
    if (t->instance->held != CATALOG_UNCONFIRMED)
        return false;
    struct catalog_record r;
    catalog_read_instance_record(t->instance, &n->turn, &r);
    return r.checks[t->at].second == n->header.member_id;
}

static void run_check(struct node *n, struct catalog_check_timer *t)
{
    CHECK(t->active);
    struct catalog *c = n->state.health->catalog;
    int64_t now = registry_clock_excluding_stalls_ms(n);
    bool ours =
        !t->busy && is_assigned_here(n, t); /* a slow check is never run twice concurrently */
    if (ours && n->state.health->n_probes >= PROBES_MAX)
        catalog_timer_postpone(c, t, now + PROBERS_RETRY_MS);
    else if (t->instance->hidden && t->ttl_ms < PROBERS_HIDDEN_MS)
        catalog_timer_postpone(c, t, now + PROBERS_HIDDEN_MS);
    else
        catalog_schedule_probe(c, t);
    if (ours && n->state.health->n_probes < PROBES_MAX) {
        t->busy = true;
        if (!probe_begin(n, t->instance, t->at, false)) {
            t->busy = false;
            catalog_timer_postpone(c, t, now + PROBERS_RETRY_MS);
        }
    }
}

static bool run_due_checks(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct catalog_check_timer *t = catalog_next_due_probe(d->catalog);
    if (t)
        loop_spend(n->loop, PROBERS_US);
    for (; t; t = catalog_next_due_probe(d->catalog)) {
        run_check(n, t);
        if (!loop_left(n->loop))
            return true;
    }
    int64_t due = catalog_next_probe_ms(d->catalog);
    if (due != INT64_MAX)
        loop_timer_set(n->loop, &d->probers.timer,
                       loop_now_ms(n->loop) + due - registry_clock_excluding_stalls_ms(n));
    return false;
}

/* ---- reassigned checks ---- */

static void adopt_instance(void *context, const struct catalog_instance *i)
{
    struct catalog *c = context;
    if (i->ttl && catalog_probe_was_reassigned_to_self(c, i))
        catalog_reschedule_probes(c, i);
}

static bool adopt_assignment(struct node *n)
{
    struct health_checks *d = n->state.health;
    if (d->probers.taken == catalog_get_prober_list(d->catalog)->revision)
        return false;
    if (catalog_visit_instances(d->catalog, &d->probers.taken_to, PROBERS_ADOPT_STEP,
                                adopt_instance, d->catalog))
        return true;
    d->probers.taken = catalog_get_prober_list(d->catalog)->revision;
    buf_reset(&d->probers.taken_to);
    return false;
}

/* ---- the leader: recording results ---- */

/* Decides whether a second member must repeat a probe that got no response, before the check
 * becomes critical. Returns that member's ID, or 0 if the result from member `from` is enough. */
static uint64_t second_opinion(struct node *n, uint64_t from, const struct catalog_instance *i,
                               const struct catalog_check *c, const struct catalog_probe_report *f)
{
    struct health_checks *d = n->state.health;
    bool falls = f->status == CATALOG_CRITICAL && c->status < CATALOG_CRITICAL &&
                 c->failed + 1 >= c->failures;
    if (!f->silent || !falls || (c->held == CATALOG_UNCONFIRMED && c->second == from))
        return 0;
    if (c->held == CATALOG_UNCONFIRMED && catalog_member_runs_health_probes(d->catalog, c->second))
        return c->second;
    if (catalog_admit_probe_failure(d->guard, i, registry_clock_excluding_stalls_ms(n),
                                    loop_wall_ms(n->loop)))
        return 0;
    n->metrics.probes_unconfirmed++;
    return catalog_pick_prober_to_confirm_timeout(d->catalog, i, from);
}

static void record_result(struct node *n, uint64_t from, const struct catalog_probe_report *f)
{
    const struct catalog *c = n->state.health->catalog;
    const struct catalog_probers *p = catalog_get_prober_list(c);
    struct catalog_record r;
    struct catalog_key_parts place;
    struct txn t;
    if (!catalog_parse_key(f->key, CATALOG_SERVICES, &place))
        return;
    const struct catalog_instance *i = catalog_find_instance_by_key(c, &place);
    if (!i || !i->record || catalog_instance_mod_revision(i) != f->revision || f->at >= i->n_checks)
        return;
    catalog_read_instance_record(i, &n->turn, &r);
    const struct catalog_check *check = &r.checks[f->at];
    if (catalog_pack_check_status_and_counters(check) != f->seen)
        return;
    struct catalog_write_context x = health_make_catalog_write_context(n, i->agent);
    struct catalog_probe_result found = { .check = check->id,
                                          .status = f->status,
                                          .output = f->output,
                                          .second = second_opinion(n, from, i, check, f),
                                          .damps = catalog_may_delay_recovery(i),
                                          .assignment = SPAN(CATALOG_PROBERS),
                                          .assigned = p->revision };
    enum err e = catalog_build_probe_result_txn(&x, &found, &t);
    if (e == ERR_OK && t.n_ops)
        e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "cannot store a health check result; the check will run again soon",
             "error=%s", slog_quote(err_text(e)));
}

/* ---- members: reporting results ---- */

static void flush_results(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct peer_frame f = { .type = PEER_PROBED };
    uint64_t leader = replica_leader_id(n);
    f.probed.assignment = (uint64_t)catalog_get_prober_list(d->catalog)->revision;
    f.probed.found = buf_all(&d->probers.found);
    if (leader && leader != n->header.member_id && peers_connected(n, leader))
        peers_send(n, leader, &f);
    buf_shrink(&d->probers.found, PROBERS_BYTES);
}

void health_probe_report_result_if_needed(struct node *n, struct catalog_probe_report *report)
{
    struct health_checks *d = n->state.health;
    struct catalog_key_parts place;
    struct catalog_record r;
    CHECK(catalog_parse_key(report->key, CATALOG_SERVICES, &place));
    const struct catalog_instance *i =
        registry_get_catalog_if_ready(n) ? catalog_find_instance_by_key(d->catalog, &place) : NULL;
    struct catalog_check_timer *t = catalog_find_check_timer(i, report->at);
    if (report->look && !registry_is_provisional(n)) {
        heartbeat_on_expiry_probe(n, t, report->status);
        return;
    }
    if (t)
        t->busy = false;
    if (!i || report->at >= i->n_checks)
        return;
    /* The result is outdated if the check or its instance's address changed during the probe. */
    bool outdated = catalog_instance_mod_revision(i) != report->revision;
    if (!outdated && registry_try_provisional_probe(n, i, report))
        return;
    bool needed = outdated || catalog_probe_changes_state(i, report->at, report->status);
    if (needed && t && t->active && !i->hidden)
        catalog_retry_probe(d->catalog, t);
    if (outdated ||
        !(needed || catalog_should_store_check_output(d->catalog, i, report->at, report->output)))
        return;
    catalog_read_instance_record(i, &n->turn, &r);
    report->seen = catalog_pack_check_status_and_counters(&r.checks[report->at]);
    if (is_ready_leader(n)) {
        record_result(n, n->header.member_id, report);
        return;
    }
    catalog_encode_probe_report(report, &d->probers.found);
    if (d->probers.found.len >= PROBERS_BYTES)
        flush_results(n);
}

bool probers_receive_results_from_peer(struct node *n, uint64_t from,
                                       const struct peer_frame *frame)
{
    struct catalog_probe_report f;
    struct span in = frame->probed.found;
    if (frame->type != PEER_PROBED)
        return false;
    bool judges = is_ready_leader(n) &&
                  frame->probed.assignment ==
                      (uint64_t)catalog_get_prober_list(n->state.health->catalog)->revision;
    while (judges && catalog_decode_probe_report(&in, &f))
        record_result(n, from, &f);
    return true;
}

/* ---- the leader: choosing the probing members ---- */

static struct contact *contact_of(struct probers *p, uint64_t id)
{
    struct contact *spare = NULL;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        if (p->contacts[i].id == id)
            return &p->contacts[i];
        if (!spare && !p->contacts[i].id)
            spare = &p->contacts[i];
    }
    if (!spare)
        spare = &p->contacts[0];
    *spare = (struct contact){ .id = id };
    return spare;
}

/* True if member `id` should be assigned health checks. A member that already has checks loses them
 * only after the leader has had no message from it for PROBERS_SILENT_MS. */
static bool should_probe(struct node *n, uint64_t id)
{
    struct health_checks *d = n->state.health;
    struct contact *c = contact_of(&d->probers, id);
    struct raft_progress progress;
    int64_t now = loop_now_ms(n->loop);
    if (id == n->header.member_id)
        return true;
    bool connected = peers_connected(n, id);
    if (!replica_get_follower_progress(n, id, &progress) ||
        loop_lasting_ms() - progress.heard_ms > PROBERS_SILENT_MS) {
        c->since_ms = 0;
        return false;
    }
    c->since_ms = c->since_ms ? c->since_ms : now;
    return catalog_member_runs_health_probes(d->catalog, id) ||
           (connected && (!is_shared(n) || now - c->since_ms >= PROBERS_STEADY_MS));
}

/* ---- on the leader: moving the instances of a member whose address has changed ---- */

/* Instances that are registered from a member's own host are stored under that member's address.
 * When the address changes, they are moved to the new one a few at a time. The list of probing
 * members (CATALOG_PROBERS) gets the new address only after all instances have moved. */

static bool has_records(const struct catalog_agent *a)
{
    for (uint32_t i = 0; a && i < a->instances.n; i++)
        if (a->instances.items[i]->record)
            return true;
    return a && a->itself;
}

static void move_from(struct node *n, const struct catalog_agent *a, struct span to)
{
    struct catalog_write_context x = health_make_catalog_write_context(n, a);
    struct txn t;
    bool proposed = a->itself;
    enum err e = a->itself ? catalog_build_move_instance_txn(&x, a->itself, to, &t) : ERR_OK;
    if (a->itself && e == ERR_OK)
        e = replica_propose_txn(n, &t);
    for (uint32_t i = 0; i < a->instances.n && i < PROBERS_MOVES_MAX && e == ERR_OK; i++) {
        if (!a->instances.items[i]->record)
            continue;
        proposed = true;
        e = catalog_build_move_instance_txn(&x, a->instances.items[i], to, &t);
        if (e == ERR_OK)
            e = replica_propose_txn(n, &t);
    }
    if (e == ERR_OK && proposed)
        replica_log_on_commit(n, SLOG_INFO, "moved services to a member's new address",
                              "from=%.*s to=%.*s", SPAN_ARG(a->text), SPAN_ARG(to));
}

/* True if no cluster member has the address `a`.
 *
 * After a member's address changes, the service instances that were registered from its old address
 * are moved to the new one. If another member has the old address, the instances might be that
 * member's, so they must not be moved. */
static bool is_vacated(struct node *n, const struct catalog_address *a)
{
    struct catalog_member m;
    struct catalog_address other;
    for (size_t i = 0; i < replica_members(n)->n; i++)
        if (registry_member_to_catalog_node(n, i, &n->turn, &m) &&
            catalog_parse_address(m.address, &other) && other.host == a->host &&
            memcmp(other.bytes, a->bytes, sizeof(a->bytes)) == 0)
            return false;
    return true;
}

/* Returns the address to store for member `i` in the list of probers.
 *
 * If the member's address has changed, this starts moving the service instances of the member's
 * host to the new address. It keeps returning the old address until all have moved. It also returns
 * the old address if the member's host name cannot be resolved. */
static struct catalog_address address_of(struct node *n, size_t i)
{
    const struct catalog *c = n->state.health->catalog;
    const struct catalog_probers *p = catalog_get_prober_list(c);
    struct catalog_address was = { .host = CATALOG_HOST_NAME }, now = was;
    struct catalog_member m;
    char text[CATALOG_ADDRESS_TEXT];
    for (size_t k = 0; k < p->n; k++)
        if (p->items[k].id == replica_members(n)->members[i].id)
            was = p->items[k].address;
    if (!registry_member_to_catalog_node(n, i, &n->turn, &m) ||
        !catalog_parse_address(m.address, &now))
        return was;
    if (was.host == CATALOG_HOST_NAME || !is_vacated(n, &was))
        return now;
    const struct catalog_agent *a =
        catalog_find_agent(c, SPAN(CATALOG_NS), span_of(text, catalog_format_address(&was, text)));
    if (!has_records(a))
        return now;
    move_from(n, a, m.address);
    return was;
}

static void update_assignment(struct node *n)
{
    struct health_checks *d = n->state.health;
    struct catalog_probers now = { .n = 0 };
    struct buf value, is;
    struct txn t = { .arena = &n->turn };
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        now.items[now.n++] = (struct catalog_prober){ .id = id,
                                                      .asks = should_probe(n, id),
                                                      .address = address_of(n, i) };
    }
    buf_open(&value, &n->alloc);
    buf_open(&is, &n->alloc);
    catalog_encode_prober_list(&now, &value);
    catalog_encode_prober_list(catalog_get_prober_list(d->catalog), &is);
    bool same = is_shared(n) && span_equal(buf_all(&value), buf_all(&is));
    buf_close(&is);
    if (same) {
        buf_close(&value);
        return;
    }
    txn_require_mod_revision(&t, SPAN(CATALOG_PROBERS),
                             catalog_get_prober_list(d->catalog)->revision);
    txn_put(&t, SPAN(CATALOG_PROBERS), &value);
    if (replica_propose_txn(n, &t) != ERR_OK)
        slog(SLOG_DEBUG, "cannot store the assignment of health checks to members; will retry",
             "members=%zu", now.n);
}

/* ---- each loop iteration ---- */

bool probers_run_due_checks_step(struct node *n)
{
    struct health_checks *d = n->state.health;
    int64_t now = loop_now_ms(n->loop);
    CHECK(registry_get_catalog_if_ready(n));
    catalog_set_local_member_id(d->catalog, n->header.member_id);
    catalog_set_wall_clock(d->catalog, loop_wall_ms(n->loop));
    if (is_ready_leader(n) && now - d->probers.looked_ms >= PROBERS_LIVENESS_MS) {
        d->probers.looked_ms = now;
        catalog_mass_failure_guard_tick(d->guard, registry_clock_excluding_stalls_ms(n));
        if (catalog_has_registrations(d->catalog))
            update_assignment(n);
    }
    bool more = adopt_assignment(n);
    more = run_due_checks(n) || more;
    if (d->probers.found.len) {
        flush_results(n);
        /* Request another loop iteration, which sends the results that were just queued. */
        more = true;
    }
    return more;
}

void probers_open(struct node *n)
{
    struct health_checks *d = n->state.health;
    d->probers.timer = (struct loop_timer){ .callback = health_wake_event_loop };
    d->checker =
        (struct checker){ .alloc = &n->alloc, .loop = n->loop, .ca_file = n->params.probe_ca_file };
    d->guard = catalog_mass_failure_guard_open(&n->alloc);
    map_open(&d->probes_by_check, &n->alloc);
    buf_open(&d->probers.found, &n->alloc);
    buf_open(&d->probers.taken_to, &n->alloc);
}

void probers_close(struct node *n)
{
    struct health_checks *d = n->state.health;
    loop_timer_clear(n->loop, &d->probers.timer);
    checker_close(&d->checker);
    catalog_mass_failure_guard_close(d->guard);
    map_close(&d->probes_by_check);
    buf_close(&d->probers.found);
    buf_close(&d->probers.taken_to);
}
