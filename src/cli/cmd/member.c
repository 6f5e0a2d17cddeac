#include <stdlib.h>
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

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

static bool read_id(const struct options *o, uint64_t *id)
{
    int64_t number;
    bool good = option_parse(OPTION_HEX, o->args[1], &number) && number;
    if (!good)
        cli_complain(EXIT_USAGE, "member %s: wants an ID in hexadecimal", o->args[0]);
    *id = (uint64_t)number;
    return good;
}

static int call(struct member_call *c, const char *path)
{
    int status = grpc_once(c->o, path, &c->request, c->arena, &c->answer);
    buf_close(&c->request);
    return status;
}

static int senseless(void)
{
    return cli_complain(EXIT_UNREACHABLE, "the answer makes no sense");
}

static struct span first(const struct span *urls, size_t n)
{
    return n ? urls[0] : SPAN_NONE;
}

static void print_member(const struct pb_member *m)
{
    struct span peer = first(m->peer_urls, m->n_peer_urls);
    struct span client = first(m->client_urls, m->n_client_urls);
    printf("%-16llx %-12.*s %-8s %-24.*s %.*s\n", (unsigned long long)m->id,
           m->name.len ? (int)m->name.len : 1, m->name.len ? (const char *)m->name.data : "-",
           m->is_learner ? "learner" : "voter", SPAN_ARG(peer), SPAN_ARG(client));
}

static void write_member(struct jsonw *w, const struct pb_member *m)
{
    char id[20];
    snprintf(id, sizeof(id), "%llx", (unsigned long long)m->id);
    jsonw_object(w);
    jsonw_put_string(w, "id", id);
    jsonw_put_text(w, "name", m->name);
    jsonw_put_bool(w, "learner", m->is_learner);
    jsonw_put_text(w, "peer", first(m->peer_urls, m->n_peer_urls));
    jsonw_put_text(w, "client", first(m->client_urls, m->n_client_urls));
    jsonw_object_end(w);
}

static int print_members(const struct member_call *c, const struct pb_member *members, size_t n)
{
    struct buf b;
    struct jsonw w;
    for (size_t i = 0; i < n && !c->o->json; i++)
        print_member(&members[i]);
    if (!c->o->json)
        return EXIT_DONE;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "members");
    for (size_t i = 0; i < n; i++)
        write_member(&w, &members[i]);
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
        return senseless();
    return print_members(c, r.members, r.n_members);
}

static int list(const struct options *o, struct arena *arena)
{
    struct member_call *c = begin(o, arena);
    struct pb_member_list_request m = { .linearizable = false };
    pb_member_list_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberList");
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
        return cli_complain(EXIT_USAGE, "member add: wants --peer HOST:PORT");
    }
    pb_member_add_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Cluster/MemberAdd");
    if (status != EXIT_DONE)
        return status;
    if (pb_member_add_response_decode(c->answer, c->arena, &r) != ERR_OK || !r.member)
        return senseless();
    if (c->o->json)
        return print_members(c, r.member, 1);
    printf("member %llx is added; start it with an empty data directory:\n"
           "  confman server --name %s --listen-peers %s --data-dir DIR --listen HOST:PORT --join ",
           (unsigned long long)r.member->id, name, option_text(c->o, "peer"));
    for (size_t i = 0; i < r.n_members; i++) {
        struct span url = first(r.members[i].peer_urls, r.members[i].n_peer_urls);
        if (r.members[i].id == r.member->id)
            continue;
        printf("%s%.*s", comma, SPAN_ARG(url));
        comma = ",";
    }
    puts("");
    return EXIT_DONE;
}

static int remove_member(const struct options *o, struct arena *arena)
{
    uint64_t id;
    if (!read_id(o, &id))
        return EXIT_USAGE;
    struct member_call *c = begin(o, arena);
    struct pb_member_remove_request m = { .id = id };
    pb_member_remove_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberRemove");
}

static int promote(const struct options *o, struct arena *arena)
{
    uint64_t id;
    if (!read_id(o, &id))
        return EXIT_USAGE;
    struct member_call *c = begin(o, arena);
    struct pb_member_promote_request m = { .id = id };
    pb_member_promote_request_encode(&m, &c->request);
    return finish(c, "/etcdserverpb.Cluster/MemberPromote");
}

static int update(const struct options *o, struct arena *arena)
{
    uint64_t id;
    if (!read_id(o, &id))
        return EXIT_USAGE;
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
    if (!read_id(o, &id))
        return EXIT_USAGE;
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

/* As with lead: only the leader knows whether a change is committed. */
static int cancel(const struct options *o, struct arena *arena)
{
    struct member_call *c = begin(o, arena);
    json_t *answer = NULL;
    struct options *there = ARENA_NEW(c->arena, struct options);
    char *address = leader_address(c);
    struct buf path;
    *there = *c->o;
    if (address)
        there->endpoint = address;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/cluster/change");
    int status = door_read(there, "DELETE", &path, SPAN_NONE, &answer);
    buf_close(&path);
    json_decref(answer);
    return status;
}

/* ---- confman member ---- */

static const struct cli_option opt_peer = { "peer", OPTION_TEXT, "HOST:PORT",
                                            .text = "where the other members call it" };
static const struct cli_option opt_learner = { "learner", OPTION_FLAG,
                                               .text = "without a vote, until it is promoted" };

static const struct cli_verb member_verbs[] = {
    { "list", VERB_READS, list, .text = "list members with their IDs and addresses" },
    { "add NAME", VERB_WRITES, add, .text = "add a member; prints how to start it",
      .options = { &opt_peer, &opt_learner } },
    { "remove ID", VERB_DESTROYS, remove_member, .text = "remove it" },
    { "promote ID", VERB_WRITES, promote,
      .text = "give a learner its vote, once it has caught up" },
    { "update ID", VERB_WRITES, update, .text = "change its peer address",
      .options = { &opt_peer } },
    { "lead ID", VERB_WRITES, lead, .text = "hand leadership over to it" },
    { "cancel", VERB_WRITES, cancel,
      .text = "take back a change that cannot complete because too few members are up" },
    { 0 },
};

const struct cli_command member_command = {
    .name = "member",
    .group = GROUP_OPERATIONS,
    .summary = "add, remove and list members",
    .text = "the cluster's members: IDs in hexadecimal, as list prints them; lead hands leadership "
            "over; cancel takes a change back that cannot go through, since too few members are up",
    .example = "confman member add n4 --peer 10.0.0.4:2380 --learner",
    .verbs = member_verbs,
};
