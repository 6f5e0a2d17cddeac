/* Decides whether a caller gets a rollout's old or new values. The decision uses a hash of the
 * caller's labels. That hash function and its input must never change.
 *
 * Repeating a rollout therefore picks the same canary. A read at an earlier revision gets what the
 * caller's wave had then, or the stored value once that revision is compacted. */
#include "base/number.h"
#include "base/text.h"
#include "core/flagset/flagset.h"
#include "core/rollout/rollout_int.h"

/* ---- which callers a wave includes ---- */

/* Returns the value of a client's label. The label "region" is always the region of the serving
 * cluster, and "host" defaults to the "instance" label. */
static struct span value_of(struct span labels, struct span region, struct span name)
{
    if (span_is(name, "region"))
        return region;
    struct span value = rollout_get_label(labels, name);
    return value.len || !span_is(name, "host") ? value
                                               : rollout_get_label(labels, SPAN("instance"));
}

bool rollout_label_matches(const struct jdoc *want, struct span value)
{
    bool found = want->type == JDOC_STRING && span_equal(want->text, value);
    for (uint32_t k = 0; want->type == JDOC_ARRAY && k < want->n && !found; k++)
        found = span_equal(want->items[k].text, value);
    return found;
}

static bool matches(const struct jdoc *where, struct span labels, struct span region)
{
    for (uint32_t i = 0; where && i < where->n; i++)
        if (!rollout_label_matches(&where->items[i],
                                   value_of(labels, region, where->items[i].name)))
            return false;
    return true;
}

static uint32_t bucket_of(const struct rollout_plan *p, struct span labels, struct span region)
{
    uint8_t text[KEYS_BUFFER_BYTES + ROLLOUT_BY_MAX * (ROLLOUT_LABEL_MAX + 1)];
    size_t len = 0;
    for (size_t i = 0; i <= p->n_by; i++) {
        struct span part = i ? value_of(labels, region, p->by[i - 1]) : p->seed;
        CHECK(len + part.len < sizeof(text));
        if (i > 1)
            text[len++] = '/';
        if (part.len)
            memcpy(text + len, part.data, part.len);
        len += part.len;
    }
    return flag_murmur3(span_of(text, len), 0);
}

struct rollout_client_bucket rollout_compute_client_bucket(const struct rollout_plan *p,
                                                           struct span labels, struct span region)
{
    struct rollout_client_bucket out = { labels.len ? bucket_of(p, labels, region) : UINT32_MAX,
                                         0 };
    for (size_t i = 0; i < p->n_waves && !p->waves[i].flags; i++)
        if (labels.len ? matches(p->waves[i].where, labels, region)
                       : rollout_wave_targets_all_clients(&p->waves[i]))
            out.waves |= UINT64_C(1) << i;
    return out;
}

size_t rollout_first_wave_for_client(const struct rollout_state *s,
                                     struct rollout_client_bucket bucket)
{
    for (size_t i = 0; i < s->n_waves; i++)
        if (bucket.bucket < s->bounds[i] && rollout_wave_includes_client(s, i, bucket))
            return i + 1;
    return 0;
}

bool rollout_current_wave_selects_end_users(const struct rollout_plan *p,
                                            const struct rollout_state *s)
{
    return s->n_waves && p->waves[s->n_waves - 1].flags;
}

struct rollout_view rollout_make_client_view(const struct rollout_set *s, const struct kv *kv,
                                             int64_t revision, struct span labels)
{
    struct rollout_view v = { .set = s, .kv = kv, .revision = revision };
    for (size_t i = 0; i < s->n; i++) {
        const struct rollout *r = s->items[i];
        if (r->state.n_waves && !r->overtaken.len && !r->stopped &&
            rollout_first_wave_for_client(
                &r->state, rollout_compute_client_bucket(&r->plan, labels, s->region)))
            v.in |= UINT64_C(1) << i;
    }
    return v;
}

/* ---- which values a caller gets ---- */

static const struct kv_version *staged(const struct rollout_view *v, const struct rollout *r,
                                       const struct rollout_change *c)
{
    struct keys_buffer key_buffer;
    return kv_get(v->kv, rollout_build_staged_value_key(r->id, c->flag, c->key, &key_buffer),
                  v->revision);
}

const struct kv_version *rollout_select_key_version_for_client(const struct rollout_view *v,
                                                               struct span key,
                                                               const struct kv_version *stored)
{
    const struct kv_version *override = rollout_find_local_flag_override(v, key);
    if (override)
        return override;
    for (size_t i = 0; v && !v->stable && i < v->set->n; i++) {
        const struct rollout *r = v->set->items[i];
        const struct rollout_change *c = rollout_plan_find_change(&r->plan, key);
        if (!c || r->overtaken.len || r->stopped)
            continue;
        if (!c->flag)
            return v->in >> i & 1 ? staged(v, r, c) : stored;
        const struct kv_version *mix = staged(v, r, c);
        return mix ? mix : stored;
    }
    return stored;
}

size_t rollout_count_staged_deletes(const struct rollout_view *v)
{
    size_t n = 0;
    for (size_t i = 0; v && i < v->set->n; i++)
        for (size_t k = 0; v->in >> i & 1 && k < v->set->items[i]->plan.n_changes; k++)
            n += v->set->items[i]->plan.changes[k].deletes;
    return n;
}

/* Returns a path like "config/prod/app/timeout" for a key or its staged key. *id is set to the
 * rollout's id for a staged key, and to 0 otherwise. */
static struct span path_of(struct span key, int64_t *id)
{
    *id = 0;
    if (!span_starts(key, keys_prefix(KEYS_ROLLOUT)))
        return span_from(key, SPAN(ROLLOUT_ROOT).len);
    struct span rest = span_from(key, keys_prefix(KEYS_ROLLOUT).len);
    CHECK(number_read(span_cut(&rest, '/'), id));
    span_cut(&rest, '/');
    return rest;
}

