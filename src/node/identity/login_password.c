/* Verifies and hashes passwords on worker threads, and issues the resulting tokens.
 *
 * An unknown user and a wrong password take the same time and get the same answer. Concurrent
 * logins with the same user and password share one check, but each wrong one counts as a
 * failure. */
#include "node/identity/people/people.h"
#include "api/rest/access/access.h"
#include <stdio.h>
#include <unistd.h>
#include "base/check.h"
#include "base/format.h"
#include "base/siphash.h"
#include "io/password/password.h"
#include "io/thread/thread.h"
#include "wire/jwt/jwt.h"

/* LOGIN_PROVEN is like LOGIN_AUTHENTICATE, for a user who was authenticated without a password. */
enum login_kind { LOGIN_AUTHENTICATE, LOGIN_BASIC, LOGIN_HASH, LOGIN_PROVEN };

struct login {
    struct job job; /* must be first, because struct job is cast to this struct */
    struct login *next;
    /* A ring of the logins that check the same password of the same user. Only one of them is
     * queued or running. The others, its duplicates, wait for its result. */
    struct login *ring_next, *ring_previous;
    uint8_t digest[TOKEN_HASH]; /* equal for all logins of a ring */
    struct node *node;
    struct call *call; /* NULL if the call has ended */
    enum login_kind kind;
    enum request_type type; /* LOGIN_HASH: the request to propose */
    uint64_t old_password;  /* LOGIN_HASH: fingerprint of the password when hashing began */
    bool queued, running;
    unsigned tries;
    uint8_t password[PASSWORD_BYTES_MAX];
    size_t password_len;
    char letters[TOKEN_LETTERS + 1]; /* letters of the proposed simple token */
    size_t user_len;
    uint8_t user[AUTH_NAME_MAX];
    /* Inputs and outputs of the worker thread. */
    int cost;
    uint8_t salt[PASSWORD_SALT];
    char hash[AUTH_HASH_MAX + 1]; /* output for LOGIN_HASH, otherwise input */
    uint64_t revision;            /* auth revision at which hash was looked up */
    struct login_guess guess;
    bool slow_path; /* see login_throttle_count_password_attempt */
    int64_t wall_ms;
    const struct key *key; /* if set, signs a token when the password is correct */
    int64_t ttl_ms;
    uint64_t cluster, password_id; /* claims of the token */
    struct alloc alloc;            /* the worker thread's allocator, for token */
    struct buf token;
    bool nobody; /* the user does not exist or has no password */
    bool given;  /* hash was supplied by an API, not looked up for a user */
    bool right;
    bool verified; /* another login has matched the password with hash; only signing is left */
    enum err err;
};

static struct span user_of(const struct login *l)
{
    return span_of(l->user, l->user_len);
}

static struct span password_of(const struct login *l)
{
    return span_of(l->password, l->password_len);
}

/* ---- duplicate checks ---- */

static bool needs_password_check(const struct login *l)
{
    return (l->kind == LOGIN_AUTHENTICATE || l->kind == LOGIN_BASIC) && !l->verified;
}

static uint64_t check_key(const struct login *l)
{
    uint64_t key;
    memcpy(&key, l->digest, sizeof(key));
    return key;
}

/* The digest ignores whether a confman user exists, so that sharing a check does not reveal it. */
static void compute_digest(struct login *l)
{
    struct buf b;
    buf_open(&b, &l->node->alloc);
    buf_u64(&b, l->user_len);
    buf_span(&b, user_of(l));
    buf_span(&b, l->given ? span_text(l->hash) : SPAN_NONE);
    buf_u8(&b, 0);
    buf_span(&b, password_of(l));
    login_hash_credential(l->node, buf_all(&b), l->digest);
    buf_close_wiped(&b);
}

/* If the same check is already queued or running, makes l its duplicate and returns true. Otherwise
 * registers l, so that later logins can find it. */
