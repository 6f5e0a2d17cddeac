/* Tests the conversion of XML to JSON, and XML escaping. */
#include "base/test.h"
#include "wire/xml/xml.h"

static struct alloc heap;
static char why[XML_WHY_MAX];

/* Returns the converted JSON, or the error message. */
static const char *read(const char *text)
{
    static char out[500];
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    enum err e = xml_to_json(span_text(text), &b, why);
    snprintf(out, sizeof(out), "%.*s", e == ERR_OK ? (int)b.len : (int)strlen(why),
             e == ERR_OK ? (const char *)b.data : why);
    buf_close(&b);
    return heap.used ? "memory is left" : out;
}

TEST(xml_as_json)
{
    EXPECT(!strcmp(read("<a/>"), "{\"a\":\"\"}"));
    EXPECT(!strcmp(read("\xef\xbb\xbf<?xml version=\"1.0\"?>\r\n<a> 1 &amp; 2 </a>\n"),
                   "{\"a\":\"1 & 2\"}"));
    EXPECT(!strcmp(read("<i><port enabled=\"true\">80</port><m class=\"E\"/><n><k>v</k></n></i>"),
                   "{\"i\":{\"port\":{\"@enabled\":\"true\",\"$\":\"80\"},\"m\":{\"@class\":\"E\"},"
                   "\"n\":{\"k\":\"v\"}}}"));
    EXPECT(!strcmp(read("<a><![CDATA[<x>]]>\xc3\xa4&#x41;</a>"), "{\"a\":\"<x>\xc3\xa4"
                                                                 "A\"}"));
    EXPECT(!strcmp(read("<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><a>\xe4</a>"),
                   "{\"a\":\"\xc3\xa4\"}"));
}

TEST(xml_refusals)
{
    EXPECT(!strcmp(read("<a>\n<b></a>"), "line 2: mismatched tag"));
    EXPECT(!strcmp(read(""), "line 1: no element found"));
    EXPECT(!strcmp(read("<!DOCTYPE a [<!ENTITY b \"c\">]><a>&b;</a>"),
                   "line 1: document type declarations are not supported"));
    EXPECT(!strcmp(read("<a>&b;</a>"), "line 1: undefined entity"));
    char deep[4 * XML_DEPTH_MAX + 8] = "";
    for (int i = 0; i <= XML_DEPTH_MAX; i++)
        strcat(deep, "<a>");
    EXPECT(!strcmp(read(deep), "line 1: the elements are nested too deeply"));
}

TEST(xml_is_written)
{
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    xml_write_text(SPAN("a<b> & \"c\" \x01\xff\xc3\xa4\xed\xa0\x80\xef\xbf\xbf"), &b);
    EXPECT(span_is(buf_all(&b), "a&lt;b&gt; &amp; &quot;c&quot; \xef\xbf\xbd\xef\xbf\xbd\xc3\xa4"
                                "\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd"
                                "\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd"));
    buf_reset(&b);
    xml_write_name(SPAN("1 management.port/x"), &b);
    EXPECT(span_is(buf_all(&b), "_1_management.port_x"));
    buf_close(&b);
    EXPECT(heap.used == 0);
}
