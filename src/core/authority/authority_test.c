#include "core/authority/authority.h"
#include "base/test.h"

/* Twenty years by the hour: whoever signs has long to live, and was announced a day before. */
TEST(authority_renews_itself_in_time)
{
    struct authority a = { .ttl_s = AUTHORITY_DAY_S };
    int64_t stepped_s = 0, roots = 0;
    a.signers[0] = (struct authority_signer){ .root_key = SPAN("k"),
                                              .root_until_s = AUTHORITY_ROOT_S,
                                              .issuer_until_s = AUTHORITY_ISSUER_S };
    for (int64_t now = 0; now < 2 * AUTHORITY_ROOT_S; now += 3600) {
        enum authority_task task = authority_due(&a, now);
        EXPECT(authority_active(&a)->issuer_until_s - now > AUTHORITY_WARN_S);
        EXPECT(authority_active(&a)->issuer_until_s <= authority_active(&a)->root_until_s);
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
        authority_advance(&a, now, false);
        stepped_s = now;
    }
    EXPECT(roots == 2);
}

TEST(authority_bounds_revocations)
{
    static struct span serials[AUTHORITY_REVOKED_MAX];
    static int64_t until_s[AUTHORITY_REVOKED_MAX], numbers[AUTHORITY_REVOKED_MAX];
    struct authority a = { .revoked = serials, .revoked_until_s = until_s };
    int64_t longest_s = AUTHORITY_TTL_MAX_S + AUTHORITY_GRACE_S;
    for (int i = 0; i < AUTHORITY_REVOKED_MAX; i++) {
        numbers[i] = i;
        EXPECT(authority_revoke(&a, span_of(&numbers[i], sizeof(*numbers)), 0));
    }
    EXPECT(!authority_revoke(&a, SPAN("more"), longest_s - 1));
    EXPECT(authority_revoke(&a, SPAN("more"), longest_s) && a.n_revoked == 1);
}
