/* rest: the native door /v1, as pure translation: HTTP request -> struct request, reply -> HTTP
 * answer.
 *
 * Configs live in the one key space under "confman/config/<environment>/" + key, so an etcd client
 * may watch and read them too; ?environment= is "default" when it is not there. A config that an
 * environment does not have is looked for in its parent (core/config). A value is stored as its
 * bytes: a string without quotes, the others as JSON text; the type stands beside it
 * (enum kv_type). Keys written through the etcd door are KV_BYTES: shown as type "string" when they
 * are UTF-8, else as "bytes" in base64.
 *
 * Answers are JSON; errors are RFC 9457 problem+json with a stable "code" (base/err.def). Routes
 * stand in route.def, from which docs/reference/rest.md is made. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/http/http.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/catalog/catalog.h"
#include "core/delivery/delivery.h"
#include "core/flagset/flagset.h"
#include "core/account/account.h"
#include "core/config/config.h"
#include "core/machine/machine.h"
#include "core/secret/secret.h"
#include "core/timeline/timeline.h"
#include "core/watch/watch.h"

enum {
    REST_PAGE_DEFAULT = 100, /* items of GET /v1/config */
    REST_PAGE_MAX = 1000,
    REST_USER_ROLES_MAX = 64,                  /* that one PUT of a user names */
    REST_GRANTS_MAX = 256,                     /* ranges of keys that one PUT of a role comes to */
    REST_ACCOUNTS_MAX = 1000,                  /* service accounts that a list tells of */
    REST_KEY_TTL_MAX_S = 10 * 366 * 24 * 3600, /* of a service account's key, if it ends at all */
};

enum rest_route {
#define ROUTE(NAME, ...) ROUTE_##NAME,
#include "api/rest/route.def"
#undef ROUTE
    REST_ROUTES
};

/* Of users, roles, logins. */
enum access_verb {
    ACCESS_ME,
    ACCESS_LOGINS, /* how one may log in */
    ACCESS_LOGIN,
    ACCESS_LOGOUT,
    ACCESS_OIDC_START, /* a browser is sent to the issuer of logins, and comes back from it */
    ACCESS_OIDC_BACK,
    ACCESS_OIDC_CODE,   /* a program has come back, and brings the code */
    ACCESS_OIDC_DEVICE, /* one without a browser wants to log in, */
    ACCESS_OIDC_POLL,   /* and asks whether it may now */
    ACCESS_OIDC_OUT,    /* a browser signs out at the issuer, */
    ACCESS_OIDC_ENDS,   /* and the issuer tells that somebody has */
    ACCESS_USERS,
    ACCESS_USER,
    ACCESS_USER_SET,
    ACCESS_USER_PASSWORD,
    ACCESS_USER_OWN, /* the same, by who has the password of before */
    ACCESS_DELETE,
    ACCESS_ACCOUNTS,
    ACCESS_ACCOUNT,
    ACCESS_ACCOUNT_SET,
    ACCESS_ACCOUNT_KEY,  /* a new one */
    ACCESS_ACCOUNT_DROP, /* of a key */
    ACCESS_ACCOUNT_DELETE,
    ACCESS_ROLES,
    ACCESS_ROLE,
    ACCESS_ROLE_SET, /* it and what follows change a role */
    ACCESS_ROLE_GRANT,
    ACCESS_ROLE_REVOKE,
};

struct access_ask {
    enum access_verb verb;
    struct span name, password;
    struct span old;                         /* OWN: the password of before */
    struct span code, verifier, back, nonce; /* OIDC_CODE: what the program began with */
    bool cookie;                             /* LOGIN: the token comes as a cookie alone */
    struct auth_goal goal;                   /* the verbs that SET, GRANT, REVOKE: what shall be */
    /* of service accounts */
    bool disabled, rotates; /* rotates: the other keys end after grace_s */
    int64_t ttl_s, grace_s; /* ttl 0: the key does not end */
    struct span key_id;
    unsigned tries;                  /* the node's */
    char key[ACCOUNT_TOKEN_MAX + 1]; /* that the node made: told once */
    struct span token;               /* likewise, of a login by an issuer */
};

/* The cookie that a login of the page is kept in. */
#define REST_SESSION_COOKIE "confman_session"

/* What is looked for in the audit log. */
struct audit_ask {
    struct span prefix, user; /* of a key that was written; who asked for it, if has_user */
    struct span since, until; /* as the log has its times; "": from ever, till now */
    int64_t limit;
    bool has_user, as_lines;
};

