/* When a write that contains encryption keys loses a conflict between regions, this file saves
 * those keys so that data encrypted with them stays readable (core/secret/keyring.h). The saved
 * keys are first stored only locally, because this region may be unable to make replicated writes
 * at that moment. The leader replicates them later. */
#include "core/secret/keyring.h"
#include "base/format.h"
#include "core/region/state_int.h"
#include "wire/json/json.h"

static void keep(struct region_state *s, struct keyring_entry e, const struct region_entry *won)
{
    struct kv_put_result result;
    if (!e.name.len || kv_get(s->kv, e.name, 0))
        return;
    region_begin_store_txn_if_needed(s, won->time_ms, won->author);
    enum err err = kv_put(s->kv, &(struct kv_put){ .key = e.name, .value = e.value }, &result);
    CHECK(err == ERR_OK);
}

struct entry_list {
    struct region_state *state;
    struct span prefix;
    VEC(struct region_entry) entries;
};

static bool collect_entry(void *context, struct span key, const struct kv_version *v)
{
    struct entry_list *list = context;
    if (!span_starts(key, list->prefix))
        return false;
    if (v)
        VEC_PUSH(&list->entries, list->state->alloc, region_entry_from_kv_version(list->state, v));
    return true;
}

/* Returns the entries whose keys start with `prefix`. The caller must close the vector. */
static struct entry_list entries_below(struct region_state *s, struct span prefix)
{
    struct entry_list list = { .state = s, .prefix = prefix };
    kv_scan(s->kv, prefix, 0, collect_entry, &list);
    return list;
}

/* True if a deletion marker lists any version of the transit key in `value`. Such a version is
 * unusable even if it is archived.
 *
 * If another region deletes and recreates the key, its marker always arrives here before the new
 * key does:
 * - Replication records arrive in the order in which they were written.
 * - Anti-entropy copies in key order, and markers sort before transit keys. */
static bool has_deleted_version(struct region_state *s, struct span ring_key, struct span value)
{
    struct secret_keys keys;
    bool found = false;
    if (!s->features.rejoin_after_failover || secret_keys_read(value, &s->out, &keys) != ERR_OK)
        return false;
    struct entry_list markers =
        entries_below(s, keyring_archive_prefix(KEYRING_DELETED, ring_key, &s->out));
    for (size_t i = 0; !found && i < markers.entries.n; i++)
        found = keyring_marker_has_any_version(markers.entries.items[i].value, &keys);
    VEC_CLOSE(&markers.entries, s->alloc);
    return found;
}

static void save_if_hidden(struct region_state *s, const struct region_entry *archived,
                           const struct region_entry *marker)
{
    struct secret_keys keys;
    if (store_key_holds_archived_transit_key(archived->key) &&
        secret_keys_read(archived->value, &s->out, &keys) == ERR_OK &&
        keyring_marker_has_any_version(marker->value, &keys))
        region_save_losing_write_as_conflict(s, AUTH_GROUP, archived, marker, "revoked");
}

/* Deleting a Vault transit key leaves a deletion marker, which makes the archived copies of the
 * key's versions unusable. This function saves those copies as conflict records.
 *
 * `key` is the store key of an archived copy or of a marker. For a copy, the function looks up the
 * matching markers, and for a marker the matching copies. A marker's store key consists of
 * KEYRING_DELETED, the transit key's name, two slashes and a hash. */
void keyring_save_deleted_key(struct region_state *s, struct span key)
{
    enum { HASH_DIGITS = 16 };
    const size_t skip = strlen(KEYRING_DELETED);
    bool is_marker = span_starts(key, SPAN(KEYRING_DELETED)) && key.len > skip + HASH_DIGITS;
    if (!s->features.rejoin_after_failover ||
        !(is_marker || store_key_holds_archived_transit_key(key)))
        return;
    struct region_entry e = region_find_replicated_entry_by_key(s, REGION_KEY, key);
    struct span prefix =
        is_marker ? ARENA_JOIN(&s->out, SPAN(KEYRING_KEPT),
                               span_of(key.data + skip, key.len - skip - HASH_DIGITS))
                  : keyring_archive_prefix(KEYRING_DELETED,
                                           keyring_transit_key_of_archive(key, &s->out), &s->out);
    struct entry_list others = entries_below(s, prefix);
    for (size_t i = 0; i < others.entries.n; i++) {
        const struct region_entry *other = &others.entries.items[i];
        save_if_hidden(s, is_marker ? other : &e, is_marker ? &e : other);
    }
    VEC_CLOSE(&others.entries, s->alloc);
}

void keyring_save_remote_deletions(struct region_state *s)
{
    struct entry_list all = entries_below(s, SPAN(KEYRING_KEPT));
    for (size_t i = 0; i < all.entries.n; i++)
        if (!entry_is_in_vector(&all.entries.items[i], &s->groups[AUTH_GROUP].applied))
            keyring_save_deleted_key(s, all.entries.items[i].key);
    VEC_CLOSE(&all.entries, s->alloc);
}

