/* `confman diff`, `rollback`, `import` of a file and `export`: several configs at once, over the
 * REST door. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/moment.h"

/* ---- diff ---- */

/* `flag diff` and `flag rollback` share these handlers; their arguments start with the verb. */
static bool is_about_flags(const struct options *o)
{
    return o->of == &flag_command;
}

int run_diff(const struct options *o, struct arena *arena)
{
    int first = is_about_flags(o);
    bool all = option_flag(o, "prefix") || (is_about_flags(o) && o->n_args == first);
    struct buf path;
    json_t *a;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/diff");
    path_query(&path, all ? "prefix" : "key", o->n_args > first ? o->args[first] : "");
    path_query(&path, "kind", is_about_flags(o) ? "flag" : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "to_environment", option_text(o, "to-environment"));
    path_query(&path, "own", option_flag(o, "inherited") ? "false" : NULL);
    path_number(&path, "from", option_number(o, "from"));
    path_number(&path, "to", option_number(o, "to"));
    int status = door_ask(o, "GET", &path, SPAN_NONE, &a);
    if (status == EXIT_DONE && a)
        print_changes(a);
    json_decref(a);
    buf_close(&path);
    return status;
}

/* ---- rollback ---- */

/* A revision, a version as v3, a duration as 1h, or a time, which the server reads. */
static bool rollback_target(struct jsonw *w, const char *word, struct arena *arena)
{
    int64_t number;
    bool version = word[0] == 'v';
    const char *moment = moment_resolve(word, arena);
    if (moment != word || (isdigit((unsigned char)word[0]) && strchr(word, '-'))) {
        jsonw_put_string_if_set(w, "time", moment);
        return true;
    }
    if (!options_number(word + version, &number) || number < 1)
        return false;
    jsonw_put_number(w, version ? "version" : "revision", number);
    return true;
}

static bool rollback_body(const struct options *o, struct buf *b, struct arena *arena)
{
    struct jsonw w;
    jsonw_open(&w, b);
    jsonw_object(&w);
    if (!rollback_target(&w, o->args[0], arena))
        return false;
    if (is_about_flags(o))
        jsonw_put_string(&w, "kind", "flag");
    jsonw_put_string_if_set(&w, "environment", option_text(o, "environment"));
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    if (option_flag_if_declared(o, "everything")) {
        jsonw_put_bool(&w, "everything", true);
    } else if (option_flag(o, "prefix")) {
        jsonw_put_string_if_set(&w, "prefix", o->n_args > 1 ? o->args[1] : "");
    } else if (o->n_args == 2) {
        jsonw_put_string_if_set(&w, "key", o->args[1]);
    } else {
        jsonw_put_array(&w, "keys");
        for (int i = 1; i < o->n_args; i++)
            jsonw_text(&w, span_text(o->args[i]));
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
    return true;
}

static int run_rollback(const struct options *o, struct arena *arena)
{
    struct buf path, body;
    if (!option_flag_if_declared(o, "everything") && !option_flag(o, "prefix") && o->n_args < 2)
        return cli_complain(EXIT_USAGE, "rollback: which keys? or --prefix, or --everything");
    if (option_flag_if_declared(o, "everything") &&
        (option_flag(o, "prefix") || option_text(o, "environment") || o->n_args > 1))
        return cli_complain(EXIT_USAGE, "rollback: --everything covers all environments, so it "
                                        "excludes keys, --prefix and --environment; for one "
                                        "whole environment use --prefix without a key");
    if (option_flag(o, "prefix") && o->n_args > 2)
        return cli_complain(EXIT_USAGE, "rollback: --prefix takes one prefix");
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_text(&path, "/v1/rollback");
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    if (!rollback_body(o, &body, arena)) {
        buf_close(&path);
        buf_close(&body);
        return cli_complain(
            EXIT_USAGE,
            "rollback: \"%s\" is no revision, time or version: 120, "
            "2026-12-01T04:00:00Z, 1h, v3; it comes first, as in: confman %srollback v3 NAME",
            o->args[0], is_about_flags(o) ? "flag " : "");
    }
    int status = change_many(o, &path, buf_all(&body));
    buf_close(&path);
    buf_close(&body);
    return status;
}

int flag_rollback(const struct options *o, struct arena *arena)
{
    struct options without_verb = *o;
    without_verb.n_args--;
    memcpy(without_verb.args, o->args + 1, (size_t)o->n_args * sizeof(o->args[0]));
    if (o->n_args == 2 && !option_flag(o, "prefix"))
        return cli_complain(EXIT_USAGE, "flag rollback: name the flags after the target, as in "
                                        "confman flag rollback v3 NAME, or use --prefix");
    return run_rollback(&without_verb, arena);
}

/* ---- files ---- */

/* As the file's name ends; NULL: it says nothing. */
static const char *format_of(const char *name)
{
    static const char *const ends[] = { ".json", "json", ".yaml", "yaml",
                                        ".yml",  "yaml", ".env",  "env" };
    size_t len = strlen(name);
    for (size_t i = 0; i < sizeof(ends) / sizeof(ends[0]); i += 2) {
        size_t n = strlen(ends[i]);
        if (len >= n && strcasecmp(name + len - n, ends[i]) == 0)
            return ends[i + 1];
    }
    return NULL;
}

static int bring(const struct options *o, const char *format, const struct buf *file,
                 struct arena *arena)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/import");
    path_query(&path, "format", format);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "prefix", option_text(o, "below"));
    path_query(&path, "change_log", option_text(o, "change-log"));
    path_query(&path, "nested", option_flag(o, "nested") ? "true" : NULL);
    path_query(&path, "replace", option_flag(o, "replace") ? "true" : NULL);
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    int status = change_many(o, &path, buf_all(file));
    buf_close(&path);
    return status;
}

