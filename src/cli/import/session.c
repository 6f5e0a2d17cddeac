/* The import session collects the values that a reader finds, and groups them into the bodies of
 * import requests. */
#include <ctype.h>
#include "base/format.h"
#include "cli/import/import_int.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/config/file_value.h"
#include "wire/protobuf/protobuf.h"

const char *import_printable_name(struct arena *arena, struct span name)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < name.len; i++)
        buf_span(&b, name.data[i] ? span_of(name.data + i, 1) : SPAN("\\x00"));
    return arena_take_text(arena, &b);
}

bool import_fail_with_error(struct import_session *h, struct span name, const char *why)
{
    if (!h->error.why[0])
        sink_set_error(&h->error, true, "%.200s: %s", import_printable_name(&h->arena, name), why);
    return false;
}

void import_print_note_about_config(struct import_session *h, struct span name, const char *text)
{
    if (!h->quiet)
        fprintf(stderr, "%s: %s\n",
                terminal_escape_single_line(import_printable_name(&h->arena, name)), text);
}

static struct span prefix_of(const struct import_session *h)
{
    return span_text(option_text_or(h->o, "source-prefix", ""));
}

static bool is_wanted(struct import_session *h, struct span *environment, struct span name)
{
    const char *chosen = option_text(h->o, "environment");
    h->lacks_environment = h->lacks_environment || !environment->data;
    if (!environment->data)
        *environment = span_text(chosen ? chosen : "default");
    return !h->error.why[0] && span_starts(name, prefix_of(h)) &&
           (!chosen || span_is(*environment, chosen));
}

/* Adds a value to the import request for its format and environment, and closes the value buffer. A
 * Redis SCAN may return a key twice, so a duplicate with the same value is accepted. */
static void add_value(struct import_session *h, const char *format, struct span environment,
                      struct span name, struct buf *value)
{
    if (is_wanted(h, &environment, name)) {
        const char *id =
            arena_format(&h->scratch, "%s/%s", format, arena_text(&h->scratch, environment));
        const char *key = arena_text(&h->scratch, span_from(name, prefix_of(h).len));
        json_t *text = json_stringn_nocheck((const char *)value->data, value->len);
        if (!json_object_get(h->units, id))
            json_object_set_new_nocheck(h->units, id, json_object());
        json_t *unit = json_object_get(h->units, id), *before = json_object_get(unit, key);
        h->bytes += name.len + value->len;
        bool cut = strlen(key) + prefix_of(h).len != name.len;
        if (memchr(environment.data, 0, environment.len))
            import_fail_with_error(h, environment, "an environment's name cannot have zero bytes");
        else if (!cut && before && !json_equal(before, text))
            import_fail_with_error(h, name, "the source has two values for this name");
        else if (cut || json_object_set(unit, key, text))
            import_fail_with_error(h, name, "a name must be UTF-8 without zero bytes");
        else if (h->bytes > IMPORT_BYTES_MAX)
            import_fail_with_error(h, SPAN("the source"),
                                   "it has more than 256 MiB; see --source-prefix");
        json_decref(text);
    }
    buf_close(value);
    arena_reset(&h->scratch);
}

static void escape_references(struct span text, struct buf *out)
{
    for (size_t i = 0; i < text.len; i++) {
        if (span_starts(span_from(text, i), SPAN("${")))
            buf_u8(out, '$');
        buf_u8(out, text.data[i]);
    }
}

static void write_value(const struct jdoc *v, struct buf *out)
{
    if (v->type == JDOC_STRING) {
        struct buf escaped;
        buf_open(&escaped, &cli_heap);
        escape_references(v->text, &escaped);
        jdoc_write_text(buf_all(&escaped), out);
        buf_close(&escaped);
    } else if (v->type == JDOC_ARRAY || v->type == JDOC_OBJECT) {
        buf_u8(out, v->type == JDOC_ARRAY ? '[' : '{');
        for (uint32_t i = 0; i < v->n; i++) {
            buf_text(out, i ? "," : "");
            if (v->type == JDOC_OBJECT) {
                jdoc_write_text(v->items[i].name, out);
                buf_u8(out, ':');
            }
            write_value(&v->items[i], out);
        }
        buf_u8(out, v->type == JDOC_ARRAY ? ']' : '}');
    } else {
        jdoc_write(v, out);
    }
}

