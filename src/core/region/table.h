/* table: which regions there are, which prefixes they share, and who may write below them.
 *
 * A region is a cluster with a log of its own. The regions of a federation agree on one table.
 * Each change of it is an epoch, and counts once all regions have confirmed it:
 *
 *   1. A region logs its proposal for the next epoch, which is its own confirmation.
 *   2. The others log theirs: one at a time. Of two proposals the one of the lower origin stays.
 *   3. When all have confirmed, the proposer logs that the table is in force. The others take it
 *      over.
 *
 * Regions tell each other of all this by one kind of message, the word: what a region's log says
 * of the table now. Words may be lost, repeated and late. A word that would change something goes
 * into the receiver's log (REGION_WORD) and is judged where it is applied, so every member judges
 * alike.
 *
 * A machine without a table has no struct regions at all: every function takes NULL for it, and
 * says that all keys are local.
 *
 * Pure. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    REGIONS_MAX = 32,        /* each sends its changes to all others */
    REGION_ENDED_MAX = 1000, /* origins of the past, for each group */
    REGION_GROUPS_MAX = 32,
    REGION_RULES_MAX = 1000,
    REGION_NAME_MAX = 63, /* a-z 0-9 -: it is also a data centre for Consul's clients and DNS */
    REGION_URLS_MAX = 9,
    REGION_URL_MAX = 255,
    REGION_PREFIX_MAX = 1024,
    REGION_WORD_MAX = 4 << 20,
};

/* ---- the table itself: a value ---- */

/* In tables and in the log: for ever. */
enum region_kind {
    REGION_LOCAL,      /* as if there were no other region */
    REGION_HOME,       /* written in one region, read in all of the group */
    REGION_REPLICATED, /* written everywhere, the last writer wins */
};

/* How the values below a replicated prefix merge. Stored: append, never renumber. */
enum region_type {
    REGION_TYPE_LAST, /* plain keys: the last writer wins */
    REGION_TYPE_COUNTER,
    REGION_TYPE_BOUNDED,
    REGION_TYPE_SET,
    REGION_TYPE_SIBLINGS,
    REGION_TYPE_FIRST,
    REGION_TYPE_MAX,
    REGION_TYPE_MIN,
    REGION_TYPES
};
enum { REGION_SET_MAX = 1000, REGION_ELEMENT_MAX = 256, REGION_SIBLING_MAX = 64 << 10 };
const char *region_type_name(enum region_type type); /* as a policy */

struct region_info {
    struct span name;
    uint64_t origin;         /* what it writes under now; 0: it has yet to tell */
    const struct span *urls; /* peer addresses of its members */
    size_t n_urls;
};

/* Sets of regions are bits of their places in the table. A place is valid for one table. */
struct region_group {
    uint32_t id; /* for ever; 1 is the group of all that is behind guards */
    uint32_t regions;
};

struct region_rule {
    struct span prefix;
    uint8_t kind;        /* HOME, REPLICATED */
    uint32_t group;      /* its id */
    struct span founder; /* name of the region that may have had keys there before */
    uint8_t type;        /* enum region_type */
    struct span webhook; /* that merges siblings; "": none */
};

/* Why an origin has ended. Stored: append, never renumber. */
enum region_end {
    REGION_END_NONE,
    REGION_END_LEFT,      /* its region removed itself */
    REGION_END_REMOVED,   /* by an operator elsewhere: it rejoins only when told to */
    REGION_END_EXPELLED,  /* automatically: it rejoins by itself */
    REGION_END_RESTORED,  /* from a backup; from here on, the region goes on under a new origin */
    REGION_END_FORKED,    /* its disk was set back */
    REGION_END_RESTAMPED, /* its clock was wrong */
    REGION_ENDS
};

/* An origin under which nobody writes any more. */
struct region_ended {
    uint64_t origin;
    uint32_t group;
    uint64_t last;    /* F: records up to here are taken, later ones never */
    uint64_t chain;   /* after that record */
    struct span name; /* of its region */
    uint8_t why;      /* enum region_end */
    uint64_t epoch;   /* that ended it */
    /* The regions in `rewinds` (places in that epoch) gave up their records beyond `common`. */
    uint32_t rewinds;
    uint64_t common, common_chain;
};
#define REGION_LAST_OPEN UINT64_MAX /* of a proposal: the confirmations tell */

struct region_table {
    uint64_t federation, epoch; /* epoch 0: there is none */
    const struct region_info *regions;
    const struct region_group *groups; /* in order of their ids */
    const struct region_rule *rules;   /* in order of their prefixes */
    const struct region_ended *ended;
    size_t n_regions, n_groups, n_rules, n_ended;
    int64_t accepted_ms; /* stamps up to this time are not held, whatever the clocks say */
};

void region_table_encode(const struct region_table *t, struct buf *out);
/* All of bytes; arrays and spans stand in the arena. ERR_CORRUPT, also for what contradicts itself;
 * ERR_FORMAT: a newer release made it. */
