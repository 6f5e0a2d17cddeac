/* Encodes the records of a BATCH frame: concatenated, and compressed with zstd at its fastest
 * level. */
#include <zstd.h>
#include "base/check.h"
#include "link/region/region.h"

enum { LEVEL = 1, PACK_BYTES_MIN = 64 };

void region_batch_append_record(struct span record, struct buf *records)
{
    buf_sized(records, record);
}

bool region_batch_next_record(struct span *records, struct span *out)
{
    return records->len && span_sized(records, REGION_FRAME_RECORDS_MAX, out);
}

void region_batch_compress(struct span records, struct region_frame_batch *b, struct buf *scratch)
{
    b->size = 0;
    b->records = records;
    if (records.len < PACK_BYTES_MIN)
        return;
    buf_reset(scratch);
    size_t got = ZSTD_compress(buf_room(scratch, records.len), records.len, records.data,
                               records.len, LEVEL);
    if (ZSTD_isError(got) || got >= records.len) /* compression did not make the records smaller */
        return;
    scratch->len = got;
    b->size = records.len;
    b->records = buf_all(scratch);
}

enum err region_batch_decompress(const struct region_frame_batch *b, struct buf *scratch,
                                 struct span *records)
{
    *records = b->records;
    if (!b->size)
        return ERR_OK;
    if (b->size > REGION_FRAME_RECORDS_MAX ||
        ZSTD_getFrameContentSize(b->records.data, b->records.len) != b->size)
        return ERR_CORRUPT;
    buf_reset(scratch);
    size_t size = (size_t)b->size;
    size_t got = ZSTD_decompress(buf_room(scratch, size), size, b->records.data, b->records.len);
    if (ZSTD_isError(got) || got != size)
        return ERR_CORRUPT;
    scratch->len = size;
    *records = buf_all(scratch);
    return ERR_OK;
}
