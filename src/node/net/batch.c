/* Allocates and recycles the batches that threads exchange, and deep-copies data into them. */
#include "node/net/net_thread.h"

enum { SPARES_MAX = 2, KEEP_BYTES = 256 << 10 };

struct net_batch *net_batches_get_or_create_current(struct net_batches *b)
{
    if (!b->open && b->spares) {
        b->open = b->spares;
        b->spares = b->open->next_spare;
        b->n_spares--;
    } else if (!b->open) {
        struct alloc heap;
        alloc_heap(&heap);
        b->open = mem_zero(&heap, sizeof(*b->open));
        b->open->heap = heap;
        arena_open(&b->open->arena, &b->open->heap);
        buf_open(&b->open->bytes, &b->open->heap);
    }
    b->open->heap.wipes = b->like->wipes;
    return b->open;
}

void net_batch_post_to_mailbox(struct net_batches *b, struct mailbox *to)
{
    /* Get the batch from net_batches_get_or_create_current instead of reading b->open. That
     * function also updates whether the batch wipes the memory that it frees. */
    if (b->open)
        mailbox_post(to, &net_batches_get_or_create_current(b)->letter);
    b->open = NULL;
}

static void batch_free(struct net_batch *b)
{
    preparsed_request_list_free(&b->preparsed);
    arena_close(&b->arena);
    buf_close(&b->bytes);
    VEC_CLOSE(&b->records, &b->heap);
    struct alloc heap = b->heap;
    mem_free(&heap, b, sizeof(*b));
}

void net_batch_recycle(struct net_batches *b, struct net_batch *spent)
{
    spent->heap.wipes = spent->heap.wipes || b->like->wipes;
    if (b->n_spares == SPARES_MAX || spent->records.cap * sizeof(struct record) > KEEP_BYTES) {
        batch_free(spent);
        return;
    }
    preparsed_request_list_free(&spent->preparsed);
    if (spent->heap.wipes)
        mem_wipe(spent->bytes.data, spent->bytes.len);
    buf_shrink(&spent->bytes, KEEP_BYTES);
    arena_reset(&spent->arena);
    spent->records.n = spent->replayed = spent->copied = spent->credit = 0;
    spent->head = NULL;
    spent->next_spare = b->spares;
    b->spares = spent;
    b->n_spares++;
}

void net_batches_close(struct net_batches *b)
{
    while (b->open || b->spares) {
        batch_free(net_batches_get_or_create_current(b));
        b->open = NULL;
    }
}

/* ---- copies ---- */

struct span net_batch_copy_bytes_into_arena(struct net_batch *b, struct span s)
{
    b->copied += s.len;
    return arena_copy(&b->arena, s);
}

const char *net_batch_copy_string(struct net_batch *b, const char *text)
{
    return *text ? arena_text(&b->arena, span_text(text)) : "";
}

const struct http_header *net_batch_copy_headers(struct net_batch *b,
                                                 const struct http_header *headers, size_t n)
{
    return http_headers_copy(headers, n, &b->arena, &b->copied);
}

static bool same_head(const struct http_request *a, const struct http_request *b)
{
    if (a->header_count != b->header_count || !span_equal(a->path, b->path) ||
        !span_equal(a->query, b->query) || !span_equal(a->method, b->method) ||
        !span_equal(a->authority, b->authority))
        return false;
    for (size_t i = 0; i < a->header_count; i++)
        if (!span_equal(a->headers[i].value, b->headers[i].value) ||
            !span_equal(a->headers[i].name, b->headers[i].name))
            return false;
    return true;
}

const struct net_head *net_batch_copy_request_head(struct net_batch *b, const struct net_head *head)
{
    const struct http_request *from = head->http;
    if (b->head && same_head(b->head->http, from))
        return b->head;
    struct net_head *out = arena_alloc(&b->arena, sizeof(*out));
    struct http_request *http = arena_alloc(&b->arena, sizeof(*http));
    *http = http_request_copy(from, &b->arena, &b->copied);
    *out = (struct net_head){ .http = http, .grpc = head->grpc, .method = head->method };
    return b->head = out;
}
