/* Directed cases in which two homes write at once: versions stay unique, and revocations win. */
#include "base/format.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "core/secret/secret.h"
#include "sim.h"

#define OWN "confman/"
#define CONFIG "confman/config/e/k"
#define ACCOUNT ACCOUNT_ROOT "ci"
#define POLICY "confman/policy/p"
#define LOGIN "confman/vault/data/auth:m/role/u"
#define SECRET SECRET_ROOT "secret/db"

static const struct kv_version *get(int i, const char *key)
{
    return kv_get(world.sites[i].machine.kv, span_text(key), 0);
}

static void store(int i, const char *key, struct span value)
{
    struct request r = { .type = REQUEST_PUT, .put = { .key = span_text(key), .value = value } };
    HOLDS(!site_request(i, r).err);
}

static void erase(int i, const char *key)
{
    struct request r = { .type = REQUEST_DELETE, .del.key = span_text(key) };
    HOLDS(!site_request(i, r).err);
}

/* Counts the conflicts of one region, with the given reason unless that is NULL. */
static int count_conflicts(int i, const char *why)
{
    struct kv_range range = { .key = SPAN(OWN "conflict/"), .range_end = SPAN(OWN "conflict0") };
    struct kv_range_result found;
    struct region_conflict c;
    int n = 0;
    CHECK(kv_range(world.sites[i].machine.kv, &range, &world.scratch, &found) == ERR_OK);
    for (size_t j = 0; j < found.n; j++) {
        CHECK(region_conflict_decode(kv_value(found.items[j]), &world.scratch, &c) == ERR_OK);
        HOLDS(!region_is_revocation_marker(c.key));
        n += !why || span_is(c.why, why);
    }
    return n;
}

/* ---- versions ---- */

enum { RANDOM_ROUNDS = 30, RANDOM_STEPS = 80 };

struct numbers {
    int64_t list[RANDOM_ROUNDS * RANDOM_STEPS];
    size_t n;
};

/* Writes the key, and checks that no earlier write had its version. */
static void write_unique(int i, const char *key, struct numbers *used)
{
    bool creates = !get(i, key);
    store(i, key, site_name(i));
    int64_t number = kv_get_cumulative_version_number(get(i, key));
    HOLDS(number < INT64_C(1) << 53 && kv_is_creation(get(i, key)) == creates);
    for (size_t j = 0; j < used->n; j++)
        HOLDS(used->list[j] != number);
    used->list[used->n++] = number;
}

static void versions_without_force(void)
{
    federate(2);
    store(A, CONFIG, SPAN("1"));
    HOLDS(!move_home(A, OWN, B));
    settle();
    store(B, CONFIG, SPAN("2"));
    HOLDS(kv_get_cumulative_version_number(get(B, CONFIG)) == 2);
}

/* B and C take over with the same generation, and C wins. B does not learn that, and keeps sending
 * writes with later timestamps. */
static void versions_of_tied_homes(void)
{
    struct numbers used = { 0 };
    federate(3);
    write_unique(A, CONFIG, &used);
    settle();
    isolate(A);
    world.links[B][C].slow = world.links[C][B].slow = true;
    HOLDS(!move_home(B, OWN, B));
    run(10 * TICK_MS);
    HOLDS(!move_home(C, OWN, C));
    world.links[B][C].slow = false;
    for (int round = 0; round < 3; round++) {
        write_unique(B, CONFIG, &used);
        run(10 * TICK_MS);
        write_unique(C, CONFIG, &used);
        run(10 * TICK_MS);
    }
    write_unique(B, CONFIG, &used);
    world.links[C][B].slow = false;
    settle();
    for (int i = A; i <= C; i++)
        HOLDS(span_equal(kv_value(get(i, CONFIG)), site_name(C)));
}

/* C wins a tie with B, but learns of it only after the operator has forced the home elsewhere. */
static void forced_move_after_tied_homes(void)
{
    struct numbers used = { 0 };
    federate(3);
    write_unique(A, CONFIG, &used);
    settle();
    isolate(C);
    HOLDS(!move_home(B, OWN, B));
    run(10 * TICK_MS);
    HOLDS(!move_home(C, OWN, C));
    write_unique(C, CONFIG, &used);
    run(10 * TICK_MS);
    HOLDS(!move_home(A, OWN, A));
    run(10 * TICK_MS);
    write_unique(C, CONFIG, &used);
    write_unique(A, CONFIG, &used);
    settle();
    write_unique(A, CONFIG, &used);
    settle();
    for (int i = A; i <= C; i++)
        HOLDS(span_equal(kv_value(get(i, CONFIG)), site_name(A)));
}

