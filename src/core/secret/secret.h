/* secret: what is kept of a secret, its versions as envelopes, and of the keys that open them; and
 * what each thing that may be asked does to them.
 *
 * A secret is one key of the store, "confman/secret/<namespace>/<path>", and its value one record:
 * so that a write is one put behind one compare. Each version has a key of its own (the data key),
 * which seals the data, a JSON object; the namespace's key seals the data key; the root key seals
 * the namespace's keys ("confman/seal/<namespace>"); and what seals the root key ("confman/seal")
 * is not in the store. Whatever is sealed is a box: nonce, ciphertext, tag (NIST SP 800-38D), bound
 * by its associated data (secret_bind) to the place it stands in, so that none can be moved.
 *
 * Nothing here has a clear text or a key in it but struct secret_ask's data. Numbers in the
 * formats are varints, and are for ever. Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

#define SECRET_ROOT "confman/secret/"
#define SECRET_SEAL "confman/seal"
#define SECRET_SEAL_CONFIG "confman/seal-config"
#define SECRET_SEAL_COPY "confman/seal-copy" /* the data of the last SECRET_CONFIRM_COPY */
#define SECRET_SETTINGS "confman/namespace/"
#define SECRET_MESH "confman/mesh/ring/"
#define SECRET_TRANSIT "confman/transit/"
#define SECRET_DELETE_AFTER_MAX_S 3153600000LL /* 100 years */
#define SECRET_NAMESPACE "secret"              /* that of requests which name none */

enum {
    SECRET_KEY_BYTES = 32, /* AES-256 */
    SECRET_NONCE_BYTES = 12,
    SECRET_TAG_BYTES = 16,
    SECRET_BOX_MORE = SECRET_NONCE_BYTES + SECRET_TAG_BYTES, /* a box over what is in it */
    SECRET_WRAPPED_BYTES = SECRET_KEY_BYTES + SECRET_BOX_MORE,
    SECRET_ID_BYTES = 8,          /* tells keys apart: of the SHA-256 of one */
    SECRET_PATH_MAX = 1024,       /* bytes of a path */
    SECRET_NAMESPACE_MAX = 64,    /* bytes of a namespace's name */
    SECRET_DATA_MAX = 65536,      /* bytes of one version's data */
    SECRET_VERSIONS_MAX = 100,    /* kept of one secret */
    SECRET_VERSIONS_DEFAULT = 10, /* kept when nothing is said; as Vault's KV version 2 */
    SECRET_ERA_VERSIONS = 100000, /* the size of each era's range of version numbers */
    SECRET_RECORD_MAX = 1 << 20,  /* all kept versions of a secret together */
    SECRET_LIST_MAX = 10000,      /* keys that one list looks at */
    SECRET_KEYS_MAX = 1000,       /* of one namespace: it may be rotated so often */
    SECRET_CUSTOM_MAX = 16384,    /* bytes of a secret's own metadata */
    SECRET_SHARES_MAX = 64,       /* of a seal's key */
    SECRET_SHARE_BYTES = SECRET_KEY_BYTES + 1,
    SECRET_SEALED_MAX = 4096,      /* bytes of a seal's key that another server has sealed */
    SECRET_REASON_MAX = 1024,      /* bytes of it that are kept */
    SECRET_NAMESPACES_MAX = 10000, /* mounts of Vault's API */
};

/* ---- the record of a secret ---- */

struct secret_version {
    int64_t number;      /* from 1 */
    int64_t created_ms;  /* since 1970; so below */
    int64_t deleted_ms;  /* from when on; 0: it is not; may be undone */
    int64_t key;         /* number of the namespace's key that seals the data key */
    bool destroyed;      /* the boxes are gone */
    struct span wrapped; /* box of the data key: SECRET_WRAPPED_BYTES; empty when destroyed */
    struct span sealed;  /* box of the data */
    /* Not stored. True if deleted_ms had passed at the secret's last update. The version then stays
     * deleted for a reader whose clock is behind the writer's. */
    bool deleted;
};

