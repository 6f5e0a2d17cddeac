/* Transit keys: creation, description, configuration, rotation and usage counting.
 *
 * Members raise the count of encryptions in advance, so it may be too high but never too low.
 *
 * Unlike in Vault, min_encryption_version can be set back to 0 after a trim. */
#include "base/number.h"
#include "core/region/table/era.h"
#include "node/vault/key.h"

/* NIST SP 800-38D 8.3 allows 2^32 encryptions with random nonces under one key. Each region counts
 * only its own encryptions and does not know the total, so keys are rotated well before that
 * limit. */
#define ENCRYPTIONS_MAX (1LL << 32)
#define ENCRYPTIONS_ROTATE (1LL << 29)

enum { RESERVE_MIN = 4096, RESERVE_MAX = 1 << 20, ALLOWANCES_MAX = 65536, ROTATE_MIN_S = 3600 };

/* The transit key settings that cannot be turned off once they are on, in the order of enum
 * vault_disclosure. */
static const char *const for_good[] = { "exportable", "allow_plaintext_backup" };

/* ---- storage ---- */

static void update_version_range(struct vault_key *k)
{
    k->latest = k->versions.n ? k->versions.items[k->versions.n - 1].number : 0;
    k->oldest = jsonr_get_integer(k->settings, "min_decryption_version");
    k->oldest += !k->oldest;
}

static void read_settings(struct vault_work *w, struct vault_key *k)
{
    k->settings = k->versions.settings.len
                      ? vault_parse_json(w, k->versions.settings)
                      : vault_autorelease(w, json_pack("{sssb}", "type", "aes256-gcm96",
                                                       "deletion_allowed", k->versions.deletable));
    k->type = crypto_find_key_type(jsonr_get_string(k->settings, "type"), 0);
    update_version_range(k);
}

bool vault_key_load(struct vault_work *w, const char *store_key, struct vault_key *k)
{
    *k = (struct vault_key){ basename(store_key), store_key,
                             .ring = { span_text(store_key), SECRET_OF_TRANSIT,
                                       span_text(store_key + strlen(SECRET_TRANSIT)) } };
    if (!vault_validate_name_syntax(w, k->name) ||
        !vault_check_err(w, seal_read_ring(w->node, k->ring.at, &k->versions)))
        return false;
    read_settings(w, k);
    return k->type || vault_check_err(w, ERR_FORMAT);
}

struct vault_archived_versions vault_key_load_archived_versions(struct vault_work *w,
                                                                const struct vault_key *k)
{
    struct archived_keyrings rings = key_archive_read_keyrings(w->node, k->ring.at);
    struct vault_archived_versions out = {
        rings.n ? ARENA_ARRAY(w->arena, struct vault_key, rings.n) : NULL, 0
    };
    for (size_t i = 0; i < rings.n; i++) {
        struct vault_key *kept = &out.items[out.n];
        *kept = (struct vault_key){ k->name, k->at, k->ring, .versions = rings.items[i] };
        read_settings(w, kept);
        out.n += kept->type != NULL;
    }
    return out;
}

static bool load_existing(struct vault_work *w, struct vault_key *k)
{
    return vault_key_load(w, w->key, k) && (k->latest || VAULT_BAD(w, "key not found"));
}

static const struct secret_key *version_of(const struct vault_key *k, int64_t number)
{
    for (size_t i = k->versions.n; i-- > 0;)
        if (k->versions.items[i].number == number)
            return &k->versions.items[i];
    return NULL;
}

static bool is_same_kind(const struct vault_key *a, const struct vault_key *b)
{
    return a->type == b->type &&
           jsonr_get_bool(a->settings, "derived") == jsonr_get_bool(b->settings, "derived") &&
           jsonr_get_bool(a->settings, "convergent_encryption") ==
               jsonr_get_bool(b->settings, "convergent_encryption");
}

static void insert_version(struct secret_keys *all, const struct secret_key *v)
{
    size_t at = all->n++;
    for (; at > 0 && all->items[at - 1].number > v->number; at--)
        all->items[at] = all->items[at - 1];
    all->items[at] = *v;
}

