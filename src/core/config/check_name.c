/* Refuses new names of configs, schemas and guards that are mistyped or would be the same variable
 * as another config, and new numbers that no client can read.
 *
 * A name is not new if an environment has it or remembers it. So promotions and rollbacks pass,
 * also as drafts, which do not record where their changes came from. */
#include "base/format.h"
#include "base/name.h"
#include "core/config/check_int.h"
#include "core/config/config_int.h"
#include "core/mesh/mesh.h"
#include "core/project/project.h"

enum { SEEKS_MAX = 1024 /* for one name in one environment */ };

/* Returns the environments that can have the config, apart from the one that is written. */
static struct environment_names list_environments(struct validator *c, struct span name)
{
    struct environment_names *all = &c->named.environments;
    if (all->items && span_equal(c->named.project, project_name_of(name)))
        return *all;
    struct environment_names heirs = environment_list_heirs(c->kv, name, &c->kept);
    *all = (struct environment_names){ ARENA_ARRAY(&c->kept, struct span, heirs.n + 1), 1 };
    all->items[0] = SPAN(PROJECT_BASE);
    for (size_t i = 0; i < heirs.n; i++)
        if (!span_is(heirs.items[i], PROJECT_BASE) && !span_is(heirs.items[i], MESH_ENVIRONMENT))
            all->items[all->n++] = heirs.items[i];
    c->named.project = project_name_of(name);
    return *all;
}

/* True if the key has a kept version. Unless `value` is empty, a recent one must have it. */
static bool has_had(const struct validator *c, struct span key, struct span value)
{
    enum { VERSIONS = 32 };
    const struct kv_version *kept[VERSIONS];
    size_t n = kv_versions(c->kv, key, 0, kept, VERSIONS);
    while (value.len && n && !span_equal(kv_value(kept[n - 1]), value))
        n--;
    return n > 0;
}

static bool is_known(struct validator *c, struct span key, struct span name, struct span value)
{
    struct environment_names all = list_environments(c, name);
    bool known = has_had(c, key, value);
    for (size_t i = 0; i < all.n && !known; i++)
        known = has_had(c, config_build_store_key(c->scratch, all.items[i], name), value);
    return known;
}

/* ---- names that are the same variable ---- */

/* Other scripts become underscores too, but that must not forbid two words of equal length. */
static uint8_t fold(uint8_t c)
{
    return c < 0x80 ? name_variable_byte(c) : c;
}

static bool take_key(void *found, struct span key, const struct kv_version *v)
{
    (void)v;
    *(struct span *)found = key;
    return false;
}

/* Returns the store's first key from `from` on, which may be a deleted one. The planner does not
 * see this read, or each write of a neighbour would make it repeat its work. */
static struct span seek_store(const struct validator *c, struct span from)
{
    struct span found = SPAN_NONE;
    kv_scan(c->kv, from, kv_revision(c->kv), take_key, &found);
    return found;
}

static struct span seek_txn(const struct validator *c, struct span from)
{
    const struct kv_txn *txn = c->impact.txn;
    struct span found = SPAN_NONE;
    for (size_t i = config_txn_seek(txn, from); i < txn->n_success; i++) {
        const struct kv_op *op = &txn->success[i];
        struct span key = op->type == KV_OP_DELETE ? op->del.key
                          : op->type == KV_OP_PUT  ? op->put.key
                                                   : SPAN_NONE;
        if (span_compare(key, from) >= 0 && (!found.len || span_compare(key, found) < 0))
            found = key;
        if (txn->n_success > KV_OPS_MAX) /* Such a transaction is sorted. */
            break;
    }
    return found;
}

/* Writes the least prefix after `seen` that a spelling of `name` can have, and returns its length,
 * or 0 if there is none. The first `same` bytes of the two are spellings of each other. */
static size_t next_spelling(struct span name, struct span seen, size_t same, uint8_t *out)
{
    for (size_t at = same < name.len ? same + 1 : same; at-- > 0;)
        for (int b = at < seen.len ? seen.data[at] + 1 : ' '; b <= UINT8_MAX; b++)
            if (fold((uint8_t)b) == fold(name.data[at])) {
                memcpy(out, seen.data, at);
                out[at] = (uint8_t)b;
                return at + 1;
            }
    return 0;
}

/* An application reads below one prefix, so "a-b/c" and "a/b-c" can both exist. That of a project
 * ends with a slash, which also separates "shop/a" from "shop.a". */
static bool are_read_apart(const struct validator *c, struct span name, struct span other)
{
    struct span mine = project_name_of(name), theirs = project_name_of(other);
    return mine.len && theirs.len &&
           (!span_equal(mine, theirs) ||
            (name.data[mine.len] != other.data[mine.len] && project_exists(c->kv, mine)));
}

static bool collides(struct validator *c, struct span name, struct span other, struct span key)
{
    struct typed_value value;
    bool written;
    return !span_equal(name, other) && !are_read_apart(c, name, other) &&
           config_lookup_after_txn(c->kv, c->impact.txn, NULL, key, 0, &written, &value) &&
           (written || config_caller_may_read(c->callbacks, key));
}

/* Returns the name of another config that is the same variable, or an empty span. It jumps from one
 * possible spelling to the next, so its cost does not grow with the number of configs. */
