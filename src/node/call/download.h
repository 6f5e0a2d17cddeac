/* download: streams a checkpoint that contains everything this node had applied at the time of the
 * request, as fast as the client reads. GET /v1/snapshot gets the file as it is;
 * Maintenance.Snapshot gets it converted to etcd's database format. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct call;
struct checkpoint_readers;
struct node;

enum {
    DOWNLOADS_MAX = 8, /* concurrent downloads; more are refused */
    EXPORTS_MAX = 2,   /* concurrent downloads in etcd's format, which needs memory */
    DOWNLOAD_PIECE_BYTES = 256 << 10, /* size of one disk read */
    DOWNLOAD_BLOB_BYTES = 32 << 10,   /* size of one message (etcd v3rpc/maintenance.go) */
};

/* Returns false if there are too many downloads or the node has no state yet. */
bool download_begin(struct node *n, struct call *call);
struct storage_source;
/* Opens an up-to-date checkpoint for an internal consumer, such as scheduled backups. The callback
 * owns the source, which is NULL on failure. */
typedef void download_source_callback(struct node *n, struct storage_source *source);
void download_open_checkpoint(struct node *n, download_source_callback *on_opened);
void download_close(struct node *n);
extern const struct checkpoint_readers downloads; /* registered by calls_subsystem */
