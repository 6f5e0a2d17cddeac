/* Prepares a member's directory and settings for `confman init` and `confman join`. */
#include "cli/cmd/cluster/setup.h"
#include <errno.h>
#include <ftw.h>
#include <libgen.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/enroll/enroll.h"
#include "io/cipher/cipher.h"
#include "io/file/file.h"
#include "io/password/password.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"
#include "io/x509/x509.h"

#define SETTINGS_FILE "confman.yaml"
#define MARKER_FILE "unfinished"

enum { DEFAULT_PORT = 2379, PASSWORD_RANDOM_BYTES = 16, CHECK_TIMEOUT_MS = 60000 };
enum { LISTENERS_MAX = 64, UNPRIVILEGED_PORT_MIN = 1024, LOCK_POLL_MS = 100 };

const struct cli_option opt_advertise = {
    "advertise", OPTION_TEXT, "HOST",
    .text = "the name or IP address at which members and clients reach this machine"
};
const struct cli_option opt_member_dir = {
    "dir", OPTION_TEXT, "DIR",
    .text = "the member's directory, for settings, keys and data (default: " SETUP_DEFAULT_DIR ")"
};
const struct cli_option opt_member_name = {
    "name", OPTION_TEXT, "NAME", .text = "the member's name (default: derived from --advertise)"
};
const struct cli_option opt_bind = {
    "bind", OPTION_TEXT, "ADDRESS",
    .text = "listen only on this IP address; needed if --advertise is not an address of this "
            "machine"
};
const struct cli_option opt_port = { "port", OPTION_NUMBER, "PORT",
                                     .text = "the port for clients (default: 2379)" };
const struct cli_option opt_peer_port = { "peer-port", OPTION_NUMBER, "PORT",
                                          .text = "the port for other members (default: --port "
                                                  "+ 1)" };
const struct cli_option opt_metrics_port = { "metrics-port", OPTION_NUMBER, "PORT",
                                             .text = "the port for probes and metrics (default: "
                                                     "--port + 2)" };
const struct cli_option opt_backup_url = {
    "backup-url", OPTION_TEXT, "URL",
    .text = "also upload the scheduled backups, encrypted, to s3://BUCKET/PREFIX"
};
const struct cli_option opt_backup_unencrypted = {
    "backup-unencrypted", OPTION_FLAG,
    .text =
        "the backups in the bucket are not encrypted, so anyone who can write there can forge one"
};
const struct cli_option opt_set = { "set", OPTION_LIST, "NAME=VALUE",
                                    .text =
                                        "a server parameter to write to the settings file. If "
                                        "the parameter configures a seal, this command does not "
                                        "store a seal key file" };
const struct cli_option opt_setup_json = { "json", OPTION_FLAG,
                                           .text = "print the result as JSON" };
const struct cli_option opt_root_password_file = {
    "root-password-file", OPTION_TEXT, "FILE",
    .text =
        "read root's password from this file instead of generating a password; - is standard input"
};

const char *setup_file_path(const struct setup *s, const char *file)
{
    return arena_format(s->arena, "%s/%s", s->dir, file);
}

const char *setup_absolute_path(const char *path, struct arena *arena)
{
    char here[PATH_MAX];
    if (path[0] == '/' || !getcwd(here, sizeof(here)))
        return path;
    return arena_format(arena, "%s/%s", here, path + (strncmp(path, "./", 2) == 0 ? 2 : 0));
}

int setup_read_or_generate_root_password(const struct options *o, struct arena *arena,
                                         struct span *out)
{
    const char *file = option_text(o, "root-password-file");
    uint8_t random[PASSWORD_RANDOM_BYTES];
    struct buf b;
    if (!file) {
        char *digits = arena_zero(arena, 2 * sizeof(random) + 1);
        cipher_random(random, sizeof(random));
        hex_encode(span_of(random, sizeof(random)), digits);
        *out = span_of(digits, 2 * sizeof(random));
        return EXIT_DONE;
    }
    buf_open(&b, &cli_heap);
    int status = credentials_password(file, NULL, false, &b);
    *out = arena_take(arena, &b);
    if (status == EXIT_DONE && (!out->len || password_fits(*out) != ERR_OK || !utf8_valid(*out)))
        return cli_error(EXIT_USAGE, "%s: a password has 1 to %d bytes of UTF-8 text", file,
                         PASSWORD_BYTES_MAX);
    return status;
}

/* ---- addresses ---- */

static const char *address(const struct setup *s, const char *host, int64_t port)
{
    return arena_format(s->arena, strchr(host, ':') ? "[%s]:%lld" : "%s:%lld", host,
                        (long long)port);
}

/* True if `host` is "localhost" or a literal loopback address. Other names are not resolved,
 * because Debian resolves a machine's own name to a loopback address. */
bool setup_is_loopback(const char *host)
{
    return space_separated_list_contains("localhost ::1", host) ||
           (strncmp(host, "127.", 4) == 0 && !host[strspn(host, "0123456789.")]);
}

