/* `confman ca` and `confman join-token`: manage the cluster CA and the tokens for new members. */
#include <errno.h>
#include <sys/stat.h>
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/request.h"
#include "cli/table.h"
#include "cli/user_file.h"
#include "core/enroll/enroll.h"

const struct cli_option opt_ca_cert = {
    "ca-cert", OPTION_TEXT, "FILE",
    .text = "the certificate (PEM) of your own CA, instead of a generated one"
};
const struct cli_option opt_ca_key = {
    "ca-key", OPTION_TEXT, "FILE",
    .text = "the private key (PEM) of --ca-cert. The cluster stores this key"
};
const struct cli_option opt_token_uses = { "uses", OPTION_NUMBER, "N",
                                           .text = "how many machines can join with the token "
                                                   "(default: 1)" };
const struct cli_option opt_token_ttl = { "ttl", OPTION_SECONDS, "DURATION",
                                          .text = "how long the token is valid (default: 24h)" };

static const struct cli_option opt_token_region = {
    "region", OPTION_TEXT, "NAME",
    .text = "the machine starts a new region of this name, instead of joining this cluster"
};
static const struct cli_option opt_this_region = {
    "this-region", OPTION_TEXT, "NAME",
    .text = "with --region: the name of this cluster, if it is not a region yet"
};

/* ---- confman ca ---- */

static int put_file(struct jsonw *w, const char *name, const char *path)
{
    struct buf b;
    if (!path)
        return EXIT_DONE;
    buf_open(&b, &cli_heap);
    int status = door_file(path, &b);
    jsonw_put_text(w, name, buf_all(&b));
    buf_close_wiped(&b);
    return status;
}

int cli_build_ca_body(const struct options *o, struct arena *arena, struct span *body)
{
    struct buf b;
    struct jsonw w;
    if (option_given(o, "ca-cert") != option_given(o, "ca-key"))
        return cli_error(EXIT_USAGE, "--ca-cert and --ca-key must be given together");
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    int status = put_file(&w, "certificate", option_text(o, "ca-cert"));
    if (status == EXIT_DONE)
        status = put_file(&w, "key", option_text(o, "ca-key"));
    jsonw_object_end(&w);
    *body = arena_take(arena, &b);
    return status;
}

static void show_ca(const char *label, const json_t *ca)
{
    if (ca)
        printf("%-12s SHA-256 %s, expires %s\n", label, jsonr_get_string(ca, "fingerprint"),
               jsonr_get_string(ca, "expires_at"));
}

static void show_cas(const json_t *answer)
{
    const json_t *previous = json_object_get(answer, "previous_ca");
    show_ca("CA", json_object_get(answer, "ca"));
    show_ca("previous CA", previous);
    if (previous)
        puts("Both are trusted. Give your clients the file from confman ca export, and then run "
             "confman ca finish.");
}

static void show_status(const json_t *answer)
{
    static const struct column columns[] = {
        { "ID", "%-16s", .field = "id" },
        { "NAME", " %-16s", .field = "name", .otherwise = "-" },
        { "SIGNED BY", " %-9s", .field = "signed_by", .otherwise = "-" },
        { "EXPIRES", " %s", .field = "expires_at", .kind = COLUMN_TIME, .otherwise = "-" },
        { 0 },
    };
    static const struct column region_columns[] = {
        { "REGION", "%-16s", .field = "name" },
        { "CERTIFICATES", " %s", .field = "state", .otherwise = "unknown" },
        { 0 },
    };
    const json_t *regions = json_object_get(answer, "regions");
    show_cas(answer);
    table_print(columns, NULL, json_object_get(answer, "members"), NULL);
    if (regions) {
        puts("");
        table_print(region_columns, NULL, regions, NULL);
    }
    if (json_object_get(answer, "waits_for"))
        printf("\nThe rotation waits: %s\n", jsonr_get_string(answer, "waits_for"));
}

