/* eureka: translates the REST API of Netflix Eureka (v2), as used by its own clients and by Spring
 * Cloud, without I/O. A request becomes a struct eureka_call, and a catalog instance becomes an
 * InstanceInfo in JSON or XML.
 *
 * Fields that the catalog lacks (URLs, VIP addresses, the secure port and others) are stored in the
 * record's `more`, so they are returned as registered. Instances registered through other APIs are
 * returned with the fields that are known.
 *
 * A client that cannot decode one field rejects the whole list, and a stored record may hold
 * anything. Responses therefore keep every enum, boolean, number and name within what Java's
 * clients accept, whatever the record says.
 *
 * Sources: Netflix/eureka (eureka-core's resources and
 * registry, eureka-client's EurekaJacksonCodec), and the responses of the Spring Cloud Netflix 5.1
 * server. */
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
    EUREKA_RENEW_S = 30, /* default heartbeat interval */
    EUREKA_TTL_S = 90,   /* default lease duration */
    EUREKA_TTL_MAX_S = 86400,
    /* Maximum number of metadata pairs of an instance. A value has no size limit of its own, but
     * the whole record has one. */
    EUREKA_META_MAX = 256,
    /* Maximum size of a metadata name. Java's XML parser rejects names of more than 1,000
     * characters, and the XML encoder may prepend an underscore. */
    EUREKA_META_NAME_MAX = 999,
    /* Maximum number of addresses in vipAddress, and in secureVipAddress. It applies only if
     * authentication is enabled, because each address must then be authorized. */
    EUREKA_VIPS_MAX = 32,
    EUREKA_DELTA_MS = 180 * 1000, /* a response to /apps/delta covers the changes of this period */
};

enum eureka_op {
#define EUREKA(NAME, methods, path, metering) EUREKA_##NAME,
#include "api/eureka/route.def"
#undef EUREKA
    EUREKA_OPS,
};

/* How rate limits apply to a route. */
enum eureka_metering {
    EUREKA_METERED,
    EUREKA_REGISTRY, /* The registry write that the request starts is counted in its place. */
};
enum eureka_metering eureka_metering_of(enum eureka_op op);

/* Instance statuses in alphabetical order, which is the order in Eureka's apps__hashcode field. */
enum eureka_status {
    EUREKA_DOWN,
    EUREKA_OUT_OF_SERVICE,
    EUREKA_STARTING,
    EUREKA_UNKNOWN,
    EUREKA_UP,
    EUREKA_STATUSES,
};
const char *eureka_status_text(enum eureka_status s);
bool eureka_parse_status(struct span text, enum eureka_status *out); /* case-insensitive */

/* The string fields of an InstanceInfo. eureka_text_names has their names. */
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
    enum eureka_status status; /* as reported by the client; in responses, the effective status */
    enum eureka_status overridden; /* the status override; EUREKA_UNKNOWN if there is none */
    /* True if an operator has forced the status to UP since the client last reported a status. */
    bool forced_up;
    uint16_t port, secure_port;
    bool port_on, secure_on;
    int64_t country, renew_s, ttl_s;
    int64_t dirty_ms;   /* lastDirtyTimestamp */
    struct span center; /* "MyOwn", "Netflix" or "Amazon"; empty if not given */
    const struct catalog_pair *meta, *center_meta;
    size_t n_meta, n_center_meta;
    /* These fields are set only when writing a response, not by a registration. */
    int64_t registered_ms, updated_ms, up_ms;
    const char *action;
};

/* A parsed request. The spans point into the HTTP request or the arena. */
struct eureka_call {
    enum eureka_op op;
    struct span ns;      /* in lower case; empty for the default, see eureka_namespace */
    struct span app, id; /* `id` is an instance ID or, in a lookup by VIP, the VIP address */
    bool json, compact;
    enum eureka_status status; /* for EUREKA_OVERRIDE: the status to set */
    int64_t dirty_ms;        /* for EUREKA_RENEW: the client's lastDirtyTimestamp; 0 if not given */
    struct eureka_info info; /* for EUREKA_REGISTER: the instance to register */
    const struct catalog_pair *pairs; /* for EUREKA_METADATA: the pairs to add or update */
    size_t n_pairs;
};

static inline struct span eureka_namespace(const struct eureka_call *c)
{
    return c->ns.len ? c->ns : SPAN(CATALOG_NS);
}

