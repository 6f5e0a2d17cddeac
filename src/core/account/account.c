#include "core/account/account.h"
#include "base/check.h"
#include "base/format.h"
#include "wire/json/json.h"

bool account_name_good(struct span name)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
              c == '-'))
            return false;
    }
    return name.len > 0 && name.len <= ACCOUNT_NAME_MAX;
}

static struct span joined(const char *front, struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, span_text(front), name);
}

struct span account_place(struct span name, struct arena *arena)
{
    return joined(ACCOUNT_ROOT, name, arena);
}

struct span account_user(struct span name, struct arena *arena)
{
    return joined(ACCOUNT_USER_PREFIX, name, arena);
}

/* ---- the record ---- */

static struct auth_names read_names(const json_t *list, struct arena *arena)
{
    struct auth_names names = { NULL, json_array_size(list) };
    if (json_is_array(list))
        names.items = ARENA_ARRAY(arena, struct span, names.n + 1);
    for (size_t i = 0; i < names.n; i++)
        names.items[i] = arena_copy(arena, jsonr_string_to_span(json_array_get(list, i)));
    return names;
}

static bool read_key(const json_t *v, struct arena *arena, struct account_key *out)
{
    struct span id = jsonr_get_text(v, "id");
    struct buf hash;
    buf_open(&hash, arena->alloc);
    bool ok = id.len == ACCOUNT_ID && base64_decode(jsonr_get_text(v, "sha256"), true, &hash) &&
              hash.len == ACCOUNT_HASH;
    if (ok) {
        memcpy(out->id, id.data, ACCOUNT_ID);
        memcpy(out->hash, hash.data, ACCOUNT_HASH);
    }
    buf_close(&hash);
    out->created_ms = jsonr_get_integer(v, "created_ms");
    out->expires_ms = jsonr_get_integer(v, "expires_ms");
    out->lifetime_ms = jsonr_get_integer(v, "lifetime_ms");
    out->holders = read_names(json_object_get(v, "holders"), arena);
    out->issuer = arena_copy(arena, jsonr_get_text(v, "issuer"));
    out->subject = arena_copy(arena, jsonr_get_text(v, "subject"));
    out->cors = jsonr_get_bool(v, "cors");
    return ok && out->created_ms >= 0 && out->expires_ms >= 0;
}

enum err account_read(struct span value, struct arena *arena, struct account *out)
{
    char why[JSONR_WHY_MAX];
    json_t *json;
    *out = (struct account){ .n = 0 };
    if (jsonr_read(value, &json, why) != ERR_OK)
        return ERR_CORRUPT;
    const json_t *keys = json_object_get(json, "keys");
    bool ok = json_is_array(keys) && json_array_size(keys) <= ACCOUNT_KEYS_MAX;
    out->disabled = !json_is_false(json_object_get(json, "disabled"));
    out->revoked_lifetime_ms = jsonr_get_integer(json, "revoked_lifetime_ms");
    if (jsonr_get_text(json, "public").len) {
        out->public_environment = arena_copy(arena, jsonr_get_text(json, "public"));
        out->origins = read_names(json_object_get(json, "origins"), arena);
    }
    for (size_t i = 0; ok && i < json_array_size(keys); i++)
        ok = read_key(json_array_get(keys, i), arena, &out->keys[out->n++]);
    json_decref(json);
    return ok ? ERR_OK : ERR_CORRUPT;
}

/* This runs for each key of a permission check, so a record from account_write is not parsed. */
bool account_is_disabled(struct span value, struct arena *arena)
{
    struct account a;
    if (span_starts(value, SPAN("{\"disabled\":false,")))
        return false;
    return span_starts(value, SPAN("{\"disabled\":true,")) ||
           (account_read(value, arena, &a) == ERR_OK && a.disabled);
}

