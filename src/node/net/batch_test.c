#include "base/test.h"
#include "node/net/net_thread.h"

/* The size of a request's headers counts once toward the cost of a batch, and that cost controls
 * back-pressure. When the batch is emptied and reused, the same headers must be counted again. */
TEST(batch_counts_each_head_once_also_when_it_is_reused)
{
    static const uint8_t value[3000];
    struct alloc heap;
    alloc_heap(&heap);
    struct net_batches batches = { .like = &heap };
    struct http_header header = { SPAN("x-long"), span_of(value, sizeof(value)) };
    struct http_request http = { .path = SPAN("/a"), .headers = &header, .header_count = 1 };
    const struct net_head head = { .http = &http };
    for (int round = 0; round < 2; round++) {
        struct net_batch *b = net_batches_get_or_create_current(&batches);
        EXPECT(batch_flow_control_cost(b) == 0);
        http.path = SPAN("/a");
        const struct net_head *first = net_batch_copy_request_head(b, &head);
        size_t one = batch_flow_control_cost(b);
        EXPECT(one >= sizeof(value) && net_batch_copy_request_head(b, &head) == first &&
               batch_flow_control_cost(b) == one);
        http.path = SPAN("/b");
        EXPECT(net_batch_copy_request_head(b, &head) != first &&
               batch_flow_control_cost(b) == 2 * one);
        batches.open = NULL;
        net_batch_recycle(&batches, b);
    }
    net_batches_close(&batches);
}
