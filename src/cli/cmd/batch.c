/* Follows the progress of imports and rollbacks of any size, and implements `confman batch`. */
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "cli/cli_int.h"

enum {
    POLL_MS = 200,
    POLLS_PER_REPORT = 10, /* polls between two progress lines */
    /* A file up to this size is imported in one blocking request, without polling for progress. */
    SMALL_BYTES = 32 << 10,
};

static void print_summary(const json_t *answer)
{
    long long n = jsonr_get_integer(answer, "changed"),
              same = jsonr_get_integer(answer, "unchanged");
    long long batch = jsonr_get_integer(answer, json_object_get(answer, "id") ? "id" : "batch");
    bool dry = jsonr_get_bool(answer, "dry_run");
    printf("%s: %lld", dry ? "would be changed" : "changed", n);
    if (same)
        printf(", the same already: %lld", same);
    if (!dry && n)
        printf(", revision %lld", jsonr_get_integer(answer, "revision"));
    if (batch)
        printf(", batch %lld", batch);
    putchar('\n');
}

static json_t *request_batch(const struct options *o, const char *method, long long id,
                             const char *verb, int *status)
{
    struct buf path;
    json_t *a;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/batches/%lld%s", id, verb);
    *status = door_read(o, method, &path, SPAN_NONE, &a);
    buf_close(&path);
    return a;
}

/* Polls a batch until it is done or stopped. *a holds the batch's state, and is replaced at each
 * poll. */
static int wait_for_batch(const struct options *o, json_t **a)
{
    const struct timespec pause = { .tv_nsec = POLL_MS * 1000000L };
    long long id = jsonr_get_integer(*a, "id");
    int status = EXIT_DONE;
    for (int i = 1; status == EXIT_DONE && *a; i++) {
        const char *state = jsonr_get_string(*a, "state");
        long long n = jsonr_get_integer(*a, "changed"), left = jsonr_get_integer(*a, "left");
        if (strcmp(state, "done") == 0 || strcmp(state, "stopped") == 0)
            break;
        if (i % POLLS_PER_REPORT == 0 && isatty(STDERR_FILENO))
            fprintf(stderr, "%lld of %lld changes are written\n", n, n + left);
        nanosleep(&pause, NULL);
        json_decref(*a);
        *a = request_batch(o, "GET", id, "", &status);
    }
    if (status != EXIT_DONE)
        return cli_complain(status, "it goes on without us: see confman batch show %lld", id);
    if (strcmp(jsonr_get_string(*a, "state"), "stopped") != 0)
        return EXIT_DONE;
    return cli_complain(EXIT_REFUSED,
                        "%s. %lld of %lld changes are written: confman batch resume %lld goes on, "
                        "batch undo %lld takes them back",
                        jsonr_get_string(*a, "why"), jsonr_get_integer(*a, "changed"),
                        jsonr_get_integer(*a, "changed") + jsonr_get_integer(*a, "left"), id, id);
}

int change_request(const struct options *o, struct buf *path, struct span body, bool waits,
                   json_t **out)
{
    struct options patient = *o;
    patient.patient = true;
    path_query(path, "wait", waits || body.len > SMALL_BYTES ? "false" : NULL);
    int status = door_read(&patient, "POST", path, body, out);
    return status == EXIT_DONE && json_object_get(*out, "state") ? wait_for_batch(o, out) : status;
}

static void print_result(const struct options *o, const json_t *a)
{
    if (o->json) {
        door_print(a, false);
        putchar('\n');
        return;
    }
    if (!json_object_get(a, "state"))
        print_changes(a);
    print_summary(a);
}

int change_many(const struct options *o, struct buf *path, struct span body)
{
    json_t *a;
    int status =
        change_request(o, path, body, o->prefix || o->everything || o->of->run == run_batch, &a);
    if (status == EXIT_DONE && a)
        print_result(o, a);
    json_decref(a);
    return status;
}

/* ---- confman batch ---- */

static void print_batch(const json_t *b)
{
    long long n = jsonr_get_integer(b, "changed"), left = jsonr_get_integer(b, "left");
    printf("%lld  %s  %s", jsonr_get_integer(b, "id"), jsonr_get_string(b, "state"),
           jsonr_get_string(b, "kind"));
    if (jsonr_get_integer(b, "undoes"))
        printf(" of %lld", jsonr_get_integer(b, "undoes"));
    printf("  %s%s%s  %lld of %lld  %s  by %s", jsonr_get_string(b, "environment"),
           jsonr_get_string(b, "prefix")[0] ? "/" : "",
           terminal_escape(jsonr_get_string(b, "prefix")), n, n + left,
           jsonr_get_string(b, "began_at"), terminal_escape(jsonr_get_string(b, "by")));
    printf("%s%s\n", jsonr_get_string(b, "why")[0] ? "  " : "",
           terminal_escape(jsonr_get_string(b, "why")));
}

static int list_batches(const struct options *o)
{
    struct buf path;
    json_t *a, *b;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/batches");
    int status = door_ask(o, "GET", &path, SPAN_NONE, &a);
    json_array_foreach(json_object_get(a, "items"), i, b)
    {
        print_batch(b);
    }
    json_decref(a);
    buf_close(&path);
    return status;
}

static int undo_batch(const struct options *o, int64_t id)
{
    struct buf path, body;
    struct jsonw w;
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", o->dry_run ? "true" : NULL);
    path_query(&path, "confirm", o->confirm ? "true" : NULL);
    path_query(&path, "force", o->force ? "true" : NULL);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_number(&w, "batch", id);
    jsonw_put_string_if_set(&w, "change_log", o->change_log);
    jsonw_object_end(&w);
    int status = change_many(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

int run_batch(const struct options *o, struct arena *arena)
{
    const char *verb = o->args[0];
    int64_t id = 0;
    int status;
    (void)arena;
    if (strcmp(verb, "list") == 0 && o->n_args == 1)
        return list_batches(o);
    if (o->n_args != 2 || !options_number(o->args[1], &id) || id < 1)
        return cli_usage(o);
    if (strcmp(verb, "undo") == 0)
        return undo_batch(o, id);
    bool resume = strcmp(verb, "resume") == 0;
    if (!resume && strcmp(verb, "show") != 0)
        return cli_usage(o);
    json_t *a = request_batch(o, resume ? "POST" : "GET", id, resume ? ":resume" : "", &status);
    if (status == EXIT_DONE && a && resume)
        status = wait_for_batch(o, &a);
    if (status == EXIT_DONE && a && (resume || o->json))
        print_result(o, a);
    else if (status == EXIT_DONE && a)
        print_batch(a);
    json_decref(a);
    return status;
}
