/* Tests the reading of heredocs. */
#include "base/test.h"
#include "wire/hcl/hcl.h"
#include "wire/json/json.h"

static bool reads_as(const char *text, struct arena *arena, const char *expected)
{
    char why[HCL_WHY_MAX];
    json_t *root = hcl_parse_with_source_offsets(span_text(text), NULL, arena, why);
    bool same = root && !strcmp(json_string_value(json_object_get(root, "a")), expected);
    json_decref(root);
    return same;
}

TEST(hcl_heredocs_lose_the_indentation_of_their_marker)
{
    static struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    EXPECT(reads_as("a = <<-E\n  x\n  \n   y\n  E\n", &arena, "x\n\n y\n"));
    EXPECT(reads_as("a = <<-E\n  x\n\n  E\n", &arena, "  x\n\n"));
    EXPECT(reads_as("a = <<-E\n  E\n", &arena, ""));
    EXPECT(reads_as("a = <<E\r\n  x\r\n  E\r\n", &arena, "  x\n"));
    EXPECT(reads_as("a = <<-E\n  x\n  E\n", NULL, "  x\n"));
    arena_close(&arena);
}
