/* Stores, looks up and deletes token revocation records; see revoke.h. */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "core/txn/txn.h"
#include "node/identity/login_int.h"

static const struct span root = { (const uint8_t *)BEARER_REVOKED, sizeof(BEARER_REVOKED) - 1 };
static const struct span root_end = { (const uint8_t *)BEARER_REVOKED_END,
                                      sizeof(BEARER_REVOKED_END) - 1 };
enum {
    SCAN_KEYS = 1000,
    SCAN_MS = 120000, /* enough to scan all records */
    /* With more records, none is kept past its expiry, so that logouts are not refused. */
    CROWDED = BEARER_REVOKED_MAX / 32,
    /* Beyond BEARER_REVOKED_MAX, records are reserved for the users who have few, so that one user
     * cannot block everybody's logouts and OIDC logins. */
    RECORDS_MAX = BEARER_REVOKED_MAX + BEARER_REVOKED_MAX / 2,
    FEW_RECORDS = 256,
};

size_t revocations_count(const struct node *n)
{
    return (size_t)kv_count(n->machine.kv, root, root_end);
}

void revoke_compute_token_hash(struct span token, uint8_t hash[TOKEN_HASH])
{
    size_t len = token.len;
    while (len && token.data[len - 1] != '.')
        len--;
    token_hash(span_of(token.data, len ? len - 1 : token.len), hash);
}

static struct span key_of(struct node *n, struct span token)
{
    uint8_t hash[TOKEN_HASH];
    revoke_compute_token_hash(token, hash);
    return bearer_revoked_key(hash, &n->turn);
}

/* Parses a revocation record's value: the token's expiry, optionally followed by a space and the
 * time of revocation. Returns the time of revocation if `from` is true, else the expiry; 0 if that
 * time is absent. */
static int64_t time_of(const struct kv_version *v, bool from)
{
    struct span rest = kv_value(v), first = span_cut(&rest, ' ');
    int64_t ms;
    return number_read(from ? rest : first, &ms) ? ms : 0;
}

int64_t token_revoked_from_ms(struct node *n, struct span token)
{
    uint8_t hash[TOKEN_HASH];
    if (!revocations_count(n))
        return 0;
    revoke_compute_token_hash(token, hash);
    return token_revocation_time_ms(n, hash);
}

bool token_is_revoked(struct node *n, struct span token)
{
    return bearer_has_ended(token_revoked_from_ms(n, token), loop_wall_ms(n->loop));
}

int64_t token_revocation_time_ms(struct node *n, const uint8_t hash[TOKEN_HASH])
{
    const struct kv_version *v = kv_get(n->machine.kv, bearer_revoked_key(hash, &n->turn), 0);
    if (!v)
        return 0;
    return time_of(v, true) > 0 ? time_of(v, true) : BEARER_ENDED;
}

void token_postpone_revocation(struct node *n, struct span token, int64_t from_ms,
                               int64_t expires_ms)
{
    struct txn t = { .arena = &n->turn };
    struct buf b;
    struct span key = key_of(n, token);
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    if (!v || token_is_revoked(n, token))
        return;
    buf_open(&b, n->turn.alloc);
    buf_format(&b, "%lld %lld", (long long)expires_ms, (long long)from_ms);
    txn_require_mod_revision(&t, key, v->mod_revision);
    txn_put(&t, key, &b);
    enum err e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        slog(SLOG_WARN, "cannot store the renewal of a session; retrying", "error=%s",
             slog_quote(err_text(e)));
}

static void put_expiry(struct txn *t, struct span key, int64_t expires_ms)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_format(&b, "%lld", (long long)expires_ms);
    txn_put(t, key, &b);
}

void revoke_token_in_background(struct node *n, struct span token, int64_t expires_ms)
{
    struct txn t = { .arena = &n->turn };
    put_expiry(&t, key_of(n, token), expires_ms);
    enum err e =
        revocations_count(n) < BEARER_REVOKED_MAX ? replica_propose_txn(n, &t) : ERR_REVOKED_FULL;
    if (e != ERR_OK)
        slog(SLOG_WARN, "cannot end a session that a new login replaces", "error=%s",
             slog_quote(err_text(e)));
}

