/* Directed cases: histories that random runs seldom find. After each one the regions are healed,
 * and must end equal with every write accounted for. */
#include <stdio.h>
#include "sim.h"

static uint64_t origin(int i)
{
    return regions_local_writer_id(site_table(i));
}

static uint64_t epoch(int i)
{
    return regions_current_table(site_table(i))->epoch;
}

static struct kv *store(int i)
{
    return world.sites[i].machine.kv;
}

static enum err try_put(int i, const char *key)
{
    return site_request(i, (struct request){ .type = REQUEST_PUT, .put.key = span_text(key) }).err;
}

static void put_many(int i, const char *prefix, int n)
{
    char key[32];
    for (int j = 0; j < n; j++) {
        snprintf(key, sizeof(key), "%s%d", prefix, j);
        put(i, key);
    }
}

static void all_have_k(int n)
{
    federate(n);
    put(A, "r/k");
    settle();
}

/* ---- comparisons ---- */

static void one_revision(void)
{
    all_have_k(2);
    isolate(B);
    put(A, "r/x");
    site_empty_outbox(A);
    heal();
    UNTIL(region_is_catching_up(site_state(B), 1));
    int w = put(A, "r/w");
    put(A, "-r/x");
    settle();
    HOLDS(shown(B, "r/w") == w);
}

static void tombstones_travel(void)
{
    all_have_k(3);
    isolate(C);
    isolate(B);
    put(C, "r/k");
    run(TICK_MS);
    put(A, "-r/k");
    site_empty_outbox(A);
    mend(A, B);
    run(4000);
    mend(B, C);
    run(2000);
    HOLDS(shown(B, "r/k") < 0);
}

static void repair(void)
{
    all_have_k(2);
    int x = put(A, "r/x");
    settle();
    world.branched = true;
    ((struct kv_version *)(uintptr_t)kv_get(store(B), SPAN("r/x"), 0))->value[0] = '?';
    world.links[A][B].slow = true;
    int y = put(A, "r/y");
    region_sync_schedule_repair(world.sites[B].sync, site_name(A));
    run(2000);
    HOLDS(shown(B, "r/y") < 0);
    settle();
    HOLDS(shown(B, "r/x") == x && shown(B, "r/y") == y);
    HOLDS(region_get_stats(site_state(B)).repaired == 1 &&
          region_get_stats(site_state(B)).conflicts == 1);
}

static void half_joined(void)
{
    federate(3);
    isolate(A);
    int x = put(A, "r/x");
    site_empty_outbox(A);
    mend(A, B);
    world.links[A][B].delay_ms = 500;
    UNTIL(shown(B, "r/x") == x);
    isolate(A);
    HOLDS(region_is_catching_up(site_state(B), 1));
    put(B, "r/y");
    run(3000);
    HOLDS(shown(C, "r/y") < 0);
}

/* B begins to compare with A, and finishes with C, which lacks A's last record. */
static void second_source_is_behind(void)
{
    federate(3);
    isolate(B);
    int x = put(A, "r/x");
    UNTIL(shown(C, "r/x") == x);
    cut(A, C);
    site_empty_outbox(A);
    site_empty_outbox(C);
    int later = put(A, "r/later");
    mend(A, B);
    world.links[A][B].delay_ms = 500;
    UNTIL(region_is_catching_up(site_state(B), 1));
    cut(A, B);
    uint64_t jumps = region_count_replication_position_jumps(site_state(B));
    mend(B, C);
    UNTIL(region_count_replication_position_jumps(site_state(B)) != jumps);
    HOLDS(region_is_catching_up(site_state(B), 1) && shown(B, "r/later") < 0);
    settle();
    HOLDS(shown(B, "r/later") == later);
}

static void losers_of_a_comparison(void)
{
    federate(2);
    isolate(B);
    int lost = put(B, "r/k");
    run(TICK_MS);
    int won = put(A, "r/k");
    site_empty_outbox(A);
    site_empty_outbox(B);
    heal();
    world.links[B][A].slow = true;
    UNTIL(shown(B, "r/k") == won && !region_is_catching_up(site_state(B), 1));
    settle();
    HOLDS(shown(A, "r/k") == won && has_conflict(A, lost, "concurrent"));
}

