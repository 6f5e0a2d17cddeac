/* `confman snapshot verify`: restores a backup into a temporary directory, loads that as a server
 * would, and decrypts everything that the seal protects. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "io/terminal/terminal.h"
#include "node/database/database.h"
#include "node/enroll/enroll.h"
#include "node/mesh/mesh.h"
#include "node/node.h"
#include "node/offline/offline.h"
#include "node/params/slog.h"
#include "node/secrets/secrets.h"
#include "node/server/server_int.h"
#include "wire/json/json.h"

enum { VERIFIED, DAMAGED, USAGE, KEY_MISSING = 4, KEY_WRONG = 5 }; /* exit statuses */
enum { FAILURES_SHOWN = 20, SHARE_FILE_BYTES_MAX = 16384 };

static const struct {
    const char *name;
    void (*verify)(struct node *n, struct secrets_verify_counts *tally);
} kinds[] = { { "encryption_keys", secrets_verify_key_rings },
              { "secret_versions", secrets_verify_secret_versions },
              { "transit_keys", secrets_verify_transit_keys },
              { "mesh_ca_keys", mesh_verify_ca_keys_can_be_decrypted },
              { "cluster_ca_keys", enroll_verify_ca_key_can_be_decrypted },
              { "database_logins", database_verify_passwords } };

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

static int verify(struct node *n, const char *file, struct span shares)
{
    char why[STORAGE_WHY_MAX];
    struct kv_stats stats;
    if (snapshot_rehearse_restore(file, &n->machine, why) != ERR_OK)
        return fail(DAMAGED, NULL, why);
    kv_stats(n->machine.kv, &stats);
    printf("%-17s %lld\n%-17s %lld\n", "revision", (long long)kv_revision(n->machine.kv), "keys",
           (long long)stats.keys);
    return verify_secrets(n, file, shares);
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

static int run(struct node *n, int argc, char **argv)
{
    char why[PARAM_WHY_MAX];
    struct buf shares;
    const char *share_file = take_option("--share-file", &argc, argv);
    const char *key_file = take_option("--seal-key", &argc, argv);
    if (argc < 1 || strncmp(argv[0], "--", 2) == 0)
        return fail(USAGE, NULL,
                    "usage: confman snapshot verify FILE [--seal-key-file FILE | --share-file FILE "
                    "| --config-file FILE]");
    if (param_read(&n->params, argc - 1, argv + 1, why) != ERR_OK)
        return fail(USAGE, NULL, why);
    if (key_file && (!key_file[0] || strlen(key_file) >= sizeof(n->params.seal_key_file)))
        return fail(USAGE, NULL, "--seal-key needs the name of a file");
    if (key_file && n->params.seal_key_file[0])
        return fail(USAGE, NULL, "give --seal-key or the setting seal-key-file, not both");
    if (key_file)
        snprintf(n->params.seal_key_file, sizeof(n->params.seal_key_file), "%s", key_file);
    int status;
    buf_open(&shares, &n->alloc);
    if (!secrets_subsystem.open(n))
        status = fail(USAGE, NULL, "the seal options cannot be used; nothing was verified");
    else if (share_file && !read_shares(share_file, &shares))
        status = fail(USAGE, share_file, strerror(errno));
    else
        status = verify(n, argv[0], buf_all(&shares));
    secrets_subsystem.end(n);
    buf_close_wiped(&shares);
    return status;
}

int node_verify_snapshot(int argc, char **argv)
{
    struct alloc heap;
    terminal_start_escaping(); /* key names are untrusted text */
    slog_set_level(SLOG_ERROR);
    alloc_heap(&heap);
    struct node *n = mem_zero(&heap, sizeof(*n));
    alloc_heap(&n->alloc);
    n->loop = loop_open(&n->alloc);
    arena_open(&n->turn, &n->alloc);
    arena_open(&n->apply, &n->alloc);
    alloc_heap(&n->mem.json);
    jsonr_use(&n->mem.json);
    machine_open(&n->machine, &heap);
    int status = run(n, argc, argv);
    machine_close(&n->machine);
    arena_close(&n->apply);
    arena_close(&n->turn);
    loop_close(n->loop);
    mem_free(&heap, n, sizeof(*n));
    return fflush(stdout) == 0 ? status : fail(DAMAGED, NULL, "standard output cannot be written");
}
