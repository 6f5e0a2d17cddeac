/* Prints the error response of a REST request: a problem document (RFC 9457), Vault's
 * {"errors": [...]}, or any other body as it is. */
#include <string.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/refusal.h"

static const char *expected_text;
static bool expected_error_occurred;

bool cli_suppress_http_errors_containing(const char *text)
{
    bool occurred = expected_error_occurred;
    expected_text = text;
    expected_error_occurred = false;
    return occurred;
}

/* Returns EXIT_UNREACHABLE if the server is not ready, could not reach its leader or another
 * region, or got no response in time. Otherwise returns EXIT_REFUSED. */
static int exit_status_for(const struct options *o, int http_status, enum err e)
{
    /* These two errors can be caused by an unreachable region, but still get EXIT_REFUSED. They
     * mean that `confman region` has deliberately refused or postponed a change until that region
     * is back. */
    if (e == ERR_REGION_WAITING ||
        (e == ERR_REGION_UNREACHABLE && o->of && strcmp(o->of->name, "region") == 0))
        return EXIT_REFUSED;
    /* For a membership change, this error means that the change would endanger the quorum. */
    if (e == ERR_UNHEALTHY)
        return o->of && strcmp(o->of->name, "member") == 0 ? EXIT_REFUSED : EXIT_UNREACHABLE;
    static const enum err unreachable[] = { ERR_NO_LEADER,          ERR_STOPPED,
                                            ERR_LEADER_CHANGED,     ERR_REGION_UNREACHABLE,
                                            ERR_QUORUM_UNREACHABLE, ERR_FLAG_OVERRIDE,
                                            ERR_FLAG_OVERRIDES_FULL };
    for (size_t i = 0; i < sizeof(unreachable) / sizeof(*unreachable); i++)
        if (e == unreachable[i])
            return EXIT_UNREACHABLE;
    bool other_system_failed = e == ERR_TRANSIT || e == ERR_TARGET_FAILED;
    return http_status == 504 || (http_status == 502 && !other_system_failed) ? EXIT_UNREACHABLE
                                                                              : EXIT_REFUSED;
}

int cli_map_http_error_to_exit_status(const struct options *o, int http_status, struct span answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json = NULL;
    if (http_status < 500 || jsonr_read(answer, &json, why) != ERR_OK)
        return exit_status_for(o, http_status, ERR_OK);
    const char *vault_text = json_string_value(json_array_get(json_object_get(json, "errors"), 0));
    enum err e =
        vault_text ? err_from_text(vault_text) : err_from_code(jsonr_get_string(json, "code"));
    json_decref(json);
    return exit_status_for(o, http_status, e);
}

/* Replaces the query parameter NAME=true in the text by the option --NAME. */
static const char *name_option(const char *text, const char *name, struct arena *arena)
{
    const char *parameter = arena_format(arena, " %s=true", name), *at = strstr(text, parameter);
    return at ? arena_format(arena, "%.*s --%s%s", (int)(at - text), text, name,
                             at + strlen(parameter))
              : text;
}

const char *cli_name_options(const struct options *o, const char *text, struct arena *arena)
{
    static const char *const options[] = { "now", "force", "parts" };
    for (size_t i = 0; i < sizeof(options) / sizeof(*options); i++)
        if (o->verb && verb_find_option(o->verb, options[i]) >= 0)
            text = name_option(text, options[i], arena);
    return text;
}

/* The server's advice is for callers of REST. Commands have options for the same purpose. */
static void reword_advice(const struct options *o, const json_t *problem, json_t *error)
{
    struct arena arena;
    if (!json_is_string(json_object_get(error, "detail")))
        return;
    arena_open(&arena, &cli_heap);
    const char *text = cli_name_options(o, jsonr_get_string(error, "detail"), &arena), *end = NULL;
    if (error != problem && span_is(jsonr_get_text(problem, "code"), "guard_rollout")) {
        text = name_option(text, "now", &arena);
        if (!strstr(text, " --now") && json_object_get(problem, "works_as"))
            end = strstr(text, ": use confman rollout start");
    }
    json_object_set_new(error, "detail",
                        json_stringn(text, end ? (size_t)(end - text) : strlen(text)));
    arena_close(&arena);
}

