/* The network between regions, time, and what operators do. */
#include <stdio.h>
#include "sim.h"
#include "wire/json/json.h"

struct world world;
bool tracing;

void trace(const char *format, ...)
{
    va_list args;
    if (!tracing)
        return;
    va_start(args, format);
    printf("%6d ", (int)world.now_ms);
    vprintf(format, args);
    putchar('\n');
    va_end(args);
}

int pick(int n)
{
    return (int)prng_below(&world.random, (uint64_t)n);
}

void world_open(uint64_t seed, struct region_settings settings)
{
    memset(&world, 0, sizeof(world));
    world.random.state = seed;
    world.settings = settings;
    world.n_sites = E + 1;
    alloc_heap(&world.heap);
    jsonr_use(&world.heap);
    arena_open(&world.arena, &world.heap);
    arena_open(&world.scratch, &world.heap);
    for (int i = 0; i < world.n_sites; i++) {
        site_open(i, MACHINE_LEVEL);
    }
}

void world_grow(const char *hubs)
{
    world.hubs = hubs;
    while (world.n_sites < SITES)
        site_open(world.n_sites++, MACHINE_LEVEL);
}

void world_set_cluster_version(uint8_t version)
{
    world.old_table = version < MACHINE_LEVEL_RECOVERY;
    for (int i = 0; i < world.n_sites; i++) {
        site_close(i);
        memset(&world.sites[i], 0, sizeof(world.sites[i]));
        site_open(i, version);
    }
}

void world_close(void)
{
    for (int i = 0; i < world.n_sites; i++) {
        site_close(i);
    }
    for (int i = 0; i < SITES * SITES; i++) {
        VEC_CLOSE(&world.links[i / SITES][i % SITES].queue.list, &world.heap);
        VEC_CLOSE(&world.links[i / SITES][i % SITES].polls.list, &world.heap);
    }
    arena_close(&world.arena);
    arena_close(&world.scratch);
    MUST(world.heap.used == 0, "P9");
}

/* ---- links ---- */

void queue_push(struct queue *q, struct message m)
{
    if (q->at == q->list.n)
        q->at = q->list.n = 0;
    VEC_PUSH(&q->list, &world.heap, m);
}

void send_message(int from, int to, struct message m)
{
    struct link *l = &world.links[from][to];
    if (l->cut)
        return;
    m.sent_ms = world.now_ms;
    m.due_ms = world.now_ms + l->delay_ms;
    m.bytes = arena_copy(&world.arena, m.bytes);
    queue_push(&l->queue, m);
}

static void hang_up(int a, int b)
{
    world.links[a][b].hang_ups++;
    world.links[b][a].hang_ups++;
    if (world.sites[a].sync)
        region_sync_on_disconnect(world.sites[a].sync, site_name(b));
    if (world.sites[b].sync)
        region_sync_on_disconnect(world.sites[b].sync, site_name(a));
}

void cut_one_way(int from, int to)
{
    struct link *l = &world.links[from][to];
    l->cut = true;
    l->greeted = false;
    l->queue.at = l->queue.list.n;
    l->polls.list.n = 0;
    hang_up(from, to);
}

void cut(int a, int b)
{
    cut_one_way(a, b);
    cut_one_way(b, a);
}

void isolate(int i)
{
    for (int j = 0; j < world.n_sites; j++) {
        cut(i, j);
    }
}

void mend(int a, int b)
{
    struct link *there = &world.links[a][b], *back = &world.links[b][a];
    if (there->cut || back->cut)
        hang_up(a, b);
    there->cut = back->cut = !world.sites[a].alive || !world.sites[b].alive;
    there->slow = back->slow = false;
}

void heal(void)
{
    for (int i = 0; i < world.n_sites * world.n_sites; i++)
        mend(i / world.n_sites, i % world.n_sites);
}

static bool knows(int i, int other)
{
    const struct region_table *t = regions_current_table(site_table(i)),
                              *next = regions_proposed_table(site_table(i));
    return (t && region_find_index_by_name(t, site_name(other)) >= 0) ||
           (next && region_find_index_by_name(next, site_name(other)) >= 0);
}

