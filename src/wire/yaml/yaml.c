/* Writes JSON while libyaml's events arrive. An anchor keeps a copy of the JSON of its value, which
 * an alias repeats. A merge is applied when its mapping ends and all own keys are known. */
#include "wire/yaml/yaml.h"
#include <stdio.h>
#include <yaml.h>
#include "base/arena.h"
#include "base/check.h"
#include "base/text.h"
#include "base/tree.h"
#include "wire/json/json.h"
#include "wire/text/text.h"

enum { NUMBER_BYTES_MAX = 256 };

/* A key of a mapping, as a JSON string, or an anchor. */
struct name {
    struct tree_node link;
    struct span text;
    struct span *value; /* of an anchor: its JSON, empty until the value is complete */
    const struct yaml_scalar *scalar; /* of an anchor of a scalar, in a dialect */
};

/* The value of a "<<". */
struct merge {
    struct span json;
    yaml_mark_t at;
    struct merge *next;
};

struct level {
    bool mapping, wants_key;
    bool in_merge;       /* the value that is being read belongs to "<<" */
    struct jsonw before; /* the writer's state before that value */
    size_t merge_start;  /* the output's length before that value */
    struct merge *first_merge, *last_merge;
    struct tree keys;
    size_t start;        /* of this collection in the output */
    struct span *anchor; /* or NULL */
};

struct reading {
    struct jsonw w;
    struct arena arena;
    const struct yaml_number_filter *filter;
    const struct yaml_dialect *dialect; /* or NULL */
    struct buf scratch;                 /* for what the dialect writes */
    struct yaml_error *error;
    int depth;
    struct level levels[YAML_DEPTH_MAX];
    struct tree anchors;
    size_t copied_bytes, copied_bytes_max;
    /* The text that may still have an old line break, and its first line as libyaml counts. */
    struct span unchecked;
    size_t unchecked_line;
    size_t *n_documents; /* NULL if there may be only one */
    bool has_document, version_1_1;
};

static enum err refuse(struct reading *r, yaml_mark_t at, const char *why)
{
    r->error->line = at.line + 1;
    r->error->column = at.column + 1;
    snprintf(r->error->why, YAML_WHY_MAX, "%s", why);
    return ERR_BODY_NOT_JSON;
}

static enum err refuse_name(struct reading *r, yaml_mark_t at, const char *why, struct span name)
{
    char text[YAML_WHY_MAX];
    name = utf8_truncate(name, 60);
    snprintf(text, sizeof(text), "%s: %.*s", why, SPAN_ARG(name));
    return refuse(r, at, text);
}

/* ---- plain scalars: YAML 1.2.2, 10.3.2 ---- */

static const char *const nulls[] = { "", "~", "null", "Null", "NULL", NULL };

static bool is_one_of(struct span s, const char *const *words)
{
    for (; *words; words++)
        if (span_is(s, *words))
            return true;
    return false;
}

static size_t count_digits(struct span s, size_t from)
{
    size_t n = 0;
    while (from + n < s.len && s.data[from + n] >= '0' && s.data[from + n] <= '9')
        n++;
    return n;
}

/* Converts [-+]? ( \.[0-9]+ | [0-9]+ (\.[0-9]*)? ) ([eE][-+]?[0-9]+)? to a JSON number. */
static bool convert_decimal(struct span s, struct buf *b)
{
    size_t at = s.data[0] == '-' || s.data[0] == '+';
    size_t whole = count_digits(s, at), skip = 0, part = 0;
    if (s.len > NUMBER_BYTES_MAX - 8)
        return false;
    while (skip + 1 < whole && s.data[at + skip] == '0')
        skip++;
    buf_text(b, s.data[0] == '-' ? "-" : "");
    buf_put(b, whole ? s.data + at + skip : (const uint8_t *)"0", whole ? whole - skip : 1);
    at += whole;
    if (at < s.len && s.data[at] == '.') {
        part = count_digits(s, ++at);
        buf_u8(b, '.');
        buf_put(b, part ? s.data + at : (const uint8_t *)"0", part ? part : 1);
        at += part;
    }
    if (!whole && !part)
        return false;
    if (at < s.len && (s.data[at] | 0x20) == 'e') {
        size_t sign = at + 1 < s.len && (s.data[at + 1] == '-' || s.data[at + 1] == '+');
        size_t power = count_digits(s, at + 1 + sign);
        if (!power)
            return false;
        buf_put(b, s.data + at, 1 + sign + power);
        at += 1 + sign + power;
    }
    return at == s.len;
}

