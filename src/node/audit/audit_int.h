/* audit_int: the state of the audit log's file and of its searches. */
#pragma once
#include "base/vec.h"
#include "base/buf.h"
#include "base/vec.h"
#include "io/file/outlet.h"
#include "io/thread/thread.h"
#include "node/audit/audit.h"
#include "node/host/host.h"
#include "node/params/slog.h"

enum {
    AUDIT_WAIT_MS = 250,             /* limit of `waited_ms` */
    AUDIT_SEARCHES_MAX = 8,          /* concurrent searches */
    AUDIT_FOUND_BYTES_MAX = 2 << 20, /* A member's search ends early with so many matches. */
    AUDIT_MEMBER_WAIT_MS = 8000,     /* for the result of another member */
};

struct audit_search;
struct peer_frame;

struct audit {
    struct job job;
    struct node *node;
    /* `searcher` is `worker`, so that a search sees all earlier lines. With --audit-required it is
     * `search_pool`, because then no write may wait for a search. */
    struct worker *worker, *searcher, *search_pool;
    int64_t waited_ms; /* how long audit_flush has blocked the event loop in this iteration */
    struct buf lines;  /* Log lines not yet handed to the writer thread; owned by the event loop. */
    /* Log lines being written; owned by the writer thread while `busy` is set. */
    struct buf writing;
    size_t sent;      /* bytes of `writing` that have been written */
    int64_t retry_ms; /* when to try the rest again after an error */
    bool streams;     /* The lines go to `outlet`, and not to `file`. */
    struct outlet outlet;
    struct file *file; /* owned by the worker; NULL if it must be opened */
    uint64_t size;
    uint64_t bytes_max; /* These two settings are copied for the worker while it has no job. */
    int files;
    enum err err;
    /* Rate-limits the log lines about unauthenticated callers. `nobody_lines` counts them in the
     * one-second window that began at `nobody_ms`. */
    int64_t nobody_ms;
    int nobody_lines;
    /* Audit records of proposed writes, oldest first. Their outcome is not known yet, and they have
     * not been written to the audit log. */
    struct audit_note *pending, **pending_end;
    struct loop_timer slow_timer; /* logs the proposals that have been pending for too long */
    bool busy, failed;
    bool is_searched; /* A search may run during the pending job. */
    /* True if the log file should be reopened. Only the event loop accesses this field. */
    bool reopen_wanted;
    bool reopening;             /* the pending job reopens the file instead of writing */
    struct audit_search *asked; /* searches not yet submitted to the worker */
    size_t searches;            /* queued and running searches */
    bool closing;
    char why[256];
    char path[PARAM_TEXT_MAX];
};

/* Hands the queued audit log searches to their thread. Call it after all pending log lines
 * have been handed over, so that the searches see them. */
void audit_submit_searches(struct audit *a);
void audit_log_slow_writes(void *audit);
/* Like audit_start_search, for this member's log alone. The result has at most one entry in
 * `missing`, which names no member. Also fails with ERR_AUDIT_OFF or ERR_AUDIT_STREAM. */
enum err audit_search_own_log(struct node *n, const struct audit_query *query, audit_done *done,
                              void *context) MUST_CHECK;

/* ---- members.c ---- */

bool audit_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void audit_stop_waiting_for_members(struct node *n);

/* ---- files.c ---- */

struct audit_file {
    const char *path, *name;
    long number; /* 0 for the current file, and for one with a date */
    bool is_dated, is_compressed;
    struct span begins; /* the time of its first record; empty if that cannot be read */
    struct span place;  /* what it is sorted by: `begins`, or else the time of its last change */
};
struct audit_files {
    struct audit_file *items;
    size_t n, cap;
};
/* Appends the current file, and then the rotated ones, newest first. `out` is a VEC on the arena's
 * allocator. Returns false if the folder cannot be listed. */
bool audit_list_files(const char *path, struct arena *arena, struct audit_files *out);
