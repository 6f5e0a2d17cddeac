/* `confman cluster`, and its verb `up`: several servers on this machine, for trying out. */
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/access/notify.h"
#include "cli/cmd/cluster/restart.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/user_file.h"
#include "io/cipher/cipher.h"
#include "io/file/file.h"
#include "io/process/process.h"

enum { NODES_MAX = 9, REGIONS_MAX = 5, PORT_MAX = 65535, JOIN_TRIES = 600, JOIN_PAUSE_MS = 100 };

static const char *const region_names[REGIONS_MAX] = { "eu", "us", "ap", "sa", "af" };

struct up {
    const char *dir;
    int64_t n, port;          /* n: servers in all */
    int64_t members, regions; /* of each cluster; 0: one cluster that is no region */
    int ids[REGIONS_MAX * NODES_MAX + 1];
    int64_t running;
};

static void seal_key(const struct up *u, char *out, size_t size)
{
    snprintf(out, size, "%.900s/seal.key", u->dir);
}

static const char *name_of(const struct up *u, int64_t i, char out[16])
{
    snprintf(out, 16, "%.2s%d", u->regions ? region_names[(i - 1) / u->members] : "n",
             (int)((i - 1) % u->members + 1));
    return out;
}

static int start(struct up *u, int64_t i)
{
    char name[16], dir[1024], log[1100], key[1024], client[32], peer[32], consul[32], dns[32];
    char all[NODES_MAX * 32] = "";
    int64_t first = i - (i - 1) % u->members;
    for (int64_t k = first; k < first + u->members; k++)
        snprintf(all + strlen(all), sizeof(all) - strlen(all), "%s%s=127.0.0.1:%d",
                 k > first ? "," : "", name_of(u, k, name), (int)(u->port + 2 * k - 1));
    name_of(u, i, name);
    snprintf(dir, sizeof(dir), "%.900s/%s", u->dir, name);
    snprintf(log, sizeof(log), "%s.log", dir);
    seal_key(u, key, sizeof(key));
    snprintf(client, sizeof(client), "127.0.0.1:%d", (int)(u->port + 2 * (i - 1)));
    snprintf(peer, sizeof(peer), "127.0.0.1:%d", (int)(u->port + 2 * i - 1));
    snprintf(consul, sizeof(consul), "127.0.0.1:%d", (int)(u->port + 2 * u->n + i - 1));
    snprintf(dns, sizeof(dns), "127.0.0.1:%d", (int)(u->port + 3 * u->n + i - 1));
    char *argv[] = { "confman",
                     "server",
                     "--name",
                     name,
                     "--data-dir",
                     dir,
                     "--listen",
                     client,
                     "--listen-peers",
                     peer,
                     "--initial-cluster",
                     all,
                     "--listen-consul",
                     consul,
                     "--listen-dns",
                     dns,
                     "--seal-key-file",
                     key,
                     NULL };
    if (process_start(argv, log, &u->ids[i]) != ERR_OK)
        return cli_error(EXIT_REFUSED, "cluster up: %s cannot be started (log: %s)", name, log);
    u->running++;
    printf("%s  clients %-16s members %-16s Consul's %-16s DNS %-16s log %s\n", name, client, peer,
           consul, dns, log);
    return EXIT_DONE;
}

static int add_region(const struct options *o, const char *name, struct span body)
{
    struct buf path;
    json_t *a;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/regions/%s", name);
    int status = door_read(o, "PUT", &path, body, &a);
    json_decref(a);
    buf_close(&path);
    return status;
}

/* Adds the r-th cluster as a region, as soon as the servers are ready. A file remembers that it is
 * done, for the next start may need a login. */
