/* The last known good as bytes: one line that tells length and checksum, then JSON, so that people
 * can read it too. */
#include <stdio.h>
#include <stdlib.h>
#include "base/crc.h"
#include "libconfman/confman_int.h"

static const char head[] = "confman copy 1 %08x %08x\n";
enum { HEAD_BYTES = 33 };

static void put_member(struct buf *out, const char *before, struct span text)
{
    buf_text(out, before);
    jdoc_write_text(text, out);
}

/* What is no JSON, because an etcd client wrote it, would spoil the rest. */
static bool is_json(struct span text, struct alloc *alloc)
{
    struct arena arena;
    struct jdoc *v;
    struct jdoc_fault fault;
    arena_open(&arena, alloc);
    bool ok = jdoc_read(text, &arena, &v, &fault) == ERR_OK;
    arena_close(&arena);
    return ok;
}

void cache_seal(struct span body, struct buf *out)
{
    char line[HEAD_BYTES + 1];
    snprintf(line, sizeof(line), head, (unsigned)body.len, crc32c(0, body.data, body.len));
    buf_text(out, line);
    buf_span(out, body);
}

/* Writes the configs that contain a secret, without their values. */
static void put_withheld(const struct cached *c, struct buf *out)
{
    size_t n = 0;
    for (const struct item *i = c->items; i < c->items + c->n_items; i++) {
        if (!i->secret)
            continue;
        put_member(out, n++ ? ",\n{\"key\":" : "],\n\"withheld\":[\n{\"key\":", i->key);
        put_member(out, ",\"environment\":", i->environment);
        buf_format(out, ",\"version\":%lld,\"revision\":%lld,", (long long)i->version,
                   (long long)i->revision);
        buf_text(out, "\"type\":\"string\",\"value\":\"\",\"secret\":true,"
                      "\"unresolved\":\"the cache file does not hold secrets\"}");
    }
}

void cache_write(const struct cached *c, struct buf *out)
{
    struct buf body;
    buf_open(&body, out->alloc);
    put_member(&body, "{\"environment\":", c->environment);
    put_member(&body, ",\"prefix\":", c->prefix);
    buf_format(&body, ",\"revision\":%lld,\n\"items\":[", (long long)c->revision);
    for (size_t i = 0, n = 0; i < c->n_items; i++) {
        if (c->items[i].secret)
            continue;
        buf_text(&body, n++ ? ",\n" : "\n");
        buf_span(&body, c->items[i].json);
    }
    if (c->n_items)
        put_withheld(c, &body);
    buf_text(&body, "],\n\"flags\":[");
    bool first = true;
    for (size_t i = 0; i < c->n_flags; i++) {
        if (!is_json(c->flags[i].json, out->alloc))
            continue;
        put_member(&body, first ? "\n{\"name\":" : ",\n{\"name\":", c->flags[i].name);
        buf_text(&body, ",\"definition\":");
        buf_span(&body, c->flags[i].json);
        buf_u8(&body, '}');
        first = false;
    }
    buf_text(&body, "],\n\"shared\":");
    buf_span(&body, c->shared.len && is_json(c->shared, out->alloc) ? c->shared : SPAN("null"));
    buf_text(&body, "}\n");
    cache_seal(buf_all(&body), out);
    buf_close(&body);
}

static bool refuse(char *why, const char *text)
{
    snprintf(why, CONFMAN_TEXT_MAX, "%s", text);
    return false;
}

static bool take_flags(const struct jdoc *list, struct arena *arena, struct cached *out)
{
    struct known *flags = ARENA_ARRAY(arena, struct known, list->n + 1);
    for (uint32_t i = 0; i < list->n; i++) {
        const struct jdoc *one = &list->items[i];
        const struct jdoc *name = jdoc_get(one, "name");
        const struct jdoc *json = name ? jdoc_member(one, SPAN("definition")) : NULL;
        if (!jdoc_is(name, JDOC_STRING) || !json)
            return false;
        flags[i] = (struct known){ name->text, jdoc_serialize(json, arena) };
    }
    out->flags = flags;
    out->n_flags = list->n;
    return true;
}

static bool take_shared(const struct jdoc *shared, struct arena *arena, struct cached *out)
{
    if (!shared || jdoc_is(shared, JDOC_NULL))
        return true;
    out->shared = jdoc_serialize(shared, arena);
    return true;
}

static bool add_withheld(const struct jdoc *list, struct arena *arena, struct page *page)
{
    if (!jdoc_is(list, JDOC_ARRAY))
        return !list;
    struct item *items = ARENA_ARRAY(arena, struct item, page->n + list->n + 1);
    memcpy(items, page->items, page->n * sizeof(*items));
    page->items = items;
    for (uint32_t i = 0; i < list->n; i++)
        if (!decode_item(&list->items[i], arena, &items[page->n++]))
            return false;
    return true;
}

bool cache_body(struct span text, struct span *body, char *why)
{
    char line[HEAD_BYTES + 1];
    if (text.len < HEAD_BYTES || memcmp(text.data, head, 13) != 0)
        return refuse(why, "it is no copy that libconfman wrote");
    *body = span_from(text, HEAD_BYTES);
    snprintf(line, sizeof(line), head, (unsigned)body->len, crc32c(0, body->data, body->len));
    return memcmp(text.data, line, HEAD_BYTES) == 0 ||
           refuse(why, "it is damaged, or not whole: its checksum is another");
}

bool cache_read(struct span text, struct arena *arena, struct cached *out, char *why)
{
    struct page page;
    struct jdoc *v;
    struct jdoc_fault fault;
    struct span body;
    *out = (struct cached){ 0 };
    if (!cache_body(text, &body, why))
        return false;
    if (jdoc_read_large(body, arena, &v, &fault) != ERR_OK || !jdoc_is(v, JDOC_OBJECT))
        return refuse(why, "it is no JSON");
    const struct jdoc *environment = jdoc_member(v, SPAN("environment"));
    const struct jdoc *prefix = jdoc_member(v, SPAN("prefix"));
    const struct jdoc *flags = jdoc_member(v, SPAN("flags"));
    if (!jdoc_is(environment, JDOC_STRING) || !jdoc_is(prefix, JDOC_STRING) ||
        !jdoc_is(flags, JDOC_ARRAY) || !decode_page(body, arena, &page) ||
        !add_withheld(jdoc_get(v, "withheld"), arena, &page) || !take_flags(flags, arena, out) ||
        !take_shared(jdoc_member(v, SPAN("shared")), arena, out))
        return refuse(why, "it lacks what a copy has");
    out->environment = environment->text;
    out->prefix = prefix->text;
    out->items = page.items;
    out->n_items = page.n;
    out->revision = page.revision;
    return true;
}
