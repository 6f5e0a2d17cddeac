#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/copy_mark.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/health.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"

struct member_call {
    const struct options *o;
    struct arena *arena;
    struct buf request;
    struct span answer;
};

static struct member_call *begin(const struct options *o, struct arena *arena)
{
    struct member_call *c = ARENA_NEW(arena, struct member_call);
    *c = (struct member_call){ .o = o, .arena = arena };
    buf_open(&c->request, &cli_heap);
    return c;
}

static int call(struct member_call *c, const char *path)
{
    int status = grpc_once(c->o, path, &c->request, c->arena, &c->answer);
    buf_close(&c->request);
    return status;
}

static struct span first(const struct span *urls, size_t n)
{
    return n ? urls[0] : SPAN_NONE;
}

/* A member that etcdctl has added gets its name when it first starts. */
static int report_unknown_member(const struct options *o, const struct pb_member_list_response *r)
{
    cli_error(EXIT_USAGE, "no member is named %s; see confman member list", o->args[1]);
    for (const struct pb_member *m = r->members; m < r->members + r->n_members; m++)
        if (!m->name.len)
            cli_error(EXIT_USAGE,
                      "the member at %.*s has never started and has no name yet; if you mean "
                      "it, run: confman member %s %llx",
                      SPAN_ARG(first(m->peer_urls, m->n_peer_urls)), o->args[0],
                      (unsigned long long)m->id);
    return EXIT_USAGE;
}

