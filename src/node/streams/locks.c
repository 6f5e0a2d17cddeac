/* Implements etcd's Lock and Election services on top of keys, leases and watches. */
#include <stdio.h>
#include "base/check.h"
#include "core/lock/lock.h"
#include "node/streams/streams_int.h"

enum step { STEP_GRANT, STEP_PUT, STEP_VALUE, STEP_LAST, STEP_WAIT, STEP_OBSERVE };

struct contender {
    struct work work;
    struct call *call;
    struct contender *next, *prev, *due_next;
    struct tree_node node; /* in locks.waiters during STEP_WAIT */
    uint64_t serial;
    enum request_type type;
    enum step step;
    bool due, made_key, made_lease;
    struct span user; /* See stream_get_user. */
    enum err denied;  /* The caller has lost its credential or its permission. */
    int64_t lease;
    int64_t create_revision; /* create revision of `key` */
    int64_t revision;        /* of the last write; for OBSERVE, of the last value sent */
    int64_t preceding;       /* create revision of the key that this call waits for, or 0 */
    struct buf name, key, value;
    /* `other` watches the preceding key; for OBSERVE, the leader's key or the whole prefix. */
    struct watcher *mine, *other;
};

static const struct work_ops lock_work;

/* ---- the index of waiting calls ---- */

static struct contender *contender_of(const struct tree_node *node)
{
    return (struct contender *)((uintptr_t)node - offsetof(struct contender, node));
}

static int compare_keys(const struct contender *a, const struct contender *b)
{
    if (a->create_revision != b->create_revision)
        return a->create_revision < b->create_revision ? -1 : 1;
    return span_compare(buf_all(&a->key), buf_all(&b->key));
}

static int compare_waiter(const void *key, const struct tree_node *node)
{
    const struct contender *a = key, *b = contender_of(node);
    int order = compare_keys(a, b);
    return order ? order : (a->serial < b->serial) - (a->serial > b->serial);
}

static const struct tree_type waiter_type = { .compare = compare_waiter };

/* Returns the newest other call in the subtree that waits with the same key as `l`, or NULL. */
static struct contender *find_other_waiter(const struct contender *l, const struct tree_node *node)
{
    if (!node)
        return NULL;
    struct contender *here = contender_of(node);
    int order = compare_keys(l, here);
    struct contender *found = find_other_waiter(l, node->child[order > 0]);
    if (found || order)
        return found;
    return here != l ? here : find_other_waiter(l, node->child[1]);
}

/* ---- lifecycle ---- */

void locks_open(struct node *n)
{
    n->state.streams->locks =
        (struct locks){ .hub = watch_open(&n->alloc), .waiters.type = &waiter_type };
}

void locks_close(struct node *n)
{
    CHECK(!n->state.streams->locks.first);
    lock_cleanup_close(n);
    watch_close(n->state.streams->locks.hub);
}

static struct contender *open_contender(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct contender *l = mem_zero(&n->alloc, sizeof(*l));
    l->call = call;
    l->serial = ++n->state.streams->locks.last_serial;
    l->type = r->type;
    l->lease = r->election.lease;
    l->create_revision = r->election.revision;
    buf_open(&l->name, &n->alloc);
    buf_open(&l->key, &n->alloc);
    buf_open(&l->value, &n->alloc);
    buf_span(&l->name, r->election.name);
    buf_span(&l->key, r->election.key);
    buf_span(&l->value, r->election.value);
    stream_get_user(call, &l->user);
    l->next = n->state.streams->locks.first;
    if (l->next)
        l->next->prev = l;
    n->state.streams->locks.first = l;
    n->state.streams->locks.n++;
    call_push_work_item(call, &l->work, &lock_work);
    return l;
}

static void unwatch(struct contender *l, struct watcher **w)
{
    if (*w)
        watch_remove(l->call->node->state.streams->locks.hub, *w);
    *w = NULL;
}

/* Removes l from the due list. The search is short, since l is usually first. */
static void remove_from_due(struct locks *all, struct contender *l)
{
    struct contender *before = NULL;
    for (struct contender *at = all->due; at != l; at = at->due_next)
        before = at;
    *(before ? &before->due_next : &all->due) = l->due_next;
    if (all->due_last == l)
        all->due_last = before;
    l->due = false;
}

