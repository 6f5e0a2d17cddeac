/* `confman user` and `passwd`: users and their passwords. */
#include <string.h>
#include "base/format.h"
#include "base/name.h"
#include "cli/client.h"
#include "cli/cmd/access/auth_rpc.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"

/* An empty password often comes from an unset variable in a script. */
static int check_not_empty(const struct auth_rpc *c, struct span password)
{
    return password.len ? EXIT_DONE
                        : cli_error(EXIT_USAGE,
                                    "user %s: the password of %.*s is empty; give one, or "
                                    "--no-password for a user who logs in by certificate",
                                    c->o->args[0], SPAN_ARG(c->name));
}

/* Gets the new password from the argument NAME:PASSWORD, from a file, or from the terminal.
 * NAME:PASSWORD works as in etcdctl, but other users of the machine can see the password. A name
 * may itself contain colons. The first `known` bytes of the argument are known to belong to the
 * name, so the search for the separator skips them. */
static int new_password(struct auth_rpc *c, size_t known, struct span *password)
{
    char prompt[300];
    struct buf read;
    const uint8_t *colon =
        c->name.len ? memchr(c->name.data + known, ':', c->name.len - known) : NULL;
    *password = SPAN_NONE;
    if (colon && !option_text(c->o, "new-password-file") && !option_flag(c->o, "no-password")) {
        *password = span_from(c->name, (size_t)(colon + 1 - c->name.data));
        c->name.len = (size_t)(colon - c->name.data);
        return check_not_empty(c, *password);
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

/* Sets the dry run's description if the user name contains a colon. The default description would
 * treat the name as NAME:PASSWORD, and hide the part after the colon. */
static void describe(const struct auth_rpc *c, const char *action)
{
    if (dry_run_is_active() && c->name.len && memchr(c->name.data, ':', c->name.len))
        dry_run_set_description("%s user %.*s", action, SPAN_ARG(c->name));
}

static int user_add(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_user_add_options options = { .no_password = option_flag(c->o, "no-password") };
    struct pb_auth_user_add_request m = { .options = &options };
    int status = new_password(c, 0, &m.password);
    if (status != EXIT_DONE)
        return status;
    if (name_error(c->name)) /* etcd's API accepts any name. */
        return cli_error(EXIT_USAGE, "user add: %s", name_error(c->name));
    if ((options.no_password || option_text(o, "new-password-file")) && strchr(o->args[1], ':'))
        cli_error(EXIT_DONE,
                  "warning: with --%s, the colon and what follows it "
                  "are part of the user's name. If that is a password, leave it out",
                  options.no_password ? "no-password" : "new-password-file");
    describe(c, "add");
    m.name = c->name;
    pb_auth_user_add_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/UserAdd", "the user is added");
}

/* Finds where the user name ends in NAME[:PASSWORD]. A name may itself contain colons, as in
 * "service:ci". Returns the length of the longest existing user name that matches, or 0.
 *
 * This lists all users, because looking up each possible name could put the password in a URL. */
static size_t existing_name_length(const struct options *o, struct span text)
{
    struct buf path;
    const json_t *user;
    size_t i, longest = 0;
    if (!text.len || !memchr(text.data, ':', text.len))
        return 0;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/users");
    json_t *list = door_try_latest(o, &path);
    json_array_foreach(json_object_get(list, "users"), i, user)
    {
        struct span name = span_text(jsonr_get_string(user, "name"));
        if (name.len > longest && span_starts(text, name) &&
            (name.len == text.len || text.data[name.len] == ':'))
            longest = name.len;
    }
    json_decref(list);
    buf_close(&path);
    return longest;
}

static int user_password(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_change_password_request m = { .name = SPAN_NONE };
    size_t known = existing_name_length(o, c->name);
    const char *other = option_flag(o, "no-password")         ? "no-password"
                        : option_text(o, "new-password-file") ? "new-password-file"
                                                              : NULL;
    if (other && known && known < c->name.len)
        return cli_error(
            EXIT_USAGE,
            "user passwd %.*s: NAME:PASSWORD and --%s exclude each other; give one of them",
            (int)known, o->args[1], other);
    int status = new_password(c, known, &m.password);
    if (status != EXIT_DONE)
        return status;
    describe(c, "change the password of");
    m.name = c->name;
    pb_auth_user_change_password_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/UserChangePassword",
                                   "the password is changed");
}

static int user_delete(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_delete_request m = { .name = c->name };
    pb_auth_user_delete_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/UserDelete", "the user is deleted");
}

/* Names the disabled users on standard error, because the output's layout is released. `name` is
 * NULL for all users. */
static void note_disabled(const struct options *o, const char *name)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, name ? "/v1/users/" : "/v1/users");
    if (name)
        path_add(&path, name, "");
    json_t *answer = door_try(o, "GET", &path, SPAN_NONE), *list = json_object_get(answer, "users");
    for (size_t i = 0; i < (name ? 1 : json_array_size(list)); i++) {
        const json_t *user = name ? answer : json_array_get(list, i);
        if (jsonr_get_bool(user, "disabled"))
            cli_error(EXIT_DONE, "note: the user %s is disabled", jsonr_get_string(user, "name"));
    }
    json_decref(answer);
    buf_close(&path);
}

