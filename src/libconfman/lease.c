/* The public API for leases, locks and elections. All three are thin wrappers around a lease that
 * the client keeps alive (struct lease_holder). */
#include "libconfman/lease_holder.h"

static struct lease_holder *as_holder(const void *what)
{
    return (struct lease_holder *)(uintptr_t)what;
}

/* Opens a lease or lock and waits until it is acquired. Closes it again on failure or timeout. */
static enum confman_code open_and_wait(struct confman *c, enum lease_holder_kind kind,
                                       const char *name, int64_t ttl_ms, int64_t wait_ms,
                                       struct lease_holder **out, struct confman_error *error)
{
    enum confman_code code = lease_holder_open(c, kind, name, NULL, ttl_ms, out, error);
    if (code != CONFMAN_OK)
        return code;
    code = lease_holder_wait_acquired(*out, wait_ms, error);
    if (code == CONFMAN_OK)
        return code;
    lease_holder_close(*out);
    *out = NULL;
    return code;
}

enum confman_code confman_lease_open(struct confman *c, int64_t ttl_ms, struct confman_lease **out,
                                     struct confman_error *error)
{
    int64_t wait_ms = c ? c->timeout_ms : 0;
    struct lease_holder *t = NULL;
    if (!out)
        return error_set(error, CONFMAN_MISUSE, "out is NULL");
    enum confman_code code = open_and_wait(c, HOLDER_LEASE, NULL, ttl_ms, wait_ms, &t, error);
    *out = (struct confman_lease *)t;
    return code;
}

void confman_lease_close(struct confman_lease *lease)
{
    lease_holder_close(as_holder(lease));
}

int64_t confman_lease_id(const struct confman_lease *lease)
{
    struct lease_holder *t = as_holder(lease);
    if (!t)
        return 0;
    monitor_enter(t->client->monitor);
    int64_t id = t->lease;
    monitor_leave(t->client->monitor);
    return id;
}

int64_t confman_lease_left_ms(struct confman_lease *lease)
{
    return lease_holder_remaining_ms(as_holder(lease));
}

enum confman_code confman_lock_open(struct confman *c, const char *name, int64_t ttl_ms,
                                    int64_t wait_ms, struct confman_lock **out,
                                    struct confman_error *error)
{
    struct lease_holder *t = NULL;
    if (!out)
        return error_set(error, CONFMAN_MISUSE, "out is NULL");
    enum confman_code code = open_and_wait(c, HOLDER_LOCK, name, ttl_ms, wait_ms, &t, error);
    *out = (struct confman_lock *)t;
    return code;
}

void confman_lock_close(struct confman_lock *lock)
{
    lease_holder_close(as_holder(lock));
}

int64_t confman_lock_left_ms(struct confman_lock *lock)
{
    return lease_holder_remaining_ms(as_holder(lock));
}

/* The key does not change while the distributed lock is open, so it is read without taking the
 * client's mutex. */
const char *confman_lock_key(const struct confman_lock *lock)
{
    return lock ? (const char *)as_holder(lock)->key.data : "";
}

enum confman_code confman_election_open(struct confman *c, const char *name, const char *value,
                                        int64_t ttl_ms, struct confman_election **out,
                                        struct confman_error *error)
{
    struct lease_holder *t = NULL;
    if (!out)
        return error_set(error, CONFMAN_MISUSE, "out is NULL");
    enum confman_code code = lease_holder_open(c, HOLDER_ELECTION, name, value, ttl_ms, &t, error);
    *out = (struct confman_election *)t;
    return code;
}

void confman_election_close(struct confman_election *election)
{
    lease_holder_close(as_holder(election));
}

enum confman_code confman_election_wait(struct confman_election *election, int64_t timeout_ms,
                                        struct confman_error *error)
{
    return lease_holder_wait_acquired(as_holder(election), timeout_ms, error);
}

int64_t confman_election_left_ms(struct confman_election *election)
{
    return lease_holder_remaining_ms(as_holder(election));
}
