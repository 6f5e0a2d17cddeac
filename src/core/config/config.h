/* config: configs of environments: what an environment inherits, what configs refer to, the rules
 * that they must hold; and changes of several keys: transactions, rollbacks, imports, drafts.
 *
 * A config is the key "confman/config/<environment>/<key>" of the one key space (core/keys), its
 * value the plain bytes; the type stands beside it (enum kv_type). A config that an environment
 * does not have is looked for in its parents. Nothing here is written: what is to be written comes
 * out as a transaction, with compares that fail when what it rests on has changed.
 *
 * Pure. What only the caller knows (rights, secrets, room) is asked of struct config_world. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/keys/keys.h"
#include "core/machine/machine.h"
#include "core/schema/schema.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

struct mesh_name;

enum {
    /* Bytes. The columns of a relational copy of it all: key, environment, updated_by. */
    CONFIG_KEY_MAX = 256,
    ENVIRONMENT_NAME_MAX = 50,
    CONFIG_AUTHOR_MAX = 100,
    ENVIRONMENT_LEVELS_MAX = 8, /* in a chain of parents, the environment itself too */
    ENVIRONMENTS_MAX = 200,     /* records of environments */
};

/* ---- keys and values ---- */

const char *config_key_fault(struct span key); /* what is wrong with it; NULL: nothing */
struct span config_key(struct arena *arena, struct span environment, struct span key);
void config_split(struct span full, struct span *environment, struct span *key);

#define CONFIG_TYPE_RULE "must be string, number, boolean, json or bytes"
/* The type of that name; false: there is none. */
bool config_type(const struct jdoc *name, uint8_t *type);
bool config_is_text(struct span value, uint8_t type);
/* The bytes to store for a value of JSON, and their type; false: detail says why, and member
 * whether "value" or "type" is wrong. type: NULL, as the value is. */
bool config_value(const struct jdoc *value, const struct jdoc *type, struct arena *arena,
                  struct span *out, uint8_t *kind, const char **member, const char **detail);
void config_json(struct jsonw *w, const struct jdoc *v); /* a tree as JSON */
/* A stored value as JSON; bytes that are no text in base64. */
void config_plain_write(struct jsonw *w, struct span value, uint8_t type);
/* "value": ..., "type": "..." */
void config_value_write(struct jsonw *w, struct span value, uint8_t type);
/* A value as schemas see it, in the arena. ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE. */
enum err config_tree(struct span value, uint8_t type, struct arena *arena, struct jdoc **out,
                     struct jdoc_fault *fault) MUST_CHECK;

/* ---- environments ----
 *
 * The record of one is the key "confman/env/<name>", a JSON object with the parent's name; one
 * without a record inherits nothing. */

#define ENVIRONMENT_RULE                                                                           \
    "the environment's name must be 1 to 50 letters, digits, dots, hyphens and underscores"
bool environment_name(struct span s);
/* An environment and those it inherits from, nearest first, as of a revision (0: now), into
 * ENVIRONMENT_LEVELS_MAX places; how many. */
size_t environment_chain(const struct kv *kv, struct span name, int64_t revision,
                         struct arena *arena, struct span *out);
/* Whether it is still known what they inherited at that revision. */
bool environment_chain_known(const struct kv *kv, int64_t revision, struct arena *arena,
                             const struct span *chain, size_t n);
/* The same as environment_chain, now: for core/flagset. */
size_t environment_levels(const struct kv *kv, struct span name, struct arena *arena,
                          struct span out[ENVIRONMENT_LEVELS_MAX]);
/* Whether it gets the config from that other environment, because nearer ones do not have it. */
bool environment_inherits(const struct kv *kv, struct span name, struct span from, struct span key,
                          struct arena *arena);
struct span environment_key(struct arena *arena, struct span name);      /* of its record */
struct span environment_parent(struct span record, struct arena *arena); /* NONE: it has none */
struct kv_range environment_records(struct arena *arena);
/* The next environment that has configs; from: where the walk is, empty at its begin. */
bool environment_next(const struct kv *kv, struct span *from, struct arena *arena,
                      struct span *name);
