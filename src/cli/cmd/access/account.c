/* `confman service-account`: programs with a key of ours, over the REST door. */
#include <string.h>
#include <time.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static void time_cell(struct table *t, const json_t *key, const char *name)
{
    const json_t *v = json_object_get(key, name);
    time_t at = (time_t)(json_integer_value(v) / 1000);
    struct tm tm;
    char text[32] = "never";
    if (v && gmtime_r(&at, &tm))
        strftime(text, sizeof(text), "%Y-%m-%dT%H:%M:%SZ", &tm);
    table_add_cell(t, "%s", text);
}

static void key_cells(struct table *t, const json_t *key)
{
    time_cell(t, key, "created_at_ms");
    time_cell(t, key, "expires_at_ms");
}

static const struct column account_columns[] = {
    { "NAME", "%-30s", .field = "name" },
    { "STATE", .pipe = " %-8s" },
    { "KEYS", .pipe = " %2s keys " },
    { "ROLES", " %s", .optional = true },
    { 0 },
};

static void account_cells(struct table *t, const json_t *a)
{
    table_add_cell(t, "%s", jsonr_get_bool(a, "disabled") ? "disabled" : "enabled");
    table_add_cell(t, "%zu", json_array_size(json_object_get(a, "keys")));
    table_add_list_cell(t, json_object_get(a, "roles"));
}

static void print_account(const json_t *a)
{
    static const struct column columns[] = {
        { "KEY", "  %-8s", .field = "id" },
        { "CREATED", "  %s", .kind = COLUMN_TIME },
        { "EXPIRES", "  %s", .kind = COLUMN_TIME },
        { 0 },
    };
    const json_t *keys = json_object_get(a, "keys");
    table_print_single_row(account_columns, a, account_cells);
    if (json_array_size(keys))
        table_print(columns, "  KEY       MADE                  ENDS", keys, key_cells);
}

static void print_accounts(const json_t *answer)
{
    table_print(account_columns, NULL, json_object_get(answer, "service_accounts"), account_cells);
}

/* *out: the account, or NULL if there is none. */
static int read_account(const struct options *o, const char *name, json_t **out)
{
    struct options quiet = *o;
    struct buf path;
    quiet.quiet = true;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/service-accounts/%s", name);
    int status = door_read_latest(&quiet, &path, out);
    buf_close(&path);
    if (status == EXIT_DONE || (status != EXIT_REFUSED && !*out))
        return status;
    if (jsonr_get_integer(*out, "status") == 404)
        status = EXIT_DONE;
    else
        cli_error(status, "service account %s cannot be read%s%s", name, *out ? ": " : "",
                  terminal_escape_single_line(jsonr_get_string(*out, "detail")));
    json_decref(*out);
    *out = NULL;
    return status;
}

/* A mistyped name must not pass for a disabled account. Only --roles shows the intent to create. */
static int disable_missing(const struct options *o, const char *name)
{
    if (option_text(o, "roles"))
        return cli_error(EXIT_DONE, "service account %s does not exist; creating it disabled",
                         name);
    return cli_error(EXIT_REFUSED,
                     "service account %s does not exist, so nothing was disabled; check the "
                     "name, or add --roles to create it disabled",
                     name);
}

/* Reads the account, and checks that --disabled names one that exists. */
static int check_account(const struct options *o, const char *name, json_t **stored)
{
    int status = read_account(o, name, stored);
    if (status != EXIT_DONE || *stored || !option_given(o, "disabled"))
        return status;
    if (option_flag(o, "disabled"))
        return disable_missing(o, name);
    if (option_text(o, "roles"))
        return EXIT_DONE;
    return cli_error(EXIT_REFUSED,
                     "service account %s does not exist, so nothing was enabled; check the name, "
                     "or add --roles to create it",
                     name);
}

/* Sends only the fields that options name, so that the others stay as they are. */
static void write_update(const struct options *o, struct buf *body)
{
    struct jsonw w;
    jsonw_open(&w, body);
    jsonw_object(&w);
    jsonw_put_bool(&w, "create", option_text(o, "roles") || !option_given(o, "disabled"));
    if (option_given(o, "disabled"))
        jsonw_put_bool(&w, "disabled", option_flag(o, "disabled"));
    if (option_text(o, "roles")) {
        jsonw_name(&w, "roles");
        cli_words(&w, option_text(o, "roles"));
    }
    jsonw_object_end(&w);
}

/* --roles replaces the account's roles. */
static void warn_of_removed_roles(const struct options *o, const json_t *stored,
                                  struct arena *arena)
{
    const json_t *roles = json_object_get(stored, "roles");
    char *given = arena_format(arena, "%s", option_text(o, "roles"));
    for (char *comma = given; (comma = strchr(comma, ',')) != NULL;)
        *comma = ' ';
    for (size_t i = 0; i < json_array_size(roles); i++) {
        const char *role = json_string_value(json_array_get(roles, i));
        if (role && !space_separated_list_contains(given, role))
            cli_error(EXIT_DONE, "warning: --roles replaces all roles, so this removes the role %s",
                      terminal_escape_single_line(role));
    }
}

