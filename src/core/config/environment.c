/* Environments: the keys of their configs and records, and inheritance between them.
 *
 * A read at an earlier revision uses the parent that the environment had then. It fails as
 * compacted if the history no longer has that record, even if there was no parent; own=true avoids
 * this. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/project/plan.h"
#include "core/project/share.h"

enum { CHILDREN_LISTED_MAX = 20, LISTED_MAX = 5 * ENVIRONMENTS_MAX };

/* ---- keys ---- */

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

struct span config_build_store_key(struct arena *arena, struct span environment, struct span key)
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

/* ---- parents ---- */

static struct span parent_after(const struct links *l, const struct kv *kv,
                                const struct kv_txn *txn, struct span name, int64_t revision,
                                struct arena *arena)
{
    struct typed_value record;
    bool fresh;
    struct span parent = own_environment_parent(kv, name);
    if (parent.len)
        return arena_copy(arena, parent);
    struct span key = environment_record_key(arena, name);
    return config_lookup_after_txn(kv, txn, NULL, key, revision, &fresh, &record)
               ? links_parse_parent(l, key, record.value, arena)
               : SPAN_NONE;
}

size_t environment_load_ancestry(const struct kv *kv, struct span name, int64_t revision,
                                 struct arena *arena, struct span *out)
{
    return environment_ancestry_after_txn(kv, NULL, name, revision, arena, out);
}

size_t environment_ancestry_after_txn(const struct kv *kv, const struct kv_txn *txn,
                                      struct span name, int64_t revision, struct arena *arena,
                                      struct span *out)
{
    return environment_ancestry_after_txn_cached(NULL, kv, txn, name, revision, arena, out);
}

size_t environment_ancestry_after_txn_cached(const struct links *l, const struct kv *kv,
                                             const struct kv_txn *txn, struct span name,
                                             int64_t revision, struct arena *arena,
                                             struct span *out)
{
    size_t n = 1;
    out[0] = name;
    while (n < ENVIRONMENT_LEVELS_MAX) {
        struct span parent = parent_after(l, kv, txn, out[n - 1], revision, arena);
        bool known = !parent.len;
        for (size_t i = 0; i < n; i++)
            known = known || span_equal(out[i], parent);
        if (known)
            break;
        out[n++] = parent;
    }
    return n;
}

bool environment_ancestry_is_retained(const struct kv *kv, int64_t revision, struct arena *arena,
                                      const struct span *chain, size_t n)
{
    const struct kv_version *v;
    bool known = true;
    for (size_t i = 0; i < n && known; i++)
        known = own_environment_exists(kv, chain[i]) ||
                kv_get_from_retained_history(kv, environment_record_key(arena, chain[i]), revision,
                                             &v) != ERR_COMPACTED;
    return known;
}

size_t environment_load_current_ancestry(const struct kv *kv, struct span name, struct arena *arena,
                                         struct span out[ENVIRONMENT_LEVELS_MAX])
{
    return environment_load_ancestry(kv, name, 0, arena, out);
}

bool environment_inherits_key(const struct kv *kv, struct span name, struct span ancestor,
                              struct span key, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_load_ancestry(kv, name, 0, arena, chain);
    for (size_t i = 0; i < n; i++) {
        if (span_equal(chain[i], ancestor))
            return i > 0;
        if (kv_get(kv, config_build_store_key(arena, chain[i], key), 0))
            return false;
    }
    return false;
}

/* Iterates over the environments that have keys of this kind. *from is the cursor, and starts
 * empty. */
static bool next_name(const struct kv *kv, enum keys_prefix_id kind, struct span *from,
                      struct arena *arena, struct span *name)
{
    struct span root = keys_prefix(kind);
    struct kv_range r = { .key = from->len ? *from : root,
                          .range_end = keys_prefix_end(kind),
                          .limit = 1,
                          .page = true };
    struct kv_range_result found;
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    if (!found.n)
        return false;
    struct span key = kv_key(found.items[0]), rest = span_from(key, root.len);
    *name = span_cut(&rest, '/');
    *from = root.len + name->len == key.len
                ? ARENA_JOIN(arena, key, SPAN("\0"))
                : kv_prefix_end(join(arena, root, *name, "/", SPAN_NONE), arena);
    return true;
}

bool environment_next_name(const struct kv *kv, struct span *from, struct arena *arena,
                           struct span *name)
{
    return next_name(kv, KEYS_CONFIG, from, arena, name);
}

