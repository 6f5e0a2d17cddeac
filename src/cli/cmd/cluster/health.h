/* health: how `status`, `member list` and `doctor` get the server's health report. */
#pragma once
#include "cli/client.h"
#include "cli/table.h"

enum { EXIT_INCOMPLETE = 4 }; /* Some members or checks are missing from the result. */

/* Returns the response of /v1/doctor, which the caller must json_decref. On failure, returns NULL
 * and prints no error, because etcd has no such route. */
json_t *health_fetch_report(struct client *c);
/* If the health report says that there is no quorum, reconnects c to another member that has a
 * leader. In that case it frees and clears *report and returns true, and the caller must fetch the
 * report again. This handles a member that was just partitioned, and was chosen because it still
 * reported a leader. */
bool health_reconnect_if_no_quorum(struct client *c, json_t **report);
/* Requests /health and returns the reason why writes fail, or NULL if the response gives none. The
 * request has no credentials, because the cluster may have lost its quorum, and then cannot verify
 * a password. */
const char *health_fetch_write_failure_reason(const struct options *o, struct arena *arena);

/* Returns the state to display for a member in the health report. A member that is up but stalled
 * is shown as "stalled". */
const char *health_member_state(const json_t *member);

/* The table columns that health_add_member_cells_to_table fills. That function takes a member's
 * entry in the health report, or NULL if there is none. */
/* clang-format off */
#define HEALTH_COLUMNS                                                                             \
    { "STATE", NULL, .optional = true },                                                           \
    { NULL, " state=%s", .optional = true },                                                       \
    { "LAG", " lag=%s", .optional = true },                                                        \
    { "CLUSTER VERSION", " version=%s", .optional = true },                                        \
    { "DISK FREE", " disk_free_bytes=%s", .kind = COLUMN_SIZE, .optional = true },                 \
    { NULL, " sealed=%s", .optional = true }
/* clang-format on */
void health_add_member_cells_to_table(struct table *t, const json_t *member);