/* ---- services: the node looks into the catalog and writes to it ---- */

enum service_verb {
    SERVICE_REGISTER,
    SERVICE_HEARTBEAT,
    SERVICE_DEREGISTER,
    SERVICE_MAINTAIN,
    SERVICE_NAMES, /* the verbs from here on read */
    SERVICE_INSTANCES,
    SERVICE_EXPLAIN, /* one service: why its instances are in or out */
    SERVICE_TARGETS, /* for Prometheus */
};
enum {
    SERVICE_TTL_S = 30,
    SERVICE_TTL_MAX_S = 86400,
    SERVICE_HOST_MAX = 253,  /* bytes */
    SERVICE_TAGS_MAX = 16,   /* that a query names */
    SERVICE_INTERVAL_S = 10, /* of checks that members make */
    SERVICE_TIMEOUT_S = 3,
};

struct service_ask {
    enum service_verb verb;
    struct span ns, name; /* as clients write them; name empty: all services */
    /* Of one instance: */
    struct span agent, id;        /* REGISTER: empty: the caller's; made of the others */
    struct catalog_record record; /* REGISTER */
    struct catalog_check check;   /* its heartbeat; ttl_ms 0: it has none */
    struct catalog_check *checks; /* that members make; with room for the heartbeat */
    size_t n_checks;
    bool has_ttl;
    enum catalog_status status; /* HEARTBEAT */
    struct span text;           /* HEARTBEAT: the output; MAINTAIN: the reason */
    bool on;                    /* MAINTAIN */
    /* Of what is looked for: */
    struct span region; /* "": this one, or the nearest where some pass; "*": all */
    bool any, counts;   /* whatever its health; NAMES: with counts */
    bool linearizable;  /* not without the leader's word */
    struct span tags[SERVICE_TAGS_MAX];
    size_t n_tags;
};

/* Changes of services in a transaction with configs and flags. */
struct service_change {
    struct service_ask *ask;
    struct span pointer; /* to it in the request */
    /* Of the node: */
    bool changes;       /* else all is so already */
    enum err err;       /* with detail: why it cannot be done */
    const char *detail; /* NULL: it can */
};
struct service_changes {
    struct service_change *items;
    size_t n;
    struct change_error faults[CHANGE_FAULTS_MAX]; /* of what was read */
    size_t n_faults;
};

struct catalog_regions;

/* What may be told. Names are as in keys; may_read NULL: all. */
struct service_view {
    const struct catalog *catalog;
    bool (*may_read)(void *context, struct span ns, struct span service);
    void *context;
    const struct catalog_regions *regions; /* NULL: there are no others */
};

/* One call: what was asked, and what rest_reply needs to know to answer. Lives in the call's
 * arena. */
struct flag_call;
struct change_set;
struct diff_call;
struct spring_ask;

