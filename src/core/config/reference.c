/* References in configs: parsing them, listing those in a value, and detecting cycles.
 *
 * Two concurrent writes can form a cycle that neither forms alone. So each write carries compares
 * on all keys that its check read (read_set_build_compares). The later write then fails and is
 * checked again.
 *
 * A raw write or a new parent can still create a cycle unnoticed. Reading an affected config then
 * fails. */
#include "base/check.h"
#include "base/hash.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/config/memo.h"
#include "wire/protobuf/protobuf.h"

enum {
    /* References followed per request; the next limit is on the values that contain them. */
    WALK_REFERENCES_MAX = 5000,
    WALK_BYTES_MAX = 16 << 20,
    SEEN_MAX = 1024,          /* keys in the read set of one write */
    SEEN_BETWEEN_MAX = 10000, /* keys that the fallback range compare can span */
};

/* ---- parsing ---- */

bool reference_read(struct span text, struct reference *out)
{
    const uint8_t *colon = text.len ? memchr(text.data, ':', text.len) : NULL;
    size_t n = colon ? (size_t)(colon - text.data) : 0;
    struct span rest = colon ? span_from(text, n + 1) : text;
    *out = (struct reference){ .text = text };
    if (!colon || !span_is(span_of(text.data, n), "secret")) {
        /* "${:a:b}" names a key with a colon. */
        out->environment = n ? span_of(text.data, n) : SPAN_NONE;
        out->key = rest;
        return rest.len && rest.len <= CONFIG_KEY_MAX &&
               (!n || environment_name_is_valid(out->environment));
    }
    const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
    size_t at = slash ? (size_t)(slash - rest.data) : 0;
    out->secret = true;
    out->name_space = span_of(rest.data, at);
    out->key = slash ? span_from(rest, at + 1) : SPAN_NONE;
    const uint8_t *hash = out->key.len ? memrchr(out->key.data, '#', out->key.len) : NULL;
    if (hash) {
        size_t len = (size_t)(hash - out->key.data);
        out->member = span_from(out->key, len + 1);
        out->key.len = len;
    }
    return secret_namespace_good(out->name_space) && secret_path_good(out->key);
}

struct reference_visitor {
    void (*visit)(void *context, const struct reference *r);
    void *context;
};

/* Must find the same references as expand_text in resolve.c. */
bool reference_next(struct span *rest, struct span *text)
{
    const uint8_t *dollar, *end;
    while (rest->len && (dollar = memmem(rest->data, rest->len, "${", 2)) != NULL) {
        bool escaped = dollar > rest->data && dollar[-1] == '$';
        *rest = span_from(*rest, (size_t)(dollar - rest->data) + 2);
        if (escaped)
            continue;
        end = rest->len ? memchr(rest->data, '}', rest->len) : NULL;
        if (!end)
            return false;
        *text = span_of(rest->data, (size_t)(end - rest->data));
        *rest = span_from(*rest, text->len + 1);
        return true;
    }
    return false;
}

static void each_in_text(const struct reference_visitor *e, struct span rest)
{
    struct reference r;
    for (struct span text; reference_next(&rest, &text);)
        if (reference_read(text, &r))
            e->visit(e->context, &r);
}

struct span config_next_json_string(struct span json, size_t *at)
{
    for (const uint8_t *quote;
         *at < json.len && (quote = memchr(json.data + *at, '"', json.len - *at));) {
        size_t start = (size_t)(quote - json.data), end = start + 1;
        for (; end < json.len && json.data[end] != '"'; end++)
            if (json.data[end] == '\\')
                end++;
        if (end++ >= json.len)
            break;
        for (*at = end; *at < json.len && json.data[*at] <= ' ';)
            ++*at;
        if (*at == json.len ? start == 0 : json.data[*at] != ':')
            return span_of(quote, end - start);
    }
    return SPAN_NONE;
}

static void each_in_json(const struct reference_visitor *e, struct span json, struct arena *arena)
{
    struct jdoc *string;
    struct jdoc_fault fault;
    size_t at = 0;
    for (struct span quoted; (quoted = config_next_json_string(json, &at)).len;)
        if (resolve_has_references(quoted) && jdoc_read(quoted, arena, &string, &fault) == ERR_OK)
            each_in_text(e, string->text);
}

