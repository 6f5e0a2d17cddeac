/* Sends a directory to the server, and explains a refusal in terms of its files. */
#include <openssl/evp.h>
#include <signal.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "base/text.h"
#include "cli/changes.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"

enum { RATE_RETRIES = 240, PAUSE_MS = 250 };

void directory_command_open(struct directory_command *r, const struct options *o,
                            struct arena *arena)
{
    *r = (struct directory_command){ .options = *o, .arena = arena };
    r->options.quiet = r->options.patient = true;
    /* These levels would only select a member, whose state the server brings up to date anyway. */
    if (o->consistency &&
        space_separated_list_contains("serializable linearizable", o->consistency))
        r->options.consistency = NULL;
    r->project = span_text(o->project ? o->project : "");
    arena_open(&r->scratch, &cli_heap);
}

void directory_disconnect(struct directory_command *r)
{
    if (r->client)
        client_release(r->client);
    r->client = NULL;
}

void directory_command_close(struct directory_command *r)
{
    VEC_CLOSE(&r->objects, &cli_heap);
    directory_disconnect(r);
    arena_close(&r->scratch);
}

/* ---- the body ---- */

/* Returns an option's value, or else the one that the saved plan was made with, or NULL. */
static const char *given_or_saved(struct directory_command *r, const char *option,
                                  const char *field)
{
    const struct jdoc *saved = jdoc_get_typed(r->saved_plan, field, JDOC_STRING);
    const char *given = r->options.of->local ? NULL : option_text(&r->options, option);
    return given || !saved ? given : arena_text(r->arena, saved->text);
}

static int write_change_log(struct directory_command *r, struct jsonw *w)
{
    const char *commit = given_or_saved(r, "commit", "commit");
    const char *text = given_or_saved(r, "change-log", "change_log");
    struct span log = span_text(text ? text : "");
    commit = commit ? commit : getenv("GITHUB_SHA");
    commit = commit ? commit : getenv("CI_COMMIT_SHA");
    if (commit && commit[0])
        log = log.len ? arena_format_span(r->arena, "%s (commit %s)", text, commit)
                      : arena_format_span(r->arena, "commit %s", commit);
    if (log.len > CHANGE_LOG_MAX || !utf8_valid(log))
        return cli_error(EXIT_USAGE, "--change-log and --commit must be at most 1000 bytes of "
                                     "UTF-8 together");
    jsonw_put_text_if_set(w, "change_log", log);
    r->has_change_log = log.len > 0;
    return EXIT_DONE;
}

static int write_exported(struct directory_command *r, struct jsonw *w)
{
    const char *path = arena_format(r->arena, "%s/" DIRECTORY_EXPORTED, r->options.args[0]);
    struct buf file;
    buf_open(&file, &cli_heap);
    int status = access(path, F_OK) == 0 ? door_file(path, &file) : EXIT_DONE;
    jsonw_put_text_if_set(w, "exported", buf_all(&file));
    buf_close(&file);
    return status;
}

static void write_objects(struct directory_command *r, struct jsonw *w)
{
    const struct file_object *x = r->objects.items;
    jsonw_put_object(w, "objects");
    for (size_t left = r->objects.n; left;) {
        jsonw_put_object(w, x->kind->section);
        for (const struct object_kind *kind = x->kind; left && x->kind == kind; x++, left--) {
            arena_reset(&r->scratch);
            jsonw_key(w, x->name);
            jsonw_raw(w, jdoc_serialize(x->node, &r->scratch));
        }
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}

static struct span hash(struct span text, struct arena *arena)
{
    uint8_t digest[32], *hex = arena_alloc(arena, 2 * sizeof(digest));
    int done = EVP_Digest(text.data, text.len, digest, NULL, EVP_sha256(), NULL);
    CHECK(done);
    hex_encode(span_of(digest, sizeof(digest)), hex);
    return span_of(hex, 2 * sizeof(digest));
}

int directory_prepare(struct directory_command *r)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    int status = directory_read_files(r, r->options.args[0]);
    if (status != EXIT_DONE)
        return status;
    buf_open(&b, &cli_heap);
    jsonw_object(&w);
    write_objects(r, &w);
    r->digest = hash(buf_all(&b), r->arena);
    jsonw_put_text_if_set(&w, "name", r->name);
    jsonw_put_text_if_set(&w, "project", r->project);
    if (r->owns)
        jsonw_put_raw(&w, "owns", jdoc_serialize(r->owns, r->arena));
    status = write_change_log(r, &w);
    if (status == EXIT_DONE)
        status = write_exported(r, &w);
    jsonw_object_end(&w);
    r->body = arena_take(r->arena, &b);
    return status;
}

