/* Changes of the table: lists of regions, policies, the end of sharing, last copies. The keys below
 * m/ and the counter n/x are unknown to oracle.c, and are checked here. */
#include <stdio.h>
#include <stdlib.h>
#include "sim.h"

enum { M_KEYS = 200, M_TICKS = 200 };
enum m_state { M_UNUSED, M_PUT, M_DELETED };
static struct {
    enum m_state keys[M_KEYS];
    int n, sum;
} m;

static const struct region_table *table(int i)
{
    return regions_current_table(site_table(i));
}

static const struct region_prefix_rule *rule(int i, const char *prefix)
{
    return region_get_prefix_rule(table(i), span_text(prefix));
}

static bool holds(int i, const char *prefix)
{
    return site_in(i, 1) && rule(i, prefix) && site_in(i, rule(i, prefix)->group);
}

/* list: the sites as letters. */
static enum err relist(int i, const char *prefix, uint8_t kind, const char *list, bool force)
{
    struct span names[SITES];
    struct region_change c = { .kind = REGION_CHANGE_RULE,
                               .prefix = span_text(prefix),
                               .rule_kind = kind,
                               .rule_type = prefix[0] == 'n' ? REGION_TYPE_COUNTER : 0,
                               .names = names,
                               .force = force };
    for (; *list; list++)
        names[c.n_names++] = site_name(*list - 'a');
    return change(i, c);
}

static enum err unshare(int i, const char *prefix)
{
    return change(
        i, (struct region_change){ .kind = REGION_CHANGE_UNSHARE, .prefix = span_text(prefix) });
}

static struct span m_key(int k)
{
    char key[16];
    snprintf(key, sizeof(key), "m/%d", k);
    return arena_copy(&world.arena, span_text(key));
}

static bool has(int i, int k)
{
    return kv_get(world.sites[i].machine.kv, m_key(k), 0) != NULL;
}

static enum err put_next(int i)
{
    struct request r = { .type = REQUEST_PUT, .put = { .key = m_key(m.n), .value = SPAN("v") } };
    enum err err = site_request(i, r).err;
    if (!err)
        m.keys[m.n++] = M_PUT;
    return err;
}

static void delete_key(int i, int k)
{
    site_flush(i);
    if (has(i, k) &&
        !site_request(i, (struct request){ .type = REQUEST_DELETE, .del.key = m_key(k) }).err)
        m.keys[k] = M_DELETED;
}

static void count(int i)
{
    struct kv_put put = { .key = SPAN("n/x"), .value = SPAN("{\"add\":1}") };
    m.sum += !site_request(i, (struct request){ .type = REQUEST_PUT, .put = put }).err;
}

static int counter(int i)
{
    const struct kv_version *v = kv_get(world.sites[i].machine.kv, SPAN("n/x"), 0);
    return v ? atoi(arena_text(&world.scratch, kv_value(v))) : 0;
}

static int64_t conflicts(int i)
{
    return kv_count(world.sites[i].machine.kv, SPAN("confman/conflict/"),
                    SPAN("confman/conflict0"));
}

static void finish(void)
{
    heal();
    run(3000);
    for (int i = 0; i < world.n_sites; i++)
        UNTIL(!site_in(i, 1) || !table(i)->target.prefix.len);
    settle();
}

/* The regions on a list have exactly the acknowledged writes, and the others have nothing. */
static void check_copies(void)
{
    finish();
    for (int i = 0; i < world.n_sites; i++) {
        for (int k = 0; site_in(i, 1) && k < m.n; k++) {
            trace("%c: checks m/%d: it has %d, state %d", 'a' + i, k, has(i, k), m.keys[k]);
            MUST(has(i, k) == (holds(i, "m/") && m.keys[k] == M_PUT), "P4, P8, P18");
        }
        MUST(!site_in(i, 1) || counter(i) == (holds(i, "n/") ? m.sum : 0), "P3, P18");
    }
}

