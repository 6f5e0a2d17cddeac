/* flag_int: what the files of core/flag share, also with the compiler in core/flagrule. */
#pragma once
#include "base/number.h"
#include "core/flag/flag.h"

/* why <- text and the place; why has FLAG_WHY_MAX bytes. */
void why_put(char *why, const char *text, int64_t place);

/* cbor.c: the value's bytes, as flagd3 hashes them, in room; .len may be above size: then nothing
 * stands there. .data NULL: an object has too many members. */
struct span flag_encode_cbor(const struct fval *v, uint8_t *room, size_t size);

/* ---- flags ---- */

#define FLAG_NO_KEY_DETAIL "a percentage needs a targetingKey"
#define FLAG_NO_VARIANT_DETAIL "the targeting rule chose a variant that the flag does not have"

struct flag_variant {
    struct span name, value;
};

struct flag_need { /* a prerequisite */
    struct span flag, variant;
};

struct flag {
    struct span name, metadata, seed, salt;
    const struct flag_variant *variants;
    uint32_t n_variants;
    int first; /* variant to give without a rule; -1: the caller's own */
    bool disabled, killed, shorthand;
    bool enabled;            /* told, and nothing else may say for whom */
    bool everybody;          /* "enabled" is the only field that says who gets "on" */
    const struct rule *rule; /* NULL: none */
    enum flag_bucketing bucketing;
    double percentage;
    const struct fval *users; /* target_users, a list of texts */
    const struct flag_need *needs;
    uint32_t n_needs;
    int64_t from_ms, until_ms;
    const char *tolerated; /* an error that is refused in a write, but not in a stored flag */
    size_t bytes;          /* of its definition */
};

/* Returns the index of the variant that this value of a targeting rule chooses, or -1. */
int flag_find_chosen_variant(const struct flag *f, const struct fval *v);

/* ---- splits and versions ---- */

struct hashing {
    enum flag_bucketing algorithm;
    struct span seed, salt;
};

/* Returns the context's targetingKey if it is a string, or its digits if it is an integer. */
struct span flag_targeting_key(const struct fval *values, char digits[NUMBER_TEXT_MAX]);
bool flag_bucketing_is_flagd(enum flag_bucketing how);
/* The second half of flag_bucket. Below the bucketing's modulus, it never falls as `hash` rises. */
double flag_bucket_of_hash(enum flag_bucketing how, uint64_t hash, double total);
/* Returns false if `v` is no valid entry. With `whole`, its weight must be an integer. */
bool fractional_read_entry(const struct fval *v, bool whole, struct fval *variant, double *weight);
/* "split" has an algorithm, a seed and a salt, and then the arguments of "fractional". Returns
 * false unless those three are constants and the algorithm exists. */
bool split_read(const struct rule *rule, struct hashing *h, struct rule *fractional);
/* Appends the string that sorts as the version does; see docs/internals/formats/flag-rules.md.
 * `style` is flagd, launchdarkly or strict. Returns false if the text is no such version. */
bool flag_version_sort_key(struct span style, struct span text, struct buf *out);

/* ---- rules in running ---- */

struct frame { /* what var and val look into; each loop adds one with its index */
    const struct frame *up;
    const struct fval *value;
    uint32_t index;
};

struct run {
    uint8_t *scratch;
    size_t used;
    int64_t steps;
    unsigned lookups; /* of a name or index; STEP_LOOKUPS of them cost one step */
    int depth;
    struct fval error; /* when something returned false */
    int trying;        /* levels of "try" around */
    /* of a flag: */
    struct span flag, environment, seed, salt;
    enum flag_bucketing bucketing;
    const struct fval *values;
    struct alloc *alloc;
    struct prng *random;
    struct fval_member own_members[2];
    struct fval own_object;
    char key_digits[NUMBER_TEXT_MAX]; /* for flag_targeting_key */
    bool split;        /* a fractional took part */
    bool needs_key;    /* the rule read $flagd.needsTargetingKey; see core/flagset/document.c */
    bool scratch_full; /* the rule ran out of memory, rather than steps */
};

struct rule {
    const struct operator* op; /* NULL: a value, or a list when dynamic */
    bool
        dynamic : 1; /* the one argument is a rule whose list is the arguments; or a list to make */
    uint32_t shared : 31; /* 1 + the index of the shared rule that this is a copy of, or 0 */
    uint32_t n;
    union {
        const struct rule *args;
        const struct pattern *pattern; /* of the constant string that "matches" takes */
    };
    struct fval value;
};

