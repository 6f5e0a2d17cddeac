/* The operations of the transit engine: encrypt, decrypt, rewrap, sign, verify and HMAC.
 *
 * Each item of a request is first prepared with the key material that it needs. The computation
 * uses no other state, so for asymmetric keys it runs on a worker thread. */
#include "base/number.h"
#include "base/text.h"
#include "node/replication/replication.h"
#include "node/vault/key.h"

/* One version of the key, prepared for one item. */
struct key_use {
    int64_t version;
    const struct crypto_key_type *type;
    struct key_use *next; /* another key with this version, written by another home region */
    struct span key, associated;
    struct span unbound;   /* associated data as used by members before cluster version 8 */
    struct span nonce_key; /* set for convergent encryption */
};

struct item {
    const char *error, *reference;
    struct key_use reads, writes; /* keys for the caller's input and for the output */
    struct span input;            /* the plaintext or message */
    struct span proof;            /* the ciphertext, signature or HMAC that the caller supplied */
    bool by_hmac;
};

/* The key version that the last item used. Most batches use one, so they decrypt it once. */
struct opened_version {
    const struct vault_key *key;
    int64_t version;
    struct vault_key_material material;
};

struct operation {
    enum vault_op op;
    const struct crypto_key_type *type;
    struct crypto_options options;
    struct item *items;
    size_t n;
    struct vault_archived_versions kept; /* valid only while the items are prepared */
    struct opened_version *opened;
    struct crypto_pair pair; /* the key pair that the last item used */
};

static bool is_cipher(enum vault_op op)
{
    return op <= VAULT_TRANSIT_DATAKEY;
}

/* ---- computation ---- */

static const struct crypto_pair *pair_of(struct operation *b, const struct key_use *u)
{
    return crypto_pair_load(&b->pair, u->type, u->key);
}

static const char *encrypt_item(struct operation *b, const struct key_use *u, struct span plain,
                                struct buf *out)
{
    struct buf nonce;
    if (b->type->family == CRYPTO_RSA)
        return crypto_rsa_oaep_encrypt_or_decrypt(pair_of(b, u), true, plain, out)
                   ? NULL
                   : "message too long for RSA key size";
    buf_open(&nonce, out->alloc);
    if (u->nonce_key.len)
        crypto_hmac("SHA256", u->nonce_key, plain, &nonce);
    /* GCM must never use one nonce with different associated data, so the nonce depends on that
     * data too. */
    if (nonce.len && u->associated.len) {
        crypto_digest("SHA256", u->associated, &nonce);
        crypto_derive_key(u->nonce_key, buf_all(&nonce), nonce.data, CRYPTO_NONCE);
    }
    crypto_aead_encrypt(b->type, u->key.data, nonce.data, u->associated, plain, out);
    buf_close(&nonce);
    return NULL;
}

static const char *decrypt_with(struct operation *b, const struct key_use *u,
                                struct span ciphertext, struct buf *out)
{
    if (u->type->family == CRYPTO_RSA)
        return crypto_rsa_oaep_encrypt_or_decrypt(pair_of(b, u), false, ciphertext, out)
                   ? NULL
                   : "failed to RSA decrypt the ciphertext";
    if (ciphertext.len < CRYPTO_NONCE)
        return "invalid ciphertext length";
    return crypto_aead_decrypt(u->type, u->key.data, u->associated, ciphertext, out) ||
                   (u->unbound.len &&
                    crypto_aead_decrypt(u->type, u->key.data, u->unbound, ciphertext, out))
               ? NULL
               : "cipher: message authentication failed";
}

static const char *decrypt_item(struct operation *b, const struct item *it, struct buf *out)
{
    const char *error = decrypt_with(b, &it->reads, it->proof, out);
    for (const struct key_use *u = it->reads.next; u && error; u = u->next)
        if (!decrypt_with(b, u, it->proof, out))
            error = NULL;
    return error;
}