/* ---- requests ---- */

bool directory_error_is(const struct directory_command *r, enum err e)
{
    return span_is(jdoc_get_text(r->answer, "code"), err_code(e));
}

/* A signal cannot take back a write that was sent, so the exit status must not suggest that. */
static void on_signal_during_write(int number)
{
    static const char text[] = "confman: interrupted, so the outcome is unknown; confman plan "
                               "shows the present state, and repeating the command is safe\n";
    (void)number;
    ssize_t written = write(STDERR_FILENO, text, sizeof(text) - 1);
    (void)written;
    _exit(EXIT_PARTLY_APPLIED);
}

static int send_once(struct directory_command *r, const char *method, const char *path,
                     struct span body, struct span *answer)
{
    static const int signals[] = { SIGINT, SIGTERM, SIGHUP };
    void (*before[sizeof(signals) / sizeof(*signals)])(int);
    size_t n = r->is_writing ? sizeof(signals) / sizeof(*signals) : 0;
    for (size_t i = 0; i < n; i++)
        if ((before[i] = signal(signals[i], on_signal_during_write)) == SIG_IGN)
            signal(signals[i], SIG_IGN); /* as under nohup */
    int status = client_http(r->client, method, path, body, answer);
    for (size_t i = 0; i < n; i++)
        signal(signals[i], before[i]);
    return status;
}

int directory_send(struct directory_command *r, const char *method, const char *path,
                   struct span body)
{
    int status = EXIT_UNREACHABLE;
    r->answer = NULL;
    r->http_status = 0;
    r->client = r->client ? r->client : client_borrow(&r->options);
    /* A request that a rate limit has refused is repeated, unless it has had some effect. */
    for (int i = 0; r->client; i++) {
        struct span answer = SPAN_NONE;
        status = send_once(r, method, path, body, &answer);
        r->http_status = status == EXIT_UNREACHABLE ? 0 : client_http_status(r->client);
        r->answer = directory_parse_json(arena_copy(r->arena, answer), r->arena);
        if (!directory_error_is(r, ERR_RATE_LIMITED) || i == RATE_RETRIES ||
            jdoc_get(r->answer, "remaining"))
            break;
        nanosleep(&(struct timespec){ .tv_nsec = PAUSE_MS * 1000000L }, NULL);
    }
    r->uncertain = r->client && client_failed_write_may_still_commit(r->client, status);
    if (status == EXIT_UNREACHABLE)
        directory_disconnect(r);
    return status == EXIT_DONE && !r->answer ? cli_report_malformed_response() : status;
}

int directory_send_files(struct directory_command *r, const char *query)
{
    static const char *const options[] = { "confirm", "force", "now", "parts", "prune" };
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/apply?%s", query);
    for (size_t i = 0; i < sizeof(options) / sizeof(*options); i++)
        if (option_flag_if_declared(&r->options, options[i]) ||
            (strcmp(options[i], "prune") == 0 && jdoc_get_bool(r->saved_plan, "prune")))
            path_query(&path, options[i], "true");
    path_query(&path, "watch", cli_watched_metrics(&r->options, r->arena));
    path_query(&path, "emergency", cli_emergency_reason(&r->options));
    int status = directory_send(r, "POST", arena_take_text(r->arena, &path), r->body);
    r->plan = jdoc_get_typed(r->answer, "plan", JDOC_OBJECT);
    return status == EXIT_DONE && !r->plan ? cli_report_malformed_response() : status;
}

