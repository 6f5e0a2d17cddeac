/* Obtains and renews a service's certificate, and keeps the roots and revocation lists up to
 * date. */
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/authority/authority.h"
#include "io/file/file.h"
#include "io/tcp/tcp.h"
#include "io/x509/x509.h"

enum {
    POLL_MS = 3000,
    POLLS_PER_MEMBER = 20,
    RETRY_MS = 1000,
    REFUSED_MS = 10000,
    WARN_MS = 60000,
    SKEW_WARN_S = 60
};

/* ---- requests to members ---- */

enum request_flag {
    /* If the connection uses TLS, authenticate with the service's certificate instead of the
     * credentials in the command-line options. */
    AS_SERVICE = 1,
    /* The request is public, or proves the caller's identity by itself. It must not depend on a
     * login, because a login needs a quorum and a password that is still valid. */
    NEEDS_NO_LOGIN = 2,
};

bool cert_renewer_has_valid_cert(const struct cert_renewer *k)
{
    return k->held.until_s > loop_wall_now_ms() / 1000;
}

bool cert_renewer_connects_with_tls(const struct cert_renewer *k, const char *member_address)
{
    struct tcp_address a;
    bool https = false;
    return tcp_parse(member_address, &a, &https) == ERR_OK &&
           (https || k->options->cacert || k->options->insecure_skip_verify);
}

void cert_renewer_disconnect(struct cert_renewer *k)
{
    if (k->client)
        client_close(k->client);
    k->client = NULL;
}

static unsigned as_service_if_valid(const struct cert_renewer *k)
{
    return cert_renewer_has_valid_cert(k) ? AS_SERVICE : 0;
}

/* Sets the options, including the credentials, for the next request. Closes the current connection
 * if it was opened with different credentials. */
static void select_credentials(struct cert_renewer *k, unsigned flags)
{
    bool as_service = flags & AS_SERVICE;
    if (k->as_service != as_service || (k->skipped_login && !(flags & NEEDS_NO_LOGIN)))
        cert_renewer_disconnect(k);
    k->as_service = as_service;
    k->request_options = *k->options;
    k->request_options.endpoint = k->members[k->member];
    k->request_options.quiet = true;
    if (as_service && cert_renewer_connects_with_tls(k, k->request_options.endpoint)) {
        k->request_options.cert = k->chain_file;
        k->request_options.key = k->key_file;
        k->request_options.token = "";
    }
    if (!k->client)
        k->skipped_login = flags & NEEDS_NO_LOGIN && k->options->user && !k->request_options.token;
    if (k->skipped_login)
        k->request_options.token = "";
}

/* Sends a request to the current member. */
static int request_member(struct cert_renewer *k, unsigned flags, const char *path,
                          struct span body, json_t **answer)
{
    char why[JSONR_WHY_MAX];
    struct span text = SPAN_NONE;
    select_credentials(k, flags);
    /* Suppress error messages in two cases: the outage was already reported (`away`), or an
     * existing connection is reused. In the second case, an error may only mean that the member has
     * closed the connection. */
    cli_mute_errors(k->away || k->client);
    if (!k->client)
        k->client = client_open(&k->request_options);
    int status = k->client ? client_http(k->client, body.len ? "POST" : "GET", path, body, &text)
                           : EXIT_UNREACHABLE;
    cli_mute_errors(false);
    int http_status = k->client ? client_http_status(k->client) : 0;
    k->busy = http_status == 429;
    if (!text.len || jsonr_read(text, answer, why) != ERR_OK)
        *answer = NULL;
    if (status == EXIT_DONE)
        return status;
    struct span detail = jsonr_get_text(*answer, "detail");
    if (detail.len)
        snprintf(k->why, sizeof(k->why), "%.*s", SPAN_ARG(detail));
    else if (status == EXIT_REFUSED)
        snprintf(k->why, sizeof(k->why), "the member refuses the login or the request");
    if (http_status >= 500)
        status = EXIT_UNREACHABLE;
    json_decref(*answer);
    *answer = NULL;
    cert_renewer_disconnect(k);
    return status;
}

