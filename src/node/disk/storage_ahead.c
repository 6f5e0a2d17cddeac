/* Loads a checkpoint at startup with read-ahead: one thread reads and verifies the next pieces
 * while the caller's thread consumes the previous ones. */
#include <stdio.h>
#include "base/crc.h"
#include "node/disk/storage_int.h"

enum { GROUP_BYTES = 1 << 20, GROUP_PIECES = 8 };

/* Consecutive pieces of the checkpoint file, which the read-ahead thread reads in one job. */
struct piece_group {
    struct job job; /* must be first, so that a cast recovers this struct */
    struct storage_load *load;
    uint32_t *crc; /* running checksum of all pieces read */
    struct buf bytes;
    struct {
        size_t end;      /* where the piece ends in the `bytes` buffer */
        uint64_t offset; /* end offset in the file */
        uint32_t crc;
    } pieces[GROUP_PIECES];
    size_t n;
    enum err err; /* result of the last read; ERR_END after the file's last piece */
    char why[STORAGE_WHY_MAX];
};

static void no_op(struct job *job)
{
    (void)job;
}

void storage_run_job_on_thread_or_inline(struct worker *thread, struct job *job,
                                         void (*run)(struct job *job))
{
    *job = (struct job){ .run = run, .done = no_op };
    if (thread)
        thread_submit(thread, job);
    else
        run(job);
}

static void read_group(struct job *job)
{
    struct piece_group *s = (struct piece_group *)job;
    buf_reset(&s->bytes);
    for (s->n = 0; s->n < GROUP_PIECES && s->bytes.len < GROUP_BYTES; s->n++) {
        size_t at = s->bytes.len;
        s->err = checkpoint_read_next_piece(s->load, &s->bytes, s->why);
        if (s->err != ERR_OK)
            return;
        s->pieces[s->n].crc = *s->crc = crc32c(*s->crc, s->bytes.data + at, s->bytes.len - at);
        s->pieces[s->n].end = s->bytes.len;
        s->pieces[s->n].offset = s->load->offset;
    }
}

static enum err describe_reader_error(const struct storage_load *l, enum err e, uint64_t offset,
                                      char *why)
{
    if (e == ERR_CORRUPT)
        return checkpoint_format_corruption_error(l, offset, why);
    return e == ERR_FORMAT ? storage_format_path_error(e, why, l->path, STORAGE_NEWER) : e;
}

static enum err deliver_group(const struct piece_group *s, const struct storage_reader *reader,
                              char *why)
{
    for (size_t i = 0, at = 0; i < s->n; at = s->pieces[i++].end) {
        struct span piece = span_from(span_of(s->bytes.data, s->pieces[i].end), at);
        enum err e = reader->piece(reader->context, piece, s->pieces[i].crc);
        if (e != ERR_OK)
            return describe_reader_error(s->load, e, s->pieces[i].offset, why);
    }
    if (s->err != ERR_OK && s->err != ERR_END)
        snprintf(why, STORAGE_WHY_MAX, "%s", s->why);
    return s->err;
}

enum err checkpoint_read(struct storage_load *l, const struct storage_reader *reader, char *why)
{
    struct worker *thread = reader->checkpoint_thread;
    uint32_t crc = 0;
    struct piece_group shares[2] = { { .load = l, .crc = &crc }, { .load = l, .crc = &crc } };
    enum err e = ERR_OK;
    buf_open(&shares[0].bytes, &l->alloc);
    buf_open(&shares[1].bytes, &l->alloc);
    read_group(&shares[0].job);
    for (int i = 0; e == ERR_OK; i = !i) {
        if (shares[i].err == ERR_OK)
            storage_run_job_on_thread_or_inline(thread, &shares[!i].job, read_group);
        e = deliver_group(&shares[i], reader, why);
        if (thread)
            thread_drain(thread);
    }
    buf_close(&shares[0].bytes);
    buf_close(&shares[1].bytes);
    if (e != ERR_END)
        return e;
    return describe_reader_error(l, reader->checkpoint(reader->context, l->index, l->term),
                                 l->offset, why);
}
