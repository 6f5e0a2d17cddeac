/* migration_int: the choice of the next step, and the migrations that belong to no subsystem. */
#pragma once
#include "core/txn/txn.h"

struct machine;
struct node;

/* True if a migration or a marker is due, should this be the leader of the home region. */
bool migration_has_work(const struct machine *m);
/* Adds the next step to `t`, which must be written as *author, and returns its name. `t` stays
 * empty while a migration waits for data. */
const char *migration_plan(struct node *n, struct txn *t, struct span *author);

/* Like a subsystem's `migrate` callback. The transaction must be written as *author. */
bool migrate_batches(struct node *n, struct txn *t, struct span *author);
bool migrate_projects(struct node *n, struct txn *t);
