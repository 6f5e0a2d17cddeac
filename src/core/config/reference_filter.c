/* Finds the names of the configs that may depend on changed configs or secrets. */
#include "core/config/reference_filter.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/config/guard/links.h"
#include "core/config/secret_refs.h"
#include "core/rollout/rollout.h"

enum {
    REFERENCES_BEFORE_BUILD = 1000,
    /* Following this many links in the index costs as much as resolving one reference. */
    LINKS_PER_REFERENCE = 4,
};

struct filter_target {
    struct link_target link;
    struct filter_target *next;
};

/* Names with the same hash share an entry, which can only cause false positives. */
struct filter_name {
    /* A linked list of the configs with this name that other values refer to. It has one item for
     * each environment in which the reference index lists the name as a target. */
    struct filter_target *targets;
    bool passes;
};

void reference_filter_open(struct reference_filter *f, const struct links *links,
                           const struct kv *kv, struct alloc *alloc)
{
    *f = (struct reference_filter){ .links = links, .kv = kv };
    arena_open(&f->arena, alloc);
    map_open(&f->names, alloc);
}

void reference_filter_close(struct reference_filter *f)
{
    VEC_CLOSE(&f->secrets, f->arena.alloc);
    VEC_CLOSE(&f->queue, f->arena.alloc);
    VEC_CLOSE(&f->origins, f->arena.alloc);
    map_close(&f->names);
    arena_close(&f->arena);
}

/* ---- building ---- */

bool reference_filter_should_build(const struct reference_filter *f)
{
    return !f->built &&
           f->references > REFERENCES_BEFORE_BUILD + links_count(f->links) / LINKS_PER_REFERENCE;
}

static struct filter_name *find_or_add_name(struct reference_filter *f, struct span name)
{
    uint64_t hash = hash_bytes(name, 0);
    struct filter_name *entry = map_get(&f->names, hash);
    if (!entry) {
        entry = ARENA_NEW(&f->arena, struct filter_name);
        map_set(&f->names, hash, entry);
    }
    return entry;
}

static bool add_referrer(void *context, struct span key)
{
    struct reference_filter *f = context;
    struct span environment, name;
    config_split_key(key, &environment, &name);
    struct filter_name *entry = find_or_add_name(f, name);
    if (!entry->passes)
        VEC_PUSH(&f->queue, f->arena.alloc, entry);
    entry->passes = true;
    return true;
}

static bool add_origin(void *context, struct span key)
{
    struct reference_filter *f = context;
    VEC_PUSH(&f->origins, f->arena.alloc, key);
    return add_referrer(f, key);
}

static void add_referrers(struct reference_filter *f, const struct link_target *t)
{
    links_for_each_referrer(f->links, t->kind, t->exactly, t->place, t->name, &f->arena,
                            t->exactly || t->kind == LINK_SECRET ? add_origin : add_referrer, f);
}

static bool add_key_if_changed(struct reference_filter *f, struct span key)
{
    const struct kv_version *now = kv_get(f->kv, key, 0);
    if (now ? now->mod_revision <= f->secrets_since : !kv_get(f->kv, key, f->secrets_since))
        return false;
    VEC_PUSH(&f->secrets, f->arena.alloc, key);
    return true;
}

static bool take_first_key(void *context, struct span key, const struct kv_version *v)
{
    (void)v;
    *(struct span *)context = key;
    return false;
}

/* A path with "@env" stands for one secret in each folder. The scan at an earlier revision also
 * finds the folders whose secrets have all been removed. */
static bool add_secret_if_changed(struct reference_filter *f, struct span name_space,
                                  struct span path)
{
    if (!f->secrets_since)
        return false;
    if (!secret_ref_follows_env(f->kv, name_space, path))
        return add_key_if_changed(f, secret_store_key(name_space, path, &f->arena));
    struct span root = secret_store_key(name_space, SPAN_NONE, &f->arena);
    struct span below = span_from(path, strlen(SECRET_ENV_FOLDER));
    bool changed = false;
    for (struct span from = root;;) {
        struct span key = SPAN_NONE;
        kv_scan(f->kv, from, f->secrets_since, take_first_key, &key);
        if (!span_starts(key, root))
            return changed;
        struct span rest = span_from(key, root.len), folder = span_cut(&rest, '/');
        if (!rest.len) {
            from = ARENA_JOIN(&f->arena, key, SPAN("\0"));
            continue;
        }
        folder = span_of(key.data, root.len + folder.len + 1);
        changed |= add_key_if_changed(f, ARENA_JOIN(&f->arena, folder, below));
        from = kv_prefix_end(folder, &f->arena);
    }
}

