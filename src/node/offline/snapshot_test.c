/* Tests reading backups and restoring them into new and existing directories. */
#include "node/offline/snapshot.h"
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/test.h"
#include "core/raft/raft.h"
#include "io/file/file.h"
#include "node/disk/disk.h"

enum { SEGMENT_BYTES = 64 << 10, PATH_BYTES = 300 };

static char root[] = "/tmp/confman-snapshot-XXXXXX";

static bool open_root(void)
{
    strcpy(root, "/tmp/confman-snapshot-XXXXXX");
    return mkdtemp(root) != NULL;
}

static void remove_name(void *context, const char *name)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s/%s", (const char *)context, name);
    if (unlink(path) != 0)
        return;
}

static bool remove_dir(const char *name)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof(path), "%s%s", root, name);
    return file_list(path, remove_name, path) == ERR_OK && rmdir(path) == 0;
}

static bool put(struct machine *m, struct alloc *heap, uint64_t index)
{
    struct arena arena;
    struct buf b;
    struct reply reply;
    const struct kv_change *changes;
    size_t n;
    char key[32];
    snprintf(key, sizeof(key), "key-%d", (int)index);
    struct request r = { .type = REQUEST_PUT,
                         .put = { .key = span_text(key), .value = SPAN("value") } };
    arena_open(&arena, heap);
    buf_open(&b, heap);
    machine_command(&r, 1700000000000, 1, &b);
    bool good = machine_apply(m, index, 3, buf_all(&b), 0, &arena, &reply, &changes, &n) == ERR_OK;
    buf_close(&b);
    arena_close(&arena);
    return good && reply.err == ERR_OK;
}

struct recovered {
    struct machine m;
    uint64_t term, vote, index;
};

static enum err on_piece(void *context, struct span piece, uint32_t crc)
{
    struct recovered *r = context;
    return machine_load_summed(&r->m, piece, crc);
}

static enum err on_checkpoint(void *context, uint64_t index, uint64_t term)
{
    struct recovered *r = context;
    r->index = index;
    return term == 3 ? machine_load_end(&r->m) : ERR_CORRUPT;
}

static enum err on_record(void *context, const struct log_record *record)
{
    struct recovered *r = context;
    r->term = record->term;
    r->vote = record->vote;
    return record->type == LOG_HARD_STATE ? ERR_OK : ERR_CORRUPT;
}

/* Creates a checkpoint file with some keys, as a node would write it. */
static bool make_snapshot(struct alloc *heap, char path[PATH_BYTES])
{
    struct machine m;
    struct raft_member members[] = { { .id = 8, .votes = RAFT_VOTER } };
    struct snapshot_restore o = { .dir = path,
                                  .cluster = 7,
                                  .member = 8,
                                  .salt = 1,
                                  .incarnation = 2,
                                  .segment_bytes = SEGMENT_BYTES };
    struct buf b;
    char why[STORAGE_WHY_MAX];
    snprintf(path, PATH_BYTES, "%s/first", root);
    machine_open(&m, heap);
    buf_open(&b, heap);
    raft_members_encode(members, 1, &b);
    o.members = buf_all(&b);
    bool good = true;
    for (uint64_t i = 1; i <= 2000; i++)
        good = put(&m, heap, i) && good;
    good = snapshot_restore(&m, &o, why) == ERR_OK && good;
    machine_close(&m);
    buf_close(&b);
    snprintf(path, PATH_BYTES, "%s/first/checkpoint-%016x", root, 2000);
    return good;
}

TEST(snapshot_makes_a_new_directory)
{
    struct alloc heap;
    struct machine m;
    struct recovered r = { .index = 0 };
    struct snapshot_info info;
    char path[PATH_BYTES], dir[PATH_BYTES], why[STORAGE_WHY_MAX] = "";
    alloc_heap(&heap);
    EXPECT(open_root() && make_snapshot(&heap, path));
    machine_open(&m, &heap);
    EXPECT(snapshot_read(path, &m, &info, why) == ERR_OK);
    EXPECT(info.cluster == 7 && info.member == 8 && m.applied_index == 2000);
    EXPECT(kv_revision(m.kv) == 2001 && info.pieces >= 5);
    snprintf(dir, sizeof(dir), "%s/second", root);
    struct snapshot_restore o = { .dir = dir,
                                  .cluster = 70,
                                  .member = 80,
                                  .members = SPAN("other members"),
                                  .salt = 1,
                                  .incarnation = 90,
                                  .segment_bytes = SEGMENT_BYTES };
    uint32_t digest = m.digest;
    EXPECT(snapshot_restore(&m, &o, why) == ERR_OK);
    EXPECT(snapshot_restore(&m, &o, why) == ERR_BAD_REQUEST && strstr(why, dir));
    struct storage_options s_options = {
        .dir = dir, .cluster = 1, .member = 1, .incarnation = 1, .segment_bytes = SEGMENT_BYTES
    };
    struct storage_reader reader = { &r, on_piece, on_checkpoint, on_record, NULL, NULL };
    struct storage *s;
    machine_open(&r.m, &heap);
    EXPECT(storage_open(&heap, &s_options, &s, why) == ERR_OK);
    EXPECT(storage_cluster_id(s) == 70 && storage_member_id(s) == 80 &&
           storage_data_dir_id(s) == 90);
    EXPECT(storage_recover(s, &reader, why) == ERR_OK && !storage_is_new(s));
    EXPECT(r.index == 2000 && r.term == 3 && r.vote == 0 && r.m.digest == digest);
    EXPECT(kv_revision(r.m.kv) == 2001 && span_is(machine_members_now(&r.m), "other members"));
    storage_close(s);
    machine_close(&r.m);
    machine_close(&m);
    EXPECT(remove_dir("/first") && remove_dir("/second") && remove_dir("") && heap.used == 0);
}

