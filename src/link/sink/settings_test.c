/* Tests that no part of a password in a URL is taken for its host or path. */
#include "base/test.h"
#include "link/sink/sink.h"

static bool is_shown_as(const char *text, const char *expected)
{
    struct alloc heap;
    struct arena arena;
    struct sink_url url;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    const char *shown =
        sink_url_parse(text, &arena, &url) ? sink_url_format_redacted(&url, &arena) : "refused";
    bool same = strcmp(shown, expected) == 0;
    arena_close(&arena);
    return same;
}

TEST(sink_url_with_an_unescaped_password_is_refused)
{
    EXPECT(is_shown_as("postgres://ann:se@cret@db/reports", "refused"));
    EXPECT(is_shown_as("postgres://ann:se/cret@db/reports", "refused"));
    EXPECT(is_shown_as("postgres://ann:se?cret@db/reports", "refused"));
    EXPECT(is_shown_as("postgres://ann:s@ec?ret@db/reports", "refused"));
    EXPECT(is_shown_as("postgres://db?password=se@cret", "refused"));
    EXPECT(is_shown_as("redis://ann:s@ec/ret@cache/1", "refused"));
    EXPECT(is_shown_as("https://ann:se/cret@hooks/x", "refused"));
    EXPECT(is_shown_as("https://ann:se?cret@hooks/x", "refused"));
}

TEST(sink_url_is_shown_without_credentials)
{
    EXPECT(is_shown_as("postgres://ann:se%40cret@db/reports", "postgres://db/reports"));
    EXPECT(is_shown_as("postgres://ann:x@db/r?application_name=a@b", "postgres://db/r"));
    EXPECT(is_shown_as("redis://ann:se@cret@cache:6379/1", "redis://cache:6379/1"));
    EXPECT(is_shown_as("https://ann:secret@hooks/a@b", "https://hooks"));
    EXPECT(is_shown_as("https://hooks:8443/a@b", "https://hooks:8443"));
    EXPECT(is_shown_as("http://[::1]/a@b", "http://[::1]"));
}
