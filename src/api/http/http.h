/* http: what all doors over HTTP share: answers, problems, and whom a request is for.
 *
 * An answer is a status, headers and a whole body; the node sends it over HTTP/1.1 or HTTP/2.
 * Errors are RFC 9457 problem+json with a stable "code" (base/err.def). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/deferred.h"
#include "base/err.h"
#include "base/span.h"
#include "wire/http/http.h"
#include "wire/json/json.h"

enum { HTTP_ANSWER_HEADERS_MAX = 12 };

struct http_answer {
    int status;
    enum err problem; /* The error that http_problem reported, otherwise ERR_OK. */
    struct http_header headers[HTTP_ANSWER_HEADERS_MAX]; /* spans into the arena, or constants */
    size_t header_count;
    struct span body;                /* in the arena */
    const struct deferred *deferred; /* in its place; only for a caller that has allowed it */
};

void http_answer_header(struct http_answer *a, const char *name, struct span value);
/* The answer whose body was written into b; b's memory is given back. */
void http_answer_body(struct http_answer *a, int status, const char *type, struct buf *b,
                      struct arena *arena);
void http_answer_deferred(struct http_answer *a, int status, const char *type,
                          const struct deferred *body);

/* ---- problems ---- */

/* detail: what is wrong, for people; NULL: the error's own text. Of ERR_METHOD_NOT_ALLOWED it is
 * the list of methods that are allowed. */
void http_problem(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
/* The same, with the version that the thing has now. */
void http_problem_version(enum err e, const char *detail, int64_t version, struct arena *arena,
                          struct http_answer *out);
/* One with further members: the caller writes them in between. */
void http_problem_begin(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                        struct arena *arena);
void http_problem_end(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                      struct arena *arena, struct http_answer *out);

/* ---- requests ---- */

/* For whoever reads one: the error, and for people what is wrong. */
static inline enum err http_refuse(const char **detail, enum err e, const char *why)
{
    *detail = why;
    return e;
}

/* The form of a path: "/v1/status", or with one variable part such as "/v1/config/{key}" or
 * "/v1/flags/{name}:evaluate". It is taken apart once, for tables of routes. */
struct http_form {
    struct span before, behind; /* the variable part */
    bool variable;
};
struct http_form http_form_of(const char *text);
/* Whether the path is of that form. *part is the variable part, still percent-encoded; it may be
 * empty at the end of a path alone. */
bool http_form_fits(const struct http_form *form, struct span path, struct span *part);
/* Whether the method is one of the list "GET, HEAD". */
bool http_method_is(const char *methods, struct span method);

/* Whether the body is JSON by its content-type. curl says that a body is a form's unless it is told
 * otherwise, so that is taken of a PUT, which no page's form can send. */
bool http_is_json(const struct http_request *r);
/* Whether any page may send such a body unasked (HTML 4.10.21, Fetch 2.2.2): its type is that of a
 * form, or there is none. */
bool http_is_form(const struct http_request *r);
