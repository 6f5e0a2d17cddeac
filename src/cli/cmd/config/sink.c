/* `confman sink`: implements the verbs, and reads a sink's settings from its file and the
 * options. */
#include "agent/sink/sink.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "io/charset/charset.h"
#include "wire/yaml/yaml.h"

#define SINKS_FOLDER "/etc/confman/sinks"

static int read_file(const char *path, struct sink_settings *s, struct arena *arena)
{
    char why[YAML_WHY_MAX] = "the file is too large";
    const char *error = NULL;
    struct buf file, json;
    struct span text;
    buf_open(&file, &cli_heap);
    buf_open(&json, &cli_heap);
    int status = door_file(path, &file);
    if (status != EXIT_DONE)
        cli_error(status, "a sink needs its target: give --to URL, or its settings with --file");
    if (status == EXIT_DONE) {
        error = charset_decode(buf_all(&file), NULL, arena, &text);
        if (!error)
            error = yaml_json(text, NULL, &json, why) == ERR_OK
                        ? sink_settings_parse_json(s, buf_all(&json), arena)
                        : why;
    }
    buf_close(&file);
    buf_close(&json);
    return error ? cli_error(EXIT_USAGE, "%s: %s", path, error) : status;
}

static int read_settings(const struct options *o, struct sink_settings *s, struct arena *arena)
{
    const char *error = NULL, *file = option_text(o, "file");
    if (!feed_sink_name_is_valid(span_text(o->args[1])))
        return cli_error(EXIT_USAGE, FEED_NAME_RULE);
    sink_settings_init(s);
    if (!file && !option_text(o, "to"))
        file = arena_format(arena, SINKS_FOLDER "/%s.yaml", o->args[1]);
    if (file && read_file(file, s, arena) != EXIT_DONE)
        return EXIT_USAGE;
    s->to = option_text_or(o, "to", s->to);
    size_t in_file = s->n_environments;
    for (int i = 0; i < option_list(o, "set")->n && !error; i++) {
        const char *pair = option_list(o, "set")->items[i], *equals = strchr(pair, '=');
        error = equals ? sink_settings_set(s, span_of(pair, (size_t)(equals - pair)),
                                           span_text(equals + 1), arena)
                       : "--set requires NAME=VALUE";
    }
    if (in_file && s->n_environments > in_file)
        cli_error(EXIT_DONE, "warning: --set environments adds to the environments in %s", file);
    if (!error)
        error = sink_settings_parse_url_and_validate(s, arena);
    return error ? cli_error(EXIT_USAGE, "sink %s: %s", o->args[1], error) : EXIT_DONE;
}

static int run(const struct options *o, struct arena *arena)
{
    struct sink_settings s;
    int status = read_settings(o, &s, arena);
    if (status != EXIT_DONE)
        return status;
    if (option_given(o, "overwrite"))
        s.overwrite = option_flag(o, "overwrite");
    return sink_run(o, &s, arena);
}

static int verify(const struct options *o, struct arena *arena)
{
    struct sink_settings s;
    int status = read_settings(o, &s, arena);
    return status == EXIT_DONE ? sink_verify_target_matches_cluster(o, &s, arena) : status;
}

static const struct column sink_columns[] = {
    { "NAME", "%-16s", .field = "name", .otherwise = "-" },
    { "STATE", " %-9s", .field = "state", .otherwise = "-" },
    { "REVISION", " %-10s", .field = "revision", .otherwise = "-" },
    { "BEHIND", " %-8s", .field = "lag_revisions", .otherwise = "-" },
    { "CHANGES", " %-10s", .field = "changes", .otherwise = "-" },
    { "RUNNER", " %-20s", .field = "runner", .otherwise = "-" },
    { "TARGET", " %s", .field = "target", .otherwise = "-" },
    { "ERROR", "\n  %s", .field = "error", .optional = true },
    { 0 },
};

static void print_sinks(const json_t *answer)
{
    table_print(sink_columns, TABLE_HEADINGS, json_object_get(answer, "items"), NULL);
}

static int check_name(const struct options *o, struct cli_request *r)
{
    (void)r;
    return feed_sink_name_is_valid(span_text(o->args[1])) ? EXIT_DONE
                                                          : cli_error(EXIT_USAGE, FEED_NAME_RULE);
}

/* ---- confman sink ---- */

static const struct cli_option opt_to = {
    "to", OPTION_TEXT, "URL",
    .text = "the target: postgres://, redis://, kafka://HOST:PORT/TOPIC or https://"
};
static const struct cli_option opt_file = {
    "file", OPTION_TEXT, "FILE",
    .text = "the sink's settings in YAML. If you give neither this option nor --to, the command "
            "reads /etc/confman/sinks/NAME.yaml"
};
static const struct cli_option opt_set = {
    "set", OPTION_LIST, "NAME=VALUE",
    .text = "one setting, as in the file. Scope: environments (default: all), prefix, flags "
            "(true). Credentials: password_file, secret_file, ca_file. Timing: interval_ms between "
            "polls (50), check_s between comparisons (10, or longer if they are slow; 0 is never), "
            "lease_s until a standby takes over (10), timeout_s of a request (30). Redis: "
            "key_prefix, ttl_s (3600; 0 is never). Kafka: partitions (6). Webhook: batch_bytes "
            "(524288)"
};
static const struct cli_option opt_run_overwrite = {
    "overwrite", OPTION_FLAG, .text = "replace data that somebody else wrote to the target"
};
static const struct cli_option opt_resync = {
    "resync", OPTION_FLAG,
    .text = "rewrite all data at the target first, and delete extra entries within the scope. With "
            "a new target or scope, deleting also needs --overwrite"
};
static const struct cli_option opt_run_until_caught_up = {
    "until-caught-up", OPTION_FLAG,
    .text = "exit when the target has caught up; the status is 3 if interrupted before"
};
static const struct cli_option opt_runner = {
    "runner", OPTION_TEXT, "NAME",
    .text = "the name of this process in confman sink list (default: host and process)"
};

static const struct cli_verb sink_verbs[] = {
    { "run NAME", VERB_WRITES, run,
      .text = "run a sink until interrupted; a second process for the same sink waits as a standby",
      .options = { &opt_to, &opt_file, &opt_set, &opt_run_overwrite, &opt_resync,
                   &opt_run_until_caught_up, &opt_runner } },
    { "verify NAME", VERB_READS, verify,
      .text = "compare a sink's target with the cluster; exit with 1 if they differ, and with 3 if "
              "one cannot be read. A webhook cannot be verified",
      .options = { &opt_to, &opt_file, &opt_set } },
    { "list", VERB_READS, .method = "GET", .path = "/v1/sinks", .print = print_sinks,
      .text = "list sinks, their state, and how many revisions each is behind" },
    { "delete NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/sinks/$1",
      .prepare = check_name, .says = "deleted; its data and its position stay at the target",
      .text = "delete a stopped sink, so that compaction no longer waits for it",
      .would = "delete sink $1 with its position in the history" },
    { 0 },
};

const struct cli_command sink_command = {
    .name = "sink",
    .group = GROUP_OPERATIONS,
    .summary = "copy changes to PostgreSQL, Redis, Kafka or a webhook",
    .text = "copy configs and flags to PostgreSQL, Redis, Kafka or a webhook as they change, in "
            "order and exactly once; secrets are never copied. Settings: docs/configs/sinks.md",
    .example = "confman sink run cache --to redis://127.0.0.1:6379 --set environments=prod",
    .verbs = sink_verbs,
};
