/* Stores the tokens of `confman login`: in the context if one applies, and otherwise in the
 * sessions file. Each line of that file is a list of addresses, a space and a token. A login writes
 * two lines: one with --endpoint as it was typed, which may be a load balancer, and one with the
 * addresses of all members. */
#include <string.h>
#include "base/format.h"
#include "cli/connection.h"
#include "cli/contexts.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/sdk_logins.h"

struct session_line {
    const char *endpoints, *token;
    struct session_line *next;
};

static int read_sessions(struct user_file *f, bool to_change, struct arena *arena,
                         struct session_line **out)
{
    struct span text = SPAN_NONE;
    *out = NULL;
    user_file_resolve_path(f, "sessions", "CONFMAN_SESSIONS");
    int status = to_change ? user_file_lock(f) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = user_file_read(f, arena, &text);
    for (char *rest = arena_text(arena, text), *token; (token = strsep(&rest, "\n")) != NULL;) {
        const char *endpoints = strsep(&token, " ");
        if (!token || !token[0])
            continue;
        *out = ARENA_NEW(arena, struct session_line);
        **out = (struct session_line){ endpoints, token, NULL };
        out = &(*out)->next;
    }
    return status;
}

/* Returns the saved login token to use for a list of endpoints. It looks up the newest token of
 * each endpoint, and returns that token if it is the same for all of them. Otherwise it returns the
 * token that was saved for exactly this list of endpoints, or NULL if there is none. */
static const char *find_token(const struct session_line *lines, const char *endpoints, bool tls)
{
    char one[TCP_ADDRESS_MAX];
    const char *common = NULL, *exact = NULL;
    for (const struct session_line *l = lines; l; l = l->next)
        if (strcmp(l->endpoints, endpoints) == 0)
            exact = l->token;
    while (endpoints_next(&endpoints, one)) {
        const char *token = NULL;
        for (const struct session_line *l = lines; l; l = l->next)
            if (endpoint_list_contains(l->endpoints, one, tls))
                token = l->token;
        if (!token || (common && strcmp(common, token) != 0))
            return exact;
        common = token;
    }
    return common;
}

bool login_find_saved_token(const struct options *o, const char *endpoints, struct buf *out)
{
    const char *token = o->context ? o->context->token : NULL, *named = o->named_endpoint;
    bool tls = connection_forces_tls(o);
    struct session_line *lines = NULL;
    struct user_file file;
    struct arena arena;
    if (!connection_trusts_endpoint(o, endpoints))
        return false;
    arena_open(&arena, &cli_heap);
    /* Do not fall back to the sessions file if a context is in use, because the login there may be
     * another user's. */
    if (!o->context && read_sessions(&file, false, &arena, &lines) == EXIT_DONE) {
        /* The command may be contacting another member than the one that the user gave (`named`).
         * Both are in the same cluster, so first try the token stored for `named`. */
        bool referred = named && !endpoints_overlap(named, endpoints);
        token = find_token(lines, referred ? named : endpoints, tls);
        if (!token && referred)
            token = find_token(lines, endpoints, tls);
    }
    if (token)
        buf_text(out, token);
    arena_close(&arena);
    return token != NULL;
}

/* Stores a login in the context. A NULL token removes the login. */
static int store_in_context(const struct context *used, const char *user, const char *token,
                            struct member_list members, struct arena *arena)
{
    struct contexts all;
    int status = contexts_open(&all, true, arena);
    struct context *c = status == EXIT_DONE ? contexts_get(&all, used->name, arena) : NULL;
    if (c && strcmp(c->endpoint, used->endpoint) != 0) {
        status =
            cli_error(EXIT_REFUSED, "context \"%s\" was changed meanwhile; try again", c->name);
    } else if (c) {
        if (c->cluster && members.cluster && members.cluster[0] &&
            strcmp(c->cluster, members.cluster) != 0)
            cli_error(EXIT_DONE,
                      "warning: context %s now uses cluster %s instead of %s. This is expected "
                      "after a restore or a recovery; check that its endpoints (%s) include no "
                      "member of the old cluster",
                      c->name, members.cluster, c->cluster, c->endpoint);
        c->token = token;
        c->login_is_renewable = user && c->user && c->password_file && strcmp(user, c->user) == 0;
        c->members = members.addresses && members.addresses[0] ? members.addresses : NULL;
        c->cluster = c->members ? members.cluster : NULL;
        status = contexts_put(&all, c) ? contexts_save(&all, arena)
                                       : cli_error(EXIT_REFUSED, "the token is not UTF-8");
    }
    contexts_close(&all);
    return c ? status : EXIT_REFUSED;
}

static bool is_token_of(const struct session_line *lines, const char *endpoints, const char *token)
{
    for (const struct session_line *l = lines; l; l = l->next)
        if (strcmp(l->token, token) == 0 && endpoints_overlap(l->endpoints, endpoints))
            return true;
    return false;
}

/* Stores a login in the sessions file, replacing the lines for the same addresses.
 *
 * If `token` is NULL, logs out instead. It finds the tokens stored for `endpoints`, and removes
 * every line with one of those tokens, even a line for other addresses. */
static int store_in_sessions(const struct options *o, const char *token, const char *members,
                             struct arena *arena)
{
    const char *endpoints = o->endpoint;
    struct session_line *lines;
    struct user_file file;
    struct buf text;
    int status = read_sessions(&file, true, arena, &lines);
    buf_open(&text, &cli_heap);
    for (const struct session_line *l = lines; l; l = l->next) {
        bool replaced = token ? endpoints_overlap(l->endpoints, endpoints) ||
                                    endpoints_overlap(l->endpoints, members)
                              : is_token_of(lines, endpoints, l->token);
        if (!replaced)
            buf_format(&text, "%s %s\n", l->endpoints, l->token);
    }
    if (token)
        buf_format(&text, "%s %s\n", endpoints, token);
    if (token && members[0] && strcmp(members, endpoints) != 0)
        buf_format(&text, "%s %s\n", members, token);
    if (status == EXIT_DONE)
        status = user_file_write(&file, buf_all(&text));
    user_file_unlock(&file);
    buf_close(&text);
    return status == EXIT_DONE ? sdk_logins_follow_session(o, token, members, arena) : status;
}

int login_save_token(const struct options *o, const char *user, const char *token,
                     struct member_list members, struct arena *arena)
{
    return o->context ? store_in_context(o->context, user, token, members, arena)
                      : store_in_sessions(o, token, members.addresses, arena);
}

int login_delete_saved_token(const struct options *o, struct arena *arena)
{
    const struct context *c = o->context;
    if (!c)
        return store_in_sessions(o, NULL, NULL, arena);
    return store_in_context(c, NULL, NULL, (struct member_list){ c->members, c->cluster }, arena);
}
