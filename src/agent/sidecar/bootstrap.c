/* Prepares the startup settings of Envoy, gRPC and the application: ports, bootstrap files and
 * environment variables.
 *
 * A port that no option sets is a random free one, and is kept across restarts. The application
 * finds its certificate in CONFMAN_MESH_DIR. */
#include <arpa/inet.h>
#include <ctype.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/tcp/tcp.h"

/* Ports are chosen from a range below the kernel's ephemeral ports. */
enum { PORT_FIRST = 20000, PORTS = 10000, PORT_TRIES = 100 };
#define HTTP_OPTIONS "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"

static const char *absolute(const char *path, struct arena *arena)
{
    char here[PATH_MAX];
    return !path || path[0] == '/' || !getcwd(here, sizeof(here))
               ? path
               : arena_format(arena, "%s/%s", here, path);
}

static const char *address_text(const struct tcp_address *a, struct arena *arena)
{
    return arena_format(arena, strchr(a->host, ':') ? "[%s]:%s" : "%s:%s", a->host, a->port);
}

static bool is_ip(const char *host)
{
    struct in6_addr ip;
    return inet_pton(AF_INET, host, &ip) == 1 || inet_pton(AF_INET6, host, &ip) == 1;
}

static json_t *node_of(const struct cert_renewer *k, const char *id, json_t *settings,
                       struct arena *arena)
{
    char host[HOST_NAME_MAX + 1] = "";
    gethostname(host, sizeof(host) - 1);
    return json_pack("{s:s,s:s,s:{s:s*},s:{s:o}}", "id", arena_format(arena, "%s@%s", id, host),
                     "cluster", mesh_format_namespaced_service_name("", k->name, arena).data,
                     "locality", "zone", option_text(k->options, "zone"), "metadata", "confman",
                     settings);
}

static int write_json(const char *dir, const char *name, json_t *value, uint64_t *hash)
{
    struct buf compact, text;
    if (!value)
        return cli_error(EXIT_USAGE, "names and paths must be UTF-8");
    buf_open(&compact, &cli_heap);
    buf_open(&text, &cli_heap);
    jsonr_write(value, &compact);
    jsonw_indent(buf_all(&compact), 2, &text);
    *hash = hash_bytes(buf_all(&text), 0);
    bool good = sidecar_write_file(dir, name, buf_all(&text));
    buf_close(&compact);
    buf_close(&text);
    json_decref(value);
    return good ? EXIT_DONE : EXIT_REFUSED;
}

/* ---- gRPC's xDS bootstrap file (gRPC proposals A27, A29, A36) ---- */

int sidecar_write_grpc_bootstrap(const struct cert_renewer *k, struct arena *arena)
{
    struct buf uri;
    uint64_t hash;
    buf_open(&uri, &cli_heap);
    buf_text(&uri, "unix://");
    path_add(&uri, arena_format(arena, "%s/xds.sock", k->dir), "/");
    json_t *server = json_pack("{s:s%,s:[{s:s}],s:[s]}", "server_uri", uri.data, uri.len,
                               "channel_creds", "type", "insecure", "server_features", "xds_v3");
    buf_close(&uri);
    json_t *node =
        node_of(k, arena_text(arena, k->name.service), json_pack("{s:b}", "identity", 1), arena);
    json_t *files =
        json_pack("{s:s,s:s,s:s,s:s}", "certificate_file", k->chain_file, "private_key_file",
                  k->key_file, "ca_certificate_file",
                  arena_format(arena, "%s/now/roots.pem", k->dir), "refresh_interval", "2s");
    json_t *provider = json_pack("{s:s,s:o}", "plugin_name", "file_watcher", "config", files);
    return write_json(k->dir, "grpc.json",
                      json_pack("{s:[o],s:o,s:{s:o},s:s}", "xds_servers", server, "node", node,
                                "certificate_providers", "confman", provider,
                                "server_listener_resource_name_template", XDS_SERVER_LISTENER "%s"),
                      &hash);
}

/* ---- ports ---- */

struct ports { /* listening sockets, held open until all ports are chosen */
    int fds[OPTIONS_LIST_MAX + 2];
    size_t n;
};

/* Reserves a port and returns the address. If *a has no port, reuses the port of the last start if
 * it is free, else picks a random one. On failure, prints the reason and returns NULL. */
