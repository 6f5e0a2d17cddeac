/* Tests the authorization that a new protocol gets by default. */
#include "base/test.h"
#include "node/call/call_int.h"

static void decode(struct call *call)
{
    (void)call;
}

TEST(call_reserved_keys_need_the_opt_in_of_the_protocol)
{
    const struct {
        struct call_resource resource;
        bool reserved;
    } rows[] = {
        { { CALL_READ, SPAN("confman/account/ci"), SPAN_NONE }, true },
        { { CALL_PUT, SPAN("confman/env/x"), SPAN_NONE }, true },
        { { CALL_DELETE, SPAN("conf"), SPAN("cong") }, true },
        { { CALL_READ, SPAN("a"), SPAN("\0") }, true },
        { { CALL_READ, SPAN("a"), SPAN("confman/") }, false },
        { { CALL_READ, SPAN("confman0"), SPAN("\0") }, false },
        { { CALL_PUT, SPAN("confman"), SPAN_NONE }, false },
        { { CALL_USER, SPAN_NONE, SPAN_NONE }, false },
    };
    static struct node node;
    struct alloc heap;
    alloc_heap(&heap);
    struct work_ops protocol = { .decode = decode };
    struct call call = { .node = &node, .handler.ops = &protocol };
    struct call_request request = { .call = &call };
    node.machine.auth = auth_open(&heap);
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        protocol.uses_reserved_keys = false;
        EXPECT(call_may_access_list_item(&request, rows[i].resource) == !rows[i].reserved);
        protocol.uses_reserved_keys = true;
        EXPECT(call_may_access_list_item(&request, rows[i].resource));
    }
    auth_close(node.machine.auth);
}
