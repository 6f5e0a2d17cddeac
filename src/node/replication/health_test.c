/* Tests how a region's reported health is smoothed over time. */
#include "node/replication/replication_int.h"
#include "base/test.h"

/* Passes one health observation per second to region_health_update_with_hysteresis. Returns true if
 * the resulting states match `expected`. Both strings have one letter per state (see `letters`). */
static bool follows(const char *findings, const char *expected)
{
    static const char letters[] = "ugrnd"; /* up, degraded, recovering, draining, down */
    struct smoothed_health v = { 0 };
    for (int i = 0; findings[i]; i++) {
        enum region_health found = (enum region_health)(strchr(letters, findings[i]) - letters);
        region_health_update_with_hysteresis(&v, (struct region_health_status){ found, "" },
                                             1000 * (int64_t)(i + 1));
        if (letters[v.standing.health] != expected[i])
            return false;
    }
    return true;
}

TEST(verdict_on_a_new_region_is_not_damped)
{
    EXPECT(follows("ddrruu", "ddrruu"));
}

TEST(verdict_is_degraded_after_three_seconds_and_up_after_ten)
{
    EXPECT(follows("uggugggguuuguuuuuuuuuuu", "uuuuuuugggggggggggggggu"));
}

TEST(verdict_keeps_traffic_away_after_a_drain_and_longer_after_an_outage)
{
    EXPECT(follows("unnuuuuuuuuuu", "unnrrrrrrrrru"));
    EXPECT(follows("uduuuuuuuuuuuuuuuuuuuuuuuuuuuuuu", "udrrrrrrrrrrrrrrrrrrrrrrrrrrrrru"));
}