static int user_get(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_get_request m = { .name = c->name };
    struct pb_auth_user_get_response r;
    pb_auth_user_get_request_encode(&m, &c->request);
    int status = auth_rpc_send(c, "/etcdserverpb.Auth/UserGet");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_user_get_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    auth_rpc_print_user_or_role_names(c, "roles", r.roles, r.n_roles);
    note_disabled(o, o->args[1]);
    return EXIT_DONE;
}

static int user_list(const struct options *o, struct arena *arena)
{
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_list_response r;
    int status = auth_rpc_send(c, "/etcdserverpb.Auth/UserList");
    if (status != EXIT_DONE)
        return status;
    if (pb_auth_user_list_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    auth_rpc_print_user_or_role_names(c, "users", r.users, r.n_users);
    note_disabled(o, NULL);
    return EXIT_DONE;
}

/* ---- roles, also of groups ---- */

const struct cli_option opt_group_issuer = {
    "issuer", OPTION_TEXT, "NAME",
    .text = "the group's issuer in the server's --oidc-issuers-file (default: its --oidc-issuer)"
};

const char *cli_group_name(const struct options *o, const char *group, struct arena *arena)
{
    const char *issuer = option_text(o, "issuer");
    if (!issuer && span_starts(span_text(group), SPAN("group:oidc"))) /* as lists show it */
        return group;
    return arena_format(arena, "group:oidc%s%s:%s", issuer ? "-" : "", issuer ? issuer : "", group);
}

/* Uses the REST API, which creates the group and checks its issuer. */
static int change_group(const struct options *o, bool grants, struct arena *arena)
{
    struct buf path, body;
    struct jsonw w;
    json_t *answer = NULL;
    if (!option_flag(o, "group"))
        return cli_error(EXIT_USAGE, "user %s: --issuer needs --group", o->args[0]);
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/users/");
    path_add(&path, cli_group_name(o, o->args[1], arena), "");
    path_query(&path, "action", "update");
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_texts(&w, grants ? "add_roles" : "remove_roles",
                    (struct span[]){ span_text(o->args[2]) }, 1);
    jsonw_put_bool_if_set(&w, "create", grants);
    jsonw_object_end(&w);
    int status = door_ask(o, "POST", &path, buf_all(&body), &answer);
    if (answer)
        puts(grants ? "the group has the role" : "the group has the role no more");
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    return status;
}

static int user_grant(const struct options *o, struct arena *arena)
{
    if (option_flag(o, "group") || option_given(o, "issuer"))
        return change_group(o, true, arena);
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_grant_role_request m = { .user = c->name, .role = c->second };
    pb_auth_user_grant_role_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/UserGrantRole", "the user has the role");
}

static int user_revoke(const struct options *o, struct arena *arena)
{
    if (option_flag(o, "group") || option_given(o, "issuer"))
        return change_group(o, false, arena);
    struct auth_rpc *c = auth_rpc_new_from_cli_args(o, arena);
    struct pb_auth_user_revoke_role_request m = { .name = c->name, .role = c->second };
    pb_auth_user_revoke_role_request_encode(&m, &c->request);
    return auth_rpc_send_and_print(c, "/etcdserverpb.Auth/UserRevokeRole",
                                   "the user has the role no more");
}

static int write_disabled(const struct options *o, struct cli_request *r)
{
    buf_format(&r->body, "{\"disabled\":%s}",
               strcmp(o->args[0], "disable") == 0 ? "true" : "false");
    return EXIT_DONE;
}

static void warn_if_unknown(const json_t *user)
{
    if (jsonr_get_bool(user, "created"))
        cli_error(EXIT_DONE,
                  "warning: nobody has logged in as %s, and now nobody can; if you expected a "
                  "known user, check the name with confman user list",
                  terminal_escape_single_line(jsonr_get_string(user, "name")));
}

/* ---- changing the caller's own password ---- */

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
    struct options anonymous = *o; /* no login: the old password authenticates the request */
    struct span user, old;
    json_t *answer = NULL;
    anonymous.user = NULL;
    anonymous.token = "";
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
    status = door_ask(&anonymous, "POST", path, buf_all(body), &answer);
    if (status == EXIT_DONE && answer)
        puts("the password is changed; log in again where you were logged in");
    json_decref(answer);
    return status;
}

