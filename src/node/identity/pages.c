/* Refuses a project's key that a page of another origin sends, because every visitor of that page
 * can read the key. The keys of release 0.4, whose manual put them there, may still evaluate. */
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "core/txn/txn.h"
#include "node/identity/login_int.h"

static bool has_cors(struct node *n, struct span token)
{
    struct account a;
    struct span name, id, secret;
    int64_t revision;
    if (!account_token_split(token, &name, &id, &secret) ||
        account_load(n, name, &a, &revision) != ERR_OK)
        return false;
    for (const struct account_key *k = a.keys; k < a.keys + a.n; k++)
        if (span_equal(span_of(k->id, ACCOUNT_ID), id))
            return k->cors;
    return false;
}

enum err account_check_page(struct call *call, struct span user)
{
    const struct caller *c = &call->caller;
    struct node *n = call->node;
    struct project_role role;
    if (!project_key_of(n->machine.auth, user, &role) ||
        !machine_has_migrated(&n->machine, FEATURE_0_5))
        return ERR_OK;
    return c->page == PAGE_EVALUATES && (c->ticket || has_cors(n, c->said)) ? ERR_OK
                                                                            : ERR_KEY_IN_PAGE;
}

/* Every key gets the setting, because --cors may differ between members and regions. */
void account_migrate_cors(struct node *n, const struct kv_version *record, struct txn *t)
{
    const struct machine *m = &n->machine;
    struct span name = span_from(kv_key(record), keys_prefix(KEYS_ACCOUNT).len);
    struct project_role role;
    struct account a;
    struct buf value;
    if (span_contains(kv_value(record), SPAN("\"cors\":true")) ||
        !project_key_of(m->auth, account_user(name, t->arena), &role) ||
        account_read(kv_value(record), t->arena, &a) != ERR_OK || !a.n)
        return;
    /* This write hides who made the last one. */
    account_recover_holders(m->kv, m->journal, record, t->arena, &a);
    for (size_t i = 0; i < a.n; i++)
        a.keys[i].cors = true;
    buf_open(&value, &n->alloc);
    account_write(&a, &value);
    txn_require_unchanged(t, m->kv, kv_key(record));
    txn_put(t, kv_key(record), &value);
}
