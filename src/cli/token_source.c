/* Gets a token that expires from a file or a command, and renews it. */
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/file/token.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "wire/jwt/jwt.h"
#include "wire/oidc/oidc.h"

enum {
    COMMAND_TIMEOUT_MS = 20000,
    UNKNOWN_LIFETIME_MS = 120000, /* is assumed for a token that is not a JWT */
    RENEWAL_GAP_MS = 1000,
    RETRY_MS = 5000,
};

/* Copies of the options share the token by pointing to it. */
static struct {
    const char *path, *command;
    int64_t due_ms; /* when the command runs again */
    char token[TOKEN_FILE_MAX];
} source;

static bool read_claims(const char *token, struct arena *arena, struct oidc_claims *out)
{
    struct jwt_parts parts;
    return jwt_split(span_text(token), arena, &parts) == ERR_OK &&
           oidc_parse_claims(parts.claims, SPAN_NONE, SPAN("sub"), NULL, 0, arena, out) == ERR_OK;
}

/* The command runs again when half of the token's remaining time has passed. */
static int64_t renewal_delay_ms(const char *token)
{
    struct arena arena;
    struct oidc_claims c;
    arena_open(&arena, &cli_heap);
    int64_t left_ms = read_claims(token, &arena, &c) && c.has_expiry
                          ? (c.expires_s - time(NULL)) * 1000
                          : UNKNOWN_LIFETIME_MS;
    arena_close(&arena);
    return left_ms / 2 > RENEWAL_GAP_MS ? left_ms / 2 : RENEWAL_GAP_MS;
}

static bool take_token(struct span text)
{
    while (text.len && text.data[text.len - 1] <= ' ')
        text.len--;
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~')
            return false;
    if (text.len)
        snprintf(source.token, sizeof(source.token), "%.*s", SPAN_ARG(text));
    return text.len > 0;
}

/* The old token stays if the command fails. */
static int run_command(const char *prefix)
{
    const char *const argv[] = { "sh", "-c", source.command, NULL };
    struct buf output;
    buf_open(&output, &cli_heap);
    struct process_filter f = { .path = "/bin/sh",
                                .argv = argv,
                                .output = &output,
                                .output_max = TOKEN_FILE_MAX - 1,
                                .timeout_ms = COMMAND_TIMEOUT_MS };
    const char *why = process_run_and_capture_output(&f) != ERR_OK ? f.why
                      : take_token(buf_all(&output))               ? NULL
                                                     : "it must print one token, and nothing else";
    buf_close_wiped(&output);
    source.due_ms = loop_lasting_ms() + (why ? RETRY_MS : renewal_delay_ms(source.token));
    return why ? cli_error(EXIT_USAGE, "%sthe token command has failed: %s", prefix,
                           terminal_escape_single_line(why))
               : EXIT_DONE;
}

int credentials_use_token_command(struct options *o, const char *command)
{
    source.command = command;
    o->token = source.token;
    return run_command("");
}

int credentials_use_token_file(struct options *o, const char *path)
{
    const char *why = token_file_read(path, source.token);
    if (why)
        return cli_error(EXIT_USAGE, "%s: %s: %s",
                         o->token_file ? "--token-file" : "CONFMAN_TOKEN_FILE", path, why);
    struct stat s; /* A pipe can be read only once. */
    source.path = stat(path, &s) == 0 && S_ISREG(s.st_mode) ? path : NULL;
    o->token = source.token;
    return EXIT_DONE;
}

const char *credentials_token_file(const struct options *o)
{
    return o->token == source.token ? source.path : NULL;
}

bool credentials_token_is_renewed(const struct options *o)
{
    return o->token == source.token && (source.path || source.command);
}

const char *credentials_token(const struct options *o)
{
    if (credentials_token_file(o)) /* The old token stays while the file is being replaced. */
        (void)token_file_read(source.path, source.token);
    else if (credentials_token_is_renewed(o) && loop_lasting_ms() >= source.due_ms)
        (void)run_command("warning: ");
    return o->token;
}

/* A token that is bound to a key has the audience "AUDIENCE/PROJECT". */
struct span credentials_audience_project(const char *token)
{
    static char project[64];
    struct arena arena;
    struct oidc_claims c;
    project[0] = 0;
    arena_open(&arena, &cli_heap);
    size_t n = read_claims(token, &arena, &c) ? c.n_audiences : 0;
    for (size_t i = 0; i < n && !project[0]; i++) {
        const char *audience = arena_text(&arena, c.audiences[i]), *slash = strrchr(audience, '/');
        if (slash && !slash[1 + strspn(slash + 1, "abcdefghijklmnopqrstuvwxyz0123456789-")] &&
            slash > audience && slash[-1] != '/')
            snprintf(project, sizeof(project), "%s", slash + 1);
    }
    arena_close(&arena);
    return span_text(project);
}
