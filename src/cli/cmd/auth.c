/* `confman auth`, `user` and `role`: over the etcd door. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

struct auth_call {
    const struct options *o;
    struct arena *arena;
    struct buf request;
    struct span answer;
    struct span name, second; /* behind the verb */
};

static struct auth_call *begin(const struct options *o, struct arena *arena)
{
    struct auth_call *c = ARENA_NEW(arena, struct auth_call);
    *c = (struct auth_call){ .o = o, .arena = arena };
    if (o->n_args > 1)
        c->name = span_text(o->args[1]);
    if (o->n_args > 2)
        c->second = span_text(o->args[2]);
    buf_open(&c->request, &cli_heap);
    return c;
}

static int call(struct auth_call *c, const char *path)
{
    int status = grpc_once(c->o, path, &c->request, c->arena, &c->answer);
    if (c->request.data)
        explicit_bzero(c->request.data, c->request.cap); /* it may hold a password */
    buf_close(&c->request);
    return status;
}

static int senseless(void)
{
    return cli_complain(EXIT_UNREACHABLE, "the answer makes no sense");
}

/* Done: {"done": true} for programs, a sentence for people. */
static int told(const struct auth_call *c, const char *text)
{
    if (c->o->json)
        puts("{\"done\":true}");
    else
        printf("%s\n", text);
    return EXIT_DONE;
}

static int change(struct auth_call *c, const char *path, const char *text)
{
    int status = call(c, path);
    return status == EXIT_DONE ? told(c, text) : status;
}

