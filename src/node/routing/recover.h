/* recover: the state of one POST /v1/regions:recover, which lives in the call's arena. */
#pragma once
#include "node/routing/routing_int.h"
#include "wire/jdoc/jdoc.h"

/* What becomes of a conflict. All but RECOVER_LEAVE end with its deletion. */
enum lost_write_fate {
    RECOVER_LEAVE,   /* it needs an operator's decision */
    RECOVER_DROP,    /* it is internal, already in effect, or was replaced by a later lost write */
    RECOVER_ADD,     /* it is added to its counter */
    RECOVER_DRAFT,   /* it is yet to be proposed in a draft */
    RECOVER_DRAFTED, /* a draft has it */
    RECOVER_FATES
};

struct lost_write {
    const struct jdoc *conflict; /* as /v1/conflicts lists it */
    const struct jdoc *value;    /* what a draft would offer; NULL for a deletion */
    struct span id, key;
    uint32_t holders; /* the regions that store the conflict, as bits of recovery.regions */
    enum lost_write_fate fate;
    struct span reason;                 /* its change log message, if that was lost with it */
    const struct lost_write *reason_of; /* if it is such a message: the write that it explains */
    bool in_effect;                     /* some region lists it so */
    const char *dropped_as;             /* why a user's write is dropped */
    size_t draft_changes_max;           /* It shrinks each time a draft with it is refused. */
    struct span refusal;                /* why it could not be drafted or added */
};

struct conflict_page {
    const struct jdoc *items;
    size_t region;
    const struct conflict_page *next;
};

struct recovery {
    struct work work;
    const char *rejoin; /* the kind of rejoin, for the report */
    int64_t rejoined_ms;
    struct span regions[REGIONS_MAX];
    size_t n_regions;
    uint32_t away; /* the regions that did not answer */
    size_t at;     /* the region or write that the current step is about */
    const struct conflict_page *pages;
    struct lost_write *writes; /* oldest first */
    size_t n_writes;
    struct lost_write **by_key; /* the same, sorted by key */
    struct lost_write **batch;  /* those of the draft being proposed */
    size_t n_batch;
    const struct jdoc **drafts; /* the responses to the proposals */
    size_t n_drafts;
    const struct jdoc *applied; /* the home's timeline of late writes, or NULL */
};

/* Merges r->pages into r->writes, and decides the fate of each. */
void recovery_plan(struct recovery *r, const struct machine *m, struct arena *arena);
/* Fills r->batch, and returns the body of the request to *target that proposes it. Returns an empty
 * span if nothing is left to propose. */
struct span recovery_next_draft(struct recovery *r, struct arena *arena, const char **target);
/* Leaves a write that was refused for review, with the writes that it would have replaced. */
void recovery_leave_key(struct recovery *r, struct lost_write *refused, struct span why);
