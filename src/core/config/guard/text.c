/* Reports the first error in the definition of a guard. */
#include "core/config/guard/text.h"
#include "core/config/config_int.h"

struct first_error {
    struct span pointer;
    const char *why;
};

static void keep_first(void *context, struct span pointer, const char *why)
{
    struct first_error *first = context;
    if (!first->why)
        *first = (struct first_error){ pointer, why };
}

const char *guard_find_first_error_in_definition(struct span text, struct arena *arena,
                                                 struct span *pointer)
{
    struct first_error first = { 0 };
    struct guard guard;
    (void)guard_read(text, arena, &guard, keep_first, &first);
    *pointer = first.pointer;
    return first.why;
}
