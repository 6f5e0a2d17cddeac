/* The outbox stores applied records and their chain hashes on disk for other regions; see
 * outbox.h. */
#include "node/replication/outbox.h"
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "io/file/file.h"
#include "io/thread/thread.h"

static struct outbox_stream *find(const struct outbox *o, uint32_t group, uint64_t origin)
{
    for (size_t i = 0; i < o->streams.n; i++)
        if (o->streams.items[i].origin == origin && o->streams.items[i].group == group)
            return &o->streams.items[i];
    return NULL;
}

static struct outbox_stream *find_or_add(struct outbox *o, uint32_t group, uint64_t origin)
{
    struct outbox_stream *found = find(o, group, origin);
    if (found)
        return found;
    char name[SPOOL_NAME_MAX];
    struct outbox_stream s = { .group = group, .origin = origin };
    snprintf(name, sizeof(name), "%u-%016llx.records", group, (unsigned long long)origin);
    s.records = spool_open(&o->dir, name, 0);
    snprintf(name, sizeof(name), "%u-%016llx.chains", group, (unsigned long long)origin);
    s.chains = spool_open(&o->dir, name, sizeof(uint64_t));
    VEC_PUSH(&o->streams, o->dir.alloc, s);
    return &o->streams.items[o->streams.n - 1];
}

static uint64_t applied(const struct region_state *state, const struct outbox_stream *s)
{
    return version_vector_get(region_applied_version_vector(state, s->group), s->origin);
}

/* ---- recovery and closing ---- */

struct found_file {
    struct spool *spool;
    uint64_t segment;
};

struct listing {
    struct outbox *outbox;
    VEC(struct found_file) files;
};

static void list_file(void *context, const char *name)
{
    struct listing *l = context;
    char *at;
    uint32_t group = (uint32_t)strtoul(name, &at, 10);
    if (*at != '-')
        return;
    uint64_t origin = strtoull(at + 1, &at, 16);
    bool records = span_starts(span_text(at), SPAN(".records."));
    if (!records && !span_starts(span_text(at), SPAN(".chains.")))
        return;
    uint64_t segment = strtoull(at + strlen(records ? ".records." : ".chains."), &at, 10);
    if (*at || !segment)
        return;
    const struct outbox_stream *s = find_or_add(l->outbox, group, origin);
    struct found_file f = { records ? s->records : s->chains, segment };
    VEC_PUSH(&l->files, l->outbox->dir.alloc, f);
}

static int by_segment(const void *a, const void *b)
{
    const struct found_file *x = a, *y = b;
    return (x->segment > y->segment) - (x->segment < y->segment);
}

void replication_outbox_load_from_disk(struct outbox *o, const struct region_state *state)
{
    struct listing l = { .outbox = o };
    enum err e = file_list(o->dir.path, list_file, &l);
    if (e != ERR_OK && e != ERR_NOT_FOUND)
        o->dir.failed(o->dir.context, file_why());
    if (l.files.n)
        qsort(l.files.items, l.files.n, sizeof(*l.files.items), by_segment);
    for (size_t i = 0; i < l.files.n; i++)
        spool_recover_segment(l.files.items[i].spool, l.files.items[i].segment);
    VEC_CLOSE(&l.files, o->dir.alloc);
    for (size_t i = 0; i < o->streams.n; i++) {
        const struct outbox_stream *s = &o->streams.items[i];
        uint64_t last =
            spool_last_entry_number(s->chains) < applied(state, s) ? 0 : applied(state, s);
        spool_truncate(s->records, last);
        spool_truncate(s->chains, last);
    }
}

void replication_outbox_close(struct outbox *o)
{
    replication_outbox_sync_to_disk(o);
    while (o->dir.jobs)
        thread_drain(o->dir.worker);
    for (size_t i = 0; i < o->streams.n; i++) {
        spool_close(o->streams.items[i].records);
        spool_close(o->streams.items[i].chains);
    }
    VEC_CLOSE(&o->streams, o->dir.alloc);
}

/* ---- writing ---- */

void replication_outbox_append(struct outbox *o, const struct region_applied_record *record,
                               int64_t wall_ms)
{
    const struct outbox_stream *s = find_or_add(o, record->group, record->origin);
    uint8_t chain[sizeof(record->chain)];
    for (size_t i = 0; i < sizeof(chain); i++)
        chain[i] = (uint8_t)(record->chain >> 8 * i);
    spool_append(s->records, record->number, record->bytes, wall_ms);
    spool_append(s->chains, record->number, span_of(chain, sizeof(chain)), wall_ms);
}

