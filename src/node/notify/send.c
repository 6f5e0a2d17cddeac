/* Sends one message to one target. Only this file decrypts a target's URL. */
#include <stdio.h>
#include "base/format.h"
#include "base/hash.h"
#include "base/url.h"
#include "io/fetch/fetch.h"
#include "node/notify/notify_int.h"
#include "node/secrets/secrets.h"

enum { RESPONSE_BYTES_MAX = 16384 };

struct sending {
    struct job job; /* Must be first, because it is cast to this struct. */
    struct node *node;
    struct worker *pool;
    struct alloc alloc; /* The worker's thread uses it. */
    struct arena arena;
    struct fetch fetch;
    struct send_result result; /* An error that is set beforehand prevents the request. */
    send_callback *done;       /* NULL once it is abandoned */
    void *context;
};

/* ---- the encrypted URL ---- */

/* The ciphertext works in no other target, and so in no other project. */
static struct span associated_data(struct node *n, const struct notify_target *t)
{
    return seal_build_aad(n, SECRET_OF_MESH, SPAN("target"),
                          notify_target_key(t->project, t->name, &n->turn), 0);
}

enum err notifier_seal_url(struct node *n, struct notify_target *t, struct span url,
                           struct span secret, struct arena *arena)
{
    struct buf plain, box, text;
    buf_open(&plain, &n->alloc);
    buf_open(&box, &n->alloc);
    buf_open(&text, &n->alloc);
    buf_format(&plain, "%.*s\n%.*s", SPAN_ARG(url), SPAN_ARG(secret));
    enum err e = secrets_encrypt_ca_key(n, associated_data(n, t), buf_all(&plain), &box);
    base64_encode(buf_all(&box), false, &text);
    t->sealed = arena_take(arena, &text);
    buf_close_wiped(&plain);
    buf_close(&box);
    return e;
}

static enum err unseal(struct node *n, const struct notify_target *t, struct buf *plain)
{
    struct buf box;
    buf_open(&box, &n->alloc);
    enum err e = base64_decode(t->sealed, false, &box)
                     ? secrets_decrypt_ca_key(n, associated_data(n, t), buf_all(&box), plain)
                     : ERR_CORRUPT;
    buf_close(&box);
    return e;
}

static bool verify_record(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct span key = ARENA_JOIN(&n->turn, keys_prefix(KEYS_TARGET), name);
    struct notify_target t;
    struct buf plain;
    (void)value;
    buf_open(&plain, &n->alloc);
    bool good = notify_target_read(kv_get(n->machine.kv, key, 0), &n->turn, &t) &&
                unseal(n, &t, &plain) == ERR_OK;
    buf_close_wiped(&plain);
    *opened += good;
    return good;
}

void notify_verify_urls(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, keys_prefix(KEYS_TARGET), verify_record, counts);
}

/* ---- building the request ---- */

const char *notifier_check_host(struct node *n, const struct notify_address *a, struct arena *arena)
{
    const char *list = n->params.notify_allow;
    struct notify_host host = { span_text(a->host), a->port, a->is_vendors };
    if (notify_host_is_allowed(span_text(list), &host))
        return NULL;
    const char *item = arena_format(arena, strchr(a->host, ':') ? "[%s]" : "%s", a->host);
    if (a->port != NOTIFY_HTTPS_PORT)
        item = arena_format(arena, "%s:%u", item, a->port);
    const char *quote = strpbrk(list, "*[ ") || item[0] == '[' ? "'" : "";
    return arena_format(arena,
                        "projects may not send to %s; root can permit it with: confman settings "
                        "set %snotify-allow=%s%s%s%s",
                        item, quote, list, list[0] ? "," : "", item, quote);
}

bool notifier_check_settings(struct node *n, const struct params *p, char *why)
{
    struct span ui = span_text(p->ui_url), bad = notify_find_bad_host(span_text(p->notify_allow));
    (void)n;
    if (bad.len)
        snprintf(why, PARAM_WHY_MAX,
                 "notify-allow: %.*s is not `vendors`, HOST, HOST:PORT or *.DOMAIN", SPAN_ARG(bad));
    else if (ui.len && (!(span_starts(ui, SPAN("https://")) || span_starts(ui, SPAN("http://"))) ||
                        strpbrk(p->ui_url, " #?<>|\"") || ascii_has_control_char(ui)))
        snprintf(why, PARAM_WHY_MAX, "ui-url must be a URL like https://HOST/ui/");
    else
        return true;
    return false;
}