/* ---- the table ---- */

static void writes_too_early(void)
{
    all_have_k(2);
    cut(A, B);
    HOLDS(!add_region(A, C));
    put(A, "-r/k");
    run(5000);
    HOLDS(try_put(C, "r/k") == ERR_REGION_JOINING);
    settle();
    put(C, "r/k");
}

static void two_join(void)
{
    all_have_k(2);
    uint64_t before = epoch(A);
    HOLDS(!add_region(A, C) && !add_region(B, D));
    settle();
    HOLDS(epoch(A) == before + 1 && site_in(C, 1) != site_in(D, 1));
    HOLDS(!add_region(A, site_in(C, 1) ? D : C));
    settle();
    isolate(D);
    put(D, "r/k");
    run(TICK_MS);
    put(C, "-r/k");
    run(4000);
    HOLDS(region_count_tombstones(site_state(C)) == 1);
}

static void expelled_tail(void)
{
    all_have_k(3);
    isolate(C);
    put(C, "r/k");
    run(TICK_MS);
    put(A, "-r/k");
    UNTIL(shown(B, "r/k") < 0);
    world.links[A][B].slow = true;
    mend(A, C);
    run(1000);
    site_kill(C);
    HOLDS(!remove_region(A, C, false));
    run(2800);
    HOLDS(region_count_tombstones(site_state(B)) == 1);
    settle();
    HOLDS(shown(B, "r/k") < 0);
}

static void end_needs_all(void)
{
    federate(4);
    uint64_t before = epoch(A);
    isolate(C);
    isolate(D);
    mend(C, D);
    int y = put(C, "r/y");
    UNTIL(shown(D, "r/y") == y);
    site_kill(C);
    HOLDS(!remove_region(A, C, false));
    run(3000);
    HOLDS(epoch(A) == before);
    settle();
    HOLDS(shown(A, "r/y") == y);
}

static void old_origin_after_expulsion(void)
{
    federate(3);
    uint64_t old = origin(C);
    isolate(C);
    HOLDS(!remove_region(A, C, false));
    run(1000);
    int k = put(C, "r/k");
    const struct region_applied_record *r = &site_stored(C, 1, old, 1, true)->record;
    struct request send = {
        .type = REQUEST_REGION,
        .region = { .kind = REGION_DO_RECORD, .group = 1, .origin = old, .bytes = r->bytes }
    };
    HOLDS(site_request(A, send).outcome == REGION_ENDED);
    HOLDS(region_count_lost_records(site_state(A), 1,
                                    region_applied_version_vector(site_state(C), 1)) == 1);
    settle();
    HOLDS(regions_local_region_removal_reason(site_table(C)) == REGION_END_REMOVED &&
          try_put(C, "r/k") == ERR_REGION_ABSENT);
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(origin(C) != old && shown(C, "r/k") < 0 && has_conflict(C, k, "expelled"));
}

static void tombstones_full(void)
{
    world.settings = (struct region_settings){ .tombstones_max = 10, .expel_after_ms = 6000 };
    for (int i = 0; i < world.n_sites; i++) {
        site_elect(i);
    }
    all_have_k(3);
    world.branched = true;
    isolate(C);
    int k = put(C, "r/k");
    put_many(C, "r/c", 12);
    put_many(C, "-r/c", 12);
    put(A, "-r/k");
    put_many(A, "r/a", 12);
    put_many(A, "-r/a", 12);
    run(4000);
    HOLDS(region_count_tombstones(site_state(A)) == 13);
    UNTIL(!region_count_tombstones(site_state(A)));
    HOLDS(regions_current_table(site_table(A))->n_regions == 2 &&
          regions_current_table(site_table(C))->n_regions == 3);
    settle();
    HOLDS(site_in(C, 1) && shown(C, "r/k") < 0 && has_conflict(C, k, "expelled"));
}