void import_add_parsed_json_config(struct import_session *h, struct span environment,
                                   struct span name, const struct jdoc *value)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    bool wrapped = export_json_looks_binary(value);
    buf_text(&b, wrapped ? "{\"$json\":" : "");
    write_value(value, &b);
    buf_text(&b, wrapped ? "}" : "");
    add_value(h, "json", environment, name, &b);
}

void import_add_json_config(struct import_session *h, struct span environment, struct span name,
                            struct span json)
{
    struct jdoc *value;
    struct jdoc_fault error;
    if (!is_wanted(h, &environment, name))
        return;
    if (jdoc_read(json, &h->scratch, &value, &error) == ERR_OK)
        import_add_parsed_json_config(h, environment, name, value);
    else
        import_fail_with_error(h, name, "its type is json, but its value is not valid JSON");
}

void import_add_binary_config(struct import_session *h, struct span environment, struct span name,
                              struct span base64)
{
    struct buf b, escaped;
    buf_open(&b, &cli_heap);
    buf_open(&escaped, &cli_heap);
    /* Escape "${" in a binary value that is valid UTF-8, because the server resolves references in
     * such values too. */
    if (base64_decode(base64, false, &b) && utf8_valid(buf_all(&b))) {
        escape_references(buf_all(&b), &escaped);
        buf_reset(&b);
        base64_encode(buf_all(&escaped), false, &b);
        base64 = arena_copy(&h->scratch, buf_all(&b));
    }
    buf_close(&escaped);
    buf_reset(&b);
    buf_text(&b, "{\"$bytes\":");
    jdoc_write_text(base64, &b);
    buf_u8(&b, '}');
    add_value(h, "json", environment, name, &b);
}

void import_add_text_config(struct import_session *h, struct span environment, struct span name,
                            struct span value)
{
    struct buf base64;
    if (utf8_valid(value)) {
        import_add_parsed_json_config(h, environment, name,
                                      &(struct jdoc){ .type = JDOC_STRING, .text = value });
        return;
    }
    buf_open(&base64, &cli_heap);
    base64_encode(value, false, &base64);
    import_add_binary_config(h, environment, name, buf_all(&base64));
    buf_close(&base64);
}

void import_add_secret_reference_config(struct import_session *h, struct span environment,
                                        struct span name)
{
    struct buf b;
    if (!is_wanted(h, &environment, name))
        return;
    char *path = arena_format(&h->scratch, "%s/%s", arena_text(&h->scratch, environment),
                              arena_text(&h->scratch, name));
    const char *owner = arena_text(&h->scratch, span_text(path));
    for (char *at = path; *at; at++)
        if (!isalnum((unsigned char)*at) && !strchr("./-", *at))
            *at = '_';
    const char *other = json_string_value(json_object_get(h->secrets, path));
    if (other && strcmp(other, owner) != 0) {
        import_fail_with_error(h, span_text(owner),
                               arena_format(&h->scratch,
                                            "it would share a secret with %s; rename one, so that "
                                            "they differ in an ASCII letter or digit",
                                            other));
        return;
    }
    json_object_set_new(h->secrets, path, json_string_nocheck(owner));
    import_print_note_about_config(
        h, name,
        arena_format(&h->scratch, "is encrypted; give it with: confman secret put %s value=-",
                     path));
    buf_open(&b, &cli_heap);
    buf_format(&b, "\"${secret:secret/%s#value}\"", path);
    add_value(h, "json", environment, name, &b);
}

void import_add_feature_flag(struct import_session *h, struct span environment, struct span name,
                             struct span json)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_span(&b, json);
    add_value(h, "flags", environment, name, &b);
}

void import_encode_values_as_json(json_t *unit, struct buf *out)
{
    const char *name;
    json_t *value;
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    json_object_foreach(unit, name, value)
    {
        jsonw_key(&w, span_text(name));
        jsonw_raw(&w, jsonr_string_to_span(value));
    }
    jsonw_object_end(&w);
}
