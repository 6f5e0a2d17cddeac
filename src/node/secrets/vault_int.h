/* vault_int: what the files of the door for Vault's clients share.
 *
 * A request is served in passes, one for each run of the pipeline (node/serve/pipeline.h). A pass
 * checks the caller's token and policies, and runs the route's handler on the current state. The
 * handler fills in an answer, and a transaction if it writes; the answer is sent once that is
 * applied. When a compare fails, or the handler waited for a step or a job, the next pass starts
 * over. JSON values live for one pass, everything in the arena as long as the call.
 *
 * Functions that return bool return false when the pass has to end: it has failed, or it waits. */
#pragma once
#include "api/vault/vault.h"
#include "core/policy/policy.h"
#include "io/crypto/crypto.h"
#include "node/secrets/secret_int.h"

enum {
    VAULT_LEVEL = 8, /* of mounts, policies and the extended forms of tokens, roles and keys */
    VAULT_LIST_MAX = 100000,         /* names in one answer */
    VAULT_RECORD_MAX = 256 << 10,    /* bytes of a role, a mount or a config */
    VAULT_JOBS_MAX = 1000,           /* that wait for a thread */
    VAULT_SECRET_IDS_MAX = 10000,    /* of one AppRole */
    VAULT_CACHE_BYTES_MAX = 4 << 20, /* of texts whose parsed form is kept */
};

#define VAULT_RECORDS "confman/vault/"
#define VAULT_SECRET_IDS VAULT_RECORDS "secret-id/"

/* Separate threads, so that neither a slow server nor a new RSA key holds up signatures. */
enum vault_lane { VAULT_LANE_CRYPTO, VAULT_LANE_SLOW, VAULT_LANE_NETWORK, VAULT_LANES };
enum { VAULT_LANE_THREADS = 4 }; /* at most; each starts when the others are busy */

struct vault_state {
    json_t *records, *policies; /* parsed forms, by their text */
    size_t cached_bytes;
    json_t *allowances; /* encryptions that this member has reserved, by transit key */
    json_t *key_sets;   /* of issuers of JWTs, by mount */
    struct vault_thread {
        struct worker *worker;
        size_t jobs;
    } threads[VAULT_LANES][VAULT_LANE_THREADS];
    atomic_bool stop;
    struct buf swept; /* where the search for expired secret IDs goes on */
};

struct vault_mount {
    enum vault_engine engine;
    const char *path;  /* without a final slash; of auth methods with "auth/" */
    const char *store; /* names its data, also after a move; of KV, the namespace */
    const char *type;
    json_t *record; /* NULL: it is built in, and was never enabled or tuned */
};

/* Somebody who asks, or a token that is asked about. */
struct vault_holder {
    struct bearer_token token;
    struct span key;  /* of the stored token; empty: proven in another way */
    struct span text; /* empty: known by its accessor only */
};

struct vault_work {
    struct call_request pipeline;
    struct call_resource resource; /* Only selects rate limits, and is named in the audit log. */
    struct call *call;
    struct node *node;
    struct arena *arena;
    struct vault_request request;
    struct rest_call rest;
    struct vault_holder caller;
    struct bearer_origin origin; /* of a caller without a Vault token who creates one */
    enum err unproven;           /* why caller is nobody */
    bool judged, used;
    bool begun; /* It was authorized and has written a step, so the verdict holds to the end. */
    bool by_policy, sudo; /* the verdict; both hold for root */
    bool delegated;
    bool *stepped; /* set when the write under way is applied; NULL: that write is the last */
    bool step_done;
    struct http_answer answer; /* sent when the last write is applied */
    const char *new_token;     /* in the answer; its final 0 becomes its place in the log */
    const char *wrapped_accessor;
    struct vault_reservation { /* of encryptions, being written */
        const char *key;
        int64_t count;
        bool written;
    } reservation;
    void *state;            /* the handler's own, from pass to pass */
    struct span scan_from;  /* where a walk over all tokens resumes */
    struct span job_result; /* data is NULL until a job is done */

    /* of one pass */
    struct vault_mount mount;
    const struct vault_route *route;
    struct vault_names names;
    const char *key;           /* of what the path names: a secret, a role, a transit key */
    json_t *pool, *given, *in; /* given: the parameters as they came; in: in canonical form */
    struct txn *txn;
    struct vault_answer out;
    bool waits;
    enum err err;
    int err_status;
    const char *detail;
};

