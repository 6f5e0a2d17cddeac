/* Auto-unseal: another server's transit engine (link/transit) encrypts and decrypts the seal key.
 * This file sends the requests on a worker thread, schedules them, and manages the token. Once the
 * node has the key it no longer depends on that server, so secrets stay available during an
 * outage.
 *
 * Before the leader uses a newly encrypted seal key, it checks that the server can decrypt it, so a
 * token without that permission fails at once. A sealed member retries at once when its token file
 * changes. */
#include <stdio.h>
#include <stdlib.h>
#include "base/backoff.h"
#include "base/prng.h"
#include "io/fetch/fetch.h"
#include "io/thread/thread.h"
#include "node/secrets/secret_int.h"

#define TOKEN_VARIABLE "CONFMAN_SEAL_TRANSIT_TOKEN"

/* ---- on the worker thread ---- */

struct exchange {
    bool is_last; /* no other address is left to try */
    bool refused; /* the last request was refused for good */
    struct seal_job *j;
    const struct params *p; /* immutable by now, so safe to read on this thread */
    struct transit *transit;
    struct alloc alloc; /* zeroes memory when it is freed */
    struct arena arena;
    struct buf url, body, answer, shown, name_space;
    char address[PARAM_TEXT_MAX];
    char token[TRANSIT_TOKEN_MAX + 1];
    struct transit_answer a;
};

static void open_exchange(struct exchange *x, struct seal_job *j)
{
    struct node *n = j->node;
    *x = (struct exchange){ .j = j, .p = &n->params, .transit = seal_of(n)->transit };
    alloc_heap(&x->alloc);
    x->alloc.wipes = true;
    arena_open(&x->arena, &x->alloc);
    buf_open(&x->url, &x->alloc);
    buf_open(&x->body, &x->alloc);
    buf_open(&x->answer, &x->alloc);
    buf_open(&x->shown, &x->alloc);
    buf_open(&x->name_space, &x->alloc);
}

static void close_exchange(struct exchange *x)
{
    buf_close(&x->url);
    buf_close(&x->body);
    buf_close(&x->answer);
    buf_close(&x->shown);
    buf_close(&x->name_space);
    arena_close(&x->arena);
    CHECK(x->alloc.used == 0);
    cipher_wipe(x, sizeof(*x));
}

static const char *terminate_string(struct buf *b)
{
    buf_u8(b, 0);
    return (const char *)b->data;
}

static enum err send_request(struct exchange *x, enum transit_op op, struct span first,
                             struct span second)
{
    struct seal_job *j = x->j;
    struct fetch f = { .ca_file = x->p->seal_transit_ca_file,
                       .timeout_ms = SEAL_FETCH_MS,
                       .retry_ms = x->is_last ? FETCH_BRIEF_RETRY_MS : 0,
                       .idempotent = op != TRANSIT_LOGIN,
                       .bytes_max = TRANSIT_ANSWER_MAX,
                       .body = &x->answer,
                       .headers = { "X-Vault-Request: true" },
                       .n_headers = 1,
                       .essential = j->task != SEAL_TOKEN,
                       .stop = &x->transit->stop };
    char why[TRANSIT_WHY_MAX];
    buf_reset(&x->url);
    buf_reset(&x->body);
    buf_reset(&x->shown);
    buf_reset(&x->name_space);
    transit_url(op, x->address, x->p->seal_transit_mount, x->p->seal_transit_key, &x->url);
    f.url = terminate_string(&x->url);
    if (transit_posts(op)) {
        transit_body(op, first, second, &x->body);
        f.json = terminate_string(&x->body);
    }
    if (op != TRANSIT_LOGIN) {
        buf_format(&x->shown, "X-Vault-Token: %s", x->token);
        f.headers[f.n_headers++] = terminate_string(&x->shown);
    }
    if (x->p->seal_transit_namespace[0]) {
        buf_format(&x->name_space, "X-Vault-Namespace: %s", x->p->seal_transit_namespace);
        f.headers[f.n_headers++] = terminate_string(&x->name_space);
    }
    enum err e = fetch_do(&f);
    struct fetch_retry retry = fetch_retry_policy(&f, 0);
    j->status = e == ERR_OK ? f.status : 0;
    x->refused = f.status / 100 == 4 && !retry.temporary;
    j->asked_ms = retry.asked_ms;
    snprintf(why, sizeof(why), "%.*s", FETCH_WHY_MAX, f.why);
    if (e == ERR_OK)
        e = transit_read(op, f.status, buf_all(&x->answer), &x->arena, &x->a, why);
    if (e != ERR_OK) /* do not quote an error message that echoes our token */
        snprintf(j->why, sizeof(j->why), "%.200s: %.*s", x->address, TRANSIT_WHY_MAX,
                 strlen(x->token) > 7 && strstr(why, x->token) ? "it refuses, and says the token"
                                                               : why);
    return e;
}

