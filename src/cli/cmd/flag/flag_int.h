/* flag_int: what the files of `confman flag` share. */
#pragma once
#include "cli/cmd/cmd.h"
#include "cli/door.h"

/* Returns an item of POST /v1/txn for the command's flag. `value` may be NULL. */
json_t *flag_operation(const struct options *o, const char *op, json_t *value);
/* Takes over `change`. With `invalid`, the server's objection to the change sets that instead of
 * being printed. */
int flag_send_change(const struct options *o, json_t *change, bool *invalid);
/* For editing: the stored definition, not the mix that a rollout serves. */
int flag_read_stored(const struct options *o, bool latest, struct arena *arena, json_t **out);

int flag_run_disable(const struct options *o, struct arena *arena);
int flag_run_enable(const struct options *o, struct arena *arena);