bool keyring_archive_keys_of_conflict_loser(struct region_state *s,
                                            const struct region_entry *loser,
                                            const struct region_entry *winner)
{
    if (loser->space != REGION_KEY || loser->there != THERE_VALUE ||
        !regions_all_confirmed_version(s->table))
        return false;
    if (span_starts(loser->key, SPAN(KEYRING_KEPT))) {
        /* The losing write was one that stored an encryption key in the key archive. If there is a
         * `winner`, another region has archived the same key, and nothing is lost. If there is
         * none, the write was discarded and nothing replaced it, so archive the key again. */
        struct span rest = span_from(loser->key, strlen(KEYRING_KEPT));
        struct keyring_entry again = { ARENA_JOIN(&s->out, SPAN(KEYRING_NEW), rest), loser->value };
        if (winner->there != THERE_NOTHING)
            return true;
        if (store_key_holds_archived_transit_key(loser->key) &&
            has_deleted_version(s, keyring_transit_key_of_archive(loser->key, &s->out),
                                loser->value))
            region_save_losing_write_as_conflict(s, region_entry_replication_group_id(s, loser),
                                                 loser, winner, "revoked");
        else
            keep(s, again, winner);
        return true;
    }
    struct keyring_loss loss = keyring_find_keys_lost_in_conflict(
        loser->key, loser->value, winner->there == THERE_VALUE ? winner->value : SPAN_NONE,
        winner->there == THERE_DELETED, &s->out);
    if (store_key_holds_vault_transit_key(loser->key) &&
        has_deleted_version(s, loser->key, loss.keep.value)) {
        region_save_losing_write_as_conflict(s, AUTH_GROUP, loser, winner, "revoked");
        return true;
    }
    keep(s, loss.keep, winner);
    return loss.only_keys;
}

/* True if `e` holds archived versions of a Vault transit key. When such an entry is deleted, the
 * caller saves it as a conflict.
 *
 * Always false below cluster version 24. Members of older releases save no such conflict, and all
 * members must compute the same state. */
bool keyring_entry_is_archive(const struct region_state *s, const struct region_entry *e)
{
    return s->features.saves_deleted_transit_keys && e->space == REGION_KEY &&
           e->there == THERE_VALUE && store_key_holds_archived_transit_key(e->key);
}

int64_t region_parse_transit_key_min_version(struct span value, struct arena *arena)
{
    struct secret_keys keys;
    char why[JSONR_WHY_MAX];
    json_t *settings;
    if (secret_keys_read(value, arena, &keys) != ERR_OK || !keys.settings.len ||
        jsonr_read(keys.settings, &settings, why) != ERR_OK)
        return 0;
    int64_t version = jsonr_get_integer(settings, "min_available_version");
    json_decref(settings);
    return version;
}

/* True if changing a Vault transit key from `before` to `after` destroys some of its versions.
 * Comparing the versions in the two key rings is not enough, because a trim may destroy only
 * archived versions. So raising min_available_version also counts as destroying versions. */
static bool destroys_versions(struct region_state *s, struct span before, struct span after)
{
    return keyring_has_dropped_key_versions(before, after, &s->out) ||
           (s->features.rejoin_after_failover &&
            region_parse_transit_key_min_version(after, &s->out) >
                region_parse_transit_key_min_version(before, &s->out));
}

/* Saves our copy `local` of a transit key as a conflict record if the replicated write `incoming`
 * destroys versions of that key during a possible split brain. The other side of the split may have
 * encrypted data with those versions, and we cannot know, because encryption requests are not
 * replicated.
 *
 * An archived copy of the key is saved in the same way when it is deleted. Each archived copy gets
 * its own conflict record, because each has its own settings. */
void keyring_back_up_destroyed(struct region_state *s, const struct region_entry *local,
                               const struct region_entry *incoming)
{
    if (keyring_entry_is_archive(s, local) && !local->fate && incoming->there != THERE_VALUE) {
        struct region_entry ring = { .key = keyring_transit_key_of_archive(local->key, &s->out) };
        if (region_key_may_have_two_homes(s, &ring))
            region_save_losing_write_as_conflict(s, region_entry_replication_group_id(s, local),
                                                 local, incoming, "revoked");
    }
    if (s->features.failover && local->space == REGION_KEY && local->there == THERE_VALUE &&
        !local->fate && store_key_holds_vault_transit_key(local->key) &&
        region_key_may_have_two_homes(s, local) &&
        destroys_versions(s, local->value, incoming->value))
        region_save_losing_write_as_conflict(s, AUTH_GROUP, local, incoming, "revoked");
}
