/* Reads a stored draft: its record or its outline, its state, and its comments and reviews. */
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/draft_outline.h"
#include "core/project/project.h"

static struct jdoc *parse_text(struct span text, struct arena *arena)
{
    struct jdoc *out;
    struct jdoc_fault error;
    bool good = jdoc_read_large(text, arena, &out, &error) == ERR_OK;
    return good && out->type == JDOC_OBJECT ? out : NULL;
}

static struct jdoc *parse_object(const struct kv_version *v, struct arena *arena)
{
    return v ? parse_text(kv_value(v), arena) : NULL;
}

/* Release 0.4 stored a rolled back draft as failed. Only schedules and batches fail otherwise. */
static void read_rollback(const struct kv *kv, const struct jdoc *state, struct draft *d)
{
    struct draft_rollback r = { .rollout = jdoc_get_uint(state, "rollout", 0),
                                .by = jdoc_get_text(state, "by"),
                                .gate = jdoc_get_text(state, "gate") };
    r.happened = d->state == DRAFT_FAILED
                     ? !d->batch && !span_is(kv_author(kv, d->state_key), "schedule")
                     : d->state == DRAFT_REJECTED && r.rollout;
    if (!r.happened)
        return;
    d->state = DRAFT_REJECTED;
    d->rollback = r;
}

/* Clients can write these keys through other APIs, so a malformed record is treated as missing. */
static bool read_record(const struct jdoc *record, struct draft *out)
{
    if (!record)
        return false;
    out->title = jdoc_get_text(record, "title");
    out->log = jdoc_get_text(record, "change_log");
    out->environment = jdoc_get_text(record, "environment");
    out->changes = jdoc_member(record, SPAN("changes"));
    out->base = jdoc_member(record, SPAN("base"));
    out->marks = jdoc_member(record, SPAN("marks"));
    out->earlier_authors = jdoc_member(record, SPAN("earlier_authors"));
    out->key_holders = jdoc_member(record, SPAN("key_holders"));
    out->restores = jdoc_get_bool(record, "restores");
    out->renames = jdoc_get_text(record, "renames");
    return jdoc_is(out->changes, JDOC_ARRAY) && jdoc_is(out->base, JDOC_ARRAY) &&
           out->base->n == out->changes->n && out->changes->n <= DRAFT_CHANGES_MAX &&
           environment_name_is_valid(out->environment);
}

static void read_state(const struct kv *kv, struct arena *arena, struct draft *out)
{
    out->state_key = kv_get(kv, draft_key(arena, out->id, "/state"), 0);
    const struct jdoc *state = parse_object(out->state_key, arena);
    for (enum draft_state s = DRAFT_OPEN; state && s <= DRAFT_FAILED; s++)
        if (span_equal(jdoc_get_text(state, "state"), draft_state_name(s)))
            out->state = s;
    if (state) {
        out->at_ms = jdoc_get_uint(state, "at_ms", 0);
        out->scheduled_edit = jdoc_get_uint(state, "edit", 0);
        out->since_ms = jdoc_get_uint(
            state, "since_ms", out->state == DRAFT_SCHEDULED ? kv_updated_ms(out->state_key) : 0);
        out->rolls_out = jdoc_get_bool(state, "rolls_out");
        out->forced = jdoc_get_bool(state, "force");
        out->now = jdoc_get_bool(state, "now");
        out->why = jdoc_get_text(state, "why");
        out->emergency = jdoc_get_text(state, "emergency");
        out->batch = jdoc_get_uint(state, "batch", 0);
        read_rollback(kv, state, out);
        draft_refresh_state_from_its_rollout(kv, out, arena);
    }
}

bool draft_find_outlined(const struct kv *kv, int64_t id, const struct draft_outline *outline,
                         struct arena *arena, struct draft *out)
{
    *out = (struct draft){ .id = id, .record = kv_get(kv, draft_key(arena, id, ""), 0) };
    if (!out->record)
        return false;
    bool is_valid = read_record(
        parse_text(outline ? arena_copy(arena, outline->text) : kv_value(out->record), arena), out);
    out->cache = ARENA_NEW(arena, struct draft_cache);
    out->cache->arena = arena;
    read_state(kv, arena, out);
    return is_valid;
}

bool draft_find(const struct kv *kv, int64_t id, struct arena *arena, struct draft *out)
{
    return draft_find_outlined(kv, id, NULL, arena, out);
}

/* ---- outlines ---- */

enum {
    OUTLINED_RECORD_BYTES = 4 << 10, /* A smaller record is cheap to parse. */
    OUTLINE_PARTS = 64,
    OUTLINES_BYTES = 8 << 20, /* All outlines are dropped when they have grown to this size. */
};