/* Converts 0o17 and 0xff. Returns false for other text, and beyond 63 bits. */
static bool convert_based(struct span s, struct buf *b)
{
    int64_t n = 0;
    if (s.len < 3 || s.len > 17 || s.data[0] != '0' || (s.data[1] != 'x' && s.data[1] != 'o'))
        return false;
    int64_t base = s.data[1] == 'x' ? 16 : 8;
    for (size_t i = 2; i < s.len; i++) {
        int64_t digit = hex_digit_value(s.data[i]);
        if (digit < 0 || digit >= base || n > (INT64_MAX - digit) / base)
            return false;
        n = n * base + digit;
    }
    b->len = (size_t)snprintf((char *)b->data, b->cap, "%lld", (long long)n);
    return true;
}

static bool has_byte(struct span s, int c)
{
    return memchr(s.data, c, s.len) != NULL;
}

/* True if YAML 1.1 may read a scalar that is not empty otherwise: its booleans, and numbers with a
 * leading zero, another base, an underscore, a colon or an exponent. */
static bool differs_in_1_1(struct span s)
{
    static const char *const booleans[] = { "y",  "Y",   "yes", "Yes", "YES", "n",
                                            "N",  "no",  "No",  "NO",  "on",  "On",
                                            "ON", "off", "Off", "OFF", NULL };
    struct span digits = span_from(s, s.data[0] == '-' || s.data[0] == '+');
    if (!count_digits(digits, span_starts(digits, SPAN("."))))
        return is_one_of(s, booleans);
    if (digits.data[0] == '0' && digits.len > 1 &&
        (count_digits(digits, 1) || strchr("box", digits.data[1])))
        return true;
    for (size_t i = 0; i < digits.len; i++)
        if (!strchr("0123456789._:eE+-", digits.data[i]))
            return false;
    return has_byte(s, '_') || has_byte(s, ':') || has_byte(s, 'e') || has_byte(s, 'E');
}

static void write_number_or_text(struct reading *r, yaml_mark_t at, struct span s)
{
    uint8_t room[NUMBER_BYTES_MAX];
    struct buf b = { .data = room, .cap = sizeof(room) };
    bool is_number = convert_decimal(s, &b) || convert_based(s, &b);
    struct yaml_number number = { at.line + 1, at.column + 1, s, buf_all(&b) };
    if (is_number && !(r->filter && r->filter->is_text(r->filter->context, &number)))
        jsonw_raw(&r->w, number.json);
    else
        jsonw_text(&r->w, s);
}

static enum err write_plain(struct reading *r, yaml_mark_t at, struct span s)
{
    static const char *const trues[] = { "true", "True", "TRUE", NULL };
    static const char *const falses[] = { "false", "False", "FALSE", NULL };
    static const char *const others[] = { ".inf",  ".Inf",  ".INF",  "+.inf", "+.Inf",
                                          "+.INF", "-.inf", "-.Inf", "-.INF", ".nan",
                                          ".NaN",  ".NAN",  NULL };
    if (is_one_of(s, nulls))
        jsonw_raw(&r->w, SPAN("null"));
    else if (is_one_of(s, trues) || is_one_of(s, falses))
        jsonw_bool(&r->w, is_one_of(s, trues));
    else if (is_one_of(s, others))
        return refuse(r, at, "JSON has no infinity and no NaN; quote the value to keep it as text");
    else if (r->version_1_1 && differs_in_1_1(s))
        return refuse_name(r, at, "%YAML 1.1 and 1.2 read this value differently; quote it", s);
    else
        write_number_or_text(r, at, s);
    return ERR_OK;
}

static enum err write_bytes(struct reading *r, yaml_mark_t at, struct span s)
{
    struct buf clean, bytes;
    buf_open(&clean, r->w.out->alloc);
    buf_open(&bytes, r->w.out->alloc);
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] > ' ')
            buf_u8(&clean, s.data[i]);
    bool good = base64_decode(buf_all(&clean), false, &bytes);
    jsonw_object(&r->w);
    jsonw_put_text(&r->w, "$bytes", buf_all(&clean));
    jsonw_object_end(&r->w);
    buf_close(&clean);
    buf_close(&bytes);
    return good ? ERR_OK : refuse(r, at, "this is not base64");
}

