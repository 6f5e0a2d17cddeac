/* Serves GET /v1/doctor. It requests status data (facts) from the other members, adds data from the
 * replicated state, and responds with the problems found. */
#include "node/backup/backup.h"
#include "node/database/database.h"
#include "node/doctor/doctor.h"
#include <string.h>
#include "api/http/http.h"
#include "base/check.h"
#include "base/format.h"
#include "core/account/account.h"
#include "core/config/config.h"
#include "core/enroll/enroll.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "io/x509/x509.h"
#include "node/call/pipeline.h"
#include "node/dns/dns.h"
#include "node/doctor/capacity.h"
#include "node/doctor/off_variants.h"
#include "node/doctor/facts.h"
#include "node/doctor/flag_needs.h"
#include "node/doctor/lookout.h"
#include "node/doctor/services.h"
#include "node/doctor/targets.h"
#include "node/doctor/wrong_rules.h"
#include "node/enroll/enroll.h"
#include "node/replication/replication.h"
#include "node/secrets/check.h"
#include "node/secrets/secrets.h"
#include "node/settings/settings.h"
#include "node/vault/vault.h"

enum {
    DOCTOR_WAIT_MS = 2000, /* a member that has not answered by then counts as down */
    DOCTOR_REQUESTS_MAX = 256,
    DOCTOR_REGION_ALARMS_MAX = 256, /* most region alarms in one response */
};

/* One check of the cluster, for a request or for the leader itself. It lives in `arena`. */
struct survey {
    struct node *node;
    struct arena *arena;
    struct call_request request; /* has no call in the leader's own check */
    uint64_t id;                 /* 0 until the members have been asked */
    uint64_t barrier;
    int64_t requested_us, requested_wall_ms;
    size_t waiting; /* members that were asked and have not answered */
    bool finished;
    struct loop_timer timer;
    struct doctor_cluster cluster;
    struct peer_region_alarm alarms[DOCTOR_REGION_ALARMS_MAX];
};

struct doctor {
    struct facts_history history;
    struct capacity *capacity;
    struct lookout *lookout;
    struct survey *own; /* the leader's own check, while it waits for the members */
    struct arena own_arena;
    uint64_t last_id;
    VEC(struct survey *) surveys;
};

/* ---- answering another member ---- */

static struct span at_most(struct span s, size_t max)
{
    return span_of(s.data, s.len < max ? s.len : max);
}

static struct peer_region_alarm to_frame(const struct region_alarm *a, uint64_t id)
{
    return (struct peer_region_alarm){ .id = id,
                                       .kind = span_text(a->kind),
                                       .region = at_most(a->region, PEER_NAME_MAX),
                                       .text = at_most(span_text(a->text), PEER_QUERY_MAX),
                                       .since_ms = a->since_ms };
}

static void send_facts(struct node *n, uint64_t to, uint64_t id)
{
    struct peer_frame f = { .type = PEER_REGION_ALARM }, fault = { .type = PEER_TLS_FAULT };
    struct region_status regions;
    region_status(n, &n->turn, &regions);
    for (size_t i = 0; i < regions.n_alarms; i++) {
        f.region_alarm = to_frame(&regions.alarms[i], id);
        peers_send(n, to, &f);
    }
    f.type = PEER_FACTS;
    doctor_collect_facts(n, &n->state.doctor->history, &f.facts, &fault.tls_fault);
    f.facts.id = fault.tls_fault.id = id;
    if (seal_has_bad_key_file(n))
        peers_send(n, to, &(struct peer_frame){ .type = PEER_SEAL_FAULT, .seal_fault.id = id });
    if (backups_leave_member(n))
        peers_send(n, to,
                   &(struct peer_frame){ .type = PEER_BACKUPS_LEAVE, .backups_leave.id = id });
    if (n->params.data_dir_is_copied)
        peers_send(n, to, &(struct peer_frame){ .type = PEER_DIR_COPIED, .dir_copied.id = id });
    struct peer_frame backup = { .type = PEER_BACKUP_FAULT, .backup_fault.id = id };
    backup.backup_fault.why = backups_explain_overdue(n, &n->turn, &backup.backup_fault.newest_s);
    if (backup.backup_fault.why.len)
        peers_send(n, to, &backup);
    if (fault.tls_fault.reload || fault.tls_fault.renewal)
        peers_send(n, to, &fault);
    struct peer_use uses[DOCTOR_MEMBER_LIMITS];
    capacity_measure_member(n, n->state.doctor->capacity, uses);
    for (size_t i = 0; id && i < DOCTOR_MEMBER_LIMITS; i++) {
        uses[i].id = id;
        peers_send(n, to, &(struct peer_frame){ .type = PEER_USE, .use = uses[i] });
    }
    if (id)
        peers_send(n, to,
                   &(struct peer_frame){ .type = PEER_SETTINGS,
                                         .settings = { id, settings_report(n, NULL, &n->turn) } });
    peers_send(n, to, &f);
}