struct rest_call {
    struct push_message *push; /* of REST_PUSH: what its query says; of REST_SAY, which has the
                                * stream in key: the message. Else NULL */
    struct delivery_query *deliveries; /* of REST_DELIVERIES. Else NULL */
    struct flag_call *flag;            /* of a route of flags; else NULL */
    struct change_set *change;   /* of one that changes several keys: see rest_change. Else NULL */
    struct diff_call *diff;      /* of a comparison; else NULL */
    struct trial *trial;         /* of a schema and a value that come with it; else NULL */
    struct spring_ask *spring;   /* of Spring's endpoint; else NULL */
    struct sink_query *changes;  /* of /v1/changes; else NULL */
    struct audit_ask *audit;     /* of the audit log, which the node looks into; else NULL */
    struct service_ask *service; /* of REST_SERVICES. Else NULL */
    struct mesh_rest_request *mesh;       /* of REST_MESH. Else NULL */
    struct batch_ask *batch;              /* of REST_BATCHES. Else NULL */
    struct rollout_rest_request *rollout; /* of REST_ROLLOUTS. Else NULL */
    struct span labels;              /* of X-Confman-Client (core/rollout); empty: there is none */
    struct timeline_query *timeline; /* of REST_TIMELINE. Else NULL */
    struct region_rest_request *regions; /* of REST_REGIONS. Else NULL */
    struct span token_region;            /* that a watch token names; "": none */
    int64_t confirm_deletions;           /* the caller allows so many deletions of shared keys */
    uint8_t consistency;                 /* enum consistency (api/rest/admin/region.h) */
    bool returns;                        /* a change of many steps is answered when it is stored */
    int64_t now_ms;                      /* filled in by the node: since 1970 */
    struct span ticket;     /* likewise: lets a browser hear of the flags that are answered */
    struct flagsets *flags; /* likewise */
    const struct config_callbacks *world; /* so is this */
    /* So are these, for rest_answer: it may defer a body up to that size, in that arena. */
    struct arena *outbound;
    size_t outbound_bytes_max;
    size_t answer_bytes_max; /* A body is refused as soon as it grows beyond this size. */
    bool resolves_all;       /* A list fails if one of its configs cannot be resolved (gRPC). */
    struct config_write_options consent;
    struct config_faults faults; /* of the body: detail tells the first */
    struct request asked;        /* rest_check: request, before it was guarded */
    struct kv_txn guards;        /* the compares that were added */
    unsigned tries;
    int format;                /* enum rest_format of an export */
    int form;                  /* enum rest_watch_form of server-sent events */
    int route;                 /* row of route.def; -1 for Vault's API */
    struct request request;    /* for the core; for REST_WATCH of type REQUEST_WATCH_ADD */
    struct access_ask *access; /* of users, roles, logins; else NULL */
    struct request *also;      /* of REST_WATCH: n_also more, those that are permitted */
    size_t n_also;
    struct secret_ask *secret; /* of secrets; request reads what it speaks of. Else NULL */
    struct span part;          /* the variable part of the path, still percent-encoded */
    struct span key;           /* the config's own key, decoded */
    struct span prefix;        /* of a list or watch */
    struct span environment;
    struct span chain[ENVIRONMENT_LEVELS_MAX]; /* of a list: what is looked through */
    size_t levels;
    bool own;     /* without what is inherited */
    bool stable;  /* stored values, whatever a rollout serves */
    bool resolve; /* references are */
    bool dry_run; /* of a write: what it would do */
    bool bounded; /* a read takes a state that is so old at most: */
    int64_t staleness_ms;
    int64_t revision;   /* to read at; 0: newest */
    struct span after;  /* of a list: the page before ended so */
    struct span why;    /* a config is changed: see change_log_of_version */
    struct span parent; /* PUT of an environment */
    int64_t limit;
    bool head;                                 /* HEAD: no body */
    bool writes;                               /* PUT */
    bool deletes;                              /* DELETE */
    bool create_only, must_exist, has_version; /* If-None-Match: *, If-Match: * and "N" */
    int64_t version;
    bool has_tag; /* GET with If-None-Match */
    struct span tag;
};

/* The one path that takes a larger body than others: a file to import. */
#define REST_LARGE_PATH "/v1/import"
enum { REST_LARGE_BYTES_MAX = BATCH_FILE_MAX };

/* Whether the path belongs to this door: "/v1" or below, OFREP's "/ofrep/v1", Prometheus', Spring's
 * "/spring/". */
bool rest_takes(struct span path);

/* ERR_NOT_FOUND, ERR_METHOD_NOT_ALLOWED, ERR_BAD_REQUEST (bad escape, number, header),
 * ERR_NOT_BUILT, ERR_BODY_NOT_JSON, ERR_MEDIA_TYPE; then *detail (may be NULL) says what and
 * where, for people. The preconditions become compares of a transaction, so they hold at the
 * moment of the write. */
enum err rest_call(const struct http_request *http, struct arena *arena, struct rest_call *out,
                   const char **detail) MUST_CHECK;

/* Whether rest_call may read this request on any thread, and whether that pays: the routes that
 * programs ask at high rates. */
bool rest_is_frequent(struct span path);

/* True if the response is a stream of events. `call` may be NULL. */
bool rest_streams_events(const struct rest_call *call);

/* What depends on the state: from which environment a config is read, what else must hold. To be
 * asked before the core is, and once more if the call had to wait for a read index: the request is
 * then for the state as it is. ERR_CYCLE, ERR_ENVIRONMENTS; *detail as of rest_call. */
enum err rest_plan(struct rest_call *call, const struct kv *kv, struct arena *arena,
                   const char **detail) MUST_CHECK;

/* What is about to be proposed: checks it, and adds guards to it. False: it must not be, and why
 * is the answer. */
bool rest_check(struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *refusal);
/* Whether the reply says no because what rest_check looked at has changed, and nothing else: the
 * request is then as it was asked, to be planned, checked and proposed anew. */
bool rest_again(struct rest_call *call, const struct kv *kv, const struct reply *reply);

