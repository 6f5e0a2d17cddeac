/* Encodes, decodes and looks up the parts of CRDT values, such as one set element or one region's
 * total in a counter. */
#include "core/region/typed/typed.h"

struct span crdt_get_key_from_part_name(struct span name)
{
    struct span key;
    return span_sized(&name, SIZE_MAX, &key) ? key : SPAN_NONE;
}

/* Decodes a CRDT part, such as a set element, and sets *key to the CRDT key that it belongs to. The
 * timestamp and writer id in e->key are big-endian, so that parts sort in the order in which they
 * were written. */
bool crdt_decode_part_from_entry(const struct region_entry *e, struct span *key,
                                 struct crdt_part *out)
{
    enum { IDS = 1 + 2 * sizeof(uint64_t) };
    struct decoder name = { .rest = e->key }, value = { .rest = e->value };
    *key = decoder_read_length_prefixed(&name, INT32_MAX);
    *out = (struct crdt_part){ .tag = decoder_read_bounded_u8(&name, UINT8_MAX) };
    if (name.rest.len < IDS || !span_take(&name.rest, name.rest.len - IDS, &out->text))
        return false;
    decoder_read_bounded_u8(&name, 0);
    out->id = __builtin_bswap64(decoder_read_u64(&name));
    out->origin = __builtin_bswap64(decoder_read_u64(&name));
    out->gone = !e->value.len;
    out->serial = decoder_read_varint(&value);
    out->amount = (int64_t)decoder_read_varint(&value);
    out->region = decoder_read_length_prefixed(&value, REGION_NAME_MAX);
    out->value = value.rest;
    return !name.bad && (out->gone || !value.bad);
}

struct region_entry crdt_encode_part_as_entry(struct region_state *s, struct span key,
                                              const struct crdt_part *p)
{
    struct buf *b = &s->scratch;
    buf_reset(b);
    buf_sized(b, key);
    buf_u8(b, p->tag);
    buf_span(b, p->text);
    buf_u8(b, 0);
    buf_u64(b, __builtin_bswap64(p->id));
    buf_u64(b, __builtin_bswap64(p->origin));
    size_t len = b->len;
    if (!p->gone) {
        buf_varint(b, p->serial);
        buf_varint(b, (uint64_t)p->amount);
        buf_sized(b, p->region);
        buf_span(b, p->value);
    }
    return (struct region_entry){ .space = REGION_PART,
                                  .there = p->gone ? THERE_DELETED : THERE_VALUE,
                                  .key = span_of(b->data, len),
                                  .value = span_from(buf_all(b), len) };
}

static struct crdt_part *insert(struct crdt *t, size_t at)
{
    if (t->n == t->cap) {
        const struct crdt_part *old = t->parts;
        t->cap = t->cap ? 2 * t->cap : 4;
        t->parts = arena_alloc(t->arena, t->cap * sizeof(*old));
        if (t->n)
            memcpy(t->parts, old, t->n * sizeof(*old));
    }
    memmove(t->parts + at + 1, t->parts + at, (t->n++ - at) * sizeof(*t->parts));
    return &t->parts[at];
}

/* Compares two of the entries that make up a CRDT value, such as two elements of a set. The order
 * is the same as the byte order of their stored names, because `text` never contains a NUL. */
static int compare(const struct crdt_part *a, const struct crdt_part *b)
{
    int order = a->tag != b->tag ? a->tag - b->tag : span_compare(a->text, b->text);
    if (order || a->id != b->id)
        return order ? order : a->id < b->id ? -1 : 1;
    return (a->origin > b->origin) - (a->origin < b->origin);
}

struct crdt_part *crdt_find_or_add_part_for_update(struct crdt *crdt, struct crdt_part name)
{
    size_t at = 0;
    while (at < crdt->n && compare(&crdt->parts[at], &name) < 0)
        at++;
    if (at == crdt->n || compare(&crdt->parts[at], &name))
        *insert(crdt, at) = name;
    crdt->parts[at].changed = true;
    crdt->parts[at].gone = false;
    return &crdt->parts[at];
}

/* Counts the CRDT parts of `key` in a subtree. Also appends them to `t` in order, unless `t` is
 * NULL.
 *
 * `before` is true if a part of `key` was found to the left of this subtree, and `after` if one was
 * found to the right. If both are true, the whole subtree belongs to `key`, so key comparisons are
 * skipped. */
static size_t collect(struct tree_node *node, struct span key, bool before, bool after,
                      struct crdt *t)
{
    size_t n = 0;
    while (node) {
        struct non_kv_item *x = (struct non_kv_item *)(void *)node;
        struct span name = span_of(x->bytes, x->key_len), its_key;
        int order = before && after ? 0 : span_compare(key, crdt_get_key_from_part_name(name));
        struct crdt_part part;
        if (order == 0) {
            struct region_entry e = {
                .key = name, .value = span_of(x->bytes + x->key_len + x->author_len, x->value_len)
            };
            n += collect(node->child[0], key, before, true, t) + 1;
            before = true;
            if (t && crdt_decode_part_from_entry(&e, &its_key, &part)) {
                part.stored = x;
                *insert(t, t->n) = part;
            }
        }
        node = node->child[order >= 0];
    }
    return n;
}

struct crdt *crdt_load_state_of_key(const struct region_state *s, struct span key,
                                    struct arena *arena)
{
    struct crdt *t = ARENA_NEW(arena, struct crdt);
    *t = (struct crdt){ .key = key,
                        .type = region_get_crdt_type_of_key(s->table, key),
                        .arena = arena };
    collect(s->parts.root, key, false, false, t);
    return t;
}

size_t crdt_count_parts_of_key(const struct region_state *s, struct span key)
{
    return collect(s->parts.root, key, false, false, NULL);
}