static void versions_of_three_homes(const char *prefix, const char *key)
{
    struct numbers used = { 0 };
    for (int round = 0; round < 3; round++) {
        int home = site_of(region_get_key_placement(site_table(A), span_text(key)).home);
        for (int i = A; i <= C; i++)
            isolate(i);
        for (int i = C; i >= A; i--) {
            HOLDS(i == home || !move_home(i, prefix, i));
            write_unique(i, key, &used);
            write_unique(i, key, &used);
            HOLDS(used.list[used.n - 1] == used.list[used.n - 2] + 1);
            run(TICK_MS);
        }
        settle();
        home = site_of(region_get_key_placement(site_table(A), span_text(key)).home);
        write_unique(home, key, &used);
        site_restart(home);
        HOLDS(!move_home(home, prefix, (home + 1) % 3));
        settle();
        write_unique((home + 1) % 3, key, &used);
        settle();
    }
}

static void versions_after_forced_moves(void)
{
    federate(3);
    versions_of_three_homes(OWN, CONFIG);
    versions_of_three_homes("h/", "h/k");
}

static void versions_after_change_of_list(void)
{
    const struct span pair[] = { site_name(A), site_name(B) };
    federate(3);
    for (int round = 0; round < 8; round++) {
        HOLDS(!move_home(round % 2 ? A : B, "h/", round % 2 ? A : B));
        settle();
    }
    store(A, "h/k", SPAN("before"));
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_RULE,
                                             .prefix = SPAN("h/"),
                                             .rule_kind = REGION_HOME,
                                             .names = pair,
                                             .n_names = 2,
                                             .force = true }));
    settle();
    UNTIL(!get(C, "h/k"));
    settle();
    struct numbers used = { 0 };
    isolate(A);
    HOLDS(!move_home(B, "h/", B));
    write_unique(A, "h/k", &used);
    write_unique(B, "h/k", &used);
}

static void raise_era_of_key(struct numbers *used)
{
    for (int round = 0; round < 12; round++) {
        HOLDS(!move_home(round % 2 ? A : B, "h/", round % 2 ? A : B));
        settle();
    }
    write_unique(A, "h/k", used);
    settle();
}

static void change_policy(uint8_t kind)
{
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_RULE,
                                             .prefix = SPAN("h/"),
                                             .rule_kind = kind,
                                             .force = true }));
}

static void versions_after_change_of_policy(void)
{
    struct numbers used = { 0 };
    federate(3);
    raise_era_of_key(&used);
    for (uint8_t kind = REGION_REPLICATED; kind >= REGION_HOME; kind--) {
        change_policy(kind);
        UNTIL(region_get_key_placement(site_table(B), SPAN("h/k")).kind == kind);
        settle();
    }
    isolate(A);
    HOLDS(!move_home(B, "h/", B));
    write_unique(A, "h/k", &used);
    write_unique(B, "h/k", &used);
}

/* The home is cut off when the others have its new rule, but none of its later records. */
static void lose_home_during_change(struct numbers *used)
{
    change_policy(REGION_HOME);
    UNTIL(regions_proposed_table(site_table(A)) && regions_proposed_table(site_table(A))->cut);
    world.links[A][B].slow = world.links[A][C].slow = true;
    UNTIL(regions_current_table(site_table(B))->cut && regions_current_table(site_table(C))->cut);
    isolate(A);
    write_unique(A, "h/k", used);
}

static void versions_after_forced_move_during_change(void)
{
    struct numbers used = { 0 };
    federate(3);
    raise_era_of_key(&used);
    lose_home_during_change(&used);
    isolate(B);
    for (int i = B; i <= C; i++) {
        HOLDS(!move_home(i, "h/", i));
        write_unique(i, "h/k", &used);
    }
}

static void versions_of_an_heir(void)
{
    struct numbers used = { 0 };
    federate(3);
    write_unique(A, "h/k", &used);
    settle();
    lose_home_during_change(&used);
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    UNTIL(region_get_key_placement(site_table(C), SPAN("h/k")).may == REGION_WRITABLE);
    write_unique(C, "h/k", &used);
}

