/* Looks up, describes, renews and revokes existing tokens.
 *
 * An accessor is the first half of the hash in the token's key, so it needs no index. Tokens from
 * before cluster version 8 and tokens with a custom ID have a random accessor, which takes a scan
 * to find.
 *
 * Lowering the TTLs of a role or mount takes effect at a token's next renewal. Unlike in Vault,
 * renewing a token without a TTL succeeds and changes nothing. A child that is created while
 * revoke-orphan runs on its parent may be revoked instead of orphaned. */
#include "node/vault/vault_int.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/region/table/table.h"

enum { RANDOM_LETTERS = BEARER_RANDOM / 3 * 4, REGION_TAG_LETTERS = 8 };
enum { OLD_ACCESSOR_BYTES = RANDOM_LETTERS, SCAN_PAGE = 500 };

static struct span token_key(struct vault_work *w, struct span text)
{
    uint8_t hash[BEARER_HASH];
    uint64_t index;
    if (span_starts(text, SPAN(BEARER_PREFIX)) && !bearer_text(text, &text, &index))
        text = SPAN_NONE;
    login_hash_secret(text, hash);
    return bearer_token_key(hash, w->arena);
}

/* Loads a copy of the token, because a write may free the store's bytes. */
static bool load_token(struct vault_work *w, struct span key, struct span text,
                       struct vault_token_ref *out)
{
    struct bearer_token t;
    if (client_token_load_if_valid(w->node, key, &t) != ERR_OK)
        return false;
    *out = (struct vault_token_ref){ .key = arena_copy(w->arena, key),
                                     .text = arena_copy(w->arena, text) };
    return bearer_token_read(arena_copy(w->arena, kv_value(secrets_store_get(w->node, key))),
                             &out->token) == ERR_OK;
}

bool vault_token_find(struct vault_work *w, struct span text, struct vault_token_ref *out)
{
    return load_token(w, token_key(w, text), text, out);
}

/* One page of a scan over the stored tokens, starting at the key w->scan_from. */
struct scan {
    struct kv_page page;
    struct span key;
    size_t at;
    struct bearer_token token;
};

static struct scan scan_of(struct vault_work *w, const char *hash_prefix)
{
    const struct kv *kv = w->node->machine.kv;
    struct span prefix = span_text(VAULT_TEXT(w, BEARER_TOKENS "%s", hash_prefix));
    struct scan s = { .at = 0 };
    if (!vault_check_err(w, kv_page(kv, w->scan_from.len ? w->scan_from : prefix,
                                    kv_prefix_end(prefix, w->arena), kv_revision(kv), SCAN_PAGE,
                                    &w->node->turn, &s.page)))
        s.page = (struct kv_page){ .over = true };
    return s;
}

static bool scan_next(struct scan *s)
{
    while (s->at < s->page.n) {
        const struct kv_version *v = s->page.items[s->at++];
        s->key = kv_key(v);
        if (bearer_token_read(kv_value(v), &s->token) == ERR_OK)
            return true;
    }
    return false;
}

/* Returns true at the end of the scan. Otherwise schedules another pass for the next page. */
static bool scan_is_complete(struct vault_work *w, const struct scan *s)
{
    if (s->page.over)
        return true;
    w->scan_from = arena_copy(w->arena, s->page.next);
    return vault_yield_to_event_loop(w);
}

bool vault_accessor_find(struct vault_work *w, const char *accessor, struct vault_token_ref *out)
{
    size_t len = strlen(accessor);
    if (len != ACCESSOR_DIGITS && len != OLD_ACCESSOR_BYTES)
        return false;
    struct scan s = scan_of(w, len == ACCESSOR_DIGITS ? accessor : "");
    while (scan_next(&s))
        if (span_is(s.token.accessor, accessor))
            return load_token(w, s.key, SPAN_NONE, out);
    scan_is_complete(w, &s);
    return false;
}

bool vault_handle_accessors_request(struct vault_work *w)
{
    struct found {
        struct found *next;
        struct span accessor;
    };
    if (vault_count_store_keys_with_prefix(w, BEARER_TOKENS) > VAULT_LIST_MAX)
        return VAULT_BAD(w, "there are more than %d tokens to list", VAULT_LIST_MAX);
    struct scan s = scan_of(w, "");
    while (scan_next(&s)) {
        if (!s.token.accessor.len || client_token_load_if_valid(w->node, s.key, &s.token) != ERR_OK)
            continue;
        struct found *f = ARENA_NEW(w->arena, struct found);
        *f = (struct found){ w->state, arena_copy(w->arena, s.token.accessor) };
        w->state = f;
    }
    if (!scan_is_complete(w, &s))
        return false;
    json_t *names = vault_autorelease(w, json_array());
    size_t n = 0;
    for (const struct found *f = w->state; f; f = f->next, n++)
        json_array_append_new(names, json_null());
    for (const struct found *f = w->state; f; f = f->next) /* the list is in reverse order */
        json_array_set_new(names, --n, vault_json_string_from_span(f->accessor));
    return vault_respond_keys(w, names);
}

