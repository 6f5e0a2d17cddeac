/* `confman service`: registers and looks up service instances. */
#include <string.h>
#include "agent/sidecar/sidecar.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/short_names.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "cli/request.h"
#include "cli/table.h"

/* ---- request bodies ---- */

static int metadata(const struct options *o, struct jsonw *w)
{
    if (option_list(o, "metadata")->n)
        jsonw_put_object(w, "metadata");
    for (int i = 0; i < option_list(o, "metadata")->n; i++) {
        const char *one = option_list(o, "metadata")->items[i], *equals = strchr(one, '=');
        if (!equals || equals == one)
            return cli_error(EXIT_USAGE, "service: --metadata requires NAME=VALUE, not \"%s\"",
                             one);
        int length = (int)(equals - one);
        for (int k = 0; k < i; k++)
            if (strncmp(option_list(o, "metadata")->items[k], one, (size_t)length + 1) == 0)
                return cli_error(EXIT_USAGE,
                                 "service: --metadata %.*s is given twice; give each name once",
                                 length, one);
        jsonw_key(w, span_of(one, (size_t)length));
        jsonw_text(w, span_text(equals + 1));
    }
    if (option_list(o, "metadata")->n)
        jsonw_object_end(w);
    return EXIT_DONE;
}

/* Builds the body for arguments such as "web 10.0.0.5:8080". An IPv6 address is written in
 * brackets. Without a host, the server uses the caller's address. */
static int write_instance(const struct options *o, struct jsonw *w)
{
    const char *place = o->args[2], *colon = strrchr(place, ':');
    const char *port = colon ? colon + 1 : place;
    struct span host = span_of(place, colon ? (size_t)(colon - place) : 0);
    int64_t number;
    if (host.len > 1 && host.data[0] == '[' && host.data[host.len - 1] == ']')
        host = span_of(host.data + 1, host.len - 2);
    if (!options_number(port, &number))
        return cli_error(EXIT_USAGE, "service register: requires [HOST:]PORT, not \"%s\"", place);
    jsonw_put_string_if_set(w, "service", o->args[1]);
    jsonw_put_text_if_set(w, "host", host);
    jsonw_put_number(w, "port", number);
    jsonw_put_string_if_set(w, "ns", option_text_if_declared(o, "ns"));
    jsonw_put_string_if_set(w, "id", option_text(o, "id"));
    jsonw_put_string_if_set(w, "zone", option_text(o, "zone"));
    if (option_text_if_declared(o, "tags")) {
        jsonw_name(w, "tags");
        cli_words(w, option_text_if_declared(o, "tags"));
    }
    /* Without --ttl, send 0 (no TTL check), because this command sends no heartbeats. */
    jsonw_name(w, "ttl_s");
    jsonw_number(w, option_number(o, "ttl"));
    return metadata(o, w);
}

static int register_body(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    int status = write_instance(o, &w);
    jsonw_object_end(&w);
    return status;
}

static int maintenance_body(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    bool on = strcmp(o->args[2], "on") == 0;
    if (!on && strcmp(o->args[2], "off") != 0)
        return cli_error(EXIT_USAGE, "service maintenance: requires on or off, not \"%s\"",
                         o->args[2]);
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    jsonw_put_string(&w, "instance_id", o->args[1]);
    jsonw_put_bool(&w, "on", on);
    jsonw_put_string_if_set(&w, "reason", option_text(o, "reason"));
    jsonw_object_end(&w);
    return EXIT_DONE;
}

/* ---- printing responses ---- */

static void print_cell(const char *value)
{
    write_name(span_text(value));
}

static void count_cells(struct table *t, const json_t *service)
{
    static const char *const counts[] = { "instances", "passing", "warning", "critical",
                                          "maintenance" };
    for (size_t i = 0; i < sizeof(counts) / sizeof(counts[0]); i++) {
        struct buf *cell = table_add_cell_buffer(t);
        if (jsonr_get_integer(service, counts[i]))
            buf_format(cell, "%lld", jsonr_get_integer(service, counts[i]));
    }
}

static void print_names(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "INSTANCES", "\t%s instances", .optional = true },
        { "PASSING", "\t%s passing", .optional = true },
        { "WARNING", "\t%s warning", .optional = true },
        { "CRITICAL", "\t%s critical", .optional = true },
        { "MAINTENANCE", "\t%s maintenance", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, answer, count_cells);
}

void cli_print_service_instance(const json_t *instance)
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

static void address_cell(struct table *t, const json_t *instance)
{
    const char *host = jsonr_get_string(instance, "host");
    table_add_cell(t, strchr(host, ':') ? "[%s]:%lld" : "%s:%lld", host,
                   jsonr_get_integer(instance, "port"));
}