static int check_can_listen(const struct setup *s, const char *host, int64_t port)
{
    char why[TCP_WHY_MAX] = "the port must be 1 to 65535";
    struct tcp_address a;
    int fd;
    if (port < 1 || port > UINT16_MAX || tcp_parse(address(s, host, port), &a, NULL) != ERR_OK ||
        tcp_listen(&a, &fd, why) != ERR_OK)
        return cli_error(EXIT_REFUSED,
                         "this machine cannot listen on %s: %s. Check --advertise and --port; "
                         "behind NAT, add --bind",
                         address(s, host, port), why);
    tcp_unlisten(fd);
    return EXIT_DONE;
}

static const char *default_name(const struct setup *s, int64_t port)
{
    bool numeric = strchr(s->host, ':') || !s->host[strspn(s->host, "0123456789.")];
    int len = (int)(numeric ? strlen(s->host) : strcspn(s->host, "."));
    char *name = arena_format(s->arena, port == DEFAULT_PORT ? "%.*s" : "%.*s-%lld", len, s->host,
                              (long long)port);
    for (char *colon; (colon = strchr(name, ':')) != NULL;)
        *colon = '_';
    return name;
}

static int read_addresses(struct setup *s, int64_t ports[3])
{
    const char *bind = option_text(s->o, "bind");
    s->host = option_text(s->o, "advertise");
    if (!s->host || !enroll_is_valid_host(span_text(s->host)) ||
        space_separated_list_contains("0.0.0.0 ::", s->host))
        return cli_error(
            EXIT_USAGE,
            "%s: requires --advertise HOST, the name or IP address of this machine without a port",
            s->o->of->name);
    if (bind && !enroll_is_valid_host(span_text(bind)))
        return cli_error(EXIT_USAGE, "--bind requires an IP address without a port");
    ports[0] = s->client_port = option_number_or(s->o, "port", DEFAULT_PORT);
    int64_t base = ports[0] > UINT16_MAX ? UINT16_MAX : ports[0];
    ports[1] = s->peer_port = option_number_or(s->o, "peer-port", base + 1);
    ports[2] = option_number_or(s->o, "metrics-port", base + 2);
    if (ports[0] == ports[1] || ports[0] == ports[2] || ports[1] == ports[2])
        return cli_error(EXIT_USAGE, "--port, --peer-port and --metrics-port must differ");
    s->name = option_text_or(s->o, "name", default_name(s, ports[0]));
    if (!enroll_is_valid_member_name(span_text(s->name)))
        return cli_error(EXIT_USAGE, "--name requires 1 to %d letters, digits and . _ -",
                         ENROLL_NAME_MAX);
    s->peer = address(s, s->host, s->peer_port);
    s->client = arena_format(s->arena, "https://%s", address(s, s->host, ports[0]));
    return EXIT_DONE;
}

/* ---- settings ---- */

void setup_set_setting(struct setup *s, const char *name, const char *value)
{
    size_t i = 0;
    while (i < s->n_settings && strcmp(s->settings[i].name, name) != 0)
        i++;
    CHECK(i < SETUP_SETTINGS_MAX);
    s->settings[i] = (struct setting){ name, value };
    s->n_settings += i == s->n_settings;
}

const char *setup_get_setting(const struct setup *s, const char *name)
{
    for (const struct setting *one = s->settings; one < s->settings + s->n_settings; one++)
        if (strcmp(one->name, name) == 0)
            return one->value;
    return "";
}

static void set_defaults(struct setup *s, const int64_t ports[3])
{
    const char *any = strchr(s->host, ':') ? "::" : "0.0.0.0";
    const char *bind = option_text_or(s->o, "bind", setup_is_loopback(s->host) ? s->host : any);
    const char *member = setup_file_path(s, "tls/" ENROLL_MEMBER_FILE);
    setup_set_setting(s, "name", s->name);
    setup_set_setting(s, "data-dir", setup_file_path(s, "data"));
    setup_set_setting(s, "listen", address(s, bind, ports[0]));
    setup_set_setting(s, "advertise-client", s->client);
    setup_set_setting(s, "listen-peers", address(s, bind, ports[1]));
    setup_set_setting(s, "advertise-peer", s->peer);
    setup_set_setting(
        s, "listen-metrics",
        arena_format(s->arena, "http://%s",
                     address(s, setup_is_loopback(bind) ? bind : "127.0.0.1", ports[2])));
    setup_set_setting(s, "managed-tls-dir", setup_file_path(s, "tls"));
    setup_set_setting(s, "cert-file", member);
    setup_set_setting(s, "key-file", member);
    setup_set_setting(s, "peer-cert-file", member);
    setup_set_setting(s, "peer-key-file", member);
    setup_set_setting(s, "peer-trusted-ca-file", setup_file_path(s, "tls/" ENROLL_TRUST_FILE));
    setup_set_setting(s, "peer-cert-allowed-cn", TLS_MEMBER_NAME);
    setup_set_setting(s, "auto-compaction-retention", "24h");
    setup_set_setting(s, "backup-dir", setup_file_path(s, "backups"));
    if (option_given(s->o, "backup-url"))
        setup_set_setting(s, "backup-url", option_text(s->o, "backup-url"));
    if (option_flag(s->o, "backup-unencrypted"))
        setup_set_setting(s, "backup-unencrypted", "true");
    setup_set_setting(s, "audit-log", setup_file_path(s, "audit.log"));
}

