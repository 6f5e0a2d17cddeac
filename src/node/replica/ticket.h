/* ticket: who waits for the log, for a read index, or for the leader's word on a lease.
 *
 * Whoever waits embeds one in what it keeps, and gives it with what it asks (pump_propose,
 * forward_gather, leasing_renew, forward_look). Each of these is answered once. The memory has to
 * stay until nothing is on its way any more, also when the answers are of no use then. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"

struct machine_done;
struct node;
struct note;
struct reply;
struct request;
struct ticket;

struct ticket_ops {
    /* What was proposed is applied here. Or reply->err says why not, or that nobody knows
     * (ERR_TIMEOUT, ERR_LEADER_FAILED). */
    void (*replied)(struct ticket *t, const struct reply *reply);
    /* The state is new enough to be read, or e. */
    void (*read)(struct ticket *t, enum err e);
    void (*renewed)(struct ticket *t, int64_t lease, enum err e, int64_t ttl_s);
    void (*looked)(struct ticket *t, enum err e, int64_t ttl_ms);
    /* NULL, or: who wants to hear what becomes of this proposal, even if nobody waits for it. */
    struct note *(*note)(struct ticket *t, const struct request *r);
    /* NULL, or whether the proposer's credential may have been revoked without this member knowing.
     * Then the proposal waits until the state is up to date, and an error of confirm refuses it.
     * confirm must not propose anything. */
    bool (*unconfirmed)(struct ticket *t);
    enum err (*confirm)(struct ticket *t);
};

struct ticket {
    const struct ticket_ops *ops;
    unsigned waiting;  /* for so many answers */
    bool needs_leader; /* refused when there has been no leader for a while (etcd's "hasleader") */
};

/* Of one proposal. It is gone after end. done: what it changed; NULL: nothing was applied. */
struct note {
    void (*end)(struct node *n, struct note *note, enum err e, const struct reply *reply,
                const struct machine_done *done);
};

bool ticket_lacks_leader(const struct node *n, const struct ticket *t); /* t may be NULL */
void ticket_replied(struct ticket *t, const struct reply *reply);
void ticket_failed(struct node *n, struct ticket *t, enum err e);
void ticket_read(struct ticket *t, enum err e);
void ticket_renewed(struct ticket *t, int64_t lease, enum err e, int64_t ttl_s);
void ticket_looked(struct ticket *t, enum err e, int64_t ttl_ms);