/* Merges the configs that one rollout creates into a sorted list. */
static void add_created(const struct rollout_view *v, const struct rollout *r,
                        const struct kv_range *range, struct arena *arena,
                        struct kv_range_result *found)
{
    const struct kv_version **all = NULL;
    size_t n = 0, at = 0;
    int64_t id;
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        const struct rollout_change *c = &r->plan.changes[i];
        bool within =
            span_compare(c->key, range->key) >= 0 && span_compare(c->key, range->range_end) < 0;
        const struct kv_version *made = within && !c->version ? staged(v, r, c) : NULL;
        if (!made)
            continue;
        if (!all)
            all = ARENA_ARRAY(arena, const struct kv_version *, found->n + r->plan.n_changes);
        struct span path = path_of(c->key, &id);
        while (at < found->n && span_compare(path_of(kv_key(found->items[at]), &id), path) < 0)
            all[n++] = found->items[at++];
        all[n++] = made;
    }
    if (!all)
        return;
    while (at < found->n)
        all[n++] = found->items[at++];
    found->items = all;
    found->n = n;
}

void rollout_select_client_versions(const struct rollout_view *v, const struct kv_range *range,
                                    struct arena *arena, struct kv_range_result *found)
{
    if (!v || !v->in || v->stable)
        return;
    const struct kv_version **items = ARENA_ARRAY(arena, const struct kv_version *, found->n + 1);
    size_t n = 0;
    for (size_t i = 0; i < found->n; i++) {
        items[n] =
            rollout_select_key_version_for_client(v, kv_key(found->items[i]), found->items[i]);
        n += items[n] != NULL;
    }
    found->items = items;
    found->n = n;
    for (size_t i = 0; i < v->set->n; i++)
        if (v->in >> i & 1)
            add_created(v, v->set->items[i], range, arena, found);
}

struct rollout_version_info rollout_get_served_version_info(const struct rollout_view *v,
                                                            const struct kv_version *served)
{
    struct rollout_version_info m = { .key = kv_key(served),
                                      .number = kv_get_cumulative_version_number(served) };
    if (!v)
        return m;
    struct keys_buffer buffer;
    if (rollout_override_key_to_flag_key(m.key, &buffer).len) {
        const struct kv_version *stored = kv_get(v->kv, buffer.key, v->revision);
        m.number = stored ? kv_get_cumulative_version_number(stored) : 0;
        m.local = true;
        return m;
    }
    struct span path = path_of(m.key, &m.id);
    if (!m.id) {
        const struct rollout *r = rollout_find_active_by_changed_key(v->set, m.key);
        m.id = r ? r->id : 0;
        return m;
    }
    const struct rollout *r = rollout_find_active_by_id(v->set, m.id);
    for (size_t i = 0; r && i < r->plan.n_changes; i++) {
        const struct rollout_change *c = &r->plan.changes[i];
        if (span_equal(span_from(c->key, SPAN(ROLLOUT_ROOT).len), path))
            return (struct rollout_version_info){ c->key, m.id, c->version ? c->version : 1, true,
                                                  false };
    }
    UNREACHABLE("this view has served it");
}

void rollout_parse_key_environment_and_name(struct span key, struct span *environment,
                                            struct span *name)
{
    int64_t id;
    *name = path_of(key, &id);
    span_cut(name, '/');
    *environment = span_cut(name, '/');
}

/* ---- flags in a rollout: one definition, whose rule picks the old or new value per user ---- */

/* Writes the targeting rule that selects a wave's users. A user without a targeting key cannot be
 * hashed, and matches only waves that have no percentage. */
void rollout_write_wave_rule(const struct rollout_plan *p, const struct rollout_wave *w,
                             struct buf *out)
{
    long long share = rollout_wave_target_fraction_of_users(w);
    buf_text(out, "{\"and\":[true");
    for (uint32_t i = 0; w->where && i < w->where->n; i++) {
        const struct jdoc *want = &w->where->items[i];
        buf_format(out, ",{\"%s\":[{\"var\":", want->type == JDOC_ARRAY ? "in" : "===");
        jdoc_write_text(want->name, out);
        buf_text(out, "},");
        jdoc_write(want, out);
        buf_text(out, "]}");
    }
    if (share < ROLLOUT_SHARE_SCALE) {
        buf_text(out,
                 ",{\"!!\":[{\"var\":\"targetingKey\"}]},{\"==\":[{\"fractional\":[{\"cat\":[");
        jdoc_write_text(p->seed, out);
        buf_format(out, ",{\"var\":\"targetingKey\"}]},[\"new\",%lld],[\"old\",%lld]]},\"new\"]}",
                   share, ROLLOUT_SHARE_SCALE - share);
    }
    buf_text(out, "]}");
}

const char *rollout_build_percentage_split_flag(const struct rollout_plan *p,
                                                const struct rollout_state *s, struct span old_flag,
                                                struct span new_flag, struct arena *arena,
                                                struct span *out)
{
    struct buf rule, mix;
    *out = new_flag;
    if (s->n_waves == p->n_waves)
        return NULL;
    buf_open(&rule, arena->alloc);
    buf_open(&mix, arena->alloc);
    buf_text(&rule, "{\"or\":[");
    for (size_t i = 0; i < s->n_waves; i++)
        if (p->waves[i].flags) {
            rollout_write_wave_rule(p, &p->waves[i], &rule);
            buf_u8(&rule, ',');
        }
    buf_text(&rule, "false]}");
    const char *why =
        flagset_build_conditional(old_flag, new_flag, arena_take(arena, &rule), arena, &mix);
    *out = arena_take(arena, &mix);
    return why;
}