/* What gives an environment this parent (empty: none). ERR_ENVIRONMENTS, ERR_CYCLE. */
enum err environment_put(const struct kv *kv, struct span name, struct span parent,
                         struct arena *arena, struct kv_txn *out, const char **detail) MUST_CHECK;
/* What takes its record away. ERR_REFERRED: others inherit from it, and it is not forced. */
enum err environment_delete(const struct kv *kv, struct span name, bool forced, struct arena *arena,
                            struct kv_txn *out, const char **detail) MUST_CHECK;

/* ---- what the caller lends, and what he has agreed to ---- */

struct schemas;
struct links;
struct rollout_index;
struct rollout_view;
struct config_world {
    struct schemas *schemas;
    const struct links *links; /* NULL: nobody refers to anything */
    const struct rollout_index *rollouts; /* NULL: the level of the cluster has none yet */
    bool reporters;                       /* the level lets a plan name them */
    bool mesh_before_9;                   /* see struct mesh_reader */
    /* Whether who asks may do this; NULL: everybody may do all. */
    enum err (*permits)(void *context, struct request *r);
    /* The same of another user, by the rights that he has now; there when permits is. */
    enum err (*permits_user)(void *context, struct span user, struct request *r);
    /* What else would keep a write from being done: room, quotas, alarms. NULL: nothing. */
    enum err (*would)(void *context, const struct request *r);
    /* The newest version of a secret, in memory of the turn, to be wiped by who has used it. NULL:
     * there are none here. Also what permits says; ERR_SECRET_NOT_FOUND, ERR_SEALED. */
    enum err (*secret)(void *context, struct span name_space, struct span path, struct span *data);
    /* Whether the service has an instance; with that tag, unless it is empty. NULL: assume so. */
    bool (*registered)(void *context, const struct mesh_name *name, struct span tag);
    /* References to outside providers. provides: whether "${name:...}" is one on this member; NULL:
     * none is. provided: as secret; it is an object of "vault", and a JSON string of "env". */
    bool (*provides)(void *context, struct span name);
    enum err (*provided)(void *context, struct span name, struct span path, struct span *data,
                         const char **why);
    /* How many watch this key of the store on this node; NULL: nobody. */
    int64_t (*watchers)(void *context, struct span key);
    void *context;
};

struct config_consent {
    bool judged;       /* as a part of a batch: references may lead to what is yet to come */
    bool confirmed;    /* deleting so much is meant */
    bool forced;       /* so is deleting what others refer to */
    bool as_draft;     /* nothing is written: no approvals, and the right to propose is enough */
    bool now;          /* so is writing past a rollout, or past a guard that requires one */
    bool rollout;      /* it is written by a rollout */
    int64_t approvals; /* of the draft that this is */
};

/* ---- what is wrong with a write ---- */

enum { CONFIG_FAULTS_MAX = 50 /* told of one request */ };

/* One thing that is wrong with what was to be written. Spans live in the request's arena. */
struct config_fault {
    struct span environment, key; /* of the config; empty: it is the only one, or the body */
    struct span pointer;          /* JSON Pointer to what is wrong */
    const char *by;               /* NULL, "schema" or "guard": what says so, and its name */
    struct span name;
    struct span schema_pointer; /* the rule in the schema */
    struct span message;
};
struct config_faults {
    struct config_fault *items; /* room for CONFIG_FAULTS_MAX, once there is one */
    size_t n;
    bool more;
};
void config_fault_add(struct config_faults *faults, const struct config_fault *fault,
                      struct arena *arena);

/* ---- schemas of configs, compiled when they are first asked for ---- */

