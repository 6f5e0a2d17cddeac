/* Makes all regions use the seal of the home region.
 *
 * The root keys are replicated, together with the id of the seal key that encrypts them. The
 * configuration of each seal is replicated too, in a store key that is named after the seal key's
 * id. Configurations of different seals therefore do not overwrite each other. If two regions write
 * the root keys concurrently, the winning keys can still be decrypted, whichever write wins.
 *
 * If a region has its own configuration for the same seal key, it uses that instead of the
 * replicated one, because the region may use a different KMS.
 *
 * If the old and the new home both change the seal, the new home's is kept, and the other becomes a
 * conflict. A sealed leader still merges key rings, because it only copies encrypted keys. After a
 * split, a member that still has its former seal key in memory saves it in the store, encrypted
 * with the current one, unless the current seal is a key file. */
#include "base/text.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/secrets/secret_int.h"

enum { SPREAD_POLL_MS = 100, SPREAD_POLLS_MAX = 50 };

static struct span shared_config_key(struct node *n, const uint8_t *id)
{
    char hex[2 * CIPHER_ID];
    hex_encode(span_of(id, CIPHER_ID), hex);
    return ARENA_JOIN(&n->turn, SPAN(KEYRING_SEALS), span_of(hex, sizeof(hex)));
}

/* Returns the id of the seal key that encrypts the root keys, or NULL if there are none. */
static const uint8_t *current_seal_id(struct node *n)
{
    struct secret_keys roots;
    if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK || !roots.n)
        return NULL;
    return roots.items[roots.n - 1].by;
}

static bool describes(const struct kv_version *v, const uint8_t *id)
{
    struct secret_seal config;
    return v && secret_seal_read(kv_value(v), &config) == ERR_OK &&
           memcmp(config.id, id, CIPHER_ID) == 0;
}

const struct kv_version *seal_find_config(struct node *n)
{
    const struct kv_version *own = secrets_store_get(n, SPAN(SECRET_SEAL_CONFIG));
    const uint8_t *id = current_seal_id(n);
    /* Test key_archive_count_entries last in this condition, because it is slow and this code runs
     * after every batch of writes. */
    if (!id || describes(own, id) || (!n->machine.regions && !key_archive_count_entries(n)))
        return own;
    /* `own` describes an outdated seal key: the seal was replaced, or another region's seal won a
     * conflict. Use the replicated configuration of the current seal key. A seal key from a file
     * has no configuration, so the result is then NULL. */
    const struct kv_version *shared = secrets_store_get(n, shared_config_key(n, id));
    return shared && kv_value(shared).len ? shared : NULL;
}

void seal_add_replicated_config_to_txn(struct node *n, struct txn *t, const uint8_t *id,
                                       struct span config)
{
    struct buf b;
    if (!key_archive_is_enabled(n) || !replica_is_in_config_home_region(n))
        return;
    buf_open(&b, &n->alloc);
    buf_span(&b, config);
    txn_put(t, shared_config_key(n, id), &b);
}

void seal_put_config(struct node *n, struct txn *t, const struct secret_seal *config)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    secret_seal_write(config, &b);
    seal_add_replicated_config_to_txn(n, t, config->id, buf_all(&b));
    txn_require_unchanged(t, n->machine.kv, SPAN(SECRET_SEAL_CONFIG));
    txn_put(t, SPAN(SECRET_SEAL_CONFIG), &b);
}

void seal_replicate_existing_config(struct node *n)
{
    const struct kv_version *own = secrets_store_get(n, SPAN(SECRET_SEAL_CONFIG));
    if (!own || !key_archive_is_enabled(n) || !replica_is_home_region_leader(n))
        return;
    const uint8_t *id = current_seal_id(n);
    struct txn t = { .arena = &n->turn };
    if (!id || !describes(own, id) || secrets_store_get(n, shared_config_key(n, id)))
        return;
    txn_require_mod_revision(&t, shared_config_key(n, id), 0);
    seal_add_replicated_config_to_txn(n, &t, id, kv_value(own));
    (void)!replica_propose_txn(n, &t); /* Ignore errors: the next tick tries again. */
}

