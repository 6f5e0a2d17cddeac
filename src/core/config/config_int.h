/* config_int: what the files of core/config share. */
#pragma once
#include "base/number.h"
#include "core/config/config.h"
#include "core/secret/secret.h"

/* ---- environment.c ---- */

/* As environment_chain, as it will be when the transaction (or NULL) is written. */
size_t environment_chain_after(const struct kv *kv, const struct kv_txn *txn, struct span name,
                               int64_t revision, struct arena *arena, struct span *out);

/* ---- rule.c ---- */

enum { CONFIG_RULE_GUARDS = 2 }; /* compares that a check adds for rules; references want more */

/* The names under which a rule of this config's key may stand: itself first, then the prefixes
 * that end with a slash, longest first, the empty one last. False: there is no more. */
struct rule_walk {
    struct span key, name; /* name: told by rule_next */
    bool begun, over;
};
bool rule_next(struct rule_walk *w);
/* The rule of that name, or NULL; kind: KEYS_SCHEMA or KEYS_GUARD. */
const struct kv_version *rule_at(const struct kv *kv, enum keys_name kind, struct span name,
                                 struct arena *arena);
int64_t rule_count(const struct kv *kv, enum keys_name kind, struct arena *arena);

/* ---- schemas.c ---- */

/* The schema of a version; NULL: what stands there is none. Valid until the next. */
const struct schema *schemas_get(struct schemas *s, const struct kv_version *v);

/* ---- guard.c ---- */

enum { GUARD_BYTES_MAX = 4096 };
struct guard {
    int64_t value_bytes_max, deleted_percent_max; /* -1: not bounded */
    int64_t approvals;                            /* that a change needs; 0: none */
    bool author_may_approve;                      /* who proposed it counts too */
    const struct jdoc *rollout;                   /* true, or its plan; NULL: none is required */
    bool names_rollout, names_reporters;          /* older releases do not know them */
    const struct jdoc *environments;              /* an array of names; NULL: all */
};
extern const struct guard guard_none;

/* False: it is none; tell was called for everything that is wrong. The tree lives in the arena. */
bool guard_read(struct span text, struct arena *arena, struct guard *out,
                void (*tell)(void *context, struct span pointer, const char *why), void *context);
bool guard_is_of(const struct guard *g, struct span environment);
/* What all guards of a config ask for in approvals together; the rest of out is guard_none's. */
void guard_find(const struct kv *kv, struct span environment, struct span key, struct arena *arena,
                struct guard *out);

/* The nearest plan that a guard sets for this key of the store; else true, if one requires a
 * rollout; else NULL. In the arena. */
const struct jdoc *guard_rollout(const struct kv *kv, struct span full, struct arena *arena);

/* How many configs below a guard's name a transaction deletes, by environment. */
struct guard_counts {
    struct guard_count *items; /* in the arena */
    size_t n, cap;
};
void guard_deletes(struct guard_counts *all, const struct guard *g, struct span environment,
                   struct span name, struct arena *arena);
/* Whether the count at i is more than its guard allows; one config alone never is. */
bool guard_exceeded(const struct guard_counts *all, size_t i, const struct kv *kv,
                    struct arena *arena, struct span *environment, struct span *name,
                    const char **why);

/* ---- reference.c ---- */

/* What stands between "${" and "}". */
struct reference {
    struct span text;
    bool secret;
    struct span environment;        /* of a config; empty: the one it is looked at from */
    struct span key;                /* of a config; of a secret, its path */
    struct span name_space, member; /* of a secret */
};
/* False: it is none; what it might have been is told all the same. */
bool reference_read(struct span text, struct reference *out);
/* Those of a value that could be read; type: enum kv_type. Spans stand in value or arena. */
void references_each(struct span value, uint8_t type, struct arena *arena,
                     void (*tell)(void *context, const struct reference *r), void *context);

