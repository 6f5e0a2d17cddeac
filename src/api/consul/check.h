/* check: converts a Consul check definition into a catalog check. */
#pragma once
#include "api/consul/members.h"

enum given_truth { TRUTH_NONE, TRUTH_NO, TRUTH_YES };

/* A check as parsed, before the numbers are range-checked. */
struct given_check {
    struct span id, name, notes, service_id, status;
    struct span http, tcp, udp, grpc, h2ping, script, alias,
        alias_node; /* the target; only one of these is used */
    struct span method, body, server_name;
    struct texts args, headers;
    bool grpc_tls, tcp_tls, skip_verify;
    enum given_truth h2ping_tls;
    int64_t ttl_ms, hide_after_ms, interval_ms, timeout_ms;
    int64_t successes, warnings, failures; /* consecutive results needed to change status */
    /* The name of an unsupported target field that was set, such as "OSService". */
    const char *foreign;
};

/* The first two functions return false after storing an error response in r. */
bool take_check(struct reading *r, const struct jdoc *v, struct given_check *c) MUST_CHECK;
bool check_kind(struct reading *r, const struct given_check *c) MUST_CHECK;
/* True if s is empty, "passing", "warning" or "critical". */
bool good_status(struct span s);
/* Converts a validated check to the catalog's form. */
struct catalog_check check_taken(const struct given_check *g);
