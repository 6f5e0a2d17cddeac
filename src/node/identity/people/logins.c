/* Makes a person's login survive a restart. Members keep simple tokens only in memory, as etcd's
 * do, so such a login also gets the record "confman/login/HASH", from which they refill their
 * caches. The record holds no secret. The leader deletes it when the login ends, because the
 * evidence of that, such as a revocation, may be gone before the record expires. */
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/txn/txn.h"
#include "node/identity/people/people.h"

enum {
    LOGINS_STORED_MAX = TOKENS_MAX / 2,
    LOGINS_OF_USER_MAX = 100,
    SWEEP_INTERVAL_MS = 60000,
    ID_SHIFT = 8, /* number_read takes at most 18 digits. */
};

/* The record is these numbers, each followed by a space, and then the user's name. */
enum { EXPIRES_MS, LOG_INDEX, REVISION, AUTH_REVISION, CLUSTER, PASSWORD, NUMBERS };

static bool parse(const struct kv_version *record, int64_t numbers[NUMBERS], struct span *user)
{
    *user = kv_value(record);
    for (size_t i = 0; i < NUMBERS; i++)
        if (!number_read(span_cut(user, ' '), &numbers[i]))
            return false;
    return true;
}

static int64_t cluster_of(const struct node *n)
{
    return (int64_t)(login_issuer_id(n) >> ID_SHIFT);
}

static int64_t password_of(const struct node *n, struct span user)
{
    return (int64_t)(credential_password_fingerprint(n, user) >> ID_SHIFT);
}

static struct kv_range_result list_records(struct node *n)
{
    struct kv_range all = { .key = keys_prefix(KEYS_LOGIN),
                            .range_end = keys_prefix_end(KEYS_LOGIN) };
    struct kv_range_result found;
    return kv_range(n->machine.kv, &all, &n->turn, &found) == ERR_OK
               ? found
               : (struct kv_range_result){ .n = 0 };
}

static struct span record_key(const uint8_t hash[TOKEN_HASH], struct arena *arena)
{
    uint8_t hex[2 * TOKEN_HASH];
    hex_encode(span_of(hash, TOKEN_HASH), hex);
    return ARENA_JOIN(arena, keys_prefix(KEYS_LOGIN), span_of(hex, sizeof(hex)));
}

void stored_logins_add(struct call *call, struct span letters, struct span user)
{
    struct node *n = call->node;
    const struct kv *kv = n->machine.kv;
    struct span prefix = keys_prefix(KEYS_LOGIN);
    struct span author = ARENA_JOIN(&n->turn, SPAN("server for "), user);
    struct txn t = { .arena = &n->turn };
    uint8_t hash[TOKEN_HASH];
    struct buf b;
    if (login_lifetime_ms(call) <= login_token_ttl_ms(n) ||
        kv_count(kv, prefix, keys_prefix_end(KEYS_LOGIN)) >= LOGINS_STORED_MAX ||
        kv_count_by_author(kv, prefix, author, LOGINS_OF_USER_MAX) >= LOGINS_OF_USER_MAX)
        return;
    const int64_t numbers[NUMBERS] = {
        [EXPIRES_MS] = loop_wall_ms(n->loop) + login_lifetime_ms(call),
        [LOG_INDEX] = (int64_t)n->machine.applied_index,
        [REVISION] = kv_revision(kv),
        [AUTH_REVISION] = (int64_t)auth_revision(n->machine.auth),
        [CLUSTER] = cluster_of(n),
        [PASSWORD] = password_of(n, user),
    };
    buf_open(&b, n->turn.alloc);
    for (size_t i = 0; i < NUMBERS; i++)
        buf_format(&b, "%lld ", (long long)numbers[i]);
    buf_span(&b, user);
    token_hash(letters, hash);
    txn_put(&t, record_key(hash, &n->turn), &b);
    struct request r = txn_to_request(&t, true);
    r.author = author;
    enum err e = replica_propose(n, &r, NULL, 0);
    if (e != ERR_OK)
        slog(SLOG_WARN, "cannot store a login, which will end when this member restarts",
             "error=%s", slog_quote(err_text(e)));
}

