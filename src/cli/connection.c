/* Combines command line options, environment variables and the stored context into the settings of
 * a connection.
 *
 * If --context selects another cluster than CONFMAN_ENDPOINT or CONFMAN_CONTEXT, it wins, and the
 * TLS and login variables are ignored. --token and --user override a stored login. So does
 * --password-file if the context has a user, but CONFMAN_PASSWORD_FILE does not. A context is used
 * only for its endpoints and known members, which are compared as text. With both --endpoint and
 * --context, the context's cluster must list the endpoint as a member. */
#include "cli/connection.h"
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/door.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "cli/output.h"

enum { LOCAL_LIST_BYTES = 4096 }; /* holds several loopback addresses for each of 32 members */

/* ---- variables ---- */

/* Returns an environment variable, or NULL if it is unset or empty. Each variable read here must
 * also be listed in has_other_use in node/params/param.c. */
static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value && value[0] ? value : NULL;
}

static void default_to(const char **setting, const char *value)
{
    if (!*setting)
        *setting = value;
}

static bool needs_password(const struct options *o)
{
    return !o->user || !strchr(o->user, ':');
}

static int use_token_source(struct options *o, const char *file, const char *command)
{
    return file      ? credentials_use_token_file(o, file)
           : command ? credentials_use_token_command(o, command)
                     : EXIT_DONE;
}

static int read_token_variables(struct options *o)
{
    const char *file = variable("CONFMAN_TOKEN_FILE"), *command = variable("CONFMAN_TOKEN_COMMAND");
    if (o->user || o->token)
        return EXIT_DONE;
    o->token = variable("CONFMAN_TOKEN");
    if (!!file + !!command + (o->token || variable("CONFMAN_USER")) > 1)
        return cli_error(EXIT_USAGE, "the credentials conflict; set only one of CONFMAN_TOKEN, "
                                     "CONFMAN_TOKEN_FILE, CONFMAN_TOKEN_COMMAND and CONFMAN_USER");
    return use_token_source(o, file, command);
}

/* Reads credentials from environment variables. An option overrides related variables too: --user
 * overrides CONFMAN_TOKEN, and --cacert overrides CONFMAN_INSECURE_SKIP_TLS_VERIFY. */
static int read_credential_variables(struct options *o)
{
    const char *insecure = variable("CONFMAN_INSECURE_SKIP_TLS_VERIFY");
    int status = read_token_variables(o);
    if (status != EXIT_DONE)
        return status;
    default_to(&o->user, variable("CONFMAN_USER"));
    if (needs_password(o))
        default_to(&o->password_file, variable("CONFMAN_PASSWORD_FILE"));
    default_to(&o->cert, variable("CONFMAN_CERT"));
    default_to(&o->key, variable("CONFMAN_KEY"));
    if (insecure && !space_separated_list_contains("true false 1 0", insecure))
        return cli_error(EXIT_USAGE,
                         "CONFMAN_INSECURE_SKIP_TLS_VERIFY must be true or false, not \"%s\"",
                         insecure);
    if (insecure && !o->insecure_given && !o->cacert) {
        o->insecure_skip_verify = space_separated_list_contains("true 1", insecure);
        o->insecure_given = true;
    }
    default_to(&o->cacert, variable("CONFMAN_CACERT"));
    return EXIT_DONE;
}

static int read_timeout_variable(struct options *o)
{
    const char *text = variable("CONFMAN_TIMEOUT");
    o->timeout_typed = o->timeout_given;
    if (!text || o->timeout_given)
        return EXIT_DONE;
    o->timeout_given = true;
    if (option_parse(OPTION_MS, text, &o->timeout_ms))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE,
                     "CONFMAN_TIMEOUT must be a duration such as 500ms or 30s, not \"%s\"", text);
}

/* ---- the context ---- */

static bool covers(const struct context *c, const char *endpoints, struct arena *arena)
{
    const char *known = arena_format(arena, "%s,%s", c->endpoint, c->members ? c->members : "");
    return endpoints_include_all(known, endpoints, c->cacert || c->insecure_skip_verify);
}

/* `confman run` lasts as long without a child process as with one. */
static bool supervises(const struct options *o)
{
    return o->command || (o->verb && verb_find_option(o->verb, "on-change") >= 0);
}

