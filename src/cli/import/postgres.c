/* Import reader for PostgreSQL. It reads the tables described in docs/configs/sinks.md, or the rows
 * of a user's query, in one snapshot.
 *
 * A client certificate is given in the connection URL. */
#include "cli/import/import_int.h"
#include "cli/options.h"
#include "cli/output.h"
#include "wire/http/http.h"

static const char newest_configs[] =
    "SELECT DISTINCT ON (key, environment) key, value, environment, value_type "
    "FROM configurations ORDER BY key, environment, version DESC";

/* The flag's definition column is read as text, because PostgreSQL's JSON operators reject the
 * escape "\u0000". */
#define NEWEST_FLAGS(definition)                                                                   \
    "SELECT DISTINCT ON (flag_name, environment) flag_name, "                                      \
    "coalesce(nullif(" definition "::text, 'null'), json_strip_nulls(json_build_object("           \
    "  'enabled', enabled IS TRUE, 'percentage', percentage, "                                     \
    "  'target_users', nullif(target_users, '{}')))::text), environment "                          \
    "FROM feature_flags ORDER BY flag_name, environment, version DESC"

static void on_config_row(void *context, const struct span *columns, size_t n)
{
    struct import_session *h = context;
    if (n < 2 || n > 4) {
        import_fail_with_error(h, SPAN("--source-query"),
                               "it must return the columns key, value[, environment[, type]]");
        return;
    }
    struct span name = columns[0], value = columns[1];
    struct span environment = n > 2 ? columns[2] : SPAN_NONE, type = n > 3 ? columns[3] : SPAN_NONE;
    if (!value.data)
        import_add_json_config(h, environment, name, SPAN("null"));
    else if (!type.len || http_is_word(type, "string"))
        import_add_text_config(h, environment, name, value);
    else if (http_is_word(type, "bytes"))
        import_add_binary_config(h, environment, name, value);
    else if (http_is_word(type, "json") || http_is_word(type, "number") ||
             http_is_word(type, "boolean"))
        import_add_json_config(h, environment, name, value);
    else
        import_fail_with_error(h, name, "its type must be string, number, boolean, json or bytes");
}

static void on_flag_row(void *context, const struct span *columns, size_t n)
{
    (void)n;
    import_add_feature_flag(context, columns[2], columns[0], columns[1]);
}

static void read_flags(struct postgres *p, struct import_session *h)
{
    struct postgres_query column = { .sql = "SELECT FROM pg_attribute WHERE attname = 'definition' "
                                            "AND attrelid = 'feature_flags'::regclass" };
    if (!postgres_run_query(p, &column))
        return;
    struct postgres_query q = { .sql =
                                    column.rows ? NEWEST_FLAGS("definition") : NEWEST_FLAGS("NULL"),
                                .row = on_flag_row,
                                .context = h };
    (void)postgres_run_query(p, &q);
}

void import_read_postgres(struct import_session *h)
{
    const struct options *o = h->o;
    const struct postgres_options options = { h->address, h->password, IMPORT_TIMEOUT_S, false };
    struct postgres *p = postgres_open(&options, &cli_heap, &h->error);
    struct postgres_query begin = { .sql =
                                        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; "
                                        "SELECT WHERE to_regclass('feature_flags') IS NOT NULL" };
    struct postgres_query q = { .sql = option_text_or(o, "source-query", newest_configs),
                                .row = on_config_row,
                                .context = h };
    if (!p)
        return;
    if (postgres_run_query(p, &begin) && postgres_run_query(p, &q) && begin.rows &&
        !option_text(o, "source-query")) {
        if (option_text(o, "source-prefix") || option_text(o, "below"))
            import_print_note_about_config(h, SPAN("feature_flags"),
                                           "is left out, because flags have no prefix");
        else
            read_flags(p, h);
    }
    postgres_close(p);
}
