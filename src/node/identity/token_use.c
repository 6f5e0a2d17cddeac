/* Keeps a simple token valid at all members while it is used at one. Otherwise a client would lose
 * its login when it fails over, or when it contacts every member. */
#include "node/identity/login_int.h"

/* Limits the traffic. Other members may expire a token early by this fraction of its idle time. */
enum { REPORTS_PER_TTL = 10 };

void token_record_use(struct node *n, struct proof *p)
{
    int64_t ttl_ms = login_token_ttl_ms(n);
    p->until_ms = loop_now_ms(n->loop) + ttl_ms;
    if (p->until_ms - p->shared_until_ms < ttl_ms / REPORTS_PER_TTL)
        return;
    p->shared_until_ms = p->until_ms;
    struct peer_frame f = { .type = PEER_TOKEN_USED };
    f.token_used.hash = span_of(p->hash, TOKEN_HASH);
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        uint64_t id = replica_cluster(n)->members[i].id;
        if (peers_protocol_version(n, id) >= peer_since(PEER_TOKEN_USED))
            peers_send(n, id, &f);
    }
}

/* A report never adds a token, so a late one cannot undo a revocation. */
bool token_use_on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    (void)from;
    if (f->type != PEER_TOKEN_USED)
        return false;
    struct logins *l = &n->state.identity->logins;
    struct span hash = f->token_used.hash;
    int64_t now_ms = loop_now_ms(n->loop);
    struct proof *p =
        hash.len == TOKEN_HASH ? token_cache_find(&l->simple, hash.data, now_ms) : NULL;
    if (p)
        p->until_ms = p->shared_until_ms = now_ms + l->ttl_ms;
    return true;
}
