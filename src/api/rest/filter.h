/* filter: reads the keys of a range that a caller may read. */
#pragma once
#include "api/rest/rest.h"

/* Reads the keys in the range `whole` that the caller has permission to read, up to whole->limit.
 * Sets *permitted if the caller's permissions overlap the range at all, even if no key exists
 * there. */
enum err rest_read_permitted_keys_in_range(const struct rest_filter *caller, const struct kv *kv,
                                           const struct kv_range *whole, struct arena *arena,
                                           bool *permitted, struct kv_range_result *out) MUST_CHECK;
