/* `confman role grant|revoke`: rights as people say them, over the REST door. */
#include <string.h>
#include "cli/cli_int.h"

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

void cli_words(struct jsonw *w, const char *list)
{
    jsonw_array(w);
    while (*list) {
        size_t n = strcspn(list, ", ");
        if (n)
            jsonw_text(w, span_of(list, n));
        list += n + (list[n] != 0);
    }
    jsonw_array_end(w);
}

int cli_grant(const struct options *o)
{
    char path[PATH_BYTES];
    struct buf b;
    struct jsonw w;
    struct span answer = SPAN_NONE;
    const char *place = o->environment ? o->environment : o->services ? o->services : o->name_space;
    int places = (o->environment != NULL) + (o->name_space != NULL) + (o->services != NULL);
    if (o->n_args < 2 || o->n_args > 3 || !o->verbs || places != 1)
        return cli_complain(EXIT_USAGE,
                            "role %s: wants NAME, perhaps PREFIX, --verbs, and --environment, "
                            "--namespace or --services",
                            o->args[0]);
    if (!path_of(o->args[1], o->args[0], path))
        return cli_complain(EXIT_USAGE, "role %s: the name is too long", o->args[0]);
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w,
                     o->environment ? "environment"
                     : o->services  ? "services"
                                    : "namespace",
                     place);
    jsonw_put_string(&w, "prefix", o->n_args == 3 ? o->args[2] : "");
    jsonw_name(&w, "verbs");
    cli_words(&w, o->verbs);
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