static const char *reserve_port(struct sidecar *s, struct ports *held, const char *purpose,
                                struct tcp_address *a)
{
    const char *file = arena_format(s->arena, "port.%s", purpose);
    char why[TCP_WHY_MAX];
    bool fixed = atoi(a->port) > 0;
    int64_t port = 0;
    bool remembered = number_read(sidecar_read_file(s->renewer.dir, file, s->arena), &port);
    for (int tries = 0; tries < (fixed ? 1 : PORT_TRIES); tries++) {
        if (tries || !remembered)
            port = PORT_FIRST + (int64_t)(loop_random() % PORTS);
        if (!fixed)
            snprintf(a->port, sizeof(a->port), "%u", (uint16_t)port);
        if (tcp_listen(a, &held->fds[held->n], why) != ERR_OK)
            continue;
        held->n++;
        return fixed || sidecar_write_file(s->renewer.dir, file, span_text(a->port))
                   ? address_text(a, s->arena)
                   : NULL;
    }
    cli_error(EXIT_USAGE, "cannot listen for %s: %s", purpose, why);
    return NULL;
}

static void export_variable(struct sidecar *s, const char *name, const char *value)
{
    buf_format(&s->variables.variables, "%s=%s%c", name, value, 0);
    s->variables.n_variables++;
}

/* Converts "shop/pay-v2" to SHOP_PAY_V2. The namespace is omitted if it is the application's
 * own. */
static const char *variable_of(struct sidecar *s, struct mesh_name name)
{
    char *text =
        arena_text(s->arena, span_equal(name.ns, s->renewer.name.ns)
                                 ? name.service
                                 : mesh_format_namespaced_service_name("", name, s->arena));
    for (char *c = text; *c; c++)
        *c = isalnum((unsigned char)*c) ? (char)toupper(*c) : '_';
    return text;
}

static int add_upstream(struct sidecar *s, struct ports *held, const char *option, json_t *all)
{
    struct span at = span_text(option), service = span_cut(&at, '=');
    struct tcp_address a = { .host = "127.0.0.1" };
    struct mesh_name name;
    if (!mesh_parse_service_name(service, s->renewer.name.ns, s->arena, &name) ||
        (at.len && (tcp_parse((const char *)at.data, &a, NULL) != ERR_OK || !is_ip(a.host))))
        return cli_error(EXIT_USAGE, "--upstream %s: must be [NAMESPACE/]SERVICE[=IP:PORT]",
                         option);
    if (!tcp_is_loopback(&a))
        SIDECAR_LOG("--upstream %s: anyone who can reach this address can make calls with this "
                    "service's identity",
                    option);
    const char *word = variable_of(s, name),
               *variable = arena_format(s->arena, "CONFMAN_UPSTREAM_%s", word);
    struct span set = arena_format_span(s->arena, "%s=", variable);
    if (memmem(s->variables.variables.data, s->variables.variables.len, set.data, set.len))
        return cli_error(EXIT_USAGE, "--upstream %s: another upstream already uses the variable %s",
                         option, variable);
    const char *address = reserve_port(s, held, word, &a);
    if (!address)
        return EXIT_USAGE;
    json_object_set_new(all,
                        (const char *)mesh_format_namespaced_service_name("", name, s->arena).data,
                        json_string(address));
    export_variable(s, variable, address);
    SIDECAR_LOG("%.*s is at %s", SPAN_ARG(service), address);
    return EXIT_DONE;
}

static int choose_ports(struct sidecar *s, struct ports *held, json_t *upstreams)
{
    const struct options *o = s->options;
    struct tcp_address inbound, proxy = { .host = "127.0.0.1" };
    int status = EXIT_DONE;
    if (option_text(o, "host") && !is_ip(option_text(o, "host")))
        return cli_error(
            EXIT_USAGE,
            "--host must be an IP address: Envoy and gRPC do not accept host names as endpoints");
    snprintf(inbound.host, sizeof(inbound.host), "%s", option_text_or(o, "host", "0.0.0.0"));
    snprintf(inbound.port, sizeof(inbound.port), "%u", (uint16_t)option_number(o, "mesh-port"));
    if (option_number(o, "port")) {
        s->app = arena_format(s->arena, "127.0.0.1:%lld", (long long)option_number(o, "port"));
        s->inbound = reserve_port(s, held, "mesh", &inbound);
        s->mesh_port = atoi(inbound.port);
        status = s->inbound ? EXIT_DONE : EXIT_USAGE;
    }
    for (int i = 0; i < option_list(o, "upstream")->n && status == EXIT_DONE; i++)
        status = add_upstream(s, held, option_list(o, "upstream")->items[i], upstreams);
    if (status != EXIT_DONE || !option_list(o, "upstream")->n)
        return status;
    s->proxy = reserve_port(s, held, "proxy", &proxy);
    return s->proxy ? EXIT_DONE : EXIT_USAGE;
}

static void export_proxy(struct sidecar *s)
{
    const char *before = getenv("no_proxy") ? getenv("no_proxy") : getenv("NO_PROXY");
    const char *url = arena_format(s->arena, "http://%s", s->proxy);
    const char *direct = arena_format(s->arena, "localhost,127.0.0.1,::1%s%s", before ? "," : "",
                                      before ? before : "");
    SIDECAR_LOG("http_proxy=%s%s", url,
                getenv("http_proxy") ? ", in place of the one that was set" : "");
    export_variable(s, "http_proxy", url);
    export_variable(s, "HTTP_PROXY", url);
    export_variable(s, "no_proxy", direct);
    export_variable(s, "NO_PROXY", direct);
}

