/* `confman batch`, for scripts that were written for release 0.4. */
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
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

static void print_batch(const json_t *answer)
{
    table_print_single_row(columns, answer, batch_cells);
}

static int undo_batch(const struct options *o, struct arena *arena)
{
    int64_t id = 0;
    if (!options_number(o->args[1], &id) || id < 1)
        return cli_report_usage_error(o);
    return cli_undo(o, json_pack("{sI}", "batch", (json_int_t)id), arena);
}

static const struct cli_verb batch_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/batches", .print = print_batches,
      .text = "list the batches that release 0.4 has stored" },
    { "show ID", VERB_READS, .method = "GET", .path = "/v1/batches/#1", .print = print_batch,
      .text = "show the state of a batch" },
    { "resume ID", VERB_WRITES, .method = "POST", .path = "/v1/batches/#1:resume",
      .print = print_batch, .text = "name the draft that has the rest of a stopped batch",
      .would = "resume batch $1" },
    { "undo ID", VERB_WRITES, undo_batch, .text = "undo the change that got this batch ID",
      .options = { &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force, &opt_now,
                   &opt_draft } },
    { 0 },
};

const struct cli_command batch_command = {
    .name = "batch",
    .group = GROUP_OTHERS,
    .summary = "for scripts of release 0.4",
    .text = "release 0.4 wrote a large change in steps, as a batch. It is now one revision, so use "
            "confman timeline and confman undo",
    .example = "confman batch list",
    .verbs = batch_verbs,
};
