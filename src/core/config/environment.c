/* Environments: the keys of their configs and records, and inheritance between them. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/config_int.h"

enum {
    CHILDREN_LISTED_MAX = 20,
    /* Size limit of an environment record. It is small because the record is parsed for each config
     * read and each reference. */
    RECORD_BYTES_MAX = 4096,
};

/* ---- keys ---- */

bool environment_name_is_valid(struct span s)
{
    static const char others[] = "-_.";
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i], low = c | 0x20;
        if ((low < 'a' || low > 'z') && (c < '0' || c > '9') &&
            !memchr(others, c, sizeof(others) - 1))
            return false;
    }
    return s.len > 0 && s.len <= ENVIRONMENT_NAME_MAX;
}

const char *config_key_validation_error(struct span key)
{
    if (!key.len)
        return "the key is empty";
    if (key.len > CONFIG_KEY_MAX)
        return "the key is longer than 256 bytes";
    for (size_t i = 0; i < key.len; i++)
        if (key.data[i] < 0x20 || key.data[i] == 0x7f)
            return "the key has a control character";
    return NULL;
}

static struct span join(struct arena *arena, struct span root, struct span environment,
                        const char *slash, struct span key)
{
    return ARENA_JOIN(arena, root, environment, span_text(slash), key);
}

struct span config_key(struct arena *arena, struct span environment, struct span key)
{
    return join(arena, keys_prefix(KEYS_CONFIG), environment, "/", key);
}

void config_split_key(struct span full, struct span *environment, struct span *key)
{
    struct span s = span_from(full, keys_prefix(KEYS_CONFIG).len);
    const uint8_t *slash = s.len ? memchr(s.data, '/', s.len) : NULL;
    size_t n = slash ? (size_t)(slash - s.data) : s.len;
    *environment = span_of(s.data, n);
    *key = span_from(s, n + (slash != NULL));
}

struct span environment_key(struct arena *arena, struct span name)
{
    return join(arena, keys_prefix(KEYS_ENV), name, "", SPAN_NONE);
}

/* ---- parents ---- */

/* Clients can write this key through other APIs, so a malformed record means no parent. */
struct span environment_parse_parent(struct span record, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct span out = SPAN_NONE;
    json_t *json;
    if (record.len > RECORD_BYTES_MAX || jsonr_read(record, &json, why) != ERR_OK)
        return out;
    const json_t *parent = json_object_get(json, "parent");
    struct span name = jsonr_span(parent);
    if (parent && json_is_string(parent) && environment_name_is_valid(name))
        out = arena_copy(arena, name);
    json_decref(json);
    return out;
}

static struct span parent_after(const struct kv *kv, const struct kv_txn *txn, struct span name,
                                int64_t revision, struct arena *arena)
{
    struct found record;
    bool fresh;
    return config_lookup_after_txn(kv, txn, NULL, environment_key(arena, name), revision, &fresh,
                                   &record)
               ? environment_parse_parent(record.value, arena)
               : SPAN_NONE;
}

static struct span parent_of(const struct kv *kv, struct span name, int64_t revision,
                             struct arena *arena)
{
    return parent_after(kv, NULL, name, revision, arena);
}

size_t environment_load_chain(const struct kv *kv, struct span name, int64_t revision,
                              struct arena *arena, struct span *out)
{
    return environment_chain_after(kv, NULL, name, revision, arena, out);
}

size_t environment_chain_after(const struct kv *kv, const struct kv_txn *txn, struct span name,
                               int64_t revision, struct arena *arena, struct span *out)
{
    size_t n = 1;
    out[0] = name;
    while (n < ENVIRONMENT_LEVELS_MAX) {
        struct span parent = parent_after(kv, txn, out[n - 1], revision, arena);
        bool known = !parent.len;
        for (size_t i = 0; i < n; i++)
            known = known || span_equal(out[i], parent);
        if (known)
            break;
        out[n++] = parent;
    }
    return n;
}

bool environment_chain_is_retained(const struct kv *kv, int64_t revision, struct arena *arena,
                                   const struct span *chain, size_t n)
{
    const struct kv_version *v;
    bool known = true;
    for (size_t i = 0; i < n && known; i++)
        known = kv_get_kept(kv, environment_key(arena, chain[i]), revision, &v) != ERR_COMPACTED;
    return known;
}

size_t environment_load_current_chain(const struct kv *kv, struct span name, struct arena *arena,
                                      struct span out[ENVIRONMENT_LEVELS_MAX])
{
    return environment_load_chain(kv, name, 0, arena, out);
}

bool environment_inherits_key(const struct kv *kv, struct span name, struct span from,
                              struct span key, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_load_chain(kv, name, 0, arena, chain);
    for (size_t i = 0; i < n; i++) {
        if (span_equal(chain[i], from))
            return i > 0;
        if (kv_get(kv, config_key(arena, chain[i], key), 0))
            return false;
    }
    return false;
}

bool environment_iterate_names(const struct kv *kv, struct span *from, struct arena *arena,
                               struct span *name)
{
    struct span root = keys_prefix(KEYS_CONFIG), key;
    struct kv_range r = { .key = from->len ? *from : root, .limit = 1, .keys_only = true };
    struct kv_range_result found;
    r.range_end = kv_prefix_end(root, arena);
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    if (!found.n)
        return false;
    config_split_key(kv_key(found.items[0]), name, &key);
    *from = kv_prefix_end(config_key(arena, *name, SPAN_NONE), arena);
    return true;
}

/* ---- records ---- */