static bool join_same_check(struct login *l)
{
    struct map *checks = &l->node->state.identity->logins.checks;
    compute_digest(l);
    struct login *first = map_get(checks, check_key(l));
    if (!first)
        map_set(checks, check_key(l), l);
    if (!first || memcmp(first->digest, l->digest, TOKEN_HASH) != 0)
        return false;
    l->ring_next = first;
    l->ring_previous = first->ring_previous;
    l->ring_previous->ring_next = first->ring_previous = l;
    return true;
}

/* Takes l out of its ring and of the registered checks. Returns the next login of the ring, or NULL
 * if l was alone. */
static struct login *leave_ring(struct login *l)
{
    struct map *checks = &l->node->state.identity->logins.checks;
    struct login *next = l->ring_next;
    if (map_get(checks, check_key(l)) == l)
        map_remove(checks, check_key(l));
    next->ring_previous = l->ring_previous;
    l->ring_previous->ring_next = next;
    l->ring_next = l->ring_previous = l;
    return next == l ? NULL : next;
}

/* ---- worker threads ---- */

static size_t threads_wanted(const struct node *n)
{
    long half = sysconf(_SC_NPROCESSORS_ONLN) / 2;
    int64_t want = n->params.login_threads ? n->params.login_threads : half > 8 ? 8 : half;
    return want < 1 ? 1 : (size_t)want;
}

void login_open_workers(struct node *n)
{
    struct logins *l = &n->state.identity->logins;
    l->last = &l->first;
    map_open(&l->checks, &n->alloc);
    l->threads_max = threads_wanted(n);
    l->workers =
        thread_pool_open(&n->alloc, n->loop, "confman-login", THREAD_NORMAL, l->threads_max);
}

static void login_free(struct login *l)
{
    struct alloc *alloc = &l->node->alloc;
    CHECK(!l->queued && !l->running && !l->call && l->ring_next == l);
    buf_close_wiped(&l->token);
    mem_wipe(l, sizeof(*l));
    mem_free(alloc, l, sizeof(*l));
}

/* Detaches the login from its call, and frees it unless it is queued or running. */
static void detach_login(struct login *l)
{
    if (l->call)
        l->call->caller.login = NULL;
    l->call = NULL;
    if (!l->queued && !l->running)
        login_free(l);
}

void login_cancel_password_check(struct login *l)
{
    struct logins *all = &l->node->state.identity->logins;
    /* A running login stays in its ring, because its duplicates need the result. */
    struct login *duplicate = l->running ? NULL : leave_ring(l);
    for (struct login **at = &all->first; l->queued; at = &(*at)->next) {
        CHECK(*at != NULL);
        if (*at != l)
            continue;
        if (duplicate) { /* It takes over the place in the queue. */
            map_set(&all->checks, check_key(duplicate), duplicate);
            duplicate->queued = true;
            *at = duplicate;
            at = &duplicate->next;
        } else {
            all->queued -= !l->verified;
        }
        *at = l->next;
        if (all->last == &l->next)
            all->last = at;
        l->queued = false;
        break;
    }
    detach_login(l);
}

void login_close(struct node *n)
{
    struct logins *l = &n->state.identity->logins;
    CHECK(!l->first && l->waiting.n == 0);
    thread_drain(l->workers);
    thread_close(l->workers);
    VEC_CLOSE(&l->waiting, &n->alloc);
    token_cache_close(&l->simple);
    token_cache_close(&l->seen);
    token_cache_close(&l->passwords);
    map_close(&l->checks);
    token_cache_close(&l->certificates);
    password_revisions_close(&l->ages);
    if (l->key)
        key_close(l->key);
    mem_wipe(l->salt, sizeof(l->salt));
}

/* ---- on a worker thread ---- */

static void sign(struct login *l)
{
    struct jwt_claims claims = { .user = user_of(l),
                                 .revision = l->revision,
                                 .cluster = l->cluster,
                                 .password_id = l->password_id,
                                 .id = loop_random(),
                                 .expires_s = (l->wall_ms + l->ttl_ms) / 1000 };
    struct buf signature;
    buf_open(&signature, &l->alloc);
    jwt_write(key_method(l->key), &claims, &l->token);
    l->err = key_sign(l->key, buf_all(&l->token), &signature);
    jwt_write_signature(buf_all(&signature), &l->token);
    buf_close(&signature);
}

