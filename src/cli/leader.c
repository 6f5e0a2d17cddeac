/* Asks members whether they have a leader, and recognizes "no leader" errors. */
#include "cli/leader.h"
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/dry_run.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "io/loop/loop.h"
#include "wire/json/json.h"

enum { PROBE_TIMEOUT_MS = 2000, SILENCE_REMEMBERED_MS = 10000 };

int endpoint_readiness_probe_timeout_ms(const struct options *o)
{
    return o->timeout_ms <= 2 * PROBE_TIMEOUT_MS ? PROBE_TIMEOUT_MS / 2 : PROBE_TIMEOUT_MS;
}

static void read_within(const struct options *o, const char *endpoint, int64_t timeout_ms,
                        char page[READINESS_BYTES_MAX])
{
    struct options probe = { .endpoint = endpoint,
                             .cacert = o->cacert,
                             .cert = o->cert,
                             .key = o->key,
                             .insecure_skip_verify = o->insecure_skip_verify,
                             .token = "",
                             .timeout_ms = timeout_ms,
                             .quiet = true };
    struct span answer = SPAN("");
    bool hushed = cli_mute_errors(true);
    struct client *c = client_open(&probe);
    page[0] = 0;
    if (c) {
        client_http(c, "GET", "/health/ready", SPAN_NONE, &answer);
        snprintf(page, READINESS_BYTES_MAX, "%.*s", SPAN_ARG(answer));
        client_release_probe(c);
    }
    cli_mute_errors(hushed);
}

void endpoint_fetch_readiness_page(const struct options *o, const char *endpoint,
                                   char page[READINESS_BYTES_MAX])
{
    read_within(o, endpoint, endpoint_readiness_probe_timeout_ms(o), page);
}

bool readiness_page_reports_no_leader(const char *page)
{
    return strstr(page, "\nleader: 0\n") != NULL;
}

static struct span find_cluster_id(const char *page)
{
    static const char label[] = "\ncluster: ";
    const char *line = strstr(page, label), *id = line ? line + strlen(label) : "";
    return span_of(id, strcspn(id, "\n"));
}

/* True if one of the endpoints that the user configured reports the cluster ID `id`. This
 * recognizes a cluster whose ID no longer matches the stored one, because it was restored from a
 * backup. */
static bool is_reported_by_named_endpoint(const struct options *o, struct span id)
{
    char one[TCP_ADDRESS_MAX], page[READINESS_BYTES_MAX];
    for (const char *rest = o->named_endpoint; endpoints_next(&rest, one);) {
        endpoint_fetch_readiness_page(o, one, page);
        if (span_equal(find_cluster_id(page), id))
            return true;
    }
    return false;
}

/* Checks that the endpoint reports the expected cluster ID. Verifying its certificate is not
 * enough, because a test copy or a restored cluster has the same CA as the original. */
bool endpoint_is_in_expected_cluster(const struct options *o, const char *endpoint, char *why)
{
    char page[READINESS_BYTES_MAX];
    if (!o->failover || !o->context || !o->context->cluster ||
        !endpoint_list_contains(o->failover, endpoint, true) ||
        endpoint_list_contains(o->named_endpoint, endpoint, true))
        return true;
    read_within(o, endpoint, o->timeout_ms, page);
    struct span id = find_cluster_id(page);
    if (!id.len) {
        snprintf(why, TCP_WHY_MAX, "it does not report which cluster it belongs to");
        return false;
    }
    snprintf(why, TCP_WHY_MAX,
             "it belongs to another cluster than context %s did at its last login; after a "
             "restore, run confman login",
             o->context->name);
    return span_is(id, o->context->cluster) || is_reported_by_named_endpoint(o, id);
}

static bool names_leader(const char *page)
{
    return strstr(page, "\nleader: ") && !readiness_page_reports_no_leader(page);
}

static bool is_not_ready(const char *page)
{
    return span_starts(span_text(page), SPAN("not ready: "));
}

enum probe_result { PROBE_PASSED, PROBE_NO_LEADER, PROBE_NOT_READY, PROBE_SILENT };

/* Probes a member's readiness. The result is cached, because a command may ask several times.
 *
 * A member that hangs after a successful probe must be probed again. So a success is cached for
 * less time than the probe's timeout: by the time a hanging request is given up, the cached success
 * has expired. */
