/* Creates, lists, revokes and verifies join tokens. Only the hash of a token's secret is stored. */
#include "io/cipher/cipher.h"
#include "node/enroll/enroll_int.h"

/* Hashes a join token's secret into `hash`. Returns the token's ID, which is the start of that hash
 * in hexadecimal. */
static struct span hash_secret(struct span secret, uint8_t hash[CIPHER_HASH], struct arena *arena)
{
    char *digits = arena_zero(arena, ENROLL_ID_DIGITS + 1);
    cipher_hash(secret, hash);
    hex_encode(span_of(hash, ENROLL_ID_DIGITS / 2), digits);
    return span_of(digits, ENROLL_ID_DIGITS);
}

/* The fingerprints of the CAs that the cluster trusts. `previous` is empty outside a rotation. */
struct trusted_cas {
    struct span current, previous;
};

static struct trusted_cas read_trusted_cas(struct enroll_call *c)
{
    struct trusted_cas cas = { 0 };
    struct enroll_ca ca;
    if (enroll_read_ca(c->node, &ca) != ERR_OK)
        return cas;
    cas.current = x509_fingerprint(ca.certificate, &c->arena);
    if (ca.previous.len)
        cas.previous = x509_fingerprint(ca.previous, &c->arena);
    return cas;
}

/* True if the join token's CA is no longer trusted, or the cluster was restored since the token was
 * created. A restore revokes all tokens, because they may have been used or revoked after the
 * backup.
 *
 * Both the token and its stored record `t` have the CA's fingerprint. This uses the stored one,
 * because a caller can alter the token. */
static bool is_revoked(const struct node *n, struct trusted_cas cas,
                       const struct enroll_stored_token *t)
{
    bool trusted = t->ca_fingerprint.len && (span_equal(t->ca_fingerprint, cas.current) ||
                                             span_equal(t->ca_fingerprint, cas.previous));
    return !trusted || t->cluster != n->header.cluster_id;
}

enum err enroll_verify_join_token(struct enroll_call *c, struct enroll_stored_token *out)
{
    struct node *n = c->node;
    struct enroll_token token;
    uint8_t hash[CIPHER_HASH];
    if (!enroll_parse_join_token(c->args->token, &c->arena, &token))
        return enroll_refuse(c, ERR_JOIN_TOKEN, "the join token is mistyped or incomplete");
    c->token_id = hash_secret(token.secret, hash, &c->arena);
    const struct kv_version *v =
        kv_get(n->machine.kv, enroll_build_store_key(n, KEYS_CLUSTER_TOKEN, c->token_id), 0);
    if (!v || !enroll_decode_stored_join_token(kv_value(v), out) || out->kind > ENROLL_REGION ||
        !span_equal(out->hash, span_of(hash, sizeof(hash))))
        return enroll_refuse(c, ERR_JOIN_TOKEN,
                             "the join token is unknown or was revoked; get a new one with "
                             "confman join-token create");
    if (is_revoked(n, read_trusted_cas(c), out))
        return enroll_refuse(c, ERR_JOIN_TOKEN,
                             "the join token was revoked by a CA rotation or a recovery of the "
                             "cluster; get a new one with confman join-token create");
    if (enroll_now_s(n) >= out->until_s)
        return enroll_refuse(c, ERR_JOIN_TOKEN,
                             "the join token has expired; get a new one with confman join-token "
                             "create");
    return ERR_OK;
}

static void write_token(struct enroll_call *c, struct span id, const struct enroll_stored_token *t,
                        bool revoked)
{
    const char *state = t->used >= t->uses                    ? "used"
                        : enroll_now_s(c->node) >= t->until_s ? "expired"
                        : revoked                             ? "revoked"
                                                              : "valid";
    jsonw_put_text(&c->w, "id", id);
    jsonw_put_string(&c->w, "state", state);
    jsonw_put_number(&c->w, "uses", t->uses);
    jsonw_put_number(&c->w, "used", t->used);
    jsonw_put_time(&c->w, "expires_at", t->until_s * 1000);
    jsonw_put_text_if_set(&c->w, "region", t->region);
    jsonw_put_text_if_set(&c->w, "created_by", t->creator);
}