static bool verify_item(struct operation *b, const struct item *it, struct buf *scratch)
{
    bool valid = false;
    for (const struct key_use *u = &it->reads; u && !valid; u = u->next) {
        buf_reset(scratch);
        if (it->by_hmac)
            crypto_hmac(b->options.digest, u->key, it->input, scratch);
        valid = it->by_hmac ? crypto_equal(buf_all(scratch), it->proof)
                            : crypto_verify(pair_of(b, u), &b->options, it->input, it->proof);
    }
    return valid;
}

static const char *compute_item(struct operation *b, const struct item *it, struct buf *scratch,
                                struct buf *out)
{
    const char *error = NULL;
    if (b->op == VAULT_TRANSIT_DECRYPT)
        return decrypt_item(b, it, out);
    if (b->op == VAULT_TRANSIT_REWRAP && (error = decrypt_item(b, it, scratch)))
        return error;
    if (is_cipher(b->op))
        return encrypt_item(b, &it->writes, it->reads.version ? buf_all(scratch) : it->input, out);
    if (b->op == VAULT_TRANSIT_SIGN)
        return crypto_sign(pair_of(b, &it->writes), &b->options, it->input, out)
                   ? NULL
                   : "the input or the salt length does not fit the hash algorithm and the key";
    if (b->op == VAULT_TRANSIT_HMAC)
        crypto_hmac(b->options.digest, it->writes.key, it->input, out);
    else
        buf_u8(out, verify_item(b, it, scratch));
    return NULL;
}

/* Computes all items and appends each result to out with a length prefix. */
static void compute(void *arguments, struct buf *out)
{
    struct operation *b = arguments;
    struct buf one, scratch;
    buf_open(&one, out->alloc);
    buf_open(&scratch, out->alloc);
    for (struct item *it = b->items; it < b->items + b->n; it++) {
        buf_reset(&one);
        buf_reset(&scratch);
        it->error = it->error ? it->error : compute_item(b, it, &scratch, &one);
        buf_sized(out, buf_all(&one));
    }
    crypto_pair_close(&b->pair);
    buf_close(&one);
    buf_close(&scratch);
}

/* ---- preparation: each function returns NULL, or the item's error ---- */

static const char *derive(struct vault_work *w, const struct vault_key *k, struct span context,
                          struct key_use *u)
{
    size_t bytes = k->type->family == CRYPTO_AEAD ? k->type->bytes : CRYPTO_SEED;
    if (!jsonr_get_bool(k->settings, "derived")) {
        if (context.len && !w->out.warnings)
            vault_warn(w, "The context has no effect, because this key is not a derived one.");
        return NULL;
    }
    if (!context.len)
        return "missing 'context' for key derivation; the key was created using a derived key, "
               "which "
               "means additional, per-request information must be included in order to perform "
               "operations with the key";
    if (context.len > CRYPTO_CONTEXT_MAX)
        return "a context has at most 1024 bytes";
    uint8_t *derived = arena_alloc(w->arena, bytes + VAULT_HMAC_KEY);
    crypto_derive_key(u->key, context, derived, bytes + VAULT_HMAC_KEY);
    u->key = span_of(derived, bytes);
    if (jsonr_get_bool(k->settings, "convergent_encryption"))
        u->nonce_key = span_of(derived + bytes, VAULT_HMAC_KEY);
    return NULL;
}

/* Ciphertexts from before cluster version 8 are not bound to associated data, and must decrypt. */
static void bind_old_version(struct vault_work *w, const struct vault_key *k, struct key_use *u)
{
    if (u->associated.len && !w->out.warnings)
        vault_warn(w, "Ciphertexts from before cluster level 8 are not bound to associated_data. "
                      "Rotate this key after the upgrade.");
    u->unbound = seal_build_aad(w->node, SECRET_OF_CIPHERTEXT, k->ring.name, SPAN_NONE, u->version);
    u->associated =
        seal_build_aad(w->node, SECRET_OF_CIPHERTEXT, k->ring.name, u->associated, u->version);
    /* A worker thread may read them after this loop iteration. */
    u->unbound = arena_copy(w->arena, u->unbound);
    u->associated = arena_copy(w->arena, u->associated);
}

