/* discovery: the node's service registry: the catalog of applied registrations, and the writes to
 * it.
 *
 * The APIs read the catalog. It is notified of each change before any other subsystem, so a
 * response is never older than the state. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "core/catalog/regions.h"

struct call;
struct http_request;
struct node;
struct call;
struct http_request;
struct part;
struct resolver;

/* Returns NULL if there is no state or the catalog is being built. Callers respond with 503 or
 * SERVFAIL. */
const struct catalog *discovery_catalog(const struct node *n);
/* Returns the catalogs of the other regions, or NULL if this is not a region or they are still
 * loading. */
const struct catalog_regions *discovery_remote_catalogs(const struct node *n);
const struct geo *discovery_geo_map(const struct node *n); /* NULL without --geo-map */
struct resolver *discovery_resolver(const struct node *n);

/* Sends the matching services to their subscribers again in full, including mesh settings. "*"
 * matches any name. */
void discovery_resend_services(struct node *n, struct span ns, struct span service);

/* ---- writing ---- */

/* Writes to the service registry. `done` is called once, either immediately or when this member has
 * applied the write, but not if the call has ended by then. It receives an error from
 * catalog_build_write_txn, or the reason why the write or the caller was refused. Whatever `write`
 * points to must live as long as the call. */
typedef void discovery_done(struct call *call, enum err e);
void discovery_write_registry(struct call *call, const struct catalog_write *write,
                              discovery_done *done);

/* Returns the IP address of the host that a caller acts for: the caller's own, this member's for a
 * local caller, or the one that a trusted proxy reports (--trusted-proxies). Allocated in the
 * call's arena. */
struct span discovery_caller_host(struct call *call, const struct http_request *r);

/* dns_part must be listed after discovery_part. */
extern const struct part discovery_part, dns_part;
extern const struct part remote_catalogs_part, geo_part;
extern const struct part services_part;  /* the REST API for services */
extern const struct part partition_part; /* must directly follow discovery_part */
