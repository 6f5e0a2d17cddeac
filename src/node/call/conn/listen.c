/* Client listeners: their addresses, the protocols that each serves, and their TLS
 * configuration. */
#include "node/call/conn/listen.h"
#include <stdio.h>
#include "base/check.h"
#include "base/redact.h"
#include "node/host/certificate.h"
#include "node/call/call_int.h"

enum { REFUSALS_LOGGED_MAX = 10 };

/* ---- certificates ---- */

/* Parses --client-cert-user, which selects the certificate field that names the user. */
static bool parse_user_field(const char *text, enum tls_name *out)
{
    static const char *const names[TLS_NAMES] = { "cn", "uri", "dns", "email" };
    enum tls_name i = TLS_NAME_CN;
    while (i < TLS_NAMES && strcmp(text, names[i]) != 0)
        i++;
    *out = i;
    return i < TLS_NAMES;
}

bool listen_open_tls(struct node *n)
{
    char why[TLS_WHY_MAX];
    enum tls_name named_by;
    struct params *p = &n->params;
    if (!parse_user_field(p->client_cert_user, &named_by))
        return slog_failure("client-cert-user", "it is cn, uri, dns or email");
    if (p->auto_tls && !p->cert_file[0] && !p->key_file[0] &&
        !certificate_ensure_self_signed(p, "client", p->listen, p->cert_file, p->key_file))
        return false;
    if (!p->cert_file[0] != !p->key_file[0])
        return slog_failure("TLS", "cert-file and key-file go together: give both or neither");
    bool asks = p->trusted_ca_file[0] || p->client_cert_auth;
    if (!p->cert_file[0])
        return asks ? slog_failure("TLS", "trusted-ca-file and client-cert-auth need cert-file and "
                                          "key-file")
                    : true;
    if (p->client_cert_auth && !p->trusted_ca_file[0])
        return slog_failure("TLS", "client-cert-auth needs trusted-ca-file: set it to the CA that "
                                   "signs your clients' certificates");
    if (!asks && (p->client_crl_file[0] || p->client_cert_allowed_cn[0] ||
                  p->client_cert_allowed_hostname[0] || named_by != TLS_NAME_CN))
        return slog_failure("TLS",
                            "client-crl-file, client-cert-allowed-... and client-cert-user need "
                            "trusted-ca-file: clients are not asked for certificates");
    struct tls_options o = { .refuses_pki = true,
                             .cert_file = p->cert_file,
                             .key_file = p->key_file,
                             .ca_file = p->trusted_ca_file,
                             .crl_file = p->client_crl_file,
                             .allowed_cn = p->client_cert_allowed_cn,
                             .allowed_hostname = p->client_cert_allowed_hostname,
                             .ciphers = p->cipher_suites,
                             .version_min = p->tls_min_version,
                             .version_max = p->tls_max_version,
                             .named_by = named_by };
    return tls_context_open(&o, &n->state.serve->tls, why) == ERR_OK ? true
                                                                     : slog_failure("TLS", why);
}

void listen_log_tls_failure(struct node *n, int fd, const char *why)
{
    char from[TCP_ADDRESS_MAX];
    if (n->state.serve->refusals_told++ >= REFUSALS_LOGGED_MAX) {
        n->state.serve->refusals_untold++;
        return;
    }
    tcp_peer(fd, from);
    slog(SLOG_WARN, "refused a client: its TLS handshake failed", "address=%s error=%s",
         slog_quote(from), slog_quote(why));
}

static void log_suppressed_refusals(struct node *n)
{
    if (n->state.serve->refusals_untold)
        slog(SLOG_WARN, "refused further clients: their TLS handshakes failed", "count=%lld",
             (long long)n->state.serve->refusals_untold);
    n->state.serve->refusals_untold = n->state.serve->refusals_told = 0;
}

void listen_measure_certificates(const struct node *n, struct gauges *g)
{
    g->certificate_end_seconds = (double)tls_context_cert_expiry_s(n->state.serve->tls);
    g->client_ca_end_seconds = (double)tls_context_ca_expiry_s(n->state.serve->tls);
    g->tls_reload_failing = tls_context_is_outdated(n->state.serve->tls);
    peers_measure_certificates(n, g);
}

