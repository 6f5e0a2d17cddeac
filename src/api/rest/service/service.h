/* service: the REST API of the service registry. It parses requests and builds responses;
 * node/registry reads and writes the catalog. */
#pragma once
#include "api/rest/rest.h"
#include "core/catalog/catalog.h"

enum service_verb {
    SERVICE_REGISTER,
    SERVICE_HEARTBEAT,
    SERVICE_DEREGISTER,
    SERVICE_MAINTAIN,
    SERVICE_NAMES, /* this verb and the following ones only read */
    SERVICE_INSTANCES,
    SERVICE_EXPLAIN, /* explains why each instance of a service does or does not get traffic */
    SERVICE_TARGETS, /* lists scrape targets for Prometheus service discovery */
};
enum {
    SERVICE_TTL_S = 30,
    SERVICE_TTL_MAX_S = 86400,
    SERVICE_HOST_MAX = 253,  /* maximum length of a host name in bytes */
    SERVICE_TAGS_MAX = 16,   /* maximum number of tags in a query */
    SERVICE_INTERVAL_S = 10, /* default interval of the health checks that cluster members run */
    SERVICE_TIMEOUT_S = 3,
};

struct registry_writer;

/* A parsed request to the service registry. */
struct service_request {
    enum service_verb verb;
    bool names_ns;    /* If false, the node chooses the namespace by the caller. */
    struct span ns;   /* the namespace, unescaped */
    struct span name; /* the service name, unescaped; empty for all services */
    /* The following fields describe one service instance. */
    /* the host that owns the instance; when registering, empty means the caller's address */
    struct span agent;
    /* the instance id; when registering, an empty id is derived from the other fields */
    struct span id;
    struct catalog_record record; /* the instance to register, for SERVICE_REGISTER */
    /* the instance's TTL (heartbeat) check; ttl_ms is 0 if it has none */
    struct catalog_check check;
    /* health checks that cluster members run; the array has a spare slot for the TTL check */
    struct catalog_check *checks;
    size_t n_checks;
    bool has_ttl;
    enum catalog_status status; /* the health that the instance reports, for SERVICE_HEARTBEAT */
    struct span text;           /* the check output of a heartbeat, or the reason for maintenance */
    bool on; /* for SERVICE_MAINTAIN: true to enable maintenance mode, false to disable it */
    struct registry_writer *writer; /* set by the node for a write */
    /* The following fields are the options of a query. */
    /*
     * The region to query, or "*" for all. If empty, the query uses this region, or fails over to
     * the nearest region that has healthy instances.
     */
    struct span region;
    bool any;          /* true to include unhealthy instances */
    bool counts;       /* for SERVICE_NAMES: true to include instance counts */
    bool linearizable; /* true if the query must wait for a read index from the leader */
    struct span tags[SERVICE_TAGS_MAX];
    size_t n_tags;
};

/* A service registry change that is part of a transaction with configs and flags. */
struct service_change {
    struct service_request *ask;
    struct span pointer; /* JSON Pointer to this change in the request body */
    /* The node fills in the following fields when it plans the transaction. */
    bool changes;       /* false if the registry is already in the requested state */
    enum err err;       /* why the change cannot be applied; valid only if `detail` is set */
    const char *detail; /* error message, or NULL if the change can be applied */
};
struct service_changes {
    struct service_change *items;
    size_t n;
    struct change_error errors[CHANGE_ERRORS_MAX]; /* validation errors found while parsing */
    size_t n_errors;
};

struct catalog_regions;
/*
 * The catalog as one caller is allowed to see it. `may_read` receives names escaped as in store
 * keys; if it is NULL, all services are visible.
 */
struct service_view {
    const struct catalog *catalog;
    bool (*may_read)(void *context, struct span ns, struct span service);
    void *context;
    /* the catalogs of other regions, or NULL if there are none */
    const struct catalog_regions *regions;
    /* This region's name. It is set even after this region has been removed from the federation. */
    struct span own_region;
    size_t bytes_max; /* A response is refused as soon as it grows beyond this size. */
    /* True if the copy of another region's catalog is older than the caller allows. May be NULL. */
    bool (*is_too_stale)(void *context, struct span region);
    /* Adds the certificates that an instance of this region serves. May be NULL. */
    void (*write_certificates)(void *context, struct jsonw *w, const struct catalog_instance *i,
                               const struct catalog_record *r);
};

/*
 * Completes a registration with the host that it came from (`agent`) and with defaults, then
 * validates it. Returns an error message, or NULL.
 */
const char *rest_fill_in_and_validate_registration(struct service_request *request,
                                                   struct span agent, struct arena *arena);
/* Returns what is wrong with the names or the host of a completed registration, or NULL. An
 * instance that the catalog has can always register again. */
const char *rest_new_instance_error(const struct service_request *request,
                                    const struct catalog *catalog);
/* Returns the instance's id in the REST API: "NS/SERVICE/AGENT/ID". */
struct span rest_format_instance_id(const struct service_request *request, struct arena *arena);
/* Responds to a successful registration of a service instance. */
void rest_respond_service_registered(const struct service_request *request, struct arena *arena,
                                     struct http_answer *out);
/* Responds to a read-only query of the service catalog. For Prometheus targets, the caller must run
 * out->encoder to get the body. */
void rest_respond_services(const struct rest_call *call, const struct service_view *view,
                           struct arena *arena, struct http_answer *out);

/* An instance as it was last sent to a subscriber. The hash of its JSON detects changes. */
struct sent_instance {
    struct span agent, id;
    uint64_t hash;
    uint64_t inputs; /* a hash of what the JSON is made from, which spares encoding it again */
};
/* The state of a service that was last sent to a subscriber, kept to compute the next update. */
struct service_sent_state {
    struct sent_instance *items;
    size_t n;
    uint64_t region; /* hash of the failover region's name; 0 if the instances are local */
    /* Hash of the per-zone counts of unhealthy instances, to detect when they change. */
    uint64_t out;
};
struct service_topic {
    struct span ns;                        /* the namespace, unescaped */
    struct span service;                   /* the service name, unescaped; empty for all services */
    const struct catalog_regions *regions; /* other regions to fail over to; may be NULL */
};
/*
 * Appends the body of a "services" message, which follows push_begin_message. It lists the
 * instances that changed since `before`, or all healthy instances if `before` is NULL. *now is
 * allocated in `arena`; pass it as `before` next time. Returns false if there is nothing to send.
 */
bool push_encode_service_update_json(const struct catalog *c, const struct service_topic *t,
                                     int64_t revision, const struct service_sent_state *before,
                                     struct arena *scratch, struct arena *arena,
                                     struct service_sent_state *now, struct buf *out);
