/* `confman apply`: sends the config, flag and service changes in a file as one /v1/txn request,
 * or applies a directory. `confman plan` and `confman validate` check a directory. */
#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/directory/directory.h"
#include "cli/document.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

/* Builds the request body from the file's JSON. The change_log field is inserted before the file's
 * own fields. */
static int build_body(const struct options *o, struct span json, struct buf *out)
{
    bool list = json.len && json.data[0] == '[';
    if (!list && (!json.len || json.data[0] != '{'))
        return cli_error(EXIT_USAGE,
                         "apply: %s must have an array of changes, or an object "
                         "{\"changes\": [...]}",
                         o->args[0]);
    if (!option_text(o, "change-log")) {
        buf_span(out, json);
        return EXIT_DONE;
    }
    struct jsonw w;
    buf_text(out, "{\"change_log\":");
    jsonw_open(&w, out);
    jsonw_text(&w, span_text(option_text(o, "change-log")));
    buf_text(out, list ? ",\"changes\":" : ",");
    buf_span(out, list ? json : span_from(json, 1));
    buf_text(out, list ? "}" : "");
    return EXIT_DONE;
}

static void print_answer(const json_t *a)
{
    bool dry = jsonr_get_bool(a, "dry_run");
    size_t i, services = 0;
    json_t *s;
    cli_print_changes(a);
    json_array_foreach(json_object_get(a, "services"), i, s)
    {
        if (!jsonr_get_bool(s, "changed"))
            continue;
        printf("%s %s\n", jsonr_get_string(s, "kind"),
               terminal_escape_single_line(jsonr_get_string(s, "instance_id")));
        services++;
    }
    printf("%s: %lld", dry ? "would be changed" : "changed",
           jsonr_get_integer(a, "changed") + (long long)services);
    if (!dry)
        printf(", revision %lld", jsonr_get_integer(a, "revision"));
    putchar('\n');
}

static int send_txn(const struct options *o, struct span body, struct arena *arena)
{
    struct buf path;
    json_t *a = NULL;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/txn");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    path_query(&path, "parts", option_flag(o, "parts") ? "true" : NULL);
    struct options patient = *o;
    patient.patient = true;
    int status = cli_change_way(o) ? cli_submit_change(o, &path, body)
                                   : door_write(&patient, &path, body, o->json, &a);
    if (status == EXIT_DONE && a) {
        print_answer(a);
        cli_print_change_result_warnings(o, a);
    }
    json_decref(a);
    buf_close(&path);
    return status;
}

static int apply_file(const struct options *o, struct arena *arena)
{
    struct buf file, body;
    buf_open(&file, arena->alloc);
    buf_open(&body, arena->alloc);
    int status = cli_read_file_and_convert_to_json(o->args[0], &file);
    if (status == EXIT_DONE)
        status = build_body(o, buf_all(&file), &body);
    if (status == EXIT_DONE)
        status = directory_confine_changes(o, buf_all(&body), arena);
    if (status == EXIT_DONE)
        status = send_txn(o, buf_all(&body), arena);
    buf_close(&file);
    buf_close(&body);
    return status;
}

bool cli_is_directory(const char *path)
{
    struct stat s;
    return strcmp(path, "-") != 0 && stat(path, &s) == 0 && S_ISDIR(s.st_mode);
}

static int apply_path(const struct options *o, struct arena *arena)
{
    static const char *const for_directory[] = { "plan", "commit" };
    if (cli_is_directory(o->args[0]))
        return option_given(o, "environment")
                   ? cli_error(EXIT_USAGE, "apply: the files of a directory name their "
                                           "environments; leave out --environment")
                   : directory_run_apply_command(o, arena);
    for (size_t i = 0; i < sizeof(for_directory) / sizeof(*for_directory); i++)
        if (option_given(o, for_directory[i]))
            return cli_error(EXIT_USAGE, "apply: --%s needs a directory, and %s is not one",
                             for_directory[i], o->args[0]);
    return apply_file(o, arena);
}

/* Runs `confman apply`. A failure to write the output does not change the exit status, which must
 * report what happened to the cluster. */
static int run_apply(const struct options *o, struct arena *arena)
{
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
    int status = apply_path(o, arena);
    if (o->dry_run || (fflush(stdout) == 0 && !ferror(stdout)))
        return status;
    clearerr(stdout);
    if (status == EXIT_DONE)
        cli_error(status, "warning: apply has succeeded, but standard output cannot be written");
    return status;
}

/* ---- confman apply, plan and validate ---- */

static const struct cli_option opt_commit = {
    "commit", OPTION_TEXT, "ID",
    .text = "the commit of DIR, for the change log (default: GITHUB_SHA or CI_COMMIT_SHA)"
};
static const struct cli_option opt_plan = {
    "plan", OPTION_TEXT, "FILE", .text = "apply DIR only if this saved plan is still current"
};
static const struct cli_option opt_prune = {
    "prune", OPTION_FLAG,
    .text = "delete everything that DIR owns and no file defines, even what others have added"
};
static const struct cli_option opt_out = { "out", OPTION_TEXT, "FILE",
                                           .text = "save the plan, for confman apply --plan" };
static const struct cli_option opt_markdown = { "markdown", OPTION_FLAG,
                                                .text = "print Markdown, for a pull request" };

static const struct cli_verb apply_verbs[] = {
    { "FILE|DIR|-", VERB_WRITES, run_apply,
      .options = { &opt_environment, &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force,
                   &opt_now, &opt_commit, &opt_plan, &opt_prune, &opt_draft, &opt_rollout,
                   &opt_wait, &opt_watch, &opt_parts, &opt_emergency },
      .names = { .kind = NAMES_FULL } },
    { 0 },
};

const struct cli_command apply_command = {
    .name = "apply",
    .group = GROUP_CONFIGS,
    .summary = "apply a file of changes, or a directory",
    .text = "apply the changes in a JSON or YAML file as one transaction, like POST /v1/txn. The "
            "file can change configs, flags, schemas, references to secrets, and service "
            "instances. With "
            "DIR, make the cluster match that directory (docs/configs/directory.md), in one "
            "revision apart from roles, members and quotas. The exit status is 5 if some of those "
            "remain, or if the outcome is unknown; repeating the command is safe",
    .example = "confman apply release-7.json --change-log 'release 7' --dry-run",
    .verbs = apply_verbs,
};

static const struct cli_verb plan_verbs[] = {
    { "DIR", VERB_READS, directory_run_plan_command,
      .options = { &opt_out, &opt_markdown, &opt_commit, &opt_change_log, &opt_confirm, &opt_force,
                   &opt_prune, &opt_parts },
      .names = { .kind = NAMES_FULL } },
    { 0 },
};

const struct cli_command plan_command = {
    .name = "plan",
    .group = GROUP_CONFIGS,
    .summary = "show how the cluster differs from a directory",
    .text = "show and check what confman apply DIR would change (docs/configs/directory.md). The "
            "exit status is 0 if the cluster matches the directory, and 4 if it does not",
    .example = "confman plan config/ --out plan.json",
    .verbs = plan_verbs,
};

static const struct cli_verb validate_verbs[] = {
    { "DIR", VERB_READS, .run = directory_run_validate_command },
    { 0 },
};

const struct cli_command validate_command = {
    .name = "validate",
    .group = GROUP_CONFIGS,
    .summary = "check a directory without a server",
    .text =
        "check the files of a directory (docs/configs/directory.md). The command checks syntax, "
        "definitions and references, and validates configs against the directory's schemas",
    .example = "confman validate config/",
    .verbs = validate_verbs,
    .local = true,
};
