/* variants: finds a targeting rule that names a variant which its flag lacks. */
#pragma once
#include "core/kv/kv.h"

/* True if a targeting rule of the flag definition names a variant that the flag lacks. Shared rules
 * are read from the store, as the environment sees them. */
bool flag_uses_undefined_variant(const struct kv *kv, struct span environment,
                                 struct span definition, struct arena *arena);
