/* config: the caches and indexes that a node needs to serve configs and flags.
 *
 * Compiled flags, schemas and the index of references are notified of each change before any other
 * subsystem, so that no response is older than the state. */
#pragma once
#include <stddef.h>
#include "base/err.h"
#include "core/machine/machine.h"

struct node;
struct subsystem;

extern const struct subsystem config_subsystem;

struct flagsets *config_get_flag_cache(const struct node *n);
struct usage_table *config_get_flag_usage(const struct node *n); /* this member's own counts */
struct rollout_index *config_get_rollout_index(const struct node *n);
struct config_callbacks;
/* config_fill_validation_context fills in the node's schemas, references and rollouts, against
 * which config requests are validated. The caller sets the other fields. */
void config_fill_validation_context(const struct node *n, struct config_callbacks *callbacks);
/* For config_callbacks.list_state. */
uint64_t config_compute_cache_key_for_list_etag(const struct node *n, struct span user);
/* Returns the context for validating a config write that the leader makes on a user's behalf. It
 * has the node's schemas, references and rollouts, and checks the user's current permissions. */
const struct config_callbacks *
config_make_validation_context_for_user(struct node *n, struct span user, struct arena *arena);

/* ---- writes on a user's behalf ---- */

struct change_author {
    struct node *node;
    struct span author;
};

/* Both functions check that a user is allowed to make the request, and set r->author to that user.
 * The first checks the author in `context`, and the second checks `user`. In both, `context` points
 * to a struct change_author. */
enum err authorize_request_as_change_author(void *context, struct request *r);
enum err authorize_request_as_user(void *context, struct span user, struct request *r);
/* Returns the callbacks that validate a write on the author's behalf. They point to `author`. */
struct config_callbacks config_callbacks_as_author(struct change_author *author);