/* ---- writing ---- */

void vault_token_put(struct vault_work *w, struct span key, const struct bearer_token *t)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    bearer_token_write(t, &b);
    txn_require_unchanged(w->txn, w->node->machine.kv, key);
    txn_put(w->txn, key, &b);
}

void vault_token_remove(struct vault_work *w, struct span key)
{
    vault_txn_delete(w, arena_text(w->arena, key));
    vault_txn_delete_prefix(w, arena_text(w->arena, bearer_cubbyhole(key, w->arena)));
}

/* True if there is space for another token. Root is exempt from the per-owner limit, so that it can
 * still work when other owners have reached theirs. */
static bool has_room_for(struct vault_work *w, const struct bearer_token *t)
{
    int64_t places = BEARER_TOKENS_MAX - vault_count_store_keys_with_prefix(w, BEARER_TOKENS);
    if (places > 0 && (vault_token_has_root_access(w, &w->caller.token) ||
                       token_owner_is_under_quota(&w->node->state.vault->tokens, t, places)))
        return true;
    w->node->metrics.vault_tokens_full++;
    return VAULT_FAIL(w, 503, "%s: revoke some",
                      places > 0 ? "this login has too many tokens" : "there are too many tokens");
}

/* A token that a region issues has this tag after its random letters, so that other regions can
 * tell it from one of their own that has ended. A region's name would not always fit. */
static const char *region_tag(struct vault_work *w, struct span region)
{
    return VAULT_TEXT(w, "%08x", (unsigned)(hash_bytes_xxh3(region, 0) & UINT32_MAX));
}

/* Returns the region that issued the token, or NULL if that is this one or cannot be told. */
static const char *other_issuer(struct vault_work *w, struct span text)
{
    const struct region_table *t = regions_current_table(w->node->machine.regions);
    size_t at = strlen(BEARER_PREFIX) + RANDOM_LETTERS;
    uint64_t index;
    if (!t || !bearer_text(text, &text, &index) || text.len != at + REGION_TAG_LETTERS)
        return NULL;
    struct span tag = span_from(text, at);
    if (span_is(tag, region_tag(w, regions_local_name(w->node->machine.regions))))
        return NULL;
    for (size_t i = 0; i < t->n_regions; i++)
        if (span_is(tag, region_tag(w, t->regions[i].name)))
            return VAULT_TEXT(w, "the region %s", arena_text(w->arena, t->regions[i].name));
    return "another region";
}

bool vault_token_store(struct vault_work *w, struct vault_token_ref *h)
{
    struct bearer_token *t = &h->token;
    const char *random = vault_encode_base64(w, vault_random_bytes(w, BEARER_RANDOM), true);
    bool custom = h->text.len > 0;
    if (!has_room_for(w, t))
        return false;
    t->extended = true;
    if (!custom) {
        const struct regions *regions = w->node->machine.regions;
        const char *tag =
            regions_current_table(regions) ? region_tag(w, regions_local_name(regions)) : "";
        w->new_token = VAULT_TEXT(w, BEARER_PREFIX "%s%s.0", random, tag);
        h->text = span_text(w->new_token);
    }
    h->key = token_key(w, h->text);
    if (custom && secrets_store_get(w->node, h->key))
        return VAULT_BAD(w, "cannot create a token with a duplicate ID");
    if (!t->batch)
        t->accessor = custom ? span_text(random)
                             : span_of(h->key.data + strlen(BEARER_TOKENS), ACCESSOR_DIGITS);
    vault_token_put(w, h->key, t);
    return true;
}

