/* Verifies that encrypted data can be decrypted.
 *
 * To verify a backup, it unseals the loaded state and decrypts everything. The `struct node` is
 * then not a running server: it has only its parameters, its state machine and this subsystem. A
 * running node uses the same code to check a single record before restoring it from a conflict. */
#include <stdio.h>
#include "node/secrets/check.h"
#include "node/secrets/secret_int.h"

enum { PAGE_KEYS = 100 };

/* ---- obtaining the seal key ---- */

static enum err unseal_with_shares(struct node *n, const struct secret_seal *config,
                                   struct span lines, char *why)
{
    enum err e = ERR_OK;
    while (e == ERR_OK && lines.len && !seal_find_key(n, config->id)) {
        size_t len = 0;
        while (len < lines.len && lines.data[len] > ' ')
            len++;
        if (len)
            e = seal_add_share(n, config, span_of(lines.data, len));
        lines = span_from(lines, len < lines.len ? len + 1 : len);
    }
    if (e == ERR_OK && seal_find_key(n, config->id))
        return ERR_OK;
    snprintf(why, SECRETS_WHY_MAX, "%s",
             e == ERR_OK
                 ? "its seal needs more shares: give them with --share-file, one on each line"
                 : "the shares do not open its seal; use those that were current when the "
                   "backup was made");
    return e == ERR_OK ? ERR_SEALED : ERR_SHARE;
}

static enum err unseal_externally(struct node *n, const struct secret_seal *config, char *why)
{
    if (!seal_type_is_configured(&n->params, config->type)) {
        if (config->has_recovery_key && seal_of(n)->n_keys) {
            snprintf(why, SECRETS_WHY_MAX,
                     "--seal-key-file is not its recovery key; use the one that was current when "
                     "the backup was made");
            return ERR_SHARE;
        }
        snprintf(
            why, SECRETS_WHY_MAX, "its seal needs the server's %s%s",
            config->type == SECRET_SEAL_KMS
                ? "--seal-aws-kms-key, --seal-azure-key, --seal-command or --seal-pkcs11 options"
                : "--seal-transit options",
            config->has_recovery_key ? ", or its recovery key as --seal-key-file" : "");
        return ERR_SEALED;
    }
    struct seal_job *j = transit_decrypt_and_wait(n, config);
    enum err e = j->err != ERR_OK                         ? ERR_SEALED
                 : seal_install_key_of(n, config, j->key) ? ERR_OK
                                                          : ERR_SHARE;
    cipher_wipe(j->key, sizeof(j->key));
    snprintf(why, SECRETS_WHY_MAX, "the key service did not return its seal key: %s",
             j->err == ERR_OK ? "it returned another key" : j->why);
    return e;
}

/* For a seal whose key is in none of the key files. `config` is NULL if it should be. */
static enum err obtain_seal_key(struct node *n, const struct secret_seal *config,
                                struct span shares, char *why)
{
    if (config)
        return config->type == SECRET_SEAL_SHAMIR ? unseal_with_shares(n, config, shares, why)
                                                  : unseal_externally(n, config, why);
    snprintf(why, SECRETS_WHY_MAX, "%s",
             seal_of(n)->n_keys ? "--seal-key-file does not open its seal; use the key that was "
                                  "current when the backup was made"
                                : "its seal needs a key: give it with --seal-key-file");
    return seal_of(n)->n_keys ? ERR_SHARE : ERR_SEALED;
}

enum err secrets_unseal_backup(struct node *n, struct span shares, char *why)
{
    struct secret_seal config;
    struct secret_keys roots;
    enum err e = seal_read_config(n, &config);
    if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK ||
        (e != ERR_OK && e != ERR_NOT_FOUND)) {
        snprintf(why, SECRETS_WHY_MAX, "the record of its seal is damaged; use another backup");
        return ERR_CORRUPT;
    }
    if (!roots.n || seal_is_unsealed(n))
        return ERR_OK;
    return obtain_seal_key(n, e == ERR_OK ? &config : NULL, shares, why);
}

/* ---- the keys of encrypted backups ---- */

static struct span backup_aad(struct node *n)
{
    return seal_build_aad(n, SECRET_OF_BACKUP, SPAN_NONE, SPAN_NONE, 0);
}

