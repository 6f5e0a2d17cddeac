/* Reads a catalog by polling. A blocking query for each service would exceed Consul's limit on
 * connections. Two lists show which services have changed, and only those are read again. */
#include "agent/sync/consul_side.h"
#include <stdio.h>
#include "api/consul/consul.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"

enum {
    /* The lists do not show every change, such as a new instance without checks. So each service
     * is also read after one to two times this interval. */
    REFRESH_MS = 5000,
    TIMEOUT_MS = 10000,
};

void side_open(struct side *s)
{
    buf_open(&s->token, &cli_heap);
    buf_open(&s->body, &cli_heap);
    s->services = json_object();
    s->agents = json_object();
}

static void disconnect(struct side *s)
{
    if (s->client)
        client_close(s->client);
    s->client = NULL;
}

void side_close(struct side *s)
{
    disconnect(s);
    fetch_close(&s->fetch);
    buf_close(&s->token);
    buf_close(&s->body);
    json_decref(s->services);
    json_decref(s->agents);
}

/* The Consul API has no login, so it gets the token with which the REST API is used. */
static void connect_to_confman(struct side *s)
{
    struct span answer;
    struct client *rest = client_open(s->options);
    if (rest && client_http(rest, "GET", "/v1/me", SPAN_NONE, &answer) == EXIT_DONE) {
        struct options *o = &s->api_options;
        buf_reset(&s->token);
        buf_span(&s->token, client_token(rest));
        buf_put(&s->token, "", 1);
        *o = *s->options;
        connection_use_consul_api(o, option_text(s->options, "to"));
        o->quiet = true;
        o->token = s->token.len > 1 ? (const char *)s->token.data : NULL;
        s->client = client_open(o);
    }
    if (rest)
        client_close(rest);
}

static int ask_confman(struct side *s, const char *path, const char *body, struct span *answer)
{
    if (!s->client)
        connect_to_confman(s);
    snprintf(s->why, sizeof(s->why), "it cannot be reached, or refuses the login");
    if (!s->client)
        return 0;
    int exit_status =
        client_http(s->client, body ? "PUT" : "GET", path, span_text(body ? body : ""), answer);
    return exit_status == EXIT_UNREACHABLE ? 0 : client_http_status(s->client);
}

static int ask_consul(struct side *s, const char *path, const char *body, struct span *answer)
{
    struct fetch *f = &s->fetch;
    f->url = arena_format(s->scratch, "%s%s", s->url, path);
    f->json = body;
    f->method = body ? "PUT" : NULL;
    f->body = &s->body;
    f->keeps = f->plain_anywhere = true;
    f->timeout_ms = TIMEOUT_MS;
    f->bytes_max = JSONR_FILE_BYTES_MAX;
    buf_reset(&s->body);
    enum err e = fetch_do(f);
    snprintf(s->why, sizeof(s->why), "%s", f->why);
    *answer = buf_all(&s->body);
    return e == ERR_OK ? f->status : 0;
}

int side_ask(struct side *s, const char *path, json_t *body, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span answer = SPAN_NONE;
    const char *text = NULL;
    if (body) {
        struct buf b;
        buf_open(&b, &cli_heap);
        jsonr_write(body, &b);
        text = arena_take_text(s->scratch, &b);
        json_decref(body);
    }
    int status = (s->url ? ask_consul : ask_confman)(s, path, text, &answer);
    if (status == 200 && out && jsonr_parse_file_contents(answer, false, out, why) != ERR_OK) {
        snprintf(s->why, sizeof(s->why), "its response is not JSON; is the address right?");
        return 0;
    }
    if (status && status != 200)
        snprintf(s->why, sizeof(s->why), "%.*s: HTTP %d: %s", (int)strcspn(path, "?"), path, status,
                 terminal_escape_single_line(arena_text(s->scratch, answer)));
    return status;
}

/* ---- reading ---- */

static uint64_t hash_json(struct side *s, const json_t *value, uint64_t seed)
{
    buf_reset(&s->body);
    if (value)
        jsonr_write(value, &s->body);
    return hash_bytes(buf_all(&s->body), seed);
}

/* Returns a hash of each service's checks, by the service's name. The checks of all nodes count
 * under the empty name. Also lists the live agents. */