static enum probe_result probe_member(const struct options *o, const char *endpoint)
{
    static struct {
        char endpoint[TCP_ADDRESS_MAX];
        int64_t until_ms;
    } passed, silent;
    char page[READINESS_BYTES_MAX];
    int64_t start = loop_lasting_ms();
    if (start < silent.until_ms && strcmp(silent.endpoint, endpoint) == 0)
        return PROBE_SILENT;
    if (start < passed.until_ms && strcmp(passed.endpoint, endpoint) == 0)
        return PROBE_PASSED;
    endpoint_fetch_readiness_page(o, endpoint, page);
    if (readiness_page_reports_no_leader(page))
        return PROBE_NO_LEADER;
    if (is_not_ready(page))
        return PROBE_NOT_READY;
    /* Count the member as unresponsive only if the probe failed slowly, as in a timeout. Ignore a
     * quick failure, such as a refused connection. The caller's own request will then fail too, and
     * report the real error. */
    if (!page[0] && loop_lasting_ms() - start > endpoint_readiness_probe_timeout_ms(o) / 2) {
        snprintf(silent.endpoint, sizeof(silent.endpoint), "%s", endpoint);
        silent.until_ms = loop_lasting_ms() + SILENCE_REMEMBERED_MS;
        return PROBE_SILENT;
    }
    snprintf(passed.endpoint, sizeof(passed.endpoint), "%s", endpoint);
    passed.until_ms = loop_lasting_ms() + PROBE_TIMEOUT_MS / 4;
    return PROBE_PASSED;
}

bool endpoint_reports_no_leader(const struct options *o, const char *endpoint)
{
    return probe_member(o, endpoint) == PROBE_NO_LEADER;
}

enum err endpoint_check_readiness(const struct options *o, const char *endpoint)
{
    enum probe_result r = probe_member(o, endpoint);
    return r == PROBE_NO_LEADER ? ERR_NO_LEADER : r == PROBE_NOT_READY ? ERR_UNHEALTHY : ERR_OK;
}

bool other_endpoints_are_ready(const struct options *o, const char *endpoint, const char *list)
{
    char one[TCP_ADDRESS_MAX], page[READINESS_BYTES_MAX];
    while (endpoints_next(&list, one)) {
        if (strcmp(one, endpoint) == 0)
            continue;
        endpoint_fetch_readiness_page(o, one, page);
        if (!names_leader(page) || is_not_ready(page))
            return false;
    }
    return true;
}

/* Probes a member again with the full --timeout, after the short probe has timed out. True if it
 * has a leader. The result is cached. */
static bool is_slow_with_leader(const struct options *o, const char *endpoint)
{
    static struct {
        char endpoint[TCP_ADDRESS_MAX];
        int64_t until_ms;
        bool has_leader;
    } last;
    char page[READINESS_BYTES_MAX];
    if (loop_lasting_ms() >= last.until_ms || strcmp(last.endpoint, endpoint) != 0) {
        read_within(o, endpoint, o->timeout_ms, page);
        snprintf(last.endpoint, sizeof(last.endpoint), "%s", endpoint);
        last.until_ms = loop_lasting_ms() + SILENCE_REMEMBERED_MS;
        last.has_leader = names_leader(page);
    }
    return last.has_leader;
}

bool endpoints_fail_over_if_unresponsive(const struct options *o, const char **list,
                                         char out[TCP_ADDRESS_MAX])
{
    char page[READINESS_BYTES_MAX] = "", next[TCP_ADDRESS_MAX], other[TCP_ADDRESS_MAX];
    const char *after_other = NULL;
    if (!**list || probe_member(o, out) != PROBE_SILENT)
        return false;
    for (const char *rest = *list; !names_leader(page) && endpoints_next(&rest, next);) {
        endpoint_fetch_readiness_page(o, next, page);
        if (names_leader(page) || (page[0] && !after_other)) {
            memcpy(other, next, sizeof(next));
            after_other = rest;
        }
    }
    if (!after_other || (!names_leader(page) && is_slow_with_leader(o, out)))
        return false;
    if (!cli_errors_are_muted() && endpoint_record_failure(out))
        cli_error(EXIT_DONE, "%s: this member does not answer; using %s", out, other);
    memcpy(out, other, sizeof(other));
    *list = after_other;
    return true;
}

bool endpoints_find_one_with_leader(const struct options *o, enum err reason, const char **list,
                                    char out[TCP_ADDRESS_MAX])
{
    char page[READINESS_BYTES_MAX];
    for (const char *rest = *list; endpoints_next(&rest, out);) {
        endpoint_fetch_readiness_page(o, out, page);
        if (names_leader(page) && (reason == ERR_NO_LEADER || !is_not_ready(page))) {
            *list = rest;
            return true;
        }
    }
    return false;
}

bool endpoint_needs_failover(const struct options *o, const char *endpoint, const char *list)
{
    char other[TCP_ADDRESS_MAX];
    enum probe_result r = probe_member(o, endpoint);
    return (r == PROBE_SILENT || r == PROBE_NO_LEADER) &&
           endpoints_find_one_with_leader(o, ERR_UNHEALTHY, &list, other) &&
           strcmp(other, endpoint) != 0;
}

/* Returns ERR_NO_LEADER or ERR_UNHEALTHY if the call failed with that error and can be retried, and
 * otherwise ERR_OK. Only KV, Lease and Auth calls are safe to retry, because they make at most one
 * Raft proposal. A membership change or a lock can make several, and an earlier one may have taken
 * effect before the call failed. */
