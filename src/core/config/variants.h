/* variants: finds a targeting rule that names a variant which its flag lacks. */
#pragma once
#include "core/kv/kv.h"

/* Uses the shared rules that the environment sees in the store. */
bool variant_is_missing(const struct kv *kv, struct span environment, struct span definition,
                        struct arena *arena);
