/* `confman init`: creates the first member of a secure cluster. It runs a temporary server that
 * listens only on Unix sockets in a private directory, and sets it up through the usual API.
 * `confman join` prepares the first member of a region in the same way. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/door.h"
#include "cli/message.h"
#include "core/enroll/enroll.h"
#include "io/cipher/cipher.h"
#include "io/process/process.h"
#include "io/tls/tls.h"

enum {
    POLL_MS = 20,
    WAIT_S = 60,
    LOG_POLL_MS = 1000,
    RESTORE_WAIT_S = 3600,
    REQUEST_TIMEOUT_S = 30,
    LOG_TAIL_BYTES = 1500
};

struct init {
    struct setup setup;
    struct arena *arena;
    const char *backup; /* the file to restore, or NULL */
    struct buf shares;  /* the key shares that unseal the backup, one per line */
    struct span password, ca_request, token_request;
    /* Makes the cluster and member IDs differ from an earlier cluster's. */
    const char *cluster_token;
    char sockets[32];     /* private directory for the temporary server's Unix sockets */
    int server;           /* the temporary server's process ID, or 0 */
    size_t relayed_bytes; /* how much of the server's log has been printed */
    struct options client;
    json_t *token; /* the server's response to the request for a join token */
};

static const char *random_hex(struct arena *arena)
{
    uint64_t random[2];
    cipher_random(random, sizeof(random));
    return arena_format(arena, "%016llx%016llx", (unsigned long long)random[0],
                        (unsigned long long)random[1]);
}

/* ---- the temporary server ---- */

static int report_log(const struct init *x, const char *what)
{
    struct buf log;
    buf_open(&log, &cli_heap);
    (void)door_file(setup_file_path(&x->setup, "setup.log"), &log);
    size_t start = log.len > LOG_TAIL_BYTES ? log.len - LOG_TAIL_BYTES : 0;
    cli_error(EXIT_REFUSED, "%s: %s%s", x->setup.o->of->name, what,
              log.len ? "; the end of the log:" : "");
    fprintf(stderr, "%.*s", SPAN_ARG(span_from(buf_all(&log), start)));
    buf_close(&log);
    return EXIT_REFUSED;
}

static bool is_for_temporary_server(const char *name)
{
    return space_separated_list_contains(
               "name data-dir advertise-client advertise-peer audit-log bcrypt-cost "
               "store-bytes-max hold-level settings-for-copy",
               name) ||
           strncmp(name, "seal-", 5) == 0 || strncmp(name, "managed-tls-", 12) == 0;
}

static int start_server(struct init *x)
{
    const struct setup *s = &x->setup;
    char *argv[SETUP_SETTINGS_MAX + 8] = { "confman", "server", "--log-level=warn" };
    size_t n = 3;
    snprintf(x->sockets, sizeof(x->sockets), "/tmp/confman-XXXXXX");
    if (!mkdtemp(x->sockets)) {
        x->sockets[0] = 0;
        return cli_error(EXIT_REFUSED, "%s: /tmp cannot be written: %s", x->setup.o->of->name,
                         strerror(errno));
    }
    x->client = (struct options){ .of = s->o->of,
                                  .endpoint = arena_format(x->arena, "unix:%s/client", x->sockets),
                                  .token = "",
                                  .timeout_ms = REQUEST_TIMEOUT_S * 1000 };
    argv[n++] = arena_format(x->arena, "--listen=%s", x->client.endpoint);
    argv[n++] = arena_format(x->arena, "--listen-peers=unix:%s/peer", x->sockets);
    argv[n++] = arena_format(x->arena, "--initial-cluster=%s=%s", s->name, s->peer);
    argv[n++] = arena_format(x->arena, "--initial-cluster-token=%s", x->cluster_token);
    for (const struct setting *one = s->settings; one < s->settings + s->n_settings; one++)
        if (is_for_temporary_server(one->name))
            argv[n++] = arena_format(x->arena, "--%s=%s", one->name, one->value);
    if (process_start(argv, setup_file_path(s, "setup.log"), &x->server) == ERR_OK)
        return EXIT_DONE;
    x->server = 0;
    return cli_error(EXIT_REFUSED, "%s: no server can be started: %s", x->setup.o->of->name,
                     strerror(errno));
}

