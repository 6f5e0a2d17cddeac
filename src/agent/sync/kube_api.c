/* Finds the API server and its credentials in a kubeconfig or in the pod, and sends requests. */
#include "agent/sync/kube_api.h"
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/format.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/charset/charset.h"
#include "io/loop/loop.h"
#include "io/monitor/monitor.h"
#include "wire/docfile/docfile.h"
#include "wire/text/text.h"

#define POD_ACCOUNT "/var/run/secrets/kubernetes.io/serviceaccount/"

enum {
    WAIT_US = 200000,
    BACKLOG_BYTES = 16 << 20, /* the thread stops reading while this much is unread */
    ERROR_BYTES_MAX = 1 << 20,
};

struct kube_api {
    struct fetch fetch; /* the first field, so that on_body finds the others */
    /* The fields of a kubeconfig's cluster and user, in one object. */
    json_t *settings;
    const char *folder; /* for relative paths; empty, or ends with a slash */
    struct alloc wiping, body_heap, backlog_heap;
    struct arena request;
    struct buf body; /* belongs to the thread while it runs */
    struct monitor_thread *thread;
    atomic_bool stop;
    enum err err;
    struct monitor *lock; /* protects the following fields */
    struct buf backlog;
    bool running;
};

/* ---- settings ---- */

static json_t *find_entry(const json_t *config, const char *list, const char *kind,
                          const char *name)
{
    const json_t *entries = json_object_get(config, list);
    for (size_t i = 0; i < json_array_size(entries); i++)
        if (span_is(jsonr_get_text(json_array_get(entries, i), "name"), name))
            return json_object_get(json_array_get(entries, i), kind);
    return NULL;
}

static json_t *read_kubeconfig(const char *path, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct docfile file = { 0 };
    struct buf text;
    json_t *config = NULL;
    buf_open(&text, &cli_heap);
    if (door_file(path, &text) == EXIT_DONE) {
        struct span utf8;
        file.why = charset_decode(buf_all(&text), NULL, arena, &utf8);
        struct docfile_options how = { .format = docfile_detect_json_or_yaml_format(utf8),
                                       .numbers_as_text = true };
        enum err e = file.why ? ERR_BODY_NOT_JSON : docfile_read(utf8, how, arena, &file);
        buf_reset(&text);
        if (e == ERR_OK)
            jdoc_write(file.root, &text);
        if (e != ERR_OK || jsonr_read(buf_all(&text), &config, why) != ERR_OK)
            cli_error(EXIT_USAGE, "%s: %s", path, file.why ? file.why : "it is not a kubeconfig");
    }
    buf_close_wiped(&text);
    return config;
}

static bool are_supported(json_t *settings, const char *path)
{
    static const char known[] =
        "server certificate-authority certificate-authority-data insecure-skip-tls-verify token "
        "tokenFile client-certificate client-certificate-data client-key client-key-data "
        "disable-compression extensions";
    const char *name;
    json_t *value;
    json_object_foreach(settings, name, value) if (
        !json_is_null(value) &&
        !space_separated_list_contains(
            known,
            name)) return !cli_error(EXIT_USAGE,
                                     "%s: the field %s is not supported; use a token or a client "
                                     "certificate, or connect through `kubectl proxy`",
                                     path, name);
    return true;
}

static json_t *kubeconfig_settings(const char *path, const char *name, struct arena *arena)
{
    json_t *config = read_kubeconfig(path, arena), *settings = NULL;
    if (!config)
        return NULL;
    name = name ? name : jsonr_get_string(config, "current-context");
    json_t *context = find_entry(config, "contexts", "context", name);
    const char *user_name = jsonr_get_string(context, "user");
    json_t *user = find_entry(config, "users", "user", user_name);
    json_t *cluster =
        find_entry(config, "clusters", "cluster", jsonr_get_string(context, "cluster"));
    if (!context) {
        cli_error(EXIT_USAGE, "%s has no context \"%s\"; name one with --kube-context", path, name);
    } else if (!json_is_object(cluster) || (user_name[0] && !user)) {
        cli_error(EXIT_USAGE, "%s lacks the cluster or the user of the context %s", path, name);
    } else if (are_supported(cluster, path) && are_supported(user, path)) {
        settings = json_copy(cluster);
        json_object_update_missing(settings, user);
    }
    json_decref(config);
    return settings;
}

static json_t *pod_settings(const char *context, struct arena *arena)
{
    const char *host = getenv("KUBERNETES_SERVICE_HOST"), *port = getenv("KUBERNETES_SERVICE_PORT");
    if (!host || !port || context) {
        cli_error(EXIT_USAGE, "sync: give --kubeconfig FILE %s",
                  context ? "with --kube-context" : "outside a Kubernetes pod");
        return NULL;
    }
    const char *url =
        arena_format(arena, strchr(host, ':') ? "https://[%s]:%s" : "https://%s:%s", host, port);
    return json_pack("{s:s,s:s,s:s}", "server", url, "certificate-authority", POD_ACCOUNT "ca.crt",
                     "tokenFile", POD_ACCOUNT "token");
}

/* Reads the setting NAME-data, or else the file that NAME refers to. *out is empty without both. */
static bool load(struct kube_api *k, const char *name, struct span *out)
{
    struct span data = jsonr_get_text(k->settings, arena_format(&k->request, "%s-data", name));
    const char *path = jsonr_get_string(k->settings, name);
    struct buf b;
    int status = EXIT_DONE;
    buf_open(&b, &k->wiping);
    if (data.len && !base64_decode(data, false, &b))
        status = cli_error(EXIT_USAGE, "the kubeconfig's %s-data is not base64", name);
    if (!data.len && path[0])
        status =
            door_file(arena_format(&k->request, "%s%s", path[0] == '/' ? "" : k->folder, path), &b);
    *out = arena_take(&k->request, &b);
    return status == EXIT_DONE;
}

