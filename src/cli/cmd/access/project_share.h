/* project_share: the verbs of `confman project` that share with other projects. */
#pragma once
#include "cli/changes.h"
#include "cli/request.h"

extern const struct cli_option opt_share_with, opt_unshare_force;

int cli_check_share(const struct options *o, struct cli_request *r);
void cli_print_share(const json_t *share);
void cli_print_shares(const json_t *answer);

#define PROJECT_SHARE_VERBS                                                                        \
    { "share [PROJECT] KIND NAME",                                                                 \
      VERB_WRITES,                                                                                 \
      .method = "POST",                                                                            \
      .path = "/v1/projects/$1/shares",                                                            \
      .body = "{kind=$2, name=$3, with}",                                                          \
      .names = { NAMES_PROJECT, .arg = 1 },                                                        \
      .prepare = cli_check_share,                                                                  \
      .print = cli_print_share,                                                                    \
      .text =                                                                                      \
          "let another project read one config, secret or segment; KIND is one of these words",    \
      .options = { &opt_share_with },                                                              \
      .would = "share the $2 $3 of project $1" },                                                  \
        { "unshare [PROJECT] KIND NAME",                                                           \
          VERB_WRITES,                                                                             \
          .method = "DELETE",                                                                      \
          .path = "/v1/projects/$1/shares?kind=$2&name=$3&with&force",                             \
          .names = { NAMES_PROJECT, .arg = 1 },                                                    \
          .prepare = cli_check_share,                                                              \
          .print = cli_print_warning,                                                              \
          .says = "OK",                                                                            \
          .text = "end a share",                                                                   \
          .options = { &opt_share_with, &opt_unshare_force },                                      \
          .destroys_with = "force",                                                                \
          .would = "stop sharing the $2 $3 of project $1" },                                       \
    {                                                                                              \
        "shares [PROJECT]", VERB_READS, .method = "GET", .path = "/v1/projects/$1/shares",         \
                                        .names = { NAMES_PROJECT, .arg = 1 },                      \
                                        .print = cli_print_shares,                                 \
                                        .text = "list what a project shares, and what it gets"     \
    }