struct secret {
    int64_t current; /* newest number given; 0: none yet */
    int64_t created_ms, updated_ms;
    int64_t versions_max;    /* 0: not set; see secret_versions_kept */
    bool check_required;     /* a write must say which version it takes the place of */
    int64_t delete_after_ms; /* 0: not set; see secret_lifetime_ms */
    struct span custom;      /* what its users say of it: a JSON object of texts; "": nothing */
    struct secret_version versions[SECRET_VERSIONS_MAX]; /* oldest first */
    size_t n;
};

void secret_write(const struct secret *s, struct buf *out);
/* Spans point into the bytes. ERR_CORRUPT, ERR_FORMAT: a newer build wrote it. */
enum err secret_read(struct span bytes, struct secret *out) MUST_CHECK;
/* NULL: it is not kept. number 0: the newest. */
struct secret_version *secret_find(struct secret *s, int64_t number);
bool secret_deleted(const struct secret_version *v, int64_t now_ms);
bool secret_has_same_settings(const struct secret *a, const struct secret *b);

/* ---- what holds for all secrets of a namespace: "confman/namespace/<namespace>" ---- */

struct secret_settings {
    int64_t versions_max;    /* 0: not set */
    int64_t delete_after_ms; /* 0: never */
    bool check_required;
    bool reason_required; /* whoever reads a secret says why */
};
void secret_settings_write(const struct secret_settings *s, struct buf *out);
enum err secret_settings_read(struct span bytes, struct secret_settings *out) MUST_CHECK;
struct span secret_settings_key(struct span name_space, struct arena *arena);

/* ---- keys, each sealed by the one above ---- */

struct secret_key {
    int64_t number; /* from 1, the newest is the last */
    int64_t created_ms;
    uint8_t by[SECRET_ID_BYTES]; /* of the key that seals it */
    struct span box;             /* SECRET_WRAPPED_BYTES */
    /* Of transit keys with settings: the key material, sealed by this key, and its public half.
     * Without material, this key itself encrypts. */
    struct span material, public_key;
};

struct secret_keys {
    struct secret_key *items; /* in the arena */
    size_t n;
    bool deletable;       /* all together: of transit */
    struct span settings; /* of a transit key, as JSON; "": the defaults */
};
void secret_keys_write(const struct secret_keys *k, struct buf *out);
enum err secret_keys_read(struct span bytes, struct arena *arena,
                          struct secret_keys *out) MUST_CHECK; /* as secret_read */

/* ---- where the seal's key comes from: "confman/seal-config"; not there: from a file ---- */

enum secret_seal_type { SECRET_SEAL_SHAMIR = 1, SECRET_SEAL_TRANSIT, SECRET_SEAL_KMS };
struct secret_seal {
    enum secret_seal_type type;
    int64_t shares, threshold;   /* SHAMIR: so many of so many open it */
    uint8_t id[SECRET_ID_BYTES]; /* of the seal's key */
    struct span sealed;          /* TRANSIT: the seal's key, as the other server has sealed it */
    bool has_recovery_key;       /* TRANSIT, KMS: an operator was given a copy of the seal key */
};
void secret_seal_write(const struct secret_seal *s, struct buf *out);
enum err secret_seal_read(struct span bytes, struct secret_seal *out) MUST_CHECK;

/* A key in shares, any threshold of which give it back, and fewer nothing (Shamir 1979, over
 * GF(2^8) as AES has it). A share is the polynomials' values, and last the place they were taken
 * at, from 1. Takes the same time whatever the key. random: (threshold - 1) * SECRET_KEY_BYTES. */
void secret_split(const uint8_t key[SECRET_KEY_BYTES], size_t shares, size_t threshold,
                  const uint8_t *random, uint8_t (*out)[SECRET_SHARE_BYTES]);
/* Of distinct places, none 0: so many shares as the threshold was. */
void secret_join(const uint8_t (*shares)[SECRET_SHARE_BYTES], size_t n,
                 uint8_t key[SECRET_KEY_BYTES]);