static void run_job(struct job *job)
{
    struct login *l = (struct login *)job;
    if (l->kind == LOGIN_HASH) {
        password_hash(password_of(l), l->cost, l->salt, l->hash);
        return;
    }
    /* etcd's API lets a user be added with an empty password. It proves nothing. */
    l->right = !needs_password_check(l) || (password_check(password_of(l), span_text(l->hash)) &&
                                            !l->nobody && l->password_len);
    if (l->right && l->key)
        sign(l);
}

/* ---- queueing ---- */

static void dispatch_queued(struct node *n);
static void on_job_done(struct job *job);

/* Sets a dummy hash, so that checking an unknown user takes as long as checking a known one and
 * timing does not reveal which users exist. */
static void set_dummy_hash(struct login *l)
{
    int n = snprintf(l->hash, sizeof(l->hash), "$2b$%02d$", l->cost);
    memset(l->hash + n, '.', (size_t)(60 - n));
    l->hash[60] = 0;
    l->nobody = true;
}

void login_fill_random(uint8_t *out, size_t len)
{
    CHECK(len % sizeof(uint64_t) == 0);
    for (size_t i = 0; i < len; i += sizeof(uint64_t)) {
        uint64_t word = loop_random();
        memcpy(out + i, &word, sizeof(word));
    }
}

static void look_up_hash(struct login *l)
{
    const struct auth *auth = l->node->machine.auth;
    struct span hash;
    bool no_password;
    l->revision = auth_revision(auth);
    l->nobody = false;
    if (l->given)
        return;
    if (!auth_user_secret(auth, user_of(l), &hash, &no_password) || no_password || !hash.len ||
        hash.len > AUTH_HASH_MAX || hash.data[0] != '$') {
        set_dummy_hash(l);
        return;
    }
    memcpy(l->hash, hash.data, hash.len);
    l->hash[hash.len] = 0;
}

/* True if the user still has the hash that was checked. Changes to other users and to roles do not
 * matter. Also advances the login to the current auth revision. */
static bool refresh_hash(struct login *l)
{
    char checked[sizeof(l->hash)];
    memcpy(checked, l->hash, sizeof(checked));
    look_up_hash(l);
    return strcmp(checked, l->hash) == 0;
}

static void start_job(struct login *l)
{
    struct node *n = l->node;
    CHECK(l->call && !l->queued && !l->running);
    l->running = true;
    l->cost = (int)n->params.bcrypt_cost;
    l->wall_ms = loop_wall_ms(n->loop);
    l->key = l->kind == LOGIN_AUTHENTICATE || l->kind == LOGIN_PROVEN
                 ? n->state.identity->logins.key
                 : NULL;
    l->ttl_ms = login_lifetime_ms(l->call);
    l->cluster = login_issuer_id(n);
    l->password_id = l->key ? credential_password_fingerprint(n, user_of(l)) : 0;
    l->err = ERR_OK;
    buf_reset(&l->token);
    if (l->kind == LOGIN_HASH)
        login_fill_random(l->salt, sizeof(l->salt));
    else if (!refresh_hash(l))
        l->verified = false;
    n->metrics.password_checks += needs_password_check(l);
    l->job = (struct job){ .run = run_job, .done = on_job_done };
    thread_submit(n->state.identity->logins.workers, &l->job);
}

/* Logins wait here and not in the pool, so that they can be canceled, and so that each reads the
 * password hash just before it runs. */
static void dispatch_queued(struct node *n)
{
    struct logins *all = &n->state.identity->logins;
    while (all->first && thread_count_jobs(all->workers) < all->threads_max) {
        struct login *l = all->first;
        all->first = l->next;
        if (!all->first)
            all->last = &all->first;
        l->queued = false;
        all->queued -= !l->verified;
        start_job(l);
    }
}

