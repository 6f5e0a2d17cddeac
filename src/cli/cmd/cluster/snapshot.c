/* `confman snapshot save`: the file comes from the server as it is. What reads or restores one has
 * to know the store: main.c gives it to node; and so what an import makes of an etcd. */
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "cli/client.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/cmd/cmd.h"
#include "cli/connection.h"
#include "cli/dry_run.h"
#include "cli/endpoints.h"
#include "cli/leader.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/file/file.h"
#include "wire/json/json.h"

enum {
    PATH_BYTES = 512,
    QUIET_MS = 60000, /* a large store takes its time before the first byte */
    PROGRESS_BYTES = 64 << 20,
};

struct saving {
    struct file *file;
    uint64_t size_bytes;
    enum err err;
};

static int take(void *context, struct span bytes)
{
    struct saving *s = context;
    s->err = file_write(s->file, s->size_bytes, bytes);
    s->size_bytes += bytes.len;
    return s->err == ERR_OK ? EXIT_DONE : EXIT_REFUSED;
}

static enum err keep(struct saving *s, const char *part, const char *path)
{
    char dir[PATH_BYTES];
    enum err e = file_sync(s->file);
    if (e == ERR_OK)
        e = file_rename(part, path);
    if (e != ERR_OK)
        return e;
    const char *slash = strrchr(path, '/');
    snprintf(dir, sizeof(dir), "%.*s", slash ? (int)(slash - path) + 1 : 1, slash ? path : ".");
    return file_sync_dir(dir);
}

/* Maintenance.Snapshot: the database and its checksum, in messages. */
static int take_etcd(struct client *c, struct saving *s)
{
    struct buf request;
    struct arena arena;
    struct span message;
    uint64_t told = 0;
    buf_open(&request, &cli_heap);
    arena_open(&arena, &cli_heap);
    int status = client_ask(c, "/etcdserverpb.Maintenance/Snapshot", &request);
    while (status == EXIT_DONE && (status = client_next(c, false, &message)) == EXIT_DONE &&
           message.data) {
        struct pb_snapshot_response r;
        arena_reset(&arena);
        if (pb_snapshot_response_decode(message, &arena, &r) != ERR_OK)
            status = cli_report_malformed_response();
        else
            status = take(s, r.blob);
        if (s->size_bytes - told >= PROGRESS_BYTES) {
            told = s->size_bytes;
            fprintf(stderr, "received %llu MiB, %llu MiB to come\n", (unsigned long long)told >> 20,
                    (unsigned long long)r.remaining_bytes >> 20);
        }
    }
    arena_close(&arena);
    buf_close(&request);
    return status;
}

/* Returns the endpoints from the first ready member on, or all if none is ready. */
static const char *skip_unready_endpoints(const struct options *o, const char *all)
{
    char one[TCP_ADDRESS_MAX], page[READINESS_BYTES_MAX];
    const char *rest = all;
    if (!strchr(all, ',') || endpoints_have_url_credentials(all))
        return all;
    for (const char *from = all; endpoints_next(&rest, one); from = rest) {
        endpoint_fetch_readiness_page(o, one, page);
        if (span_starts(span_text(page), SPAN("ok\n")))
            return from;
    }
    return all;
}

enum source_state { SOURCE_UNCONFIRMED, SOURCE_CURRENT, SOURCE_CORRUPT_ALARM };

/* A member that has answered a linearizable read has applied every write acknowledged before. */
static enum source_state read_source_state(struct client *c)
{
    struct pb_range_request m = { .key = SPAN("health"), .count_only = true };
    struct buf request;
    struct span response;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&m, &request);
    bool hushed = cli_mute_errors(true);
    client_expect(c, ERR_CORRUPT_CLUSTER);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &response);
    bool alarm = client_expect(c, ERR_OK);
    cli_mute_errors(hushed);
    buf_close(&request);
    /* Who may not read gets no snapshot either, and that refusal names the cause. */
    return status == EXIT_DONE || client_was_denied(c) ? SOURCE_CURRENT
           : alarm                                     ? SOURCE_CORRUPT_ALARM
                                                       : SOURCE_UNCONFIRMED;
}

static bool accepts_stale(const struct options *o)
{
    return o->consistency && strcasecmp(o->consistency, "serializable") == 0;
}

