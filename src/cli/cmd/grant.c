/* `confman role grant|revoke`: rights as people say them, over the REST door. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

enum { PATH_BYTES = 4096 };

static bool path_of(const char *role, const char *action, char *out)
{
    struct buf name;
    buf_open(&name, &cli_heap);
    path_add(&name, role, "");
    int n = snprintf(out, PATH_BYTES, "/v1/roles/%.*s?action=%s", SPAN_ARG(buf_all(&name)), action);
    buf_close(&name);
    return n < PATH_BYTES;
}

int cli_grant(const struct options *o, struct arena *arena)
{
    char path[PATH_BYTES];
    struct buf b;
    struct jsonw w;
    struct span answer = SPAN_NONE;
    const char *place = option_text(o, "environment")
                            ? option_text(o, "environment")
                            : option_text_or(o, "services", option_text(o, "namespace"));
    int places = (option_text(o, "environment") != NULL) + (option_text(o, "namespace") != NULL) +
                 (option_text(o, "services") != NULL);
    if (!option_text(o, "verbs") || places != 1)
        return cli_complain(EXIT_USAGE,
                            "role %s: requires --verbs, and one of --environment, --namespace and "
                            "--services; see confman help role",
                            o->args[0]);
    if (!path_of(o->args[1], o->args[0], path))
        return cli_complain(EXIT_USAGE, "role %s: the name is too long", o->args[0]);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w,
                     option_text(o, "environment") ? "environment"
                     : option_text(o, "services")  ? "services"
                                                   : "namespace",
                     place);
    jsonw_put_string(&w, "prefix", o->n_args == 3 ? o->args[2] : "");
    jsonw_name(&w, "verbs");
    cli_words(&w, option_text(o, "verbs"));
    jsonw_object_end(&w);
    struct client *c = client_open(o);
    int status = c ? client_http(c, "POST", path, buf_all(&b), &answer) : EXIT_UNREACHABLE;
    if (status == EXIT_DONE && o->json)
        printf("%.*s\n", SPAN_ARG(answer));
    else if (status == EXIT_DONE)
        puts("OK");
    if (c)
        client_close(c);
    buf_close(&b);
    return status;
}
