/* The verbs of `confman snapshot` that need no server. They share the way to a backup that is in a
 * bucket or encrypted. `verify` restores a backup into a temporary directory, loads that as a
 * server would, and decrypts everything that the seal protects. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "api/rest/rest.h"
#include "base/number.h"
#include "core/config/restore/project_rollback.h"
#include "io/file/file.h"
#include "io/kms/s3.h"
#include "io/process/process.h"
#include "io/terminal/terminal.h"
#include "node/backup/backup.h"
#include "node/database/database.h"
#include "node/enroll/enroll.h"
#include "node/mesh/mesh.h"
#include "node/node.h"
#include "node/notify/notify.h"
#include "node/offline/offline.h"
#include "node/params/slog.h"
#include "node/pki/pki.h"
#include "node/secrets/secrets.h"
#include "node/server/server_int.h"
#include "wire/json/json.h"

enum { VERIFIED, DAMAGED, USAGE, KEY_MISSING = 4, KEY_WRONG = 5 }; /* exit statuses */
enum { FAILURES_SHOWN = 20, SHARE_FILE_BYTES_MAX = 16384, COPY_BYTES = 256 << 10 };

static const struct {
    const char *name;
    void (*verify)(struct node *n, struct secrets_verify_counts *tally);
} kinds[] = { { "encryption_keys", secrets_verify_key_rings },
              { "secret_versions", secrets_verify_secret_versions },
              { "transit_keys", secrets_verify_transit_keys },
              { "mesh_ca_keys", mesh_verify_ca_keys_can_be_decrypted },
              { "cluster_ca_keys", enroll_verify_ca_key_can_be_decrypted },
              { "pki_ca_keys", pki_verify_ca_keys },
              { "database_logins", database_verify_passwords },
              { "notification_urls", notify_verify_urls } };

static int fail(int status, const char *file, const char *why)
{
    fflush(stdout);
    fprintf(stderr, "confman snapshot: %s%s%s\n", file ? file : "", file ? ": " : "", why);
    return status;
}

static void print_failure(struct secrets_verify_counts *tally, struct span key)
{
    if (++tally->failed <= FAILURES_SHOWN)
        fprintf(stderr, "cannot be decrypted: %.*s\n", SPAN_ARG(key));
}

static int verify_secrets(struct node *n, const char *file, struct span shares)
{
    char why[SECRETS_WHY_MAX], text[SECRETS_WHY_MAX + 80];
    struct secrets_verify_counts tally = { .on_failure = print_failure };
    enum err e = secrets_unseal_backup(n, shares, why);
    if (e != ERR_OK) {
        snprintf(text, sizeof(text), "restores, but its secrets were not verified: %s", why);
        return fail(e == ERR_SEALED  ? KEY_MISSING
                    : e == ERR_SHARE ? KEY_WRONG
                                     : DAMAGED,
                    file, text);
    }
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++) {
        tally.opened = 0;
        kinds[i].verify(n, &tally);
        printf("%-17s %zu\n", kinds[i].name, tally.opened);
    }
    if (tally.failed) {
        snprintf(text, sizeof(text),
                 "restores, but %zu of its records cannot be decrypted; check them on the cluster, "
                 "and keep the older backups",
                 tally.failed);
        return fail(DAMAGED, file, text);
    }
    const char *rejected = enroll_validate_stored_ca(n);
    if (rejected) {
        snprintf(text, sizeof(text),
                 "restores, but TLS does not work with its cluster CA (%s); see "
                 "docs/runbooks/expired-ca.md",
                 rejected);
        return fail(DAMAGED, file, text);
    }
    printf("%s restores, and all that its seal protects can be decrypted.\n", file);
    return VERIFIED;
}

static int verify(struct node *n, const struct backup_input *in, struct span shares)
{
    char why[STORAGE_WHY_MAX];
    struct kv_stats stats;
    if (snapshot_rehearse_restore(in->path, &n->machine, why) != ERR_OK) {
        snapshot_print_error(in->name, in->path, why);
        return DAMAGED;
    }
    kv_stats(n->machine.kv, &stats);
    printf("%-17s %lld\n%-17s %lld\n", "revision", (long long)kv_revision(n->machine.kv), "keys",
           (long long)stats.keys);
    return verify_secrets(n, in->name, shares);
}

static bool read_shares(const char *path, struct buf *out)
{
    FILE *f = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (!f)
        return false;
    out->len = fread(buf_room(out, SHARE_FILE_BYTES_MAX), 1, SHARE_FILE_BYTES_MAX, f);
    bool good = !ferror(f);
    if (f != stdin)
        fclose(f);
    return good;
}

