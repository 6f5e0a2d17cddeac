/* Writes to the service registry. A transaction is built from this member's state, with compares
 * that fail if that state was stale. A write that finds no quorum in time is accepted provisionally
 * (partition.h).
 *
 * A write that was proposed in the first seconds of a partition can still commit after it, and then
 * override a later write that changed nothing. If the two sides give one check ID to different
 * instances of a host, both may keep it.
 *
 * Without a quorum, REST's deregistration of an unknown instance succeeds and leaves a tombstone,
 * because the other side may have registered it. Consul's and Eureka's fail instead. */
#include "api/http/http.h"
#include "core/reserve/reserve.h"
#include "node/identity/identity.h"
#include "node/registry/partition.h"

/* The state of one registry write. Allocated in the call's arena. */
struct registry_work {
    struct call *call;
    struct registry_writer *writer;
    /* `commit` writes through Raft. If it finds no quorum, `provisional` accepts the write locally
     * instead. */
    struct call_request commit, provisional;
    /* Points to whichever of `commit` and `provisional` is running. */
    struct call_request *request;
    struct call_resource instance;
    enum err denial; /* ERR_OK if the caller may make the write; see describe */
    struct catalog_write write;
    struct catalog_key_parts place; /* the instance's key, as of the last attempt */
    registry_revise *revise;        /* NULL if the write does not depend on the stored instance */
    registry_done *done;
    struct loop_timer timer;
    struct journal_wait stored;
    int64_t began_ms; /* when the current attempt began */
    /* Deadline for waiting on a slow leader before the write is accepted provisionally. Retries do
     * not extend it. */
    int64_t limit_ms;
    int64_t accepted_ms, stamp;
    /* The later phases follow a successful write; see resolve_duplicates. */
    enum { WRITING, REMOVING_DUPLICATES, REVERTING } phase;
    bool was_reverted;
    /* The revision at which the write was committed, or 0 if it changed nothing. */
    int64_t revision;
    /* The keys that the write changes, or none if it must not be reverted. */
    struct span *revertible;
    size_t n_revertible;
    /* True if a heartbeat is writing only the check's new output. The heartbeat succeeds even if
     * that write fails. */
    bool output_only;
    /* True if a provisional heartbeat reports "passing" for a check that is passing already. Such a
     * heartbeat succeeds even if the journal is too full or cannot be written to disk. */
    bool repeats_passing;
    /* True if the write may still take effect even if the client gets an error. Either it was
     * proposed to Raft and not rejected, or it is in this member's journal of writes to commit
     * later. */
    bool may_take_effect;
    bool journaled; /* True once the write is in the in-memory journal. */
    bool unsaved;   /* True if the journal could not be written to disk. */
};

/* Gives the instance's key to the pipeline for rate limits and the audit log, and authorizes the
 * write.
 *
 * A denial is not returned, because the pipeline would report it first. It must follow the rate
 * limit, against which a denied write counts, and "not found", because an unknown instance has no
 * service whose permission could apply. A transaction is authorized key by key when it is committed
 * or journaled. `denial` decides about everything else. */
static enum err describe(struct call_request *request)
{
    struct registry_work *w = request->context;
    const struct catalog *c = registry_get_catalog_if_ready(w->call->node);
    struct arena *arena = &w->call->arena;
    if (!c)
        return ERR_UNHEALTHY;
    if (w->phase != WRITING)
        return ERR_OK;
    w->instance = registry_write_needs(c, &w->write, &w->place, arena);
    w->denial = call_authorize_list_item(request, w->instance);
    w->instance.verb = CALL_ANYONE;
    return ERR_OK;
}

static enum err revise_write(struct registry_work *w)
{
    struct node *n = w->call->node;
    size_t at;
    const struct catalog_instance *i = catalog_find_instance_targeted_by_write(
        registry_get_catalog_if_ready(n), &w->write, &at, &n->turn);
    /* Treat the instance as missing if its ID now belongs to a different service. */
    bool named = i && i->record && (!i->service || span_equal(i->service->key, w->place.service));
    return w->revise(w->call, named ? i : NULL, &w->write);
}

