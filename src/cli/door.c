/* Requests of the REST door, for the commands that speak to it. */
#include <errno.h>
#include <string.h>
#include "base/format.h"
#include "base/text.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

void path_add(struct buf *b, const char *text, const char *plain_too)
{
    percent_encode(span_text(text), plain_too, b);
}

void path_query(struct buf *b, const char *name, const char *value)
{
    if (!value)
        return;
    buf_format(b, "%c%s=", b->data && memchr(b->data, '?', b->len) ? '&' : '?', name);
    path_add(b, value, "");
}

void path_number(struct buf *b, const char *name, int64_t value)
{
    if (value)
        buf_format(b, "%c%s=%lld", b->data && memchr(b->data, '?', b->len) ? '&' : '?', name,
                   (long long)value);
}

/* The answer is the client's until that is closed. */
static int request(const struct options *o, const char *method, struct buf *path, struct span body,
                   struct client **c, struct span *answer)
{
    path_query(path, "now",
               option_flag_if_declared(o, "now") && strcmp(method, "GET") != 0 ? "true" : NULL);
    path_query(path, "emergency", strcmp(method, "GET") != 0 ? cli_emergency_reason(o) : NULL);
    buf_u8(path, 0);
    *c = client_borrow(o);
    return *c ? client_http(*c, method, (const char *)path->data, body, answer) : EXIT_UNREACHABLE;
}

int door_text(const struct options *o, const char *method, struct buf *path, struct span body,
              struct arena *arena, struct span *out)
{
    struct client *c;
    int status = request(o, method, path, body, &c, out);
    if (status == EXIT_DONE)
        *out = arena_copy(arena, *out);
    if (c)
        client_release(c);
    return status;
}

enum { PRINT_ANSWER = 1, REPORT_UNCERTAIN = 2 };

/* Stands in for an error response that is not JSON, such as a proxy's. */
static json_t *problem_from_status(int http)
{
    return http < 300 ? NULL
                      : json_pack("{siso}", "status", http, "detail",
                                  json_sprintf("HTTP status %d", http));
}

static int read_answer(const struct options *o, const char *method, struct buf *path,
                       struct span body, unsigned flags, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span answer = SPAN_NONE;
    struct client *c;
    int status = request(o, method, path, body, &c, &answer);
    *out = NULL;
    if (status == EXIT_DONE && flags & PRINT_ANSWER)
        printf("%.*s\n", SPAN_ARG(answer));
    else if (status == EXIT_DONE && answer.len &&
             jsonr_read_with_duplicates(answer, out, why) != ERR_OK)
        status = cli_report_malformed_response();
    else if (status == EXIT_REFUSED && o->quiet &&
             jsonr_read_with_duplicates(answer, out, why) != ERR_OK)
        *out = problem_from_status(client_http_status(c));
    if (status == EXIT_REFUSED && o->quiet)
        status = cli_map_http_error_to_exit_status(o, client_http_status(c), answer);
    if (c && flags & REPORT_UNCERTAIN && client_failed_write_may_still_commit(c, status))
        status = cli_error(EXIT_UNREACHABLE,
                           "there was no definite response, so the outcome is unknown and the "
                           "changes may have been applied; check with --dry-run or confman "
                           "timeline");
    if (c)
        client_release(c);
    return status;
}

void note_filtered_list(void)
{
    static bool noted; /* Every page of a list has the mark. */
    if (!noted)
        cli_error(EXIT_DONE, "this list has only the items that you are permitted to read");
    noted = true;
}

int door_ask(const struct options *o, const char *method, struct buf *path, struct span body,
             json_t **out)
{
    int status = read_answer(o, method, path, body, o->json ? PRINT_ANSWER : 0, out);
    if (jsonr_get_bool(*out, "filtered"))
        note_filtered_list();
    return status;
}

int door_read(const struct options *o, const char *method, struct buf *path, struct span body,
              json_t **out)
{
    return read_answer(o, method, path, body, 0, out);
}

int door_read_names(const struct options *o, struct buf *path, const char *prefix, int limit,
                    json_t **out)
{
    path_number(path, "page_size", limit);
    path_query(path, "name_prefix", prefix);
    return door_read(o, "GET", path, SPAN_NONE, out);
}