struct known_record {
    struct span key;
    int64_t revision;
    struct draft_outline outline; /* It has no parts if the draft has no outline. */
};

struct draft_outlines {
    struct arena arena;
    struct map known;
    size_t bytes;
};

/* A part while it is collected. The first three fields are as the record spells them. */
struct open_part {
    struct span kind, environment, key;
    struct span first, last;
};

struct draft_outlines *draft_outlines_open(struct alloc *alloc)
{
    struct draft_outlines *all = mem_zero(alloc, sizeof(*all));
    arena_open(&all->arena, alloc);
    map_open(&all->known, alloc);
    return all;
}

void draft_outlines_close(struct draft_outlines *all)
{
    struct alloc *alloc = all->arena.alloc;
    map_close(&all->known);
    arena_close(&all->arena);
    mem_free(alloc, all, sizeof(*all));
}

void draft_outlines_clear(struct draft_outlines *all)
{
    map_close(&all->known);
    map_open(&all->known, all->arena.alloc);
    arena_reset(&all->arena);
    all->bytes = 0;
}

/* An object other than a config, flag or segment is a part of its own. */
static bool is_same_part(const struct open_part *a, const struct open_part *b)
{
    return span_equal(a->kind, b->kind) && span_equal(a->environment, b->environment) &&
           span_equal(project_name_of(a->key), project_name_of(b->key)) &&
           (!a->kind.len || span_is(a->kind, "config") || span_is(a->kind, "flag") ||
            span_is(a->kind, "segment"));
}

/* Returns the number of parts, or 0 if the draft gets no outline. */
static size_t find_parts(const struct draft *d, struct arena *scratch,
                         struct open_part parts[static OUTLINE_PARTS])
{
    struct change_set c = { .n = 0 };
    size_t n = 0;
    draft_parse_changes(&c, d, scratch);
    if (c.n_faults || c.n != d->changes->n || c.n <= TXN_CHANGES_MAX)
        return 0;
    for (size_t i = 0; i < c.n; i++) {
        const struct jdoc *change = &d->changes->items[i];
        struct open_part one = { jdoc_get_text(change, "kind"),
                                 jdoc_get_text(change, "environment"), jdoc_get_text(change, "key"),
                                 c.items[i].key, c.items[i].key };
        struct open_part *p = parts;
        while (p < parts + n && !is_same_part(p, &one))
            p++;
        if (p == parts + OUTLINE_PARTS || !one.first.len)
            return 0;
        if (p == parts + n)
            parts[n++] = one;
        p->first = span_compare(one.first, p->first) < 0 ? one.first : p->first;
        p->last = span_compare(one.last, p->last) > 0 ? one.last : p->last;
    }
    return n;
}

static struct span write_outline_text(const struct draft *d, const struct open_part *parts,
                                      size_t n, struct arena *arena)
{
    struct buf text;
    struct jsonw w;
    buf_open(&text, arena->alloc);
    jsonw_open(&w, &text);
    jsonw_object(&w);
    jsonw_put_text(&w, "title", d->title);
    jsonw_put_text(&w, "change_log", d->log);
    jsonw_put_text(&w, "environment", d->environment);
    jsonw_put_array(&w, "changes");
    for (const struct open_part *p = parts; p < parts + n; p++) {
        jsonw_object(&w);
        jsonw_put_text(&w, "kind", p->kind);
        jsonw_put_text(&w, "environment", p->environment);
        jsonw_put_text(&w, "key", p->key);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_put_array(&w, "base");
    for (size_t i = 0; i < n; i++)
        jsonw_number(&w, 0);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &text);
}

static struct draft_outline make_outline(struct draft_outlines *all,
                                         const struct kv_version *record, struct arena *scratch)
{
    struct open_part found[OUTLINE_PARTS];
    struct draft d = { 0 };
    size_t n = read_record(parse_object(record, scratch), &d) ? find_parts(&d, scratch, found) : 0;
    if (!n)
        return (struct draft_outline){ 0 };
    struct draft_part *parts = ARENA_ARRAY(&all->arena, struct draft_part, n);
    for (size_t i = 0; i < n; i++) {
        parts[i].first = arena_copy(&all->arena, found[i].first);
        if (!span_equal(found[i].first, found[i].last))
            parts[i].end = ARENA_JOIN(&all->arena, found[i].last, span_of("", 1));
        all->bytes += sizeof(*parts) + parts[i].first.len + parts[i].end.len;
    }
    return (struct draft_outline){ parts, n, d.changes->n,
                                   write_outline_text(&d, found, n, &all->arena) };
}

