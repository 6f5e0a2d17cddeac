/* `confman lock` and `confman elect` for the locks of a project, which use /v1/locks. */
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/etcd/lock.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "cli/table.h"
#include "core/lock/lock.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

enum {
    RETRY_MS = 100,
    QUEUE_WAIT_MS = 1000, /* of one request, after which an interrupt is noticed */
    OBSERVE_WAIT_MS = 10000,
    SLACK_MIN_MS = 500, /* what a response may take beyond the wait that it was asked for */
    SLACK_MAX_MS = 5000,
};

/* ---- whose lock it is ---- */

static bool get_is_true(const struct options *o, const char *route, const char *field)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, route);
    json_t *answer = door_try(o, "GET", &path, SPAN_NONE);
    const json_t *value = json_object_get(answer, field);
    bool is_true = json_is_true(value) || json_array_size(value);
    json_decref(answer);
    buf_close(&path);
    return is_true;
}

int lock_is_of_project(const struct options *o, struct arena *arena, bool *out)
{
    struct pb_range_response unused;
    *out = option_given(o, "environment") || (o->project_typed && o->project);
    if (*out)
        return EXIT_DONE;
    struct client *c = client_borrow(o);
    if (!c)
        return EXIT_UNREACHABLE;
    client_expect(c, ERR_PERMISSION_DENIED);
    int status = lock_read_key(c, arena_format_span(arena, "%s/", o->args[0]), arena, &unused);
    bool denied = client_expect(c, ERR_OK);
    client_release(c);
    /* Without authentication nothing is denied, but a key must get the same lock as with it. */
    *out = denied ? credentials_key_project(o).len || get_is_true(o, "/v1/projects", "projects")
                  : status == EXIT_DONE && credentials_key_project(o).len &&
                        !get_is_true(o, "/v1/me", "authentication");
    return denied ? EXIT_DONE : status;
}

/* ---- requests ---- */

/* `action` follows the lock's name. If it is NULL, the path is that of the list. */
static void open_path(const struct options *o, const char *action, struct buf *path)
{
    const char *variable = getenv("CONFMAN_ENVIRONMENT");
    buf_open(path, &cli_heap);
    buf_text(path, action ? "/v1/locks/" : "/v1/locks");
    if (action) {
        path_add(path, o->args[0], "");
        buf_text(path, action);
    }
    path_query(path, "project", o->project);
    path_query(path, "environment",
               option_text_or(o, "environment", action && variable && *variable ? variable : NULL));
}

/* A connection that moves to another member after a temporary failure. */
struct session {
    struct options options;
    struct client *client;
};

static struct session open_session(const struct options *o, int64_t wait_ms, int64_t slack_ms)
{
    struct session s = { .options = *o };
    slack_ms = slack_ms < SLACK_MIN_MS ? SLACK_MIN_MS : slack_ms;
    s.options.timeout_ms = wait_ms + (slack_ms < SLACK_MAX_MS ? slack_ms : SLACK_MAX_MS);
    s.options.quiet = true;
    return s;
}

static void disconnect(struct session *s)
{
    if (s->client)
        client_close(s->client);
    s->client = NULL;
}

static bool is_temporary(const struct client *c, const json_t *problem)
{
    int http = client_http_status(c);
    return !http || http == 408 || http == 429 ||
           (http >= 500 && err_from_code(jsonr_get_string(problem, "code")) != ERR_LEVEL);
}

/* Sends a POST, or a GET if there is no body. Returns EXIT_UNREACHABLE, without a message, if the
 * request should be repeated. The caller must json_decref *out. */
static int ask(struct session *s, struct buf *path, const json_t *body, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span text = SPAN_NONE;
    struct buf sent;
    int status = EXIT_UNREACHABLE;
    buf_open(&sent, &cli_heap);
    if (body)
        jsonr_write(body, &sent);
    buf_u8(path, 0);
    bool muted = cli_mute_errors(true);
    if (s->client || (s->client = client_open(&s->options)))
        status = client_http(s->client, body ? "POST" : "GET", (const char *)path->data,
                             buf_all(&sent), &text);
    cli_mute_errors(muted);
    buf_close(&sent);
    buf_close(path);
    if (status == EXIT_UNREACHABLE || jsonr_read(text, out, why) != ERR_OK)
        *out = NULL;
    if (status == EXIT_DONE)
        return *out ? EXIT_DONE : cli_report_malformed_response();
    if (status != EXIT_UNREACHABLE && !is_temporary(s->client, *out))
        return client_print_last_error_response(s->client);
    disconnect(s);
    usleep(RETRY_MS * 1000);
    return EXIT_UNREACHABLE;
}

