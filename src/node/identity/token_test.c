/* Tests the credential cache and the format of simple tokens. */
#include "node/identity/token.h"
#include <string.h>
#include "base/test.h"

static struct alloc heap;
static struct tokens table;

static const uint8_t *hash_of(int i)
{
    static uint8_t h[TOKEN_HASH];
    token_hash(span_of(&i, sizeof(i)), h);
    return h;
}

static void setup(size_t max)
{
    alloc_heap(&heap);
    token_cache_open(&table, &heap, max);
}

static bool teardown(void)
{
    token_cache_close(&table);
    return heap.used == 0;
}

TEST(token_is_found_until_its_time)
{
    setup(10);
    token_cache_add(&table, hash_of(1), SPAN("ann"), 7, 100);
    struct proof *p = token_cache_find(&table, hash_of(1), 99);
    EXPECT(p && span_is(principal_name(p->who), "ann") && p->number == 7);
    EXPECT(!token_cache_find(&table, hash_of(2), 99));
    p->until_ms = 200;
    EXPECT(token_cache_find(&table, hash_of(1), 199) && table.n == 1);
    EXPECT(!token_cache_find(&table, hash_of(1), 200) && table.n == 0);
    EXPECT(teardown());
}

TEST(token_table_is_bounded)
{
    setup(3);
    for (int i = 0; i < 3; i++)
        token_cache_add(&table, hash_of(i), SPAN("u"), 0, 100);
    EXPECT(token_cache_find(&table, hash_of(0), 0)); /* entry 1 is now the least recently used */
    token_cache_add(&table, hash_of(3), SPAN("u"), 0, 100);
    EXPECT(table.n == 3 && table.dropped == 1);
    EXPECT(!token_cache_find(&table, hash_of(1), 0) && token_cache_find(&table, hash_of(0), 0));
    token_cache_add(&table, hash_of(3), SPAN("v"), 5, 100); /* replaces the existing entry */
    EXPECT(table.n == 3 && table.dropped == 1 &&
           token_cache_find(&table, hash_of(3), 0)->number == 5);
    EXPECT(teardown());
}

TEST(token_table_evicts_from_the_user_with_the_most_entries)
{
    setup(10);
    token_cache_add(&table, hash_of(0), SPAN("root"), 0, 100);
    for (int i = 1; i < 100; i++)
        token_cache_add(&table, hash_of(i), SPAN("fleet"), 0, 100);
    EXPECT(table.n == 10 && token_cache_find(&table, hash_of(91), 0));
    for (int i = 100; i < 200; i++)
        token_cache_add(&table, hash_of(i), SPAN("ann"), 0, 100);
    for (int i = 0; i < 200; i++) {
        bool kept = i == 0 || i == 91 || (i >= 97 && i < 100) || i >= 195;
        EXPECT((token_cache_find(&table, hash_of(i), 0) != NULL) == kept);
    }
    EXPECT(teardown());
}

TEST(token_table_forgets)
{
    setup(10);
    for (int i = 0; i < 6; i++)
        token_cache_add(&table, hash_of(i), i % 2 ? SPAN("odd") : SPAN("even"), 0, 100 + i);
    token_cache_remove_user(&table, SPAN("odd"));
    EXPECT(table.n == 3 && token_cache_find(&table, hash_of(2), 0) &&
           !token_cache_find(&table, hash_of(3), 0));
    token_cache_remove_expired(&table, 100, 1000);
    EXPECT(table.n == 2 && !token_cache_find(&table, hash_of(0), 0));
    token_cache_clear(&table);
    EXPECT(table.n == 0 && !token_cache_find(&table, hash_of(4), 0));
    EXPECT(teardown());
}

TEST(token_that_lives_long_hides_no_expired_one)
{
    setup(10);
    token_cache_add(&table, hash_of(0), SPAN("ann"), 0, 50000);
    for (int i = 1; i < 5; i++)
        token_cache_add(&table, hash_of(i), SPAN("job"), 0, 100);
    token_cache_remove_expired(&table, 100, 1000);
    EXPECT(table.n == 1 && token_cache_find(&table, hash_of(0), 100));
    EXPECT(teardown());
}

TEST(token_user_outlives_its_token)
{
    setup(1);
    token_cache_add(&table, hash_of(1), SPAN("ann"), 7, 100);
    struct principal *u = principal_ref(token_cache_find(&table, hash_of(1), 0)->who);
    token_cache_clear(&table);
    EXPECT(span_is(principal_name(u), "ann"));
    principal_unref(u);
    principal_unref(NULL);
    EXPECT(principal_name(NULL).len == 0);
    EXPECT(teardown());
}

TEST(token_simple_is_never_taken_for_a_jwt)
{
    EXPECT(token_looks_like_jwt(SPAN("eyJhbGciOiJub25lIn0.e30.")));
    EXPECT(!token_looks_like_jwt(SPAN("eyJdefghijklmnOP.7")));
    EXPECT(!token_looks_like_jwt(SPAN("abcdefghijklmnOP.7")));
}

TEST(token_simple_form)
{
    struct span letters;
    uint64_t index;
    EXPECT(token_parse_simple(SPAN("abcdefghijklmnOP.18446744073709551615"), &letters, &index));
    EXPECT(letters.len == 16 && index == UINT64_MAX);
    EXPECT(!token_parse_simple(SPAN("abcdefghijklmnOP.18446744073709551616"), &letters, &index));
    EXPECT(!token_parse_simple(SPAN("abcdefghijklmnOP."), &letters, &index));
    EXPECT(!token_parse_simple(SPAN("abcdefghijklmnOP.-1"), &letters, &index));
    EXPECT(!token_parse_simple(SPAN("abcdefghijklmnO.1"), &letters, &index));
    EXPECT(!token_parse_simple(SPAN(""), &letters, &index));
}

TEST(token_letters_are_fair)
{
    uint8_t random[TOKEN_RANDOM];
    char text[TOKEN_LETTERS + 1];
    for (int i = 0; i < TOKEN_RANDOM; i++)
        random[i] = (uint8_t)(i % 2 ? 255 : 51);
    EXPECT(token_make_random_letters(random, text) && strcmp(text, "ZZZZZZZZZZZZZZZZ") == 0);
    memset(random, 208, sizeof(random));
    EXPECT(!token_make_random_letters(random, text));
}
