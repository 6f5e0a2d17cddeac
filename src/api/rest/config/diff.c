/* Comparing: a config or flag, or all below a prefix, between two revisions or two environments.
 * Only with own=false does what an environment inherits decide which keys are listed. */
#include "api/rest/change/change.h"
#include "core/config/change/segments.h"
#include "core/flagset/flagset.h"

enum { DIFF_ITEMS_MAX = 1000 };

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

static enum err nearest(const struct kv *kv, const struct change_walk *w,
                        const struct kv_version **out)
{
    enum err e = ERR_OK;
    *out = NULL;
    for (size_t i = 0; i < w->n && e == ERR_OK && !*out; i++)
        e = kv_get_from_retained_history(kv, w->prefixes[i], w->revision, out);
    return e;
}

static enum err items_write(struct writing *g)
{
    const struct diff_call *d = g->d;
    const struct kv_version *x, *y;
    if (!d->key)
        return config_join_key_ranges_by_name(g->kv, &d->from.walk, &d->to.walk, g->arena, item, g);
    enum err e = nearest(g->kv, &d->from.walk, &x);
    if (e == ERR_OK)
        e = nearest(g->kv, &d->to.walk, &y);
    if (e == ERR_OK)
        item(g, SPAN_NONE, x, y);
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
