/* Tests the order in which rule names are tried for a config key. */
#include "base/test.h"
#include "core/config/config_int.h"

TEST(rule_walks_names_from_the_key_to_the_empty_one)
{
    static const struct {
        const char *key, *names;
    } table[] = { { "a/b/c", "[a/b/c][a/b/][a/][]" },
                  { "a", "[a][]" },
                  { "a/", "[a/][]" },
                  { "/", "[/][]" },
                  { "//", "[//][/][]" },
                  { "", "[]" } };
    struct alloc heap;
    alloc_heap(&heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct key_prefix_iterator w = { .key = span_text(table[i].key) };
        struct buf b;
        buf_open(&b, &heap);
        while (config_key_prefix_iterator_next(&w)) {
            buf_u8(&b, '[');
            buf_span(&b, w.name);
            buf_u8(&b, ']');
        }
        EXPECT(span_is(buf_all(&b), table[i].names));
        buf_close(&b);
    }
}
