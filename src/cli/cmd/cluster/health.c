/* Fetches the server's health report, and shows its members in tables. */
#include "cli/cmd/cluster/health.h"
#include <string.h>
#include "base/format.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"

json_t *health_fetch_report(struct client *c)
{
    char why[JSONR_WHY_MAX];
    struct span body;
    json_t *report = NULL;
    cli_mute_errors(true);
    int status = client_http(c, "GET", "/v1/doctor", SPAN_NONE, &body);
    cli_mute_errors(false);
    if (status != EXIT_DONE || jsonr_read(body, &report, why) != ERR_OK)
        return NULL;
    if (json_is_array(json_object_get(report, "members")))
        return report;
    json_decref(report);
    return NULL;
}

bool health_reconnect_if_no_quorum(struct client *c, json_t **report)
{
    const json_t *finding;
    size_t i;
    bool lacks_quorum = false;
    json_array_foreach(json_object_get(*report, "findings"), i, finding)
    {
        if (strcmp(jsonr_get_string(finding, "check"), "quorum") == 0)
            lacks_quorum = true;
    }
    if (!lacks_quorum || !client_try_healthy_member(c, ERR_NO_LEADER))
        return false;
    json_decref(*report);
    *report = NULL;
    return true;
}

const char *health_fetch_write_failure_reason(const struct options *o, struct arena *arena)
{
    static const char *const reasons[][2] = {
        { "RAFT NO LEADER", "No quorum: this member knows no leader" },
        { "ALARM NOSPACE", "No space: the disk or the store is full" },
        { "ALARM CORRUPT", "The CORRUPT alarm is raised: the members hold different data" },
    };
    struct options anonymous = *o;
    struct buf path;
    json_t *answer = NULL;
    anonymous.token = "";
    anonymous.quiet = true;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/health");
    cli_mute_errors(true);
    (void)door_read(&anonymous, "GET", &path, SPAN_NONE, &answer);
    cli_mute_errors(false);
    buf_close(&path);
    const char *reason = jsonr_get_string(answer, "reason");
    const char *text = *reason ? arena_format(arena, "This member is not ready: %s", reason) : NULL;
    for (size_t i = 0; i < sizeof(reasons) / sizeof(*reasons); i++)
        if (strcmp(reason, reasons[i][0]) == 0)
            text = reasons[i][1];
    json_decref(answer);
    return text;
}

const char *health_member_state(const json_t *member)
{
    const char *state = jsonr_get_string(member, "state");
    return strcmp(state, "up") == 0 && jsonr_get_bool(member, "stalled") ? "stalled" : state;
}

void health_add_member_cells_to_table(struct table *t, const json_t *member)
{
    static const char *const numbers[] = { "lag", "version", "disk_free_bytes" };
    const char *state = health_member_state(member);
    bool sealed = jsonr_get_bool(member, "sealed");
    /* A pipe still gets state=up, because scripts wait for that before they unseal a member. */
    table_add_cell(t, "%s%s", state, sealed ? ", sealed" : "");
    table_add_cell(t, "%s", state);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++) {
        if (json_object_get(member, numbers[i]))
            table_add_cell(t, "%lld", jsonr_get_integer(member, numbers[i]));
        else
            table_add_cell(t, "%s", member ? "-" : "");
    }
    table_add_cell(t, "%s", sealed ? "true" : "");
}
