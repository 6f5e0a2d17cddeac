/* push: the messages of /v1/subscribe, which push.def lists, and /v1/deliveries. */
#pragma once
#include "api/rest/rest.h"
#include "core/delivery/delivery.h"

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