void replication_outbox_drop_unapplied(struct outbox *o, const struct region_state *state)
{
    for (size_t i = 0; i < o->streams.n; i++) {
        const struct outbox_stream *s = &o->streams.items[i];
        spool_truncate(s->records, applied(state, s));
        spool_truncate(s->chains, applied(state, s));
    }
}

void replication_outbox_sync_to_disk(struct outbox *o)
{
    for (size_t i = 0; i < o->streams.n; i++) {
        spool_sync_to_disk(o->streams.items[i].records);
        spool_sync_to_disk(o->streams.items[i].chains);
    }
}

/* ---- trimming ---- */

/* If the replication group's stored records exceed `bytes_max`, returns the on-disk queue (spool)
 * that holds the oldest of them. Otherwise returns NULL. */
static struct spool *oldest_if_over_limit(const struct outbox *o, uint32_t group,
                                          uint64_t bytes_max)
{
    struct spool *oldest = NULL;
    int64_t oldest_ms = INT64_MAX, wall_ms;
    uint64_t bytes = 0, last;
    for (size_t i = 0; i < o->streams.n; i++) {
        struct spool *s = o->streams.items[i].records;
        if (o->streams.items[i].group != group || !spool_get_oldest_block(s, &last, &wall_ms))
            continue;
        bytes += spool_bytes(s);
        if (wall_ms < oldest_ms) {
            oldest = s;
            oldest_ms = wall_ms;
        }
    }
    return bytes > bytes_max ? oldest : NULL;
}

static void trim_stream(const struct outbox_stream *s, uint64_t stable,
                        const struct outbox_limits *b)
{
    uint64_t last;
    int64_t wall_ms;
    while (spool_get_oldest_block(s->records, &last, &wall_ms) &&
           (last <= stable || b->now_ms - wall_ms > b->keep_ms))
        spool_drop_oldest_block(s->records);
    while (spool_get_oldest_block(s->chains, &last, &wall_ms) &&
           last < spool_last_entry_number(s->chains) &&
           (spool_bytes(s->chains) > b->group_bytes + SPOOL_BLOCK_BYTES ||
            (last <= stable && b->now_ms - wall_ms > b->keep_ms * OUTBOX_CHAINS_LONGER)))
        spool_drop_oldest_block(s->chains);
}

void replication_outbox_trim(struct outbox *o, const struct region_state *state,
                             const struct outbox_limits *b)
{
    for (size_t i = 0; i < o->streams.n; i++) {
        const struct outbox_stream *s = &o->streams.items[i];
        trim_stream(
            s, version_vector_get(region_get_stable_version_vector(state, s->group), s->origin), b);
    }
    for (size_t i = 0; i < o->streams.n; i++) {
        const struct outbox_stream *s = &o->streams.items[i];
        struct spool *oldest;
        while (spool_bytes(s->records) &&
               (oldest = oldest_if_over_limit(o, s->group, b->group_bytes)))
            spool_drop_oldest_block(oldest);
    }
}

/* ---- reading ---- */

enum spool_read replication_outbox_read_records(struct outbox *o, uint32_t group,
                                                struct region_record_id from, struct span *records,
                                                size_t *count)
{
    const struct outbox_stream *s = find(o, group, from.origin);
    return s ? spool_read(s->records, from.number, records, count) : SPOOL_MISSING;
}

bool replication_outbox_get_chain_hash(struct outbox *o, const struct region_state *state,
                                       uint32_t group, struct region_record_id record,
                                       uint64_t *chain)
{
    const struct outbox_stream *s = find(o, group, record.origin);
    struct span entries;
    size_t count;
    *chain = 0;
    if (!record.number)
        return true;
    if (record.number ==
        version_vector_get(region_applied_version_vector(state, group), record.origin)) {
        *chain = region_applied_chain_hash(state, group, record.origin);
        return true;
    }
    if (!s)
        return false;
    spool_load_block_synchronously(s->chains, record.number + 1);
    return spool_read(s->chains, record.number + 1, &entries, &count) == SPOOL_READY &&
           span_u64(&entries, chain);
}

uint64_t replication_outbox_next_record_number(const struct outbox *o, uint32_t group,
                                               struct region_record_id after)
{
    const struct outbox_stream *s = find(o, group, after.origin);
    return s ? spool_first_entry_number_after(s->records, after.number) : 0;
}

uint64_t outbox_bytes(const struct outbox *o)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < o->streams.n; i++)
        bytes += spool_bytes(o->streams.items[i].records);
    return bytes;
}
