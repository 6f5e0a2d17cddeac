/* request_id: the ID that connects an HTTP response with the log lines and audit records of its
 * request. A client can choose the ID, so do not rely on it being unique or authentic. */
#pragma once
#include <stdint.h>
#include "wire/http/http.h"

#define REQUEST_ID_HEADER "x-request-id"
enum { REQUEST_ID_MAX = 128 };

/* Returns the value of X-Request-Id, or else the trace ID of traceparent (W3C Trace Context 3.2).
 * Returns an empty span if the request has neither in a form that is safe in headers and logs. */
struct span request_id_from_headers(const struct http_request *r);

enum { REQUEST_ID_DIGITS = 32 };
/* Formats 128 random bits as hexadecimal digits, like a trace ID. */
struct span request_id_format(uint64_t high, uint64_t low, uint8_t out[REQUEST_ID_DIGITS]);