/* ---- collecting the answers ---- */

static struct survey *find_survey(struct node *n, uint64_t id)
{
    for (size_t i = 0; i < n->state.doctor->surveys.n; i++)
        if (n->state.doctor->surveys.items[i]->id == id)
            return n->state.doctor->surveys.items[i];
    return NULL;
}

/* Adds an alarm, unless another member has reported it. */
static void add_region_alarm(struct survey *s, const struct peer_region_alarm *a)
{
    struct arena *arena = s->arena;
    size_t *count = &s->cluster.n_region_alarms;
    for (size_t i = 0; i < *count; i++)
        if (span_equal(a->kind, s->alarms[i].kind) && span_equal(a->region, s->alarms[i].region))
            return;
    if (*count < DOCTOR_REGION_ALARMS_MAX)
        s->alarms[(*count)++] = (struct peer_region_alarm){ .kind = arena_copy(arena, a->kind),
                                                            .region = arena_copy(arena, a->region),
                                                            .text = arena_copy(arena, a->text),
                                                            .since_ms = a->since_ms };
}

static void add_facts(struct survey *s, uint64_t from, const struct peer_facts *f)
{
    for (size_t i = 0; i < s->cluster.n_members; i++) {
        struct doctor_member *m = &s->cluster.members[i];
        if (m->id != from || m->reported || !m->version || f->wall_ms < 0)
            continue;
        m->reported = true;
        m->state = DOCTOR_UP;
        m->version = f->version;
        m->facts = *f;
        m->facts.release = arena_copy(s->arena, f->release);
        /* The member read its clock at an unknown moment of the round trip. Assume the midpoint, so
         * the error is at most half the round-trip time. */
        m->clock_error_ms = (loop_clock_us() - s->requested_us) / 2000;
        m->clock_offset_ms = f->wall_ms - (s->requested_wall_ms + m->clock_error_ms);
        s->waiting--;
    }
}

static void add_flags(struct survey *s, uint64_t from, const struct peer_frame *f)
{
    for (size_t i = 0; i < s->cluster.n_members; i++) {
        struct doctor_member *m = &s->cluster.members[i];
        if (m->id != from)
            continue;
        if (f->type == PEER_TLS_FAULT)
            m->tls_fault = f->tls_fault;
        else if (f->type == PEER_USE && f->use.kind < DOCTOR_MEMBER_LIMITS)
            m->uses[f->use.kind] = f->use;
        else if (f->type == PEER_SEAL_FAULT)
            m->bad_seal_file = true;
        else if (f->type == PEER_DIR_COPIED)
            m->dir_copied = true;
        else if (f->type == PEER_SETTINGS)
            m->settings = settings_parse_report(f->settings.report, s->arena);
        else if (f->type == PEER_BACKUP_FAULT)
            m->backup_fault =
                (struct peer_backup_fault){ .why = arena_copy(s->arena, f->backup_fault.why),
                                            .newest_s = f->backup_fault.newest_s };
        else if (f->type == PEER_BACKUPS_LEAVE)
            m->backups_leave = true;
    }
}

