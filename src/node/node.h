/* node: one server: connections, calls, the pump that takes writes through raft and the disk,
 * upkeep. */
#pragma once
#include <stdint.h>

/* `confman server ...`: argv without the program's name and that word. Runs until SIGTERM or
 * SIGINT; the exit status of the process: 0 stopped cleanly, 1 could not start or go on, 2 wrong
 * parameters. */
int node_run(int argc, char **argv);

/* Reads the parameters as node_run does, and starts nothing. Returns 0, or prints the problem and
 * returns 2. */
int node_check_settings(int argc, char **argv);
/* The same for the file of a member that may be running. Prints one line of JSON: the problem, or
 * the file's settings and the warnings. */
int node_check_file(int argc, char **argv);

/* `confman etcd ...`, or started by the name etcd: argv without those words. As node_run; 1 also
 * when the flags do not fit one another, as etcd has it. */
int node_run_etcd(int argc, char **argv);

/* `confman snapshot status|verify|restore|list`, with parameters of the server: argv from that verb
 * on. Returns the exit status, which `confman help snapshot verify` explains.
 *
 * `__fetch-backup FILE TARGET` writes the plaintext of a remote or encrypted backup to TARGET, and
 * does nothing for other files. It prints all messages on standard output. */
int node_run_snapshot_command(int argc, char **argv);

/* How a live etcd is asked; main.c gives what the client has for it (cli/cmd/cmd.h). */
struct import_source {
    int (*snapshot)(int argc, char **argv, const char *path);
    int (*hash)(int argc, char **argv, int64_t revision, uint32_t *hash, int64_t *compacted);
};

/* `confman import etcd`, where from, and parameters of the server: argv from behind "etcd". 0; 1:
 * refused; 2: wrong usage; or what source says. */
int node_import(int argc, char **argv, const struct import_source *source);

/* docs/reference and the man page, on standard output: "parameters", "metrics", "man". 2:
 * unknown. */
int node_docs(const char *what);
