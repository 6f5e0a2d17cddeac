/* sys/import/MOUNT: imports secrets from another Vault, keeping their version numbers and
 * timestamps.
 *
 * The body is {"secrets": {PATH: metadata as Vault returns it, with "data" in each version}}. Each
 * secret is written atomically. An existing secret is replaced only if it was imported and has not
 * been changed here since, or if "overwrite" is set.
 *
 * sys/import-records remembers the same about the mounts, policies, roles and keys that `confman
 * secret import` has written through their own routes. */
#include "base/number.h"
#include "core/keys/keys.h"
#include "node/vault/vault_int.h"

/* Below the first prefix, which takes a namespace, and below the second, each imported item has the
 * fingerprint that it had after its import. The secrets' are deleted with their mount. */
#define SECRETS_IMPORT_MARK VAULT_RECORDS "data/%s/imported/"
#define IMPORT_RECORDS VAULT_RECORDS "imported/"

enum { FINGERPRINT_MAX = 64 };
enum { IMPORT_SECRETS_MAX = (TXN_MAX - 2) / 2 };

struct imported_secret {
    struct secret_ask request;
    struct secret secret;
    struct span data[SECRET_VERSIONS_MAX]; /* plaintext of each version */
};

static bool read_time(json_t *object, const char *name, int64_t *ms)
{
    *ms = 0;
    return vault_field_equals(object, name, "") ||
           (moment_read(span_text(jsonr_get_string(object, name)), ms) && *ms >= 0);
}

/* Adds one version of a Vault secret to `im`. Returns NULL or an error message. A deleted version
 * is imported as destroyed, because Vault does not return its data. */
static const char *read_version(struct vault_work *w, json_t *given, int64_t number,
                                struct imported_secret *im)
{
    struct secret_version *v = &im->secret.versions[im->secret.n];
    json_t *data = json_object_get(given, "data");
    struct buf b;
    *v = (struct secret_version){ .number = number, .destroyed = !json_is_object(data) };
    buf_open(&b, w->arena->alloc);
    if (!v->destroyed)
        jsonr_write_lossless(data, &b);
    im->data[im->secret.n] = vault_move_buf_to_arena(w->arena, &b);
    if (im->data[im->secret.n++].len > SECRET_DATA_MAX)
        return "a version has more than 65536 bytes";
    return read_time(given, "created_time", &v->created_ms) &&
                   read_time(given, "deletion_time", &v->deleted_ms)
               ? NULL
               : "a time is not in the form of RFC 3339";
}

static const char *read_secret(struct vault_work *w, json_t *given, struct imported_secret *im)
{
    static const char fields[] =
        "max_versions:i cas_required:b delete_version_after:d custom_metadata:o current_version:i";
    const char *why = NULL;
    json_t *in = vault_autorelease(
        w, vault_validate_and_convert_param_types(
               fields, vault_autorelease(w, vault_copy_record_fields_with_defaults(fields, given)),
               w->arena, &why));
    json_t *versions = json_object_get(given, "versions");
    struct secret *s = &im->secret;
    if (!in ||
        (why = vault_kv_parse_request(VAULT_METADATA, VAULT_POST, in, w->arena, &im->request)))
        return why;
    if (!secret_path_good(im->request.path))
        return "its path is too long, or has an empty part or a control character";
    secret_change(s, &im->request, 0);
    s->current = jsonr_get_integer(in, "current_version");
    if (!read_time(given, "created_time", &s->created_ms) ||
        !read_time(given, "updated_time", &s->updated_ms))
        return "a time is not in the form of RFC 3339";
    int64_t first = s->current > SECRET_VERSIONS_MAX ? s->current - SECRET_VERSIONS_MAX + 1 : 1;
    for (int64_t number = first; number <= s->current && !why; number++) {
        json_t *version = json_object_get(versions, VAULT_TEXT(w, "%lld", (long long)number));
        why = version ? read_version(w, version, number, im) : NULL;
    }
    return why || s->n == json_object_size(versions) ? why
                                                     : "only the last 100 versions can be kept";
}

/* Hashes a stored secret, leaving out the fields that change when an encryption key is rotated. The
 * encrypted data of its versions is included only if `boxes` is true. */
