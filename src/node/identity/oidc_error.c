/* Responds to a failed OIDC login. Browsers get an HTML page with the reason; other clients get a
 * problem document. */
#include "node/identity/oidc_int.h"

static void append_escaped(struct buf *out, const char *text)
{
    for (; *text; text++) {
        if (*text == '<')
            buf_text(out, "&lt;");
        else if (*text == '>')
            buf_text(out, "&gt;");
        else if (*text == '&')
            buf_text(out, "&amp;");
        else if (*text == '"')
            buf_text(out, "&quot;");
        else
            buf_u8(out, (uint8_t)*text);
    }
}

static bool wants_page(const struct http_request *r)
{
    struct span accept;
    return http_header_find(r, "accept", &accept) && http_find_text(accept, "text/html", NULL);
}

void oidc_send_login_error(struct call *call, enum err e, const char *detail)
{
    struct http_answer a;
    struct buf b;
    call->node->metrics.oidc_logins_failed++;
    if (!wants_page(&call->http)) {
        call->caller.ops->refuse_http(call, e, detail && detail[0] ? detail : NULL);
        return;
    }
    buf_open(&b, call->arena.alloc);
    buf_text(&b, "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">"
                 "<meta name=\"viewport\" content=\"width=device-width\">"
                 "<meta name=\"color-scheme\" content=\"light dark\">"
                 "<title>Not signed in \xc2\xb7 confman</title>\n<h1>Not signed in</h1>\n<p>");
    append_escaped(&b, err_text(e));
    buf_text(&b, ".</p>\n");
    if (detail && detail[0]) {
        buf_text(&b, "<p>");
        append_escaped(&b, detail);
        buf_text(&b, ".</p>\n");
    }
    buf_text(&b, "<p><a href=\"/v1/login/oidc\">Sign in again</a> &nbsp; "
                 "<a href=\"/ui/\">Go to confman</a></p>\n</html>\n");
    http_answer_set_body(&a, err_http(e), "text/html; charset=utf-8", &b, &call->arena);
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    http_answer_add_header(&a, "content-security-policy",
                           SPAN("default-src 'none'; base-uri 'none'; "
                                "frame-ancestors 'none'"));
    call->caller.ops->answer_http(call, &a);
}
