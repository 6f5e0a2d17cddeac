/* Classifies requests during a dry run, reports its result, and asks before data is destroyed. */
#include "cli/dry_run.h"
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>
#include "base/check.h"
#include "base/redact.h"
#include "cli/changes.h"
#include "cli/contexts.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"

enum { DETAIL_BYTES = 512, FILE_START_BYTES = 16 << 10 };

/* The state of the dry run. It is global, so that code which copies or rebuilds the options cannot
 * lose it and write by mistake. */
static struct {
    const struct options *options; /* NULL unless a dry run is active */
    /* True if the dry run only prepares a confirmation prompt; false for --dry-run. */
    bool confirming;
    bool reported;
    char detail[DETAIL_BYTES];
    char *description; /* set by dry_run_set_description, or NULL */
} state;

bool dry_run_is_active(void)
{
    return state.options != NULL;
}

/* ---- classifying requests; any request that is not listed here counts as a write ---- */

static bool starts_with_one_of(const char *path, const char *const *prefixes)
{
    for (; *prefixes; prefixes++)
        if (strncmp(path, *prefixes, strlen(*prefixes)) == 0)
            return true;
    return false;
}

static bool has_dry_run_parameter(const char *path)
{
    for (const char *at = strchr(path, '?'); at; at = strchr(at + 1, '&')) {
        struct span pair = span_of(at + 1, strcspn(at + 1, "&"));
        if (span_is(pair, "dry_run=true") || span_is(pair, "dry_run=draft"))
            return true;
    }
    return false;
}

static bool has_dry_run_field(struct span body)
{
    char why[JSONR_WHY_MAX];
    json_t *json = NULL;
    bool has =
        jsonr_read_with_duplicates(body, &json, why) == ERR_OK && jsonr_get_bool(json, "dry_run");
    json_decref(json);
    return has;
}

enum dry_run_action dry_run_classify_http(const char *method, const char *path, struct span body)
{
    /* Routes that respond to ?dry_run with the changes. */
    static const char *const with_changes[] = { "/v1/config/", "/v1/schemas/", "/v1/guards/",
                                                "/v1/txn",     "/v1/apply",    NULL };
    /* Routes that honor the ?dry_run that a verb has added. */
    static const char *const honored[] = {
        "/v1/rollback",  "/v1/import",  "/v1/rollouts?", "/v1/environments/", "/v1/regions/",
        "/v1/projects/", "/v1/promote", "/v1/regions:",  "/v1/rename",        NULL
    };
    static const char *const with_field[] = { "/v1/vault/sys/import/", NULL };
    if (!state.options || space_separated_list_contains("GET HEAD LIST", method) ||
        span_starts(span_text(path), SPAN(DRY_RUN_PATH_PREFIX "/")))
        return DRY_RUN_SEND;
    bool requested = has_dry_run_parameter(path);
    if (starts_with_one_of(path, with_changes))
        return requested ? DRY_RUN_SEND : DRY_RUN_QUERY;
    if ((requested && starts_with_one_of(path, honored)) ||
        (starts_with_one_of(path, with_field) && has_dry_run_field(body)))
        return DRY_RUN_SEND;
    return DRY_RUN_PREFIX;
}

enum dry_run_action dry_run_classify_grpc(const char *path, const struct span *request)
{
    const char *method = strrchr(path, '/') + 1;
    bool reads = space_separated_list_contains(
        "Authenticate Range Status MemberList LeaseTimeToLive", method);
    bool lists_alarms = strcmp(method, "Alarm") == 0 && request && request->len == 0;
    return !state.options || reads || lists_alarms ? DRY_RUN_SEND : DRY_RUN_PREFIX;
}

/* ---- the report ---- */

void dry_run_add_detail(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(state.detail, sizeof(state.detail), format, args);
    va_end(args);
}

void dry_run_set_description(const char *format, ...)
{
    va_list args;
    CHECK(state.options && !state.description);
    va_start(args, format);
    CHECK(vasprintf(&state.description, format, args) >= 0);
    va_end(args);
}

static void append_options(const struct options *o, struct buf *out)
{
    const char *separator = " (";
    for (int i = 0; i < VERB_OPTIONS_MAX && o->verb->options[i]; i++) {
        const struct cli_option *option = o->verb->options[i];
        for (int k = 0; k < o->values[i].given.n; k++) {
            if (option->type == OPTION_FLAG && !o->values[i].number)
                continue;
            buf_format(out, "%s--%s", separator, option->name);
            if (option->type != OPTION_FLAG)
                buf_format(out, " %s", o->values[i].given.items[k]);
            separator = " ";
        }
    }
    buf_text(out, separator[1] ? "" : ")");
}