enum { SCHEMAS_MAX = 256, SCHEMAS_BYTES_MAX = 64 << 20 }; /* kept compiled, and their memory */
struct schemas *schemas_open(struct alloc *alloc);
void schemas_close(struct schemas *s);
struct schemas_stats {
    size_t n, bytes;
    uint64_t compiled, evicted;
};
void schemas_stats(const struct schemas *s, struct schemas_stats *out);
/* Whether a text may become one: as schema_compile. */
enum err schemas_check(struct schemas *s, struct span text,
                       struct schema_report *report) MUST_CHECK;
/* One that is not kept, for schema_free; NULL: the text is none. */
struct schema *schemas_make(struct schemas *s, struct span text);

/* What a schema finds in the configs of its name that stand already. */
struct schema_survey {
    size_t looked, broken;
    bool complete;               /* all of them were looked at */
    struct config_faults faults; /* examples */
};
void schema_survey(const struct config_world *world, const struct kv *kv, struct span name,
                   struct span text, struct arena *arena, struct schema_survey *out);

/* ---- rules: schemas and guards ----
 *
 * They stand under "confman/schema/<name>" and "confman/guard/<name>". A name is a config's key, or
 * a prefix of keys that ends with a slash, or empty: then it is of all of them. What holds for a
 * config is what stands under any of its names; all of it must hold. */

enum { RULES_MAX = 1000 /* schemas, and guards */ };
struct span rule_key(enum keys_name kind, struct span name, struct arena *arena);

/* ---- references ----
 *
 * "${key}", "${environment:key}" and "${secret:namespace/path#member}" in the texts of configs
 * stand for what is found there; "$${" for "${" itself. */

struct read_set;
struct resolving {
    const struct config_world *world;
    const struct kv *kv;
    struct arena *arena;
    int64_t revision;         /* of configs; secrets are read as they are now */
    const struct kv_txn *txn; /* judged before it is written: what it puts counts; or NULL */
    struct read_set *seen;    /* told of what was looked at; or NULL */
    const struct rollout_view *view; /* what rollouts give this reader; or NULL */
    bool secrets;             /* they are opened; else their references stay as they are */
    /* so far, and what came of it */
    size_t n, bytes;
    size_t parsed; /* bytes of JSON in the configs and secrets that were referred to */
    bool revealed; /* a secret was opened */
    enum err err;
    struct span pointer; /* into the JSON value, to the text that is wrong */
    const char *detail;
};
/* Whether a value has anything that could be a reference. */
bool resolve_wanted(struct span value);
/* The value of the store's key, as environment sees it. ERR_REFERENCE_INVALID,
 * ERR_REFERENCE_UNKNOWN, ERR_REFERENCE_LIMIT, ERR_CYCLE, ERR_PERMISSION_DENIED, and what opening a
 * secret answers. */
enum err resolve(struct resolving *r, struct span key, struct span environment, struct span value,
                 uint8_t type, struct span *out) MUST_CHECK;
/* Gives the next config of an answer its own limits. Returns the work done since the last call, in
 * bytes, so that the caller can limit the answer as a whole. */
size_t resolve_restart(struct resolving *r);
/* Returns "config KEY in environment NAME cannot be resolved: ..." for the last failure. */
const char *resolve_failure(const struct resolving *r, struct span key, struct span environment,
                            struct arena *arena);

/* Who refers to what: configs to configs and secrets, flags to flags and to what they share. Kept
 * in memory; whoever applies changes tells them here. */
struct links *links_open(struct alloc *alloc);
void links_close(struct links *l);
/* Anew, from all that the store has: once it was loaded. Costs a look at each config and flag. */
void links_begin(struct links *l, const struct kv *kv);
void links_changed(struct links *l, const struct kv_change *changes, size_t n);
size_t links_count(const struct links *l);
/* Those who refer to a secret, as faults of taking it away. */
void links_of_secret(const struct config_world *world, struct span name_space, struct span path,
                     struct arena *arena, struct config_faults *out);