/* Checks whether `other` may be exported or backed up. `other` is an archived transit key that
 * another region created under the same name as the current key `k`. Returns NULL if it may, or
 * else the name of the missing setting.
 *
 * A required setting such as "exportable" counts if `other` has it. It also counts if `k` has it
 * with the prefix "kept_", as in "kept_exportable", which only the key's config endpoint can set.
 * The ordinary settings of `k` do not count. If they did, anyone could expose `other` by creating
 * an exportable key with the same name. */
static const char *missing_setting(struct vault_work *w, const struct vault_key *k,
                                   const struct vault_key *other, enum vault_disclosure what)
{
    for (size_t i = 0; i < (size_t)what; i++)
        if (!jsonr_get_bool(other->settings, for_good[i]) &&
            !jsonr_get_bool(k->settings, VAULT_TEXT(w, "kept_%s", for_good[i])))
            return for_good[i];
    return NULL;
}

void vault_key_add_archived(struct vault_work *w, struct vault_key *k,
                            enum vault_disclosure disclosure)
{
    const char *withheld = NULL;
    struct vault_archived_versions kept = vault_key_load_archived_versions(w, k);
    int64_t first = jsonr_get_integer(k->settings, "min_available_version");
    size_t capacity = k->versions.n;
    if (!kept.n)
        return;
    for (size_t i = 0; i < kept.n; i++)
        capacity += kept.items[i].versions.n;
    k->versions.items = memcpy(ARENA_ARRAY(w->arena, struct secret_key, capacity),
                               k->versions.items, k->versions.n * sizeof(struct secret_key));
    for (const struct vault_key *other = kept.items; other < kept.items + kept.n; other++)
        for (size_t i = 0; i < other->versions.n && is_same_kind(k, other); i++) {
            const struct secret_key *v = &other->versions.items[i];
            if (v->number < first || version_of(k, v->number))
                continue;
            const char *missing = missing_setting(w, k, other, disclosure);
            if (missing)
                withheld = missing;
            else
                insert_version(&k->versions, v);
        }
    if (withheld)
        vault_warn(w, VAULT_TEXT(w,
                                 "Another region's versions of this key were left out. "
                                 "To include them, write %s=true to the key's config.",
                                 withheld));
}

int64_t vault_key_min_encryption_version(const struct vault_key *k)
{
    int64_t min = jsonr_get_integer(k->settings, "min_encryption_version");
    return min > k->oldest ? min : k->oldest;
}

enum err vault_key_check_version_is_available(struct vault_work *w, const struct vault_key *k,
                                              int64_t version)
{
    const struct secret_key *v = version_of(k, version);
    uint8_t root[CIPHER_KEY];
    enum err e = v ? seal_get_root_key(w->node, v->by, root) : ERR_NOT_FOUND;
    cipher_wipe(root, sizeof(root));
    return e;
}

static struct span key_aad(struct vault_work *w, const struct vault_key *k,
                           enum secret_purpose purpose, int64_t version)
{
    return seal_build_aad(w->node, purpose, k->ring.name, SPAN_NONE, version);
}

const char *vault_key_decrypt_material(struct vault_work *w, const struct vault_key *k,
                                       int64_t version, struct vault_key_material *out)
{
    const struct secret_key *v = version_of(k, version);
    uint8_t *own = arena_alloc(w->arena, CIPHER_KEY + VAULT_HMAC_KEY), root[CIPHER_KEY];
    struct buf b;
    *out = (struct vault_key_material){ span_of(own, CIPHER_KEY),
                                        .hmac = span_of(own + CIPHER_KEY, VAULT_HMAC_KEY) };
    if (!v)
        return "version does not exist or cannot be found";
    enum err e = seal_get_root_key(w->node, v->by, root);
    if (e == ERR_OK)
        e = seal_unwrap_key(w->node, root, key_aad(w, k, SECRET_OF_TRANSIT, version), v->box, own);
    cipher_wipe(root, sizeof(root));
    out->public_key = v->public_key;
    out->bound = !v->material.len;
    if (e == ERR_OK && out->bound) {
        crypto_derive_key(out->key, SPAN("hmac"), own + CIPHER_KEY, VAULT_HMAC_KEY);
    } else if (e == ERR_OK) {
        buf_open(&b, w->arena->alloc);
        bool good = cipher_open(own, key_aad(w, k, SECRET_OF_MATERIAL, version), v->material, &b);
        out->hmac = vault_move_buf_to_arena(w->arena, &b);
        good = good && span_sized(&out->hmac, SIZE_MAX, &out->key);
        e = good ? ERR_OK : ERR_CORRUPT;
    }
    if (e == ERR_OK && k->type->family == CRYPTO_AEAD && out->key.len < k->type->bytes)
        e = ERR_CORRUPT;
    return vault_check_err(w, e) ? NULL : err_text(e);
}