/* Appends the text that says what the subcommand would do. The text comes from the template
 * cli_verb.would, in which placeholders such as $1 stand for command line arguments. */
static void fill_template(const struct options *o, struct buf *out)
{
    for (const char *at = o->verb->would ? o->verb->would : "make a change"; *at; at++) {
        if (*at != '$' && *at != '@') {
            buf_u8(out, (uint8_t)*at);
            continue;
        }
        const char *stop = *at++ == '@' ? ":" : "";
        CHECK(*at >= '0' && *at - '0' < o->n_args);
        const char *arg = o->args[*at - '0'];
        buf_put(out, arg, strcspn(arg, stop));
    }
    append_options(o, out);
}

/* Appends the description of the verb's effect, followed by a NUL. */
static void describe(const struct options *o, struct buf *out)
{
    if (state.description)
        buf_text(out, state.description);
    else
        fill_template(o, out);
    buf_u8(out, 0);
    redact_urls((char *)out->data);
}

static void print_as_json(const char *would, const char *unchecked, json_t *response)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_bool(&w, "dry_run", true);
    write_bytes_json(&w, "would", span_text(would));
    if (state.detail[0])
        write_bytes_json(&w, "detail", span_text(state.detail));
    jsonw_put_string_if_set(&w, "unchecked", unchecked);
    if (response) {
        struct buf text;
        buf_open(&text, &cli_heap);
        jsonr_write_lossless(response, &text);
        jsonw_name(&w, "response");
        jsonw_raw(&w, buf_all(&text));
        buf_close(&text);
    }
    jsonw_object_end(&w);
    print_json(&b);
}

static int report(const char *unchecked, json_t *changes)
{
    struct buf b;
    CHECK(state.options);
    if (state.reported)
        return EXIT_DRY_RUN;
    if (jsonr_get_bool(changes, "local_override"))
        dry_run_add_detail("%s", jsonr_get_string(changes, "warning"));
    else if (!state.confirming)
        cli_print_warning(changes);
    buf_open(&b, &cli_heap);
    describe(state.options, &b);
    const char *would = (const char *)b.data;
    FILE *to = state.confirming ? stderr : stdout;
    if (state.options->json && !state.confirming) {
        print_as_json(would, unchecked, changes);
    } else {
        fprintf(to, "%s %s\n", state.confirming ? "This will" : "dry run: would",
                terminal_escape_single_line(would));
        if (state.detail[0])
            fprintf(to, "%s\n", terminal_escape_single_line(state.detail));
        if (changes && !state.confirming)
            cli_print_changes(changes);
        if (unchecked && !state.confirming)
            printf("not checked: %s\n", terminal_escape_single_line(unchecked));
    }
    buf_close(&b);
    state.reported = true;
    /* The subcommand will treat EXIT_DRY_RUN as a failure and try to print an error, so mute errors
     * from here on. */
    cli_mute_errors(true);
    return EXIT_DRY_RUN;
}

int dry_run_print(const char *skipped_checks)
{
    return report(skipped_checks, NULL);
}

int dry_run_print_server_response(struct span json)
{
    char why[JSONR_WHY_MAX];
    json_t *response = NULL;
    if (json.len && jsonr_read_with_duplicates(json, &response, why) != ERR_OK)
        return cli_error(EXIT_UNREACHABLE, "the response to the dry run cannot be decoded");
    /* If the request has nothing to write, the server sends its normal response, without
     * "dry_run". */
    bool checked = jsonr_get_bool(response, "dry_run");
    const json_t *unchecked = checked ? json_object_get(response, "unchecked") : NULL;
    if (checked && jsonr_get_string(response, "detail")[0])
        dry_run_add_detail("%s", jsonr_get_string(response, "detail"));
    bool has_changes = checked && json_object_size(response) > 1 && !unchecked &&
                       !json_object_get(response, "detail");
    int status = report(json_string_value(unchecked), has_changes ? response : NULL);
    json_decref(response);
    return status;
}

/* ---- running a verb ---- */

static int run(const struct options *o, struct arena *arena)
{
    return o->verb->run ? o->verb->run(o, arena) : request_run(o, arena);
}

/* Runs the verb with its writes intercepted. Returns EXIT_DRY_RUN if the verb tried to write, and
 * otherwise the verb's own exit status. */