static void show_certificates(const json_t *answer)
{
    write_bytes(jsonr_get_text(answer, "certificates"));
}

static bool has_only_certificates(struct span start)
{
    static const char key[] = "PRIVATE KEY";
    return span_starts(start, SPAN("-----BEGIN CERTIFICATE-----")) &&
           !memmem(start.data, start.len, key, strlen(key));
}

/* Exports the CA certificates. The output file is replaced atomically, so it may be the same file
 * as --cacert. */
static int ca_export(const struct options *o, struct arena *arena)
{
    struct options anonymous = *o;
    json_t *answer;
    anonymous.token = ""; /* the route needs no login, so do not ask for a password */
    if (o->n_args == 1)
        return request_run(&anonymous, arena);
    int status =
        cli_confirm_file_overwrite(o, o->args[1], "a file of certificates", has_only_certificates);
    if (status != EXIT_DONE)
        return status;
    status = request_read(&anonymous, arena, &answer);
    if (status == EXIT_DONE &&
        (!cli_replace_file(o->args[1], jsonr_get_text(answer, "certificates")) ||
         chmod(o->args[1], 0644) != 0))
        status = cli_error(EXIT_REFUSED, "%s cannot be written: %s", o->args[1], strerror(errno));
    if (status == EXIT_DONE && o->json)
        puts("{\"done\":true}");
    json_decref(answer);
    return status;
}

static int write_new_ca(const struct options *o, struct cli_request *r)
{
    struct span body = SPAN_NONE;
    int status = cli_build_ca_body(o, r->arena, &body);
    buf_span(&r->body, body);
    return status;
}

static const struct cli_verb ca_verbs[] = {
    { "status", VERB_READS, .method = "GET", .path = "/v1/cluster/ca", .print = show_status,
      .text = "show the CA, and each member's certificate" },
    { "export [FILE]", VERB_READS, ca_export, .method = "GET", .path = "/v1/cluster/trust",
      .print = show_certificates, .confirms = true,
      .text = "print the CA certificates that clients should trust, or write them to a file" },
    { "rotate", VERB_WRITES, .method = "POST", .path = "/v1/cluster/ca/rotate",
      .prepare = write_new_ca, .print = show_cas,
      .text = "start to replace the CA; both CAs are trusted until you run ca finish",
      .options = { &opt_ca_cert, &opt_ca_key }, .would = "start to replace the cluster CA" },
    { "finish", VERB_DESTROYS, .method = "POST", .path = "/v1/cluster/ca/finish", .body = "{}",
      .print = show_cas, .text = "stop trusting the former CA",
      .would = "drop the former CA, so that clients which trust only it cannot connect" },
    { 0 },
};

const struct cli_command ca_command = {
    .name = "ca",
    .group = GROUP_OPERATIONS,
    .summary = "show and rotate the CA of the members",
    .text = "manage the cluster's certificate authority (CA), which confman init creates. The CA "
            "signs the members' certificates",
    .example = "confman ca export ca.pem",
    .verbs = ca_verbs,
};

/* ---- confman join-token ---- */

int cli_build_join_token_request_body(const struct options *o, struct arena *arena,
                                      struct span *body)
{
    int64_t uses = option_given(o, "uses") ? option_number(o, "uses") : 1;
    int64_t ttl_s = option_given(o, "ttl") ? option_number(o, "ttl") : ENROLL_TOKEN_TTL_S;
    const char *region = option_text_if_declared(o, "region");
    const char *own = option_text_if_declared(o, "this-region");
    struct buf b;
    struct jsonw w;
    if (uses < 1 || uses > ENROLL_USES_MAX)
        return cli_error(EXIT_USAGE, "--uses requires a number from 1 to %d", ENROLL_USES_MAX);
    if (ttl_s < 1 || ttl_s > ENROLL_TOKEN_TTL_MAX_S)
        return cli_error(EXIT_USAGE, "--ttl requires a duration from 1s to %dd",
                         ENROLL_TOKEN_TTL_MAX_S / 86400);
    if (own && !region)
        return cli_error(EXIT_USAGE, "--this-region needs --region NAME");
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_number(&w, "uses", uses);
    jsonw_put_number(&w, "ttl_s", ttl_s);
    if (region)
        jsonw_put_string(&w, "region", region);
    if (own)
        jsonw_put_string(&w, "this_region", own);
    jsonw_object_end(&w);
    *body = arena_take(arena, &b);
    return EXIT_DONE;
}