static bool is_conflict(int i, int k)
{
    struct kv_range range = { .key = SPAN("confman/conflict/"),
                              .range_end = SPAN("confman/conflict0") };
    struct kv_range_result found;
    struct region_conflict c;
    CHECK(kv_range(world.sites[i].machine.kv, &range, &world.scratch, &found) == ERR_OK);
    for (size_t j = 0; j < found.n; j++)
        if (!region_conflict_decode(kv_value(found.items[j]), &world.scratch, &c) &&
            span_equal(c.key, m_key(k)))
            return true;
    return false;
}

/* After an expulsion the regions on a list are equal, and a write that they lack is a conflict. */
static void check_copies_or_conflicts(void)
{
    int first = 0;
    finish();
    while (!holds(first, "m/"))
        first++;
    for (int k = 0; k < m.n; k++) {
        bool kept = m.keys[k] != M_PUT || has(first, k);
        trace("checks m/%d", k);
        for (int i = 0; i < world.n_sites; i++) {
            MUST(has(i, k) == (holds(i, "m/") && has(first, k)), "P1, P18");
            kept = kept || is_conflict(i, k);
        }
        MUST(kept, "P4, P14");
    }
}

static void begin(int regions, const char *list)
{
    memset(&m, 0, sizeof(m));
    federate(regions);
    HOLDS(!relist(A, "m/", REGION_REPLICATED, list, false));
    settle();
    HOLDS(!relist(A, "n/", REGION_REPLICATED, list, false));
    settle();
    HOLDS(!put_next(A) && !put_next(B) && !put_next(B));
    count(A);
    count(B);
}

/* B's backup has a value that was overwritten before the list changed. */
static void restored_to_before_a_list_change(void)
{
    struct request again = { .type = REQUEST_PUT, .put = { .value = SPAN("newer") } };
    begin(3, "ab");
    settle();
    site_backup(B);
    again.put.key = m_key(0);
    HOLDS(!site_request(A, again).err);
    count(B);
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "abc", false));
    finish();
    HOLDS(!relist(A, "n/", REGION_REPLICATED, "abc", false));
    finish();
    delete_key(A, 1);
    settle();
    site_set_back(B, true);
    check_copies();
    HOLDS(!conflicts(B));
    HOLDS(span_is(kv_value(kv_get(world.sites[B].machine.kv, m_key(0), 0)), "newer"));
}

static void list_changes(void)
{
    begin(3, "ab");
    world.links[B][A].slow = true;
    delete_key(B, 1);
    HOLDS(relist(A, "m/", REGION_REPLICATED, "ac", false) == ERR_REGION_INSIDE);
    HOLDS(relist(A, "m/", REGION_REPLICATED, "c", true) == ERR_REGION_LAST_COPY);
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "ac", true));
    run(5000);
    HOLDS(table(B)->target.prefix.len && put_next(B) == ERR_REGION_JOINING);
    finish();
    HOLDS(!relist(B, "n/", REGION_REPLICATED, "bc", true));
    check_copies();
    HOLDS(holds(C, "m/") && !holds(B, "m/") && !site_in(C, 2) && !put_next(C));
    count(C);
    HOLDS(!relist(C, "m/", REGION_HOME, "", true));
    finish();
    HOLDS(!relist(B, "n/", REGION_REPLICATED, "abc", false));
    check_copies();
    HOLDS(m.sum == 3 && put_next(B) == ERR_REGION_ELSEWHERE && !put_next(C));
    HOLDS(!conflicts(A) && !conflicts(B) && !conflicts(C));
}

static void sharing_ends_and_begins_again(void)
{
    begin(2, "");
    HOLDS(unshare(A, "confman/") == ERR_REGION_INSIDE && unshare(A, "x/") == ERR_REGION_RULE);
    HOLDS(!unshare(A, "m/"));
    finish();
    HOLDS(!unshare(A, "n/"));
    finish();
    HOLDS(!rule(B, "m/") && has(A, 2) && has(B, 0) && counter(A) == 2 && counter(B) == 2);
    for (int k = 0; k < m.n; k++)
        HOLDS(
            !site_request(B, (struct request){ .type = REQUEST_DELETE, .del.key = m_key(k) }).err);
    HOLDS(!share(A, "m/", REGION_HOME));
    finish();
    HOLDS(has(B, 0) && has(B, 1) && has(B, 2) && !conflicts(B));
}

