/* flag_hash: chooses the hash of a project's flag whose definition names none.
 *
 * A new flag gets the hash of current OpenFeature providers. An existing flag, and an override of
 * an inherited one, keeps its hash, so that no user changes variant. The choice is written into the
 * definition, so it survives an export and the project's deletion. */
#pragma once
#include "base/arena.h"
#include "core/kv/kv.h"

/* Returns the flag `key`, or else the one that its environment inherits, or NULL. */
const struct kv_version *flag_find_effective(const struct kv *kv, struct span key,
                                             struct arena *arena);
/* Adds the field "bucketing" to a valid definition that is about to be written to `key`, if one is
 * due. Returns why the result is not a valid definition, or NULL. */
const char *flag_pin_hash(const struct kv *kv, struct span key, struct arena *arena,
                          struct span *definition);
/* Returns the definition with a field "bucketing" that names the hash that it uses now. */
struct span flag_name_hash(struct span definition, struct arena *arena);
/* True if the definitions differ only in their layout, or in whether they name their hash. */
bool flag_definitions_equal(struct span a, struct span b, struct arena *arena);
