/* secret_draft: the secrets that a draft proposes.
 *
 * The draft's record has only a secret's name and the names of its fields. The values are encrypted
 * under "confman/draft/<id>/secrets", which the write that closes the draft deletes. Publishing
 * decrypts them, and writes each as a new version with the publisher's permissions.
 *
 * A secret has no permission short of revealing it. So the roles of its project decide who else may
 * see and propose such a draft. */
#pragma once
#include "core/config/restore/secret_change.h"

struct project;
struct project_environment;

enum { SECRET_DRAFT_CHANGES_MAX = 50 }; /* so that the draft is published in one transaction */
#define SECRET_DRAFT_LIMIT_MESSAGE "a draft with secrets can have 50 changes: split it"
#define SECRET_DRAFT_SUFFIX "/secrets"

/* One value that a draft holds. */
struct held_secret {
    struct span key;    /* the secret's store key */
    struct span fields; /* the JSON array of its fields' names */
    struct span record; /* the record of a secret whose only version is the proposed one */
};
/* Takes the first entry from the stored value. Returns false at its end. */
bool held_secret_next(struct span *rest, struct held_secret *out);
void held_secret_write(const struct held_secret *h, struct buf *out);
bool draft_holds_secrets(const struct kv *kv, int64_t id, struct arena *arena);

/* Returns the environment whose folder has the secret, or NULL if that is not one of a project. */
const struct project_environment *secret_find_environment(const struct kv *kv, struct span key,
                                                          struct arena *arena, struct project *p);
/* True if `key` is a secret, and the user's role in its project lets the user see, or propose, a
 * draft of it. An empty user is the caller. */
bool secret_draft_member_may(const struct config_callbacks *world, struct span user,
                             struct span key, bool proposes);

/* Parses an item of a draft whose kind is "secret". It encrypts nothing. */
void secret_draft_parse(struct change_set *c, size_t index, struct change *x, struct arena *arena);
/* Encrypts the new values of a proposal, takes the others from the draft `old`, which may be NULL,
 * and replaces c->list by one without values. Returns what the draft must hold. */
struct span draft_hold_secrets(struct change_set *c, const struct draft *old, const struct kv *kv,
                               struct arena *arena);
/* Adds the write of that result, which may be empty, to the proposal. */
void draft_put_secrets(struct change_set *c, int64_t id, struct span held, const struct kv *kv,
                       struct arena *arena);
/* Adds the deletion of the draft's values, if it has any. */
void draft_drop_secrets(struct change_set *c, const struct draft *d, struct arena *arena);
/* Gives the draft's secrets, whose changes are in `c`, the records that publishing writes. */
void draft_seal_secrets(struct change_set *c, const struct draft *d, const struct kv *kv,
                        struct arena *arena);
