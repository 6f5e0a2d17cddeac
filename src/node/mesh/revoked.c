/* Keeps certificate revocations from getting lost between regions.
 *
 * The CA's record holds all revoked serial numbers in one value. Serial numbers can therefore
 * disappear when another version replaces that value: either a conflicting write from another
 * region, or the restored loser of a conflict. So each revocation is also stored in its own key,
 * confman/mesh/revoked/SERIAL. The home region copies missing serial numbers from these keys back
 * into the record. */
#include "base/format.h"
#include "base/number.h"
#include "node/mesh/mesh_int.h"

static struct span key_of(struct node *n, struct span serial)
{
    return ARENA_JOIN(&n->turn, keys_prefix(KEYS_MESH_REVOKED), serial);
}

void mesh_denylist_add_cert(struct node *n, struct span serial, struct txn *t)
{
    struct buf until_ms;
    if (!regions_current_table(n->machine.regions))
        return;
    buf_open(&until_ms, &n->alloc);
    buf_format(&until_ms, "%lld",
               (long long)(mesh_now_s(n) + AUTHORITY_TTL_MAX_S + AUTHORITY_GRACE_S) * 1000);
    txn_put(t, key_of(n, serial), &until_ms);
}

bool mesh_denylist_has_cert(struct node *n, struct span serial)
{
    return kv_get(n->machine.kv, key_of(n, serial), 0) != NULL;
}

struct adoption {
    struct node *node;
    struct ca_state *authority;
    struct txn expired;
    size_t added;
};

static bool adopt_key(void *context, struct span key, const struct kv_version *v)
{
    struct adoption *a = context;
    int64_t until_ms, now_s = mesh_now_s(a->node);
    if (!span_starts(key, keys_prefix(KEYS_MESH_REVOKED)))
        return false;
    struct span serial = span_from(key, keys_prefix(KEYS_MESH_REVOKED).len);
    if (ca_is_serial_revoked(a->authority, serial))
        return true;
    /* This serial number is revoked, but is missing from the CA's revocation list, so add it. Do so
     * even if the revocation seems to have expired, because the clock may be wrong. But if the list
     * is full, delete an expired revocation from the store instead of adding it. */
    if (number_read(kv_value(v), &until_ms) &&
        (until_ms / 1000 > now_s || a->authority->n_revoked < AUTHORITY_REVOKED_MAX)) {
        a->added += ca_revoke_serial(a->authority, serial, now_s, true);
    } else if (a->expired.n_ops < TXN_MAX) {
        txn_require_mod_revision(&a->expired, key, v->mod_revision);
        txn_delete(&a->expired, key, SPAN_NONE);
    }
    return true;
}

size_t mesh_merge_denylist_into_crl(struct node *n, struct ca_state *authority)
{
    struct adoption a = { n, authority, { .arena = &n->turn }, 0 };
    kv_scan(n->machine.kv, keys_prefix(KEYS_MESH_REVOKED), 0, adopt_key, &a);
    if (a.expired.n_ops)
        /* If the proposal fails, the deletions are proposed again the next time this function
         * runs. */
        (void)!replica_propose_txn(n, &a.expired);
    return a.added;
}
