/* Decides whether a refused or canceled call needs an audit record.
 *
 * Refused renewals of leases and sessions are logged, unless these have expired. A request that is
 * refused for its size can be logged as "oversized", and may then lack the user's name. */
#include "api/etcd/etcd.h"
#include "api/rest/admin/region.h"
#include "api/rest/rest.h"
#include "node/audit/audit.h"
#include "node/call/pipeline.h"

/* True if the REST call counts as a write for the audit log. Logins and a subscriber's
 * acknowledgements of pushed changes do not count, although they use POST. */
static bool is_rest_write(const struct call *call)
{
    const struct rest_call *rest = call->rest;
    return rest && rest->route >= 0 && rest_request_modifies_state(rest, &call->http) &&
           !rest->dry_run && !rest->push && !span_is(call->http.path, "/v1/login");
}

/* True if a call that was refused before decoding is probably a write, judging by its HTTP or gRPC
 * method. */
static bool has_write_method(const struct call *call)
{
    const struct grpc_method *m = call->method;
    if (call->waiter.dry_run || call->handler.ops->decode || (call->rest && !call_vault(call)))
        return false;
    if (!m)
        return http_method_in_list("PUT, POST, PATCH, DELETE", call->http.method);
    if (m->api == GRPC_CONFMAN)
        return strcmp(m->name, "Set") == 0 || strcmp(m->name, "Delete") == 0;
    return etcd_method_always_writes(m) || (!call->asked && strcmp(m->name, "Txn") == 0);
}

/* Writes the audit record of a refused write. The record includes the running request's keys, if it
 * has any. */
static void log_refused_write(struct call *call, const struct call_request *r, enum err e)
{
    if (r && r->n_resources && (r->n_resources > 1 || r->resources->key.len))
        audit_log_rejected_write(call, r->resources, r->n_resources, e);
    else
        audit_log_rejected_write(call, NULL, 0, e);
}

void audit_refusal(struct call *call, const struct call_request *running, enum err e)
{
    if (!audit_awaits_outcome(call))
        return;
    /* If the refused call reads a secret, audit the denial. A gRPC call that fails authentication
     * would otherwise get no such audit record. */
    audit_log_if_secret_denied(call, e);
    if (call->writes || is_rest_write(call)) {
        log_refused_write(call, running, e);
    } else if (e == ERR_BODY_TOO_LARGE || e == ERR_MESSAGE_TOO_LARGE ||
               e == ERR_REQUEST_TOO_LARGE) {
        audit_log_oversized(call, e);
    } else if (has_write_method(call)) {
        audit_log_rejected_write(call, NULL, 0, e);
    }
}

void audit_cancellation(struct call *call, const struct call_request *running)
{
    /* Write no audit record if the response has begun, because disconnecting is the normal way for
     * a client to end a stream. */
    if (!audit_awaits_outcome(call) || call->begun)
        return;
    if (call->writes || is_rest_write(call) || (login_is_pending(call) && has_write_method(call)))
        log_refused_write(call, running, ERR_REQUEST_CANCELED);
}
