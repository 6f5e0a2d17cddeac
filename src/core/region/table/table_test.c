/* Tests the region table protocol with several regions that exchange gossip, in any order and with
 * delays. */
#include "base/check.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/region/table/table.h"

enum { CLUSTERS = 4 };

struct cluster {
    struct regions *regions;
    uint64_t id;
    uint64_t last; /* the last applied record number; the test uses it for all writer ids */
    bool has_keys;
};

static struct alloc heap;
static struct arena arena;
static struct cluster clusters[CLUSTERS];

static bool has_keys(void *context, struct span prefix)
{
    (void)prefix;
    return ((struct cluster *)context)->has_keys;
}

static uint64_t last(void *context, uint32_t group, uint64_t origin)
{
    (void)group, (void)origin;
    return ((struct cluster *)context)->last;
}

static struct regions_callbacks context_of(struct cluster *c)
{
    return (struct regions_callbacks){ c, has_keys, last, c->id, last, 0, false };
}

static void setup(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (int i = 0; i < CLUSTERS; i++)
        clusters[i] = (struct cluster){ regions_open(&heap), (uint64_t)(100 - i * 10), 7, false };
}

static bool teardown(void)
{
    for (int i = 0; i < CLUSTERS; i++)
        regions_close(clusters[i].regions);
    arena_close(&arena);
    return heap.used == 0;
}

static enum err apply_change(int at, struct region_change c)
{
    struct regions_callbacks a = context_of(&clusters[at]);
    struct buf b;
    struct region_change read;
    buf_open(&b, &heap);
    region_change_encode(&c, &b);
    enum err err = region_change_decode(buf_all(&b), &arena, &read);
    if (err == ERR_OK)
        err = regions_apply_table_change(clusters[at].regions, &read, &arena, &a);
    buf_close(&b);
    return err;
}

static const struct span url = { (const uint8_t *)"http://x:1", 10 };

static enum err add(int at, const char *name)
{
    return apply_change(
        at, (struct region_change){
                .kind = REGION_CHANGE_ADD, .name = span_text(name), .urls = &url, .n_urls = 1 });
}

static enum err found(int at, const char *name)
{
    return apply_change(at, (struct region_change){ .kind = REGION_CHANGE_FOUND,
                                                    .id = 77,
                                                    .name = span_text(name),
                                                    .urls = &url,
                                                    .n_urls = 1 });
}

static enum err receive_gossip(int to, struct span word)
{
    struct regions_callbacks a = context_of(&clusters[to]);
    bool news;
    uint64_t version = regions_get_gossip_sequence_number(clusters[to].regions);
    enum err err = regions_gossip_validate(clusters[to].regions, word, &arena, &news);
    if (err == ERR_OK && news)
        err = regions_gossip_apply(clusters[to].regions, word, &arena, &a);
    CHECK((regions_get_gossip_sequence_number(clusters[to].regions) != version) == news);
    return err;
}

/* Delivers one region's gossip to the cluster `to`, addressed by `name`. */
static enum err send_gossip(int from, int to, const char *name)
{
    struct buf b;
    buf_open(&b, &heap);
    regions_gossip_encode(clusters[from].regions, span_text(name), &b);
    enum err err = receive_gossip(to, buf_all(&b));
    buf_close(&b);
    return err;
}

static const char *const names[CLUSTERS] = { "eu", "us", "ap", "af" };

/* Exchanges gossip among the first n clusters until nothing changes. */
static void exchange_gossip(int n)
{
    for (int round = 0; round < 8; round++)
        for (int i = 0; i < n; i++)
            for (int j = 0; j < n; j++)
                if (i != j && regions_local_writer_id(clusters[i].regions))
                    (void)!send_gossip(i, j, names[j]);
}

static uint64_t epoch(int at)
{
    const struct region_table *t = regions_current_table(clusters[at].regions);
    return t ? t->epoch : 0;
}

