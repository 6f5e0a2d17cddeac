#include "io/fetch/fetch_int.h"
#include <arpa/inet.h>
#include <malloc.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include "base/check.h"
#include "base/redact.h"
#include "base/text.h"
#include "base/url.h"
#include "base/version.h"

/* ---- memory: requests and answers pass through libcurl, and there are keys in them ---- */

static void wiping_free(void *p)
{
    if (p)
        mem_wipe(p, malloc_usable_size(p));
    free(p);
}

static void *wiping_realloc(void *p, size_t size)
{
    size_t old = p ? malloc_usable_size(p) : 0;
    void *out = malloc(size);
    if (out && p) {
        memcpy(out, p, old < size ? old : size);
        wiping_free(p);
    }
    return out;
}

/* ---- loading: libcurl needs some 25 more libraries, and most processes never use it ---- */

struct libcurl libcurl;
static char load_error[FETCH_WHY_MAX];

static void load(void)
{
    static const char *const names[] = { LIBCURL_FUNCTIONS(LIBRARY_NAME) NULL };
    const char *why = library_load("libcurl.so.4", names, &libcurl);
    if (!why && libcurl.curl_global_init_mem(CURL_GLOBAL_DEFAULT, malloc, wiping_free,
                                             wiping_realloc, strdup, calloc) != CURLE_OK)
        why = "it cannot be initialized";
    if (why)
        snprintf(load_error, sizeof(load_error),
                 "HTTP requests to other servers need libcurl; install the package libcurl4 and "
                 "restart confman: %.180s",
                 why);
}

const char *fetch_load(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    CHECK(pthread_once(&once, load) == 0);
    return load_error[0] ? load_error : NULL;
}

/* OpenSSL keeps what it has decrypted last, unless it is told not to. */
static CURLcode on_tls(CURL *c, void *context, void *unused)
{
    (void)c, (void)unused;
    SSL_CTX_set_options(context, SSL_OP_CLEANSE_PLAINTEXT);
    return CURLE_OK;
}

/* ---- requests ---- */

static bool is_near(struct span host)
{
    char text[INET_ADDRSTRLEN] = "";
    uint8_t ip[4];
    if (host.len && host.len < sizeof(text))
        memcpy(text, host.data, host.len);
    return span_is(host, "localhost") || span_is(host, "[::1]") ||
           (inet_pton(AF_INET, text, ip) == 1 && ip[0] == IN_LOOPBACKNET);
}

/* This runs on the event loop, where libcurl's parser may not be loaded. */
bool fetch_allows(const char *url)
{
    struct span text = span_text(url), host;
    struct url u;
    uint16_t port;
    if (ascii_has_control_char(text) || strchr(url, ' ') || !url_parse(span_cut(&text, '#'), &u) ||
        span_contains(u.login, SPAN("@")) || !url_parse_host(u.hosts, &host, &port) || !host.len)
        return false;
    if (u.hosts.data[0] == '[')
        host = span_of(u.hosts.data, host.len + 2);
    else if (strcspn((const char *)host.data, ":\\[]{}!$'\"^`*<>=;,+&()") < host.len)
        return false;
    return strncasecmp(url, "https:", 6) == 0 ||
           (strncasecmp(url, "http:", 5) == 0 && is_near(host));
}

/* libcurl decides where a request goes, so it must agree that plain HTTP stays on this machine. */
static bool curl_finds_near(const char *url)
{
    char *host = NULL;
    CURLU *u = libcurl.curl_url();
    CHECK(u != NULL);
    bool near = libcurl.curl_url_set(u, CURLUPART_URL, url, 0) == CURLUE_OK &&
                libcurl.curl_url_get(u, CURLUPART_HOST, &host, 0) == CURLUE_OK &&
                is_near(span_text(host));
    libcurl.curl_free(host);
    libcurl.curl_url_cleanup(u);
    return near;
}

static bool may_send(const struct fetch *f)
{
    if (f->mail_from)
        return strncmp(f->url, "smtp://", 7) == 0 || strncmp(f->url, "smtps://", 8) == 0;
    if (f->plain_anywhere && strncmp(f->url, "http://", 7) == 0)
        return true;
    return fetch_allows(f->url) &&
           (strncasecmp(f->url, "https:", 6) == 0 || curl_finds_near(f->url));
}

/* Fewer bytes taken than came is an error to curl. */
static size_t take(char *data, size_t one, size_t n, void *context)
{
    struct fetch *f = context;
    if (f->body->len + one * n > f->bytes_max)
        return 0;
    buf_put(f->body, data, one * n);
    long status = 0;
    if (f->on_body)
        libcurl.curl_easy_getinfo(f->connection, CURLINFO_RESPONSE_CODE, &status);
    if (status == 200)
        f->on_body(f);
    return one * n;
}

