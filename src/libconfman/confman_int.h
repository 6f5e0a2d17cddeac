/* confman_int: what the files of libconfman share. What is not under the monitor's lock is the
 * client's thread's alone. */
#pragma once
#ifndef CONFMAN_INSIDE
#define CONFMAN_INSIDE 1
#endif
#include <stdbool.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/span.h"
#include "base/vec.h"
#include "libconfman/confman.h"
#include "core/flag/flag.h"
#include "io/loop/loop.h"
#include "io/monitor/monitor.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"
#include "wire/grpc/grpc.h"
#include "wire/http2/http2.h"
#include "wire/jdoc/jdoc.h"

enum {
    ENDPOINTS_MAX = 16,
    ANSWER_BYTES_MAX = 64 << 20, /* of one answer; beyond it the answer is broken off */
    TIMEOUT_MS = 5000,
    CONNECT_MS = 1000,       /* then the next address or endpoint is tried */
    LOOKUP_MS = 250,         /* then the previous addresses of a name are used, if it has any */
    HOST_ADDRESSES_MAX = 16, /* that are tried for one name */
    SILENCE_MS = 1000,       /* then a server that owes an answer is asked whether it lives */
    DEAD_MS = 2000,          /* and after so much more it does not */
    LOOK_MS = 250,           /* how often connections are looked at */
    PROBE_MS = 5000,         /* how often one is asked who leads */
    BACKOFF_MS = 50,
    BACKOFF_MAX_MS = 2000,
    RECONNECT_MAX_MS = 60000, /* that a server may have us wait with the next stream */
    NAME_MAX_BYTES = 128,     /* of a client, an instance */
    LABELS_MAX = 32,          /* of X-Confman-Client, as the server takes it */
    LABELS_BYTES_MAX = 2048,
    PROBLEM_MAX = 512,     /* bytes that are told of one */
    CONFIGS_MAX = 1 << 20, /* in one live copy, or list */
    FLAGS_MAX = 1 << 16,
    NAMED_SECRETS_MAX = 100,    /* in the option `secrets` of a copy */
    NAMED_SECRETS_BYTES = 3000, /* so that they fit into a subscribe message */
    SECRETS_POLL_MS = 60000,    /* for follow_secrets, while no server sends notifications */
    SEALED_RETRY_MS = 3000,     /* between reads of a copy through a sealed server */
    MEMBER_AVOID_MS = 30000,    /* before fallback_next_endpoint tries an endpoint again */
    STAGGER_RANGE = 1000,
    PAGE = 1000,
    MERGING_TYPES = CONFMAN_MIN + 1,
    TYPED_BYTES = 4096, /* of prefixes whose type a client remembers */
    GRACE_MS = 500,     /* that a caller waits longer than the client's thread should need */
};

/* ---- what a server sends (decode.c); pure ---- */

/* One config; spans into an arena or the text. */
struct item {
    struct span key, value, environment, updated_at, updated_by;
    struct span json;       /* as it came */
    struct span unresolved; /* Why its references are not resolved; empty if they are. */
    enum confman_type type;
    double number;
    bool truth;
    bool secret;  /* The value contains a secret. */
    bool staged;  /* It is the new value of a rollout. */
    bool sealed;  /* It is unresolved because the server is sealed. */
    bool as_text; /* It is unresolved, but is meant as text. */
    uint64_t template_hash;
    int64_t version, revision;
};

bool decode_item(const struct jdoc *v, struct arena *arena, struct item *out);
struct page {
    const struct item *items;
    size_t n;
    int64_t revision;
    struct span next; /* token; "": it was the last */
};
bool decode_page(struct span body, struct arena *arena, struct page *out);
bool decode_one(struct span body, struct arena *arena, struct item *out);
struct known { /* a flag, or the shared rules */
    struct span name, json;
};
/* A page of flags, with what they share as a record of its own when the page tells it. */
struct flag_page {
    const struct known *items;
    size_t n;
    int64_t revision;
    struct span next; /* "": it was the last */
    struct span shared;
};
bool decode_flags(struct span body, struct arena *arena, struct flag_page *out);
/* A message of the stream that copies hang on (docs/reference/push.md). False: it makes no
 * sense. */
