/* `confman flag`: over the REST door. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/contexts.h"
#include "cli/document.h"
#include "cli/dry_run.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/http/http.h"

static void path_of(struct buf *path, const struct options *o, const char *name, const char *verb)
{
    buf_text(path, o->of == &segment_command ? "/v1/segments" : "/v1/flags");
    if (name) {
        buf_u8(path, '/');
        path_add(path, name, "");
    }
    buf_text(path, verb);
    path_query(path, "environment", option_text(o, "environment"));
}

/* ---- reading and writing ---- */

static const struct column list_columns[] = {
    { "NAME", "%-32s", .field = "name" },
    { "VERSION", " %-8s", .field = "version", .kind = COLUMN_NUMBER },
    { NULL, .pipe = " %-9s" },
    { NULL, .pipe = " %s" },
    { "WHO GETS IT", .pipe = NULL },
    { "LAST USED", NULL, .kind = COLUMN_TIME },
    { "UPDATED", NULL, .field = "updated_at", .kind = COLUMN_TIME },
    { "FROM", "\t(from %s)", .field = "from", .kind = COLUMN_ENVIRONMENT, .optional = true },
    { 0 },
};

/* Scripts know only the three states that a pipe gets. */
static const char *state_of(const json_t *definition)
{
    if (span_is(jsonr_get_text(definition, "state"), "DISABLED"))
        return "DISABLED";
    bool killed =
        jsonr_get_bool(definition, "kill") || json_is_false(json_object_get(definition, "enabled"));
    return killed ? "KILLED" : "ENABLED";
}

/* A terminal also shows the last use. */
static int read_page(const struct options *o, const char *after, struct arena *arena, json_t **page)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    path_of(&path, o, NULL, "");
    path_query(&path, "prefix", o->args[1]);
    path_query(&path, "after", after);
    path_query(&path, "own", option_flag(o, "own") ? "true" : NULL);
    path_query(&path, "unused_for", option_text(o, "unused"));
    path_query(&path, "usage", !o->json && isatty(STDOUT_FILENO) ? "true" : NULL);
    int status = door_ask(o, "GET", &path, SPAN_NONE, page);
    buf_close(&path);
    return status;
}

static int run_list(const struct options *o, struct arena *arena)
{
    json_t *page = NULL, *f;
    char *after = NULL;
    size_t i;
    int status;
    bool warned = false;
    struct table *t = NULL;
    if (option_flag(o, "all-environments"))
        return flag_list_everywhere(o, arena);
    do {
        status = read_page(o, after, arena, &page);
        const char *warning = jsonr_get_string(page, "warning");
        if (warning[0] && !warned)
            cli_error(EXIT_DONE, "warning: %s", terminal_escape_single_line(warning));
        warned |= warning[0] != '\0';
        if (page && !t)
            t = table_open(list_columns,
                           "NAME                             VERSION  STATE     DEFAULT");
        after = NULL;
        json_array_foreach(json_object_get(page, "flags"), i, f)
        {
            const json_t *d = json_object_get(f, "definition");
            table_add_cell(t, "%s", state_of(d));
            table_add_cell(t, "%s", jsonr_get_string(d, "defaultVariant"));
            const char *audience = jsonr_get_string(f, "audience");
            table_add_cell(t, "%s", audience[0] ? audience : state_of(d));
            const char *last = jsonr_get_string(json_object_get(f, "usage"), "last");
            table_add_cell(t, "%s", last[0] ? last : "-");
            table_end_row(t, f);
        }
        if (json_object_get(page, "next"))
            after = arena_text(arena, span_text(jsonr_get_string(page, "next")));
        json_decref(page);
    } while (status == EXIT_DONE && after);
    table_close(t);
    return status;
}

static void definition_cell(struct table *t, const json_t *version)
{
    if (jsonr_get_bool(version, "deleted"))
        table_add_cell(t, "(deleted)");
    else
        jsonr_write_lossless(json_object_get(version, "definition"), table_add_cell_buffer(t));
    table_add_list_cell(t, json_object_get(version, "approvers"));
}