static struct catalog_write_context scope_of(const struct registry_work *w)
{
    struct node *n = w->call->node;
    return (struct catalog_write_context){ .catalog = registry_get_catalog_if_ready(n),
                                           .kv = n->machine.kv,
                                           .ns = catalog_escape_name(w->write.ns, &w->call->arena),
                                           .agent = w->write.agent,
                                           .now_ms = loop_wall_ms(n->loop),
                                           .arena = &w->call->arena };
}

static enum err plan(struct registry_work *w, struct txn *out)
{
    enum err e = w->revise ? revise_write(w) : ERR_OK;
    if (e != ERR_OK)
        return e;
    struct catalog_write_context x = scope_of(w);
    return catalog_build_write_txn(&x, &w->write, out);
}

/* Records a heartbeat for the TTL checks that the write `a` concerns. A registration or a status
 * report shows that the instance is alive, even if it changes nothing. */
static void record_heartbeat(struct node *n, const struct catalog_write *a)
{
    size_t at = 0;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_instance *i =
        c ? catalog_find_instance_targeted_by_write(c, a, &at, &n->turn) : NULL;
    if (!i || a->op == CATALOG_DEREGISTER || a->op == CATALOG_MAINTAIN ||
        catalog_instance_id_is_taken(c, a, &n->turn))
        return;
    for (const struct catalog_check_timer *t = i->ttl; t; t = t->next)
        if (a->op != CATALOG_CHECK_UPDATE || t->at == at)
            registry_record_client_heartbeat(n, i, t->at);
}

static void cancel_waits(struct call_request *request)
{
    struct registry_work *w = request->context;
    loop_timer_clear(w->call->node->loop, &w->timer);
    registry_journal_cancel_wait(&w->stored);
}

static const char *explain(const struct registry_work *w, enum err e)
{
    if (e == ERR_BAD_REQUEST)
        return "a registration or maintenance reason must be valid UTF-8 of at most 64 KiB, and an "
               "instance or node has at most 32 checks, including those registered earlier";
    if (e == ERR_NO_LEADER && w->writer->provisional)
        return "moving a check ID to another instance needs a quorum; try again, or use a new ID";
    if (e == ERR_TIMEOUT && w->unsaved)
        return "this member cannot write its journal of provisional writes, so check its disk and "
               "its log; the write may still have been applied";
    return NULL;
}

/* Reports the result. If a failed write may still take effect, the error is ERR_TIMEOUT, which
 * every API reports as an unknown outcome. */
static void finish(struct registry_work *w, enum err e)
{
    call_detach_request_without_response(w->request);
    if (e == ERR_OK && !w->call->waiter.dry_run) {
        struct node *n = w->call->node;
        record_heartbeat(n, &w->write);
        if (w->write.op == CATALOG_CHECK_UPDATE && !w->stored.stored &&
            registry_supports_writes_without_quorum(n))
            registry_record_ttl_check_update_time(n, &w->write, &w->place, w->accepted_ms);
    }
    if (e != ERR_OK && e != ERR_LEADER_FAILED && w->may_take_effect)
        e = ERR_TIMEOUT;
    w->writer->why = explain(w, e);
    w->done(w->call, e);
}

/* ---- without a quorum ---- */

static void stored(struct journal_wait *wait, enum err e)
{
    struct registry_work *w =
        (struct registry_work *)((char *)wait - offsetof(struct registry_work, stored));
    struct metrics *m = &w->call->node->metrics;
    m->provisional_writes += e == ERR_OK;
    m->provisional_refused += e != ERR_OK;
    w->unsaved = e != ERR_OK && w->journaled && !w->repeats_passing;
    finish(w, w->repeats_passing ? ERR_OK : e);
}

