/* facts: the status data that each member reports about itself to `confman doctor`. */
#pragma once
#include "link/peer/peer.h"
#include "node/doctor/rules.h"
#include "node/host/host.h"

/* Metrics whose recent increase is reported to `confman doctor`. */
struct facts_counters {
    uint64_t elections, overloaded, audit_dropped, syncs;
    double sync_seconds;
};

struct facts_history {
    /* Two periodic samples of the counters. The increase since `older` is reported. */
    struct facts_counters older, newer;
    unsigned ticks;
    struct {
        int64_t end_s, at_ms;
    } warned[DOCTOR_CERTIFICATE_KINDS]; /* the last warning about each certificate */
    /* The other members that were sealed when they last answered this sealed one. */
    uint64_t sealed[RAFT_MEMBERS_MAX];
    size_t n_sealed;
};

/* Samples the counters, and logs certificates that are about to expire. Call it every second. */
void doctor_sample_metrics_and_check_certs(struct node *n, struct facts_history *h);
/* While this member is sealed, asks the others whether they are too, and sets
 * n->state.defers_to_unsealed. Call it every second, and doctor_note_seal for each answer. */
void doctor_compare_seals(struct node *n, struct facts_history *h);
void doctor_note_seal(struct facts_history *h, uint64_t member, bool sealed);
void doctor_collect_facts(struct node *n, const struct facts_history *h, struct peer_facts *out,
                          struct peer_tls_fault *tls_error);
const struct doctor_sink *doctor_list_sinks(struct node *n, struct arena *arena, size_t *count);
/* Returns the lifetime of the peer certificate if the member renews it by itself, or else 0. */
int64_t doctor_auto_renewed_cert_lifetime_s(const struct node *n);
