/* The rules of `confman doctor`: what counts as a problem, and what to do about it. */
#include "node/doctor/rules.h"
#include <stdlib.h>
#include <string.h>
#include "base/copy_mark.h"
#include "base/check.h"
#include "base/format.h"
#include "node/host/new_cluster.h"

enum {
    LAG_ENTRIES_MAX = 1000,
    CLOCK_SKEW_MS_MAX = 1000,
    SYNC_MS_MAX = 250,
    ELECTIONS_MAX = 3,
    SINK_LAG_MS_MAX = 30000,
};
#define DISK_FREE_BYTES_MIN (UINT64_C(2) << 30)

/* Bit mask of the doctor's checks that are complete only if every member has reported its
 * status. */
#define MEMBER_CHECKS                                                                              \
    (1u << DOCTOR_SPACE | 1u << DOCTOR_CERTIFICATES | 1u << DOCTOR_CLOCKS | 1u << DOCTOR_LOAD |    \
     1u << DOCTOR_SEAL | 1u << DOCTOR_COMPACTION | 1u << DOCTOR_LIMITS | 1u << DOCTOR_SETTINGS)

static struct doctor_finding *local(struct doctor_finding *f)
{
    f->local = true;
    return f;
}

static struct doctor_finding *shared(struct doctor_finding *f)
{
    f->shared = true;
    return f;
}

/* ---- quorum, members and versions ---- */

struct votes {
    size_t all, needed, reachable, following, full, stalled;
};

static struct votes count_votes(const struct doctor_cluster *c)
{
    struct votes v = { 0 };
    FOR_MEMBERS(m, c)
    {
        if (!m->voter)
            continue;
        v.all++;
        v.reachable += m->state == DOCTOR_UP;
        v.following += m->reported && m->facts.leader == c->leader;
        v.full += m->reported && m->facts.nospace;
        v.stalled += m->state == DOCTOR_UP && m->stalled;
    }
    v.needed = v.all / 2 + 1;
    return v;
}

/* True if the cluster has a quorum. Normally a read index confirms that. But if this member is
 * lagging, it gets no read index in time. So it is also sufficient that a majority of voters report
 * that they follow the leader. */
static bool has_quorum(const struct doctor_cluster *c)
{
    const struct doctor_member *leader = doctor_find_member(c, c->leader);
    struct votes v = count_votes(c);
    return leader && (c->quorum_confirmed || (leader->reported && v.following >= v.needed &&
                                              leader->facts.leader == leader->id));
}

static void check_quorum(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    struct votes v = count_votes(c);
    struct doctor_finding *f;
    if (has_quorum(c) && v.stalled && v.reachable < v.needed + v.stalled) {
        f = doctor_add(r, DOCTOR_QUORUM, DOCTOR_ERROR, NULL,
                       "No quorum: %zu of %zu voting members can store writes, and writes need %zu",
                       v.reachable - v.stalled, v.all, v.needed);
        f->action = "Repair the members that are stalled, or start those that are down.";
        doctor_block_writes(r, f);
    }
    if (has_quorum(c))
        return;
    f = doctor_add(r, DOCTOR_QUORUM, DOCTOR_ERROR, NULL,
                   "No %s: %s reaches %zu of %zu voting members, and writes need %zu",
                   v.reachable < v.needed ? "quorum" : "working leader", c->self->name, v.reachable,
                   v.all, v.needed);
    f->action = v.reachable < v.needed
                    ? "First check /health/ready on each other member: if one has a "
                      "quorum, this member is only cut off, so repair its network. Otherwise start "
                      "the members that are down. "
                      "Only if no member has a quorum and the others are lost for good, start one "
                      "survivor with --force-new-cluster, and add new members"
                    : "An election may be under way. If this lasts, check the network between the "
                      "members, and their logs.";
    if (c->leader && c->change_pending)
        f->action = "A membership change is stuck. Start the members that are down, or run: "
                    "confman member cancel --user root";
    doctor_block_writes(r, f);
}

int64_t doctor_member_lag(const struct doctor_cluster *c, const struct doctor_member *m)
{
    uint64_t committed = 0, has = m->reported ? m->facts.applied_index : m->match_index;
    /* If the member has not reported its progress, the leader's match index for it is used. A match
     * index of 0 means unknown: a new leader starts at 0 until the member responds (Raft, figure
     * 2). */
    if (!m->reported && (!m->tracked || !m->match_index))
        return -1;
    FOR_MEMBERS(x, c)
    {
        if (x->reported && x->facts.commit_index > committed)
            committed = x->facts.commit_index;
    }
    return committed > has ? (int64_t)(committed - has) : 0;
}

