/* `confman project notify` and `confman cluster notify`: the targets of notifications. */
#include "cli/cmd/access/notify.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/table.h"

const struct cli_option opt_notify_environment = {
    "environment", OPTION_TEXT, "NAME,...", .text = "leave out the events of other environments"
};
const struct cli_option opt_notify_events = {
    "events", OPTION_TEXT, "KIND,...",
    .text = "the events to send, such as default,config,flag.switched_on (default: those that "
            "somebody must know of or act on)"
};
const struct cli_option opt_notify_kind = {
    "kind", OPTION_TEXT, "slack|mattermost|teams|discord|google-chat|email|webhook",
    .text = "the messages' format (default: by the URL's host; webhook if that is unknown)"
};
const struct cli_option opt_notify_name = { "name", OPTION_TEXT, "NAME",
                                            .text = "the target's name (default: its kind)" };

static void write_target(const struct options *o, struct span url, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "url", url);
    if (option_given(o, "name"))
        jsonw_put_string(&w, "name", option_text(o, "name"));
    if (option_given(o, "kind"))
        jsonw_put_string(&w, "kind", option_text(o, "kind"));
    if (option_given(o, "environment")) {
        jsonw_name(&w, "environments");
        cli_words(&w, option_text(o, "environment"));
    }
    if (option_given(o, "events")) {
        jsonw_name(&w, "events");
        cli_words(&w, option_text(o, "events"));
    }
    jsonw_object_end(&w);
}

int cli_write_new_target(const struct options *o, struct cli_request *r)
{
    const char *argument = o->args[o->n_args - 1];
    int status = EXIT_DONE;
    struct buf url;
    /* In the project's place, the URL would be sent in the path, which the audit log keeps. */
    if (strstr(o->args[o->n_args - 2], "://"))
        return cli_error(EXIT_USAGE, "project notify add: give the project before the URL");
    buf_open(&url, &cli_heap);
    if (strcmp(argument, "-") == 0)
        status = door_file(argument, &url);
    else
        buf_text(&url, argument);
    while (url.len && url.data[url.len - 1] <= ' ')
        url.len--;
    write_target(o, buf_all(&url), &r->body);
    buf_close_wiped(&url);
    return status;
}

/* A pipe gets only a webhook's secret, so that it can be saved as a file. */
void cli_print_new_target(const json_t *target)
{
    bool is_signed = json_object_get(target, "secret") != NULL;
    if (is_signed)
        print_template("{secret}\n", target);
    if (is_signed && !terminal_stdout_is_tty())
        return;
    if (is_signed)
        puts("This secret signs the requests, and is shown only once. For a chat, give --kind.");
    print_template("added the target {name} ({kind}, {host}); to send a test: confman ", target);
    print_template(jsonr_get_text(target, "project").len ? "project notify test {project} {name}\n"
                                                         : "cluster notify test {name}\n",
                   target);
}

void cli_print_removed_target(const json_t *answer)
{
    if (json_object_get(answer, "dropped"))
        print_template("waiting events that were dropped: {dropped}\n", answer);
}

static void add_list(struct table *t, const json_t *list, const char *if_empty)
{
    if (json_array_size(list))
        table_add_list_cell(t, list);
    else
        table_add_cell(t, "%s", if_empty);
}

static void target_cells(struct table *t, const json_t *target)
{
    add_list(t, json_object_get(target, "environments"), "all");
    add_list(t, json_object_get(target, "events"), "default");
}

void cli_print_targets(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "KIND", "\t%s", .field = "kind" },
        { "TO", "\t%s", .field = "host" },
        { "ENVIRONMENTS", .pipe = "\t%s" },
        { "EVENTS", .pipe = "\t%s" },
        { "STATE", "\t%s", .field = "state" },
        { "WAITING", "\t%s", .field = "waiting", .kind = COLUMN_NUMBER },
        { "LOST", "\t%s", .field = "lost", .kind = COLUMN_NUMBER },
        { "LAST SENT", "\t%s", .field = "last_success", .kind = COLUMN_TIME, .otherwise = "never" },
        { "LAST FAILED", "\t%s", .field = "last_failure", .kind = COLUMN_TIME, .optional = true },
        { "ERROR", "\t%s", .field = "error", .optional = true, .last = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "targets"), target_cells);
}