/* Keys that something was decided by. */
struct read_key {
    struct span key;
    int64_t mod_revision; /* 0: it was not there */
    uint64_t hash;
};
struct read_set {
    struct arena *arena;
    struct read_key *items;
    size_t n;
    bool over; /* there were more than are kept */
};
void read_set_add(struct read_set *s, struct span key, int64_t mod_revision);
/* Compares that hold as long as nothing of it changes, but for what who asks may not read; where
 * one has to stand for all of them, a deletion is not noticed. False: they find no room. */
bool read_set_guards(const struct read_set *s, const struct config_world *world,
                     const struct kv *kv, struct kv_compare *out, size_t room, size_t *n);

/* Circles of references, as the state will be with the transaction. */
struct cycles;
struct cycles *cycles_open(const struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                           struct read_set *seen);
/* Whether a config that is written leads back to itself, for its environment or for one that
 * inherits from it, which is told. ERR_CYCLE; ERR_REFERENCE_LIMIT: too much to look at. */
enum err cycles_find(struct cycles *r, struct span environment, struct span key,
                     struct span *seen_by) MUST_CHECK;

/* ---- resolve.c ---- */

enum {
    RESOLVE_DEPTH_MAX = 16,        /* references that lead to one another */
    RESOLVE_REFERENCES_MAX = 1000, /* of one config that is read, or of one write */
    RESOLVE_BYTES_MAX = 4 << 20,   /* made of them, in all steps together */
    RESOLVE_PARSED_MAX = 16 << 20, /* bytes of JSON that are parsed to follow them */
    RESOLVE_REFERENCE_COST = 4096, /* One reference counts as this many bytes of work. */
};
struct found {
    struct span value;
    uint8_t type;
};
/* A key as it will be with the transaction (NULL: none); fresh: that writes it. seen (may be
 * NULL) is told of what was there. */
bool config_found(const struct kv *kv, const struct kv_txn *txn, struct read_set *seen,
                  struct span key, int64_t revision, bool *fresh, struct found *out);

/* ---- links.c ---- */

enum link_kind {
    LINK_CONFIG,
    LINK_FLAG, /* another needs it */
    LINK_RULE, /* one of the $evaluators that the flags of an environment share */
    LINK_SECRET,
};
/* Whether it is a key that may refer to others; name: empty for what flags share (LINK_RULE). */
bool link_of_key(struct span key, enum link_kind *kind, struct span *environment,
                 struct span *name);
/* Keys that refer to it until tell says that it is enough. place: the environment that they look
 * from, or, exactly, the one that they name; of a secret, its namespace. */
size_t links_each(const struct links *l, enum link_kind kind, bool exactly, struct span place,
                  struct span name, struct arena *arena,
                  bool (*tell)(void *context, struct span key), void *context);

/* ---- referrers.c ---- */

/* What a transaction takes away. */
struct dangling {
    const struct config_world *world;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *scratch;
    void (*tell)(void *context, enum link_kind kind, struct span key, struct span environment,
                 struct span name); /* of one that would refer to nothing */
    void *context;
    struct parsed_flagset *flagsets;     /* cached by dangling_rules, in its arena */
    struct arena *flagsets_arena;
    size_t looked;                       /* so far */
    struct span environment, name;       /* what is taken, that tell is told of */
    struct span told[CONFIG_FAULTS_MAX]; /* each once */
    size_t n_told;
};
void dangling_look(struct dangling *m, enum link_kind kind, struct span environment,
                   struct span name);
/* Checks the shared rules that are in before and not in after. Returns false if they are too many
 * to check in all environments. */
bool dangling_rules(struct dangling *m, struct span environment, struct span before,
                    struct span after);
/* By whom, of a key that was told; no more than who asks may know. */
void dangling_fault(const struct config_world *world, enum link_kind kind, struct span key,
                    struct span environment, struct span name, struct arena *arena,
                    struct config_fault *out);

/* ---- change.c ---- */

