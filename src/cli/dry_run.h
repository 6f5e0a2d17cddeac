/* dry_run: implements --dry-run, and the confirmation prompt before a verb (subcommand) destroys
 * data.
 *
 * In a dry run a verb runs as usual, but the connection code intercepts its first write. The
 * connection code asks the server to check the request without applying it, and prints what the
 * verb would do. It then returns EXIT_DRY_RUN, which makes the verb stop as if it had failed.
 *
 * A verb that declares its own --dry-run option works differently: it requests a server-side dry
 * run for each write, and so runs to its end. */
#pragma once
#include "base/span.h"
#include "cli/options.h"
#include "wire/json/json.h"

/* An internal status that stops a subcommand once its dry run has been reported. The process never
 * exits with it. */
enum { EXIT_DRY_RUN = 64 };

/* The path prefix that requests a dry run. A server without dry runs, such as etcd, rejects
 * such a path. */
#define DRY_RUN_PATH_PREFIX "/dry-run"

/* Runs the subcommand, as a dry run or after a confirmation if one is needed. Returns the exit
 * status. */
int cli_run_or_dry_run_command(const struct options *o, struct arena *arena);
bool dry_run_is_active(void);

/* ---- for the connection code ---- */

enum dry_run_action {
    DRY_RUN_SEND,   /* no dry run is active, or the request changes nothing */
    DRY_RUN_QUERY,  /* add ?dry_run=true */
    DRY_RUN_PREFIX, /* put DRY_RUN_PATH_PREFIX before the path */
};
enum dry_run_action dry_run_classify_http(const char *method, const char *path, struct span body);
/* Decides how a gRPC call is sent during a dry run. `request` is NULL for a streaming call. */
enum dry_run_action dry_run_classify_grpc(const char *path, const struct span *request);

/* The next two functions return EXIT_DRY_RUN. */
/* Prints the server's response to a dry run that it has accepted. */
int dry_run_print_server_response(struct span json);
/* Prints what the command would do. `skipped_checks` describes what the dry run could not verify,
 * or is NULL. */
int dry_run_print(const char *skipped_checks);

/* ---- for verbs ---- */

/* These two functions are for a subcommand that asks for confirmation itself (cli_verb.confirms).
 * If cli_needs_confirmation returns true, the subcommand prints what it would destroy to standard
 * error. It then calls cli_prompt_confirmation, which returns EXIT_DONE if the user agrees. */
bool cli_needs_confirmation(const struct options *o);
int cli_prompt_confirmation(const struct options *o);
/* Offers a further step. Call it only if cli_needs_confirmation. */
bool cli_ask(const char *question);
/* Protects an unrelated file at `path` from being overwritten by mistake. `has_expected_content`
 * examines the file's first bytes. If it returns false, the user is asked to confirm, but only on a
 * terminal (see cli_needs_confirmation). `expected_content` describes the right kind of file for
 * that prompt, such as "a backup". Returns EXIT_DONE if the file may be written. The subcommand
 * must set cli_verb.confirms. */
int cli_confirm_file_overwrite(const struct options *o, const char *path,
                               const char *expected_content,
                               bool (*has_expected_content)(struct span start));
/* Replaces the subcommand's fixed description (cli_verb.would) in the dry run's report. Use it if
 * the effect depends on options or data. */
void dry_run_set_description(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Adds a line about the present state to the report, such as the number of keys. */
void dry_run_add_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