/* Removes an option from the arguments, and returns its value or NULL. */
static const char *take_option(const char *option, int *argc, char **argv)
{
    size_t len = strlen(option);
    const char *path = NULL;
    int kept = 0;
    for (int i = 0; i < *argc; i++) {
        if (strncmp(argv[i], option, len) == 0 && argv[i][len] == '=')
            path = argv[i] + len + 1;
        else if (strcmp(argv[i], option) == 0)
            path = ++i < *argc ? argv[i] : "";
        else
            argv[kept++] = argv[i];
    }
    *argc = kept;
    return path;
}

struct command {
    struct node *node;
    const char *key_file, *share_file;
    char **settings; /* the server parameters that open a backup */
    int n_settings;
    struct buf shares;
    struct backup_input input;
};

/* Collects the settings that open a backup, and removes them from the arguments unless `keep`. */
static void find_seal_settings(struct command *c, int *argc, char **argv, bool keep)
{
    int kept = 0;
    bool is_value = false;
    for (int i = 0; i < *argc; i++) {
        bool is_name =
            !is_value && (span_starts(span_text(argv[i]), SPAN("--seal-")) ||
                          span_starts(span_text(argv[i]), SPAN("--backup-unencrypted")) ||
                          span_starts(span_text(argv[i]), SPAN("--config")));
        if (is_name || is_value)
            c->settings[c->n_settings++] = argv[i];
        if (keep || !(is_name || is_value))
            argv[kept++] = argv[i];
        is_value =
            is_name && !strchr(argv[i], '=') && i + 1 < *argc && strncmp(argv[i + 1], "--", 2) != 0;
    }
    *argc = kept;
}

static int open_seal(struct command *c)
{
    char why[PARAM_WHY_MAX];
    struct params *p = &c->node->params;
    slog_set_level(SLOG_ERROR);
    if (param_read(p, c->n_settings, c->settings, why) != ERR_OK)
        return fail(USAGE, NULL, why);
    if (c->key_file && (!c->key_file[0] || strlen(c->key_file) >= sizeof(p->seal_key_file)))
        return fail(USAGE, NULL, "--seal-key needs the name of a file");
    if (c->key_file && p->seal_key_file[0])
        return fail(USAGE, NULL, "give --seal-key or the setting seal-key-file, not both");
    if (c->key_file)
        snprintf(p->seal_key_file, sizeof(p->seal_key_file), "%s", c->key_file);
    if (!secrets_subsystem.open(c->node))
        return fail(USAGE, NULL, "the seal options cannot be used; nothing was verified");
    if (c->share_file && !read_shares(c->share_file, &c->shares))
        return fail(USAGE, c->share_file, strerror(errno));
    return 0;
}

/* Makes the plaintext of the backup readable at c->input.path. */
static int open_input(struct command *c, const char *name, bool restores)
{
    struct backup_input *in = &c->input;
    if (backup_input_open(in, name, restores) != ERR_OK)
        return fail(DAMAGED, NULL, in->why);
    if (!in->encrypted && !in->from_bucket)
        return 0;
    int status = c->node->state.secrets ? 0 : open_seal(c);
    if (!status && !in->encrypted)
        return c->node->params.backup_unencrypted
                   ? 0
                   : fail(DAMAGED, in->name,
                          "is not encrypted, so anyone who can write to the bucket could have made "
                          "it. If your cluster uploads such backups, add --backup-unencrypted");
    enum err e = status ? ERR_OK : backup_input_decrypt(in, c->node, buf_all(&c->shares));
    if (e == ERR_OK)
        return status;
    return fail(e == ERR_SEALED  ? KEY_MISSING
                : e == ERR_SHARE ? KEY_WRONG
                                 : DAMAGED,
                NULL, in->why);
}

static int run_verify(struct command *c, int argc, char **argv)
{
    if (argc < 2 || strncmp(argv[1], "--", 2) == 0)
        return fail(USAGE, NULL,
                    "usage: confman snapshot verify FILE [--seal-key-file FILE | --share-file FILE "
                    "| --config-file FILE]");
    c->settings = argv + 2;
    c->n_settings = argc - 2;
    int status = open_seal(c);
    if (!status)
        status = open_input(c, argv[1], false);
    return status ? status : verify(c->node, &c->input, buf_all(&c->shares));
}

static int run_list(int argc, char **argv)
{
    char why[STORAGE_WHY_MAX];
    bool json = argc == 3 && strcmp(argv[2], "--json") == 0;
    if ((argc != 2 && !json) || !s3_is_url(argv[1]))
        return fail(USAGE, NULL, "usage: confman snapshot list s3://BUCKET/PREFIX [--output json]");
    return backup_print_list(argv[1], json, why) == ERR_OK ? 0 : fail(DAMAGED, argv[1], why);
}

