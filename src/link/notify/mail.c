/* Writes a message as a plain-text mail. It is all ASCII in short lines, which every mail server
 * passes on unchanged. */
#include "base/crc.h"
#include "base/text.h"
#include "base/time.h"
#include "link/notify/notify_int.h"

enum { COLUMNS_MAX = 76, WORD_BYTES_MAX = 39 /* of text in an encoded word that fits a line */ };

/* Appends one line as quoted-printable (RFC 2045 6.7). */
static void write_line(struct span line, struct buf *out)
{
    size_t start = out->len;
    for (size_t i = 0; i < line.len; i++) {
        uint8_t c = line.data[i];
        if (out->len - start + strlen("=XX=") > COLUMNS_MAX) {
            buf_text(out, "=\r\n");
            start = out->len;
        }
        if (c == '=' || c > '~' || (c == ' ' && i + 1 == line.len))
            buf_format(out, "=%02X", c);
        else
            buf_u8(out, c);
    }
    buf_text(out, line.len ? "\r\n" : "");
}

/* Only ASCII that looks like no encoded word can be written as it is (RFC 2047). */
static void write_subject(struct span subject, struct buf *out)
{
    bool is_plain = !span_contains(subject, SPAN("=?"));
    for (size_t i = 0; i < subject.len; i++)
        is_plain &= subject.data[i] <= '~';
    buf_text(out, "Subject:");
    if (is_plain)
        buf_format(out, " %.*s\r\n", SPAN_ARG(subject));
    while (!is_plain && subject.len) {
        struct span word = utf8_truncate(subject, WORD_BYTES_MAX);
        subject = span_from(subject, word.len);
        buf_text(out, " =?UTF-8?B?");
        base64_encode(word, false, out);
        buf_text(out, "?=\r\n");
    }
}

static void write_date(int64_t now_ms, struct buf *out)
{
    static const char months[][4] = { "Jan", "Feb", "Mar", "Apr", "May", "Jun",
                                      "Jul", "Aug", "Sep", "Oct", "Nov", "Dec" };
    char t[RFC3339_BYTES];
    rfc3339_format(now_ms, t);
    buf_format(out, "Date: %.2s %s %.4s %.8s +0000\r\n", t + 8,
               months[(t[5] - '0') * 10 + t[6] - '1'], t, t + 11);
}

void notify_write_mail(const struct notify_digest *d, const struct notify_address *to,
                       int64_t now_ms, struct buf *out)
{
    struct buf body;
    buf_open(&body, d->arena->alloc);
    for (const struct notify_entry *e = d->entries; e < d->entries + d->n; e++) {
        buf_text(&body, body.len ? "\r\n" : "");
        write_line(e->text, &body);
        write_line(e->reason, &body);
        write_line(e->link, &body);
    }
    buf_format(out, "From: confman <%s>\r\nTo:", to->mail_from);
    for (struct span rest = span_text(to->mail_to); rest.len;) {
        struct span mailbox = span_cut(&rest, ',');
        buf_format(out, " %.*s%s\r\n", SPAN_ARG(mailbox), rest.len ? "," : "");
    }
    write_subject(d->title, out);
    write_date(now_ms, out);
    buf_format(out, "Message-ID: <%lld.%08x.%08x%s>\r\n", (long long)now_ms,
               crc32c(0, out->data, out->len), crc32c(0, body.data, body.len),
               strchr(to->mail_from, '@'));
    buf_text(out, "Auto-Submitted: auto-generated\r\n"
                  "MIME-Version: 1.0\r\n"
                  "Content-Type: text/plain; charset=utf-8\r\n"
                  "Content-Transfer-Encoding: quoted-printable\r\n\r\n");
    buf_span(out, buf_all(&body));
    buf_close(&body);
}
