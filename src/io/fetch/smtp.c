/* Sends a mail by SMTP. TLS with a verified certificate is required, unless the mail server is on
 * this very machine. */
#include <stdio.h>
#include "base/text.h"
#include "io/fetch/fetch_int.h"

enum { MAILBOX_BYTES = 260 };

static size_t give(char *out, size_t one, size_t n, void *context)
{
    struct span *rest = context;
    size_t length = rest->len < one * n ? rest->len : one * n;
    if (length)
        memcpy(out, rest->data, length);
    *rest = span_from(*rest, length);
    return length;
}

/* Keeps the server's last refusal, because libcurl's own message has only its code. */
static size_t take_reply(char *line, size_t one, size_t n, void *context)
{
    struct fetch *f = context;
    size_t length = 0;
    while (length < one * n && line[length] >= ' ' && line[length] <= '~')
        length++;
    if (length && (line[0] == '4' || line[0] == '5'))
        snprintf(f->why, FETCH_WHY_MAX, "the mail server answered %.*s", (int)length, line);
    return one * n;
}

struct curl_slist *smtp_set_up(CURL *c, struct fetch *f, bool is_near, struct span *unsent)
{
    struct curl_slist *recipients = NULL;
    for (struct span rest = span_text(f->mail_to); rest.len;) {
        struct span mailbox = span_cut(&rest, ',');
        char text[MAILBOX_BYTES];
        snprintf(text, sizeof(text), "%.*s", SPAN_ARG(mailbox));
        recipients = libcurl.curl_slist_append(recipients, text);
    }
    *unsent = f->bytes;
    libcurl.curl_easy_setopt(c, CURLOPT_PROTOCOLS_STR, "smtp,smtps");
    libcurl.curl_easy_setopt(c, CURLOPT_MAIL_FROM, f->mail_from);
    libcurl.curl_easy_setopt(c, CURLOPT_MAIL_RCPT, recipients);
    libcurl.curl_easy_setopt(c, CURLOPT_UPLOAD, 1L);
    libcurl.curl_easy_setopt(c, CURLOPT_READFUNCTION, give);
    libcurl.curl_easy_setopt(c, CURLOPT_READDATA, unsent);
    libcurl.curl_easy_setopt(c, CURLOPT_HEADERFUNCTION, take_reply);
    libcurl.curl_easy_setopt(c, CURLOPT_USE_SSL, (long)(is_near ? CURLUSESSL_TRY : CURLUSESSL_ALL));
    if (is_near)
        libcurl.curl_easy_setopt(c, CURLOPT_PROXY, "");
    /* A local relay usually has a self-signed certificate, and may still demand STARTTLS. */
    if (is_near && strncmp(f->url, "smtp:", strlen("smtp:")) == 0) {
        libcurl.curl_easy_setopt(c, CURLOPT_SSL_VERIFYPEER, 0L);
        libcurl.curl_easy_setopt(c, CURLOPT_SSL_VERIFYHOST, 0L);
    }
    return recipients;
}

bool smtp_explain_refusal(struct fetch *f, CURLcode e)
{
    if (f->status >= 400 && f->why[0]) {
        f->outcome = FETCH_ANSWERED;
        return true;
    }
    if (e == CURLE_USE_SSL_FAILED)
        snprintf(f->why, FETCH_WHY_MAX,
                 "the mail server does not offer STARTTLS; enable it there, or use smtps://");
    return e == CURLE_USE_SSL_FAILED;
}
