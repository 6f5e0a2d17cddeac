/* Signs of life of checks with a TTL: members pass on to the leader what they hear, and the leader
 * writes who was silent for too long.
 *
 * Nothing of it is in the log. So each member tells all others what it hears: what the leader
 * alone knew would be lost with it, and the next one could not tell the living from the dead. A new
 * leader also asks them, as it may have started late or have been cut off, and judges nobody before
 * all that it can reach have told. A check that none of them remembers was silent for as long as
 * the one that has been running longest. */
#include "base/check.h"
#include "node/discovery/partition.h"

enum {
    HEARTBEAT_ASK_MS = 3000,   /* a new leader waits no longer for the others */
    HEARTBEAT_STALL_MS = 1000, /* a turn that comes so late was not idle: we were stopped */
    HEARTBEAT_AGAIN_MS = 1000, /* before a verdict that was not written is tried again */
    HEARTBEAT_LOOK_MS = 2000,  /* a look at its port has ended by then */
    HEARTBEAT_HELD_MS = 10 * 60 * 1000, /* its port alone holds it no longer */
    HEARTBEAT_JUDGE_US = 2000,          /* of each turn */
    HEARTBEAT_PAGE = 2000,              /* instances looked at for one page of ages */
    HEARTBEAT_QUEUE = 4 << 20,          /* bytes that may wait for the one who asked */
    HEARTBEAT_BYTES = 1 << 20,          /* of one frame: the rest of the turn's go in another */
    VIA_RECORD = 0,                     /* nobody: its record was written */
    VIA_SELF = 1,
    VIA_OTHERS = 2, /* and the place in members */
};

/* ---- time ---- */

/* While this process is stopped nobody is heard, and that is nobody's fault: such time does not
 * count. */
void heartbeat_tick(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    int64_t now = loop_now_ms(n->loop), step = now - h->looked_ms;
    h->looked_ms = now;
    if (step > 0 && step <= HEARTBEAT_STALL_MS)
        h->clock_ms += step;
    catalog_clock(n->state.discovery->catalog, h->clock_ms);
}

void heartbeat_forget(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    heartbeat_tick(n);
    h->began_ms = h->clock_ms;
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

static bool speaks(const struct node *n, uint64_t id)
{
    return peers_version(n, id) >= peer_since(PEER_HEARTBEATS);
}

static void see_members(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        uint64_t id = replica_cluster(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id))
            member_of(h, id)->seen_ms = h->clock_ms;
    }
}

/* ---- members: what was heard here ---- */

static void send_heard(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    struct peer_frame f = { .type = PEER_HEARTBEATS };
    f.heartbeats.heartbeats = buf_all(&h->heard);
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        uint64_t id = replica_cluster(n)->members[i].id;
        if (id != n->header.member_id && speaks(n, id))
            peers_send(n, id, &f);
    }
    buf_shrink(&h->heard, HEARTBEAT_BYTES);
}

void heartbeat_heard(struct node *n, const struct catalog_instance *i, size_t at)
{
    struct discovery *d = n->state.discovery;
    struct heartbeats *h = &d->heartbeats;
    n->metrics.heartbeats++;
    catalog_heard(d->catalog, i, at, 0, VIA_SELF);
    partition_alive(n, i);
    if (replica_cluster(n)->alone)
        return;
    catalog_heartbeat_write(i, at, 0, &h->heard);
    if (h->heard.len >= HEARTBEAT_BYTES)
        send_heard(n);
}

/* ---- members: what a new leader asks ---- */

struct page {
    struct node *node;
    struct buf *out;
};

static void tell_one(void *context, const struct catalog_instance *i)
{
    struct page *p = context;
    int64_t now = p->node->state.discovery->heartbeats.clock_ms;
    for (const struct catalog_ttl *t = i->ttl; t; t = t->next)
        if (t->heard_ms && !t->active)
            catalog_heartbeat_write(i, t->at, now - t->heard_ms, p->out);
}