bool vault_key_add_version(struct vault_work *w, struct vault_key *k, int64_t version,
                           int64_t created_ms, const struct vault_key_material *m)
{
    struct secret_keys *all = &k->versions;
    struct secret_key v = { version, created_ms, .public_key = m->public_key };
    struct span own = vault_random_bytes(w, CIPHER_KEY);
    uint8_t root[CIPHER_KEY];
    struct buf b;
    if (all->n == SECRET_KEYS_MAX)
        return VAULT_BAD(w, "a key has at most %d versions: trim the oldest", SECRET_KEYS_MAX);
    if (!vault_check_err(w, seal_get_root_key(w->node, NULL, root)))
        return false;
    cipher_id(root, v.by);
    v.box = seal_encrypt(w->node, root, key_aad(w, k, SECRET_OF_TRANSIT, version), own);
    cipher_wipe(root, sizeof(root));
    buf_open(&b, w->arena->alloc);
    buf_sized(&b, m->key);
    buf_span(&b, m->hmac);
    v.material = seal_encrypt(w->node, own.data, key_aad(w, k, SECRET_OF_MATERIAL, version),
                              vault_move_buf_to_arena(w->arena, &b));
    if (all->n >= k->capacity) {
        struct secret_key *items =
            ARENA_ARRAY(&w->node->turn, struct secret_key, k->capacity = 2 * all->n + 1);
        all->items = all->n ? memcpy(items, all->items, all->n * sizeof(*items)) : items;
    }
    all->items[all->n++] = v;
    update_version_range(k);
    return true;
}

bool vault_key_save(struct vault_work *w, struct vault_key *k)
{
    struct buf b;
    k->versions.settings = vault_encode_json(w, k->settings);
    k->versions.deletable = jsonr_get_bool(k->settings, "deletion_allowed");
    update_version_range(k);
    buf_open(&b, w->arena->alloc);
    secret_keys_write(&k->versions, &b);
    struct span bytes = vault_move_buf_to_arena(w->arena, &b);
    /* Make the write fail if the root keys change before it is applied. */
    vault_txn_require_unchanged(w, SECRET_SEAL);
    vault_txn_require_mount_enabled(w, &w->mount);
    vault_txn_put(w, k->at, bytes);
    return bytes.len <= SECRET_RECORD_MAX ||
           VAULT_BAD(w, "the versions of a key take at most 1 MiB: trim the oldest");
}

void vault_key_save_id_in_settings(struct vault_work *w, struct vault_key *k,
                                   const struct secret_keys *old_versions)
{
    if (w->node->machine.regions && old_versions->n)
        vault_set_string(
            k->settings, KEY_ARCHIVE_ID_SETTING,
            VAULT_TEXT(w, "%016llx",
                       (unsigned long long)key_archive_compute_transit_key_id(old_versions)));
}

/* ---- new versions ---- */

static void generate_pair(void *arguments, struct buf *out)
{
    const struct crypto_key_type *type = arguments;
    struct buf key;
    buf_open(&key, out->alloc);
    crypto_generate_key_pair(type, &key);
    buf_u8(out, (uint8_t)type->number);
    buf_sized(out, buf_all(&key));
    CHECK(crypto_export_public_key(type, buf_all(&key), out));
    buf_close(&key);
}