static int run_dry(const struct options *o, struct arena *arena, bool confirming)
{
    state.options = o;
    state.confirming = confirming;
    state.reported = false;
    state.detail[0] = 0;
    int status = run(o, arena);
    state.options = NULL;
    free(state.description);
    state.description = NULL;
    cli_mute_errors(false);
    return state.reported ? EXIT_DRY_RUN : status;
}

static bool destroys(const struct options *o)
{
    const struct cli_verb *v = o->verb;
    for (int i = 0; v->destroys_with && i < VERB_OPTIONS_MAX && v->options[i]; i++)
        if (space_separated_list_contains(v->destroys_with, v->options[i]->name) &&
            o->values[i].given.n && (v->options[i]->type != OPTION_FLAG || o->values[i].number))
            return true;
    return v->effect == VERB_DESTROYS || (v->destroys_if && v->destroys_if(o));
}

bool cli_needs_confirmation(const struct options *o)
{
    return !o->dry_run && !o->yes && isatty(STDIN_FILENO) && isatty(STDERR_FILENO);
}

static bool read_yes(void)
{
    char answer[16] = "";
    fflush(stderr);
    /* Clear the EOF flag, which is set if the verb has read its input from stdin. */
    clearerr(stdin);
    if (!fgets(answer, sizeof(answer), stdin))
        fputc('\n', stderr);
    answer[strcspn(answer, "\r\n")] = 0;
    return strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
}

static int read_confirmation(void)
{
    return read_yes() ? EXIT_DONE : cli_error(EXIT_REFUSED, "cancelled; nothing was changed");
}

bool cli_ask(const char *question)
{
    fprintf(stderr, "%s [y/N] ", question);
    return read_yes();
}

int cli_prompt_confirmation(const struct options *o)
{
    fprintf(stderr, "%s Continue %s %s? [y/N] ",
            o->verb->risk ? o->verb->risk : "This cannot be undone.",
            o->context ? "in context" : "at",
            terminal_escape_single_line(o->context ? o->context->name : o->endpoint));
    return read_confirmation();
}

int cli_confirm_file_overwrite(const struct options *o, const char *path,
                               const char *expected_content,
                               bool (*has_expected_content)(struct span start))
{
    uint8_t start[FILE_START_BYTES];
    struct stat s;
    if (stat(path, &s) != 0)
        return EXIT_DONE;
    /* Refuse a device or pipe, because renaming the new file into place would replace it. */
    if (!S_ISREG(s.st_mode))
        return cli_error(EXIT_REFUSED, "%s is not a regular file; name a file to write", path);
    if (!s.st_size || !cli_needs_confirmation(o))
        return EXIT_DONE;
    FILE *f = fopen(path, "rb");
    size_t n = f ? fread(start, 1, sizeof(start), f) : 0;
    if (f)
        fclose(f);
    if (has_expected_content(span_of(start, n)))
        return EXIT_DONE;
    fprintf(stderr, "%s exists, and does not look like %s. Replace it? [y/N] ",
            terminal_escape_single_line(path), expected_content);
    return read_confirmation();
}

int cli_run_or_dry_run_command(const struct options *o, struct arena *arena)
{
    const char *watched = cli_watched_metrics(o, arena);
    const char *way = watched && cli_verb_has_option(o, &opt_rollout) ? cli_change_way(o) : NULL;
    if (way && strcmp(way, "draft") == 0)
        return cli_error(EXIT_USAGE,
                         "a draft takes no --watch; propose it without, and then roll it out: "
                         "confman draft publish ID --rollout --watch %s",
                         option_list(o, "watch")->items[0]);
    if (cli_verb_has_option(o, &opt_rollout) && option_flag_if_declared(o, "wait") &&
        !option_flag(o, "rollout"))
        return cli_error(EXIT_USAGE, "--wait waits for a rollout; add --rollout");
    if (cli_verb_has_option(o, &opt_rollout) && watched && !option_flag(o, "rollout"))
        return cli_error(EXIT_USAGE,
                         "--watch names a metric that watches a rollout; add --rollout");
    bool prompts =
        cli_needs_confirmation(o) && ((o->verb->risk && !o->verb->confirms) || destroys(o));
    if (!o->dry_run && !prompts)
        return run(o, arena);
    /* Do a dry run also before asking for confirmation, so that the user is not asked to confirm a
     * request that would fail. */
    int status = run_dry(o, arena, !o->dry_run);
    if (status != EXIT_DRY_RUN)
        return status;
    if (o->dry_run)
        return EXIT_DONE;
    status = cli_prompt_confirmation(o);
    return status == EXIT_DONE ? run(o, arena) : status;
}
