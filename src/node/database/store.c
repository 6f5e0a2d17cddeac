/* Reads the records of databases and rotations, and encrypts their passwords. */
#include "core/machine/restored.h"
#include "node/database/database_int.h"
#include "base/copy_mark.h"
#include "node/call/call.h"
#include "node/replication/replication.h"

enum { PASSWORD_LENGTH = 32 };

bool database_load(struct node *n, struct span name, struct database_record *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, database_record_key(name, &n->turn), 0);
    return v && database_record_read(kv_value(v), out);
}

bool rotation_load(struct node *n, struct span name, struct rotation *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, rotation_record_key(name, &n->turn), 0);
    return v && rotation_read(kv_value(v), out);
}

struct kv_range_result database_list_keys(struct node *n, struct span prefix)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found;
}

/* Passwords share the key ring of the certificate authorities, which no API exposes. */
bool database_ensure_key(struct call *call, enum err *e)
{
    return secrets_ensure_ca_wrapping_key(call, e);
}

static struct span associated_data(struct node *n, struct span database)
{
    return seal_build_aad(n, SECRET_OF_MESH, SPAN("database"), database, 0);
}

enum err database_encrypt(struct node *n, struct span database, struct span password,
                          struct span *out)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    enum err e = secrets_encrypt_ca_key(n, associated_data(n, database), password, &b);
    *out = arena_take(&n->turn, &b);
    return e;
}

enum err database_decrypt(struct node *n, struct span database, struct span ciphertext,
                          struct span *out)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    enum err e = secrets_decrypt_ca_key(n, associated_data(n, database), ciphertext, &b);
    *out = arena_copy(&n->turn, buf_all(&b));
    buf_close_wiped(&b);
    return e;
}

/* The password needs no escaping in a URL. Its fixed part satisfies the usual complexity rules, and
 * the rest has 168 random bits. */
struct span database_make_password(struct node *n)
{
    static const char alphabet[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    static const uint8_t fixed[] = { 'A', '1', 'a', '-' };
    uint8_t *text = arena_alloc(&n->turn, PASSWORD_LENGTH);
    cipher_random(text, PASSWORD_LENGTH);
    for (size_t i = 0; i < PASSWORD_LENGTH; i++)
        text[i] = i < sizeof(fixed) ? fixed[i] : (uint8_t)alphabet[text[i] % 64];
    return span_of(text, PASSWORD_LENGTH);
}

enum err database_encrypt_new_password(struct node *n, struct span database, struct span *out)
{
    struct span password = database_make_password(n);
    enum err e = database_encrypt(n, database, password, out);
    cipher_wipe((void *)(uintptr_t)password.data, password.len);
    return e;
}

static bool can_decrypt(struct node *n, struct span database, struct span ciphertext,
                        size_t *opened)
{
    struct span password;
    if (!ciphertext.len)
        return true;
    bool good = database_decrypt(n, database, ciphertext, &password) == ERR_OK;
    cipher_wipe((void *)(uintptr_t)password.data, password.len);
    *opened += good;
    return good;
}

static bool verify_database(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct database_record d;
    return database_record_read(value, &d) && can_decrypt(n, name, d.password, opened);
}

static bool verify_rotation(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct rotation r;
    (void)name;
    return rotation_read(value, &r) && can_decrypt(n, r.database, r.passwords[0], opened) &&
           can_decrypt(n, r.database, r.passwords[1], opened);
}

void database_verify_passwords(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, SPAN(DATABASE_RECORDS), verify_database, counts);
    secrets_verify_records_under_prefix(n, SPAN(DATABASE_ROTATIONS), verify_rotation, counts);
}

bool database_is_paused(const struct node *n, const struct database_record *d)
{
    return node_was_restored_after(n, d->resumed_ms) &&
           !machine_has_caught_up(&n->machine, n->header.cluster_id);
}

const char *database_why_inactive(struct node *n, const struct database_record *d)
{
    if (node_is_copy(n))
        return "this cluster is a test copy, which connects to no database";
    if (n->params.data_dir_is_copied)
        return COPIED_DIR ". " COPIED_DIR_ADVICE;
    if (database_is_paused(n, d))
        return arena_format(&n->turn,
                            "database %.*s is paused, because this cluster was restored from a "
                            "backup; if the original cluster is gone, run `confman database resume "
                            "%.*s`",
                            SPAN_ARG(d->name), SPAN_ARG(d->name));
    if (!replica_is_in_config_home_region(n) || region_explain_unusable_keys(n) ||
        n->subsystems.hooks->regions->may_lack_writes(n, SPAN(DATABASE_RECORDS)))
        return "only the home region connects to databases; send the request there";
    return seal_is_unsealed(n) ? NULL : "secrets are sealed on this member; unseal it first";
}