static const char *open_version(struct vault_work *w, const struct vault_key *k, int64_t version,
                                struct opened_version *o)
{
    if (o->key == k && o->version == version)
        return NULL;
    const char *why = vault_key_decrypt_material(w, k, version, &o->material);
    o->key = why ? NULL : k;
    o->version = version;
    return why;
}

static const char *prepare_use(struct vault_work *w, const struct vault_key *k,
                               const struct operation *b, json_t *in, bool by_hmac,
                               struct key_use *u)
{
    struct span context;
    const char *why = open_version(w, k, u->version, b->opened);
    struct vault_key_material m = b->opened->material;
    if (why || (why = vault_decode_base64(w, jsonr_get_string(in, "context"), &context)) ||
        (why = vault_decode_base64(w, jsonr_get_string(in, "associated_data"), &u->associated)))
        return why;
    if (u->associated.len && k->type->family != CRYPTO_AEAD)
        return "associated_data needs an AES or ChaCha20 key";
    u->type = k->type;
    u->key = by_hmac ? m.hmac : m.key;
    if (m.bound && k->type->family == CRYPTO_AEAD)
        bind_old_version(w, k, u);
    return by_hmac ? NULL : derive(w, k, context, u);
}

static const char *check_supported(struct vault_work *w, const struct operation *b,
                                   const struct crypto_key_type *type, json_t *in, bool by_hmac)
{
    enum crypto_family family = type->family;
    if (is_cipher(b->op))
        return family == CRYPTO_AEAD || family == CRYPTO_RSA
                   ? NULL
                   : VAULT_TEXT(w, "message encryption not supported for key type %s", type->name);
    if (by_hmac && jsonr_get_string(in, "signature")[0])
        return "provide one of 'signature' or 'hmac'";
    if (!b->options.digest && (by_hmac || !b->options.prehashed || !b->options.pkcs1))
        return "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15";
    if (!by_hmac && family == CRYPTO_ED25519 && b->options.prehashed)
        return "prehashed is not offered here for ed25519";
    return by_hmac || family >= CRYPTO_ED25519
               ? NULL
               : VAULT_TEXT(w, "key type %s does not support signing", type->name);
}

/* Prepares every key that has the item's version: k, and those that other home regions wrote. */
static const char *prepare_reads(struct vault_work *w, const struct vault_key *k,
                                 const struct operation *b, json_t *in, struct item *it)
{
    int64_t version = it->reads.version;
    bool sealed = false;
    const char *why = check_supported(w, b, k->type, in, it->by_hmac);
    why = why ? why : prepare_use(w, k, b, in, it->by_hmac, &it->reads);
    for (size_t i = 0; i < b->kept.n; i++) {
        const struct vault_key *kept = &b->kept.items[i];
        struct key_use u = { .version = version };
        if (check_supported(w, b, kept->type, in, it->by_hmac))
            continue;
        enum err e = vault_key_check_version_is_available(w, kept, version);
        sealed = sealed || e == ERR_SEALED;
        if (e != ERR_OK || prepare_use(w, kept, b, in, it->by_hmac, &u))
            continue;
        if (why) {
            it->reads = u;
            why = NULL;
        } else {
            u.next = it->reads.next;
            it->reads.next = ARENA_NEW(w->arena, struct key_use);
            *it->reads.next = u;
        }
    }
    if (why && sealed)
        vault_check_err(w, ERR_SEALED);
    return why;
}

/* True if a key that another home region wrote has a type that supports the operation. */
static bool kept_key_supports(struct vault_work *w, const struct operation *b, json_t *in,
                              bool by_hmac)
{
    for (size_t i = 0; i < b->kept.n; i++)
        if (!check_supported(w, b, b->kept.items[i].type, in, by_hmac))
            return true;
    return false;
}

