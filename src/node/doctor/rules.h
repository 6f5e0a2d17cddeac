/* rules: turns the status data (facts) of a cluster into the findings of `confman doctor`. The
 * rules use only their arguments, and never read the clock or struct node. */
#pragma once
#include "base/arena.h"
#include "core/clock/clock.h"
#include "core/alarm/alarm.h"
#include "link/peer/peer.h"
#include "node/doctor/trend.h"
#include "wire/json/json.h"

enum { DOCTOR_CERTIFICATE_WARNING_S = 14 * 86400, DOCTOR_CERTIFICATE_KINDS = 5 };
enum { DOCTOR_FULL_PERCENT = 80 }; /* A limit gets a finding when this much of it is in use. */

enum doctor_check {
    DOCTOR_QUORUM,
    DOCTOR_MEMBERS,
    DOCTOR_LAG,
    DOCTOR_VERSIONS,
    DOCTOR_INTEGRITY,
    DOCTOR_SPACE,
    DOCTOR_CERTIFICATES,
    DOCTOR_CLOCKS,
    DOCTOR_LOAD,
    DOCTOR_SEAL,
    DOCTOR_COMPACTION,
    DOCTOR_BACKUPS,
    DOCTOR_AUTHENTICATION,
    DOCTOR_SINKS,
    DOCTOR_REGIONS,
    DOCTOR_GUARDS,
    DOCTOR_ROTATIONS,
    DOCTOR_FLAGS,
    DOCTOR_LIMITS,
    DOCTOR_SERVICES,
    DOCTOR_NOTIFICATIONS,
    DOCTOR_SETTINGS,
    DOCTOR_CHECKS
};

/* DOCTOR_ADVICE marks a setting that is fine for evaluating confman. It does not count as a
 * problem. */
enum doctor_severity { DOCTOR_ERROR, DOCTOR_WARNING, DOCTOR_ADVICE, DOCTOR_SEVERITIES };

enum doctor_state {
    DOCTOR_UP,
    DOCTOR_DOWN,
    DOCTOR_UNSTARTED, /* the member was added, but has never connected */
};

/* The values below DOCTOR_MEMBER_LIMITS are the `kind` of a USE frame. */
enum doctor_use_kind {
    DOCTOR_USE_STORE,
    DOCTOR_USE_DISK,
    DOCTOR_USE_CONNECTIONS,
    DOCTOR_MEMBER_LIMITS = 5,
    DOCTOR_USE_CLUSTER,
    DOCTOR_USE_QUOTA,
};

/* The use of one limit. A disk's size is not ours alone, so its limit is 0, and its use is its free
 * bytes, negated. */
struct doctor_use {
    enum doctor_use_kind kind;
    const char *name;
    struct span prefix, project;        /* of a quota; the project may be empty */
    const struct doctor_member *member; /* the fullest one, if each member has this limit */
    int64_t used, limit;
    bool bytes, full;
    struct trend_summary trend;
};

/* Whom a report is for. `end` is empty for a single key. */
struct doctor_reader {
    bool (*may_read)(void *context, struct span key, struct span end);
    void *context;
};

struct doctor_member {
    uint64_t id;
    /* The member's name, peer address and client address. If the member has no name yet, `name`
     * holds its ID. */
    const char *name, *peer, *client;
    const char *advertised; /* --advertise-peer, if it is known to differ from `peer` */
    bool voter;
    enum doctor_state state;
    unsigned version; /* the highest cluster version that the member supports; 0 if unknown */
    /* Time since the member's last message. Only the leader knows it; 0 on other members. */
    int64_t silent_ms;
    /* True if match_index is known, which requires that the doctor runs on the leader. */
    bool tracked;
    uint64_t match_index;
    bool stalled; /* the member has a leader, but does not keep up with the log */
    /* Expiry time of the member's automatically renewed certificate, or 0. */
    int64_t managed_end_s;
    bool fallback; /* True if the member is reachable, but only at an address other than `peer`. */
    bool reported; /* the member has sent its facts, so the fields below are set */
    struct peer_facts facts;
    struct peer_tls_fault tls_fault;
    struct peer_use uses[DOCTOR_MEMBER_LIMITS]; /* `id` is 0 in those that it has not sent */
    const struct jdoc *settings;                /* its report (node/settings), or NULL */
    bool bad_seal_file;
    bool dir_copied;    /* its data directory was copied or moved, and not confirmed */
    bool backups_leave; /* its scheduled backups go to another machine */
    struct peer_backup_fault
        backup_fault; /* `why` is empty if unknown, or hidden from the caller */
    /* The member's clock minus the local clock, and the maximum error of that measurement. */
    int64_t clock_offset_ms, clock_error_ms;
};

struct doctor_sink {
    struct span name, state;
    int64_t lag_ms;
};