/* Takes over `body`, to which it adds the ID of the turn. */
static int ask_for_turn(struct session *s, const struct turn *t, const char *action, json_t *body,
                        json_t **out)
{
    struct buf path;
    open_path(t->o, action, &path);
    json_object_set_new(body, "id", json_string(t->id));
    int status = ask(s, &path, body, out);
    json_decref(body);
    return status;
}

static int report_outage(const struct options *o)
{
    return cli_error(EXIT_UNREACHABLE,
                     "%s: no server with a quorum has answered about %s; see confman status",
                     o->of->name, o->args[0]);
}

/* ---- one's turn ---- */

/* Each request renews the lock, and then waits for its loss. */
static int keep(void *context)
{
    const struct turn *t = context;
    json_int_t wait_ms = t->ttl_s * 100 < OBSERVE_WAIT_MS ? t->ttl_s * 100 : OBSERVE_WAIT_MS;
    struct session s = open_session(t->o, wait_ms, t->ttl_s * 100);
    process_become_helper();
    turn_end_before(t, t->asked_ms + t->ttl_s * 1000);
    for (int status = EXIT_UNREACHABLE;;) {
        json_t *answer, *body = json_pack("{sI}", "wait_ms", status == EXIT_DONE ? wait_ms : 0);
        int64_t sent_ms = loop_lasting_ms();
        status = ask_for_turn(&s, t, ":renew", body, &answer);
        bool held = jsonr_get_bool(answer, "held");
        json_decref(answer);
        if (held)
            turn_end_before(t, sent_ms + t->ttl_s * 1000);
        else if (status != EXIT_UNREACHABLE)
            return EXIT_REFUSED;
    }
}

static json_t *acquire_body(const struct turn *t, const char *value, int64_t wait_ms)
{
    json_t *body = json_pack("{sIsIso}", "ttl_ms", (json_int_t)t->ttl_s * 1000, "wait_ms",
                             (json_int_t)wait_ms, "value", jsonr_new_string(span_text(value)));
    int64_t period_s = option_number_if_declared(t->o, "once-per");
    if (period_s)
        json_object_set_new(body, "once_per_ms", json_integer(period_s * 1000));
    return body;
}

/* Waits until the lock is held, which sets t->token, or until the period turns out to be taken.
 * Gives up after an outage of one TTL. */
static int take_turn(struct session *s, struct turn *t, const char *value)
{
    const struct options *o = t->o;
    int64_t answered_ms = loop_lasting_ms();
    int64_t until_ms = o->timeout_typed ? answered_ms + o->timeout_ms : INT64_MAX;
    for (;;) {
        json_t *answer;
        t->asked_ms = loop_lasting_ms();
        int64_t left_ms = until_ms > t->asked_ms ? until_ms - t->asked_ms : 0;
        json_t *body = acquire_body(t, value, left_ms < QUEUE_WAIT_MS ? left_ms : QUEUE_WAIT_MS);
        int status = ask_for_turn(s, t, ":acquire", body, &answer);
        int64_t now_ms = loop_lasting_ms();
        bool held = jsonr_get_bool(answer, "held"), skipped = jsonr_get_bool(answer, "skipped");
        t->token = jsonr_get_integer(answer, "token");
        t->key = arena_copy(t->arena, jsonr_get_text(answer, "fence"));
        json_decref(answer);
        if (process_stop_was_requested())
            return 128 + SIGINT;
        /* After a pause of this process, the answer may be out of date. */
        if (skipped || (held && now_ms < t->asked_ms + t->ttl_s * 500) ||
            (status != EXIT_DONE && status != EXIT_UNREACHABLE))
            return status;
        answered_ms = status == EXIT_DONE ? now_ms : answered_ms;
        if (status == EXIT_UNREACHABLE &&
            now_ms >= (o->timeout_typed ? until_ms : answered_ms + t->ttl_s * 1000))
            return report_outage(o);
        if (now_ms >= until_ms && !held)
            return turn_report_timeout(t);
    }
}

/* If no member answers, the TTL frees the lock. */
static void release(struct session *s, const struct turn *t)
{
    enum { ATTEMPTS = 3 };
    bool muted = cli_mute_errors(true);
    int status = EXIT_UNREACHABLE;
    for (int i = 0; i < ATTEMPTS && status == EXIT_UNREACHABLE; i++) {
        json_t *answer;
        status = ask_for_turn(s, t, ":release", json_object(), &answer);
        json_decref(answer);
    }
    cli_mute_errors(muted);
}