TEST(region_table_founds_and_adds)
{
    setup();
    EXPECT(add(0, "us") == ERR_REGION_NONE && found(0, "EU") == ERR_REGION_NAME);
    EXPECT(found(0, "eu") == ERR_OK && epoch(0) == 1 && found(0, "eu") == ERR_REGION_THERE);
    EXPECT(region_get_key_placement(clusters[0].regions, SPAN("confman/config/a/b")).may ==
           REGION_WRITABLE);
    EXPECT(region_get_key_placement(clusters[0].regions, SPAN("other")).kind == REGION_LOCAL);
    EXPECT(add(0, "eu") == ERR_REGION_THERE && add(0, "us") == ERR_OK && epoch(0) == 1);
    EXPECT(add(0, "ap") == ERR_REGION_PENDING);
    exchange_gossip(2);
    EXPECT(epoch(0) == 2 && epoch(1) == 2 && !regions_proposed_table(clusters[0].regions));
    const struct region_table *t = regions_current_table(clusters[1].regions);
    EXPECT(t->n_regions == 2 && t->regions[1].origin == 90 && t->groups[0].regions == 3);
    EXPECT(span_is(regions_local_name(clusters[1].regions), "us"));
    EXPECT(regions_local_region_is_joining_group(clusters[1].regions, 1) &&
           !regions_local_region_is_joining_group(clusters[0].regions, 1));
    struct region_key_placement p =
        region_get_key_placement(clusters[1].regions, SPAN("confman/config/a/b"));
    EXPECT(p.kind == REGION_HOME && p.may == REGION_ELSEWHERE && span_is(p.home, "eu"));
    EXPECT(region_get_key_placement(clusters[1].regions, SPAN("confman/service/a")).kind ==
           REGION_LOCAL);
    EXPECT(teardown());
}

