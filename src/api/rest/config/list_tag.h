/* list_tag: the state that a member keeps for the ETags and bodies of lists of configs. */
#pragma once
#include "base/buf.h"
#include "base/siphash.h"

enum { CONFIG_LIST_TAGS = 4096, CONFIG_LIST_BODIES = 64, CONFIG_LIST_BODY_BYTES = 256 << 10 };

struct config_list_tag {
    uint64_t key, tag;
};

struct config_list_body {
    uint64_t key;
    /* The cached JSON of one page of a config list. The page's last field is "revision", and the
     * text ends just before that field's value. */
    struct buf text;
};

struct config_list_tags {
    /* Key for hashing configs that contain secrets. It is random, and known only to this
     * process. */
    struct siphash_key key;
    /* Cached ETags; on a collision, the new entry replaces the old one. */
    struct config_list_tag slots[CONFIG_LIST_TAGS];
    struct config_list_body bodies[CONFIG_LIST_BODIES];
};