/* True if the path is "/eureka" or below it. */
bool eureka_handles_path(struct span path);
/* Parses a request. Returns ERR_NOT_FOUND, ERR_METHOD_NOT_ALLOWED, ERR_BAD_REQUEST,
 * ERR_BODY_NOT_JSON, ERR_MEDIA_TYPE or ERR_BODY_TOO_LARGE on error, and sets *detail to a message
 * or NULL. */
enum err eureka_parse_request(const struct http_request *http, struct arena *arena,
                              struct eureka_call *out, const char **detail) MUST_CHECK;

/* ---- instances ---- */

/* Converts a registration to a catalog record, which starts out passing if the status is UP. Sets
 * *id to its catalog ID. Returns an error message, or NULL. */
const char *eureka_info_to_catalog_record(const struct eureka_info *info, struct arena *arena,
                                          struct catalog_record *out, struct span *id);
void eureka_info_from_instance(const struct catalog_instance *i, struct arena *arena,
                               struct eureka_info *out);
/* Returns the ID by which Eureka clients know the instance. */
struct span eureka_instance_id(const struct eureka_info *info);
/* Returns the status that the instance's client reported, ignoring overrides and checks. */
enum eureka_status eureka_status_reported_by_instance(const struct catalog_instance *i,
                                                      struct arena *arena);
/* True if the instance's registration record has a Eureka status override of UP. That does not
 * guarantee that the effective status is UP. An override to any other status is stored separately,
 * as maintenance mode, and takes precedence. */
bool eureka_stored_status_override_is_up(const struct catalog_instance *i, struct arena *arena);
/* Computes the instance's effective status. Returns false if Eureka clients should no longer see
 * it, as after an eviction. */
bool eureka_get_effective_status(const struct catalog_instance *i, struct arena *arena,
                                 enum eureka_status *out);
/* True if the stored registration `r` includes the client's last change.
 * `last_dirty_ms` is the time of the client's last change (Eureka's lastDirtyTimestamp).
 *
 * Also sets *check_id to the ID of the heartbeat check, allocated in the arena, or to an empty
 * span. */
bool eureka_registration_is_up_to_date(const struct catalog_record *r, int64_t last_dirty_ms,
                                       struct arena *arena, struct span *check_id);
/* Sets *out to the instance's record with the request's metadata merged in. Returns an error
 * message, or NULL. */
const char *eureka_merge_metadata(const struct catalog_instance *i, const struct eureka_call *c,
                                  struct arena *arena, struct catalog_record *out);
/* Gives the status check of `r` another ID if its usual ID is taken, so that a client can always
 * report DOWN. For example, two instances "web" and "web:2" may run on the same host (`agent`). The
 * status check of "web" and the heartbeat check of "web:2" would then both have the ID
 * "service:web:2". */
void eureka_avoid_check_id_collision(const struct catalog *c, struct span ns, struct span agent,
                                     struct span id, struct catalog_record *r, struct arena *arena);
/* Different Eureka instances on one host can map to the same catalog ID or check ID. Returns an
 * error message if registering `r` would therefore do one of the following, and otherwise NULL:
 * - replace another Eureka instance, unless that one is evicted;
 * - take a check away from another Eureka instance.
 *
 * `id` is the catalog ID of `r`, and `agent` is its host. */
const char *eureka_find_id_conflict(const struct catalog *c, struct span ns, struct span agent,
                                    struct span id, const struct catalog_record *r,
                                    struct arena *arena);
/* Finds an instance, even a hidden one, by its Eureka ID and sets *record. The instances of the
 * requesting host, whose address is `agent`, are searched first. Returns NULL if there is no such
 * instance. */
const struct catalog_instance *eureka_find_instance(const struct catalog *c, struct span ns,
                                                    struct span app, struct span id,
                                                    struct span agent, struct arena *arena,
                                                    struct catalog_record *record);

/* ---- responses ---- */

/* The remainder of a large list of applications, which another thread encodes. It holds copies of
 * the remaining instances, and the status counts for Eureka's apps__hashcode. Because they are
 * copies, later catalog changes cannot make the list inconsistent. */
