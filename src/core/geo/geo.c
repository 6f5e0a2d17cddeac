/* Parses the geo map and compiles it into a trie for address lookups; see geo.h. */
#include "core/geo/geo.h"
#include <stdio.h>
#include "base/hash.h"
#include "base/map.h"
#include "base/number.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/catalog/catalog.h"
#include "core/region/table/table.h"

/* This bit marks a child link in the trie as a leaf. The link then holds the index of a geo map
 * rule instead of the index of a node. */
#define LEAF (UINT32_C(1) << 31)
enum { CODES = 26 * 26, JUMP_BITS = 16, STRIDE_BITS = 4, SPARE_SHIFT = 28 };

struct list {
    struct list *alike; /* the next list with the same hash */
    uint32_t rule;      /* the first rule that uses this list */
    size_t n;
    struct span regions[];
};

struct rule {
    uint32_t line;
    const struct list *list;
};

struct fork {
    uint32_t link[2];
};
struct trie {
    VEC(struct fork) forks;
    uint32_t root;
};

/* A trie node that consumes four address bits at once, and so has 16 child links. Fewer than four
 * bits may be enough to reach a leaf. The link to such a leaf also stores how many of the four bits
 * were not needed, shifted left by SPARE_SHIFT. */
struct stride {
    uint32_t link[1 << STRIDE_BITS];
};

struct listed {
    struct geo_network network;
    uint32_t rule;
};

struct geo {
    struct alloc *alloc;
    struct arena arena;
    struct map lists;
    VEC(struct rule) rules;           /* the first rule is the default */
    VEC(struct listed) networks[129]; /* indexed by prefix length; used until geo_compile_map */
    uint32_t countries[CODES], continents[CODES];
    bool needs_database;
    uint32_t learn_line; /* line of the "learn" directive, or 0 */
    struct trie by_rule;
    /* The trie used for lookups, in which each node consumes four address bits. It is built from
     * `by_rule`, and sibling nodes that map to the same list of regions are merged.
     *
     * `jumps` is a shortcut for IPv4. Indexed by the first 16 bits of the address, it gives the
     * node at which the lookup starts. */
    VEC(struct stride) strides;
    uint32_t root, jumps[1 << JUMP_BITS];
    /* jump_bits[i] is the number of address bits that an IPv4 lookup skips when it starts at
     * jumps[i]. */
    uint8_t jump_bits[1 << JUMP_BITS];
};

bool geo_is_ipv4(const uint8_t address[16])
{
    return memcmp(address, "\0\0\0\0\0\0\0\0\0\0\xff\xff", GEO_IPV4_BITS / 8) == 0;
}

bool geo_parse_address(struct span text, uint8_t out[16])
{
    struct catalog_address a;
    if (!catalog_parse_address(text, &a))
        return false;
    memset(out, 0, 10);
    out[10] = out[11] = 0xff;
    if (a.host == CATALOG_IPV4)
        memcpy(out + GEO_IPV4_BITS / 8, a.bytes, 4);
    else
        memcpy(out, a.bytes, 16);
    return true;
}

/* ---- tries ---- */

static unsigned bit_at(const uint8_t *bytes, unsigned i)
{
    return bytes[i / 8] >> (7 - i % 8) & 1;
}

/* Returns a pointer to the trie's child link for the network `n`, creating nodes as needed. Returns
 * NULL if the trie is full. */
static uint32_t *link_of(struct geo *g, struct trie *t, const struct geo_network *n)
{
    uint32_t *link = &t->root;
    if (t->forks.n + n->bits > GEO_NODES_MAX)
        return NULL;
    VEC_RESERVE(&t->forks, g->alloc, t->forks.n + n->bits);
    for (unsigned i = 0; i < n->bits; i++) {
        if (*link & LEAF) {
            t->forks.items[t->forks.n] = (struct fork){ { *link, *link } };
            *link = (uint32_t)t->forks.n++;
        }
        link = &t->forks.items[*link].link[bit_at(n->bytes, i)];
    }
    return link;
}

static bool assign(struct geo *g, const struct geo_network *n, uint32_t rule)
{
    uint32_t *link = link_of(g, &g->by_rule, n);
    if (link)
        *link = LEAF | rule;
    return link != NULL;
}

/* Copies a subtree of the trie g->by_rule into `to`, and returns the link to the copy. Equal
 * sibling leaves are merged into one. If `by_list` is set, leaves are equal whenever their rules
 * have the same region list. */
