/* Keeps the compiled flags of one reader, and encodes the difference between two such sets. */
#include "core/flagrule/flagrule_int.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/map.h"
#include "core/flagset/segment.h"
#include "core/flagset/withheld.h"
#include "wire/jdoc/jdoc.h"

enum {
    BUILD_BYTES = 512 << 10, /* the work of one flagrule_build, in bytes read and written */
    RULE_BYTES = 16,         /* the work of translating one operation */
    SHARED_BYTES_MAX = 4 << 20,
    PAGE_SLOTS = 128,
};

/* A compiled flag, or all shared rules. Its name and its JSON follow it. */
struct item {
    size_t holders;
    struct span name, json;
    uint64_t digest; /* of all that it was compiled from */
    uint64_t json_hash;
    uint64_t references; /* a hash of the names of its segments */
    size_t definition_bytes;
    struct flag_summary summary;
};

struct slot {
    struct item *item;
    bool gives_up; /* The flag is sent without its rule, because of a limit. */
};

/* An update shares the pages that it does not change. All but a bundle's last page are full. */
struct page {
    size_t holders, n;
    struct slot slots[PAGE_SLOTS];
};

enum mention { AS_PREREQUISITE, AS_SEGMENT, AS_SENT_SEGMENT };

/* What a full build has learned from all flags together. The updates after it share this. */
struct survey {
    size_t holders;
    struct map mentions; /* a set of mention_id */
    /* The same segments are sent while the size of all definitions is in this half-open range. */
    size_t bytes_min, bytes_end;
};

/* Sums over all slots. */
struct totals {
    size_t n_remote, json_bytes, definition_bytes;
    uint64_t digest;
};

struct flagrule_bundle {
    struct alloc *alloc;
    size_t holders, pages_max, n;
    struct totals totals;
    bool complete;
    struct item *shared;
    struct survey *survey;
    struct page *pages[]; /* Their slots are sorted by name. */
};

static struct item *item_new(struct alloc *alloc, struct span name, struct span json,
                             uint64_t digest)
{
    struct item *item = mem_zero(alloc, sizeof(*item) + name.len + json.len);
    uint8_t *texts = (uint8_t *)(item + 1);
    if (name.len)
        memcpy(texts, name.data, name.len);
    memcpy(texts + name.len, json.data, json.len);
    *item = (struct item){ .holders = 1,
                           .name = span_of(texts, name.len),
                           .json = span_of(texts + name.len, json.len),
                           .digest = digest,
                           .json_hash = hash_bytes(json, 0) };
    return item;
}

static void item_release(struct alloc *alloc, struct item *item)
{
    if (item && !--item->holders)
        mem_free(alloc, item, sizeof(*item) + item->name.len + item->json.len);
}

static struct item *item_retain(struct item *item)
{
    item->holders++;
    return item;
}

struct flagrule_bundle *flagrule_retain(struct flagrule_bundle *b)
{
    b->holders++;
    return b;
}

void flagrule_release(struct flagrule_bundle *b)
{
    CHECK(!b || b->holders > 0);
    if (!b || --b->holders)
        return;
    for (size_t i = 0; i * PAGE_SLOTS < b->n; i++) {
        struct page *page = b->pages[i];
        if (--page->holders)
            continue;
        for (size_t k = 0; k < page->n; k++)
            item_release(b->alloc, page->slots[k].item);
        mem_free(b->alloc, page, sizeof(*page));
    }
    item_release(b->alloc, b->shared);
    if (!--b->survey->holders) {
        map_close(&b->survey->mentions);
        mem_free(b->alloc, b->survey, sizeof(*b->survey));
    }
    mem_free(b->alloc, b, sizeof(*b) + b->pages_max * sizeof(struct page *));
}

static struct flagrule_bundle *bundle_new(struct alloc *alloc, size_t slots_max,
                                          struct survey *survey)
{
    size_t pages_max = slots_max / PAGE_SLOTS + 1;
    struct flagrule_bundle *b = mem_zero(alloc, sizeof(*b) + pages_max * sizeof(struct page *));
    *b = (struct flagrule_bundle){
        .alloc = alloc, .holders = 1, .pages_max = pages_max, .survey = survey
    };
    survey->holders++;
    return b;
}

static struct slot *slot_at(const struct flagrule_bundle *b, size_t i)
{
    return &b->pages[i / PAGE_SLOTS]->slots[i % PAGE_SLOTS];
}