/* Warns if this member still serves an object that the home region does not have. */
static void warn_if_still_served(const struct options *o, struct buf *path)
{
    cli_clear_session_token_unless_user_set(o);
    json_t *copy = door_try(o, "GET", path, SPAN_NONE);
    if (copy)
        cli_error(EXIT_DONE,
                  "warning: it was deleted in the home region, but this member still serves "
                  "it until the deletion arrives; see confman region status");
    json_decref(copy);
}

/* Returns the options for a read in the home region that the command can do without. */
static struct options optional_home_read(const struct options *o)
{
    enum { HOME_TIMEOUT_MS = 2000 };
    struct options home = *o;
    home.consistency = "home";
    home.quiet = true;
    home.timeout_ms = o->timeout_ms < HOME_TIMEOUT_MS ? o->timeout_ms : HOME_TIMEOUT_MS;
    return home;
}

int door_read_latest(const struct options *o, struct buf *path, json_t **out)
{
    if (o->consistency)
        return door_read(o, "GET", path, SPAN_NONE, out);
    client_enable_rate_limit_retries(); /* This read may use up the rate that the write needs. */
    struct options home = *o;
    home.consistency = "home";
    struct options attempt = optional_home_read(o);
    size_t path_len = path->len;
    bool muted = cli_mute_errors(true);
    int status = door_read(&attempt, "GET", path, SPAN_NONE, out);
    cli_mute_errors(muted);
    /* The home region's session token would make later reads wait for replication. */
    cli_clear_session_token_unless_user_set(o);
    bool missing = status != EXIT_DONE && jsonr_get_integer(*out, "status") == 404;
    if (status == EXIT_DONE || (missing && o->quiet))
        return status;
    /* After a 404, the request is only repeated to print the error. */
    json_decref(*out);
    path->len = path_len;
    status = door_read(missing ? &home : o, "GET", path, SPAN_NONE, out);
    if (missing && status == EXIT_REFUSED) {
        path->len = path_len;
        warn_if_still_served(o, path);
    }
    return status;
}

int door_write(const struct options *o, struct buf *path, struct span body, bool print,
               json_t **out)
{
    return read_answer(o, "POST", path, body, REPORT_UNCERTAIN | (print ? PRINT_ANSWER : 0), out);
}

int door_post_expecting(const struct options *o, struct buf *path, struct span body,
                        const char *expected, bool *met, json_t **out)
{
    cli_suppress_http_errors_containing(expected);
    int status = door_read(o, "POST", path, body, out);
    *met = cli_suppress_http_errors_containing(NULL);
    return status;
}

static json_t *try_request(const struct options *o, bool latest, const char *method,
                           struct buf *path, struct span body)
{
    json_t *answer;
    struct options quiet = *o;
    bool hushed = cli_mute_errors(true);
    quiet.quiet = true;
    int status = latest ? door_read_latest(&quiet, path, &answer)
                        : door_read(&quiet, method, path, body, &answer);
    cli_mute_errors(hushed);
    if (status == EXIT_DONE)
        return answer;
    json_decref(answer);
    return NULL;
}

json_t *door_try(const struct options *o, const char *method, struct buf *path, struct span body)
{
    return try_request(o, false, method, path, body);
}

json_t *door_try_latest(const struct options *o, struct buf *path)
{
    return try_request(o, true, "GET", path, SPAN_NONE);
}

json_t *door_poll(const struct options *o, struct buf *path, bool *credential_is_invalid)
{
    char why[JSONR_WHY_MAX];
    struct options quiet = *o;
    struct span text;
    struct client *c;
    json_t *answer;
    bool muted = cli_mute_errors(true);
    quiet.quiet = true;
    int status = request(&quiet, "GET", path, SPAN_NONE, &c, &text);
    if (status != EXIT_DONE || jsonr_read_with_duplicates(text, &answer, why) != ERR_OK)
        answer = NULL;
    *credential_is_invalid = status == EXIT_REFUSED && client_credential_is_invalid(c);
    if (c)
        client_release(c);
    cli_mute_errors(muted);
    return answer;
}

static bool responds_with_404(const struct options *o, struct buf *path)
{
    struct options quiet = *o;
    struct span answer;
    struct client *c;
    bool hushed = cli_mute_errors(true);
    quiet.quiet = true;
    bool missing = request(&quiet, "GET", path, SPAN_NONE, &c, &answer) == EXIT_REFUSED &&
                   client_http_status(c) == 404;
    if (c)
        client_release(c);
    cli_mute_errors(hushed);
    return missing;
}

