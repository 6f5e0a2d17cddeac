/* process: other processes: started, ended, waited for; and what this one uses. */
#pragma once
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/vec.h"

/* Starts this very program with other words (ended by NULL), its output going to the file. It is
 * ended when we are. *id: of the process. ERR_IO. */
enum err process_start(char *const argv[], const char *log_path, int *id) MUST_CHECK;
/* A copy of this one, to do something beside it; its exit status is what run gives. It is ended
 * when we are. ERR_IO. */
enum err process_fork(int (*run)(void *context), void *context, int *id) MUST_CHECK;
/* A command of the user's, found by PATH, with our own input and output. ERR_IO: no process could
 * be made; a command that cannot be run says so, and ends with status 127 (126: it is there). */
enum err process_run(char *const argv[], int *id) MUST_CHECK;
void process_catch_stop(void); /* SIGINT and SIGTERM are for process_wait from now on */
/* True if SIGINT or SIGTERM was caught, and process_wait has not reported it yet. */
bool process_stop_was_requested(void);
void process_end(int id); /* asks it to stop (SIGTERM) */
/* Makes a child ignore SIGINT and SIGTERM, which a service manager sends to all processes of a
 * service. Only process_end_helper and the exit of its parent end it then. */
void process_become_helper(void);
void process_end_helper(int id);
/* This process ends (SIGALRM) when loop_lasting_ms says so much, whatever it is waiting for; asked
 * again, that time holds. */
void process_end_at(int64_t lasting_ms);
/* Waits for any of those started to end: its id, and in *status its exit status, or 128 and the
 * signal's number; 0: SIGINT or SIGTERM came for us; -1: none is left.
 * The process must have no other thread that accepts signals. */
int process_wait(int *status);

/* ---- signals of a server ---- */

/* From now on SIGHUP, SIGUSR1 and SIGUSR2 stay pending until process_read_signalfd reads them, and
 * SIGPIPE and SIGXFSZ only make the write fail. Call it before any thread is started. */
void process_block_signals(void);
int process_open_signalfd(void);   /* a descriptor that is readable while one is pending */
int process_read_signalfd(int fd); /* the number of the next pending one, or 0 */

/* ---- to look after a command with other work beside it ---- */

void process_adopt_orphans(void); /* those of our descendants become our children */
/* From now on SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 and SIGUSR2 come by the returned
 * descriptor, and orphans are adopted. With `all`, so does every other signal that can be passed on
 * to a command. -1: no descriptor is to be had. */
int process_signals(bool all);
/* Call after SIGCHLD. If job control has suspended the command, suspends this process too, so that
 * the shell notices. */
void process_follow_suspension(int command);
/* False: none any more. *typed: the terminal sent it, so the command has it too. *ended: it is
 * SIGCHLD. */
bool process_signal_next(int fd, int *number, bool *typed, bool *ended);
/* Like process_signal_next. *sender is the process that sent the signal, or 0. */
bool process_signal_next_from(int fd, int *number, bool *typed, bool *ended, int *sender);
int process_signal_of(const char *name); /* "HUP", "SIGHUP" or "1"; 0: there is none */
/* As process_run, with this environment (ended by NULL); it is ended when we are. */
enum err process_spawn(char *const argv[], char *const environment[], int *id) MUST_CHECK;
/* False: nobody has ended. *status as of process_wait. */
bool process_reap(int *id, int *status);
void process_send(int id, int number);
void process_kill(int id);

/* The start time tells a process from a later one with the same ID. */
struct process_id {
    int id;
    long long started;
};
struct process_group {
    struct alloc alloc;
    VEC(struct process_id) inherited; /* our descendants at the time of process_group_open */
};
void process_group_open(struct process_group *g); /* before the first process_spawn */
void process_group_close(struct process_group *g);
/* Signals a command of process_spawn, if it is still running, and those of our descendants that are
 * in its process group and are not inherited. Returns how many processes were reached; signal 0
 * only counts them. */
int process_send_signal_to_group(struct process_group *g, int command, bool running, int number);
/* Like process_send_signal_to_group, for all descendants but daemons, which have their own session.
 * `command` is 0 once it has been reaped. */
