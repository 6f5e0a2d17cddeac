/* values: OFREP's bulk evaluation, which the node runs in steps. */
#pragma once
#include "api/rest/rest.h"

enum { REST_VALUES_MAX = 16 << 20 }; /* maximum size in bytes of a bulk evaluation response */
/* Gives the result of a flag that is off the reason DEFAULT. With the reason DISABLED, Go's OFREP
 * provider discards the value and returns the application's fallback. */
void flag_result_adapt_to_ofrep(struct flag_result *r);
/* True if the call is an OFREP request to evaluate all flags, without a filter. If so, sets
 * *environment and *context (the evaluation context) from the request. */
bool rest_is_bulk_flag_request(const struct rest_call *call, struct span *environment,
                               const struct fval **context);
/* Evaluates all flags that the caller may read in one step, and responds. */
void rest_answer_bulk_flags(const struct rest_call *call, const struct kv *kv,
                            const struct fval *values, struct arena *arena,
                            struct http_answer *out);
/*
 * Begins the body of a bulk flag evaluation. Follow it with rest_bulk_flags_add_result for each
 * flag in order, and then with rest_bulk_flags_end.
 */
void rest_bulk_flags_begin(struct buf *out);
/* Evaluates flag i of the set, and appends the result to the response body. */
void rest_bulk_flags_add_result(struct flagset *set, size_t i, struct flag_context *context,
                                struct buf *out);
void rest_bulk_flags_end(struct span environment, struct buf *out);
/*
 * Responds with a finished bulk evaluation, or with 304 if the client's ETag matches. Pass an empty
 * body if the size limit was exceeded. The response points into `body`.
 */
void rest_respond_bulk_flags(const struct rest_call *call, struct span body, struct arena *arena,
                             struct http_answer *out);