static bool create_path(const char *dir, const char *name, bool directory)
{
    char path[PATH_BYTES];
    struct file *f;
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    if (directory)
        return file_make_dir(path) == ERR_OK;
    if (file_open(path, FILE_CREATE, &f) != ERR_OK)
        return false;
    file_close(f);
    return true;
}

static enum err open_data(struct alloc *heap, const char *dir, char *why)
{
    struct storage_options o = {
        .dir = dir, .cluster = 1, .member = 1, .incarnation = 1, .segment_bytes = SEGMENT_BYTES
    };
    struct storage *s;
    enum err e = storage_open(heap, &o, &s, why);
    if (e == ERR_OK)
        storage_close(s);
    return e;
}

/* A mounted volume exists already and cannot be renamed. A server must refuse the leftovers of an
 * interrupted restore in it, and the next restore must start over. */
TEST(snapshot_into_a_volume)
{
    struct alloc heap;
    struct machine m;
    struct snapshot_info info;
    char path[PATH_BYTES], dir[PATH_BYTES], why[STORAGE_WHY_MAX] = "";
    alloc_heap(&heap);
    EXPECT(open_root() && make_snapshot(&heap, path) && create_path(root, "volume", true));
    snprintf(dir, sizeof(dir), "%s/volume", root);
    EXPECT(create_path(dir, "lost+found", true) && create_path(dir, "restore.part", true));
    EXPECT(create_path(dir, "restore.part/LOCK", false) &&
           create_path(dir, "restore.part/identity", false));
    EXPECT(create_path(dir, "checkpoint-0000000000000009", false));
    EXPECT(open_data(&heap, dir, why) == ERR_BAD_REQUEST && strstr(why, "restore"));
    machine_open(&m, &heap);
    EXPECT(snapshot_read(path, &m, &info, why) == ERR_OK);
    struct snapshot_restore o = { .dir = dir,
                                  .cluster = 70,
                                  .member = 80,
                                  .members = SPAN("other members"),
                                  .salt = 1,
                                  .incarnation = 90,
                                  .segment_bytes = SEGMENT_BYTES };
    EXPECT(snapshot_restore(&m, &o, why) == ERR_OK);
    EXPECT(open_data(&heap, dir, why) == ERR_OK);
    EXPECT(!create_path(dir, "restore.part/x", false) &&
           !create_path(dir, "checkpoint-0000000000000009/x", 0));
    EXPECT(snapshot_restore(&m, &o, why) == ERR_BAD_REQUEST);
    machine_close(&m);
    EXPECT(remove_dir("/volume/lost+found") && remove_dir("/volume") && remove_dir("/first"));
    EXPECT(create_path(root, "theirs", true) && create_path(root, "theirs/file", false));
    snprintf(dir, sizeof(dir), "%s/theirs", root);
    struct place place;
    EXPECT(restore_dir_check_target_is_empty(&place, dir, why) == ERR_BAD_REQUEST &&
           strstr(why, "not empty"));
    EXPECT(remove_dir("/theirs") && remove_dir("") && heap.used == 0);
}

static enum err read_damaged(struct alloc *heap, const char *path, struct span bytes)
{
    struct machine m;
    struct snapshot_info info;
    struct file *f;
    char why[STORAGE_WHY_MAX] = "";
    enum err e = file_open(path, FILE_CREATE, &f);
    if (e == ERR_OK) {
        e = file_write(f, 0, bytes);
        file_close(f);
    }
    machine_open(&m, heap);
    if (e == ERR_OK)
        e = snapshot_read(path, &m, &info, why);
    machine_close(&m);
    return e != ERR_OK && !strstr(why, path) ? ERR_INTERNAL : e;
}

TEST(snapshot_must_be_whole)
{
    struct alloc heap;
    struct file *f;
    uint64_t size = 0;
    char path[PATH_BYTES];
    alloc_heap(&heap);
    EXPECT(open_root() && make_snapshot(&heap, path));
    EXPECT(file_open(path, FILE_READ, &f) == ERR_OK && file_size(f, &size) == ERR_OK);
    uint8_t *bytes = mem_alloc(&heap, size);
    EXPECT(file_read(f, 0, bytes, size) == ERR_OK);
    file_close(f);
    EXPECT(read_damaged(&heap, path, span_of(bytes, size)) == ERR_OK);
    for (size_t at = 0; at < size; at += 1 + size / 50) {
        EXPECT(read_damaged(&heap, path, span_of(bytes, at)) == ERR_CORRUPT);
        bytes[at] ^= 4;
        enum err e = read_damaged(&heap, path, span_of(bytes, size));
        EXPECT(e == ERR_CORRUPT || e == ERR_FORMAT);
        bytes[at] ^= 4;
    }
    mem_free(&heap, bytes, size);
    EXPECT(remove_dir("/first") && remove_dir("") && heap.used == 0);
}
