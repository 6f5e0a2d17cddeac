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

/* Appends the array `field` of each page of a list to `out`, and closes `path`. All pages are read
 * at *revision; if that is 0, the first page sets it. *first, which must be NULL, gets the first
 * page. Both pointers may be NULL. */
int flag_read_pages(const struct options *o, struct buf *path, const char *field, int64_t *revision,
                    json_t *out, json_t **first);
/* Appends an environment's flags whose names begin with the command's argument to the array `out`.
 * `query` is empty, or begins with "?". */
int flag_read_all(const struct options *o, const char *environment, const char *query, json_t *out);
/* Sends an array of changes as one transaction. Either all or none name their environment. */
int flag_send_changes(const struct options *o, json_t *changes);
int flag_list_everywhere(const struct options *o, struct arena *arena);
int flag_delete_everywhere(const struct options *o);
int flag_run_fix(const struct options *o, struct arena *arena);

bool flag_names_variants(const struct options *o);
/* Adds the options for variants, weights and the description to an update. */
int flag_put_variants(const struct options *o, json_t *change);
