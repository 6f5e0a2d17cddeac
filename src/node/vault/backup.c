/* Plaintext access to transit keys: export, and backup and restore in Vault's format. */
#include "base/number.h"
#include "node/vault/convert.h"
#include "node/vault/key.h"

#define SHARED_SETTINGS                                                                            \
    "derived:b convergent_encryption:b exportable:b allow_plaintext_backup:b deletion_allowed:b "  \
    "min_decryption_version:i min_encryption_version:i min_available_version:i key_size:i"

enum { KDF_HKDF = 1, CONVERGENT_VERSION = 3, NS_PER_S = 1000000000 };

static void audit(struct vault_work *w, const char *request, const struct vault_key *k)
{
    static const char *const names[] = { "key" };
    audit_event(w->call, request, names, &k->ring.name, 1, w->err);
}

/* ---- export ---- */

static const char *export_version(struct vault_work *w, const struct vault_key *k,
                                  const struct secret_key *v)
{
    struct vault_key_material m;
    struct span pem;
    if (strcmp(w->names.word, "public-key") == 0)
        return vault_key_encode_public_key(w, k, v);
    if (vault_key_decrypt_material(w, k, v->number, &m))
        return "";
    if (strcmp(w->names.word, "hmac-key") == 0)
        return vault_encode_base64(w, m.hmac, false);
    if (k->type->family < CRYPTO_ECDSA)
        return vault_encode_base64(w, m.key, false);
    if (!vault_convert_key(w, crypto_export_private_pem, k->type, m.key, &pem))
        vault_check_err(w, ERR_CORRUPT);
    return arena_text(w->arena, pem);
}

static bool check_exportable(struct vault_work *w, const struct vault_key *k)
{
    const char *what = w->names.word;
    enum crypto_family family = k->type->family;
    if (strcmp(what, "public-key") != 0 && !jsonr_get_bool(k->settings, "exportable"))
        return VAULT_BAD(w, "private key material is not exportable");
    if (strcmp(what, "encryption-key") == 0)
        return family == CRYPTO_AEAD || family == CRYPTO_RSA ||
               VAULT_BAD(w, "encryption not supported for the key");
    return !strcmp(what, "hmac-key") || family >= CRYPTO_ED25519 ||
           VAULT_BAD(w, "signing not supported for the key");
}

bool vault_handle_key_export_request(struct vault_work *w)
{
    const char *which = w->names.more + (w->names.more[0] == 'v');
    struct vault_key k;
    if (!vault_key_load(w, w->key, &k) || !k.latest)
        return vault_fail_not_found(w);
    if (!check_exportable(w, &k))
        return false;
    bool is_public = !strcmp(w->names.word, "public-key");
    vault_key_add_archived(w, &k, is_public ? VAULT_DISCLOSE_PUBLIC : VAULT_DISCLOSE_EXPORT);
    json_t *keys = vault_copy_json(w, NULL);
    for (const struct secret_key *v = k.versions.items; v < k.versions.items + k.versions.n; v++) {
        const char *number = VAULT_TEXT(w, "%lld", (long long)v->number);
        if (v->number >= k.oldest && (!which[0] || !strcmp(which, number) ||
                                      (!strcmp(which, "latest") && v->number == k.latest)))
            vault_set_string(keys, number, export_version(w, &k, v));
    }
    if (!json_object_size(keys))
        return VAULT_BAD(w, "version does not exist or is below the minimum decryption version");
    if (!vault_await_key_conversions(w))
        return false;
    audit(w, "transit_export", &k);
    return vault_respond_data(
        w, json_pack("{sssssO}", "name", k.name, "type", k.type->name, "keys", keys));
}

/* ---- backup ---- */

#define MINIMUMS "min_available_version:i min_decryption_version:i"

/* Appends the components of an ECDSA or RSA key as JSON fields. The numbers are too large for
 * json_t, so the JSON text is written directly, from a template in which each # stands for the next
 * component. */
static bool write_numbers(const struct crypto_key_type *type, struct span key, struct buf *b)
{
    const char *form = type->family == CRYPTO_ECDSA
                           ? ",\"ec_x\":#,\"ec_y\":#,\"ec_d\":#"
                           : ",\"rsa_key\":{\"N\":#,\"E\":#,\"D\":#,\"Primes\":[#,#],"
                             "\"Precomputed\":{\"Dp\":#,\"Dq\":#,\"Qinv\":#}}";
    return crypto_expand_key_template(type, key, form, b);
}