/* Suspends a write until this member's provisional writes are merged. This happens if the journal
 * is full, or if the write must not overtake earlier provisional writes. The merge can be expected
 * soon, because this member has a leader or had one recently.
 *
 * The write gives up after REQUEST_TIMEOUT_MS. Its error is ERR_TIMEOUT (outcome unknown), because
 * an earlier attempt at the same write may still commit. */
static void await_merge(struct registry_work *w)
{
    enum { RETRY_MS = 100 };
    if (loop_now_ms(w->call->node->loop) - w->began_ms < REQUEST_TIMEOUT_MS)
        call_suspend(w->request, RETRY_MS);
    else
        call_refuse(w->request, ERR_TIMEOUT);
}

static void add_to_journal(struct registry_work *w)
{
    static const char *const names[] = { "key" };
    struct node *n = w->call->node;
    struct provisional_origin origin = { .author = w->request->user,
                                         .accepted_ms = w->accepted_ms,
                                         .stamp = w->stamp,
                                         .credential = credential_encode_id(w->call) };
    /* Record that the quorum was missing at this time. This may be our only sign of a short
     * partition, because the member can keep its leader throughout.
     *
     * Record nothing if there is a quorum, and the write is provisional only because it must queue
     * behind the instance's earlier provisional writes. */
    if (!provisional_exist_for_instance(registry_get_provisional_writes(n), &w->write) ||
        !replica_is_caught_up(n))
        n->state.registry->partition->no_quorum_ms = loop_lasting_ms();
    enum err e =
        provisional_add_write(registry_get_mutable_provisional_writes(n), &w->write, &origin);
    if (e == ERR_JOURNAL_FULL && !registry_is_provisional(n)) {
        await_merge(w);
        return;
    }
    registry_notify_provisional(n);
    audit_event(w->call, "provisional", names, &w->instance.key, 1, e);
    w->stored.stored = stored;
    if (e != ERR_OK) {
        stored(&w->stored, e);
        return;
    }
    /* From now on the write can take effect even if the disk sync fails or the call is aborted. Its
     * journal entry is already in memory, and is committed from there. */
    w->journaled = w->may_take_effect = w->call->proposed = true;
    registry_journal_await(n, &w->stored);
}

/* True if the transaction moves a health check from another instance to this one. Such a write
 * cannot be provisional, because the journal is merged one instance at a time. */
static bool moves_check(const struct registry_work *w, const struct txn *t)
{
    struct catalog_key_parts at;
    for (size_t i = 0; i < t->n_ops; i++)
        if (t->ops[i].type == KV_OP_PUT &&
            catalog_parse_key(t->ops[i].put.key, CATALOG_SERVICES, &at) &&
            !span_equal(at.id, w->place.id))
            return true;
    return false;
}

/* Checks a write that this member is about to accept without a quorum. It gets the same validation,
 * authorization and rate limits as a write through Raft. */
static enum err check_provisional(struct registry_work *w, const struct txn *t)
{
    struct node *n = w->call->node;
    struct request r = txn_to_request(t, false);
    enum err e = call_check_local_write(w->request, &r);
    if (e != ERR_OK || !limit_prefixes(n->machine.limit) ||
        space_reserve_compute_write_priority(&n->machine, &r, &n->turn).passes_quotas)
        return e;
    /* Check quotas now, counting the provisional writes that are not committed yet. The merge that
     * commits them later is exempt from quotas. */
    return catalog_check_quotas(registry_get_catalog_if_ready(n), n->machine.kv, t,
                                n->machine.limit);
}

/* Decides whether to journal a check update that only repeats the check's current status. Normally
 * the answer is true, because members on the other side of the partition may have a different
 * status. It is false in two cases:
 * - The journal is at least a tenth full, so space must be saved.
 * - The status is "passing" and the TTL is short, so the client will soon send it again. */