struct span secrets_wrap_backup_key(struct node *n, const uint8_t key[CIPHER_KEY])
{
    uint8_t id[CIPHER_ID];
    if (!seal_get_key_id(n, id))
        return SPAN_NONE;
    const struct kv_version *config = seal_find_config(n);
    struct span box =
        seal_encrypt(n, seal_find_key(n, id), backup_aad(n), span_of(key, CIPHER_KEY));
    return ARENA_JOIN(&n->turn, span_of(id, sizeof(id)), box, config ? kv_value(config) : SPAN(""));
}

enum err secrets_unwrap_backup_key(struct node *n, struct span wrapped, struct span shares,
                                   uint8_t key[CIPHER_KEY], char *why)
{
    struct secret_seal config;
    struct span id, box;
    if (!span_take(&wrapped, CIPHER_ID, &id) || !span_take(&wrapped, SECRET_WRAPPED_BYTES, &box))
        return ERR_CORRUPT;
    enum err e = wrapped.len ? secret_seal_read(wrapped, &config) : ERR_OK;
    if (e == ERR_OK && !seal_find_key(n, id.data))
        e = obtain_seal_key(n, wrapped.len ? &config : NULL, shares, why);
    if (e != ERR_OK)
        return e;
    const uint8_t *by = seal_find_key(n, id.data);
    return by ? seal_unwrap_key(n, by, backup_aad(n), box, key) : ERR_CORRUPT;
}

/* ---- decrypting ---- */

void secrets_verify_records_under_prefix(struct node *n, struct span prefix,
                                         secrets_verifier *verify,
                                         struct secrets_verify_counts *counts)
{
    struct kv_page page = { 0 };
    struct buf from;
    buf_open(&from, &n->alloc);
    buf_span(&from, prefix);
    while (!page.over) {
        enum err e = kv_page(n->machine.kv, buf_all(&from), kv_prefix_end(prefix, &n->apply),
                             kv_revision(n->machine.kv), PAGE_KEYS, &n->apply, &page);
        CHECK(e == ERR_OK);
        for (size_t i = 0; i < page.n; i++) {
            struct span key = kv_key(page.items[i]);
            if (!verify(n, span_from(key, prefix.len), kv_value(page.items[i]), &counts->opened))
                counts->on_failure(counts, key);
            arena_reset(&n->turn);
        }
        buf_reset(&from);
        buf_span(&from, page.next);
        arena_reset(&n->apply);
    }
    buf_close(&from);
}

static bool verify_key(struct node *n, enum secret_purpose purpose, struct span name,
                       const struct secret_key *k)
{
    uint8_t root[CIPHER_KEY], key[CIPHER_KEY];
    struct buf material;
    buf_open(&material, &n->alloc);
    bool good = seal_get_root_key(n, k->by, root) == ERR_OK &&
                seal_unwrap_key(n, root, seal_build_aad(n, purpose, name, SPAN_NONE, k->number),
                                k->box, key) == ERR_OK;
    if (good && k->material.len)
        good = cipher_open(key, seal_build_aad(n, SECRET_OF_MATERIAL, name, SPAN_NONE, k->number),
                           k->material, &material);
    buf_close_wiped(&material);
    cipher_wipe(root, sizeof(root));
    cipher_wipe(key, sizeof(key));
    return good;
}

/* Decrypts the keys of a ring, including the saved copies of keys that are no longer in it
 * (core/secret/keyring.h). */
static bool verify_ring(struct node *n, const char *prefix, enum secret_purpose purpose,
                        struct span name, struct span value, size_t *opened)
{
    struct secret_keys current;
    if (secret_keys_read(value, &n->turn, &current) != ERR_OK)
        return false;
    struct archived_keyrings kept =
        key_archive_read_keyrings(n, ARENA_JOIN(&n->turn, span_text(prefix), name));
    for (size_t i = 0; i <= kept.n; i++) {
        const struct secret_keys *keys = i < kept.n ? &kept.items[i] : &current;
        for (size_t k = 0; k < keys->n; k++, ++*opened)
            if (!verify_key(n, purpose, name, &keys->items[k]))
                return false;
    }
    return true;
}

