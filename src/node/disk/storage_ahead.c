/* Loading a checkpoint at the start: one thread reads and checks the next pieces, while the
 * caller's takes the ones before. */
#include <stdio.h>
#include "base/crc.h"
#include "node/disk/storage_int.h"

enum { SHARE_BYTES = 1 << 20, SHARE_PIECES = 8 };

/* Pieces in a row. */
struct share {
    struct job job; /* first */
    struct storage_load *load;
    uint32_t *crc; /* of all pieces that were read */
    struct buf bytes;
    struct {
        size_t end;      /* in bytes */
        uint64_t offset; /* of its end in the file */
        uint32_t crc;
    } pieces[SHARE_PIECES];
    size_t n;
    enum err err; /* of what follows them */
    char why[STORAGE_WHY_MAX];
};

static void nothing(struct job *job)
{
    (void)job;
}

void storage_run_ahead(struct worker *thread, struct job *job, void (*run)(struct job *job))
{
    *job = (struct job){ .run = run, .done = nothing };
    if (thread)
        thread_submit(thread, job);
    else
        run(job);
}

static void read_share(struct job *job)
{
    struct share *s = (struct share *)job;
    buf_reset(&s->bytes);
    for (s->n = 0; s->n < SHARE_PIECES && s->bytes.len < SHARE_BYTES; s->n++) {
        size_t at = s->bytes.len;
        s->err = checkpoint_next(s->load, &s->bytes, s->why);
        if (s->err != ERR_OK)
            return;
        s->pieces[s->n].crc = *s->crc = crc32c(*s->crc, s->bytes.data + at, s->bytes.len - at);
        s->pieces[s->n].end = s->bytes.len;
        s->pieces[s->n].offset = s->load->offset;
    }
}

static enum err refused(const struct storage_load *l, enum err e, uint64_t offset, char *why)
{
    if (e == ERR_CORRUPT)
        return checkpoint_damaged(l, offset, why);
    return e == ERR_FORMAT ? storage_refuse(e, why, l->path, STORAGE_NEWER) : e;
}

static enum err give_share(const struct share *s, const struct storage_reader *reader, char *why)
{
    for (size_t i = 0, at = 0; i < s->n; at = s->pieces[i++].end) {
        struct span piece = span_from(span_of(s->bytes.data, s->pieces[i].end), at);
        enum err e = reader->piece(reader->context, piece, s->pieces[i].crc);
        if (e != ERR_OK)
            return refused(s->load, e, s->pieces[i].offset, why);
    }
    if (s->err != ERR_OK && s->err != ERR_END)
        snprintf(why, STORAGE_WHY_MAX, "%s", s->why);
    return s->err;
}

enum err checkpoint_read(struct storage_load *l, const struct storage_reader *reader, char *why)
{
    struct worker *thread = reader->checkpoint_thread;
    uint32_t crc = 0;
    struct share shares[2] = { { .load = l, .crc = &crc }, { .load = l, .crc = &crc } };
    enum err e = ERR_OK;
    buf_open(&shares[0].bytes, &l->alloc);
    buf_open(&shares[1].bytes, &l->alloc);
    read_share(&shares[0].job);
    for (int i = 0; e == ERR_OK; i = !i) {
        if (shares[i].err == ERR_OK)
            storage_run_ahead(thread, &shares[!i].job, read_share);
        e = give_share(&shares[i], reader, why);
        if (thread)
            thread_drain(thread);
    }
    buf_close(&shares[0].bytes);
    buf_close(&shares[1].bytes);
    if (e != ERR_END)
        return e;
    return refused(l, reader->checkpoint(reader->context, l->index, l->term), l->offset, why);
}
