/* Comparing: a config or flag, or all below a prefix, between two revisions or two environments.
 * Only with own=false does what an environment inherits decide which keys are listed. */
#include "api/rest/change/change.h"
#include "base/sort.h"
#include "base/vec.h"
#include "core/config/change/segments.h"
#include "core/flagset/flagset.h"

enum {
    DIFF_ITEMS_MAX = 1000,
    DIFF_WRITTEN_MAX = 30000, /* keys that may have changed between two revisions */
    DIFF_LOOKS_MAX = 250000,  /* writes or keys that are examined to find them */
};

struct diff_side {
    struct span environment;
    int64_t revision; /* 0: newest */
    struct change_walk walk;
};

struct diff_call {
    struct diff_side from, to;
    struct span name; /* a key, or a prefix */
    bool prefix, key, has_to_environment, inherited, flags;
};

/* ---- what is asked ---- */

struct asking {
    struct diff_call *d;
    const char **detail;
};

static enum err take_revision(struct asking *a, struct span value, int64_t *out)
{
    *a->detail = "from and to must be revisions: whole numbers; 0 is the newest";
    return number_read(value, out) ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err take_environment(struct asking *a, struct span value, struct span *out)
{
    *out = value;
    *a->detail = ENVIRONMENT_RULE;
    return environment_name_is_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct diff_call *d = a->d;
    if (span_is(name, "from"))
        return take_revision(a, value, &d->from.revision);
    if (span_is(name, "to"))
        return take_revision(a, value, &d->to.revision);
    if (span_is(name, "environment"))
        return take_environment(a, value, &d->from.environment);
    if (span_is(name, "to_environment")) {
        d->has_to_environment = true;
        return take_environment(a, value, &d->to.environment);
    }
    if (span_is(name, "key") || span_is(name, "prefix")) {
        d->name = value;
        d->prefix = d->prefix || span_is(name, "prefix");
        d->key = d->key || span_is(name, "key");
        return ERR_OK;
    }
    if (span_is(name, "kind")) {
        d->flags = span_is(value, "flag");
        *a->detail = "kind must be config or flag";
        return d->flags || span_is(value, "config") ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "own")) {
        d->inherited = span_is(value, "false");
        *a->detail = "own must be true or false";
        return d->inherited || span_is(value, "true") ? ERR_OK : ERR_BAD_REQUEST;
    }
    *a->detail = "unknown query parameter; known are: key prefix environment to_environment from "
                 "to own kind consistency";
    return ERR_BAD_REQUEST;
}

static struct kv_op look_at(const struct diff_call *d, const struct diff_side *s, size_t level,
                            struct arena *arena)
{
    struct kv_op op = { .type = KV_OP_RANGE };
    op.range = (struct kv_range){ .key = s->walk.prefixes[level],
                                  .revision = s->revision,
                                  .limit = 1,
                                  .keys_only = true,
                                  .page = true,
                                  .kept = true };
    if (d->prefix)
        op.range.range_end = kv_prefix_end(op.range.key, arena);
    return op;
}

enum err rest_parse_diff_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct diff_call *d = c->diff = ARENA_NEW(arena, struct diff_call);
    struct asking a = { d, detail };
    d->from.environment = SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_pair, &a);
    if (e != ERR_OK)
        return e;
    if (!d->has_to_environment)
        d->to.environment = d->from.environment;
    *detail = "give either key or prefix (an empty prefix is the whole environment)";
    if (d->key == d->prefix)
        return ERR_BAD_REQUEST;
    *detail = d->key ? config_key_validation_error(d->name) : NULL;
    if (*detail)
        return ERR_BAD_REQUEST;
    c->request.type = REQUEST_TXN;
    c->request.serializable = true;
    return ERR_OK;
}

/* The request reads from every environment that takes part, which proves the right to them. */
enum err rest_plan_diff(struct rest_call *c, const struct kv *kv, struct arena *arena,
                        const char **detail)
{
    struct diff_call *d = c->diff;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, (size_t)2 * ENVIRONMENT_LEVELS_MAX);
    size_t n = 0;
    *detail = NULL;
    for (int k = 0; k < 2; k++) {
        struct diff_side *s = k ? &d->to : &d->from;
        struct span chain[ENVIRONMENT_LEVELS_MAX] = { s->environment };
        s->walk.revision = s->revision;
        s->walk.n = d->inherited
                        ? environment_load_ancestry(kv, s->environment, s->revision, arena, chain)
                        : 1;
        if (d->inherited &&
            !environment_ancestry_is_retained(kv, s->revision, arena, chain, s->walk.n))
            return ERR_COMPACTED;
        for (size_t i = 0; i < s->walk.n; i++) {
            s->walk.prefixes[i] =
                (d->flags ? flagset_key : config_build_store_key)(arena, chain[i], d->name);
            ops[n++] = look_at(d, s, i, arena);
        }
    }
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
    return ERR_OK;
}