static void speak(int from, int to)
{
    struct link *l = &world.links[from][to];
    uint64_t version = regions_get_gossip_sequence_number(site_table(from));
    bool news = version != l->version || !l->greeted;
    struct buf b;
    if (!regions_local_writer_id(site_table(from)) || !(knows(from, to) || knows(to, from)))
        return;
    buf_open(&b, &world.heap);
    if (news || world.now_ms % 2000 == 0) {
        regions_gossip_encode(site_table(from), site_name(to), &b);
        send_message(from, to, (struct message){ .kind = WORD, .bytes = buf_all(&b) });
    }
    if (news || (world.now_ms / TICK_MS + from) % 5 == 0) {
        buf_reset(&b);
        region_encode_heartbeat(site_state(from), site_name(to), &b);
        send_message(from, to, (struct message){ .kind = BEAT, .bytes = buf_all(&b) });
    }
    l->version = version;
    buf_close(&b);
}

static void deliver(int from, int to, struct message m)
{
    enum { QUESTION_OPEN = 2 };
    struct site *s = &world.sites[to];
    bool news;
    if (m.kind == WORD) {
        enum err err = regions_gossip_validate(site_table(to), m.bytes, &world.scratch, &news);
        if (err)
            trace("%c: word of %c: %s", 'a' + to, 'a' + from, err_code(err));
        if (news)
            site_queue(
                to, (struct region_command){ .kind = REGION_DO_GOSSIP,
                                             .number = region_sync_find_diverged(s->sync, m.bytes),
                                             .bytes = m.bytes });
    } else if (m.kind == BEAT) {
        CHECK(region_sync_on_heartbeat(s->sync, site_name(from), m.bytes, world.now_ms) == ERR_OK);
        region_sync_set_time_of_peer_heartbeat(s->sync, site_name(from), m.sent_ms);
        world.links[from][to].greeted = true;
        world.links[from][to].heard_ms = world.now_ms;
    } else if (m.kind == POLL) {
        VEC_PUSH(&world.links[from][to].polls.list, &world.heap, m);
    } else if (m.kind == VOTE) {
        global_quorum_on_vote_frame(to, from, m);
    } else if (m.kind == QUESTION) {
        if (m.bytes.data[0] == QUESTION_OPEN)
            world.sites[from].pinned[to] = s->disk.known;
        anti_entropy_server_on_request(s->sources[from], m.bytes, world.now_ms);
    } else {
        region_sync_on_anti_entropy_reply(s->sync, site_name(from), m.bytes);
    }
}

static uint64_t last_applied(const void *state, uint32_t group, uint64_t origin)
{
    return version_vector_get(region_applied_version_vector(state, group), origin);
}

/* Asks region_record_must_wait as a leader does, both with and without other
 * records in flight. */
static enum region_admission admit(int to, const struct region_applied_record *w,
                                   const struct region_record *r)
{
    const struct region_state *s = site_state(to);
    struct region_received_record a = {
        w->group, w->origin, w->chain, r, site_wall_ms(to), NULL, s
    };
    enum region_admission idle = region_record_must_wait(s, &a);
    bool due = region_predict_apply(s, w->group, w->origin, w->chain, r) == REGION_APPLIED &&
               !region_ms_to_wait_for_future_timestamp(s, r->hlc, a.wall_ms);
    a.proposed = last_applied;
    MUST(due == (idle == REGION_PROPOSE) &&
             (!due || region_record_must_wait(s, &a) == REGION_PROPOSE),
         "P16");
    return idle;
}

/* Records go into the log whether or not they are due: the state machine must judge. */
static void stream(int from, int to, uint32_t group, struct region_record_id has)
{
    uint64_t next =
        version_vector_get(region_applied_version_vector(site_state(to), group), has.origin) + 1;
    uint64_t end = next + (world.jitter ? (uint64_t)pick(4) : 1000);
    struct subscription *via = world.hubs ? hubs_subscription(to, group, has.origin) : NULL;
    if (via && via->source != from)
        return;
    for (uint64_t number = next; number <= has.number && number < end; number++) {
        const struct stored *s = site_stored(from, group, has.origin, number, true);
        struct region_record r;
        if (number == next && (!s || s->record.chain != region_applied_chain_hash(
                                                            site_state(to), group, has.origin))) {
            region_sync_mark_peer_log_unavailable(world.sites[to].sync, site_name(from), group);
            if (via) {
                replication_source_on_records_missing(&via->relay, world.now_ms);
                via->source = -1;
            }
        }
        if (!s)
            return;
        CHECK(region_record_decode(s->record.bytes, &world.scratch, &r) == ERR_OK);
        if (via)
            replication_source_on_records_received(&via->relay);
        if (admit(to, &s->record, &r) != REGION_PROPOSE &&
            region_ms_to_wait_for_future_timestamp(site_state(to), r.hlc, site_wall_ms(to)))
            return;
        world.links[from][to].records++;
        site_queue(to, (struct region_command){ .kind = REGION_DO_RECORD,
                                                .group = group,
                                                .origin = has.origin,
                                                .chain = s->record.chain,
                                                .bytes = s->record.bytes });
    }
}