static enum err read_file(struct exchange *x, const char *path)
{
    char why[CIPHER_WHY_MAX];
    enum err e = cipher_text_file(path, x->token, sizeof(x->token), why);
    if (e == ERR_OK && !transit_token_good(span_text(x->token))) {
        snprintf(why, sizeof(why), "its first line cannot be one: %.200s", path);
        e = ERR_BAD_REQUEST;
    }
    if (e != ERR_OK)
        snprintf(x->j->why, sizeof(x->j->why), "the token or secret id: %s", why);
    return e;
}

static bool is_approle(const struct params *p)
{
    return p->seal_transit_role_id[0] != 0;
}

/* Obtains the token from the environment, from a file (reread each time) or by an AppRole login. */
static enum err obtain_token(struct exchange *x)
{
    const struct params *p = x->p;
    if (!is_approle(p) && x->transit->token[0]) {
        strcpy(x->token, x->transit->token);
        return ERR_OK;
    }
    enum err e =
        read_file(x, is_approle(p) ? p->seal_transit_secret_id_file : p->seal_transit_token_file);
    if (e == ERR_OK && is_approle(p)) {
        e = send_request(x, TRANSIT_LOGIN, span_text(p->seal_transit_role_id), span_text(x->token));
        if (e == ERR_OK)
            snprintf(x->token, sizeof(x->token), "%.*s", SPAN_ARG(x->a.text));
    }
    return e;
}

static enum err decrypt(struct exchange *x, uint8_t key[CIPHER_KEY])
{
    enum err e = send_request(x, TRANSIT_DECRYPT, span_text(x->j->sealed), SPAN_NONE);
    if (e == ERR_OK)
        memcpy(key, x->a.key, CIPHER_KEY);
    return e;
}

/* Encrypts the key and checks that it decrypts again, because a policy may allow only one of the
 * two operations. */
static enum err encrypt(struct exchange *x)
{
    struct seal_job *j = x->j;
    uint8_t again[CIPHER_KEY];
    enum err e = send_request(x, TRANSIT_ENCRYPT, span_of(j->key, CIPHER_KEY), SPAN_NONE);
    if (e == ERR_OK) {
        snprintf(j->sealed, sizeof(j->sealed), "%.*s", SPAN_ARG(x->a.text));
        e = decrypt(x, again);
    }
    if (e == ERR_OK && memcmp(again, j->key, CIPHER_KEY) != 0) {
        snprintf(j->why, sizeof(j->why), "%.200s: what it has sealed it opens as something else",
                 x->address);
        e = ERR_TRANSIT;
    }
    cipher_wipe(again, sizeof(again));
    return e;
}

