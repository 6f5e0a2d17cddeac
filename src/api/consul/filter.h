/* filter: the language of ?filter= (github.com/hashicorp/go-bexpr), whose texts of errors clients
 * see: ServicePort == 80 and "v1" in ServiceTags.
 *
 * A selector names a member of the element, which is looked at as JSON. On a list of objects it
 * holds if it does for any of them; a key that a map does not have is unequal to everything.
 * A field that the element omits has the zero value of its type. */
#pragma once
#include "base/arena.h"
#include "base/span.h"
#include "wire/jdoc/jdoc.h"

enum filter_type {
    FILTER_TEXT,
    FILTER_NUMBER,
    FILTER_BOOL,
    FILTER_TEXTS,      /* a list */
    FILTER_TEXT_MAP,   /* {any: text} */
    FILTER_OBJECT,     /* its members are fields */
    FILTER_OBJECTS,    /* a list of such */
    FILTER_OBJECT_MAP, /* {any: such an object} */
};

/* A table of them ends with one without a name. */
struct filter_field {
    const char *name;
    enum filter_type type;
    const struct filter_field *fields;
};

enum {
    FILTER_BYTES_MAX = 8192,
    FILTER_MATCHES_MAX = 64,
    FILTER_DEPTH_MAX = 64,              /* of parentheses and "not" */
    FILTER_PARTS_MAX = 8,               /* of a selector */
    FILTER_PATTERN_BYTES_MAX = 1 << 20, /* memory of compiled patterns */
    FILTER_STEPS = 16 << 20,            /* that a run begins with */
};

struct filter;

/* NULL: *why says what is wrong with it, as Consul does. What it is made of lives in the arena. */
const struct filter *filter_compile(struct span text, const struct filter_field *fields,
                                    struct arena *arena, const char **why);

/* The evaluation of one request's filter over all its elements. A step takes about as long as
 * writing and parsing one byte of JSON. The owner may add steps and subtract them. */
struct filter_run {
    struct alloc *alloc;
    int64_t steps_left;
    bool exhausted; /* The steps, or the memory for a pattern, ran out: the results are void. */
    struct filter_matcher *matcher;
};

void filter_run_open(struct filter_run *run, struct alloc *alloc);
void filter_run_close(struct filter_run *run);
bool filter_spend(struct filter_run *run, size_t steps); /* False: the run is exhausted. */
bool filter_fits(const struct filter *f, const struct jdoc *element, struct filter_run *run);
