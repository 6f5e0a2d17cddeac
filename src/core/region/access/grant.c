/* Lists and removes grants. A grant is one revocable item in a replicated value, such as a user's
 * password or one of its roles (grant.h).
 *
 * Each kind of value, such as a user, has one function that does both the listing and the removal.
 * That function calls keeps() for every grant in the value. It then encodes the value again, and
 * leaves out the grants for which keeps() returned false. */
#include "core/region/access/grant.h"
#include "base/siphash.h"
#include "core/account/account.h"
#include "core/secret/keyring.h"
#include "wire/json/json.h"

/* These values are hashed into grant ids, which are replicated: append, never renumber. */
enum grant_kind {
    PASSWORD = 1,
    ROLE,
    READ,
    WRITE,
    ENABLED,
    ACCOUNT_KEY,
    POLICY,
    SECRET_VERSION,
    NOT_DELETED,
    SECRET_METADATA
};

struct grants {
    VEC(uint64_t) ids;
    /* For a secret: the grant ids of its destroyed or deleted versions. Each version of a secret
     * counts as a grant, so that deleting it is replicated as a revocation. */
    VEC(uint64_t) destroyed;
    uint64_t password_id; /* 0 if the entry has no password */
    struct span password; /* the password's hash */
};

struct walk {
    struct arena *arena;
    const struct map *revoked; /* the grants to remove; NULL when listing grants */
    /* The output list when the walk collects an entry's grants, such as a user's roles. NULL when
     * the walk removes revoked grants instead. */
    struct grants *found;
    struct buf out;
    bool changed, deletions;
};

static uint64_t grant_id(enum grant_kind kind, struct span a, struct span b)
{
    return siphash((struct siphash_key){ kind, a.len }, a, b);
}

uint64_t grant_id_for_role_membership(struct span role)
{
    return grant_id(ROLE, role, SPAN_NONE);
}

static bool keeps(struct walk *w, uint64_t id)
{
    if (w->found)
        VEC_PUSH(&w->found->ids, w->arena->alloc, id);
    bool revoked = w->revoked && map_get(w->revoked, id);
    w->changed = w->changed || revoked;
    return !revoked;
}

/* Returns the password hash that replaces `hash`, or `hash` itself if it is not revoked. Each
 * password change revokes the old hash and names the new one. So after changes from A to B and from
 * B to C, the result for A is C. */
static struct span walk_password(struct walk *w, struct span hash)
{
    uint64_t id = grant_id(PASSWORD, hash, SPAN_NONE);
    if (w->found) {
        w->found->password_id = id;
        w->found->password = arena_copy(w->arena, hash);
    }
    for (size_t changes = 0; !keeps(w, id) && changes < w->revoked->n; changes++) {
        hash = *(const struct span *)map_get(w->revoked, id);
        id = grant_id(PASSWORD, hash, SPAN_NONE);
    }
    return hash;
}

/* ---- users and roles, as core/auth exports them ---- */

static void append_list(struct walk *w, size_t n, struct buf *items)
{
    buf_varint(&w->out, n);
    buf_span(&w->out, buf_all(items));
    buf_close(items);
}

static void walk_user(struct walk *w, struct span value)
{
    struct decoder in = { .rest = value };
    struct span name = decoder_read_length_prefixed(&in, AUTH_NAME_MAX);
    struct buf roles;
    size_t kept = 0;
    buf_open(&roles, w->arena->alloc);
    buf_sized(&w->out, name);
    struct span hash = decoder_read_length_prefixed(&in, AUTH_HASH_MAX);
    bool no_password = decoder_read_bounded_u8(&in, 1);
    buf_sized(&w->out, no_password ? hash : walk_password(w, hash));
    buf_u8(&w->out, no_password);
    for (size_t n = decoder_read_item_count(&in, AUTH_BYTES_MAX, 1); n > 0 && !in.bad; n--) {
        struct span role = decoder_read_length_prefixed(&in, AUTH_NAME_MAX);
        bool permanent = span_equal(name, AUTH_ROOT) && span_equal(role, AUTH_ROOT);
        if (permanent || keeps(w, grant_id_for_role_membership(role))) {
            buf_sized(&roles, role);
            kept++;
        }
    }
    append_list(w, kept, &roles);
}

