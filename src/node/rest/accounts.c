/* REST calls that create and change service accounts (core/account). */
#include <stdio.h>
#include "base/check.h"
#include "api/rest/access/access.h"
#include "base/format.h"
#include "base/text.h"
#include "core/account/public.h"
#include "io/cipher/cipher.h"
#include "node/rest/rest_int.h"
#include "wire/json/json.h"

/* Plans the change to the account's revocation marker, a key that invalidates all Vault tokens
 * issued before it was written. The marker is written when a disabled account is enabled again, so
 * that the account's old tokens do not start working again. Returns false if the request does not
 * affect the marker. */
static bool plan_marker(struct node *n, const struct access_request *request, struct kv_op *op)
{
    struct account before;
    int64_t revision;
    struct span key =
        span_text(arena_format(&n->turn, BEARER_ACCOUNT_MARKERS ACCOUNT_USER_PREFIX "%s",
                               arena_text(&n->turn, request->name)));
    if (request->verb == ACCESS_ACCOUNT_DELETE) {
        *op = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
        return kv_get(n->machine.kv, key, 0) != NULL;
    }
    if (request->verb != ACCESS_ACCOUNT_SET || request->disabled || request->keeps_disabled ||
        account_load(n, request->name, &before, &revision) != ERR_OK || !before.disabled)
        return false;
    *op = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key } };
    op->put.value = span_text(arena_format(&n->turn, "%lld", (long long)revision));
    return true;
}

/* Returns the desired state of the user that backs the service account, or NULL if the request does
 * not change that user. */
static const struct auth_goal *user_goal(struct call *call)
{
    struct access_request *request = call->rest->access;
    if (request->verb != ACCESS_ACCOUNT_SET && request->verb != ACCESS_ACCOUNT_DELETE)
        return NULL;
    request->goal.user = account_user(request->name, &call->arena);
    request->goal.deletes_user = request->verb == ACCESS_ACCOUNT_DELETE;
    return &request->goal;
}

struct request account_plan_write(struct node *n, const struct access_request *write_request,
                                  const struct account *a, int64_t revision,
                                  const struct auth_goal *goal)
{
    struct kv_compare *compare = ARENA_NEW(&n->turn, struct kv_compare);
    struct kv_op *write = ARENA_ARRAY(&n->turn, struct kv_op, 2);
    struct span place = account_place(write_request->name, &n->turn);
    *compare = (struct kv_compare){
        .key = place, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = revision
    };
    if (write_request->verb == ACCESS_ACCOUNT_DELETE) {
        *write = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = place } };
    } else {
        struct buf b;
        buf_open(&b, n->turn.alloc);
        account_write(a, &b);
        *write = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = place } };
        write->put.value = arena_take(&n->turn, &b);
    }
    size_t n_writes = 1 + plan_marker(n, write_request, &write[1]);
    struct request r = { .type = REQUEST_TXN, .txn = { compare, write, NULL, 1, n_writes, 0 } };
    r.goal = goal;
    /* A public key has no user, by whose role the state machine could recognize an owner. */
    if (!goal && account_is_public(a))
        r.auth_revision = REQUEST_BY_NODE;
    return r;
}

void account_commit(struct call_request *request, const struct access_request *write_request,
                    const struct account *a, int64_t revision, const struct auth_goal *goal)
{
    struct request r = account_plan_write(request->call->node, write_request, a, revision, goal);
    call_commit(request, &r);
}

enum err account_load_for_change(struct node *n, struct span name, struct account *out,
                                 int64_t *revision)
{
    const struct machine *m = &n->machine;
    enum err e = account_load(n, name, out, revision);
    if (e == ERR_OK) /* The next write hides who made the last one. */
        account_recover_holders(m->kv, m->journal, kv_get(m->kv, account_place(name, &n->turn), 0),
                                &n->turn, out);
    return e;
}

/* Whoever holds the caller's own key could have made this request too. */
static struct auth_names holders_of_new_key(struct node *n, struct span caller)
{
    struct auth_names holders = { ARENA_NEW(&n->turn, struct span), 0 };
    account_add_holder(&holders, caller, &n->turn);
    account_add_holders(n->machine.kv, n->machine.journal, caller, 0, loop_wall_ms(n->loop),
                        &n->turn, &holders);
    return holders;
}

