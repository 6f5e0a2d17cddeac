/* Reads and formats request IDs. */
#include "api/http/request_id.h"
#include "base/text.h"

/* True if the ID has only characters that are safe in headers and logs. They cover UUIDs, base64
 * and the IDs of common load balancers. */
static bool is_safe(struct span id)
{
    for (size_t i = 0; i < id.len; i++) {
        uint8_t c = http_lower(id.data[i]);
        if (!(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') && !(c && strchr("-_.:/+=;@", c)))
            return false;
    }
    return id.len && id.len <= REQUEST_ID_MAX;
}

/* Returns the trace ID of a traceparent header, "00-TRACE-PARENT-FLAGS". Versions after 00 may
 * append fields, and version ff is invalid. */
static struct span trace_id_of(struct span value)
{
    static const char form[] = "xx-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-xxxxxxxxxxxxxxxx-xx";
    const size_t len = sizeof(form) - 1;
    if (value.len < len || span_starts(value, SPAN("ff")) ||
        (value.len > len && (span_starts(value, SPAN("00")) || value.data[len] != '-')))
        return SPAN_NONE;
    for (size_t i = 0; i < len; i++) {
        uint8_t c = value.data[i];
        if (form[i] == '-' ? c != '-' : !(c >= '0' && c <= '9') && !(c >= 'a' && c <= 'f'))
            return SPAN_NONE;
    }
    struct span id = span_of(value.data + 3, REQUEST_ID_DIGITS);
    return span_is(id, "00000000000000000000000000000000") ? SPAN_NONE : id;
}

struct span request_id_from_headers(const struct http_request *r)
{
    struct span value;
    if (http_header_find(r, REQUEST_ID_HEADER, &value) && is_safe(value))
        return value;
    return http_header_find(r, "traceparent", &value) ? trace_id_of(value) : SPAN_NONE;
}

struct span request_id_format(uint64_t high, uint64_t low, uint8_t out[REQUEST_ID_DIGITS])
{
    hex_encode_u64(high, out);
    hex_encode_u64(low, out + REQUEST_ID_DIGITS / 2);
    return span_of(out, REQUEST_ID_DIGITS);
}