static void apply_context(struct options *o, const struct context *c)
{
    o->context = c;
    default_to(&o->endpoint, c->endpoint);
    if (!o->insecure_given && !o->cacert)
        o->insecure_skip_verify = c->insecure_skip_verify;
    default_to(&o->cacert, c->cacert);
    if (c->insecure_skip_verify && !o->insecure_skip_verify)
        /* The user has overridden the context's insecure_skip_verify with false. If that was the
         * context's only TLS setting, TLS would now be off. An empty `cacert` keeps TLS on, and
         * verifies the server against the system's CAs. */
        default_to(&o->cacert, "");
    if (!o->cert) {
        o->cert = c->cert;
        default_to(&o->key, c->key);
    }
    if (!o->timeout_given && c->timeout_ms)
        o->timeout_ms = c->timeout_ms;
    /* Log in with the context's user and password if there is no login token. A command that runs a
     * child process, such as `confman run`, prefers the password even to a stored token, because
     * the process may outlive the token. */
    bool logs_in = !o->verb || !o->verb->anonymous || o->password_file || c->password_file;
    if (logs_in && !o->token && (!c->token || (c->login_is_renewable && supervises(o))))
        default_to(&o->user, c->user);
    if (c->user && (!o->user || strcmp(o->user, c->user) == 0))
        default_to(&o->password_file, c->password_file);
}

/* Loads the named context, or the current context if name is NULL. Sets *out to NULL if there is no
 * current context. */
static int load_context(const char *name, struct arena *arena, struct context **out)
{
    struct contexts all;
    int status = contexts_open(&all, false, arena);
    *out = NULL;
    default_to(&name, contexts_current_name(&all));
    if (status == EXIT_DONE && name && !(*out = contexts_get(&all, name, arena)))
        status = EXIT_USAGE;
    contexts_close(&all);
    return status;
}

/* Asks the context's cluster whether --endpoint is one of its members. Called if --context is given
 * with an endpoint that the context does not list. */
static int confirm_member(const struct options *o, bool typed_password, struct context *c,
                          struct arena *arena)
{
    struct options known = *o;
    known.endpoint = known.named_endpoint = c->endpoint;
    apply_context(&known, c);
    if (typed_password && !known.token) /* it overrides the login, as in finish_resolving */
        default_to(&known.user, c->user);
    struct member_list found = connection_list_members(&known, arena);
    c->members = found.addresses;
    if (covers(c, o->endpoint, arena))
        return EXIT_DONE;
    if (!found.cluster[0])
        return cli_error(EXIT_USAGE,
                         "%s is not a known member of context \"%s\", and %s did not list its "
                         "members; check that it runs, and that your login is still valid",
                         o->endpoint, c->name, c->endpoint);
    return cli_error(EXIT_USAGE,
                     "%s is not a known member of context \"%s\" (%s); leave out --context or "
                     "--endpoint",
                     o->endpoint, c->name, c->endpoint);
}

/* True if credentials from environment variables may be sent to the cluster of context `c`. They
 * may, except when CONFMAN_ENDPOINT or CONFMAN_CONTEXT names another cluster. The credentials are
 * then meant for that other cluster. */
static bool variables_apply_to(const struct context *c, struct arena *arena)
{
    const char *endpoint = variable("CONFMAN_ENDPOINT"), *name = variable("CONFMAN_CONTEXT");
    return endpoint ? covers(c, endpoint, arena) : !name || strcmp(name, c->name) == 0;
}

static int resolve_named(struct options *o, struct arena *arena)
{
    struct context *c;
    bool typed_password = o->password_file;
    int status = load_context(o->context_name, arena, &c);
    if (status == EXIT_DONE && variables_apply_to(c, arena))
        status = read_credential_variables(o);
    if (status == EXIT_DONE && o->endpoint && !covers(c, o->endpoint, arena))
        status = confirm_member(o, typed_password, c, arena);
    if (status == EXIT_DONE)
        apply_context(o, c);
    return status;
}

static int resolve_current(struct options *o, struct arena *arena)
{
    struct context *c;
    int status = load_context(NULL, arena, &c);
    if (c && (!o->endpoint || covers(c, o->endpoint, arena)))
        apply_context(o, c);
    else if (c && c->cacert && !connection_forces_tls(o))
        o->unused_context = c->name;
    /* A damaged contexts file is reported, but does not stop a command that has an explicit
     * endpoint. */
    return o->endpoint && status == EXIT_REFUSED ? EXIT_DONE : status;
}

/* Returns the endpoints for automatic failover, or NULL. The member addresses stored in the context
 * are used only if TLS verifies them against the context's CA, because a stored address may now
 * belong to another server. */
