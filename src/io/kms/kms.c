/* Runs one operation of a cloud key service: its memory, its requests and its error messages. */
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/check.h"
#include "base/redact.h"
#include "io/kms/kms_int.h"
#include "wire/text/text.h"
#include "wire/xml/xml.h"

enum { REQUEST_TIMEOUT_MS = 10000, RESPONSE_BYTES_MAX = 64 << 10, TOKEN_BYTES_MAX = 32 << 10 };

/* ---- error messages ---- */

static void mask(char *text, const char *secret)
{
    size_t len = strlen(secret);
    for (char *at = text; len >= 3 && (at = strstr(at, secret)) != NULL; at += 3) {
        memset(at, '*', 3);
        memmove(at + 3, at + len, strlen(at + len) + 1);
    }
}

bool kms_fail(struct kms_call *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    char *text = arena_text(&c->arena, arena_vformat(&c->arena, format, args));
    va_end(args);
    for (size_t i = 0; i < c->n_secrets; i++) {
        mask(text, c->secrets[i]);
        mask(text, kms_escape(c, c->secrets[i]));
    }
    redact_urls(text);
    /* What follows the first line, or Entra's trace ID, differs for each request. Without it, the
     * server can tell that an error repeats. */
    char *trace = strstr(text, " Trace ID:");
    if (trace)
        *trace = 0;
    struct span line = utf8_truncate(span_of(text, strcspn(text, "\r\n")), KMS_WHY_MAX - 1);
    snprintf(c->kms->why, KMS_WHY_MAX, "%.*s", SPAN_ARG(line));
    return false;
}

const char *kms_secret(struct kms_call *c, const char *text)
{
    CHECK(c->n_secrets < KMS_SECRETS_MAX);
    if (text)
        c->secrets[c->n_secrets++] = text;
    return text;
}

/* ---- strings ---- */

static const char *trim(struct kms_call *c, struct span text)
{
    text = text_without_mark(text);
    while (text.len && isspace(text.data[0]))
        text = span_from(text, 1);
    while (text.len && isspace(text.data[text.len - 1]))
        text.len--;
    return arena_text(&c->arena, text);
}

const char *kms_getenv(struct kms_call *c, const char *name, const char *fallback)
{
    const char *raw = getenv(name), *value = raw ? trim(c, span_text(raw)) : "";
    return value[0] ? value : fallback;
}

/* Kubernetes lets everyone in a pod read its token files, so the mode is not checked. */
const char *kms_read_token(struct kms_call *c, const char *variable)
{
    const char *path = kms_getenv(c, variable, "");
    char *text = arena_alloc(&c->arena, TOKEN_BYTES_MAX);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    ssize_t len = fd < 0 ? -1 : read(fd, text, TOKEN_BYTES_MAX);
    const char *problem = len < 0 ? strerror(errno) : NULL;
    if (fd >= 0)
        close(fd);
    const char *token = problem ? "" : trim(c, span_of(text, (size_t)len));
    if (!problem && (!token[0] || len == TOKEN_BYTES_MAX || memchr(text, 0, (size_t)len)))
        problem = "it must contain one token, as UTF-8 text of less than 32 KiB";
    if (!problem)
        return kms_secret(c, token);
    kms_fail(c, "cannot read %s, which %s names: %s", path, variable, problem);
    return NULL;
}

const char *kms_escape(struct kms_call *c, const char *text)
{
    struct buf b;
    buf_open(&b, &c->heap);
    percent_encode(span_text(text), "~", &b);
    return arena_take_text(&c->arena, &b);
}

const char *kms_base64(struct kms_call *c, struct span bytes, bool url_safe)
{
    struct buf b;
    buf_open(&b, &c->heap);
    base64_encode(bytes, url_safe, &b);
    return arena_take_text(&c->arena, &b);
}

const char *kms_join_url(struct kms_call *c, const char *base, const char *path)
{
    size_t len = strlen(base);
    while (len && base[len - 1] == '/')
        len--;
    return arena_format(&c->arena, "%.*s%s", (int)len, base, path);
}

bool kms_is_name(const char *text, const char *others)
{
    for (const char *at = text; *at; at++)
        if (!isalnum((unsigned char)*at) && !strchr(others, *at))
            return false;
    return text[0] != 0;
}

/* ---- requests ---- */

const char *kms_field(struct kms_call *c, const char *path)
{
    const json_t *value = c->response;
    for (struct span rest = span_text(path); rest.len;)
        value = json_object_get(value, arena_text(&c->arena, span_cut(&rest, '.')));
    return json_is_string(value) ? arena_text(&c->arena, jsonr_string_to_span(value)) : "";
}

