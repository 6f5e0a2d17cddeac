/* Stores the service registry writes that were accepted without a quorum and are not committed yet
 * (provisional writes), grouped by service instance. */
#include "base/check.h"
#include "base/text.h"
#include "core/catalog/provisional_int.h"

static int compare(const void *key, const struct tree_node *node)
{
    const struct provisional_instance_writes *g = (const struct provisional_instance_writes *)node;
    return span_compare(*(const struct span *)key, span_of(g->name, g->size));
}

static const struct tree_type groups = { .compare = compare };

bool provisional_is_last_writer_wins(enum catalog_op op)
{
    return op == CATALOG_REGISTER || op == CATALOG_DEREGISTER || op == CATALOG_MAINTAIN;
}

struct span provisional_build_op_key(enum catalog_op op, const struct catalog_key_parts *key_parts,
                                     struct arena *arena)
{
    const char *prefix = op == CATALOG_MAINTAIN       ? CATALOG_MAINTENANCES
                         : op == CATALOG_CHECK_UPDATE ? CATALOG_HEALTH
                                                      : CATALOG_SERVICES;
    return catalog_build_instance_store_key(prefix, key_parts->ns, key_parts->service,
                                            key_parts->agent, key_parts->id, arena);
}

int64_t provisional_committed_revision(const struct provisional *p, struct span key)
{
    const struct kv_version *v = kv_get(p->now.kv, key, 0);
    return v ? v->mod_revision : 0;
}

/* ---- groups ---- */

static struct span name_of(struct provisional *p, const struct catalog_key_parts *at)
{
    return catalog_build_instance_store_key("", at->ns, SPAN_NONE, at->agent, at->id, &p->scratch);
}

struct provisional_instance_writes *
provisional_find_for_instance(struct provisional *p, const struct catalog_key_parts *key_parts)
{
    if (!p->groups.root)
        return NULL;
    struct span name = name_of(p, key_parts);
    return (struct provisional_instance_writes *)tree_find(&p->groups, &name);
}

static struct provisional_instance_writes *open_group(struct provisional *p,
                                                      const struct catalog_key_parts *at)
{
    struct span name = name_of(p, at);
    struct provisional_instance_writes *g = mem_zero(p->alloc, sizeof(*g) + name.len);
    memcpy(g->name, name.data, g->size = name.len);
    g->alive_ms = g->waiting_ms = PROVISIONAL_NEVER;
    tree_insert(&p->groups, &name, &g->node);
    p->stats.groups++;
    return g;
}

void provisional_apply_to_instance(struct provisional *p,
                                   struct provisional_instance_writes *writes)
{
    struct span name = span_of(writes->name, writes->size);
    if (writes->entries.n) {
        writes->stale = !p->now.kv;
        if (p->now.kv)
            provisional_replay_onto_catalog(p, writes, false);
        return;
    }
    CHECK(p->stats.groups > 0);
    catalog_clear_overlay(p->catalog, p->now.kv, &writes->shadows);
    tree_remove(&p->groups, &name);
    VEC_CLOSE(&writes->entries, p->alloc);
    mem_free(p->alloc, writes, sizeof(*writes) + writes->size);
    p->stats.groups--;
}

/* ---- entries ---- */

void provisional_remove_write(struct provisional *p, struct provisional_instance_writes *writes,
                              size_t index)
{
    CHECK(index < writes->entries.n);
    struct provisional_entry *e = writes->entries.items[index];
    for (writes->entries.n--; index < writes->entries.n; index++)
        writes->entries.items[index] = writes->entries.items[index + 1];
    writes->stale = true;
    if (!e->verdict) {
        CHECK((e->after ? e->after->before : p->last) == e);
        CHECK(p->stats.entries > 0 && p->stats.bytes >= e->size);
        if (e->before)
            e->before->after = e->after;
        *(e->after ? &e->after->before : &p->last) = e->before;
        p->stats.entries--;
        p->stats.bytes -= e->size;
    }
    mem_free(p->alloc, e, sizeof(*e) + e->size);
}

static uint64_t slot_of(const struct catalog_write *w)
{
    uint64_t kind = (uint64_t)w->op * 2 + w->replace;
    /* Include the registration's effect on checks and maintenance in the hash. A provisional write
     * replaces an earlier one with the same hash, so two writes with different effects must get
     * different hashes. */
    if (w->op == CATALOG_REGISTER)
        kind += (uint64_t)(w->anew ? 2 + (w->text.len > 0) : w->replace && w->on) << 8;
    uint64_t slot =
        catalog_stable_hash(w->op == CATALOG_CHECK_ADD ? w->check->id : w->check_id, kind << 32);
    for (size_t i = 0; w->op == CATALOG_REGISTER && i < w->record->n_checks; i++)
        slot = catalog_stable_hash(w->record->checks[i].id, slot);
    return slot;
}

