/* REST requests, downloads and event streams over the command line's connection. */
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "cli/client_int.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/leader.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/refusal.h"

enum { DOWNLOAD_QUIET_S = 60, PATIENT_TURNS = 200 };

/* Passes the body to `take`, and fails if no data arrives for quiet_s seconds. */
static int download(struct client *c, time_t quiet_s, int (*take)(void *, struct span),
                    void *context)
{
    int status = EXIT_DONE;
    time_t last_received = time(NULL);
    while (status == EXIT_DONE && !c->over) {
        status = client_poll(c, true);
        if (c->in.len)
            last_received = time(NULL);
        if (status == EXIT_DONE && time(NULL) - last_received > quiet_s)
            return cli_error(EXIT_UNREACHABLE, "%s: the download stalled; try again", c->endpoint);
        if (c->http != 200) /* Keep the body of an error for its message. */
            continue;
        if (status == EXIT_DONE && c->in.len)
            status = take(context, buf_all(&c->in));
        buf_reset(&c->in);
    }
    return status;
}

/* No project has a name that a header cannot hold, and short_names_expand reports that. */
static struct span selected_project(const struct options *o)
{
    const char *name = o->project ? o->project : "";
    return name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789-")] ? SPAN_NONE
                                                                       : span_text(name);
}

static int begin_http(struct client *c, const char *method, const char *path, bool over)
{
    struct buf bearer, target;
    int status = client_log_in(c);
    if (status != EXIT_DONE)
        return status;
    buf_open(&bearer, &cli_heap);
    buf_text(&bearer, credentials_are_basic(buf_all(&c->token)) ? "" : "Bearer ");
    buf_span(&bearer, buf_all(&c->token));
    buf_open(&target, &cli_heap);
    buf_text(&target, path);
    path_query(&target, "consistency", c->options->consistency);
    path_number(&target, "confirm_deletions", c->options->confirm_deletions);
    struct http_header headers[10] = {
        { SPAN(":method"), span_text(method) },
        { SPAN(":scheme"), span_text(c->tls ? "https" : "http") },
        { SPAN(":authority"), span_text(c->authority) },
        { SPAN(":path"), buf_all(&target) },
    };
    size_t n =
        client_add_header(headers, 4, "authorization", c->token.len ? buf_all(&bearer) : SPAN_NONE);
    n = client_add_header(headers, n, "x-confman-session",
                          span_text(cli_get_session_token(c->options)));
    n = client_add_header(headers, n, "x-confman-project", selected_project(c->options));
    if (c->options->own_environment)
        n = client_add_header(headers, n, "x-confman-environment",
                              span_text(c->options->own_environment));
    if (c->options->precondition && strcmp(method, "GET") != 0)
        n = client_add_header(headers, n, c->options->precondition, SPAN("*"));
    /* An empty header would be left out, and the write would go through without a fence. */
    const char *fence = option_text_if_declared(c->options, "fence");
    if (fence && strcmp(method, "GET") != 0)
        n = client_add_header(headers, n, "x-confman-fence", span_text(*fence ? fence : "none"));
    client_clear_response(c);
    c->stream = h2_request(c->h2, headers, n, over);
    buf_close(&target);
    buf_close_wiped(&bearer);
    return c->stream
               ? EXIT_DONE
               : cli_error(EXIT_UNREACHABLE, "%s: the server is closing the connection; try again",
                           c->endpoint);
}

static int exchange(struct client *c, const char *method, const char *path, struct span body,
                    struct span *answer)
{
    int status = begin_http(c, method, path, !body.len);
    *answer = SPAN("");
    c->sent_write = status == EXIT_DONE && strcmp(method, "GET") != 0 &&
                    !strstr(path, "dry_run=") && !dry_run_is_active();
    if (status != EXIT_DONE)
        return status;
    if (body.len)
        h2_write(c->stream, body, true);
    for (int i = 0; status == EXIT_DONE && !c->over; i++) {
        if (!c->sent_write && client_leave_silent_member(c))
            return exchange(c, method, path, body, answer);
        status = client_poll(c, c->options->patient && i < PATIENT_TURNS);
    }
    if (status != EXIT_DONE)
        return status;
    if (!c->whole)
        return client_report_cut_off(c, c->sent_write);
    *answer = buf_all(&c->in);
    return EXIT_DONE;
}

