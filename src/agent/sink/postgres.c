/* The PostgreSQL sink target. Each batch is one transaction, which also updates the stored change
 * feed position.
 *
 * Existing tables are checked at each start by a trial write that is rolled back. Each repair is
 * verified, because a trigger or rule can drop or change a write; the sink is "failing" until a
 * comparison succeeds. A dropped history table is recreated empty. */
#include "agent/sink/sink.h"
#include "base/number.h"

#define CONFIG_COLUMNS                                                                             \
    "id BIGSERIAL PRIMARY KEY, key VARCHAR(256) NOT NULL, environment VARCHAR(50) NOT NULL, "      \
    "version INTEGER NOT NULL, value TEXT NOT NULL, value_type VARCHAR(20) DEFAULT 'string', "     \
    "updated_at TIMESTAMPTZ NOT NULL DEFAULT now(), updated_by VARCHAR(100), change_log TEXT, "
/* Creates a table unless it exists. CREATE TABLE IF NOT EXISTS would require the CREATE privilege
 * even for an existing table. */
#define UNLESS(table, more)                                                                        \
    "IF to_regclass('" table "') IS NULL THEN CREATE TABLE " table more "; END IF; "

/* clang-format off */
static const char create_tables[] =
    "DO $$ BEGIN PERFORM pg_advisory_xact_lock(hashtext('confman_sink')); "
    UNLESS("configurations", " (" CONFIG_COLUMNS "schema_definition JSONB, "
           "created_at TIMESTAMPTZ DEFAULT now(), UNIQUE (key, environment, version)); "
           "CREATE INDEX ON configurations (updated_at)")
    UNLESS("configuration_history", " (" CONFIG_COLUMNS "UNIQUE (key, environment, version))")
    UNLESS("feature_flags", " (id BIGSERIAL PRIMARY KEY, flag_name VARCHAR(100) NOT NULL, "
           "environment VARCHAR(50) NOT NULL, version INTEGER NOT NULL, "
           "enabled BOOLEAN DEFAULT false, percentage INTEGER DEFAULT 0, target_users TEXT[], "
           "definition JSON, updated_at TIMESTAMPTZ DEFAULT now(), updated_by VARCHAR(100), "
           "UNIQUE (flag_name, environment, version))")
    UNLESS("confman_sink", " (name TEXT PRIMARY KEY, position TEXT NOT NULL)")
    "END $$";
/* clang-format on */

/* This query returns a row for each column or database encoding that cannot hold the data. Missing
 * columns, constraints and privileges are detected by the trial write in try_tables. */
static const char find_misfits[] =
    "SELECT format('%s.%s is %s, but must hold %s', attrelid::regclass, attname, "
    "  format_type(atttypid, atttypmod), CASE WHEN size = 0 THEN 'an integer of 32 bits' "
    "  WHEN size > 1000 THEN 'text of any length' ELSE size || ' characters' END) "
    "FROM pg_attribute JOIN (VALUES ('key', 256), ('flag_name', 100), ('environment', 50), "
    "  ('value', 1000000000), ('value_type', 7), ('updated_by', 100), ('change_log', 1000000000), "
    "  ('version', 0), ('position', 128)) AS needed(name, size) ON attname = name "
    "WHERE attrelid = ANY ('{configurations,configuration_history,feature_flags,confman_sink}'"
    "  ::regclass[]) AND CASE WHEN size = 0 THEN atttypid <> ALL ('{int4,int8}'::regtype[]) "
    "  ELSE atttypid <> ALL ('{text,varchar}'::regtype[]) OR atttypmod BETWEEN 0 AND size + 3 END "
    "UNION ALL SELECT 'the encoding of the database is ' || e || ', but must be UTF8' "
    "FROM current_setting('server_encoding') AS e WHERE e NOT IN ('UTF8', 'SQL_ASCII')";

static bool run_sql(struct sink_target *t, const char *sql)
{
    return postgres_run_query(t->connection, &(struct postgres_query){ .sql = sql });
}

/* Begins a transaction. Sequential scans and hash and merge joins are disabled, so that deletions
 * use the index even if PostgreSQL's statistics say that a table is empty. The timeouts release the
 * locks of a hung sink process, so that another process can take over. */
