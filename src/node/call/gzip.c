/* Compresses HTTP response bodies. */
#include "node/call/gzip.h"
#include <zlib.h>
#include "base/check.h"

static voidpf zlib_alloc(voidpf context, uInt items, uInt size)
{
    return mem_sized_alloc(context, (size_t)items * size);
}

static void zlib_free(voidpf context, voidpf address)
{
    mem_sized_free(context, address);
}

/* Uses the fastest compression level. Its output is a tenth larger than that of the best level, but
 * it is ten times as fast. */
void gzip_compress(struct span in, struct buf *out)
{
    z_stream z = { .zalloc = zlib_alloc, .zfree = zlib_free, .opaque = out->alloc };
    CHECK(deflateInit2(&z, Z_BEST_SPEED, Z_DEFLATED, 15 + 16, 8, Z_DEFAULT_STRATEGY) == Z_OK);
    size_t capacity = deflateBound(&z, in.len);
    z.next_in = (Bytef *)(uintptr_t)in.data;
    z.avail_in = (uInt)in.len;
    z.next_out = buf_room(out, capacity);
    z.avail_out = (uInt)capacity;
    CHECK(deflate(&z, Z_FINISH) == Z_STREAM_END);
    out->len += capacity - z.avail_out;
    deflateEnd(&z);
}
