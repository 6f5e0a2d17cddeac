/* `confman status`: prints the status of one server, which may be any etcd server. On a terminal it
 * prints a table of all members of a confman cluster instead. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

/* Prints one server's status using etcd's Status call, which any etcd server supports. */
static int print_server_status(const struct options *o, struct arena *arena)
{
    struct pb_status_response r;
    struct buf nothing, b;
    struct span answer;
    struct jsonw w;
    buf_open(&nothing, &cli_heap);
    int status = grpc_once(o, "/etcdserverpb.Maintenance/Status", &nothing, arena, &answer);
    if (status != EXIT_DONE)
        return status;
    if (pb_status_response_decode(answer, arena, &r) != ERR_OK)
        return cli_complain(EXIT_UNREACHABLE,
                            "the answer makes no sense: is this an etcd v3 server?");
    const struct {
        const char *name;
        int64_t value;
    } rows[] = { { "revision", r.header ? r.header->revision : 0 },
                 { "raft_term", (int64_t)r.raft_term },
                 { "raft_index", (int64_t)r.raft_index },
                 { "raft_applied_index", (int64_t)r.raft_applied_index },
                 { "store_bytes", r.db_size },
                 { "live_bytes", r.db_size_in_use } };
    size_t n = sizeof(rows) / sizeof(rows[0]);
    if (!o->json) {
        printf("%-20s %.*s\n%-20s %llx\n%-20s %llx\n", "version", SPAN_ARG(r.version), "member",
               (unsigned long long)(r.header ? r.header->member_id : 0), "leader",
               (unsigned long long)r.leader);
        for (size_t i = 0; i < n; i++)
            printf("%-20s %lld\n", rows[i].name, (long long)rows[i].value);
        for (size_t i = 0; i < r.n_errors; i++)
            printf("%-20s %.*s\n", "error", SPAN_ARG(r.errors[i]));
        return EXIT_DONE;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_header_json(&w, r.header);
    write_bytes_json(&w, "version", r.version);
    for (size_t i = 0; i < n; i++)
        jsonw_put_number(&w, rows[i].name, rows[i].value);
    jsonw_object_end(&w);
    print_json(&b);
    return EXIT_DONE;
}

/* ---- all members ---- */

static json_t *get_json(const struct options *o, const char *endpoint, const char *path)
{
    struct options there = *o;
    struct buf b;
    json_t *answer = NULL;
    there.endpoint = endpoint;
    there.quiet = true;
    buf_open(&b, &cli_heap);
    buf_text(&b, path);
    cli_hush(true); /* unreachable members are shown in the table instead */
    int status = door_read(&there, "GET", &b, SPAN_NONE, &answer);
    cli_hush(false);
    if (status != EXIT_DONE) {
        json_decref(answer);
        answer = NULL;
    }
    buf_close(&b);
    return answer;
}

/* Fetches the leader's view of the cluster, which includes each member's lag. Returns NULL if this
 * server is the leader, or if no leader responds. */
static json_t *get_leader_view(const struct options *o, const json_t *seen)
{
    size_t i;
    const json_t *m;
    json_array_foreach(json_object_get(seen, "members"), i, m)
    {
        if (strcmp(jsonr_get_string(m, "role"), "leader") == 0)
            return jsonr_get_bool(m, "self")
                       ? NULL
                       : get_json(o, jsonr_get_string(m, "client"), "/v1/cluster");
    }
    return NULL;
}

static bool print_member(const struct options *o, const json_t *m)
{
    char behind[32] = "-";
    json_t *version = jsonr_get_string(m, "client")[0]
                          ? get_json(o, jsonr_get_string(m, "client"), "/version")
                          : NULL;
    if (version && json_object_get(m, "lag"))
        snprintf(behind, sizeof(behind), "%lld", jsonr_get_integer(m, "lag"));
    printf("%-12s %-8s %-7s %-8s %-8s %s\n", terminal_escape(jsonr_get_string(m, "name")),
           jsonr_get_string(m, "role"), version ? "up" : "away", behind,
           version ? jsonr_get_string(version, "confman") : "-",
           terminal_escape(jsonr_get_string(m, "client")));
    bool up = version != NULL;
    json_decref(version);
    return up;
}

/* Prints the table of members. Returns false if the server is not a confman server or refuses to
 * return the cluster's status. */
static bool print_cluster_table(const struct options *o)
{
    json_t *seen = get_json(o, o->endpoint, "/v1/cluster"),
           *leader = seen ? get_leader_view(o, seen) : NULL;
    json_t *store = seen ? get_json(o, o->endpoint, "/v1/status") : NULL;
    const json_t *members = json_object_get(leader ? leader : seen, "members"), *m;
    size_t i, up = 0, n = json_array_size(members);
    if (store && n) {
        terminal_print_heading("NAME         ROLE     STATE   BEHIND   CONFMAN  CLIENTS");
        json_array_foreach(members, i, m) up += print_member(o, m);
        printf("\n%zu of %zu members are up%s; revision %lld, %.1f MB stored%s\n", up, n,
               jsonr_get_string(seen, "leader")[0] ? "" : ", and none leads",
               jsonr_get_integer(store, "revision"),
               (double)jsonr_get_integer(store, "store_bytes") / 1e6,
               jsonr_get_bool(store, "nospace") ? "; NO SPACE LEFT" : "");
    }
    bool told = store && n;
    json_decref(seen);
    json_decref(leader);
    json_decref(store);
    return told;
}

static int run_status(const struct options *o, struct arena *arena)
{
    return !o->json && terminal_stdout_is_tty() && print_cluster_table(o)
               ? EXIT_DONE
               : print_server_status(o, arena);
}

/* ---- confman status ---- */

static const struct cli_verb status_verbs[] = {
    { "", VERB_READS, .run = run_status },
    { 0 },
};

const struct cli_command status_command = {
    .name = "status",
    .group = GROUP_OPERATIONS,
    .summary = "show how the server is",
    .text = "version, revision, sizes and leader of the server",
    .example = "confman status --output json",
    .verbs = status_verbs,
};
