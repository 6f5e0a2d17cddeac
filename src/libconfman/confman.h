/* confman: libconfman, a client of confman servers: configs, flags, live copies, services, locks.
 *
 * One client holds connections to a cluster and one thread of its own that does all input and
 * output (or none: confman_step). Every function may be called from any thread, but not from
 * on_change where that is said. Calls wait for their answer up to the client's time-out. There is
 * no state outside of clients, no signal handler, and nothing here ends the process: what a server
 * sends is never trusted, and should a bug of this library be met, the client is closed from
 * within and CONFMAN_BUG is answered from then on (live copies keep what they have).
 *
 * After fork() a child must not use its parent's clients: it gets CONFMAN_MISUSE.
 *
 * Ownership: what is given in is copied. What comes out belongs to the caller, to be given back
 * by the function named at its struct. Texts are UTF-8 and end with NUL.
 *
 * Only confman_* symbols are exported. Structs that the caller fills in begin with their size, so
 * that later releases can add fields. An answer has at most 64 MiB, and a live copy at most a
 * million configs and 65,536 flags. */
#pragma once
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#if defined(__GNUC__) && !defined(CONFMAN_INSIDE)
#define CONFMAN_API __attribute__((visibility("default"), warn_unused_result))
#define CONFMAN_FREE __attribute__((visibility("default")))
#else
#define CONFMAN_API __attribute__((visibility("default")))
#define CONFMAN_FREE CONFMAN_API
#endif

#define CONFMAN_TEXT_MAX 256

/* ---- errors ---- */

enum confman_code {
    CONFMAN_OK = 0,
    CONFMAN_NOT_FOUND = 1,
    CONFMAN_CONFLICT = 2,    /* the condition does not hold: error.version is what is there */
    CONFMAN_DENIED = 3,      /* who asks may not */
    CONFMAN_LOGIN = 4,       /* who asks is not known, or the password or token is wrong */
    CONFMAN_INVALID = 5,     /* the server, or this library, refuses what was asked */
    CONFMAN_BUSY = 6,        /* a limit of the server: try again later; nothing was done */
    CONFMAN_UNAVAILABLE = 7, /* no server answers; nothing was done */
    CONFMAN_UNKNOWN = 8,     /* a write was sent and its answer never came: done or not done */
    CONFMAN_SERVER = 9,      /* the server failed; a write was not done */
    CONFMAN_PROTOCOL = 10,   /* the answer makes no sense */
    CONFMAN_TYPE = 11,       /* it is there, and is of another type */
    CONFMAN_FILE = 12,       /* a file cannot be read or written, or is damaged */
    CONFMAN_NO_MEMORY = 13,
    CONFMAN_MISUSE = 14, /* not to be called here: in on_change, after fork, with NULL */
    CONFMAN_BUG = 15     /* of this library: the client is closed from within */
};

/* Any function that takes one may be given NULL. */
struct confman_error {
    enum confman_code code;
    int http;                    /* status of the answer; 0: there was none */
    int64_t version;             /* CONFMAN_CONFLICT: of what is there; 0: nothing is */
    char reason[64];             /* the server's stable word for it: "permission_denied" */
    char text[CONFMAN_TEXT_MAX]; /* for people */
};

/* "CONFMAN_CONFLICT"; a constant. */
CONFMAN_API const char *confman_code_name(enum confman_code code);
/* Of the library that is linked, such as "0.6.0"; a constant. */
CONFMAN_API const char *confman_version(void);

/* ---- a client ---- */

/* Begin with CONFMAN_OPTIONS, then set what is wanted. NULL and 0 take the value of the variable
 * that the SDKs read, or else the default: CONFMAN_ENDPOINT, CONFMAN_CACERT, CONFMAN_CERT,
 * CONFMAN_KEY, CONFMAN_TIMEOUT, CONFMAN_INSECURE_SKIP_TLS_VERIFY, CONFMAN_CLIENT, CONFMAN_INSTANCE,
 * CONFMAN_STRICT_READS, CONFMAN_PROJECT and CONFMAN_ENVIRONMENT. Without a user, token or
 * token_file, the credentials come from CONFMAN_TOKEN, CONFMAN_TOKEN_FILE, or CONFMAN_USER and
 * CONFMAN_PASSWORD_FILE. */
