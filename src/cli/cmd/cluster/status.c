/* `confman status`: prints the status of one server, which may be confman or etcd. For confman it
 * also prints the status of all members. It fails if the cluster cannot accept writes. */
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/health.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

#define FINALIZE "confman cluster finalize"

static void print_members(const json_t *report)
{
    static const struct column columns[] = {
        { "NAME", "server               %s", .field = "name" },
        { "ROLE", " role=%s", .field = "role" },
        HEALTH_COLUMNS,
        { "RELEASE", " release=%s", .field = "release", .optional = true },
        { "CLIENTS", NULL, .field = "client" },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(report, "members"),
                health_add_member_cells_to_table);
}

/* The server says which limits are worth a line. */
static void print_limits(const struct options *o, const json_t *report, bool tty)
{
    static const struct column columns[] = {
        { "LIMIT", "limit                %s:", .field = "name" },
        { "USE", " %s", .field = "use" },
        { "MEMBER", " on %s", .field = "member", .optional = true },
        { "TREND", "; trend: %s", .field = "trend" },
        { 0 },
    };
    const json_t *limits = json_object_get(report, "limits"), *item;
    size_t i;
    if (!json_array_size(limits))
        return;
    if (tty)
        puts("");
    struct table *t = table_open(columns, NULL);
    json_array_foreach(limits, i, item)
    {
        if (jsonr_get_bool(item, "notable") || option_flag(o, "all"))
            table_end_row(t, item);
    }
    table_close(t);
}

static void print_summary(const struct options *o, const struct pb_status_response *r,
                          const json_t *report)
{
    const json_t *members = json_object_get(report, "members"), *m;
    size_t i, up = 0;
    json_array_foreach(members, i, m) up += span_is(SPAN("up"), health_member_state(m));
    print_members(report);
    print_limits(o, report, true);
    printf("\n%zu of %zu members are up; revision %lld, %.1f MB stored\n", up,
           json_array_size(members), jsonr_get_integer(report, "revision"),
           (double)r->db_size / 1e6);
    if (json_object_get(report, "verdict"))
        printf("%s\n", terminal_escape_single_line(jsonr_get_string(report, "verdict")));
    if (jsonr_get_bool(report, "copy"))
        printf("This cluster is a test copy, and contacts no other system.\n");
    if (json_object_get(report, "held_version"))
        printf("The cluster version is held at %lld. To close the way back, run: " FINALIZE "\n",
               jsonr_get_integer(report, "held_version"));
}

/* Prints the fields of a server's Status response. `report` is confman's health report, or NULL if
 * the server is etcd. */
