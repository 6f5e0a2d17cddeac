/* host_int: declarations shared by the files of the agent. */
#pragma once
#include "api/consul/definition.h"
#include "base/map.h"
#include "base/vec.h"
#include "checker/checker.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/dial/dial.h"
#include "io/thread/thread.h"
#include "io/udp/udp.h"
#include "wire/http1/http1.h"
#include "wire/http1/response.h"

enum {
    AGENT_SERVERS_MAX = 32,
    /* Maximum number of local client connections. The same limit applies to queued writes and to
     * pending DNS queries. */
    AGENT_CLIENTS_MAX = 4096,
    /* Clients of --listen-https may use only this many, so that they cannot lock the host out. */
    AGENT_GUESTS_MAX = AGENT_CLIENTS_MAX / 2,
    AGENT_REQUEST_BYTES_MAX = 4 << 20,
    AGENT_RESPONSE_BYTES_MAX = 256 << 20,
    AGENT_FILE_BYTES_MAX = 8 << 20,
    AGENT_CONNECT_MS = 2000,
    /* Timeout of a request to a member. It is long enough for a member without a quorum to respond
     * with its own error first. */
    AGENT_REQUEST_MS = 15000,
    AGENT_RETRY_MS = 2000,
    AGENT_SEEN_MARKS_MAX = 1024,
    AGENT_LATE_WRITES_MAX = 16,
};

struct agent;

#define AGENT_LOG(...) ((void)cli_error(EXIT_DONE, __VA_ARGS__))

/* ---- link.c: a connection to a host name or an address ---- */

struct agent_conn;
struct agent_conn_options {
    struct tcp_address address;
    struct tls_context *tls; /* NULL for plaintext */
    struct span tls_name;    /* the TLS server name; if empty, the host of the address is used */
    bool datagram;
    /* True if the connection goes to a cluster member. The host name is then resolved by a separate
     * worker, so that it does not wait behind the DNS lookups of health checks. */
    bool to_member;
};

/* Starts connecting to a host, trying each of its addresses in turn. `callback` receives the
 * connection events that io/dial defines. */
struct agent_conn *agent_conn_open(struct agent *a, const struct agent_conn_options *o,
                                   dial_callback *callback, void *context);
void agent_conn_send(struct agent_conn *conn, struct span bytes);
void agent_conn_send_tcp_rst_on_close(struct agent_conn *conn);
void agent_conn_close(struct agent_conn *conn);

/* ---- exchange.c: an HTTP request to any member ---- */

struct agent_server {
    struct tcp_address address;
    bool tls;
    /* True if the member has answered a heartbeat since the quorum was lost, and has not failed
     * since. `revision` is the revision that it reported then. */
    bool answers_without_quorum;
    uint64_t revision;
};
struct agent_servers {
    struct agent_server items[AGENT_SERVERS_MAX];
    size_t n, current;
    size_t last_chosen; /* the member that the heartbeats last led the agent to use */
};
/* If `server_index` is the preferred member, makes the next member in the list the preferred
 * one. */
void agent_fail_over_from_server(struct agent_servers *s, size_t server_index);

/* One HTTP request to the cluster, which is tried at one member after another. The caller zeroes
 * the struct and sets the first five fields. */
struct upstream_request {
    /* Receives the response. If no member has answered, `r` is NULL and x->why has the last error.
     * The response is valid only during the callback, which may restart or free `x`. */
    void (*done)(struct upstream_request *x, const struct http1_response *r);
    void *context;
    int64_t timeout_ms; /* applies to each member that is tried */
    /* True if the request may be retried at another member even after it was sent. */
    bool repeatable;
    /* True if a rate-limited request is sent once more, after a pause. */
    bool paced;
    /* The time at which a blocking query's wait ends. A retry waits only for the remaining time. */
    int64_t wait_end_ms;
    char why[TCP_WHY_MAX + TCP_ADDRESS_MAX];
    bool sent;
    /* An attempt was sent but timed out or failed without a response. That member may still apply
     * the request. */
    bool abandoned;
    size_t server;

    struct agent *agent; /* NULL unless the exchange is running */
    struct buf request;
    uint32_t failed_servers; /* one bit for each member at which the request has failed */
    bool was_rate_limited;
    struct member_connection *connection; /* NULL during the pause after a rate limit */
    struct loop_timer timer;
};

