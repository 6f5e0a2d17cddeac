/* One region: its log, its outbox, its leader, and what can happen to its disk. */
#include "sim.h"
#include "core/region/state_int.h"
#include "core/region/table/table_int.h"

struct span site_name(int i)
{
    return span_of(&"abcdefgh"[i], 1);
}

int site_of(struct span name)
{
    CHECK(name.len == 1);
    return name.data[0] - 'a';
}

int64_t site_wall_ms(int i)
{
    return 1800000000000 + world.now_ms + world.sites[i].skew_ms;
}

struct region_state *site_state(int i)
{
    return world.sites[i].machine.region;
}

struct regions *site_table(int i)
{
    return world.sites[i].machine.regions;
}

uint32_t site_groups(int i)
{
    const struct region_table *t = regions_current_table(site_table(i));
    return t ? (uint32_t)t->n_groups : 0;
}

bool site_in(int i, uint32_t group)
{
    const struct region_table *t = regions_current_table(site_table(i));
    return world.sites[i].alive && t && region_is_in_replication_group(t, site_name(i), group);
}

/* ---- the outbox ---- */

static struct stream *stream_of(int i, uint32_t group, uint64_t origin)
{
    struct disk *d = &world.sites[i].disk;
    for (struct stream *s = d->streams; s < d->streams + d->n_streams; s++)
        if (s->group == group && s->origin == origin)
            return s;
    CHECK(d->n_streams < sizeof(d->streams) / sizeof(*d->streams));
    d->streams[d->n_streams] = (struct stream){ .group = group, .origin = origin };
    return &d->streams[d->n_streams++];
}

const struct stored *site_stored(int i, uint32_t group, uint64_t origin, uint64_t number,
                                 bool whole)
{
    const struct stream *s = stream_of(i, group, origin);
    const struct stored *r = s->newest;
    while (r && r->record.number > number)
        r = r->before;
    return r && r->record.number == number && (!whole || number > s->emptied) ? r : NULL;
}

void site_empty_outbox(int i)
{
    struct disk *d = &world.sites[i].disk;
    trace("%c: outbox emptied", 'a' + i);
    for (struct stream *s = d->streams; s < d->streams + d->n_streams; s++)
        s->emptied = s->newest ? s->newest->record.number : 0;
}

static void fill_outbox(int i)
{
    struct site *site = &world.sites[i];
    size_t n;
    const struct region_applied_record *w = region_last_applied_records(site_state(i), &n);
    for (size_t j = 0; site->jumps != region_count_replication_position_jumps(site_state(i)) &&
                       j < site->disk.n_streams;
         j++) {
        struct stream *s = &site->disk.streams[j];
        uint64_t applied =
            version_vector_get(region_applied_version_vector(site_state(i), s->group), s->origin);
        while (s->newest && s->newest->record.number > applied)
            s->newest = s->newest->before;
    }
    site->jumps = region_count_replication_position_jumps(site_state(i));
    for (; n > 0; n--, w++) {
        struct stream *s = stream_of(i, w->group, w->origin);
        struct stored *r = ARENA_NEW(&world.arena, struct stored);
        MUST(!s->newest || s->newest->record.number < w->number, "P5");
        MUST(w->bytes.len <= REGION_RECORD_BYTES_MAX, "P16");
        *r = (struct stored){ s->newest, *w, region_add_record_to_chain_hash(w->chain, w->bytes) };
        r->record.bytes = arena_copy(&world.arena, w->bytes);
        s->newest = r;
        oracle_record(i, w);
    }
}

/* ---- the log ---- */

static void trace_command(int i, const struct region_command *c, const struct reply *reply)
{
    static const char *const kinds[REGION_DO_KINDS] = {
        "",        "change", "word",    "clock",   "record",      "move",     "drain",
        "restamp", "stable", "reissue", "compare", "entry",       "joined",   "repair",
        "forked",  "origin", "resume",  "purge",   "auth groups", "leftover", "cancel restamp"
    };
    const struct region_table *t = regions_current_table(site_table(i));
    if (c->kind == REGION_DO_CLOCK || c->kind == REGION_DO_RECORD)
        return;
    trace("%c: %s group %u source %c: %s; epoch %d%s", 'a' + i, kinds[c->kind], c->group,
          'a' + world.sites[i].source, err_code(reply->err), t ? (int)t->epoch : 0,
          regions_proposed_table(site_table(i)) ? " and a proposal" : "");
}

static struct reply apply(int i, struct span command)
{
    struct site *s = &world.sites[i];
    const struct kv_change *changes;
    struct reply reply;
    struct request r;
    size_t n;
    uint64_t index = s->machine.applied_index + 1;
    arena_reset(&world.scratch);
    if (s->twin.kv)
        CHECK(!machine_apply(&s->twin, index, 1, command, 0, &world.scratch, &reply, &changes, &n));
    CHECK(!machine_apply(&s->machine, index, 1, command, 0, &world.scratch, &reply, &changes, &n));
    CHECK(!machine_command_read(command, &world.scratch, &r) && reply.err != ERR_CORRUPT);
    if (r.type == REQUEST_REGION)
        trace_command(i, &r.region, &reply);
    fill_outbox(i);
    oracle_applied(i, changes, n);
    if (r.type == REQUEST_REGION && r.region.kind == REGION_DO_JOINED && !reply.err)
        oracle_joined(i, r.region.group);
    return reply;
}

