/* Decides which roles an OIDC token grants and revokes, using rules that map claims to roles.
 *
 * A user has one set of roles, but can hold several valid tokens whose claims disagree. To decide
 * between them, the key "confman/revoked/USER" records which rules the newest token matched. This
 * record can stop a token from granting or revoking a role. However, a role is never granted on the
 * basis of the record alone, because a failed write may have left the record outdated.
 *
 * The record starts with its expiry in Unix milliseconds. For each rule, a space and
 * "RULE,ISSUED,UNTIL" follow (see struct rule_state). Earlier releases read and write only the
 * expiry.
 *
 * An older token can prevail until the newer one is verified again, at most a minute later, if both
 * were issued within a minute or are first used at once. Their order depends on the issuer's clock.
 * An open stream follows the user's roles but does not update them. Without a quorum, a known
 * user's token that only adds roles is accepted with the stored roles, but a new user or a token
 * that revokes a role gets 503. */
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/txn/txn.h"
#include "node/identity/oidc_int.h"

/* When a user's new OIDC token has the same claims as those already stored, the stored record is
 * refreshed at most once per this interval. Otherwise each of a client's many tokens would cause a
 * write. */
enum { REFRESH_S = OIDC_SKEW_S };
/* How long a follower caches a token after proposing a change to the user's record. A lagging
 * follower computes the roles from a stale record, and its conditional write then fails. Verifying
 * the token again corrects the roles. */
enum { REVERIFY_MS = 1000 };

struct rule_state {
    int64_t id;
    /* The issue time ("iat") of the newest token that contained the claim which this rule tests; 0
     * if no token did. */
    int64_t issued_s;
    /* The latest expiry time (plus OIDC_SKEW_S) among the tokens that matched the rule. It is reset
     * to 0 if a newer token has the claim that the rule tests, but does not match the rule. */
    int64_t until_s;
};

struct record {
    struct span key;
    int64_t expires_ms;
    struct rule_state rules[OIDC_RULES_MAX];
};

/* Returns an ID for a rule that maps a claim to a role. It is a hash of the rule's claim and value,
 * so it stays the same when rules are added, removed or reordered. */
static int64_t rule_id(struct node *n, const struct oidc_rule *rule)
{
    uint8_t hash[TOKEN_HASH];
    int64_t id = 0;
    token_hash(ARENA_JOIN(&n->turn, rule->claim, SPAN("="), rule->value, rule->also), hash);
    for (size_t i = 0; i < 5; i++)
        id = id << 8 | hash[i];
    return id;
}

static int64_t cut_number(struct span *text, char separator)
{
    int64_t number;
    return number_read(span_cut(text, separator), &number) && number > 0 ? number : 0;
}

static void load_record(const struct oidc *o, struct span user, struct record *r)
{
    struct node *n = o->node;
    r->key = ARENA_JOIN(&n->turn, SPAN(BEARER_REVOKED), user);
    const struct kv_version *v = kv_get(n->machine.kv, r->key, 0);
    struct span rest = v ? kv_value(v) : SPAN("0");
    r->expires_ms = cut_number(&rest, ' ');
    for (size_t i = 0; i < o->n_rules; i++) {
        /* An earlier release stored only an expiry in this record, and did not store which rules
         * had matched. For such a record, assume that a rule has matched if the user currently has
         * the rule's role. */
        bool covered = !rest.len && auth_has_own_role(n->machine.auth, user, o->rules[i].role);
        r->rules[i] = (struct rule_state){ .id = rule_id(n, &o->rules[i]),
                                           .until_s = covered ? r->expires_ms / 1000 : 0 };
    }
    while (rest.len) {
        struct rule_state s = { .id = cut_number(&rest, ',') };
        s.issued_s = cut_number(&rest, ',');
        s.until_s = cut_number(&rest, ' ');
        for (size_t i = 0; i < o->n_rules; i++)
            if (r->rules[i].id == s.id)
                r->rules[i] = s;
    }
}

static void propose_record(const struct oidc *o, const struct record *r)
{
    struct node *n = o->node;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    buf_open(&b, n->turn.alloc);
    buf_format(&b, "%lld", (long long)r->expires_ms);
    for (const struct rule_state *s = r->rules; s < r->rules + o->n_rules; s++)
        buf_format(&b, " %lld,%lld,%lld", (long long)s->id, (long long)s->issued_s,
                   (long long)s->until_s);
    txn_require_unchanged(&t, n->machine.kv, r->key);
    txn_put(&t, r->key, &b);
    enum err e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        slog(SLOG_WARN, "cannot record which roles an OIDC token grants", "error=%s",
             slog_quote(err_text(e)));
}

/* Records in `s` whether an OIDC token's claims `c` match role mapping rule `i`. Returns true if
 * `s` must be stored.
 *
 * If `s` holds the opposite result from a newer token, the newer token normally wins. This token
 * wins instead if the caller sets `decides`, as for an interactive login. It also wins if the claim
 * came from the userinfo endpoint, whose claims are always current. */
static bool merge_rule(struct rule_state *s, const struct oidc_claims *c, size_t i, bool decides,
                       int64_t now_s)
{
    const struct rule_state before = *s;
    int64_t ends_s = c->expires_s + OIDC_SKEW_S;
    bool older = c->issued_s && c->issued_s < s->issued_s;
    bool differs = c->matched[i] != (s->until_s > 0);
    if (older && differs) {
        /* Keep the newer token's result, unless `decides` is set or the claim came from the
         * userinfo endpoint. Userinfo claims are current, however old the token is. */
        if (!decides && !c->from_userinfo[i])
            return false;
        /* This token is older than the token that set the stored result, but is about to override
         * that result. The newer token must not undo the change when it is used again. So add a
         * second to the stored issue time, which is the newer token's "iat". The newer token then
         * counts as outdated too. */
        if (s->issued_s < now_s)
            s->issued_s++;
    }
    if (c->issued_s >= s->issued_s)
        s->issued_s = c->issued_s ? c->issued_s : 1;
    if (!c->matched[i])
        s->until_s = 0;
    else if (ends_s > s->until_s)
        s->until_s = ends_s;
    return differs || s->issued_s - before.issued_s > REFRESH_S ||
           s->until_s - before.until_s > REFRESH_S;
}

