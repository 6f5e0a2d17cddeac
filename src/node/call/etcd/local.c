/* Requests that the node answers from its own runtime state (status, health, member list), and
 * membership changes. */
#include <stdio.h>
#include "base/check.h"
#include "node/call/call_int.h"

static void status_of(struct node *n, struct reply *reply)
{
    struct kv_stats stats;
    kv_stats(n->machine.kv, &stats);
    reply->status.version = ETCD_VERSION;
    reply->status.size_bytes = (int64_t)stats.used_bytes;
    /* etcd reports as unused the space that defragmentation would free. Here there is none. */
    reply->status.size_in_use_bytes = reply->status.size_bytes;
    reply->status.live_bytes = (int64_t)stats.live_bytes;
    reply->status.leader = replica_leader_id(n);
    reply->status.index = replica_last_index(n);
    reply->status.term = n->header.term;
    reply->status.applied_index = n->machine.applied_index;
    reply->status.nospace = replica_is_out_of_disk_or_memory(n);
    reply->status.alarms = &n->machine.alarms;
    reply->status.quota_bytes =
        n->params.quota_backend_bytes ? n->params.quota_backend_bytes : replica_store_bytes_max(n);
}

static enum health health_of(struct node *n)
{
    const char *why;
    return status_is_ready(n, &why) ? HEALTH_SERVING : HEALTH_NOT_SERVING;
}

/* The work item of a stream that is told of each change of health. */
static const struct work_ops health_watch = { 0 };

/* Only the empty service name, meaning the whole server, is known. As the gRPC health protocol
 * requires, a watch on another name gets SERVICE_UNKNOWN and stays open, and a check fails with
 * NOT_FOUND. */
void call_answer_health(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct reply reply = { .type = REQUEST_HEALTH };
    bool known = !r->health_service.len, watch = call->method->kind == GRPC_HEALTH_WATCH;
    if (known && watch) {
        call_notify_health_watchers(n);
        call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &health_watch);
    }
    reply.err = known || watch ? ERR_OK : ERR_NOT_FOUND;
    reply.health = known ? health_of(n) : HEALTH_NO_SERVICE;
    call_answer(call, &reply);
}

void call_notify_health_watchers(struct node *n)
{
    struct reply reply = { .type = REQUEST_HEALTH, .health = health_of(n) };
    bool ready = reply.health == HEALTH_SERVING;
    if (ready == n->state.serve->health_told)
        return;
    n->state.serve->health_told = ready;
    for (size_t i = n->state.serve->standing.n; i > 0;
         i--) { /* backwards, because a call that ends leaves the list */
        struct call *call = n->state.serve->standing.items[i - 1];
        if (call->work->ops != &health_watch)
            continue;
        if (call_queued_bytes(call) < OUTPUT_BYTES)
            call_answer(call, &reply);
        else
            call_end(call, ERR_OVERLOADED); /* the client is not reading */
    }
}

/* Iterates backwards, because a refused request is replaced in the list by the last one. */
void call_end_strict_blocking_queries(struct node *n)
{
    const struct serve *s = n->state.serve;
    for (size_t i = s->waiting.n; i-- > 0;) {
        struct call_request *request = i < s->waiting.n ? s->waiting.items[i] : NULL;
        if (request && !request->call->ended && !request->writes &&
            request->consistency == CALL_STRICT)
            call_refuse(request, ERR_UNHEALTHY);
    }
}

/* Ends the streams that require a leader (etcd's "hasleader" metadata). */
void call_end_leaderless(struct node *n)
{
    for (size_t i = n->state.serve->standing.n; i > 0; i--)
        if (n->state.serve->standing.items[i - 1]->waiter.needs_leader)
            call_end(n->state.serve->standing.items[i - 1], ERR_NO_LEADER);
}

void call_stop_all(struct node *n)
{
    call_notify_health_watchers(n);
    while (n->state.serve->standing.n) {
        struct call *call = n->state.serve->standing.items[n->state.serve->standing.n - 1];
        call_end(call, ERR_STOPPED);
        /* An HTTP/2 call would stay in the list until its stream closes. */
        if (call->standing_place)
            call_cleanup(call);
    }
}

/* etcd clients expect a URL. An address without a scheme gets https if members use TLS, and http
 * otherwise. */
static struct span as_url(struct node *n, struct span given)
{
    char text[PEER_URL_MAX + 1], url[PEER_URL_MAX + 16];
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(given));
    if (!given.len || strstr(text, "://") || strncmp(text, "unix:", 5) == 0)
        return given;
    bool tls = n->params.peer_cert_file[0] || n->params.peer_auto_tls;
    snprintf(url, sizeof(url), "%s://%s", tls ? "https" : "http", text);
    return arena_copy(&n->turn, span_text(url));
}

