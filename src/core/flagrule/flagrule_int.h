/* flagrule_int: what the files of core/flagrule share. */
#pragma once
#include "core/flag/flag_int.h"
#include "core/flagrule/flagrule.h"

/* ---- expr.c: the operations of the format ---- */

enum {
    TYPE_NULL = 1,
    TYPE_BOOLEAN = 2,
    TYPE_NUMBER = 4,
    TYPE_STRING = 8,
    TYPE_LIST = 16,
    TYPE_OBJECT = 32,
    TYPE_ANY = 63,
};

enum {
    MAY_FAIL = 1,   /* The server may fail here, so the expression must not be optimized away. */
    IS_RANDOM = 2,  /* It must not be evaluated twice. */
    HAS_NO_KEY = 4, /* It contains expr_no_key. */
    HAS_REMOTE = 8, /* It contains expr_remote. */
};

enum {
    /* An SDK gives up at a longer string or list in the context. A character has up to 4 bytes. */
    CONTEXT_STRING_CHARS = 1000,
    CONTEXT_STRING_BYTES = 4 * CONTEXT_STRING_CHARS,
    CONTEXT_LIST_ITEMS = 200,
    /* The JSON parser of .NET reads 64 levels, and the message needs some of them. */
    EXPR_DEPTH_MAX = 56,
};

struct expr {
    const char *op; /* NULL for a constant; "" for an array of `args` without a name */
    const struct expr *const *args;
    uint32_t n;
    struct fval value;
    bool bare;     /* The constant is written without "value". */
    uint8_t types; /* of the values that it can give; 0 if it always gives up */
    uint8_t traits;
    uint32_t depth;
    size_t size;             /* of its JSON, roughly */
    double bytes, items;     /* the most that a string or list that it gives can have */
    const struct expr *test; /* If not NULL, a faster expression that is true when this one is. */
};

/* These all give up. */
extern const struct expr expr_remote;  /* at something that the format cannot express */
extern const struct expr expr_unusual; /* at a context of an unusual type or size */
extern const struct expr expr_no_key;  /* unless it becomes the result TARGETING_KEY_MISSING */
extern const struct expr expr_null, expr_false, expr_true;

#define EXPRS(...)                                                                                 \
    (const struct expr *[]){ __VA_ARGS__ },                                                        \
        sizeof((const struct expr *[]){ __VA_ARGS__ }) / sizeof(struct expr *)
#define EXPR_ARRAY(arena, n) ((const struct expr **)arena_zero(arena, sizeof(void *) * ((n) + 1)))

const struct expr *expr_constant(struct arena *a, struct fval value);
const struct expr *expr_bare(struct arena *a, struct fval value);
const struct expr *expr_number(struct arena *a, double number);
const struct expr *expr_string(struct arena *a, struct span text);
/* Makes an operation without simplifying it. The caller may adjust the result. */
struct expr *expr_new(struct arena *a, const char *op, unsigned types,
                      const struct expr *const *args, size_t n);
/* Makes an operation that evaluates all of its arguments. */
const struct expr *expr_call(struct arena *a, const char *op, unsigned types,
                             const struct expr *const *args, size_t n);
/* The number of arguments is odd. */
const struct expr *expr_if(struct arena *a, const struct expr *const *args, size_t n);
const struct expr *expr_and(struct arena *a, const struct expr *const *args, size_t n);
const struct expr *expr_or(struct arena *a, const struct expr *const *args, size_t n);
const struct expr *expr_not(struct arena *a, const struct expr *e);
const struct expr *expr_truth(struct arena *a, const struct expr *e); /* a boolean */
const struct expr *expr_test(const struct expr *e);
const struct expr *expr_has_type(struct arena *a, const struct expr *e, unsigned types);
/* `fallback` may be NULL. */
const struct expr *expr_var(struct arena *a, const struct fval *names, uint32_t n,
                            const struct expr *fallback);
/* Returns `e` with a faster form for where only its truth matters. */
const struct expr *expr_with_test(struct arena *a, const struct expr *e, const struct expr *test);
/* Returns `e` if it can be evaluated more than once, or else gives up. */
const struct expr *expr_repeatable(const struct expr *e);
/* Replaces each branch of nested "if" and "split" operations. */
const struct expr *expr_map_branches(struct arena *a, const struct expr *e,
                                     const struct expr *(*map)(void *, const struct expr *),
                                     void *context);