struct confman_options {
    size_t size; /* sizeof(struct confman_options), set by CONFMAN_OPTIONS */
    /* Endpoints behind a ";", such as another region's, are used while none before it answers. */
    const char *endpoints; /* "host:port,https://host:port,unix:/path"; 127.0.0.1:2379 */
    const char *ca_file;   /* PEM: whom to trust; makes it TLS. NULL with https: the system's */
    const char *cert_file, *key_file; /* PEM: what to show */
    const char *user, *password;      /* to log in with */
    const char *token;                /* what a login was answered with, or a service's key */
    int64_t timeout_ms;               /* of a call, all tries together: 5000 */
    int insecure_skip_verify;         /* not 0: TLS, but trust any server */
    int stay;                         /* not 0: writes too go to the server that is connected,
                                       * not straight to the leader */
    /* Who this is for /v1/deliveries, as soon as there is a live copy: a service, and which of
     * its processes; up to 128 bytes each. NULL: the program's name; "host/process/number". */
    const char *client, *instance;
    int own_loop; /* not 0: no thread; see confman_step */
    /* For the waves of rollouts: "zone=a,tier=canary". Those of the variable CONFMAN_LABELS and
     * the name of the host are added. NULL: only those. */
    const char *labels;
    const char *token_file; /* instead of user or token; it is read again every second */
    /* Not 0: an error is better than an old config. confman_get and confman_list need a quorum. A
     * copy of configs does not start from its cache file, and gives CONFMAN_UNAVAILABLE once it has
     * been CONFMAN_STALE for timeout_ms. */
    int strict_reads;
    int ignore_variables; /* not 0: no variable but CONFMAN_LABELS is read */
    /* In this project, its own environments go by their short names. A key needs none. */
    const char *project;
    const char *environment; /* of the calls that name none */
};
#define CONFMAN_OPTIONS                                                                            \
    {                                                                                              \
        sizeof(struct confman_options), NULL, NULL, NULL, NULL, NULL, NULL, NULL, 0, 0, 0, NULL,   \
            NULL, 0, NULL, NULL, 0, 0, NULL, NULL                                                  \
    }

struct confman;

/* Does not wait for a server: whoever calls first does. CONFMAN_INVALID (an endpoint that is
 * none, a certificate that cannot be read), CONFMAN_NO_MEMORY, CONFMAN_BUG. *out is to be given
 * to confman_close.
 *
 * The client connects to a random endpoint, and to no other server but the leader. If a request is
 * pending and the server is silent for three seconds despite a ping, it moves to another. Host
 * names are resolved for each connection, and up to 16 addresses are tried; a lookup that fails or
 * takes over 250 ms gives the previous ones. With a password, the client logs in again when its
 * token expires. After three refusals it tries only every 10 s, and calls in between get
 * CONFMAN_LOGIN.
 *
 * cert_file is read again for each new connection, so it can be a mesh certificate that is
 * renewed. */
CONFMAN_API enum confman_code confman_open(const struct confman_options *options,
                                           struct confman **out, struct confman_error *error);
/* Waits for the thread's end; calls that still wait get CONFMAN_UNAVAILABLE or CONFMAN_UNKNOWN.
 * Live copies are closed before. NULL is fine.
 *
 * A thread that resolves a host name may run on, so do not unload a plugin that links the static
 * library. The shared library stays loaded after dlclose. */
CONFMAN_FREE void confman_close(struct confman *c);

/* ---- without a thread: for a program with a loop of its own ---- */

/* A client that was opened with own_loop works when it is called, and only then; one thread calls
 * it. The program waits until confman_fd is readable (poll(2), POLLIN), or confman_timeout_ms have
 * passed, and calls confman_step, which does what there is to do, calls on_change, and does not
 * wait (host names are resolved on short-lived threads). Calls that wait do the same meanwhile.
 * -1: the client has a thread, or is closed from within; call both again before each wait. */
CONFMAN_API int confman_fd(struct confman *c);
CONFMAN_API int confman_timeout_ms(struct confman *c);
/* CONFMAN_MISUSE, CONFMAN_BUG. */
CONFMAN_API enum confman_code confman_step(struct confman *c, struct confman_error *error);

/* Another token from now on, such as a new one of an issuer's; what is under way has the old one.
 * token_file is not read any more.
 * CONFMAN_INVALID: it has characters that no token has. */
CONFMAN_API enum confman_code confman_token(struct confman *c, const char *token,
                                            struct confman_error *error);

/* With regions, a client carries a session token: whichever region its endpoints lead to, it reads
 * its own writes, and no read is older than the one before. A region that is behind gives
 * CONFMAN_UNAVAILABLE (reason "session_not_ready"). get copies the token, "" if there is none. set
 * replaces it with another client's; NULL or "" starts a new session, which any region can serve.
 * CONFMAN_INVALID: it is not a token. CONFMAN_MISUSE. */
#define CONFMAN_SESSION_MAX 8192
CONFMAN_API enum confman_code confman_session_get(struct confman *c, char out[CONFMAN_SESSION_MAX],
                                                  struct confman_error *error);
CONFMAN_API enum confman_code confman_session_set(struct confman *c, const char *token,
                                                  struct confman_error *error);

/* ---- configs ---- */

enum confman_type {
    CONFMAN_STRING = 0,
    CONFMAN_NUMBER = 1,
    CONFMAN_BOOLEAN = 2,
    CONFMAN_JSON = 3,
    CONFMAN_BYTES = 4
};

/* One config; to be given to confman_config_free. */
struct confman_config {
    const char *key;
    const char *value; /* a string or the bytes as they are, everything else as JSON text */
    size_t value_size; /* bytes; a NUL stands behind them */
    enum confman_type type;
    double number; /* of CONFMAN_NUMBER */
    int truth;     /* of CONFMAN_BOOLEAN */
    int64_t version, revision;
    const char *environment; /* where it stands: a parent's, when it is inherited */
    const char *updated_at;  /* "2026-11-21T05:44:16.578Z" */
    const char *updated_by;
    /* NULL, or why its references cannot be resolved: value is then the text as it was written.
     * Only confman_copy_list of a copy with resolve returns such a config. */
    const char *unresolved;
    /* Not 0: the value contains a secret. Only set in a copy with resolve. With a server that does
     * not mark such configs, it is set for all configs that were read together with a secret. */
    int secret;
    /* Not 0: when it was received, it was the new value of a rollout that had not ended. */
    int staged;
    /* Not 0: it is unresolved because the server is sealed. The copy keeps trying to read it. */
    int sealed;
    /* If it refers to a secret: a number that changes with this config and the configs that it
     * refers to, but not with its secrets. 0 if the server does not send it. */
    uint64_t template_hash;
};
CONFMAN_FREE void confman_config_free(struct confman_config *config);

