/* own_environment: the verbs of `confman environment` that work on a project's environments. */
#pragma once
#include "cli/request.h"

extern const struct cli_option opt_own_parent, opt_own_ttl, opt_own_personal;

int own_environment_write_new(const struct options *o, struct cli_request *r);
void own_environment_print_new(const json_t *environment);
/* These change the request of a verb's row to the project's route, if a project is selected. */
int own_environment_route_list(const struct options *o, struct cli_request *r);
int own_environment_route_removal(const struct options *o, struct cli_request *r);
bool own_environment_is_in_project(const struct options *o);
void own_environment_print_list(const json_t *environments);
/* Warns of the secrets that a response lists in "missing_secrets". */
void cli_print_missing_secrets(const json_t *answer);
