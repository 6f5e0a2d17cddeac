/* GET /v1/document: resolved configs as one file, with an ETag and a long poll. */
#include "api/rest/admin/region.h"
#include "base/format.h"
#include "node/streams/config_poll.h"
#include "node/streams/streams_int.h"

/* True if the If-None-Match header contains `tag`. The header may list several ETags, and a proxy
 * may have added the "W/" prefix. */
static bool client_has_tag(const struct rest_call *rest, struct span tag)
{
    return rest->has_tag && rest->tag.len &&
           (span_is(rest->tag, "*") || memmem(rest->tag.data, rest->tag.len, tag.data, tag.len));
}

static void build_response(struct call *call, const struct config_poll_result *r, struct buf *body,
                           struct http_answer *out)
{
    struct document d = { call->rest->document->format, call->rest->prefix, r->configs, r->n };
    const char *detail = r->detail;
    enum err e = r->err == ERR_OK ? document_write(&d, &call->arena, body, &detail) : r->err;
    if (e == ERR_OK)
        e = call_reserve_response_memory(call, body->len);
    if (e != ERR_OK) {
        call->node->metrics.requests_refused++;
        http_build_error(e, detail, &call->arena, out);
        return;
    }
    call->node->metrics.config_documents++;
    *out = (struct http_answer){ .status = 200, .body = buf_all(body) };
    http_answer_add_header(out, "content-type", span_text(document_content_type(d.format)));
}

static bool respond(struct config_poll *p, const struct config_poll_result *r)
{
    struct call *call = p->request.call;
    struct http_answer a = { .status = 304 };
    struct buf body;
    struct span tag =
        span_text(arena_format(&call->node->turn, "\"%016llx-%d\"", (unsigned long long)r->tag,
                               (int)call->rest->document->format));
    bool unchanged = r->err == ERR_OK && client_has_tag(call->rest, tag);
    call->rest->request.author = p->request.user;
    if (unchanged && !r->expired) {
        /* Record the client now, so that rollouts count it during the long poll. */
        polling_clients_on_rest_response(call, &a);
        return false;
    }
    buf_open(&body, &call->node->alloc);
    if (!unchanged) {
        config_poll_audit_secret_reads(p, r);
        build_response(call, r, &body, &a);
    }
    if (a.status < 400)
        http_answer_add_header(&a, "etag", tag);
    http_answer_add_header(&a, "cache-control",
                           r->has_secrets ? SPAN("no-store") : SPAN("no-cache"));
    polling_clients_on_rest_response(call, &a);
    call_answer_http(call, &a);
    if (r->has_secrets && body.len)
        mem_wipe(body.data, body.len);
    buf_close(&body);
    return true;
}

/* Chooses the read's consistency. Without a read index, a client that switches to a lagging member
 * would mistake older configs for a new change. */
static enum call_consistency consistency_of(const struct call *call)
{
    if (!call->rest->request.serializable)
        return CALL_STRICT;
    bool local = call->bounded || call->rest->consistency == CONSISTENCY_SERIALIZABLE;
    return local ? CALL_LOCAL : CALL_AVAILABLE;
}

void document_handle_rest(struct call *call)
{
    const struct rest_call *rest = call->rest;
    struct config_poll *p = ARENA_NEW(&call->arena, struct config_poll);
    *p = (struct config_poll){ .request = { .consistency = consistency_of(call) },
                               .environment = rest->environment,
                               .text = rest->prefix,
                               .labels = rest->labels,
                               .wait_ms = rest->document->wait_ms,
                               .respond = respond };
    call->tells_age = rest->request.serializable;
    config_poll_submit(call, p);
}