struct change *change_add(struct change_set *c, struct arena *arena);
void change_sort(struct change_set *c, struct arena *arena); /* by key */
/* After change_settle: the transaction, unless there are faults, nothing to do, or too much. */
void change_decide(struct change_set *c, struct arena *arena, struct outcome *out);
/* What writes one of them, and its reason: one place or two in ops; how many. */
size_t change_ops(const struct change_set *c, const struct change *x, struct arena *arena,
                  struct kv_op *ops);
void outcome_refuse(struct outcome *out, enum err e, const char *detail);

/* ---- draft.c, draft_rights.c: ERR_OK, or why not, as machine_permits says ---- */

/* All that is asked of a draft, but to be told. */
void draft_make(struct change_set *c, const struct kv *kv, struct arena *arena,
                struct outcome *out);

/* Judges a draft as for publishing, and adds what marks it as rolling. */
void draft_roll(struct change_set *c, struct draft *d, const struct kv *kv, int64_t rollout,
                struct arena *arena);
/* Adds what marks it as published, or failed, if it is rolling. */
void draft_rolled(struct change_set *c, const struct kv *kv, int64_t id, bool done, struct span why,
                  struct arena *arena);
/* Whether who asks has the verb approve itself, not only the right to write. */
bool draft_may_approve_key(const struct config_world *world, struct span key);

/* Whether that user (empty: who asks) might read all that c changes. */
enum err draft_may_read(const struct change_set *c, struct span as, struct arena *arena) MUST_CHECK;
/* Whether who asks may publish all of it: whoever may both put and delete it, or has the right to
 * publish. */
enum err draft_may_publish(const struct change_set *c) MUST_CHECK;
/* Whether that user (empty: who asks) may propose it: whoever may do any of that to it, or has the
 * right to propose; or may write all of "confman/draft", not the drafts alone. */
enum err draft_may_propose(const struct change_set *c, struct span as) MUST_CHECK;
/* As draft_may_publish, of reviewing, by that user (empty: who asks); the right is to approve. */
enum err draft_may_review(const struct change_set *c, struct span as) MUST_CHECK;
/* Whether who asks may edit the draft, delete it or take back its time: who proposed it, and who
 * may review it. */
enum err draft_may_alter(const struct change_set *c, const struct kv *kv, const struct draft *d,
                         struct arena *arena) MUST_CHECK;

/* ---- batch.c ---- */

/* The keys that a step has written; false: it is none. */
bool batch_done_keys(const struct kv_version *done,
                     void (*tell)(void *context, struct span key, bool deleted), void *context);

/* ---- change_read.c ---- */

/* A flag's definition, as a change's value and type. NULL, or what is wrong with it. */
const char *change_flag(struct span name, const struct jdoc *value, struct arena *arena,
                        struct change *x);
/* NULL, or what is wrong with what the flags of an environment share. */
const char *flagset_fault(struct span text, struct arena *arena);
const char *flag_name_fault(struct span name);
/* "<prefix><environment>", and "/<name>" if it has one. */
struct span flag_key(enum keys_name keys, struct span environment, struct span name,
                     struct arena *arena);

/* ---- import.c ---- */

/* What equals the stored value keeps its type and the spelling of its number, so that importing a
 * file twice changes nothing. */
void import_keep(const struct import *m, const struct kv *kv, struct change *x,
                 struct arena *arena);

/* ---- check.c: a check in steps, of so many changes each ---- */

/* all: in order of keys, and nothing but puts and deletes. */
struct review;
struct review *review_open(const struct config_world *world, const struct config_consent *consent,
                           const struct kv_txn *all, struct arena *arena,
                           struct config_faults *faults);
/* *more: there are others to look at. What a call looks at is bounded as one request is. */
enum err review_step(struct review *r, const struct kv *kv, size_t budget, bool *more) MUST_CHECK;
void review_close(struct review *r);

/* mesh.c: judges a config that steers the mesh; any other passes. ERR_SCHEMA_VIOLATED,
 * ERR_ROUTE_NOWHERE. */
enum err config_check_mesh(const struct resolving *scope, bool forced, struct span key,
                           struct span value, struct config_faults *faults, struct arena *arena);
