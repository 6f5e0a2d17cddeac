/* Counts the evaluations that SDKs report, saves the times of evaluations in the state machine, and
 * sums the counts of all members for a list of flags. */
#include "api/rest/flag/usage.h"
#include "base/format.h"
#include "base/map.h"
#include "core/region/table/table.h"
#include "node/rest/rest_int.h"

enum {
    SAVE_INTERVAL_MS = 2000, /* between two proposals of one member */
    ANSWER_WAIT_MS = 3000,
    GATHERINGS_MAX = 100,
};

struct flag_counting {
    int64_t started_ms; /* wall clock */
    int64_t next_save_ms;
    uint64_t last_id;
    struct map gatherings; /* by ID */
};

static const struct call_resource any_user = { .verb = CALL_USER };

/* ---- reports ---- */

static void count_report(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct flag_report *report = call->rest->flag_report;
    struct usage_table *own = config_get_flag_usage(n);
    int64_t now_ms = loop_wall_ms(n->loop), count;
    size_t counted = 0;
    struct http_answer a;
    for (uint32_t i = 0; i < report->counts->n; i++) {
        const struct jdoc *item = &report->counts->items[i];
        if (!jdoc_to_uint(item, &count) || !count)
            continue;
        const struct kv_version *v =
            usage_find_flag(own, n->machine.kv, report->environment, item->name);
        if (!v ||
            !call_may_access_list_item(request, call_acl_resource_for_key(CALL_READ, kv_key(v))))
            continue;
        usage_count(usage_record_of(own, report->environment, item->name), count, now_ms);
        counted++;
    }
    n->metrics.flag_usage_reports++;
    rest_respond_flag_report(counted, &call->arena, &a);
    call_answer_http(call, &a);
}

void flag_usage_handle_report(struct call *call)
{
    static const struct call_ops ops = { .run = count_report };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .resources = &any_user, .n_resources = 1, .consistency = CALL_LOCAL
    };
    call_submit(call, request);
}

/* ---- saving ---- */

static bool save_times(struct node *n)
{
    struct flag_counting *c = n->state.flag_counting;
    struct usage_table *own = config_get_flag_usage(n);
    struct buf batch;
    if (!usage_may_have_unsaved(own) || loop_now_ms(n->loop) < c->next_save_ms ||
        !replica_leader_id(n) || !replica_is_caught_up(n))
        return false;
    buf_open(&batch, &n->alloc);
    usage_write_unsaved(own, n->machine.usage, &batch);
    struct request r = { .type = REQUEST_FLAG_USAGE, .flag_usage = buf_all(&batch) };
    bool proposed = batch.len && replica_propose(n, &r, NULL, 0) == ERR_OK;
    if (batch.len)
        c->next_save_ms = loop_now_ms(n->loop) + SAVE_INTERVAL_MS;
    n->metrics.flag_usage_saves += proposed;
    buf_close(&batch);
    return proposed;
}

static void save_without_delay(struct node *n)
{
    n->state.flag_counting->next_save_ms = 0;
}

/* ---- asking the members ---- */

/* The state of one list request, in the call's arena. */
struct gathering {
    struct call_request request;
    struct flag_usage *usage;
    uint64_t id; /* 0 until the members are asked */
    struct asked_member {
        uint64_t id;
        struct span name;
        bool answered;
    } members[RAFT_MEMBERS_MAX];
    size_t n, waiting;
    struct loop_timer timer;
};

static struct usage_tally read_own(struct node *n, struct span environment, struct span name)
{
    return usage_read(config_get_flag_usage(n), n->machine.usage,
                      n->state.flag_counting->started_ms, n->machine.kv, environment, name);
}

static void answer_member(struct node *n, uint64_t from, const struct peer_usage_ask *ask)
{
    struct span names = ask->names, name;
    struct buf tallies;
    uint64_t len;
    if (!cluster_can_serve_reads(n))
        return;
    buf_open(&tallies, &n->alloc);
    while (tallies.len < PEER_ANSWER_MAX / 2 && span_varint(&names, &len) &&
           span_take(&names, len, &name)) {
        struct usage_tally t = read_own(n, ask->environment, name);
        usage_tally_encode(&t, &tallies);
    }
    struct peer_frame f = { .type = PEER_USAGE, .usage = { ask->id, buf_all(&tallies) } };
    peers_send(n, from, &f);
    buf_close(&tallies);
}

static bool add_tallies(struct flag_usage *u, struct span encoded)
{
    struct usage_tally t;
    size_t i = 0;
    while (i < u->n && usage_tally_decode(&encoded, &t))
        usage_tally_add(&u->tallies[i++], t);
    return i == u->n;
}

static void take_answer(struct node *n, uint64_t from, const struct peer_usage *answer)
{
    struct gathering *g = map_get(&n->state.flag_counting->gatherings, answer->id);
    for (size_t i = 0; g && i < g->n; i++) {
        if (g->members[i].id != from || g->members[i].answered)
            continue;
        g->members[i].answered = add_tallies(g->usage, answer->tallies);
        if (!--g->waiting)
            call_resume(&g->request);
        return;
    }
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_USAGE_ASK)
        answer_member(n, from, &f->usage_ask);
    else if (f->type == PEER_USAGE)
        take_answer(n, from, &f->usage);
    return f->type == PEER_USAGE_ASK || f->type == PEER_USAGE;
}

