/* prefetch: starts loading the memory for several reads at once. */
#pragma once
#include "core/kv/kv.h"

/* Unlike kv_prefetch_for_get, it waits for the keys, in order to find their newest versions. It
 * takes at most KV_PREFETCH_KEYS_MAX keys. */
void kv_prefetch_for_gets(const struct kv *kv, const struct span *keys, size_t n);