static bool journals_repeat(const struct registry_work *w)
{
    enum { LONG_TTL_MS = 60000, SHARE = 10 };
    struct node *n = w->call->node;
    const struct provisional_stats *used =
        provisional_get_stats(registry_get_provisional_writes(n));
    size_t at = 0;
    const struct catalog_instance *i = catalog_find_instance_targeted_by_write(
        registry_get_catalog_if_ready(n), &w->write, &at, &n->turn);
    const struct catalog_check_timer *t = catalog_find_check_timer(i, at);
    if (used->entries >= PROVISIONAL_ENTRIES_MAX / SHARE ||
        used->bytes >= PROVISIONAL_BYTES_MAX / SHARE)
        return false;
    return w->write.status != CATALOG_PASSING || (t && t->ttl_ms > LONG_TTL_MS);
}

/* Validates and authorizes a write without a quorum, and adds it to this member's journal. A write
 * that changes nothing on this member is normally journaled too, because members on the other side
 * of the partition may have changed the instance. */
static void run_provisional(struct call_request *request)
{
    struct registry_work *w = request->context;
    struct txn t = { 0 };
    enum err e = plan(w, &t);
    if (e == ERR_INSTANCE_NOT_FOUND && w->write.op == CATALOG_DEREGISTER && w->write.service.len &&
        !w->write.moved_to.len &&
        !catalog_instance_id_is_taken(registry_get_catalog_if_ready(w->call->node), &w->write,
                                      &w->call->arena))
        e = ERR_OK;
    if (e != ERR_OK) {
        finish(w, e);
        return;
    }
    w->repeats_passing =
        !t.n_ops && w->write.op == CATALOG_CHECK_UPDATE && w->write.status == CATALOG_PASSING;
    e = t.n_ops ? check_provisional(w, &t) : ERR_OK;
    if (e == ERR_OK)
        e = w->denial;
    if (e == ERR_OK && moves_check(w, &t))
        e = ERR_NO_LEADER;
    if (e != ERR_OK)
        call_refuse(request, e);
    else if (t.n_ops || w->write.op != CATALOG_CHECK_UPDATE || journals_repeat(w))
        add_to_journal(w);
    else
        finish(w, ERR_OK);
}

static void provisional_refused(struct call_request *request, enum err e)
{
    finish(request->context, e);
}

static void submit(struct registry_work *w, struct call_request *request,
                   const struct call_ops *ops, enum call_consistency consistency)
{
    *request = (struct call_request){ .ops = ops,
                                      .context = w,
                                      .resources = &w->instance,
                                      .n_resources = 1,
                                      .consistency = consistency,
                                      .writes = true,
                                      .runs_if_corrupt = true,
                                      .reserves_retry = true,
                                      .is_heartbeat = w->write.op == CATALOG_CHECK_UPDATE };
    w->request = request;
    call_submit(w->call, request);
}

/* Accepts the registry write on this member without a quorum, and keeps a local copy to commit
 * later. The original Raft proposal may still commit too; committing the copy then changes
 * nothing. */
static void accept_provisionally(void *context)
{
    static const struct call_ops ops = { .describe = describe,
                                         .run = run_provisional,
                                         .refused = provisional_refused,
                                         .gone = cancel_waits };
    struct registry_work *w = context;
    if (w->output_only) {
        finish(w, ERR_OK);
        return;
    }
    call_detach_request_without_response(&w->commit);
    w->writer->provisional = true;
    submit(w, &w->provisional, &ops, CALL_LOCAL);
}

static void on_commit_timeout(void *context)
{
    struct registry_work *w = context;
    if (w->output_only || !call_extend_quorum_wait(w->call->node, &w->timer, w->limit_ms))
        accept_provisionally(w);
}

static bool may_be_provisional(const struct registry_work *w)
{
    return !w->write.strict && registry_supports_writes_without_quorum(w->call->node);
}

/* True if the write must be provisional: there is no quorum, or its instance has earlier
 * provisional writes, which it must not overtake. */
