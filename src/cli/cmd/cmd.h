/* cmd: the commands of the command line, and what their files share. */
#pragma once
#include "cli/help.h"
#include "cli/options.h"
#include "cli/output.h"

/* ---- for main.c ---- */

/* Runs a command line and returns its exit status. `argv` does not include the program's name. */
int cli_run(int argc, char **argv);
int cli_print_markdown_docs(void); /* prints docs/reference/cli.md */
int cli_print_commands_tsv(void);  /* prints the verbs and their options, for tests */
int cli_print_requests_tsv(void);  /* prints the verbs' REST requests, for tests */
int cli_print_man_page(void);      /* prints the commands' part of the man page */

/* True for the commands that need no running confman server: `snapshot status`, `snapshot verify`,
 * `snapshot restore`, and `import etcd` if further arguments follow. */
bool cli_is_offline_subcommand(int argc, char **argv);
/* Removes the global options from the command line of an offline command, such as `snapshot
 * restore`. If those options ask for JSON output, appends --json instead. Prints errors and
 * warnings, and returns an exit status. */
int cli_strip_global_options(int *argc, char **argv);

/* An import uses these two functions to query a running etcd. cli_etcd_snapshot saves etcd's
 * database to a new file. cli_etcd_hash gets HashKV at a revision, and the compacted revision. Both
 * take global options in `argv`, print errors, and return an exit status. */
int cli_etcd_snapshot(int argc, char **argv, const char *path);
int cli_etcd_hash(int argc, char **argv, int64_t revision, uint32_t *hash, int64_t *compacted);

/* ---- the tables ---- */

extern const struct cli_command *const cli_commands[];        /* ends with NULL */
const struct cli_command *cli_find_command(const char *name); /* NULL if there is none */

extern const struct cli_term cli_terms[];               /* ends with a row that has no name */
const struct cli_term *cli_find_term(const char *word); /* also by its plural; NULL if unknown */

extern const struct cli_command project_command, config_command, environment_command, run_command,
    deliveries_command, diff_command, apply_command, plan_command, validate_command,
    rollback_command, promote_command, draft_command, rollout_command, import_command,
    export_command, undo_command, schema_command, guard_command, flag_command, segment_command,
    secret_command, database_command, rotation_command, service_command, agent_command,
    mesh_command, put_command, get_command, del_command, watch_command, txn_command, lease_command,
    lock_command, elect_command, compact_command, context_command, login_command, logout_command,
    whoami_command, who_can_command, passwd_command, auth_command, user_command, role_command,
    service_account_command, approle_command, issuer_command, quota_command, cluster_command,
    status_command, doctor_command, settings_command, member_command, value_command, region_command,
    snapshot_command, seal_command, timeline_command, audit_command, alarm_command, hash_command,
    defrag_command, sink_command, mirror_command, completion_command, init_command, join_command,
    join_token_command, ca_command, reset_root_command, sync_command, pki_command,
    certificate_command;

/* shared_options.c */
extern const struct cli_option opt_lease, opt_prev_kv, opt_ignore_value, opt_ignore_lease,
    opt_prefix, opt_from_key, opt_range_end, opt_limit, opt_revision, opt_keys_only, opt_count_only,
    opt_sort_by, opt_order, opt_del_force, opt_environment, opt_own, opt_change_log, opt_now,
    opt_fence, opt_force, opt_dry_run, opt_confirm, opt_namespace, opt_ns, opt_tags, opt_zone,
    opt_until_caught_up, opt_overwrite, opt_source_prefix, opt_source_password_file,
    opt_source_cacert, opt_source_token, opt_source_user, opt_source_cert, opt_source_key,
    opt_source_insecure_skip_tls_verify, opt_by, opt_since, opt_until;

/* diff.c */
extern const struct cli_option opt_diff_from, opt_diff_to, opt_to_environment, opt_inherited;

/* timeline.c: the verb "history" of a noun whose changes are in the timeline. */
int cli_run_history(const struct options *o, struct arena *arena);
#define HISTORY_VERB(argument)                                                                     \
    "history " argument, VERB_READS, cli_run_history,                                              \
        .text = "list the changes, newest first",                                                  \
        .options = { &opt_by, &opt_since, &opt_until, &opt_limit }

/* ---- handlers and helpers that are used outside their files ---- */

int cli_run_pkcs11_command(int argc, char **argv);
int cli_complete(int argc, char **argv);
int cli_run_diff_command(const struct options *o, struct arena *arena); /* `diff` and `flag diff` */
/* Turns `rollback KEY` into `rollback previous KEY`, and leaves other command lines as they are. */
void rollback_add_default_target(struct options *o, struct arena *arena);
/* Returns the request's field for a revision, a version such as v3 or "previous", a duration such
 * as 1h, or a time, which the server parses. Returns NULL for a key, such as v2/url or 404-page. */
const char *rollback_target_field(const char *word, struct arena *arena);
int cli_run_project_rollback(const struct options *o, struct arena *arena);
/* True if the argument of `confman apply` names a directory. */
bool cli_is_directory(const char *path);
/* Runs `draft publish ID --rollout`. */
int cli_roll_out_draft(const struct options *o, struct arena *arena);
int cli_run_flag_rollback_command(const struct options *o, struct arena *arena);
int cli_run_flag_history_command(const struct options *o, struct arena *arena);
int cli_run_flag_export_command(const struct options *o, struct arena *arena);
int cli_run_can_i_command(const struct options *o, struct arena *arena);
void cli_print_who_can(const struct json_t *answer);
int cli_grant(const struct options *o, struct arena *arena); /* `role grant` and `role revoke` */
/* Prints a warning with the regions that did not respond to a request about write conflicts. */
void region_warn_about_unreachable_regions(const json_t *answer);
/* Prints the stored write conflicts that would disappear if a region failed permanently.
 * `data_loss_report` is the server's response to `region what-if-lost`. */
int cli_print_local_conflicts(const struct options *o, const json_t *data_loss_report);
int region_run_failover(const struct options *o, struct arena *arena);
int region_run_recover(const struct options *o, struct arena *arena);
int region_restore_all_conflicts(const struct options *o, struct arena *arena);
int region_discard_all_conflicts(const struct options *o, struct arena *arena);
void cli_print_service_instance(const json_t *instance); /* prints one instance as a line */
int cli_run_service_watch_command(const struct options *o, struct arena *arena);
/* Writes the JSON field "value" from the arguments KEY VALUE, and the field "type" if `typed` is
 * set. If `type` is NULL, the stored config's type is kept. Prints an error and returns EXIT_USAGE
 * if the value is invalid. */
int cli_value_put(const struct options *o, struct jsonw *w, const char *type, bool typed,
                  struct arena *arena);
/* Logs in with OIDC. `method` is the issuer's entry in the response of GET /v1/login. *token is in
 * the arena. */
int login_with_oidc_issuer(const struct options *o, const json_t *method, struct arena *arena,
                           struct span *token);
/* Builds a range request from the options. Prints an error and returns false if --sort-by or
 * --order is invalid. */
bool get_request(const struct options *o, struct span key, struct arena *arena,
                 struct pb_range_request *out);
void write_range_json(struct jsonw *w, const struct pb_range_response *r, bool keys_only);
void print_range(const struct options *o, const struct pb_range_response *r);
