/* leader: finds an endpoint whose member has a leader.
 *
 * A member that is cut off from its peers holds a request until the client times out, which leaves
 * the outcome of a write unknown. A command with several endpoints therefore checks that a member
 * has a leader before it sends the request there.
 *
 * A read that hangs is retried at the next endpoint, except for streams and downloads. A REST write
 * is never retried, because it may have several steps. A watch notices a hung member once its
 * stream has been idle for --timeout. */
#pragma once
#include "base/err.h"
#include "base/span.h"
#include "cli/options.h"
#include "io/tcp/tcp.h"

enum { READINESS_BYTES_MAX = 512 };

/* Reads the response body of /health/ready into `page`, without a login and with a short timeout.
 * `page` is empty if the server does not answer. */
void endpoint_fetch_readiness_page(const struct options *o, const char *endpoint,
                                   char page[READINESS_BYTES_MAX]);
int endpoint_readiness_probe_timeout_ms(const struct options *o);
bool readiness_page_reports_no_leader(const char *page);
/* Checks that a failover address stored in the context still belongs to the context's cluster. If
 * it cannot confirm that, returns false with a reason of up to TCP_WHY_MAX bytes. Other endpoints
 * always pass. */
bool endpoint_is_in_expected_cluster(const struct options *o, const char *endpoint, char *why);

/* True if the member reports that it has no leader. False for etcd, and for a server that does not
 * answer. */
bool endpoint_reports_no_leader(const struct options *o, const char *endpoint);
/* Returns ERR_NO_LEADER or ERR_UNHEALTHY (not ready) if the member reports that, else ERR_OK. */
enum err endpoint_check_readiness(const struct options *o, const char *endpoint);
/* True if every member in `list`, apart from `endpoint`, answers that it is ready. */
bool other_endpoints_are_ready(const struct options *o, const char *endpoint, const char *list);
/* Fails over if the endpoint `out` does not answer a short readiness probe:
 * - If an endpoint in *list has a leader, uses that one.
 * - Otherwise keeps `out` if it reports a leader within the full --timeout.
 * - Otherwise uses the first endpoint in *list that answers at all.
 * On failover, copies the new endpoint to `out`, advances *list past it, prints a warning and
 * returns true. */
bool endpoints_fail_over_if_unresponsive(const struct options *o, const char **list,
                                         char out[TCP_ADDRESS_MAX]);
/* Copies the first endpoint in *list that has a leader to `out`, and advances *list past it.
 * Returns false if there is none. If `reason` is ERR_UNHEALTHY, the endpoint must also be ready. */
bool endpoints_find_one_with_leader(const struct options *o, enum err reason, const char **list,
                                    char out[TCP_ADDRESS_MAX]);

/* Both functions return ERR_NO_LEADER or ERR_UNHEALTHY if the response has that error and the
 * request certainly had no effect. Otherwise they return ERR_OK. */
enum err grpc_get_retry_reason(const char *path, struct span status_text);
enum err http_parse_retryable_error(const char *method, int status, struct span body);
/* True if a REST write may have been committed, or may still be, despite this error response. */
bool cli_write_may_have_committed(int status, struct span body);

/* True if the member hangs or has no leader, and another member in `list` is ready and has one. */
bool endpoint_needs_failover(const struct options *o, const char *endpoint, const char *list);