static void report_down(struct doctor_report *r, const struct doctor_member *m)
{
    const struct doctor_cluster *c = r->cluster;
    struct votes v = count_votes(c);
    bool unstarted = m->state == DOCTOR_UNSTARTED;
    struct doctor_finding *f =
        doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, m, "%s %s", m->name,
                   unstarted ? "has never joined the cluster" : "does not answer");
    f->action = arena_format(
        r->arena, "%sCheck that it runs and that %s can reach %s.",
        m->voter && v.reachable == v.needed ? "If one more member fails, writes stop. " : "",
        c->self->name, m->peer);
    /* Suggest replacing the member with `confman join`, which works only if the cluster CA exists.
     * Without that CA, or if the member never started, suggest removing it. */
    const char *remedy = c->has_ca && !unstarted
                             ? ", run confman join-token create, and then on a new machine: "
                               "confman join TOKEN --replace"
                             : ": confman member remove";
    if (has_quorum(c))
        f->action =
            arena_format(r->arena, "%s If it is gone for good%s %s", f->action, remedy, m->name);
    f->since_ms = m->silent_ms && !unstarted ? c->now_ms - m->silent_ms : 0;
}

static void check_member(struct doctor_report *r, const struct doctor_member *m)
{
    const struct doctor_cluster *c = r->cluster;
    int64_t lag = doctor_member_lag(c, m);
    bool down = m->state == DOCTOR_DOWN || m->state == DOCTOR_UNSTARTED;
    if (down) {
        report_down(r, m);
        doctor_add_gap(
            r, MEMBER_CHECKS | 1u << DOCTOR_LAG | 1u << DOCTOR_VERSIONS | 1u << DOCTOR_INTEGRITY, m,
            "it does not answer");
        return;
    }
    if (m->reported && m->facts.loading)
        doctor_add_gap(r, 1u << DOCTOR_SEAL, m, "it is loading its state");
    if (m->reported && !m->facts.leader && has_quorum(c))
        doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, m, "%s has lost contact with the leader",
                   m->name)
            ->action = "It serves old values. Check the network between it and the leader.";
    if (m->fallback)
        doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, m,
                   "%s was not reached at its peer address %s", m->name, m->peer)
            ->action = "Restart it at that address, or correct the address with confman member "
                       "update. Until then, do not restart other members.";
    if (m->stalled)
        doctor_add(r, DOCTOR_LAG, DOCTOR_ERROR, m,
                   "%s has stopped following the leader, and is %lld entries behind", m->name,
                   (long long)(lag > 0 ? lag : 0))
            ->action = "It serves no configs or flags until it catches up. Check its disk and "
                       "network.";
    else if (lag > LAG_ENTRIES_MAX)
        doctor_add(r, DOCTOR_LAG, DOCTOR_WARNING, m, "%s is %lld entries behind", m->name,
                   (long long)lag)
            ->action = "Its data is old until it catches up. Check its disk and network.";
}

static void check_versions(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    const struct doctor_member *self = c->self;
    bool all_same = true;
    FOR_MEMBERS(m, c)
    {
        bool other_release = m->reported && !span_equal(m->facts.release, self->facts.release);
        all_same = all_same && m->version == self->version;
        if (m->version && m->version != self->version)
            shared(doctor_add(r, DOCTOR_VERSIONS, DOCTOR_WARNING, m,
                              "Mixed versions: %s supports cluster version %u, and %s version %u",
                              m->name, m->version, self->name, self->version))
                ->action = "Finish the upgrade. New features stay off until all members have them.";
        else if (other_release)
            shared(doctor_add(r, DOCTOR_VERSIONS, DOCTOR_WARNING, m,
                              "Mixed versions: %s runs confman %.*s, and %s runs %.*s", m->name,
                              SPAN_ARG(m->facts.release), self->name,
                              SPAN_ARG(self->facts.release)))
                ->action = "Finish the upgrade.";
    }
    /* Another member's --hold-level shows only in a version that stays behind. */
    if (c->version < self->version && (all_same || c->held))
        doctor_add(r, DOCTOR_VERSIONS, DOCTOR_ADVICE, NULL,
                   "The cluster version is held at %u: the previous release can be put back, and "
                   "new features are off",
                   c->version)
            ->action = "Once you need no way back, run: confman cluster finalize";
    else if (c->held)
        doctor_add(r, DOCTOR_VERSIONS, DOCTOR_ADVICE, NULL,
                   "A rolling restart is under way or has stopped, and holds the cluster version "
                   "at %u",
                   c->version)
            ->action = "Finish it, or run: confman cluster finalize";
}

/* ---- alarms and space ---- */