TEST(region_table_refuses_one_with_keys)
{
    struct span by;
    setup();
    clusters[1].has_keys = true;
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(epoch(0) == 1 && epoch(1) == 0 && !regions_proposed_table(clusters[0].regions));
    EXPECT(regions_table_rejection(clusters[0].regions, &by) == ERR_REGION_KEYS &&
           span_is(by, "us"));
    clusters[1].has_keys = false;
    EXPECT(add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(epoch(0) == 2 && epoch(1) == 2);
    EXPECT(teardown());
}

/* Two regions each add a region at the same time. One proposal is withdrawn and then repeated. */
TEST(region_table_two_proposals_at_once)
{
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(add(0, "ap") == ERR_OK && add(1, "af") == ERR_OK);
    exchange_gossip(CLUSTERS);
    for (int i = 0; i < 2; i++) /* region "us" has the lower writer id (90), so its proposal wins */
        EXPECT(epoch(i) == 3 && region_find_index_by_name(
                                    regions_current_table(clusters[i].regions), SPAN("af")) == 2);
    EXPECT(epoch(3) == 3 && epoch(2) == 0);
    EXPECT(add(0, "ap") == ERR_OK);
    exchange_gossip(CLUSTERS);
    for (int i = 0; i < CLUSTERS; i++)
        EXPECT(epoch(i) == 4 && regions_current_table(clusters[i].regions)->n_regions == 4);
    EXPECT(teardown());
}

TEST(region_table_withdrawn)
{
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(add(0, "ap") == ERR_OK && send_gossip(0, 1, "us") == ERR_OK);
    EXPECT(regions_proposed_table(clusters[1].regions) && add(1, "af") == ERR_REGION_PENDING);
    uint64_t counted[2 * REGIONS_MAX];
    EXPECT(regions_list_delete_ackers(clusters[1].regions, 1, counted) == 3 && counted[2] == 0);
    EXPECT(apply_change(1, (struct region_change){ .kind = REGION_CHANGE_WITHDRAW }) ==
           ERR_REGION_PENDING);
    EXPECT(apply_change(0, (struct region_change){ .kind = REGION_CHANGE_WITHDRAW }) == ERR_OK);
    EXPECT(send_gossip(0, 1, "us") == ERR_OK && !regions_proposed_table(clusters[1].regions));
    EXPECT(add(1, "af") == ERR_OK);
    EXPECT(teardown());
}

/* When a region is expelled, its last valid replication record is the highest one that any
 * remaining region has. Later records from the expelled region are rejected. */
TEST(region_table_expels)
{
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(add(0, "ap") == ERR_OK);
    exchange_gossip(3);
    clusters[0].last = 5;
    clusters[1].last = 9;
    struct region_change out = { .kind = REGION_CHANGE_REMOVE, .name = SPAN("ap") };
    EXPECT(regions_may_accept_replication_record(clusters[0].regions, 1, 80, 6) &&
           apply_change(0, out) == ERR_OK);
    EXPECT(!regions_may_accept_replication_record(clusters[0].regions, 1, 80, 6));
    exchange_gossip(2);
    for (int i = 0; i < 2; i++) {
        const struct regions *r = clusters[i].regions;
        EXPECT(epoch(i) == 4 && regions_current_table(r)->ended[0].last == 9);
        EXPECT(regions_may_accept_replication_record(r, 1, 80, 9) &&
               !regions_may_accept_replication_record(r, 1, 80, 10));
        EXPECT(regions_may_accept_replication_record(r, 1, 90, 10) &&
               !regions_may_accept_replication_record(r, 1, 5, 1));
    }
    out.name = SPAN("eu");
    EXPECT(apply_change(1, out) == ERR_REGION_HOME);
    EXPECT(send_gossip(0, 2, "ap") == ERR_OK && epoch(2) == 4);
    EXPECT(region_get_key_placement(clusters[2].regions, SPAN("confman/a")).may == REGION_ABSENT);
    EXPECT(teardown());
}

/* ---- homes ---- */

static enum err move(int at, uint8_t kind, const char *to, struct region_record_stamp mark, int n)
{
    struct region_home_move m = { kind, SPAN("confman/"), span_text(to) };
    struct buf b;
    bool home;
    uint32_t group;
    buf_open(&b, &heap);
    enum err err =
        regions_build_op_to_change_home_region(clusters[at].regions, &m, &home, &group, &b);
    for (int i = 0; i < n && err == ERR_OK; i++)
        err = home ? regions_apply_home_region_takeover(clusters[i].regions, buf_all(&b), mark)
                   : regions_apply_home_region_handover(clusters[i].regions, buf_all(&b), mark);
    buf_close(&b);
    return err;
}

static uint8_t write_access(int at)
{
    return region_get_key_placement(clusters[at].regions, SPAN("confman/config/a/b")).may;
}

TEST(region_home_moves)
{
    struct region_home_move due;
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    EXPECT(regions_find_next_home_move_to_propose(clusters[0].regions, &due) &&
           due.kind == REGION_MOVE_OPEN);
    EXPECT(move(0, REGION_MOVE_OPEN, "", (struct region_record_stamp){ 1, 100, 1 }, 2) == ERR_OK);
    EXPECT(!regions_find_next_home_move_to_propose(clusters[0].regions, &due));
    regions_mark_local_region_joined(clusters[1].regions, 1);
    EXPECT(move(1, REGION_MOVE_HAND, "us", (struct region_record_stamp){ 0 }, 2) ==
           ERR_REGION_ELSEWHERE);
    EXPECT(move(0, REGION_MOVE_HAND, "us", (struct region_record_stamp){ 2, 100, 2 }, 2) == ERR_OK);
    EXPECT(write_access(0) == REGION_MOVING && write_access(1) == REGION_MOVING);
    EXPECT(!regions_find_next_home_move_to_propose(clusters[0].regions, &due) &&
           regions_find_next_home_move_to_propose(clusters[1].regions, &due));
    EXPECT(due.kind == REGION_MOVE_TAKE);
    EXPECT(move(1, REGION_MOVE_TAKE, "", (struct region_record_stamp){ 3, 90, 1 }, 2) == ERR_OK);
    EXPECT(write_access(0) == REGION_ELSEWHERE && write_access(1) == REGION_WRITABLE);
    struct span key = SPAN("confman/config/a/b");
    EXPECT(regions_count_home_moves(clusters[0].regions, key, 90, 1) == 1);
    EXPECT(regions_count_home_moves(clusters[0].regions, key, 100, 99) == 0);
    EXPECT(teardown());
}

/* Of two competing takeovers of a home, the one with the higher timestamp wins, whatever the order
 * of delivery. */
TEST(region_home_taken_by_force)
{
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    regions_mark_local_region_joined(clusters[1].regions, 1);
    EXPECT(move(1, REGION_MOVE_FORCE, "", (struct region_record_stamp){ 9, 90, 1 }, 1) == ERR_OK);
    /* Region 1 has not applied the move yet. */
    EXPECT(write_access(0) == REGION_ELSEWHERE && write_access(1) == REGION_ELSEWHERE);
    EXPECT(move(1, REGION_MOVE_FORCE, "", (struct region_record_stamp){ 8, 90, 1 }, 2) == ERR_OK);
    EXPECT(write_access(0) == REGION_ELSEWHERE && write_access(1) == REGION_WRITABLE);
    EXPECT(teardown());
}

/* ---- checkpoints and corruption ---- */

static void reload(int at)
{
    struct buf b;
    buf_open(&b, &heap);
    regions_save(clusters[at].regions, &b);
    struct regions *r = regions_open(&heap);
    struct span s = buf_all(&b);
    enum err err = regions_load_from_checkpoint(r, &s);
    CHECK(err == ERR_OK && !s.len);
    struct buf again;
    buf_open(&again, &heap);
    regions_save(r, &again);
    CHECK(span_equal(buf_all(&b), buf_all(&again)));
    buf_close(&again);
    buf_close(&b);
    regions_close(clusters[at].regions);
    clusters[at].regions = r;
}

TEST(region_table_outlives_checkpoints)
{
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    for (int i = 0; i < 4; i++) {
        reload(0);
        reload(1);
        EXPECT(send_gossip(i % 2, 1 - i % 2, names[1 - i % 2]) == ERR_OK);
    }
    EXPECT(epoch(0) == 2 && epoch(1) == 2);
    EXPECT(move(0, REGION_MOVE_OPEN, "", (struct region_record_stamp){ 1, 100, 1 }, 2) == ERR_OK);
    reload(0);
    EXPECT(write_access(0) == REGION_WRITABLE);
    EXPECT(teardown());
}

/* Truncated or corrupted gossip is rejected, or has no more effect than a valid message could. */
TEST(region_word_damaged)
{
    struct prng random = { 7 };
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    struct buf b;
    buf_open(&b, &heap);
    regions_gossip_encode(clusters[0].regions, SPAN("us"), &b);
    for (size_t i = 0; i < b.len; i++)
        EXPECT(receive_gossip(1, span_of(b.data, i)) != ERR_OK);
    for (int i = 0; i < 3000; i++) {
        size_t at = prng_next(&random) % b.len;
        uint8_t was = b.data[at];
        b.data[at] = (uint8_t)prng_next(&random);
        (void)!receive_gossip(1, buf_all(&b));
        b.data[at] = was;
    }
    buf_close(&b);
    EXPECT(teardown());
}

TEST(region_rules)
{
    setup();
    struct region_change c = { .kind = REGION_CHANGE_RULE,
                               .prefix = SPAN("shop/"),
                               .rule_kind = REGION_REPLICATED };
    EXPECT(found(0, "eu") == ERR_OK && apply_change(0, c) == ERR_OK);
    EXPECT(apply_change(0, c) == ERR_REGION_INSIDE);
    c.prefix = SPAN("shop/eu/");
    EXPECT(apply_change(0, c) == ERR_REGION_INSIDE);
    c.prefix = SPAN("con");
    EXPECT(apply_change(0, c) == ERR_REGION_INSIDE);
    EXPECT(add(0, "us") == ERR_OK);
    exchange_gossip(2);
    regions_mark_local_region_joined(clusters[1].regions, 1);
    struct region_key_placement p = region_get_key_placement(clusters[1].regions, SPAN("shop/1"));
    /* "us" may not write yet, because the prefix's existing keys have not arrived from "eu". */
    EXPECT(p.kind == REGION_REPLICATED && p.may == REGION_JOINING);
    struct span eu = SPAN("eu");
    c.prefix = SPAN("data/");
    c.names = &eu;
    c.n_names = 1;
    EXPECT(apply_change(0, c) == ERR_OK);
    exchange_gossip(2);
    p = region_get_key_placement(clusters[1].regions, SPAN("data/1"));
    EXPECT(p.may == REGION_ABSENT && p.group == 2);
    EXPECT(region_get_key_placement(clusters[0].regions, SPAN("data/1")).may == REGION_WRITABLE);
    EXPECT(teardown());
}

TEST(region_table_upgrade_needs_all_regions_and_stays)
{
    const struct region_change upgrade = { .kind = REGION_CHANGE_UPGRADE };
    struct buf b;
    setup();
    EXPECT(found(0, "eu") == ERR_OK && add(0, "us") == ERR_OK);
    exchange_gossip(2);
    buf_open(&b, &heap);
    region_table_encode(regions_current_table(clusters[0].regions), &b);
    EXPECT(b.data[0] == 1); /* the format that older releases read */
    buf_close(&b);
    EXPECT(apply_change(0, upgrade) == ERR_OK &&
           !regions_all_confirmed_version(clusters[0].regions));
    EXPECT(!send_gossip(0, 1, "us") && !regions_all_confirmed_version(clusters[1].regions));
    EXPECT(!send_gossip(1, 0, "eu") && regions_all_confirmed_version(clusters[0].regions));
    EXPECT(apply_change(0, upgrade) == ERR_REGION_THERE);
    /* Region "us" removes region "eu" before "us" learns that the upgrade has taken effect. */
    struct region_change remove = { .kind = REGION_CHANGE_REMOVE, .name = SPAN("eu") };
    remove.force = true;
    EXPECT(apply_change(1, remove) == ERR_OK && !send_gossip(1, 0, "eu"));
    EXPECT(regions_all_confirmed_version(clusters[0].regions) &&
           !regions_local_region_removal_reason(clusters[0].regions));
    EXPECT(apply_change(1, upgrade) == ERR_OK && !send_gossip(1, 0, "eu"));
    EXPECT(regions_all_confirmed_version(clusters[0].regions) &&
           regions_local_region_removal_reason(clusters[0].regions));
    EXPECT(teardown());
}