/* Several, in order of their keys, as they were at one revision; for confman_list_free. */
struct confman_list {
    size_t count;
    const struct confman_config *const *configs;
    int64_t revision;
};
CONFMAN_FREE void confman_list_free(struct confman_list *list);

/* environment NULL is CONFMAN_ENVIRONMENT, or that of a project's key, or else "default". Reads are
 * repeated at another server when one fails. A config that the environment does not have is its
 * parent's. CONFMAN_NOT_FOUND. */
CONFMAN_API enum confman_code confman_get(struct confman *c, const char *environment,
                                          const char *key, struct confman_config **out,
                                          struct confman_error *error);
/* All whose key begins with prefix; NULL: all. */
CONFMAN_API enum confman_code confman_list(struct confman *c, const char *environment,
                                           const char *prefix, struct confman_list **out,
                                           struct confman_error *error);

/* What must hold for a write: a version that was seen; or one of these. */
#define CONFMAN_ANY (-1)     /* whatever is there; tried once: see CONFMAN_UNKNOWN */
#define CONFMAN_ABSENT 0     /* nothing is */
#define CONFMAN_PRESENT (-2) /* something is; tried once */

/* value is of value_size bytes: the string or bytes as they are, everything else as JSON text.
 * if_version: a version, or one of the above. With a version or CONFMAN_ABSENT the write is
 * repeated when its answer does not come, for it can only happen once; it is well when the config
 * then is what was asked for. *version (may be NULL) is the new one. CONFMAN_CONFLICT,
 * CONFMAN_UNKNOWN. */
CONFMAN_API enum confman_code confman_put(struct confman *c, const char *environment,
                                          const char *key, enum confman_type type,
                                          const char *value, size_t value_size, int64_t if_version,
                                          int64_t *version, struct confman_error *error);
/* Likewise. CONFMAN_NOT_FOUND, CONFMAN_CONFLICT, CONFMAN_UNKNOWN. */
CONFMAN_API enum confman_code confman_delete(struct confman *c, const char *environment,
                                             const char *key, int64_t if_version,
                                             struct confman_error *error);

/* Any request of the REST door. Whether it may be repeated: repeat not 0. The answer, of any
 * status below 300, is for confman_answer_free. */
struct confman_answer {
    int http;
    const char *body; /* a NUL stands behind it */
    size_t body_size;
    int no_store; /* not 0: there is a secret in it, or it is not to be kept for another reason */
};
CONFMAN_API enum confman_code confman_request(struct confman *c, const char *method,
                                              const char *path, const char *body, size_t body_size,
                                              int repeat, struct confman_answer **out,
                                              struct confman_error *error);
CONFMAN_FREE void confman_answer_free(struct confman_answer *answer);

/* ---- keys: transactions ---- */

/* The one key space behind all doors, as etcd's clients see it; configs are in it too, as
 * "confman/config/ENVIRONMENT/KEY". For several configs at once see also POST /v1/txn. */
struct confman_key {
    const char *key;
    const char *value; /* a NUL stands behind it */
    size_t value_size;
    int64_t version;           /* from 1 on, anew when it is made anew */
    int64_t created, modified; /* revisions */
    int64_t lease;             /* 0: none */
};

enum confman_property {
    CONFMAN_KEY_VERSION = 0, /* 0: there is no such key */
    CONFMAN_KEY_CREATED = 1,
    CONFMAN_KEY_MODIFIED = 2,
    CONFMAN_KEY_VALUE = 3,
    CONFMAN_KEY_LEASE = 4
};
enum confman_relation {
    CONFMAN_EQUAL = 0,
    CONFMAN_GREATER = 1,
    CONFMAN_LESS = 2,
    CONFMAN_NOT_EQUAL = 3
};
struct confman_condition {
    const char *key;
    enum confman_property property;
    enum confman_relation relation;
    int64_t number;    /* of all properties but CONFMAN_KEY_VALUE */
    const char *value; /* of CONFMAN_KEY_VALUE */
    size_t value_size;
};

enum confman_verb { CONFMAN_READ = 0, CONFMAN_WRITE = 1, CONFMAN_REMOVE = 2 };
struct confman_operation {
    enum confman_verb verb;
    const char *key;
    int prefix;        /* not 0: all whose key begins so; not of CONFMAN_WRITE */
    const char *value; /* of CONFMAN_WRITE */
    size_t value_size;
    int64_t lease; /* of CONFMAN_WRITE: goes with it, see confman_lease_id; 0: none */
};