/* Returns the transit key's next version number. After a forced failover, two regions may both act
 * as its home, so each takes numbers from a range of its own (core/region/table/era.h). */
static int64_t next_version(struct vault_work *w, const struct vault_key *k)
{
    int64_t last = k->latest;
    struct vault_archived_versions kept = vault_key_load_archived_versions(w, k);
    for (size_t i = 0; i < kept.n; i++)
        last = kept.items[i].latest > last ? kept.items[i].latest : last;
    return keyring_next_version(
        last, regions_get_key_version_range_index(w->node->machine.regions, k->ring.at));
}

bool vault_key_may_rotate(const struct vault_key *k)
{
    return !jsonr_get_bool(k->settings, "imported_key") ||
           jsonr_get_bool(k->settings, "imported_key_allow_rotation");
}

bool vault_key_rotate(struct vault_work *w, struct vault_key *k)
{
    struct vault_key_material m = { .hmac = vault_random_bytes(w, VAULT_HMAC_KEY) };
    int64_t size = jsonr_get_integer(k->settings, "key_size");
    if (!vault_key_may_rotate(k))
        return VAULT_FAIL(w, 500,
                          VAULT_ONE_ERROR("imported key %s does not allow rotation within Vault"),
                          k->name);
    if (!vault_ensure_root_key(w))
        return false;
    /* As in Vault, a key with a generated version no longer counts as imported. */
    json_object_del(k->settings, "imported_key");
    json_object_del(k->settings, "imported_key_allow_rotation");
    if (k->type->family == CRYPTO_HMAC) {
        m.key = m.hmac =
            size > 0 && size <= VAULT_HMAC_KEY_MAX ? vault_random_bytes(w, (size_t)size) : m.hmac;
    } else if (k->type->family == CRYPTO_AEAD) {
        m.key = vault_random_bytes(w, k->type->bytes);
    } else if (w->job_result.len && w->job_result.data[0] == k->type->number) {
        m.public_key = span_from(w->job_result, 1);
        CHECK(span_sized(&m.public_key, SIZE_MAX, &m.key));
    } else {
        struct crypto_key_type *type = ARENA_NEW(w->arena, struct crypto_key_type);
        *type = *k->type;
        return vault_run_on_worker(w, VAULT_LANE_SLOW, generate_pair, type);
    }
    return vault_key_add_version(w, k, next_version(w, k), vault_now_ms(w), &m) &&
           vault_key_save(w, k);
}

static bool can_derive(const struct crypto_key_type *type)
{
    return type->family == CRYPTO_AEAD || type->family == CRYPTO_ED25519;
}

static bool check_rotate_period(struct vault_work *w, json_t *settings)
{
    int64_t period = jsonr_get_integer(settings, "auto_rotate_period");
    return !period || period >= ROTATE_MIN_S ||
           VAULT_BAD(w, "auto rotate period must be 0 to disable or at least an hour");
}

bool vault_key_init_settings(struct vault_work *w, struct vault_key *k, json_t *settings)
{
    const char *type = jsonr_get_string(settings, "type");
    int64_t size = jsonr_get_integer(settings, "key_size");
    k->type = crypto_find_key_type(type[0] ? type : NULL, 0);
    if (!k->type)
        return VAULT_BAD(w, "unknown key type %.100s", type);
    k->settings = vault_autorelease(
        w, vault_copy_record_fields_with_defaults(
               VAULT_KEY_SETTINGS " convergent_encryption:b key_size:i", settings));
    vault_set_string(k->settings, "type", k->type->name);
    if (jsonr_get_bool(settings, "derived") && !can_derive(k->type))
        return VAULT_BAD(w, "key derivation is not supported for keys of type %s", type);
    if (jsonr_get_bool(settings, "convergent_encryption") &&
        (!jsonr_get_bool(settings, "derived") || k->type->family != CRYPTO_AEAD))
        return VAULT_BAD(
            w,
            "convergent encryption requires derivation to be enabled, on an AES or ChaCha20 key");
    if (k->type->family == CRYPTO_HMAC ? size < VAULT_HMAC_KEY || size > VAULT_HMAC_KEY_MAX
                                       : size != 0)
        return VAULT_BAD(w, "key_size is for keys of type hmac, which need one from 32 to 512");
    return check_rotate_period(w, settings);
}