static uint32_t merge(struct geo *g, uint32_t link, bool by_list, struct trie *to)
{
    if (link & LEAF)
        return by_list ? LEAF | g->rules.items[link & ~LEAF].list->rule : link;
    struct fork f = g->by_rule.forks.items[link];
    for (int i = 0; i < 2; i++)
        f.link[i] = merge(g, f.link[i], by_list, to);
    if (f.link[0] == f.link[1])
        return f.link[0];
    VEC_PUSH(&to->forks, g->alloc, f);
    return (uint32_t)to->forks.n - 1;
}

static uint32_t descend(const struct trie *t, uint32_t link, const uint8_t address[16],
                        unsigned *bits, unsigned most)
{
    const struct fork *forks = t->forks.items;
    unsigned at = *bits;
    for (; !(link & LEAF) && at < most; at++)
        link = forks[link].link[bit_at(address, at)];
    *bits = at;
    return link;
}

/* Converts a subtree of a binary trie into 16-way nodes (struct stride), and returns the link to
 * the new subtree. */
static uint32_t build_strides(struct geo *g, const struct trie *t, uint32_t link)
{
    struct stride s;
    if (link & LEAF)
        return link;
    for (unsigned i = 0; i < 1 << STRIDE_BITS; i++) {
        const uint8_t path[16] = { (uint8_t)(i << STRIDE_BITS) };
        unsigned bits = 0;
        uint32_t below = descend(t, link, path, &bits, STRIDE_BITS);
        s.link[i] = build_strides(g, t, below) | (STRIDE_BITS - bits) << SPARE_SHIFT;
    }
    VEC_PUSH(&g->strides, g->alloc, s);
    return (uint32_t)g->strides.n - 1;
}

static uint32_t stride_down(const struct geo *g, uint32_t link, const uint8_t address[16],
                            unsigned *bits, unsigned most)
{
    unsigned at = *bits;
    for (; !(link & LEAF) && at < most; at += STRIDE_BITS)
        link = g->strides.items[link].link[address[at / 8] >> (STRIDE_BITS - at % 8) & 15];
    *bits = at;
    return link;
}

struct geo_answer geo_find_regions(const struct geo *g, const uint8_t address[16])
{
    uint32_t link = g->root;
    unsigned bits = 0, least = 0;
    if (geo_is_ipv4(address)) {
        unsigned front = (unsigned)address[12] << 8 | address[13];
        link = g->jumps[front];
        bits = g->jump_bits[front];
        least = GEO_IPV4_BITS;
    }
    link = stride_down(g, link, address, &bits, 128) & ~LEAF;
    bits -= link >> SPARE_SHIFT;
    const struct list *l = g->rules.items[link % (1 << SPARE_SHIFT)].list;
    return (struct geo_answer){ l->regions, l->n, (uint8_t)(bits > least ? bits : least) };
}

uint32_t geo_find_map_line_number_for_address(const struct geo *g, const uint8_t address[16])
{
    unsigned bits = 0;
    return g->rules.items[descend(&g->by_rule, g->by_rule.root, address, &bits, 128) & ~LEAF].line;
}

/* ---- parsing ---- */

static struct span next_line(struct span *text)
{
    const uint8_t *end = memchr(text->data, '\n', text->len);
    struct span line = span_of(text->data, end ? (size_t)(end - text->data) : text->len);
    const uint8_t *comment = memchr(line.data, '#', line.len);
    *text = span_from(*text, line.len + (end != NULL));
    return span_of(line.data, comment ? (size_t)(comment - line.data) : line.len);
}

/* CSV separators and quotes count as whitespace. */
static struct span next_word(struct span *line)
{
    static const char blanks[] = " \t\r,;\"";
    size_t len = 0;
    while (line->len && memchr(blanks, line->data[0], sizeof(blanks) - 1))
        *line = span_from(*line, 1);
    while (len < line->len && !memchr(blanks, line->data[len], sizeof(blanks) - 1))
        len++;
    struct span word = span_of(line->data, len);
    *line = span_from(*line, len);
    return word;
}

static bool add_name(struct span names[GEO_REGIONS_MAX], size_t *n, struct span name)
{
    for (size_t i = 0; i < *n; i++)
        if (span_equal(names[i], name))
            return true;
    if (*n == GEO_REGIONS_MAX || !region_name_is_valid(name))
        return false;
    names[(*n)++] = name;
    return true;
}

static const struct list *intern(struct geo *g, const struct span *names, size_t n)
{
    uint64_t hash = 1;
    for (size_t i = 0; i < n; i++)
        hash = hash_bytes(names[i], hash);
    for (const struct list *l = map_get(&g->lists, hash); l; l = l->alike) {
        bool same = l->n == n;
        for (size_t i = 0; same && i < n; i++)
            same = span_equal(l->regions[i], names[i]);
        if (same)
            return l;
    }
    struct list *l = arena_alloc(&g->arena, sizeof(*l) + n * sizeof(*names));
    *l = (struct list){ map_get(&g->lists, hash), (uint32_t)g->rules.n, n };
    for (size_t i = 0; i < n; i++)
        l->regions[i] = arena_copy(&g->arena, names[i]);
    map_set(&g->lists, hash, l);
    return l;
}