/* Sends an HTTP request to the cluster; request->done receives the result. `headers` holds complete
 * header lines, including their line endings. */
void agent_upstream_send_request(struct agent *a, struct upstream_request *request,
                                 struct span method, struct span target, struct span headers,
                                 struct span body);
/* Cancels the request `request`. Does nothing if it is not in progress. */
void agent_upstream_cancel_request(struct upstream_request *request);
void agent_close_all_upstream_connections(struct agent *a);
/* True if the member has accepted a write provisionally, that is, without a quorum to commit it.
 * `r` may be NULL. */
bool agent_response_is_provisional(const struct http1_response *r);
/* These two functions handle a member's heartbeat response. Call the first if the member reports a
 * quorum; it moves waiting reads from other members to this one. Call the second if the member
 * reports no quorum. */
void agent_move_reads_to_member_with_quorum(struct agent *a, size_t server_index);
void agent_record_that_member_lacks_quorum(struct agent *a, size_t server_index);
/* Of the members that answer heartbeats without a quorum, prefers the one with the highest
 * revision, and moves waiting reads to it. Does nothing if there are no such members. */
void agent_prefer_most_recent_member(struct agent *a);
/* Returns the connect timeout, after which the next member is tried. */
int64_t agent_connect_timeout_ms(const struct agent *a);
/* Returns the HTTP header lines with this node's name and the ACL token. `token` may be empty. */
struct span agent_build_node_name_and_token_headers(const struct agent *a, struct span token,
                                                    struct arena *arena);
/* The same for a request of a client, which the agent's certificate must not authorize. */
struct span agent_build_headers_for_client(const struct agent *a, struct span token,
                                           struct arena *arena);

/* ---- cache.c: an LRU cache of the last successful responses ---- */

struct agent_cache {
    struct map items;
    struct cached *newest, *oldest;
    size_t bytes, bytes_max;
};

/* Stores a response in the cache. An empty `value` removes the key. */
void agent_cache_put(struct agent *a, struct span key, struct span value);
/* Looks up a cached response and its age. *value is valid until the next agent_cache_put. */
bool agent_cache_get(struct agent *a, struct span key, struct span *value, int64_t *age_ms);
void agent_cache_drop_prefix(struct agent *a, struct span prefix);
void agent_cache_close(struct agent *a);

/* ---- client.c: the TCP connection of a local client, with one request at a time ---- */

struct agent_client {
    struct agent *agent;
    struct agent_client *next, **place;
    int fd;
    struct buf in, out;
    /* Set for a client of --listen-https, which the code calls a guest. `wire` holds the encrypted
     * output. */
    struct tls *tls;
    struct buf wire;
    size_t sent;
    struct http1 *http; /* NULL for DNS */
    bool closing;       /* close the connection once the output is sent */
    bool lingers;       /* the last response is sent, and further input is discarded */
    bool input_ended;
    /* If a request is in progress, cancel(pending) is called when the client disconnects. */
    void (*cancel)(void *pending);
    void *pending;
    struct loop_timer resume, idle;
};

void agent_start_serving_clients(struct agent *a);
void agent_close_all_clients(struct agent *a); /* also closes the listeners */
/* Call after appending an answer to c->out. */
void agent_client_finish_response(struct agent_client *c);

/* ---- http.c, dns.c ---- */

/* Each function starts to handle the next request in c->in. It returns false if that request has
 * not arrived completely. */
bool agent_http_handle_next_request(struct agent_client *c);
bool agent_dns_handle_next_query(struct agent_client *c);
void agent_respond_text(struct agent_client *c, int status, struct span text);
void agent_forward_response_to_client(struct agent_client *c, const struct http1_response *r);
void agent_respond_unreachable(struct agent_client *c, const struct upstream_request *request);
/* Stops trusting the ACL token `credential` if `r` is the error "ACL not found". The agent drops
 * the token's cached responses, and will refuse its writes while the cluster is unreachable. */
void agent_evict_cache_if_token_invalid(struct agent *a, struct span credential,
                                        const struct http1_response *r);
/* Fails the consistent reads in progress if no member is reachable, or if none with a quorum has
 * answered for so long that the cluster may have ended this host's sessions. */
void agent_fail_reads_if_cut_off(struct agent *a);
void agent_dns_on_udp_readable(void *agent, int fd, int events);
/* Makes the agent prefer the DNS server on the host of the member at `server_index`. */
void agent_dns_prefer_server(struct agent *a, size_t server_index);
void agent_dns_close(struct agent *a);

