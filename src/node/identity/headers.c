/* Finds the credential in the headers or cookies of a request. */
#include "api/rest/access/access.h"
#include "node/identity/login_int.h"

static bool cut_scheme(struct span *value, const char *scheme)
{
    size_t len = strlen(scheme);
    if (value->len <= len || value->data[len] != ' ' ||
        !http_is_word(span_of(value->data, len), scheme))
        return false;
    *value = http_trim(span_from(*value, len + 1));
    return true;
}

/* Finds a cookie in one header of the form "name=value; name=value". */
static bool cookie_in(struct span list, struct span name, struct span *said)
{
    while (list.len) {
        struct span one = http_trim(span_cut(&list, ';'));
        if (!span_starts(one, name))
            continue;
        *said = span_from(one, name.len);
        return said->len > 0;
    }
    return false;
}

/* HTTP/2 may send a separate header for each cookie (RFC 9113 8.2.3). */
bool login_find_cookie(const struct http_request *head, const char *name, struct span *value)
{
    for (size_t i = 0; i < head->header_count; i++)
        if (span_is(head->headers[i].name, "cookie") &&
            cookie_in(head->headers[i].value, span_text(name), value))
            return true;
    return false;
}

/* Finds the web UI's session cookie. It is accepted only on requests that the web UI itself makes,
 * which are never form submissions. */
static bool find_cookie(const struct call *call, const struct http_request *head, struct span *said)
{
    struct span cookie;
    if (call->method || !login_find_cookie(head, REST_SESSION_COOKIE "=", &cookie) ||
        !gateway_same_place(head, call->from->tls) || http_body_needs_no_cors_preflight(head))
        return false;
    *said = cookie;
    return true;
}

/* Finds the request's credential. As in etcd's metadata, it is in "token", or in "authorization"
 * with or without "Bearer". */
bool login_find_credential(const struct call *call, const struct http_request *head,
                           struct span *said, bool *basic)
{
    *basic = false;
    if (call->method && http_header_find(head, "token", said))
        return true;
    if (call_vault(call) && http_header_find(head, "x-vault-token", said))
        return true;
    if (!http_header_find(head, "authorization", said))
        return (http_is_ofrep_path(head->path) && http_header_find(head, "x-api-key", said)) ||
               find_cookie(call, head, said);
    *basic = (!call->method || call_gateway(call)) && cut_scheme(said, "basic");
    if (!*basic)
        cut_scheme(said, "bearer");
    return true;
}