enum told_kind {
    TOLD_OTHER,
    TOLD_WELCOME,
    TOLD_SUBSCRIBED,
    TOLD_CHANGES,
    TOLD_PROGRESS,
    TOLD_COMPACTED,
    TOLD_ENVIRONMENT,
    TOLD_DENIED,
    TOLD_GOODBYE,
    TOLD_SERVICES,
    TOLD_SECRETS,
    TOLD_VIEW,
    TOLD_ERROR,
    TOLD_KINDS
};
struct told {
    enum told_kind kind;
    bool has_id;
    int64_t id, revision, reconnect_ms, stagger; /* 0: not told */
    struct span stream, detail;
    const struct jdoc *changes; /* of TOLD_CHANGES and TOLD_VIEW: an array */
    const struct jdoc *root;
};
bool decode_told(struct span text, struct arena *arena, struct told *out);
struct told_change {
    bool flag, gone;
    struct span name, json; /* of a flag */
    struct item item;       /* of a config; of one that is gone the key alone */
};
bool decode_change(const struct jdoc *v, struct arena *arena, struct told_change *out);
/* An instance of a service, as /v1/services/NAME gives it. */
struct told_instance {
    struct span id, host, zone, json;
    int port, mesh_port; /* mesh_port 0: none */
    uint32_t weight;
    const struct jdoc *tags; /* an array of strings */
};
bool decode_instance(const struct jdoc *v, struct arena *arena, struct told_instance *out);
/* Who leads: its address for clients, "" when nobody does; self: it is who answers. */
bool decode_leader(struct span body, struct arena *arena, struct span *address, bool *self);
void decode_problem(int http, struct span body, struct arena *arena, struct confman_error *out);
const char *merging_name(enum confman_merging type); /* of its policy */
/* Of /v1/regions: the prefix of the key, if its values merge; else it is empty. */
bool decode_policy(struct span body, struct span key, struct arena *arena, struct span *prefix,
                   enum confman_merging *type);
/* Of /v1/keys/KEY; written: the answer to a put. All texts of out are in the arena. */
bool decode_merged(struct span body, bool written, enum confman_merging type, struct arena *arena,
                   struct confman_value *out);
/* config.c; for callers, in one block of memory each. */
struct confman_config *config_make(const struct item *item); /* NULL: no memory */
bool config_list(const struct item *items, size_t n, int64_t revision, struct confman_list **out);
void path_escape(struct buf *b, const char *text); /* into a path or query */
/* Starts a query. Without an environment, the server uses that of a project's key, or "default". */
void path_begin_query(struct buf *b, const char *environment);
/* Returns, to be freed, the environment that a cache file records. If the server chooses it, this
 * names the key instead, so that no application starts with the file of another key. */
char *environment_label(struct confman *c, const char *environment);
/* Takes a changed token from the token file, at most once a second. */
void client_reread_token(struct confman *c);

/* ---- variables.c ---- */

const char *variable_value(const char *name); /* NULL if it is unset or empty */
/* Fills in what `o` leaves open. New texts are in the arena. */
enum confman_code variables_complete_options(struct confman_options *o, struct arena *arena,
                                             struct confman_error *error);

/* ---- the last known good (cache.c) ---- */

struct cached {
    struct span environment, prefix;
    int64_t revision;
    const struct item *items;
    size_t n_items;
    const struct known *flags;
    size_t n_flags;
    struct span shared; /* $evaluators' record; "" none */
};
void cache_write(const struct cached *c, struct buf *out);
/* Behind a line that tells length and checksum; and what stood behind it. */
void cache_seal(struct span body, struct buf *out);
bool cache_body(struct span text, struct span *body, char *why);
/* why (CONFMAN_TEXT_MAX bytes) when false. Spans point into text and arena. */
bool cache_read(struct span text, struct arena *arena, struct cached *out, char *why);

/* ---- calls ---- */