/* Of a call that has `change`, when what its request read is there (the state is new enough, and
 * who asks may read it), and once more each time its transaction found another state: either
 * *writes, and call->request is what to write now, or *out is the answer; or neither:
 * change->large, and it takes steps (node/rest/large.c). */
void rest_change(struct rest_call *call, const struct kv *kv, struct arena *arena,
                 struct http_answer *out, bool *writes);
/* Of an import that is large: the file, as items of the change, in the arena; looks at no state,
 * and takes long: for another thread. ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE, ERR_BAD_REQUEST; what
 * is wrong with names and values are faults of the change. */
enum err rest_import_read(const struct rest_call *call, struct span file, struct arena *arena,
                          const char **detail) MUST_CHECK;
/* What became of a change that is not to be written (core/config), or would be. */
void rest_outcome(const struct outcome *o, const struct kv *kv, struct arena *arena,
                  struct http_answer *out);

/* ---- batches ---- */

struct batch_ask {
    enum { BATCHES_LIST, BATCHES_GET, BATCHES_RESUME } verb;
    int64_t id, before, limit;
};
/* One, or a list of them. */
void rest_batches(const struct batch *items, size_t n, bool list, const struct kv *kv,
                  struct arena *arena, struct http_answer *out);

/* The answer to it when it was written. */
void rest_changed(const struct rest_call *call, const struct kv *kv, const struct reply *reply,
                  struct arena *arena, struct http_answer *out);

/* The answer to REST_FIGURES, series by series; NAN: nothing is known. */
struct rest_figures;
struct rest_figures *rest_figures_begin(uint64_t member, int64_t step_ms, int64_t until_ms,
                                        struct arena *arena);
void rest_figures_add(struct rest_figures *f, const char *name, const double *values, size_t n);
void rest_figures_end(struct rest_figures *f, struct http_answer *out);

/* What was found for REST_TIMELINE, once all was looked at. */
void rest_timeline(const struct timeline_query *ask, struct timeline *t, struct arena *arena,
                   struct http_answer *out);

/* Lines of the audit log, newest first, each with its newline; more: than are told, and last is the
 * time of the last one. */
void rest_audit(const struct audit_ask *ask, struct span lines, bool more, struct span last,
                struct span member, struct arena *arena, struct http_answer *out);

/* ---- an export, page by page: what is more than one page is sent as it is made ---- */

struct rest_export;
/* Whether that is the reply to one, and there is more. */
bool rest_export_long(const struct rest_call *call, const struct reply *reply, struct arena *arena);
struct span rest_export_type(const struct rest_call *call); /* of its content */
/* As of the revision, unless the call asks for another. In the arena; changes the call. */
struct rest_export *rest_export_open(struct rest_call *call, int64_t revision, struct arena *arena);
void rest_export_close(struct rest_export *x);
/* Appends a page to out; *over: that was the last. What cannot be written is told before anything
 * is: ERR_CONFLICT. Also ERR_COMPACTED. */
enum err rest_export_step(struct rest_export *x, const struct kv *kv, struct arena *arena,
                          struct buf *out, bool *over) MUST_CHECK;
const char *rest_export_detail(const struct rest_export *x); /* of an error; or NULL */

/* Whether what is read leaves as a file of many configs: of which environment and prefix. */
bool rest_exports(const struct rest_call *call, struct span *environment, struct span *prefix);

/* Whether author may be written beside a config. ERR_AUTHOR_LONG. */
enum err rest_author(const struct rest_call *call, struct span author) MUST_CHECK;

/* The answer to a unary call. */
void rest_answer(const struct rest_call *call, const struct kv *kv, const struct reply *reply,
                 struct arena *arena, struct http_answer *out);

/* ---- the values of all flags of an environment (OFREP), bit by bit ----
 *
 * Head, each flag in its order, tail: together they are the body. */
enum { REST_VALUES_MAX = 16 << 20 }; /* bytes of it */
/* False: the call asks something else. */
bool rest_values_asked(const struct rest_call *call, struct span *environment,
                       const struct fval **context);
void rest_values_head(struct buf *out);
void rest_value(struct flagset *set, size_t i, struct flag_context *context, struct buf *out);
void rest_values_tail(struct span environment, struct buf *out);
/* body: empty when there is more than may be told; the answer points into it. */
void rest_values_answer(const struct rest_call *call, struct span body, struct arena *arena,
                        struct http_answer *out);

/* What rest_call refused: with all that is wrong with the body. */
void rest_refusal(const struct rest_call *call, enum err e, const char *detail, struct arena *arena,
                  struct http_answer *out);

