/* Parses frequent REST requests on a network thread, and recycles their memory. */
#include "node/net/preparse.h"
#include "api/rest/rest.h"

enum {
    FIRST_BYTES = 1024, /* initial size of a request's arena */
    KEEP_BYTES = 8 << 10,
    SPARES_MAX = 512,
    CACHE_LINE_BYTES = 64,
};

struct preparsed_block {
    struct net_preparsed preparsed; /* must be first, so that a cast recovers this struct */
    struct rest_call rest;
};

void preparsed_request_list_push(struct preparsed_list *list, struct net_preparsed *p)
{
    p->next = NULL;
    *(list->n++ ? &list->last->next : &list->first) = p;
    list->last = p;
}

struct net_preparsed *preparsed_request_list_pop(struct preparsed_list *list)
{
    struct net_preparsed *p = list->first;
    if (p) {
        list->first = p->next;
        list->n--;
    }
    return p;
}

void preparsed_request_free(struct net_preparsed *p)
{
    arena_close(&p->arena);
    struct alloc heap = p->heap;
    mem_free(&heap, p, sizeof(struct preparsed_block));
}

void preparsed_request_list_free(struct preparsed_list *list)
{
    while (list->n)
        preparsed_request_free(preparsed_request_list_pop(list));
}

static struct net_preparsed *preparsed_new(void)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct preparsed_block *w = mem_alloc(&heap, sizeof(*w));
    struct net_preparsed *p = &w->preparsed;
    p->rest = &w->rest;
    p->heap = heap;
    arena_open_sized(&p->arena, &p->heap, FIRST_BYTES);
    return p;
}

struct net_preparsed *preparse_rest_request_on_network_thread(struct preparsed_list *spares,
                                                              const struct http_request *r,
                                                              bool copy, bool wipes)
{
    if (r->body.len > PREPARSE_BODY_MAX || !rest_can_parse_on_network_thread(r->path))
        return NULL;
    struct net_preparsed *p = spares->n ? preparsed_request_list_pop(spares) : preparsed_new();
    p->heap.wipes = wipes;
    /* http_request_copy needs a byte counter. Its value is ignored, because p->heap.used gives the
     * request's memory use. */
    size_t copied = 0;
    p->http = copy ? http_request_copy(r, &p->arena, &copied) : *r;
    p->err = rest_parse_request(&p->http, &p->arena, p->rest, &p->detail);
    p->counted = p->heap.used;
    return p;
}

void preparsed_request_list_recycle(struct preparsed_list *spares, struct preparsed_list *spent)
{
    for (struct net_preparsed *p; (p = preparsed_request_list_pop(spent)) != NULL;) {
        arena_reset(&p->arena);
        if (spares->n < SPARES_MAX && p->heap.used <= KEEP_BYTES)
            preparsed_request_list_push(spares, p);
        else
            preparsed_request_free(p);
    }
}

void preparsed_request_prefetch(const struct net_preparsed *p)
{
    for (size_t at = 0; at < sizeof(struct preparsed_block); at += CACHE_LINE_BYTES)
        __builtin_prefetch((const char *)p + at, 1);
}
