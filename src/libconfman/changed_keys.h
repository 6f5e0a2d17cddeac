/* changed_keys: tells `confman run` which configs of a live copy have changed. The library does not
 * export it. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"
#include "libconfman/confman.h"

struct part;

/* Moves *mark, which is NULL at first, to the copy's current configs. Appends the keys that were
 * added, changed or deleted in between, each with a NUL. Returns false if it has no mark to compare
 * with, or if there are more than `max` such keys. */
bool copy_list_changed_keys(struct confman_copy *copy, struct part **mark, size_t max,
                            struct buf *keys);
/* Like confman_copy_list. A later value could change back before the mark moves again, and its key
 * would then not be among the changed ones. */
enum confman_code copy_list_at_mark(const struct part *mark, const char *prefix,
                                    struct confman_list **out);
void copy_drop_mark(struct confman_copy *copy, struct part **mark); /* before closing the copy */