/* Stops the temporary server and returns an exit status. A SIGINT or SIGTERM that has arrived
 * counts as a failure. */
static int stop_server(struct init *x)
{
    int status = EXIT_DONE, how = 0, id;
    if (x->server) {
        process_end(x->server);
        while ((id = process_wait(&how)) >= 0 && id != x->server)
            status = id ? status : cli_error(EXIT_REFUSED, "%s: interrupted", x->setup.o->of->name);
    }
    if (x->sockets[0]) {
        (void)unlink(arena_format(x->arena, "%s/client", x->sockets));
        (void)unlink(arena_format(x->arena, "%s/peer", x->sockets));
        (void)rmdir(x->sockets);
    }
    return how ? report_log(x, "the server did not stop cleanly") : status;
}

static int request(struct init *x, const char *method, const char *route, struct span body,
                   json_t **out)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, route);
    int status = door_read(&x->client, method, &path, body, out);
    buf_close(&path);
    return status;
}

static bool is_unsealed(struct init *x)
{
    json_t *seal;
    bool open = request(x, "GET", "/v1/seal", SPAN_NONE, &seal) == EXIT_DONE &&
                json_is_false(json_object_get(seal, "sealed"));
    json_decref(seal);
    return open;
}

static bool is_ready(struct init *x)
{
    struct span answer;
    struct client *c = client_open(&x->client);
    bool ready = c && client_http(c, "GET", "/health/ready", SPAN_NONE, &answer) == EXIT_DONE;
    if (c)
        client_close(c);
    return ready;
}

static bool has_certificate(struct init *x)
{
    return access(setup_file_path(&x->setup, "tls/" ENROLL_MEMBER_FILE), F_OK) == 0;
}

/* Prints what the server has logged since the last call. Returns true if the log says that the
 * server is out of space. */
static bool relay_log(struct init *x)
{
    struct buf log;
    buf_open(&log, &cli_heap);
    (void)door_file(setup_file_path(&x->setup, "setup.log"), &log);
    buf_u8(&log, 0);
    const char *text = (const char *)log.data;
    bool full = strstr(text, "\"no space: ") != NULL;
    if (!full && log.len - 1 > x->relayed_bytes)
        fprintf(stderr, "confman: %s: waiting for the server, which logs:\n%s",
                x->setup.o->of->name, text + x->relayed_bytes);
    x->relayed_bytes = log.len - 1;
    buf_close(&log);
    return full;
}

static int await(struct init *x, bool (*condition)(struct init *x), const char *otherwise)
{
    int id, how;
    int64_t wait_s = x->backup && condition == is_ready ? RESTORE_WAIT_S : WAIT_S;
    for (int64_t waited_ms = 0; waited_ms < wait_s * 1000; waited_ms += POLL_MS) {
        bool hushed = cli_mute_errors(true), met = condition(x);
        cli_mute_errors(hushed);
        if (met)
            return EXIT_DONE;
        if (process_reap(&id, &how) && id == x->server) {
            x->server = 0;
            return report_log(x, "the server has stopped");
        }
        if ((waited_ms + POLL_MS) % LOG_POLL_MS == 0 && relay_log(x))
            return report_log(x, "there is not enough space; check the disk of --dir and the "
                                 "setting store-bytes-max");
        if (nanosleep(&(struct timespec){ .tv_nsec = POLL_MS * 1000000L }, NULL) != 0)
            break;
    }
    return report_log(x, otherwise);
}

/* ---- the steps ---- */

static int call_auth(struct init *x, const char *method, struct buf *message)
{
    struct span answer;
    int status = grpc_once(&x->client, arena_format(x->arena, "/etcdserverpb.Auth/%s", method),
                           message, x->arena, &answer);
    buf_reset(message);
    return status;
}