static const char *encode_version(struct vault_work *w, const struct vault_key *k,
                                  const struct secret_key *v)
{
    bool numbers = k->type->family >= CRYPTO_ECDSA;
    struct vault_key_material m;
    struct buf b;
    if (vault_key_decrypt_material(w, k, v->number, &m) || m.bound) {
        vault_fail(w, 400,
                   "versions made by confman before cluster version 8 have no backup: rotate the "
                   "key, rewrap its ciphertexts and trim it");
        return "";
    }
    buf_open(&b, w->arena->alloc);
    struct jsonw j;
    jsonw_open(&j, &b);
    jsonw_object(&j);
    jsonw_put_members(
        &j,
        vault_autorelease(
            w, json_pack(
                   "{ss?sssssIsssi}", "key", numbers ? NULL : vault_encode_base64(w, m.key, false),
                   "hmac_key", vault_encode_base64(w, m.hmac, false), "time",
                   vault_format_time(w, v->created_ms), "creation_time",
                   (json_int_t)(v->created_ms / 1000), "public_key",
                   vault_key_encode_public_key(w, k, v), "convergent_version",
                   jsonr_get_bool(k->settings, "convergent_encryption") ? CONVERGENT_VERSION : 0)));
    struct span fields = SPAN_NONE;
    if (numbers && !vault_convert_key(w, write_numbers, k->type, m.key, &fields))
        vault_check_err(w, ERR_CORRUPT);
    buf_span(&b, fields);
    jsonw_object_end(&j);
    return (const char *)vault_move_buf_to_arena(w->arena, &b).data;
}

static bool has_gaps(const struct vault_key *k)
{
    return k->latest - k->versions.items[0].number >= (int64_t)k->versions.n;
}

/* Encodes a transit key in Vault's backup format, whose archive is an array indexed by key version.
 * If the version numbers have gaps (core/region/table/era.h), the archive is written as an object
 * instead. Vault cannot restore such a backup, and safely rejects it before storing anything. */
static struct span encode_backup(struct vault_work *w, const struct vault_key *k)
{
    json_t *policy = vault_autorelease(
        w, vault_copy_record_fields_with_defaults(SHARED_SETTINGS " backup_info:o", k->settings));
    int64_t first = jsonr_get_integer(k->settings, "min_available_version");
    bool gaps = has_gaps(k);
    struct buf b, archive;
    if (!gaps && k->versions.items[0].number > first + !first) {
        first = k->versions.items[0].number;
        json_object_set_new(policy, "confman_minimums",
                            vault_copy_record_fields_with_defaults(MINIMUMS, k->settings));
    }
    int64_t oldest = k->oldest > first ? k->oldest : first;
    const char *comma = "";
    vault_set_number(policy, "min_available_version", first);
    vault_set_string(policy, "name", k->name);
    if (jsonr_get_bool(k->settings, "imported_key"))
        json_object_update_new(policy,
                               json_pack("{sbsb}", "Imported", true, "AllowImportedKeyRotation",
                                         vault_key_may_rotate(k)));
    vault_set_number(policy, "type", k->type->number);
    vault_set_number(policy, "kdf", jsonr_get_bool(policy, "derived") ? KDF_HKDF : 0);
    vault_set_number(policy, "convergent_version",
                     jsonr_get_bool(policy, "convergent_encryption") ? -1 : 0);
    vault_set_number(policy, "min_decryption_version", oldest);
    vault_set_number(policy, "latest_version", k->latest);
    vault_set_number(policy, "archive_version", k->latest);
    vault_set_number(policy, "archive_min_version", first);
    vault_set_number(policy, "auto_rotate_period",
                     jsonr_get_integer(k->settings, "auto_rotate_period") * NS_PER_S);
    buf_open(&b, w->arena->alloc);
    buf_open(&archive, w->arena->alloc);
    buf_text(&b, "{\"policy\":{\"keys\":{");
    /* Vault indexes the archive by version number. Unless old versions were trimmed, it starts with
     * an empty placeholder for version 0. */
    buf_text(&archive, first || gaps ? "" : "{}");
    for (const struct secret_key *v = k->versions.items; v < k->versions.items + k->versions.n;
         v++) {
        const char *entry = encode_version(w, k, v);
        const char *name = VAULT_TEXT(w, "\"%lld\":", (long long)v->number);
        buf_format(&archive, "%s%s%s", archive.len ? "," : "", gaps ? name : "", entry);
        if (v->number < oldest)
            continue;
        buf_format(&b, "%s%s%s", comma, name, entry);
        comma = ",";
    }
    buf_format(&b, "},%s,\"archived_keys\":{\"keys\":%c%s%c}}",
               vault_encode_json(w, policy).data + 1, gaps ? '{' : '[',
               vault_move_buf_to_arena(w->arena, &archive).data, gaps ? '}' : ']');
    return vault_move_buf_to_arena(w->arena, &b);
}

