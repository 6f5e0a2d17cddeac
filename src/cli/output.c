#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "cli/options.h"
#include "cli/output.h"

struct alloc cli_heap;

void write_bytes_json(struct jsonw *w, const char *name, struct span bytes)
{
    if (name) /* An array element has none. */
        jsonw_name(w, name);
    if (utf8_valid(bytes)) {
        jsonw_text(w, bytes);
        return;
    }
    struct buf b;
    buf_open(&b, &cli_heap);
    base64_encode(bytes, false, &b);
    jsonw_object(w);
    jsonw_put_text(w, "base64", buf_all(&b));
    jsonw_object_end(w);
    buf_close(&b);
}

void write_pair_json(struct jsonw *w, const struct pb_key_value *kv, bool value)
{
    jsonw_object(w);
    write_bytes_json(w, "key", kv->key);
    if (value)
        write_bytes_json(w, "value", kv->value);
    jsonw_put_number(w, "create_revision", kv->create_revision);
    jsonw_put_number(w, "mod_revision", kv->mod_revision);
    jsonw_put_number(w, "version", kv->version);
    jsonw_put_number(w, "lease", kv->lease);
    jsonw_object_end(w);
}

/* Ids are 64 bits without sign, and JSON readers often are not that exact: in hexadecimal. */
static void write_id(struct jsonw *w, const char *name, uint64_t id)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_format(&b, "%llx", (unsigned long long)id);
    jsonw_put_text(w, name, buf_all(&b));
    buf_close(&b);
}

void write_header_json(struct jsonw *w, const struct pb_response_header *h)
{
    if (!h)
        return;
    jsonw_put_object(w, "header");
    write_id(w, "cluster_id", h->cluster_id);
    write_id(w, "member_id", h->member_id);
    jsonw_put_number(w, "revision", h->revision);
    jsonw_put_number(w, "raft_term", (int64_t)h->raft_term);
    jsonw_object_end(w);
}

bool write_bytes(struct span s)
{
    return !s.len || fwrite(s.data, 1, s.len, stdout) == s.len;
}

void print_bytes(struct span s)
{
    write_bytes(s);
    putchar('\n');
}

void write_name(struct span s)
{
    char *text = s.len ? strndup((const char *)s.data, s.len) : NULL;
    if (text && strlen(text) == s.len)
        fputs(terminal_escape_single_line(text), stdout);
    else
        write_bytes(s);
    free(text);
}

void print_name(struct span s)
{
    write_name(s);
    putchar('\n');
}

void print_json(struct buf *b)
{
    print_bytes(buf_all(b));
    fflush(stdout);
    buf_close(b);
}

void print_pair(const struct pb_key_value *kv, bool value_only, bool keys_only)
{
    if (!value_only)
        print_name(kv->key);
    if (!keys_only)
        print_bytes(kv->value);
}

struct span range_end_of(const struct options *o, struct span *key, struct arena *arena)
{
    const char *end = option_text(o, "range-end");
    if (option_flag(o, "from-key")) {
        *key = key->len ? *key : SPAN("\0");
        return SPAN("\0");
    }
    if (option_flag(o, "prefix"))
        return prefix_end_of(key, arena);
    return end ? span_text(end) : SPAN_NONE;
}

struct span prefix_end_of(struct span *key, struct arena *arena)
{
    if (!key->len)
        return *key = SPAN("\0");
    struct span end = arena_copy(arena, *key);
    while (end.len && end.data[end.len - 1] == 0xff)
        end.len--;
    if (!end.len)
        return SPAN("\0");
    uint8_t *bytes = arena_alloc(arena, end.len);
    memcpy(bytes, end.data, end.len);
    bytes[end.len - 1]++;
    return span_of(bytes, end.len);
}

static const char *selected_project;
static const json_t *shared_environments;

void cli_shorten_environments_of(const char *project, const json_t *record)
{
    selected_project = project;
    shared_environments = json_object_get(record, "environments");
}

struct span cli_short_environment(struct span name)
{
    struct span rest = name;
    if (!selected_project || !span_is(span_cut(&rest, '.'), selected_project) || !rest.len)
        return name;
    for (size_t i = 0; i < json_array_size(shared_environments); i++)
        if (span_equal(jsonr_string_to_span(json_array_get(shared_environments, i)), name))
            return name;
    return rest;
}

const char *cli_environment_of(const json_t *item)
{
    const char *name = jsonr_get_string(item, "environment");
    return name + strlen(name) - cli_short_environment(span_text(name)).len;
}