static bool load_credentials(struct kube_api *k)
{
    struct fetch *f = &k->fetch;
    struct span token;
    if (!load(k, "certificate-authority", &f->ca_text) || !load(k, "tokenFile", &token) ||
        !load(k, "client-certificate", &f->cert_text) || !load(k, "client-key", &f->key_text))
        return false;
    token = text_without_mark(token.len ? token : jsonr_get_text(k->settings, "token"));
    while (token.len && token.data[token.len - 1] <= ' ')
        token.len--;
    for (size_t i = 0; i < token.len; i++)
        if (token.data[i] <= ' ' || token.data[i] > '~')
            return !cli_error(EXIT_USAGE, "the token for Kubernetes must be one word, in ASCII");
    f->headers[f->n_headers++] = "Accept: application/json";
    if (token.len)
        f->headers[f->n_headers++] =
            arena_format(&k->request, "Authorization: Bearer %.*s", SPAN_ARG(token));
    f->skip_verify = jsonr_get_bool(k->settings, "insecure-skip-tls-verify");
    return true;
}

struct kube_api *kube_api_open(const char *kubeconfig, const char *context, struct arena *arena)
{
    json_t *settings =
        kubeconfig ? kubeconfig_settings(kubeconfig, context, arena) : pod_settings(context, arena);
    if (!settings)
        return NULL;
    const char *slash = kubeconfig ? strrchr(kubeconfig, '/') : NULL;
    struct kube_api *k = ARENA_NEW(arena, struct kube_api);
    k->settings = settings;
    k->folder =
        slash ? arena_text(arena, span_of(kubeconfig, (size_t)(slash + 1 - kubeconfig))) : "";
    k->lock = monitor_open();
    CHECK(k->lock != NULL);
    alloc_heap(&k->wiping);
    alloc_heap(&k->body_heap);
    alloc_heap(&k->backlog_heap);
    k->wiping.wipes = true;
    arena_open(&k->request, &k->wiping);
    buf_open(&k->body, &k->body_heap);
    buf_open(&k->backlog, &k->backlog_heap);
    const char *why = fetch_allows(jsonr_get_string(settings, "server"))
                          ? fetch_load()
                          : "the API server's address must be https://HOST, or http:// on loopback";
    if (why)
        cli_error(EXIT_USAGE, "sync: %s", why);
    if (!why && load_credentials(k))
        return k;
    kube_api_close(k);
    return NULL;
}

void kube_api_close(struct kube_api *k)
{
    json_decref(k->settings);
    monitor_close(k->lock);
    arena_close(&k->request);
    buf_close(&k->body);
    buf_close(&k->backlog);
}

/* ---- requests ---- */

static void on_body(struct fetch *f)
{
    struct kube_api *k = (struct kube_api *)f;
    monitor_enter(k->lock);
    while (k->backlog.len > BACKLOG_BYTES && !atomic_load(&k->stop))
        monitor_wait(k->lock, loop_clock_us() + WAIT_US);
    buf_span(&k->backlog, buf_all(f->body));
    monitor_wake(k->lock);
    monitor_leave(k->lock);
    buf_reset(f->body);
}

static void run_request(void *context)
{
    struct kube_api *k = context;
    k->err = fetch_do(&k->fetch);
    monitor_enter(k->lock);
    k->running = false;
    monitor_wake(k->lock);
    monitor_leave(k->lock);
}

void kube_api_begin(struct kube_api *k, const char *path, int64_t timeout_ms)
{
    struct span server = jsonr_get_text(k->settings, "server");
    server.len -= server.data[server.len - 1] == '/';
    arena_reset(&k->request);
    buf_reset(&k->backlog);
    atomic_store(&k->stop, false);
    k->err = ERR_IO;
    k->fetch = (struct fetch){ .url = arena_format(&k->request, "%.*s%s", SPAN_ARG(server), path),
                               .stop = &k->stop,
                               .timeout_ms = timeout_ms,
                               .bytes_max = ERROR_BYTES_MAX,
                               .body = &k->body,
                               .on_body = on_body,
                               .why = "the credentials cannot be read" };
    k->running = load_credentials(k);
    k->thread = k->running ? monitor_start(run_request, k) : NULL;
    CHECK(k->thread || !k->running);
}

bool kube_api_read(struct kube_api *k, struct buf *body)
{
    monitor_enter(k->lock);
    if (k->running && !k->backlog.len)
        monitor_wait(k->lock, loop_clock_us() + WAIT_US);
    bool running = k->running;
    buf_span(body, buf_all(&k->backlog));
    buf_reset(&k->backlog);
    monitor_wake(k->lock);
    monitor_leave(k->lock);
    return running;
}

void kube_api_end(struct kube_api *k, struct kube_result *out)
{
    char why[JSONR_WHY_MAX];
    json_t *answer = NULL;
    atomic_store(&k->stop, true);
    if (k->thread)
        monitor_join(k->thread);
    *out = (struct kube_result){ .status = k->err == ERR_OK ? k->fetch.status : 0,
                                 .retry_after_s = k->fetch.retry_after_s };
    if (out->status && jsonr_read(buf_all(&k->body), &answer, why) == ERR_OK)
        snprintf(out->why, sizeof(out->why), "status %d: %s", out->status,
                 jsonr_get_string(answer, "message"));
    else if (out->status)
        snprintf(out->why, sizeof(out->why), "status %d", out->status);
    else
        snprintf(out->why, sizeof(out->why), "%s", k->fetch.why);
    json_decref(answer);
}