#define VAULT(NAME, methods, engine, path, access, handler, fields)                                \
    bool vault_on_##handler(struct vault_work *w);
#include "api/vault/path.def"
#undef VAULT

#define VAULT_TEXT(w, ...) vault_format((w)->arena, __VA_ARGS__)
#define VAULT_FAIL(w, status, ...) (vault_fail(w, status, VAULT_TEXT(w, __VA_ARGS__)), false)
#define VAULT_BAD(w, ...) VAULT_FAIL(w, 400, __VA_ARGS__)

/* ---- vault.c: passes ---- */

void vault_fail(struct vault_work *w, int status, const char *text); /* unless the pass waits */
bool vault_check(struct vault_work *w, enum err e);                  /* fails unless it is ERR_OK */
bool vault_absent(struct vault_work *w);                             /* fails with an empty 404 */
bool vault_level(struct vault_work *w);                              /* fails below VAULT_LEVEL */
void vault_warn(struct vault_work *w, const char *text);
json_t *vault_own(struct vault_work *w, json_t *value); /* is released when the pass ends */
bool vault_data(struct vault_work *w, json_t *data);    /* the answer; takes it */
bool vault_keys(struct vault_work *w, json_t *names);   /* the answer to a LIST */
/* Writes w->txn now; another pass follows. *done (may be NULL) is set if it was applied. */
bool vault_step(struct vault_work *w, bool *done);
bool vault_root_ready(struct vault_work *w); /* the root key exists, and this member has it */
void vault_pass(struct vault_work *w, bool (*handler)(struct vault_work *w));

/* ---- vault_job.c ---- */

/* run is called on a thread, with arguments that live in the arena. What it appends is
 * w->job_result in the next pass. */
bool vault_job(struct vault_work *w, enum vault_lane lane,
               void (*run)(void *arguments, struct buf *out), void *arguments);
bool vault_yield(struct vault_work *w); /* lets other requests run before the next pass */
struct vault_state *vault_state(struct node *n);
void vault_close(struct node *n);

/* ---- vault_store.c: records, and texts for them ---- */

int64_t vault_now_ms(const struct vault_work *w);
bool vault_is_current(const struct vault_work *w); /* VAULT_LEVEL is in force */
const struct kv_version *vault_stored(struct vault_work *w, const char *key);
int64_t vault_count(struct vault_work *w, const char *prefix);
/* NULL: absent, or unreadable, which fails. It is shared: change a vault_copy of it. */
json_t *vault_record(struct vault_work *w, const char *key);
json_t *vault_copy(struct vault_work *w, json_t *record);    /* of NULL, an empty object */
json_t *vault_parse(struct vault_work *w, struct span text); /* NULL: it is not JSON */
json_t *vault_cached(struct vault_work *w, json_t *cache, struct span text,
                     json_t *(*read)(struct span text, char *why));
struct span vault_dump(struct vault_work *w, json_t *value);
/* These apply only if the key has not changed meanwhile. */
void vault_guard(struct vault_work *w, const char *key);
void vault_put(struct vault_work *w, const char *key, struct span value);
bool vault_save(struct vault_work *w, const char *key, json_t *record);
void vault_remove(struct vault_work *w, const char *key);
void vault_remove_all(struct vault_work *w, const char *prefix);
/* What stands directly below a prefix, with a final slash where there is more; deep: all keys. */
json_t *vault_names(struct vault_work *w, const char *prefix, bool deep);
/* The key of a record of the request's mount. */
const char *vault_key_of(struct vault_work *w, const char *kind, const char *name);
/* Serves GET, LIST and DELETE of w->key. Of POST it returns the changed record, to be checked and
 * saved; else NULL. */
json_t *vault_edit(struct vault_work *w, const char *shown_fields);
bool vault_name_good(struct vault_work *w, const char *name);

const char *vault_hex(struct vault_work *w, struct span bytes);
struct span vault_unhex(struct vault_work *w, struct span hex);
const char *vault_hash(struct vault_work *w, const char *text); /* SHA-256, in hexadecimal */
const char *vault_base64(struct vault_work *w, struct span bytes, bool url);
/* Returns NULL, or what is wrong. */
const char *vault_unbase64(struct vault_work *w, const char *text, struct span *out);
struct span vault_random(struct vault_work *w, size_t bytes);
const char *vault_uuid(struct vault_work *w, const char *hex); /* NULL: a random one */
const char *vault_time(struct vault_work *w, int64_t ms);
struct span vault_join(struct vault_work *w, json_t *list); /* with commas */
json_t *vault_split(struct vault_work *w, struct span list);