void account_write(const struct account *a, struct buf *out)
{
    struct jsonw w;
    struct buf hash;
    buf_open(&hash, out->alloc);
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_bool(&w, "disabled", a->disabled);
    jsonw_put_array(&w, "keys");
    for (size_t i = 0; i < a->n; i++) {
        const struct account_key *k = &a->keys[i];
        buf_reset(&hash);
        base64_encode(span_of(k->hash, ACCOUNT_HASH), true, &hash);
        jsonw_object(&w);
        jsonw_put_text(&w, "id", span_of(k->id, ACCOUNT_ID));
        jsonw_put_text(&w, "sha256", buf_all(&hash));
        jsonw_put_number(&w, "created_ms", k->created_ms);
        jsonw_put_number(&w, "expires_ms", k->expires_ms);
        jsonw_put_number_if_set(&w, "lifetime_ms", k->lifetime_ms);
        if (k->holders.items)
            jsonw_put_texts(&w, "holders", k->holders.items, k->holders.n);
        jsonw_put_text_if_set(&w, "issuer", k->issuer);
        jsonw_put_text_if_set(&w, "subject", k->subject);
        jsonw_put_bool_if_set(&w, "cors", k->cors);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_put_number_if_set(&w, "revoked_lifetime_ms", a->revoked_lifetime_ms);
    jsonw_put_text_if_set(&w, "public", a->public_environment);
    jsonw_put_texts_if_set(&w, "origins", a->origins.items, a->origins.n);
    jsonw_object_end(&w);
    buf_close(&hash);
}

const struct account_key *account_bound_key(const struct account *a)
{
    for (const struct account_key *k = a->keys; k < a->keys + a->n; k++)
        if (k->subject.len)
            return k;
    return NULL;
}

static int64_t lifetime_of(const struct account_key *k)
{
    if (k->lifetime_ms || !k->expires_ms)
        return k->lifetime_ms ? k->lifetime_ms : ACCOUNT_NEVER_EXPIRES;
    /* An imported key may have expired before it was stored. */
    return k->expires_ms > k->created_ms ? k->expires_ms - k->created_ms : 1;
}

int64_t account_key_lifetime_ms(const struct account *a)
{
    if (a->n)
        return lifetime_of(&a->keys[a->n - 1]);
    return a->revoked_lifetime_ms ? a->revoked_lifetime_ms : ACCOUNT_NEVER_EXPIRES;
}

void account_limit_key(struct account_key *k, int64_t until_ms)
{
    if (k->expires_ms && k->expires_ms <= until_ms)
        return;
    k->lifetime_ms = lifetime_of(k);
    k->expires_ms = until_ms;
}

/* ---- tokens ---- */

bool account_token_split(struct span token, struct span *name, struct span *id, struct span *secret)
{
    return account_token_split_after(SPAN(ACCOUNT_TOKEN_PREFIX), token, name, id, secret);
}

bool account_token_split_after(struct span front, struct span token, struct span *name,
                               struct span *id, struct span *secret)
{
    size_t tail = 1 + ACCOUNT_ID + 1 + ACCOUNT_SECRET;
    if (!span_starts(token, front) || token.len <= front.len + tail ||
        token.len > ACCOUNT_TOKEN_MAX)
        return false;
    size_t at = token.len - tail;
    *name = span_of(token.data + front.len, at - front.len);
    *id = span_of(token.data + at + 1, ACCOUNT_ID);
    *secret = span_from(token, token.len - ACCOUNT_SECRET);
    return account_name_good(*name) && token.data[at] == '_' &&
           token.data[at + 1 + ACCOUNT_ID] == '_';
}

/* Every byte is looked at, whatever the first ones are. */
static bool same_hash(const uint8_t *a, const uint8_t *b)
{
    unsigned differ = 0;
    for (size_t i = 0; i < ACCOUNT_HASH; i++)
        differ |= a[i] ^ b[i];
    return differ == 0;
}

const struct account_key *account_find(const struct account *a, struct span id,
                                       const uint8_t hash[ACCOUNT_HASH], int64_t now_ms)
{
    for (size_t i = 0; i < a->n && !a->disabled; i++) {
        const struct account_key *k = &a->keys[i];
        if (span_equal(span_of(k->id, ACCOUNT_ID), id) && same_hash(k->hash, hash) &&
            (!k->expires_ms || k->expires_ms > now_ms))
            return k;
    }
    return NULL;
}
