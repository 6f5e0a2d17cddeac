/* The webhook sink target. Each batch is one POST, signed according to Standard Webhooks 1.0.
 *
 * After 413 the size of requests is halved until the next connection, and transactions are split if
 * necessary. Redirects are not followed. The receiver is asked for its position at the start and
 * after each failure. If it keeps none, the position is stored in the cluster, and a cluster
 * without data sends no snapshot, because that would empty the receiver. */
#include "agent/sink/sink.h"
#include "base/format.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"
#include "link/notify/notify.h"

enum { ANSWER_MAX = 1 << 20 };

static size_t message_bytes(struct sink_target *t, const struct feed_change *c)
{
    struct buf message;
    buf_open(&message, &t->heap);
    sink_encode_change_as_json(c, &message);
    size_t bytes = message.len + 1;
    buf_close(&message);
    return bytes;
}

/* Returns how many changes of the batch go into the next request: as many whole transactions as fit
 * into t->batch_bytes. A transaction that exceeds this limit is sent alone. It is split only if the
 * receiver has already rejected a request of that size. */
static size_t fit_webhook(struct sink_target *t)
{
    const struct sink_batch *b = &t->batch;
    size_t bytes = 0, whole = 0, fitting = 1;
    for (size_t n = 1; n <= b->n; n++) {
        bytes += message_bytes(t, &b->changes[n - 1]);
        if (bytes <= t->batch_bytes)
            fitting = n;
        else if (whole || bytes >= t->refused_bytes)
            return whole ? whole : fitting;
        if (n == b->n || b->phase != PHASE_CHANGES ||
            b->changes[n].revision != b->changes[n - 1].revision)
            whole = n;
    }
    return whole;
}

/* Handles the status 413: halves the batch size, unless the batch cannot be split. */
static bool shrink_batches(struct sink_target *t)
{
    const struct sink_batch *b = &t->batch;
    size_t bytes = 0;
    for (size_t i = 0; i < b->n; i++)
        bytes += message_bytes(t, &b->changes[i]);
    if (b->n == 1)
        return sink_set_error(&t->error, true,
                              "the receiver answered HTTP 413 to the single change of %.*s in "
                              "environment %.*s, which has %zu bytes; raise the receiver's limit",
                              SPAN_ARG(b->changes[0].key), SPAN_ARG(b->changes[0].environment),
                              bytes);
    t->shrunk = b->n > 1;
    if (t->shrunk) {
        t->refused_bytes = bytes;
        t->batch_bytes = bytes / 2 < t->batch_bytes ? bytes / 2 : t->batch_bytes;
    }
    return sink_set_error(&t->error, true, "the receiver answered HTTP 413");
}

static bool set_status_error(struct sink_target *t, const struct fetch *f)
{
    if (f->status == 409)
        return sink_fail_with_feed_position_mismatch(t);
    if (f->status == 413)
        return shrink_batches(t);
    struct fetch_retry retry = fetch_retry_policy(f, 0);
    if (!retry.asked_ms)
        return sink_set_error(&t->error, !retry.temporary, "the receiver answered HTTP %d",
                              f->status);
    t->retry_after_ms = retry.asked_ms;
    return sink_set_error(&t->error, false, "the receiver answered HTTP %d; waiting for %lld s",
                          f->status, (long long)retry.asked_ms / 1000);
}

static bool post(struct sink_target *t, const char *body, struct span *answer)
{
    struct buf received;
    struct fetch f = { .url = t->settings->to,
                       .json = body,
                       .headers = { "Expect:" },
                       .n_headers = 1 + NOTIFY_SIGNATURE_HEADERS,
                       .ca_file = t->settings->ca_file,
                       .timeout_ms = t->settings->timeout_s * 1000,
                       .bytes_max = ANSWER_MAX,
                       .body = &received };
    if (!notify_sign(span_text(t->password), span_text(body), loop_wall_now_ms(), &t->scratch,
                     f.headers + 1))
        return sink_set_error(&t->error, true,
                              "secret_file must hold at least 24 bytes in base64, as "
                              "\"openssl rand -base64 32\" prints them");
    buf_open(&received, &t->heap);
    enum err e = fetch_do(&f);
    *answer = arena_take(&t->scratch, &received);
    if (e == ERR_BAD_REQUEST)
        return sink_set_error(&t->error, true,
                              "a webhook needs https://, unless it is on this machine");
    if (e != ERR_OK)
        return sink_set_error(&t->error, false, "%s", f.why);
    return f.status / 100 == 2 || set_status_error(t, &f);
}

/* Asks the webhook receiver for its change feed position, and copies it to `out`. Sets *forgets if
 * the receiver does not store a position.
 *
 * The request's body contains a nonce. Without it, two queries would have the same webhook-id
 * header, which is a hash of the body. */
static bool request_position(struct sink_target *t, char out[POSITION_MAX], bool *forgets)
{
    struct span answer;
    struct jdoc *doc;
    struct jdoc_fault error;
    const struct jdoc *position = NULL;
    const char *body =
        arena_format(&t->scratch, "{\"type\":\"position\",\"sink\":\"%s\",\"nonce\":\"%llx\"}",
                     t->name, (unsigned long long)loop_random());
    t->batch.n = 0;
    t->requested_ms = loop_lasting_ms();
    if (!post(t, body, &answer))
        return false;
    if (jdoc_read(answer, &t->scratch, &doc, &error) == ERR_OK && doc->type == JDOC_OBJECT)
        position = jdoc_member(doc, SPAN("position"));
    *forgets = !position;
    if (position && position->type == JDOC_STRING)
        sink_copy_feed_position(out, position->text);
    return true;
}

static bool open_webhook(struct sink_target *t)
{
    t->batch_bytes = (size_t)t->settings->batch_bytes;
    t->refused_bytes = SIZE_MAX;
    return request_position(t, t->position, &t->forgets);
}

/* Checks that the webhook receiver still stores the expected feed position. A receiver's data
 * cannot be read back, so this is the only way to detect that it has lost data. */
static bool check_webhook(struct sink_target *t)
{
    int64_t check_s = t->settings->check_s < 0 ? COMPARE_DEFAULT_S : t->settings->check_s;
    char now[POSITION_MAX] = "";
    bool forgets;
    if (t->forgets || !check_s || loop_lasting_ms() - t->requested_ms < check_s * 1000)
        return true;
    return request_position(t, now, &forgets) &&
           (strcmp(now, t->position) == 0 || sink_fail_with_feed_position_mismatch(t));
}

static bool write_webhook(struct sink_target *t)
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
        sink_encode_change_as_json(&batch->changes[i], &b);
    }
    buf_put(&b, "]}", 3);
    /* Postpone the next periodic check of the receiver's feed position. This write makes the same
     * check, because the receiver compares its position with the request's "previous" field. */
    t->requested_ms = loop_lasting_ms();
    bool good = post(t, (const char *)b.data, &answer);
    buf_close(&b);
    return good;
}

const struct target_ops webhook_target = {
    .open = open_webhook, .write = write_webhook, .fit = fit_webhook, .check = check_webhook
};