/* Takes over a reference to the slot's item. */
static void append(struct flagrule_bundle *b, struct slot slot)
{
    struct page **page = &b->pages[b->n++ / PAGE_SLOTS];
    if (!*page) {
        *page = mem_zero(b->alloc, sizeof(**page));
        (*page)->holders = 1;
    }
    CHECK((*page)->holders == 1);
    (*page)->slots[(*page)->n++] = slot;
}

/* `times` is 1 to add the slot, or SIZE_MAX to subtract it. */
static void add_to_totals(struct totals *t, struct slot slot, size_t times)
{
    const struct item *item = slot.item;
    uint64_t hash = slot.gives_up ? hash_bytes(item->name, item->digest) : item->json_hash;
    t->n_remote += times * (slot.gives_up || item->summary.has_remote);
    t->json_bytes += times * item->json.len;
    t->definition_bytes += times * item->definition_bytes;
    t->digest += times == 1 ? hash : -hash;
}

static uint64_t mention_id(struct span name, enum mention as)
{
    return hash_bytes(name, as) | 1;
}

static bool mentions(const struct flagrule_bundle *b, struct span name, enum mention as)
{
    return map_get(&b->survey->mentions, mention_id(name, as)) != NULL;
}

static void mention(struct flagrule_bundle *b, struct span name, enum mention as)
{
    map_set(&b->survey->mentions, mention_id(name, as), b->survey);
}

bool flagrule_depends_on(const struct flagrule_bundle *b, struct span name, bool is_segment)
{
    return mentions(b, name, is_segment ? AS_SEGMENT : AS_PREREQUISITE);
}

size_t flagrule_size(const struct flagrule_bundle *b)
{
    return b->totals.json_bytes + b->shared->json.len;
}

uint64_t flagrule_digest(const struct flagrule_bundle *b)
{
    return b->totals.digest + b->shared->json_hash;
}

bool flagrule_is_complete(const struct flagrule_bundle *b)
{
    return b->complete;
}

size_t flagrule_count_remote(const struct flagrule_bundle *b)
{
    return b->totals.n_remote;
}

/* ---- building ---- */

/* The most that the server spends on a flag and on its prerequisites. */
struct chain {
    const struct flag *flag; /* NULL unless its prerequisites are evaluated */
    double visit_steps, prerequisite_steps, steps;
    unsigned height; /* 0 until the others are known */
};

struct segment_use {
    size_t n;        /* references from the reader's flags */
    uint64_t digest; /* of its condition */
    bool examined, hidden;
    bool nests; /* It is a shared segment that may use others. */
};

struct builder {
    const struct flagrule_reader *reader;
    struct flagrule_bundle *bundle;
    struct shared_translations shared;
    struct arena arena, flag_arena;
    struct buf json;
    struct chain *chains;         /* one for each flag of the part */
    struct segment_use *segments; /* one for each segment of the set */
    uint64_t shared_digest;       /* of all shared segments */
    size_t work, bytes;
    uint64_t compiled;
};

/* True if the JSON text may have this name, perhaps with escapes for "$" or lower-case letters. */
static bool may_mention(struct span json, struct span name)
{
    return span_contains(json, name) || span_contains(json, SPAN("\\u0024")) ||
           span_contains(json, SPAN("\\u006")) || span_contains(json, SPAN("\\u007"));
}

/* ---- segments ---- */

/* Returns the index of the segment with this name after examining it, or -1. */
static long find_segment(struct builder *b, struct span name)
{
    const struct flagrule_reader *r = b->reader;
    long i = shared_rules_find(b->shared.rules, name);
    if (i < 0 || b->segments[i].examined)
        return i;
    struct segment_use *u = &b->segments[i];
    bool is_shared = (size_t)i < flagset_count_shared(r->set);
    u->examined = true;
    u->hidden =
        is_shared ? !r->reads_shared : !flagset_part_has_segment(r->set, &r->part, (size_t)i);
    if (u->hidden)
        return i;
    struct span text = flagset_segment(r->set, (size_t)i)->raw;
    u->nests = is_shared && may_mention(text, SPAN("$ref"));
    u->digest = u->nests ? b->shared_digest : hash_bytes(text, 1);
    return i;
}

static void count_use(void *context, struct span name)
{
    struct builder *b = context;
    long i = find_segment(b, name);
    if (i >= 0)
        b->segments[i].n++;
}

static void mention_segment(void *bundle, struct span name)
{
    mention(bundle, name, AS_SEGMENT);
}

