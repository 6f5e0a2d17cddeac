/* `confman role`: roles and their permissions. */
#include <unistd.h>
#include "base/name.h"
#include "cli/cmd/access/auth_rpc.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static const char *const permission_names[] = { "read", "write",
                                                "readwrite" }; /* authpb.Permission.Type */

static int role_add(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_role_add_request m = { .name = c->name };
    if (name_error(c->name)) /* etcd's API accepts any name. */
        return cli_error(EXIT_USAGE, "role add: %s", name_error(c->name));
    pb_auth_role_add_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/RoleAdd", "the role is added");
}

static int role_delete(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_role_delete_request m = { .role = c->name };
    pb_auth_role_delete_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/RoleDelete", "the role is deleted");
}

static int role_list(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_role_list_response r;
    int status = auth_rpc_send(c, "/etcdserverpb.Auth/RoleList");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_role_list_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    auth_rpc_print_user_or_role_names(c, "roles", r.roles, r.n_roles);
    return EXIT_DONE;
}

static void write_permission(struct jsonw *w, const struct pb_permission *p, const char *right)
{
    jsonw_object(w);
    jsonw_put_string(w, "right", right);
    write_bytes_json(w, "key", p->key);
    write_bytes_json(w, "range_end", p->range_end);
    jsonw_object_end(w);
}

static void add_permission(struct table *t, const struct pb_permission *p, const char *right)
{
    table_add_cell(t, "%s", right);
    table_add_cell(t, "%.*s", SPAN_ARG(p->key));
    if (p->range_end.len == 1 && p->range_end.data[0] == 0)
        table_add_cell(t, "and all keys behind it");
    else if (p->range_end.len)
        table_add_cell(t, "to before  %.*s", SPAN_ARG(p->range_end));
    table_end_row(t, NULL);
}

static void print_grant(const json_t *grant)
{
    const json_t *verbs = json_object_get(grant, "verbs");
    bool all = !jsonr_get_text(grant, "prefix").len;
    if (json_object_get(grant, "environment"))
        print_template(all ? "all configs and flags in {environment}" : "{prefix} in {environment}",
                       grant);
    else if (json_object_get(grant, "namespace"))
        print_template(all ? "all secrets in namespace {namespace}"
                           : "secrets {prefix} in namespace {namespace}",
                       grant);
    else
        print_template(all ? "all services in namespace {services}"
                           : "services {prefix} in namespace {services}",
                       grant);
    for (size_t i = 0; i < json_array_size(verbs); i++) {
        fputs(i ? ", " : ": ", stdout);
        write_name(jsonr_string_to_span(json_array_get(verbs, i)));
    }
    putchar('\n');
}

/* A key that is not UTF-8 comes as an object. */
static bool has_only_text(const json_t *permission)
{
    return !json_is_object(json_object_get(permission, "key")) &&
           !json_is_object(json_object_get(permission, "prefix")) &&
           !json_is_object(json_object_get(permission, "range_end"));
}

static void print_keys(const json_t *permission)
{
    const char *text = json_object_get(permission, "prefix")       ? "keys with the prefix {prefix}"
                       : !json_object_get(permission, "range_end") ? "the key {key}"
                       : jsonr_get_string(permission, "range_end")[0]
                           ? "keys from {key} to before {range_end}"
                           : "keys from {key} on";
    print_template(text, permission);
    print_template(": {right}\n", permission);
}

/* Returns false if the role must be shown as key ranges: the server does not serve REST, or a key
 * is not text. An error is then reported by the request for the ranges. */
static bool print_summary(const struct options *o)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/roles/");
    path_add(&path, o->args[1], "");
    buf_text(&path, "?summary=true");
    json_t *role = door_try(o, "GET", &path, SPAN_NONE);
    buf_close(&path);
    const json_t *grants = json_object_get(role, "summary"),
                 *others = json_object_get(role, "other_permissions");
    bool shown = json_array_size(grants) || json_object_get(role, "project");
    for (size_t i = 0; i < json_array_size(others); i++)
        shown = shown && has_only_text(json_array_get(others, i));
    if (json_object_get(role, "project"))
        print_template("{name} is a role of the project {project}, which derives its grants.\n"
                       "{description}\n",
                       role);
    for (size_t i = 0; shown && i < json_array_size(grants); i++)
        print_grant(json_array_get(grants, i));
    for (size_t i = 0; shown && i < json_array_size(others); i++)
        print_keys(json_array_get(others, i));
    json_decref(role);
    return shown;
}