/* Connects to the first member of o->endpoint that answers, and finds out whether it is up to date.
 * The options must outlive *c, which may be NULL after an error. */
static int connect_to_member(struct options *o, struct client **c, enum source_state *state)
{
    const char *consistency = o->consistency;
    char first[TCP_ADDRESS_MAX];
    *state = SOURCE_UNCONFIRMED;
    /* The result is cached, and the client takes over the probe's connection. */
    if (endpoints_next(&(const char *){ o->endpoint }, first))
        (void)endpoint_reports_no_leader(o, first);
    *c = client_open(o);
    if (!*c)
        return EXIT_UNREACHABLE;
    if (endpoint_reports_no_leader(o, client_endpoint(*c)))
        return EXIT_DONE;
    int status = client_log_in(*c);
    if (status != EXIT_DONE || credentials_are_basic(client_token(*c)))
        return status;
    o->consistency = NULL; /* it must not weaken the read */
    *state = read_source_state(*c);
    o->consistency = consistency;
    if (client_answered(*c))
        return EXIT_DONE;
    client_close(*c); /* the read is still pending on this connection */
    *c = client_open(o);
    return *c ? EXIT_DONE : EXIT_UNREACHABLE;
}

/* Tries the members in turn, until one has all acknowledged writes. */
static int connect_to_source(struct options *o, struct client **c, enum source_state *state)
{
    char one[TCP_ADDRESS_MAX];
    o->endpoint = skip_unready_endpoints(o, connection_endpoints(o));
    o->basic_fallback = accepts_stale(o) && !option_flag(o, "etcd"); /* a login needs a quorum */
    int status = connect_to_member(o, c, state);
    if (!*c || (status != EXIT_DONE && status != EXIT_UNREACHABLE) || accepts_stale(o))
        return status;
    for (const char *rest = o->endpoint; *state == SOURCE_UNCONFIRMED;) {
        if (!endpoints_next(&rest, one) || !*rest)
            return cli_error(EXIT_REFUSED,
                             "snapshot save: no member could confirm with a quorum that it has all "
                             "acknowledged writes, so nothing was saved. Name the other members in "
                             "--endpoint, or, if the quorum is lost, save one member's state with "
                             "--consistency serializable");
        if (*c)
            client_close(*c);
        o->endpoint = rest = skip_unready_endpoints(o, rest);
        bool hushed = cli_mute_errors(true);
        (void)connect_to_member(o, c, state); /* after a failure, the state is unconfirmed */
        cli_mute_errors(hushed);
    }
    return EXIT_DONE;
}

static int save(struct options *o, const char *path, const char *part)
{
    struct client *c;
    enum source_state state = SOURCE_UNCONFIRMED;
    struct saving s = { .err = file_open(part, FILE_CREATE, &s.file) };
    if (s.err != ERR_OK)
        return cli_error(EXIT_REFUSED,
                         "snapshot save: %s; choose a directory that exists and is writable",
                         file_why());
    int status = connect_to_source(o, &c, &state);
    if (status == EXIT_DONE)
        status = option_flag(o, "etcd") ? take_etcd(c, &s)
                                        : client_download(c, "/v1/snapshot", take, &s);
    if (status == EXIT_DONE)
        s.err = keep(&s, part, path);
    if (s.err != ERR_OK)
        status = cli_error(EXIT_REFUSED, "%s", file_why());
    if (status != EXIT_DONE && file_remove(part) != ERR_OK)
        cli_error(status, "%s", file_why());
    file_close(s.file);
    if (status == EXIT_DONE && state == SOURCE_CORRUPT_ALARM)
        cli_error(EXIT_DONE,
                  "warning: the CORRUPT alarm is raised, so the backup may contain wrong data. "
                  "If the alarm lists the member at %s, save again from another member",
                  client_endpoint(c));
    if (status == EXIT_DONE && state == SOURCE_UNCONFIRMED)
        cli_error(EXIT_DONE,
                  "warning: the backup may lack acknowledged writes: the member at %s could not "
                  "confirm with a quorum that it is up to date. If the cluster still accepts "
                  "writes, save again from another member",
                  client_endpoint(c));
    if (c)
        client_close(c);
    if (status == EXIT_DONE && o->json)
        printf("{\"size_bytes\":%llu,\"confirmed_current\":%s}\n", (unsigned long long)s.size_bytes,
               state == SOURCE_CURRENT ? "true" : "false");
    else if (status == EXIT_DONE)
        printf("%s: %llu bytes\n", path, (unsigned long long)s.size_bytes);
    return status;
}

