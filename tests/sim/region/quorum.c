/* Clients with GLOBAL_QUORUM, and P10. Only they write their keys. All regions order the writes of
 * a key alike, so it is linearizable if no request falls behind one that ended before it began. */
#include "sim.h"

static const char *const keys[QUORUM_KEYS] = { "r/q", "r/u", "h/q" };

static int key_of(const struct client *c)
{
    int k = 0;
    while (strcmp(keys[k], c->text + (c->text[0] == '-')) != 0)
        k++;
    return k;
}

/* ---- polls and votes ---- */

/* A cut is never noticed but by silence. */
static uint64_t line_to(void *client, struct span region)
{
    return 1 + world.links[((struct client *)client)->site][site_of(region)].hang_ups;
}

static void send_poll(void *client, struct span region, const struct region_vote_request *p)
{
    send_message(((struct client *)client)->site, site_of(region),
                 (struct message){ .kind = POLL, .bytes = p->heads, .poll = *p });
}

static bool vote(int i, int requester, struct message m)
{
    struct buf heads;
    buf_open(&heads, &world.heap);
    m.poll.heads = m.bytes;
    bool votes =
        region_quorum_answer_vote(world.sites[i].sync, site_name(requester), &m.poll, &heads);
    if (votes)
        send_message(i, requester,
                     (struct message){ .kind = VOTE, .bytes = buf_all(&heads), .poll = m.poll });
    buf_close(&heads);
    return votes || world.now_ms - m.due_ms > REGION_QUORUM_MS;
}

static void answer_polls(int i, int requester)
{
    struct queue *q = &world.links[requester][i].polls;
    for (size_t at = q->list.n; at-- > 0;)
        if (vote(i, requester, q->list.items[at]))
            q->list.items[at] = q->list.items[--q->list.n];
}

void global_quorum_on_vote_frame(int i, int remote, struct message m)
{
    for (struct client *c = world.clients; c < world.clients + world.n_clients; c++)
        if (c->quorum && c->site == i)
            region_quorum_on_vote(c->quorum, site_name(remote), m.poll.id, m.bytes);
}

/* ---- the oracle ---- */

static bool behind(int w, int floor)
{
    return floor >= 0 && (w < 0 || write_greater(&world.writes[floor], &world.writes[w]));
}

/* The oldest deletion that explains why the key is absent; -1: none does. */
static int deletion_since(int key, int floor)
{
    int oldest = -1;
    for (const struct client *c = world.clients; c < world.clients + world.n_clients; c++)
        if (c->text[0] == '-' && c->write >= 0 && key_of(c) == key && !behind(c->write, floor) &&
            (oldest < 0 || behind(c->write, oldest)))
            oldest = c->write;
    return oldest;
}

static void check_majority(int i, int w)
{
    const struct region_table *t = regions_current_table(site_table(i));
    size_t have = 0;
    for (size_t k = 0; k < t->n_regions; k++)
        have += set_has(&world.sites[site_of(t->regions[k].name)].disk.known, w);
    MUST(have > t->n_regions / 2, "P10");
}

static void check_answer(const struct client *c)
{
    int key = key_of(c), w = c->write >= 0 ? c->write : c->saw;
    if (w >= 0 && !world.forgetful)
        check_majority(c->site, w);
    if (w < 0 && c->floor >= 0)
        w = deletion_since(key, c->floor);
    if (!world.forgetful && !world.restamped)
        MUST(!behind(w, c->floor), "P10");
    if (w >= 0 && !behind(w, world.floors[key] - 1))
        world.floors[key] = w + 1;
}

/* What was acknowledged outlives any one region, unless a later write has replaced it. */
void quorum_check_end(void)
{
    for (int i = 0; i < world.n_sites; i++)
        for (int key = 0; key < QUORUM_KEYS && site_in(i, 1); key++) {
            int floor = world.floors[key] - 1, w = shown(i, keys[key]);
            MUST(!behind(w >= 0 ? w : deletion_since(key, floor), floor), "P10");
        }
}