void config_for_each_reference(struct span value, uint8_t type, struct arena *arena,
                               void (*visit)(void *context, const struct reference *r),
                               void *context)
{
    struct reference_visitor e = { visit, context };
    struct arena strings;
    if (!resolve_has_references(value))
        return;
    arena_open(&strings, arena->alloc);
    if (type == KV_STRING || (type == KV_BYTES && utf8_valid(value)))
        each_in_text(&e, value);
    else if (type == KV_JSON)
        each_in_json(&e, value, &strings);
    arena_close(&strings);
}

/* ---- read sets ---- */

void read_set_add(struct read_set *s, struct span key, int64_t mod_revision)
{
    if (s->over)
        return;
    uint64_t hash = hash_bytes(key, 0);
    for (size_t i = 0; i < s->n; i++)
        if (s->items[i].hash == hash && span_equal(s->items[i].key, key))
            return;
    s->over = s->n == SEEN_MAX;
    if (s->n == SEEN_MAX)
        return;
    /* The array is full at each power of two; most writes read only a key or two. */
    if ((s->n & (s->n - 1)) == 0) {
        struct read_key *more = ARENA_ARRAY(s->arena, struct read_key, s->n ? 2 * s->n : 1);
        if (s->n)
            memcpy(more, s->items, s->n * sizeof(*more));
        s->items = more;
    }
    s->items[s->n++] = (struct read_key){ arena_copy(s->arena, key), mod_revision, hash };
}

/* Fallback for too many keys: one range compare, which fails if any key from the first to the last
 * is put. */
static bool range_compare(const struct read_set *s, const struct kv *kv, struct kv_compare *out)
{
    struct span first = s->items[0].key, last = first;
    for (size_t i = 1; i < s->n; i++) {
        first = span_compare(s->items[i].key, first) < 0 ? s->items[i].key : first;
        last = span_compare(s->items[i].key, last) > 0 ? s->items[i].key : last;
    }
    uint8_t *end = arena_zero(s->arena, last.len + 1); /* the smallest key after `last` */
    memcpy(end, last.data, last.len);
    *out = (struct kv_compare){ .key = first,
                                .range_end = span_of(end, last.len + 1),
                                .target = KV_IF_MOD,
                                .result = KV_IF_LESS,
                                .number = kv_revision(kv) + 1 };
    return !s->over && kv_count(kv, first, out->range_end) <= SEEN_BETWEEN_MAX;
}

/* A compare reveals whether a key has changed, so the caller needs read permission on it. */
static bool may_compare(const struct config_callbacks *world, const struct kv_compare *c)
{
    return config_authorize_read(world, c->key, c->range_end) == ERR_OK;
}

bool read_set_build_compares(const struct read_set *s, const struct config_callbacks *world,
                             const struct kv *kv, struct kv_compare *out, size_t room, size_t *n)
{
    *n = 0;
    if (s->n > room || s->over) {
        *n = 1;
        return room > 0 && range_compare(s, kv, out) && may_compare(world, out);
    }
    for (size_t i = 0; i < s->n; i++) {
        out[*n] = (struct kv_compare){ .key = s->items[i].key,
                                       .target = KV_IF_MOD,
                                       .result = KV_IF_EQUAL,
                                       .number = s->items[i].mod_revision };
        *n += may_compare(world, &out[*n]);
    }
    return true;
}

/* ---- cycles ----
 *
 * At this point the config has been resolved in its own environment. An environment that inherits
 * it can override other configs and thereby form a new cycle. Only names are followed here, and no
 * values are revealed to the caller. */

struct visited_config {
    struct span environment, full;
    struct typed_value found;
    uint64_t hash;
};

struct chain {
    struct span environment;
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n;
    struct chain *next;
};

struct cycles {
    const struct links *links; /* may be NULL */
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *arena;
    struct read_set *seen;
    struct chain *chains;
    struct value_memo memo;
    /* Visited configs, up to WALK_REFERENCES_MAX; the first is the start. */
    struct visited_config *places;
    size_t n;
    const struct visited_config *at;
    size_t references, bytes; /* running totals for the whole request */
    bool back;
};

