/* `confman config`: over the REST door, for environments and types are not etcd's. Answers are read
 * as trees that keep every number as it was written. */
#include <string.h>
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/jdoc/jdoc.h"

static void path_of(struct buf *path, const struct options *o, const char *door, const char *key)
{
    buf_reset(path);
    buf_format(path, "/v1/%s", door);
    if (key) {
        buf_text(path, "/");
        path_add(path, key, "/");
    }
    path_query(path, "environment", option_text(o, "environment"));
    path_query(path, "own", option_flag_if_declared(o, "own") ? "true" : NULL);
    path_number(path, "revision", option_number_if_declared(o, "revision"));
}

/* *out is in the arena. */
static int ask(const struct options *o, const char *method, struct buf *path, struct span body,
               struct arena *arena, struct jdoc **out)
{
    struct jdoc_fault fault;
    struct span text;
    int status = door_text(o, method, path, body, arena, &text);
    if (status == EXIT_DONE && jdoc_read_large(text, arena, out, &fault) != ERR_OK)
        status = cli_report_malformed_response();
    return status;
}

static struct span text_of(const struct jdoc *item, const char *name)
{
    const struct jdoc *v = jdoc_get(item, name);
    return v && (v->type == JDOC_STRING || v->type == JDOC_NUMBER) ? v->text : SPAN_NONE;
}

/* Appends a string as it is, and any other value as JSON. */
static void append_value(const struct jdoc *item, struct buf *out)
{
    const struct jdoc *value = jdoc_member(item, SPAN("value"));
    if (value && value->type == JDOC_STRING)
        buf_span(out, value->text);
    else if (value)
        jdoc_write(value, out);
}

static void put_value(const struct jdoc *item)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    append_value(item, &b);
    write_bytes(buf_all(&b));
    buf_close(&b);
}

static const struct column list_columns[] = {
    { "KEY", .pipe = "%s" },
    { "VALUE", "\t%s", .last = true },
    { "FROM", "\t(from %s)", .optional = true },
    { "ROLLOUT", "\t(rollout %s)", .optional = true },
    { 0 },
};

static const struct column history_columns[] = {
    { "REVISION", .pipe = "%s" },
    { .heading = "VERSION" },
    { "UPDATED", "\t%s", .kind = COLUMN_TIME },
    { "BY", .pipe = "\t%s" },
    { "CHANGE LOG", .optional = true },
    { "DRAFT", .optional = true },
    { "PROPOSED BY", .optional = true },
    { "APPROVED BY", .optional = true },
    { "VALUE", "\t%s", .last = true },
    { "FROM", "\t(from %s)", .optional = true },
    { "ROLLOUT", "\t(rollout %s)", .optional = true },
    { 0 },
};

static void add_version_cells(struct table *t, const struct jdoc *item)
{
    static const char *const fields[] = { "version",    "updated_at", "updated_by",
                                          "change_log", "draft",      "author" };
    const struct jdoc *approvers = jdoc_get(item, "approvers");
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++)
        table_add_bytes_cell(t, text_of(item, fields[i]));
    struct buf *names = table_add_cell_buffer(t);
    for (uint32_t i = 0; approvers && i < approvers->n; i++)
        buf_format(names, "%s%.*s", i ? " " : "", SPAN_ARG(approvers->items[i].text));
}

static void add_row(struct table *t, const struct jdoc *item, bool history)
{
    table_add_bytes_cell(t, text_of(item, history ? "revision" : "key"));
    if (history)
        add_version_cells(t, item);
    if (jdoc_member(item, SPAN("deleted")))
        table_add_cell(t, "(deleted)");
    else
        append_value(item, table_add_cell_buffer(t));
    table_add_bytes_cell(t, cli_short_environment(text_of(item, "from")));
    table_add_bytes_cell(t, text_of(item, "rollout"));
    table_end_row(t, NULL);
}