static bool names_path(const char *name)
{
    const char *last = strrchr(name, '-');
    return (last && space_separated_list_contains("-file -dir", last)) ||
           space_separated_list_contains(
               "audit-log backup-command seal-command seal-key-file-previous sinks geo-map "
               "geo-database check-scripts",
               name);
}

static bool names_input(const char *name)
{
    return names_path(name) &&
           !space_separated_list_contains("data-dir managed-tls-dir backup-dir audit-log", name);
}

/* True for a file that need not exist yet: either the server reads it at each use, or systemd
 * provides it only while the service runs. */
static bool may_appear_later(const char *name, const char *path)
{
    return space_separated_list_contains("reference-vault-token-file seal-transit-token-file "
                                         "seal-transit-secret-id-file",
                                         name) ||
           span_starts(span_text(path), SPAN("/run/credentials/"));
}

/* Checks that a file named in a setting is usable. The server would notice only when it starts,
 * after the join token has been used. */
static int check_input_file(const char *name, const char *path)
{
    char why[CIPHER_WHY_MAX];
    uint8_t key[CIPHER_KEY];
    const char *last = strrchr(name, '-');
    if (!path[0] || path[0] == '~' || may_appear_later(name, path))
        return EXIT_DONE;
    if (space_separated_list_contains("seal-key-file seal-key-file-previous", name)) {
        enum err e = cipher_key_file(path, key, why);
        cipher_wipe(key, sizeof(key));
        return e == ERR_OK ? EXIT_DONE : cli_error(EXIT_USAGE, "--set %s: %s", name, why);
    }
    if ((last && strcmp(last, "-file") == 0 && access(path, R_OK) != 0) ||
        (space_separated_list_contains("seal-command backup-command", name) &&
         access(path, X_OK) != 0))
        return cli_error(EXIT_USAGE, "--set %s: %s: %s", name, path, strerror(errno));
    return EXIT_DONE;
}

static int check_output_file(const struct setup *s, const char *name, const char *path)
{
    const char *dir = dirname(arena_format(s->arena, "%s", path));
    struct stat st;
    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode))
        return cli_error(EXIT_USAGE, "--set %s: %s is a directory", name, path);
    if (strcmp(dir, s->dir) != 0 && access(path, W_OK) != 0 &&
        (errno != ENOENT || access(dir, W_OK) != 0))
        return cli_error(EXIT_USAGE, "--set %s: %s: %s", name, path, strerror(errno));
    return EXIT_DONE;
}

/* Checks that the server can write to the directory `path`. If it does not exist, checks its
 * nearest existing parent, because the server creates missing directories. */
static int check_output_dir(const struct setup *s, const char *name, const char *path)
{
    char *dir = arena_format(s->arena, "%s", path);
    while (access(arena_format(s->arena, "%s/", dir), W_OK) != 0) {
        if (errno != ENOENT)
            return cli_error(EXIT_USAGE, "--set %s: %s: %s", name, path, strerror(errno));
        dir = dirname(dir);
    }
    return EXIT_DONE;
}

/* Makes the files in log-outputs absolute, and checks that they can be written. */
static int resolve_log_outputs(const struct setup *s, const char **value)
{
    char *rest = arena_format(s->arena, "%s", *value);
    *value = "";
    for (const char *item; (item = strsep(&rest, ",")) != NULL;) {
        if (item[0] && item[0] != '~' &&
            !space_separated_list_contains("stderr stdout default systemd/journal", item)) {
            item = setup_absolute_path(item, s->arena);
            if (check_output_file(s, "log-outputs", item) != EXIT_DONE)
                return EXIT_USAGE;
        }
        *value = arena_format(s->arena, "%s%s%s", *value, item, rest ? "," : "");
    }
    return EXIT_DONE;
}

static int check_certificate_hosts(const struct setup *s, const char *hosts)
{
    char *rest = arena_format(s->arena, "%s", hosts);
    for (const char *host; (host = strsep(&rest, ",")) != NULL;)
        if (host[0] &&
            !enroll_is_valid_host(span_text(host + (strncmp(host, "*.", 2) == 0 ? 2 : 0))))
            return cli_error(EXIT_USAGE,
                             "--set managed-tls-hosts: \"%s\" is not a host name or IP address",
                             host);
    return EXIT_DONE;
}

/* Validates a setting's value in advance. The server itself would detect these errors only after it
 * has joined the cluster. */
static int check_value(const struct setup *s, const char *name, const char *value)
{
    if (strcmp(name, "managed-tls-hosts") == 0)
        return check_certificate_hosts(s, value);
    /* Skip files in the member's directory, because they have not been created yet. */
    if (span_starts(span_text(value), span_text(setup_file_path(s, ""))))
        return EXIT_DONE;
    if (strcmp(name, "audit-log") == 0 && value[0] == '/')
        return check_output_file(s, name, value);
    if (strcmp(name, "backup-dir") == 0 && value[0] == '/')
        return check_output_dir(s, name, value);
    return check_input_file(name, value);
}

