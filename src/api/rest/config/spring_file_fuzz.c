/* Fuzzes the merging of Spring's property sources. Each input line is "name=value", and an empty
 * line starts the next source. Writing each file format must succeed or fail with a message, and
 * JSON output must be well formed. */
#include "api/rest/config/spring_int.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* A small limit on work and output, so that fuzz inputs reach it quickly. */
enum { BUDGET = 64 << 10 };

/* Removes and returns the text before the separator, or all of it. */
static struct span cut(struct span *s, int separator)
{
    const uint8_t *at = s->len ? memchr(s->data, separator, s->len) : NULL;
    struct span part = at ? span_of(s->data, (size_t)(at - s->data)) : *s;
    *s = span_from(*s, part.len + (at != NULL));
    return part;
}

static json_t *read_sources(struct span text, struct alloc *alloc)
{
    json_t *sources = json_array();
    while (text.len) {
        json_t *source = json_object();
        json_array_append_new(sources, source);
        for (struct span line; (line = cut(&text, '\n')).len;) {
            struct span name = cut(&line, '=');
            spring_set_property(source, name, SPRING_TEXT, line, alloc);
        }
    }
    return sources;
}

static void write_file(json_t *sources, enum spring_format format, struct arena *arena)
{
    struct buf out;
    struct jdoc *tree;
    struct jdoc_fault fault;
    const char *detail;
    struct spring_file file = { format, format != SPRING_YAML, sources, BUDGET, arena, &out };
    buf_open(&out, arena->alloc);
    enum err e = spring_render_merged_config_file(&file, &detail);
    CHECK(e == ERR_OK || detail);
    /* Validate the JSON only if it is all ASCII. Two different names with invalid UTF-8 may be
     * encoded as the same string, and the parser would reject the duplicate field. */
    bool ascii = true;
    for (size_t i = 0; i < out.len; i++)
        ascii = ascii && out.data[i] < 0x80;
    if (e == ERR_OK && format == SPRING_JSON && ascii)
        CHECK(jdoc_read(buf_all(&out), arena, &tree, &fault) == ERR_OK);
    buf_close(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    json_t *sources = read_sources(span_of(data, size), &heap);
    write_file(sources, SPRING_YAML, &arena);
    write_file(sources, SPRING_PROPERTIES, &arena);
    write_file(sources, SPRING_JSON, &arena);
    json_decref(sources);
    arena_close(&arena);
    CHECK(!heap.used);
    return 0;
}
