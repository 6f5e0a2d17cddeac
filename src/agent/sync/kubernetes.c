/* `confman sync kubernetes`: lists and watches EndpointSlices, and registers their ready endpoints.
 *
 * Kubernetes copies a Service's labels to its slices, so one selector on the slices chooses the
 * Services. The set changes only by a complete list, or by an event of the watch that continues it
 * ("Kubernetes API Concepts": efficient detection of changes, retrieving large result sets).
 *
 * A watch that the server ends is resumed at the last version or bookmark. Any failure leads to a
 * new list, and not only an expired version (410): the API server may come back with a restored
 * database, and would then wait silently for a version that it has not reached.
 *
 * A dual-stack pod becomes two instances. Their metadata has each named port as port-NAME, and
 * kubernetes-namespace, kubernetes-service and kubernetes-pod. */
#include <poll.h>
#include <stdio.h>
#include "agent/sync/kube_api.h"
#include "agent/sync/sync.h"
#include "base/format.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

#define PORT_LABEL "confman/port"

enum {
    PAGE_SLICES = 100,
    LIST_MS = 60000,
    /* The server ends each watch after this time, so one that lasts longer has lost its server. The
     * server sends a bookmark shortly before the end. */
    WATCH_S = 50,
    WATCH_MS = (WATCH_S + 10) * 1000,
    WORKING_WATCH_MS = 4000,
    PAUSE_STEP_MS = 100,
    NAMED_PORTS_MAX = 32, /* in an instance's metadata */
    VERSION_MAX = 128,
    CAUSE_BYTES = 24, /* of a message; the rest may differ for the same cause */
};

struct follower {
    const struct options *options;
    struct kube_api *api;
    struct sync *sync;
    struct arena scratch;
    struct buf in;
    const char *pattern;
    json_t *slices;             /* maps "NAMESPACE/NAME" to an array of the slice's instances */
    char version[VERSION_MAX];  /* where the next watch starts; empty if a list is needed */
    struct kube_result result;  /* of the last request */
    char reported[CAUSE_BYTES]; /* the beginning of the last reported failure */
    int exit_status;
};

/* ---- from slices to instances ---- */

/* Returns NULL if the pattern has any other placeholder. */
static const char *expand(const char *pattern, const char *service, const char *ns,
                          struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    for (struct span rest = span_text(pattern); rest.len;) {
        bool is_service = span_starts(rest, SPAN("{service}"));
        if (is_service || span_starts(rest, SPAN("{namespace}"))) {
            buf_text(&b, is_service ? service : ns);
            span_cut(&rest, '}');
        } else {
            buf_u8(&b, rest.data[0]);
            rest = span_from(rest, 1);
        }
    }
    const char *name = arena_take_text(arena, &b);
    return strpbrk(name, "{}") ? NULL : name;
}

/* Returns the port with the given name, or -1. Without a name it returns the lowest, or 0: a slice
 * does not keep the order of the Service's ports. Adds the named ports to the metadata. */
static int choose_port(const json_t *ports, const char *wanted, json_t *metadata,
                       struct arena *arena)
{
    int chosen = wanted[0] ? -1 : 0;
    for (size_t i = 0; i < json_array_size(ports); i++) {
        const char *name = jsonr_get_string(json_array_get(ports, i), "name");
        int port = (int)jsonr_get_integer(json_array_get(ports, i), "port");
        if (wanted[0] ? strcmp(name, wanted) == 0 : port && (!chosen || port < chosen))
            chosen = port;
        if (name[0] && i < NAMED_PORTS_MAX)
            json_object_set_new(metadata, arena_format(arena, "port-%s", name),
                                json_sprintf("%d", port));
    }
    return chosen;
}

static json_t *slice_instances(struct follower *f, const json_t *slice)
{
    const json_t *meta = json_object_get(slice, "metadata");
    const json_t *labels = json_object_get(meta, "labels");
    const json_t *endpoints = json_object_get(slice, "endpoints");
    const char *ns = jsonr_get_string(meta, "namespace");
    const char *service = jsonr_get_string(labels, "kubernetes.io/service-name");
    const char *port_name = jsonr_get_string(labels, PORT_LABEL);
    const char *name = expand(f->pattern, service, ns, &f->scratch);
    json_t *instances = json_array();
    json_t *shared =
        json_pack("{s:s,s:s}", "kubernetes-namespace", ns, "kubernetes-service", service);
    int port = choose_port(json_object_get(slice, "ports"), port_name, shared, &f->scratch);
    if (port < 0 && json_array_size(endpoints))
        cli_error(EXIT_DONE,
                  "sync: endpoints of %s/%s are left out, because they have no port named %s; "
                  "correct the label " PORT_LABEL,
                  ns, service, port_name);
    for (size_t i = 0; service[0] && port >= 0 && i < json_array_size(endpoints); i++) {
        const json_t *e = json_array_get(endpoints, i);
        /* Further addresses have no defined meaning, and an unknown condition counts as ready. */
        const char *host = json_string_value(json_array_get(json_object_get(e, "addresses"), 0));
        if (!host || json_is_false(json_object_get(json_object_get(e, "conditions"), "ready")))
            continue;
        json_t *metadata = json_copy(shared), *target = json_object_get(e, "targetRef");
        if (span_is(jsonr_get_text(target, "kind"), "Pod"))
            json_object_set(metadata, "kubernetes-pod", json_object_get(target, "name"));
        const char *id = arena_format(&f->scratch, "%s:%s:%d", ns, host, port);
        json_array_append_new(instances,
                              json_pack("{s:s,s:s,s:s,s:i,s:s,s:o}", "service", name, "id", id,
                                        "host", host, "port", port, "zone",
                                        jsonr_get_string(e, "zone"), "metadata", metadata));
    }
    json_decref(shared);
    return instances;
}