static int check_settable(const char *name)
{
    static const struct {
        const char *names, *advice;
    } refused[] = {
        { "name data-dir advertise-peer advertise-client managed-tls-dir",
          "use --name, --dir and --advertise" },
        { "join auto-join initial-cluster config-file force-new-cluster await-region",
          "this command decides how the member starts" },
        { "initial-root-password-file", "use confman init --root-password-file" },
        { "listen-http", "contexts and join tokens need HTTP and gRPC at the same address" },
    };
    for (size_t i = 0; i < sizeof(refused) / sizeof(*refused); i++)
        if (space_separated_list_contains(refused[i].names, name))
            return cli_error(EXIT_USAGE, "--set cannot change %s; %s", name, refused[i].advice);
    return EXIT_DONE;
}

/* `len` is the length of the name in item `at`. */
static int check_set_once(const struct option_list *given, int at, size_t len)
{
    const char *item = given->items[at];
    for (int i = 0; i < at; i++)
        if (strncmp(given->items[i], item, len + 1) == 0 && strcmp(given->items[i], item) != 0)
            return cli_error(EXIT_USAGE,
                             "--set %.*s is given twice, with different values; give it once, and "
                             "separate the items of a list with commas",
                             (int)len, item);
    return EXIT_DONE;
}

static void warn_of_unmanaged_tls(const struct setup *s, const char *name, const char *value)
{
    if (space_separated_list_contains(
            "cert-file peer-cert-file peer-client-cert-file peer-trusted-ca-file", name) &&
        value[0] && !span_starts(span_text(value), span_text(setup_file_path(s, "tls/"))))
        cli_error(EXIT_DONE,
                  "warning: --set %s replaces a file that the cluster manages. Join tokens, the "
                  "context and other members trust only the cluster CA; to use your own CA, run "
                  "confman init --ca-cert",
                  name);
}

static int read_own_settings(struct setup *s)
{
    const struct option_list *given = option_list(s->o, "set");
    for (int i = 0; i < given->n; i++) {
        const char *item = given->items[i];
        size_t len = strspn(item, "abcdefghijklmnopqrstuvwxyz0123456789-");
        if (!len || item[len] != '=')
            return cli_error(EXIT_USAGE,
                             "--set requires NAME=VALUE; see confman server --help-all");
        const char *name = arena_text(s->arena, span_of(item, len)), *value = item + len + 1;
        if (check_settable(name) != EXIT_DONE || check_set_once(given, i, len) != EXIT_DONE)
            return EXIT_USAGE;
        if (strcmp(name, "log-outputs") == 0 && resolve_log_outputs(s, &value) != EXIT_DONE)
            return EXIT_USAGE;
        bool to_syslog = strcmp(name, "audit-log") == 0 && strcspn(value, ":") == 6 &&
                         span_starts(span_text(value), SPAN("syslog"));
        if (names_path(name) && value[0] && value[0] != '~' && !to_syslog)
            value = strcmp(value, "none") == 0 ? "" : setup_absolute_path(value, s->arena);
        if (check_value(s, name, value) != EXIT_DONE)
            return EXIT_USAGE;
        warn_of_unmanaged_tls(s, name, value);
        setup_set_setting(s, name, value);
        /* Any seal-* setting means that the user has configured a seal. The exception is
         * seal-key-file-previous, which only names an older key to try besides the current one. */
        if (value[0] && strncmp(name, "seal-", 5) == 0 &&
            strcmp(name, "seal-key-file-previous") != 0)
            s->own_seal = true;
    }
    return EXIT_DONE;
}

struct listeners {
    int fds[LISTENERS_MAX];
    size_t n;
};

static int try_listeners(const struct setup *s, const struct setting *one, struct listeners *held)
{
    char *rest = arena_format(s->arena, "%s", one->value), why[TCP_WHY_MAX];
    struct tcp_address a;
    for (char *item; held->n < LISTENERS_MAX && (item = strsep(&rest, ", ")) != NULL;) {
        if (!item[0])
            continue;
        if (tcp_parse(item, &a, NULL) != ERR_OK ||
            (!a.port[0] && strcmp(one->name, "listen-dns") == 0))
            return cli_error(EXIT_USAGE, "%s: %s is not HOST:PORT", one->name, item);
        /* Skip Unix sockets and privileged ports. This command may lack the permission to open
         * them, while the server has it when it runs as a system service. */
        if (strtol(a.port, NULL, 10) < UNPRIVILEGED_PORT_MIN)
            continue;
        enum err e = tcp_listen(&a, &held->fds[held->n], why);
        if (e == ERR_IO)
            return cli_error(EXIT_USAGE, "%s: %s; check the addresses in --set", one->name, why);
        /* An unresolved host name is not an error, because the server waits until it resolves. */
        held->n += e == ERR_OK;
    }
    return EXIT_DONE;
}

/* Checks that the member will listen on the port that it advertises to clients and to other
 * members. With --bind a mismatch is only a warning, because NAT may forward the advertised port to
 * the bound one. */
static int check_advertised_port(const struct setup *s, const struct setting *one, int64_t port)
{
    char *rest = arena_format(s->arena, "%s", one->value);
    struct tcp_address a;
    for (const char *item; (item = strsep(&rest, ", ")) != NULL;)
        if (strncmp(item, "http://", 7) != 0 && tcp_parse(item, &a, NULL) == ERR_OK &&
            strtol(a.port, NULL, 10) == port)
            return EXIT_DONE;
    bool nat = option_given(s->o, "bind");
    return cli_error(nat ? EXIT_DONE : EXIT_USAGE,
                     "%s--set %s has no TLS address with the advertised port %lld; choose the "
                     "ports with --port and --peer-port",
                     nat ? "warning: " : "", one->name, (long long)port);
}

