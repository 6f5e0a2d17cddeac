/* filtered_list: range reads for a caller that may read only a part of the range. */
#pragma once
#include "core/machine/machine.h"

/* Like kv_range, but reads only the keys that the user may read. Other keys do not count against
 * the range's limit, which must be positive. Does not set out->count. */
enum err call_read_permitted_keys(const struct machine *m, struct span user,
                                  const struct kv_range *range, struct arena *arena,
                                  struct kv_range_result *out) MUST_CHECK;
