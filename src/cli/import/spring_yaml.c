/* Reads YAML as Spring Boot does with SnakeYAML. It uses the parser of wire/yaml, but with the
 * scalar types of YAML 1.1, except timestamps. For example, "010", "on" and "12:30" have different
 * values in YAML 1.1 and 1.2. */
#include <math.h>
#include <regex.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/import/spring_int.h"
#include "cli/message.h"
#include "wire/docfile/docfile.h"
#include "wire/jdoc/jdoc.h"
#include "wire/yaml/yaml.h"

#define UNKNOWN_TAG "tags other than !!str cannot be imported"
#define BASE_60 "(:[0-5]?[0-9])+"
#define EXPONENT "[eE][-+]?[0-9]+"
enum { NUMBER_BYTES_MAX = 1024 };
enum scalar_type { NOTHING, YES, NO, INTEGER, REAL, TEXT };

/* The patterns of SnakeYAML's Resolver, in the order of enum scalar_type. */
static const char *const patterns[TEXT] = {
    "^(~|null|Null|NULL)?$",
    "^(yes|Yes|YES|true|True|TRUE|on|On|ON)$",
    "^(no|No|NO|false|False|FALSE|off|Off|OFF)$",
    "^[-+]?(0b_*[01][01_]*|0_*[0-7][0-7_]*|0|[1-9][0-9_]*|0x_*[0-9a-fA-F][0-9a-fA-F_]*|"
    "[1-9][0-9_]*" BASE_60 ")$",
    "^([-+]?([0-9][0-9_]*\\.[0-9_]*(" EXPONENT ")?|[0-9][0-9_]*" EXPONENT "|\\.[0-9_]+(" EXPONENT
    ")?|[0-9][0-9_]*" BASE_60 "\\.[0-9_]*|\\.(inf|Inf|INF))|\\.(nan|NaN|NAN))$",
};

struct reader {
    json_t *documents, *warnings;
    size_t n_respelled;
    regex_t types[TEXT];
    bool compiled[TEXT];
    struct arena *arena;
    size_t cost, bytes_max;
};

/* ---- scalars ---- */

static const char *without_underscores(const char *text, char out[NUMBER_BYTES_MAX + 1])
{
    size_t len = 0;
    for (; *text; text++)
        if (*text != '_')
            out[len++] = *text;
    out[len] = 0;
    return out;
}

/* Writes a YAML 1.1 integer in decimal. Returns false if the input is in another base and does not
 * fit in 64 bits. */
static bool write_integer(const char *text, struct buf *out)
{
    const char *digits = text + (text[0] == '-' || text[0] == '+');
    uint64_t base = 10, done = 0, part = 0;
    if (digits[0] == '0' && digits[1]) {
        base = digits[1] == 'x' ? 16 : digits[1] == 'b' ? 2 : 8;
        digits += base == 8 ? 1 : 2;
    } else if (!strchr(digits, ':')) {
        buf_format(out, "%s%s", text[0] == '-' && digits[0] != '0' ? "-" : "", digits);
        return true;
    }
    for (; *digits; digits++) {
        if (*digits == ':' && done + part < UINT64_MAX / 64) {
            done = (done + part) * 60;
            part = 0;
        } else if (*digits != ':' && part <= UINT64_MAX / base - (base == 10)) {
            part = part * base + (uint64_t)hex_digit_value((uint8_t)*digits);
        } else {
            return false;
        }
    }
    buf_format(out, "%s%llu", text[0] == '-' && done + part ? "-" : "",
               (unsigned long long)(done + part));
    return true;
}

/* Writes the shortest digits that give the same double, in the form of Java's Double.toString. */
static void write_double(double value, struct buf *out)
{
    char text[40];
    int decimals = 1;
    for (;; decimals++) {
        snprintf(text, sizeof(text), "%.*e", decimals, value);
        if (decimals == 16 || strtod(text, NULL) == value)
            break;
    }
    char *mark = strchr(text, 'e');
    int exponent = (int)strtol(mark + 1, NULL, 10);
    if (exponent < -3 || exponent >= 7) {
        buf_format(out, "%.*sE%d", (int)(mark - text), text, exponent);
        return;
    }
    decimals -= exponent + (mark[-1] == '0');
    buf_format(out, "%.*f", decimals < 1 ? 1 : decimals, value);
}

static void write_real(const char *text, struct buf *out)
{
    const char *at = text + (text[0] == '-' || text[0] == '+');
    double value = 0;
    if (strcasecmp(at, ".nan") == 0) {
        buf_text(out, "\"NaN\"");
        return;
    }
    for (; strchr(at, ':'); at = strchr(at, ':') + 1)
        value = (value + strtod(at, NULL)) * 60;
    value += strtod(at, NULL);
    if (strcasecmp(at, ".inf") == 0 || isinf(value))
        buf_text(out, text[0] == '-' ? "\"-Infinity\"" : "\"Infinity\"");
    else
        write_double(text[0] == '-' ? -value : value, out);
}

/* True if the scalar matches the type's pattern. A pattern is compiled only when it is first
 * needed, because compiling takes longer than reading a typical file. */
static bool has_type(struct reader *r, const char *text, enum scalar_type type)
{
    static const char *const first_bytes[TEXT] = { "~nN", "yYtToO", "nNfFoO", "-+0123456789",
                                                   "-+0123456789." };
    if (!strchr(first_bytes[type], text[0]))
        return false;
    if (!r->compiled[type]) {
        int failed = regcomp(&r->types[type], patterns[type], REG_EXTENDED | REG_NOSUB);
        CHECK(!failed);
        r->compiled[type] = true;
    }
    return regexec(&r->types[type], text, 0, NULL, 0) == 0;
}

