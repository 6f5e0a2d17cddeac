/* Stores and decodes conflicts. A write that lost is kept as a local key whose value is a line of
 * JSON followed by the losing value.
 *
 * Conflicts of users and roles store no value, and those of secrets are shown only by their version
 * numbers. A secret's conflict that was recorded before cluster version 21, or after the secret's
 * removal, keeps the versions that the removed secret did not have. Before version 23, it also
 * keeps a version that the old home both wrote and destroyed after the move. */
#include <inttypes.h>
#include <stdio.h>
#include "base/format.h"
#include "base/siphash.h"
#include "core/mount/mount.h"
#include "core/region/outage.h"
#include "core/region/repair/reshare.h"
#include "core/region/typed/typed.h"
#include "core/secret/keyring.h"
#include "core/secret/secret.h"
#include "wire/json/json.h"

static void write_hex(struct jsonw *w, const char *name, uint64_t v)
{
    char text[17];
    snprintf(text, sizeof(text), "%016" PRIx64, v);
    jsonw_put_string(w, name, text);
}

static void write_writer(const struct region_state *s, struct jsonw *w, const char *name,
                         const struct region_entry *e, uint64_t named_origin)
{
    jsonw_put_object(w, name);
    write_hex(w, "hlc", e->hlc);
    write_hex(w, "origin", e->origin);
    jsonw_put_number(w, "number", (int64_t)e->number);
    jsonw_put_number(w, "time_ms", e->time_ms);
    jsonw_put_text(w, "region", region_name_for_writer_id(state_table(s), named_origin));
    jsonw_put_text(w, "author", e->author);
    jsonw_put_bool(w, "deleted", e->there != THERE_VALUE);
    jsonw_object_end(w);
}

void region_store_conflict_entry(struct region_state *s, const struct region_entry *e)
{
    struct kv_put_result result;
    if (kv_get(s->kv, e->key, 0))
        return;
    region_begin_store_txn_if_needed(s, e->time_ms, e->author);
    enum err err = kv_put(s->kv, &(struct kv_put){ .key = e->key, .value = e->value }, &result);
    CHECK(err == ERR_OK);
    s->counts.conflicts++;
}

/* True if replacing the write `lost` with `won` loses no data, so that no conflict need be saved.
 * That is the case if both delete the key. It is also the case if they are the same write, which
 * was replicated a second time after a region's disk was rolled back. */
static bool nothing_lost(const struct region_entry *lost, const struct region_entry *won)
{
    if (lost->there != THERE_VALUE)
        return won->there == THERE_DELETED && !lost->fate;
    return won->there == THERE_VALUE &&
           (lost->hlc == won->hlc || (lost->hlc && lost->fate == FATE_UNSTAMPED)) &&
           span_equal(lost->value, won->value);
}

/* True if a key may reappear later because replication has discarded its deletion, `lost`. That can
 * happen in two ways:
 * - This region has left the replication group, and the other regions may still have the key.
 * - Anti-entropy is copying from a region that lacks some of our transactions, and one of those
 *   transactions may write the key again. */
static bool deletion_may_be_undone(const struct region_state *s, uint32_t group,
                                   const struct region_entry *lost)
{
    const struct group *g = &s->groups[group];
    if (s->features.failover && lost->fate == FATE_REVIEW &&
        !region_self_is_in_replication_group(s, group))
        return true;
    return s->features.disk_rollback && lost->fate && g->comparison &&
           !version_vector_dominates(&g->theirs, &g->applied);
}

static bool is_bookkeeping(const struct region_state *s, struct span key)
{
    return (s->features.cascading_deletes && span_is(key, KEYS_DISABLED_STORE)) ||
           (s->features.vault_conflicts && mount_key_is_internal(key)) ||
           span_starts(key, keys_prefix(KEYS_CONFIRMED)) ||
           (s->features.erases_destroyed_secrets && span_starts(key, keys_prefix(KEYS_RESOLVED)));
}