/* ---- names, and the JSON that was written ---- */

static int compare_name(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct name *)node)->text);
}

static const struct tree_type name_type = { .compare = compare_name };

static struct name *name_add(struct reading *r, struct tree *names, struct span text)
{
    struct name *name = ARENA_NEW(&r->arena, struct name);
    name->text = arena_copy(&r->arena, text);
    tree_insert(names, &name->text, &name->link);
    return name;
}

/* Returns the key or value that was written from `start` on, without the punctuation before it. */
static struct span written_since(const struct reading *r, size_t start)
{
    struct span s = span_from(buf_all(r->w.out), start);
    return span_from(s, span_starts(s, SPAN(",")));
}

/* Measures the first key or value of JSON that this file wrote. */
static size_t measure(struct span json, int *depth_max)
{
    bool quoted = false;
    int depth = 0;
    size_t i = 0;
    for (*depth_max = 0; i < json.len; i++) {
        uint8_t c = json.data[i];
        if (quoted || c == '"') {
            quoted ^= c == '"';
            i += c == '\\';
        } else if (c == '[' || c == '{') {
            *depth_max = ++depth > *depth_max ? depth : *depth_max;
        } else if (!depth && strchr(",:]}", c)) {
            break;
        } else {
            depth -= c == ']' || c == '}';
        }
    }
    return i;
}

/* Consumes a key or value and the punctuation after it. */
static struct span take_item(struct span *json)
{
    int depth;
    struct span item = span_of(json->data, measure(*json, &depth));
    CHECK(item.len < json->len);
    *json = span_from(*json, item.len + 1);
    return item;
}

/* ---- anchors, aliases and merges ---- */

static enum err charge(struct reading *r, yaml_mark_t at, size_t bytes)
{
    r->copied_bytes += bytes;
    if (r->copied_bytes <= r->copied_bytes_max)
        return ERR_OK;
    if (!r->dialect)
        return refuse(r, at, "aliases expand to more than 1 MiB plus four times the file's size");
    char why[YAML_WHY_MAX];
    snprintf(why, sizeof(why), "aliases expand to more than %zu MiB", r->copied_bytes_max >> 20);
    return refuse(r, at, why);
}

static struct level *current_level(struct reading *r)
{
    return r->depth ? &r->levels[r->depth - 1] : NULL;
}

/* An anchor hides an earlier one of the same name. Returns NULL if there is no anchor. */
static struct span *anchor_open(struct reading *r, const yaml_char_t *anchor,
                                const struct yaml_scalar *scalar)
{
    if (!anchor)
        return NULL;
    struct span text = span_text((const char *)anchor);
    struct name *name = (struct name *)tree_find(&r->anchors, &text);
    if (!name)
        name = name_add(r, &r->anchors, text);
    name->value = ARENA_NEW(&r->arena, struct span);
    name->scalar = NULL;
    if (scalar && r->dialect) {
        struct yaml_scalar *copy = ARENA_NEW(&r->arena, struct yaml_scalar);
        *copy = *scalar;
        copy->text.data = (const uint8_t *)arena_text(&r->arena, scalar->text);
        copy->tag = scalar->tag ? arena_text(&r->arena, span_text(scalar->tag)) : NULL;
        name->scalar = copy;
    }
    return name->value;
}

/* Completes the value that was written from `start` on. The value of "<<" leaves the output. */
static enum err finish_value(struct reading *r, yaml_mark_t at, size_t start, struct span *anchor)
{
    struct level *l = current_level(r);
    struct span json = written_since(r, start);
    bool merges = l && l->in_merge;
    if (l)
        l->wants_key = l->mapping;
    if (!anchor && !merges)
        return ERR_OK;
    enum err e = charge(r, at, json.len);
    if (e != ERR_OK)
        return e;
    json = arena_copy(&r->arena, json);
    if (anchor)
        *anchor = json;
    if (merges) {
        l->in_merge = false;
        l->last_merge->json = json;
        r->w = l->before;
        r->w.out->len = l->merge_start;
    }
    return ERR_OK;
}

static enum err write_scalar(struct reading *r, yaml_mark_t at, const struct yaml_scalar *s,
                             struct span *anchor);