static void close_contender(struct contender *l)
{
    struct node *n = l->call->node;
    struct locks *all = &n->state.streams->locks;
    if (l->due)
        remove_from_due(all, l);
    if (l->step == STEP_WAIT)
        tree_remove(&all->waiters, l);
    unwatch(l, &l->mine);
    unwatch(l, &l->other);
    if (l->prev)
        l->prev->next = l->next;
    else
        all->first = l->next;
    if (l->next)
        l->next->prev = l->prev;
    all->n--;
    call_pop_work_item(l->call, &l->work);
    buf_close(&l->name);
    buf_close(&l->key);
    buf_close(&l->value);
    mem_free(&n->alloc, l, sizeof(*l));
}

static void set_due(struct contender *l)
{
    struct locks *all = &l->call->node->state.streams->locks;
    if (l->due)
        return;
    l->due = true;
    l->due_next = NULL;
    *(all->due ? &all->due_last->due_next : &all->due) = l;
    all->due_last = l;
}

/* ---- internal requests, made with the caller's identity ---- */

/* Checks that the caller may read the other contenders' keys, as etcd's client would have to. */
static enum err authorize_prefix_read(struct call *call, struct span name, struct request *range)
{
    struct node *n = call->node;
    *range = (struct request){ .type = REQUEST_RANGE, .plain = true };
    lock_queue_range(name, &n->turn, &range->range);
    enum err e = call_authorize_kv_request(call, range);
    return e == ERR_OK ? machine_check_read_is_available(&n->machine, range) : e;
}

static void propose(struct contender *l, struct request *r, enum step step)
{
    struct call *call = l->call;
    enum err e = login_set_request_author(call, r);
    l->step = step;
    r->plain = true; /* the client chose the key, so guards treat this as a raw write */
    if (e == ERR_OK)
        e = request_check(r, &call->node->turn);
    if (e == ERR_OK)
        call_propose(call, r); /* ends the call on failure */
    else
        call_end(call, e);
}

/* A transaction conditional on the key's create revision, where 0 means that it does not exist. */
struct key_txn {
    struct kv_compare compare;
    struct kv_op yes, no;
};

static void propose_txn(struct contender *l, const struct key_txn *t, enum step step)
{
    struct request r = { .type = REQUEST_TXN };
    r.txn = (struct kv_txn){ .compares = &t->compare,
                             .n_compares = 1,
                             .success = &t->yes,
                             .n_success = 1,
                             .failure = &t->no,
                             .n_failure = t->no.type != KV_OP_NONE };
    propose(l, &r, step);
}

static struct kv_compare created_at(const struct contender *l, int64_t revision)
{
    return (struct kv_compare){
        .key = buf_all(&l->key), .target = KV_IF_CREATE, .result = KV_IF_EQUAL, .number = revision
    };
}

static struct kv_op put_op(const struct contender *l)
{
    return (struct kv_op){
        .type = KV_OP_PUT,
        .put = { .key = buf_all(&l->key), .value = buf_all(&l->value), .lease = l->lease }
    };
}

/* If another call on this member waits with the same key, leaves the key and its deletion to that
 * call, and returns true. */
static bool hand_over_key(const struct contender *l)
{
    struct contender *o = find_other_waiter(l, l->call->node->state.streams->locks.waiters.root);
    if (!o)
        return false;
    o->made_key = false; /* A call on another member may use the key too. */
    o->revision = o->revision > l->revision ? o->revision : l->revision;
    return true;
}

/* Revokes the lease if this call granted it, or else deletes its key.
 *
 * Calls with the same lease share a key, and another one may hold the lock by the time that this
 * deletion is applied. So the key stays if a later call has rewritten it (on_key_written). A key
 * that an earlier call created is deleted only while the preceding key exists. */
