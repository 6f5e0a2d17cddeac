/* The subsystem callbacks of the config module. */
#include "base/check.h"
#include "core/config/guard/legacy.h"
#include "core/config/sharing.h"
#include "core/flagset/withheld.h"
#include "core/region/table/table.h"
#include "core/rollout/rollout.h"
#include "core/txn/txn.h"
#include "core/usage/usage.h"
#include "node/config/config_int.h"

static const struct kv_version *serve_flag(const void *index, const struct kv *kv, struct span key,
                                           const struct kv_version *stored)
{
    struct rollout_view view = { .set = rollout_get_active_rollouts(index), .kv = kv };
    return stored ? rollout_select_key_version_for_client(&view, key, stored)
                  : rollout_find_local_flag_override(&view, key);
}

static bool open(struct node *n)
{
    struct config *c = n->state.config = mem_zero(&n->alloc, sizeof(*c));
    struct flagset_counts counts = { &n->metrics.flags_compiled, &n->metrics.flags_evaluated,
                                     &n->metrics.flag_sets_evicted };
    c->list_tags.key = (struct siphash_key){ loop_random(), loop_random() };
    for (size_t i = 0; i < CONFIG_LIST_BODIES; i++)
        buf_open(&c->list_tags.bodies[i].text, &n->alloc);
    alloc_heap(&c->flag_alloc);
    c->flags = flagsets_open(&c->flag_alloc, (size_t)n->params.flag_cache_bytes, counts,
                             environment_load_current_ancestry);
    flagsets_seed(c->flags, loop_random());
    c->schemas = schema_cache_open(&n->alloc);
    c->links = links_open(&n->alloc);
    c->rollouts = rollout_index_open(&n->alloc);
    flagsets_serve(c->flags, serve_flag, c->rollouts);
    flagsets_withhold(c->flags, sharing_withholds_segment);
    c->usage = usage_open(&n->alloc);
    flagsets_count_in(c->flags, c->usage);
    return true;
}

static bool begin(struct node *n)
{
    links_rebuild(n->state.config->links, n->machine.kv);
    rollout_index_rebuild_from_store(n->state.config->rollouts, n->machine.kv,
                                     regions_local_name(n->machine.regions));
    return true;
}

static void close(struct node *n)
{
    struct config *c = n->state.config;
    for (size_t i = 0; i < CONFIG_LIST_BODIES; i++)
        buf_close(&c->list_tags.bodies[i].text);
    flagsets_close(c->flags);
    usage_close(c->usage);
    CHECK(c->flag_alloc.used == 0);
    schema_cache_close(c->schemas);
    links_close(c->links);
    rollout_index_close(c->rollouts);
    mem_free(&n->alloc, c, sizeof(*c));
}

/* True for a key of the service registry. These keys change constantly, and no config depends on
 * them. */
static bool is_registry_key(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_SERVICE)) ||
           span_starts(key, keys_prefix(KEYS_HEALTH));
}

static bool is_share_of_segment(struct span key)
{
    struct share s;
    return share_key_parse(key, &s) && s.kind == SHARE_SEGMENT;
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    struct rollout_index *rollouts = n->state.config->rollouts;
    struct kv_change *served;
    struct keys_buffer buffer;
    rollout_index_apply_changes(rollouts, n->machine.kv, regions_local_name(n->machine.regions),
                                d->own, d->n_own);
    size_t count =
        rollout_synthesize_flag_change_events(rollouts, n->machine.kv, &n->apply, &served);
    flagsets_changed(n->state.config->flags, served, count);
    flagsets_changed(n->state.config->flags, d->own, d->n_own);
    usage_follow(n->state.config->usage, n->machine.kv, d->own, d->n_own);
    for (size_t i = 0; i < d->n_own; i++)
        if (rollout_override_key_to_flag_key(kv_key(d->own[i].now), &buffer).len)
            flagsets_flag_changed(n->state.config->flags, buffer.key);
        else if (is_share_of_segment(kv_key(d->own[i].now)))
            flagsets_forget(n->state.config->flags);
    for (size_t i = 0; i < d->n_own; i++)
        n->state.config->changes += !is_registry_key(kv_key(d->own[i].now));
    links_apply_changes(n->state.config->links, d->own, d->n_own);
}

static void on_state_dropped(struct node *n)
{
    rollout_index_rebuild_from_store(n->state.config->rollouts, NULL, SPAN_NONE);
}

static void on_state_installed(struct node *n)
{
    n->state.config->changes++;
    flagsets_forget(n->state.config->flags);
    usage_sweep(n->state.config->usage, n->machine.kv);
    links_rebuild(n->state.config->links, n->machine.kv);
    rollout_index_rebuild_from_store(n->state.config->rollouts, n->machine.kv,
                                     regions_local_name(n->machine.regions));
}

