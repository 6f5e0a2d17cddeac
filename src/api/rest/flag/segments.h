/* segments: the parts of requests about flags that concern their segments and prerequisites. */
#pragma once
#include "api/rest/rest.h"

/* Plans a read of every key whose content the evaluation of an unsaved definition reveals, so that
 * the pipeline checks the permissions on them. Returns false if they are too many. */
bool flag_plan_trial(struct rest_call *call, const struct kv *kv, struct span name,
                     struct span definition, struct arena *arena);
/* Writes an object with the conditions of the shared segments, and with `all` also of the others
 * that the caller may read and whose names begin with `prefix`. */
void flag_write_evaluators(const struct rest_call *call, struct flagset *set, bool all,
                           struct span prefix, struct buf *out);
