/* migration_int: the migrations that belong to no subsystem. */
#pragma once
#include "core/txn/txn.h"

struct node;

/* Like a subsystem's `migrate` callback. The transaction must be written as *author. */
bool migrate_batches(struct node *n, struct txn *t, struct span *author);
bool migrate_projects(struct node *n, struct txn *t);