static void leaving(void)
{
    all_have_k(3);
    int last = put(C, "r/c"), local = put(C, "l/c");
    HOLDS(!site_command(C, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true }));
    HOLDS(try_put(C, "r/c") == ERR_REGION_DRAINED && remove_region(C, C, false) == ERR_REGION_SELF);
    settle();
    HOLDS(!remove_region(C, C, false));
    settle();
    HOLDS(shown(C, "r/k") < 0 && shown(C, "l/c") == local && shown(A, "r/c") == last);
    HOLDS(!add_region(A, C));
    settle();
    HOLDS(shown(C, "r/c") == last);
}

static void drained_region_publishes_until_it_leaves(void)
{
    struct region_command drain = { .kind = REGION_DO_DRAIN, .flag = true, .number = 1 };
    struct request publish = { .type = REQUEST_PUT, .put.key = SPAN("confman/catalog/c/n/s/0") };
    all_have_k(3);
    HOLDS(!site_command(C, drain));
    site_restart(C);
    HOLDS(try_put(C, "r/c") == ERR_REGION_DRAINED && !site_request(C, publish).err);
    settle();
    HOLDS(remove_region(C, C, false) == ERR_REGION_SELF);
    HOLDS(!site_command(C, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true }));
    HOLDS(!remove_region(C, C, false) && !site_command(C, drain));
    HOLDS(site_request(C, publish).err == ERR_REGION_DRAINED);
    settle();
    HOLDS(!add_region(A, C));
}

static void rebuilt_with_the_same_id(void)
{
    all_have_k(3);
    uint64_t cluster = world.sites[C].cluster;
    int before = put(C, "r/c");
    settle();
    site_close(C);
    world.sites[C] = (struct site){ 0 };
    site_open(C, MACHINE_LEVEL);
    world.sites[C].cluster = cluster;
    HOLDS(!remove_region(A, C, true));
    settle();
    HOLDS(!add_region(A, C));
    settle();
    HOLDS(origin(C) != cluster && shown(C, "r/c") == before);
    put(C, "r/c");
}

static void lost_while_returning(void)
{
    all_have_k(3);
    HOLDS(!remove_region(A, C, false));
    settle();
    cut_one_way(B, C);
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    UNTIL(regions_proposed_table(site_table(B)));
    site_kill(C);
    settle();
    HOLDS(!add_region(A, D));
}

static void split(void)
{
    struct buf word;
    all_have_k(2);
    isolate(B);
    HOLDS(remove_region(B, A, false) != ERR_OK && !remove_region(B, A, true) &&
          !remove_region(A, B, false));
    int a = put(A, "r/x"), b = put(B, "r/x");
    HOLDS(!share(B, "s/", REGION_HOME));
    heal();
    run(3000);
    HOLDS(site_in(A, 1) && site_in(B, 1) && shown(B, "r/x") == b);
    buf_open(&word, &world.heap);
    regions_gossip_encode(site_table(A), site_name(B), &word);
    HOLDS(!site_command(B, (struct region_command){
                               .kind = REGION_DO_GOSSIP, .flag = true, .bytes = buf_all(&word) }));
    buf_close(&word);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(shown(B, "r/x") == a && has_conflict(B, b, "expelled"));
}

/* ---- new origins ---- */

/* B has ten records of A that A has lost. C has none of them. */
static void lose_ten(int regions, bool restored)
{
    all_have_k(regions);
    site_backup(A);
    isolate(C);
    put_many(A, "r/old", 10);
    run(1000);
    world.links[A][B].slow = true;
    put_many(A, "r/lost", restored ? 3 : 0);
    run(1000);
    isolate(A);
    site_set_back(A, restored);
}

static void fork_with(int regions, int writes)
{
    lose_ten(regions, false);
    uint64_t old = origin(A);
    put_many(A, "r/new", writes);
    mend(A, C);
    run(2000);
    HOLDS(regions < 3 || shown(C, "r/new4") >= 0);
    settle();
    HOLDS(origin(A) != old && kv_count(store(A), SPAN("r/"), SPAN("r0")) == 11 + writes);
    HOLDS(!region_get_stats(site_state(A)).conflicts && !region_get_stats(site_state(C)).conflicts);
}

static void disk_set_back_5(void)
{
    fork_with(2, 5);
}

