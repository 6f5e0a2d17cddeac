/* Reads and writes the Vault API's records in the key space, and provides string helpers for
 * them. */
#include "node/vault/vault_int.h"
#include "base/text.h"
#include "base/time.h"

int64_t vault_now_ms(const struct vault_work *w)
{
    return loop_wall_ms(w->node->loop);
}

/* ---- reading ---- */

const struct kv_version *vault_store_get(struct vault_work *w, const char *key)
{
    return secrets_store_get(w->node, span_text(key));
}

/* Returns the end of the key range that starts at `prefix`.
 *
 * The built-in transit mount is a special case. The keys of the other transit mounts start with its
 * prefix followed by "~". They must not be in its range, so the range ends there. */
static struct span end_of(struct vault_work *w, const char *prefix)
{
    return strcmp(prefix, SECRET_TRANSIT) == 0 ? SPAN(SECRET_TRANSIT "~")
                                               : kv_prefix_end(span_text(prefix), w->arena);
}

int64_t vault_count_store_keys_with_prefix(struct vault_work *w, const char *prefix)
{
    return kv_count(w->node->machine.kv, span_text(prefix), end_of(w, prefix));
}

static json_t *read_json(struct span text, char *why)
{
    json_t *value;
    return text.len && jsonr_read(text, &value, why) == ERR_OK ? value : NULL;
}

json_t *vault_parse_json(struct vault_work *w, struct span text)
{
    char why[JSONR_WHY_MAX];
    return vault_autorelease(w, read_json(text, why));
}

json_t *vault_parse_to_json_with_cache(struct vault_work *w, json_t *cache, struct span text,
                                       json_t *(*read)(struct span text, char *why))
{
    struct vault_state *s = vault_state(w->node);
    char why[POLICY_WHY_MAX];
    json_t *value = json_incref(json_object_getn(cache, (const char *)text.data, text.len));
    if (value || !(value = read(text, why)))
        return vault_autorelease(w, value);
    s->cached_bytes += text.len;
    json_object_setn_nocheck(cache, (const char *)text.data, text.len, value);
    return vault_autorelease(w, value);
}

/* Empties the caches, but keeps as many of the running handler's policies as fit. This helps if one
 * token has more policies than the cache can hold. The token's next request then has to parse only
 * the dropped policies, instead of all of them. */
static void trim_caches(struct vault_state *s)
{
    const char *text;
    size_t len;
    json_t *rules;
    void *next;
    json_object_clear(s->records);
    s->cached_bytes = 0;
    json_object_keylen_foreach_safe(s->policies, next, text, len, rules)
    {
        /* Keep the policies that the running handler is using, if they fit. The cache itself holds
         * one reference to each, so a second reference must be the handler's (w->pool). */
        bool in_use = rules->refcount > 1;
        if (in_use && s->cached_bytes + len <= VAULT_CACHE_BYTES_MAX)
            s->cached_bytes += len;
        else
            json_object_deln(s->policies, text, len);
    }
}

void vault_free_autoreleased_json(struct vault_work *w)
{
    struct vault_state *s = w->node->state.vault;
    if (s->cached_bytes > VAULT_CACHE_BYTES_MAX)
        trim_caches(s);
    json_decref(w->pool);
}

json_t *vault_read_record(struct vault_work *w, const char *key)
{
    const struct kv_version *v = vault_store_get(w, key);
    if (!v)
        return NULL;
    json_t *record =
        vault_parse_to_json_with_cache(w, vault_state(w->node)->records, kv_value(v), read_json);
    if (json_is_object(record))
        return record;
    vault_fail(w, 500, VAULT_TEXT(w, "the key %s does not hold a JSON object", key));
    return NULL;
}

json_t *vault_copy_json(struct vault_work *w, json_t *record)
{
    return vault_autorelease(w, record ? json_deep_copy(record) : json_object());
}