static void check_alarms(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    for (const struct alarm *a = c->alarms->items; a < c->alarms->items + c->alarms->n; a++) {
        const struct doctor_member *m = doctor_find_member(c, a->member);
        const char *name =
            m ? m->name : arena_format(r->arena, "member %llx", (unsigned long long)a->member);
        bool corrupt = a->type == ALARM_CORRUPT;
        struct doctor_finding *f = doctor_add(
            r, corrupt ? DOCTOR_INTEGRITY : DOCTOR_SPACE, DOCTOR_ERROR, m,
            corrupt ? "The CORRUPT alarm is raised: the data of %s differs from the leader's"
                    : "The NOSPACE alarm is raised: the store of %s has reached its quota",
            name);
        f->action = corrupt ? "Remove that member and add it again with an empty data directory. "
                              "Then run: confman alarm disarm"
                            : "Delete keys and compact, or run confman settings set "
                              "quota-backend-bytes=SIZE. Then run: confman alarm disarm";
        doctor_block_writes(r, f);
    }
    if (c->self_over_quota && !alarm_any(c->alarms, ALARM_NOSPACE)) {
        struct doctor_finding *f = doctor_add(r, DOCTOR_SPACE, DOCTOR_ERROR, c->self,
                                              "The store has reached --quota-backend-bytes");
        shared(f)->action = "Delete keys and compact, or raise that setting.";
        doctor_block_writes(r, f);
    }
}

static void check_space(struct doctor_report *r, const struct doctor_member *m)
{
    static const char shrink[] = "Delete keys and compact, or raise store-bytes-max or "
                                 "quota-backend-bytes with confman settings set.";
    static const char free_disk[] = "Free space on the disk of its data directory, or enlarge it.";
    static const char end_nospace[] =
        "Free space on the disk of its data directory, or enlarge it. The member recovers when "
        "100 MiB stay free; catching up can use more first.";
    const struct doctor_cluster *c = r->cluster;
    const struct peer_facts *f = &m->facts;
    double percent = 100 * (double)f->store_bytes / (double)f->store_bytes_max;
    bool disk_low = f->disk_free_bytes < DISK_FREE_BYTES_MIN;
    if (f->nospace) {
        struct votes v = count_votes(c);
        struct doctor_finding *x = doctor_add(
            r, DOCTOR_SPACE, DOCTOR_ERROR, m,
            "%s has no space: its store uses %s of %s, and its disk has %s free", m->name,
            doctor_format_size(r, f->store_bytes), doctor_format_size(r, f->store_bytes_max),
            doctor_format_size(r, f->disk_free_bytes));
        x->action = disk_low && percent < DOCTOR_FULL_PERCENT ? end_nospace : shrink;
        bool everywhere = m->id == c->leader || v.reachable < v.needed + v.full;
        bool here = m == c->self && c->self_refuses_writes;
        if (here && !everywhere)
            x->title =
                arena_format(r->arena, "%s. This stops only writes sent to %s", x->title, m->name);
        if (here || everywhere)
            doctor_block_writes(r, x);
        return;
    }
    if (disk_low)
        doctor_add(r, DOCTOR_SPACE, DOCTOR_WARNING, m, "The disk of %s has only %s free", m->name,
                   doctor_format_size(r, f->disk_free_bytes))
            ->action = free_disk;
    if (percent >= DOCTOR_FULL_PERCENT)
        doctor_add(r, DOCTOR_SPACE, DOCTOR_WARNING, m, "The store of %s is %.0f%% full", m->name,
                   percent)
            ->action = shrink;
}

/* ---- certificates, clocks and load ---- */

void doctor_list_certificates(const struct peer_facts *f,
                              struct doctor_certificate out[DOCTOR_CERTIFICATE_KINDS])
{
    const struct doctor_certificate all[DOCTOR_CERTIFICATE_KINDS] = {
        { "server certificate", "cert-file", f->certificate_end_s },
        { "client CA certificate", "trusted-ca-file", f->client_ca_end_s },
        { "peer certificate", "peer-cert-file", f->peer_certificate_end_s },
        { "peer client certificate", "peer-client-cert-file", f->peer_client_certificate_end_s },
        { "peer CA certificate", "peer-trusted-ca-file", f->peer_ca_end_s },
    };
    memcpy(out, all, sizeof(all));
}

/* A certificate that is renewed automatically gets a warning only if its renewal is overdue.
 * Renewal begins when a third of the lifetime remains, and counts as overdue when only a sixth
 * remains. */
bool doctor_certificate_expires_soon(const struct peer_facts *f, int64_t end_s, int64_t now_s,
                                     int64_t managed_ttl_s)
{
    bool renews = managed_ttl_s && end_s == f->peer_certificate_end_s && end_s < f->peer_ca_end_s;
    return end_s > 0 && end_s - now_s < DOCTOR_CERTIFICATE_WARNING_S &&
           (!renews || end_s - now_s < managed_ttl_s / 6);
}

static const char *advise_on_certificate(struct doctor_report *r, const struct doctor_member *m,
                                         const struct doctor_certificate *x)
{
    if (x->end_s == r->cluster->ca_end_s)
        return "Replace the cluster CA: confman ca rotate (with --ca-cert and --ca-key if you "
               "supplied the CA), and then confman ca finish";
    if (x->end_s == r->cluster->former_ca_end_s)
        return "Finish the rotation: confman ca finish";
    if (r->cluster->has_ca && x->end_s == m->facts.peer_certificate_end_s)
        return arena_format(r->arena,
                            "The member renews a certificate in --managed-tls-dir by itself if "
                            "its seal is open; its log says why that failed. If you supplied it, "
                            "replace it in the file of --%s.",
                            x->option);
    return arena_format(r->arena, "Replace it in the file of --%s. No restart is needed.",
                        x->option);
}