/* Two concurrent writes conflicted, and `lost` lost to `won`. Returns true if `lost` takes effect
 * anyway and so needs no conflict record. For example, both wrote the same value, or `lost` is a
 * revocation that is enforced separately (revocation.c).
 *
 * The result depends on the cluster version, because older releases do store these conflicts and
 * all members must agree. */
static bool takes_effect(const struct region_state *s, const struct region_entry *lost,
                         const struct region_entry *won, bool may_be_undone)
{
    if (region_loser_is_duplicate(s, lost, won))
        return true;
    if (!regions_all_confirmed_version(s->table) || lost->space == REGION_PART)
        return false;
    if (lost->space == REGION_KEY && is_bookkeeping(s, lost->key))
        return true;
    if (s->features.denylists && lost->space == REGION_KEY && region_is_denylist_key(lost->key))
        return !denylist_is_stricter(lost->value, won->value, 0);
    if (secret_loser_only_revokes(s, lost, won))
        return true;
    if (lost->there != THERE_VALUE)
        return (won->there != THERE_VALUE && !may_be_undone) || entry_is_marker(lost) ||
               region_deletion_wins(s, lost) || revocation_is_covered_by_parent(s, lost, won);
    return won->there == THERE_VALUE && lost->type == won->type &&
           span_equal(lost->value, won->value);
}

static struct span conflict_key(const struct region_entry *stored, const struct region_entry *lost,
                                struct arena *arena)
{
    uint64_t hash = siphash((struct siphash_key){ stored->space, 0 }, stored->key, SPAN_NONE);
    return arena_format_span(arena, "%.*s%016" PRIx64 "-%016" PRIx64 "-%" PRIx64 "-%016" PRIx64,
                             SPAN_ARG(keys_prefix(KEYS_CONFLICT)), lost->hlc, lost->origin,
                             lost->number, hash);
}

/* If `lost` is the exact amount that a counter has lost, writes the total that it stems from. */
static void write_total(const struct region_state *s, struct jsonw *w,
                        const struct region_entry *stored, const struct region_entry *lost)
{
    struct crdt_part p;
    struct span key;
    if (!s->features.stops || stored->space != REGION_PART ||
        !crdt_decode_part_from_entry(stored, &key, &p) ||
        region_get_crdt_type_of_key(s->table, key) != REGION_TYPE_COUNTER ||
        !span_starts(lost->value, SPAN("{\"add\"")))
        return;
    write_hex(w, "writer", p.origin);
    jsonw_put_number(w, "serial", (int64_t)p.serial);
    jsonw_put_number(w, "total", p.amount);
}

/* Builds the stored record of a conflict between the writes `lost` and `won`. `winner` is the
 * writer id of the region to show as the winner.
 *
 * The losing write is passed twice: `stored` is its internal form, which determines the conflict's
 * id, and `lost` is the form shown to users. They differ only for a CRDT, where `lost` is a client
 * operation such as {"add": 5}. */
static struct region_entry make_conflict(const struct region_state *s, uint32_t group,
                                         const struct region_entry *stored,
                                         const struct region_entry *lost,
                                         const struct region_entry *won, uint64_t winner,
                                         const char *why, struct arena *arena)
{
    struct buf name, body;
    struct jsonw w;
    if (!why)
        why = lost->fate ? "expelled"
              : region_count_home_moves_as_of_entry(s, lost) <
                      region_count_home_moves_as_of_entry(s, won)
                  ? "moved"
                  : "concurrent";
    buf_open(&name, s->alloc);
    buf_open(&body, s->alloc);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_text(&w, "key", lost->key);
    base64_encode(lost->key, false, &name);
    jsonw_put_text(&w, "key_base64", buf_all(&name));
    jsonw_put_number(&w, "space", lost->space);
    jsonw_put_number(&w, "group", group);
    jsonw_put_string(&w, "why", why);
    jsonw_put_number(&w, "type", lost->type);
    write_writer(s, &w, "lost", lost, lost->origin);
    write_writer(s, &w, "won", won, winner);
    write_total(s, &w, stored, lost);
    if (strcmp(why, "local") != 0 && revocation_merges_auth_loser(s, lost, won, arena))
        jsonw_put_bool(&w, "merged", true);
    if (s->features.erases_destroyed_secrets && span_starts(lost->key, keys_prefix(KEYS_SECRET)))
        jsonw_put_number(&w, "recorded_ms",
                         s->command_ms ? s->command_ms : region_hlc_ms(s->last_hlc));
    jsonw_object_end(&w);
    buf_u8(&body, '\n');
    /* Include the losing value only if it belongs to a KV entry. The value of a user entry would
     * reveal the password hash. */
    if (lost->space == REGION_KEY)
        buf_span(&body, lost->value);
    buf_close(&name);
    return (struct region_entry){ .key = conflict_key(stored, lost, arena),
                                  .there = THERE_VALUE,
                                  .count = 1,
                                  .version = 1,
                                  .value = arena_take(arena, &body),
                                  .time_ms = won->time_ms,
                                  .author = won->author };
}