json_t *vault_list_key_names(struct vault_work *w, const char *prefix, bool deep)
{
    struct kv_range range = {
        .key = span_text(prefix), .range_end = end_of(w, prefix), .limit = 32, .keys_only = true
    };
    struct kv_range_result found = { .more = true };
    json_t *names = vault_autorelease(w, json_array());
    size_t skip = strlen(prefix);
    while (found.more && json_array_size(names) <= VAULT_LIST_MAX &&
           vault_check_err(w, kv_range(w->node->machine.kv, &range, w->arena, &found))) {
        struct span key = SPAN_NONE;
        const uint8_t *slash = NULL;
        for (size_t i = 0; i < found.n; i++) {
            key = kv_key(found.items[i]);
            slash = deep ? NULL : memchr(key.data + skip, '/', key.len - skip);
            key.len = slash ? (size_t)(slash - key.data) + 1 : key.len;
            vault_list_insert_sorted(names, span_from(key, skip));
        }
        /* Continue after the last key. If that key was in a subfolder, skip the whole subfolder. */
        range.key =
            slash ? kv_prefix_end(key, w->arena) : span_of(arena_text(w->arena, key), key.len + 1);
    }
    if (json_array_size(names) > VAULT_LIST_MAX)
        vault_fail(w, 400, "there are more than 100000 names to list");
    return names;
}

bool vault_handle_list_names_request(struct vault_work *w)
{
    return vault_respond_keys(w, vault_list_key_names(w, w->key, false));
}

/* ---- writing ---- */

struct span vault_encode_json(struct vault_work *w, json_t *value)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    if (value)
        jsonr_write(value, &b);
    return vault_move_buf_to_arena(w->arena, &b);
}

void vault_txn_require_unchanged(struct vault_work *w, const char *key)
{
    txn_require_unchanged(w->txn, w->node->machine.kv, span_text(key));
}

void vault_txn_put(struct vault_work *w, const char *key, struct span value)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    buf_span(&b, value);
    vault_txn_require_unchanged(w, key);
    txn_put(w->txn, span_text(key), &b);
}

bool vault_save_record(struct vault_work *w, const char *key, json_t *record)
{
    struct span text = vault_encode_json(w, record);
    if (text.len > VAULT_RECORD_MAX)
        return VAULT_BAD(w, "these settings take more than %d bytes", VAULT_RECORD_MAX);
    vault_txn_require_mount_enabled(w, &w->mount);
    vault_txn_put(w, key, text);
    return true;
}

void vault_txn_delete(struct vault_work *w, const char *key)
{
    vault_txn_require_unchanged(w, key);
    txn_delete(w->txn, span_text(key), SPAN_NONE);
}

void vault_txn_delete_prefix(struct vault_work *w, const char *prefix)
{
    txn_delete(w->txn, span_text(prefix), end_of(w, prefix));
}

void vault_destroy_archived_keys(struct vault_work *w, const char *prefix)
{
    struct span end = end_of(w, prefix);
    size_t skip = strlen("confman/");
    key_archive_delete_range_in_txn(
        w->node, w->txn, span_text(VAULT_TEXT(w, KEYRING_KEPT "%s", prefix + skip)),
        span_text(VAULT_TEXT(w, KEYRING_KEPT "%.*s", SPAN_ARG(span_from(end, skip)))));
}

const char *vault_build_record_key(struct vault_work *w, const char *kind, const char *name)
{
    return VAULT_TEXT(w, VAULT_RECORDS "data/%s/%s/%s", w->mount.store, kind, name);
}

bool vault_validate_name_syntax(struct vault_work *w, const char *name)
{
    return bearer_name_good(span_text(name)) ||
           VAULT_BAD(w, "a name has 1 to 128 letters, digits, dots, hyphens and underscores");
}