struct doctor_rotation {
    struct span name;
    struct span name_space, path; /* of its secret; empty if it has none */
    const char *problem, *action;
};

struct doctor_region {
    struct span name;
    int64_t lag_ms; /* how far the local region lags behind the remote region */
    /* Number of local writes that the remote region has not confirmed within 10 s. */
    uint64_t overdue;
};

/* A shared prefix that only one region holds. */
struct doctor_sole_prefix {
    struct span prefix, holder;
    struct span removed; /* an expelled region that had a copy; empty if one copy was chosen */
};

struct doctor_cluster {
    int64_t now_ms;
    struct doctor_member members[RAFT_MEMBERS_MAX + 1];
    size_t n_members;
    /* The member that serves the request. Its facts are always available. */
    const struct doctor_member *self;
    uint64_t leader;          /* the leader's ID as known to the local member, or 0 */
    bool self_refuses_writes; /* the local member refuses writes for lack of space */
    bool self_over_quota;     /* it refuses them at --quota-backend-bytes, with or without alarm */
    bool for_root;            /* the report leaves nothing out for lack of permission */
    bool some_quota_is_full;  /* also if the reader may not see which */
    const struct doctor_use *uses;
    size_t n_uses;
    /* True if a quorum exists, as proven by a read index obtained during this request. */
    bool quorum_confirmed;
    bool change_pending; /* the newest membership is not committed */
    /* The store key of an encryption key that is missing although stored data needs it; empty if
     * none. */
    struct span missing_key;
    const char *seal_without_recovery; /* the seal's type, if it lacks a recovery key; or NULL */
    bool seal_key_lacks_copy;          /* nobody has confirmed a copy of the seal key file */
    int64_t managed_ttl_s;             /* lifetime of automatically renewed certificates, or 0 */
    unsigned version;
    int64_t revision;
    /* Expiry times of the current and the former cluster CA, or 0. These times also serve to
     * identify the two CAs. If a member reports a certificate with the same expiry time as one of
     * them, that certificate is assumed to be that CA's. */
    int64_t ca_end_s, former_ca_end_s;
    bool auth_enabled;
    /* The local member's --dns-user, if DNS refuses all queries because of it; else NULL. */
    const char *unusable_dns_user;
    /* The projects' keys that pages may still use through --cors, as "PROJECT KEY". */
    const char *const *page_keys;
    size_t n_page_keys;
    /* Whether the cluster CA, which `confman init` creates, exists, and whether it is being
     * rotated. */
    bool has_ca, ca_rotating;
    bool needs_ca; /* the local member renews its certificate with the cluster CA */
    /* True if this cluster was removed from the region table, which deletes the cluster CA. */
    bool region_removed;
    bool copy; /* the cluster was restored with --copy */
    bool held; /* The operator keeps the cluster version from rising. */
    /* True if the cluster is on standby: it was restored or replaced, and is not acting as its
     * region (node/replication/standby.c). */
    bool standby;
    bool forced;            /* the local member was started with --force-new-cluster */
    enum clock_state clock; /* state of the local member's clock */
    const struct alarms *alarms;
    /* True if the caller is not allowed to read the sinks or the guards, respectively. */
    bool sinks_hidden, guards_hidden;
    const struct doctor_sink *sinks;
    const struct span *open_guards;
    size_t n_open_guards;
    const char *idle_rule;              /* a guard or schema that covers nothing, or NULL */
    const struct doctor_finding *flags; /* see flag_needs.h and off_variants.h */
    const struct doctor_region *regions;
    const struct doctor_rotation *rotations; /* those with a problem that the caller may read */
    /* An ended Vault lease whose database account cannot be dropped; `id` is NULL if none. */
    struct doctor_lease {
        const char *id, *account, *error;
    } failing_lease;
    /* An environment whose chain of parents has a cycle or is too long. */
    struct span broken_ancestry;
    int64_t conflicts;        /* between regions; the most that one of them stores */
    struct span stopped_home; /* a home region that is fenced or drained */
    bool could_fence;         /* three regions or more are unfenced, and nobody chose that */
    bool bare_majority;       /* fencing stops the homes if one more region is lost */
    bool failover_by_option;  /* only regions with --region-failover-seconds take over */
    bool failover_inactive;   /* the mode is automatic, but there are too few regions */
    const struct doctor_sole_prefix *sole_prefixes;
    size_t n_sole_prefixes;
    /* The region alarms that any member has reported. */
    const struct peer_region_alarm *region_alarms;
    size_t n_sinks, n_regions, n_region_alarms, n_rotations;
};

