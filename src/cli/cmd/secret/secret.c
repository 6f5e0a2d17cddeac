/* `confman secret`: over the REST door. */
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "base/time.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/dry_run.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "cli/request.h"
#include "cli/table.h"
#include "core/secret/secret.h"

enum { READ_MAX = 1 << 20 };

/* ---- what is put ---- */

static int read_input(const struct options *o, const char *word, struct buf *b)
{
    int status = cli_read_value(o, word, b);
    return status == EXIT_DONE && b->len > READ_MAX
               ? cli_error(EXIT_USAGE, "secret: the input is too long; the limit is 1 MiB")
               : status;
}

/* True if the only argument after the path gives all fields, as a JSON object. A word with
 * "=" before any colon is NAME=VALUE, whatever it starts with. */
static bool gives_object(const struct options *o)
{
    const char *word = o->n_args == 3 ? o->args[2] : "";
    return !strcmp(word, "-") || (!strncmp(word, "{\"", 2) && word[strcspn(word, ":=")] != '=');
}

/* True for what `secret get --json` prints, which has the fields below "data". */
static bool is_response(const json_t *object)
{
    return json_is_object(json_object_get(object, "data")) &&
           json_is_string(json_object_get(object, "namespace")) &&
           json_is_string(json_object_get(object, "path")) &&
           json_is_integer(json_object_get(object, "version")) &&
           json_is_integer(json_object_get(object, "key_version"));
}

static int object_of_input(const struct options *o, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct buf b;
    buf_open(&b, &cli_heap);
    int status = read_input(o, o->args[2], &b);
    if (status == EXIT_DONE && jsonr_read_lossless(buf_all(&b), out, why) != ERR_OK)
        status = cli_error(
            EXIT_USAGE,
            "secret: the input is not JSON; send an object, or use NAME=- for a plain value");
    else if (status == EXIT_DONE && !json_is_object(*out))
        status = cli_error(EXIT_USAGE, "secret: the input holds no JSON object; send one "
                                       "such as {\"password\": \"...\"}");
    if (status == EXIT_DONE && is_response(*out)) {
        json_t *response = *out;
        *out = json_incref(json_object_get(response, "data"));
        json_decref(response);
    }
    explicit_bzero(b.data, b.len);
    buf_close(&b);
    return status;
}

/* Vault's command line reads a file for NAME=@FILE. The messages never show the value. */
static int check_field(const json_t *data, struct span name, const char *value)
{
    if (json_object_getn(data, (const char *)name.data, name.len))
        return cli_error(EXIT_USAGE, "secret: field %.*s is given twice; give it once",
                         SPAN_ARG(name));
    if (value[0] == '@')
        return cli_error(EXIT_USAGE,
                         "secret: the value of field %.*s starts with @, which reads no file here; "
                         "for a file, or for such a text, use %.*s=- and standard input",
                         SPAN_ARG(name), SPAN_ARG(name));
    return EXIT_DONE;
}

/* NAME=VALUE, or NAME=- for standard input as it is. */
static int add_word(const struct options *o, json_t *data, const char *word)
{
    const char *equals = strchr(word, '=');
    struct buf b;
    if (!equals || equals == word)
        return cli_error(
            EXIT_USAGE, "secret: wants NAME=VALUE, NAME=- or - after the path, such as password=-");
    int status = check_field(data, span_of(word, (size_t)(equals - word)), equals + 1);
    if (status != EXIT_DONE)
        return status;
    buf_open(&b, &cli_heap);
    status = read_input(o, equals + 1, &b);
    json_t *value = jsonr_new_string(buf_all(&b));
    if (status == EXIT_DONE && !value)
        status = cli_error(EXIT_USAGE, "secret: a value is not UTF-8; encode it in base64");
    else if (status == EXIT_DONE)
        json_object_setn_new(data, word, (size_t)(equals - word), value);
    else
        json_decref(value);
    buf_close(&b);
    return status;
}

static bool reads_input_once(const struct options *o)
{
    int readers = 0;
    for (int i = 2; i < o->n_args; i++) {
        const char *equals = strchr(o->args[i], '=');
        if (strcmp(o->args[i], "-") == 0)
            return o->n_args == 3;
        readers += equals && strcmp(equals, "=-") == 0;
    }
    return readers <= 1;
}