void vault_token_extend(struct vault_work *w, struct bearer_token *t, int64_t wanted_ms)
{
    int64_t now_ms = vault_now_ms(w);
    wanted_ms = t->period_ms ? t->period_ms : wanted_ms ? wanted_ms : t->ttl_ms;
    t->expires_ms = t->max_ms ? now_ms + wanted_ms : bearer_renewed(t, wanted_ms, now_ms);
    if (t->max_ms && t->expires_ms > t->max_ms)
        t->expires_ms = t->max_ms;
    int64_t origin_ms = credential_expiry_ms(w->node, t);
    t->expires_ms = bearer_sooner(t->expires_ms, origin_ms);
    int64_t granted_s = (t->expires_ms - now_ms + 999) / 1000;
    if (granted_s < wanted_ms / 1000 && t->expires_ms == origin_ms)
        vault_warn(w, VAULT_TEXT(w,
                                 "TTL is capped at \"%s\", when the credential that created this "
                                 "token expires",
                                 vault_format_duration(granted_s, true, w->arena)));
    else if (granted_s < wanted_ms / 1000)
        vault_warn(w, VAULT_TEXT(w,
                                 "TTL of \"%s\" exceeded the effective max_ttl of \"%s\"; TTL "
                                 "value is capped accordingly",
                                 vault_format_duration(wanted_ms / 1000, true, w->arena),
                                 vault_format_duration(granted_s, true, w->arena)));
}

/* ---- responses ---- */

static int64_t left_s(struct vault_work *w, const struct bearer_token *t)
{
    return t->expires_ms ? (t->expires_ms - vault_now_ms(w) + 500) / 1000 : 0;
}

/* Writes the JSON fields that login and lookup responses have in common, and closes the object. */
static void write_common(struct vault_work *w, struct jsonw *j, const struct bearer_token *t,
                         struct span policies, bool lookup)
{
    struct span meta = t->meta.len ? t->meta : SPAN("null");
    if (!t->extended)
        meta = vault_encode_json(
            w, vault_autorelease(
                   w, json_pack("{so}", "username", vault_json_string_from_span(t->user))));
    jsonw_put_text(j, "accessor", t->accessor);
    jsonw_put_raw(j, "policies", policies);
    jsonw_put_raw(j, lookup ? "meta" : "metadata", meta);
    jsonw_put_number(j, lookup ? "ttl" : "lease_duration", left_s(w, t));
    jsonw_put_text(j, lookup ? "type" : "token_type", t->batch ? SPAN("batch") : SPAN("service"));
    jsonw_put_bool(j, "renewable", t->renewable);
    jsonw_put_text(j, "entity_id", span_text(vault_entity_id(w, t)));
    jsonw_put_bool(j, "orphan", !bearer_parent(t, w->arena).len);
    jsonw_put_number(j, "num_uses", t->uses);
    jsonw_object_end(j);
}

void vault_respond_auth(struct vault_work *w, const struct vault_token_ref *h)
{
    struct span policies = vault_encode_json(w, vault_get_token_policies(w, &h->token));
    struct buf b;
    struct jsonw j;
    buf_open(&b, w->arena->alloc);
    buf_grow(&b, 500);
    jsonw_open(&j, &b);
    jsonw_object(&j);
    jsonw_put_text(&j, "client_token", h->text);
    jsonw_put_raw(&j, "token_policies", policies);
    buf_text(&b, ",\"mfa_requirement\":null");
    write_common(w, &j, &h->token, policies, false);
    w->out.auth = vault_move_buf_to_arena(w->arena, &b);
    w->wrapped_accessor = arena_text(w->arena, h->token.accessor);
}

static bool respond_lookup(struct vault_work *w, const struct vault_token_ref *h)
{
    const struct bearer_token *t = &h->token;
    int64_t explicit_ms =
        t->extended || !t->max_ms ? t->explicit_max_ms : t->max_ms - t->created_ms;
    json_t *own = vault_autorelease(
        w, json_pack("{sosososs?ss}", "id", vault_json_string_from_span(h->text), "display_name",
                     vault_json_string_from_span(t->display), "path",
                     vault_json_string_from_span(bearer_path(t)), "expire_time",
                     t->expires_ms ? vault_format_time(w, t->expires_ms) : NULL, "issue_time",
                     t->created_ms ? vault_format_time(w, t->created_ms) : ""));
    struct buf b;
    vault_set_number(own, "creation_time", t->created_ms / 1000);
    vault_set_number(own, "creation_ttl", t->ttl_ms / 1000);
    vault_set_number(own, "explicit_max_ttl", explicit_ms / 1000);
    if (t->period_ms)
        vault_set_number(own, "period", t->period_ms / 1000);
    if (t->networks.len)
        json_object_set(own, "bound_cidrs", vault_split_commas(w, t->networks));
    if (t->role.len && span_starts(t->path, SPAN(BEARER_MADE "/")))
        vault_set_string(own, "role", basename(arena_text(w->arena, t->role)));
    buf_open(&b, w->arena->alloc);
    struct jsonw j;
    jsonw_open(&j, &b);
    jsonw_object(&j);
    jsonw_put_members(&j, own);
    write_common(w, &j, t, vault_encode_json(w, vault_get_token_policies(w, t)), true);
    w->out.data_text = vault_move_buf_to_arena(w->arena, &b);
    return true;
}