enum err enroll_list_join_tokens(struct enroll_call *c)
{
    struct kv_range_result found = enroll_list_kv_entries_with_prefix(c->node, KEYS_CLUSTER_TOKEN);
    struct trusted_cas cas = read_trusted_cas(c);
    struct enroll_stored_token t;
    struct enroll_pending_join a;
    jsonw_put_array(&c->w, "tokens");
    for (size_t i = 0; i < found.n; i++) {
        if (!enroll_decode_stored_join_token(kv_value(found.items[i]), &t))
            continue;
        jsonw_object(&c->w);
        write_token(c, span_from(kv_key(found.items[i]), keys_prefix(KEYS_CLUSTER_TOKEN).len), &t,
                    is_revoked(c->node, cas, &t));
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
    found = enroll_list_kv_entries_with_prefix(c->node, KEYS_CLUSTER_JOIN);
    jsonw_put_array(&c->w, "unstarted");
    for (size_t i = 0; i < found.n; i++) {
        if (!enroll_decode_unexpired_pending_join(c->node, found.items[i], &a))
            continue;
        jsonw_object(&c->w);
        jsonw_put_text(&c->w, "name", a.name);
        jsonw_put_text(&c->w, "peer", enroll_get_pending_join_peer_address(found.items[i]));
        jsonw_put_text_if_set(&c->w, "region", a.region);
        jsonw_put_text(&c->w, "token_id", a.token_id);
        jsonw_put_time(&c->w, "expires_at", a.until_s * 1000);
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
    return ERR_OK;
}

/* ---- creating ---- */

static void add_endpoint(struct buf *list, size_t *count, struct span urls)
{
    const uint8_t *comma = urls.len ? memchr(urls.data, ',', urls.len) : NULL;
    if (!span_starts(urls, SPAN("https://")) || *count == ENROLL_ENDPOINTS_MAX)
        return;
    if ((*count)++)
        buf_u8(list, ',');
    buf_put(list, urls.data, comma ? (size_t)(comma - urls.data) : urls.len);
}

/* Returns the client URLs of this member, followed by those of the members that it can reach. */
static struct span list_endpoints(struct node *n, struct arena *arena)
{
    const struct cluster *cluster = replica_members(n);
    struct buf list;
    size_t count = 0;
    buf_open(&list, arena->alloc);
    add_endpoint(&list, &count, span_text(replica_client_url(n)));
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (m->id != n->header.member_id && peers_connected(n, m->id))
            add_endpoint(&list, &count, m->info.client_url);
    return arena_take(arena, &list);
}

static void delete_if_unchanged(struct txn *t, const struct kv_version *v)
{
    txn_require_mod_revision(t, kv_key(v), v->mod_revision);
    txn_delete(t, kv_key(v), SPAN_NONE);
}

/* Adds operations to `t` that delete obsolete pending joins, and join tokens that expired more
 * than ENROLL_PENDING_JOIN_TTL_S ago. Returns the number of tokens that remain. This runs whenever
 * a token is created, so no background cleanup is needed. */
static size_t delete_old_records(struct node *n, struct txn *t)
{
    struct kv_range_result tokens = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_TOKEN);
    struct kv_range_result pending_joins = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_JOIN);
    struct enroll_stored_token token;
    struct enroll_pending_join a;
    if (!replica_clock_is_trusted(n))
        return tokens.n;
    for (size_t i = 0; i < tokens.n && t->n_ops < TXN_MAX / 2; i++)
        if (enroll_decode_stored_join_token(kv_value(tokens.items[i]), &token) &&
            enroll_now_s(n) > token.until_s + ENROLL_PENDING_JOIN_TTL_S)
            delete_if_unchanged(t, tokens.items[i]);
    size_t remaining = tokens.n - t->n_ops;
    for (size_t i = 0; i < pending_joins.n && t->n_ops < TXN_MAX - 1; i++)
        if (!enroll_decode_unexpired_pending_join(n, pending_joins.items[i], &a) &&
            !enroll_decode_pending_region_join(pending_joins.items[i], &a))
            delete_if_unchanged(t, pending_joins.items[i]);
    return remaining;
}