/* Opens all listeners together, as the server will, to find addresses that collide. */
static int check_listeners(const struct setup *s)
{
    struct listeners held = { .n = 0 };
    int status = EXIT_DONE;
    for (size_t i = 0; i < s->n_settings && status == EXIT_DONE; i++) {
        const struct setting *one = &s->settings[i];
        if (space_separated_list_contains(SETUP_LISTENERS, one->name))
            status = try_listeners(s, one, &held);
        if (status == EXIT_DONE && strcmp(one->name, "listen") == 0)
            status = check_advertised_port(s, one, s->client_port);
        if (status == EXIT_DONE && strcmp(one->name, "listen-peers") == 0)
            status = check_advertised_port(s, one, s->peer_port);
    }
    while (held.n)
        tcp_unlisten(held.fds[--held.n]);
    return status;
}

/* Writes the settings file. Values are quoted as JSON strings, which are valid YAML scalars. */
static int write_settings(const struct setup *s)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    buf_format(&b, "# Written by confman %s. `confman server --help-all` lists the settings.\n",
               s->o->of->name);
    for (size_t i = 0; i < s->n_settings; i++) {
        buf_format(&b, "%s: ", s->settings[i].name);
        jsonw_open(&w, &b);
        jsonw_text(&w, span_text(s->settings[i].value));
        buf_u8(&b, '\n');
    }
    return setup_write_file(s, SETTINGS_FILE ".new", arena_take(s->arena, &b));
}

const char *setup_describe_logged_problem(const char *log, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    const char *name;
    json_t *line, *value;
    if (jsonr_read(span_of(log, strcspn(log, "\n")), &line, why) != ERR_OK)
        return NULL;
    const char *text = arena_format(arena, "%s", jsonr_get_string(line, "msg"));
    json_object_foreach(line, name, value)
    {
        if (json_is_string(value) && !space_separated_list_contains("level ts caller msg", name))
            text = arena_format(arena, "%s: %s", text, json_string_value(value));
    }
    json_decref(line);
    return text;
}

int setup_validate_settings(const struct setup *s, struct span seal_config)
{
    const char *const argv[] = { "confman", "__check-settings", "--config-file",
                                 setup_file_path(s, SETTINGS_FILE ".new"), NULL };
    struct buf output;
    struct process_filter f = { .path = PROCESS_SELF,
                                .argv = argv,
                                .input = seal_config,
                                .output = &output,
                                .output_max = 4096,
                                .timeout_ms = CHECK_TIMEOUT_MS };
    buf_open(&output, &cli_heap);
    enum err e = process_run_and_capture_output(&f);
    const char *logged =
        setup_describe_logged_problem(arena_take_text(s->arena, &output), s->arena);
    if (e != ERR_OK && logged)
        return cli_error(EXIT_USAGE, "%s%s", option_given(s->o, "set") ? "--set: " : "", logged);
    const char *line = strstr(f.why, ".new:"), *problem = line ? strchr(line, ' ') : NULL;
    return e == ERR_OK ? EXIT_DONE
                       : cli_error(EXIT_USAGE, "--set: %s", problem ? problem + 1 : f.why);
}

int setup_check_all_settings(const struct setup *s)
{
    int status = check_listeners(s);
    for (size_t i = 0; i < s->n_settings && status == EXIT_DONE; i++)
        status = check_value(s, s->settings[i].name, s->settings[i].value);
    if (status == EXIT_DONE)
        status = write_settings(s);
    return status == EXIT_DONE ? setup_validate_settings(s, SPAN_NONE) : status;
}

/* Returns the certificates in the file that a setting names, or nothing if it is not there yet. */
static struct span read_certificates(const struct setup *s, const char *name)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    if (access(setup_get_setting(s, name), R_OK) == 0)
        (void)door_file(setup_get_setting(s, name), &b);
    struct span found = b.len ? x509_extract_certs(buf_all(&b), s->arena) : SPAN_NONE;
    buf_close_wiped(&b);
    return found;
}

/* True if `chain` has no trusted certificate. A certificate is trusted if it is one of the CAs in
 * `cas`, or was signed by one of them. Returns false if `chain` or `cas` is empty. */
static bool is_untrusted(struct span chain, struct span cas, struct arena *arena)
{
    struct x509_cert_info info;
    for (struct span rest = chain; rest.len; rest = span_from(rest, 1))
        if (span_starts(rest, SPAN("-----BEGIN ")) &&
            (x509_parse_cert(rest, cas, arena, &info) ||
             x509_find_cert(cas, x509_fingerprint(rest, arena), arena).len))
            return false;
    return chain.len && cas.len;
}

int setup_validate_peer_certs(const struct setup *s, struct span cluster_cas)
{
    static const char *const names[] = { "peer-cert-file", "peer-client-cert-file" };
    struct span own_cas = read_certificates(s, "peer-trusted-ca-file");
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        struct span chain = read_certificates(s, names[i]);
        bool here = is_untrusted(chain, own_cas, s->arena);
        if (here || is_untrusted(chain, cluster_cas, s->arena))
            return cli_error(
                EXIT_USAGE,
                "%s: members could not connect, because %s peer-trusted-ca-file lacks the CA of "
                "%s. Correct --set, and run the command again with the same --dir",
                s->o->of->name, here ? "this member's" : "the cluster's", names[i]);
    }
    return EXIT_DONE;
}

