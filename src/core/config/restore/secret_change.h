/* secret_change: the writes of secrets in a change set, which a transaction lists or a rollback
 * plans. The node seals each one (config_callbacks.seal_secret), which makes it an ordinary put of
 * the secret's record. A rollout stores and shows its values, so it takes no secret. For
 * drafts, see secret_draft.h. */
#pragma once
#include "core/config/config.h"
#include "core/secret/secret.h"

enum {
    SECRET_CHANGE_NAMESPACES_MAX = 10, /* in one change, because each needs a compare */
    SECRETS_LEFT_NAMED_MAX = 1000,     /* in one response */
};

#define SECRET_CHANGE_NOT_NOW                                                                      \
    "secrets cannot be in a rollout, a directory or the draft of a rollback; change them "         \
    "separately"

struct secret_change {
    enum {
        SECRET_CHANGE_PUT,
        SECRET_CHANGE_DELETE,
        SECRET_CHANGE_RESTORE,
        SECRET_CHANGE_PROPOSE, /* The result is the record that a draft holds. */
        SECRET_CHANGE_PUBLISH
    } op;
    const struct jdoc *data;   /* PUT, PROPOSE: the fields */
    struct secret_version old; /* RESTORE: the version to copy; it has boxes if it is a backup's */
    bool has_check;            /* If set, the newest version must be `check`. */
    int64_t check;
    struct span held; /* PUBLISH: the record that the draft holds */
};

/* A secret that a rollback leaves as it is, although it has changed. */
struct secret_left {
    struct span key;
    const char *why; /* a constant; NULL if the secret was planned again, and is not left */
    struct secret_left *next;
};

/* What the secrets of one request share. */
struct secret_writes {
    struct arena *arena; /* the request's */
    /* The store key of one secret for each namespace that may lack an encryption key. */
    struct span first_keys[SECRET_CHANGE_NAMESPACES_MAX];
    size_t n_namespaces;
    /* A backup's records of the root keys and of the namespace's keys, or empty spans. */
    struct span root_keys, namespace_keys;
    struct secret_left *left, *last_left;
    size_t n_left; /* may exceed SECRETS_LEFT_NAMED_MAX, unlike the list */
};

struct secret_writes *secret_writes_open(struct arena *arena);
/* Sets c->secrets if the list of a transaction has a change of a secret. */
void secret_writes_open_if_listed(struct change_set *c, struct arena *arena);
/* Notes the namespace of this store key. Returns false if there are too many. */
bool secret_writes_add_namespace(struct secret_writes *all, struct span key);
/* Reads an item of a transaction or a draft. Returns what is wrong with its field *field, or NULL.
 * No message quotes a value. */
const char *secret_change_read_item(const struct jdoc *item, bool of_draft, struct secret_change *s,
                                    struct change *x, const char **field, struct arena *arena);
/* Parses item `index` of c->list, whose kind is "secret", into x. With `seals`, it also seals. */
void secret_change_parse(struct change_set *c, size_t index, bool seals, struct change *x,
                         struct arena *arena);
/* Sets x->value to the secret's new record. Returns false if the change has failed, which is an
 * error in c, or if a rollback has nothing to write. */
bool secret_change_seal(struct change_set *c, const struct secret_change *s, struct change *x,
                        struct arena *arena);
bool change_is_of_secret(const struct change *x);
/* Returns the newest version in the record of a secret, or 0 if that is deleted. Responses and
 * digests describe a secret by this alone, because sealing gives other bytes each time. */
int64_t secret_record_version(struct span record);
/* True if the change deletes its key, or marks the newest version of its secret as deleted. */
bool change_removes(const struct change *x);
