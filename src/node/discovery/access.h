/* access: permission checks and answer accounting that all discovery APIs share. */
#pragma once
#include "core/catalog/catalog.h"
#include "node/serve/pipeline.h"

struct call;
struct node;
struct request;

/* The keys of all instances of a service. ns and service are escaped as in keys. */
struct kv_range discovery_service_range(struct span ns, struct span service, struct arena *arena);
struct call_resource discovery_service(enum call_verb verb, struct span ns, struct span service,
                                       struct arena *arena);
enum err discovery_may_read(struct node *n, const struct request *who, struct span ns,
                            struct span service) MUST_CHECK;

/* Authenticates a call again after it has waited, and updates `who`, which login_of filled in.
 * Lists are filtered by permission, so a caller that is no longer valid must get an error here, or
 * it would get an empty list. was_user: discovery_is_user held when the call began. */
enum err discovery_reauthenticate(struct call *call, struct request *who, bool was_user) MUST_CHECK;
bool discovery_is_user(const struct node *n, const struct request *who);

/* Charges --answer-bytes-max for an answer that has grown to `bytes` in total. Errors are those of
 * admit_more. */
enum err discovery_charge(struct call *call, size_t bytes) MUST_CHECK;
