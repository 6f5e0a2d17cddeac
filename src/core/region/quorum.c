/* Runs the catch-up round and the confirmation round of a GLOBAL_QUORUM request (see quorum.h). In
 * each round, this member asks the other regions to vote and waits for a majority.
 *
 * Both rounds compare chain hashes as well as record numbers, because a region whose disk was
 * rolled back can have different records under the same numbers. */
#include "core/region/quorum.h"
#include "core/region/repair/sync_int.h"

enum {
    SILENT_MS = 3000, /* a region that is silent for longer is not expected to vote */
    /* How long a request waits for the remaining regions once a majority has voted. The extra 100
     * ms allow for clock drift.
     *
     * The wait is needed only while some region may be below cluster version 12. Such a region can
     * run a put on data that is up to REGION_FRESH_MS old. Without the wait, that put could miss a
     * request that has just completed (quorum.h). */
    LINGER_MAX_MS = REGION_FRESH_MS + 100,
};

enum phase { BEGINS, CATCHES_UP, RUNS, CONFIRMS, FAILED };

struct ballot {
    /* The id of the connection on which the current vote request was sent to the region. */
    uint64_t line;
    struct span heads;
    bool answered, counts;
};

struct global_quorum_state {
    struct region_sync *y;
    struct region_voters voters;
    struct arena arena;
    uint32_t group;
    struct global_quorum_requirement need;
    uint8_t request[REGION_REQUEST_BYTES];
    enum phase phase;
    /* `early` is true if the request was run without first waiting for the writes of a majority of
     * regions. */
    bool has_request, has_run, early;
    uint64_t id, epoch, turns;
    int64_t deadline_ms;
    /* `heads` lists, for each writing region, the last replication record that the request depends
     * on. Another region confirms the request only after it has applied those records. `reached_ms`
     * is the time at which a majority of regions had confirmed, or 0. */
    struct span heads;
    int64_t reached_ms;
    /* The vote of each region, by the region's index in version `epoch` of the region table. */
    struct ballot ballots[REGIONS_MAX];
};

/* ---- heads: the writer id, number and chain hash of each writer's last record ---- */

static void head_write(struct buf *out, uint64_t origin, struct history_position tail)
{
    buf_u64(out, origin);
    buf_varint(out, tail.number);
    buf_u64(out, tail.chain);
}

static bool head_read(struct decoder *in, uint64_t *origin, struct history_position *tail)
{
    if (!in->rest.len)
        return false;
    *origin = decoder_read_u64(in);
    tail->number = decoder_read_varint(in);
    tail->chain = decoder_read_u64(in);
    return !in->bad;
}

static void write_own_heads(const struct region_state *s, uint32_t group, struct buf *out)
{
    const struct version_vector *v = region_applied_version_vector(s, group);
    for (const struct region_record_id *d = v->items; d < v->items + v->n; d++)
        head_write(
            out, d->origin,
            (struct history_position){ .number = d->number,
                                       .chain = region_applied_chain_hash(s, group, d->origin) });
}

static bool has_heads(const struct region_sync *y, uint32_t group, struct span heads)
{
    struct decoder in = { .rest = heads };
    struct history_position tail;
    for (uint64_t origin; head_read(&in, &origin, &tail);)
        if (version_vector_get(region_applied_version_vector(*y->state, group), origin) <
                tail.number ||
            sync_peer_chain_hash_differs_from_local(y, group, origin, tail))
            return false;
    return !in.bad;
}

/* True if `heads` includes all replication records that `wanted` does. Each lists the last record
 * of every writing region, and must be sorted by writer id. Only record numbers are compared, not
 * hashes, so the caller must know that equal numbers mean identical records. */
static bool heads_cover(struct span heads, struct span wanted)
{
    struct decoder has = { .rest = heads }, wants = { .rest = wanted };
    struct history_position tail, own = { 0 };
    for (uint64_t origin, at = 0; head_read(&wants, &origin, &tail);) {
        while (at < origin && head_read(&has, &at, &own))
            continue;
        if (at != origin || own.number < tail.number)
            return false;
    }
    return true;
}

static bool may_vote(const struct region_state *s, uint32_t group)
{
    return s && group <= REGION_GROUPS_MAX && region_self_is_in_replication_group(s, group) &&
           !regions_get_reason_for_new_writer_id(s->table) &&
           !regions_local_region_is_joining_group(s->table, group) &&
           !region_is_catching_up(s, group);
}