static void walk_role(struct walk *w, struct span value)
{
    struct decoder in = { .rest = value };
    struct buf permissions;
    size_t kept = 0;
    buf_open(&permissions, w->arena->alloc);
    buf_sized(&w->out, decoder_read_length_prefixed(&in, AUTH_NAME_MAX));
    for (size_t n = decoder_read_item_count(&in, AUTH_BYTES_MAX, 1); n > 0 && !in.bad; n--) {
        uint8_t right = decoder_read_bounded_u8(&in, AUTH_READ_WRITE);
        struct span key = decoder_read_length_prefixed(&in, AUTH_KEY_MAX),
                    end = decoder_read_length_prefixed(&in, AUTH_KEY_MAX);
        bool reads = right != AUTH_WRITE && keeps(w, grant_id(READ, key, end));
        bool writes = right != AUTH_READ && keeps(w, grant_id(WRITE, key, end));
        if (!reads && !writes)
            continue;
        buf_u8(&permissions, !writes ? AUTH_READ : reads ? AUTH_READ_WRITE : AUTH_WRITE);
        buf_sized(&permissions, key);
        buf_sized(&permissions, end);
        kept++;
    }
    append_list(w, kept, &permissions);
}

/* ---- grants in store keys; a value that cannot be parsed has no grants ---- */

static void walk_account(struct walk *w, struct span value)
{
    struct account a;
    size_t kept = 0;
    if (account_read(value, w->arena, &a) != ERR_OK)
        return;
    a.disabled = a.disabled || !keeps(w, grant_id(ENABLED, SPAN_NONE, SPAN_NONE));
    for (size_t i = 0; i < a.n; i++) {
        /* An API key's grant id depends on its expiry time as well as its hash. This makes a key
         * rotation replicate as a revocation. The rotation moves the old key's expiry earlier,
         * which changes that key's grant id. The account thereby loses the previous id, and a lost
         * grant counts as revoked. */
        const struct account_key *k = &a.keys[i];
        struct siphash_key kind = { ACCOUNT_KEY, (uint64_t)k->expires_ms };
        if (keeps(w, siphash(kind, span_of(k->hash, ACCOUNT_HASH), SPAN_NONE)))
            a.keys[kept++] = *k;
    }
    a.n = kept;
    account_write(&a, &w->out);
}

/* Visits the grants of an AppRole, a secret ID, or a role or user of another Vault auth method. */
static void walk_vault_record(struct walk *w, struct span value)
{
    char why[JSONR_WHY_MAX];
    json_t *record;
    if (!span_starts(value, SPAN("{")) || jsonr_read(value, &record, why) != ERR_OK)
        return;
    json_t *policies = json_object_get(record, "token_policies");
    for (size_t i = json_array_size(policies); i-- > 0;) {
        const json_t *name = json_array_get(policies, i);
        struct span text = span_of(json_string_value(name), json_string_length(name));
        if (!keeps(w, grant_id(POLICY, text, SPAN_NONE)))
            json_array_remove(policies, i);
    }
    struct span hash = jsonr_get_text(record, "hash");
    if (hash.len) {
        hash = walk_password(w, hash);
        json_object_set_new(record, "hash", json_stringn((const char *)hash.data, hash.len));
    }
    jsonr_write(record, &w->out);
    json_decref(record);
}

/* Returns the id by which a replicated revocation refers to one version of a secret. The id covers
 * the version's creation time as well as its number, because a recreated secret reuses version
 * numbers. */
static uint64_t version_id(enum grant_kind kind, const struct secret_version *v)
{
    uint8_t time[8];
    for (size_t i = 0; i < sizeof(time); i++)
        time[i] = (uint8_t)((uint64_t)v->created_ms >> 8 * i);
    return siphash((struct siphash_key){ kind, (uint64_t)v->number }, span_of(time, sizeof(time)),
                   SPAN_NONE);
}

