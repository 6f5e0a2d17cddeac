/* `confman mesh`: manages the certificate authority, admits services, and explains why a call is
 * allowed or denied. */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "base/text.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static void show_each(const char *template, const json_t *object, const char *list)
{
    const json_t *all = json_object_get(object, list);
    for (size_t i = 0; i < json_array_size(all); i++)
        print_template(template, json_array_get(all, i));
}

static const struct column caller_columns[] = {
    { "FROM", "%s", .field = "from" },
    { "RESULT", "  %s", .field = "result" },
    { "COUNT", "  %s x", .field = "count", .optional = true },
    { "REQUEST", " %s", .optional = true },
    { 0 },
};

static void request_cell(struct table *t, const json_t *caller)
{
    if (json_object_get(caller, "count"))
        table_add_cell(t, "%s %s", jsonr_get_string(caller, "method"),
                       jsonr_get_string(caller, "path"));
}

static void show_config(const json_t *config)
{
    const json_t *routes = json_object_get(config, "routes");
    if (json_object_get(config, "invalid"))
        print_template("INVALID   {config} version {version} is not in force: {invalid}\n", config);
    if (jsonr_get_bool(config, "allows_all"))
        print_template("open      {config} allows every caller\n", config);
    for (size_t i = 0; i < json_array_size(routes); i++) {
        const json_t *route = json_array_get(routes, i), *to = json_object_get(route, "to");
        print_template("route     {service} ", config);
        print_template(json_object_size(json_object_get(route, "headers")) ? "{path} by headers:"
                                                                           : "{path}:",
                       route);
        for (size_t k = 0; k < json_array_size(to); k++) {
            const json_t *share = json_array_get(to, k);
            print_template(json_string_length(json_object_get(share, "subset")) ? " {subset}"
                                                                                : " {service}",
                           share);
            print_template(json_object_get(share, "healthy") ? " {percent}% ({healthy} healthy)"
                                                             : " {percent}%",
                           share);
        }
        putchar('\n');
    }
}

static void show_region(const json_t *region)
{
    static const char *const issuers[][2] = {
        { "own", "signs with its own issuer" },
        { "announced", "signs with the shared issuer until all sidecars know its own" },
        { "shared", "signs with the shared issuer" },
        { "needs_root_key",
          "needs an issuer: run confman mesh renew --local --root-key FILE there" },
    };
    const char *issuer = json_string_value(json_object_get(region, "issuer"));
    print_template("region    {region} ", region);
    for (size_t i = 0; issuer && i < sizeof(issuers) / sizeof(*issuers); i++)
        if (strcmp(issuer, issuers[i][0]) == 0)
            fputs(issuers[i][1], stdout);
    if (jsonr_get_integer(region, "revoked_locally"))
        print_template("; {revoked_locally} revoked there, not yet known in the home region",
                       region);
    puts(jsonr_get_bool(region, "behind") ? "; the rotation waits for it" : "");
}

static void show_status(const json_t *answer)
{
    const json_t *a = json_object_get(answer, "authority"),
                 *configs = json_object_get(answer, "configs");
    const json_t *waiting = json_object_get(a, "waiting_for"),
                 *regions = json_object_get(a, "regions");
    print_template(a ? "domain    {domain}; certificates last {ttl_s} s; {revoked} revoked\n"
                       "root      expires {root_expires_at}; its key is {root_key}\n"
                       "issuer    expires {issuer_expires_at}\n"
                     : "There is no certificate authority; confman mesh init creates one.\n",
                   a);
    for (size_t i = 0; i < json_array_size(regions); i++)
        show_region(json_array_get(regions, i));
    if (json_object_get(a, "next_step_at"))
        print_template("rotation  {step}; the next step is not before {next_step_at}\n", a);
    for (size_t i = 0; i < json_array_size(waiting); i++) {
        const json_t *id = json_array_get(waiting, i);
        fputs("waits for ", stdout);
        print_name(jsonr_string_to_span(id));
    }
    if (a)
        printf("callers   a service without an allow list %s all\n",
               jsonr_get_bool(answer, "denies_unlisted") ? "refuses" : "allows");
    show_each("calls     {from} -> {service}\n", answer, "dependencies");
    for (size_t i = 0; i < json_array_size(configs); i++)
        show_config(json_array_get(configs, i));
    show_each("DENIED    {from} is not allowed to read the service {service}\n", answer, "denied");
    show_each("REJECTED  {config} version {version} by {client}: {reason}\n", answer, "rejections");
}

static int show_callers(const struct options *o, struct arena *arena)
{
    struct mesh_name name;
    json_t *answer;
    if (!mesh_parse_service_name(span_text(o->args[1]), span_text(option_text_or(o, "ns", "")),
                                 arena, &name))
        return cli_error(EXIT_USAGE, "\"%s\" is not [NAMESPACE/]SERVICE", o->args[1]);
    int result = request_read(o, arena, &answer);
    json_t *all = json_object_get(answer, "callers"), *own = json_array();
    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *one = json_array_get(all, i);
        const char *service = json_string_value(json_object_get(one, "service"));
        if (!service || !span_is(mesh_format_namespaced_service_name("", name, arena), service))
            continue;
        json_array_append(own, one);
    }
    if (result == EXIT_DONE && o->json)
        door_print(own, false);
    else if (result == EXIT_DONE && !json_array_size(own))
        printf("No running sidecar of %.*s has seen a call.\n",
               SPAN_ARG(mesh_format_namespaced_service_name("", name, arena)));
    else if (result == EXIT_DONE)
        table_print(caller_columns, NULL, own, request_cell);
    json_decref(own);
    json_decref(answer);
    return result;
}