static json_t *stamp_checks(struct side *s, const json_t *checks)
{
    static const char *const fields[] = { "Node", "CheckID", "Status", "Notes", "ServiceTags" };
    json_t *stamps = json_object();
    json_object_clear(s->agents);
    for (size_t i = 0; i < json_array_size(checks); i++) {
        const json_t *check = json_array_get(checks, i);
        const char *service = jsonr_get_string(check, "ServiceName");
        uint64_t hash = 0;
        for (size_t f = 0; f < sizeof(fields) / sizeof(*fields); f++)
            hash = hash_json(s, json_object_get(check, fields[f]), hash);
        hash ^= (uint64_t)jsonr_get_integer(stamps, service);
        json_object_set_new(stamps, service, json_integer((json_int_t)hash));
        /* A host without an agent has this check too, but with the index 1. */
        if (span_is(jsonr_get_text(check, "CheckID"), CONSUL_HOST_CHECK) &&
            jsonr_get_integer(check, "CreateIndex") > 1 &&
            span_is(jsonr_get_text(check, "Status"), "passing"))
            json_object_set_new(s->agents, jsonr_get_string(check, "Node"), json_true());
    }
    return stamps;
}

static bool read_service(struct side *s, const char *name, uint64_t stamp, bool *changed)
{
    const json_t *known = json_object_get(s->services, name);
    int64_t now_ms = loop_lasting_ms();
    json_t *entries = NULL;
    struct buf path;
    if (jsonr_get_integer(known, "stamp") == (json_int_t)stamp &&
        jsonr_get_integer(known, "expires_ms") > now_ms)
        return true;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/health/service/");
    percent_encode(span_text(name), "", &path);
    buf_text(&path, "?consistent");
    int status = side_ask(s, arena_take_text(s->scratch, &path), NULL, &entries);
    /* Consul lists some names, such as "a//b", that nobody can look up. */
    if (status == 301 || status == 400)
        entries = json_array();
    if (!json_is_array(entries)) {
        json_decref(entries);
        return false;
    }
    int64_t expires_ms = now_ms + REFRESH_MS + (int64_t)(loop_random() % REFRESH_MS);
    json_object_set_new(s->services, name,
                        json_pack("{s:o,s:I,s:I}", "entries", entries, "stamp", (json_int_t)stamp,
                                  "expires_ms", (json_int_t)expires_ms));
    *changed = true;
    return true;
}

static bool read_services(struct side *s, json_t *names, const json_t *checks, bool *changed)
{
    json_t *stamps = stamp_checks(s, checks), *value;
    const char *name;
    void *next;
    bool ok = true;
    json_object_foreach(names, name, value)
    {
        /* The order of a service's tags varies, so only their number counts. A name that has only
         * dots cannot be part of a URL. */
        uint64_t stamp =
            (uint64_t)(jsonr_get_integer(stamps, name) ^ jsonr_get_integer(stamps, ""));
        ok = ok && (!name[strspn(name, ".")] ||
                    read_service(s, name, stamp + json_array_size(value), changed));
    }
    json_object_foreach_safe(s->services, next, name, value)
    {
        if (!json_object_get(names, name)) {
            json_object_del(s->services, name);
            *changed = true;
        }
    }
    json_decref(stamps);
    return ok;
}

/* A token without permissions gets empty lists, which must not be taken for an empty catalog. The
 * servers themselves are always registered. They are read last, because the token can lose its
 * permissions while the other services are read. */
static bool sees_servers(struct side *s)
{
    bool changed;
    side_forget(s, CATALOG_MEMBERS);
    bool listed = json_object_get(s->services, CATALOG_MEMBERS);
    uint64_t stamp =
        (uint64_t)jsonr_get_integer(json_object_get(s->services, CATALOG_MEMBERS), "stamp");
    if (listed && !read_service(s, CATALOG_MEMBERS, stamp, &changed))
        return false;
    if (json_array_size(json_object_get(json_object_get(s->services, CATALOG_MEMBERS), "entries")))
        return true;
    snprintf(s->why, sizeof(s->why),
             "it does not list the service \"" CATALOG_MEMBERS "\"; the token needs write on "
             "all services and nodes");
    json_object_clear(s->services);
    return false;
}

bool side_read(struct side *s, bool *changed)
{
    json_t *names = NULL, *checks = NULL;
    bool ok = side_ask(s, "/v1/health/state/any?consistent", NULL, &checks) == 200 &&
              side_ask(s, "/v1/catalog/services?consistent", NULL, &names) == 200 &&
              read_services(s, names, checks, changed) && sees_servers(s);
    if (!ok)
        disconnect(s);
    json_decref(names);
    json_decref(checks);
    return ok;
}

void side_forget(struct side *s, const char *service)
{
    json_object_del(json_object_get(s->services, service), "expires_ms");
}