static void founder_lost_in_a_list_change(void)
{
    begin(3, "ab");
    settle();
    world.links[A][B].slow = world.links[A][C].slow = true;
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "abc", false));
    UNTIL(table(B)->cut && table(C)->cut);
    site_kill(A);
    HOLDS(!has(C, 0) && !remove_region(B, A, true));
    check_copies();
}

static bool has_newer(int i)
{
    return has(i, 0) && span_is(kv_value(kv_get(world.sites[i].machine.kv, m_key(0), 0)), "newer");
}

static void overwrite_and_delete(int i)
{
    struct kv_put put = { .key = m_key(0), .value = SPAN("newer") };
    HOLDS(!site_request(i, (struct request){ .type = REQUEST_PUT, .put = put }).err);
    delete_key(i, 1);
}

/* A adds C to the list, but its copies do not arrive. */
static void begin_stalled_copy(const char *prefix, uint8_t kind)
{
    settle();
    world.links[A][B].slow = world.links[A][C].slow = true;
    HOLDS(!relist(A, prefix, kind, "abc", true));
    UNTIL(table(B)->cut && table(C)->cut);
    run(500);
}

static bool reports_doubtful_copy(void)
{
    for (int i = A; i <= C; i++)
        if (region_sync_status(world.sites[i].sync).doubtful_copy_epoch)
            return true;
    return false;
}

static void check_nothing_reverted(void)
{
    check_copies();
    HOLDS(!reports_doubtful_copy());
    for (int i = A; i <= C; i++)
        HOLDS((has_newer(i) || !holds(i, "m/")) && !conflicts(i));
}

static void set_back_in_a_copy(int victim, bool restore, const char *prefix, uint8_t kind)
{
    begin(3, "ab");
    settle();
    site_backup(victim);
    int other = victim == A ? B : A;
    overwrite_and_delete(other);
    HOLDS(!put_next(other));
    count(other);
    begin_stalled_copy(prefix, kind);
    site_set_back(victim, restore);
    check_nothing_reverted();
}

static void founder_restored_in_a_copy(void)
{
    set_back_in_a_copy(A, true, "m/", REGION_REPLICATED);
}

static void founder_reverted_in_a_copy(void)
{
    set_back_in_a_copy(A, false, "m/", REGION_REPLICATED);
}

static void home_restored_in_a_copy(void)
{
    set_back_in_a_copy(A, true, "m/", REGION_HOME);
    HOLDS(!put_next(B) && put_next(A) == ERR_REGION_ELSEWHERE);
}

static void founder_restored_in_a_copy_of_counters(void)
{
    set_back_in_a_copy(A, true, "n/", REGION_REPLICATED);
}

static void heir_reverted_in_a_copy(void)
{
    set_back_in_a_copy(B, false, "m/", REGION_REPLICATED);
}

static void expel_in_a_copy(void)
{
    begin(3, "ab");
    begin_stalled_copy("m/", REGION_REPLICATED);
    isolate(A);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(A) }));
    UNTIL(has(C, 2));
    overwrite_and_delete(B);
    run(5000);
}

static void unsent_copies_are_no_conflicts(void)
{
    expel_in_a_copy();
    check_nothing_reverted();
    HOLDS(holds(A, "m/"));
}

static void unsent_copies_after_a_second_change(void)
{
    expel_in_a_copy();
    HOLDS(!relist(B, "m/", REGION_REPLICATED, "bc", true));
    run(5000);
    check_nothing_reverted();
    HOLDS(site_in(A, 1) && !holds(A, "m/"));
}

static void old_region_keeps_its_keys_during_a_copy(void)
{
    begin(3, "ab");
    begin_stalled_copy("m/", REGION_REPLICATED);
    world.links[A][B].slow = false;
    world.links[B][C].slow = true;
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "ac", true));
    run(5000);
    HOLDS(has(B, 0) && !has(C, 0));
    check_copies();
}