/* True if the server has rejected the token. That is normally status 401, but Vault's API answers
 * an unknown token with 403 and the message "invalid token". */
static bool refuses_token(const struct client *c)
{
    static const char invalid[] = "* invalid token";
    return c->http == 401 ||
           (c->http == 403 && c->in.len && memmem(c->in.data, c->in.len, invalid, strlen(invalid)));
}

/* Call this when a REST request has ended. If the request was refused, and another member or a new
 * login could help, switches to that member or logs in again. Returns true if the caller should
 * repeat the request. */
static bool move_after_refusal(struct client *c, const char *method)
{
    if (c->http < 500 && !refuses_token(c))
        c->may_renew = c->uses_password;
    if (c->http == 401 && client_give_up_basic(c))
        return true;
    return client_try_healthy_member(
               c, http_parse_retryable_error(method, c->http, buf_all(&c->in))) ||
           (refuses_token(c) && (client_try_next_member(c) || client_renew_token(c)));
}

static int rate_retries_left;

void client_enable_rate_limit_retries(void)
{
    rate_retries_left = 3;
}

/* If a rate limit has refused the request and retries remain, waits a second and returns true.
 * Repeating the request is safe, because a refused request has had no effect. */
static bool wait_for_rate_limit(const struct client *c)
{
    if (!rate_retries_left || c->http != 429 ||
        !span_contains(buf_all(&c->in), SPAN("\"rate_limited\"")))
        return false;
    rate_retries_left--;
    sleep(1);
    return true;
}

int client_http(struct client *c, const char *method, const char *path, struct span body,
                struct span *answer)
{
    enum dry_run_action action = dry_run_classify_http(method, path, body);
    struct buf target;
    buf_open(&target, &cli_heap);
    buf_format(&target, "%s%s", action == DRY_RUN_PREFIX ? DRY_RUN_PATH_PREFIX : "", path);
    path_query(&target, "dry_run", action == DRY_RUN_QUERY ? "true" : NULL);
    buf_u8(&target, 0);
    int status;
    do
        status = exchange(c, method, (const char *)target.data, body, answer);
    while (status == EXIT_DONE && (move_after_refusal(c, method) || wait_for_rate_limit(c)));
    buf_close(&target);
    if (status != EXIT_DONE)
        return status;
    if (c->http >= 300)
        return c->options->quiet ? EXIT_REFUSED
                                 : cli_print_http_error(c->options, c->http, c->request_id, answer);
    return action == DRY_RUN_SEND ? EXIT_DONE : dry_run_print_server_response(*answer);
}

bool client_failed_write_may_still_commit(const struct client *c, int status)
{
    if (!c->sent_write || status == EXIT_DONE)
        return false;
    bool has_error_response = c->whole && c->http >= 300;
    return (status == EXIT_UNREACHABLE && !has_error_response) ||
           cli_write_may_have_committed(c->http, buf_all(&c->in));
}

int client_print_last_error_response(const struct client *c)
{
    struct span answer = buf_all(&c->in);
    return cli_print_http_error(c->options, c->http, c->request_id, &answer);
}

static int get(struct client *c, const char *path, bool follows, int (*take)(void *, struct span),
               void *context)
{
    enum { FOLLOW_QUIET_S = 1 << 30 };
    int status;
    do {
        status = begin_http(c, "GET", path, true);
        /* Set `resumes` only after begin_http, which may log in and thereby reset the field. */
        c->resumes = follows;
        if (status == EXIT_DONE)
            status = download(c, follows ? FOLLOW_QUIET_S : DOWNLOAD_QUIET_S, take, context);
    } while (status == EXIT_DONE && move_after_refusal(c, "GET"));
    if (status != EXIT_DONE)
        return status;
    struct span answer = buf_all(&c->in);
    if (c->http != 200 && c->http != 0)
        return cli_print_http_error(c->options, c->http, c->request_id, &answer);
    return c->whole ? EXIT_DONE : client_report_cut_off(c, false);
}

int client_download(struct client *c, const char *path, int (*take)(void *, struct span),
                    void *context)
{
    return get(c, path, false, take, context);
}

int client_follow(struct client *c, const char *path, int (*take)(void *, struct span),
                  void *context)
{
    return get(c, path, true, take, context);
}
