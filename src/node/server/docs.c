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

/* Explanations of the errors whose message is unclear without its request. */
static const char *const error_meanings[ERR_COUNT] = {
    [ERR_KEY_NOT_FOUND] =
        "A put asked to keep the current value or lease of a key that does not exist.",
    [ERR_UNHEALTHY] = ("The member is still starting or cannot serve requests now, or too few "
                       "members are reachable for a membership change. See `confman status`."),
    [ERR_AUTH_MGMT] = ("A permission has an empty key range, or the request would remove the root "
                       "user or root role. Removing root requires authentication to be disabled."),
    [ERR_LEADER_KEY_MISSING] =
        "The election request lacks the `leader` field. Send the value that `Campaign` returned.",
    [ERR_REVOKED_FULL] = ("The list of revoked tokens is full, so the token was not revoked. The "
                          "token stays valid until it expires."),
    [ERR_END] = "The server reached the end of a file. This code is internal.",
    [ERR_TORN] = "The log ends with a partly written entry, for example after a power failure.",
    [ERR_FORMAT] = "A newer release of confman wrote this data. Use that release or a later one.",
    [ERR_CYCLE] = ("An environment would inherit from itself, or a reference would lead back to "
                   "itself. Remove a parent or a reference."),
    [ERR_REFERRED] = ("Other objects refer to the object that you are changing. The `errors` field "
                      "lists them. Change those objects first, or add `force=true`."),
    [ERR_GUARD_APPROVALS] =
        ("A guard requires approvals for this change. Repeat it with `--draft`, "
         "or with `as=draft` over REST."),
    [ERR_GUARD_RAW] = ("A guard forbids writing this key through a key-value API. Use the config "
                       "or flag API, or get the `override` permission."),
    [ERR_DRAFT_STATE] =
        "The action is not allowed in the draft's current state. See `confman draft show ID`.",
    [ERR_ROLLOUT_INVALID] =
        "The rollout's plan or changes are invalid. The response gives the reason.",
    [ERR_ROLLOUT_STATE] = ("The action is not allowed in the rollout's current state. See `confman "
                           "rollout status ID`."),
    [ERR_ROLLOUT_UNDER_WAY] =
        ("A rollout is changing this key. Wait for the rollout, or abort it. A write with "
         "`now=true` ends the rollout and applies to all clients."),
    [ERR_SECRET_FULL] = ("The total size of the secret's versions exceeds the limit. Destroy old "
                         "versions, or lower `max_versions`."),
    [ERR_SEAL_NONE] = ("No seal with key shares exists. Create one with `confman seal init`. A "
                       "server that uses a key file needs no shares."),
    [ERR_REGION_ELSEWHERE] =
        "Only the key's home region accepts this write. Send the write to that region.",
    [ERR_REGION_ABSENT] = ("These keys are not replicated to this region. Send the request to a "
                           "region that has them."),
    [ERR_REGION_REPEATED] = ("An earlier request with the same idempotency key was applied. The "
                             "retry was not applied again."),
    [ERR_REGION_TYPE] = ("The key has a type, such as counter or set, that does not support this "
                         "write. See `confman value --help`."),
    [ERR_REGION_BOUND] = ("The amount exceeds the region's share of the bounded counter. Each "
                          "region can spend only its own share."),
    [ERR_REGION_RECLAIM] =
        ("A share of a bounded counter can be reclaimed only from a removed region. The request "
         "must also go to the prefix's first region, as listed by `confman region status`."),
    [ERR_REGION_SIBLING] = ("A key can have only one sibling value per region. Read the key, and "
                            "put the ID of this region's sibling in `replaces`."),
    [ERR_REGION_TAKEN] =
        "The key already has a value, and the policy of its prefix keeps the first write.",
    [ERR_CONSISTENCY] =
        ("The consistency level is invalid. Use `linearizable`, `serializable`, `session`, `home`, "
         "`GLOBAL_QUORUM` or `bounded`. `bounded` also needs `max_staleness_ms`."),
    [ERR_QUORUM_KEYS] =
        "All keys of a `GLOBAL_QUORUM` request must be shared by the same group of regions.",
    [ERR_SESSION_LOST] = ("The session token refers to writes that were lost when their region was "
                          "removed. The response has a new token."),
    [ERR_REGION_DELETIONS] = ("The request would delete many shared keys. To proceed, repeat it "
                              "with the `confirm_deletions` value from the response."),
    [ERR_HOME_OPEN] = ("The request was forwarded to a region that has authentication disabled. "
                       "Enable authentication in that region."),
    [ERR_REGION_DISTRUST] =
        ("This region accepts only root, because its users and roles may be out of date. Either "
         "they have not been synchronized for longer than `--region-trust`, or the region was "
         "removed."),
    [ERR_REGION_SELF] = ("This region cannot leave yet. Drain it, and wait until the other regions "
                         "have received all its writes."),
    [ERR_REGION_KEYS] = ("The region has local keys below a prefix that would become shared. "
                         "Delete those keys in that region first."),
    [ERR_REGION_STANDBY] = ("This cluster was restored or replaced, and is not its region's active "
                            "cluster. To activate it, run `confman region rejoin --force`."),
    [ERR_REGION_STAMPS_APPLIED] =
        ("The future timestamps cannot be corrected, because other regions have already applied "
         "them. Run `confman region accept-clock`."),
    [ERR_MESH_PROOF] = ("The caller may not get a certificate for this service. Either the "
                        "credential was rejected, or the service is not admitted to the mesh."),
    [ERR_BATCH_STOPPED] = ("A change that is written in parts is partly applied. Remove the cause, "
                           "and repeat the request to finish it."),
    [ERR_FLAG_OVERRIDE] = ("The home region is unavailable. Until it returns, this region can only "
                           "switch existing flags off, with `confman flag disable`."),
    [ERR_JOIN_CONFLICT] = ("The new member or region does not fit the cluster, for example because "
                           "its name or address is in use. The response gives the reason."),
    [ERR_AUTH_TOKEN] = ("The token is wrong, expired or revoked, or its service account is "
                        "disabled. Log in again, or use another service account key."),
    [ERR_AUTH_LIMIT] = ("There are too many users, roles or permissions, or their names are too "
                        "long. Delete unused entries, or use shorter names."),
    [ERR_MEMBER_NOT_ENOUGH] = ("After this membership change, the running members would not form a "
                               "quorum. Start the missing members first."),
    [ERR_QUOTA_EXCEEDED] = ("The write would exceed the quota of a prefix. Delete keys below the "
                            "prefix, or raise the quota."),
    [ERR_SEAL_KIND] = ("This member lacks the server parameters for the requested kind of seal. "
                       "Add the parameters, and restart the member."),
    [ERR_QUORUM_UNKNOWN] = ("The write may have been applied, but a majority of regions has not "
                            "confirmed it. Repeat the write in the same region, with the same "
                            "idempotency key."),
    [ERR_REGION_MOVING] = "The key's home region is being changed. Try again.",
    [ERR_REGION_HOME] = ("The region is still the home region of a prefix. Choose another home "
                         "region first, with `confman region home PREFIX REGION`."),
    [ERR_REGION_SEAL] =
        ("All regions must use the same seal key. Start the new region with the same "
         "`--seal-key-file`. Alternatively, copy the seal with `confman seal export` and `confman "
         "seal import`, and then unseal the new region's members."),
    [ERR_PROVIDER] = ("A reference to a secret in an external Vault could not be resolved. Check "
                      "the reference and the Vault server."),
    [ERR_ROUTE_NOWHERE] =
        ("A mesh route has a destination without registered instances. The `errors` field has the "
         "details. Register an instance, or add `force=true`."),
    [ERR_NO_PASSWORD_USER] = ("A user that was created with `--no-password` cannot be given a "
                              "password. Delete the user, and create it again with a password."),
    [ERR_REGION_STALE] = ("Replication to this region lags by more than the request's "
                          "`max_staleness_ms`. Try again, or allow older data."),
    [ERR_SESSION_NOT_READY] = ("The request's session token shows that the client has seen writes "
                               "that have not reached this region yet. Try again."),
    [ERR_REGION_SPLIT] =
        ("The regions have split into two sides that disagree on the region table, for example "
         "because each side removed the other. See `confman region status`."),
    [ERR_REGION_NOTHING] = ("`confman region withdraw` found no pending change to cancel, or the "
                            "change that you were waiting for was withdrawn."),
    [ERR_REGION_WAITING] = ("The command timed out while it waited for other regions. The change "
                            "may still complete. See `confman region status`."),
    [ERR_REGION_MINORITY] = ("After this removal, only a minority of the regions would remain. Use "
                             "`--force` only if the removed regions are really gone."),
    [ERR_REGION_AUTH_OFF] = ("One region has authentication disabled, while other regions have it "
                             "enabled. Run `confman auth enable` in the region that lacks it."),
    [ERR_REGION_TYPE_KEYS] = ("The prefix already has keys. Only an empty prefix can get a policy "
                              "that merges values, such as `counter` or `set`."),
    [ERR_REGION_RULE] = ("The prefix is not shared between regions. `confman region status` lists "
                         "the shared prefixes."),
    [ERR_JOURNAL_FULL] = ("The cluster has no quorum, and this member has no room for more service "
                          "registry writes to commit later. Restore the quorum."),
    [ERR_FLAG_OVERRIDES_FULL] =
        ("While the home region is unavailable, a region can switch off at most 1000 flags "
         "locally. Bring the home region back, or choose another with `confman region "
         "failover`."),
    [ERR_SCHEMA_VIOLATED] =
        "The value does not match its schema. The `errors` field lists the violations.",
    [ERR_SCHEMA_INVALID] = ("The JSON Schema is invalid, or uses an unsupported feature. The "
                            "`errors` field has the details."),
    [ERR_LEASE_PROVIDED] = "A put sets both `lease` and `ignore_lease`. Set only one of them.",
    [ERR_VALUE_PROVIDED] = "A put sets both `value` and `ignore_value`. Set only one of them.",
};

static void print_errors(void)
{
    printf(
        "# Errors\n\n"
        "A REST error response has a stable `code` and an HTTP status. Some responses list details "
        "in the `errors` field. gRPC clients get the status code in the gRPC column.\n\n"
        "Each row explains an error, and then quotes any message that is worded differently:\n\n"
        "- **Message** is the text from the REST API and the command line.\n"
        "- **Compatible APIs** is the text from the APIs of etcd, Consul, Vault and Eureka. This "
        "text never changes, because clients compare it.\n\n"
        "`make docs` generates this page from `src/base/err.def` and `src/node/server/docs.c`.\n\n"
        "| code | HTTP | gRPC | meaning | exact text, if different |\n"
        "|---|---|---|---|---|\n");
    for (enum err e = ERR_OK + 1; e < ERR_COUNT; e++) {
        printf("| `%s` | %d | %d | %s |", err_code(e), err_http(e), err_grpc(e),
               error_meanings[e] ? error_meanings[e] : err_native_text(e));
        if (error_meanings[e])
            printf(" Message: `%s`.", err_native_text(e));
        if (err_text(e) != err_native_text(e))
            printf(" Compatible APIs: `%s`.", err_text(e));
        printf(" |\n");
    }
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
