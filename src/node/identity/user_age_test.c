/* Tests that a change to a user invalidates only that user's tokens, and that the table is
 * bounded. */
#include "base/test.h"
#include "node/identity/user_age.h"

TEST(user_age_ends_tokens_of_whom_it_concerns)
{
    struct alloc heap;
    struct password_revisions a;
    char name[16];
    alloc_heap(&heap);
    password_revisions_open(&a, &heap);
    password_revisions_reset(&a, 5);
    EXPECT(password_is_unchanged_since(&a, SPAN("ann"), 5) &&
           !password_is_unchanged_since(&a, SPAN("ann"), 4));
    EXPECT(!password_changed_after_auth_revision(&a, SPAN("ann"), 4));
    password_revisions_record_change(&a, SPAN("ann"), 8);
    EXPECT(password_changed_after_auth_revision(&a, SPAN("ann"), 7) &&
           !password_changed_after_auth_revision(&a, SPAN("ann"), 8));
    EXPECT(!password_is_unchanged_since(&a, SPAN("ann"), 7) &&
           password_is_unchanged_since(&a, SPAN("ann"), 8));
    EXPECT(password_is_unchanged_since(&a, SPAN("bob"), 5));
    for (uint64_t i = 0; i < USER_AGES_MAX; i++) {
        snprintf(name, sizeof(name), "u%d", (int)i);
        password_revisions_record_change(&a, span_text(name), 9 + i);
    }
    EXPECT(a.changed.n <= USER_AGES_MAX);
    EXPECT(!password_is_unchanged_since(&a, SPAN("ann"), 7) &&
           !password_is_unchanged_since(&a, SPAN("u7"), 9));
    EXPECT(password_is_unchanged_since(&a, SPAN("ann"), 9 + USER_AGES_MAX));
    password_revisions_close(&a);
}
