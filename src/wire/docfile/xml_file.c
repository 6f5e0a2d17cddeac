/* Reads an XML configuration file with expat.
 *
 * An element with only text becomes a string. Any other element becomes an object with its
 * children, its attributes as "@name" and its text as "$". Elements with the same name
 * become an array. XML that does not fit this mapping is refused. White space in text is kept,
 * unlike in wire/xml, which follows Eureka's protocol.
 *
 * A file is refused if an element has both text and children. Names keep their namespace prefixes.
 * Comments and processing instructions are dropped. */
#include <expat.h>
#include "base/text.h"
#include "wire/docfile/docfile_int.h"

struct xml_file {
    struct docfile_reader *r;
    XML_Parser parser;
    struct docfile_node *open[DOCFILE_DEPTH_MAX + 1]; /* the root object, then open elements */
    size_t depth;
    struct buf text;    /* the text read since the last tag */
    bool after_end_tag; /* the last tag closed an element */
    bool warned_of_order;
};

static const uint8_t *position(const struct xml_file *f)
{
#if XML_MAJOR_VERSION > 2 || XML_MINOR_VERSION >= 9 /* expat 2.9 deprecates the 32-bit function */
    int64_t offset = XML_GetCurrentByteIndex64(f->parser);
#else
    int64_t offset = XML_GetCurrentByteIndex(f->parser);
#endif
    return f->r->text.data + (offset > 0 && (size_t)offset <= f->r->text.len ? offset : 0);
}

static void stop(struct xml_file *f, const char *why)
{
    docfile_fail(f->r, position(f), "%s", why);
    XML_StopParser(f->parser, XML_FALSE);
}

/* Drops the white space between two tags. Returns false if there is other text. */
static bool drop_indentation(struct xml_file *f)
{
    for (size_t i = 0; i < f->text.len; i++)
        if (f->text.data[i] > ' ') {
            stop(f, "an element has both text and child elements");
            return false;
        }
    buf_reset(&f->text);
    return true;
}

/* Adds a node for an XML element under the currently open element. Elements with the same
 * name become an array. Returns NULL on error. */
static struct docfile_node *add_element(struct xml_file *f, struct span name)
{
    struct docfile_node *parent = f->open[f->depth], *node = docfile_find_child(parent, name);
    if (!node)
        return docfile_add_child(f->r, parent, name, position(f));
    if (node != parent->last && !f->warned_of_order) {
        docfile_warn(f->r, position(f),
                     "the elements %.*s become one list, so their order among the others is lost",
                     SPAN_ARG(utf8_truncate(name, DOCFILE_QUOTED_BYTES_MAX)));
        f->warned_of_order = true;
    }
    return docfile_repeat(f->r, node, position(f));
}

static void add_text(struct xml_file *f, struct docfile_node *element, struct span name,
                     struct span text)
{
    struct docfile_node *node = docfile_add_child(f->r, element, name, position(f));
    if (node)
        docfile_set_value(f->r, node, NODE_STRING, text);
    else
        XML_StopParser(f->parser, XML_FALSE);
}

/* Handles a start tag. It first checks for an earlier error, because expat may call a handler once
 * more after XML_StopParser. */
static void XMLCALL on_start(void *context, const XML_Char *name, const XML_Char **attributes)
{
    struct xml_file *f = context;
    if (f->r->out->why || !drop_indentation(f))
        return;
    struct docfile_node *element = add_element(f, span_text(name));
    if (!element) {
        XML_StopParser(f->parser, XML_FALSE);
        return;
    }
    f->open[++f->depth] = element; /* docfile_add_child has limited the depth */
    f->after_end_tag = false;
    for (; *attributes && !f->r->out->why; attributes += 2) {
        buf_format(&f->text, "@%s", attributes[0]);
        add_text(f, element, buf_all(&f->text), span_text(attributes[1]));
        buf_reset(&f->text);
    }
}

