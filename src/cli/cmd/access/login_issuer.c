/* `confman login` through an OIDC issuer. It uses the authorization code flow for native
 * applications, with PKCE and a loopback redirect (RFC 8252). Without a local browser it uses the
 * device flow, in which the user enters a code on another device (RFC 8628). */
#include <openssl/evp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/cipher/cipher.h"
#include "io/tcp/tcp.h"
#include "wire/http/http.h"

enum {
    LOGIN_WAIT_MS = 300 * 1000, /* timeout for the browser's redirect */
    HEAD_BYTES_MAX = 16384,
};

struct flow {
    const struct options *o;
    struct arena *arena;
    const char *login_url, *client, *scopes; /* as reported by the server */
    struct buf state, verifier, back;
    int listener;
    int browser;  /* the connection that brought the issuer's answer, or -1 */
    bool refused; /* the issuer redirected the browser with an error instead of a code */
};

static void random_text(struct buf *out)
{
    uint8_t bytes[32];
    cipher_random(bytes, sizeof(bytes));
    base64_encode(span_of(bytes, sizeof(bytes)), true, out);
}

static void add_parameter(struct buf *out, const char *name, struct span value)
{
    buf_format(out, "&%s=", name);
    percent_encode(value, "~", out);
}

static void print_url(struct flow *f)
{
    uint8_t hash[32];
    struct buf url, challenge;
    struct span base = span_text(f->login_url);
    CHECK(EVP_Digest(f->verifier.data, f->verifier.len, hash, NULL, EVP_sha256(), NULL) == 1);
    buf_open(&url, &cli_heap);
    buf_open(&challenge, &cli_heap);
    base64_encode(span_of(hash, sizeof(hash)), true, &challenge);
    buf_span(&url, base);
    buf_text(&url,
             memchr(base.data, '?', base.len) ? "&response_type=code" : "?response_type=code");
    add_parameter(&url, "client_id", span_text(f->client));
    add_parameter(&url, "redirect_uri", buf_all(&f->back));
    add_parameter(&url, "scope", span_text(f->scopes));
    add_parameter(&url, "state", buf_all(&f->state));
    add_parameter(&url, "nonce", buf_all(&f->state));
    add_parameter(&url, "code_challenge", buf_all(&challenge));
    add_parameter(&url, "code_challenge_method", SPAN("S256"));
    fprintf(stderr, "Open this page to log in:\n%.*s\n", SPAN_ARG(url));
    fflush(stderr);
    buf_close(&url);
    buf_close(&challenge);
}

/* Reports an error response of the issuer (RFC 6749 4.1.2.1), which ends the wait for a code. */
static void report_issuer_error(struct flow *f, struct span query)
{
    struct span error = SPAN_NONE, more = SPAN_NONE;
    bool has_error = false, has_more = false;
    if (http_query(query, "error", f->arena, &error, &has_error) != ERR_OK || !has_error ||
        http_query(query, "error_description", f->arena, &more, &has_more) != ERR_OK)
        return;
    f->refused = true;
    (void)cli_error(EXIT_REFUSED, "the issuer says: %s %s",
                    terminal_escape_single_line(arena_text(f->arena, error)),
                    terminal_escape_single_line(arena_text(f->arena, more)));
}

/* Extracts the code from "GET /callback?code=...&state=... HTTP/1.1". Returns false for any other
 * request. */
static bool read_code(struct flow *f, struct span head, struct span *code)
{
    struct span path, query, state;
    bool has_code, has_state;
    const uint8_t *end = head.len > 4 ? memchr(head.data + 4, ' ', head.len - 4) : NULL;
    if (!end || !span_starts(head, SPAN("GET ")))
        return false;
    http_target(span_of(head.data + 4, (size_t)(end - head.data) - 4), &path, &query);
    bool ours = span_is(path, "/callback") &&
                http_query(query, "code", f->arena, code, &has_code) == ERR_OK &&
                http_query(query, "state", f->arena, &state, &has_state) == ERR_OK && has_state &&
                span_equal(state, buf_all(&f->state));
    if (ours && !has_code)
        report_issuer_error(f, query);
    return ours && has_code;
}