/* The founder A and its heir C both fail. Only B has the newer keys. */
static void begin_copy_with_backups(void)
{
    begin(3, "abc");
    settle();
    site_backup(A);
    site_backup(C);
    overwrite_and_delete(B);
    HOLDS(!put_next(B));
    begin_stalled_copy("m/", REGION_REPLICATED);
    world.links[C][A].slow = world.links[C][B].slow = true;
}

static void set_back_two(int first, int second, bool restore, int64_t pause_ms)
{
    begin_copy_with_backups();
    site_set_back(first, restore);
    run(pause_ms);
    site_set_back(second, restore);
    check_nothing_reverted();
}

static void two_restored_in_a_copy(void)
{
    set_back_two(A, C, true, 0);
}

static void two_reverted_in_a_copy(void)
{
    set_back_two(A, C, false, 0);
}

static void heir_restored_after_the_founder(void)
{
    set_back_two(A, C, true, 1000);
}

static void heir_restored_before_the_founder(void)
{
    set_back_two(C, A, true, 1000);
}

/* All regions are restored, and only B's backup has the newer value. */
static void outdated_copy_leaves_a_conflict(void)
{
    begin_copy_with_backups();
    site_backup(B);
    for (int i = A; i <= C; i++)
        site_set_back(i, true);
    finish();
    HOLDS(has_newer(B) || is_conflict(B, 0));
    HOLDS(has(B, 3) || is_conflict(B, 3));
    HOLDS(!has(B, 1) || reports_doubtful_copy());
}

/* Only the expelled heir has the newer keys when the founder copies its backup. */
static void heir_expelled_in_a_copy(void)
{
    begin(3, "ab");
    settle();
    site_backup(A);
    overwrite_and_delete(B);
    HOLDS(!put_next(B));
    begin_stalled_copy("m/", REGION_REPLICATED);
    isolate(B);
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(B) }));
    run(1000);
    site_set_back(A, true);
    UNTIL(reports_doubtful_copy());
    finish();
    HOLDS(is_conflict(B, 0) && is_conflict(B, 3));
}

static void founder_and_heir_lost_in_a_copy(void)
{
    struct span heir = site_name(C);
    begin_copy_with_backups();
    site_kill(A);
    site_kill(C);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_REMOVE,
                                             .name = site_name(A),
                                             .names = &heir,
                                             .n_names = 1,
                                             .force = true }));
    check_copies();
}

/* The backup predates the writer id that the first restore has created. */
static void second_restore_is_no_fork(void)
{
    begin(3, "ab");
    settle();
    site_backup(A);
    for (int round = 0; round < 2; round++) {
        site_set_back(A, true);
        check_copies();
    }
    HOLDS(table(A)->ended[table(A)->n_ended - 1].why == REGION_END_RESTORED);
}

static void restored_regions_catch_up_from_the_newest(void)
{
    begin(3, "");
    for (int newest = A; newest <= C; newest++) {
        finish();
        for (int i = A; i <= C; i++)
            site_backup(i);
        HOLDS(!put_next(newest));
        finish();
        site_backup(newest);
        for (int i = A; i <= C; i++) {
            site_set_back(i, true);
            world.links[newest][i].delay_ms = 300;
        }
        check_copies();
        for (int i = A; i <= C; i++)
            HOLDS(!region_sync_status(world.sites[i].sync).rollbacks);
    }
}

static void backup_of_a_sole_holder_leaves_no_conflicts(void)
{
    begin(3, "ab");
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "a", true));
    finish();
    site_backup(A);
    overwrite_and_delete(A);
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "ab", true));
    finish();
    isolate(A);
    HOLDS(!change(B, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(A) }));
    run(3000);
    site_set_back(A, true);
    check_nothing_reverted();
}

static bool awaits_copy(int i)
{
    return region_key_awaits_initial_sync(world.sites[i].machine.region, m_key(0));
}

