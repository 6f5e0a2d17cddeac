/* `confman login`, `logout`, `whoami`: a session with a server, kept in a file that only its owner
 * reads; every other command uses it when nothing else says who asks. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

enum {
    PATH_BYTES = 4096,
    SESSIONS_BYTES_MAX = 1 << 20,
};

/* ---- the file: a line for each server: endpoint, blank, token ---- */

static bool sessions_path(char path[PATH_BYTES], bool make)
{
    const char *named = getenv("CONFMAN_SESSIONS"), *base = getenv("XDG_CONFIG_HOME");
    const char *home = getenv("HOME");
    if (named && named[0])
        return snprintf(path, PATH_BYTES, "%s", named) < PATH_BYTES;
    if (!(base && base[0]) && !(home && home[0]))
        return false;
    bool own = base && base[0];
    int n = snprintf(path, PATH_BYTES, "%s%s", own ? base : home, own ? "" : "/.config");
    if (n + 20 >= PATH_BYTES)
        return false;
    if (make)
        (void)mkdir(path, 0700); /* what fails shows when the file is written */
    strcat(path, "/confman");
    if (make)
        (void)mkdir(path, 0700);
    strcat(path, "/sessions");
    return true;
}

static void read_sessions(const char *path, struct buf *out)
{
    char part[4096];
    size_t n;
    FILE *f = fopen(path, "r");
    while (f && (n = fread(part, 1, sizeof(part), f)) > 0 && out->len < SESSIONS_BYTES_MAX)
        buf_put(out, part, n);
    if (f)
        fclose(f);
}

/* The line of this endpoint; *token: what stands in it. */
static bool find_line(struct span all, const char *endpoint, struct span *line, struct span *token)
{
    while (all.len) {
        const uint8_t *end = memchr(all.data, '\n', all.len);
        size_t len = end ? (size_t)(end - all.data) : all.len;
        const uint8_t *blank = len ? memchr(all.data, ' ', len) : NULL;
        *line = span_of(all.data, len + (end != NULL));
        if (blank && span_is(span_of(all.data, (size_t)(blank - all.data)), endpoint)) {
            *token = span_from(span_of(all.data, len), (size_t)(blank - all.data) + 1);
            return token->len > 0;
        }
        all = span_from(all, line->len);
    }
    return false;
}

bool session_token(const struct options *o, struct buf *out)
{
    char path[PATH_BYTES];
    struct buf all;
    struct span line, token;
    if (!sessions_path(path, false))
        return false;
    buf_open(&all, &cli_heap);
    read_sessions(path, &all);
    bool found = find_line(buf_all(&all), o->endpoint, &line, &token);
    if (found)
        buf_span(out, token);
    if (all.data)
        explicit_bzero(all.data, all.cap);
    buf_close(&all);
    return found;
}

bool cli_replace_file(const char *path, struct span text)
{
    char fresh[PATH_BYTES + 8];
    snprintf(fresh, sizeof(fresh), "%s.new", path);
    (void)unlink(fresh);
    int fd = open(fresh, O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600);
    bool ok = fd >= 0 && write(fd, text.data, text.len) == (ssize_t)text.len;
    if (fd >= 0)
        ok = close(fd) == 0 && ok;
    return ok && rename(fresh, path) == 0;
}

/* token empty: the session is forgotten. */
static int keep_session(const struct options *o, struct span token)
{
    char path[PATH_BYTES];
    struct buf all, next;
    struct span line, old;
    if (!sessions_path(path, true))
        return cli_complain(EXIT_REFUSED, "there is no HOME to keep the session in");
    buf_open(&all, &cli_heap);
    buf_open(&next, &cli_heap);
    read_sessions(path, &all);
    struct span rest = buf_all(&all);
    if (find_line(rest, o->endpoint, &line, &old)) {
        size_t at = (size_t)(line.data - rest.data);
        buf_span(&next, span_of(rest.data, at));
        buf_span(&next, span_from(rest, at + line.len));
    } else {
        buf_span(&next, rest);
    }
    if (token.len) {
        buf_format(&next, "%s ", o->endpoint);
        buf_span(&next, token);
        buf_u8(&next, '\n');
    }
    bool ok = cli_replace_file(path, buf_all(&next));
    if (next.data)
        explicit_bzero(next.data, next.cap);
    buf_close(&all);
    buf_close(&next);
    return ok ? EXIT_DONE
              : cli_complain(EXIT_REFUSED, "%s cannot be written: %s", path, strerror(errno));
}

