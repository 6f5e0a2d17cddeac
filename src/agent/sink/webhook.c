/* The webhook sink target. Each batch is one POST, signed according to Standard Webhooks 1.0. */
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include "agent/sink/sink.h"
#include "base/check.h"
#include "base/format.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"

enum { SECRET_MIN = 24, ID_BYTES = 18, ANSWER_MAX = 1 << 20 };

/* Adds the id, timestamp and signature headers. The id is a hash of the body, so a retry has the
 * same id. */
static bool sign(struct target *t, struct span body, struct fetch *f)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    struct span secret = span_text(t->password);
    long long now_s = (long long)loop_wall_now_ms() / 1000;
    struct buf key, text;
    buf_open(&key, &t->heap);
    buf_open(&text, &t->heap);
    secret = span_from(secret, span_starts(secret, SPAN("whsec_")) ? strlen("whsec_") : 0);
    bool good = base64_decode_any(secret, &key) && key.len >= SECRET_MIN;
    if (good) {
        buf_text(&text, "msg_");
        base64_encode(span_of(SHA256(body.data, body.len, digest), ID_BYTES), true, &text);
        f->headers[f->n_headers++] =
            arena_format(&t->scratch, "webhook-id: %.*s", (int)text.len, (char *)text.data);
        f->headers[f->n_headers++] = arena_format(&t->scratch, "webhook-timestamp: %lld", now_s);
        buf_format(&text, ".%lld.", now_s);
        buf_span(&text, body);
        CHECK(HMAC(EVP_sha256(), key.data, (int)key.len, text.data, text.len, digest, NULL));
        buf_reset(&text);
        buf_text(&text, "webhook-signature: v1,");
        base64_encode(span_of(digest, sizeof(digest)), false, &text);
        f->headers[f->n_headers++] = arena_text(&t->scratch, buf_all(&text));
    }
    buf_close(&key);
    buf_close(&text);
    return good || sink_set_error(&t->fault, true,
                                  "secret_file must hold at least 24 bytes in base64, as "
                                  "\"openssl rand -base64 32\" prints them");
}

static bool post(struct target *t, const char *body, struct span *answer)
{
    struct buf received;
    struct fetch f = { .url = t->settings->to,
                       .json = body,
                       .headers = { "Expect:" },
                       .n_headers = 1,
                       .ca_file = t->settings->ca_file,
                       .timeout_ms = t->settings->timeout_s * 1000,
                       .bytes_max = ANSWER_MAX,
                       .body = &received };
    if (!sign(t, span_text(body), &f))
        return false;
    buf_open(&received, &t->heap);
    enum err e = fetch_do(&f);
    *answer = arena_take(&t->scratch, &received);
    if (e == ERR_BAD_REQUEST)
        return sink_set_error(&t->fault, true,
                              "a webhook needs https://, unless it is on this machine");
    if (e != ERR_OK)
        return sink_set_error(&t->fault, false, "%s", f.why);
    if (f.status == 409)
        return target_set_position_error(t);
    return f.status / 100 == 2 ||
           sink_set_error(&t->fault, f.status < 500 && f.status != 408 && f.status != 429,
                          "the receiver answered HTTP %d", f.status);
}

/* Asks the webhook receiver for its change feed position, which it returns if it stores one. The
 * nonce gives each query a new webhook id. */
static bool open_webhook(struct target *t)
{
    struct span answer;
    struct jdoc *doc;
    struct jdoc_fault fault;
    const struct jdoc *position = NULL;
    const char *body =
        arena_format(&t->scratch, "{\"type\":\"position\",\"sink\":\"%s\",\"nonce\":\"%llx\"}",
                     t->name, (unsigned long long)loop_random());
    if (!post(t, body, &answer))
        return false;
    if (jdoc_read(answer, &t->scratch, &doc, &fault) == ERR_OK && doc->type == JDOC_OBJECT)
        position = jdoc_member(doc, SPAN("position"));
    t->forgets = !position;
    if (position && position->type == JDOC_STRING)
        sink_set_position(t->position, position->text);
    return true;
}

static bool write_webhook(struct target *t)
{
    static const char *const types[] = { "changes", "snapshot.begin", "snapshot", "snapshot.end" };
    const struct sink_batch *batch = &t->batch;
    struct span answer;
    struct buf b;
    if (t->forgets && !batch->n && batch->phase == PHASE_CHANGES)
        return true;
    buf_open(&b, &t->heap);
    buf_format(&b, "{\"type\":\"%s\",\"sink\":\"%s\",\"previous\":", types[batch->phase], t->name);
    jdoc_write_text(span_text(t->position), &b);
    buf_format(&b, ",\"position\":\"%s\",\"changes\":[", batch->position);
    for (size_t i = 0; i < batch->n; i++) {
        buf_text(&b, i ? "," : "");
        sink_message_write(&batch->changes[i], &b);
    }
    buf_put(&b, "]}", 3);
    bool good = post(t, (const char *)b.data, &answer);
    buf_close(&b);
    return good;
}

const struct target_ops webhook_target = { .open = open_webhook, .write = write_webhook };
