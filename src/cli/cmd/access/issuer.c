/* `confman issuer`: the systems whose tokens can act as keys of projects. */
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "wire/text/text.h"

static void issuer_cells(struct table *t, const json_t *issuer)
{
    table_add_cell(t, "%s",
                   jsonr_get_bool(issuer, "has_fixed_keys") ? "fixed"
                   : jsonr_get_bool(issuer, "has_token")    ? "fetched with a token"
                                                            : "fetched");
}

static void print_issuers(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "URL", "\t%s", .field = "url" },
        { "AUDIENCE", "\t%s", .field = "audience" },
        { "KEYS", .pipe = "\t%s" },
        { "ERROR", "\t%s", .field = "error", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "issuers"), issuer_cells);
}

static int put_file(const struct options *o, struct jsonw *w, const char *option, const char *field)
{
    const char *path = option_text(o, option);
    struct buf bytes;
    if (!path)
        return EXIT_DONE;
    buf_open(&bytes, &cli_heap);
    int status = door_file(path, &bytes);
    struct span text = text_without_mark(buf_all(&bytes));
    while (text.len && text.data[text.len - 1] <= ' ')
        text.len--;
    if (status == EXIT_DONE && (!text.len || !utf8_valid(text)))
        status = cli_error(EXIT_USAGE, "--%s: %s is empty, or is not UTF-8", option, path);
    if (status == EXIT_DONE)
        jsonw_put_text(w, field, text);
    buf_close_wiped(&bytes);
    return status;
}

static int write_issuer(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    jsonw_put_string(&w, "url", o->args[2]);
    jsonw_put_string_if_set(&w, "audience", option_text(o, "audience"));
    jsonw_put_string_if_set(&w, "keys_url", option_text(o, "keys-url"));
    int status = put_file(o, &w, "ca-file", "ca");
    if (status == EXIT_DONE)
        status = put_file(o, &w, "keys-token-file", "token");
    if (status == EXIT_DONE)
        status = put_file(o, &w, "keys-file", "keys");
    jsonw_object_end(&w);
    return status;
}

/* ---- confman issuer ---- */

static const struct cli_option opt_audience = {
    "audience", OPTION_TEXT, "NAME",
    .text = "tokens need the audience NAME/PROJECT (default: confman)"
};
static const struct cli_option opt_ca_file = { "ca-file", OPTION_TEXT, "FILE",
                                               .text =
                                                   "the CA of the issuer's TLS certificate (PEM)" };
static const struct cli_option opt_keys_url = {
    "keys-url", OPTION_TEXT, "URL",
    .text = "fetch its keys from here (default: the address in its discovery document)"
};
static const struct cli_option opt_keys_token_file = {
    "keys-token-file", OPTION_TEXT, "FILE",
    .text = "a token to fetch its keys with, which is stored; - is standard input"
};
static const struct cli_option opt_keys_file = {
    "keys-file", OPTION_TEXT, "FILE", .text = "its keys as a JWKS, so that nothing is fetched",
    .excludes = "ca-file keys-url keys-token-file"
};

static const struct cli_verb issuer_verbs[] = {
    { "add NAME URL", VERB_WRITES, .method = "PUT", .path = "/v1/issuers/$1",
      .prepare = write_issuer,
      .says = "registered issuer {name}; its tokens need the audience {audience}/PROJECT",
      .text = "register an issuer, or replace all its settings; only root may. URL is the claim "
              "iss of its tokens",
      .options = { &opt_audience, &opt_ca_file, &opt_keys_url, &opt_keys_token_file,
                   &opt_keys_file },
      .would = "register issuer $1" },
    { "list", VERB_READS, .method = "GET", .path = "/v1/issuers", .print = print_issuers,
      .text = "list the issuers" },
    { "remove NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/issuers/$1", .says = "OK",
      .text = "remove an issuer, and so revoke its tokens; only root may",
      .would = "remove issuer $1, and end the access of its tokens" },
    { 0 },
};

const struct cli_command issuer_command = {
    .name = "issuer",
    .group = GROUP_ACCESS,
    .summary = "accept the tokens of Kubernetes, CI or a cloud",
    .text = "an issuer signs tokens for workloads, such as pods or CI jobs. Once root has "
            "registered it, an owner binds a workload to a key with confman project key add "
            "--issuer --subject, and no secret needs to be stored",
    .example = "confman issuer add github https://token.actions.githubusercontent.com",
    .verbs = issuer_verbs,
};
