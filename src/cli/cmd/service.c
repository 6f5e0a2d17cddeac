/* `confman service`: registers and looks up service instances. */
#include <string.h>
#include "cli/cli_int.h"

/* ---- request bodies ---- */

static int metadata(const struct options *o, struct jsonw *w)
{
    if (o->metadata.n)
        jsonw_put_object(w, "metadata");
    for (int i = 0; i < o->metadata.n; i++) {
        const char *one = o->metadata.items[i], *equals = strchr(one, '=');
        if (!equals || equals == one)
            return cli_complain(EXIT_USAGE, "service: --metadata wants NAME=VALUE, not \"%s\"",
                                one);
        jsonw_key(w, span_of(one, (size_t)(equals - one)));
        jsonw_text(w, span_text(equals + 1));
    }
    if (o->metadata.n)
        jsonw_object_end(w);
    return EXIT_DONE;
}

/* Builds the body for arguments such as "web 10.0.0.5:8080". An IPv6 address is written in
 * brackets. Without a host, the server uses the caller's address. */
static int register_body(const struct options *o, struct jsonw *w)
{
    const char *place = o->args[2], *colon = strrchr(place, ':');
    const char *port = colon ? colon + 1 : place;
    struct span host = span_of(place, colon ? (size_t)(colon - place) : 0);
    int64_t number;
    if (host.len > 1 && host.data[0] == '[' && host.data[host.len - 1] == ']')
        host = span_of(host.data + 1, host.len - 2);
    if (!options_number(port, &number))
        return cli_complain(EXIT_USAGE, "service register: wants [HOST:]PORT, not \"%s\"", place);
    jsonw_put_string_if_set(w, "service", o->args[1]);
    jsonw_put_text_if_set(w, "host", host);
    jsonw_put_number(w, "port", number);
    jsonw_put_string_if_set(w, "ns", o->ns);
    jsonw_put_string_if_set(w, "id", o->service_id);
    jsonw_put_string_if_set(w, "zone", o->zone);
    if (o->tags) {
        jsonw_name(w, "tags");
        cli_words(w, o->tags);
    }
    jsonw_name(w, "ttl_s"); /* 0 unless --ttl is given, because this command sends no heartbeats */
    jsonw_number(w, o->ttl);
    return metadata(o, w);
}

static int deregister_body(const struct options *o, struct jsonw *w)
{
    jsonw_put_string_if_set(w, "instance_id", o->args[1]);
    return EXIT_DONE;
}

static int maintenance_body(const struct options *o, struct jsonw *w)
{
    bool on = strcmp(o->args[2], "on") == 0;
    if (!on && strcmp(o->args[2], "off") != 0)
        return cli_complain(EXIT_USAGE, "service maintenance: wants on or off, not \"%s\"",
                            o->args[2]);
    jsonw_put_string_if_set(w, "instance_id", o->args[1]);
    jsonw_put_bool(w, "on", on);
    jsonw_put_string_if_set(w, "reason", o->reason);
    return EXIT_DONE;
}

/* ---- printing responses ---- */

static void print_cell(const char *value)
{
    write_name(span_text(value));
}

static void print_names(const json_t *answer)
{
    static const char *const columns[] = { "instances", "passing", "warning", "critical",
                                           "maintenance" };
    json_t *item;
    size_t i;
    json_array_foreach(answer, i, item)
    {
        print_cell(jsonr_get_string(item, "name"));
        for (size_t k = 0; k < sizeof(columns) / sizeof(columns[0]); k++) {
            json_int_t n = jsonr_get_integer(item, columns[k]);
            if (n)
                printf("\t%lld %s", (long long)n, columns[k]);
        }
        putchar('\n');
    }
}

void service_print(const json_t *instance)
{
    const char *host = jsonr_get_string(instance, "host");
    bool v6 = strchr(host, ':') != NULL;
    fputs(v6 ? "[" : "", stdout);
    print_cell(host);
    printf("%s:%lld\t%s\t", v6 ? "]" : "", jsonr_get_integer(instance, "port"),
           jsonr_get_string(instance, "health"));
    const char *notice = jsonr_get_string(instance, "notice");
    if (notice[0]) {
        print_cell(jsonr_get_string(instance, "id"));
        putchar('\t');
    }
    print_name(span_text(notice[0] ? notice : jsonr_get_string(instance, "id")));
}

static void print_instances(const json_t *answer)
{
    json_t *item;
    size_t i;
    json_array_foreach(answer, i, item)
    {
        service_print(item);
    }
}

