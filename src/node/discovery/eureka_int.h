/* eureka_int: what the files of Eureka's door share. */
#pragma once
#include "api/eureka/eureka.h"
#include "node/discovery/discovery_int.h"
#include "node/discovery/shares.h"
#include "node/serve/pipeline.h"

enum {
    EUREKA_MARK_MS = 10 * 1000,  /* between two marks, by which changes have an age */
    EUREKA_LONG_BYTES = 4 << 20, /* a longer list of all services */
    EUREKA_REST = 20,            /* stays as it is for so many times as long as it took to write */
    EUREKA_MARKS = EUREKA_DELTA_MS / EUREKA_MARK_MS + 1,
};

struct eureka_door {
    struct shares shares;
    /* Of many thousand instances a list takes long to write, and Raft waits: such lists stay as
     * they are for a while. */
    int64_t revision, until_ms;
    /* The store's revision then; the newest first. What is older than the last one is old. */
    struct {
        int64_t at_ms, revision;
    } marks[EUREKA_MARKS];
    size_t n_marks;
};

/* Of a call, in its arena. */
struct eureka_query {
    struct eureka_call call;
    struct call *owner;
    struct call_request request;
    struct call_resource resource;
    struct span agent; /* the host that asks */
    bool zips;         /* the client takes gzip */
    enum err refused; /* by the answer budget */
    /* Writes: */
    struct catalog_record record;
    struct span id;    /* the instance's, in the catalog */
    struct span moved; /* the host that it was registered from before; empty: none */
};

static inline struct eureka_query *eureka_of(const struct call *call)
{
    return call->protocol;
}

void eureka_refuse(struct eureka_query *q, enum err e, const char *detail);
/* Refuses with "not found", after a read barrier: it may just have been registered elsewhere. */
void eureka_not_found(struct eureka_query *q);

/* ---- eureka_write.c ---- */

void eureka_write(struct eureka_query *q);
