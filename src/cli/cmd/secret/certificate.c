/* `confman certificate`: a project's certificates. */
#include "agent/run/run.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/request.h"
#include "cli/table.h"

enum { SERVERS_SHOWN = 5 };

static void certificate_cells(struct table *t, const json_t *certificate)
{
    const char *client = jsonr_get_string(certificate, "client");
    const json_t *servers = json_object_get(certificate, "served_by");
    long long more = jsonr_get_integer(certificate, "served_count");
    table_add_cell(
        t, "%s",
        jsonr_get_string(certificate, json_object_get(certificate, "ca") ? "ca" : "issuer"));
    table_add_cell(t, "%s%s%s", client[0] ? client : jsonr_get_string(certificate, "user"),
                   client[0] ? " " : "", jsonr_get_string(certificate, "instance"));
    table_add_list_cell(t, json_object_get(certificate, "names"));
    struct buf *b = table_add_cell_buffer(t);
    buf_text(b, jsonr_get_bool(certificate, "outdated") ? "still " : "");
    for (size_t i = 0; i < json_array_size(servers) && i < SERVERS_SHOWN; i++, more--) {
        const json_t *server = json_array_get(servers, i);
        buf_format(b, "%s%s", i ? ", " : "", jsonr_get_string(server, "name"));
        if (json_object_get(server, "last_seen"))
            buf_format(b, " (last seen %s)", jsonr_get_string(server, "last_seen"));
    }
    if (more > 0)
        buf_format(b, " and %lld more", more);
}

static void print_certificates(const json_t *answer)
{
    static const struct column columns[] = {
        { "SERIAL", "%s", .field = "serial" },
        { "CA", .pipe = "\t%s" },
        { "PROJECT", "\t%s", .field = "project", .otherwise = "-" },
        { "ENVIRONMENT", "\t%s", .field = "environment", .otherwise = "-" },
        { "EXPIRES", "\t%s", .field = "expires", .kind = COLUMN_TIME },
        { "STATE", "\t%s", .field = "state" },
        { "HOLDER", .pipe = "\t%s" },
        { "NAMES", .pipe = "\t%s" },
        { "SERVED BY", .pipe = "\t%s", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "certificates"), certificate_cells);
    if (json_object_get(answer, "served_in"))
        cli_error(EXIT_DONE, "only those who serve a certificate in region %s are shown",
                  jsonr_get_string(answer, "served_in"));
}

static int add_project(const struct options *o, struct cli_request *r)
{
    path_query(&r->path, "project", o->project);
    return EXIT_DONE;
}

static int issue(const struct options *o, struct arena *arena)
{
    struct certificate_order order = { o->args[1], option_text(o, "ca"),
                                       option_number_or(o, "ttl", -1) };
    struct certificate_dir dir = { .path = option_text_or(o, "dir", "") };
    struct cli_request r;
    struct span key, body;
    json_t *answer = NULL;
    if (!dir.path[0])
        return cli_error(EXIT_USAGE, "certificate issue: give --dir, the folder for the files");
    const char *why = certificate_order_write(&order, arena, &key, &body);
    if (why)
        return cli_error(EXIT_USAGE, "certificate issue: %s", why);
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE && !dry_run_is_active())
        status = certificate_dir_open(&dir, arena);
    if (status == EXIT_DONE)
        status = door_read(o, o->verb->method, &r.path, body, &answer);
    if (status == EXIT_DONE)
        status = certificate_dir_write(&dir, key, answer, "", arena);
    if (status == EXIT_DONE && o->json) {
        door_print(answer, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        print_template("certificate {serial} of CA {ca} expires {expires}\n", answer);
        printf("wrote key.pem, cert.pem, both.pem and trust.pem in %s\n", dir.path);
    }
    json_decref(answer);
    request_close(&r);
    return status;
}

static int print_trust(const struct options *o, struct arena *arena)
{
    struct cli_request r;
    struct span pem;
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = door_text(o, "GET", &r.path, SPAN_NONE, arena, &pem);
    if (status == EXIT_DONE && o->json) {
        json_t *answer = json_pack("{so}", "trust", jsonr_new_string(pem));
        door_print(answer, false);
        putchar('\n');
        json_decref(answer);
    } else if (status == EXIT_DONE) {
        write_bytes(pem);
    }
    request_close(&r);
    return status;
}

/* ---- confman certificate ---- */

static const struct cli_option opt_dir = {
    "dir", OPTION_TEXT, "DIR", .text = "write key.pem, cert.pem, both.pem and trust.pem here"
};
static const struct cli_option opt_ttl = { "ttl", OPTION_SECONDS, "DURATION",
                                           .text = "the lifetime (default: that of the grant)" };
static const struct cli_option opt_ca = { "ca", OPTION_TEXT, "NAME",
                                          .text = "the CA, if several have a grant that fits" };
static const struct cli_option opt_its_environment = {
    "environment", OPTION_TEXT, "NAME", .text = "the project's environment (default: the key's)"
};

static const struct cli_verb certificate_verbs[] = {
    { "issue NAMES", VERB_WRITES, issue, .method = "POST", .path = "/v1/certificates?environment",
      .prepare = add_project, .names = { .kind = NAMES_FULL },
      .text = "make a key on this machine, and get a certificate for it. NAMES are host names, IP "
              "addresses, URIs or e-mail addresses, separated by commas",
      .options = { &opt_its_environment, &opt_dir, &opt_ttl, &opt_ca },
      .would = "issue a certificate for $1" },
    { "list", VERB_READS, .method = "GET", .path = "/v1/certificates?environment",
      .prepare = add_project, .print = print_certificates, .names = { .kind = NAMES_FULL },
      .text = "list the certificates, who has them, and who serves them",
      .options = { &opt_its_environment } },
    { "revoke SERIAL", VERB_DESTROYS, .method = "POST", .path = "/v1/certificates/$1/revoke",
      .says = "revoked certificate {serial}",
      .text = "revoke a certificate; confman run replaces it, and its key",
      .would = "revoke certificate $1" },
    { "trust CA", VERB_READS, print_trust, .method = "GET", .path = "/v1/pki/$1/trust",
      .anonymous = true, .text = "print the certificates that clients should trust, in PEM" },
    { "acme", VERB_READS, .method = "POST", .path = "/v1/certificates/acme?environment",
      .body = "{ca}", .prepare = add_project, .names = { .kind = NAMES_FULL },
      .says = "directory  {directory}\nkey ID     {key_id}\nHMAC key   {hmac_key}",
      .text = "print what an ACME client needs in order to act as this project's key; the HMAC key "
              "is a secret",
      .options = { &opt_its_environment, &opt_ca } },
    { 0 },
};

const struct cli_command certificate_command = {
    .name = "certificate",
    .group = GROUP_FEATURES,
    .summary = "get, list and revoke a project's certificates",
    .text =
        "get certificates for the names that root has permitted with confman pki allow. Whoever "
        "can read the project's secrets in an environment may get and revoke its certificates. "
        "To keep one renewed, use confman run --certificate",
    .example = "confman certificate issue api.shop.svc --project shop -e prod --dir tls",
    .verbs = certificate_verbs,
};
