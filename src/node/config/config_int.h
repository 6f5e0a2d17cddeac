/* config_int: what the files of this room share. */
#pragma once
#include "base/buf.h"
#include "node/config/config.h"
#include "api/etcd/etcd.h"
#include "api/flagd/flagd.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/serve/serve.h"

enum {
    AUDIT_LOOK_BYTES_MAX = 64 << 20, /* that one question looks through */
    AUDIT_SEARCHES_MAX = 8,          /* at a time */
};

struct audit_search;

struct audit {
    struct job job;
    struct node *node;
    struct worker *worker;
    struct buf lines;   /* the loop's */
    struct buf writing; /* the worker's while it is busy */
    struct file *file;  /* the worker's; NULL: to be opened */
    uint64_t size;
    uint64_t bytes_max;
    int files;
    enum err err;
    int64_t nobody_ms; /* a second since then: */
    int nobody_lines;
    bool busy, failed;
    bool reopen_wanted; /* the loop's */
    bool reopening;     /* the job that is on its way reopens the file instead of writing */
    struct audit_search *asked; /* not yet on their way */
    size_t searches;            /* those and the others */
    char why[256];
    char path[PARAM_TEXT_MAX];
};

/* Nothing waits to be written: the worker may look. */
void audit_search_turn(struct audit *a);

struct batches;

struct pace {
    uint64_t own, others; /* requests about large changes; all the others, when last counted */
    int64_t busy_ms;      /* until then others count as being served */
};

struct config {
    struct batches *batches;
    struct pace pace;
    struct audit *audit; /* NULL: none is asked for */
    struct alloc flag_alloc;
    struct flagsets *flags;
    struct schemas *schemas;
    struct rollout_index *rollouts;
    struct links *links;
    int64_t tidied_ms, tidied; /* when, and at which revision, old drafts were looked for */
    int64_t schedule_ms;       /* drafts that are due are not looked for before this */
};

/* ---- asker.c ---- */

struct asker {
    struct node *node;
    struct span author;
};

/* Both name the user in the request. The context is a struct asker. */
enum err asker_permits(void *context, struct request *r);
enum err asker_permits_user(void *context, struct span user, struct request *r);

/* ---- audit.c ---- */

bool audit_open(struct node *n);  /* false: it cannot be opened, and why is in the log */
void audit_close(struct node *n); /* writes what waits */
void audit_turn(struct node *n);

/* ---- schedule.c ---- */

void schedule_sweep(struct node *n); /* drafts that are due, when this node leads */
void schedule_tidy(struct node *n);  /* those that are done, likewise */