/* True if this region's seal configuration `own` is not replicated, or differs from its replicated
 * copy. `own` may then hold the only encrypted copy of a seal key. */
static bool is_irreplaceable(struct node *n, const struct kv_version *own)
{
    struct secret_seal config;
    if (secret_seal_read(kv_value(own), &config) != ERR_OK)
        return true;
    const struct kv_version *copy = secrets_store_get(n, shared_config_key(n, config.id));
    return !copy || !span_equal(kv_value(copy), kv_value(own));
}

void seal_copy_shared_seal_config_to_local(struct node *n)
{
    if (!key_archive_is_enabled(n) || !replica_is_leader(n))
        return;
    const uint8_t *id = current_seal_id(n);
    const struct kv_version *own = secrets_store_get(n, SPAN(SECRET_SEAL_CONFIG));
    const struct kv_version *shared = id ? secrets_store_get(n, shared_config_key(n, id)) : NULL;
    if (!own || !shared || describes(own, id) || is_irreplaceable(n, own))
        return;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL));
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL_CONFIG));
    if (kv_value(shared).len) {
        buf_open(&b, &n->alloc);
        buf_span(&b, kv_value(shared));
        txn_put(&t, SPAN(SECRET_SEAL_CONFIG), &b);
    } else {
        txn_delete(&t, SPAN(SECRET_SEAL_CONFIG), SPAN_NONE);
    }
    (void)!replica_propose_txn(n, &t); /* Ignore errors: the next tick tries again. */
}

/* ---- when the seal may change ---- */

static bool all_regions_have(const struct node *n, struct span key)
{
    struct region_key_metadata e = region_get_key_replication_metadata(n->machine.region, key);
    uint32_t group = region_get_key_placement(n->machine.regions, key).group;
    return regions_current_table(n->machine.regions)->n_regions == 1 ||
           e.number <= version_vector_get(
                           region_get_stable_version_vector(n->machine.region, group), e.origin);
}

/* True if the seal operation `verb` may run now. Changes to the seal and to the root keys must wait
 * for each other to replicate:
 * - Changing the seal requires that all regions have the root keys.
 * - Adding a root key requires that all regions have the last change of the seal.
 * Otherwise a region that takes over as the home might be unable to decrypt a root key. */
bool seal_regions_are_ready(struct node *n, enum secret_verb verb)
{
    struct span prefix = keyring_archive_prefix(KEYRING_KEPT, SPAN(SECRET_SEAL_CONFIG), &n->turn);
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    struct kv_range_result changes;
    if (!secrets_cluster_is_federated(n))
        return true;
    if (verb != SECRET_ROTATE_ROOT)
        return all_regions_have(n, SPAN(SECRET_SEAL));
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &changes);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < changes.n; i++)
        if (!all_regions_have(n, kv_key(changes.items[i])))
            return false;
    return true;
}

bool seal_check_regions(struct call *call, unsigned *polls)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    bool rotates = a->verb == SECRET_ROTATE_ROOT;
    if (!secrets_cluster_is_federated(n) || a->verb == SECRET_REWRAP ||
        a->verb == SECRET_CONFIRM_COPY)
        return true;
    struct region_key_placement place =
        region_get_key_placement(n->machine.regions, SPAN(SECRET_SEAL));
    if (!rotates && place.may == REGION_ELSEWHERE)
        secrets_refuse(call, ERR_REGION_ELSEWHERE,
                       arena_format(&call->arena,
                                    "the seal is changed in the home region: run this command "
                                    "against a member of %.*s",
                                    SPAN_ARG(place.home)));
    else if (!rotates && !key_archive_is_enabled(n) && secrets_store_get(n, SPAN(SECRET_SEAL)))
        secrets_refuse(call, ERR_LEVEL,
                       "a region below cluster version 12 would be locked out by a new seal: "
                       "upgrade all regions first");
    else if (seal_regions_are_ready(n, a->verb))
        return true;
    else if ((*polls)++ < SPREAD_POLLS_MAX)
        call_suspend((struct call_request *)call->work, SPREAD_POLL_MS);
    else
        secrets_refuse(call, ERR_SEAL_MOVED,
                       "the last change of the seal or the root key has not reached all regions: "
                       "see confman region status, and bring back or remove a region that is away");
    return false;
}

