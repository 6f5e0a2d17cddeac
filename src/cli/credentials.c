/* Who we say we are: a password from where it does not show.
 *
 * A password is read once. After a member has refused it, a long-running command does not send it
 * there again for REFUSAL_REMEMBERED_MS, to stay below the limit on wrong passwords. */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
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