bool region_quorum_answer_vote(const struct region_sync *sync, struct span requesting_region,
                               const struct region_vote_request *p, struct buf *out)
{
    const struct region_state *s = *sync->state;
    if (!may_vote(s, p->group) || state_table(s)->epoch != p->epoch ||
        !region_is_in_replication_group(state_table(s), requesting_region, p->group) ||
        !has_heads(sync, p->group, p->heads))
        return false;
    write_own_heads(s, p->group, out);
    return true;
}

/* ---- rounds ---- */

static void begin_round(struct global_quorum_state *q, enum phase phase, int64_t now_ms)
{
    q->phase = phase;
    q->id = ++*q->voters.last_id;
    q->deadline_ms = now_ms + REGION_QUORUM_MS;
}

struct global_quorum_state *region_quorum_request_open(struct region_sync *sync,
                                                       const struct region_voters *voters,
                                                       uint32_t group,
                                                       struct global_quorum_requirement requirement,
                                                       const uint8_t *request, int64_t now_ms)
{
    struct global_quorum_state *q = mem_alloc(sync->alloc, sizeof(*q));
    *q = (struct global_quorum_state){
        .y = sync, .voters = *voters, .group = group, .need = requirement
    };
    arena_open_small(&q->arena, sync->alloc);
    q->need.key = arena_copy(&q->arena, requirement.key);
    q->has_request = request != NULL;
    if (request)
        memcpy(q->request, request, sizeof(q->request));
    begin_round(q, BEGINS, now_ms);
    return q;
}

void region_quorum_request_close(struct global_quorum_state *q)
{
    arena_close(&q->arena);
    mem_free(q->y->alloc, q, sizeof(*q));
}

void region_quorum_on_vote(struct global_quorum_state *q, struct span voting_region,
                           uint64_t vote_request_id, struct span replication_positions)
{
    const struct region_state *s = *q->y->state;
    int place = s && vote_request_id == q->id
                    ? region_find_index_by_name(state_table(s), voting_region)
                    : -1;
    if (place < 0 || state_table(s)->epoch != q->epoch || q->ballots[place].answered)
        return;
    q->ballots[place].answered = true;
    q->ballots[place].heads = arena_copy(&q->arena, replication_positions);
}

/* Returns the region at index `place` of the region table. Returns NULL if that is this region, or
 * a region outside the request's replication group. */
static const struct sync_peer *voter_at(const struct global_quorum_state *q, size_t place)
{
    const struct region_table *t = state_table(*q->y->state);
    struct span name = t->regions[place].name;
    return region_is_in_replication_group(t, name, q->group) &&
                   !span_equal(name, regions_local_name((*q->y->state)->table))
               ? sync_peer_find(q->y, name)
               : NULL;
}

/* True if the response may depend on a key that has a home region. */
static bool depends_on_home(const struct global_quorum_state *q)
{
    return q->need.kind != REGION_NEEDS_KEY ||
           region_get_key_placement((*q->y->state)->table, q->need.key).kind == REGION_HOME;
}

/* Each prefix has a counter that increases when its home region moves. Returns the sum of these
 * counters in the replication group, so that one comparison shows whether any home has moved. */
static uint64_t sum_home_generations(const struct region_state *s, uint32_t group)
{
    const struct region_table *t = state_table(s);
    uint64_t sum = 0;
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        sum += rule->group == group ? regions_get_home_region_status(s->table, rule).turn : 0;
    return sum;
}

/* Returns true if the named region's vote counts towards the majority. If the region has not voted
 * yet, this also sends it the vote request, and sends it again after each reconnect. */
static bool counts(struct global_quorum_state *q, struct ballot *b, struct span name)
{
    uint64_t line = b->answered || b->counts ? 0 : q->voters.line(q->voters.context, name);
    if (b->answered && !b->counts)
        b->counts =
            (q->phase == CONFIRMS && !depends_on_home(q)) || has_heads(q->y, q->group, b->heads);
    if (line && line != b->line) {
        b->line = line;
        q->voters.poll(q->voters.context, name,
                       &(struct region_vote_request){ q->id, q->epoch, q->group, q->heads });
    }
    return b->counts;
}

/* The number of regions in the replication group (`all`), of those that were recently in contact
 * (`in_contact`), and of those whose vote counts (`votes`). Each number includes this region. */
