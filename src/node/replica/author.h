/* author: the leader's check of who made a forwarded command. The follower that authenticated the
 * author may not have applied the latest changes of users. */
#pragma once
#include "base/err.h"

struct node;
struct request;

/* An error refuses the command before it enters the log. */
typedef enum err author_check(struct node *n, const struct request *r);
void replica_check_authors(struct node *n, author_check *check);
