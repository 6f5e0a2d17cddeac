/* filter: reads the keys of a range that a caller may read. */
#pragma once
#include "api/rest/rest.h"

/* Reads the parts of a range that the caller may read, up to the range's limit. Sets *permitted if
 * there is at least one such part. */
enum err rest_read_permitted_range(const struct rest_filter *caller, const struct kv *kv,
                                   const struct kv_range *whole, struct arena *arena,
                                   bool *permitted, struct kv_range_result *out) MUST_CHECK;