static void XMLCALL on_end(void *context, const XML_Char *name)
{
    struct xml_file *f = context;
    (void)name;
    if (f->r->out->why)
        return;
    struct docfile_node *element = f->open[f->depth--];
    if (f->after_end_tag)
        drop_indentation(f);
    else if (!element->first)
        docfile_set_value(f->r, element, NODE_STRING, buf_all(&f->text));
    else if (f->text.len)
        add_text(f, element, SPAN("$"), buf_all(&f->text));
    buf_reset(&f->text);
    f->after_end_tag = true;
}

static void XMLCALL on_text(void *context, const XML_Char *text, int len)
{
    struct xml_file *f = context;
    buf_put(&f->text, text, (size_t)len);
}

/* Refuses a DTD, because it can define entities and attribute defaults that only some parsers
 * apply. */
static void XMLCALL on_doctype(void *context, const XML_Char *name, const XML_Char *system,
                               const XML_Char *public, int internal)
{
    (void)name;
    if (system || public || internal)
        stop(context, "a DOCTYPE with a DTD is not supported, since it can define values "
                      "elsewhere; remove it");
}

/* Checks the encoding in the XML declaration. A file that was decoded as Unicode but declares
 * another encoding is refused, unless it is pure ASCII and so reads the same either way. */
static void XMLCALL on_declaration(void *context, const XML_Char *version, const XML_Char *encoding,
                                   int standalone)
{
    struct xml_file *f = context;
    (void)version;
    (void)standalone;
    if (!encoding || strncasecmp(encoding, "UTF", 3) == 0 || f->r->options.code_page)
        return;
    for (size_t i = 0; i < f->r->text.len; i++)
        if (f->r->text.data[i] >= 0x80) {
            stop(f, "the file is in Unicode, but declares another encoding; declare UTF-8");
            return;
        }
}

static void XMLCALL note_latin1(void *context, const XML_Char *version, const XML_Char *encoding,
                                int standalone)
{
    (void)version;
    (void)standalone;
    *(bool *)context =
        encoding && (!strcasecmp(encoding, "ISO-8859-1") || !strcasecmp(encoding, "latin1"));
}

bool docfile_xml_declares_latin1(struct span file)
{
    const uint8_t *end = span_starts(file, SPAN("<?xml")) && file.len <= DOCFILE_XML_BYTES_MAX
                             ? memchr(file.data, '>', file.len)
                             : NULL;
    XML_Parser parser = end ? XML_ParserCreate("UTF-8") : NULL;
    bool latin1 = false;
    if (!parser)
        return false;
    XML_SetUserData(parser, &latin1);
    XML_SetXmlDeclHandler(parser, note_latin1);
    /* Ignore the result: only the XML declaration is passed in, so parsing always ends with an
     * error. */
    (void)XML_Parse(parser, (const char *)file.data, (int)(end + 1 - file.data), 1);
    XML_ParserFree(parser);
    return latin1;
}

bool docfile_read_xml(struct docfile_reader *r, struct docfile_node *root)
{
    struct xml_file f = { .r = r, .open = { root } };
    if (r->text.len > DOCFILE_XML_BYTES_MAX)
        return docfile_fail(r, r->text.data, "an XML file may have 8 MiB");
    f.parser = XML_ParserCreate("UTF-8");
    if (!f.parser)
        return docfile_fail(r, r->text.data, "there is not enough memory to read the file");
    buf_open(&f.text, r->arena->alloc);
    XML_SetUserData(f.parser, &f);
    XML_SetElementHandler(f.parser, on_start, on_end);
    XML_SetCharacterDataHandler(f.parser, on_text);
    XML_SetStartDoctypeDeclHandler(f.parser, on_doctype);
    XML_SetXmlDeclHandler(f.parser, on_declaration);
    if (XML_Parse(f.parser, (const char *)r->text.data, (int)r->text.len, 1) != XML_STATUS_OK)
        docfile_fail(r, position(&f), "%s", XML_ErrorString(XML_GetErrorCode(f.parser)));
    XML_ParserFree(f.parser);
    buf_close(&f.text);
    return !r->out->why;
}