/* ---- changes of several keys ----
 *
 * First the keys are read, so that the state is new enough and who asks may read them; then the
 * plan is made of that state, in which each key is guarded by the version that was seen. When that
 * finds another version, it is made anew.
 *
 * Why something was changed stands beside it: the reason of "confman/X" is the key "confman/log/X",
 * written in the same transaction. It counts for the version of the same revision alone. */

enum {
    GUARD_APPROVALS_MAX = 10,
    /* Of one transaction: KV_OPS_MAX less what guards it. With a reason each takes two places. */
    CHANGES_MAX = KV_OPS_MAX - 8,
    CHANGE_BYTES_MAX = 24 << 20, /* of values; an import or rollback of more becomes a batch */
    CHANGE_LOG_MAX = 1000,        /* bytes of a reason */
    CHANGE_FAULTS_MAX = 20,       /* told in one answer */
    CHANGE_KEYS_LOOK_MAX = 10000, /* keys below a prefix, at either revision */
    CHANGE_EXTRA_MAX = 4,
    CHANGE_GUARDS_MAX = CHANGE_EXTRA_MAX + GUARD_APPROVALS_MAX,
    CHANGE_SCOPES_MAX = 4,
};

struct change {
    struct span key;     /* in the store */
    struct span pointer; /* JSON Pointer to it in the request; "": it has none */
    struct span value;
    uint8_t type; /* enum kv_type */
    bool deletes;
    bool must_exist, has_version; /* what it is asked for: if_version */
    int64_t version;
    bool there;                      /* something is, or was before it was written */
    bool same;                       /* it is so already */
    const struct kv_version *before; /* that; valid until the plan's turn ends */
};

/* One thing that is wrong with a request, or that is not as it asked. */
struct change_fault {
    enum err err;
    struct span pointer;
    const char *detail;
    int64_t version; /* that the key has; < 0: not told */
};

struct draft_ask;
struct import;
struct service_changes;
struct change_set {
    const struct config_world *world;
    struct config_consent *consent;
    int64_t now_ms;       /* since 1970 */
    struct change *items; /* by key once they are settled */
    size_t n, cap;
    size_t unchanged;           /* asked for, but so already */
    const struct change *given; /* what was gathered, when that fits one transaction */
    size_t n_given;
    size_t so_before; /* of them, those that were left out before they were planned */
    struct span log;  /* why; "": not said */
    bool dry_run;
    bool partial; /* asked for what is left: nothing ever is */
    bool gathers; /* however many they are: see "batches" */
    bool large;   /* so it is known at once that they may be too many: they are not planned */
    struct change_fault faults[CHANGE_FAULTS_MAX];
    size_t n_faults;
    /* Makes items of what is asked; ERR_COMPACTED, ERR_REVISION_FUTURE, ERR_HISTORY_WIDE. */
    enum err (*plan)(struct change_set *c, const struct kv *kv, struct arena *arena);
    /* rollback: what of the store it is about: the keys, or all below the prefixes */
    struct span scopes[CHANGE_SCOPES_MAX];
    size_t n_scopes;
    struct span *keys;
    size_t n_keys;
    int64_t revision;           /* rollback: where to */
    bool has_time, has_version; /* it follows from one of these, and the state */
    int64_t at_ms, version;     /* version: of the one key */
    int64_t undoes;             /* the id of a batch that is taken back; 0: none is */
    int64_t batch;              /* the id of the one that it was written as; 0: none */
    const struct jdoc *list;    /* changes_plan, drafts: the changes as they are asked for */
    const char *list_at;        /* JSON Pointer to it */
    struct span environment;    /* of those that name none */
    struct import *import;      /* of imports, else NULL */
    struct draft_ask *draft;    /* of drafts, else NULL */
    /* Changes of the registry among them, which others read (api/rest) and plan: what they come to
     * stands in more. NULL: there are none, and none are taken. */
    struct service_changes *services;
    struct kv_txn more;
    struct kv_op *ops;          /* written besides, at most CHANGE_EXTRA_MAX */
    struct kv_compare *guards;  /* at most CHANGE_GUARDS_MAX */
    size_t n_ops, n_guards;
    struct kv_txn txn; /* what is to be written, when the outcome says so */
};

