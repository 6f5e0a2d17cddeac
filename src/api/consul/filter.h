/* filter: the expression language of ?filter= (github.com/hashicorp/go-bexpr), including its error
 * texts, which clients see. Example: ServicePort == 80 and "v1" in ServiceTags.
 *
 * A selector names a field of the element's JSON. On a list of objects, a condition holds if it
 * holds for any item. A missing map key is unequal to every value. A field that the element omits
 * has the zero value of its type.
 *
 * As in Consul, "any", "all" and JSON pointers are refused. */
#pragma once
#include "base/arena.h"
#include "base/span.h"
#include "wire/jdoc/jdoc.h"

enum filter_type {
    FILTER_TEXT,
    FILTER_NUMBER,
    FILTER_BOOL,
    FILTER_TEXTS,    /* a list of strings */
    FILTER_TEXT_MAP, /* a map from any key to a string */
    /* An object whose fields are described by another table of struct filter_field. */
    FILTER_OBJECT,
    FILTER_OBJECTS,    /* a list of objects, each described by a table of fields */
    FILTER_OBJECT_MAP, /* a map from any key to an object that is described by a table of fields */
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
    /* Initial CPU budget for filtering one response, in steps of about one byte of JSON each. */
    FILTER_STEPS = 16 << 20,
    /* A smaller budget for the first attempt, which runs on the core thread. If it runs out, the
     * response is built again on a worker thread. */
    FILTER_FIRST_ATTEMPT_STEPS = 1 << 18,
};

struct filter;

/* Compiles a filter into the arena. On error, returns NULL and sets *why to Consul's message. */
const struct filter *consul_filter_compile(struct span text, const struct filter_field *fields,
                                           struct arena *arena, const char **why);

/* True if the filter reads the top-level field `name`, that is, if one of its selectors starts with
 * that name. */
bool consul_filter_uses_field(const struct filter *f, const char *name);

/* The state of applying one request's filter to all elements of the response. `steps_left` is the
 * remaining CPU budget, which the caller may raise or lower. One step is about the time to write
 * and parse one byte of JSON. */
struct consul_filter_state {
    struct alloc *alloc;
    int64_t steps_left;
    /* True if the CPU budget or the memory for patterns ran out, so the results are invalid. */
    bool exhausted;
    struct filter_matcher *matcher;
};

void consul_filter_state_init(struct consul_filter_state *run, struct alloc *alloc);
void consul_filter_state_free(struct consul_filter_state *run);
/* Subtracts steps from the CPU budget for filtering this response. Returns false if the budget is
 * exhausted. */
bool consul_filter_consume_cpu_budget(struct consul_filter_state *run, size_t steps);
bool consul_filter_matches(const struct filter *f, const struct jdoc *element,
                           struct consul_filter_state *run);
