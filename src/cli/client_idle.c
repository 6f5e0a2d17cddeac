/* Keeps a command's connection and its login between requests. Only a connection whose last
 * response was complete is kept, so taking it over never repeats a request. */
#include <poll.h>
#include <string.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/client_int.h"
#include "cli/connection.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/tcp/timeout.h"

/* After a longer pause the member may have failed, which only a new connection finds out. */
enum { IDLE_MS = 5000 };

static struct {
    struct client *client;
    size_t untried_len; /* `untried` points into options that may be gone */
    int64_t until_ms;
} idle;

static struct {
    struct buf credentials, token;
} login;

static void describe(const char *const *texts, size_t n, struct buf *out)
{
    for (size_t i = 0; i < n; i++)
        buf_format(out, " %d:%s", texts[i] ? (int)strlen(texts[i]) : -1, texts[i] ? texts[i] : "");
}

/* Includes the process ID, because a forked child must not use its parent's connection. */
static void describe_transport(const struct options *o, const char *endpoints, struct buf *out)
{
    buf_format(out, "%d %d", (int)getpid(), o->insecure_skip_verify);
    describe((const char *[]){ endpoints, o->cacert, o->cert, o->key }, 4, out);
}

static void describe_credentials(const struct options *o, struct buf *out)
{
    buf_format(out, " %d", o->is_source);
    describe((const char *[]){ o->named_endpoint, o->user, o->password_file, o->token }, 4, out);
}

/* ---- the connection ---- */

/* Input on an idle connection most likely means that the server is closing it. */
static struct client *take_idle(const struct options *o)
{
    struct client *c = idle.client;
    if (loop_lasting_ms() >= idle.until_ms ||
        poll(&(struct pollfd){ .fd = c->fd, .events = POLLIN }, 1, 0) != 0)
        return NULL;
    idle.client = NULL;
    c->options = o;
    tcp_set_timeout(c->fd, o->timeout_ms);
    return c;
}

bool client_adopt_idle(struct client *c)
{
    buf_reset(&c->transport);
    describe_transport(c->options, c->endpoint, &c->transport);
    struct client *kept =
        idle.client && span_equal(buf_all(&idle.client->transport), buf_all(&c->transport))
            ? take_idle(c->options)
            : NULL;
    if (kept)
        client_take_connection(c, kept);
    return kept;
}

struct client *client_borrow(const struct options *o)
{
    struct buf settings;
    buf_open(&settings, &cli_heap);
    describe_transport(o, connection_endpoints(o), &settings);
    describe_credentials(o, &settings);
    buf_u8(&settings, connection_is_pinned_to_member(o));
    struct client *c =
        idle.client && span_equal(buf_all(&idle.client->settings), buf_all(&settings))
            ? take_idle(o)
            : NULL;
    if (c) {
        c->untried = strchr(connection_endpoints(o), 0) - idle.untried_len;
        client_clear_response(c);
        /* Other credentials are cheap to read again, and the command may have changed them. */
        c->proven = c->may_renew = c->uses_password;
        if (!c->proven)
            buf_reset(&c->token);
    } else if ((c = client_open(o)) != NULL) {
        buf_span(&c->settings, buf_all(&settings));
    }
    buf_close_wiped(&settings);
    return c;
}

static void keep(struct client *c)
{
    if (idle.client)
        client_close(idle.client);
    idle.client = c;
}

void client_release(struct client *c)
{
    bool served = c->http == 200 ? c->code <= 0 : c->http < 500 && c->http != 401;
    if (!served || !c->over || !c->whole || strcmp(c->endpoint, CLIENT_PARENT) == 0 ||
        !client_flush(c) || h2_done(c->h2)) {
        client_close(c);
        return;
    }
    keep(c);
    idle.untried_len = strlen(c->untried);
    idle.until_ms = loop_lasting_ms() + IDLE_MS;
}

void client_release_probe(struct client *c)
{
    if (idle.client)
        client_close(c);
    else
        client_release(c);
}

/* ---- the login ---- */

static void forget_login(void)
{
    if (login.token.len) {
        buf_close_wiped(&login.credentials);
        buf_close_wiped(&login.token);
    }
    buf_open(&login.credentials, &cli_heap);
    buf_open(&login.token, &cli_heap);
}

void client_remember_login(const struct client *c)
{
    forget_login();
    buf_span(&login.token, buf_all(&c->token));
    if (login.token.len)
        describe_credentials(c->options, &login.credentials);
}

bool client_reuse_login(struct client *c)
{
    struct buf own;
    buf_open(&own, &cli_heap);
    describe_credentials(c->options, &own);
    bool same = c->settings.len && span_equal(buf_all(&own), buf_all(&login.credentials));
    buf_close_wiped(&own);
    if (same) {
        buf_span(&c->token, buf_all(&login.token));
        c->uses_password = c->was_accepted = c->may_renew = true;
    }
    return same;
}

void client_close_idle(void)
{
    keep(NULL);
    forget_login();
}
