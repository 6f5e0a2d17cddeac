/* A sink's session with the server: its lease, its status key, and the pages of changes it
 * reads.
 *
 * A runner that has failed for a minute gives up the lease, so that another one can try. While the
 * cluster is out of space, running sinks keep copying, and those in the members can start, but a
 * separate process cannot, and the stored status can be outdated. */
#include <inttypes.h>
#include <poll.h>
#include <unistd.h>
#include "agent/sink/sink.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"
#include "io/loop/loop.h"

enum { FIELD_RANGE = 1, FIELD_PUT = 2, FIELD_LEASE = 8 }; /* field numbers in protobuf oneofs */

static const struct {
    const char *name;
    size_t offset;
} numbers[] = { { "revision", offsetof(struct sink_report, revision) },
                { "changes", offsetof(struct sink_report, changes) },
                { "retries", offsetof(struct sink_report, retries) },
                { "snapshots", offsetof(struct sink_report, snapshots) },
                { "skipped", offsetof(struct sink_report, skipped) },
                { "repaired", offsetof(struct sink_report, repaired) },
                { "extra", offsetof(struct sink_report, extra) },
                { "repairing", offsetof(struct sink_report, repairing) },
                { "unchecked", offsetof(struct sink_report, unchecked) } };
enum { NUMBERS = sizeof(numbers) / sizeof(*numbers) };

static int64_t *number_at(struct sink_report *r, size_t i)
{
    return (void *)((char *)r + numbers[i].offset);
}

void sink_session_init(struct sink_session *s, const struct options *o,
                       const struct sink_settings *settings, struct arena *arena)
{
    *s = (struct sink_session){ .options = *o,
                                .settings = settings,
                                .name = o->args[1],
                                .shown = sink_url_format_redacted(&settings->url, arena),
                                .endpoints = arena_text(arena, span_text(o->endpoint)) };
    s->options.quiet = true;
    arena_open(&s->arena, &cli_heap);
}

void sink_session_free(struct sink_session *s)
{
    if (s->client)
        client_close(s->client);
    arena_close(&s->arena);
}

/* ---- calls ---- */

static bool ensure_connected(struct sink_session *s)
{
    s->options.endpoint = s->endpoints;
    if (!s->client)
        s->client = client_open(&s->options);
    return s->client != NULL;
}

/* Called after each request to the cluster; returns `status` unchanged. After a failure it closes
 * the connection and moves the first endpoint to the end of the list. The next request then logs in
 * again, at another member. */
static int finish_call(struct sink_session *s, int status)
{
    if (status == EXIT_DONE || status == SESSION_COMPACTED || !s->client)
        return status;
    if (strcmp(s->endpoints, CLIENT_PARENT) == 0) {
        /* This sink is a child process of a cluster member. Exit if that member does not respond.
         * Either the member has exited too, or it will start the sink again. */
        if (!client_answered(s->client))
            _exit(EXIT_UNREACHABLE);
        return status;
    }
    client_close(s->client);
    s->client = NULL;
    const char *comma = strchr(s->endpoints, ',');
    if (comma)
        memcpy(s->endpoints,
               arena_format(&s->arena, "%s,%.*s", comma + 1, (int)(comma - s->endpoints),
                            s->endpoints),
               strlen(s->endpoints));
    return status;
}

/* How long to pause before a rate-limited request is retried. The request is retried by itself
 * until the timeout, instead of restarting the step of the sink that it belongs to. A step may need
 * more requests than the rate limit allows in one burst, and would then fail on every restart. */
enum { RATE_PAUSE_MS = 250 };

/* Pauses before a retry. Returns false if the sink process must stop, or has lost its connection or
 * its lease during the pause. */
static bool wait_to_retry(struct sink_session *s)
{
    bool held = s->holds;
    if (s->wait)
        return s->wait(s->context, RATE_PAUSE_MS) && s->client && s->holds == held;
    poll(NULL, 0, RATE_PAUSE_MS);
    return true;
}

static int call_with_retries(struct sink_session *s, const char *path, const struct buf *request,
                             struct span *answer)
{
    for (int64_t until_ms = loop_lasting_ms() + s->options.timeout_ms;;) {
        (void)client_expect(s->client, loop_lasting_ms() < until_ms ? ERR_RATE_LIMITED : ERR_OK);
        int status = client_call(s->client, path, request, answer);
        if (!client_expect(s->client, ERR_OK))
            return status;
        if (!wait_to_retry(s))
            return EXIT_UNREACHABLE;
    }
}