static void measure(struct node *n, struct gauges *g)
{
    const struct config *c = n->state.config;
    struct schemas_stats schemas;
    schemas_stats(c->schemas, &schemas);
    g->flag_overrides = (double)rollout_get_active_rollouts(c->rollouts)->n_overrides;
    g->emergencies_unreviewed = (double)kv_count(n->machine.kv, keys_prefix(KEYS_EMERGENCY),
                                                 keys_prefix_end(KEYS_EMERGENCY));
    g->flag_sets = (double)flagsets_count(c->flags);
    g->flag_cache_bytes = (double)c->flag_alloc.used;
    g->schemas_compiled = (double)schemas.n;
    g->schemas_compiled_bytes = (double)schemas.bytes;
    g->schemas_compilations = (double)schemas.compiled;
    g->schemas_evicted = (double)schemas.evicted;
    g->references = (double)links_count(c->links);
}

/* Puts the environment's record, unless `t` is full or has one, or `room` allows no new record. */
static void put_record(struct txn *t, const struct kv *kv, struct span name,
                       struct environment_record record, int64_t *room)
{
    struct span key = environment_record_key(t->arena, name);
    struct buf value;
    bool is_new = !kv_get(kv, key, 0);
    bool wanted = t->n_ops < TXN_MAX && environment_name_is_valid(name) && (!is_new || *room > 0);
    for (size_t i = 0; i < t->n_ops; i++)
        wanted = wanted && !span_equal(t->ops[i].put.key, key);
    if (!wanted)
        return;
    *room -= is_new;
    buf_open(&value, t->arena->alloc);
    buf_span(&value, environment_encode_record(record, t->arena));
    txn_require_unchanged(t, kv, key);
    txn_put(t, key, &value);
    t->ops[t->n_ops - 1].put.type = KV_JSON;
}

static bool is_built_in(struct span name)
{
    return span_is(name, "default") || span_is(name, "mesh");
}

static void keep_old_precedence(const struct machine *m, struct txn *t, int64_t *room)
{
    struct buf list;
    buf_open(&list, t->arena->alloc);
    legacy_list_environments(m, t->arena, &list);
    for (size_t i = 0; i < list.len; i++)
        list.data[i] = list.data[i] < ' ' ? ' ' : list.data[i];
    for (struct span rest = buf_all(&list); rest.len;) {
        struct span name = span_cut(&rest, ' ');
        const struct kv_version *v = kv_get(m->kv, environment_record_key(t->arena, name), 0);
        struct environment_record record = { .spring_reads_default = !is_built_in(name) };
        if (v)
            record = environment_parse_record(kv_value(v), t->arena);
        if (record.spring_old_precedence)
            continue;
        record.spring_old_precedence = true;
        put_record(t, m->kv, name, record, room);
    }
    buf_close(&list);
}

/* Gives a record to each environment that exists only through its values, or as a parent. Beyond
 * the limit on records, an environment exists as long as it has values. */
static bool migrate(struct node *n, struct txn *t)
{
    const struct kv *kv = n->machine.kv;
    struct environment_names all = environment_list(kv, t->arena);
    int64_t room =
        ENVIRONMENTS_MAX - kv_count(kv, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV));
    keep_old_precedence(&n->machine, t, &room);
    for (size_t i = 0; i < all.n; i++) {
        struct span chain[ENVIRONMENT_LEVELS_MAX];
        size_t levels = environment_load_current_ancestry(kv, all.items[i], t->arena, chain);
        struct span root = chain[levels - 1];
        if (!is_built_in(root) && !kv_get(kv, environment_record_key(t->arena, root), 0))
            put_record(t, kv, root, (struct environment_record){ .spring_reads_default = true },
                       &room);
    }
    return t->n_ops > 0;
}

const struct subsystem config_subsystem = { .name = "config",
                                            .migrate[FEATURE_0_5] = migrate,
                                            .open = open,
                                            .begin = begin,
                                            .close = close,
                                            .changed = on_keys_changed,
                                            .ours_alone = true,
                                            .dropped = on_state_dropped,
                                            .installed = on_state_installed,
                                            .runs_while_loading = true,
                                            .measure = measure };

struct flagsets *config_get_flag_cache(const struct node *n)
{
    return n->state.config->flags;
}

struct usage_table *config_get_flag_usage(const struct node *n)
{
    return n->state.config->usage;
}

struct rollout_index *config_get_rollout_index(const struct node *n)
{
    return n->state.config->rollouts;
}

uint64_t config_compute_cache_key_for_list_etag(const struct node *n, struct span user)
{
    const uint64_t state[] = { n->state.config->changes, auth_revision(n->machine.auth),
                               auth_enabled(n->machine.auth), n->machine.level,
                               (uint64_t)kv_compact_revision(n->machine.kv) };
    return siphash(n->state.config->list_tags.key, span_of(state, sizeof(state)), user);
}

void config_fill_validation_context(const struct node *n, struct config_callbacks *callbacks)
{
    callbacks->machine = &n->machine;
    callbacks->list_tags = &n->state.config->list_tags;
    callbacks->schemas = n->state.config->schemas;
    callbacks->links = n->state.config->links;
    callbacks->rollouts = config_get_rollout_index(n);
}