/* ---- sessions that the OIDC issuer can revoke ---- */

#define SESSIONS BEARER_REVOKED "session:"
/* A back-channel logout. The rest of the key is its filter: the prefix, a slash and the part. */
#define SIGNOUTS BEARER_REVOKED "signout:"

/* Adds the session's record to t. Its key is the session name followed by the token's hash. */
static void note_session(struct call *call, struct txn *t, struct span token_key,
                         int64_t expires_ms)
{
    struct span hash = span_from(token_key, root.len);
    put_expiry(t, ARENA_JOIN(t->arena, SPAN(SESSIONS), call->caller.session, hash), expires_ms);
}

static bool is_session(struct span key)
{
    return span_starts(key, SPAN(SESSIONS)) && key.len > strlen(SESSIONS) + 2 * TOKEN_HASH;
}

static struct span token_key_of_session(struct node *n, struct span key)
{
    return ARENA_JOIN(&n->turn, root, span_from(key, key.len - 2 * TOKEN_HASH));
}

/* A renewal extends only the token's record, so a session's record takes its expiry from there. */
static int64_t expiry_of(struct node *n, const struct kv_version *v)
{
    const struct kv_version *token =
        is_session(kv_key(v)) ? kv_get(n->machine.kv, token_key_of_session(n, kv_key(v)), 0) : NULL;
    return time_of(token ? token : v, false);
}

static void end_session(struct node *n, struct txn *t, const struct kv_version *v)
{
    put_expiry(t, token_key_of_session(n, kv_key(v)), expiry_of(n, v));
    txn_delete(t, kv_key(v), SPAN_NONE);
}

static struct span signout_key(struct node *n, struct revoke_session_filter f)
{
    return ARENA_JOIN(&n->turn, SPAN(SIGNOUTS), f.prefix, SPAN("/"), f.part);
}

/* True if v is a session that began before a back-channel logout which names it. */
static bool is_signed_out(struct node *n, const struct kv_version *v)
{
    if (!n->machine.regions || !is_session(kv_key(v)))
        return false;
    struct span name = span_from(kv_key(v), strlen(SESSIONS));
    name.len -= 2 * TOKEN_HASH;
    const struct revoke_session_filter filters[] = { { .prefix = name },
                                                     { .prefix = span_of(name.data, name.len / 2) },
                                                     { .part = span_from(name, name.len / 2) } };
    for (size_t i = 0; i < sizeof(filters) / sizeof(*filters); i++) {
        const struct kv_version *signout = kv_get(n->machine.kv, signout_key(n, filters[i]), 0);
        if (signout && region_get_key_replication_metadata(n->machine.region, kv_key(signout)).hlc >
                           region_get_key_replication_metadata(n->machine.region, kv_key(v)).hlc)
            return true;
    }
    return false;
}

bool revoke_sessions_of_other_regions(struct call *call, const struct revoke_session_filter *f)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    if (!regions_current_table(n->machine.regions) || revocations_count(n) >= RECORDS_MAX)
        return false;
    put_expiry(&t, signout_key(n, *f), loop_wall_ms(n->loop) + SCAN_MS);
    struct request r = txn_to_request(&t, true);
    if (request_check(&r, &n->turn) != ERR_OK)
        return false;
    call->caller.ops->propose(call, &r);
    return true;
}