/* ---- local.c: reads of this host's services and checks ---- */

/* Answers a read of this host's services or checks from the agent's own registrations.
 *
 * The agent cannot check permissions. It must first forward the request to a member, without
 * ?filter, to learn what the caller may read.
 * - `server_response` is the body of the member's response. It may be empty if every service and
 *   check was registered with the caller's `token`.
 * - `acl_check_header` is the value of that response's CONSUL_READABLE_HEADER.
 * - If `use_server_maintenance` is set, maintenance mode is taken from that response instead of
 *   from the agent's state. */
void agent_respond_from_local_state(struct agent *a, const struct consul_call *c, struct span token,
                                    struct span server_response, struct span acl_check_header,
                                    bool use_server_maintenance, struct arena *arena,
                                    struct http_answer *out);
/* Returns an HTTP header line for a request to a cluster member. The header asks the member whether
 * the ACL token may read this agent's node, and which of the agent's services it may read. */
struct span agent_read_permission_header(const struct agent *a, const struct consul_call *c,
                                         struct span token, struct arena *arena);
bool agent_all_registrations_use_token(const struct agent *a, struct span token);

/* ---- entry.c: the node's services, checks and maintenance marks ---- */

struct agent_registration {
    struct agent *agent;
    struct arena arena;
    struct consul_definition is;
    bool from_file;
    /* The ACL token that this service had before a definition file renamed it. It is kept until the
     * cluster accepts the new name, because the new token may not be allowed to deregister the
     * service under its old name. */
    struct span former_token;
    /* What the agent still has to send to the cluster:
     * - `gone`: the deregistration, after which this struct is freed;
     * - `unsent`: the definition;
     * - `status_unsent`: the check's status.
     *
     * If maintenance mode was turned off without a quorum, this struct is kept, with `gone` set,
     * until a member with a quorum confirms the change. If `unsent` is also set, the "disable"
     * request must be sent again. */
    bool gone, unsent, status_unsent;
    /* A member has refused this entry since the agent last compared its registrations with the
     * catalog. */
    bool refused;
    bool complained;     /* A member's refusal of this entry has already been logged. */
    bool failure_logged; /* The result of sending its failure with the agent's token is logged. */
    bool transient;      /* The last refusal was a rate limit or a server error. */
    int64_t sent_ms;
    /* The service's tags as overridden in the catalog, in JSON. The agent keeps them when it
     * registers the service again to repair a difference. */
    struct buf kept_tags;
    /* If the catalog's list lacks this service, the service may still exist but be hidden from the
     * agent's ACL token. To find out, the agent reads the service with the service's own token, and
     * then reads its checks. This field says which of those reads is due. */
    enum { LIST_NOTHING, LIST_SERVICE, LIST_CHECKS } list_due;
    bool seen;
    /* For a maintenance entry: true if the catalog did not show this maintenance mode when the
     * agent last read the node's checks. */
    bool unlisted;
    /* True to deregister through /v1/catalog instead of /v1/agent. It is set in two cases:
     * - The catalog has a service or check that the agent does not know.
     * - /v1/agent has refused the deregistration. It may report a missing permission as 404,
     *   whereas /v1/catalog reports the real cause. */
    bool foreign;

    enum catalog_status status;
    struct buf output;
    struct buf certificate; /* that a TLS check has last seen, in PEM */
    struct buf reporter;    /* the ACL token of the last check update that a member accepted */
    bool has_reporter;
    /* If a member has refused the entry's ACL token, the hash of that token; otherwise 0. The agent
     * then no longer accepts writes with that token without asking a member. The field is reset
     * when a member accepts a client's write with the token. */
    uint64_t refused_token;
    int64_t critical_ms; /* when the check became critical */
    int64_t expires_ms;  /* the Unix time at which a TTL check expires */
    unsigned successes, failures;
    struct loop_timer timer;
    struct check_run *run;
};

/* Like agent_registration_get, but also finds a removed entry whose removal has yet to be sent. */
struct agent_registration *agent_registration_get_even_if_removed(const struct agent *a,
                                                                  enum consul_definition_kind kind,
                                                                  struct span id);
struct agent_registration *agent_registration_get(const struct agent *a,
                                                  enum consul_definition_kind kind, struct span id);
/* Adds or replaces an entry, and queues it for sending to the cluster. A replaced check keeps its
 * status. */