static bool is_doctor_frame(enum peer_type t)
{
    return t == PEER_BACKUPS_LEAVE || t == PEER_BACKUP_FAULT || t == PEER_SEAL_FAULT ||
           t == PEER_TLS_FAULT || t == PEER_FACTS_ASK || t == PEER_REGION_ALARM ||
           t == PEER_FACTS || t == PEER_DIR_COPIED || t == PEER_USE;
}

/* Returns the ID of the request that a frame for add_flags answers, or 0 for any other frame. */
static uint64_t id_of_flag(const struct peer_frame *f)
{
    return f->type == PEER_TLS_FAULT       ? f->tls_fault.id
           : f->type == PEER_SEAL_FAULT    ? f->seal_fault.id
           : f->type == PEER_BACKUPS_LEAVE ? f->backups_leave.id
           : f->type == PEER_BACKUP_FAULT  ? f->backup_fault.id
           : f->type == PEER_USE           ? f->use.id
           : f->type == PEER_DIR_COPIED    ? f->dir_copied.id
           : f->type == PEER_SETTINGS      ? f->settings.id
                                           : 0;
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    struct survey *s;
    if (f->type == PEER_FACTS)
        doctor_note_seal(&n->state.doctor->history, from, f->facts.sealed);
    if (f->type == PEER_FACTS_ASK)
        send_facts(n, from, f->facts_ask.id);
    else if (f->type == PEER_REGION_ALARM && (s = find_survey(n, f->region_alarm.id)) != NULL)
        add_region_alarm(s, &f->region_alarm);
    else if (f->type == PEER_FACTS && (s = find_survey(n, f->facts.id)) != NULL)
        add_facts(s, from, &f->facts);
    else if (id_of_flag(f) && (s = find_survey(n, id_of_flag(f))) != NULL)
        add_flags(s, from, f);
    return is_doctor_frame(f->type);
}

/* Finishes the doctor requests for which all members have replied. */
static bool on_iteration(struct node *n)
{
    struct doctor *d = n->state.doctor;
    for (size_t i = 0; i < d->surveys.n; i++) {
        struct survey *s = d->surveys.items[i];
        if (!s->finished && !s->waiting &&
            (read_barrier_has_passed(n, s->barrier) || cluster_is_leaderless(n)))
            loop_timer_set(n->loop, &s->timer, loop_now_ms(n->loop));
    }
    return false;
}

/* ---- asking ---- */

/* Returns host:port of the first address in a list. */
static struct span host_and_port(const char *urls)
{
    const char *rest = urls + strcspn(urls, ":,");
    const char *start = strncmp(rest, "://", 3) == 0 ? rest + 3 : urls;
    return span_of(start, strcspn(start, ",/"));
}

static void add_member(struct survey *s, const struct member *member)
{
    struct node *n = s->node;
    struct arena *arena = s->arena;
    struct doctor_member *m = &s->cluster.members[s->cluster.n_members++];
    struct peer_frame f = { .type = PEER_FACTS_ASK, .facts_ask = { .id = s->id } };
    struct raft_progress progress;
    *m = (struct doctor_member){ .id = member->id,
                                 .name = arena_text(arena, member->info.name),
                                 .peer = arena_text(arena, member->info.peer_url),
                                 .client = arena_text(arena, member->info.client_url),
                                 .stalled = replica_member_is_stalled(n, member->id),
                                 .voter = member->votes & RAFT_VOTER };
    if (m->id == n->header.member_id) {
        m->name = n->params.name;
        if (n->params.managed_tls_dir[0] && n->params.advertise_peer[0] && m->peer[0] &&
            !span_equal(host_and_port(n->params.advertise_peer), host_and_port(m->peer)))
            m->advertised = n->params.advertise_peer;
        s->cluster.self = m;
        return;
    }
    if (!m->name[0])
        m->name = arena_format(arena, "%llx", (unsigned long long)m->id);
    m->version = peers_protocol_version(n, m->id);
    m->fallback = peers_uses_fallback(n, m->id);
    m->tracked = replica_get_follower_progress(n, m->id, &progress);
    if (m->tracked) {
        m->match_index = progress.match;
        m->silent_ms = loop_lasting_ms() - progress.heard_ms;
    }
    m->state = m->version || member->info.incarnation ? DOCTOR_DOWN : DOCTOR_UNSTARTED;
    if (m->version) {
        peers_send(n, m->id, &f);
        s->waiting++;
    }
}

