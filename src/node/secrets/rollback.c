/* Reads the old version that a rollback copies, from the store or from a backup. */
#include "node/secrets/secret_int.h"
#include "core/config/restore/secret_change.h"

enum { RECORDS_SEARCHED = 1000 };

#define IS_DESTROYED "the version to restore is destroyed"

static void wipe(struct span s)
{
    cipher_wipe((void *)(uintptr_t)s.data, s.len);
}

/* Gets the root key with this ID from the store, or else from the backup. */
static enum err open_root_key(struct node *n, struct span root_keys, const uint8_t *id,
                              uint8_t root[CIPHER_KEY])
{
    struct secret_keys keys;
    if (secret_keys_read(root_keys, &n->turn, &keys) != ERR_OK)
        keys.n = 0;
    for (const struct secret_key *k = keys.items; keys.n && k < keys.items + keys.n; k++) {
        const uint8_t *by = seal_find_key(n, k->by);
        struct span aad = seal_build_aad(n, SECRET_OF_ROOT, SPAN_NONE, SPAN_NONE, k->number);
        if (by && seal_unwrap_key(n, by, aad, k->box, root) == ERR_OK && key_has_id(root, id))
            return ERR_OK;
    }
    return seal_get_root_key(n, id, root);
}

/* A rotation deletes the namespace's older keys, so a backup brings its own. Each box is bound to
 * its namespace, path and version, so a forged backup cannot open any other secret. */
static enum err decrypt_from_backup(struct node *n, const struct secret_ask *a,
                                    const struct secret_writes *backup,
                                    const struct secret_version *v, struct span *data)
{
    uint8_t root[CIPHER_KEY], outer[CIPHER_KEY], inner[CIPHER_KEY];
    struct secret_keys keys;
    const struct secret_key *k = NULL;
    enum err e = secret_keys_read(backup->namespace_keys, &n->turn, &keys);
    for (size_t i = 0; e == ERR_OK && i < keys.n; i++)
        k = keys.items[i].number == v->key ? &keys.items[i] : k;
    e = k ? open_root_key(n, backup->root_keys, k->by, root) : ERR_CORRUPT;
    if (e == ERR_OK)
        e = seal_unwrap_key(
            n, root, seal_build_aad(n, SECRET_OF_NAMESPACE, a->name_space, SPAN_NONE, v->key),
            k->box, outer);
    if (e == ERR_OK)
        e = seal_unwrap_key(
            n, outer, seal_build_aad(n, SECRET_OF_DATA_KEY, a->name_space, a->path, v->number),
            v->wrapped, inner);
    if (e == ERR_OK)
        e = secrets_open_data(n, a, v, inner, data);
    cipher_wipe(root, sizeof(root));
    cipher_wipe(outer, sizeof(outer));
    cipher_wipe(inner, sizeof(inner));
    return e == ERR_OK ? e : secrets_decrypt_version(n, a, v, data);
}

static bool has_data(struct node *n, const struct secret_ask *a, const struct secret_version *v,
                     struct span data)
{
    struct span stored = SPAN_NONE;
    bool same = v && !v->destroyed && secrets_decrypt_version(n, a, v, &stored) == ERR_OK &&
                span_equal(stored, data);
    wipe(stored);
    return same;
}

/* A backup's version that the record has dropped may have been destroyed before that. Only the
 * history of the record can tell. */
static const char *why_not_from_backup(struct node *n, const struct secret_ask *a,
                                       const struct secret *s, const struct secret_version *old)
{
    const struct kv_version *records[RECORDS_SEARCHED];
    struct secret past;
    size_t count = kv_versions(n->machine.kv, secret_store_key(a->name_space, a->path, &n->turn), 0,
                               records, RECORDS_SEARCHED);
    for (size_t i = 0; i < count; i++) {
        if (records[i]->tombstone || secret_read(kv_value(records[i]), &past) != ERR_OK)
            continue;
        const struct secret_version *last = secret_find(&past, old->number);
        if (last && (last->destroyed || last->created_ms == old->created_ms))
            return last->destroyed ? IS_DESTROYED : NULL;
    }
    return s->n && old->number < s->versions[0].number
               ? "the version to restore may have been destroyed; if not, remove the secret first"
               : NULL;
}