enum err region_table_decode(struct span bytes, struct arena *arena,
                             struct region_table *out) MUST_CHECK;
int region_find(const struct region_table *t, struct span name);       /* its place; -1 */
int region_find_origin(const struct region_table *t, uint64_t origin); /* that has it now; -1 */
const struct region_group *region_group_find(const struct region_table *t, uint32_t id); /* NULL */
bool region_in_group(const struct region_table *t, struct span name, uint32_t group);
/* Group 0: in any group. NULL: it has not ended. */
const struct region_ended *region_ended_find(const struct region_table *t, uint32_t group,
                                             uint64_t origin);
struct span region_origin_name(const struct region_table *t, uint64_t origin); /* ended ones too */
bool region_name_good(struct span name);

/* ---- what a region's state has of it ---- */

struct regions;

struct regions *regions_open(struct alloc *alloc); /* without a table */
void regions_close(struct regions *r);             /* NULL will do */

const struct region_table *regions_table(const struct regions *r);    /* in force; NULL: none */
const struct region_table *regions_proposed(const struct regions *r); /* logged here; NULL: none */
struct span regions_self(const struct regions *r);         /* this region's name; "": it has none */
uint64_t regions_origin(const struct regions *r);          /* this region writes under it; 0 */
enum region_end regions_out(const struct regions *r);      /* why it is not in the table */
enum region_end regions_renewing(const struct regions *r); /* why it is taking a new origin */
/* Whether this region stands first in the group: it does what only one may do. */
bool regions_first_of(const struct regions *r, uint32_t group);
bool regions_drained(const struct regions *r);
/* Places in this region's own proposal of those that have yet to confirm it. */
uint32_t regions_awaited(const struct regions *r);
/* All whose vectors count before a tombstone may go: the group's regions of the table in force and
 * of the one proposed. Origins into out, at most 2 * REGIONS_MAX; one that has yet to tell its
 * origin is 0, and has nothing. */
size_t regions_counted(const struct regions *r, uint32_t group, uint64_t *out);
/* Whether records of this origin are taken: false for those beyond the end of an origin, and while
 * a proposal that ends it is confirmed here. */
bool regions_takes(const struct regions *r, uint32_t group, uint64_t origin, uint64_t number);

/* ---- who may write where ---- */

enum region_may {
    REGION_MAY,       /* this region writes it */
    REGION_ELSEWHERE, /* another one does: home */
    REGION_MOVING,    /* home has been handed it and has yet to take it */
    REGION_ABSENT,    /* this region is not in the list of the group: it neither has nor reads it */
    REGION_JOINING,   /* this region has yet to catch up */
    REGION_DRAINED,   /* an operator has stopped this region's writes */
};

struct region_place {
    uint8_t kind; /* enum region_kind; LOCAL: the rest is 0, and it may be written */
    uint8_t may;  /* enum region_may */
    uint32_t group;
    struct span rule; /* the prefix whose home counts */
    struct span home; /* name of the region that writes it; of HOME alone */
};

struct region_place region_place(const struct regions *r, struct span key);

/* ---- homes: entries of the kinds HAND and HOME (ops 5 and 6 of a record) ---- */

struct region_mark { /* of an entry: which of two counts */
    uint64_t hlc, origin, number;
};

/* A record with such an op is applied, of whichever region. body: as in the record. ERR_CORRUPT: no
 * region can have written it. */
enum err regions_hand(struct regions *r, struct span body, struct region_mark mark) MUST_CHECK;
enum err regions_home(struct regions *r, struct span body, struct region_mark mark) MUST_CHECK;
/* How this region's leader or an operator moves a home; in the log: for ever. */
enum region_move_kind {
    REGION_MOVE_HAND = 1, /* from here to that region, which takes it when it has all from here */
    REGION_MOVE_FORCE,    /* to this region, whatever the home says */
    REGION_MOVE_TAKE,     /* to this region: it was handed */
    REGION_MOVE_OPEN,     /* all keys that were there before the rule are told: others may write */
    REGION_MOVE_KINDS
};
struct region_move {
    uint8_t kind;
    struct span prefix, to; /* to: of HAND */
};
/* What this region has to write for it: the body of a HAND, or of a HOME (*home). Both are applied
 * with the functions above. ERR_REGION_RULE: no rule has that prefix; ERR_REGION_UNKNOWN,
 * ERR_REGION_ELSEWHERE, ERR_REGION_MOVING, ERR_REGION_ABSENT. */
enum err regions_move(const struct regions *r, const struct region_move *m, bool *home,
                      uint32_t *group, struct buf *body) MUST_CHECK;
/* What this region's leader has to propose by itself now: TAKE, or OPEN once no key below the
 * prefix is without a stamp. False: nothing. */
bool regions_due(const struct regions *r, struct region_move *out);
/* The turn that an entry of this key carries: how often its home had moved, as its writer knew. */
uint64_t regions_turn(const struct regions *r, struct span key, uint64_t origin, uint64_t number);