static void link_tick(int from, int to)
{
    struct link *l = &world.links[from][to];
    speak(from, to);
    while (l->queue.at < l->queue.list.n && l->queue.list.items[l->queue.at].due_ms <= world.now_ms)
        deliver(from, to, l->queue.list.items[l->queue.at++]);
    if (l->slow || !l->greeted || !world.links[to][from].greeted)
        return;
    for (uint32_t group = 1; group <= site_groups(from); group++) {
        const struct version_vector *has = region_applied_version_vector(site_state(from), group);
        if (version_vector_dominates(region_applied_version_vector(site_state(to), group), has) ||
            !region_sync_may_send_records_to(world.sites[from].sync, site_name(to), group) ||
            !region_sync_may_accept_records_from(world.sites[to].sync, site_name(from), group))
            continue;
        for (size_t i = 0; i < has->n; i++)
            stream(from, to, group, has->items[i]);
    }
}

void run(int64_t ms)
{
    for (; ms > 0; ms -= TICK_MS) {
        world.now_ms += TICK_MS;
        for (int i = 0; i < world.n_sites; i++) {
            if (world.hubs && world.sites[i].alive)
                hubs_tick(i);
            for (int from = 0; from < world.n_sites; from++) {
                if (from != i && !world.links[from][i].cut)
                    link_tick(from, i);
            }
            if (world.sites[i].alive)
                site_tick(i);
        }
        arena_reset(&world.scratch);
        oracle_step();
    }
}

/* ---- operators ---- */

static enum err command_of(int i, uint8_t kind, struct buf *b)
{
    enum err err = site_command(i, (struct region_command){ .kind = kind, .bytes = buf_all(b) });
    buf_close(b);
    return err;
}

enum err change(int i, struct region_change c)
{
    struct buf b;
    c.urls = &SPAN("http://region.test:2380");
    c.n_urls = 1;
    trace("%c: asks for change %d of '%c'", 'a' + i, c.kind, c.name.len ? c.name.data[0] : ' ');
    buf_open(&b, &world.heap);
    region_change_encode(&c, &b);
    return command_of(i, REGION_DO_CHANGE, &b);
}

enum err add_region(int at, int i)
{
    return change(at, (struct region_change){ .kind = REGION_CHANGE_ADD, .name = site_name(i) });
}

enum err remove_region(int at, int i, bool force)
{
    world.branched = true;
    return change(at, (struct region_change){
                          .kind = REGION_CHANGE_REMOVE, .name = site_name(i), .force = force });
}

enum err share(int i, const char *prefix, enum region_kind kind)
{
    return change(i, (struct region_change){ .kind = REGION_CHANGE_RULE,
                                             .prefix = span_text(prefix),
                                             .rule_kind = (uint8_t)kind });
}

enum err move_home(int at, const char *prefix, int to)
{
    struct region_home_move m = { at == to ? REGION_MOVE_FORCE : REGION_MOVE_HAND,
                                  span_text(prefix), site_name(to) };
    struct buf b;
    trace("%c: moves %s to %c", 'a' + at, prefix, 'a' + to);
    buf_open(&b, &world.heap);
    region_home_move_encode(&m, &b);
    return command_of(at, REGION_DO_MOVE, &b);
}

void federate(int n)
{
    const struct span pair[] = { site_name(A), site_name(B) };
    CHECK(!change(A, (struct region_change){ .kind = REGION_CHANGE_FOUND,
                                             .id = 7,
                                             .name = pair[0],
                                             .upgraded = !world.old_table }));
    CHECK(!share(A, "r/", REGION_REPLICATED) && !share(A, "h/", REGION_HOME));
    if (world.typed)
        types_share();
    for (int i = B; i < n; i++) {
        CHECK(!add_region(A, i));
        run(3 * TICK_MS);
    }
    if (n > 1)
        CHECK(!change(A, (struct region_change){ .kind = REGION_CHANGE_RULE,
                                                 .prefix = SPAN("p/"),
                                                 .rule_kind = REGION_REPLICATED,
                                                 .names = pair,
                                                 .n_names = 2 }));
    settle();
}