/* The home's disk is rolled back, and it writes before it hears of its earlier writes. */
static void versions_after_rollback_of_home(void)
{
    struct numbers used = { 0 };
    federate(2);
    for (int round = 0; round < 2; round++) {
        write_unique(A, CONFIG, &used);
        settle();
        site_backup(A);
        for (int i = 0; i < 3; i++)
            write_unique(A, CONFIG, &used);
        settle();
        isolate(A);
        site_set_back(A, false);
        store(A, CONFIG, SPAN("unaware"));
        settle();
        HOLDS(span_is(kv_value(get(B, CONFIG)), "unaware"));
        HOLDS(kv_get_cumulative_version_number(get(B, CONFIG)) > used.list[used.n - 1]);
    }
}

/* The home's last writes reach nobody, and it is restored. In the second round its takeover is lost
 * with them, and in the third it is removed and comes back from the backup. */
static void versions_after_restore_of_home(void)
{
    static const char *const keys[] = { CONFIG, "h/k", "g/k" };
    federate(3);
    for (int round = 0; round < 3; round++) {
        struct numbers used = { 0 };
        int home = round;
        HOLDS(round != 2 || !share(C, "g/", REGION_HOME));
        settle();
        write_unique(round == 1 ? A : home, keys[round], &used);
        settle();
        site_backup(home);
        for (int i = A; i <= C; i++)
            world.links[home][i].slow = true;
        HOLDS(round != 1 || !move_home(A, "h/", B));
        UNTIL(region_get_key_placement(site_table(home), span_text(keys[round])).may ==
              REGION_WRITABLE);
        write_unique(home, keys[round], &used);
        isolate(home);
        HOLDS(round != 2 || !remove_region(A, C, true));
        run(1000);
        site_set_back(home, true);
        heal();
        run(3000);
        HOLDS(round != 2 || !change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
        settle();
        write_unique(home, keys[round], &used);
    }
}

static void rejoin_from_a_backup_keeps_the_alarm(void)
{
    federate(3);
    site_backup(C);
    world.links[C][A].slow = world.links[C][B].slow = true;
    int write = put(C, "r/k");
    run(2000);
    isolate(C);
    HOLDS(!remove_region(A, C, true));
    run(1000);
    site_set_back(C, true);
    heal();
    UNTIL(regions_local_region_removal_reason(site_table(C)));
    HOLDS(!change(C, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    struct region_peer_status s = region_sync_get_peer_status(world.sites[A].sync, site_name(C));
    HOLDS(!has_conflict(C, write, NULL) && s.left_behind == 1 && !s.lost);
}

static void versions_after_deletion_and_split(void)
{
    struct numbers used = { 0 };
    federate(3);
    write_unique(A, CONFIG, &used);
    settle();
    site_kill(A);
    HOLDS(!remove_region(B, A, true));
    settle();
    isolate(B);
    for (int i = B; i <= C; i++) {
        HOLDS(!remove_region(i, B + C - i, true));
        run(1000);
        HOLDS(!move_home(i, OWN, i));
        write_unique(i, CONFIG, &used);
        erase(i, CONFIG);
        write_unique(i, CONFIG, &used);
    }
    site_kill(B);
}

/* ---- revocations ---- */

static void change_auth(int i, enum request_type type, const char *user, const char *text)
{
    struct request r = { .type = type };
    r.auth = (struct auth_request){ .user = span_text(user),
                                    .role = span_text(text),
                                    .hash = span_text(text) };
    HOLDS(!site_request(i, r).err);
}

static void permit(int i, const char *key, int32_t right)
{
    struct request r = { .type = REQUEST_ROLE_GRANT };
    r.auth = (struct auth_request){ .role = SPAN("dev"),
                                    .has_permission = true,
                                    .permission = { right, span_text(key), SPAN_NONE } };
    HOLDS(!site_request(i, r).err);
}

static void store_encoded(int i, const char *key, struct buf *b)
{
    store(i, key, buf_all(b));
    buf_close(b);
}

/* Each character of `keys` stands for one key of the account. */
static void store_account(int i, bool disabled, const char *keys)
{
    struct account a = { .disabled = disabled };
    struct buf b;
    for (; keys[a.n]; a.n++) {
        memset(a.keys[a.n].id, keys[a.n], ACCOUNT_ID);
        memset(a.keys[a.n].hash, keys[a.n], ACCOUNT_HASH);
    }
    buf_open(&b, &world.heap);
    account_write(&a, &b);
    store_encoded(i, ACCOUNT, &b);
}

/* The characters of `versions` stand for versions 1, 2, ...: readable, destroyed or absent. */
static void store_secret(int i, const char *versions)
{
    static const uint8_t box[SECRET_WRAPPED_BYTES];
    struct secret s = { .current = (int64_t)strlen(versions) };
    struct buf b;
    for (int64_t number = 1; number <= s.current; number++) {
        bool destroyed = versions[number - 1] == 'd';
        struct span bytes = span_of(box, destroyed ? 0 : sizeof(box));
        if (versions[number - 1] != '-')
            s.versions[s.n++] = (struct secret_version){ .number = number,
                                                         .key = 1,
                                                         .destroyed = destroyed,
                                                         .wrapped = bytes,
                                                         .sealed = bytes };
    }
    buf_open(&b, &world.heap);
    secret_write(&s, &b);
    store_encoded(i, SECRET, &b);
}

static void set_up(void)
{
    federate(3);
    const char *const roles[] = { "ops", "dev", "audit", "old" };
    const char *const users[] = { "ann", "bob", "eve", "joe" };
    for (size_t i = 0; i < 4; i++) {
        change_auth(A, REQUEST_ROLE_ADD, "", roles[i]);
        change_auth(A, REQUEST_USER_ADD, users[i], "first");
    }
    change_auth(A, REQUEST_USER_GRANT, "ann", "ops");
    permit(A, "a", AUTH_READ_WRITE);
    store_account(A, false, "12");
    store_secret(A, "rrr");
    store(A, POLICY, SPAN("narrow"));
    store(A, LOGIN, SPAN("{\"hash\":\"first\",\"token_policies\":[\"a\",\"b\"]}"));
    settle();
}

static void revoke_all(int i)
{
    change_auth(i, REQUEST_USER_REVOKE, "ann", "ops");
    change_auth(i, REQUEST_USER_PASSWORD, "bob", "second");
    change_auth(i, REQUEST_USER_PASSWORD, "bob", "third");
    change_auth(i, REQUEST_USER_DELETE, "eve", "");
    change_auth(i, REQUEST_ROLE_DELETE, "", "old");
    change_auth(i, REQUEST_ROLE_ADD, "", "old");
    permit(i, "a", AUTH_READ);
    store_account(i, true, "2");
    store_secret(i, "-dr");
    erase(i, POLICY);
    store(i, LOGIN, SPAN("{\"hash\":\"second\",\"token_policies\":[\"a\"]}"));
}

static void grant_all(int i)
{
    change_auth(i, REQUEST_USER_GRANT, "ann", "audit");
    change_auth(i, REQUEST_USER_GRANT, "bob", "audit");
    change_auth(i, REQUEST_USER_GRANT, "eve", "audit");
    change_auth(i, REQUEST_USER_GRANT, "joe", "old");
    permit(i, "b", AUTH_READ);
    store_account(i, false, "123");
    store_secret(i, "rrrr");
    store(i, POLICY, SPAN("wide"));
    store(i, LOGIN, SPAN("{\"hash\":\"first\",\"token_policies\":[\"a\",\"b\",\"c\"]}"));
}

static void check_users(int i, bool grants_won)
{
    const struct auth *a = world.sites[i].machine.auth;
    struct auth_permissions p;
    struct span hash;
    bool no_password;
    HOLDS(!auth_has_role(a, SPAN("ann"), SPAN("ops")) && !auth_who(a, SPAN("eve")));
    HOLDS(auth_has_role(a, SPAN("ann"), SPAN("audit")) == grants_won);
    HOLDS(auth_user_secret(a, SPAN("bob"), &hash, &no_password) && span_is(hash, "third"));
    HOLDS(!auth_has_role(a, SPAN("joe"), SPAN("old")));
    HOLDS(!auth_role_permissions(a, SPAN("dev"), &world.scratch, &p));
    HOLDS(p.n == 1u + grants_won && p.items[0].right == AUTH_READ);
}

static void check_keys(int i, bool grants_won)
{
    struct account account;
    struct secret secret;
    HOLDS(!account_read(kv_value(get(i, ACCOUNT)), &world.scratch, &account));
    HOLDS(account.disabled && account.n == 1u + grants_won && account.keys[0].id[0] == '2');
    HOLDS(!secret_read(kv_value(get(i, SECRET)), &secret) && secret_find(&secret, 2)->destroyed);
    HOLDS(!grants_won ||
          (!secret_find(&secret, 1)->destroyed && !secret_find(&secret, 4)->destroyed));
    HOLDS(!get(i, POLICY));
    HOLDS(span_is(kv_value(get(i, LOGIN)),
                  grants_won ? "{\"hash\":\"second\",\"token_policies\":[\"a\",\"c\"]}"
                             : "{\"hash\":\"second\",\"token_policies\":[\"a\"]}"));
}

/* A is the old home and B the new one. Grants that no revocation touches stay if B made them. */
static void check_outcome(int revoker)
{
    for (int i = A; i <= C; i++) {
        check_users(i, revoker == A);
        check_keys(i, revoker == A);
    }
    HOLDS(count_conflicts(B, "revoked") >= (revoker == A ? 8 : 1));
    change_auth(B, REQUEST_USER_ADD, "eve", "again");
    change_auth(B, REQUEST_USER_GRANT, "ann", "ops");
    store(B, POLICY, SPAN("again"));
    isolate(B);
    mend(B, C);
    UNTIL(get(C, POLICY));
    isolate(C);
    HOLDS(!move_home(C, OWN, C));
    settle();
    for (int i = A; i <= C; i++) {
        const struct auth *a = world.sites[i].machine.auth;
        HOLDS(auth_who(a, SPAN("eve")) && auth_has_role(a, SPAN("ann"), SPAN("ops")));
        HOLDS(get(i, POLICY));
    }
}

static void diverge(int revoker)
{
    set_up();
    isolate(A);
    HOLDS(!move_home(B, OWN, B));
    revoke_all(revoker);
    run(TICK_MS);
    grant_all(A + B - revoker);
    run(1000);
    site_restart(A);
    site_restart(B);
}

static void old_home_revokes(void)
{
    diverge(A);
    settle();
    check_outcome(A);
}

/* The third home C has A's revocations, but not the concurrent grants of the second home B. A has
 * both, knows that all regions have the revocations, and then becomes the home again. */
static void revocations_outlast_a_home_without_the_grants(void)
{
    set_up();
    isolate(A);
    HOLDS(!move_home(B, OWN, B));
    run(1000);
    isolate(B);
    revoke_all(A);
    run(TICK_MS);
    grant_all(B);
    HOLDS(!move_home(C, OWN, C));
    mend(B, C);
    world.links[B][C].slow = true;
    UNTIL(site_of(region_get_key_placement(site_table(B), SPAN(OWN)).home) == C);
    isolate(B);
    world.links[B][C].slow = false;
    mend(A, C);
    run(3000);
    isolate(C);
    mend(A, B);
    run(10000);
    put(B, "r/later");
    run(3000);
    HOLDS(!move_home(A, OWN, A));
    check_users(A, true);
    settle();
    for (int i = A; i <= C; i++)
        check_users(i, true);
}

/* The home B receives A's grants while a restamp has paused its writes. The restamp is then
 * canceled, because C's record does not arrive. */
static void grants_arrive_during_a_canceled_restamp(void)
{
    diverge(B);
    world.branched = true;
    run(2000);
    cut(A, C);
    world.links[C][B].slow = true;
    put(C, "r/delayed");
    uint64_t origin = regions_local_writer_id(site_table(B));
    HOLDS(!site_command(B, (struct region_command){ .kind = REGION_DO_RESTAMP }));
    mend(A, B);
    UNTIL(!regions_get_reason_for_new_writer_id(site_table(B)));
    HOLDS(regions_local_writer_id(site_table(B)) == origin);
    settle();
    check_outcome(B);
}

/* No region may wait forever for the stable vector of a home whose writes are paused. */
static void stable_vector_advances_after_a_forced_move(void)
{
    federate(3);
    HOLDS(!move_home(B, OWN, B));
    settle();
    world.branched = world.restamped = true;
    put(C, "r/restamped");
    HOLDS(!site_command(B, (struct region_command){ .kind = REGION_DO_RESTAMP }));
    settle();
    for (int i = A; i <= C; i++)
        site_backup(i);
    for (int i = A; i <= C; i++)
        site_set_back(i, true);
    settle();
    put(C, "r/drained");
    HOLDS(!move_home(B, OWN, A));
    for (int i = A; i <= C; i++)
        HOLDS(!site_command(i, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true }));
    for (int i = C; i > A; i--) {
        UNTIL(!remove_region(i, i, false));
        settle();
    }
}

/* A drained region does not replace a removed home, so no region enforces revocations. */
static void drained_region_leaves_without_a_home(void)
{
    diverge(A);
    settle();
    site_kill(B);
    put(C, "r/last");
    for (int i = A; i <= C; i += C - A)
        HOLDS(!site_command(i, (struct region_command){ .kind = REGION_DO_DRAIN, .flag = true }));
    HOLDS(!remove_region(A, B, true));
    site_restart(C);
    UNTIL(!remove_region(C, C, false));
}

static void new_home_revokes(void)
{
    diverge(B);
    settle();
    check_outcome(B);
}

/* The home forgets its revocations, whose markers are gone, and changes the same identities. */
static void reverted_home_grants(void)
{
    set_up();
    site_backup(A);
    revoke_all(A);
    settle();
    isolate(A);
    site_set_back(A, false);
    grant_all(A);
    change_auth(A, REQUEST_USER_PASSWORD, "joe", "changed");
    settle();
    for (int i = A; i <= C; i++) {
        struct span hash;
        bool no_password;
        check_users(i, false);
        check_keys(i, false);
        HOLDS(auth_user_secret(world.sites[i].machine.auth, SPAN("joe"), &hash, &no_password));
        HOLDS(span_is(hash, "changed"));
    }
    HOLDS(count_conflicts(A, "expelled") == 9);
}

/* A and B remove each other, and A is the side that will be given up. */
static void remove_each_other(void)
{
    isolate(A);
    HOLDS(!remove_region(B, A, true));
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REMOVE,
                                             .force = true,
                                             .name = site_name(B),
                                             .names = (struct span[]){ site_name(C) },
                                             .n_names = 1 }));
    run(3000);
}

