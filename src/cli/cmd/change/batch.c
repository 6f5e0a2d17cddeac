/* `confman batch`: imports and rollbacks that take more than one transaction. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static const struct column columns[] = {
    { "ID", "%s", .field = "id", .kind = COLUMN_NUMBER },
    { "STATE", "  %s", .field = "state" },
    { "KIND", .pipe = "  %s" },
    { "SCOPE", .pipe = "  %s" },
    { "CHANGED", .pipe = "  %s" },
    { "STARTED", "  %s", .field = "began_at", .kind = COLUMN_TIME },
    { "BY", "  by %s", .field = "by" },
    { "REASON", "  %s", .field = "why", .optional = true },
    { 0 },
};

static void batch_cells(struct table *t, const json_t *b)
{
    long long n = jsonr_get_integer(b, "changed"), left = jsonr_get_integer(b, "left");
    const char *prefix = jsonr_get_string(b, "prefix");
    struct buf *kind = table_add_cell_buffer(t);
    buf_text(kind, jsonr_get_string(b, "kind"));
    if (jsonr_get_integer(b, "undoes"))
        buf_format(kind, " of %lld", jsonr_get_integer(b, "undoes"));
    table_add_cell(t, "%s%s%s", jsonr_get_string(b, "environment"), prefix[0] ? "/" : "", prefix);
    table_add_cell(t, "%lld of %lld", n, n + left);
}

static void print_batches(const json_t *answer)
{
    table_print(columns, NULL, json_object_get(answer, "items"), batch_cells);
}

static int undo_batch(const struct options *o, int64_t id)
{
    struct buf path, body;
    struct jsonw w;
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_number(&w, "batch", id);
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_object_end(&w);
    int status = cli_run_bulk_write(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

static int run_batch(const struct options *o, struct arena *arena)
{
    const char *verb = o->args[0];
    int64_t id = 0;
    int status;
    (void)arena;
    if (!options_number(o->args[1], &id) || id < 1)
        return cli_report_usage_error(o);
    if (strcmp(verb, "undo") == 0)
        return undo_batch(o, id);
    bool resume = strcmp(verb, "resume") == 0;
    json_t *a =
        cli_send_batch_request(o, resume ? "POST" : "GET", id, resume ? ":resume" : "", &status);
    if (status == EXIT_DONE && a && resume)
        status = cli_poll_batch_until_finished(o, &a);
    if (status == EXIT_DONE && a && (resume || o->json))
        cli_print_batch_result(o, a);
    else if (status == EXIT_DONE && a)
        table_print_single_row(columns, a, batch_cells);
    json_decref(a);
    return status;
}

/* ---- confman batch ---- */

static const struct cli_verb batch_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/batches", .print = print_batches,
      .text = "list imports and rollbacks that took more than one transaction" },
    { "show ID", VERB_READS, run_batch, .text = "show the progress of a batch" },
    { "resume ID", VERB_WRITES, run_batch, .text = "resume a stopped batch",
      .would = "resume batch $1" },
    { "undo ID", VERB_WRITES, run_batch, .text = "revert the changes of a batch",
      .options = { &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force, &opt_now,
                   &opt_draft } },
    { 0 },
};

const struct cli_command batch_command = {
    .name = "batch",
    .group = GROUP_CONFIGS,
    .summary = "show, resume or undo a large import or rollback",
    .text = "a batch is an import or rollback that needs more than one transaction; show its "
            "progress, resume it after a stop, or revert its changes",
    .example = "confman batch undo 3 --dry-run",
    .verbs = batch_verbs,
};
