/* Directed cases in which one home deletes a Vault mount or an AppRole while another home writes
 * below it, or narrows a role or deletes a policy that the other home changes. */
#include "base/format.h"
#include "core/keys/keys.h"
#include "sim.h"

#define OWN "confman/"
#define STORE OWN "vault/store/auth:m"
#define MOUNT OWN "mount/auth/m/"
#define RECORD "{\"store\":\"auth:m\"}"
#define ROLES OWN "vault/data/auth:m/role/"
#define IDS OWN "vault/secret-id/auth:m/"
#define NEIGHBOUR OWN "vault/data/auth:m2/role/new"

static bool has(int i, const char *key)
{
    return kv_get(world.sites[i].machine.kv, span_text(key), 0);
}

static void store(int i, const char *key, const char *value)
{
    struct kv_put put = { .key = span_text(key), .value = span_text(value) };
    HOLDS(!site_request(i, (struct request){ .type = REQUEST_PUT, .put = put }).err);
}

static struct kv_op deletion(const char *prefix)
{
    struct span key = span_text(prefix);
    return (struct kv_op){ .type = KV_OP_DELETE,
                           .del = { .key = key, .range_end = kv_prefix_end(key, &world.arena) } };
}

static void commit(int i, const struct kv_op *ops, size_t n)
{
    struct request r = { .type = REQUEST_TXN, .txn = { .success = ops, .n_success = n } };
    HOLDS(!site_request(i, r).err);
}

static void enable(int i)
{
    store(i, STORE, "auth/m");
    store(i, MOUNT, RECORD);
}

static void disable(int i)
{
    const struct kv_op ops[] = {
        deletion(ROLES),
        deletion(IDS),
        deletion(STORE),
        deletion(MOUNT),
        { .type = KV_OP_PUT, .put = { .key = SPAN(KEYS_DISABLED_STORE), .value = SPAN("auth:m") } }
    };
    commit(i, ops, sizeof(ops) / sizeof(*ops));
}

static void set_up(void)
{
    federate(3);
    enable(A);
    store(A, ROLES "ci", "{}");
    store(A, IDS "ci/first", "{}");
    settle();
}

static void split(void)
{
    isolate(A);
    HOLDS(!move_home(B, OWN, B));
}

enum arrival { BY_STREAM, BY_COMPARISON, AFTER_EXPULSION, ARRIVALS };

/* The old home A is cut off. Lets its writes reach the new home B. */
static void reconnect(enum arrival arrival)
{
    run(1000);
    site_restart(B);
    if (arrival == BY_COMPARISON) {
        mend(A, C);
        world.links[C][B].slow = true;
        run(3000);
        site_empty_outbox(A);
        site_empty_outbox(C);
        world.links[C][B].slow = false;
        UNTIL(version_vector_dominates(region_applied_version_vector(site_state(B), 1),
                                       region_applied_version_vector(site_state(A), 1)));
    } else if (arrival == AFTER_EXPULSION) {
        HOLDS(!remove_region(B, A, true));
        run(1000);
        settle();
        HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    }
    settle();
    site_restart(B);
    HOLDS(data_equal());
}

static void return_home(void)
{
    HOLDS(!move_home(B, OWN, A));
    settle();
}

static void disabled_mount_loses_new_keys(void)
{
    set_up();
    for (int round = 0; round < 2 * ARRIVALS; round++) {
        int revoker = round % 2 ? B : A, other = A + B - revoker;
        store(A, NEIGHBOUR, "{}");
        settle();
        split();
        disable(revoker);
        run(TICK_MS);
        enable(other); /* as tuning does */
        store(other, ROLES "new", "{}");
        store(other, IDS "new/id", "{}");
        reconnect(round / 2);
        HOLDS(!has(C, MOUNT) && !has(C, ROLES "new") && !has(C, IDS "new/id") && has(C, NEIGHBOUR));
        return_home();
        enable(A);
    }
}

static void deleted_role_loses_new_secret_ids(void)
{
    set_up();
    for (int round = 0; round < 2 * ARRIVALS; round++) {
        int revoker = round % 2 ? B : A;
        store(A, ROLES "dev", "{}");
        settle();
        split();
        commit(revoker, (struct kv_op[]){ deletion(ROLES "dev") }, 1);
        run(TICK_MS);
        store(A + B - revoker, IDS "dev/1", "{}");
        store(A + B - revoker, IDS "dev/2", "{}");
        reconnect(round / 2);
        HOLDS(!has(C, IDS "dev/1") && !has(C, IDS "dev/2") && has(C, IDS "ci/first"));
        return_home();
    }
}

static void mount_enabled_again_keeps_its_keys(void)
{
    set_up();
    split();
    disable(A);
    enable(A);
    store(A, ROLES "mine", "{}");
    store(B, ROLES "theirs", "{}");
    reconnect(BY_STREAM);
    HOLDS(has(C, MOUNT) && has(C, ROLES "mine") && !has(C, ROLES "theirs"));
}