/* When all conditions hold, what stands in then is done, otherwise what stands in otherwise. */
struct confman_txn {
    size_t size; /* by CONFMAN_TXN */
    const struct confman_condition *conditions;
    size_t condition_count;
    const struct confman_operation *then;
    size_t then_count;
    const struct confman_operation *otherwise;
    size_t otherwise_count;
};
#define CONFMAN_TXN                                                                                \
    {                                                                                              \
        sizeof(struct confman_txn), NULL, 0, NULL, 0, NULL, 0                                      \
    }

/* Of one operation: how many keys were read, written or removed, and those that were read. */
struct confman_effect {
    size_t count;
    const struct confman_key *keys;
};
struct confman_result {
    int held; /* not 0: the conditions did */
    int64_t revision;
    size_t count; /* of operations that were done */
    const struct confman_effect *effects;
};
CONFMAN_FREE void confman_result_free(struct confman_result *result);

/* result may be NULL. One that only reads is repeated at another server; else CONFMAN_UNKNOWN.
 * CONFMAN_NOT_FOUND: there is no such lease. */
CONFMAN_API enum confman_code confman_txn(struct confman *c, const struct confman_txn *txn,
                                          struct confman_result **result,
                                          struct confman_error *error);

/* ---- keys whose values merge between regions: counters, sets, siblings, max, min ---- */

/* The policy of the key's prefix, as `confman region share` has declared it. To delete such a key,
 * or to write one with the policy first-writer, use confman_txn. */
enum confman_merging {
    CONFMAN_COUNTER = 0,
    CONFMAN_BOUNDED_COUNTER = 1,
    CONFMAN_SET = 2,
    CONFMAN_SIBLINGS = 3,
    CONFMAN_MAX = 4,
    CONFMAN_MIN = 5
};

/* An element of a set, a sibling, or a region's share of a bounded counter. Texts that do not
 * apply are "". */
struct confman_part {
    const char *text;   /* the element; the sibling's value as JSON */
    const char *region; /* that wrote the sibling; that has the share */
    const char *id;     /* of the sibling */
    int64_t share;
};

/* The merged value, as the answering region has it; for confman_value_free. */
struct confman_value {
    enum confman_merging type;
    int64_t number; /* of counters, max and min */
    size_t count;
    const struct confman_part *parts;
};
CONFMAN_FREE void confman_value_free(struct confman_value *value);

/* Each of these answers CONFMAN_TYPE, and writes nothing, if the key's policy is not the one that
 * it is for. A write gives the value after it; its out may be NULL. CONFMAN_INVALID: a limit of the
 * type. CONFMAN_UNKNOWN: a write whose answer is lost is not repeated, unless that is said.
 *
 * Reads any of the types. CONFMAN_NOT_FOUND: nothing was written, or it is deleted. */
CONFMAN_API enum confman_code confman_value_get(struct confman *c, const char *key,
                                                struct confman_value **out,
                                                struct confman_error *error);
/* For both kinds of counters; amount may be negative. id: NULL, or up to 128 visible ASCII
 * characters that name this operation on this key. One region counts an id once in 10 minutes, so
 * the call may be repeated there after CONFMAN_UNKNOWN. It repeats itself if the endpoints have no
 * ";". CONFMAN_CONFLICT (reason "region_bound"): this region's share is too small. */
CONFMAN_API enum confman_code confman_counter_add(struct confman *c, const char *key,
                                                  int64_t amount, const char *id,
                                                  struct confman_value **out,
                                                  struct confman_error *error);
/* Moves a part of this region's share of a bounded counter to another region. Otherwise alike. */
CONFMAN_API enum confman_code confman_counter_give(struct confman *c, const char *key,
                                                   int64_t amount, const char *region,
                                                   const char *id, struct confman_value **out,
                                                   struct confman_error *error);
/* An addition wins over a concurrent removal. Removing what is not there is no error. */
CONFMAN_API enum confman_code confman_set_add(struct confman *c, const char *key,
                                              const char *const *elements, size_t count,
                                              struct confman_value **out,
                                              struct confman_error *error);
CONFMAN_API enum confman_code confman_set_remove(struct confman *c, const char *key,
                                                 const char *const *elements, size_t count,
                                                 struct confman_value **out,
                                                 struct confman_error *error);
/* Writes a value in place of the siblings with these ids. CONFMAN_CONFLICT (reason
 * "region_sibling"): this region has a sibling that is not among them; read again. */
CONFMAN_API enum confman_code confman_sibling_write(struct confman *c, const char *key,
                                                    const char *json, const char *const *replaces,
                                                    size_t count, struct confman_value **out,
                                                    struct confman_error *error);
/* The key keeps the highest, or the lowest, of all numbers that are offered; they have up to 18
 * digits. These are repeated when their answer is lost. */
CONFMAN_API enum confman_code confman_max_offer(struct confman *c, const char *key, int64_t number,
                                                struct confman_value **out,
                                                struct confman_error *error);
CONFMAN_API enum confman_code confman_min_offer(struct confman *c, const char *key, int64_t number,
                                                struct confman_value **out,
                                                struct confman_error *error);

/* ---- leases, locks, elections ---- */