static int request_any_member(struct cert_renewer *k, unsigned flags, const char *path,
                              json_t *body, json_t **answer)
{
    struct buf text;
    int status = EXIT_UNREACHABLE;
    *answer = NULL;
    buf_open(&text, &k->wiping);
    if (body)
        jsonr_write(body, &text);
    json_decref(body);
    snprintf(k->why, sizeof(k->why), "no member answers");
    /* Normally every member is tried. During a known outage, and while the certificate is still
     * valid, only one member is tried per call, so that the caller can soon return to supervising
     * its child processes. */
    for (size_t tries =
             k->away && cert_renewer_has_valid_cert(k) ? 1 : k->n_members + (k->client != NULL);
         tries && status == EXIT_UNREACHABLE; tries--) {
        status = request_member(k, flags, path, buf_all(&text), answer);
        if (status == EXIT_UNREACHABLE)
            k->member = (k->member + 1) % k->n_members;
    }
    k->away = status == EXIT_UNREACHABLE;
    buf_close(&text);
    return status;
}

int cert_renewer_send_request(struct cert_renewer *k, const char *path, json_t *body,
                              json_t **answer)
{
    return request_any_member(k, as_service_if_valid(k), path, body, answer);
}

/* ---- certificates ---- */

static void check_clock(const json_t *answer)
{
    long long ahead_s = loop_wall_now_ms() / 1000 - jsonr_get_integer(answer, "now_s");
    if (llabs(ahead_s) > SKEW_WARN_S)
        SIDECAR_LOG("this host's clock is %lld minutes %s the server's%s",
                    (llabs(ahead_s) + 30) / 60, ahead_s > 0 ? "ahead of" : "behind",
                    -ahead_s > AUTHORITY_SKEW_S
                        ? ": it will refuse new certificates as not yet valid"
                        : "");
}

/* Writes the certificate, roots and revocation list from a response to a new folder on disk.
 *
 * A lagging member may send an older revocation list than the stored one, so the list with the
 * higher version is kept. If the roots or the CA rotation step (epoch) have changed, the response's
 * list is always used. */
static bool store_credentials(struct cert_renewer *k, const json_t *answer)
{
    struct tls_credentials next = k->held;
    next.generation++;
    if (json_object_get(answer, "chain")) {
        next.chain = jsonr_get_text(answer, "chain");
        next.key = k->next_key;
        next.epoch = jsonr_get_integer(answer, "epoch");
    }
    if (jsonr_get_integer(answer, "version") >= next.version || next.epoch != k->held.epoch ||
        !span_equal(next.roots, jsonr_get_text(answer, "roots"))) {
        next.version = jsonr_get_integer(answer, "version");
        next.roots = jsonr_get_text(answer, "roots");
        next.crl = jsonr_get_text(answer, "crl");
    }
    snprintf(k->why, sizeof(k->why), "it cannot be stored");
    if (!next.roots.len || !sidecar_store_tls_credentials(k->dir, &next, &k->scratch))
        return false;
    cert_renewer_disconnect(k);
    arena_reset(&k->memory);
    k->next_key = k->request = SPAN_NONE;
    return sidecar_load_tls_credentials(k->dir, &k->memory, &k->held);
}

static int request_certificate(struct cert_renewer *k, unsigned flags, const char *proof,
                               json_t *value, json_t **answer)
{
    json_t *body = json_pack("{s:s,s:s%}", "service",
                             mesh_format_namespaced_service_name("", k->name, &k->scratch).data,
                             "csr", k->request.data, k->request.len);
    if (value)
        json_object_set(body, proof, value);
    return request_any_member(k, flags, "/v1/mesh/certificate", body, answer);
}

/* Renews the certificate. The service proves its identity by signing the request with its old key.
 *
 * The server may require a TLS client certificate, so the first attempt presents the old one,
 * unless it has expired. That connection fails if the certificate is revoked. After a failed
 * connection, a second attempt is therefore made without the certificate. */
static int renew_with_old_cert(struct cert_renewer *k, json_t **answer)
{
    struct buf signature;
    buf_open(&signature, &cli_heap);
    base64_encode(x509_sign(k->held.key, k->request, &k->scratch), false, &signature);
    json_t *old = json_pack("{s:s%,s:s%}", "chain", k->held.chain.data, k->held.chain.len,
                            "signature", signature.data, signature.len);
    int status =
        request_certificate(k, as_service_if_valid(k) | NEEDS_NO_LOGIN, "old", old, answer);
    if (status == EXIT_UNREACHABLE && cert_renewer_has_valid_cert(k))
        status = request_certificate(k, NEEDS_NO_LOGIN, "old", old, answer);
    json_decref(old);
    buf_close(&signature);
    return status;
}

