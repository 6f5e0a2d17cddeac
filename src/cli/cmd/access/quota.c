/* `confman quota`: over the REST door, for etcd's API has no such thing. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

enum { PATH_BYTES = 4096 };

/* The path's last word may be any bytes that a shell can give. */
static bool path_of(const char *kind, const char *name, char *out)
{
    struct buf word;
    buf_open(&word, &cli_heap);
    path_add(&word, name, "");
    int n = snprintf(out, PATH_BYTES, "/v1/quotas/%s/%.*s", kind, SPAN_ARG(buf_all(&word)));
    buf_close(&word);
    return n < PATH_BYTES;
}

static void limit_cell(struct table *t, const json_t *quota, const char *name, const char *used)
{
    long long max = jsonr_get_integer(quota, name);
    char text[64] = "-";
    const json_t *now = used ? json_object_get(quota, used) : NULL;
    if (now && max)
        snprintf(text, sizeof(text), "%lld/%lld", (long long)json_integer_value(now), max);
    else if (now)
        snprintf(text, sizeof(text), "%lld", (long long)json_integer_value(now));
    else if (max)
        snprintf(text, sizeof(text), "%lld", max);
    table_add_cell(t, "%s", text);
}

static void quota_cells(struct table *t, const json_t *quota)
{
    const json_t *user = json_object_get(quota, "user"), *prefix = json_object_get(quota, "prefix");
    const json_t *name = user ? user : prefix;
    const char *text =
        json_string_value(json_is_object(name) ? json_object_get(name, "base64") : name);
    table_add_cell(t, "%s", user ? "user" : "prefix");
    limit_cell(t, quota, "max_keys", "keys");
    limit_cell(t, quota, "max_bytes", "bytes");
    limit_cell(t, quota, "rate", NULL);
    limit_cell(t, quota, "burst", NULL);
    table_add_cell(t, "%s%s", json_is_object(name) ? "base64:" : "", text ? text : "");
}

static int print_list(struct span answer)
{
    char why[JSONR_WHY_MAX];
    static const struct column columns[] = {
        { "KIND", .pipe = "%-7s" },
        { "KEYS", .pipe = " %-22s" },
        { "BYTES", " %-22s", .kind = COLUMN_SIZE },
        { "RATE", .pipe = " %-22s" },
        { "BURST", .pipe = " %-22s" },
        { "NAME", .pipe = " %s" },
        { 0 },
    };
    json_t *json;
    if (jsonr_parse_file_contents(answer, false, &json, why) != ERR_OK)
        return cli_report_malformed_response();
    table_print(columns, TABLE_HEADINGS, json_object_get(json, "quotas"), quota_cells);
    json_decref(json);
    return EXIT_DONE;
}

static int ask(const struct options *o, const char *method, const char *path, struct span body,
               bool list)
{
    struct client *c = client_open(o);
    struct span answer = SPAN_NONE;
    int status = c ? client_http(c, method, path, body, &answer) : EXIT_UNREACHABLE;
    if (status == EXIT_DONE && o->json)
        printf("%.*s\n", SPAN_ARG(answer));
    else if (status == EXIT_DONE && list)
        status = print_list(answer);
    else if (status == EXIT_DONE)
        puts("OK");
    if (c)
        client_close(c);
    return status;
}

/* `set` replaces the whole quota. Names the limits that it removes because no option repeats them;
 * stored: the list of quotas from before. */
static void warn_of_removed(const struct options *o, const json_t *stored)
{
    static const struct {
        const char *field, *option;
    } limits[] = { { "max_keys", "max-keys" },
                   { "max_bytes", "max-bytes" },
                   { "rate", "rate" },
                   { "burst", "burst" } };
    const json_t *quota;
    size_t i;
    json_array_foreach(json_object_get(stored, "quotas"), i, quota)
    {
        const char *name = json_string_value(json_object_get(quota, o->args[1]));
        if (!name || strcmp(name, o->args[2]) != 0)
            continue;
        for (size_t k = 0; k < sizeof(limits) / sizeof(limits[0]); k++) {
            long long was = jsonr_get_integer(quota, limits[k].field);
            if (was && !option_given(o, limits[k].option))
                cli_error(EXIT_DONE, "quota set replaces all limits: --%s %lld is removed",
                          limits[k].option, was);
        }
    }
}