const char *secrets_why_not_restored(struct node *n, const struct secret_ask *a, struct secret *s,
                                     const struct secret_version *old)
{
    const struct secret_version *kept = secret_find(s, old->number);
    if (secrets_is_rotated(n, a))
        return "a rotation manages its password";
    if (old->destroyed || (kept && kept->destroyed))
        return IS_DESTROYED;
    if (kept && kept->created_ms == old->created_ms)
        return NULL;
    return old->sealed.len ? why_not_from_backup(n, a, s, old)
                           : "the version to restore is no longer kept";
}

enum err secrets_read_old_version(struct call *call, struct secret_restore *r)
{
    struct node *n = call->node;
    const struct secret_ask *a = r->ask;
    const struct secret_version *kept = secret_find(r->secret, r->old->number);
    const struct secret_version *newest = secret_find(r->secret, 0);
    struct secret_access undelete = { SECRET_UNDELETE,
                                      .key = secret_store_key(a->name_space, a->path, &n->turn) };
    enum err e = ERR_OK;
    kept = kept && kept->created_ms == r->old->created_ms ? kept : NULL;
    r->data = SPAN_NONE;
    if (kept == newest && secrets_is_readable(n, newest))
        return ERR_OK;
    if (kept && !secrets_is_readable(n, kept) && call_policy_denies(n, r->user, &undelete))
        e = ERR_PERMISSION_DENIED;
    if (e == ERR_OK && r->settings->reason_required && !a->reason.len)
        e = ERR_REASON_REQUIRED;
    if (e == ERR_OK)
        e = kept ? secrets_decrypt_version(n, a, kept, &r->data)
                 : decrypt_from_backup(n, a, r->backup, r->old, &r->data);
    audit_log_secret_read(call, a, r->old->number, e);
    if (e == ERR_OK)
        e = audit_flush(n);
    if (e != ERR_OK || (secrets_is_readable(n, newest) && has_data(n, a, newest, r->data))) {
        wipe(r->data);
        r->data = SPAN_NONE;
    }
    return e;
}

/* A rollback is stored as an ordinary version. So if the secret has returned to earlier fields, the
 * previous version may be the mistake that was rolled back. */
static bool has_gone_back(struct node *n, const struct secret_ask *a, struct secret *s)
{
    const struct secret_version *newest = secret_find(s, 0);
    struct span data = SPAN_NONE;
    bool found = false;
    if (!secrets_is_readable(n, newest) || secrets_decrypt_version(n, a, newest, &data) != ERR_OK)
        return false;
    for (size_t i = 0; i + 2 < s->n && !found; i++)
        found = has_data(n, a, &s->versions[i], data);
    wipe(data);
    return found;
}

enum err secrets_find_rollback_version(struct node *n, const struct secret_ask *a, struct secret *s,
                                       const struct secret_version **out, const char **why)
{
    *out = a->restores ? secret_find(s, a->restores) : s->n > 1 ? &s->versions[s->n - 2] : NULL;
    *why = NULL;
    if (!*out) {
        *why = arena_format(&n->turn, "secret %.*s has no %s; see confman secret versions",
                            SPAN_ARG(a->path), a->restores ? "such version" : "previous version");
        return ERR_SECRET_NOT_FOUND;
    }
    const char *obstacle = secrets_why_not_restored(n, a, s, *out);
    bool rotated = secrets_is_rotated(n, a);
    if (obstacle) {
        *why = arena_format(&n->turn, "secret %.*s cannot be rolled back, because %s; %s",
                            SPAN_ARG(a->path), obstacle,
                            rotated ? "change other fields with confman secret patch"
                                    : "choose another from confman secret versions");
        return rotated ? ERR_DATABASE_CONFLICT : ERR_SECRET_NOT_FOUND;
    }
    if (!a->restores && !secrets_is_readable(n, secret_find(s, 0))) {
        *why = arena_format(&n->turn,
                            "the newest version of secret %.*s is deleted, so name the one to "
                            "restore; see confman secret versions",
                            SPAN_ARG(a->path));
        return ERR_SECRET_NOT_FOUND;
    }
    if (a->restores || !has_gone_back(n, a, s))
        return ERR_OK;
    *why = arena_format(&n->turn,
                        "secret %.*s has already gone back to an earlier version, so the previous "
                        "one may be a bad one; name a version from confman secret versions",
                        SPAN_ARG(a->path));
    return ERR_ROLLED_BACK;
}
