/* `confman export`: prints configs as a file, or writes all objects to a directory. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/directory/directory.h"
#include "cli/door.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"

static int put_out(void *context, struct span s)
{
    *(size_t *)context += s.len;
    cli_warn_of_unportable_variables(s);
    return write_bytes(s) ? EXIT_DONE
                          : cli_error(EXIT_REFUSED, "standard output cannot be written");
}

static int run_export(const struct options *o, struct arena *arena)
{
    const char *format = option_text_or(o, "format", o->json ? "json" : "yaml");
    struct buf path;
    if (option_given(o, "dir"))
        return directory_run_export_command(o, arena);
    if (option_given(o, "kinds"))
        return cli_error(EXIT_USAGE, "export: --kinds needs --dir");
    if (o->json && strcmp(format, "json") != 0)
        return cli_error(EXIT_USAGE, "--output json and --format %s exclude each other", format);
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/export");
    path_query(&path, "format", format);
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "own", option_flag(o, "inherited") ? "false" : NULL);
    path_number(&path, "revision", option_number(o, "revision"));
    buf_u8(&path, 0);
    size_t size = 0;
    struct client *c = client_borrow(o);
    int status = c ? client_download(c, (const char *)path.data, put_out, &size) : EXIT_UNREACHABLE;
    if (status == EXIT_DONE && size <= strlen("{}\n"))
        cli_explain_empty_result(o, "nothing found; check the prefix and --environment");
    if (c)
        client_release(c);
    buf_close(&path);
    return status;
}

/* ---- confman export ---- */

static const struct cli_option opt_format = { "format", OPTION_TEXT, "yaml|json|env",
                                              .text = "the output format (default: yaml)" };
static const struct cli_option opt_dir = { "dir", OPTION_TEXT, "DIR",
                                           .text =
                                               "write a new directory for confman plan and apply",
                                           .excludes = "format inherited revision" };
static const struct cli_option opt_kinds = {
    "kinds", OPTION_TEXT, "KIND,...", .text = "with --dir: only these kinds, such as configs,flags"
};

static const struct cli_verb export_verbs[] = {
    { "[PREFIX]", VERB_READS, run_export, .names = { NAMES_CONFIG, .arg = 0, .or_all = true },
      .options = { &opt_format, &opt_environment, &opt_inherited, &opt_revision, &opt_dir,
                   &opt_kinds } },
    { 0 },
};

const struct cli_command export_command = {
    .name = "export",
    .group = GROUP_CONFIGS,
    .summary = "write configs to a file, or all objects to a directory",
    .text = "print configs as YAML, JSON or NAME=\"value\" lines; the prefix is removed from their "
            "names. With --dir, write environments, configs, flags, schemas, guards, roles, "
            "policies, quotas and projects as a directory (docs/configs/directory.md). With a "
            "project, the directory has only its configs, flags and schemas",
    .example = "confman export app/ --environment prod > app.yaml",
    .verbs = export_verbs,
};