struct tally {
    size_t all, in_contact, votes;
};

static struct tally tally(struct global_quorum_state *q, int64_t now_ms)
{
    const struct region_table *t = state_table(*q->y->state);
    struct tally n = { 1, 1, 1 };
    if (q->epoch != t->epoch) {
        q->epoch = t->epoch;
        q->id = ++*q->voters.last_id;
        q->reached_ms = 0;
        memset(q->ballots, 0, sizeof(q->ballots));
    }
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct sync_peer *p = voter_at(q, i);
        if (!p)
            continue;
        bool votes = counts(q, &q->ballots[i], t->regions[i].name);
        n.all++;
        n.in_contact += now_ms - p->last_seen_ms <= SILENT_MS;
        n.votes += votes;
    }
    return n;
}

/* ---- before the request runs ---- */

/* This region may have taken over as the home of a prefix. `v` is the version vector of some
 * region. Returns true if that region lacks the replication record of such a takeover. Until it has
 * the record, it may still accept or confirm writes from the old home region. */
static bool lacks_takeover(const struct region_state *s, uint32_t group,
                           const struct version_vector *v)
{
    const struct regions *r = s->table;
    for (const struct prefix_home *h = r->homes.items; h < r->homes.items + r->homes.n; h++)
        if (h->turn && h->mark.origin == r->origin &&
            region_prefix_is_in_replication_group(r, h, group) &&
            h->mark.number > version_vector_get(v, r->origin))
            return true;
    return false;
}

static bool has_new_home(const struct region_state *s, uint32_t group)
{
    return lacks_takeover(s, group, region_get_stable_version_vector(s, group));
}

bool region_is_caught_up_after_failover(struct region_sync *sync, uint32_t group)
{
    const struct region_state *s = *sync->state;
    if (!has_new_home(s, group))
        return true;
    const struct region_table *t = state_table(s);
    size_t all = 1, confirmed = 1;
    for (size_t i = 0; i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        if (!region_is_in_replication_group(t, name, group) ||
            span_equal(name, regions_local_name(s->table)))
            continue;
        const struct sync_peer *p = sync_peer_find(sync, name);
        all++;
        confirmed += p && sync_peer_has_same_region_table(sync, p, group) &&
                     !lacks_takeover(s, group, &p->groups[group].heads.applied) &&
                     region_has_applied_version_vector(s, group, &p->groups[group].heads.applied);
    }
    /* Exactly half of the regions is enough, because every majority overlaps with that half. So
     * each majority includes at least one region that has confirmed. */
    return 2 * confirmed >= all;
}

static bool may_run_early(const struct global_quorum_state *q, int64_t now_ms)
{
    const struct region_state *s = *q->y->state;
    const struct region_table *t = state_table(s);
    size_t all = 1, good = 1;
    if (q->need.kind != REGION_NEEDS_HOME || !q->has_request ||
        region_find_revision_by_request_id(s, q->request) || has_new_home(s, q->group))
        return false;
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct sync_peer *p = voter_at(q, i);
        all += p != NULL;
        good += p && q->voters.line(q->voters.context, t->regions[i].name) &&
                sync_is_caught_up_with_peer(q->y, p, q->group, now_ms - REGION_FRESH_MS);
    }
    return good > all / 2;
}

static enum global_quorum_step begin_run(struct global_quorum_state *q, bool early)
{
    CHECK(!q->has_run && (q->phase == BEGINS || q->phase == CATCHES_UP));
    q->phase = RUNS;
    q->early = early;
    q->has_run = true;
    q->turns = sum_home_generations(*q->y->state, q->group);
    return REGION_QUORUM_RUN;
}

bool region_quorum_skipped_catch_up(const struct global_quorum_state *q)
{
    return q->early;
}

/* ---- after the request has run ---- */

/* For a GLOBAL_QUORUM read of a single key, appends to `heads` the position of the replication
 * record that last wrote the key. The read can be answered once a majority of regions has that
 * record. Returns false for any other kind of request. Also returns false if the record was
 * discarded, or if the chain hash up to it is unknown.
 *
 * Nothing is appended for a key with neither a value nor a tombstone: either it was never written,
 * or all regions already have its deletion. */