/* With force the prefix moves to a new group. Without it, the region joins the existing one. */
static void add_to_list(bool force)
{
    int awaited = 0;
    begin(4, "abd");
    if (!force) /* the prefix must be alone in its group */
        HOLDS(!unshare(A, "n/"));
    finish();
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "abcd", force));
    for (int tick = 0; tick < 1000; tick++) {
        run(TICK_MS);
        HOLDS(!awaits_copy(A) && !awaits_copy(B));
        HOLDS(awaits_copy(C) || !holds(C, "m/") || (has(C, 0) && has(C, 1) && has(C, 2)));
        awaited += awaits_copy(C);
    }
    HOLDS(awaited && holds(C, "m/") && !awaits_copy(C));
}

static void added_region_awaits_a_comparison(void)
{
    add_to_list(false);
}

static void added_region_awaits_the_founder(void)
{
    add_to_list(true);
}

/* C returns to the list, and gets its own earlier total of the counter from a slow comparison. */
static void counter_awaits_its_copy(void)
{
    begin(3, "abc");
    count(C);
    finish();
    HOLDS(!relist(A, "n/", REGION_REPLICATED, "ab", true));
    finish();
    world.links[A][C].slow = world.links[B][C].slow = true;
    HOLDS(!relist(A, "n/", REGION_REPLICATED, "", true));
    UNTIL(holds(C, "n/"));
    isolate(C);
    run(1000);
    site_empty_outbox(A);
    site_empty_outbox(B);
    heal();
    world.links[A][C].delay_ms = world.links[B][C].delay_ms = 500;
    UNTIL(regions_get_home_region_status(site_table(C), rule(C, "n/")).open);
    count(C);
    check_copies();
    int before = counter(C);
    count(C);
    HOLDS(counter(C) == before + 1);
}

/* n/ is the last prefix of the group that m/ has left. */
static void added_to_the_old_group_during_a_copy(void)
{
    begin(4, "abd");
    begin_stalled_copy("m/", REGION_REPLICATED);
    HOLDS(!relist(B, "n/", REGION_REPLICATED, "abcd", false));
    run(3000);
    HOLDS(!has(C, 0) && !awaits_copy(B));
    HOLDS(awaits_copy(C));
    check_copies();
    HOLDS(holds(C, "n/") && !awaits_copy(C));
}

static void new_region_during_a_copy(void)
{
    begin(2, "");
    settle();
    world.links[A][B].slow = world.links[A][C].slow = true;
    HOLDS(!relist(A, "m/", REGION_HOME, "", true));
    UNTIL(table(B)->cut);
    HOLDS(add_region(B, C) == ERR_REGION_JOINING);
    world.sites[B].machine.level = MACHINE_LEVEL_RESTORES - 1;
    HOLDS(!add_region(B, C));
    for (int tick = 0; tick < 300; tick++) {
        cut(A, C);
        run(TICK_MS);
        HOLDS(!holds(C, "m/") || has(C, 0) || awaits_copy(C));
    }
    check_copies();
}

static void empty_replacement_during_a_copy(void)
{
    begin(3, "ab");
    begin_stalled_copy("m/", REGION_REPLICATED);
    site_kill(B);
    HOLDS(!remove_region(A, B, true));
    run(2000);
    site_close(B);
    memset(&world.sites[B], 0, sizeof(world.sites[B]));
    site_open(B, MACHINE_LEVEL);
    mend(B, C);
    mend(A, B);
    world.links[A][B].slow = true;
    HOLDS(!add_region(A, B));
    for (int tick = 0; tick < 100; tick++) {
        if (site_in(B, 1))
            cut(A, B);
        run(TICK_MS);
        HOLDS(!holds(B, "m/") || has(B, 0) || awaits_copy(B));
    }
    HOLDS(!site_in(B, 1) && add_region(C, B) == ERR_REGION_JOINING);
    finish();
    HOLDS(!add_region(A, B));
    check_copies();
    HOLDS(holds(B, "m/"));
}

static void last_region_changes_a_list(void)
{
    begin(2, "ab");
    settle();
    isolate(B);
    HOLDS(!remove_region(A, B, true));
    run(3000);
    size_t ended = table(A)->n_ended;
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "a", true));
    run(5000);
    HOLDS(table(A)->cut && has(A, 0) && !put_next(A));
    HOLDS(table(A)->n_ended == ended);
}