static void enqueue(struct login *l)
{
    struct logins *all = &l->node->state.identity->logins;
    CHECK(!l->queued && !l->running && l->ring_next == l);
    if (needs_password_check(l) && !l->slow_path && join_same_check(l))
        return;
    l->next = NULL;
    *all->last = l;
    all->last = &l->next;
    l->queued = true;
    all->queued += !l->verified; /* Duplicates that wait for signing do not fill the queue. */
    dispatch_queued(l->node);
}

/* ---- throttling of failed attempts ---- */

/* Returns the throttle key of a user at the caller's address or, if user is empty, of the address
 * alone. The key is never 0. */
static uint64_t login_throttle_key(struct call *call, struct span user)
{
    char address[TCP_ADDRESS_MAX] = "";
    uint8_t hash[TOKEN_HASH];
    struct buf b;
    uint64_t key;
    if (!call->from->local)
        tcp_peer(call->from->fd, address);
    char *port = strrchr(address, ':');
    buf_open(&b, &call->node->mem.pool.alloc);
    buf_put(&b, address, port ? (size_t)(port - address) : strlen(address));
    if (call->from->relayed) /* A forwarded call has no address, so use its authenticated user. */
        buf_sized(&b, buf_all(&call->from->author));
    buf_u8(&b, 0);
    buf_span(&b, user);
    login_hash_credential(call->node, buf_all(&b), hash);
    buf_close(&b);
    memcpy(&key, hash, sizeof(key));
    return key | 1;
}

static struct login_guess make_guess(struct call *call, struct span user, struct span password)
{
    struct login_guess g = { .who = 0 };
    if (!call->node->params.login_failures_max)
        return g;
    password.len = password.len < PASSWORD_BYTES_MAX ? password.len : PASSWORD_BYTES_MAX;
    g.who = login_throttle_key(call, user);
    g.where = login_throttle_key(call, SPAN_NONE);
    g.what = siphash((struct siphash_key){ g.who, g.where }, password, SPAN_NONE);
    return g;
}

static bool charge_guess(struct node *n, struct login_guess g)
{
    return login_throttle_count_password_attempt(&n->state.identity->logins.tries, g,
                                                 (uint32_t)n->params.login_failures_max,
                                                 loop_now_ms(n->loop));
}

/* Returns ERR_LOGIN_TRIES if this user or address has failed too often to try now. */
static enum err check_throttle(struct call *call, struct login_guess g)
{
    struct node *n = call->node;
    struct login_throttle *tries = &n->state.identity->logins.tries;
    uint32_t max = (uint32_t)n->params.login_failures_max;
    int64_t now = loop_now_ms(n->loop);
    if (!max)
        return ERR_OK;
    int64_t wait = login_throttle_wait_ms(tries, g.who, max, now);
    /* Failures of other users at the address do not lock out a user who has logged in from there
     * before. */
    int64_t of_all =
        login_throttle_has_recent_success(tries, g.who, now)
            ? 0
            : login_throttle_wait_ms(tries, g.where, max * THROTTLE_ADDRESS_FACTOR, now);
    call->retry_ms = wait > of_all ? wait : of_all;
    n->metrics.logins_limited += call->retry_ms > 0;
    return call->retry_ms ? ERR_LOGIN_TRIES : ERR_OK;
}

static enum err admit_attempt(struct login *l)
{
    l->guess = make_guess(l->call, user_of(l), password_of(l));
    enum err e = check_throttle(l->call, l->guess);
    l->slow_path = e == ERR_OK && !charge_guess(l->node, l->guess);
    return e;
}

enum err login_throttle_basic_credential(struct call *call, struct span user, struct span password,
                                         bool *use_cache)
{
    struct login_throttle *tries = &call->node->state.identity->logins.tries;
    int64_t now = loop_now_ms(call->node->loop);
    struct login_guess g = make_guess(call, user, password);
    enum err e = check_throttle(call, g);
    if (e != ERR_OK || !charge_guess(call->node, g))
        *use_cache = false;
    if (!*use_cache || !g.who)
        return e;
    login_throttle_refund_password_attempt(tries, g, now);
    /* A success also resets the count of failures, so a busy client must not record every one. */
    if (!login_throttle_has_recent_success(tries, g.who, now))
        login_throttle_record_success(tries, g.who, now);
    return ERR_OK;
}