/* main.c hands `import etcd` to the node if options follow it directly. */
static int import_etcd(const struct options *o, struct arena *arena)
{
    (void)o;
    (void)arena;
    return cli_complain(
        EXIT_USAGE,
        "import etcd: wants --from-endpoint, --from-snapshot or "
        "--from-data-dir, and all options after the word etcd; a file of that name is ./etcd");
}

static int import_file(const struct options *o, struct arena *arena)
{
    const char *format = option_text_or(o, "format", format_of(o->args[0]));
    struct buf file;
    import_warn_of_partial(o);
    if (!format)
        return cli_complain(EXIT_USAGE,
                            "import: --format json, yaml or env? The name of %s does "
                            "not say",
                            o->args[0]);
    buf_open(&file, arena->alloc);
    int status = door_file(o->args[0], &file);
    if (status == EXIT_DONE && !file.len)
        status = cli_complain(EXIT_USAGE, "import: %s is empty", o->args[0]);
    if (status == EXIT_DONE && !option_flag(o, "dry-run"))
        status = environment_check(o);
    if (strcmp(o->args[0], "-") != 0)
        cli_about(arena_format(arena, "import of %s", o->args[0]));
    if (status == EXIT_DONE)
        status = bring(o, format, &file, arena);
    cli_about(NULL);
    buf_close(&file);
    return status;
}

static int put_out(void *context, struct span s)
{
    (void)context;
    return write_bytes(s) ? EXIT_DONE
                          : cli_complain(EXIT_REFUSED, "standard output cannot be written");
}

static int run_export(const struct options *o, struct arena *arena)
{
    const char *format = option_text_or(o, "format", o->json ? "json" : "yaml");
    struct buf path;
    if (o->json && strcmp(format, "json") != 0)
        return cli_complain(EXIT_USAGE, "--output json and --format %s exclude each other", format);
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/export");
    path_query(&path, "format", format);
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "own", option_flag(o, "inherited") ? "false" : NULL);
    path_number(&path, "revision", option_number(o, "revision"));
    buf_u8(&path, 0);
    struct client *c = client_open(o);
    int status = c ? client_download(c, (const char *)path.data, put_out, NULL) : EXIT_UNREACHABLE;
    if (c)
        client_close(c);
    buf_close(&path);
    return status;
}