static struct span encode(const struct request *r, int64_t now_ms)
{
    struct buf b;
    buf_open(&b, &world.heap);
    machine_command(r, now_ms, 1, &b);
    struct span bytes = arena_copy(&world.arena, buf_all(&b));
    buf_close(&b);
    return bytes;
}

static void append(int i, struct region_command c, bool of_sync)
{
    struct request r = { .type = REQUEST_REGION, .region = c };
    queue_push(&world.sites[i].log, (struct message){ .kind = of_sync ? SYNC_COMMAND : COMMAND,
                                                      .bytes = encode(&r, site_wall_ms(i)) });
}

void site_queue(int i, struct region_command c)
{
    c.cluster = c.kind <= REGION_DO_CLOCK ? world.sites[i].cluster : 0;
    append(i, c, false);
}

static void commit(int i, size_t most)
{
    struct site *s = &world.sites[i];
    for (; most > 0 && s->log.at < s->log.list.n; most--) {
        struct message m = s->log.list.items[s->log.at++];
        apply(i, m.bytes);
        if (m.kind == SYNC_COMMAND)
            region_sync_on_proposal_finished(s->sync);
    }
}

void site_flush(int i)
{
    commit(i, SIZE_MAX);
}

struct reply site_request(int i, struct request r)
{
    if (site_state(i))
        site_queue(i, (struct region_command){ .kind = REGION_DO_CLOCK });
    site_flush(i);
    return apply(i, encode(&r, site_wall_ms(i) + world.sites[i].member_skew_ms));
}

enum err site_command(int i, struct region_command c)
{
    c.cluster = world.sites[i].cluster;
    return site_request(i, (struct request){ .type = REQUEST_REGION, .region = c }).err;
}

int64_t site_compact(int i, int keep_versions)
{
    int64_t newest = kv_revision(world.sites[i].machine.kv);
    int64_t limit = region_max_compactable_revision(site_state(i));
    struct request r = { .type = REQUEST_COMPACT };
    r.compact.revision = newest < limit ? newest : limit;
    r.compact.keep_versions = keep_versions;
    site_request(i, r);
    return kv_compact_revision(world.sites[i].machine.kv);
}

void site_compact_when_full(int i, int keep_versions)
{
    struct request r = { .type = REQUEST_COMPACT };
    r.compact.revision = kv_revision(world.sites[i].machine.kv);
    r.compact.keep_versions = keep_versions;
    site_request(i, r);
}

/* ---- the leader ---- */

static int index_of(const void *site)
{
    return (int)((const struct site *)site - world.sites);
}

static bool io_propose(void *site, const struct region_command *c)
{
    struct site *s = site;
    if (s->refuses_next_repair && c->kind == REGION_DO_REPAIR) {
        s->refuses_next_repair = false;
        s->refused++;
        return false;
    }
    append(index_of(site), *c, true);
    return true;
}

static void io_ask(void *site, struct span region, struct span question)
{
    ((struct site *)site)->source = site_of(region);
    send_message(index_of(site), site_of(region),
                 (struct message){ .kind = QUESTION, .bytes = question });
}

static bool io_chain(void *site, uint32_t group, uint64_t origin, uint64_t number, uint64_t *out)
{
    const struct stored *r = site_stored(index_of(site), group, origin, number, false);
    *out = r ? r->after : 0;
    return r != NULL;
}

static void lead(int i)
{
    struct site *s = &world.sites[i];
    world.settings.seed = prng_next(&world.random);
    s->sync =
        region_sync_open(&world.heap, &s->machine.region,
                         &(struct region_io){ s, io_propose, io_ask, io_chain }, &world.settings);
    for (int j = 0; j < SITES; j++)
        s->sources[j] = anti_entropy_server_open(s->sync, site_name(j));
    if (site_state(i) && region_cluster_id(site_state(i)) != s->cluster)
        region_sync_on_backup_restored(s->sync);
    if (site_state(i))
        site_command(i, (struct region_command){ .kind = REGION_DO_CLOCK });
    region_sync_on_leadership_change(s->sync, true);
}

/* Its connections end with it. */
static void step_down(int i)
{
    struct site *s = &world.sites[i];
    quorum_abort(i);
    s->n_subscriptions = 0;
    for (int j = 0; j < SITES; j++) {
        bool out = world.links[i][j].cut, in = world.links[j][i].cut;
        cut(i, j);
        world.links[i][j].cut = out;
        world.links[j][i].cut = in;
        anti_entropy_server_close(s->sources[j]);
    }
    region_sync_close(s->sync);
    s->sync = NULL;
    s->log.at = s->log.list.n;
}