void kms_parse_response(struct kms_call *c, struct span body)
{
    c->body = trim(c, body);
    char why[XML_WHY_MAX + JSONR_WHY_MAX];
    struct buf converted;
    buf_open(&converted, &c->heap);
    bool is_xml = c->body[0] == '<' && xml_to_json(span_text(c->body), &converted, why) == ERR_OK;
    json_decref(c->response);
    if (jsonr_read(is_xml ? buf_all(&converted) : span_text(c->body), &c->response, why) != ERR_OK)
        c->response = NULL;
    buf_close(&converted);
}

/* Returns the code and the message of an error, from the fields in which AWS KMS, AWS STS, S3, Key
 * Vault and Entra put them. */
static const char *describe_error(struct kms_call *c)
{
    static const char *const fields[] = { "__type",
                                          "message",
                                          "Message",
                                          "ErrorResponse.Error.Code",
                                          "ErrorResponse.Error.Message",
                                          "Error.Code",
                                          "Error.Message",
                                          "error.code",
                                          "error.message",
                                          "error",
                                          "error_description" };
    const char *text = "";
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        const char *part = kms_field(c, fields[i]);
        if (part[0])
            text = arena_format(&c->arena, "%s: %s", text, part);
    }
    return text;
}

/* AWS reports some temporary refusals with the status 400. It answers a POST to S3 with 200 before
 * it knows the result. */
static bool aws_says_busy(const struct fetch *f)
{
    static const char *const codes[] = { "ThrottlingException\"",        "<Code>Throttling<",
                                         "<Code>IDPCommunicationError<", "<Code>RequestTimeout<",
                                         "<Code>InternalError<",         "<Code>SlowDown<" };
    bool may_be_error = f->status == 400 || (f->bytes.data && !f->method);
    for (size_t i = 0; may_be_error && i < sizeof(codes) / sizeof(*codes); i++)
        if (span_contains(buf_all(f->body), span_text(codes[i])))
            return true;
    return false;
}

bool kms_send(struct kms_call *c, const char *service, struct fetch *f)
{
    struct buf body;
    for (f->n_headers = 0; f->n_headers < FETCH_HEADERS_MAX && f->headers[f->n_headers];
         f->n_headers++)
        if (ascii_has_control_char(span_text(f->headers[f->n_headers])))
            return kms_fail(c, "a credential for %s contains a control character", service);
    buf_open(&body, &c->heap);
    bool parses = !f->body;
    if (parses) {
        f->body = &body;
        f->timeout_ms = f->retry_ms = REQUEST_TIMEOUT_MS;
        f->bytes_max = RESPONSE_BYTES_MAX;
    }
    f->essential = f->idempotent = true;
    f->says_busy = aws_says_busy;
    f->stop = c->kms->stop;
    f->ca_file = c->ca_file;
    enum err e = fetch_do(f);
    bool succeeded = f->status / 100 == 2;
    c->kms->asked_ms = fetch_retry_policy(f, 0).asked_ms;
    if (e == ERR_OK && (parses || !succeeded))
        kms_parse_response(c, buf_all(f->body));
    f->body = NULL;
    f->says_busy = NULL;
    buf_close(&body);
    if (e != ERR_OK)
        return kms_fail(c, "cannot reach %s: %s", service, f->why);
    return succeeded ||
           kms_fail(c, "%s returned HTTP status %d%s", service, f->status, describe_error(c));
}

/* ---- operations ---- */

void kms_open_call(struct kms_call *c, struct kms *k)
{
    *c = (struct kms_call){ .kms = k };
    alloc_heap(&c->heap);
    c->heap.wipes = true;
    arena_open(&c->arena, &c->heap);
    jsonr_use_on_thread(&c->heap);
}

bool kms_close_call(struct kms_call *c, bool result)
{
    json_decref(c->response);
    jsonr_use_on_thread(NULL);
    arena_close(&c->arena);
    CHECK(c->heap.used == 0);
    return result;
}

bool kms_validate(struct kms *k)
{
    struct kms_call c;
    kms_open_call(&c, k);
    if (fetch_load())
        return kms_close_call(&c, kms_fail(&c, "%s", fetch_load()));
    return kms_close_call(&c, k->aws_key[0] ? kms_aws_validate(&c) : kms_azure_validate(&c));
}

bool kms_wrap(struct kms *k, struct span key, struct buf *out)
{
    struct kms_call c;
    kms_open_call(&c, k);
    return kms_close_call(&c, (k->aws_key[0] ? kms_aws_wrap : kms_azure_wrap)(&c, key, out));
}

bool kms_unwrap(struct kms *k, struct span wrapped, struct buf *out)
{
    struct kms_call c;
    kms_open_call(&c, k);
    return kms_close_call(&c,
                          (k->aws_key[0] ? kms_aws_unwrap : kms_azure_unwrap)(&c, wrapped, out));
}
