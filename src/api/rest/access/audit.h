/* audit: searches of the audit log over REST. */
#pragma once
#include "api/rest/rest.h"

/* The filters of an audit log search. */
struct audit_query {
    struct span prefix; /* matches entries that are about a key with this prefix */
    struct span text;   /* likewise for a key or name, or whose summary contains it */
    struct span project;
    struct span user;  /* matches entries of this user, if has_user is set */
    struct span since; /* start of the time range, in the log's time format; empty for no limit */
    /* End of the time range, in the log's time format; empty means the present. */
    struct span until;
    int64_t limit;
    bool has_user, as_lines;
    bool brief;    /* leaves out steps; `prefix` also matches names, and `user` logins */
    bool previews; /* keeps the records of dry runs, which `brief` leaves out */
    bool as_owner; /* set by the node: the caller may see only the records of `project` */
};

/*
 * Responds with audit log entries. `lines` holds them newest first, each ending in a newline. If
 * `more` is set, older matches exist, and `last` (the time of the last line) is returned as the
 * cursor for the next page.
 */
void rest_respond_audit(const struct audit_query *ask, struct span lines, bool more,
                        struct span last, struct span member, size_t members, struct arena *arena,
                        struct http_answer *out);
