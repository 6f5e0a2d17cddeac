/* import: reads configs, flags and secrets of other systems. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

int import_system(const struct options *o, struct arena *arena); /* import KIND SOURCE */
void import_warn_of_partial(const struct options *o);
int secret_import(const struct options *o, struct arena *arena);
/* Of another system's export: flags by name, in our form, into flags, and what they share into
 * *shared (NULL: nothing). How many could not be taken over, each told why; < 0: none, told why. */
int flag_convert(const char *format, const json_t *file, const json_t *known_rules, json_t *flags,
                 json_t **shared);
/* Takes out those that need one which is gone, and tells it; how many. */
int flag_heirs(json_t *flags, json_t *gone);
int flag_import(const struct options *o, struct arena *arena);
