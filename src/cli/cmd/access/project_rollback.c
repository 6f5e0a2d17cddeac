/* `confman project rollback`: restores a project from the history or from a backup. */
#include <string.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/moment.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "io/process/process.h"

enum { READER_WORDS_MAX = 16, EXTRACT_BYTES_MAX = 256 << 20 };

struct target {
    const char *project;
    const char *field, *value; /* "time" or "revision"; NULL for a backup's newest state */
};

/* A single argument is the project unless it reads as a time or a revision. */
static int read_target(const struct options *o, struct arena *arena, struct target *t)
{
    const char *last = o->args[o->n_args - 1];
    const char *field = rollback_target_field(last, arena);
    bool is_target = field && strcmp(field, "version") != 0;
    bool has_time = o->n_args == 3 || is_target;
    *t = (struct target){ .project = o->n_args - has_time > 1 ? o->args[1] : o->project };
    if (!t->project || !t->project[0])
        return cli_error(EXIT_USAGE, "project rollback: no project is selected, so name it; or "
                                     "give --project, or set CONFMAN_PROJECT");
    if (has_time) {
        t->field = field;
        t->value = cli_time_argument_to_unix_ms(last, arena);
    }
    if (has_time ? is_target : option_given(o, "from"))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE, "project rollback: give the time or revision to go back to, such "
                                 "as 1h, 2026-12-01T04:00:00Z or 120; or give --from BACKUP");
}

/* Has the server's code in this program read the backup. That prints its messages, and then on the
 * last line the field "backup", which this appends to the body. */
static int add_backup(const struct options *o, const struct target *t, struct buf *body,
                      struct arena *arena)
{
    static const char *const passed[] = { "seal-key", "config-file" };
    const char *argv[READER_WORDS_MAX] = { "confman",
                                           "__read-project",
                                           option_text(o, "from"),
                                           t->project,
                                           option_text_or(o, "environment", ""),
                                           option_flag(o, "secrets") ? "secrets" : "",
                                           t->field ? t->field : "",
                                           t->field ? t->value : "",
                                           "--share-file=-" };
    size_t n = 9;
    for (size_t i = 0; i < sizeof(passed) / sizeof(*passed); i++)
        if (option_given(o, passed[i]))
            argv[n++] = arena_format(arena, "--%s=%s", passed[i], option_text(o, passed[i]));
    argv[n] = option_flag(o, "backup-unencrypted") ? "--backup-unencrypted=true" : NULL;
    struct buf shares, output;
    buf_open(&shares, arena->alloc);
    buf_open(&output, arena->alloc);
    int status = option_given(o, "share-file") ? door_file(option_text(o, "share-file"), &shares)
                                               : EXIT_DONE;
    if (status == EXIT_DONE && shares.len > PROCESS_INPUT_MAX)
        status = cli_error(EXIT_USAGE, "--share-file is too long; give one share on each line");
    struct process_filter f = { PROCESS_SELF,
                                argv,
                                .input = shares.len ? buf_all(&shares) : SPAN(""),
                                .output = &output,
                                .output_max = EXTRACT_BYTES_MAX,
                                .timeout_ms = INT64_MAX };
    bool read = status == EXIT_DONE && process_run_and_capture_output(&f) == ERR_OK;
    size_t messages = output.len;
    while (read && messages && output.data[messages - 1] != '\n')
        messages--;
    if (messages)
        fwrite(output.data, 1, messages, stderr);
    if (read)
        buf_format(body, ",%.*s", SPAN_ARG(span_from(buf_all(&output), messages)));
    else if (status == EXIT_DONE)
        status = cli_error(EXIT_REFUSED, "the backup cannot be used; nothing was changed");
    buf_close_wiped(&shares);
    buf_close(&output);
    return status;
}

static int write_body(const struct options *o, struct buf *body, struct arena *arena)
{
    struct target t;
    struct jsonw w;
    int64_t revision;
    int status = read_target(o, arena, &t);
    if (status != EXIT_DONE)
        return status;
    jsonw_open(&w, body);
    jsonw_object(&w);
    jsonw_put_string(&w, "project", t.project);
    jsonw_put_string_if_set(&w, "environment", option_text(o, "environment"));
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_put_bool_if_set(&w, "secrets", option_flag(o, "secrets"));
    if (option_given(o, "from"))
        status = add_backup(o, &t, body, arena);
    else if (strcmp(t.field, "revision") == 0 && options_number(t.value, &revision))
        jsonw_put_number(&w, t.field, revision);
    else
        jsonw_put_string(&w, t.field, t.value);
    jsonw_object_end(&w);
    return status;
}

static int check_options(const struct options *o)
{
    static const char *const for_backup[] = { "seal-key", "share-file", "config-file",
                                              "backup-unencrypted" };
    for (size_t i = 0; i < sizeof(for_backup) / sizeof(*for_backup); i++)
        if (option_given(o, for_backup[i]) && !option_given(o, "from"))
            return cli_error(EXIT_USAGE, "project rollback: --%s opens a backup; add --from BACKUP",
                             for_backup[i]);
    return EXIT_DONE;
}

static void open_path(const struct options *o, bool dry_run, struct buf *path, struct arena *arena)
{
    buf_open(path, arena->alloc);
    buf_text(path, "/v1/rollback");
    path_query(path, "dry_run", dry_run ? "true" : NULL);
    path_query(path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(path, "force", option_flag(o, "force") ? "true" : NULL);
}

static int ask(const struct options *o, const json_t *preview, struct arena *arena)
{
    struct options asking = *o;
    struct cli_verb verb = *o->verb;
    long long added = jsonr_get_integer(preview, "added");
    long long deleted = jsonr_get_integer(preview, "removed");
    verb.risk =
        arena_format(arena,
                     "The project gets these values: %lld added, %lld changed, %lld "
                     "deleted.",
                     added, jsonr_get_integer(preview, "changed") - added - deleted, deleted);
    asking.verb = &verb;
    return cli_prompt_confirmation(&asking);
}

/* Shows the changes and asks. *plan then makes the server refuse any other changes. */
static int confirm(const struct options *o, struct span body, const char **plan,
                   struct arena *arena)
{
    struct options patient = *o;
    struct buf path;
    json_t *preview;
    patient.patient = true;
    open_path(o, true, &path, arena);
    path_query(&path, "as", cli_change_way(o) ? "draft" : NULL);
    path_query(&path, "parts", option_flag(o, "parts") ? "true" : NULL);
    int status = door_read(&patient, "POST", &path, body, &preview);
    if (status == EXIT_DONE && jsonr_get_integer(preview, "changed")) {
        cli_print_changes(preview);
        fflush(stdout);
        cli_print_warning(preview);
        *plan = arena_text(arena, jsonr_get_text(preview, "plan"));
        status = ask(o, preview, arena);
    }
    json_decref(preview);
    buf_close(&path);
    return status;
}

int cli_run_project_rollback(const struct options *o, struct arena *arena)
{
    struct options confirmed = *o;
    const char *plan = NULL;
    struct buf path, body;
    buf_open(&body, arena->alloc);
    open_path(o, o->dry_run, &path, arena);
    int status = check_options(o);
    if (status == EXIT_DONE)
        status = write_body(o, &body, arena);
    if (status == EXIT_DONE && !o->json && cli_needs_confirmation(o) && isatty(STDOUT_FILENO))
        status = confirm(o, buf_all(&body), &plan, arena);
    path_query(&path, "if_plan", plan);
    confirmed.previewed = plan != NULL;
    if (status == EXIT_DONE)
        status = cli_run_bulk_write(&confirmed, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}
