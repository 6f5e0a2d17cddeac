/* Tests the limit on the work of merging Spring's property sources. */
#include "api/rest/config/spring_int.h"
#include "base/test.h"

/* Expanding "${${${...}}}" scans the text of each nesting level three times. The test lets the work
 * budget run out during each of the three scans in turn, and expects expansion to stop at once. If
 * expansion went on for even one more scan per nesting level, the test would take an hour. */
TEST(spring_file_stops_when_the_budget_ends)
{
    enum { LEVELS = 1 << 20 };
    static struct alloc heap;
    struct arena arena;
    struct buf text, out;
    const char *detail;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&text, &heap);
    buf_open(&out, &heap);
    for (size_t i = 0; i < 2 * LEVELS; i++)
        buf_text(&text, i < LEVELS ? "${" : "}");
    struct spring_file file = { SPRING_PROPERTIES, true, json_array(), 0, &arena, &out };
    json_array_append_new(file.sources, json_object());
    spring_set_property(json_array_get(file.sources, 0), SPAN("a"), SPRING_TEXT, buf_all(&text),
                        &heap);
    for (file.budget = text.len / 2; file.budget < 3 * text.len; file.budget += text.len)
        EXPECT(spring_render_merged_config_file(&file, &detail) == ERR_ANSWER_TOO_LARGE);
    json_decref(file.sources);
    buf_close(&text);
    buf_close(&out);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