struct agent_registration *
agent_registration_put(struct agent *a, const struct consul_definition *d, bool from_file);
/* Marks the entry as removed. For a service, also frees its checks and its maintenance entry. */
void agent_registration_remove(struct agent_registration *e);
/* Queues the deregistration of a service or check that the cluster has and the agent does not. It
 * uses `token`, or the agent's token if that is empty. */
void agent_queue_deregistration_from_catalog(struct agent *a, enum consul_definition_kind kind,
                                             struct span id, struct span token);
void agent_registration_free(struct agent_registration *e);
bool agent_registration_belongs_to_service(const struct agent_registration *e,
                                           struct span service_id);
/* Returns the entry's token, or the agent's token if the entry has none. */
struct span agent_registration_effective_acl_token(const struct agent_registration *e);
/* True if a client's `token` is the agent's own credential. An empty one is not, if the agent may
 * be logging in with its certificate. */
bool agent_is_own_token(const struct agent *a, struct span token);
/* True if a client's `token` is the credential with which the entry is registered. */
bool agent_registration_has_token(const struct agent_registration *e, struct span token);
/* Loads the agent's service and check definition files. On failure, changes nothing and sets
 * *why. */
bool agent_load_definition_files(struct agent *a, struct span *why, struct arena *arena);
/* Load and save the entries in the data directory. Both functions log their errors. */
bool agent_load_saved_registrations(struct agent *a);
bool agent_save_registrations(struct agent *a);
/* Reads a whole file into the arena. On failure, returns false and sets errno. */
bool agent_read_file(const char *path, struct arena *arena, struct span *out);

/* ---- ttl.c: the results of TTL checks in the data directory; both functions log errors ---- */

void agent_restore_ttl_checks(struct agent *a, struct arena *arena);
void agent_save_ttl_check_statuses(struct agent *a);

/* ---- maintenance.c: the copy of the cluster's maintenance state ---- */

struct jdoc;
/* Returns the maintenance entry (the "mark") of a service, or of the node if the ID is empty.
 * Returns NULL if there is none. */
struct agent_registration *maintenance_find_registration(const struct agent *a,
                                                         struct span service_id);
/* True if the agent knows that a member has this node, or one of its services, in
 * maintenance. */
bool maintenance_is_on_anywhere(const struct agent *a);
/* Updates the agent's record of maintenance mode, for its node and services, from a response to GET
 * /v1/health/node. A service may be in maintenance at the agent but not in the response. Call
 * maintenance_end_or_resend afterwards to handle such services. */
void maintenance_reconcile_with_catalog(struct agent *a,
                                        const struct http1_response *node_health_response,
                                        const struct jdoc *checks);
/* True if the response shows that the cluster was restored from a backup since the agent last
 * compared its registrations with the catalog. */
bool agent_detect_restore(const struct agent *a, const struct http1_response *response);
/* All fields are 0 if the response has no CONSUL_HISTORY_HEADER. */
struct agent_history agent_parse_history_header(const struct http1_response *response);
/* Handles each service whose maintenance mode is on at the agent but off in the catalog:
 * - If the catalog has the service, the agent treats the maintenance as ended.
 * - If the catalog has lost the service, the agent sends the maintenance mode again.
 * - If the service must still be looked up with its own ACL token, nothing happens yet.
 *
 * `catalog_services` lists this node's services in the catalog. NULL means that none was lost. */
void maintenance_end_or_resend(struct agent *a, const struct jdoc *catalog_services);
/* Reconciles the agent's copy of one service's maintenance mode with the cluster's. `checks` is a
 * member's response to /v1/agent/checks, requested with that service's own ACL token. */
void maintenance_reconcile_service(struct agent *a, struct span service_id,
                                   const struct jdoc *checks);
/* Records the outcome of a client's request to turn maintenance mode on or off, for the service or
 * node in `d`.
 * - `accepted`: a member accepted the request.
 * - `outcome_unknown`: a member did not answer, and may still apply the request.
 *
 * Both are true if one member timed out and the next accepted the retry. */
void maintenance_record_request_outcome(struct agent *a, const struct consul_definition *d,
                                        bool enable, bool accepted, bool outcome_unknown);
/* Records that a member without a quorum has accepted a request to end the service's maintenance
 * mode. The request's ACL `token` is saved, in case the agent must send it again. Does nothing if
 * the service is not in maintenance. */
