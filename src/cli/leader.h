/* leader: finds an endpoint whose member has a leader.
 *
 * A member that is cut off from its peers holds a request for longer than the client waits, and
 * the outcome of a write is then unknown. So a command that has a choice asks before it sends. */
#pragma once
#include "base/err.h"
#include "base/span.h"
#include "cli/options.h"
#include "io/tcp/tcp.h"

enum { READINESS_BYTES_MAX = 512 };

/* Reads /health/ready, without a login and with a short timeout. The page is empty if the server
 * does not answer. */
void readiness_read(const struct options *o, const char *endpoint, char page[READINESS_BYTES_MAX]);
int readiness_timeout_ms(const struct options *o);
bool readiness_lacks_leader(const char *page);
/* False, with a reason of up to TCP_WHY_MAX bytes, if the endpoint is a fallback address of the
 * context and does not show that it belongs to the context's cluster. */
bool readiness_confirms_cluster(const struct options *o, const char *endpoint, char *why);

/* True only if the member says so; etcd and a server that does not answer say nothing. */
bool leader_is_missing_at(const struct options *o, const char *endpoint);
/* Returns ERR_NO_LEADER or ERR_UNHEALTHY (not ready) if the member reports that, else ERR_OK. */
enum err leader_check_member(const struct options *o, const char *endpoint);
/* If a probe of `one` times out, replaces it with the first endpoint of the list that has a leader,
 * advances *list past that, and warns. An endpoint that answers without a leader is taken only if
 * `one` reports none within --timeout. Otherwise returns false and changes nothing. */
bool leader_skip_silent_endpoint(const struct options *o, const char **list,
                                 char one[TCP_ADDRESS_MAX]);
/* Copies the first endpoint of the list that has a leader to `one`, and advances *list past it.
 * Returns false if there is none. If the reason to move is ERR_UNHEALTHY, it must also be ready. */
bool leader_find_endpoint(const struct options *o, enum err reason, const char **list,
                          char one[TCP_ADDRESS_MAX]);

/* Return ERR_NO_LEADER or ERR_UNHEALTHY if that is the response and it proves that the request
 * changed nothing, else ERR_OK. */
enum err leader_refused_grpc(const char *path, struct span status_text);
enum err leader_refused_http(const char *method, int status, struct span body);
/* True if a REST write with this error response may still be committed, or has been. */
bool leader_may_commit_http(int status, struct span body);