struct catch_up door_catch_up(struct client *c, const char *route, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct span response = SPAN_NONE;
    struct catch_up result = { .answered = true };
    json_t *problem;
    bool muted = cli_mute_errors(true);
    int status = client_http(c, "GET", arena_format(arena, "%s?consistency=home", route), SPAN_NONE,
                             &response);
    cli_mute_errors(muted);
    if (status == EXIT_UNREACHABLE)
        return (struct catch_up){ .why_stale = "the check for the latest writes got no response" };
    /* The home region answers 401 if it has authentication enabled and this region does not. */
    int http = client_http_status(c);
    if (http < 500 && http != 401 && http != 409 && http != 429)
        return result;
    if (jsonr_read(response, &problem, why) != ERR_OK)
        problem = NULL;
    const char *detail = jsonr_get_string(problem, "detail");
    enum err e = err_from_code(jsonr_get_string(problem, "code"));
    result.rate_limited = e == ERR_RATE_LIMITED;
    result.why_stale =
        e == ERR_REGION_UNREACHABLE
            ? "the home region is unavailable"
            : arena_format(arena, "the check for the latest writes failed (HTTP %d%s%s)", http,
                           *detail ? ": " : "", detail);
    json_decref(problem);
    return result;
}

static void try_to_catch_up(const struct options *o)
{
    struct options brief = optional_home_read(o);
    struct arena arena;
    brief.consistency = NULL;
    bool muted = cli_mute_errors(true);
    struct client *c = client_borrow(&brief);
    cli_mute_errors(muted);
    if (!c)
        return;
    arena_open(&arena, &cli_heap);
    door_catch_up(c, "/v1/roles/root", &arena); /* This route is exempt from rate limits. */
    arena_close(&arena);
    client_release(c);
}

bool door_is_missing(const struct options *o, struct buf *path)
{
    if (!responds_with_404(o, path))
        return false;
    /* This region may be behind, and Vault's routes cannot be read in the home region. */
    try_to_catch_up(o);
    client_enable_rate_limit_retries();
    bool missing = !*cli_get_session_token(o) || responds_with_404(o, path);
    cli_clear_session_token_unless_user_set(o);
    return missing;
}

void door_warn_if_missing(const struct options *o, const char *collection, const char *kind,
                          const char *name)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, collection);
    path_add(&path, name, "");
    if (door_is_missing(o, &path))
        cli_error(EXIT_DONE, "warning: there is no %s %s; see confman %s list", kind, name, kind);
    buf_close(&path);
}

int door_file(const char *name, struct buf *out)
{
    size_t n;
    FILE *f = strcmp(name, "-") == 0 ? stdin : fopen(name, "rb");
    if (!f)
        return cli_error(EXIT_USAGE, "%s cannot be read: %s; check the path", name,
                         strerror(errno));
    while (out->len <= DOOR_FILE_MAX && (n = fread(buf_room(out, 65536), 1, 65536, f)) > 0)
        out->len += n;
    int error = ferror(f) ? errno : 0;
    if (f != stdin)
        fclose(f);
    if (error)
        return cli_error(EXIT_USAGE, "%s cannot be read: %s; check the path", name,
                         strerror(error));
    return out->len > DOOR_FILE_MAX
               ? cli_error(EXIT_USAGE, "%s is longer than 64 MiB; split it", name)
               : EXIT_DONE;
}

void door_print(const json_t *value, bool lines)
{
    struct buf compact, b;
    buf_open(&compact, &cli_heap);
    buf_open(&b, &cli_heap);
    if (value)
        jsonr_write_lossless(value, &compact);
    if (lines)
        jsonw_indent(buf_all(&compact), 2, &b);
    const struct buf *text = lines ? &b : &compact;
    fwrite(text->data, 1, text->len, stdout);
    buf_close(&compact);
    buf_close(&b);
}

void cli_words(struct jsonw *w, const char *list)
{
    jsonw_array(w);
    while (*list) {
        size_t n = strcspn(list, ", ");
        if (n)
            jsonw_text(w, span_of(list, n));
        list += n + (list[n] != 0);
    }
    jsonw_array_end(w);
}

int grpc_once(const struct options *o, const char *path, const struct buf *request,
              struct arena *arena, struct span *response)
{
    struct client *c = client_borrow(o);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_call(c, path, request, response);
    if (status == EXIT_DONE)
        *response = arena_copy(arena, *response);
    client_release(c);
    return status;
}