static void answer_browser(int fd, const char *status, const char *text, struct arena *arena)
{
    (void)tcp_write(
        fd, span_text(arena_format(
                arena, "HTTP/1.1 %s\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n%s\n",
                status, text)));
    tcp_close(fd);
}

/* Reads one request from the browser. Returns true if it carried the code. The request with the
 * issuer's answer stays open, because only the exchange of the code decides the login. */
static bool serve_callback(struct flow *f, int fd, struct span *code)
{
    char head[HEAD_BYTES_MAX];
    size_t len = 0;
    struct pollfd p = { .fd = fd, .events = POLLIN };
    while (len < sizeof(head) && poll(&p, 1, 5000) > 0) {
        long n = tcp_read(fd, head + len, sizeof(head) - len);
        if (n <= 0 && n != TCP_AGAIN)
            break;
        len += n > 0 ? (size_t)n : 0;
        if (memmem(head, len, "\r\n\r\n", 4))
            break;
    }
    bool good = read_code(f, span_of(head, len), code);
    if (good || f->refused)
        f->browser = fd;
    else
        answer_browser(fd, "400 Bad Request", "This request does not match the pending login.",
                       f->arena);
    return good;
}

static int wait_for_code(struct flow *f, struct span *code)
{
    struct pollfd p = { .fd = f->listener, .events = POLLIN };
    while (poll(&p, 1, LOGIN_WAIT_MS) > 0) {
        int fd = tcp_accept(f->listener);
        if (fd >= 0 && serve_callback(f, fd, code))
            return EXIT_DONE;
        if (f->refused)
            return EXIT_REFUSED;
    }
    return cli_error(EXIT_UNREACHABLE,
                     "the login in the browser was not completed in time; run confman login again");
}

/* Sends POST /v1/login without credentials, and closes body. */
static int post_login(const struct options *o, struct buf *body, json_t **answer)
{
    struct options anonymous = *o;
    struct buf path;
    anonymous.user = NULL;
    anonymous.token = "";
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/login");
    int status = door_read(&anonymous, "POST", &path, buf_all(body), answer);
    buf_close(&path);
    buf_close(body);
    return status;
}

