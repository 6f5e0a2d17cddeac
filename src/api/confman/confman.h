/* confman: confman's own gRPC services (proto/confman.proto), implemented as a pure translation. A
 * request message becomes the equivalent REST request, and the JSON response becomes a message.
 * Permissions, schemas, guards, change logs and errors are therefore the same as in REST.
 *
 * Fields are named as in the JSON, with these differences: a config's value is its raw bytes, a
 * secret's data is a JSON string, and "from" is called "inherited_from". */
#pragma once
#include <stdbool.h>
#include "api/grpc/grpc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "wire/http/http.h"

/* Translates a gRPC request message into a REST request, allocated in the arena. Fails with
 * ERR_MESSAGE_MALFORMED, or with ERR_BAD_REQUEST and a message in *detail. */
enum err native_grpc_request_to_rest(const struct grpc_method *method, struct span message,
                                     struct arena *arena, struct http_request *out,
                                     const char **detail) MUST_CHECK;

/* Translates the JSON of a successful response or stream event into a message, appended to out.
 * Fails only if the JSON does not match the message, which is a bug. */
enum err native_grpc_response_from_rest(const struct grpc_method *method, struct span json,
                                        struct buf *out);

/* Returns the gRPC status code for a REST error response, and sets *text to its message. */
int native_grpc_status_from_rest(int status, struct span problem, struct arena *arena,
                                 const char **text);