static bool begin_txn(struct sink_target *t)
{
    long long ms = (long long)t->settings->timeout_s * 1000;
    return run_sql(t,
                   arena_format(&t->scratch,
                                "BEGIN; SET LOCAL enable_hashjoin = off; SET LOCAL jit = off; "
                                "SET LOCAL enable_mergejoin = off; SET LOCAL enable_seqscan = off; "
                                "SET LOCAL statement_timeout = %lld; "
                                "SET LOCAL idle_in_transaction_session_timeout = %lld",
                                ms, ms));
}

static bool apply(struct sink_target *t, const struct feed_change *changes, size_t n)
{
    struct sink_statement all[SINK_STATEMENTS];
    size_t count = sink_postgres_build_statements(changes, n, t->definitions, &t->scratch, all);
    for (size_t i = 0; i < count; i++) {
        struct postgres_query q = { .sql = all[i].sql,
                                    .parameters = all[i].parameters,
                                    .n = all[i].n };
        if (!postgres_run_query(t->connection, &q))
            return false;
    }
    return true;
}

static void on_misfit_row(void *context, const struct span *columns, size_t n)
{
    struct sink_target *t = context;
    (void)n;
    sink_set_error(&t->error, true, "%s", arena_text(&t->scratch, columns[0]));
}

static void on_tables_row(void *context, const struct span *columns, size_t n)
{
    struct sink_target *t = context;
    uint64_t tables = sink_postgres_row_digest(columns, n);
    t->has_configs = columns[0].len > 0;
    t->has_flags = columns[1].len > 0;
    t->definitions = columns[2].len > 0;
    t->verbatim = t->definitions && !span_is(columns[2], "jsonb");
    t->replaced = t->replaced || tables != t->tables;
    t->tables = tables;
}

/* Finds out which tables exist, and whether they were recreated or truncated. A recreated table has
 * a new OID, and a truncated one has a new file (pg_relation_filenode). */
static bool inspect_tables(struct sink_target *t)
{
    struct postgres_query q = {
        .sql = "SELECT c::oid, f::oid, (SELECT atttypid::regtype FROM pg_attribute "
               "WHERE attrelid = f AND attname = 'definition'), "
               "pg_relation_filenode(c), pg_relation_filenode(f) "
               "FROM to_regclass('configurations') AS c, to_regclass('feature_flags') AS f",
        .row = on_tables_row,
        .context = t
    };
    return postgres_run_query(t->connection, &q);
}

/* Checks that the PostgreSQL tables accept the sink's writes. It writes a dummy config, and a dummy
 * flag if flags are exported, and then rolls back. */
static bool try_tables(struct sink_target *t)
{
    const struct sink_settings *s = t->settings;
    struct postgres_query misfits = { .sql = find_misfits, .row = on_misfit_row, .context = t };
    struct feed_change trial[2];
    for (size_t i = 0; i < 2; i++)
        trial[i] = (struct feed_change){ .flag = i == 1,
                                         .type = FEED_JSON,
                                         .environment = span_text(
                                             s->n_environments ? s->environments[0] : "default"),
                                         .key = SPAN("confman-trial"),
                                         .value = SPAN("{}"),
                                         .version = 1 };
    if (!postgres_run_query(t->connection, &misfits) || misfits.rows || !inspect_tables(t))
        return false;
    return run_sql(t, "SAVEPOINT trial") && apply(t, trial, s->flags ? 2 : 1) &&
           run_sql(t, "ROLLBACK TO trial");
}

static void on_position_row(void *context, const struct span *columns, size_t n)
{
    (void)n;
    sink_copy_feed_position(context, columns[0]);
}

static bool read_position(struct sink_target *t, const char *sql, char position[POSITION_MAX])
{
    struct span name = span_text(t->name);
    struct postgres_query q = { sql, &name, 1, on_position_row, position, 0 };
    return postgres_run_query(t->connection, &q);
}

static bool open_postgres(struct sink_target *t)
{
    const struct postgres_options o = { t->settings->to, t->password, t->settings->timeout_s,
                                        true };
    t->connection = postgres_open(&o, &t->heap, &t->error);
    if (!t->connection || t->read_only)
        return t->connection != NULL;
    if (!begin_txn(t) || !run_sql(t, create_tables))
        return false;
    if (!try_tables(t))
        return t->error.refused &&
               sink_set_error(&t->error, true, "the tables cannot hold the data: %s", t->error.why);
    /* Read the feed position with an upsert instead of a SELECT. The upsert locks the row, so it
     * waits if a previous sink process is still committing a new position. */
    return read_position(t,
                         "INSERT INTO confman_sink (name, position) VALUES ($1::text, '') "
                         "ON CONFLICT (name) DO UPDATE SET name = excluded.name RETURNING position",
                         t->position) &&
           run_sql(t, "COMMIT");
}