/* True if member `m` is expected to renew its certificate automatically before it expires at
 * `end_s`. The doctor then does not warn that the expiry is near. It may look near only because `m`
 * has a shorter --managed-tls-ttl than this member. If the renewal were failing, `m` would have
 * reported that. */
static bool will_renew(const struct doctor_cluster *c, const struct doctor_member *m, int64_t end_s)
{
    return m != c->self && end_s == m->managed_end_s && end_s < m->facts.peer_ca_end_s &&
           end_s < c->ca_end_s && !m->tls_fault.renewal && !m->facts.sealed;
}

/* Options whose files expire at the same time hold the same certificate, or certificates that end
 * with their CA. Merges them under the last name, which is the CA's if there is one. */
static void merge_certificates(struct doctor_report *r,
                               struct doctor_certificate all[DOCTOR_CERTIFICATE_KINDS])
{
    const struct doctor_certificate *end = all + DOCTOR_CERTIFICATE_KINDS;
    for (struct doctor_certificate *x = all; x < end; x++)
        for (struct doctor_certificate *y = x + 1; x->end_s && y < end; y++) {
            if (y->end_s != x->end_s)
                continue;
            x->name = y->name;
            x->option = arena_format(r->arena, "%s and --%s", x->option, y->option);
            y->end_s = 0;
        }
}

static const char *name_certificate(struct doctor_report *r, const struct doctor_member *m,
                                    const struct doctor_certificate *x)
{
    if (x->end_s == r->cluster->ca_end_s)
        return "cluster CA";
    if (x->end_s == r->cluster->former_ca_end_s)
        return "former cluster CA";
    return arena_format(r->arena, "%s of %s", x->name, m->name);
}

/* True if another finding names the reason why the member cannot renew its certificate. */
static bool is_renewal_blocked(const struct doctor_cluster *c, const struct doctor_member *m)
{
    return m->facts.sealed || (c->ca_end_s && c->ca_end_s <= c->now_ms / 1000);
}

static void check_certificates(struct doctor_report *r, const struct doctor_member *m)
{
    struct doctor_certificate all[DOCTOR_CERTIFICATE_KINDS];
    if (m->tls_fault.reload)
        doctor_add(r, DOCTOR_CERTIFICATES, DOCTOR_ERROR, m, "%s cannot load its changed TLS files",
                   m->name)
            ->action = "It still uses the previous ones, and would not start again. Its log names "
                       "the file; repair that before you restart the member.";
    else if (m->tls_fault.renewal && !is_renewal_blocked(r->cluster, m))
        doctor_add(r, DOCTOR_CERTIFICATES, DOCTOR_WARNING, m, "%s cannot renew its certificate",
                   m->name)
            ->action = "Its log says why.";
    doctor_list_certificates(&m->facts, all);
    merge_certificates(r, all);
    for (const struct doctor_certificate *x = all; x < all + DOCTOR_CERTIFICATE_KINDS; x++) {
        int64_t now_s = r->cluster->now_ms / 1000;
        if (!doctor_certificate_expires_soon(&m->facts, x->end_s, now_s, r->cluster->managed_ttl_s))
            continue;
        bool expired = x->end_s <= now_s;
        if (!expired && will_renew(r->cluster, m, x->end_s))
            continue;
        const char *name = name_certificate(r, m, x);
        struct doctor_finding *f =
            doctor_add(r, DOCTOR_CERTIFICATES, expired ? DOCTOR_ERROR : DOCTOR_WARNING, m,
                       expired ? "The %s expired %s ago" : "The %s expires in %s", name,
                       doctor_format_duration(r, llabs(x->end_s - now_s) * 1000));
        /* The name says whose it is, unless all members have it. */
        doctor_about(span_text(name), shared(f))->expires_ms = expired ? 0 : x->end_s * 1000;
        f->action = advise_on_certificate(r, m, x);
    }
}

/* Returns the member with the median clock, against which the other clocks are compared. If the
 * local clock were the reference and were wrong, all other members would be reported instead. */
static const struct doctor_member *find_median_clock(const struct doctor_cluster *c)
{
    FOR_MEMBERS(m, c)
    {
        size_t all = 0, earlier = 0, later = 0;
        FOR_MEMBERS(x, c)
        {
            all += x->reported;
            earlier += x->reported && x->clock_offset_ms < m->clock_offset_ms;
            later += x->reported && x->clock_offset_ms > m->clock_offset_ms;
        }
        if (m->reported && earlier <= all / 2 && later <= all / 2)
            return m;
    }
    UNREACHABLE("the answering member has reported, so there is a median");
}