/* What the core is asked for a secret_ask: whether it may be, and for what it rests on. */
void rest_secret_request(const struct secret_ask *a, struct arena *arena, struct request *out);

/* Whether the newest version of the secret that is asked for may go; false: others refer to it, and
 * they are the answer. */
bool rest_secret_free(const struct rest_call *call, struct arena *arena, struct http_answer *out);

/* The answer to one of secrets that went well. What it wrote the data to is wiped, but the body. */
void rest_secret(const struct secret_answer *a, struct arena *arena, struct http_answer *out);

/* A registration is whole when it is known which host it comes from. What is wrong with it, or
 * NULL. */
const char *rest_service_from(struct service_ask *ask, struct span agent, struct arena *arena);
/* "NS/SERVICE/AGENT/ID": the instance's ID in this door. */
struct span rest_service_id(const struct service_ask *ask, struct arena *arena);
/* The answer to what was registered, and to what looks into the catalog. */
void rest_service_registered(const struct service_ask *ask, struct arena *arena,
                             struct http_answer *out);
void rest_services(const struct service_ask *ask, const struct service_view *view,
                   struct arena *arena, struct http_answer *out);

/* What was told of a service last: the node keeps it for the next time. */
struct service_line {
    struct span agent, id;
    uint64_t hash;
};
struct service_told {
    struct service_line *items;
    size_t n;
    uint64_t region; /* a hash of the name of the region whose instances they are */
    uint64_t out;    /* a hash of how many cannot be called, by zone */
};
struct service_topic {
    struct span ns, service;               /* as clients write them */
    const struct catalog_regions *regions; /* to fail over to; may be NULL */
};
/* Appends what has changed since `before` (NULL: all there is), behind rest_push_head; *now, in
 * arena, is for the next time. False: nothing. */
bool rest_push_service(const struct catalog *c, const struct service_topic *t, int64_t revision,
                       const struct service_told *before, struct arena *scratch,
                       struct arena *arena, struct service_told *now, struct buf *out);

/* What the node knows for an answer about users, roles and logins. */
struct access_facts {
    const struct auth *auth;
    struct span author;                 /* who asks; "" nobody is proven */
    struct span token;                  /* of a login */
    int64_t ttl_ms;                     /* of a token */
    bool secure;                        /* the connection is TLS */
    struct span issuer, client, scopes; /* of logins by OpenID Connect; issuer empty: none */
    struct span login_url;              /* where they begin; empty: not known yet */
    struct span logout_url;             /* LOGOUT: where the issuer signs out; empty: nowhere */
    bool device;                        /* programs without a browser may log in, too */
};

/* Adds the headers that keep a session with the browser; an empty token ends it. */
void rest_cookies(struct span token, bool secure, struct arena *arena, struct http_answer *out);

/* The answer to one of call->access that went well. */
void rest_access(const struct rest_call *call, const struct access_facts *f, struct arena *arena,
                 struct http_answer *out);
/* The same for a list of service accounts, or one. */
void rest_accounts(const struct rest_call *call, const struct kv_range_result *found,
                   const struct auth *auth, struct arena *arena, struct http_answer *out);

/* ---- watch: the same events as text/event-stream or as WebSocket text messages ---- */

/* ?revision=N: the client has seen N, so events begin behind it; Last-Event-ID likewise and
 * stronger. */
/* REST_REFETCH: OFREP's, which say only that something changed. */
enum rest_watch_form { REST_SSE, REST_WEBSOCKET, REST_REFETCH };

/* Calls emit once for each event's text (an SSE block, or one WebSocket message). */
void rest_watch_events(const struct kv *kv, const struct watch_batch *batch,
                       enum rest_watch_form form, struct arena *arena,
                       void (*emit)(void *context, struct span text), void *context);

/* The first thing on a stream: from which revision on it tells. */
struct span rest_watch_ready(int64_t revision, enum rest_watch_form form, struct arena *arena);

/* progress: nothing new up to revision; compacted: what was asked for is gone, the stream ends. */
struct span rest_watch_progress(int64_t revision, enum rest_watch_form form, struct arena *arena);
struct span rest_watch_compacted(int64_t compact_revision, enum rest_watch_form form,
                                 struct arena *arena);
/* denied: who watches may not read it any more; the stream ends. */
struct span rest_watch_denied(int64_t revision, enum rest_watch_form form, struct arena *arena);

/* ---- push: what is said on /v1/subscribe; push.def has every message ---- */