static void release(struct contender *l)
{
    struct node *n = l->call->node;
    struct kv_compare compares[] = { created_at(l, l->revision), created_at(l, l->preceding) };
    struct span end;
    compares[0].target = KV_IF_MOD;
    if (l->made_lease) {
        lock_cleanup_revoke_lease(n, l->lease);
    } else if (l->made_key) {
        lock_cleanup_delete_key(n, compares, 1);
    } else if (l->preceding && !hand_over_key(l)) {
        watch_range(l->other, &compares[1].key, &end);
        lock_cleanup_delete_key(n, compares, 2);
    }
}

static void gone(struct call *call)
{
    struct contender *l = (struct contender *)call->work;
    release(l);
    close_contender(l);
}

static void fail_contender(struct contender *l, enum err e)
{
    struct call *call = l->call;
    release(l);
    close_contender(l);
    call_fail(call, e);
}

/* ---- steps ---- */

static void make_key(struct contender *l)
{
    char hex[24];
    bool minus = l->lease < 0; /* formats the ID as Go prints a signed number */
    uint64_t size = minus ? 0 - (uint64_t)l->lease : (uint64_t)l->lease;
    snprintf(hex, sizeof(hex), "/%s%llx", minus ? "-" : "", (unsigned long long)size);
    buf_reset(&l->key);
    buf_span(&l->key, buf_all(&l->name));
    buf_text(&l->key, hex);
}

static void put_key(struct contender *l)
{
    struct key_txn t = { .no = { .type = KV_OP_RANGE } };
    make_key(l);
    t.compare = created_at(l, 0);
    t.yes = put_op(l);
    t.no.range.key = buf_all(&l->key);
    propose_txn(l, &t, STEP_PUT);
}

static void put_value(struct contender *l, enum step step)
{
    struct key_txn t = { .compare = created_at(l, l->create_revision), .yes = put_op(l) };
    propose_txn(l, &t, step);
}

static void resign(struct contender *l)
{
    struct key_txn t = { .compare = created_at(l, l->create_revision) };
    t.yes = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = buf_all(&l->key) } };
    propose_txn(l, &t, STEP_LAST);
}

static void unlock(struct contender *l)
{
    struct request r = { .type = REQUEST_DELETE, .del = { .key = buf_all(&l->key) } };
    propose(l, &r, STEP_LAST);
}

static void on_lease_ready(struct contender *l)
{
    if (l->type == REQUEST_PROCLAIM)
        put_value(l, STEP_LAST);
    else
        put_key(l);
}

static enum err admit_contender(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct request range;
    size_t bytes = r->election.name.len + r->election.key.len + r->election.value.len;
    if (bytes > (size_t)n->params.request_bytes_max)
        return ERR_REQUEST_TOO_LARGE;
    bool looks =
        r->type == REQUEST_LOCK || r->type == REQUEST_CAMPAIGN || r->type == REQUEST_OBSERVE;
    /* A holder's calls are not limited, or its waiters could keep it from releasing the lock. */
    if (looks && n->state.streams->locks.n >= (size_t)n->params.lock_waiters_max) {
        n->metrics.locks_refused++;
        return ERR_TOO_MANY_REQUESTS;
    }
    return looks ? authorize_prefix_read(call, r->election.name, &range) : ERR_OK;
}

void locks_handle_write_request(struct call *call, const struct request *r)
{
    struct request grant = { .type = REQUEST_LEASE_GRANT, .lease = { .ttl_s = LOCKS_TTL_S } };
    enum err e = admit_contender(call, r);
    if (e != ERR_OK) {
        struct span key = r->election.name.len ? r->election.name : r->election.key;
        audit_log_rejected_write(call, &(struct call_resource){ .verb = CALL_PUT, .key = key }, 1,
                                 e);
        call_end(call, e);
        return;
    }
    struct contender *l = open_contender(call, r);
    if (l->type == REQUEST_UNLOCK)
        unlock(l);
    else if (l->type == REQUEST_RESIGN)
        resign(l);
    else if (l->lease == 0)
        propose(l, &grant, STEP_GRANT);
    else
        on_lease_ready(l);
}

/* ---- waiting ---- */

static const struct kv_version *find_contender_key(const struct contender *l, int64_t before)
{
    struct node *n = l->call->node;
    return lock_find_key(n->machine.kv, buf_all(&l->name), before, &n->apply);
}