static void disk_set_back_20(void)
{
    fork_with(2, 20);
}

static void branch_given_up(void)
{
    fork_with(3, 20);
}

static void backup_restored(void)
{
    lose_ten(2, true);
    HOLDS(try_put(A, "r/new") == ERR_REGION_JOINING);
    settle();
    HOLDS(shown(A, "r/old9") >= 0 &&
          region_sync_get_peer_status(world.sites[B].sync, site_name(A)).lost == 3);
}

/* Why a new origin waits for all: C tells of a fork in one group, and only B has the other's. */
static void branch_at_absent_region(void)
{
    federate(3);
    site_backup(A);
    int p = put(A, "p/old");
    put(A, "r/old");
    settle();
    isolate(B);
    site_set_back(A, false);
    int q = put(A, "p/new");
    run(5000);
    HOLDS(regions_get_reason_for_new_writer_id(site_table(A)) == REGION_END_FORKED);
    settle();
    HOLDS(shown(A, "p/old") == p && shown(B, "p/new") == q);
}

static void forgotten_deletion(void)
{
    all_have_k(2);
    site_backup(A);
    put(B, "-r/k");
    settle();
    site_empty_outbox(B);
    site_set_back(A, false);
    settle();
    HOLDS(shown(A, "r/k") < 0);
}

/* ---- applying ---- */

static void quota_in_apply(void)
{
    federate(2);
    struct limit_rule one = { .kind = LIMIT_PREFIX, .name = SPAN("r/"), .keys_max = 1 };
    HOLDS(!site_request(B, (struct request){ .type = REQUEST_LIMIT_SET, .limit = one }).err);
    put_many(A, "r/", 2);
    settle();
    HOLDS(shown(B, "r/1") >= 0 && try_put(B, "r/2") == ERR_QUOTA_EXCEEDED);
}

static void revision_for_each_record(void)
{
    const struct kv_version *here[3], *there[3];
    federate(2);
    isolate(B);
    for (int i = 0; i < 3; i++, run(TICK_MS))
        put(A, i < 2 ? "r/x" : "-r/x");
    settle();
    HOLDS(kv_versions(store(A), SPAN("r/x"), 0, here, 3) == 3 &&
          kv_versions(store(B), SPAN("r/x"), 0, there, 3) == 3);
    for (int i = 0; i < 3; i++)
        HOLDS(there[i]->mod_revision == there[0]->mod_revision - i &&
              kv_updated_ms(there[i]) == kv_updated_ms(here[i]) &&
              span_equal(kv_author(store(A), here[i]), kv_author(store(B), there[i])));
}

static void loose_heartbeats(void)
{
    all_have_k(3);
    world.links[C][A].slow = world.links[B][A].slow = true;
    put(C, "r/k");
    world.sites[A].skew_ms = 10;
    put(A, "-r/k");
    run(4000);
    HOLDS(region_count_tombstones(site_state(A)) == 1);
}

static void send_records(uint64_t first, uint64_t last)
{
    for (uint64_t number = first; number <= last; number++) {
        const struct region_applied_record *r = &site_stored(B, 1, origin(B), number, true)->record;
        site_command(A, (struct region_command){ .kind = REGION_DO_RECORD,
                                                 .group = 1,
                                                 .origin = r->origin,
                                                 .chain = r->chain,
                                                 .bytes = r->bytes });
    }
}

static void leader_lost_in_a_batch(void)
{
    federate(2);
    isolate(B);
    int64_t before = kv_revision(store(A));
    for (int i = 0; i < 100; i++)
        put(B, "r/k");
    send_records(1, 60);
    send_records(70, 80);
    send_records(41, 100);
    HOLDS(kv_revision(store(A)) == before + 100 && !region_get_stats(site_state(A)).conflicts);
}

static struct region_verdict verdict_of(int i, const struct kv_op *ops, size_t n)
{
    struct request r = { .type = REQUEST_TXN, .txn = { .success = ops, .n_success = n } };
    struct region_verdict v;
    enum err before = machine_check_region_allows(&world.sites[i].machine, &r, &v);
    HOLDS(!request_writes(&r) || site_request(i, r).err == before);
    return v;
}