struct eureka_remainder {
    /* Size limit for the part of the response that is encoded immediately; set by the caller. The
     * instances beyond it are copied into this struct and encoded later. */
    size_t after_bytes;
    /* The instances that have yet to be encoded; NULL if the response is complete. */
    struct eureka_listed_instance *first, *last;
    size_t bytes; /* approximate size of the copied instances */
    size_t counts[EUREKA_STATUSES];
    /* The state in which encoding resumes: whether an application element is open, and whether the
     * next JSON item needs a comma. */
    bool open, comma;
};

struct eureka_view {
    const struct catalog *catalog;
    /* For delta requests: the store, from which the records of deleted instances are read. */
    const struct kv *kv;
    struct span agent; /* the caller's IP address */
    int64_t since;     /* for delta requests: report the changes after this revision */
    /* True if the caller is allowed to read the service. `service` is the escaped name that is used
     * in store keys. If the callback is NULL, everything is allowed. */
    bool (*may_read)(void *context, struct span ns, struct span service);
    /* Decides whether instance `i` may use the name of another service as its VIP address. That is
     * allowed if the user who registered `i` also has permission to register `service`. `service`
     * is escaped as in store keys. If the callback is NULL, all VIP addresses are allowed. */
    bool (*may_join)(void *context, const struct catalog_instance *i, struct span service);
    /* Called with the size of the response as it grows. Returning false leaves the response
     * incomplete. May be NULL. */
    bool (*charge)(void *context, size_t bytes);
    void *context;
    /* If not NULL, a large list of applications is encoded only in part. This struct receives
     * copies of the remaining instances, allocated in the arena. The caller encodes them later with
     * eureka_finish_application_list. */
    struct eureka_remainder *remainder;
};

/* Takes the next address from a comma-separated list of VIP addresses. */
bool eureka_next_vip(struct span *list, struct span *vip);
bool eureka_vip_list_contains(struct span list, struct span vip);
/* Searches the instance's unparsed record for the VIP address. False means that the instance does
 * not have the address; true means that it may. This avoids parsing most records. */
bool eureka_instance_might_have_vip(const struct catalog_instance *i, struct span vip);
/* A cheap test that does not read the text of the instance's record. True means that the instance
 * does not have `vip`, in any letter case; false means that it may. */
bool eureka_instance_certainly_lacks_vip(const struct catalog_instance *i, struct span vip);
/* True if the instance has `vip` as a plain or secure VIP address, ignoring case. */
bool eureka_instance_has_vip(const struct catalog_instance *i, struct span vip,
                             struct arena *arena);

/* A set of VIP addresses to search for together. The struct must start zeroed. A subset of it is
 * represented as a bit mask, in which bit k stands for names[k]. */
enum { EUREKA_VIP_SET_MAX = 2 * EUREKA_VIPS_MAX };
struct eureka_vip_set {
    struct span names[EUREKA_VIP_SET_MAX], lower_case[EUREKA_VIP_SET_MAX];
    size_t n;
    /* A hash index of `names`. Bit k of by_hash[b] is set if b is the low byte of the hash of
     * lower_case[k]. */
    uint64_t by_hash[256];
};
void eureka_vip_set_add(struct eureka_vip_set *set, struct span vip, struct arena *arena);
/* Finds which VIP addresses in `set` are used by an instance of the service `s`, which may be NULL.
 * Returns a mask in which bit k stands for address k. For each address found, sets oldest[k] to the
 * lowest mod revision among the instances that use it. Reads each instance at most once. */
uint64_t eureka_find_vips_of_service(const struct catalog_service *s,
                                     const struct eureka_vip_set *set, struct alloc *alloc,
                                     int64_t oldest[EUREKA_VIP_SET_MAX]);

/* Writes the response to a read. Returns false if the requested application or instance does not
 * exist. */
bool eureka_build_read_response(const struct eureka_call *c, const struct eureka_view *view,
                                struct arena *arena, struct buf *body);
/* Completes a large list of applications by appending the instances in `remainder` to `body`. Reads
 * neither the store nor the catalog. Returns false, and leaves the list incomplete, if the body
 * exceeds bytes_max. */
bool eureka_finish_application_list(const struct eureka_call *c,
                                    const struct eureka_remainder *remainder, size_t bytes_max,
                                    struct buf *body) MUST_CHECK;
/* Appends a cache key. Requests with equal keys get the same response from the same state. */
void eureka_append_cache_key(const struct eureka_call *c, struct buf *out);