static void record_attempt(struct login *l, enum err e)
{
    struct login_throttle *tries = &l->node->state.identity->logins.tries;
    int64_t now = loop_now_ms(l->node->loop);
    if (!l->guess.who)
        return;
    if (e == ERR_OK) {
        login_throttle_refund_password_attempt(tries, l->guess, now);
        /* On the slow path, each request of a busy client would reset the count of failures. */
        if (!l->slow_path || !login_throttle_has_recent_success(tries, l->guess.who, now))
            login_throttle_record_success(tries, l->guess.who, now);
    } else if (e == ERR_AUTH_FAILED) {
        login_throttle_record_failure(tries, l->guess.who, now);
        login_throttle_record_failure(tries, l->guess.where, now);
    }
}

/* Returns NULL if the queue is full. A duplicate of a queued login is refused too. Otherwise an
 * attacker could test guesses against queued passwords without counting as a failed login. */
static struct login *login_new(struct call *call, enum login_kind kind, struct span user,
                               struct span password)
{
    struct node *n = call->node;
    CHECK(!call->caller.login && user.len <= AUTH_NAME_MAX);
    if (n->state.identity->logins.queued >= LOGIN_QUEUE_MAX) {
        n->metrics.logins_full++;
        return NULL;
    }
    struct login *l = mem_zero(&n->alloc, sizeof(*l));
    l->ring_next = l->ring_previous = l;
    l->node = n;
    l->call = call;
    l->kind = kind;
    l->user_len = user.len;
    if (user.len)
        memcpy(l->user, user.data, user.len);
    l->password_len = password.len < PASSWORD_BYTES_MAX ? password.len : PASSWORD_BYTES_MAX;
    if (l->password_len)
        memcpy(l->password, password.data, l->password_len);
    alloc_heap(&l->alloc);
    buf_open(&l->token, &l->alloc);
    call->caller.login = l;
    return l;
}

/* ---- results ---- */

static void fail(struct login *l, enum err e)
{
    struct call *call = l->call;
    detach_login(l);
    struct reply reply = { .err = e, .revision = kv_revision(call->node->machine.kv) };
    call->caller.ops->answer(call, &reply);
}

static void respond_token(struct login *l)
{
    struct call *call = l->call;
    struct reply reply = { .type = REQUEST_AUTHENTICATE,
                           .revision = kv_revision(l->node->machine.kv) };
    reply.login.token = arena_copy(&call->arena, buf_all(&l->token));
    detach_login(l);
    call->caller.ops->answer(call, &reply);
}

/* Proposes a new simple token. The log stores only its hash, which can verify the token but does
 * not reveal it. */
static void propose_token(struct login *l)
{
    uint8_t hash[TOKEN_HASH], random[TOKEN_RANDOM];
    struct request r = { .type = REQUEST_AUTHENTICATE };
    do {
        login_fill_random(random, sizeof(random));
    } while (!token_make_random_letters(random, l->letters));
    mem_wipe(random, sizeof(random));
    token_hash(span_of(l->letters, TOKEN_LETTERS), hash);
    r.auth.user = user_of(l);
    r.auth.token_hash = span_of(hash, sizeof(hash));
    r.auth.checked_revision = auth_password_fingerprint(l->node->machine.auth, user_of(l));
    r.auth.token_ttl_ms = login_lifetime_ms(l->call);
    l->call->caller.ops->propose(l->call, &r); /* if the proposal fails, l has been freed */
}

bool login_on_proposal_reply(struct call *call, const struct reply *reply, struct reply *out)
{
    struct login *l = call->caller.login;
    *out = *reply;
    if (!l)
        return true;
    if (reply->err == ERR_AUTH_OLD_REVISION && ++l->tries < LOGIN_TRIES) {
        enqueue(l);
        return false;
    }
    if (reply->err == ERR_OK)
        out->login.token = arena_format_span(&call->arena, "%s.%llu", l->letters,
                                             (unsigned long long)l->node->machine.applied_index);
    if (reply->err == ERR_OK && reply->type == REQUEST_AUTHENTICATE)
        stored_logins_add(call, span_text(l->letters), user_of(l));
    detach_login(l);
    return true;
}

