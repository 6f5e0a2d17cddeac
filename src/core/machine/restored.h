/* restored: whether a restored region still has the state of its backup. */
#pragma once
#include "core/machine/machine.h"

/* True if the cluster `cluster`, which was restored from a backup, has since caught up with a live
 * home region. What it has of confman/ is then as current as in any other region. */
bool machine_has_caught_up(const struct machine *m, uint64_t cluster);