static struct span find_twin(struct validator *c, struct span environment, struct span name,
                             struct span (*seek)(const struct validator *c, struct span from))
{
    struct span whole = config_build_store_key(c->scratch, environment, name);
    struct span folder = span_of(whole.data, whole.len - name.len);
    uint8_t *from = memcpy(arena_alloc(c->scratch, whole.len), whole.data, whole.len);
    size_t n = next_spelling(name, SPAN(""), 0, from + folder.len);
    for (int i = 0; n && i < SEEKS_MAX; i++) {
        struct span key = seek(c, span_of(from, folder.len + n));
        if (!span_starts(key, folder))
            break;
        struct span seen = span_from(key, folder.len);
        size_t same = 0;
        while (same < name.len && same < seen.len && fold(seen.data[same]) == fold(name.data[same]))
            same++;
        if (same == name.len && same == seen.len && collides(c, name, seen, key))
            return seen;
        n = next_spelling(name, seen, same, from + folder.len);
    }
    return SPAN_NONE;
}

/* All environments count, because inheritance or a promotion can bring two names together. */
static const char *twin_error(struct validator *c, struct span name)
{
    struct environment_names all = list_environments(c, name);
    /* A name that is not new needs no search, which costs most where its neighbours exist. */
    for (size_t i = 0; i < all.n; i++) {
        struct span key = config_build_store_key(c->scratch, all.items[i], name);
        if (span_equal(seek_store(c, key), key))
            return NULL;
    }
    for (size_t i = 0; i < all.n; i++) {
        struct span twin = find_twin(c, all.items[i], name, seek_store);
        if (!twin.len)
            twin = find_twin(c, all.items[i], name, seek_txn);
        if (twin.len)
            return arena_format(c->scratch,
                                "it would be the same environment variable as %.*s in %.*s; use "
                                "that name, or one that differs by more than case and punctuation",
                                SPAN_ARG(twin), SPAN_ARG(all.items[i]));
    }
    return NULL;
}

/* ---- numbers ---- */

/* Parsers read a number beyond the largest double as infinity, or refuse the whole document. */
static bool has_infinite_number(struct span json)
{
    for (size_t i = 0; i < json.len; i++) {
        size_t start = i;
        if (json.data[i] == '"')
            for (i++; i < json.len && json.data[i] != '"'; i++)
                i += json.data[i] == '\\';
        if (json.data[start] < '0' || json.data[start] > '9')
            continue;
        while (i + 1 < json.len && json.data[i + 1] && strchr("0123456789.eE+-", json.data[i + 1]))
            i++;
        if (jdoc_decimal_compare(jdoc_decimal(span_of(json.data + start, i + 1 - start)),
                                 jdoc_decimal(SPAN("1.7976931348623158e308"))) > 0)
            return true;
    }
    return false;
}

/* ---- puts ---- */

static void refuse(struct validator *c, struct span environment, struct span name, const char *why)
{
    add_error(c, ERR_BAD_REQUEST,
              &(struct config_error){ .environment = arena_copy(c->arena, environment),
                                      .key = arena_copy(c->arena, name),
                                      .message = arena_copy(c->arena, span_text(why)) });
}

static const char *name_or_folder_error(struct span name)
{
    name.len -= name.len > 1 && name.data[name.len - 1] == '/';
    return name_path_error(name);
}

static void check_config_put(struct validator *c, const struct kv_put *put)
{
    struct span environment, name;
    config_split_key(put->key, &environment, &name);
    if ((put->type == KV_NUMBER || put->type == KV_JSON) && has_infinite_number(put->value) &&
        !is_known(c, put->key, name, put->value))
        refuse(c, environment, name,
               "the number is too large for applications to read; stay below 1.79e308, or store "
               "it as text");
    if (kv_get(c->kv, put->key, 0))
        return;
    /* An object with the name of a folder holds Spring's properties that have a slash. */
    bool is_object = put->type == KV_JSON && span_starts(put->value, SPAN("{"));
    const char *why = is_object ? name_or_folder_error(name) : name_path_error(name);
    if (!why && !span_is(environment, MESH_ENVIRONMENT))
        why = twin_error(c, name);
    /* An import has many keys, and only quotes make a space at the end of one visible. */
    if (why && !is_known(c, put->key, name, SPAN_NONE))
        refuse(c, environment, name,
               arena_format(c->scratch, "key \"%.*s\": %s", SPAN_ARG(name), why));
}

static bool covers_a_config(struct validator *c, struct span name)
{
    struct environment_names all = list_environments(c, name);
    for (size_t i = 0; i < all.n; i++) {
        struct span key = config_build_store_key(c->scratch, all.items[i], name);
        if (span_starts(seek_store(c, key), key))
            return true;
    }
    return false;
}

/* The name of a schema or guard is that of a config, or a prefix that ends with a slash. */
static void check_rule_put(struct validator *c, struct span key, struct span prefix)
{
    if (!span_starts(key, prefix))
        return;
    struct span name = span_from(key, prefix.len);
    const char *why = name_or_folder_error(name);
    if (why && !has_had(c, key, SPAN_NONE) && !covers_a_config(c, name))
        refuse(c, SPAN_NONE, SPAN_NONE, why);
}

void config_check_new_name(struct validator *c, const struct kv_put *put)
{
    if (c->consent->raw || c->consent->accepted || c->consent->forced)
        return;
    if (span_starts(put->key, keys_prefix(KEYS_CONFIG)))
        check_config_put(c, put);
    check_rule_put(c, put->key, keys_prefix(KEYS_SCHEMA));
    check_rule_put(c, put->key, keys_prefix(KEYS_GUARD));
}
