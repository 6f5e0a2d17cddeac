/* Turns changes into PostgreSQL statements. The SQL is constant; each column of a batch is one
 * parameter, an array in binary format (see array_recv in PostgreSQL's arrayfuncs.c).
 *
 * A value that is not UTF-8, or has a zero byte, is stored in base64 with the type "bytes". */
#include "base/check.h"
#include "base/hash.h"
#include "base/number.h"
#include "link/sink/sink.h"
#include "wire/json/json.h"
#include "wire/protobuf/protobuf.h"

enum { OID_BIGINT = 20, OID_TEXT = 25, OID_TIMESTAMPTZ = 1184, AUTHOR_BYTES = 100 };
enum { KEY, ENVIRONMENT, VERSION, UPDATED, AUTHOR };          /* columns of all tables */
enum { VALUE = AUTHOR + 1, TYPE, REASON, CREATED };           /* further columns for configs */
enum { ENABLED = AUTHOR + 1, PERCENTAGE, USERS, DEFINITION }; /* further columns for flags */
#define YEAR_2000_MS 946684800000u

#define ARRAYS                                                                                     \
    "unnest($1::text[], $2::text[], $3::bigint[], $4::timestamptz[], $5::text[], $6::text[], "     \
    "$7::text[], $8::text[]"
#define CONFIG_COLUMNS                                                                             \
    "key, environment, version, updated_at, updated_by, value, value_type, change_log"
/* clang-format off */
#define SAME_NAME(row, name) row "." name " = r.n AND " row ".environment = r.e"
/* An SQL statement that deletes the obsolete rows of the configs or flags in a batch of changes.
 * Version 0 in the batch marks a deleted config or flag, and all its rows are deleted. For any
 * other, all rows but the newest are deleted. There can be several rows for one name if another
 * application filled the table. */
#define DELETE(table, name) \
    "DELETE FROM " table " t USING unnest($1::text[], $2::text[], $3::bigint[]) AS r(n, e, v) " \
    "WHERE " SAME_NAME("t", name) " AND (r.v = 0 OR EXISTS (SELECT FROM " table " o WHERE " \
    SAME_NAME("o", name) " AND o.version > t.version))"
/* Updates the rows that exist, and inserts the missing ones. Updating in place preserves a row's
 * ID, its other columns and the foreign keys that refer to it. ON CONFLICT cannot be used, because
 * the tables have no unique index on the name. */
#define UPSERT(table, name, last_type, columns, values) \
    "WITH r AS (SELECT * FROM " ARRAYS ", $9::" last_type "[]) " \
    "AS r(n, e, v, t, b, c6, c7, c8, c9)), " \
    "updated AS (UPDATE " table " t SET (version, updated_at, updated_by, " columns ") = " \
    "(r.v, r.t, r.b, " values ") FROM r WHERE " SAME_NAME("t", name) ") " \
    "INSERT INTO " table " (" name ", environment, version, updated_at, updated_by, " columns ") " \
    "SELECT r.n, r.e, r.v, r.t, r.b, " values " FROM r WHERE NOT EXISTS (SELECT FROM " table \
    " t WHERE " SAME_NAME("t", name) ")"
#define UPSERT_FLAGS(columns, values) \
    UPSERT("feature_flags", "flag_name", "text", "enabled, percentage, target_users" columns, \
           "r.c6::boolean, r.c7::integer, r.c8::text[]" values)
/* clang-format on */

static const struct plan {
    bool flags, newest_only, deletions;
    size_t columns;
    const char *sql;
} plans[SINK_STATEMENTS] = {
    /* Insert the history rows, overwriting any row with the same key and version. Such a row can
     * exist if confman was restored from a backup, or has forgotten a key's earlier versions and
     * started counting again. */
    { false, false, false, 8,
      "INSERT INTO configuration_history (" CONFIG_COLUMNS ") SELECT * FROM " ARRAYS ") "
      "ON CONFLICT (key, environment, version) DO UPDATE SET value = excluded.value, "
      "value_type = excluded.value_type, updated_at = excluded.updated_at, "
      "updated_by = excluded.updated_by, change_log = excluded.change_log" },
    { false, true, true, 3, DELETE("configurations", "key") },
    { false, true, false, 9,
      UPSERT("configurations", "key", "timestamptz", "value, value_type, change_log, created_at",
             "r.c6, r.c7, r.c8, r.c9") },
    { true, true, true, 3, DELETE("feature_flags", "flag_name") },
    { true, true, false, 9, UPSERT_FLAGS("", "") },
};

static void put_big_endian(struct buf *b, uint64_t v, size_t bytes)
{
    uint8_t *to = buf_room(b, bytes);
    for (size_t i = 0; i < bytes; i++)
        to[i] = (uint8_t)(v >> (8 * (bytes - 1 - i)));
    b->len += bytes;
}

static void put_number(struct buf *b, uint64_t v)
{
    put_big_endian(b, 8, 4);
    put_big_endian(b, v, 8);
}

