/* command: the log command of regions, as the node proposes it (REQUEST_REGION). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/span.h"

/* Stored in the log: append, never renumber. Fields that a kind does not name are 0. */
enum region_command_kind {
    /* Proposed by the node. The first three carry `cluster` and `proof`. */
    REGION_DO_CHANGE = 1, /* bytes: region_change_encode */
    REGION_DO_WORD,       /* bytes: another region's word; flag: take its table after a split */
    REGION_DO_CLOCK,      /* the time of the command is the leader's clock */
    REGION_DO_RECORD,     /* group, origin, chain before the record; bytes: the record */
    REGION_DO_MOVE,       /* bytes: region_move_encode */
    REGION_DO_DRAIN,      /* flag: refuse writes to shared keys; without it, accept them again */
    REGION_DO_RESTAMP,    /* write what nobody has taken again, with the corrected clock */
    /* Proposed by sync.h. */
    REGION_DO_STABLE,  /* group; number: regions_version; bytes: a vector */
    REGION_DO_REISSUE, /* number: enum region_space; bytes: a key to write again */
    REGION_DO_COMPARE, /* group; chain: the comparison's id, 0 abandons it; bytes: heads */
    REGION_DO_ENTRY,   /* group; chain: the comparison's id; bytes: an entry */
    REGION_DO_JOINED,  /* group; chain: the comparison's id; number: how many entries it had */
    REGION_DO_REPAIR,  /* group; number: the epoch; bytes: an entry */
    REGION_DO_FORKED,  /* group, origin, number that a peer has; flag: with another chain */
    REGION_DO_ORIGIN,  /* number: regions_version; bytes: where the old origin ends */
    REGION_DO_RESUME,  /* origin: everything was written again under it */
    REGION_DO_PURGE,   /* delete some of the copies of a region that has left */
    REGION_DO_KINDS
};

struct region_command {
    uint8_t kind;
    bool flag;
    uint32_t group;
    uint64_t origin, number, chain;
    uint64_t cluster; /* this cluster's id: another one than before means it was restored */
    uint64_t proof;   /* 8 bytes of HMAC-SHA256(seal key, federation id); 0: not known */
    struct span bytes;
};

void region_command_encode(const struct region_command *c, struct buf *out);
bool region_command_decode(struct span *in, struct region_command *out);
