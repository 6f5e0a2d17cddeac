/* text: validates the definition of a guard without a store. */
#pragma once
#include "base/arena.h"

/* Returns the first error and sets its JSON Pointer, or returns NULL. */
const char *guard_find_first_error_in_definition(struct span text, struct arena *arena,
                                                 struct span *pointer);