static int64_t newest_version(const struct vault_key *k, const struct operation *b)
{
    int64_t newest = k->latest;
    for (size_t i = 0; i < b->kept.n; i++)
        if (b->kept.items[i].latest > newest)
            newest = b->kept.items[i].latest;
    return newest;
}

/* Parses a ciphertext, signature or HMAC of the form "vault:v3:base64". */
static const char *prepare_proof(struct vault_work *w, const struct vault_key *k,
                                 const struct operation *b, json_t *in, struct item *it)
{
    const char *field = is_cipher(w->route->op) ? "ciphertext" : it->by_hmac ? "hmac" : "signature";
    struct span text = span_text(jsonr_get_string(in, field));
    struct buf decoded;
    if (!text.len)
        return is_cipher(w->route->op) ? "missing ciphertext to decrypt"
                                       : "missing 'signature' or 'hmac' to verify";
    if (!span_starts(text, SPAN("vault:v")))
        return VAULT_TEXT(w, "invalid %s: no prefix", field);
    text = span_from(text, strlen("vault:v"));
    if (!number_read(span_cut(&text, ':'), &it->reads.version))
        return VAULT_TEXT(w, "invalid %s: version number could not be decoded", field);
    if (it->reads.version > newest_version(k, b))
        return VAULT_TEXT(w, "invalid %s: version is too new", field);
    if (it->reads.version < k->oldest)
        return "ciphertext or signature version is disallowed by policy (too old)";
    /* Strip a file's trailing newline. */
    while (text.len && memchr("\r\n", text.data[text.len - 1], 2))
        text.len--;
    buf_open(&decoded, w->arena->alloc);
    bool good = base64_decode_standard_or_url(text, &decoded);
    it->proof = vault_move_buf_to_arena(w->arena, &decoded);
    return good ? prepare_reads(w, k, b, in, it)
                : VAULT_TEXT(w, "invalid %s: could not decode base64", field);
}

static const char *prepare_input(struct vault_work *w, json_t *in, struct item *it)
{
    enum vault_op op = w->route->op;
    const char *field = is_cipher(op) ? "plaintext" : "input";
    int64_t bits = vault_has_field(in, "bits") ? jsonr_get_integer(in, "bits") : 256;
    if (op == VAULT_TRANSIT_DECRYPT || op == VAULT_TRANSIT_REWRAP)
        return NULL;
    if (op != VAULT_TRANSIT_DATAKEY)
        return vault_has_field(in, field)
                   ? vault_decode_base64(w, jsonr_get_string(in, field), &it->input)
               : is_cipher(op) ? "missing plaintext to encrypt"
                               : "missing input";
    if (bits != 128 && bits != 256 && bits != 512)
        return "invalid bit length";
    it->input = vault_random_bytes(w, (size_t)bits / 8);
    return NULL;
}

static const char *prepare(struct vault_work *w, const struct vault_key *k,
                           const struct operation *b, json_t *in, struct item *it)
{
    bool only_reads = b->op == VAULT_TRANSIT_DECRYPT || b->op == VAULT_TRANSIT_VERIFY;
    int64_t version = jsonr_get_integer(in, "key_version");
    it->reference = VAULT_TEXT(w, "%s", jsonr_get_string(in, "reference"));
    it->by_hmac = b->op == VAULT_TRANSIT_HMAC ||
                  (b->op == VAULT_TRANSIT_VERIFY && jsonr_get_string(in, "hmac")[0]);
    const char *why = check_supported(w, b, b->type, in, it->by_hmac);
    if (!why || (only_reads && kept_key_supports(w, b, in, it->by_hmac)))
        why = prepare_input(w, in, it);
    if (!why && (only_reads || b->op == VAULT_TRANSIT_REWRAP))
        why = prepare_proof(w, k, b, in, it);
    if (why || only_reads)
        return why;
    if (version > newest_version(k, b))
        return "requested version for encryption is higher than the latest key version";
    if (!version && k->latest < vault_key_min_encryption_version(k))
        return VAULT_KEY_RETIRED;
    if (version && version < vault_key_min_encryption_version(k))
        return "requested version for encryption is less than the minimum encryption key version";
    it->writes.version = version ? version : k->latest;
    return prepare_use(w, k, b, in, it->by_hmac, &it->writes);
}