/* True if this backup can skip its update of the key's backup_info. That is the case if its write
 * has conflicted, and a concurrent backup of the same key version has already updated backup_info.
 * Without this shortcut, each of n concurrent backups could retry up to n times. */
static bool is_recorded_by_concurrent_backup(struct vault_work *w, const struct vault_key *k)
{
    enum { CONCURRENT_MS = 60000 };
    json_t *info = json_object_get(k->settings, "backup_info");
    return w->pipeline.conflicts && jsonr_get_integer(info, "version") == k->latest &&
           strcmp(jsonr_get_string(info, "time"),
                  vault_format_time(w, vault_now_ms(w) - CONCURRENT_MS)) >= 0;
}

bool vault_handle_key_backup_request(struct vault_work *w)
{
    struct vault_key k;
    if (!vault_key_load(w, w->key, &k) || !k.latest)
        return VAULT_BAD(w, "key not found");
    if (!jsonr_get_bool(k.settings, "exportable") ||
        !jsonr_get_bool(k.settings, "allow_plaintext_backup"))
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR("%s is disallowed on the policy"),
                          jsonr_get_bool(k.settings, "exportable") ? "plaintext backup"
                                                                   : "exporting");
    if (k.latest < k.oldest)
        return VAULT_BAD(w, VAULT_KEY_RETIRED);
    bool recorded = is_recorded_by_concurrent_backup(w, &k);
    json_object_set_new(k.settings, "backup_info",
                        json_pack("{sssI}", "time", vault_format_time(w, vault_now_ms(w)),
                                  "version", (json_int_t)k.latest));
    struct vault_key all = k;
    vault_key_add_archived(w, &all, VAULT_DISCLOSE_BACKUP);
    all.latest = all.versions.items[all.versions.n - 1].number;
    if (has_gaps(&all))
        vault_warn(
            w, "This key's version numbers have gaps, so only confman can restore this backup.");
    struct span backup = encode_backup(w, &all);
    if (!vault_await_key_conversions(w))
        return false;
    const char *text = vault_encode_base64(w, backup, false);
    if (strlen(text) > (size_t)w->node->params.request_bytes_max)
        vault_warn(w, VAULT_TEXT(w, "To restore this backup, raise --request-bytes-max to %zu.",
                                 strlen(text)));
    vault_respond_data(w, json_pack("{ss}", "backup", text));
    audit(w, "transit_backup", &k);
    return recorded || vault_key_save(w, &k);
}

/* ---- restore ---- */

/* Converts the result of read_numbers to the private key, preceded by its size, and the public
 * key. */
static bool build_key_pair(const struct crypto_key_type *type, struct span input, struct buf *out)
{
    const char *numbers[CRYPTO_NUMBERS_MAX] = { (const char *)input.data };
    struct buf key;
    for (size_t i = 1; i < CRYPTO_NUMBERS_MAX; i++)
        numbers[i] = strchr(numbers[i - 1], 0) + 1;
    buf_open(&key, out->alloc);
    bool good = crypto_key_from_components(type, numbers, &key);
    buf_sized(out, buf_all(&key));
    good = good && crypto_export_public_key(type, buf_all(&key), out);
    if (key.len)
        mem_wipe(key.data, key.len);
    buf_close(&key);
    return good;
}

