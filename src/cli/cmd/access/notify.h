/* notify: the verbs of `confman project notify` and `confman cluster notify`. */
#pragma once
#include "cli/request.h"

extern const struct cli_option opt_notify_environment, opt_notify_events, opt_notify_kind,
    opt_notify_name;

int cli_write_new_target(const struct options *o, struct cli_request *r);
void cli_print_new_target(const json_t *target);
void cli_print_removed_target(const json_t *answer);
void cli_print_targets(const json_t *answer);

/* clang-format off */
/* WHOSE is the usage's argument for a project, QUERY sends it, and NAME is the next argument. */
#define NOTIFY_VERBS(WHOSE, QUERY, NAME, OWNER, KIND)                                              \
    { "notify add" WHOSE " URL", VERB_WRITES, .method = "POST", .path = "/v1/notifications" QUERY, \
      .names = { KIND, .arg = 2 }, .prepare = cli_write_new_target,                                \
      .print = cli_print_new_target,                                                               \
      .text = "send events to a chat's webhook URL, to your own webhook, or by e-mail to "         \
              "smtp://USER:PASSWORD@HOST:587?from=A&to=B. The URL is a secret; give - to read it " \
              "from standard input",                                                               \
      .options = { &opt_notify_environment, &opt_notify_events, &opt_notify_kind,                  \
                   &opt_notify_name },                                                             \
      .would = "add a notification target to " OWNER },                                            \
    { "notify list" WHOSE, VERB_READS, .method = "GET", .path = "/v1/notifications" QUERY,         \
      .names = { KIND, .arg = 2 }, .print = cli_print_targets,                                     \
      .text = "list the notification targets, with their failures" },                              \
    { "notify test" WHOSE " NAME", VERB_WRITES, .method = "POST",                                  \
      .path = "/v1/notifications/" NAME ":test" QUERY, .names = { KIND, .arg = 2 },                \
      .says = "the target has accepted a test message", .text = "send a test message",             \
      .patient = true, .would = "send a test message to the target " NAME " of " OWNER },          \
    { "notify remove" WHOSE " NAME", VERB_DESTROYS, .method = "DELETE",                            \
      .path = "/v1/notifications/" NAME QUERY, .names = { KIND, .arg = 2 }, .says = "OK",          \
      .print = cli_print_removed_target,                                                           \
      .text = "remove a notification target, and forget its URL",                                  \
      .would = "remove the notification target " NAME " of " OWNER }
/* clang-format on */

#define PROJECT_NOTIFY_VERBS                                                                       \
    NOTIFY_VERBS(" [PROJECT]", "?project=$2", "$3", "project $2", NAMES_PROJECT)
#define CLUSTER_NOTIFY_VERBS NOTIFY_VERBS("", "", "$2", "the cluster", NAMES_NONE)