static int join(const struct up *u, const struct options *o, int64_t r)
{
    const struct timespec pause = { .tv_nsec = JOIN_PAUSE_MS * 1000000L };
    char endpoint[32], joined[1024];
    struct options first = {
        .of = o->of, .endpoint = endpoint, .timeout_ms = 5000, .patient = true
    };
    int status = EXIT_UNREACHABLE;
    struct buf body;
    snprintf(joined, sizeof(joined), "%.900s/%s.joined", u->dir, region_names[r]);
    if (access(joined, F_OK) == 0)
        return EXIT_DONE;
    snprintf(endpoint, sizeof(endpoint), "127.0.0.1:%d", (int)u->port);
    buf_open(&body, &cli_heap);
    for (int64_t k = 0; k < u->members; k++)
        buf_format(&body, "%s\"127.0.0.1:%d\"", k ? "," : "{\"peers\":[",
                   (int)(u->port + 2 * (r * u->members + k) + 1));
    buf_text(&body, "]}");
    for (int i = 1; i <= JOIN_TRIES && status != EXIT_DONE && nanosleep(&pause, NULL) == 0; i++) {
        cli_mute_errors(i < JOIN_TRIES);
        status = add_region(&first, region_names[r], buf_all(&body));
    }
    cli_mute_errors(false);
    buf_close(&body);
    if (status == EXIT_DONE && !cli_replace_file(joined, SPAN("")))
        return cli_error(EXIT_REFUSED, "cluster up: %s cannot be written", joined);
    return status;
}

static void end_all(const struct up *u)
{
    for (int64_t i = 1; i <= u->n; i++)
        if (u->ids[i] > 0)
            process_end(u->ids[i]);
}

/* Until interrupted, or all have ended by themselves. */
static int watch(struct up *u, bool stopping)
{
    char name[16];
    int status = EXIT_DONE, how, id;
    while (u->running > 0 && (id = process_wait(&how)) >= 0) {
        if (id == 0) {
            puts("stopping");
            stopping = true;
            end_all(u);
            continue;
        }
        for (int64_t i = 1; i <= u->n; i++) {
            if (u->ids[i] != id)
                continue;
            u->ids[i] = 0;
            u->running--;
            if (!stopping)
                status = cli_error(EXIT_REFUSED, "%s ended with status %d; see %s/%s.log",
                                   name_of(u, i, name), how, u->dir, name);
        }
        fflush(stdout);
    }
    return status;
}

static void suggest(const struct up *u)
{
    printf("try: confman %s --endpoint 127.0.0.1:%d\n"
           "     confman %s greeting hello --endpoint 127.0.0.1:%d\n"
           "     confman %s greeting --endpoint 127.0.0.1:%d\n"
           "interrupt to stop\n",
           u->regions ? "region status" : "member list", (int)u->port,
           u->regions ? "config set" : "put", (int)u->port, u->regions ? "config get" : "get",
           (int)(u->port + 2 * (u->n - 1)));
}

static int run_cluster(const struct options *o, struct arena *arena)
{
    struct up u = { .dir = option_text_or(o, "data-dir", "data"),
                    .regions = option_number(o, "regions"),
                    .members = option_given(o, "nodes") ? option_number(o, "nodes") : 3,
                    .port = option_number_or(o, "base-port", 2379) };
    int status = EXIT_DONE;
    char key[1024], why[CIPHER_WHY_MAX];
    (void)arena;
    if (u.regions < 0 || u.regions > REGIONS_MAX)
        return cli_error(EXIT_USAGE, "cluster up: --regions must be from 1 to %d", REGIONS_MAX);
    if (u.members < 1 || u.members > NODES_MAX)
        return cli_error(EXIT_USAGE, "cluster up: --nodes must be from 1 to %d", NODES_MAX);
    u.n = u.members * (u.regions ? u.regions : 1);
    if (u.port < 1)
        return cli_error(EXIT_USAGE, "cluster up: --base-port must be at least 1");
    if (u.port + 4 * u.n - 1 > PORT_MAX)
        return cli_error(EXIT_USAGE,
                         "cluster up: --base-port is too high; all ports must stay below 65536");
    if (strlen(u.dir) > 900 || file_make_dir(u.dir) != ERR_OK)
        return cli_error(EXIT_REFUSED, "cluster up: %s cannot be made: %s", u.dir, file_why());
    seal_key(&u, key, sizeof(key));
    if (cipher_make_key_file(key, why) != ERR_OK) /* so that secrets work at once */
        return cli_error(EXIT_REFUSED, "cluster up: %s", why);
    for (int64_t i = 1; i <= u.n && status == EXIT_DONE; i++)
        status = start(&u, i);
    fflush(stdout);
    for (int64_t r = 0; r < u.regions && status == EXIT_DONE; r++)
        status = join(&u, o, r);
    if (status != EXIT_DONE)
        end_all(&u);
    else
        suggest(&u);
    fflush(stdout);
    int ended = watch(&u, status != EXIT_DONE);
    return status != EXIT_DONE ? status : ended;
}

