/* Starts and stops `confman agent`, and handles its settings, signals and metrics. */
#include "agent/host/host.h"
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "agent/host/host_int.h"
#include "base/format.h"
#include "cli/endpoints.h"
#include "io/file/file.h"
#include "io/file/token.h"
#include "io/process/process.h"

enum {
    TTL_MS = 10000,
    TTL_MS_MIN = 1000,
    COMPARE_MS = 30000,
    TIME_MS_MAX = 3600 * 1000,
    CACHE_BYTES = 2 << 20,
    LEAVE_MS = 10000,
    TICK_MS = 1000,
    LOOKUP_THREADS = 4,
};

void agent_set_timer(struct agent *a, struct loop_timer *t, int64_t in_ms,
                     void (*callback)(void *context), void *context)
{
    t->callback = callback;
    t->context = context;
    loop_timer_set(a->loop, t, loop_now_ms(a->loop) + in_ms);
}

void agent_write_metrics(const struct agent *a, struct buf *out)
{
    const struct agent_metrics *m = &a->metrics;
    int64_t services = 0, checks = 0, unsent = 0;
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        services += !e->gone && e->is.kind == CONSUL_IS_SERVICE;
        checks += !e->gone && e->is.kind == CONSUL_IS_CHECK;
        unsent += e->gone || e->unsent || e->status_unsent || e->is.provisional;
    }
    const struct {
        const char *name, *help;
        int64_t value;
    } rows[] = {
        { "connected", "1 if the node is registered and a member answers.",
          a->joined && a->reachable },
        { "services", "Services of this host.", services },
        { "checks", "Checks of this host.", checks },
        { "unsent", "Services and checks with changes that the cluster lacks.", unsent },
        { "clients", "Open connections of local clients.", (int64_t)a->n_clients },
        { "cache_bytes", "Size of the cached answers.", (int64_t)a->cache.bytes },
        { "requests_total", "HTTP requests.", m->requests },
        { "dns_queries_total", "DNS queries.", m->dns_queries },
        { "dns_failures_total", "DNS queries that no member or cache answered.", m->dns_failures },
        { "cached_answers_total", "Answers from the cache.", m->cached_answers },
        { "check_runs_total", "Runs of checks.", m->check_runs },
        { "heartbeats_total", "Heartbeats that a member accepted.", m->heartbeats },
        { "refusals_total", "Services, checks and results that a member refused.", m->refusals },
        { "reload_failures_total", "Reloads that kept the old definitions.", m->reload_failures },
        { "overloads_total", "Times that a limit on clients or queries was reached.",
          m->overloads },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        buf_format(
            out, "# HELP confman_agent_%s %s\n# TYPE confman_agent_%s %s\nconfman_agent_%s %lld\n",
            rows[i].name, rows[i].help, rows[i].name,
            strstr(rows[i].name, "_total") ? "counter" : "gauge", rows[i].name,
            (long long)rows[i].value);
}

/* ---- settings; each function prints its error and returns false ---- */

#define USAGE_ERROR(...) (cli_error(EXIT_USAGE, __VA_ARGS__), false)

static bool read_servers(struct agent *a, const char *name, struct agent_servers *out)
{
    const char *list = option_text_or(a->options, name, "");
    char one[TCP_ADDRESS_MAX];
    while (endpoints_next(&list, one)) {
        if (out->n == AGENT_SERVERS_MAX)
            return USAGE_ERROR("--%s has more than %d addresses", name, AGENT_SERVERS_MAX);
        struct agent_server *s = &out->items[out->n++];
        if (tcp_parse(one, &s->address, &s->tls) != ERR_OK || !s->address.host[0] ||
            !s->address.port[0] || (s->tls && out == &a->dns_servers))
            return USAGE_ERROR("--%s: \"%s\" is not HOST:PORT", name, one);
    }
    out->current = out->n ? loop_random() % out->n : 0;
    return true;
}