static int role_get(const struct options *o, struct arena *arena)
{
    if (!o->json && isatty(STDOUT_FILENO) && print_summary(o))
        return EXIT_DONE;
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_role_get_request m = { .role = c->name };
    struct pb_auth_role_get_response r;
    struct buf b;
    struct jsonw w;
    pb_auth_role_get_request_encode(&m, &c->request);
    int status = auth_rpc_send(c, "/etcdserverpb.Auth/RoleGet");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_role_get_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "permissions");
    static const struct column columns[] = { { "PERMISSION", .pipe = "%-9s" },
                                             { "KEY", .pipe = "  %s" },
                                             { "RANGE", "  %s", .optional = true },
                                             { 0 } };
    struct table *t = c->o->json ? NULL : table_open(columns, NULL);
    for (size_t i = 0; i < r.n_perm; i++) {
        int32_t type = r.perm[i].perm_type;
        const char *right = type >= 0 && type < 3 ? permission_names[type] : "unknown";
        write_permission(&w, &r.perm[i], right);
        if (t)
            add_permission(t, &r.perm[i], right);
    }
    table_close(t);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    if (c->o->json)
        print_json(&b);
    else
        buf_close(&b);
    return EXIT_DONE;
}

static int role_grant(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_permission p = { .perm_type = -1, .key = span_text(c->o->args[3]) };
    struct pb_auth_role_grant_permission_request m = { .name = c->name, .perm = &p };
    for (int i = 0; i < 3; i++)
        if (span_is(c->second, permission_names[i]))
            p.perm_type = i;
    if (p.perm_type < 0)
        return cli_error(EXIT_USAGE,
                         "role grant-permission: \"%s\" is not read, write or "
                         "readwrite",
                         c->o->args[2]);
    cli_warn_if_name_contains_asterisk(c->o->args[3]);
    p.range_end = range_end_of(c->o, &p.key, c->arena);
    pb_auth_role_grant_permission_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/RoleGrantPermission",
                                   "the role has the permission");
}

static int role_revoke(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_role_revoke_permission_request m = { .role = c->name, .key = c->second };
    m.range_end = range_end_of(c->o, &m.key, c->arena);
    pb_auth_role_revoke_permission_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/RoleRevokePermission",
                                   "the role has the permission no more");
}

/* ---- confman role ---- */

static const struct cli_option opt_grant_environment = {
    "environment", OPTION_TEXT, "NAME",
    .text = "select the configs and flags of this environment; required unless --namespace or "
            "--services is given"
};
static const struct cli_option opt_grant_namespace = { "namespace", OPTION_TEXT, "NAME",
                                                       .text =
                                                           "select the secrets of this namespace" };
static const struct cli_option opt_grant_services = {
    "services", OPTION_TEXT, "NAME",
    .text = "select the services of this namespace, such as default"
};
static const struct cli_option opt_kind = { "kind", OPTION_TEXT, "secret|service",
                                            .text = "what --namespace selects (default: secret)" };
static const struct cli_option opt_verbs = {
    "verbs", OPTION_TEXT, "VERB,...",
    .text = "the actions. For configs and flags: read, propose, approve, put, delete, publish, "
            "write, admin, override. For configs, admin also allows changing schemas, which apply "
            "to all environments. For secrets: reveal, write, admin. For services: read, write"
};

static const struct cli_verb role_verbs[] = {
    { "add NAME", VERB_WRITES, role_add, .text = "create a role", .would = "add role $1" },
    { "delete NAME", VERB_DESTROYS, role_delete, .text = "delete a role",
      .would = "delete role $1 with its permissions, and revoke it from all users" },
    { "get NAME", VERB_READS, role_get,
      .text = "show a role's grants; in a pipe, its permissions on keys" },
    { "list", VERB_READS, role_list, .text = "list roles" },
    { "grant NAME [PREFIX]", VERB_WRITES, cli_grant,
      .text = "allow the actions in --verbs on configs and flags, on secrets, or on services",
      .options = { &opt_grant_environment, &opt_grant_namespace, &opt_grant_services, &opt_kind,
                   &opt_verbs },
      .would = "grant permissions to role $1" },
    { "revoke NAME [PREFIX]", VERB_WRITES, cli_grant,
      .text = "revoke actions that were allowed with confman role grant",
      .options = { &opt_grant_environment, &opt_grant_namespace, &opt_grant_services, &opt_kind,
                   &opt_verbs },
      .would = "revoke permissions from role $1" },
    { "grant-permission NAME RIGHT KEY", VERB_WRITES, role_grant,
      .text = "grant read, write or readwrite permission on keys",
      .options = { &opt_prefix, &opt_from_key, &opt_range_end },
      .would = "grant role $1 the permission $2 on key $3" },
    { "revoke-permission NAME KEY", VERB_WRITES, role_revoke, .text = "revoke a permission on keys",
      .options = { &opt_prefix, &opt_from_key, &opt_range_end },
      .would = "revoke the permission on key $2 from role $1" },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command role_command = {
    .name = "role",
    .group = GROUP_ACCESS,
    .summary = "manage roles, and what they permit",
    .text =
        "manage roles (RBAC). Use grant-permission to give read, write or readwrite access to "
        "keys. Use grant to allow the actions in --verbs on names that begin with PREFIX. Use "
        "--environment for configs and flags, --namespace for secrets, or --services for services",
    .example = "confman role grant dev app/ --environment prod --verbs read,write",
    .verbs = role_verbs,
};
