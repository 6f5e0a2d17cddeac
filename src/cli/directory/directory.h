/* directory: the commands that treat a directory of YAML files as the desired state of a cluster.
 *
 * The commands read and write the files, and print results. The server compares, validates and
 * commits (api/rest/directory). docs/configs/directory.md describes the layout. Each function
 * returns an exit status. */
#pragma once
#include "cli/options.h"

enum {
    EXIT_DRIFT = 4,          /* the cluster differs from the directory */
    EXIT_PARTLY_APPLIED = 5, /* an apply failed, and all or part of it may be in effect */
};

int directory_run_export_command(const struct options *o, struct arena *arena);
int directory_run_validate_command(const struct options *o, struct arena *arena);
int directory_run_plan_command(const struct options *o, struct arena *arena);
int directory_run_apply_command(const struct options *o, struct arena *arena);
/* Refuses the body of a transaction unless it changes only configs and flags of o->project. */
int directory_confine_changes(const struct options *o, struct span json, struct arena *arena);