static void propose_hash(struct login *l)
{
    struct call *call = l->call;
    struct request r = { .type = l->type };
    const struct access_request *access = call->rest ? call->rest->access : NULL;
    enum err e = ERR_OK;
    bool is_own = access && access->verb == ACCESS_USER_OWN_PASSWORD;
    if (is_own)
        r.auth.old_password = l->old_password;
    if (!is_own)
        e = login_set_request_author(call, &r);
    else if (l->old_password != auth_password_fingerprint(l->node->machine.auth, user_of(l)))
        e = ERR_AUTH_FAILED; /* The password that authenticated the user has been reset. */
    else
        r.author = arena_copy(&call->arena, user_of(l)), r.auth_revision = REQUEST_BY_NODE;
    if (e != ERR_OK) {
        fail(l, e);
        return;
    }
    r.auth.user = user_of(l);
    r.auth.hash = span_text(l->hash);
    call->caller.login = NULL;
    l->call = NULL;
    call->caller.ops->propose(call, &r);
    login_free(l);
}

static void finish_basic(struct login *l, enum err e)
{
    struct call *call = l->call;
    struct span user = arena_copy(&call->arena, user_of(l));
    bool cache_on_conn = !l->slow_path;
    detach_login(l);
    login_on_password_checked(call, user, e, cache_on_conn);
}

static void on_password_checked(struct login *l)
{
    struct node *n = l->node;
    enum err e = l->right ? l->err : ERR_AUTH_FAILED;
    l->verified = false; /* A repeated attempt must check the password again. */
    if (!refresh_hash(l)) {
        if (++l->tries < LOGIN_TRIES) {
            enqueue(l);
            return;
        }
        e = ERR_AUTH_OLD_REVISION;
    }
    /* Parallel guesses all pass the throttle before the first of them has failed. */
    if (l->slow_path && check_throttle(l->call, l->guess) != ERR_OK)
        e = ERR_LOGIN_TRIES;
    n->metrics.logins += e == ERR_OK;
    n->metrics.logins_failed += e == ERR_AUTH_FAILED;
    if (e == ERR_AUTH_FAILED)
        l->call->caller.ops->failed(l->call, user_of(l), e);
    record_attempt(l, e);
    if (e == ERR_OK && !l->given && disabled_user_of(n, user_of(l)).disabled)
        e = ERR_USER_DISABLED;
    /* The users may not have arrived yet. The attempt counts all the same, because those that are
     * here can log in. */
    if (e == ERR_AUTH_FAILED && cluster_awaits_region(n))
        e = ERR_REGION_JOINING;
    if (l->kind == LOGIN_BASIC)
        finish_basic(l, e);
    else if (e != ERR_OK)
        fail(l, e);
    else if (l->key)
        respond_token(l);
    else
        propose_token(l);
}

/* Marks the duplicate as running, so that it is not freed if its call ends before its turn. */
static void copy_result(const struct login *l, struct login *duplicate)
{
    memcpy(duplicate->hash, l->hash, sizeof(l->hash));
    duplicate->cost = l->cost;
    duplicate->right = duplicate->verified = l->right;
    duplicate->err = ERR_OK;
    duplicate->running = true;
}

static void finish_job(struct login *l, bool is_duplicate)
{
    bool signs = l->kind == LOGIN_AUTHENTICATE && l->node->state.identity->logins.key;
    l->running = false;
    if (!l->call)
        login_free(l);
    else if (l->kind == LOGIN_HASH)
        propose_hash(l);
    else if (is_duplicate && l->right && signs)
        enqueue(l);
    else
        on_password_checked(l);
}

/* Each duplicate is counted, throttled and audited as if it had made the check itself. */
static void on_job_done(struct job *job)
{
    struct login *l = (struct login *)job;
    struct node *n = l->node;
    for (bool is_duplicate = false; l; is_duplicate = true) {
        struct login *next = leave_ring(l);
        if (next)
            copy_result(l, next);
        finish_job(l, is_duplicate);
        l = next;
    }
    dispatch_queued(n);
}