static void show_verdict(const json_t *v)
{
    if (!json_object_get(v, "config"))
        puts(jsonr_get_bool(v, "allowed")
                 ? "allowed: the service has no allow list; with authentication, that refuses all "
                   "callers"
                 : "refused: the service has no allow list; name its callers in the config "
                   "mesh/callers/NAMESPACE/SERVICE of the environment mesh");
    else if (json_object_get(v, "rule"))
        print_template("allowed by rule {rule} of {config}, version {version}\n", v);
    else
        print_template("refused: no rule of {config}, version {version}, matches\n", v);
}

static int explain(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int result = request_read(o, arena, &answer);
    const json_t *allow = json_object_get(answer, "allow"), *trial = json_object_get(answer, "try");
    if (result != EXIT_DONE)
        return result;
    if (o->json)
        door_print(answer, false);
    else
        show_verdict(allow);
    if (!o->json && json_object_get(trial, "config")) {
        fputs("try: ", stdout);
        show_verdict(trial);
    }
    result = jsonr_get_bool(allow, "allowed") ? EXIT_DONE : EXIT_REFUSED;
    json_decref(answer);
    return result;
}

/* ---- subcommands that change the mesh ---- */

static int write_body(const struct options *o, struct cli_request *r)
{
    struct span key = SPAN_NONE;
    if (option_text_if_declared(o, "root-key") &&
        sidecar_read_trimmed_file(option_text_if_declared(o, "root-key"), r->arena, &key) !=
            EXIT_DONE)
        return EXIT_USAGE;
    json_t *body = json_pack(
        "{s:s*,s:s*,s:s*,s:s*,s:s*,s:s*,s:s*,s:o*,s:o*,s:o*,s:o*,s:o*}",
        strcmp(o->args[0], "revoke") ? "service" : "serial", o->args[1], "ns",
        option_text_if_declared(o, "ns"), "domain", option_text_if_declared(o, "domain"),
        "environment", option_text_if_declared(o, "environment"), "configs",
        option_text_if_declared(o, "configs"), "secrets", option_text_if_declared(o, "secrets"),
        "root_key", key.data, "ttl_s",
        option_number_if_declared(o, "ttl") ? json_integer(option_number_if_declared(o, "ttl"))
                                            : NULL,
        "uses",
        option_number_if_declared(o, "uses") ? json_integer(option_number_if_declared(o, "uses"))
                                             : NULL,
        "export_root", option_text_if_declared(o, "root-key-out") ? json_true() : NULL, "force",
        option_flag_if_declared(o, "force") ? json_true() : NULL, "local",
        option_flag_if_declared(o, "local") ? json_true() : NULL);
    if (!body)
        return cli_error(EXIT_USAGE, "names must be UTF-8");
    jsonr_write(body, &r->body);
    json_decref(body);
    return EXIT_DONE;
}

static int save_root_key(const char *name, int fd, json_t *answer, int result)
{
    const char *key = json_string_value(json_object_get(answer, "root_key"));
    if (!key)
        unlink(name);
    else if (write(fd, key, strlen(key)) != (ssize_t)strlen(key))
        result = cli_error(
            EXIT_REFUSED,
            "%s: %s; the root's key is lost, so make another root with confman mesh rotate", name,
            strerror(errno));
    close(fd);
    json_object_del(answer, "root_key");
    return result;
}

/* Scripts get the JSON of these verbs without a final newline, so request_run does not fit. */
static int send_change(const struct options *o, struct arena *arena)
{
    const char *key_file = option_text_if_declared(o, "root-key-out");
    json_t *answer;
    int fd = key_file ? open(key_file, O_WRONLY | O_CREAT | O_EXCL | O_SYNC | O_CLOEXEC, 0600) : 0;
    if (fd < 0)
        return cli_error(EXIT_USAGE, "--root-key-out %s: %s", key_file, strerror(errno));
    int result = request_read(o, arena, &answer);
    if (key_file)
        result = save_root_key(key_file, fd, answer, result);
    if (result == EXIT_DONE && o->json) {
        door_print(answer, false);
    } else if (result == EXIT_DONE) {
        print_template(option_flag_if_declared(o, "local")
                           ? "Done in {region}; the change will replicate to the other regions."
                           : o->verb->says,
                       answer);
        putchar('\n');
    }
    json_decref(answer);
    return result;
}

/* ---- confman mesh ---- */