static bool open_tls(struct agent *a)
{
    struct tls_options o = { .client = true,
                             .any_protocol = true,
                             .ca_file = option_text(a->options, "cacert"),
                             .cert_file = option_text(a->options, "cert"),
                             .key_file = option_text(a->options, "key") };
    char why[TLS_WHY_MAX];
    bool any = false;
    if (!o.cert_file != !o.key_file)
        return USAGE_ERROR("--cert and --key must be given together");
    for (size_t i = 0; i < a->servers.n; i++) {
        a->servers.items[i].tls = a->servers.items[i].tls || o.ca_file || o.cert_file;
        any = any || a->servers.items[i].tls;
    }
    return !any || tls_context_open(&o, &a->tls, why) == ERR_OK || USAGE_ERROR("%s", why);
}

/* Reads a token into *out from the file that the option `name` specifies, if it is given. Returns
 * an error message, or NULL. */
static const char *read_token(struct agent *a, const char *name, struct arena *arena,
                              struct span *out)
{
    const char *path = option_text(a->options, name);
    const char *variable = strcmp(name, "token-file") == 0 ? getenv("CONFMAN_TOKEN") : NULL;
    *out = !path && variable ? span_text(variable) : SPAN_NONE;
    if (!path)
        return consul_token_is_valid_header_value(*out) ? NULL
                                                        : "CONFMAN_TOKEN must hold one token";
    char token[TOKEN_FILE_MAX] = "";
    const char *why = token_file_read(path, token);
    *out = arena_copy(arena, span_text(token));
    if (!why && !consul_token_is_valid_header_value(*out))
        why = "it must hold one token";
    return why ? arena_format(arena, "the token file %s: %s", path, why) : NULL;
}

static void keep_token(struct agent *a, struct span *kept, struct span token)
{
    if (!span_equal(*kept, token))
        *kept = arena_copy(a->arena, token);
}

/* Loads the agent's ACL token files and its service and check definition files. If any of them is
 * invalid, changes nothing, sets *why and returns false. */
static bool load(struct agent *a, struct span *why, struct arena *arena)
{
    struct span token, default_token = SPAN_NONE;
    const char *wrong = read_token(a, "token-file", arena, &token);
    if (wrong || (wrong = read_token(a, "default-token-file", arena, &default_token))) {
        *why = span_text(wrong);
        return false;
    }
    if (!agent_load_definition_files(a, why, arena))
        return false;
    keep_token(a, &a->token, token);
    keep_token(a, &a->default_token, default_token);
    return true;
}

static bool read_node_meta(struct agent *a)
{
    const struct option_list *list = option_list(a->options, "node-meta");
    struct catalog_pair pairs[OPTIONS_LIST_MAX];
    for (int i = 0; i < list->n; i++) {
        const char *item = list->items[i], *sign = strchr(item, '=');
        if (!sign)
            return USAGE_ERROR("--node-meta must be NAME=VALUE, not \"%s\"", item);
        pairs[i] =
            (struct catalog_pair){ span_of(item, (size_t)(sign - item)), span_text(sign + 1) };
        for (int k = 0; k < i; k++)
            if (span_equal(pairs[k].name, pairs[i].name))
                return USAGE_ERROR("--node-meta sets \"%.*s\" twice", SPAN_ARG(pairs[i].name));
    }
    const char *why = catalog_validate_record(
        &(struct catalog_record){ .meta = pairs, .n_meta = (size_t)list->n }, SPAN_NONE);
    return !why || USAGE_ERROR("--node-meta: %s", why);
}