/* C is away, so the marker is kept. B writes with the rules of the previous release. */
static void mount_enabled_again_survives_moves(void)
{
    set_up();
    isolate(C);
    world.sites[B].machine.level = MACHINE_LEVEL_CASCADE - 1;
    disable(A);
    enable(A);
    store(A, ROLES "a", "{}");
    run(1000);
    HOLDS(!move_home(B, OWN, B));
    store(B, ROLES "b", "{}");
    run(1000);
    world.sites[B].machine.level = MACHINE_LEVEL;
    HOLDS(!move_home(A, OWN, A));
    run(1000);
    HOLDS(!move_home(B, OWN, B));
    settle();
    HOLDS(has(C, MOUNT) && has(C, ROLES "a") && has(C, ROLES "b"));
}

static void copied_name_disables_nothing(void)
{
    set_up();
    store(A, KEYS_DISABLED_STORE, "auth:m");
    split();
    settle();
    HOLDS(has(C, MOUNT) && has(C, ROLES "ci"));
}

static void mount_enabled_again_survives_restamp(void)
{
    set_up();
    world.sites[A].skew_ms = 24 * 3600 * 1000;
    run(2000);
    disable(A);
    enable(A);
    store(A, ROLES "ci", "{}");
    run(2000);
    world.sites[A].skew_ms = 0;
    world.branched = world.restamped = true;
    HOLDS(!site_command(A, (struct region_command){ .kind = REGION_DO_RESTAMP }));
    UNTIL(region_get_key_placement(site_table(A), SPAN(OWN)).may == REGION_WRITABLE);
    run(500);
    HOLDS(!move_home(B, OWN, B));
    settle();
    HOLDS(has(C, STORE) && has(C, MOUNT) && has(C, ROLES "ci"));
}

/* A's disk goes back to a time when it had the marker, which the others have dropped since. */
static void mount_enabled_again_survives_old_disk(void)
{
    set_up();
    isolate(C);
    disable(A);
    enable(A);
    run(1000);
    site_backup(A);
    store(A, ROLES "a", "{}");
    settle();
    UNTIL(!region_count_tombstones(site_state(B)) && !region_count_tombstones(site_state(C)));
    split();
    HOLDS(!remove_region(B, A, true));
    run(1000);
    site_set_back(A, false);
    settle();
    HOLDS(!change(A, (struct region_change){ .kind = REGION_CHANGE_REJOIN }));
    settle();
    HOLDS(has(C, MOUNT) && has(C, ROLES "a") && data_equal());
}

static bool holds(int i, const char *key, const char *value)
{
    const struct kv_version *v = kv_get(world.sites[i].machine.kv, span_text(key), 0);
    return v && span_is(kv_value(v), value);
}

static const char *role_of(int subject, int max_ttl, const char *more)
{
    return arena_format(&world.arena, "{\"bound_subject\":\"%d\",\"token_max_ttl\":%d%s}", subject,
                        max_ttl, more);
}

static void narrowed_role_stays_narrow(void)
{
    set_up();
    for (int round = 0; round < ARRIVALS; round++) {
        store(A, ROLES "ci", role_of(0, 90, ""));
        settle();
        split();
        for (int subject = 1; subject <= 5; subject++)
            store(A, ROLES "ci", role_of(subject, 30, ""));
        run(TICK_MS);
        store(B, ROLES "ci", role_of(0, 90, ",\"token_type\":\"batch\""));
        reconnect(round);
        HOLDS(holds(C, ROLES "ci", role_of(5, 30, ",\"token_type\":\"batch\"")));
        return_home();
    }
}

/* C is away, so the markers are kept while the homes widen the role again. */
static void widened_role_survives_moves(void)
{
    set_up();
    isolate(C);
    for (int round = 0; round < 4; round++) {
        int home = round % 2 ? B : A, next = A + B - home;
        store(home, ROLES "ci", role_of(1, 30, ""));
        run(1000);
        HOLDS(!move_home(next, OWN, next));
        store(next, ROLES "ci", role_of(0, 90, ""));
        run(1000);
        HOLDS(!move_home(home, OWN, home));
        run(1000);
        HOLDS(!move_home(next, OWN, next));
        run(1000);
        HOLDS(holds(next, ROLES "ci", role_of(0, 90, "")));
    }
    settle();
    HOLDS(holds(C, ROLES "ci", role_of(0, 90, "")));
}

/* From the second round on, the key of the deleted policy exists, with an older text. */
static void deleted_policy_keeps_its_last_text(void)
{
    set_up();
    for (int round = ARRIVALS; round-- > 0;) {
        const char *last = arena_format(&world.arena, "deny %d", round);
        store(A, OWN "policy/p", "first");
        settle();
        split();
        store(A, KEYS_DELETED_POLICIES "p", "first");
        commit(A, (struct kv_op[]){ deletion(OWN "policy/p") }, 1);
        run(TICK_MS);
        store(B, OWN "policy/p", last);
        reconnect(round);
        HOLDS(!has(C, OWN "policy/p") && holds(C, KEYS_DELETED_POLICIES "p", last));
        return_home();
    }
}

const struct directed directed_parents[] = {
    CASE(disabled_mount_loses_new_keys),
    CASE(deleted_role_loses_new_secret_ids),
    CASE(mount_enabled_again_keeps_its_keys),
    CASE(mount_enabled_again_survives_moves),
    CASE(copied_name_disables_nothing),
    CASE(mount_enabled_again_survives_restamp),
    CASE(mount_enabled_again_survives_old_disk),
    CASE(narrowed_role_stays_narrow),
    CASE(widened_role_survives_moves),
    CASE(deleted_policy_keeps_its_last_text),
    { NULL, NULL },
};