static int enable_authentication(struct init *x)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    pb_auth_user_add_request_encode(
        &(struct pb_auth_user_add_request){ .name = SPAN("root"), .password = x->password }, &b);
    int status = call_auth(x, "UserAdd", &b);
    pb_auth_role_add_request_encode(&(struct pb_auth_role_add_request){ .name = SPAN("root") }, &b);
    if (status == EXIT_DONE)
        status = call_auth(x, "RoleAdd", &b);
    pb_auth_user_grant_role_request_encode(
        &(struct pb_auth_user_grant_role_request){ .user = SPAN("root"), .role = SPAN("root") },
        &b);
    if (status == EXIT_DONE)
        status = call_auth(x, "UserGrantRole", &b);
    if (status == EXIT_DONE)
        status = call_auth(x, "AuthEnable", &b);
    buf_close_wiped(&b);
    return status;
}

/* Creates the account that --dns-user names by default. It has no key, so nobody can log in. */
static int create_dns_user(struct init *x)
{
    json_t *role = NULL, *account = NULL;
    int status =
        request(x, "PUT", "/v1/roles/dns",
                SPAN("{\"grants\":[{\"services\":\"default\",\"verbs\":[\"read\"]}]}"), &role);
    if (status == EXIT_DONE)
        status =
            request(x, "PUT", "/v1/service-accounts/dns", SPAN("{\"roles\":[\"dns\"]}"), &account);
    json_decref(role);
    json_decref(account);
    return status;
}

static int create_cluster(struct init *x)
{
    json_t *ca = NULL;
    int status = await(x, is_unsealed, "the seal did not open; check its settings");
    if (status == EXIT_DONE)
        status = request(x, "POST", "/v1/cluster/ca", x->ca_request, &ca);
    json_decref(ca);
    if (status == EXIT_DONE)
        status = await(x, has_certificate, "the member's certificate was not written");
    if (status == EXIT_DONE)
        status = request(x, "POST", "/v1/cluster/tokens", x->token_request, &x->token);
    if (status == EXIT_DONE)
        status = create_dns_user(x);
    return status == EXIT_DONE ? enable_authentication(x) : status;
}

static int create_seal_key(struct init *x)
{
    char why[CIPHER_WHY_MAX];
    const char *path = setup_file_path(&x->setup, "seal.key");
    const char *given = option_text(x->setup.o, "seal-key");
    struct buf key;
    x->setup.own_seal = x->setup.own_seal || x->shares.len;
    if (x->setup.own_seal)
        return given ? cli_error(EXIT_USAGE,
                                 "init: give --seal-key or the settings of a seal, not both")
                     : EXIT_DONE;
    if (!given && x->backup)
        return cli_error(EXIT_USAGE, "init: --restore needs the backup's seal key; give "
                                     "--seal-key FILE, --share-file FILE, or the seal's "
                                     "settings with --set");
    setup_set_setting(&x->setup, "seal-key-file", path);
    if (!given)
        return cipher_make_key_file(path, why) == ERR_OK ? EXIT_DONE
                                                         : cli_error(EXIT_REFUSED, "init: %s", why);
    buf_open(&key, &cli_heap);
    int status = door_file(given, &key);
    if (status == EXIT_DONE)
        status = setup_write_file(&x->setup, "seal.key", buf_all(&key));
    buf_close_wiped(&key);
    return status;
}

/* Runs another confman command, and returns its exit status, or -1. */
static int run_child(const struct init *x, char *const argv[])
{
    int id, how;
    if (process_start(argv, setup_file_path(&x->setup, "setup.log"), &id) != ERR_OK)
        return -1;
    if (process_wait(&how) == id)
        return how;
    process_end(id);
    (void)process_wait(&how);
    return -1;
}

/* Prints the warnings of `snapshot restore`. Its other output is dropped, because it describes next
 * steps that do not apply to `confman init`. */
static void relay_warnings(const struct init *x)
{
    static const char *const starts[] = { "warning: ", "The backup has ", "To revoke " };
    struct buf log;
    buf_open(&log, &cli_heap);
    (void)door_file(setup_file_path(&x->setup, "setup.log"), &log);
    const char *line = arena_take_text(x->arena, &log);
    for (size_t len; *line; line += len + (line[len] != 0)) {
        len = strcspn(line, "\n");
        for (size_t i = 0; i < sizeof(starts) / sizeof(*starts); i++)
            if (strncmp(line, starts[i], strlen(starts[i])) == 0)
                fprintf(stderr, "%.*s\n", (int)len, line);
    }
}