static bool tell_ages(struct node *n)
{
    struct discovery *d = n->state.discovery;
    struct heartbeats *h = &d->heartbeats;
    struct peer_frame f = { .type = PEER_AGED };
    struct buf out;
    struct page page = { n, &out };
    if (!h->asker || peers_queued(n, h->asker) > HEARTBEAT_QUEUE)
        return false;
    buf_open(&out, &n->alloc);
    bool more =
        discovery_catalog(n) && catalog_each(d->catalog, &h->told, HEARTBEAT_PAGE, tell_one, &page);
    f.aged.id = h->question;
    f.aged.running_ms = discovery_catalog(n) ? (uint64_t)(h->clock_ms - h->began_ms) : 0;
    f.aged.last = !more;
    f.aged.heartbeats = buf_all(&out);
    if ((more && !out.len) || peers_send(n, h->asker, &f))
        h->asker = more ? h->asker : 0;
    else
        h->asker = 0;
    buf_close(&out);
    return true;
}

/* ---- the leader: asking ---- */

static void ask(struct node *n, uint64_t id)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    struct heartbeat_member *m = member_of(h, id);
    struct peer_frame f = { .type = PEER_AGES };
    f.ages.id = h->term;
    m->asked = h->term;
    m->answered = !speaks(n, id) || !peers_send(n, id, &f);
}

/* Those that come later may have heard of somebody meanwhile, too. */
static void ask_members(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        uint64_t id = replica_cluster(n)->members[i].id;
        if (id != n->header.member_id && speaks(n, id) && member_of(h, id)->asked != h->term)
            ask(n, id);
    }
}

static bool all_answered(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    bool all = true;
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        uint64_t id = replica_cluster(n)->members[i].id;
        if (id != n->header.member_id && speaks(n, id))
            all = all && member_of(h, id)->answered;
    }
    return all;
}

static void take_heard(struct node *n, uint64_t from, struct span heartbeats)
{
    struct discovery *d = n->state.discovery;
    uint8_t via = (uint8_t)(VIA_OTHERS + (member_of(&d->heartbeats, from) - d->heartbeats.members));
    struct catalog_place place;
    int64_t ms_ago;
    size_t at;
    while (catalog_heartbeat_read(&heartbeats, &place, &at, &ms_ago)) {
        const struct catalog_instance *i = catalog_at(d->catalog, &place);
        if (i)
            catalog_heard(d->catalog, i, at, ms_ago, via);
        if (i && !ms_ago)
            partition_alive(n, i);
    }
}

static void take_aged(struct node *n, uint64_t from, const struct peer_aged *a)
{
    struct discovery *d = n->state.discovery;
    struct heartbeats *h = &d->heartbeats;
    if (a->id != h->term || h->phase == HEARTBEAT_IDLE)
        return;
    take_heard(n, from, a->heartbeats);
    if (!a->last)
        return;
    int64_t running = a->running_ms < (uint64_t)h->clock_ms ? (int64_t)a->running_ms : h->clock_ms;
    if (h->clock_ms - running < h->known_ms)
        h->known_ms = h->clock_ms - running;
    member_of(h, from)->answered = true;
}

bool heartbeat_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    if (f->type == PEER_AGES) {
        h->asker = from;
        h->question = f->ages.id;
        buf_reset(&h->told);
        parts_again(n);
    } else if (f->type == PEER_AGED) {
        if (discovery_catalog(n))
            take_aged(n, from, &f->aged);
    } else if (f->type == PEER_HEARTBEATS) {
        if (discovery_catalog(n))
            take_heard(n, from, f->heartbeats.heartbeats);
    }
    return f->type >= PEER_HEARTBEATS && f->type <= PEER_AGED;
}

/* ---- the leader: verdicts ---- */

/* Whoever heard it last can be reached: its client has not just lost the member it talks to. */
static bool is_certain(struct node *n, const struct catalog_ttl *t)
{
    const struct heartbeats *h = &n->state.discovery->heartbeats;
    return t->via < VIA_OTHERS || peers_connected(n, h->members[t->via - VIA_OTHERS].id);
}

