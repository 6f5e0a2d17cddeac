/* Options that are shared by commands in different source files. */
#include "cli/cmd/cmd.h"

const struct cli_option opt_lease = { "lease", OPTION_HEX, "ID",
                                      .text = "attach the key to this lease" };
const struct cli_option opt_prev_kv = { "prev-kv", OPTION_FLAG,
                                        .text = "also print the previous value" };
const struct cli_option opt_ignore_value = { "ignore-value", OPTION_FLAG,
                                             .text = "keep the current value" };
const struct cli_option opt_ignore_lease = { "ignore-lease", OPTION_FLAG,
                                             .text = "keep the current lease" };
const struct cli_option opt_prefix = { "prefix", OPTION_FLAG,
                                       .text = "all keys that begin with KEY",
                                       .excludes = "from-key range-end" };
const struct cli_option opt_from_key = { "from-key", OPTION_FLAG,
                                         .text = "KEY and all keys that sort after it",
                                         .excludes = "range-end" };
const struct cli_option opt_range_end = {
    "range-end", OPTION_TEXT, "KEY", .text = "select a range of keys that ends just before this key"
};
const struct cli_option opt_limit = { "limit", OPTION_NUMBER, "N",
                                      .text = "show at most this many results" };
const struct cli_option opt_revision = { "revision", OPTION_NUMBER, "N",
                                         .text = "read as of this revision" };
const struct cli_option opt_keys_only = { "keys-only", OPTION_FLAG, .text = "print only the keys" };
const struct cli_option opt_count_only = { "count-only", OPTION_FLAG,
                                           .text = "print only the number of keys" };
const struct cli_option opt_sort_by = { "sort-by", OPTION_TEXT, "key|version|create|mod|value",
                                        .text = "what to sort by" };
const struct cli_option opt_order = { "order", OPTION_TEXT, "ascend|descend",
                                      .text = "the sort order" };
const struct cli_option opt_del_force = {
    "force", OPTION_FLAG, .text = "allow a range that includes secrets, encryption keys or a CA"
};
const struct cli_option opt_environment = {
    "environment", OPTION_TEXT, "NAME",
    .text = "the environment (default: CONFMAN_ENVIRONMENT, or else \"default\")"
};
const struct cli_option opt_own = { "own", OPTION_FLAG,
                                    .text = "exclude values inherited from parent environments" };
const struct cli_option opt_change_log = { "change-log", OPTION_TEXT, "TEXT",
                                           .text = "the reason, which is stored with the change" };
const struct cli_option opt_fence = {
    "fence", OPTION_TEXT, "FENCE",
    .text = "write only while this holder has the lock; confman lock sets CONFMAN_LOCK_FENCE"
};
const struct cli_option opt_now = { "now", OPTION_FLAG,
                                    .text = "apply the change to all clients at once, even if a "
                                            "rollout is running or a guard requires one" };
const struct cli_option opt_force = { "force", OPTION_FLAG,
                                      .text = "change or delete a config even if other configs "
                                              "refer to it" };
const struct cli_option opt_dry_run = { "dry-run", OPTION_FLAG,
                                        .text = "show what would change, and change nothing" };
const struct cli_option opt_confirm = {
    "confirm", OPTION_FLAG, .text = "allow deleting more configs than a guard's max_deleted_percent"
};
const struct cli_option opt_namespace = {
    "namespace", OPTION_TEXT, "NAME", .text = "the namespace of the secrets (default: \"secret\")"
};
const struct cli_option opt_ns = { "ns", OPTION_TEXT, "NAME",
                                   .text = "the namespace of the service (default: \"default\")" };
const struct cli_option opt_tags = { "tags", OPTION_TEXT, "TAG,...",
                                     .text = "the tags of the instance" };
const struct cli_option opt_zone = { "zone", OPTION_TEXT, "NAME",
                                     .text = "the zone of the instance" };
const struct cli_option opt_until_caught_up = {
    "until-caught-up", OPTION_FLAG,
    .text = "catch up, compare every key, and exit; use this for a cut-over"
};
const struct cli_option opt_overwrite = {
    "overwrite", OPTION_FLAG, .text = "allow replacing or deleting existing data at the target"
};
const struct cli_option opt_source_prefix = { "source-prefix", OPTION_TEXT, "PREFIX",
                                              .text = "only keys with this prefix" };
const struct cli_option opt_source_password_file = { "source-password-file", OPTION_TEXT, "FILE",
                                                     .text = "read the password for the source "
                                                             "from this file" };
const struct cli_option opt_source_cacert = { "source-cacert", OPTION_TEXT, "FILE",
                                              .text =
                                                  "CA certificates to trust at the source (PEM)" };
const struct cli_option opt_source_token = { "source-token", OPTION_TEXT, "TOKEN",
                                             .text = "a token for the source" };
const struct cli_option opt_source_user = { "source-user", OPTION_TEXT, "NAME[:PASSWORD]",
                                            .text = "the user at the source" };
const struct cli_option opt_source_cert = { "source-cert", OPTION_TEXT, "FILE",
                                            .text = "the client certificate for the source (PEM)" };
const struct cli_option opt_source_key = { "source-key", OPTION_TEXT, "FILE",
                                           .text = "the private key of the client certificate "
                                                   "(PEM)" };
const struct cli_option opt_source_insecure_skip_tls_verify = {
    "source-insecure-skip-tls-verify", OPTION_FLAG,
    .text = "use TLS at the source, but do not verify its certificate"
};
const struct cli_option opt_by = { "by", OPTION_TEXT, "USER", .text = "only actions by this user" };
const struct cli_option opt_since = {
    "since", OPTION_TEXT, "TIME",
    .text = "only entries from this time on, such as 1h (ago), 03:12 or 2026-11-21T09:00:00Z"
};
const struct cli_option opt_until = {
    "until", OPTION_TEXT, "TIME",
    .text = "only entries before this time, in the same format as --since"
};
