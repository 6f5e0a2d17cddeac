/* A client reports only a revision. Its values follow from the store, the rollouts and its labels,
 * in the same way as when they were sent to it. They are compared with what it would get now.
 *
 * Values are shown as stored, so no secret is resolved. A value with a reference can therefore be
 * out of date although its text is not. */
#include "api/rest/push/runs.h"
#include "base/hash.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/env/env.h"

enum {
    VALUES_MAX = 3,        /* for each subscription to a prefix */
    VALUE_BYTES_MAX = 512, /* a longer value is replaced by its beginning */
    PREVIEW_BYTES = 100,
    COMPARED_MAX = 50000, /* keys for one response; later subscriptions get no values */
};

/* What a client gets at one revision. */
struct moment {
    struct rollout_view view;
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n_levels;
    bool compacted;
};

struct served {
    bool known;
    const struct kv_version *version; /* NULL if the config does not exist */
    struct span environment, key;     /* where it comes from, and its store key there */
    int64_t rollout;                  /* the rollout whose change it is, or 0 */
};

struct comparison {
    struct runs *runs;
    const struct delivery_item *subscription;
    struct moment then, now;
    struct span text; /* a key, or a prefix */
    bool exact;
};

void runs_open(struct runs *r)
{
    map_open(&r->sets, r->arena->alloc);
    map_open(&r->texts, r->arena->alloc);
}

void runs_close(struct runs *r)
{
    map_close(&r->sets);
    map_close(&r->texts);
}

/* ---- looking values up ---- */

/* The final state of a rollout is all that compaction leaves of its waves. */
static bool had_rollout(const struct runs *r, int64_t revision)
{
    struct kv_range_result all = rollout_list_state_records(r->kv, 0, r->arena);
    for (size_t i = 0; i < all.n; i++)
        if (kv_create_revision(all.items[i]) <= revision &&
            (revision < all.items[i]->mod_revision ||
             !rollout_encoded_state_is_finished(kv_value(all.items[i]))))
            return true;
    return false;
}

/* Returns NULL if the rollouts of that revision are no longer known. */
static const struct rollout_set *rollouts_at(struct runs *r, int64_t revision, bool compacted)
{
    static const struct rollout_set none;
    const struct rollout_set **kept = map_get(&r->sets, (uint64_t)revision + 1);
    if (kept)
        return *kept;
    kept = ARENA_NEW(r->arena, const struct rollout_set *);
    map_set(&r->sets, (uint64_t)revision + 1, kept);
    if (compacted)
        return *kept = had_rollout(r, revision) ? NULL : &none;
    return *kept = rollouts_active_at_revision(r->rollouts, r->kv, revision, r->arena);
}

/* Returns false if it is unknown what the client got. Revision 0 is the current one. */
static bool load_moment(struct comparison *c, const struct delivery_entry *client, int64_t revision,
                        struct moment *m)
{
    struct runs *r = c->runs;
    m->compacted = revision && revision < kv_compact_revision(r->kv);
    const struct rollout_set *set = rollouts_at(r, revision, m->compacted);
    if (!set)
        return false;
    m->view = rollout_make_client_view(set, r->kv, revision, client->waves);
    m->n_levels = environment_load_ancestry(r->kv, c->subscription->environment,
                                            m->compacted ? 0 : revision, r->arena, m->levels);
    m->n_levels = c->subscription->own ? 1 : m->n_levels;
    return true;
}

static int64_t staging_rollout(const struct rollout_view *v, struct span key)
{
    for (size_t i = 0; i < v->set->n; i++)
        if (v->in >> i & 1 && rollout_plan_find_change(&v->set->items[i]->plan, key))
            return v->set->items[i]->id;
    return 0;
}

static struct served serve(const struct moment *m, struct span name, struct arena *arena)
{
    struct served s = { .known = true };
    for (size_t i = 0; i < m->n_levels && s.known && !s.version; i++) {
        const struct kv_version *stored;
        struct span key = config_build_store_key(arena, m->levels[i], name);
        if (m->compacted)
            s.known =
                kv_get_from_retained_history(m->view.kv, key, m->view.revision, &stored) == ERR_OK;
        else
            stored = kv_get(m->view.kv, key, m->view.revision);
        s.version = rollout_select_key_version_for_client(&m->view, key, stored);
        s.rollout = s.rollout ? s.rollout : staging_rollout(&m->view, key);
        if (s.version || !i) {
            s.environment = m->levels[i];
            s.key = key;
        }
    }
    return s;
}

static bool is_same(const struct served *a, const struct served *b)
{
    if (!a->known || !a->version || !b->version)
        return a->known && a->version == b->version;
    return a->version->type == b->version->type &&
           span_equal(kv_value(a->version), kv_value(b->version));
}