static void put_time(struct buf *b, int64_t ms)
{
    put_number(b, ((uint64_t)ms - YEAR_2000_MS) * 1000);
}

static void put_text(struct buf *b, struct span s)
{
    put_big_endian(b, s.len, 4);
    buf_span(b, s);
}

/* Writes NULL for an empty string. Bytes that a text column cannot hold become question marks. */
static void put_nullable_text(struct buf *b, struct span s)
{
    if (!s.len) {
        put_big_endian(b, UINT32_MAX, 4);
        return;
    }
    bool utf8 = utf8_valid(s);
    put_text(b, s);
    for (uint8_t *at = b->data + b->len - s.len; at < b->data + b->len; at++)
        if (!*at || (!utf8 && *at >= 0x80))
            *at = '?';
}

static void put_config(struct buf *columns, const struct feed_change *c, struct buf *scratch)
{
    bool bytes = c->type == FEED_BYTES || (c->value.len && memchr(c->value.data, 0, c->value.len));
    if (bytes)
        base64_encode(c->value, false, scratch);
    put_text(&columns[VALUE], bytes ? buf_all(scratch) : c->value);
    put_text(&columns[TYPE], span_text(sink_value_type_name(bytes ? FEED_BYTES : c->type)));
    put_nullable_text(&columns[REASON], c->reason);
    put_time(&columns[CREATED], c->created_ms);
}

static void write_users(const struct jdoc *users, struct buf *out)
{
    buf_u8(out, '{');
    for (uint32_t i = 0; i < users->n; i++) {
        if (users->items[i].type != JDOC_STRING)
            continue;
        struct span name = users->items[i].text;
        buf_text(out, out->len > 1 ? ",\"" : "\"");
        for (size_t k = 0; k < name.len; k++) {
            if (name.data[k] == '"' || name.data[k] == '\\')
                buf_u8(out, '\\');
            buf_u8(out, name.data[k]);
        }
        buf_u8(out, '"');
    }
    buf_u8(out, '}');
}

/* Writes the value of the flag's `percentage` column. If the flag has a percentage, it is rounded
 * down. If not, a flag with target users gets 0, and a simple on/off flag gets 100. For any other
 * flag, such as one with targeting rules, nothing is written. */
static void write_percentage(const struct jdoc *flag, struct buf *out)
{
    const struct jdoc *given = jdoc_get_typed(flag, "percentage", JDOC_NUMBER);
    if (given) {
        struct jdoc_decimal d = jdoc_decimal(given->text);
        int whole = 0;
        for (size_t i = 0, at = 0; (int64_t)i < d.exponent && whole <= 100 && d.count; i++, at++) {
            at += at < d.digits.len && d.digits.data[at] == '.';
            whole = 10 * whole + (at < d.digits.len ? d.digits.data[at] - '0' : 0);
        }
        buf_format(out, "%d", d.negative ? 0 : whole < 100 ? whole : 100);
    } else if (jdoc_get_typed(flag, "target_users", JDOC_ARRAY)) {
        buf_text(out, "0");
    } else if (jdoc_get_typed(flag, "enabled", JDOC_BOOL) &&
               !jdoc_get_typed(flag, "targeting", JDOC_OBJECT)) {
        buf_text(out, "100");
    }
}

static void put_flag(struct buf *columns, const struct feed_change *c, struct buf *scratch,
                     struct arena *arena)
{
    struct jdoc *flag;
    struct jdoc_fault error;
    if (jdoc_read(c->value, arena, &flag, &error) != ERR_OK)
        flag = NULL;
    const struct jdoc *state = jdoc_get_typed(flag, "state", JDOC_STRING);
    const struct jdoc *enabled = jdoc_get_typed(flag, "enabled", JDOC_BOOL);
    const struct jdoc *kill = jdoc_get_typed(flag, "kill", JDOC_BOOL);
    const struct jdoc *users = jdoc_get_typed(flag, "target_users", JDOC_ARRAY);
    bool off = !flag || (state && span_is(state->text, "DISABLED")) ||
               (enabled && !enabled->truth) || (kill && kill->truth);
    put_text(&columns[ENABLED], off ? SPAN("f") : SPAN("t"));
    write_percentage(flag, scratch);
    put_nullable_text(&columns[PERCENTAGE], buf_all(scratch));
    buf_reset(scratch);
    if (users)
        write_users(users, scratch);
    put_nullable_text(&columns[USERS], buf_all(scratch));
    put_nullable_text(&columns[DEFINITION], flag ? c->value : SPAN_NONE);
}

static void put_value(struct buf *columns, const struct feed_change *c, struct arena *arena)
{
    struct buf scratch;
    buf_open(&scratch, arena->alloc);
    if (c->flag)
        put_flag(columns, c, &scratch, arena);
    else
        put_config(columns, c, &scratch);
    buf_close(&scratch);
}