/* Each hangs on a lease, which the client's thread keeps alive (without one: confman_step, so call
 * it in time). When no server was reached for ttl_ms it ends, and what hangs on it goes; so each
 * tells for how many ms it is certainly still there. ttl_ms: in whole seconds; 0: 30000. All are to
 * be closed before the client, and not in on_change; that waits for a server up to the client's
 * time-out; NULL is fine. */

struct confman_lease;
/* Waits for a server. */
CONFMAN_API enum confman_code confman_lease_open(struct confman *c, int64_t ttl_ms,
                                                 struct confman_lease **out,
                                                 struct confman_error *error);
/* Keys that were written with it go. */
CONFMAN_FREE void confman_lease_close(struct confman_lease *lease);
CONFMAN_API int64_t confman_lease_id(const struct confman_lease *lease);
CONFMAN_API int64_t confman_lease_left_ms(struct confman_lease *lease); /* 0: it may have ended */

/* One holder at a time; those who wait get it in turn. etcd's clients take part. */
struct confman_lock;
/* Waits for up to wait_ms. CONFMAN_BUSY: others had it all the time. */
CONFMAN_API enum confman_code confman_lock_open(struct confman *c, const char *name, int64_t ttl_ms,
                                                int64_t wait_ms, struct confman_lock **out,
                                                struct confman_error *error);
CONFMAN_FREE void confman_lock_close(struct confman_lock *lock);
/* 0: others may have it. */
CONFMAN_API int64_t confman_lock_left_ms(struct confman_lock *lock);
/* A key that is there as long as the lock is held: a transaction with the condition that its
 * CONFMAN_KEY_VERSION is above 0 does nothing when the lock was lost. It is the lock's. */
CONFMAN_API const char *confman_lock_key(const struct confman_lock *lock);

/* This program stands for election as long as it is open; when it loses its office, again. */
struct confman_election;
/* Does not wait. value: what others are told of who leads, such as an address. */
CONFMAN_API enum confman_code confman_election_open(struct confman *c, const char *name,
                                                    const char *value, int64_t ttl_ms,
                                                    struct confman_election **out,
                                                    struct confman_error *error);
/* Resigns. */
CONFMAN_FREE void confman_election_close(struct confman_election *election);
/* Waits until it leads. CONFMAN_BUSY: somebody else does. */
CONFMAN_API enum confman_code confman_election_wait(struct confman_election *election,
                                                    int64_t timeout_ms,
                                                    struct confman_error *error);
/* For how long it certainly leads; 0: somebody else may. */
CONFMAN_API int64_t confman_election_left_ms(struct confman_election *election);
/* Who leads: one key, whose value is the winner's. CONFMAN_NOT_FOUND: nobody does. */
CONFMAN_API enum confman_code confman_leader(struct confman *c, const char *name,
                                             struct confman_result **out,
                                             struct confman_error *error);

/* ---- live copies ---- */

/* A live copy holds the configs below a prefix of one environment, inherited ones too, and the
 * environment's flags if wanted, always as they were at one revision. All copies of a client hang
 * on one stream of one connection. Reading one never waits and needs no server.
 *
 * It needs read permission on the prefix in the environment and its ancestors, for flags also on
 * the shared rules, and with resolve on what the configs refer to. After a reconnection it goes
 * back to an older revision only if a quorum confirms that, as after a restore.
 *
 * A client whose copy has resolve leaves a member that is sealed or has no quorum, unless it holds
 * a lease or has a write in flight. At a sealed member, the copy keeps its secrets until something
 * changes. If the server cannot send resolved views, the copy follows the whole environment and its
 * ancestors, needs permission to read them, and misses changes in other environments until its next
 * change.
 *
 * With resolve, flags and configs arrive together, so a slow external Vault can delay a flag's
 * change by up to ten seconds. */
struct confman_copy;

struct confman_copy_options {
    size_t size;             /* by CONFMAN_COPY_OPTIONS */
    const char *environment; /* NULL: as for confman_get */
    const char *prefix;      /* NULL: all */
    int configs;             /* not 0: configs are wanted */
    int flags;               /* not 0: flags are wanted */
    /* The last known good: a file that is written, at most once a second, when something has
     * changed, and read by confman_copy_open, so that a program may start while no server
     * answers. Whole or not at all, with a checksum, its owner's alone to read. Secrets are never
     * in it: after a start from the file, a config with a secret is unresolved. A change that the
     * program has reported a problem with is not written. NULL: CONFMAN_CACHE_FILE, with
     * ".flags" appended if only flags are wanted. "": none. Each copy needs its own file. */
    const char *cache_file;
    /* Called on the client's thread after each change: must not wait, nor call but what reads the
     * copy. */
    void (*on_change)(void *context, struct confman_copy *copy);
    void *context;
    /* Not 0: references in configs are resolved. A change of a config or secret that they refer
     * to is then a change of the copy. */
    int resolve;
    /* Not 0: the program says by confman_report what it runs. 0: what the copy has counts as run
     * when on_change has returned, unless confman_report was called in it. */
    int reports;
    /* Not 0: every new version of a secret that the configs refer to, or that `secrets` names, is
     * a change of the copy, and sets confman_copy_stagger. Needs resolve. While no server sends
     * such notifications, the copy is read again and counts as changed once a minute. */
    int follow_secrets;
    /* Secrets that the program reads by itself, as "NAMESPACE/PATH", ended by NULL: at most 100,
     * of 3,000 bytes together. The deliveries show the program as behind after one of them has
     * changed, until it reports a later revision. NULL: none. */
    const char *const *secrets;
    /* Not 0: cache_file is only read. The program writes it, from confman_copy_snapshot. */
    int cache_read_only;
};
#define CONFMAN_COPY_OPTIONS                                                                       \
    {                                                                                              \
        sizeof(struct confman_copy_options), NULL, NULL, 1, 0, NULL, NULL, NULL, 0, 0, 0, NULL, 0  \
    }

