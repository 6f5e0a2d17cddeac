/* Tests that recovery gives the same results with and without read-ahead threads, also for damaged
 * files. */
#include <stdlib.h>
#include <unistd.h>
#include "base/check.h"
#include "base/test.h"
#include "node/disk/storage_int.h"

enum {
    SEGMENT_BYTES = 64 << 10,
    ENTRIES = 40,
    ENTRY_BYTES = 12 << 10,
    CHECKPOINT_INDEX = 14,
    PIECES = 21, /* of the checkpoint */
    PIECE_BYTES = 8 << 10,
};

struct seen {
    size_t refused; /* The number of the checkpoint piece to reject, counted from 1; 0 for none. */
    size_t pieces, entries;
    uint32_t crc, log_crc; /* checksums of all pieces, and of all records */
    enum err err;
    char why[STORAGE_WHY_MAX];
};

static enum err on_piece(void *context, struct span piece, uint32_t crc)
{
    struct seen *s = context;
    s->crc = crc32c(s->crc, piece.data, piece.len);
    return ++s->pieces == s->refused || crc != s->crc ? ERR_CORRUPT : ERR_OK;
}

static enum err on_checkpoint(void *context, uint64_t index, uint64_t term)
{
    const struct seen *s = context;
    return s->pieces == PIECES && index == CHECKPOINT_INDEX && term == 1 ? ERR_OK : ERR_CORRUPT;
}

static enum err on_record(void *context, const struct log_record *r)
{
    struct seen *s = context;
    s->log_crc = crc32c(s->log_crc, r->data.data, r->data.len);
    s->entries += r->type == LOG_ENTRY;
    return ERR_OK;
}

static struct storage *open_and_recover(const char *dir, struct alloc *heap, bool threads,
                                        struct seen *s)
{
    struct storage *storage;
    struct storage_reader reader = { s, on_piece, on_checkpoint, on_record, NULL, NULL };
    const struct storage_options o = { dir, 1, 2, 3, 4, SEGMENT_BYTES, false };
    struct loop *loop = loop_open(heap);
    CHECK(storage_open(heap, &o, &storage, s->why) == ERR_OK);
    if (threads) {
        reader.checkpoint_thread = thread_open(heap, loop, "checkpoint", THREAD_NORMAL);
        reader.log_thread = thread_open(heap, loop, "log", THREAD_NORMAL);
    }
    s->err = storage_recover(storage, &reader, s->why);
    if (threads) {
        thread_close(reader.checkpoint_thread);
        thread_close(reader.log_thread);
    }
    loop_close(loop);
    return storage;
}

static void fill(const char *dir)
{
    static uint8_t bytes[ENTRY_BYTES];
    struct alloc heap;
    struct buf records;
    struct seen nothing = { 0 };
    uint64_t log_from;
    bool used;
    alloc_heap(&heap);
    buf_open(&records, &heap);
    struct storage *s = open_and_recover(dir, &heap, false, &nothing);
    for (uint64_t i = 1; i <= ENTRIES; i++) {
        const struct log_record r = { LOG_ENTRY, i, 1, 0, 2, span_of(bytes, ENTRY_BYTES) };
        memset(bytes, (int)i, sizeof(bytes));
        buf_reset(&records);
        log_batch_record(&records, &r);
        CHECK(storage_append(s, buf_all(&records), i, 0, &used) == ERR_OK);
    }
    CHECK(storage_checkpoint_begin(s, CHECKPOINT_INDEX, 1) == ERR_OK);
    for (size_t i = 0; i < PIECES; i++) {
        memset(bytes, (int)i, sizeof(bytes));
        CHECK(storage_checkpoint_write_piece(s, span_of(bytes, PIECE_BYTES - i)) == ERR_OK);
    }
    CHECK(storage_checkpoint_commit(s, &log_from) == ERR_OK);
    storage_close(s);
    buf_close(&records);
}

static bool same_both_ways(const char *dir, size_t refused, struct seen *out)
{
    struct alloc heap;
    struct seen alone = *out = (struct seen){ .refused = refused };
    alloc_heap(&heap);
    storage_close(open_and_recover(dir, &heap, false, &alone));
    storage_close(open_and_recover(dir, &heap, true, out));
    /* Beside a damaged checkpoint, only the thread reads the log. */
    bool same_log = alone.entries == out->entries && alone.log_crc == out->log_crc;
    return heap.used == 0 && alone.err == out->err && alone.pieces == out->pieces &&
           (same_log || alone.pieces < PIECES) && alone.crc == out->crc &&
           strcmp(alone.why, out->why) == 0;
}

