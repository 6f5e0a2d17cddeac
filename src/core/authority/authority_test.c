/* Tests the rotation schedule of the certificate authority, revocation limits and regional
 * issuers. */
#include "core/authority/authority.h"
#include "base/test.h"

/* Simulates twenty years in hourly steps. The active signer must never be close to expiry, and must
 * have been announced a day earlier. */
TEST(authority_renews_itself_in_time)
{
    struct ca_state a = { .ttl_s = AUTHORITY_DAY_S };
    int64_t stepped_s = 0, roots = 0;
    a.signers[0] = (struct ca_signer){ .root_key = SPAN("k"),
                                       .root_until_s = AUTHORITY_ROOT_S,
                                       .issuer_until_s = AUTHORITY_ISSUER_S };
    for (int64_t now = 0; now < 2 * AUTHORITY_ROOT_S; now += 3600) {
        enum ca_rotation_task task = ca_next_rotation_task(&a, now);
        EXPECT(ca_active_signer(&a)->issuer_until_s - now > AUTHORITY_WARN_S);
        EXPECT(ca_active_signer(&a)->issuer_until_s <= ca_active_signer(&a)->root_until_s);
        if (task == AUTHORITY_WAIT)
            continue;
        EXPECT(task != AUTHORITY_ADVANCE || now - stepped_s >= a.ttl_s);
        if (task != AUTHORITY_ADVANCE) {
            a.signers[1] = a.signers[0];
            a.signers[1].issuer_until_s = now + AUTHORITY_ISSUER_S;
        }
        if (task == AUTHORITY_NEW_ROOT)
            a.signers[1].root_until_s = now + AUTHORITY_ROOT_S;
        roots += task == AUTHORITY_NEW_ROOT;
        ca_advance_rotation(&a, now, false);
        stepped_s = now;
    }
    EXPECT(roots == 2);
}

TEST(authority_bounds_revocations)
{
    static struct span serials[AUTHORITY_REVOKED_MAX];
    static int64_t until_s[AUTHORITY_REVOKED_MAX], numbers[AUTHORITY_REVOKED_MAX];
    struct ca_state a = { .revoked = serials, .revoked_until_s = until_s };
    int64_t longest_s = AUTHORITY_TTL_MAX_S + AUTHORITY_GRACE_S;
    for (int i = 0; i < AUTHORITY_REVOKED_MAX; i++) {
        numbers[i] = i;
        EXPECT(ca_revoke_serial(&a, span_of(&numbers[i], sizeof(*numbers)), 0, true));
    }
    EXPECT(!ca_revoke_serial(&a, SPAN("more"), longest_s - 1, true));
    EXPECT(!ca_revoke_serial(&a, SPAN("more"), longest_s, false));
    EXPECT(ca_revoke_serial(&a, SPAN("more"), longest_s, true));
    EXPECT(a.n_revoked == AUTHORITY_REVOKED_MAX &&
           !ca_is_serial_revoked(&a, span_of(numbers, sizeof(*numbers))));
    a.n_revoked = 1;
    EXPECT(ca_revoke_serial(&a, SPAN("more"), longest_s, true) && a.n_revoked == 2);
}

static struct ca_region_record two[2];
static struct ca_region_records regions = { two, 2 };

static void give_issuer(struct ca_region_record *r, struct span shared, const char *name)
{
    ca_add_regional_issuer(
        r, shared,
        &(struct ca_signer){ .issuer = span_text(name), .revocations = span_text(name) });
}

/* Runs the periodic update of the other region's leader. */
static void update_other_region(const struct ca_state *a, int64_t now_s)
{
    struct ca_region_record swapped[2] = { two[1], two[0] };
    ca_update_local_region_rotation_state(a, &(struct ca_region_records){ swapped, 2 }, now_s);
    two[1] = swapped[0];
}

TEST(authority_region_signs_when_all_have_its_list)
{
    struct ca_state a = { .ttl_s = 100, .signers[0].issuer = SPAN("S") };
    memset(two, 0, sizeof(two));
    give_issuer(&two[0], SPAN("S"), "eu");
    ca_update_local_region_rotation_state(&a, &regions, 1000);
    EXPECT(two[0].version == 1000 && !ca_active_regional_issuer(&a, &regions, 5000));
    update_other_region(&a, 5000);
    ca_update_local_region_rotation_state(&a, &regions, 5000);
    EXPECT(two[0].version == 1000 && !ca_active_regional_issuer(&a, &regions, 5099));
    EXPECT(ca_active_regional_issuer(&a, &regions, 5100) == two[0].issuers);
    give_issuer(&two[1], SPAN("S"), "us");
    ca_update_local_region_rotation_state(&a, &regions, 900); /* the clock was set back */
    EXPECT(two[0].version == 1001);
    two[1] = (struct ca_region_record){ 0 }; /* a new region that knows no issuer yet */
    EXPECT(!ca_active_regional_issuer(&a, &regions, 5100));
}

TEST(authority_region_issuers_go_with_the_shared_one)
{
    struct alloc heap;
    struct arena arena;
    struct ca_trust_bundle trust;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (int forced = 0; forced < 2; forced++) {
        struct ca_state a = { .signers = { { .issuer = SPAN("S") }, { .issuer = SPAN("T") } } };
        memset(two, 0, sizeof(two));
        give_issuer(&two[0], SPAN("S"), "a");
        give_issuer(&two[1], SPAN("S"), "b");
        give_issuer(&two[1], SPAN("T"), "c");
        for (int step = 0; step < 3; step++)
            ca_advance_rotation(&a, 0, forced);
        ca_build_trust_bundle(&a, &arena, &trust);
        ca_add_regional_issuers_to_trust_bundle(&a, &regions, &arena, &trust);
        EXPECT(span_is(trust.issuers, "cT") && span_is(trust.revocations, "c"));
        EXPECT(span_is(trust.renewers, forced ? "cT" : "cTSab"));
        ca_prune_obsolete_issuers_and_serials(&a, &two[1]);
        EXPECT(two[1].n_issuers == (forced ? 1 : 2));
    }
    arena_close(&arena);
}

TEST(authority_region_bounds_revocations)
{
    static int numbers[AUTHORITY_REGION_REVOKED_MAX];
    struct ca_region_record r = { 0 };
    struct span taken = span_of(numbers, sizeof(*numbers));
    for (int i = 0; i < AUTHORITY_REGION_REVOKED_MAX; i++) {
        numbers[i] = i;
        EXPECT(ca_revoke_serial_in_region(&r, span_of(&numbers[i], sizeof(*numbers))));
    }
    EXPECT(ca_revoke_serial_in_region(&r, taken) && !ca_revoke_serial_in_region(&r, SPAN("more")));
    ca_prune_obsolete_issuers_and_serials(&(struct ca_state){ .revoked = &taken, .n_revoked = 1 },
                                          &r);
    EXPECT(ca_revoke_serial_in_region(&r, SPAN("more")));
}
