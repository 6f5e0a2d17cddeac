/* The cubbyhole engine (private storage per token) and response wrapping, which uses the same
 * storage.
 *
 * Entries are encrypted with a key derived from the token. The store holds only a hash of the
 * token, so even root cannot read the entries without knowing the token. */
#include "node/vault/vault_int.h"

enum { CUBBYHOLE_ENTRIES_MAX = 100 };

static const char *entry_key(struct vault_work *w, const struct vault_token_ref *h,
                             const char *path)
{
    return VAULT_TEXT(w, "%s%s", arena_text(w->arena, bearer_cubbyhole(h->key, w->arena)), path);
}

static struct span crypt_entry(struct vault_work *w, const struct vault_token_ref *h,
                               const char *place, struct span in, bool seals)
{
    uint8_t key[CIPHER_KEY];
    struct span secret = h->text;
    uint64_t index;
    struct buf b;
    bearer_text(h->text, &secret, &index);
    crypto_derive_key(secret, SPAN("cubbyhole"), key, sizeof(key));
    buf_open(&b, w->arena->alloc);
    if (seals)
        cipher_seal(key, span_text(place), in, &b);
    else if (!cipher_open(key, span_text(place), in, &b))
        vault_check_err(w, ERR_CORRUPT);
    cipher_wipe(key, sizeof(key));
    return vault_move_buf_to_arena(w->arena, &b);
}

static struct span read_entry(struct vault_work *w, const struct vault_token_ref *h,
                              const char *place)
{
    const struct kv_version *v = vault_store_get(w, place);
    return v || vault_fail_not_found(w) ? crypt_entry(w, h, place, kv_value(v), false) : SPAN_NONE;
}

static struct span body_of(struct vault_work *w)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    jsonr_write_lossless(w->in, &b);
    if (b.len > SECRET_DATA_MAX)
        vault_fail(w, 413, "the data can have at most 65536 bytes");
    return vault_move_buf_to_arena(w->arena, &b);
}

static bool write_entry(struct vault_work *w, const struct vault_token_ref *h, const char *place)
{
    if (!json_object_size(w->in) || !secret_path_good(span_text(w->names.name)))
        return VAULT_BAD(w, "missing path or data fields");
    if (!vault_store_get(w, place) &&
        vault_count_store_keys_with_prefix(w, entry_key(w, h, "")) >= CUBBYHOLE_ENTRIES_MAX)
        return VAULT_BAD(w, "a cubbyhole has at most %d entries", CUBBYHOLE_ENTRIES_MAX);
    /* Fail if the token has been deleted meanwhile. An entry is removed together with its token, so
     * an entry written afterwards would never be removed. */
    if (!secrets_store_get(w->node, h->key))
        return vault_check_err(w, ERR_AUTH_TOKEN);
    txn_require_unchanged(w->txn, w->node->machine.kv, h->key);
    vault_txn_put(w, place, crypt_entry(w, h, place, body_of(w), true));
    return true;
}

bool vault_handle_cubbyhole_request(struct vault_work *w)
{
    const struct vault_token_ref *h = &w->caller;
    if (!h->key.len || h->token.batch)
        return VAULT_BAD(w, "cubbyhole operations are only supported by \"service\" type tokens");
    const char *place = entry_key(w, h, w->names.name);
    if (w->request.method == VAULT_LIST)
        return vault_respond_keys(
            w,
            vault_list_key_names(w, w->names.name[0] ? VAULT_TEXT(w, "%s/", place) : place, false));
    if (w->request.method == VAULT_POST)
        return write_entry(w, h, place);
    if (w->request.method == VAULT_DEL) {
        vault_txn_delete(w, place);
        return true;
    }
    static const char *const names[] = { "path" };
    struct span path = span_text(w->names.name);
    w->out.data_text = read_entry(w, h, place);
    audit_event(w->call, "cubbyhole_read", names, &path, 1, w->err);
    return true;
}

/* ---- response wrapping ---- */

/* Ties the wrapping token `t` to a login. `creator` is the token that requested the wrapping. `t`
 * becomes invalid when either of these does:
 * - the user of `creator`;
 * - the credential with which that user logged in, unless `creator` has root access.
 *
 * `t` does not depend on `creator` itself, and stays valid if `creator` is revoked. */
