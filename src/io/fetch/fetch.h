/* fetch: one request to another server, by libcurl: HTTPS, HTTP to this very machine, or a mail. It
 * blocks, so it is for a worker thread or a program of its own. Redirects are not followed. */
#pragma once
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"

enum { FETCH_WHY_MAX = 300, FETCH_HEADERS_MAX = 8, FETCH_VALUE_MAX = 200 };
enum { FETCH_BRIEF_RETRY_MS = 1500 }; /* the retry_ms of a request that a client waits for */

enum fetch_outcome {
    FETCH_ANSWERED,
    FETCH_UNSENT, /* there was no connection */
    FETCH_CUT,    /* the connection broke or timed out, so the server may have acted */
    FETCH_FAILED, /* for a reason that a repeat would not change, such as a bad certificate */
};

/* Texts are the caller's. */
struct fetch {
    const char *url;
    const char *form;  /* posted as application/x-www-form-urlencoded; NULL: a GET, unless ... */
    const char *json;  /* ... posted as application/json */
    struct span bytes; /* ... or, if its data is not NULL, posted as it is */
    const char *headers[FETCH_HEADERS_MAX]; /* "Name: value", more than the usual */
    size_t n_headers;
    /* If these are set, the URL is smtp(s)://[USER:PASSWORD@]HOST[:PORT], `bytes` is a mail, and
     * the status is the last SMTP reply. Commas separate the recipients. */
    const char *mail_from, *mail_to;
    const char *method; /* an idempotent one that replaces GET or POST; may be NULL */
    /* After a temporary failure, a repeat may begin for so long after the first attempt began. It
     * is 0 for a caller that schedules its own repeats by fetch_retry_policy. */
    int64_t retry_ms;
    bool idempotent; /* the request is a POST, but does no harm if it arrives twice */
    /* Recognizes a temporary refusal that the status does not show; may be NULL. */
    bool (*says_busy)(const struct fetch *f);
    enum fetch_outcome outcome;   /* of the last attempt */
    char region[FETCH_VALUE_MAX]; /* the answer's X-Amz-Bucket-Region header, or "" */
    bool essential;            /* is sent even after fetch_disable */
    bool plain_anywhere;       /* plain HTTP is allowed to other machines, too */
    const atomic_bool *stop;   /* true: gives up within a second; NULL: never */
    const char *ca_file;       /* whom to trust (PEM); "": the system's authorities */
    struct span ca_text;       /* the same as text, instead of the file; empty: not given */
    int64_t timeout_ms;        /* for each attempt */
    size_t bytes_max;          /* of the answer */
    int status;                /* of the answer */
    int64_t retry_after_s;     /* the answer's Retry-After header; at most 0 if it has none */
    char etag[FETCH_VALUE_MAX]; /* the answer's ETag header, or "" */
    struct buf *body;          /* open; gets the answer, of any status */
    char why[FETCH_WHY_MAX];
    struct span cert_text, key_text; /* a client certificate and its key (PEM); empty: none */
    bool skip_verify;                /* accepts any certificate of the server */
    /* Called whenever the body of a response with status 200 has grown, and may consume it. */
    void (*on_body)(struct fetch *f);
    bool keeps;       /* the connection, for the next fetch_do of this struct, until fetch_close */
    void *connection; /* NULL at first */
};

struct fetch_retry {
    bool temporary;   /* the same request may succeed later */
    bool safe;        /* it is temporary, and a repeat cannot make the server act twice */
    int64_t asked_ms; /* the pause that the server has asked for, or 0 */
    int64_t pause_ms; /* before the next attempt; at least asked_ms */
};

/* Judges the last attempt of a request, before which `failures` attempts in a row had failed. */
struct fetch_retry fetch_retry_policy(const struct fetch *f, int failures);

/* Makes all later requests of this process fail with ERR_IO and this reason, unless they are
 * essential. The text must stay valid. */
void fetch_disable(const char *reason);
/* Loads libcurl once, and returns NULL or an error message. It blocks, so the event loop may call
 * it only at startup, to reject settings that cannot work. fetch_do calls it too. */
const char *fetch_load(void) MUST_CHECK;
/* Whether fetch_do would ask there at all. Does not need libcurl. */
bool fetch_allows(const char *url);
/* ERR_BAD_REQUEST: no such URL is asked; ERR_BODY_TOO_LARGE; ERR_STOPPED; ERR_IO: no answer, and
 * why; nothing of form, json or headers is in it. */
enum err fetch_do(struct fetch *f) MUST_CHECK;
void fetch_close(struct fetch *f);
