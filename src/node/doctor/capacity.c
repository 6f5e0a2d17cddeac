/* Measures the use of limits and quotas. limits.c judges it. */
#include "node/doctor/capacity.h"
#include <stdlib.h>
#include "base/format.h"
#include "base/hash.h"
#include "core/bearer/bearer.h"
#include "core/config/config.h"
#include "core/database/database.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "core/rollout/rollout.h"
#include "node/call/call.h"
#include "node/replica/replica.h"

enum {
    FIXED_MAX = 24,
    QUOTA_USES_MAX = 50, /* A report has the fullest ones. */
};

struct quota_trend {
    uint64_t id; /* the hash of its prefix */
    struct trend keys, bytes;
};

struct capacity {
    struct trend fixed[FIXED_MAX];
    struct quota_trend *quotas; /* in order of their IDs */
    size_t n_quotas;
    int64_t next_s;
};

static int64_t count_keys(struct node *n, struct span prefix)
{
    return kv_count(n->machine.kv, prefix, kv_prefix_end(prefix, &n->turn));
}

/* The members' own limits come first. Members exchange their positions, so those never change. */
static size_t measure_fixed(struct node *n, const struct capacity *c,
                            struct doctor_use out[FIXED_MAX])
{
    const struct params *p = &n->params;
    struct gauges g = { 0 };
    subsystems_collect_gauges(n, &g);
    int64_t store_max = replica_store_bytes_max(n);
    if (p->quota_backend_bytes && p->quota_backend_bytes < store_max)
        store_max = p->quota_backend_bytes;
    const struct {
        const char *name;
        bool bytes;
        int64_t used, limit;
    } rows[] = {
        [DOCTOR_USE_STORE] = { "store", true, (int64_t)g.db_bytes, store_max },
        [DOCTOR_USE_DISK] = { "disk", true, -(int64_t)g.disk_free_bytes, 0 },
        [DOCTOR_USE_CONNECTIONS] = { "connections", false, (int64_t)g.connections,
                                     conn_count_max(n) },
        { "stream memory", true, (int64_t)g.memory_bytes, (int64_t)g.queue_bytes_max },
        { "lock waiters", false, (int64_t)g.lock_waiters, p->lock_waiters_max },
        [DOCTOR_MEMBER_LIMITS] = { "users and roles", true, (int64_t)g.auth_bytes, AUTH_BYTES_MAX },
        { "projects", false, (int64_t)g.projects, PROJECTS_MAX },
        { "environments", false, count_keys(n, keys_prefix(KEYS_ENV)), ENVIRONMENTS_MAX },
        { "schemas", false, count_keys(n, keys_prefix(KEYS_SCHEMA)), RULES_MAX },
        { "guards", false, count_keys(n, keys_prefix(KEYS_GUARD)), RULES_MAX },
        { "rollouts", false, (int64_t)g.rollouts, ROLLOUTS_MAX },
        { "rotations", false, count_keys(n, SPAN(DATABASE_ROTATIONS)), ROTATIONS_MAX },
        { "quotas", false, (int64_t)g.quotas, LIMITS_MAX },
        { "revoked tokens", false, (int64_t)g.revoked, BEARER_REVOKED_MAX },
        { "Vault tokens", false, count_keys(n, SPAN(BEARER_TOKENS)), BEARER_TOKENS_MAX },
        { "Vault leases", false, (int64_t)(g.vault_leases + g.vault_leases_ending),
          p->vault_leases_max },
        { "region tombstones", false, (int64_t)g.region_tombstones, p->region_tombstones_max },
        { "region conflicts", false, (int64_t)g.region_conflicts, p->region_conflicts_max },
    };
    size_t count = sizeof(rows) / sizeof(*rows);
    _Static_assert(sizeof(rows) / sizeof(*rows) <= FIXED_MAX, "each row has a trend");
    for (size_t i = 0; i < count; i++)
        out[i] = (struct doctor_use){
            .kind = i < DOCTOR_MEMBER_LIMITS ? (enum doctor_use_kind)i : DOCTOR_USE_CLUSTER,
            .name = rows[i].name,
            .bytes = rows[i].bytes,
            .used = rows[i].used,
            .limit = rows[i].limit,
            .full = rows[i].limit && rows[i].used >= rows[i].limit,
            .trend = trend_summarize(&c->fixed[i], loop_now_ms(n->loop) / 1000, rows[i].used),
        };
    return count;
}