static void query_members(struct survey *s, void (*finish)(void *survey))
{
    struct node *n = s->node;
    struct doctor *d = n->state.doctor;
    s->id = ++d->last_id;
    s->barrier = read_barrier_begin(n);
    s->requested_us = loop_clock_us();
    s->requested_wall_ms = loop_wall_now_ms();
    s->timer = (struct loop_timer){ .callback = finish, .context = s };
    VEC_PUSH(&d->surveys, &n->alloc, s);
    for (size_t i = 0; i < replica_members(n)->n; i++)
        add_member(s, &replica_members(n)->members[i]);
    /* Add the local member if the membership does not list it. That happens if it has been removed
     * from the cluster but is still running. */
    if (!s->cluster.self)
        add_member(s, &(struct member){ .id = n->header.member_id });
    loop_timer_set(n->loop, &s->timer, loop_now_ms(n->loop) + DOCTOR_WAIT_MS);
    node_schedule_immediate_loop_iteration(n);
}

/* ---- responding ---- */

static bool may(struct survey *s, struct call_resource resource)
{
    return !s->request.call || call_may_access_list_item(&s->request, resource);
}

static bool may_read_range(void *survey, struct span key, struct span end)
{
    return may(survey, (struct call_resource){ CALL_READ, key, end });
}

static bool may_read(struct survey *s, enum keys_prefix_id prefix)
{
    return may(s, call_acl_resource_for_prefix(CALL_READ, keys_prefix(prefix), s->arena));
}

static const char *find_idle_quota(const struct limit_table *limits, struct arena *arena)
{
    for (size_t i = 0; i < limit_prefixes(limits); i++) {
        struct span name = limit_at(limits, i)->rule.name;
        if (name.len && name.data[name.len - 1] == '*')
            return arena_format(arena, "quota \"%.*s\"", SPAN_ARG(name));
    }
    return NULL;
}

static void add_sinks_and_guards(struct survey *s, struct node *n, struct arena *arena)
{
    struct doctor_cluster *c = &s->cluster;
    c->sinks_hidden = !may_read(s, KEYS_SINK);
    c->guards_hidden = !may_read(s, KEYS_GUARD);
    if (!c->sinks_hidden)
        c->sinks = doctor_list_sinks(n, arena, &c->n_sinks);
    if (!c->guards_hidden)
        c->idle_rule = config_find_idle_rule(n->machine.kv, arena);
    struct call_resource root = { .verb = CALL_ADMIN };
    if (!c->idle_rule && may(s, root))
        c->idle_rule = find_idle_quota(n->machine.limit, arena);
}

static bool may_read_key(void *survey, struct span key)
{
    return may(survey, call_acl_resource_for_key(CALL_READ, key));
}

/* The rotation of a secret is shown to its readers, and any other to root. */
static void add_rotations(struct survey *s, struct node *n)
{
    struct kv_range_result all = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    struct doctor_rotation *found = ARENA_ARRAY(&n->turn, struct doctor_rotation, all.n + 1);
    size_t count = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct call_resource needed = { .verb = CALL_ADMIN };
        struct span name_space = SPAN_NONE, path = SPAN_NONE;
        struct rotation r;
        if (!rotation_read(kv_value(all.items[i]), &r))
            continue;
        if (rotation_get_secret(&r, &name_space, &path))
            needed =
                call_acl_resource_for_key(CALL_READ, secret_store_key(name_space, path, &n->turn));
        found[count] =
            (struct doctor_rotation){ .name = r.name, .name_space = name_space, .path = path };
        found[count].problem = rotation_find_problem(n, &r, &found[count].action);
        count += found[count].problem && may(s, needed);
    }
    s->cluster.rotations = found;
    s->cluster.n_rotations = count;
}

static void add_failing_lease(struct survey *s, struct node *n)
{
    struct vault_failing_lease l;
    if (vault_find_failing_lease(n, &n->turn, &l) &&
        may(s, (struct call_resource){ .verb = CALL_ADMIN }))
        s->cluster.failing_lease = (struct doctor_lease){ l.id, l.account, l.error };
}