/* Unsets the environment variables that configure a confman server. Otherwise a server that this
 * command starts would inherit them, and might use other data than the new member's. */
static void clear_server_variables(struct arena *arena)
{
    for (char **entry = environ; *entry;) {
        const char *name = arena_text(arena, span_of(*entry, strcspn(*entry, "=")));
        bool clear = strncmp(name, "CONFMAN_", 8) == 0 && strchr(*entry, '=') &&
                     !space_separated_list_contains(
                         "CONFMAN_CONTEXT CONFMAN_CONTEXTS CONFMAN_SEAL_TRANSIT_TOKEN "
                         "CONFMAN_BACKUP_ACCESS_KEY_ID CONFMAN_BACKUP_SECRET_ACCESS_KEY "
                         "CONFMAN_BACKUP_SESSION_TOKEN",
                         name);
        entry = clear && unsetenv(name) == 0 ? environ : entry + 1;
    }
    unsetenv("NOTIFY_SOCKET");
}

/* ---- the directory ---- */

int setup_write_file(const struct setup *s, const char *file, struct span text)
{
    const char *path = setup_file_path(s, file);
    return cli_replace_file(path, text)
               ? EXIT_DONE
               : cli_error(EXIT_REFUSED, "%s cannot be written: %s", path, strerror(errno));
}

static int remove_entry(const char *path, const struct stat *s, int type, struct FTW *walk)
{
    (void)s, (void)type, (void)walk;
    return remove(path);
}

/* True for a temporary file FILE.XXXXXX, which may hold the seal key. Such a file is left if the
 * command is killed in setup_write_file. */
static bool is_temporary(const struct setup *s, const char *name)
{
    const char *dot = strrchr(name, '.');
    return dot && strlen(dot) == strlen(".XXXXXX") &&
           space_separated_list_contains("seal.key " SETTINGS_FILE ".new",
                                         arena_text(s->arena, span_of(name, (size_t)(dot - name))));
}

static void remove_if_temporary(void *context, const char *name)
{
    if (is_temporary(context, name))
        (void)unlink(setup_file_path(context, name));
}

static const char *const own_files[] = { "data",
                                         "data.restore",
                                         "tls",
                                         "seal.key",
                                         "audit.log",
                                         "setup.log",
                                         SETUP_FETCHED_FILE,
                                         (SETTINGS_FILE ".new") };

static bool remove_own_files(struct setup *s)
{
    bool good = file_list(s->dir, remove_if_temporary, s) == ERR_OK;
    for (size_t i = 0; i < sizeof(own_files) / sizeof(*own_files); i++)
        if (nftw(setup_file_path(s, own_files[i]), remove_entry, 8, FTW_DEPTH | FTW_PHYS) &&
            errno != ENOENT)
            good = false;
    return good;
}

/* Refuses the input file `path` if remove_own_files would delete it. `path` may be NULL. `exempt`
 * lists the files whose deletion is acceptable, as paths relative to the member's directory. */
static int check_is_kept(const struct setup *s, const char *path, const char *exempt)
{
    char dir[PATH_MAX], real[PATH_MAX];
    if (!path || !realpath(path, real) || !realpath(s->dir, dir) ||
        !span_starts(span_text(real), arena_format_span(s->arena, "%s/", dir)))
        return EXIT_DONE;
    const char *name = real + strlen(dir) + 1;
    bool removed = is_temporary(s, name);
    for (size_t i = 0; i < sizeof(own_files) / sizeof(*own_files); i++)
        removed = removed || span_is(span_of(name, strcspn(name, "/")), own_files[i]);
    if (!removed || space_separated_list_contains(exempt, name))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE,
                     "%s would be deleted with the files of an earlier attempt; move it out of %s "
                     "and run the command again",
                     path, s->dir);
}

static int check_inputs_are_kept(const struct setup *s)
{
    static const char *const options[] = { "seal-key",           "restore", "share-file",
                                           "root-password-file", "ca-cert", "ca-key",
                                           "token-file",         "cert",    "key" };
    static const char recreated[] = "tls/" ENROLL_MEMBER_FILE " tls/" ENROLL_TRUST_FILE;
    int status = EXIT_DONE;
    for (size_t i = 0; i < sizeof(options) / sizeof(*options) && status == EXIT_DONE; i++)
        status = check_is_kept(s, option_text_if_declared(s->o, options[i]), "");
    for (size_t i = 0; i < s->n_settings && status == EXIT_DONE; i++)
        if (names_input(s->settings[i].name))
            status = check_is_kept(s, s->settings[i].value, recreated);
    return status;
}

struct contents {
    bool settings, pending, other;
};

static void note_entry(void *context, const char *name)
{
    struct contents *c = context;
    c->settings = c->settings || strcmp(name, SETTINGS_FILE) == 0;
    c->pending = c->pending || strcmp(name, SETTINGS_FILE ".new") == 0;
    bool half_written = span_starts(span_text(name), SPAN(SETTINGS_FILE ".new."));
    c->other = c->other || !(half_written ||
                             space_separated_list_contains(". .. lost+found " MARKER_FILE, name));
}