static bool has_reference(const struct kv_version *v)
{
    return v && v->value_size && memmem(kv_value(v).data, v->value_size, "${", 2);
}

/* ---- writing ---- */

static bool may_read(const struct runs *r, const struct served *s)
{
    return config_authorize_read(r->caller, s->key, SPAN_NONE) == ERR_OK;
}

static bool was_rolled_back(const struct runs *r, int64_t id)
{
    if (rollout_find_active_by_id(rollout_get_rollouts_still_in_effect(r->rollouts), id))
        return false;
    const struct rollout *ended = rollout_load(r->kv, id, 0, r->arena);
    return ended && ended->state.phase != ROLLOUT_DONE;
}

static void served_write(const struct runs *r, struct jsonw *w, const char *name,
                         const struct served *s)
{
    if (!s->known || !may_read(r, s))
        return;
    jsonw_put_object(w, name);
    jsonw_put_bool_if_set(w, "absent", !s->version);
    if (s->version) {
        struct span value = kv_value(s->version);
        jsonw_put_text(w, "environment", s->environment);
        if (span_equal(kv_key(s->version), s->key))
            jsonw_put_number(w, "version", kv_get_cumulative_version_number(s->version));
        if (value.len <= VALUE_BYTES_MAX) {
            jsonw_name(w, "value");
            config_write_value_as_json(w, value, s->version->type);
        } else {
            jsonw_put_text(w, "preview",
                           utf8_valid(value) ? utf8_truncate(value, PREVIEW_BYTES) : SPAN(""));
        }
    }
    jsonw_put_number_if_set(w, "rollout", s->rollout);
    jsonw_put_bool_if_set(w, "rolled_back", s->rollout && was_rolled_back(r, s->rollout));
    jsonw_object_end(w);
}

/* Returns true if the config belongs in the list. It is written only if `w` is set. */
static bool compare(const struct comparison *c, struct span name, struct jsonw *w,
                    struct arena *scratch)
{
    struct served ran = serve(&c->then, name, scratch), wanted = serve(&c->now, name, scratch);
    bool same = is_same(&ran, &wanted);
    if (!c->exact &&
        ((same && !wanted.rollout) || !may_read(c->runs, &ran) || !may_read(c->runs, &wanted)))
        return false;
    if (!w)
        return true;
    bool lags = c->subscription->revision < c->subscription->due;
    jsonw_object(w);
    jsonw_put_text(w, "key", name);
    jsonw_put_bool(w, "current", same && !(lags && has_reference(wanted.version)));
    served_write(c->runs, w, "runs", same ? &wanted : &ran);
    if (!same)
        served_write(c->runs, w, "wanted", &wanted);
    jsonw_object_end(w);
    return true;
}

/* ---- the configs below a prefix ---- */

typedef VEC(struct span) name_list;

static void add_name(const struct comparison *c, struct span key, name_list *names)
{
    struct span environment, name;
    config_split_key(key, &environment, &name);
    if (span_starts(name, c->text))
        VEC_PUSH(names, c->runs->arena->alloc, name);
}

static void add_staged_names(const struct comparison *c, const struct moment *m, name_list *names)
{
    for (size_t i = 0; i < m->view.set->n; i++) {
        const struct rollout_plan *p = &m->view.set->items[i]->plan;
        for (size_t k = 0; m->view.in >> i & 1 && k < p->n_changes; k++)
            if (!p->changes[k].flag)
                add_name(c, p->changes[k].key, names);
    }
}

/* Returns false if there are too many, or if their history is gone. */
static bool add_stored_names(const struct comparison *c, const struct moment *m, name_list *names,
                             struct arena *scratch)
{
    struct runs *r = c->runs;
    for (size_t i = 0; i < m->n_levels; i++) {
        struct span from = config_build_store_key(scratch, m->levels[i], c->text);
        struct kv_range range = { .key = from,
                                  .range_end = kv_prefix_end(from, scratch),
                                  .revision = m->view.revision,
                                  .limit = COMPARED_MAX,
                                  .page = true,
                                  .kept = true };
        struct kv_range_result found;
        if (r->compared >= COMPARED_MAX || kv_range(r->kv, &range, scratch, &found) != ERR_OK ||
            (r->compared += found.n) >= COMPARED_MAX)
            return false;
        for (size_t k = 0; k < found.n; k++)
            add_name(c, kv_key(found.items[k]), names);
    }
    return true;
}

static int by_name(const void *a, const void *b)
{
    return span_compare(*(const struct span *)a, *(const struct span *)b);
}