static enum err renew_token(struct exchange *x)
{
    enum err e = send_request(x, TRANSIT_LOOKUP, SPAN_NONE, SPAN_NONE);
    if (e == ERR_OK && x->a.renewable && x->a.ttl_s)
        e = send_request(x, TRANSIT_RENEW, SPAN_NONE, SPAN_NONE);
    x->j->ttl_s = x->a.ttl_s;
    x->j->renewable = x->a.renewable;
    return e;
}

/* Revokes the token of an AppRole login, which is used only once. A failure is ignored. */
static void revoke_token(struct exchange *x)
{
    char why[SEAL_WHY_MAX];
    struct seal_job *j = x->j;
    int status = j->status;
    bool refused = x->refused;
    int64_t asked_ms = j->asked_ms;
    memcpy(why, j->why, sizeof(why));
    enum err unused = send_request(x, TRANSIT_REVOKE, SPAN_NONE, SPAN_NONE);
    (void)unused;
    memcpy(j->why, why, sizeof(why));
    j->status = status;
    x->refused = refused;
    j->asked_ms = asked_ms;
}

static enum err run_at_address(struct exchange *x)
{
    struct seal_job *j = x->j;
    enum err e = obtain_token(x);
    if (e != ERR_OK)
        return e;
    e = j->task == SEAL_DECRYPT_KEY   ? decrypt(x, j->key)
        : j->task == SEAL_ENCRYPT_KEY ? encrypt(x)
                                      : renew_token(x);
    if (is_approle(x->p))
        revoke_token(x);
    return e;
}

/* Tries the configured addresses in order, until one succeeds or definitely rejects the request. */
static void run_job(struct job *job)
{
    struct exchange x;
    struct seal_job *j = (struct seal_job *)job;
    char list[PARAM_TEXT_MAX], *rest = list;
    open_exchange(&x, j);
    memcpy(list, x.p->seal_transit_address, sizeof(list));
    for (char *one; (one = strsep(&rest, ",")) != NULL;) {
        memcpy(x.address, one, strlen(one) + 1);
        x.is_last = !rest;
        j->err = run_at_address(&x);
        if (j->err == ERR_OK || j->err == ERR_STOPPED || j->err == ERR_BAD_REQUEST || x.refused)
            break;
    }
    close_exchange(&x);
}

/* ---- on the event loop ---- */

static bool renews_token(const struct params *p)
{
    return p->seal_transit_address[0] && !is_approle(p) && !p->seal_transit_disable_renewal;
}

static void on_timer(void *context)
{
    struct node *n = context;
    seal_of(n)->look = true;
}

static void arm_timer(struct node *n)
{
    struct transit *t = seal_of(n)->transit;
    int64_t at = t->next_ms < t->token_ms ? t->token_ms : t->next_ms;
    if (t->why[0])
        at = t->next_ms;
    if (at != INT64_MAX)
        loop_timer_set(n->loop, &t->timer, at);
}

/* Schedules a retry with exponential backoff. The delay is random within the upper half of the
 * interval, so that members that failed together do not retry together. */
static void on_failure(struct node *n, const struct seal_job *j)
{
    struct transit *t = seal_of(n)->transit;
    int64_t half = t->delay_ms / 2;
    t->next_ms =
        loop_now_ms(n->loop) + half + (int64_t)prng_below(&n->state.secrets->prng, (uint64_t)half);
    if (t->next_ms < loop_now_ms(n->loop) + j->asked_ms)
        t->next_ms = loop_now_ms(n->loop) + j->asked_ms;
    t->delay_ms = backoff_nth_delay_ms(1, t->delay_ms, SEAL_RETRY_MAX_MS);
    bool same = strcmp(t->why, j->why) == 0;
    memcpy(t->why, j->why, sizeof(t->why));
    if (kms_pin_was_rejected(j)) /* a few more attempts would lock the PKCS#11 token */
        t->next_ms = INT64_MAX;
    slog(same ? SLOG_DEBUG : SLOG_WARN,
         j->type == SECRET_SEAL_KMS ? "the KMS that seals has failed"
                                    : "the transit that seals has not done what it was asked",
         "task=%s error=%s again_ms=%lld",
         j->task == SEAL_TOKEN         ? "token"
         : j->task == SEAL_ENCRYPT_KEY ? "seal"
                                       : "unseal",
         slog_quote(j->why),
         t->next_ms == INT64_MAX ? -1 : (long long)(t->next_ms - loop_now_ms(n->loop)));
}