/* ---- requests ---- */

static bool read_options(struct vault_work *w, struct crypto_options *o)
{
    const char *hash = w->names.more[0] ? w->names.more : jsonr_get_string(w->in, "hash_algorithm");
    const char *salt = vault_lowercase(VAULT_TEXT(w, "%s", jsonr_get_string(w->in, "salt_length")));
    int64_t bytes =
        !strcmp(salt, "hash") || !strcmp(salt, "-1") ? CRYPTO_SALT_HASH : CRYPTO_SALT_AUTO;
    if (!bytes && salt[0] && strcmp(salt, "auto") != 0 &&
        (!number_read(span_text(salt), &bytes) || bytes > 512))
        return VAULT_BAD(w, "salt_length is auto, hash or a number of bytes");
    *o = (struct crypto_options){ crypto_get_openssl_digest_name(hash[0] ? hash : "sha2-256"),
                                  jsonr_get_bool(w->in, "prehashed"),
                                  vault_field_equals(w->in, "signature_algorithm", "pkcs1v15"),
                                  vault_field_equals(w->in, "marshaling_algorithm", "jws"),
                                  (int)bytes };
    return o->digest || !strcmp(hash, "none") || VAULT_BAD(w, "unsupported algorithm %.100s", hash);
}

static const char *item_fields(enum vault_op op)
{
    if (is_cipher(op))
        return "plaintext:s ciphertext:s context:s associated_data:s key_version:i reference:s";
    if (op == VAULT_TRANSIT_VERIFY)
        return "input:s context:s signature:s hmac:s key_version:i reference:s";
    return "input:s context:s key_version:i reference:s";
}

/* Returns the items of batch_input, or the request itself as the only item. */
static json_t *read_items(struct vault_work *w)
{
    json_t *given = json_object_get(w->in, "batch_input"),
           *items = vault_autorelease(w, json_array());
    const char *why = NULL, *fields = item_fields(w->route->op);
    if (!given)
        json_array_append(items, w->in);
    else if (!json_array_size(given) || json_array_size(given) > VAULT_BATCH_MAX)
        vault_fail(w, 400,
                   json_array_size(given) ? "batch_input has at most 1000 items"
                                          : "missing batch input to process");
    else if (jsonr_get_string(w->in, "associated_data")[0])
        vault_fail(w, 400, "with batch_input, associated_data belongs into each item");
    for (size_t i = 0; w->err == ERR_OK && i < json_array_size(given); i++) {
        json_t *item = vault_validate_and_convert_param_types(fields, json_array_get(given, i),
                                                              w->arena, &why);
        if (!vault_has_field(item, "key_version"))
            json_object_set(item, "key_version", json_object_get(w->in, "key_version"));
        if (json_array_append_new(items, item) != 0)
            vault_fail(w, 400, VAULT_TEXT(w, "batch_input.%s", why));
    }
    return w->err == ERR_OK ? items : NULL;
}

/* Loads the key. Encrypting with a missing key creates the key, as a derived key if the request has
 * a context. */