/* Clears the assumed rule matches for `role`, and returns true if there were any.
 *
 * Earlier releases did not record which mapping rule granted a role. When their records are loaded,
 * every rule for the role is assumed to have matched. The assumption is dropped once a token
 * contains the claim that one of these rules tests. That token then decides whether the user keeps
 * the role, as in earlier releases. */
static bool drop_assumed_matches(const struct oidc *o, struct record *r, struct span role)
{
    bool changed = false;
    for (size_t i = 0; i < o->n_rules; i++) {
        struct rule_state *s = &r->rules[i];
        if (s->until_s && !s->issued_s && span_equal(o->rules[i].role, role)) {
            s->until_s = 0;
            changed = true;
        }
    }
    return changed;
}

/* Updates the record of which role mapping rules the user matches, using a token's claims. Returns
 * true if the record must be stored.
 *
 * The token may lack the claim that a rule tests:
 * - In an interactive login, this means that the user has no value for the claim.
 * - In a bearer token it proves nothing, because issuers omit claims for some clients. The record
 *   for that rule is therefore left as it is. */
static bool merge_token(const struct oidc *o, struct record *r, const struct oidc_claims *c,
                        bool by_login)
{
    int64_t ends_ms = (c->expires_s + OIDC_SKEW_S) * 1000;
    bool changed = false, outlives = c->expires_s * 1000 > r->expires_ms;
    int64_t now_s = loop_wall_ms(o->node->loop) / 1000;
    /* When a user's tokens disagree about a role, the newest normally wins. In two cases, the token
     * being presented wins even if it is older:
     * - It comes from an interactive login.
     * - Its issuer is in --oidc-issuers-file. Those issuers give tokens to workloads, and each
     *   job's token can have different claims. An older job must not lose its roles because a newer
     *   job has started. */
    bool decides = by_login || o->is.name[0];
    for (size_t i = 0; i < o->n_rules; i++) {
        if (!c->there[i] && !by_login)
            continue;
        changed |= merge_rule(&r->rules[i], c, i, decides, now_s) || outlives;
        changed |= drop_assumed_matches(o, r, o->rules[i].role);
    }
    if (ends_ms > r->expires_ms)
        r->expires_ms = ends_ms;
    return changed;
}

/* Returns the latest expiry among the rules that grant `role`; there can be several. */
static int64_t role_expiry_s(const struct oidc *o, const struct record *r, struct span role)
{
    int64_t until_s = 0;
    for (size_t i = 0; i < o->n_rules; i++)
        if (r->rules[i].until_s > until_s && span_equal(o->rules[i].role, role))
            until_s = r->rules[i].until_s;
    return until_s;
}

static bool role_exists(struct node *n, struct span role)
{
    struct auth_permissions unused;
    return span_equal(role, AUTH_ROOT) ||
           auth_role_permissions(n->machine.auth, role, &n->turn, &unused) == ERR_OK;
}

_Static_assert((int)OIDC_RULES_MAX <= (int)AUTH_GOAL_ITEMS_MAX,
               "a goal lists a role for each rule");

int64_t oidc_compute_role_changes_from_claims(struct call *call, const struct oidc_claims *c,
                                              bool records, struct arena *arena,
                                              struct auth_goal *goal)
{
    struct node *n = call->node;
    const struct oidc *o = oidc_get_caller_issuer(call);
    struct span *grants = ARENA_ARRAY(arena, struct span, o->n_rules + 1);
    struct span *revocations = ARENA_ARRAY(arena, struct span, o->n_rules + 1);
    int64_t valid_until_s = c->expires_s + OIDC_SKEW_S;
    struct record r;
    *goal = (struct auth_goal){ .user = goal->user, .roles = grants, .roles_taken = revocations };
    load_record(o, goal->user, &r);
    /* First store which role mapping rules the token matched, and only then change the roles. Any
     * member that sees the new roles then also sees the matches. */
    bool proposes = merge_token(o, &r, c, call->caller.by_login) && records;
    if (proposes)
        propose_record(o, &r);
    for (size_t i = 0; i < o->n_rules; i++) {
        struct span role = arena_copy(arena, o->rules[i].role); /* The map can change. */
        if (!auth_has_own_role(n->machine.auth, goal->user, role)) {
            if (c->matched[i] && r.rules[i].until_s && role_exists(n, role))
                grants[goal->n_roles++] = role;
            continue;
        }
        int64_t until_s = role_expiry_s(o, &r, role);
        if (until_s < loop_wall_ms(n->loop) / 1000)
            revocations[goal->n_roles_taken++] = role;
        else if (until_s < valid_until_s)
            valid_until_s = until_s;
    }
    /* Named issuers are exempt, because their tokens would keep overriding each other. */
    int64_t reverify_ms = loop_wall_ms(n->loop) + REVERIFY_MS;
    bool tentative = proposes && !replica_is_leader(n) && !o->is.name[0];
    return tentative && reverify_ms < valid_until_s * 1000 ? reverify_ms : valid_until_s * 1000;
}