static void print_instances(const json_t *answer)
{
    static const struct column columns[] = {
        { "ADDRESS", .pipe = "%s" },
        { "HEALTH", "\t%s", .field = "health" },
        { "ID", "\t%s", .field = "id" },
        { "NOTICE", "\t%s", .field = "notice", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, answer, address_cell);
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

/* ---- verbs ---- */

static int add_tags(const struct options *o, struct cli_request *r)
{
    for (struct span rest = span_text(option_text_or(o, "tags", "")); rest.len;)
        path_query(&r->path, "tag", arena_text(r->arena, span_cut(&rest, ',')));
    return EXIT_DONE;
}

/* With a name, the verb lists the instances of that service instead of the services. */
static int prepare_list(const struct options *o, struct cli_request *r)
{
    if (o->n_args > 1) {
        buf_reset(&r->path);
        buf_text(&r->path, "/v1/services/");
        path_add(&r->path, o->args[1], "");
        path_query(&r->path, "health", option_flag(o, "any") ? "any" : NULL);
        path_query(&r->path, "ns", option_text(o, "ns"));
        path_query(&r->path, "region", option_text(o, "region"));
    }
    return add_tags(o, r);
}

static int run_list(const struct options *o, struct arena *arena)
{
    json_t *answer;
    bool named = o->n_args > 1;
    int status = request_ask(o, arena, &answer);
    bool empty = status == EXIT_DONE && !json_array_size(answer);
    if (answer)
        (named ? print_instances : print_names)(answer);
    if (empty && named && json_is_array(answer))
        status = cli_error(EXIT_REFUSED,
                           "no instance of %s is available; see confman service explain %s",
                           o->args[1], o->args[1]);
    else if (empty && !named)
        cli_explain_empty_result(o, "no service found; check --ns");
    json_decref(answer);
    return status;
}

static int run_explain(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_ask(o, arena, &answer);
    if (status == EXIT_DONE && !json_array_size(answer))
        cli_explain_empty_result(o, "no instance is registered; see confman service list");
    json_decref(answer);
    return status;
}

/* ---- confman service ---- */

static const struct cli_option opt_instances_of = {
    "environment", OPTION_TEXT, "NAME",
    .text = "in a project: use the namespace of this environment"
};
static const struct cli_option opt_id = {
    "id", OPTION_TEXT, "ID",
    .text = "the instance's ID on its host (default: derived from service, host and port)"
};
static const struct cli_option opt_metadata = { "metadata", OPTION_LIST, "NAME=VALUE",
                                                .text = "metadata for callers" };
static const struct cli_option opt_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "mark the instance critical after this long without a heartbeat (default: no "
            "heartbeats needed)"
};
static const struct cli_option opt_list_tags = { "tags", OPTION_TEXT, "TAG,...",
                                                 .text = "only instances that have these tags" };
static const struct cli_option opt_any = { "any", OPTION_FLAG,
                                           .text = "include unavailable instances" };
static const struct cli_option opt_region = {
    "region", OPTION_TEXT, "NAME", .text = "list the instances in this region; * for all regions"
};
static const struct cli_option opt_reason = { "reason", OPTION_TEXT, "TEXT",
                                              .text = "the reason for the maintenance" };
static const struct cli_option opt_service = { "service", OPTION_TEXT, "NAME",
                                               .text = "the name of the program's service" };
static const struct cli_option opt_port = {
    "port", OPTION_NUMBER, "N",
    .text = "the program's port on 127.0.0.1 (default: none, for a program that only calls others)"
};
static const struct cli_option opt_host = {
    "host", OPTION_TEXT, "IP",
    .text = "the address to register (default: this machine's address, as the server sees it)"
};
static const struct cli_option opt_upstream = {
    "upstream", OPTION_LIST, "SERVICE[=IP:PORT]",
    .text = "a service that the program calls, and its local address (default: a free port)"
};
static const struct cli_option opt_mesh_port = { "mesh-port", OPTION_NUMBER, "N",
                                                 .text = "the port for mutual TLS (default: a "
                                                         "free one)" };
static const struct cli_option opt_only_mesh = {
    "only-mesh", OPTION_FLAG,
    .text = "register only the mutual TLS port, not the program's own port"
};
static const struct cli_option opt_health = {
    "health", OPTION_TEXT, "/PATH",
    .text = "a health check path that must return 2xx (default: a "
            "TCP check)"
};
static const struct cli_option opt_status = { "status", OPTION_TEXT, "HOST:PORT",
                                              .text = "serve /ready and /metrics at this address" };
static const struct cli_option opt_envoy = { "envoy", OPTION_TEXT, "PATH",
                                             .text = "the Envoy binary (default: envoy)" };
static const struct cli_option opt_otlp = { "otlp", OPTION_TEXT, "HOST:PORT",
                                            .text = "send traces to this OTLP/gRPC collector" };
static const struct cli_option opt_access_log = { "access-log", OPTION_TEXT, "FILE",
                                                  .text = "log each request as a line of JSON" };
static const struct cli_option opt_dir = {
    "dir", OPTION_TEXT, "DIR",
    .text = "the directory for the service's key and state (default: "
            "~/.local/state/confman/mesh/...)"
};
static const struct cli_option opt_join_file = {
    "join-file", OPTION_TEXT, "FILE",
    .text = "read the join token from this file (CONFMAN_MESH_JOIN)"
};
static const struct cli_option opt_exec = {
    "exec", OPTION_TEXT, "COMMAND",
    .text = "a shell command to run whenever the certificate files change"
};
static const struct cli_option opt_once = { "once", OPTION_FLAG,
                                            .text = "get or renew the certificate, and exit" };

static const struct cli_verb service_verbs[] = {
    { "register NAME [HOST:]PORT", VERB_WRITES, .names = { .kind = NAMES_SERVICE },
      .method = "POST", .path = "/v1/register", .prepare = register_body, .says = "{instance_id}",
      .text = "register an instance; prints its ID",
      .options = { &opt_instances_of, &opt_ns, &opt_id, &opt_zone, &opt_tags, &opt_metadata,
                   &opt_ttl },
      .would = "register an instance of $1 at $2" },
    { "list [NAME]", VERB_READS, run_list, .names = { .kind = NAMES_SERVICE }, .method = "GET",
      .path = "/v1/services?counts=true&ns&region", .prepare = prepare_list,
      .text = "list services, or the available instances of one service",
      .options = { &opt_instances_of, &opt_ns, &opt_list_tags, &opt_any, &opt_region } },
    { "watch NAME", VERB_READS, cli_run_service_watch_command, .names = { .kind = NAMES_SERVICE },
      .text = "print instances as they are added and removed",
      .options = { &opt_instances_of, &opt_ns } },
    { "explain NAME", VERB_READS, run_explain, .names = { .kind = NAMES_SERVICE }, .method = "GET",
      .path = "/v1/services/$1:explain?ns&region", .prepare = add_tags, .print = print_reasons,
      .text = "show why each instance is available or not",
      .options = { &opt_instances_of, &opt_ns, &opt_list_tags, &opt_region } },
    { "maintenance ID on|off", VERB_WRITES, .method = "PUT", .path = "/v1/maintenance",
      .prepare = maintenance_body, .says = "OK",
      .text = "exclude an instance from discovery, or include it again", .options = { &opt_reason },
      .would = "turn maintenance $2 for instance $1" },
    { "heartbeat ID", VERB_WRITES, .method = "POST", .path = "/v1/heartbeat",
      .body = "{instance_id=$1}", .says = "OK", .text = "send a heartbeat for an instance",
      .would = "send a heartbeat for instance $1" },
    { "deregister ID", VERB_WRITES, .method = "POST", .path = "/v1/deregister",
      .body = "{instance_id=$1}", .says = "OK", .text = "remove an instance",
      .would = "deregister instance $1" },
    { "sidecar [-- COMMAND...]", VERB_WRITES, run_sidecar,
      .text = "run a program in the mesh, behind Envoy",
      .options = { &opt_service, &opt_ns, &opt_id, &opt_zone, &opt_tags, &opt_metadata, &opt_port,
                   &opt_host, &opt_upstream, &opt_mesh_port, &opt_only_mesh, &opt_health,
                   &opt_status, &opt_envoy, &opt_otlp, &opt_access_log, &opt_dir,
                   &opt_join_file } },
    { "certificate", VERB_WRITES, sidecar_run_certificate_command,
      .text = "write a service's certificate and a gRPC bootstrap file to --dir, and keep the "
              "certificate renewed",
      .options = { &opt_service, &opt_ns, &opt_zone, &opt_dir, &opt_join_file, &opt_exec,
                   &opt_once } },
    { 0 },
};

const struct cli_command service_command = {
    .name = "service",
    .group = GROUP_FEATURES,
    .summary = "register and find instances of services",
    .text = "register and discover the instances of services. confman service list NAME shows the "
            "available instances. An instance in maintenance is excluded from discovery until "
            "maintenance is turned off",
    .example = "confman service register web 10.0.0.5:8080 --tags v2",
    .verbs = service_verbs,
};