struct span region_conflict_of_present_value(const struct region_state *s, struct span key,
                                             int64_t now_ms, struct arena *arena,
                                             struct span *record)
{
    struct region_entry lost = region_entry_from_kv_version(s, kv_get(s->kv, key, 0));
    /* The restore has no record yet. It takes the place of `lost`, so that a key which is missing
     * later counts as removed. */
    struct region_entry won = { .there = THERE_VALUE,
                                .time_ms = now_ms,
                                .hlc = region_hlc(now_ms),
                                .origin = lost.origin,
                                .number = lost.number };
    if (!lost.hlc) { /* The key is local. */
        lost.hlc = region_hlc(lost.time_ms);
        lost.origin = s->table->origin;
    }
    struct region_entry conflict =
        make_conflict(s, region_get_replication_group_of_key(s->table, key), &lost, &lost, &won,
                      s->table->origin, "replaced", arena);
    *record = conflict.value;
    return conflict.key;
}

static void erase_from_conflict(struct region_state *s, const struct kv_version *v,
                                const struct region_entry *later, struct arena *arena)
{
    struct region_conflict c;
    struct kv_put_result result;
    struct span bytes = kv_value(v);
    if (region_conflict_decode(bytes, arena, &c) != ERR_OK || c.lost.deleted ||
        c.lost.origin != later->origin || span_is(c.why, "revoked"))
        return;
    struct region_entry e = { .key = c.key,
                              .there = THERE_VALUE,
                              .value = c.value,
                              .hlc = c.lost.hlc,
                              .origin = c.lost.origin,
                              .number = c.lost.number };
    revocation_erase_versions(s, &e, arena);
    if (span_equal(e.value, c.value) || kv_get(s->kv, kv_key(v), 0) != v)
        return;
    struct span header = span_of(bytes.data, bytes.len - c.value.len);
    struct kv_put put = { .key = arena_copy(arena, kv_key(v)),
                          .value = ARENA_JOIN(arena, header, e.value) };
    region_begin_store_txn_if_needed(s, later->time_ms, later->author);
    enum err err = kv_put(s->kv, &put, &result);
    CHECK(err == ERR_OK);
}

/* If the losing write `lost` destroyed versions of a secret, erases those versions from the
 * conflicts that were stored earlier for that secret. This cannot wait: the revocation marker that
 * records the destruction is eventually dropped, and we would then no longer know which versions to
 * erase. */
static void erase_from_earlier_conflicts(struct region_state *s, const struct region_entry *lost)
{
    enum { PAGE = 1000, HASH_DIGITS = 16 };
    struct arena arena;
    if (!s->table->restore_rules || !secret_has_writers_marker(s, lost))
        return;
    arena_open_small(&arena, s->alloc);
    struct span end = conflict_key(lost, lost, &arena),
                hash = span_from(end, end.len - HASH_DIGITS);
    struct kv_page page = { .next = keys_prefix(KEYS_CONFLICT) };
    while (!page.over &&
           kv_page(s->kv, page.next, end, kv_revision(s->kv), PAGE, &arena, &page) == ERR_OK)
        for (size_t i = 0; i < page.n; i++)
            if (span_equal(span_from(kv_key(page.items[i]), kv_key(page.items[i]).len - hash.len),
                           hash))
                erase_from_conflict(s, page.items[i], lost, &arena);
    arena_close(&arena);
}