/* Adds a rule for one line of the geo map. The rule lists the line's regions, followed by the
 * remaining regions of the "default" line. */
static void push_rule(struct geo *g, struct span names[GEO_REGIONS_MAX], size_t n, uint32_t line)
{
    const struct list *rest = g->rules.n ? g->rules.items[0].list : NULL;
    for (size_t i = 0; rest && i < rest->n; i++)
        add_name(names, &n, rest->regions[i]);
    struct rule r = { line, intern(g, names, n) };
    VEC_PUSH(&g->rules, g->alloc, r);
}

static bool add_rule(struct geo *g, struct span words, uint32_t line)
{
    struct span names[GEO_REGIONS_MAX], word;
    size_t n = 0;
    while ((word = next_word(&words)).len)
        if (!add_name(names, &n, word))
            return false;
    if (!n)
        return false;
    push_rule(g, names, n, line);
    return true;
}

static uint32_t *code_in(uint32_t table[CODES], struct span code)
{
    unsigned first = code.len == 2 ? (code.data[0] | 0x20u) - 'a' : 26;
    unsigned second = code.len == 2 ? (code.data[1] | 0x20u) - 'a' : 26;
    return first < 26 && second < 26 ? &table[first * 26 + second] : NULL;
}

static bool network_read(struct span text, struct geo_network *out)
{
    const uint8_t *slash = memchr(text.data, '/', text.len);
    size_t len = slash ? (size_t)(slash - text.data) : text.len;
    int64_t front = memchr(text.data, ':', len) ? 0 : GEO_IPV4_BITS, bits = 128 - front;
    if (!geo_parse_address(span_of(text.data, len), out->bytes) ||
        (slash && !number_read(span_from(text, len + 1), &bits)) || front + bits > 128)
        return false;
    out->bits = (uint8_t)(front + bits);
    for (unsigned i = out->bits; i < 128; i++)
        if (bit_at(out->bytes, i))
            return false;
    return true;
}

/* Maps `word` (a network, country or continent) to the rule of the line that is being parsed. If an
 * earlier line also named `word`, sets *before to that line's rule. Otherwise sets *before to the
 * current line's rule. */
static bool assign_subject(struct geo *g, struct span word, struct map *seen, uint32_t *before)
{
    struct listed l = { .rule = (uint32_t)g->rules.n - 1 };
    uint32_t *slot = NULL;
    *before = 0;
    if (span_is(word, "default"))
        return true;
    if (span_starts(word, SPAN("country:")))
        slot = code_in(g->countries, span_from(word, sizeof("country:") - 1));
    else if (span_starts(word, SPAN("continent:")))
        slot = code_in(g->continents, span_from(word, sizeof("continent:") - 1));
    if (slot) {
        g->needs_database = true;
        *before = *slot ? *slot : l.rule;
        *slot = l.rule;
        return true;
    }
    if (!network_read(word, &l.network))
        return false;
    uint64_t hash = hash_bytes(span_of(&l.network, sizeof(l.network)), 1);
    *before = map_get(seen, hash) ? (uint32_t)(uintptr_t)map_get(seen, hash) : l.rule;
    map_set(seen, hash, (void *)(uintptr_t)l.rule);
    VEC_PUSH(&g->networks[l.network.bits], g->alloc, l);
    return true;
}

static bool read_line(struct geo *g, struct span word, struct span rest, uint32_t line,
                      struct map *seen, char *why)
{
    uint32_t before;
    if (line > GEO_LINES_MAX)
        snprintf(why, GEO_WHY_MAX, "there are more than %d lines", GEO_LINES_MAX);
    else if (!add_rule(g, rest, line))
        snprintf(why, GEO_WHY_MAX, "line %u: expected 1 to 32 region names", line);
    else if (!assign_subject(g, word, seen, &before))
        snprintf(
            why, GEO_WHY_MAX,
            "line %u: expected a network without host bits, country:XX, continent:XX or default",
            line);
    else if (g->rules.items[before].list != g->rules.items[g->rules.n - 1].list)
        snprintf(why, GEO_WHY_MAX, "line %u: line %u has other regions for the same addresses",
                 line, g->rules.items[before].line);
    else
        return true;
    return false;
}

