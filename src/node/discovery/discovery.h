/* discovery: the registry of services in a node: the catalog of what is applied, and what writes to
 * it.
 *
 * Doors read the catalog, which is told of every change before anybody else, so an answer is never
 * older than the state. */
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

/* NULL: there is no state, or its index is being made: 503, SERVFAIL. */
const struct catalog *discovery_catalog(const struct node *n);
/* Those of the other regions. NULL: this is no region, or they are being loaded. */
const struct catalog_regions *discovery_regions(const struct node *n);
const struct geo *discovery_geo(const struct node *n); /* NULL: there is no geo-map */
struct resolver *discovery_resolver(const struct node *n);

/* Subscribers get these services in full again, with their settings in the mesh; "*": any. */
void discovery_retell(struct node *n, struct span ns, struct span service);

/* ---- writing ---- */

/* done is called once: maybe at once, else when the write is applied here. e: as core/catalog's
 * plans say, ERR_CONFLICT (others were quicker five times), what refuses a write, and who may not.
 * Not called when the call has ended before. What ask points at must live as long as the call. */
typedef void discovery_done(struct call *call, enum err e);
void discovery_write(struct call *call, const struct catalog_write *ask, discovery_done *done);

/* The host that a caller speaks of, by its IP address: its own; this one's if it calls from here;
 * what a proxy of ours says (trusted-proxies). In the call's arena. */
struct span discovery_agent(struct call *call, const struct http_request *r);

extern const struct part discovery_part, dns_part; /* the second stands behind the first */
extern const struct part remote_catalogs_part, geo_part;
extern const struct part services_part;  /* requests of the native door */
extern const struct part partition_part; /* right after discovery_part */