/* ---- commands ---- */

static int ask(const struct options *o, const char *method, const char *path, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span answer;
    struct client *c = client_open(o);
    *out = NULL;
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_http(c, method, path, SPAN_NONE, &answer);
    if (status == EXIT_DONE && jsonr_read(answer, out, why) != ERR_OK)
        status = cli_complain(EXIT_UNREACHABLE, "the answer makes no sense");
    client_close(c);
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

static int login_by_password(const struct options *o, struct arena *arena, struct span *token)
{
    struct span answer;
    struct client *c = client_open(o);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_http(c, "GET", "/v1/me", SPAN_NONE, &answer); /* logs in before */
    *token = arena_copy(arena, client_token(c));
    client_close(c);
    if (status != EXIT_DONE)
        return status;
    return token->len ? EXIT_DONE
                      : cli_complain(EXIT_REFUSED, "authentication is not enabled: there is "
                                                   "nothing to log in to");
}

static int run_whoami(const struct options *o, struct arena *arena);

static int run_login(const struct options *o, struct arena *arena)
{
    struct options nobody = *o;
    struct span token = SPAN_NONE;
    json_t *ways = NULL;
    int status = EXIT_DONE;
    nobody.user = NULL;
    nobody.token = "";
    if (o->user) {
        status = login_by_password(o, arena, &token);
    } else {
        status = ask(&nobody, "GET", "/v1/login", &ways);
        const json_t *oidc = method_of(ways, "oidc");
        if (status == EXIT_DONE && !oidc)
            status = cli_complain(EXIT_USAGE, "login: this server has no issuer of logins; give "
                                              "--user NAME");
        if (status == EXIT_DONE)
            status = login_by_issuer(o, oidc, arena, &token);
    }
    json_decref(ways);
    if (status != EXIT_DONE)
        return status;
    nobody.token = arena_text(arena, token);
    status = run_whoami(&nobody, arena); /* what does not work takes no other's place */
    return status == EXIT_DONE ? keep_session(o, token) : status;
}

static int run_logout(const struct options *o, struct arena *arena)
{
    json_t *answer;
    (void)arena;
    int status = ask(o, "POST", "/v1/logout", &answer);
    const char *there = json_string_value(json_object_get(answer, "issuer_logout_url"));
    if (there)
        fprintf(stderr, "The issuer still knows you. To sign out there, too, open\n%s\n",
                terminal_escape(there));
    const char *detail = json_string_value(json_object_get(answer, "detail"));
    if (detail && json_is_false(json_object_get(answer, "logged_out")))
        status = cli_complain(EXIT_REFUSED, "%s", terminal_escape(detail));
    json_decref(answer);
    int kept = keep_session(o, SPAN_NONE); /* also when the server is away */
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
    "device", OPTION_FLAG,
    .text = "login: by a code that is entered on another device, which has a browser"
};

static const struct cli_verb login_verbs[] = {
    { "", VERB_WRITES, run_login, .options = { &opt_device } },
    { 0 },
};

const struct cli_command login_command = {
    .name = "login",
    .group = GROUP_ACCESS,
    .summary = "log in",
    .text = "log in, and keep the session for the commands that follow: by a page of the issuer "
            "that the server names, or, with --user, by a password",
    .example = "confman login --user ann",
    .verbs = login_verbs,
};

/* ---- confman logout ---- */

static const struct cli_verb logout_verbs[] = {
    { "", VERB_WRITES, .run = run_logout },
    { 0 },
};

const struct cli_command logout_command = {
    .name = "logout",
    .group = GROUP_ACCESS,
    .summary = "end the session",
    .text = "end that session, and forget it",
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
    .text = "whom the server takes you for, and your roles",
    .example = "confman whoami --output json",
    .verbs = whoami_verbs,
};
