/* marker: the replicated notes that make revocations (revocation.c) and stops (stop.c) win against
 * concurrent writes. */
#pragma once
#include "core/region/state_int.h"

/* A decoded revocation marker: a replicated tombstone whose name records that one piece of access
 * was revoked, such as a user's role.
 *
 * The name consists of the marker prefix, the kind of the affected object (`space`: key, user or
 * role), that object's length-prefixed name, the id of the revoked access (`grant`), and the
 * revoking region's writer id. A new password hash, a restriction (restriction.h) or the data of a
 * stop may follow. */
struct marker {
    uint8_t space;
    /* The store key, user or role that the revocation changed. Empty if a role was deleted,
     * because that affects all users. */
    struct span key;
    uint64_t grant;
    struct span replacement;
};

struct items {
    VEC(struct non_kv_item *) list;
};

/* ---- revocation.c, which has the comments ---- */

bool marker_read(const struct non_kv_item *x, struct marker *out);
void marker_find(const struct region_state *s, uint8_t space, struct span key,
                 const uint64_t *grant, struct items *out);
void marker_add(struct region_state *s, const struct marker *m);
void marker_note_grant(struct region_state *s, const struct region_entry *e, uint64_t id);
bool marker_was_regranted(const struct region_state *s, const struct region_entry *e,
                          uint64_t grant, uint64_t after_hlc);
bool marker_applies(const struct region_state *s, const struct region_entry *e,
                    const struct region_entry *marker, uint64_t grant,
                    const struct version_vector *before);
void marker_overwrite(struct region_state *s, const struct region_entry *lost,
                      struct region_entry *next, const struct region_entry *cause);

/* ---- stop.c ---- */

/* True for a flag, and for the state of a rollout or a draft, from cluster version 32 on. */
bool stop_is_tracked(const struct region_state *s, uint8_t space, struct span key);
/* True if the entry of a tracked key is in a state that no stop needs to change. */
bool stop_holds(const struct region_state *s, const struct region_entry *e);
/* Queues the markers for changes[i], which is one of the changes of a local transaction. */
void stop_queue_markers(struct region_state *s, const struct kv_change *changes, size_t n,
                        size_t i);
/* Applies the stops of a tracked key. Every region calls this, but only the home writes. */
void stop_enforce(struct region_state *s, struct span key, const struct version_vector *before);