static struct span gossip_to_a(void)
{
    struct buf b;
    buf_open(&b, &world.heap);
    regions_gossip_encode(site_table(B), site_name(A), &b);
    return arena_take(&world.arena, &b);
}

static void revokes_during_split(void)
{
    set_up();
    put(A, "r/k");
    settle();
    remove_each_other();
    revoke_all(A);
    int deletion = put(A, "-r/k");
    run(3000);
    site_restart(A);
    HOLDS(!region_count_tombstones(site_state(A)));
    HOLDS(!region_table_would_resurrect(world.sites[A].sync, gossip_to_a()));
    HOLDS(!site_command(A, (struct region_command){
                               .kind = REGION_DO_GOSSIP, .flag = true, .bytes = gossip_to_a() }));
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    for (int i = A; i <= C; i++) {
        check_users(i, false);
        check_keys(i, false);
    }
    HOLDS(has_conflict(A, deletion, "expelled"));
}

static void split_outlasts_tombstones(void)
{
    set_up();
    remove_each_other();
    revoke_all(A);
    world.sites[A].skew_ms = INT64_C(8) * 24 * 3600 * 1000;
    run(3000);
    store(A, CONFIG, SPAN("later"));
    run(3000);
    site_restart(A);
    HOLDS(region_table_would_resurrect(world.sites[A].sync, gossip_to_a()));
    site_kill(A);
}