struct environment_names environment_list(const struct kv *kv, struct arena *arena)
{
    static const enum keys_prefix_id kinds[] = { KEYS_ENV, KEYS_CONFIG, KEYS_FLAG, KEYS_FLAGSET };
    struct environment_names all = { ARENA_ARRAY(arena, struct span, LISTED_MAX), 1 };
    all.items[0] = SPAN("default");
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++)
        for (struct span from = SPAN_NONE, name;
             all.n < LISTED_MAX && next_name(kv, kinds[i], &from, arena, &name);)
            if (environment_name_is_valid(name) && !own_environment_exists(kv, name) &&
                !span_list_contains(all.items, all.n, name))
                all.items[all.n++] = name;
    return all;
}

struct environment_names environment_add_own(const struct kv *kv, struct environment_names list,
                                             struct span project, struct arena *arena)
{
    struct own_environments own = own_environments_list(kv, project, arena);
    struct environment_names all = { ARENA_ARRAY(arena, struct span, list.n + own.n + 1), 0 };
    for (; all.n < list.n + own.n; all.n++)
        all.items[all.n] = all.n < list.n ? list.items[all.n] : own.items[all.n - list.n].name;
    return all;
}

struct environment_names environment_list_heirs(const struct kv *kv, struct span name,
                                                struct arena *arena)
{
    struct kv_range range = environment_key_range(arena);
    struct kv_range_result found;
    CHECK(kv_range(kv, &range, arena, &found) == ERR_OK);
    struct environment_names all = { ARENA_ARRAY(arena, struct span, found.n + 1), found.n };
    for (size_t i = 0; i < found.n; i++)
        all.items[i] = span_from(kv_key(found.items[i]), range.key.len);
    struct project_names readers =
        share_list_readers(shares_given(kv, project_name_of(name), arena), name, arena);
    for (size_t i = 0; i < readers.n; i++)
        all = environment_add_own(kv, all, readers.items[i], arena);
    return environment_add_own(kv, all, project_name_of(name), arena);
}

bool config_refuses_unknown_environment(const struct machine *m, const struct kv *kv,
                                        struct span name, struct arena *arena)
{
    return m && machine_has_migrated(m, FEATURE_0_5) && !environment_exists(kv, name, arena);
}

/* ---- records ---- */

struct kv_range environment_key_range(struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_ENV), .limit = ENVIRONMENTS_MAX };
    all.range_end = kv_prefix_end(all.key, arena);
    return all;
}

/* Returns the names of the environments that have a record after the transaction. */
static struct span *names_after(const struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                                size_t *n)
{
    struct kv_range all = environment_key_range(arena);
    struct kv_range_result r;
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    /* Leave space for the stored names plus ENVIRONMENTS_MAX + 1 new ones. If the transaction
     * creates even more, they are left out, because the list is already long enough to show that
     * the limit is exceeded. */
    size_t capacity = r.n + ENVIRONMENTS_MAX + 1;
    struct span *names = ARENA_ARRAY(arena, struct span, capacity);
    struct typed_value any;
    bool written;
    *n = 0;
    for (size_t i = 0; i < r.n; i++)
        if (config_lookup_after_txn(kv, txn, NULL, kv_key(r.items[i]), 0, &written, &any))
            names[(*n)++] = span_from(kv_key(r.items[i]), all.key.len);
    for (size_t i = 0; i < txn->n_success && *n < capacity; i++) {
        const struct kv_op *op = &txn->success[i];
        if (op->type == KV_OP_PUT && span_starts(op->put.key, all.key) &&
            !kv_get(kv, op->put.key, 0))
            names[(*n)++] = span_from(op->put.key, all.key.len);
    }
    return names;
}

bool environment_has_no_children_after_txn(const struct links *references, const struct kv_txn *txn,
                                           struct span key, struct arena *arena)
{
    struct span records = keys_prefix(KEYS_ENV);
    if (!txn || txn->n_success > KV_OPS_MAX)
        return false;
    for (size_t i = 0; i < txn->n_success; i++) {
        const struct kv_op *op = &txn->success[i];
        if (op->type == KV_OP_PUT && span_starts(op->put.key, records) &&
            !span_equal(op->put.key, key))
            return false;
    }
    return !links_may_have_children(references, span_from(key, records.len), arena);
}