/* The request for one config; --output json has the answer as it is. */
static int one(const struct options *o, struct arena *arena)
{
    const char *method = o->verb->method;
    struct cli_request r;
    struct jdoc *item = NULL;
    struct span text = SPAN_NONE;
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = o->json ? door_text(o, method, &r.path, buf_all(&r.body), arena, &text)
                         : ask(o, method, &r.path, buf_all(&r.body), arena, &item);
    request_close(&r);
    if (status != EXIT_DONE)
        return status;
    if (text_of(item, "warning").len)
        cli_error(EXIT_DONE, "warning: %s",
                  terminal_escape_single_line(arena_text(arena, text_of(item, "warning"))));
    if (o->json)
        write_bytes(text);
    else if (strcmp(method, "GET") == 0)
        put_value(item);
    else if (strcmp(method, "PUT") == 0 && terminal_stdout_is_tty())
        printf("%s %s in %.*s",
               span_equal(text_of(item, "created_at"), text_of(item, "updated_at")) ? "created"
                                                                                    : "changed",
               terminal_escape_single_line(o->args[1]), SPAN_ARG(text_of(item, "environment")));
    else
        fputs("OK", stdout);
    putchar('\n');
    return status;
}

/* "-" is standard input, to the last byte, as for put. */
static int read_value(const struct options *o, struct arena *arena, const char **text)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    int status = cli_read_value(o, o->args[2], &b);
    if (status == EXIT_DONE && b.len && memchr(b.data, 0, b.len))
        status = cli_error(
            EXIT_USAGE,
            "config set: a value with a zero byte is not text; store it with confman put");
    *text = arena_take_text(arena, &b);
    return status;
}

static const char *example_of(const char *type)
{
    if (strcmp(type, "number") == 0)
        return "30 or 0.5";
    return strcmp(type, "boolean") == 0 ? "true or false" : "'{\"a\": 1}'";
}

int cli_value_put(const struct options *o, struct jsonw *w, const char *type, bool typed,
                  struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *value;
    const char *text;
    int read = read_value(o, arena, &text);
    if (read != EXIT_DONE)
        return read;
    bool quoted = !type || strcmp(type, "string") == 0 || strcmp(type, "bytes") == 0;
    if (!quoted && jdoc_read(span_text(text), arena, &value, &fault) != ERR_OK)
        return cli_error(EXIT_USAGE,
                         "%s %s %s: the value is not JSON: %s, at byte %zu; write it like %s, or "
                         "store it as text with --type string",
                         o->of->name, o->args[0], o->args[1], fault.why, fault.place,
                         example_of(type));
    jsonw_name(w, "value");
    if (quoted)
        jsonw_text(w, span_text(text));
    else
        jsonw_raw(w, span_text(text));
    if (typed && type)
        jsonw_put_string(w, "type", type);
    return EXIT_DONE;
}

static int write_value(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    int status = cli_value_put(o, &w, option_text(o, "type"), true, r->arena);
    jsonw_object_end(&w);
    return status;
}

/* Only /v1/txn takes a draft, a rollout or an emergency, so it gets a list of one change. */
static int run_write(const struct options *o, struct arena *arena)
{
    struct buf path, body;
    struct jsonw w = { .out = &body };
    int status = EXIT_DONE;
    if (!cli_change_way(o) && !cli_emergency_reason(o))
        return one(o, arena);
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    path_of(&path, o, "txn", NULL);
    path_query(&path, "force", option_flag_if_declared(o, "force") ? "true" : NULL);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_put_array(&w, "changes");
    jsonw_object(&w);
    jsonw_put_string(&w, "key", o->args[1]);
    if (o->verb->prepare)
        status = cli_value_put(o, &w, option_text(o, "type"), true, arena);
    else
        jsonw_put_string(&w, "op", "delete");
    buf_text(&body, "}]}");
    if (status == EXIT_DONE)
        status = cli_run_bulk_write(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

static int run_rename(const struct options *o, struct arena *arena)
{
    struct cli_request r;
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = cli_run_bulk_write(o, &r.path, buf_all(&r.body));
    request_close(&r);
    return status;
}

/* ---- lists ---- */

static void put_items(const struct options *o, struct table *t, const struct jdoc *items,
                      bool first)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    for (uint32_t i = 0; items && i < items->n; i++) {
        if (!o->json) {
            add_row(t, &items->items[i], strcmp(o->args[0], "history") == 0);
            continue;
        }
        buf_text(&b, first && !i ? "" : ",");
        jdoc_write(&items->items[i], &b);
    }
    write_bytes(buf_all(&b));
    buf_close(&b);
}

/* What the last page says beside its items. */
static void put_rest(const struct jdoc *page)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, "]");
    for (uint32_t i = 0; i < page->n; i++) {
        if (span_is(page->items[i].name, "items"))
            continue;
        buf_text(&b, ",");
        jdoc_write_text(page->items[i].name, &b);
        buf_text(&b, ":");
        jdoc_write(&page->items[i], &b);
    }
    buf_text(&b, "}\n");
    write_bytes(buf_all(&b));
    buf_close(&b);
}