static bool read_node(struct agent *a)
{
    const char *address = option_text(a->options, "advertise");
    char host[CATALOG_NODE_NAME] = "";
    struct catalog_address ip;
    (void)!gethostname(host, sizeof(host) - 1);
    a->node = arena_copy(a->arena, span_text(option_text_or(a->options, "node-name", host)));
    if (!consul_is_valid_node_name(a->node) || !consul_token_is_valid_header_value(a->node))
        return USAGE_ERROR(
            "--node-name must be 1 to 256 ASCII characters without spaces or slashes");
    if (!address)
        return read_node_meta(a);
    if (!catalog_parse_address(span_text(address), &ip) ||
        space_separated_list_contains("0.0.0.0 ::", address))
        return USAGE_ERROR("--advertise must be an IP address of this host, not \"%s\"", address);
    a->address[catalog_format_address(&ip, a->address)] = '\0';
    return read_node_meta(a);
}

static bool open_data_dir(struct agent *a)
{
    const char *folder = option_text(a->options, "data-dir");
    struct file *lock;
    if (!folder)
        return true;
    enum err e = file_make_dir(folder);
    if (e == ERR_OK)
        e = file_open(arena_format(a->arena, "%s/agent.lock", folder), FILE_LOCK, &lock);
    if (e == ERR_LOCKED)
        return USAGE_ERROR("--data-dir: another agent uses %s; stop it, or give another folder",
                           folder);
    if (e != ERR_OK)
        return USAGE_ERROR("--data-dir: %s", file_why());
    a->folder_lock = lock;
    a->saved_path = arena_format(a->arena, "%s/registrations.json", folder);
    return true;
}

static bool read_settings(struct agent *a)
{
    const struct options *o = a->options;
    a->ttl_ms = option_given(o, "heartbeat-ttl") ? option_number(o, "heartbeat-ttl") : TTL_MS;
    a->compare_ms =
        option_given(o, "sync-interval") ? option_number(o, "sync-interval") : COMPARE_MS;
    a->cache.bytes_max =
        option_given(o, "cache-size") ? (size_t)option_number(o, "cache-size") : CACHE_BYTES;
    if (a->ttl_ms < TTL_MS_MIN || a->ttl_ms > TIME_MS_MAX || a->compare_ms < TTL_MS_MIN ||
        a->compare_ms > TIME_MS_MAX)
        return USAGE_ERROR("--heartbeat-ttl and --sync-interval must be from 1s to 1h");
    if (!read_servers(a, "servers", &a->servers) ||
        !read_servers(a, "dns-servers", &a->dns_servers))
        return false;
    if (!a->servers.n)
        return USAGE_ERROR("give --servers: the members' --listen-consul addresses, with commas");
    if (!a->dns_servers.n && option_given(o, "listen-dns"))
        return USAGE_ERROR("--listen-dns needs --dns-servers: the members' --listen-dns addresses");
    return open_data_dir(a) && read_node(a) && open_tls(a);
}

static bool open_listener(const char *name, const char *text, const struct tcp_address *address,
                          int *fd)
{
    char why[TCP_WHY_MAX];
    if (tcp_listen(address, fd, why) == ERR_OK)
        return true;
    *fd = -1;
    return USAGE_ERROR("--%s %s: %s", name, text, why);
}

/* Anyone who can reach --listen can make requests as this host. */
static bool open_http(struct agent *a)
{
    const char *text = option_text_or(a->options, "listen", "127.0.0.1:8500");
    struct tcp_address address;
    bool tls;
    if (tcp_parse(text, &address, &tls) != ERR_OK || tls || !tcp_is_loopback(&address))
        return USAGE_ERROR("--listen must be a loopback address such as 127.0.0.1:8500, not "
                           "\"%s\"; for containers, add --listen-https",
                           text);
    return open_listener("listen", text, &address, &a->http_fd);
}

