/* Reads the user's password or token from where other users cannot see it.
 *
 * A password is read once. After a member has refused it, a long-running command does not send it
 * there again for REFUSAL_REMEMBERED_MS, to stay below the limit on wrong passwords. */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>
#include "base/format.h"
#include "base/text.h"
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/file/token.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"
#include "wire/jwt/jwt.h"
#include "wire/oidc/oidc.h"
#include "wire/text/text.h"

enum { PASSWORD_MAX = 1024 };

/* The line without its end; false: too long, nothing came, or it ended with an interrupt. */
static bool take_line(FILE *f, int interrupt, struct buf *out)
{
    int c;
    buf_reset(out);
    while ((c = getc(f)) != EOF && c != '\n' && out->len <= PASSWORD_MAX) {
        if (c == interrupt)
            return false;
        buf_u8(out, (uint8_t)c);
    }
    if (out->len && out->data[out->len - 1] == '\r')
        out->len--;
    return out->len <= PASSWORD_MAX && (c == '\n' || out->len);
}

static int from_file(const char *file, struct buf *out)
{
    bool input = strcmp(file, "-") == 0;
    FILE *f = input ? stdin : fopen(file, "r");
    if (!f)
        return cli_error(EXIT_USAGE,
                         "%s: the password file cannot be read; check its path and permissions",
                         file);
    bool ok = take_line(f, EOF, out);
    if (!input)
        fclose(f);
    buf_consume(out, out->len - text_without_mark(buf_all(out)).len);
    if (ok && text_marked_encoding(buf_all(out)))
        return cli_error(EXIT_USAGE, "%s: this file is %s; save it as UTF-8", file,
                         text_marked_encoding(buf_all(out)));
    return ok ? EXIT_DONE
              : cli_error(EXIT_USAGE,
                          "%s: there is no password in its first line; put the password there",
                          file);
}

static bool ask(FILE *terminal, const char *prompt, struct buf *out)
{
    struct termios before, quiet;
    if (tcgetattr(fileno(terminal), &before) != 0)
        return false;
    quiet = before;
    /* An interrupt ends the line instead of us: the terminal would stay without echo. */
    cc_t interrupt = before.c_cc[VINTR];
    quiet.c_lflag &= ~(tcflag_t)(ECHO | ISIG);
    quiet.c_cc[VEOL] = interrupt;
    if (tcsetattr(fileno(terminal), TCSAFLUSH, &quiet) != 0)
        return false;
    fprintf(terminal, "%s: ", prompt); /* only now: what is typed from here on does not show */
    bool ok = take_line(terminal, interrupt, out);
    tcsetattr(fileno(terminal), TCSAFLUSH, &before);
    fputc('\n', terminal);
    return ok;
}

/* `advice` is the error message for a process without a terminal. */
static int from_terminal(const char *prompt, bool twice, const char *advice, struct buf *out)
{
    struct buf again;
    FILE *terminal = fopen("/dev/tty", "r+");
    if (!terminal)
        return cli_error(EXIT_USAGE, "%s", advice);
    setbuf(terminal, NULL);
    buf_open(&again, &cli_heap);
    bool ok = ask(terminal, prompt, out) && (!twice || ask(terminal, "repeat it", &again));
    bool same = !twice || span_equal(buf_all(out), buf_all(&again));
    if (again.data)
        explicit_bzero(again.data, again.cap);
    buf_close(&again);
    fclose(terminal);
    if (!ok)
        return cli_error(EXIT_USAGE, "there is no password; enter one that is not empty");
    return same ? EXIT_DONE
                : cli_error(EXIT_USAGE, "the two passwords are not the same; try again");
}

int credentials_password(const char *file, const char *prompt, bool twice, struct buf *out)
{
    if (file)
        return from_file(file, out);
    return from_terminal(prompt, twice,
                         "there is no terminal to ask on; give a new password with "
                         "--new-password-file, a source's with --source-password-file, or a seal "
                         "share with --share-file",
                         out);
}

