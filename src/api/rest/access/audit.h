/* audit: searches of the audit log over REST. */
#pragma once
#include "api/rest/rest.h"

/* What is looked for in the audit log. */
struct audit_ask {
    struct span prefix, user; /* of a key that was written; who asked for it, if has_user */
    struct span since, until; /* as the log has its times; "": from ever, till now */
    int64_t limit;
    bool has_user, as_lines;
};

/* Lines of the audit log, newest first, each with its newline; more: than are told, and last is the
 * time of the last one. */
void rest_audit(const struct audit_ask *ask, struct span lines, bool more, struct span last,
                struct span member, struct arena *arena, struct http_answer *out);