/* ---- requests ---- */

/* Finds the token that the request operates on. Unless a policy allows the request, users can
 * access only their own tokens. */
static bool find_target_token(struct vault_work *w, struct vault_token_ref *h)
{
    enum vault_op op = w->route->op;
    struct span text = span_text(jsonr_get_string(w->in, "token"));
    *h = w->caller;
    if (op == VAULT_ACCESSOR_LOOKUP || op == VAULT_ACCESSOR_RENEW || op == VAULT_ACCESSOR_REVOKE)
        return vault_accessor_find(w, jsonr_get_string(w->in, "accessor"), h) ||
               VAULT_BAD(w, VAULT_ONE_ERROR("invalid accessor"));
    if (op == VAULT_TOKEN_RENEW_SELF && h->key.len) /* reload the token, since it is written back */
        return load_token(w, h->key, h->text, h) || vault_check_err(w, ERR_AUTH_TOKEN);
    if (op == VAULT_TOKEN_LOOKUP && json_is_null(json_object_get(w->given, "token")))
        return false;
    if (!text.len)
        return (op != VAULT_TOKEN_RENEW && op != VAULT_TOKEN_REVOKE && op != VAULT_REVOKE_ORPHAN) ||
               VAULT_BAD(w, "missing token ID");
    return vault_token_find(w, text, h) &&
           (w->by_policy || span_equal(h->token.user, w->caller.token.user) ||
            vault_check_err(w, ERR_PERMISSION_DENIED));
}

bool vault_handle_token_lookup_request(struct vault_work *w)
{
    struct vault_token_ref h;
    if (!find_target_token(w, &h))
        return VAULT_FAIL(w, 403, "bad token");
    if (!h.key.len && login_is_oidc_token(w->node, h.text))
        h.token.expires_ms = login_token_expiry_ms(w->node, h.text);
    else if (h.key.len)
        h.token.expires_ms =
            bearer_sooner(h.token.expires_ms, credential_expiry_ms(w->node, &h.token));
    return respond_lookup(w, &h);
}

/* Returns the role or userpass user that the token was issued for, or NULL. */
static json_t *current_role(struct vault_work *w, const struct bearer_token *t)
{
    const struct kv_version *v = t->role.len ? secrets_store_get(w->node, t->role) : NULL;
    bool json = v && span_starts(kv_value(v), SPAN("{")); /* legacy AppRoles are binary */
    return json ? vault_read_record(w, arena_text(w->arena, t->role)) : NULL;
}

/* Lowers the token's limits to the current ones of its role and auth method. */
static void apply_current_limits(struct vault_work *w, json_t *role, struct bearer_token *t)
{
    struct vault_mount mount;
    vault_mount_find(w, arena_text(w->arena, t->path), &mount);
    int64_t max_ms = 1000 * bearer_sooner(jsonr_get_integer(role, "token_max_ttl"),
                                          jsonr_get_integer(mount.record, "max_lease_ttl"));
    int64_t period_ms = 1000 * jsonr_get_integer(role, "token_period");
    int64_t explicit_ms = 1000 * jsonr_get_integer(role, "token_explicit_max_ttl");
    if (role && t->period_ms && !period_ms) {
        t->period_ms = 0;
        max_ms = bearer_sooner(max_ms, 1000 * vault_mount_ttl_s(&mount, true));
    }
    t->ttl_ms = bearer_sooner(t->ttl_ms, 1000 * jsonr_get_integer(role, "token_ttl"));
    if (!t->period_ms && max_ms)
        t->max_ms = bearer_sooner(t->max_ms, t->created_ms + max_ms);
    if (t->period_ms || period_ms)
        t->period_ms = bearer_sooner(t->period_ms, bearer_sooner(period_ms, max_ms));
    if (explicit_ms && span_starts(t->path, SPAN("auth/token/")))
        t->max_ms = bearer_sooner(t->max_ms, t->created_ms + explicit_ms);
}

/* Returns whether the token has a policy that a new login would not get. */
static bool has_removed_policy(struct vault_work *w, json_t *role, const struct bearer_token *t)
{
    for (struct span rest = t->policies; rest.len;) {
        const char *name = vault_lowercase(arena_text(w->arena, span_cut(&rest, ',')));
        if (strcmp(name, "default") != 0 &&
            !vault_list_contains(json_object_get(role, "token_policies"), name))
            return true;
    }
    return false;
}

