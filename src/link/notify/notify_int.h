/* notify_int: what the files of notify share. */
#pragma once
#include "base/buf.h"
#include "link/notify/notify.h"

/* A paragraph of a message for people. Its texts are valid UTF-8 without control characters, and
 * begin with our own words, so users' text is never at the start of a line. */
struct notify_entry {
    struct span text;
    struct span reason; /* may be empty */
    struct span link;   /* may be empty; it needs no escaping in Markdown */
};

struct notify_digest {
    struct span title;
    struct notify_entry entries[NOTIFY_LISTED_MAX + 1];
    size_t n;
    struct arena *arena;
};

/* Each appends the body of a request. */
void notify_write_slack(const struct notify_digest *d, struct buf *out);
void notify_write_mattermost(const struct notify_digest *d, struct buf *out);
void notify_write_teams(const struct notify_digest *d, struct buf *out);
void notify_write_discord(const struct notify_digest *d, struct buf *out);
void notify_write_google_chat(const struct notify_digest *d, struct buf *out);
void notify_write_mail(const struct notify_digest *d, const struct notify_address *to,
                       int64_t now_ms, struct buf *out);
