/* Fuzzes the parsers for feed pages, settings and a target's contents: no crash and no leak. */
#include "base/check.h"
#include "link/sink/sink.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span in = span_of(data, size);
    struct sink_statement statements[SINK_STATEMENTS];
    struct sink_settings settings;
    struct feed_change c;
    struct feed_page page;
    struct alloc heap;
    struct arena arena;
    struct buf out;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    sink_settings_init(&settings);
    if (feed_decode_page(in, &arena, &page)) {
        for (size_t i = 0; i < page.n; i++) {
            sink_infer_value_type(&page.changes[i], &arena);
            sink_encode_change_as_json(&page.changes[i], &out);
            sink_parse_message_version(buf_all(&out), &c);
            (void)sink_postgres_expected_row_digest(&page.changes[i], true, &arena);
            CHECK(c.version == page.changes[i].version);
        }
        (void)sink_postgres_build_statements(page.changes, page.n, true, &arena, statements);
        (void)sink_redis_encode_commands_for_changes(&settings, page.changes, page.n, true, &out);
    }
    if (!sink_settings_parse_json(&settings, in, &arena))
        (void)sink_settings_parse_url_and_validate(&settings, &arena);
    (void)sink_url_parse(arena_text(&arena, in), &arena, &settings.url);
    (void)feed_cursor_parse(in, &page.cursor);
    (void)sink_parse_config_or_flag_id(in, &c);
    (void)sink_redis_parse_key(in, &arena, &c);
    sink_parse_message_version(in, &c);
    (void)sink_hash_message_for_comparison(in);
    buf_close(&out);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
