/* Collects the validation errors that a rejected write reports. */
#include "core/config/config.h"

void config_error_add(struct config_errors *errors, const struct config_error *error,
                      struct arena *arena)
{
    if (!errors->items)
        errors->items = ARENA_ARRAY(arena, struct config_error, CONFIG_FAULTS_MAX);
    errors->more = errors->more || errors->n == CONFIG_FAULTS_MAX;
    if (errors->n < CONFIG_FAULTS_MAX)
        errors->items[errors->n++] = *error;
}