static bool verify_namespace(struct node *n, struct span name, struct span value, size_t *opened)
{
    return verify_ring(n, SECRET_SEAL "/", SECRET_OF_NAMESPACE, name, value, opened);
}

static bool verify_transit(struct node *n, struct span name, struct span value, size_t *opened)
{
    return verify_ring(n, SECRET_TRANSIT, SECRET_OF_TRANSIT, name, value, opened);
}

static bool verify_lockbox(struct node *n, struct span name, struct span value, size_t *opened)
{
    return verify_ring(n, SECRET_MESH, SECRET_OF_MESH, name, value, opened);
}

/* Decrypts a secret's versions, skipping those that are also in the secret `known`, which may be
 * NULL. */
static bool verify_new_versions(struct node *n, struct span name, struct span value,
                                struct secret *known, size_t *opened)
{
    struct secret s;
    const uint8_t *slash = name.len ? memchr(name.data, '/', name.len) : NULL;
    if (!slash || secret_read(value, &s) != ERR_OK)
        return false;
    size_t len = (size_t)(slash - name.data);
    struct secret_ask a = { .name_space = span_of(name.data, len),
                            .path = span_from(name, len + 1) };
    for (size_t i = 0; i < s.n; i++) {
        struct span data;
        const struct secret_version *same = known ? secret_find(known, s.versions[i].number) : NULL;
        if (s.versions[i].destroyed || (same && span_equal(same->wrapped, s.versions[i].wrapped)))
            continue;
        if (secrets_decrypt_version(n, &a, &s.versions[i], &data) != ERR_OK)
            return false;
        cipher_wipe((void *)(uintptr_t)data.data, data.len);
        ++*opened;
    }
    return true;
}

static bool verify_secret(struct node *n, struct span name, struct span value, size_t *opened)
{
    return verify_new_versions(n, name, value, NULL, opened);
}

void secrets_verify_key_rings(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, SPAN(SECRET_SEAL "/"), verify_namespace, counts);
    secrets_verify_records_under_prefix(n, SPAN(SECRET_MESH), verify_lockbox, counts);
}

void secrets_verify_secret_versions(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, SPAN(SECRET_ROOT), verify_secret, counts);
}

void secrets_verify_transit_keys(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, SPAN(SECRET_TRANSIT), verify_transit, counts);
}

/* ---- checking that a record can be decrypted before it is written ---- */

static bool can_decrypt_ring(struct node *n, enum secret_purpose purpose, struct span name,
                             struct span value)
{
    struct secret_keys keys;
    /* Accept a key ring only if the root keys are already stored at SECRET_SEAL; a copy of them in
     * the key archive is not enough. The order matters, because SECRET_SEAL cannot be created once
     * any key ring exists. If the ring were stored first, the root keys could never be stored. */
    bool good = secrets_store_get(n, SPAN(SECRET_SEAL)) &&
                secret_keys_read(value, &n->turn, &keys) == ERR_OK;
    for (size_t i = 0; good && i < keys.n; i++)
        good = verify_key(n, purpose, name, &keys.items[i]);
    return good;
}

bool secrets_can_decrypt_record(struct node *n, struct span key, struct span value)
{
    if (span_starts(key, SPAN(SECRET_SEAL "/")))
        return can_decrypt_ring(n, SECRET_OF_NAMESPACE, span_from(key, strlen(SECRET_SEAL "/")),
                                value);
    if (span_starts(key, SPAN(SECRET_TRANSIT)))
        return can_decrypt_ring(n, SECRET_OF_TRANSIT, span_from(key, strlen(SECRET_TRANSIT)),
                                value);
    if (span_starts(key, SPAN(SECRET_MESH)))
        return can_decrypt_ring(n, SECRET_OF_MESH, span_from(key, strlen(SECRET_MESH)), value);
    if (!span_starts(key, SPAN(SECRET_ROOT)))
        return true;
    const struct kv_version *v = secrets_store_get(n, key);
    struct secret current;
    size_t opened = 0;
    bool exists = v && secret_read(kv_value(v), &current) == ERR_OK;
    return verify_new_versions(n, span_from(key, strlen(SECRET_ROOT)), value,
                               exists ? &current : NULL, &opened);
}
