/* `confman pki`: the CAs that issue certificates to projects, and their grants. */
#include "base/lifetime.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/text/text.h"

static void print_cas(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "KIND", "\t%s", .field = "kind" },
        { "EXPIRES", "\t%s", .field = "expires", .kind = COLUMN_TIME, .otherwise = "-" },
        { "SUBJECT", "\t%s", .field = "subject", .otherwise = "-" },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "cas"), NULL);
}

static void print_grant(const json_t *grant)
{
    static const char *const lists[] = { "names", "ips" };
    print_template("grant    {project} in {environment}:", grant);
    for (size_t k = 0; k < sizeof(lists) / sizeof(*lists); k++) {
        const json_t *list = json_object_get(grant, lists[k]);
        for (size_t i = 0; i < json_array_size(list); i++) {
            putchar(' ');
            write_name(jsonr_string_to_span(json_array_get(list, i)));
        }
    }
    fputs(jsonr_get_bool(grant, "wildcards") ? ", with wildcards" : "", stdout);
    printf("; for %s, at most %s\n", lifetime_format(jsonr_get_integer(grant, "ttl_s")).text,
           lifetime_format(jsonr_get_integer(grant, "max_ttl_s")).text);
}

static void print_csr(const json_t *ca)
{
    write_bytes(jsonr_get_text(ca, "csr"));
    cli_error(EXIT_DONE, "have this request signed, then run confman pki import %s FILE",
              jsonr_get_string(ca, "name"));
}

/* A signing request is the only PEM in the output, so that openssl can read it from there. */
static void print_ca(const json_t *ca)
{
    const json_t *former = json_object_get(ca, "former"), *grants = json_object_get(ca, "grants");
    print_template("name     {name}\nkind     {kind}\n", ca);
    if (json_object_get(ca, "subject"))
        print_template("subject  {subject}\nexpires  {expires}\n", ca);
    for (size_t i = 0; i < json_array_size(former); i++)
        print_template("former   {subject}, until {expires}\n", json_array_get(former, i));
    for (size_t i = 0; i < json_array_size(grants); i++)
        print_grant(json_array_get(grants, i));
    if (json_object_get(ca, "csr"))
        print_csr(ca);
    if (json_object_get(ca, "warning"))
        cli_error(EXIT_DONE, "warning: %s", jsonr_get_string(ca, "warning"));
}

static void print_new_key(const json_t *ca)
{
    (json_object_get(ca, "csr") ? print_csr : print_ca)(ca);
}

static int put_file(struct jsonw *w, const char *field, const char *path)
{
    struct buf bytes;
    buf_open(&bytes, &cli_heap);
    int status = door_file(path, &bytes);
    if (status == EXIT_DONE && (!bytes.len || !utf8_valid(buf_all(&bytes))))
        status = cli_error(EXIT_USAGE, "pki import: %s is empty or binary; give a PEM file", path);
    if (status == EXIT_DONE)
        jsonw_put_text(w, field, buf_all(&bytes));
    buf_close_wiped(&bytes);
    return status;
}

static int write_import(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    int status = put_file(&w, "certificate", o->args[2]);
    if (status == EXIT_DONE && option_text(o, "key-file"))
        status = put_file(&w, "key", option_text(o, "key-file"));
    if (option_flag(o, "replace"))
        jsonw_put_bool(&w, "replace", true);
    jsonw_object_end(&w);
    return status;
}

/* Adds to the row's body what no option supplies. */
static void add_field(struct cli_request *r, const char *name, struct span json)
{
    r->body.len--;
    buf_format(&r->body, "%s\"%s\":%.*s}", r->body.len > 1 ? "," : "", name, SPAN_ARG(json));
}

static int add_replace(const struct options *o, struct cli_request *r)
{
    (void)o;
    add_field(r, "replace", SPAN("true"));
    return EXIT_DONE;
}

static int add_project(const struct options *o, struct cli_request *r)
{
    struct buf name;
    struct jsonw w;
    if (!o->project || !option_text(o, "environment"))
        return cli_error(EXIT_USAGE,
                         "pki %s: a grant is for one environment of a project; give --project and "
                         "-e",
                         o->args[0]);
    if (!r->body.len) {
        path_query(&r->path, "project", o->project);
        return EXIT_DONE;
    }
    buf_open(&name, &cli_heap);
    jsonw_open(&w, &name);
    jsonw_text(&w, span_text(o->project));
    add_field(r, "project", arena_take(r->arena, &name));
    return EXIT_DONE;
}

/* ---- confman pki ---- */

static const struct cli_option opt_kind = {
    "kind", OPTION_TEXT, "root|intermediate",
    .text = "an intermediate prints a request for your own CA to sign (default: root, or the kind "
            "of the CA that is replaced)"
};
static const struct cli_option opt_common_name = { "common-name", OPTION_TEXT, "TEXT",
                                                   .text = "the name in the CA's certificate" };
static const struct cli_option opt_key_type = { "key-type", OPTION_TEXT, "ec|rsa|ed25519",
                                                .text = "the type of the CA's key (default: ec)" };
