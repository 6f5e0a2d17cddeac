#include "wire/xml/xml.h"
#include <expat.h>
#include <stdio.h>
#include "base/check.h"
#include "wire/json/json.h"

/* Of an element that is open: what has been written of it. */
struct level {
    size_t text; /* where its text begins in texts */
    bool object; /* it has an attribute or an element */
};

struct reading {
    XML_Parser parser;
    struct jsonw w;
    struct buf texts; /* of all that are open, one behind the other */
    struct level levels[XML_DEPTH_MAX + 1];
    size_t depth;
    const char *why; /* NULL: nothing is wrong, or expat tells */
};

static void stop(struct reading *r, const char *why)
{
    if (!r->why)
        r->why = why;
    XML_StopParser(r->parser, XML_FALSE);
}

static void as_object(struct reading *r, struct level *l)
{
    if (!l->object)
        jsonw_object(&r->w);
    l->object = true;
}

static void XMLCALL element_begins(void *context, const XML_Char *name, const XML_Char **attributes)
{
    struct reading *r = context;
    if (r->depth == XML_DEPTH_MAX) {
        stop(r, "too many elements in one another");
        return;
    }
    as_object(r, &r->levels[r->depth]);
    jsonw_key(&r->w, span_text(name));
    struct level *l = &r->levels[++r->depth];
    *l = (struct level){ .text = r->texts.len };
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

static void XMLCALL element_ends(void *context, const XML_Char *name)
{
    struct reading *r = context;
    const struct level *l = &r->levels[r->depth--];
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

static void XMLCALL text_comes(void *context, const XML_Char *text, int len)
{
    struct reading *r = context;
    buf_put(&r->texts, text, (size_t)len);
}

static void XMLCALL type_begins(void *context, const XML_Char *name, const XML_Char *system,
                                const XML_Char *public, int internal)
{
    (void)name, (void)system, (void)public, (void)internal;
    stop(context, "a document type is not taken");
}

static unsigned long current_line(XML_Parser parser)
{
#if XML_MAJOR_VERSION > 2 || XML_MINOR_VERSION >= 9 /* which deprecates the 32-bit function */
    return (unsigned long)XML_GetCurrentLineNumber64(parser);
#else
    return (unsigned long)XML_GetCurrentLineNumber(parser);
#endif
}

static enum err refuse(const struct reading *r, char *why)
{
    const char *reason = r->why ? r->why : XML_ErrorString(XML_GetErrorCode(r->parser));
    snprintf(why, XML_WHY_MAX, "line %lu: %s", current_line(r->parser), reason);
    return ERR_BAD_REQUEST;
}

enum err xml_json(struct span text, struct buf *json, char *why)
{
    struct reading r = { .depth = 0 };
    if (text.len > XML_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    r.parser = XML_ParserCreate(NULL);
    if (!r.parser)
        return ERR_BODY_TOO_LARGE;
    buf_open(&r.texts, json->alloc);
    jsonw_open(&r.w, json);
    XML_SetUserData(r.parser, &r);
    XML_SetElementHandler(r.parser, element_begins, element_ends);
    XML_SetCharacterDataHandler(r.parser, text_comes);
    XML_SetStartDoctypeDeclHandler(r.parser, type_begins);
    bool ok = XML_Parse(r.parser, text.data ? (const char *)text.data : "", (int)text.len, 1) ==
              XML_STATUS_OK;
    enum err e = ok && !r.why ? ERR_OK : refuse(&r, why);
    if (e == ERR_OK)
        jsonw_object_end(&r.w);
    buf_close(&r.texts);
    XML_ParserFree(r.parser);
    return e;
}

/* ---- writing ---- */

/* Whether XML 1.0 can hold it. */
static bool is_character(uint32_t c)
{
    if (c < ' ')
        return c == '\t' || c == '\n';
    return c < 0xd800 || (c > 0xdfff && c < 0xfffe) || (c > 0xffff && c < 0x110000);
}

/* Bytes of the character that begins there; 0: it is none, or it is no UTF-8. */
static size_t character(struct span s)
{
    uint32_t c;
    size_t n = utf8_decode(s, &c);
    return n && is_character(c) ? n : 0;
}

void xml_text(struct span s, struct buf *out)
{
    while (s.len) {
        size_t n = character(s);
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

void xml_name(struct span s, struct buf *out)
{
    if (!s.len || !is_name(s.data[0], true))
        buf_u8(out, '_');
    for (size_t i = 0; i < s.len; i++)
        buf_u8(out, is_name(s.data[i], false) ? s.data[i] : '_');
}