struct rpc;
struct rpc {
    struct rpc *next;
    struct alloc alloc; /* of the bufs */
    struct buf method, path, body, in, text;
    struct buf id;              /* Idempotency-Key; empty: none */
    const char *policy;         /* X-Confman-Policy, a static text; NULL: none */
    int64_t about;              /* of what is said on the stream: a subscription's id, or 0 */
    bool grpc, stream;          /* stream: a call that goes on, never repeated */
    bool writes, repeats;       /* may be sent again though its fate is not known */
    bool present;               /* If-Match: * */
    bool doubt;                 /* was sent, and its answer never came */
    bool relogged, ended;       /* ended: the answer is whole */
    int64_t deadline_ms, at_ms; /* at: not to be sent before */
    int tries;
    int http, status; /* status: gRPC's; -1 none */
    int64_t retry_after_ms;
    uint64_t session_end; /* the tokens that it carried end here: see session.c */
    uint64_t n_pushed;    /* the number of the pushed token that it carried, or 0 */
    bool no_store;        /* there is a secret in it */
    struct channel *channel;
    struct h2_stream *h2;
    struct confman_error error; /* CONFMAN_OK: in is the answer */
    bool done, abandoned;       /* under the lock when somebody waits (on_done NULL) */
    void (*on_done)(struct confman *c, struct rpc *call); /* on the client's thread */
    void (*on_data)(struct confman *c, struct rpc *call);
    void *owner;
};

struct rpc *rpc_new(const char *method); /* NULL: no memory */
void rpc_free(struct rpc *call);
/* On the client's thread: sends as soon as there is a connection, and calls on_done. */
void rpc_start(struct confman *c, struct rpc *call);
/* On a caller's thread: waits. The call stays the caller's when true; else the client's thread
 * has it, and error says so. */
bool rpc_wait(struct confman *c, struct rpc *call, struct confman_error *error);
/* Sets CONFMAN_UNAVAILABLE for a wait that has timed out. The message quotes a busy server's recent
 * refusal, if any. Threads other than the client's own must hold the lock. */
void client_explain_timeout(const struct confman *c, struct confman_error *out);
void rpc_over(struct confman *c, struct rpc *call, bool whole, uint32_t h2_code);
/* Takes its stream away: nothing of it is heard any more, and on_done is not called. */
void rpc_drop(struct rpc *call);
/* The one message of a gRPC answer. False: it is none. */
bool rpc_message(const struct rpc *call, struct span *message);

/* ---- host names (lookup.c) ---- */

struct lookup;
struct lookup_result {
    size_t n;
    char addresses[HOST_ADDRESSES_MAX][TCP_PEER_MAX];
    char why[TCP_WHY_MAX]; /* the error, if n is 0 */
};
/* Starts to resolve a name. The client's loop is woken when the result is there. */
struct lookup *dns_lookup_start(struct confman *c, const char *host);
const struct lookup_result *dns_lookup_get_result(struct lookup *l); /* NULL while it is running */
const char *dns_lookup_get_host(const struct lookup *l);
/* Does not wait for a running lookup, which no longer touches the client. Accepts NULL. */
void dns_lookup_close(struct lookup *l);

/* ---- connections (channel.c) ---- */

/* What the client remembers about a server's name from one connection to the next. */
struct server_name {
    char host[sizeof(((struct tcp_address *)NULL)->host)];
    struct lookup *lookup;      /* NULL if none is running */
    struct lookup_result known; /* the last addresses that were found, and the last error */
    char tried[TCP_PEER_MAX];   /* The next connection starts with the address after this one. */
};

enum channel_state { CHANNEL_RESOLVING, CHANNEL_CONNECTING, CHANNEL_SHAKING, CHANNEL_READY };
struct channel {
    struct confman *client;
    int endpoint; /* -1: the leader that was told of */
    char address[TCP_ADDRESS_MAX], authority[TCP_ADDRESS_MAX];
    enum channel_state state;
    struct server_name *name;       /* NULL for an IP address or a unix socket */
    struct lookup_result addresses; /* of the name */
    size_t next_address, addresses_left;
    bool address_failed; /* channel_turn continues with the next address */
    int fd, events;      /* fd is -1 without a socket */
    struct tls *tls;
    struct h2 *h2;
    struct buf wire, plain;
    int64_t since_ms, heard_ms, probed_ms; /* heard: last; or since when something is owed */
    bool leads, probing, broken;
};

/* NULL: it failed at once; client->why tells. */
struct channel *channel_open(struct confman *c, int endpoint, const char *address);
void channel_close(struct channel *k);
bool channel_send(struct channel *k, struct rpc *call); /* false: it takes no more */
/* Continues to connect, and sends the pending output. */
void channel_turn(struct channel *k);
void channel_forget_names(struct confman *c);

/* ---- the client ---- */

enum { KEY_NAME_BYTES = 64 };
#define KEY_LABEL "key:" /* see environment_label */