static void refusals(void)
{
    const struct kv_op ops[] = {
        { .type = KV_OP_PUT, .put.key = SPAN("l/x") },
        { .type = KV_OP_PUT, .put.key = SPAN("h/x") },
        { .type = KV_OP_PUT, .put.key = SPAN("confman/x") },
        { .type = KV_OP_PUT, .put.key = SPAN("p/x") },
        { .type = KV_OP_PUT, .put = { .key = SPAN("r/x"), .lease = 1 } },
        { .type = KV_OP_DELETE, .del = { SPAN("h/"), SPAN("h0"), false } },
        { .type = KV_OP_RANGE, .range = { .key = SPAN("p/"), .range_end = SPAN("p0") } },
    };
    federate(3);
    HOLDS(verdict_of(C, ops + 1, 2).err == ERR_REGION_ELSEWHERE &&
          verdict_of(C, ops, 2).err == ERR_REGION_MIXED);
    HOLDS(verdict_of(A, ops + 2, 2).err == ERR_REGION_MIXED &&
          verdict_of(C, ops + 3, 1).err == ERR_REGION_ABSENT);
    HOLDS(verdict_of(A, ops + 4, 1).err == ERR_REGION_LEASE &&
          verdict_of(B, ops + 5, 1).err == ERR_REGION_ELSEWHERE);
    HOLDS(verdict_of(C, ops + 6, 1).err == ERR_REGION_ABSENT && !verdict_of(B, ops + 6, 1).err);
    HOLDS(!move_home(A, "h/", B));
    settle();
    struct region_verdict v = verdict_of(C, ops + 1, 2);
    HOLDS(v.err == ERR_REGION_MIXED && span_is(v.home, "b") && span_is(v.other_home, "a"));
    HOLDS(span_is(v.key, "h/x") && span_is(v.other_key, "confman/x"));
}

static void too_many_deletions(void)
{
    struct kv_op all = { .type = KV_OP_DELETE, .del = { SPAN("\0"), SPAN("\0"), false } };
    char key[16];
    federate(1);
    for (int i = 0; i <= REGION_OPS_MAX; i++) {
        snprintf(key, sizeof(key), "r/%05d", i);
        HOLDS(!try_put(A, key));
    }
    world.sites[A].machine.long_keys = 100;
    HOLDS(verdict_of(A, &all, 1).err == ERR_REGION_MANY);
    all.del.key = SPAN("r/00001");
    HOLDS(verdict_of(A, &all, 1).deletions == REGION_OPS_MAX &&
          region_count_tombstones(site_state(A)) == REGION_OPS_MAX);
}

static enum err try_write(int i, struct kv_op op)
{
    struct request r = { .type = REQUEST_TXN, .txn = { .success = &op, .n_success = 1 } };
    return site_request(i, r).err;
}

/* Writes that are small themselves, but whose records would be too large to send. */
static void records_too_large(void)
{
    enum { LONG = 1 << 20, KEYS = REGION_OPS_BYTES_MAX / LONG + 1 };
    struct kv_op keep[KEYS];
    struct kv_op all = { .type = KV_OP_DELETE, .del = { SPAN("r/"), SPAN("r0"), false } };
    uint8_t *bytes = arena_zero(&world.arena, LONG);
    federate(1);
    memcpy(bytes, "r/", 2);
    for (int i = 0; i < KEYS; i++) {
        bytes[2] = (uint8_t)i;
        struct kv_put put = { .key = span_of(bytes, LONG / 2), .value = span_of(bytes, LONG / 2) };
        HOLDS(!try_write(A, (struct kv_op){ .type = KV_OP_PUT, .put = put }));
        put = (struct kv_put){ .key = arena_copy(&world.arena, put.key), .ignore_value = true };
        keep[i] = (struct kv_op){ .type = KV_OP_PUT, .put = put };
    }
    struct request r = { .type = REQUEST_TXN, .txn = { .success = keep, .n_success = KEYS } };
    HOLDS(site_request(A, r).err == ERR_REGION_RECORD_SIZE);
    world.sites[A].machine.level = MACHINE_LEVEL_RECORD_BYTES - 1;
    HOLDS(!machine_check_region_allows(&world.sites[A].machine, &r, &(struct region_verdict){ 0 }));
    world.sites[A].machine.level = MACHINE_LEVEL;
    for (int i = 0; i < KEYS / 2 + 1; i++) {
        bytes[2] = (uint8_t)i;
        HOLDS(!try_write(A, (struct kv_op){ .type = KV_OP_PUT, .put.key = span_of(bytes, LONG) }));
    }
    HOLDS(try_write(A, all) == ERR_REGION_RECORD_SIZE);
    all.del.key = SPAN("r/\2");
    HOLDS(!try_write(A, all));
}

