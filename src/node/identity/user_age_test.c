/* Tests that a change to a user invalidates only that user's tokens, and that the table is
 * bounded. */
#include "base/test.h"
#include "node/identity/user_age.h"

TEST(user_age_ends_tokens_of_whom_it_concerns)
{
    struct alloc heap;
    struct user_ages a;
    char name[16];
    alloc_heap(&heap);
    user_ages_open(&a, &heap);
    user_ages_restart(&a, 5);
    EXPECT(user_ages_is_current(&a, SPAN("ann"), 5) && !user_ages_is_current(&a, SPAN("ann"), 4));
    EXPECT(!user_ages_has_changed(&a, SPAN("ann"), 4));
    user_ages_changed(&a, SPAN("ann"), 8);
    EXPECT(user_ages_has_changed(&a, SPAN("ann"), 7) && !user_ages_has_changed(&a, SPAN("ann"), 8));
    EXPECT(!user_ages_is_current(&a, SPAN("ann"), 7) && user_ages_is_current(&a, SPAN("ann"), 8));
    EXPECT(user_ages_is_current(&a, SPAN("bob"), 5));
    for (uint64_t i = 0; i < USER_AGES_MAX; i++) {
        snprintf(name, sizeof(name), "u%d", (int)i);
        user_ages_changed(&a, span_text(name), 9 + i);
    }
    EXPECT(a.changed.n <= USER_AGES_MAX);
    EXPECT(!user_ages_is_current(&a, SPAN("ann"), 7) && !user_ages_is_current(&a, SPAN("u7"), 9));
    EXPECT(user_ages_is_current(&a, SPAN("ann"), 9 + USER_AGES_MAX));
    user_ages_close(&a);
}
