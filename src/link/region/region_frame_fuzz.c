/* Fuzzes the frames that regions exchange. An accepted frame must encode to the same bytes again,
 * and the records of a batch must survive packing and unpacking. */
#include "base/check.h"
#include "link/region/region.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { UNPACKED_MAX = 1 << 20 };

static void check_batch(struct alloc *heap, const struct region_frame_batch *b)
{
    struct buf room, packed, again;
    struct span records, rest, record, back;
    buf_open(&room, heap);
    buf_open(&packed, heap);
    buf_open(&again, heap);
    if (b->size < UNPACKED_MAX && region_batch_decompress(b, &room, &records) == ERR_OK) {
        struct region_frame_batch new = *b;
        rest = records;
        while (region_batch_next_record(&rest, &record))
            CHECK(record.len < records.len);
        region_batch_compress(records, &new, &packed);
        enum err e = region_batch_decompress(&new, &again, &back);
        CHECK(e == ERR_OK && span_equal(back, records));
    }
    buf_close(&room);
    buf_close(&packed);
    buf_close(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct buf out;
    struct region_frame f;
    alloc_heap(&heap);
    buf_open(&out, &heap);
    if (region_frame_decode(span_of(data, size), &f) == ERR_OK) {
        region_frame_encode(&f, &out);
        CHECK(span_equal(buf_all(&out), span_of(data, size)));
        if (f.type == REGION_FRAME_BATCH)
            check_batch(&heap, &f.batch);
    }
    buf_close(&out);
    CHECK(heap.used == 0);
    return 0;
}