static void walk_deletion(struct walk *w, struct secret_version *v, int64_t time_ms)
{
    uint64_t id = version_id(NOT_DELETED, v);
    bool deleted = secret_deleted(v, time_ms);
    if (deleted && w->found)
        VEC_PUSH(&w->found->destroyed, w->arena->alloc, id);
    if (!deleted && !keeps(w, id))
        v->deleted_ms = time_ms;
}

static void walk_secret(struct walk *w, const struct region_entry *e)
{
    struct secret s;
    if (secret_read(e->value, &s) != ERR_OK)
        return;
    for (struct secret_version *v = s.versions; v < s.versions + s.n; v++) {
        if (v->destroyed && w->found)
            VEC_PUSH(&w->found->destroyed, w->arena->alloc, version_id(SECRET_VERSION, v));
        if (!v->destroyed && !keeps(w, version_id(SECRET_VERSION, v))) {
            v->destroyed = true;
            v->wrapped = v->sealed = SPAN_NONE;
        }
        if (!v->destroyed && w->deletions)
            walk_deletion(w, v, e->time_ms);
    }
    if (w->changed)
        secret_write(&s, &w->out);
}

void secret_entry_advance_updated_timestamp(struct region_entry *e, struct arena *arena)
{
    struct secret *s = ARENA_NEW(arena, struct secret);
    struct buf b;
    if (secret_read(e->value, s) != ERR_OK || s->updated_ms >= e->time_ms)
        return;
    s->updated_ms = e->time_ms;
    buf_open(&b, arena->alloc);
    secret_write(s, &b);
    e->value = arena_take(arena, &b);
}

uint64_t secret_compute_grant_id_for_settings(const struct region_entry *e, struct arena *arena)
{
    struct secret *s = ARENA_NEW(arena, struct secret);
    struct buf b;
    if (secret_read(e->value, s) != ERR_OK)
        return grant_id(SECRET_METADATA, SPAN_NONE, SPAN_NONE);
    buf_open(&b, arena->alloc);
    buf_u64(&b, (uint64_t)s->versions_max);
    buf_u64(&b, (uint64_t)s->delete_after_ms);
    buf_u8(&b, s->check_required);
    return grant_id(SECRET_METADATA, arena_take(arena, &b), s->custom);
}

static bool has_version(struct secret *s, const struct secret_version *v, int64_t time_ms)
{
    const struct secret_version *same = secret_find(s, v->number);
    if (!same || same->created_ms != v->created_ms || same->destroyed)
        return v->destroyed;
    return !v->destroyed && span_equal(same->sealed, v->sealed) &&
           (same->deleted_ms == v->deleted_ms ||
            (secret_deleted(same, time_ms) && secret_deleted(v, time_ms)));
}

bool secret_covers_losing_write(const struct region_entry *kept, const struct region_entry *loser,
                                struct arena *arena)
{
    struct secret *a = ARENA_NEW(arena, struct secret), *b = ARENA_NEW(arena, struct secret);
    if (secret_read(kept->value, a) != ERR_OK || secret_read(loser->value, b) != ERR_OK)
        return false;
    for (size_t i = 0; i < b->n; i++)
        if (!has_version(a, &b->versions[i], kept->time_ms))
            return false;
    return secret_has_same_settings(a, b);
}

/* ---- any entry ---- */

static int row_of(uint8_t space, struct span key)
{
    return space == REGION_KEY ? keys_find_reserved_prefix(key) : -1;
}

bool region_key_can_hold_access_grants(uint8_t space, struct span key)
{
    int row = row_of(space, key);
    return space == REGION_USER || space == REGION_ROLE || row == KEYS_ACCOUNT ||
           row == KEYS_APPROLE || row == KEYS_POLICY || row == KEYS_VAULT || row == KEYS_SECRET ||
           row == KEYS_PKI_ROLE;
}