/* ---- confman diff ---- */

const struct cli_option opt_diff_from = { "from", OPTION_NUMBER, "N",
                                          .text = "the revision that is compared (the newest)" };
const struct cli_option opt_diff_to = { "to", OPTION_NUMBER, "N",
                                        .text = "with this one (the newest)" };
const struct cli_option opt_to_environment = { "to-environment", OPTION_TEXT, "NAME",
                                               .text = "with this environment (the same)" };
const struct cli_option opt_inherited = { "inherited", OPTION_FLAG,
                                          .text = "what the environment inherits, too" };

static const struct cli_verb diff_verbs[] = {
    { "[KEY]", VERB_READS, run_diff,
      .options = { &opt_prefix, &opt_diff_from, &opt_diff_to, &opt_environment, &opt_to_environment,
                   &opt_inherited } },
    { 0 },
};

const struct cli_command diff_command = {
    .name = "diff",
    .group = GROUP_CONFIGS,
    .summary = "compare revisions or environments",
    .text = "what differs between two revisions of a config, or of all below a prefix, or between "
            "two environments",
    .example = "confman diff app/ --prefix --environment staging --to-environment prod",
    .verbs = diff_verbs,
};

/* ---- confman rollback ---- */

static const struct cli_option opt_everything = {
    "everything", OPTION_FLAG,
    .text = "configs of all environments, what inherits from what, and flags"
};

static const struct cli_verb rollback_verbs[] = {
    { "REVISION|TIME|vVERSION [KEY...]", VERB_WRITES, run_rollback,
      .options = { &opt_prefix, &opt_everything, &opt_environment, &opt_change_log, &opt_dry_run,
                   &opt_confirm, &opt_force, &opt_now } },
    { 0 },
};

const struct cli_command rollback_command = {
    .name = "rollback",
    .group = GROUP_CONFIGS,
    .summary = "restore configs as they were",
    .text = "configs as they were at a revision or a time, written anew: these keys, all below a "
            "prefix, or everything; or one key as version 3 of it was: v3. A duration such as 1h "
            "means that long ago. For flags, see confman flag rollback",
    .example = "confman rollback 120 app/ --prefix --environment prod --dry-run",
    .verbs = rollback_verbs,
};

/* ---- confman export ---- */

static const struct cli_option opt_format = { "format", OPTION_TEXT, "yaml|json|env",
                                              .text = "of the output (yaml)" };

static const struct cli_verb export_verbs[] = {
    { "[PREFIX]", VERB_READS, run_export,
      .options = { &opt_format, &opt_environment, &opt_inherited, &opt_revision } },
    { 0 },
};

const struct cli_command export_command = {
    .name = "export",
    .group = GROUP_CONFIGS,
    .summary = "write configs to a file",
    .text = "configs as a file of YAML (or JSON, or NAME=\"value\" lines), on standard output; "
            "names are told behind the prefix",
    .example = "confman export app/ --environment prod > app.yaml",
    .verbs = export_verbs,
};

/* ---- confman import ---- */

static const struct cli_option opt_import_format = { "format", OPTION_TEXT, "json|yaml|env",
                                                     .text =
                                                         "of the file (by the end of its name)" };
static const struct cli_option opt_nested = { "nested", OPTION_FLAG,
                                              .text =
                                                  "objects in one another are keys with slashes" };
static const struct cli_option opt_below = { "below", OPTION_TEXT, "PREFIX",
                                             .text = "what its names stand behind" };
static const struct cli_option opt_replace = { "replace", OPTION_FLAG,
                                               .text = "what the file does not have is deleted" };
