/* One blocking HTTP/2 connection to a member, with or without TLS. It carries the gRPC calls of
 * this file, and the REST requests of client_http.c. */
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "cli/client_int.h"
#include "cli/connection.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/endpoints.h"
#include "cli/leader.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
#include "io/tcp/timeout.h"
#include "io/tls/tls.h"
#include "wire/grpc/grpc.h"

enum { KEEPALIVE_MS = 60000 };
enum { READ_BYTES = 64 << 10, MESSAGE_MAX = 1 << 30 };

/* ---- events ---- */

static void on_response(void *context, struct h2_stream *s, int status,
                        const struct http_header *headers, size_t n)
{
    struct client *c = *(struct client **)context;
    (void)s;
    c->http = status;
    c->request_id[0] = 0;
    for (size_t i = 0; i < n; i++) {
        if (span_is(headers[i].name, "x-request-id"))
            snprintf(c->request_id, sizeof(c->request_id), "%.*s", SPAN_ARG(headers[i].value));
    }
    cli_update_session_token(c->options, headers, n);
    cli_warn_if_write_is_pending(headers, n);
    c->code = grpc_status(headers, n, &c->text);
    if (status != 200 && c->code < 0) {
        c->code = 14;
        buf_reset(&c->text);
        buf_format(&c->text,
                   "the server answered HTTP %d instead of gRPC; check that --endpoint names its "
                   "client port",
                   status);
    }
}

static void on_data(void *context, struct h2_stream *s, struct span data)
{
    struct client *c = *(struct client **)context;
    (void)s;
    buf_span(&c->in, data);
}

static void on_trailers(void *context, struct h2_stream *s, const struct http_header *headers,
                        size_t n)
{
    struct client *c = *(struct client **)context;
    (void)s;
    cli_update_session_token(c->options, headers, n);
    cli_warn_if_write_is_pending(headers, n);
    c->code = grpc_status(headers, n, &c->text);
}

static void on_end(void *context, struct h2_stream *s)
{
    struct client *c = *(struct client **)context;
    c->whole = c->stream == s;
}

static void on_close(void *context, struct h2_stream *s, uint32_t code)
{
    struct client *c = *(struct client **)context;
    (void)code;
    if (c->stream == s) {
        c->stream = NULL;
        c->over = true;
    }
}

static const struct h2_events events = { .on_response = on_response,
                                         .on_data = on_data,
                                         .on_trailers = on_trailers,
                                         .on_end = on_end,
                                         .on_close = on_close };

/* ---- bytes ---- */

bool client_flush(struct client *c)
{
    h2_output(c->h2, c->tls ? &c->plain : &c->wire, SIZE_MAX);
    if (c->tls && c->plain.len) {
        if (tls_write(c->tls, buf_all(&c->plain), &c->wire) != ERR_OK)
            return false;
        buf_reset(&c->plain);
    }
    while (c->wire.len) {
        long n = tcp_write(c->fd, buf_all(&c->wire));
        if (n <= 0)
            return false;
        buf_consume(&c->wire, (size_t)n);
    }
    return true;
}

/* TCP_AGAIN when the time-out has passed, 0 or less when the server is gone. */
static long receive(struct client *c, struct buf *plain)
{
    static uint8_t bytes[READ_BYTES];
    enum { TLS_ALERT = 21 }; /* the first byte of such a record (RFC 8446 5.1) */
    bool ended = false;
    long n = tcp_read(c->fd, bytes, sizeof(bytes));
    if (n <= 0)
        return n;
    c->wants_tls = !c->tls && !c->heard && bytes[0] == TLS_ALERT;
    c->heard = true;
    if (!c->tls)
        buf_put(plain, bytes, (size_t)n);
    else if (tls_feed(c->tls, span_of(bytes, (size_t)n), plain, &c->wire, &ended) != ERR_OK)
        return TCP_GONE;
    return n;
}

/* The usual hints name connection options, which commands such as join do not have. */
static void print_hint(const struct client *c, const char *why)
{
    if (connection_print_hint_to_use_context_ca(c->options, why))
        return;
    if (!c->options->of || !c->options->of->offline)
        cli_print_error_hint(why);
    else if (strcmp(c->options->of->name, "join") == 0)
        cli_print_join_error_hint(why);
}