static enum err on_alias(struct reading *r, const yaml_event_t *event)
{
    struct span text = span_text((const char *)event->data.alias.anchor);
    const struct name *name = (const struct name *)tree_find(&r->anchors, &text);
    const struct level *l = current_level(r);
    yaml_mark_t at = event->start_mark;
    size_t start = r->w.out->len;
    int depth;
    if (name && name->scalar) {
        struct yaml_scalar again = *name->scalar;
        enum err e = charge(r, at, again.text.len);
        again.line = at.line + 1;
        return e == ERR_OK ? write_scalar(r, at, &again, NULL) : e;
    }
    if (l && l->wants_key)
        return refuse(r, at, "an alias cannot be a key");
    if (!name)
        return refuse_name(r, at, "no anchor precedes this alias; quote it if it is text", text);
    if (!name->value->len)
        return refuse_name(r, at, "this alias refers to a key, or to a value around it", text);
    enum err e = charge(r, at, measure(*name->value, &depth));
    if (e != ERR_OK)
        return e;
    if (r->depth + depth > YAML_DEPTH_MAX)
        return refuse(r, at, "with this alias, values are nested more than 64 deep");
    jsonw_raw(&r->w, *name->value);
    return finish_value(r, at, start, NULL);
}

static enum err merge_mapping(struct reading *r, struct level *l, yaml_mark_t at, struct span json)
{
    if (json.data[0] != '{')
        return refuse(r, at, "the value of << must be a mapping or a list of mappings");
    for (json = span_from(json, 1); json.len > 1;) {
        struct span key = take_item(&json), value = take_item(&json);
        if (tree_find(&l->keys, &key))
            continue;
        name_add(r, &l->keys, key);
        jsonw_raw(&r->w, key);
        buf_u8(r->w.out, ':');
        buf_span(r->w.out, value);
    }
    return ERR_OK;
}

/* Own keys win, then those of earlier mappings in the list (yaml.org/type/merge.html). */
static enum err merge(struct reading *r, struct level *l, const struct merge *m)
{
    enum err e = ERR_OK;
    if (m->json.data[0] != '[')
        return merge_mapping(r, l, m->at, m->json);
    for (struct span list = span_from(m->json, 1); list.len > 1 && e == ERR_OK;)
        e = merge_mapping(r, l, m->at, take_item(&list));
    return e;
}

static enum err begin_merge(struct reading *r, struct level *l, yaml_mark_t at)
{
    if (l->first_merge && !r->dialect)
        return refuse(r, at, "<< is repeated; write <<: [*first, *second]");
    struct merge *m = ARENA_NEW(&r->arena, struct merge);
    m->at = at;
    *(l->last_merge ? &l->last_merge->next : &l->first_merge) = m;
    l->last_merge = m;
    l->in_merge = true;
    l->before = r->w;
    l->merge_start = r->w.out->len;
    return ERR_OK;
}

/* ---- events ---- */

static enum err write_key(struct reading *r, struct level *l, yaml_mark_t at,
                          const struct yaml_scalar *s)
{
    const struct yaml_dialect *d = r->dialect;
    size_t start = r->w.out->len;
    l->wants_key = false;
    if (s->plain && span_is(s->text, "<<") && (!d || d->merges))
        return begin_merge(r, l, at);
    buf_reset(&r->scratch);
    const char *why = d ? d->write_key(d->context, s, &r->scratch) : NULL;
    if (why)
        return refuse(r, at, why);
    jsonw_key(&r->w, d ? buf_all(&r->scratch) : s->text);
    struct span key = written_since(r, start);
    key.len--; /* the colon */
    if (tree_find(&l->keys, &key))
        return refuse_name(r, at, "a name comes twice", s->text);
    name_add(r, &l->keys, key);
    return ERR_OK;
}

static enum err write_value(struct reading *r, yaml_mark_t at, const struct yaml_scalar *s)
{
    if (r->dialect) {
        buf_reset(&r->scratch);
        const char *why = r->dialect->write_value(r->dialect->context, s, &r->scratch);
        if (why)
            return refuse(r, at, why);
        jsonw_raw(&r->w, buf_all(&r->scratch));
    } else if (s->tag) {
        return write_bytes(r, at, s->text);
    } else if (s->plain) {
        return write_plain(r, at, s->text);
    } else {
        jsonw_text(&r->w, s->text);
    }
    return ERR_OK;
}