static const struct cli_option opt_domain = {
    "domain", OPTION_TEXT, "NAME",
    .text = "the trust domain (default: derived from the cluster's "
            "ID)"
};
static const struct cli_option opt_ttl = {
    "ttl", OPTION_SECONDS, "DURATION", .text = "the lifetime of service certificates (default: 24h)"
};
static const struct cli_option opt_root_key_out = {
    "root-key-out", OPTION_TEXT, "FILE",
    .text = "store the root CA's private key in this new file instead of the cluster"
};
static const struct cli_option opt_admit_ttl = {
    "ttl", OPTION_SECONDS, "DURATION", .text = "the lifetime of the join token (default: 10m)"
};
static const struct cli_option opt_uses = { "uses", OPTION_NUMBER, "N",
                                            .text = "how many instances can use the token "
                                                    "(default: 1)" };
static const struct cli_option opt_admit_environment = {
    "environment", OPTION_TEXT, "NAME",
    .text = "the environment whose configs the service may read (default: \"default\")"
};
static const struct cli_option opt_configs = { "configs", OPTION_TEXT, "PREFIX",
                                               .text = "the configs that the service may read "
                                                       "(default: SERVICE/)" };
static const struct cli_option opt_secrets = {
    "secrets", OPTION_TEXT, "NAMESPACE/PREFIX",
    .text = "the secrets that the service may read (default: secret/SERVICE/)"
};
static const struct cli_option opt_local = { "local", OPTION_FLAG,
                                             .text = "act in this region, without contacting "
                                                     "the home region" };
static const struct cli_option opt_rotate_force = {
    "force", OPTION_FLAG, .text = "start the next step of the rotation without waiting"
};
static const struct cli_option opt_renew_ttl = { "ttl", OPTION_SECONDS, "DURATION",
                                                 .text = "the lifetime of service certificates" };
static const struct cli_option opt_root_key = {
    "root-key", OPTION_TEXT, "FILE",
    .text = "the root CA's private key, if the cluster does not store it"
};

static const struct cli_verb mesh_verbs[] = {
    { "init", VERB_WRITES, send_change, .method = "POST", .path = "/v1/mesh/init",
      .prepare = write_body,
      .says = "The mesh's domain is {domain}. Next: confman mesh admit SERVICE",
      .text = "create the certificate authority",
      .options = { &opt_domain, &opt_ttl, &opt_root_key_out },
      .would = "create the certificate authority of the mesh" },
    { "status", VERB_READS, .method = "GET", .path = "/v1/mesh", .print = show_status,
      .text = "show the CA, dependencies, traffic splits and problems" },
    { "admit SERVICE", VERB_WRITES, send_change, .method = "POST", .path = "/v1/mesh/admit",
      .prepare = write_body, .says = "{token}",
      .text = "create a service's user and role; prints a join token",
      .options = { &opt_ns, &opt_admit_ttl, &opt_uses, &opt_admit_environment, &opt_configs,
                   &opt_secrets },
      .would = "admit service $1 to the mesh" },
    { "remove SERVICE", VERB_DESTROYS, send_change, .method = "POST", .path = "/v1/mesh/remove",
      .prepare = write_body, .says = "OK",
      .text = "delete a service's user, so that the service gets no more certificates",
      .options = { &opt_ns }, .would = "remove service $1 from the mesh, and delete its user" },
    { "explain FROM TO [METHOD [PATH]]", VERB_READS, explain, .method = "GET",
      .path = "/v1/mesh/explain?ns&from=$1&service=$2&method=$3&path=$4",
      .text = "show whether a call is allowed, and by which rule", .options = { &opt_ns } },
    { "callers SERVICE", VERB_READS, show_callers, .method = "GET", .path = "/v1/mesh",
      .text = "list a service's callers and refused calls. Also lists the calls that the rules in "
              "the field \"try\" would refuse",
      .options = { &opt_ns } },
    { "revoke SERIAL", VERB_DESTROYS, send_change, .method = "POST", .path = "/v1/mesh/revoke",
      .prepare = write_body, .says = "OK", .text = "revoke one certificate",
      .options = { &opt_local }, .would = "revoke certificate $1" },
    { "rotate", VERB_WRITES, send_change, .method = "POST", .path = "/v1/mesh/rotate",
      .prepare = write_body, .says = "Rotation: {step}. confman mesh status shows its progress.",
      .text = "replace the root certificate, in steps",
      .options = { &opt_root_key_out, &opt_rotate_force }, .would = "rotate the root certificate" },
    { "renew", VERB_WRITES, send_change, .method = "POST", .path = "/v1/mesh/renew",
      .prepare = write_body, .says = "Rotation: {step}. confman mesh status shows its progress.",
      .text = "replace the issuing certificate, in steps",
      .options = { &opt_renew_ttl, &opt_root_key, &opt_local },
      .would = "renew the issuing certificate" },
    { 0 },
};

const struct cli_command mesh_command = {
    .name = "mesh",
    .group = GROUP_FEATURES,
    .summary = "mutual TLS between services, and who may call whom",
    .text = "manage the service mesh: its certificate authority, its services, and the rules for "
            "calls between services. To run a program in the mesh, use confman service sidecar",
    .example = "confman mesh admit web --environment prod",
    .verbs = mesh_verbs,
};