static const char *fingerprint(struct vault_work *w, const struct secret *s, bool boxes)
{
    struct secret copy = *s;
    uint8_t hash[BEARER_HASH];
    struct buf b;
    for (size_t i = 0; i < copy.n; i++) {
        copy.versions[i].key = 0;
        copy.versions[i].wrapped = SPAN_NONE;
        copy.versions[i].sealed.len *= boxes;
    }
    buf_open(&b, w->arena->alloc);
    secret_write(&copy, &b);
    login_hash_secret(buf_all(&b), hash);
    buf_close(&b);
    return vault_encode_hex(w, span_of(hash, BEARER_HASH / 2));
}

static bool is_same(struct vault_work *w, const struct imported_secret *im,
                    const struct secret *here)
{
    bool same = strcmp(fingerprint(w, here, false), fingerprint(w, &im->secret, false)) == 0;
    for (size_t i = 0; same && i < here->n; i++) {
        struct span data = SPAN_NONE;
        same =
            here->versions[i].destroyed ||
            (secrets_decrypt_version(w->node, &im->request, &here->versions[i], &data) == ERR_OK &&
             span_equal(data, im->data[i]));
        cipher_wipe((void *)(uintptr_t)data.data, data.len);
    }
    return same;
}

static void write_secret(struct vault_work *w, struct imported_secret *im, const char *key,
                         const char *mark)
{
    struct buf b;
    for (size_t i = 0; i < im->secret.n; i++)
        if (!im->secret.versions[i].destroyed)
            vault_check_err(w, secrets_encrypt_version(w->node, &im->request, im->data[i],
                                                       &im->secret.versions[i]));
    buf_open(&b, w->arena->alloc);
    secret_write(&im->secret, &b);
    vault_txn_put(w, key, vault_move_buf_to_arena(w->arena, &b));
    vault_txn_put(w, mark, span_text(fingerprint(w, &im->secret, true)));
}

static size_t sealed_bytes(const struct imported_secret *im)
{
    size_t bytes = 0;
    for (size_t i = 0; i < im->secret.n; i++)
        bytes += im->data[i].len + SECRET_BOX_MORE;
    return bytes;
}

static bool breaks_reference(struct vault_work *w, struct imported_secret *im)
{
    const struct secret_version *newest = secret_find(&im->secret, 0);
    bool is_live = newest && !secret_deleted(newest, vault_now_ms(w));
    return secrets_data_breaks_reference(w->node, im->request.name_space, im->request.path,
                                         is_live ? im->data[newest - im->secret.versions]
                                                 : SPAN_NONE);
}

/* Returns "created", "updated", "unchanged", or the reason why the secret cannot be imported. */
static const char *import_one(struct vault_work *w, const struct vault_mount *m, const char *path,
                              json_t *given)
{
    struct imported_secret im = { .request = { .name_space = span_text(m->store),
                                               .path = span_text(path) } };
    const char *key = VAULT_TEXT(w, SECRET_ROOT "%s/%s", m->store, path);
    const char *mark = VAULT_TEXT(w, SECRETS_IMPORT_MARK "%s", m->store, path),
               *why = read_secret(w, given, &im);
    const struct kv_version *stored = vault_store_get(w, key), *marked = vault_store_get(w, mark);
    struct secret here;
    if (why || sealed_bytes(&im) > SECRET_RECORD_MAX)
        return why ? why : "its versions have more than 1 MiB together";
    bool readable = stored && secret_read(kv_value(stored), &here) == ERR_OK;
    if (!im.secret.created_ms && im.secret.n == 1) /* KV version 1 has no timestamps */
        im.secret.created_ms = im.secret.updated_ms = im.secret.versions[0].created_ms =
            readable ? here.created_ms : vault_now_ms(w);
    if (readable && is_same(w, &im, &here))
        return "unchanged";
    if ((why = secrets_why_rotation_forbids(w->node, span_text(key))))
        return why;
    bool untouched = readable && marked && span_is(kv_value(marked), fingerprint(w, &here, true));
    if ((stored || marked) && !untouched && !jsonr_get_bool(w->in, "overwrite"))
        return "it was written or removed in confman; --overwrite replaces it";
    if (breaks_reference(w, &im))
        return "a config refers to it, or to a field that Vault's copy lacks; change the config";
    if (!jsonr_get_bool(w->in, "dry_run"))
        write_secret(w, &im, key, mark);
    return stored ? "updated" : "created";
}