bool revoke_matching_sessions(struct call *call, const struct revoke_session_filter *f, size_t max,
                              enum err *e)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    struct kv_page page = { .over = false };
    struct span at = ARENA_JOIN(&n->turn, SPAN(SESSIONS), f->prefix);
    struct span end = kv_prefix_end(at, &n->turn);
    *e = ERR_OK;
    while (!page.over && t.n_ops < 2 * max) {
        *e =
            kv_page(n->machine.kv, at, end, kv_revision(n->machine.kv), SCAN_KEYS, &n->turn, &page);
        if (*e != ERR_OK)
            return true;
        for (size_t i = 0; i < page.n && t.n_ops < 2 * max; i++)
            if (span_contains(kv_key(page.items[i]), f->part))
                end_session(n, &t, page.items[i]);
        at = page.next;
    }
    if (!t.n_ops)
        return false;
    struct request r = txn_to_request(&t, true);
    *e = request_check(&r, &n->turn);
    if (*e == ERR_OK)
        call->caller.ops->propose(call, &r);
    return true;
}

enum err revoke_token_now(struct call *call, struct span token, int64_t expires_ms)
{
    return revoke_token_at(call, token, 0, expires_ms);
}

static bool has_room_for(const struct node *n, struct span author)
{
    size_t total = revocations_count(n);
    return total < BEARER_REVOKED_MAX ||
           (total < RECORDS_MAX &&
            kv_count_by_author(n->machine.kv, root, author, FEW_RECORDS) < FEW_RECORDS);
}

static enum err plan_revocation(struct call *call, struct txn *t, struct span author,
                                struct span token, int64_t from_ms, int64_t expires_ms)
{
    struct node *n = call->node;
    struct buf b;
    if (!has_room_for(n, author)) {
        n->metrics.revocations_full++;
        return ERR_REVOKED_FULL;
    }
    buf_open(&b, n->turn.alloc);
    buf_format(&b, "%lld", (long long)expires_ms);
    if (from_ms)
        buf_format(&b, " %lld", (long long)from_ms);
    struct span key = key_of(n, token);
    txn_put(t, key, &b);
    if (from_ms && call->caller.session.len)
        note_session(call, t, key, expires_ms);
    return ERR_OK;
}

enum err oidc_plan_session(struct call *call, struct span name, struct txn *t)
{
    int64_t ends_ms = call->caller.session_ms;
    return plan_revocation(call, t, principal_name(call->caller.who), name, ends_ms,
                           ends_ms + login_token_ttl_ms(call->node) + OIDC_SKEW_S * 1000);
}

enum err revoke_token_at(struct call *call, struct span token, int64_t from_ms, int64_t expires_ms)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    struct span user = principal_name(call->caller.who);
    struct span author =
        user.len ? ARENA_JOIN(&n->turn, SPAN("server for "), user) : SPAN("server");
    if (plan_revocation(call, &t, author, token, from_ms, expires_ms) != ERR_OK)
        return ERR_REVOKED_FULL;
    struct request r = txn_to_request(&t, true);
    r.author = author;
    enum err e = request_check(&r, &n->turn);
    if (e == ERR_OK)
        call->caller.ops->propose(call, &r);
    else
        call->caller.ops->end(call, e);
    return ERR_OK;
}

bool revocation_is_in_effect(const struct node *n, const struct kv_version *v)
{
    /* The records of OIDC users (oidc_roles.c) revoke no token. */
    return !v->tombstone && span_starts(kv_key(v), root) &&
           !span_starts(kv_key(v), SPAN(BEARER_REVOKED "oidc")) &&
           time_of(v, true) <= loop_wall_ms(n->loop);
}

/* Removes newly revoked simple tokens from the token cache, which is keyed by the same hash as the
 * revocation records, and invalidates the credentials cached on connections. */
void revocations_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    uint8_t hash[TOKEN_HASH];
    for (size_t i = 0; i < count; i++) {
        if (!revocation_is_in_effect(n, changes[i].now) ||
            !bearer_revoked_hash(kv_key(changes[i].now), hash))
            continue;
        struct proof *p =
            token_cache_find(&n->state.identity->logins.simple, hash, loop_now_ms(n->loop));
        if (p)
            token_cache_remove(&n->state.identity->logins.simple, p);
        n->state.identity->logins.generation++;
        n->metrics.tokens_revoked++;
    }
}