bool region_key_is_user_role_or_account(uint8_t space, struct span key)
{
    int row = row_of(space, key);
    return space == REGION_USER || space == REGION_ROLE || row == KEYS_ACCOUNT ||
           row == KEYS_APPROLE ||
           (row == KEYS_VAULT && (span_starts(key, SPAN("confman/vault/data/auth:")) ||
                                  span_starts(key, SPAN(KEYS_SECRET_IDS))));
}

/* Visits each revocable item (grant) in `e`, such as a user's password or roles. Returns false if
 * `e` itself is revoked and must be deleted.
 *
 * The root user and role are never deleted, because nobody could repair the damage. A secret is
 * never deleted either, because versions that another region added to it during a split brain must
 * survive. */
static bool walk_entry(struct walk *w, const struct region_entry *e)
{
    int row = row_of(e->space, e->key);
    bool root = entry_is_user_or_role(e) && span_equal(e->key, AUTH_ROOT);
    if (e->there == THERE_VALUE && row == KEYS_TRANSIT)
        return keeps(w, GRANT_EXISTS);
    if (e->there != THERE_VALUE || !region_key_can_hold_access_grants(e->space, e->key))
        return true;
    if (!root && row != KEYS_SECRET && !keeps(w, GRANT_EXISTS))
        return false;
    if (e->space == REGION_USER)
        walk_user(w, e->value);
    else if (e->space == REGION_ROLE)
        walk_role(w, e->value);
    else if (row == KEYS_ACCOUNT)
        walk_account(w, e->value);
    else if (row == KEYS_SECRET)
        walk_secret(w, e);
    else if (row != KEYS_POLICY)
        walk_vault_record(w, e->value);
    return true;
}

static void list(const struct region_entry *e, bool deletions, struct arena *arena,
                 struct grants *out)
{
    struct walk w = { .arena = arena, .found = out, .deletions = deletions };
    *out = (struct grants){ 0 };
    buf_open(&w.out, arena->alloc);
    walk_entry(&w, e);
    buf_close(&w.out);
}

bool grants_remove_revoked_from_entry(struct region_entry *e, const struct map *revoked,
                                      bool track_soft_deletes, struct arena *arena)
{
    struct walk w = { .arena = arena, .revoked = revoked, .deletions = track_soft_deletes };
    buf_open(&w.out, arena->alloc);
    bool exists = walk_entry(&w, e);
    if (w.changed) {
        e->there = exists ? THERE_VALUE : THERE_DELETED;
        e->value = arena_copy(arena, buf_all(&w.out));
    }
    buf_close(&w.out);
    return w.changed;
}

/* ---- comparing two values of an entry ---- */

static void grants_close(struct grants *g, struct arena *arena)
{
    VEC_CLOSE(&g->ids, arena->alloc);
    VEC_CLOSE(&g->destroyed, arena->alloc);
}

static void index_ids(struct map *out, const uint64_t *ids, size_t n, struct arena *arena)
{
    struct span *no_replacement = ARENA_NEW(arena, struct span);
    map_open(out, arena->alloc);
    for (size_t i = 0; i < n; i++)
        map_set(out, ids[i], no_replacement);
}

bool region_entry_contains_access_grant(const struct region_entry *e, uint64_t grant_id,
                                        bool track_soft_deletes, struct alloc *alloc)
{
    struct arena arena;
    struct grants all;
    bool found = false;
    arena_open_small(&arena, alloc);
    list(e, track_soft_deletes, &arena, &all);
    for (size_t i = 0; i < all.ids.n; i++)
        found = found || all.ids.items[i] == grant_id;
    grants_close(&all, &arena);
    arena_close(&arena);
    return found;
}