static void check_clock(struct doctor_report *r, const struct doctor_member *m,
                        const struct doctor_member *median)
{
    int64_t skew_ms = m->clock_offset_ms - median->clock_offset_ms;
    if (llabs(skew_ms) - m->clock_error_ms - median->clock_error_ms > CLOCK_SKEW_MS_MAX)
        doctor_add(r, DOCTOR_CLOCKS, DOCTOR_WARNING, m, "The clock of %s is %s %s that of %s",
                   m->name, doctor_format_duration(r, llabs(skew_ms)),
                   skew_ms > 0 ? "ahead of" : "behind", median->name)
            ->action = "Synchronize the clocks with NTP. Tokens, certificates and scheduled "
                       "changes depend on them.";
}

static void check_clock_trust(struct doctor_report *r)
{
    const struct doctor_member *self = r->cluster->self;
    if (r->cluster->clock == CLOCK_JUMPED)
        local(doctor_add(r, DOCTOR_CLOCKS, DOCTOR_WARNING, self,
                         "The clock of %s has jumped, so expiry and scheduled changes are paused",
                         self->name))
            ->action = "If the time is wrong, set the clock within 10 minutes of the jump. If it "
                       "is right, wait that long or restart the member.";
    else if (r->cluster->clock == CLOCK_DISPUTED)
        doctor_add(
            r, DOCTOR_CLOCKS, DOCTOR_ERROR, NULL,
            "No majority of the members agrees on the time, so expiry and scheduled changes are "
            "paused")
            ->action = "Synchronize the clocks with NTP.";
}

static void check_load(struct doctor_report *r, const struct doctor_member *m)
{
    const struct peer_facts *f = &m->facts;
    if (f->sync_ms > SYNC_MS_MAX)
        doctor_add(r, DOCTOR_LOAD, DOCTOR_WARNING, m,
                   "The disk of %s is slow: a write takes %llu ms", m->name,
                   (unsigned long long)f->sync_ms)
            ->action = "Give its data directory a faster disk, or one of its own.";
    if (f->elections > ELECTIONS_MAX)
        doctor_add(r, DOCTOR_LOAD, DOCTOR_WARNING, m,
                   "%s saw %llu leader changes in the last minutes", m->name,
                   (unsigned long long)f->elections)
            ->action = "Check the network between the members, and their disks.";
    if (f->overloaded)
        doctor_add(r, DOCTOR_LOAD, DOCTOR_WARNING, m,
                   "%s was overloaded in the last minutes (requests refused: %llu)", m->name,
                   (unsigned long long)f->overloaded)
            ->action = "Limit the user or prefix that sends too many: confman quota set";
    if (f->audit_dropped)
        doctor_add(
            r, DOCTOR_LOAD, DOCTOR_WARNING, m,
            "%s could not write its audit log in the last minutes (records lost or waiting: at "
            "least %llu)",
            m->name, (unsigned long long)f->audit_dropped)
            ->action = "Check the disk or the reader that --audit-log is written to.";
    if (f->files_max && (double)f->files * 100 > (double)f->files_max * DOCTOR_FULL_PERCENT)
        doctor_add(r, DOCTOR_LOAD, DOCTOR_WARNING, m, "%s uses %llu of its %llu file descriptors",
                   m->name, (unsigned long long)f->files, (unsigned long long)f->files_max)
            ->action = "Raise the limit (ulimit -n, or LimitNOFILE with systemd).";
}

static void report_sealed(struct doctor_report *r, const struct doctor_member *m)
{
    size_t sealed = 0;
    bool leader_sealed = false;
    FOR_MEMBERS(x, r->cluster)
    {
        sealed += x->facts.sealed && !x->bad_seal_file;
        leader_sealed = leader_sealed || (x->facts.sealed && x->id == r->cluster->leader);
    }
    /* With a placeholder, several members share one finding. */
    const char *client = sealed == 1 && m->client[0] ? m->client : "HOST:PORT";
    struct doctor_finding *f;
    if (m->bad_seal_file) {
        f = doctor_add(r, DOCTOR_SEAL, DOCTOR_ERROR, m,
                       "%s is sealed, because it has an unreadable or wrong seal key file",
                       m->name);
        f->action = "Copy the key file from another member or from your own copy to the path in "
                    "--seal-key-file, with mode 600, and restart the member.";
    } else {
        f = doctor_add(r, DOCTOR_SEAL, DOCTOR_WARNING, m, "%s is sealed", m->name);
        f->action = arena_format(r->arena,
                                 "If an operator sealed it, run confman seal unseal against it. To "
                                 "see what it is waiting for: confman seal status --endpoint %.*s",
                                 (int)strcspn(client, ","), client);
    }
    f->action = arena_format(
        r->arena, "It cannot read or write secrets, or renew its certificate.%s %s",
        leader_sealed ? " While the leader is sealed, key rotations wait." : "", f->action);
}