static void bind_to_creator(struct vault_work *w, const struct bearer_token *creator,
                            struct bearer_token *t)
{
    if (!creator->user.len || !auth_enabled(w->node->machine.auth))
        return;
    t->user = creator->user;
    t->origin = client_token_origin(w->node, creator);
    if (vault_token_has_root_access(w, creator) || t->origin.kind == BEARER_ORIGIN_UNKNOWN)
        t->origin = (struct bearer_origin){ .kind = BEARER_ORIGIN_NONE };
}

static bool wrap(struct vault_work *w, const struct bearer_token *creator, struct span response,
                 struct span path, int64_t ttl_ms)
{
    int64_t now_ms = vault_now_ms(w);
    struct vault_token_ref h = { .token = { .display = SPAN("wrapping"),
                                            .path = path,
                                            .created_ms = now_ms,
                                            .ttl_ms = ttl_ms,
                                            .chosen = true,
                                            .wrapping = true } };
    w->request.wrap_ttl_s = 0;
    if (response.len > SECRET_RECORD_MAX)
        return VAULT_FAIL(w, 413, "a response of more than 1 MiB cannot be wrapped");
    bind_to_creator(w, creator, &h.token);
    h.token.creators = vault_encode_login_ancestor_of_token(w, creator);
    vault_token_extend(w, &h.token, 0);
    if (h.token.expires_ms <= now_ms)
        return vault_check_err(w, ERR_AUTH_TOKEN);
    ttl_ms = h.token.ttl_ms = h.token.expires_ms - now_ms;
    if (!vault_token_store(w, &h))
        return false;
    const char *place = entry_key(w, &h, "response");
    vault_txn_put(w, place, crypt_entry(w, &h, place, response, true));
    w->out.wrap_info = vault_autorelease(
        w,
        json_pack("{sososIsssoss*}", "token", vault_json_string_from_span(h.text), "accessor",
                  vault_json_string_from_span(h.token.accessor), "ttl", (json_int_t)(ttl_ms / 1000),
                  "creation_time", vault_format_time(w, now_ms), "creation_path",
                  vault_json_string_from_span(path), "wrapped_accessor", w->wrapped_accessor));
    w->node->metrics.vault_wrapped++;
    return true;
}

bool vault_wrap_response(struct vault_work *w)
{
    int64_t ttl_s = w->request.wrap_ttl_s;
    /* A wrapping token is normally tied to the login behind the caller's Vault token
     * (bind_to_creator). Skip that on a route that needs no authentication, such as a login.
     * Otherwise the wrapping token's validity would depend on an unrelated Vault token that the
     * client happened to send. */
    const struct bearer_token no_token = { 0 };
    return wrap(w, w->route->access & VAULT_OPEN ? &no_token : &w->caller.token, w->answer.body,
                span_text(w->request.path),
                (ttl_s < BEARER_TTL_DEFAULT_S ? ttl_s : BEARER_TTL_DEFAULT_S) * 1000);
}

bool vault_handle_wrap_request(struct vault_work *w)
{
    w->out.data_text = body_of(w);
    return w->request.wrap_ttl_s || VAULT_BAD(w, "endpoint requires response wrapping to be used");
}

/* Handles unwrap, rewrap and lookup of a wrapped response. The response is sent only after the
 * deletion of the wrapping token has been applied, which guarantees that it is unwrapped at most
 * once. */
bool vault_handle_unwrap_request(struct vault_work *w)
{
    struct span text = span_text(jsonr_get_string(w->in, "token"));
    struct vault_token_ref h;
    const struct bearer_token *t = &h.token;
    if (!vault_token_find(w, text.len ? text : w->caller.text, &h) || !t->wrapping)
        return VAULT_BAD(w, "wrapping token is not valid or does not exist");
    if (w->route->op == VAULT_WRAP_LOOKUP)
        return vault_respond_data(w, json_pack("{sosssI}", "creation_path",
                                               vault_json_string_from_span(t->path),
                                               "creation_time", vault_format_time(w, t->created_ms),
                                               "creation_ttl", (json_int_t)(t->ttl_ms / 1000)));
    /* Unwrapping needs no authentication, so the request may have no user yet. Choose one for the
     * audit log: use the caller's own token if it is valid, and otherwise the wrapping token. */
    if (!w->pipeline.user.len)
        vault_set_caller(w, w->caller.key.len && w->unproven == ERR_OK ? &w->caller.token : t);
    struct span response = read_entry(w, &h, entry_key(w, &h, "response"));
    vault_token_remove(w, h.key);
    if (w->route->op == VAULT_REWRAP)
        return wrap(w, t, response, t->path, t->ttl_ms);
    w->out.data_text = response;
    w->out.bare = true;
    return true;
}