static void on_token_checked(struct node *n, const struct seal_job *j)
{
    struct transit *t = seal_of(n)->transit;
    int64_t now = loop_now_ms(n->loop);
    int64_t in = j->ttl_s < SEAL_TOKEN_MAX_MS / 500 ? j->ttl_s * 500 : SEAL_TOKEN_MAX_MS;
    t->token_ends_ms = j->ttl_s && j->ttl_s < INT64_MAX / 2000 ? now + j->ttl_s * 1000 : 0;
    t->token_ms = j->ttl_s ? now + (in > SEAL_TOKEN_MIN_MS ? in : SEAL_TOKEN_MIN_MS) : INT64_MAX;
    if (j->ttl_s && !j->renewable)
        slog(SLOG_WARN, "the token for the transit that seals will end, and cannot be renewed",
             "seconds=%lld", (long long)j->ttl_s);
}

static void on_key_decrypted(struct node *n, struct seal_job *j)
{
    struct seal *s = seal_of(n);
    if (s->by_hand || seal_install_key(n, j->key) == ERR_OK || j->seen != s->seen)
        return;
    snprintf(j->why, sizeof(j->why), "what it opens is not the key of this seal");
    n->metrics.seal_transit_failures++;
    on_failure(n, j);
}

/* Proposes the first seal. The delay keeps a second seal from being created while this write is
 * being applied. */
static void on_key_encrypted(struct node *n, const struct seal_job *j)
{
    seal_of(n)->transit->next_ms = loop_now_ms(n->loop) + SEAL_RETRY_MIN_MS;
    seal_create_first(n, j);
}

static void on_job_done(struct job *job)
{
    struct seal_job *j = (struct seal_job *)job;
    struct node *n = j->node;
    struct transit *t = seal_of(n)->transit;
    j->busy = false;
    t->status = j->status;
    seal_of(n)->look = true;
    n->metrics.seal_transit_failures += j->err != ERR_OK;
    if (j == &t->asked) {
        seal_on_key_encrypted(j->call, j);
    } else if (j->err != ERR_OK) {
        on_failure(n, j);
    } else {
        t->why[0] = 0;
        t->delay_ms = SEAL_RETRY_MIN_MS;
        if (j->task == SEAL_DECRYPT_KEY)
            on_key_decrypted(n, j);
        else if (j->task == SEAL_TOKEN)
            on_token_checked(n, j);
        else
            on_key_encrypted(n, j);
    }
    cipher_wipe(j->key, sizeof(j->key));
    arm_timer(n);
}

static const char *credentials_file(const struct params *p)
{
    if (!p->seal_transit_address[0])
        return p->seal_pkcs11_pin_file;
    return is_approle(p) ? p->seal_transit_secret_id_file : p->seal_transit_token_file;
}

static void start_job(struct node *n, struct seal_job *j, enum seal_task task)
{
    struct transit *t = seal_of(n)->transit;
    CHECK(!j->busy);
    t->stamp = cipher_file_stamp(credentials_file(&n->params));
    j->job = (struct job){ .run = j->type == SECRET_SEAL_KMS ? kms_run_seal_job : run_job,
                           .done = on_job_done };
    j->node = n;
    j->task = task;
    j->busy = true;
    j->seen = seal_of(n)->seen;
    j->status = 0;
    j->asked_ms = 0;
    j->why[0] = 0;
    n->metrics.seal_transit_attempts++;
    thread_submit(n->state.secrets->transit_worker, &j->job);
}