static int request_with_join_token(struct cert_renewer *k, json_t **answer)
{
    const char *variable = getenv("CONFMAN_MESH_JOIN");
    struct span text = span_text(variable ? variable : "");
    snprintf(k->why, sizeof(k->why), "there is no join token");
    if (option_text(k->options, "join-file") &&
        sidecar_read_trimmed_file(option_text(k->options, "join-file"), &k->scratch, &text) !=
            EXIT_DONE)
        return EXIT_USAGE;
    json_t *token = text.len ? json_stringn((const char *)text.data, text.len) : NULL;
    int status = request_certificate(k, 0, "token", token, answer);
    json_decref(token);
    return status;
}

static void log_renewal_failure(struct cert_renewer *k, const char *before)
{
    int64_t left_s = k->held.until_s - loop_wall_now_ms() / 1000;
    if (k->away && loop_lasting_ms() < k->warn_ms)
        return;
    k->warn_ms = loop_lasting_ms() + WARN_MS;
    if (left_s > 0)
        SIDECAR_LOG("cannot renew the certificate, which expires in %lld s: %s%s",
                    (long long)left_s, before, k->why);
    else
        SIDECAR_LOG("cannot get a certificate: %s%s", before, k->why);
}

int cert_renewer_renew_cert(struct cert_renewer *k)
{
    json_t *answer = NULL;
    const char *before = "";
    if (!k->next_key.len) {
        k->next_key = x509_generate_key(&k->memory);
        k->request = x509_create_csr(k->next_key, &k->memory);
    }
    int status = k->held.chain.len ? renew_with_old_cert(k, &answer) : EXIT_REFUSED;
    if (status == EXIT_REFUSED && k->held.chain.len)
        before = arena_format(&k->scratch, "%s; and ", k->why);
    if (status == EXIT_REFUSED)
        status = request_with_join_token(k, &answer);
    if (status == EXIT_DONE && !store_credentials(k, answer))
        status = EXIT_REFUSED;
    if (status == EXIT_DONE) {
        check_clock(answer);
        k->renew_ms = loop_lasting_ms() + 1000 * jsonr_get_integer(answer, "renew_after_s");
    } else {
        log_renewal_failure(k, before);
        k->renew_ms = loop_lasting_ms() + (k->away ? RETRY_MS : REFUSED_MS) +
                      (int64_t)(loop_random() % RETRY_MS);
    }
    json_decref(answer);
    return status;
}

/* Polls for new root certificates and revocation lists. If a CA rotation has reached its next step,
 * the service's certificate is renewed. */
static void poll_trust(struct cert_renewer *k)
{
    json_t *answer;
    const char *path =
        arena_format(&k->scratch, "/v1/mesh/trust?after=%lld", (long long)k->held.version);
    /* Move to the next member at random intervals. A member that is cut off from the cluster still
     * answers polls, but never reports new roots or revocations. */
    if (loop_random() % POLLS_PER_MEMBER == 0) {
        cert_renewer_disconnect(k);
        k->member = (k->member + 1) % k->n_members;
    }
    int status =
        request_any_member(k, as_service_if_valid(k) | NEEDS_NO_LOGIN, path, NULL, &answer);
    if (status == EXIT_UNREACHABLE && cert_renewer_has_valid_cert(k)) {
        status = request_any_member(k, NEEDS_NO_LOGIN, path, NULL, &answer);
        if (status == EXIT_DONE && json_object_get(answer, "roots"))
            /* The poll failed with the service's certificate but succeeded without it. The
             * certificate may have been revoked, so renew it now. */
            k->renew_ms = 0;
    }
    if (status == EXIT_DONE && json_object_get(answer, "roots")) {
        if (jsonr_get_integer(answer, "epoch") > k->held.epoch)
            k->renew_ms = 0;
        store_credentials(k, answer);
    }
    json_decref(answer);
    k->poll_ms = loop_lasting_ms() + POLL_MS;
}

