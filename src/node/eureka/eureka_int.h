/* eureka_int: declarations shared by the files of the Eureka API. */
#pragma once
#include "api/eureka/eureka.h"
#include "node/call/call.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"

enum {
    /* Interval between samples of the store's revision. The samples map a revision to its
     * approximate age. */
    EUREKA_MARK_MS = 10 * 1000,
    /* The size above which a list of all services counts as large. A worker thread finishes
     * encoding a large list. The result is served from the cache for a while, even if it is
     * stale. */
    EUREKA_LONG_BYTES = 4 << 20,
    /* Sets how long a large service list is served from the cache: the time that it took to encode,
     * multiplied by this factor. */
    EUREKA_FREEZE_FACTOR = 20,
    /* A large cached service list is served for at most this long after it was last known to be up
     * to date. */
    EUREKA_FREEZE_MS_MAX = 30 * 1000,
    /* While the worker thread encodes a large response, waiting requests poll the response cache at
     * this interval. */
    EUREKA_RETRY_MS = 25,
    EUREKA_MARKS = EUREKA_DELTA_MS / EUREKA_MARK_MS + 1,
};

struct eureka_api {
    struct response_cache shares;
    /* A large list of all services is slow to encode, so the cached list is served until `until_ms`
     * even if the catalog changes. `revision` is the list's catalog revision, and `revision_ms` is
     * when that revision was last seen to be current. */
    int64_t revision, revision_ms, until_ms;
    /* The large response that the worker thread is encoding, or NULL. Only one is encoded at a
     * time, to limit the memory used for copies of the catalog. */
    const struct list_encoder *encoding;
    /* True if the response that the worker thread is encoding must not be cached, because a
     * checkpoint has replaced the store meanwhile. */
    bool encoding_is_outdated;
    /* Periodic samples of the store's revision, newest first. They define which changes are recent:
     * Eureka's delta response lists only those after the oldest sample. */
    struct {
        int64_t at_ms, revision;
    } marks[EUREKA_MARKS];
    size_t n_marks;
};

/* The state of one Eureka call. Allocated in the call's arena. */
struct eureka_query {
    struct eureka_call call;
    struct call *owner;
    struct call_request request;
    struct call_resource resource;
    struct registry_writer writer;
    /* The caller's host, under which the instances that it registers are stored. */
    struct span agent;
    bool zips;        /* the client accepts gzip */
    enum err refused; /* set if the response exceeded the memory budget */
    bool waits;       /* true if the list is large, and must wait for the worker thread */
    /* The instance's record, for requests that write. */
    struct catalog_record record;
    struct span id; /* the instance's ID in the catalog */
    /* The hosts on which this request still has to update the instance. An instance that is
     * registered from several hosts has one catalog entry (copy) for each. */
    struct span *copies;
    size_t n_copies;
    /* The host on which the request is now updating the instance, taken from `copies`. It is empty
     * during the request's first write, which comes before the updates on those hosts. */
    struct span copy;
    /* If the instance is registered from several hosts, a status override is written to one of them
     * first, and then to the others. This is that first host. */
    struct span first_host;
    /* These flags prevent recursion in change_copies, which updates the instance on one host after
     * another. `changing_copies` is true while its loop runs, and `next_copy_due` requests another
     * iteration. */
    bool changing_copies, next_copy_due;
    /* The VIP addresses in this registration that its service did not use before, separated by
     * commas. */
    struct span claimed;
    bool stays_down; /* the status UP was requested, but a check or node maintenance prevents it */
    const char *why; /* why the record is refused, or NULL */
};

static inline struct eureka_query *eureka_of(const struct call *call)
{
    return call->protocol;
}

void eureka_refuse(struct eureka_query *q, enum err e, const char *detail);
/* Responds with "not found", but only after a read index, because the instance may just have been
 * registered through another member. */
void eureka_respond_not_found(struct eureka_query *q);
/* True if the user who wrote the instance's record may register `service`. The name must be escaped
 * as in store keys. */
bool eureka_owner_may_register(struct node *n, const struct catalog_instance *i,
                               struct span service);

/* ---- write.c ---- */

void eureka_handle_write(struct eureka_query *q);
