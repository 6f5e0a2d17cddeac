/* Prints the error response of a REST request: a problem document (RFC 9457), Vault's
 * {"errors": [...]}, or any other body as it is. */
#include <string.h>
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/message.h"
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

int cli_print_http_error(const struct options *o, int http_status, const char *request_id,
                         struct span *answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json = NULL;
    if (jsonr_read(*answer, &json, why) != ERR_OK)
        return cli_error(EXIT_REFUSED, "the server answered HTTP %d: %.*s", http_status,
                         SPAN_ARG(*answer));
    const json_t *errors = json_object_get(json, "errors");
    const char *detail = json_string_value(json_object_get(json, "detail"));
    const char *code = json_string_value(json_object_get(json, "code"));
    int status = EXIT_DONE;
    if (http_status < 500 && detail && expected_text && strstr(detail, expected_text)) {
        expected_error_occurred = true;
        json_decref(json);
        return EXIT_REFUSED;
    }
    if (!detail)
        detail = json_string_value(json_array_get(errors, 0));
    if (detail)
        status = cli_print_server_error(o, EXIT_REFUSED, code, detail);
    else if (http_status == 404 && json_is_array(errors) && !json_array_size(errors))
        *answer = SPAN("{}");
    else
        status = cli_error(EXIT_REFUSED, "the server answered HTTP %d: %.*s", http_status,
                           SPAN_ARG(*answer));
    if (detail) {
        cli_print_error_list(errors, detail);
        cli_print_change_impact_if_nontrivial(stderr, json);
        cli_print_server_error_hint(o, code, detail);
    }
    if (http_status >= 500 && request_id[0])
        cli_error(EXIT_DONE, "request ID: %s", request_id);
    json_decref(json);
    return status;
}

int cli_print_download_error(const struct options *o, int http_status, const char *request_id,
                             struct span *answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json;
    int status = cli_print_http_error(o, http_status, request_id, answer);
    if (jsonr_read(*answer, &json, why) != ERR_OK)
        return status;
    enum err e = err_from_code(jsonr_get_string(json, "code"));
    json_decref(json);
    return e == ERR_NO_LEADER || e == ERR_TIMEOUT ? EXIT_UNREACHABLE : status;
}