static uint64_t caller_of(const struct provisional_write *b)
{
    uint64_t hash = catalog_stable_hash(b->author, b->author.len);
    hash = catalog_stable_hash(b->credential, hash + b->credential.len);
    return catalog_stable_hash(b->place.service, hash + b->place.service.len);
}

static int64_t period_of(const struct catalog_write *w)
{
    int64_t most = 0;
    for (size_t i = 0; w->op == CATALOG_REGISTER && i < w->record->n_checks; i++) {
        const struct catalog_check *c = &w->record->checks[i];
        int64_t period = c->ttl_ms ? c->ttl_ms : c->interval_ms;
        most = period > most ? period : most;
    }
    return most < UINT32_MAX ? most : UINT32_MAX;
}

uint32_t provisional_compute_hash_of_check_id(struct span id)
{
    uint64_t hash = catalog_stable_hash(id, UINT64_C(0xcbf29ce484222325));
    return (uint32_t)(hash ^ hash >> 32);
}

static void note_check(struct provisional_entry *e, struct span id)
{
    CHECK(e->n_checks < CATALOG_CHECKS_MAX);
    e->checks[e->n_checks++] = provisional_compute_hash_of_check_id(id);
}

static void note_checks(struct provisional_entry *e, const struct catalog_write *w)
{
    e->replaces_checks =
        w->op == CATALOG_DEREGISTER || (w->op == CATALOG_REGISTER && (w->replace || w->anew));
    if (w->op == CATALOG_CHECK_REMOVE || w->op == CATALOG_CHECK_UPDATE)
        note_check(e, w->check_id);
    for (size_t i = 0; w->record && i < w->record->n_checks; i++)
        note_check(e, w->record->checks[i].id);
}

static bool names_check(const struct provisional_entry *e, uint32_t check)
{
    for (size_t i = 0; i < e->n_checks; i++)
        if (e->checks[i] == check)
            return true;
    return false;
}

bool provisional_write_defines_check(const struct provisional_entry *e, uint32_t check)
{
    return (e->op == CATALOG_REGISTER || e->op == CATALOG_CHECK_ADD) && names_check(e, check);
}

bool provisional_write_removes_check(const struct provisional_entry *e, uint32_t check)
{
    return e->op == CATALOG_CHECK_REMOVE ? names_check(e, check)
                                         : e->replaces_checks && !names_check(e, check);
}

/* True if the provisional write `old` creates a health check. That means it is the first write by
 * its client to define the check since the check was last removed.
 *
 * Such a write must be kept even if a later write defines the same check. It sets the check's
 * initial status, and any status updates between the two writes need the check to exist. */
static bool creates_check(const struct provisional_instance_writes *g,
                          const struct provisional_entry *old)
{
    for (size_t k = 0; k < old->n_checks; k++) {
        const struct provisional_entry *first = NULL;
        for (size_t i = g->entries.n; i-- > 0;) {
            const struct provisional_entry *x = g->entries.items[i];
            if (provisional_write_removes_check(x, old->checks[k]))
                break;
            if (x->caller == old->caller && provisional_write_defines_check(x, old->checks[k]))
                first = x;
        }
        if (first == old)
            return true;
    }
    return false;
}

/* True if the newer provisional write `e` may replace the client write `old`. `old` must be kept in
 * these cases:
 * - `old` was also proposed to Raft (its stamp is set), and that proposal may still commit.
 * - The current merge includes `old` but not `e`. If `old` were replaced, a client that keeps
 *   writing could postpone its merge forever.
 * - The writes differ in caller or service, so the merge might authorize `old` but refuse `e`.
 * - `e` is a registration that names a service, and `old` gave only an instance ID. The two are not
 *   equivalent: `old` can take that ID over from another service, but `e` cannot. */
static bool may_replace(const struct provisional *p, const struct provisional_entry *old,
                        const struct provisional_entry *e)
{
    if (old->stamp || e->verdict || (old->number <= p->round_newest && e->number > p->round_newest))
        return false;
    return old->caller == e->caller &&
           !(e->op == CATALOG_REGISTER && e->names_service && !old->names_service);
}