static int broke(const struct client *c)
{
    const char *why = c->tls ? tls_why(c->tls) : "";
    if (c->wants_tls)
        why = "the server speaks TLS here";
    else if (!c->heard && !c->tls)
        why = "the server has just stopped, is not confman, or wants TLS";
    int status = cli_error(EXIT_UNREACHABLE, "%s: the connection broke%s%s", c->endpoint,
                           why[0] ? ": " : "", why);
    print_hint(c, why);
    return status;
}

/* Ends an idle stream if its member has failed. TCP keep-alive cannot detect a member that hangs or
 * is cut off from the others, because its kernel still answers. */
static int check_idle_stream(const struct client *c)
{
    const char *all = connection_endpoints(c->options);
    bool leaves =
        c->resumes && strchr(all, ',') && endpoint_needs_failover(c->options, c->endpoint, all);
    return leaves ? EXIT_UNREACHABLE : EXIT_DONE;
}

/* One round of sending what waits and reading what comes. */
int client_poll(struct client *c, bool for_ever)
{
    struct buf plain;
    if (!client_flush(c))
        return broke(c);
    if (c->over)
        return EXIT_DONE;
    buf_open(&plain, &cli_heap);
    long n = receive(c, &plain);
    enum err e = n > 0 && plain.len ? h2_feed(c->h2, buf_all(&plain)) : ERR_OK;
    c->speaks_http2 |= n > 0 && plain.len && e == ERR_OK && !c->wants_tls;
    buf_close(&plain);
    if (n == TCP_AGAIN && !for_ever && c->expected == ERR_TIMEOUT) {
        c->came = check_idle_stream(c) == EXIT_DONE;
        return EXIT_UNREACHABLE;
    }
    if (n == TCP_AGAIN)
        return for_ever ? check_idle_stream(c)
                        : cli_report_timeout(c->options, c->endpoint, c->logging_in);
    return n <= 0 || e != ERR_OK ? broke(c) : EXIT_DONE;
}

/* ---- opening ---- */

static bool shake_hands(struct client *c, char *why)
{
    bool ok = tls_start(c->tls, &c->wire) == ERR_OK;
    long received = 0;
    while (ok && !tls_ready(c->tls)) {
        struct buf none;
        buf_open(&none, &cli_heap);
        while (ok && c->wire.len) {
            long n = tcp_write(c->fd, buf_all(&c->wire));
            ok = n > 0;
            if (ok)
                buf_consume(&c->wire, (size_t)n);
        }
        ok = ok && (received = receive(c, &none)) > 0;
        buf_close(&none);
    }
    if (ok)
        return true;
    const char *reason = tls_why(c->tls);
    if (!reason[0])
        reason = received == TCP_AGAIN ? "no answer to the handshake in time; see --timeout"
                                       : "the server closed the connection during the handshake";
    snprintf(why, TCP_WHY_MAX, "TLS: %s", reason);
    return false;
}

static void disconnect(struct client *c)
{
    if (c->h2) {
        h2_close(c->h2);
        mem_free(&cli_heap, c->owner, sizeof(struct client *));
    }
    if (c->tls)
        tls_close(c->tls);
    if (c->tls_context)
        tls_context_close(c->tls_context);
    if (c->fd >= 0)
        tcp_close(c->fd);
    c->h2 = NULL;
    c->tls = NULL;
    c->tls_context = NULL;
    c->fd = -1;
}

static bool connect_to(struct client *c, const struct options *o, const char *endpoint, char *why)
{
    struct tcp_address a;
    struct h2_limits limits;
    bool https;
    int fd;
    h2_limits_default(&limits);
    c->owner = mem_alloc(&cli_heap, sizeof(struct client *));
    *c->owner = c;
    c->h2 = h2_open(&cli_heap, H2_CLIENT, &limits, &events, c->owner);
    if (strcmp(endpoint, CLIENT_PARENT) == 0) {
        snprintf(c->authority, sizeof(c->authority), "localhost");
        c->fd = 0;
        c->proven = true;
        return true;
    }
    if (tcp_parse(endpoint, &a, &https) != ERR_OK) {
        snprintf(why, TCP_WHY_MAX, "is not HOST:PORT or unix:PATH");
        return false;
    }
    bool v6 = strchr(a.host, ':') != NULL;
    snprintf(c->authority, sizeof(c->authority), v6 ? "[%s]%s%s" : "%s%s%s",
             a.port[0] && a.host[0] ? a.host : "localhost", a.port[0] ? ":" : "", a.port);
    if (!a.host[0])
        snprintf(a.host, sizeof(a.host), "127.0.0.1");
    if (tcp_connect(&a, o->timeout_ms, &fd, why) != ERR_OK)
        return false;
    c->fd = fd;
    if (a.port[0]) /* Otherwise an idle stream would never notice that the server's host is gone. */
        tcp_keep_patiently(c->fd, KEEPALIVE_MS);
    if (!https && !o->cacert && !o->insecure_skip_verify)
        return true;
    struct tls_options t = { .cert_file = o->cert,
                             .key_file = o->key,
                             .ca_file = o->cacert,
                             .client = true,
                             .skip_verify = o->insecure_skip_verify };
    if (tls_context_open(&t, &c->tls_context, why) != ERR_OK)
        return false;
    c->tls = tls_open(c->tls_context, a.port[0] ? a.host : "localhost");
    return shake_hands(c, why);
}