/* B gets the old home's writes by anti-entropy from C, where they have already lost. */
static void through_third_region(int revoker)
{
    diverge(revoker);
    mend(A, C);
    world.links[C][B].slow = true;
    run(3000);
    site_empty_outbox(A);
    site_empty_outbox(C);
    world.links[C][B].slow = false;
    UNTIL(version_vector_dominates(region_applied_version_vector(site_state(B), 1),
                                   region_applied_version_vector(site_state(A), 1)));
    HOLDS(region_sync_status(world.sites[B].sync).comparisons > 0);
    settle();
    check_outcome(revoker);
}

static void old_home_revokes_compared(void)
{
    through_third_region(A);
}

static void new_home_revokes_compared(void)
{
    through_third_region(B);
}

static void expelled_home_revokes(void)
{
    diverge(A);
    HOLDS(!remove_region(B, A, true));
    run(1000);
    settle();
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    check_outcome(A);
}

/* A resets a user and an account by deleting and creating them, and deletes a policy. */
static void expelled_home_creates_again(void)
{
    set_up();
    isolate(A);
    change_auth(A, REQUEST_USER_DELETE, "ann", "");
    change_auth(A, REQUEST_USER_ADD, "ann", "second");
    erase(A, ACCOUNT);
    store_account(A, false, "3");
    erase(A, POLICY);
    store(A, KEYS_DELETED_POLICIES "p", SPAN_NONE);
    HOLDS(!move_home(B, OWN, B) && !remove_region(B, A, true));
    run(1000);
    settle();
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    for (int i = A; i <= C; i++) {
        HOLDS(!get(i, POLICY) && get(i, KEYS_DELETED_POLICIES "p"));
        HOLDS(!auth_who(world.sites[i].machine.auth, SPAN("ann")) && !get(i, ACCOUNT));
    }
}