/* Removes the instance's older provisional writes that the write at index `at` makes unnecessary.
 * Two kinds of registration are kept:
 *
 * - The client's first registration, because its later writes need the instance to exist. Only a
 *   deregistration removes it.
 * - The last registration that did not name a service, if the write at `at` is a deregistration
 *   that names one. That registration may have moved the instance ID from service A to B, before
 *   the client deregistered it from B. Without the move, the instance would stay registered in
 *   A. */
static void supersede(struct provisional *p, struct provisional_instance_writes *g, size_t at)
{
    const struct provisional_entry *e = g->entries.items[at];
    size_t first = at;
    bool keeps_registration = e->op == CATALOG_DEREGISTER && e->names_service;
    for (size_t i = at; i-- > 0 && g->entries.items[i]->op != CATALOG_DEREGISTER;)
        if (g->entries.items[i]->op == CATALOG_REGISTER && g->entries.items[i]->caller == e->caller)
            first = i;
    while (at-- > 0) {
        const struct provisional_entry *old = g->entries.items[at];
        bool needless = e->op == CATALOG_DEREGISTER || (old->slot == e->slot && at != first);
        if (keeps_registration && old->op == CATALOG_REGISTER && !old->names_service)
            needless = keeps_registration = false;
        if (old->verdict ? needless || e->op == CATALOG_REGISTER
                         : needless && may_replace(p, old, e) && !creates_check(g, old))
            provisional_remove_write(p, g, at);
    }
}

static bool is_full(const struct provisional *p, const struct provisional_instance_writes *g,
                    bool verdict)
{
    if (g && g->entries.n >= PROVISIONAL_GROUP_MAX)
        return true;
    if (verdict)
        return p->stats.groups >= PROVISIONAL_ENTRIES_MAX;
    return p->stats.entries >= PROVISIONAL_ENTRIES_MAX || p->stats.bytes >= PROVISIONAL_BYTES_MAX;
}

/* True if this member already has the provisional write `head`.
 *
 * As an exception, a copy with an exact acceptance time replaces one with an estimated time. In
 * that case this removes our copy and returns false, so that the caller stores `head`. */
static bool is_known(struct provisional *p, struct provisional_instance_writes *g,
                     const struct provisional_entry *head)
{
    for (size_t i = 0; i < g->entries.n; i++) {
        const struct provisional_entry *e = g->entries.items[i];
        if (e->id != head->id)
            continue;
        if (!e->estimated || head->estimated)
            return true;
        provisional_remove_write(p, g, i);
        break;
    }
    return false;
}

enum err provisional_add_encoded_write(struct provisional *p, struct provisional_entry head,
                                       struct span body)
{
    struct provisional_write b;
    if (!provisional_write_decode(body, &p->scratch, &b))
        return ERR_CORRUPT;
    struct provisional_instance_writes *g = provisional_find_for_instance(p, &b.place);
    if (is_full(p, g, head.verdict))
        return ERR_JOURNAL_FULL;
    if (g && is_known(p, g, &head))
        return ERR_OK;
    g = g ? g : open_group(p, &b.place);
    struct provisional_entry *e = mem_alloc(p->alloc, sizeof(*e) + body.len);
    *e = head;
    e->op = b.write.op;
    e->slot = slot_of(&b.write);
    e->caller = caller_of(&b);
    e->names_service = b.names_service;
    e->period_ms = period_of(&b.write);
    note_checks(e, &b.write);
    memcpy(e->body, body.data, e->size = body.len);
    if (!e->verdict) {
        e->number = ++p->stats.newest;
        e->before = p->last;
        if (p->last)
            p->last->after = e;
        p->last = e;
        p->stats.entries++;
        p->stats.bytes += e->size;
    }
    size_t at = g->entries.n;
    VEC_PUSH(&g->entries, p->alloc, e);
    for (; at > 0 && g->entries.items[at - 1]->accepted_ms > e->accepted_ms; at--)
        g->entries.items[at] = g->entries.items[at - 1];
    g->entries.items[at] = e;
    for (size_t younger = 0; younger < g->entries.n; younger++)
        supersede(p, g, g->entries.n - 1 - younger);
    provisional_apply_to_instance(p, g);
    return ERR_OK;
}

static enum err add(struct provisional *p, struct provisional_entry head,
                    const struct provisional_write *b)
{
    struct buf body;
    buf_open(&body, p->alloc);
    provisional_write_encode(b, &body);
    head.id = prng_next(&p->prng);
    head.seen = provisional_committed_revision(
        p, provisional_build_op_key(b->write.op, &b->place, &p->scratch));
    enum err e = provisional_add_encoded_write(p, head, buf_all(&body));
    buf_close(&body);
    return e == ERR_CORRUPT ? ERR_BAD_REQUEST : e;
}