static void members_of(const struct call *call, struct reply *reply)
{
    struct node *n = call->node;
    struct member_info *items =
        ARENA_ARRAY(&n->turn, struct member_info, replica_members(n)->n + 1);
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct member *m = &replica_members(n)->members[i];
        items[i] = (struct member_info){ .id = m->id,
                                         .name = m->info.name,
                                         .peer_url = call->method ? as_url(n, m->info.peer_url)
                                                                  : m->info.peer_url,
                                         .client_url = m->info.client_url,
                                         .learner = m->votes == 0,
                                         .connected = peers_connected(n, m->id),
                                         .version = peers_protocol_version(n, m->id) };
        struct raft_progress p;
        if (!replica_get_follower_progress(n, m->id, &p))
            continue;
        items[i].tracked = true;
        items[i].match_index = p.match;
        items[i].heard_ms_ago = loop_lasting_ms() - p.heard_ms;
    }
    reply->members.items = items;
    reply->members.n = replica_members(n)->n;
    reply->members.cluster = n->header.cluster_id;
    reply->members.self = n->header.member_id;
    reply->members.leader = replica_leader_id(n);
    reply->members.term = n->header.term;
    reply->members.last_index = replica_last_index(n);
    reply->members.commit_index = replica_commit_index(n);
    reply->members.applied_index = n->machine.applied_index;
    reply->members.level = n->machine.level;
    reply->members.migrated = machine_has_migrated(&n->machine, FEATURE_NEWEST);
}

static void send_snapshot(struct call_request *request)
{
    struct call *call = request->call;
    call_detach_request_without_response(request);
    if (!download_begin(call->node, call))
        call_end(call, call->node->machine.applied_index ? ERR_OVERLOADED : ERR_UNHEALTHY);
}

/* A member catches up before it sends a backup. Without a quorum it sends what it has, because
 * etcd's runbooks recover a cluster from such a file. */
static void submit_snapshot(struct call *call)
{
    static const struct call_ops ops = { .run = send_snapshot };
    static const struct call_resource root = { .verb = CALL_ADMIN };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = call_describe_wait(&ops, CALL_AVAILABLE);
    request->resources = &root;
    request->n_resources = 1;
    call_submit(call, request);
}

void call_answer_locally(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct reply reply = { .type = r->type, .revision = kv_revision(n->machine.kv) };
    const struct member *self = cluster_find_member(n, n->header.member_id);
    if (r->type == REQUEST_SNAPSHOT) {
        submit_snapshot(call);
        return;
    }
    if (r->type == REQUEST_STATUS) {
        status_of(n, &reply);
        reply.status.learner = self && self->votes == 0;
    } else if (r->type == REQUEST_MEMBERS) {
        members_of(call, &reply);
    }
    call_answer(call, &reply);
}

/* ---- membership changes ---- */

struct member_change {
    struct work work;
    struct reconfigure *by;
};

static void change_gone(struct call *call)
{
    reconfigure_detach_done_callback(((struct member_change *)call->work)->by);
}

static const struct work_ops change_work = { .gone = change_gone };

/* Responds with all members and the ID of the member that was changed. */
static void answer_members(struct call *call, uint64_t about)
{
    struct node *n = call->node;
    struct reply reply = { .type = REQUEST_MEMBERS, .revision = kv_revision(n->machine.kv) };
    members_of(call, &reply);
    reply.members.id = about;
    call_answer(call, &reply);
}

void call_record_start_metrics(struct call *call, const struct http_request *head)
{
    struct node *n = call->node;
    metric_count_grpc_start(&n->metrics, call->method, head, &call->conn->client_version);
    call->began_ms = loop_now_ms(n->loop);
}

void call_record_end_metrics(struct call *call, int code)
{
    struct node *n = call->node;
    metric_count_grpc_finish(&n->metrics, call->method, code,
                             loop_now_ms(n->loop) - call->began_ms);
}

static void refuse_member_change(struct call *call, enum err e, const char *why)
{
    if (why && call->method)
        call_finish(call, etcd_status(e, &(const char *){ NULL }), why);
    else
        call_end(call, e);
}

static void on_members_changed(void *context, const struct reconfigured *r)
{
    struct call *call = context;
    call_pop_work_item(call, call->work);
    if (r->err == ERR_OK && r->type == REQUEST_MOVE_LEADER)
        call_answer_locally(call, &(struct request){ .type = r->type });
    else if (r->err == ERR_OK)
        answer_members(call, r->member);
    else
        refuse_member_change(call, r->err, r->why);
}

static void check_member_change(struct call *call, const struct request *r)
{
    enum err e = reconfigure_validate(call->node, r);
    if (e == ERR_OK)
        call_answer_dry_run(call, "whether the other members are up to date and agree", NULL);
    else
        refuse_member_change(call, e,
                             reconfigure_explain_refusal(call->node, r, e, &call->node->turn));
}

void call_change_members(struct call *call, const struct request *r)
{
    if (call->waiter.dry_run) {
        check_member_change(call, r);
        return;
    }
    struct member_change *c = ARENA_NEW(&call->arena, struct member_change);
    call->proposed = true;
    call_push_work_item(call, &c->work, &change_work);
    c->by = reconfigure_start_member_change(call->node, r, on_members_changed, call);
}
