/* state: simulates the cluster's state partway through a plan. The changes whose `simulated` field
 * is set count as applied. */
#pragma once
#include "base/map.h"
#include "cli/directory/directory_int.h"

enum {
    VIOLATION_VARIANT = 1, /* a prerequisite flag lacks the required variant */
    /* The config or flag does not exist yet, but will once the whole plan is applied. */
    VIOLATION_ABSENT = 2,
    VIOLATION_REFERENCE = 4,
    VIOLATION_CYCLE = 8,
    VIOLATION_RULE = 16,   /* a shared rule selects a variant that the flag does not define */
    VIOLATION_SCHEMA = 32, /* VIOLATION_SCHEMA << i means that the value violates schema number i */
};

struct environment_node {
    struct span name;
    struct planned_change *change;       /* the change to this environment's record, or NULL */
    struct environment_node *parents[2]; /* the parent before and after `change` is applied */
    bool described;  /* the directory owns or defines objects in this environment */
    bool reparented; /* true if applying the plan changes this environment's ancestors */
    /* This environment, plus every environment that is its descendant either before or after the
     * plan is applied. Descendants in which the directory neither owns nor defines any object are
     * left out. */
    VEC(struct environment_node *) heirs;
};

/* Something to validate between steps: a config, flag or shared rule as one environment sees it, or
 * that environment's chain of parents. */
struct simulated_value {
    const struct object_kind *kind;
    struct environment_node *environment;
    struct span key;
};

struct simulation_result {
    uint64_t violations;
    bool uncertain; /* the result depends on an object that was not read */
    /* The planned change to the validated config or flag itself, or NULL. A change in a parent
     * environment does not count. */
    struct planned_change *source;
};

struct plan_simulation {
    struct directory_command *run;
    struct arena arena, scratch;
    /* An in-memory store. Objects are copied into it as they are looked up, so that the server's
     * own code can evaluate them. */
    struct kv *kv;
    struct map parsed;
    /* Additional configs to validate in the simulation. Those that the directory does not define
     * have the value that was fetched from the cluster. */
    struct directory_objects outside;
    VEC(struct environment_node *) environments;
    /* The configs and flags to validate: those that could become invalid, depending on the order in
     * which the changes are applied. */
    VEC(struct simulated_value) values;

    /* Results of the last call of plan_simulation_validate_config_or_flag: */
    struct simulation_result result;
    /* The planned changes that could affect the result of the last validation, including changes
     * that the simulation has not applied yet. */
    VEC(struct planned_change *) consulted;
    /* How many more prerequisites and shared rule references this validation may follow. */
    int steps;
};

void plan_simulation_open(struct plan_simulation *s, struct directory_command *r);
/* Adds configs to s->values, so that they are validated too. They need not be in the directory. */
void plan_simulation_add_configs_to_validate(struct plan_simulation *s,
                                             const struct directory_objects *configs);
void plan_simulation_close(struct plan_simulation *s);
void plan_simulation_apply_or_revert_change(struct plan_simulation *s, struct planned_change *c,
                                            bool applied);
struct simulation_result plan_simulation_validate_config_or_flag(struct plan_simulation *s,
                                                                 const struct simulated_value *v);