static struct catalog_scope scope_of(struct node *n, const struct catalog_instance *i)
{
    return (struct catalog_scope){ .catalog = n->state.discovery->catalog,
                                   .kv = n->machine.kv,
                                   .ns = catalog_ns_of(i->agent),
                                   .agent = i->agent->text,
                                   .now_ms = loop_wall_ms(n->loop),
                                   .arena = &n->turn };
}

static enum err write_silence(struct node *n, const struct catalog_ttl *t)
{
    const struct catalog_instance *i = t->instance;
    struct catalog_scope x = scope_of(n, i);
    struct catalog_record r;
    struct buf output;
    struct txn txn;
    catalog_read(i, &n->turn, &r);
    const struct catalog_check *c = &r.checks[t->at];
    buf_open(&output, &n->alloc);
    buf_text(&output, "TTL expired");
    if (c->output.len) {
        buf_text(&output, " (last output before timeout follows): ");
        buf_span(&output, c->output);
    }
    enum err e = catalog_check_found(&x, c->id, CATALOG_CRITICAL, buf_all(&output), false, &txn);
    buf_close(&output);
    return e == ERR_OK && txn.n_ops ? pump_write(n, &txn) : e;
}

/* It may go out on our word: its client has not just lost the member it talked to, and not many of
 * its service are silent. One that is alone is no mass. */
static bool counts(struct node *n, const struct catalog_ttl *t)
{
    struct discovery *d = n->state.discovery;
    const struct catalog_instance *i = t->instance;
    bool alone = i->service && i->service->instances.n == 1;
    return is_certain(n, t) && (alone || catalog_guard_lets(d->guard, i, d->heartbeats.clock_ms,
                                                            loop_wall_ms(n->loop)));
}

/* For how long it has stayed in though it is silent. Its record tells, for the next leader, too. */
static int64_t held_ms(struct node *n, const struct catalog_ttl *t)
{
    struct catalog_record r;
    if (t->instance->held != CATALOG_UNCONFIRMED)
        return 0;
    catalog_read(t->instance, &n->turn, &r);
    int64_t ms = loop_wall_ms(n->loop) - r.checks[t->at].held_ms;
    if (!r.checks[t->at].held)
        return 0;
    return ms > 0 ? ms : ms < 0 ? HEARTBEAT_HELD_MS : 1; /* below 0: the clock went back */
}

/* The check stays as it is, for now, and says so. */
static enum err hold(struct node *n, const struct catalog_instance *i, struct catalog_ttl *t)
{
    struct catalog_record r;
    struct txn txn;
    struct catalog_scope x = scope_of(n, i);
    catalog_read(i, &n->turn, &r);
    struct catalog_result found = { .check = r.checks[t->at].id,
                                    .status = CATALOG_CRITICAL,
                                    .second = n->header.member_id };
    enum err e = catalog_check_probed(&x, &found, &txn);
    return e == ERR_OK && txn.n_ops ? pump_write(n, &txn) : e;
}

static void judge(struct node *n, struct catalog_ttl *t)
{
    struct discovery *d = n->state.discovery;
    const struct catalog_instance *i = t->instance;
    int64_t now = d->heartbeats.clock_ms, held = held_ms(n, t);
    int64_t most = i->port ? HEARTBEAT_HELD_MS : t->ttl_ms;
    if (catalog_check_status(i, t->at) == CATALOG_CRITICAL) {
        catalog_give_up(d->catalog, t);
    } else if (held >= most || (!held && counts(n, t))) {
        n->metrics.heartbeats_missed += write_silence(n, t) == ERR_OK;
        catalog_put_off(d->catalog, t, now + HEARTBEAT_AGAIN_MS); /* unless it is written then */
    } else if (!i->port) {
        if (!held)
            (void)hold(n, i, t);
        catalog_put_off(d->catalog, t, now + most - held);
    } else {
        catalog_put_off(d->catalog, t, now + HEARTBEAT_LOOK_MS);
        if (d->n_probes < PROBES_MAX)
            probe_begin(n, i, t->at, true);
    }
}

