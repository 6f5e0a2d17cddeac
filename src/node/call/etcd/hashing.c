/* Queues Hash and HashKV requests and computes them one at a time, in steps. */
#include "node/call/etcd/hashing.h"
#include "node/call/call_int.h"

struct hashing {
    struct work work;
    struct call *call;
    enum request_type type;
    int64_t revision;
    struct machine_hashing *by; /* NULL while the request is queued */
};

static void free_hashing(struct hashing *h)
{
    struct node *n = h->call->node;
    struct reply unused;
    size_t i = 0;
    while (n->state.serve->hashings.items[i] != h)
        i++;
    n->state.serve->hashings.n--;
    for (; i < n->state.serve->hashings.n; i++)
        n->state.serve->hashings.items[i] = n->state.serve->hashings.items[i + 1];
    if (h->by)
        machine_hashing_close(h->by, &unused);
    call_pop_work_item(h->call, &h->work);
    mem_free(&n->alloc, h, sizeof(*h));
}

static void on_call_ended(struct call *call)
{
    free_hashing((struct hashing *)call->work);
}

static const struct work_ops hashing_work = { .gone = on_call_ended };

/* True if a pending compaction should run first. It cannot run while a checkpoint pins the
 * store. */
static bool compaction_first(const struct node *n)
{
    struct kv_stats stats;
    kv_stats(n->machine.kv, &stats);
    return stats.pending > 0 && !stats.pinned;
}

/* Runs one step of the first request. Returns true, with `reply` filled in, if it finished or
 * failed. */
static bool advance(struct node *n, struct hashing *h, struct reply *reply)
{
    if (!h->by) {
        struct request r = { .type = h->type, .hash_revision = h->revision };
        enum err e = login_set_request_author(h->call, &r);
        if (e == ERR_OK)
            h->by = machine_hashing_open(&n->machine, &r, reply);
        else
            *reply = (struct reply){ .type = h->type, .err = e };
        if (!h->by)
            return true;
    }
    if (machine_hashing_step(h->by, HASHING_STEP))
        return false;
    machine_hashing_close(h->by, reply);
    h->by = NULL;
    return true;
}

void hashing_begin(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct reply reply = { .type = r->type, .err = ERR_TOO_MANY_REQUESTS };
    if (n->state.serve->hashings.n >= HASHINGS_MAX) {
        n->metrics.hashings_refused++;
        call_answer(call, &reply);
        return;
    }
    n->metrics.hashings++;
    struct hashing *h = mem_zero(&n->alloc, sizeof(*h));
    *h = (struct hashing){ .call = call, .type = r->type, .revision = r->hash_revision };
    call_push_work_item(call, &h->work, &hashing_work);
    VEC_PUSH(&n->state.serve->hashings, &n->alloc, h);
    if (n->state.serve->hashings.n > 1 || compaction_first(n) || !advance(n, h, &reply)) {
        node_schedule_immediate_loop_iteration(n);
        return;
    }
    free_hashing(h);
    call_answer(call, &reply);
}

bool hashing_run(struct node *n)
{
    struct reply reply;
    if (!n->state.serve->hashings.n ||
        (!n->state.serve->hashings.items[0]->by && compaction_first(n)))
        return false; /* the compaction schedules another iteration */
    struct hashing *h = n->state.serve->hashings.items[0];
    loop_spend(n->loop, HASHING_US);
    while (!advance(n, h, &reply))
        if (!loop_left(n->loop))
            return true;
    struct call *call = h->call;
    free_hashing(h);
    call_answer(call, &reply);
    arena_reset(&n->apply);
    return n->state.serve->hashings.n > 0;
}

void hashing_stop_all(struct node *n)
{
    while (n->state.serve->hashings.n) {
        struct call *call = n->state.serve->hashings.items[0]->call;
        free_hashing(n->state.serve->hashings.items[0]);
        call_fail(call, ERR_LEADER_FAILED);
    }
}