static int get_with_retries(struct sink_session *s, const char *path, struct span *answer)
{
    for (int64_t until_ms = loop_lasting_ms() + s->options.timeout_ms;;) {
        int status = client_http(s->client, "GET", path, SPAN_NONE, answer);
        if (status != EXIT_REFUSED || client_http_status(s->client) != 429 ||
            loop_lasting_ms() >= until_ms)
            return status;
        if (!wait_to_retry(s))
            return EXIT_UNREACHABLE;
    }
}

/* Makes a gRPC call, and closes the request buffer. */
static int call(struct sink_session *s, const char *path, struct buf *request, struct span *answer)
{
    int status =
        ensure_connected(s) ? call_with_retries(s, path, request, answer) : EXIT_UNREACHABLE;
    buf_close(request);
    if (status == EXIT_DONE)
        *answer = arena_copy(&s->arena, *answer);
    return finish_call(s, status);
}

static int malformed(void)
{
    return cli_error(EXIT_UNREACHABLE, "the server's response is malformed");
}

static struct span key_of(struct sink_session *s, const char *suffix)
{
    return arena_format_span(&s->arena, FEED_SINKS "%s%s", s->name, suffix);
}

/* Runs `op` in a transaction, but only if the sink's lock key (FEED_RUNNER) is attached to `lease`.
 * With lease 0, it runs only if no process holds the lock. */
static int txn_if_lease(struct sink_session *s, int64_t lease, struct pb_request_op *op,
                        struct pb_txn_response *out)
{
    struct pb_compare holder = { .which_target_union = FIELD_LEASE,
                                 .target = PB_COMPARE_LEASE,
                                 .key = key_of(s, FEED_RUNNER),
                                 .lease = lease };
    struct pb_txn_request q = {
        .compare = &holder, .n_compare = 1, .success = op, .n_success = op != NULL
    };
    struct buf request;
    struct span answer;
    *out = (struct pb_txn_response){ 0 };
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&q, &request);
    int status = call(s, "/etcdserverpb.KV/Txn", &request, &answer);
    if (status != EXIT_DONE)
        return status;
    if (pb_txn_response_decode(answer, &s->arena, out) != ERR_OK || !out->header)
        return malformed();
    s->cluster = out->header->cluster_id;
    s->revision = out->header->revision;
    return EXIT_DONE;
}

/* ---- the lease ---- */

static int grant(struct sink_session *s)
{
    struct buf request;
    struct span answer;
    s->lease = (int64_t)(loop_random() >> 1 | 1);
    s->renewed_ms = loop_lasting_ms();
    buf_open(&request, &cli_heap);
    pb_lease_grant_request_encode(
        &(struct pb_lease_grant_request){ .id = s->lease, .ttl = s->settings->lease_s }, &request);
    return call(s, "/etcdserverpb.Lease/LeaseGrant", &request, &answer);
}

/* Returns a checksum of a webhook's URL path and query, to distinguish webhooks on the same host.
 * Only the checksum is stored, because the path or query may contain a credential. */
static const char *path_checksum(struct sink_session *s)
{
    const struct sink_url *url = &s->settings->url;
    if (s->settings->type != SINK_WEBHOOK)
        return "";
    const char *path = arena_format(&s->arena, "%s?%s", url->path, url->query);
    return arena_format(&s->arena, "%08" PRIx32, crc32c(0, path, strlen(path)));
}

/* Returns the prefix of all change feed positions of this cluster. */
static const char *position_prefix(struct sink_session *s)
{
    return arena_format(&s->arena, "%016" PRIx64 ":", s->cluster);
}

/* Loads the stored status report, unless it describes another target. Reports from older versions
 * have no path_checksum or position_prefix. */
static void load_report(struct sink_session *s, struct span text)
{
    char why[JSONR_WHY_MAX];
    const char *target, *position = "", *path = NULL, *error = "", *prefix = "";
    json_t *report;
    if (jsonr_read(text, &report, why) != ERR_OK)
        return;
    if (json_unpack(report, "{s?s s?s ss ss s?s}", "position_prefix", &prefix, "error", &error,
                    "target", &target, "position", &position, "path_checksum", &path) == 0 &&
        strcmp(target, s->shown) == 0 && (!path || strcmp(path, path_checksum(s)) == 0)) {
        sink_copy_feed_position(s->report.position, span_text(position));
        s->was_failing = error[0] != 0;
        for (size_t i = 0; i < NUMBERS; i++)
            *number_at(&s->report, i) = jsonr_get_integer(report, numbers[i].name);
    }
    /* A webhook sink must detect that the cluster was restored from a backup. Its only evidence is
     * a saved feed position with another cluster's ID, so keep such a position. Keep it even if the
     * webhook's URL has changed, because the receiver may be the same.
     *
     * A sink that has never sent anything has no saved position. The old cluster ID is then taken
     * from `prefix`. */
    const char *origin = position[0] ? position : prefix;
    if (s->settings->type == SINK_WEBHOOK && strchr(origin, ':') &&
        !span_starts(span_text(origin), span_text(position_prefix(s))))
        sink_copy_feed_position(s->report.position, span_text(origin));
    json_decref(report);
}