static void home_restored_after_a_copy(void)
{
    begin(3, "ab");
    settle();
    site_backup(A);
    overwrite_and_delete(B);
    HOLDS(!relist(A, "m/", REGION_HOME, "abc", true));
    finish();
    site_set_back(A, true);
    check_nothing_reverted();
    HOLDS(!put_next(A) && put_next(B) == ERR_REGION_ELSEWHERE);
}

static void old_region_keeps_its_keys_during_a_comparison(void)
{
    begin(4, "abd");
    HOLDS(!unshare(A, "n/"));
    finish();
    world.links[A][C].slow = world.links[B][C].slow = world.links[D][C].slow = true;
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "abcd", false));
    UNTIL(holds(C, "m/"));
    HOLDS(awaits_copy(C) && !relist(A, "m/", REGION_REPLICATED, "ac", true));
    for (int tick = 0; tick < 500; tick++) {
        run(TICK_MS);
        HOLDS(has(B, 0) || has(C, 0));
    }
    finish();
    HOLDS(!has(B, 0) && has(C, 0));
}

static void list_change_withdrawn(void)
{
    begin(3, "ab");
    world.links[B][A].slow = true;
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "a", true));
    run(2000);
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_WITHDRAW }));
    run(2000);
    HOLDS(!put_next(B));
    check_copies();
}

static void set_back_before_a_list_change(void)
{
    begin(3, "ab");
    settle();
    site_backup(B);
    HOLDS(!relist(A, "m/", REGION_REPLICATED, "ac", true));
    finish();
    site_set_back(B, false);
    isolate(B);
    HOLDS(!put_next(B));
    finish();
    HOLDS(!has(B, 0) && !has(B, 3) && conflicts(A) == 1);
}

static void last_copy(void)
{
    begin(3, "ab");
    HOLDS(!relist(C, "only/", REGION_REPLICATED, "c", false));
    settle();
    HOLDS(remove_region(A, C, false) == ERR_REGION_LAST_COPY);
    struct region_change expel = { .kind = REGION_CHANGE_EXPEL, .name = site_name(C) };
    HOLDS(change(A, expel) == ERR_REGION_LAST_COPY && !remove_region(A, C, true));
}

static void replaced_region_gets_its_lists(void)
{
    begin(3, "ab");
    settle();
    site_kill(B);
    HOLDS(!remove_region(A, B, true));
    settle();
    site_close(B);
    memset(&world.sites[B], 0, sizeof(world.sites[B]));
    site_open(B, MACHINE_LEVEL);
    heal();
    HOLDS(!add_region(A, B));
    check_copies();
    HOLDS(holds(B, "m/"));
}

static void authentication_of_peers_is_remembered(void)
{
    struct request root = { .type = REQUEST_USER_ADD,
                            .auth = { .user = AUTH_ROOT, .role = AUTH_ROOT, .hash = SPAN("x") } };
    begin(2, "ab");
    HOLDS(!site_request(A, root).err);
    root.type = REQUEST_USER_GRANT;
    HOLDS(!site_request(A, root).err &&
          !region_auth_is_disabled_only_locally(world.sites[B].sync, 1));
    HOLDS(!site_request(A, (struct request){ .type = REQUEST_AUTH_ENABLE }).err);
    run(3000);
    isolate(B);
    site_restart(B);
    run(3000);
    HOLDS(region_auth_is_disabled_only_locally(world.sites[B].sync, 1));
    HOLDS(!region_auth_is_disabled_only_locally(world.sites[A].sync, 1));
    struct request off = { .type = REQUEST_AUTH_DISABLE, .auth_revision = REQUEST_BY_NODE };
    HOLDS(!site_request(A, off).err);
    settle();
    HOLDS(!region_auth_is_disabled_only_locally(world.sites[B].sync, 1));
}

static void random_list_change(int i, int regions)
{
    char list[SITES + 1] = "";
    const char *prefix = pick(3) ? "m/" : "n/";
    for (int j = 0, n = 0; j < regions; j++)
        if (j == i || pick(2))
            list[n++] = (char)('a' + j);
    bool force = pick(4);
    uint8_t kind = force && prefix[0] == 'm' && !pick(4) ? REGION_HOME : REGION_REPLICATED;
    relist(i, prefix, force ? kind : rule(i, prefix)->kind, list, force);
}

