/* Collects the validation errors that a rejected write reports. */
#include "core/config/config.h"

void config_error_add(struct config_errors *f, const struct config_error *fault,
                      struct arena *arena)
{
    if (!f->items)
        f->items = ARENA_ARRAY(arena, struct config_error, CONFIG_FAULTS_MAX);
    f->more = f->more || f->n == CONFIG_FAULTS_MAX;
    if (f->n < CONFIG_FAULTS_MAX)
        f->items[f->n++] = *fault;
}