/* What a box is bound to: its purpose, where it stands, and its number there. */
enum secret_purpose {
    SECRET_OF_DATA = 1,
    SECRET_OF_DATA_KEY,
    SECRET_OF_NAMESPACE,
    SECRET_OF_ROOT,
    SECRET_OF_TRANSIT,       /* a key of a ring by that name */
    SECRET_OF_CIPHERTEXT,    /* what such a key sealed for others */
    SECRET_OF_SEAL,          /* a seal key, encrypted by the one that replaced it */
    SECRET_OF_BACKUP,        /* the key of an encrypted backup */
    SECRET_OF_MATERIAL = 16, /* the material of one version of a transit key */
    SECRET_OF_MESH = 40,     /* the key that seals the mesh's private keys, and what it sealed */
};
void secret_bind(enum secret_purpose purpose, struct span name_space, struct span path,
                 int64_t number, struct buf *out);

/* ---- what may be asked ---- */

enum secret_verb {
    SECRET_STATUS, /* of the seal */
    SECRET_LIST,
    SECRET_GET,
    SECRET_VERSIONS, /* what is known of them, without the data */
    SECRET_PUT,
    SECRET_DELETE,
    SECRET_UNDELETE,
    SECRET_DESTROY,
    SECRET_CONFIGURE,
    SECRET_REMOVE,  /* the secret and all its versions */
    SECRET_ROTATE,  /* a new key for the namespace */
    SECRET_PATCH,   /* PUT of what a merge patch (RFC 7396) makes of the newest version */
    SECRET_SUBKEYS, /* GET, but the values stay here */
    SECRET_SETTINGS_GET,
    SECRET_SETTINGS_PUT, /* makes the namespace known, too */
    /* of the seal */
    SECRET_INIT,    /* a seal's key in shares; renew: in place of the one of now */
    SECRET_UNSEAL,  /* with a share, or as at the start */
    SECRET_SEAL_UP, /* this node forgets the seal's key */
    SECRET_ROTATE_ROOT,
    SECRET_MIGRATE,      /* to a key file or a transit; to shares: INIT that renews */
    SECRET_REWRAP,       /* the seal's key, sealed anew by the transit */
    SECRET_EXPORT,       /* the seal's configuration, for a cluster that will join as a region */
    SECRET_IMPORT,       /* data: the text that SECRET_EXPORT returned */
    SECRET_CONFIRM_COPY, /* data: the ID of an operator's copy of the seal key, in hexadecimal */
};

struct secret_ask {
    enum secret_verb verb;
    struct span name_space, path; /* LIST: path is a prefix */
    struct span after;            /* LIST: start after this path, relative to the prefix */
    bool recursive;               /* LIST: return all paths below the prefix, not its children */
    int64_t version;              /* GET: 0 is the newest */
    bool has_check;
    bool unversioned; /* PUT: earlier versions are dropped, as in Vault's KV version 1 */
    bool rolls_back;  /* PUT: the data are those of the version `restores` */
    int64_t restores; /* 0 is the previous version */
    /* With has_check. PUT: the newest version must be this, and 0 means that there is none.
     * CONFIGURE: the secret's updated_ms. SETTINGS_PUT: the version of the settings. */
    int64_t check;
    int64_t numbers[SECRET_VERSIONS_MAX]; /* DELETE (none: the newest), UNDELETE, DESTROY */
    size_t n_numbers;
    struct span data;   /* PUT: the JSON object, clear; PATCH: the patch */
    struct span reason; /* GET: for the audit log */
    int64_t depth;      /* SUBKEYS: of objects told; 0: all */
    /* CONFIGURE, SETTINGS_PUT: -1 leaves it; so below */
    int64_t versions_max, delete_after_ms;
    int check_required, reason_required;
    struct span custom;        /* CONFIGURE; NULL leaves it */
    bool custom_merges;        /* it is a merge patch */
    bool must_exist;           /* CONFIGURE: there must be a secret */
    int64_t shares, threshold; /* INIT */
    bool renew;                /* INIT */
    bool to_file, to_kms;      /* MIGRATE; else to the transit */
    bool recovery_key;         /* MIGRATE to a transit server or KMS: return the new seal key */
    bool reset;        /* UNSEAL: forget shares that came before. data: the share, as text */
    struct span proof; /* UNSEAL: the result of cipher_prove for the seal key, in hexadecimal */
    bool by_root;      /* UNSEAL: Vault's API has authenticated the caller as root */
};