void heartbeat_looked(struct node *n, const struct catalog_found *f)
{
    struct discovery *d = n->state.discovery;
    struct catalog_place place;
    CHECK(catalog_key_read(f->key, CATALOG_SERVICES, &place));
    const struct catalog_instance *i = discovery_catalog(n) ? catalog_at(d->catalog, &place) : NULL;
    struct catalog_ttl *t = i ? i->ttl : NULL;
    while (t && t->at != f->at)
        t = t->next;
    if (d->heartbeats.phase != HEARTBEAT_JUDGES || !t || t->active ||
        t->heard_ms + t->ttl_ms > d->heartbeats.clock_ms ||
        catalog_check_status(i, t->at) == CATALOG_CRITICAL)
        return;
    if (f->status == CATALOG_PASSING)
        catalog_put_off(d->catalog, t, d->heartbeats.clock_ms + t->ttl_ms);
    enum err e = f->status == CATALOG_PASSING ? hold(n, i, t) : write_silence(n, t);
    n->metrics.heartbeats_missed += e == ERR_OK && f->status != CATALOG_PASSING;
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "that an instance is silent is not written; it is tried again", "error=%s",
             slog_quote(err_text(e)));
}

static bool judge_all(struct node *n)
{
    struct discovery *d = n->state.discovery;
    struct heartbeats *h = &d->heartbeats;
    struct catalog_ttl *t;
    loop_spend(n->loop, HEARTBEAT_JUDGE_US);
    while ((t = catalog_overdue(d->catalog)) != NULL) {
        judge(n, t);
        if (!loop_left(n->loop))
            return true;
    }
    int64_t due = catalog_next_due(d->catalog);
    if (due != INT64_MAX && due > h->clock_ms)
        loop_timer_set(n->loop, &h->timer, loop_now_ms(n->loop) + due - h->clock_ms);
    return due <= h->clock_ms;
}

static void begin_term(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    h->phase = HEARTBEAT_ASKS;
    h->term = n->header.term;
    h->since_ms = h->clock_ms;
    h->known_ms = h->began_ms;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        h->members[i].answered = false;
    ask_members(n);
}

/* ---- the turn ---- */

static bool lead(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    if (h->phase == HEARTBEAT_IDLE || h->term != n->header.term)
        begin_term(n);
    if (h->phase == HEARTBEAT_ASKS) {
        if (!all_answered(n) && h->clock_ms - h->since_ms < HEARTBEAT_ASK_MS)
            return false; /* an answer makes a turn, and so does the sweep */
        catalog_heard_unknown(n->state.discovery->catalog, h->known_ms);
        h->phase = HEARTBEAT_JUDGES;
    }
    return judge_all(n);
}

bool heartbeat_turn(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    heartbeat_tick(n);
    bool more = tell_ages(n);
    if (h->heard.len) {
        send_heard(n);
        more = true; /* what was sent leaves in the next turn */
    }
    if (!replica_leads(n) || !replica_counts(n) || !discovery_catalog(n)) {
        h->phase = HEARTBEAT_IDLE;
        return more;
    }
    return lead(n) || more;
}

void heartbeat_sweep(struct node *n)
{
    heartbeat_tick(n);
    see_members(n);
    if (n->state.discovery->heartbeats.phase != HEARTBEAT_IDLE)
        ask_members(n);
}

static void wake(void *context)
{
    (void)context; /* the turn looks at who is due */
}

void heartbeat_open(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    h->looked_ms = loop_now_ms(n->loop);
    h->clock_ms = 1; /* 0: never heard */
    h->timer = (struct loop_timer){ .callback = wake };
    buf_open(&h->heard, &n->alloc);
    buf_open(&h->told, &n->alloc);
}

void heartbeat_close(struct node *n)
{
    struct heartbeats *h = &n->state.discovery->heartbeats;
    loop_timer_clear(n->loop, &h->timer);
    buf_close(&h->heard);
    buf_close(&h->told);
}
