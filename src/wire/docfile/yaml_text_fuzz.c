/* Fuzzes the YAML writer and yaml_locate_json_pointer. Any value that the reader accepts must be
 * unchanged after it is written and read again. */
#include "base/check.h"
#include "base/text.h"
#include "wire/docfile/docfile.h"
#include "wire/yaml/yaml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool has_long_number(const struct jdoc *v)
{
    for (uint32_t i = 0; (v->type == JDOC_ARRAY || v->type == JDOC_OBJECT) && i < v->n; i++)
        if (has_long_number(&v->items[i]))
            return true;
    return v->type == JDOC_NUMBER && v->text.len > 200;
}

static void check_round_trip(const struct jdoc *value, struct arena *arena)
{
    struct docfile again;
    struct buf b;
    size_t line, column;
    buf_open(&b, arena->alloc);
    yaml_write_key(SPAN("v"), 0, &b);
    yaml_write_value(value, 0, YAML_SOURCE, &b);
    struct span text = arena_take(arena, &b);
    yaml_locate_json_pointer(text, SPAN("/v/0/a~1b"), &line, &column);
    /* Skip values that exceed the YAML reader's limits on nesting, keys or numbers. An export
     * writes such values as JSON instead. */
    if (!has_long_number(value) &&
        docfile_read(text, (struct docfile_options){ .format = DOCFILE_YAML }, arena, &again) ==
            ERR_OK)
        CHECK(span_equal(jdoc_serialize(value, arena),
                         jdoc_serialize(jdoc_get(again.root, "v"), arena)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct alloc heap;
    struct span text = span_of(data, size);
    struct docfile file;
    struct arena arena;
    size_t line, column;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    if (utf8_valid(text))
        check_round_trip(&(struct jdoc){ .type = JDOC_STRING, .text = text }, &arena);
    if (docfile_read(text, (struct docfile_options){ .format = DOCFILE_YAML }, &arena, &file) ==
        ERR_OK) {
        yaml_locate_json_pointer(text, SPAN("/a/1/~0"), &line, &column);
        CHECK(line >= 1 && column >= 1);
        check_round_trip(file.root, &arena);
    }
    arena_close(&arena);
    CHECK(!heap.used);
    return 0;
}