/* What becomes of a plan. */
struct outcome {
    enum {
        OUTCOME_WRITES,  /* the set's txn is to be written */
        OUTCOME_LARGE,   /* it takes more than one transaction: see "batches" */
        OUTCOME_PLANNED, /* nothing is to be written: it was a dry run, or it is all so already */
        OUTCOME_FAULTY,  /* the set has faults */
        OUTCOME_BROKEN,  /* a schema, a guard or a reference is: faults says which */
        OUTCOME_REFUSED, /* err and detail say why */
    } kind;
    enum err err;
    const char *detail; /* may be NULL */
    int64_t version;    /* REFUSED: that it has now; < 0: not told */
    struct config_faults faults;
    const struct change_set *set; /* PLANNED, FAULTY: whose plan or faults are meant; else NULL */
};

void change_open(struct change_set *c, struct arena *arena);
/* More than CHANGE_FAULTS_MAX are not kept. */
void change_fault(struct change_set *c, enum err e, struct span pointer, const char *detail);
/* "list_at/at/member"; member: NULL, none. */
struct span change_pointer(const struct change_set *c, size_t at, const char *member,
                           struct arena *arena);
/* c->list as items. What is wrong with one of them is a fault, told once the keys were read. */
void change_items_read(struct change_set *c, struct arena *arena);
/* Whether it is one of the registry's, by its kind. */
#define CHANGE_REGISTER "register"
#define CHANGE_DEREGISTER "deregister"
#define CHANGE_MAINTENANCE "maintenance"
bool change_is_service(const struct jdoc *item);
enum err changes_plan(struct change_set *c, const struct kv *kv, struct arena *arena) MUST_CHECK;
enum err rollback_plan(struct change_set *c, const struct kv *kv, struct arena *arena) MUST_CHECK;
/* Looks up what is there, drops what would change nothing, and sorts by key. Faults: a version that
 * is not the one asked for; a key that comes twice. */
void change_settle(struct change_set *c, const struct kv *kv, struct arena *arena);
/* Whether the changes are too many, or too large, for one transaction. */
bool change_is_large(const struct change_set *c);
/* The whole of it: plans (drafts: does what is asked of them), settles, and makes the transaction.
 * */
void change_make(struct change_set *c, const struct kv *kv, struct arena *arena,
                 struct outcome *out);

/* The reason of this version; "": it was not said. */
struct span change_log_of(const struct kv *kv, const struct kv_version *v);
/* What notes it, in the transaction that changes the key: one of confman's own. */
struct kv_op change_log_put(struct span key, struct span why, struct arena *arena);

/* Two walks through keys that begin alike, at two revisions or in two places: calls each for every
 * key that is in one of them, by what stands behind the prefixes. ERR_HISTORY_WIDE: more than
 * CHANGE_KEYS_LOOK_MAX keys; also as kv_page. */
struct change_walk {
    struct span prefixes[ENVIRONMENT_LEVELS_MAX]; /* of equal names, the first one's counts */
    size_t n;
    int64_t revision; /* 0: newest */
};
enum err change_walk_both(const struct kv *kv, const struct change_walk *a,
                          const struct change_walk *b, struct arena *arena,
                          void (*each)(void *context, struct span rest, const struct kv_version *x,
                                       const struct kv_version *y),
                          void *context) MUST_CHECK;

/* A file of names and values, as changes of an environment's configs; or of its flags, as
 * {"flags": {name: definition}, "$evaluators": {name: rule}}. What is in the store already is not
 * written. */