static bool open_https(struct agent *a)
{
    const char *text = option_text(a->options, "listen-https");
    struct tls_options o = { .any_protocol = true,
                             .cert_file = option_text(a->options, "https-cert"),
                             .key_file = option_text(a->options, "https-key") };
    struct tcp_address address;
    char why[TLS_WHY_MAX];
    if (!text != !o.cert_file || !text != !o.key_file)
        return USAGE_ERROR("--listen-https, --https-cert and --https-key must be given together");
    if (!text)
        return true;
    if (tcp_parse(text, &address, NULL) != ERR_OK || !address.port[0])
        return USAGE_ERROR("--listen-https must be an address such as 172.17.0.1:8501, not \"%s\"",
                           text);
    if (tls_context_open(&o, &a->https, why) != ERR_OK)
        return USAGE_ERROR("--listen-https: %s", why);
    return open_listener("listen-https", text, &address, &a->https_fd);
}

/* True for the networks of RFC 1918, RFC 3927, RFC 4193 and RFC 6598. */
static bool is_private(const char *host)
{
    struct catalog_address ip;
    const uint8_t *b = ip.bytes;
    if (!catalog_parse_address(span_text(host), &ip))
        return false;
    if (ip.host == CATALOG_IPV6)
        return (b[0] & 0xfe) == 0xfc;
    return b[0] == 10 || (b[0] == 172 && b[1] >> 4 == 1) || (b[0] == 192 && b[1] == 168) ||
           (b[0] == 169 && b[1] == 254) || (b[0] == 100 && b[1] >> 6 == 1);
}

/* Members see the agent's address instead of the client's, so on a public address the agent would
 * get around their --dns-allow. */
static bool open_dns(struct agent *a)
{
    const char *text = option_text_or(a->options, "listen-dns", "127.0.0.1:8600");
    struct tcp_address address;
    char why[TCP_WHY_MAX];
    bool tls;
    if (tcp_parse(text, &address, &tls) != ERR_OK || tls || !address.port[0] ||
        !(is_private(address.host) || tcp_is_loopback(&address)))
        return USAGE_ERROR("--listen-dns must be a loopback or private address such as "
                           "127.0.0.1:8600, not \"%s\"",
                           text);
    if (!open_listener("listen-dns", text, &address, &a->dns_fd))
        return false;
    if (udp_open(&cli_heap, &address, &a->udp, why) == ERR_OK)
        return true;
    a->udp = NULL;
    return USAGE_ERROR("--listen-dns %s: %s", text, why);
}

/* ---- running ---- */

void agent_on_node_registration_attempted(struct agent *a)
{
    bool first = !a->serving;
    if (a->ready || (!first && !a->joined))
        return;
    a->serving = true;
    a->ready = a->joined;
    if (first)
        agent_start_serving_clients(a);
    process_return_memory();
    /* Tell systemd that the agent is ready, unless the cluster has refused this node. An
     * unreachable cluster is not a refusal, so an outage does not hold up the host's boot. */
    if (a->ready || !a->sync.node_refused)
        process_notify("READY=1");
    if (a->ready)
        AGENT_LOG("the agent is ready");
    else
        AGENT_LOG("the agent is not ready: it keeps trying to register its node, and refuses "
                  "registrations and sessions until then");
}

bool agent_reload(struct agent *a, struct span *why, struct arena *arena)
{
    if (!load(a, why, arena)) {
        a->metrics.reload_failures++;
        AGENT_LOG("%.*s; the old definitions stay in use", SPAN_ARG(*why));
        return false;
    }
    AGENT_LOG("the definitions are reloaded");
    (void)agent_save_registrations(a);
    agent_schedule_anti_entropy(a, 0);
    return true;
}

static void on_held_signal(void *context, int fd, int events)
{
    struct agent *a = context;
    struct arena arena;
    struct span why;
    (void)events;
    if (process_read_signalfd(fd) != SIGHUP || a->stopping)
        return;
    arena_open(&arena, &cli_heap);
    (void)agent_reload(a, &why, &arena);
    arena_close(&arena);
}

static void stop_now(void *context)
{
    loop_stop(((struct agent *)context)->loop);
}

