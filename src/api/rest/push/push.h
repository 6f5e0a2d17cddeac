/* push: the messages of /v1/subscribe, which push.def lists, and /v1/deliveries. */
#pragma once
#include "api/rest/rest.h"
#include "base/map.h"
#include "core/delivery/delivery.h"

/* The types of message that a client sends. */
enum push_client_type {
#define ASK(NAME, name, members, text) PUSH_##NAME,
#define TELL(NAME, name, members, text)
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
    PUSH_ASKS
};

/* The types of message that the server sends. */
enum push_server_type {
#define ASK(NAME, name, members, text)
#define TELL(NAME, name, members, text) PUSH_##NAME,
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
    PUSH_TELLS
};

enum push_topic {
    PUSH_OF_CONFIGS,
    PUSH_OF_DRAFTS,
    PUSH_OF_DELIVERIES,
    PUSH_OF_SERVICES,
    PUSH_OF_FLAGS
};

enum { PUSH_DIGEST_MAX = 64 };

/* A parsed client message. push.def describes the fields of each message type. */
struct push_message {
    enum push_client_type ask;
    bool has_id, has_revision, has_runs, has_environment, own;
    uint8_t topic; /* enum push_topic */
    uint8_t kind;  /* enum delivery_kind */
    /* For the topic "deliveries", which reports the revision that each client runs: true if the
     * subscription covers only the key or prefix in `text`. */
    bool has_text;
    int64_t id, revision, runs;
    struct span environment; /* the environment that a subscribe message names */
    struct span text;        /* the config key, key prefix or flag prefix to subscribe to */
    struct span client;      /* the application's name, from the hello message */
    struct span instance;    /* identifies one process of the application, from the hello message */
    struct span labels;      /* the client's labels as a JSON object, from the hello message */
    /* True if the request that opened the stream has "X-Confman-Acks: applied". */
    bool acks_applied;
    bool waves; /* true if the client takes part in the waves of rollouts */
    /* True if the client's labels have not changed since it read its configs at `revision`. Labels
     * decide which values a client gets during a rollout. With unchanged labels the client already
     * has the right values, so they are not sent again. */
    bool fresh;
    /* True if the subscribe message has the field "reads". That field names the prefix below which
     * the application really reads configs. */
    bool has_reads;
    struct span reads;
    bool done;    /* true if a client leaves because it has finished its work */
    bool resolve; /* true if the client wants configs with their references resolved */
    bool secrets; /* true if the client wants to be notified of changed secrets */
    /* The entries of the field "uses_secrets", as length-prefixed "NAMESPACE/PATH" strings. */
    struct span named_secrets;
    struct span digest;  /* stands for the configs or flags that the client has; may be empty */
    struct span error;   /* in an ack message: why the client could not apply the revision */
    struct span restart; /* in an ack message: what the client cannot apply without a restart */
    struct span region;  /* the region that issued `revision`; empty if not given */
    struct span service; /* the service to watch, for PUSH_OF_SERVICES; empty for all */
    struct span ns;      /* the namespace of the watched service; empty if none is named */
};

/*
 * Parses one JSON message from a subscriber. The spans are allocated in the arena. Errors:
 * ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE, ERR_BAD_REQUEST; *detail then describes the error, or is
 * NULL.
 */
enum err push_parse_message(struct span text, struct arena *arena, struct push_message *out,
                            const char **detail) MUST_CHECK;

struct push_range {
    struct span key; /* the first key of the range */
    /* the exclusive end of the range, or empty for one key; see struct watch_spec */
    struct span end;
};
enum { PUSH_RANGES_MAX = 2 * DELIVERY_LEVELS_MAX + 1 };

/*
 * Fills `out` with the subscription's environment and those it inherits from, nearest first, as of
 * a revision (0 for the current one). `out` must hold DELIVERY_LEVELS_MAX entries. Returns their
 * number.
 */
size_t push_list_environments(const struct kv *kv, const struct delivery_scope *s, int64_t revision,
                              struct arena *arena, struct span *out);
/*
 * Fills `out` with the key ranges that the subscription watches in all its environments. `out` must
 * hold PUSH_RANGES_MAX entries. Returns their number.
 */
size_t push_list_key_ranges(const struct delivery_scope *s, struct arena *arena,
                            struct push_range *out);
/* Returns a single key range that contains all of the subscription's ranges, and other keys too. */
struct push_range push_get_enclosing_range(const struct delivery_scope *s);
/* Returns the key range of the environment records, which name each environment's parent. */
struct push_range push_get_environments_range(void);
/* Returns the key that the scope's environment has if it is a project's own, or an empty key. Such
 * an environment can be removed, and added again with another parent. */