/* Appends the settings that open a backup to a command line that has `n` words. */
static void add_seal_settings(const struct init *x, char **argv, size_t n)
{
    const struct setup *s = &x->setup;
    for (const struct setting *one = s->settings; one < s->settings + s->n_settings; one++)
        if (strncmp(one->name, "seal-", 5) == 0 || strcmp(one->name, "backup-unencrypted") == 0)
            argv[n++] = arena_format(x->arena, "--%s=%s", one->name, one->value);
}

/* Downloads and decrypts the backup if necessary, so that all later steps read the same file. */
static int fetch_backup(const struct init *x, char **path)
{
    char *fetched = arena_format(x->arena, "%s", setup_file_path(&x->setup, SETUP_FETCHED_FILE));
    char *argv[SETUP_SETTINGS_MAX + 6] = { "confman", "__fetch-backup",
                                           arena_format(x->arena, "%s", x->backup), fetched,
                                           "--share-file=-" };
    struct buf output;
    struct process_filter f = { .path = PROCESS_SELF,
                                .argv = (const char *const *)argv,
                                .input = x->shares.len ? buf_all(&x->shares) : SPAN(""),
                                .output = &output,
                                .output_max = PROCESS_INPUT_MAX,
                                .timeout_ms = INT64_MAX };
    if (f.input.len > PROCESS_INPUT_MAX)
        return cli_error(EXIT_USAGE, "init: --share-file is too long; give one share on each line");
    add_seal_settings(x, argv, 5);
    buf_open(&output, &cli_heap);
    enum err e = process_run_and_capture_output(&f);
    fputs(arena_take_text(x->arena, &output), stderr);
    *path = access(fetched, F_OK) == 0
                ? fetched
                : arena_format(x->arena, "%s", setup_absolute_path(x->backup, x->arena));
    return e == ERR_OK ? EXIT_DONE : cli_error(EXIT_REFUSED, "init: the backup cannot be opened");
}

/* Restores the backup. A few damaged records do not stop the restore.
 *
 * The member will have to decrypt the CA key to get its certificate. So this first runs `snapshot
 * verify`, to check that the backup can be unsealed. It skips that step if the user gave unseal key
 * shares, which the server checks later. */
static int restore_backup(const struct init *x, char *backup)
{
    const struct setup *s = &x->setup;
    char *verify[SETUP_SETTINGS_MAX + 5] = { "confman", "snapshot", "verify", backup };
    char *restore[] = { "confman",
                        "snapshot",
                        "restore",
                        backup,
                        arena_format(x->arena, "--data-dir=%s", setup_file_path(s, "data")),
                        arena_format(x->arena, "--name=%s", s->name),
                        arena_format(x->arena, "--initial-cluster=%s=%s", s->name, s->peer),
                        arena_format(x->arena, "--initial-cluster-token=%s", x->cluster_token),
                        option_flag(s->o, "copy") ? "--copy" : NULL,
                        NULL };
    add_seal_settings(x, verify, 4);
    int verified = x->shares.len ? EXIT_DONE : run_child(x, verify);
    if (verified != EXIT_DONE && verified != EXIT_REFUSED)
        return report_log(x, "the backup cannot be opened with this seal. If the key was replaced "
                             "since, add --set seal-key-file-previous=OLD_FILE");
    /* `snapshot verify` and `snapshot restore` write to the same log file, and report the same
     * problems. To avoid printing each problem twice, read the first command's log into memory and
     * delete the file before the second command runs. */
    const char *log = setup_file_path(s, "setup.log");
    struct buf verify_log;
    buf_open(&verify_log, &cli_heap);
    if (verified != EXIT_DONE)
        (void)door_file(log, &verify_log);
    struct span unusable = arena_take(x->arena, &verify_log);
    (void)unlink(log);
    if (run_child(x, restore) != EXIT_DONE)
        return report_log(x, "the backup cannot be restored");
    if (verified != EXIT_DONE)
        fprintf(stderr, "confman: init: warning: the backup failed verification:\n%.*s",
                SPAN_ARG(unusable));
    relay_warnings(x);
    (void)unlink(log);
    return EXIT_DONE;
}

