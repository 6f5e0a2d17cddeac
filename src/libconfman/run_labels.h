/* run_labels: how `confman run` tells its program's SDK which client it is. The library does not
 * export it. */
#pragma once
#include "base/buf.h"
#include "libconfman/confman.h"

/* Appends the client's labels to a value of CONFMAN_LABELS, each with the prefix "run." and with
 * its value percent-encoded. Leaves room for the program's own labels. */
void labels_for_program(struct confman *c, struct buf *list);