static struct watcher *watch_keys(struct contender *l, struct span key, struct span range_end,
                                  bool no_put)
{
    struct node *n = l->call->node;
    struct watch_spec spec = { .key = key, .range_end = range_end, .no_put = no_put, .owner = l };
    return watch_add(n->state.streams->locks.hub, &spec, kv_revision(n->machine.kv));
}

static void on_acquired(struct contender *l)
{
    struct call *call = l->call;
    struct node *n = call->node;
    struct reply reply = { .type = l->type, .revision = l->revision };
    reply.leader.name = arena_copy(&n->apply, buf_all(&l->name));
    reply.leader.key = arena_copy(&n->apply, buf_all(&l->key));
    reply.leader.revision = l->create_revision;
    reply.leader.lease = l->lease;
    if (l->type == REQUEST_LOCK)
        reply.revision = kv_revision(n->machine.kv);
    close_contender(l);
    call_answer(call, &reply);
}

/* Returns why the caller may no longer get the lock or observe the leader, or ERR_OK. */
static enum err denial_of(const struct contender *l)
{
    return l->denied == ERR_OK && login_stream_credential_ended(l->call, l->user)
               ? login_get_error_for_invalid_credential(l->call)
               : l->denied;
}

/* Returns false if no key precedes the caller's. */
static bool watch_preceding_key(struct contender *l)
{
    const struct kv_version *before = find_contender_key(l, l->create_revision);
    if (!before)
        return false;
    unwatch(l, &l->other);
    l->other = watch_keys(l, kv_key(before), SPAN_NONE, true);
    l->preceding = kv_create_revision(before);
    return true;
}

static void acquire_or_wait(struct contender *l)
{
    struct node *n = l->call->node;
    const struct kv_version *own = kv_get(n->machine.kv, buf_all(&l->key), 0);
    bool waits = watch_preceding_key(l); /* release() needs that key too. */
    enum err denied = denial_of(l);
    if (denied != ERR_OK) {
        fail_contender(l, denied);
        return;
    }
    if (!own || kv_create_revision(own) != l->create_revision) {
        fail_contender(l, l->type == REQUEST_LOCK ? ERR_SESSION_EXPIRED : ERR_ELECTION_NOT_LEADER);
        return;
    }
    if (!waits) {
        on_acquired(l);
        return;
    }
    if (!l->mine)
        l->mine = watch_keys(l, buf_all(&l->key), SPAN_NONE, true);
    if (l->step != STEP_WAIT)
        tree_insert(&n->state.streams->locks.waiters, l, &l->node);
    l->step = STEP_WAIT;
    call_mark_long_lived(l->call);
}

/* ---- replies to proposals ---- */

static void on_key_written(struct contender *l, const struct reply *reply)
{
    const struct kv_op_result *op = reply->txn.n_ops ? &reply->txn.ops[0] : NULL;
    CHECK(op && (reply->txn.succeeded || op->type == KV_OP_RANGE));
    l->made_key = reply->txn.succeeded;
    l->revision = reply->revision;
    if (l->made_key) {
        l->create_revision = reply->revision;
        acquire_or_wait(l);
        return;
    }
    if (!op->range.n) { /* The comparison found the key, but the read did not. */
        fail_contender(l, ERR_ELECTION_NOT_LEADER);
        return;
    }
    const struct kv_version *there = op->range.items[0];
    l->create_revision = kv_create_revision(there);
    if (l->type == REQUEST_LOCK) {
        buf_reset(&l->value);
        buf_span(&l->value, kv_value(there));
    }
    /* Rewriting the key makes a delayed release() by an earlier call fail. */
    bool may_be_released = kv_is_creation(there) || find_contender_key(l, l->create_revision);
    if (may_be_released || !span_equal(kv_value(there), buf_all(&l->value)))
        put_value(l, STEP_VALUE);
    else
        acquire_or_wait(l);
}

static void on_final_reply(struct contender *l, const struct reply *reply)
{
    struct call *call = l->call;
    struct reply own = { .type = l->type, .revision = reply->revision };
    if (l->type == REQUEST_PROCLAIM && !reply->txn.succeeded) {
        fail_contender(l, ERR_ELECTION_NOT_LEADER);
        return;
    }
    close_contender(l);
    call_answer(call, &own);
}