struct cycles *reference_cycle_finder_open(const struct links *links, const struct kv *kv,
                                           const struct kv_txn *txn, struct arena *arena,
                                           struct read_set *seen)
{
    struct cycles *r = ARENA_NEW(arena, struct cycles);
    *r = (struct cycles){ .links = links, .kv = kv, .txn = txn, .arena = arena, .seen = seen };
    return r;
}

static const struct chain *chain_of(struct cycles *r, struct span environment)
{
    struct chain *c = r->chains;
    while (c && !span_equal(c->environment, environment))
        c = c->next;
    if (c)
        return c;
    c = ARENA_NEW(r->arena, struct chain);
    c->environment = arena_copy(r->arena, environment);
    c->n = environment_ancestry_after_txn_cached(r->links, r->kv, r->txn, c->environment, 0,
                                                 r->arena, c->levels);
    c->next = r->chains;
    return r->chains = c;
}

/* Finds the config that an environment sees under a key. Returns false if there is none. */
static bool find_config(struct cycles *r, struct span environment, struct span key,
                        struct visited_config *out)
{
    const struct chain *c = chain_of(r, environment);
    bool fresh, there = false;
    for (size_t i = 0; i < c->n && !there; i++) {
        out->full = config_build_store_key(r->arena, c->levels[i], key);
        there = config_lookup_after_txn(r->kv, r->txn, r->seen, out->full, 0, &fresh, &out->found);
    }
    out->environment = c->environment;
    out->hash = hash_bytes(out->full, hash_bytes(c->environment, 0));
    return there;
}

static void follow_reference(void *context, const struct reference *ref)
{
    struct cycles *r = context;
    struct span environment = ref->environment.len ? ref->environment : r->at->environment;
    struct visited_config next;
    if (r->back || ++r->references > WALK_REFERENCES_MAX || ref->secret ||
        !find_config(r, environment, ref->key, &next))
        return;
    for (size_t i = 0; i < r->n; i++) {
        const struct visited_config *p = &r->places[i];
        if (p->hash != next.hash || !span_equal(p->full, next.full) ||
            !span_equal(p->environment, next.environment))
            continue;
        r->back = i == 0;
        return;
    }
    r->places[r->n++] = next;
}

/* True if following the references of a config leads back to that config. */
static bool leads_back(struct cycles *r, const struct visited_config *start)
{
    if (!value_memo_has_references(&r->memo, start->found.value, r->arena))
        return false;
    if (!r->places)
        r->places = ARENA_ARRAY(r->arena, struct visited_config, WALK_REFERENCES_MAX + 1);
    r->back = false;
    r->places[0] = *start;
    r->n = 1;
    for (size_t i = 0; i < r->n && !r->back; i++) {
        r->at = &r->places[i];
        if (!value_memo_has_references(&r->memo, r->at->found.value, r->arena))
            continue;
        r->bytes += r->at->found.value.len;
        if (r->bytes > WALK_BYTES_MAX || r->references > WALK_REFERENCES_MAX)
            return false;
        config_for_each_reference(r->at->found.value, r->at->found.type, r->arena, follow_reference,
                                  r);
    }
    return r->back;
}

enum err reference_find_cycle(struct cycles *r, struct span environment, struct span key,
                              struct span *seen_by)
{
    struct environment_names found = environment_list_heirs(r->kv, key, r->arena);
    /* The environment itself, which may have no record, and then its descendants. */
    for (size_t i = 0; i <= found.n; i++) {
        struct span name = i ? found.items[i - 1] : environment;
        const struct chain *c = chain_of(r, name);
        struct visited_config start;
        bool heir = false;
        for (size_t k = 0; k < c->n; k++)
            heir = heir || span_equal(c->levels[k], environment);
        if (!heir || (i && span_equal(name, environment)) || !find_config(r, name, key, &start))
            continue;
        *seen_by = name;
        if (leads_back(r, &start))
            return ERR_CYCLE;
        if (r->bytes > WALK_BYTES_MAX || r->references > WALK_REFERENCES_MAX)
            return ERR_REFERENCE_LIMIT;
    }
    return ERR_OK;
}