static int run_passwd(const struct options *o, struct arena *arena)
{
    struct buf fresh, path, body;
    if (!o->user)
        return cli_error(EXIT_USAGE, "passwd: the user is missing; give --user NAME");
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

/* ---- confman user ---- */

static const struct cli_option opt_no_password = {
    "no-password", OPTION_FLAG, .text = "the user authenticates only with a client certificate",
    .excludes = "new-password-file"
};
static const struct cli_option opt_new_password_file = {
    "new-password-file", OPTION_TEXT, "FILE",
    .text = "read the new password from this file; - is standard input"
};

static const struct cli_option opt_group = {
    "group", OPTION_FLAG,
    .text = "NAME is a group of single sign-on, as the issuer's tokens name it"
};

static const struct cli_verb user_verbs[] = {
    { "add NAME", VERB_WRITES, user_add,
      .text = "create a user; the password comes from NAME:PASSWORD, a file, or a prompt",
      .options = { &opt_no_password, &opt_new_password_file }, .would = "add user @1" },
    { "delete NAME", VERB_DESTROYS, user_delete,
      .text = "delete a user; one of single sign-on stays disabled, and a service account loses "
              "its keys",
      .would = "delete user $1 with its password and role grants" },
    { "disable NAME", VERB_WRITES, .method = "POST", .path = "/v1/users/$1?action=update",
      .prepare = write_disabled, .print = warn_if_unknown, .says = "the user is disabled",
      .text = "block a user, and end the user's sessions, tokens, streams and approvals",
      .would = "disable user $1" },
    { "enable NAME", VERB_WRITES, .method = "POST", .path = "/v1/users/$1?action=update",
      .prepare = write_disabled, .says = "the user is enabled",
      .text = "let a disabled user log in again", .would = "enable user $1" },
    { "get NAME", VERB_READS, user_get, .text = "show the user's roles" },
    { "list", VERB_READS, user_list, .text = "list users" },
    { "passwd NAME", VERB_WRITES, user_password, .text = "set a new password",
      .options = { &opt_no_password, &opt_new_password_file },
      .would = "change the password of user @1" },
    { "grant-role NAME ROLE", VERB_WRITES, user_grant, .text = "grant a role to a user or group",
      .options = { &opt_group, &opt_group_issuer }, .would = "grant role $2 to user $1" },
    { "revoke-role NAME ROLE", VERB_WRITES, user_revoke,
      .text = "revoke a role from a user or group", .options = { &opt_group, &opt_group_issuer },
      .would = "revoke role $2 from user $1" },
    { HISTORY_VERB("[NAME]") },
    { 0 },
};

const struct cli_command user_command = {
    .name = "user",
    .group = GROUP_ACCESS,
    .summary = "manage users",
    .text = "manage users. The verbs add and passwd read the password from NAME:PASSWORD, "
            "--new-password-file, or a prompt",
    .example = "confman user add ann --user root",
    .verbs = user_verbs,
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
    .text = "change your own password; prompts for the current one, then for the new one",
    .example = "confman passwd --user ann",
    .verbs = passwd_verbs,
};