static void note_if_empty(const struct options *o, int status, size_t found)
{
    if (status == EXIT_DONE && !found)
        cli_explain_empty_result(o, "nothing found; check the name and --environment");
}

/* All pages: of a list by their token, of a history by the revision that the next begins at. */
static int pages(const struct options *o, struct arena *arena)
{
    struct options page = *o;
    bool history = strcmp(o->args[0], "history") == 0, first = true, again;
    struct arena of_page;
    struct jdoc *answer;
    struct table *t = NULL;
    struct buf path, token;
    size_t found = 0;
    int status;
    arena_open(&of_page, &cli_heap);
    buf_open(&path, arena->alloc);
    buf_open(&token, arena->alloc);
    do {
        path_of(&path, &page, history ? "history" : "config", history ? o->args[1] : NULL);
        path_query(&path, "limit", "1000");
        path_query(&path, "prefix", history || o->n_args < 2 ? NULL : o->args[1]);
        path_query(&path, "page_token", token.len ? (const char *)token.data : NULL);
        arena_reset(&of_page);
        status = ask(o, "GET", &path, SPAN_NONE, &of_page, &answer);
        if (status != EXIT_DONE)
            break;
        if (o->json && first)
            fputs("{\"items\":[", stdout);
        else if (first)
            t = table_open(history ? history_columns : list_columns, NULL);
        const struct jdoc *items = jdoc_member(answer, SPAN("items"));
        put_items(o, t, items, first);
        found += items ? items->n : 0;
        if (jdoc_get(answer, "filtered"))
            note_filtered_list();
        struct span next = text_of(answer, "next_page_token"),
                    older = text_of(answer, "next_revision");
        again = next.len || (older.len && option_set(&page, "revision", arena_text(arena, older)) &&
                             option_number(&page, "revision"));
        buf_reset(&token);
        if (next.len) {
            buf_span(&token, next);
            buf_u8(&token, 0);
        }
        first = false;
        if (o->json && !again)
            put_rest(answer);
    } while (again);
    table_close(t);
    note_if_empty(o, status, found);
    arena_close(&of_page);
    buf_close(&path);
    buf_close(&token);
    return status;
}

/* ---- documents ---- */

static int print_document(const struct options *o, struct client *c, const char *path)
{
    struct span text;
    int status = client_http(c, "GET", path, SPAN_NONE, &text);
    if (status == EXIT_REFUSED && client_http_status(c) >= 300)
        return client_print_last_error_response(c);
    if (status != EXIT_DONE)
        return status;
    note_if_empty(o, status, span_is(text, "{}\n") ? 0 : text.len);
    cli_warn_of_unportable_variables(text);
    return write_bytes(text) ? EXIT_DONE
                             : cli_error(EXIT_REFUSED, "standard output cannot be written");
}

static int document(const struct options *o, struct arena *arena)
{
    const char *format = option_text_or(o, "format", "json");
    struct options quiet = *o;
    struct buf path;
    if (o->json && strcmp(format, "json") != 0)
        return cli_error(EXIT_USAGE, "--output json and --format %s exclude each other", format);
    quiet.quiet = true;
    struct client *c = client_borrow(&quiet);
    if (!c)
        return EXIT_UNREACHABLE;
    buf_open(&path, arena->alloc);
    path_of(&path, o, "document", NULL);
    path_query(&path, "prefix", o->n_args > 1 ? o->args[1] : NULL);
    path_query(&path, "format", format);
    int status = print_document(o, c, arena_take_text(arena, &path));
    client_release(c);
    return status;
}

