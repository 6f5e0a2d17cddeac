/* Resolves conflicts on key rings (sets of encryption keys) without losing a key. The keys in the
 * losing write are saved (core/secret/keyring.h). An existing ring is overwritten only to undo the
 * destruction of a transit key.
 *
 * Such a restore brings back the key's former settings, but never raises min_available_version.
 * Versions created meanwhile are archived, and still decrypt. A transit key that an expelled or
 * replaced cluster created cannot decrypt until its conflict is restored. */
#include "core/secret/keyring.h"
#include "core/txn/txn.h"
#include "node/routing/routing_int.h"
#include "node/secrets/secrets.h"

struct span conflict_get_keyring_store_key(const struct region_conflict *c, struct arena *arena)
{
    return store_key_holds_archived_transit_key(c->key)
               ? keyring_transit_key_of_archive(c->key, arena)
               : c->key;
}

static bool is_of_revoked_key(const struct region_conflict *c)
{
    return store_key_holds_vault_transit_key(c->key) &&
           (span_is(c->why, "revoked") || (c->won.deleted && c->won.number));
}

static bool was_trimmed(struct call *call, const struct region_conflict *c, struct span current)
{
    struct secret_keys lost;
    int64_t first = region_parse_transit_key_min_version(current, &call->arena);
    return store_key_holds_vault_transit_key(c->key) &&
           secret_keys_read(c->value, &call->arena, &lost) == ERR_OK &&
           lost.items[0].number < first;
}

static struct keyring_loss loss_of(struct call *call, const struct region_conflict *c)
{
    const struct kv_version *now = kv_get(call->node->machine.kv, c->key, 0);
    if (c->space != REGION_KEY || c->lost.deleted || is_of_revoked_key(c))
        return (struct keyring_loss){ 0 };
    return keyring_find_keys_lost_in_conflict(c->key, c->value, now ? kv_value(now) : SPAN_NONE,
                                              !now && c->won.number, &call->arena);
}

bool conflict_overwrites_keyring(struct call *call, const struct region_conflict *c)
{
    const struct kv_version *now = kv_get(call->node->machine.kv, c->key, 0);
    if (c->space != REGION_KEY || !now)
        return false;
    if (!store_key_holds_keyring(c->key))
        return c->lost.deleted && store_key_holds_archived_transit_key(c->key);
    return !call->rest->regions->force || c->lost.deleted ||
           !regions_all_confirmed_version(call->node->machine.regions) ||
           !(is_of_revoked_key(c) || was_trimmed(call, c, kv_value(now)));
}

struct span conflict_cap_min_version(struct call *call, const struct region_conflict *c,
                                     struct span restored_value)
{
    const struct kv_version *stored = kv_get(call->node->machine.kv, c->key, 0);
    struct secret_keys restored;
    char why[JSONR_WHY_MAX];
    json_t *settings;
    struct buf b;
    if (!stored || !store_key_holds_vault_transit_key(c->key))
        return restored_value;
    int64_t first = region_parse_transit_key_min_version(kv_value(stored), &call->arena);
    if (region_parse_transit_key_min_version(restored_value, &call->arena) <= first ||
        secret_keys_read(restored_value, &call->arena, &restored) != ERR_OK ||
        jsonr_read(restored.settings, &settings, why) != ERR_OK)
        return restored_value;
    json_object_set_new(settings, "min_available_version", json_integer(first));
    buf_open(&b, call->arena.alloc);
    jsonr_write(settings, &b);
    json_decref(settings);
    restored.settings = arena_take(&call->arena, &b);
    buf_open(&b, call->arena.alloc);
    secret_keys_write(&restored, &b);
    return arena_take(&call->arena, &b);
}

void conflict_back_up_keyring_before_restore(struct call *call, const struct region_conflict *c,
                                             struct txn *t)
{
    const struct kv_version *now = kv_get(call->node->machine.kv, c->key, 0);
    struct keyring_entry keep = { 0 };
    if (now)
        keep =
            keyring_find_keys_lost_in_conflict(c->key, kv_value(now), c->value, false, &call->arena)
                .keep;
    if (keep.name.len)
        t->ops[t->n_ops++] =
            (struct kv_op){ .type = KV_OP_PUT, .put = { .key = keep.name, .value = keep.value } };
    struct span ring_key = conflict_get_keyring_store_key(c, &call->arena);
    if (!c->lost.deleted && store_key_holds_vault_transit_key(ring_key))
        key_archive_remove_deletion_markers(call->node, t, ring_key, c->value);
}

bool conflict_require_only_keys_lost(struct call *call, const struct region_conflict *c)
{
    if (loss_of(call, c).only_keys)
        return true;
    call_refuse_http(
        call, ERR_PRECONDITION,
        store_key_holds_archived_transit_key(c->key)
            ? "restoring this deletion would destroy archived versions of a transit "
              "key, which data may still need: discard the conflict, and delete the "
              "key with Vault's API if you want them destroyed"
            : "restoring this write would replace encryption keys that are in use: repeat "
              "the change of the seal, mount or transit key if you want it, and discard the "
              "conflict, which keeps its keys");
    return false;
}

bool conflict_add_key_backup(struct call *call, const struct region_conflict *c, struct txn *t)
{
    struct keyring_entry keep = loss_of(call, c).keep;
    if (!keep.name.len)
        return true;
    if (!regions_all_confirmed_version(call->node->machine.regions)) {
        call_refuse_http(call, ERR_LEVEL,
                         "this conflict holds encryption keys, which can be merged once all "
                         "regions have cluster version 12");
        return false;
    }
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = keep.name, .value = keep.value } };
    return true;
}