enum push_ask {
#define ASK(NAME, name, members, text) PUSH_##NAME,
#define TELL(NAME, name, members, text)
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
    PUSH_ASKS
};

enum push_tell {
#define ASK(NAME, name, members, text)
#define TELL(NAME, name, members, text) PUSH_##NAME,
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
    PUSH_TELLS
};

enum push_topic { PUSH_OF_CONFIGS, PUSH_OF_DRAFTS, PUSH_OF_DELIVERIES, PUSH_OF_SERVICES };

struct push_message {
    enum push_ask ask;
    bool has_id, has_revision, has_runs, own;
    uint8_t topic; /* enum push_topic */
    uint8_t kind;  /* enum delivery_kind */
    bool has_text; /* of PUSH_OF_DELIVERIES: kind and text were given, else it is of all */
    int64_t id, revision, runs;
    struct span environment, text;        /* of SUBSCRIBE */
    struct span client, instance, labels; /* of HELLO; labels: JSON */
    bool waves, fresh, has_reads;         /* of HELLO; of SUBSCRIBE: see push.def */
    struct span reads;
    struct span error;       /* of ACK */
    struct span region;      /* that revision belongs to; "": not said */
    struct span service, ns; /* of PUSH_OF_SERVICES */
};

/* One text of a client. ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE, ERR_BAD_REQUEST; *detail (may be
 * NULL) says what and where. Spans stand in the arena. */
enum err rest_push_read(struct span text, struct arena *arena, struct push_message *out,
                        const char **detail) MUST_CHECK;

struct push_range {
    struct span key, end; /* as in struct watch_spec */
};
enum { PUSH_RANGES_MAX = 2 * DELIVERY_LEVELS_MAX + 1 };

/* The environments that a scope looks through as of a revision (0: now), own one first, into
 * DELIVERY_LEVELS_MAX places; how many. */
size_t rest_push_levels(const struct kv *kv, const struct delivery_scope *s, int64_t revision,
                        struct arena *arena, struct span *out);
/* The ranges of its levels, into PUSH_RANGES_MAX places; how many. */
size_t rest_push_ranges(const struct delivery_scope *s, struct arena *arena,
                        struct push_range *out);
/* One that has all of these, and more. */
struct push_range rest_push_whole(const struct delivery_scope *s);
/* Where it stands what environments inherit. */
struct push_range rest_push_environments(void);
bool rest_push_of_environments(struct span key);

/* Appends what some changes, all of one revision, mean for a scope; false: nothing. What stands
 * before it is the subscriber's own: rest_push_head. */
bool rest_push_changes(const struct kv *kv, const struct delivery_scope *s,
                       const struct kv_change *const *changes, size_t n, struct arena *arena,
                       struct buf *out);
void rest_push_head(enum push_tell tell, int64_t id, struct buf *out);

/* Where to go on, and when. */
struct push_place {
    int64_t reconnect_ms;
    const struct span *endpoints;
    size_t n;
};
const char *rest_push_name(enum push_tell tell); /* "changes" */
/* Those that have at most an id and a revision; NULL: without. So below. */
void rest_push_tell(enum push_tell tell, const int64_t *id, const int64_t *revision,
                    struct buf *out);
/* ERROR, DENIED. */
void rest_push_refused(enum push_tell tell, const int64_t *id, enum err e, const char *detail,
                       struct buf *out);
/* stream: of server-sent events; NULL of a WebSocket. labels: that the registry adds. */
void rest_push_welcome(int64_t revision, uint64_t member, const char *stream, int64_t ping_ms,
                       struct span labels, const struct push_place *p, struct buf *out);
void rest_push_goodbye(const struct push_place *p, struct buf *out);

/* The answer of /v1/deliveries, from what members said; those that did not are named. */
struct rest_delivery_member {
    uint64_t id;
    struct span name;
    bool answered;
};
void rest_deliveries(const struct delivery_page *page, const struct rest_delivery_member *members,
                     size_t n, int64_t revision, struct arena *arena, struct http_answer *out);
/* What DELIVERIES tells behind rest_push_head. */
void rest_push_deliveries(const struct delivery_page *page,
                          const struct rest_delivery_member *members, size_t n, int64_t revision,
                          struct buf *out);
/* The range that who asks of deliveries must be allowed to read. */
struct push_range rest_push_delivered(const struct delivery_query *q, struct arena *arena);
/* The query of a subscription to them. */
void rest_push_query(const struct push_message *m, struct delivery_query *out);

/* RFC 3339, or milliseconds since 1970. */
bool moment_read(struct span s, int64_t *ms);
