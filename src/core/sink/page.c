/* Builds the pages that sinks read: the changes after a cursor, a part of a snapshot, or a part of
 * the names that were deleted after a cursor. */
#include "base/check.h"
#include "core/config/config.h"
#include "core/flagset/segment.h"
#include "core/sink/sink.h"
#include "wire/protobuf/protobuf.h"

enum { CHUNK = 256, AHEAD = 8, FLAG_NAME_BYTES = 100 };
_Static_assert((int)FEED_JSON == KV_JSON && (int)FEED_TYPES == KV_TYPE_COUNT, "the same numbers");

struct page_builder {
    const struct kv *kv;
    const struct sink_query *query;
    struct feed_page page;
    struct buf *out;
    size_t looked;
    /* The previous key's prefix and environment, cached because the next key usually shares
     * them. */
    struct span folder, environment;
    bool flag;
};

static void add_scope(struct sink_query *q, enum keys_prefix_id kind, struct span environment,
                      struct arena *arena)
{
    struct buf b;
    size_t at = 0;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(kind));
    if (environment.len) {
        buf_span(&b, environment);
        buf_u8(&b, '/');
        buf_span(&b, kind == KEYS_CONFIG ? q->prefix : SPAN_NONE);
    }
    struct span scope = arena_take(arena, &b);
    while (at < q->n_scopes && span_compare(q->scopes[at], scope) < 0)
        at++;
    if (at < q->n_scopes && span_equal(q->scopes[at], scope))
        return;
    CHECK(q->n_scopes < sizeof(q->scopes) / sizeof(*q->scopes));
    memmove(q->scopes + at + 1, q->scopes + at, (q->n_scopes++ - at) * sizeof(scope));
    q->scopes[at] = scope;
}

void sink_query_add_environment(struct sink_query *q, struct span environment, bool include_flags,
                                struct arena *arena)
{
    add_scope(q, KEYS_CONFIG, environment, arena);
    if (include_flags)
        add_scope(q, KEYS_FLAG, environment, arena);
}

static bool enter_folder(struct page_builder *f, struct span key)
{
    f->flag = !span_starts(key, keys_prefix(KEYS_CONFIG));
    CHECK(!f->flag || span_starts(key, keys_prefix(KEYS_FLAG)));
    struct span rest = span_from(key, keys_prefix(f->flag ? KEYS_FLAG : KEYS_CONFIG).len);
    const uint8_t *slash = memchr(rest.data, '/', rest.len);
    f->environment = span_of(rest.data, slash ? (size_t)(slash - rest.data) : 0);
    bool good = slash && environment_name_is_valid(f->environment);
    f->folder = span_of(key.data, good ? (size_t)(slash + 1 - key.data) : 0);
    return good;
}

/* True for a valid name. The common case, printable ASCII, is checked in one pass. */
static bool is_name(struct span name)
{
    size_t i = 0;
    while (i < name.len && (uint8_t)(name.data[i] - ' ') <= '~' - ' ')
        i++;
    return (i && i == name.len && i <= CONFIG_KEY_MAX) ||
           (!config_key_validation_error(name) && utf8_valid(name));
}

/* Splits a store key into environment and name. Returns false for an invalid key, which only an
 * etcd client can have written. */
static bool split_key(struct page_builder *f, struct span key, struct feed_change *c)
{
    if ((!f->folder.len || !span_starts(key, f->folder)) && !enter_folder(f, key))
        return false;
    c->flag = f->flag;
    c->environment = f->environment;
    c->key = span_from(key, f->folder.len);
    return is_name(c->key) && (!c->flag || c->key.len <= FLAG_NAME_BYTES);
}

static int64_t time_of(const struct kv_version *v)
{
    return kv_updated_ms(v) > 0 ? kv_updated_ms(v) : 0;
}

/* Appends the change `v` to the page, with its author's reason from the change log.
 *
 * Set `alone` if `v` is the only write of its revision. That skips looking up the reason. A reason
 * is written in the same revision as its change, so a lone write cannot have one. */
static void add_change(struct page_builder *f, const struct kv_version *v, bool alone)
{
    struct feed_change c = { .deleted = v->tombstone,
                             .type = v->type,
                             .value = kv_value(v),
                             .author = kv_author(f->kv, v),
                             .revision = v->mod_revision,
                             .version = kv_get_cumulative_version_number(v),
                             .updated_ms = time_of(v) };
    struct span creator;
    if (segment_is_key(kv_key(v)))
        return;
    if (!split_key(f, kv_key(v), &c)) {
        f->page.skipped++;
        return;
    }
    if (!c.flag && !span_starts(c.key, f->query->prefix))
        return;
    if (!f->query->created || kv_version(v) <= 1 ||
        !kv_get_creation_time_and_author(f->kv, v, &c.created_ms, &creator) || c.created_ms < 0)
        c.created_ms = c.updated_ms;
    if (!alone)
        c.reason = change_log_get_message_for_key_version(f->kv, v);
    feed_write_change(&c, f->out);
    f->page.n++;
}

static int64_t revision_time(const struct kv *kv, int64_t revision)
{
    struct kv_cursor at = { .revision = revision };
    const struct kv_version *v;
    bool known = revision > kv_compact_revision(kv) && kv_past(kv, &at, &v, 1) &&
                 v->mod_revision == revision;
    return known ? time_of(v) : 0;
}

static bool is_full(const struct page_builder *f, bool within_revision)
{
    size_t times = within_revision ? SINK_SPLIT : 1;
    return f->page.n >= (within_revision ? (size_t)FEED_CHANGES_MAX : (size_t)SINK_PAGE_CHANGES) ||
           f->out->len >= times * SINK_PAGE_BYTES || f->looked >= times * SINK_PAGE_WRITES;
}

