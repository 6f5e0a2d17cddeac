/* Collects a request's key conversions, runs them on a worker thread and keeps their results. */
#include "node/vault/convert.h"

/* Up to this many key conversions per request run directly on the core thread. A request for only a
 * few key versions then does not have to wait for the worker thread, or run its handler a second
 * time. */
enum { INLINE_CONVERSIONS = 4 };
/* Maximum number of requests that wait for the worker thread, because each can hold several
 * megabytes. Further requests convert their keys on the core thread instead of being refused. */
enum { WAITING_REQUESTS_MAX = 32 };

struct conversion {
    struct conversion *next;
    const struct crypto_key_type *type;
    struct span input;
    bool succeeded;
    size_t offset, len; /* of the result in w->job_result */
};

struct conversions {
    vault_key_converter *convert;
    struct conversion *queued;
    size_t count;
    bool may_wait;
};

static void convert_all(void *arguments, struct buf *out)
{
    const struct conversions *all = arguments;
    for (struct conversion *c = all->queued; c; c = c->next) {
        c->offset = out->len;
        c->succeeded = all->convert(c->type, c->input, out);
        c->len = out->len - c->offset;
    }
}

bool vault_convert_key(struct vault_work *w, vault_key_converter *convert,
                       const struct crypto_key_type *type, struct span input, struct span *out)
{
    struct conversions *all = w->state;
    if (!all) {
        size_t waiting = thread_count_jobs(vault_state(w->node)->lanes[VAULT_LANE_CONVERT]);
        all = w->state = ARENA_NEW(w->arena, struct conversions);
        *all =
            (struct conversions){ .convert = convert, .may_wait = waiting < WAITING_REQUESTS_MAX };
    }
    CHECK(all->convert == convert);
    if (all->may_wait && !w->job_result.data && ++all->count > INLINE_CONVERSIONS) {
        struct conversion *c = ARENA_NEW(w->arena, struct conversion);
        *c = (struct conversion){ .next = all->queued, .type = type, .input = input };
        all->queued = c;
        *out = SPAN("");
        return true;
    }
    /* Match the worker's results by their input, not by their order, because the transit key may
     * have changed while the job ran. */
    for (const struct conversion *c = all->queued; c; c = c->next)
        if (c->type == type && span_equal(c->input, input)) {
            *out = span_of(w->job_result.data + c->offset, c->len);
            return c->succeeded;
        }
    struct buf b;
    buf_open(&b, w->arena->alloc);
    bool succeeded = convert(type, input, &b);
    *out = vault_move_buf_to_arena(w->arena, &b);
    return succeeded;
}

bool vault_await_key_conversions(struct vault_work *w)
{
    struct conversions *all = w->state;
    return !all || !all->queued || w->job_result.data || w->err != ERR_OK ||
           vault_run_on_worker(w, VAULT_LANE_CONVERT, convert_all, all);
}
