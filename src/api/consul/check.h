/* check: converts a Consul check definition into a catalog check, and back. */
#pragma once
#include "api/consul/decode.h"
#include "wire/json/json.h"

enum optional_bool { OPTIONAL_UNSET, OPTIONAL_FALSE, OPTIONAL_TRUE };

/* A check as parsed, before the numbers are range-checked. */
struct parsed_check {
    struct span id, name, notes, service_id, status;
    struct span http, tcp, udp, grpc, h2ping, script, alias,
        alias_node; /* what to probe; only one of these fields is used */
    struct span method, body, server_name;
    /* The real type of a check that `confman agent` runs itself. The agent registers such checks as
     * TTL checks, and reports their results. */
    struct span agent_type;
    struct texts args, headers;
    bool grpc_tls, tcp_tls, skip_verify, no_redirects;
    enum optional_bool h2ping_tls;
    int64_t ttl_ms, hide_after_ms, interval_ms, timeout_ms;
    int64_t successes, warnings, failures; /* consecutive results needed to change status */
    int64_t output_max;
    /* The name of an unsupported target field that was set, such as "OSService". */
    const char *foreign;
};

/* Reads the fields of a check definition. On error, stores the error response in r and returns
 * false. */
bool consul_decode_check_fields(struct consul_request_parser *r, const struct jdoc *v,
                                struct parsed_check *c) MUST_CHECK;
/* Validates a check definition. On error, stores the error response in r and returns false. */
bool consul_validate_check(struct consul_request_parser *r,
                           const struct parsed_check *c) MUST_CHECK;
/* Rejects reserved check IDs. `service_id` is empty for a node's check.
 * - "serfHealth" is allowed only for a node's check.
 * - The IDs of maintenance checks are not allowed at `confman agent`. Elsewhere, the only one
 *   allowed for an instance's check is that of the same instance. */
bool consul_validate_check_id(struct consul_request_parser *r, struct span id,
                              struct span service_id) MUST_CHECK;
/* True if s is empty, "passing", "warning" or "critical". */
bool consul_is_valid_check_status(struct span s);
/* Converts a validated check to the catalog's form. */
struct catalog_check consul_convert_to_catalog_check(const struct parsed_check *check);
/* Writes the JSON field "Definition" of the check `c`, which is NULL for a built-in check. Headers,
 * the body and parts of the URL may hold credentials, and are left out unless `include_credentials`
 * is set. */
void consul_write_check_definition_json(struct jsonw *w, const struct catalog_check *c,
                                        bool include_credentials, struct arena *arena);