static void on_replied(struct call *call, const struct reply *reply)
{
    struct contender *l = (struct contender *)call->work;
    if (reply->err != ERR_OK) {
        fail_contender(l, reply->err);
        return;
    }
    switch (l->step) {
    case STEP_GRANT:
        l->lease = reply->lease.id;
        l->made_lease = true;
        on_lease_ready(l);
        return;
    case STEP_PUT:
        on_key_written(l, reply);
        return;
    case STEP_VALUE:
        l->revision = reply->revision;
        if (reply->txn.succeeded)
            acquire_or_wait(l);
        else
            put_key(l); /* The key was deleted in the meantime. */
        return;
    case STEP_LAST:
        on_final_reply(l, reply);
        return;
    case STEP_WAIT:
    case STEP_OBSERVE:
        break;
    }
    UNREACHABLE("nothing is proposed while it waits");
}

/* The call has ended, so whatever the proposal created is undone. */
static void on_late_reply(struct call *call, const struct reply *reply)
{
    struct contender *l = (struct contender *)call->work;
    if (reply->err == ERR_OK && reply->type == REQUEST_LEASE_GRANT) {
        l->lease = reply->lease.id;
        l->made_lease = true;
    } else if (reply->err == ERR_OK && reply->type == REQUEST_TXN && l->step == STEP_PUT) {
        l->made_key = reply->txn.succeeded;
        l->revision = reply->revision;
    } else if (reply->err == ERR_OK && l->step == STEP_VALUE && reply->txn.succeeded) {
        l->revision = reply->revision;
        watch_preceding_key(l); /* The earlier call can no longer delete the key. */
    }
    if (l->step != STEP_LAST)
        release(l);
    close_contender(l);
}

static const struct work_ops lock_work = {
    .replied = on_replied, .late = on_late_reply, .gone = gone, .endless = true
};

/* ---- reading the leader ---- */

static void send_leader(struct contender *l, const struct kv_version *leader)
{
    struct node *n = l->call->node;
    struct reply reply = { .type = l->type, .revision = kv_revision(n->machine.kv) };
    reply.leading = leader;
    l->create_revision = kv_create_revision(leader);
    l->revision = leader->mod_revision;
    buf_reset(&l->key);
    buf_span(&l->key, kv_key(leader));
    call_answer(l->call, &reply);
}

/* Sends the leader's newest value. Values written while the caller was not reading are skipped
 * (etcd concurrency.Election.Observe). */
static void observe(struct contender *l)
{
    struct call *call = l->call;
    struct node *n = call->node;
    struct request r = { .type = REQUEST_RANGE, .plain = true };
    lock_queue_range(buf_all(&l->name), &n->turn, &r.range);
    enum err e = denial_of(l);
    /* Like a watch, an observer outlives the expiry of its token, so authorize its user. */
    if (e == ERR_OK)
        e = authorize_user_for_kv_request(n, stream_get_user(call, &l->user), &r);
    if (e == ERR_OK)
        e = machine_check_read_is_available(&n->machine, &r);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    if (!admit_stream_has_space(call)) {
        set_due(l);
        return;
    }
    const struct kv_version *v = l->key.len ? kv_get(n->machine.kv, buf_all(&l->key), 0) : NULL;
    bool same = v && kv_create_revision(v) == l->create_revision;
    if (!same) {
        v = find_contender_key(l, 0);
        unwatch(l, &l->other);
        l->other = v ? watch_keys(l, kv_key(v), SPAN_NONE, false)
                     : watch_keys(l, r.range.key, r.range.range_end, false);
    }
    if (v && (!same || v->mod_revision != l->revision))
        send_leader(l, v);
}