/* Returns the shared rule with this index, or NULL if it is not valid. */
const struct rule *shared_rules_compile(struct shared_rules *shared, size_t index);

static inline bool rule_is_literal(const struct rule *r)
{
    return !r->op && !r->dynamic;
}
/* These return why the operation fails whatever the context is, or NULL. */
const char *fractional_validation_error(const struct rule *rule, enum flag_bucketing bucketing);
const char *split_validation_error(const struct rule *rule);
const char *flag_semver_rule_validation_error(const struct rule *rule);

struct operator
{
    const char *name;
    uint8_t min; /* arguments */
    /* one of: */
    bool (*eager)(struct run * r, const struct fval *args, uint32_t n, const struct frame *f,
                  struct fval *out);
    bool (*lazy)(struct run * r, const struct rule *rule, const struct frame *f, struct fval *out);
};
const struct operator* operator_find(struct span name);
/* Compiles the pattern of "matches", and adds its size to *bytes. Returns an error, or NULL. */
const char *matches_compile(struct rule *rule, struct arena *arena, size_t *bytes);

bool run_rule(struct run *r, const struct rule *rule, const struct frame *f, struct fval *out);
void *run_alloc(struct run *r, size_t size); /* NULL: the scratch is full, the error is set */
bool run_fail(struct run *r, const char *type);

/* Scanning STEP_BYTES of text costs one step; an item of a list counts as STEP_ITEM_BYTES. */
enum { STEP_BYTES = 256, STEP_ITEM_BYTES = 4, STEP_LOOKUPS = 4, STEP_PARSE_COST = 16 };
bool run_charge(struct run *r, size_t bytes); /* Returns false if no steps are left. */
/* Like run_charge, for text that is parsed byte by byte, which is much slower than comparing it. */
static inline bool run_charge_parsing(struct run *r, size_t bytes)
{
    return bytes < STEP_BYTES || run_charge(r, bytes * STEP_PARSE_COST);
}
/* Whether values that do not fit an operation are errors. In a flag's rule they are not, as with
 * flagd: what cannot be compared differs, and what is no list is empty. */
static inline bool run_strict(const struct run *r)
{
    return !r->flag.data || r->trying > 0;
}
void run_open(struct run *r, void *scratch);

bool fval_true(const struct fval *v);
bool fval_number(const struct fval *v, double *out);
struct span run_text(struct run *r, const struct fval *v); /* .data NULL: failed */

static inline struct fval fval_bool(bool b)
{
    return (struct fval){ .type = b ? FVAL_TRUE : FVAL_FALSE };
}
static inline struct fval fval_of(struct span s)
{
    return (struct fval){ .type = FVAL_TEXT, .n = (uint32_t)s.len, .text = s.data };
}

/* operator.c, bucket.c and version.c */
bool op_fractional(struct run *r, const struct rule *rule, const struct frame *f, struct fval *out);
bool op_sem_ver(struct run *r, const struct fval *a, uint32_t n, const struct frame *f,
                struct fval *out);
bool op_starts_with(struct run *r, const struct fval *a, uint32_t n, const struct frame *f,
                    struct fval *out);
bool op_ends_with(struct run *r, const struct fval *a, uint32_t n, const struct frame *f,
                  struct fval *out);
#define EAGER(name)                                                                                \
    bool op_##name(struct run *r, const struct fval *a, uint32_t n, const struct frame *f,         \
                   struct fval *out)
EAGER(add);
EAGER(subtract);
EAGER(multiply);
EAGER(divide);
EAGER(modulo);
EAGER(max);
EAGER(min);
EAGER(cat);
EAGER(substr);
EAGER(in);
EAGER(merge);
EAGER(not );
EAGER(truth);
EAGER(var);
EAGER(val);
EAGER(exists);
EAGER(missing);
EAGER(missing_some);
EAGER(throw);
EAGER(version);
#define LAZY(name)                                                                                 \
    bool op_##name(struct run *r, const struct rule *rule, const struct frame *f, struct fval *out)
LAZY(if);
LAZY(and);
LAZY(or);
LAZY(coalesce);
LAZY(try);
LAZY(compare_eq);
LAZY(compare_ne);
LAZY(compare_same);
LAZY(compare_differ);
LAZY(compare_lt);
LAZY(compare_le);
LAZY(compare_gt);
LAZY(compare_ge);
LAZY(map);
LAZY(filter);
LAZY(reduce);
LAZY(all);
LAZY(some);
LAZY(none);
LAZY(split);
LAZY(matches);
LAZY(lower);
LAZY(time);
LAZY(ipv4);
LAZY(random);
LAZY(type);