static const struct cli_option opt_partial = {
    "partial", OPTION_FLAG, .text = "accepted for older scripts: an import is always complete"
};
static const struct cli_option opt_follow = {
    "follow", OPTION_FLAG, .text = "keep copying what changes at the source, deletions too"
};
static const struct cli_option opt_source_query = {
    "source-query", OPTION_TEXT, "SQL", .text = "rows of key, value[, environment[, type]]"
};
static const struct cli_option opt_redis_format = {
    "format", OPTION_TEXT, "cache",
    .text = "read the keys config:KEY:ENVIRONMENT that a sink writes"
};
static const struct cli_option opt_source_namespace = { "source-namespace", OPTION_TEXT, "ID",
                                                        .text = "which one (public)" };
static const struct cli_option opt_source_profiles = {
    "source-profiles", OPTION_TEXT, "NAME,...",
    .text = "the profiles in the names of files (guessed)"
};
static const struct cli_option opt_from_endpoint = { "from-endpoint", OPTION_TEXT, "HOST:PORT,...",
                                                     .text = "live members to ask" };
static const struct cli_option opt_from_snapshot = { "from-snapshot", OPTION_TEXT, "FILE",
                                                     .text = "what etcdctl snapshot save wrote" };
static const struct cli_option opt_from_data_dir = { "from-data-dir", OPTION_TEXT, "DIR",
                                                     .text = "of one that was stopped" };

static const struct cli_verb import_verbs[] = {
    { "FILE", VERB_WRITES, import_file, .text = "read configs of a YAML, JSON or .env file",
      .options = { &opt_import_format, &opt_nested, &opt_environment, &opt_below, &opt_replace,
                   &opt_partial, &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force,
                   &opt_now } },
    { "postgres URL", VERB_WRITES, import_system,
      .text = "read the tables configurations and feature_flags, or a query",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_query,
                   &opt_source_password_file } },
    { "redis URL", VERB_WRITES, import_system,
      .text = "read strings and hashes; with --format cache, config:KEY:ENVIRONMENT",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_redis_format,
                   &opt_source_cacert, &opt_source_password_file } },
    { "consul URL", VERB_WRITES, import_system, .text = "read Consul's KV store",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_token, &opt_source_password_file } },
    { "apollo URL", VERB_WRITES, import_system,
      .text = "read the released configs of Apollo's portal",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_token, &opt_source_password_file } },
    { "nacos URL", VERB_WRITES, import_system, .text = "read the configs of a namespace of Nacos",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_user, &opt_source_password_file, &opt_source_namespace } },
    { "spring DIR", VERB_WRITES, import_system,
      .text = "read a checkout of a Spring Cloud Config repository",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_partial, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix,
                   &opt_source_profiles } },
    { "etcd", VERB_WRITES, import_etcd,
      .text = "make a data directory of an etcd, with all its revisions: from a live one, its "
              "snapshot or its data directory; takes the server's --data-dir, --name, "
              "--initial-cluster, --initial-cluster-token",
      .options = { &opt_from_endpoint, &opt_from_snapshot, &opt_from_data_dir, &opt_source_cacert,
                   &opt_source_cert, &opt_source_key, &opt_source_insecure_skip_tls_verify,
                   &opt_source_user, &opt_source_password_file, &opt_source_token } },
    { 0 },
};

const struct cli_command import_command = {
    .name = "import",
    .group = GROUP_CONFIGS,
    .summary = "read configs from a file or another system",
    .text =
        "bring in configs of a YAML, JSON or .env file, whole or not at all; or those of another "
        "system (docs/migrate/import.md); or (import etcd) make a data directory of all that an "
        "etcd has, with its revisions: from a live one, its snapshot, or its data directory; with "
        "the server's --data-dir, --name, --initial-cluster, --initial-cluster-token. For a "
        "cluster take a snapshot once, and import it once for each member",
    .example = "confman import app.yaml --below app/ --environment prod --dry-run",
    .verbs = import_verbs,
};
