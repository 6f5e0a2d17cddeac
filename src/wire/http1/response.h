/* response: parses an HTTP/1.1 response (RFC 9112) for a client that buffers all of it. This module
 * does no I/O. */
#pragma once
#include "base/buf.h"
#include "wire/http/http.h"

enum { HTTP1_RESPONSE_HEADERS_MAX = 64, HTTP1_RESPONSE_HEAD_MAX = 64 << 10 };

struct http1_response {
    int status;              /* 200 to 599 in a complete response */
    struct span status_text; /* such as "200 OK"; empty until a valid status line has arrived */
    bool head_complete;      /* all headers of the final response have arrived */
    struct http_header headers[HTTP1_RESPONSE_HEADERS_MAX]; /* free of control characters */
    size_t n_headers;
    struct span body;
    bool reusable; /* the connection may carry another request */
};

enum http1_progress { HTTP1_INCOMPLETE, HTTP1_COMPLETE, HTTP1_MALFORMED };

/* Parses an HTTP response from `in`, which holds all bytes received so far. Set `end_of_input` if
 * no more will arrive, and `is_head_request` if the request's method was HEAD. Interim (1xx)
 * responses are skipped.
 *
 * *out points into `in`, which is modified in place: header names are lowercased, and chunks are
 * joined. So call it again only after HTTP1_INCOMPLETE.
 *
 * After HTTP1_MALFORMED, *out has what could be read: the status, the valid headers and the start
 * of the body. That is enough for a health check, but must not be relayed. */
enum http1_progress http1_read_response(struct buf *in, bool end_of_input, bool is_head_request,
                                        struct http1_response *out);
/* Returns the value of the first header with that (lower case) name, or an empty span. */
struct span http1_response_header(const struct http1_response *r, const char *name);
