/* registry: the node's service registry. It keeps the catalog of applied registrations, and
 * performs writes.
 *
 * The APIs answer from the catalog. The catalog is updated before any other subsystem learns of a
 * change, so a response is never older than the store. */
#pragma once
#include "core/catalog/regions.h"
#include "node/call/pipeline.h"
#include "node/registry/networks.h"
#include "node/registry/response_cache.h"

struct subsystem;

/* Returns the service catalog, or NULL if this member has no state yet or is still building the
 * catalog. On NULL, callers respond with HTTP 503 or DNS SERVFAIL. */
const struct catalog *registry_get_catalog_if_ready(const struct node *n);
/* Call this periodically to discard old values of provisional writes. After a provisional write is
 * replaced, merged or dropped, the catalog keeps its value in a history. The value is discarded
 * once this function has been called `periods` more times. */
void registry_forget_old_provisional_values(struct node *n, unsigned periods);
/* Returns the catalogs of the other regions, or NULL if this is not a region or they are still
 * loading. */
const struct catalog_regions *registry_remote_catalogs(const struct node *n);
/* True if our copies of the other regions' catalogs are incomplete, so a service that is missing
 * from them may still exist. That is the case while this member loads the copies, and while this
 * region is joining and has not received all their data. */
bool registry_is_loading_remote_catalogs(const struct node *n);
/* True while this region's leader is publishing the region's services for the first time, and the
 * federation has no other region yet. If services keep changing, the publishing never completes, so
 * the result becomes false after 10 s in any case. */
bool registry_is_first_publishing(const struct node *n);
/* Returns how stale the local copy of a region's catalog may be, in milliseconds. For example, 3000
 * means that the copy has everything that the region published more than 3 s ago. If the region has
 * been unable to publish its changes for some time, the result includes that time. */
int64_t registry_remote_staleness_ms(struct node *n, struct span region);
/* Returns the name that every protocol reports as the local datacenter: the region's name, or
 * --datacenter if this is not a region. */
struct span registry_datacenter(const struct node *n);
/* True if another region has this name. The value of --datacenter is an alias for the local
 * datacenter only if no other region has that name. */
bool registry_is_name_of_other_region(const struct node *n, struct span name);
/* Fills in the catalog node of the member at member_index in replica_members(n).
 * Returns false if its address is unknown. */
bool registry_member_to_catalog_node(struct node *n, size_t member_index, struct arena *arena,
                                     struct catalog_member *out);

/* Sends the matching services to their subscribers again in full, including mesh settings. "*"
 * matches any name. */
void registry_resend_service_to_subscribers(struct node *n, struct span ns, struct span service);

/* ---- permissions ---- */

/* Returns the namespace of a request that names none: that of its environment for a project's
 * application key, and "default" for everyone else. It is valid as long as the call. */
struct span registry_default_namespace(struct call *call);
/* The same for a lookup. In a project's own environment, it is that of the nearest ancestor in
 * which the service has instances. It is valid for this loop iteration. */
struct span registry_lookup_namespace(struct call *call, struct span service);
/* True if the caller is in an own environment, so that the result depends on the instances. */
bool registry_lookups_inherit(const struct call *call);
/* True if the caller has a role in some project. */
bool registry_caller_is_in_project(struct call *call);
/* Returns the key range of all instances of a service. ns and service must be escaped as in
 * keys. */
struct call_resource registry_service_acl_resource(enum call_verb verb, struct span ns,
                                                   struct span service, struct arena *arena);
/* Returns the resource that a caller must be allowed to write in order to change one instance. ns
 * and service are passed unescaped. */
struct call_resource registry_instance_acl_resource(struct span ns, struct span service,
                                                    struct span agent, struct span id,
                                                    struct arena *arena);
/* Returns what a write needs: write permission on the key of the instance or node that it is for.
 * `place` receives the parts of that key, whose service is empty if the instance is unknown. */
struct call_resource registry_write_needs(const struct catalog *c,
                                          const struct catalog_write *write,
                                          struct catalog_key_parts *place, struct arena *arena);
/* True if the caller may write every instance on host `a`, which may be NULL. */
bool registry_may_write_instances(const struct call_request *request,
                                  const struct catalog_agent *a);
/* Returns the resource that a lookup needs: read access to the service if one is named, and
 * otherwise just an authenticated user. Lists are filtered with registry_authorize_read, and count
 * against the rate limit of their namespace's prefix. ns and service are passed unescaped. */
struct call_resource registry_acl_resource_for_lookup(struct span ns, struct span service,
                                                      struct arena *arena);
bool registry_authorize_read(const struct call_request *request, struct span ns,
                             struct span service);
/* Returns the consistency level for a registry write. With authentication enabled, the write waits
 * for a read index, so that its credential is checked against current state.
 *
 * Without authentication, the write skips that wait. It can then commit even during a one-way
 * network failure, in which this member can send messages but receives no replies. */
