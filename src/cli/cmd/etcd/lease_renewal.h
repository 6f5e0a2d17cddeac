/* lease_renewal: keeps a lease alive, for `lease keep-alive`, `lock` and `elect`. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct options;

struct lease_renewal {
    const struct options *options;
    int64_t id;
    /* The earliest time at which the lease can expire, by loop_lasting_ms, or 0 if unknown. */
    int64_t expires_ms;
    /* Called after each renewal. Returns false to stop renewing. */
    bool (*on_renewed)(const struct lease_renewal *renewal, int64_t ttl_s);
    const void *context; /* for on_renewed */
};

/* Renews the lease every third of its TTL. After a temporary failure it keeps trying to reconnect,
 * and returns EXIT_UNREACHABLE if it has not succeeded by expires_ms. Returns EXIT_REFUSED if the
 * lease is gone. */
int lease_renewal_run(struct lease_renewal *renewal);
