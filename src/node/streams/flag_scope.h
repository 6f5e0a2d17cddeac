/* flag_scope: keeps other teams' changes out of the flag streams of a project's members and keys
 * (api/rest/flag/scope.h).
 *
 * Such a stream is authorized by its watch on the shared rules. It watches all flags too, and each
 * change is checked before it is sent. */
#pragma once
#include "node/streams/streams_int.h"

struct flag_scope {
    uint64_t id; /* flag_scope_id when the stream began; 0 if the stream reports every change */
    /* Whether one of the user's flags has a prerequisite that the user may not read. */
    enum { NEEDS_UNKNOWN, NEEDS_OTHERS, NEEDS_NO_OTHERS } needs;
};

/* Narrows an OFREP stream if its caller qualifies. Call this before the call is authorized. Returns
 * the ID of the scope, or 0. */
uint64_t flag_scope_narrow_ofrep(struct call *call);
/* True if the user's permissions have changed, so that the client has to read all flags again. */
bool flag_scope_is_outdated(const struct flag_scope *scope, struct call *call, struct span user);
/* True if the change can alter a result that the user gets. */
bool flag_scope_has_change(struct flag_scope *scope, struct call *call, struct span user,
                           const struct kv_change *change);