/* ---- confman cluster ---- */

static const struct cli_option opt_nodes = { "nodes", OPTION_NUMBER, "N",
                                             .text = "the number of members (default: 3)" };
static const struct cli_option opt_regions = { "regions", OPTION_NUMBER, "N",
                                               .text =
                                                   "start N clusters and join them as regions" };
static const struct cli_option opt_data_dir = {
    "data-dir", OPTION_TEXT, "DIR",
    .text = "the parent of the members' data directories (default: "
            "data)"
};
static const struct cli_option opt_base_port = { "base-port", OPTION_NUMBER, "PORT",
                                                 .text = "the client port of the first member "
                                                         "(default: 2379)" };
static const struct cli_option opt_skip = { "skip", OPTION_TEXT, "MEMBER,...",
                                            .text =
                                                "do not restart these, to go on after a failure" };
static const struct cli_option opt_restart_wait = {
    "wait", OPTION_SECONDS, "DURATION",
    .text = "how long each member may take to be healthy again (default: 5m)"
};
static const struct cli_option opt_allow_downtime = {
    "allow-downtime", OPTION_FLAG, .text = "also restart a cluster of one or two voting members"
};
static const struct cli_option opt_no_way_back = {
    "no-way-back", OPTION_FLAG,
    .text = "do not hold the cluster version, so that an upgrade raises it at once"
};
static const struct cli_option opt_restart_dry_run = {
    "dry-run", OPTION_FLAG, .text = "check the members, and print the steps without taking them"
};

static void print_finalized(const json_t *answer)
{
    printf(jsonr_get_bool(answer, "raised") ? "The cluster version is now %lld.\n"
                                            : "The cluster version is %lld already.\n",
           jsonr_get_integer(answer, "level"));
}

static const struct cli_verb cluster_verbs[] = {
    { "restart -- COMMAND...", VERB_WRITES, cluster_run_restart,
      .text = "run COMMAND for one member at a time, the leader last, while all are healthy. It "
              "gets the member's {name}, {id}, {host} or {client} address. After an upgrade, the "
              "way back stays open",
      .options = { &opt_skip, &opt_restart_wait, &opt_allow_downtime, &opt_no_way_back,
                   &opt_restart_dry_run } },
    { "finalize", VERB_WRITES, request_run, .method = "POST", .path = "/v1/cluster/finalize",
      .print = print_finalized, .patient = true,
      .text = "end an upgrade: raise the cluster version, which turns on the new features",
      .would = "raise the cluster version",
      .risk = "Afterwards, no member can go back to the previous release." },
    CLUSTER_NOTIFY_VERBS,
    { "up", VERB_WRITES, run_cluster, .offline = true,
      .text = "run a test cluster on this machine until interrupted. The client ports are "
              "--base-port, --base-port + 2, and so on. The ports in between are the peer ports",
      .options = { &opt_nodes, &opt_regions, &opt_data_dir, &opt_base_port } },
    { 0 },
};

const struct cli_command cluster_command = {
    .name = "cluster",
    .group = GROUP_OPERATIONS,
    .summary = "restart or upgrade a cluster, be told of its problems, or run a test cluster",
    .text = "restart or upgrade a cluster without downtime, send notifications of its problems, or "
            "run a test cluster on this machine",
    .example = "confman cluster restart -- ssh {host} sudo systemctl restart confman",
    .verbs = cluster_verbs,
};