/* A change of the rules that are sent apart from the flags makes an SDK load all flags again. So
 * each flag gets its own copy of a segment, unless the copies would be larger than all flags. */
static void choose_sent_segments(struct builder *b)
{
    const struct flagrule_reader *r = b->reader;
    const struct fval *named = b->shared.named;
    struct survey *survey = b->bundle->survey;
    size_t flag_bytes = FLAGRULE_CHUNK_BYTES;
    for (size_t i = 0; named->n && i < r->part.n; i++) {
        struct span definition = flagset_definition(r->set, r->part.names[i]);
        flag_bytes += definition.len;
        segment_visit_references(definition, b->bundle->alloc, count_use, b);
    }
    size_t shared_bytes = 0;
    for (size_t i = 0; i < flagset_count_shared(r->set); i++) {
        shared_bytes += named->members[i].raw.len;
        segment_visit_references(named->members[i].raw, b->bundle->alloc, mention_segment,
                                 b->bundle);
    }
    for (uint32_t i = 0; i < named->n; i++) {
        const struct segment_use *u = &b->segments[i];
        size_t bytes = u->hidden ? 0 : u->n * (u->nests ? shared_bytes : named->members[i].raw.len);
        b->shared.summaries[i].is_sent = bytes > flag_bytes;
        if (bytes > flag_bytes) {
            mention(b->bundle, named->members[i].name, AS_SENT_SEGMENT);
            survey->bytes_end = bytes < survey->bytes_end ? bytes : survey->bytes_end;
        } else if (bytes > survey->bytes_min) {
            survey->bytes_min = bytes;
        }
    }
}

static struct item *build_shared(struct builder *b, struct item *previous)
{
    const struct fval *named = b->shared.named;
    uint64_t digest = 0;
    choose_sent_segments(b);
    for (uint32_t i = 0; i < named->n; i++)
        if (b->shared.summaries[i].is_sent)
            digest = hash_bytes(named->members[i].name, digest ^ b->segments[i].digest);
    if (previous && previous->digest == digest)
        return item_retain(previous);
    buf_text(&b->json, "{");
    for (uint32_t i = 0; i < named->n; i++) {
        const struct expr *e = translate_shared(&b->shared, i);
        if (!e)
            continue;
        buf_text(&b->json, b->json.len > 1 ? "," : "");
        jdoc_write_text(named->members[i].name, &b->json);
        buf_u8(&b->json, ':');
        expr_write(b->json.len < SHARED_BYTES_MAX ? e : &expr_remote, digest, &b->json);
    }
    buf_text(&b->json, "}");
    return item_new(b->bundle->alloc, SPAN_NONE, buf_all(&b->json), digest);
}

/* What the segments of one flag add to its source. */
struct flag_segments {
    struct builder *builder;
    uint64_t digest, references;
    bool hidden;
};

static void add_segment(void *context, struct span name)
{
    struct flag_segments *x = context;
    struct builder *b = x->builder;
    long i = find_segment(b, name);
    mention_segment(b->bundle, name);
    x->references = hash_bytes(name, x->references);
    x->hidden |= i < 0 ? !b->reader->reads_shared : b->segments[i].hidden;
    if (i >= 0 && !b->segments[i].hidden)
        x->digest = hash_bytes(name, x->digest ^ b->segments[i].digest);
    if (i >= 0 && (b->shared.summaries[i].is_sent || b->segments[i].nests))
        x->digest = hash_bytes(name, x->digest ^ b->bundle->shared->digest);
}

/* ---- flags ---- */