static bool open_one(struct client *c, const struct options *o, const char *endpoint, char *why)
{
    snprintf(c->endpoint, sizeof(c->endpoint), "%s", endpoint);
    if (o->basic_fallback && o->user) /* The login asks this; here one connection serves both. */
        (void)endpoint_reports_no_leader(o, endpoint);
    if ((client_adopt_idle(c) || connect_to(c, o, endpoint, why)) &&
        (!c->tls || endpoint_is_in_expected_cluster(o, endpoint, why)))
        return true;
    disconnect(c);
    buf_reset(&c->wire); /* The next endpoint must not get the rest of this handshake. */
    c->heard = c->speaks_http2 = false;
    return false;
}

struct client *client_open(const struct options *o)
{
    char one[TCP_ADDRESS_MAX], why[TCP_WHY_MAX + TLS_WHY_MAX] = "";
    const char *rest = connection_endpoints(o);
    struct client *c = mem_zero(&cli_heap, sizeof(*c));
    bool connected = false, reported = false;
    buf_open(&c->in, &cli_heap);
    buf_open(&c->wire, &cli_heap);
    buf_open(&c->plain, &cli_heap);
    buf_open(&c->text, &cli_heap);
    buf_open(&c->given, &cli_heap);
    buf_open(&c->transport, &cli_heap);
    buf_open(&c->settings, &cli_heap);
    buf_open(&c->token, &cli_heap);
    buf_open(&c->sent.messages, &cli_heap);
    c->options = o;
    c->fd = -1;
    grpc_reader_open(&c->reader, &cli_heap);
    if (endpoints_have_url_credentials(rest)) {
        cli_error(EXIT_USAGE, "an endpoint must not contain a user or a password: use --user "
                              "or `confman login`");
        rest = "";
    }
    while (!connected && endpoints_next(&rest, one)) {
        if (!connection_is_pinned_to_member(o))
            endpoints_fail_over_if_unresponsive(o, &rest, one);
        connected = open_one(c, o, one, why);
        if (!connected && (!*rest || (!cli_errors_are_muted() && endpoint_record_failure(one)))) {
            cli_error(EXIT_UNREACHABLE, "%s: cannot connect: %s%s", one,
                      strip_endpoint_from_error_message(why, one),
                      *rest ? "; trying the next endpoint" : "");
            reported = true;
        }
    }
    if (connected && reported && connection_is_pinned_to_member(o))
        cli_error(EXIT_DONE, "warning: this command applies to the member at %s instead", one);
    if (!connected && !connection_hint_other_members(o, why))
        print_hint(c, why);
    if (connected) {
        c->untried = rest;
        if (*rest && !connection_is_pinned_to_member(o))
            client_try_healthy_member(c, endpoint_check_readiness(o, one));
        return c;
    }
    client_close(c);
    return NULL;
}

static void forget_sent(struct client *c)
{
    if (c->sent.messages.len)
        explicit_bzero(c->sent.messages.data, c->sent.messages.len); /* it may hold a password */
    buf_close(&c->sent.messages);
    buf_open(&c->sent.messages, &cli_heap);
    c->sent.kept = c->sent.complete = false;
}

void client_close(struct client *c)
{
    disconnect(c);
    buf_close(&c->in);
    buf_close(&c->wire);
    buf_close(&c->plain);
    buf_close(&c->text);
    buf_close(&c->given);
    buf_close(&c->transport);
    buf_close_wiped(&c->settings);
    buf_close_wiped(&c->token);
    forget_sent(c);
    grpc_reader_close(&c->reader);
    mem_free(&cli_heap, c, sizeof(*c));
}