/* ---- the periodic scan ---- */

static void update_revision_ages(struct node *n)
{
    int64_t now_ms = loop_now_ms(n->loop);
    for (int i = 0; i < REVISION_AGES; i++) {
        struct revision_age *a = &n->state.identity->revision_ages[i];
        if (!a->revision || now_ms - a->since_ms >= INT64_C(1000) << i)
            *a = (struct revision_age){ now_ms, kv_revision(n->machine.kv), a->revision };
    }
}

/* True if this member has had the record for its whole lifetime. A wall clock that is ahead would
 * expire it early, and the token would work again once the clock is corrected. */
static bool has_outlived_token(const struct node *n, const struct kv_version *v)
{
    /* The clock may already have been ahead at the logout, so wait for at least a token's TTL. */
    int64_t until_ms = kv_updated_ms(v) + login_token_ttl_ms(n);
    if (until_ms < time_of(v, false))
        until_ms = time_of(v, false);
    int i = 0;
    while (i < REVISION_AGES - 1 && kv_updated_ms(v) + (INT64_C(1000) << i) < until_ms)
        i++;
    return v->mod_revision <= n->state.identity->revision_ages[i].aged_revision;
}

/* A back-channel logout is kept until all regions have it, and their sessions have been scanned. */
static bool may_forget_signout(struct node *n, struct span key)
{
    const struct machine *m = &n->machine;
    uint32_t group = region_get_key_placement(m->regions, key).group;
    if (!group)
        return true;
    struct region_key_metadata e = region_get_key_replication_metadata(m->region, key);
    if (version_vector_get(region_get_stable_version_vector(m->region, group), e.origin) < e.number)
        n->state.identity->keep_signouts_ms = loop_now_ms(n->loop) + SCAN_MS;
    return loop_now_ms(n->loop) >= n->state.identity->keep_signouts_ms;
}

/* True if the revocation record can be deleted. It is kept until the Vault tokens that were
 * obtained with the revoked token have been removed, or they would become valid again. */
static bool is_deletable(struct node *n, const struct kv_version *v)
{
    if (expiry_of(n, v) > loop_wall_ms(n->loop) ||
        v->mod_revision > n->state.identity->clients_swept_revision)
        return false;
    return revocations_count(n) > CROWDED ||
           (span_starts(kv_key(v), SPAN(SIGNOUTS))
                ? may_forget_signout(n, kv_key(v))
                : !n->state.identity->keeps_revocations && has_outlived_token(n, v));
}

void revocations_keep_expired(struct node *n, bool keep)
{
    n->state.identity->keeps_revocations = keep;
}

void revocations_tick(struct node *n)
{
    struct kv_page page;
    struct txn t = { .arena = &n->turn };
    struct buf *at = &n->state.identity->revoked_swept;
    if (!cluster_can_serve_reads(n))
        return;
    update_revision_ages(n);
    if (!replica_is_home_region_leader(n) || !revocations_count(n) ||
        !replica_clock_is_trusted(n) ||
        kv_page(n->machine.kv, at->len ? buf_all(at) : root, root_end, kv_revision(n->machine.kv),
                SCAN_KEYS, &n->turn, &page) != ERR_OK)
        return;
    size_t i = 0;
    for (; i < page.n && t.n_ops + 2 <= TXN_MAX; i++) {
        const struct kv_version *v = page.items[i];
        if (is_deletable(n, v)) {
            txn_require_mod_revision(&t, kv_key(v), v->mod_revision);
            txn_delete(&t, kv_key(v), SPAN_NONE);
        } else if (is_signed_out(n, v)) {
            end_session(n, &t, v);
        }
    }
    enum err e = t.n_ops ? replica_propose_txn(n, &t) : ERR_OK;
    buf_reset(at);
    /* Continues the scan at the next page; in all other cases it restarts from the first key. */
    if (e == ERR_OK && !page.over && i == page.n)
        buf_span(at, page.next);
}