/* Returns the index of the flag in the part, or -1. */
static long find(const struct flagset_part *part, struct span name)
{
    size_t low = 0, high = part->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (span_compare(part->names[middle], name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low < part->n && span_equal(part->names[low], name) ? (long)low : -1;
}

/* The server treats a prerequisite that is not valid like one that does not exist. */
static uint8_t state_of(const struct flagrule_reader *r, struct span name)
{
    const char *why;
    if (find(&r->part, name) >= 0)
        return flagset_flag(r->set, name, &why) ? PREREQUISITE_PRESENT : PREREQUISITE_MISSING;
    bool is_missing = !flagset_find(r->set, name, NULL) && r->may_miss(r->context, name);
    return is_missing ? PREREQUISITE_MISSING : PREREQUISITE_HIDDEN;
}

/* Returns NULL if the flag needs compiling, but this call has done enough. */
static struct item *build_flag(struct builder *b, size_t i, struct item *previous)
{
    const struct flagrule_reader *r = b->reader;
    struct flag_source source = { .name = r->part.names[i] };
    struct span definition = flagset_definition(r->set, source.name);
    if (b->work > BUILD_BYTES && !previous)
        return NULL;
    arena_reset(&b->flag_arena);
    struct flag_segments segments = { .builder = b };
    segment_visit_references(definition, b->bundle->alloc, add_segment, &segments);
    bool is_over = b->bytes > FLAGRULE_BUNDLE_BYTES_MAX;
    segments.hidden |= flagset_find_withheld(r->set, source.name, definition).len > 0;
    source.hides_rule = segments.hidden;
    /* Other flags and hidden shared rules can change what the same definition compiles to. */
    const struct flag *f = source.hides_rule || may_mention(definition, SPAN("prerequisites"))
                               ? flagset_flag(r->set, source.name, &source.why)
                               : NULL;
    const uint8_t state[] = { is_over, f != NULL, segments.hidden };
    source.digest =
        hash_bytes(span_of(state, sizeof(state)), hash_bytes(definition, segments.digest));
    size_t visit_steps = 1 + definition.len / 4096;
    b->chains[i].visit_steps = (double)visit_steps;
    if (f && !f->disabled && !f->killed) {
        uint8_t *states = arena_alloc(&b->flag_arena, f->n_needs + 1);
        for (uint32_t k = 0; k < f->n_needs; k++) {
            states[k] = state_of(r, f->needs[k].flag);
            mention(b->bundle, f->needs[k].flag, AS_PREREQUISITE);
        }
        source.states = states;
        source.digest = hash_bytes(span_of(states, f->n_needs), source.digest);
        b->chains[i].flag = f;
    }
    if (previous && previous->digest == source.digest)
        return item_retain(previous);
    if (b->work > BUILD_BYTES)
        return NULL;
    struct flag_summary summary = { .has_remote = true };
    buf_reset(&b->json);
    source.flag = flagset_flag(r->set, source.name, &source.why);
    if (is_over)
        flagrule_write_remote(source.name, source.digest, &b->json);
    else
        summary = flagrule_write_flag(&source, &b->shared, &b->flag_arena, &b->json);
    b->work += definition.len + b->json.len + summary.work * RULE_BYTES;
    b->compiled++;
    struct item *item = item_new(b->bundle->alloc, source.name, buf_all(&b->json), source.digest);
    item->summary = summary;
    item->references = segments.references;
    item->definition_bytes = definition.len;
    return item;
}

/* Marks the flags whose prerequisites can exceed the server's limits. `depth` only bounds the
 * recursion: an SDK that reaches a flag that gives up, gives up too. */
static const struct chain *check_chain(struct builder *b, size_t i, unsigned depth)
{
    struct chain *c = &b->chains[i];
    struct slot *slot = slot_at(b->bundle, i);
    if (c->height)
        return c;
    unsigned height = 1;
    c->height = FLAG_CHAIN_MAX + 1; /* A cycle finds this. */
    c->steps = slot->item->summary.steps;
    for (uint32_t k = 0; c->flag && k < c->flag->n_needs; k++) {
        long other = find(&b->reader->part, c->flag->needs[k].flag);
        const struct chain *next =
            other >= 0 && depth < 4 * FLAG_CHAIN_MAX ? check_chain(b, (size_t)other, depth + 1) : c;
        if (other < 0) { /* The server checks the depth before it looks for the flag. */
            height = height > 2 ? height : 2;
            continue;
        }
        height = next->height < height ? height : next->height + 1;
        c->prerequisite_steps += next->visit_steps + next->prerequisite_steps;
        c->steps += next->visit_steps + next->steps;
    }
    c->height = height;
    slot->gives_up = height > FLAG_CHAIN_MAX || c->steps > FLAG_ALL_STEPS_MAX ||
                     c->prerequisite_steps > FLAG_PREREQUISITE_STEPS_MAX;
    return c;
}

static void build_flags(struct builder *b, const struct flagrule_bundle *previous)
{
    struct flagrule_bundle *bundle = b->bundle;
    const struct flagset_part *part = &b->reader->part;
    size_t at = 0, n_previous = previous ? previous->n : 0;
    bundle->complete = true;
    for (size_t i = 0; i < part->n; i++) {
        int order = 1;
        while (at < n_previous &&
               (order = span_compare(slot_at(previous, at)->item->name, part->names[i])) < 0)
            at++;
        struct item *item = build_flag(b, i, order == 0 ? slot_at(previous, at)->item : NULL);
        bundle->complete &= item != NULL;
        if (!item)
            continue;
        append(bundle, (struct slot){ .item = item });
        b->bytes += item->json.len;
    }
    for (size_t i = 0; bundle->complete && i < bundle->n; i++) {
        check_chain(b, i, 0);
        add_to_totals(&bundle->totals, *slot_at(bundle, i), 1);
    }
}

static void builder_open(struct builder *b, const struct flagrule_reader *reader,
                         struct flagrule_bundle *bundle)
{
    const struct fval *named = flagset_shared(reader->set);
    *b = (struct builder){ .reader = reader, .bundle = bundle };
    arena_open(&b->arena, bundle->alloc);
    arena_open(&b->flag_arena, bundle->alloc);
    buf_open(&b->json, bundle->alloc);
    b->shared = (struct shared_translations){
        .arena = &b->arena,
        .named = named,
        .rules = flagset_shared_rules(reader->set),
        .summaries = ARENA_ARRAY(&b->arena, struct shared_summary, named->n + 1),
    };
    b->segments = ARENA_ARRAY(&b->arena, struct segment_use, named->n + 1);
    b->chains = ARENA_ARRAY(&b->arena, struct chain, reader->part.n + 1);
    for (size_t i = 0; i < flagset_count_shared(reader->set); i++)
        b->shared_digest =
            hash_bytes(named->members[i].raw, hash_bytes(named->members[i].name, b->shared_digest));
}

static void builder_close(struct builder *b)
{
    buf_close(&b->json);
    arena_close(&b->flag_arena);
    arena_close(&b->arena);
}

struct flagrule_bundle *flagrule_build(const struct flagrule_reader *reader,
                                       const struct flagrule_bundle *previous, struct alloc *alloc,
                                       uint64_t *compiled)
{
    struct builder b;
    struct survey *survey = mem_zero(alloc, sizeof(*survey));
    survey->bytes_end = SIZE_MAX;
    map_open(&survey->mentions, alloc);
    builder_open(&b, reader, bundle_new(alloc, reader->part.n, survey));
    b.bundle->shared = build_shared(&b, previous ? previous->shared : NULL);
    build_flags(&b, previous);
    *compiled += b.compiled;
    builder_close(&b);
    return b.bundle;
}

/* ---- updating ---- */

/* Appends the slots from *at on whose names are below `name`, or all if it is NULL. */
static void keep_slots(struct flagrule_bundle *b, const struct flagrule_bundle *from, size_t *at,
                       const struct span *name)
{
    while (*at < from->n) {
        struct page *page = from->pages[*at / PAGE_SLOTS];
        struct slot slot = *slot_at(from, *at);
        if (*at == b->n && *at % PAGE_SLOTS == 0 &&
            (!name || (page->n == PAGE_SLOTS &&
                       span_compare(page->slots[PAGE_SLOTS - 1].item->name, *name) < 0))) {
            page->holders++;
            b->pages[*at / PAGE_SLOTS] = page;
            *at = b->n += page->n;
            continue;
        }
        if (name && span_compare(slot.item->name, *name) >= 0)
            return;
        item_retain(slot.item);
        append(b, slot);
        ++*at;
    }
}

/* Appends the flag in place of `old`, which may be NULL. Returns false if others may change. */
static bool update_flag(struct builder *b, struct span name, const struct slot *old)
{
    struct flagrule_bundle *bundle = b->bundle;
    long i = find(&b->reader->part, name);
    uint64_t references = old ? old->item->references : 0;
    if (old)
        add_to_totals(&bundle->totals, *old, SIZE_MAX);
    if (i < 0)
        return !references;
    struct item *item = build_flag(b, (size_t)i, old ? old->item : NULL);
    if (!item)
        return false;
    struct slot slot = { item, item->summary.steps > FLAG_ALL_STEPS_MAX };
    append(bundle, slot);
    add_to_totals(&bundle->totals, slot, 1);
    return item->references == references && !(b->chains[i].flag && b->chains[i].flag->n_needs);
}

static bool is_within_limits(const struct flagrule_bundle *b)
{
    size_t flag_bytes = FLAGRULE_CHUNK_BYTES + b->totals.definition_bytes;
    return b->n <= FLAGSET_FLAGS_MAX && b->totals.json_bytes <= FLAGRULE_BUNDLE_BYTES_MAX &&
           flag_bytes >= b->survey->bytes_min && flag_bytes < b->survey->bytes_end;
}

struct flagrule_bundle *flagrule_update(const struct flagrule_reader *reader,
                                        const struct flagrule_bundle *previous,
                                        const struct span *changed, size_t n, uint64_t *compiled)
{
    struct builder b;
    struct flagrule_bundle *next = bundle_new(previous->alloc, previous->n + n, previous->survey);
    size_t at = 0;
    CHECK(previous->complete);
    builder_open(&b, reader, next);
    next->shared = item_retain(previous->shared);
    next->totals = previous->totals;
    for (uint32_t i = 0; next->survey->bytes_end != SIZE_MAX && i < b.shared.named->n; i++)
        b.shared.summaries[i].is_sent =
            mentions(next, b.shared.named->members[i].name, AS_SENT_SEGMENT);
    next->complete = is_within_limits(previous);
    for (size_t i = 0; i < n && next->complete; i++) {
        keep_slots(next, previous, &at, &changed[i]);
        bool was_there =
            at < previous->n && span_equal(slot_at(previous, at)->item->name, changed[i]);
        next->complete = update_flag(&b, changed[i], was_there ? slot_at(previous, at++) : NULL);
    }
    keep_slots(next, previous, &at, NULL);
    builder_close(&b);
    if (next->complete && is_within_limits(next)) {
        *compiled += b.compiled;
        return next;
    }
    flagrule_release(next);
    return NULL;
}

/* ---- encoding ---- */

static bool is_same(const struct slot *a, const struct slot *b)
{
    return a->gives_up == b->gives_up &&
           (a->item == b->item || (!a->gives_up && span_equal(a->item->json, b->item->json)));
}

/* `slot` is NULL if the flag is gone. */
static void write_change(struct span name, const struct slot *slot, struct buf *out)
{
    if (out->data[out->len - 1] != '[')
        buf_u8(out, ',');
    if (!slot) {
        buf_text(out, "{\"name\":");
        jdoc_write_text(name, out);
        buf_text(out, ",\"deleted\":true}");
    } else if (slot->gives_up) {
        flagrule_write_remote(name, slot->item->digest, out);
    } else {
        buf_span(out, slot->item->json);
    }
}

static bool needs_full(const struct flagrule_bundle *from, const struct flagrule_bundle *to)
{
    return !from ||
           (from->shared != to->shared && !span_equal(from->shared->json, to->shared->json));
}

static void write_end(const struct flagrule_bundle *to, bool is_last, struct buf *out)
{
    if (is_last)
        buf_format(out, "],\"more\":false,\"digest\":\"%016llx\"",
                   (unsigned long long)flagrule_digest(to));
    else
        buf_text(out, "],\"more\":true");
}

bool flagrule_encode(const struct flagrule_bundle *from, const struct flagrule_bundle *to,
                     struct flagrule_cursor *c, struct buf *out)
{
    CHECK(to->complete && !c->done);
    bool full = needs_full(from, to);
    bool needed = full || c->started;
    size_t n_from = full ? 0 : from->n, end = out->len + FLAGRULE_CHUNK_BYTES;
    buf_text(out, full ? "\"full\":true," : "\"full\":false,");
    if (full) {
        buf_text(out, "\"shared\":");
        buf_span(out, c->started ? SPAN("{}") : to->shared->json);
        buf_u8(out, ',');
    }
    buf_text(out, "\"flags\":[");
    while ((c->from < n_from || c->to < to->n) && out->len < end) {
        const struct slot *old = c->from < n_from ? slot_at(from, c->from) : NULL;
        const struct slot *now = c->to < to->n ? slot_at(to, c->to) : NULL;
        if (old == now) { /* The bundles share this page. */
            c->from = c->to += to->pages[c->to / PAGE_SLOTS]->n - c->to % PAGE_SLOTS;
            continue;
        }
        int order = !old ? 1 : !now ? -1 : span_compare(old->item->name, now->item->name);
        c->from += order <= 0;
        c->to += order >= 0;
        if (order == 0 && is_same(old, now))
            continue;
        write_change(order < 0 ? old->item->name : now->item->name, order < 0 ? NULL : now, out);
        needed = true;
    }
    c->started = true;
    c->done = c->from == n_from && c->to == to->n;
    write_end(to, c->done, out);
    return needed;
}