enum err enroll_create_join_token(struct enroll_call *c)
{
    struct node *n = c->node;
    struct txn t = { .arena = &n->turn };
    struct enroll_ca ca;
    struct buf b;
    uint8_t *secret = arena_alloc(&c->arena, ENROLL_SECRET_BYTES);
    uint8_t pin[ENROLL_PIN_BYTES], hash[CIPHER_HASH];
    enum err e = enroll_read_ca(n, &ca);
    if (e == ERR_OK && c->args->region.len)
        e = enroll_check_region_token(c);
    if (e != ERR_OK)
        return e;
    struct span fingerprint = x509_fingerprint(ca.certificate, &c->arena);
    if (fingerprint.len != 2 * sizeof(pin) || !hex_decode(fingerprint, pin))
        return ERR_CORRUPT;
    struct enroll_token token = { c->args->region.len ? ENROLL_REGION : ENROLL_MEMBER,
                                  span_of(secret, ENROLL_SECRET_BYTES), span_of(pin, sizeof(pin)),
                                  list_endpoints(n, &c->arena) };
    if (!token.endpoints.len)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "no member has an https:// address in --advertise-client");
    if (delete_old_records(n, &t) >= ENROLL_TOKENS_MAX)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE, "there are %d join tokens; revoke some",
                             ENROLL_TOKENS_MAX);
    cipher_random(secret, ENROLL_SECRET_BYTES);
    struct span id = hash_secret(token.secret, hash, &c->arena);
    struct span key = enroll_build_store_key(n, KEYS_CLUSTER_TOKEN, id);
    struct enroll_stored_token stored = {
        .kind = token.kind,
        .hash = span_of(hash, sizeof(hash)),
        .creator = c->request.user,
        .cluster = n->header.cluster_id,
        .region = c->args->region,
        .founder = c->args->this_region,
        .ca_fingerprint = fingerprint,
        .uses = c->args->uses ? c->args->uses : 1,
        .until_s = enroll_now_s(n) + (c->args->ttl_s ? c->args->ttl_s : ENROLL_TOKEN_TTL_S),
    };
    buf_open(&b, &n->alloc);
    enroll_encode_stored_join_token(&stored, &b);
    txn_require_mod_revision(&t, key, 0);
    txn_put(&t, key, &b);
    jsonw_put_text(&c->w, "token", enroll_format_join_token(&token, &c->arena));
    write_token(c, id, &stored, false);
    return enroll_commit_and_respond(c, &t);
}

/* Revokes the record that allows a machine or region to join. A machine's record is deleted. A
 * region's record is only marked as expired, because the leader must first withdraw any proposal to
 * add that region. The leader then deletes the record. */
static void revoke_pending_join(struct node *n, struct txn *t, const struct kv_version *v,
                                struct enroll_pending_join a)
{
    struct buf b;
    if (!a.region.len) {
        delete_if_unchanged(t, v);
        return;
    }
    a.until_s = 0;
    buf_open(&b, &n->alloc);
    enroll_encode_pending_join(&a, &b);
    txn_require_mod_revision(t, kv_key(v), v->mod_revision);
    txn_put(t, kv_key(v), &b);
}

/* Revokes a join token. Machines that have used it but not yet started can no longer become
 * members. */
enum err enroll_revoke_join_token(struct enroll_call *c)
{
    _Static_assert((int)ENROLL_USES_MAX < (int)TXN_MAX,
                   "a token and its admissions fit a transaction");
    struct node *n = c->node;
    struct txn t = { .arena = &n->turn };
    struct kv_range_result pending_joins = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_JOIN);
    struct enroll_pending_join a;
    const struct kv_version *v =
        kv_get(n->machine.kv, enroll_build_store_key(n, KEYS_CLUSTER_TOKEN, c->args->token_id), 0);
    if (!v)
        return enroll_refuse(c, ERR_NOT_FOUND, "there is no join token with this ID");
    delete_if_unchanged(&t, v);
    for (size_t i = 0; i < pending_joins.n && t.n_ops < TXN_MAX; i++)
        if (enroll_decode_pending_join(kv_value(pending_joins.items[i]), &a) &&
            span_equal(a.token_id, c->args->token_id))
            revoke_pending_join(n, &t, pending_joins.items[i], a);
    jsonw_put_text(&c->w, "id", c->args->token_id);
    jsonw_put_number(&c->w, "withdrawn", (int64_t)t.n_ops - 1);
    return enroll_commit_and_respond(c, &t);
}