enum err account_add_key(struct node *n, struct span caller, struct access_request *request,
                         struct account *a)
{
    uint8_t id[ACCOUNT_ID / 2], secret[32];
    int64_t now = loop_wall_ms(n->loop);
    struct buf b;
    size_t kept = 0;
    int64_t lifetime_ms =
        request->rotates && !request->has_ttl ? account_key_lifetime_ms(a) : request->ttl_s * 1000;
    request->expires_ms = lifetime_ms > 0 ? now + lifetime_ms : 0;
    a->revoked_lifetime_ms = 0;
    /* On a rotation without a grace period, delete the old keys. If they were only marked as
     * expired, setting the clock back would make them valid again. */
    if (request->rotates && !request->grace_s)
        a->n = 0;
    for (size_t i = 0; i < a->n; i++) {
        const int64_t *until = &a->keys[i].expires_ms;
        if (request->rotates)
            account_limit_key(&a->keys[i], now + request->grace_s * 1000);
        if (!*until || *until > now || !replica_clock_is_trusted(n))
            a->keys[kept++] = a->keys[i];
    }
    a->n = kept;
    if (a->n == ACCOUNT_KEYS_MAX)
        return ERR_ACCOUNT_KEYS;
    struct account_key *k = &a->keys[a->n++];
    *k = (struct account_key){ .created_ms = now,
                               .expires_ms = request->expires_ms,
                               .holders = holders_of_new_key(n, caller) };
    cipher_random(id, sizeof(id));
    cipher_random(secret, sizeof(secret));
    hex_encode(span_of(id, sizeof(id)), k->id);
    buf_open(&b, n->turn.alloc);
    base64_encode(span_of(secret, sizeof(secret)), true, &b);
    CHECK(b.len == ACCOUNT_SECRET);
    snprintf(request->key, sizeof(request->key), "%s%.*s_%.8s_%.*s",
             account_is_public(a) ? PUBLIC_TOKEN_PREFIX : ACCOUNT_TOKEN_PREFIX,
             (int)request->name.len, (const char *)request->name.data, (const char *)k->id,
             (int)b.len, (const char *)b.data);
    login_hash_secret(account_is_public(a) ? span_text(request->key) : buf_all(&b), k->hash);
    cipher_wipe(b.data, b.len);
    cipher_wipe(secret, sizeof(secret));
    buf_close(&b);
    return ERR_OK;
}

static enum err drop_key(struct account *a, struct span id)
{
    for (size_t i = 0; i < a->n; i++) {
        if (!span_equal(span_of(a->keys[i].id, ACCOUNT_ID), id))
            continue;
        if (a->n == 1)
            a->revoked_lifetime_ms = account_key_lifetime_ms(a);
        memmove(&a->keys[i], &a->keys[i + 1], (--a->n - i) * sizeof(a->keys[0]));
        return ERR_OK;
    }
    return ERR_NOT_FOUND;
}

static void change_account(struct call_request *request)
{
    struct call *call = request->call;
    struct access_request *write_request = call->rest->access;
    struct account a;
    int64_t revision;
    enum err e = account_load_for_change(call->node, write_request->name, &a, &revision);
    if (e == ERR_NOT_FOUND && write_request->verb == ACCESS_ACCOUNT_SET &&
        !write_request->must_exist)
        e = ERR_OK;
    if (e == ERR_OK && write_request->verb == ACCESS_ACCOUNT_SET)
        a.disabled = write_request->keeps_disabled ? a.disabled : write_request->disabled;
    else if (e == ERR_OK && write_request->verb == ACCESS_ACCOUNT_KEY)
        e = account_add_key(call->node, request->user, write_request, &a);
    else if (e == ERR_OK && write_request->verb == ACCESS_ACCOUNT_DROP)
        e = drop_key(&a, write_request->key_id);
    if (e == ERR_OK)
        account_commit(request, write_request, &a, revision, user_goal(call));
    else
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    call_detach_request_without_response(request);
    call_answer(request->call, reply);
}

static void refused(struct call_request *request, enum err e)
{
    struct call *call = request->call;
    struct account a;
    int64_t revision;
    if (e != ERR_NOT_FOUND)
        call_end(call, e);
    else if (account_load(call->node, call->rest->access->name, &a, &revision) == ERR_OK)
        call_refuse_http(call, e, "the service account has no key with this ID");
    else
        call_refuse_http(call, e, "there is no such service account");
}

static void submit_change(struct call *call)
{
    static const struct call_ops ops = { .run = change_account,
                                         .committed = committed,
                                         .refused = refused };
    static const struct call_resource admin = { .verb = CALL_ADMIN };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &admin,
                                      .n_resources = 1,
                                      .consistency = CALL_LOCAL,
                                      .writes = true };
    call_submit(call, request);
}

/* True if a PUT lists the account's keys but omits one. Such a request is refused, because a PUT
 * never changes keys and the client might believe that it has revoked the key. */
static bool omits_a_key(struct call *call)
{
    const struct access_request *request = call->rest->access;
    struct account a;
    int64_t revision;
    if (!request->listed_keys || account_load(call->node, request->name, &a, &revision) != ERR_OK)
        return false;
    for (size_t i = 0; i < a.n; i++) {
        bool listed = false;
        for (size_t k = 0; k < request->n_listed_keys && !listed; k++)
            listed = span_equal(request->listed_keys[k], span_of(a.keys[i].id, ACCOUNT_ID));
        if (!listed)
            return true;
    }
    return false;
}

bool service_accounts_handle_step_reply(struct call *call, const struct reply *reply)
{
    /* A service account request first reads the user list, which makes sure that this member is up
     * to date. Once that read is done, validate and submit the change. */
    if (reply->type != REQUEST_USER_LIST)
        return true;
    if (omits_a_key(call))
        call_refuse_http(call, ERR_BAD_REQUEST,
                         "keys omits a key of the account, but a PUT revokes none; leave the "
                         "field out, and revoke a key with DELETE ?key=ID");
    else
        submit_change(call);
    return false;
}