/* Fails if the directory is not empty, except when it holds the files of an interrupted setup. Such
 * a setup leaves both of these files:
 * - the marker file "unfinished"
 * - the pending settings file, which is written first and removed last
 *
 * The marker alone is not enough evidence, because a failed join removes its other files but keeps
 * the marker. */
static int check_unused(const struct setup *s)
{
    struct contents c = { 0 };
    enum err e = file_list(s->dir, note_entry, &c);
    if (e != ERR_OK && e != ERR_NOT_FOUND)
        return cli_error(EXIT_REFUSED, "%s; check --dir", file_why());
    if (c.settings)
        return cli_error(EXIT_REFUSED,
                         "%s is in use: a member is already set up there. Start it with confman "
                         "server --config %s, or give another --dir. To replace that member, "
                         "first empty the directory; see docs/runbooks/lost-member.md",
                         s->dir, setup_file_path(s, SETTINGS_FILE));
    if (c.other && !(c.pending && access(setup_file_path(s, MARKER_FILE), F_OK) == 0))
        return cli_error(EXIT_REFUSED, "%s is in use: it is not empty. Give another --dir", s->dir);
    return EXIT_DONE;
}

static int claim_directory(struct setup *s)
{
    s->made_dir = access(s->dir, F_OK) != 0;
    if (file_make_dir(s->dir) != ERR_OK)
        return cli_error(EXIT_REFUSED, "%s; run it as root, or give another --dir", file_why());
    enum err e = file_open(setup_file_path(s, MARKER_FILE), FILE_LOCK, &s->marker);
    if (e == ERR_LOCKED)
        return cli_error(EXIT_REFUSED, "%s is in use by another confman init or join", s->dir);
    if (e != ERR_OK)
        return cli_error(EXIT_REFUSED, "%s; run it as root, or give another --dir", file_why());
    /* Check again, because another command may have set up the directory before this one got the
     * lock. */
    int status = check_unused(s);
    if (status != EXIT_DONE)
        setup_unlock_dir_and_clean_up_on_error(s, EXIT_DONE, false);
    return status;
}

/* Waits until the temporary server of a killed `confman init` has exited. It writes a checkpoint as
 * it stops, which must not end up in the new data directory. Returns false if it keeps running. */
static bool await_earlier_server(const struct setup *s)
{
    for (int waited_ms = 0; waited_ms < CHECK_TIMEOUT_MS; waited_ms += LOCK_POLL_MS) {
        struct file *lock;
        enum err e = file_open(setup_file_path(s, "data/LOCK"), FILE_LOCK, &lock);
        if (e == ERR_OK)
            file_close(lock);
        if (e != ERR_LOCKED)
            return true;
        if (!waited_ms)
            cli_error(EXIT_DONE, "waiting for the server of an earlier attempt to stop");
        nanosleep(&(struct timespec){ .tv_nsec = LOCK_POLL_MS * 1000000L }, NULL);
    }
    return false;
}

static int prepare_directory(struct setup *s)
{
    if (!remove_own_files(s))
        return cli_error(EXIT_REFUSED, "the files of an earlier attempt in %s cannot be removed",
                         s->dir);
    int status = write_settings(s);
    if (status == EXIT_DONE && file_make_dir(setup_file_path(s, "tls")) != ERR_OK)
        return cli_error(EXIT_REFUSED, "%s", file_why());
    bool has_own = option_given(s->o, "set") || option_given(s->o, "backup-url");
    return status == EXIT_DONE && has_own ? setup_validate_settings(s, SPAN_NONE) : status;
}

int setup_validate_options_and_lock_dir(struct setup *s, const struct options *o,
                                        struct arena *arena)
{
    int64_t ports[3] = { 0 };
    *s = (struct setup){ .o = o, .arena = arena };
    s->dir = setup_absolute_path(option_text_or(o, "dir", SETUP_DEFAULT_DIR), arena);
    for (size_t len = strlen(s->dir); len > 1 && s->dir[len - 1] == '/'; len--)
        s->dir = arena_text(arena, span_of(s->dir, len - 1));
    int status = read_addresses(s, ports);
    if (status != EXIT_DONE)
        return status;
    set_defaults(s, ports);
    clear_server_variables(arena);
    status = read_own_settings(s);
    if (status == EXIT_DONE)
        status = check_unused(s);
    if (status == EXIT_DONE)
        status = check_inputs_are_kept(s);
    for (int i = 0; i < 3 && status == EXIT_DONE; i++)
        status = check_can_listen(s, option_text_or(o, "bind", s->host), ports[i]);
    if (status == EXIT_DONE && option_given(o, "set"))
        status = check_listeners(s);
    if (status == EXIT_DONE)
        status = claim_directory(s);
    if (status != EXIT_DONE)
        return status;
    if (!await_earlier_server(s)) {
        file_close(s->marker);
        return cli_error(EXIT_REFUSED, "%s is in use by a server; stop it and try again", s->dir);
    }
    uint64_t size = 0;
    status = prepare_directory(s);
    if (status != EXIT_DONE)
        setup_unlock_dir_and_clean_up_on_error(s, status,
                                               file_size(s->marker, &size) == ERR_OK && size);
    return status;
}

