/* `confman import`: reads configs from a file, and lists the importers of cli/import. */
#include <string.h>
#include <strings.h>
#include "base/format.h"
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/door.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/charset/charset.h"

/* Prints the warnings that the server would have for the file, since the answer to a large import
 * lacks them. The server reports errors. Returns the format to import the file in: without
 * --format, a ConfigMap is recognized by its content. */
static enum docfile_format inspect(const struct options *o, enum docfile_format format,
                                   struct span bytes, struct alloc *alloc)
{
    const char *select = option_text(o, "select");
    struct docfile_options options = { .format = format,
                                       .code_page = docfile_code_page(bytes, format),
                                       .numbers_as_text = option_flag(o, "numbers-as-text"),
                                       .combines = true,
                                       .select = span_text(select ? select : "") };
    struct docfile file = { 0 };
    struct arena arena;
    struct span text;
    arena_open(&arena, alloc);
    bool good = !charset_decode(bytes, options.code_page, &arena, &text) &&
                docfile_read(text, options, &arena, &file) == ERR_OK;
    if (file.has_configmap && !option_text(o, "format") &&
        (format == DOCFILE_YAML || format == DOCFILE_JSON)) {
        options.format = format = DOCFILE_CONFIGMAP;
        good = docfile_read(text, options, &arena, &file) == ERR_OK;
    }
    if (good && !docfile_check_for_kubernetes_secret(&file))
        cli_print_file_parse_warnings(o->args[0], &file);
    arena_close(&arena);
    return format;
}

static int bring(const struct options *o, const char *format, const struct buf *file,
                 struct arena *arena)
{
    struct buf path;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/import");
    path_query(&path, "format", format);
    path_query(&path, "select", option_text(o, "select"));
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "prefix", option_text(o, "below"));
    path_query(&path, "change_log", option_text(o, "change-log"));
    path_query(&path, "nested", option_flag(o, "nested") ? "true" : NULL);
    path_query(&path, "numbers_as_text", option_flag(o, "numbers-as-text") ? "true" : NULL);
    path_query(&path, "references_as_text", option_flag(o, "references-as-text") ? "true" : NULL);
    path_query(&path, "replace", option_flag(o, "replace") ? "true" : NULL);
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    int status = cli_run_bulk_write(o, &path, buf_all(file));
    buf_close(&path);
    return status;
}

/* main.c hands `import etcd` to the node if options follow it directly. */
static int import_etcd(const struct options *o, struct arena *arena)
{
    (void)o;
    (void)arena;
    return cli_error(
        EXIT_USAGE,
        "import etcd: wants --from-endpoint, --from-snapshot or "
        "--from-data-dir, and all options after the word etcd; a file of that name is ./etcd");
}

/* Adds two names that only an import knows. Other commands read such files as YAML or JSON. */
static bool format_of_path(const char *path, enum docfile_format *out)
{
    const char *slash = strrchr(path, '/'), *extension = strrchr(path, '.');
    if (docfile_format_of_path(path, out))
        return true;
    *out = extension && strcasecmp(extension, ".cnf") == 0 ? DOCFILE_INI_MYSQL
                                                           : DOCFILE_INI_SUPERVISORD;
    return *out == DOCFILE_INI_MYSQL || strcmp(slash ? slash + 1 : path, "supervisord.conf") == 0;
}

static int import_file(const struct options *o, struct arena *arena)
{
    const char *given = option_text(o, "format");
    enum docfile_format format;
    struct buf file;
    bool known = given ? docfile_format_parse(span_text(given), &format)
                       : format_of_path(o->args[0], &format);
    if (!given && !known)
        return cli_error(EXIT_USAGE,
                         "import: the format of %s cannot be derived from its name; give "
                         "--format " DOCFILE_FORMAT_NAMES,
                         o->args[0]);
    buf_open(&file, arena->alloc);
    int status = door_file(o->args[0], &file);
    if (status == EXIT_DONE && !file.len)
        status = cli_error(EXIT_USAGE, "import: %s is empty", o->args[0]);
    if (status == EXIT_DONE && known)
        given = docfile_format_name(inspect(o, format, buf_all(&file), arena->alloc));
    if (strcmp(o->args[0], "-") != 0)
        cli_set_error_prefix(arena_format(arena, "import of %s", o->args[0]));
    if (status == EXIT_DONE)
        status = bring(o, given, &file, arena);
    cli_set_error_prefix(NULL);
    buf_close(&file);
    return status;
}

/* ---- confman import ---- */

static const struct cli_option opt_import_format = {
    "format", OPTION_TEXT,
    "json|yaml|env|properties|toml|xml|configmap|ini|ini-php|ini-mysql|ini-uwsgi|ini-supervisord|"
    "ini-python",
    .text = "the format of the file (default: derived from the file name)"
};
static const struct cli_option opt_select = {
    "select", OPTION_TEXT, "PROFILE,...|NAME|N",
    .text = "what to import of a YAML file with several documents: Spring profiles, a Kubernetes "
            "object, or the Nth document"
};
static const struct cli_option opt_numbers_as_text = {
    "numbers-as-text", OPTION_FLAG, .text = "keep numbers such as 1.10 as text, exactly as written"
};
static const struct cli_option opt_references_as_text = {
    "references-as-text", OPTION_FLAG, .text = "keep ${...} as text, not as a reference to a config"
};
static const struct cli_option opt_nested = { "nested", OPTION_FLAG,
                                              .text =
                                                  "turn nested objects into keys with slashes" };