struct push_range push_own_environment_range(const struct delivery_scope *s, struct arena *arena);
bool push_is_environment_key(struct span key);
/* True if this key of the store is in the scope. Sets *name to the config's or the flag's name. */
bool push_scope_has_key(const struct delivery_scope *s, struct span key, struct span *name);
/* Returns the version of a name that a client of the scope gets, or NULL. Sets *level to the index
 * of the environment that has it. */
const struct kv_version *push_find_served_version(const struct delivery_scope *s,
                                                  const struct rollout_view *view, struct span name,
                                                  struct arena *arena, size_t *level);

/* Appends the body of a "changes" message for the changes of one revision. Returns false if none of
 * them affects the subscription. The body can be shared; push_begin_message writes the start of
 * each subscriber's message. */
bool push_encode_changes(const struct kv *kv, const struct delivery_scope *s,
                         const struct kv_change *const *changes, size_t n, struct arena *arena,
                         struct buf *out);
/* A longer body is replaced by a "compacted" message, after which a client reads its values by
 * pages. libconfman would otherwise break off the stream at 64 MiB, and resume it forever. */
enum { PUSH_CHANGES_BYTES_MAX = 60 << 20 };

/* Encodes the same body write by write, so that a large revision can take several steps. `waves`
 * is NULL, or has the rollouts that the subscriber takes part in before and after the revision. */
struct push_encoder {
    const struct delivery_scope *scope;
    struct arena *arena;
    struct jsonw w;
    struct map seen; /* the names that were compared under rollouts, by their hash */
    int64_t draft;   /* the last draft that was listed */
    bool any;        /* some write so far affects the subscription */
};
struct rollout_update_input;
void push_encoder_open(struct push_encoder *e, const struct delivery_scope *s, int64_t revision,
                       struct arena *arena, struct buf *out);
void push_encoder_add(struct push_encoder *e, const struct kv *kv,
                      const struct rollout_update_input *waves, const struct kv_version *written);
/* Ends the body, and returns e->any. */
bool push_encoder_close(struct push_encoder *e, const struct rollout_update_input *waves);

/* Appends the start of a message: the opening brace, the type and the subscription's id. */
void push_begin_message(enum push_server_type tell, int64_t id, struct buf *out);

/* ---- view.c: the resolved configs of a subscription ---- */

enum {
    PUSH_VIEW_CONFIGS_MAX = 25000,  /* as many as one change can write */
    PUSH_VIEW_BYTES_MAX = 16 << 20, /* total size of a subscription's encoded configs */
    /* Limits the work of resolving one subscription's references. The work is the bytes processed
     * plus a cost for each reference; see resolve_reset_limits. */
    PUSH_VIEW_WORK_MAX = 32 << 20,
};
bool push_view_is_too_large(size_t configs, size_t bytes, size_t work);

/* One config of a subscription, with its references resolved. The spans are valid only during
 * on_config. */
struct push_view_config {
    struct span name, json, value;
    uint8_t type;
    uint64_t hash; /* changes if the client must get the config again */
    /* The same, but equal on all members. It leaves out a value that has a secret. */
    uint64_t digest;
    /* A hash of the unresolved text of this config and of the configs that it refers to. */
    uint64_t template_hash;
    size_t bytes, work; /* what the config counts toward the limits */
    enum err err;       /* the error from resolving the config's references, or ERR_OK */
    const char *detail; /* the message for `err`, which names the config */
};
struct push_view_reader {
    const struct kv *kv;
    /* The callbacks for resolving references. Their context is also passed to the
     * callbacks below. */
    const struct config_callbacks *callbacks;
    const struct rollout_view *rollouts;
    const struct delivery_scope *scope;
    uint64_t seed;
    /* If is_partial is set, only the configs with these sorted names are read. */
    bool is_partial;
    const struct span *names;
    size_t n_names;
    bool wants_values; /* leave out the JSON, and give the hash as the digest */
    /* Reads one environment's configs, as kv_range does. It may leave out the keys that the
     * subscriber is not allowed to read. */
    enum err (*read_range)(void *context, const struct kv_range *range, struct arena *arena,
                           struct kv_range_result *out);
    /* Returns false to skip the named config. Its references are then not resolved, and it does not
     * count toward PUSH_VIEW_BYTES_MAX. */
    bool (*is_listed)(void *context, struct span name);
    /* Called with the store key of each config that is looked up while references are resolved,
     * whether or not that config exists. */
    void (*on_lookup)(void *context, struct span key);
    void (*on_config)(void *context, const struct push_view_config *config);
};
/* Calls on_config for each current config of the subscription, in name order. The caller must have
 * authorized the subscription's key ranges. Returns ERR_VIEW_TOO_LARGE if a limit is exceeded, or
 * another error if this member is temporarily unable to resolve a reference. On error, *detail is a
 * message in the arena, or NULL. */
enum err push_visit_configs_in_scope(const struct push_view_reader *reader, struct arena *arena,
                                     const char **detail) MUST_CHECK;