/* ---- requests with a password ---- */

bool login_request_has_password(const struct request *r)
{
    return r->type == REQUEST_AUTHENTICATE ||
           (r->type == REQUEST_USER_ADD && !r->auth.no_password) ||
           (r->type == REQUEST_USER_PASSWORD && r->auth.password.len);
}

/* Checks that the user name is not too long to exist and that the password can be hashed. */
static enum err validate_request(const struct request *r)
{
    bool too_long = r->auth.user.len > AUTH_NAME_MAX;
    if (r->type == REQUEST_AUTHENTICATE)
        return too_long ? ERR_AUTH_FAILED : ERR_OK;
    if (too_long)
        return r->type == REQUEST_USER_ADD ? ERR_AUTH_LIMIT : ERR_USER_NOT_FOUND;
    return password_fits(r->auth.password);
}

static enum err check_can_issue_tokens(const struct node *n)
{
    const struct key *key = n->state.identity->logins.key;
    if (!auth_enabled(n->machine.auth))
        return ERR_AUTH_NOT_ENABLED;
    return key && !key_can_sign(key) ? ERR_AUTH_VERIFY_ONLY : ERR_OK;
}

/* Runs at the read index, as in etcd, so that the password is checked against the cluster's latest
 * state. */
static enum err authenticate(struct login *l)
{
    enum err e = check_can_issue_tokens(l->node);
    if (e == ERR_OK)
        enqueue(l);
    return e;
}

void login_start_password_request(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    bool hashes = r->type != REQUEST_AUTHENTICATE;
    enum err e = validate_request(r);
    n->metrics.logins_failed += e == ERR_AUTH_FAILED;
    struct login *l = NULL;
    if (e == ERR_OK) {
        l = login_new(call, hashes ? LOGIN_HASH : LOGIN_AUTHENTICATE, r->auth.user,
                      r->auth.password);
        e = l ? ERR_OK : ERR_LOGINS_FULL;
        if (l && !hashes)
            e = admit_attempt(l);
    }
    if (e != ERR_OK) {
        if (l)
            detach_login(l);
        call->caller.ops->end(call, e);
        return;
    }
    l->type = r->type;
    l->old_password = auth_password_fingerprint(n->machine.auth, user_of(l));
    if (hashes)
        enqueue(l);
    else if (!replica_can_skip_read_index(n))
        forward_await_read_index(n, &call->waiter, 0);
    else if ((e = authenticate(l)) != ERR_OK)
        call->caller.ops->end(call, e);
}

void login_on_read_index(struct call *call)
{
    struct login *l = call->caller.login;
    enum err e = authenticate(l);
    if (e != ERR_OK)
        fail(l, e);
}

/* No password is checked; the worker thread has work only if a token must be signed. */
enum err login_issue_session_token(struct call *call, struct span user)
{
    enum err e = check_can_issue_tokens(call->node);
    if (e != ERR_OK)
        return e;
    struct login *l = login_new(call, LOGIN_PROVEN, user, SPAN_NONE);
    if (!l)
        return ERR_LOGINS_FULL;
    enqueue(l);
    return ERR_OK;
}

enum err login_check_password(struct call *call, struct span user, struct span password)
{
    return login_check_password_hash(call, user, password, SPAN_NONE);
}

enum err login_check_password_hash(struct call *call, struct span user, struct span password,
                                   struct span hash)
{
    if (user.len > AUTH_NAME_MAX || hash.len > AUTH_HASH_MAX) {
        call->node->metrics.logins_failed++;
        return ERR_AUTH_FAILED;
    }
    struct login *l = login_new(call, LOGIN_BASIC, user, password);
    if (!l)
        return ERR_LOGINS_FULL;
    enum err e = admit_attempt(l);
    if (e != ERR_OK) {
        detach_login(l);
        return e;
    }
    l->given = hash.len > 0;
    if (l->given)
        memcpy(l->hash, hash.data, hash.len);
    call->caller.waits = true;
    enqueue(l);
    return ERR_OK;
}