void listen_reload_certificates(struct node *n)
{
    certificate_reload_if_changed(n, n->state.serve->tls, "clients");
}

void listen_tick(struct node *n)
{
    log_suppressed_refusals(n);
    listen_reload_certificates(n);
    peers_tick(n);
}

/* ---- addresses ---- */

static void advertise_default_url(struct node *n, const struct tcp_address *a,
                                  const struct listener *l)
{
    bool v6 = strchr(a->host, ':') != NULL;
    if (replica_client_url(n)[0] || !(l->serves & SERVES_GRPC))
        return;
    char url[PEER_URL_MAX + 1];
    if (!a->port[0])
        snprintf(url, sizeof(url), "%s://%s", l->tls ? "unixs" : "unix", a->host);
    else
        snprintf(url, sizeof(url), "%s://%s%s%s:%u", l->tls ? "https" : "http", v6 ? "[" : "",
                 a->host[0] ? a->host : "localhost", v6 ? "]" : "", tcp_port(l->fd));
    replica_set_client_url(n, url);
}

/* A non-loopback listener must authenticate clients, by certificate or through enabled auth. Sets
 * *asks if it relies on auth alone, which must then stay enabled. */
static bool check_public_listener(const struct node *n, const char *text, bool tls, bool *asks)
{
    const struct params *p = &n->params;
    bool certificates = p->trusted_ca_file[0];
    /* A member that joins with a token gets the users only after it has started. Until then, *asks
     * makes the listener refuse requests. */
    bool users = replica_auth_was_enabled_at_startup(n) || p->initial_root_password_file[0] ||
                 (p->managed_tls_dir[0] && p->join[0]) || n->state.serve->checks_only;
    *asks = tls && !certificates && users && !p->allow_insecure_listen;
    if (tls && (certificates || users))
        return true;
    if (!p->allow_insecure_listen) {
        char message[400];
        snprintf(message, sizeof(message),
                 "listen: not a loopback address, so it needs %s%s%s; or set allow-insecure-listen",
                 tls ? "" : "TLS (give cert-file and key-file, and do not use http://)",
                 tls || certificates || users ? "" : " and ",
                 certificates || users
                     ? ""
                     : "authentication (give initial-root-password-file or trusted-ca-file, or "
                       "first run `confman auth enable` on a loopback address)");
        return slog_failure(message, text);
    }
    slog(SLOG_WARN, "serving client traffic insecurely; this is strongly discouraged!",
         "address=%s", slog_quote(text));
    return true;
}

/* As in etcd, http:// and https:// can share a port. Returns the existing listener to share, or
 * NULL. */
static struct listener *share_existing_listener(struct node *n, const struct listener *l)
{
    const struct tcp_address *a = &l->address;
    for (size_t i = 0; i < n->state.serve->listeners.n && strcmp(a->port, "0") != 0; i++) {
        struct listener *first = n->state.serve->listeners.items[i];
        if (strcmp(first->address.host, a->host) != 0 ||
            strcmp(first->address.port, a->port) != 0 || first->serves != l->serves ||
            first->own != l->own || first->tls == l->tls)
            continue;
        first->both = true;
        return first;
    }
    return NULL;
}

static struct listener *listen_on(struct node *n, const struct listener *l)
{
    int fd;
    char why[TCP_WHY_MAX];
    if (tcp_listen(&l->address, &fd, why) != ERR_OK) {
        slog_failure("cannot listen", why);
        return NULL;
    }
    struct listener *kept = mem_zero(&n->alloc, sizeof(*kept));
    *kept = *l;
    kept->fd = fd;
    VEC_PUSH(&n->state.serve->listeners, &n->alloc, kept);
    loop_watch(n->loop, fd, LOOP_READ, conn_accept, kept);
    advertise_default_url(n, &l->address, kept);
    return kept;
}