static int ask_for_login(const struct options *o, struct buf *out)
{
    char prompt[300], advice[600];
    bool logs_in = o->of && strcmp(o->of->name, "login") == 0;
    snprintf(prompt, sizeof(prompt), "password of %.200s%s", o->user,
             o->is_source ? " at the source" : "");
    if (o->context && o->user == o->context->user && !logs_in && !o->is_source)
        snprintf(advice, sizeof(advice),
                 "you are not logged in to context %.200s; run `confman login`, or give the "
                 "password of %.200s with --password-file FILE",
                 o->context->name, o->user);
    else
        snprintf(advice, sizeof(advice),
                 "there is no terminal to ask for the %s; give it with --%spassword-file FILE",
                 prompt, o->is_source ? "source-" : "");
    return from_terminal(prompt, false, advice, out);
}

/* A password is read once, because a command may connect many times. A user of the same name may
 * have another password at the source, unless both come from one file. */
static int read_password_once(const struct options *o, struct span *out)
{
    static struct known_password {
        const char *user, *file;
        struct buf text;
    } known[2];
    struct known_password *own = &known[o->is_source];
    for (const struct known_password *k = known; k < known + 2; k++) {
        bool same_file = k->file && o->password_file && strcmp(k->file, o->password_file) == 0;
        if (k->user && strcmp(k->user, o->user) == 0 && (k == own || same_file)) {
            *out = buf_all(&k->text);
            return EXIT_DONE;
        }
    }
    if (!own->text.alloc)
        buf_open(&own->text, &cli_heap);
    int status =
        o->password_file ? from_file(o->password_file, &own->text) : ask_for_login(o, &own->text);
    own->user = status == EXIT_DONE ? o->user : NULL;
    own->file = o->password_file;
    if (status == EXIT_DONE)
        *out = buf_all(&own->text);
    return status;
}

int credentials_read(const struct options *o, struct span *user, struct span *password)
{
    *user = *password = SPAN_NONE;
    if (!o->user)
        return EXIT_DONE;
    const char *colon = strchr(o->user, ':');
    *user = colon ? span_of(o->user, (size_t)(colon - o->user)) : span_text(o->user);
    if (!colon || o->password_file)
        return read_password_once(o, password);
    *password = span_text(colon + 1);
    return EXIT_DONE;
}

/* A refusal expires, because the user or the old password may be restored. */
enum { REFUSAL_REMEMBERED_MS = 30000, REFUSALS_MAX = 16 };

static struct refused_login {
    const char *user;
    char endpoint[TCP_ADDRESS_MAX];
    int64_t until_ms;
} refusals[REFUSALS_MAX];

void credentials_record_refusal(const char *user, const char *endpoint)
{
    static size_t count;
    struct refused_login *r = &refusals[count++ % REFUSALS_MAX];
    r->user = user;
    snprintf(r->endpoint, sizeof(r->endpoint), "%s", endpoint);
    r->until_ms = loop_lasting_ms() + REFUSAL_REMEMBERED_MS;
}

bool credentials_were_refused(const char *user, const char *endpoint)
{
    for (const struct refused_login *r = refusals; r < refusals + REFUSALS_MAX; r++)
        if (r->user == user && strcmp(r->endpoint, endpoint) == 0 &&
            loop_lasting_ms() < r->until_ms)
            return true;
    return false;
}

void credentials_write_basic(struct span user, struct span password, struct buf *out)
{
    struct buf plain;
    buf_open(&plain, &cli_heap);
    buf_format(&plain, "%.*s:", SPAN_ARG(user));
    buf_span(&plain, password);
    buf_text(out, "Basic ");
    base64_encode(buf_all(&plain), false, out);
    buf_close_wiped(&plain);
}

bool credentials_are_basic(struct span token)
{
    return span_starts(token, SPAN("Basic "));
}

struct span credentials_key_project(const struct options *o)
{
    static const char prefix[] = "cmk_";
    const char *token = o->token || o->user || !o->context ? o->token : o->context->token;
    if (!token || strncmp(token, prefix, strlen(prefix)) != 0)
        return token ? credentials_audience_project(token) : SPAN_NONE;
    const char *account = token + strlen(prefix);
    const char *end = memmem(account, strcspn(account, "_"), "--", 2);
    return end ? span_of(account, (size_t)(end - account)) : SPAN_NONE;
}

/* ---- a token that expires, from a file or a command ---- */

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