/* Returns the time by which a new write is ordered among the instance's provisional writes.
 * Normally that is arrived_ms.
 *
 * The exception involves a write that was copied from another member. Its time is only an estimate,
 * accurate to within uncertainty_ms. If the new write arrived within that margin, the times cannot
 * show which came first. The new write is then placed after the copied one, because it was
 * validated against a catalog that already showed the copied write. */
static int64_t time_after_close_copies(struct provisional *p, const struct catalog_key_parts *at,
                                       int64_t arrived_ms)
{
    const struct provisional_instance_writes *g = provisional_find_for_instance(p, at);
    int64_t ms = arrived_ms;
    for (size_t i = 0; g && i < g->entries.n; i++) {
        const struct provisional_entry *e = g->entries.items[i];
        int64_t latest_ms = e->accepted_ms + e->uncertainty_ms;
        if (e->accepted_ms - e->uncertainty_ms <= arrived_ms && latest_ms > ms)
            ms = latest_ms < p->now.clock_ms ? latest_ms : p->now.clock_ms;
    }
    return ms;
}

enum err provisional_add_write(struct provisional *p, const struct catalog_write *w,
                               const struct provisional_origin *o)
{
    struct provisional_write b = { .write = *w,
                                   .place = catalog_get_store_key_parts_for_write(p->catalog, w,
                                                                                  &p->scratch),
                                   .author = o->author,
                                   .credential = o->credential,
                                   .names_service = w->service.len > 0 };
    const struct catalog_instance *i = catalog_find_instance_by_key(p->catalog, &b.place);
    if (w->op == CATALOG_CHECK_UPDATE) /* truncate the output to save journal space */
        b.write.text = utf8_truncate(w->text, CATALOG_OUTPUT_MAX);
    /* In a registration, the field `on` means that committing the write may change the instance's
     * maintenance mode. Set it if the instance is in maintenance now, or if the registration puts
     * it into maintenance. For a registration with `replace`, leave `on` as the caller set it. */
    if (w->op == CATALOG_REGISTER && !w->replace)
        b.write.on |= (i && i->own == CATALOG_MAINTENANCE) || (w->anew && w->text.len);
    struct provisional_entry head = { .accepted_ms =
                                          time_after_close_copies(p, &b.place, o->accepted_ms),
                                      .stamp = o->stamp,
                                      .accepted_here = true };
    return add(p, head, &b);
}

bool provisional_exist_for_instance(struct provisional *p, const struct catalog_write *w)
{
    struct catalog_key_parts at = catalog_get_store_key_parts_for_write(p->catalog, w, &p->scratch);
    return provisional_find_for_instance(p, &at) != NULL;
}

void provisional_mark_instance_alive(struct provisional *p,
                                     const struct catalog_key_parts *key_parts)
{
    struct provisional_instance_writes *g = provisional_find_for_instance(p, key_parts);
    if (g)
        g->alive_ms = p->now.clock_ms;
}

/* ---- heartbeats and local probe results (verdicts) ---- */

static struct catalog_key_parts place_of(const struct catalog_instance *i)
{
    return (struct catalog_key_parts){ catalog_agent_namespace(i->agent),
                                       i->service ? i->service->key : SPAN_NONE, i->agent->text,
                                       catalog_instance_id(i) };
}

void provisional_record_heartbeat(struct provisional *p, const struct catalog_instance *i)
{
    struct catalog_key_parts at = place_of(i);
    struct provisional_instance_writes *g = provisional_find_for_instance(p, &at);
    if (!g)
        return;
    g->alive_ms = p->now.clock_ms;
    /* While its heartbeat was overdue, the instance's port may have been probed instead. Now that a
     * heartbeat has arrived, drop the results of those probes. */
    for (size_t k = g->entries.n; k-- > 0;)
        if (g->entries.items[k]->verdict &&
            provisional_write_decode_from_entry(p, g->entries.items[k]).write.on)
            provisional_remove_write(p, g, k);
}

static bool is_last_healthy(const struct catalog_instance *i)
{
    for (uint32_t k = 0; i->service && k < i->service->instances.n; k++) {
        const struct catalog_instance *other = i->service->instances.items[k];
        if (other != i && catalog_instance_status(other) < CATALOG_CRITICAL)
            return false;
    }
    return true;
}

static const struct provisional_entry *find_verdict(const struct provisional_instance_writes *g,
                                                    uint64_t slot, size_t *at)
{
    for (*at = 0; g && *at < g->entries.n; ++*at)
        if (g->entries.items[*at]->verdict && g->entries.items[*at]->slot == slot)
            return g->entries.items[*at];
    return NULL;
}