enum confman_state {
    CONFMAN_EMPTY = 0, /* nothing is known yet */
    CONFMAN_STALE = 1, /* of the cache file, or no server answers just now */
    CONFMAN_LIVE = 2   /* kept current by a server */
};

/* Does not wait. With a cache file that is whole the copy is CONFMAN_STALE at once; one that is
 * damaged, or of another environment or prefix, is passed over, and error (code CONFMAN_FILE)
 * says so though CONFMAN_OK is answered. */
CONFMAN_API enum confman_code confman_copy_open(struct confman *c,
                                                const struct confman_copy_options *options,
                                                struct confman_copy **out,
                                                struct confman_error *error);
/* Must not be called in on_change, which is not called any more when this has returned. NULL is
 * fine. */
CONFMAN_FREE void confman_copy_close(struct confman_copy *copy);

/* Waits until the copy is of that state or better. CONFMAN_UNAVAILABLE, or what the server
 * refuses: not in time. */
CONFMAN_API enum confman_code confman_copy_wait(struct confman_copy *copy, enum confman_state state,
                                                int64_t timeout_ms, struct confman_error *error);
CONFMAN_API enum confman_state confman_copy_state(struct confman_copy *copy);
/* Grows with each change that was taken in. */
CONFMAN_API int64_t confman_copy_changes(struct confman_copy *copy);
CONFMAN_API int64_t confman_copy_revision(struct confman_copy *copy);
/* Tells the servers what this program runs (/v1/deliveries): what the copy had at that revision,
 * or, with a problem (a sentence; beyond 512 bytes it is cut), that it could not use it and runs
 * what it ran before. Does not wait; told again after a broken connection. On any thread, also in
 * on_change. CONFMAN_MISUSE (no copy, no revision), CONFMAN_INVALID: an empty text, or no UTF-8. */
CONFMAN_API enum confman_code confman_report(struct confman_copy *copy, int64_t revision,
                                             const char *problem);
/* Like confman_report, for a revision that the program cannot apply without a restart. `what` names
 * what needs the restart, such as the keys. The program is listed as needs_restart until its next
 * report, and rollouts wait for it. The revision is not written to the cache file.
 * CONFMAN_MISUSE also if `what` is NULL. */
CONFMAN_API enum confman_code confman_report_restart(struct confman_copy *copy, int64_t revision,
                                                     const char *what);
/* Announces that this process shuts down in an orderly way, so that rollouts do not count it as
 * lost. Call it before closing the copy, and not if the process ends because of a failure. It
 * applies to all copies of the client; their later reports are not recorded. Waits up to timeout_ms
 * for a server's answer, and may be called again to wait longer. CONFMAN_UNAVAILABLE: no answer
 * yet.
 * CONFMAN_MISUSE: no copy, or called in on_change. */
CONFMAN_API enum confman_code confman_goodbye(struct confman_copy *copy, int64_t timeout_ms);
/* Like confman_goodbye, for a job that has finished its work with success. Rollouts never hold its
 * exit against the new values, however early it comes. */
CONFMAN_API enum confman_code confman_finish(struct confman_copy *copy, int64_t timeout_ms);
/* With follow_secrets: 0 to 999, the part of its own time window, in thousandths, that the program
 * should wait before it restarts with a new secret. Servers space these numbers evenly over the
 * instances of an application. */
CONFMAN_API int confman_copy_stagger(struct confman_copy *copy);
/* Returns the contents of a cache file for the copy as it is now, without secrets, in out->body;
 * for confman_answer_free. CONFMAN_UNAVAILABLE: the copy is CONFMAN_EMPTY. CONFMAN_INVALID: it has
 * more than 8 MiB. CONFMAN_MISUSE: called in on_change. */
CONFMAN_API enum confman_code confman_copy_snapshot(struct confman_copy *copy,
                                                    struct confman_answer **out,
                                                    struct confman_error *error);
/* For poll(2) and its like: readable after a change or a change of state, until it is read (8
 * bytes, eventfd(2)). It is the copy's: do not close it. */
CONFMAN_API int confman_copy_fd(struct confman_copy *copy);

/* The same as confman_get and confman_list of the copy. CONFMAN_NOT_FOUND; CONFMAN_UNAVAILABLE:
 * the copy is CONFMAN_EMPTY. If the references of a config cannot be resolved, confman_copy_get
 * returns CONFMAN_INVALID, and confman_copy_list gives the reason in its field unresolved. */
CONFMAN_API enum confman_code confman_copy_get(struct confman_copy *copy, const char *key,
                                               struct confman_config **out);
CONFMAN_API enum confman_code confman_copy_list(struct confman_copy *copy, const char *prefix,
                                                struct confman_list **out);