static bool may_be_in_a_page(struct node *n, const struct kv_version *record)
{
    struct account a;
    bool may = false;
    if (!span_contains(kv_value(record), SPAN("\"cors\":true")) ||
        account_read(kv_value(record), &n->turn, &a) != ERR_OK || a.disabled)
        return false;
    for (const struct account_key *k = a.keys; k < a.keys + a.n; k++)
        may |= k->cors && (!k->expires_ms || k->expires_ms > loop_wall_ms(n->loop));
    return may;
}

static void add_page_keys(struct survey *s, struct node *n)
{
    struct kv_range all = { .key = keys_prefix(KEYS_ACCOUNT),
                            .range_end = keys_prefix_end(KEYS_ACCOUNT) };
    struct kv_range_result found;
    s->cluster.n_page_keys = 0;
    if (!n->params.cors[0] || kv_range(n->machine.kv, &all, &n->turn, &found) != ERR_OK)
        return;
    const char **names = ARENA_ARRAY(&n->turn, const char *, found.n + 1);
    s->cluster.page_keys = names;
    for (size_t i = 0; i < found.n; i++) {
        struct span name = span_from(kv_key(found.items[i]), all.key.len);
        struct span project = project_of_key_account(name);
        struct span record = project_record_key(project, &n->turn);
        if (project.len && may_be_in_a_page(n, found.items[i]) &&
            may(s, call_acl_resource_for_key(CALL_READ, record)))
            names[s->cluster.n_page_keys++] = arena_format(
                &n->turn, "%.*s %.*s", SPAN_ARG(project),
                SPAN_ARG(span_from(name, project.len + strlen(PROJECT_KEY_SEPARATOR))));
    }
}

/* Returns an environment whose chain of parents has a cycle or is too long, or an empty span if
 * there is none.
 *
 * Validation refuses any single write that would cause this. But two regions may both act as the
 * home region, and each set a parent. The two writes can be valid alone and invalid together. */
static struct span find_broken_ancestry(const struct kv *kv, struct arena *arena)
{
    struct kv_range all = environment_key_range(arena);
    struct kv_range_result records;
    enum err e = kv_range(kv, &all, arena, &records);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < records.n; i++) {
        struct span name = span_from(kv_key(records.items[i]), all.key.len);
        struct span chain[ENVIRONMENT_LEVELS_MAX];
        size_t n = environment_load_current_ancestry(kv, name, arena, chain);
        const struct kv_version *top = kv_get(kv, environment_record_key(arena, chain[n - 1]), 0);
        if (top && environment_parse_parent(kv_value(top), arena).len)
            return name;
    }
    return SPAN_NONE;
}

static void add_sole_prefixes(struct doctor_cluster *c, const struct region_table *t,
                              struct arena *arena)
{
    struct doctor_sole_prefix *list = ARENA_ARRAY(arena, struct doctor_sole_prefix, t->n_rules + 1);
    c->sole_prefixes = list;
    for (const struct region_prefix_rule *x = t->rules; x < t->rules + t->n_rules; x++) {
        uint32_t holders = region_group_find(t, x->group)->regions;
        /* Group 1 is that of all regions. It has one holder only if there is no other region. */
        if (x->group > 1 && __builtin_popcount(holders) == 1)
            list[c->n_sole_prefixes++] =
                (struct doctor_sole_prefix){ x->prefix, t->regions[__builtin_ctz(holders)].name,
                                             region_find_removed_holder(t, x->group) };
    }
}

static void add_failover(struct doctor_cluster *c, struct node *n, const struct region_status *s)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    bool enough = s->failover.n_voters >= FENCED_REGIONS_MIN;
    if (!t || !s->n_regions)
        return;
    c->conflicts = (int64_t)s->most_conflicts;
    if (regions_local_region_removal_reason(n->machine.regions))
        return;
    c->stopped_home = s->stopped_home;
    c->could_fence = enough && !s->fencing && !region_failover_was_chosen(n);
    c->bare_majority = s->fencing && s->spare_regions == 0;
    c->failover_by_option = enough && s->failover_by_option;
    c->failover_inactive = !enough && s->failover.seconds;
    add_sole_prefixes(c, t, &n->turn);
}