/* What the only home has created again stays when the home moves. */
static void created_again_before_failover(void)
{
    set_up();
    isolate(C);
    change_auth(A, REQUEST_USER_DELETE, "ann", "");
    change_auth(A, REQUEST_USER_ADD, "ann", "second");
    run(1000);
    HOLDS(!move_home(B, OWN, B));
    change_auth(B, REQUEST_USER_GRANT, "ann", "audit");
    run(1000);
    HOLDS(!move_home(A, OWN, A));
    settle();
    for (int i = A; i <= C; i++)
        HOLDS(auth_has_role(world.sites[i].machine.auth, SPAN("ann"), SPAN("audit")));
}

/* B still has the marker, which A has dropped before granting again. */
static void granted_again_before_failover(void)
{
    set_up();
    change_auth(A, REQUEST_USER_REVOKE, "ann", "ops");
    cut_one_way(C, B);
    UNTIL(!region_count_tombstones(site_state(A)));
    change_auth(A, REQUEST_USER_GRANT, "ann", "ops");
    UNTIL(auth_has_role(world.sites[B].machine.auth, SPAN("ann"), SPAN("ops")));
    HOLDS(region_count_tombstones(site_state(B)) && !move_home(B, OWN, B));
    settle();
    HOLDS(auth_has_role(world.sites[A].machine.auth, SPAN("ann"), SPAN("ops")));
}