static bool must_be_provisional(const struct registry_work *w)
{
    struct node *n = w->call->node;
    return may_be_provisional(w) &&
           (w->writer->provisional || w->commit.barrier_skipped || registry_is_provisional(n) ||
            (!registry_has_no_provisional(n) &&
             provisional_exist_for_instance(registry_get_provisional_writes(n), &w->write)));
}

/* True if the error `e` means that there is no quorum, so that the write can be accepted
 * provisionally.
 *
 * ERR_NOSPACE counts only if other members' full disks prevent all commits. If the store itself is
 * full, the write must be refused. Provisional writes may use the store's space reserve, so new
 * registrations that were accepted provisionally would use it up. */
static bool found_no_quorum(const struct node *n, enum err e)
{
    return e == ERR_NO_LEADER || e == ERR_TIMEOUT || e == ERR_LEADER_FAILED ||
           e == ERR_LEADER_CHANGED ||
           (e == ERR_NOSPACE && replica_peer_disks_are_full(n) && replica_quorum_is_stalled(n));
}

static void succeed(struct registry_work *w);

static void refused(struct call_request *request, enum err e)
{
    struct registry_work *w = request->context;
    if (w->phase == REMOVING_DUPLICATES) {
        succeed(w);
        return;
    }
    if (w->phase == REVERTING) {
        finish(w, w->may_take_effect ? ERR_TIMEOUT : e);
        return;
    }
    if (e != ERR_TIMEOUT && e != ERR_LEADER_FAILED)
        w->may_take_effect = false;
    if (w->output_only)
        finish(w, ERR_OK);
    else if (may_be_provisional(w) && found_no_quorum(w->call->node, e))
        accept_provisionally(w);
    else
        finish(w, e);
}

/* ---- with a quorum ---- */

static void succeed(struct registry_work *w)
{
    struct node *n = w->call->node;
    /* Below, the write's time is recorded so that a later merge of provisional writes can resolve
     * conflicts. That needs only what the client sent. So do not pass a record that the `revise`
     * callback built: it may include health checks that the client did not send. It may also point
     * into the stored value that this write has just replaced. */
    if (w->revise)
        w->write.record = NULL;
    if (w->write.op != CATALOG_CHECK_UPDATE && registry_supports_writes_without_quorum(n) &&
        registry_get_catalog_if_ready(n) && !w->call->waiter.dry_run)
        registry_record_write_time(n, &w->write, &w->place, w->accepted_ms, !w->revision);
    finish(w, ERR_OK);
}

static bool claims_ids(const struct registry_work *w)
{
    return !w->call->waiter.dry_run &&
           (w->write.op == CATALOG_REGISTER || w->write.op == CATALOG_PUT ||
            w->write.op == CATALOG_CHECK_ADD);
}

static bool plan_duplicate_removal(const struct registry_work *w, struct txn *out)
{
    struct catalog_write_context x = scope_of(w);
    return x.catalog && catalog_build_dedup_txn(&x, w->place.service, w->place.id, out);
}

/* True if this write must be reverted and planned again when it has raced with another registration
 * of the same ID. That applies to a registration that was built by a `revise` callback (a
 * read-modify-write). The callback did not see the other instance, and might have refused to
 * replace it. */
static bool replans_after_race(const struct registry_work *w)
{
    return w->revise && w->write.op == CATALOG_REGISTER && !w->was_reverted;
}

/* Saves the keys that `t` changes. If the write turns out to have created a duplicate (an instance
 * ID or check ID that is used twice on one host), resolve_duplicates needs these keys to revert
 * it.
 *
 * If the duplicate already exists before this write, nothing is saved, and the write cannot be
 * reverted. Reverting would hit every write to either instance, so neither owner could ever update
 * their instance. */