static void store_slice(struct follower *f, json_t *slices, const json_t *slice, bool deleted)
{
    const json_t *meta = json_object_get(slice, "metadata");
    const char *key = arena_format(&f->scratch, "%s/%s", jsonr_get_string(meta, "namespace"),
                                   jsonr_get_string(meta, "name"));
    if (deleted)
        json_object_del(slices, key);
    else
        json_object_set_new(slices, key, slice_instances(f, slice));
    arena_reset(&f->scratch);
}

static void publish(struct follower *f)
{
    json_t *all = json_array(), *instances;
    const char *key;
    json_object_foreach(f->slices, key, instances) json_array_extend(all, instances);
    sync_set(f->sync, all);
    sync_confirm(f->sync);
}

/* ---- requests ---- */

/* Lets the registry catch up. Returns false if the process must end. */
static bool step(struct follower *f)
{
    if (!f->exit_status && !process_stop_was_requested() && sync_step(f->sync) == SYNC_DENIED)
        f->exit_status = EXIT_REFUSED;
    return !f->exit_status && !process_stop_was_requested();
}

static const char *selector_of(const struct options *o)
{
    return option_text_or(o, "selector", "confman/sync=true");
}

static void open_path(const struct follower *f, struct buf *path)
{
    const char *ns = option_text(f->options, "from-namespace");
    buf_open(path, &cli_heap);
    buf_format(path, "/apis/discovery.k8s.io/v1/%s%s%sendpointslices", ns ? "namespaces/" : "",
               ns ? ns : "", ns ? "/" : "");
    path_query(path, "labelSelector", selector_of(f->options));
}

static void begin(struct follower *f, struct buf *path, int64_t timeout_ms)
{
    buf_reset(&f->in);
    kube_api_begin(f->api, arena_take_text(&f->scratch, path), timeout_ms);
    arena_reset(&f->scratch);
}

static void fail(struct kube_result *r, int status, const char *why)
{
    *r = (struct kube_result){ .status = status };
    snprintf(r->why, sizeof(r->why), "%s", why);
}

static const char *version_of(const json_t *object)
{
    return jsonr_get_string(json_object_get(object, "metadata"), "resourceVersion");
}

/* Returns NULL on failure. */
static json_t *read_page(struct follower *f, const char *token)
{
    char why[JSONR_WHY_MAX];
    struct buf path;
    json_t *page = NULL;
    open_path(f, &path);
    path_number(&path, "limit", PAGE_SLICES);
    path_query(&path, "continue", token[0] ? token : NULL);
    begin(f, &path, LIST_MS);
    while (kube_api_read(f->api, &f->in) && f->in.len <= JSONR_FILE_BYTES_MAX && step(f))
        continue;
    kube_api_end(f->api, &f->result);
    if (f->result.status != 200)
        return NULL;
    if (jsonr_parse_file_contents(buf_all(&f->in), false, &page, why) == ERR_OK &&
        span_is(jsonr_get_text(page, "kind"), "EndpointSliceList") && version_of(page)[0])
        return page;
    fail(&f->result, 0, "the response is not a list of EndpointSlices");
    json_decref(page);
    return NULL;
}

static void list(struct follower *f)
{
    json_t *slices = json_object(), *page = read_page(f, "");
    while (page) {
        const json_t *items = json_object_get(page, "items");
        const char *token = jsonr_get_string(json_object_get(page, "metadata"), "continue");
        for (size_t i = 0; i < json_array_size(items); i++)
            store_slice(f, slices, json_array_get(items, i), false);
        if (!token[0])
            break;
        json_t *next = read_page(f, token);
        json_decref(page);
        page = next;
    }
    if (page) {
        snprintf(f->version, sizeof(f->version), "%s", version_of(page));
        json_decref(f->slices);
        f->slices = json_incref(slices);
        publish(f);
        printf("following %zu EndpointSlices that match \"%s\"\n", json_object_size(slices),
               selector_of(f->options));
        fflush(stdout);
        f->reported[0] = 0;
    }
    json_decref(slices);
    json_decref(page);
}