/* ---- refusals ---- */

/* Says where the files define the objects that validation has refused. Returns true if the files
 * contradict themselves. */
static bool locate_errors(struct directory_command *r)
{
    const struct jdoc *all = directory_plan_list(r->answer, "errors");
    bool is_invalid = directory_error_is(r, ERR_FLAG_INVALID) || directory_error_is(r, ERR_CYCLE);
    for (uint32_t i = 0; i < all->n; i++) {
        const struct jdoc *e = &all->items[i], *schema = jdoc_get(e, "schema");
        struct span name = ARENA_JOIN(r->arena, jdoc_get_text(e, "environment"), SPAN("/"),
                                      jdoc_get_text(e, "key"));
        const struct file_object *x = NULL;
        for (int kind = KIND_CONFIG; kind <= KIND_SEGMENT && !x; kind++)
            x = directory_find_in_files(r, &directory_kinds[kind], name);
        if (x && !jdoc_get(e, "guard"))
            directory_report(r, x->kind, name,
                             (struct directory_error){ "is refused", jdoc_get_text(e, "pointer") });
        is_invalid |= x && schema && directory_find_in_files(r, KIND(SCHEMA), schema->text);
    }
    return is_invalid;
}

static void report(struct directory_command *r, const struct jdoc *item, const char *message)
{
    directory_report(r, directory_find_kind(jdoc_get_text(item, "kind")),
                     jdoc_get_text(item, "name"),
                     (struct directory_error){ message, jdoc_get_text(item, "pointer") });
}

int directory_explain(struct directory_command *r, int status)
{
    const struct jdoc *faults = directory_plan_list(r->answer, "faults");
    if (status != EXIT_REFUSED || r->http_status < 300)
        return status;
    for (uint32_t i = 0; i < faults->n; i++) {
        const char *detail = arena_text(r->arena, jdoc_get_text(&faults->items[i], "detail"));
        report(r, &faults->items[i], cli_name_options(&r->options, detail, r->arena));
    }
    if (faults->n && jdoc_get_bool(r->answer, "more"))
        cli_error(status, "more errors are not shown");
    if (faults->n)
        return directory_error_is(r, ERR_BAD_REQUEST) ? EXIT_USAGE : status;
    if (jdoc_get(r->answer, "step"))
        report(r, jdoc_get(r->answer, "step"), "is refused");
    bool is_invalid = locate_errors(r);
    status = client_print_last_error_response(r->client);
    return is_invalid ? EXIT_USAGE : status;
}

/* It may be a Git submodule that was not checked out, or the output of a failed generator. */
int directory_check_empty_path(struct directory_command *r)
{
    const struct jdoc *changes = directory_plan_list(r->plan, "changes");
    for (uint32_t i = 0; r->empty_path && i < changes->n; i++)
        if (!jdoc_get(&changes->items[i], "to"))
            return cli_error(EXIT_USAGE,
                             "%s is empty, and objects such as %s would be deleted; restore its "
                             "contents, or remove it",
                             r->empty_path, directory_label_of(&changes->items[i], r->arena));
    return EXIT_DONE;
}

const char *directory_explain_no_way(struct directory_command *r, bool as_rollout)
{
    const struct jdoc *plan = r->plan;
    struct span obstacle = jdoc_get_text(plan, as_rollout ? "no_rollout" : "no_draft");
    if (obstacle.len || !as_rollout)
        return obstacle.len ? arena_text(r->arena, obstacle) : NULL;
    int status = directory_send_files(r, "dry_run=true&as=rollout");
    r->plan = plan;
    /* A 403 is no obstacle, because a user with more permissions may run the apply. */
    if (status != EXIT_REFUSED || r->http_status == 403)
        return NULL;
    return arena_format(r->arena,
                        "it cannot start (%.*s); --now bypasses it, with the verb approve",
                        SPAN_ARG(jdoc_get_text(r->answer, "detail")));
}
