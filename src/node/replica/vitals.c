/* Every second, members ask each other for their wall clock and whether they are fit to lead. The
 * replies decide whether this member's clock is trusted, and whether the leader transfers
 * leadership. */
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"

enum {
    /* Maximum round trip for comparing clocks; a slower reply is too imprecise. */
    ROUND_TRIP_MS_MAX = 4000,
    QUERY_RETRY_MS = 50,
    FITNESS_VALID_MS = 3500,
    HAND_OVER_RETRY_MS = 5000,
};

/* How suitable a member is as the leader, from best to worst. The numbers are part of the peer
 * protocol. A member with a full disk counts as UNFIT_DISK_LOW, not UNFIT_DISK_FULL, while it still
 * has a spare log segment. */
enum fitness { FIT, UNFIT_CLOCK, UNFIT_STORE, UNFIT_DISK_LOW, UNFIT_DISK_FULL, UNFIT_STALLED };

static struct vitals *vitals_of(const struct node *n)
{
    return &n->state.replica->vitals;
}

static bool is_other_voter(const struct node *n, const struct member *m)
{
    return m->id != n->header.member_id && (m->votes & RAFT_VOTER);
}

/* Returns the member's last answer, or NULL if it is older than max_age_ms. */
static const struct member_vitals *answer_of(const struct node *n, uint64_t id, int64_t max_age_ms)
{
    const struct member_vitals *all = vitals_of(n)->members;
    for (const struct member_vitals *v = all; v < all + RAFT_MEMBERS_MAX; v++)
        if (v->id == id)
            return loop_lasting_ms() - v->at_ms <= max_age_ms ? v : NULL;
    return NULL;
}

bool replica_is_member_responsive(const struct node *n, uint64_t id)
{
    return peers_connected(n, id) && answer_of(n, id, FITNESS_VALID_MS);
}

bool replica_is_follower_recently_active(const struct node *n, uint64_t id)
{
    struct raft_progress p;
    return raft_progress(n->state.replica->raft, id, &p) &&
           loop_lasting_ms() - p.heard_ms <= n->params.election_timeout_ms;
}

/* ---- the clock ---- */

bool replica_clock_is_trusted(const struct node *n)
{
    const struct clock_verdict *v = &vitals_of(n)->clock;
    /* Check that the wall clock has not jumped since the members last compared their clocks. Its
     * offset from the monotonic clock must still be about the same as then. */
    return v->state == CLOCK_TRUSTED &&
           clock_times_within_tolerance(loop_wall_ms(n->loop) - loop_lasting_ms(),
                                        v->trusted_base_ms);
}

enum clock_state replica_clock_state(const struct node *n)
{
    return vitals_of(n)->clock.state;
}

bool member_health_clock_is_suspect(const struct node *n)
{
    return replica_clock_state(n) != CLOCK_TRUSTED && replica_clock_state(n) != CLOCK_UNKNOWN;
}

static void log_clock_state(struct node *n, int64_t own_base_ms)
{
    static const char *const texts[] = {
        [CLOCK_JUMPED] = "the clock has jumped: expiry and scheduled changes pause for 10 minutes, "
                         "or until it is set back",
        [CLOCK_DISPUTED] = "the members' clocks disagree: expiry and scheduled changes pause until "
                           "they are synchronized",
        [CLOCK_OUTVOTED] = "this member's clock is wrong: it uses the time of the majority until "
                           "the clock is set",
    };
    struct vitals *s = vitals_of(n);
    enum clock_state state = s->clock.state;
    if (state == CLOCK_UNKNOWN || state == s->logged)
        return;
    if (state != CLOCK_TRUSTED)
        slog(SLOG_ERROR, texts[state], "offset_ms=%lld",
             (long long)(s->clock.majority_base_ms ? own_base_ms - s->clock.majority_base_ms : 0));
    else if (s->logged != CLOCK_UNKNOWN)
        slog(SLOG_INFO, "the clock is trusted again", "%s", "");
    s->logged = state;
}

/* Decides by majority whether this member's wall clock is trusted. */
static void vote_on_clock(struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    struct clock_verdict *verdict = &vitals_of(n)->clock;
    int64_t bases_ms[RAFT_MEMBERS_MAX];
    struct clock_readings poll = { .now_ms = loop_lasting_ms(),
                                   .bases_ms = bases_ms,
                                   .electorate = 1 };
    poll.own_base_ms = loop_wall_now_ms() - poll.now_ms;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        if (!is_other_voter(n, m))
            continue;
        const struct member_vitals *v = answer_of(n, m->id, CLOCK_MEMORY_MS);
        if (v)
            bases_ms[poll.n_bases++] = v->clock_base_ms;
        poll.electorate++;
    }
    clock_compare_with_majority(verdict, &poll);
    loop_anchor_wall(n->loop, verdict->majority_base_ms,
                     verdict->has_majority ? CLOCK_TOLERANCE_MS : 0);
    log_clock_state(n, poll.own_base_ms);
}