struct import {
    struct span prefix;
    bool flags;
    bool nested, replace;
    bool texts;                  /* the file's format knows texts alone */
    const struct jdoc *document; /* NULL: it is yet to be read */
};
enum err import_plan(struct change_set *c, const struct kv *kv, struct arena *arena) MUST_CHECK;
/* Where in the store they stand: "replace" deletes the others of it. */
struct span import_scope(const struct change_set *c, struct arena *arena);
/* The names and values alone, as items in order of their keys; looks at no state. */
void import_items(struct change_set *c, struct arena *arena);

/* ---- batches ----
 *
 * An import, a rollback or the undoing of one that takes more than a transaction. It is worked out
 * and judged as one, in steps that leave others their time (struct gather). Then it is stored, and
 * from there on the leader writes it, whatever becomes of who asked:
 *
 *   confman/batch/head/<id>         what it is, as JSON; the author of the key is who asked
 *   confman/batch/open/<id>/<step>  changes that are yet to be written
 *   confman/batch/done/<id>/<step>  the keys of those that are
 *
 * A step is one transaction, which writes its changes, takes its "open" away and puts its "done":
 * so none is lost or written twice, whoever leads, and the revision of "done" tells how the keys
 * were before. Readers see each step whole, one after the other. Who writes one of the keys
 * meanwhile is overwritten if its step is yet to come, and else has the last word. Each step is
 * asked for in the name of who asked for all, with the rights that he has then, and is held to the
 * schemas and guards of that moment; one that is refused stops the batch, which then tells why and
 * how much is left. It can be gone on with, or undone. */

enum {
    BATCH_CHANGES_MAX = 500000,
    BATCH_FILE_MAX = 64 << 20,    /* bytes of a file to import */
    BATCH_BYTES_MAX = 256 << 20,  /* of all keys and values */
    BATCH_STEP_BYTES = 128 << 10, /* a step ends when it has so many; a large value stands alone */
    BATCHES_KEPT = 100,           /* that have ended */
    BATCH_NOW_BYTES = 64 << 10,   /* a smaller file is read at once */
    BATCH_NOW_KEYS = 1000,        /* so are as many keys, or fewer */
};

enum batch_state { BATCH_STORING, BATCH_RUNNING, BATCH_DONE, BATCH_STOPPED, BATCH_STATES };
struct batch {
    int64_t id;
    enum batch_state state;
    struct span kind; /* import, rollback, undo */
    struct span environment, prefix, log;
    struct span why; /* stopped: this */
    int64_t changes, unchanged;
    int64_t undoes;                /* that batch; 0: none */
    const struct kv_version *head; /* as it stands */
};
/* Of all heads, or of all that is stored of one batch in that place. */
enum batch_place { BATCH_HEAD, BATCH_OPEN, BATCH_DONE_KEYS };
struct kv_range batch_range(enum batch_place place, int64_t id, struct arena *arena);
bool batch_find(const struct kv *kv, int64_t id, struct arena *arena, struct batch *out);
/* Newest first: those with an id below before (0: all), at most limit; how many. */
size_t batch_list(const struct kv *kv, int64_t before, size_t limit, struct arena *arena,
                  struct batch *out);
int64_t batch_next_id(const struct kv *kv, struct arena *arena);
/* How many changes are yet to be written. */
int64_t batch_left(const struct kv *kv, int64_t id, struct arena *arena);
struct span batch_name(enum batch_state state);

/* What writes its head anew: b as it shall be, if the head is still b->head (NULL: there is none
 * of that id). */
void batch_put(const struct batch *b, struct arena *arena, struct kv_txn *out);
/* What stores its next step, of the first of so many changes; how many it takes. It fails when the
 * head is not the one of that revision any more. */
size_t batch_store(const struct batch *b, int64_t revision, int64_t step,
                   const struct change *items, size_t n, struct arena *arena, struct kv_txn *out);
/* The steps that are to be written, from that key on (empty: the first), at most max; how many. */
size_t batch_steps(const struct kv *kv, int64_t id, struct span from, size_t max,
                   struct arena *arena, const struct kv_version **out);