static void put_row(const struct plan *p, struct buf *columns, const struct feed_change *c,
                    struct arena *arena)
{
    put_text(&columns[KEY], c->key);
    put_text(&columns[ENVIRONMENT], c->environment);
    if (p->deletions) {
        put_number(&columns[VERSION], !c->deleted);
        return;
    }
    put_number(&columns[VERSION], (uint64_t)c->version);
    put_time(&columns[UPDATED], c->updated_ms);
    put_nullable_text(&columns[AUTHOR], utf8_truncate(c->author, AUTHOR_BYTES));
    put_value(columns, c, arena);
}

uint64_t sink_postgres_row_digest(const struct span *columns, size_t n)
{
    uint64_t digest = 0;
    for (size_t i = 0; i < n; i++)
        digest = hash_bytes(columns[i].len ? columns[i] : SPAN(""), digest);
    return digest;
}

uint64_t sink_postgres_expected_row_digest(const struct feed_change *c,
                                           bool include_flag_definition, struct arena *arena)
{
    struct buf columns[SINK_COLUMNS_MAX];
    struct span texts[SINK_COLUMNS_MAX];
    size_t last = !c->flag ? TYPE : include_flag_definition ? DEFINITION : USERS;
    for (size_t k = VALUE; k < SINK_COLUMNS_MAX; k++)
        buf_open(&columns[k], arena->alloc);
    put_value(columns, c, arena);
    for (size_t k = VALUE; k <= last; k++)
        /* Skip the 4-byte length that precedes each element of a binary array. */
        texts[k] = span_from(buf_all(&columns[k]), 4);
    uint64_t digest = sink_postgres_row_digest(texts + VALUE, last + 1 - VALUE);
    for (size_t k = VALUE; k < SINK_COLUMNS_MAX; k++)
        buf_close(&columns[k]);
    return digest;
}

static void build_statement(const struct plan *p, const struct feed_change **rows, size_t n,
                            struct arena *arena, struct sink_statement *out)
{
    struct buf columns[SINK_COLUMNS_MAX];
    *out = (struct sink_statement){ .sql = p->sql, .n = p->columns };
    for (size_t k = 0; k < SINK_COLUMNS_MAX; k++) {
        bool time = k == UPDATED || (k == CREATED && !p->flags);
        uint64_t oid = time ? OID_TIMESTAMPTZ : k == VERSION ? OID_BIGINT : OID_TEXT;
        /* The header of a binary PostgreSQL array: dimensions, NULL flag, element type, length,
         * lower bound. */
        const uint64_t head[] = { 1, 1, oid, n, 1 };
        buf_open(&columns[k], arena->alloc);
        for (size_t i = 0; i < sizeof(head) / sizeof(*head); i++)
            put_big_endian(&columns[k], head[i], 4);
    }
    for (size_t i = 0; i < n; i++)
        put_row(p, columns, rows[i], arena);
    for (size_t k = 0; k < SINK_COLUMNS_MAX; k++)
        out->parameters[k] = arena_take(arena, &columns[k]);
}

/* Finds the changes in a batch that later changes supersede.
 * - newest[i] is set if change i is the last one for its name.
 * - reused[i] is set if a later change for that name has the same or a lower version number.
 *
 * The caller must skip the changes marked in `reused`, because one INSERT ... ON CONFLICT cannot
 * update a row twice. */
static void mark_duplicates(const struct feed_change *changes, size_t n, bool *newest, bool *reused,
                            struct alloc *alloc)
{
    struct sink_entries later;
    sink_entries_open(&later, alloc);
    for (size_t i = n; i-- > 0;) {
        const struct sink_entry *e = sink_entries_find(&later, &changes[i]);
        newest[i] = !e;
        reused[i] = e && e->present && e->version <= changes[i].version;
        if (!e || (!reused[i] && !changes[i].deleted))
            (void)sink_entries_upsert_from_change(&later, &changes[i]);
    }
    sink_entries_close(&later);
}

size_t sink_postgres_build_statements(const struct feed_change *changes, size_t n, bool definitions,
                                      struct arena *arena,
                                      struct sink_statement out[SINK_STATEMENTS])
{
    const struct feed_change **rows = ARENA_ARRAY(arena, const struct feed_change *, n + 1);
    bool *newest = ARENA_ARRAY(arena, bool, n + 1), *reused = ARENA_ARRAY(arena, bool, n + 1);
    size_t count = 0;
    mark_duplicates(changes, n, newest, reused, arena->alloc);
    for (const struct plan *p = plans; p < plans + SINK_STATEMENTS; p++) {
        size_t n_rows = 0;
        for (size_t i = 0; i < n; i++)
            if (changes[i].flag == p->flags && (p->newest_only ? newest[i] : !reused[i]) &&
                (p->deletions || !changes[i].deleted))
                rows[n_rows++] = &changes[i];
        if (!n_rows)
            continue;
        build_statement(p, rows, n_rows, arena, &out[count]);
        if (definitions && p->flags && !p->deletions)
            out[count].sql = UPSERT_FLAGS(", definition", ", r.c9::json");
        count++;
    }
    return count;
}