static void check_seal(struct doctor_report *r, const struct doctor_member *m)
{
    struct span missing = r->cluster->missing_key;
    if (m == r->cluster->self && missing.len)
        doctor_add(r, DOCTOR_SEAL, DOCTOR_ERROR, NULL, "The %s key (%.*s) is missing",
                   span_is(missing, "confman/seal") ? "root" : "encryption", SPAN_ARG(missing))
            ->action =
            "The secrets or CA keys that need it cannot be decrypted. Restore the key before "
            "the next compaction; see docs/runbooks/sealed.md.";
    if (m == r->cluster->self && r->cluster->seal_without_recovery)
        doctor_add(r, DOCTOR_SEAL, DOCTOR_ADVICE, NULL, "The seal has no recovery key")->action =
            arena_format(r->arena,
                         "If the key service is down or loses its key, no backup can be opened. "
                         "Create a recovery key: confman seal migrate %s --recovery-key",
                         r->cluster->seal_without_recovery);
    if (m->facts.sealed)
        report_sealed(r, m);
    else if (m->bad_seal_file)
        doctor_add(r, DOCTOR_SEAL, DOCTOR_ERROR, m, "%s has an unreadable or wrong seal key file",
                   m->name)
            ->action =
            "Do not restart it: it may have the last copy of the key. Restore the files that "
            "--seal-key-file and --seal-key-file-previous name, with mode 600, or see "
            "docs/runbooks/sealed.md. If you are replacing the key or the seal, update these "
            "settings and then restart it.";
}

/* ---- settings ---- */

/* Returns the comma-separated names of the members for which `has` is false, or NULL if there are
 * none. Members that have not reported their facts are skipped. */
static const char *list_lacking(struct doctor_report *r, bool (*has)(const struct peer_facts *))
{
    const char *names = NULL;
    FOR_MEMBERS(m, r->cluster)
    {
        if (m->reported && !has(&m->facts))
            names = names ? arena_format(r->arena, "%s, %s", names, m->name) : m->name;
    }
    return names;
}

static bool has_compaction(const struct peer_facts *f)
{
    return f->compacts;
}

static bool has_backups(const struct peer_facts *f)
{
    return f->backup_interval_s != 0;
}

static void check_settings(struct doctor_report *r)
{
    const char *names = list_lacking(r, has_compaction);
    if (names)
        doctor_add(r, DOCTOR_COMPACTION, DOCTOR_ADVICE, NULL, "Automatic compaction is off on %s",
                   names)
            ->action = "Memory grows with every write. Run: confman settings set "
                       "auto-compaction-retention=24h";
    bool lacks_ca = r->cluster->needs_ca && !r->cluster->has_ca && r->cluster->quorum_confirmed;
    if (lacks_ca && r->cluster->region_removed)
        doctor_add(r, DOCTOR_CERTIFICATES, DOCTOR_ERROR, NULL,
                   "This region was removed, so it no longer has the cluster CA")
            ->action = "Members cannot renew their certificates. Run confman region recover, or "
                       "supply certificates yourself and remove --managed-tls-dir.";
    else if (lacks_ca)
        doctor_add(r, DOCTOR_CERTIFICATES, DOCTOR_ERROR, NULL,
                   "The cluster CA is missing or damaged")
            ->action = "Members cannot renew their certificates, and no machine can join. Restore "
                       "a backup with confman init --restore, or supply certificates yourself and "
                       "remove --managed-tls-dir.";
    if (r->cluster->ca_rotating)
        doctor_add(r, DOCTOR_CERTIFICATES, DOCTOR_ADVICE, NULL,
                   "A rotation of the cluster CA is not finished")
            ->action = "The former CA is still trusted. Give your clients the file from confman ca "
                       "export, and then run: confman ca finish";
    if (!r->cluster->auth_enabled)
        doctor_add(r, DOCTOR_AUTHENTICATION, DOCTOR_ADVICE, NULL, "Authentication is off")->action =
            "Anyone who can connect can read and change everything. Before production, add the "
            "user root and run: confman auth enable";
}

static void check_dns_user(struct doctor_report *r)
{
    const char *user = r->cluster->unusable_dns_user;
    if (user && !user[0])
        doctor_add(r, DOCTOR_AUTHENTICATION, DOCTOR_ADVICE, NULL,
                   "DNS refuses all queries, because dns-user is not set")
            ->action = "With authentication, queries run as that user. See docs/services/dns.md.";
    else if (user)
        local(doctor_add(r, DOCTOR_AUTHENTICATION, DOCTOR_WARNING, NULL,
                         "DNS refuses all queries, because its dns-user %s is missing or disabled",
                         user))
            ->action = arena_format(
            r->arena, "Run: confman role grant dns --services default --verbs read && confman %s",
            span_starts(span_text(user), SPAN("service:"))
                ? arena_format(r->arena, "service-account set %s --roles dns --disabled=false",
                               user + strlen("service:"))
                : arena_format(r->arena,
                               "user add %s --no-password && confman user grant-role %s dns", user,
                               user));
}