enum err environment_check_count_and_inheritance(const struct links *references,
                                                 const struct kv *kv, const struct kv_txn *txn,
                                                 struct span key, struct arena *arena,
                                                 const char **detail)
{
    size_t n = 0;
    bool fits = kv_get(kv, key, 0) ||
                kv_count(kv, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV)) < ENVIRONMENTS_MAX;
    const struct span *names =
        fits && environment_has_no_children_after_txn(references, txn, key, arena)
            ? NULL
            : names_after(kv, txn, arena, &n);
    struct span name = span_from(key, keys_prefix(KEYS_ENV).len);
    *detail = "this is a project's own environment, which is no parent of a shared one and whose "
              "parent never changes";
    if (own_environment_exists(kv, name) ||
        own_environment_exists(kv, parent_after(references, kv, txn, name, 0, arena)))
        return ERR_PROJECT_CONFLICT;
    *detail = "there would be more than 200 environments";
    if (n > ENVIRONMENTS_MAX && !kv_get(kv, key, 0))
        return ERR_ENVIRONMENTS;
    *detail = "an environment would be its own ancestor, or have more than 7 ancestors; choose "
              "another parent";
    for (size_t i = 0; i <= n; i++) {
        struct span at = i < n ? names[i] : name;
        bool concerned = false;
        for (size_t level = 0; at.len && level < ENVIRONMENT_LEVELS_MAX; level++) {
            concerned = concerned || span_equal(at, name);
            at = parent_after(references, kv, txn, at, 0, arena);
        }
        if (at.len && concerned)
            return ERR_CYCLE;
    }
    return ERR_OK;
}

enum err environment_check_no_orphans(const struct config_callbacks *callbacks, const struct kv *kv,
                                      const struct kv_txn *txn, struct span key,
                                      struct arena *arena, const char **detail)
{
    size_t n, children = 0, listed = 0;
    struct buf b;
    if (!kv_get(kv, key, 0) ||
        environment_has_no_children_after_txn(callbacks->links, txn, key, arena))
        return ERR_OK;
    const struct span *names = names_after(kv, txn, arena, &n);
    struct span name = span_from(key, keys_prefix(KEYS_ENV).len);
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < n; i++) {
        if (!span_equal(parent_after(callbacks->links, kv, txn, names[i], 0, arena), name))
            continue;
        children++;
        if (listed < CHILDREN_LISTED_MAX &&
            config_caller_may_read(callbacks, environment_record_key(arena, names[i])))
            buf_format(&b, "%s%.*s", listed++ ? ", " : "", SPAN_ARG(names[i]));
    }
    if (!listed)
        buf_text(&b, children == 1 ? "another environment" : "other environments");
    else if (children > listed)
        buf_format(&b, " and %zu more", children - listed);
    buf_text(&b, children == 1 ? " inherits from it" : " inherit from it");
    *detail = arena_take_text(arena, &b);
    return children ? ERR_REFERRED : ERR_OK;
}

/* Builds the transaction that writes or deletes an environment's record. It commits only if no
 * environment's record has changed meanwhile, because the validation depended on all of them. */
static struct kv_txn record_txn(const struct kv *kv, struct kv_op *ops, size_t n,
                                struct arena *arena)
{
    struct kv_compare *unchanged = ARENA_NEW(arena, struct kv_compare);
    *unchanged = config_prefix_unchanged(kv, KEYS_ENV);
    return (
        struct kv_txn){ .compares = unchanged, .success = ops, .n_compares = 1, .n_success = n };
}

enum err environment_build_put_txn(const struct links *references, const struct kv *kv,
                                   struct span name, struct environment_record record,
                                   struct arena *arena, struct kv_txn *out, const char **detail)
{
    struct span key = environment_record_key(arena, name);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2);
    ops[0] = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .type = KV_JSON } };
    ops[0].put.value = environment_encode_record(record, arena);
    ops[1] = (struct kv_op){ .type = KV_OP_RANGE, .range = { .key = key } };
    *out = record_txn(kv, ops, 2, arena);
    return environment_check_count_and_inheritance(references, kv, out, key, arena, detail);
}

enum err environment_build_delete_txn(const struct config_callbacks *callbacks, const struct kv *kv,
                                      struct span name, bool forced, struct arena *arena,
                                      struct kv_txn *out, const char **detail)
{
    struct kv_op *op = ARENA_NEW(arena, struct kv_op);
    *op = (struct kv_op){ .type = KV_OP_DELETE,
                          .del = { .key = environment_record_key(arena, name) } };
    *out = record_txn(kv, op, 1, arena);
    if (forced || !kv_get(kv, op->del.key, 0))
        return ERR_OK;
    if (project_lists_environment(kv, name, arena))
        *detail = "a project uses it, and its applications would lose what they inherit";
    else if (environment_check_no_orphans(callbacks, kv, out, op->del.key, arena, detail) == ERR_OK)
        return ERR_OK;
    *detail = arena_format(arena, "%s; to delete it anyway, use ?force=true or --force", *detail);
    return ERR_REFERRED;
}
