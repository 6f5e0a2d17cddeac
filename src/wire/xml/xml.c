/* Converts XML to JSON with expat, and escapes text and names for XML output. */
#include "wire/xml/xml.h"
#include <expat.h>
#include <stdio.h>
#include "base/check.h"
#include "wire/json/json.h"

/* Output state of an open element. */
struct open_element {
    size_t text; /* offset of the element's text in `texts` */
    bool object; /* the element has attributes or children, so it became a JSON object */
};

struct converter {
    XML_Parser parser;
    struct jsonw w;
    struct buf texts; /* the text of all open elements, concatenated */
    struct open_element levels[XML_DEPTH_MAX + 1];
    size_t depth;
    const char *why; /* our own error message; NULL if there is no error or expat reported it */
};

static void stop(struct converter *r, const char *why)
{
    if (!r->why)
        r->why = why;
    XML_StopParser(r->parser, XML_FALSE);
}

static void as_object(struct converter *r, struct open_element *l)
{
    if (!l->object)
        jsonw_object(&r->w);
    l->object = true;
}

static void XMLCALL on_element_start(void *context, const XML_Char *name,
                                     const XML_Char **attributes)
{
    struct converter *r = context;
    if (r->depth == XML_DEPTH_MAX) {
        stop(r, "the elements are nested too deeply");
        return;
    }
    as_object(r, &r->levels[r->depth]);
    jsonw_key(&r->w, span_text(name));
    struct open_element *l = &r->levels[++r->depth];
    *l = (struct open_element){ .text = r->texts.len };
    for (; *attributes; attributes += 2) {
        char key[XML_WHY_MAX];
        if (snprintf(key, sizeof(key), "@%s", attributes[0]) >= (int)sizeof(key)) {
            stop(r, "the name of an attribute is too long");
            return;
        }
        as_object(r, l);
        jsonw_key(&r->w, span_text(key));
        jsonw_text(&r->w, span_text(attributes[1]));
    }
}

static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

static struct span trimmed(struct span s)
{
    while (s.len && is_blank(s.data[0]))
        s = span_from(s, 1);
    while (s.len && is_blank(s.data[s.len - 1]))
        s.len--;
    return s;
}

static void XMLCALL on_element_end(void *context, const XML_Char *name)
{
    struct converter *r = context;
    const struct open_element *l = &r->levels[r->depth--];
    struct span text = trimmed(span_from(buf_all(&r->texts), l->text));
    (void)name;
    if (l->object && text.len)
        jsonw_key(&r->w, SPAN("$"));
    if (!l->object || text.len)
        jsonw_text(&r->w, text);
    if (l->object)
        jsonw_object_end(&r->w);
    r->texts.len = l->text;
}

static void XMLCALL on_text(void *context, const XML_Char *text, int len)
{
    struct converter *r = context;
    buf_put(&r->texts, text, (size_t)len);
}

static void XMLCALL on_doctype(void *context, const XML_Char *name, const XML_Char *system,
                               const XML_Char *public, int internal)
{
    (void)name, (void)system, (void)public, (void)internal;
    stop(context, "document type declarations are not supported");
}

static unsigned long current_line(XML_Parser parser)
{
#if XML_MAJOR_VERSION > 2 || XML_MINOR_VERSION >= 9 /* expat 2.9 deprecates the 32-bit function */
    return (unsigned long)XML_GetCurrentLineNumber64(parser);
#else
    return (unsigned long)XML_GetCurrentLineNumber(parser);
#endif
}

static enum err report_error(const struct converter *r, char *why)
{
    const char *reason = r->why ? r->why : XML_ErrorString(XML_GetErrorCode(r->parser));
    snprintf(why, XML_WHY_MAX, "line %lu: %s", current_line(r->parser), reason);
    return ERR_BAD_REQUEST;
}

enum err xml_to_json(struct span text, struct buf *json, char *why)
{
    struct converter r = { .depth = 0 };
    if (text.len > XML_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    r.parser = XML_ParserCreate(NULL);
    if (!r.parser)
        return ERR_BODY_TOO_LARGE;
    buf_open(&r.texts, json->alloc);
    jsonw_open(&r.w, json);
    XML_SetUserData(r.parser, &r);
    XML_SetElementHandler(r.parser, on_element_start, on_element_end);
    XML_SetCharacterDataHandler(r.parser, on_text);
    XML_SetStartDoctypeDeclHandler(r.parser, on_doctype);
    bool ok = XML_Parse(r.parser, text.data ? (const char *)text.data : "", (int)text.len, 1) ==
              XML_STATUS_OK;
    enum err e = ok && !r.why ? ERR_OK : report_error(&r, why);
    if (e == ERR_OK)
        jsonw_object_end(&r.w);
    buf_close(&r.texts);
    XML_ParserFree(r.parser);
    return e;
}

/* ---- writing ---- */

/* True if XML 1.0 can represent the code point. */
static bool is_character(uint32_t c)
{
    if (c < ' ')
        return c == '\t' || c == '\n';
    return c < 0xd800 || (c > 0xdfff && c < 0xfffe) || (c > 0xffff && c < 0x110000);
}

/* Returns the length of the character at the start of s, or 0 if it is invalid in UTF-8 or XML. */
static size_t xml_char_length(struct span s)
{
    uint32_t c;
    size_t n = utf8_decode(s, &c);
    return n && is_character(c) ? n : 0;
}

static bool is_plain_ascii(uint8_t c)
{
    return c >= ' ' && c < 0x7f && c != '&' && c != '<' && c != '>' && c != '"';
}

void xml_write_text(struct span s, struct buf *out)
{
    size_t plain = 0;
    while (plain < s.len && is_plain_ascii(s.data[plain]))
        plain++;
    if (plain) {
        buf_put(out, s.data, plain);
        s = span_from(s, plain);
    }
    while (s.len) {
        size_t n = xml_char_length(s);
        const char *name = s.data[0] == '&'   ? "&amp;"
                           : s.data[0] == '<' ? "&lt;"
                           : s.data[0] == '>' ? "&gt;"
                           : s.data[0] == '"' ? "&quot;"
                           : n                ? NULL
                                              : "\xef\xbf\xbd";
        if (name)
            buf_text(out, name);
        else
            buf_put(out, s.data, n);
        s = span_from(s, n ? n : 1);
    }
}

static bool is_name(uint8_t c, bool first)
{
    bool letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_';
    return letter || (!first && ((c >= '0' && c <= '9') || c == '-' || c == '.'));
}

void xml_write_name(struct span s, struct buf *out)
{
    if (!s.len || !is_name(s.data[0], true))
        buf_u8(out, '_');
    for (size_t i = 0; i < s.len; i++) {
        bool starts_escape = s.data[i] == '.' && out->data[out->len - 1] == '_';
        buf_u8(out, is_name(s.data[i], false) && !starts_escape ? s.data[i] : '_');
    }
}