static int send_share(struct init *x, struct span share, bool *unsealed)
{
    struct buf b;
    struct jsonw w;
    json_t *answer = NULL;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "share", share);
    jsonw_object_end(&w);
    int status = request(x, "POST", "/v1/seal/unseal", buf_all(&b), &answer);
    *unsealed = json_is_false(json_object_get(answer, "sealed"));
    json_decref(answer);
    buf_close_wiped(&b);
    return status;
}

static int unseal_with_shares(struct init *x)
{
    int status = EXIT_DONE;
    bool unsealed = false;
    for (struct span rest = buf_all(&x->shares); rest.len && status == EXIT_DONE && !unsealed;) {
        size_t len = 0;
        while (len < rest.len && rest.data[len] > ' ')
            len++;
        if (len)
            status = send_share(x, span_of(rest.data, len), &unsealed);
        rest = span_from(rest, len ? len : 1);
    }
    return unsealed
               ? status
               : cli_error(EXIT_REFUSED, "init: --share-file does not open the backup's seal; give "
                                         "enough of the shares that were current when it was made");
}

static int try_certificate(struct init *x)
{
    char why[TLS_WHY_MAX];
    struct buf member, trusted;
    buf_open(&member, &cli_heap);
    buf_open(&trusted, &cli_heap);
    int status = door_file(setup_file_path(&x->setup, "tls/" ENROLL_MEMBER_FILE), &member);
    if (status == EXIT_DONE)
        status = door_file(setup_file_path(&x->setup, "tls/" ENROLL_TRUST_FILE), &trusted);
    if (status == EXIT_DONE &&
        !tls_test_handshake_with_cert(buf_all(&member), buf_all(&trusted), why))
        status = cli_error(EXIT_REFUSED,
                           "init: TLS does not work with the backup's CA (%s), so the member "
                           "would not start; see docs/runbooks/expired-ca.md",
                           why);
    buf_close_wiped(&member);
    buf_close(&trusted);
    return status;
}

static int resume_cluster(struct init *x)
{
    json_t *trust;
    bool hushed = cli_mute_errors(true);
    int status = request(x, "GET", "/v1/cluster/trust", SPAN_NONE, &trust);
    cli_mute_errors(hushed);
    json_decref(trust);
    if (status != EXIT_DONE)
        return cli_error(EXIT_REFUSED,
                         "init: the backup has no cluster CA; it is from a cluster that init "
                         "did not create, or from a removed region. Use confman snapshot restore");
    if (x->shares.len && unseal_with_shares(x) != EXIT_DONE)
        return EXIT_REFUSED;
    status = await(x, has_certificate, "the member's certificate was not written");
    return status == EXIT_DONE ? try_certificate(x) : status;
}

static int read_shares(struct init *x)
{
    const char *file = option_text(x->setup.o, "share-file");
    int status = file ? door_file(file, &x->shares) : EXIT_DONE;
    if (status == EXIT_DONE && file && !x->shares.len)
        return cli_error(EXIT_USAGE, "init: --share-file is empty; give one share on each line");
    return status;
}

static int build_member(struct init *x)
{
    char *backup = NULL;
    int status = read_shares(x);
    if (status == EXIT_DONE)
        status = create_seal_key(x);
    if (status == EXIT_DONE && x->backup)
        status = fetch_backup(x, &backup);
    if (status == EXIT_DONE && backup)
        status = restore_backup(x, backup);
    (void)unlink(setup_file_path(&x->setup, SETUP_FETCHED_FILE));
    if (status == EXIT_DONE)
        status = start_server(x);
    if (status == EXIT_DONE)
        status = await(x, is_ready, "the server did not become ready");
    if (status == EXIT_DONE)
        status = x->backup ? resume_cluster(x) : create_cluster(x);
    int stopped = stop_server(x);
    (void)unlink(setup_file_path(&x->setup, "setup.log"));
    return status == EXIT_DONE ? stopped : status;
}