static void repeated_request(void)
{
    static const uint8_t id[REGION_REQUEST_BYTES] = { 1 };
    struct request r = { .type = REQUEST_PUT, .id = id, .put.key = SPAN("h/x") };
    federate(2);
    int64_t revision = site_request(A, r).revision;
    site_checkpoint(A);
    HOLDS(site_request(A, r).err == ERR_REGION_REPEATED &&
          region_find_revision_by_request_id(site_state(A), id) == revision);
    HOLDS(!move_home(A, "h/", B));
    settle();
    HOLDS(site_request(B, r).err == ERR_REGION_REPEATED);
    world.now_ms += REGION_REQUEST_MS;
    HOLDS(!site_request(B, r).err);
}

static void enable_auth(int i)
{
    const enum request_type steps[] = { REQUEST_USER_ADD, REQUEST_USER_GRANT, REQUEST_AUTH_ENABLE };
    struct auth_request root = { .user = AUTH_ROOT, .role = AUTH_ROOT, .hash = site_name(i) };
    for (size_t j = 0; j < 3; j++)
        HOLDS(!site_request(i, (struct request){ .type = steps[j], .auth = root }).err);
}

static void joins_with_auth_and_seal(void)
{
    const enum err answers[] = { ERR_REGION_AUTH, ERR_REGION_SEAL, ERR_OK };
    struct span by;
    enable_auth(A);
    federate(1);
    site_command(A, (struct region_command){ .kind = REGION_DO_CLOCK, .proof = 2 });
    for (uint64_t i = 0; i < 3; i++) {
        site_command(B, (struct region_command){ .kind = REGION_DO_CLOCK, .proof = i });
        HOLDS(!add_region(A, B));
        settle();
        HOLDS(regions_table_rejection(site_table(A), &by) == answers[i]);
        if (i == 0)
            enable_auth(B);
    }
    HOLDS(site_in(B, 1));
}

/* ---- homes ---- */

static void turn_counts(void)
{
    federate(2);
    isolate(A);
    world.sites[A].skew_ms = 1000;
    int late = put(A, "h/k"), untouched = put(A, "h/other");
    HOLDS(!move_home(B, "h/", B));
    int k = put(B, "h/k");
    settle();
    HOLDS(shown(A, "h/k") == k && has_conflict(B, late, "moved") &&
          shown(B, "h/other") == untouched);
    HOLDS(try_put(A, "h/k") == ERR_REGION_ELSEWHERE);
}

static void home_and_local_keys(void)
{
    const char *const keys[] = { "h/k", "l/k" };
    federate(2);
    int w = transact(A, keys, 2);
    settle();
    HOLDS(w >= 0 && shown(B, "h/k") == w && transact(B, keys, 2) < 0 && shown(B, "l/k") < 0);
}

/* B hears of the move from C, by a comparison that breaks before A's last write has come. */
static void home_moves_in_a_cut(void)
{
    federate(3);
    isolate(B);
    int last = put(A, "h/k");
    HOLDS(!move_home(A, "h/", B) && try_put(A, "h/k") == ERR_REGION_MOVING);
    run(1000);
    site_empty_outbox(C);
    mend(B, C);
    UNTIL(region_is_catching_up(site_state(B), 1));
    isolate(B);
    run(3000);
    HOLDS(try_put(B, "h/k") == ERR_REGION_MOVING);
    settle();
    HOLDS(shown(B, "h/k") == last);
    put(B, "h/k");
}