/* Appends the fields that the arguments give, as a JSON object. */
static int write_data(const struct options *o, struct buf *out)
{
    json_t *data = NULL;
    int status = EXIT_DONE;
    if (!reads_input_once(o))
        return cli_error(
            EXIT_USAGE,
            "secret %s: standard input gives either one value (NAME=-) or, as - alone, all fields; "
            "to write several fields from it, send a JSON object",
            o->args[0]);
    if (gives_object(o))
        status = object_of_input(o, &data);
    else
        data = json_object();
    for (int i = 2; status == EXIT_DONE && i < o->n_args && !gives_object(o); i++)
        status = add_word(o, data, o->args[i]);
    if (status == EXIT_DONE)
        jsonr_write_lossless(data, out);
    json_decref(data);
    return status;
}

static int put_body(const struct options *o, struct cli_request *r)
{
    buf_text(&r->body, "{\"data\":");
    int status = write_data(o, &r->body);
    buf_text(&r->body, "}");
    return status;
}

static int run_put(const struct options *o, struct arena *arena)
{
    const char *version = option_text(o, "version");
    struct buf path, body;
    struct jsonw w;
    int64_t number = 0;
    if (!cli_change_way(o))
        return request_run(o, arena);
    if (version && !options_number(version, &number))
        return cli_error(EXIT_USAGE, "secret put: --version must be a number");
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/txn");
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    jsonw_open(&w, &body);
    jsonw_array(&w);
    jsonw_object(&w);
    jsonw_put_string(&w, "kind", "secret");
    jsonw_put_string_if_set(&w, "namespace", option_text(o, "namespace"));
    jsonw_put_string(&w, "path", o->args[1]);
    if (version)
        jsonw_put_number(&w, "if_version", number);
    buf_text(&body, ",\"data\":");
    int status = write_data(o, &body);
    buf_text(&body, "}]");
    if (status == EXIT_DONE)
        status = cli_submit_change(o, &path, buf_all(&body));
    buf_close_wiped(&body);
    buf_close(&path);
    return status;
}

/* Of a secret, or without a path of a namespace: NAME=VALUE, VALUE as JSON. */
static int settings_body(const struct options *o, struct buf *body)
{
    char why[JSONR_WHY_MAX];
    json_t *value, *all = json_object();
    int status = EXIT_DONE;
    for (int i = 1; i < o->n_args && status == EXIT_DONE; i++) {
        const char *equals = strchr(o->args[i], '=');
        if (!equals && i == 1)
            continue; /* the path */
        if (!equals || jsonr_read(span_text(equals + 1), &value, why) != ERR_OK)
            status = cli_error(EXIT_USAGE,
                               "secret configure: \"%s\" is not NAME=VALUE with a "
                               "number, true or false",
                               o->args[i]);
        else
            json_object_setn_new(all, o->args[i], (size_t)(equals - o->args[i]), value);
    }
    if (status == EXIT_DONE && !json_object_size(all))
        status = cli_error(EXIT_USAGE, "secret configure: no setting is given; add one, such as "
                                       "max_versions=20");
    jsonr_write_lossless(all, body);
    json_decref(all);
    return status;
}

/* ---- what is told ---- */

static void print_data(const json_t *answer)
{
    const char *name;
    json_t *value;
    json_object_foreach(json_object_get(answer, "data"), name, value)
    {
        struct buf b;
        buf_open(&b, &cli_heap);
        printf("%s=", name);
        jsonr_append_as_plain_string_or_json(value, &b);
        print_bytes(buf_all(&b));
        if (b.cap)
            explicit_bzero(b.data, b.cap);
        buf_close(&b);
    }
}

static void state_cell(struct table *t, const json_t *version)
{
    char at[RFC3339_BYTES];
    rfc3339_format(jsonr_get_integer(version, "deletes_at_ms"), at);
    if (jsonr_get_bool(version, "destroyed"))
        table_add_cell(t, "destroyed");
    else if (json_object_get(version, "deleted_at_ms"))
        table_add_cell(t, "deleted");
    else if (json_object_get(version, "deletes_at_ms"))
        table_add_cell(t, "expires %.19sZ", at);
}

static void print_versions(const json_t *answer)
{
    static const struct column columns[] = {
        { "VERSION", "%-8s", .field = "version", .kind = COLUMN_NUMBER },
        { "CREATED", " %-14s", .field = "created_at_ms", .kind = COLUMN_TIME, .otherwise = "0" },
        { "STATE", .pipe = " %s" },
        { 0 },
    };
    table_print(columns, "VERSION  CREATED (MS)   STATE", json_object_get(answer, "versions"),
                state_cell);
}