static void random_step(int regions)
{
    int i = pick(regions), j = pick(regions), dice = pick(40);
    if (dice < 12 && m.n < M_KEYS)
        put_next(i);
    else if (dice < 15)
        delete_key(i, pick(m.n));
    else if (dice < 21)
        count(i);
    else if (dice < 27)
        random_list_change(i, regions);
    else if (dice == 27)
        cut(i, j);
    else if (dice == 28)
        world.links[i][j].slow = true;
    else if (dice == 29)
        site_elect(i);
    else if (dice == 30)
        site_checkpoint(i);
    else if (dice == 31)
        site_empty_outbox(i);
    else if (dice == 32)
        move_home(i, "m/", j);
    else if (dice == 33 && !pick(3))
        change(i, (struct region_change){ .kind = REGION_CHANGE_WITHDRAW });
    else
        heal();
}

/* Keeps the victim cut off for a third of the run, and has the others expel it meanwhile. */
static void expel(int victim, int regions, int tick)
{
    int i = pick(regions);
    if (tick < M_TICKS / 4 || tick > M_TICKS / 4 + M_TICKS / 3)
        return;
    isolate(victim);
    if (i != victim && !table(i)->n_ended && !pick(3))
        change(i, (struct region_change){ .kind = REGION_CHANGE_EXPEL, .name = site_name(victim) });
}

void random_table_run(uint64_t seed)
{
    world_open(seed, (struct region_settings){ 0 });
    int regions = 3 + pick(2);
    begin(regions, pick(2) ? "ab" : "");
    int victim = pick(regions);
    world.jitter = true;
    world.branched = seed % 2;
    for (int tick = 0; tick < M_TICKS; tick++) {
        random_step(regions);
        if (world.branched)
            expel(victim, regions, tick);
        run(TICK_MS);
    }
    (world.branched ? check_copies_or_conflicts : check_copies)();
    check_end();
    world_close();
}

const struct directed directed_table[] = { CASE(list_changes),
                                           CASE(sharing_ends_and_begins_again),
                                           CASE(founder_lost_in_a_list_change),
                                           CASE(added_region_awaits_a_comparison),
                                           CASE(added_region_awaits_the_founder),
                                           CASE(list_change_withdrawn),
                                           CASE(set_back_before_a_list_change),
                                           CASE(restored_to_before_a_list_change),
                                           CASE(founder_restored_in_a_copy),
                                           CASE(founder_reverted_in_a_copy),
                                           CASE(home_restored_in_a_copy),
                                           CASE(founder_restored_in_a_copy_of_counters),
                                           CASE(heir_reverted_in_a_copy),
                                           CASE(unsent_copies_are_no_conflicts),
                                           CASE(outdated_copy_leaves_a_conflict),
                                           CASE(heir_expelled_in_a_copy),
                                           CASE(two_restored_in_a_copy),
                                           CASE(two_reverted_in_a_copy),
                                           CASE(heir_restored_after_the_founder),
                                           CASE(heir_restored_before_the_founder),
                                           CASE(founder_and_heir_lost_in_a_copy),
                                           CASE(second_restore_is_no_fork),
                                           CASE(restored_regions_catch_up_from_the_newest),
                                           CASE(backup_of_a_sole_holder_leaves_no_conflicts),
                                           CASE(empty_replacement_during_a_copy),
                                           CASE(old_region_keeps_its_keys_during_a_copy),
                                           CASE(unsent_copies_after_a_second_change),
                                           CASE(last_copy),
                                           CASE(counter_awaits_its_copy),
                                           CASE(new_region_during_a_copy),
                                           CASE(added_to_the_old_group_during_a_copy),
                                           CASE(last_region_changes_a_list),
                                           CASE(home_restored_after_a_copy),
                                           CASE(old_region_keeps_its_keys_during_a_comparison),
                                           CASE(replaced_region_gets_its_lists),
                                           CASE(authentication_of_peers_is_remembered),
                                           { NULL, NULL } };
