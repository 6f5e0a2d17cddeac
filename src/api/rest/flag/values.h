/* values: OFREP's bulk evaluation, which the node runs in steps. */
#pragma once
#include "api/rest/rest.h"

/* Head, each flag in its order, tail: together they are the body. */
enum { REST_VALUES_MAX = 16 << 20 }; /* bytes of it */
/* False: the call asks something else. */
bool rest_values_asked(const struct rest_call *call, struct span *environment,
                       const struct fval **context);
void rest_values_head(struct buf *out);
void rest_value(struct flagset *set, size_t i, struct flag_context *context, struct buf *out);
void rest_values_tail(struct span environment, struct buf *out);
/* body: empty when there is more than may be told; the answer points into it. */
void rest_values_answer(const struct rest_call *call, struct span body, struct arena *arena,
                        struct http_answer *out);
