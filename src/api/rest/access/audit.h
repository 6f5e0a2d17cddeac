/* audit: searches of the audit log over REST. */
#pragma once
#include "api/rest/rest.h"

/* Bounds of the bytes that a member scans for one page. */
enum { AUDIT_SCAN_BYTES_MIN = 1 << 20, AUDIT_SCAN_BYTES_MAX = 64 << 20 };

/* The filters of an audit log search. */
struct audit_query {
    struct span raw;    /* the query string, which the other members get */
    struct span prefix; /* matches entries that are about a key or name with this prefix */
    struct span text;   /* likewise, or whose summary contains it */
    struct span project;
    struct span user;  /* matches the entries and logins of this user, if has_user is set */
    struct span since; /* start of the time range, in the log's time format; empty for no limit */
    /* End of the time range, in the log's time format; empty means the present. */
    struct span until;
    struct span region; /* the only region to search; empty for all */
    int64_t limit, scan_bytes;
    bool has_user, as_lines;
    bool brief;    /* leaves out steps */
    bool previews; /* keeps the records of dry runs, which `brief` leaves out */
    bool local;    /* searches only this member's log */
    bool partial;  /* A result is wanted even if something was not searched. */
    bool as_owner; /* set by the node: the caller may see only the records of `project` */
};

enum err rest_read_audit_query(struct span query, struct arena *arena, struct audit_query *out,
                               const char **detail) MUST_CHECK;

/* Something that was not searched: a region, a member, or a part of a member's log. */
struct audit_missing {
    struct span region, member; /* Either may be empty. */
    struct span error;
};

struct audit_found {
    struct span lines; /* newest first, each ending in a newline */
    /* If not empty, the search has stopped early, after all entries from this time on. It is the
     * cursor for the next page. */
    struct span last;
    const struct audit_missing *missing;
    size_t n_missing;
    enum err refusal; /* why no log at all was searched, or ERR_OK */
};

/* Responds with the entries, or with an error if something is missing that the query needs. */
void rest_respond_audit(const struct audit_query *ask, const struct audit_found *found,
                        struct span member, size_t members, struct arena *arena,
                        struct http_answer *out);