static void add_regions(struct survey *s, struct node *n, struct arena *arena)
{
    struct region_status regions;
    region_status(n, arena, &regions);
    for (size_t i = 0; i < regions.n_alarms; i++) {
        struct peer_region_alarm a = to_frame(&regions.alarms[i], s->id);
        add_region_alarm(s, &a);
    }
    struct doctor_region *list = ARENA_ARRAY(arena, struct doctor_region, regions.n_regions + 1);
    for (size_t i = 0; i < regions.n_regions; i++)
        list[i] = (struct doctor_region){ regions.regions[i].name, regions.regions[i].lag_ms,
                                          regions.regions[i].overdue };
    add_failover(&s->cluster, n, &regions);
    s->cluster.region_alarms = s->alarms;
    s->cluster.standby = region_is_on_standby(n);
    if (regions.n_regions && may_read(s, KEYS_ENV))
        s->cluster.broken_ancestry = find_broken_ancestry(n->machine.kv, arena);
    s->cluster.regions = list;
    s->cluster.n_regions = regions.n_regions;
}

/* The earliest expiry among the certificates of a PEM chain, or 0. */
static int64_t find_chain_end_s(struct span chain, struct arena *arena)
{
    const struct span begin = SPAN("-----BEGIN CERTIFICATE-----");
    struct x509_cert_info info;
    int64_t end_s = 0;
    for (; chain.len; chain = span_from(chain, 1))
        if (span_starts(chain, begin) && x509_parse_cert(chain, SPAN_NONE, arena, &info) &&
            (!end_s || info.until_s < end_s))
            end_s = info.until_s;
    return end_s;
}

/* Looks for an encryption key that is missing although stored data still depends on it. Returns the
 * store key under which it should be, or an empty span if none is missing. */
static struct span find_missing_key(struct node *n)
{
    const struct kv *kv = n->machine.kv;
    const struct span rings[] = { SPAN(SECRET_SEAL "/"), SPAN(SECRET_TRANSIT), SPAN(SECRET_MESH) };
    const struct span ca_ring = SPAN(SECRET_MESH "authority");
    for (size_t i = 0; i < sizeof(rings) / sizeof(rings[0]); i++)
        if (kv_count(kv, rings[i], kv_prefix_end(rings[i], &n->turn)) &&
            !kv_get(kv, SPAN(SECRET_SEAL), 0))
            return SPAN(SECRET_SEAL);
    if (enroll_ca_key_is_lost(n) ||
        (kv_get(kv, keys_prefix(KEYS_MESH_ROOT), 0) && !kv_get(kv, ca_ring, 0) &&
         !key_archive_read_keyrings(n, ca_ring).n))
        return ca_ring;
    return secrets_find_missing_keyring(n);
}

static void add_ca_and_root_key(struct doctor_cluster *c, struct node *n)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0);
    struct enroll_ca ca;
    c->has_ca = v && enroll_decode_ca(kv_value(v), &ca);
    /* Do not report a missing CA or root key while a new region is joining. It receives both with
     * the data that regions share. */
    bool joins =
        cluster_awaits_region(n) || regions_local_region_is_joining_group(n->machine.regions, 1);
    c->region_removed = regions_local_region_removal_reason(n->machine.regions) != 0;
    c->needs_ca = n->params.managed_tls_dir[0] && (c->region_removed || !joins);
    c->missing_key = joins || c->region_removed ? SPAN_NONE : find_missing_key(n);
    c->seal_key_lacks_copy = seal_key_lacks_copy(n);
    c->seal_without_recovery = seal_type_without_recovery_key(n);
    for (struct doctor_member *m = c->members; m < c->members + c->n_members; m++)
        m->managed_end_s = enroll_member_cert_expiry_s(n, m->id);
    c->ca_rotating = c->has_ca && ca.previous.len;
    c->ca_end_s = c->has_ca ? find_chain_end_s(ca.certificate, &n->turn) : 0;
    c->former_ca_end_s = c->ca_rotating ? find_chain_end_s(ca.previous, &n->turn) : 0;
}