/* ---- clients ---- */

static void end(struct client *c, enum global_quorum_step outcome)
{
    trace("%c: quorum request %d on %s: outcome %d, wrote w%d, saw w%d, floor w%d", 'a' + c->site,
          (int)(c - world.clients), c->text, outcome, c->write, c->saw, c->floor);
    region_quorum_request_close(c->quorum);
    c->quorum = NULL;
    c->outcome = outcome;
    MUST(outcome != REGION_QUORUM_UNREACHABLE || c->write < 0, "P10");
    if (outcome == REGION_QUORUM_DONE && !c->refused)
        check_answer(c);
}

static void run_request(struct client *c)
{
    site_flush(c->site);
    world.sites[c->site].skew_ms += c->step_ms;
    c->saw = shown(c->site, keys[key_of(c)]);
    if (!c->reads) {
        MUST(c->write < 0, "P10");
        world.request = c->id;
        c->write = transact(c->site, &c->text, 1);
        world.request = NULL;
        c->refused = c->write < 0 && (c->text[0] != '-' || c->saw >= 0);
    }
    region_quorum_on_executed(c->quorum, true, world.now_ms);
}

static void step(struct client *c)
{
    enum global_quorum_step next = region_quorum_advance_request(c->quorum, world.now_ms);
    if (next == REGION_QUORUM_RUN)
        c->run_at_ms = world.now_ms + c->pause_ms;
    if (c->run_at_ms == world.now_ms) {
        c->run_at_ms = 0;
        run_request(c);
        step(c);
    } else if (next > REGION_QUORUM_RUN) {
        end(c, next);
    }
}

struct client *quorum_request(int i, const char *text, struct client how)
{
    CHECK(world.n_clients < CLIENTS_MAX);
    struct client *c = &world.clients[world.n_clients++];
    struct region_voters voters = { c, line_to, send_poll, &world.last_poll };
    *c = how;
    c->site = i;
    c->text = text;
    c->write = c->saw = -1;
    c->floor = world.floors[key_of(c)] - 1;
    memcpy(c->id, &world.n_clients, sizeof(world.n_clients));
    struct span key = span_text(keys[key_of(c)]);
    struct kv_op op = c->reads         ? (struct kv_op){ .type = KV_OP_RANGE, .range.key = key }
                      : text[0] == '-' ? (struct kv_op){ .type = KV_OP_DELETE, .del.key = key }
                                       : (struct kv_op){ .type = KV_OP_PUT, .put.key = key };
    struct global_quorum_requirement need = region_quorum_requirement_for_op(site_state(i), &op);
    c->quorum = region_quorum_request_open(
        world.sites[i].sync, &voters, 1, c->whole ? (struct global_quorum_requirement){ 0 } : need,
        c->reads ? NULL : c->id, world.now_ms);
    trace("%c: quorum request %d begins", 'a' + i, world.n_clients - 1);
    step(c);
    return c;
}

void quorum_random(int i)
{
    static const char *const deletions[QUORUM_KEYS] = { "-r/q", "-r/u", "-h/q" };
    int key = pick(2) ? 0 : pick(QUORUM_KEYS);
    bool reads = pick(2);
    quorum_request(i, !reads && !pick(5) ? deletions[key] : keys[key],
                   (struct client){ .reads = reads,
                                    .whole = !pick(5),
                                    .pause_ms = reads && !pick(3) ? TICK_MS * pick(10) : 0 });
}

void quorum_tick(int i)
{
    for (int requester = 0; requester < world.n_sites; requester++)
        answer_polls(i, requester);
    for (struct client *c = world.clients; c < world.clients + world.n_clients; c++)
        if (c->quorum && c->site == i)
            step(c);
}

void quorum_abort(int i)
{
    for (struct client *c = world.clients; c < world.clients + world.n_clients; c++)
        if (c->quorum && c->site == i)
            end(c, REGION_QUORUM_UNKNOWN);
}
