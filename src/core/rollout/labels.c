/* The labels with which a client describes itself. The packed form is a sequence of length-prefixed
 * names and values, alternating. */
#include "core/rollout/rollout_int.h"
#include "base/text.h"
#include "wire/http/http.h"
#include "wire/protobuf/protobuf.h"

static bool is_plain(uint8_t c)
{
    uint8_t lower = http_lower(c);
    return (lower >= 'a' && lower <= 'z') || (c >= '0' && c <= '9') || (c && strchr("._~/-", c));
}

bool rollout_label_name_valid(struct span name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!is_plain(name.data[i]))
            return false;
    return name.len > 0 && name.len <= ROLLOUT_LABEL_MAX;
}

static bool next_label(struct span *labels, struct span *name, struct span *value)
{
    return span_sized(labels, ROLLOUT_LABEL_MAX, name) &&
           span_sized(labels, ROLLOUT_LABEL_MAX, value);
}

static bool same_name(struct span a, struct span b)
{
    bool same = a.len == b.len;
    for (size_t i = 0; i < a.len && same; i++)
        same = http_lower(a.data[i]) == http_lower(b.data[i]);
    return same;
}

struct span rollout_get_label(struct span labels, struct span name)
{
    struct span has, value;
    while (next_label(&labels, &has, &value))
        if (same_name(has, name))
            return value;
    return SPAN_NONE;
}

size_t rollout_labels_count(struct span labels)
{
    struct span name, value;
    size_t n = 0;
    while (next_label(&labels, &name, &value))
        n++;
    return n;
}

/* Appends a label, unless its value is empty or the name is already present. */
static void add_label(struct buf *b, struct span name, struct span value)
{
    if (!value.len || rollout_get_label(buf_all(b), name).len)
        return;
    buf_sized(b, name);
    buf_sized(b, value);
}

static const char *read_pair(struct span name, struct span raw, struct arena *arena, struct buf *b)
{
    struct span value;
    if (!rollout_label_name_valid(name))
        return "X-Confman-Client: the name of a label has 1 to 128 letters, digits and ._~/-";
    if (http_decode(raw, false, arena, &value) != ERR_OK)
        return "X-Confman-Client: a percent escape is not valid";
    if (value.len > ROLLOUT_LABEL_MAX || !utf8_valid(value))
        return "X-Confman-Client: a value has at most 128 bytes of UTF-8";
    add_label(b, name, value);
    return NULL;
}

const char *rollout_parse_labels_header(struct span header, struct arena *arena, struct span *out)
{
    struct buf b;
    if (header.len > ROLLOUT_HEADER_MAX)
        return "X-Confman-Client has at most 2048 bytes";
    struct span client = http_trim(span_cut(&header, ';'));
    if (!client.len || memchr(client.data, '=', client.len))
        return "X-Confman-Client must begin with the application's name, as in: billing; host=n3; "
               "zone=a";
    buf_open(&b, arena->alloc);
    const char *why = read_pair(SPAN("client"), client, arena, &b);
    for (size_t n = 1; header.len && !why; n++) {
        struct span pair = http_trim(span_cut(&header, ';')), value = pair;
        struct span name = span_cut(&value, '=');
        if (n == ROLLOUT_LABELS_MAX)
            why = "X-Confman-Client has at most 32 labels";
        else if (pair.len)
            why = read_pair(http_trim(name), name.len == pair.len ? SPAN("true") : http_trim(value),
                            arena, &b);
    }
    *out = arena_take(arena, &b);
    return why;
}

struct span rollout_build_client_labels(struct span client, struct span instance,
                                        struct span labels_json, struct arena *arena)
{
    const struct jdoc *o = rollout_parse_json_object(labels_json, arena);
    struct buf b;
    CHECK(client.len <= ROLLOUT_LABEL_MAX && instance.len <= ROLLOUT_LABEL_MAX);
    buf_open(&b, arena->alloc);
    add_label(&b, SPAN("client"), client);
    add_label(&b, SPAN("instance"), instance);
    for (uint32_t i = 0; o && i < o->n; i++) {
        const struct jdoc *v = &o->items[i];
        if (v->type == JDOC_STRING && rollout_label_name_valid(v->name) &&
            v->text.len <= ROLLOUT_LABEL_MAX)
            add_label(&b, v->name, v->text);
    }
    return arena_take(arena, &b);
}

struct span rollout_labels_of_runner(struct span labels, struct arena *arena)
{
    struct span name, value, plain;
    struct buf b;
    if (!rollout_get_label(labels, SPAN("run.client")).len)
        return SPAN_NONE;
    buf_open(&b, arena->alloc);
    for (struct span rest = labels; next_label(&rest, &name, &value);)
        if (span_starts(name, SPAN("run.")) && http_decode(value, false, arena, &plain) == ERR_OK)
            add_label(&b, span_from(name, SPAN("run.").len), plain);
    while (next_label(&labels, &name, &value))
        add_label(&b, name, value);
    return arena_take(arena, &b);
}

struct span rollout_labels_to_json(struct span labels, struct arena *arena)
{
    struct span name, value;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    while (next_label(&labels, &name, &value)) {
        if (span_is(name, "client") || span_is(name, "instance") || span_is(name, "boot_id"))
            continue;
        jsonw_key(&w, name);
        jsonw_text(&w, value);
    }
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

void rollout_append_client_label_if_missing(struct span labels, struct span name, struct span value,
                                            size_t *count, struct buf *out)
{
    /* Compute the longest that the header could become, assuming that every byte is
     * percent-encoded. */
    size_t longest = 3 * (labels.len + value.len + 1) + out->len + name.len;
    if (!value.len || value.len > ROLLOUT_LABEL_MAX || !rollout_label_name_valid(name) ||
        rollout_get_label(labels, name).len || *count >= ROLLOUT_LABELS_MAX ||
        longest > ROLLOUT_HEADER_MAX)
        return;
    ++*count;
    buf_format(out, "; %.*s=", SPAN_ARG(name));
    percent_encode(value, "~/", out);
}