static void read_leader(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct request range;
    struct reply reply, own = { .type = r->type };
    enum err e = authorize_prefix_read(call, r->election.name, &range);
    range.range.limit = 1;
    range.range.target = KV_BY_CREATE;
    range.range.order = KV_ORDER_ASCEND;
    if (e == ERR_OK) {
        replica_read_local(n, &range, &n->apply, &reply);
        e = reply.err != ERR_OK ? reply.err : reply.range.n ? ERR_OK : ERR_ELECTION_NO_LEADER;
    }
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    own.revision = reply.revision;
    own.leading = reply.range.items[0];
    call_answer(call, &own);
}

void locks_handle_leader_query(struct call *call, const struct request *r)
{
    if (r->type == REQUEST_LEADER) {
        read_leader(call, r);
        return;
    }
    enum err e = replica_is_stalled(call->node) ? ERR_UNHEALTHY : admit_contender(call, r);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    struct contender *l = open_contender(call, r);
    l->step = STEP_OBSERVE;
    call_mark_long_lived(call);
    observe(l);
}

/* ---- reacting to changes ---- */

void locks_on_keys_changed(struct node *n, const struct machine_done *d)
{
    struct watch_batch *batches;
    size_t n_batches;
    if (!n->state.streams->locks.n)
        return;
    watch_match_sorted_changes(n->state.streams->locks.hub, d->changes, d->n_changes, d->runs,
                               d->n_runs, &n->apply, &batches, &n_batches);
    for (size_t i = 0; i < n_batches; i++)
        set_due(batches[i].watcher->owner);
    if (n_batches)
        node_schedule_immediate_loop_iteration(n);
}

/* A contender that is denied leaves the queue when it is due, and one that is still writing its key
 * when that is done. */
void locks_reauthorize(struct node *n)
{
    if (!auth_enabled(n->machine.auth))
        return;
    for (struct contender *l = n->state.streams->locks.first; l; l = l->next) {
        struct request all = { .type = REQUEST_RANGE, .plain = true };
        if (l->step == STEP_LAST || !l->call->conn || l->call->ended || l->denied != ERR_OK)
            continue;
        lock_queue_range(buf_all(&l->name), &n->apply, &all.range);
        struct span user = stream_get_user(l->call, &l->user);
        bool revoked = l->user.len && !user.len;
        l->denied = revoked ? login_get_error_for_invalid_credential(l->call)
                            : authorize_user_for_kv_request(n, user, &all);
        if (l->denied == ERR_OK && l->step == STEP_WAIT)
            l->denied = authorize_user_for_resource(
                n, user, call_acl_resource_for_key(CALL_PUT, buf_all(&l->key)));
        if (l->denied != ERR_OK && (l->step == STEP_WAIT || l->step == STEP_OBSERVE)) {
            set_due(l);
            node_schedule_immediate_loop_iteration(n);
        }
    }
}

void locks_end_observers(struct node *n)
{
    for (struct contender *l = n->state.streams->locks.first; l; l = l->next) {
        if (l->step != STEP_OBSERVE || l->call->ended || l->denied != ERR_OK)
            continue;
        l->denied = ERR_UNHEALTHY;
        set_due(l);
        node_schedule_immediate_loop_iteration(n);
    }
}

void locks_on_state_replaced(struct node *n)
{
    for (struct contender *l = n->state.streams->locks.first; l; l = l->next)
        if (l->step == STEP_WAIT || l->step == STEP_OBSERVE)
            set_due(l);
}

void locks_resume_ready_waiters(struct node *n)
{
    enum { STEP_US = 10000 };
    struct locks *all = &n->state.streams->locks;
    if (!all->due)
        return;
    int64_t until_us = loop_clock_us() + STEP_US;
    size_t count = 0;
    for (struct contender *l = all->due; l; l = l->due_next)
        count++;
    /* An observer with a full queue is requeued for a later iteration. */
    for (; count > 0 && all->due; count--) {
        struct contender *l = all->due;
        bool is_blocked = l->step == STEP_OBSERVE && !admit_stream_has_space(l->call);
        remove_from_due(all, l);
        if (l->step == STEP_OBSERVE)
            observe(l);
        else
            acquire_or_wait(l);
        /* Blocked observers alone must not keep the event loop running. */
        if (!is_blocked && loop_clock_us() >= until_us) {
            node_schedule_immediate_loop_iteration(n);
            return;
        }
    }
}
