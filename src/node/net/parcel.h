/* preparse: REST requests that a network thread has parsed. Each has its own heap, because a call
 * outlives its batch. It returns to its thread for reuse. */
#pragma once
#include "node/net/net.h"

/* The core parses larger requests itself, after it has authenticated the caller. */
enum { PARCEL_BODY_MAX = 4 << 10 };

struct parcels {
    struct net_parcel *first, *last;
    size_t n;
};

void parcels_push(struct parcels *list, struct net_parcel *p);
struct net_parcel *parcels_pop(struct parcels *list); /* NULL if the list is empty */
void parcels_free(struct parcels *list);
void parcels_recycle(struct parcels *spares, struct parcels *spent);

/* Returns NULL if the core must parse the request. If copy is false, the spans in r must outlive
 * the result. */
struct net_parcel *parcel_read(struct parcels *spares, const struct http_request *r, bool copy,
                               bool wipes);
void parcel_prefetch(const struct net_parcel *p); /* useful because another CPU wrote it */
void parcel_free(struct net_parcel *p);