static int set_quota(const struct options *o, const char *path)
{
    char body[200];
    struct buf list;
    json_t *stored;
    snprintf(body, sizeof(body),
             "{\"max_keys\":%lld,\"max_bytes\":%lld,\"rate\":%lld,\"burst\":%lld}",
             (long long)option_number(o, "max-keys"), (long long)option_number(o, "max-bytes"),
             (long long)option_number(o, "rate"), (long long)option_number(o, "burst"));
    buf_open(&list, &cli_heap);
    buf_text(&list, "/v1/quotas");
    int status = door_read(o, "GET", &list, SPAN_NONE, &stored);
    if (status == EXIT_DONE && dry_run_is_active())
        warn_of_removed(o, stored);
    if (status == EXIT_DONE)
        status = ask(o, "PUT", path, span_text(body), false);
    if (status == EXIT_DONE)
        warn_of_removed(o, stored);
    json_decref(stored);
    buf_close(&list);
    return status;
}

static int set_limits(const struct options *o, struct arena *arena)
{
    char path[PATH_BYTES];
    (void)arena;
    if (!path_of(o->args[1], o->args[2], path))
        return cli_error(EXIT_USAGE, "quota set: the name is too long");
    int status = set_quota(o, path);
    if (status == EXIT_DONE && strcmp(o->args[1], "user") == 0)
        door_warn_if_missing(o, "/v1/users/", "user", o->args[2]);
    if (status == EXIT_DONE || status == EXIT_DRY_RUN)
        cli_warn_if_name_contains_asterisk(o->args[2]);
    return status;
}

static int delete_quota(const struct options *o, struct arena *arena)
{
    char path[PATH_BYTES];
    (void)arena;
    if (!path_of(o->args[1], o->args[2], path))
        return cli_error(EXIT_USAGE, "quota delete: the name is too long");
    return ask(o, "DELETE", path, SPAN_NONE, false);
}

static int list_quotas(const struct options *o, struct arena *arena)
{
    (void)arena;
    return ask(o, "GET", "/v1/quotas", SPAN_NONE, true);
}

/* ---- confman quota ---- */

static const struct cli_option opt_max_keys = { "max-keys", OPTION_NUMBER, "N",
                                                .text =
                                                    "the maximum number of keys below the prefix" };
static const struct cli_option opt_max_bytes = { "max-bytes", OPTION_SIZE, "SIZE",
                                                 .text = "the maximum total size of the keys and "
                                                         "values below the prefix" };
static const struct cli_option opt_rate = { "rate", OPTION_NUMBER, "N",
                                            .text = "the maximum number of requests per second, "
                                                    "on each node" };
static const struct cli_option opt_burst = {
    "burst", OPTION_NUMBER, "N", .text = "requests allowed in a burst (default: the same as --rate)"
};

static const struct cli_verb quota_verbs[] = {
    { "set prefix PREFIX", VERB_WRITES, set_limits,
      .text = "limit keys, bytes or requests below a prefix",
      .options = { &opt_max_keys, &opt_max_bytes, &opt_rate, &opt_burst },
      .would = "set the quota of prefix $2" },
    { "set user NAME", VERB_WRITES, set_limits, .text = "limit a user's request rate",
      .options = { &opt_max_keys, &opt_max_bytes, &opt_rate, &opt_burst },
      .would = "set the quota of user $2" },
    { "list", VERB_READS, list_quotas, .text = "list quotas and their current usage" },
    { "delete prefix PREFIX", VERB_WRITES, delete_quota, .text = "remove the quota of a prefix",
      .would = "delete the quota of prefix $2" },
    { "delete user NAME", VERB_WRITES, delete_quota, .text = "remove the quota of a user",
      .would = "delete the quota of user $2" },
    { 0 },
};

const struct cli_command quota_command = {
    .name = "quota",
    .group = GROUP_ACCESS,
    .summary = "limit what a prefix or a user may use",
    .text = "limit what a key prefix or a user may use. A quota applies on all members "
            "immediately. Setting a quota replaces all previous limits of that quota",
    .example = "confman quota set prefix team-a/ --max-keys 10000 --max-bytes 100000000 --rate 500",
    .verbs = quota_verbs,
};
