/* Prints a rollout that has started, and follows it to its end. */
#include <string.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

enum {
    VALUE_SHOWN_MAX = 40, /* longer values are truncated to this many bytes when printed */
    BAR_WIDTH = 10,       /* width of a progress bar, in characters */
    POLL_US = 250000,
    /* Consecutive failed polls that are tolerated, for example during a leader election. */
    POLL_FAILURES_MAX = 120,
};

static const char *cell(const json_t *o, const char *name)
{
    return terminal_escape_single_line(jsonr_get_string(o, name));
}

static bool has_state(const json_t *r, const char *state)
{
    return strcmp(cell(r, "state"), state) == 0;
}

const char *cli_rollout_words(const json_t *r, const char *text)
{
    static char plain[1024];
    const json_t *by = json_object_get(r, "by");
    const char *label = json_array_size(by) == 1 ? json_string_value(json_array_get(by, 0)) : NULL;
    size_t used = 0;
    if (!text[0])
        return text;
    if (strcmp(text, "undone") == 0)
        return "rolled back";
    if (strcmp(text, "going") == 0 && terminal_stdout_is_tty())
        return "running";
    /* A reason may be a user's, so "unit tests" must stay as it is. */
    for (const char *at = text, *end; *at && used < sizeof(plain); at = end) {
        end = at + (*at == ' ' ? 1 : strcspn(at, " "));
        struct span word = span_of(at, (size_t)(end - at));
        bool plural = span_is(word, "units");
        if (plural || (span_is(word, "unit") && (!*end || strncmp(end, " of ", 4) == 0)))
            word = span_text(label ? label : "host");
        else if (span_is(word, "everybody") && !*end)
            word = SPAN("all");
        used += (size_t)snprintf(plain + used, sizeof(plain) - used, "%.*s%s", SPAN_ARG(word),
                                 plural ? "s" : "");
    }
    return used < sizeof(plain) ? terminal_escape_single_line(plain) : text;
}

static void print_value(const json_t *value, const char *otherwise)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    if (value)
        jsonr_write_lossless(value, &b);
    else
        buf_text(&b, otherwise);
    if (b.len > VALUE_SHOWN_MAX) {
        b.len = utf8_truncate(buf_all(&b), VALUE_SHOWN_MAX).len;
        buf_text(&b, "...");
    }
    write_name(buf_all(&b));
    buf_close(&b);
}

void cli_print_rollout_changes(const json_t *r)
{
    const json_t *changes = json_object_get(r, "changes");
    for (size_t i = 0; i < json_array_size(changes); i++) {
        const json_t *c = json_array_get(changes, i);
        if (json_object_get(r, "dry_run"))
            fputs("dry run: ", stdout);
        else
            printf("%lld: ", jsonr_get_integer(r, "id"));
        printf("%s ", cell(c, "key"));
        if (*cell(c, "inherited_from")) {
            print_value(json_object_get(c, "inherited"), "...");
            printf(" (from %s)", cell(c, "inherited_from"));
        } else {
            print_value(json_object_get(c, "from"),
                        jsonr_get_integer(c, "version") ? "..." : "(none)");
        }
        fputs(" -> ", stdout);
        print_value(json_object_get(c, "to"), strcmp(cell(c, "op"), "set") == 0 ? "..." : "(none)");
        printf(", in %s\n", cell(c, "environment"));
    }
}

static void print_canaries(const json_t *r, long long units)
{
    const json_t *all = json_object_get(r, "canaries");
    for (size_t i = 0; i < json_array_size(all); i++) {
        const json_t *c = json_array_get(all, i);
        printf("%s%s", i ? ", " : "canaries: ", cell(c, "client"));
        printf(" (%s)", cell(c, *cell(c, "host") ? "host" : "instance"));
    }
    if (units > (long long)json_array_size(all))
        printf(", and %lld more", units - (long long)json_array_size(all));
    if (json_array_size(all))
        putchar('\n');
}

void cli_print_rollout_waves(const json_t *r)
{
    const json_t *waves = json_object_get(r, "waves"), *clients = json_object_get(r, "clients");
    for (size_t i = 0; i < json_array_size(waves); i++) {
        const json_t *w = json_array_get(waves, i);
        long long units = jsonr_get_integer(w, "units"),
                  ahead = (long long)i + 1 - jsonr_get_integer(r, "wave");
        int full = units        ? (int)(jsonr_get_integer(w, "running") * BAR_WIDTH / units)
                   : ahead <= 0 ? BAR_WIDTH
                                : 0;
        printf("%c %2zu  [%.*s%.*s]  ", ahead ? ' ' : '>', i + 1, full, "##########",
               BAR_WIDTH - full, "..........");
        if (json_object_get(w, "units"))
            printf("%-20s %lld of %lld\n", cli_rollout_words(r, cell(w, "name")),
                   jsonr_get_integer(w, "running"), units);
        else if (strcmp(cell(w, "compares"), "nothing") == 0)
            printf("%-20s no control group\n", cli_rollout_words(r, cell(w, "name")));
        else
            puts(cli_rollout_words(r, cell(w, "name")));
    }
    if (json_object_get(r, "canaries") && jsonr_get_integer(r, "wave") <= 1)
        print_canaries(r, jsonr_get_integer(json_array_get(waves, 0), "units"));
    for (size_t i = 0; i < json_array_size(json_object_get(r, "regions")); i++) {
        const json_t *g = json_array_get(json_object_get(r, "regions"), i);
        printf("in region %s, %lld of %lld %s have it, %lld run it\n", cell(g, "name"),
               jsonr_get_integer(g, "in"), jsonr_get_integer(g, "units"),
               cli_rollout_words(r, "units"), jsonr_get_integer(g, "running"));
    }
    if (json_object_get(r, "stopped_here"))
        puts("this region has gone back to the old values");
    if (jsonr_get_integer(clients, "units") && jsonr_get_integer(clients, "others"))
        printf("clients without labels, which come last: %lld\n",
               jsonr_get_integer(clients, "others"));
    if (*cell(clients, "silent_member"))
        printf("member %s does not answer: its clients are not counted\n",
               cell(clients, "silent_member"));
}