static bool repeat_at_next_member(struct client *c);

/* Connects to one server. The result is only a source of its connection, and makes no calls. */
static struct client *open_at(const struct options *o, const char *endpoint)
{
    struct options there = *o;
    there.endpoint = endpoint;
    struct client *c = client_open(&there);
    if (c)
        c->options = o;
    return c;
}

void client_take_connection(struct client *c, struct client *next)
{
    disconnect(c);
    memcpy(c->endpoint, next->endpoint, sizeof(c->endpoint));
    memcpy(c->authority, next->authority, sizeof(c->authority));
    c->fd = next->fd;
    c->tls = next->tls;
    c->tls_context = next->tls_context;
    c->h2 = next->h2;
    c->owner = next->owner;
    *c->owner = c;
    c->heard = next->heard;
    c->speaks_http2 |= next->speaks_http2;
    buf_reset(&c->plain);
    buf_reset(&c->wire);
    buf_span(&c->wire, buf_all(&next->wire));
    buf_reset(&c->transport);
    buf_span(&c->transport, buf_all(&next->transport));
    next->fd = -1;
    next->tls = NULL;
    next->tls_context = NULL;
    next->h2 = NULL;
    client_close(next);
}

static bool login_is_for(const struct client *c, const char *endpoint)
{
    struct buf token;
    buf_open(&token, &cli_heap);
    bool same = login_find_saved_token(c->options, endpoint, &token) &&
                span_equal(buf_all(&token), buf_all(&c->token));
    buf_close(&token);
    return same;
}

static bool trusts(const struct client *c, const char *endpoint)
{
    return c->uses_login ? login_is_for(c, endpoint)
                         : connection_trusts_endpoint(c->options, endpoint);
}

/* For a pending request that is safe to repeat. Waits briefly for input. If the member hangs up, or
 * sends nothing and does not answer a probe either, moves to another, and returns true. */
bool client_leave_silent_member(struct client *c)
{
    const struct options *o = c->options;
    struct pollfd input = { .fd = c->fd, .events = POLLIN | POLLRDHUP };
    const char *rest = c->untried;
    char one[TCP_ADDRESS_MAX];
    if (!*rest || connection_is_pinned_to_member(o))
        return false;
    bool sent = client_flush(c);
    if (c->over)
        return false;
    if (!sent || poll(&input, 1, endpoint_readiness_probe_timeout_ms(o)) != 0)
        return (!sent || input.revents & POLLRDHUP) && client_try_healthy_member(c, ERR_UNHEALTHY);
    memcpy(one, c->endpoint, sizeof(one));
    if (!endpoints_fail_over_if_unresponsive(o, &rest, one) || !trusts(c, one))
        return false;
    struct client *next = open_at(o, one);
    if (!next)
        return false;
    c->untried = rest;
    client_take_connection(c, next);
    return true;
}

bool client_try_healthy_member(struct client *c, enum err reason)
{
    const struct options *o = c->options;
    char one[TCP_ADDRESS_MAX];
    struct client *next = NULL;
    const char *rest = reason == ERR_OK || connection_is_pinned_to_member(o) ? "" : c->untried;
    bool hushed = cli_mute_errors(true);
    while (!next && endpoints_find_one_with_leader(o, reason, &rest, one))
        if (trusts(c, one))
            next = open_at(o, one);
    cli_mute_errors(hushed);
    if (!next)
        return false;
    if (!hushed && endpoint_record_failure(c->endpoint))
        cli_error(EXIT_DONE, "%s: this member %s; using %s", c->endpoint,
                  reason == ERR_NO_LEADER ? "reaches no leader" : "is not ready", one);
    c->untried = rest;
    client_take_connection(c, next);
    return true;
}

static struct client *open_next_with_login(struct client *c)
{
    char one[TCP_ADDRESS_MAX];
    struct client *next = NULL;
    while (!next && endpoints_next(&c->untried, one))
        if (login_is_for(c, one))
            next = open_at(c->options, one);
    return next;
}

static bool can_renew_login(const struct client *c)
{
    const struct options *o = c->options;
    return o->context && o->context->login_is_renewable && o->of && strcmp(o->of->name, "logout");
}

