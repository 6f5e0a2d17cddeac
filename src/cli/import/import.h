/* import: reads configs, flags and secrets of other systems. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

/* Runs `confman import KIND SOURCE`. */
int import_from_external_system(const struct options *o, struct arena *arena);
int cli_run_secret_import_command(const struct options *o, struct arena *arena);
/* Converts another system's export. Adds the flags to `flags` by name, in confman's format, and
 * sets *shared to their shared rules, or to NULL. Returns the number of flags that could not be
 * converted, or -1 if the format or the whole file is invalid. Prints the reason for each
 * failure. */
int flag_convert(const char *format, const json_t *file, const json_t *known_rules, json_t *flags,
                 json_t **shared);
/* Removes from `flags` every flag that depends on a flag in `gone`, the flags that are left out of
 * the import. Reports each removed flag, and returns their number. */
int flag_heirs(json_t *flags, json_t *gone);
/* Gives converted flags the project's prefix. Their seeds stay, so no user changes variant. *shared
 * is replaced by the project's segments that they use, or by NULL. A rule that cannot be a segment
 * is copied into its flags. A flag that thus becomes too large is reported and moved to `gone`.
 * Returns the number of such flags. */
int flag_move_into_project(const char *project, json_t *flags, json_t **shared, json_t *gone);
int cli_run_flag_import_command(const struct options *o, struct arena *arena);