static enum err write_scalar(struct reading *r, yaml_mark_t at, const struct yaml_scalar *s,
                             struct span *anchor)
{
    struct level *l = current_level(r);
    bool is_key = l && l->wants_key;
    size_t start = r->w.out->len;
    if (!r->dialect && s->tag && (is_key || strcmp(s->tag, "tag:yaml.org,2002:binary") != 0))
        return refuse(r, at, "tags other than !!str and !!binary are not supported");
    if (is_key)
        return write_key(r, l, at, s);
    enum err e = write_value(r, at, s);
    return e == ERR_OK ? finish_value(r, at, start, anchor) : e;
}

static enum err begin_document(struct reading *r, yaml_mark_t at, bool mapping)
{
    if (r->dialect && !mapping)
        return refuse(r, at,
                      "the document is not a mapping; it must consist of \"name: value\" lines");
    if (r->has_document && !r->n_documents)
        return refuse(r, at, "there is more than one document; put each into its own file");
    if (r->has_document) {
        buf_u8(r->w.out, ',');
        jsonw_open(&r->w, r->w.out);
    }
    if (r->n_documents)
        ++*r->n_documents;
    r->has_document = true;
    return ERR_OK;
}

static enum err end_dialect_document(struct reading *r, yaml_mark_t at)
{
    struct buf *json = r->w.out;
    const char *why = r->dialect->take_document(r->dialect->context,
                                                r->has_document ? buf_all(json) : SPAN("{}"));
    r->has_document = false;
    buf_reset(json);
    jsonw_open(&r->w, json);
    return why ? refuse(r, at, why) : ERR_OK;
}

static enum err on_scalar(struct reading *r, const yaml_event_t *event)
{
    const char *tag = (const char *)event->data.scalar.tag;
    bool is_string = tag && strcmp(tag, YAML_STR_TAG) == 0;
    yaml_mark_t at = event->start_mark;
    struct yaml_scalar s = {
        .text = span_of(event->data.scalar.value, event->data.scalar.length),
        .tag = is_string ? NULL : tag,
        .plain = !is_string && event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE,
        .line = at.line + 1,
    };
    if (!r->depth && s.plain && !tag && (r->dialect ? is_one_of(s.text, nulls) : !s.text.len))
        return ERR_OK; /* an empty document */
    enum err e = r->depth ? ERR_OK : begin_document(r, at, false);
    return e == ERR_OK ? write_scalar(r, at, &s, anchor_open(r, event->data.scalar.anchor, &s)) : e;
}

static enum err open_level(struct reading *r, const yaml_event_t *event, bool mapping)
{
    const struct level *l = current_level(r);
    yaml_mark_t at = event->start_mark;
    const char *tag =
        (const char *)(mapping ? event->data.mapping_start.tag : event->data.sequence_start.tag);
    enum err e = l ? ERR_OK : begin_document(r, at, mapping);
    if (e != ERR_OK)
        return e;
    if (l && l->wants_key)
        return refuse(r, at, "a key must be a single value; quote text that starts with { or [");
    if (tag && (!r->dialect || strcmp(tag, mapping ? YAML_MAP_TAG : YAML_SEQ_TAG) != 0))
        return refuse(r, at, "tags of mappings and sequences are not supported");
    if (r->depth == YAML_DEPTH_MAX)
        return refuse(r, at, "this is nested more than 64 deep");
    r->levels[r->depth++] = (struct level){
        .mapping = mapping,
        .wants_key = mapping,
        .keys = { .type = &name_type },
        .start = r->w.out->len,
        .anchor = anchor_open(
            r, mapping ? event->data.mapping_start.anchor : event->data.sequence_start.anchor,
            NULL),
    };
    if (mapping)
        jsonw_object(&r->w);
    else
        jsonw_array(&r->w);
    return ERR_OK;
}

static enum err close_level(struct reading *r, const yaml_event_t *event)
{
    CHECK(r->depth > 0);
    struct level *l = &r->levels[--r->depth];
    enum err e = ERR_OK;
    for (const struct merge *m = l->first_merge; m && e == ERR_OK; m = m->next)
        e = merge(r, l, m);
    if (l->mapping)
        jsonw_object_end(&r->w);
    else
        jsonw_array_end(&r->w);
    return e == ERR_OK ? finish_value(r, event->start_mark, l->start, l->anchor) : e;
}

