/* Migrates between seal types and rewraps the seal key. Each change is one conditional transaction
 * that replaces both the seal configuration and the root keys it protects, so the two always match,
 * even after a crash. */
#include "base/text.h"
#include "node/secrets/secret_int.h"
#include "api/rest/secret/secret.h"

/* The root keys are checked too, because seal_commit_change may write as the node. */
enum err seal_authorize_change(struct call *call)
{
    enum err e =
        call_authorize(call, call_acl_resource_for_key(CALL_PUT, SPAN(SECRET_SEAL_CONFIG)));
    return e == ERR_OK
               ? call_authorize(call, call_acl_resource_for_key(CALL_PUT, SPAN(SECRET_SEAL)))
               : e;
}

static enum err migrate_to_file(struct call *call, const char **detail)
{
    struct node *n = call->node;
    uint8_t key[CIPHER_KEY], id[CIPHER_ID];
    char why[CIPHER_WHY_MAX];
    struct txn t = { .arena = &n->turn };
    *detail = "start the members with seal-key-file first, all with the same";
    if (!n->params.seal_key_file[0])
        return ERR_SEAL_KIND;
    enum err e = cipher_key_file(n->params.seal_key_file, key, why);
    if (e != ERR_OK) {
        *detail = arena_text(&call->arena, span_text(why));
        return ERR_SEAL_KIND;
    }
    *detail = NULL;
    e = seal_authorize_change(call);
    if (e == ERR_OK)
        e = seal_put_root_keys(n, &t, key);
    cipher_id(key, id);
    cipher_wipe(key, sizeof(key));
    if (e != ERR_OK)
        return e;
    seal_add_replicated_config_to_txn(n, &t, id, SPAN_NONE);
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL_CONFIG));
    txn_delete(&t, SPAN(SECRET_SEAL_CONFIG), SPAN_NONE);
    seal_commit_change(call, &t);
    return ERR_OK;
}

enum err seal_migrate(struct call *call, const struct secret_ask *a, uint8_t made[CIPHER_KEY],
                      const char **detail)
{
    if (a->to_file)
        return migrate_to_file(call, detail);
    enum secret_seal_type type = a->to_kms ? SECRET_SEAL_KMS : SECRET_SEAL_TRANSIT;
    if (!seal_type_is_configured(&call->node->params, type)) {
        *detail = a->to_kms ? "start the members with " KMS_SETTINGS " first"
                            : "start the members with seal-transit-address, seal-transit-key and "
                              "seal-transit-token-file first";
        return ERR_SEAL_KIND;
    }
    enum err e = seal_authorize_change(call);
    if (e != ERR_OK)
        return e;
    cipher_random(made, CIPHER_KEY);
    return transit_encrypt_seal_key(call, type, made);
}

enum err seal_rewrap(struct call *call, const char **detail)
{
    struct node *n = call->node;
    const struct seal *s = seal_of(n);
    struct secret_seal config;
    enum err e = seal_read_config(n, &config);
    if (e == ERR_NOT_FOUND || (e == ERR_OK && config.type == SECRET_SEAL_SHAMIR)) {
        *detail = "the seal is not a transit's: confman seal migrate transit makes it one";
        return ERR_SEAL_KIND;
    }
    if (e == ERR_OK && !seal_type_is_configured(&n->params, config.type)) {
        *detail = config.type == SECRET_SEAL_KMS ? "start this member with " KMS_SETTINGS
                                                 : "start this member with seal-transit-address";
        return ERR_SEAL_KIND;
    }
    if (e == ERR_OK)
        e = seal_authorize_change(call);
    for (size_t i = 0; e == ERR_OK && i < s->n_keys; i++)
        if (memcmp(s->ids[i], config.id, CIPHER_ID) == 0)
            return transit_encrypt_seal_key(call, config.type, s->keys[i]);
    return e != ERR_OK ? e : ERR_SEALED;
}