static const char *list_failover(const struct options *o, struct arena *arena)
{
    const struct context *c = o->context;
    char one[TCP_ADDRESS_MAX];
    if (!c || !c->members || o->endpoint != c->endpoint || !c->cacert || o->cacert != c->cacert ||
        o->insecure_skip_verify || connection_is_pinned_to_member(o))
        return NULL;
    const char *list = c->endpoint;
    for (const char *rest = c->members; endpoints_next(&rest, one);)
        if (!endpoint_list_contains(list, one, true))
            list = arena_format(arena, "%s,%s", list, one);
    return list;
}

/* Warns if TLS options override an http:// endpoint. TLS is still used, because plaintext would
 * expose the credentials. */
static void warn_of_http_with_tls(const struct options *o)
{
    char one[TCP_ADDRESS_MAX];
    for (const char *rest = o->endpoint; connection_forces_tls(o) && endpoints_next(&rest, one);) {
        if (strncmp(one, "http://", strlen("http://")) != 0)
            continue;
        cli_error(EXIT_DONE, "warning: %s is contacted with TLS, because %s; write https://", one,
                  o->insecure_skip_verify ? "TLS verification is set to be skipped"
                                          : "a CA certificate is set");
        return;
    }
}

/* ---- credentials on the command line ---- */

struct typed_credentials {
    bool user, password_file, token, cert;
};

static struct typed_credentials list_typed(const struct options *o)
{
    return (struct typed_credentials){ o->user, o->password_file,
                                       o->token || o->token_file || o->token_command, o->cert };
}

static bool is_command(const struct options *o, const char *names)
{
    return o->of && space_separated_list_contains(names, o->of->name);
}

/* True if the context or `confman login` supplies the identity. */
static bool uses_stored_login(const struct options *o)
{
    struct buf token;
    if (o->token)
        return false;
    if (o->user)
        return o->context && o->user == o->context->user;
    buf_open(&token, &cli_heap);
    bool hushed = cli_mute_errors(true), found = login_find_saved_token(o, o->endpoint, &token);
    cli_mute_errors(hushed);
    buf_close(&token);
    return found;
}

/* Warns if --user or --password-file has no effect. The command still runs, but not as the user
 * that these options suggest. */
static void warn_of_unused_password(const struct options *o, struct typed_credentials typed)
{
    const char *dashes = o->is_source ? "--source-" : "--";
    if (o->token && o->token[0] && !is_command(o, "login passwd")) {
        if (typed.user || typed.password_file)
            cli_error(EXIT_DONE, "warning: %s%s has no effect with %s%s", dashes,
                      typed.user ? "user" : "password-file", typed.token ? dashes : "",
                      o->token_file                     ? "token-file"
                      : o->token_command                ? "token-command"
                      : typed.token                     ? "token"
                      : credentials_token_file(o)       ? "CONFMAN_TOKEN_FILE"
                      : credentials_token_is_renewed(o) ? "CONFMAN_TOKEN_COMMAND"
                                                        : "CONFMAN_TOKEN");
    } else if (typed.password_file && (is_command(o, "logout") ? !typed.user : !o->user)) {
        cli_error(EXIT_DONE, "warning: %spassword-file has no effect without %suser", dashes,
                  dashes);
    }
}

/* Warns if --cert will not identify the user. That happens if --key is missing, if TLS is off, or
 * if a login is stored. A stored login wins over the certificate, because the user may have given
 * the certificate only to complete the TLS handshake. */
static void warn_of_unused_certificate(const struct options *o, struct typed_credentials typed)
{
    const char *dashes = o->is_source ? "--source-" : "--";
    if (!o->cert || !o->cert[0])
        return;
    if (!o->key)
        cli_error(EXIT_DONE, "warning: %scert has no effect without %skey", dashes, dashes);
    else if (!connection_forces_tls(o) && !endpoints_use_tls(o->endpoint))
        cli_error(EXIT_DONE,
                  "warning: %scert has no effect without TLS; give %scacert, or an https:// "
                  "endpoint",
                  dashes, dashes);
    else if (typed.cert && !typed.password_file && !is_command(o, "login logout") &&
             uses_stored_login(o))
        cli_error(EXIT_DONE,
                  "warning: the stored login identifies you, not %scert; to act as the "
                  "certificate's user, add %stoken ''",
                  dashes, dashes);
}

/* ---- resolving ---- */