static int write_token_request(const struct options *o, struct cli_request *r)
{
    struct span body = SPAN_NONE;
    int status = cli_build_join_token_request_body(o, r->arena, &body);
    buf_span(&r->body, body);
    return status;
}

static void show_tokens(const json_t *answer)
{
    static const struct column columns[] = {
        { "ID", "%s", .field = "id" },
        { "STATE", " %-8s", .field = "state" },
        { "USED", " %s", .field = "used", .kind = COLUMN_NUMBER },
        { "USES", "/%s", .field = "uses", .kind = COLUMN_NUMBER },
        { "EXPIRES", " %s", .field = "expires_at", .kind = COLUMN_TIME },
        { "REGION", " %s", .field = "region", .optional = true },
        { "CREATED BY", " %s", .field = "created_by", .optional = true },
        { 0 },
    };
    size_t i;
    const json_t *one;
    table_print(columns, NULL, json_object_get(answer, "tokens"), NULL);
    fflush(stdout);
    json_array_foreach(json_object_get(answer, "unstarted"), i, one)
    {
        cli_error(EXIT_DONE, "%s (%s) has joined with token %s and has not started",
                  jsonr_get_string(one, "name"), jsonr_get_string(one, "peer"),
                  jsonr_get_string(one, "token_id"));
    }
}

static void show_revoked(const json_t *answer)
{
    long long withdrawn = jsonr_get_integer(answer, "withdrawn");
    printf("join token %s is revoked\n", jsonr_get_string(answer, "id"));
    if (withdrawn)
        printf("machines that joined with it and can no longer start: %lld\n", withdrawn);
}

static int check_token_id(const struct options *o, struct cli_request *r)
{
    const char *id = o->args[1];
    (void)r;
    if (strlen(id) != ENROLL_ID_DIGITS || id[strspn(id, "0123456789abcdef")])
        return cli_error(EXIT_USAGE,
                         "join-token revoke: requires an ID from confman join-token list");
    return EXIT_DONE;
}

static const struct cli_verb token_verbs[] = {
    { "create", VERB_WRITES, .method = "POST", .path = "/v1/cluster/tokens",
      .prepare = write_token_request, .says = "{token}",
      .text = "print a new token, which is shown only once",
      .options = { &opt_token_uses, &opt_token_ttl, &opt_token_region, &opt_this_region },
      .would = "create a join token" },
    { "list", VERB_READS, .method = "GET", .path = "/v1/cluster/tokens", .print = show_tokens,
      .text =
          "list the tokens, and the machines that have joined but have not started a server yet" },
    { "revoke ID", VERB_WRITES, .method = "DELETE", .path = "/v1/cluster/tokens/$1",
      .prepare = check_token_id, .print = show_revoked,
      .text = "revoke a token. If a machine has used the token but has not started its server "
              "yet, its join is cancelled",
      .would = "revoke join token $1" },
    { 0 },
};

const struct cli_command join_token_command = {
    .name = "join-token",
    .group = GROUP_OPERATIONS,
    .summary = "create, list and revoke tokens for confman join",
    .text =
        "manage the tokens that let machines join the cluster or start a new region. Anyone who "
        "has a token can get the seal key and all data, so protect a token like root's password",
    .example = "confman join-token create --uses 2 --ttl 1h",
    .verbs = token_verbs,
};
