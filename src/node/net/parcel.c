/* Parses frequent REST requests on a network thread, and recycles their memory. */
#include "node/net/parcel.h"
#include "api/rest/rest.h"

enum {
    FIRST_BYTES = 1024, /* initial size of a request's arena */
    KEEP_BYTES = 8 << 10,
    SPARES_MAX = 512,
    CACHE_LINE_BYTES = 64,
};

struct preparsed_block {
    struct net_parcel parcel; /* must be first */
    struct rest_call rest;
};

void parcels_push(struct parcels *list, struct net_parcel *p)
{
    p->next = NULL;
    *(list->n++ ? &list->last->next : &list->first) = p;
    list->last = p;
}

struct net_parcel *parcels_pop(struct parcels *list)
{
    struct net_parcel *p = list->first;
    if (p) {
        list->first = p->next;
        list->n--;
    }
    return p;
}

void parcel_free(struct net_parcel *p)
{
    arena_close(&p->arena);
    struct alloc heap = p->heap;
    mem_free(&heap, p, sizeof(struct preparsed_block));
}

void parcels_free(struct parcels *list)
{
    while (list->n)
        parcel_free(parcels_pop(list));
}

static struct net_parcel *preparsed_new(void)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct preparsed_block *w = mem_alloc(&heap, sizeof(*w));
    struct net_parcel *p = &w->parcel;
    p->rest = &w->rest;
    p->heap = heap;
    arena_open_sized(&p->arena, &p->heap, FIRST_BYTES);
    return p;
}

struct net_parcel *parcel_read(struct parcels *spares, const struct http_request *r, bool copy,
                               bool wipes)
{
    if (r->body.len > PARCEL_BODY_MAX || !rest_is_frequent(r->path))
        return NULL;
    struct net_parcel *p = spares->n ? parcels_pop(spares) : preparsed_new();
    p->heap.wipes = wipes;
    size_t copied = 0; /* unused: the request's whole heap is counted instead */
    p->http = copy ? http_request_copy(r, &p->arena, &copied) : *r;
    p->err = rest_call(&p->http, &p->arena, p->rest, &p->detail);
    p->counted = p->heap.used;
    return p;
}

void parcels_recycle(struct parcels *spares, struct parcels *spent)
{
    for (struct net_parcel *p; (p = parcels_pop(spent)) != NULL;) {
        arena_reset(&p->arena);
        if (spares->n < SPARES_MAX && p->heap.used <= KEEP_BYTES)
            parcels_push(spares, p);
        else
            parcel_free(p);
    }
}

void parcel_prefetch(const struct net_parcel *p)
{
    for (size_t at = 0; at < sizeof(struct preparsed_block); at += CACHE_LINE_BYTES)
        __builtin_prefetch((const char *)p + at, 1);
}
