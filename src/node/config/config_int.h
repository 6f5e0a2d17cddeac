/* config_int: internals of the config module. */
#pragma once
#include "base/buf.h"
#include "node/config/config.h"
#include "api/etcd/etcd.h"
#include "api/flagd/flagd.h"
#include "api/rest/config/list_tag.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/call.h"

enum {
    AUDIT_LOOK_BYTES_MAX = 64 << 20, /* bytes scanned by one search */
    AUDIT_SEARCHES_MAX = 8,          /* concurrent searches */
};

struct audit_search;

struct audit {
    struct job job;
    struct node *node;
    struct worker *worker;
    struct buf lines; /* Log lines not yet handed to the writer thread; owned by the event loop. */
    /* Log lines being written; owned by the writer thread while `busy` is set. */
    struct buf writing;
    struct file *file; /* owned by the worker; NULL if it must be opened */
    uint64_t size;
    uint64_t bytes_max;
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
    /* True if the log file should be reopened. Only the event loop accesses this field. */
    bool reopen_wanted;
    bool reopening;             /* the pending job reopens the file instead of writing */
    struct audit_search *asked; /* searches not yet submitted to the worker */
    size_t searches;            /* queued and running searches */
    char why[256];
    char path[PARAM_TEXT_MAX];
};

/* Hands the queued audit log searches to the writer thread. Call it after all pending log lines
 * have been handed over, so that the searches see them. */
void audit_submit_searches(struct audit *a);

struct batches;

struct pace {
    /* Request counts that show whether other clients are active during a bulk write, such as an
     * import. `own` counts the requests made by bulk writes. `others` counts all remaining
     * requests, as of the last check. */
    uint64_t own, others;
    /* Bulk writes, such as large imports, slow down while other clients send requests. Those
     * clients count as active until this time. */
    int64_t busy_ms;
};

struct draft_scheduler {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    struct buf
        cursor;       /* The key at which the scan for due drafts continues; empty between scans. */
    int64_t retry_ms; /* Earliest time of the next scan. */
    /* If the pending proposal marks its draft as failed, the fields of the warning to log once it
     * commits. Otherwise empty. */
    struct buf failure;
};

struct config {
    struct config_list_tags list_tags;
    uint64_t changes; /* number of store changes so far that can affect a list of configs */
    struct batches *batches;
    struct pace pace;
    struct audit *audit; /* NULL if the audit log is off */
    struct alloc flag_alloc;
    struct flagsets *flags;
    struct schemas *schemas;
    struct rollout_index *rollouts;
    struct links *links;
    /* Time and store revision of the last scan for drafts that are past their retention. */
    int64_t tidied_ms, tidied;
    int64_t legacy_retry_ms; /* earliest time of the next attempt to list the legacy environments */
    struct draft_scheduler scheduler;
};

/* ---- as_author.c ---- */

struct change_author {
    struct node *node;
    struct span author;
};

/* Both functions check that a user is allowed to make the request, and set r->author to that user.
 * The first checks the author in `context`, and the second checks `user`. In both, `context` points
 * to a struct change_author. */
enum err authorize_request_as_change_author(void *context, struct request *r);
enum err authorize_request_as_user(void *context, struct span user, struct request *r);
/* Returns the callbacks that validate a write on the author's behalf. They point to `author`. */
struct config_callbacks config_make_callbacks_to_validate_as_author(struct change_author *author);

/* ---- audit.c ---- */

bool audit_open(struct node *n);  /* false, with the reason logged, if the file cannot be opened */
void audit_close(struct node *n); /* flushes the pending lines */
void audit_submit_pending_lines(struct node *n);

/* ---- schedule.c ---- */

void schedule_publish_due_drafts(struct node *n); /* on the leader, starts a scan for due drafts */
/* Proposes the next due draft, if a scan for due drafts is running. */
void schedule_publish_next_draft(struct node *n);
void schedule_remove_old_drafts(struct node *n); /* on the leader, removes old drafts */