static int import_seal(struct init *x, struct span config)
{
    struct buf b;
    struct jsonw w;
    json_t *answer = NULL;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "config", config);
    jsonw_object_end(&w);
    int status = request(x, "POST", "/v1/seal/import", arena_take(x->arena, &b), &answer);
    json_decref(answer);
    return status;
}

/* Creates the data directory for the first member of a new region. The cluster should stay empty
 * until it is added as a region, because existing keys could prevent that. To keep anyone from
 * writing keys, the user root gets a random password that is never shown. Once the cluster is
 * added, it uses the root user of the existing regions. */
int setup_init_data_dir_for_new_region(const struct setup *s, struct span seal_config)
{
    struct init x = { .setup = *s,
                      .arena = s->arena,
                      .password = span_text(random_hex(s->arena)),
                      .cluster_token = random_hex(s->arena) };
    int status = start_server(&x);
    if (status == EXIT_DONE)
        status = await(&x, is_ready, "the server did not become ready");
    if (status == EXIT_DONE && seal_config.len)
        status = import_seal(&x, seal_config);
    if (status == EXIT_DONE && (s->own_seal || !seal_config.len))
        status = await(&x, is_unsealed, "the seal did not open; check its settings");
    if (status == EXIT_DONE)
        status = enable_authentication(&x);
    int stopped = stop_server(&x);
    (void)unlink(setup_file_path(s, "setup.log"));
    return status == EXIT_DONE ? stopped : status;
}

/* ---- the result ---- */

static void print_json_result(const struct init *x, bool generated)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    setup_write_summary_json(&x->setup, &w);
    jsonw_put_text_if_set(&w, "root_password", generated ? x->password : SPAN_NONE);
    jsonw_put_text_if_set(&w, "token", jsonr_get_text(x->token, "token"));
    if (!x->setup.own_seal)
        jsonw_put_string(&w, "seal_key_file", setup_file_path(&x->setup, "seal.key"));
    jsonw_object_end(&w);
    print_json(&b);
}

static void print_result(const struct init *x, bool generated)
{
    long long uses = jsonr_get_integer(x->token, "uses");
    if (x->backup) {
        printf("Restored %s as the member %s in %s.\nThe CA and the users are those of the "
               "backup.\n\n",
               x->backup, x->setup.name, x->setup.dir);
        if (option_flag(x->setup.o, "copy"))
            puts("This is a test copy, which contacts no other system.\n");
        setup_print_summary(&x->setup);
        if (x->shares.len)
            puts("The seal is in shares, so run confman seal unseal after each start.");
        puts("\nOnce it runs, get a token for the other machines with confman join-token create.");
        return;
    }
    printf("Created a cluster with the member %s in %s.\n\n", x->setup.name, x->setup.dir);
    if (generated)
        printf("The password of the user root, which is shown only now:\n  %.*s\n\n",
               SPAN_ARG(x->password));
    if (!x->setup.own_seal)
        printf("Keep a copy of %s, apart from the backups.\nNo backup contains it, and without it "
               "the secrets and the CA in a backup are lost.\nTo check the copy later, run confman "
               "seal confirm-copy FILE.\n\n",
               setup_file_path(&x->setup, "seal.key"));
    setup_print_summary(&x->setup);
    printf("\nOnce it runs, add %lld more machine%s before %s with:\n"
           "  confman join %s --advertise HOST\n"
           "For further machines, run confman join-token create.\n",
           uses, uses == 1 ? "" : "s", jsonr_get_string(x->token, "expires_at"),
           jsonr_get_string(x->token, "token"));
}

static int report_result(const struct init *x, bool generated)
{
    if (generated)
        signal(SIGPIPE, SIG_IGN);
    (option_flag(x->setup.o, "json") ? print_json_result : print_result)(x, generated);
    if (!generated || (fflush(stdout) == 0 && !ferror(stdout)))
        return EXIT_DONE;
    clearerr(stdout);
    return cli_error(EXIT_REFUSED,
                     "init: the member was created, but its root password is lost because standard "
                     "output cannot be written; empty %s and run confman init again",
                     x->setup.dir);
}