int cli_run_flag_history_command(const struct options *o, struct arena *arena)
{
    static const struct column columns[] = {
        { "REVISION", "%s", .field = "revision" },
        { "VERSION", "\t%s", .field = "version" },
        { "UPDATED", "\t%s", .field = "updated_at", .kind = COLUMN_TIME },
        { "BY", "\t%s", .field = "updated_by" },
        { "DEFINITION", "\t%s", .last = true },
        { "CHANGE LOG", "\t%s", .field = "change_log", .optional = true },
        { "DRAFT", .field = "draft", .optional = true },
        { "PROPOSED BY", .field = "author", .optional = true },
        { "APPROVED BY", .optional = true },
        { 0 },
    };
    json_t *items = json_array(), *all = json_pack("{s:o}", "items", items), *page;
    int64_t revision = option_number(o, "revision");
    int status;
    do {
        struct buf path;
        buf_open(&path, arena->alloc);
        path_of(&path, o, o->args[1], "?history=true");
        path_number(&path, "revision", revision);
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        buf_close(&path);
        json_array_extend(items, json_object_get(page, "items"));
        revision = jsonr_get_integer(page, "next_revision");
        json_decref(page);
    } while (status == EXIT_DONE && revision);
    if (status == EXIT_DONE && !json_array_size(items)) {
        status = cli_print_no_history_message(o, EXIT_REFUSED, o->args[1]);
    } else if (status == EXIT_DONE && o->json) {
        door_print(all, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        table_print(columns, NULL, items, definition_cell);
    }
    json_decref(all);
    return status;
}

int flag_read_stored(const struct options *o, bool latest, struct arena *arena, json_t **out)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    path_of(&path, o, o->args[1], "?stable=true");
    path_query(&path, "own", option_flag(o, "own") ? "true" : NULL);
    int status =
        latest ? door_read_latest(o, &path, out) : door_read(o, "GET", &path, SPAN_NONE, out);
    buf_close(&path);
    return status;
}

static int run_get_one(const struct options *o, struct arena *arena)
{
    json_t *f;
    int status = o->json ? request_ask(o, arena, &f) : flag_read_stored(o, false, arena, &f);
    if (status == EXIT_DONE && f) {
        door_print(json_object_get(f, "definition"), true);
        json_decref(f);
    }
    return status;
}

/* Prints the server's warning if the flag was switched off in one region only. */
static bool report_local_override(const json_t *answer)
{
    if (!jsonr_get_bool(answer, "local_override"))
        return false;
    puts(terminal_escape_single_line(jsonr_get_string(answer, "warning")));
    return true;
}

/* Shows the command for a word such as "true" or "on", given in place of a definition. */
static int suggest_definition(const struct options *o, const char *word)
{
    const char *environment = option_text(o, "environment");
    bool off = space_separated_list_contains("false off no 0 disabled", word);
    return cli_error(EXIT_USAGE,
                     "flag set: \"%s\" is neither a file nor a JSON object. Say who gets the flag "
                     "with --percentage, --users or --rule. To turn it %s for everyone: "
                     "confman flag set %s '{\"enabled\": %s}'%s%s",
                     word, off ? "off" : "on", o->args[1], off ? "false" : "true",
                     environment ? " --environment " : "", environment ? environment : "");
}

json_t *flag_operation(const struct options *o, const char *op, json_t *value)
{
    return json_pack("{s:s,s:s,s:s,s:O*}", "op", op, "kind", "flag", "key", o->args[1], "value",
                     value);
}

/* A terminal is told of a new flag, because a mistyped name creates one. */
static void print_done(const struct options *o, const json_t *answer)
{
    const json_t *item = json_array_get(json_object_get(answer, "items"), 0);
    if (!terminal_stdout_is_tty() || !item || strcmp(o->args[0], "set") != 0) {
        puts("OK");
        return;
    }
    printf("%s flag %s in %s\n",
           strcmp(jsonr_get_string(item, "change"), "added") == 0 ? "created" : "changed",
           terminal_escape_single_line(o->args[1]), jsonr_get_string(item, "environment"));
}