/* For those who tell people of it. */
struct region_home {
    struct span region; /* that writes below the prefix */
    struct span handed; /* that is to take it; "": none */
    uint64_t turn;
    bool open; /* other regions may have to write there, and do */
};
struct region_home regions_home_of(const struct regions *r, const struct region_rule *rule);

/* ---- catching up ---- */

/* This region has all that the group had when it joined: it may write there. */
void regions_joined(struct regions *r, uint32_t group);
bool regions_joining(const struct regions *r, uint32_t group);

/* ---- changes ---- */

/* What the table does not know, and has to be asked of the state around it. */
struct regions_around {
    void *context;
    /* Whether there are keys below a prefix that would be shared from now on. */
    bool (*has_keys)(void *context, struct span prefix);
    /* The last record of an origin that is applied here. */
    uint64_t (*last)(void *context, uint32_t group, uint64_t origin);
    uint64_t cluster_id; /* the origin of a region that has none yet; as it stands in the command */
    /* The chain hash after that last record. */
    uint64_t (*chain)(void *context, uint32_t group, uint64_t origin);
    int64_t now_ms; /* of the command */
    bool yields;    /* the operator has said that the other part's table counts */
};

/* Of an operator; in the log: for ever. */
enum region_change_kind {
    REGION_CHANGE_FOUND = 1, /* a federation of this region alone; id: the federation's, drawn */
    REGION_CHANGE_ADD,
    REGION_CHANGE_REMOVE, /* name, and names if there are more; its own name: it leaves */
    REGION_CHANGE_RULE,
    REGION_CHANGE_URLS,     /* of a region */
    REGION_CHANGE_WITHDRAW, /* this region's own proposal */
    REGION_CHANGE_ACCEPT,   /* id: a time in ms, up to which stamps are no longer held */
    REGION_CHANGE_REJOIN,   /* this region, which was removed, asks to come back */
    REGION_CHANGE_EXPEL,    /* as REMOVE, by sync.h */
    REGION_CHANGE_RENEW,    /* this region's new origin, by sync.h */
    REGION_CHANGE_RECOUNT,  /* nobody has the last records of an ended origin, by sync.h */
    REGION_CHANGE_KINDS
};

struct region_change {
    uint8_t kind;
    uint64_t id;
    struct span name;
    const struct span *urls;
    size_t n_urls;
    bool force;         /* REMOVE: also a home, and when the smaller part remains */
    struct span prefix; /* RULE: names are those of regions that share it, all if there are none */
    uint8_t rule_kind, rule_type;
    struct span webhook; /* RULE; for a prefix of siblings that exists, it replaces the webhook */
    const struct span *names;
    size_t n_names;
};
void region_change_encode(const struct region_change *c, struct buf *out);
enum err region_change_decode(struct span bytes, struct arena *arena,
                              struct region_change *out) MUST_CHECK;
void region_move_encode(const struct region_move *m, struct buf *out);
enum err region_move_decode(struct span bytes, struct region_move *out) MUST_CHECK;

/* An operator's change: it becomes this region's proposal, or is in force at once if nobody else
 * has to confirm it. Changes nothing on an error: ERR_REGION_NONE (there is no table),
 * ERR_REGION_THERE, ERR_REGION_UNKNOWN, ERR_REGION_PENDING, ERR_REGION_NAME, ERR_REGION_URLS,
 * ERR_REGION_RULE. */
enum err regions_change(struct regions *r, const struct region_change *c, struct arena *arena,
                        const struct regions_around *around) MUST_CHECK;

/* What is to be said to the region of that name, of the table in force or of the one proposed. To
 * be sent when a connection opens, when regions_version has changed, and each few seconds as long
 * as regions_proposed gives something. */
void regions_word(const struct regions *r, struct span to, struct buf *out);
uint64_t regions_version(const struct regions *r); /* rises with each change of all this */
/* Whether applying that word would change anything: only then it is worth a command. r may be NULL.
 * An error tells why nothing can come of it: ERR_CORRUPT, ERR_FORMAT, ERR_REGION_FOREIGN (another
 * federation, or another region than the one that was meant), ERR_REGION_SPLIT (two tables of one
 * epoch: the operator has to say which part returns). */
enum err regions_word_news(const struct regions *r, struct span word, struct arena *arena,
                           bool *news) MUST_CHECK;
/* The last proposal of this region that another one refused: its name and why. ERR_OK: none was. */
enum err regions_refused(const struct regions *r, struct span *by);
/* The command is applied. Changes nothing on an error. */
enum err regions_hear(struct regions *r, struct span word, struct arena *arena,
                      const struct regions_around *around) MUST_CHECK;

/* ---- checkpoint ---- */

void regions_save(const struct regions *r, struct buf *out);
enum err regions_load(struct regions *r, struct span *s) MUST_CHECK; /* into an empty one */