bool grants_cover_entry(const struct region_entry *kept, const struct region_entry *loser,
                        struct arena *arena)
{
    struct grants has, wants;
    struct map ids;
    list(kept, false, arena, &has);
    list(loser, false, arena, &wants);
    index_ids(&ids, has.ids.items, has.ids.n, arena);
    bool covers = has.password_id == wants.password_id;
    for (size_t i = 0; covers && i < wants.ids.n; i++)
        covers = map_get(&ids, wants.ids.items[i]) != NULL;
    map_close(&ids);
    grants_close(&has, arena);
    grants_close(&wants, arena);
    return covers;
}

void grants_for_each_added_or_revoked(const struct region_entry *before,
                                      const struct region_entry *after, bool track_soft_deletes,
                                      struct arena *arena, grant_change *changed, void *context)
{
    struct grants was, is;
    struct map old, kept, destroyed;
    bool exists = after->there == THERE_VALUE;
    struct region_entry earlier = *before;
    /* List the grants of the old and the new entry as of the same time. Otherwise, a secret version
     * that expired between the two writes would seem to have been revoked by the new write. */
    earlier.time_ms = after->time_ms;
    list(&earlier, track_soft_deletes && exists, arena, &was);
    list(after, track_soft_deletes, arena, &is);
    index_ids(&old, was.ids.items, was.ids.n, arena);
    index_ids(&kept, is.ids.items, is.ids.n, arena);
    index_ids(&destroyed, is.destroyed.items, is.destroyed.n, arena);
    /* A secret's oldest versions are dropped automatically to make room for new ones. That is not a
     * revocation, so while the secret exists, a version counts as revoked only if it was destroyed
     * or deleted. */
    bool trims = exists && row_of(after->space, after->key) == KEYS_SECRET;
    for (size_t i = 0; i < was.ids.n; i++) {
        uint64_t id = was.ids.items[i];
        bool replaced = id == was.password_id;
        if (!map_get(&kept, id) && (!trims || map_get(&destroyed, id)) &&
            (!replaced || is.password_id))
            changed(context, id, true, replaced ? is.password : SPAN_NONE);
        if (id == GRANT_EXISTS && !exists)
            break; /* deleting the entry revokes all its other grants too */
    }
    for (size_t i = 0; i < is.ids.n; i++)
        if (!map_get(&old, is.ids.items[i]))
            changed(context, is.ids.items[i], false, SPAN_NONE);
    map_close(&old);
    map_close(&kept);
    map_close(&destroyed);
    grants_close(&was, arena);
    grants_close(&is, arena);
}

bool region_entry_grants_any_access(const struct region_entry *e, struct arena *arena)
{
    struct grants all;
    list(e, false, arena, &all);
    bool any = all.ids.n > 0;
    grants_close(&all, arena);
    return any;
}

/* True if the conflict `c` is about a secret that a client has since removed. A missing key alone
 * does not prove a removal. The key can also be missing because the winning write was discarded, or
 * has not arrived here yet. */
static bool winning_secret_was_removed(const struct region_state *s,
                                       const struct region_conflict *c, int64_t revision)
{
    if (row_of(c->space, c->key) != KEYS_SECRET || c->won.deleted || !c->won.number ||
        !region_self_is_in_replication_group(s, AUTH_GROUP) ||
        region_is_catching_up(s, AUTH_GROUP) ||
        version_vector_get(&s->groups[AUTH_GROUP].applied, c->won.origin) < c->won.number)
        return false;
    const struct region_retired_writer *end =
        region_find_retired_writer_id(state_table(s), AUTH_GROUP, c->won.origin);
    if (end && end->rewinds && c->won.number > end->common)
        return false;
    const struct kv_version *v = kv_get(s->kv, c->key, 0);
    struct secret now;
    return !v || (kv_create_revision(v) > revision && secret_read(kv_value(v), &now) == ERR_OK &&
                  now.created_ms > c->won.time_ms);
}

/* Finds the key's last tombstone and the value before it. Each is NULL if it was compacted. */
static void find_removal(const struct kv *kv, struct span key, const struct kv_version *out[2])
{
    const struct kv_version *now = kv_get(kv, key, 0);
    out[0] = out[1] = NULL;
    if (!kv_versions(kv, key, now ? kv_create_revision(now) - 1 : 0, out, 2) || !out[0]->tombstone)
        out[0] = out[1] = NULL;
}

