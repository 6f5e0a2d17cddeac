/* Collects the status data (facts) that this member reports to `confman doctor`, warns about
 * certificates that are about to expire, and finds out whether all members are sealed. */
#include "node/doctor/facts.h"
#include "base/time.h"
#include "base/version.h"
#include "core/secret/secret.h"
#include "core/sink/sink.h"
#include "node/backup/backup.h"
#include "node/call/call.h"
#include "node/params/slog.h"
#include "node/secrets/secrets.h"

enum {
    /* Seconds between samples of the metrics. Two samples are kept, and the doctor reports the
     * increase since the older one, which covers the last 2.5 to 5 minutes. */
    SAMPLE_TICKS = 150,
    SYNCS_MIN = 5, /* Disk latency is reported only if there were at least this many log syncs. */
    WARNING_INTERVAL_MS = 86400000,
};

static struct facts_counters read_counters(const struct node *n)
{
    const struct metrics *m = &n->metrics;
    return (struct facts_counters){ .elections = m->leader_changes,
                                    .overloaded = m->requests_overloaded,
                                    .audit_dropped = m->audit_dropped,
                                    .syncs = m->sync_seconds.count,
                                    .sync_seconds = m->sync_seconds.sum_seconds };
}

static void set_certificates(const struct gauges *g, struct peer_facts *f)
{
    f->certificate_end_s = (int64_t)g->certificate_end_seconds;
    f->client_ca_end_s = (int64_t)g->client_ca_end_seconds;
    f->peer_certificate_end_s = (int64_t)g->peer_certificate_end_seconds;
    f->peer_client_certificate_end_s = (int64_t)g->peer_client_certificate_end_seconds;
    f->peer_ca_end_s = (int64_t)g->peer_ca_end_seconds;
}

void doctor_collect_facts(struct node *n, const struct facts_history *h, struct peer_facts *out,
                          struct peer_tls_fault *tls_error)
{
    struct facts_counters now = read_counters(n);
    uint64_t syncs = now.syncs - h->older.syncs;
    struct gauges g = { 0 };
    subsystems_collect_gauges(n, &g);
    *out = (struct peer_facts){
        .wall_ms = loop_wall_now_ms(),
        .release = SPAN(CONFMAN_VERSION),
        .version = MACHINE_LEVEL,
        .leader = replica_leader_id(n),
        .commit_index = replica_commit_index(n),
        .applied_index = (uint64_t)g.raft_applied_index,
        .loading = !cluster_can_serve_reads(n),
        .nospace = replica_is_out_of_disk_or_memory(n),
        .sealed = g.sealed != 0,
        .compacts = replica_compacts_automatically(n),
        .disk_free_bytes = (uint64_t)g.disk_free_bytes,
        .store_bytes = (uint64_t)g.db_bytes,
        .store_bytes_max = (uint64_t)replica_store_bytes_max(n),
        .backup_interval_s = n->params.backup_dir[0] || backups_leave_member(n)
                                 ? (uint64_t)n->params.backup_interval_s
                                 : 0,
        .backup_newest_s = (int64_t)g.backup_newest_seconds,
        .backup_overdue = g.backup_overdue != 0,
        .files = (uint64_t)g.open_fds,
        .files_max = (uint64_t)g.max_fds,
        .elections = now.elections - h->older.elections,
        .overloaded = now.overloaded - h->older.overloaded,
        .audit_dropped = now.audit_dropped - h->older.audit_dropped + (g.audit_failing != 0),
    };
    uint64_t quota = (uint64_t)n->params.quota_backend_bytes;
    if (quota && quota < out->store_bytes_max)
        out->store_bytes_max = quota;
    if (syncs >= SYNCS_MIN)
        out->sync_ms = (uint64_t)((now.sync_seconds - h->older.sync_seconds) * 1000) / syncs;
    set_certificates(&g, out);
    *tls_error = (struct peer_tls_fault){ .reload = g.tls_reload_failing != 0,
                                          .renewal = g.certificate_renewal_failing != 0 };
}

