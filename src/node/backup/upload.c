/* Sends a checkpoint to a bucket or a program, encrypting it chunk by chunk as it is read. */
#include "node/backup/upload.h"
#include <stdio.h>
#include <stdlib.h>
#include "io/process/process.h"
#include "node/backup/folder.h"

/* The folder in the data directory that holds a backup while backup-command runs. */
#define OUTGOING "outgoing"

enum { COMMAND_TIMEOUT_MS = 3600 * 1000 };

static enum err fail(struct backup_upload *u, const char *why)
{
    snprintf(u->why, STORAGE_WHY_MAX, "%s", why);
    return ERR_IO;
}

/* ---- the backups in a bucket ---- */

static void collect(void *context, const char *name, uint64_t size_bytes)
{
    struct backup_listing *l = context;
    struct backup_object o = { .size_bytes = size_bytes };
    if (backup_name_parse(name, BACKUP_SUFFIX, &o.name))
        VEC_PUSH(&l->objects, &l->alloc, o);
}

static int oldest_first(const void *a, const void *b)
{
    const struct backup_object *x = a, *y = b;
    if (x->name.at_s != y->name.at_s)
        return x->name.at_s < y->name.at_s ? -1 : 1;
    return (x->name.cluster > y->name.cluster) - (x->name.cluster < y->name.cluster);
}

bool backup_listing_read(struct backup_listing *l, struct s3 *s)
{
    *l = (struct backup_listing){ .objects.n = 0 };
    alloc_heap(&l->alloc);
    bool good = s3_list(s, BACKUP_NAME_START, collect, l);
    if (l->objects.n)
        qsort(l->objects.items, l->objects.n, sizeof(*l->objects.items), oldest_first);
    return good;
}

void backup_listing_close(struct backup_listing *l)
{
    VEC_CLOSE(&l->objects, &l->alloc);
}

/* Lists this cluster's backups. As in a folder, those that are dated in the future are ignored. */
static bool list_own(const struct backup_upload *u, struct s3 *s, struct backup_listing *l)
{
    bool good = backup_listing_read(l, s);
    size_t kept = 0;
    for (size_t i = 0; i < l->objects.n; i++) {
        struct backup_name name = l->objects.items[i].name;
        if (name.cluster == u->name.cluster && name.at_s <= u->name.at_s)
            l->objects.items[kept++] = l->objects.items[i];
    }
    l->objects.n = kept;
    return good;
}

enum err backup_upload_find_newest(struct backup_upload *u, int64_t *out)
{
    struct s3 s = { .url = u->url, .stop = u->cancelled };
    struct backup_listing l;
    bool good = list_own(u, &s, &l);
    if (good)
        *out = l.objects.n ? l.objects.items[l.objects.n - 1].name.at_s : 0;
    backup_listing_close(&l);
    return good ? ERR_OK : fail(u, s.why);
}

/* `context` is the name of the newest backup that may be deleted. */
static bool is_due(void *context, const char *text)
{
    const struct backup_name *last = context;
    struct backup_name name;
    return backup_name_parse(text, BACKUP_SUFFIX, &name) && name.cluster == last->cluster &&
           name.at_s <= last->at_s;
}

/* A backup that a retention policy or a legal hold protects does not keep the others from going. */
enum err backup_upload_prune(struct backup_upload *u, size_t keep, int64_t interval_s)
{
    struct s3 s = { .url = u->url, .stop = u->cancelled };
    struct backup_listing l;
    struct backup_name last = { u->name.cluster, u->name.at_s - (int64_t)keep * interval_s };
    char text[BACKUP_NAME_BYTES];
    enum err e = list_own(u, &s, &l) ? ERR_OK : fail(u, s.why);
    bool goes_on = e == ERR_OK && l.objects.n >= keep;
    if (goes_on && l.objects.items[l.objects.n - keep].name.at_s <= last.at_s)
        last.at_s = l.objects.items[l.objects.n - keep].name.at_s - 1;
    for (size_t i = 0; goes_on && l.objects.items[i].name.at_s <= last.at_s; i++) {
        backup_name_format(l.objects.items[i].name, BACKUP_SUFFIX, text);
        if (!s3_delete(&s, text)) {
            e = fail(u, s.why);
            goes_on = s.refused;
        }
    }
    backup_listing_close(&l);
    return !goes_on || s3_erase_versions(&s, BACKUP_NAME_START, is_due, &last) ? e : fail(u, s.why);
}

