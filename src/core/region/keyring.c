/* Saves the encryption keys in a write that lost a conflict (core/secret/keyring.h). They are
 * stored under a local store key, because this region may be unable to write replication records
 * now. The leader replicates them later. */
#include "core/secret/keyring.h"
#include "base/format.h"
#include "core/region/state_int.h"

static void keep(struct region_state *s, struct keyring_entry e, const struct entry *won)
{
    struct kv_put_result result;
    if (!e.name.len || kv_get(s->kv, e.name, 0))
        return;
    region_begin_txn(s, won->time_ms, won->author);
    enum err err = kv_put(s->kv, &(struct kv_put){ .key = e.name, .value = e.value }, &result);
    CHECK(err == ERR_OK);
}

bool keyring_save_keys_of_losing_write(struct region_state *s, const struct entry *lost,
                                       const struct entry *won)
{
    if (lost->space != REGION_KEY || lost->there != THERE_VALUE ||
        !regions_are_all_upgraded(s->table))
        return false;
    if (span_starts(lost->key, SPAN(KEYRING_KEPT))) {
        /* The losing write is itself an archived encryption key. If `won` exists, two regions
         * archived the same key and nothing is lost. Otherwise the write was discarded without a
         * replacement, so archive the key again. */
        struct span rest = span_from(lost->key, strlen(KEYRING_KEPT));
        struct keyring_entry again = { ARENA_JOIN(&s->out, SPAN(KEYRING_NEW), rest), lost->value };
        if (won->there == THERE_NOTHING)
            keep(s, again, won);
        return true;
    }
    struct keyring_loss loss = keyring_find_keys_lost_in_conflict(
        lost->key, lost->value, won->there == THERE_VALUE ? won->value : SPAN_NONE,
        won->there == THERE_DELETED, &s->out);
    keep(s, loss.keep, won);
    return loss.only_keys;
}

/* If `next` destroys versions of a transit key during a possible split brain, saves the old key as
 * a conflict. The other home region may have encrypted data with those versions. We cannot tell,
 * because encryption requests are not replicated. */
void keyring_save_conflict_if_keys_destroyed(struct region_state *s, const struct entry *here,
                                             const struct entry *next)
{
    if (s->failover_rules && here->space == REGION_KEY && here->there == THERE_VALUE &&
        !here->fate && keyring_is_transit_key(here->key) &&
        region_write_may_be_split_brain(s, here) &&
        keyring_update_drops_versions(here->value, next->value, &s->out))
        conflict_add(s, AUTH_GROUP, here, next, "revoked");
}
