/* `confman project key`: the keys of a project's applications and pipelines. */
#include "cli/cmd/access/project_key.h"
#include "base/text.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/config/own_environment.h"
#include "cli/message.h"
#include "cli/table.h"

static void key_cells(struct table *t, const json_t *key)
{
    table_add_list_cell(t, json_object_get(key, "holders"));
    table_add_list_cell(t, json_object_get(key, "origins"));
}

void project_print_keys(const json_t *project)
{
    static const struct column columns[] = {
        { "KEY", "%s", .field = "name" },
        { "ROLE", "\t%s", .field = "role" },
        { "ENVIRONMENT", "\t%s", .field = "environment", .kind = COLUMN_ENVIRONMENT,
          .otherwise = "-" },
        { "CREATED", "\t%s", .field = "created_at_ms", .kind = COLUMN_TIME },
        { "EXPIRES", "\t%s", .field = "expires_at_ms", .kind = COLUMN_TIME, .otherwise = "never" },
        { "SEEN BY", .pipe = "\t%s", .otherwise = "-" },
        { "ORIGINS", .pipe = "\t%s", .optional = true },
        { "ISSUER", "\t%s", .field = "issuer", .optional = true },
        { "SUBJECT", "\t%s", .field = "subject", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(project, "keys"), key_cells);
}

void project_print_new_key(const json_t *key)
{
    if (json_object_get(key, "subject")) {
        print_template("tokens for {subject} with the audience {audience} act as the key {name}\n",
                       key);
        return;
    }
    print_template("{key}\n", key);
    cli_print_missing_secrets(key);
    if (!terminal_stdout_is_tty())
        return;
    if (span_is(jsonr_get_text(key, "role"), "public"))
        puts("The key is shown only once. It is safe in a web page or an app, and evaluates the "
             "flags\nthat you mark with confman flag set NAME --public.");
    else
        puts("The key is shown only once. Programs read it from CONFMAN_TOKEN.");
}

static void put_origins(const struct options *o, struct jsonw *w)
{
    const struct option_list *given = option_list(o, "origin");
    jsonw_put_array(w, "origins");
    for (int i = 0; i < given->n; i++)
        for (struct span rest = span_text(given->items[i]); rest.len;)
            jsonw_text(w, span_cut(&rest, ','));
    jsonw_array_end(w);
}

int project_write_origins(const struct options *o, struct cli_request *r)
{
    struct jsonw w;
    if (!option_given(o, "origin") && !option_flag(o, "no-origins"))
        return cli_error(EXIT_USAGE, "project key set: give --origin URL, or --no-origins");
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    put_origins(o, &w);
    jsonw_object_end(&w);
    return EXIT_DONE;
}

int project_write_new_key(const struct options *o, struct cli_request *r)
{
    static const char *const binding[] = { "issuer", "subject", NULL };
    struct jsonw w;
    if (!option_flag(o, "ci") && !option_given(o, "environment"))
        return cli_error(EXIT_USAGE, "project key add: give --environment NAME for an "
                                     "application's key, or --ci for a pipeline's");
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "environment", option_text(o, "environment"));
    jsonw_put_string_if_set(&w, "role",
                            option_flag(o, "ci")       ? "ci"
                            : option_flag(o, "public") ? "public"
                                                       : NULL);
    if (option_given(o, "origin"))
        put_origins(o, &w);
    for (const char *const *name = binding; *name; name++)
        if (option_given(o, *name)) /* An empty value must be refused, and not yield a secret. */
            jsonw_put_string(&w, *name, option_text(o, *name));
    jsonw_put_string_if_set(&w, "name", option_text(o, "name"));
    jsonw_put_number_if_set(&w, "ttl_s", option_number(o, "ttl"));
    jsonw_object_end(&w);
    return EXIT_DONE;
}

const struct cli_option opt_key_environment = { "environment", OPTION_TEXT, "NAME",
                                                .text =
                                                    "a key for the application in this environment",
                                                .excludes = "ci" };
const struct cli_option opt_key_ci = {
    "ci", OPTION_FLAG, .text = "a key for a pipeline, which plans, applies and proposes"
};
const struct cli_option opt_key_public = {
    "public", OPTION_FLAG,
    .text = "a key for browsers and phones, which only evaluates the environment's public flags",
    .excludes = "ci"
};
const struct cli_option opt_key_origin = {
    "origin", OPTION_LIST, "URL",
    .text = "a site whose pages may use the public key, such as https://shop.example; repeat it "
            "for several. Phones need none"
};
const struct cli_option opt_key_no_origins = { "no-origins", OPTION_FLAG,
                                               .text = "allow no web page", .excludes = "origin" };
const struct cli_option opt_key_issuer = {
    "issuer", OPTION_TEXT, "NAME",
    .text = "create no secret, but accept this issuer's tokens for --subject; see confman issuer"
};
const struct cli_option opt_key_subject = {
    "subject", OPTION_TEXT, "SUBJECT",
    .text = "the claim sub of those tokens, such as system:serviceaccount:shop:web"
};
const struct cli_option opt_key_name = {
    "name", OPTION_TEXT, "NAME",
    .text = "the key's name (default: its environment, public-ENVIRONMENT, or ci)"
};
const struct cli_option opt_key_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "how long the key is valid; 0 is forever (default: forever, and for rotate the "
            "lifetime of the previous key)",
    .sends_zero = true
};
const struct cli_option opt_key_grace = { "grace", OPTION_SECONDS, "DURATION",
                                          .text = "how long the old key stays valid (default: 0)" };