static void print_fields(const struct options *o, const struct pb_status_response *r,
                         const json_t *report)
{
    const struct {
        const char *name;
        int64_t value;
    } rows[] = { { "revision", r->header ? r->header->revision : 0 },
                 { "raft_term", (int64_t)r->raft_term },
                 { "raft_index", (int64_t)r->raft_index },
                 { "raft_applied_index", (int64_t)r->raft_applied_index },
                 { "store_bytes", r->db_size },
                 { "live_bytes", r->db_size_in_use } };
    size_t n = sizeof(rows) / sizeof(rows[0]);
    struct buf b, members;
    struct jsonw w;
    if (!o->json) {
        printf("%-20s %.*s\n%-20s %llx\n%-20s %llx\n", "version", SPAN_ARG(r->version), "member",
               (unsigned long long)(r->header ? r->header->member_id : 0), "leader",
               (unsigned long long)r->leader);
        for (size_t i = 0; i < n; i++)
            printf("%-20s %lld\n", rows[i].name, (long long)rows[i].value);
        for (size_t i = 0; i < r->n_errors; i++) {
            const struct span prefix = SPAN("etcdserver: ");
            size_t skip = span_starts(r->errors[i], prefix) ? prefix.len : 0;
            printf("%-20s %.*s\n", "error", SPAN_ARG(span_from(r->errors[i], skip)));
        }
        if (report && jsonr_get_bool(report, "copy"))
            printf("%-20s %s\n", "copy", "this cluster is a test copy");
        if (json_object_get(report, "held_version"))
            printf("%-20s %lld, until " FINALIZE "\n", "held_version",
                   jsonr_get_integer(report, "held_version"));
        if (report)
            print_members(report);
        print_limits(o, report, false);
        if (json_object_get(report, "verdict"))
            printf("%-20s %s\n", "verdict",
                   terminal_escape_single_line(jsonr_get_string(report, "verdict")));
        return;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_header_json(&w, r->header);
    write_bytes_json(&w, "version", r->version);
    for (size_t i = 0; i < n; i++)
        jsonw_put_number(&w, rows[i].name, rows[i].value);
    if (report) {
        buf_open(&members, &cli_heap);
        jsonr_write_lossless(json_object_get(report, "members"), &members);
        jsonw_put_bool(&w, "writable", jsonr_get_bool(report, "writable"));
        if (jsonr_get_bool(report, "copy"))
            jsonw_put_bool(&w, "copy", true);
        jsonw_put_number_if_set(&w, "held_version", jsonr_get_integer(report, "held_version"));
        jsonw_put_raw(&w, "members", buf_all(&members));
        buf_close(&members);
        json_t *more = json_pack("{s:O*, s:O*}", "verdict", json_object_get(report, "verdict"),
                                 "limits", json_object_get(report, "limits"));
        jsonw_put_members(&w, more);
        json_decref(more);
    }
    jsonw_object_end(&w);
    print_json(&b);
}

/* Returns why the cluster cannot accept writes, or NULL if it can. */
static const char *why_unwritable(const struct options *o, const struct pb_status_response *r,
                                  const json_t *report, struct arena *arena)
{
    if (report)
        return jsonr_get_bool(report, "writable") ? NULL
                                                  : jsonr_get_string(report, "unwritable_reason");
    if (!r->leader)
        return "No quorum: this member knows no leader";
    return r->n_errors ? arena_text(arena, r->errors[0])
                       : health_fetch_write_failure_reason(o, arena);
}

static int fail_unwritable(const char *reason)
{
    fflush(stdout);
    return cli_error(EXIT_REFUSED, "writes fail. %s. For advice, run: confman doctor", reason);
}

/* Fetches the size of the live data from /v1/status. etcd's Status call cannot provide it: confman
 * needs no defragmentation, so that call reports the whole store as in use. Leaves *out unchanged
 * if the server is etcd. */
static void fetch_live_bytes(struct client *c, int64_t *out)
{
    char why[JSONR_WHY_MAX];
    struct span body;
    json_t *answer = NULL;
    bool hushed = cli_mute_errors(true);
    int status = client_http(c, "GET", "/v1/status", SPAN_NONE, &body);
    cli_mute_errors(hushed);
    if (status != EXIT_DONE || jsonr_read(body, &answer, why) != ERR_OK)
        return;
    if (json_object_get(answer, "live_bytes"))
        *out = jsonr_get_integer(answer, "live_bytes");
    json_decref(answer);
}

static int run_status(const struct options *o, struct arena *arena)
{
    struct pb_status_response r;
    struct buf nothing;
    struct span answer;
    struct client *c = client_open(o);
    if (!c)
        return EXIT_UNREACHABLE;
    buf_open(&nothing, &cli_heap);
    json_t *report = NULL;
    int status;
    do {
        status = client_call(c, "/etcdserverpb.Maintenance/Status", &nothing, &answer);
        if (status == EXIT_DONE &&
            pb_status_response_decode(arena_copy(arena, answer), arena, &r) != ERR_OK)
            status =
                cli_error(EXIT_UNREACHABLE, "the response is invalid; is this confman or etcd?");
        if (status == EXIT_DONE)
            report = health_fetch_report(c);
    } while (health_reconnect_if_no_quorum(c, &report));
    if (status == EXIT_DONE)
        fetch_live_bytes(c, &r.db_size_in_use);
    client_close(c);
    if (status != EXIT_DONE) {
        const char *reason = health_fetch_write_failure_reason(o, arena);
        return reason ? fail_unwritable(reason) : status;
    }
    if (report && !o->json && terminal_stdout_is_tty())
        print_summary(o, &r, report);
    else
        print_fields(o, &r, report);
    const char *reason = why_unwritable(o, &r, report, arena);
    if (jsonr_get_bool(report, "local_keys_writable"))
        reason = arena_format(arena, "%s. Local keys are not affected", reason);
    status = reason ? fail_unwritable(reason) : EXIT_DONE;
    json_decref(report);
    return status;
}

/* ---- confman status ---- */

static const struct cli_option opt_all = { "all", OPTION_FLAG,
                                           .text = "also show the limits that are far from full" };

static const struct cli_verb status_verbs[] = {
    { "", VERB_READS, .run = run_status, .options = { &opt_all } },
    { 0 },
};

const struct cli_command status_command = {
    .name = "status",
    .group = GROUP_OPERATIONS,
    .summary = "show the state of each member",
    .text = "show each member's role, state, lag, release and free disk space, and the use of the "
            "limits with its trend. Exits with 1 if "
            "the cluster cannot accept writes",
    .example = "confman status --output json",
    .verbs = status_verbs,
};