/* ---- flags, evaluated here ---- */

/* What is known of who asks; "targetingKey" is the one that splits go by. */
struct confman_attribute {
    const char *name;
    enum confman_type type; /* STRING: text; NUMBER: number; BOOLEAN: truth; JSON: text */
    const char *text;
    double number;
    int truth;
};

/* Why. */
struct confman_detail {
    char variant[64];
    char reason[24]; /* STATIC, DEFAULT, TARGETING_MATCH, SPLIT, DISABLED, ERROR */
    char error[32];  /* "", or OpenFeature's word: FLAG_NOT_FOUND, TYPE_MISMATCH... */
};

/* Each puts the flag's value into *out, or leaves there what the caller has put (its own default)
 * when the flag is disabled, missing (CONFMAN_NOT_FOUND), of another type (CONFMAN_TYPE), failed
 * (CONFMAN_INVALID), or the copy has no flags yet (CONFMAN_UNAVAILABLE). detail may be NULL.
 *
 * The server evaluates with the same code. Only CONFMAN_JSON attributes cause an allocation. With a
 * project's key, a flag whose prerequisite is outside the project fails with GENERAL. */
CONFMAN_API enum confman_code confman_flag_boolean(struct confman_copy *copy, const char *name,
                                                   const struct confman_attribute *attributes,
                                                   size_t count, int *out,
                                                   struct confman_detail *detail);
CONFMAN_API enum confman_code confman_flag_number(struct confman_copy *copy, const char *name,
                                                  const struct confman_attribute *attributes,
                                                  size_t count, double *out,
                                                  struct confman_detail *detail);
/* A string, or any other value as JSON text, of at most out_size bytes with its NUL;
 * CONFMAN_INVALID: it does not fit. */
CONFMAN_API enum confman_code confman_flag_string(struct confman_copy *copy, const char *name,
                                                  const struct confman_attribute *attributes,
                                                  size_t count, char *out, size_t out_size,
                                                  struct confman_detail *detail);
CONFMAN_API enum confman_code confman_flag_json(struct confman_copy *copy, const char *name,
                                                const struct confman_attribute *attributes,
                                                size_t count, char *out, size_t out_size,
                                                struct confman_detail *detail);

/* ---- outcomes, by which rollouts are judged ---- */

/* Counts an outcome for the rollouts of the copy's environment that watch this metric. Pass the
 * attributes with which flags are evaluated. With NULL, only rollouts of configs count it.
 *
 * It does not wait for a server. Sums without any attribute are sent every few seconds, and by
 * confman_copy_close, which waits for that for at most half of the client's time-out.
 *
 * CONFMAN_INVALID: the metric does not exist, the value is not finite or above 1e15 in size, a
 * rate's is not 0 or 1, or a flag's rollout needs a targetingKey. While the server refuses the
 * reports, its error is returned. Until it first answers, up to 1,000 outcomes are kept, and only
 * their size is checked. */
CONFMAN_API enum confman_code confman_track(struct confman_copy *copy, const char *metric,
                                            const struct confman_attribute *attributes,
                                            size_t count, double value,
                                            struct confman_error *error);

/* ---- services: this program as an instance of one ---- */

/* Registered as long as it is open. Heartbeats come from the client's thread (without one: from
 * confman_step, so call it in time); when they stay away for ttl_ms nobody is sent here any more.
 * Should a server not know it, it is registered again. */
struct confman_instance;

struct confman_instance_options {
    size_t size;          /* by CONFMAN_INSTANCE_OPTIONS */
    const char *service;  /* "web" */
    int port;             /* 0: none */
    const char *host;     /* an address or name that others reach; NULL: where the server sees us */
    const char *ns;       /* "default", or that of a project's application key */
    const char *id;       /* tells instances on one host apart; NULL: made of service, host, port */
    const char *zone;     /* where it runs */
    const char *tags;     /* "v2,blue" */
    const char *metadata; /* an object of texts, as JSON */
    int64_t ttl_ms;       /* in whole seconds: 30000 */
};
#define CONFMAN_INSTANCE_OPTIONS                                                                   \
    {                                                                                              \
        sizeof(struct confman_instance_options), NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, 0    \
    }

enum confman_health { CONFMAN_PASSING = 0, CONFMAN_WARNING = 1, CONFMAN_CRITICAL = 2 };

/* Does not wait: it is registered as soon as a server answers. CONFMAN_INVALID. */
CONFMAN_API enum confman_code confman_instance_open(struct confman *c,
                                                    const struct confman_instance_options *options,
                                                    struct confman_instance **out,
                                                    struct confman_error *error);
/* Deregisters it, and waits for that up to the client's time-out. To be called before the client is
 * closed, and not in on_change. NULL is fine. */
CONFMAN_FREE void confman_instance_close(struct confman_instance *instance);
/* Waits until it is registered. CONFMAN_UNAVAILABLE, or what the server refuses: not in time. */
CONFMAN_API enum confman_code confman_instance_wait(struct confman_instance *instance,
                                                    int64_t timeout_ms,
                                                    struct confman_error *error);
/* How it is from now on; told at once. Nobody is sent to a critical one. output: why, up to 4096
 * bytes, or NULL. On any thread. CONFMAN_MISUSE, CONFMAN_INVALID. */