/* Reads the argument as the ID or the name of a member. An existing ID wins over a name. */
static int resolve_member(const struct options *o, struct arena *arena, uint64_t *id)
{
    struct pb_member_list_response r;
    struct member_call *c = begin(o, arena);
    int64_t number = 0;
    bool is_hex = option_parse(OPTION_HEX, o->args[1], &number) && number;
    size_t named = 0;
    int status = call(c, "/etcdserverpb.Cluster/MemberList");
    *id = (uint64_t)number;
    if (status != EXIT_DONE)
        return status;
    if (pb_member_list_response_decode(c->answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    for (size_t i = 0; i < r.n_members; i++) {
        const struct pb_member *m = &r.members[i];
        if (is_hex && m->id == (uint64_t)number) {
            *id = m->id;
            return EXIT_DONE;
        }
        if (m->name.len && span_is(m->name, o->args[1])) {
            *id = m->id;
            named++;
        }
    }
    if (named > 1)
        return cli_error(EXIT_USAGE, "%zu members are named %s; use an ID from confman member list",
                         named, o->args[1]);
    return named || is_hex ? EXIT_DONE : report_unknown_member(o, &r);
}

/* Returns the member's entry in the health report, or NULL. */
static const json_t *find_health(const json_t *report, uint64_t id)
{
    size_t i;
    const json_t *m;
    json_array_foreach(json_object_get(report, "members"), i, m)
    {
        if (strtoull(jsonr_get_string(m, "id"), NULL, 16) == id)
            return m;
    }
    return NULL;
}

static bool is_leader(const json_t *health)
{
    return strcmp(jsonr_get_string(health, "role"), "leader") == 0;
}

static void add_row(struct table *t, const struct pb_member *m, const json_t *health)
{
    struct span client = first(m->client_urls, m->n_client_urls);
    /* A member that was added as a voter has no vote until it has caught up. */
    bool waits = strcmp(jsonr_get_string(health, "role"), "learner") == 0;
    const char *role = m->is_learner || waits ? "learner" : "voter";
    table_add_cell(t, "%llx", (unsigned long long)m->id);
    table_add_bytes_cell(t, m->name.len ? m->name : SPAN("-"));
    table_add_cell(t, "%s", role);
    table_add_cell(t, "%s", is_leader(health) ? "leader" : role);
    table_add_bytes_cell(t, first(m->peer_urls, m->n_peer_urls));
    table_add_bytes_cell(t, health && !client.len ? SPAN("-") : client);
    health_add_member_cells_to_table(t, health);
    table_add_cell(t, "%s", is_leader(health) ? "leader" : "");
    table_end_row(t, NULL);
}

static void write_member(struct jsonw *w, const struct pb_member *m, const json_t *health)
{
    static const char *const numbers[] = { "lag", "version", "disk_free_bytes" };
    char id[20];
    snprintf(id, sizeof(id), "%llx", (unsigned long long)m->id);
    jsonw_object(w);
    jsonw_put_string(w, "id", id);
    jsonw_put_text(w, "name", m->name);
    jsonw_put_bool(w, "learner", m->is_learner);
    jsonw_put_text(w, "peer", first(m->peer_urls, m->n_peer_urls));
    jsonw_put_text(w, "client", first(m->client_urls, m->n_client_urls));
    jsonw_put_string_if_set(w, "role", jsonr_get_string(health, "role"));
    jsonw_put_string_if_set(w, "state", jsonr_get_string(health, "state"));
    jsonw_put_bool_if_set(w, "sealed", jsonr_get_bool(health, "sealed"));
    for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++)
        if (json_object_get(health, numbers[i]))
            jsonw_put_number(w, numbers[i], jsonr_get_integer(health, numbers[i]));
    jsonw_object_end(w);
}

/* The health report may be NULL. */
static int print_members(const struct member_call *c, const struct pb_member *members, size_t n,
                         const json_t *report)
{
    static const struct column columns[] = {
        { "ID", .pipe = "%-16s" },
        { "NAME", .pipe = " %-12s" },
        { NULL, .pipe = " %-8s" },
        { "ROLE", .pipe = NULL },
        { "PEER", .pipe = " %-24s", .last = true },
        { "CLIENTS", .pipe = " %s", .last = true },
        HEALTH_COLUMNS,
        { NULL, " %s", .optional = true },
        { 0 },
    };
    struct buf b;
    struct jsonw w;
    if (!c->o->json) {
        struct table *t = table_open(columns, NULL);
        for (size_t i = 0; i < n; i++)
            add_row(t, &members[i], find_health(report, members[i].id));
        table_close(t);
        return EXIT_DONE;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "members");
    for (size_t i = 0; i < n; i++)
        write_member(&w, &members[i], find_health(report, members[i].id));
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    print_json(&b);
    return EXIT_DONE;
}

/* remove, update and promote answer alike. */
static int finish(struct member_call *c, const char *path)
{
    struct pb_member_list_response r;
    int status = call(c, path);
    if (status != EXIT_DONE)
        return status;
    if (pb_member_list_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    return print_members(c, r.members, r.n_members, NULL);
}

static int list(const struct options *o, struct arena *arena)
{
    struct member_call *c = begin(o, arena);
    struct pb_member_list_response r;
    struct options own = *o;
    struct client *client = client_open(&own);
    if (!client)
        return EXIT_UNREACHABLE;
    json_t *report = NULL;
    int status;
    do {
        own.consistency = o->consistency;
        status = client_call(client, "/etcdserverpb.Cluster/MemberList", &c->request, &c->answer);
        if (status == EXIT_DONE &&
            pb_member_list_response_decode(arena_copy(arena, c->answer), arena, &r) != ERR_OK)
            status = cli_report_malformed_response();
        own.consistency = NULL; /* The health report takes no parameters. */
        if (status == EXIT_DONE)
            report = health_fetch_report(client);
    } while (health_reconnect_if_no_quorum(client, &report));
    if (status == EXIT_DONE)
        status = print_members(c, r.members, r.n_members, report);
    json_decref(report);
    client_close(client);
    return status;
}

/* Says which options the printed command still needs. Only the operator knows the files. */
static void print_tls_options(const struct pb_member_add_response *r)
{
    bool peers = false, clients = false;
    for (const struct pb_member *m = r->members; m < r->members + r->n_members; m++) {
        peers = peers || span_starts(first(m->peer_urls, m->n_peer_urls), SPAN("https:"));
        clients = clients || span_starts(first(m->client_urls, m->n_client_urls), SPAN("https:"));
    }
    fflush(stdout);
    if (peers)
        cli_error(EXIT_DONE, "members use TLS, so add: --peer-cert-file FILE --peer-key-file "
                             "FILE --peer-trusted-ca-file FILE (or --peer-auto-tls, if they do)");
    if (clients)
        cli_error(EXIT_DONE, "clients use TLS, so add: --cert-file FILE --key-file FILE, and "
                             "--trusted-ca-file FILE if the other members have it");
}

/* Leaves the name out while another member has it, so that it still refers to that one. */
static int choose_name(const struct options *o, struct arena *arena, struct span *name)
{
    struct pb_member_list_response r;
    struct member_call *c = begin(o, arena);
    int status = call(c, "/etcdserverpb.Cluster/MemberList");
    if (status != EXIT_DONE)
        return status;
    if (pb_member_list_response_decode(c->answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    *name = span_text(o->args[1]);
    for (size_t i = 0; i < r.n_members; i++)
        if (span_is(r.members[i].name, o->args[1]))
            *name = SPAN_NONE;
    return EXIT_DONE;
}

static int add(const struct options *o, struct arena *arena)
{
    struct member_call *c = begin(o, arena);
    const char *name = o->args[1];
    struct span peer = span_text(option_text_or(c->o, "peer", ""));
    struct pb_member_add_request m = { .peer_urls = &peer,
                                       .n_peer_urls = 1,
                                       .is_learner = option_flag(c->o, "learner") };
    struct pb_member_add_response r;
    const char *comma = "";
    if (!peer.len) {
        buf_close(&c->request);
        return cli_error(EXIT_USAGE, "member add: wants --peer HOST:PORT");
    }
    int status = choose_name(o, arena, &m.name);
    if (status != EXIT_DONE)
        return status;
    pb_member_add_request_encode(&m, &c->request);
    status = call(c, "/etcdserverpb.Cluster/MemberAdd");
    if (status != EXIT_DONE)
        return status;
    if (pb_member_add_response_decode(c->answer, c->arena, &r) != ERR_OK || !r.member)
        return cli_report_malformed_response();
    if (c->o->json)
        return print_members(c, r.member, 1, NULL);
    printf("member %llx is added; start it with an empty data directory:\n"
           "  confman server --name %s --listen-peers %s --data-dir DIR --listen HOST:PORT --join ",
           (unsigned long long)r.member->id, name, option_text(c->o, "peer"));
    for (size_t i = 0; i < r.n_members; i++) {
        struct span url = first(r.members[i].peer_urls, r.members[i].n_peer_urls);
        if (r.members[i].id == r.member->id || !url.len)
            continue;
        printf("%s%.*s", comma, SPAN_ARG(url));
        comma = ",";
    }
    puts(*comma ? "" : "PEER-ADDRESS-OF-THIS-SERVER");
    print_tls_options(&r);
    return EXIT_DONE;
}

static int remove_member(const struct options *o, struct arena *arena)
{
    uint64_t id;
    int resolved = resolve_member(o, arena, &id);
    if (resolved != EXIT_DONE)
        return resolved;
    struct member_call *c = begin(o, arena);
    struct pb_member_remove_request m = { .id = id };
    pb_member_remove_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberRemove");
}

static int promote(const struct options *o, struct arena *arena)
{
    uint64_t id;
    int resolved = resolve_member(o, arena, &id);
    if (resolved != EXIT_DONE)
        return resolved;
    struct member_call *c = begin(o, arena);
    struct pb_member_promote_request m = { .id = id };
    pb_member_promote_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberPromote");
}

static int update(const struct options *o, struct arena *arena)
{
    uint64_t id;
    int resolved = resolve_member(o, arena, &id);
    if (resolved != EXIT_DONE)
        return resolved;
    struct member_call *c = begin(o, arena);
    struct span peer = span_text(option_text_or(c->o, "peer", ""));
    struct pb_member_update_request m = { .id = id, .peer_urls = &peer, .n_peer_urls = 1 };
    pb_member_update_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberUpdate");
}

/* Where clients call the leader; NULL: nobody tells. */
static char *leader_address(struct member_call *c)
{
    struct pb_member_list_response r;
    struct pb_status_response s;
    struct buf nothing;
    struct span answer;
    buf_open(&nothing, &cli_heap);
    if (grpc_once(c->o, "/etcdserverpb.Maintenance/Status", &nothing, c->arena, &answer) !=
            EXIT_DONE ||
        pb_status_response_decode(answer, c->arena, &s) != ERR_OK ||
        grpc_once(c->o, "/etcdserverpb.Cluster/MemberList", &nothing, c->arena, &answer) !=
            EXIT_DONE ||
        pb_member_list_response_decode(answer, c->arena, &r) != ERR_OK)
        return NULL;
    for (size_t i = 0; i < r.n_members; i++)
        if (r.members[i].id == s.leader && r.members[i].n_client_urls)
            return arena_text(c->arena, r.members[i].client_urls[0]);
    return NULL;
}

/* The leader alone hands its office over (etcd's MoveLeader): it is asked, whoever tells of it. */
static int lead(const struct options *o, struct arena *arena)
{
    uint64_t id;
    int resolved = resolve_member(o, arena, &id);
    if (resolved != EXIT_DONE)
        return resolved;
    struct member_call *c = begin(o, arena);
    struct pb_move_leader_request m = { .target_id = id };
    struct options *there = ARENA_NEW(c->arena, struct options);
    char *address = leader_address(c);
    *there = *c->o;
    if (address)
        there->endpoint = address;
    c->o = there;
    pb_move_leader_request_encode(&m, &c->request);
    return call(c, "/etcdserverpb.Maintenance/MoveLeader");
}

/* Like leader_address, but through REST, which accepts a password without a quorum. */
static int point_at_leader(struct options *o, struct arena *arena)
{
    json_t *cluster = NULL, *m;
    size_t i;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/cluster");
    int status = door_read(o, "GET", &path, SPAN_NONE, &cluster);
    json_array_foreach(json_object_get(cluster, "members"), i, m)
    {
        struct span address = jsonr_get_text(m, "client");
        if (is_leader(m) && address.len && !jsonr_get_bool(m, "self"))
            o->endpoint = arena_text(arena, address);
    }
    buf_close(&path);
    json_decref(cluster);
    return status;
}

/* As with lead: only the leader knows whether a change is committed. */
static int cancel(const struct options *o, struct arena *arena)
{
    json_t *answer;
    struct options there = *o;
    there.basic_fallback = true;
    int status = point_at_leader(&there, arena);
    if (status != EXIT_DONE)
        return status;
    status = request_read(&there, arena, &answer);
    json_decref(answer);
    return status;
}

static bool is_data_dir(const char *dir, struct arena *arena)
{
    return access(arena_format(arena, "%s/identity", dir), F_OK) == 0;
}

/* Needs no server and no login, so that a member can be confirmed before it starts. */
static int confirm_move(const struct options *o, struct arena *arena)
{
    const char *given = o->n_args > 1 ? o->args[1] : SETUP_DEFAULT_DIR;
    const char *dir = is_data_dir(given, arena) ? given : arena_format(arena, "%s/data", given);
    if (!is_data_dir(dir, arena))
        return cli_error(EXIT_REFUSED,
                         "member confirm-move: %s is not a member's directory, or cannot be read; "
                         "run the command on the member's machine, as root, and name its data-dir",
                         given);
    if (unlink(arena_format(arena, "%s/" LOCATION_FILE, dir)) != 0 && errno != ENOENT)
        return cli_error(EXIT_REFUSED, "member confirm-move: %s: %s; run it as root", dir,
                         strerror(errno));
    if (o->json)
        puts("{}");
    else
        printf("The member in %s now acts as the original. Keep the old one stopped.\n", dir);
    return EXIT_DONE;
}

/* ---- confman member ---- */

static const struct cli_option opt_peer = { "peer", OPTION_TEXT, "HOST:PORT",
                                            .text = "the address at which the other members reach "
                                                    "this member" };
static const struct cli_option opt_learner = { "learner", OPTION_FLAG,
                                               .text = "add the member as a learner, which does "
                                                       "not vote until it is promoted" };

static const struct cli_verb member_verbs[] = {
    { "list", VERB_READS, list, .text = "list members with their IDs, addresses and state" },
    { "add NAME", VERB_WRITES, add, .text = "add a member; prints how to start it",
      .options = { &opt_peer, &opt_learner }, .would = "add member $1" },
    { "remove MEMBER", VERB_DESTROYS, remove_member, .text = "remove a member",
      .would = "remove member $1, whose data directory can never rejoin the cluster" },
    { "promote MEMBER", VERB_WRITES, promote,
      .text = "make a learner a voting member, once it has caught up",
      .would = "promote learner $1 to a voter" },
    { "update MEMBER", VERB_WRITES, update, .text = "change a member's peer address",
      .options = { &opt_peer }, .would = "change the peer address of member $1" },
    { "lead MEMBER", VERB_WRITES, lead, .text = "transfer leadership to a member",
      .would = "transfer leadership to member $1" },
    { "cancel", VERB_WRITES, cancel, .method = "DELETE", .path = "/v1/cluster/change",
      .text = "cancel a membership change that cannot complete because too few members are up",
      .would = "cancel the pending membership change" },
    { "confirm-move [DIR]", VERB_WRITES, confirm_move,
      .text = "on a member's machine, confirm that its copied or moved directory "
              "(default: " SETUP_DEFAULT_DIR
              ") replaces the original. Until then, it runs no sinks, backups or "
              "database jobs, and calls no other region" },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command member_command = {
    .name = "member",
    .group = GROUP_OPERATIONS,
    .summary = "add, remove and list members",
    .text = "manage the cluster's members. MEMBER is a name or an ID from confman member list",
    .example = "confman member add n4 --peer 10.0.0.4:2380 --learner",
    .verbs = member_verbs,
};