static void save_revertible_keys(struct registry_work *w, const struct txn *t)
{
    struct txn removal;
    w->n_revertible = 0;
    bool may_revert = w->commit.auth_enabled || replans_after_race(w);
    if (!may_revert || !claims_ids(w) || plan_duplicate_removal(w, &removal))
        return;
    w->revertible = ARENA_ARRAY(&w->call->arena, struct span, t->n_ops);
    for (const struct kv_op *op = t->ops; op < t->ops + t->n_ops; op++)
        w->revertible[w->n_revertible++] = op->type == KV_OP_PUT ? op->put.key : op->del.key;
}

/* Completes a successful write by removing any duplicate IDs that it has created.
 *
 * Instance IDs and check IDs must be unique on a host. But two concurrent registrations of one ID
 * can write different keys, so both commit. A compare cannot prevent this: it would have to cover
 * the whole namespace, and then all registrations would conflict.
 *
 * So the later request removes the duplicates before it responds. If its caller is not allowed to
 * remove them, its own write is reverted and refused. */
static void resolve_duplicates(struct registry_work *w)
{
    struct txn t;
    if (!claims_ids(w) || !plan_duplicate_removal(w, &t)) {
        succeed(w);
        return;
    }
    loop_timer_clear(w->call->node->loop, &w->timer);
    w->phase = REMOVING_DUPLICATES;
    struct request r = txn_to_request(&t, false);
    struct catalog_write_context x = scope_of(w);
    struct txn revert;
    bool denied = call_authorize_kv_request(w->call, &r) != ERR_OK;
    if ((denied || replans_after_race(w)) &&
        catalog_build_revert_txn(&x, w->revertible, w->n_revertible, w->revision, &revert)) {
        w->phase = REVERTING;
        r = txn_to_request(&revert, false);
    } else if (denied) {
        succeed(w);
        return;
    }
    call_commit(&w->commit, &r);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct registry_work *w = request->context;
    if (w->phase == REVERTING) {
        w->may_take_effect = false;
        if (w->was_reverted) {
            call_refuse(request, ERR_PERMISSION_DENIED);
            return;
        }
        /* Our write was reverted, because a concurrent request had written a duplicate. That
         * request may have seen our write and reverted its own too, which would leave neither. So
         * try once more. */
        w->was_reverted = true;
        w->phase = WRITING;
        w->revision = w->stamp = 0;
        call_resume(request);
        return;
    }
    if (w->phase == WRITING)
        w->revision = reply->revision;
    else
        /* The transaction that removes duplicates has committed. From now on the write must not be
         * reverted, because reverting it would not restore the removed duplicates. */
        w->n_revertible = 0;
    resolve_duplicates(w);
}

/* Called when the transaction's compares have failed. This attempt can never take effect, and the
 * write will be retried.
 *
 * A timer would accept the write provisionally if no quorum answered in time. This stops that
 * timer, because the reply proves that the cluster has a quorum. */
static bool on_conflict(struct call_request *request, const struct reply *reply)
{
    struct registry_work *w = request->context;
    (void)reply;
    loop_timer_clear(w->call->node->loop, &w->timer);
    w->stamp = 0;
    w->may_take_effect = w->phase != WRITING;
    return true;
}

static void commit(struct registry_work *w, const struct txn *t)
{
    struct node *n = w->call->node;
    struct request r = txn_to_request(t, false);
    /* A write that only updates a check's output is optional, so it must not use the capacity that
     * a rate limit sets aside for retries. */
    w->commit.reserves_retry = !w->output_only;
    if (may_be_provisional(w) && !moves_check(w, t))
        loop_timer_set(n->loop, &w->timer, w->began_ms + PARTITION_WAIT_MS);
    w->stamp = loop_wall_ms(n->loop);
    w->may_take_effect = true;
    save_revertible_keys(w, t);
    call_commit(&w->commit, &r);
}

/* Completes a write that would change nothing, normally without a commit.
 *
 * The exception is an instance that has a duplicate. A concurrent request may then be about to
 * revert the instance's record (see resolve_duplicates). So the record is written again, unchanged.
 * This write then conflicts with the revert, and only one of the two can commit. */