/* Warns if a setting names a missing input file inside the member's directory. check_value does not
 * check files there. A missing file is not an error, because the user cannot put files into that
 * directory until the setup has finished. */
static void warn_of_missing_inputs(const struct setup *s)
{
    for (const struct setting *one = s->settings; one < s->settings + s->n_settings; one++)
        if (names_input(one->name) && !may_appear_later(one->name, one->value) &&
            span_starts(span_text(one->value), span_text(setup_file_path(s, ""))) &&
            access(one->value, F_OK) != 0)
            cli_error(EXIT_DONE,
                      "warning: --set %s: %s does not exist; create it before you start the member",
                      one->name, one->value);
}

int setup_write_settings_file(struct setup *s)
{
    warn_of_missing_inputs(s);
    int status = write_settings(s);
    if (status == EXIT_DONE &&
        (file_sync_dir(setup_file_path(s, "tls")) != ERR_OK || file_sync_dir(s->dir) != ERR_OK ||
         file_rename(setup_file_path(s, SETTINGS_FILE ".new"), setup_file_path(s, SETTINGS_FILE)) !=
             ERR_OK))
        return cli_error(EXIT_REFUSED, "%s", file_why());
    if (status == EXIT_DONE && file_sync_dir(s->dir) != ERR_OK)
        cli_error(EXIT_DONE, "warning: %s", file_why());
    return status;
}

void setup_unlock_dir_and_clean_up_on_error(struct setup *s, int exit_status, bool resumable)
{
    bool clean = exit_status == EXIT_DONE || (remove_own_files(s) && !resumable);
    if (clean)
        (void)unlink(setup_file_path(s, MARKER_FILE));
    if (exit_status != EXIT_DONE && s->made_dir)
        (void)rmdir(s->dir);
    file_close(s->marker);
}

/* ---- storing the CLI context and printing the summary ---- */

/* Returns the name for the new CLI context. An existing context's name is reused only if that
 * context uses this directory's CA file. Otherwise a number is appended to the name. */
static const char *choose_context_name(const struct setup *s, const struct contexts *all,
                                       const char *cacert)
{
    const char *name = s->name;
    for (int i = 2;; i++) {
        const json_t *other = json_object_get(all->all, name);
        if (!other || span_is(jsonr_get_text(other, "cacert"), cacert))
            return name;
        name = arena_format(s->arena, "%.50s-%d", s->name, i);
    }
}

/* Stores the CLI context for the new member. Only the local member becomes the context's endpoint.
 * The other members go into the context's member list, which is safer: unlike endpoints, it is
 * refreshed at each login and checked against the cluster ID. */
void setup_store_cli_context(struct setup *s, const char *members, const char *cluster,
                             const char *password_file)
{
    struct contexts all;
    struct context one = { .endpoint = s->client,
                           .members = members,
                           .cluster = cluster,
                           .cacert = setup_file_path(s, "tls/" ENROLL_TRUST_FILE),
                           .user = "root",
                           .password_file = password_file };
    bool good = contexts_open(&all, true, s->arena) == EXIT_DONE;
    if (good) {
        one.name = choose_context_name(s, &all, one.cacert);
        /* Switch to the new context if there is no current context. Also switch if the current
         * context uses this directory's CA file, because it then belongs to an earlier member that
         * this setup has replaced. */
        const char *current = json_string_value(json_object_get(all.root, "current"));
        if (!current ||
            span_is(jsonr_get_text(json_object_get(all.all, current), "cacert"), one.cacert))
            json_object_set_new(all.root, "current", json_string(one.name));
        s->context_is_current = strcmp(contexts_current_name(&all), one.name) == 0;
        good = contexts_put(&all, &one) && contexts_save(&all, s->arena) == EXIT_DONE;
    }
    contexts_close(&all);
    s->context = good ? one.name : NULL;
    if (!good)
        cli_error(EXIT_DONE,
                  "warning: no context was stored; use --endpoint %s --cacert %s --user root",
                  s->client, one.cacert);
}

void setup_print_summary(const struct setup *s)
{
    if (s->copied)
        printf("Settings copied from the cluster: %s.\n", s->copied);
    printf("Start the member with:\n  confman server --config %s\n",
           setup_file_path(s, SETTINGS_FILE));
    if (strcmp(s->dir, SETUP_DEFAULT_DIR) == 0)
        puts("or as a service:\n  systemctl enable --now confman");
    printf("Its web UI is then at %s/ui/\n", s->client);
    if (s->context && s->context_is_current)
        printf("The command line now uses the context %s.\n", s->context);
    else if (s->context)
        printf("To use this cluster from the command line:\n  confman context use %s\n",
               s->context);
}

void setup_write_summary_json(const struct setup *s, struct jsonw *w)
{
    jsonw_put_string(w, "name", s->name);
    jsonw_put_string(w, "config", setup_file_path(s, SETTINGS_FILE));
    jsonw_put_string(w, "endpoint", s->client);
    jsonw_put_string(w, "cacert", setup_file_path(s, "tls/" ENROLL_TRUST_FILE));
    jsonw_put_string_if_set(w, "context", s->context);
}
