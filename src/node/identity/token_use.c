/* Tracks the idle time of simple tokens. Using a token at any one member keeps it valid at all
 * members. Otherwise a client would lose its login when it fails over to another member, or when it
 * contacts every member. */
#include "node/identity/login_int.h"

/* Limits how often a member tells the others that a token is in use: at most this many times per
 * token TTL, to save traffic. The others may therefore not learn of the token's last use, and
 * expire it up to a tenth of its TTL early. */
enum { REPORTS_PER_TTL = 10 };

void login_update_last_caught_up_time(struct node *n)
{
    if (replica_has_caught_up_once(n))
        n->state.identity->logins.caught_up_ms = loop_lasting_ms() - replica_staleness_ms(n);
}

/* Caches a newly issued simple token for the rest of its TTL. This member may apply the login late,
 * so the token's age is subtracted from the TTL.
 *
 * The age is computed from the wall clocks of two members, so clock skew can inflate it. It is
 * therefore capped at this member's replication lag, if the lag is known. */
void login_cache_newly_issued_token(struct node *n, const struct reply *reply)
{
    struct logins *l = &n->state.identity->logins;
    int64_t age_ms = loop_wall_ms(n->loop) - reply->login.made_ms;
    int64_t lag_ms = loop_lasting_ms() - l->caught_up_ms;
    bool knows_lag = l->caught_up_ms && n->machine.applied_index > replica_last_index_at_startup(n);
    if (knows_lag && lag_ms < age_ms)
        age_ms = lag_ms;
    /* Use the TTL from the time of the login, unless the current TTL is shorter. Raising the TTL
     * later must not bring back an expired token. */
    int64_t ttl_ms = reply->login.ttl_ms;
    if (!ttl_ms || ttl_ms > l->session_ms)
        ttl_ms = ttl_ms ? l->session_ms : l->ttl_ms;
    int64_t left_ms = ttl_ms - (age_ms > 0 ? age_ms : 0);
    if (left_ms > 0 && reply->login.token_hash.len == TOKEN_HASH && !l->key)
        token_cache_add(&l->simple, reply->login.token_hash.data, reply->login.user,
                        n->machine.applied_index, loop_now_ms(n->loop) + left_ms);
}

/* A person's token can have longer to live than the idle time. */
static void extend(struct proof *p, int64_t until_ms)
{
    if (p->until_ms < until_ms)
        p->until_ms = until_ms;
}

void token_reset_idle_timeout_on_all_members(struct node *n, struct proof *p)
{
    int64_t ttl_ms = login_token_ttl_ms(n);
    extend(p, loop_now_ms(n->loop) + ttl_ms);
    if (p->until_ms - p->shared_until_ms < ttl_ms / REPORTS_PER_TTL)
        return;
    p->shared_until_ms = p->until_ms;
    struct peer_frame f = { .type = PEER_TOKEN_USED };
    f.token_used.hash = span_of(p->hash, TOKEN_HASH);
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (peers_connected(n, id))
            peers_send(n, id, &f);
    }
}

/* Restarts a token's idle timeout when another member reports that the token was used. Unknown
 * tokens are ignored, so a delayed report cannot bring back a revoked token. */
bool token_on_peer_usage_report(struct node *n, uint64_t from, const struct peer_frame *f)
{
    (void)from;
    if (f->type != PEER_TOKEN_USED)
        return false;
    struct logins *l = &n->state.identity->logins;
    struct span hash = f->token_used.hash;
    int64_t now_ms = loop_now_ms(n->loop);
    struct proof *p =
        hash.len == TOKEN_HASH ? token_cache_find(&l->simple, hash.data, now_ms) : NULL;
    if (p) {
        extend(p, now_ms + l->ttl_ms);
        p->shared_until_ms = p->until_ms;
    }
    return true;
}