/* Returns the components of an ECDSA or RSA key as CRYPTO_NUMBERS_MAX consecutive C strings. */
static struct span read_numbers(struct vault_work *w, json_t *entry)
{
    json_t *rsa = json_object_get(entry, "rsa_key"), *primes = json_object_get(rsa, "Primes");
    json_t *more = json_object_get(rsa, "Precomputed");
    json_t *values[CRYPTO_NUMBERS_MAX] = { json_object_get(rsa ? rsa : entry, rsa ? "N" : "ec_x"),
                                           json_object_get(rsa ? rsa : entry, rsa ? "E" : "ec_y"),
                                           json_object_get(rsa ? rsa : entry, rsa ? "D" : "ec_d"),
                                           json_array_get(primes, 0),
                                           json_array_get(primes, 1),
                                           json_object_get(more, "Dp"),
                                           json_object_get(more, "Dq"),
                                           json_object_get(more, "Qinv") };
    struct buf b;
    buf_open(&b, w->arena->alloc);
    for (size_t i = 0; i < CRYPTO_NUMBERS_MAX; i++) {
        jsonr_append_as_plain_string_or_json(values[i] ? values[i] : json_null(), &b);
        buf_u8(&b, 0);
    }
    return vault_move_buf_to_arena(w->arena, &b);
}

/* Sets m->key and m->public_key from one version in a backup. */
static bool read_key(struct vault_work *w, const struct crypto_key_type *type, json_t *entry,
                     struct vault_key_material *m)
{
    if (type->family >= CRYPTO_ECDSA)
        return vault_convert_key(w, build_key_pair, type, read_numbers(w, entry), &m->public_key) &&
               (!m->public_key.len || span_sized(&m->public_key, SIZE_MAX, &m->key));
    if (vault_decode_base64(w, jsonr_get_string(entry, "key"), &m->key) ||
        (type->family != CRYPTO_HMAC && m->key.len != type->bytes))
        return false;
    return type->family != CRYPTO_ED25519 ||
           vault_convert_key(w, crypto_export_public_key, type, m->key, &m->public_key);
}

static bool restore_version(struct vault_work *w, struct vault_key *k, int64_t number,
                            json_t *entry)
{
    enum crypto_family family = k->type->family;
    int64_t created_s = jsonr_get_integer(entry, "creation_time");
    struct vault_key_material m = { 0 };
    if (!json_is_object(json_object_get(entry, "rsa_key")))
        json_object_del(entry, "rsa_key");
    bool good =
        read_key(w, k->type, entry, &m) &&
        !vault_decode_base64(w, jsonr_get_string(entry, family == CRYPTO_HMAC ? "key" : "hmac_key"),
                             &m.hmac);
    if (!good || m.hmac.len < VAULT_HMAC_KEY || created_s < 0 || created_s > UINT32_MAX)
        return VAULT_BAD(w, "version %lld in the backup is not a key of its type",
                         (long long)number);
    if (jsonr_get_bool(k->settings, "convergent_encryption") &&
        jsonr_get_integer(entry, "convergent_version") != CONVERGENT_VERSION)
        return VAULT_BAD(w, "only version 3 of convergent encryption is supported");
    if (json_array_size(json_object_get(entry, "certificate_chain")))
        vault_warn(w, VAULT_TEXT(w, "The certificate chain of version %lld was not restored.",
                                 (long long)number));
    return vault_key_add_version(w, k, number, created_s * 1000, &m);
}

static bool restore_settings(struct vault_work *w, struct vault_key *k, json_t *policy)
{
    const struct crypto_key_type *type =
        crypto_find_key_type(NULL, jsonr_get_integer(policy, "type"));
    const char *why = "its key type is not supported";
    json_t *shared =
        vault_autorelease(w, vault_copy_record_fields_with_defaults(SHARED_SETTINGS, policy));
    json_t *settings = vault_autorelease(
        w, vault_validate_and_convert_param_types(SHARED_SETTINGS, shared, w->arena, &why));
    if (!type || !settings)
        return VAULT_BAD(w, "cannot restore the backup: %s", why);
    if (jsonr_get_bool(settings, "derived") && jsonr_get_integer(policy, "kdf") != KDF_HKDF)
        return VAULT_BAD(w, "cannot restore the backup: only HKDF derives keys here");
    const char *prefix = jsonr_get_string(policy, "version_template");
    if (prefix[0] && strcmp(prefix, "vault:v{{version}}:") != 0)
        return VAULT_BAD(w, "cannot restore the backup: version_template is not supported");
    if (jsonr_get_bool(policy, "soft_deleted"))
        return VAULT_BAD(w, "cannot restore the backup: its key is soft-deleted");
    vault_set_string(settings, "type", type->name);
    vault_set_number(settings, "auto_rotate_period",
                     jsonr_get_integer(policy, "auto_rotate_period") / NS_PER_S);
    k->versions = (struct secret_keys){ 0 };
    if (!vault_key_init_settings(w, k, settings))
        return false;
    if (jsonr_get_bool(policy, "Imported"))
        json_object_update_new(
            k->settings, json_pack("{sbsb}", "imported_key", true, "imported_key_allow_rotation",
                                   jsonr_get_bool(policy, "AllowImportedKeyRotation")));
    return true;
}

