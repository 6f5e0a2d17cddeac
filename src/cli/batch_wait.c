/* Sends imports and rollbacks of any size, and follows their progress. */
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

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

json_t *cli_send_batch_request(const struct options *o, const char *method, long long batch_id,
                               const char *path_suffix, int *status)
{
    struct buf path;
    json_t *a;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/batches/%lld%s", batch_id, path_suffix);
    *status = door_read(o, method, &path, SPAN_NONE, &a);
    buf_close(&path);
    return a;
}

int cli_poll_batch_until_finished(const struct options *o, json_t **batch)
{
    const struct timespec pause = { .tv_nsec = POLL_MS * 1000000L };
    long long id = jsonr_get_integer(*batch, "id");
    int status = EXIT_DONE;
    for (int i = 1; status == EXIT_DONE && *batch; i++) {
        const char *state = jsonr_get_string(*batch, "state");
        long long n = jsonr_get_integer(*batch, "changed"),
                  left = jsonr_get_integer(*batch, "left");
        if (strcmp(state, "done") == 0 || strcmp(state, "stopped") == 0)
            break;
        if (i % POLLS_PER_REPORT == 0 && isatty(STDERR_FILENO))
            fprintf(stderr, "%lld of %lld changes are written\n", n, n + left);
        nanosleep(&pause, NULL);
        json_t *previous = *batch, *warning = json_object_get(previous, "warning");
        *batch = cli_send_batch_request(o, "GET", id, "", &status);
        /* Carry the warning over, because only the server's first response includes it. */
        if (*batch && warning)
            json_object_set(*batch, "warning", warning);
        json_decref(previous);
    }
    if (status != EXIT_DONE)
        return cli_error(status, "the batch continues on the server; see confman batch show %lld",
                         id);
    if (strcmp(jsonr_get_string(*batch, "state"), "stopped") != 0) {
        cli_print_change_result_warnings(o, *batch);
        return EXIT_DONE;
    }
    return cli_error(EXIT_REFUSED,
                     "%s. %lld of %lld changes are written: confman batch resume %lld "
                     "continues, batch undo %lld reverts them",
                     jsonr_get_string(*batch, "why"), jsonr_get_integer(*batch, "changed"),
                     jsonr_get_integer(*batch, "changed") + jsonr_get_integer(*batch, "left"), id,
                     id);
}

int cli_send_bulk_write(const struct options *o, struct buf *path, struct span body,
                        bool long_timeout, json_t **out)
{
    struct options patient = *o;
    patient.patient = true;
    if (!span_starts(buf_all(path), SPAN("/v1/txn"))) /* A transaction never becomes a batch. */
        path_query(path, "wait", long_timeout || body.len > SMALL_BYTES ? "false" : NULL);
    int status = door_write(&patient, path, body, false, out);
    if (status == EXIT_DONE && json_object_get(*out, "state"))
        return cli_poll_batch_until_finished(o, out);
    if (status == EXIT_DONE)
        cli_print_change_result_warnings(o, *out);
    return status;
}

void cli_print_batch_result(const struct options *o, const json_t *batch)
{
    if (o->json) {
        door_print(batch, false);
        putchar('\n');
        return;
    }
    if (!json_object_get(batch, "state") && !o->previewed)
        cli_print_changes(batch);
    print_summary(batch);
}

int cli_run_bulk_write(const struct options *o, struct buf *path, struct span body)
{
    json_t *a;
    if (cli_change_way(o))
        return cli_submit_change(o, path, body);
    int status = cli_send_bulk_write(o, path, body,
                                     option_flag_if_declared(o, "prefix") ||
                                         option_flag_if_declared(o, "everything") ||
                                         strcmp(o->of->name, "batch") == 0,
                                     &a);
    if (status == EXIT_DONE && a)
        cli_print_batch_result(o, a);
    json_decref(a);
    return status;
}