/* Each "remote" gets the digest, so that the rule changes with the part that it stands for. */
void expr_write(const struct expr *e, uint64_t digest, struct buf *out);

static inline bool expr_is(const struct expr *e, const char *op)
{
    return e->op && strcmp(e->op, op) == 0;
}

/* ---- translate.c: from JSONLogic ---- */

/* What is known of a shared rule after it has been translated without a flag. */
struct shared_summary {
    const struct expr *expr; /* NULL until then */
    bool is_sent;            /* If false, each flag that uses it has its own copy. */
    bool needs_caller;       /* It depends on the flag, or on not being in a loop. */
    double steps, kept_bytes, peak_bytes;
};

struct shared_translations {
    struct arena *arena;
    const struct fval *named;
    struct shared_rules *rules;
    struct shared_summary *summaries;
    size_t work; /* on all of them */
};

struct translation {
    struct arena *arena;
    struct shared_translations *shared;
    const struct flag *flag; /* NULL for a shared rule, which then sets needs_caller */
    bool needs_caller;
    bool in_loop; /* The root is an item, and not the context. */
    bool frugal;  /* see translate_within_limits */
    bool in_loop_source;
    size_t *work, work_max; /* in translated rules, or the like; the rest gives up */
    /* The worst case of the server's evaluation. `times` is how often the current rule runs. */
    double times, steps, kept_bytes, peak_bytes;
};

const struct expr *translate(struct translation *t, const struct rule *rule);
/* Returns the translation of a whole rule, which gives up if the server could reach a limit. */
const struct expr *translate_within_limits(struct translation *t, const struct rule *rule);
/* Returns the shared rule as the SDKs get it, or NULL if each flag has its own copy. */
const struct expr *translate_shared(struct shared_translations *shared, size_t index);
void translate_charge(struct translation *t, double bytes);
void translate_allocate(struct translation *t, double bytes);
/* `how` is one of JSONLogic's comparisons, or "=". */
const struct expr *expr_compare(struct arena *a, struct span how, const struct expr *x,
                                const struct expr *y);

/* ---- operation.c: the operations that get the values of all their arguments ---- */

const struct expr *translate_eager(struct translation *t, const struct rule *rule);

/* ---- split.c ---- */

const struct expr *translate_fractional(struct translation *t, const struct rule *rule);
const struct expr *translate_split(struct translation *t, const struct rule *rule);
/* Gives `in` for the flag's percentage of the targeting keys, and `out` for the others. */
const struct expr *split_by_percentage(struct arena *a, const struct flag *flag,
                                       const struct expr *in, const struct expr *out);
const struct expr *expr_targeting_key(struct arena *a);
const struct expr *expr_has_targeting_key(struct arena *a);

/* ---- version.c, pattern.c ---- */

const struct expr *translate_sem_ver(struct translation *t, const struct expr *const *args);
const struct expr *translate_version(struct translation *t, const struct expr *const *args);
const struct expr *translate_matches(struct translation *t, const struct rule *rule);

/* ---- flag.c ---- */

enum prerequisite_state { PREREQUISITE_PRESENT, PREREQUISITE_MISSING, PREREQUISITE_HIDDEN };

struct flag_source {
    struct span name;
    const struct flag *flag; /* NULL if the definition is not valid */
    const char *why;         /* the reason for that */
    const uint8_t *states;   /* an enum prerequisite_state for each prerequisite */
    bool hides_rule;         /* It may use shared rules, which the reader may not read. */
    uint64_t digest;
};
struct flag_summary {
    double steps; /* the most that the server takes for the flag's own rule */
    bool has_remote;
    size_t work; /* how many rules were translated */
};
/* Appends {"name", "results", "rule"}. */
struct flag_summary flagrule_write_flag(const struct flag_source *source,
                                        struct shared_translations *shared, struct arena *arena,
                                        struct buf *out);
/* Appends a flag that always gives up. */
void flagrule_write_remote(struct span name, uint64_t digest, struct buf *out);
