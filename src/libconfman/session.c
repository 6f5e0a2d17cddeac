/* Tracks the client's cross-region session tokens, and which region the client is connected to.
 *
 * Tokens are opaque, so the client cannot compare them. It only knows that the token in a response
 * replaces all tokens that were sent with the request. After concurrent requests it therefore holds
 * several tokens, and sends them all with the next request. Changes that the server pushes carry a
 * token too. That token replaces only the previous pushed token, so it is stored separately. */
#include <stdio.h>
#include "libconfman/confman_int.h"

/* Drops the session tokens that come before `position`. The position counts all token bytes ever
 * stored, so it stays valid when earlier tokens are dropped. The caller must hold the client's
 * mutex. */
static void drop_tokens_before(struct confman *c, uint64_t position)
{
    if (position <= c->session_start)
        return;
    size_t n = (size_t)(position - c->session_start);
    memmove(c->session, c->session + n, strlen(c->session + n) + 1);
    c->session_start = position;
}

/* Appends a session token and a comma, dropping the oldest tokens if the buffer is full. The caller
 * must hold the client's mutex. */
static void append_token(struct confman *c, struct span token)
{
    while (strlen(c->session) + token.len + 2 > sizeof(c->session))
        drop_tokens_before(c, c->session_start + strcspn(c->session, ",") + 1);
    size_t used = strlen(c->session);
    snprintf(c->session + used, sizeof(c->session) - used, "%.*s,", SPAN_ARG(token));
}

static bool is_token(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] <= ' ' || s.data[i] > '~')
            return false;
    return s.len + 2 <= CONFMAN_SESSION_MAX;
}

struct span session_get_token_for_call(struct confman *c, struct rpc *call,
                                       char out[CONFMAN_SESSION_MAX])
{
    monitor_enter(c->monitor);
    size_t len = strlen(c->session);
    memcpy(out, c->session, len);
    call->session_end = c->session_start + len;
    size_t more = strlen(c->pushed);
    call->n_pushed = more && len + more < CONFMAN_SESSION_MAX ? c->n_pushed : 0;
    if (call->n_pushed) {
        memcpy(out + len, c->pushed, more);
        len += more;
    }
    monitor_leave(c->monitor);
    return span_of(out, len);
}

void session_save_token_pushed_by_server(struct confman *c, struct span token)
{
    if (!token.len || !is_token(token))
        return;
    monitor_enter(c->monitor);
    snprintf(c->pushed, sizeof(c->pushed), "%.*s,", SPAN_ARG(token));
    c->n_pushed++;
    monitor_leave(c->monitor);
}

void session_save_token_from_response_header(struct channel *k, const struct rpc *call,
                                             const struct http_header *h)
{
    struct confman *c = k->client;
    if (span_is(h->name, "x-confman-session") && h->value.len && is_token(h->value)) {
        monitor_enter(c->monitor);
        drop_tokens_before(c, call->session_end);
        if (call->n_pushed == c->n_pushed)
            c->pushed[0] = 0;
        /* Store the response's session token. Skip it if the application has called
         * confman_session_set since the request was sent, because the token then belongs to the
         * previous session. */
        if (call->session_end >= c->session_set)
            append_token(c, h->value);
        monitor_leave(c->monitor);
    } else if (span_is(h->name, "x-confman-region") && k == c->home && !call->writes &&
               h->value.len < sizeof(c->region) && !span_is(h->value, c->region)) {
        c->moved = c->region[0] != 0;
        snprintf(c->region, sizeof(c->region), "%.*s", SPAN_ARG(h->value));
    }
}

enum confman_code confman_session_get(struct confman *c, char out[CONFMAN_SESSION_MAX],
                                      struct confman_error *error)
{
    struct rpc unused;
    if (!client_enter(c, error))
        return CONFMAN_MISUSE;
    if (!out)
        return error_set(error, CONFMAN_MISUSE, "the buffer is too small for the session token");
    size_t len = session_get_token_for_call(c, &unused, out).len;
    out[len ? len - 1 : 0] = 0;
    return CONFMAN_OK;
}

enum confman_code confman_session_set(struct confman *c, const char *token,
                                      struct confman_error *error)
{
    struct span text = span_text(token ? token : "");
    if (!client_enter(c, error))
        return CONFMAN_MISUSE;
    if (!is_token(text))
        return error_set(error, CONFMAN_INVALID, "this is not a session token");
    monitor_enter(c->monitor);
    drop_tokens_before(c, c->session_start + strlen(c->session));
    c->session_set = ++c->session_start;
    c->pushed[0] = 0;
    if (text.len)
        append_token(c, text);
    monitor_leave(c->monitor);
    return CONFMAN_OK;
}