static void print_names(const struct auth_call *c, const char *title, const struct span *names,
                        size_t n)
{
    struct buf b;
    struct jsonw w;
    if (!c->o->json) {
        const struct column columns[] = {
            { strcmp(title, "users") == 0 ? "USER" : "ROLE", .pipe = "%s" }, { 0 }
        };
        struct table *t = table_open(columns, NULL);
        for (size_t i = 0; i < n; i++) {
            table_bytes(t, names[i]);
            table_row(t, NULL);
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

/* ---- auth ---- */

static int auth_enable(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    return change(c, "/etcdserverpb.Auth/AuthEnable", "authentication is enabled");
}

static int auth_disable(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    return change(c, "/etcdserverpb.Auth/AuthDisable", "authentication is disabled");
}

static int auth_status(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_status_response r;
    int status = call(c, "/etcdserverpb.Auth/AuthStatus");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_status_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return senseless();
    printf(c->o->json ? "{\"enabled\":%s,\"revision\":%llu}\n" : "enabled:  %s\nrevision: %llu\n",
           r.enabled ? "true" : "false", (unsigned long long)r.auth_revision);
    return EXIT_DONE;
}

/* ---- user ---- */

/* From NAME:PASSWORD (etcdctl's way, which others can see), a file, or the terminal. */
static int new_password(struct auth_call *c, struct span *password)
{
    char prompt[300];
    struct buf read;
    const uint8_t *colon = c->name.len ? memchr(c->name.data, ':', c->name.len) : NULL;
    *password = SPAN_NONE;
    if (colon && !option_text(c->o, "new-password-file") && !option_flag(c->o, "no-password")) {
        *password = span_from(c->name, (size_t)(colon + 1 - c->name.data));
        c->name.len = (size_t)(colon - c->name.data);
        return EXIT_DONE;
    }
    if (option_flag(c->o, "no-password"))
        return EXIT_DONE;
    buf_open(&read, &cli_heap);
    snprintf(prompt, sizeof(prompt), "new password of %.200s", c->o->args[1]);
    int status = credentials_password(option_text(c->o, "new-password-file"), prompt, true, &read);
    if (status == EXIT_DONE)
        *password = arena_copy(c->arena, buf_all(&read));
    if (read.data)
        explicit_bzero(read.data, read.cap);
    buf_close(&read);
    return status;
}

static int user_add(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_user_add_options options = { .no_password = option_flag(c->o, "no-password") };
    struct pb_auth_user_add_request m = { .options = &options };
    int status = new_password(c, &m.password);
    if (status != EXIT_DONE)
        return status;
    m.name = c->name;
    pb_auth_user_add_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/UserAdd", "the user is added");
}

static int user_password(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_change_password_request m = { .name = SPAN_NONE };
    int status = new_password(c, &m.password);
    if (status != EXIT_DONE)
        return status;
    m.name = c->name;
    pb_auth_user_change_password_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/UserChangePassword", "the password is changed");
}

static int user_delete(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_delete_request m = { .name = c->name };
    pb_auth_user_delete_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/UserDelete", "the user is deleted");
}

static int user_get(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_get_request m = { .name = c->name };
    struct pb_auth_user_get_response r;
    pb_auth_user_get_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Auth/UserGet");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_user_get_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return senseless();
    print_names(c, "roles", r.roles, r.n_roles);
    return EXIT_DONE;
}

static int user_list(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_list_response r;
    int status = call(c, "/etcdserverpb.Auth/UserList");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_user_list_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return senseless();
    print_names(c, "users", r.users, r.n_users);
    return EXIT_DONE;
}

static int user_grant(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_grant_role_request m = { .user = c->name, .role = c->second };
    pb_auth_user_grant_role_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/UserGrantRole", "the user has the role");
}

static int user_revoke(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_user_revoke_role_request m = { .name = c->name, .role = c->second };
    pb_auth_user_revoke_role_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/UserRevokeRole", "the user has the role no more");
}

/* ---- role ---- */

static const char *const rights[] = { "read", "write", "readwrite" }; /* authpb.Permission.Type */

static int role_add(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_role_add_request m = { .name = c->name };
    pb_auth_role_add_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/RoleAdd", "the role is added");
}

static int role_delete(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_role_delete_request m = { .role = c->name };
    pb_auth_role_delete_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/RoleDelete", "the role is deleted");
}

static int role_list(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_role_list_response r;
    int status = call(c, "/etcdserverpb.Auth/RoleList");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_role_list_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return senseless();
    print_names(c, "roles", r.roles, r.n_roles);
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
    table_cell(t, "%s", right);
    table_cell(t, "%.*s", SPAN_ARG(p->key));
    if (p->range_end.len == 1 && p->range_end.data[0] == 0)
        table_cell(t, "and all keys behind it");
    else if (p->range_end.len)
        table_cell(t, "to before  %.*s", SPAN_ARG(p->range_end));
    table_row(t, NULL);
}

static int role_get(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_role_get_request m = { .role = c->name };
    struct pb_auth_role_get_response r;
    struct buf b;
    struct jsonw w;
    pb_auth_role_get_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Auth/RoleGet");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_role_get_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return senseless();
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
        const char *right = type >= 0 && type < 3 ? rights[type] : "unknown";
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
    struct auth_call *c = begin(o, arena);
    struct pb_permission p = { .perm_type = -1, .key = span_text(c->o->args[3]) };
    struct pb_auth_role_grant_permission_request m = { .name = c->name, .perm = &p };
    for (int i = 0; i < 3; i++)
        if (span_is(c->second, rights[i]))
            p.perm_type = i;
    if (p.perm_type < 0)
        return cli_complain(EXIT_USAGE,
                            "role grant-permission: \"%s\" is not read, write or "
                            "readwrite",
                            c->o->args[2]);
    p.range_end = range_end_of(c->o, &p.key, c->arena);
    pb_auth_role_grant_permission_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/RoleGrantPermission", "the role has the permission");
}

static int role_revoke(const struct options *o, struct arena *arena)
{
    struct auth_call *c = begin(o, arena);
    struct pb_auth_role_revoke_permission_request m = { .role = c->name, .key = c->second };
    m.range_end = range_end_of(c->o, &m.key, c->arena);
    pb_auth_role_revoke_permission_request_encode(&m, &c->request);
    return change(c, "/etcdserverpb.Auth/RoleRevokePermission",
                  "the role has the permission no more");
}

/* ---- one's own password ---- */

static void own_body(struct span old, struct span fresh, struct buf *b)
{
    struct jsonw w;
    jsonw_open(&w, b);
    jsonw_object(&w);
    jsonw_put_text(&w, "old_password", old);
    jsonw_put_text(&w, "password", fresh);
    jsonw_object_end(&w);
}

static int own_password(const struct options *o, struct arena *arena, struct buf *fresh,
                        struct buf *path, struct buf *body)
{
    struct options nobody = *o; /* the password of before says who it is */
    struct span user, old;
    json_t *answer = NULL;
    nobody.user = NULL;
    nobody.token = "";
    int status = credentials_read(o, &user, &old);
    if (status == EXIT_DONE)
        status = credentials_password(option_text(o, "new-password-file"), "the new password", true,
                                      fresh);
    if (status != EXIT_DONE)
        return status;
    buf_text(path, "/v1/users/");
    path_add(path, arena_text(arena, user), "");
    path_query(path, "action", "password");
    own_body(old, buf_all(fresh), body);
    status = door_ask(&nobody, "POST", path, buf_all(body), &answer);
    if (status == EXIT_DONE && answer)
        puts("the password is changed; log in again where you were logged in");
    json_decref(answer);
    return status;
}

static int run_passwd(const struct options *o, struct arena *arena)
{
    struct buf fresh, path, body;
    if (!o->user)
        return cli_complain(EXIT_USAGE, "passwd: whose? Give --user NAME");
    buf_open(&fresh, &cli_heap);
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    int status = own_password(o, arena, &fresh, &path, &body);
    if (fresh.data)
        explicit_bzero(fresh.data, fresh.cap);
    if (body.data)
        explicit_bzero(body.data, body.cap);
    buf_close(&fresh);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* ---- confman auth ---- */

static const struct cli_option opt_kind = {
    "kind", OPTION_TEXT, "config|flag|secret|service|consul|key|vault",
    .text = "what RESOURCE is (config; secret with --namespace, service with --services)"
};
static const struct cli_option opt_can_i_namespace = { "namespace", OPTION_TEXT, "NAME",
                                                       .text = "the namespace of the secret" };
static const struct cli_option opt_services = {
    "services", OPTION_TEXT, "NAME", .text = "the namespace of the service, such as default"
};

static const struct cli_verb auth_verbs[] = {
    { "enable", VERB_WRITES, auth_enable,
      .text = "ask everybody who they are; a user root with the role root must exist",
      .would = "enable authentication" },
    { "disable", VERB_WRITES, auth_disable, .text = "let everybody do everything",
      .would = "disable authentication" },
    { "status", VERB_READS, auth_status, .text = "say which holds" },
    { "can-i USER VERB RESOURCE", VERB_READS, cli_can_i,
      .text = "say whether that is allowed, and which role, policy or guard decides; exits with 0 "
              "for yes, 1 for no, and 2 or more for an error",
      .options = { &opt_kind, &opt_environment, &opt_can_i_namespace, &opt_services } },
    { 0 },
};

const struct cli_command auth_command = {
    .name = "auth",
    .group = GROUP_ACCESS,
    .summary = "turn authentication on or off, and explain permissions",
    .text = "whether requests are asked who makes them; enable wants a user root that has the role "
            "root",
    .example = "confman auth can-i ann put app/limit --environment prod",
    .verbs = auth_verbs,
};

/* ---- confman user ---- */

static const struct cli_option opt_no_password = { "no-password", OPTION_FLAG,
                                                   .text = "may come with a certificate alone" };
static const struct cli_option opt_new_password_file = {
    "new-password-file", OPTION_TEXT, "FILE",
    .text = "the new password is its first line; - is standard input"
};

static const struct cli_verb user_verbs[] = {
    { "add NAME", VERB_WRITES, user_add,
      .text = "make a user; the password comes from NAME:PASSWORD, a file, or a prompt",
      .options = { &opt_no_password, &opt_new_password_file }, .would = "add user @1" },
    { "delete NAME", VERB_DESTROYS, user_delete, .text = "delete a user",
      .would = "delete user $1 with its password and role grants" },
    { "get NAME", VERB_READS, user_get, .text = "show the user's roles" },
    { "list", VERB_READS, user_list, .text = "list users" },
    { "passwd NAME", VERB_WRITES, user_password, .text = "set a new password",
      .options = { &opt_no_password, &opt_new_password_file },
      .would = "change the password of user @1" },
    { "grant-role NAME ROLE", VERB_WRITES, user_grant, .text = "give a role",
      .would = "grant role $2 to user $1" },
    { "revoke-role NAME ROLE", VERB_WRITES, user_revoke, .text = "take it",
      .would = "revoke role $2 from user $1" },
    { 0 },
};

const struct cli_command user_command = {
    .name = "user",
    .group = GROUP_ACCESS,
    .summary = "manage users",
    .text = "who may ask: add and passwd take the password from NAME:PASSWORD, "
            "--new-password-file, or ask for it",
    .example = "confman user add ann --user root",
    .verbs = user_verbs,
    .ignores = "no-password new-password-file",
};

/* ---- confman role ---- */

static const struct cli_option opt_grant_environment = {
    "environment", OPTION_TEXT, "NAME",
    .text = "of the configs and flags of this environment; required unless --namespace or "
            "--services is given"
};
static const struct cli_option opt_grant_namespace = { "namespace", OPTION_TEXT, "NAME",
                                                       .text = "of the secrets of this namespace" };
static const struct cli_option opt_grant_services = {
    "services", OPTION_TEXT, "NAME", .text = "of the services of this namespace, such as default"
};
static const struct cli_option opt_verbs = {
    "verbs", OPTION_TEXT, "VERB,...",
    .text = "read, propose, approve, put, delete, publish, write, admin (also the schemas of all "
            "environments), override; of a namespace reveal, write, admin; of services read, write"
};

static const struct cli_verb role_verbs[] = {
    { "add NAME", VERB_WRITES, role_add, .text = "make a role", .would = "add role $1" },
    { "delete NAME", VERB_DESTROYS, role_delete, .text = "delete it",
      .would = "delete role $1 with its permissions, and revoke it from all users" },
    { "get NAME", VERB_READS, role_get, .text = "show what it permits" },
    { "list", VERB_READS, role_list, .text = "list roles" },
    { "grant NAME [PREFIX]", VERB_WRITES, cli_grant,
      .text = "permit --verbs for configs and flags of an environment, secrets of a --namespace, "
              "or --services",
      .options = { &opt_grant_environment, &opt_grant_namespace, &opt_grant_services, &opt_verbs },
      .ignores = "prefix", .would = "grant permissions to role $1" },
    { "revoke NAME [PREFIX]", VERB_WRITES, cli_grant, .text = "take that",
      .options = { &opt_grant_environment, &opt_grant_namespace, &opt_grant_services, &opt_verbs },
      .ignores = "prefix", .would = "revoke permissions from role $1" },
    { "grant-permission NAME RIGHT KEY", VERB_WRITES, role_grant,
      .text = "permit read, write or readwrite of keys",
      .options = { &opt_prefix, &opt_from_key, &opt_range_end },
      .would = "grant role $1 the permission $2 on key $3" },
    { "revoke-permission NAME KEY", VERB_WRITES, role_revoke, .text = "take that",
      .options = { &opt_prefix, &opt_from_key, &opt_range_end },
      .would = "revoke the permission on key $2 from role $1" },
    { 0 },
};

const struct cli_command role_command = {
    .name = "role",
    .group = GROUP_ACCESS,
    .summary = "manage roles, and what they permit",
    .text = "what those may do who have the role: permissions are of keys, to read, write or "
            "readwrite; grants, with --verbs, of the configs and flags of an environment, the "
            "secrets of a namespace, or its services (--services), below PREFIX",
    .example = "confman role grant dev app/ --environment prod --verbs read,write",
    .verbs = role_verbs,
};

/* ---- confman passwd ---- */

static const struct cli_verb passwd_verbs[] = {
    { "", VERB_WRITES, run_passwd, .options = { &opt_new_password_file },
      .would = "change your password" },
    { 0 },
};

const struct cli_command passwd_command = {
    .name = "passwd",
    .group = GROUP_ACCESS,
    .summary = "change your password",
    .text = "change your own password: asks for the one you have, then for the new one",
    .example = "confman passwd --user ann",
    .verbs = passwd_verbs,
};
