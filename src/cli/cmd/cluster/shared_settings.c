/* Gives a joining member the settings of the member that has admitted it, adapted to this machine.
 * The server decides which settings are shared (node/params/param_scope.c). */
#include "base/format.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/message.h"
#include "io/tcp/tcp.h"

static bool was_given(const struct setup *s, const char *name)
{
    const struct option_list *given = option_list(s->o, "set");
    for (int i = 0; i < given->n; i++)
        if (span_is(span_of(given->items[i], strcspn(given->items[i], "=")), name))
            return true;
    return (strcmp(name, "backup-url") == 0 && option_given(s->o, "backup-url")) ||
           (strcmp(name, "listen-metrics") == 0 && option_given(s->o, "metrics-port"));
}

/* Returns this machine's counterpart of a listener's host. It is never a wider one. */
static const char *adapt_host(const struct setup *s, const char *host)
{
    const char *own = option_text_or(s->o, "bind", s->host);
    if (setup_is_loopback(host))
        return setup_is_loopback(own) ? own : host;
    bool any = !host[0] || space_separated_list_contains("0.0.0.0 ::", host);
    return any && !option_given(s->o, "bind") ? host : own;
}

static const char *adapt_listener(const struct setup *s, const char *item)
{
    const char *scheme = strstr(item, "://");
    struct tcp_address a;
    if (strncmp(item, "unix", 4) == 0 || tcp_parse(item, &a, NULL) != ERR_OK)
        return item;
    const char *host = adapt_host(s, a.host);
    return arena_format(s->arena, strchr(host, ':') ? "%.*s[%s]:%s" : "%.*s%s:%s",
                        scheme ? (int)(scheme + 3 - item) : 0, item, host, a.port);
}

/* Adapts each item of a list: a listener gets this machine's address, and a path in the other
 * member's directory moves to this one's. */
static const char *adapt(const struct setup *s, const char *name, const char *value,
                         const char *dir)
{
    char *rest = arena_format(s->arena, "%s", value);
    const char *all = "";
    size_t len = strlen(dir);
    for (const char *item; (item = strsep(&rest, ",")) != NULL;) {
        if (len && strncmp(item, dir, len) == 0 && item[len] == '/')
            item = setup_file_path(s, item + len + 1);
        else if (space_separated_list_contains(SETUP_LISTENERS, name))
            item = adapt_listener(s, item);
        all = arena_format(s->arena, "%s%s%s", all, item, rest ? "," : "");
    }
    return all;
}

/* Each member has such a listener by default, on a port of its own. */
static bool is_local_metrics_listener(const char *name, const char *value)
{
    struct tcp_address a;
    return strcmp(name, "listen-metrics") == 0 && !strchr(value, ',') &&
           tcp_parse(value, &a, NULL) == ERR_OK && setup_is_loopback(a.host);
}

int setup_copy_settings(struct setup *s, json_t *settings, const char *dir)
{
    const char *name;
    json_t *value;
    if (json_object_size(settings) > SETUP_COPIED_MAX)
        return cli_report_malformed_response();
    json_object_foreach(settings, name, value)
    {
        const char *text = json_string_value(value);
        if (!text || was_given(s, name) || is_local_metrics_listener(name, text))
            continue;
        text = adapt(s, name, text, dir);
        if (strcmp(setup_get_setting(s, name), text) == 0)
            continue;
        setup_set_setting(s, arena_text(s->arena, span_text(name)), text);
        s->own_seal = s->own_seal || strncmp(name, "seal-", 5) == 0;
        s->copied = arena_format(s->arena, "%s%s%s", s->copied ? s->copied : "",
                                 s->copied ? ", " : "", name);
    }
    int status = s->copied ? setup_check_all_settings(s) : EXIT_DONE;
    if (status == EXIT_DONE)
        return status;
    return cli_error(EXIT_REFUSED,
                     "join: a setting of the cluster (%s) does not work on this machine. Provide "
                     "what it needs, or override it with --set NAME=VALUE, and run join again "
                     "with the same token and --dir",
                     s->copied);
}
