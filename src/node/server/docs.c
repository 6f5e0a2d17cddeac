/* Generates docs/reference/ and docs/confman.1 from the .def tables, for `make docs`. */
#include <stdio.h>
#include <string.h>
#include "base/err.h"
#include "base/version.h"
#include "node/offline/offline.h"
#include "node/params/metric.h"
#include "node/node.h"
#include "node/params/param.h"
#include "node/rest/rest.h"

static void print_errors(void)
{
    printf("# Errors\n\n"
           "Generated from `src/base/err.def` by `make docs`. `code` is the stable name in a REST "
           "error response. gRPC clients get the status code in the gRPC column. "
           "The APIs of etcd, Consul, Vault and Eureka "
           "return the compatible text if there is one.\n\n"
           "| code | HTTP | gRPC | text | compatible text |\n"
           "|---|---|---|---|---|\n");
    for (enum err e = ERR_OK + 1; e < ERR_COUNT; e++)
        printf("| `%s` | %d | %d | %s | %s |\n", err_code(e), err_http(e), err_grpc(e),
               err_native_text(e), err_text(e) == err_native_text(e) ? "" : err_text(e));
}

static void print_peer_frames(void)
{
    printf("# Peer protocol frames\n\n"
           "The frames that the members of a cluster exchange. "
           "[formats/peer.md](../internals/formats/peer.md) describes the connections and the "
           "encoding. Generated from `src/link/peer/peer.def` by `make docs`.\n\n"
           "| type | name | meaning | fields |\n"
           "|---|---|---|---|\n");
#define U8(x) " `" #x "` u8,"
#define FLAG(x) " `" #x "` flag,"
#define ID(x) " `" #x "` id,"
#define NUMBER(x) " `" #x "` number,"
#define SIGNED(x) " `" #x "` signed,"
#define BYTES(x, max) " `" #x "` bytes,"
#define TEXT(x, max) " `" #x "` text,"
#define CODE(x) " `" #x "` error,"
#define MESSAGE(x) " a raft message,"
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    printf("| %d | %s | %s |%.*s |\n", number, #NAME, text, (int)sizeof(fields) - 2, fields);
#include "link/peer/peer.def"
#undef FRAME
#undef REFUSAL
#define FRAME(number, NAME, name, text, fields)
#define REFUSAL(number, NAME, name, text) printf("| %d | %s | %s |\n", number, #name, text);
    printf("\n"
           "## Refusal reasons\n"
           "In these messages, \"it\" is the side that sends REFUSE.\n\n"
           "| reason | name | message |\n"
           "|---|---|---|\n");
#include "link/peer/peer.def"
#undef FRAME
#undef REFUSAL
}

static void print_region_frames(void)
{
    printf(
        "# Region protocol frames\n\n"
        "The frames that regions exchange. "
        "[formats/region-link.md](../internals/formats/region-link.md) describes the connections "
        "and the encoding. Generated from `src/link/region/region.def` by `make docs`.\n\n"
        "| type | name | meaning | fields |\n"
        "|---|---|---|---|\n");
#define REFUSAL(number, NAME, name, text)
#define FRAME(number, NAME, name, text, fields)                                                    \
    printf("| %d | %s | %s |%.*s |\n", number, #NAME, text, (int)sizeof(fields) - 2, fields);
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
#define FRAME(number, NAME, name, text, fields)
#define REFUSAL(number, NAME, name, text) printf("| %d | %s | %s |\n", number, #name, text);
    printf("\n"
           "## Refusal reasons\n"
           "In these messages, \"it\" is the side that sends REFUSE.\n\n"
           "| reason | name | message |\n"
           "|---|---|---|\n");
#include "link/region/region.def"
#undef FRAME
#undef REFUSAL
}

static void print_push_messages(void)
{
    printf("# Messages of /v1/subscribe\n\n"
           "Each message is one JSON object. Its field `type` is the name in the heading, and "
           "fields marked with `?` are optional. The server refuses a message that has an unknown "
           "field. [Subscriptions and deliveries](../configs/push.md) shows how to use the "
           "messages. Generated from `src/api/rest/push/push.def` by `make docs`.\n");
#define ASK(NAME, name, members, text)                                                             \
    printf("\n### `%s`\nFields: %s\n\n%s\n", name, members[0] ? members : "none", text);
#define TELL(NAME, name, members, text)
    printf("\n"
           "## Client messages\n");
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
#define ASK(NAME, name, members, text)
#define TELL(NAME, name, members, text)                                                            \
    printf("\n### `%s`\nFields: %s\n\n%s\n", name, members[0] ? members : "none", text);
    printf("\n"
           "## Server messages\n");
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
}

static void print_man_page(void)
{
    printf(".TH CONFMAN 1 \"\" \"confman " CONFMAN_VERSION "\"\n"
           ".SH NAME\n"
           "confman \\- configuration, coordination and discovery in one server\n"
           ".SH SYNOPSIS\n"
           "\\fBconfman server\\fR [\\fIparameters\\fR]\n"
           ".br\n"
           "\\fBconfman\\fR \\fIcommand\\fR [\\fIoptions\\fR]\n"
           ".SH DESCRIPTION\n"
           "\\fBconfman server\\fR runs a node: a durable, revisioned store that speaks etcd's v3 "
           "gRPC API and a REST API on one port. The other commands are its client; \\fBconfman "
           "help\\fR lists them.\n"
           ".SH PARAMETERS OF THE SERVER\n"
           "Each can also be set in the YAML file (\\fBname: value\\fR) or in the environment "
           "(\\fBCONFMAN_NAME\\fR). Flags override the environment, which overrides the file.\n");
    param_print_man_options();
    printf(".SH EXIT STATUS\n"
           "Server: 0 clean shutdown, 1 failure at startup or while running, 2 invalid parameters. "
           "Client: 0 success, 1 refused or not found, 2 wrong usage, 3 the server cannot be "
           "reached or did not answer in time.\n");
}

int node_docs(const char *what)
{
    static const struct {
        const char *name;
        void (*print)(void);
    } pages[] = { { "parameters", param_print_markdown },
                  { "metrics", metric_print_markdown },
                  { "rest", openapi_print_markdown },
                  { "openapi", openapi_print_json },
                  { "errors", print_errors },
                  { "peer", print_peer_frames },
                  { "region", print_region_frames },
                  { "push", print_push_messages },
                  { "etcd-flags", etcdflag_print_markdown },
                  { "man", print_man_page } };
    for (size_t i = 0; i < sizeof(pages) / sizeof(pages[0]); i++)
        if (strcmp(pages[i].name, what) == 0) {
            pages[i].print();
            return 0;
        }
    return 2;
}