int process_send_signal_to_session(struct process_group *g, int command, int number);
/* Signals a command of process_spawn that has not been reaped, and its descendants. A daemon that
 * it has started is no longer its descendant. */
void process_send_signal_to_tree(int command, int number);

/* ---- a program that is asked something ---- */

/* Runs the file argv[0] in a process group of its own. Both arrays end with NULL. *output is a
 * non-blocking pipe with the standard output and error, and *ended becomes readable at the exit.
 * The caller must close both. On ERR_IO, `why` (PROCESS_WHY_MAX bytes) receives the reason. */
enum { PROCESS_WHY_MAX = 200 };
enum err process_script_start(const char *const argv[], char *const environment[], int *id,
                              int *output, int *ended, char *why) MUST_CHECK;
/* Bytes; 0: there will be no more; -1: none now. */
long process_script_read_output(int output, void *data, size_t len);
/* Ends what is left of the group, and waits for it. Its exit status as of process_wait. */
int process_script_kill_and_wait(int id);
/* The same for an event loop, which must not wait for a program that cannot be killed, such as one
 * under sudo. That is reaped by a later process_script_start, which must come from the same
 * thread. */
void process_script_kill_nowait(int id);

#define PROCESS_SELF "/proc/self/exe"

/* Starts a copy of this program. Its standard input is a socket whose other end is *talk; both its
 * outputs come by *output. Neither blocks, and both are the caller's to close.
 * process_script_kill_and_wait ends it. ERR_IO: why, PROCESS_WHY_MAX bytes. */
enum err process_spawn_self(const char *const argv[], int *id, int *talk, int *output,
                            char *why) MUST_CHECK;

/* A program that turns a short input into an output. */
struct process_filter {
    const char *path;
    const char *const *argv;
    char *const *environment; /* NULL: that of this process */
    struct span input;        /* at most PROCESS_INPUT_MAX bytes */
    struct buf *output;
    size_t output_max; /* 0: the output is discarded */
    int64_t timeout_ms;
    const atomic_bool *stop;       /* true: give up; may be NULL */
    char why[2 * PROCESS_WHY_MAX]; /* with the beginning of its standard error */
    int status;                    /* as of process_wait */
};
enum { PROCESS_INPUT_MAX = 16 << 10 };
/* Waits for it. ERR_IO: it did not start, failed, wrote too much or took too long. */
enum err process_run_and_capture_output(struct process_filter *f) MUST_CHECK;
/* For such a program: it is killed when the process that started it and reads its output ends. */
void process_end_with_reader(void);

/* Whether the file system that path is to be on keeps its files in memory alone. */
bool process_in_memory(const char *path);

/* Tells whoever started us, if it wants to hear (systemd's NOTIFY_SOCKET): "READY=1", "STOPPING=1"
 * (sd_notify(3)). */
void process_notify(const char *state);

/* Locks a name within this network namespace until *fd is closed. Returns false if another process
 * holds it. *fd is -1 then, and also if the system offers no such lock. */
bool process_lock_name(const char *name, int *fd);
/* Has the heap keep what a large answer gave back, to be used for the next: else every such answer
 * gets fresh pages from the system and zeroes them. For a process that serves. */
void process_keep_memory(void);

/* Grows the kernel's descriptor table to count entries, if possible. Call it before any thread
 * starts: with threads, each doubling of the table blocks the caller for 10 ms or more. */
void process_reserve_descriptors(int count);
/* Gives the free pages of the heap back to the system. Takes long: not while clients wait. */
void process_return_memory(void);

/* How much more memory can be had before the system, or the limit of the control group we run in,
 * ends a process for it; file caches count as free. -1: it cannot be found out. */
int64_t process_available_memory(void);
/* How many it may use at once, by its affinity and the quota of its control group; at least 1. */
int process_cpu_count(void);

struct process_usage {
    int64_t resident_bytes, virtual_bytes;
    int64_t descriptors, descriptors_max;
    double cpu_seconds;
};
/* What cannot be found out is 0. */
void process_usage(struct process_usage *out);
