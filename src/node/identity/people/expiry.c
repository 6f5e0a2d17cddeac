/* Revokes the mapped roles that the issuer has not confirmed for --oidc-role-ttl. Any region
 * records confirmations, and the leader of the home region revokes. A user without a record counts
 * as just confirmed, because the record can arrive from another region after the roles. */
#include "base/format.h"
#include "base/number.h"
#include "core/txn/txn.h"
#include "node/identity/people/people.h"

#define DEFAULT_TTL_MS (7 * INT64_C(86400000))
enum { INTERVAL_MAX_MS = 3600000, SCAN_MAX_MS = 60000, WRITES_PER_SCAN = 64 };

static const char *const prefixes[ROLE_SOURCES] = { "confman/confirmed/map/",
                                                    "confman/confirmed/groups/" };

/* Returns 0 if roles do not expire. */
static int64_t ttl_ms(const struct node *n)
{
    return n->params.oidc_role_ttl >= 0 ? n->params.oidc_role_ttl * 1000 : DEFAULT_TTL_MS;
}

/* Returns the time from which the TTL is counted at the earliest. Roles did not expire by default
 * in a cluster from before release 0.4, so its old records say nothing about its users. */
static int64_t counted_from_ms(const struct node *n)
{
    const struct machine *m = &n->machine;
    const struct kv_version *upgrade = kv_get(m->kv, machine_marker(FEATURE_0_5), 0);
    if (n->params.oidc_role_ttl >= 0 || (machine_began_with(m, FEATURE_0_4) && !m->has_joined))
        return 0;
    return upgrade ? kv_updated_ms(upgrade) : loop_wall_ms(n->loop);
}

int64_t confirmation_interval_ms(const struct node *n)
{
    int64_t ms = ttl_ms(n) / 10;
    return ms && ms < INTERVAL_MAX_MS ? ms : INTERVAL_MAX_MS;
}

struct confirmation confirmation_load(struct node *n, enum role_source source, struct span user)
{
    struct confirmation c = { .key = ARENA_JOIN(&n->turn, span_text(prefixes[source]), user) };
    const struct kv_version *v = kv_get(n->machine.kv, c.key, 0);
    struct span rest = v ? kv_value(v) : SPAN_NONE;
    if (!number_read(span_cut(&rest, ' '), &c.at_ms) ||
        !number_read(span_cut(&rest, ' '), &c.issued_s) || !number_read(rest, &c.until_s))
        c.at_ms = c.issued_s = c.until_s = 0;
    return c;
}

void oidc_write_record(struct node *n, struct span key, const char *value)
{
    struct txn t = { .arena = &n->turn };
    struct buf b;
    txn_require_unchanged(&t, n->machine.kv, key);
    if (value) {
        buf_open(&b, n->turn.alloc);
        buf_text(&b, value);
        txn_put(&t, key, &b);
    } else {
        txn_delete(&t, key, SPAN_NONE);
    }
    enum err e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "cannot record when the issuer confirmed a user's roles", "error=%s",
             slog_quote(err_text(e)));
}

void confirmation_renew(struct node *n, struct confirmation c, bool forced)
{
    int64_t now_ms = loop_wall_ms(n->loop);
    bool recent =
        c.at_ms <= now_ms + OIDC_SKEW_S * 1000 && c.at_ms > now_ms - confirmation_interval_ms(n);
    if (forced || !recent)
        oidc_write_record(n, c.key,
                          arena_format(&n->turn, "%lld %lld %lld", (long long)now_ms,
                                       (long long)c.issued_s, (long long)c.until_s));
}

bool oidc_map_has_role(const struct oidc *o, struct span role)
{
    for (size_t i = 0; i < o->n_rules; i++)
        if (span_equal(o->rules[i].role, role))
            return true;
    return false;
}

struct auth_names oidc_mapped_roles(const struct oidc *o, enum role_source source, struct span user,
                                    struct arena *arena)
{
    struct auth_names roles;
    size_t kept = 0;
    if (auth_user_roles(o->node->machine.auth, user, arena, &roles) != ERR_OK)
        return (struct auth_names){ NULL, 0 };
    for (size_t i = 0; i < roles.n; i++)
        if (oidc_map_has_role(o, roles.items[i])
                ? source == FROM_MAP
                : source == FROM_GROUPS && auth_is_group(roles.items[i]))
            roles.items[kept++] = roles.items[i];
    roles.n = kept;
    return roles;
}