static void names_write(const struct comparison *c, const name_list *names, struct jsonw *w,
                        struct arena *scratch)
{
    struct sort_entry *sorted = ARENA_ARRAY(scratch, struct sort_entry, 2 * names->n + 1);
    int64_t listed = 0;
    for (size_t i = 0; i < names->n; i++)
        sorted[i] = (struct sort_entry){ sort_rank_of_bytes(names->items[i]), &names->items[i] };
    sort_by_rank(sorted, names->n, by_name, sorted + names->n);
    jsonw_put_array(w, "values");
    for (size_t i = 0; i < names->n; i++)
        if (!i || by_name(sorted[i - 1].item, sorted[i].item) != 0)
            listed += compare(c, *(const struct span *)sorted[i].item,
                              listed < VALUES_MAX ? w : NULL, scratch);
    jsonw_array_end(w);
    jsonw_put_number_if_set(w, "more_values", listed > VALUES_MAX ? listed - VALUES_MAX : 0);
}

static void values_write(const struct comparison *c, struct jsonw *w)
{
    struct arena scratch;
    name_list names = { 0 };
    bool whole = true;
    arena_open(&scratch, c->runs->arena->alloc);
    if (c->exact) {
        VEC_PUSH(&names, scratch.alloc, c->text);
    } else {
        add_staged_names(c, &c->then, &names);
        add_staged_names(c, &c->now, &names);
        /* Otherwise no stored value has changed since its revision. */
        if (c->subscription->state != DELIVERY_RUNNING)
            whole = add_stored_names(c, &c->then, &names, &scratch) &&
                    add_stored_names(c, &c->now, &names, &scratch);
    }
    if (whole)
        names_write(c, &names, w, &scratch);
    VEC_CLOSE(&names, scratch.alloc);
    arena_close(&scratch);
}

/* ---- a subscription ---- */

/* True if the client's environment, or one between it and the query's, has its own value. */
static bool is_overridden(const struct runs *r, const struct delivery_item *s)
{
    const struct delivery_query *q = r->query;
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    if (!q->has_text || q->kind == DELIVERY_PREFIX || span_equal(s->environment, q->environment))
        return false;
    struct span root = keys_prefix(q->kind == DELIVERY_FLAGS ? KEYS_FLAG : KEYS_CONFIG);
    size_t n = environment_load_ancestry(r->kv, s->environment, 0, r->arena, levels);
    for (size_t i = 0; i < n && !span_equal(levels[i], q->environment); i++)
        if (kv_get(r->kv, ARENA_JOIN(r->arena, root, levels[i], SPAN("/"), q->text), 0))
            return true;
    return false;
}

/* Clients with the same subscription, revision and waves share the text. */
static struct span values_text(const struct comparison *c)
{
    struct runs *r = c->runs;
    const struct delivery_item *s = c->subscription;
    const uint64_t numbers[] = { c->then.view.in,
                                 c->now.view.in,
                                 (uint64_t)c->then.view.revision,
                                 s->revision < s->due,
                                 s->state,
                                 s->own,
                                 c->exact };
    uint64_t hash = hash_bytes(span_of(numbers, sizeof(numbers)), 0);
    hash = hash_bytes(s->environment, hash_bytes(c->text, hash));
    struct span *text = map_get(&r->texts, hash);
    if (text)
        return *text;
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, r->arena->alloc);
    jsonw_object(&w);
    values_write(c, &w);
    jsonw_object_end(&w);
    text = ARENA_NEW(r->arena, struct span);
    map_set(&r->texts, hash, text);
    return *text = arena_take(r->arena, &b);
}

void runs_write(struct runs *r, struct jsonw *w, const struct delivery_entry *client,
                const struct delivery_item *s)
{
    const struct delivery_query *q = r->query;
    bool narrower = q->has_text && s->kind != DELIVERY_KEY && span_starts(q->text, s->text);
    struct comparison c = { .runs = r,
                            .subscription = s,
                            .text = narrower ? q->text : s->text,
                            .exact = (narrower ? q->kind : s->kind) == DELIVERY_KEY };
    /* This member can be behind the client's. A client that is up to date needs no history. */
    bool is_now = s->revision >= kv_revision(r->kv) ||
                  (s->state == DELIVERY_RUNNING && s->revision < kv_compact_revision(r->kv));
    jsonw_put_bool_if_set(w, "overridden", is_overridden(r, s));
    if (s->kind == DELIVERY_FLAGS || !s->revision || !load_moment(&c, client, 0, &c.now) ||
        !load_moment(&c, client, is_now ? 0 : s->revision, &c.then))
        return;
    struct span text = values_text(&c);
    if (text.len > strlen("{}"))
        buf_format(w->out, ",%.*s", (int)text.len - 2, text.data + 1);
}
