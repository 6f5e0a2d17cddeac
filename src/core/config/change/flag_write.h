/* flag_write: the step through which every planned write of a flag passes, whichever route asks for
 * it. It keeps a flag off, gives a new one its off variant and hash, and notes both for the
 * response. Raw writes are not planned; core/config/check_flag.c refuses those that need it. */
#pragma once
#include "core/config/config.h"

enum flag_origin {
    FLAG_WRITTEN,      /* The request has the definition. */
    FLAG_COPIED,       /* It is an old version, or another environment's. */
    FLAG_SWITCHES_OFF, /* The request asks for the switch itself. */
    FLAG_SWITCHES_ON,
};

/* Replaces x->value, a definition for the flag x->key, by the one to store. Returns why it cannot
 * be written, or NULL. */
const char *flag_complete(struct change_set *c, const struct kv *kv, struct change *x,
                          enum flag_origin origin, struct arena *arena);
/* Returns why the flag, segment or shared segments `key` cannot get the value `next`, or NULL. It
 * refuses an attribute with a space at its start or end, unless the value in effect has it too. */
const char *flag_check_attributes(const struct kv *kv, struct span key, struct span next,
                                  struct arena *arena);
/* For rollbacks, promotions and the deletions of an import, which do not name each flag that they
 * change. Completes the change if it is to a flag. Returns false if it must be dropped, because it
 * deletes a flag that has to stay off. */
bool flag_complete_implied(struct change_set *c, const struct kv *kv, struct change *x,
                           struct arena *arena);
/* True if the flag `key` is off, and its environment would inherit one that is on without it.
 * The writes of `txn`, which may be NULL, count as applied. */
bool flag_hides_one_that_is_on(const struct kv *kv, const struct kv_txn *txn, struct span key,
                               struct arena *arena);
/* True if `is` is a flag whose switch is off. */
bool flag_has_switch_off(const struct kv_version *is, struct arena *arena);
/* True if `is` is such a flag, and restoring its version `was` (NULL for none) changes nothing. */
bool flag_is_only_switched_off(const struct kv_version *was, const struct kv_version *is,
                               struct arena *arena);
void flag_notes_add(struct flag_notes *notes, const struct flag_notes *more);
/* Returns the notes of c->flags as a warning, or NULL. */
const char *flag_notes_text(const struct change_set *c, struct arena *arena);