static bool load_or_create_key(struct vault_work *w, json_t *first, struct vault_key *k)
{
    enum vault_op op = w->route->op;
    if (!vault_key_load(w, w->key, k))
        return false;
    if (k->latest)
        return op == VAULT_TRANSIT_DECRYPT || op == VAULT_TRANSIT_VERIFY ||
               vault_key_rotate_if_due(w, k);
    if (op != VAULT_TRANSIT_ENCRYPT)
        return VAULT_FAIL(w, w->mount.record ? 400 : 404, "%s key not found",
                          is_cipher(op) ? "encryption" : "signing");
    json_object_set_new(w->in, "derived", json_boolean(jsonr_get_string(first, "context")[0]));
    return vault_key_init_settings(w, k, w->in) &&
           (k->type->family == CRYPTO_AEAD ||
            VAULT_BAD(w, "key type %s not supported for this operation", k->type->name)) &&
           vault_key_rotate(w, k) && vault_write_and_rerun(w, NULL);
}

/* Limits the key versions per batch, because each version may cost a write and another pass over
 * the batch. */
static bool versions_fit(struct vault_work *w, const struct operation *b)
{
    enum { BATCH_VERSIONS_MAX = 16 };
    int64_t seen[BATCH_VERSIONS_MAX];
    size_t n = 0;
    for (const struct item *it = b->items; it < b->items + b->n && is_cipher(b->op); it++) {
        size_t at = 0;
        while (at < n && seen[at] != it->writes.version)
            at++;
        if (at < n || !it->writes.version)
            continue;
        if (n == BATCH_VERSIONS_MAX)
            return VAULT_BAD(w, "batch_input encrypts with more than %d key versions: split it",
                             BATCH_VERSIONS_MAX);
        seen[n++] = it->writes.version;
    }
    return true;
}

/* Counts the batch's encryptions against the key's usage limit. Reserves them for all items first,
 * which may need writes and reruns of the handler, and only then consumes them. */
static bool count_encryptions(struct vault_work *w, const struct vault_key *k,
                              const struct operation *b)
{
    for (int takes = 0; takes < 2 && is_cipher(b->op); takes++)
        for (const struct item *it = b->items; it < b->items + b->n; it++)
            if (!it->error && it->writes.version &&
                !vault_key_reserve_encryption_quota(w, k, it->writes.version,
                                                    takes ? 1 : (int64_t)b->n, takes))
                return false;
    return true;
}

static json_t *item_result(struct vault_work *w, const struct operation *b, const struct item *it,
                           struct span result)
{
    json_t *out = json_object();
    if (it->error)
        vault_set_string(out, "error", it->error);
    if (b->op == VAULT_TRANSIT_VERIFY)
        json_object_set_new(out, "valid", json_boolean(result.len && result.data[0]));
    if (b->op == VAULT_TRANSIT_DECRYPT || strcmp(w->names.word, "plaintext") == 0)
        vault_set_string(
            out, "plaintext",
            vault_encode_base64(w, b->op == VAULT_TRANSIT_DECRYPT ? result : it->input, false));
    if (it->error || !it->writes.version)
        return out;
    vault_set_string(out,
                     is_cipher(b->op) ? "ciphertext"
                     : it->by_hmac    ? "hmac"
                                      : "signature",
                     VAULT_TEXT(w, "vault:v%lld:%s", (long long)it->writes.version,
                                vault_encode_base64(w, result, b->options.flat)));
    if (!it->by_hmac)
        vault_set_number(out, "key_version", it->writes.version);
    return out;
}

static void audit(struct vault_work *w, const struct operation *b, size_t failed)
{
    static const char *const names[] = { "key", "texts" };
    struct span values[] = { span_text(w->key + strlen(SECRET_TRANSIT)),
                             span_text(VAULT_TEXT(w, "%zu", b->n)) };
    w->node->metrics.vault_transit += b->n - failed;
    if (b->op == VAULT_TRANSIT_DECRYPT)
        audit_event(w->call, "transit_decrypt", names, values, 2, failed ? ERR_CIPHERTEXT : ERR_OK);
    if (b->op == VAULT_TRANSIT_DATAKEY)
        audit_event(w->call, "transit_datakey", names, values, 1,
                    failed ? ERR_BAD_REQUEST : ERR_OK);
    if (b->op == VAULT_TRANSIT_SIGN)
        audit_event(w->call, "transit_sign", names, values, 2, failed ? ERR_BAD_REQUEST : ERR_OK);
}

