/* upgrade: what a user must do for an upgrade, and which of those steps concern a given cluster.
 *
 * One table (topics.c) gives both `confman doctor --upgrade` and docs/reference/upgrade-steps.md.
 * The checks run in the command line, because the server that they examine is an older release.
 * They only read, and use only requests that release 0.1 supports or answers with 404. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

/* Examines the cluster, and sets *report to an object with its `release` and `level`, the
 * `target` release, the `findings`, and a `status` of "ready" or "problems". The caller must
 * json_decref it. Returns an exit status. */
int upgrade_check(const struct options *o, json_t **report);

/* Prints docs/reference/upgrade-steps.md. */
int upgrade_print_markdown(void);