/* ---- producing the file ---- */

struct reader {
    struct backup_upload *upload;
    const struct storage_source *source;
    uint64_t chunks;
    enum err err;
};

static bool read_chunk(void *context, struct buf *out, bool *last)
{
    struct reader *r = context;
    struct backup_upload *u = r->upload;
    uint8_t plain[ENVELOPE_CHUNK_BYTES];
    uint64_t at = r->chunks * sizeof(plain), left = r->source->offer.size - at;
    *last = left <= sizeof(plain);
    struct span chunk = span_of(plain, *last ? left : sizeof(plain));
    r->err = *u->cancelled ? ERR_STOPPED
                           : storage_read_outgoing_checkpoint(r->source, at, plain, chunk.len);
    if (r->err != ERR_OK)
        return false;
    if (!at)
        buf_span(out, u->header);
    if (u->header.len)
        envelope_write_chunk(&u->envelope, r->chunks, *last, chunk, out);
    else
        buf_span(out, chunk);
    r->chunks++;
    return true;
}

/* ---- the operator's program ---- */

static void remove_outgoing(void *folder, const char *name)
{
    char path[2 * STORAGE_PATH_MAX];
    snprintf(path, sizeof(path), "%s/%s", (const char *)folder, name);
    if (span_starts(span_text(name), SPAN(BACKUP_NAME_START)))
        (void)!file_remove(path); /* the next attempt tries again */
}

static enum err write_file(struct reader *r, const char *path, struct buf *chunk)
{
    struct file *to;
    bool last = false;
    enum err e = file_open(path, FILE_CREATE, &to);
    if (e != ERR_OK)
        return e;
    for (uint64_t at = 0; e == ERR_OK && !last; at += chunk->len) {
        buf_reset(chunk);
        e = read_chunk(r, chunk, &last) ? file_write(to, at, buf_all(chunk)) : r->err;
    }
    if (e == ERR_OK)
        e = file_sync(to);
    file_close(to);
    return e;
}

static enum err send_to_command(struct reader *r, const char *name)
{
    struct backup_upload *u = r->upload;
    char folder[STORAGE_PATH_MAX], path[2 * STORAGE_PATH_MAX];
    struct alloc heap;
    struct buf scratch;
    struct process_filter f = { .path = u->command,
                                .argv = (const char *const[]){ u->command, path, NULL },
                                .input = SPAN(""),
                                .output = &scratch,
                                .timeout_ms = COMMAND_TIMEOUT_MS,
                                .stop = u->cancelled };
    snprintf(folder, sizeof(folder), "%s/" OUTGOING, u->data_dir);
    snprintf(path, sizeof(path), "%s/%s", folder, name);
    (void)!file_list(folder, remove_outgoing, folder); /* leftovers of a killed process */
    if (file_free_bytes(u->data_dir) < u->reserved_bytes + r->source->offer.size)
        return fail(u, "the data directory's disk has no space for the program's file");
    alloc_heap(&heap);
    buf_open(&scratch, &heap);
    enum err e = file_make_dir(folder);
    if (e == ERR_OK)
        e = write_file(r, path, &scratch);
    if (e != ERR_OK)
        e = storage_format_system_error(e, u->why);
    else if (process_run_and_capture_output(&f) != ERR_OK)
        e = fail(u, f.why);
    buf_close(&scratch);
    (void)!file_list(folder, remove_outgoing, folder);
    (void)!file_remove(folder);
    return e;
}

enum err backup_upload_send(struct backup_upload *u, const struct storage_source *source)
{
    struct reader r = { .upload = u, .source = source };
    struct s3 s = { .url = u->url, .stop = u->cancelled };
    char name[BACKUP_NAME_BYTES];
    backup_name_format(u->name, BACKUP_SUFFIX, name);
    struct storage_load l;
    enum err e = storage_load_outgoing_checkpoint(&l, source, u->why);
    if (e == ERR_OK)
        e = backup_verify_and_close(&l, u->cancelled, u->why);
    if (e != ERR_OK)
        return e;
    if (u->command)
        return send_to_command(&r, name);
    if (s3_put(&s, name, read_chunk, &r))
        return ERR_OK;
    return r.err == ERR_OK ? fail(u, s.why) : storage_format_system_error(r.err, u->why);
}