struct confman {
    struct monitor *monitor;
    struct monitor_thread *thread;
    int process;
    struct loop *loop;
    struct alloc alloc;
    struct tls_context *tls;
    bool secure, stay, strict;
    char *environment, *cache_file; /* of the variables, or NULL */
    char *token_file;               /* or NULL */
    int64_t token_read_ms;
    struct buf user, password, token;
    bool auth_off, logging_in, login_failed;
    bool token_may_have_expired; /* log in again when the stream ends */
    int64_t login_not_before_ms;
    int login_refusals; /* since the last successful login */
    struct confman_error login_error;
    int64_t timeout_ms;
    struct {
        char address[TCP_ADDRESS_MAX];
        int64_t not_before_ms;
        int64_t avoided_until_ms; /* see fallback_next_endpoint */
        int failures;
        bool down; /* its last connection failed, or fell silent */
    } endpoints[ENDPOINTS_MAX];
    int n_endpoints, next_endpoint;
    int n_preferred, scouted; /* see fallback.c */
    int64_t scout_ms;
    struct channel *home, *leader, *scout;
    struct server_name *names[1 + ENDPOINTS_MAX]; /* the leader's, then the endpoints'; or NULL */
    char leader_address[TCP_ADDRESS_MAX];
    int64_t leader_not_before_ms;
    struct rpc *waiting;  /* for a connection or for their time */
    struct rpc *flying;   /* sent */
    struct rpc *watch;    /* the stream that all live copies hang on */
    size_t looked_at;     /* bytes of it that have no end of a line */
    struct buf stream;    /* how it is called at the server, once that has said so; else empty */
    VEC(int64_t) leaving; /* subscriptions that are to be ended there */
    int64_t stream_at;    /* the revision that the server was at then */
    int64_t reconnect_ms; /* that it has us wait before the next one */
    char name[NAME_MAX_BYTES + 1], instance[NAME_MAX_BYTES + 1];
    struct buf labels; /* X-Confman-Client */
    char *project;     /* X-Confman-Project, or NULL */
    bool stream_stale; /* the next copy needs another stream */
    struct confman_copy *copies;
    struct confman_instance *instances;
    struct confman_service *services;
    struct lease_holder *tenures;
    int64_t next_copy, watch_not_before_ms, say_not_before_ms, second_ms;
    struct loop_timer timer; /* for the next turn */
    bool inside;             /* without a thread: a turn is being done */
    uint64_t random;
    char region[64];       /* that home belongs to; "": none */
    bool moved;            /* it was another one: live copies have to be read again */
    char why[TCP_WHY_MAX]; /* the last thing that went wrong with a connection */
    /* under the lock: */
    struct confman_error rate_limit; /* the last refusal by a busy server */
    int64_t rate_limit_until_us;     /* it explains timeouts until then */
    struct rpc *incoming, **incoming_end;
    struct confman_copy *opening;
    struct confman_instance *joining;
    struct confman_service *serving;
    struct lease_holder *taking_part;
    char session[CONFMAN_SESSION_MAX];
    uint64_t session_start;           /* bytes of tokens that were dropped before these */
    char pushed[CONFMAN_SESSION_MAX]; /* the token of the last change from the stream, or "" */
    uint64_t n_pushed;
    uint64_t session_set;    /* where confman_session_set began a new session */
    char typed[TYPED_BYTES]; /* merging.c: a digit for the type, the prefix, a NUL; and so on */
    size_t typed_len;
    char *next_token;              /* NULL: none */
    char key_name[KEY_NAME_BYTES]; /* "PROJECT--KEY" if the token is a project's key, else "" */
    bool closing, broken;
    char bug[200];
};

int64_t client_now(struct confman *c);
struct channel *client_home(struct confman *c); /* ready and logged in, or NULL: it is seen to */
void client_channel_gone(struct confman *c, struct channel *k);
/* Whether the caller may call; error is cleared, or says why not. */
bool client_enter(struct confman *c, struct confman_error *error);
/* What a caller's function works on, first in its struct. */
struct work {
    struct confman *c;
    struct confman_error *error;
    struct confman_error own; /* when the caller wants none */
};
/* Runs it on the caller's thread, unless client_enter refuses; what error has in the end. */
enum confman_code work_run(struct work *w, struct confman *c, struct confman_error *error,
                           void (*run)(void *work));
void client_run(void *context);
/* Inside the lock: waits until something has changed, or until then. Without a thread it does the
 * client's work meanwhile. False: it is too late. */
