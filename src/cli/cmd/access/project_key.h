/* project_key: the parts of `confman project key`, for the table of verbs in project.c. */
#pragma once
#include "cli/request.h"

extern const struct cli_option opt_key_environment, opt_key_ci, opt_key_public, opt_key_origin,
    opt_key_no_origins, opt_key_name, opt_key_issuer, opt_key_subject, opt_key_ttl, opt_key_grace;

void project_print_keys(const struct json_t *project);
void project_print_new_key(const struct json_t *key);
int project_write_origins(const struct options *o, struct cli_request *r);
int project_write_new_key(const struct options *o, struct cli_request *r);
