/* flagset_int: what the files of core/flagset share. */
#pragma once
#include "base/vec.h"
#include "core/flagset/part.h"
#include "core/flagset/recent.h"
#include "core/flagset/withheld.h"
#include "core/usage/usage.h"

struct jdoc;

/* One flag of a set. */
struct entry {
    struct span name; /* behind this struct */
    int64_t revision;
    bool compiled;      /* or it was tried: why says what is wrong, and flag is NULL */
    struct arena arena; /* of what it was compiled to */
    const struct flag *flag;
    char *why;
    struct flagset_period stable; /* cached; empty if unknown */
    struct usage_record *usage;   /* NULL until the first evaluation */
};

struct flagset {
    struct flagsets *all;
    struct flagset *next;    /* asked for less lately */
    const struct kv *kv;     /* of the newest question */
    struct span environment; /* in the arena; the first level */
    struct span levels[FLAGSET_LEVELS_MAX];
    size_t n_levels;
    struct arena arena;           /* of what is shared */
    struct fval shared;           /* all segments; an object */
    struct fval_member *segments; /* its members */
    uint32_t n_shared;            /* see flagset_count_shared */
    struct shared_rules *rules;   /* the same, for compiling */
    uint8_t *portability;         /* document.c caches here what each segment asks of flagd */
    VEC(struct entry *) entries;
    bool over;             /* there are more than are here */
    size_t uncached_bytes; /* see flagset_uncached_compiled_bytes */
    uint64_t generation;
    struct flagset_period stable; /* cached; empty if unknown */
    int64_t counting_ms;          /* the time of the running evaluation; 0: it does not count */
    struct buf document[FLAGSET_HASHES];
    bool documented[FLAGSET_HASHES];
    /* The document of the part that was asked for last. The streams of one project follow each
     * other after a change, so one is enough. */
    struct {
        struct buf text;
        uint64_t id, generation;
        enum flagset_hash hash;
    } part;
};

enum { RECENT_CHANGES = 128 };

struct recent_change {
    uint8_t environment_len, name_len;
    bool is_segment;
    uint8_t text[253];
};

struct flagsets {
    struct alloc *alloc;
    size_t bytes_max;
    struct flagset_counts counts;
    flagset_chain *chain;
    flagset_serve *serve; /* NULL: flags are as they are stored */
    const void *serve_context;
    flagset_withholds *withholds; /* NULL if nothing is withheld */
    struct usage_table *usage;    /* NULL: nothing is counted */
    struct flagset *first;        /* the one asked for last */
    size_t n;
    uint64_t epoch;      /* see flagsets_epoch */
    uint64_t generation; /* of the set that was made or changed last */
    struct arena spare;  /* for one question: of flags that are not kept, of documents */
    void *scratch;
    struct prng random;
    struct recent_change recent[RECENT_CHANGES]; /* by the epoch that they ended */
};

bool flagset_sound(struct flagset *s, struct span name); /* its definition makes a flag */

/* ---- segment.c ---- */

/* Adds the other segments to the shared ones in s->shared, and opens s->rules. */
void flagset_take_segments(struct flagset *s);

/* ---- document.c ---- */

const struct fval_member *flagset_member(const struct fval *def, const char *name);
bool flagset_may_split(const struct fval *v);
bool flagset_is_killed(const struct fval *def);
/* Writes a definition in flagd's form. `merged`: it becomes part of a rollout's definition. */
void flagset_plain_write(const struct fval *def, bool merged, struct buf *out);
/* The state machine parses this form, within the limits of a definition, when it switches a flag
 * off. So not even its size may change. It matches no integer IDs, and is not for evaluation. */
void flagset_plain_write_stable(const struct fval *def, struct buf *out);
/* Writes the shared segments, and those of the others that are `used`. */
void flagset_plain_write_shared(struct flagset *s, const bool *used, struct buf *out);
/* Returns why flagd would not give the flag's results, or NULL. */
const char *flagset_why_not_plain(const struct fval *def, struct flagset *s,
                                  enum flagset_hash hash);
#define FLAGSET_OWN_OPERATOR "it has an operator that flagd lacks"

/* ---- switch.c ---- */

/* A new value for a field, as JSON text. An empty value removes the field. */
struct edit {
    const char *name;
    struct span value;
};

/* Returns the object with the edits. Its fields keep their order, and new ones come last. */
struct span flagset_edit(const struct fval *object, const struct edit *edits, size_t n,
                         struct arena *arena);
bool flagset_read(struct span text, struct arena *arena, struct fval *def); /* False: no object. */

bool flagset_says_off(const struct fval *def);
struct span flagset_drop_saved_default(struct span definition, struct arena *arena);

/* ---- targeting.c, simple_rule.c ---- */

#define FLAG_DAMAGED "the flag's definition is damaged; write it again"

/* Unlike fval_write, this keeps the digits of a rule's numbers. */
struct span flagset_json(const struct fval *v, struct arena *arena);
struct span flagset_quote(struct span text, struct arena *arena);
/* Returns the list of arguments if the rule's operation is `name`, or NULL. */
const struct fval *flagset_arguments(const struct fval *rule, const char *name);
/* The part of flagset_update that changes who gets which variant. */
const char *flagset_update_targeting(struct span *definition, const struct jdoc *change,
                                     struct span project, struct arena *arena);
/* Replaces "percentage", "target_users" and a sole "enabled" by variants and a rule. Returns why it
 * cannot, or NULL. */
const char *flagset_expand_shorthands(struct span *definition, struct arena *arena);
/* Appends the rule `text` as JSONLogic. Returns what is wrong with it, or NULL. */
const char *flagset_parse_rule(struct span text, struct span project, struct arena *arena,
                               struct buf *out);
/* Returns the text from which exactly this JSONLogic is generated, or an empty span. */
struct span flagset_describe_rule(const struct fval *rule, struct span project,
                                  struct arena *arena);
bool flagset_rule_is_wrong(const struct fval *condition, struct arena *arena);
/* Appends a list of user IDs for "in", in which each integer is both a string and a number. */
void flagset_write_users(const struct fval *users, struct buf *out);
struct span flagset_user_list(struct span json, struct arena *arena); /* the same, for JSON */
uint32_t flagset_count_users(const struct fval *list);                /* of such a list */