/* ---- fitness ---- */

static enum fitness own_fitness(const struct node *n)
{
    const struct space *s = &n->state.replica->space;
    if (replica_is_stalled(n))
        return UNFIT_STALLED;
    if (s->disk_low)
        return s->log_blocked || !n->state.replica->spare ? UNFIT_DISK_FULL : UNFIT_DISK_LOW;
    if (s->store_full)
        return UNFIT_STORE;
    return member_health_clock_is_suspect(n) ? UNFIT_CLOCK : FIT;
}

bool member_health_is_fit_to_lead(const struct node *n)
{
    return own_fitness(n) == FIT;
}

bool replica_member_is_stalled(const struct node *n, uint64_t id)
{
    const struct member_vitals *v = answer_of(n, id, FITNESS_VALID_MS);
    return id == n->header.member_id ? replica_is_stalled(n) : v && v->fitness == UNFIT_STALLED;
}

bool replica_member_has_full_disk(const struct node *n, uint64_t id)
{
    const struct member_vitals *v = answer_of(n, id, FITNESS_VALID_MS);
    return id == n->header.member_id ? n->state.replica->space.disk_low : v && v->disk_low;
}

bool replica_is_quorum_blocked_by_full_disks(const struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    size_t voters = 0, low = 0, down = 0;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        bool votes = m->votes & RAFT_VOTER, full = replica_member_has_full_disk(n, m->id);
        voters += votes;
        low += votes && full && m->id != replica_leader_id(n);
        down += is_other_voter(n, m) && !full && !peers_connected(n, m->id);
    }
    return low && voters - low - down <= voters / 2;
}

bool replica_quorum_is_stalled(const struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    size_t voters = 0, working = 0;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        bool votes = m->votes & RAFT_VOTER;
        bool down = is_other_voter(n, m) && !peers_connected(n, m->id);
        voters += votes;
        working += votes && !down && !replica_member_is_stalled(n, m->id);
    }
    return working <= voters / 2 || n->state.replica->age.cannot_commit;
}

bool replica_is_stalled_alone(const struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    size_t voters = 0, working = 0;
    if (!replica_is_stalled(n))
        return false;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        const struct member_vitals *v = answer_of(n, m->id, FITNESS_VALID_MS);
        voters += (m->votes & RAFT_VOTER) != 0;
        working +=
            is_other_voter(n, m) && peers_connected(n, m->id) && v && v->fitness != UNFIT_STALLED;
    }
    return working > voters / 2;
}

static int64_t estimate_log_bytes_left(const struct node *n, const struct member *m)
{
    const struct replica *r = n->state.replica;
    const struct member_vitals *v = answer_of(n, m->id, FITNESS_VALID_MS);
    if (v && v->disk_low)
        return (int64_t)r->segment_bytes - (r->space.follower_log_bytes - v->log_bytes_at);
    return m->id == n->header.member_id || peers_connected(n, m->id) ? r->segment_bytes : 0;
}

int64_t member_health_quorum_free_bytes(const struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    int64_t sorted[RAFT_MEMBERS_MAX] = { 0 }; /* in descending order */
    size_t voters = 0;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        if (!(m->votes & RAFT_VOTER))
            continue;
        int64_t left = estimate_log_bytes_left(n, m);
        size_t i = voters++;
        for (; i > 0 && sorted[i - 1] < left; i--)
            sorted[i] = sorted[i - 1];
        sorted[i] = left;
    }
    return sorted[voters / 2];
}

/* Returns how suitable a member is as the leader (enum fitness). */
static unsigned fitness_of(const struct node *n, uint64_t id)
{
    const struct member_vitals *v = answer_of(n, id, FITNESS_VALID_MS);
    if (!cluster_member_is_alive(n, id))
        return UNFIT_STALLED;
    return v ? v->fitness : UNFIT_STALLED;
}

/* Returns the id of the voter that is most fit to lead, or 0 if none is better than this member's
 * fitness `own`. On a tie, the voter with the longest log wins. */
static uint64_t choose_fitter_member(const struct node *n, enum fitness own)
{
    const struct cluster *c = &n->state.replica->cluster;
    uint64_t best = 0, best_match = 0;
    unsigned best_fitness = own;
    struct raft_progress p;
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        if (!is_other_voter(n, m) || !replica_get_follower_progress(n, m->id, &p))
            continue;
        unsigned fitness = fitness_of(n, m->id);
        if (fitness < best_fitness || (best && fitness == best_fitness && p.match > best_match)) {
            best = m->id;
            best_match = p.match;
            best_fitness = fitness;
        }
    }
    return best;
}

static const char *explain_hand_over(enum fitness own)
{
    if (own == UNFIT_CLOCK)
        return "this member's clock is wrong, so it transfers leadership";
    return own == UNFIT_STALLED
               ? "this member cannot write its log in time, so another one takes the lead"
               : "the disk is full: transferring leadership to another member";
}