/* Prints the history of an instance's checks, oldest first. */
static void print_check_history(const json_t *changes)
{
    json_t *item;
    size_t i;
    json_array_foreach(changes, i, item)
    {
        printf("\t%s\t", jsonr_get_string(item, "since"));
        print_cell(jsonr_get_string(item, "check"));
        printf("\t%s\t", jsonr_get_string(item, "status"));
        print_name(span_text(jsonr_get_string(item, "output")));
    }
}

static void print_reasons(const json_t *answer)
{
    json_t *item;
    size_t i;
    json_array_foreach(answer, i, item)
    {
        print_cell(jsonr_get_string(item, "id"));
        putchar('\t');
        print_name(span_text(jsonr_get_string(item, "why")));
        print_check_history(json_object_get(item, "changes"));
    }
}

static void print_registered(const json_t *answer)
{
    print_name(span_text(jsonr_get_string(answer, "instance_id")));
}

/* ---- verbs ---- */

static const struct verb {
    const char *name, *method, *path;
    int words; /* number of arguments, including the verb */
    int (*body)(const struct options *o, struct jsonw *w);
    void (*print)(const json_t *answer); /* if NULL, "OK" is printed */
} verbs[] = {
    { "register", "POST", "/v1/register", 3, register_body, print_registered },
    { "deregister", "POST", "/v1/deregister", 2, deregister_body, NULL },
    { "heartbeat", "POST", "/v1/heartbeat", 2, deregister_body, NULL },
    { "maintenance", "PUT", "/v1/maintenance", 3, maintenance_body, NULL },
    { "list", "GET", "/v1/services", 1, NULL, print_names },
    { "list", "GET", "/v1/services/", 2, NULL, print_instances },
    { "explain", "GET", "/v1/services/", 2, NULL, print_reasons },
};

static void build_path(const struct options *o, const struct verb *v, struct buf *path)
{
    buf_text(path, v->path);
    if (v->body)
        return;
    if (o->n_args == 2)
        path_add(path, o->args[1], "");
    if (v->print == print_reasons)
        buf_text(path, ":explain");
    if (v->print == print_names)
        path_query(path, "counts", "true");
    if (v->print == print_instances && o->any)
        path_query(path, "health", "any");
    path_query(path, "ns", o->ns);
    path_query(path, "region", o->region);
    for (const char *tag = o->tags; tag && *tag;) {
        char one[256];
        size_t n = strcspn(tag, ",");
        snprintf(one, sizeof(one), "%.*s", (int)n, tag);
        path_query(path, "tag", one);
        tag += n + (tag[n] == ',');
    }
}

static bool has_sidecar_options(const struct options *o)
{
    return o->service || o->port || o->host || o->upstream.n || o->mesh_port || o->only_mesh ||
           o->health || o->status || o->envoy || o->otlp || o->access_log || o->dir ||
           o->join_file || o->exec || o->once;
}

/* Runs the subcommands that keep running instead of sending one request: watch, sidecar and
 * certificate. */
static int run_long_verb(const struct options *o, struct arena *arena)
{
    if (strcmp(o->args[0], "watch") == 0 && o->n_args == 2)
        return service_watch(o, arena);
    if (strcmp(o->args[0], "sidecar") == 0 && o->n_args == 1)
        return run_sidecar(o, arena);
    if (strcmp(o->args[0], "certificate") == 0 && o->n_args == 1)
        return run_certificate(o, arena);
    return cli_usage(o);
}

int run_service(const struct options *o, struct arena *arena)
{
    const struct verb *v = verbs, *end = verbs + sizeof(verbs) / sizeof(verbs[0]);
    struct buf path, body;
    struct jsonw w;
    json_t *answer = NULL;
    while (v < end && (strcmp(v->name, o->args[0]) != 0 || o->n_args != v->words))
        v++;
    if (v == end)
        return run_long_verb(o, arena);
    if (has_sidecar_options(o))
        return cli_complain(EXIT_USAGE,
                            "service %s: an option belongs to sidecar or certificate; "
                            "see confman service %s --help",
                            v->name, v->name);
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    build_path(o, v, &path);
    int status = EXIT_DONE;
    if (v->body) {
        jsonw_open(&w, &body);
        jsonw_object(&w);
        status = v->body(o, &w);
        jsonw_object_end(&w);
    }
    if (status == EXIT_DONE)
        status = door_ask(o, v->method, &path, buf_all(&body), &answer);
    if (status == EXIT_DONE && answer && v->print)
        v->print(answer);
    else if (status == EXIT_DONE && !v->print && !o->json)
        puts("OK");
    if (status == EXIT_DONE && v->print == print_instances && json_is_array(answer) &&
        !json_array_size(answer))
        status = cli_complain(EXIT_REFUSED,
                              "no instance of %s can be called; see confman service "
                              "explain %s",
                              o->args[1], o->args[1]);
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    return status;
}
