/* Calls of flagd's gRPC services. The caller needs read permission on the flags, and streams are
 * implemented as watches on them. */
#include "node/call/call_int.h"
#include "base/check.h"

static struct flagset *flagset_of_call(struct call *call)
{
    struct node *n = call->node;
    return flagsets_get(config_get_flag_cache(n), n->machine.kv, call_flagd(call)->environment);
}

/* Runs every check that could refuse the call before the stream starts. */
static void open_stream(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    struct span document;
    enum err e = cluster_can_serve_reads(call->node) ? call_authorize_kv_request(call, &f->request)
                                                     : ERR_UNHEALTHY;
    if (e == ERR_OK && replica_is_stalled(call->node))
        e = ERR_UNHEALTHY;
    if (e == ERR_OK)
        e = call_admit_stream(call, &f->request);
    if (e == ERR_OK && f->ask == FLAGD_SYNC)
        e = flagset_document(flagset_of_call(call), f->hash, &document);
    if (e != ERR_OK) {
        audit_log_request_outcome(call, &f->request, e);
        call_end(call, e);
        return;
    }
    const struct hooks *hooks = call->node->subsystems.hooks;
    call->watch = hooks->watch_open(call);
    hooks->watch_request(call->watch, &f->request, ERR_OK);
    for (size_t i = 0; i < f->n_also; i++)
        if (call_authorize_kv_request(call, &f->also[i]) == ERR_OK)
            hooks->watch_request(call->watch, &f->also[i], ERR_OK);
}

static void run_request(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    if (cluster_can_serve_reads(call->node))
        flagd_look(f, flagset_of_call(call), &call->arena);
    if (call->method->kind == GRPC_FLAGD_STREAM)
        open_stream(call);
    else
        call_dispatch(call, &f->request, SPAN_NONE);
}

void call_flagd_on_request(struct call *call, struct span message)
{
    /* The decoded request may point into the message, and may have to wait. */
    enum err e = flagd_decode(call->method, arena_copy(&call->arena, message), &call->arena,
                              call_flagd(call));
    if (e != ERR_OK)
        call_end(call, e);
    else if (!call->node->subsystems.hooks->regions->local_read(call, run_request))
        run_request(call);
}

void call_flagd_respond(struct call *call)
{
    struct node *n = call->node;
    struct buf out;
    const char *text;
    if (bulk_flag_eval_try_begin(call))
        return;
    buf_open(&out, &n->mem.pool.alloc);
    int code = flagd_answer(call_flagd(call), flagset_of_call(call), loop_wall_ms(n->loop),
                            &call->arena, &out, &text);
    if (code == 0) {
        buf_span(call_message_begin(call), buf_all(&out));
        call_message_end(call);
    }
    buf_close(&out);
    call_finish(call, code, text);
}

/* ---- streams ---- */

/* Sends the full flag document, unless it was already sent for this revision. */
static void send_document(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    struct span document;
    int64_t revision = kv_revision(call->node->machine.kv);
    if (f->over || f->told == revision)
        return;
    f->over = flagset_document(flagset_of_call(call), f->hash, &document) != ERR_OK;
    if (f->over)
        return; /* the code that delivers events ends the call */
    flagd_sync(document, call_message_begin(call));
    call_message_end(call);
    f->told = revision;
}

void call_flagd_send_ready(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    if (f->ready)
        return;
    f->ready = true;
    if (f->ask == FLAGD_SYNC) {
        send_document(call);
        return;
    }
    flagd_ready(call_message_begin(call));
    call_message_end(call);
    flagd_begun(flagset_of_call(call), &call->node->turn, call_message_begin(call));
    call_message_end(call);
}

void call_flagd_send_changes(struct call *call, const struct watch_batch *batch)
{
    if (call_flagd(call)->ask == FLAGD_SYNC) {
        send_document(call);
        return;
    }
    flagd_events(batch, &call->node->apply, call_message_begin(call));
    call_message_end(call);
}
