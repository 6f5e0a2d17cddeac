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
 * stand in route.def, and spec/ describes them for OpenAPI and docs/reference/rest.md. Each
 * subfolder has the headers for its own routes. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/http/http.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/flagset/flagset.h"
#include "core/config/config.h"
#include "core/machine/machine.h"

enum {
    REST_PAGE_DEFAULT = 100, /* items of GET /v1/config */
    REST_PAGE_MAX = 1000,
};

enum rest_route {
#define ROUTE(NAME, ...) ROUTE_##NAME,
#include "api/rest/route.def"
#undef ROUTE
    REST_ROUTES
};

/* The caller whose permissions a list was filtered by. */
struct rest_filter {
    const struct auth *auth;
    struct span user;
};

/* One call: what was asked, and what rest_reply needs to know to answer. Lives in the call's
 * arena. */
struct rest_call {
    /* The parsed request of a route that has a struct of its own. The others are NULL. */
    struct access_request *access;
    struct change_set *change; /* a change of several keys; see rest_prepare_change */
    struct flag_call *flag;
    const struct jdoc *flag_switch; /* the change of ROUTE_TXN that switches a flag */
    struct mesh_rest_request *mesh;
    struct push_message *push; /* the query of ROUTE_SUBSCRIBE, or the message of ROUTE_SAY */
    struct rollout_rest_request *rollout;
    struct secret_ask *secret;
    struct service_request *service;
    struct trial *trial; /* a schema and a value to test against it */
    struct directory_options *apply;
    struct audit_query *audit;
    struct can_i_query *can_i;
    struct database_request *database;
    struct delivery_query *deliveries;
    struct diff_call *diff;
    struct directory_request *directory;
    struct document_request *document;
    struct enroll_request *enroll;
    struct flag_report *flag_report;
    struct outcome_report *outcomes;
    struct own_environment_request *own_environment;
    struct issuer *issuer;
    struct target_request *target;
    struct lock_request *lock;
    struct metric_request *metric;
    struct pki_rest_request *pki;
    struct project_request *project;
    struct region_rest_request *regions;
    struct search_query *search;
    struct settings_request *settings;
    struct share_request *share;
    struct sink_query *changes;
    struct spring_ask *spring;
    struct timeline_query *timeline;

    struct lock_fence *fence; /* The write needs this holder of a lock; usually NULL. */
    /* NULL unless rest_convert_to_paged_response has to change the response */
    const struct rest_page *page;

    bool filterable; /* A list that is filtered, not refused, if only a part is readable. */
    const struct rest_filter *filter; /* Set by the node if it has filtered the list, else NULL. */
    struct span labels;               /* of X-Confman-Client (core/rollout); empty: there is none */
    struct span token_region;         /* that a watch token names; "": none */
    int64_t confirm_deletions;        /* the caller allows so many deletions of shared keys */
    uint8_t consistency;              /* enum consistency (api/rest/admin/region.h) */
    int64_t now_ms;                   /* filled in by the node: since 1970 */
    struct span ticket;          /* likewise: lets a browser hear of the flags that are answered */
    struct flagsets *flags;      /* likewise */
    struct span override_region; /* likewise: set if flags are switched off in this region only */
    bool home_was_silent;        /* the home got that request first, and may have applied it */
    const struct config_callbacks *world; /* so is this */
    /* So are these, for rest_encode_response: it may defer a body up to that size, in that
     * arena. */
    struct arena *outbound;
    size_t outbound_bytes_max;
    size_t answer_bytes_max; /* A body is refused as soon as it grows beyond this size. */
    bool resolves_all;       /* A list fails if one of its configs cannot be resolved (gRPC). */
    struct config_write_options consent;
    struct config_errors faults; /* of the body: detail tells the first */
    struct request asked;        /* rest_check: request, before it was guarded */
    struct kv_txn guards;        /* the compares that were added */
    int format;                  /* enum rest_format of an export */
    int form;                    /* enum rest_watch_form of server-sent events */
    int route;                   /* row of route.def; -1 for Vault's API */
    struct request request;      /* for the core; for a watch, of type REQUEST_WATCH_ADD */
    struct request *also;        /* of a watch: those on ancestors and shared flag rules */
    size_t n_also;
    struct span part;   /* the variable part of the path, still percent-encoded */
    struct span key;    /* the config's own key, decoded */
    struct span prefix; /* of a list or watch */
    struct span environment;
    bool names_environment; /* If false, the request has left the environment to the server. */
    struct span chain[ENVIRONMENT_LEVELS_MAX]; /* of a list: what is looked through */
    size_t levels;
    bool own;               /* without what is inherited */
    bool stable;            /* stored values, whatever a rollout serves */
    bool watches_secrets;   /* A watch also reports changes of the secrets that it refers to. */
    bool resolve;           /* references are */
    bool dry_run;           /* of a write: what it would do */
    bool bounded;           /* a read takes a state that is so old at most: */
    bool has_max_staleness; /* the parameter was given, even if the read is linearizable */
    int64_t staleness_ms;
    int64_t revision;  /* to read at; 0: newest */
    struct span after; /* of a list: the page before ended so */
    struct span why;   /* a config is changed: see change_log_get_message_for_key_version */
    /* The body of a PUT of an environment, a guard or a quota. Omitted fields keep their values. */
    const struct jdoc *fields;
    bool untyped;        /* A PUT of a config names no type. */
    const char *warning; /* for the response; may be NULL */
    int64_t limit;
    bool head;                                 /* HEAD: no body */
    bool writes;                               /* PUT */
    bool deletes;                              /* DELETE */
    bool create_only, must_exist, has_version; /* If-None-Match: *, If-Match: * and "N" */
    int64_t version;
    const struct key_condition *key_conditions; /* of POST /v1/keys: one for each change */
    bool has_tag;                               /* GET with If-None-Match */
    struct span tag;
};