static bool in_scope(const struct sink_query *q, struct span key)
{
    for (size_t i = 0; i < q->n_scopes; i++)
        if (span_starts(key, q->scopes[i]))
            return true;
    return false;
}

/* Adds the writes to the page. Returns false once the page is full. */
static bool add_writes(struct page_builder *f, const struct kv_version **writes, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = writes[i];
        if (i + AHEAD + AHEAD < n) { /* prefetch, as cache misses dominate the cost */
            __builtin_prefetch(writes[i + AHEAD + AHEAD]->value);
            kv_prefetch_key(writes[i + AHEAD]);
        }
        bool within = v->mod_revision == f->page.cursor.revision;
        if (is_full(f, within)) {
            f->page.cursor.part = within ? kv_sub_revision(v) : 0;
            return false;
        }
        struct span key = kv_key(v);
        f->looked++;
        f->page.cursor.revision = v->mod_revision;
        f->page.moved = f->page.moved || !span_starts(key, keys_prefix(KEYS_SINK));
        if (keys_is_reserved(key) && in_scope(f->query, key))
            add_change(f, v,
                       !kv_sub_revision(v) && i + 1 < n &&
                           writes[i + 1]->mod_revision != v->mod_revision);
    }
    return true;
}

static enum err fill_history(struct page_builder *f)
{
    const struct feed_cursor *from = &f->query->cursor;
    struct kv_cursor at = { from->revision + !from->part, (uint32_t)from->part };
    const struct kv_version *writes[CHUNK];
    if (at.revision <= kv_compact_revision(f->kv))
        return ERR_COMPACTED;
    for (size_t n; !f->page.more && (n = kv_past(f->kv, &at, writes, CHUNK)) > 0;)
        f->page.more = !add_writes(f, writes, n);
    if (!f->page.more)
        f->page.cursor = (struct feed_cursor){ .revision = kv_revision(f->kv) };
    return ERR_OK;
}

/* Adds the keys of [from, end) at the page's revision, and sets `next` if more remain. */
static enum err add_snapshot(struct page_builder *f, struct span from, struct span end,
                             struct arena *arena)
{
    struct kv_page found;
    size_t i = 0;
    enum err e =
        kv_page_kept(f->kv, from, end, f->page.cursor.revision, SINK_PAGE_CHANGES, arena, &found);
    if (e != ERR_OK)
        return e;
    for (; i < found.n && !is_full(f, false); i++)
        add_change(f, found.items[i], false);
    f->page.next = i < found.n ? kv_key(found.items[i]) : found.next;
    return ERR_OK;
}

/* Adds to the page the newest deletion of each key in the range, if that deletion comes after the
 * query's cursor. */
static void add_deletions(struct page_builder *f, struct span from, struct span end,
                          struct arena *arena)
{
    int64_t first = f->query->cursor.revision + !f->query->cursor.part;
    const struct kv_version *added = NULL;
    struct kv_written found;
    kv_written(f->kv, from, end, INT64_MIN, INT64_MAX, arena, &found);
    f->page.next = found.next;
    for (size_t i = 0; i < found.n; i++) {
        const struct kv_version *v = found.items[i].version;
        if (!v->tombstone || v->mod_revision < first || (added && kv_same_key(added, v)))
            continue;
        if (is_full(f, false)) {
            f->page.next = kv_key(v);
            return;
        }
        add_change(f, v, true);
        added = v;
    }
}

/* Fills a page in the order of keys. Each page has keys from only one of the query's prefixes. */
static enum err fill_by_key(struct page_builder *f, struct arena *arena)
{
    const struct sink_query *q = f->query;
    enum err e = ERR_OK;
    size_t s = 0;
    if (!f->page.cursor.revision)
        f->page.cursor.revision = kv_revision(f->kv);
    while (s < q->n_scopes && span_compare(q->from, kv_prefix_end(q->scopes[s], arena)) >= 0)
        s++;
    if (s == q->n_scopes)
        return ERR_OK;
    struct span from = span_starts(q->from, q->scopes[s]) ? q->from : q->scopes[s];
    if (q->deletions)
        add_deletions(f, from, kv_prefix_end(q->scopes[s], arena), arena);
    else
        e = add_snapshot(f, from, kv_prefix_end(q->scopes[s], arena), arena);
    if (!f->page.next.len && s + 1 < q->n_scopes)
        f->page.next = q->scopes[s + 1];
    f->page.more = f->page.next.len > 0;
    return e;
}

enum err sink_encode_change_feed_page(const struct kv *kv, const struct sink_query *q,
                                      struct arena *arena, struct buf *out)
{
    struct page_builder f = { .kv = kv, .query = q, .page.cursor = q->cursor, .out = out };
    if (q->cursor.revision > kv_revision(kv))
        return ERR_COMPACTED;
    int64_t stamp = q->cursor.stamp ? revision_time(kv, q->cursor.revision) : 0;
    if (stamp && stamp != q->cursor.stamp)
        return ERR_COMPACTED;
    enum err e = q->snapshot || q->deletions ? fill_by_key(&f, arena) : fill_history(&f);
    if (e != ERR_OK)
        return e;
    f.page.cursor.stamp = revision_time(kv, f.page.cursor.revision);
    f.page.compacted = kv_compact_revision(kv) > 0 ? kv_compact_revision(kv) : 0;
    feed_write_page_trailer(&f.page, out);
    return ERR_OK;
}