/* Replaces c's token by logging in at the same member, as --user or the context's user. */
static bool renew_login(struct client *c)
{
    struct options user = *c->options;
    user.endpoint = c->endpoint;
    if (!user.user)
        user.user = user.context->user;
    struct client *login = client_open(&user);
    if (!login)
        return false;
    bool renewed = client_log_in(login) == EXIT_DONE && login->token.len;
    if (renewed) {
        buf_reset(&c->token);
        buf_span(&c->token, buf_all(&login->token));
        c->uses_login = false;
        c->uses_password = true;
    }
    client_close(login);
    return renewed;
}

bool client_try_next_member(struct client *c)
{
    if (!c->uses_login)
        return false;
    bool hushed = cli_mute_errors(true);
    struct client *next =
        connection_is_pinned_to_member(c->options) ? NULL : open_next_with_login(c);
    if (!next && can_renew_login(c) && renew_login(c))
        next = open_at(c->options, c->endpoint);
    cli_mute_errors(hushed);
    if (!next)
        return false;
    client_take_connection(c, next);
    return true;
}

bool client_renew_token(struct client *c)
{
    bool muted = cli_mute_errors(true);
    struct client *next = c->may_renew && renew_login(c) ? open_at(c->options, c->endpoint) : NULL;
    cli_mute_errors(muted);
    c->may_renew = false;
    if (!next)
        return false;
    client_take_connection(c, next);
    return true;
}

/* ---- calls ---- */

void client_clear_response(struct client *c)
{
    c->code = -1;
    c->http = 0;
    c->over = c->whole = false;
    c->rest = SPAN_NONE;
    buf_reset(&c->in);
    buf_reset(&c->text);
}

int client_report_cut_off(const struct client *c, bool may_write)
{
    const struct cli_verb *verb = c->options->verb;
    may_write = may_write && !dry_run_is_active() && (!verb || verb->effect != VERB_READS);
    return cli_error(EXIT_UNREACHABLE, "%s: the response was cut off; %s", c->endpoint,
                     may_write ? "a write may still have been applied" : "try again");
}

static int ended(struct client *c, struct span *message)
{
    *message = SPAN_NONE;
    if (c->code == 0)
        return EXIT_DONE;
    if (c->code < 0)
        return client_report_cut_off(
            c, !space_separated_list_contains("Authenticate Range Watch",
                                              strrchr(c->sent.path, '/') + 1));
    int status = c->code == 14 || c->code == 4 ? EXIT_UNREACHABLE : EXIT_REFUSED;
    c->came = c->expected && span_starts(buf_all(&c->text), span_text(err_text(c->expected)));
    return c->came ? status : cli_print_grpc_error(c->options, status, buf_all(&c->text));
}

/* A login's answer is a token; with authentication off none is needed, as for etcd's clients. */
static int take_token(struct client *c)
{
    struct pb_authenticate_response r;
    struct span message = SPAN_NONE;
    struct arena arena;
    bool got;
    if (c->code == 9 && span_is(buf_all(&c->text), err_text(ERR_AUTH_NOT_ENABLED)))
        return EXIT_DONE;
    if (c->code != 0)
        return ended(c, &message);
    c->rest = buf_all(&c->in);
    arena_open(&arena, &cli_heap);
    bool ok = grpc_reader_next(&c->reader, &c->rest, MESSAGE_MAX, &message, &got) == ERR_OK &&
              got && pb_authenticate_response_decode(message, &arena, &r) == ERR_OK;
    if (ok)
        buf_span(&c->token, r.token);
    c->uses_password = c->was_accepted = ok;
    if (ok)
        client_remember_login(c);
    arena_close(&arena);
    return ok ? EXIT_DONE
              : cli_error(
                    EXIT_UNREACHABLE,
                    "%s: the response cannot be decoded; is this a confman or etcd v3 server?",
                    c->endpoint);
}

enum { GRPC_UNAUTHENTICATED = 16 };

bool client_reached_server(const struct client *c)
{
    return c->speaks_http2;
}

bool client_server_was_busy(const struct client *c)
{
    static const enum err busy[] = { ERR_TOO_MANY_REQUESTS, ERR_OVERLOADED, ERR_LOGINS_FULL };
    for (size_t i = 0; i < sizeof(busy) / sizeof(*busy); i++)
        if (span_starts(buf_all(&c->text), span_text(err_text(busy[i]))))
            return true;
    return false;
}

