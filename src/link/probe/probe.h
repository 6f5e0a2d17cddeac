/* probe: the requests that a member sends to check an instance's health, and how it evaluates the
 * responses. This module does no I/O.
 *
 * An HTTP check passes on 2xx, warns on 429, and is critical otherwise. A gRPC check passes if
 * grpc.health.v1.Health/Check returns SERVING. An H2PING check needs an acknowledged HTTP/2 PING, a
 * UDP check needs a reply, and a TCP check only has to connect. All but UDP also work over TLS,
 * which the caller provides. This matches Consul's checks (agent/checks/check.go). */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/span.h"

enum {
    PROBE_TARGET_MAX = 2048,  /* longest URL or address of a check, in bytes */
    PROBE_ANSWER_MAX = 16384, /* response bytes that are examined */
    PROBE_HEADERS_MAX = 32,
};

enum probe_kind {
    PROBE_HTTP,
    PROBE_TCP,
    PROBE_UDP,
    PROBE_GRPC,
    PROBE_H2PING,
    PROBE_SCRIPT, /* SCRIPT and ALIAS do not use the network */
    PROBE_ALIAS,
    PROBE_KINDS
};
bool probe_parse_kind(struct span text, enum probe_kind *out);

enum probe_verdict { PROBE_PASSES, PROBE_WARNS, PROBE_FAILS };

struct probe_target {
    enum probe_kind kind;
    bool tls;
    struct span user;      /* HTTP: "name[:password]", percent-encoded; may be empty */
    struct span host;      /* without the brackets of an IPv6 address; empty in ":8080" */
    struct span authority; /* host and port as written, with any brackets */
    struct span path;      /* HTTP: the path; GRPC: the service name, which may be empty */
    uint16_t port;
};

/* Parses a check's target, and returns false if it is malformed. The form depends on the kind.
 *
 * HTTP takes "http[s]://[user@]host[:port][/path]", and GRPC takes "host:port[/service]". SCRIPT
 * takes a file name and ALIAS an ID; either is stored in out->path. All others take "host:port".
 *
 * `tls` says whether to use TLS if the target has no URL scheme. */
bool probe_parse_target(enum probe_kind kind, struct span text, bool tls, struct probe_target *out);

#define PROBE_WITHHELD "(response not shown: probe-allow does not name this address)"

struct probe_options {
    struct span method;         /* HTTP; empty means GET */
    struct span body;           /* request body, for HTTP and UDP checks */
    const struct span *headers; /* HTTP: "Name: value" */
    size_t n_headers;
    /* If true, the check's output shows only the status, without the HTTP body or the gRPC error
     * message. */
    bool status_only;
    size_t output_max; /* HTTP: how much of the body's end the output shows; 0 for all */
    size_t answer_max; /* response bytes that are read; 0 for PROBE_ANSWER_MAX */
};
/* Returns an error message if the request cannot be sent, or NULL if it is valid. */
const char *probe_validate_options(const struct probe_options *options);

struct probe_redirect {
    struct span location; /* empty if the response is not a redirect */
    bool keeps_method;    /* true for the statuses 307 and 308 */
};
/* Updates `target` and the options so that the next request follows the redirect, as Go's HTTP
 * client does. Credentials are not passed to another host. The results do not point into `r`.
 * Returns false, and changes nothing, if the location is not an HTTP URL. */
bool probe_follow_redirect(const struct probe_redirect *r, struct arena *arena,
                           struct probe_target *target, struct probe_options *options);

/* ---- one check's exchange: bytes in, bytes out ---- */

struct probe_exchange;

/* Starts a health check on an established connection, and appends the bytes to send to `out`.
 * `target` and `options` must outlive the check. */
struct probe_exchange *probe_exchange_open(struct alloc *alloc, const struct probe_target *target,
                                           const struct probe_options *options, struct buf *out);
void probe_exchange_close(struct probe_exchange *exchange);
/* Feeds received bytes to the health check, and appends the bytes to send to `out`. Returns true
 * once the result is known. */
bool probe_exchange_receive(struct probe_exchange *exchange, struct span in, bool end_of_input,
                            struct buf *out);
/* Call this after a timeout or a broken connection. Returns true if enough of the response has
 * arrived to decide the check. As in Consul, an HTTP status is enough even if the body is
 * incomplete, unless the response is a redirect. */
bool probe_exchange_accept_partial_response(struct probe_exchange *exchange);
/* Returns the health check's result, and appends its text to `check_output`. *redirect is valid
 * until the check is closed. */
enum probe_verdict probe_exchange_get_result(struct probe_exchange *exchange,
                                             struct buf *check_output,
                                             struct probe_redirect *redirect);
/* Returns the status of an HTTP response whose headers are complete, or else 0. */
int probe_exchange_http_status(const struct probe_exchange *exchange);

/* ---- scripts ---- */

/* Maximum length of a script's output. It is lower than the limit for a check's output, which must
 * also hold the script's name or a note about a timeout. */
enum { PROBE_SCRIPT_OUTPUT_MAX = 4000 };
/* Appends to a script's output. If that gets longer than `max`, "..." replaces its start. A `max`
 * of 0 means the most that PROBE_SCRIPT_OUTPUT_MAX allows. */
void probe_append_script_output(struct buf *output, struct span more, size_t max);
