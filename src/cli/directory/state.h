/* state: the cluster as it is after some of a plan's changes, those with `simulated` set. */
#pragma once
#include "base/map.h"
#include "cli/directory/directory_int.h"

enum {
    FAULT_VARIANT = 1, /* a prerequisite lacks the required variant */
    FAULT_ABSENT = 2,  /* it does not exist, although it will after the last change */
    FAULT_REFERENCE = 4,
    FAULT_CYCLE = 8,
    FAULT_RULE = 16,   /* a shared rule gives a variant that the flag lacks */
    FAULT_SCHEMA = 32, /* Each schema has this bit or a higher one. */
};

struct environment_node {
    struct span name;
    struct planned *change;               /* of its record, or NULL */
    struct environment_node *parents[2];  /* before and after that change */
    bool described;                       /* the directory owns or defines objects in it */
    bool reparented;                      /* its ancestors change */
    VEC(struct environment_node *) heirs; /* described ones that can inherit from it, and itself */
};

/* A config, flag or shared rule as one environment sees it, or that environment's ancestry. */
struct value {
    const struct kind *kind;
    struct environment_node *environment;
    struct span key;
};

struct evaluation {
    uint64_t faults;
    bool uncertain;         /* it depends on something that was not read */
    struct planned *source; /* the change of the environment's own definition, or NULL */
};

struct state {
    struct run *run;
    struct arena arena, scratch;
    struct kv *kv; /* has what was last looked up, so that the server's code can evaluate it */
    struct map parsed;
    struct objects outside; /* configs whose values may be read from the cluster */
    VEC(struct environment_node *) environments;
    VEC(struct value) values; /* those that some order of the changes could break */

    /* Of the last evaluation: */
    struct evaluation result;
    VEC(struct planned *) consulted; /* the changes that can alter it, simulated or not */
    int steps;                       /* left for following prerequisites */
};

void state_open(struct state *s, struct run *r);
/* Adds configs, which need not be in the directory, to the values. */
void state_add_outside(struct state *s, const struct objects *configs);
void state_close(struct state *s);
void state_simulate(struct state *s, struct planned *c, bool applied);
struct evaluation state_evaluate(struct state *s, const struct value *v);
