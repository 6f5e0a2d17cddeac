/* http: what HTTP/1.1 and HTTP/2 share: a request as the doors see it, targets, queries, statuses.
 * Pure; spans point into the connection's or the request's memory. */
#pragma once
#include <stdbool.h>
#include "base/arena.h"
#include "base/err.h"
#include "base/span.h"

struct http_header {
    struct span name; /* lower case */
    struct span value;
};

struct http_request {
    struct span method; /* "GET" */
    struct span path;   /* as sent, up to '?': still percent-encoded */
    struct span query;  /* after '?', or empty */
    struct span authority;
    const struct http_header *headers;
    size_t header_count;
    struct span body; /* whole; empty while it is still coming */
};

/* Copies, with all that they point to. *bytes grows by their size. */
const struct http_header *http_headers_copy(const struct http_header *headers, size_t n,
                                            struct arena *arena, size_t *bytes);
struct http_request http_request_copy(const struct http_request *r, struct arena *arena,
                                      size_t *bytes);

/* The first header of that (lower case) name; false when there is none. Inline, so that the name's
 * length is known when it is compiled: a request is searched many times. */
static inline bool http_header_find(const struct http_request *r, const char *name,
                                    struct span *out)
{
    for (size_t i = 0; i < r->header_count; i++)
        if (span_is(r->headers[i].name, name)) {
            *out = r->headers[i].value;
            return true;
        }
    return false;
}

/* Whether a header of that (lower case) name lists the (lower case) word, in any case: such as
 * "close" in "Connection: keep-alive, Close". Repeated headers count as one list (RFC 9110 5.3). */
bool http_header_lists(const struct http_request *r, const char *name, const char *word);
bool http_lists(struct span value, const char *word); /* the same for one value */
bool http_is_word(struct span s, const char *word);   /* equal but for the case of letters */
/* True if s contains the (lower case) text, in any case. Sets *rest, unless it is NULL, to what
 * follows the first match. */
bool http_find_text(struct span s, const char *text, struct span *rest);
struct span http_trim(struct span s);                 /* without blanks and tabs around it */

/* What may stand in "host:port" (RFC 3986 3.2.2, 3.2.3), as characters. No user name, and no
 * comma: that is how two Host headers look when somebody before us has joined them. */
bool http_is_host(struct span s);

static inline uint8_t http_lower(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? (uint8_t)(c + 32) : c;
}

/* Splits a request target "path?query". */
void http_target(struct span target, struct span *path, struct span *query);

/* Percent-decodes into the arena; plus_is_space as in queries. Any byte may come out, NUL too.
 * ERR_BAD_REQUEST for a bad escape. */
enum err http_decode(struct span s, bool plus_is_space, struct arena *arena,
                     struct span *out) MUST_CHECK;

/* One query parameter by name, decoded, the first if it comes twice. *found tells whether it was
 * there at all (it may be empty). ERR_BAD_REQUEST for a bad escape anywhere in the query. */
enum err http_query(struct span query, const char *name, struct arena *arena, struct span *out,
                    bool *found) MUST_CHECK;

/* Calls back for every name=value of a query, decoded; stops at the first error, its own
 * (ERR_BAD_REQUEST, a bad escape) or each's. A name without "=" has an empty value. */
enum err http_query_each(struct span query, struct arena *arena,
                         enum err (*each)(void *context, struct span name, struct span value),
                         void *context) MUST_CHECK;

const char *http_status_text(int status); /* "Not Found"; "Status" when unknown */