static bool write_single_key_head(struct global_quorum_state *q, struct buf *heads)
{
    const struct region_state *s = *q->y->state;
    if (q->need.kind != REGION_NEEDS_KEY)
        return false;
    struct region_entry e = region_find_replicated_entry_by_key(s, REGION_KEY, q->need.key);
    struct history_position tail = { .number = e.number };
    if (e.there &&
        (e.fate || !sync_lookup_chain_hash(q->y, q->group, e.origin, e.number, &tail.chain)))
        return false;
    if (e.there)
        head_write(heads, e.origin, tail);
    return true;
}

static void begin_confirm_round(struct global_quorum_state *q, int64_t now_ms)
{
    const struct region_state *s = *q->y->state;
    struct buf heads;
    CHECK(q->has_run && (q->phase == RUNS || q->phase == CATCHES_UP));
    buf_open(&heads, q->y->alloc);
    if (!write_single_key_head(q, &heads))
        write_own_heads(s, q->group, &heads);
    q->heads = arena_take(&q->arena, &heads);
    for (struct ballot *b = q->ballots; b < q->ballots + REGIONS_MAX; b++)
        *b = (struct ballot){ .counts = b->counts && heads_cover(b->heads, q->heads) };
    begin_round(q, CONFIRMS, now_ms);
}

/* Call once a GLOBAL_QUORUM request has run locally. This starts the confirmation round, which
 * waits until a majority of regions have the records that the request depends on.
 *
 * A request may have run without first catching up with the other regions (q->early). It then
 * catches up now, before the confirmation round, except if it made a replicated write. For such a
 * write, the confirmation gives the same guarantee as catching up: a member of another region
 * confirms the write only after applying everything that its own region committed earlier. */
void region_quorum_on_executed(struct global_quorum_state *q, bool whole, int64_t now_ms)
{
    const struct region_state *s = *q->y->state;
    CHECK(q->phase == RUNS);
    /* The next step asks other regions to confirm that they have every record in our version
     * vector. That proves something only if the vector describes the data that the request saw.
     * Fail the request if we cannot be sure of that, for example while this member loads a
     * checkpoint or this region is catching up. */
    if (!whole || !may_vote(s, q->group))
        q->phase = FAILED;
    else if (q->early && !region_find_revision_by_request_id(s, q->request))
        begin_round(q, CATCHES_UP, now_ms);
    else
        begin_confirm_round(q, now_ms);
}

static enum global_quorum_step fail_request(struct global_quorum_state *q)
{
    q->phase = FAILED;
    return q->has_run ? REGION_QUORUM_UNKNOWN : REGION_QUORUM_UNREACHABLE;
}

static enum global_quorum_step step_confirm_round(struct global_quorum_state *q, int64_t now_ms)
{
    struct tally n = tally(q, now_ms);
    if (n.votes <= n.all / 2 || !has_heads(q->y, q->group, q->heads))
        return REGION_QUORUM_WAIT;
    if (depends_on_home(q) && q->turns != sum_home_generations(*q->y->state, q->group))
        return fail_request(q);
    if (!q->reached_ms)
        q->reached_ms = now_ms;
    bool upgraded = regions_all_confirmed_version((*q->y->state)->table);
    return upgraded || n.votes == n.all || now_ms - q->reached_ms > LINGER_MAX_MS
               ? REGION_QUORUM_DONE
               : REGION_QUORUM_LINGER;
}

enum global_quorum_step region_quorum_advance_request(struct global_quorum_state *q, int64_t now_ms)
{
    if (q->phase == RUNS)
        return REGION_QUORUM_WAIT;
    if (q->phase == FAILED || now_ms >= q->deadline_ms)
        return fail_request(q);
    if (!may_vote(*q->y->state, q->group))
        return REGION_QUORUM_WAIT;
    q->y->now_ms = now_ms;
    sync_add_peers_from_table(q->y);
    if (q->phase == BEGINS && may_run_early(q, now_ms))
        return begin_run(q, true);
    if (q->phase == CONFIRMS)
        return step_confirm_round(q, now_ms);
    q->phase = CATCHES_UP;
    struct tally n = tally(q, now_ms);
    if (n.votes <= n.all / 2)
        return n.in_contact > n.all / 2 ? REGION_QUORUM_WAIT : fail_request(q);
    if (!q->has_run)
        return begin_run(q, false);
    begin_confirm_round(q, now_ms);
    return step_confirm_round(q, now_ms);
}
