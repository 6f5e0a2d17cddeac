/* GET /v1/document: resolved configs as one file, with an ETag and a long poll.
 *
 * All members give the same ETag, unless a value comes from Vault or the environment. It changes
 * with each version of a secret, but does not help to guess the value. A waiting request fails when
 * its credential or permission is revoked, or the member stops. */
#include "api/rest/admin/region.h"
#include "base/format.h"
#include "node/call/encode.h"
#include "node/streams/config_poll.h"
#include "node/streams/streams_int.h"

/* True if the If-None-Match header contains `tag`. The header may list several ETags, and a proxy
 * may have added the "W/" prefix. */
static bool client_has_tag(const struct rest_call *rest, struct span tag)
{
    return rest->has_tag && rest->tag.len &&
           (span_is(rest->tag, "*") || memmem(rest->tag.data, rest->tag.len, tag.data, tag.len));
}

struct document_poll {
    struct config_poll poll; /* must be first */
    struct span tag;
    bool has_secrets;
};

static void send_response(struct call *call, const struct document_poll *d, struct http_answer *a)
{
    if (a->status < 400)
        http_answer_add_header(a, "etag", d->tag);
    http_answer_add_header(a, "cache-control",
                           d->has_secrets ? SPAN("no-store") : SPAN("no-cache"));
    polling_clients_record_config_read(call, a);
    call_answer_http(call, a);
}

static void on_encoded(struct call *call, void *context, const struct encoded *file)
{
    const struct document_poll *d = context;
    struct http_answer a = { .status = 200, .body = file->body };
    enum err e =
        file->err == ERR_OK ? call_reserve_response_memory(call, file->body.len) : file->err;
    if (e == ERR_OK) {
        call->node->metrics.config_documents++;
        http_answer_add_header(&a, "content-type",
                               span_text(document_content_type(call->rest->document->format)));
    } else {
        http_build_error(e, file->detail, &call->arena, &a);
    }
    send_response(call, d, &a);
}

static bool respond(struct config_poll *p, const struct config_poll_result *r)
{
    struct document_poll *d = (struct document_poll *)p;
    struct call *call = p->request.call;
    struct document file = { call->rest->document->format, call->rest->prefix, r->configs, r->n };
    struct http_answer a = { .status = 304 };
    struct span tag = span_text(arena_format(&call->node->turn, "\"%016llx-%d\"",
                                             (unsigned long long)r->tag, (int)file.format));
    bool unchanged = r->err == ERR_OK && client_has_tag(call->rest, tag);
    call->rest->request.author = p->request.user;
    if (unchanged && !r->expired) {
        /* Record the client now, so that rollouts count it during the long poll. */
        polling_clients_record_config_read(call, &a);
        return false;
    }
    d->tag = arena_copy(&call->arena, tag);
    d->has_secrets = r->has_secrets;
    if (unchanged) {
        send_response(call, d, &a);
        return true;
    }
    const struct machine *m = &call->node->machine;
    if (config_refuses_unknown_environment(m, m->kv, p->environment, &call->arena))
        on_encoded(call, d,
                   &(struct encoded){
                       .err = ERR_UNKNOWN_ENVIRONMENT,
                       .detail = environment_unknown_message(p->environment, &call->arena) });
    else if (config_poll_audit_secret_reads(p, r) != ERR_OK)
        on_encoded(call, d, &(struct encoded){ .err = ERR_AUDIT_FAILING });
    else if (r->err == ERR_OK)
        call_run_response_encoder(call, document_create_encoder(&file, &call->arena), on_encoded,
                                  d);
    else
        on_encoded(call, d, &(struct encoded){ .err = r->err, .detail = r->detail });
    return true;
}

/* Chooses the read's consistency. Unless the client explicitly allows stale data, the read waits
 * for a read index. Otherwise a client that switches to a lagging member would mistake older
 * configs for a new change. */
static enum call_consistency consistency_of(const struct call *call)
{
    if (!call->rest->request.serializable)
        return CALL_STRICT;
    bool local = call->bounded || call->rest->consistency == CONSISTENCY_SERIALIZABLE;
    return local ? CALL_LOCAL : CALL_AVAILABLE;
}

void document_handle_rest_download(struct call *call)
{
    const struct rest_call *rest = call->rest;
    struct config_poll *p = &ARENA_NEW(&call->arena, struct document_poll)->poll;
    *p = (struct config_poll){ .request = { .consistency = consistency_of(call) },
                               .environment = rest->environment,
                               .text = rest->prefix,
                               .labels = rest->labels,
                               .accepts_stale = call->bounded,
                               .wait_ms = rest->document->wait_ms,
                               .respond = respond };
    call->reports_age = rest->request.serializable;
    config_poll_submit_request(call, p);
}