static const struct cli_option opt_below = { "below", OPTION_TEXT, "PREFIX",
                                             .text = "the prefix to put before the imported names",
                                             .names = NAMES_CONFIG };
static const struct cli_option opt_replace = {
    "replace", OPTION_FLAG,
    .text = "delete the configs that the file lacks, below --below or in the project"
};
static const struct cli_option opt_follow = {
    "follow", OPTION_FLAG, .text = "keep copying changes from the source, including deletions"
};
static const struct cli_option opt_source_query = {
    "source-query", OPTION_TEXT, "SQL",
    .text = "a query that returns the columns key, value[, "
            "environment[, type]]"
};
static const struct cli_option opt_redis_format = {
    "format", OPTION_TEXT, "cache",
    .text = "read the keys config:KEY:ENVIRONMENT that a sink writes"
};
static const struct cli_option opt_source_namespace = { "source-namespace", OPTION_TEXT, "ID",
                                                        .text = "the namespace to read "
                                                                "(default: public)" };
static const struct cli_option opt_source_profiles = {
    "source-profiles", OPTION_TEXT, "NAME,...",
    .text = "the Spring profiles that occur in file names (default: guessed)"
};
static const struct cli_option opt_consul_to = { "to", OPTION_TEXT, "ADDRESS",
                                                 .text =
                                                     "the --listen-consul address of a member" };
static const struct cli_option opt_consul_only = {
    "only", OPTION_TEXT, "PART,...",
    .text = "what to copy with --to: acls, keys, services, "
            "queries (default: all)"
};
static const struct cli_option opt_from_endpoint = { "from-endpoint", OPTION_TEXT, "HOST:PORT,...",
                                                     .text = "the endpoints of a running etcd" };
static const struct cli_option opt_from_snapshot = {
    "from-snapshot", OPTION_TEXT, "FILE", .text = "a file written by etcdctl snapshot save"
};
static const struct cli_option opt_from_data_dir = { "from-data-dir", OPTION_TEXT, "DIR",
                                                     .text =
                                                         "the data directory of a stopped etcd" };

static const struct cli_verb import_verbs[] = {
    { "FILE", VERB_WRITES, import_file, .names = { NAMES_CONFIG, .option = "below" },
      .text = "read configs from a YAML, JSON, .env, .properties, TOML, INI or XML file, or a "
              "ConfigMap",
      .options = { &opt_import_format, &opt_select, &opt_nested, &opt_numbers_as_text,
                   &opt_references_as_text, &opt_environment, &opt_below, &opt_replace, &opt_parts,
                   &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_draft,
                   &opt_rollout, &opt_wait, &opt_watch } },
    { "postgres URL", VERB_WRITES, import_from_external_system,
      .text = "read the tables \"configurations\" and \"feature_flags\", or the result of "
              "--source-query",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_query,
                   &opt_source_password_file } },
    { "redis URL", VERB_WRITES, import_from_external_system,
      .text = "read strings and hashes; with --format cache, read keys named "
              "config:KEY:ENVIRONMENT",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_redis_format,
                   &opt_source_cacert, &opt_source_password_file } },
    { "consul URL", VERB_WRITES, import_from_external_system,
      .text =
          "import Consul's keys as configs. With --to, copy ACLs, keys, services and prepared "
          "queries to confman's Consul API instead; --replace then deletes the imported keys that "
          "Consul no longer has",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_token, &opt_source_password_file, &opt_consul_to,
                   &opt_consul_only } },
    { "apollo URL", VERB_WRITES, import_from_external_system,
      .text = "read the released configs of Apollo's portal",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_token, &opt_source_password_file } },
    { "nacos URL", VERB_WRITES, import_from_external_system,
      .text = "read the configs of a Nacos namespace",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix, &opt_source_cacert,
                   &opt_source_user, &opt_source_password_file, &opt_source_namespace } },
    { "spring DIR", VERB_WRITES, import_from_external_system,
      .text = "read a checkout of a Spring Cloud Config repository",
      .options = { &opt_environment, &opt_below, &opt_replace, &opt_parts, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_follow,
                   &opt_until_caught_up, &opt_overwrite, &opt_source_prefix,
                   &opt_source_profiles } },
    { "etcd", VERB_WRITES, import_etcd,
      .text = "create a data directory with all revisions from etcd. The source is a running "
              "cluster, a snapshot or a data directory. Accepts the server's --data-dir, --name, "
              "--initial-cluster, --initial-cluster-token",
      .options = { &opt_from_endpoint, &opt_from_snapshot, &opt_from_data_dir, &opt_source_cacert,
                   &opt_source_cert, &opt_source_key, &opt_source_insecure_skip_tls_verify,
                   &opt_source_user, &opt_source_password_file, &opt_source_token, &opt_dry_run } },
    { 0 },
};

const struct cli_command import_command = {
    .name = "import",
    .group = GROUP_CONFIGS,
    .summary = "read configs from a file or another system",
    .text = "import configs from a file (docs/configs/values.md) or from another system "
            "(docs/migrate/import.md). A file is imported completely or not at all. From another "
            "system, what was changed or deleted here is left out, unless you pass --overwrite. To "
            "migrate an "
            "etcd cluster, take one snapshot, and run import etcd on that snapshot once for each "
            "member",
    .example = "confman import app.yaml --below app/ --environment prod --dry-run",
    .verbs = import_verbs,
};
