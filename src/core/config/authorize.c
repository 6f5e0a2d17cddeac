/* Checks the caller's permissions. The checks go through struct config_callbacks, and the request
 * pipeline makes the decision. */
#include "core/config/config.h"

enum err config_authorize(const struct config_callbacks *callbacks, struct request *r)
{
    return callbacks && callbacks->permits ? callbacks->permits(callbacks->context, r) : ERR_OK;
}

enum err config_authorize_read(const struct config_callbacks *callbacks, struct span key,
                               struct span range_end)
{
    struct request r = { .type = REQUEST_RANGE, .range = { .key = key, .range_end = range_end } };
    return config_authorize(callbacks, &r);
}

bool config_caller_may_read(const struct config_callbacks *callbacks, struct span key)
{
    return config_authorize_read(callbacks, key, SPAN_NONE) == ERR_OK;
}