static void check_page_keys(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->n_page_keys)
        doctor_add(
            r, DOCTOR_AUTHENTICATION, DOCTOR_WARNING, NULL,
            "Pages of --cors may use %zu of the projects' keys, which visitors can then read",
            c->n_page_keys)
            ->action = arena_format(
            r->arena,
            "Give pages a key from confman project key add --public. Then replace each old key, "
            "beginning with: confman project key rotate %s. See docs/flags/browsers.md",
            c->page_keys[0]);
}

static const char *explain_overdue(struct doctor_report *r, const struct doctor_member *leader)
{
    const struct peer_backup_fault *f = &leader->backup_fault;
    int64_t age_s = leader->facts.wall_ms / 1000 - (f->newest_s > 0 ? f->newest_s : 0);
    if (!f->why.len)
        return arena_format(r->arena, "The log of %s says why. It is retried every minute.",
                            leader->name);
    return arena_format(r->arena, "%.*s. %s. It is retried every minute.", SPAN_ARG(f->why),
                        f->newest_s <= 0 || age_s < 0
                            ? "No earlier backup is known there"
                            : arena_format(r->arena, "The last good backup there is %s old",
                                           doctor_format_duration(r, age_s * 1000)));
}

/* Uses the backup times that all members report. Only the leader writes backups, so each member
 * knows only the backups that it saw while it was the leader. */
static void check_backups(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    const struct doctor_member *leader = doctor_find_member(c, c->leader);
    const char *lacking = list_lacking(r, has_backups);
    bool any = false, recent = false, known = leader && leader->reported;
    FOR_MEMBERS(m, c)
    {
        const struct peer_facts *f = &m->facts;
        if (!m->reported || !has_backups(f))
            continue;
        any = true;
        recent = recent || (double)f->wall_ms / 1000 - (double)f->backup_newest_s <=
                               2 * (double)f->backup_interval_s;
    }
    if (known && leader->facts.backup_overdue)
        shared(doctor_add(r, DOCTOR_BACKUPS, DOCTOR_WARNING, leader, "The backup is overdue"))
            ->action = explain_overdue(r, leader);
    else if (any && known && !has_backups(&leader->facts))
        shared(doctor_add(r, DOCTOR_BACKUPS, DOCTOR_WARNING, leader,
                          "No backups are written, because the leader %s has no backup directory",
                          leader->name))
            ->action = "Set --backup-dir on every member.";
    else if (lacking)
        doctor_add(r, DOCTOR_BACKUPS, DOCTOR_ADVICE, NULL, "Scheduled backups are off on %s",
                   lacking)
            ->action = "Run confman settings set backup-url=URL, or set --backup-dir on every "
                       "member, unless you run confman snapshot save regularly.";
    if (any && !recent &&
        !(known && (leader->facts.backup_overdue || !has_backups(&leader->facts))))
        doctor_add_gap(r, 1u << DOCTOR_BACKUPS, NULL,
                       known ? "the leader has not finished its first backup"
                             : "only the leader knows of them, and it has not reported");
}

/* Finds what would be lost together with the members. A single server that `confman init` did not
 * create is taken to be for development. A cluster that never sent backups away gets only advice,
 * because its operator may copy them in a way that cannot be seen from here. */
static void check_copies(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    const char *keeping = NULL;
    bool any_leave = false, matters = c->has_ca || c->n_members > 1;
    FOR_MEMBERS(m, c)
    {
        any_leave = any_leave || m->backups_leave;
        if (m->reported && has_backups(&m->facts) && !m->backups_leave)
            keeping = keeping ? arena_format(r->arena, "%s, %s", keeping, m->name) : m->name;
    }
    if (keeping && any_leave)
        doctor_add(r, DOCTOR_BACKUPS, DOCTOR_WARNING, NULL,
                   "Backups are not sent off the machine by %s", keeping)
            ->action =
            "Only the leader makes backups, and any member can become the leader. Run "
            "confman settings set backup-url=URL, or give all the same --backup-command.";
    else if (keeping && matters)
        doctor_add(r, DOCTOR_BACKUPS, DOCTOR_ADVICE, NULL, "Backups exist only on the members")
            ->action = "They are lost with the members. Run confman settings set backup-url=URL; "
                       "see docs/operate/backup.md.";
    if (c->seal_key_lacks_copy && (matters || any_leave))
        doctor_add(r, DOCTOR_SEAL, DOCTOR_ADVICE, NULL,
                   "The seal key may exist only on the members")
            ->action =
            "Without it, the secrets and the uploaded backups are lost. Copy the key file "
            "to a safe place, apart from the backups, and then run: confman seal "
            "confirm-copy FILE";
}

/* ---- rotations, sinks and guards ---- */

static void check_rotations(struct doctor_report *r)
{
    for (size_t i = 0; i < r->cluster->n_rotations; i++) {
        const struct doctor_rotation *x = &r->cluster->rotations[i];
        doctor_about(x->name, doctor_add(r, DOCTOR_ROTATIONS, DOCTOR_WARNING, NULL,
                                         "The rotation of %.*s %s", SPAN_ARG(x->name), x->problem))
            ->action = x->action;
    }
}