/* As in Vault, limits that were lowered after the token was issued cap its renewals. Policies are
 * compared only for userpass users, which are the records with a password hash. */
static bool renew(struct vault_work *w, struct vault_token_ref *h)
{
    struct bearer_token capped = h->token;
    json_t *role = current_role(w, &capped);
    if (json_object_get(role, "hash") && has_removed_policy(w, role, &capped))
        return VAULT_BAD(w, "policies have changed, not renewing; log in again");
    apply_current_limits(w, role, &capped);
    if (capped.max_ms && capped.max_ms <= vault_now_ms(w))
        return VAULT_BAD(w, "past the max TTL, cannot renew");
    vault_token_extend(w, &capped, jsonr_get_integer(w->in, "increment") * 1000);
    h->token.expires_ms = capped.expires_ms;
    vault_token_put(w, h->key, &h->token);
    return true;
}

bool vault_handle_token_renew_request(struct vault_work *w)
{
    struct vault_token_ref h;
    struct bearer_token *t = &h.token;
    if (!find_target_token(w, &h))
        return VAULT_BAD(w, "token not found");
    if (t->batch)
        return VAULT_BAD(w, "batch tokens cannot be renewed");
    if (!h.key.len || (!t->renewable && t->expires_ms))
        return VAULT_BAD(w, "lease is not renewable");
    if (t->role.len && !secrets_store_get(w->node, t->role))
        return VAULT_BAD(w, "the role or user that this token was issued for no longer exists");
    if (t->expires_ms && !renew(w, &h))
        return false;
    vault_respond_auth(w, &h);
    return true;
}

/* Turns the token's children into orphans, in as many transactions as needed. */
static bool orphan_children(struct vault_work *w, const struct vault_token_ref *h)
{
    struct scan s = scan_of(w, "");
    while (w->txn->n_ops < TXN_MAX && scan_next(&s)) {
        if (!span_equal(bearer_parent(&s.token, &w->node->turn), h->key))
            continue;
        if (!vault_make_token_orphan(w, &s.token))
            return false;
        s.token.path = bearer_path(&s.token);
        if (!s.token.expires_ms) /* the child relied on its parent's expiry */
            s.token.expires_ms = vault_now_ms(w) + BEARER_TTL_DEFAULT_S * 1000LL;
        if (!w->txn->n_ops) /* the next pass resumes here, in case this write fails */
            w->scan_from = arena_copy(w->arena, s.key);
        vault_token_put(w, arena_copy(w->arena, s.key), &s.token);
    }
    return w->txn->n_ops ? vault_write_and_rerun(w, NULL) : scan_is_complete(w, &s);
}

/* Revoking an unknown token succeeds, so the other credentials that this API accepts are told
 * apart by their form. Returns NULL, or how to revoke this one. */
static const char *other_credential(struct span text)
{
    const uint8_t *dot = text.len ? memchr(text.data, '.', text.len) : NULL;
    if (span_starts(text, SPAN(ACCOUNT_TOKEN_PREFIX)))
        return "this is the key of a service account, not a Vault token: revoke it with "
               "`confman service-account key revoke`";
    if (dot &&
        (size_t)(dot - text.data) >= strlen(BEARER_PREFIX)) /* Vault's prefixes are shorter */
        return "this is not a Vault token: end a session with `confman logout` or "
               "POST /v1/logout, or change the user's password";
    return NULL;
}

bool vault_handle_token_revoke_request(struct vault_work *w)
{
    struct vault_token_ref h;
    struct span text = span_text(jsonr_get_string(w->in, "token"));
    const char *how = other_credential(text), *issuer = other_issuer(w, text);
    if (issuer)
        how = VAULT_TEXT(w, "this token was issued by %s: revoke it there", issuer);
    if (how && !vault_store_get(w, arena_text(w->arena, token_key(w, text))))
        return VAULT_BAD(w, "%s", how);
    if (!find_target_token(w, &h))
        return w->route->op != VAULT_REVOKE_ORPHAN || VAULT_BAD(w, "token to revoke not found");
    if (!h.key.len)
        return VAULT_BAD(w, "only tokens that begin with hvs. can be revoked");
    if (w->route->op == VAULT_REVOKE_ORPHAN && !orphan_children(w, &h))
        return false;
    vault_token_remove(w, h.key);
    return true;
}