static void put_config(struct node *n, struct txn *t, const struct seal_job *j,
                       bool has_recovery_key)
{
    struct secret_seal config = { .type = j->type,
                                  .has_recovery_key = has_recovery_key,
                                  .sealed = span_text(j->sealed) };
    cipher_id(j->key, config.id);
    seal_put_config(n, t, &config);
}

/* Writes the seal configuration. A rewrap keeps the seal key; a migration brings a new key and also
 * re-encrypts the root keys with it. */
static enum err put_seal(struct call *call, const struct seal_job *j)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    struct secret_seal config = { .has_recovery_key = call->rest->secret->recovery_key };
    uint8_t id[CIPHER_ID];
    enum err e = seal_authorize_change(call); /* again, after the wait for the external server */
    if (e != ERR_OK)
        return e;
    if (call->rest->secret->verb == SECRET_MIGRATE) {
        if (!seal_regions_are_ready(n, SECRET_MIGRATE))
            return ERR_SEAL_MOVED;
        e = seal_put_root_keys(n, &t, j->key);
        if (e != ERR_OK)
            return e;
    } else {
        cipher_id(j->key, id);
        if (seal_read_config(n, &config) != ERR_OK || config.type != j->type ||
            memcmp(config.id, id, CIPHER_ID) != 0)
            return ERR_SEAL_MOVED;
    }
    put_config(n, &t, j, config.has_recovery_key);
    seal_commit_change(call, &t);
    return ERR_OK;
}

void seal_on_key_encrypted(struct call *call, struct seal_job *j)
{
    if (!call)
        return;
    j->call = NULL;
    call_pop_work_item(call, &j->work);
    enum err e = j->err == ERR_OK ? put_seal(call, j) : ERR_TRANSIT;
    if (e != ERR_OK)
        secrets_refuse(call, e, e == ERR_TRANSIT ? j->why : NULL);
}

/* Switches this node to the new seal key. The other members obtain the key on their own.
 *
 * A recovery key is a copy of the seal key, so it works wherever a key file does. Like shares, it
 * is revealed only when the key is created: no request can obtain the key of an existing seal. */
void seal_on_migrated(struct node *n, const struct secret_ask *a, uint8_t made[CIPHER_KEY],
                      struct secret_answer *out)
{
    seal_wipe_keys(n);
    if (a->to_file ? !seal_load_key_file(n) : seal_install_key(n, made) != ERR_OK)
        slog(SLOG_WARN, "another seal was made at once", "to=%s", a->to_file ? "file" : "transit");
    seal_get_status(n, out);
    if (a->recovery_key) {
        struct span *text = ARENA_ARRAY(&n->turn, struct span, 1);
        char *hex = arena_alloc(&n->turn, (size_t)2 * CIPHER_KEY);
        hex_encode(span_of(made, CIPHER_KEY), hex);
        *text = span_of(hex, (size_t)2 * CIPHER_KEY);
        out->names = text;
        out->n_names = 1;
    }
    cipher_wipe(made, CIPHER_KEY);
}

void seal_create_first(struct node *n, const struct seal_job *j)
{
    struct txn t = { .arena = &n->turn };
    if (secrets_store_get(n, SPAN(SECRET_SEAL_CONFIG)) || secrets_store_get(n, SPAN(SECRET_SEAL)))
        return;
    enum err e = seal_put_root_keys(n, &t, j->key);
    if (e == ERR_OK) {
        put_config(n, &t, j, false);
        e = replica_propose_txn(n, &t);
    }
    if (e == ERR_OK)
        replica_log_on_commit(n, SLOG_INFO,
                              j->type == SECRET_SEAL_KMS ? "a seal is made, by the KMS"
                                                         : "a seal is made, by the transit",
                              "error=%s", slog_quote(err_text(e)));
    else
        slog(SLOG_WARN, "cannot create the seal", "error=%s", slog_quote(err_text(e)));
}
