/* http: code shared by all HTTP APIs: responses, error bodies and route matching.
 *
 * A response is a status, headers and a complete body, which the node sends over HTTP/1.1 or
 * HTTP/2. Errors are RFC 9457 problem+json with a stable "code" (base/err.def). */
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
    enum err problem;   /* the error that http_build_error reported, otherwise ERR_OK */
    bool rule_violated; /* a schema, guard or reference refused the write */
    struct http_header headers[HTTP_ANSWER_HEADERS_MAX]; /* point into the arena or to constants */
    size_t header_count;
    struct span body; /* allocated in the arena */
    /* A body that a network thread encodes later, used instead of `body`. Set only if the caller
     * allows it. */
    const struct deferred *deferred;
    /* If not NULL, the caller must run this encoder to produce the body (see encoder.h). Only
     * rest_encode_response and rest_respond_services set it. */
    struct encoder *encoder;
};

void http_answer_add_header(struct http_answer *a, const char *name, struct span value);
/* Builds a response with a copy of b as its body, and closes b. */
void http_answer_set_body(struct http_answer *a, int status, const char *type, struct buf *b,
                          struct arena *arena);
/* Starts a body that is one JSON object. The caller writes its fields; http_finish_json_response
 * then closes the object, builds the response and releases the writer's buffer. */
struct jsonw *http_begin_json_response(struct arena *arena);
void http_finish_json_response(struct jsonw *w, int status, struct arena *arena,
                               struct http_answer *out);
void http_answer_set_deferred_body(struct http_answer *a, int status, const char *type,
                                   const struct deferred *body);

/* ---- error responses ---- */

/* Builds an error response. detail is a human-readable message, or NULL for the error's default
 * text. For ERR_METHOD_NOT_ALLOWED it is the list of allowed methods. */
void http_build_error(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
/* Like http_build_error, but the default message comes from err_text instead of the REST API's own
 * wording. Eureka's API uses it. */
void http_build_eureka_error(enum err e, const char *detail, struct arena *arena,
                             struct http_answer *out);
/* Writes the field "detail" of a REST error. It uses confman's own wording, never etcd's. */
void http_write_error_detail_field(struct jsonw *w, enum err e, const char *detail);
/* Builds an error response that also contains the resource's current version. */
void http_build_error_with_resource_version(enum err e, const char *detail, int64_t version,
                                            struct arena *arena, struct http_answer *out);
/* These two functions build one error response. Between the calls, the caller can write extra JSON
 * fields. */
void http_begin_error_response(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                               struct arena *arena);
void http_finish_error_response(struct jsonw *w, struct buf *b, enum err e, const char *detail,
                                struct arena *arena, struct http_answer *out);

/* ---- requests ---- */

/* Helper for request parsers: sets *detail to the message and returns the error. */
static inline enum err http_refuse(const char **detail, enum err e, const char *why)
{
    *detail = why;
    return e;
}

/* A path pattern, parsed once for a route table. It is either fixed, like "/v1/status", or has one
 * parameter, like "/v1/config/{key}" or "/v1/flags/{name}:evaluate". */
struct http_path_pattern {
    struct span before, behind; /* the fixed text around the parameter */
    bool variable;
};
struct http_path_pattern http_path_pattern_parse(const char *text);
/* True if the path matches the pattern. Sets *parameter to the text that matched the pattern's
 * {placeholder}, still percent-encoded. That text may be empty only if the placeholder ends the
 * pattern. */
bool http_path_pattern_match(const struct http_path_pattern *pattern, struct span path,
                             struct span *parameter);
/* True if the method is in a list such as "GET, HEAD". */
bool http_method_in_list(const char *methods, struct span method);

/* True if the Content-Type is JSON or absent. For PUT, the form type is accepted too, because curl
 * sends it by default. That is safe because an HTML form cannot send a PUT. */
bool http_body_is_json(const struct http_request *r);
/* True if the body has the Content-Type of an HTML form, or none at all. Any web page could send
 * such a body without a CORS preflight (HTML 4.10.21, Fetch 2.2.2). */
bool http_body_needs_no_cors_preflight(const struct http_request *r);

/* Encodes an error in the format of one API, as http_build_error does for REST. */
typedef void http_error_encoder(enum err e, const char *detail, struct arena *arena,
                                struct http_answer *out);

/* Builds an OFREP error response. OFREP defines no body for most statuses, so the body is a
 * problem+json document with OFREP's error fields added. */
http_error_encoder http_build_ofrep_error;
bool http_is_ofrep_path(struct span path);