/* ---- Envoy's bootstrap file; Envoy runs in the sidecar's directory to keep socket paths short
 * ---- */

static json_t *grpc_cluster(const char *name, const char *type, json_t *address)
{
    json_t *where = json_pack("{s:s,s:[{s:[{s:{s:o}}]}]}", "cluster_name", name, "endpoints",
                              "lb_endpoints", "endpoint", "address", address);
    json_t *http2 =
        json_pack("{s:{s:s,s:{s:{}}}}", HTTP_OPTIONS, "@type", "type.googleapis.com/" HTTP_OPTIONS,
                  "explicit_http_config", "http2_protocol_options");
    return json_pack("{s:s,s:s,s:s,s:o,s:o}", "name", name, "type", type, "dns_lookup_family",
                     "V4_PREFERRED", "load_assignment", where, "typed_extension_protocol_options",
                     http2);
}

static json_t *envoy_bootstrap(struct sidecar *s, json_t *upstreams, const struct tcp_address *otlp)
{
    const struct options *o = s->options;
    json_t *settings =
        json_pack("{s:b,s:b,s:s*,s:s*,s:s*,s:s*,s:s,s:O}", "identity", 1, "tracing",
                  option_text(o, "otlp") != NULL, "app", s->app, "inbound", s->inbound, "proxy",
                  s->proxy, "access_log", absolute(option_text(o, "access-log"), s->arena),
                  "callers_log", "callers.fifo", "upstreams", upstreams);
    json_t *clusters =
        json_pack("[o]", grpc_cluster("confman", "STATIC",
                                      json_pack("{s:{s:s}}", "pipe", "path", "xds.sock")));
    if (option_text(o, "otlp"))
        json_array_append_new(clusters,
                              grpc_cluster("otlp", "STRICT_DNS",
                                           json_pack("{s:{s:s,s:i}}", "socket_address", "address",
                                                     otlp->host, "port_value", atoi(otlp->port))));
    json_t *retry =
        json_pack("{s:{s:s,s:s}}", "retry_back_off", "base_interval", "0.1s", "max_interval", "1s");
    json_t *ads =
        json_pack("{s:s,s:s,s:b,s:[{s:{s:s,s:o}}]}", "api_type", "GRPC", "transport_api_version",
                  "V3", "set_node_on_first_message_only", 1, "grpc_services", "envoy_grpc",
                  "cluster_name", "confman", "retry_policy", retry);
    json_t *source = json_pack("{s:{},s:s,s:s}", "ads", "resource_api_version", "V3",
                               "initial_fetch_timeout", "0s");
    json_t *dynamic =
        json_pack("{s:o,s:O,s:o}", "ads_config", ads, "lds_config", source, "cds_config", source);
    json_t *admin =
        json_pack("{s:{s:{s:s,s:i}}}", "address", "pipe", "path", "admin.sock", "mode", 0600);
    return json_pack("{s:o,s:o,s:o,s:{s:o}}", "node",
                     node_of(&s->renewer, s->id, settings, s->arena), "admin", admin,
                     "dynamic_resources", dynamic, "static_resources", "clusters", clusters);
}

int sidecar_write_bootstrap(struct sidecar *s)
{
    const struct options *o = s->options;
    struct ports held = { .n = 0 };
    struct tcp_address otlp = { .host = "" };
    bool tls = false;
    if (option_text(o, "otlp") &&
        (tcp_parse(option_text(o, "otlp"), &otlp, &tls) != ERR_OK || tls || !otlp.port[0]))
        return cli_error(EXIT_USAGE, "--otlp must be the HOST:PORT of a collector without TLS");
    json_t *upstreams = json_object();
    export_variable(s, "CONFMAN_MESH_DIR", s->renewer.dir);
    export_variable(s, "CONFMAN_MESH_JOIN", ""); /* hides the join token from the application */
    int status = choose_ports(s, &held, upstreams);
    while (held.n)
        tcp_unlisten(held.fds[--held.n]);
    if (s->proxy)
        export_proxy(s);
    s->id = option_text_or(o, "id",
                           arena_format(s->arena, "%.*s-%lld", SPAN_ARG(s->renewer.name.service),
                                        (long long)option_number(o, "port")));
    if (status == EXIT_DONE)
        status = write_json(s->renewer.dir, "envoy.json", envoy_bootstrap(s, upstreams, &otlp),
                            &s->bootstrap_hash);
    json_decref(upstreams);
    return status;
}