static bool write_postgres(struct sink_target *t)
{
    const struct span move[] = { span_text(t->name), span_text(t->position),
                                 span_text(t->batch.position) };
    struct postgres_query q = { .sql = "UPDATE confman_sink SET position = $3::text "
                                       "WHERE name = $1::text AND position = $2::text RETURNING 1",
                                .parameters = move,
                                .n = 3 };
    return begin_txn(t) && postgres_run_query(t->connection, &q) &&
           (q.rows == 1 || sink_fail_with_feed_position_mismatch(t)) &&
           apply(t, t->batch.changes, t->batch.n) && run_sql(t, "COMMIT");
}

/* The columns of the query that lists the target's configs and flags. LISTED_VALUE and all later
 * columns hold the value. */
enum { LISTED_FLAG, LISTED_ENVIRONMENT, LISTED_KEY, LISTED_VERSION, LISTED_TIME, LISTED_VALUE };

static void on_content_row(void *context, const struct span *columns, size_t n)
{
    struct feed_change c = { .flag = span_is(columns[LISTED_FLAG], "t"),
                             .environment = columns[LISTED_ENVIRONMENT],
                             .key = columns[LISTED_KEY] };
    bool repeated = sink_entries_find(context, &c) != NULL;
    if (!number_read(columns[LISTED_TIME], &c.updated_ms))
        c.updated_ms = 0;
    if (!number_read(columns[LISTED_VERSION], &c.version))
        c.version = 0;
    /* If several rows for one config or flag disagree on its version, something other than the sink
     * has changed them. Use the impossible version -1, so that the entry is treated as wrong. */
    if (repeated && sink_entries_find(context, &c)->version != c.version)
        c.version = -1;
    sink_entries_upsert_from_change(context, &c)->digest =
        sink_postgres_row_digest(columns + LISTED_VALUE, n - LISTED_VALUE);
}

static bool list_rows(struct sink_target *t, const char *sql)
{
    struct postgres_query q = { .sql = sql, .row = on_content_row, .context = &t->content };
    return postgres_run_query(t->connection, &q);
}

#define TAG "version, (extract(epoch FROM updated_at::timestamptz) * 1000)::bigint"
/* An SQL expression that returns the array column target_users as text, with every element quoted:
 * {"a","b"}. The sink writes it in this form, so the two can be compared. */
#define USERS                                                                                      \
    "CASE WHEN target_users IS NOT NULL THEN '{' || array_to_string(ARRAY(SELECT '\"' || "         \
    "replace(replace(u, chr(92), repeat(chr(92), 2)), '\"', chr(92) || '\"') || '\"' "             \
    "FROM unnest(target_users::text[]) AS u), ',') || '}' END"

static bool list_postgres(struct sink_target *t)
{
    if (!inspect_tables(t))
        return false;
    const char *flags =
        arena_format(&t->scratch,
                     "SELECT true, environment, flag_name, " TAG
                     ", enabled, percentage::integer, " USERS "%s FROM feature_flags",
                     t->verbatim ? ", definition" : "");
    return (!t->has_configs || list_rows(t, "SELECT false, environment, key, " TAG
                                            ", value, value_type FROM configurations")) &&
           (!t->has_flags || !t->settings->flags || list_rows(t, flags));
}

static uint64_t digest_postgres(struct sink_target *t, const struct feed_change *c)
{
    return sink_postgres_expected_row_digest(c, t->verbatim, &t->scratch);
}

/* Checks that the stored feed position is unchanged. The regclass casts make the query fail if a
 * table was dropped. */
static bool check_postgres(struct sink_target *t)
{
    char now[POSITION_MAX] = "";
    return read_position(t,
                         "SELECT position, 'configurations'::regclass, 'feature_flags'::regclass "
                         "FROM confman_sink WHERE name = $1::text",
                         now) &&
           (strcmp(now, t->position) == 0 || sink_fail_with_feed_position_mismatch(t)) &&
           inspect_tables(t);
}

static bool close_postgres(struct sink_target *t)
{
    postgres_close(t->connection);
    return true;
}

const struct target_ops postgres_target = { .open = open_postgres,
                                            .write = write_postgres,
                                            .list = list_postgres,
                                            .digest = digest_postgres,
                                            .check = check_postgres,
                                            .close = close_postgres,
                                            .may_alter_writes = true };
