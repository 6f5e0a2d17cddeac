/* `confman service watch`: which instances come, go and change, until interrupted. */
#include <string.h>
#include <time.h>
#include "cli/cli_int.h"

struct watching {
    const struct options *o;
    struct buf text; /* that came and is no whole line yet */
    bool services;   /* the event whose data comes next is one */
    bool told;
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
            service_print(item);
    }
}

static int take_message(struct watching *w, struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *message;
    w->told = true;
    if (w->o->json) {
        printf("%.*s\n", SPAN_ARG(text));
    } else if (jsonr_read(text, &message, why) == ERR_OK) {
        if (jsonr_get_bool(message, "full") && !json_array_size(json_object_get(message, "up")))
            puts("none");
        print_list("up", json_object_get(message, "up"));
        print_list("changed", json_object_get(message, "changed"));
        print_list("down", json_object_get(message, "down"));
        json_decref(message);
    }
    return fflush(stdout) == 0 ? EXIT_DONE : EXIT_REFUSED;
}

static int take_line(struct watching *w, struct span line)
{
    struct span event = SPAN("event: "), data = SPAN("data: ");
    if (span_starts(line, event))
        w->services = span_is(span_from(line, event.len), "services");
    else if (w->services && span_starts(line, data))
        return take_message(w, span_from(line, data.len));
    return EXIT_DONE;
}

static int take(void *context, struct span bytes)
{
    struct watching *w = context;
    int status = EXIT_DONE;
    const uint8_t *end;
    buf_span(&w->text, bytes);
    while (status == EXIT_DONE && w->text.len &&
           (end = memchr(w->text.data, '\n', w->text.len)) != NULL) {
        size_t len = (size_t)(end - w->text.data);
        status = take_line(w, span_of(w->text.data, len));
        buf_consume(&w->text, len + 1);
    }
    return status;
}

int service_watch(const struct options *o, struct arena *arena)
{
    struct watching w = { .o = o };
    struct buf path;
    int status;
    buf_open(&path, arena->alloc);
    buf_text(&path, "/v1/subscribe?topic=services");
    path_query(&path, "service", o->args[1]);
    path_query(&path, "ns", o->ns);
    buf_u8(&path, 0);
    do { /* a server that stops, or is lost, is not the end: another may answer */
        struct client *c = client_open(o);
        w.services = false;
        buf_open(&w.text, arena->alloc);
        status = c ? client_follow(c, (const char *)path.data, take, &w) : EXIT_UNREACHABLE;
        buf_close(&w.text);
        if (c)
            client_close(c);
        if (w.told && status != EXIT_REFUSED)
            nanosleep(&(struct timespec){ 1, 0 }, NULL);
    } while (w.told && status != EXIT_REFUSED);
    buf_close(&path);
    return status;
}
