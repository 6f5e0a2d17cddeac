/* share: lets one project read a config, secret or segment of another.
 *
 * A share is the key "confman/share/OWNER/READER/KIND/NAME". It names one object exactly, and adds
 * read permissions to the reader's roles: whoever may read the reader's own objects of that kind in
 * an environment may read the shared one there. Pure and deterministic. */
#pragma once
#include "core/project/project.h"

struct deriver;

enum {
    SHARES_MAX = 1000,      /* that one project gives */
    SHARE_OWNERS_MAX = 100, /* projects that share with one project, which its deletion must end */
};

enum share_kind { SHARE_CONFIG, SHARE_SECRET, SHARE_SEGMENT, SHARE_KINDS };
extern const char *const share_kind_words[SHARE_KINDS];
/* Returns SHARE_KINDS if the word is none of them. */
enum share_kind share_kind_parse(struct span word);

/* The value of a share that was ended while the reader still referred to it. It gives no access. It
 * keeps those references from blocking the owner's changes (core/config/guard/shared.c), and makes
 * the flags that use a segment fail. */
#define SHARE_ENDED "{\"ended\":true}"

struct share {
    struct span owner, reader;
    enum share_kind kind;
    struct span name; /* the full name, or a secret's path below the environment's folder */
    bool ended;
};
struct shares {
    struct share *items;
    size_t n;
};

struct span share_key(const struct share *s, struct arena *arena);
/* Returns false for any other key, and for a name that is not the owner's. */
bool share_key_parse(struct span key, struct share *out);
/* Returns the store key of the shared object in an environment. */
struct span share_object_key(const struct share *s, struct span environment, struct arena *arena);

/* Sets s->ended. Returns false if the share has no record. */
bool share_load(const struct kv *kv, struct share *s, struct arena *arena);
bool share_is_live(const struct kv *kv, struct share s, struct arena *arena);
/* These include the ended ones. The names are valid until the store changes. */
struct shares shares_given(const struct kv *kv, struct span owner, struct arena *arena);
struct shares shares_received(const struct kv *kv, struct span reader, struct arena *arena);

/* Returns the projects that can refer to the config or segment whose key ends with this name. `all`
 * has the shares that its project gives. */
struct project_names share_list_readers(struct shares all, struct span stored_name,
                                        struct arena *arena);
/* Returns the environments in which the reader gets the owner's objects of this kind: those that
 * both list. A secret skips those that only the owner reviews, where the reader's developers could
 * reveal it. */
struct project_names share_environments(const struct kv *kv, struct span owner,
                                        const struct project *reader, enum share_kind kind,
                                        struct arena *arena);

/* Extends a transaction that deletes the project, so that it ends its shares in both directions. */
void shares_end_all(const struct kv *kv, struct span project, struct kv_txn *txn,
                    struct arena *arena);
/* Returns the project whose shares are all that the transaction writes, or an empty span. */
struct span share_owner_of_txn(const struct kv_txn *txn);

/* Adds what other projects let the role read. Call it last, because it follows d->list. */
void share_derive(struct deriver *d, enum project_role_kind kind);