static void on_timeout(void *context)
{
    call_resume(context);
}

static void ask_members(struct gathering *g)
{
    struct call *call = g->request.call;
    struct node *n = call->node;
    struct buf names;
    g->id = ++n->state.flag_counting->last_id;
    map_set(&n->state.flag_counting->gatherings, g->id, g);
    buf_open(&names, &n->alloc);
    for (size_t i = 0; i < g->usage->n; i++)
        buf_sized(&names, g->usage->names[i]);
    struct peer_frame f = { .type = PEER_USAGE_ASK,
                            .usage_ask = { g->id, g->usage->environment, buf_all(&names) } };
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct member *m = &replica_members(n)->members[i];
        if (m->id == n->header.member_id)
            continue;
        struct span name = m->info.name.len ? m->info.name : m->info.peer_url;
        g->members[g->n++] = (struct asked_member){ m->id, arena_copy(&call->arena, name), false };
        g->waiting += peers_connected(n, m->id) && peers_send(n, m->id, &f);
    }
    buf_close(&names);
    g->timer = (struct loop_timer){ .callback = on_timeout, .context = &g->request };
    loop_timer_set(n->loop, &g->timer, loop_now_ms(n->loop) + ANSWER_WAIT_MS);
}

/* Runs twice: to ask the members, and when they have answered or the time is up. The store's reply
 * does not outlive the wait, so the list is then read again. */
static void gather(struct call_request *request)
{
    struct gathering *g = request->context;
    struct call *call = request->call;
    if (!g->id && call->node->state.flag_counting->gatherings.n >= GATHERINGS_MAX) {
        call_refuse(request, ERR_OVERLOADED);
        return;
    }
    if (!g->id) {
        ask_members(g);
        if (g->waiting)
            return;
    }
    for (size_t i = 0; i < g->n && !g->usage->incomplete; i++)
        if (!g->members[i].answered)
            g->usage->incomplete =
                arena_format(&call->arena, "member %.*s did not answer; see confman doctor",
                             SPAN_ARG(g->members[i].name));
    call_detach_request_without_response(request);
    call_send_rest_to_store(call);
}

static void end_gathering(struct call_request *request)
{
    struct gathering *g = request->context;
    struct node *n = request->call->node;
    loop_timer_clear(n->loop, &g->timer);
    map_remove(&n->state.flag_counting->gatherings, g->id);
}

static void start_with_own_counts(struct node *n, struct flag_usage *u, struct arena *arena)
{
    const struct machine *m = &n->machine;
    const struct region_table *regions = m->regions ? regions_current_table(m->regions) : NULL;
    u->tallies = ARENA_ARRAY(arena, struct usage_tally, u->n + 1);
    for (size_t i = 0; i < u->n; i++)
        u->tallies[i] = read_own(n, u->environment, u->names[i]);
    u->since_ms = m->usage_since_ms ? m->usage_since_ms : n->state.flag_counting->started_ms;
    u->complete_since_ms = m->restored_ms > u->since_ms ? m->restored_ms : u->since_ms;
    if (journal_get_cluster_id(m->journal) != n->header.cluster_id)
        u->complete_since_ms = loop_wall_ms(n->loop); /* A restore is yet to be recorded. */
    if (regions && regions->n_regions > 1)
        u->incomplete = "each region counts only its own; compare the last use in all regions";
}

void flag_usage_on_list_reply(struct call *call, const struct reply *reply)
{
    static const struct call_ops ops = { .run = gather, .gone = end_gathering };
    struct node *n = call->node;
    struct flag_usage *u = reply->err == ERR_OK ? rest_flag_usage(call->rest) : NULL;
    bool asks_members = false;
    if (u && !u->tallies) {
        rest_name_listed_flags(call->rest, reply, &call->arena);
        start_with_own_counts(n, u, &call->arena);
        asks_members = u->n && replica_members(n)->n > 1;
    }
    if (u)
        u->now_ms = loop_wall_ms(n->loop);
    if (!asks_members) {
        call_answer_rest(call, reply);
        return;
    }
    struct gathering *g = ARENA_NEW(&call->arena, struct gathering);
    g->usage = u;
    g->request = (struct call_request){ .ops = &ops,
                                        .context = g,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = CALL_LOCAL };
    call_submit(call, &g->request);
}

/* ---- the subsystem ---- */

static bool open(struct node *n)
{
    struct flag_counting *c = n->state.flag_counting = mem_zero(&n->alloc, sizeof(*c));
    c->started_ms = loop_wall_ms(n->loop);
    c->last_id = loop_random() >> 1; /* A late answer to an earlier process must not match. */
    map_open(&c->gatherings, &n->alloc);
    return true;
}

static void close(struct node *n)
{
    map_close(&n->state.flag_counting->gatherings);
    mem_free(&n->alloc, n->state.flag_counting, sizeof(*n->state.flag_counting));
}

static void measure(struct node *n, struct gauges *g)
{
    g->flag_usage_records = (double)usage_record_count(config_get_flag_usage(n));
    g->flag_usage_saved = (double)usage_record_count(n->machine.usage);
}

const struct subsystem flag_usage_subsystem = { .name = "flag usage",
                                                .open = open,
                                                .close = close,
                                                .iteration = save_times,
                                                .frame = on_frame,
                                                .stop = save_without_delay,
                                                .measure = measure };
