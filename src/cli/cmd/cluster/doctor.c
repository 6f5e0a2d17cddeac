/* `confman doctor`: prints the findings that the server has computed. */
#include <string.h>
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/health.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"

static void print_list(const json_t *words)
{
    for (size_t i = 0; i < json_array_size(words); i++) {
        const char *word = json_string_value(json_array_get(words, i));
        printf("%s%s", i ? ", " : "", terminal_escape_single_line(word ? word : ""));
    }
}

static void print_report(const json_t *report)
{
    const json_t *gaps = json_object_get(report, "not_checked"), *item;
    const json_t *passed = json_object_get(report, "passed");
    size_t i;
    json_array_foreach(json_object_get(report, "findings"), i, item)
    {
        const char *severity = jsonr_get_string(item, "severity");
        if (jsonr_get_bool(item, "repeats"))
            continue;
        printf("%-12s ", terminal_escape_single_line(severity));
        printf("%s\n", terminal_escape_single_line(jsonr_get_string(item, "title")));
        printf("%-12s %s\n", "", terminal_escape_single_line(jsonr_get_string(item, "action")));
    }
    json_array_foreach(gaps, i, item)
    {
        const char *member = jsonr_get_string(item, "member");
        printf("%-12s ", "not checked");
        print_list(json_object_get(item, "checks"));
        printf("%s%s", *member ? " on " : "", terminal_escape_single_line(member));
        printf(": %s\n", terminal_escape_single_line(jsonr_get_string(item, "reason")));
    }
    if (json_array_size(passed)) {
        printf("%-12s ", "passed");
        print_list(passed);
        puts("");
    }
    const char *last = json_object_get(report, "verdict") ? "verdict" : "status";
    printf("\n%s\n", terminal_escape_single_line(jsonr_get_string(report, last)));
}

/* Builds a minimal report, for when the caller cannot log in or the member is not ready to produce
 * a full one. */
static json_t *report_only(const char *reason)
{
    const char *action = "For a full report, log in, or try another member with --endpoint.";
    if (span_starts(span_text(reason), SPAN("No quorum")))
        action = "Check that most members run, and try another one with --endpoint. For a full "
                 "report, add --user. The steps in "
                 "docs/runbooks/lost-quorum.md need no login.";
    return json_pack("{s:s, s:s, s:b, s:s, s:[], s:[{s:s, s:s, s:s, s:s}], s:[{s:[s], s:s}], s:[]}",
                     "status", "problems", "verdict", "1 problem. Writes through this member fail.",
                     "writable", false, "unwritable_reason", reason, "members", "findings", "check",
                     "writes", "severity", "error", "title", reason, "action", action,
                     "not_checked", "checks", "everything else", "reason",
                     "the server refused the request", "passed");
}

static int run_doctor(const struct options *o, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct span body;
    json_t *report = NULL;
    struct options own = *o;
    own.basic_fallback = true;
    struct client *c = client_open(&own);
    if (!c)
        return EXIT_UNREACHABLE;
    int status;
    do {
        status = client_http(c, "GET", "/v1/doctor", SPAN_NONE, &body);
        if (status == EXIT_DONE && jsonr_read(body, &report, why) != ERR_OK)
            status = cli_error(EXIT_UNREACHABLE, "the response is not JSON; is this confman?");
    } while (health_reconnect_if_no_quorum(c, &report));
    client_close(c);
    const char *reason = report ? NULL : health_fetch_write_failure_reason(o, arena);
    if (reason)
        report = report_only(reason);
    if (!report)
        return cli_error(status, "nothing was checked");
    if (o->json) {
        door_print(report, false);
        puts("");
    } else {
        print_report(report);
    }
    const char *verdict = jsonr_get_string(report, "status");
    status = strcmp(verdict, "incomplete") == 0 ? EXIT_INCOMPLETE : EXIT_REFUSED;
    if (strcmp(verdict, "healthy") == 0)
        status = EXIT_DONE;
    json_decref(report);
    return status;
}

static const struct cli_verb doctor_verbs[] = {
    { "", VERB_READS, .run = run_doctor },
    { 0 },
};

const struct cli_command doctor_command = {
    .name = "doctor",
    .group = GROUP_OPERATIONS,
    .summary = "find problems and say what to do",
    .text =
        "check all members of the cluster, even without a quorum. Exits with 0 if the cluster "
        "is healthy, 1 for errors or warnings about it, and 4 if some checks could not be made. A "
        "service that is down or a team's full quota is listed, but leaves the exit status alone",
    .example = "confman doctor --json",
    .verbs = doctor_verbs,
};