bool client_wait(struct confman *c, int64_t until_us);
/* Without a thread: one turn, which waits for at most so long; and the last one. */
void client_turn(struct confman *c, int64_t wait_ms);
void client_end(struct confman *c);
void client_start(struct confman *c);
bool client_inside(const struct confman *c); /* whether it is the client that asks */
/* That will not change by itself, so nobody waits for it. */
bool error_refuses(enum confman_code code);
enum confman_code error_set(struct confman_error *error, enum confman_code code, const char *format,
                            ...) __attribute__((format(printf, 3, 4)));

/* ---- fallback.c ---- */

bool fallback_is_endpoint_allowed(const struct confman *c, int endpoint);
/* Moves the client from a sealed or leaderless member to another endpoint. False if it stays. */
bool fallback_next_endpoint(struct confman *c);
void fallback_retry_preferred_endpoints(struct confman *c);

/* ---- session.c ---- */

struct span session_get_token_for_call(struct confman *c, struct rpc *call,
                                       char out[CONFMAN_SESSION_MAX]);
void session_save_token_pushed_by_server(struct confman *c, struct span token);
void session_save_token_from_response_header(struct channel *k, const struct rpc *call,
                                             const struct http_header *h);

/* ---- live copies ---- */

/* The memory that successive parts share. Only the client's thread adds to it. */
struct part_store {
    _Atomic int users;
    struct alloc alloc;
    struct arena arena;
    size_t bytes;               /* of all entries that were ever added */
    struct span shared;         /* of flags */
    struct shared_rules *rules; /* compiled from it */
};
struct part_store *part_store_open(void); /* aborts like all allocation: to be caught */
void part_store_close(struct part_store *s);

struct part_flag {
    struct known known;
    const struct flag *flag; /* NULL if it cannot be compiled */
    uint64_t hash;           /* of the name */
};
/* The configs or the flags of a copy at one moment; refs are under the lock. */
struct part {
    int refs;
    struct part_store *store;
    int64_t revision;
    union part_entry {
        const struct span *name; /* Both kinds begin with it. */
        const struct item *item;
        const struct part_flag *flag;
    } * entries; /* sorted */
    size_t n, bytes;
    uint32_t *slots; /* of flags: a hash of the names; from 1 */
    size_t slots_mask;
};
void part_close(struct part *p);
/* The first place whose name is not below this one. */
size_t part_place(const struct part *p, struct span name);
struct item item_copy(const struct item *item, struct arena *arena);
/* Items are copied, sorted, and of two with one key the later is left out. */
struct part *part_configs(const struct item *items, size_t n, int64_t revision);
/* The changes are sorted. An item without a version is deleted. old may be NULL. */
struct part *part_change_configs(const struct part *old, const struct item *const *changes,
                                 size_t n, int64_t revision);
/* Copies of the entries in one array, to be freed; NULL: no memory. Their texts are the part's. */
struct item *part_items(const struct part *p, size_t from, size_t to);
struct part *part_flags(const struct known *known, size_t n, struct span shared, int64_t revision);
/* The changes are sorted. A flag without json.data is deleted. */
struct part *part_change_flags(const struct part *old, const struct known *changes, size_t n,
                               int64_t revision);
/* The place of a flag in p, or -1. */
long part_flag(const struct part *p, struct span name);

/* Its subscriptions. */
enum { OF_CONFIGS, OF_FLAGS, OF_KINDS };
enum { SCRATCHES = 8, DIGEST_MAX = 64 };

