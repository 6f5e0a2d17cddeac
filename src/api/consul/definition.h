/* definition: parses the service and check definitions of a Consul agent, from its files (JSON or
 * HCL) or from a request. Also builds the requests with which `confman agent` registers them at a
 * member. Does no I/O.
 *
 * A service and each of its checks are separate definitions. The file format follows Consul's
 * package agent/config. */
#pragma once
#include "api/consul/consul.h"

/* Limit on the services, checks and maintenance entries of one host. */
enum { CONSUL_DEFINITIONS_MAX = 4096 };

/* `confman agent` needs a catalog node of its own. Two kinds of node name are already used for
 * services that are registered without an agent: a cluster member's name, and a generated name such
 * as "ip-10-0-0-5". The agent appends this suffix if its name is of either kind. */
#define CONSUL_AGENT_SUFFIX "-agent"
/* The field of NodeMeta that marks a node on which `confman sync consul` keeps copies. */
#define CONSUL_COPY_META "confman-copy"
/* The name of the check that `confman import consul` gives to an instance of a Consul agent. */
#define CONSUL_IMPORTED_CHECK "Port of an imported instance"

enum consul_definition_kind { CONSUL_IS_SERVICE, CONSUL_IS_CHECK, CONSUL_IS_MAINTENANCE };

struct consul_definition {
    enum consul_definition_kind kind;
    /* For maintenance, the ID of the check that represents it, such as "_node_maintenance". */
    struct span id;
    /* The service that a check or maintenance belongs to; empty for the node. */
    struct span service_id;
    struct span token; /* may be empty */
    struct span json;  /* the complete definition, which consul_copy_definition parses again */
    size_t line;
    struct catalog_record service; /* the service's registration, without its checks */
    struct catalog_check check;    /* for maintenance, check.notes is the reason */
    const struct span *args; /* a script's arguments; none if check.target is a shell command */
    size_t n_args;
    /* True if this maintenance mode was last turned on or off without a quorum, so that the change
     * may not be committed yet. */
    bool provisional;
};

/* The definitions parsed from one file or request body, allocated in the arena. On failure, `why`
 * and `line` describe the first error. */
struct consul_definitions {
    struct consul_definition *items; /* a service comes before its checks */
    size_t n, cap;
    struct span why;
    size_t line;
};

enum consul_source {
    CONSUL_JSON_FILE,
    CONSUL_HCL_FILE,   /* parsed with jansson, so call jsonr_use first */
    CONSUL_SAVED_FILE, /* JSON from consul_write_agent_definitions_json */
    CONSUL_SERVICE_BODY,
    CONSUL_CHECK_BODY,
};

/* Parses service and check definitions. Those in a request body get `token`; those in files specify
 * their own tokens. */
bool consul_parse_definitions(struct span text, enum consul_source source, struct span token,
                              struct arena *arena, struct consul_definitions *out) MUST_CHECK;
void consul_copy_definition(const struct consul_definition *d, struct arena *arena,
                            struct consul_definition *out);
/* Sets DisableRedirects in the definition of an HTTP check. */
void consul_disable_check_redirects(struct consul_definition *d, struct arena *arena);
void consul_build_maintenance_definition(struct span service_id, struct span reason,
                                         struct span token, struct arena *arena,
                                         struct consul_definition *out);
void consul_write_agent_definitions_json(const struct consul_definition *const *list, size_t n,
                                         struct buf *out);
/* True if the text can be sent in a header as it is. */
bool consul_token_is_valid_header_value(struct span text);

/* `confman agent` runs its checks itself, and registers each in the cluster as a TTL check with
 * this TTL. The field "AgentCheckType" carries the real type, such as "http". */
enum { CONSUL_AGENT_CHECK_TTL_S = 24 * 3600 };

/* Writes the fields of agent/service/register, except for the checks. */
void consul_write_definition_fields(struct jsonw *w, const struct consul_definition *d,
                                    struct span node_address);
/* Writes an object for agent/check/register, or for the "Checks" of a service. */
void consul_write_check_registration_json(struct jsonw *w, const struct consul_definition *d,
                                          enum catalog_status status);

/* ---- an agent's responses about its own host (host.c) ---- */

struct consul_host_item {
    const struct consul_definition *is;
    /* For a check, its last result. For a service, a status that does not come from its checks,
     * such as maintenance. The service's reported health is the worst of this field and its checks'
     * results. */
    enum catalog_status status;
    struct span output;
    /* True if the caller may see this item. Hidden items still affect the health of their
     * service. */
    bool visible;
};

struct consul_host {
    struct span node, address, datacenter;
    struct consul_host_item *items;
    size_t n;
};

/* True for the reads that consul_build_agent_listing answers. */
bool consul_is_agent_local_read(const struct consul_call *c);
/* Answers a read of the agent's own services or checks, which `host` lists. Writes the response
 * body into `body`, to which *out then points. */
void consul_build_agent_listing(const struct consul_call *c, const struct consul_host *host,
                                struct buf *body, struct arena *arena, struct http_answer *out);
