/* consul_int: internal declarations shared by the files of this folder. */
#pragma once
#include "api/consul/consul.h"
#include "api/consul/filter.h"

struct jdoc;

/* ---- call.c ---- */

/* The state of parsing one request. On error, the functions that take it store an error response in
 * *refusal and return false. */
struct consul_request_parser {
    const struct http_request *http;
    struct arena *arena;
    struct consul_call *call;
    struct http_answer *refusal;
    struct span path, filter, wait, index, passing, enable;
    struct span cas, flags, acquire, release, limit, connect, max_stale, format, replace;
    uint64_t seen; /* a bit for each parameter that read_plain_parameter has already read */
    struct span tags[CONSUL_TAGS_MAX];
    struct catalog_pair node_meta[CONSUL_TAGS_MAX];
    /* The name of an unsupported query parameter in the request, or NULL. */
    const char *unsupported;
    bool stale, consistent, leader, has_replace, has_index, has_passing, has_enable;
    bool linearizable; /* ?consistency= asks for what ?consistent does */
    bool has_cas, has_flags, has_acquire, has_release;
    /* True if `confman agent` is parsing a definition whose checks it will run itself. */
    bool for_agent;
    const struct jdoc *field; /* the field that could not be decoded, or NULL */
};

__attribute__((format(printf, 3, 4))) bool
consul_reject_request(struct consul_request_parser *r, int status, const char *format, ...);
/* Accepts the same spellings as Go's strconv.ParseBool. */
bool consul_parse_bool(struct span s, bool *out) MUST_CHECK;
/* Parses an unsigned decimal integer. */
bool consul_parse_uint(struct span s, uint64_t *out) MUST_CHECK;

/* ---- body.c: JSON bodies ---- */

bool consul_parse_service(struct consul_request_parser *r) MUST_CHECK;
bool consul_decode_service_registration(struct consul_request_parser *r,
                                        const struct jdoc *doc) MUST_CHECK;
bool consul_parse_check(struct consul_request_parser *r) MUST_CHECK;
bool consul_decode_check_update(struct consul_request_parser *r) MUST_CHECK;

/* ---- keys.c, session.c, event.c ---- */

bool consul_parse_kv(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_txn(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_session(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_session_id(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_session_node(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_event(struct consul_request_parser *r) MUST_CHECK;

/* ---- query.c ---- */

bool consul_parse_query_definition(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_query_execute(struct consul_request_parser *r) MUST_CHECK;

/* ---- entry.c ---- */

bool consul_parse_catalog_register(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_force_leave(struct consul_request_parser *r) MUST_CHECK;
bool consul_parse_catalog_deregister(struct consul_request_parser *r) MUST_CHECK;

/* ---- fields.c ---- */

extern const struct filter_field consul_instance_fields[], consul_check_fields[],
    consul_node_fields[], consul_flat_fields[], consul_entry_fields[], consul_member_fields[],
    consul_event_fields[];
