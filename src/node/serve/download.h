/* download: the file of a checkpoint that has everything this node had applied when it was asked,
 * read piece by piece as fast as the client takes it: as it is for GET /v1/snapshot, as etcd's
 * database for Maintenance.Snapshot. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct call;
struct checkpoint_readers;
struct node;

enum {
    DOWNLOADS_MAX = 8,                /* at once; more are refused */
    EXPORTS_MAX = 2,                  /* of them as etcd's database, which takes memory */
    DOWNLOAD_PIECE_BYTES = 256 << 10, /* read at once */
    DOWNLOAD_BLOB_BYTES = 32 << 10,   /* in one message (etcd v3rpc/maintenance.go) */
};

/* False: too many already, or there is no state yet. */
bool download_begin(struct node *n, struct call *call);
/* The same file for a part of the node, which then owns the source. NULL: there is none. */
struct storage_source;
typedef void download_take(struct node *n, struct storage_source *source);
void download_borrow(struct node *n, download_take *take);
void download_close(struct node *n);
extern const struct checkpoint_readers downloads; /* for the part */