static void finish_resolving(struct options *o, struct typed_credentials typed, int status,
                             struct arena *arena)
{
    /* A password on the command line overrides the context's login. */
    if (typed.password_file && o->context && (!o->token || is_command(o, "login")))
        default_to(&o->user, o->context->user);
    o->named_endpoint = o->endpoint;
    o->failover = list_failover(o, arena);
    if (status != EXIT_DONE)
        return;
    warn_of_http_with_tls(o);
    warn_of_unused_password(o, typed);
    warn_of_unused_certificate(o, typed);
}

static void select_project(struct options *o)
{
    if (!o->verb || o->verb->names.kind == NAMES_NONE)
        return;
    o->project_typed = o->project != NULL;
    default_to(&o->project, variable("CONFMAN_PROJECT"));
    default_to(&o->project, o->context ? o->context->project : NULL);
}

int connection_resolve_options(struct options *o, struct arena *arena)
{
    struct typed_credentials typed = list_typed(o);
    const char *origin = o->endpoint ? "--endpoint" : "CONFMAN_ENDPOINT";
    if (o->endpoint && strcmp(o->endpoint, CLIENT_PARENT) == 0)
        return EXIT_DONE;
    default_to(&o->session, variable("CONFMAN_SESSION"));
    if (!o->context_name)
        default_to(&o->endpoint, variable("CONFMAN_ENDPOINT"));
    int status = o->endpoint ? endpoints_validate(o->endpoint, origin) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = read_timeout_variable(o);
    if (status == EXIT_DONE)
        status = use_token_source(o, o->token_file, o->token_command);
    if (status == EXIT_DONE && !o->context_name)
        status = read_credential_variables(o);
    if (status == EXIT_DONE)
        status = o->context_name ? resolve_named(o, arena) : resolve_current(o, arena);
    default_to(&o->endpoint, "127.0.0.1:2379");
    select_project(o);
    finish_resolving(o, typed, status, arena);
    return status;
}

int connection_resolve_source(struct options *o, struct arena *arena)
{
    struct typed_credentials typed = list_typed(o);
    const struct context *target = o->context;
    struct context *c = NULL;
    int status;
    o->context = NULL;
    o->unused_context = NULL;
    o->is_source = true;
    o->insecure_given = o->insecure_skip_verify;
    if (strchr(o->endpoint, ':')) {
        status = endpoints_validate(o->endpoint, "the source");
        if (target && covers(target, o->endpoint, arena))
            apply_context(o, target);
    } else if ((status = load_context(o->endpoint, arena, &c)) == EXIT_DONE) {
        o->endpoint = NULL;
        apply_context(o, c);
    } else {
        cli_error(status, "the source must be HOST:PORT or the name of a context");
    }
    finish_resolving(o, typed, status, arena);
    return status;
}

/* ---- members ---- */

const char *connection_endpoints(const struct options *o)
{
    return o->failover && o->endpoint == o->named_endpoint ? o->failover : o->endpoint;
}

bool connection_is_pinned_to_member(const struct options *o)
{
    return o->verb && o->verb->per_member;
}

bool connection_forces_tls(const struct options *o)
{
    return o->cacert || o->insecure_skip_verify;
}

/* True if the loopback address `endpoint` is in the cluster's member list. The list is cached,
 * since a command may contact every member.
 *
 * It is not enough that the user, too, connected through a loopback address. The user's address may
 * lead to a tunnel or a container's port, so the members may still be running on another
 * machine. */
static bool is_local_member(const struct options *o, const char *endpoint)
{
    static char queried_endpoint[LOCAL_LIST_BYTES], members[LOCAL_LIST_BYTES];
    if (!members[0] || strcmp(queried_endpoint, o->named_endpoint) != 0) {
        struct options named = *o;
        struct arena arena;
        bool hushed = cli_mute_errors(true);
        named.endpoint = o->named_endpoint;
        arena_open(&arena, &cli_heap);
        const char *list = connection_list_members(&named, &arena).addresses;
        snprintf(members, sizeof(members), "%s", strlen(list) < sizeof(members) ? list : "");
        snprintf(queried_endpoint, sizeof(queried_endpoint), "%s", o->named_endpoint);
        arena_close(&arena);
        cli_mute_errors(hushed);
    }
    return endpoints_overlap(members, endpoint);
}

bool connection_trusts_endpoint(const struct options *o, const char *endpoint)
{
    const char *named = o->named_endpoint;
    bool tls = connection_forces_tls(o);
    if (!named || strcmp(named, endpoint) == 0 || endpoints_include_all(named, endpoint, tls))
        return true;
    if (o->failover && endpoints_include_all(o->failover, endpoint, tls))
        return true;
    if (!tls && endpoints_use_tls(named) && !endpoints_use_tls(endpoint))
        return false;
    return !endpoints_are_local(endpoint) ||
           (endpoints_are_local(named) && is_local_member(o, endpoint));
}