static bool restore_versions_with_gaps(struct vault_work *w, struct vault_key *k, json_t *archive)
{
    const char *name;
    json_t *entry;
    int64_t number, last = 0;
    json_object_foreach(archive, name, entry)
    {
        if (!number_read(span_text(name), &number) || number <= last || number >> 53)
            return VAULT_BAD(w, "the backup's versions must be ascending numbers below 2^53");
        if (!restore_version(w, k, number, entry))
            return false;
        last = number;
    }
    return true;
}

static bool restore_versions(struct vault_work *w, struct vault_key *k, json_t *policy,
                             json_t *archive)
{
    if (json_is_object(archive))
        return restore_versions_with_gaps(w, k, archive);
    int64_t first = jsonr_get_integer(k->settings, "min_available_version");
    for (int64_t v = first + !first; v <= jsonr_get_integer(policy, "latest_version"); v++) {
        json_t *entry =
            json_object_get(json_object_get(policy, "keys"), VAULT_TEXT(w, "%lld", (long long)v));
        if (!restore_version(w, k, v, entry ? entry : json_array_get(archive, (size_t)(v - first))))
            return false;
    }
    return true;
}

/* Sets min_available_version and min_decryption_version of a restored transit key back to their
 * original values, given in `minimums`.
 *
 * A key's version numbers can start far above 1, as after a forced failover
 * (core/region/table/era.h). To fit such a key into Vault's backup format, the backup raises both
 * settings. If they stayed raised, lower versions from another region would be unusable. */
static void restore_minimums(struct vault_key *k, json_t *minimums)
{
    int64_t first = jsonr_get_integer(minimums, "min_available_version");
    int64_t oldest = jsonr_get_integer(minimums, "min_decryption_version");
    if (!minimums || first < 0 || first > oldest || oldest > k->oldest)
        return;
    vault_set_number(k->settings, "min_available_version", first);
    vault_set_number(k->settings, "min_decryption_version", oldest);
}

bool vault_handle_key_restore_request(struct vault_work *w)
{
    char unused[JSONR_WHY_MAX];
    json_t *backup;
    struct span text;
    struct vault_key k;
    if (vault_decode_base64(w, jsonr_get_string(w->in, "backup"), &text) ||
        jsonr_read_lossless(text, &backup, unused) != ERR_OK)
        return VAULT_BAD(w, "'backup' must be what transit/backup returned");
    json_t *policy = json_object_get(vault_autorelease(w, backup), "policy");
    json_t *archive = json_object_get(json_object_get(backup, "archived_keys"), "keys");
    const char *name = w->names.name[0] ? w->names.name : jsonr_get_string(policy, "name");
    if (!vault_validate_name_syntax(w, name) || !vault_ensure_root_key(w) ||
        !vault_key_load(w, VAULT_TEXT(w, "%s%s", vault_mount_store_key_prefix(w, &w->mount), name),
                        &k))
        return false;
    if (k.latest && !jsonr_get_bool(w->in, "force"))
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR("key \"%s\" already exists"), name);
    struct secret_keys replaced = k.versions;
    if (!restore_settings(w, &k, policy) || !restore_versions(w, &k, policy, archive) ||
        !vault_await_key_conversions(w))
        return false;
    int64_t first = jsonr_get_integer(k.settings, "min_available_version");
    if (!k.versions.n || k.oldest > k.latest || k.oldest < first)
        return VAULT_BAD(w, "the backup has no usable version");
    restore_minimums(&k, json_object_get(policy, "confman_minimums"));
    vault_key_save_id_in_settings(w, &k, &replaced);
    return vault_key_save(w, &k);
}
