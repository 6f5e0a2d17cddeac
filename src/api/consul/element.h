/* element: writes the nodes, instances and checks of a response as JSON. An element that fails the
 * request's filter is removed from the output again. */
#pragma once
#include "api/consul/consul_int.h"
#include "wire/json/json.h"

/* The state of writing one response. */
struct consul_response_writer {
    const struct consul_call *call;
    const struct consul_view *view;
    /* A copy of the requested service, to be used instead of the one in view->catalog; may be
     * NULL. */
    const struct catalog_service *service;
    /* A copy of the requested node, or NULL. It is used only if view->catalog is NULL. */
    const struct catalog_agent *requested_node;
    struct arena *arena;
    /* Scratch arenas: `record` for the current instance, `own` for short-lived values, and `parse`
     * for filtering one element. */
    struct arena record, own, parse;
    /* Caches the record of the agent that was read last, because an agent's instances are listed
     * consecutively. */
    const struct catalog_agent *node;
    struct catalog_record node_record;
    struct arena node_arena;
    struct consul_filter_state run;
    enum err err; /* set if the response exceeds its budget */
    struct jsonw w;
    struct http_answer *out;
    bool named;        /* write checks as fields of an object, keyed by ID */
    bool filters;      /* true if the request's ?filter is applied to each check */
    bool untyped;      /* write an empty "Type", as agent/health does */
    struct span state; /* write only checks with this status; empty for all */
};

struct list_item_start {
    size_t at;
    bool comma;
};

/* An instance with its parsed record. */
struct consul_parsed_instance {
    /* NULL if this struct describes a node (agent) rather than a service instance. */
    const struct catalog_instance *instance;
    const struct catalog_agent *agent;
    struct catalog_record record;
    struct span id; /* empty for a node */
    int64_t created, modified;
};

/* Returns false if the response is too large or its filter too expensive. The caller must then stop
 * its loop. */
bool consul_response_is_within_limits(struct consul_response_writer *t);

/* ---- fields and elements ---- */

void consul_write_raft_indexes_json(struct consul_response_writer *t, int64_t create,
                                    int64_t modify);
/* True if the caller is allowed to read the service. `service` is the escaped name that is used in
 * store keys. Pass "" to ask about node checks. */
bool consul_may_read_service(const struct consul_response_writer *t, struct span service);
void consul_write_node_id_json(struct consul_response_writer *t, const char *field_name,
                               const struct catalog_agent *a, struct span address);
void consul_write_empty_json_object(struct consul_response_writer *t, const char *field_name);
void consul_write_node_fields_json(struct consul_response_writer *t, const struct catalog_agent *a,
                                   const char *meta_field);
/* Accounts for reading this node's record in the CPU budget for ?filter=, without writing the node
 * to the response. */
void consul_filter_charge_node(struct consul_response_writer *t, const struct catalog_agent *a);
void consul_write_node_json(struct consul_response_writer *t, const struct catalog_agent *a);
/* Marks the start of one array element or object field in the output, so that
 * consul_apply_filter_to_last_json_item can remove it again. */
struct list_item_start consul_begin_list_item(const struct consul_response_writer *t);
/* Ends the array element or, if is_object_field is set, the object field that began at `start`. If
 * it fails the request's filter, removes it from the output and returns false. */
bool consul_apply_filter_to_last_json_item(struct consul_response_writer *t,
                                           struct list_item_start start, bool is_object_field);
/* Parses an instance's record into *out. The record is valid until the next call. */
void consul_parse_instance_record(struct consul_response_writer *t,
                                  const struct catalog_instance *i,
                                  struct consul_parsed_instance *out);
void consul_write_service_or_node_meta_json(struct consul_response_writer *t,
                                            const char *field_name, const struct catalog_record *r);
void consul_write_tagged_addresses_json(struct consul_response_writer *t, const char *field_name,
                                        const struct catalog_record *r);
