/* confman: the words of the command line. `server` and `etcd` run a node, `snapshot status`,
 * `restore` and `import` work on a node's files; everything else is the client. */
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include "cli/cmd/cmd.h"
#include "io/sql/sql.h"
#include "node/node.h"

static bool is_called(const char *path, const char *name)
{
    const char *slash = strrchr(path, '/');
    return strcmp(slash ? slash + 1 : path, name) == 0;
}

static bool wants_help(int argc, char **argv)
{
    for (int i = 0; i < argc; i++)
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0)
            return true;
    return false;
}

static int docs(const char *what)
{
    if (strcmp(what, "verbs") == 0)
        return cli_print_commands_tsv();
    if (strcmp(what, "requests") == 0)
        return cli_print_requests_tsv();
    if (strcmp(what, "cli") == 0)
        return cli_print_markdown_docs();
    int status = node_docs(what);
    return strcmp(what, "man") == 0 ? cli_print_man_page() : status;
}

/* Turns `help server` into `server --help`, and the same for etcd. */
static void redirect_help(int argc, char **argv)
{
    if (argc > 2 && strcmp(argv[1], "help") == 0 &&
        (strcmp(argv[2], "server") == 0 || strcmp(argv[2], "etcd") == 0)) {
        static char help[] = "--help";
        argv[1] = argv[2];
        argv[2] = help;
    }
}

static int run_offline(int argc, char **argv)
{
    int status = cli_strip_global_options(&argc, argv);
    if (status != 0)
        return status;
    if (strcmp(argv[0], "snapshot") == 0)
        return node_run_snapshot_command(argc - 1, argv + 1);
    return node_import(argc - 2, argv + 2,
                       &(struct import_source){ cli_etcd_snapshot, cli_etcd_hash });
}

int main(int argc, char **argv)
{
    if (argc > 0 && is_called(argv[0], "etcd"))
        return node_run_etcd(argc - 1, argv + 1);
    redirect_help(argc, argv);
    const char *command = argc > 1 ? argv[1] : "";
    if (strcmp(command, "etcd") == 0)
        return node_run_etcd(argc - 2, argv + 2);
    if (strcmp(command, "server") == 0)
        return node_run(argc - 2, argv + 2);
    if (strcmp(command, "__check-settings") == 0) /* for init and join */
        return node_check_settings(argc - 2, argv + 2);
    if (strcmp(command, "__check-file") == 0) /* for settings check */
        return node_check_file(argc - 2, argv + 2);
    if (argc > 3 && strcmp(argv[1], "__fetch-backup") == 0) /* for init --restore */
        return node_run_snapshot_command(argc - 1, argv + 1);
    if (argc > 7 && strcmp(argv[1], "__read-project") == 0) /* for project rollback --from */
        return node_run_snapshot_command(argc - 1, argv + 1);
    if (argc == 2 && strcmp(argv[1], "__sql") == 0)
        return sql_child_main();
    if (cli_is_offline_subcommand(argc - 1, argv + 1) && !wants_help(argc, argv))
        return run_offline(argc - 1, argv + 1);
    if (argc > 2 && strcmp(argv[1], "docs") == 0)
        return docs(argv[2]);
    return cli_run(argc - 1, argv + 1);
}
