#include "api/rest/flag/segments.h"
#include "core/config/change/segments.h"
#include "core/flagset/segment.h"

struct trial {
    struct segment_scope scope;
    struct kv_op *ops;
    size_t n;
    bool over;
};

static void read_key(struct trial *t, struct span key)
{
    for (size_t i = 0; i < t->n; i++)
        if (span_equal(t->ops[i].range.key, key))
            return;
    t->over |= t->n == KV_OPS_MAX;
    if (!t->over)
        t->ops[t->n++] = (struct kv_op){ KV_OP_RANGE, .range = { key, .count_only = true } };
}

/* Reads the flag where it is defined, or else in the environment itself. */
static void read_flag(struct trial *t, struct span name)
{
    const struct segment_scope *s = &t->scope;
    size_t i = 0;
    while (i < s->n_levels && !kv_get(s->kv, flagset_key(s->arena, s->chain[i], name), 0))
        i++;
    read_key(t, flagset_key(s->arena, s->chain[i < s->n_levels ? i : 0], name));
}

/* A shared segment may use those of any other level. */
static void read_segment(void *context, struct span name)
{
    struct trial *t = context;
    const struct segment_scope *s = &t->scope;
    bool shared = false;
    for (size_t i = 0; i < s->n_levels; i++)
        shared = shared || fval_find_member(s->shared[i], name);
    if (!shared && !t->over)
        read_flag(t, segment_stored_name(name, s->arena));
    for (size_t i = 0; shared && i < s->n_levels; i++)
        if (s->stored[i])
            read_key(t, flagset_shared_key(s->arena, s->chain[i]));
}

bool flag_plan_trial(struct rest_call *call, const struct kv *kv, struct span name,
                     struct span definition, struct arena *arena)
{
    struct trial t = { .ops = ARENA_ARRAY(arena, struct kv_op, KV_OPS_MAX) };
    struct fval all = { .type = FVAL_NULL };
    char why[FLAG_WHY_MAX];
    const struct fval *needs = fval_read(definition, arena, &all, why) == ERR_OK
                                   ? fval_find(&all, SPAN("prerequisites"))
                                   : NULL;
    segment_scope_open(&t.scope, kv, call->chain[0], arena);
    read_flag(&t, name);
    for (uint32_t i = 0; needs && needs->type == FVAL_LIST && i < needs->n && !t.over; i++) {
        const struct fval *other = fval_find(&needs->items[i], SPAN("flag"));
        if (other)
            read_flag(&t, fval_span(other));
    }
    segment_visit_references(definition, arena->alloc, read_segment, &t);
    call->request.type = REQUEST_TXN;
    call->request.txn = (struct kv_txn){ .success = t.ops, .n_success = t.n };
    return !t.over;
}

void flag_write_evaluators(const struct rest_call *call, struct flagset *set, bool all,
                           struct span prefix, struct buf *out)
{
    const struct fval *named = flagset_shared(set);
    size_t n_shared = flagset_count_shared(set), start = out->len + 1;
    buf_u8(out, '{');
    for (size_t i = 0; i < (all ? named->n : n_shared); i++) {
        if (i >= n_shared &&
            (!span_starts(named->members[i].name, prefix) ||
             !config_caller_may_read(call->world, kv_key(flagset_segment_version(set, i)))))
            continue;
        buf_text(out, out->len > start ? "," : "");
        jdoc_write_text(named->members[i].name, out);
        buf_u8(out, ':');
        fval_write(&flagset_segment(set, i)->value, out);
    }
    buf_u8(out, '}');
}