static void complete_unchanged(struct registry_work *w)
{
    struct txn t;
    const struct kv *kv = w->call->node->machine.kv;
    bool has_duplicate = claims_ids(w) && plan_duplicate_removal(w, &t);
    const struct kv_version *record = has_duplicate ? kv_get(kv, t.compares[0].key, 0) : NULL;
    if (!record) {
        succeed(w);
        return;
    }
    struct span key = t.compares[0].key;
    struct buf value;
    buf_open(&value, w->call->arena.alloc);
    buf_span(&value, kv_value(record));
    t = (struct txn){ .arena = t.arena };
    txn_require_unchanged(&t, kv, key);
    txn_put(&t, key, &value);
    commit(w, &t);
}

/* True if this member's state is recent enough to handle the heartbeat. That normally requires a
 * read index, because another member may have changed the check's status. The exception is a
 * "passing" heartbeat at an up-to-date leader. If a read index is needed, this function records the
 * heartbeat's time and starts the wait. */
static bool heartbeat_is_current(struct registry_work *w)
{
    struct node *n = w->call->node;
    if (w->call->current || (w->write.status == CATALOG_PASSING && read_barrier_is_unnecessary(n)))
        return true;
    /* A stalled member refuses heartbeats, but the client may know no other member to send them to.
     * So a "passing" heartbeat extends the TTL even though it is refused. A heartbeat that reports
     * a failure does not. The failure is not stored, so extending the TTL would only keep the check
     * passing for longer. */
    bool extends_ttl = w->write.status == CATALOG_PASSING || !replica_is_stalled_alone(n);
    if (extends_ttl && w->denial == ERR_OK && !w->call->waiter.dry_run)
        record_heartbeat(n, &w->write);
    return call_pass_or_await_read_barrier(&w->commit, CALL_AVAILABLE);
}

/* Builds the transaction that stores a check's new output, as reported by a heartbeat. Returns
 * false if there is nothing to write, or the write is not possible now. */
static bool plan_output(struct registry_work *w, struct txn *out)
{
    struct node *n = w->call->node;
    struct catalog_write_context x = scope_of(w);
    size_t at = 0;
    const struct catalog_instance *i =
        catalog_find_instance_targeted_by_write(x.catalog, &w->write, &at, &n->turn);
    return !w->call->waiter.dry_run &&
           catalog_should_store_check_output(x.catalog, i, at, w->write.text) &&
           !must_be_provisional(w) && w->denial == ERR_OK &&
           catalog_build_set_check_output_txn(&x, w->write.check_id, w->write.text, out) ==
               ERR_OK &&
           out->n_ops;
}

/* True if the write must be journaled as a provisional write instead of being proposed now.
 *
 * `repeats_status` marks a check update that leaves the status unchanged. Such an update is never
 * journaled while there is a quorum, because it would only add to the writes that must be
 * merged. */
static bool needs_journal(const struct registry_work *w, bool repeats_status)
{
    bool no_quorum = w->commit.barrier_skipped || registry_is_provisional(w->call->node);
    return (!repeats_status || (no_quorum && journals_repeat(w))) && must_be_provisional(w);
}

/* True if the write requires a quorum (`strict`), and its instance has provisional writes. It must
 * then wait for their merge, so that it is not built from uncommitted state. */
static bool must_await_merge(const struct registry_work *w)
{
    struct node *n = w->call->node;
    return w->write.strict && !w->call->waiter.dry_run && !registry_has_no_provisional(n) &&
           provisional_exist_for_instance(registry_get_provisional_writes(n), &w->write);
}

/* Suspends a write until its instance's provisional writes are merged.
 *
 * The merge may itself be waiting for a heartbeat, as proof that the instance is alive. The write
 * and the merge could then wait for each other. To prevent that, the merge accepts the suspended
 * write as that proof. */
