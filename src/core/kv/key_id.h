/* key_id: a number that stands for a key of one store in one process. Unlike a pointer, it may
 * outlive the key. */
#pragma once
#include "core/kv/kv.h"

uint64_t kv_key_id(const struct kv *kv, struct span key);
/* Returns an empty span if the store has no version of that key. */
struct span kv_key_by_id(const struct kv *kv, uint64_t id);