const struct draft_outline *draft_outline_of(struct draft_outlines *all,
                                             const struct kv_version *record, struct arena *scratch,
                                             bool *has_parsed)
{
    if (!all || record->value_size < OUTLINED_RECORD_BYTES)
        return NULL;
    uint64_t hash = hash_bytes(kv_key(record), (uint64_t)record->mod_revision);
    struct known_record *k = map_get(&all->known, hash);
    if (!k || k->revision != record->mod_revision || !span_equal(k->key, kv_key(record))) {
        if (all->bytes >= OUTLINES_BYTES)
            draft_outlines_clear(all);
        k = ARENA_NEW(&all->arena, struct known_record);
        *k = (struct known_record){ arena_copy(&all->arena, kv_key(record)), record->mod_revision,
                                    make_outline(all, record, scratch) };
        all->bytes += sizeof(*k) + k->key.len + k->outline.text.len;
        map_set(&all->known, hash, k);
        *has_parsed = true;
    }
    return k->outline.n_parts ? &k->outline : NULL;
}

/* ---- other readers of a record ---- */

/* Returns the length of the JSON object that `text` starts with, or 0. */
static size_t object_length(struct span text)
{
    size_t depth = 0;
    bool in_string = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t byte = text.data[i];
        if (in_string && byte == '\\')
            i++;
        else if (byte == '"')
            in_string = !in_string;
        else if (!in_string && byte == '{')
            depth++;
        else if (!in_string && byte == '}' && depth-- <= 1)
            return i + 1;
    }
    return 0;
}

/* The record is cut after its first change and closed again. If it was not written by put_record,
 * the result is probably no JSON, and the caller must read all of it. */
struct span draft_peek_first_key(const struct kv_version *record, struct arena *arena)
{
    struct span text = kv_value(record), name = SPAN(",\"changes\":[");
    const uint8_t *at = text.len ? memmem(text.data, text.len, name.data, name.len) : NULL;
    struct change_set c = { .n = 0 };
    struct jdoc_fault fault;
    struct jdoc *head;
    if (!at)
        return SPAN_NONE;
    size_t start = (size_t)(at - text.data) + name.len;
    text.len = start + object_length(span_from(text, start));
    if (jdoc_read(ARENA_JOIN(arena, text, SPAN("]}")), arena, &head, &fault) != ERR_OK)
        return SPAN_NONE;
    struct draft d = { .changes = jdoc_get_typed(head, "changes", JDOC_ARRAY),
                       .environment = jdoc_get_text(head, "environment") };
    if (d.changes)
        draft_parse_changes(&c, &d, arena);
    return c.n && !c.n_faults ? c.items[0].key : SPAN_NONE;
}

int64_t draft_id_of_state_key(struct span key)
{
    struct span rest = span_from(key, keys_prefix(KEYS_DRAFT).len), state = SPAN("/state");
    int64_t id;
    bool is = rest.len == 16 + state.len && span_equal(span_from(rest, 16), state) &&
              number_read(span_of(rest.data, 16), &id);
    return is ? id : 0;
}

struct span draft_author(const struct kv *kv, const struct kv_version *v)
{
    struct span by = kv_author(kv, v);
    return by.len ? by : SPAN("anonymous");
}

void draft_load_events(const struct kv *kv, struct draft *d, struct arena *arena)
{
    struct kv_range r = { .key = draft_key(arena, d->id, "/0"),
                          .range_end = draft_key(arena, d->id, "/:"),
                          .limit = DRAFT_EVENTS_MAX };
    struct kv_range_result found;
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    d->events = ARENA_ARRAY(arena, struct draft_event, found.n);
    d->n_events = 0;
    for (size_t i = 0; i < found.n; i++) {
        const struct jdoc *o = parse_object(found.items[i], arena);
        if (!o)
            continue;
        d->events[d->n_events++] = (struct draft_event){ .stands = found.items[i],
                                                         .type = jdoc_get_text(o, "type"),
                                                         .text = jdoc_get_text(o, "text"),
                                                         .by = draft_author(kv, found.items[i]),
                                                         .edit = jdoc_get_uint(o, "edit", 0),
                                                         .at_ms = kv_updated_ms(found.items[i]) };
        d->events[d->n_events - 1].dependencies = jdoc_get_text(o, "dependencies");
        d->events[d->n_events - 1].author_too = jdoc_get_bool(o, "author_too");
        d->events[d->n_events - 1].reached = jdoc_member(o, SPAN("reached"));
    }
}