/* A pipe gets exactly the value's bytes, without a newline after them. */
static int print_field(const struct options *o, const json_t *answer, const char *field)
{
    json_t *data = json_object_get(answer, "data"), *value = json_object_get(data, field);
    const char *name;
    struct buf b;
    int status = EXIT_DONE;
    buf_open(&b, &cli_heap);
    if (!value) {
        json_object_foreach(data, name, value) buf_format(&b, "%s%s", b.len ? ", " : "", name);
        status = cli_error(EXIT_REFUSED, "secret %s has no field \"%s\"; its fields are: %.*s",
                           o->args[1], field, SPAN_ARG(b.len ? buf_all(&b) : SPAN("(none)")));
    } else if (json_is_null(value) && !o->json) {
        status =
            cli_error(EXIT_REFUSED, "the field \"%s\" of secret %s is null", field, o->args[1]);
    } else {
        if (o->json)
            jsonr_write_lossless(value, &b);
        else
            jsonr_append_as_plain_string_or_json(value, &b);
        if (o->json || terminal_stdout_is_tty())
            buf_u8(&b, '\n');
        if (!write_bytes(buf_all(&b)) || fflush(stdout) != 0)
            status = cli_error(EXIT_REFUSED, "standard output cannot be written");
    }
    if (b.cap)
        explicit_bzero(b.data, b.cap);
    buf_close(&b);
    return status;
}

/* ---- the versions that a write affects ---- */

static void metadata_path(const struct options *o, const char *name, struct buf *path)
{
    buf_open(path, &cli_heap);
    buf_text(path, name ? "/v1/secrets/" : "/v1/secrets");
    path_add(path, name ? name : "", "/");
    path_query(path, "metadata", "true");
    path_query(path, "namespace", option_text(o, "namespace"));
}

/* Returns the metadata of a secret, or without a name of the namespace; NULL on failure. */
static json_t *read_metadata(const struct options *o, const char *name)
{
    struct buf path;
    metadata_path(o, name, &path);
    json_t *metadata = door_try_latest(o, &path);
    buf_close(&path);
    return metadata;
}

/* The max_versions that `secret configure` sets, or -1. */
static int64_t new_version_limit(const struct options *o)
{
    static const char setting[] = "max_versions=";
    int64_t limit = -1;
    for (int i = 1; i < o->n_args; i++)
        if (strncmp(o->args[i], setting, strlen(setting)) == 0)
            limit = strtoll(o->args[i] + strlen(setting), NULL, 10);
    return limit;
}

/* True if `secret configure` lowers the number of versions that the next write keeps. */
static bool lowers_version_limit(const struct options *o)
{
    int64_t limit = new_version_limit(o);
    bool named = o->n_args > 1 && !strchr(o->args[1], '=');
    if (limit < 0)
        return false;
    json_t *now = read_metadata(o, named ? o->args[1] : NULL);
    json_t *defaults = named && !limit ? read_metadata(o, NULL) : NULL;
    limit = limit      ? limit
            : defaults ? jsonr_get_integer(defaults, "max_versions")
                       : SECRET_VERSIONS_DEFAULT;
    bool lowers = named ? (size_t)limit < json_array_size(json_object_get(now, "versions"))
                        : limit < jsonr_get_integer(now, "max_versions");
    json_decref(defaults);
    json_decref(now);
    return lowers;
}

/* Settings may be stored before a secret's first version, so a typo would go unnoticed. */
static void warn_of_missing_secret(const struct options *o)
{
    struct buf path;
    metadata_path(o, o->args[1], &path);
    if (door_is_missing(o, &path))
        cli_error(EXIT_DONE,
                  "warning: there is no secret %s in namespace %s; see confman secret list",
                  o->args[1], option_text_or(o, "namespace", "secret"));
    buf_close(&path);
}

/* True if --namespace names one without secrets. The server creates a namespace at its first use,
 * so a typo would go unnoticed. False if the user may not list all of it. */
static bool names_empty_namespace(const struct options *o)
{
    struct buf path;
    if (strcmp(option_text_or(o, "namespace", "secret"), "secret") == 0)
        return false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/secrets");
    path_query(&path, "namespace", option_text(o, "namespace"));
    json_t *page = door_try_latest(o, &path);
    bool empty = page && !json_array_size(json_object_get(page, "names")) &&
                 !json_object_get(page, "next") && !jsonr_get_bool(page, "filtered");
    json_decref(page);
    buf_close(&path);
    return empty;
}