static int read_report(struct sink_session *s)
{
    struct pb_range_request range = { .key = key_of(s, FEED_STATUS) };
    struct pb_request_op op = { .which_request = FIELD_RANGE, .request_range = &range };
    struct pb_txn_response r;
    int status = txn_if_lease(s, s->lease, &op, &r);
    s->holds = status == EXIT_DONE && r.succeeded;
    s->report = (struct sink_report){ .state = "starting" };
    const struct pb_range_response *found = r.n_responses ? r.responses[0].response_range : NULL;
    if (s->holds && found && found->n_kvs)
        load_report(s, found->kvs[0].value);
    return status;
}

int sink_session_read_status(struct sink_session *s, bool *active)
{
    arena_reset(&s->arena);
    struct pb_range_request range = { .key = key_of(s, FEED_STATUS) };
    struct pb_range_response found;
    struct pb_txn_response r;
    struct buf request;
    struct span answer;
    int status = txn_if_lease(s, 0, NULL, &r);
    if (status != EXIT_DONE)
        return status;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&range, &request);
    status = call(s, "/etcdserverpb.KV/Range", &request, &answer);
    if (status != EXIT_DONE)
        return status;
    if (pb_range_response_decode(answer, &s->arena, &found) != ERR_OK)
        return malformed();
    if (found.n_kvs)
        load_report(s, found.kvs[0].value);
    *active = !r.succeeded && s->report.position[0] && !s->was_failing;
    return EXIT_DONE;
}

/* Enforces the limit on sinks. The check is skipped if the user is not allowed to list sinks. */
static int check_sink_limit(struct sink_session *s)
{
    char why[JSONR_WHY_MAX];
    struct span answer;
    json_t *list;
    int status = get_with_retries(s, "/v1/sinks", &answer);
    if (status == EXIT_UNREACHABLE)
        return finish_call(s, status);
    if (status != EXIT_DONE || jsonr_read(answer, &list, why) != ERR_OK)
        return EXIT_DONE;
    const json_t *items = json_object_get(list, "items");
    size_t others = 0;
    for (size_t i = 0; i < json_array_size(items); i++) {
        const char *name = json_string_value(json_object_get(json_array_get(items, i), "name"));
        others += name && strcmp(name, s->name) != 0;
    }
    json_decref(list);
    return others < SINKS_MAX
               ? EXIT_DONE
               : cli_error(EXIT_REFUSED,
                           "a cluster may have 64 sinks; remove one with confman sink delete");
}

int sink_session_acquire_lease(struct sink_session *s)
{
    struct pb_txn_response r;
    arena_reset(&s->arena);
    /* First check with a read-only transaction that no other process runs the sink. A standby
     * process can then poll without causing any writes. */
    int status = txn_if_lease(s, 0, NULL, &r);
    if (status != EXIT_DONE || !r.succeeded)
        return status;
    status = check_sink_limit(s);
    if (status == EXIT_DONE)
        status = grant(s);
    struct pb_put_request put = { .key = key_of(s, FEED_RUNNER),
                                  .value = span_text(s->runner),
                                  .lease = s->lease };
    struct pb_request_op op = { .which_request = FIELD_PUT, .request_put = &put };
    if (status == EXIT_DONE)
        status = txn_if_lease(s, 0, &op, &r);
    return status == EXIT_DONE && r.succeeded ? read_report(s) : status;
}

int sink_session_renew_lease(struct sink_session *s)
{
    struct pb_lease_keep_alive_response r;
    struct buf request;
    struct span answer;
    int64_t now_ms = loop_lasting_ms();
    if (!s->holds || now_ms - s->renewed_ms < s->settings->lease_s * 1000 / 4)
        return EXIT_DONE;
    arena_reset(&s->arena);
    buf_open(&request, &cli_heap);
    pb_lease_keep_alive_request_encode(&(struct pb_lease_keep_alive_request){ .id = s->lease },
                                       &request);
    /* Do not retry a failed keep-alive. The code that pauses before a retry also renews the lease,
     * so it would call this function recursively. */
    const char *path = "/etcdserverpb.Lease/LeaseKeepAlive";
    int status =
        ensure_connected(s) ? client_call(s->client, path, &request, &answer) : EXIT_UNREACHABLE;
    buf_close(&request);
    if (status != EXIT_DONE)
        return finish_call(s, status);
    if (pb_lease_keep_alive_response_decode(answer, &s->arena, &r) != ERR_OK)
        return malformed();
    s->renewed_ms = now_ms;
    s->holds = r.ttl > 0;
    return EXIT_DONE;
}