struct seal_job *transit_decrypt_and_wait(struct node *n, const struct secret_seal *config)
{
    struct seal_job *j = &seal_of(n)->transit->own;
    CHECK(!j->busy);
    *j = (struct seal_job){ .node = n, .task = SEAL_DECRYPT_KEY, .type = config->type };
    snprintf(j->sealed, sizeof(j->sealed), "%.*s", SPAN_ARG(config->sealed));
    (j->type == SECRET_SEAL_KMS ? kms_run_seal_job : run_job)(&j->job);
    return j;
}

/* Chooses the next background task. Returns false if none is due. */
static bool choose_task(struct node *n, enum seal_task *task)
{
    struct transit *t = seal_of(n)->transit;
    struct secret_seal config;
    enum err e = seal_read_config(n, &config);
    if (seal_of(n)->by_hand)
        return false;
    *task = SEAL_DECRYPT_KEY;
    t->own.type = config.type;
    if (e == ERR_OK && seal_type_is_configured(&n->params, config.type) && !seal_is_unsealed(n)) {
        snprintf(t->own.sealed, sizeof(t->own.sealed), "%.*s", SPAN_ARG(config.sealed));
        return true;
    }
    *task = SEAL_ENCRYPT_KEY;
    t->own.type = n->params.seal_transit_address[0] ? SECRET_SEAL_TRANSIT : SECRET_SEAL_KMS;
    if (e == ERR_NOT_FOUND && !secrets_store_get(n, SPAN(SECRET_SEAL)) &&
        !n->params.seal_key_file[0] && replica_is_home_region_leader(n) &&
        cluster_can_serve_reads(n)) {
        cipher_random(t->own.key, CIPHER_KEY);
        return true;
    }
    *task = SEAL_TOKEN;
    return !node_is_copy(n) && loop_now_ms(n->loop) >= t->token_ms;
}

void transit_start_due_job(struct node *n)
{
    struct transit *t = seal_of(n)->transit;
    enum seal_task task;
    if (t->own.busy || loop_now_ms(n->loop) < t->next_ms || !choose_task(n, &task))
        return;
    start_job(n, &t->own, task);
}

/* Retries at once if the credentials file has changed. */
void transit_tick(struct node *n)
{
    struct transit *t = seal_of(n)->transit;
    const struct params *p = &n->params;
    const char *file = credentials_file(p);
    seal_of(n)->look = true;
    if (file[0] && !t->own.busy && cipher_file_stamp(file) != t->stamp) {
        t->next_ms = 0;
        t->token_ms = renews_token(p) ? 0 : INT64_MAX;
    }
}

static void on_call_gone(struct call *call)
{
    seal_of(call->node)->transit->asked.call = NULL;
}

static const struct work_ops seal_work = { .gone = on_call_gone };

enum err transit_encrypt_seal_key(struct call *call, enum secret_seal_type type,
                                  const uint8_t key[CIPHER_KEY])
{
    struct node *n = call->node;
    struct seal_job *j = &seal_of(n)->transit->asked;
    if (j->busy)
        return ERR_TOO_MANY_REQUESTS;
    memcpy(j->key, key, CIPHER_KEY);
    j->call = call;
    j->type = type;
    call_push_work_item(call, &j->work, &seal_work);
    start_job(n, j, SEAL_ENCRYPT_KEY);
    return ERR_OK;
}

int seal_transit_status(const struct node *n)
{
    return seal_of(n)->transit ? seal_of(n)->transit->status : 0;
}

int64_t seal_token_ttl_s(const struct node *n)
{
    const struct transit *t = seal_of(n)->transit;
    if (!t || !t->token_ends_ms)
        return -1;
    int64_t left = t->token_ends_ms - loop_now_ms(n->loop);
    return left > 0 ? left / 1000 : 0;
}

/* ---- parameters ---- */