void client_record_watch_refusal(struct client *c, struct span reason, bool at_creation)
{
    /* Like etcd, the server may wrap the message in the text form of a gRPC status. */
    static const char wrapper[] = " desc = ";
    const uint8_t *at =
        reason.len ? memmem(reason.data, reason.len, wrapper, strlen(wrapper)) : NULL;
    if (at)
        reason = span_from(reason, (size_t)(at - reason.data) + strlen(wrapper));
    buf_reset(&c->text);
    buf_span(&c->text, reason);
    if (!at_creation && span_starts(reason, span_text(err_text(ERR_AUTH_TOKEN))))
        c->code = GRPC_UNAUTHENTICATED;
}

bool client_refusal_is_temporary(const struct client *c)
{
    return (c->code == GRPC_UNAUTHENTICATED && c->was_accepted) || client_server_was_busy(c);
}

bool client_credential_is_invalid(const struct client *c)
{
    const struct options *o = c->options;
    const char *user = c->uses_login && can_renew_login(c) ? o->context->user : o->user;
    /* With a password or a token file, a rejected token is not final: a later one may succeed. */
    bool refused;
    if (credentials_token_is_renewed(o))
        return false;
    if (user && !o->token)
        refused = credentials_were_refused(user, c->endpoint);
    else /* A member that is down may still know a token that this one forgot in a restart. */
        refused =
            c->http == 401 && other_endpoints_are_ready(o, c->endpoint, connection_endpoints(o));
    /* A member that is starting or cut off may not know the credential yet. */
    return refused && endpoint_check_readiness(o, c->endpoint) == ERR_OK;
}

bool client_answered(const struct client *c)
{
    return c->over;
}

int client_http_status(const struct client *c)
{
    return c->http;
}

struct span client_token(const struct client *c)
{
    return buf_all(&c->token);
}

/* Replaces the connection, on which a login may be pending, and uses Basic authentication. */
static int use_basic(struct client *c, const struct pb_authenticate_request *r)
{
    struct client *next = open_at(c->options, c->endpoint);
    if (!next)
        return EXIT_UNREACHABLE;
    client_take_connection(c, next);
    credentials_write_basic(r->name, r->password, &c->token);
    return EXIT_DONE;
}

/* Reading or writing one config of a project takes two REST requests. The server checks the
 * password only for the first, so a login would just add a round trip and a write to the log. */
static bool is_brief(const struct options *o)
{
    return o->project && o->verb && o->verb->path && strcmp(o->of->name, "config") == 0 &&
           !option_flag_if_declared(o, "wait");
}

static bool basic_was_refused;

bool client_give_up_basic(struct client *c)
{
    if (!c->tries_basic)
        return false;
    if (span_contains(buf_all(&c->in), span_text(err_code(ERR_AUTH_FAILED))))
        credentials_record_refusal(c->options->user, c->endpoint);
    basic_was_refused = true;
    c->tries_basic = c->proven = false;
    buf_reset(&c->token);
    client_clear_response(c); /* If the login fails, the caller must not report this one too. */
    return true;
}

static int log_in(struct client *c, const struct pb_authenticate_request *r)
{
    static bool login_failed; /* A command that connects several times waits only once. */
    struct span wrong_password = span_text(err_text(ERR_AUTH_FAILED));
    struct buf request;
    if (credentials_were_refused(c->options->user, c->endpoint))
        return cli_print_grpc_error(c->options, EXIT_REFUSED, wrong_password);
    if (client_reuse_login(c))
        return EXIT_DONE;
    c->tries_basic = is_brief(c->options) && !basic_was_refused;
    if (c->tries_basic) {
        credentials_write_basic(r->name, r->password, &c->token);
        return EXIT_DONE;
    }
    if (c->options->basic_fallback &&
        (login_failed || endpoint_reports_no_leader(c->options, c->endpoint)))
        return use_basic(c, r);
    buf_open(&request, &cli_heap);
    pb_authenticate_request_encode(r, &request);
    int status = client_ask(c, "/etcdserverpb.Auth/Authenticate", &request);
    buf_close_wiped(&request);
    bool hushed = cli_mute_errors(cli_errors_are_muted() || c->options->basic_fallback);
    c->logging_in = true;
    while (status == EXIT_DONE && (!c->over || repeat_at_next_member(c)))
        status = client_poll(c, false);
    c->logging_in = false;
    cli_mute_errors(hushed);
    if (span_equal(buf_all(&c->text), wrong_password))
        credentials_record_refusal(c->options->user, c->endpoint);
    login_failed =
        c->options->basic_fallback && (status != EXIT_DONE || c->code == 14 || c->code == 4);
    if (login_failed)
        return use_basic(c, r);
    return status == EXIT_DONE ? take_token(c) : status;
}

