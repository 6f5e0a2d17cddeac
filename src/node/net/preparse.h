/* preparse: REST requests that a network thread has parsed for the core thread. Each request has
 * its own allocator, because it is still in use after the batch of events that delivered it is
 * freed. A finished request is sent back to its network thread, which reuses the memory. */
#pragma once
#include "node/net/net.h"

/* The largest request body that a network thread parses in advance. The core thread parses larger
 * requests itself, after it has authenticated the caller. */
enum { PREPARSE_BODY_MAX = 4 << 10 };

struct preparsed_list {
    struct net_preparsed *first, *last;
    size_t n;
};

void preparsed_request_list_push(struct preparsed_list *list, struct net_preparsed *p);
struct net_preparsed *
preparsed_request_list_pop(struct preparsed_list *list); /* NULL if the list is empty */
void preparsed_request_list_free(struct preparsed_list *list);
void preparsed_request_list_recycle(struct preparsed_list *free_list,
                                    struct preparsed_list *finished);

/* Parses a REST request on a network thread. Returns NULL if the core thread must parse it. If
 * copy_request is false, the spans in r must outlive the result. */
struct net_preparsed *preparse_rest_request_on_network_thread(struct preparsed_list *free_list,
                                                              const struct http_request *r,
                                                              bool copy_request, bool wipe_on_free);
/* Prefetches the request into this CPU's cache, because another CPU wrote it. */
void preparsed_request_prefetch(const struct net_preparsed *p);
void preparsed_request_free(struct net_preparsed *p);