static bool read_lines(struct geo *g, struct span text, bool defaults, char *why)
{
    struct map seen;
    bool good = true;
    map_open(&seen, g->alloc);
    for (uint32_t line = 1; text.len && good; line++) {
        struct span rest = next_line(&text), word = next_word(&rest);
        if (span_is(word, "learn") && !next_word(&rest).len)
            g->learn_line = line;
        else if (word.len && span_is(word, "default") == defaults)
            good = read_line(g, word, rest, line, &seen, why);
    }
    map_close(&seen);
    return good;
}

struct geo *geo_routing_map_open(struct alloc *alloc, struct span text, char why[GEO_WHY_MAX])
{
    struct geo *g = mem_zero(alloc, sizeof(*g));
    uint8_t *lower = mem_alloc(alloc, text.len + 1);
    g->alloc = alloc;
    g->by_rule.root = LEAF;
    arena_open(&g->arena, alloc);
    map_open(&g->lists, alloc);
    for (size_t i = 0; i < text.len; i++)
        lower[i] = ascii_lower(text.data[i]);
    text.data = lower;
    snprintf(why, GEO_WHY_MAX, "a line \"default REGION...\" is missing");
    bool good = read_lines(g, text, true, why) && g->rules.n && read_lines(g, text, false, why);
    mem_free(alloc, lower, text.len + 1);
    if (!good)
        geo_routing_map_close(g);
    return good ? g : NULL;
}

bool geo_needs_geoip_database(const struct geo *g)
{
    return g->needs_database;
}

bool geo_is_rtt_learning_enabled(const struct geo *g)
{
    return g->learn_line != 0;
}

bool geo_add_network_from_measured_rtts(struct geo *g, const struct geo_network *network,
                                        const struct span *regions_nearest_first, size_t count)
{
    const struct list *all = g->rules.items[0].list;
    struct span names[GEO_REGIONS_MAX];
    size_t known = 0;
    for (size_t i = 0; i < count; i++)
        for (size_t k = 0; k < all->n; k++)
            if (span_equal(regions_nearest_first[i], all->regions[k]))
                add_name(names, &known, regions_nearest_first[i]);
    if (known < 2 || !g->learn_line)
        return true;
    push_rule(g, names, known, g->learn_line);
    return assign(g, network, (uint32_t)g->rules.n - 1);
}

bool geo_add_network_from_geoip_database(struct geo *g, const struct geo_network *network,
                                         const char *country, const char *continent)
{
    const uint32_t *rule = code_in(g->countries, span_text(country));
    if (!rule || !*rule)
        rule = code_in(g->continents, span_text(continent));
    return !rule || !*rule || assign(g, network, *rule);
}

static void fill_jumps(struct geo *g)
{
    uint8_t address[16] = { [10] = 0xff, [11] = 0xff };
    unsigned depth = 0;
    uint32_t ipv4 = stride_down(g, g->root, address, &depth, GEO_IPV4_BITS);
    for (unsigned front = 0; front < 1 << JUMP_BITS; front++) {
        unsigned bits = depth;
        address[12] = (uint8_t)(front >> 8);
        address[13] = (uint8_t)front;
        g->jumps[front] = stride_down(g, ipv4, address, &bits, GEO_IPV4_BITS + JUMP_BITS);
        g->jump_bits[front] = (uint8_t)bits;
    }
}

bool geo_compile_map(struct geo *g)
{
    struct trie merged = { 0 }, by_list = { 0 };
    for (size_t bits = 0; bits <= 128; bits++) { /* longer prefixes overwrite shorter ones */
        for (size_t i = 0; i < g->networks[bits].n; i++)
            if (!assign(g, &g->networks[bits].items[i].network, g->networks[bits].items[i].rule))
                return false;
        VEC_CLOSE(&g->networks[bits], g->alloc);
    }
    merged.root = merge(g, g->by_rule.root, false, &merged);
    VEC_CLOSE(&g->by_rule.forks, g->alloc);
    g->by_rule = merged;
    by_list.root = merge(g, merged.root, true, &by_list);
    g->root = build_strides(g, &by_list, by_list.root);
    VEC_CLOSE(&by_list.forks, g->alloc);
    fill_jumps(g);
    return true;
}

void geo_routing_map_close(struct geo *g)
{
    for (size_t bits = 0; bits <= 128; bits++)
        VEC_CLOSE(&g->networks[bits], g->alloc);
    VEC_CLOSE(&g->rules, g->alloc);
    VEC_CLOSE(&g->by_rule.forks, g->alloc);
    VEC_CLOSE(&g->strides, g->alloc);
    map_close(&g->lists);
    arena_close(&g->arena);
    mem_free(g->alloc, g, sizeof(*g));
}