static void print_next_step(const struct options *o, const json_t *problem, const char *code,
                            const char *detail)
{
    const char *way = jsonr_get_string(problem, "works_as");
    FILE *out = stdout;
    stdout = stderr; /* Scripts rely on a refused command printing nothing to standard output. */
    if (o->dry_run && json_object_get(problem, "items"))
        cli_print_changes(problem);
    else
        cli_print_change_impact_if_nontrivial(stderr, problem);
    stdout = out;
    const char *help = json_string_value(json_object_get(problem, "help"));
    if (help)
        cli_error(EXIT_DONE, "%s", help);
    if (jsonr_get_bool(problem, "works_in_emergency"))
        cli_error(EXIT_DONE, "if it cannot wait, add --emergency REASON; a second person then "
                             "reviews it afterwards");
    /* The hint for a denial is about root's grants, which a project's members do not need. */
    if (help && !way[0] && code && strcmp(code, "permission_denied") == 0 &&
        !json_object_get(problem, "obstacle"))
        return;
    if (code && option_flag_if_declared(o, "rollout") &&
        space_separated_list_contains("rollout_invalid rollout_reaches_nobody", code))
        cli_error(EXIT_DONE, "leave out --rollout; if a guard requires one, give --now instead");
    else if (json_object_get(problem, "obstacle"))
        cli_print_server_error_hint(o, jsonr_get_string(problem, "obstacle"), detail);
    else if (!cli_print_working_command(o, way))
        cli_print_server_error_hint(o, strcmp(way, "draft") ? code : "guard_approvals", detail);
}

/* Explains why a server has not understood a request, if it is too old for this program. */
static void report_old_server(const struct options *o)
{
    struct options anonymous = *o;
    struct buf path;
    anonymous.user = NULL;
    anonymous.token = "";
    buf_open(&path, &cli_heap);
    buf_text(&path, "/version");
    json_t *answer = door_try(&anonymous, "GET", &path, SPAN_NONE);
    const char *version = jsonr_get_string(answer, "confman");
    if (version[0] && strverscmp(version, "0.5") < 0)
        cli_error(EXIT_DONE, "the server is older than release 0.5; upgrade it");
    json_decref(answer);
    buf_close(&path);
}

static const char *headline(const json_t *problem, const char *code, const char *detail)
{
    const json_t *first = json_array_get(json_object_get(problem, "errors"), 0);
    /* The first item says the same as the detail, and names the environment. */
    if (code && strcmp(code, "unknown_environment") == 0 && first)
        return jsonr_get_string(first, "detail");
    if (!detail)
        return json_string_value(first);
    return json_object_get(problem, "works_as") && strcmp(detail, "permission denied") == 0
               ? "permission denied: this change needs a review"
               : detail;
}

int cli_print_http_error(const struct options *o, int http_status, const char *request_id,
                         struct span *answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json = NULL;
    int failure = cli_map_http_error_to_exit_status(o, http_status, *answer);
    if (jsonr_read(*answer, &json, why) != ERR_OK)
        return cli_error(failure, "the server answered HTTP %d: %.*s", http_status,
                         SPAN_ARG(*answer));
    const json_t *errors = json_object_get(json, "errors");
    reword_advice(o, json, json);
    for (size_t i = 0; i < json_array_size(errors); i++)
        reword_advice(o, json, json_array_get(errors, i));
    const char *detail = json_string_value(json_object_get(json, "detail"));
    const char *code = json_string_value(json_object_get(json, "code"));
    int status = EXIT_DONE;
    if (http_status < 500 && detail && expected_text && strstr(detail, expected_text)) {
        expected_error_occurred = true;
        json_decref(json);
        return EXIT_REFUSED;
    }
    detail = headline(json, code, detail);
    if (detail)
        status = cli_print_server_error(o, failure, code, detail);
    else if (http_status == 404 && json_is_array(errors) && !json_array_size(errors))
        *answer = SPAN("{}");
    else
        status =
            cli_error(failure, "the server answered HTTP %d: %.*s", http_status, SPAN_ARG(*answer));
    if (detail) {
        cli_print_error_list(errors, detail);
        print_next_step(o, json, code, detail);
    }
    if (code && space_separated_list_contains("bad_request not_found", code))
        report_old_server(o);
    if (http_status >= 500 && request_id[0])
        cli_error(EXIT_DONE, "request ID: %s", request_id);
    json_decref(json);
    return status;
}
