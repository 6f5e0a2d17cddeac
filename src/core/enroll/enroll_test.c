/* Tests the join token's text, the stored records, and the syntax of names and hosts. */
#include "base/test.h"
#include "core/enroll/enroll.h"

TEST(enroll_token_detects_every_changed_or_missing_character)
{
    struct alloc heap;
    struct arena arena;
    struct enroll_token out,
        in = { ENROLL_MEMBER, SPAN("abcdefghijklmnopqrstuvwx"),
               SPAN("0123456789abcdef0123456789abcdef"), SPAN("https://a:1,https://b:2") };
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct span text = enroll_format_join_token(&in, &arena);
    EXPECT(enroll_parse_join_token(text, &arena, &out) && out.kind == in.kind);
    EXPECT(span_equal(out.secret, in.secret) && span_equal(out.pin, in.pin) &&
           span_equal(out.endpoints, in.endpoints));
    for (size_t i = 0; i < text.len; i++) {
        char *changed = arena_text(&arena, text);
        changed[i] = changed[i] == 'A' ? 'B' : 'A';
        EXPECT(!enroll_parse_join_token(span_text(changed), &arena, &out));
        EXPECT(!enroll_parse_join_token(span_of(text.data, i), &arena, &out));
    }
    arena_close(&arena);
}

TEST(enroll_records_allow_appended_fields_and_no_missing_ones)
{
    struct alloc heap;
    struct buf b;
    struct enroll_pending_join out,
        in = { SPAN("n2"), SPAN("0123456789ab"), SPAN("hash"), 7, 99, 5, SPAN("us"), SPAN("eu") };
    alloc_heap(&heap);
    buf_open(&b, &heap);
    enroll_encode_pending_join(&in, &b);
    for (size_t len = 0; len < b.len; len++)
        EXPECT(!enroll_decode_pending_join(span_of(b.data, len), &out));
    buf_u8(&b, 1);
    EXPECT(enroll_decode_pending_join(buf_all(&b), &out) && span_is(out.name, "n2") &&
           out.replaces == 7 && out.until_s == 99 && out.cluster == 5);
    EXPECT(span_is(out.region, "us") && span_is(out.founder, "eu"));
    buf_close(&b);
}

TEST(enroll_hosts_have_no_port_or_separator)
{
    EXPECT(enroll_is_valid_host(SPAN("a.example")) && enroll_is_valid_host(SPAN("10.0.0.1")));
    EXPECT(enroll_is_valid_host(SPAN("fd00::1")) && !enroll_is_valid_host(SPAN("[fd00::1]")));
    EXPECT(!enroll_is_valid_host(SPAN("a:1")) && !enroll_is_valid_host(SPAN("a,b")));
    EXPECT(!enroll_is_valid_host(SPAN("*.a")) && !enroll_is_valid_host(SPAN("a\0b")));
    EXPECT(!enroll_is_valid_host(SPAN_NONE) && !enroll_is_valid_member_name(SPAN("-a")));
}