int flag_send_change(const struct options *o, json_t *change, bool *invalid)
{
    struct buf path, body;
    json_t *answer = NULL;
    json_t *request = json_pack("{s:[o]}", "changes", change);
    const char *why = option_text(o, "change-log");
    if (why) /* The server refuses the false that stands for text which is not UTF-8. */
        json_object_set_new(request, "change_log",
                            utf8_valid(span_text(why)) ? json_string(why) : json_false());
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/txn");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "force", option_flag_if_declared(o, "force") ? "true" : NULL);
    jsonr_write_lossless(request, &body);
    json_decref(request);
    cli_clear_session_token_unless_user_set(o);
    /* A region waits up to 15 s for a silent home before it switches the flag off locally. */
    enum { OVERRIDE_TIMEOUT_MS = 20000 };
    struct options waiting = *o;
    bool has_timeout = o->timeout_given || (o->context && o->context->timeout_ms);
    if (strcmp(o->args[0], "disable") == 0 && !has_timeout)
        waiting.timeout_ms = OVERRIDE_TIMEOUT_MS;
    int status = cli_change_way(o) ? cli_submit_change(o, &path, buf_all(&body))
                 : invalid ? door_post_expecting(&waiting, &path, buf_all(&body), "/changes/0",
                                                 invalid, &answer)
                           : door_read(&waiting, "POST", &path, buf_all(&body), &answer);
    if (status == EXIT_DONE && !jsonr_get_bool(answer, "local_override"))
        cli_print_warning(answer);
    if (status == EXIT_DONE && answer && o->json) {
        door_print(answer, false);
        putchar('\n');
    } else if (status == EXIT_DONE && answer && !report_local_override(answer)) {
        print_done(o, answer);
    }
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* The route of a single flag has only the way "now", and its dry run has no diff. Returns false if
 * that route must answer, as for the errors of a dry run, which then read like the real ones. */
static bool try_txn(const struct options *o, const char *op, json_t *value, int *status)
{
    bool direct = !cli_change_way(o) && !cli_emergency_reason(o) && !dry_run_is_active();
    if (!direct)
        *status = flag_send_change(o, flag_operation(o, op, value), &direct);
    return !direct;
}

/* A flag without "variants" has "on" and "off". */
static void warn_of_missing_variant(const char *name, const json_t *definition, const char *variant)
{
    json_t *variants = json_object_get(definition, "variants"), *value;
    const char *listed;
    struct buf list;
    buf_open(&list, &cli_heap);
    json_object_foreach(variants, listed, value)
        buf_format(&list, "%s%s", list.len ? ", " : "", terminal_escape_single_line(listed));
    if (variants ? !json_object_get(variants, variant)
                 : !space_separated_list_contains("on off", variant))
        cli_error(EXIT_DONE,
                  "warning: the prerequisite %s is never met, because that flag has no variant "
                  "\"%s\"; use one of: %.*s",
                  name, variant, SPAN_ARG(variants ? buf_all(&list) : SPAN("on, off")));
    buf_close(&list);
}

/* The server accepts a flag before its prerequisite has the variant. */
static void warn_of_prerequisite(const struct options *o, const char *name, const char *variant)
{
    struct options quiet = *o;
    struct buf path;
    json_t *flag;
    quiet.quiet = true;
    buf_open(&path, &cli_heap);
    path_of(&path, o, name, "");
    bool hushed = cli_mute_errors(true);
    int status = door_read(&quiet, "GET", &path, SPAN_NONE, &flag);
    cli_mute_errors(hushed);
    if (status == EXIT_DONE)
        warn_of_missing_variant(name, json_object_get(flag, "definition"), variant);
    else if (jsonr_get_integer(flag, "status") == 404 && option_flag(o, "force"))
        cli_error(EXIT_DONE,
                  "warning: the prerequisite %s is not met until environment %s has such a "
                  "flag; see confman flag list",
                  name, option_text_or(o, "environment", "default"));
    json_decref(flag);
    buf_close(&path);
}

/* The server decides what is valid; parsing here only serves the diff and the messages. */
static int put_definition(const struct options *o, struct buf *path, struct span text, json_t **out)
{
    char why[JSONR_WHY_MAX];
    json_t *definition = NULL, *one;
    size_t i;
    bool is_json = jsonr_read_lossless(text, &definition, why) == ERR_OK;
    json_array_foreach(json_object_get(definition, "prerequisites"), i, one)
    {
        if (jsonr_get_string(one, "flag")[0] && jsonr_get_string(one, "variant")[0])
            warn_of_prerequisite(o, jsonr_get_string(one, "flag"),
                                 jsonr_get_string(one, "variant"));
    }
    bool proposes = cli_change_way(o);
    int status = EXIT_REFUSED;
    if (is_json ? !try_txn(o, "set", definition, &status) : !proposes)
        status = door_ask(o, "PUT", path, text, out);
    if (status == EXIT_DONE && !proposes && !dry_run_is_active() &&
        strcmp(state_of(definition), "ENABLED") == 0)
        cli_warn_if_flag_overridden_in_region(o, option_text(o, "environment"), o->args[1]);
    json_decref(definition);
    if (status == EXIT_REFUSED && !is_json && (proposes || !strstr(why, "duplicate object key")))
        cli_error(status, "the definition is not JSON; write it like '{\"percentage\": 10}'");
    return status;
}

static int read_definition(const struct options *o, struct cli_request *r)
{
    const char *given = o->n_args > 2 ? o->args[2] : "-";
    int status = EXIT_DONE;
    if (strcmp(given, "-") == 0 || access(given, F_OK) == 0)
        status = cli_read_document(o, 2, &r->body);
    else if (strchr(given, '{'))
        buf_text(&r->body, given);
    else
        status = suggest_definition(o, given);
    return status;
}

/* Sets `field` to the values of an option that can be repeated, or empties it. */
static void put_list(const struct options *o, json_t *change, const char *field, const char *option,
                     const char *none, char separator)
{
    const struct option_list *given = option_list(o, option);
    if (given->n || option_flag(o, none))
        json_object_set_new(change, field, json_array());
    for (int i = 0; i < given->n; i++)
        for (struct span rest = span_text(given->items[i]); rest.data;) {
            struct span item = http_trim(span_cut(&rest, separator));
            json_array_append_new(json_object_get(change, field),
                                  utf8_valid(item) ? json_stringn((const char *)item.data, item.len)
                                                   : json_false());
            rest = rest.len ? rest : SPAN_NONE;
        }
}

static int run_update(const struct options *o)
{
    const char *share = option_text(o, "percentage");
    char *end;
    if (o->n_args > 2)
        return cli_error(EXIT_USAGE, "flag set: give a definition or options such as --percentage, "
                                     "not both; separate users with commas");
    double percentage = strtod(share ? share : "0", &end);
    if (end == share || (*end && strcmp(end, "%") != 0) || !(percentage >= 0 && percentage <= 100))
        return cli_error(EXIT_USAGE, "flag set: --percentage must be a number from 0 to 100");
    json_t *change = flag_operation(o, "update", NULL);
    if (share)
        json_object_set_new(change, "percentage", json_real(percentage));
    if (option_flag(o, "public") || option_flag(o, "no-public"))
        json_object_set_new(change, "public", json_boolean(option_flag(o, "public")));
    put_list(o, change, "users", "users", "no-users", ',');
    put_list(o, change, "rules", "rule", "no-rules", 0);
    int status = flag_put_variants(o, change);
    if (status == EXIT_DONE)
        status = flag_send_change(o, change, NULL);
    else
        json_decref(change);
    if (status == EXIT_DONE && !cli_change_way(o))
        cli_warn_if_flag_overridden_in_region(o, option_text(o, "environment"), o->args[1]);
    return status;
}

static int run_set(const struct options *o, struct arena *arena)
{
    struct cli_request r;
    json_t *f = NULL;
    if (flag_names_variants(o) || option_given(o, "percentage") || option_given(o, "users") ||
        option_given(o, "rule") || option_flag(o, "no-users") || option_flag(o, "no-rules") ||
        option_flag(o, "public") || option_flag(o, "no-public"))
        return run_update(o);
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = put_definition(o, &r.path, buf_all(&r.body), &f);
    if (status == EXIT_DONE && f) {
        if (!report_local_override(f)) {
            cli_print_warning(f);
            printf("version %lld\n", jsonr_get_integer(f, "version"));
        }
        json_decref(f);
    }
    request_close(&r);
    return status;
}

static int run_delete(const struct options *o, struct arena *arena)
{
    int status;
    if (option_flag(o, "all-environments"))
        return flag_delete_everywhere(o);
    return try_txn(o, "delete", NULL, &status) ? status : request_run(o, arena);
}

/* ---- evaluating ---- */

/* True for a word such as 17.10 or a long ID, which a double would spell differently. */
static bool loses_spelling(const char *word)
{
    char *end, again[32];
    double number = strtod(word, &end);
    bool exact = !strchr(word, '.') && number > -0x1p53 && number < 0x1p53;
    snprintf(again, sizeof(again), "%.*g", exact ? 16 : 15, number);
    return !*end && strcmp(word, again) != 0;
}

/* MEMBER=VALUE; the value is JSON if it is, but who is asked about has a text as its key. */
static int add_member(json_t *context, const char *word)
{
    const char *equals = strchr(word, '=');
    char why[JSONR_WHY_MAX];
    json_t *value;
    if (!equals || equals == word)
        return cli_error(
            EXIT_USAGE, "flag: \"%s\" is not MEMBER=VALUE; describe the user like targetingKey=ann",
            word);
    bool key = strncmp(word, "targetingKey=", (size_t)(equals - word) + 1) == 0;
    if (key || loses_spelling(equals + 1) ||
        jsonr_read_lossless(span_text(equals + 1), &value, why) != ERR_OK)
        value = jsonr_new_string(span_text(equals + 1));
    if (!value)
        return cli_error(EXIT_USAGE, "flag: the value of \"%s\" is not UTF-8", word);
    json_object_setn_new(context, word, (size_t)(equals - word), value);
    return EXIT_DONE;
}

static int print_result(const struct options *o, const json_t *r)
{
    size_t i;
    json_t *line, *value = json_object_get(r, "value");
    const char *code = jsonr_get_string(r, "errorCode");
    if (code[0])
        return cli_error(EXIT_REFUSED, "flag %s %s: %s: %s%s", o->args[0], o->args[1], code,
                         jsonr_get_string(r, "errorDetails"),
                         strcmp(code, "TARGETING_KEY_MISSING") == 0
                             ? "; add one, such as targetingKey=ann"
                             : "");
    if (value)
        door_print(value, false);
    else
        fputs("(the caller's own default)", stdout);
    printf("\t%s\t%s\n", jsonr_get_string(r, "variant"), jsonr_get_string(r, "reason"));
    json_array_foreach(json_object_get(r, "trace"), i, line)
    {
        printf("  %s\n", json_string_value(line));
    }
    return EXIT_DONE;
}

static int write_context(const struct options *o, struct cli_request *r)
{
    json_t *context = json_object();
    int status = EXIT_DONE;
    for (int i = 2; status == EXIT_DONE && i < o->n_args; i++)
        status = add_member(context, o->args[i]);
    buf_text(&r->body, "{\"context\":");
    jsonr_write_lossless(context, &r->body);
    if (option_text_if_declared(o, "definition"))
        buf_format(&r->body, ",\"definition\":%s", option_text(o, "definition"));
    buf_u8(&r->body, '}');
    json_decref(context);
    return status;
}

static int evaluate(const struct options *o, struct arena *arena)
{
    json_t *result;
    int status = request_ask(o, arena, &result);
    if (result)
        status = print_result(o, result);
    json_decref(result);
    return status;
}

/* ---- confman flag ---- */

static const struct cli_option opt_delete_force = { "force", OPTION_FLAG,
                                                    .text =
                                                        "change or delete a flag even if "
                                                        "other flags depend on it, or it is "
                                                        "off and would inherit one that is on" };
static const struct cli_option opt_set_force = { "force", OPTION_FLAG,
                                                 .text = "allow a prerequisite that is missing" };
static const struct cli_option opt_name_prefix = { "prefix", OPTION_FLAG,
                                                   .text =
                                                       "all flags whose names begin with NAME" };
static const struct cli_option opt_history_revision = { "revision", OPTION_NUMBER, "N",
                                                        .text = "list the versions at or before "
                                                                "this revision" };
static const struct cli_option opt_definition = {
    "definition", OPTION_TEXT, "JSON", .text = "try this definition instead of the published one"
};
static const struct cli_option opt_serve = { "off-variant", OPTION_TEXT, "VARIANT",
                                             .text = "make this the flag's off variant" };
static const struct cli_option opt_bucketing = {
    "bucketing", OPTION_TEXT, "flagd2|flagd3",
    .text = "the hash of the flagd that reads the file (default: flagd2)"
};
static const struct cli_option opt_format = { "format", OPTION_TEXT,
                                              "flagd|launchdarkly|unleash|growthbook|goff",
                                              .text = "the system that wrote the file (default: "
                                                      "flagd)" };

static const struct cli_option
    opt_percentage = { "percentage", OPTION_TEXT, "N",
                       .text = "give the flag to this share of all users" },
    opt_users = { "users", OPTION_LIST, "ID,...",
                  .text = "give it to these users as well; replaces the list" },
    opt_rule = { "rule", OPTION_LIST, "RULE",
                 .text = "give it as well to users who match, such as 'country in DE,AT and plan = "
                         "pro'; repeat it for alternatives; replaces all rules" },
    opt_unused = { "unused", OPTION_TEXT, "DURATION",
                   .text = "only flags that nobody has evaluated or changed for this long, such as "
                           "30d" },
    opt_public = { "public", OPTION_FLAG,
                   .text = "let browsers and phones evaluate it with a public key" },
    opt_no_public = { "no-public", OPTION_FLAG, .text = "hide it from public keys again",
                      .excludes = "public" },
    opt_no_users = { "no-users", OPTION_FLAG, .text = "remove its users", .excludes = "users" },
    opt_no_rules = { "no-rules", OPTION_FLAG, .text = "remove its rules", .excludes = "rule" };

static const struct cli_option
    opt_variant = { "variant", OPTION_LIST, "NAME=VALUE",
                    .text = "a variant, whose value is JSON or else text; repeat it; replaces all "
                            "variants" },
    opt_weights = { "weights", OPTION_TEXT, "NAME=N,...",
                    .text = "split users among variants by these weights",
                    .excludes = "percentage" },
    opt_default_variant = { "default-variant", OPTION_TEXT, "VARIANT",
                            .text = "the variant for users whom no rule or split reaches" },
    opt_off_variant = { "off-variant", OPTION_TEXT, "VARIANT",
                        .text = "the variant that everybody gets while the flag is off" },
    opt_gets = { "gets", OPTION_TEXT, "VARIANT",
                 .text = "the variant for --users and --rule, if the flag has no variant \"on\"" },
    opt_description = { "description", OPTION_TEXT, "TEXT", .text = "what the flag is for" },
    opt_everywhere = { "all-environments", OPTION_FLAG,
                       .text = "all environments of the project, or else of the cluster",
                       .excludes = "environment" },
    opt_as_number = { "as-number", OPTION_LIST, "ATTRIBUTE",
                      .text = "compare this attribute with values such as 17.4 as a number" },
    opt_as_version = { "as-version", OPTION_LIST, "ATTRIBUTE",
                       .text = "compare this attribute with such values as a version" };

#define WRITE_OPTIONS                                                                              \
    &opt_environment, &opt_change_log, &opt_now, &opt_draft, &opt_rollout, &opt_wait, &opt_watch

static const struct cli_verb flag_verbs[] = {
    { "list [PREFIX]", VERB_READS, run_list, .names = { NAMES_FLAG, .arg = 1, .or_all = true },
      .text = "list flags, and on a terminal who gets each and when it was last used",
      .options = { &opt_environment, &opt_own, &opt_unused, &opt_everywhere } },
    { "get NAME", VERB_READS, run_get_one, .names = { NAMES_FLAG, .arg = 1 }, .method = "GET",
      .path = "/v1/flags/$1?environment&own", .text = "print a definition",
      .options = { &opt_environment, &opt_own } },
    { "set NAME [JSON|FILE|-]", VERB_WRITES, run_set, .names = { NAMES_FLAG, .arg = 1 },
      .method = "PUT", .path = "/v1/flags/$1?environment&change_log&force",
      .prepare = read_definition, .would = "set flag $1",
      .text = "create a flag, or change who gets it. Each option replaces only the part that it "
              "names; a definition in JSON or YAML replaces the whole flag",
      .options = { &opt_percentage, &opt_users, &opt_rule, &opt_no_users, &opt_no_rules,
                   &opt_variant, &opt_weights, &opt_default_variant, &opt_off_variant, &opt_gets,
                   &opt_description, &opt_public, &opt_no_public, &opt_file, WRITE_OPTIONS,
                   &opt_set_force, &opt_emergency } },
    { "delete NAME", VERB_WRITES, run_delete, .names = { NAMES_FLAG, .arg = 1 }, .method = "DELETE",
      .path = "/v1/flags/$1?environment&change_log&force", .says = "OK", .would = "delete flag $1",
      .text = "delete a flag", .options = { WRITE_OPTIONS, &opt_delete_force, &opt_everywhere } },
    { "fix [PREFIX]", VERB_WRITES, flag_run_fix, .names = { NAMES_FLAG, .arg = 1, .or_all = true },
      .would = "correct the rules of flags",
      .text = "propose a draft that corrects the rules that releases up to 0.4 generated wrongly",
      .options = { WRITE_OPTIONS, &opt_dry_run, &opt_as_number, &opt_as_version } },
    { "eval NAME [MEMBER=VALUE...]", VERB_READS, evaluate, .names = { NAMES_FLAG, .arg = 1 },
      .method = "POST", .path = "/v1/flags/$1:evaluate?environment", .prepare = write_context,
      .text = "evaluate a flag for a context such as targetingKey=ann",
      .options = { &opt_environment } },
    { "explain NAME [MEMBER=VALUE...]", VERB_READS, evaluate, .names = { NAMES_FLAG, .arg = 1 },
      .method = "POST", .path = "/v1/flags/$1:explain?environment", .prepare = write_context,
      .text = "evaluate a flag, and show each step",
      .options = { &opt_environment, &opt_definition } },
    { "enable NAME", VERB_WRITES, flag_run_enable, .names = { NAMES_FLAG, .arg = 1 },
      .would = "enable flag $1", .text = "turn a flag on again, with its rules",
      .options = { WRITE_OPTIONS, &opt_own, &opt_emergency } },
    { "disable NAME", VERB_WRITES, flag_run_disable, .names = { NAMES_FLAG, .arg = 1 },
      .would = "disable flag $1", .text = "turn a flag off: everyone gets its off variant",
      .options = { WRITE_OPTIONS, &opt_own, &opt_serve } },
    { "history NAME", VERB_READS, cli_run_flag_history_command, .names = { NAMES_FLAG, .arg = 1 },
      .text = "list the versions, newest first",
      .options = { &opt_environment, &opt_history_revision } },
    { "diff [NAME]", VERB_READS, cli_run_diff_command,
      .names = { NAMES_FLAG, .arg = 1, .or_all = true },
      .text = "compare revisions or environments; without NAME, compare all flags",
      .options = { &opt_name_prefix, &opt_diff_from, &opt_diff_to, &opt_environment,
                   &opt_to_environment, &opt_inherited } },
    { "rollback REVISION|TIME|vVERSION [NAME...]", VERB_WRITES, cli_run_flag_rollback_command,
      .names = { NAMES_FLAG, .arg = 2 },
      .text = "restore earlier flag definitions; v3 means version 3, 1h one hour ago, "
              "and NAME alone the previous version",
      .options = { &opt_name_prefix, &opt_environment, &opt_change_log, &opt_dry_run, &opt_confirm,
                   &opt_delete_force, &opt_now, &opt_draft, &opt_rollout, &opt_wait, &opt_watch,
                   &opt_emergency } },
    { "export [PREFIX]", VERB_READS, cli_run_flag_export_command,
      .names = { NAMES_FLAG, .arg = 1, .or_all = true },
      .text =
          "print flags as a file for flagd and import; without PREFIX, include the shared rules",
      .options = { &opt_environment, &opt_inherited, &opt_revision, &opt_bucketing } },
    { "import [FILE|-]", VERB_WRITES, cli_run_flag_import_command, .names = { .kind = NAMES_FULL },
      .text = "read a flagd file, or an export of another system",
      .options = { WRITE_OPTIONS, &opt_format, &opt_dry_run, &opt_delete_force } },
    { 0 },
};

const struct cli_command flag_command = {
    .name = "flag",
    .group = GROUP_FEATURES,
    .summary = "turn features on, for everyone or for some",
    .text = "manage the feature flags of an environment. The verbs eval and explain evaluate a "
            "flag for a context, given as fields such as targetingKey=ann. A field value that is "
            "valid JSON is parsed as JSON, except a number such as 17.10 that would lose its "
            "spelling. The verb import reads a flagd file or another system's "
            "export, and each user keeps the variant that the old system gave them",
    .example = "confman flag explain new-checkout targetingKey=user-7 email=a@example.com",
    .verbs = flag_verbs,
};
