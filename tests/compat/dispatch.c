/* Stands in for confman in a test suite that knows one binary, so that the server and the command
 * line can be of different releases. The macros SERVER and CLIENT are the paths of the two. A shell
 * script would not do, because it changes the environment and the program's name. */
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#ifndef SERVER
#define SERVER "confman-server"
#define CLIENT "confman-client"
#endif

static bool has_words(char **argv, const char *first, const char *second)
{
    for (; argv[0] && argv[1]; argv++)
        if (strcmp(argv[0], first) == 0 && strcmp(argv[1], second) == 0)
            return true;
    return false;
}

/* Returns true for a command that starts a server, or that reads or writes a server's files. */
static bool is_for_server(char **argv)
{
    static const char *const commands[] = { "server", "etcd", "cluster", "init", "join" };
    const char *slash = strrchr(argv[0], '/');
    if (strcmp(slash ? slash + 1 : argv[0], "etcd") == 0)
        return true;
    for (size_t i = 0; argv[1] && i < sizeof commands / sizeof *commands; i++)
        if (strcmp(argv[1], commands[i]) == 0)
            return true;
    return has_words(argv, "snapshot", "status") || has_words(argv, "snapshot", "verify") ||
           has_words(argv, "snapshot", "restore");
}

int main(int argc, char **argv)
{
    const char *program = argc > 0 && is_for_server(argv) ? SERVER : CLIENT;
    execv(program, argv);
    perror(program);
    return 127;
}