/* ---- the periodic scan ---- */

void oidc_revoke_roles(struct node *n, struct span user, struct auth_names roles, const char *why)
{
    struct auth_goal goal = {
        .user = user,
        .user_must_exist = true,
        .roles_taken = roles.items,
        .n_roles_taken = roles.n < AUTH_GOAL_ITEMS_MAX ? roles.n : AUTH_GOAL_ITEMS_MAX,
    };
    struct request r = { .type = REQUEST_AUTH_UPDATE,
                         .goal = &goal,
                         .author = SPAN("expiry"),
                         .auth_revision = REQUEST_BY_NODE };
    if (replica_propose(n, &r, NULL, 0) != ERR_OK)
        return;
    n->subsystems.hooks->audit_write(n, &r, "expiry");
    n->metrics.oidc_roles_expired += goal.n_roles_taken;
    slog(SLOG_INFO, "revoking roles of single sign-on", "user=%s why=%s",
         slog_quote(arena_text(&n->turn, user)), slog_quote(why));
}

/* Returns true if it has proposed a write. */
static bool scan_user(struct node *n, enum role_source source, struct span user, int64_t ttl)
{
    const struct oidc *o = oidc_issuer_of_user(n, user);
    if (!o)
        return false;
    struct auth_names roles = oidc_mapped_roles(o, source, user, &n->turn);
    struct confirmation c = confirmation_load(n, source, user);
    /* The record can be one interval older than the last confirmation. */
    int64_t limit_ms = loop_wall_ms(n->loop) - ttl - confirmation_interval_ms(n);
    bool expired = c.at_ms && c.at_ms <= limit_ms && counted_from_ms(n) <= limit_ms;
    if (roles.n && !c.at_ms)
        confirmation_renew(n, c, true);
    else if (roles.n && expired)
        oidc_revoke_roles(n, user, roles, "the issuer has not confirmed them for oidc-role-ttl");
    else if (expired)
        oidc_write_record(n, c.key, NULL);
    else
        return false;
    return true;
}

/* Deletes the records of deleted users. A new user's record can arrive before the user. */
static size_t scan_records(struct node *n, struct span prefix, size_t writes)
{
    const struct kv *kv = n->machine.kv;
    struct span end = kv_prefix_end(prefix, &n->turn);
    struct kv_page page = { .next = prefix };
    while (!page.over && writes < WRITES_PER_SCAN &&
           kv_page(kv, page.next, end, kv_revision(kv), 1000, &n->turn, &page) == ERR_OK) {
        for (size_t i = 0; i < page.n && writes < WRITES_PER_SCAN; i++) {
            struct span key = kv_key(page.items[i]);
            if (auth_who(n->machine.auth, span_from(key, prefix.len)) ||
                kv_updated_ms(page.items[i]) > loop_wall_ms(n->loop) - SCAN_MAX_MS)
                continue;
            oidc_write_record(n, key, NULL);
            writes++;
        }
    }
    return writes;
}

void oidc_expire_roles(struct node *n)
{
    struct identity *identity = n->state.identity;
    int64_t now_ms = loop_now_ms(n->loop);
    if (!oidc_has_configured_issuers(n) || now_ms < identity->expiry_scan_ms ||
        !cluster_can_serve_reads(n) || !replica_is_home_region_leader(n) ||
        !replica_is_caught_up_leader(n))
        return;
    struct auth_names users;
    int64_t ttl = ttl_ms(n), interval_ms = confirmation_interval_ms(n);
    auth_users(n->machine.auth, &n->turn, &users);
    size_t writes = oidc_follow_map(n, users, WRITES_PER_SCAN);
    for (enum role_source source = 0; source < ROLE_SOURCES && replica_clock_is_trusted(n);
         source++) {
        for (size_t i = 0; ttl && i < users.n && writes < WRITES_PER_SCAN; i++)
            writes += scan_user(n, source, users.items[i], ttl);
        writes = scan_records(n, span_text(prefixes[source]), writes);
    }
    writes = scan_records(n, SPAN(MAPPED_ROLES), writes);
    if ((writes || !replica_clock_is_trusted(n)) && interval_ms > 1000)
        interval_ms = 1000;
    identity->expiry_scan_ms = now_ms + (interval_ms < SCAN_MAX_MS ? interval_ms : SCAN_MAX_MS);
}
