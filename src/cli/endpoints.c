/* Splits, compares and checks lists of server addresses. */
#include "cli/endpoints.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "cli/message.h"
#include "cli/verb.h"

bool endpoints_next(const char **list, char out[TCP_ADDRESS_MAX])
{
    *list += strspn(*list, ",;");
    size_t n = strcspn(*list, ",;");
    snprintf(out, TCP_ADDRESS_MAX, "%.*s", (int)n, *list);
    *list += n;
    return n > 0;
}

static bool same_address(const struct tcp_address *a, const struct tcp_address *b)
{
    if (!a->port[0] || !b->port[0])
        return !a->port[0] && !b->port[0] && strcmp(a->host, b->host) == 0;
    return atoi(a->port) == atoi(b->port) &&
           strcasecmp(a->host[0] ? a->host : "127.0.0.1", b->host[0] ? b->host : "127.0.0.1") == 0;
}

bool endpoint_list_contains(const char *list, const char *endpoint, bool tls)
{
    char entry[TCP_ADDRESS_MAX];
    struct tcp_address a, b;
    bool has_tls, needs_tls;
    if (tcp_parse(endpoint, &a, &has_tls) != ERR_OK)
        return false;
    while (endpoints_next(&list, entry))
        if (tcp_parse(entry, &b, &needs_tls) == ERR_OK && same_address(&a, &b) &&
            (tls || has_tls || !needs_tls))
            return true;
    return false;
}

bool endpoints_include_all(const char *list, const char *others, bool tls)
{
    char one[TCP_ADDRESS_MAX];
    bool any = false;
    for (; endpoints_next(&others, one); any = true)
        if (!endpoint_list_contains(list, one, tls))
            return false;
    return any;
}

bool endpoints_overlap(const char *list, const char *others)
{
    char one[TCP_ADDRESS_MAX];
    while (endpoints_next(&others, one))
        if (endpoint_list_contains(list, one, true))
            return true;
    return false;
}

bool endpoints_use_tls(const char *list)
{
    char one[TCP_ADDRESS_MAX];
    struct tcp_address a;
    bool tls;
    while (endpoints_next(&list, one))
        if (tcp_parse(one, &a, &tls) == ERR_OK && tls)
            return true;
    return false;
}

bool endpoints_are_local(const char *list)
{
    char one[TCP_ADDRESS_MAX];
    struct tcp_address a;
    while (endpoints_next(&list, one))
        if (tcp_parse(one, &a, NULL) == ERR_OK && a.port[0] && a.host[0] &&
            strncmp(a.host, "127.", 4) != 0 &&
            !space_separated_list_contains("localhost ::1 0.0.0.0 ::", a.host))
            return false;
    return true;
}

bool endpoints_have_url_credentials(const char *list)
{
    for (size_t len; *list; list += len + (list[len] != 0)) {
        len = strcspn(list, ",;");
        if (strncmp(list, "unix:", 5) != 0 && strncmp(list, "unixs:", 6) != 0 &&
            memchr(list, '@', len))
            return true;
    }
    return false;
}

int endpoint_validate(const char *endpoint, const char *source_label)
{
    char with_port[TCP_ADDRESS_MAX + 8];
    struct tcp_address a;
    if (strncmp(endpoint, "unix", 4) != 0 && strchr(endpoint, '@'))
        return cli_error(EXIT_USAGE, "an endpoint must not contain a user or a password: use "
                                     "--user or `confman login`");
    if (tcp_parse(endpoint, &a, NULL) == ERR_OK)
        return EXIT_DONE;
    snprintf(with_port, sizeof(with_port), "%s:2379", endpoint);
    if (endpoint[0] && tcp_parse(with_port, &a, NULL) == ERR_OK && a.port[0] &&
        !strchr(a.host, '/'))
        return cli_error(EXIT_USAGE, "%s: \"%s\" has no port; write HOST:PORT, such as %s",
                         source_label, endpoint, with_port);
    return cli_error(EXIT_USAGE, "%s: \"%s\" is not HOST:PORT, https://HOST:PORT or unix:PATH",
                     source_label, endpoint);
}

int endpoints_validate(const char *list, const char *source_label)
{
    char one[TCP_ADDRESS_MAX];
    struct tcp_address a;
    for (const char *rest = list; endpoints_next(&rest, one);)
        if (tcp_parse(one, &a, NULL) == ERR_OK)
            return EXIT_DONE;
    endpoints_next(&list, one);
    return endpoint_validate(one, source_label);
}

bool endpoint_record_failure(const char *endpoint)
{
    static char failed[4 * TCP_ADDRESS_MAX];
    size_t used = strlen(failed);
    if (space_separated_list_contains(failed, endpoint))
        return false;
    snprintf(failed + used, sizeof(failed) - used, "%s ", endpoint);
    return true;
}

const char *strip_endpoint_from_error_message(const char *why, const char *endpoint)
{
    const char *end = strstr(why, ": ");
    return end && memmem(endpoint, strlen(endpoint), why, (size_t)(end - why)) ? end + 2 : why;
}