static const char *string_field(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

static int read_token(const json_t *answer, struct arena *arena, struct span *token)
{
    const char *text = string_field(answer, "token");
    if (!text)
        return cli_error(
            EXIT_UNREACHABLE,
            "the issuer's response cannot be decoded; check the server's --oidc-issuer");
    *token = arena_copy(arena, span_text(text));
    return EXIT_DONE;
}

/* Has the confman server exchange the authorization code for a token, because the server has the
 * client secret and the issuer's CA certificate. */
static int exchange_by_server(struct flow *f, struct span code, struct span *token)
{
    struct buf body;
    struct jsonw w;
    json_t *answer = NULL;
    buf_open(&body, &cli_heap);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_text(&w, "code", code);
    jsonw_put_text(&w, "code_verifier", buf_all(&f->verifier));
    jsonw_put_text(&w, "redirect_uri", buf_all(&f->back));
    jsonw_put_text(&w, "nonce", buf_all(&f->state));
    jsonw_object_end(&w);
    int status = post_login(f->o, &body, &answer);
    if (status == EXIT_DONE)
        status = read_token(answer, f->arena, token);
    json_decref(answer);
    return status;
}

static int begin_flow(struct flow *f)
{
    struct tcp_address here = { .host = "127.0.0.1", .port = "0" };
    char why[TCP_WHY_MAX];
    if (tcp_listen(&here, &f->listener, why) != ERR_OK)
        return cli_error(EXIT_REFUSED, "%s", why);
    random_text(&f->state);
    random_text(&f->verifier);
    buf_format(&f->back, "http://127.0.0.1:%u/callback", (unsigned)tcp_port(f->listener));
    print_url(f);
    return EXIT_DONE;
}

/* ---- device flow (RFC 8628) ---- */

static int begin_device(const struct options *o, json_t **device)
{
    struct buf body;
    buf_open(&body, &cli_heap);
    buf_text(&body, "{\"device\":true}");
    int status = post_login(o, &body, device);
    const char *url = string_field(*device, "verification_uri"),
               *code = string_field(*device, "user_code");
    const char *complete_uri = string_field(*device, "verification_uri_complete");
    if (status != EXIT_DONE)
        return status;
    if (!url || !code || !string_field(*device, "device_code"))
        return cli_error(
            EXIT_UNREACHABLE,
            "the issuer's response cannot be decoded; check the server's --oidc-issuer");
    fprintf(stderr, "Open this page on any device, and enter the code %s:\n",
            terminal_escape_single_line(code));
    fprintf(stderr, "%s\n", terminal_escape_single_line(url));
    if (complete_uri)
        fprintf(stderr, "Or open this link, which includes the code: %s\n",
                terminal_escape_single_line(complete_uri));
    fflush(stderr);
    return EXIT_DONE;
}

static int login_by_device(const struct options *o, struct arena *arena, struct span *token)
{
    json_t *device = NULL, *answer = NULL;
    struct buf body;
    struct jsonw w;
    int status = begin_device(o, &device);
    int64_t interval = jsonr_get_integer(device, "interval"), waited = 0;
    int64_t most = jsonr_get_integer(device, "expires_in");
    bool pending = status == EXIT_DONE;
    while (pending) {
        (void)poll(NULL, 0, (int)interval * 1000);
        waited += interval;
        buf_open(&body, &cli_heap);
        jsonw_open(&w, &body);
        jsonw_object(&w);
        jsonw_put_string(&w, "device_code", string_field(device, "device_code"));
        jsonw_object_end(&w);
        json_decref(answer);
        answer = NULL;
        status = post_login(o, &body, &answer);
        pending = status == EXIT_DONE && jsonr_get_bool(answer, "pending");
        interval += jsonr_get_bool(answer, "slow_down") ? 5 : 0;
        if (pending && waited > most) {
            status = cli_error(EXIT_UNREACHABLE,
                               "the code was not entered in time; run confman login again");
            pending = false;
        }
    }
    if (status == EXIT_DONE)
        status = read_token(answer, arena, token);
    json_decref(device);
    json_decref(answer);
    return status;
}

/* True in an SSH session without a display, where a browser's redirect cannot reach this
 * machine. */
static bool is_headless_ssh(void)
{
    static const char *const screens[] = { "DISPLAY", "WAYLAND_DISPLAY", "BROWSER" };
    for (size_t i = 0; i < sizeof(screens) / sizeof(screens[0]); i++)
        if (getenv(screens[i]) && getenv(screens[i])[0])
            return false;
    return getenv("SSH_CONNECTION") != NULL;
}

/* ---- choosing the flow ---- */

int login_with_oidc_issuer(const struct options *o, const json_t *method, struct arena *arena,
                           struct span *token)
{
    struct flow f = { .o = o, .arena = arena, .listener = -1, .browser = -1 };
    struct span code;
    f.login_url = string_field(method, "login_url");
    f.client = json_string_value(json_object_get(method, "client_id"));
    f.scopes = json_string_value(json_object_get(method, "scopes"));
    if (!f.login_url || !f.client || !f.scopes)
        return cli_error(EXIT_UNREACHABLE,
                         "the server has not got a login page from its issuer; try again, or "
                         "check the server's log and its --oidc-issuer");
    bool device = jsonr_get_bool(method, "device");
    if (option_flag(o, "device") && !device)
        return cli_error(EXIT_REFUSED, "the issuer does not support logins without a browser "
                                       "(RFC 8628); log in with a browser, or with --user");
    if (option_flag(o, "device") || (device && is_headless_ssh()))
        return login_by_device(o, arena, token);
    buf_open(&f.state, &cli_heap);
    buf_open(&f.verifier, &cli_heap);
    buf_open(&f.back, &cli_heap);
    int status = begin_flow(&f);
    if (status == EXIT_DONE)
        status = wait_for_code(&f, &code);
    if (status == EXIT_DONE)
        status = exchange_by_server(&f, code, token);
    if (f.browser >= 0)
        answer_browser(f.browser, "200 OK",
                       status == EXIT_DONE ? "You are logged in. This page may be closed."
                                           : "You are not logged in: the terminal says why.",
                       arena);
    if (f.listener >= 0)
        tcp_close(f.listener);
    buf_close(&f.state);
    buf_close(&f.verifier);
    buf_close(&f.back);
    return status;
}