/* True if the command line is connected directly to a member on this machine, at the port that the
 * member advertises. Only then are loopback addresses in `members` usable. Through a tunnel or from
 * another host, they would lead to unrelated servers. */
static bool is_reached_locally(const struct options *o, const json_t *members)
{
    char one[TCP_ADDRESS_MAX];
    struct tcp_address own, used;
    const json_t *m;
    size_t i;
    json_array_foreach(members, i, m)
    {
        const char *urls = jsonr_get_string(m, "client");
        if (!jsonr_get_bool(m, "self") || !endpoints_next(&urls, one) ||
            tcp_parse(one, &own, NULL) != ERR_OK)
            continue;
        for (const char *rest = connection_endpoints(o); endpoints_next(&rest, one);)
            if (tcp_parse(one, &used, NULL) == ERR_OK &&
                (!used.port[0] || strcmp(used.port, own.port) == 0))
                return endpoints_are_local(one);
    }
    return false;
}

static void add_addresses(struct buf *list, const char *urls, bool tls, bool local_too)
{
    char url[TCP_ADDRESS_MAX];
    struct tcp_address a;
    while (endpoints_next(&urls, url)) {
        if (tcp_parse(url, &a, NULL) != ERR_OK || !a.port[0] || strpbrk(a.host, " \r\n@") ||
            (!local_too && endpoints_are_local(url)))
            continue;
        buf_format(list, "%s%s", list->len ? "," : "", tls ? "https://" : "");
        buf_format(list, strchr(a.host, ':') ? "[%s]:%s" : "%s:%s", a.host, a.port);
    }
}

struct member_list connection_list_members(const struct options *o, struct arena *arena)
{
    struct options quiet = *o;
    struct buf path, list;
    json_t *answer = NULL, *m;
    size_t i;
    quiet.quiet = true;
    quiet.consistency = NULL;
    quiet.confirm_deletions = 0;
    buf_open(&path, arena->alloc);
    buf_open(&list, arena->alloc);
    buf_text(&path, "/v1/cluster");
    int status = door_read(&quiet, "GET", &path, SPAN_NONE, &answer);
    const json_t *members = status == EXIT_DONE ? json_object_get(answer, "members") : NULL;
    bool tls = connection_forces_tls(o) || endpoints_use_tls(o->endpoint);
    bool local = is_reached_locally(o, members);
    json_array_foreach(members, i, m)
        add_addresses(&list, jsonr_get_string(m, "client"), tls, local);
    struct member_list found = { arena_text(arena, buf_all(&list)),
                                 arena_text(arena, jsonr_get_text(answer, "cluster")) };
    json_decref(answer);
    buf_close(&list);
    buf_close(&path);
    return found;
}

/* After a refused connection, prints the addresses of the context's other members, if the command
 * has not tried them all. This replaces the usual hint to start a server. */
bool connection_hint_other_members(const struct options *o, const char *error)
{
    const char *members = o->context ? o->context->members : NULL;
    if (!members || !strstr(error, "Connection refused") ||
        endpoints_include_all(connection_endpoints(o), members, connection_forces_tls(o)))
        return false;
    cli_error(EXIT_DONE, "the members of context %s are %s; name one that runs with --endpoint",
              o->context->name, members);
    return true;
}

bool connection_print_hint_to_use_context_ca(const struct options *o, const char *error)
{
    if (!o->unused_context || !(strstr(error, "speaks TLS here") || strstr(error, "or wants TLS") ||
                                strstr(error, "certificate verify failed")))
        return false;
    cli_error(EXIT_DONE,
              "context %s does not list this endpoint, so its CA and login were not used. For a "
              "new member, add --context %s or run `confman login` again without --endpoint. For "
              "another cluster, give --cacert FILE",
              o->unused_context, o->unused_context);
    return true;
}

void connection_use_consul_api(struct options *o, const char *address)
{
    o->endpoint = address;
    o->user = o->password_file = o->consistency = o->failover = NULL;
    /* Drop the TLS options for an http:// address. A member that uses TLS for its other APIs
     * can still serve the Consul API in plaintext, for existing Consul clients. */
    if (span_starts(span_text(o->endpoint), SPAN("http://")) && !strchr(o->endpoint, ',')) {
        o->cacert = o->cert = o->key = NULL;
        o->insecure_skip_verify = false;
    }
}
