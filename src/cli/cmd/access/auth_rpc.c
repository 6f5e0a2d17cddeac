/* Sends requests of etcd's Auth service, and prints their results. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/access/auth_rpc.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

struct auth_rpc *auth_rpc_new_from_cli_args(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = ARENA_NEW(arena, struct auth_rpc);
    *c = (struct auth_rpc){ .o = o, .arena = arena };
    if (o->n_args > 1)
        c->name = span_text(o->args[1]);
    if (o->n_args > 2)
        c->second = span_text(o->args[2]);
    buf_open(&c->request, &cli_heap);
    return c;
}

int auth_rpc_send(struct auth_rpc *c, const char *grpc_method)
{
    int status = grpc_once(c->o, grpc_method, &c->request, c->arena, &c->answer);
    if (c->request.data)
        explicit_bzero(c->request.data, c->request.cap); /* the request may hold a password */
    buf_close(&c->request);
    return status;
}

/* Reports success by printing {"done":true} with --output json, and otherwise `text`. */
static int print_success(const struct auth_rpc *c, const char *text)
{
    if (c->o->json)
        puts("{\"done\":true}");
    else
        printf("%s\n", text);
    return EXIT_DONE;
}

int auth_rpc_send_and_print(struct auth_rpc *c, const char *grpc_method,
                            const char *success_message)
{
    int status = auth_rpc_send(c, grpc_method);
    return status == EXIT_DONE ? print_success(c, success_message) : status;
}

void auth_rpc_print_user_or_role_names(const struct auth_rpc *c, const char *title,
                                       const struct span *names, size_t n)
{
    struct buf b;
    struct jsonw w;
    if (!c->o->json) {
        const struct column columns[] = {
            { strcmp(title, "users") == 0 ? "USER" : "ROLE", .pipe = "%s" }, { 0 }
        };
        struct table *t = table_open(columns, NULL);
        for (size_t i = 0; i < n; i++) {
            table_add_bytes_cell(t, names[i]);
            table_end_row(t, NULL);
        }
        table_close(t);
        return;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, title);
    for (size_t i = 0; i < n; i++)
        jsonw_text(&w, names[i]);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    print_json(&b);
}