/* Before the first call: who we are. */
int client_log_in(struct client *c)
{
    struct pb_authenticate_request r = { .name = SPAN_NONE };
    const struct options *o = c->options;
    if (c->proven && !credentials_token_is_renewed(o))
        return EXIT_DONE;
    c->proven = true;
    if (o->token) {
        buf_reset(&c->token);
        buf_text(&c->token, credentials_token(o));
        return EXIT_DONE;
    }
    c->uses_login = !o->user && login_find_saved_token(o, c->endpoint, &c->token);
    if (c->uses_login)
        return EXIT_DONE;
    if (o->context && o->user == o->context->user && !connection_trusts_endpoint(o, c->endpoint))
        return EXIT_DONE;
    int status = credentials_read(c->options, &r.name, &r.password);
    return status == EXIT_DONE && r.name.len ? log_in(c, &r) : status;
}

const char *client_endpoint(const struct client *c)
{
    return c->endpoint;
}

bool client_was_denied(const struct client *c)
{
    return c->code == 7 || c->code == 16; /* PERMISSION_DENIED and UNAUTHENTICATED */
}

bool client_expect(struct client *c, enum err e)
{
    bool came = c->came;
    c->expected = e;
    c->came = false;
    return came;
}

/* Appends a header unless its value is empty; returns how many there are. */
size_t client_add_header(struct http_header *headers, size_t n, const char *name, struct span value)
{
    if (value.len)
        headers[n++] = (struct http_header){ span_text(name), value };
    return n;
}

/* The etcd API forwards to another region only when asked to, as put, del, user and role do. */
static struct h2_stream *begin_grpc(struct client *c, const char *path)
{
    const struct options *o = c->options;
    bool writes = (o->verb && o->verb->forwards) ||
                  (strstr(path, ".Auth/") && !strstr(path, "Get") && !strstr(path, "List"));
    const char *level = o->consistency ? o->consistency : writes ? "home" : "";
    struct http_header more[GRPC_METADATA_MAX];
    char deletions[24] = "";
    if (o->confirm_deletions)
        snprintf(deletions, sizeof(deletions), "%lld", (long long)o->confirm_deletions);
    size_t n = client_add_header(more, 0, "token", buf_all(&c->token));
    n = client_add_header(more, n, "x-confman-session", span_text(cli_get_session_token(o)));
    n = client_add_header(more, n, "consistency", span_text(level));
    n = client_add_header(more, n, "confirm_deletions", span_text(deletions));
    if (o->of && strcmp(o->of->name, "login") == 0) /* A stored login lasts a working day. */
        n = client_add_header(more, n, "x-confman-login", SPAN("session"));
    c->resumes =
        space_separated_list_contains("Watch Lock Campaign Observe", strrchr(path, '/') + 1);
    return grpc_request_with(c->h2, span_text(c->authority), span_text(path), c->tls != NULL, more,
                             n);
}

static int begin_unchecked(struct client *c, const char *path)
{
    int status = client_log_in(c);
    if (status != EXIT_DONE)
        return status;
    client_clear_response(c);
    forget_sent(c);
    c->sent.kept = *c->untried || c->may_renew || (c->uses_login && can_renew_login(c));
    snprintf(c->sent.path, sizeof(c->sent.path), "%s", path);
    c->stream = begin_grpc(c, path);
    return c->stream
               ? EXIT_DONE
               : cli_error(EXIT_UNREACHABLE, "%s: the server is closing the connection; try again",
                           c->endpoint);
}

static void write_message(struct client *c, const struct buf *message, bool last)
{
    struct buf *out = h2_write_begin(c->stream);
    size_t before = out->len, start = grpc_message_begin(out);
    buf_span(out, buf_all(message));
    grpc_message_end(out, start);
    if (c->sent.kept)
        buf_span(&c->sent.messages, span_from(buf_all(out), before));
    c->sent.complete = last;
    h2_write_end(c->stream, last);
}

static void resend_grpc(struct client *c)
{
    client_clear_response(c);
    c->stream = begin_grpc(c, c->sent.path);
    CHECK(c->stream); /* the connection is new */
    h2_write(c->stream, buf_all(&c->sent.messages), c->sent.complete);
}

