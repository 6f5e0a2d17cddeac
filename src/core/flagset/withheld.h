/* withheld: segments that certain flags may no longer use. Such a flag fails for every reader,
 * unless it is switched off, because its results would tell who is in the segment. */
#pragma once
#include "core/flagset/flagset.h"

typedef bool flagset_withholds(const struct kv *kv, struct span segment, struct span flag,
                               struct arena *arena);
/* Call flagsets_forget whenever an answer of `withholds` changes. */
void flagsets_withhold(struct flagsets *f, flagset_withholds *withholds);
/* Returns a segment of the definition that is withheld from the flag, or an empty span. */
struct span flagset_find_withheld(struct flagset *s, struct span flag, struct span definition);