enum err grpc_get_retry_reason(const char *path, struct span status_text)
{
    if (!strstr(path, "/etcdserverpb.KV/") && !strstr(path, "/etcdserverpb.Lease/") &&
        !strstr(path, "/etcdserverpb.Auth/"))
        return ERR_OK;
    if (span_is(status_text, err_text(ERR_NO_LEADER)))
        return ERR_NO_LEADER;
    return span_is(status_text, err_text(ERR_UNHEALTHY)) ? ERR_UNHEALTHY : ERR_OK;
}

/* Returns ERR_NO_LEADER or ERR_UNHEALTHY if the request failed with that error and can be retried,
 * and otherwise ERR_OK. Only a GET is safe to retry: a REST write may consist of several Raft
 * proposals, and the earlier ones may have committed before the last was refused. */
enum err http_parse_retryable_error(const char *method, int status, struct span body)
{
    char why[JSONR_WHY_MAX];
    json_t *problem = NULL;
    if (status != 503 || strcmp(method, "GET") != 0 || jsonr_read(body, &problem, why) != ERR_OK)
        return ERR_OK;
    enum err e = err_from_code(jsonr_get_string(problem, "code"));
    json_decref(problem);
    return e == ERR_NO_LEADER || e == ERR_UNHEALTHY ? e : ERR_OK;
}

/* True if a write may have been committed despite this error response. Status 501 and 507 mean that
 * nothing was written. So does a 503 from confman, unless it reports that the leader was lost.
 * After any other 5xx, such as a gateway's, the outcome is unknown. */
bool cli_write_may_have_committed(int status, struct span body)
{
    char why[JSONR_WHY_MAX];
    json_t *problem = NULL;
    if (status < 500 || status == 501 || status == 507)
        return false;
    if (status != 503 || jsonr_read(body, &problem, why) != ERR_OK)
        return true;
    const char *code = jsonr_get_string(problem, "code");
    enum err e = err_from_code(code);
    bool refused = strcmp(err_code(e), code) == 0 && e != ERR_NO_LEADER && e != ERR_STOPPED &&
                   e != ERR_LEADER_CHANGED;
    json_decref(problem);
    return !refused;
}

/* ---- the cause of a timeout ----
 *
 * A server without a leader holds ordinary requests while it waits for an election, so the client
 * times out without learning why. But the server answers /health/ready at once. */

#define UNKNOWN_OUTCOME "the write may still take effect; check before you repeat it"

/* True if --consistency serializable would let the read succeed without a leader. Other reads, such
 * as those of secrets, always need a leader. */
static bool can_read_stale(const struct options *o)
{
    if (!o->verb || (o->consistency && strcasecmp(o->consistency, "serializable") == 0))
        return false;
    if (strcmp(o->of->name, "auth") == 0)
        return strcmp(o->args[0], "status") == 0;
    return space_separated_list_contains("get config flag user role lease alarm", o->of->name);
}

int cli_report_timeout(const struct options *o, const char *endpoint, bool logging_in)
{
    char page[READINESS_BYTES_MAX] = "";
    bool writes = o->verb && o->verb->effect != VERB_READS;
    if (!o->quiet && strcmp(endpoint, CLIENT_PARENT) != 0)
        endpoint_fetch_readiness_page(o, endpoint, page);
    if (!readiness_page_reports_no_leader(page)) {
        bool unready = strncmp(page, "not ready: ", 11) == 0;
        cli_error(EXIT_UNREACHABLE, "%s: no answer in time%s%.*s; see --timeout", endpoint,
                  unready ? ": the server is " : "", unready ? (int)strcspn(page, "\n") : 0, page);
        if (logging_in && strstr(page, "\nleader: "))
            cli_error(EXIT_UNREACHABLE,
                      "a login needs a quorum. To find the cause, run: confman doctor --user NAME");
        if (!logging_in && !o->quiet && !dry_run_is_active() && writes)
            cli_error(EXIT_UNREACHABLE, UNKNOWN_OUTCOME);
        return EXIT_UNREACHABLE;
    }
    cli_error(EXIT_UNREACHABLE,
              "%s: the cluster has no leader: a majority of its members must be up and reach "
              "each other. `confman status` shows which are down",
              endpoint);
    if (logging_in)
        return cli_error(EXIT_UNREACHABLE,
                         "logging in with a password needs a leader, so the request was not "
                         "sent. Stale reads still work with an earlier login or --token. The steps "
                         "in docs/runbooks/lost-quorum.md need no login");
    if (dry_run_is_active())
        return cli_error(EXIT_UNREACHABLE, "nothing was changed");
    if (writes)
        return cli_error(EXIT_UNREACHABLE, UNKNOWN_OUTCOME);
    if (!can_read_stale(o))
        return EXIT_UNREACHABLE;
    return cli_error(EXIT_UNREACHABLE,
                     "--consistency serializable reads this member's copy, which may be stale");
}