/* Returns true if the event has changed a slice. An error goes to *error. */
static bool take_event(struct follower *f, struct span line, struct kube_result *error)
{
    char why[JSONR_WHY_MAX];
    json_t *event = NULL;
    bool parsed = jsonr_parse_file_contents(line, false, &event, why) == ERR_OK;
    const json_t *object = json_object_get(event, "object");
    struct span type = jsonr_get_text(event, "type");
    bool changes = span_is(type, "ADDED") || span_is(type, "MODIFIED") || span_is(type, "DELETED");
    if (span_is(type, "ERROR"))
        fail(error, jsonr_get_integer(object, "code") == 410 ? 410 : 500,
             jsonr_get_string(object, "message"));
    else if (!parsed || !version_of(object)[0] || !(changes || span_is(type, "BOOKMARK")))
        fail(error, 0, "an event of the watch cannot be read");
    else
        snprintf(f->version, sizeof(f->version), "%s", version_of(object));
    changes = changes && error->status == 200;
    if (changes)
        store_slice(f, f->slices, object, span_is(type, "DELETED"));
    json_decref(event);
    return changes;
}

/* Applies the complete lines that have arrived. */
static void take_events(struct follower *f, struct kube_result *error)
{
    struct span rest = buf_all(&f->in);
    bool changed = false;
    while (error->status == 200 && rest.len && memchr(rest.data, '\n', rest.len))
        changed |= take_event(f, span_cut(&rest, '\n'), error);
    if (rest.len > JSONR_FILE_BYTES_MAX)
        fail(error, 0, "an event of the watch is too large");
    if (rest.len < f->in.len)
        buf_consume(&f->in, f->in.len - rest.len);
    if (changed)
        publish(f);
}

static void watch(struct follower *f)
{
    struct kube_result error = { .status = 200 };
    struct buf path;
    open_path(f, &path);
    buf_text(&path, "&watch=true&allowWatchBookmarks=true");
    path_query(&path, "resourceVersion", f->version);
    path_number(&path, "timeoutSeconds", WATCH_S);
    begin(f, &path, WATCH_MS);
    for (bool more = true; more;) {
        more = kube_api_read(f->api, &f->in);
        take_events(f, &error);
        more = step(f) && more && error.status == 200;
    }
    kube_api_end(f->api, &f->result);
    if (error.status != 200)
        f->result = error;
    if (f->result.status == 200)
        sync_confirm(f->sync);
    if (f->result.status != 200 && f->result.status != 429)
        f->version[0] = 0;
}

/* Only a malformed request is final. A server that is starting may answer 401 or 403. */
static void report(struct follower *f)
{
    const struct kube_result *r = &f->result;
    if (r->status == 400 && !f->slices)
        f->exit_status = cli_error(EXIT_USAGE, "sync: Kubernetes: %s; check --selector", r->why);
    else if (r->status != 200 && r->status != 410 && strncmp(r->why, f->reported, CAUSE_BYTES) != 0)
        cli_error(EXIT_DONE, "sync: Kubernetes: %s; the instances stay as they are", r->why);
    memcpy(f->reported, r->why, CAUSE_BYTES);
}

static void back_off(struct follower *f, int failures)
{
    struct fetch last = { .status = f->result.status, .retry_after_s = f->result.retry_after_s };
    int64_t until_ms = loop_lasting_ms() + fetch_retry_policy(&last, failures).pause_ms;
    while (step(f) && loop_lasting_ms() < until_ms)
        poll(NULL, 0, PAUSE_STEP_MS);
}

static void follow(struct follower *f)
{
    int failures = 0;
    while (step(f)) {
        if (!f->version[0])
            list(f);
        /* Only a watch that lasts shows that the server works, so only that resets the delay. */
        int64_t began_ms = loop_lasting_ms();
        if (f->version[0] && step(f))
            watch(f);
        if (!step(f))
            return;
        report(f);
        if (loop_lasting_ms() - began_ms > WORKING_WATCH_MS)
            failures = 0;
        else
            back_off(f, failures++);
    }
}

int sync_run_kubernetes(const struct options *o, struct arena *arena)
{
    const char *ns = option_text(o, "from-namespace");
    struct follower f = { .options = o };
    f.pattern = option_text_or(o, "service-name", ns ? "{service}" : "{service}-{namespace}");
    if (!strstr(f.pattern, "{service}") || !expand(f.pattern, "", "", arena) ||
        !utf8_valid(span_text(f.pattern)))
        return cli_error(EXIT_USAGE, "--service-name must contain {service}, and may contain "
                                     "{namespace}; there are no other placeholders");
    if (ns && (!ns[0] || ns[strspn(ns, "abcdefghijklmnopqrstuvwxyz0123456789-")]))
        return cli_error(EXIT_USAGE, "--from-namespace takes the name of one namespace; for "
                                     "several, leave it out and label the Services");
    f.sync = sync_open(o, o->args[1], option_text(o, "ns"));
    if (!f.sync)
        return EXIT_USAGE;
    f.api = kube_api_open(option_text(o, "kubeconfig"), option_text(o, "kube-context"), arena);
    if (f.api) {
        arena_open(&f.scratch, &cli_heap);
        buf_open(&f.in, &cli_heap);
        process_catch_stop();
        follow(&f);
        json_decref(f.slices);
        buf_close(&f.in);
        arena_close(&f.scratch);
        kube_api_close(f.api);
    }
    sync_close(f.sync);
    return f.api ? f.exit_status : EXIT_USAGE;
}
