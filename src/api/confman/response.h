/* response: translates the JSON of a REST response into a gRPC message. */
#pragma once
#include "wire/protobuf/protobuf.h"

/* Appends the message for a JSON object to `out`, skipping the fields that the message lacks.
 * Returns false if a field has the wrong type. */
bool native_grpc_message_from_json(const struct pb_shape *shape, struct span json,
                                   struct arena *arena, struct buf *out);