static void history_travels(void)
{
    const char *key = "confman/config/e/k";
    const struct kv_version *kept[8];
    world.branched = true; /* the oracle knows nothing of keys that are older than their rule */
    put(A, key);
    put(A, "-confman/config/e/k");
    put(A, key);
    HOLDS(
        !site_request(A, (struct request){ .type = REQUEST_USER_ADD, .auth.user = SPAN("u") }).err);
    federate(1);
    put(A, key);
    HOLDS(!add_region(A, B));
    settle();
    site_checkpoint(A);
    site_checkpoint(B);
    HOLDS(kv_versions(store(B), span_text(key), 0, kept, 8) == 4 && kept[2]->tombstone);
    HOLDS(kv_get_cumulative_version_number(kept[0]) == 3 &&
          kv_get_cumulative_version_number(kept[3]) == 1 && span_is(kv_value(kept[3]), "w0"));
    world.writes[1].lost = true;
}

static void many_keys(void)
{
    enum { N = 5000 };
    char key[16];
    for (int i = 0; i < N; i++) {
        snprintf(key, sizeof(key), "r/%04d", i);
        HOLDS(!try_put(A, key));
    }
    federate(2);
    HOLDS(kv_count(store(B), SPAN("r/"), SPAN("r0")) == N);
    uint64_t before = region_sync_status(world.sites[B].sync).entries;
    isolate(B);
    HOLDS(!try_put(A, "r/0007") && !try_put(A, "r/4999"));
    site_empty_outbox(A);
    settle();
    HOLDS(region_sync_status(world.sites[B].sync).entries == before + 2);
}

/* ---- clocks ---- */

static void clock_of_a_follower(void)
{
    federate(2);
    world.sites[A].member_skew_ms = 3600000;
    put(A, "r/k");
    world.sites[A].member_skew_ms = 0;
    int second = put(A, "r/k");
    run(500);
    HOLDS(shown(B, "r/k") == second);
}

static int write_ahead(int64_t ms)
{
    federate(3);
    world.sites[A].skew_ms = ms;
    int k = put(A, "r/k"), other = put(C, "r/other");
    world.sites[A].skew_ms = 0;
    run(7500);
    HOLDS(shown(B, "r/k") < 0 && shown(B, "r/other") == other);
    return k;
}

static void clock_ahead(void)
{
    int k = write_ahead(10000);
    run(1000);
    HOLDS(shown(B, "r/k") == k);
}

static void clock_accepted(void)
{
    write_ahead(3600000);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_ACCEPT,
                                             .id = (uint64_t)site_wall_ms(B) + 3600000 }));
}

static void clock_restamped(void)
{
    int k = write_ahead(3600000);
    world.branched = true;
    HOLDS(!site_command(A, (struct region_command){ .kind = REGION_DO_RESTAMP }));
    settle();
    HOLDS(shown(B, "r/k") == k);
}

/* ---- values that merge ---- */

static enum err count(int i, int type, int amount)
{
    char text[32];
    snprintf(text, sizeof(text), "{\"add\":%d}", amount);
    return typed_put(i, type, text, amount);
}

static void counter_reset(void)
{
    enum { COUNTER = REGION_TYPE_COUNTER };
    world.typed = true;
    federate(3);
    HOLDS(!count(A, COUNTER, 5) && !count(B, COUNTER, 3));
    settle();
    HOLDS(!typed_put(A, COUNTER, NULL, 0) && !typed_put(B, COUNTER, NULL, 0) &&
          !count(C, COUNTER, 2));
    settle();
    HOLDS(!strcmp(typed_shown(A, COUNTER), "2"));
}

static void addition_wins(void)
{
    enum { SET = REGION_TYPE_SET };
    world.typed = true;
    federate(2);
    HOLDS(!typed_put(A, SET, "{\"add\":[\"1\"]}", 1));
    settle();
    world.sites[B].skew_ms = 500;
    HOLDS(!typed_put(A, SET, "{\"add\":[\"1\"]}", 1) &&
          !typed_put(B, SET, "{\"remove\":[\"1\"]}", -1));
    settle();
    HOLDS(!strcmp(typed_shown(B, SET), "[\"1\"]") && !region_get_stats(site_state(B)).conflicts);
}