struct confman_copy {
    struct confman *client;
    struct confman_copy *next;
    int64_t id;
    char *environment, *prefix, *cache_file; /* `environment` is that of environment_label */
    bool names_environment;                  /* If false, the server chooses it. */
    char key_name[KEY_NAME_BYTES];           /* of the client, when the copy was opened */
    bool wants[OF_KINDS], resolves, reports, follows_secrets, cache_read_only;
    char *named_secrets; /* a JSON array, or NULL */
    void (*on_change)(void *context, struct confman_copy *copy);
    void *context;
    int event;
    /* under the lock: */
    struct part *configs, *flags; /* NULL: not known */
    enum confman_state state;
    int64_t state_since_us;
    int64_t changes, revision;
    struct confman_error error;
    bool closing, closed;
    int stagger;
    void *scratch[SCRATCHES];
    size_t n_scratch;
    struct reporter *reporter;       /* NULL until an outcome is tracked */
    int64_t runs, failed;            /* what was reported last: revisions; 0 none */
    int64_t changed_at, compared_at; /* the values are the same from one revision to the other */
    char problem[PROBLEM_MAX + 1];
    bool needs_restart;        /* `failed` and `problem` describe a needed restart, not an error */
    bool report_due, reported; /* to be said; the program has reported since the last change */
    enum { GOODBYE_NONE, GOODBYE_DUE, GOODBYE_SENT, GOODBYE_ANSWERED } goodbye;
    bool done; /* the goodbye is that of confman_finish */
    /* the client's thread's: */
    struct alloc alloc;
    enum { COPY_LOAD, COPY_LOADING, COPY_FOLLOW } phase;
    int64_t seen[OF_KINDS];  /* up to where each subscription has told all */
    int64_t shown[OF_KINDS]; /* up to where callers can read it */
    int64_t level;           /* nothing was left to take in then */
    int64_t received_at;     /* the revision of the newest change that is not published yet, or 0 */
    int64_t held_until;      /* Nothing is published before both subscriptions have reached this. */
    bool watching, subscribed[OF_KINDS];
    struct part_store *made; /* has the texts of `gathered` */
    VEC(struct item) gathered;
    /* Flags that are not published yet, by name; names and texts are of alloc. After a load they
     * are all flags, with `shared`; otherwise only the changed ones. */
    VEC(struct known) known;
    struct span shared;
    bool flags_loaded;
    /* The server's name for the published configs together with the gathered views, or "". */
    char digest[DIGEST_MAX + 1];
    bool no_store;  /* what was read has a secret in it */
    bool rotated;   /* A secret has changed, so the next load counts as a change. */
    bool by_views;  /* Its configs come from a subscription with resolve. */
    bool too_large; /* They do not fit into a view. */
    /* What the views in `gathered` were: one with all configs overrides those with changes. */
    enum { VIEW_NONE, VIEW_CHANGES, VIEW_FULL } view;
    /* The next view has a new version of a secret; the gathered views have one. */
    bool secret_announced, secret_changed;
    bool replacing; /* The server still has the subscriptions of replaced_id. */
    int64_t replaced_id;
    int64_t secrets_poll_ms;
    int64_t sealed_retry_ms; /* when to read again what a sealed server could not resolve, or 0 */
    VEC(struct rpc *) asking;
    int64_t not_before_ms, save_ms; /* save: 0 no need */
    int failures;
    /* The pause between loading and subscribing, after a subscription was rate limited. Without it,
     * each new load would use up the quota that its subscription needs. */
    int64_t subscribe_delay_ms, subscribe_not_before_ms;
};

/* ---- flag.c, track.c ---- */

enum { ATTRIBUTES_MAX = 64 };
/* Returns false if the attribute cannot be part of a context. */
bool attribute_read(const struct confman_attribute *a, struct arena *arena,
                    struct fval_member *out);
void track_turn(struct confman_copy *copy);
/* Inside the lock, on a caller's thread: waits for the last report, for half of the timeout. */
void track_flush(struct confman_copy *copy);
void track_end(struct confman_copy *copy); /* inside the lock */

/* ---- labels.c ---- */

/* NULL, or what is wrong with them. */
const char *labels_init_from_options(struct confman *c, const char *given, const char *host);
/* Adds what a server knows from its registry. True: the labels have changed. */
bool labels_merge_from_server(struct confman *c, struct span more);

/* ---- instance.c: this program in the registry of services ---- */

void instance_list_attach_to_client(struct confman *c,
                                    struct confman_instance *list); /* from callers */
void instance_tick_all(struct confman *c);
/* How long they can wait for the next turn: ms, or less. */
int64_t instance_cap_timeout_at_next_heartbeat(const struct confman *c, int64_t ms);

/* ---- lease_holder.c: leases, locks, elections ---- */

void lease_holder_attach_to_client(struct confman *c, struct lease_holder *list); /* from callers */
void lease_holder_tick_all(struct confman *c);
int64_t lease_holder_next_timeout_ms(const struct confman *c, int64_t ms);

/* ---- service.c: others that are called ---- */

void service_list_attach_to_client(struct confman *c,
                                   struct confman_service *list); /* from callers */
