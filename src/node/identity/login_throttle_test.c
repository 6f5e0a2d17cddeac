/* Tests the counting window and the eviction rules of the login throttle. */
#include "node/identity/login_throttle.h"
#include "base/test.h"

static struct login_throttle counted;

TEST(tries_are_counted_for_a_while)
{
    counted = (struct login_throttle){ .places = { { { 0 } } } };
    for (int i = 0; i < 3; i++) {
        EXPECT(login_throttle_wait_ms(&counted, 7, 3, 1000 + i) == 0);
        login_throttle_record_failure(&counted, 7, 1000 + i);
    }
    EXPECT(login_throttle_wait_ms(&counted, 7, 3, 2000) == THROTTLE_WINDOW_MS - 1000);
    EXPECT(login_throttle_wait_ms(&counted, 7, 4, 2000) == 0 &&
           login_throttle_wait_ms(&counted, 8, 3, 2000) == 0);
    EXPECT(login_throttle_wait_ms(&counted, 7, 3, 1000 + THROTTLE_WINDOW_MS) == 0);
    login_throttle_record_failure(&counted, 7, 1000 + THROTTLE_WINDOW_MS); /* starts a new window */
    EXPECT(login_throttle_wait_ms(&counted, 7, 3, 1000 + THROTTLE_WINDOW_MS) == 0);
    EXPECT(login_throttle_wait_ms(&counted, 7, 1, 1000 + THROTTLE_WINDOW_MS) == THROTTLE_WINDOW_MS);
    login_throttle_record_success(&counted, 7, 1000 + THROTTLE_WINDOW_MS);
    EXPECT(login_throttle_wait_ms(&counted, 7, 1, 1000 + THROTTLE_WINDOW_MS) == 0);
}

TEST(tries_of_the_longest_ago_give_way)
{
    counted = (struct login_throttle){ .places = { { { 0 } } } };
    for (uint64_t i = 0; i <= THROTTLE_WAYS; i++)
        login_throttle_record_failure(&counted, 5 + i * THROTTLE_SETS, 1000 + (int64_t)i);
    EXPECT(login_throttle_wait_ms(&counted, 5, 1, 2000) == 0); /* the oldest entry was evicted */
    for (uint64_t i = 1; i <= THROTTLE_WAYS; i++)
        EXPECT(login_throttle_wait_ms(&counted, 5 + i * THROTTLE_SETS, 1, 2000) > 0);
}

TEST(tries_know_who_was_right)
{
    counted = (struct login_throttle){ .places = { { { 0 } } } };
    EXPECT(!login_throttle_has_recent_success(&counted, 7, 1000));
    login_throttle_record_success(&counted, 7, 1000);
    for (uint64_t i = 1; i <= 2 * THROTTLE_WAYS; i++)
        login_throttle_record_failure(&counted, 7 + i * THROTTLE_SETS, 1000 + (int64_t)i);
    EXPECT(login_throttle_has_recent_success(&counted, 7, 2000) &&
           !login_throttle_has_recent_success(&counted, 7 + THROTTLE_SETS, 2000));
    EXPECT(!login_throttle_has_recent_success(&counted, 7, 1000 + THROTTLE_SUCCESS_MS));
}

TEST(tries_on_the_fast_path_are_limited_per_user)
{
    static struct login_throttle t;
    const struct login_guess right = { 1, 2, 3 };
    for (uint64_t wrong = 10; wrong < 13; wrong++) {
        for (int i = 0; i < 1000; i++)
            EXPECT(login_throttle_count_password_attempt(&t, right, 3, 1));
        for (int i = 0; i < 1000; i++)
            login_throttle_refund_password_attempt(&t, right, 1);
        EXPECT(
            login_throttle_count_password_attempt(&t, (struct login_guess){ 1, 2, wrong }, 3, 1));
    }
    EXPECT(!login_throttle_count_password_attempt(&t, right, 3, 1));
    login_throttle_refund_password_attempt(&t, right, 1);
    EXPECT(!login_throttle_count_password_attempt(&t, right, 3, 1));
    EXPECT(login_throttle_count_password_attempt(&t, right, 3, 1 + THROTTLE_WINDOW_MS));
}

TEST(tries_on_the_fast_path_are_limited_per_address)
{
    static struct login_throttle t;
    login_throttle_record_success(&t, 2, 1);
    for (uint64_t i = 0; i < 100; i++) {
        struct login_guess g = { 1, 100 + i, 200 + i };
        EXPECT(login_throttle_count_password_attempt(&t, g, 1, 1) == (i < THROTTLE_ADDRESS_FACTOR));
    }
    EXPECT(login_throttle_count_password_attempt(&t, (struct login_guess){ 1, 2, 3 }, 1, 1));
}