/* What writes a step; false: it is none that was stored for this batch. */
bool batch_step(const struct batch *b, const struct kv_version *next, const struct kv *kv,
                struct arena *arena, struct kv_txn *out);
/* What takes away a batch with all that is stored of it. */
void batch_remove(const struct batch *b, struct arena *arena, struct kv_txn *out);

/* A plan of any size. c: its arena and world must last; items of an import are there already. What
 * is found lives in the arena, nothing of the state. */
struct gather;
struct gather *gather_open(struct change_set *c, struct arena *arena);
/* Looks at the state, for about budget keys; *more: there is more to look at. Errors: as plan of a
 * change_set; ERR_CHANGES: they are more than BATCH_CHANGES_MAX; ERR_CONFLICT: what is undone was
 * changed since, and it is not forced; c's faults say what. */
enum err gather_step(struct gather *g, const struct kv *kv, size_t budget, bool *more) MUST_CHECK;
/* Brings c's items in order; looks at no state, and takes long: for another thread. */
void gather_arrange(struct gather *g);
/* Judges so many more of them, all in view of all; *more: there are others. Errors and faults as of
 * config_check, and what permits says. */
enum err gather_judge(struct gather *g, const struct kv *kv, size_t budget,
                      struct config_faults *faults, bool *more) MUST_CHECK;
void gather_close(struct gather *g);

/* ---- judging a write ---- */

/* Looks at what a transaction would put at the top level of its success branch, by the state as it
 * is, and adds compares that fail when what was looked at is no longer so, KV_OPS_MAX in all
 * (guards: where they stand, in the arena; may be NULL). ERR_SCHEMA_VIOLATED, ERR_SCHEMA_STEPS,
 * ERR_SCHEMA_INVALID, ERR_GUARD_INVALID, ERR_RULES_TOO_MANY, ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE,
 * ERR_GUARD_SIZE, ERR_GUARD_DELETES, ERR_GUARD_APPROVALS, ERR_REFERRED, those of references; faults
 * says what. */
enum err config_check(const struct config_world *world, const struct config_consent *consent,
                      const struct kv *kv, struct kv_txn *txn, struct arena *arena,
                      struct kv_txn *guards, struct config_faults *faults) MUST_CHECK;
/* The same for a whole request, before it is proposed; set: that it is of, or NULL. Of a dry run it
 * also asks whether it might be written. */
void config_judge(const struct config_world *world, const struct config_consent *consent,
                  const struct change_set *set, bool dry_run, const struct kv *kv,
                  struct request *r, struct arena *arena, struct kv_txn *guards,
                  struct outcome *out);

/* ---- drafts ----
 *
 * Changes that are proposed, talked about, approved, and published as one transaction, now or at a
 * time. A draft is the key "confman/draft/<id>": what is to be changed, and the revisions that the
 * keys had when it was proposed. Its author is who wrote that key last, its edit that key's
 * version. Below it stand "/state" (published, rejected, scheduled, failed; none: open) and a key
 * for each comment and review, whose author is who wrote it: so nobody can speak for another, by
 * whatever door. An approval counts for the text that it was given to. What is scheduled has a key
 * below "confman/draft-due/", in order of time, which the leader looks at. */

enum {
    DRAFT_KEYS_MAX = 10000, /* of all drafts together: records, states, comments */
    DRAFT_EVENTS_MAX = 200, /* comments and reviews of one */
    DRAFT_TEXT_MAX = 4000,  /* bytes of a comment */
    DRAFT_TITLE_MAX = 200,
};
#define DRAFT_TIME_MAX 9999999999999 /* ms since 1970: the year 2286 */

