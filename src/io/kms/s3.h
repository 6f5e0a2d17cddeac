/* s3: lists, reads, writes and deletes the objects in one folder of an S3-compatible bucket. It
 * takes its credentials from CONFMAN_BACKUP_*, or finds them as AWS KMS does (kms.h). Calls block,
 * and hold one part of an object in memory.
 *
 * A URL is s3://BUCKET/PREFIX, optionally with ?endpoint=URL&region=NAME. As in AWS's command line,
 * PREFIX is not percent-encoded. A `name` is relative to the folder PREFIX. */
#pragma once
#include "io/kms/kms.h"

struct s3 {
    const char *url;
    const atomic_bool *stop; /* ends a call within a second; may be NULL */
    char why[KMS_WHY_MAX];   /* set when a function returns false, unless a callback failed */
    bool refused;            /* the failure was a final refusal of one request by the service */
};

/* Appends some bytes of an object, and sets *last with the final ones. Returns false on failure. */
typedef bool s3_producer(void *context, struct buf *out, bool *last);
typedef bool s3_consumer(void *context, struct span bytes);
typedef void s3_visitor(void *context, const char *name, uint64_t size_bytes);
typedef bool s3_filter(void *context, const char *name);

bool s3_is_url(const char *text);
/* Checks the URL, without sending a request or loading libcurl. */
bool s3_validate(struct s3 *s);
/* Visits the objects whose names begin with `start`, but not those in subfolders. */
bool s3_list(struct s3 *s, const char *start, s3_visitor *visit, void *context);
/* The object appears only once it is complete. */
bool s3_put(struct s3 *s, const char *name, s3_producer *produce, void *context);
/* Reads the object that the URL itself names. */
bool s3_get(struct s3 *s, s3_consumer *consume, void *context);
/* Reads at most the first `len` bytes of that object. */
bool s3_get_start(struct s3 *s, size_t len, s3_consumer *consume, void *context);
bool s3_delete(struct s3 *s, const char *name);
/* In a bucket with Object Lock, s3_delete only hides an object. This erases all versions of the
 * objects that begin with `start` and pass the filter, and then fails if some are still locked. It
 * does nothing in other buckets, where old versions may be the operator's only safeguard. */
bool s3_erase_versions(struct s3 *s, const char *start, s3_filter *is_due, void *context);