void sink_session_release_lease(struct sink_session *s)
{
    struct buf request;
    struct span answer;
    if (!s->holds)
        return;
    s->holds = false;
    buf_open(&request, &cli_heap);
    pb_lease_revoke_request_encode(&(struct pb_lease_revoke_request){ .id = s->lease }, &request);
    /* The result is ignored: if the revocation fails, the lease expires by itself. */
    (void)call(s, "/etcdserverpb.Lease/LeaseRevoke", &request, &answer);
}

int sink_session_publish_status_to_cluster(struct sink_session *s)
{
    arena_reset(&s->arena);
    const char *const texts[][2] = { { "type", sink_type_name(s->settings->type) },
                                     { "target", s->shown },
                                     { "path_checksum", path_checksum(s) },
                                     { "state", s->report.state },
                                     { "position", s->report.position },
                                     { "position_prefix", position_prefix(s) },
                                     { "error", s->report.error } };
    struct pb_txn_response r;
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        jsonw_put_string(&w, texts[i][0], texts[i][1]);
    for (size_t i = 0; i < NUMBERS; i++)
        jsonw_put_number(&w, numbers[i].name, *number_at(&s->report, i));
    jsonw_object_end(&w);
    struct pb_put_request put = { .key = key_of(s, FEED_STATUS), .value = buf_all(&b) };
    struct pb_request_op op = { .which_request = FIELD_PUT, .request_put = &put };
    int status = txn_if_lease(s, s->lease, &op, &r);
    buf_close(&b);
    s->holds = s->holds && (status != EXIT_DONE || r.succeeded);
    return status;
}

/* ---- reading pages of the change feed ---- */

/* Prints an error response of the change feed, and returns the exit status for it. For HTTP 410 it
 * prints nothing and returns SESSION_COMPACTED. */
static int page_error_status(struct span answer)
{
    char why[JSONR_WHY_MAX];
    const char *detail = "the response is malformed";
    int http = 500;
    json_t *problem = NULL;
    if (jsonr_read(answer, &problem, why) == ERR_OK)
        (void)json_unpack(problem, "{si ss}", "status", &http, "detail", &detail);
    const char *advice = http != 403 ? ""
                                     : "; a sink needs the verb read in all of its environments: "
                                       "grant that, or narrow the setting environments";
    int status = http == 410 ? SESSION_COMPACTED
                             : cli_error(http < 429 ? EXIT_REFUSED : EXIT_UNREACHABLE,
                                         "reading changes: %s%s", detail, advice);
    json_decref(problem);
    return status;
}

static int read_page(struct sink_session *s, const struct feed_cursor *cursor,
                     const struct span *from, bool deletions, struct arena *arena,
                     struct feed_page *out)
{
    struct buf path;
    struct span answer = SPAN_NONE;
    if (!ensure_connected(s))
        return EXIT_UNREACHABLE;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/changes?flags=%s", s->settings->flags ? "true" : "false");
    path_query(&path, "created", s->settings->type == SINK_POSTGRES ? "true" : NULL);
    path_query(&path, "deletions", deletions ? "true" : NULL);
    path_query(&path, "prefix", s->settings->prefix);
    for (size_t i = 0; i < s->settings->n_environments; i++)
        path_query(&path, "environment", s->settings->environments[i]);
    if (cursor->revision) {
        buf_text(&path, from ? "&at=" : "&after=");
        feed_cursor_format(cursor, &path);
    }
    if (from) {
        buf_text(&path, "&from=");
        percent_encode(*from, "~", &path);
    }
    buf_u8(&path, 0);
    int status = get_with_retries(s, (const char *)path.data, &answer);
    buf_close(&path);
    if (status == EXIT_REFUSED && answer.len)
        status = page_error_status(answer);
    if (status == EXIT_DONE && !feed_decode_page(arena_copy(arena, answer), arena, out))
        status = malformed();
    for (size_t i = 0; status == EXIT_DONE && i < out->n; i++)
        sink_infer_value_type(&out->changes[i], arena);
    return finish_call(s, status);
}

int sink_session_read_feed_page(struct sink_session *s, const struct feed_cursor *cursor,
                                const struct span *from, struct arena *arena, struct feed_page *out)
{
    return read_page(s, cursor, from, false, arena, out);
}

int sink_read_keys_deleted_since_cursor(struct sink_session *s, const struct feed_cursor *cursor,
                                        struct span from, struct arena *arena,
                                        struct feed_page *out)
{
    return read_page(s, cursor, &from, true, arena, out);
}