/* ---- vault_mount.c ---- */

/* The mount that a path lies in; returns the rest of the path. */
const char *vault_mount_find(struct vault_work *w, const char *path, struct vault_mount *out);
bool vault_mount_exists(struct vault_work *w, const struct vault_mount *m);
/* The write applies only if the mount was not disabled meanwhile. */
void vault_mount_guard(struct vault_work *w, const struct vault_mount *m);
int64_t vault_mount_ttl_s(const struct vault_mount *m, bool max);
const char *vault_mount_accessor(struct vault_work *w, const struct vault_mount *m);
/* The prefix of its secrets, transit keys, or roles. */
const char *vault_mount_prefix(struct vault_work *w, const struct vault_mount *m);

/* ---- vault_access.c: who asks, and what policies and roles allow ---- */

bool vault_admit(struct vault_work *w); /* the caller is valid here, and one use is counted */
bool vault_judge(struct vault_work *w, json_t *given);
const char *vault_subject(struct vault_work *w, const struct vault_mount *m,
                          const struct vault_route *r, const char *name);
/* From now on the audit log and the authors of keys name the holder of this token. */
void vault_name_caller(struct vault_work *w, const struct bearer_token *t);
bool vault_is_root(struct vault_work *w, const struct bearer_token *t);
json_t *vault_policies_of(struct vault_work *w, const struct bearer_token *t);
/* Whether the caller's roles allow it for a key, or, with a final slash, for all below it. */
bool vault_roles_allow(struct vault_work *w, const struct bearer_token *t, const char *key,
                       bool writes);
bool vault_may_see(struct vault_work *w, const struct vault_mount *m);
const char *vault_address(struct vault_work *w); /* of the caller */
const char *vault_entity(struct vault_work *w, const struct bearer_token *t);

/* ---- vault_policy.c ---- */

json_t *vault_policy(struct vault_work *w, const char *name); /* its rules; NULL: there is none */
size_t vault_policy_size(struct vault_work *w, const char *name); /* of its text, in bytes */
/* Whether this name, on a token with policies, stands for the role of that name. */
bool vault_name_means_role(struct vault_work *w, const char *name);

/* ---- vault_token.c, vault_grant.c ---- */

/* False: there is no such token, or it has ended. That is no failure. */
bool vault_token_find(struct vault_work *w, struct span text, struct vault_holder *out);
bool vault_accessor_find(struct vault_work *w, const char *accessor, struct vault_holder *out);
struct span vault_token_key(struct vault_work *w, struct span text);
void vault_token_put(struct vault_work *w, struct span key, const struct bearer_token *t);
void vault_token_remove(struct vault_work *w, struct span key);
/* Sets when it expires, and warns if that is sooner than wanted. */
void vault_token_extend(struct vault_work *w, struct bearer_token *t, int64_t wanted_ms);
void vault_token_tell(struct vault_work *w, const struct vault_holder *h); /* as "auth" */
/* Gives h->token its key, its accessor and, unless it has one, its text; and writes it. */
bool vault_token_store(struct vault_work *w, struct vault_holder *h);

struct vault_login {
    json_t *role; /* with VAULT_TOKEN_FIELDS */
    const char *role_key;
    json_t *meta;
    const char *alias;   /* who it is, to this auth method */
    const char *display; /* the same for people, or NULL */
    const char *user;    /* not NULL: the token has the roles of this user, instead of policies */
    json_t *networks;    /* instead of the role's */
    bool by_password;    /* the token ends when that user's password changes */
};
bool vault_login(struct vault_work *w, const struct vault_login *l);
bool vault_globs(json_t *patterns, const char *text);     /* one of them matches */
bool vault_role_good(struct vault_work *w, json_t *role); /* its VAULT_TOKEN_FIELDS agree */

/* ---- others ---- */

bool vault_wrap_answer(struct vault_work *w); /* replaces w->answer by a wrapping token */
void vault_secret_ids_sweep(struct node *n);
bool vault_was_imported(struct node *n, const struct secret_ask *a); /* the secret of a */
/* Hands the request to secret.c, which ends it with one of the two functions below. */
bool vault_delegate(struct vault_work *w, struct secret_ask *ask);
void vault_secret_answered(struct call *call, struct secret_answer *a);
void vault_secret_refused(struct call *call, enum err e, const char *detail);
bool vault_tell_seal(struct vault_work *w, const struct secret_answer *a);