static int save_as(const struct options *o, const char *path)
{
    char part[PATH_BYTES];
    struct options patient = *o;
    int n = snprintf(part, sizeof(part), "%s.part", path);
    if (n < 0 || n >= PATH_BYTES)
        return cli_error(EXIT_USAGE, "the path is too long");
    if (option_flag(o, "etcd") && patient.timeout_ms < QUIET_MS)
        patient.timeout_ms = QUIET_MS;
    return save(&patient, path, part);
}

/* ---- for an import ---- */

/* The source is not a confman cluster, so no context applies, and of the variables only those of
 * the login. */
static int read_source_options(int argc, char **argv, struct options *o)
{
    const char *user = getenv("CONFMAN_USER"), *token = getenv("CONFMAN_TOKEN");
    const char *file = getenv("CONFMAN_TOKEN_FILE");
    int status = options_parse(&status_command, argc, argv, o);
    if (status != EXIT_DONE)
        return status;
    if (o->context_name)
        return cli_error(EXIT_USAGE, "import etcd does not support --source-context");
    cli_set_error_prefix("the source");
    if (!o->user && !o->token) {
        o->user = user && user[0] ? user : NULL;
        o->token = token && token[0] ? token : NULL;
    }
    if (!o->user && !o->token && file && file[0])
        status = credentials_use_token_file(o, file);
    return status == EXIT_DONE ? endpoints_validate(o->endpoint, "--from-endpoint") : status;
}

int cli_etcd_snapshot(int argc, char **argv, const char *path)
{
    struct options o;
    alloc_heap(&cli_heap);
    int status = read_source_options(argc, argv, &o);
    if (status != EXIT_DONE)
        return status;
    o.verb = &snapshot_command.verbs[0]; /* the rest is `snapshot save --etcd` */
    option_set(&o, "etcd", "true");
    return save_as(&o, path);
}

int cli_etcd_hash(int argc, char **argv, int64_t revision, uint32_t *hash, int64_t *compacted)
{
    struct options o;
    struct arena arena;
    struct buf request;
    struct span message;
    struct pb_hash_kv_response r = { .hash = 0 };
    int status = read_source_options(argc, argv, &o);
    if (status != EXIT_DONE)
        return status;
    o.timeout_ms = o.timeout_ms < QUIET_MS ? QUIET_MS : o.timeout_ms;
    arena_open(&arena, &cli_heap);
    buf_open(&request, &cli_heap);
    pb_hash_kv_request_encode(&(struct pb_hash_kv_request){ .revision = revision }, &request);
    status = grpc_once(&o, "/etcdserverpb.Maintenance/HashKV", &request, &arena, &message);
    if (status == EXIT_DONE && pb_hash_kv_response_decode(message, &arena, &r) != ERR_OK)
        status = cli_report_malformed_response();
    *hash = r.hash;
    *compacted = r.compact_revision;
    buf_close(&request);
    arena_close(&arena);
    return status;
}

/* main.c hands status and restore to the node if they are the first words. */
static int run_offline(const struct options *o, struct arena *arena)
{
    (void)arena;
    return cli_error(EXIT_USAGE, "snapshot: %s comes before options", o->args[0]);
}

/* In etcd's format, bbolt's magic number follows the header of the first page. */
static bool is_backup(struct span start)
{
    enum { PAGE_HEADER_BYTES = 16 };
    return span_starts(start, SPAN("CNFK")) ||
           (start.len > PAGE_HEADER_BYTES &&
            span_starts(span_from(start, PAGE_HEADER_BYTES), SPAN("\xed\xda\x0c\xed")));
}

static int save_to_file(const struct options *o, struct arena *arena)
{
    (void)arena;
    if (strcmp(o->args[1], "-") == 0)
        return cli_error(EXIT_USAGE, "snapshot save cannot write to standard output; name a "
                                     "file (./- for a file named -)");
    if (span_starts(span_text(o->args[1]), SPAN("s3://")))
        return cli_error(EXIT_USAGE, "snapshot save writes a local file. To send a backup to the "
                                     "cluster's backup-url now, run: confman snapshot upload");
    int status = cli_confirm_file_overwrite(o, o->args[1], "a backup", is_backup);
    return status == EXIT_DONE ? save_as(o, o->args[1]) : status;
}

