/* etcd: the etcd v3 gRPC door, as pure translation: message -> struct request, struct reply ->
 * message.
 *
 * What the newest etcd API says and what its clients compare (error texts, codes, field by
 * field) is the contract; its methods stand in api/grpc's table. Streams and flow are the node's
 * business; this folder knows only what one message means. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/grpc/grpc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/deferred.h"
#include "base/err.h"
#include "base/span.h"
#include "core/machine/machine.h"
#include "core/watch/watch.h"

/* Who answers; goes into every response header. */
struct etcd_header {
    uint64_t cluster_id, member_id, term;
};

/* One message of a call. Spans of *out point into message and arena. ERR_MESSAGE_MALFORMED for
 * bytes that are not protobuf; etcd's own refusals (empty key...) come from request_check, not
 * from here. A Txn is nested at most ETCD_TXN_DEPTH_MAX deep: ERR_TOO_MANY_OPS beyond. */
enum { ETCD_TXN_DEPTH_MAX = 16 };
enum err etcd_decode(const struct grpc_method *method, struct span message, struct arena *arena,
                     struct request *out) MUST_CHECK;

/* The response message (without the gRPC prefix) of a reply whose err is OK. Temporary memory comes
 * from arena. For KEEP_ALIVE: reply type REQUEST_LEASE_RENEW, TTL 0 says the lease is gone. */
void etcd_encode(const struct grpc_method *method, const struct etcd_header *header,
                 const struct reply *reply, struct arena *arena, struct buf *out);

/* ---- KV.RangeStream ---- */

/* One message of the answer: header, more and count stand in the last one alone, so that all merged
 * are the answer to the same Range (etcd v3_server.go rangeStream). */
struct etcd_range_piece {
    const struct kv_version *const *items;
    size_t n;
    bool keys_only, last, more;
    int64_t count, revision; /* of the last; revision: that all were read at */
};
void etcd_range_piece(const struct etcd_header *header, const struct etcd_range_piece *piece,
                      struct arena *arena, struct buf *out);

/* ---- a long range in parts ----
 *
 * Head, pairs in order, tail: together they are the bytes that etcd_encode gives. In a transaction,
 * its own head comes first, and each range has another one, which tells how long it is. */
size_t etcd_kvs_encoded_size(const struct kv_version *const *items, size_t n, bool keys_only);
void etcd_encode_kvs(const struct kv_version *const *items, size_t n, bool keys_only,
                     struct buf *out);
void etcd_encode_range_header(const struct etcd_header *header, int64_t revision, struct buf *out);
void etcd_encode_range_trailer(const struct kv_range_result *r, struct buf *out);
void etcd_encode_txn_header(const struct etcd_header *header, int64_t revision, bool succeeded,
                            struct buf *out);
void etcd_encode_txn_range_header(int64_t revision, const struct kv_range_result *r, size_t pairs,
                                  struct buf *out);

/* The answer to one message of an GRPC_REFLECTION. ERR_MESSAGE_MALFORMED. */
enum err etcd_reflect(struct span message, struct arena *arena, struct buf *out) MUST_CHECK;

/* Returns the key if the bytes look like a framed gRPC message that reads one key, and otherwise an
 * empty span. It is a guess, for prefetching. */
struct span etcd_peek_read_key(struct span framed);

/* True if every request of this method changes state. Logins do not count. */
bool etcd_method_always_writes(const struct grpc_method *m);

/* The gRPC status of an error: code and message as etcd's clients expect them. */
int etcd_status(enum err e, const char **text);
/* The text of etcd's gRPC library, which Kubernetes and others look for. */
#define ETCD_MESSAGE_TOO_LARGE "grpc: received message larger than max"

/* ---- watch responses; revision goes into the header ---- */

void etcd_watch_created(const struct etcd_header *h, int64_t revision, int64_t id, struct buf *out);

/* compact_revision not 0: the start was compacted. created: the answer to a create that was refused
 * (id -1). reason may be "". */
void etcd_watch_canceled(const struct etcd_header *h, int64_t revision, int64_t id,
                         int64_t compact_revision, bool created, const char *reason,
                         struct buf *out);

void etcd_watch_progress(const struct etcd_header *h, int64_t revision, int64_t id,
                         struct buf *out);

/* What watchers hear alike, encoded once: keep one for all batches of a revision. The first two who
 * hear the same are told in full, what is common is kept in the arena for all others. */
struct etcd_events {
    struct arena *arena;
    const struct kv_change **changes; /* of the newest batch */
    bool prev_kv;
    struct span header, events; /* .data NULL: not kept yet */
};

/* Events [*next, ...) of the batch as one response, moving *next on: all of them, or, when the
 * watcher asked for fragments, as many as fit size_max (at least one), with fragment set on all
 * but the last. Call again while *next < batch->n. Events of one revision are never split
 * without fragment. alike may be NULL; h and revision do not change while one is in use. */
void etcd_watch_events(const struct etcd_header *h, int64_t revision,
                       const struct watch_batch *batch, size_t *next, size_t size_max,
                       struct etcd_events *alike, struct buf *out);

/* Refusals of a create, in etcd's order (v3rpc/watch.go): NULL when fine, else the reason to put
 * into etcd_watch_canceled(created). id_taken: the stream already has this id. */
const char *etcd_watch_refusal(const struct watch_request *w, bool id_taken);
/* The reason when machine_permits says e. */
const char *etcd_watch_denied(enum err e);

/* ---- the same bytes, later and on another thread ----
 *
 * The result lives in the arena, and reads the store's versions when it is written. pairs_bytes:
 * about what those will take. */

/* As etcd_encode. NULL: the method is not Range, Put, DeleteRange or Txn. */
const struct deferred *etcd_defer_reply_encoding(const struct grpc_method *method,
                                                 const struct etcd_header *header,
                                                 const struct reply *reply, size_t pairs_bytes,
                                                 struct arena *arena);
/* As etcd_encode_kvs of the piece's items, and as etcd_range_piece. */
const struct deferred *etcd_defer_kvs_encoding(const struct etcd_range_piece *piece,
                                               size_t pairs_bytes, struct arena *arena);
const struct deferred *etcd_defer_range_chunk_encoding(const struct etcd_header *header,
                                                       const struct etcd_range_piece *piece,
                                                       size_t pairs_bytes, struct arena *arena);
/* As etcd_watch_events of a whole batch, without fragments. */
const struct deferred *etcd_defer_event_encoding(const struct etcd_header *header, int64_t revision,
                                                 const struct watch_batch *batch,
                                                 size_t pairs_bytes, struct arena *arena);

/* A part of the database that Maintenance.Snapshot sends; left: how many bytes are behind it. */
void etcd_snapshot(const char *version, uint64_t left, struct span blob, struct buf *out);