/* ---- the answer ---- */

struct writing {
    const struct diff_call *d;
    const struct config_callbacks *world;
    const struct kv *kv;
    struct arena *arena;
    struct jsonw w;
    struct diff_budget budget;
    size_t items, start;
    bool truncated;
};

static void version_write(struct writing *g, const char *name, const struct kv_version *v)
{
    struct jsonw *w = &g->w;
    struct span by = kv_author(g->kv, v), why = change_log_get_message_for_key_version(g->kv, v);
    jsonw_put_object(w, name);
    change_write_value(w, kv_key(v), (struct change_side){ kv_value(v), v->type, true }, g->arena);
    jsonw_put_number(w, "version", kv_get_cumulative_version_number(v));
    jsonw_put_number(w, "revision", v->mod_revision);
    jsonw_put_time(w, "updated_at", kv_updated_ms(v));
    jsonw_put_text(w, "updated_by", by.len ? by : SPAN("anonymous"));
    jsonw_put_text_if_set(w, "change_log", why);
    jsonw_object_end(w);
}

static struct change_side side_of(const struct kv_version *v)
{
    return v ? (struct change_side){ kv_value(v), v->type, true }
             : (struct change_side){ .there = false };
}

static struct effective own_side(const struct diff_side *s, struct span rest,
                                 const struct kv_version *v, struct arena *arena)
{
    struct span key = ARENA_JOIN(arena, s->walk.prefixes[0], rest);
    return (struct effective){ side_of(v && span_equal(kv_key(v), key) ? v : NULL), key,
                               .revision = s->revision };
}

static void item(void *context, struct span rest, const struct kv_version *from,
                 const struct kv_version *to)
{
    struct writing *g = context;
    struct jsonw *w = &g->w;
    struct change_side a = side_of(from), b = side_of(to);
    if (from == to || (from && to && a.type == b.type && span_equal(a.value, b.value)))
        return;
    if (g->items++ >= DIFF_ITEMS_MAX || w->out->len - g->start > CHANGE_ANSWER_BYTES_MAX) {
        g->truncated = true;
        return;
    }
    struct change_subject s = change_subject_of(kv_key(from ? from : to));
    if (g->d->flags && !utf8_valid(s.name))
        return;
    jsonw_object(w);
    jsonw_put_string_if_set(w, "kind", strcmp(s.kind, "segment") == 0 ? s.kind : NULL);
    jsonw_put_text(w, "key", s.name);
    jsonw_put_text(w, "change", !from ? SPAN("added") : !to ? SPAN("removed") : SPAN("changed"));
    if (from)
        version_write(g, "from", from);
    if (to)
        version_write(g, "to", to);
    change_encode_diff_json(w, &a, &b, &g->budget, g->arena);
    struct effective sides[] = { own_side(&g->d->from, rest, from, g->arena),
                                 own_side(&g->d->to, rest, to, g->arena) };
    change_write_effective(w, g->world, g->kv, sides, &g->budget, g->arena);
    jsonw_object_end(w);
}

static void side_write(struct jsonw *w, const char *name, const struct diff_side *s, int64_t newest)
{
    jsonw_put_object(w, name);
    jsonw_put_text(w, "environment", s->environment);
    jsonw_put_number(w, "revision", s->revision ? s->revision : newest);
    jsonw_object_end(w);
}

static enum err nearest(const struct writing *g, const struct change_walk *w, struct span rest,
                        const struct kv_version **out)
{
    enum err e = ERR_OK;
    *out = NULL;
    for (size_t i = 0; i < w->n && e == ERR_OK && !*out; i++)
        e = kv_get_from_retained_history(g->kv, ARENA_JOIN(g->arena, w->prefixes[i], rest),
                                         w->revision, out);
    return e;
}

static enum err compare_name(struct writing *g, struct span rest)
{
    const struct kv_version *x, *y;
    enum err e = nearest(g, &g->d->from.walk, rest, &x);
    if (e == ERR_OK)
        e = nearest(g, &g->d->to.walk, rest, &y);
    if (e == ERR_OK)
        item(g, rest, x, y);
    return e;
}

/* ---- two revisions of the same keys, which differ only where something was written ---- */

struct written {
    const struct kv *kv;
    struct alloc *alloc;
    int64_t older, newer;
    struct span prefix;
    size_t looks;
    VEC(struct span) names; /* without their prefixes; they may repeat */
};

static bool is_within_limits(const struct written *w)
{
    return w->looks <= DIFF_LOOKS_MAX && w->names.n <= DIFF_WRITTEN_MAX;
}