static void share_of_a_removed_region(void)
{
    enum { STOCK = REGION_TYPE_BOUNDED };
    const char *reclaim = "{\"reclaim\":4,\"from\":\"c\"}";
    world.typed = true;
    federate(3);
    HOLDS(!count(A, STOCK, 10) && !typed_put(A, STOCK, "{\"give\":4,\"to\":\"c\"}", 0));
    settle();
    HOLDS(count(B, STOCK, -1) == ERR_REGION_BOUND &&
          typed_put(A, STOCK, reclaim, 0) == ERR_REGION_RECLAIM);
    site_kill(C);
    HOLDS(!remove_region(A, C, false));
    settle();
    HOLDS(count(A, STOCK, -7) == ERR_REGION_BOUND &&
          typed_put(B, STOCK, reclaim, 0) == ERR_REGION_RECLAIM);
    HOLDS(!typed_put(A, STOCK, reclaim, 0) && !count(A, STOCK, -10));
    HOLDS(typed_put(A, STOCK, reclaim, 0) == ERR_REGION_BOUND);
}

static void expelled_additions(void)
{
    struct region_conflict c;
    struct kv_page page;
    world.typed = true;
    federate(3);
    HOLDS(!count(C, REGION_TYPE_COUNTER, 5));
    settle();
    isolate(C);
    HOLDS(!remove_region(A, C, false) && !count(C, REGION_TYPE_COUNTER, 2));
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(!kv_page(store(C), SPAN("confman/conflict/"), SPAN("d"), kv_revision(store(C)), 9,
                   &world.scratch, &page));
    HOLDS(page.n == 1 && !region_conflict_decode(kv_value(page.items[0]), &world.scratch, &c));
    HOLDS(span_is(c.value, "{\"add\":2}") && !strcmp(typed_shown(C, REGION_TYPE_COUNTER), "5"));
}

static void expelled_replacement(void)
{
    world.typed = true;
    federate(3);
    HOLDS(!typed_put(C, REGION_TYPE_SET, "{\"add\":[\"1\"]}", 1));
    settle();
    isolate(C);
    HOLDS(!remove_region(A, C, false) && !typed_put(C, REGION_TYPE_SET, "{\"add\":[\"1\"]}", 1));
    settle();
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(region_get_stats(site_state(C)).conflicts == 1); /* the addition, and no removal */
}

const struct directed directed[] = {
    CASE(one_revision),
    CASE(tombstones_travel),
    CASE(repair),
    CASE(half_joined),
    CASE(second_source_is_behind),
    CASE(losers_of_a_comparison),
    CASE(writes_too_early),
    CASE(two_join),
    CASE(expelled_tail),
    CASE(end_needs_all),
    CASE(old_origin_after_expulsion),
    CASE(tombstones_full),
    CASE(leaving),
    CASE(drained_region_publishes_until_it_leaves),
    CASE(split),
    CASE(lost_while_returning),
    CASE(rebuilt_with_the_same_id),
    CASE(disk_set_back_5),
    CASE(disk_set_back_20),
    CASE(branch_given_up),
    CASE(backup_restored),
    CASE(branch_at_absent_region),
    CASE(forgotten_deletion),
    CASE(quota_in_apply),
    CASE(revision_for_each_record),
    CASE(loose_heartbeats),
    CASE(leader_lost_in_a_batch),
    CASE(turn_counts),
    CASE(home_and_local_keys),
    CASE(home_moves_in_a_cut),
    CASE(history_travels),
    CASE(many_keys),
    CASE(clock_of_a_follower),
    CASE(clock_ahead),
    CASE(clock_accepted),
    CASE(clock_restamped),
    CASE(refusals),
    CASE(too_many_deletions),
    CASE(records_too_large),
    CASE(repeated_request),
    CASE(joins_with_auth_and_seal),
    CASE(counter_reset),
    CASE(addition_wins),
    CASE(share_of_a_removed_region),
    CASE(expelled_additions),
    CASE(expelled_replacement),
    { NULL, NULL },
};