struct doctor_finding {
    enum doctor_check check;
    enum doctor_severity severity;
    const struct doctor_member *member; /* NULL if it concerns the whole cluster */
    bool repeats; /* an earlier finding reports the same problem, for this member too */
    const char *title, *action;
    /* With `check` and `member`, these identify the problem while the figures in its title change.
     * `kind` is the title's format. A rule that can find several objects names one in `subject`. */
    const char *kind;
    struct span subject;
    /* The problem is with what the cluster holds, such as a service or a team's quota. It does not
     * make the cluster unhealthy, unless it stops all writes. */
    bool workload;
    struct span service, name_space; /* the service that it is about, or empty */
    struct span project;             /* that owns the service or the quota, or empty */
    /* The environment of a project's service, and then those that it inherits from. */
    const struct span *environments;
    size_t n_environments;
    /* These are for lookout.c. */
    bool shared;        /* `member` is no part of the problem's identity */
    bool local;         /* only the member itself can find it */
    bool forecast;      /* It also ends when it comes true, or when a restart forgets the trend. */
    bool untold;        /* it is no news for notification targets */
    bool urgent;        /* It is told without waiting for --problem-delay. */
    int64_t expires_ms; /* of the certificate that it warns about, or 0 */
    int64_t since_ms;   /* 0 if unknown */
    struct doctor_finding *next;
};

/* A group of health checks that the doctor could not run, and the reason. */
struct doctor_gap {
    unsigned checks;                    /* one bit for each enum doctor_check */
    const struct doctor_member *member; /* NULL if the checks concern the whole cluster */
    const char *reason;
    struct doctor_gap *next;
};

struct doctor_report {
    const struct doctor_cluster *cluster;
    struct arena *arena;
    struct doctor_finding *findings; /* the most severe first */
    struct doctor_gap *gaps;
    unsigned unnamed;       /* the checks that have found more problems than they name */
    size_t empty_services;  /* They are only advice, but not all is well. */
    const char *unwritable; /* why writes fail, or NULL */
    /* True if only writes to keys shared between regions fail, and other keys can still be
     * written. */
    bool local_keys_writable;
};

struct doctor_certificate {
    const char *name, *option;
    int64_t end_s; /* expiry time; 0 if the member has no such certificate */
};

void doctor_list_certificates(const struct peer_facts *f,
                              struct doctor_certificate out[DOCTOR_CERTIFICATE_KINDS]);
/* The number of committed entries that the member has not applied, or -1 if that is unknown. */
int64_t doctor_member_lag(const struct doctor_cluster *c, const struct doctor_member *m);
void doctor_run_diagnostics(const struct doctor_cluster *c, struct arena *arena,
                            struct doctor_report *out);

/* ---- findings.c: what a file of rules uses; doctor_run_diagnostics calls each such file ---- */

#define FOR_MEMBERS(m, c)                                                                          \
    for (const struct doctor_member *m = (c)->members; m < (c)->members + (c)->n_members; m++)

/* Adds a finding about the member `m`, or about the cluster if it is NULL. The caller sets
 * `action`. */
__attribute__((format(printf, 5, 6))) struct doctor_finding *
doctor_add(struct doctor_report *r, enum doctor_check check, enum doctor_severity severity,
           const struct doctor_member *m, const char *title, ...);
/* Sets the finding's subject, and returns the finding. */
struct doctor_finding *doctor_about(struct span subject, struct doctor_finding *f);
void doctor_add_gap(struct doctor_report *r, unsigned checks, const struct doctor_member *m,
                    const char *reason);
/* Makes the finding the reason why writes fail, unless there is one already. */
void doctor_block_writes(struct doctor_report *r, const struct doctor_finding *f);
const char *doctor_format_duration(const struct doctor_report *r, int64_t ms);
const char *doctor_format_size(const struct doctor_report *r, uint64_t bytes);
const struct doctor_member *doctor_find_member(const struct doctor_cluster *c, uint64_t id);

/* ---- the other files of rules ---- */

void doctor_check_regions(struct doctor_report *r);
void doctor_check_limits(struct doctor_report *r);
void doctor_write_limits_json(const struct doctor_report *r, struct jsonw *w);
void doctor_check_settings(struct doctor_report *r);

/* ---- group.c ---- */

/* Groups the findings whose texts differ only in the member's name. A rule that is about a shared
 * cause has it shown once by giving each member the same words. Notifications are not grouped,
 * because each member's problem ends at its own time. */
void doctor_group_findings(struct doctor_report *r);

/* ---- report.c ---- */

const char *doctor_check_name(enum doctor_check check);
/* Writes the JSON fields of the report that `confman doctor` requests. */
void doctor_write_report_json(const struct doctor_report *r, struct jsonw *w);
/* True if a certificate that expires at end_s is close enough to expiry for a warning. `f` holds
 * the facts of the member that uses the certificate. */
bool doctor_certificate_expires_soon(const struct peer_facts *f, int64_t end_s, int64_t now_s,
                                     int64_t managed_ttl_s);
