/* `confman quota`: over the REST door, for etcd's API has no such thing. */
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

enum { PATH_BYTES = 4096 };

static int check_length(const struct options *o, struct cli_request *r)
{
    return r->path.len < PATH_BYTES
               ? EXIT_DONE
               : cli_error(EXIT_USAGE, "quota %s: the name is too long", o->args[0]);
}

/* A limit may have 19 digits. Such a number is read as text, so it is copied, not converted. */
static void limit_cell(struct table *t, const json_t *quota, const char *name, const char *used)
{
    const json_t *max = json_object_get(quota, name);
    const json_t *now = used ? json_object_get(quota, used) : NULL;
    bool limited = json_is_string(max) || json_integer_value(max);
    struct buf *cell = table_add_cell_buffer(t);
    if (now)
        buf_format(cell, "%lld%s", (long long)json_integer_value(now), limited ? "/" : "");
    if (limited)
        jsonr_write_lossless(max, cell);
    else if (!now)
        buf_text(cell, "-");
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

static void print_list(const json_t *answer)
{
    static const struct column columns[] = {
        { "KIND", .pipe = "%-7s" },
        { "KEYS", .pipe = " %-22s" },
        { "BYTES", " %-22s", .kind = COLUMN_SIZE },
        { "RATE", .pipe = " %-22s" },
        { "BURST", .pipe = " %-22s" },
        { "NAME", .pipe = " %s" },
        { 0 },
    };
    table_print(columns, TABLE_HEADINGS, json_object_get(answer, "quotas"), quota_cells);
}

static int run_set_user(const struct options *o, struct arena *arena)
{
    int status = request_run(o, arena);
    if (status == EXIT_DONE)
        door_warn_if_missing(o, "/v1/users/", "user", o->args[2]);
    return status;
}

/* ---- confman quota ---- */

static const struct cli_option opt_max_keys = { "max-keys", OPTION_NUMBER, "N",
                                                .text =
                                                    "the maximum number of keys below the prefix",
                                                .sends_zero = true };
static const struct cli_option opt_max_bytes = { "max-bytes", OPTION_SIZE, "SIZE",
                                                 .text = "the maximum total size of the keys and "
                                                         "values below the prefix",
                                                 .sends_zero = true };
static const struct cli_option opt_rate = { "rate", OPTION_NUMBER, "N",
                                            .text = "the maximum number of requests per second, "
                                                    "on each node",
                                            .sends_zero = true };
static const struct cli_option opt_burst = {
    "burst", OPTION_NUMBER, "N",
    .text = "requests allowed in a burst (default: the same as --rate)", .sends_zero = true
};

static const struct cli_verb quota_verbs[] = {
    { "set prefix PREFIX", VERB_WRITES, .method = "PUT", .path = "/v1/quotas/prefix/$2",
      .body = "{max_keys, max_bytes, rate, burst}", .prepare = check_length, .says = "OK",
      .text = "limit keys, bytes or requests below a prefix",
      .options = { &opt_max_keys, &opt_max_bytes, &opt_rate, &opt_burst },
      .would = "set the quota of prefix $2" },
    { "set user NAME", VERB_WRITES, run_set_user, .method = "PUT", .path = "/v1/quotas/user/$2",
      .body = "{max_keys, max_bytes, rate, burst}", .prepare = check_length, .says = "OK",
      .text = "limit a user's request rate",
      .options = { &opt_max_keys, &opt_max_bytes, &opt_rate, &opt_burst },
      .would = "set the quota of user $2" },
    { "list", VERB_READS, .method = "GET", .path = "/v1/quotas", .print = print_list,
      .text = "list quotas and their current usage" },
    { "delete prefix PREFIX", VERB_WRITES, .method = "DELETE", .path = "/v1/quotas/prefix/$2",
      .prepare = check_length, .says = "OK", .text = "remove the quota of a prefix",
      .would = "delete the quota of prefix $2" },
    { "delete user NAME", VERB_WRITES, .method = "DELETE", .path = "/v1/quotas/user/$2",
      .prepare = check_length, .says = "OK", .text = "remove the quota of a user",
      .would = "delete the quota of user $2" },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command quota_command = {
    .name = "quota",
    .group = GROUP_ACCESS,
    .summary = "limit what a prefix or a user may use",
    .text = "limit what a prefix or a user may use. A prefix covers plain keys, and the configs "
            "and flags of all environments. The verb set keeps the limits that it does not name; 0 "
            "removes one",
    .example = "confman quota set prefix team-a/ --max-keys 10000 --max-bytes 100000000 --rate 500",
    .verbs = quota_verbs,
};