enum draft_verb {
    DRAFT_LIST,
    DRAFT_GET,
    DRAFT_PROPOSE,
    DRAFT_EDIT,
    DRAFT_DELETE,
    DRAFT_COMMENT,
    DRAFT_APPROVE,
    DRAFT_REJECT,
    DRAFT_PUBLISH,
    DRAFT_SCHEDULE,
    DRAFT_CANCEL,
};
enum draft_state {
    DRAFT_OPEN,
    DRAFT_SCHEDULED,
    DRAFT_ROLLING,
    DRAFT_PUBLISHED,
    DRAFT_REJECTED,
    DRAFT_FAILED
};

struct draft_ask {
    enum draft_verb verb;
    int64_t id, at_ms;
    struct span title, text;
    struct span state; /* list: only these; "" all */
    int64_t before, limit;
    int64_t edit, revision; /* only if the draft is still this one; 0: whichever it is */
};

struct draft_event {
    const struct kv_version *stands;
    struct span type, text, by;
    int64_t edit, at_ms;
};

struct draft {
    int64_t id;
    const struct kv_version *record, *state_key; /* state_key: NULL, it is open */
    struct span title, log, environment, why;
    const struct jdoc *marks; /* like base, for keys that regions share; may be missing */
    const struct jdoc *changes, *base;
    enum draft_state state;
    int64_t at_ms;              /* scheduled for */
    struct draft_event *events; /* draft_events fills them in */
    size_t n_events;
};

bool draft_is_later(const struct kv_version *a, const struct kv_version *b); /* a was written */
struct span draft_key(struct arena *arena, int64_t id, const char *below);
bool draft_find(const struct kv *kv, int64_t id, struct arena *arena, struct draft *out);
/* The draft that is asked for; false: out says why it is not told. */
bool draft_look(const struct change_set *c, const struct kv *kv, struct arena *arena,
                struct draft *found, struct outcome *out);
/* Comments and reviews, oldest first. */
void draft_events(const struct kv *kv, struct draft *d, struct arena *arena);
struct span draft_author(const struct kv *kv, const struct kv_version *v);
struct span draft_state_name(enum draft_state s);
/* The draft's changes as items, in the order they were asked for. */
void draft_items(struct change_set *c, const struct draft *d, struct arena *arena);
/* Whether the key was changed since it was proposed. */
bool draft_moved(const struct draft *d, size_t i, const struct kv *kv, const struct change *x);
/* What is said of a draft that is not there: no more than of one that may not be seen, but to those
 * who may read the keys of drafts anyway. */
enum err draft_missing(const struct change_set *c, struct arena *arena) MUST_CHECK;
/* Whether who asks might read all that the draft changes: ERR_OK, or why not, as machine_permits.
 * */
enum err draft_may_see(const struct change_set *c, const struct draft *d,
                       struct arena *arena) MUST_CHECK;
/* The approvals that its configs need, and those that count, one of each who might give it still.
 * c: its items. given: room for DRAFT_EVENTS_MAX; how many. */
struct draft_need {
    int64_t approvals;
    bool author_too; /* who wrote it may approve it */
};
struct draft_need draft_need(const struct change_set *c, const struct kv *kv, struct arena *arena);
size_t draft_approvals(const struct change_set *c, const struct kv *kv, const struct draft *d,
                       bool author_too, const struct draft_event **given);

/* A draft that was scheduled: due is a key below "confman/draft-due/", whose time draft_due_at
 * tells. NULL: c->txn publishes it, as what author asks. Else why not, and draft_due_failed makes
 * of c->txn what says so. */
int64_t draft_due_at(const struct kv_version *due); /* ms since 1970; 0: it is none */
const char *draft_due(struct change_set *c, const struct kv *kv, const struct kv_version *due,
                      struct arena *arena, struct span *author);
void draft_due_failed(struct change_set *c, const struct kv *kv, const struct kv_version *due,
                      const char *why, struct arena *arena);
/* What removes drafts that are done (published, rejected) and beyond the newest so many, or were
 * done before that time: max transactions at most; how many. */
size_t drafts_old(const struct kv *kv, int64_t before_ms, size_t keep, struct arena *arena,
                  struct request *out, size_t max);
