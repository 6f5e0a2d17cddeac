/* Handles the global options of the offline commands: `snapshot status`, `snapshot verify`,
 * `snapshot restore`, `snapshot list` and `import etcd`. main.c passes them to the server's code.
 * They accept the server's parameters, so the CLI's table-driven parser cannot parse them. */
#include <string.h>
#include "cli/cmd/cmd.h"
#include "cli/message.h"

/* The global options that have a counterpart in `import etcd` for connecting to the source etcd.
 * For example, --cacert corresponds to --source-cacert. */
static const char source_options[] =
    "cacert cert key insecure-skip-tls-verify user password-file token timeout";

/* Returns how many words the global option at the start of `argv` takes up, or 0 if `argv` does not
 * start with one. */
static int global_length(int argc, char **argv)
{
    const char *name = option_name_from_arg(argv[0]);
    if (space_separated_list_contains("-ojson -otable", argv[0]))
        return 1;
    if (!name ||
        !(space_separated_list_contains(source_options, name) ||
          space_separated_list_contains("endpoint context output json session consistency", name)))
        return 0;
    bool is_flag = option_lookup(&status_command, name)->type == OPTION_FLAG;
    return is_flag || strchr(argv[0], '=') || argc == 1 ? 1 : 2;
}

bool cli_is_offline_subcommand(int argc, char **argv)
{
    const char *words[3];
    int n = 0;
    for (int i = 0; i < argc && n < 3;) {
        int length = global_length(argc - i, argv + i);
        if (!length)
            words[n++] = argv[i];
        i += length ? length : 1;
    }
    if (n >= 2 && strcmp(words[0], "snapshot") == 0)
        return space_separated_list_contains("status verify restore list", words[1]);
    return n == 3 && strcmp(words[0], "import") == 0 && strcmp(words[1], "etcd") == 0;
}

static bool has_live_source(int argc, char **argv)
{
    for (int i = 0; i < argc; i++)
        if (strncmp(argv[i], "--from-endpoint", strlen("--from-endpoint")) == 0)
            return true;
    return false;
}

static int check_global(int length, char **words, bool live_source, bool *json)
{
    struct options o;
    int status = options_parse(&status_command, length, words, &o);
    const char *name = option_name_from_arg(words[0]);
    if (status != EXIT_DONE)
        return status;
    *json = *json || o.json;
    /* Accept the options that choose the output format. `name` is NULL for "-ojson". */
    if (!name || space_separated_list_contains("output json", name))
        return EXIT_DONE;
    if (live_source && space_separated_list_contains(source_options, name))
        return cli_error(EXIT_USAGE, "import etcd does not support --%s; use --source-%s", name,
                         name);
    return cli_error(EXIT_DONE,
                     "warning: --%s has no effect: this command does not contact a confman server",
                     name);
}

/* Moves the file argument of `snapshot VERB` in front of the options, where the server's parser
 * expects it. To find that argument, it assumes that every option has a value unless it is declared
 * as a boolean flag. */
static void put_file_first(int argc, char **argv)
{
    for (int i = 2; i < argc; i++) {
        char *word = argv[i];
        if (strncmp(word, "--", 2) != 0) {
            memmove(argv + 3, argv + 2, (size_t)(i - 2) * sizeof(*argv));
            argv[2] = word;
            return;
        }
        const struct cli_option *option = command_find_option(&snapshot_command, word + 2);
        if (!strchr(word, '=') && !(option && option->type == OPTION_FLAG))
            i++;
    }
}

int cli_strip_global_options(int *argc, char **argv)
{
    static char json_option[] = "--json";
    bool json = false, live_source = has_live_source(*argc, argv);
    int n = 0;
    for (int i = 0; i < *argc;) {
        int length = global_length(*argc - i, argv + i);
        int status = length ? check_global(length, argv + i, live_source, &json) : EXIT_DONE;
        if (status != EXIT_DONE)
            return status;
        if (!length)
            argv[n++] = argv[i];
        i += length ? length : 1;
    }
    if (json && !space_separated_list_contains("status list", argv[1]))
        return cli_error(EXIT_USAGE, "%s %s has no JSON output; nothing was done", argv[0],
                         argv[1]);
    if (strcmp(argv[0], "snapshot") == 0)
        put_file_first(n, argv);
    if (json)
        argv[n++] = json_option;
    argv[n] = NULL;
    *argc = n;
    return EXIT_DONE;
}