const char *replica_explain_why_member_cannot_lead(const struct node *n, uint64_t id)
{
    const struct member_vitals *v = answer_of(n, id, FITNESS_VALID_MS);
    if (!v || v->fitness <= own_fitness(n) || v->fitness == UNFIT_STORE)
        return NULL;
    if (v->fitness == UNFIT_CLOCK)
        return "its clock is wrong";
    return v->fitness == UNFIT_STALLED ? "it is stalled" : "its disk is full";
}

/* Transfers leadership if this leader is unfit and another member is strictly fitter. If equal
 * fitness were enough, unfit members could pass the leadership around forever.
 *
 * The leader first waits one tick after its problem begins, so that the other members' reports are
 * newer than the problem. A full store causes no transfer, because all members hold the same
 * data. */
static void hand_over_if_unfit(struct node *n)
{
    struct vitals *s = vitals_of(n);
    enum fitness own = own_fitness(n);
    bool unfit = replica_is_leader(n) && own != FIT && own != UNFIT_STORE;
    s->unfit_ticks = unfit ? s->unfit_ticks + 1 : 0;
    if (s->unfit_ticks < 2 || loop_now_ms(n->loop) < s->hand_over_ms)
        return;
    uint64_t to = choose_fitter_member(n, own);
    if (!cluster_transfer_leadership(n, to))
        return;
    s->hand_over_ms = loop_now_ms(n->loop) + HAND_OVER_RETRY_MS;
    slog(SLOG_WARN, explain_hand_over(own), "member=%llx", (unsigned long long)to);
}

/* ---- requests and replies ---- */

static void query_member(struct node *n, uint64_t id)
{
    struct peer_frame f = { .type = PEER_VITALS_ASK };
    f.vitals_ask.asked_ms = (uint64_t)loop_lasting_ms();
    if (peers_connected(n, id))
        peers_send(n, id, &f);
}

static void answer(struct node *n, uint64_t to, uint64_t requested_ms)
{
    struct peer_frame f = { .type = PEER_VITALS };
    f.vitals = (struct peer_vitals){ .asked_ms = requested_ms,
                                     .wall_ms = loop_wall_now_ms(),
                                     .fitness = (uint8_t)own_fitness(n),
                                     .disk_low = n->state.replica->space.disk_low };
    if (peers_connected(n, to))
        peers_send(n, to, &f);
}

/* Returns the member's slot, or else the one that has been unused for the longest time. */
static struct member_vitals *slot_of(struct node *n, uint64_t id)
{
    struct member_vitals *all = vitals_of(n)->members, *oldest = all;
    for (struct member_vitals *v = all; v < all + RAFT_MEMBERS_MAX; v++) {
        if (v->id == id)
            return v;
        oldest = v->at_ms < oldest->at_ms ? v : oldest;
    }
    return oldest;
}

static void record(struct node *n, uint64_t from, const struct peer_vitals *f)
{
    int64_t now_ms = loop_lasting_ms();
    uint64_t round_trip_ms = (uint64_t)now_ms - f->asked_ms;
    if (round_trip_ms > ROUND_TRIP_MS_MAX || f->wall_ms < 0 || f->wall_ms > INT64_MAX / 4)
        return;
    struct member_vitals *v = slot_of(n, from);
    bool renewed = v->id != from || !f->disk_low || f->fitness == UNFIT_DISK_LOW;
    *v = (struct member_vitals){
        .id = from,
        .at_ms = now_ms,
        .clock_base_ms = f->wall_ms - (now_ms - (int64_t)round_trip_ms / 2),
        .log_bytes_at = renewed ? n->state.replica->space.follower_log_bytes : v->log_bytes_at,
        .fitness = f->fitness,
        .disk_low = f->disk_low,
    };
    vote_on_clock(n);
}

void member_health_handle_peer_message(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_VITALS_ASK)
        answer(n, from, f->vitals_ask.asked_ms);
    else
        record(n, from, &f->vitals);
}

static void query_all_members(struct node *n)
{
    const struct cluster *c = &n->state.replica->cluster;
    vitals_of(n)->requested_ms = loop_now_ms(n->loop);
    for (const struct member *m = c->members; m < c->members + c->n; m++)
        if (m->id != n->header.member_id)
            query_member(n, m->id);
}

void member_health_poll_peers_and_check_self(struct node *n)
{
    vote_on_clock(n);
    hand_over_if_unfit(n);
    query_all_members(n);
}

/* Compares clocks with the other members at once, instead of at the next tick, if we do not yet
 * know whether our clock can be trusted. That is the case after startup. */
void member_health_ensure_clock_check(struct node *n)
{
    if (replica_clock_state(n) != CLOCK_UNKNOWN || !replica_leader_id(n) ||
        loop_now_ms(n->loop) - vitals_of(n)->requested_ms < QUERY_RETRY_MS)
        return;
    vote_on_clock(n);
    query_all_members(n);
}