/* ---- confman config ---- */

static const struct cli_option opt_type = {
    "type", OPTION_TEXT, "string|number|boolean|json|bytes",
    .text =
        "the type of the value. By default, a new config is a string, and an existing one keeps "
        "its type. Write number, boolean and json values as JSON"
};
static const struct cli_option opt_retype = {
    "force", OPTION_FLAG,
    .text = "make the config a string if the value does not fit its type, and allow any name"
};
static const struct cli_option opt_unprotect = {
    "force", OPTION_FLAG, .text = "rename it even if a schema or guard then no longer covers it"
};
static const struct cli_option opt_history_revision = { "revision", OPTION_NUMBER, "N",
                                                        .text = "list the versions at or before "
                                                                "this revision" };
static const struct cli_option opt_format = { "format", OPTION_TEXT, "json|yaml|properties|env",
                                              .text = "the output format (default: json)" };

static const struct cli_verb config_verbs[] = {
    { "get KEY", VERB_READS, one, .names = { NAMES_CONFIG, .arg = 1 }, .method = "GET",
      .path = "/v1/config/$1*?environment&own&revision", .text = "print a value",
      .options = { &opt_environment, &opt_own, &opt_revision } },
    { "set KEY VALUE", VERB_WRITES, run_write, .names = { NAMES_CONFIG, .arg = 1 }, .method = "PUT",
      .path = "/v1/config/$1*?environment&force&change_log", .prepare = write_value,
      .text = "write a value; if VALUE is -, read the value from standard input",
      .options = { &opt_environment, &opt_type, &opt_retype, &opt_file, &opt_change_log, &opt_now,
                   &opt_draft, &opt_rollout, &opt_wait, &opt_watch, &opt_add_to, &opt_emergency,
                   &opt_fence },
      .would = "set config $1" },
    { "list [PREFIX]", VERB_READS, pages, .names = { NAMES_CONFIG, .arg = 1, .or_all = true },
      .text = "list configs, including inherited configs",
      .options = { &opt_environment, &opt_own, &opt_revision } },
    { "delete KEY", VERB_WRITES, run_write, .names = { NAMES_CONFIG, .arg = 1 }, .method = "DELETE",
      .path = "/v1/config/$1*?environment&force&change_log", .text = "delete a config",
      .options = { &opt_environment, &opt_change_log, &opt_force, &opt_now, &opt_draft,
                   &opt_rollout, &opt_wait, &opt_watch, &opt_add_to, &opt_emergency, &opt_fence },
      .would = "delete config $1" },
    { "rename OLD NEW", VERB_WRITES, run_rename,
      .names = { NAMES_CONFIG, .arg = 1, .count = 2, .spans_environments = true }, .method = "POST",
      .path = "/v1/rename?dry_run&confirm&force", .body = "{from=$1, to=$2, change_log}",
      .text = "move a config in all environments, with the references to it, in one change",
      .options = { &opt_change_log, &opt_dry_run, &opt_confirm, &opt_unprotect, &opt_now,
                   &opt_draft, &opt_rollout, &opt_wait, &opt_watch },
      .patient = true },
    { "history KEY", VERB_READS, pages, .names = { NAMES_CONFIG, .arg = 1 },
      .text = "list the versions, newest first",
      .options = { &opt_environment, &opt_own, &opt_history_revision } },
    { "document [PREFIX]", VERB_READS, document,
      .names = { NAMES_CONFIG, .arg = 1, .or_all = true },
      .text = "print configs as one file, with references and secrets resolved",
      .options = { &opt_environment, &opt_format } },
    { 0 },
};

const struct cli_command config_command = {
    .name = "config",
    .group = GROUP_CONFIGS,
    .summary = "read, write and list configs",
    .text = "read and write the configs of an environment, including inherited configs. The verb "
            "history lists the versions that are still kept, newest first",
    .example =
        "confman config set app/timeout 30 --environment prod --change-log 'the gateway is slow'",
    .verbs = config_verbs,
};
