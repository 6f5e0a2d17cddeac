/* definition: the service and check definitions of a Consul agent, from its files (JSON or HCL) or
 * from a request, and the requests with which `confman agent` registers them at a member. Pure.
 *
 * A service and each of its checks are separate definitions. Files follow Consul's agent/config. */
#pragma once
#include "api/consul/consul.h"

enum { CONSUL_DEFINITIONS_MAX = 4096 }; /* services, checks and maintenance marks of one host */

/* The node of a member, or one with a name such as "ip-10-0-0-5", holds all that its host registers
 * without an agent. An agent owns its node, so it appends this to such a name. */
#define CONSUL_AGENT_SUFFIX "-agent"

enum consul_definition_kind { CONSUL_IS_SERVICE, CONSUL_IS_CHECK, CONSUL_IS_MAINTENANCE };

struct consul_definition {
    enum consul_definition_kind kind;
    /* A maintenance mark has the ID of the check that shows it, such as "_node_maintenance". */
    struct span id;
    struct span service_id; /* of a check or mark; empty if it is the node's */
    struct span token;      /* may be empty */
    struct span json;       /* all of the definition, as consul_copy_definition reads it */
    size_t line;
    struct catalog_record service; /* without checks */
    struct catalog_check check;    /* of a mark, `notes` is the reason */
    const struct span *args;       /* of a script; none if check.target is a shell command */
    size_t n_args;
};

/* The result of reading, in the arena. On failure, `why` and `line` describe the first error. */
struct consul_definitions {
    struct consul_definition *items; /* a service comes before its checks */
    size_t n, cap;
    struct span why;
    size_t line;
};

enum consul_source {
    CONSUL_JSON_FILE,
    CONSUL_HCL_FILE,   /* needs jsonr_use */
    CONSUL_SAVED_FILE, /* JSON from consul_write_definitions */
    CONSUL_SERVICE_BODY,
    CONSUL_CHECK_BODY,
};

/* The definitions of a request body get its `token`; those of files have their own. */
bool consul_read_definitions(struct span text, enum consul_source source, struct span token,
                             struct arena *arena, struct consul_definitions *out) MUST_CHECK;
void consul_copy_definition(const struct consul_definition *d, struct arena *arena,
                            struct consul_definition *out);
void consul_define_maintenance(struct span service_id, struct span reason, struct span token,
                               struct arena *arena, struct consul_definition *out);
void consul_write_definitions(const struct consul_definition *const *list, size_t n,
                              struct buf *out);
/* True if the text can be sent in a header as it is. */
bool consul_is_token(struct span text);

/* To a member, every check of an agent is a TTL check with this TTL and the real check's type. */
enum { CONSUL_AGENT_CHECK_TTL_S = 24 * 3600 };

/* Writes the fields of agent/service/register, except for the checks. */
void consul_write_service_fields(struct jsonw *w, const struct consul_definition *d,
                                 struct span node_address);
/* Writes an object for agent/check/register, or for the "Checks" of a service. */
void consul_write_agent_check(struct jsonw *w, const struct consul_definition *d,
                              enum catalog_status status);

/* ---- an agent's responses about its own host (host.c) ---- */

struct consul_host_item {
    const struct consul_definition *is;
    /* Of a check, its result. Of a service, a status that its health is never better than. */
    enum catalog_status status;
    struct span output;
    bool visible; /* to the caller; other items still count for the health of their service */
};

struct consul_host {
    struct span node, address, datacenter;
    struct consul_host_item *items;
    size_t n;
};

/* True for the reads that consul_write_host_response answers. */
bool consul_is_host_read(const struct consul_call *c);
/* Writes the response into body. *out points into body. */
void consul_write_host_response(const struct consul_call *c, const struct consul_host *host,
                                struct buf *body, struct arena *arena, struct http_answer *out);
