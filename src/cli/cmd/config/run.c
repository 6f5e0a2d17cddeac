/* Declares the options of `confman run`, which is implemented in agent/run. */
#include "agent/run/run.h"
#include "cli/cmd/cmd.h"
#include "cli/options.h"

/* ---- confman run ---- */

static const struct cli_option opt_run_prefix = {
    "prefix", OPTION_TEXT, "PREFIX",
    .text = "pass the configs with this prefix; required outside a project, and '' for all",
    .names = NAMES_CONFIG
};
static const struct cli_option opt_map = {
    "map", OPTION_LIST, "KEY=VARIABLE",
    .text = "use another variable name for a config; an empty name omits the config",
    .names = NAMES_CONFIG
};
static const struct cli_option opt_file = { "file", OPTION_LIST, "KEY=PATH",
                                            .text =
                                                "write this config to a file instead of a variable",
                                            .names = NAMES_CONFIG };
static const struct cli_option opt_template = {
    "template", OPTION_LIST, "SOURCE=PATH",
    .text = "write the file PATH from the Mustache template SOURCE, which can use config.KEY, "
            "secret.VARIABLE, env.VARIABLE and service.NAME"
};
static const struct cli_option opt_file_mode = {
    "file-mode", OPTION_LIST, "[PATH=]MODE",
    .text = "the octal mode of one written file, or of all others (default: the existing file's, "
            "or 0600)"
};
static const struct cli_option opt_file_owner = {
    "file-owner", OPTION_LIST, "[PATH=]USER[:GROUP]",
    .text = "the owner of one written file, or of all others; :GROUP sets only the group"
};
static const struct cli_option opt_run_once = { "once", OPTION_FLAG,
                                                .text =
                                                    "without a program: write the files and exit" };
static const struct cli_option opt_secret = {
    "secret", OPTION_LIST, "PATH#NAME=VARIABLE|/FILE",
    .text = "pass a field of a secret in a variable or a file. The file must be on an in-memory "
            "file system",
    .names = NAMES_SECRET
};
static const struct cli_option opt_on_change = {
    "on-change", OPTION_TEXT, "restart|signal:NAME|exec:COMMAND|none",
    .text = "what to do when configs have changed (default: restart, or nothing without a program)"
};
static const struct cli_option opt_reload_timeout = {
    "reload-timeout", OPTION_SECONDS, "DURATION",
    .text = "timeout of the --on-change exec command. A command that exceeds the timeout counts as "
            "failed, and is killed when newer values arrive. Without this option, a slow command "
            "does not count as failed, and newer values wait for it for a minute"
};
static const struct cli_option opt_cache_file = {
    "cache-file", OPTION_TEXT, "FILE",
    .text = "cache the last known good configs here, and start from them when no server answers or "
            "the program refuses the current ones (CONFMAN_CACHE_FILE). If that variable names "
            "the file, the program gets it with .sdk appended, for an SDK of its own"
};
static const struct cli_option opt_cache_key_file = {
    "cache-key-file", OPTION_TEXT, "FILE",
    .text = "also cache secrets, encrypted with the 32-byte key in this file "
            "(CONFMAN_CACHE_KEY_FILE)"
};
static const struct cli_option opt_spread = {
    "spread", OPTION_SECONDS, "DURATION",
    .text = "spread the instances' restarts or reloads over this period "
            "when a secret changes (default: 1m)"
};
static const struct cli_option opt_client = {
    "client", OPTION_TEXT, "NAME",
    .text = "the client name in confman deliveries (CONFMAN_CLIENT; default: the program's name)"
};
static const struct cli_option opt_label = {
    "label", OPTION_LIST, "NAME=VALUE",
    .text = "labels that determine this client's wave in a rollout (CONFMAN_LABELS)"
};
static const struct cli_option opt_service = {
    "service", OPTION_TEXT, "NAME",
    .text = "register the program as an instance of this service once it accepts connections on "
            "--port. The instance is deregistered before the program is stopped",
    .names = NAMES_SERVICE
};
static const struct cli_option opt_port = {
    "port", OPTION_NUMBER, "N", .text = "with --service: the port that the program listens on"
};
static const struct cli_option opt_check = {
    "check", OPTION_TEXT, "/PATH|URL|exec:COMMAND",
    .text = "with --service: a health check that must return 2xx, without a redirect, or exit with "
            "0 (default: a TCP connection)"
};
static const struct cli_option opt_drain = {
    "drain", OPTION_SECONDS, "DURATION",
    .text = "with --service: how long the program keeps running after it is deregistered (default: "
            "1s)"
};
static const struct cli_option opt_host = {
    "host", OPTION_TEXT, "HOST",
    .text = "with --service: the address to register (default: this machine's address, as the "
            "server sees it)"
};
static const struct cli_option opt_certificate = {
    "certificate", OPTION_TEXT, "NAME,...",
    .text = "get a certificate for these names, renew it at half its lifetime, and then perform "
            "the --on-change action"
};
static const struct cli_option opt_certificate_dir = {
    "certificate-dir", OPTION_TEXT, "DIR",
    .text = "keep key.pem, cert.pem, both.pem and trust.pem here, and by default the --cache-file. "
            "The program gets CONFMAN_CERTIFICATE_FILE, CONFMAN_CERTIFICATE_KEY_FILE and "
            "CONFMAN_CERTIFICATE_TRUST_FILE"
};
static const struct cli_option opt_certificate_ttl = {
    "certificate-ttl", OPTION_SECONDS, "DURATION",
    .text = "the certificate's lifetime (default: that of the grant)"
};
static const struct cli_option opt_certificate_ca = { "certificate-ca", OPTION_TEXT, "NAME",
                                                      .text =
                                                          "the CA, if several permit the names" };
static const struct cli_option opt_certificate_port = {
    "certificate-port", OPTION_NUMBER, "N",
    .text = "the program counts as running only once a TLS handshake on this loopback port shows "
            "the current certificate (default: --port; 0 checks nothing)"
};

static const struct cli_verb run_verbs[] = {
    { "[-- COMMAND...]", VERB_READS, run_run, .names = { NAMES_CONFIG, .option = "prefix" },
      .options = { &opt_environment,
                   &opt_run_prefix,
                   &opt_map,
                   &opt_file,
                   &opt_secret,
                   &opt_namespace,
                   &opt_on_change,
                   &opt_reload_timeout,
                   &opt_spread,
                   &opt_cache_file,
                   &opt_cache_key_file,
                   &opt_client,
                   &opt_label,
                   &opt_service,
                   &opt_port,
                   &opt_check,
                   &opt_drain,
                   &opt_host,
                   &opt_ns,
                   &opt_tags,
                   &opt_zone,
                   &opt_template,
                   &opt_file_mode,
                   &opt_file_owner,
                   &opt_run_once,
                   &opt_certificate,
                   &opt_certificate_dir,
                   &opt_certificate_ttl,
                   &opt_certificate_ca,
                   &opt_certificate_port } },
    { 0 },
};

const struct cli_command run_command = {
    .name = "run",
    .group = GROUP_CONFIGS,
    .summary = "start a program with its configs",
    .text =
        "start a program with the configs of an environment as variables or files. For "
        "example, with --prefix app/, the key app/db-host becomes DB_HOST. In a project, and with "
        "a project's key, the prefix is that of the project. When a config or secret "
        "changes, the program is restarted or notified. confman run forwards signals to the "
        "program, and exits with the program's status. Without a program, it keeps the files up to "
        "date",
    .example =
        "confman run --environment prod --prefix app/ --cache-file /var/cache/app -- ./server",
    .verbs = run_verbs,
};