static int copy_input(const struct backup_input *in, const char *target)
{
    static uint8_t piece[COPY_BYTES];
    struct file *to;
    uint64_t at = 0;
    ssize_t len = 0;
    if (file_open(target, FILE_CREATE, &to) != ERR_OK)
        return fail(DAMAGED, NULL, file_why());
    enum err e = ERR_OK;
    for (; e == ERR_OK && (len = read(in->fd, piece, sizeof(piece))) > 0; at += (uint64_t)len)
        e = file_write(to, at, span_of(piece, (size_t)len));
    const char *why = e != ERR_OK ? file_why() : len < 0 ? strerror(errno) : NULL;
    file_close(to);
    return why ? fail(DAMAGED, NULL, why) : 0;
}

/* Prints a project's part of the backup, for `confman project rollback`. The words are the project,
 * the environment, "secrets", "time" or "revision", and that value. All but the first may be
 * empty. */
static int print_project(struct command *c, char **words)
{
    struct node *n = c->node;
    struct project_rollback r = { .name = span_text(words[0]),
                                  .environment = span_text(words[1]),
                                  .secrets = *words[2] };
    struct change_set set = { .project = &r, .has_time = strcmp(words[3], "time") == 0 };
    struct span target = span_text(words[4]);
    char why[STORAGE_WHY_MAX];
    struct snapshot_info info;
    struct buf out;
    if (set.has_time ? !moment_read(target, &set.at_ms)
                     : target.len && (!number_read(target, &set.revision) || !set.revision))
        return fail(USAGE, words[4], "is neither a time like 2026-11-21T09:00:00Z nor a revision");
    if (snapshot_read_any(c->input.path, &n->machine, false, &info, why) != ERR_OK) {
        snapshot_print_error(c->input.name, c->input.path, why);
        return DAMAGED;
    }
    buf_open(&out, &n->alloc);
    const char *error =
        project_backup_write(&(struct jsonw){ .out = &out }, &set, n->machine.kv, &n->turn);
    bool printed = !error && write(STDOUT_FILENO, out.data, out.len) == (ssize_t)out.len;
    buf_close(&out);
    return printed ? 0 : fail(DAMAGED, c->input.name, error ? error : strerror(errno));
}

static int run(struct command *c, int argc, char **argv)
{
    bool extracts = strcmp(argv[0], "__read-project") == 0;
    bool fetches = extracts || strcmp(argv[0], "__fetch-backup") == 0;
    if (strcmp(argv[0], "list") == 0)
        return run_list(argc, argv);
    if (fetches) {
        process_end_with_reader();
        dup2(STDOUT_FILENO, STDERR_FILENO);
    }
    c->share_file = take_option("--share-file", &argc, argv);
    c->key_file = take_option("--seal-key", &argc, argv);
    if (strcmp(argv[0], "verify") == 0)
        return run_verify(c, argc, argv);
    bool restores = strcmp(argv[0], "restore") == 0;
    find_seal_settings(c, &argc, argv, restores);
    int status = argc < 2 || strncmp(argv[1], "--", 2) == 0
                     ? 0
                     : open_input(c, argv[1], restores || fetches);
    if (status)
        return status;
    if (extracts)
        return argc == 7
                   ? print_project(c, argv + 2)
                   : fail(USAGE, NULL, "a backup, project or environment cannot start with --");
    if (fetches)
        return c->input.fd < 0 ? 0 : copy_input(&c->input, argv[2]);
    return snapshot_run_command(argc, argv, c->input.path);
}

int node_run_snapshot_command(int argc, char **argv)
{
    struct alloc heap;
    terminal_start_escaping(); /* the names of keys and members are untrusted text */
    struct arena arguments;
    alloc_heap(&heap);
    arena_open(&arguments, &heap);
    struct node *n = mem_zero(&heap, sizeof(*n));
    alloc_heap(&n->alloc);
    n->loop = loop_open(&n->alloc);
    arena_open(&n->turn, &n->alloc);
    arena_open(&n->apply, &n->alloc);
    alloc_heap(&n->mem.json);
    jsonr_use(&n->mem.json);
    machine_open(&n->machine, &heap);
    struct command c = { .node = n,
                         .settings = ARENA_ARRAY(&arguments, char *, (size_t)argc),
                         .input.fd = -1 };
    buf_open(&c.shares, &n->alloc);
    int status = run(&c, argc, argv);
    secrets_subsystem.end(n);
    backup_input_close(&c.input);
    buf_close_wiped(&c.shares);
    arena_close(&arguments);
    machine_close(&n->machine);
    arena_close(&n->apply);
    arena_close(&n->turn);
    loop_close(n->loop);
    mem_free(&heap, n, sizeof(*n));
    return fflush(stdout) == 0 ? status : fail(DAMAGED, NULL, "standard output cannot be written");
}
