/* The health probe of `confman run --service`: a TCP connection, an HTTP request or a command. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "agent/run/check.h"
#include "cli/message.h"

enum {
    PROBE_TIMEOUT_MS = 1500, /* timeout for connecting and getting a response */
    EXEC_TIMEOUT_MS = 10000, /* timeout for a command */
    READ_BYTES = 4096,
    DRAIN_BYTES = 1 << 20, /* the connection is closed after this much of a response */
};

int health_check_parse_option(struct health_check *l, const char *text, int64_t port)
{
    char place[TCP_ADDRESS_MAX], host[TCP_ADDRESS_MAX] = "127.0.0.1";
    const char *path = text;
    bool tls = false;
    l->fd = -1;
    snprintf(place, sizeof(place), "127.0.0.1:%lld", (long long)port);
    if (text && strncmp(text, "exec:", 5) == 0 && text[5]) {
        l->command = text + 5;
        path = NULL;
    } else if (text && strncmp(text, "http://", 7) == 0) {
        size_t n = strcspn(text + 7, "/");
        path = text[7 + n] ? text + 7 + n : "/";
        /* The colons of an IPv6 address, as in "[::1]", do not start a port. */
        bool has_port = memchr(text + 7, ':', n) && text[7 + n - 1] != ']';
        snprintf(place, sizeof(place), "%.*s%s", (int)n, text + 7, has_port ? "" : ":80");
    } else if (text && text[0] != '/') {
        return cli_error(EXIT_USAGE,
                         "run: --check must be a path such as /health, a URL such as "
                         "http://127.0.0.1:8081/health, or exec:COMMAND, not \"%s\"",
                         text);
    }
    if (tcp_parse(place, &l->place, &tls) != ERR_OK || !l->place.host[0] ||
        strpbrk(path ? path : "", " \r\n"))
        return cli_error(EXIT_USAGE, "run: --check: this is not a URL: %s", text);
    snprintf(host, sizeof(host), strchr(l->place.host, ':') ? "[%.200s]:%s" : "%.200s:%s",
             l->place.host, l->place.port);
    if (path)
        snprintf(l->request, sizeof(l->request),
                 "GET %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: confman\r\nConnection: close\r\n\r\n",
                 path, host);
    return path && strlen(path) > HEALTH_CHECK_PATH_MAX
               ? cli_error(EXIT_USAGE, "run: --check: this path is too long")
               : EXIT_DONE;
}

void health_check_cancel(struct health_check *l)
{
    loop_timer_clear(l->loop, &l->late);
    if (l->fd >= 0) {
        loop_unwatch(l->loop, l->fd);
        close(l->fd);
    }
    l->fd = -1;
    if (l->child)
        process_send_signal_to_tree(l->child, SIGKILL);
    l->child = 0;
}

static void finish_probe(struct health_check *l, enum confman_health health, const char *why)
{
    health_check_cancel(l);
    l->done(l->context, health, why);
}

static void finish_with_status(struct health_check *l)
{
    char why[64];
    snprintf(why, sizeof(why), "HTTP status %d", l->status);
    finish_probe(l,
                 l->status >= 200 && l->status < 300 ? CONFMAN_PASSING
                 : l->status == 429                  ? CONFMAN_WARNING
                                                     : CONFMAN_CRITICAL,
                 why);
}

static void on_timeout(void *context)
{
    struct health_check *l = context;
    if (l->status) {
        finish_with_status(l);
        return;
    }
    finish_probe(l, CONFMAN_CRITICAL,
                 l->command        ? "the check's command timed out"
                 : l->request_sent ? "the health check timed out"
                                   : "it accepts no connections on its port");
}

/* ---- TCP and HTTP probes ---- */

/* Reads and discards the rest of the response. Closing a socket with unread data would reset the
 * connection, which the program would log as an error at every probe. */
static void on_rest_of_response(void *context, int fd, int events)
{
    struct health_check *l = context;
    char discarded[READ_BYTES];
    long n = tcp_read(fd, discarded, sizeof(discarded));
    (void)events;
    if (n == TCP_AGAIN)
        return;
    l->n += n > 0 ? (size_t)n : 0;
    if (n <= 0 || l->n > DRAIN_BYTES)
        finish_with_status(l);
}

static void on_response(void *context, int fd, int events)
{
    struct health_check *l = context;
    size_t available = sizeof(l->answer) - 1 - l->n;
    long n = tcp_read(fd, l->answer + l->n, available);
    (void)events;
    if (n == TCP_AGAIN)
        return;
    l->n += n > 0 ? (size_t)n : 0;
    if (n > 0 && l->n < sizeof("HTTP/1.1 200") - 1)
        return; /* the status line is still incomplete */
    l->answer[l->n] = 0;
    if (sscanf(l->answer, "HTTP/1.%*1[01] %3d", &l->status) != 1) {
        finish_probe(l, CONFMAN_CRITICAL, "its response to the check is not HTTP");
        return;
    }
    loop_unwatch(l->loop, fd);
    loop_watch(l->loop, fd, LOOP_READ, on_rest_of_response, l);
}

static void on_connected(void *context, int fd, int events)
{
    struct health_check *l = context;
    char why[TCP_WHY_MAX];
    bool refused;
    (void)events;
    if (tcp_connect_done(fd, &refused, why) != ERR_OK) {
        finish_probe(l, CONFMAN_CRITICAL, "it accepts no connections on its port");
        return;
    }
    if (!l->request[0]) {
        finish_probe(l, CONFMAN_PASSING, NULL);
        return;
    }
    l->request_sent = true; /* the request fits into any socket buffer, so one write is enough */
    if (tcp_write(fd, span_text(l->request)) != (long)strlen(l->request)) {
        finish_probe(l, CONFMAN_CRITICAL, "the connection for the check broke");
        return;
    }
    loop_unwatch(l->loop, fd);
    loop_watch(l->loop, fd, LOOP_READ, on_response, l);
}

/* ---- command probes ---- */

static void spawn_command(struct health_check *l)
{
    char *words[] = { (char[]){ "sh" }, (char[]){ "-c" }, (char *)(uintptr_t)l->command, NULL };
    if (process_spawn(words, environ, &l->child) == ERR_OK)
        return;
    l->child = 0;
    finish_probe(l, CONFMAN_CRITICAL, "the check's command cannot be started");
}

void health_check_on_child_exit(struct health_check *l, int id, int status)
{
    char why[64];
    if (!l->child || id != l->child)
        return;
    l->child = 0;
    snprintf(why, sizeof(why), "the check's command ended with status %d", status);
    finish_probe(l, status ? CONFMAN_CRITICAL : CONFMAN_PASSING, status ? why : NULL);
}

void health_check_start(struct health_check *l)
{
    char why[TCP_WHY_MAX];
    bool refused;
    l->n = 0;
    l->status = 0;
    l->request_sent = false;
    l->late = (struct loop_timer){ .callback = on_timeout, .context = l };
    loop_timer_set(l->loop, &l->late,
                   loop_clock_us() / 1000 + (l->command ? EXEC_TIMEOUT_MS : PROBE_TIMEOUT_MS));
    if (l->command) {
        spawn_command(l);
        return;
    }
    if (tcp_connect_start(&l->place, &l->fd, &refused, why) != ERR_OK) {
        l->fd = -1;
        finish_probe(l, CONFMAN_CRITICAL, "it accepts no connections on its port");
        return;
    }
    loop_watch(l->loop, l->fd, LOOP_WRITE, on_connected, l);
}
