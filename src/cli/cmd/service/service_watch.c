/* `confman service watch`: prints instances as they are added, removed or changed, until
 * interrupted. */
#include <string.h>
#include <time.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

struct watch_state {
    const struct options *o;
    struct buf text; /* received bytes of an incomplete line */
    bool services;   /* the current server-sent event has the type "services" */
    /* `failed` is true if the current event ends the subscription. `final` is true if a reconnect
     * would not help either. */
    bool failed, final;
    bool running;  /* the current connection has delivered instances */
    json_t *known; /* its keys are the IDs of the instances that are up */
    bool received_any;
};

static void print_list(const char *word, const json_t *list)
{
    json_t *item;
    size_t i;
    json_array_foreach(list, i, item)
    {
        const char *id = json_string_value(item);
        printf("%s\t", word);
        if (id)
            print_name(span_text(id));
        else
            cli_print_service_instance(item);
    }
}

/* Updates w->known from a message. A full list, such as the one sent after a reconnect, does not
 * say which instances were removed. So this prints as removed the known instances that such a list
 * lacks. */
static void track_instances(struct watch_state *w, const json_t *message)
{
    json_t *before = jsonr_get_bool(message, "full") ? w->known : NULL, *item;
    const char *id;
    size_t i;
    if (before)
        w->known = json_object();
    json_array_foreach(json_object_get(message, "up"), i, item)
    {
        json_object_set_new(w->known, jsonr_get_string(item, "id"), json_true());
    }
    json_array_foreach(json_object_get(message, "down"), i, item)
    {
        json_object_del(w->known, json_string_value(item));
    }
    json_object_foreach(before, id, item)
    {
        if (json_object_get(w->known, id))
            continue;
        printf("down\t");
        print_name(span_text(id));
    }
    json_decref(before);
}

static int print_message(struct watch_state *w, struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *message;
    w->received_any = true;
    if (w->o->json) {
        printf("%.*s\n", SPAN_ARG(text));
    } else if (jsonr_parse_file_contents(text, false, &message, why) == ERR_OK) {
        track_instances(w, message);
        if (jsonr_get_bool(message, "full") && !json_array_size(json_object_get(message, "up")))
            puts("none");
        print_list("up", json_object_get(message, "up"));
        print_list("changed", json_object_get(message, "changed"));
        print_list("down", json_object_get(message, "down"));
        json_decref(message);
    }
    return fflush(stdout) == 0 ? EXIT_DONE : EXIT_REFUSED;
}

static int report_failure(int status, struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *message;
    if (jsonr_parse_file_contents(text, false, &message, why) != ERR_OK)
        return cli_report_malformed_response();
    status = cli_error(status, "cannot watch the service: %s", jsonr_get_string(message, "detail"));
    json_decref(message);
    return status;
}

static int handle_line(struct watch_state *w, struct span line)
{
    struct span event = SPAN("event: "), data = SPAN("data: ");
    if (span_starts(line, event)) {
        struct span type = span_from(line, event.len);
        w->services = span_is(type, "services");
        w->failed = span_is(type, "denied") || span_is(type, "error");
        /* A denial is final only if no instances have been delivered yet. A later denial may just
         * mean that the token has expired, and reconnecting with a new login fixes that. */
        w->final = span_is(type, "denied") && !w->running;
        w->running |= w->services;
    } else if (w->failed && span_starts(line, data)) {
        return report_failure(w->final ? EXIT_REFUSED : EXIT_UNREACHABLE,
                              span_from(line, data.len));
    } else if (w->services && span_starts(line, data)) {
        return print_message(w, span_from(line, data.len));
    }
    return EXIT_DONE;
}

static int on_data(void *context, struct span bytes)
{
    struct watch_state *w = context;
    int status = EXIT_DONE;
    const uint8_t *end;
    buf_span(&w->text, bytes);
    while (status == EXIT_DONE && w->text.len &&
           (end = memchr(w->text.data, '\n', w->text.len)) != NULL) {
        size_t len = (size_t)(end - w->text.data);
        status = handle_line(w, span_of(w->text.data, len));
        buf_consume(&w->text, len + 1);
    }
    return status;
}

int cli_run_service_watch_command(const struct options *o, struct arena *arena)
{
    struct watch_state w = { .o = o, .known = json_object() };
    struct buf path;
    int status;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/subscribe?topic=services");
    path_query(&path, "service", o->args[1]);
    path_query(&path, "ns", option_text(o, "ns"));
    buf_u8(&path, 0);
    do { /* reconnects when a server stops or fails, since another may respond */
        struct client *c = w.received_any ? client_open(o) : client_borrow(o);
        w.services = w.running = false;
        buf_open(&w.text, arena->alloc);
        status = c ? client_follow(c, (const char *)path.data, on_data, &w) : EXIT_UNREACHABLE;
        /* Reconnect after ERR_UNHEALTHY too. A member returns that error only temporarily, while it
         * is stalled or loading a checkpoint. */
        if (c && w.received_any && client_http_status(c) == err_http(ERR_UNHEALTHY))
            status = EXIT_UNREACHABLE;
        buf_close(&w.text);
        if (c)
            client_close(c);
        if (w.received_any && status != EXIT_REFUSED)
            nanosleep(&(struct timespec){ 1, 0 }, NULL);
    } while (w.received_any && status != EXIT_REFUSED);
    buf_close(&path);
    json_decref(w.known);
    return status;
}