bool region_conflict_is_for_deleted_secret(const struct region_state *s,
                                           const struct region_conflict *c, int64_t revision)
{
    const struct kv_version *removal[2];
    if (span_is(c->why, "replaced") || !winning_secret_was_removed(s, c, revision))
        return false;
    find_removal(s->kv, c->key, removal);
    /* Check whether the secret was deleted before the conflict was recorded. The time of the
     * deletion is 0 (unknown) if anti-entropy learned of the deletion from a region that had
     * already dropped the tombstone. In that case rely on c->after_removal. */
    int64_t removed_ms = removal[0] ? kv_updated_ms(removal[0]) : 0;
    return removed_ms ? removed_ms < c->recorded_ms : c->after_removal;
}

/* Erases from the secret `e` the versions that are destroyed in `other`, another value of the same
 * secret. If `all` is set, erases every version that `other` lists, destroyed or not. */
static void erase_versions(struct region_entry *e, struct span other, bool all, struct arena *arena)
{
    struct grants found;
    struct map ids;
    list(&(struct region_entry){ .key = e->key, .there = THERE_VALUE, .value = other }, false,
         arena, &found);
    for (size_t i = 0; all && i < found.ids.n; i++)
        VEC_PUSH(&found.destroyed, arena->alloc, found.ids.items[i]);
    index_ids(&ids, found.destroyed.items, found.destroyed.n, arena);
    grants_remove_revoked_from_entry(e, &ids, false, arena);
    map_close(&ids);
    grants_close(&found, arena);
}

struct span region_conflict_restore_value(const struct region_state *s,
                                          const struct region_conflict *c, int64_t revision,
                                          struct arena *arena)
{
    struct region_entry e = { .key = c->key, .there = THERE_VALUE, .value = c->value };
    const struct kv_version *now = s ? kv_get(s->kv, c->key, 0) : NULL, *removal[2];
    if (now)
        erase_versions(&e, kv_value(now), false, arena);
    if (!s || !winning_secret_was_removed(s, c, revision))
        return e.value;
    /* The secret has been removed, and restoring the conflict must not undo that removal.
     * - If the conflict was recorded first, the user could have seen it and still chose to remove
     *   the secret. So erase all versions from the restored value.
     * - If the removal came first, erase only the versions that the secret had when it was
     *   removed. */
    find_removal(s->kv, c->key, removal);
    if (c->recorded_ms && !region_conflict_is_for_deleted_secret(s, c, revision))
        erase_versions(&e, c->value, true, arena);
    else if (removal[1])
        erase_versions(&e, kv_value(removal[1]), true, arena);
    return e.value;
}

/* True if restoring the write that lost conflict `c` could give back access that was revoked.
 *
 * For a credential or a policy, we assume that it could, because a later revocation may have left
 * no trace. The tombstone of a deletion may be gone by now, and a policy's text does not show
 * whether an edit reduced access. */
bool region_restore_may_unrevoke(const struct region_conflict *c)
{
    int row = row_of(c->space, c->key);
    if (!c->lost.deleted && store_key_holds_archived_transit_key(c->key))
        return true;
    if (c->lost.deleted || row < 0)
        return false;
    if (region_key_is_user_role_or_account(c->space, c->key) || row == KEYS_POLICY ||
        row == KEYS_PKI_ROLE || span_is(c->why, "revoked") ||
        span_starts(c->key, SPAN("confman/vault/data/")) ||
        span_starts(c->key, SPAN(SECRET_TRANSIT "~auth:")))
        return true;
    bool of_mount = row == KEYS_MOUNT || row == KEYS_VAULT;
    return (row == KEYS_SECRET || row == KEYS_TRANSIT || of_mount) && c->won.deleted &&
           c->won.number;
}
