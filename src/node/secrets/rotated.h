/* rotated: what other regions may learn about this one's database passwords. */
#pragma once
#include <stdbool.h>

struct node;

/* True if there are databases, and none of them or their rotations waits for a resume. */
bool secrets_has_live_passwords(struct node *n);