/* One random fault or write. Returns the user who lost the role `ops`, or -1. */
static int random_step(int i, const char *const *users, struct numbers *used)
{
    int user = pick(4), dice = pick(12);
    const struct auth *a = world.sites[i].machine.auth;
    struct span name = span_text(users[user]);
    if (dice == 0)
        cut(i, (i + 1 + pick(2)) % 3);
    else if (dice == 1)
        mend(i, (i + 1 + pick(2)) % 3);
    else if (dice == 2)
        site_empty_outbox(i);
    else if (dice == 3)
        move_home(i, OWN, pick(3) ? i : pick(3));
    site_flush(i);
    if (dice < 4 || region_get_key_placement(site_table(i), SPAN(OWN)).may != REGION_WRITABLE)
        return -1;
    if (dice == 4 && auth_has_role(a, name, SPAN("ops"))) {
        change_auth(i, REQUEST_USER_REVOKE, users[user], "ops");
        return user;
    }
    if (dice < 8)
        write_unique(i, CONFIG, used);
    else if (dice == 8)
        erase(i, CONFIG);
    else
        change_auth(i,
                    auth_has_role(a, name, SPAN("dev")) ? REQUEST_USER_REVOKE : REQUEST_USER_GRANT,
                    users[user], "dev");
    return -1;
}

/* Whatever the order of arrival, a user loses a role exactly if some home has revoked it. */
static void random_homes(void)
{
    const char *const users[] = { "ann", "bob", "eve", "joe" };
    struct numbers used = { 0 };
    set_up();
    world.jitter = true;
    for (int round = 0; round < RANDOM_ROUNDS; round++) {
        int home = site_of(region_get_key_placement(site_table(A), SPAN(OWN)).home);
        bool revoked[4] = { false };
        for (int user = 0; user < 4; user++)
            change_auth(home, REQUEST_USER_GRANT, users[user], "ops");
        settle();
        for (int step = 0; step < RANDOM_STEPS; step++, run(TICK_MS)) {
            int user = random_step(pick(3), users, &used);
            if (user >= 0)
                revoked[user] = true;
        }
        settle();
        HOLDS(data_equal());
        for (int user = 0; user < 4; user++)
            HOLDS(auth_has_role(world.sites[A].machine.auth, span_text(users[user]), SPAN("ops")) ==
                  !revoked[user]);
    }
}