/* One use of secrets, which a "deny" in a Vault policy can forbid. */
struct secret_access {
    enum secret_verb verb; /* SECRET_LIST is for a folder, whose key ends with a slash. */
    struct span key;       /* the store key of a secret, of a namespace's settings or of the seal */
    /* If true, the use is any use of `key`, or of the keys up to range_end, whatever the verb. */
    bool raw;
    struct span range_end;
};
/* True if a write of this store key can change what a "deny" forbids: it is a policy, a deleted
 * policy or a mount. */
bool secret_key_affects_denies(struct span key);

/* Returns the request that reads a secret for a reference in a config. */
static inline struct secret_ask secret_ask_for_reference(struct span name_space, struct span path)
{
    return (struct secret_ask){ .verb = SECRET_GET,
                                .name_space = name_space,
                                .path = path,
                                .reason = SPAN("a reference in a config") };
}

/* What came of it, for a door to say. */
struct secret_answer {
    const struct secret_ask *ask;
    const struct secret *secret;            /* all but STATUS, LIST, ROTATE, REMOVE */
    const struct secret_version *version;   /* GET, PUT */
    struct span data;                       /* GET, SUBKEYS: clear; EXPORT */
    const struct secret_settings *settings; /* of the secret's namespace */
    int64_t settings_version;
    int64_t restored; /* the version that a rollback has copied */
    bool written;     /* The request has changed something. */
    int64_t now_ms;
    const struct span *names; /* LIST: those with more below them end with "/" */
    size_t n_names;
    bool more;                /* LIST: there are more than SECRET_LIST_MAX keys */
    struct span next;         /* LIST: if so, the `after` of the next page */
    bool filtered;            /* LIST: the caller may read only a part of the prefix */
    int64_t key;              /* ROTATE: number of the new one */
    bool sealed, initialized; /* of STATUS, UNSEAL, SEAL_UP; INIT: names are the shares */
    const char *seal_type;
    bool has_recovery_key; /* MIGRATE: names is the recovery key, if one was asked for */
    int64_t shares, threshold, progress; /* progress: shares that have come */
    int64_t root_keys;                   /* that are kept; the last one seals */
    int64_t transit_key;    /* the version of its key that seals; 0: it is no transit's seal */
    struct span waits_for;  /* "": it is not sealed */
    size_t n_waiting;       /* namespaces and keys of transit that a rotation has yet to finish */
    struct span working_on; /* one of them, on the leader */
    uint64_t rewrapped;     /* by this node since its start */
};

/* A path or namespace that may be: not empty, not too long, no control characters, no empty part
 * between slashes; a namespace has no slash. */
bool secret_path_good(struct span path);
bool secret_namespace_good(struct span name);
struct span secret_store_key(struct span name_space, struct span path, struct arena *arena);
struct span secret_seal_key(struct span name_space, struct arena *arena); /* of its keys */

/* INIT: so many shares, and so many of them to open. */
bool secret_shares_good(const struct secret_ask *a);

/* Whether a put may be done now. ERR_SECRET_VERSION. */
enum err secret_check(const struct secret *s, const struct secret_settings *all,
                      const struct secret_ask *a) MUST_CHECK;
/* Returns the number of the next version. `era` is that of the secret's home
 * (core/region/table/era.h), and `writes` how often its record was written in that era. */
int64_t secret_next_number(const struct secret *s, int64_t era, int64_t writes);
/* Puts a new version at the end; what is too old goes. ERR_SECRET_FULL: all of it would be larger
 * than SECRET_RECORD_MAX. */
enum err secret_add(struct secret *s, const struct secret_settings *all,
                    const struct secret_version *v) MUST_CHECK;
/* As in Vault, the larger number of versions and the shorter lifetime apply, if both the secret and
 * its namespace have such a setting. A lifetime of 0 has no end. */
int64_t secret_versions_kept(const struct secret *s, const struct secret_settings *all);
int64_t secret_lifetime_ms(const struct secret *s, const struct secret_settings *all);
/* When a version that is put now is deleted by itself; 0: never. */
int64_t secret_deleted_then(const struct secret *s, const struct secret_settings *all,
                            int64_t now_ms);
/* DELETE, UNDELETE, DESTROY, CONFIGURE. Numbers that are not kept are passed over. */
void secret_change(struct secret *s, const struct secret_ask *a, int64_t now_ms);