static bool ensure_namespace_key(struct vault_work *w, const struct vault_mount *m)
{
    struct key_ring ring = ring_of_namespace(w->node, span_text(m->store));
    if (!vault_ensure_root_key(w))
        return false;
    txn_require_unchanged(w->txn, w->node->machine.kv, ring.at);
    if (secrets_store_get(w->node, ring.at))
        return true;
    struct span mount_key = arena_format_span(w->arena, MOUNT_RECORDS "%s/", m->path);
    w->waits = vault_check_err(w, ring_add_key(w->call, &ring, true, mount_key));
    return vault_write_and_rerun(w, NULL);
}

bool vault_handle_secrets_import_request(struct vault_work *w)
{
    json_t *secrets = json_object_get(w->in, "secrets"), *given;
    bool dry = jsonr_get_bool(w->in, "dry_run");
    struct vault_mount m;
    const char *path, *why;
    if (!vault_autorelease(w, vault_validate_and_convert_param_types(
                                  "secrets:o dry_run:a overwrite:a", w->in, w->arena, &why)))
        return VAULT_BAD(w, "%s", why);
    if (!dry && !vault_is_empty_value(json_object_get(w->in, "dry_run")))
        return VAULT_BAD(w, "dry_run must be true or false");
    if (vault_mount_find(w, w->names.name, &m)[0] ||
        (m.engine != VAULT_ENGINE_KV1 && m.engine != VAULT_ENGINE_KV2))
        /* There is no KV mount at this path. A dry run accepts that, because it skips the earlier
         * step that would have created the mount. */
        m.store = "";
    if ((!m.store[0] && !dry) || json_object_size(secrets) > IMPORT_SECRETS_MAX)
        return VAULT_BAD(w, "an import requires a key-value mount, and can have at most %d secrets",
                         IMPORT_SECRETS_MAX);
    if (!seal_is_unsealed(w->node))
        return vault_check_err(w, ERR_SEALED);
    if (!dry && !ensure_namespace_key(w, &m))
        return false;
    vault_respond_data(w, json_object());
    json_object_foreach(secrets, path, given)
    {
        vault_set_string(w->out.data, path, import_one(w, &m, path, given));
    }
    return true;
}

/* ---- records of the other imported items ---- */

void vault_record_disabled_mount(struct vault_work *w, const struct vault_mount *m)
{
    const char *key = VAULT_TEXT(w, IMPORT_RECORDS "sys/%s%s",
                                 mount_is_auth_path(m->path) ? "" : "mounts/", m->path);
    if (vault_store_get(w, key) ||
        vault_count_store_keys_with_prefix(w, VAULT_TEXT(w, SECRETS_IMPORT_MARK, m->store)))
        vault_txn_put(w, key, SPAN(VAULT_IMPORT_DELETED));
}

/* A deleted policy is listed even if no import has recorded it. */
static bool list_records(struct vault_work *w)
{
    json_t *paths = vault_list_key_names(w, IMPORT_RECORDS, true);
    json_t *policies = vault_list_key_names(w, KEYS_DELETED_POLICIES, true);
    vault_respond_data(w, json_object());
    for (size_t i = 0; i < json_array_size(policies); i++)
        vault_set_string(
            w->out.data,
            VAULT_TEXT(w, "sys/policies/acl/%s", vault_get_string_from_array(policies, i)),
            VAULT_IMPORT_DELETED);
    for (size_t i = 0; i < json_array_size(paths); i++) {
        const char *path = vault_get_string_from_array(paths, i);
        const struct kv_version *v = vault_store_get(w, VAULT_TEXT(w, IMPORT_RECORDS "%s", path));
        if (v)
            json_object_set_new(w->out.data, path, vault_json_string_from_span(kv_value(v)));
    }
    return true;
}

bool vault_handle_import_records_request(struct vault_work *w)
{
    if (w->request.method == VAULT_GET)
        return list_records(w);
    const char *path = jsonr_get_string(w->in, "path");
    struct span fingerprint = span_text(jsonr_get_string(w->in, "fingerprint"));
    if (!secret_path_good(span_text(path)) || !fingerprint.len || fingerprint.len > FINGERPRINT_MAX)
        return VAULT_BAD(w, "a record needs the item's path, and a fingerprint of 1 to %d bytes",
                         FINGERPRINT_MAX);
    vault_txn_put(w, VAULT_TEXT(w, IMPORT_RECORDS "%s", path), fingerprint);
    return true;
}
