/* lease_holder: a lease that the client keeps alive, and the lock or leadership attached to it. */
#pragma once
#include "libconfman/confman_int.h"

enum lease_holder_kind { HOLDER_LEASE, HOLDER_LOCK, HOLDER_ELECTION };

struct lease_holder {
    struct confman *client;
    struct lease_holder *next;
    enum lease_holder_kind kind;
    struct alloc alloc;
    struct buf name, value;
    int64_t ttl_s;
    /* The following fields are protected by the client's lock. */
    bool closing, closed;
    bool held;     /* the server has confirmed the lock or leadership */
    bool over;     /* the lease has expired, and will not be replaced */
    int64_t lease; /* lease ID, or 0 */
    /* The lease is valid at least until this time. Compare it with loop_lasting_ms, a clock that
     * keeps running while the machine is suspended. */
    int64_t until_ms;
    struct buf key; /* the lock's key */
    struct confman_error error;
    /* The following fields are used only by the library's background thread. */
    struct rpc *pending_rpc; /* the grant, renewal or revocation in flight */
    /* The Lock or Campaign request in flight. It stays pending while another client holds the lock
     * or leadership. */
    struct rpc *taking;
    int64_t requested_ms, due_ms;
    bool leaving;
};

/* Validates the arguments, and has the library's background thread start acquiring the lease, lock
 * or leadership. name and value may be NULL. */
enum confman_code lease_holder_open(struct confman *c, enum lease_holder_kind kind,
                                    const char *name, const char *value, int64_t ttl_ms,
                                    struct lease_holder **out, struct confman_error *error);
void lease_holder_close(struct lease_holder *holder);
/* Waits until the lease, lock or leadership is acquired. Fails with CONFMAN_BUSY,
 * CONFMAN_UNAVAILABLE, or the server's error. */
enum confman_code lease_holder_wait_acquired(struct lease_holder *holder, int64_t timeout_ms,
                                             struct confman_error *error);
/* Returns how long the lease, lock or leadership is certain to last; 0 if it is not held. */
int64_t lease_holder_remaining_ms(struct lease_holder *holder);