/* Writes the empty fields Proxy and Connect. */
void consul_write_empty_proxy(struct consul_response_writer *t, const char *proxy_field,
                              const char *connect_field);
void consul_write_weights_json(struct consul_response_writer *t, const char *field_name,
                               const struct catalog_record *r);
void consul_write_instance_json_fields(struct consul_response_writer *t,
                                       const struct consul_parsed_instance *s, bool as_registered);
/* Writes an instance. If as_registered is set, writes it exactly as it was registered, because
 * clients compare the result with their registration. Otherwise an empty address is replaced by the
 * agent's. */
void consul_write_service_instance_json(struct consul_response_writer *t,
                                        const struct consul_parsed_instance *s, bool as_registered);

struct check_fields {
    struct span id, name, notes, output, type;
    enum catalog_status status;
    int64_t modified;
    const struct catalog_check *definition; /* NULL for a built-in check */
};
/* Writes a check of the instance or node, if it passes the request's filter. */
void consul_write_check_json(struct consul_response_writer *t,
                             const struct consul_parsed_instance *s, const struct check_fields *c);
/* Writes the check that shows the maintenance of the instance or node. */
void consul_write_maintenance_check_json(struct consul_response_writer *t,
                                         const struct consul_parsed_instance *s, struct span reason,
                                         int64_t modified);
/* Writes the instance's own checks, and a maintenance check if it is in maintenance. */
void consul_write_instance_checks_json(struct consul_response_writer *t,
                                       const struct consul_parsed_instance *s);
/* Writes the host's checks, which apply to all its instances, and optionally Consul's "serfHealth"
 * check. */
void consul_write_node_checks_json(struct consul_response_writer *t, const struct catalog_agent *a,
                                   bool with_serf_health);
/* Writes the field "Checks" with the host's and the instance's checks. */
void consul_write_all_checks(struct consul_response_writer *t,
                             const struct consul_parsed_instance *s);
/* Returns the node's liveness check, or NULL if it has none. That check passes as long as the
 * node's agent sends heartbeats. */
const struct catalog_check *consul_find_agent_liveness_check(const struct catalog_record *node);

/* ---- responses that a member and an agent both give (answer.c) ---- */

/* Sets up the scratch arenas of `t` and calls `write`. The caller must set t->call, t->view,
 * t->arena and t->out. */
void consul_run_response_writer(struct consul_response_writer *t,
                                void (*write)(struct consul_response_writer *t), struct buf *body);
/* Writes the response to GET agent/service/ID. `s` is NULL if the service is unknown. */
void consul_write_agent_lookup(struct consul_response_writer *t,
                               const struct consul_parsed_instance *s);
void consul_set_http_status_from_health(struct consul_response_writer *t,
                                        enum catalog_status status);
void consul_respond_health_service_not_found(struct consul_response_writer *t);

/* ---- parts of the large lists (answer.c) ---- */

/* Writes the route's response for t->service or t->requested_node. */
void consul_write_service_or_node(struct consul_response_writer *t);
/* Returns the node whose services or checks the request lists, or NULL. For the routes below
 * agent/, that is the caller's host. */
const struct catalog_agent *consul_find_requested_node(const struct consul_response_writer *t);
/* For a request that lists a node's services or checks: true if the response includes `i`, one of
 * that node's instances. */
bool consul_node_response_includes_instance(const struct consul_response_writer *t,
                                            const struct catalog_instance *i);
bool consul_may_read_node_record(const struct consul_response_writer *t,
                                 const struct catalog_agent *a);
/* True if both of these hold:
 * - The caller may read the node.
 * - The node has a record of its own, or at least one instance that is not hidden. */
bool consul_node_is_visible_to_caller(const struct consul_response_writer *t,
                                      const struct catalog_agent *a);
/* Writes the checks of the node, and of those of its instances that the caller may read. */
void consul_write_all_checks_on_node_json(struct consul_response_writer *t,
                                          const struct catalog_agent *a);