int cert_renewer_refresh_if_due(struct cert_renewer *k)
{
    arena_reset(&k->scratch);
    if (k->held.chain.len && loop_lasting_ms() >= k->poll_ms)
        poll_trust(k);
    return loop_lasting_ms() >= k->renew_ms ? cert_renewer_renew_cert(k) : EXIT_DONE;
}

/* ---- opening ---- */

static const char *default_dir(const struct cert_renewer *k, struct arena *arena)
{
    const char *state = getenv("XDG_STATE_HOME"), *home = getenv("HOME");
    if (!state || !state[0])
        state = arena_format(arena, "%s/.local/state", home ? home : ".");
    return arena_format(arena, "%s/confman/mesh/%s.%lld", state,
                        mesh_format_namespaced_service_name("", k->name, arena).data,
                        (long long)option_number_if_declared(k->options, "port"));
}

static int open_dir(struct cert_renewer *k, struct arena *arena)
{
    const char *dir = option_text_or(k->options, "dir", default_dir(k, arena));
    char *absolute = arena_alloc(arena, PATH_MAX);
    struct stat s;
    if (file_make_dir(dir) != ERR_OK || !realpath(dir, absolute))
        return cli_error(EXIT_USAGE, "--dir: %s", file_why());
    /* The directory must be private, because any process that can reach the xDS socket in it can
     * get the private key. */
    if (stat(absolute, &s) != 0 || s.st_uid != geteuid() || (s.st_mode & (S_IWGRP | S_IWOTH)))
        return cli_error(
            EXIT_USAGE,
            "--dir: %s must be yours, and not writable by others; name a new folder inside it",
            dir);
    k->dir = absolute;
    k->chain_file = arena_format(arena, "%s/now/identity.pem", absolute);
    k->key_file = arena_format(arena, "%s/now/identity.key", absolute);
    enum err e = file_open(arena_format(arena, "%s/lock", absolute), FILE_LOCK, &k->lock);
    if (e == ERR_OK)
        return EXIT_DONE;
    k->lock = NULL;
    return cli_error(EXIT_USAGE, "--dir %s: %s", dir,
                     e == ERR_LOCKED ? "another process uses it" : file_why());
}

int cert_renewer_open(struct cert_renewer *k, const struct options *o, struct arena *arena)
{
    struct mesh_name held;
    struct span domain;
    *k = (struct cert_renewer){ .options = o, .poll_ms = loop_lasting_ms() + POLL_MS };
    alloc_heap(&k->wiping);
    k->wiping.wipes = true;
    arena_open(&k->memory, &k->wiping);
    arena_open(&k->scratch, &k->wiping);
    if (!option_text(o, "service") ||
        !mesh_parse_service_name(span_text(option_text(o, "service")),
                                 span_text(option_text_or(o, "ns", "")), arena, &k->name))
        return cli_error(EXIT_USAGE,
                         "--service must name the service, in letters, digits and . _ -");
    struct span rest = span_text(o->endpoint);
    do {
        struct tcp_address a;
        const char *one = arena_text(arena, span_cut(&rest, ','));
        if (k->n_members == RENEWER_MEMBERS_MAX || tcp_parse(one, &a, NULL) != ERR_OK)
            return cli_error(EXIT_USAGE,
                             "--endpoint accepts up to %d addresses, each HOST:PORT or unix:PATH",
                             RENEWER_MEMBERS_MAX);
        k->members[k->n_members++] = one;
    } while (rest.len);
    k->member = loop_random() % k->n_members;
    int status = open_dir(k, arena);
    if (status != EXIT_DONE || !sidecar_load_tls_credentials(k->dir, &k->memory, &k->held))
        return status;
    if (!mesh_parse_spiffe_id(k->held.uri, &domain, &held) || !mesh_name_equal(held, k->name))
        return cli_error(EXIT_USAGE, "--dir %s holds the certificate of %.*s", k->dir,
                         SPAN_ARG(k->held.uri));
    /* If the stored certificate is still valid, delay its renewal until the first poll, so that
     * startup does not wait for the cluster. Otherwise renew it at once. */
    k->renew_ms = cert_renewer_has_valid_cert(k) ? k->poll_ms : 0;
    return EXIT_DONE;
}

void cert_renewer_close(struct cert_renewer *k)
{
    cert_renewer_disconnect(k);
    if (k->lock)
        file_close(k->lock);
    arena_close(&k->memory);
    arena_close(&k->scratch);
}
