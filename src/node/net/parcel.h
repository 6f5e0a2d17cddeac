/* parcel: REST requests that a network thread has read. Each has a heap of its own, since a call
 * outlives its batch. It goes back to its thread to be used again. */
#pragma once
#include "node/net/net.h"

/* The core reads larger requests, once it knows who may send them. */
enum { PARCEL_BODY_MAX = 4 << 10 };

struct parcels {
    struct net_parcel *first, *last;
    size_t n;
};

void parcels_push(struct parcels *list, struct net_parcel *p);
struct net_parcel *parcels_pop(struct parcels *list); /* NULL: it is empty */
void parcels_free(struct parcels *list);
void parcels_recycle(struct parcels *spares, struct parcels *spent);

/* NULL: the request is left to the core. Without copy its spans must outlive the parcel's use. */
struct net_parcel *parcel_read(struct parcels *spares, const struct http_request *r, bool copy,
                               bool wipes);
void parcel_prefetch(const struct net_parcel *p); /* another processor has written it */
void parcel_free(struct net_parcel *p);