/* Appends the entry of a "view" message that reports a deleted config. */
void push_encode_deleted_config(struct span name, struct span environment, struct buf *out);

/* ---- secret_changes.c ---- */

enum {
    /* Maximum number of secrets that a client can list in "uses_secrets". */
    PUSH_NAMED_SECRETS_MAX = 100,
    /* A "secrets" message has a field "stagger", from which each client derives a delay so that the
     * clients do not all restart at once. The field's value is below this limit. */
    PUSH_STAGGER_RANGE = 1000,
};

/* Describes which secrets a subscriber uses. These are the secrets that it lists in "uses_secrets",
 * and those that its configs refer to, directly or indirectly. Secrets that the subscriber may not
 * read (according to callbacks->permits) are ignored. */
struct subscriber_secret_usage {
    const struct kv *kv;
    const struct config_callbacks *callbacks;
    const struct rollout_view *view;
    /* The subscriber's environment, followed by those that it inherits from. */
    const struct span *levels;
    size_t n_levels;
    struct span text; /* the subscribed key prefix, or one key if `exact` is set */
    bool exact;
    /* The secrets that the subscriber lists in "uses_secrets", as length-prefixed "NAMESPACE/PATH"
     * strings. */
    struct span named;
    int64_t since; /* report the secrets that changed after this revision; must be above 0 */
    /* If set, the search only finds out whether the subscriber uses the secret with this store key,
     * whose last write must be after `since`. */
    struct span only;
    int64_t now_ms;
    /* Rules out the configs that cannot depend on a changed secret. All subscribers that are
     * checked for the same changes share one filter. filter->secrets_since must equal `since`. */
    struct reference_filter *filter;
};
struct secret_changes {
    /* The revision of the last write to any of the secrets; 0 if none has changed. */
    int64_t revision;
    struct span json; /* a JSON array with the names and versions of the changed secrets */
};
/* Finds the subscriber's secrets whose newest version has changed since revision usage->since. */
struct secret_changes push_find_rotated_secrets(const struct subscriber_secret_usage *usage,
                                                struct arena *arena);
/* Appends the body of a "secrets" message, which follows push_begin_message. */
void push_encode_rotated_secrets(const struct secret_changes *c, int64_t revision, int stagger,
                                 struct buf *out);
/* Splits "NAMESPACE/PATH". Returns false if it is not the name of a secret. */
bool push_split_secret_name(struct span name, struct span *name_space, struct span *path);
bool store_key_has_secret_prefix(struct span key);
/* True if a stored config refers to the secret with this store key. */
bool secret_is_referenced_by_any_config(const struct links *references, struct span key,
                                        struct arena *arena);

/* Reconnection advice for a client: how long to wait, and which other members to try. */
struct push_reconnect {
    int64_t reconnect_ms;
    const struct span *endpoints;
    size_t n;
};
/* Returns the name of a message type on the wire, such as "changes". */
const char *push_message_type_name(enum push_server_type tell);
/*
 * Appends a message that has only a type, an id and a revision. A NULL id or revision is omitted.
 */
void push_encode_message(enum push_server_type tell, const int64_t *id, const int64_t *revision,
                         struct buf *out);
/* Appends an "error" or "denied" message. A NULL id is omitted. */
void push_encode_error(enum push_server_type tell, const int64_t *id, enum err e,
                       const char *detail, struct buf *out);
/* Appends the "welcome" message for a new subscription stream. `stream` is the ID of a server-sent
 * event stream, or NULL for a WebSocket. `labels` are the extra labels that the server found for
 * this client in the service registry. `project` is that of the client's key, or empty. */
void push_encode_welcome(int64_t revision, uint64_t member, const char *stream, int64_t ping_ms,
                         struct span labels, struct span project, const struct push_reconnect *p,
                         struct buf *out);
void push_encode_goodbye(const struct push_reconnect *p, struct buf *out);

/* A cluster member that was queried for /v1/deliveries, and whether it responded. */
struct rest_delivery_member {
    uint64_t id;
    struct span name;
    bool answered;
};
/* Responds to /v1/deliveries, which lists the revision and the values that each client runs. */
struct rollout_index;
void rest_respond_deliveries(const struct rest_call *call, const struct delivery_page *page,
                             const struct rest_delivery_member *members, size_t n,
                             const struct kv *kv, const struct rollout_index *rollouts,
                             struct arena *arena, struct http_answer *out);
/* Appends the body of a "deliveries" message, which follows push_begin_message. */
void push_encode_deliveries(const struct delivery_page *page,
                            const struct rest_delivery_member *members, size_t n, int64_t revision,
                            struct buf *out);
/* Returns the key range on which the caller of a deliveries query needs read permission. */
struct push_range deliveries_get_key_range(const struct delivery_query *q, struct arena *arena);
/* Builds the deliveries query for a subscription to the topic "deliveries". */
void push_build_deliveries_query(const struct push_message *m, struct delivery_query *out);