void maintenance_mark_provisional_end(struct agent *a, struct span service_id, struct span token);
/* Handles the response after the agent has resent a maintenance change that a member had accepted
 * without a quorum. Returns false if the request has to be retried. Otherwise `mark` may have been
 * freed. */
bool maintenance_handle_resend_response(struct agent_registration *mark,
                                        const struct http1_response *r);
/* Call this before registering a service again because the catalog has it under the wrong name.
 *
 * If a client has turned maintenance mode off without a quorum, and that change is not committed
 * yet, the rename turns maintenance back on. After this call, the agent turns it off again when
 * that happens. */
void maintenance_on_reregistration(struct agent *a, struct span service_id);

/* ---- drift.c: comparing with the catalog; `catalog_copy` is NULL if it lacks the entry ---- */

/* Queues the service for sending if `catalog_copy`, the catalog's copy, differs from its
 * definition. */
void agent_resync_service_if_catalog_differs(struct agent_registration *e,
                                             const struct jdoc *catalog_copy);
/* Returns the service definition to send to the cluster. It keeps any tags that were changed in the
 * catalog under EnableTagOverride (e->kept_tags). The result may point into sync.arena. */
struct consul_definition
agent_build_service_definition_for_sync(const struct agent_registration *e);
bool agent_health_check_differs_from_catalog(const struct agent_registration *e,
                                             const struct jdoc *catalog_copy);
/* True if the node's metadata differs between `register_request_body`, the agent's body for
 * catalog/register, and `server_response`, a member's response to agent/self. */
bool agent_node_meta_differs_from_catalog(struct agent *a, struct span register_request_body,
                                          const struct jdoc *server_response);

/* ---- check.c ---- */

/* Returns why the agent cannot run the check, or NULL. */
const char *agent_validate_health_check(const struct agent *a, const struct consul_definition *d,
                                        bool from_file);
/* Restricts a check that a client of --listen-https registers, so that it cannot reach the ports
 * that only the host can. Returns why the check is refused, or NULL. */
const char *agent_confine_guest_check(const struct agent_client *c, struct consul_definition *d,
                                      struct arena *arena);
void agent_schedule_health_check(struct agent_registration *e);
void agent_expire_ttl_check_in(struct agent_registration *e, int64_t ms);
void agent_stop_health_check(struct agent_registration *e);
void agent_set_status_of_ttl_check(struct agent_registration *e, enum catalog_status status,
                                   struct span output);
/* Deregisters the services that have been critical for longer than their
 * DeregisterCriticalServiceAfter. */
void agent_reap_critical_services(struct agent *a);

/* ---- sync.c: sends all writes about this node, one at a time to keep them in order ---- */

#define ALIVE_PATH "agent/check/update/" CONSUL_HOST_CHECK
#define NODE_CHECKS_PATH "health/node/"

enum sync_step {
    STEP_ADDRESS,
    STEP_SELF,
    STEP_LOCK,
    STEP_MAINTENANCE,
    STEP_NODE,
    STEP_HOST_CHECK,
    STEP_ALIVE,
    STEP_SERVICES,
    STEP_CHECKS,
    STEP_NONE,
};

/* A point in a cluster's history. A field is 0 if it is unknown. */
struct agent_history {
    uint64_t cluster_id, revision;
    uint64_t applied_revision; /* the member's own revision, which may be stale */
};

/* A request to turn maintenance on or off that got no response. The member may still apply it
 * later. */
struct late_write {
    uint64_t service_hash, reason_hash;
    int64_t until_ms;
    bool on;
    bool reversed; /* A later write through this agent has made the opposite change. */
    /* True if the agent ignores this record until the service is renamed. Such a record is made
     * when a member without a quorum accepts a request to turn maintenance off. A rename that
     * commits before that request turns maintenance back on, and the agent then turns it off
     * again. */
    bool only_if_renamed;
};