static enum err on_event(struct reading *r, const yaml_event_t *event)
{
    const yaml_version_directive_t *version;
    switch ((int)event->type) {
    case YAML_DOCUMENT_START_EVENT:
        version = event->data.document_start.version_directive;
        r->version_1_1 = version && version->minor == 1;
        r->anchors.root = NULL;
        return ERR_OK;
    case YAML_DOCUMENT_END_EVENT:
        return r->dialect ? end_dialect_document(r, event->start_mark) : ERR_OK;
    case YAML_SCALAR_EVENT:
        return on_scalar(r, event);
    case YAML_MAPPING_START_EVENT:
        return open_level(r, event, true);
    case YAML_SEQUENCE_START_EVENT:
        return open_level(r, event, false);
    case YAML_MAPPING_END_EVENT:
    case YAML_SEQUENCE_END_EVENT:
        return close_level(r, event);
    case YAML_ALIAS_EVENT:
        return on_alias(r, event);
    default:
        return ERR_OK;
    }
}

static yaml_mark_t mark_at(struct span text, size_t offset)
{
    yaml_mark_t at = { 0 };
    text_offset_to_line_column(text, offset, &at.line, &at.column);
    at.line--;
    at.column--;
    return at;
}

static enum err refuse_syntax(struct reading *r, const yaml_parser_t *parser, struct span text)
{
    const char *problem = parser->problem ? parser->problem : "this is not YAML";
    char why[YAML_WHY_MAX];
    snprintf(why, sizeof(why), "%.80s%s", problem,
             strstr(problem, "escape")      ? "; in \"\" a backslash is \\\\, in '' it is itself"
             : strstr(problem, "any token") ? "; indent with spaces, not tabs, or quote the value"
                                            : "");
    size_t len = strlen(why);
    /* An unclosed quote or bracket shows far below its cause. */
    if (parser->context && parser->context_mark.line != parser->problem_mark.line)
        snprintf(why + len, sizeof(why) - len, " (%.50s on line %zu)", parser->context,
                 parser->context_mark.line + 1);
    r->error->is_syntax = true;
    /* For a character that is not allowed, libyaml reports only the offset. */
    return refuse(r,
                  parser->error == YAML_READER_ERROR ? mark_at(text, parser->problem_offset)
                                                     : parser->problem_mark,
                  why);
}

/* libyaml follows YAML 1.1, where U+0085, U+2028 and U+2029 end a line. In YAML 1.2 they are text.
 * Moves r->unchecked to the next of them, and returns it, or 0 at the end of the text. */
static uint32_t find_old_line_break(struct reading *r)
{
    for (struct span *s = &r->unchecked; s->len; *s = span_from(*s, 1)) {
        uint32_t c;
        if (s->data[0] >= 0xc2 && utf8_decode(*s, &c) && (c == 0x85 || c == 0x2028 || c == 0x2029))
            return c;
        r->unchecked_line +=
            s->data[0] == '\n' || (s->data[0] == '\r' && !span_starts(*s, SPAN("\r\n")));
    }
    return 0;
}

/* Accepts the old line breaks within a quoted scalar that both versions keep as they are. */
static void accept_old_line_breaks(struct reading *r, const yaml_event_t *event)
{
    if (event->type != YAML_SCALAR_EVENT ||
        (event->data.scalar.style != YAML_SINGLE_QUOTED_SCALAR_STYLE &&
         event->data.scalar.style != YAML_DOUBLE_QUOTED_SCALAR_STYLE))
        return;
    /* With an anchor or a tag, the event starts before the quote. */
    while (!event->data.scalar.anchor && !event->data.scalar.tag && find_old_line_break(r) > 0x85 &&
           r->unchecked_line >= event->start_mark.line &&
           r->unchecked_line < event->end_mark.line) {
        const uint8_t *at = r->unchecked.data;
        if (at[-1] <= ' ' || at[-1] == '\\' || at[3] <= ' ')
            return;
        r->unchecked = span_from(r->unchecked, 3);
        r->unchecked_line++;
    }
}

/* Returns `e` unless an old line break is left. It takes precedence over the error that it may have
 * caused, and is left alone if it comes after that error. */