void site_elect(int i)
{
    trace("%c: new leader", 'a' + i);
    commit(i, (size_t)pick(4));
    step_down(i);
    lead(i);
}

void site_tick(int i)
{
    struct site *s = &world.sites[i];
    struct buf answer;
    commit(i, world.jitter && !pick(3) ? (size_t)pick(3) : SIZE_MAX);
    for (; s->refused; s->refused--)
        region_sync_on_proposal_finished(s->sync);
    size_t before = s->log.list.n - s->log.at;
    while (region_sync_run_leader_tasks(s->sync, world.now_ms, site_wall_ms(i)))
        ;
    MUST(s->log.list.n - s->log.at - before <= REGION_SYNC_WINDOW, "P9");
    buf_open(&answer, &world.heap);
    for (int j = 0; j < world.n_sites; j++) {
        buf_reset(&answer);
        while (anti_entropy_continue_reply(s->sources[j], world.now_ms, &answer))
            ;
        if (answer.len)
            send_message(i, j, (struct message){ .kind = ANSWER, .bytes = buf_all(&answer) });
    }
    buf_close(&answer);
    quorum_tick(i);
    kv_compact_step(s->machine.kv, 3);
}

/* ---- the disk ---- */

static struct span save(struct machine *m)
{
    struct buf all, piece;
    buf_open(&all, &world.heap);
    buf_open(&piece, &world.heap);
    struct machine_save *s = machine_save_open(m, &world.heap);
    for (bool more = true; more; buf_reset(&piece)) {
        more = machine_save_step(s, 1 << 20, &piece);
        buf_sized(&all, buf_all(&piece));
    }
    machine_save_close(s);
    struct span bytes = arena_copy(&world.arena, buf_all(&all));
    buf_close(&all);
    buf_close(&piece);
    return bytes;
}

static void load(struct machine *m, struct span bytes)
{
    struct span piece;
    machine_open(m, &world.heap);
    while (span_sized(&bytes, SIZE_MAX, &piece))
        MUST(machine_load(m, piece) == ERR_OK, "P12");
    MUST(machine_load_end(m) == ERR_OK, "P12");
    MUST(!m->regions || m->regions->restore_rules == (m->level >= MACHINE_LEVEL_RESTORES), "P12");
    MUST(!m->region ||
             m->region->features.data_loss_recovery == (m->level >= MACHINE_LEVEL_RECOVERY),
         "P12");
}

static void end_twin(struct site *s)
{
    if (!s->twin.kv)
        return;
    MUST(span_equal(save(&s->machine), save(&s->twin)), "P12");
    machine_close(&s->twin);
}

void site_checkpoint(int i)
{
    struct site *s = &world.sites[i];
    end_twin(s);
    load(&s->twin, save(&s->machine));
}

void site_restart(int i)
{
    struct site *s = &world.sites[i];
    struct span checkpoint = save(&s->machine);
    trace("%c: restarted", 'a' + i);
    end_twin(s);
    step_down(i);
    machine_close(&s->machine);
    load(&s->machine, checkpoint);
    lead(i);
}

void site_backup(int i)
{
    struct site *s = &world.sites[i];
    trace("%c: backup", 'a' + i);
    s->backup = save(&s->machine);
    s->backup_disk = s->disk;
}

void site_set_back(int i, bool restored)
{
    struct site *s = &world.sites[i];
    trace("%c: %s", 'a' + i, restored ? "restored" : "disk set back");
    oracle_disk_lost(i, &s->backup_disk.known);
    world.forgetful = true;
    end_twin(s);
    machine_close(&s->machine); /* under the pins of its leader, as a checkpoint does */
    step_down(i);
    load(&s->machine, s->backup);
    s->disk = s->backup_disk;
    s->jumps = region_count_replication_position_jumps(site_state(i));
    if (restored) {
        s->disk.n_streams = 0;
        s->cluster = prng_next(&world.random);
    }
    lead(i);
}

void site_kill(int i)
{
    trace("%c: lost for good", 'a' + i);
    oracle_disk_lost(i, &(struct write_set){ 0 });
    quorum_abort(i);
    world.sites[i].alive = false;
    isolate(i);
}

void site_open(int i, uint8_t cluster_version)
{
    struct site *s = &world.sites[i];
    s->alive = true;
    s->cluster = prng_next(&world.random);
    machine_open(&s->machine, &world.heap);
    lead(i);
    struct request r = { .type = REQUEST_LEVEL, .level = cluster_version };
    CHECK(!site_request(i, r).err);
}

void site_close(int i)
{
    struct site *s = &world.sites[i];
    step_down(i);
    end_twin(s);
    machine_close(&s->machine);
    VEC_CLOSE(&s->log.list, &world.heap);
}
