/* service: the service registry over REST. The node reads and writes the catalog. */
#pragma once
#include "api/rest/rest.h"
#include "core/catalog/catalog.h"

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
