/* encode: writes costly response bodies on worker threads, so that other clients do not wait.
 *
 * The cost of a body is not known in advance. An encoder with a small input is therefore tried on
 * the core thread first, with a small budget, so that an ordinary response never waits for a
 * worker. */
#pragma once
#include "api/http/encoder.h"

struct call;
struct node;

/* Receives the encoder's output, typically to send it as the call's response. `result` is valid
 * only during the callback. */
typedef void call_encoded_fn(struct call *call, void *context, const struct encoded *result);

/* Runs and closes the encoder. Calls `done` at once or later, unless the call ends first. */
void call_run_response_encoder(struct call *call, struct encoder *encoder, call_encoded_fn *done,
                               void *context);
/* Puts a result into a cache. The call may have ended, but its arena is still valid. */
typedef void call_store_encoded_fn(struct node *n, void *context, const struct encoded *result);
/* Runs and closes the encoder, always on a worker thread. Then calls `store` to cache the result,
 * and finally `done`. `store` is called even if the client has disconnected, so that the client's
 * retry finds the result.
 *
 * Each API must run only one such encoder at a time. This limits the memory that the encoders'
 * input uses, which does not count against the memory budget. */
void call_encode_and_cache(struct call *call, struct encoder *encoder, call_store_encoded_fn *store,
                           call_encoded_fn *done, void *context);
/* Returns the size of the largest response that the member sends. An encoder can stop there. */
size_t call_response_bytes_max(const struct node *n);
/* Returns the size of the largest response body that a REST call can get. The limit is lower if the
 * call is that of an MCP tool. */
size_t call_rest_body_bytes_max(const struct call *call);
/* Ends the worker threads. All calls must have ended. */
void call_stop_encoder_threads(struct node *n);
