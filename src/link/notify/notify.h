/* notify: the messages that tell people and programs of events, and the URLs that receive them.
 *
 * Text from an event stays text in every message: it cannot mention anybody, format anything,
 * disguise a link, begin a line or add a mail header. A message always fits its service's limit.
 *
 * Sources: Slack's Block Kit, Mattermost's incoming webhooks, Adaptive Cards 1.2, Discord's
 * "Execute Webhook", Google Chat's cards v2, RFC 5322, 2045 and 2047, Standard Webhooks 1.0. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

enum notify_kind {
    NOTIFY_WEBHOOK,
    NOTIFY_SLACK,
    NOTIFY_MATTERMOST,
    NOTIFY_TEAMS,
    NOTIFY_DISCORD,
    NOTIFY_GOOGLE_CHAT,
    NOTIFY_EMAIL,
    NOTIFY_KINDS
};

enum {
    NOTIFY_URL_MAX = 2048,
    NOTIFY_RECIPIENTS_MAX = 20,
    NOTIFY_LISTED_MAX = 10, /* events that a message for people spells out; it counts the others */
    NOTIFY_HEADERS_MAX = 4,
};

/* Returns "webhook", "slack", "mattermost", "teams", "discord", "google-chat" or "email". */
const char *notify_kind_name(enum notify_kind kind);

/* A checked URL. Its texts are in the arena. */
struct notify_address {
    enum notify_kind kind;
    const char *url;   /* where requests go; it is a secret */
    const char *host;  /* in lower case; an IPv6 address has no brackets */
    uint16_t port;     /* the scheme's default if the URL has none */
    bool is_vendors;   /* the host and port are a chat service's own */
    const char *shown; /* names the target without the secret, such as "hooks.slack.com" */
    const char *mail_from, *mail_to; /* NULL unless it is e-mail; commas separate recipients */
};

/* Checks an https:// URL, an http:// URL, or smtp(s)://[USER:PASSWORD@]HOST[:PORT]?from=A&to=B,C.
 * If `kind` is empty, it follows from the scheme and the host, and is "webhook" for other hosts.
 * Returns NULL, or an error message that does not contain the URL. The caller decides which hosts
 * it permits, also for plain HTTP. */
const char *notify_parse_url(struct span url, struct span kind, struct arena *arena,
                             struct notify_address *out);

/* One event. The texts may hold any bytes, and all but the sentence and the JSON may be empty. */
struct notify_item {
    struct span sentence; /* who did what */
    struct span project, environment;
    struct span reason;
    struct span path;          /* of its page, which is appended to ui_url */
    struct span json;          /* an object; only a webhook needs it */
    const char *kind, *action; /* our own words, such as "draft" and "proposed" */
    bool is_urgent;
};

struct notify_message {
    const struct notify_item *items; /* oldest first; a webhook gets all of them */
    size_t n;                        /* at least 1 */
    struct span ui_url;              /* if it is empty, the message has no links */
    struct span more_path;           /* of the page that lists the events that were only counted */
    struct span secret;              /* signs a webhook's request; see notify_sign */
    int64_t now_ms;
};

/* A POST to the address, or a mail. Its texts are in the arena. */
struct notify_request {
    struct span body;
    const char *headers[NOTIFY_HEADERS_MAX]; /* "Name: value", with the Content-Type */
    size_t n_headers;
};

/* Returns false only if a webhook's secret is malformed. */
bool notify_build(const struct notify_address *to, const struct notify_message *message,
                  struct arena *arena, struct notify_request *out);

enum { NOTIFY_SECRET_BYTES = 32, NOTIFY_SIGNATURE_HEADERS = 3 };

/* Returns a new webhook's secret, "whsec_" and the random bytes in base64. */
const char *notify_make_secret(const uint8_t random[NOTIFY_SECRET_BYTES], struct arena *arena);
/* Makes the id, timestamp and signature headers. The id is a hash of the body, so a retry has the
 * same id. Returns false unless the secret is at least 24 bytes in base64, with or without
 * "whsec_". */
bool notify_sign(struct span secret, struct span body, int64_t now_ms, struct arena *arena,
                 const char *headers[NOTIFY_SIGNATURE_HEADERS]);