/* The markers of one transaction do not fit into its record. */
static void many_revocations(void)
{
    enum { N = 6000 };
    federate(2);
    for (int i = 0; i < N; i++)
        store(A, arena_format(&world.arena, POLICY "%04d", i), SPAN("narrow"));
    settle();
    isolate(A);
    HOLDS(!move_home(B, OWN, B));
    store(B, POLICY "5999", SPAN("wide"));
    struct kv_delete all = { .key = SPAN(POLICY), .range_end = SPAN(POLICY "~") };
    HOLDS(!site_request(A, (struct request){ .type = REQUEST_DELETE, .del = all }).err);
    settle();
    HOLDS(!kv_count(world.sites[A].machine.kv, all.key, all.range_end));
    HOLDS(!kv_count(world.sites[B].machine.kv, all.key, all.range_end));
}

static void equal_values_are_no_conflict(void)
{
    federate(2);
    isolate(A);
    store(A, "r/k", SPAN("same"));
    store(B, "r/k", SPAN("same"));
    settle();
    HOLDS(!count_conflicts(A, NULL) && !count_conflicts(B, NULL));
}

/* Writes or deletes one of a few keys, after all earlier writes have arrived everywhere. */
static void write_in_turn(void)
{
    int i = pick(3);
    const char *key = arena_format(&world.arena, i == A ? OWN "config/e/%d" : "r/%d", pick(4));
    if (pick(3))
        store(i, key, arena_format_span(&world.arena, "%d", pick(1000)));
    else
        erase(i, key);
    if (i == A)
        store(A, arena_format(&world.arena, "r/%d", pick(4)), SPAN("a"));
    settle();
}

/* No two writes are concurrent, so none may become a conflict. */
static void restored_backups_cause_no_conflicts(void)
{
    federate(3);
    for (int round = 0; round < 12; round++) {
        int restored = round % 3;
        for (int n = pick(6); n > 0; n--)
            write_in_turn();
        site_backup(restored);
        for (int n = pick(8); n > 0; n--)
            write_in_turn();
        for (int i = A; i <= C && round % 2; i++)
            site_empty_outbox(i);
        site_set_back(restored, true);
        settle();
        HOLDS(data_equal());
        for (int i = A; i <= C; i++)
            HOLDS(!count_conflicts(i, NULL));
    }
}

/* A gets B's value by a comparison, preceded by the deletion in the config's history. */
static void deletion_loses_to_a_recreated_config(void)
{
    federate(2);
    put(A, CONFIG);
    put(A, "-" CONFIG);
    settle();
    isolate(A);
    put(A, CONFIG);
    int deletion = put(A, "-" CONFIG);
    HOLDS(!move_home(B, OWN, B));
    int value = put(B, CONFIG);
    site_empty_outbox(B);
    mend(A, B);
    world.links[A][B].slow = true;
    UNTIL(shown(A, CONFIG) == value);
    HOLDS(has_conflict(A, deletion, "moved"));
}

const struct directed directed_homes[] = {
    CASE(deletion_loses_to_a_recreated_config),
    CASE(versions_without_force),
    CASE(versions_after_forced_moves),
    CASE(versions_of_tied_homes),
    CASE(forced_move_after_tied_homes),
    CASE(versions_after_change_of_list),
    CASE(versions_after_change_of_policy),
    CASE(versions_after_forced_move_during_change),
    CASE(versions_of_an_heir),
    CASE(versions_after_rollback_of_home),
    CASE(versions_after_restore_of_home),
    CASE(rejoin_from_a_backup_keeps_the_alarm),
    CASE(versions_after_deletion_and_split),
    CASE(old_home_revokes),
    CASE(new_home_revokes),
    CASE(revocations_outlast_a_home_without_the_grants),
    CASE(grants_arrive_during_a_canceled_restamp),
    CASE(stable_vector_advances_after_a_forced_move),
    CASE(drained_region_leaves_without_a_home),
    CASE(reverted_home_grants),
    CASE(old_home_revokes_compared),
    CASE(new_home_revokes_compared),
    CASE(expelled_home_revokes),
    CASE(expelled_home_creates_again),
    CASE(revokes_during_split),
    CASE(split_outlasts_tombstones),
    CASE(created_again_before_failover),
    CASE(granted_again_before_failover),
    CASE(random_homes),
    CASE(many_revocations),
    CASE(equal_values_are_no_conflict),
    CASE(restored_backups_cause_no_conflicts),
    { NULL, NULL },
};