/* Returns the absolute path of `file`, so that later commands can read it again. Returns NULL if it
 * is not a regular file that can be read again, such as standard input or a path under /dev. */
static const char *reusable_path(const char *file, struct arena *arena)
{
    struct stat st;
    if (!file || strcmp(file, "-") == 0 || strncmp(file, "/dev/", 5) == 0 ||
        strncmp(file, "/proc/", 6) == 0 || stat(file, &st) != 0 || !S_ISREG(st.st_mode))
        return NULL;
    return setup_absolute_path(file, arena);
}

static int run_init(const struct options *o, struct arena *arena)
{
    struct init x = { .arena = arena, .backup = option_text(o, "restore") };
    const char *file = option_text(o, "root-password-file");
    if (option_flag(o, "copy") && !x.backup)
        return cli_error(EXIT_USAGE, "init: --copy needs --restore FILE");
    if (option_given(o, "share-file") && !x.backup)
        return cli_error(EXIT_USAGE, "init: --share-file needs --restore FILE");
    x.cluster_token = random_hex(arena);
    int status = setup_read_or_generate_root_password(o, arena, &x.password);
    if (status == EXIT_DONE)
        status = cli_build_ca_body(o, arena, &x.ca_request);
    if (status == EXIT_DONE)
        status = cli_build_join_token_request_body(o, arena, &x.token_request);
    if (status == EXIT_DONE)
        status = setup_validate_options_and_lock_dir(&x.setup, o, arena);
    if (status != EXIT_DONE)
        return status;
    if (option_flag(o, "copy"))
        setup_set_setting(&x.setup, "settings-for-copy", "true");
    buf_open(&x.shares, &cli_heap);
    status = build_member(&x);
    if (status == EXIT_DONE)
        status = setup_validate_peer_certs(&x.setup, SPAN_NONE);
    if (status == EXIT_DONE)
        status = setup_write_settings_file(&x.setup);
    setup_unlock_dir_and_clean_up_on_error(&x.setup, status, false);
    if (status == EXIT_DONE) {
        setup_store_cli_context(&x.setup, NULL, NULL, reusable_path(file, arena));
        status = report_result(&x, !file && !x.backup);
    }
    buf_close_wiped(&x.shares);
    json_decref(x.token);
    return status;
}

static const struct cli_option opt_restore = {
    "restore", OPTION_TEXT, "FILE",
    .text = "restore this backup: a file, the s3:// URL of one, or the URL of a prefix for its "
            "newest backup. The original cluster must have been created with confman init",
    .excludes = "root-password-file uses ttl ca-cert ca-key"
};
static const struct cli_option opt_copy = {
    "copy", OPTION_FLAG, .text = "with --restore: make a test copy, which contacts no other system"
};
static const struct cli_option opt_seal_key = {
    "seal-key", OPTION_TEXT, "FILE",
    .text = "copy the seal key from this file, instead of generating it"
};
static const struct cli_option opt_share_file = {
    "share-file", OPTION_TEXT, "FILE",
    .text = "with --restore: the seal's shares, one on each line; - is standard input",
    .excludes = "seal-key"
};

static const struct cli_verb init_verbs[] = {
    { "", VERB_WRITES, run_init,
      .options = { SETUP_OPTIONS, &opt_root_password_file, &opt_token_uses, &opt_token_ttl,
                   &opt_ca_cert, &opt_ca_key, &opt_restore, &opt_copy, &opt_seal_key,
                   &opt_share_file } },
    { 0 },
};

const struct cli_command init_command = {
    .name = "init",
    .group = GROUP_OPERATIONS,
    .summary = "set up the first member of a secure cluster",
    .text = "create a cluster for production: its CA, this member's certificate, the seal key, the "
            "user root, a settings file and a context. Prints root's password and a join token",
    .example = "confman init --advertise host1 --uses 2",
    .verbs = init_verbs,
    .offline = true,
};