/* False after anything that has removed the token from the cache of a running member. A restored
 * cluster has another ID, and may lack a logout. */
static bool is_still_valid(struct node *n, const int64_t numbers[NUMBERS], struct span user)
{
    const struct kv_version *disabled = disabled_user_of(n, user).record;
    return numbers[CLUSTER] == cluster_of(n) && auth_enabled(n->machine.auth) &&
           (uint64_t)numbers[AUTH_REVISION] >= n->state.identity->logins.disabled_revision &&
           auth_who(n->machine.auth, user) && numbers[PASSWORD] == password_of(n, user) &&
           !(disabled && disabled->mod_revision > numbers[REVISION]);
}

struct stored_login {
    uint8_t hash[TOKEN_HASH];
    struct span user;
    uint64_t index;
    int64_t left_ms;
};

/* Returns false if the login has ended. A lifetime that was shortened counts from the login. */
static bool read_login(struct node *n, const struct kv_version *record, struct stored_login *out)
{
    struct span hex = span_from(kv_key(record), keys_prefix(KEYS_LOGIN).len);
    int64_t numbers[NUMBERS];
    if (hex.len != 2 * TOKEN_HASH || !hex_decode(hex, out->hash) ||
        !parse(record, numbers, &out->user))
        return false;
    int64_t longest_ms = n->state.identity->logins.session_ms;
    int64_t left_ms = bearer_sooner(numbers[EXPIRES_MS], kv_updated_ms(record) + longest_ms) -
                      loop_wall_ms(n->loop);
    out->left_ms = left_ms < longest_ms ? left_ms : longest_ms;
    out->index = (uint64_t)numbers[LOG_INDEX];
    return left_ms > 0 && token_revocation_time_ms(n, out->hash) != BEARER_ENDED &&
           is_still_valid(n, numbers, out->user);
}

static void load(struct node *n, const struct kv_version *record)
{
    struct logins *l = &n->state.identity->logins;
    struct stored_login login;
    int64_t now_ms = loop_now_ms(n->loop);
    if (!l->key && read_login(n, record, &login) &&
        !token_cache_find(&l->simple, login.hash, now_ms))
        token_cache_add(&l->simple, login.hash, login.user, login.index, now_ms + login.left_ms);
}

static bool revokes_stored_login(struct node *n, const struct kv_version *v)
{
    uint8_t hash[TOKEN_HASH];
    return revocation_is_in_effect(n, v) && bearer_revoked_hash(kv_key(v), hash) &&
           kv_get(n->machine.kv, record_key(hash, &n->turn), 0);
}

void stored_logins_reload(struct node *n)
{
    struct kv_range_result all = list_records(n);
    for (size_t i = 0; i < all.n; i++)
        load(n, all.items[i]);
}

/* A checkpoint can lie between a login and its record. */
void stored_logins_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct kv_version *v = changes[i].now;
        if (!v->tombstone && span_starts(kv_key(v), keys_prefix(KEYS_LOGIN)))
            load(n, v);
        else if (revokes_stored_login(n, v))
            n->state.identity->login_sweep_ms = 0;
    }
}

void stored_logins_delete_expired(struct node *n)
{
    int64_t *due_ms = &n->state.identity->login_sweep_ms;
    struct txn t = { .arena = &n->turn };
    struct stored_login unused;
    if (loop_now_ms(n->loop) < *due_ms || !replica_is_caught_up_leader(n) ||
        !replica_clock_is_trusted(n))
        return;
    struct kv_range_result all = list_records(n);
    for (size_t i = 0; i < all.n && t.n_ops < TXN_MAX; i++)
        if (!read_login(n, all.items[i], &unused))
            txn_delete(&t, kv_key(all.items[i]), SPAN_NONE);
    bool proposed = t.n_ops && replica_propose_txn(n, &t) == ERR_OK;
    *due_ms = loop_now_ms(n->loop) + (proposed ? 1000 : SWEEP_INTERVAL_MS);
}