static const char *name_of(const struct listener *l)
{
    return l->own                                       ? l->own->serves
           : l->serves == SERVES_STATUS                 ? "metrics"
           : l->serves == SERVES_GRPC                   ? "grpc"
           : l->serves == (SERVES_HTTP | SERVES_STATUS) ? "http"
                                                        : "grpc+http";
}

static bool open_listener(struct node *n, const char *text, unsigned serves,
                          const struct subsystem *own)
{
    struct listener l = { .node = n,
                          .tls = certificate_url_uses_tls(text, n->state.serve->tls != NULL),
                          .serves = serves,
                          .own = own };
    const struct tcp_address *a = &l.address;
    if (tcp_parse(text, &l.address, NULL) != ERR_OK)
        return slog_failure("listen: not host:port", text);
    l.local = !a->port[0];
    if (l.tls && !n->state.serve->tls)
        return slog_failure("listen: https needs cert-file and key-file, or auto-tls", text);
    /* Metrics and probes are open to anonymous callers on every listener, and neither a kubelet nor
     * most load balancers can present a certificate. Such a listener must not relax the checks of
     * the others. */
    bool near = tcp_is_loopback(a), exposes_api = !near && serves != SERVES_STATUS;
    if (!near && !exposes_api)
        n->state.serve->status_is_public = true;
    if (exposes_api && !n->state.serve->access.hosts[0])
        n->state.serve->access.hosts = "*"; /* the server's public host names are unknown */
    if (exposes_api && !check_public_listener(n, text, l.tls, &l.asks))
        return false;
    if (n->state.serve->checks_only)
        return true;
    n->state.serve->auth_needed = n->state.serve->auth_needed || l.asks;
    struct listener *kept = share_existing_listener(n, &l);
    if (!kept)
        kept = listen_on(n, &l);
    if (!kept)
        return false;
    kept->asks = kept->asks || l.asks;
    slog(SLOG_INFO, "listening", "host=%s port=%u tls=%s serves=%s", slog_quote(a->host),
         tcp_port(kept->fd), l.tls ? "true" : "false", name_of(&l));
    return true;
}

static bool open_list(struct node *n, const char *addresses, unsigned serves,
                      const struct subsystem *own)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    snprintf(list, sizeof(list), "%s", addresses);
    for (char *one; addresses[0] && (one = strsep(&rest, ",")) != NULL;)
        if (!open_listener(n, one, serves, own))
            return false;
    return true;
}

bool listen_open(struct node *n)
{
    const struct params *p = &n->params;
    unsigned all = SERVES_GRPC | SERVES_HTTP | SERVES_STATUS;
    if (strlen(p->advertise_client) > PEER_URL_MAX)
        return slog_failure("advertise-client: too long",
                            redact_url_if_sensitive(span_text(p->advertise_client), &n->turn));
    replica_set_client_url(n, p->advertise_client);
    if (!open_list(n, p->listen, p->listen_http[0] ? SERVES_GRPC : all, NULL) ||
        !open_list(n, p->listen_http, SERVES_HTTP | SERVES_STATUS, NULL) ||
        !open_list(n, p->listen_metrics, SERVES_STATUS, NULL))
        return false;
    for (size_t i = 0; i < n->subsystems.n; i++) {
        const struct subsystem *own = n->subsystems.table[i];
        if (own->request && !open_list(n, (const char *)p + own->listens, 0, own))
            return false;
    }
    return true;
}

void listen_close(struct node *n)
{
    for (size_t i = 0; i < n->state.serve->listeners.n; i++) {
        struct listener *l = n->state.serve->listeners.items[i];
        loop_unwatch(n->loop, l->fd);
        tcp_unlisten(l->fd);
        mem_free(&n->alloc, l, sizeof(*l));
    }
    n->state.serve->listeners.n = 0;
}

bool listen_check_settings(struct node *n)
{
    n->state.serve->checks_only = true;
    return listen_open(n);
}

void listen_set_awaits_certificate(struct node *n, bool awaits)
{
    n->state.serve->awaits_certificate = awaits;
}