void provisional_record_probe_result(struct provisional *p, const struct catalog_instance *i,
                                     const struct catalog_probe_report *report, bool trusted)
{
    struct catalog_record r;
    size_t at;
    catalog_read_instance_record(i, &p->scratch, &r);
    const struct catalog_check *c = &r.checks[report->at];
    struct provisional_write b = { .place = place_of(i),
                                   .write = { .op = CATALOG_CHECK_UPDATE,
                                              .check_id = c->id,
                                              .status = report->status,
                                              .text = report->output,
                                              .on = report->look } };
    struct provisional_instance_writes *g = provisional_find_for_instance(p, &b.place);
    const struct provisional_entry *old = find_verdict(g, slot_of(&b.write), &at);
    struct provisional_entry head = { .verdict = true, .accepted_ms = p->now.clock_ms };
    /* When an instance's heartbeat is overdue, its port is probed (report->look). An open port does
     * not make the TTL check pass. It only clears the result of the previous port probe. */
    bool open_port = report->look && report->status != CATALOG_CRITICAL;
    if (open_port || report->status == c->status) {
        if (old && (open_port || old->failures))
            provisional_remove_write(p, g, at);
        return;
    }
    if (report->status == CATALOG_CRITICAL) {
        int failures = old ? old->failures + (old->failures < UINT16_MAX) : 1;
        bool counts = trusted && failures >= 2 && failures >= c->failures && !is_last_healthy(i);
        head.failures = counts ? 0 : (uint16_t)failures;
        b.write.status = counts ? report->status : c->status;
    }
    enum err full = add(p, head, &b);
    (void)full; /* If the journal is full, the last known status stays. */
}

/* ---- all groups ---- */

void provisional_show_in_catalog(struct provisional *p, bool has_leader)
{
    VEC(struct provisional_instance_writes *) stale = { 0 };
    struct tree_path path;
    tree_path_open(&p->groups, &path);
    for (struct provisional_instance_writes *g;
         (g = (struct provisional_instance_writes *)tree_path_next(&path));) {
        for (size_t k = g->entries.n; has_leader && k-- > 0;)
            if (g->entries.items[k]->verdict)
                provisional_remove_write(p, g, k);
        if (!has_leader)
            g->waiting_ms = PROVISIONAL_NEVER;
        if (g->stale)
            VEC_PUSH(&stale, p->alloc, g);
    }
    for (size_t i = 0; i < stale.n; i++) {
        provisional_apply_to_instance(p, stale.items[i]);
        arena_reset(&p->scratch);
    }
    VEC_CLOSE(&stale, p->alloc);
}

static void drop_shadows(struct tree_node *node, void *context)
{
    struct provisional_instance_writes *g = (struct provisional_instance_writes *)node;
    catalog_clear_overlay(context, NULL, &g->shadows);
    g->stale = true;
}

void provisional_prepare_rebuild(struct provisional *p)
{
    tree_walk(&p->groups, drop_shadows, p->catalog);
    map_close(&p->arrivals);
    map_open(&p->arrivals, p->alloc);
    p->round_at = p->round.len;
}

/* ---- open and close ---- */

struct provisional *provisional_open(struct catalog *c, uint64_t random)
{
    struct provisional *p = mem_zero(c->alloc, sizeof(*p));
    p->catalog = c;
    p->alloc = c->alloc;
    p->groups.type = &groups;
    p->prng.state = random;
    map_open(&p->arrivals, p->alloc);
    buf_open(&p->round, p->alloc);
    arena_open(&p->scratch, p->alloc);
    return p;
}

void provisional_close(struct provisional *p)
{
    p->now.kv = NULL;
    while (p->groups.root) {
        struct provisional_instance_writes *g =
            (struct provisional_instance_writes *)p->groups.root;
        while (g->entries.n)
            provisional_remove_write(p, g, g->entries.n - 1);
        provisional_apply_to_instance(p, g);
    }
    map_close(&p->arrivals);
    VEC_CLOSE(&p->merged, p->alloc);
    buf_close(&p->round);
    arena_close(&p->scratch);
    mem_free(p->alloc, p, sizeof(*p));
}

void provisional_set_store_and_clocks(struct provisional *p, struct provisional_context now)
{
    p->now = now;
    arena_reset(&p->scratch);
}

void provisional_set_member_index(struct provisional *p, uint8_t position)
{
    p->catalog->overlay.place = position;
}

const struct provisional_stats *provisional_get_stats(const struct provisional *p)
{
    return &p->stats;
}