/* Returns false if the history is compacted, or is longer than a scan of the keys would be. */
static bool find_in_history(struct written *w, struct arena *arena)
{
    enum { STEP = 256 };
    const struct kv_version *step[STEP];
    struct kv_cursor cursor = { .revision = w->older + 1 };
    int64_t left = STEP + kv_count(w->kv, w->prefix, kv_prefix_end(w->prefix, arena));
    if (w->older < kv_compact_revision(w->kv) || w->newer - w->older > left)
        return false;
    for (size_t n; left > 0 && is_within_limits(w); left -= STEP, w->looks += n) {
        n = kv_past(w->kv, &cursor, step, STEP);
        for (size_t i = 0; i < n && step[i]->mod_revision <= w->newer; i++)
            if (span_starts(kv_key(step[i]), w->prefix))
                VEC_PUSH(&w->names, w->alloc, span_from(kv_key(step[i]), w->prefix.len));
        if (n < STEP || step[n - 1]->mod_revision > w->newer)
            return true;
    }
    return false;
}

/* A key that is absent at the newer revision may have been deleted since the older one. */
static bool note_if_newer(void *context, struct span key, const struct kv_version *v)
{
    struct written *w = context;
    if (!span_starts(key, w->prefix))
        return false;
    if (!v || v->mod_revision > w->older)
        VEC_PUSH(&w->names, w->alloc, span_from(key, w->prefix.len));
    w->looks++;
    return is_within_limits(w);
}

/* Returns false if the sides have different keys, or if too many were written. */
static bool find_written(struct written *w, const struct change_walk *a,
                         const struct change_walk *b, struct arena *arena)
{
    int64_t x = a->revision ? a->revision : kv_revision(w->kv);
    int64_t y = b->revision ? b->revision : kv_revision(w->kv);
    w->older = x < y ? x : y;
    w->newer = x < y ? y : x;
    for (size_t i = 0; i < a->n; i++) {
        size_t found = w->names.n;
        w->prefix = a->prefixes[i];
        if (a->n != b->n || !span_equal(w->prefix, b->prefixes[i]))
            return false;
        if (!find_in_history(w, arena)) {
            w->names.n = found;
            kv_scan(w->kv, w->prefix, w->newer, note_if_newer, w);
        }
    }
    return is_within_limits(w);
}

static int by_name(const void *a, const void *b)
{
    return span_compare(*(const struct span *)a, *(const struct span *)b);
}

static enum err compare_names(struct writing *g, const struct span *names, size_t n)
{
    struct sort_entry *sorted = ARENA_ARRAY(g->arena, struct sort_entry, 2 * n + 1);
    enum err e = ERR_OK;
    for (size_t i = 0; i < n; i++)
        sorted[i] = (struct sort_entry){ sort_rank_of_bytes(names[i]), &names[i] };
    sort_by_rank(sorted, n, by_name, sorted + n);
    for (size_t i = 0; i < n && e == ERR_OK && !g->truncated; i++)
        if (!i || by_name(sorted[i - 1].item, sorted[i].item) != 0)
            e = compare_name(g, *(const struct span *)sorted[i].item);
    return e;
}

static enum err items_write(struct writing *g)
{
    const struct change_walk *from = &g->d->from.walk, *to = &g->d->to.walk;
    struct written w = { .kv = g->kv, .alloc = g->arena->alloc };
    enum err e = g->d->key ? compare_name(g, SPAN_NONE)
                 : find_written(&w, from, to, g->arena)
                     ? compare_names(g, w.names.items, w.names.n)
                     : config_join_key_ranges_by_name(g->kv, from, to, g->arena, item, g);
    VEC_CLOSE(&w.names, w.alloc);
    return e;
}

void rest_build_diff_response(const struct rest_call *call, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    const struct diff_call *d = call->diff;
    struct buf b;
    (void)reply;
    struct writing g = { .d = d,
                         .world = call->world,
                         .kv = kv,
                         .arena = arena,
                         .budget = { CHANGE_OPS_TOLD_MAX, DIFF_RESPONSE_STEPS_MAX } };
    buf_open(&b, arena->alloc);
    jsonw_open(&g.w, &b);
    jsonw_object(&g.w);
    side_write(&g.w, "from", &d->from, kv_revision(kv));
    side_write(&g.w, "to", &d->to, kv_revision(kv));
    jsonw_put_array(&g.w, "items");
    g.start = b.len;
    enum err e = items_write(&g);
    jsonw_array_end(&g.w);
    jsonw_put_bool_if_set(&g.w, "truncated", g.truncated);
    jsonw_object_end(&g.w);
    if (e == ERR_OK) {
        http_answer_set_body(out, 200, "application/json", &b, arena);
        return;
    }
    buf_close(&b);
    http_build_error(e, NULL, arena, out);
}