static void add(struct region_state *s, uint32_t group, const struct region_entry *lost,
                const struct region_entry *won, uint64_t winner, const char *why)
{
    struct region_entry write = *lost;
    struct arena arena;
    bool archived = keyring_entry_is_archive(s, lost);
    if (archived && won->there == THERE_DELETED)
        why = "revoked";
    bool revoked = why && !strcmp(why, "revoked");
    /* If a write that holds encryption keys loses a conflict, the keys are normally archived, so
     * that data encrypted with them stays readable. Revoked versions of a transit key must no
     * longer be usable, so they are kept only in the conflict record. */
    bool revoked_key = s->features.failover && revoked &&
                       (archived || store_key_holds_vault_transit_key(lost->key));
    bool may_exist = s->features.failover && !won->there && deletion_may_be_undone(s, group, lost);
    if (!revoked)
        erase_from_earlier_conflicts(s, lost);
    if (nothing_lost(lost, won) ||
        (!revoked_key && keyring_archive_keys_of_conflict_loser(s, lost, won)) ||
        takes_effect(s, lost, won, deletion_may_be_undone(s, group, lost)) ||
        (lost->space == REGION_PART && !crdt_loser_to_operation(s, &write, won, may_exist)))
        return;
    /* The losing value may have been written as a local key, before its prefix was shared. Every
     * region can have its own such value for the key, and each must become a separate conflict. To
     * give ours a unique conflict id, identify the write by our writer id and the write's wall
     * clock time. */
    if ((!why || !lost->hlc) && region_key_predates_sharing(s, lost)) {
        why = "local";
        write.hlc = region_hlc(lost->time_ms);
        write.origin = s->table->origin;
        write.number = 0;
    }
    arena_open_small(&arena, s->alloc);
    /* Erase a secret's destroyed versions from the losing value, so that the stored conflict does
     * not preserve their data. The versions to erase are those that the revocation markers list.
     *
     * Skip this if a revocation caused the conflict. In that case the markers also list versions
     * that the conflict must keep. */
    if (!revoked)
        revocation_erase_versions(s, &write, &arena);
    struct region_entry conflict = make_conflict(s, group, lost, &write, won, winner, why, &arena);
    region_store_conflict_entry(s, &conflict);
    arena_close(&arena);
}

bool conflict_encode_save_command(const struct region_state *s, uint32_t group,
                                  const struct region_entry *loser,
                                  const struct region_entry *winner, struct buf *out)
{
    struct arena arena;
    bool discarded = loser->fate == FATE_REVIEW && loser->there == THERE_DELETED;
    const char *why = discarded ? "expelled" : "repair";
    if (loser->space == REGION_PART || nothing_lost(loser, winner) ||
        takes_effect(s, loser, winner, discarded || deletion_may_be_undone(s, group, loser)))
        return false;
    arena_open_small(&arena, s->alloc);
    struct region_entry conflict =
        make_conflict(s, group, loser, loser, winner, winner->origin, why, &arena);
    bool fits = conflict.value.len <= REGION_OPS_BYTES_MAX;
    if (fits)
        region_entry_encode(&conflict, out);
    arena_close(&arena);
    return fits;
}

void region_save_losing_write_as_conflict(struct region_state *s, uint32_t group,
                                          const struct region_entry *loser,
                                          const struct region_entry *winner, const char *why)
{
    add(s, group, loser, winner, winner->origin, why);
}

void region_delete_stored_conflict(struct region_state *s, const struct region_entry *loser)
{
    struct kv_delete_result gone;
    region_begin_store_txn_if_needed(s, loser->time_ms, loser->author);
    struct kv_delete request = { .key = conflict_key(loser, loser, &s->out) };
    enum err err = kv_delete(s->kv, &request, &s->out, &gone);
    CHECK(err == ERR_OK);
}

void conflict_save_revoked_write(struct region_state *s, const struct region_entry *loser,
                                 const struct region_entry *winner, uint64_t revoker)
{
    add(s, AUTH_GROUP, loser, winner, s->features.revocations ? revoker : winner->origin,
        "revoked");
}