const struct doctor_sink *doctor_list_sinks(struct node *n, struct arena *arena, size_t *count)
{
    struct sink_status all[SINKS_MAX];
    *count = sink_list_statuses(n->machine.kv, loop_wall_ms(n->loop), arena, all);
    struct doctor_sink *sinks = ARENA_ARRAY(arena, struct doctor_sink, *count + 1);
    for (size_t i = 0; i < *count; i++)
        sinks[i] = (struct doctor_sink){ all[i].name, all[i].state, all[i].lag_ms };
    return sinks;
}

int64_t doctor_auto_renewed_cert_lifetime_s(const struct node *n)
{
    struct span dir = span_text(n->params.managed_tls_dir);
    bool managed = dir.len && span_starts(span_text(n->params.peer_cert_file), dir);
    return managed ? n->params.managed_tls_ttl_s : 0;
}

/* Warns once a day about each expiring certificate, and at once if it is replaced by another that
 * also expires soon. */
static void warn_of_expiry(struct node *n, struct facts_history *h)
{
    struct doctor_certificate all[DOCTOR_CERTIFICATE_KINDS];
    struct gauges g = { 0 };
    struct peer_facts f = { 0 };
    int64_t now_ms = loop_now_ms(n->loop), now_s = loop_wall_ms(n->loop) / 1000;
    listen_measure_certificates(n, &g);
    set_certificates(&g, &f);
    doctor_list_certificates(&f, all);
    for (int i = 0; i < DOCTOR_CERTIFICATE_KINDS; i++) {
        char end[RFC3339_BYTES];
        int64_t end_s = all[i].end_s;
        if (!doctor_certificate_expires_soon(&f, end_s, now_s,
                                             doctor_auto_renewed_cert_lifetime_s(n)) ||
            (end_s == h->warned[i].end_s && now_ms - h->warned[i].at_ms < WARNING_INTERVAL_MS))
            continue;
        h->warned[i].end_s = end_s;
        h->warned[i].at_ms = now_ms;
        rfc3339_format(end_s * 1000, end);
        slog(SLOG_WARN,
             end_s <= now_s ? "a certificate has expired; replace it, no restart is needed"
                            : "a certificate expires soon; replace it, no restart is needed",
             "option=%s expires=%.*s", all[i].option, RFC3339_BYTES, end);
    }
}

void doctor_sample_metrics_and_check_certs(struct node *n, struct facts_history *h)
{
    if (++h->ticks % SAMPLE_TICKS == 0) {
        h->older = h->newer;
        h->newer = read_counters(n);
    }
    warn_of_expiry(n, h);
}

/* ---- whether all members are sealed ---- */

static size_t find_sealed(const struct facts_history *h, uint64_t member)
{
    size_t i = 0;
    while (i < h->n_sealed && h->sealed[i] != member)
        i++;
    return i;
}

void doctor_note_seal(struct facts_history *h, uint64_t member, bool sealed)
{
    size_t i = find_sealed(h, member);
    if (!sealed && i < h->n_sealed)
        h->sealed[i] = h->sealed[--h->n_sealed];
    else if (sealed && i == h->n_sealed && i < RAFT_MEMBERS_MAX)
        h->sealed[h->n_sealed++] = member;
}

/* A member that has not answered yet counts as unsealed. Until this one has its state, it cannot
 * tell whether it is sealed, and defers as if it were. */
void doctor_compare_seals(struct node *n, struct facts_history *h)
{
    const struct cluster *all = replica_members(n);
    bool unknown = !replica_has_caught_up_once(n) || !cluster_can_serve_reads(n);
    bool sealed = !unknown && kv_get(n->machine.kv, SPAN(SECRET_SEAL), 0) && !seal_is_unsealed(n);
    n->state.defers_to_unsealed = unknown;
    if (!sealed)
        h->n_sealed = 0;
    for (const struct member *m = all->members; sealed && m < all->members + all->n; m++) {
        if (m->id == n->header.member_id || !peers_connected(n, m->id))
            continue;
        n->state.defers_to_unsealed |= find_sealed(h, m->id) == h->n_sealed;
        peers_send(n, m->id, &(struct peer_frame){ .type = PEER_FACTS_ASK });
    }
}