/* True if the chain starting at `from` would be cyclic or too long if `name` had this parent. */
static bool too_deep(const struct kv *kv, struct span from, struct span name, struct span parent,
                     struct arena *arena)
{
    size_t n = 1;
    for (; from.len && n <= ENVIRONMENT_LEVELS_MAX + 1; n++)
        from = span_equal(from, name) ? parent : parent_of(kv, from, 0, arena);
    return n > ENVIRONMENT_LEVELS_MAX + 1;
}

struct kv_range environment_records_range(struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_ENV), .limit = ENVIRONMENTS_MAX };
    all.range_end = kv_prefix_end(all.key, arena);
    return all;
}

/* Returns a compare that fails if any environment record is written after the current revision. */
static struct kv_compare *records_unchanged_compare(const struct kv *kv, const struct kv_range *all,
                                                    struct arena *arena)
{
    struct kv_compare *guard = ARENA_NEW(arena, struct kv_compare);
    *guard = (struct kv_compare){ .key = all->key,
                                  .range_end = all->range_end,
                                  .target = KV_IF_MOD,
                                  .result = KV_IF_LESS,
                                  .number = kv_revision(kv) + 1 };
    return guard;
}

/* The inheritance depth is checked against all environment records, so the transaction requires
 * that none of them has changed. */
enum err environment_build_put_txn(const struct kv *kv, struct span name, struct span parent,
                                   struct arena *arena, struct kv_txn *out, const char **detail)
{
    struct kv_range all = environment_records_range(arena);
    struct kv_range_result r;
    struct span key = environment_key(arena, name);
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    *detail = "there are as many environments as this server takes: 200";
    if (r.count >= ENVIRONMENTS_MAX && !kv_get(kv, key, 0))
        return ERR_ENVIRONMENTS;
    bool deep = too_deep(kv, name, name, parent, arena);
    for (size_t i = 0; i < r.n && !deep; i++)
        deep = too_deep(kv, span_from(kv_key(r.items[i]), keys_prefix(KEYS_ENV).len), name, parent,
                        arena);
    *detail = "an environment would be its own ancestor, or have more than 7 ancestors; choose "
              "another parent";
    if (deep)
        return ERR_CYCLE;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "parent", parent);
    jsonw_object_end(&w);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2);
    ops[0] = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .type = KV_JSON } };
    ops[0].put.value = arena_copy(arena, buf_all(&b));
    ops[1] = (struct kv_op){ .type = KV_OP_RANGE, .range = { .key = key } };
    *out = (struct kv_txn){ .compares = records_unchanged_compare(kv, &all, arena),
                            .success = ops,
                            .n_compares = 1,
                            .n_success = 2 };
    buf_close(&b);
    return ERR_OK;
}

enum err environment_check_record(const struct kv *kv, const struct kv_txn *txn, struct span key,
                                  struct arena *arena, const char **detail)
{
    struct kv_range all = environment_records_range(arena);
    struct kv_range_result r;
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    int64_t count = r.count;
    for (size_t i = 0; i < txn->n_success && txn->n_success <= KV_OPS_MAX; i++) {
        const struct kv_op *op = &txn->success[i];
        count += op->type == KV_OP_PUT && span_starts(op->put.key, all.key) &&
                 !kv_get(kv, op->put.key, 0);
    }
    *detail = "there would be more than 200 environments";
    if (count > ENVIRONMENTS_MAX && !kv_get(kv, key, 0))
        return ERR_ENVIRONMENTS;
    *detail = "an environment would be its own ancestor, or have more than 7 ancestors; choose "
              "another parent";
    for (size_t i = 0; i <= r.n; i++) {
        struct span at = span_from(i < r.n ? kv_key(r.items[i]) : key, all.key.len);
        bool concerned = false;
        for (size_t n = 0; at.len && n < ENVIRONMENT_LEVELS_MAX; n++) {
            concerned = concerned || span_equal(at, span_from(key, all.key.len));
            at = parent_after(kv, txn, at, 0, arena);
        }
        if (at.len && concerned)
            return ERR_CYCLE;
    }
    return ERR_OK;
}

/* Returns an error message that lists the environment's children, or NULL if it has none. */
static const char *children_message(struct span name, const struct kv_range_result *r,
                                    struct arena *arena)
{
    struct buf b;
    size_t n = 0;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < r->n; i++) {
        if (!span_equal(environment_parse_parent(kv_value(r->items[i]), arena), name))
            continue;
        if (n++ < CHILDREN_LISTED_MAX) {
            buf_text(&b, n > 1 ? ", " : "");
            buf_span(&b, span_from(kv_key(r->items[i]), keys_prefix(KEYS_ENV).len));
        }
    }
    if (n > CHILDREN_LISTED_MAX)
        buf_format(&b, " and %zu more", n - CHILDREN_LISTED_MAX);
    buf_text(&b, n == 1 ? " inherits from it" : " inherit from it");
    buf_text(&b, "; ?force=true takes it away all the same");
    const char *out = n ? arena_text(arena, buf_all(&b)) : NULL;
    buf_close(&b);
    return out;
}

enum err environment_build_delete_txn(const struct kv *kv, struct span name, bool forced,
                                      struct arena *arena, struct kv_txn *out, const char **detail)
{
    struct kv_range all = environment_records_range(arena);
    struct kv_range_result r;
    struct kv_op *ops = ARENA_NEW(arena, struct kv_op);
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    bool there = kv_get(kv, environment_key(arena, name), 0) != NULL;
    *detail = there && !forced ? children_message(name, &r, arena) : NULL;
    if (*detail)
        return ERR_REFERRED;
    *ops = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = environment_key(arena, name) } };
    *out = (struct kv_txn){ .compares = records_unchanged_compare(kv, &all, arena),
                            .success = ops,
                            .n_compares = 1,
                            .n_success = 1 };
    return ERR_OK;
}