static const char *validate_addresses(const char *addresses)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    int count = 0;
    memcpy(list, addresses, sizeof(list));
    for (char *one; (one = strsep(&rest, ",")) != NULL; count++)
        if (!fetch_allows(one) || strpbrk(one, "?#@ "))
            return "seal-transit-address must be https://host:port, or http: to this very machine; "
                   "several with commas between";
    return count > SEAL_ADDRESSES_MAX ? "seal-transit-address: 8 addresses at most" : fetch_load();
}

static const char *validate_params(const struct params *p, bool token)
{
    bool role = p->seal_transit_role_id[0], secret = p->seal_transit_secret_id_file[0];
    const char *fault = validate_addresses(p->seal_transit_address);
    if (fault)
        return fault;
    if (!transit_key_good(span_text(p->seal_transit_key)))
        return "seal-transit-key must name the key: letters, digits, \"-\", \"_\" and \".\"";
    if (!transit_mount_good(span_text(p->seal_transit_mount)))
        return "seal-transit-mount must say where the engine is mounted, without slashes around";
    if (role != secret)
        return "seal-transit-role-id and seal-transit-secret-id-file go together";
    if ((p->seal_transit_token_file[0] != 0) + token + role != 1)
        return "give one of seal-transit-token-file, seal-transit-role-id with "
               "seal-transit-secret-id-file, and the variable " TOKEN_VARIABLE;
    if (role && !transit_token_good(span_text(p->seal_transit_role_id)))
        return "seal-transit-role-id cannot be one";
    return p->seal_transit_namespace[0] && !transit_token_good(span_text(p->seal_transit_namespace))
               ? "seal-transit-namespace cannot be one"
               : NULL;
}

/* Reads the token from the environment and erases it there, where anyone who inspects the process
 * could see it. Returns false if the token is malformed. */
static bool read_env_token(struct transit *t)
{
    char *value = getenv(TOKEN_VARIABLE);
    bool good = !value || transit_token_good(span_text(value));
    if (value && good)
        strcpy(t->token, value);
    if (value) {
        cipher_wipe(value, strlen(value));
        unsetenv(TOKEN_VARIABLE);
    }
    return good;
}

bool transit_open(struct node *n)
{
    const struct params *p = &n->params;
    const char *fault = kms_validate_params(p, &n->turn);
    struct transit *t = NULL;
    if (fault) {
        slog(SLOG_ERROR, "the KMS that seals", "error=%s", slog_quote(fault));
        return false;
    }
    if (p->seal_transit_address[0] || seal_type_is_configured(p, SECRET_SEAL_KMS)) {
        t = seal_of(n)->transit = cipher_pages(sizeof(*t));
        t->timer = (struct loop_timer){ .callback = on_timer, .context = n };
        n->state.secrets->transit_worker =
            thread_pool_open(&n->alloc, n->loop, "confman-seal", THREAD_NORMAL, 1);
        t->delay_ms = SEAL_RETRY_MIN_MS;
        t->token_ms = renews_token(p) ? 0 : INT64_MAX;
    }
    if (!t || !p->seal_transit_address[0]) {
        if (p->seal_transit_key[0] || p->seal_transit_token_file[0] || p->seal_transit_role_id[0])
            fault = "seal-transit-address is not set, but others of seal-transit are";
    } else {
        if (!read_env_token(t))
            fault = "the variable " TOKEN_VARIABLE " cannot be a token";
        else
            fault = validate_params(p, t->token[0]);
    }
    if (fault)
        slog(SLOG_ERROR, "the transit that seals", "error=%s", slog_quote(fault));
    return !fault;
}

void transit_close(struct node *n)
{
    struct transit *t = seal_of(n)->transit;
    if (!t)
        return;
    atomic_store(&t->stop, true);
    thread_close(n->state.secrets->transit_worker);
    loop_timer_clear(n->loop, &t->timer);
    cipher_pages_close(t, sizeof(*t));
    seal_of(n)->transit = NULL;
}