static int run_set(const struct options *o, struct arena *arena)
{
    struct cli_request put;
    json_t *stored = NULL;
    int status = request_open(o, arena, &put);
    if (status == EXIT_DONE)
        status = check_account(o, o->args[1], &stored);
    cli_clear_session_token_unless_user_set(o);
    bool checked = status == EXIT_DONE;
    if (checked && dry_run_is_active() && option_text(o, "roles"))
        warn_of_removed_roles(o, stored, arena);
    if (checked) {
        write_update(o, &put.body);
        status = request_send(o, &put, NULL);
    }
    if (status == EXIT_DONE && option_text(o, "roles"))
        warn_of_removed_roles(o, stored, arena);
    json_decref(stored);
    request_close(&put);
    return status;
}

/* Names and ids are what the server takes: letters, digits and hyphens. */
static bool plain(const char *name)
{
    return *name && strlen(name) <= 60 &&
           strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-") ==
               strlen(name);
}

static int check_names(const struct options *o, struct cli_request *r)
{
    const char *const *names = &o->args[strcmp(o->args[0], "key") == 0 ? 2 : 1];
    (void)r;
    if (!plain(names[0]) || (names[1] && !plain(names[1])))
        return cli_error(EXIT_USAGE, "service-account: %s has 1 to 60 letters, digits and hyphens",
                         plain(names[0]) ? "a key ID" : "a name");
    cli_clear_session_token_unless_user_set(o);
    return EXIT_DONE;
}

/* ---- confman service-account ---- */

static const struct cli_option opt_roles = { "roles", OPTION_TEXT, "NAME,...",
                                             .text = "replace the account's roles with these" };
static const struct cli_option opt_disabled = {
    "disabled", OPTION_FLAG,
    .text = "refuse all keys of the account; --disabled=false enables the account again"
};
static const struct cli_option opt_key_ttl = {
    "key-ttl", OPTION_SECONDS, "DURATION",
    .text = "how long the key is valid; 0 is forever (default: forever, and for rotate the "
            "lifetime of the previous key)",
    .sends_zero = true
};
static const struct cli_option opt_grace = { "grace", OPTION_SECONDS, "DURATION",
                                             .text = "how long the previous keys stay valid "
                                                     "(default: 0)" };

static const struct cli_verb service_account_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/service-accounts", .print = print_accounts,
      .text = "list accounts" },
    { "show NAME", VERB_READS, .method = "GET", .path = "/v1/service-accounts/$1",
      .prepare = check_names, .print = print_account,
      .text = "show an account's roles and the IDs of its "
              "keys" },
    { "set NAME", VERB_WRITES, run_set, .method = "POST",
      .path = "/v1/service-accounts/$1?action=update", .prepare = check_names, .says = "OK",
      .text = "create the user service:NAME, or update it with --roles and --disabled",
      .options = { &opt_roles, &opt_disabled }, .would = "create or change service account $1" },
    { "delete NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/service-accounts/$1",
      .prepare = check_names, .says = "OK", .text = "delete an account",
      .would = "delete service account $1 with all its keys" },
    { "key add NAME", VERB_WRITES, .method = "POST", .path = "/v1/service-accounts/$2?action=key",
      .body = "{ttl_s=--key-ttl}", .prepare = check_names, .says = "{key}",
      .text = "create a key, and print it once", .options = { &opt_key_ttl },
      .would = "add a key to service account $2" },
    { "key rotate NAME", VERB_DESTROYS, .method = "POST",
      .path = "/v1/service-accounts/$2?action=rotate", .body = "{ttl_s=--key-ttl, grace_s=--grace}",
      .prepare = check_names, .says = "{key}",
      .text = "create a key, and revoke the account's previous keys",
      .options = { &opt_key_ttl, &opt_grace },
      .would = "replace all keys of service account $2 with a new one" },
    { "key revoke NAME ID", VERB_DESTROYS, .method = "DELETE",
      .path = "/v1/service-accounts/$2?key=$3", .prepare = check_names, .says = "OK",
      .text = "revoke a key", .would = "revoke key $3 of service account $2" },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command service_account_command = {
    .name = "service-account",
    .group = GROUP_ACCESS,
    .summary = "manage service accounts and their keys",
    .text = "service accounts let applications authenticate with a key. A new key is printed only "
            "once. The verb set creates an account, whose user is named service:NAME. For an "
            "existing account, set changes only the settings that you give",
    .example = "confman service-account set ci --roles dev && confman service-account key add ci "
               "--key-ttl 90d",
    .verbs = service_account_verbs,
};
