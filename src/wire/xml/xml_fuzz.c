/* Fuzzes the XML converter. Accepted input must yield valid JSON, apart from duplicate names, and
 * any input must be well-formed XML after escaping. */
#include "base/check.h"
#include "wire/jdoc/jdoc.h"
#include "wire/xml/xml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_escaping(struct span text, struct alloc *heap)
{
    char why[XML_WHY_MAX];
    struct buf xml, json;
    buf_open(&xml, heap);
    buf_open(&json, heap);
    buf_text(&xml, "<");
    xml_write_name(text, &xml);
    buf_text(&xml, " a=\"");
    xml_write_text(text, &xml);
    buf_text(&xml, "\">");
    xml_write_text(text, &xml);
    buf_text(&xml, "</");
    xml_write_name(text, &xml);
    buf_text(&xml, ">");
    CHECK(xml_to_json(buf_all(&xml), &json, why) == ERR_OK);
    buf_close(&xml);
    buf_close(&json);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char why[XML_WHY_MAX];
    struct jdoc_fault fault;
    struct jdoc *doc;
    struct alloc heap;
    struct arena arena;
    struct buf json;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&json, &heap);
    if (xml_to_json(span_of(data, size), &json, why) == ERR_OK)
        CHECK(jdoc_read(buf_all(&json), &arena, &doc, &fault) == ERR_OK || fault.name.data);
    check_escaping(span_of(data, size), &heap);
    buf_close(&json);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
