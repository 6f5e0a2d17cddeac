/* Stores the journal of administrative changes, and saves it in checkpoints; see journal.h. */
#include "core/journal/journal.h"
#include "base/check.h"
#include "core/journal/receipts.h"

#define DAY_MS (INT64_C(24) * 3600 * 1000)

/* The journal's entries are concatenated in `bytes`. The space of dropped entries at the front is
 * reclaimed once they make up half of that buffer. */
struct journal {
    struct alloc *alloc;
    struct buf bytes;
    size_t *starts; /* ring of the entries' offsets in `bytes` */
    size_t first, n;
    uint64_t cluster;
    int64_t expected_ms;
    struct buf expected;
    struct receipts receipts;
};

struct journal *journal_open(struct alloc *alloc)
{
    struct journal *j = mem_zero(alloc, sizeof(*j));
    j->alloc = alloc;
    buf_open(&j->bytes, alloc);
    buf_open(&j->expected, alloc);
    receipts_open(&j->receipts, alloc);
    return j;
}

void journal_close(struct journal *j)
{
    if (j->starts)
        mem_free(j->alloc, j->starts, JOURNAL_LINES_MAX * sizeof(*j->starts));
    buf_close(&j->bytes);
    buf_close(&j->expected);
    receipts_close(&j->receipts);
    mem_free(j->alloc, j, sizeof(*j));
}

static size_t *start_of(const struct journal *j, size_t i)
{
    return &j->starts[(j->first + i) % JOURNAL_LINES_MAX];
}

static void drop_oldest(struct journal *j)
{
    j->first = (j->first + 1) % JOURNAL_LINES_MAX;
    j->n--;
    size_t dead = j->n ? *start_of(j, 0) : j->bytes.len;
    if (dead < j->bytes.len / 2)
        return;
    buf_consume(&j->bytes, dead);
    for (size_t i = 0; i < j->n; i++)
        *start_of(j, i) -= dead;
}

static struct span truncate_text(struct span s)
{
    return s.len > JOURNAL_TEXT_MAX ? span_of(s.data, JOURNAL_TEXT_MAX) : s;
}

static void write_line(const struct journal_entry *l, struct buf *out)
{
    buf_u8(out, l->what);
    buf_whole(out, l->at_ms);
    buf_whole(out, l->revision);
    buf_sized(out, truncate_text(l->who));
    buf_sized(out, truncate_text(l->name));
    buf_sized(out, truncate_text(l->more));
}

static bool read_text(struct span *in, struct span *out)
{
    uint64_t len;
    return span_varint(in, &len) && len <= JOURNAL_TEXT_MAX && span_take(in, (size_t)len, out);
}

static bool read_line(struct span *in, struct journal_entry *out)
{
    uint64_t at, revision;
    if (!span_u8(in, &out->what) || out->what == 0 || out->what >= JOURNAL_WHAT_END ||
        !span_varint(in, &at) || at > INT64_MAX || !span_varint(in, &revision) ||
        revision > INT64_MAX)
        return false;
    out->at_ms = (int64_t)at;
    out->revision = (int64_t)revision;
    return read_text(in, &out->who) && read_text(in, &out->name) && read_text(in, &out->more);
}

static void append(struct journal *j, const struct journal_entry *line)
{
    CHECK(j->n < JOURNAL_LINES_MAX);
    if (!j->starts)
        j->starts = mem_zero(j->alloc, JOURNAL_LINES_MAX * sizeof(*j->starts));
    *start_of(j, j->n++) = j->bytes.len;
    write_line(line, &j->bytes);
}

void journal_add(struct journal *j, const struct journal_entry *entry)
{
    CHECK(entry->what > 0 && entry->what < JOURNAL_WHAT_END && entry->at_ms >= 0);
    while (j->n == JOURNAL_LINES_MAX ||
           (j->n && journal_get_entry(j, 0).at_ms < entry->at_ms - JOURNAL_DAYS_MAX * DAY_MS))
        drop_oldest(j);
    append(j, entry);
}

size_t journal_count(const struct journal *j)
{
    return j->n;
}

struct journal_entry journal_get_entry(const struct journal *j, size_t i)
{
    struct journal_entry out = { 0 };
    CHECK(i < j->n);
    struct span in = span_from(buf_all(&j->bytes), *start_of(j, i));
    bool read = read_line(&in, &out);
    CHECK(read);
    return out;
}

void journal_set_membership_change_requester(struct journal *j, int64_t at_ms, struct span author)
{
    j->expected_ms = at_ms;
    buf_reset(&j->expected);
    buf_span(&j->expected, truncate_text(author));
}

struct span journal_get_membership_change_requester(const struct journal *j, int64_t *at_ms)
{
    *at_ms = j->expected_ms;
    return buf_all(&j->expected);
}

uint64_t journal_get_cluster_id(const struct journal *j)
{
    return j->cluster;
}

void journal_set_cluster_id(struct journal *j, uint64_t cluster)
{
    j->cluster = cluster;
}

struct receipts *journal_receipts(struct journal *j)
{
    return &j->receipts;
}

void journal_save(const struct journal *j, struct buf *out)
{
    buf_u64(out, j->cluster);
    buf_whole(out, j->expected_ms);
    buf_sized(out, buf_all(&j->expected));
    buf_varint(out, j->n);
    if (j->n)
        buf_span(out, span_from(buf_all(&j->bytes), *start_of(j, 0)));
    if (j->receipts.oldest) /* A checkpoint of release 0.4 has none. */
        receipts_save(&j->receipts, out);
}

enum err journal_load(struct journal *j, struct span *in)
{
    uint64_t expected_ms, n;
    struct span who;
    struct journal_entry line;
    CHECK(j->n == 0);
    if (!span_u64(in, &j->cluster) || !span_varint(in, &expected_ms) || expected_ms > INT64_MAX ||
        !read_text(in, &who) || !span_varint(in, &n) || n > JOURNAL_LINES_MAX)
        return ERR_CORRUPT;
    journal_set_membership_change_requester(j, (int64_t)expected_ms, who);
    for (uint64_t i = 0; i < n; i++) {
        if (!read_line(in, &line))
            return ERR_CORRUPT;
        append(j, &line);
    }
    return in->len ? receipts_load(&j->receipts, in) : ERR_OK;
}