int project_lock_hold(const struct options *o, const char *value, struct arena *arena)
{
    char host[256] = "";
    struct turn t = { .o = o, .arena = arena, .ttl_s = option_number_or(o, "ttl", TURN_TTL_S) };
    if (t.ttl_s < 2 || t.ttl_s > LOCK_TTL_MAX_S)
        return cli_error(EXIT_USAGE, "--ttl must be from 2 seconds to 1 day");
    struct session s = open_session(o, QUEUE_WAIT_MS, t.ttl_s * 200);
    struct span printed = span_text(value ? value : "");
    t.id = arena_format(arena, "%016llx%016llx", (unsigned long long)loop_random(),
                        (unsigned long long)loop_random());
    (void)gethostname(host, sizeof(host) - 1);
    process_catch_stop();
    int status = take_turn(&s, &t, value ? value : arena_format(arena, "%s:%d", host, getpid()));
    disconnect(&s);
    if (status == EXIT_DONE && !t.token)
        return cli_error(EXIT_DONE,
                         "lock: the command has already started in this period, so it is skipped; "
                         "to run it again, first run confman lock %s --forget-run",
                         o->args[0]);
    if (status == EXIT_DONE && process_fork(keep, &t, &t.keeper) != ERR_OK)
        status = cli_error(EXIT_REFUSED, "no process can be started");
    if (status == EXIT_DONE && !o->command)
        turn_print(o, t.key, value ? &printed : NULL);
    if (status == EXIT_DONE)
        status = turn_hold(&t);
    if (t.keeper)
        process_end_helper(t.keeper);
    release(&s, &t);
    disconnect(&s);
    return status;
}

/* ---- other people's turns ---- */

static void print_leader(const struct options *o, const json_t *holder)
{
    struct span value = jsonr_get_text(holder, "value");
    turn_print(o, jsonr_get_text(holder, "fence"), &value);
}

int project_lock_observe(const struct options *o)
{
    struct session s = open_session(o, OBSERVE_WAIT_MS, SLACK_MAX_MS);
    int64_t token = 0, answered_ms = loop_lasting_ms();
    int status = EXIT_DONE;
    while (status == EXIT_DONE ||
           (status == EXIT_UNREACHABLE && loop_lasting_ms() < answered_ms + TURN_TTL_S * 1000)) {
        struct buf path;
        json_t *lock;
        open_path(o, "", &path);
        path_number(&path, "wait_ms", OBSERVE_WAIT_MS);
        buf_format(&path, "&token=%lld", (long long)token);
        status = ask(&s, &path, NULL, &lock);
        int64_t newest = jsonr_get_integer(json_object_get(lock, "holder"), "token");
        if (status == EXIT_DONE) {
            if (newest && newest != token)
                print_leader(o, json_object_get(lock, "holder"));
            token = newest;
            answered_ms = loop_lasting_ms();
        }
        json_decref(lock);
    }
    disconnect(&s);
    return status == EXIT_UNREACHABLE ? report_outage(o) : status;
}

static void add_holder_cells(struct table *t, const json_t *lock)
{
    const json_t *holder = json_object_get(lock, "holder");
    table_add_cell(t, "%s", holder ? jsonr_get_string(holder, "value") : "");
    table_add_cell(t, "%lld", jsonr_get_integer(holder, "token"));
}

int project_lock_list(const struct options *o)
{
    static const struct column columns[] = {
        { .heading = "PROJECT", .pipe = "%s", .field = "project" },
        { .heading = "ENVIRONMENT", .pipe = "\t%s", .field = "environment" },
        { .heading = "LOCK", .pipe = "\t%s", .field = "name" },
        { .heading = "HOLDER", .pipe = "\t%s" },
        { .heading = "TOKEN", .pipe = "\t%s" },
        { .heading = "WAITING", .pipe = "\t%s", .field = "waiting", .kind = COLUMN_NUMBER },
        { "LAST RUN", "\t%s", "last_run_at", COLUMN_TIME, .optional = true },
        { 0 },
    };
    struct buf path;
    json_t *answer;
    open_path(o, NULL, &path);
    int status = door_ask(o, "GET", &path, SPAN_NONE, &answer);
    const json_t *locks = json_object_get(answer, "locks");
    if (json_array_size(locks))
        table_print(columns, NULL, locks, add_holder_cells);
    else if (locks)
        cli_explain_empty_result(o, "nobody holds a lock");
    json_decref(answer);
    buf_close(&path);
    return status;
}

int project_lock_force(const struct options *o)
{
    struct buf path;
    json_t *answer;
    open_path(o, "", &path);
    path_query(&path, "last_run", option_flag(o, "forget-run") ? "true" : NULL);
    int status = door_ask(o, "DELETE", &path, SPAN_NONE, &answer);
    if (status == EXIT_DONE && answer)
        puts("OK");
    json_decref(answer);
    buf_close(&path);
    return status;
}
