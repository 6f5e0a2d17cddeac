/* flag_edit: how two edits of one flag combine when both were made from the definition `base`. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

/* Returns the flag `now` switched as `next` switches `base`, or `next` if that does more. */
struct span flag_edit_repeat_switch(struct span base, struct span next, struct span now,
                                    struct arena *arena);

/* True if `next` only switches `base` on or off. */
bool flag_edit_is_switch(struct span base, struct span next, struct arena *arena);

/* Returns the name of a field that `first` changes and `second` would put back as a side effect,
 * or an empty span. A `second` that equals `base` puts everything back on purpose. */
struct span flag_edit_find_lost_field(struct span base, struct span first, struct span second,
                                      struct arena *arena);