static void add_target(void *context, const struct link_target *link)
{
    struct reference_filter *f = context;
    if (link->kind == LINK_CONFIG) {
        struct filter_name *entry = find_or_add_name(f, link->name);
        struct filter_target *t = ARENA_NEW(&f->arena, struct filter_target);
        *t = (struct filter_target){ .link = *link, .next = entry->targets };
        entry->targets = t;
    } else if (add_secret_if_changed(f, link->place, link->name)) {
        add_referrers(f, link);
    }
}

void reference_filter_add_config(struct reference_filter *f, struct span key)
{
    CHECK(!f->built);
    add_origin(f, key);
}

static void add_staged_reference(void *context, const struct reference *r)
{
    if (r->secret)
        add_secret_if_changed(context, r->name_space, r->key);
}

void reference_filter_add_rollouts(struct reference_filter *f, const struct rollout_view *view)
{
    for (size_t i = 0; i < view->set->n; i++) {
        const struct rollout *r = view->set->items[i];
        for (size_t k = 0; k < r->plan.n_changes; k++) {
            const struct rollout_change *c = &r->plan.changes[k];
            struct keys_buffer buffer;
            const struct kv_version *v =
                kv_get(f->kv, rollout_build_staged_value_key(r->id, false, c->key, &buffer), 0);
            if (c->flag || (v && !resolve_has_references(kv_value(v))))
                continue;
            /* A deletion counts too, because it can expose an inherited config. */
            reference_filter_add_config(f, c->key);
            if (v)
                config_for_each_reference(kv_value(v), v->type, &f->arena, add_staged_reference, f);
        }
    }
}

void reference_filter_build(struct reference_filter *f)
{
    if (f->built)
        return;
    links_for_each_target(f->links, add_target, f);
    for (size_t i = 0; i < f->queue.n; i++)
        for (const struct filter_target *t = f->queue.items[i]->targets; t; t = t->next)
            add_referrers(f, &t->link);
    f->built = true;
}

/* ---- lookups ---- */

static bool passes_name(const struct reference_filter *f, struct span name)
{
    const struct filter_name *entry = map_get(&f->names, hash_bytes(name, 0));
    return entry && entry->passes;
}

bool reference_filter_may_match_config(const struct reference_filter *f, struct span key)
{
    struct span environment, name;
    if (!f->built)
        return true;
    config_split_key(key, &environment, &name);
    return passes_name(f, name);
}

/* True if the config `key` is stored in one of the environments in `levels`, and no environment
 * earlier in that list overrides it. */
static bool is_visible(const struct kv *kv, struct span key, const struct span *levels, size_t n,
                       struct arena *scratch)
{
    struct span environment, name;
    size_t own = 0;
    config_split_key(key, &environment, &name);
    while (own < n && !span_equal(levels[own], environment))
        own++;
    bool visible = own < n;
    for (size_t i = 0; i < own && visible; i++)
        visible = !kv_get(kv, config_build_store_key(scratch, levels[i], name), 0);
    return visible;
}

bool reference_filter_may_match(const struct reference_filter *f, const struct span *levels,
                                size_t n_levels, size_t n_configs)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    struct arena scratch;
    bool passes = false;
    if (!f->built || f->origins.n > n_configs)
        return true;
    arena_open(&scratch, f->arena.alloc);
    /* Load all ancestors of the reader's environment. A reference can resolve to an ancestor's
     * config, even if the reader does not list inherited configs. */
    size_t n =
        environment_ancestry_after_txn_cached(f->links, f->kv, NULL, levels[0], 0, &scratch, chain);
    for (size_t i = 0; i < f->origins.n && !passes; i++)
        passes = is_visible(f->kv, f->origins.items[i], chain, n, &scratch) ||
                 is_visible(f->kv, f->origins.items[i], levels, n_levels, &scratch);
    arena_close(&scratch);
    return passes;
}
