/* list_tag: the state that a member keeps for the ETags of lists of configs. */
#pragma once
#include "base/siphash.h"

enum { CONFIG_LIST_TAGS = 4096 };

struct config_list_tag {
    uint64_t key, tag;
};

struct config_list_tags {
    struct siphash_key key;                         /* random, and known only to this process */
    struct config_list_tag slots[CONFIG_LIST_TAGS]; /* a new entry replaces the one in its slot */
};
