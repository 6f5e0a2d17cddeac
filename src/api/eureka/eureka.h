/* eureka: the REST operations of Netflix's Eureka (v2), as its own clients and Spring Cloud's send
 * them, as pure translation: a request becomes a struct eureka_call, an instance of the catalog an
 * InstanceInfo, in JSON or XML.
 *
 * What the catalog has no place for (URLs, the VIP addresses, the secure port...) stands in the
 * record's `more`, so it comes back as it was told. Instances that came by other doors are told as
 * far as they are known. Sources: Netflix/eureka (eureka-core's resources and registry,
 * eureka-client's EurekaJacksonCodec), and what the server of Spring Cloud Netflix 5.1 answers. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/http/http.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/catalog/catalog.h"
#include "wire/http/http.h"

enum {
    EUREKA_RENEW_S = 30, /* when a client does not say: between its heartbeats, */
    EUREKA_TTL_S = 90,   /* and how long it may be silent */
    EUREKA_TTL_MAX_S = 86400,
    EUREKA_META_MAX = 256,        /* pairs of metadata; bytes: as the record allows */
    EUREKA_DELTA_MS = 180 * 1000, /* changes are told for so long */
};

enum eureka_op {
#define EUREKA(NAME, methods, path) EUREKA_##NAME,
#include "api/eureka/route.def"
#undef EUREKA
    EUREKA_OPS,
};

/* In the order of their names, as apps__hashcode has them. */
enum eureka_status {
    EUREKA_DOWN,
    EUREKA_OUT_OF_SERVICE,
    EUREKA_STARTING,
    EUREKA_UNKNOWN,
    EUREKA_UP,
    EUREKA_STATUSES,
};
const char *eureka_status_text(enum eureka_status s);
bool eureka_status_read(struct span text, enum eureka_status *out); /* in any letter case */

/* Members of an InstanceInfo that are texts, under the names that they have there. */
enum eureka_text {
    EUREKA_ID,
    EUREKA_HOST,
    EUREKA_APP_NAME,
    EUREKA_IP,
    EUREKA_SID,
    EUREKA_GROUP,
    EUREKA_HOME,
    EUREKA_STATUS_PAGE,
    EUREKA_HEALTH,
    EUREKA_SECURE_HEALTH,
    EUREKA_VIP_NAME,
    EUREKA_SVIP_NAME,
    EUREKA_COORDINATES,
    EUREKA_ASG,
    EUREKA_TEXTS,
};

struct eureka_info {
    struct span texts[EUREKA_TEXTS];
    enum eureka_status status;     /* told by the client; in answers: what counts */
    enum eureka_status overridden; /* UNKNOWN: it is not */
    uint16_t port, secure_port;
    bool port_on, secure_on;
    int64_t country, renew_s, ttl_s;
    int64_t dirty_ms;   /* lastDirtyTimestamp */
    struct span center; /* "MyOwn", "Netflix", "Amazon"; empty: not told */
    const struct catalog_pair *meta, *center_meta;
    size_t n_meta, n_center_meta;
    /* In answers: */
    int64_t registered_ms, updated_ms, up_ms;
    const char *action;
};

/* Spans point into the request or the arena. */
struct eureka_call {
    enum eureka_op op;
    struct span app, id; /* id: also a VIP address */
    bool json, compact;
    enum eureka_status status;        /* OVERRIDE */
    int64_t dirty_ms;                 /* RENEW; 0: not told */
    struct eureka_info info;          /* REGISTER */
    const struct catalog_pair *pairs; /* METADATA */
    size_t n_pairs;
};

/* Whether the path is below "/eureka". */
bool eureka_takes(struct span path);
/* ERR_NOT_FOUND, ERR_METHOD_NOT_ALLOWED, ERR_BAD_REQUEST, ERR_BODY_NOT_JSON, ERR_MEDIA_TYPE,
 * ERR_BODY_TOO_LARGE; then *detail (may be NULL) says what is wrong. */
enum err eureka_call(const struct http_request *http, struct arena *arena, struct eureka_call *out,
                     const char **detail) MUST_CHECK;

/* ---- instances ---- */

/* The record of a registration, which passes at once if its status is UP; *id: its ID there. What
 * is wrong with it, or NULL. */
const char *eureka_record(const struct eureka_info *info, struct arena *arena,
                          struct catalog_record *out, struct span *id);
void eureka_info(const struct catalog_instance *i, struct arena *arena, struct eureka_info *out);
/* By which ID the client calls it, and what it says of itself, whatever counts. */
struct span eureka_name(const struct eureka_info *info);
enum eureka_status eureka_told(const struct catalog_instance *i, struct arena *arena);
/* False: the client has a newer version of it (by lastDirtyTimestamp). *check: its heartbeat, in
 * the arena; empty: it has none. r: its record. */
bool eureka_is_as_told(const struct catalog_record *r, int64_t dirty_ms, struct arena *arena,
                       struct span *check);
/* Its record with other metadata. What is wrong with it, or NULL. */
const char *eureka_change(const struct catalog_instance *i, const struct eureka_call *c,
                          struct arena *arena, struct catalog_record *out);
/* The instance that clients know by that name, hidden or not. agent: the host that asks, which is
 * looked at first. record: gets what the catalog has of it. NULL: there is none. */
const struct catalog_instance *eureka_find(const struct catalog *c, struct span app, struct span id,
                                           struct span agent, struct arena *arena,
                                           struct catalog_record *record);

/* ---- answers ---- */

struct eureka_view {
    const struct catalog *catalog;
    const struct kv *kv; /* DELTA: what it is made of */
    struct span agent;   /* the host that asks */
    int64_t since;     /* DELTA: what has changed after that revision */
    /* Whether who asks may read a service (as in keys). NULL: all. */
    bool (*may_read)(void *context, struct span ns, struct span service);
    /* Called as the answer grows, with its size so far. False ends it, incomplete. May be NULL. */
    bool (*charge)(void *context, size_t bytes);
    void *context;
};

/* False: there is nothing of that name. */
bool eureka_answer(const struct eureka_call *c, const struct eureka_view *view, struct arena *arena,
                   struct buf *body);
/* Appends what tells questions apart that have different answers of one state. */
void eureka_question(const struct eureka_call *c, struct buf *out);
