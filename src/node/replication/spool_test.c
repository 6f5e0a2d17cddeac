/* Tests the spool against an in-memory model, with gaps, truncation, restarts and damaged files. */
#include "node/replication/spool.h"
#include <stdlib.h>
#include <unistd.h>
#include "base/check.h"
#include "base/prng.h"
#include "base/test.h"
#include "io/file/file.h"
#include "io/thread/thread.h"

enum { ENTRY_BYTES = 5000, NUMBERS = 4000, SEGMENTS = 200, PER_BLOCK = 13 };

struct rig {
    struct alloc heap;
    struct loop *loop;
    struct spool_dir dir;
    struct spool *spool;
    size_t failures;
    char path[SPOOL_DIR_MAX + 32];
};

static void on_loaded(void *context)
{
    (void)context;
}

static void on_failed(void *context, const char *why)
{
    ((struct rig *)context)->failures += why[0] != 0;
}

static void rig_open(struct rig *r)
{
    *r = (struct rig){ .dir = { .alloc = &r->heap,
                                .path = "/tmp/confman-spool-XXXXXX",
                                .context = r,
                                .loaded = on_loaded,
                                .failed = on_failed } };
    alloc_heap(&r->heap);
    CHECK(mkdtemp(r->dir.path));
    r->loop = loop_open(&r->heap);
    r->dir.worker = thread_open(&r->heap, r->loop, "spool", THREAD_NORMAL);
    r->spool = spool_open(&r->dir, "s", 0);
}

static const char *segment_path(struct rig *r, unsigned segment)
{
    snprintf(r->path, sizeof(r->path), "%s/s.%u", r->dir.path, segment);
    return r->path;
}

static void restart(struct rig *r)
{
    spool_sync_to_disk(r->spool);
    thread_drain(r->dir.worker);
    spool_close(r->spool);
    r->spool = spool_open(&r->dir, "s", 0);
    for (unsigned segment = 1; segment < SEGMENTS; segment++)
        if (access(segment_path(r, segment), F_OK) == 0)
            spool_recover_segment(r->spool, segment);
}

/* Empties and closes the spool. Returns true if it leaves no files and no memory behind. */
static bool rig_close(struct rig *r)
{
    while (spool_last_entry_number(r->spool))
        spool_drop_oldest_block(r->spool);
    thread_drain(r->dir.worker);
    spool_close(r->spool);
    thread_close(r->dir.worker);
    loop_close(r->loop);
    return rmdir(r->dir.path) == 0 && r->heap.used == 0;
}

static void append(struct rig *r, uint64_t number, uint8_t mark)
{
    uint8_t entry[ENTRY_BYTES];
    memset(entry, mark, sizeof(entry));
    spool_append(r->spool, number, span_of(entry, sizeof(entry)), 1);
}

static uint8_t mark_at(struct rig *r, uint64_t number) /* 0 if missing */
{
    struct span entries, entry;
    size_t count;
    enum spool_read got;
    while ((got = spool_read(r->spool, number, &entries, &count)) == SPOOL_LOADING)
        thread_drain(r->dir.worker);
    if (got == SPOOL_MISSING)
        return 0;
    CHECK(entries.len == count * (ENTRY_BYTES + 2) && span_sized(&entries, ENTRY_BYTES, &entry));
    return entry.data[ENTRY_BYTES - 1];
}

TEST(spool_keeps_what_an_array_keeps_through_gaps_cuts_and_restarts)
{
    static uint8_t marks[NUMBERS + 8];
    struct rig r;
    struct prng dice = { 7 };
    rig_open(&r);
    for (uint64_t next = 1; next < NUMBERS; next++) {
        uint64_t roll = prng_below(&dice, 400);
        if (roll < 4 && next > 50) {
            next -= prng_below(&dice, 40);
            spool_truncate(r.spool, next - 1);
            memset(marks + next, 0, NUMBERS - next);
        }
        if (roll == 0 && next < NUMBERS / 2)
            restart(&r);
        next += roll % 50 == 0 ? 3 : 0;
        marks[next] = (uint8_t)(1 + prng_below(&dice, 255));
        append(&r, next, marks[next]);
    }
    for (int round = 0; round < 2; round++, restart(&r))
        for (uint64_t number = 1; number < NUMBERS; number++)
            EXPECT(mark_at(&r, number) == marks[number]);
    EXPECT(r.failures == 0 && rig_close(&r));
}

TEST(spool_turns_a_damaged_block_and_a_torn_end_into_gaps)
{
    struct rig r;
    struct file *f;
    uint64_t size;
    rig_open(&r);
    for (uint64_t number = 1; number <= 3 * PER_BLOCK; number++)
        append(&r, number, 9);
    restart(&r);
    EXPECT(file_open(segment_path(&r, 1), FILE_DSYNC, &f) == ERR_OK);
    EXPECT(file_write(f, 100, SPAN("x")) == ERR_OK && file_size(f, &size) == ERR_OK);
    file_close(f);
    EXPECT(truncate(segment_path(&r, 1), (off_t)size - 1) == 0);
    restart(&r);
    EXPECT(mark_at(&r, 1) == 0 && r.failures == 1 &&
           spool_first_entry_number_after(r.spool, 0) == PER_BLOCK + 1);
    EXPECT(mark_at(&r, PER_BLOCK + 1) == 9 && spool_last_entry_number(r.spool) == 2 * PER_BLOCK);
    EXPECT(rig_close(&r));
}
