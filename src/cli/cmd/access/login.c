/* `confman login`, `logout`, `whoami`: a session with a server, kept in a file that only its owner
 * reads; every other command uses it when nothing else says who asks. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/connection.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

static int ask(const struct options *o, const char *method, const char *path, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span answer;
    struct client *c = client_borrow(o);
    *out = NULL;
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_http(c, method, path, SPAN_NONE, &answer);
    if (status == EXIT_DONE && jsonr_read(answer, out, why) != ERR_OK)
        status = cli_report_malformed_response();
    client_release(c);
    return status;
}

static const json_t *method_of(const json_t *ways, const char *type)
{
    const json_t *one;
    size_t i;
    json_array_foreach(json_object_get(ways, "methods"), i, one)
    {
        const char *name = json_string_value(json_object_get(one, "type"));
        if (name && strcmp(name, type) == 0)
            return one;
    }
    return NULL;
}

/* A member that has just started may not know the issuer's login page yet. The start of a browser's
 * login waits until it does. */
static int read_login_methods(const struct options *o, json_t **out)
{
    int status = ask(o, "GET", "/v1/login", out);
    const json_t *oidc = method_of(*out, "oidc");
    if (!oidc || json_object_get(oidc, "login_url"))
        return status;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/login/oidc");
    json_decref(door_try(o, "GET", &path, SPAN_NONE));
    buf_close(&path);
    json_decref(*out);
    return ask(o, "GET", "/v1/login", out);
}

static int login_by_password(const struct options *o, struct arena *arena, struct span *token)
{
    struct span answer;
    struct client *c = client_open(o);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_http(c, "GET", "/v1/me", SPAN_NONE, &answer); /* logs in before */
    *token = arena_copy(arena, client_token(c));
    client_release(c);
    if (status != EXIT_DONE)
        return status;
    return token->len ? EXIT_DONE
                      : cli_error(EXIT_REFUSED, "authentication is not enabled: there is "
                                                "nothing to log in to");
}

static int run_whoami(const struct options *o, struct arena *arena);

static int run_login(const struct options *o, struct arena *arena)
{
    struct options nobody = *o, user = *o;
    struct span token = SPAN_NONE;
    json_t *ways = NULL;
    int status = EXIT_DONE;
    nobody.user = NULL;
    nobody.token = "";
    if (o->user && option_flag(o, "device"))
        return cli_error(EXIT_USAGE, "login: --device has no effect with --user or CONFMAN_USER");
    user.token = NULL;
    if (!o->user && o->context && !option_flag(o, "device"))
        user.user = o->context->user;
    if (user.user) {
        status = login_by_password(&user, arena, &token);
    } else {
        status = read_login_methods(&nobody, &ways);
        const json_t *oidc = method_of(ways, "oidc");
        if (status == EXIT_DONE && !oidc)
            status = cli_error(
                EXIT_USAGE,
                "login: this server has no single sign-on (OIDC) issuer; give --user NAME");
        if (status == EXIT_DONE && dry_run_is_active())
            status = dry_run_print("the login at the issuer");
        if (status == EXIT_DONE)
            status = login_with_oidc_issuer(o, oidc, arena, &token);
    }
    json_decref(ways);
    if (status != EXIT_DONE)
        return status;
    nobody.token = arena_text(arena, token);
    status = run_whoami(&nobody, arena); /* what does not work takes no other's place */
    if (status != EXIT_DONE)
        return status;
    const char *name =
        user.user ? arena_text(arena, span_of(user.user, strcspn(user.user, ":"))) : NULL;
    return login_save_token(o, name, nobody.token, connection_list_members(&nobody, arena), arena);
}

static int run_logout(const struct options *o, struct arena *arena)
{
    struct options session = *o;
    json_t *answer;
    if (o->context && o->user == o->context->user)
        session.user = NULL; /* do not log in just to log out */
    int status = ask(&session, "POST", "/v1/logout", &answer);
    const char *there = json_string_value(json_object_get(answer, "issuer_logout_url"));
    if (there)
        fprintf(
            stderr,
            "You are still signed in at the identity provider. To sign out there too, open\n%s\n",
            terminal_escape_single_line(there));
    const char *detail = json_string_value(json_object_get(answer, "detail"));
    if (detail && json_is_false(json_object_get(answer, "logged_out")))
        status = cli_error(EXIT_REFUSED, "%s", terminal_escape_single_line(detail));
    json_decref(answer);
    int kept = login_delete_saved_token(o, arena); /* also when the server is away */
    if (status == EXIT_UNREACHABLE && kept == EXIT_DONE)
        cli_error(status, "no login is stored here any more, but no session was revoked: a copy "
                          "of its token is valid until it expires");
    if (o->context && o->context->user && o->context->password_file)
        cli_error(EXIT_DONE, "note: context %s has a password file, so commands still run as %s",
                  o->context->name, o->context->user);
    return status == EXIT_DONE ? kept : status;
}

static int put_text(const char *text, size_t len, void *unused)
{
    (void)unused;
    return fwrite(text, 1, len, stdout) == len ? 0 : -1;
}

static int run_whoami(const struct options *o, struct arena *arena)
{
    json_t *me, *role;
    size_t i;
    (void)arena;
    int status = ask(o, "GET", "/v1/me", &me);
    const char *user = json_string_value(json_object_get(me, "user"));
    if (status == EXIT_DONE && o->json) {
        json_dump_callback(me, put_text, NULL, JSON_COMPACT);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        bool asked = jsonr_get_bool(me, "authentication");
        printf("user:  %s\n", user ? user : asked ? "-" : "- (authentication is not enabled)");
        json_array_foreach(json_object_get(me, "roles"), i, role)
        {
            printf("role:  %s\n", json_string_value(json_object_get(role, "name")));
        }
    }
    json_decref(me);
    return status;
}

/* ---- confman login ---- */

static const struct cli_option opt_device = {
    "device", OPTION_FLAG, .text = "log in with a code that you enter on another device"
};

static const struct cli_verb login_verbs[] = {
    { "", VERB_WRITES, run_login, .options = { &opt_device },
      .would = "save a login for this cluster" },
    { 0 },
};

const struct cli_command login_command = {
    .name = "login",
    .group = GROUP_ACCESS,
    .summary = "log in",
    .text = "log in and store the session for later commands. By default, the command uses single "
            "sign-on (OIDC) in a browser. With --user, it uses a password. The session is stored "
            "in the current context, or else in ~/.config/confman/sessions (CONFMAN_SESSIONS)",
    .example = "confman login --user ann",
    .verbs = login_verbs,
};

/* ---- confman logout ---- */

static const struct cli_verb logout_verbs[] = {
    { "", VERB_WRITES, .run = run_logout,
      .would = "end and forget the saved login for this cluster" },
    { 0 },
};

const struct cli_command logout_command = {
    .name = "logout",
    .group = GROUP_ACCESS,
    .summary = "end the session",
    .text = "revoke the session, and delete the stored token",
    .example = "confman logout",
    .verbs = logout_verbs,
};

/* ---- confman whoami ---- */

static const struct cli_verb whoami_verbs[] = {
    { "", VERB_READS, .run = run_whoami },
    { 0 },
};

const struct cli_command whoami_command = {
    .name = "whoami",
    .group = GROUP_ACCESS,
    .summary = "show who you are, and your roles",
    .text = "show the user that you are authenticated as, and its roles",
    .example = "confman whoami --output json",
    .verbs = whoami_verbs,
};