/* The NOSPACE alarm is raised only by the first write that is refused. */
static bool has_reached_quota(struct node *n)
{
    struct gauges g = { 0 };
    if (!n->params.quota_backend_bytes || replica_is_out_of_space(n) ||
        replica_is_out_of_disk_or_memory(n))
        return false;
    subsystems_collect_gauges(n, &g);
    return g.nospace != 0;
}

static void diagnose(struct survey *s, struct doctor_report *report)
{
    struct node *n = s->node;
    struct doctor_reader reader = { may_read_range, s };
    struct doctor_cluster *c = &s->cluster;
    struct doctor_member *self = &c->members[c->self - c->members];
    c->for_root = may(s, (struct call_resource){ .verb = CALL_ADMIN });
    doctor_collect_facts(n, &n->state.doctor->history, &self->facts, &self->tls_fault);
    self->backups_leave = backups_leave_member(n);
    self->backup_fault.why = backups_explain_overdue(n, &n->turn, &self->backup_fault.newest_s);
    /* The reason can quote the output of backup-command, so only root's own request gets it. */
    if (!c->for_root || !s->request.call)
        for (size_t i = 0; i < c->n_members; i++)
            c->members[i].backup_fault.why = SPAN("");
    self->bad_seal_file = seal_has_bad_key_file(n);
    self->dir_copied = n->params.data_dir_is_copied;
    self->settings = settings_parse_report(settings_report(n, NULL, &n->turn), &n->turn);
    self->reported = true;
    self->state = DOCTOR_UP;
    self->version = self->facts.version;
    c->now_ms = loop_wall_ms(n->loop);
    c->leader = replica_leader_id(n);
    c->self_refuses_writes = replica_is_out_of_space(n);
    c->self_over_quota = has_reached_quota(n);
    c->quorum_confirmed = read_barrier_has_passed(n, s->barrier);
    c->change_pending = reconfigure_is_pending(n);
    c->managed_ttl_s = doctor_auto_renewed_cert_lifetime_s(n);
    c->version = n->machine.level;
    c->held = replica_version_is_held(n);
    c->clock = replica_clock_state(n);
    c->revision = kv_revision(n->machine.kv);
    c->auth_enabled = auth_enabled(n->machine.auth);
    c->unusable_dns_user = dns_lacks_user(n) ? n->params.dns_user : NULL;
    c->copy = node_is_copy(n);
    c->forced = n->params.force_new_cluster;
    c->alarms = &n->machine.alarms;
    add_sinks_and_guards(s, n, &n->turn);
    struct doctor_finding *flags =
        doctor_check_off_variants(n->machine.kv, may_read_key, s, &n->turn);
    flags = doctor_add_wrong_rules(n->machine.kv, may_read_key, s, flags, &n->turn);
    c->flags = doctor_check_flag_needs(n->machine.kv, may_read_key, s, flags, &n->turn);
    add_rotations(s, n);
    add_failing_lease(s, n);
    add_page_keys(s, n);
    add_regions(s, n, &n->turn);
    add_ca_and_root_key(c, n);
    capacity_list_uses(n, n->state.doctor->capacity, reader, c);
    doctor_run_diagnostics(c, &n->turn, report);
    doctor_check_services(n, reader, report);
    doctor_check_served(n, s->request.call ? &s->request : NULL, report);
    doctor_check_targets(n, reader, report);
}

static void respond(struct survey *s)
{
    struct call *call = s->request.call;
    struct doctor_report report;
    struct http_answer answer;
    diagnose(s, &report);
    doctor_group_findings(&report);
    struct jsonw *w = http_begin_json_response(&call->arena);
    doctor_write_report_json(&report, w);
    http_finish_json_response(w, 200, &call->arena, &answer);
    call_detach_request_without_response(&s->request);
    call_answer_http(call, &answer);
}

static void resume_request(void *survey)
{
    struct survey *s = survey;
    s->finished = true;
    call_resume(&s->request);
}