static enum scalar_type type_of(struct reader *r, const struct yaml_scalar *s)
{
    enum scalar_type type = NOTHING;
    if (!s->plain || s->text.len > NUMBER_BYTES_MAX)
        return TEXT;
    while (type < TEXT && !has_type(r, (const char *)s->text.data, type))
        type++;
    return type;
}

static void warn_if_respelled(struct reader *r, const struct yaml_scalar *s, struct span json)
{
    const char *text = (const char *)s->text.data;
    if (json.len == s->text.len && strncasecmp(text, (const char *)json.data, json.len) == 0)
        return;
    if (++r->n_respelled <= DOCFILE_WARNINGS_MAX)
        json_array_append_new(r->warnings,
                              json_sprintf("warning: line %zu: %.40s is read as %.*s, as in "
                                           "Spring; quote it to keep it as text",
                                           s->line, text, SPAN_ARG(utf8_truncate(json, 40))));
}

static const char *write_value(void *context, const struct yaml_scalar *s, struct buf *out)
{
    const char *text = (const char *)s->text.data;
    char digits[NUMBER_BYTES_MAX + 1];
    enum scalar_type type = type_of(context, s);
    size_t start = out->len;
    if (s->tag)
        return UNKNOWN_TAG;
    if (type == YES || type == NO)
        buf_text(out, type == YES ? "true" : "false");
    else if (type == REAL)
        write_real(without_underscores(text, digits), out);
    else if (type != INTEGER)
        jdoc_write_text(type == TEXT ? s->text : SPAN_NONE, out);
    else if (!write_integer(without_underscores(text, digits), out))
        return "this number exceeds 64 bits; quote it, or write it in decimal";
    if (type != TEXT && type != NOTHING)
        warn_if_respelled(context, s, span_from(buf_all(out), start));
    return NULL;
}

/* Writes the key of a YAML mapping as part of a property name. As in Spring, a key that is not a
 * string is put in brackets: "404: x" sets the property [404]. */
static const char *write_key(void *context, const struct yaml_scalar *key, struct buf *out)
{
    enum scalar_type type = type_of(context, key);
    const char *why = NULL;
    if (key->tag)
        return UNKNOWN_TAG;
    if (strlen((const char *)key->text.data) != key->text.len)
        return "a key must not contain a zero byte";
    if (type == TEXT) {
        buf_span(out, key->text);
        return NULL;
    }
    buf_u8(out, '[');
    if (type == NOTHING)
        buf_text(out, "null");
    else
        why = write_value(context, key, out);
    buf_u8(out, ']');
    return why;
}

/* ---- documents ---- */

/* Adds the values nested in `v` to the document, as properties with dotted names such as "db.port".
 * Returns false if the size limit is exceeded. */
static bool flatten(struct reader *r, const struct jdoc *v, struct buf *name, json_t *document)
{
    size_t len = name->len;
    struct buf b;
    for (uint32_t i = 0; v->type == JDOC_OBJECT && i < v->n; i++) {
        const struct jdoc *child = &v->items[i];
        buf_text(name, len && !span_starts(child->name, SPAN("[")) ? "." : "");
        buf_span(name, child->name);
        if (!flatten(r, child, name, document))
            return false;
        name->len = len;
    }
    if (v->type == JDOC_OBJECT || !len)
        return true;
    buf_open(&b, r->arena->alloc);
    jdoc_write(v, &b);
    json_object_setn_new_nocheck(document, (const char *)name->data, len,
                                 json_stringn_nocheck((const char *)b.data, b.len));
    r->cost += SPRING_VALUE_COST + len + b.len;
    buf_close(&b);
    return r->cost <= r->bytes_max;
}

static const char *take_document(void *context, struct span json)
{
    struct reader *r = context;
    json_t *document = json_object();
    struct jdoc *root;
    struct jdoc_fault error;
    struct arena scratch;
    struct buf name;
    json_array_append_new(r->documents, document);
    r->cost += SPRING_VALUE_COST;
    arena_open(&scratch, r->arena->alloc);
    buf_open(&name, r->arena->alloc);
    bool fits = r->cost <= r->bytes_max &&
                jdoc_read_large(json, &scratch, &root, &error) == ERR_OK &&
                flatten(r, root, &name, document);
    const char *why = fits ? docfile_check_for_kubernetes_secret(&(struct docfile){ .root = root })
                           : SPRING_FILE_TOO_LARGE;
    buf_close(&name);
    arena_close(&scratch);
    return why;
}

const char *spring_parse_yaml(struct span text, size_t bytes_max, json_t *documents,
                              json_t *warnings, struct arena *arena)
{
    struct reader r = {
        .documents = documents, .warnings = warnings, .arena = arena, .bytes_max = bytes_max
    };
    const struct yaml_dialect dialect = { write_key,
                                          write_value,
                                          take_document,
                                          &r,
                                          .merges = true,
                                          .old_line_breaks = true,
                                          .copied_bytes_max = bytes_max };
    struct yaml_error error;
    bool good = yaml_read_dialect(text, &dialect, arena->alloc, &error);
    if (r.n_respelled > DOCFILE_WARNINGS_MAX)
        json_array_append_new(warnings, json_sprintf("warning: %zu more values lose their spelling",
                                                     r.n_respelled - DOCFILE_WARNINGS_MAX));
    for (size_t i = 0; i < TEXT; i++)
        if (r.compiled[i])
            regfree(&r.types[i]);
    return good ? NULL
                : arena_format(arena, "line %zu, column %zu: %s", error.line, error.column,
                               error.why);
}
