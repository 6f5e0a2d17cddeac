#include "base/err.h"
#include <string.h>
#include "base/buf.h"
#include "base/test.h"

static bool translates_to(const char *text, const char *expected)
{
    struct alloc alloc;
    struct buf b;
    alloc_heap(&alloc);
    buf_open(&b, &alloc);
    err_translate(text, &b);
    bool equal = span_is(buf_all(&b), expected);
    buf_close(&b);
    return equal;
}

TEST(err_every_row_has_a_native_text)
{
    for (enum err e = ERR_OK + 1; e < ERR_COUNT; e++) {
        const char *native = err_native_text(e);
        EXPECT(native[0] && !strstr(native, "etcdserver") && !strstr(native, "mvcc"));
        EXPECT(err_from_code(err_code(e)) == e);
        /* Translating a message twice must not change it, because the CLI translates messages that
         * the server has already translated. */
        EXPECT(translates_to(native, native));
        /* If two errors have the same text, err_from_text returns the first of them. */
        enum err first = err_from_text(err_text(e));
        EXPECT(first != ERR_OK && strcmp(err_text(first), err_text(e)) == 0);
        EXPECT(translates_to(err_text(e), err_native_text(first)));
    }
}

TEST(err_translate_keeps_what_surrounds_a_text)
{
    EXPECT(translates_to("", ""));
    EXPECT(translates_to("/changes/0: etcdserver: permission denied",
                         "/changes/0: permission denied"));
    EXPECT(translates_to("etcdserver: unhealthy cluster: n2 is down",
                         "unhealthy cluster: n2 is down"));
    EXPECT(translates_to("rpc error: code = PermissionDenied desc = etcdserver: permission denied",
                         "permission denied"));
    EXPECT(translates_to("mvcc: watcher range is empty", "watcher range is empty"));
    EXPECT(translates_to("etcdserver: of a newer etcd", "of a newer etcd"));
    EXPECT(translates_to("the key a/mvcc: is odd", "the key a/mvcc: is odd"));
    EXPECT(err_from_text("no such text") == ERR_OK && err_from_code("no_such_code") == ERR_OK);
}

TEST(err_keeps_the_text_by_which_released_clients_split_a_deletion)
{
    EXPECT(!strcmp(err_text(ERR_REGION_MANY), "more than 10000 keys that regions share would be "
                                              "written at once: do it in steps"));
}