/* ---- usage counting ----
 *
 * A member reserves a block of encryptions in the store before it performs them, so the stored
 * count is never too low, even after a crash. */

static const char *count_key(struct vault_work *w, const struct vault_key *k, int64_t version)
{
    return VAULT_TEXT(w, "confman/transit-count/%s/%lld-%lld", k->at + strlen(SECRET_TRANSIT),
                      (long long)version, (long long)(version_of(k, version)->created_ms / 1000));
}

static int64_t reserved_count(struct vault_work *w, const char *key)
{
    const struct kv_version *v = vault_store_get(w, key);
    int64_t count;
    return v && number_read(kv_value(v), &count) ? count : 0;
}

bool vault_key_reserve_encryption_quota(struct vault_work *w, const struct vault_key *k,
                                        int64_t version, int64_t count, bool takes)
{
    json_t *allowances = vault_state(w->node)->allowances;
    struct vault_reservation *r = &w->reservation;
    if (k->type->family != CRYPTO_AEAD)
        return true;
    if (r->written && json_object_size(allowances) >= ALLOWANCES_MAX)
        json_object_clear(allowances);
    if (r->written)
        vault_set_number(allowances, r->key, jsonr_get_integer(allowances, r->key) + r->count);
    *r = (struct vault_reservation){ .key = count_key(w, k, version) };
    int64_t left = jsonr_get_integer(allowances, r->key);
    if (left >= count && takes)
        vault_set_number(allowances, r->key, left - count);
    if (left >= count)
        return true;
    int64_t before = reserved_count(w, r->key);
    r->count = before / 8 < RESERVE_MIN   ? RESERVE_MIN
               : before / 8 > RESERVE_MAX ? RESERVE_MAX
                                          : before / 8;
    if (before + r->count > ENCRYPTIONS_MAX)
        return VAULT_BAD(w, "version %lld of this key has made 2^32 encryptions: use a newer one",
                         (long long)version);
    vault_txn_put(w, r->key, span_text(VAULT_TEXT(w, "%lld", (long long)(before + r->count))));
    return vault_write_and_rerun(w, &r->written);
}

bool vault_key_rotate_if_due(struct vault_work *w, struct vault_key *k)
{
    int64_t period_s = jsonr_get_integer(k->settings, "auto_rotate_period");
    int64_t age_s = (vault_now_ms(w) - version_of(k, k->latest)->created_ms) / 1000;
    if ((period_s < ROTATE_MIN_S || age_s < period_s || !replica_clock_is_trusted(w->node)) &&
        reserved_count(w, count_key(w, k, k->latest)) < ENCRYPTIONS_ROTATE)
        return true;
    if (!vault_key_may_rotate(k)) {
        vault_warn(w, "This key is due for rotation, but was imported without allow_rotation.");
        return true;
    }
    if (k->versions.n < SECRET_KEYS_MAX &&
        vault_store_get(w, k->at)->value_size < SECRET_RECORD_MAX - 8192)
        return vault_key_rotate(w, k) && vault_write_and_rerun(w, NULL);
    vault_warn(w, "This key is due for rotation but has no room for another version: trim it.");
    return true;
}

bool vault_handle_key_usage_request(struct vault_work *w)
{
    struct vault_key k;
    if (!load_existing(w, &k))
        return false;
    vault_key_add_archived(w, &k, VAULT_DISCLOSE_PUBLIC);
    json_t *counts = json_object();
    for (size_t i = 0; i < k.versions.n; i++) {
        const char *key = count_key(w, &k, k.versions.items[i].number);
        vault_set_number(counts, VAULT_TEXT(w, "%lld", (long long)k.versions.items[i].number),
                         reserved_count(w, key) -
                             jsonr_get_integer(vault_state(w->node)->allowances, key));
    }
    return vault_respond_data(
        w, json_pack("{sosI}", "encryptions", counts, "rotates_at", ENCRYPTIONS_ROTATE));
}