static void run(struct call_request *request)
{
    struct survey *s = request->context;
    if (s->finished)
        respond(s);
    else if (!s->id && request->call->node->state.doctor->surveys.n >= DOCTOR_REQUESTS_MAX)
        call_refuse(request, ERR_OVERLOADED);
    else if (!s->id)
        query_members(s, resume_request);
}

static void end_survey(struct survey *s)
{
    struct node *n = s->node;
    struct doctor *d = n->state.doctor;
    if (!s->id)
        return;
    loop_timer_clear(n->loop, &s->timer);
    size_t i = 0;
    while (d->surveys.items[i] != s)
        i++;
    d->surveys.items[i] = d->surveys.items[--d->surveys.n];
}

static void gone(struct call_request *request)
{
    end_survey(request->context);
}

static void refused(struct call_request *request, enum err e)
{
    call_detach_request_without_response(request);
    call_end(request->call, e);
}

/* Handles GET /v1/doctor. Rate limits do not apply, because an operator needs the doctor most
 * during an overload. */
void doctor_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .refused = refused, .gone = gone };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct survey *s = ARENA_NEW(&call->arena, struct survey);
    memset(s, 0, sizeof(*s));
    s->node = call->node;
    s->arena = &call->arena;
    s->request = (struct call_request){ .ops = &ops,
                                        .context = s,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = CALL_LOCAL,
                                        .runs_if_corrupt = true };
    call_submit(call, &s->request);
}

/* ---- the leader's own check ---- */

static void end_own_check(struct node *n)
{
    struct doctor *d = n->state.doctor;
    if (!d->own)
        return;
    end_survey(d->own);
    d->own = NULL;
    arena_close(&d->own_arena);
}

static void finish_own_check(void *survey)
{
    struct survey *s = survey;
    struct doctor_report report;
    if (lookout_is_active(s->node)) {
        diagnose(s, &report);
        lookout_note_report(s->node, s->node->state.doctor->lookout, &report);
    }
    end_own_check(s->node);
}

static void begin_own_check(struct node *n)
{
    struct doctor *d = n->state.doctor;
    arena_open(&d->own_arena, &n->alloc);
    d->own = memset(ARENA_NEW(&d->own_arena, struct survey), 0, sizeof(struct survey));
    d->own->node = n;
    d->own->arena = &d->own_arena;
    query_members(d->own, finish_own_check);
}

/* ---- the subsystem ---- */

static void on_tick(struct node *n)
{
    doctor_sample_metrics_and_check_certs(n, &n->state.doctor->history);
    doctor_compare_seals(n, &n->state.doctor->history);
    capacity_tick(n, n->state.doctor->capacity);
    if (lookout_tick(n, n->state.doctor->lookout) && !n->state.doctor->own)
        begin_own_check(n);
}

static void measure(struct node *n, struct gauges *g)
{
    g->quotas_full = (double)capacity_count_full_quotas(n);
}

static bool open_subsystem(struct node *n)
{
    n->state.doctor = mem_zero(&n->alloc, sizeof(*n->state.doctor));
    /* Request IDs start at a random value, so that a late reply to a request from before this
     * member's restart matches no new request. */
    n->state.doctor->last_id = loop_random() >> 1;
    n->state.doctor->capacity = capacity_open(n);
    n->state.doctor->lookout = lookout_open(n);
    n->state.defers_to_unsealed = true; /* until the first tick knows better */
    return true;
}

static void close_subsystem(struct node *n)
{
    CHECK(n->state.doctor->surveys.n == 0);
    lookout_close(n, n->state.doctor->lookout);
    capacity_close(n, n->state.doctor->capacity);
    VEC_CLOSE(&n->state.doctor->surveys, &n->alloc);
    mem_free(&n->alloc, n->state.doctor, sizeof(*n->state.doctor));
}

const struct subsystem doctor_subsystem = { .name = "doctor",
                                            .open = open_subsystem,
                                            .end = end_own_check,
                                            .close = close_subsystem,
                                            .runs_while_loading = true,
                                            .iteration = on_iteration,
                                            .tick = on_tick,
                                            .measure = measure,
                                            .frame = on_frame };