/* Returns the address of the web UI, or an empty span if no browser could use ours. */
static struct span ui_url(struct node *n)
{
    struct span given = span_text(n->params.ui_url), host;
    struct url u;
    uint16_t port;
    if (given.len)
        return given;
    for (struct span list = span_text(replica_client_url(n)); list.len;)
        if (url_parse(span_cut(&list, ','), &u) && span_starts(u.scheme, SPAN("http")) &&
            url_parse_host(u.hosts, &host, &port) && host.len && !span_is(host, "0.0.0.0") &&
            !span_is(host, "::"))
            return ARENA_JOIN(&n->turn, u.scheme, SPAN("://"), u.hosts, SPAN("/ui/"));
    return SPAN_NONE;
}

/* Returns NULL, or why nothing can be sent. */
static const char *prepare(struct sending *s, const struct notify_target *t,
                           struct notify_message *message, struct buf *plain)
{
    struct node *n = s->node;
    struct notify_address to;
    struct notify_request request;
    if (node_is_copy(n))
        return NOTIFY_COPY_ERROR;
    enum err e = unseal(n, t, plain);
    if (e != ERR_OK)
        return arena_format(&n->turn, "cannot decrypt the URL: %s", err_native_text(e));
    message->secret = buf_all(plain);
    const char *error = notify_parse_url(span_cut(&message->secret, '\n'), t->kind, &s->arena, &to);
    if (error || (t->project.len && (error = notifier_check_host(n, &to, &n->turn))))
        return error;
    message->ui_url = ui_url(n);
    message->more_path =
        event_page(&(struct event){ .kind = EVENT_LOST, .project = t->project }, &n->turn);
    message->now_ms = loop_wall_ms(n->loop);
    if (!notify_build(&to, message, &s->arena, &request))
        return "the signing key is malformed; remove the target and add it again";
    s->fetch =
        (struct fetch){ .url = to.url,
                        .bytes = request.body,
                        .n_headers = request.n_headers,
                        .mail_from = to.mail_from,
                        .mail_to = to.mail_to,
                        .stop = &n->state.notifier->stop,
                        .ca_file = arena_text(&s->arena, span_text(n->params.notify_ca_file)),
                        .timeout_ms = NOTIFY_TIMEOUT_MS,
                        .bytes_max = RESPONSE_BYTES_MAX };
    memcpy(s->fetch.headers, request.headers, request.n_headers * sizeof(*request.headers));
    return NULL;
}

/* ---- the job ---- */

static void set_error(struct send_result *r, const char *text)
{
    size_t length = strnlen(text, sizeof(r->error) - 1);
    for (size_t i = 0; i < length; i++)
        r->error[i] = text[i] >= ' ' && text[i] <= '~' ? text[i] : '?';
    r->error[length] = 0;
}

/* The response's body is never shown, so that a target is no way to read another server. */
static void run_on_worker(struct job *job)
{
    struct sending *s = (struct sending *)job;
    struct fetch *f = &s->fetch;
    struct send_result *r = &s->result;
    struct buf body;
    if (r->error[0] || atomic_load(f->stop))
        return;
    buf_open(&body, &s->alloc);
    f->body = &body;
    enum err e = fetch_do(f);
    struct fetch_retry retry = fetch_retry_policy(f, 0);
    bool answered = e == ERR_OK || e == ERR_BODY_TOO_LARGE;
    r->accepted = answered && f->status / 100 == 2;
    r->refused = f->mail_from ? f->status >= 500 : answered && !r->accepted && !retry.temporary;
    r->asked_pause_ms = retry.asked_ms;
    if (!answered)
        set_error(r, f->why);
    else if (!r->accepted)
        snprintf(r->error, sizeof(r->error), "the target answered with status %d%s", f->status,
                 f->status / 100 == 3 ? ", and redirects are not followed" : "");
    buf_close(&body);
}

static void free_sending(struct sending *s)
{
    arena_close(&s->arena);
    mem_free(&s->node->alloc, s, sizeof(*s));
}

static void on_done(struct job *job)
{
    struct sending *s = (struct sending *)job;
    if (s->done)
        s->done(s->context, &s->result);
    free_sending(s);
}

struct sending *sending_start(struct node *n, enum notify_pool pool, const struct notify_target *t,
                              struct notify_message message, send_callback *done, void *context)
{
    struct sending *s = mem_alloc(&n->alloc, sizeof(*s));
    struct buf plain;
    *s = (struct sending){ .job = { .run = run_on_worker, .done = on_done },
                           .node = n,
                           .pool = n->state.notifier->pools[pool],
                           .done = done,
                           .context = context };
    alloc_heap(&s->alloc);
    s->alloc.wipes = true;
    arena_open(&s->arena, &s->alloc);
    buf_open(&plain, &s->alloc);
    const char *error = prepare(s, t, &message, &plain);
    if (error)
        set_error(&s->result, error);
    buf_close(&plain);
    thread_submit_for_client(s->pool, &s->job, hash_bytes(t->project, 0));
    return s;
}

void sending_abandon(struct sending *s)
{
    if (s && thread_cancel(s->pool, &s->job))
        free_sending(s);
    else if (s)
        s->done = NULL;
}
