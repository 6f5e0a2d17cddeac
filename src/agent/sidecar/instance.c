/* Maintains the sidecar's instance in the service registry: health checks, registration and
 * heartbeats. */
#include "agent/sidecar/sidecar.h"
#include "base/text.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/tcp/tcp.h"
#include "wire/http1/response.h"

enum {
    CHECK_MS = 1000,
    FIRST_CHECK_MS = 100,
    HEARTBEAT_MS = 5000,
    TTL_S = 30,
    HTTP_MS = 3000,
    READ_BYTES = 65536,
    ANSWER_MAX = 64 << 20
};

static int read_response(int fd, struct buf *in, struct buf *body)
{
    struct http1_response r;
    enum http1_progress p;
    do {
        long n = tcp_read(fd, buf_room(in, READ_BYTES), READ_BYTES);
        in->len += n > 0 ? (size_t)n : 0;
        p = http1_read_response(in, n <= 0 || in->len >= ANSWER_MAX, false, &r);
    } while (p == HTTP1_INCOMPLETE && (body || !r.head_complete));
    if (body && p == HTTP1_COMPLETE && r.status == 200)
        buf_span(body, r.body);
    return r.head_complete ? r.status : 0;
}

int sidecar_send_http(const char *address, const char *method, const char *path,
                      struct buf *response_body)
{
    struct tcp_address a;
    struct buf b;
    char why[TCP_WHY_MAX];
    int fd, status = 200;
    if (tcp_parse(address, &a, NULL) != ERR_OK || tcp_connect(&a, HTTP_MS, &fd, why) != ERR_OK)
        return 0;
    if (method) {
        buf_open(&b, &cli_heap);
        buf_format(
            &b,
            "%s %s HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            method, path);
        bool sent = tcp_write(fd, buf_all(&b)) > 0;
        buf_reset(&b);
        status = sent ? read_response(fd, &b, response_body) : 0;
        buf_close(&b);
    }
    tcp_close(fd);
    return status;
}

static json_t *registration(struct sidecar *s, int64_t epoch)
{
    const struct options *o = s->options;
    struct arena *arena = &s->renewer.scratch;
    json_t *metadata = json_object(), *tags = json_array();
    for (int i = 0; i < option_list(o, "metadata")->n; i++) {
        struct span value = span_text(option_list(o, "metadata")->items[i]),
                    name = span_cut(&value, '=');
        json_object_set_new(metadata, arena_text(arena, name),
                            json_string((const char *)value.data));
    }
    json_object_set_new(metadata, MESH_PORT_META, json_sprintf("%d", s->mesh_port));
    json_object_set_new(metadata, MESH_TRUST_META, json_sprintf("%lld", (long long)epoch));
    for (struct span rest = span_text(option_text_or(o, "tags", "")); rest.len;)
        json_array_append_new(tags, json_string(arena_text(arena, span_cut(&rest, ','))));
    return json_pack("{s:s,s:s,s:s,s:s*,s:s*,s:i,s:i,s:o,s:o}", "ns",
                     arena_text(arena, s->renewer.name.ns), "service",
                     arena_text(arena, s->renewer.name.service), "id", s->id, "host",
                     option_text(o, "host"), "zone", option_text(o, "zone"), "port",
                     option_flag(o, "only-mesh") ? 0 : (int)option_number(o, "port"), "ttl_s",
                     TTL_S, "metadata", metadata, "tags", tags);
}

static int register_instance(struct sidecar *s)
{
    int64_t epoch = s->shared->epoch;
    json_t *answer;
    int status =
        cert_renewer_send_request(&s->renewer, "/v1/register", registration(s, epoch), &answer);
    const char *id = json_string_value(json_object_get(answer, "instance_id"));
    if (id && !s->instance[0])
        SIDECAR_LOG("registered as %s, with mutual TLS on port %d", id, s->mesh_port);
    if (id) {
        snprintf(s->instance, sizeof(s->instance), "%s", id);
        s->registered_epoch = epoch;
    } else if (!s->refused) {
        SIDECAR_LOG("cannot register: %s", s->renewer.why);
    }
    s->refused = !id;
    json_decref(answer);
    return status;
}

static int send_heartbeat(struct sidecar *s, const char *error)
{
    json_t *answer, *body = json_pack("{s:s,s:s,s:s*}", "instance_id", s->instance, "status",
                                      error ? "critical" : "passing", "output", error);
    int status = cert_renewer_send_request(&s->renewer, "/v1/heartbeat", body, &answer);
    json_decref(answer);
    if (status == EXIT_REFUSED &&
        !s->renewer.busy) /* the instance was deregistered in the meantime */
        s->instance[0] = 0;
    return status;
}

static const char *unhealthy_reason(struct sidecar *s, bool envoy_runs)
{
    const char *path = option_text(s->options, "health");
    if (!envoy_runs)
        return "Envoy is not running";
    if (!cert_renewer_has_valid_cert(&s->renewer))
        return "its certificate has expired";
    if (s->app && sidecar_send_http(s->app, path ? "GET" : NULL, path, NULL) / 100 != 2)
        return path ? "the program does not answer its health check with 2xx"
                    : "the program accepts no connections";
    return NULL;
}

void sidecar_heartbeat_if_due(struct sidecar *s, bool envoy_runs)
{
    if (loop_lasting_ms() < s->check_ms)
        return;
    const char *error = unhealthy_reason(s, envoy_runs);
    if (error && s->healthy)
        SIDECAR_LOG("not healthy: %s", error);
    if (s->healthy != !error)
        s->beat_ms = 0;
    s->healthy = !error;
    if (s->app && !error && (!s->instance[0] || s->registered_epoch != s->shared->epoch))
        s->beat_ms = register_instance(s) == EXIT_DONE ? 0 : s->beat_ms;
    if (s->instance[0] && loop_lasting_ms() >= s->beat_ms && send_heartbeat(s, error) == EXIT_DONE)
        s->beat_ms = loop_lasting_ms() + HEARTBEAT_MS;
    s->shared->ready = !error && (!s->app || s->instance[0] || s->renewer.away);
    s->check_ms = loop_lasting_ms() + (error && !s->instance[0] ? FIRST_CHECK_MS : CHECK_MS);
}

bool sidecar_deregister(struct sidecar *s)
{
    json_t *answer;
    s->shared->ready = false;
    if (!s->instance[0])
        return false;
    client_enable_rate_limit_retries();
    if (cert_renewer_send_request(&s->renewer, "/v1/deregister",
                                  json_pack("{s:s}", "instance_id", s->instance),
                                  &answer) != EXIT_DONE)
        SIDECAR_LOG("cannot deregister: %s", s->renewer.why);
    json_decref(answer);
    return true;
}
