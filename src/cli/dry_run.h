/* dry_run: --dry-run, and the confirmation before a verb destroys data.
 *
 * In a dry run a verb runs as usual, but the connection code intercepts its writes. At the first
 * write it has the server check the request, prints what the verb would do, and returns
 * EXIT_DRY_RUN, which ends the verb like an error. A verb that declares --dry-run itself requests a
 * server-side dry run for each write, and so runs to its end. */
#pragma once
#include "base/span.h"
#include "cli/options.h"
#include "wire/json/json.h"

enum { EXIT_DRY_RUN = 64 }; /* never the exit status of the process */

/* Servers know this prefix of a path from cluster version 12 on; all others refuse such a path. */
#define DRY_RUN_PATH_PREFIX "/dry-run"

/* Runs the verb: as a dry run, after a confirmation, or at once. Returns the exit status. */
int dry_run_dispatch(const struct options *o, struct arena *arena);
bool dry_run_is_active(void);

/* ---- for the connection code ---- */

enum dry_run_action {
    DRY_RUN_SEND,   /* no dry run is active, or the request changes nothing */
    DRY_RUN_QUERY,  /* add ?dry_run=true, which every release honors on this route */
    DRY_RUN_PREFIX, /* put DRY_RUN_PATH_PREFIX before the path */
};
enum dry_run_action dry_run_http_action(const char *method, const char *path, struct span body);
/* request is NULL for a stream. */
enum dry_run_action dry_run_grpc_action(const char *path, const struct span *request);

/* Both print what the verb would do, and return EXIT_DRY_RUN. */
int dry_run_report_response(struct span json); /* the server has accepted the dry run */
/* `unchecked` names what only a real run would check, or is NULL. */
int dry_run_report(const char *unchecked);

/* ---- for verbs ---- */

/* For a verb with `confirms`: if dry_run_should_confirm, it prints what it would destroy on
 * standard error and calls dry_run_confirm, which returns EXIT_DONE if the user agrees. */
bool dry_run_should_confirm(const struct options *o);
int dry_run_confirm(const struct options *o);
/* For a verb with `confirms` that writes a file. Returns EXIT_DONE if it may do so. On a terminal,
 * it asks before it replaces a file of another kind than the verb's own, such as "a backup". */
int dry_run_confirm_file(const struct options *o, const char *path, const char *kind,
                         bool (*is_kind)(struct span start));
/* Adds a diff to the report, for a route whose own dry run returns none. Takes the reference. */
void dry_run_show_changes(json_t *changes);
/* Replaces the verb's template in the report, where the effect depends on options or data. */
void dry_run_describe(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Adds a line about the present state to the report, such as the number of keys. */
void dry_run_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