/* Repeats a gRPC call that has ended, if the member did not know the login or could not serve. */
static bool repeat_at_next_member(struct client *c)
{
    if (!c->sent.kept)
        return false;
    bool moved =
        client_try_healthy_member(c, grpc_get_retry_reason(c->sent.path, buf_all(&c->text))) ||
        (c->code == GRPC_UNAUTHENTICATED && (client_try_next_member(c) || client_renew_token(c)));
    if (moved)
        resend_grpc(c);
    return moved;
}

static int refuse_in_dry_run(const char *path)
{
    return cli_error(EXIT_USAGE, "%s has no dry run; it was not sent", path);
}

int client_begin(struct client *c, const char *path)
{
    return dry_run_classify_grpc(path, NULL) == DRY_RUN_SEND ? begin_unchecked(c, path)
                                                             : refuse_in_dry_run(path);
}

int client_send(struct client *c, const struct buf *message)
{
    if (!c->stream)
        return EXIT_DONE; /* it has ended: client_next tells how */
    write_message(c, message, false);
    return client_flush(c) ? EXIT_DONE : broke(c);
}

int client_next(struct client *c, bool for_ever, struct span *message)
{
    for (;;) {
        bool got;
        size_t before = c->in.len;
        c->rest = buf_all(&c->in);
        enum err e = grpc_reader_next(&c->reader, &c->rest, MESSAGE_MAX, message, &got);
        if (e != ERR_OK)
            return cli_error(
                EXIT_UNREACHABLE,
                "%s: the response cannot be decoded; is this a confman or etcd v3 server?",
                c->endpoint);
        if (got) {
            c->was_accepted = true;
            c->may_renew = c->uses_password;
            forget_sent(c);
            buf_reset(&c->given); /* the reader may point into in */
            buf_span(&c->given, *message);
            buf_consume(&c->in, before - c->rest.len);
            *message = buf_all(&c->given);
            return EXIT_DONE;
        }
        buf_consume(&c->in, before - c->rest.len);
        if (c->over && !repeat_at_next_member(c))
            return ended(c, message);
        int status = client_poll(c, for_ever);
        if (status != EXIT_DONE)
            return status;
    }
}

static int ask_unchecked(struct client *c, const char *path, const struct buf *request)
{
    int status = begin_unchecked(c, path);
    if (status == EXIT_DONE)
        write_message(c, request, true);
    return status;
}

int client_ask(struct client *c, const char *path, const struct buf *request)
{
    struct span message = buf_all(request);
    return dry_run_classify_grpc(path, &message) == DRY_RUN_SEND ? ask_unchecked(c, path, request)
                                                                 : refuse_in_dry_run(path);
}

static int await_grpc(struct client *c, bool repeatable)
{
    int status = EXIT_DONE;
    while (status == EXIT_DONE && (!c->over || repeat_at_next_member(c))) {
        if (repeatable && client_leave_silent_member(c))
            resend_grpc(c);
        else
            status = client_poll(c, false);
    }
    return status;
}

int client_call(struct client *c, const char *path, const struct buf *request,
                struct span *response)
{
    enum { GRPC_UNIMPLEMENTED = 12 };
    char marked[PATH_BYTES];
    struct span message = buf_all(request);
    bool dry_run = dry_run_classify_grpc(path, &message) != DRY_RUN_SEND;
    snprintf(marked, sizeof(marked), "%s%s", dry_run ? DRY_RUN_PATH_PREFIX : "", path);
    int status = ask_unchecked(c, marked, request);
    if (status == EXIT_DONE)
        status = await_grpc(c, strcmp(path, "/etcdserverpb.KV/Range") == 0);
    if (status == EXIT_DONE && dry_run && c->code == GRPC_UNIMPLEMENTED) /* etcd */
        return dry_run_print("permissions, and whether the server would accept it; this server has "
                             "no dry run for the request");
    if (status == EXIT_DONE && c->code != 0)
        status = ended(c, response);
    if (status != EXIT_DONE)
        return status;
    c->rest = buf_all(&c->in);
    bool got;
    enum err e = grpc_reader_next(&c->reader, &c->rest, MESSAGE_MAX, response, &got);
    c->was_accepted = true;
    c->may_renew = c->uses_password;
    if (e == ERR_OK && got && dry_run)
        return dry_run_print_server_response(*response);
    return e == ERR_OK && got
               ? EXIT_DONE
               : cli_error(
                     EXIT_UNREACHABLE,
                     "%s: the response cannot be decoded; is this a confman or etcd v3 server?",
                     c->endpoint);
}