/* ---- requests ---- */

static int run_get(const struct options *o, struct arena *arena)
{
    json_t *answer;
    if (!option_text(o, "field"))
        return request_run(o, arena);
    int status = request_read(o, arena, &answer);
    if (answer)
        status = print_field(o, answer, option_text(o, "field"));
    json_decref(answer);
    return status;
}

static int prepare_write(const struct options *o, struct cli_request *r)
{
    const char *versions = option_text_if_declared(o, "versions");
    (void)r;
    if (!versions && space_separated_list_contains("undelete destroy", o->args[0]))
        return cli_error(EXIT_USAGE,
                         "secret %s: wants --versions N,...; confman secret versions lists them",
                         o->args[0]);
    cli_clear_session_token_unless_user_set(o);
    return EXIT_DONE;
}

static int prepare_rollback(const struct options *o, struct cli_request *r)
{
    const char *word = o->n_args > 2 ? o->args[2] : "previous";
    int64_t version = 0;
    if (strcmp(word, "previous") != 0 &&
        (!options_number(word + (word[0] == 'v'), &version) || version < 1))
        return cli_error(EXIT_USAGE,
                         "secret rollback: the version comes after the path, as in confman secret "
                         "rollback PATH 3; confman secret versions PATH lists them");
    path_number(&r->path, "to", version);
    return EXIT_DONE;
}

static int prepare_configure(const struct options *o, struct cli_request *r)
{
    bool named = o->n_args > 1 && !strchr(o->args[1], '=');
    if (dry_run_is_active() && lowers_version_limit(o))
        dry_run_add_detail("%s loses its older versions at its next write",
                           named ? o->args[1] : "each secret without a higher limit of its own");
    if (named)
        warn_of_missing_secret(o);
    else if (names_empty_namespace(o))
        cli_error(EXIT_DONE, "warning: namespace %s has no secrets; check --namespace",
                  option_text(o, "namespace"));
    if (!named) {
        buf_reset(&r->path);
        buf_text(&r->path, "/v1/secrets?action=configure");
        path_query(&r->path, "namespace", option_text(o, "namespace"));
    }
    cli_clear_session_token_unless_user_set(o);
    return settings_body(o, &r->body);
}

/* ---- listing ---- */

/* Appends a page's names. A recursive list has whole paths, which `secret get` accepts. */
static void add_names(const json_t *page, const char *prefix, const char *search, json_t *names)
{
    const json_t *listed = json_object_get(page, "names");
    for (size_t i = 0; i < json_array_size(listed); i++) {
        json_t *name = json_sprintf("%s%s", prefix, json_string_value(json_array_get(listed, i)));
        /* A folder can continue on the next page. */
        bool repeated = json_equal(name, json_array_get(names, json_array_size(names) - 1));
        if (name && !repeated && strcasestr(json_string_value(name), search))
            json_array_append(names, name);
        json_decref(name);
    }
}

static void name_cell(struct table *t, const json_t *name)
{
    table_add_bytes_cell(t, jsonr_string_to_span(name));
}

static void print_list(const struct options *o, json_t *last_page, json_t *names)
{
    static const struct column columns[] = { { "NAME", .pipe = "%s" }, { 0 } };
    if (o->json) {
        json_object_set(last_page, "names", names);
        door_print(last_page, false);
        putchar('\n');
        return;
    }
    table_print(columns, NULL, names, name_cell);
    if (jsonr_get_bool(last_page, "filtered"))
        note_filtered_list();
    else if (!json_array_size(names))
        cli_explain_empty_result(o, "nothing found; check the path and --namespace");
}

static int run_list(const struct options *o, struct arena *arena)
{
    const char *folder = o->n_args > 1 ? o->args[1] : NULL, *prefix = "", *after = NULL;
    bool recursive = option_flag(o, "recursive") || option_text(o, "search");
    json_t *page = NULL, *names = json_array();
    int status;
    if (recursive && folder && folder[0])
        prefix = arena_format(arena, "%s%s", folder, folder[strlen(folder) - 1] == '/' ? "" : "/");
    do {
        struct buf path;
        buf_open(&path, arena->alloc);
        buf_text(&path, "/v1/secrets");
        path_query(&path, "prefix", folder);
        path_query(&path, "namespace", option_text(o, "namespace"));
        path_query(&path, "recursive", recursive ? "true" : NULL);
        path_query(&path, "after", after);
        json_t *before = page; /* owns `after` */
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        json_decref(before);
        buf_close(&path);
        add_names(page, prefix, option_text_or(o, "search", ""), names);
        after = json_string_value(json_object_get(page, "next"));
    } while (status == EXIT_DONE && after);
    if (status == EXIT_DONE)
        print_list(o, page, names);
    json_decref(page);
    json_decref(names);
    return status;
}

