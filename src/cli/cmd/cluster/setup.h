/* setup: code shared by `confman init` and `confman join`. It prepares the member's directory, its
 * settings file and the CLI context for connecting to it.
 *
 * The settings file is written last, by a rename. Until then the directory holds a locked file
 * named "unfinished", which lets the same command run again after an interruption. All functions
 * that return int print any error and return an exit status. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

#define SETUP_DEFAULT_DIR "/var/lib/confman"
#define SETUP_FETCHED_FILE "fetched.snap" /* a backup that init has downloaded or decrypted */

#define SETUP_LISTENERS "listen listen-metrics listen-peers listen-dns listen-consul vault-listen"

enum { SETUP_COPIED_MAX = 256, SETUP_SETTINGS_MAX = 32 + OPTIONS_LIST_MAX + SETUP_COPIED_MAX };

struct setup {
    const struct options *o;
    struct arena *arena;
    const char *dir, *name, *host;
    int64_t client_port, peer_port;
    /* The member's peer address (HOST:PORT) and client URL (https://HOST:PORT). */
    const char *peer, *client;
    bool own_seal; /* the settings configure a seal, so no seal key file is written */
    struct setting {
        const char *name, *value;
    } settings[SETUP_SETTINGS_MAX];
    size_t n_settings;
    const char *copied; /* the names of the settings that came from the cluster, or NULL */

    struct file *marker; /* the locked file "unfinished", which marks a setup in progress */
    bool made_dir;
    const char *context; /* the name of the stored context, or NULL */
    bool context_is_current;
};

extern const struct cli_option opt_advertise, opt_member_dir, opt_member_name, opt_bind, opt_port,
    opt_peer_port, opt_metrics_port, opt_set, opt_setup_json, opt_ca_cert, opt_ca_key,
    opt_token_uses, opt_token_ttl, opt_backup_url, opt_backup_unencrypted, opt_backup_key,
    opt_backup_shares;
#define SETUP_OPTIONS                                                                              \
    &opt_advertise, &opt_member_dir, &opt_member_name, &opt_bind, &opt_port, &opt_peer_port,       \
        &opt_metrics_port, &opt_backup_url, &opt_backup_unencrypted, &opt_set, &opt_setup_json

/* Validates the options, and claims the directory. After success, call
 * setup_unlock_dir_and_clean_up_on_error. */
int setup_validate_options_and_lock_dir(struct setup *s, const struct options *o,
                                        struct arena *arena);
void setup_set_setting(struct setup *s, const char *name, const char *value);
const char *setup_get_setting(const struct setup *s, const char *name); /* "" if it is not set */
/* Checks all settings as those of --set are checked. */
int setup_check_all_settings(const struct setup *s);
const char *setup_file_path(const struct setup *s, const char *file);
/* Writes a file in the member's directory, with mode 0600. */
int setup_write_file(const struct setup *s, const char *file, struct span text);
/* Checks the settings with the server's own validation. `seal_config` describes how the cluster's
 * encryption key is sealed, or is empty. */
int setup_validate_settings(const struct setup *s, struct span seal_config);
/* Rejects peer certificates that this member or the cluster would not trust. Call it after the
 * certificate files that confman manages are written. `cluster_cas` are the CAs that another member
 * trusts, or empty. */
int setup_validate_peer_certs(const struct setup *s, struct span cluster_cas);
/* Writes the settings file, which completes the setup. */
int setup_write_settings_file(struct setup *s);
/* Unlocks the member's directory. Unless exit_status is EXIT_DONE, removes the files that were
 * written. The marker file "unfinished" is kept if `resumable` is set. */
void setup_unlock_dir_and_clean_up_on_error(struct setup *s, int exit_status, bool resumable);
/* Stores a context for the user root. A failure only prints a warning. */
void setup_store_cli_context(struct setup *s, const char *members, const char *cluster,
                             const char *password_file);
void setup_print_summary(const struct setup *s);
void setup_write_summary_json(const struct setup *s, struct jsonw *w);

bool setup_is_loopback(const char *host);
const char *setup_absolute_path(const char *path, struct arena *arena);
/* Reads the password in --root-password-file, or generates one. */
int setup_read_or_generate_root_password(const struct options *o, struct arena *arena,
                                         struct span *out);
extern const struct cli_option opt_root_password_file;

/* ---- shared_settings.c ---- */

/* Adds the cluster's settings that --set does not override. `dir` is the directory of the member
 * that sent them. */
int setup_copy_settings(struct setup *s, json_t *settings, const char *dir);

/* ---- init.c ---- */

/* Creates the data directory for the first member of a new region, with authentication enabled and
 * no CA. `seal_config` is the output of `confman seal export`, or empty if the seal uses a key
 * file. */
int setup_init_data_dir_for_new_region(const struct setup *s, struct span seal_config);

/* ---- ca.c: request bodies that init also sends ---- */

int cli_build_ca_body(const struct options *o, struct arena *arena, struct span *body);
int cli_build_join_token_request_body(const struct options *o, struct arena *arena,
                                      struct span *body);

/* Turns the first line of a server's JSON log into an error text: its "msg" field, followed by its
 * details. Returns NULL if the line is not JSON. */
const char *setup_describe_logged_problem(const char *log, struct arena *arena);
