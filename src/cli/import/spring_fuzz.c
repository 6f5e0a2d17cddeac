/* Fuzzes the parsers of `import spring`. A parser must either reject the input, or return documents
 * that are within the size limit and whose values are valid JSON. The parsers' source files are
 * included here, because fuzz targets link nothing from cli/. */
#include "cli/import/spring_properties.c"
#include "cli/import/spring_yaml.c"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* A stub that prints nothing, because fuzz targets are not linked with the CLI's own cli_error. */
int cli_error(int status, const char *format, ...)
{
    (void)format;
    return status;
}

/* The size limit for parsed documents. It is small, so that the fuzzer's inputs reach it
 * quickly. */
enum { FUZZ_BYTES_MAX = 64 << 10 };

static void check_document(json_t *document, struct arena *arena)
{
    const char *name;
    size_t len, names = 0;
    json_t *value;
    json_object_keylen_foreach(document, name, len, value)
    {
        struct jdoc *tree;
        struct jdoc_fault fault;
        CHECK(len > 0 && len == strlen(name) && utf8_valid(span_text(name)));
        CHECK(jdoc_read(jsonr_string_to_span(value), arena, &tree, &fault) == ERR_OK);
        names += len;
    }
    CHECK(names <= FUZZ_BYTES_MAX);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct alloc heap;
    struct arena arena;
    struct buf text;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&text, &heap);
    /* The parsers require UTF-8. Convert input that is not valid UTF-8 from ISO 8859-1, as the
     * import does. */
    if (utf8_valid(span_of(data, size)))
        buf_put(&text, data, size);
    else
        for (size_t i = 0; i < size; i++) {
            uint8_t *to = buf_room(&text, UTF8_BYTES_MAX);
            text.len += utf8_encode(data[i], to);
        }
    for (int yaml = 0; yaml < 2; yaml++) {
        json_t *documents = json_array(), *warnings = json_array();
        const char *fault =
            yaml ? spring_parse_yaml(buf_all(&text), FUZZ_BYTES_MAX, documents, warnings, &arena)
                 : spring_parse_properties(buf_all(&text), FUZZ_BYTES_MAX, documents, &arena);
        json_decref(warnings);
        for (size_t i = 0; !fault && i < json_array_size(documents); i++)
            check_document(json_array_get(documents, i), &arena);
        json_decref(documents);
    }
    buf_close(&text);
    arena_close(&arena);
    CHECK(!heap.used);
    return 0;
}