/* ---- confman secret ---- */

static const struct cli_option opt_folder = { "environment", OPTION_TEXT, "NAME",
                                              .text =
                                                  "in a project: the environment of the secret" };
static const struct cli_option opt_field = {
    "field", OPTION_TEXT, "NAME",
    .text = "print only this field's value; piped output has no trailing newline"
};
static const struct cli_option opt_recursive = {
    "recursive", OPTION_FLAG, .text = "list the whole path of every secret below PATH"
};
static const struct cli_option opt_search = {
    "search", OPTION_TEXT, "TEXT",
    .text = "search recursively for paths that contain TEXT, ignoring case"
};
static const struct cli_option opt_version = { "version", OPTION_TEXT, "N",
                                               .text = "read this version (default: the newest)" };
static const struct cli_option opt_reason = { "reason", OPTION_TEXT, "TEXT",
                                              .text = "the reason, for the audit log" };
static const struct cli_option opt_put_version = {
    "version", OPTION_TEXT, "N",
    .text = "write only if this is the newest version; 0: only if the secret does not exist"
};
static const struct cli_option opt_versions = { "versions", OPTION_TEXT, "N,...",
                                                .text = "the version numbers (default: the "
                                                        "newest)" };
static const struct cli_option opt_delete_force = { "force", OPTION_FLAG,
                                                    .text = "delete the secret even if configs "
                                                            "refer to it" };
static const struct cli_option opt_put_force = { "force", OPTION_FLAG,
                                                 .text =
                                                     "drop fields even if configs refer to them" };
static const struct cli_option opt_rotate_force = {
    "force", OPTION_FLAG, .text = "create the namespace if it does not exist"
};
static const struct cli_option opt_undelete_versions = { "versions", OPTION_TEXT, "N,...",
                                                         .text = "the version numbers; required" };
static const struct cli_option opt_from_vault = {
    "from-vault", OPTION_TEXT, "URL",
    .text = "the Vault to copy from. The command reads the variables VAULT_TOKEN, VAULT_CACERT and "
            "VAULT_NAMESPACE"
};
static const struct cli_option opt_import_dry_run = { "dry-run", OPTION_FLAG,
                                                      .text =
                                                          "only report what would be imported" };
static const struct cli_option opt_import_overwrite = {
    "overwrite", OPTION_FLAG, .text = "also replace what was changed or deleted in confman"
};

static void print_written(const json_t *answer)
{
    cli_print_warning(answer);
    print_template("version {version}\n", answer);
}

static void print_rolled_back(const json_t *answer)
{
    cli_print_warning(answer);
    print_template("version {version} has the fields of version {restores}\n", answer);
}