static void check_leases(struct doctor_report *r)
{
    const struct doctor_lease *l = &r->cluster->failing_lease;
    if (l->id)
        doctor_add(r, DOCTOR_ROTATIONS, DOCTOR_WARNING, NULL,
                   "The lease %s has ended, but its account %s cannot be dropped: %s", l->id,
                   l->account, l->error)
            ->action = arena_format(
            r->arena,
            "Check the database and the role's revocation_statements. If you drop the account "
            "yourself: vault lease revoke -force -prefix %s",
            l->id);
}

static void check_sinks(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->sinks_hidden)
        doctor_add_gap(r, 1u << DOCTOR_SINKS, NULL, "you need permission to read confman/sink/");
    for (size_t i = 0; i < c->n_sinks; i++) {
        const struct doctor_sink *s = &c->sinks[i];
        const char *name = arena_text(r->arena, s->name);
        if (span_is(s->state, "stopped"))
            doctor_about(s->name, doctor_add(r, DOCTOR_SINKS, DOCTOR_WARNING, NULL,
                                             "The sink %s is stopped", name))
                ->action =
                arena_format(r->arena,
                             "Start it; if members run it, their logs say why it ended. If it is "
                             "no longer needed: confman sink delete %s",
                             name);
        else if (span_is(s->state, "failing"))
            doctor_about(s->name, doctor_add(r, DOCTOR_SINKS, DOCTOR_WARNING, NULL,
                                             "The sink %s is failing", name))
                ->action = "Check its target. To see the error: confman sink list";
        else if (s->lag_ms > SINK_LAG_MS_MAX)
            doctor_about(s->name, doctor_add(r, DOCTOR_SINKS, DOCTOR_WARNING, NULL,
                                             "The sink %s is %s behind", name,
                                             doctor_format_duration(r, s->lag_ms)))
                ->action = "Check the load on its target. To see its progress: confman sink list";
    }
}

static void check_guards(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->guards_hidden)
        doctor_add_gap(r, 1u << DOCTOR_GUARDS, NULL, "you need permission to read confman/guard/");
    if (c->idle_rule)
        doctor_add(r, DOCTOR_GUARDS, DOCTOR_WARNING, NULL, "The %s protects nothing", c->idle_rule)
            ->action = "* is not a wildcard. Delete it, and set it again under a name that ends "
                       "with a slash, such as app/";
}

static void check_recovery(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->self->advertised)
        local(doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, c->self,
                         "%s advertises %s, but is registered at %s", c->self->name,
                         c->self->advertised, c->self->peer))
            ->action = "Run confman member update, or correct advertise-peer and restart the "
                       "member. See docs/runbooks/move-member.md";
    if (c->forced)
        local(doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, c->self,
                         "%s runs with --force-new-cluster", c->self->name))
            ->action = "Remove that setting and restart the member. It acts only once, and cannot "
                       "be used again until the member has started without it.";
    FOR_MEMBERS(m, c)
    {
        if (m->dir_copied)
            doctor_add(r, DOCTOR_MEMBERS, DOCTOR_WARNING, m,
                       "The data directory of %s was copied or moved", m->name)
                ->action = COPIED_DIR_ADVICE;
    }
    if (c->copy)
        doctor_add(r, DOCTOR_BACKUPS, DOCTOR_ADVICE, NULL, "This cluster is a test copy")->action =
            "It was restored with --copy, so " COPY_OMITS " are off. For production, restore the "
            "backup without --copy.";
}

void doctor_run_diagnostics(const struct doctor_cluster *c, struct arena *arena,
                            struct doctor_report *out)
{
    CHECK(c->self && c->self->reported);
    const struct doctor_member *median = find_median_clock(c);
    *out = (struct doctor_report){ .cluster = c, .arena = arena };
    check_quorum(out);
    check_alarms(out);
    if (!has_quorum(c))
        doctor_add_gap(out, 1u << DOCTOR_INTEGRITY | 1u << DOCTOR_LAG, NULL,
                       "members can be compared only while there is a leader");
    FOR_MEMBERS(m, c)
    {
        check_member(out, m);
        if (!m->reported)
            continue;
        check_space(out, m);
        check_certificates(out, m);
        check_clock(out, m, median);
        check_load(out, m);
        check_seal(out, m);
    }
    check_clock_trust(out);
    check_versions(out);
    check_settings(out);
    doctor_check_settings(out);
    check_dns_user(out);
    check_page_keys(out);
    check_recovery(out);
    if (!c->copy) {
        check_backups(out);
        check_copies(out);
        check_sinks(out);
        check_rotations(out);
        check_leases(out);
        doctor_check_regions(out);
    }
    check_guards(out);
    /* Their titles are lists of flags, but each kind has its own action. */
    for (const struct doctor_finding *f = c->flags; f; f = f->next)
        doctor_about(span_text(f->action),
                     doctor_add(out, f->check, f->severity, NULL, "%s", f->title))
            ->action = f->action;
    doctor_check_limits(out);
}