/* True for the paths that take a larger body than others, such as a file to import. */
bool rest_takes_large_body(struct span path);
enum { REST_LARGE_BYTES_MAX = IMPORT_FILE_MAX };

/* Whether the path belongs to this door: "/v1" or below, OFREP's "/ofrep/v1", Prometheus', Spring's
 * "/spring/". */
bool rest_handles_path(struct span path);

/* ERR_NOT_FOUND, ERR_METHOD_NOT_ALLOWED, ERR_BAD_REQUEST (bad escape, number, header),
 * ERR_NOT_BUILT, ERR_BODY_NOT_JSON, ERR_MEDIA_TYPE; then *detail (may be NULL) says what and
 * where, for people. The preconditions become compares of a transaction, so they hold at the
 * moment of the write. */
enum err rest_parse_request(const struct http_request *http, struct arena *arena,
                            struct rest_call *out, const char **detail) MUST_CHECK;

/* Whether rest_parse_request may read this request on any thread, and whether that pays: the routes
 * that programs ask at high rates. */
bool rest_can_parse_on_network_thread(struct span path);

/* True if the response is a stream of events. `call` may be NULL. */
bool rest_is_event_stream(const struct rest_call *call);
/* True if route.def allows a dry run of the parsed request. */
bool rest_supports_dry_run(const struct rest_call *call);
/* True if route.def exempts the parsed request from rate limits. */
bool rest_is_unmetered(const struct rest_call *call);

/* What depends on the state: from which environment a config is read, what else must hold. To be
 * asked before the core is, and once more if the call had to wait for a read index: the request is
 * then for the state as it is. ERR_CYCLE, ERR_ENVIRONMENTS; *detail as of rest_parse_request. */
enum err rest_plan_store_request(struct rest_call *call, const struct kv *kv, struct arena *arena,
                                 const char **detail) MUST_CHECK;

/* What is about to be proposed: checks it, and adds guards to it. False: it must not be, and why
 * is the answer. */
bool rest_check(struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *refusal);
/* Whether the reply says no because what rest_check looked at has changed, and nothing else: the
 * request is then as it was asked, to be planned, checked and proposed anew. */
bool rest_again(struct rest_call *call, const struct kv *kv, const struct reply *reply);

/* Whether author may be written beside a config. ERR_AUTHOR_LONG. */
enum err rest_validate_author(const struct rest_call *call, struct span author) MUST_CHECK;

/* The answer to a unary call. */
void rest_encode_response(const struct rest_call *call, const struct kv *kv,
                          const struct reply *reply, struct arena *arena, struct http_answer *out);

/* Returns the response in the common shape of lists if the request has asked for that (list.def),
 * and otherwise `a` itself. Every response passes through here once. */
const struct http_answer *rest_convert_to_paged_response(const struct rest_call *call,
                                                         const struct http_answer *a,
                                                         struct arena *arena);
/* The range of keys that the requested page covers, for a list that has a key in list.def. A route
 * with a large list first adds the key of every item, in any order. It then encodes only the items
 * that the window has, and rest_convert_to_paged_response makes the same page of them as of the
 * whole list. A request without paging parameters gets NULL, which has every key. */
struct rest_page_window *rest_page_key_range_open(const struct rest_call *call,
                                                  struct arena *arena);
void rest_page_key_range_add_key(struct rest_page_window *window, struct span key);
bool rest_key_is_within_current_page(const struct rest_page_window *window, struct span key);

/* What rest_parse_request refused: with all that is wrong with the body. */
void rest_refusal(const struct rest_call *call, enum err e, const char *detail, struct arena *arena,
                  struct http_answer *out);

/* RFC 3339, or milliseconds since 1970. */
bool moment_read(struct span s, int64_t *ms);