static const struct cli_verb secret_verbs[] = {
    { "get PATH", VERB_READS, run_get, .names = { NAMES_SECRET, .arg = 1 }, .method = "GET",
      .path = "/v1/secrets/$1*?namespace&version&reason", .print = print_data,
      .text = "print a secret",
      .options = { &opt_folder, &opt_namespace, &opt_version, &opt_field, &opt_reason } },
    { "put PATH NAME=VALUE...", VERB_WRITES, run_put, .names = { NAMES_SECRET, .arg = 1 },
      .method = "PUT", .path = "/v1/secrets/$1*?namespace&version&force", .prepare = put_body,
      .print = print_written,
      .text = "write a new version. NAME=- reads one value from standard input; a single - reads a "
              "JSON object",
      .options = { &opt_folder, &opt_namespace, &opt_file, &opt_put_version, &opt_put_force,
                   &opt_draft, &opt_add_to },
      .would = "write a new version of secret $1" },
    { "patch PATH NAME=VALUE...", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 },
      .method = "POST", .path = "/v1/secrets/$1*?action=patch&namespace&version&force",
      .prepare = put_body, .print = print_written, .would = "write a new version of secret $1",
      .text = "write a new version that changes only the given fields",
      .options = { &opt_folder, &opt_namespace, &opt_file, &opt_put_version, &opt_put_force } },
    { "rollback PATH [VERSION]", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 }, .method = "POST",
      .path = "/v1/secrets/$1*?action=rollback&namespace&reason&force", .prepare = prepare_rollback,
      .print = print_rolled_back,
      .text = "write a new version with the fields of VERSION (default: the previous one)",
      .options = { &opt_folder, &opt_namespace, &opt_reason, &opt_put_force },
      .would = "write a new version of secret $1 with the fields of an earlier one" },
    { "list [PATH]", VERB_READS, run_list, .names = { NAMES_SECRET, .arg = 1, .or_all = true },
      .text = "list the secrets and folders in a folder",
      .options = { &opt_folder, &opt_namespace, &opt_recursive, &opt_search } },
    { "versions PATH", VERB_READS, .names = { NAMES_SECRET, .arg = 1 }, .method = "GET",
      .path = "/v1/secrets/$1*?metadata=true&namespace", .print = print_versions,
      .text = "list versions", .options = { &opt_folder, &opt_namespace } },
    { "delete PATH", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 }, .method = "DELETE",
      .path = "/v1/secrets/$1*?namespace&versions&force", .prepare = prepare_write, .says = "OK",
      .text = "delete the newest version, or the versions "
              "in --versions",
      .options = { &opt_folder, &opt_namespace, &opt_versions, &opt_delete_force },
      .would = "mark versions of secret $1 as deleted" },
    { "undelete PATH", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 }, .method = "POST",
      .path = "/v1/secrets/$1*?action=undelete&namespace&versions", .prepare = prepare_write,
      .says = "OK", .text = "restore deleted versions",
      .options = { &opt_folder, &opt_namespace, &opt_undelete_versions },
      .would = "restore deleted versions of secret $1" },
    { "destroy PATH", VERB_DESTROYS, .names = { NAMES_SECRET, .arg = 1 }, .method = "POST",
      .path = "/v1/secrets/$1*?action=destroy&namespace&versions&force", .prepare = prepare_write,
      .says = "OK",
      .text = "permanently erase the data of the "
              "versions in --versions",
      .options = { &opt_folder, &opt_namespace, &opt_undelete_versions, &opt_delete_force },
      .would = "destroy the data of versions of secret $1" },
    { "remove PATH", VERB_DESTROYS, .names = { NAMES_SECRET, .arg = 1 }, .method = "DELETE",
      .path = "/v1/secrets/$1*?all=true&namespace&force", .prepare = prepare_write, .says = "OK",
      .text = "remove the secret with all versions",
      .options = { &opt_folder, &opt_namespace, &opt_delete_force },
      .would = "remove secret $1 with all its versions" },
    { "configure [PATH] [NAME=VALUE...]", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 },
      .method = "POST", .path = "/v1/secrets/$1*?action=configure&namespace",
      .prepare = prepare_configure, .says = "OK", .destroys_if = lowers_version_limit,
      .text = "set max_versions, delete_after_s or check_required. Without PATH, configure the "
              "namespace, which also has the setting reason_required",
      .options = { &opt_folder, &opt_namespace },
      .would = "change the settings of the secret or namespace" },
    { "rotate", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 }, .method = "POST",
      .path = "/v1/secrets?action=rotate&namespace&force", .prepare = prepare_write, .says = "OK",
      .text = "create a new encryption key for the namespace",
      .options = { &opt_namespace, &opt_rotate_force },
      .would = "make a new key for the namespace" },
    { "import", VERB_WRITES, cli_run_secret_import_command,
      .text = "copy mounts, secrets with their versions, and policies from the Vault at "
              "--from-vault",
      .options = { &opt_from_vault, &opt_import_dry_run, &opt_import_overwrite },
      .confirms = true },
    { 0 },
};

const struct cli_command secret_command = {
    .name = "secret",
    .group = GROUP_FEATURES,
    .summary = "store passwords and keys",
    .text = "manage secrets, which are stored encrypted. The verb put accepts NAME=VALUE, NAME=- "
            "(the value on standard input) or - (a JSON object on standard input). The verb patch "
            "accepts the same arguments and keeps the other fields; a JSON null removes a field. "
            "You can undo delete, but not destroy or remove. The verb rotate creates a new key for "
            "the namespace and re-encrypts the namespace's secrets",
    .example = "confman secret put db/password value=hunter2",
    .verbs = secret_verbs,
};
