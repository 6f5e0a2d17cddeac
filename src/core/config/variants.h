/* variants: finds a targeting rule that names a variant which its flag lacks. */
#pragma once
#include "core/kv/kv.h"

struct config_error;
struct variant_checker;

/* True, with the error in `out`, if the put makes a flag use a segment that its environment lacks
 * after the write. */
bool flag_put_lacks_segment(struct variant_checker *c, const struct kv_put *put,
                            struct arena *scratch, struct arena *arena, struct config_error *out);
/* True if the environment has or inherits a shared segment of this name after the write. */
bool flag_has_shared_segment(struct variant_checker *c, struct span environment, struct span name);