static void flip_bit(const char *dir, const char *kind, unsigned number, uint64_t offset)
{
    char path[PATH_BYTES];
    struct file *f;
    uint8_t byte;
    snprintf(path, sizeof(path), "%s/%s-%016x", dir, kind, number);
    CHECK(file_open(path, FILE_DSYNC, &f) == ERR_OK && file_read(f, offset, &byte, 1) == ERR_OK);
    byte ^= 1;
    CHECK(file_write(f, offset, span_of(&byte, 1)) == ERR_OK);
    file_close(f);
}

static void remove_name(void *context, const char *name)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s/%s", (const char *)context, name);
    CHECK(file_remove(path) == ERR_OK);
}

TEST(storage_read_ahead_changes_no_result)
{
    char dir[] = "/tmp/confman-ahead-XXXXXX", place[64];
    struct seen s;
    EXPECT(mkdtemp(dir));
    fill(dir);
    EXPECT(same_both_ways(dir, 0, &s) && s.err == ERR_OK);
    EXPECT(s.pieces == PIECES && s.entries == ENTRIES - CHECKPOINT_INDEX);

    /* The error message must give the end offset of the rejected piece, not the offset that
     * read-ahead has reached. */
    snprintf(place, sizeof(place), "at byte %d;", CHECKPOINT_HEAD + CHECKPOINT_PIECE + PIECE_BYTES);
    EXPECT(same_both_ways(dir, 1, &s) && s.err == ERR_CORRUPT && strstr(s.why, place));

    for (size_t piece = 0; piece < PIECES; piece += 4) {
        flip_bit(dir, "checkpoint", CHECKPOINT_INDEX, piece * PIECE_BYTES + 1000);
        EXPECT(same_both_ways(dir, 0, &s) && s.err == ERR_CORRUPT && s.pieces == piece);
        flip_bit(dir, "checkpoint", CHECKPOINT_INDEX, piece * PIECE_BYTES + 1000);
    }
    for (unsigned segment = 6; segment <= 9; segment += 3) {
        flip_bit(dir, "log", segment, LOG_BLOCK + 1000);
        snprintf(place, sizeof(place), "log-%016x", segment);
        EXPECT(same_both_ways(dir, 0, &s) && s.err == ERR_CORRUPT && strstr(s.why, place));
        flip_bit(dir, "log", segment, LOG_BLOCK + 1000);
    }
    EXPECT(file_list(dir, remove_name, dir) == ERR_OK && rmdir(dir) == 0);
}

TEST(storage_cuts_a_torn_batch_only_after_a_good_checkpoint)
{
    enum { NEWEST = 14, LAST_BATCH = LOG_BLOCK };
    char dir[] = "/tmp/confman-ahead-XXXXXX";
    struct seen s;
    EXPECT(mkdtemp(dir));
    fill(dir);
    flip_bit(dir, "log", NEWEST, LAST_BATCH + 1000);
    flip_bit(dir, "checkpoint", CHECKPOINT_INDEX, 1000);
    EXPECT(same_both_ways(dir, 0, &s) && s.err == ERR_CORRUPT && strstr(s.why, "checkpoint-"));
    flip_bit(dir, "checkpoint", CHECKPOINT_INDEX, 1000);
    flip_bit(dir, "log", NEWEST, LAST_BATCH + 1000);
    EXPECT(same_both_ways(dir, 0, &s) && s.entries == ENTRIES - CHECKPOINT_INDEX);

    flip_bit(dir, "log", NEWEST, LAST_BATCH + 1000);
    EXPECT(same_both_ways(dir, 0, &s) && s.err == ERR_OK);
    flip_bit(dir, "log", NEWEST, LAST_BATCH + 1000);
    EXPECT(same_both_ways(dir, 0, &s) && s.entries == ENTRIES - CHECKPOINT_INDEX - 1);
    EXPECT(file_list(dir, remove_name, dir) == ERR_OK && rmdir(dir) == 0);
}