static void copy_header(struct span line, const char *name, char out[FETCH_VALUE_MAX])
{
    size_t start = strlen(name), end = line.len;
    if (end < start || strncasecmp((const char *)line.data, name, start) != 0)
        return;
    while (start < end && line.data[start] == ' ')
        start++;
    while (start < end && line.data[end - 1] <= ' ')
        end--;
    snprintf(out, FETCH_VALUE_MAX, "%.*s", SPAN_ARG(span_of(line.data + start, end - start)));
}

static size_t take_header(char *data, size_t one, size_t n, void *context)
{
    struct fetch *f = context;
    copy_header(span_of(data, one * n), "etag:", f->etag);
    copy_header(span_of(data, one * n), "x-amz-bucket-region:", f->region);
    return one * n;
}

static int goes_on(void *context, curl_off_t a, curl_off_t b, curl_off_t d, curl_off_t e)
{
    const struct fetch *f = context;
    (void)a, (void)b, (void)d, (void)e;
    return atomic_load(f->stop);
}

/* The list is to be given back. */
static struct curl_slist *set_headers(CURL *c, const struct fetch *f)
{
    struct curl_slist *list =
        f->json ? libcurl.curl_slist_append(NULL, "Content-Type: application/json") : NULL;
    for (size_t i = 0; i < f->n_headers; i++)
        list = libcurl.curl_slist_append(list, f->headers[i]);
    libcurl.curl_easy_setopt(c, CURLOPT_HTTPHEADER, list);
    return list;
}

static void set_client_tls(CURL *c, const struct fetch *f)
{
    struct curl_blob cert = { (void *)(uintptr_t)f->cert_text.data, f->cert_text.len,
                              CURL_BLOB_COPY };
    struct curl_blob key = { (void *)(uintptr_t)f->key_text.data, f->key_text.len, CURL_BLOB_COPY };
    if (cert.len)
        libcurl.curl_easy_setopt(c, CURLOPT_SSLCERT_BLOB, &cert);
    if (key.len)
        libcurl.curl_easy_setopt(c, CURLOPT_SSLKEY_BLOB, &key);
    if (f->skip_verify) {
        libcurl.curl_easy_setopt(c, CURLOPT_SSL_VERIFYPEER, 0L);
        libcurl.curl_easy_setopt(c, CURLOPT_SSL_VERIFYHOST, 0L);
    }
}

static void set_up(CURL *c, struct fetch *f, char *error)
{
    libcurl.curl_easy_setopt(c, CURLOPT_URL, f->url);
    libcurl.curl_easy_setopt(c, CURLOPT_PROTOCOLS_STR, "http,https");
    libcurl.curl_easy_setopt(c, CURLOPT_FOLLOWLOCATION, 0L);
    libcurl.curl_easy_setopt(c, CURLOPT_NOSIGNAL, 1L);
    libcurl.curl_easy_setopt(c, CURLOPT_TIMEOUT_MS, (long)f->timeout_ms);
    libcurl.curl_easy_setopt(c, CURLOPT_SSLVERSION, (long)CURL_SSLVERSION_TLSv1_2);
    libcurl.curl_easy_setopt(c, CURLOPT_USERAGENT, "confman/" CONFMAN_VERSION);
    libcurl.curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, take);
    libcurl.curl_easy_setopt(c, CURLOPT_WRITEDATA, f);
    libcurl.curl_easy_setopt(c, CURLOPT_HEADERFUNCTION, take_header);
    libcurl.curl_easy_setopt(c, CURLOPT_HEADERDATA, f);
    libcurl.curl_easy_setopt(c, CURLOPT_ERRORBUFFER, error);
    libcurl.curl_easy_setopt(c, CURLOPT_FORBID_REUSE, (long)!f->keeps);
    if (f->ca_file && f->ca_file[0])
        libcurl.curl_easy_setopt(c, CURLOPT_CAINFO, f->ca_file);
    if (f->ca_text.len) {
        struct curl_blob pem = { (void *)(uintptr_t)f->ca_text.data, f->ca_text.len,
                                 CURL_BLOB_COPY };
        libcurl.curl_easy_setopt(c, CURLOPT_CAINFO_BLOB, &pem);
        libcurl.curl_easy_setopt(c, CURLOPT_CAPATH, NULL);
    }
    if (f->form || f->json)
        libcurl.curl_easy_setopt(c, CURLOPT_POSTFIELDS, f->json ? f->json : f->form);
    if (f->bytes.data && !f->mail_from) {
        libcurl.curl_easy_setopt(c, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)f->bytes.len);
        libcurl.curl_easy_setopt(c, CURLOPT_POSTFIELDS, f->bytes.data);
    }
    if (f->method)
        libcurl.curl_easy_setopt(c, CURLOPT_CUSTOMREQUEST, f->method);
    libcurl.curl_easy_setopt(c, CURLOPT_SSL_CTX_FUNCTION, on_tls);
    if (strncasecmp(f->url, "http:", 5) == 0)
        libcurl.curl_easy_setopt(c, CURLOPT_PROXY, ""); /* what goes to this machine stays on it */
    if (f->stop) {
        libcurl.curl_easy_setopt(c, CURLOPT_NOPROGRESS, 0L);
        libcurl.curl_easy_setopt(c, CURLOPT_XFERINFOFUNCTION, goes_on);
        libcurl.curl_easy_setopt(c, CURLOPT_XFERINFODATA, f);
    }
}

