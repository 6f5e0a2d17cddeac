/* `confman auth`: turns authentication on and off. */
#include "cli/cmd/access/auth_rpc.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

static int auth_enable(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/AuthEnable", "authentication is enabled");
}

static int auth_disable(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/AuthDisable",
                                   "authentication is disabled");
}

static int auth_status(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_status_response r;
    int status = auth_rpc_send(c, "/etcdserverpb.Auth/AuthStatus");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_status_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    printf(c->o->json ? "{\"enabled\":%s,\"revision\":%llu}\n" : "enabled:  %s\nrevision: %llu\n",
           r.enabled ? "true" : "false", (unsigned long long)r.auth_revision);
    return EXIT_DONE;
}

/* ---- confman auth ---- */

static const struct cli_option opt_kind = {
    "kind", OPTION_TEXT, "config|flag|secret|service|project|lock|consul|key|vault",
    .text = "the kind of RESOURCE. The default is secret with --namespace, service with "
            "--services, and config otherwise"
};
static const struct cli_option opt_can_i_namespace = { "namespace", OPTION_TEXT, "NAME",
                                                       .text = "the namespace of the secret" };
static const struct cli_option opt_services = {
    "services", OPTION_TEXT, "NAME", .text = "the namespace of the service, such as default"
};

static const struct cli_verb auth_verbs[] = {
    { "enable", VERB_WRITES, auth_enable,
      .text = "require authentication; a user root with the role root must exist",
      .would = "enable authentication" },
    { "disable", VERB_WRITES, auth_disable, .text = "allow all requests without authentication",
      .would = "disable authentication",
      .risk = "Anyone who can connect can then read and change everything." },
    { "status", VERB_READS, auth_status, .text = "show whether authentication is enabled",
      .anonymous = true },
    { "can-i USER VERB RESOURCE", VERB_READS, cli_run_can_i_command,
      .names = { NAMES_RESOURCE, .arg = 3 }, .method = "GET",
      .path = "/v1/can-i?user=$1&verb=$2&resource=$3&kind&environment&namespace&services",
      .text = "show whether a user may perform an action, and which role, policy or guard "
              "decides; exits with 0 for yes, 1 for no, and 2 or more for an error",
      .options = { &opt_kind, &opt_environment, &opt_can_i_namespace, &opt_services } },
    { 0 },
};

const struct cli_command auth_command = {
    .name = "auth",
    .group = GROUP_ACCESS,
    .summary = "turn authentication on or off, and explain permissions",
    .text = "turn authentication on or off. Before you enable it, create the user root and grant "
            "it the role root",
    .example = "confman auth can-i ann put app/limit --environment prod",
    .verbs = auth_verbs,
};

/* ---- confman who-can ---- */

static const struct cli_verb who_can_verbs[] = {
    { "VERB RESOURCE", VERB_READS, .names = { NAMES_RESOURCE, .arg = 1 }, .method = "GET",
      .path = "/v1/who-can?verb=$0&resource=$1&kind&environment&namespace&services",
      .print = cli_print_who_can,
      .options = { &opt_kind, &opt_environment, &opt_can_i_namespace, &opt_services } },
    { 0 },
};

const struct cli_command who_can_command = {
    .name = "who-can",
    .group = GROUP_ACCESS,
    .summary = "list who has access to something, and why",
    .text = "list the users, groups, service accounts, keys, Vault login roles and Vault tokens "
            "that may perform an action, each with the role or policy that allows it. Root may ask "
            "about anything, and a project's owners and approvers about what the project owns",
    .example = "confman who-can reveal db/password --namespace secret",
    .verbs = who_can_verbs,
};