CONFMAN_API enum confman_code confman_instance_health(struct confman_instance *instance,
                                                      enum confman_health health,
                                                      const char *output);

/* ---- services: calling others ---- */

/* A live copy of one service: which instances can be called, told by the servers as it changes.
 * For each call an instance is picked, called by the program's own means, and reported. Instances
 * that fail five times in a row are left out for 30 s, the second time for 60 s and so on, but
 * never more than half of them. All of it goes on while no server answers.
 *
 * An ejection lasts at most 5 minutes, and a service's only instance is never ejected. The caller's
 * zone gets 1.4 times its share of healthy instances, so it keeps all calls while 71% are healthy.
 * CONFMAN_HASH passes over an instance that has more than 1.25 times its share of the load.
 *
 * Of the service's mesh/traffic config, the library uses eject, retries.max,
 * retries.budget_percent, breaker.requests, zones, tls, pick: round, and the weighted split of the
 * last route. It never sees a request, so it ignores paths, headers, timeouts, mirrors and routes
 * to other services. */
struct confman_service;

enum confman_way {
    CONFMAN_LEAST = 0,   /* the less loaded of two, unless mesh/traffic says "round" */
    CONFMAN_ROUND = 1,   /* one after the other */
    CONFMAN_FASTEST = 2, /* of two the one that answers sooner, with the calls that it has */
    CONFMAN_HASH = 3     /* the same one for the same hash, unless it has more than its share */
};

struct confman_service_options {
    size_t size;         /* by CONFMAN_SERVICE_OPTIONS */
    const char *service; /* "payments" */
    const char *ns;      /* "default", or that of a project's application key */
    const char *tag;     /* only instances that have it; NULL: all */
    const char *zone;    /* where this program runs: instances there come first, others as far as
                             * too few of them can be called; NULL: all are alike */
    enum confman_way way;
    const char *cache_file; /* the last known good, as of confman_copy_options; NULL: none */
    int calls_max;          /* under way at once: as mesh/traffic says, or 1024 */
    int64_t mesh;           /* not 0: the program speaks mutual TLS to targets that have identity */
};
#define CONFMAN_SERVICE_OPTIONS                                                                    \
    {                                                                                              \
        sizeof(struct confman_service_options), NULL, NULL, NULL, NULL, CONFMAN_LEAST, NULL, 0, 0  \
    }

enum confman_outcome {
    CONFMAN_WELL = 0,
    CONFMAN_FAILED = 1, /* no connection, 5xx, too late */
    CONFMAN_QUIT = 2    /* the caller gave up: says nothing of the target */
};

struct confman_target {   /* good until it is reported */
    const char *address;  /* an IP */
    const char *identity; /* what its certificate must name; NULL: plain */
    int port;
    void *inside;
};

/* Does not wait. With a cache file that is whole its instances can be picked at once; else error
 * (code CONFMAN_FILE) says so though CONFMAN_OK is answered. CONFMAN_INVALID. */
CONFMAN_API enum confman_code confman_service_open(struct confman *c,
                                                   const struct confman_service_options *options,
                                                   struct confman_service **out,
                                                   struct confman_error *error);
/* When every target was reported and no thread picks any more; before the client is closed, and not
 * in on_change. NULL is fine. */
CONFMAN_FREE void confman_service_close(struct confman_service *s);
/* Waits until a server has told which instances there are. CONFMAN_UNAVAILABLE, or what the server
 * refuses: not in time. */
CONFMAN_API enum confman_code confman_service_wait(struct confman_service *s, int64_t timeout_ms,
                                                   struct confman_error *error);

/* Never waits. Each success wants one confman_done. hash: for CONFMAN_HASH. CONFMAN_NOT_FOUND: no
 * instance; CONFMAN_BUSY: the breaker is open, as calls_max are under way; CONFMAN_UNAVAILABLE:
 * nothing is known yet. */
CONFMAN_API enum confman_code confman_pick(struct confman_service *s, uint64_t hash,
                                           struct confman_target *out);
/* Reports *t as CONFMAN_FAILED and picks another one, if there is one. CONFMAN_BUSY: the budget is
 * spent: second tries are at most a fifth of the calls under way, or 3. Whatever it answers, *t was
 * reported; without CONFMAN_OK there is nothing in it. */
CONFMAN_API enum confman_code confman_pick_again(struct confman_service *s,
                                                 struct confman_target *t);
/* For a server in the mesh, with s open on its own service: whether mesh/callers lets a peer make
 * this request. peer: the URI in a certificate that was verified against the mesh's roots. method,
 * path: NULL for plain TCP. Asks no server. CONFMAN_OK, CONFMAN_DENIED; CONFMAN_UNAVAILABLE: the
 * rules are not known: not yet, or there is no mesh, or this client may not read them. */
CONFMAN_API enum confman_code confman_may_call(struct confman_service *s, const char *peer,
                                               const char *method, const char *path);
/* us: how long the call took; for CONFMAN_FASTEST. */
CONFMAN_FREE void confman_done(struct confman_service *s, const struct confman_target *t,
                               enum confman_outcome outcome, int64_t us);

#ifdef __cplusplus
}
#endif
