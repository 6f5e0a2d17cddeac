/* filter: the expression language of ?filter= (github.com/hashicorp/go-bexpr), including its error
 * texts, which clients see. Example: ServicePort == 80 and "v1" in ServiceTags.
 *
 * A selector names a field of the element's JSON. On a list of objects, a condition holds if it
 * holds for any item. A missing map key is unequal to every value. A field that the element omits
 * has the zero value of its type. */
#pragma once
#include "base/arena.h"
#include "base/span.h"
#include "wire/jdoc/jdoc.h"

enum filter_type {
    FILTER_TEXT,
    FILTER_NUMBER,
    FILTER_BOOL,
    FILTER_TEXTS,      /* a list of strings */
    FILTER_TEXT_MAP,   /* a map from any key to a string */
    FILTER_OBJECT,     /* an object described by fields */
    FILTER_OBJECTS,    /* a list of such objects */
    FILTER_OBJECT_MAP, /* a map from any key to such an object */
};

/* A table of fields ends with an entry whose name is NULL. */
struct filter_field {
    const char *name;
    enum filter_type type;
    const struct filter_field *fields;
};

enum {
    FILTER_BYTES_MAX = 8192,
    FILTER_MATCHES_MAX = 64,
    FILTER_DEPTH_MAX = 64,              /* nesting of parentheses and "not" */
    FILTER_PARTS_MAX = 8,               /* components in a selector */
    FILTER_PATTERN_BYTES_MAX = 1 << 20, /* memory for compiled patterns */
    FILTER_STEPS = 16 << 20,            /* initial budget of a run */
};

struct filter;

/* Compiles a filter into the arena. On error, returns NULL and sets *why to Consul's message. */
const struct filter *filter_compile(struct span text, const struct filter_field *fields,
                                    struct arena *arena, const char **why);

/* The state of evaluating one request's filter over all its elements. A step takes about as long as
 * writing and parsing one byte of JSON. The caller may add to and subtract from steps_left. */
struct filter_run {
    struct alloc *alloc;
    int64_t steps_left;
    bool exhausted; /* Steps or pattern memory ran out, so the results are invalid. */
    struct filter_matcher *matcher;
};

void filter_run_open(struct filter_run *run, struct alloc *alloc);
void filter_run_close(struct filter_run *run);
/* Charges steps to the run's budget. Returns false if the run is exhausted. */
bool filter_spend(struct filter_run *run, size_t steps);
bool filter_matches(const struct filter *f, const struct jdoc *element, struct filter_run *run);