enum call_consistency registry_consistency_level_for_writes(const struct node *n);

/* ---- writing ---- */

/* These functions return the reason why members cannot run a health check, or NULL if they can. */
const char *registry_validate_health_check(struct node *n, const struct catalog_check *c);
const char *registry_validate_health_checks(struct node *n, const struct catalog_record *r);

/* A call's writes to the registry, which run one after another. The protocol keeps this struct for
 * as long as the call lives, and sets only `call`. */
struct registry_writer {
    struct call *call;
    /* True once a write was accepted on this member only, without a Raft commit. The call's later
     * writes then follow it into the journal. */
    bool provisional;
    const char *why; /* a more specific text for the error of the last write, or NULL */
};

/* Writes to the service registry. `done` is called once, either immediately or when this member has
 * applied the write, but not if the call has ended by then. It receives an error from
 * catalog_build_write_txn, or the reason why the write or the caller was refused. Whatever `write`
 * points to must live as long as the call. */
typedef void registry_done(struct call *call, enum err e);
void registry_submit_catalog_write(struct registry_writer *writer,
                                   const struct catalog_write *write, registry_done *done);
/* Adds a header to the response of a successful call if its writes are provisional. */
void registry_mark_provisional(const struct registry_writer *writer, struct http_answer *a);
/* The error message for deregistering an unknown ID at a member that has no read index. */
#define REGISTRY_ABSENCE_UNCONFIRMED                                                               \
    "this member does not know the ID, but may have missed its registration; try again later, "    \
    "or at another member"

/* A read-modify-write of a service instance. Before each attempt, the `revise` callback builds
 * `write` from `stored`, which is NULL if the instance is not registered. The callback must not
 * redirect the write to another instance. If it returns an error, the write fails. */
typedef enum err registry_revise(struct call *call, const struct catalog_instance *stored,
                                 struct catalog_write *write);
void registry_read_modify_write(struct registry_writer *writer, const struct catalog_write *write,
                                registry_revise *revise, registry_done *done);

/* Returns the IP address of the caller's host, allocated in the call's arena. For a local caller,
 * that is this member's address. For a trusted proxy (--trusted-proxies), it is the client address
 * that the proxy reports.
 *
 * The result may be wrong until the catalog is ready, because this member's address is not known
 * yet. Either refuse such an early request at once, or call this again when the catalog is
 * ready. */
struct span registry_get_caller_host_ip(struct call *call, const struct http_request *r);
/* Records in each active health check who registered it: either that an administrator did, or the
 * caller's IP address. When the check runs, this information decides whether the check's output
 * may quote the probed target's response. The caller must have been authenticated. */
void registry_record_who_registered_checks(struct call *call, struct catalog_check *checks,
                                           size_t n);

/* ---- for node/health ---- */

/* How the last heartbeat of a TTL check reached this member (catalog_check_timer.via). */
enum {
    /* No heartbeat has arrived yet. The last write of the instance's record counts as a
     * heartbeat. */
    REGISTRY_VIA_RECORD,
    REGISTRY_VIA_SELF,
    REGISTRY_VIA_OTHERS, /* This and higher values: the heartbeat arrived through another member. */
};

/* Returns the catalog even while it is being built. The pointer never changes. */
struct catalog *registry_mutable_catalog(struct node *n);
/* The clock of health checks. Time during which this process was stalled does not count, because
 * it could not receive heartbeats. */
int64_t registry_clock_excluding_stalls_ms(const struct node *n);
void registry_advance_clock_excluding_stalls(struct node *n);
/* True if this member has been without a leader for so long that its writes are provisional. */
bool registry_is_provisional(const struct node *n);
void registry_record_provisional_heartbeat(struct node *n, const struct catalog_instance *i);
/* Handles a probe result locally if this member has no quorum, or instance `i` is only
 * provisionally registered. Returns true if it did. The caller must then neither send the result to
 * the leader nor use the pointer `i` again. */
bool registry_try_provisional_probe(struct node *n, const struct catalog_instance *i,
                                    const struct catalog_probe_report *report);
/* Provisional writes can raise this member's X-Consul-Index values above those of the other
 * members. This function proposes writes that make them equal again. Call it every second on each
 * member. */
void registry_sync_consul_indexes(struct node *n);
/* Call these two functions only on the leader, once the catalog is ready. */
void registry_propose_list_hashes(struct node *n);
void registry_purge_expired_instances_step(struct node *n);

/* ---- subsystems ---- */

extern const struct subsystem registry_subsystem, remote_catalogs_subsystem;
extern const struct subsystem services_subsystem;  /* the REST API for services */
extern const struct subsystem partition_subsystem; /* must directly follow registry_subsystem */

void services_handle_rest(struct call *call); /* registrations and lookups over REST */
/* Adds the registry changes of a REST transaction to call->rest->change. Call it before each
 * attempt to write the transaction. */
void services_add_to_change_set(struct call *call);