void fetch_close(struct fetch *f)
{
    if (f->connection)
        libcurl.curl_easy_cleanup(f->connection);
    f->connection = NULL;
}

static const char *_Atomic disabled_reason;

void fetch_disable(const char *reason)
{
    atomic_store(&disabled_reason, reason);
}

static enum fetch_outcome outcome_of(CURLcode e)
{
    if (e == CURLE_COULDNT_RESOLVE_PROXY || e == CURLE_COULDNT_RESOLVE_HOST ||
        e == CURLE_COULDNT_CONNECT || e == CURLE_SSL_CONNECT_ERROR)
        return FETCH_UNSENT;
    if (e == CURLE_OPERATION_TIMEDOUT || e == CURLE_SEND_ERROR || e == CURLE_RECV_ERROR ||
        e == CURLE_GOT_NOTHING || e == CURLE_PARTIAL_FILE || e == CURLE_HTTP2 ||
        e == CURLE_HTTP2_STREAM)
        return FETCH_CUT;
    return e == CURLE_OK ? FETCH_ANSWERED : FETCH_FAILED;
}

enum err fetch_attempt(struct fetch *f)
{
    char error[CURL_ERROR_SIZE] = "";
    long status = 0;
    curl_off_t retry_after_s = 0;
    const char *disabled = atomic_load(&disabled_reason);
    buf_reset(f->body);
    f->etag[0] = f->region[0] = f->why[0] = 0;
    f->status = 0;
    f->outcome = FETCH_FAILED;
    if (disabled && !f->essential) {
        snprintf(f->why, FETCH_WHY_MAX, "%s", disabled);
        return ERR_IO;
    }
    if (fetch_load()) {
        snprintf(f->why, FETCH_WHY_MAX, "%s", load_error);
        return ERR_IO;
    }
    if (!may_send(f)) {
        snprintf(f->why, FETCH_WHY_MAX, "%.200s: only https: is asked", f->url);
        redact_urls(f->why);
        return ERR_BAD_REQUEST;
    }
    CURL *c = f->connection = f->connection ? f->connection : libcurl.curl_easy_init();
    CHECK(c != NULL);
    set_up(c, f, error);
    set_client_tls(c, f);
    struct span unsent;
    struct curl_slist *list =
        f->mail_from ? smtp_set_up(c, f, curl_finds_near(f->url), &unsent) : set_headers(c, f);
    CURLcode e = libcurl.curl_easy_perform(c);
    libcurl.curl_easy_getinfo(c, CURLINFO_RESPONSE_CODE, &status);
    libcurl.curl_easy_getinfo(c, CURLINFO_RETRY_AFTER, &retry_after_s);
    if (f->keeps)
        libcurl.curl_easy_reset(c);
    else
        fetch_close(f);
    libcurl.curl_slist_free_all(list);
    f->status = (int)status;
    f->retry_after_s = retry_after_s;
    f->outcome = outcome_of(e);
    if (e == CURLE_OK)
        return ERR_OK;
    if (f->mail_from && smtp_explain_refusal(f, e))
        return ERR_IO;
    if (e == CURLE_WRITE_ERROR) {
        snprintf(f->why, FETCH_WHY_MAX, "the answer has more than %zu bytes", f->bytes_max);
        return ERR_BODY_TOO_LARGE;
    }
    if (e == CURLE_ABORTED_BY_CALLBACK) {
        snprintf(f->why, FETCH_WHY_MAX, "stopped");
        return ERR_STOPPED;
    }
    snprintf(f->why, FETCH_WHY_MAX, "%.250s", error[0] ? error : libcurl.curl_easy_strerror(e));
    redact_urls(f->why);
    return ERR_IO;
}