/* ---- reading ---- */

static struct span text_of(const json_t *object, const char *name, struct arena *arena)
{
    return arena_copy(arena, jsonr_get_text(object, name));
}

static bool hex_of(const json_t *object, const char *name, uint64_t *out)
{
    const char *text = json_string_value(json_object_get(object, name));
    if (!text || strlen(text) != 16 || strspn(text, "0123456789abcdef") != 16)
        return false;
    *out = strtoull(text, NULL, 16);
    return true;
}

static bool read_writer(const json_t *object, struct arena *arena, struct region_writer *out)
{
    out->number = (uint64_t)jsonr_get_integer(object, "number");
    out->time_ms = jsonr_get_integer(object, "time_ms");
    out->region = text_of(object, "region", arena);
    out->author = text_of(object, "author", arena);
    out->deleted = jsonr_get_bool(object, "deleted");
    return hex_of(object, "hlc", &out->hlc) && hex_of(object, "origin", &out->origin);
}

enum err region_conflict_decode(struct span bytes, struct arena *arena, struct region_conflict *out)
{
    const uint8_t *end = bytes.len ? memchr(bytes.data, '\n', bytes.len) : NULL;
    size_t len = end ? (size_t)(end - bytes.data) : 0;
    char why[JSONR_WHY_MAX];
    struct buf key;
    json_t *line;
    *out = (struct region_conflict){ 0 };
    if (!len || jsonr_read(span_of(bytes.data, len), &line, why) != ERR_OK)
        return ERR_CORRUPT;
    buf_open(&key, arena->alloc);
    out->space = (uint8_t)jsonr_get_integer(line, "space");
    out->group = (uint32_t)jsonr_get_integer(line, "group");
    out->type = (uint8_t)jsonr_get_integer(line, "type");
    out->recorded_ms = jsonr_get_integer(line, "recorded_ms");
    out->after_removal = jsonr_get_bool(line, "after_removal");
    out->merged = jsonr_get_bool(line, "merged");
    if (hex_of(line, "writer", &out->total.writer)) {
        out->total.serial = (uint64_t)jsonr_get_integer(line, "serial");
        out->total.amount = jsonr_get_integer(line, "total");
    }
    out->why = text_of(line, "why", arena);
    out->value = span_from(bytes, len + 1);
    bool good = base64_decode(text_of(line, "key_base64", arena), false, &key) && key.len &&
                read_writer(json_object_get(line, "lost"), arena, &out->lost) &&
                read_writer(json_object_get(line, "won"), arena, &out->won) &&
                out->space < REGION_PART && out->type < KV_TYPE_COUNT;
    out->key = arena_take(arena, &key);
    json_decref(line);
    return good ? ERR_OK : ERR_CORRUPT;
}

static bool is_mere_reencryption(const struct kv *kv, const struct region_conflict *c,
                                 struct arena *arena)
{
    const struct kv_version *stored = kv_get(kv, c->key, 0);
    if (!stored || !span_starts(c->key, keys_prefix(KEYS_SECRET)) ||
        !(span_is(c->lost.author, "server") || span_starts(c->lost.author, SPAN("server for "))))
        return false;
    struct secret *now = ARENA_NEW(arena, struct secret), *lost = ARENA_NEW(arena, struct secret);
    if (secret_read(kv_value(stored), now) != ERR_OK || secret_read(c->value, lost) != ERR_OK)
        return false;
    for (const struct secret_version *v = lost->versions; v < lost->versions + lost->n; v++) {
        const struct secret_version *same = secret_find(now, v->number);
        if (!same || same->created_ms != v->created_ms || same->deleted_ms != v->deleted_ms ||
            same->destroyed != v->destroyed)
            return false;
    }
    return secret_has_same_settings(now, lost);
}

bool region_conflict_is_internal(const struct kv *kv, const struct region_conflict *c,
                                 struct arena *arena)
{
    return c->space == REGION_KEY ? keys_is_internal(c->key) || is_mere_reencryption(kv, c, arena)
                                  : c->merged;
}