/* ---- key descriptions ---- */

const char *vault_key_encode_public_key(struct vault_work *w, const struct vault_key *k,
                                        const struct secret_key *key_version)
{
    struct vault_key_material m;
    struct span context;
    struct buf b;
    if (k->type->family != CRYPTO_ED25519)
        return arena_text(w->arena, key_version->public_key);
    if (!jsonr_get_bool(k->settings, "derived"))
        return vault_encode_base64(w, key_version->public_key, false);
    if (vault_decode_base64(w, jsonr_get_string(w->in, "context"), &context) || !context.len ||
        context.len > CRYPTO_CONTEXT_MAX ||
        vault_key_decrypt_material(w, k, key_version->number, &m))
        return "";
    uint8_t *seed = arena_alloc(w->arena, CRYPTO_SEED);
    crypto_derive_key(m.key, context, seed, CRYPTO_SEED);
    buf_open(&b, w->arena->alloc);
    CHECK(crypto_export_public_key(k->type, span_of(seed, CRYPTO_SEED), &b));
    return vault_encode_base64(w, vault_move_buf_to_arena(w->arena, &b), false);
}

static json_t *describe_versions(struct vault_work *w, const struct vault_key *k)
{
    json_t *out = json_object();
    struct vault_key all = *k;
    vault_key_add_archived(w, &all, VAULT_DISCLOSE_PUBLIC);
    const struct secret_key *end = all.versions.items + all.versions.n;
    for (const struct secret_key *v = all.versions.items; v < end; v++)
        if (v->number >= k->oldest)
            json_object_set_new(out, VAULT_TEXT(w, "%lld", (long long)v->number),
                                k->type->family == CRYPTO_AEAD
                                    ? json_integer(v->created_ms / 1000)
                                    : json_pack("{ssssssssss}", "name", k->type->algorithm,
                                                "creation_time",
                                                vault_format_time(w, v->created_ms), "public_key",
                                                vault_key_encode_public_key(w, &all, v),
                                                "certificate_chain", "", "hybrid_public_key", ""));
    return out;
}

static bool describe(struct vault_work *w, const struct vault_key *k)
{
    enum crypto_family family = k->type->family;
    bool encrypts = family == CRYPTO_AEAD || family == CRYPTO_RSA;
    json_t *out = vault_copy_record_fields_with_defaults(
        VAULT_TEXT(w, VAULT_KEY_SETTINGS " imported_key:b%s%s",
                   jsonr_get_bool(k->settings, "derived")
                       ? " kdf:s=hkdf_sha256 convergent_encryption:b"
                       : "",
                   family == CRYPTO_HMAC ? " key_size:i" : ""),
        k->settings);
    json_object_update_new(out, json_pack("{sbsbsbsbsO*}", "supports_encryption", encrypts,
                                          "supports_decryption", encrypts, "supports_derivation",
                                          can_derive(k->type), "supports_signing",
                                          family >= CRYPTO_ED25519, "backup_info",
                                          json_object_get(k->settings, "backup_info")));
    vault_set_string(out, "name", k->name);
    if (jsonr_get_bool(k->settings, "imported_key"))
        json_object_set_new(out, "imported_key_allow_rotation",
                            json_boolean(vault_key_may_rotate(k)));
    vault_set_number(out, "latest_version", k->latest);
    vault_set_number(out, "min_decryption_version", k->oldest);
    if (jsonr_get_bool(k->settings, "convergent_encryption"))
        /* In Vault, -1 means that each key version has its own setting. */
        vault_set_number(out, "convergent_encryption_version", -1);
    if (family != CRYPTO_HMAC)
        json_object_set_new(out, "keys", describe_versions(w, k));
    return vault_respond_data(w, out);
}

/* ---- requests ---- */

static bool delete_key(struct vault_work *w, const struct vault_key *k)
{
    bool allowed = jsonr_get_bool(k->settings, "deletion_allowed");
    vault_txn_delete(w, k->at);
    key_archive_add_deletion_marker(w->node, w->txn, k->ring.at);
    vault_destroy_archived_keys(w, VAULT_TEXT(w, "%s//", k->at));
    return (k->latest && allowed) || VAULT_BAD(w, "error deleting policy %s: %s", k->name,
                                               k->latest ? "deletion is not allowed for this key"
                                                         : "could not delete key; not found");
}