void service_tick_all(struct confman *c);
int64_t service_next_timeout_ms(const struct confman *c, int64_t ms);
void service_close_all(struct confman *c);
/* What comes of it on the stream. False: it makes no sense. */
bool service_on_stream_message(struct confman *c, const struct told *t, struct arena *arena);
void service_on_subscribe_error(struct confman *c, int64_t id, const struct confman_error *error);
/* A line that cannot be read. True: it was of a service, which is left alone for a while. */
bool service_on_oversized_message(struct confman *c, struct span line);
void service_on_stream_lost(struct confman *c, const struct confman_error *error); /* may be NULL */

/* copy_load.c: from nothing, or after a change, to what there is. */
void copy_load(struct confman_copy *copy);
/* A config that has changed, or is gone when it has no version: taken in with the others of this
 * turn by copy_change. */
void copy_gather(struct confman_copy *copy, const struct item *item);
void copy_change(struct confman_copy *copy);
void copy_ask_end(struct confman_copy *copy); /* forgets what was asked for */
void copy_clear_known(struct confman_copy *copy);
void copy_know(struct confman_copy *copy, struct span name, const struct span *json); /* NULL: no */
struct span copy_span(struct confman_copy *copy, struct span s);
void copy_span_free(struct confman_copy *copy, struct span *s);
/* copy.c */
/* Keeps the part in *place alive on a caller's thread. Both accept a NULL part. */
struct part *copy_hold(struct confman_copy *copy, struct part *const *place);
void copy_release(struct confman_copy *copy, struct part *p);
void copy_failed(struct confman_copy *copy, const struct confman_error *error);
void copy_loaded(struct confman_copy *copy, struct part *configs);
void follow_reload(struct confman_copy *copy);
/* copy_view.c */
bool resolved_view_is_usable_for_local_copy(
    const struct confman_copy *copy); /* for its next subscription */
/* True if the copy has received configs or flags of a revision that the other subscription has not
 * reached. Publishing them could show half of a transaction. */
bool copy_is_mid_txn(const struct confman_copy *copy);
/* Appends the view's fields to a subscribe request. */
void resolved_view_append_fields(const struct confman_copy *copy, struct buf *out);
/* Returns false if the message is malformed. */
bool resolved_view_receive_config_changes(struct confman_copy *copy, const struct told *t,
                                          struct arena *arena);
void resolved_view_reload_after_error(struct confman_copy *copy, const struct told *t);
/* Handles a line of the stream that cannot be parsed. Returns false unless it is a view. */
bool resolved_view_on_oversized(struct confman *c, struct span line);
/* copy_follow.c */
/* Forgets the revisions that the application has reported, which mean nothing any more. */
void follow_forget_revisions(struct confman_copy *copy);
void follow_cancel_replaced(struct confman_copy *copy);
/* Reads the copy again, because a secret has changed or may have (copy_follow.c). */
void follow_rotation(struct confman_copy *copy);
void copy_save(struct confman_copy *copy);                                 /* copy_file.c */
bool copy_restore(struct confman_copy *copy, struct confman_error *error); /* false: error */
/* A file that is whole or not at all (copy_file.c). False: why, of CONFMAN_TEXT_MAX bytes. */
bool kept_write(const char *path, struct span text, char *why);
/* *text without data: there is none yet. */
bool kept_read(const char *path, struct arena *arena, struct span *text, char *why);
/* copy_follow.c */
void follow_end(struct confman *c); /* of the stream, which is then begun anew */
/* Converts a `denied` message to the error that the application sees. */
void follow_on_denied(struct confman *c, const struct told *t, bool was_subscribed,
                      struct confman_error *out);
void follow_begin(struct confman *c);
void follow_move(struct confman *c); /* the client talks to another region now */
void follow_create(struct confman_copy *copy);
void follow_cancel(struct confman_copy *copy);
void follow_leave(struct confman *c); /* says what was cancelled */
/* about: the subscription that there is not if it is refused; or 0. False: not now. */
bool follow_say(struct confman *c, int64_t about, struct span message);
void follow_report(struct confman_copy *copy);      /* says what was reported */
bool follow_level(const struct confman_copy *copy); /* all that it wants is told it */

/* Once a turn. */
void copy_turn(struct confman *c);
bool copy_all_calm(const struct confman *c); /* none has anything to do but to listen */
void copy_all_end(struct confman *c);        /* the client is being closed */
void copy_all_broken(struct confman *c);     /* inside the lock: nobody follows any more */
