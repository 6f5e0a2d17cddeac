/* Saves the encryption keys in a write that lost a conflict (core/secret/keyring.h). They are
 * stored under a local store key, because this region may be unable to write replication records
 * now. The leader replicates them later. */
#include "core/secret/keyring.h"
#include "base/format.h"
#include "core/region/state_int.h"
#include "wire/json/json.h"

static void keep(struct region_state *s, struct keyring_entry e, const struct region_entry *won)
{
    struct kv_put_result result;
    if (!e.name.len || kv_get(s->kv, e.name, 0))
        return;
    region_begin_txn(s, won->time_ms, won->author);
    enum err err = kv_put(s->kv, &(struct kv_put){ .key = e.name, .value = e.value }, &result);
    CHECK(err == ERR_OK);
}

struct marker_search {
    struct span prefix;
    struct secret_keys keys;
    bool found;
};

static bool visit_marker(void *context, struct span key, const struct kv_version *v)
{
    struct marker_search *x = context;
    if (!span_starts(key, x->prefix))
        return false;
    x->found = v && keyring_marker_lists_any(kv_value(v), &x->keys);
    return !x->found;
}

/* True if archiving the transit key versions in `value` does not keep them all usable, because a
 * deletion marker lists some of them. The marker of a deletion arrives before the key that was
 * created afterwards: its record is older, and anti-entropy copies keys in ascending order. */
static bool has_deleted_version(struct region_state *s, struct span ring_key, struct span value)
{
    struct marker_search x = { .prefix =
                                   keyring_archive_key_prefix(KEYRING_DELETED, ring_key, &s->out) };
    if (s->rejoin_rules && secret_keys_read(value, &s->out, &x.keys) == ERR_OK)
        kv_scan(s->kv, x.prefix, 0, visit_marker, &x);
    return x.found;
}

bool keyring_archive_keys_lost_in_conflict(struct region_state *s, const struct region_entry *loser,
                                           const struct region_entry *winner)
{
    if (loser->space != REGION_KEY || loser->there != THERE_VALUE ||
        !regions_are_all_upgraded(s->table))
        return false;
    if (span_starts(loser->key, SPAN(KEYRING_KEPT))) {
        /* The losing write is itself an archived encryption key. If `winner` exists, two regions
         * archived the same key and nothing is lost. Otherwise the write was discarded without a
         * replacement, so archive the key again. */
        struct span rest = span_from(loser->key, strlen(KEYRING_KEPT));
        struct keyring_entry again = { ARENA_JOIN(&s->out, SPAN(KEYRING_NEW), rest), loser->value };
        if (winner->there != THERE_NOTHING)
            return true;
        if (keyring_is_transit_archive_entry(loser->key) &&
            has_deleted_version(s, keyring_transit_key_of_archive_entry(loser->key, &s->out),
                                loser->value))
            conflict_add(s, region_entry_group_id(s, loser), loser, winner, "revoked");
        else
            keep(s, again, winner);
        return true;
    }
    struct keyring_loss loss = keyring_find_keys_lost_in_conflict(
        loser->key, loser->value, winner->there == THERE_VALUE ? winner->value : SPAN_NONE,
        winner->there == THERE_DELETED, &s->out);
    if (winner->there == THERE_VALUE && keyring_is_transit_key(loser->key) &&
        has_deleted_version(s, loser->key, loss.keep.value)) {
        conflict_add(s, AUTH_GROUP, loser, winner, "revoked");
        return true;
    }
    keep(s, loss.keep, winner);
    return loss.only_keys;
}

/* Older releases drop a deleted archive entry, and all members must agree. */
bool keyring_saves_archive_entry(const struct region_state *s, const struct region_entry *e)
{
    return s->archive_rules && e->space == REGION_KEY && e->there == THERE_VALUE &&
           keyring_is_transit_archive_entry(e->key);
}

int64_t region_transit_min_available_version(struct span value, struct arena *arena)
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

/* A trim also destroys archived versions, so it may leave all versions in the key ring itself. */
static bool destroys_versions(struct region_state *s, struct span before, struct span after)
{
    return keyring_update_drops_versions(before, after, &s->out) ||
           (s->rejoin_rules && region_transit_min_available_version(after, &s->out) >
                                   region_transit_min_available_version(before, &s->out));
}

/* If `incoming` destroys versions of a transit key during a possible split brain, saves the old key
 * as a conflict. The other home region may have encrypted data with those versions. We cannot tell,
 * because encryption requests are not replicated. The same holds for the key's archived versions:
 * each deleted archive entry gets a conflict of its own, because it has its own settings. */
void keyring_back_up_before_key_deletion(struct region_state *s, const struct region_entry *local,
                                         const struct region_entry *incoming)
{
    if (keyring_saves_archive_entry(s, local) && !local->fate && incoming->there != THERE_VALUE) {
        struct region_entry ring = { .key = keyring_transit_key_of_archive_entry(local->key,
                                                                                 &s->out) };
        if (region_write_may_be_split_brain(s, &ring))
            conflict_add(s, region_entry_group_id(s, local), local, incoming, "revoked");
    }
    if (s->failover_rules && local->space == REGION_KEY && local->there == THERE_VALUE &&
        !local->fate && keyring_is_transit_key(local->key) &&
        region_write_may_be_split_brain(s, local) &&
        destroys_versions(s, local->value, incoming->value))
        conflict_add(s, AUTH_GROUP, local, incoming, "revoked");
}