bool vault_handle_transit_key_request(struct vault_work *w)
{
    struct vault_key k;
    const char *name;
    json_t *value;
    if (!vault_key_load(w, w->key, &k))
        return false;
    if (w->request.method == VAULT_DEL)
        return delete_key(w, &k);
    if (w->request.method == VAULT_GET)
        return k.latest ? vault_key_rotate_if_due(w, &k) && describe(w, &k)
                        : vault_fail_not_found(w);
    if (!k.latest)
        return vault_key_init_settings(w, &k, w->in) && vault_key_rotate(w, &k) && describe(w, &k);
    json_object_foreach(w->in, name, value)
    {
        if (!vault_is_empty_value(value) && !json_equal(value, json_object_get(k.settings, name)))
            vault_warn(w,
                       VAULT_TEXT(w, "key %s already existed: %s was not changed", k.name, name));
    }
    return describe(w, &k);
}

/* Rotates a transit key and responds with its description. The built-in transit mount responds with
 * an empty 204 instead, as Vault did before 1.14. */
bool vault_handle_key_rotate_request(struct vault_work *w)
{
    struct vault_key k;
    return load_existing(w, &k) && vault_key_rotate(w, &k) && (!w->mount.record || describe(w, &k));
}

bool vault_handle_key_config_request(struct vault_work *w)
{
    struct vault_key k;
    if (!load_existing(w, &k))
        return false;
    for (size_t i = 0; i < 2; i++)
        if (jsonr_get_bool(k.settings, for_good[i]) &&
            json_object_get(w->in, for_good[i]) == json_false()) {
            vault_warn(w, VAULT_TEXT(w, "%s cannot be turned off again", for_good[i]));
            json_object_del(w->in, for_good[i]);
        } else if (jsonr_get_bool(w->in, for_good[i]) &&
                   vault_key_load_archived_versions(w, &k).n) {
            json_object_set_new(k.settings, VAULT_TEXT(w, "kept_%s", for_good[i]), json_true());
        }
    json_object_update(k.settings, w->in);
    update_version_range(&k);
    long long encrypts = jsonr_get_integer(k.settings, "min_encryption_version"),
              decrypts = k.oldest;
    if (decrypts > k.latest || encrypts > k.latest)
        return VAULT_BAD(w, "cannot set min %s version of %lld, latest key version is %lld",
                         decrypts > k.latest ? "decryption" : "encryption",
                         decrypts > k.latest ? decrypts : encrypts, (long long)k.latest);
    if (encrypts && encrypts < decrypts)
        return VAULT_BAD(w,
                         "min encryption version should not be less than min decryption version");
    if (decrypts < jsonr_get_integer(k.settings, "min_available_version"))
        return VAULT_BAD(w, "min decryption version should not be less than min available version");
    return check_rotate_period(w, k.settings) && vault_key_save(w, &k) && describe(w, &k);
}

bool vault_handle_key_trim_request(struct vault_work *w)
{
    int64_t from = jsonr_get_integer(w->in, "min_available_version");
    struct vault_key k;
    if (!load_existing(w, &k))
        return false;
    struct vault_key all = k;
    vault_key_add_archived(w, &all, VAULT_DISCLOSE_PUBLIC);
    if (!version_of(&all, from) || from > k.oldest ||
        from > jsonr_get_integer(k.settings, "min_encryption_version"))
        return VAULT_BAD(w, "min_available_version must be a version that exists, and at most "
                            "min_decryption_version and min_encryption_version");
    if (from > k.latest)
        return VAULT_BAD(w, VAULT_KEY_RETIRED);
    vault_key_save_id_in_settings(w, &k, &k.versions);
    while (k.versions.items[0].number < from)
        k.versions.items++, k.versions.n--;
    vault_set_number(k.settings, "min_available_version", from);
    return vault_key_save(w, &k) && describe(w, &k);
}