struct agent_sync {
    struct upstream_request exchange, heartbeat;
    struct arena arena; /* holds the data of the agent's current request to a member */
    struct loop_timer wake, compare, beat, after_merge;
    enum sync_step step; /* the current step of comparing the agent's entries with the catalog */
    /* If true, local clients' writes wait until the agent has restored its registrations that are
     * missing from the cluster's catalog. */
    bool holds_writes;
    bool node_unsent;
    /* The node's address and metadata have yet to be sent. They are written with catalog/register,
     * which needs a quorum. */
    bool record_unsent;
    /* A hash of this node's address in the catalog, saved whenever the catalog shows the node as
     * dead.
     *
     * If the catalog later shows a live node with our name but not our current address, another
     * host is usually using the name. But it may also be our own node: a registration without a
     * quorum revives the node without updating its address. In that case the address still matches
     * this hash, and the agent may overwrite it. */
    uint64_t old_address;
    /* Index of the member that gets the next heartbeat while the agent searches for a member with a
     * quorum. */
    size_t next_to_query;
    /* When a heartbeat last got a response that did not report a lost quorum. */
    int64_t quorum_seen_ms;
    /* True if the last response to a heartbeat or to another of the agent's own requests reported
     * that there is no quorum. */
    bool lacks_quorum;
    /* True if a member has accepted one of the agent's writes without a quorum. It is cleared when
     * the agent next reads the node's checks from a member that has a quorum. */
    bool unconfirmed;
    /* The last comparison with the catalog failed with an error that is not transient. */
    bool node_refused;
    /* A lock that keeps other agents on this host from using the same node; may be -1. */
    int lock_fd;
    uint64_t lock_key;
    /* The cluster's ID and revision when the agent last read the maintenance state from it. A
     * different ID or a lower revision later on means that the cluster was restored. */
    struct agent_history history;
    /* Incremented whenever the agent's copy of the maintenance mode of its node or services
     * changes. A cached response that was stored with an older value may show an outdated
     * maintenance mode. */
    uint64_t marks_version;
    /* Hashes of the maintenance checks that the agent has seen in the catalog, oldest first. With
     * them the agent can recognize an old maintenance check that reappears because the cluster was
     * restored from a backup. */
    uint64_t seen_marks[AGENT_SEEN_MARKS_MAX];
    size_t n_seen_marks;
    struct late_write late_writes[AGENT_LATE_WRITES_MAX];
    /* True after the cluster was restored from a backup, until the agent has corrected the outdated
     * maintenance modes that the backup may contain. */
    bool restored;
    /* Until this time, a request that gets 429 fails at once instead of being retried after a
     * pause. */
    int64_t unpaced_until_ms;
    bool paused; /* Sending is paused until the next comparison with the catalog. */
    /* True if the next request to send is a client's write. Those alternate with the agent's own
     * requests. */
    bool clients_turn;
    /* `kind` and `id` identify the service, check or maintenance that the agent is currently
     * sending to a member. */
    enum consul_definition_kind kind;
    struct span id;
    bool removes;
    /* True if a 404 response to the current deregistration could mean either "not registered" or
     * "permission denied". /v1/catalog/deregister would tell these apart, but it needs a quorum, so
     * the agent had to use /v1/agent. */
    bool ambiguous;
    /* Set during shutdown if the node has to stay registered in the catalog. */
    bool keeps_node;
    /* `leaving` is set when shutdown begins. Its first step is to check once more what is in
     * maintenance mode. `left` is set once the last request of the shutdown has been sent. */
    bool leaving, left;
    bool warned;    /* The warning that the agent's token cannot read services has been logged. */
    char why[1024]; /* the error message of the last failure */
};

void agent_start_catalog_sync(struct agent *a);
void agent_stop_catalog_sync(struct agent *a);
void agent_schedule_catalog_sync(struct agent *a); /* Call when there may be something to send. */
/* Sends the pending change of an entry. No other request may be in progress. */
void agent_sync_send_registration(struct agent_registration *e);
void agent_schedule_anti_entropy(struct agent *a, int64_t ms);
/* Starts a sync of the agent's services and checks to the catalog. Clients' writes wait until the
 * catalog is repaired. Call only while no sync request is in flight. */
void agent_pause_writes_and_resync_catalog(struct agent *a);
/* Sends a request to a member on behalf of this node. `path` is relative to /v1/. The arguments may
 * point into a->sync.arena. */
void agent_sync_send_request_to_server(struct agent *a, const char *method, struct span path,
                                       struct span token, struct span body,
                                       void (*done)(struct upstream_request *x,
                                                    const struct http1_response *r));
/* Sends a client's write in the same way, with only the client's permissions. */
void agent_sync_relay_write(struct agent *a, struct span path, struct span token, struct span body,
                            void (*done)(struct upstream_request *x,
                                         const struct http1_response *r));
