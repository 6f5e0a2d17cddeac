/* xml: converts XML to equivalent JSON, for APIs whose clients can send either.
 *
 * An element becomes a field with the same name. Its value is a string if the element has only
 * text. Otherwise it is an object with the child elements, the attributes as "@name", and any text
 * as "$". White space around text is dropped. This is the mapping that Netflix's Eureka uses.
 * Sibling elements with the same name become duplicate fields, which the JSON parser rejects.
 *
 * DOCTYPE is rejected, so only XML's predefined entities exist. Parsing uses expat, whose heap
 * memory is freed before returning. */
#pragma once
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    XML_BYTES_MAX = 2 << 20,
    XML_DEPTH_MAX = 32, /* nesting depth of elements */
    XML_WHY_MAX = 200,
};

/* Appends the conversion to json. On ERR_BAD_REQUEST, why (XML_WHY_MAX bytes) has the line and the
 * reason, and json may hold partial output. On ERR_BODY_TOO_LARGE, why is not set. */
enum err xml_to_json(struct span text, struct buf *json, char *why) MUST_CHECK;

/* Escapes text for an element or attribute. Characters that XML cannot represent become U+FFFD. */
void xml_write_text(struct span s, struct buf *out);
/* Writes an element name. Characters other than letters, digits, '.', '-' and '_' become '_'. The
 * sequence "_." becomes "__", because Java's XStream would read "_." as the start of an escape and
 * fail. */
void xml_write_name(struct span s, struct buf *out);