/* ---- trends ---- */

static int compare_ids(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static struct quota_trend trend_of_quota(const struct capacity *c, const struct limit *l)
{
    uint64_t id = hash_bytes(l->rule.name, 0);
    const struct quota_trend *found =
        c->n_quotas ? bsearch(&id, c->quotas, c->n_quotas, sizeof(*found), compare_ids) : NULL;
    return found ? *found : (struct quota_trend){ .id = id };
}

static void free_quotas(struct node *n, struct capacity *c)
{
    if (c->n_quotas)
        mem_free(&n->alloc, c->quotas, c->n_quotas * sizeof(*c->quotas));
}

static void sample_quotas(struct node *n, struct capacity *c, int64_t now_s)
{
    size_t count = limit_prefixes(n->machine.limit);
    struct quota_trend *all = count ? mem_zero(&n->alloc, count * sizeof(*all)) : NULL;
    for (size_t i = 0; i < count; i++) {
        const struct limit *l = limit_at(n->machine.limit, i);
        all[i] = trend_of_quota(c, l);
        trend_sample(&all[i].keys, now_s, l->keys);
        trend_sample(&all[i].bytes, now_s, l->bytes);
    }
    if (count)
        qsort(all, count, sizeof(*all), compare_ids);
    free_quotas(n, c);
    c->quotas = all;
    c->n_quotas = count;
}

void capacity_tick(struct node *n, struct capacity *c)
{
    int64_t now_s = loop_now_ms(n->loop) / 1000;
    /* What a member takes in while it catches up is not growth. */
    if (now_s < c->next_s || n->subsystems.loading || !replica_has_caught_up_once(n))
        return;
    c->next_s = now_s + TREND_STEP_MIN_S;
    struct doctor_use uses[FIXED_MAX];
    for (size_t i = 0, count = measure_fixed(n, c, uses); i < count; i++)
        trend_sample(&c->fixed[i], now_s, uses[i].used);
    sample_quotas(n, c, now_s);
}

struct capacity *capacity_open(struct node *n)
{
    return mem_zero(&n->alloc, sizeof(struct capacity));
}

void capacity_close(struct node *n, struct capacity *c)
{
    free_quotas(n, c);
    mem_free(&n->alloc, c, sizeof(*c));
}

/* ---- quotas ---- */

static bool has_no_room_for_keys(const struct limit *l)
{
    return l->rule.keys_max && l->keys >= l->rule.keys_max;
}

/* A write that would exceed the quota is refused, so the bytes rarely reach it. The quota counts as
 * full once most of it is used, and a key of the average size no longer fits. */
static bool has_no_room_for_bytes(const struct limit *l)
{
    int64_t max = l->rule.bytes_max, room = max - l->bytes;
    return max && (room <= max / 100 || (l->keys && room < l->bytes / l->keys && room <= max / 3));
}

size_t capacity_count_full_quotas(const struct node *n)
{
    size_t count = 0;
    for (size_t i = 0; !n->subsystems.loading && i < limit_prefixes(n->machine.limit); i++) {
        const struct limit *l = limit_at(n->machine.limit, i);
        count += has_no_room_for_keys(l) || has_no_room_for_bytes(l);
    }
    return count;
}

/* A quota is shown to those who may read below its prefix: plain keys, or the configs of all its
 * project's environments, since the prefix can be the name of a config in any of them. A prefix of
 * all configs names nothing, and is shown to all. */
static bool may_see_quota(struct node *n, struct doctor_reader reader, struct span prefix)
{
    struct span base = SPAN(PROJECT_BASE), inside = ARENA_JOIN(&n->turn, prefix, SPAN("/"));
    struct project p;
    if (span_starts(keys_prefix(KEYS_CONFIG), prefix) ||
        reader.may_read(reader.context, inside, SPAN_NONE))
        return true;
    if (!project_of(n->machine.kv, inside, &n->turn, &p))
        p.environments = (struct project_names){ &base, 1 };
    for (size_t i = 0; i < p.environments.n; i++)
        if (!reader.may_read(reader.context,
                             config_build_store_key(&n->turn, p.environments.items[i], inside),
                             SPAN_NONE))
            return false;
    return p.environments.n > 0;
}

static double fraction(const struct doctor_use *u)
{
    return u->full + (double)u->used / (double)u->limit;
}

static int compare_fullness(const void *a, const void *b)
{
    const struct doctor_use *x = a, *y = b;
    /* A full quota on all keys decides whether writes work, so it must be in the report. */
    int first = (y->full && !y->prefix.len) - (x->full && !x->prefix.len);
    int fuller = (fraction(y) > fraction(x)) - (fraction(y) < fraction(x));
    return first ? first : fuller ? fuller : span_compare(x->prefix, y->prefix);
}

static size_t list_quotas(struct node *n, const struct capacity *c, struct doctor_use *out)
{
    int64_t now_s = loop_now_ms(n->loop) / 1000;
    size_t count = 0;
    for (size_t i = 0; i < limit_prefixes(n->machine.limit); i++) {
        const struct limit *l = limit_at(n->machine.limit, i);
        struct quota_trend t = trend_of_quota(c, l);
        struct doctor_use u = { .kind = DOCTOR_USE_QUOTA,
                                .name = "keys",
                                .prefix = l->rule.name,
                                .used = l->keys,
                                .limit = l->rule.keys_max,
                                .full = has_no_room_for_keys(l),
                                .trend = trend_summarize(&t.keys, now_s, l->keys) };
        struct span owner = project_name_of(ARENA_JOIN(&n->turn, u.prefix, SPAN("/")));
        u.project = project_exists(n->machine.kv, owner) ? owner : SPAN_NONE;
        if (u.limit)
            out[count++] = u;
        u.name = "bytes";
        u.bytes = true;
        u.used = l->bytes;
        u.limit = l->rule.bytes_max;
        u.full = has_no_room_for_bytes(l);
        u.trend = trend_summarize(&t.bytes, now_s, l->bytes);
        if (u.limit)
            out[count++] = u;
    }
    qsort(out, count, sizeof(*out), compare_fullness);
    return count;
}

/* ---- the report ---- */

void capacity_measure_member(struct node *n, const struct capacity *c,
                             struct peer_use out[DOCTOR_MEMBER_LIMITS])
{
    struct doctor_use uses[FIXED_MAX];
    measure_fixed(n, c, uses);
    for (size_t i = 0; i < DOCTOR_MEMBER_LIMITS; i++)
        out[i] = (struct peer_use){ .kind = (uint8_t)i,
                                    .used = uses[i].used,
                                    .limit = uses[i].limit,
                                    .change = uses[i].trend.change,
                                    .period_s = uses[i].trend.period_s,
                                    .steady = uses[i].trend.steady };
}

/* Replaces this member's use of one of its own limits by that of the fullest member. */
static void take_fullest(const struct doctor_cluster *c, struct doctor_use *u)
{
    u->member = c->self;
    FOR_MEMBERS(m, c)
    {
        const struct peer_use *x = &m->uses[u->kind];
        bool fuller = u->limit ? x->limit > 0 && (double)x->used / (double)x->limit >
                                                     (double)u->used / (double)u->limit
                               : x->used > u->used;
        if (!x->id || !fuller)
            continue;
        u->member = m;
        u->used = x->used;
        u->limit = x->limit;
        u->full = x->limit && x->used >= x->limit;
        u->trend = (struct trend_summary){ x->change, x->period_s, x->steady };
    }
}

void capacity_list_uses(struct node *n, const struct capacity *c, struct doctor_reader reader,
                        struct doctor_cluster *cluster)
{
    struct doctor_use *uses =
        ARENA_ARRAY(&n->turn, struct doctor_use, FIXED_MAX + 2 * limit_prefixes(n->machine.limit));
    size_t fixed = measure_fixed(n, c, uses), count = fixed;
    for (size_t i = 0; i < DOCTOR_MEMBER_LIMITS; i++)
        take_fullest(cluster, &uses[i]);
    size_t end = fixed + list_quotas(n, c, uses + fixed);
    cluster->some_quota_is_full = end > fixed && uses[fixed].full;
    for (size_t i = fixed; i < end && count < fixed + QUOTA_USES_MAX; i++)
        if (may_see_quota(n, reader, uses[i].prefix))
            uses[count++] = uses[i];
    cluster->uses = uses;
    cluster->n_uses = count;
}