static const struct cli_option opt_key_bits = {
    "key-bits", OPTION_NUMBER, "N", .text = "the key's size (default: 256 for ec, 2048 for rsa)",
    .sends_zero = true
};
static const struct cli_option opt_root_ttl = { "ttl", OPTION_SECONDS, "DURATION",
                                                .text =
                                                    "the lifetime of a root (default: 10 years)",
                                                .sends_zero = true };
static const struct cli_option opt_key_file = {
    "key-file", OPTION_TEXT, "FILE",
    .text = "the CA's key in PEM, without a password; - is standard input"
};
static const struct cli_option opt_replace = {
    "replace", OPTION_FLAG, .text = "make it the successor of the CA that has this name"
};
static const struct cli_option opt_replace_force = {
    "force", OPTION_FLAG, .text = "go on although clients need the new root, which they have"
};
static const struct cli_option opt_remove_force = {
    "force", OPTION_FLAG, .text = "remove the CA even if it has certificates that are still valid"
};
static const struct cli_option opt_grant_environment = { "environment", OPTION_TEXT, "NAME",
                                                         .text = "the project's environment" };
static const struct cli_option opt_names = {
    "names", OPTION_TEXT, "NAME,...",
    .text = "host names, URIs and e-mail addresses; *.example.com permits all names below it"
};
static const struct cli_option opt_ips = { "ips", OPTION_TEXT, "CIDR,...",
                                           .text = "IP addresses and ranges" };
static const struct cli_option opt_wildcards = { "wildcards", OPTION_FLAG,
                                                 .text = "also permit wildcard certificates" };
static const struct cli_option opt_default_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "the lifetime of a certificate that asks for none (default: 7d)", .sends_zero = true
};
static const struct cli_option opt_max_ttl = {
    "max-ttl", OPTION_SECONDS, "DURATION",
    .text = "the longest lifetime of a certificate (default: 90d)", .sends_zero = true
};

#define NEW_KEY                                                                                    \
    .method = "PUT", .print = print_new_key, .patient = true,                                      \
    .body = "{kind, common_name, key_type, key_bits, ttl_s=--ttl}"
#define KEY_OPTIONS &opt_kind, &opt_common_name, &opt_key_type, &opt_key_bits, &opt_root_ttl

static const struct cli_verb pki_verbs[] = {
    { "create NAME", VERB_WRITES, NEW_KEY, .path = "/v1/pki/$1",
      .text = "create a CA with a new key", .options = { KEY_OPTIONS }, .would = "create CA $1" },
    { "import NAME FILE", VERB_WRITES, .method = "PUT", .path = "/v1/pki/$1?force",
      .prepare = write_import, .print = print_ca,
      .text = "import a CA with --key-file, or else complete an intermediate. FILE has its "
              "certificate and those of its issuers up to the root, in PEM",
      .options = { &opt_key_file, &opt_replace, &opt_replace_force },
      .would = "import the certificate of CA $1" },
    { "replace NAME", VERB_WRITES, NEW_KEY, .path = "/v1/pki/$1?force", .prepare = add_replace,
      .options = { KEY_OPTIONS, &opt_replace_force },
      .text = "give a CA a new key; its certificates stay valid, and confman run renews them",
      .would = "give CA $1 a new key" },
    { "list", VERB_READS, .method = "GET", .path = "/v1/pki", .print = print_cas,
      .text = "list the CAs" },
    { "show NAME", VERB_READS, .method = "GET", .path = "/v1/pki/$1", .print = print_ca,
      .text = "show a CA and its grants" },
    { "remove NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/pki/$1?force", .says = "OK",
      .text = "remove a CA with its keys, grants and records", .options = { &opt_remove_force },
      .would = "remove CA $1 with its keys, grants and records" },
    { "allow NAME", VERB_WRITES, .method = "POST", .path = "/v1/pki/$1/grants",
      .body = "{environment, names, ips, wildcards, ttl_s=--ttl, max_ttl_s=--max-ttl}",
      .prepare = add_project, .print = print_grant, .names = { .kind = NAMES_FULL },
      .text = "permit names to a project in one environment, in place of its earlier grant",
      .options = { &opt_grant_environment, &opt_names, &opt_ips, &opt_wildcards, &opt_default_ttl,
                   &opt_max_ttl },
      .would = "set a grant of CA $1" },
    { "disallow NAME", VERB_WRITES, .method = "DELETE", .path = "/v1/pki/$1/grants?environment",
      .prepare = add_project, .says = "OK", .names = { .kind = NAMES_FULL },
      .text = "remove a grant; its certificates stay valid, but cannot be renewed",
      .options = { &opt_grant_environment }, .would = "remove a grant of CA $1" },
    { 0 },
};

const struct cli_command pki_command = {
    .name = "pki",
    .group = GROUP_FEATURES,
    .summary = "manage the CAs that issue certificates to projects",
    .text = "root creates or imports a CA, and permits names to each project and environment. An "
            "application's key can then get certificates for those names, with confman run "
            "--certificate or confman certificate. The cluster's own CA is confman ca",
    .example = "confman pki allow internal --project shop -e prod --names '*.shop.svc'",
    .verbs = pki_verbs,
};