static void await_merge_of_instance(struct registry_work *w)
{
    if (w->denial != ERR_OK) {
        call_refuse(w->request, w->denial);
        return;
    }
    provisional_mark_instance_alive(registry_get_provisional_writes(w->call->node), &w->place);
    await_merge(w);
}

static void run(struct call_request *request)
{
    struct registry_work *w = request->context;
    bool heartbeat = w->write.op == CATALOG_CHECK_UPDATE;
    struct txn t;
    if (w->phase != WRITING) {
        resolve_duplicates(w);
        return;
    }
    w->output_only = false;
    if (must_await_merge(w)) {
        await_merge_of_instance(w);
        return;
    }
    if (request->conflicts)
        w->began_ms = loop_now_ms(w->call->node->loop);
    if (heartbeat && !heartbeat_is_current(w))
        return;
    enum err e = plan(w, &t);
    bool repeats_status = heartbeat && e == ERR_OK && !t.n_ops;
    if (needs_journal(w, repeats_status)) {
        accept_provisionally(w);
        return;
    }
    w->output_only = repeats_status && plan_output(w, &t);
    if (w->output_only)
        record_heartbeat(w->call->node, &w->write);
    if (w->output_only || (e == ERR_OK && !repeats_status && t.n_ops)) {
        commit(w, &t);
        return;
    }
    /* There seems to be nothing to write, but this member's state may be stale. Normally the
     * transaction's compares would detect that. Here there is no transaction, so wait for a read
     * index before responding. */
    if (!heartbeat && !call_pass_or_await_read_barrier(
                          request, may_be_provisional(w) ? CALL_AVAILABLE : CALL_STRICT))
        return;
    if (e != ERR_OK)
        finish(w, e);
    else if (w->denial != ERR_OK)
        call_refuse(request, w->denial);
    else
        complete_unchanged(w);
}

static enum call_consistency consistency_of(const struct registry_work *w)
{
    if (w->write.op == CATALOG_CHECK_UPDATE)
        return CALL_LOCAL;
    if (may_be_provisional(w) && replica_is_stalled_alone(w->call->node))
        /* This member is stalled while the others have a quorum, so it must refuse the write.
         * CALL_AVAILABLE makes the pipeline do that. */
        return CALL_AVAILABLE;
    if (registry_get_catalog_if_ready(w->call->node) && must_be_provisional(w))
        return CALL_LOCAL;
    return may_be_provisional(w) ? registry_consistency_level_for_writes(w->call->node)
                                 : CALL_STRICT;
}

void registry_read_modify_write(struct registry_writer *writer, const struct catalog_write *request,
                                registry_revise *revise, registry_done *done)
{
    static const struct call_ops ops = { .describe = describe,
                                         .run = run,
                                         .is_conflict = on_conflict,
                                         .committed = committed,
                                         .refused = refused,
                                         .gone = cancel_waits };
    struct call *call = writer->call;
    struct registry_work *w = ARENA_NEW(&call->arena, struct registry_work);
    w->call = call;
    w->writer = writer;
    w->write = *request;
    w->write.strict |= call->waiter.dry_run;
    w->revise = revise;
    w->done = done;
    w->timer = (struct loop_timer){ .callback = on_commit_timeout, .context = w };
    w->began_ms = loop_now_ms(call->node->loop);
    w->limit_ms = w->began_ms + CALL_SLOW_LEADER_MS;
    w->accepted_ms = loop_lasting_ms();
    submit(w, &w->commit, &ops, consistency_of(w));
}

void registry_submit_catalog_write(struct registry_writer *writer,
                                   const struct catalog_write *request, registry_done *done)
{
    registry_read_modify_write(writer, request, NULL, done);
}

void registry_mark_provisional(const struct registry_writer *writer, struct http_answer *a)
{
    if (writer->provisional)
        http_answer_add_header(a, "x-confman-provisional", SPAN("true"));
}