/* Returns `prefix` followed by the escaped ID. */
struct span agent_sync_build_url_path(struct agent *a, const char *prefix, struct span id);
struct span agent_sync_build_maintenance_url_path(struct agent *a, struct span service_id,
                                                  bool enable, struct span reason);
struct span agent_encode_health_check_status(struct agent *a, enum catalog_status status,
                                             struct span output);
/* Returns the body of catalog/register for this node or, unless `whole`, of catalog/deregister. */
struct span agent_sync_node_body(struct agent *a, bool whole);
/* Returns the body of a successful response if it is JSON of this type, or else NULL. */
const struct jdoc *agent_sync_read_body(struct agent *a, const struct http1_response *r,
                                        bool array);
const char *agent_sync_describe_failure(struct agent *a, const struct upstream_request *x,
                                        const struct http1_response *r);

/* ---- leave.c ---- */

/* Sends the next request of the shutdown. No other request may be in progress. */
void agent_leave(struct agent *a);
/* Ends the shutdown after the request `x` has failed, without further deregistrations. */
void agent_give_up_leaving(struct upstream_request *x, const struct http1_response *r);

/* ---- write.c: clients' writes to /v1/agent/, applied locally once a member accepts them ---- */

bool agent_is_service_or_check_write(const struct consul_call *call);
void agent_queue_client_write(struct agent_client *c, const struct http_request *http,
                              struct span token);
void agent_process_next_client_write(struct agent *a);
/* True if the response says that the member does not know the service or check. */
bool agent_is_not_found_response(const struct http1_response *r);
/* Records that the cluster has refused this ACL token, so that the agent also refuses the token's
 * writes while no member is reachable. */
void agent_deny_offline_writes_for_token(struct agent *a, struct span token);
/* True if an update of the TTL check `e` with a trusted ACL token is waiting to be applied, and
 * does not report a failure. */
bool agent_has_queued_healthy_update(const struct agent_registration *e);
void agent_free_queued_client_writes(struct agent *a);

/* ---- agent.c ---- */

struct agent_metrics {
    int64_t requests, cached_answers, dns_queries, dns_failures, check_runs, heartbeats;
    int64_t refusals, reload_failures, overloads;
};

struct agent {
    const struct options *options;
    struct arena *arena;
    struct loop *loop;
    struct span node, token, default_token;
    struct span datacenter;             /* empty until it is known */
    char address[CATALOG_ADDRESS_TEXT]; /* "" until it is known */
    int64_t ttl_ms, compare_ms;
    const char *saved_path; /* NULL without --data-dir */
    uint64_t saved_hash;
    /* Hashes of the TTL checks' statuses, as last written and as last reported unwritable. */
    uint64_t saved_statuses, unsaved_statuses;
    struct file *folder_lock;

    struct agent_servers servers, dns_servers;
    /* The member that we prefer for DNS queries (agent_dns_prefer_server).
     * This is an index in `servers`. Queries go to the DNS server on that member's host. */
    size_t dns_followed;
    /* After a DNS failover, the earliest time at which queries may return to the preferred
     * member. */
    int64_t dns_follow_ms;
    struct tls_context *tls, *https;
    struct checker checker;
    struct worker *lookups[2];
    struct member_connection *connections;
    bool reachable; /* Cleared when no member answers a request; set again at the next response. */
    /* Set when a member reports that it has no quorum. Cleared when any member reports that it has
     * a quorum. */
    bool no_quorum;
    bool is_open; /* the last member to answer said that authentication is off */
    bool joined;  /* the cluster has accepted this host's registration under its node name */
    bool serving, ready, stopping;

    int http_fd, https_fd, dns_fd, signals_fd;
    struct udp *udp;
    struct loop_timer accept_again, tick, stop;
    struct agent_client *clients;
    struct dns_query *queries;
    struct client_write *writes;
    size_t n_clients, n_guests, n_queries, n_writes;

    VEC(struct agent_registration *) entries;
    struct agent_sync sync;
    struct agent_cache cache;
    struct agent_metrics metrics;
};

void agent_set_timer(struct agent *a, struct loop_timer *t, int64_t in_ms,
                     void (*callback)(void *context), void *context);
/* Call after each attempt to register the node. The first call starts serving clients. */
void agent_on_node_registration_attempted(struct agent *a);
bool agent_reload(struct agent *a, struct span *why, struct arena *arena);
void agent_write_metrics(const struct agent *a, struct buf *out);