/* ---- giving a new cluster the seal of the regions that it will join ---- */

enum err seal_export_settings(struct node *n, struct span *out, const char **detail)
{
    const struct kv_version *v = seal_find_config(n);
    struct buf b;
    if (!v) {
        *detail = "this cluster has a key file or no seal, so there is nothing to export: start "
                  "all regions with the same --seal-key-file";
        return ERR_SEAL_KIND;
    }
    buf_open(&b, &n->alloc);
    base64_encode(kv_value(v), false, &b);
    *out = arena_take(&n->turn, &b);
    return ERR_OK;
}

/* Deletes the root keys that a new cluster has generated for itself. Returns false instead if any
 * data is encrypted with them. */
static bool delete_unused_roots(struct node *n, struct txn *t)
{
    const struct span roots[] = { SPAN(SECRET_SEAL "/"), SPAN(SECRET_TRANSIT), SPAN(SECRET_MESH) };
    for (size_t i = 0; i < sizeof(roots) / sizeof(*roots); i++) {
        struct span end = kv_prefix_end(roots[i], &n->turn);
        if (kv_count(n->machine.kv, roots[i], end))
            return false;
        txn_require_mod_revision(t, roots[i], 0);
        t->compares[t->n_compares - 1].range_end = end;
    }
    txn_delete(t, SPAN(SECRET_SEAL), SPAN_NONE);
    return true;
}

/* True if the import would replace seal settings that work, in which case it is refused. An equal
 * seal ID does not make the import safe. A rewrap encrypts the seal key again and keeps the ID, so
 * the imported settings may hold an older ciphertext that the key service no longer decrypts.
 *
 * Always false on a sealed member, because the import may be what repairs its settings. */
static bool would_replace_settings_in_use(struct node *n, struct span imported)
{
    const struct kv_version *stored = secrets_store_get(n, SPAN(SECRET_SEAL_CONFIG));
    return stored && seal_is_unsealed(n) && !span_equal(kv_value(stored), imported);
}

enum err seal_import_settings(struct call *call, struct span text, const char **detail)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    struct secret_seal config;
    struct buf b;
    buf_open(&b, &n->alloc);
    bool decoded = base64_decode_standard_or_url(text, &b);
    struct span imported = arena_take(&n->turn, &b);
    if (secret_seal_read(imported, &config) != ERR_OK || !decoded) {
        *detail = "config must be the text that confman seal export prints";
        return ERR_BAD_REQUEST;
    }
    const uint8_t *id = current_seal_id(n);
    bool same = id && memcmp(id, config.id, CIPHER_ID) == 0;
    if (!same && (secrets_cluster_is_federated(n) || !delete_unused_roots(n, &t))) {
        *detail = "this cluster has encryption keys under another seal, or is a region already: "
                  "import the seal into an empty cluster, before confman region add";
        return ERR_SEAL_THERE;
    }
    if (same && would_replace_settings_in_use(n, imported)) {
        *detail = "this cluster already uses this seal with other settings, which work; the export "
                  "may be outdated. Use confman seal rewrap to update the settings";
        return ERR_SEAL_THERE;
    }
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL));
    seal_put_config(n, &t, &config);
    seal_commit_txn(call, &t, true);
    return ERR_OK;
}
