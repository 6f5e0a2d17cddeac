/* Renews a lease over etcd's keep-alive stream; see lease_renewal.h. */
#include "cli/cmd/etcd/lease_renewal.h"
#include <time.h>
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/loop/loop.h"

enum { RETRY_MS = 500 };

static int renew_once(struct client *c, struct lease_renewal *renewal, int64_t *ttl_s)
{
    struct pb_lease_keep_alive_response r = { 0 };
    struct span message = SPAN_NONE;
    struct arena arena;
    struct buf request;
    int64_t sent_ms = loop_lasting_ms();
    buf_open(&request, &cli_heap);
    pb_lease_keep_alive_request_encode(&(struct pb_lease_keep_alive_request){ .id = renewal->id },
                                       &request);
    int status = client_send(c, &request);
    buf_close(&request);
    if (status == EXIT_DONE)
        status = client_next(c, false, &message);
    if (status != EXIT_DONE)
        return status;
    if (!message.data)
        return cli_error(EXIT_UNREACHABLE, "%s: the server ended the stream", client_endpoint(c));
    arena_open(&arena, &cli_heap);
    enum err e = pb_lease_keep_alive_response_decode(message, &arena, &r);
    arena_close(&arena);
    if (e != ERR_OK || r.ttl > (INT64_MAX - sent_ms) / 1000)
        return cli_report_malformed_response();
    if (r.ttl <= 0)
        return cli_error(EXIT_REFUSED,
                         "lease %llx has expired or does not exist; see confman lease list",
                         (unsigned long long)renewal->id);
    renewal->expires_ms = sent_ms + r.ttl * 1000;
    *ttl_s = r.ttl;
    return EXIT_DONE;
}

static int renew_over_one_connection(struct lease_renewal *renewal)
{
    int64_t ttl_s = 0;
    struct client *c = client_open(renewal->options);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_begin(c, "/etcdserverpb.Lease/LeaseKeepAlive");
    while (status == EXIT_DONE) {
        status = renew_once(c, renewal, &ttl_s);
        if (status != EXIT_DONE || !renewal->on_renewed(renewal, ttl_s))
            break;
        /* The login token may be rejected at a later renewal. Print no error for that, because we
         * then reconnect and log in again. */
        client_expect(c, ERR_AUTH_TOKEN);
        nanosleep(&(struct timespec){ ttl_s / 3, ttl_s % 3 * (1000000000L / 3) }, NULL);
    }
    if (status != EXIT_DONE && renewal->expires_ms && client_refusal_is_temporary(c))
        status = EXIT_UNREACHABLE;
    client_close(c);
    return status;
}

int lease_renewal_run(struct lease_renewal *renewal)
{
    int status;
    while ((status = renew_over_one_connection(renewal)) == EXIT_UNREACHABLE &&
           loop_lasting_ms() + RETRY_MS < renewal->expires_ms)
        nanosleep(&(struct timespec){ 0, RETRY_MS * 1000000L }, NULL);
    return status;
}