json_t *vault_handle_record_crud(struct vault_work *w, const char *shown_fields)
{
    json_t *record = vault_read_record(w, w->key);
    if (w->request.method == VAULT_LIST)
        vault_handle_list_names_request(w);
    else if (!vault_validate_name_syntax(w, w->names.name))
        return NULL;
    else if (w->request.method == VAULT_DEL)
        vault_txn_delete(w, w->key);
    else if (w->request.method == VAULT_GET && record)
        vault_respond_data(w, vault_copy_record_fields_with_defaults(shown_fields, record));
    else if (w->request.method == VAULT_GET)
        vault_fail_not_found(w);
    if (w->request.method != VAULT_POST)
        return NULL;
    record = vault_copy_json(w, record);
    json_object_update(record, w->in);
    vault_note_deprecated_fields(w->route->fields, w->given, record);
    return record;
}

/* ---- string helpers ---- */

const char *vault_encode_hex(struct vault_work *w, struct span bytes)
{
    char *text = arena_zero(w->arena, 2 * bytes.len + 1);
    hex_encode(bytes, text);
    return text;
}

const char *vault_sha256_hex(struct vault_work *w, const char *text)
{
    uint8_t hash[BEARER_HASH];
    login_hash_secret(span_text(text), hash);
    return vault_encode_hex(w, span_of(hash, sizeof(hash)));
}

struct span vault_decode_hex(struct vault_work *w, struct span hex)
{
    uint8_t *bytes = arena_zero(w->arena, hex.len / 2 + 1);
    for (size_t i = 0; i < hex.len; i++)
        bytes[i / 2] =
            (uint8_t)(bytes[i / 2] << 4 | ((hex.data[i] & 15) + (hex.data[i] > '9') * 9));
    return span_of(bytes, hex.len / 2);
}

const char *vault_encode_base64(struct vault_work *w, struct span bytes, bool url)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    base64_encode(bytes, url, &b);
    return (const char *)vault_move_buf_to_arena(w->arena, &b).data;
}

/* Decodes base64 into *out. Returns NULL or an error message. Line breaks are ignored, because the
 * base64 command wraps its output. */
const char *vault_decode_base64(struct vault_work *w, const char *text, struct span *out)
{
    static const char alphabet[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=\r\n";
    uint8_t *joined = arena_alloc(w->arena, strlen(text) + 1);
    size_t len = 0;
    struct buf b;
    for (const char *c = text; *c; c++)
        if (*c != '\r' && *c != '\n')
            joined[len++] = (uint8_t)*c;
    buf_open(&b, w->arena->alloc);
    bool good = base64_decode(span_of(joined, len), false, &b);
    *out = vault_move_buf_to_arena(w->arena, &b);
    return good ? NULL
                : VAULT_TEXT(w, "illegal base64 data at input byte %zu", strspn(text, alphabet));
}

struct span vault_random_bytes(struct vault_work *w, size_t bytes)
{
    uint8_t *random = arena_alloc(w->arena, bytes);
    cipher_random(random, bytes);
    return span_of(random, bytes);
}

const char *vault_make_uuid(struct vault_work *w, const char *hex)
{
    char *text = arena_text(w->arena, SPAN("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"));
    hex = hex ? hex : vault_encode_hex(w, vault_random_bytes(w, 16));
    for (char *c = text; *c; c++)
        if (*c == 'x')
            *c = *hex++;
    return text;
}

const char *vault_format_time(struct vault_work *w, int64_t ms)
{
    char text[RFC3339_BYTES];
    rfc3339_format(ms, text);
    return arena_text(w->arena, span_of(text, sizeof(text)));
}

struct span vault_join_strings_with_commas(struct vault_work *w, json_t *list)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    for (size_t i = 0; i < json_array_size(list); i++) {
        buf_text(&b, i ? "," : "");
        buf_text(&b, vault_get_string_from_array(list, i));
    }
    return vault_move_buf_to_arena(w->arena, &b);
}

json_t *vault_split_commas(struct vault_work *w, struct span list)
{
    json_t *items = vault_autorelease(w, json_array());
    while (list.len)
        json_array_append_new(items, vault_json_string_from_span(span_cut(&list, ',')));
    return items;
}