void cli_print_rollout_event(const json_t *r, const json_t *e)
{
    printf("%s  %s", cell(e, "time"), cli_rollout_words(r, cell(e, "what")));
    if (strcmp(cell(e, "what"), "wave") == 0)
        printf(" %lld", jsonr_get_integer(e, "wave"));
    if (*cell(e, "by"))
        printf(" by %s", cell(e, "by"));
    printf("%s%s\n", *cell(e, "why") ? ": " : "", cli_rollout_words(r, cell(e, "why")));
}

void cli_print_rollout_outcomes(const json_t *r)
{
    const json_t *all = json_object_get(r, "outcomes");
    for (size_t i = 0; i < json_array_size(all); i++)
        if (!strstr(jsonr_get_string(r, "why"), jsonr_get_string(json_array_get(all, i), "why")))
            puts(cell(json_array_get(all, i), "why"));
}

static void print_watching(const json_t *r)
{
    const json_t *gates = json_object_get(r, "gates");
    for (size_t i = 0; i < json_array_size(gates); i++) {
        const json_t *g = json_array_get(gates, i);
        if (*cell(g, "metric"))
            printf("watched by %s%s\n", cell(g, "metric"),
                   jsonr_get_bool(g, "always") ? ", as all such rollouts of the project are" : "");
    }
}

/* Prints the rollout's log events that are newer than the event *last, and sets *last to the newest
 * event. */
static void print_new_events(const json_t *r, json_t **last)
{
    const json_t *log = json_object_get(r, "log");
    size_t from = json_array_size(log);
    while (from && !json_equal(json_array_get(log, from - 1), *last))
        from--;
    if (!from && *last && json_array_size(log) &&
        strcmp(cell(json_array_get(log, json_array_size(log) - 1), "time"), cell(*last, "time")) <=
            0)
        return; /* a lagging member sent an older log, so there is nothing new to print */
    for (; from < json_array_size(log); from++) {
        json_decref(*last);
        cli_print_rollout_event(r, *last = json_incref(json_array_get(log, from)));
    }
    fflush(stdout);
}

/* Polls a rollout until it ends. Returns EXIT_REFUSED if it was rolled back. Failed polls are
 * retried once the rollout is known to exist. Set `exists` if that is known already; otherwise the
 * first poll must succeed. */
int cli_wait_for_rollout(const struct options *o, long long id, bool exists)
{
    struct buf path;
    json_t *r = NULL, *last = NULL;
    int status = EXIT_DONE, failures = exists ? 0 : POLL_FAILURES_MAX;
    buf_open(&path, &cli_heap);
    while (failures <= POLL_FAILURES_MAX && !has_state(r, "done") && !has_state(r, "undone")) {
        if (r || status != EXIT_DONE)
            usleep(POLL_US);
        json_decref(r);
        buf_reset(&path);
        buf_format(&path, "/v1/rollouts/%lld", id);
        /* Poll silently, and print an error only if the last allowed attempt fails. If the
         * credential is invalid, retrying cannot help, so make the next attempt the last. */
        if (failures < POLL_FAILURES_MAX) {
            bool credential_is_invalid;
            r = door_poll(o, &path, &credential_is_invalid);
            if (credential_is_invalid)
                failures = POLL_FAILURES_MAX - 1;
            status = r ? EXIT_DONE : EXIT_UNREACHABLE;
        } else {
            status = door_read(o, "GET", &path, SPAN_NONE, &r);
        }
        exists = exists || r;
        failures = status == EXIT_DONE ? 0 : failures + 1;
        if (r && !o->json)
            print_new_events(r, &last);
    }
    if (exists && status != EXIT_DONE)
        fprintf(stderr,
                "warning: the rollout may still be running; see confman rollout status %lld\n", id);
    if (r && o->json) {
        door_print(r, false);
        putchar('\n');
    } else if (r) {
        cli_print_rollout_outcomes(r);
    }
    status = has_state(r, "undone") ? EXIT_REFUSED : status;
    buf_close(&path);
    json_decref(last);
    json_decref(r);
    return status;
}

int cli_follow_rollout(const struct options *o, const json_t *r)
{
    bool waits = option_flag_if_declared(o, "wait") && !json_object_get(r, "dry_run");
    cli_print_warning(r);
    if (!o->json) {
        cli_print_rollout_changes(r);
        cli_print_rollout_waves(r);
        print_watching(r);
    } else if (!waits) {
        door_print(r, false);
        putchar('\n');
    }
    return waits ? cli_wait_for_rollout(o, jsonr_get_integer(r, "id"), true) : EXIT_DONE;
}
