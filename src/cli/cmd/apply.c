/* `confman apply`: sends the config, flag and service changes in a file as one /v1/txn request. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

/* Builds the request body from the file's JSON. The change_log field is inserted before the file's
 * own fields. */
static int build_body(const struct options *o, struct span json, struct buf *out)
{
    bool list = json.len && json.data[0] == '[';
    if (!list && (!json.len || json.data[0] != '{'))
        return cli_complain(EXIT_USAGE,
                            "apply: %s must have an array of changes, or an object "
                            "{\"changes\": [...]}",
                            o->args[0]);
    if (!option_text(o, "change-log")) {
        buf_span(out, json);
        return EXIT_DONE;
    }
    struct jsonw w;
    buf_text(out, "{\"change_log\":");
    jsonw_open(&w, out);
    jsonw_text(&w, span_text(option_text(o, "change-log")));
    buf_text(out, list ? ",\"changes\":" : ",");
    buf_span(out, list ? json : span_from(json, 1));
    buf_text(out, list ? "}" : "");
    return EXIT_DONE;
}

static void print_answer(const json_t *a)
{
    bool dry = jsonr_get_bool(a, "dry_run");
    size_t i, services = 0;
    json_t *s;
    print_changes(a);
    json_array_foreach(json_object_get(a, "services"), i, s)
    {
        if (!jsonr_get_bool(s, "changed"))
            continue;
        printf("%s %s\n", jsonr_get_string(s, "kind"),
               terminal_escape(jsonr_get_string(s, "instance_id")));
        services++;
    }
    printf("%s: %lld", dry ? "would be changed" : "changed",
           jsonr_get_integer(a, "changed") + (long long)services);
    if (!dry)
        printf(", revision %lld", jsonr_get_integer(a, "revision"));
    putchar('\n');
}

static int send_txn(const struct options *o, struct span body, struct arena *arena)
{
    struct buf path;
    json_t *a;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/txn");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "dry_run", option_flag(o, "dry-run") ? "true" : NULL);
    path_query(&path, "confirm", option_flag(o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(o, "force") ? "true" : NULL);
    int status = door_ask(o, "POST", &path, body, &a);
    if (status == EXIT_DONE && a)
        print_answer(a);
    json_decref(a);
    buf_close(&path);
    return status;
}

static int run_apply(const struct options *o, struct arena *arena)
{
    struct buf file, body;
    buf_open(&file, arena->alloc);
    buf_open(&body, arena->alloc);
    int status = document_read(o->args[0], &file);
    if (status == EXIT_DONE)
        status = build_body(o, buf_all(&file), &body);
    if (status == EXIT_DONE)
        status = send_txn(o, buf_all(&body), arena);
    buf_close(&file);
    buf_close(&body);
    return status;
}

/* ---- confman apply ---- */

static const struct cli_verb apply_verbs[] = {
    { "FILE|-", VERB_WRITES, run_apply,
      .options = { &opt_environment, &opt_change_log, &opt_dry_run, &opt_confirm, &opt_force,
                   &opt_now } },
    { 0 },
};

const struct cli_command apply_command = {
    .name = "apply",
    .group = GROUP_CONFIGS,
    .summary = "change configs, flags and services together",
    .text = "apply the changes in a JSON or YAML file as one transaction, like POST /v1/txn: "
            "configs, flags, references to secrets, and the registration, deregistration or "
            "maintenance of services",
    .example = "confman apply release-7.json --change-log 'release 7' --dry-run",
    .verbs = apply_verbs,
};