static enum err refuse_old_line_break(struct reading *r, struct span text, enum err e)
{
    char why[YAML_WHY_MAX];
    uint32_t c = find_old_line_break(r);
    if (!c || (e != ERR_OK && r->unchecked_line >= r->error->line))
        return e;
    snprintf(
        why, sizeof(why),
        "YAML 1.1 and 1.2 read U+%04X differently; remove it, or write \\u%04x in double quotes", c,
        c);
    r->error->is_syntax = false;
    return refuse(r, mark_at(text, text.len - r->unchecked.len), why);
}

static enum err read_all(struct reading *r, yaml_parser_t *parser, struct span text)
{
    for (size_t i = 0; i < YAML_EVENTS_MAX; i++) {
        yaml_event_t event;
        if (!yaml_parser_parse(parser, &event))
            return refuse_syntax(r, parser, text);
        bool over = event.type == YAML_STREAM_END_EVENT;
        accept_old_line_breaks(r, &event);
        enum err e = on_event(r, &event);
        yaml_event_delete(&event);
        if (e != ERR_OK || over)
            return e;
    }
    return ERR_BODY_TOO_LARGE;
}

/* libyaml compares each %TAG directive with all before it, and reports them only at the end. */
static enum err limit_directives(struct reading *r, struct span text)
{
    size_t n = 0;
    for (size_t i = 0; i + 4 < text.len; i++) {
        n += text.data[i] == '%' && !memcmp(text.data + i, "%TAG", 4) && text.data[i + 4] <= ' ';
        if (n > YAML_TAG_DIRECTIVES_MAX)
            return refuse(r, mark_at(text, i), "there are more than 100 %TAG directives");
    }
    return ERR_OK;
}

static enum err convert(struct reading *r, struct span text, struct buf *json)
{
    yaml_parser_t parser;
    *r->error = (struct yaml_error){ 0 };
    if (text.len > YAML_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    /* libyaml would read UTF-16, in which the directives cannot be counted. */
    if (text.len && text.data[0] >= 0xfe)
        return refuse(r, mark_at(text, 0), "this is not UTF-8");
    enum err e = limit_directives(r, text);
    r->unchecked = r->dialect && r->dialect->old_line_breaks ? SPAN_NONE : text;
    if (e != ERR_OK)
        return e;
    if (!yaml_parser_initialize(&parser))
        return ERR_OVERLOADED;
    r->anchors.type = &name_type;
    jsonw_open(&r->w, json);
    arena_open(&r->arena, json->alloc);
    buf_open(&r->scratch, json->alloc);
    yaml_parser_set_input_string(&parser, text.data ? text.data : (const uint8_t *)"", text.len);
    e = refuse_old_line_break(r, text, read_all(r, &parser, text));
    yaml_parser_delete(&parser);
    buf_close(&r->scratch);
    arena_close(&r->arena);
    return e;
}

enum err yaml_json(struct span text, const struct yaml_number_filter *filter, struct buf *json,
                   char *why)
{
    return yaml_json_documents(text, filter, json, NULL, why);
}

enum err yaml_json_documents(struct span text, const struct yaml_number_filter *filter,
                             struct buf *json, size_t *n, char *why)
{
    struct yaml_error error;
    if (n)
        *n = 0;
    struct reading r = { .error = &error,
                         .n_documents = n,
                         .filter = filter,
                         .copied_bytes_max = YAML_COPY_BYTES + YAML_COPY_FACTOR * text.len };
    enum err e = convert(&r, text, json);
    if (e == ERR_BODY_NOT_JSON)
        snprintf(why, YAML_WHY_MAX, "line %zu, column %zu: %.150s", error.line, error.column,
                 error.why);
    if (e == ERR_OK && !r.has_document)
        jsonw_raw(&r.w, SPAN("null"));
    return e;
}

bool yaml_read_dialect(struct span text, const struct yaml_dialect *dialect, struct alloc *alloc,
                       struct yaml_error *error)
{
    struct reading r = { .error = error,
                         .dialect = dialect,
                         .copied_bytes_max = dialect->copied_bytes_max };
    struct buf json;
    buf_open(&json, alloc);
    enum err e = convert(&r, text, &json);
    buf_close(&json);
    if (e != ERR_OK && e != ERR_BODY_NOT_JSON)
        e = refuse(&r, (yaml_mark_t){ 0 }, "the file is too large");
    return e == ERR_OK;
}