static void on_stop_signal(void *context, int signal)
{
    struct agent *a = context;
    (void)signal;
    agent_set_timer(a, &a->stop, a->stopping ? 0 : LEAVE_MS, stop_now, a);
    a->stopping = true;
    process_notify("STOPPING=1");
    agent_close_all_clients(a);
    agent_schedule_catalog_sync(a);
}

/* The file may be missing or empty while it is being replaced, and a pipe can be read only once. */
static void follow_token_file(struct agent *a)
{
    const char *path = option_text(a->options, "token-file");
    struct arena arena;
    struct span token;
    struct stat s;
    if (!path || stat(path, &s) != 0 || !S_ISREG(s.st_mode))
        return;
    arena_open(&arena, &cli_heap);
    if (!read_token(a, "token-file", &arena, &token) && !span_equal(token, a->token)) {
        keep_token(a, &a->token, token);
        agent_schedule_anti_entropy(a, 0);
    }
    arena_close(&arena);
}

static void tick(void *context)
{
    struct agent *a = context;
    if (!a->stopping) {
        follow_token_file(a);
        agent_reap_critical_services(a);
    }
    agent_set_timer(a, &a->tick, TICK_MS, tick, a);
}

static bool end_turn(void *context)
{
    (void)context;
    return false;
}

static bool start(struct agent *a)
{
    struct arena arena;
    struct span why;
    if (!read_settings(a))
        return false;
    arena_open(&arena, &cli_heap);
    bool ok = load(a, &why, &arena) || USAGE_ERROR("%.*s", SPAN_ARG(why));
    arena_close(&arena);
    return ok && agent_load_saved_registrations(a) && open_http(a) && open_https(a) &&
           (!a->dns_servers.n || open_dns(a)) && agent_save_registrations(a);
}

static void close_agent(struct agent *a)
{
    agent_close_all_clients(a);
    agent_stop_catalog_sync(a);
    agent_free_queued_client_writes(a);
    while (a->entries.n)
        agent_registration_free(a->entries.items[a->entries.n - 1]);
    VEC_CLOSE(&a->entries, &cli_heap);
    agent_close_all_upstream_connections(a);
    for (int i = 0; i < 2; i++) {
        thread_drain(a->lookups[i]);
        thread_close(a->lookups[i]);
    }
    checker_close(&a->checker);
    if (a->tls)
        tls_context_close(a->tls);
    if (a->https)
        tls_context_close(a->https);
    agent_cache_close(a);
    if (a->folder_lock)
        file_close(a->folder_lock);
    loop_unwatch(a->loop, a->signals_fd);
    tcp_close(a->signals_fd);
    loop_close(a->loop);
}

int agent_run(const struct options *o, struct arena *arena)
{
    struct agent *a = ARENA_NEW(arena, struct agent);
    a->options = o;
    a->arena = arena;
    a->http_fd = a->https_fd = a->dns_fd = a->sync.lock_fd = -1;
    a->reachable = true;
    (void)tcp_descriptors_max();
    process_block_signals();
    a->loop = loop_open(&cli_heap);
    a->checker = (struct checker){ .alloc = &cli_heap,
                                   .loop = a->loop,
                                   .ca_file = option_text(a->options, "check-cacert") };
    a->signals_fd = process_open_signalfd();
    loop_on_signal(a->loop, on_stop_signal, a);
    loop_watch(a->loop, a->signals_fd, LOOP_READ, on_held_signal, a);
    for (int i = 0; i < 2; i++)
        a->lookups[i] =
            thread_pool_open(&cli_heap, a->loop, "lookup", THREAD_NORMAL, LOOKUP_THREADS);
    map_open(&a->cache.items, &cli_heap);
    arena_open_small(&a->sync.arena, &cli_heap);
    bool ok = start(a);
    if (ok) {
        agent_start_catalog_sync(a);
        tick(a);
        loop_run(a->loop, end_turn, a, 0);
    }
    close_agent(a);
    return ok ? EXIT_DONE : EXIT_USAGE;
}