static void print_upload(const json_t *answer)
{
    if (json_object_get(answer, "bucket_file"))
        printf("uploaded %s to backup-url\n", jsonr_get_string(answer, "bucket_file"));
    if (json_object_get(answer, "command_file"))
        printf("uploaded %s with backup-command\n", jsonr_get_string(answer, "command_file"));
}

/* ---- confman snapshot ---- */

static const struct cli_option opt_etcd = { "etcd", OPTION_FLAG,
                                            .text = "save in etcd's database format, which etcdctl "
                                                    "can restore" };
static const struct cli_option opt_bump_revision = {
    "bump-revision", OPTION_NUMBER, "N",
    .text = "skip N revisions instead of a billion or more. With 0, the old revisions stay "
            "readable, but watchers that resume can miss writes"
};
static const struct cli_option opt_mark_compacted = {
    "mark-compacted", OPTION_FLAG,
    .text = "make watchers read everything again; this is the default"
};
static const struct cli_option opt_skip_hash_check = {
    "skip-hash-check", OPTION_FLAG, .text = "do not verify the checksum of an etcd snapshot"
};
static const struct cli_option opt_initial_advertise_peer_urls = {
    "initial-advertise-peer-urls", OPTION_TEXT, "URL",
    .text = "this member's peer address in --initial-cluster"
};

static const struct cli_option opt_copy = {
    "copy", OPTION_FLAG, .text = "make a test copy, which contacts no other system"
};
const struct cli_option opt_backup_key = { "seal-key", OPTION_TEXT, "FILE",
                                           .text = "the seal key; the same as --seal-key-file" };
const struct cli_option opt_backup_shares = {
    "share-file", OPTION_TEXT, "FILE",
    .text = "the shares of the seal key, one on each line; - is standard input"
};

static const struct cli_verb snapshot_verbs[] = {
    { "save FILE", VERB_READS, save_to_file,
      .text = "save a backup with all acknowledged writes; without a quorum, add --consistency "
              "serializable",
      .options = { &opt_etcd }, .confirms = true },
    { "upload", VERB_WRITES, .method = "POST", .path = "/v1/snapshot:upload", .print = print_upload,
      .text = "send a backup to the cluster's backup-url and backup-command now, like a scheduled "
              "one, and wait for the result",
      .would = "upload a backup", .patient = true },
    { "status FILE", VERB_READS, run_offline, .text = "describe a backup, and verify its checksums",
      .options = { &opt_backup_key, &opt_backup_shares, &opt_backup_unencrypted } },
    { "list URL", VERB_READS, run_offline,
      .text = "list the scheduled backups under s3://BUCKET/PREFIX, oldest first" },
    { "verify FILE", VERB_READS, run_offline,
      .text = "test-restore a backup and decrypt its secrets; accepts the server's "
              "--seal-key-file, its other seal options and --config-file. Exits with 1 if the "
              "backup is damaged, 4 if the seal key is missing, 5 if the key is wrong",
      .options = { &opt_backup_key, &opt_backup_shares, &opt_backup_unencrypted } },
    { "restore FILE", VERB_WRITES, run_offline,
      .text = "create a member's data directory for a new cluster. Run the command once for each "
              "member. Accepts the server's --data-dir, --name, --initial-cluster, "
              "--initial-cluster-token",
      .options = { &opt_bump_revision, &opt_mark_compacted, &opt_skip_hash_check,
                   &opt_initial_advertise_peer_urls, &opt_copy, &opt_backup_key, &opt_backup_shares,
                   &opt_backup_unencrypted, &opt_dry_run } },
    { 0 },
};

const struct cli_command snapshot_command = {
    .name = "snapshot",
    .group = GROUP_OPERATIONS,
    .summary = "back up and restore",
    .text = "save, inspect, verify and restore backups. A backup contains the whole store at one "
            "revision. A FILE to read can also be the s3:// URL of a backup, or of a prefix for "
            "its newest backup. An uploaded backup needs the seal key",
    .example = "confman snapshot save backup.snap",
    .verbs = snapshot_verbs,
};