static bool respond_results(struct vault_work *w, const struct operation *b, struct span results)
{
    int64_t partial = jsonr_get_integer(w->in, "partial_failure_response_code");
    bool batched = vault_has_field(w->in, "batch_input");
    json_t *all = vault_autorelease(w, json_array());
    size_t failed = 0;
    for (const struct item *it = b->items; it < b->items + b->n; it++) {
        struct span result;
        CHECK(span_sized(&results, SIZE_MAX, &result));
        json_t *one = item_result(w, b, it, result);
        if (batched)
            vault_set_string(one, "reference", it->reference);
        json_array_append_new(all, one);
        failed += it->error != NULL;
    }
    audit(w, b, failed);
    if (!batched)
        return failed ? VAULT_BAD(w, "%s", b->items->error)
                      : vault_respond_data(w, json_incref(json_array_get(all, 0)));
    if (partial && (partial < 200 || partial > 599 || partial == 204 || partial == 304))
        return VAULT_BAD(
            w, "partial_failure_response_code is a status from 200 to 599 that has a body");
    if (failed && is_cipher(b->op))
        w->out.status = partial && failed < b->n ? (int)partial : 400;
    return vault_respond_data(w, json_pack("{sO}", "batch_results", all));
}

static bool has_asymmetric_key(const struct operation *b)
{
    bool found = b->type->family >= CRYPTO_ED25519;
    for (size_t i = 0; i < b->kept.n; i++)
        found = found || b->kept.items[i].type->family >= CRYPTO_ED25519;
    return found;
}

static bool names_a_version(json_t *items)
{
    for (size_t i = 0; i < json_array_size(items); i++)
        if (jsonr_get_integer(json_array_get(items, i), "key_version"))
            return true;
    return false;
}

/* An inactive cluster may have key versions that no active region has. It only decrypts and
 * verifies, because nobody else could read its output. */
static bool require_active_region(struct vault_work *w)
{
    enum vault_op op = w->route->op;
    const char *why = region_explain_unusable_keys(w->node);
    return !why || op == VAULT_TRANSIT_DECRYPT || op == VAULT_TRANSIT_VERIFY ||
           VAULT_FAIL(w, 503,
                      "%s, so it only decrypts and verifies: use another cluster, or see confman "
                      "region status here",
                      why);
}

bool vault_handle_transit_request(struct vault_work *w)
{
    struct vault_key k;
    struct buf results;
    if (w->state)
        return respond_results(w, w->state, w->job_result);
    struct operation *b = ARENA_NEW(w->arena, struct operation);
    json_t *items = read_items(w);
    if (!items || !read_options(w, &b->options) || !require_active_region(w) ||
        !load_or_create_key(w, json_array_get(items, 0), &k))
        return false;
    b->op = w->route->op;
    b->type = k.type;
    b->opened = ARENA_NEW(w->arena, struct opened_version);
    b->kept = vault_key_load_archived_versions(w, &k);
    b->n = json_array_size(items);
    if (b->kept.n && names_a_version(items))
        vault_key_add_archived(w, &k, VAULT_DISCLOSE_PUBLIC);
    b->items = ARENA_ARRAY(w->arena, struct item, b->n);
    for (size_t i = 0; i < b->n; i++)
        b->items[i].error = prepare(w, &k, b, json_array_get(items, i), &b->items[i]);
    if (w->err != ERR_OK || !versions_fit(w, b) || !count_encryptions(w, &k, b))
        return false;
    if (has_asymmetric_key(b))
        return vault_run_on_worker(w, VAULT_LANE_CRYPTO, compute, w->state = b);
    buf_open(&results, w->arena->alloc);
    compute(b, &results);
    return respond_results(w, b, vault_move_buf_to_arena(w->arena, &results));
}
